//! Holds back the messages about a value that crosses its limit again and again. Alarms still begin and end with every
//! crossing.
//!
//! A subject's fourth all-clear in an hour waits, and so do the alarms that follow it. When the all-clear is sent, it
//! says how many of those alarms have ended meanwhile. Messages about the past are counted apart, and merged in the
//! same way.
//!
//! Invariants: an alarm is never held back from a receiver whose last message about its subject was an all-clear. A hold
//! ends once its alarms have rung unattended for 15 minutes in total, or for the rule's `repeat` or `escalate_after`.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::data::alarm::about::{About, Detail, Observation, is_switch_value};
use crate::data::alarm::finding::Findings;
use crate::data::alarm::rule::{CheckedRule, Rule, position_of};
use crate::data::alarm::selection::Aliases;
use crate::data::alarm::state::{ALARMS_MAX, Alarm, Alarms, Ending, State, is_zero};
use sensorctl_values::time::Wall;

/// Messages are held back once this many alarms have ended within [`WINDOW`].
pub(super) const ENDS_MAX: usize = 4;
const WINDOW: Duration = Duration::from_secs(3600);
/// A message waits until the value has been good for this long, or alarms have rung for as long.
pub(super) const HOLD: Duration = Duration::from_secs(15 * 60);
/// A value is clearly worse than another if it is more than this many times as far beyond the limit.
const WORSE_FACTOR: f64 = 2.0;

/// A rule and its subject.
pub(crate) type Subject = (String, About);

/// The recent messages about one subject.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Flapping {
    /// The times of the subject's last all-clears. `past` has the times of its messages about the past since the last
    /// all-clear.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    all_clears: Vec<Wall>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    past: Vec<Wall>,
    /// How far the last value that was sent is beyond the limit.
    #[serde(skip_serializing_if = "Option::is_none")]
    sent_excess: Option<f64>,
    /// The alarms that have ended while they were held.
    #[serde(skip_serializing_if = "Option::is_none")]
    unsent: Option<UnsentAlarms>,
    /// How long the held alarms have rung, neither acknowledged nor silenced, and up to when that is counted.
    #[serde(skip_serializing_if = "is_zero")]
    rung_ms: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    counted_until: Option<Wall>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
struct UnsentAlarms {
    count: u64,
    worst: Observation,
}

/// The state before an evaluation is applied, to find afterwards which alarms have fired or ended.
pub(crate) struct Baseline {
    last: u64,
    firing: BTreeSet<u64>,
    /// For groups whose sensors contradict each other: how far the worst of them is beyond the limit.
    excesses: BTreeMap<Subject, f64>,
    /// For sensors that several gateways read: the one name under which the alarms of all their names are counted.
    shared_names: BTreeMap<About, About>,
    /// The groups of doors, leak sensors and the like.
    switch_groups: BTreeSet<About>,
}

impl Baseline {
    pub(crate) fn new(alarms: &Alarms, rules: &[CheckedRule], found: &Findings, aliases: &Aliases) -> Self {
        let firing = alarms.alarms.iter().filter(|alarm| alarm.is_firing());
        let mut excesses = BTreeMap::new();
        let mut switch_groups = BTreeSet::new();
        for ((index, about), finding) in found {
            if let Some(excess) = finding.worst_excess {
                excesses.insert((rules[*index].rule().name.clone(), about.clone()), excess);
            }
            if finding.has_only_switches {
                switch_groups.insert(about.clone());
            }
        }

        let first_names = aliases.iter().filter_map(|(name, all)| Some((name.clone(), all.iter().min()?.clone())));
        let shared_names = first_names.collect();
        let firing = firing.filter_map(|alarm| alarm.number).collect();
        Self { last: alarms.last, firing, excesses, shared_names, switch_groups }
    }

    fn subject(&self, alarm: &Alarm) -> Subject {
        (alarm.rule.clone(), self.shared_names.get(&alarm.about).unwrap_or(&alarm.about).clone())
    }

    fn has_just_fired(&self, alarm: &Alarm) -> bool {
        alarm.is_numbered_above(self.last)
    }

