//! Statistics of one channel's cells, which decide whether they are readings.

use crate::logger::Row;
use crate::logger::cell::Content;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// The cells of one channel.
pub(super) struct Series {
    /// Its channel and its last reading. Most of the next ones differ only in line, time and value.
    pub row: Row,
    /// Its column or sensor, as the table names it.
    pub header: String,
    /// Whether `N` and `E` are points of the compass here.
    pub may_be_direction: bool,
    /// Whether its cells have turned out not to be readings, so that further passes skip them.
    pub is_left_out: bool,
    numbers: u64,
    switches: u64,
    words: u64,
    /// Why the first text is not a number.
    text_error: Option<String>,
    /// How many integers are rounded; the first as it is written, and its value.
    rounded: Option<(u64, String, f64)>,
}

impl Series {
    pub(super) fn new(channel: Channel, header: String) -> Self {
        let name = header.to_lowercase();
        let may_be_direction = ["wind", "dir", "bearing", "heading"].iter().any(|word| name.contains(word));
        let row = Row { line: 0, time_ms: 0, channel, reading: Reading::new(0.0, Wall::from_millis(0)) };
        Self {
            row,
            header,
            may_be_direction,
            is_left_out: false,
            numbers: 0,
            switches: 0,
            words: 0,
            text_error: None,
            rounded: None,
        }
    }

    /// Counts one more cell.
    pub(super) fn count(&mut self, content: Content) {
        match content {
            Content::Number { value, rounded, .. } => {
                self.numbers += 1;
                if let Some(text) = rounded {
                    self.rounded.get_or_insert((0, text, value)).0 += 1;
                }
            }
            Content::Ambiguous(_) => self.numbers += 1,
            Content::Switch(_) => self.switches += 1,
            Content::Nothing(_) => {}
            Content::Text { why, is_word } => {
                self.words += u64::from(is_word);
                self.text_error.get_or_insert(why);
            }
        }
    }

    /// Whether all values are on/off states. In a column that also has numbers or other states, `off` is not read as 0.
    pub(crate) fn is_switch(&self) -> bool {
        self.switches > 0 && self.numbers + self.words == 0
    }

    /// Whether its cells are readings.
    pub(super) fn is_read(&self) -> bool {
        let has_mostly_numbers = self.numbers > 0 && self.words <= self.numbers;
        self.is_switch() || has_mostly_numbers
    }

    /// Why the cells cannot be imported as readings, if so.
    pub(super) fn fault(&self) -> Option<String> {
        (!self.is_read()).then(|| self.text_error.clone().unwrap_or_else(|| "it is empty".to_owned()))
    }

    /// What to tell the user, if integers are rounded.
    pub(super) fn rounding(&self) -> Option<String> {
        let (count, text, value) = self.rounded.as_ref()?;
        Some(format!("{}: integers above 2^53 are rounded, as {text} to {value:.0} ({count} in all)", self.header))
    }
}
