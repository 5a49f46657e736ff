//! Splits the time of a global checkpoint into stages. It follows the responses that completed the quorum.

use serde::Serialize;

use crate::bench::pool::mark::{Mark, Marked};

/// The stages of a global checkpoint in µs. Their sum is its whole time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Stages {
    /// From the proposal until it reached the relay of the region that answered last.
    pub out_us: u64,
    /// Until the proposal reached the voter whose answer the relay waited for.
    pub in_region_out_us: u64,
    /// Until that voter had written it to disk.
    pub write_us: u64,
    /// Until the relay sent the answers of its region back.
    pub in_region_back_us: u64,
    /// Until the leader had received the responses, and so had a quorum.
    pub back_us: u64,
}

impl Stages {
    /// Time from proposal to commit.
    pub(crate) fn total_us(self) -> u64 {
        self.across_us() + self.in_region_us()
    }

    /// Time of the round trip between regions.
    pub(crate) fn across_us(self) -> u64 {
        self.out_us + self.back_us
    }

    /// Time of the round trip within the region, with the write.
    pub(crate) fn in_region_us(self) -> u64 {
        self.in_region_out_us + self.write_us + self.in_region_back_us
    }
}

/// Times of all global checkpoints that were observed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Observed {
    /// Checkpoints for which the last answer came from another region.
    pub remote: Vec<Stages>,
    /// Times from proposal to commit in µs, for checkpoints with the last answer from the leader's own region or disk.
    pub local_us: Vec<u64>,
}

/// If a commit follows the answers of a region within this time, these answers have completed the quorum. It is the
/// time to handle one frame.
const HANDLING_US: u64 = 1000;

/// Computes the stages from marks in the order of time. `region_of` gives the region of a gateway.
pub(super) fn watch(marks: &[Marked], region_of: impl Fn(usize) -> String) -> Observed {
    let mut observed = Observed::default();
    for (first, proposal) in marks.iter().enumerate() {
        let Marked { at_us: begun, node_index: leader, mark: Mark::Proposed { index: wanted } } = *proposal else {
            continue;
        };

        let commit = Mark::Counted { index: wanted };
        let rest = &marks[first..];
        let Some(last) = rest.iter().position(|marked| marked.node_index == leader && marked.mark == commit) else {
            continue;
        };
        let within = &rest[..=last];
        let over = rest[last].at_us;

        let last_answer = within.iter().rev().find_map(|Marked { at_us, node_index, mark }| match mark {
            Mark::Returned { index, region } if *index == wanted && *node_index == leader => Some((*at_us, region)),
            _ => None,
        });
        match last_answer.filter(|(at, _)| over - at <= HANDLING_US) {
            Some((_, region)) => observed.remote.extend(stages_via(within, wanted, region, begun, over, &region_of)),
            None => observed.local_us.push(over - begun),
        }
    }
    observed
}

/// The stages of a checkpoint along the way through one region.
fn stages_via(
    marks: &[Marked],
    wanted: u64,
    region: &str,
    begun: u64,
    over: u64,
    region_of: &impl Fn(usize) -> String,
) -> Option<Stages> {
    let passed = marks.iter().rposition(|Marked { mark, .. }| match mark {
        Mark::Relayed { index, region: of } => *index == wanted && of == region,
        _ => false,
    })?;
    let Marked { at_us: passed_at, node_index: relay, .. } = marks[passed];
    let before = &marks[..passed];

    let (wrote_at, voter) = before.iter().rev().find_map(|Marked { at_us, node_index, mark }| match mark {
        Mark::Wrote { index } if *index == wanted && region_of(*node_index) == region => Some((*at_us, *node_index)),
        _ => None,
    })?;

    let received = Mark::Received { index: wanted };
    let receipt_at = |node| before.iter().find(|marked| marked.node_index == node && marked.mark == received);
    let relay_heard = receipt_at(relay)?.at_us;
    let voter_heard = receipt_at(voter)?.at_us;

    Some(Stages {
        out_us: relay_heard.saturating_sub(begun),
        in_region_out_us: voter_heard.saturating_sub(relay_heard),
        write_us: wrote_at.saturating_sub(voter_heard),
        in_region_back_us: passed_at.saturating_sub(wrote_at),
        back_us: over.saturating_sub(passed_at),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn region_of(node_index: usize) -> String {
        format!("r{}", node_index % 3)
    }

    #[test]
    fn stages_follow_the_answers_that_decided_and_add_up() {
        let (index, region) = (7, || "r1".to_owned());
        let notes = [
            (1000, 0, Mark::Proposed { index }),
            (31_000, 1, Mark::Received { index }),
            (32_000, 4, Mark::Received { index }),
            (32_500, 7, Mark::Received { index }),
            (34_000, 4, Mark::Wrote { index }),
            (35_500, 7, Mark::Wrote { index }),
            (36_500, 1, Mark::Relayed { index, region: region() }),
            (66_000, 0, Mark::Returned { index, region: region() }),
            (66_100, 0, Mark::Counted { index }),
            (90_000, 0, Mark::Proposed { index: 8 }),
            (99_000, 0, Mark::Counted { index: 8 }),
            (100_000, 0, Mark::Proposed { index: 9 }),
        ];
        let notes = notes.map(|(at_us, node_index, mark)| Marked { at_us, node_index, mark });
        let watched = watch(&notes, region_of);
        assert_eq!(watched.local_us, [9_000], "no other region was needed");
        let stages = watched.remote[0];
        assert_eq!((stages.total_us(), stages.across_us(), stages.in_region_us()), (65_100, 59_600, 5_500));
        assert_eq!((stages.write_us, stages.in_region_out_us, stages.in_region_back_us), (3_000, 1_500, 1_000));
    }
}
