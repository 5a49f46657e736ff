//! Reads a file's text, and detects invisible and confusable characters.

use std::io::Read;
use std::path::Path;

use crate::config::error::ConfigError;
use crate::config::value_limit;

/// Magic bytes of files that are not UTF-8, with their descriptions. Longer prefixes come first.
const KINDS: &[(&[u8], &str)] = &[
    (b"\xFF\xFE\0\0", "UTF-32 text; save it as UTF-8"),
    (b"\0\0\xFE\xFF", "UTF-32 text; save it as UTF-8"),
    (b"\xFF\xFE", "UTF-16 text; save it as UTF-8"),
    (b"\xFE\xFF", "UTF-16 text; save it as UTF-8"),
    (b"\x1F\x8B", "compressed (gzip); unpack it first"),
    (b"PK\x03\x04", "a zip file or a document of an office program; save it as plain text"),
];

/// Characters that look like nothing or like a space.
const HIDDEN: &[(char, &str)] = &[
    ('\u{A0}', "a no-break space"),
    ('\u{AD}', "a soft hyphen"),
    ('\u{2007}', "a space as wide as a digit"),
    ('\u{2009}', "a thin space"),
    ('\u{200B}', "a zero-width space"),
    ('\u{200C}', "a zero-width non-joiner"),
    ('\u{200D}', "a zero-width joiner"),
    ('\u{200E}', "a left-to-right mark"),
    ('\u{200F}', "a right-to-left mark"),
    ('\u{2028}', "a line separator"),
    ('\u{2029}', "a paragraph separator"),
    ('\u{202F}', "a narrow no-break space"),
    ('\u{2060}', "a word joiner"),
    ('\u{3000}', "an ideographic space"),
    ('\u{FEFF}', "a byte order mark"),
];

/// The parser needs many times the size of a file in memory.
const BYTES_MAX: u64 = 2 << 20;

/// The file's text.
///
/// # Errors
/// If the file is unreadable, too large or not UTF-8. The error names the detected format or the first invalid line.
pub(super) fn read(path: &Path) -> Result<String, ConfigError> {
    let text = read_at_most(path, BYTES_MAX, "settings")?;
    value_limit::check(&text, &path.display().to_string())?;
    Ok(text)
}

/// Like [`read`], for `what` has another limit. The caller counts its values.
pub(super) fn read_at_most(path: &Path, bytes_max: u64, what: &str) -> Result<String, ConfigError> {
    let file = path.display();
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|opened| opened.take(bytes_max + 1).read_to_end(&mut bytes))
        .map_err(|error| ConfigError::new(format!("{file}: {error}")))?;
    if bytes.len() as u64 > bytes_max {
        let limit = bytes_max >> 20;
        return Err(ConfigError::new(format!("{file}: {what} have at most {limit} MiB; is this the right file?")));
    }
    decode(bytes).map_err(|(line, why)| match line {
        Some(line) => ConfigError::new(format!("{file}:{line}: {why}")),
        None => ConfigError::new(format!("{file}: {why}")),
    })
}

/// Identifies a file that is not UTF-8 by its first bytes.
pub(super) fn kind_of(path: &str) -> Option<&'static str> {
    let mut start = Vec::new();
    std::fs::File::open(path).ok()?.take(4).read_to_end(&mut start).ok()?;
    kind(&start)
}

fn kind(bytes: &[u8]) -> Option<&'static str> {
    KINDS.iter().find(|(start, _)| bytes.starts_with(start)).map(|(_, what)| *what)
}

