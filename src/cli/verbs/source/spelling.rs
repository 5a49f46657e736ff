//! Turns patterns with the names that a device's own app shows into patterns of its channels.

use std::ops::Range;

use sensorctl_formats::names::composed;
use sensorctl_values::pattern::{Pattern, PatternError};
use sensorctl_values::spelling::is_letter;

/// The characters that end a literal part of a pattern: wildcards, and the separator of a channel's levels.
const DELIMITERS: [char; 3] = ['*', '?', '/'];

/// Reads `--channels` as a group writes it: without a gateway, and with `_` for what no channel can contain.
pub(super) fn pattern(text: &str) -> Result<String, PatternError> {
    Pattern::parse(text)?;

    let channel = without_gateway(text);
    if channel == "*" {
        return Ok("**".to_owned());
    }
    Ok(composed(channel).chars().map(sanitized).collect())
}

/// Removes `GATEWAY:`. A colon with a space anywhere before it, or right after it, is part of a device's name.
fn without_gateway(text: &str) -> &str {
    match text.split_once(':') {
        Some((gateway, channel)) if !gateway.contains(' ') && !channel.starts_with(' ') => channel,
        _ => text,
    }
}

/// Replaces a character by `_`, unless a channel or the syntax of patterns has it.
fn sanitized(c: char) -> char {
    if c.is_ascii_alphanumeric() || is_letter(c) || "/.-+%*?[!]{}".contains(c) { c } else { '_' }
}

/// Whether a pattern matches a channel. An invalid pattern matches none.
pub(super) fn matches(pattern: &str, channel: &str) -> bool {
    Pattern::parse(pattern).is_ok_and(|pattern| pattern.matches("", "", channel))
}

/// Corrects the case and punctuation of a pattern, so that it matches a channel. `None` if they differ in more than that.
///
/// For the channel `living-room/temperature`, `Living_Room/*` becomes `living-room/*`.
pub(super) fn corrected_for(pattern: &str, channel: &str) -> Option<String> {
    let channel_chars: Vec<char> = channel.chars().collect();
    let mut unsearched = channel_chars.as_slice();
    let mut corrected = String::new();

    // Each literal part is replaced by its next occurrence in the channel. The delimiters stay.
    for part in pattern.split_inclusive(DELIMITERS) {
        let literal = part.trim_end_matches(DELIMITERS);
        let delimiter = &part[literal.len()..];

        let found = find_folded(literal, unsearched)?;
        corrected.extend(&unsearched[found.clone()]);
        corrected.push_str(delimiter);
        unsearched = &unsearched[found.end..];
    }

    // The search may have skipped characters that no wildcard stands for.
    matches(&corrected, channel).then_some(corrected)
}

/// Where `literal` first occurs in `text`, apart from case and punctuation.
fn find_folded(literal: &str, text: &[char]) -> Option<Range<usize>> {
    let wanted: Vec<char> = literal.chars().map(folded).collect();
    if wanted.is_empty() {
        return Some(0..0);
    }

    let text: Vec<char> = text.iter().copied().map(folded).collect();
    let start = text.windows(wanted.len()).position(|window| window == wanted)?;
    Some(start..start + wanted.len())
}

/// A character in lower case, or `_` for any punctuation but `/`.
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
            assert_eq!(corrected_for(&pattern(typed).unwrap(), channel).as_deref(), stored, "{typed}");
        }
        assert_eq!(pattern("hall_[!2]/t?").unwrap(), "hall_[!2]/t?");
    }
}
