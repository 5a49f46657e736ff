//! Excursions in own readings that the leader does not see one by one (W11).
//!
//! Only a channel's newest reading is sure to reach the leader. So a sensor is evaluated here once its readings come in a batch,
//! in quick succession, out of order or late, and until its excursion has ended. Rules on groups need the readings of other
//! gateways for the same times, and are left out.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::alarm::about::Cause;
use crate::alarm::rule::Checked;
use crate::alerting::Inputs;
use crate::alerting::episodes::{Episode, LATE_MIN, Tracker};
use crate::id::Channel;
use crate::reading::Reading;
use crate::state::entry::Key;
use crate::time::{Mono, Now, Wall};

/// Gossip may skip a reading that is replaced within this time.
const REPLACED_WITHIN: Duration = Duration::from_millis(100);
/// Readings are followed if their age is below this time plus the longest delay of a rule. Older ones are merely late.
const AGE_MAX: Duration = Duration::from_secs(3600);

type Readings = Vec<(Key, Reading)>;

#[derive(Debug, Default)]
pub(super) struct Skipped {
    /// The rules with a limit on sensors, and since when they apply.
    rules: Vec<Checked>,
    rules_since: Wall,
    longest_delay: Duration,
    arrived: VecDeque<(Channel, Arrival)>,
    /// The newest reading of each watched channel.
    newest: BTreeMap<Channel, Arrival>,
    tracker: Option<Tracker>,
    /// The episodes that have ended, and when that was found.
    ended: VecDeque<(Mono, Episode)>,
}

#[derive(Debug)]
struct Arrival {
    at: Now,
    reading: Reading,
}

impl Arrival {
    fn is_late(&self) -> bool {
        self.reading.time + LATE_MIN < self.at.wall
    }

    /// Whether the leader may miss either this reading or `next`, which arrived after it.
    fn is_skipped_with(&self, next: &Self) -> bool {
        next.at.mono <= self.at.mono + REPLACED_WITHIN || next.reading.time < self.reading.time
    }
}

impl Skipped {
    /// Takes the rules with limits. `is_changed` selects the episodes whose rule differs.
    pub(crate) fn set_rules(&mut self, now: Wall, rules: &[Checked], is_changed: impl Fn(&Episode) -> bool) {
        self.rules = rules.iter().filter(|rule| !rule.watches_groups()).cloned().collect();
        self.rules_since = now;
        self.longest_delay = self.rules.iter().map(Checked::delay).max().unwrap_or_default();
        self.drop_episodes(is_changed);
    }

    #[inline]
    pub(crate) fn on_own_readings(&mut self, now: Now, readings: &[(Channel, Reading)]) {
        let oldest = self.oldest(now.wall);
        for (channel, reading) in readings.iter().filter(|(_, it)| oldest <= it.time && it.check().is_ok()) {
            let reading = Reading { time: reading.time.min(now.wall), ..reading.clone() };
            self.arrived.push_back((channel.clone(), Arrival { at: now, reading }));
        }
    }

    /// The number of readings that wait for a tick.
    pub(super) fn len(&self) -> usize {
        self.arrived.len()
    }

    fn oldest(&self, now: Wall) -> Wall {
        now - AGE_MAX - self.longest_delay
    }

    pub(super) fn tick(&mut self, now: Now, inputs: &Inputs<'_>) {
        if self.rules.is_empty() {
            self.tracker = None;
            self.newest.clear();
        }
        let (in_order, overtaken) = self.select(now.wall, inputs);
        let mut ended = Vec::new();
        if !in_order.is_empty() {
            let tracker = self.tracker.get_or_insert_with(|| Tracker::new(inputs, Wall::default()));
            tracker.feed(inputs, &self.rules, &in_order);
            tracker.report_receded();
            ended.append(&mut tracker.fired);
        }
        if !overtaken.is_empty() {
            let mut tracker = Tracker::new(inputs, Wall::default());
            tracker.feed(inputs, &self.rules, &overtaken);
            tracker.report_open();
            ended.append(&mut tracker.fired);
        }
        self.ended.extend(ended.into_iter().map(|episode| (now.mono, episode)));

        let oldest = self.oldest(now.wall);
        self.tracker.iter_mut().for_each(|tracker| tracker.drop_open(|episode| episode.until < oldest));
        self.tracker.take_if(|tracker| tracker.open().next().is_none());
        // In a storm, one alarm stands for all subjects of its rule that have none of their own.
        let alarms = inputs.committed.alarms.iter();
        for overflow in alarms.filter(|alarm| alarm.is_on() && alarm.sight.cause == Some(Cause::Overflow)) {
            self.drop_episodes(|episode| episode.rule == overflow.rule);
        }
    }

