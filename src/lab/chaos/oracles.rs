//! Oracles over a history: they check whether one ledger and one order of events explain everything that clients saw.
//! With regions, that holds for the ledger of each.
//!
//! **Linearizable reads.** The newest committed index is a number that only rises. No client sees the moment of a
//! commit, but what clients saw limits it. Checkpoint *i* was committed
//!
//! - before the answer of any operation that shows *i* or a later checkpoint, and
//! - after the start of any write whose value is in the body of *i*.
//!
//! The reads that a quorum confirmed must fit to that. They do, in some order of events, exactly if both of these hold:
//!
//! 1. No read returns an older checkpoint than one that another operation had shown before the read started.
//! 2. No operation that shows *i* was answered before the start of a write whose value is in the body of *i* or of an
//!    earlier checkpoint.
//!
//! Both are clearly necessary. They are also sufficient: take as time `t(i)` of the commit of *i* the latest start
//! among the writes in bodies up to *i* and the confirmed reads that returned an older checkpoint than *i*. Then
//!
//! - `t(i)` rises with *i*;
//! - every operation that shows *i* is answered after `t(i)`, by rule 2 for the writes and by rule 1 for the reads;
//! - a confirmed read of *i* started before `t(i + 1)`, so *i* was the newest checkpoint at some moment during the
//!   read.
//!
//! A search through all orders (Wing and Gong 1993; Herlihy and Wing 1990) would give the same answer. This costs only
//! a sort.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

use crate::chaos::history::{Action, FaultEvent, History, Key, Level, Op, SeenCheckpoint};
use sensorctl_values::vec_map::{VecMap, VecSet};

/// A violated guarantee.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub(super) struct Violation {
    /// Name of the oracle that found it.
    #[serde(rename = "judge")]
    pub oracle: &'static str,
    /// What the oracle found.
    pub detail: String,
}

/// Maximum violations reported per oracle; more would be redundant.
const REPORTED_VIOLATIONS_MAX: usize = 5;

/// After this time, a write that other gateways have acknowledged is certainly on the disk of its own gateway too.
const SETTLED_US: u64 = 10_000_000;

/// Number of different checkpoints that clients saw.
pub(super) fn checkpoints(history: &History) -> u64 {
    seen_checkpoints(history).map(|(_, position)| &position.hash).collect::<VecSet<_>>().len() as u64
}

type Oracle = fn(&History) -> Vec<String>;

/// All oracles with their names.
const ORACLES: [(&str, Oracle); 6] = [
    ("one chain", |history| history.by_region().iter().flat_map(one_chain).collect()),
    ("no rollback", no_rollback),
    ("linearizable", |history| history.by_region().iter().flat_map(linearizable).collect()),
    ("no invention", no_invention),
    ("acknowledged", acknowledged),
    ("kept", kept),
];

/// Finds all violations in a history.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let mut violations = Vec::new();
    for (oracle, find) in ORACLES {
        for detail in find(history).into_iter().take(REPORTED_VIOLATIONS_MAX) {
            violations.push(Violation { oracle, detail });
        }
    }
    violations
}

/// All operations that were answered, with the time of the answer.
fn answered(history: &History) -> impl Iterator<Item = (&Op, u64)> {
    history.ops.iter().filter_map(|op| Some((op, op.answered_us?)))
}

/// Every checkpoint that any client saw.
fn seen_checkpoints(history: &History) -> impl Iterator<Item = (&Op, &SeenCheckpoint)> {
    answered(history).flat_map(|(op, _)| {
        let rows: &[SeenCheckpoint] = match &op.what {
            Action::Latest { found } => found.as_slice(),
            Action::Ledger { rows } => rows,
            Action::Put { .. }
            | Action::Body { .. }
            | Action::Held { .. }
            | Action::Past { .. }
            | Action::Delivered { .. } => &[],
        };
        rows.iter().map(move |position| (op, position))
    })
}

/// All gateways show the same checkpoint at an index, at all times, and each checkpoint names the one before it.
fn one_chain(history: &History) -> Vec<String> {
    let mut chain: BTreeMap<u64, (&SeenCheckpoint, &Op)> = BTreeMap::new();
    let mut broken = Vec::new();
    for (op, position) in seen_checkpoints(history) {
        let (first, seen) = chain.entry(position.index).or_insert((position, op));
        if *first != position {
            broken.push(format!(
                "checkpoint {} is {} at {} ({} us) and {} at {} ({} us)",
                position.index, first.hash, seen.node, seen.invoked_us, position.hash, op.node, op.invoked_us
            ));
        }
    }

    for (index, (position, _)) in &chain {
        let Some((before, _)) = index.checked_sub(1).and_then(|previous| chain.get(&previous)) else { continue };
        if position.parent.as_deref() != Some(before.hash.as_str()) {
            broken.push(format!("checkpoint {index} names {:?} as its parent, not {}", position.parent, before.hash));
        }
    }
    broken
}

