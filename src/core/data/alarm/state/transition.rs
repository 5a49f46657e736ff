//! The transitions of one alarm: when it fires, is sent again, and ends.

use std::time::Duration;

use crate::data::alarm::about::{Cause, Observation};
use crate::data::alarm::finding::{Finding, Verdict};
use crate::data::alarm::gap;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::{Alarm, Delivery, Ending, State};
use sensorctl_values::time::Wall;

/// The evaluator waits this much longer than `for` until it fires an alarm that the sensor's gateway should have listed.
const FINDER_GRACE: Duration = Duration::from_secs(10);

/// The state that follows a verdict: the only place where `for` and `until` take effect. `due` is when the condition
/// will have lasted long enough. `None` if the condition ends before that.
pub(crate) fn next_state(state: State, verdict: Verdict, due: Wall, now: Wall) -> Option<State> {
    match (state, verdict) {
        (State::Waiting, Verdict::Right | Verdict::Between) => None,
        (State::Waiting, Verdict::Wrong) if due <= now => Some(State::Ringing),
        (State::Ringing, Verdict::Right) => Some(State::Over),
        _ => Some(state),
    }
}

/// Advances an active alarm by one step. Returns false if it is to be dropped.
pub(super) fn step(alarm: &mut Alarm, rule: &CheckedRule, mut finding: Finding, now: Wall, last: &mut u64) -> bool {
    let was_firing = alarm.is_firing();
    if !was_firing && finding.verdict == Verdict::Wrong && finding.is_held_back(now) {
        // An excursion that had begun when its readings stopped still fires in time.
        let has_crossed_limit = alarm.was_beyond_limit || alarm.observation.is_beyond_limit();
        if !has_crossed_limit || finding.observation.is_beyond_limit() {
            return false;
        }
        finding.held_until = Some(now);
    }
    if !was_firing {
        alarm.severity = rule.rule().severity;
        // The start may have been recorded by a clock that was ahead.
        alarm.since = alarm.since.min(now);
    }
    // A clock that was ahead must not keep the alarm from resolving.
    alarm.evidence = alarm.evidence.min(Some(now));
    let fault_since = alarm.new_fault.take().unwrap_or(if was_firing { now } else { Wall::default() });
    alarm.new_fault = finding.failed_member.and(Some(fault_since));

    if was_firing && finding.verdict == Verdict::Right && alarm.observation.value.is_some() {
        if finding.is_held {
            alarm.observation.mark_outdated(finding.observation.detail.as_deref());
        } else if is_too_old(alarm, &finding) {
            let why = "a good value is from a broker's queue or a bridge's cache, and may be too old";
            alarm.observation.mark_outdated(Some(why));
        }
    }

    // A good value that may be from a cache may also be true. An acknowledgement then must not cover the next violation.
    if alarm.seen.is_some() && alarm.is_good(&finding) && alarm.is_older_than_cache(&finding) {
        alarm.interrupted = finding.cached.map(|cached| cached.since);
    }

    let verdict = trusted_verdict(alarm, rule, &finding, fault_since, now);
    let grace = if finding.has_finder { FINDER_GRACE } else { Duration::ZERO };
    let mut due = due(alarm.since, rule, &finding, now) + grace;
    if !was_firing && let Some(lost) = value_lost_at(alarm, &finding, now) {
        due = due.max(lost + retry_grace(rule, &finding));
    }
    let Some(next) = next_state(alarm.state, verdict, due, now) else { return false };

    // A loss is no reading. If nobody records it, the readings from before it may end the alarm.
    let evidence = if finding.held_until.is_none() { finding.evidence } else { None };
    match verdict {
        Verdict::Unknown => {}
        Verdict::Right => {
            debug_assert!(!alarm.is_newer_than(&finding), "only newer evidence resolves an alarm");
            // The all-clear tells the age of a value that was missing.
            let lacked_value = alarm.observation.cause == Some(Cause::CannotTell);
            let returned_term = if lacked_value { finding.oldest_term } else { None };
            resolve(alarm, finding.observation, returned_term.or(finding.evidence), now);
            return true;
        }
        Verdict::Between => {
            // The alarm still fires for the earlier cause.
            let Observation { cause, limit, .. } = alarm.observation;
            let not_back = rule.rule().until.map(|until| format!("not yet back at {until}").into());
            let detail = not_back.or(finding.observation.detail);
            alarm.observation = Observation { cause, limit, detail, ..finding.observation };
            alarm.lost_value = None;
        }
        Verdict::Wrong
            if was_firing && !alarm.is_provisional() && finding.observation.cause != alarm.observation.cause =>
        {
            alarm.evidence = alarm.evidence.max(evidence).min(Some(now));
            if alarm.observation.cause != Some(Cause::CannotTell) {
                note_lost_value(alarm, rule, &finding, now);
            }
        }
        Verdict::Wrong => {
            notify_if_confirmed(alarm, &finding, now);

            alarm.was_beyond_limit |= alarm.observation.is_beyond_limit() && !finding.observation.is_beyond_limit();
            if was_firing || next == State::Ringing || finding.observation.is_beyond_limit() {
                alarm.lost_value = None;
            }
            alarm.observation = finding.observation;
            alarm.note_problems(rule, finding.problems, fault_since, now);
            if let Some(recent) = &finding.recent_problems {
                alarm.retain_problems(recent);
            }
            alarm.evidence = alarm.evidence.max(evidence).min(Some(now));

            // The condition has recurred, so the alarm stands for an excursion from now on.
            if alarm.is_provisional() {
                alarm.since = finding.since.unwrap_or(now).min(now);
                alarm.rang = Some(now);
                alarm.notify(now);
                return true;
            }
        }
    }

    if was_firing {
        repeat(alarm, rule, now);
    } else if next == State::Ringing {
        fire(alarm, now, last);
    }
    true
}

