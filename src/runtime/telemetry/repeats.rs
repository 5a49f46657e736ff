//! Suppresses repeated log lines: the first few are written, the others counted.
//!
//! A gateway that is out of file descriptors logs that ten times a second, which would fill a disk.

use std::collections::BTreeMap;
use std::time::Duration;

use sensorctl_values::time::Mono;

/// How often a line is written within [`WINDOW`].
const WRITTEN: u64 = 3;
/// How long a line is remembered after it was first written.
const WINDOW: Duration = Duration::from_secs(60);
/// Maximum tracked lines. At the limit, untracked lines are always written.
const LINES_MAX: usize = 256;

/// The lines of the last minute.
#[derive(Debug, Default)]
pub(super) struct Repeats(BTreeMap<String, Occurrences>);

#[derive(Debug)]
struct Occurrences {
    since: Mono,
    times: u64,
}

impl Repeats {
    /// Returns the output for a new line: the suppressed lines whose window has ended, with their counts, and the new
    /// line unless it is suppressed.
    pub(super) fn take(&mut self, now: Mono, line: &str) -> String {
        let (time, text) = split(line);
        let mut written = String::new();
        self.0.retain(|text, seen| {
            let is_over = now >= seen.since + WINDOW;
            if is_over && seen.times > WRITTEN {
                written.push_str(&with_count(time, text, seen.times - WRITTEN));
            }
            !is_over
        });
        let is_known = self.0.contains_key(text);
        if is_known || self.0.len() < LINES_MAX {
            let seen = self.0.entry(text.to_owned()).or_insert(Occurrences { since: now, times: 0 });
            seen.times += 1;
            if seen.times > WRITTEN {
                return written;
            }
        }
        written + line
    }
}

/// Splits a line after its timestamp, which comes first in both text and JSON.
fn split(line: &str) -> (&str, &str) {
    line.split_at(line.find([' ', ',']).unwrap_or_default())
}

/// Formats a line with its number of suppressed repeats.
fn with_count(time: &str, text: &str, count: u64) -> String {
    let text = text.trim_end();
    if time.starts_with('{')
        && let Some(fields) = text.strip_suffix('}')
    {
        format!("{time}{fields},\"repeated\":{count}}}\n")
    } else {
        format!("{time}{text} repeated={count}\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: u64) -> Mono {
        Mono::ZERO + Duration::from_secs(seconds)
    }

    #[test]
    fn a_line_is_written_a_few_times_a_minute_and_then_counted() {
        let mut repeats = Repeats::default();
        let written: Vec<String> =
            (0..600).map(|tenth| repeats.take(at(tenth / 10), &format!("{tenth}Z  WARN no files\n"))).collect();
        assert_eq!(written.concat(), "0Z  WARN no files\n1Z  WARN no files\n2Z  WARN no files\n");
        assert_eq!(repeats.take(at(60), "T  INFO other\n"), "T  WARN no files repeated=597\nT  INFO other\n");
        assert_eq!(repeats.take(at(61), "U  WARN no files\n"), "U  WARN no files\n");
    }

    #[test]
    fn a_count_is_a_field_of_json() {
        let mut repeats = Repeats::default();
        let line = |time: u64| format!("{{\"timestamp\":\"{time}\",\"level\":\"WARN\",\"err\":\"a, b\"}}\n");
        (0..5).for_each(|second| drop(repeats.take(at(second), &line(second))));
        let text = repeats.take(at(70), &line(70));
        let lines: Vec<serde_json::Value> = text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!((lines.len(), &lines[0]["repeated"], &lines[0]["err"]), (2, &2.into(), &"a, b".into()));
        assert_eq!(lines[1]["repeated"], serde_json::Value::Null);
    }

    #[test]
    fn more_lines_than_are_remembered_are_written_each_time() {
        let mut repeats = Repeats::default();
        for n in 0..2 * LINES_MAX {
            let line = format!("T {n}\n");
            assert_eq!(repeats.take(at(1), &line), line);
        }
        assert_eq!(repeats.0.len(), LINES_MAX);
    }
}