/// The ledger of a gateway never gets shorter.
fn no_rollback(history: &History) -> Vec<String> {
    let mut broken = Vec::new();
    for node in history.ops.iter().map(|op| &op.node).collect::<BTreeSet<_>>() {
        let reported = answered(history).filter(|(op, _)| op.node == *node).filter_map(|(op, at)| match &op.what {
            Action::Ledger { rows } => Some((op.invoked_us, at, rows.first().map(|position| position.index))),
            _ => None,
        });

        // A wiped disk starts with an empty ledger, so the check restarts there.
        let wipes = history.faults.iter().filter(|fault| fault.fault == "wipe" && fault.nodes.contains(node));
        let wiped = wipes.map(|fault| fault.at_us).max().unwrap_or(0);
        let reported: Vec<_> = reported.filter(|(invoked, ..)| *invoked >= wiped).collect();

        let shown_before = HighestReported::of(reported.iter().filter_map(|(_, at, index)| Some((*at, (*index)?))));
        for (invoked, _, index) in &reported {
            if let Some(before) = shown_before.newer_than(*index, *invoked) {
                broken.push(format!("{node} showed checkpoint {before}, and at {invoked} us no more than {index:?}"));
            }
        }
    }
    broken
}

/// The highest index that was shown before each moment.
struct HighestReported(Vec<(u64, u64)>);

impl HighestReported {
    fn of(reported: impl Iterator<Item = (u64, u64)>) -> Self {
        let mut all: Vec<(u64, u64)> = reported.collect();
        all.sort_unstable();
        let mut highest = 0;
        for (_, index) in &mut all {
            highest = highest.max(*index);
            *index = highest;
        }
        Self(all)
    }

    /// The highest index shown before `moment`, if an operation that began then has returned an older one, or none.
    fn newer_than(&self, returned: Option<u64>, moment: u64) -> Option<u64> {
        let position = self.0.partition_point(|(at, _)| *at < moment);
        let (_, highest) = self.0[position.checked_sub(1)?];
        returned.is_none_or(|index| index < highest).then_some(highest)
    }
}

/// The newest committed index in an answer.
fn newest_index(op: &Op) -> Option<u64> {
    match &op.what {
        Action::Latest { found } => found.as_ref().map(|position| position.index),
        Action::Ledger { rows } => rows.first().map(|position| position.index),
        Action::Body { index, .. } => Some(*index),
        Action::Put { .. } | Action::Held { .. } | Action::Past { .. } | Action::Delivered { .. } => None,
    }
}

/// Checks both linearizability rules of the module documentation.
fn linearizable(history: &History) -> Vec<String> {
    let mut broken = Vec::new();

    // Rule 1.
    let shown_before = HighestReported::of(answered(history).filter_map(|(op, at)| Some((at, newest_index(op)?))));
    for (op, at) in answered(history) {
        let Action::Latest { found } = &op.what else { continue };
        let index = found.as_ref().map(|position| position.index);
        if let Some(before) = shown_before.newer_than(index, op.invoked_us) {
            broken.push(format!(
                "a read of the latest checkpoint from {} to {at} us returned {index:?}, though {before} had been shown",
                op.invoked_us
            ));
        }
    }

    // Rule 2.
    let begun = earliest_commits(history);
    for (op, at) in answered(history) {
        let Some(index) = newest_index(op) else { continue };
        let latest = begun.range(..=index).next_back().map(|(_, invoked)| *invoked);
        if let Some(invoked) = latest.filter(|invoked| *invoked > at) {
            broken.push(format!(
                "{} showed checkpoint {index} at {at} us, which holds a value first written at {invoked} us",
                op.node
            ));
        }
    }
    broken
}

/// For each index, the time before which its checkpoint cannot have been made: the latest start of a write whose value
/// is in its body or in an earlier one.
fn earliest_commits(history: &History) -> BTreeMap<u64, u64> {
    let invoked: BTreeMap<(&str, &str, u64), u64> = history
        .ops
        .iter()
        .filter_map(|op| match &op.what {
            Action::Put { channel, value, .. } => Some(((op.node.as_str(), channel.as_str(), *value), op.invoked_us)),
            _ => None,
        })
        .collect();

    let mut begun = BTreeMap::new();
    for (op, _) in answered(history) {
        let Action::Body { index, values } = &op.what else { continue };
        let newest = values.iter().filter_map(|(node, channel, value)| invoked.get(&(node, channel, *value))).max();
        if let Some(newest) = newest {
            let known = begun.entry(*index).or_insert(*newest);
            *known = (*known).max(*newest);
        }
    }

    let mut latest = 0;
    for invoked in begun.values_mut() {
        latest = latest.max(*invoked);
        *invoked = latest;
    }
    begun
}

