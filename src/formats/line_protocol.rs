//! Readings as InfluxDB's line protocol has them: `weather,room=attic temp=21.5,open=f 1700000000000000000`.
//!
//! Each field of an InfluxDB series becomes one channel. Its name includes the database, measurement, all tags and the
//! field, so devices that are distinct in InfluxDB stay distinct.

use std::fmt::Write as _;

use crate::json::{PushError, PushReading};
use crate::names::{NAME_BYTES_MAX, composed, short};
use crate::opcua_status::{OPCUA_STATUS, apply_opcua_status};
use crate::text::has_replacement;
use crate::{Readings, value};
use sensorctl_values::reading::DEVICE_BYTES_MAX;
use sensorctl_values::spelling::is_letter;
use sensorctl_values::time::Wall;

/// Characters of a line that an error quotes.
const EXCERPT_MAX: usize = 80;
/// Maximum number of lines whose errors are reported.
const LISTED_MAX: usize = 10;
/// Maximum numeric fields per line.
const FIELDS_MAX: usize = 10_000;

/// The unit of a body's timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Precision {
    /// Nanoseconds per unit. `None` if the size of each timestamp tells its unit.
    nanos: Option<i64>,
}

const MICROSECOND: i64 = 1_000;
const MILLISECOND: i64 = 1_000_000;
const SECOND: i64 = 1_000_000_000;

impl Precision {
    pub(crate) const AUTO: Self = Self { nanos: None };

    /// Reads the `precision` of a request; without one, times are nanoseconds.
    ///
    /// # Errors
    /// If the text names no precision.
    pub fn read(text: &str) -> Result<Self, String> {
        let nanos = match text {
            "" | "n" | "ns" => 1,
            "u" | "us" | "µ" | "µs" => MICROSECOND,
            "ms" => MILLISECOND,
            "s" => SECOND,
            "m" => 60 * SECOND,
            "h" => 3600 * SECOND,
            other => return Err(format!("invalid precision {other:?} (use ns, us, ms, s, m or h)")),
        };
        Ok(Self { nanos: Some(nanos) })
    }

    /// Reads the `precision` of a request to InfluxDB 3, whose default is `auto`.
    ///
    /// # Errors
    /// If the text names no precision.
    pub fn read_v3(text: &str) -> Result<Self, String> {
        let short = match text {
            "" | "auto" => return Ok(Self::AUTO),
            "nanosecond" => "ns",
            "microsecond" => "us",
            "millisecond" => "ms",
            "second" => "s",
            other => other,
        };
        Self::read(short).map_err(|_| {
            format!("invalid precision {text:?} (use auto, nanosecond, microsecond, millisecond or second)")
        })
    }

    /// When a line was measured, if it says so.
    fn timestamp(self, text: &str) -> Result<Option<jiff::Timestamp>, LineError> {
        if text.is_empty() {
            return Ok(None);
        }
        let count: i64 = text.parse().map_err(|_| LineError::InvalidTimestamp)?;
        let time = self.millis(count).and_then(|millis| jiff::Timestamp::from_millisecond(millis).ok());
        time.map(Some).ok_or(LineError::TimeOutOfRange)
    }

    pub(crate) fn millis(self, time: i64) -> Option<i64> {
        // As in InfluxDB 3, `auto` is the largest unit in which the time is before the year 2128.
        let guessed = || match time.unsigned_abs() / 5_000_000_000 {
            0 => SECOND,
            1..1_000 => MILLISECOND,
            1_000..1_000_000 => MICROSECOND,
            _ => 1,
        };
        match self.nanos.unwrap_or_else(guessed) {
            nanos @ ..MILLISECOND => Some(time.div_euclid(MILLISECOND / nanos)),
            nanos => time.checked_mul(nanos / MILLISECOND),
        }
    }
}