    /// Takes the oldest ended episodes, while `is_due` accepts their detection time.
    pub(crate) fn take_ended(&mut self, is_due: impl Fn(Mono) -> bool) -> Vec<Episode> {
        let count = self.ended.partition_point(|(at, _)| is_due(*at));
        self.ended.drain(..count).map(|(_, episode)| episode).collect()
    }

    fn drop_episodes(&mut self, is_dropped: impl Fn(&Episode) -> bool) {
        self.ended.retain(|(_, episode)| !is_dropped(episode));
        self.tracker.iter_mut().for_each(|tracker| tracker.drop_open(&is_dropped));
    }

    /// Selects the arrived readings to evaluate, ordered by time for each sensor. Returns those that continue their
    /// sensor's series, and the recent ones that arrived out of order.
    fn select(&mut self, now: Wall, inputs: &Inputs<'_>) -> (Readings, Readings) {
        let mut in_order = Readings::new();
        let mut overtaken = Readings::new();
        if self.arrived.is_empty() || self.rules.is_empty() {
            self.arrived.clear();
            return (in_order, overtaken);
        }
        let mut by_channel: BTreeMap<Channel, Vec<Arrival>> = BTreeMap::new();
        for (channel, arrival) in self.arrived.drain(..) {
            by_channel.entry(channel).or_default().push(arrival);
        }
        let open = self.tracker.iter().flat_map(Tracker::open);
        let followed: BTreeSet<&str> = open.filter_map(|episode| episode.about.sensor.as_deref()).collect();
        for (channel, arrivals) in by_channel {
            let key = Key::new(inputs.me().clone(), channel);
            if !self.rules.iter().any(|rule| rule.watches_sensor(&inputs.params.region, &key, inputs.fusion)) {
                continue;
            }
            let keyed = |arrival: &Arrival| (key.clone(), arrival.reading.clone());
            let before = self.newest.get(&key.channel);
            // Readings older than the rules may be out of order, unless newer readings arrived with them.
            let has_newer = arrivals.iter().any(|it| self.rules_since <= it.reading.time);
            let unknown_until = if has_newer { Wall::default() } else { self.rules_since };
            let known_until = before.map_or(unknown_until, |it| it.reading.time);
            // After the clock was set back, no reading would be newer.
            let is_newer = |it: &Arrival| known_until <= it.reading.time || it.at.wall < known_until;
            let (mut newer, mut older): (Vec<_>, Vec<_>) = arrivals.into_iter().partition(is_newer);
            older.sort_by_key(|it| it.reading.time);
            overtaken.extend(older.iter().filter(|it| !it.is_late()).map(keyed));

            let replaced = before.filter(|before| newer.first().is_some_and(|next| before.is_skipped_with(next)));
            let is_evaluated = replaced.is_some()
                || newer.windows(2).any(|pair| pair[0].is_skipped_with(&pair[1]))
                || newer.iter().any(Arrival::is_late)
                || (!followed.is_empty() && followed.contains(key.to_string().as_str()));
            newer.sort_by_key(|it| it.reading.time);
            if is_evaluated {
                in_order.extend(replaced.into_iter().chain(&newer).map(keyed));
            }
            if let Some(newest) = newer.pop() {
                self.newest.insert(key.channel, newest);
            }
        }
        let oldest = self.oldest(now);
        self.newest.retain(|_, newest| oldest <= newest.reading.time);
        (in_order, overtaken)
    }
}
