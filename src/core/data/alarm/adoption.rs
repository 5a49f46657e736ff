//! Turns the episodes that gateways have found into alarms of the region's table (W12).
//!
//! An alarm remembers the id of its episode. Times are compared only where two finders can see the same condition: for
//! a device with several readers, for late readings, and for an alarm that the evaluator has raised itself.

use crate::data::alarm::about::{About, Observation};
use crate::data::alarm::episode::Episode;
use crate::data::alarm::evaluation::is_still_beyond;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::{Alarm, Alarms, Delivery, Ending, State, end, fire, is_later, resolve};
use sensorctl_values::time::Wall;

/// An episode, and what the evaluator knows about it.
pub(crate) struct EpisodeReport<'a> {
    pub rule: &'a CheckedRule,
    pub episode: Episode,
    /// The id of the episode, if a gateway has listed it.
    pub id: Option<u64>,
    /// The names under which other gateways read the episode's sensor.
    pub aliases: &'a [About],
}

impl EpisodeReport<'_> {
    fn is_about(&self, alarm: &Alarm) -> bool {
        alarm.rule == self.episode.rule && (alarm.about == self.episode.about || self.aliases.contains(&alarm.about))
    }

    /// Whether an alarm has fired for the same subject and cause.
    fn is_like(&self, alarm: &Alarm) -> bool {
        self.is_about(alarm) && alarm.rang.is_some() && alarm.violation().cause == self.episode.peak.cause
    }

    /// Whether an ended alarm has already reported this episode.
    fn has_ended_as(&self, alarm: &Alarm) -> bool {
        if alarm.is_on() || !self.is_like(alarm) {
            return false;
        }
        if self.episode.resolved.is_some() && alarm.episode.is_some() && alarm.about == self.episode.about {
            return alarm.episode == self.id;
        }

        // An alarm that an earlier leader has left behind may be ended long after its condition.
        let latest = if alarm.ended == Some(Ending::Past) { alarm.ended_at } else { alarm.rang };
        alarm.since <= self.episode.until && latest.is_some_and(|latest| self.episode.since <= latest)
    }

    fn alarm(&self) -> Alarm {
        let Episode { rule, about, since, until, peak: observation, .. } = self.episode.clone();
        let severity = self.rule.rule().severity;
        Alarm { rule, about, since, observation, severity, evidence: Some(until), episode: self.id, ..Alarm::default() }
    }

    /// Continues a firing alarm with this episode. If the alarm belongs to an earlier episode, whose end this table has
    /// missed, the alarm is sent and has to be acknowledged again. The alarm keeps its start time while one of the
    /// `receivers` has not been notified of it.
    fn attach(&self, alarm: &mut Alarm, has_ended: bool, receivers: &[String], now: Wall) {
        if alarm.about != self.episode.about || self.id.is_none() {
            return;
        }

        let is_another = match alarm.episode {
            Some(id) => Some(id) != self.id,
            None => has_ended && alarm.rang.is_none_or(|rang| rang < self.episode.since),
        };
        alarm.episode = self.id;
        alarm.evidence = alarm.evidence.max(Some(self.episode.until));

        if is_another && !self.episode.may_continue {
            if alarm.silenced || receivers.iter().all(|to| alarm.deliveries.get(to).is_some_and(Delivery::is_known)) {
                alarm.since = self.episode.since;
            }
            alarm.observation = self.episode.peak.clone();
            // A minority may have used the next revision for the end, and receivers drop a revision that they have.
            alarm.revision += 1;
            alarm.notify_unacknowledged(now);
        }
    }
}

impl Alarms {
    /// Fires or continues the alarm of an episode that has lasted for its rule's delay, and is still open.
    pub(crate) fn adopt_start(&mut self, report: &EpisodeReport<'_>, now: Wall) {
        if !is_still_beyond(report.rule, &report.episode.about, &report.episode.peak) {
            return;
        }

        let mut alarm = report.alarm();
        match self.active_for(report) {
            Some(index) if report.is_like(&self.alarms[index]) => {
                let receivers = self.receivers_of(report.rule.rule());
                return report.attach(&mut self.alarms[index], false, &receivers, now);
            }
            Some(index) if self.alarms[index].is_pending() => {
                let pending = self.alarms.remove(index);
                if pending.observation.cause == alarm.observation.cause && !is_later(alarm.evidence, pending.evidence) {
                    alarm = Alarm { observation: pending.observation, evidence: pending.evidence, ..alarm };
                }
            }
            Some(index) => drop(end(&mut self.alarms[index], Some(Ending::Replaced), now)),
            // The table has no room, so the rule's overflow alarm counts this episode.
            None if self.is_full_for(&alarm.rule) => return,
            None => {}
        }

        fire(&mut alarm, now, &mut self.last);
        self.alarms.push(alarm);
    }

