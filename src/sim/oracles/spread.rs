//! Measures how updates and news of deaths spread, and compares that with the limits of the scenario: copies of
//! updates, traffic, time until a death is noticed, and gateways declared dead by mistake.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::oracles::OracleResult;
use crate::oracles::arrivals::Times;
use crate::oracles::traffic::Traffic;
use crate::scenario::Expect;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::interface::message::{GossipMessage, Message};
use sensorctl_values::id::{Channel, GroupId, NodeId};
use sensorctl_values::time::Wall;

/// With fewer copies than this, updates were lost or replaced by newer ones on the way, and the measurement is invalid.
const COPIES_MIN: f64 = 0.95;

/// Number of readings after which the tree of an origin is learned, that is, the links by which its updates are sent.
/// The first reading goes over all links. By the second, the gateways know which links are not needed.
const WARM_UP_READINGS: u32 = 2;

/// An entry that arrives later than this after it was written, in milliseconds, did not come along the tree.
const LATE_MS: i64 = 500;

/// All measurements of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Spread {
    /// Length of the measurement, in virtual microseconds.
    pub counted_us: u64,
    /// Number of gateways at its end.
    pub nodes: u64,
    /// Number of entries written by origins whose trees are learned.
    pub updates: u64,
    /// Number of copies of these entries that arrived by push.
    pub pushed: u64,
    /// `updates` and `pushed` for origins whose trees are not learned yet.
    pub learning: (u64, u64),
    /// Number of readings that each origin has written since it started, even before the measurement began.
    pub wrote: BTreeMap<NodeId, u32>,
    /// Number of entries that arrived by repair.
    pub repaired: u64,
    /// Number of entries that arrived late, from origins whose trees are learned.
    pub late: u64,
    /// Messages and bytes sent, by type.
    pub sent: BTreeMap<&'static str, (u64, u64)>,
    /// Bytes sent, by sender.
    pub traffic: Traffic,
    /// Times from the end of a process until another gateway declared it dead, in microseconds.
    pub deaths_us: Vec<u64>,
    /// Expected number of detections: one for each death and each other gateway that had to detect it.
    pub deaths_expected: u64,
    /// How often a gateway was declared dead while it ran.
    pub false_deaths: u64,
    /// Maximum entries that waited in one gateway to be sent.
    pub waiting_max: u64,
    /// For each group, the time of its last commit and the longest time between two commits, in microseconds.
    pub commits: BTreeMap<GroupId, (u64, u64)>,
    /// Times until updates reached the other gateways of their region.
    pub near: Times,
    /// Times until global updates reached the gateways of other regions.
    pub far: Times,
    /// Time from healing until convergence, in microseconds.
    pub equal_us: Option<u64>,
}

impl Spread {
    /// A gateway has sent a message in a frame of this size.
    pub(crate) fn sent(&mut self, message: &Message, bytes: usize) {
        let count = self.sent.entry(message.type_name()).or_default();
        *count = (count.0 + 1, count.1 + bytes as u64);
    }

    /// An origin has written an entry on this channel.
    pub(crate) fn wrote(&mut self, origin: &NodeId, channel: &Channel) {
        if !channel.is_system() {
            *self.wrote.entry(origin.clone()).or_default() += 1;
        }
    }

    /// An origin has written an entry during the measurement.
    pub(crate) fn updated(&mut self, origin: &NodeId) {
        if self.has_learned(origin) {
            self.updates += 1;
        } else {
            self.learning.0 += 1;
        }
    }

    /// An origin has restarted. Its tree must be learned again.
    pub(crate) fn began(&mut self, origin: &NodeId) {
        self.wrote.remove(origin);
    }

    fn has_learned(&self, origin: &NodeId) -> bool {
        self.wrote.get(origin).is_some_and(|readings| *readings > WARM_UP_READINGS)
    }

    /// An entry of another gateway has arrived. `now` is the correct time.
    pub fn held(&mut self, origin: &NodeId, stamp: Hlc, now: Wall) {
        self.late += u64::from(self.has_learned(origin) && now.millis_after(stamp.wall()) >= LATE_MS);
    }

