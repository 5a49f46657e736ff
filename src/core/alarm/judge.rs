//! Alarms while time goes on: they wait, ring, and are over.
//!
//! Invariant: what cannot be told is never quiet. Only a value that is right again ends an alarm, or the rule's own end,
//! or somebody who has seen it when the thing is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::alarm::about::{About, Cause, Sight};
use crate::alarm::look::{Finding, Findings, Verdict};
use crate::alarm::post::AlarmConfig;
use crate::alarm::rule::Checked;
use crate::id::NodeId;
use crate::time::Wall;

/// Most alarms at a time. Others are counted.
pub const ALARMS_MAX: usize = 512;
/// An alarm that is over is kept for at most this long while somebody is still to be told.
pub const KEPT: Duration = Duration::from_secs(2 * 3600);

/// All alarms of a region, as its gateways have agreed on them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Alarms {
    /// The number of the last one that rang.
    pub last: u64,
    /// Those that wait or ring, and those whose end is still to be told.
    pub alarms: Vec<Alarm>,
    /// What gateways say of alarms. Their rules count as long as they are not forgotten.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub said: BTreeMap<NodeId, AlarmConfig>,
    /// Things that are wrong beside these, and have no room.
    #[serde(skip_serializing_if = "is_zero")]
    pub omitted: u64,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// One alarm.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Alarm {
    /// The name of its rule.
    pub rule: String,
    /// What it is about.
    pub about: About,
    /// Whether it waits, rings or is over.
    pub state: State,
    /// Since when something is wrong.
    pub since: Wall,
    /// What was last known.
    pub sight: Sight,
    /// Its number, from when it rings.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub number: Option<u64>,
    /// When it began to ring.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rang: Option<Wall>,
    /// When it was over.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub over: Option<Wall>,
    /// When somebody said that he has seen it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seen: Option<Wall>,
    /// Number of its newest message. It has one when it begins to ring, for each repetition, and when it is over.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub news: u64,
    /// When that message became due.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub news_at: Option<Wall>,
    /// Who is told, by the names of `[[send]]`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub told: BTreeMap<String, Delivery>,
}

/// What somebody was told of an alarm.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delivery {
    /// The gateway that sends the message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub by: Option<NodeId>,
    /// The last message that is done with.
    #[serde(skip_serializing_if = "is_zero")]
    pub news: u64,
    /// When it was sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub at: Option<Wall>,
    /// Why it could not be sent.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
}

/// The state of an alarm. One that is quiet is not there.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schemars", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum State {
    /// Something is wrong, and not for long enough.
    Waiting,
    /// It rings.
    Ringing,
    /// All is well again, and somebody is still to be told.
    Over,
    /// Something that a newer version knows.
    #[serde(other)]
    Unknown,
}

impl Alarm {
    fn begin(rule: &Checked, about: About, finding: &Finding, now: Wall) -> Self {
        Self {
            rule: rule.rule().name.clone(),
            about,
            state: State::Waiting,
            since: finding.since.unwrap_or(now).min(now),
            sight: finding.sight.clone(),
            number: None,
            rang: None,
            over: None,
            seen: None,
            news: 0,
            news_at: None,
            told: BTreeMap::new(),
        }
    }

    /// Whether something is wrong: it waits or rings.
    pub fn is_on(&self) -> bool {
        matches!(self.state, State::Waiting | State::Ringing)
    }

    fn tell(&mut self, now: Wall) {
        (self.news, self.news_at) = (self.news + 1, Some(now));
    }
}

