//! Copies from a node the entries that a pattern may match, so that its globs are matched while the node goes on.

use sensorctl_core::data::state::entry::{Entry, Key, KeyRef};
use sensorctl_core::node::Node;
use sensorctl_values::pattern::Pattern;

/// The entries of sensors that have the pattern's gateway, and the start and the end of its channel, as far as it spells
/// those out. They are in key order.
pub(crate) fn pattern_candidates(node: &Node, pattern: &Pattern) -> Vec<(Key, Entry)> {
    entries(node, pattern).map(|(key, entry)| (key.to_key(), entry.clone())).collect()
}

/// Whether there are more [`pattern_candidates`] than this.
pub(crate) fn has_more_candidates(node: &Node, pattern: &Pattern, count: usize) -> bool {
    entries(node, pattern).nth(count).is_some()
}

fn entries<'a>(node: &'a Node, pattern: &Pattern) -> impl Iterator<Item = (KeyRef<'a>, &'a Entry)> {
    let (start, end) = literal_ends(pattern.channel_glob());
    node.replica().iter().filter(move |(key, _)| {
        !key.channel.is_system() && pattern.only_node().is_none_or(|node| node == key.origin.as_str()) && {
            let channel = key.channel.written();
            channel.starts_with(start) && channel.ends_with(end)
        }
    })
}

/// The start and the end of every channel that a glob matches.
fn literal_ends(glob: &str) -> (&str, &str) {
    let start = glob.split(['*', '?', '[']).next().unwrap_or_default();
    let end = glob.rsplit(['*', '?', ']']).next().unwrap_or_default();
    // `**/door` also matches `door`.
    (start, end.trim_start_matches('/'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_channel_that_matches_has_the_literal_ends_of_its_glob() {
        let cases = [
            ("**/tür", "tür", ("", "tür")),
            ("küche/*/temp", "küche/a/temp", ("küche/", "temp")),
            ("a/**", "a/b", ("a/", "")),
            ("s[12]x", "s1x", ("s", "x")),
            ("s?", "s1", ("s", "")),
            ("a/b", "a/b", ("a/b", "a/b")),
        ];
        for (glob, channel, (start, end)) in cases {
            assert!(Pattern::parse(glob).unwrap().matches_in_any_region("gw-1", channel), "{glob}");
            assert_eq!(literal_ends(glob), (start, end));
            assert!(channel.starts_with(start) && channel.ends_with(end), "{glob}");
        }
    }
}