/// Why a line is invalid.
#[derive(Debug, thiserror::Error)]
pub(crate) enum LineError {
    #[error("missing measurement")]
    MissingMeasurement,
    #[error("missing tag key")]
    MissingTagKey,
    #[error("missing tag value")]
    MissingTagValue,
    #[error("duplicate tag {key:?}")]
    DuplicateTag { key: String },
    #[error("missing fields")]
    MissingFields,
    #[error("more than {FIELDS_MAX} fields")]
    TooManyFields,
    #[error("missing field key")]
    MissingFieldKey,
    #[error("missing field value of {key:?}")]
    MissingFieldValue { key: String },
    #[error("unbalanced quotes")]
    UnbalancedQuotes,
    #[error("unexpected characters after the string value of {key:?}")]
    TrailingText { key: String },
    #[error("invalid number {excerpt:?}")]
    InvalidNumber { excerpt: String },
    #[error("a name or a tag is not valid UTF-8")]
    StrayByte,
    #[error("bad timestamp")]
    InvalidTimestamp,
    #[error("time outside range")]
    TimeOutOfRange,
    #[error(transparent)]
    Reading(#[from] PushError),
}

/// Reads a body in parts, so that a long one takes little memory.
pub struct Lines<'a> {
    rest: &'a str,
    database: &'a str,
    precision: Precision,
    /// Whether the body had bytes that are not valid in its encoding. Only then does U+FFFD stand for one.
    pub has_stray_bytes: bool,
    /// What is wrong with the first lines that were left out.
    pub refused: Vec<String>,
    /// How many were left out.
    pub refused_count: usize,
}

impl<'a> Lines<'a> {
    /// A parser for a write to `database`.
    pub fn new(body: &'a str, database: &'a str, precision: Precision) -> Self {
        Self { rest: body, database, precision, has_stray_bytes: false, refused: Vec::new(), refused_count: 0 }
    }

    /// The readings of the next lines, until there are `enough`; none at the end.
    pub fn next(&mut self, enough: usize, now: Wall) -> Readings {
        let mut readings = Readings::new();
        while readings.len() < enough
            && let Some(line) = next_line(&mut self.rest)
        {
            match self.line(line, now) {
                Ok(found) => readings.extend(found),
                Err(_) if self.refused.len() == LISTED_MAX => self.refused_count += 1,
                Err(why) => {
                    self.refused_count += 1;
                    let excerpt: String = line.chars().take(EXCERPT_MAX).collect();
                    self.refused.push(format!("unable to parse '{excerpt}': {why}"));
                }
            }
        }
        readings
    }

    /// All readings of a line, or none if something is wrong with it.
    fn line(&self, line: &str, now: Wall) -> Result<Readings, LineError> {
        let Line { measurement, tags, fields, time } = Line::split(line)?;
        let time = self.precision.timestamp(time)?.map(|time| time.to_string());
        let is_damaged = |name: &str| self.has_stray_bytes && has_replacement(name);
        if is_damaged(&measurement) || tags.iter().any(|(key, value)| is_damaged(key) || is_damaged(value)) {
            return Err(LineError::StrayByte);
        }

        let mut name = format!("{}/{}", part(self.database), part(&measurement));
        for (key, value) in &tags {
            let _ = write!(name, "/{}/{}", part(key), part(value));
        }
        // A long name may be repeated for thousands of fields.
        let name = short(&name, NAME_BYTES_MAX);
        let unit = tags.iter().find(|(key, unit)| key == "unit" && value::may_be_unit(unit));
        let unit = unit.map(|(_, unit)| unit.clone());

        let status = opcua_status(fields);

        let mut readings = Readings::new();
        for field in numeric_fields(fields) {
            let (field, value) = field?;
            if is_damaged(&field) {
                return Err(LineError::StrayByte);
            }
            if readings.len() == FIELDS_MAX {
                return Err(LineError::TooManyFields);
            }

            let channel = short(&format!("{name}/{}", part(&field)), NAME_BYTES_MAX);
            // A device that is identified by tags counts once, even if it switches between gateways.
            let device = (!tags.is_empty()).then(|| short(&channel, DEVICE_BYTES_MAX));
            let pushed = PushReading {
                channel,
                value: Some(value.into()),
                unit: unit.clone(),
                sigma: None,
                quality: None,
                note: None,
                time: time.clone(),
                device,
                // A time in 1970 is the uptime of a device, or was sent in another precision than the request names.
                recorded: time.as_deref().is_some_and(|time| time >= "1971"),
            };
            let (channel, mut reading) = pushed.validate(now)?;
            if let Some(status) = status {
                apply_opcua_status(status, &mut reading);
            }
            readings.push((channel, reading));
        }
        Ok(readings)
    }
}

