//! Makes alarms of the episodes that were found outside the table (W12).
//!
//! An alarm remembers the id of its episode. Times are compared only where two finders can see the same condition: for
//! a device with several readers, for late readings, and for an alarm that the evaluator has raised itself.

use crate::alarm::about::{About, Observation};
use crate::alarm::episode::Episode;
use crate::alarm::evaluation::is_still_beyond;
use crate::alarm::rule::Checked;
use crate::alarm::state::{Alarm, Alarms, Delivery, Ending, State, end, fire, resolve};
use crate::time::Wall;

/// An episode, and what the evaluator knows about it.
pub(crate) struct Report<'a> {
    pub rule: &'a Checked,
    pub episode: Episode,
    /// Its id, if a gateway has listed it.
    pub id: Option<u64>,
    /// Its subject as other gateways read it.
    pub aliases: &'a [About],
}

impl Report<'_> {
    fn is_about(&self, alarm: &Alarm) -> bool {
        alarm.rule == self.episode.rule && (alarm.about == self.episode.about || self.aliases.contains(&alarm.about))
    }

    /// Whether an alarm has fired for the same subject and cause.
    fn is_like(&self, alarm: &Alarm) -> bool {
        self.is_about(alarm) && alarm.rang.is_some() && alarm.violation().cause == self.episode.peak.cause
    }

    /// Whether an alarm that has ended stood for this episode.
    fn has_ended_as(&self, alarm: &Alarm) -> bool {
        if alarm.is_on() || !self.is_like(alarm) {
            return false;
        }
        if self.episode.resolved.is_some() && alarm.episode.is_some() && alarm.about == self.episode.about {
            return alarm.episode == self.id;
        }
        // An alarm that an earlier leader has left behind may be ended long after its condition.
        let latest = if alarm.ended == Some(Ending::Past) { alarm.over } else { alarm.rang };
        alarm.since <= self.episode.until && Some(self.episode.since) <= latest
    }

    fn alarm(&self) -> Alarm {
        let Episode { rule, about, since, until, peak: sight, .. } = self.episode.clone();
        let severity = self.rule.rule().severity;
        Alarm { rule, about, since, sight, severity, evidence: Some(until), episode: self.id, ..Alarm::default() }
    }

    /// Continues a firing alarm with this episode. If the alarm belongs to an earlier one, whose end this table has
    /// missed, it is sent and has to be acknowledged again. It keeps its start while one of the `receivers` lacks it.
    fn attach(&self, alarm: &mut Alarm, has_ended: bool, receivers: &[String], now: Wall) {
        if alarm.about != self.episode.about || self.id.is_none() {
            return;
        }
        let is_another = match alarm.episode {
            Some(id) => Some(id) != self.id,
            None => has_ended && alarm.rang < Some(self.episode.since),
        };
        alarm.episode = self.id;
        alarm.evidence = alarm.evidence.max(Some(self.episode.until));
        if is_another && !self.episode.may_continue {
            if alarm.silenced || receivers.iter().all(|to| alarm.told.get(to).is_some_and(Delivery::is_known)) {
                alarm.since = self.episode.since;
            }
            alarm.sight = self.episode.peak.clone();
            alarm.seen = None;
            // A minority may have used the next revision for the end, and receivers drop a revision that they have.
            alarm.news += 1;
            alarm.notify(now);
        }
    }
}

impl Alarms {
    /// An episode has lasted for its rule's delay, and goes on.
    pub(crate) fn adopt_start(&mut self, report: &Report<'_>, now: Wall) {
        if !is_still_beyond(report.rule, &report.episode.about, &report.episode.peak) {
            return;
        }
        let mut alarm = report.alarm();
        match self.alarms.iter().position(|it| it.is_on() && report.is_about(it)) {
            Some(at) if report.is_like(&self.alarms[at]) => {
                let receivers = self.receivers_of(report.rule.rule());
                return report.attach(&mut self.alarms[at], false, &receivers, now);
            }
            Some(at) if self.alarms[at].state == State::Waiting => {
                let pending = self.alarms.remove(at);
                if pending.sight.cause == alarm.sight.cause && pending.evidence >= alarm.evidence {
                    alarm = Alarm { sight: pending.sight, evidence: pending.evidence, ..alarm };
                }
            }
            Some(at) => drop(end(&mut self.alarms[at], Some(Ending::Replaced), now)),
            // The overflow alarm counts it.
            None if self.is_full_for(&alarm.rule) => return,
            None => {}
        }
        fire(&mut alarm, now, &mut self.last);
        self.alarms.push(alarm);
    }

    /// An episode whose start was adopted has ended.
    pub(crate) fn adopt_end(&mut self, report: &Report<'_>, now: Wall) {
        let Episode { about, until, resolved, .. } = &report.episode;
        let is_its =
            |it: &&mut Alarm| it.is_on() && report.is_like(it) && it.about == *about && it.episode == report.id;
        if let Some((alarm, sight)) = self.alarms.iter_mut().find(is_its).zip(resolved.clone())
            && alarm.evidence <= Some(*until)
        {
            resolve(alarm, sight, Some(*until), now);
        }
    }

    /// An episode has begun and ended. Receivers get its start and its end, or one notification about the past if the
    /// end could be taken for an all-clear that nobody can give.
    pub(crate) fn adopt_whole(&mut self, report: &Report<'_>, is_silenced: impl Fn(&Alarm, Wall) -> bool, now: Wall) {
        let Episode { about, since, until, peak, resolved, .. } = &report.episode;
        let is_single = !peak.is_summary();
        if (is_single && self.alarms.iter().any(|it| report.has_ended_as(it)))
            || !is_still_beyond(report.rule, about, peak)
        {
            return;
        }
        if resolved.is_some() {
            self.alarms.retain(|it| it.state != State::Waiting || !report.is_about(it) || *until < it.since);
        }
        let receivers = self.receivers_of(report.rule.rule());
        let active = self.alarms.iter().position(|it| it.is_on() && report.is_about(it));
        // An alarm begins when the evaluator sees a reading, which may be long after that reading's time.
        let goes_on = report.episode.valid.is_some_and(|valid| now <= valid);
        if let Some(alarm) = active.map(|at| &mut self.alarms[at])
            && is_single
            && report.is_like(alarm)
            && (alarm.since <= *until || goes_on)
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
        alarm = Alarm { state: State::Over, over: Some(*until), news_at: Some(now), ..alarm };
        match resolved.clone().filter(|_| active.is_none_or(|at| self.alarms[at].state == State::Waiting)) {
            Some(sight) => {
                alarm.last_wrong =
                    Some(std::mem::replace(&mut alarm.sight, Observation { limit: peak.limit, ..sight }));
                alarm.news += 1;
            }
            None => alarm.ended = Some(Ending::Past),
        }
        alarm.silenced = is_silenced(&alarm, if is_undated { *since } else { fired }) && is_silenced(&alarm, *until);
        if !alarm.silenced {
            alarm.told = receivers.into_iter().map(|to| (to, Delivery::default())).collect();
        }
        // Receivers get a subject's alarms in the order of this list.
        let pending = active.filter(|at| self.alarms[*at].state == State::Waiting);
        self.alarms.insert(pending.unwrap_or(self.alarms.len()), alarm);
    }
}