/// No gateway shows a value that no client has written yet.
fn no_invention(history: &History) -> Vec<String> {
    let mut written: BTreeMap<(&str, &str), BTreeMap<u64, u64>> = BTreeMap::new();
    for op in &history.ops {
        if let Action::Put { channel, value, .. } = &op.what {
            written.entry((&op.node, channel)).or_default().insert(*value, op.invoked_us);
        }
    }

    let mut broken = Vec::new();
    for (op, at) in answered(history) {
        let (Action::Body { values, .. } | Action::Held { values }) = &op.what else { continue };
        for (node, channel, value) in values {
            let invoked = written.get(&(node.as_str(), channel.as_str())).and_then(|values| values.get(value));
            if invoked.is_none_or(|invoked| *invoked > at) {
                broken.push(format!(
                    "{} shows {value} of {node}:{channel} at {at} us; no client had written it",
                    op.node
                ));
            }
        }
    }
    broken
}

/// In the end, every gateway and the newest checkpoint of its region hold every acknowledged value, or a newer one.
fn acknowledged(history: &History) -> Vec<String> {
    let promised = promised(history);
    let mut newest_bodies = BTreeMap::new();
    for (op, _) in answered(history) {
        if let Action::Body { index, .. } = op.what {
            let newest = newest_bodies.entry(history.regions.get(&op.node)).or_insert(index);
            *newest = index.max(*newest);
        }
    }
    let final_reads = answered(history).filter(|(op, _)| matches!(op.what, Action::Held { .. }));
    let ended = final_reads.map(|(op, _)| op.invoked_us).min();

    let mut broken = Vec::new();
    for (op, at) in answered(history) {
        let is_at_end = ended.is_some_and(|ended| op.invoked_us >= ended);
        let region = history.regions.get(&op.node);
        let (values, is_of_all_regions) = match &op.what {
            Action::Held { values } => (values, true),
            // Only a body that was read at the end must hold all acknowledged values.
            Action::Body { index, values } if *index == newest_bodies[&region] && is_at_end => (values, false),
            _ => continue,
        };

        let stored: VecMap<(&str, &str), u64> =
            values.iter().map(|(node, channel, value)| ((node.as_str(), channel.as_str()), *value)).collect();
        for ((node, channel), value) in &promised {
            let found = stored.get(&(node.as_str(), channel.as_str()));
            let is_expected = is_of_all_regions || history.regions.get(node) == region;
            if is_expected && found.is_none_or(|found| found < value) {
                broken.push(format!(
                    "{value} of {node}:{channel} was acknowledged; {} holds {found:?} at {at} us",
                    op.node
                ));
            }
        }
    }
    broken
}

/// In the end, the history of every gateway and the database have every acknowledged value.
pub(super) fn kept(history: &History) -> Vec<String> {
    let must_survive = must_survive(history);
    let mut broken = Vec::new();
    for (op, _) in answered(history) {
        let (location, values) = match &op.what {
            Action::Past { values } => ("the history of", values),
            Action::Delivered { values } => ("the database at", values),
            _ => continue,
        };

        let has: VecSet<_> =
            values.iter().map(|(node, channel, value)| (node.as_str(), channel.as_str(), *value)).collect();
        let mut lacking = must_survive.iter().filter(|written| !has.contains(*written));
        if let Some((node, channel, value)) = lacking.next() {
            let more = lacking.count();
            broken.push(format!(
                "{location} {} lacks {value} of {node}:{channel}, and {more} more acknowledged values",
                op.node
            ));
        }
    }
    broken
}

/// For each key, the largest acknowledged value whose ack level covers all faults that occurred.
fn promised(history: &History) -> BTreeMap<Key, u64> {
    let mut promised: BTreeMap<Key, u64> = BTreeMap::new();
    for (node, channel, value) in must_survive(history) {
        let known = promised.entry((node.to_owned(), channel.to_owned())).or_default();
        *known = (*known).max(value);
    }
    promised
}

/// The acknowledged values that must have survived all faults, with their gateway and channel.
fn must_survive(history: &History) -> Vec<(&str, &str, u64)> {
    let puts = answered(history).filter_map(|(op, at)| match &op.what {
        Action::Put { channel, value, ack } if covers_faults(*ack, op, at, &history.faults) => {
            Some((op.node.as_str(), channel.as_str(), *value))
        }
        _ => None,
    });
    puts.collect()
}

