//! Formats the input that sources skipped.

use crate::print::output::printable;
use sensorctl_api::model::SkippedInput;
use sensorctl_api::text::first_few;
use sensorctl_values::vec_map::VecMap;

/// Maximum names per line; `-o json` lists all.
const LISTED_MAX: usize = 8;

/// One line for each reason.
pub(crate) fn lines(source: &str, skipped: &[SkippedInput]) -> Vec<String> {
    let mut by_reason: VecMap<&str, Vec<&str>> = VecMap::new();
    for input in skipped {
        by_reason.entry(&input.why).or_default().push(&input.what);
    }

    let lines = by_reason
        .into_iter()
        .map(|(why, names)| printable(&format!("{source} skips {}: {why}", first_few(names, LISTED_MAX))));
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inputs_with_the_same_reason_share_a_line() {
        let input =
            |what: usize| SkippedInput { what: what.to_string(), why: ["odd", "text"][what.min(1)].into(), count: 1 };
        let expected = ["mqtt skips 0: odd", "mqtt skips 1, 2, 3, 4, 5, 6, 7, 8 and 2 more: text"];
        assert_eq!(lines("mqtt", &(0..11).map(input).collect::<Vec<_>>()), expected);
    }
}
