//! Filters of MQTT topics, and single messages as the built-in profiles read them.

use serde_json::Value;

use crate::payload::{BrokenJson, Decoded};
use crate::profile::{Availability, Content, Envelope, Origin, Profiles, Transport};
use crate::{Readings, payload, text};
use sensorctl_values::time::Wall;

pub use crate::payload::Pick;

/// The content of a message.
#[derive(Clone, Debug, PartialEq)]
pub enum Message {
    /// These readings of a device.
    Readings(String, Readings),
    /// This device does not answer its bridge.
    Gone(String),
    /// Nothing about sensors.
    Other,
}

/// The parts of a topic that match the filter's wildcards, if the filter matches.
pub fn matched<'a>(filter: &str, topic: &'a str) -> Option<Vec<&'a str>> {
    let mut open = Vec::new();
    let mut rest = topic.split('/');
    let mut index = 0;
    for level in filter.split('/') {
        if level == "#" {
            open.extend(topic.get(index..).filter(|rest| !rest.is_empty()));
            return Some(open);
        }
        let found = rest.next()?;
        index += found.len() + 1;
        match level {
            "+" => open.push(found),
            level if level == found => {}
            _ => return None,
        }
    }
    rest.next().is_none().then_some(open)
}

/// Parses a live message. A retained one may be days old, and is not a reading.
///
/// # Errors
/// What is wrong with the message, if nothing of it can be read.
pub fn read(topic: &str, payload: &[u8], now: Wall) -> Result<Message, String> {
    let parsed = parse(topic, payload).map_err(|error| error.to_string());
    match Profiles::default().classify(&Envelope::new(Transport::Mqtt, topic), parsed.as_ref().unwrap_or(&Value::Null))
    {
        (Some(Availability { name, is_bridge: false, is_online: false }), _) => Ok(Message::Gone(name)),
        (_, Content::Data(origin)) => message(payload::all(&origin, &parsed?, now)),
        (_, Content::Ignored(..) | Content::Nothing) => Ok(Message::Other),
    }
}

/// Extracts those picked values that a message contains.
///
/// # Errors
/// The missing or non-numeric picks, if no pick yields a value.
pub(crate) fn pick(picks: &[Pick], open: &[&str], topic: &str, payload: &[u8], now: Wall) -> Result<Message, String> {
    let parsed = parse(topic, payload).map_err(|error| error.to_string())?;
    message(payload::pick(picks, open, &Origin::named(topic), topic, &parsed, now))
}

fn message(decoded: Decoded) -> Result<Message, String> {
    let Decoded { device, values, refused, .. } = decoded;
    if values.is_empty() {
        return refused.into_iter().next().map_or(Ok(Message::Other), Err);
    }
    Ok(Message::Readings(device, values.into_iter().map(|value| (value.channel, value.reading)).collect()))
}

/// Why the payload of an MQTT message is not read.
#[derive(Debug, thiserror::Error)]
pub enum PayloadError {
    #[error("{topic} has a message above {} KiB", bytes_max >> 10)]
    TooLarge { topic: String, bytes_max: usize },
    #[error("{topic} holds {error}")]
    Json { topic: String, error: BrokenJson },
}

/// Parses the payload as JSON.
pub fn parse(topic: &str, payload: &[u8]) -> Result<Value, PayloadError> {
    payload::parse(&text::decode(payload)).map_err(|error| PayloadError::Json { topic: topic.to_owned(), error })
}

#[cfg(test)]
mod tests;