impl Alarms {
    /// Goes on to `now`, when the rules have found this.
    pub fn judge(&mut self, rules: &[Checked], mut found: Findings, now: Wall) {
        let places: BTreeMap<&str, usize> =
            rules.iter().enumerate().map(|(at, rule)| (rule.rule().name.as_str(), at)).collect();
        let finding: BTreeSet<usize> = found.keys().map(|(at, _)| *at).collect();
        let on = self.alarms.iter().filter(|alarm| alarm.is_on());
        let ringing: BTreeSet<usize> = on.filter_map(|alarm| places.get(alarm.rule.as_str()).copied()).collect();
        for (at, rule) in rules.iter().enumerate().filter(|(at, _)| !finding.contains(at) && !ringing.contains(at)) {
            // It names one thing, and there is no such thing.
            found.extend(rule.one().map(|about| ((at, about), unknown(Sight::default()))));
        }
        let last = &mut self.last;
        self.alarms.retain_mut(|alarm| {
            if !alarm.is_on() {
                let is_told = alarm.told.values().all(|told| told.news >= alarm.news);
                return !is_told && alarm.over.is_some_and(|over| now < over + KEPT);
            }
            let Some(at) = places.get(alarm.rule.as_str()).copied() else {
                // Nobody asks for it any more.
                return end(alarm, now);
            };
            let is_found = finding.contains(&at) && rules[at].one().as_ref() == Some(&alarm.about);
            match found.remove(&(at, alarm.about.clone())) {
                Some(finding) => step(alarm, &rules[at], finding, now, last),
                // What was missing is there, and has a finding of its own; or it is gone, and somebody knows.
                None if is_found || alarm.seen.is_some() => end(alarm, now),
                None => step(alarm, &rules[at], unknown(alarm.sight.clone()), now, last),
            }
        });
        self.omitted = 0;
        for ((at, about), finding) in found.into_iter().filter(|(_, finding)| finding.verdict == Verdict::Wrong) {
            if self.alarms.len() >= ALARMS_MAX {
                self.omitted += 1;
                continue;
            }
            let mut alarm = Alarm::begin(&rules[at], about, &finding, now);
            step(&mut alarm, &rules[at], finding, now, &mut self.last);
            self.alarms.push(alarm);
        }
    }

    /// Somebody has seen the alarm with this number. Returns false if none rings with it.
    pub fn see(&mut self, number: u64, now: Wall) -> bool {
        let ringing = self.alarms.iter_mut().find(|alarm| alarm.number == Some(number) && alarm.is_on());
        ringing.map(|alarm| alarm.seen.get_or_insert(now)).is_some()
    }
}

/// Takes an alarm that is on one step further. Returns false if nothing is left of it.
fn step(alarm: &mut Alarm, rule: &Checked, finding: Finding, now: Wall, last: &mut u64) -> bool {
    let is_ringing = alarm.state == State::Ringing;
    match finding.verdict {
        Verdict::Right => {
            alarm.sight = finding.sight;
            return end(alarm, now);
        }
        Verdict::Between if !is_ringing => return false,
        Verdict::Between => {
            // It still rings for what was wrong.
            let (cause, limit) = (alarm.sight.cause, alarm.sight.limit);
            alarm.sight = Sight { cause, limit, ..finding.sight };
        }
        Verdict::Wrong => alarm.sight = finding.sight,
    }
    if !is_ringing && alarm.since + rule.delay() <= now {
        *last += 1;
        (alarm.state, alarm.number, alarm.rang) = (State::Ringing, Some(*last), Some(now));
        alarm.tell(now);
    }
    let repeat = rule.rule().repeat_ms.filter(|_| is_ringing && alarm.seen.is_none()).map(Duration::from_millis);
    if repeat.is_some_and(|repeat| alarm.news_at.is_none_or(|at| at + repeat <= now)) {
        alarm.tell(now);
    }
    true
}

/// Ends an alarm. One that has never rung leaves nothing.
fn end(alarm: &mut Alarm, now: Wall) -> bool {
    if alarm.state == State::Waiting {
        return false;
    }
    (alarm.state, alarm.over) = (State::Over, Some(now));
    alarm.tell(now);
    true
}

fn unknown(sight: Sight) -> Finding {
    let cause = sight.cause.filter(|cause| matches!(cause, Cause::Silent | Cause::Lost)).unwrap_or(Cause::CannotTell);
    let sight = Sight { cause: Some(cause), unit: sight.unit, ..Sight::default() };
    Finding { verdict: Verdict::Wrong, sight, since: None }
}

#[cfg(test)]
mod tests;
