//! Top-level requests that this node relays to its region's voters, and the responses so far (H7).
//!
//! Responses are collected, so that a region usually answers in one message between regions, not one for each voter.
//! Nothing is stored: if this state is lost, for instance in a crash, the requester asks again.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::interface::message::relay::Carried;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// After a majority has answered, the others have this long: a few round trips and writes within a region.
const GRACE: Duration = Duration::from_millis(20);
/// How long a relay waits for a majority of answers. Then it sends back those that it has: a refusal among them must
/// not wait for voters that are dead.
const MAJORITY_TIMEOUT: Duration = Duration::from_millis(200);
/// Late answers are passed on for this long.
const LIFETIME: Duration = Duration::from_secs(10);
/// Maximum number of requests in flight. Beyond it the oldest is dropped.
const IN_FLIGHT_MAX: usize = 1024;

/// All requests in flight.
#[derive(Clone, Debug, Default)]
pub(super) struct Relays {
    in_flight: VecMap<(NodeId, u64), InFlight>,
    ready: Vec<(NodeId, u64, Vec<Carried>)>,
}

/// A request in flight.
#[derive(Clone, Debug)]
struct InFlight {
    requested_at: Mono,
    /// When the answers so far are sent back.
    due: Mono,
    /// Number of voters that were asked.
    total: usize,
    /// Voters that have not answered yet.
    waiting: BTreeSet<NodeId>,
    answers: Vec<Carried>,
}

impl Relays {
    /// A request was forwarded to the `waiting` nodes.
    pub(super) fn on_forwarded(&mut self, now: Mono, asker: &NodeId, seq: u64, waiting: BTreeSet<NodeId>) {
        if waiting.is_empty() {
            return;
        }

        while self.in_flight.len() >= IN_FLIGHT_MAX {
            let oldest =
                self.in_flight.iter().min_by_key(|(_, in_flight)| in_flight.requested_at).map(|(key, _)| key.clone());
            oldest.map(|key| self.in_flight.remove(&key));
        }

        let total = waiting.len();
        let due = now + MAJORITY_TIMEOUT;
        self.in_flight
            .insert((asker.clone(), seq), InFlight { requested_at: now, due, total, waiting, answers: Vec::new() });
    }

    /// Adds the answer of a node. It is dropped if the node was not asked, or has answered already.
    pub(super) fn gather(&mut self, now: Mono, asker: &NodeId, seq: u64, by: &NodeId, message: Carried) {
        let key = (asker.clone(), seq);
        let Some(in_flight) = self.in_flight.get_mut(&key) else { return };
        if !in_flight.waiting.remove(by) {
            return;
        }

        in_flight.answers.push(message);
        if in_flight.waiting.is_empty() {
            let answers = self.in_flight.remove(&key).map(|in_flight| in_flight.answers).unwrap_or_default();
            self.ready.push((key.0, seq, answers));
        } else if 2 * (in_flight.total - in_flight.waiting.len()) > in_flight.total {
            // A majority is what the requester needs from this region, so a dead voter delays it only by `GRACE`. The
            // relay's own answer comes with the time zero, and then the grace counts from the request.
            in_flight.due = in_flight.due.min(now.max(in_flight.requested_at) + GRACE);
        }
    }

    /// Number of requests in flight.
    pub(super) fn len(&self) -> usize {
        self.in_flight.len()
    }

    /// Takes the responses to send back, with the requester and its sequence number.
    pub(super) fn take_ready(&mut self) -> Vec<(NodeId, u64, Vec<Carried>)> {
        std::mem::take(&mut self.ready)
    }

    pub(super) fn deadline(&self) -> Mono {
        self.in_flight.values().map(|in_flight| in_flight.due).min().unwrap_or(Mono::NEVER)
    }

    /// Marks responses as ready once their deadline has passed.
    pub(super) fn on_deadline(&mut self, now: Mono) {
        for ((asker, seq), in_flight) in &mut self.in_flight {
            if in_flight.due <= now {
                // The request stays open: a voter with a slow disk, or one that fetches a body, may yet complete the
                // region's majority.
                in_flight.due = (now + MAJORITY_TIMEOUT).min(in_flight.requested_at + LIFETIME);
                if !in_flight.answers.is_empty() {
                    self.ready.push((asker.clone(), *seq, std::mem::take(&mut in_flight.answers)));
                }
            }
        }
        self.in_flight.retain(|_, in_flight| now < in_flight.requested_at + LIFETIME);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::message::ContentMessage;
    use crate::interface::message::content::{CheckpointFetch, Content};
    use sensorctl_values::id::Hash;

    fn name(text: &str) -> NodeId {
        NodeId::new(text).unwrap()
    }

    fn word() -> Carried {
        let hash = Hash::of(b"x");
        ContentMessage::CheckpointFetch(CheckpointFetch { content: Content::Body, hash, offset: 0, base: None }).into()
    }

    fn asked(names: &[&str]) -> (Relays, Mono) {
        let (mut relays, now) = (Relays::default(), Mono::from_micros(5_000_000));
        relays.on_forwarded(now, &name("asker"), 1, names.iter().map(|n| name(n)).collect());
        (relays, now)
    }

    #[test]
    fn all_answers_go_back_in_one_frame() {
        let (mut relays, now) = asked(&["a", "b", "c"]);
        for voter in ["a", "b", "c"] {
            assert!(relays.take_ready().is_empty());
            relays.gather(now, &name("asker"), 1, &name(voter), word());
        }
        let ready = relays.take_ready();
        assert_eq!(ready.iter().map(|(_, _, answers)| answers.len()).collect::<Vec<_>>(), [3]);
        assert_eq!(relays.deadline(), Mono::NEVER);
    }

    #[test]
    fn the_rest_is_waited_for_only_a_little_and_passed_on_when_it_comes() {
        let (mut relays, now) = asked(&["a", "b", "c"]);
        relays.gather(now, &name("asker"), 1, &name("a"), word());
        relays.gather(now, &name("asker"), 1, &name("b"), word());
        assert_eq!(relays.deadline(), now + GRACE);
        relays.on_deadline(now + GRACE);
        assert_eq!(relays.take_ready()[0].2.len(), 2);
        relays.gather(now + GRACE, &name("asker"), 1, &name("c"), word());
        assert_eq!(relays.take_ready()[0].2.len(), 1);
    }

    #[test]
    fn a_lone_answer_goes_back_without_a_majority_and_a_second_one_of_it_does_not() {
        let (mut relays, now) = asked(&["a", "b", "c"]);
        relays.gather(now, &name("asker"), 1, &name("a"), word());
        relays.gather(now, &name("asker"), 1, &name("a"), word());
        relays.gather(now, &name("asker"), 1, &name("z"), word());
        relays.on_deadline(now + MAJORITY_TIMEOUT);
        assert_eq!(relays.take_ready()[0].2.len(), 1);
        relays.on_deadline(now + LIFETIME);
        assert_eq!(relays.deadline(), Mono::NEVER);
    }
}
