//! A reading in JSON: `{"channel": "temp", "value": 21.5, "unit": "°C", "sigma": 0.2, "quality": "good", "time": "…"}`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;

use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{self, IgnoredAny, MapAccess, SeqAccess, Unexpected, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::error::Category;
use serde_json::value::RawValue;

use crate::names::composed;
use crate::value::ParsedValue;
use crate::{Readings, parse_quality, value};
use sensorctl_values::id::{Channel, NameError};
use sensorctl_values::reading::plain::read_plain;
use sensorctl_values::reading::{NOTE_BYTES_MAX, Quality, Reading, ReadingError};
use sensorctl_values::time::{CLOCKS_SET, FAST_MAX, Wall};

pub use crate::arrival::BATCH_MAX;

/// Characters of the input that an error quotes.
const EXCERPT_MAX: usize = 80;

/// A reading as clients and sources write it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PushReading {
    /// The sensor, without node or region.
    pub channel: String,
    /// The value. If it is null, or a word such as `unavailable`, the source gave none: quality `bad`. If it is absent, the
    /// quality has to say so.
    #[serde(default, deserialize_with = "given", skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<f64>")]
    pub value: Option<Given>,
    /// Unit of value and sigma.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// Standard uncertainty.
    #[serde(default, deserialize_with = "number", skip_serializing_if = "Option::is_none")]
    pub sigma: Option<f64>,
    /// `good` (default), `uncertain` or `bad`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quality: Option<String>,
    /// Why the quality is not good, or any other remark about the value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// When the sensor was read, RFC 3339; now if absent or implausible.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub time: Option<String>,
    /// The measuring device, if several gateways may receive from it; estimates count it once.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub device: Option<String>,
    /// Whether the time is from a recording and may precede 2020. Otherwise such a time indicates an unset clock.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub recorded: bool,
}

/// The content of the `value` field.
#[derive(Clone, Debug, PartialEq)]
pub enum Given {
    /// A number.
    Number(f64),
    /// A word that means there is no value.
    Nothing(String),
}

impl From<f64> for Given {
    fn from(value: f64) -> Self {
        Self::Number(value)
    }
}

impl Serialize for Given {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Number(value) => serializer.serialize_f64(*value),
            Self::Nothing(_) => serializer.serialize_none(),
        }
    }
}

/// Distinguishes a null value from an absent field.
fn given<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Given>, D::Error> {
    deserializer.deserialize_any(GivenVisitor).map(Some)
}

/// A number, which some programs write as a text.
fn number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<f64>, D::Error> {
    deserializer.deserialize_any(GivenVisitor).map(|given| match given {
        Given::Number(number) => Some(number),
        Given::Nothing(_) => None,
    })
}

struct GivenVisitor;

