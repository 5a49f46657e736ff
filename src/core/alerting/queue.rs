//! Evaluates the readings that a broker has queued. The evaluator has only the newest of them (W11).
//!
//! This module finds the ended excursions of groups, and the good values that have interrupted an alarm. The excursions
//! of a single sensor, and the alarms that they have raised, are left to the finder's live series.

use std::time::Duration;

use crate::alerting::Inputs;
use crate::alerting::members::{self, Members};
use crate::alerting::neighbours::Neighbours;
use crate::alerting::other_readers::{self, SupersededQueues};
use crate::data::alarm::about::About;
use crate::data::alarm::episode::{Episode, Granularity, Limits, Series};
use crate::data::alarm::queued;
use crate::data::alarm::state::{Alarms, Basis};
use crate::data::state::entry::Key;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// An excursion is followed for this long after the evaluator should have fired its alarm.
const FOLLOWED_FOR: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Queue {
    /// The readings that wait for the end of their upload.
    pub readings: Vec<(Key, Reading)>,
    series: Series,
}

impl Queue {
    /// Evaluates a complete upload. Returns the alarms that it has interrupted, each until its next possible start.
    pub(super) fn evaluate(
        &mut self,
        limits: &Limits,
        members: &Members,
        inputs: Option<&Inputs<'_>>,
        superseded: &SupersededQueues,
    ) -> Vec<Episode> {
        let mut readings = std::mem::take(&mut self.readings);
        if let Some(inputs) = inputs {
            other_readers::drop_superseded(&mut readings, limits, inputs, superseded);
        }
        readings.sort_by_key(|(_, reading)| reading.time);
        let from = readings.iter().filter_map(|(_, reading)| queued::earliest(reading)).min();
        let (Some(from), Some((_, last))) = (from, readings.last()) else { return Vec::new() };

        let alarms = inputs.map(|inputs| active_episodes(inputs.committed)).unwrap_or_default();
        let of_members = inputs.map(|inputs| reported_members(inputs.committed)).unwrap_or_default();
        for alarm in alarms.iter().chain(&of_members) {
            self.series.open.insert((alarm.rule.clone(), alarm.about.clone()), alarm.clone());
        }

        let upload = readings.iter().map(|(key, reading)| (key, reading));
        let mut groups = members.groups_at(from, upload, &[], limits, inputs);
        self.series.check_groups(limits, &mut groups, &readings, Granularity::Members);
        for (key, reading) in &readings {
            self.series.check_sensor(limits, key, reading, reading.time);
        }

        let mut interrupted = Vec::new();
        for alarm in alarms {
            let start = self.series.start_of(&alarm);
            if start != Some(alarm.since) {
                interrupted.push(Episode { until: start.unwrap_or(last.time), ..alarm });
            }
        }

        // The evaluator sees the members that are still beyond a limit.
        self.series
            .open
            .retain(|(_, about), episode| about.group.is_some() && !about.is_member() && episode.earliest.is_some());
        self.series.ended.retain(|episode| episode.about.group.is_some());
        interrupted
    }

    /// Follows the excursions that went on at the end of an upload, until they end or the evaluator fires their alarms.
    pub(super) fn follow(&mut self, limits: &Limits, inputs: &Inputs<'_>, now: Wall) {
        self.series.open.retain(|_, episode| {
            let mut firing = inputs.committed.alarms.iter().filter(|alarm| alarm.is_firing());
            let has_fired = firing.any(|alarm| Episode::of(alarm, now).is_like(episode));
            let due = limits.rule(&episode.rule).map(|rule| episode.until + rule.delay());
            !has_fired && due.is_some_and(|due| now < due + FOLLOWED_FOR)
        });

        if !self.series.open.is_empty() && self.readings.is_empty() {
            let neighbours = Neighbours::of_groups(limits, self.series.open.keys().map(|(_, about)| about));
            self.series.check_newest(limits, &members::newest(limits, inputs, &neighbours), now);
        }
    }

    /// Takes the excursions that have ended.
    pub(super) fn take_ended(&mut self) -> Vec<Episode> {
        std::mem::take(&mut self.series.ended)
    }
}

/// The alarms about limits that the evaluator has raised itself. The excursions of firing ones are not reported again.
fn active_episodes(committed: &Alarms) -> Vec<Episode> {
    let active = committed.alarms.iter().filter(|alarm| alarm.is_on() && alarm.observation.is_beyond_limit());
    active
        .filter(|alarm| alarm.episode.is_none())
        .map(|alarm| Episode { is_reported: alarm.is_firing(), ..Episode::of(alarm, alarm.since) })
        .collect()
}

/// The excursions of members that the firing alarms of groups have reported.
fn reported_members(committed: &Alarms) -> Vec<Episode> {
    let mut episodes = Vec::new();
    for alarm in committed.alarms.iter().filter(|alarm| alarm.is_firing()) {
        for name in alarm.basis.iter().flat_map(Basis::reported) {
            let about = About { sensor: Some(name.clone()), ..alarm.about.clone() };
            episodes.push(Episode { about, is_reported: true, ..Episode::of(alarm, alarm.since) });
        }
    }
    episodes
}