    fn has_just_ended(&self, alarm: &Alarm) -> bool {
        let was_firing = alarm.number.is_some_and(|number| self.firing.contains(&number));
        alarm.state == State::Over && (was_firing || self.has_just_fired(alarm))
    }

    fn excess(&self, alarm: &Alarm) -> Option<f64> {
        alarm.violation().excess().or_else(|| self.excesses.get(&(alarm.rule.clone(), alarm.about.clone())).copied())
    }

    /// Whether an ended alarm is about a door, a leak or another sensor that shows only 0 and 1, or about a group of
    /// such sensors.
    fn is_switch(&self, alarm: &Alarm) -> bool {
        let mut values =
            [&alarm.observation, alarm.violation()].into_iter().filter_map(|observation| observation.value);
        self.switch_groups.contains(&alarm.about) || values.all(is_switch_value)
    }
}

impl Alarms {
    /// Decides which messages wait, after an evaluation was applied. The rules are sorted by name.
    pub(crate) fn hold_flapping(&mut self, rules: &[CheckedRule], before: &Baseline, now: Wall) {
        let mut subjects: BTreeMap<Subject, Flapping> = self.flapping.drain(..).collect();
        let mut by_subject = BTreeMap::<Subject, Vec<&mut Alarm>>::new();
        for alarm in &mut self.alarms {
            by_subject.entry(before.subject(alarm)).or_default().push(alarm);
        }

        for (subject, alarms) in by_subject {
            let rule = position_of(rules, &subject.0).map(|index| &rules[index]);
            let (mut past, mut present): (Vec<_>, Vec<_>) =
                alarms.into_iter().partition(|alarm| alarm.ended == Some(Ending::Past));
            let flapping = subjects.entry(subject).or_default();
            if rule.is_some_and(CheckedRule::has_limit) {
                flapping.count_all_clears(&mut present, before, now);
            }
            flapping.hold_present(&mut present, rule.map(CheckedRule::rule), before, now);
            flapping.hold_past(&mut past, before, now);
        }

        subjects.retain(|_, flapping| flapping.is_recent(now));
        self.flapping = subjects.into_iter().take(ALARMS_MAX).collect();
    }
}

impl Flapping {
    fn is_recent(&self, now: Wall) -> bool {
        self.all_clears.iter().chain(&self.past).any(|time| is_within(*time, WINDOW, now))
    }

    fn is_clearly_worse(&self, excess: Option<f64>) -> bool {
        excess.zip(self.sent_excess).is_some_and(|(excess, sent)| excess > WORSE_FACTOR * sent)
    }

    /// Marks the all-clears that are to wait.
    fn count_all_clears(&mut self, alarms: &mut [&mut Alarm], before: &Baseline, now: Wall) {
        for alarm in alarms {
            if before.has_just_ended(alarm) && alarm.ended.is_none() && !before.is_switch(alarm) {
                alarm.is_end_held = count(&mut self.all_clears, now);
                self.past.clear();
            }
        }
    }