impl Visitor<'_> for GivenVisitor {
    type Value = Given;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a number, or null")
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Given, E> {
        Ok(Given::Number(value))
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Given, E> {
        Ok(Given::Number(value as f64))
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Given, E> {
        Ok(Given::Number(value as f64))
    }

    fn visit_unit<E: de::Error>(self) -> Result<Given, E> {
        Ok(Given::Nothing("null".to_owned()))
    }

    fn visit_str<E: de::Error>(self, text: &str) -> Result<Given, E> {
        match value::read(text) {
            Ok(ParsedValue::Value(value, None)) => Ok(Given::Number(value)),
            Ok(ParsedValue::Nothing(word)) => Ok(Given::Nothing(word)),
            Ok(ParsedValue::Value(_, Some(_))) | Err(_) => Err(E::invalid_value(Unexpected::Str(text), &self)),
        }
    }
}

/// Why a pushed reading is invalid.
#[derive(Debug, thiserror::Error)]
pub enum PushError {
    #[error(transparent)]
    Channel(#[from] NameError),
    #[error(transparent)]
    Reading(#[from] ReadingError),
    #[error("a reading without a value must be of quality bad, which means that its source gave none")]
    MissingValue,
    #[error("quality {word:?} is not one of good, uncertain, bad")]
    UnknownQuality { word: String },
    #[error("time {text:?}: {error}")]
    InvalidTime { text: String, error: jiff::Error },
    #[error("time {text:?} is before 1970, where the history begins")]
    TooEarly { text: String },
}

impl PushReading {
    /// The reading, checked; `now` is its time if it brings none.
    pub fn check(self, now: Wall) -> Result<(Channel, Reading), String> {
        self.validate(now).map_err(|error| error.to_string())
    }

    /// [`Self::check`] with a typed error.
    pub fn validate(self, now: Wall) -> Result<(Channel, Reading), PushError> {
        let channel = Channel::new(&composed(&self.channel))?;
        let (value, missing) = match self.value {
            Some(Given::Number(value)) => (Some(value), None),
            Some(Given::Nothing(word)) => (None, Some(format!("its source says {word:?} in place of a value"))),
            None => (None, None),
        };
        let quality = match (&self.quality, &missing) {
            (None, Some(_)) => Quality::Bad,
            (word, _) => quality(word.as_deref())?,
        };
        if value.is_none() && quality != Quality::Bad {
            return Err(PushError::MissingValue);
        }

        let (time, wrong) = self.time.as_deref().map_or(Ok((now, None)), |text| time(text, now, self.recorded))?;
        let Self { unit, sigma, device, .. } = self;
        let note = with(self.note.or(missing), wrong);
        let device = device.map(Into::into);
        let reading = Reading { value, unit, sigma, quality, note, device, ..Reading::new(0.0, time) };
        reading.check()?;
        Ok((channel, reading))
    }
}

fn quality(word: Option<&str>) -> Result<Quality, PushError> {
    let Some(word) = word else { return Ok(Quality::Good) };
    parse_quality(word).ok_or_else(|| PushError::UnknownQuality { word: word.to_owned() })
}

/// A reading's timestamp: now, with a note, if the sensor's clock is far ahead or unset. A slightly fast clock is
/// accepted, so that a resent reading keeps its timestamp.
fn time(text: &str, now: Wall, recorded: bool) -> Result<(Wall, Option<String>), PushError> {
    let time: jiff::Timestamp =
        text.parse().map_err(|error| PushError::InvalidTime { text: text.to_owned(), error })?;
    if recorded && time.as_millisecond() < 0 {
        return Err(PushError::TooEarly { text: text.to_owned() });
    }
    let read = Wall::from_millis(u64::try_from(time.as_millisecond()).unwrap_or(0));
    let is_clock_set = read >= CLOCKS_SET || recorded;
    if is_clock_set && read <= now + FAST_MAX {
        return Ok((read, None));
    }
    Ok((now, Some(format!("time of arrival: the sensor's clock says {time:.0}"))))
}

/// Appends a second note, if both fit.
fn with(note: Option<String>, more: Option<String>) -> Option<String> {
    match (note, more) {
        (Some(note), Some(more)) if note.len() + more.len() + 2 <= NOTE_BYTES_MAX => Some(format!("{note}; {more}")),
        (note, more) => note.or(more),
    }
}

/// The reading of one line.
///
/// # Errors
/// What is wrong with it, and how the line begins.
pub fn read_line(line: &[u8], now: Wall) -> Result<(Channel, Reading), String> {
    parse_line(line)?.check(now)
}

/// What one line says, not yet [checked](PushReading::check).
///
/// # Errors
/// Why it cannot be read, and how it begins.
pub fn parse_line(line: &[u8]) -> Result<PushReading, String> {
    let text = json(line).map_err(|error| error.to_string())?;
    serde_json::from_str(&text).map_err(|error| {
        let hint = if text.starts_with('{') { "" } else { "a line must be one JSON object: " };
        format!("{hint}{error} in {:?}", text.chars().take(EXCERPT_MAX).collect::<String>())
    })
}

const TIME: &[u8] = b"\"time\":";

/// A fast check that recognizes most lines with a timestamp.
fn has_time(line: &[u8]) -> bool {
    line.windows(TIME.len()).any(|part| part == TIME)
}

/// The channel of a line, if it is a valid reading without a timestamp.
pub fn untimed_channel(line: &[u8], now: Wall) -> Option<Channel> {
    if has_time(line) {
        return None;
    }
    let (channel, reading) = parse_line(line).ok()?.check(now).ok()?;
    (reading.time == now).then_some(channel)
}

/// Adds a timestamp to a line, if it is a reading without one.
pub fn with_time(line: &[u8], time: Wall) -> Cow<'_, [u8]> {
    if has_time(line) {
        return line.into();
    }
    let Some(text) = json(line).ok() else { return line.into() };
    let fields = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(&text).unwrap_or_default();
    let unclosed = if !fields.is_empty() && !fields.contains_key("time") { text.strip_suffix('}') } else { None };
    let time = i64::try_from(time.as_millis()).ok().and_then(|time| jiff::Timestamp::from_millisecond(time).ok());
    match unclosed.zip(time) {
        Some((unclosed, time)) => format!("{unclosed},\"time\":\"{time:.3}\"}}").into_bytes().into(),
        None => line.into(),
    }
}

/// Why a request body is not a batch of readings.
#[derive(Debug, thiserror::Error)]
pub enum BatchError {
    #[error(transparent)]
    Encoding(#[from] EncodingError),
    #[error("body is not JSON: {error}")]
    Syntax { error: serde_json::Error },
    #[error("body is not JSON: {error}; newline-delimited readings go to /v1/readings/stream")]
    TrailingData { error: serde_json::Error },
    #[error(transparent)]
    Schema(serde_json::Error),
    #[error("0 readings in one request; 1 to {BATCH_MAX} are allowed")]
    Empty,
    #[error("reading {number}: {error}")]
    Reading { number: usize, error: PushError },
}

/// The readings of a request: one, or an array of them. They are taken whole or not at all. Those without a time get `now`.
pub fn parse_batch(body: &[u8], now: Wall) -> Result<Readings, BatchError> {
    read_plain(body, now, BATCH_MAX).map_or_else(|| read_any_batch(body, now), Ok)
}

fn read_any_batch(body: &[u8], now: Wall) -> Result<Readings, BatchError> {
    let text = json(body)?;
    let mut parser = serde_json::Deserializer::from_str(&text);
    let Batch(batch) = Batch::deserialize(&mut parser).map_err(|error| match error.classify() {
        Category::Data => BatchError::Schema(error),
        _ => BatchError::Syntax { error },
    })?;
    parser.end().map_err(|error| BatchError::TrailingData { error })?;

    if batch.is_empty() {
        return Err(BatchError::Empty);
    }
    let numbered = (1..).zip(batch);
    numbered
        .map(|(number, pushed)| pushed.validate(now).map_err(|error| BatchError::Reading { number, error }))
        .collect()
}

/// Cuts a text into readings that [`read_line`] takes one by one: lines, an array, or objects that take several lines.
///
/// # Errors
/// If it is no JSON.
pub fn split(text: &str) -> Result<Vec<String>, String> {
    let text = json(text.as_bytes()).map_err(|error| error.to_string())?;
    let lines = text.split(['\r', '\n']).map(str::trim).filter(|line| !line.is_empty());
    let readings: Result<Vec<Box<RawValue>>, _> = if text.starts_with('[') {
        serde_json::from_str(&text)
    } else if lines.clone().all(|line| line.starts_with('{') && line.ends_with('}')) {
        return Ok(lines.map(ToOwned::to_owned).collect());
    } else {
        serde_json::Deserializer::from_str(&text).into_iter().collect()
    };
    let readings = readings.map_err(|error| format!("it is not JSON: {error}"))?;
    Ok(readings.into_iter().map(|reading| reading.get().to_owned()).collect())
}

/// Whether an unterminated line is already a complete reading.
pub fn is_whole(line: &[u8]) -> bool {
    json(line).is_ok_and(|text| text.starts_with('{') && serde_json::from_str::<IgnoredAny>(&text).is_ok())
}

/// Why bytes are not UTF-8 text.
#[derive(Debug, thiserror::Error)]
pub enum EncodingError {
    #[error(
        "it has trailing zero bytes: send a string without the zero that ends it in C; a file may be torn by a power cut"
    )]
    TrailingZeros,
    #[error("it has zero bytes: save UTF-16 text as UTF-8; a file may also be torn by a power cut")]
    ZeroBytes,
    #[error("it is not UTF-8 text: {error}")]
    Invalid { error: std::str::Utf8Error },
}

/// Normalizes JSON for `serde_json`. Some programs write a byte order mark, or the invalid `NaN` for a missing value.
///
/// # Errors
/// If it is not UTF-8.
fn json(bytes: &[u8]) -> Result<Cow<'_, str>, EncodingError> {
    let text = crate::text::utf8(bytes);
    // Every other byte of UTF-16 is zero.
    if bytes.contains(&0) {
        let before_zeros = text.map(|text| text.trim_end_matches('\0'));
        let is_trailing = before_zeros.is_ok_and(|text| text.len() > 1 && !text.contains('\0'));
        return Err(if is_trailing { EncodingError::TrailingZeros } else { EncodingError::ZeroBytes });
    }

    let text = text.map_err(|error| EncodingError::Invalid { error })?.trim();
    let has_not_finite = NOT_FINITE.iter().any(|word| text.contains(word));
    Ok(if has_not_finite { quote_not_finite(text).into() } else { text.into() })
}