/// The parts of a line. Its fields and its time are not parsed yet.
struct Line<'a> {
    measurement: String,
    /// Sorted by key.
    tags: Vec<(String, String)>,
    fields: &'a str,
    time: &'a str,
}

impl<'a> Line<'a> {
    fn split(line: &'a str) -> Result<Self, LineError> {
        let (series, rest) = cut(line, ' ');
        let (fields, time) = cut_fields(rest.trim_start_matches(' '));
        if fields.is_empty() {
            return Err(LineError::MissingFields);
        }

        let (measurement, tags) = cut(series, ',');
        if measurement.is_empty() {
            return Err(LineError::MissingMeasurement);
        }
        Ok(Self { measurement: plain(measurement), tags: sorted_tags(tags)?, fields, time: time.trim_matches(' ') })
    }
}

/// A parsed line, for a reader that names channels itself.
pub(crate) struct Point {
    pub measurement: String,
    /// Sorted by key.
    pub tags: Vec<(String, String)>,
    pub fields: Vec<(String, f64)>,
    /// See [`OPCUA_STATUS`].
    pub opcua_status: Option<String>,
    pub time: Option<jiff::Timestamp>,
}

/// The point of each line of a text that names no precision, or why that line is invalid.
pub(crate) fn points(mut text: &str) -> impl Iterator<Item = Result<Point, LineError>> {
    std::iter::from_fn(move || next_line(&mut text)).map(|line| {
        let Line { measurement, tags, fields, time } = Line::split(line)?;
        let opcua_status = opcua_status(fields).map(str::to_owned);
        let fields = numeric_fields(fields).collect::<Result<_, _>>()?;
        Ok(Point { measurement, tags, fields, opcua_status, time: Precision::AUTO.timestamp(time)? })
    })
}

/// Takes the next line off a text, leaving out empty ones and comments.
fn next_line<'a>(text: &mut &'a str) -> Option<&'a str> {
    while !text.is_empty() {
        let (line, rest) = text.split_at(line_end(text));
        *text = rest.trim_prefix('\n');
        let line = line.trim_matches([' ', '\t', '\r', '\0']);
        if !line.is_empty() && !line.starts_with('#') {
            return Some(line);
        }
    }
    None
}

/// The keys and numbers in `temp=21.5,open=f`, up to the first error.
fn numeric_fields(mut text: &str) -> impl Iterator<Item = Result<(String, f64), LineError>> {
    let mut next = move || {
        while !text.is_empty() {
            let (key, value, more) = cut_field(std::mem::take(&mut text))?;
            let value = number(value)?;
            text = more;
            if let Some(value) = value {
                return Ok(Some((plain(key), value)));
            }
        }
        Ok(None)
    };
    std::iter::from_fn(move || next().transpose())
}

/// The text in the field [`OPCUA_STATUS`], if a line has it.
fn opcua_status(mut fields: &str) -> Option<&str> {
    // Most lines have no text at all.
    if !fields.contains('"') {
        return None;
    }

    while !fields.is_empty() {
        let (key, value, more) = cut_field(fields).ok()?;
        if key == OPCUA_STATUS {
            return Some(value.trim_matches('"'));
        }
        fields = more;
    }
    None
}

/// The keys and values in `room=attic,floor=2`, sorted by key.
fn sorted_tags(mut text: &str) -> Result<Vec<(String, String)>, LineError> {
    let mut tags = Vec::new();
    while !text.is_empty() {
        let (tag, more) = cut(text, ',');
        text = more;
        match cut(tag, '=') {
            ("", _) => return Err(LineError::MissingTagKey),
            (_, "") => return Err(LineError::MissingTagValue),
            (key, value) => tags.push((plain(key), plain(value))),
        }
    }

    tags.sort();
    if let Some(twice) = tags.windows(2).find(|two| two[0].0 == two[1].0) {
        return Err(LineError::DuplicateTag { key: twice[0].0.clone() });
    }
    Ok(tags)
}

/// Where the first line ends. A text between quotes may have several lines.
fn line_end(text: &str) -> usize {
    let first = text.find('\n').unwrap_or(text.len());
    if !text[..first].contains('"') {
        return first;
    }

    let mut is_escaped = false;
    let mut in_fields = false;
    let mut in_text = false;
    let mut before = ' ';
    for (at, c) in text.char_indices() {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' if in_text => in_text = false,
            '"' => in_text = in_fields && before == '=',
            ' ' => in_fields = true,
            '\n' if !in_text => return at,
            _ => {}
        }
        before = c;
    }
    // An unterminated quote invalidates only its own line.
    if in_text { first } else { text.len() }
}

