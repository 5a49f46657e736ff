//! Finds out whether a group's pending alarm held while this gateway was not running (W11).
//!
//! Say that a room is too warm at 10:00, its rule has a delay of 30 minutes, and the gateway is off from 10:05 to 10:40.
//! A data logger then sends the readings of that time, which is called an *upload*. If the room was cool at 10:20, the
//! delay must begin again. The leader's evaluator cannot see that, since it has only the newest reading of each sensor.
//!
//! So this gateway remembers the alarms that were pending at its start, and evaluates the upload in order of time, as
//! a [`Series`]. It publishes the result as an [`UploadReport`], by which `intake` corrects the alarms. An [`Episode`]
//! is a time in which a value was beyond its limit. Here, episodes also stand for the alarms that they began.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::alerting::Inputs;
use crate::data::alarm::about::{Cause, Observation};
use crate::data::alarm::episode::{Episode, Series};
use crate::data::alarm::state::{Alarm, Alarms, State};
use sensorctl_values::time::Wall;

/// An upload continues a pending alarm only if its first reading is at most this long after the checkpoint with the alarm.
const INTERRUPTED_VALID: Duration = Duration::from_secs(120);
/// The precision of [`UploadReport::received`]. Some sensors always lag, and would change the report with each reading.
pub(super) const RECEIVED_WITHIN: Duration = Duration::from_secs(60);

/// What a gateway tells the leader about its last upload.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct UploadReport {
    /// When the upload began to arrive. Set while pending alarms are being checked against it.
    pub checking_since: Option<Wall>,
    /// When late readings of groups last arrived, or at most [`RECEIVED_WITHIN`] earlier.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub received: Option<Wall>,
    /// When readings last arrived that had waited at a broker. Before that, this gateway may have missed readings.
    #[serde(rename = "dequeued", skip_serializing_if = "Option::is_none")]
    pub queue_received: Option<Wall>,
    /// When the first upload was evaluated, if a group was still beyond its limit at the upload's end.
    pub checked: Option<Wall>,
    /// The alarms whose value was good for a while, by the upload. For a pending alarm, `until` is when its delay begins
    /// again. For a firing alarm, it is the time from which a violation is sent again.
    #[serde(rename = "lapsed")]
    pub recovered: Vec<Episode>,
}

impl UploadReport {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The pending alarms that wait for the first upload after this gateway's start.
#[derive(Debug, Default)]
pub(super) struct Downtime {
    /// The alarms that were pending with a value beyond the limit. They move to `continued` when an upload is evaluated.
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

    /// Lets the series begin with the interrupted alarms as its open episodes. `time` is that of its first reading.
    pub(super) fn resume_in(&mut self, series: &mut Series, time: Wall) {
        for alarm in self.interrupted.drain(..).filter(|alarm| alarm.since <= time && alarm.is_valid_at(time)) {
            series.resume(alarm.clone());
            self.continued.extend(series.start_of(&alarm).map(|since| (alarm, since)));
        }
    }

    /// An upload was evaluated. Reports each alarm whose episode has ended in it, or has begun only later.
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

    /// A checkpoint was committed. The report keeps only the alarms that the leader has not corrected yet.
    pub(super) fn on_document(&mut self, committed: &Alarms) {
        self.report.recovered.retain(|recovered| committed.alarms.iter().any(|alarm| is_listed_as(alarm, recovered)));
    }
}

/// Whether an alarm still has the state and the start with which [`UploadReport::recovered`] lists it.
pub(super) fn is_listed_as(alarm: &Alarm, recovered: &Episode) -> bool {
    let state = if recovered.is_pending { State::Waiting } else { State::Ringing };
    (alarm.state, alarm.since, &alarm.rule, &alarm.about) == (state, recovered.since, &recovered.rule, &recovered.about)
}

/// Whether an alarm is pending, and has the rule, subject and start of an episode.
pub(super) fn began_with(alarm: &Alarm, episode: &Episode) -> bool {
    (alarm.state, alarm.since, &alarm.rule, &alarm.about)
        == (State::Waiting, episode.since, &episode.rule, &episode.about)
}
