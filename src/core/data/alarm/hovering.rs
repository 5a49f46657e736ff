//! Holds back the messages about a value that hovers at its limit. Alarms still begin and end with every crossing.
//!
//! The all-clear of a subject's second alarm near its limit waits, and so do further such alarms. Those that end
//! meanwhile are not sent.
//!
//! Invariant: an alarm is held back only from receivers for which an earlier one about its subject has not ended.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::alarm::about::{About, Sight};
use crate::alarm::judge::{ALARMS_MAX, Alarm, Alarms, Ending, State};
use crate::alarm::look::{Finding, Findings, Verdict};
use crate::alarm::rule::Checked;
use crate::fusion::units::Conversion;
use crate::time::Wall;
use crate::vec_map::VecSet;

/// An all-clear waits for as long as its subject has hovered, within these bounds. An alarm waits for the lower one.
const HOLD_MIN: Duration = Duration::from_secs(15 * 60);
const HOLD_MAX: Duration = Duration::from_secs(3600);

/// A rule and its subject.
pub(crate) type Subject = (String, About);

/// The period in which a subject has had alarms near its limit.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Hover {
    since: Wall,
    until: Wall,
    /// When the last such alarm about the past was sent.
    past: Option<Wall>,
}

/// Whether a value is at most 1 K beyond a limit, or 5 % if it is no temperature, or less than twice that within it.
/// Both states of a door never are.
pub(super) fn is_near(observation: &Sight, limit: Option<f64>) -> bool {
    let Some((value, limit)) = observation.value.zip(limit) else { return false };
    let distance = (value - limit).abs();
    let margins = match Conversion::between(observation.unit.as_deref(), "°C") {
        Ok(conversion) => conversion.sigma(distance),
        Err(_) if limit == 0.0 => distance / 0.5,
        Err(_) => distance / (0.05 * limit.abs()),
    };
    if observation.is_beyond_limit() { margins <= 1.0 } else { margins < 2.0 }
}

impl Alarms {
    /// The findings about the subjects that hover, or may begin to.
    pub(crate) fn near_limits(&self, rules: &[Checked], found: &Findings) -> BTreeMap<Subject, Finding> {
        let hovering: VecSet<&About> = self.hovering.iter().map(|((_, about), _)| about).collect();
        let mut near = BTreeMap::new();
        for ((at, about), finding) in found {
            for name in finding.aliases.iter().chain([about]) {
                if (finding.is_marginal && finding.verdict == Verdict::Wrong) || hovering.contains(name) {
                    near.insert((rules[*at].rule().name.clone(), name.clone()), finding.clone());
                }
            }
        }
        near
    }

    /// Decides which messages wait. The alarms with a number above `after` have just fired.
    pub(crate) fn hold_hovering(&mut self, near: &BTreeMap<Subject, Finding>, after: u64, now: Wall) {
        let mut hovers: BTreeMap<_, _> = self.hovering.drain(..).filter(|(_, it)| now < it.until + HOLD_MAX).collect();
        let mut by_subject = BTreeMap::<Subject, Vec<&mut Alarm>>::new();
        for alarm in &mut self.alarms {
            let subject = (alarm.rule.clone(), alarm.about.clone());
            let sight = alarm.violation();
            let is_marginal = match sight.value {
                Some(_) => is_near(sight, sight.limit),
                None => near.get(&subject).is_some_and(|finding| finding.is_marginal),
            };
            if is_marginal && alarm.number > Some(after) {
                alarm.hovers = hovers.contains_key(&subject);
                let hover = hovers.entry(subject.clone()).or_insert(Hover { since: now, until: now, past: None });
                hover.until = now;
                if alarm.ended == Some(Ending::Past) && alarm.over < Some(alarm.since + HOLD_MIN) {
                    match hover.past {
                        Some(sent) if now < sent + HOLD_MAX => alarm.told.clear(),
                        _ => hover.past = Some(now),
                    }
                }
            }
            alarm.hovers &= alarm.ended.is_none() && (is_marginal || !alarm.is_on());
            if alarm.ended != Some(Ending::Past) {
                by_subject.entry(subject).or_default().push(alarm);
            }
        }
        for (subject, mut alarms) in by_subject {
            hold(&mut alarms, hovers.get(&subject), near.get(&subject), now);
        }
        self.hovering = hovers.into_iter().take(ALARMS_MAX).collect();
    }
}

/// Holds or releases the messages of one subject's alarms, which are in the order of their starts.
fn hold(alarms: &mut [&mut Alarm], hover: Option<&Hover>, finding: Option<&Finding>, now: Wall) {
    let first = alarms.iter().position(|alarm| alarm.hovers && alarm.state == State::Over);
    let Some([first, later @ ..]) = first.map(|at| &mut alarms[at..]) else {
        return alarms.iter_mut().for_each(|alarm| alarm.held.clear());
    };
    let cause = first.violation().cause;
    let is_like = |alarm: &Alarm| alarm.hovers && alarm.violation().cause == cause;
    let is_urgent = |alarm: &Alarm| match alarm.state {
        State::Waiting => false,
        State::Ringing => !is_like(alarm) || alarm.news > 1 || alarm.rang <= Some(now - HOLD_MIN),
        _ => !is_like(alarm),
    };
    for alarm in later.iter_mut().filter(|alarm| alarm.state == State::Over && is_like(alarm)) {
        alarm.told.retain(|to, delivery| delivery.is_known() || !first.held.contains(to));
        first.over = first.over.max(alarm.over);
    }
    let goes_on = hover.is_some_and(|hover| {
        let hovered = Duration::from_millis(hover.until.millis_after(hover.since).unsigned_abs());
        later.iter().any(|alarm| alarm.is_on()) || Some(now - hovered.clamp(HOLD_MIN, HOLD_MAX)) < first.over
    });
    let is_replaced = later.iter().any(|alarm| is_urgent(alarm));
    first.hovers = goes_on && !is_replaced && finding.is_some_and(|it| it.is_marginal || it.verdict != Verdict::Right);
    if is_replaced {
        first.ended = Some(Ending::Replaced);
    } else if !first.hovers
        && let Some(good) = finding.filter(|finding| finding.verdict == Verdict::Right)
    {
        first.sight = Sight { limit: first.sight.limit, ..good.sight.clone() };
    }
    let owed = first.told.iter().filter(|(_, delivery)| delivery.news < first.news).map(|(to, _)| to.clone());
    first.held = if first.hovers { owed.collect() } else { [].into() };
    for alarm in later {
        if !alarm.held.is_empty() && !alarm.hovers {
            // Only a value near the limit was acknowledged.
            alarm.seen = None;
        }
        alarm.held.clone_from(&first.held);
    }
}
