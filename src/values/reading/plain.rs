//! The fast path for what most clients post: readings with a channel, a value, and perhaps a unit and a sigma.
//!
//! Anything else is left to the general parser, which also explains errors.

use crate::id::Channel;
use crate::reading::usual::{finite, plain};
use crate::reading::{Reading, UNIT_BYTES_MAX};
use crate::time::Wall;

const CHANNEL_BYTES_MAX: usize = 200;
/// The length of a typical reading, for the first allocation.
const READING_BYTES: usize = 48;

/// The readings of a JSON object, or of an array of at most `count_max` objects, if all are plain and valid.
pub fn read_plain(body: &[u8], now: Wall, count_max: usize) -> Option<Vec<(Channel, Reading)>> {
    let mut parser = Parser(str::from_utf8(body).ok()?);
    parser.skip("");
    let is_array = parser.skip("[");
    let mut readings = Vec::with_capacity((body.len() / READING_BYTES + 1).min(count_max));
    readings.push(parser.reading(now)?);
    while is_array && !parser.skip("]") {
        if readings.len() == count_max {
            return None;
        }
        parser.require(",")?;
        readings.push(parser.reading(now)?);
    }
    parser.0.is_empty().then_some(readings)
}

/// The text that is left.
struct Parser<'a>(&'a str);

impl<'a> Parser<'a> {
    fn reading(&mut self, now: Wall) -> Option<(Channel, Reading)> {
        let mut channel = None;
        let mut reading = Reading { value: None, ..Reading::new(0.0, now) };
        self.require("{")?;
        loop {
            if channel.is_none() && self.skip(r#""channel":"#) {
                channel = Some(self.text(CHANNEL_BYTES_MAX)?);
            } else if reading.value.is_none() && self.skip(r#""value":"#) {
                reading.value = Some(self.number()?);
            } else if reading.unit.is_none() && self.skip(r#""unit":"#) {
                reading.unit = Some(self.text(UNIT_BYTES_MAX)?.to_owned());
            } else if reading.sigma.is_none() && self.skip(r#""sigma":"#) {
                reading.sigma = Some(self.number()?);
            } else {
                return None;
            }
            if !self.skip(",") {
                break;
            }
        }
        self.require("}")?;
        reading.check().ok()?;
        // Other names need Unicode normalization.
        let channel = channel.filter(|name| name.is_ascii())?;
        Some((Channel::new(channel).ok()?, reading))
    }

    fn text(&mut self, bytes_max: usize) -> Option<&'a str> {
        let (text, rest) = plain(self.0.strip_prefix('"')?, bytes_max)?;
        self.0 = rest;
        Some(text)
    }

    fn number(&mut self) -> Option<f64> {
        let (number, rest) = finite(self.0)?;
        self.0 = rest;
        number.parse().ok()
    }

    /// Skips `token` and the white space after it, if it comes next. Inlined, so that it is compared without a call.
    #[inline(always)]
    fn skip(&mut self, token: &str) -> bool {
        let Some(rest) = self.0.strip_prefix(token) else { return false };
        self.0 = &rest[rest.bytes().take_while(|byte| matches!(byte, b' ' | b'\n' | b'\r' | b'\t')).count()..];
        true
    }

    #[inline(always)]
    fn require(&mut self, token: &str) -> Option<()> {
        self.skip(token).then_some(())
    }
}
