//! When the acknowledged readings reached the watched gateways.
//!
//! Invariant: a reading has reached a gateway once that shows its channel with the reading's stamp or a newer one. The
//! order in which readings were sent does not count, since requests overtake each other.

use std::collections::{BTreeSet, HashMap};

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::load::schedule::Op;
use crate::load::stats::Latency;
use crate::stats::{first_arrival, histogram, record};

/// Prefix of the channels that are written. By default, gateways do not treat those directly below it as sensors.
pub(super) const PREFIX: &str = "sensorctl-load";

/// A gateway that is written to.
#[derive(Clone, Debug, Default)]
pub(super) struct Target {
    pub name: String,
    /// Its API address.
    pub addr: String,
    /// True if it is at a metered site, which sends its readings in rare batches.
    pub is_metered: bool,
}

/// Identifies a channel among those of all targets.
pub(super) type ChannelKey = u64;

/// The channels that a run writes.
#[derive(Clone, Debug)]
pub(super) struct Channels {
    /// Number of channels on each target.
    count: u64,
    /// Whether the channels are named so that gateways treat them as sensors.
    is_diagnosed: bool,
    /// The first target of each name. `--targets` may name a gateway several times.
    first_targets: HashMap<String, usize>,
    /// For each target, the first one of its name.
    gateways: Vec<usize>,
}

impl Channels {
    pub(super) fn new(targets: &[Target], count: u64, is_diagnosed: bool) -> Self {
        let mut first_targets = HashMap::new();
        let mut gateways = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            gateways.push(*first_targets.entry(target.name.clone()).or_insert(index));
        }
        Self { count, is_diagnosed, first_targets, gateways }
    }

    /// The name of a target's channels, up to their number.
    pub(super) fn folder(&self, target: usize) -> String {
        // Equal names on several gateways would make groups whose sensors disagree.
        if self.is_diagnosed { format!("{PREFIX}/target-{target}/") } else { format!("{PREFIX}/") }
    }

    /// The number of the channel to which the reading with this number goes.
    pub(super) fn number(&self, reading: u64) -> u64 {
        reading % self.count
    }

    fn key(&self, target: usize, reading: u64) -> ChannelKey {
        let owner = if self.is_diagnosed { target } else { self.gateways[target] };
        owner as u64 * self.count + self.number(reading)
    }

    /// The key of a gateway's channel; `None` if this run does not write it.
    pub(super) fn key_of(&self, gateway: &str, channel: &str) -> Option<ChannelKey> {
        let first_target = *self.first_targets.get(gateway)?;
        let name = channel.strip_prefix(PREFIX)?.strip_prefix('/')?;
        let (target, number) = if self.is_diagnosed {
            let (target, number) = name.strip_prefix("target-")?.split_once('/')?;
            (target.parse().ok()?, number)
        } else {
            (first_target, name)
        };

        let number = number.parse().ok()?;
        let is_written = self.gateways.get(target) == Some(&first_target) && number < self.count;
        is_written.then(|| self.key(target, number))
    }
}

/// A stamp of the API, `milliseconds.counter`, as a number of the same order.
pub(super) fn parse_stamp(text: &str) -> Option<u64> {
    let (millis, counter) = text.split_once('.')?;
    Some(millis.parse::<u64>().ok()?.checked_mul(1 << u16::BITS)? | u64::from(counter.parse::<u16>().ok()?))
}

/// An acknowledged write.
pub(super) struct Acked {
    pub op: Op,
    /// The stamp of each of its readings.
    pub stamps: Vec<u64>,
}

impl Acked {
    /// The channel and the stamp of each reading.
    pub(super) fn readings(&self, channels: &Channels) -> impl Iterator<Item = (ChannelKey, u64)> {
        (self.op.first..).zip(&self.stamps).map(|(reading, stamp)| (channels.key(self.op.target, reading), *stamp))
    }
}

/// What one gateway has shown.
#[derive(Default)]
pub(super) struct Seen {
    /// For each channel, ascending stamps with the times of their arrival, in µs by the clock of this machine.
    arrivals: HashMap<ChannelKey, Vec<(u64, u64)>>,
    /// Number of changes that the watcher missed because it lagged.
    pub gaps: u64,
}