    /// Holds or releases the messages of a subject's alarms, which are in the order of their starts.
    fn hold_present(&mut self, alarms: &mut [&mut Alarm], rule: Option<&Rule>, before: &Baseline, now: Wall) {
        let waiting = alarms.iter().position(|alarm| alarm.is_end_held && alarm.state == State::Over);
        let (earlier, rest) = alarms.split_at_mut(waiting.unwrap_or(alarms.len()));
        for alarm in earlier {
            self.release(alarm, before);
        }

        // `first` is the alarm whose all-clear waits.
        let [first, later @ ..] = rest else {
            self.take_rung();
            return;
        };
        if before.has_just_fired(first) || self.sent_excess.is_none() {
            self.sent_excess = before.excess(first);
        }
        first.held = first.unsent().map(|(to, _)| to.clone()).collect();

        // The held alarms are dropped when they end, so `first` keeps an acknowledgement that was given during the hold.
        first.seen = first.seen.or(later.iter().find_map(|alarm| alarm.seen));

        self.count_rung(later, before, now);
        let urgent = later.iter().position(|alarm| self.is_urgent(alarm, first, rule, before, now));
        let (unsent, released) = later.split_at_mut(urgent.unwrap_or(later.len()));
        for alarm in unsent.iter_mut() {
            self.hold_behind(first, alarm, before);
        }

        let is_settled = !unsent.iter().any(|alarm| alarm.is_on())
            && first.ended_at.is_none_or(|ended_at| !is_within(ended_at, HOLD, now));
        if urgent.is_some() {
            first.ended = Some(Ending::Replaced);
        } else if !is_settled {
            return;
        }

        // Receivers that have answered their last message get the whole `escalate_after` for the next one.
        let rung = self.take_rung();
        let unanswered = if first.seen.is_some() { Duration::ZERO } else { rung };
        let has_held = !first.held.is_empty();
        first.is_end_held = false;
        first.held.clear();
        if let Some(unsent) = self.unsent.take() {
            let left_out = first.observation.left_out().map(|probes| format!("{probes}; ")).unwrap_or_default();
            first.observation.detail = Some((left_out + &unsent.describe()).into());
        }
        for alarm in released {
            // The acknowledgement covered the flapping value, and not a clearly worse one.
            if !alarm.held.is_empty() && self.is_clearly_worse(before.excess(alarm)) {
                alarm.seen = None;
            }
            if has_held && alarm.is_firing() {
                let delay = rule.and_then(|rule| rule.escalate_after_ms).map(Duration::from_millis);
                alarm.escalates = delay.map(|delay| now + delay.saturating_sub(unanswered));
            }
            self.release(alarm, before);
        }
    }

    /// Adds the time for which held alarms have rung since the last evaluation.
    fn count_rung(&mut self, held: &[&mut Alarm], before: &Baseline, now: Wall) {
        let counted_until = self.counted_until;
        for alarm in held.iter().filter(|alarm| alarm.is_firing() || before.has_just_ended(alarm)) {
            self.counted_until = Some(now);
            let is_unattended = alarm.seen.is_none() && !alarm.silenced;
            if is_unattended && let Some(from) = alarm.rang.max(counted_until) {
                let rung_ms = alarm.ended_at.unwrap_or(now).millis_after(from).max(0).unsigned_abs();
                self.rung_ms = self.rung_ms.saturating_add(rung_ms);
            }
        }
    }

    /// Returns how long the held alarms have rung, and resets the count.
    fn take_rung(&mut self) -> Duration {
        self.counted_until = None;
        Duration::from_millis(std::mem::take(&mut self.rung_ms))
    }

    /// Whether the held alarms have together rung for as long as one may go unsent, unrepeated or unescalated.
    fn has_rung_too_long(&self, rule: Option<&Rule>) -> bool {
        let timers = rule.into_iter().flat_map(|rule| [rule.repeat_ms, rule.escalate_after_ms]).flatten();
        let bound = timers.map(Duration::from_millis).fold(HOLD, Duration::min);
        Duration::from_millis(self.rung_ms) >= bound
    }

    /// Lets an alarm be sent, and notes its value if receivers get that now.
    fn release(&mut self, alarm: &mut Alarm, before: &Baseline) {
        let was_held = alarm.is_firing() && !alarm.held.is_empty();
        if was_held || before.has_just_fired(alarm) {
            self.sent_excess = before.excess(alarm);
        }
        alarm.held.clear();
    }

    /// Whether an alarm must not wait behind the all-clear of `first`.
    fn is_urgent(&self, alarm: &Alarm, first: &Alarm, rule: Option<&Rule>, before: &Baseline, now: Wall) -> bool {
        // Nobody is notified of a silenced alarm, so it cannot replace `first`: the receivers would never get an all-clear.
        if alarm.silenced && alarm.ended.is_none() {
            return false;
        }

        let is_other = !alarm.has_cause_of(first) || self.is_clearly_worse(before.excess(alarm));
        match alarm.state {
            State::Waiting => false,
            State::Ringing => {
                let has_lasted = alarm.rang.is_none_or(|rang| !is_within(rang, HOLD, now));
                is_other || alarm.revision > 1 || has_lasted || self.has_rung_too_long(rule)
            }
            State::Over | State::Unknown => before.has_just_ended(alarm) && (is_other || alarm.ended.is_some()),
        }
    }