/// Splits at the first unescaped `at`. The second part is empty if there is none.
fn cut(text: &str, at: char) -> (&str, &str) {
    let mut is_escaped = false;
    for (offset, c) in text.char_indices() {
        if c == at && !is_escaped {
            return (&text[..offset], &text[offset + c.len_utf8()..]);
        }
        is_escaped = c == '\\';
    }
    (text, "")
}

/// Cuts the fields of a line from its time.
fn cut_fields(text: &str) -> (&str, &str) {
    let mut is_escaped = false;
    let mut in_text = false;
    let mut before = ' ';
    for (at, c) in text.char_indices() {
        match c {
            _ if is_escaped => is_escaped = false,
            '\\' => is_escaped = true,
            '"' => in_text = !in_text && before == '=',
            ' ' if !in_text => return (&text[..at], &text[at + 1..]),
            _ => {}
        }
        before = c;
    }
    (text, "")
}

/// The first field, its value, and those after it.
fn cut_field(text: &str) -> Result<(&str, &str, &str), LineError> {
    let (key, rest) = cut(text, '=');
    let end = if rest.starts_with('"') {
        closing_quote(rest).ok_or(LineError::UnbalancedQuotes)? + 1
    } else {
        rest.find(',').unwrap_or(rest.len())
    };

    let (value, more) = rest.split_at(end);
    match (key, value, more.strip_prefix(',')) {
        ("", ..) => Err(LineError::MissingFieldKey),
        (_, "", _) => Err(LineError::MissingFieldValue { key: key.to_owned() }),
        (_, _, None) if !more.is_empty() => Err(LineError::TrailingText { key: key.to_owned() }),
        (_, _, Some("")) => Err(LineError::MissingFieldKey),
        (key, value, more) => Ok((key, value, more.unwrap_or_default())),
    }
}

/// The position of the quote that closes the string with which a text begins.
fn closing_quote(text: &str) -> Option<usize> {
    let mut is_escaped = false;
    for (at, c) in text.char_indices().skip(1) {
        if c == '"' && !is_escaped {
            return Some(at);
        }
        is_escaped = c == '\\' && !is_escaped;
    }
    None
}

/// The numeric value of a field; `None` for a string that is neither a number nor a switch state.
fn number(value: &str) -> Result<Option<f64>, LineError> {
    let wrong = || LineError::InvalidNumber { excerpt: value.chars().take(EXCERPT_MAX).collect() };
    let number = match value {
        "t" | "T" | "true" | "True" | "TRUE" => 1.0,
        "f" | "F" | "false" | "False" | "FALSE" => 0.0,
        text if text.starts_with('"') => {
            let text = text.trim_matches('"');
            return Ok(value::switch(text).or_else(|| text.parse().ok().filter(|number: &f64| number.is_finite())));
        }
        text => match (text.strip_suffix('i'), text.strip_suffix('u')) {
            (Some(whole), _) => whole.parse::<i64>().map_err(|_| wrong())? as f64,
            (_, Some(whole)) => whole.parse::<u64>().map_err(|_| wrong())? as f64,
            _ => text.parse::<f64>().ok().filter(|number| number.is_finite()).ok_or_else(wrong)?,
        },
    };
    Ok(Some(number))
}

/// Removes the escaping backslashes from a name.
fn plain(text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut rest = text.chars().peekable();
    while let Some(c) = rest.next() {
        let escaped = rest.next_if(|next| c == '\\' && [',', '=', ' '].contains(next));
        plain.push(escaped.unwrap_or(c));
    }
    plain
}

/// Encodes a name as a channel component, without collisions: a space becomes `+`, and invalid characters are
/// percent-encoded.
fn part(name: &str) -> String {
    let mut part = String::with_capacity(name.len());
    for c in composed(name).chars() {
        match c {
            ' ' => part.push('+'),
            c if c.is_ascii_alphanumeric() || "._-()".contains(c) || is_letter(c) => part.push(c),
            c => {
                for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                    let _ = write!(part, "%{byte:02X}");
                }
            }
        }
    }
    part
}

#[cfg(test)]
mod tests;