fn decode(bytes: Vec<u8>) -> Result<String, (Option<usize>, String)> {
    if let Some(what) = kind(&bytes) {
        return Err((None, format!("the file is {what}")));
    }
    // Latin text in UTF-16 without a byte order mark has a zero in every second byte.
    if matches!(bytes.as_slice(), [0, 1..=255, ..] | [1..=255, 0, ..]) {
        return Err((None, "the file is UTF-16 text without a byte order mark; save it as UTF-8".into()));
    }
    String::from_utf8(bytes).map_err(|error| {
        let good = error.utf8_error().valid_up_to();
        let line = error.as_bytes()[..good].iter().filter(|byte| **byte == b'\n').count() + 1;
        let byte = error.as_bytes()[good];
        (Some(line), format!("the byte {byte:#04X} is not UTF-8; save the file as UTF-8"))
    })
}

/// The name of the first invisible character in a text.
pub(super) fn hidden(text: &str) -> Option<String> {
    text.chars().find_map(hidden_name)
}

fn hidden_name(c: char) -> Option<String> {
    if c.is_ascii() {
        return None;
    }

    let known = HIDDEN.iter().find(|(hidden, _)| *hidden == c).map(|(_, name)| *name);
    let name = known.or(c.is_whitespace().then_some("an unusual space"))?;
    Some(format!("{name} (U+{:04X})", u32::from(c)))
}

/// Finds what makes an invalid TOML line look valid: a hidden character, a curly quote, or another non-ASCII character
/// outside quotes.
pub(super) fn misleading(line: &str) -> Option<String> {
    let mut inside: Option<char> = None;
    // A character in an unterminated string may have been meant as its closing quote.
    let mut in_text = None;
    for c in line.chars() {
        match inside {
            Some(quote) if c == quote => (inside, in_text) = (None, None),
            Some(_) => in_text = in_text.or_else(|| is_quote(c).then_some(c)),
            None if c == '"' || c == '\'' => inside = Some(c),
            None if c == '#' => return None,
            None if !c.is_ascii() => return Some(character_name(c)),
            None => {}
        }
    }
    in_text.map(character_name)
}

fn is_quote(c: char) -> bool {
    "“”„‟‘’‚‛«»‹›″′＂＇".contains(c)
}

fn character_name(c: char) -> String {
    match hidden_name(c) {
        Some(name) => format!("has {name}; delete it or type a plain space"),
        None if is_quote(c) => format!("has a curly quote, {c} (U+{:04X}); type a straight one, \" or '", u32::from(c)),
        None => format!("has {c} (U+{:04X}) outside of quotes; put quotes around the text", u32::from(c)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_that_is_no_utf_8_says_what_it_is() {
        let utf_16 = |text: &str| text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<u8>>();
        for (bytes, line, expected) in [
            (utf_16("\u{FEFF}[node]\n"), None, "UTF-16"),
            (utf_16("[node]\n"), None, "UTF-16"),
            (b"PK\x03\x04".to_vec(), None, "zip"),
            (b"a = 1\nb = \"\xB0C\"\n".to_vec(), Some(2), "0xB0 is not UTF-8"),
        ] {
            let (found, why) = decode(bytes).unwrap_err();
            assert!(found == line && why.contains(expected), "{found:?} {why}");
        }
        assert_eq!(decode("°C".into()).as_deref(), Ok("°C"));
        assert_eq!(decode(Vec::new()).as_deref(), Ok(""));
    }

    #[test]
    fn invisible_and_lookalike_characters_are_named() {
        for (line, expected) in [
            ("\u{A0}id = 1", Some("a no-break space (U+00A0)")),
            ("id = “gw-1”", Some("a curly quote, “ (U+201C)")),
            ("id = \"gw-1”", Some("a curly quote, ” (U+201D)")),
            ("id = gärtner", Some("ä (U+00E4) outside of quotes")),
            ("id\u{200B} = 1", Some("a zero-width space (U+200B)")),
            ("id = \"the “big” hall\" x", None),
            ("id = x # “it”", None),
        ] {
            let found = misleading(line);
            assert!(
                found.as_deref().is_some_and(|found| expected.is_some_and(|expected| found.contains(expected)))
                    || found.is_none() && expected.is_none(),
                "{line}: {found:?}"
            );
        }
    }
}
