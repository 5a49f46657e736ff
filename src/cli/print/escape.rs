//! Escapes untrusted text so that terminals and spreadsheets do not interpret it as a command.

/// The text in one line, with control characters written out: they could move the cursor or break a table.
pub(crate) fn printable(text: &str) -> String {
    escape_matching(text, is_terminal_control)
}

/// Escapes control characters in multi-line text.
pub fn lines(text: &str) -> String {
    escape_matching(text, |c| c != '\n' && is_terminal_control(c))
}

/// JSON with all control characters escaped. JSON requires this only below U+0020, but terminals interpret others too.
pub(crate) fn json(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        // Characters below U+0020 occur only between values here, never inside a string.
        if c >= ' ' && is_terminal_control(c) {
            safe.push_str(&format!("\\u{:04x}", u32::from(c)))
        } else {
            safe.push(c)
        }
    }
    safe
}

/// Escapes a CSV cell: text that a spreadsheet would evaluate as a formula is prefixed with an apostrophe.
pub(crate) fn cell(text: String) -> String {
    let text = if text.contains(is_terminal_control) { printable(&text) } else { text };
    let formula = text.trim_start().starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠']);
    if formula && text.parse::<f64>().is_err() { format!("'{text}") } else { text }
}

fn escape_matching(text: &str, needs_escape: impl Fn(char) -> bool) -> String {
    let mut safe = String::with_capacity(text.len());
    for c in text.chars() {
        if needs_escape(c) { safe.extend(c.escape_default()) } else { safe.push(c) }
    }
    safe
}

/// Whether a terminal interprets the character: control characters, line separators and bidirectional controls.
pub(super) fn is_terminal_control(c: char) -> bool {
    c.is_control() || matches!(c, '\u{2028}' | '\u{2029}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn terminal_control_characters_are_escaped() {
        assert_eq!(printable("\x1b[2Ja\nb\u{9b}2J\u{202e}°C"), "\\u{1b}[2Ja\\nb\\u{9b}2J\\u{202e}°C");
        assert_eq!(lines("a\nb\r\x07"), "a\nb\\r\\u{7}");
        let text = "{\n  \"note\": \"\u{9b}2J°C\"\n}";
        let safe = json(text);
        assert_eq!(safe, "{\n  \"note\": \"\\u009b2J°C\"\n}");
        let read = |text: &str| serde_json::from_str::<serde_json::Value>(text).unwrap();
        assert_eq!(read(&safe), read(text));
    }

    #[test]
    fn spreadsheet_formulas_are_escaped() {
        for (text, expected) in [
            ("=1+1", "'=1+1"),
            ("@SUM(A1)", "'@SUM(A1)"),
            ("+x", "'+x"),
            ("-x", "'-x"),
            ("\t=1", "\\t=1"),
            (" =1", "' =1"),
            ("＝1", "'＝1"),
            ("-21.5", "-21.5"),
            ("°C", "°C"),
            ("a=b", "a=b"),
        ] {
            assert_eq!(cell(text.into()), expected);
        }
    }
}