    /// Holds an alarm for the receivers that wait for the all-clear of `first`. Its end becomes part of that all-clear.
    fn hold_behind(&mut self, first: &mut Alarm, alarm: &mut Alarm, before: &Baseline) {
        alarm.held.clone_from(&first.held);
        if alarm.is_on() {
            return;
        }
        alarm.is_end_held = false;
        alarm.held.clear();
        alarm.deliveries.retain(|to, delivery| delivery.is_known() || !first.held.contains(to));

        if before.has_just_ended(alarm) {
            first.ended_at = first.ended_at.max(alarm.ended_at);
            first.observation = alarm.observation.clone();
            let unsent = self.unsent.get_or_insert_default();
            unsent.count += 1;
            if alarm.violation().is_worse_than(&unsent.worst) {
                unsent.worst = alarm.violation().clone();
            }
        }
    }

    /// Holds back the fourth and later messages about the past. Further messages with the same cause are merged into
    /// the one that waits.
    fn hold_past(&mut self, alarms: &mut [&mut Alarm], before: &Baseline, now: Wall) {
        for alarm in alarms.iter_mut().filter(|alarm| alarm.is_end_held) {
            if self.past.is_empty() || alarm.revision_at.is_none_or(|due| !is_within(due, HOLD, now)) {
                alarm.is_end_held = false;
                alarm.held.clear();
            }
        }

        for index in 0..alarms.len() {
            let (earlier, [alarm, ..]) = alarms.split_at_mut(index) else { continue };
            if !before.has_just_fired(alarm) || !alarm.observation.is_beyond_limit() || before.is_switch(alarm) {
                continue;
            }

            let waiting = earlier
                .iter_mut()
                .find(|earlier| earlier.is_end_held && earlier.observation.cause == alarm.observation.cause);
            if !count(&mut self.past, now) || self.is_clearly_worse(alarm.observation.excess()) {
                self.sent_excess = alarm.observation.excess();
            } else if let Some(waiting) = waiting {
                merge_past(waiting, alarm);
            } else {
                alarm.held = alarm.deliveries.keys().cloned().collect();
                alarm.is_end_held = !alarm.held.is_empty();
            }
        }
    }
}

impl UnsentAlarms {
    fn describe(&self) -> String {
        let alarms = if self.count == 1 {
            "1 further alarm was".to_owned()
        } else {
            format!("{} further alarms were", self.count)
        };
        let Some(value) = self.worst.value else { return format!("{alarms} held back") };
        // Single precision hides the rounding errors of a calibration.
        let worst = format!("{} {}", value as f32, self.worst.unit.as_deref().unwrap_or_default());
        format!("{alarms} held back, the worst with {}", worst.trim_end())
    }
}

fn merge_past(waiting: &mut Alarm, alarm: &mut Alarm) {
    waiting.since = waiting.since.min(alarm.since);
    waiting.ended_at = waiting.ended_at.max(alarm.ended_at);
    if alarm.observation.is_worse_than(&waiting.observation) {
        waiting.observation = alarm.observation.clone();
    }
    waiting.observation.detail = Some(Detail::SeveralTimes);
    alarm.deliveries.retain(|to, _| !waiting.held.contains(to));
}

/// Adds an end to the recent ones. Returns true if the window now has [`ENDS_MAX`] ends.
fn count(times: &mut Vec<Wall>, now: Wall) -> bool {
    times.retain(|time| is_within(*time, WINDOW, now));
    times.push(now);
    times.drain(..times.len().saturating_sub(ENDS_MAX));
    times.len() == ENDS_MAX
}

/// Whether a time is near `now`. One far ahead is from a wrong clock, and must not hold anything.
fn is_within(time: Wall, length: Duration, now: Wall) -> bool {
    Duration::from_millis(now.millis_after(time).unsigned_abs()) < length
}