impl Seen {
    /// Notes a reading, unless the gateway has already shown it or a newer one.
    pub(super) fn add(&mut self, channel: ChannelKey, stamp: u64, at_us: u64) {
        let arrivals = self.arrivals.entry(channel).or_default();
        if arrivals.last().is_none_or(|(newest, _)| *newest < stamp) {
            arrivals.push((stamp, at_us));
        }
    }

    /// When the gateway first showed this stamp or a newer one.
    pub(super) fn arrival(&self, channel: ChannelKey, stamp: u64) -> Option<u64> {
        first_arrival(self.arrivals.get(&channel)?, stamp)
    }
}

/// When readings reached the gateways that were watched.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Convergence {
    /// Number of gateways that were watched.
    pub watched: usize,
    /// Readings that all watched gateways showed. A newer reading of the same channel counts as well.
    pub seen_by_all: u64,
    /// Acknowledged readings that at least one watched gateway did not show in time.
    pub unseen: u64,
    /// Number of changes that the watchers missed because they lagged.
    pub gaps: u64,
    /// Time from when a reading was due until the last gateway showed it.
    pub to_all: Latency,
    /// Time from when a reading was due until the first gateway showed it.
    pub to_first: Latency,
    /// Those of `unseen` that were written at a metered site, or that only such sites lack.
    #[serde(skip_serializing_if = "is_zero")]
    pub unseen_metered: u64,
    /// The positions of the watched gateways that lack a reading of a site that is not metered.
    #[serde(skip)]
    pub lacking: BTreeSet<usize>,
    /// All times of `to_all`.
    #[serde(skip)]
    pub times: Histogram<u64>,
}

fn is_zero(count: &u64) -> bool {
    *count == 0
}

impl Convergence {
    /// Compares the writes of a run that began at `begun_us` with what the gateways have shown. Calls `on_arrival` with
    /// the due time and the time to all of each reading that all have shown.
    pub(super) fn of(
        acked: &[Acked],
        seen: &[Seen],
        (targets, watched, channels): (&[Target], &[Target], &Channels),
        begun_us: u64,
        mut on_arrival: impl FnMut(u64, u64),
    ) -> Self {
        let mut to_all = histogram();
        let mut to_first = histogram();
        let mut unseen = 0;
        let mut unseen_metered = 0;
        let mut lacking = BTreeSet::new();

        for write in acked {
            let due_us = begun_us + write.op.due_us;
            for (channel, stamp) in write.readings(channels) {
                let Some((first_us, last_us)) = first_and_last_arrival(seen, channel, stamp) else {
                    unseen += 1;
                    let lacks = |at: &usize| !watched[*at].is_metered && seen[*at].arrival(channel, stamp).is_none();
                    if targets[write.op.target].is_metered || !(0..seen.len()).any(|at| lacks(&at)) {
                        unseen_metered += 1;
                    } else {
                        lacking.extend((0..seen.len()).filter(lacks));
                    }
                    continue;
                };
                record(&mut to_first, first_us.saturating_sub(due_us));
                record(&mut to_all, last_us.saturating_sub(due_us));
                on_arrival(write.op.due_us, last_us.saturating_sub(due_us));
            }
        }

        Self {
            watched: seen.len(),
            seen_by_all: to_all.len(),
            unseen,
            gaps: seen.iter().map(|seen| seen.gaps).sum(),
            to_all: Latency::of(&to_all),
            to_first: Latency::of(&to_first),
            unseen_metered,
            lacking,
            times: to_all,
        }
    }
}