/// Whether a write that was acknowledged at this level and time is promised to survive these faults.
fn covers_faults(ack: Level, op: &Op, answered_us: u64, faults: &[FaultEvent]) -> bool {
    // The gateways that such faults hit between the start of the write and `until`.
    let victims = |until: u64, is_selected: fn(&FaultEvent) -> bool| {
        let near = faults.iter().filter(|fault| is_selected(fault) && (op.invoked_us..until).contains(&fault.at_us));
        near.flat_map(|fault| &fault.nodes).collect::<BTreeSet<_>>()
    };

    match ack {
        Level::Memory => false,
        Level::Disk => !victims(u64::MAX, |fault| fault.fault == "wipe").contains(&op.node),
        Level::Checkpoint => true,
        // The value is in the memory of three gateways, and on a disk by `SETTLED_US` later.
        Level::Peers => victims(answered_us + SETTLED_US, |fault| fault.crash).len() <= 2,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::chaos::history::FaultEvent;

    fn op(node: &str, invoked_us: u64, answered_us: u64, what: Action) -> Op {
        Op { node: node.into(), invoked_us, answered_us: Some(answered_us), what }
    }

    fn seen_checkpoint(index: u64, hash: &str, parent: &str) -> SeenCheckpoint {
        SeenCheckpoint { index, hash: hash.into(), parent: (!parent.is_empty()).then(|| parent.into()) }
    }

    fn put(invoked: u64, answered: u64, value: u64, ack: Level) -> Op {
        op("a", invoked, answered, Action::Put { channel: "t".into(), value, ack })
    }

    fn read(invoked: u64, answered: u64, index: u64) -> Op {
        op(
            "a",
            invoked,
            answered,
            Action::Latest { found: Some(seen_checkpoint(index, &format!("h{index}"), &parent(index))) },
        )
    }

    fn parent(index: u64) -> String {
        index.checked_sub(1).map_or_else(String::new, |index| format!("h{index}"))
    }

    fn body(node: &str, invoked: u64, answered: u64, index: u64, value: u64) -> Op {
        op(node, invoked, answered, Action::Body { index, values: vec![("a".into(), "t".into(), value)] })
    }

    fn final_value(value: u64) -> Op {
        op("b", 900, 901, Action::Held { values: vec![("a".into(), "t".into(), value)] })
    }

    fn violations(ops: Vec<Op>) -> Vec<&'static str> {
        check(&History { ops, ..History::default() }).into_iter().map(|violation| violation.oracle).collect()
    }

    #[test]
    fn a_history_of_one_ledger_is_accepted() {
        let overlapping = vec![
            put(1, 4, 1, Level::Checkpoint),
            read(5, 20, 2),
            read(6, 8, 1),
            body("b", 9, 10, 1, 1),
            op(
                "b",
                21,
                22,
                Action::Ledger { rows: vec![seen_checkpoint(2, "h2", "h1"), seen_checkpoint(1, "h1", "h0")] },
            ),
            final_value(1),
        ];
        assert_eq!(violations(overlapping), Vec::<&str>::new());
    }

    #[test]
    fn a_fork_and_a_wrong_parent_are_detected() {
        let other = op("b", 3, 4, Action::Ledger { rows: vec![seen_checkpoint(2, "x2", "h1")] });
        assert_eq!(violations(vec![read(1, 2, 2), other]), ["one chain"]);
        let orphan = op(
            "b",
            3,
            4,
            Action::Ledger { rows: vec![seen_checkpoint(3, "h3", "x2"), seen_checkpoint(2, "h2", "h1")] },
        );
        assert_eq!(violations(vec![orphan]), ["one chain"]);
    }

    #[test]
    fn each_region_has_its_own_ledger_and_all_gateways_have_its_values() {
        let other = op(
            "b",
            3,
            4,
            Action::Ledger { rows: vec![seen_checkpoint(9, "x9", "x8"), seen_checkpoint(2, "x2", "x1")] },
        );
        let other_body = op("b", 950, 951, Action::Body { index: 9, values: Vec::new() });
        let violations = |region_of_b: &str, held: u64| {
            let regions = [("a", "eu"), ("b", region_of_b)].map(|(node, region)| (node.to_owned(), region.to_owned()));
            let mut ops = vec![put(0, 1, 1, Level::Memory), put(1, 2, 2, Level::Disk), other.clone(), read(5, 6, 2)];
            ops.extend([final_value(held), other_body.clone()]);
            let history = History { ops, faults: Vec::new(), regions: regions.into() };
            Vec::from_iter(check(&history).into_iter().map(|violation| violation.oracle))
        };

        assert_eq!(violations("us", 2), Vec::<&str>::new());
        assert_eq!(violations("us", 1), ["acknowledged"]);
        assert_eq!(violations("eu", 2), ["one chain", "linearizable", "acknowledged"]);
    }

    #[test]
    fn a_ledger_that_shrinks_is_detected() {
        let rows = |index| Action::Ledger { rows: vec![seen_checkpoint(index, &format!("h{index}"), &parent(index))] };
        assert_eq!(violations(vec![op("b", 1, 2, rows(4)), op("b", 3, 4, rows(3))]), ["no rollback"]);
        assert_eq!(
            violations(vec![op("b", 1, 2, rows(4)), op("c", 3, 4, rows(3))]),
            Vec::<&str>::new(),
            "another gateway may lag behind"
        );
    }

    #[test]
    fn a_read_behind_what_was_shown_before_is_not_linearizable() {
        assert_eq!(violations(vec![read(1, 2, 4), read(3, 5, 3)]), ["linearizable"]);
        assert_eq!(violations(vec![read(1, 4, 4), read(3, 5, 3)]), Vec::<&str>::new(), "they overlap");
        let local = op("b", 1, 2, Action::Ledger { rows: vec![seen_checkpoint(4, "h4", "h3")] });
        assert_eq!(violations(vec![local, read(3, 5, 3)]), ["linearizable"]);
    }

    #[test]
    fn a_checkpoint_shown_before_what_it_holds_was_written_is_not_linearizable() {
        let late = vec![read(1, 2, 3), put(5, 6, 1, Level::Disk), body("b", 7, 8, 2, 1), final_value(1)];
        assert_eq!(violations(late), ["linearizable"]);
    }

    #[test]
    fn a_value_that_no_client_wrote_is_detected() {
        assert_eq!(violations(vec![put(1, 2, 1, Level::Memory), final_value(2)]), ["no invention"]);
    }

    #[test]
    fn a_lost_acknowledged_write_is_detected_unless_it_promised_less() {
        let lost = |ack| vec![put(1, 2, 1, Level::Disk), put(3, 4, 2, ack), final_value(1)];
        assert_eq!(violations(lost(Level::Disk)), ["acknowledged"]);
        assert_eq!(violations(lost(Level::Checkpoint)), ["acknowledged"]);
        assert_eq!(violations(lost(Level::Peers)), ["acknowledged"]);
        assert_eq!(violations(lost(Level::Memory)), Vec::<&str>::new());

        let all =
            FaultEvent { at_us: 5, fault: "storm".into(), nodes: ["a", "b", "c"].map(Into::into).into(), crash: true };
        let two = FaultEvent { nodes: vec!["a".into(), "b".into()], ..all.clone() };
        let violations =
            |fault| check(&History { ops: lost(Level::Peers), faults: vec![fault], ..History::default() }).len();
        assert_eq!(
            (violations(all), violations(two)),
            (0, 1),
            "a value on three gateways survives two crashes, not three"
        );
    }

    #[test]
    fn an_acknowledged_value_that_the_history_or_the_database_lacks_is_detected() {
        let written = [put(1, 2, 1, Level::Disk), put(3, 4, 2, Level::Disk)];
        let Action::Put { channel, .. } = &written[0].what else { unreachable!("it is a put") };
        let values = |all: &[u64]| all.iter().map(|value| (written[0].node.clone(), channel.clone(), *value)).collect();
        let ended = |what| [&written[..], &[Op { what, ..final_value(2) }]].concat();
        assert_eq!(violations(ended(Action::Past { values: values(&[2]) })), ["kept"]);
        assert_eq!(violations(ended(Action::Delivered { values: values(&[1]) })), ["kept"]);
        assert_eq!(violations(ended(Action::Past { values: values(&[1, 2]) })), Vec::<&str>::new());
    }

    #[test]
    fn a_history_read_back_is_the_same() {
        let faults = vec![FaultEvent { at_us: 1, fault: "kill".into(), nodes: vec!["a".into()], crash: true }];
        let regions = BTreeMap::from([("a".to_owned(), "eu".to_owned())]);
        let history = History { ops: vec![put(1, 2, 1, Level::Disk), read(3, 4, 1), final_value(1)], faults, regions };
        let file = tempfile::NamedTempFile::new().unwrap();
        history.save(file.path()).unwrap();
        assert_eq!(History::load(file.path()).unwrap(), history);
    }
}
