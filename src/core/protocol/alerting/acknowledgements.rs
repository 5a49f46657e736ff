//! `@seen`: the acknowledgements that this gateway has taken without a leader (W15).
//!
//! Every gateway that evaluates applies them at each step, so the order in which they arrive does not matter.
//!
//! Invariant: an acknowledgement covers only the alarm that somebody saw, and stays until a committed document has it
//! or that alarm has ended.

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::alarm::about::{About, Cause};
use crate::alarm::judge::{Alarm, Alarms, State};
use crate::alerting::branch::HANDOVER;
use crate::alerting::{Fact, Inputs, Leadership};
use crate::state::entry::{VALUE_BYTES_MAX, Value};
use crate::system;
use crate::time::{Mono, Now, Wall};

/// A leader has this long to take up an acknowledged alarm, which may first have to be resumed (W13).
const KEPT_FOR: Duration = Duration::from_secs(60);
/// Room for the field `until` of each acknowledgement.
const UNTIL_BYTES: usize = 32;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Acknowledgement {
    rule: String,
    about: About,
    cause: Option<Cause>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    episode: Option<u64>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    problems: BTreeSet<u32>,
    at: Wall,
    /// An alarm that begins later is another one. `None` while its writer still watches the condition.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    until: Option<Wall>,
}

impl Acknowledgement {
    /// Whether it is for this alarm. `is_watched` says whether its writer runs.
    fn covers(&self, alarm: &Alarm, is_watched: bool) -> bool {
        let is_same = match self.episode.zip(alarm.episode) {
            Some((ours, theirs)) => ours == theirs,
            None => self.until.map_or(is_watched || alarm.since <= self.at, |until| alarm.since <= until),
        };
        alarm.is_on()
            && (&self.rule, &self.about, self.cause) == (&alarm.rule, &alarm.about, alarm.sight.cause)
            && alarm.problems.is_subset(&self.problems)
            && is_same
    }
}

#[derive(Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Acknowledgements {
    seen: Vec<Acknowledgement>,
    #[serde(skip)]
    led_since: Option<Mono>,
}

impl system::SystemChannel for Acknowledgements {
    const NAME: &'static str = system::SEEN;
}

impl Acknowledgements {
    /// Restores those from before this start. Nobody has watched their conditions meanwhile.
    pub(super) fn recall(&mut self, earlier: Self) {
        for it in earlier.seen.into_iter().map(|it| Acknowledgement { until: it.until.or(Some(it.at)), ..it }) {
            if !self.seen.contains(&it) {
                self.seen.push(it);
            }
        }
    }

    /// Acknowledges an alarm. Returns false if there is no room.
    pub(super) fn add(&mut self, alarm: &Alarm, now: Wall, facts: &mut Vec<Fact>) -> bool {
        let Alarm { rule, about, sight, episode, problems, .. } = alarm.clone();
        self.seen.retain(|it| (&it.rule, &it.about) != (&rule, &about));
        self.seen.push(Acknowledgement { rule, about, cause: sight.cause, episode, problems, at: now, until: None });
        let value = Value::of(self);
        if value.as_str().len() + self.seen.len() * UNTIL_BYTES > VALUE_BYTES_MAX {
            self.seen.pop();
            return false;
        }
        facts.push(Fact::Publish { channel: system::SEEN, value });
        true
    }

    /// Drops those that are done. `unconfirmed` are this gateway's alarms while it evaluates without a leader.
    pub(super) fn tick(&mut self, now: Now, inputs: &Inputs<'_>, unconfirmed: Option<&Alarms>, facts: &mut Vec<Fact>) {
        if inputs.leadership == Leadership::None {
            self.led_since = None;
            let is_on = |it: &Acknowledgement, all: &Alarms| all.alarms.iter().any(|alarm| it.covers(alarm, true));
            self.seen.retain(|it| it.until.is_some() || unconfirmed.is_none_or(|alarms| is_on(it, alarms)));
        } else {
            let is_early = now.mono < *self.led_since.get_or_insert(now.mono) + KEPT_FOR;
            self.seen.retain_mut(|it| {
                it.until.get_or_insert(now.wall + HANDOVER);
                let agreed = inputs.committed.alarms.iter().find(|alarm| it.covers(alarm, true));
                agreed.map_or(is_early, |alarm| alarm.seen < Some(it.at))
            });
        }
        inputs.publish_if_changed(&Self { seen: self.seen.clone(), led_since: None }, facts);
    }
}

/// Applies the acknowledgements of the region's gateways. Those of an outpost do not count.
pub(super) fn apply(inputs: &Inputs<'_>, alarms: &mut Alarms, now: Wall) {
    for (node, listed) in inputs.replica.system_values::<Acknowledgements>() {
        if listed.seen.is_empty() || inputs.cluster.is_remote(node) || inputs.roster.outposts().any(|it| it == node) {
            continue;
        }
        let rules = alarms.rules();
        for it in listed.seen {
            let valid_ms =
                rules.iter().find(|rule| rule.rule().name == it.rule).and_then(|rule| rule.rule().seen_for_ms);
            let has_expired = valid_ms.is_some_and(|ms| it.at + Duration::from_millis(ms) <= now);
            let mut firing = alarms.alarms.iter_mut().filter(|alarm| alarm.state == State::Ringing && !has_expired);
            if let Some(alarm) = firing.find(|alarm| it.covers(alarm, inputs.is_alive(node))) {
                alarm.seen = alarm.seen.max(Some(it.at));
            }
        }
    }
}
