//! Reads a file's text, and detects invisible and confusable characters.

use std::io::Read;
use std::path::Path;

use crate::error::ConfigError;
use crate::value_limit;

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
/// If the file is unreadable, too large or not UTF-8. The error names the first invalid line.
pub(crate) fn read(path: &Path) -> Result<String, ConfigError> {
    let text = read_at_most(path, BYTES_MAX, "settings")?;
    value_limit::check(&text, &path.display().to_string())?;
    Ok(text)
}

/// Like [`read`], for `what` has another limit. The caller counts its values.
pub(crate) fn read_at_most(path: &Path, bytes_max: u64, what: &str) -> Result<String, ConfigError> {
    let file = path.display();
    let mut bytes = Vec::new();
    std::fs::File::open(path)
        .and_then(|opened| opened.take(bytes_max + 1).read_to_end(&mut bytes))
        .map_err(|error| ConfigError::new(format!("{file}: {error}")))?;
    if bytes.len() as u64 > bytes_max {
        let limit = bytes_max >> 20;
        return Err(ConfigError::new(format!("{file}: {what} have at most {limit} MiB; is this the right file?")));
    }
    String::from_utf8(bytes).map_err(|error| {
        let (valid, rest) = error.as_bytes().split_at(error.utf8_error().valid_up_to());
        let line = valid.iter().filter(|byte| **byte == b'\n').count() + 1;
        ConfigError::new(format!(
            "{file}:{line}: the byte {:#04X} is not UTF-8; save the file as plain text in UTF-8, not UTF-16 or ANSI",
            rest[0]
        ))
    })
}

/// The name of the first invisible character in a text.
pub(crate) fn hidden(text: &str) -> Option<String> {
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
pub(crate) fn misleading(line: &str) -> Option<String> {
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
    fn a_file_that_is_not_utf_8_is_refused_with_its_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let text_of = |bytes: &[u8]| {
            std::fs::write(file.path(), bytes).unwrap();
            read(file.path()).map_err(|error| error.to_string())
        };

        assert!(text_of(b"\xFF\xFE#\0").unwrap_err().contains("UTF-16"));
        assert!(text_of(b"a = 1\nb = \"\xB0C\"\n").unwrap_err().contains(":2: the byte 0xB0 is not UTF-8"));
        assert_eq!(text_of("# °C".as_bytes()).unwrap(), "# °C");
        assert_eq!(text_of(b"").unwrap(), "");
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
