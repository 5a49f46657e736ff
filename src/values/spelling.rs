//! Percent-encoding, as in URLs: `ü` is `%C3%BC`.
//!
//! Channels are stored and sent in this form, which is ASCII. People see them as they wrote them.

use std::borrow::Cow;

use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use unicode_properties::{GeneralCategoryGroup, UnicodeGeneralCategory};

const ENCODED: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_').remove(b'~').remove(b'/').remove(b'*').remove(b':');
/// The length of `%XX`.
const ESCAPE_BYTES: usize = 3;

/// A query value: everything but plain characters becomes %XX.
pub fn encode(text: &str) -> String {
    utf8_percent_encode(text, ENCODED).to_string()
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
///
/// Of adjacent escapes, only the letters at their end are decoded. The groups of stored checkpoints depend on that.
pub fn written(name: &str) -> Cow<'_, str> {
    // For texts as short as names, this is faster than `contains`.
    if name.bytes().all(|byte| byte != b'%') {
        return name.into();
    }

    let mut written = String::with_capacity(name.len());
    let mut rest = name;
    while let Some(at) = rest.find('%') {
        let (plain, escaped) = rest.split_at(at);
        let count = escaped.as_bytes().chunks(ESCAPE_BYTES).take_while(|three| is_non_ascii_escape(three)).count();
        let (escapes, after) = escaped.split_at(if count == 0 { 1 } else { count * ESCAPE_BYTES });

        let decoded = percent_decode_str(escapes).decode_utf8_lossy();
        let (_, letters) = decoded.split_at(decoded.trim_end_matches(is_letter).len());
        let (unchanged, _) = escapes.split_at(escapes.len() - letters.len() * ESCAPE_BYTES);
        written.extend([plain, unchanged, letters]);
        rest = after;
    }
    (written + rest).into()
}

fn is_non_ascii_escape(three: &[u8]) -> bool {
    matches!(three, [b'%', b'8'..=b'9' | b'A'..=b'F', b'0'..=b'9' | b'A'..=b'F'])
}

/// True for visible non-ASCII letters, digits and accents.
pub fn is_letter(c: char) -> bool {
    let selects_a_variant = matches!(c, '\u{FE00}'..='\u{FE0F}' | '\u{E0100}'..='\u{E01EF}');
    !c.is_ascii() && !selects_a_variant && (c.is_alphanumeric() || is_accent(c))
}

/// True for a combining character.
fn is_accent(c: char) -> bool {
    c.general_category_group() == GeneralCategoryGroup::Mark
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
            ("Bu\u{308}ro", "Bu%CC%88ro"),
            ("น้ำ", "%E0%B8%99%E0%B9%89%E0%B8%B3"),
            ("lobby/temp", "lobby/temp"),
        ] {
            assert_eq!((&*spelled(name), &*written(ascii)), (ascii, name));
        }
    }

    #[test]
    fn invisible_characters_and_non_letters_are_not_encoded() {
        let unseen = ['\u{200B}', '\u{202E}', '\u{FEFF}', '\u{A0}', '\u{3000}', '\u{AD}', '\u{FE0F}', '\u{85}'];
        assert!(!unseen.into_iter().any(is_letter));
        assert!(!['\u{200C}', '\u{200D}', '\u{E0041}', '°'].into_iter().any(is_letter));
        assert_eq!(spelled("a\u{202E}b"), "a\u{202E}b");
    }

    #[test]
    fn a_text_outside_ascii_may_have_a_percent_sign() {
        for text in ["Ölstand%", "Влажность %", "湿度(%)", "%ü", "ü%ü%C"] {
            assert_eq!(written(text), text);
        }
        assert_eq!(written("Ölheizung/%C2%B0C/%C3%BC"), "Ölheizung/%C2%B0C/ü");
    }

    #[test]
    fn letters_are_decoded_only_at_the_end_of_adjacent_escapes() {
        assert_eq!(written("%C2%B0%C3%BC"), "%C2%B0ü");
        assert_eq!(written("%C3%C3%BC"), "%C3ü");
        assert_eq!(written("%C3%BC%C2%B0"), "%C3%BC%C2%B0");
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