    /// A gateway has received a message.
    pub(crate) fn received(&mut self, message: &Message) {
        match message {
            Message::Gossip(GossipMessage::SensorUpdate(update)) => {
                for entry in &update.entries {
                    if self.has_learned(&entry.origin) {
                        self.pushed += 1;
                    } else {
                        self.learning.1 += 1;
                    }
                }
            }
            Message::Gossip(GossipMessage::StateUpdate(update)) => self.repaired += update.entries.len() as u64,
            _ => {}
        }
    }

    /// A group has committed a new checkpoint, or the measurement ends. The time before `from` does not count.
    pub fn committed(&mut self, now: u64, from: u64, group: &GroupId) {
        let (last, longest) = self.commits.entry(group.clone()).or_insert((now, 0));
        *longest = (*longest).max(now.saturating_sub((*last).max(from)));
        *last = now;
    }

    /// Longest time between two commits of the top, or of any region, in milliseconds.
    pub fn gap_ms(&self, top: bool) -> Option<f64> {
        let commits = self.commits.iter().filter(|(group, _)| (**group == GroupId::Top) == top);
        commits.map(|(_, (_, longest))| *longest as f64 / 1e3).max_by(f64::total_cmp)
    }

    /// Average number of copies of an update that each other gateway received by push, for origins whose trees are
    /// learned.
    pub fn copies(&self) -> Option<f64> {
        self.copies_of(self.updates, self.pushed)
    }

    /// Like `copies`, for origins whose trees are not learned yet.
    pub fn learning_copies(&self) -> Option<f64> {
        self.copies_of(self.learning.0, self.learning.1)
    }

    /// Average number of push messages that each other gateway received for an update.
    pub fn messages(&self) -> Option<f64> {
        let (messages, _) = self.sent.get("SENSOR_UPDATE")?;
        self.copies_of(self.updates + self.learning.0, *messages)
    }

    fn copies_of(&self, updates: u64, pushed: u64) -> Option<f64> {
        let wanted = updates * self.nodes.saturating_sub(1);
        (wanted > 0).then(|| pushed as f64 / wanted as f64)
    }

    /// Bytes that a gateway sent per second, without heartbeats.
    pub fn bytes_per_s(&self) -> Option<f64> {
        let all = self.sent.iter().filter(|(kind, _)| !kind.starts_with("HEARTBEAT"));
        let bytes: u64 = all.map(|(_, (_, bytes))| bytes).sum();
        let seconds = self.counted_us as f64 / 1e6 * self.nodes as f64;
        (seconds > 0.0 && bytes > 0).then(|| bytes as f64 / seconds)
    }

    /// Time within which this share of the gateways noticed a death, in milliseconds; `None` if fewer ever did.
    pub fn dead_within_ms(&self, share: f64) -> Option<f64> {
        let mut all = self.deaths_us.clone();
        all.sort_unstable();
        let expected = self.deaths_expected.max(all.len() as u64);
        let at = ((expected as f64 * share).ceil() as usize).max(1) - 1;
        all.get(at).map(|us| *us as f64 / 1e3)
    }

    /// Adds the measurements of another run.
    pub fn add(&mut self, other: &Self) {
        // The times add up, but the number of gateways does not: rates are per gateway of a single run.
        self.counted_us += other.counted_us;
        self.nodes = self.nodes.max(other.nodes);
        self.updates += other.updates;
        self.pushed += other.pushed;
        self.learning = (self.learning.0 + other.learning.0, self.learning.1 + other.learning.1);
        self.repaired += other.repaired;
        self.late += other.late;
        for (kind, (n, bytes)) in &other.sent {
            let count = self.sent.entry(kind).or_default();
            *count = (count.0 + n, count.1 + bytes);
        }
        self.traffic.merge(&other.traffic);
        self.deaths_us.extend(&other.deaths_us);
        self.deaths_expected += other.deaths_expected;
        self.false_deaths += other.false_deaths;
        self.waiting_max = self.waiting_max.max(other.waiting_max);
        for (group, (last, longest)) in &other.commits {
            let known = self.commits.entry(group.clone()).or_default();
            *known = (known.0.max(*last), known.1.max(*longest));
        }
        self.near.add(&other.near);
        self.far.add(&other.far);
        self.equal_us = self.equal_us.max(other.equal_us);
    }