/// A finding's verdict as far as it counts for an alarm. A sensor of its group may have failed at `fault_since`.
fn trusted_verdict(alarm: &Alarm, rule: &CheckedRule, finding: &Finding, fault_since: Wall, now: Wall) -> Verdict {
    if finding.verdict == Verdict::Wrong {
        return Verdict::Wrong;
    }

    // The sensor that has just failed may be the one for which the alarm fires.
    let awaits_member = rule.delay().is_zero() && finding.failed_member.is_some_and(|grace| now < fault_since + grace);
    if awaits_member || finding.is_held || is_too_old(alarm, finding) || alarm.is_newer_than(finding) {
        return Verdict::Unknown;
    }
    if alarm.is_good(finding) { Verdict::Right } else { finding.verdict }
}

/// Whether the values of a finding may have been measured before an alarm fired.
fn is_too_old(alarm: &Alarm, finding: &Finding) -> bool {
    (alarm.is_firing() && finding.may_be_outdated) || alarm.is_older_than_cache(finding)
}

/// Sends an alarm again if a violation shows that it holds after an interruption, or after a merge.
fn notify_if_confirmed(alarm: &mut Alarm, finding: &Finding, now: Wall) {
    if let Some(since) = alarm.interrupted.take_if(|since| finding.evidence.is_some_and(|time| *since <= time)) {
        alarm.since = since.min(now);
        alarm.notify_unacknowledged(now);
    }

    if alarm.is_unverified && !alarm.is_newer_than(finding) {
        alarm.is_unverified = false;
        if alarm.seen.is_none() && alarm.deliveries.values().any(Delivery::is_known) {
            alarm.notify(now);
        }
    }
}

/// Sends a firing alarm again when its acknowledgement expires, and at the rule's interval while it has none.
pub(super) fn repeat(alarm: &mut Alarm, rule: &CheckedRule, now: Wall) {
    let (since, interval_ms) = match alarm.seen {
        Some(seen) => (Some(seen), rule.rule().seen_for_ms),
        None => (alarm.revision_at, rule.rule().repeat_ms),
    };

    let Some(interval) = interval_ms.map(Duration::from_millis) else { return };
    if since.is_none_or(|since| since + interval <= now) {
        alarm.notify_unacknowledged(now);
    }
}

