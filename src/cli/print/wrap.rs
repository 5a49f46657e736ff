//! Wraps text to the terminal width.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};

use unicode_width::UnicodeWidthStr;

/// Units up to this many characters stay with their number: `ms`, `°C`, `hPa`.
const UNIT_CHARS_MAX: usize = 3;

static FITS_TERMINAL: AtomicBool = AtomicBool::new(false);

/// Makes output fit the terminal from now on. Without this, as in tests, nothing depends on a terminal.
pub fn fit_terminal() {
    FITS_TERMINAL.store(true, Ordering::Relaxed);
}

/// The terminal width in columns, if stdout is a terminal.
pub fn width() -> Option<usize> {
    width_of(&std::io::stdout())
}

pub(super) fn width_of(stream: &impl IsTerminal) -> Option<usize> {
    if !FITS_TERMINAL.load(Ordering::Relaxed) || !stream.is_terminal() {
        return None;
    }
    let (columns, _) = ratatui::crossterm::terminal::size().ok()?;
    (columns > 0).then_some(usize::from(columns))
}

/// The text with its long lines wrapped, if it goes to a terminal.
pub(crate) fn for_stream(stream: &impl IsTerminal, text: &str) -> String {
    let Some(width) = width_of(stream) else { return text.to_owned() };
    let fitted = |line: &str| {
        // An indented line is laid out already, or is a command to copy.
        if line.starts_with(' ') { line.to_owned() } else { wrap_lines(line, width).join("\n") }
    };
    text.split('\n').map(fitted).collect::<Vec<_>>().join("\n")
}

/// The text after a label, with further lines indented by the label's width.
pub fn hanging(label: &str, text: &str, width: usize) -> String {
    let margin = columns(label);
    let lines = wrap_lines(text, width.saturating_sub(margin));
    label.to_owned() + &lines.join(&format!("\n{}", " ".repeat(margin)))
}

/// The text in lines of at most `width` columns, broken between words. A word that is longer has a line of its own.
/// A number stays with its unit and its uncertainty, and a quoted command stays whole if it fits a line.
pub fn wrap_lines(text: &str, width: usize) -> Vec<String> {
    let mut lines = Vec::new();
    for paragraph in text.lines() {
        let mut line: Option<String> = None;
        for phrase in phrases(paragraph, width) {
            match &mut line {
                Some(line) if columns(line) + 1 + columns(&phrase) <= width => *line += &format!(" {phrase}"),
                // The spaces at a break are dropped.
                Some(_) if phrase.is_empty() => {}
                _ => lines.extend(line.replace(phrase).map(|full| full.trim_end().to_owned())),
            }
        }
        lines.extend(line);
    }
    lines
}

/// The width of the widest part of a text that cannot be broken.
pub(crate) fn width_min(text: &str) -> usize {
    phrases(text, 0).iter().map(|phrase| columns(phrase)).max().unwrap_or(0)
}

/// The columns that a text takes on a terminal. Colours take none.
pub(crate) fn columns(text: &str) -> usize {
    if text.contains('\x1b') {
        anstream::adapter::strip_str(text).map(UnicodeWidthStr::width).sum()
    } else if text.is_ascii() {
        text.len()
    } else {
        text.width()
    }
}

/// The parts of a line between which it may be broken.
fn phrases(line: &str, width: usize) -> Vec<String> {
    let mut phrases: Vec<String> = Vec::new();
    for word in line.split(' ') {
        match phrases.last_mut() {
            Some(last) if belong_together(last, word, width) => *last += &format!(" {word}"),
            _ => phrases.push(word.to_owned()),
        }
    }
    phrases
}

fn belong_together(before: &str, word: &str, width: usize) -> bool {
    let last_word = before.rsplit(' ').next().unwrap_or_default().trim_start_matches(['(', '[', '+', '-']);
    let unit = word.trim_end_matches([',', ';', ':', '.', ')']);
    let is_number = last_word.starts_with(|c: char| c.is_ascii_digit()) && last_word.parse::<f64>().is_ok();
    let is_unit = (1..=UNIT_CHARS_MAX).contains(&unit.chars().count()) && !unit.contains(|c: char| c.is_ascii_digit());
    let is_uncertainty = last_word == "±" && word.starts_with(|c: char| c.is_ascii_digit());
    let is_in_command = before.matches('`').count() % 2 == 1 && columns(before) + 1 + columns(word) <= width;

    (is_number && is_unit) || is_uncertainty || is_in_command
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lines_are_broken_between_words() {
        assert_eq!(wrap_lines("gw-3 ist tot, 21 °C", 13), ["gw-3 ist tot,", "21 °C"]);
        assert_eq!(wrap_lines("a bottomless word", 5), ["a", "bottomless", "word"]);
        assert_eq!(wrap_lines("one\ntwo", 80), ["one", "two"]);
        assert_eq!(wrap_lines("  two  spaces", 80), ["  two  spaces"]);
        assert_eq!(hanging("\x1b[1mhint:\x1b[0m ", "温室 温室 x", 15), "\x1b[1mhint:\x1b[0m 温室 温室\n      x");
    }

    #[test]
    fn numbers_and_commands_stay_whole() {
        assert_eq!(wrap_lines("it is 21.5 ± 0.2 °C here", 16), ["it is", "21.5 ± 0.2 °C", "here"]);
        assert_eq!(wrap_lines("see `sensorctl fuse` now", 17), ["see", "`sensorctl fuse`", "now"]);
    }
}