    /// Compares the measurements with the limits of a scenario.
    ///
    /// # Errors
    /// The first measurement that is beyond its limit.
    pub fn check(&self, expect: &Expect) -> OracleResult {
        over("copies of each update per gateway", self.copies(), expect.copies_max)?;
        if expect.copies_max.is_some() && self.copies().is_none_or(|copies| copies < COPIES_MIN) {
            return Err(format!("only {:.3} copies of each update per gateway", self.copies().unwrap_or(0.0)));
        }
        over("messages for each update and gateway", self.messages(), expect.messages_max)?;
        over("late entries", Some(self.late as f64), expect.late_max.map(|most| most as f64))?;
        over("bytes per gateway and second", self.bytes_per_s(), expect.bytes_per_s_max)?;

        let traffic = &self.traffic;
        let counted = Duration::from_micros(self.counted_us);
        over("bytes per observer and second", traffic.observer_bytes_per_s(counted), expect.observer_bytes_per_s_max)?;
        over("MB a day on the median uplink", traffic.uplink_mb_per_day(counted), expect.uplink_mb_per_day_max)?;
        over(
            "bytes of the top's leader per region and second",
            traffic.top_bytes_per_s(counted),
            expect.top_bytes_per_s_max,
        )?;

        // If no gateway died in this run, there is nothing to compare.
        if self.deaths_expected > 0 || !self.deaths_us.is_empty() {
            over("ms until 99 of 100 gateways noticed a death", self.dead_within_ms(0.99), expect.dead_within_ms)?;
        }
        over("ms between two commits of a region", self.gap_ms(false), expect.commit_gap_max_ms)?;
        over("ms between two global commits", self.gap_ms(true), expect.global_gap_max_ms)?;

        over(
            "ms until 99 of 100 gateways of a region had an update",
            self.near.clone().within_ms(0.99),
            expect.near_within_ms,
        )?;
        over(
            "ms until 99 of 100 gateways of other regions had an update",
            self.far.clone().within_ms(0.99),
            expect.far_within_ms,
        )?;
        if expect.no_false_death && self.false_deaths > 0 {
            return Err(format!("{} times a gateway was declared dead while it ran", self.false_deaths));
        }
        Ok(())
    }
}

