//! Wraps text to the terminal width.

use std::io::IsTerminal;

/// The terminal width in columns, if stdout is a terminal.
pub fn width() -> Option<usize> {
    let size = std::io::stdout().is_terminal().then(ratatui::crossterm::terminal::size);
    size?.ok().map(|(columns, _)| usize::from(columns)).filter(|columns| *columns > 0)
}

/// The text in lines of at most `width` columns, broken between words. A word that is longer has a line of its own.
pub fn wrap_lines(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for paragraph in text.lines() {
        let mut line = String::new();
        for word in paragraph.split(' ') {
            if !line.is_empty() && line.chars().count() + 1 + word.chars().count() > width {
                lines.push(std::mem::take(&mut line));
            }
            if !line.is_empty() {
                line.push(' ');
            }
            line.push_str(word);
        }
        lines.push(line);
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_broken_between_words() {
        assert_eq!(wrap_lines("gw-3 ist tot, 21 °C", 13), ["gw-3 ist tot,", "21 °C"]);
        assert_eq!(wrap_lines("a bottomless word", 5), ["a", "bottomless", "word"]);
        assert_eq!(wrap_lines("one\ntwo", 80), ["one", "two"]);
    }
}