/// `None` if a gateway has not shown the reading.
fn first_and_last_arrival(seen: &[Seen], channel: ChannelKey, stamp: u64) -> Option<(u64, u64)> {
    let mut first_us = u64::MAX;
    let mut last_us = 0;
    for gateway in seen {
        let at_us = gateway.arrival(channel, stamp)?;
        first_us = first_us.min(at_us);
        last_us = last_us.max(at_us);
    }
    Some((first_us, last_us))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::schedule::Kind;

    fn targets(names: &[&str]) -> Vec<Target> {
        let target =
            |name: &&str| Target { name: (*name).to_owned(), is_metered: *name == "site", ..Target::default() };
        names.iter().map(target).collect()
    }

    /// Each write is a target and a stamp, and all are due at once. Each watcher has shown targets and stamps, one
    /// every 100 µs. Every target has one channel. A third watcher is at the metered site.
    fn convergence(writes: &[(usize, u64)], watchers: &[&[(u64, u64)]]) -> Convergence {
        let watched = targets(&["hub", "other", "site"]);
        let targets = targets(&["hub", "site"]);
        let acked = (0..).zip(writes).map(|(first, &(target, stamp))| Acked {
            op: Op { due_us: 0, kind: Kind::Put, target, first, batch: 1 },
            stamps: vec![stamp],
        });
        let seen = watchers.iter().map(|shown| {
            let mut seen = Seen::default();
            for (turn, &(channel, stamp)) in (1..).zip(*shown) {
                seen.add(channel, stamp, turn * 100);
            }
            seen
        });
        let channels = Channels::new(&targets, 1, true);
        Convergence::of(&Vec::from_iter(acked), &Vec::from_iter(seen), (&targets, &watched, &channels), 0, |_, _| {})
    }

    #[test]
    fn a_reading_has_arrived_when_the_last_watcher_saw_it_or_a_newer_one() {
        let c = convergence(&[(0, 5), (0, 6)], &[&[(0, 5), (0, 6)], &[(1, 9), (0, 4), (0, 6)]]);
        assert_eq!((c.seen_by_all, c.unseen, c.to_all.max_us, c.to_first.max_us), (2, 0, 300, 200));
    }

    #[test]
    fn the_stamp_decides_which_of_two_readings_is_newer() {
        // The second write has overtaken the first.
        let writes = [(0, 8), (0, 7)];
        assert_eq!(convergence(&writes, &[&[(0, 8)]]).unseen, 0);
        assert_eq!(convergence(&writes, &[&[(0, 7)]]).unseen, 1, "the reading that was sent first is missing");
    }

    #[test]
    fn unseen_readings_of_a_metered_site_are_also_counted_apart() {
        let c = convergence(&[(0, 5), (1, 5), (1, 6)], &[&[(0, 5), (1, 6)], &[]]);
        assert_eq!((c.unseen, c.unseen_metered), (3, 2));
    }

    #[test]
    fn a_reading_that_only_a_metered_site_lacks_is_counted_apart_too() {
        let c = convergence(&[(0, 5), (0, 6)], &[&[(0, 6)], &[(0, 5)], &[]]);
        assert_eq!((c.unseen, c.unseen_metered, c.lacking), (2, 1, [1].into()));
    }

    #[test]
    fn stamps_are_ordered_by_milliseconds_and_then_by_counter() {
        let stamps = ["999.65535", "1000.2", "1000.10"].map(|text| parse_stamp(text).unwrap());
        assert!(stamps.is_sorted());
        assert_eq!(["1000", "1000.65536", "x.1"].map(parse_stamp), [None; 3]);
    }

    #[test]
    fn a_channel_is_known_by_its_gateway_and_its_name() {
        let targets = targets(&["küche", "gw-2", "küche"]);
        for is_diagnosed in [true, false] {
            let channels = Channels::new(&targets, 10, is_diagnosed);
            for (index, target) in targets.iter().enumerate() {
                let name = channels.folder(index) + "7";
                assert_eq!(channels.key_of(&target.name, &name), Some(channels.key(index, 17)));
            }
            assert_eq!(channels.key(0, 7) == channels.key(2, 7), !is_diagnosed);
            assert_eq!(channels.key_of("gw-9", &(channels.folder(0) + "7")), None);
            assert_eq!(channels.key_of("küche", &(channels.folder(0) + "17")), None, "of an earlier run");
        }
        assert_eq!(Channels::new(&targets, 10, true).key_of("gw-2", "sensorctl-load/target-0/7"), None);
    }
}