/// Fails if a limit is set, and the measurement is above it or missing.
fn over(what: &str, measured: Option<f64>, most: Option<f64>) -> OracleResult {
    match (measured, most) {
        (None, Some(_)) => Err(format!("not measured: {what}")),
        (Some(measured), Some(most)) if measured > most => Err(format!("{measured:.3} {what}, {most} at most")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::interface::message::SessionMessage;
    use sensorctl_core::interface::message::session::Keepalive;

    #[test]
    fn each_limit_is_checked() {
        let mut spread = Spread { counted_us: 1_000_000, nodes: 3, updates: 10, pushed: 20, ..Spread::default() };
        spread.sent(&Message::Session(SessionMessage::Keepalive(Keepalive::default())), 600);
        spread.deaths_us = vec![1_000, 2_000_000];
        let good = Expect {
            copies_max: Some(1.05),
            bytes_per_s_max: Some(600.0),
            dead_within_ms: Some(2000.0),
            no_false_death: true,
            ..Expect::default()
        };
        assert_eq!(spread.check(&good), Ok(()));
        assert!(Spread { pushed: 22, ..spread.clone() }.check(&good).is_err(), "too many copies");
        assert!(Spread { pushed: 10, ..spread.clone() }.check(&good).is_err(), "too few");
        assert!(Spread { deaths_us: vec![2_000_001], ..spread.clone() }.check(&good).is_err());
        assert!(Spread { deaths_expected: 3, ..spread.clone() }.check(&good).is_err(), "one never saw it");
        let unseen = Spread { deaths_us: vec![], deaths_expected: 2, ..spread.clone() };
        assert!(unseen.check(&good).is_err(), "nothing measured is no pass");
        assert_eq!(Spread { deaths_expected: 0, ..unseen }.check(&good), Ok(()), "nobody died");
        let gap = Expect { commit_gap_max_ms: Some(3.0), ..good.clone() };
        let group = GroupId::Region(sensorctl_values::id::RegionId::new("main").unwrap());
        let mut commits = spread.clone();
        [5_000, 8_000].into_iter().for_each(|at| commits.committed(at, 0, &group));
        assert_eq!(commits.check(&gap), Ok(()));
        commits.committed(12_000, 9_000, &group);
        assert_eq!(commits.check(&gap), Ok(()), "what was before counting began does not count");
        commits.committed(15_001, 9_000, &group);
        assert!(commits.check(&gap).is_err() && spread.check(&gap).is_err(), "a gap, or no commit at all");
        let near = Expect { near_within_ms: Some(2.0), ..good.clone() };
        assert!(spread.check(&near).is_err(), "nothing measured is no pass");
        let times = |us| Times { all_us: vec![1_000, us], missed: 0 };
        assert_eq!(Spread { near: times(2_000), ..spread.clone() }.check(&near), Ok(()));
        assert!(Spread { near: times(2_001), ..spread.clone() }.check(&near).is_err(), "too late");
        assert!(Spread { near: Times { missed: 1, ..times(2_000) }, ..spread.clone() }.check(&near).is_err());
        let batched = Expect { messages_max: Some(0.5), ..good.clone() };
        let sent = |messages| Spread { sent: BTreeMap::from([("SENSOR_UPDATE", (messages, 1))]), ..spread.clone() };
        assert_eq!(sent(10).check(&batched), Ok(()));
        assert!(sent(11).check(&batched).is_err() && spread.check(&batched).is_err(), "too many, or none");
        let late = Expect { late_max: Some(0), ..good.clone() };
        assert_eq!(spread.check(&late), Ok(()));
        assert!(Spread { late: 1, ..spread.clone() }.check(&late).is_err());
        assert!(Spread { false_deaths: 1, ..spread.clone() }.check(&good).is_err());
        assert!(spread.check(&Expect { bytes_per_s_max: Some(100.0), ..good }).is_err());
    }

    #[test]
    fn flooded_updates_are_counted_separately_until_the_tree_is_learned() {
        use sensorctl_core::data::state::entry::{KeyedEntry, Scope};
        use sensorctl_core::interface::message::gossip::SensorUpdate;

        let (origin, channel) = (NodeId::new("gw-1").unwrap(), Channel::new("temp").unwrap());
        let node = Channel::new("@node").unwrap();
        let entry = |channel: &Channel| {
            let (origin, channel) = (origin.clone(), channel.clone());
            let (stamp, scope, confirm) = (sensorctl_core::data::hlc::Hlc::ZERO, Scope::Global, false);
            KeyedEntry {
                origin,
                channel,
                stamp,
                scope,
                value: sensorctl_core::data::state::entry::Value::of(&1),
                confirm,
                repaired: false,
            }
        };
        let copy = |channel: &Channel| {
            Message::Gossip(GossipMessage::SensorUpdate(SensorUpdate { entries: vec![entry(channel)] }))
        };

        let mut spread = Spread { nodes: 3, ..Spread::default() };
        let mut write = |channel: &Channel, copies: usize| {
            spread.wrote(&origin, channel);
            spread.updated(&origin);
            (0..copies).for_each(|_| spread.received(&copy(channel)));
            (spread.learning_copies(), spread.copies())
        };

        assert_eq!(write(&node, 10), (Some(5.0), None), "a system channel is flooded with the first reading");
        assert_eq!(write(&channel, 10), (Some(5.0), None));
        assert_eq!(write(&channel, 4), (Some(4.0), None));
        assert_eq!(write(&channel, 2), (Some(4.0), Some(1.0)));
        assert_eq!(write(&node, 3), (Some(4.0), Some(1.25)));

        for (ms, late) in [(LATE_MS - 1, 0), (LATE_MS, 1)] {
            spread.held(&origin, Hlc::ZERO, Wall::from_millis(ms as u64));
            assert_eq!(spread.late, late, "{ms} ms after it was written");
        }

        spread.began(&origin);
        spread.updated(&origin);
        assert_eq!((spread.updates, spread.learning.0), (2, 4), "a new incarnation is learned anew");
        spread.held(&origin, Hlc::ZERO, Wall::from_millis(LATE_MS as u64));
        assert_eq!(spread.late, 1, "nor is any late before");
    }
}