/// Notes when a pending alarm lost the value that was beyond its limit, and returns that time while there is none.
fn value_lost_at(alarm: &mut Alarm, finding: &Finding, now: Wall) -> Option<Wall> {
    if finding.observation.cause != Some(Cause::CannotTell) || finding.verdict != Verdict::Wrong {
        return None;
    }
    if alarm.observation.is_beyond_limit() {
        alarm.lost_value = alarm.observation.cause.map(|cause| (cause, now));
    }

    let (_, lost) = alarm.lost_value.as_mut()?;
    // The loss of the value may have been recorded by a clock that was ahead.
    *lost = now.min(*lost);
    Some(*lost)
}

/// How long a rule waits for the report after a failed one. Zero if the rule does not wait, or no report has failed.
fn retry_grace(rule: &CheckedRule, finding: &Finding) -> Duration {
    if finding.awaits_retry && gap::awaits_retries(rule) { finding.grace } else { Duration::ZERO }
}

/// When a condition will have lasted for the rule's delay and its grace. The result is the end of time while the
/// condition is a contradiction that one reading may explain.
pub fn due(since: Wall, rule: &CheckedRule, finding: &Finding, now: Wall) -> Wall {
    if finding.contradiction.as_ref().is_some_and(|contradiction| contradiction.may_be_spike(since, now)) {
        return Wall::from_millis(u64::MAX);
    }
    let wait = if rule.delay().is_zero() { finding.grace } else { rule.delay().max(retry_grace(rule, finding)) };
    (since + wait).max(finding.held_until.max(finding.delayed_until).unwrap_or_default())
}

pub(crate) fn fire(alarm: &mut Alarm, now: Wall, last: &mut u64) {
    *last += 1;
    alarm.state = State::Ringing;
    alarm.number = Some(*last);
    alarm.rang = Some(now);
    alarm.notify(now);
}

/// A firing alarm keeps its cause and its acknowledgement when it loses its value. The receivers are notified of the
/// gap after the rule's delay, and only once, so that a sensor with gaps does not page repeatedly.
fn note_lost_value(alarm: &mut Alarm, rule: &CheckedRule, finding: &Finding, now: Wall) {
    let Some(cause) = alarm.observation.cause else { return };
    let (_, since) = *alarm.lost_value.get_or_insert((cause, now));
    alarm.observation.mark_outdated(finding.observation.detail.as_deref());
    if !alarm.has_reported_gap && due(since, rule, finding, now) <= now {
        alarm.has_reported_gap = true;
        alarm.notify(now);
    }
}

/// Ends a firing alarm with an all-clear.
pub(crate) fn resolve(alarm: &mut Alarm, observation: Observation, evidence: Option<Wall>, now: Wall) {
    end(alarm, None, now);
    alarm.observation = Observation { limit: alarm.observation.limit, ..observation };
    alarm.evidence = evidence.map(|time| time.min(now));
}

/// Ends an alarm. Returns false if it never fired, and is to be dropped.
pub(crate) fn end(alarm: &mut Alarm, ending: Option<Ending>, now: Wall) -> bool {
    if alarm.is_pending() {
        return false;
    }

    alarm.state = State::Over;
    alarm.ended_at = Some(now);
    alarm.ended = ending;
    alarm.lost_value = None;

    if alarm.silenced {
        // Repeats that the silence held back are dropped.
        for delivery in alarm.deliveries.values_mut().filter(|delivery| delivery.is_known()) {
            delivery.revision = alarm.revision;
        }
    }
    // A silenced alarm lists only receivers that were due before the silence. A delivery to them may be in flight.
    if !alarm.silenced || alarm.deliveries.values().any(|delivery| !delivery.is_known()) {
        alarm.last_wrong = Some(alarm.observation.clone());
    }
    alarm.notify(now);
    true
}