    /// Resolves the alarm of an ended episode whose start was adopted earlier.
    pub(crate) fn adopt_end(&mut self, report: &EpisodeReport<'_>, now: Wall) {
        let Episode { about, until, resolved, .. } = &report.episode;
        let its_alarm = self.alarms.iter_mut().find(|alarm| {
            alarm.is_on() && report.is_like(alarm) && alarm.about == *about && alarm.episode == report.id
        });

        if let Some((alarm, observation)) = its_alarm.zip(resolved.clone())
            && !alarm.has_evidence_after(*until)
        {
            resolve(alarm, observation, Some(*until), now);
        }
    }

    /// Adopts an episode that has both begun and ended. Receivers get its start and its end, or one notification about
    /// the past if the end could be taken for an all-clear that nobody can give.
    pub(crate) fn adopt_whole(
        &mut self,
        report: &EpisodeReport<'_>,
        is_silenced: impl Fn(&Alarm, Wall) -> bool,
        now: Wall,
    ) {
        let Episode { about, since, until, peak, resolved, .. } = &report.episode;
        let is_single = !peak.is_summary();
        let has_had_alarm = is_single && self.alarms.iter().any(|alarm| report.has_ended_as(alarm));
        if has_had_alarm || !is_still_beyond(report.rule, about, peak) {
            return;
        }

        // A good value has ended the alarm that was pending for this episode.
        if resolved.is_some() {
            self.alarms.retain(|alarm| !(alarm.is_pending() && report.is_about(alarm) && alarm.since <= *until));
        }

        let receivers = self.receivers_of(report.rule.rule());
        let active = self.active_for(report);
        // An alarm begins when the evaluator sees a reading, which may be long after that reading's time.
        if let Some(alarm) = active.map(|index| &mut self.alarms[index])
            && is_single
            && report.is_like(alarm)
            && (alarm.since <= *until || report.episode.is_valid_at(now))
        {
            if resolved.is_some() {
                report.attach(alarm, true, &receivers, now);
                self.adopt_end(report, now);
            }
            return;
        }

        let is_undated = report.episode.earliest.is_some();
        let fired = if is_undated { *until } else { (*since + report.rule.delay()).min(*until) };
        let mut alarm = report.alarm();
        fire(&mut alarm, fired, &mut self.last);
        alarm = Alarm { state: State::Over, ended_at: Some(*until), revision_at: Some(now), ..alarm };

        // The episode's end is no all-clear while another alarm about the subject fires.
        let pending = active.filter(|index| self.alarms[*index].is_pending());
        let is_other_firing = active.is_some() && pending.is_none();
        match resolved {
            Some(good) if !is_other_firing => {
                let good = Observation { limit: peak.limit, ..good.clone() };
                alarm.last_wrong = Some(std::mem::replace(&mut alarm.observation, good));
                alarm.revision += 1;
            }
            _ => alarm.ended = Some(Ending::Past),
        }

        alarm.silenced = is_silenced(&alarm, if is_undated { *since } else { fired }) && is_silenced(&alarm, *until);
        if !alarm.silenced {
            alarm.deliveries = receivers.into_iter().map(|to| (to, Delivery::default())).collect();
        }
        // Receivers get a subject's alarms in the order of this list.
        self.alarms.insert(pending.unwrap_or(self.alarms.len()), alarm);
    }

    /// The index of the pending or firing alarm about an episode's subject.
    fn active_for(&self, report: &EpisodeReport<'_>) -> Option<usize> {
        self.alarms.iter().position(|alarm| alarm.is_on() && report.is_about(alarm))
    }
}
