//! Writes a reading as JSON.
//!
//! Produces the same bytes as `serde_json`, but faster.

use serde::Serialize;

use crate::reading::Reading;

impl Reading {
    /// Appends the reading as JSON.
    pub fn write_json(&self, into: &mut Vec<u8>) {
        let Self {
            value,
            unit,
            sigma,
            quality,
            note,
            time,
            step,
            device,
            machine,
            interval_s,
            quantity,
            retry_s,
            queued_s,
            cached_since,
            meaning,
            kind: _,
            first_read: _,
        } = self;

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
        write_field(into, r#","interval_s":"#, interval_s.as_ref());
        write_field(into, r#","quantity":"#, quantity.as_deref());
        write_field(into, r#","retry_s":"#, retry_s.as_ref());
        write_field(into, r#","queued_s":"#, queued_s.as_ref());
        write_field(into, r#","cached_since":"#, cached_since.as_ref());
        write_field(into, r#","meaning":"#, meaning.as_ref());

        // Overwrites the first field's leading comma.
        into[start] = b'{';
        into.push(b'}');
    }
}

/// Appends `start` and then a value as JSON, if there is one.
#[inline(always)]
fn write_field<T: Serialize + ?Sized>(into: &mut Vec<u8>, start: &str, value: Option<&T>) {
    if let Some(value) = value {
        into.extend_from_slice(start.as_bytes());
        serde_json::to_writer(into, value).expect("numbers and texts are JSON, and writes to memory cannot fail");
    }
}

/// Appends two texts that are parts of JSON already.
#[inline(always)]
pub fn write_part(into: &mut Vec<u8>, start: &str, text: &str) {
    into.extend_from_slice(start.as_bytes());
    into.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use proptest::option::of;
    use proptest::prelude::*;

    use super::*;
    use crate::reading::usual::RawReading;
    use crate::reading::{Meaning, Quality};
    use crate::time::Wall;

    proptest! {
        #[test]
        fn readings_are_written_and_read_as_serde_does(
            [value, sigma, step] in prop::array::uniform3(of(any::<f64>())),
            [unit, note, device, quantity] in prop::array::uniform4(of("[a-z°\",}\n]{0,4}")),
            quality in prop::sample::select(&[Quality::Good, Quality::Uncertain, Quality::Bad]),
            time: u64,
            machine: bool,
            interval_s: Option<u32>,
            meaning in prop::option::weighted(0.1, Just(Meaning::Closed)),
            waits: [Option<u32>; 2],
        ) {
            let (time, device) = (Wall::from_millis(time), device.map(Into::into));
            let quantity = quantity.map(Into::into);
            let [retry_s, queued_s] = if quality.is_good() { [None; 2] } else { waits };
            let cached_since = retry_s.map(|millis| Wall::from_millis(millis.into()));
            let reading = Reading {
                value, unit, sigma, quality, note, time, step, device, machine, interval_s, quantity, retry_s, queued_s,
                cached_since, meaning, kind: None, first_read: None,
            };
            let (json, mut written) = (serde_json::to_string(&reading).unwrap(), Vec::new());
            reading.write_json(&mut written);
            prop_assert_eq!(written, json.as_bytes());
            let is_signed = [sigma, step].into_iter().flatten().any(f64::is_sign_negative);
            let is_usual = value.is_some() && quality.is_good() && meaning.is_none() && !is_signed && !json.contains('\\');
            prop_assert_eq!(RawReading::of(&json).map(Reading::from), is_usual.then_some(reading));
        }
    }
}
