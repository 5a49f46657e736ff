//! Times as programs print them by default, rewritten as a date, a time of day and at most one zone.
//!
//! | program | prints | which becomes |
//! |---|---|---|
//! | `date` | `Sat Oct 26 14:00:00 CEST 2024` | `Sat Oct 26 2024 14:00:00 CEST` |
//! | Go | `2024-10-26 14:00:00 +0200 CEST m=+0.01` | `2024-10-26 14:00:00 +0200` |

use std::borrow::Cow;

use super::{is_time_of_day, month_of};

/// Rewrites such a time, and returns any other text as it is.
pub(crate) fn in_usual_order(text: Cow<'_, str>) -> Cow<'_, str> {
    // Most times have fewer words, and a table has millions. Spaces outside ASCII separate words too.
    if text.is_ascii() && text.bytes().filter(|byte| *byte == b' ').count() < 3 {
        return text;
    }

    let words: Vec<&str> = text.split_whitespace().collect();
    let Some(clock) = words.iter().position(|word| is_time_of_day(word)) else { return text };
    let (date, time) = words.split_at(clock);
    let has_month_name = || date.iter().any(|word| month_of(&word.to_lowercase()).is_some());

    match time {
        [time @ .., year] if is_four_digits(year) && has_month_name() => {
            [date, &[*year], time].concat().join(" ").into()
        }
        [_, offset, name, rest @ ..] if is_offset(offset) && is_zone_name(name) && has_only_monotonic_clock(rest) => {
            words[..clock + 2].join(" ").into()
        }
        _ => text,
    }
}

fn is_four_digits(word: &str) -> bool {
    word.len() == 4 && word.bytes().all(|byte| byte.is_ascii_digit())
}

fn is_offset(word: &str) -> bool {
    word.strip_prefix(['+', '-']).is_some_and(is_four_digits)
}

/// `CEST`, or `-03` for a zone without an abbreviation.
fn is_zone_name(word: &str) -> bool {
    match word.strip_prefix(['+', '-']) {
        Some(digits) => matches!(digits.len(), 2 | 4) && digits.bytes().all(|byte| byte.is_ascii_digit()),
        None => (3..=5).contains(&word.len()) && word.bytes().all(|byte| byte.is_ascii_uppercase()),
    }
}

/// Whether nothing follows the zone, or only Go's reading of its monotonic clock.
fn has_only_monotonic_clock(words: &[&str]) -> bool {
    words.iter().all(|word| word.starts_with("m="))
}
