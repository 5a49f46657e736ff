//! The JSON of [`PastEstimates`](crate::model::PastEstimates), read and written part by part.
//!
//! An answer may have millions of estimates and gaps, so neither a gateway nor a command holds it whole.

use std::io;

use serde::de::{DeserializeOwned, Error as _};
use serde::{Deserialize, Serialize};
use serde_json::ser::Formatter;

use crate::Time;
use crate::backtest::Gap;
use crate::model::{Outage, PastEstimate};

const ESTIMATES: &str = "estimates";
const SILENT: &str = "silent";
const GAPS: &str = "gaps";
const OUTAGES: &str = "outages";
const NOTES: &str = "notes";
/// The longest part that is read.
const PART_BYTES_MAX: usize = 16 << 20;

/// A part of an answer. They come in this order; only estimates, gaps and outages occur other than once.
#[derive(Clone, Debug, PartialEq)]
pub enum Part {
    Head(Head),
    Estimate(Box<PastEstimate>),
    Silent(Vec<String>),
    Gap(Gap),
    Outage(Outage),
    End { notes: Vec<String> },
}

/// The fields before the estimates.
#[derive(Clone, Debug, PartialEq, Deserialize)]
pub struct Head {
    pub schema: String,
    pub since: Time,
    pub until: Time,
    pub every_ms: u64,
}

/// Writes the same bytes as serializing the whole answer with this formatter.
pub struct Writer<F> {
    formatter: F,
    /// The open list, and whether it is still empty.
    list: Option<(&'static str, bool)>,
}

impl<F: Formatter + Clone> Writer<F> {
    pub fn new(formatter: F) -> Self {
        Self { formatter, list: None }
    }

    /// Appends the next part.
    pub fn write(&mut self, part: &Part, out: &mut Vec<u8>) {
        self.try_write(part, out).expect("writing to a Vec cannot fail");
    }

    fn try_write(&mut self, part: &Part, out: &mut Vec<u8>) -> io::Result<()> {
        match part {
            Part::Head(Head { schema, since, until, every_ms }) => {
                self.formatter.begin_object(out)?;
                self.field("schema", schema, out)?;
                self.field("since", since, out)?;
                self.field("until", until, out)?;
                self.field("every_ms", every_ms, out)?;
                self.begin_list(ESTIMATES, out)
            }
            Part::Estimate(estimate) => self.item(ESTIMATES, estimate, out),
            Part::Silent(names) => {
                self.field(SILENT, names, out)?;
                self.begin_list(GAPS, out)
            }
            Part::Gap(gap) => self.item(GAPS, gap, out),
            Part::Outage(outage) => self.item(OUTAGES, outage, out),
            Part::End { notes } => {
                self.end_list(out)?;
                if !notes.is_empty() {
                    self.field(NOTES, notes, out)?;
                }
                self.formatter.end_object(out)
            }
        }
    }

    fn key(&mut self, name: &str, out: &mut Vec<u8>) -> io::Result<()> {
        self.end_list(out)?;
        self.formatter.begin_object_key(out, name == "schema")?;
        self.value(&name, out)?;
        self.formatter.begin_object_value(out)
    }

    fn value(&self, value: &impl Serialize, out: &mut Vec<u8>) -> io::Result<()> {
        Ok(value.serialize(&mut serde_json::Serializer::with_formatter(out, self.formatter.clone()))?)
    }

    fn field(&mut self, name: &str, value: &impl Serialize, out: &mut Vec<u8>) -> io::Result<()> {
        self.key(name, out)?;
        self.value(value, out)?;
        self.formatter.end_object_value(out)
    }

    fn begin_list(&mut self, name: &'static str, out: &mut Vec<u8>) -> io::Result<()> {
        self.key(name, out)?;
        self.list = Some((name, true));
        self.formatter.begin_array(out)
    }

    fn item(&mut self, list: &'static str, item: &impl Serialize, out: &mut Vec<u8>) -> io::Result<()> {
        if self.list.is_none_or(|(open, _)| open != list) {
            self.begin_list(list, out)?;
        }

        let is_first = self.list.replace((list, false)) == Some((list, true));
        self.formatter.begin_array_value(out, is_first)?;
        self.value(item, out)?;
        self.formatter.end_array_value(out)
    }

    fn end_list(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        if self.list.take().is_some() {
            self.formatter.end_array(out)?;
            self.formatter.end_object_value(out)?;
        }
        Ok(())
    }
}

/// Reads the parts of an answer as its bytes arrive.
#[derive(Default)]
pub struct Reader {
    buffer: Vec<u8>,
    /// The number of bytes of `buffer` that are read.
    read: usize,
    expected: Expected,
    head: serde_json::Map<String, serde_json::Value>,
    notes: Vec<String>,
}

#[derive(Clone, Default)]
enum Expected {
    #[default]
    Key,
    Value(String),
    Item(&'static str),
}

impl Reader {
    /// Adds the next bytes of the answer.
    pub fn push(&mut self, bytes: &[u8]) {
        self.buffer.drain(..std::mem::take(&mut self.read));
        self.buffer.extend_from_slice(bytes);
    }