/// Puts quotes around the words for numbers that are not finite.
fn quote_not_finite(text: &str) -> String {
    let mut quoted = String::with_capacity(text.len() + 2);
    // Leave such words alone inside strings.
    let mut in_text = false;
    let mut rest = text;
    while let Some(c) = rest.chars().next() {
        let word = NOT_FINITE.iter().find(|word| !in_text && rest.starts_with(**word));
        let consumed = match (c, word) {
            (_, Some(word)) => {
                quoted.extend(["\"", word, "\""]);
                rest = &rest[word.len()..];
                continue;
            }
            ('\\', _) => c.len_utf8() + rest[1..].chars().next().map_or(0, char::len_utf8),
            _ => c.len_utf8(),
        };
        in_text ^= c == '"';
        quoted.push_str(&rest[..consumed]);
        rest = &rest[consumed..];
    }
    quoted
}

/// What programs write for numbers that are not finite.
const NOT_FINITE: [&str; 3] = ["NaN", "-Infinity", "Infinity"];

/// Readings that are counted during parsing, so that an oversized batch cannot exhaust memory.
struct Batch(Vec<PushReading>);

impl<'de> Deserialize<'de> for Batch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(BatchVisitor)
    }
}

struct BatchVisitor;

impl<'de> Visitor<'de> for BatchVisitor {
    type Value = Batch;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a reading such as {\"channel\": \"temp\", \"value\": 21.5}, or an array of them")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Batch, A::Error> {
        PushReading::deserialize(MapAccessDeserializer::new(map)).map(|one| Batch(vec![one]))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Batch, A::Error> {
        let mut readings = Vec::new();
        loop {
            let next = list.next_element::<PushReading>();
            match next.map_err(|why| de::Error::custom(format!("reading {}: {why}", readings.len() + 1)))? {
                Some(_) if readings.len() == BATCH_MAX => {
                    let why = format!("more than {BATCH_MAX} readings in one request; 1 to {BATCH_MAX} are allowed");
                    return Err(de::Error::custom(why));
                }
                Some(reading) => readings.push(reading),
                None => return Ok(Batch(readings)),
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn read_batch(body: &[u8], now: Wall) -> Result<Readings, String> {
        let mut readings = parse_batch(body, now).map_err(|error| error.to_string())?;
        crate::arrival::Arrivals::default().assign(crate::arrival::untimed(&mut readings, now));
        Ok(readings)
    }

    const NOW: Wall = Wall::from_millis(1_700_000_000_000);

    #[test]
    fn a_single_reading_and_a_batch_are_taken() {
        let one = read_batch(br#"{"channel":"temp","value":21.5,"unit":"C"}"#, NOW).unwrap();
        assert_eq!(one[0].1, Reading { unit: Some("C".into()), ..Reading::new(21.5, NOW) });
        let body = br#"[{"channel":"a","value":1},{"channel":"b","value":2,"time":"2023-11-14T22:13:19.007Z"}]"#;
        let batch = read_batch(body, NOW).unwrap();
        assert_eq!(batch[1].1.time, Wall::from_millis(1_699_999_999_007));
    }

    #[test]
    fn an_implausible_time_is_replaced_by_the_arrival_time_with_a_note() {
        let read = |time: &str, note: &str| {
            let body = format!(r#"{{"channel":"a","value":1,"time":"{time}","note":"{note}"}}"#);
            read_batch(body.as_bytes(), NOW).unwrap().remove(0).1
        };
        for wrong in
            ["2036-02-07T06:28:16Z", "2023-11-15T01:13:20+01:00", "1969-12-31T23:00:00Z", "2000-01-01T00:00:07Z"]
        {
            let reading = read(wrong, "roof");
            assert_eq!(reading.time, NOW, "{wrong}");
            assert!(reading.note.unwrap().starts_with("roof; time of arrival: the sensor's clock says "), "{wrong}");
        }
        let slightly_ahead = read("2023-11-14T22:13:29Z", "roof");
        assert_eq!((slightly_ahead.time, slightly_ahead.note.as_deref()), (NOW + Duration::from_secs(9), Some("roof")));
        let full = "n".repeat(NOTE_BYTES_MAX);
        assert_eq!(read("2036-02-07T06:28:16Z", &full).note.unwrap(), full);
        assert_eq!(read("2023-11-11T22:13:20Z", "").time, Wall::from_millis(NOW.as_millis() - 3 * 86_400_000));
    }

    #[test]
    fn a_recording_may_be_older_than_any_clock_here() {
        let line = br#"{"channel":"a","value":1,"time":"2004-03-04T00:00:00Z","recorded":true}"#;
        let reading = read_line(line, NOW).unwrap().1;
        assert_eq!((reading.time, reading.note), (Wall::from_millis(1_078_358_400_000), None));
    }

    #[test]
    fn a_line_without_a_time_gets_one_and_others_stay_as_they_are() {
        let with_time = |line: &str| String::from_utf8(with_time(line.as_bytes(), NOW).into_owned()).unwrap();
        let dated = with_time("{\"channel\":\"a\",\"value\":NaN }");
        assert!(dated.ends_with(",\"time\":\"2023-11-14T22:13:20.000Z\"}"), "{dated}");
        assert_eq!(read_line(dated.as_bytes(), NOW + Duration::from_secs(9)).unwrap().1.time, NOW);
        for line in ["{\"channel\":\"a\",\"value\":1,\"time\":null}", "{}", "[1]", "{\"channel\":\"a", "\u{FF}"] {
            assert_eq!(with_time(line), line);
        }
    }

    #[test]
    fn an_invalid_reading_is_reported_with_its_number_and_reason() {
        let error = |body: &str| read_batch(body.as_bytes(), NOW).unwrap_err();
        assert!(
            error(r#"[{"channel":"a","value":1},{"channel":"b"}]"#).contains("reading 2: a reading without a value")
        );
        assert!(error(r#"{"channel":"b","value":null,"quality":"uncertain"}"#).contains("must be of quality bad"));
        assert!(error(r#"{"channel":"b","value":"warm"}"#).contains("expected a number, or null"));
        assert!(error("{\"channel\":\"a\",\"value\":1}\n{\"channel\":\"b\"}").ends_with("/v1/readings/stream"));
        assert!(error(r#"{"channel":"a b","value":1}"#).contains("contains ' '"));
        assert!(error(r#"{"channel":"a","value":1,"quality":"fine"}"#).contains("not one of good"));
        assert!(error(r#"{"channel":"a","value":1,"time":"noon"}"#).contains("noon"));
        assert!(error(r#"[{"channel":"a","value":1},{"value":1}]"#).starts_with("reading 2: missing field `channel`"));
        assert!(error("[]").contains("0 readings"));
        assert!(error("{").contains("not JSON"));
        assert!(error("7").contains("expected a reading such as"));
    }

    #[test]
    fn too_many_readings_are_refused_while_they_are_counted() {
        let batch = |count: usize| format!("[{}]", vec![r#"{"channel":"a","value":1}"#; count].join(","));
        assert_eq!(read_batch(batch(BATCH_MAX).as_bytes(), NOW).unwrap().len(), BATCH_MAX);
        // Parsing stops at the first reading above the limit.
        let body = batch(BATCH_MAX + 1).replace(']', ",broken");
        assert!(read_batch(body.as_bytes(), NOW).unwrap_err().starts_with("more than 10000 readings"));
        assert!(read_batch(b"[1,2,3", NOW).unwrap_err().starts_with("reading 1: invalid type: integer `1`"));
    }

    #[test]
    fn a_source_that_gave_no_value_says_so_by_a_bad_reading() {
        let none = read_batch(br#"{"channel":"temp","quality":"bad","note":"unplugged"}"#, NOW).unwrap();
        assert_eq!((none[0].1.value, none[0].1.quality), (None, Quality::Bad));
    }

    #[test]
    fn a_word_in_place_of_a_value_makes_a_bad_reading() {
        for word in ["null", "\"unavailable\"", "NaN", "-Infinity", "\"\""] {
            let body = format!(r#"{{"channel":"a","value":{word},"unit":"NaN \" NaN"}}"#);
            let (_, reading) = read_batch(body.as_bytes(), NOW).unwrap().remove(0);
            assert_eq!((reading.value, reading.quality), (None, Quality::Bad), "{word}");
            assert!(reading.note.unwrap().contains(word.trim_matches('"')));
            assert_eq!(reading.unit.unwrap(), "NaN \" NaN");
        }
        let text = read_batch(br#"{"channel":"a","value":"21.5","sigma":"0.2"}"#, NOW).unwrap();
        assert_eq!(text[0].1, Reading { sigma: Some(0.2), ..Reading::new(21.5, NOW) });
    }

    #[test]
    fn a_channel_may_be_written_in_any_script() {
        for name in ["B\u{fc}ro/温度", "Bu\u{308}ro/温度", "B%C3%BCro/%E6%B8%A9%E5%BA%A6"] {
            let (channel, _) = read_line(format!(r#"{{"channel":"{name}","value":1}}"#).as_bytes(), NOW).unwrap();
            assert_eq!((channel.as_str(), &*channel.to_string()), ("B%C3%BCro/%E6%B8%A9%E5%BA%A6", "B\u{fc}ro/温度"));
        }
        let unseen = "{\"channel\":\"a\u{200B}\",\"value\":1}";
        assert!(read_line(unseen.as_bytes(), NOW).unwrap_err().contains("200b"));
    }

    #[test]
    fn readings_are_found_in_lines_arrays_and_indented_objects() {
        let (a, b) = ("{\"channel\":\"a\"}", "{\"channel\":\"b\"}");
        for text in [format!("{a}\n\n{b}\n"), format!("{a}\r{b}\r"), format!("[{a},\n{b}]")] {
            assert_eq!(split(&text).unwrap(), [a, b]);
        }
        assert_eq!(split("{\n  \"channel\": \"a\"\n}\n{}").unwrap(), ["{\n  \"channel\": \"a\"\n}", "{}"]);
        assert!(split("[{").unwrap_err().starts_with("it is not JSON: EOF"));
    }

    #[test]
    fn a_line_may_begin_with_a_byte_order_mark_and_must_be_text() {
        let line = "\u{FEFF}{\"channel\":\"a\",\"value\":1}\r";
        assert_eq!(read_line(line.as_bytes(), NOW).unwrap().0.as_str(), "a");
        assert!(read_line(b"{\"channel\":\"a\",\"unit\":\"\xB0C\"}", NOW).unwrap_err().contains("not UTF-8"));
        assert!(read_line(b"\xFF\xFE{\0\"\0", NOW).unwrap_err().contains("save UTF-16 text as UTF-8"));
        assert!(read_line(b"\xFF\xFE{\0", NOW).unwrap_err().contains("UTF-16"));
        assert!(read_line(b"\0{\0}\0", NOW).unwrap_err().contains("UTF-16"));
        assert!(read_line(b"{\0}\0", NOW).unwrap_err().contains("UTF-16"));
        assert!(read_line(b"{}\0", NOW).unwrap_err().contains("trailing zero bytes"));
        assert!(read_line(b"nonsense", NOW).unwrap_err().ends_with("in \"nonsense\""));
        assert!(read_line(b"[", NOW).unwrap_err().starts_with("a line must be one JSON object: "));
    }

    proptest::proptest! {
    #[test]
    fn plain_batches_are_read_as_any_other(
    body in r#"\[? ?(\{ ?"channel": ?"[a-c/@ü ]{0,3}", ?"value":-?[0-9]{1,2}(\.[0-9]{0,20})?(e[0-9]{1,3})?(,"unit":"[°Cn\\]{0,2}"|,"sigma":-?[0-2]){0,2}\},?){1,2}\]?"#
    ) {
    let now = Wall::from_millis(5);
    if let Some(plain) = read_plain(body.as_bytes(), now, BATCH_MAX) {
    proptest::prop_assert_eq!(Ok(plain), read_any_batch(body.as_bytes(), now).map_err(|error| error.to_string()));
    }
    }
    }

    #[test]
    fn json_of_common_clients_takes_the_fast_path() {
        for body in [
            r#"{"channel":"a","value":-1e-3}"#,
            r#"[{"unit": "°C", "value": 21, "channel": "a/b"}, {"channel": "c", "value": 0.1, "sigma": 2}] "#,
        ] {
            let now = Wall::from_millis(5);
            assert_eq!(
                read_plain(body.as_bytes(), now, BATCH_MAX),
                Some(read_any_batch(body.as_bytes(), now).unwrap())
            );
        }
    }

    #[test]
    fn a_recorded_time_before_1970_is_refused() {
        let body = br#"{"channel":"a","value":1,"recorded":true,"time":"1965-01-01T00:00:00Z"}"#;
        assert!(read_batch(body, CLOCKS_SET).unwrap_err().contains("before 1970"));
    }
}
