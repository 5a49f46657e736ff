//! Writes a reading as JSON, and reads what was written so.
//!
//! Every gateway does that for every reading. The bytes are those that `serde_json` writes, which also reads whatever is
//! written in another way.

use std::str::FromStr;

use serde::Serialize;

use crate::core::reading::{Quality, Reading};
use crate::core::time::Wall;

impl Reading {
    /// Appends the reading as JSON.
    pub fn write_json(&self, into: &mut Vec<u8>) {
        let Self { value, unit, sigma, quality, note, time, step, device, machine } = self;
        let start = into.len();
        write_field(into, r#","value":"#, value.as_ref());
        write_field(into, r#","unit":"#, unit.as_deref());
        write_field(into, r#","sigma":"#, sigma.as_ref());
        write_field(into, r#","quality":"#, (!quality.is_good()).then(|| quality.as_str()));
        write_field(into, r#","note":"#, note.as_deref());
        write_field(into, r#","time":"#, Some(time));
        write_field(into, r#","step":"#, step.as_ref());
        write_field(into, r#","device":"#, device.as_deref());
        write_field(into, r#","machine":"#, machine.then_some(machine));
        // In the place of the first field's comma.
        into[start] = b'{';
        into.push(b'}');
    }

    /// The reading in `json`, if it is of good quality, has no escapes, and is written as [`Reading::write_json`] does. The
    /// text must be valid JSON: that is not checked.
    pub fn from_usual_json(json: &str) -> Option<Self> {
        let mut rest = Rest(json);
        let reading = Self {
            value: Some(rest.finite(r#"{"value":"#)?),
            unit: rest.text(r#","unit":""#).map(Into::into),
            sigma: rest.finite(r#","sigma":"#),
            quality: Quality::Good,
            note: rest.text(r#","note":""#).map(Into::into),
            time: Wall::from_millis(rest.plain(r#","time":"#)?),
            step: rest.finite(r#","step":"#),
            device: rest.text(r#","device":""#).map(Into::into),
            machine: rest.plain(r#","machine":"#).unwrap_or(false),
        };
        (rest.0 == "}").then_some(reading)
    }
}

/// Appends `start` and then a value as JSON, if there is one.
#[inline(always)]
pub fn write_field<T: Serialize + ?Sized>(into: &mut Vec<u8>, start: &str, value: Option<&T>) {
    if let Some(value) = value {
        into.extend_from_slice(start.as_bytes());
        serde_json::to_writer(into, value).expect("numbers and texts are JSON, and memory takes all");
    }
}

/// What is not read yet. A field that cannot be read stays, so that the end is not reached.
///
/// The methods are inlined, since a `start` of known length is compared without a call.
#[derive(Clone, Copy)]
struct Rest<'a>(&'a str);

impl<'a> Rest<'a> {
    /// A number or a truth value.
    #[inline(always)]
    fn plain<T: FromStr>(&mut self, start: &str) -> Option<T> {
        let rest = self.0.strip_prefix(start)?;
        let (value, rest) = rest.split_at(rest.bytes().position(|byte| matches!(byte, b',' | b'}'))?);
        value.parse().ok().inspect(|_| self.0 = rest)
    }

    #[inline(always)]
    fn finite(&mut self, start: &str) -> Option<f64> {
        let mut rest = *self;
        rest.plain(start).filter(|number: &f64| number.is_finite()).inspect(|_| *self = rest)
    }

    #[inline(always)]
    fn text(&mut self, start: &str) -> Option<&'a str> {
        let rest = self.0.strip_prefix(start)?;
        let (text, rest) = rest.split_at(rest.bytes().position(|byte| matches!(byte, b'"' | b'\\'))?);
        self.0 = rest.strip_prefix('"')?;
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use proptest::option::of;
    use proptest::prelude::*;
    use serde::de::IgnoredAny;

    use super::*;

    proptest! {
        #[test]
        fn readings_are_written_and_read_as_serde_does(
            [value, sigma, step] in prop::array::uniform3(of(any::<f64>())),
            [unit, note, device] in prop::array::uniform3(of("[a-z°\",}\n]{0,4}")),
            quality in prop::sample::select(&[Quality::Good, Quality::Uncertain, Quality::Bad]),
            time: u64,
            machine: bool,
        ) {
            let (time, device) = (Wall::from_millis(time), device.map(Into::into));
            let reading = Reading { value, unit, sigma, quality, note, time, step, device, machine };
            let (json, mut written) = (serde_json::to_string(&reading).unwrap(), Vec::new());
            reading.write_json(&mut written);
            prop_assert_eq!(written, json.as_bytes());
            let is_usual = value.is_some() && quality.is_good() && !json.contains('\\');
            prop_assert_eq!(Reading::from_usual_json(&json), is_usual.then_some(reading));
        }
    }

    #[test]
    fn json_that_is_written_otherwise_means_the_same_or_is_left_to_serde() {
        let json = r#"{"value":-2.5,"unit":"K","sigma":1,"note":"n","time":17,"step":0.5,"device":"d","machine":true}"#;
        for at in 0..json.len() {
            for new in [
                "",
                " ",
                "0",
                "-",
                ".",
                "1e999",
                "null",
                "\"",
                "\\n",
                "[1,2]",
                r#","value":1,"#,
                "99999999999999999999",
            ] {
                let changed = [&json[..at], new, &json[at + 1..]].concat();
                let is_json = serde_json::from_str::<IgnoredAny>(&changed).is_ok();
                if let Some(read) = Reading::from_usual_json(&changed).filter(|_| is_json) {
                    assert_eq!(Some(read), serde_json::from_str(&changed).ok(), "{changed}");
                }
            }
        }
    }
}
