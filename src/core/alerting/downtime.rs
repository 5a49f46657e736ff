//! Follows the pending alarms of groups through the upload of the readings of this gateway's downtime (W11).
//!
//! The evaluator has only the newest reading of each sensor, so it cannot see that a value was good in between.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::alerting::Inputs;
use crate::data::alarm::about::{Cause, Observation};
use crate::data::alarm::episode::{Episode, Series};
use crate::data::alarm::state::{Alarm, Alarms, State};
use sensorctl_values::time::Wall;

/// A pending alarm continues in an upload that begins within this time after its document.
const INTERRUPTED_VALID: Duration = Duration::from_secs(120);
/// A gateway lists the arrival of late readings with this precision, since some sensors always lag.
pub(super) const RECEIVED_WITHIN: Duration = Duration::from_secs(60);

/// What a gateway lists about its last upload.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UploadReport {
    /// When the upload began to arrive. Set while pending alarms are being checked against it.
    pub checking_since: Option<Wall>,
    /// When late readings of groups last arrived, or at most [`RECEIVED_WITHIN`] earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub received: Option<Wall>,
    /// When queued readings last arrived. This gateway has not read its sensors throughout the time before.
    #[serde(rename = "dequeued", skip_serializing_if = "Option::is_none")]
    pub queue_received: Option<Wall>,
    /// When the upload was evaluated, if an episode of a group was still open after it.
    pub checked: Option<Wall>,
    /// The alarms that a good value has ended. For a pending alarm, `until` is when its delay begins again. For a
    /// firing alarm, it is the time from which a violation is sent again.
    #[serde(rename = "lapsed")]
    pub recovered: Vec<Episode>,
}

impl UploadReport {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

#[derive(Debug, Default)]
pub(super) struct Downtime {
    /// The alarms that were pending before this start, until the first upload is evaluated.
    interrupted: Vec<Episode>,
    /// The pending alarms that have had no value since they began, as after the loss of this gateway (W17).
    without_value: Vec<Episode>,
    /// The pending alarms that the upload continues, each with the start of its episode in the series.
    continued: Vec<(Episode, Wall)>,
    pub report: UploadReport,
}

impl Downtime {
    /// Remembers the newest document's pending alarms of groups whose values are beyond a limit, or missing.
    pub(super) fn on_start(&mut self, inputs: &Inputs<'_>) {
        let valid = inputs.taken_at.map(|time| time + INTERRUPTED_VALID);
        let pending = inputs.committed.alarms.iter().filter(|alarm| alarm.is_pending());
        for alarm in pending.filter(|alarm| alarm.about.group.is_some()) {
            let mut episode = Episode { valid, ..Episode::of(alarm, alarm.since) };
            if let Some((cause, _)) = alarm.lost_value {
                episode.peak = Observation { cause: Some(cause), ..Observation::default() };
            }

            if episode.peak.is_beyond_limit() {
                self.interrupted.push(episode);
            } else if episode.peak.cause == Some(Cause::CannotTell) {
                self.without_value.push(episode);
            }
        }
    }

    /// Late readings have arrived. Returns true if that changes the report.
    pub(super) fn on_upload(&mut self, now: Wall) -> bool {
        let has_alarms = !self.interrupted.is_empty() || !self.without_value.is_empty();
        let begins = has_alarms && self.report.checking_since.is_none();
        if begins {
            self.report.checking_since = Some(now);
        }
        begins
    }

    /// A late reading of a group has arrived, in any order.
    pub(super) fn on_received(&mut self, now: Wall) {
        if self.report.received.is_none_or(|time| !(time..time + RECEIVED_WITHIN).contains(&now)) {
            self.report.received = Some(now);
        }
    }

    /// Continues the alarms in a series whose next reading is of this time.
    pub(super) fn resume_in(&mut self, series: &mut Series, time: Wall) {
        for alarm in self.interrupted.drain(..).filter(|alarm| alarm.since <= time && alarm.is_valid_at(time)) {
            series.resume(alarm.clone());
            self.continued.extend(series.start_of(&alarm).map(|since| (alarm, since)));
        }
    }

    /// Updates the report after an upload was evaluated.
    pub(super) fn on_evaluated(&mut self, series: &Series, is_first: bool, now: Wall) {
        self.report.checking_since = None;
        if is_first && series.open.values().any(|episode| episode.about.group.is_some()) {
            self.report.checked = Some(now);
        }

        for (alarm, since) in self.continued.drain(..) {
            let start = series.start_of(&alarm);
            if start != Some(since) {
                self.report.recovered.push(Episode { until: start.unwrap_or(now), valid: None, ..alarm });
            }
        }
        for alarm in self.without_value.drain(..) {
            let start = series.open.get(&(alarm.rule.clone(), alarm.about.clone())).map(|open| open.since);
            if let Some(until) = start.filter(|start| alarm.since < *start) {
                self.report.recovered.push(Episode { until, valid: None, ..alarm });
            }
        }
    }

    /// Drops the recovered alarms that a document no longer has.
    pub(super) fn on_document(&mut self, committed: &Alarms) {
        self.report.recovered.retain(|recovered| committed.alarms.iter().any(|alarm| is_listed_as(alarm, recovered)));
    }
}

/// Whether an alarm still has the state and the start with which an upload has listed it as `recovered`.
pub(super) fn is_listed_as(alarm: &Alarm, recovered: &Episode) -> bool {
    let state = if recovered.is_pending { State::Waiting } else { State::Ringing };
    (alarm.state, alarm.since, &alarm.rule, &alarm.about) == (state, recovered.since, &recovered.rule, &recovered.about)
}

/// Whether an alarm is pending, and has the rule, subject and start of an episode.
pub(super) fn began_with(alarm: &Alarm, episode: &Episode) -> bool {
    (alarm.state, alarm.since, &alarm.rule, &alarm.about)
        == (State::Waiting, episode.since, &episode.rule, &episode.about)
}
