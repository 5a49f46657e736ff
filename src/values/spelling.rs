//! Percent-encoding, as in URLs: `ü` is `%C3%BC`.
//!
//! Channels are stored and sent so, since gateways of older versions know no other letters. People see them as they
//! wrote them.

use std::borrow::Cow;

/// A query value: everything but plain characters becomes %XX.
pub fn encode(text: &str) -> String {
    let encoded = text.bytes().map(|byte| {
        let is_plain = byte.is_ascii_alphanumeric() || b"-._~/*:".contains(&byte);
        if is_plain { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    });
    encoded.collect()
}

/// A name as it is stored and sent. Non-letters are left unchanged, for the caller to validate.
pub fn spelled(name: &str) -> Cow<'_, str> {
    if name.is_ascii() {
        return name.into();
    }
    let mut spelled = String::with_capacity(name.len() * 3);
    for c in name.chars() {
        if is_letter(c) { spelled += &encode(c.encode_utf8(&mut [0; 4])) } else { spelled.push(c) }
    }
    spelled.into()
}

/// Decodes a percent-encoded name. Sequences that [`spelled`] cannot produce are left unchanged.
pub fn written(name: &str) -> Cow<'_, str> {
    // For texts as short as names, this is faster than `contains`.
    if name.bytes().all(|byte| byte != b'%') {
        return name.into();
    }

    let mut written = String::with_capacity(name.len());
    let mut rest = name;
    while !rest.is_empty() {
        let bytes: Vec<u8> = rest.as_bytes().chunks(3).map_while(byte).collect();
        let letters = std::str::from_utf8(&bytes).ok().filter(|text| !text.is_empty() && text.chars().all(is_letter));
        let end = match letters {
            Some(letters) => {
                written.push_str(letters);
                bytes.len() * 3
            }
            None => {
                let end = rest[1..].find('%').map_or(rest.len(), |at| at + 1);
                written.push_str(&rest[..end]);
                end
            }
        };
        rest = &rest[end..];
    }
    written.into()
}

/// Decodes a `%XX` escape of a non-ASCII byte.
fn byte(three: &[u8]) -> Option<u8> {
    let [b'%', high @ (b'8'..=b'9' | b'A'..=b'F'), low @ (b'0'..=b'9' | b'A'..=b'F')] = three else { return None };
    let [high, low] = [high, low].map(|&c| if c.is_ascii_digit() { c - b'0' } else { c - b'A' + 10 });
    Some(high << 4 | low)
}

/// True for visible non-ASCII letters, digits and accents.
pub fn is_letter(c: char) -> bool {
    let selects_a_variant = matches!(c, '\u{FE00}'..='\u{FE0F}' | '\u{E0100}'..='\u{E01EF}');
    !c.is_ascii() && !selects_a_variant && (c.is_alphanumeric() || is_accent(c))
}

/// True for a combining character. The standard library escapes these only if they stand alone.
fn is_accent(c: char) -> bool {
    c.escape_debug().len() > 1 && format!("a{c}").escape_debug().count() == 2
}

/// Maximum number of characters of a label.
const LABEL_MAX: usize = 100;

/// Validates a display label, which allows more characters than a name: `Kühlhaus Nord`.
pub fn check_label(label: &str) -> Result<(), String> {
    if let Some(control) = label.chars().find(|c| c.is_control()) {
        return Err(format!("has {control:?} in it; a label is one line of text"));
    }
    match label.chars().count() {
        0 => Err("is empty; leave it out instead".to_owned()),
        1..=LABEL_MAX => Ok(()),
        more => Err(format!("has {more} characters; at most {LABEL_MAX} are allowed")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_any_script_are_spelled_in_ascii_and_shown_as_written() {
        for (name, ascii) in [
            ("B\u{fc}ro/temp", "B%C3%BCro/temp"),
            ("温度", "%E6%B8%A9%E5%BA%A6"),
            ("आर्द्रता", "%E0%A4%86%E0%A4%B0%E0%A5%8D%E0%A4%A6%E0%A5%8D%E0%A4%B0%E0%A4%A4%E0%A4%BE"),
            ("lobby/temp", "lobby/temp"),
        ] {
            assert_eq!((&*spelled(name), &*written(ascii)), (ascii, name));
        }
    }

    #[test]
    fn invisible_characters_and_non_letters_are_not_encoded() {
        let unseen = ['\u{200B}', '\u{202E}', '\u{FEFF}', '\u{A0}', '\u{3000}', '\u{AD}', '\u{FE0F}', '\u{85}'];
        assert!(!unseen.into_iter().any(is_letter));
        assert_eq!(spelled("a\u{202E}b"), "a\u{202E}b");
    }

    #[test]
    fn a_percent_sign_that_spells_no_letter_stays() {
        for name in ["%", "50%", "a%20b", "%41", "%c3%bc", "%C3", "%C3%", "%E2%80%AE", "%C3%BC%", "x%%C3%BC%20"] {
            let shown = written(name);
            assert_eq!(shown, name.replace("%C3%BC", "\u{fc}"));
            assert_eq!(spelled(&shown), name);
        }
    }
}
