//! Filters of MQTT topics, and the payloads of messages.

use serde_json::Value;

use crate::payload;
use crate::payload::BrokenJson;

pub use crate::payload::Pick;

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

/// Why the payload of an MQTT message is not read.
#[derive(Debug, thiserror::Error)]
pub enum PayloadError {
    #[error("{topic} has a message above {} KiB", bytes_max >> 10)]
    TooLarge { topic: String, bytes_max: usize },
    #[error("{topic} holds {error}")]
    Json { topic: String, error: BrokenJson },
}

/// Parses the text of a payload as JSON.
pub fn parse(topic: &str, text: &str) -> Result<Value, PayloadError> {
    payload::parse(text).map_err(|error| PayloadError::Json { topic: topic.to_owned(), error })
}

#[cfg(test)]
pub(crate) mod tests;
