//! Fast path to encode and decode a canonical `SENSOR_UPDATE`: fields in order, no spaces, no escapes in names.
//!
//! This is the most frequent message, and a general JSON parser takes twice as long. Other input falls back to that
//! parser, which also reports errors.

use crate::data::hlc::Hlc;
use crate::data::state::entry::{KeyedEntry, Scope, Value};
use crate::interface::message::gossip::SensorUpdate;
use sensorctl_values::reading::usual::integer;
use sensorctl_values::time::Wall;

/// The frame's prefix, up to the first entry.
const START: &[u8] = br#"{"type":"SENSOR_UPDATE","entries":["#;

/// Hardly any entry is shorter.
const ENTRY_BYTES_MIN: usize = 100;

/// Appends an update as the content of a frame.
pub(super) fn write(update: &SensorUpdate, into: &mut Vec<u8>) {
    into.reserve(update.entries.iter().map(|entry| ENTRY_BYTES_MIN + entry.value.as_str().len()).sum());
    into.extend_from_slice(START);
    for (number, entry) in update.entries.iter().enumerate() {
        if number > 0 {
            into.push(b',');
        }
        entry.write_json(into);
    }
    into.extend_from_slice(b"]}");
}

/// Parses the update in a frame, if it is in canonical form.
pub(super) fn sensor_update(frame: &[u8]) -> Option<SensorUpdate> {
    let rest = frame.strip_prefix(START)?;
    let mut rest = std::str::from_utf8(rest).ok()?;
    let mut entries = Vec::with_capacity(rest.len() / ENTRY_BYTES_MIN);
    loop {
        let (entry, end) = entry(rest, entries.last())?;
        entries.push(entry);
        match end.strip_prefix(',') {
            Some(next) => rest = next,
            None => return (end == "]}").then_some(SensorUpdate { entries }),
        }
    }
}

/// The entry at the beginning, and what follows it.
fn entry<'a>(text: &'a str, previous: Option<&KeyedEntry>) -> Option<(KeyedEntry, &'a str)> {
    let (origin, rest) = name(after(text, r#"{"origin":""#)?)?;
    let (channel, rest) = name(after(rest, r#","channel":""#)?)?;
    let (millis, rest) = number(after(rest, r#","stamp":["#)?)?;
    let (counter, rest) = number(rest.strip_prefix(',')?)?;
    let rest = rest.strip_prefix(']')?;
    let (scope, rest) = match after(rest, r#","scope":"region""#) {
        Some(rest) => (Scope::Region, rest),
        None => (Scope::Global, rest),
    };
    let (value, rest) = Value::at_start(after(rest, r#","value":"#)?)?;
    let (confirm, rest) = flag(rest, r#","confirm":true"#);
    let (repaired, rest) = flag(rest, r#","repaired":true"#);
    let stamp = Hlc::new(Wall::from_millis(millis), counter.try_into().ok()?);
    // A name with an escape holds a backslash, which no name may have.
    let channel = channel.parse().ok()?;
    let origin = match previous {
        Some(previous) if previous.origin.as_str() == origin => previous.origin.clone(),
        _ => origin.parse().ok()?,
    };
    Some((KeyedEntry { origin, channel, stamp, scope, value, confirm, repaired }, rest.strip_prefix('}')?))
}

/// The text before the next quotation mark, and after it.
fn name(text: &str) -> Option<(&str, &str)> {
    let end = text.bytes().position(|byte| byte == b'"')?;
    Some((&text[..end], &text[end + 1..]))
}

/// Like [`str::strip_prefix`], but always inlined: a prefix of known length is compared without a call.
#[inline(always)]
fn after<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (start, rest) = text.split_at_checked(prefix.len())?;
    (start.as_bytes() == prefix.as_bytes()).then_some(rest)
}

#[inline(always)]
fn flag<'a>(text: &'a str, flag: &str) -> (bool, &'a str) {
    after(text, flag).map_or((false, text), |rest| (true, rest))
}

/// Parses an integer of at most 48 bits without leading zeros.
fn number(text: &str) -> Option<(u64, &str)> {
    integer(text).filter(|(number, _)| *number < 1 << 48)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::state::entry::{Entry, Key};
    use crate::interface::message::{GossipMessage, Message};
    use sensorctl_values::reading::Reading;

    fn update() -> SensorUpdate {
        let mut entries = Vec::new();
        for (n, channel) in ["temp", "lobby/größe", "@node"].into_iter().enumerate() {
            let at = Wall::from_millis(1_700_000_000_000 * n as u64);
            let note = Some("a \"note\", [with] {all}\\ \u{1}".to_owned());
            let value = Value::of(&Reading { note, ..Reading::new(-2.5e-7, at) });
            let scope = if n == 1 { Scope::Region } else { Scope::Global };
            let key = Key::new("gw-1".parse().unwrap(), channel.parse().unwrap());
            let entry = KeyedEntry::new(&key, &Entry { value, stamp: Hlc::new(at, n as u16), scope });
            entries.push(KeyedEntry { confirm: n == 1, repaired: n > 0, ..entry });
        }
        SensorUpdate { entries }
    }

    fn written(update: &SensorUpdate) -> String {
        let mut bytes = Vec::new();
        Message::from(GossipMessage::SensorUpdate(update.clone())).encode(&mut bytes);
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn the_fast_parser_agrees_with_serde_on_gateway_frames() {
        let update = update();
        let text = written(&update);
        assert_eq!(text, serde_json::to_string(&Message::from(GossipMessage::SensorUpdate(update.clone()))).unwrap());
        assert_eq!(sensor_update(text.as_bytes()), Some(update.clone()));
        assert_eq!(serde_json::from_str::<SensorUpdate>(&text).unwrap(), update);
    }

    #[test]
    fn the_fast_parser_agrees_with_serde_or_declines_a_mutated_frame() {
        let text = written(&update());
        for at in 0..text.len() {
            for new in ["", " ", "0", "\"", "\\", ",", "}", "]", "x", "-", "\n"] {
                let mut changed = text.clone().into_bytes();
                changed.splice(at..=at, new.bytes());
                if let Some(read) = sensor_update(&changed) {
                    let expected = serde_json::from_slice::<SensorUpdate>(&changed);
                    assert_eq!(Some(read), expected.ok(), "{}", String::from_utf8_lossy(&changed));
                }
            }
        }
        assert_eq!(sensor_update(br#"{"type":"SENSOR_UPDATE","entries":[]}"#), None, "left to the other reader");
    }
}
