//! Turns patterns with the names that a device's own app shows into patterns of its channels.

use sensorctl_core::pattern::{Pattern, PatternError};
use sensorctl_core::spelling::is_letter;
use sensorctl_gateway::formats::names::composed;

/// Reads `--channels` as a group writes it: without a gateway, and with `_` for what no channel can contain.
pub(super) fn pattern(text: &str) -> Result<String, PatternError> {
    Pattern::parse(text)?;
    let channel = match text.split_once(':') {
        Some((gateway, channel)) if !gateway.contains(' ') && !channel.starts_with(' ') => channel,
        _ => text,
    };
    Ok(if channel == "*" { "**".to_owned() } else { composed(channel).chars().map(sanitized).collect() })
}

fn sanitized(c: char) -> char {
    if c.is_ascii_alphanumeric() || is_letter(c) || "/.-+%*?[!]{}".contains(c) { c } else { '_' }
}

pub(super) fn matches(pattern: &str, channel: &str) -> bool {
    Pattern::parse(pattern).is_ok_and(|pattern| pattern.matches("", "", channel))
}

/// The pattern in the spelling of a channel, if it matches that apart from case and punctuation.
pub(super) fn respelled(pattern: &str, channel: &str) -> Option<String> {
    let letters: Vec<char> = channel.chars().collect();
    let mut rest = &letters[..];
    let mut spelled = String::new();
    for piece in pattern.split_inclusive(['*', '?', '/']) {
        let name = piece.trim_end_matches(['*', '?', '/']);
        let length = name.chars().count();
        if length > 0 {
            let start = rest
                .windows(length)
                .position(|found| found.iter().copied().map(folded).eq(name.chars().map(folded)))?;
            spelled.extend(&rest[start..start + length]);
            rest = &rest[start + length..];
        }
        spelled += &piece[name.len()..];
    }
    matches(&spelled, channel).then_some(spelled)
}

fn folded(c: char) -> char {
    if c.is_alphanumeric() || c == '/' { c.to_lowercase().next().unwrap_or(c) } else { '_' }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_may_have_the_name_that_an_app_shows() {
        for (typed, channel, stored) in [
            ("Living room*/**", "Living_room_sensor/temperature", Some("Living_room*/**")),
            ("gw-1:Küche (links)/*", "Küche__links_/humidity", Some("Küche__links_/*")),
            ("Bad: T+H/**", "Bad__T_H/humidity", Some("Bad__T_H/**")),
            ("Living Room/**/AM2301/*", "living-room/am2301/temperature", Some("living-room/**/am2301/*")),
            ("Living room/**", "Living_room_2/temperature", None),
            ("a b/**", "a/b/temperature", None),
        ] {
            assert_eq!(respelled(&pattern(typed).unwrap(), channel).as_deref(), stored, "{typed}");
        }
        assert_eq!(pattern("hall_[!2]/t?").unwrap(), "hall_[!2]/t?");
    }
}
