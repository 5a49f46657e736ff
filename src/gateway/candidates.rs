//! Copies from a node the entries that a pattern may match, so that its globs are matched while the node goes on.

use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::node::Node;
use sensorctl_values::pattern::Pattern;

/// The entries of sensors that have the pattern's gateway and the start of its channel, as far as it spells those out. They
/// are in key order.
pub(crate) fn pattern_candidates(node: &Node, pattern: &Pattern) -> Vec<(Key, Entry)> {
    let start = pattern.channel_glob().split(['*', '?', '[']).next().unwrap_or_default();
    let entries = node.replica().iter().filter(|(key, _)| {
        !key.channel.is_system()
            && pattern.only_node().is_none_or(|node| node == key.origin.as_str())
            && (start.is_empty() || key.channel.written().starts_with(start))
    });
    entries.map(|(key, entry)| (key.to_key(), entry.clone())).collect()
}