    /// The next part; `None` if it needs more bytes.
    ///
    /// # Errors
    /// If the bytes are no such answer.
    pub fn next_part(&mut self) -> Result<Option<Part>, serde_json::Error> {
        loop {
            let Some(next) = self.skip_separators() else { return Ok(None) };
            match (self.expected.clone(), next) {
                (Expected::Key, b'{') => self.read += 1,
                (Expected::Key, b'}') => {
                    self.read += 1;
                    return Ok(Some(Part::End { notes: std::mem::take(&mut self.notes) }));
                }
                (Expected::Key, _) => {
                    let Some(name) = self.value()? else { return Ok(None) };
                    self.expected = Expected::Value(name);
                }
                (Expected::Value(name), b'[')
                    if let Some(list) = [ESTIMATES, GAPS, OUTAGES].into_iter().find(|list| *list == name) =>
                {
                    self.read += 1;
                    self.expected = Expected::Item(list);
                    if list == ESTIMATES {
                        return Ok(Some(Part::Head(serde_json::from_value(std::mem::take(&mut self.head).into())?)));
                    }
                }
                (Expected::Value(name), _) => {
                    let Some(value) = self.value::<serde_json::Value>()? else { return Ok(None) };
                    self.expected = Expected::Key;
                    match name.as_str() {
                        SILENT => return Ok(Some(Part::Silent(serde_json::from_value(value)?))),
                        NOTES => self.notes = serde_json::from_value(value)?,
                        _ => drop(self.head.insert(name, value)),
                    }
                }
                (Expected::Item(_), b']') => {
                    self.read += 1;
                    self.expected = Expected::Key;
                }
                (Expected::Item(ESTIMATES), _) => return Ok(self.value()?.map(Part::Estimate)),
                (Expected::Item(GAPS), _) => return Ok(self.value()?.map(Part::Gap)),
                (Expected::Item(_), _) => return Ok(self.value()?.map(Part::Outage)),
            }
        }
    }

    /// Returns the byte after them.
    fn skip_separators(&mut self) -> Option<u8> {
        let rest = &self.buffer[self.read..];
        self.read += rest.iter().take_while(|byte| byte.is_ascii_whitespace() || b",:".contains(byte)).count();
        self.buffer.get(self.read).copied()
    }

    /// `None` unless a further byte shows that the value is complete, which a number does not by itself.
    fn value<T: DeserializeOwned>(&mut self) -> Result<Option<T>, serde_json::Error> {
        let rest = &self.buffer[self.read..];
        let mut values = serde_json::Deserializer::from_slice(rest).into_iter();
        match values.next() {
            Some(Ok(value)) if values.byte_offset() < rest.len() => {
                self.read += values.byte_offset();
                Ok(Some(value))
            }
            Some(Err(error)) if !error.is_eof() => Err(error),
            _ if rest.len() > PART_BYTES_MAX => Err(serde_json::Error::custom("a part of the answer is too long")),
            _ => Ok(None),
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::ser::{CompactFormatter, PrettyFormatter};

    use super::*;
    use crate::model::{EstimateRow, PastEstimates};

    fn answer(count: usize) -> PastEstimates {
        let row = EstimateRow {
            quantity: "Ölstand \"],{".into(),
            value: Some(-1.25e-9),
            interval: Some((1.5, 2e300)),
            ..EstimateRow::default()
        };
        let estimate = PastEstimate { time: "T".into(), estimate: row, sensors_min: Some(-4.0), sensors_max: None };
        let gap = Gap { sensor: "gw-1:温度".into(), from: "A".into(), until: "B".into() };
        let outage =
            Outage { quantity: "t".into(), group: "hall".into(), region: None, from: "A".into(), until: "B".into() };

        PastEstimates {
            schema: "sensorctl/fuse-history/v1".into(),
            since: "A".into(),
            until: "B".into(),
            every_ms: 60_000,
            estimates: vec![estimate; count],
            silent: vec!["gw-2".into(); count],
            gaps: vec![gap; count],
            outages: vec![outage; count],
            notes: vec!["a note".into(); count],
        }
    }

    fn read(json: &[u8], chunk_bytes: usize) -> Result<Vec<Part>, serde_json::Error> {
        let mut reader = Reader::default();
        let mut parts = Vec::new();
        for chunk in json.chunks(chunk_bytes) {
            reader.push(chunk);
            while let Some(part) = reader.next_part()? {
                parts.push(part);
            }
        }
        Ok(parts)
    }

    fn written(parts: &[Part], formatter: impl Formatter + Clone) -> String {
        let mut writer = Writer::new(formatter);
        let mut json = Vec::new();
        for part in parts {
            writer.write(part, &mut json);
        }
        String::from_utf8(json).unwrap()
    }

    #[test]
    fn the_parts_give_the_same_json_as_the_whole_answer_wherever_it_is_cut() {
        for answer in [0, 1, 3].map(answer) {
            let compact = serde_json::to_string(&answer).unwrap();
            let pretty = serde_json::to_string_pretty(&answer).unwrap();
            for (json, chunk_bytes) in [(&compact, 1), (&compact, 7), (&compact, usize::MAX), (&pretty, 1)] {
                let parts = read(json.as_bytes(), chunk_bytes).unwrap();
                assert_eq!(written(&parts, CompactFormatter), compact);
                assert_eq!(written(&parts, PrettyFormatter::new()), pretty);
            }
        }
    }

    #[test]
    fn an_answer_that_breaks_off_has_no_end_and_another_text_is_an_error() {
        let json = serde_json::to_vec(&answer(2)).unwrap();
        for length in 0..json.len() {
            assert!(!matches!(read(&json[..length], 50).unwrap().last(), Some(Part::End { .. })), "{length}");
        }
        assert!(read(b"<html></html>", 50).is_err());
    }
}
