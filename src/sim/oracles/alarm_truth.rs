//! Checks alarms against the ground truth: sensor measurements, faults and received notifications.
//!
//! Each measured value is unique, so a notification shows which measurement it rests on.

use std::time::Duration;

use crate::oracles::OracleResult;
use sensorctl_core::data::alarm::about::Cause;
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_core::data::alarm::state::{Alarm, Ending, State};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecMap;

/// An excursion must be notified if the process that measured it ran for this long after its end, or still runs.
const UPTIME_AFTER_EXCURSION: Duration = Duration::from_secs(30);
/// Clocks differ by less than this.
const SKEW_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug)]
pub(crate) struct Measurement {
    pub time: Wall,
    pub value: f64,
    pub is_beyond_limit: bool,
    /// Incarnation of the sensor's gateway. `None` if no running process knew the rule.
    pub process: Option<u32>,
}

/// The period during which a receiver knows of an alarm.
#[derive(Debug)]
struct Notified {
    since: Wall,
    /// The newest measurement beyond the limit that was sent to the receiver.
    evidence: Option<Wall>,
    until: Option<Wall>,
}

/// What may explain an alarm about something that is missing.
pub(crate) struct Absence<'a> {
    pub now: Wall,
    /// The gateways that the alarm is about, or whose sensor it is about.
    pub subjects: &'a [usize],
    /// The gateways that may rightly miss them: those of their own region, and the one that sends the message.
    pub witnesses: &'a [usize],
    /// An alarm may begin this long after its cause has ended.
    pub noticed_within: Duration,
    /// A sensor is missing after this time without a measurement.
    pub pause_min: Duration,
}

impl Absence<'_> {
    /// Whether the measurements have a long enough pause that lasted until `from` or later.
    fn has_pause(&self, measured: &[Measurement], from: Wall) -> bool {
        let mut times: Vec<Wall> = measured.iter().map(|sample| sample.time).chain([self.now]).collect();
        times.sort();
        times.windows(2).any(|pair| from <= pair[1] && pair[0] + self.pause_min <= pair[1])
    }
}

#[derive(Debug, Default)]
pub(crate) struct AlarmTruth {
    /// The last time at which one gateway could not reach another, or itself since it was down.
    apart: VecMap<(usize, usize), Wall>,
    measured: VecMap<String, Vec<Measurement>>,
    /// By sensor and receiver, and then by the time of firing.
    notified: VecMap<(String, String), VecMap<Option<Wall>, Notified>>,
}

impl AlarmTruth {
    pub(crate) fn on_measured(&mut self, sensor: String, measurement: Measurement) {
        self.measured.entry(sensor).or_default().push(measurement);
    }

    pub(crate) fn on_apart(&mut self, from: usize, to: usize, now: Wall) {
        self.apart.insert((from, to), now);
    }

    /// Checks a message that reports a condition.
    ///
    /// # Errors
    /// If neither a measurement nor a fault explains it.
    pub(crate) fn check_cause(&self, alarm: &Alarm, absence: &Absence<'_>) -> OracleResult {
        let measured =
            alarm.about.sensor.as_ref().and_then(|sensor| self.measured.get(sensor)).map_or(&[][..], Vec::as_slice);
        let from = alarm.since - absence.noticed_within;
        let was_absent =
            absence.subjects.iter().any(|a| absence.witnesses.iter().any(|b| self.were_apart(*a, *b, from)));

        let has_cause = match alarm.observation.cause {
            Some(Cause::Above) => {
                measured.iter().any(|sample| sample.is_beyond_limit && Some(sample.value) == alarm.observation.value)
            }
            _ if alarm.state == State::Over && alarm.ended != Some(Ending::Past) => true,
            Some(Cause::Lost) => was_absent,
            Some(Cause::Silent | Cause::CannotTell) => was_absent || absence.has_pause(measured, from),
            _ => false,
        };
        if has_cause { Ok(()) } else { Err(format!("nothing that happened to {} justifies {alarm:?}", alarm.about)) }
    }

    /// Whether one of two gateways could not reach the other at `from` or later.
    fn were_apart(&self, a: usize, b: usize, from: Wall) -> bool {
        [(a, b), (b, a)].iter().any(|path| self.apart.get(path).is_some_and(|last| *last >= from))
    }

    /// The process that took a sensor's newest measurement, if a rule watched it.
    pub(crate) fn last_process(&self, sensor: &str) -> Option<u32> {
        self.measured.get(sensor)?.last()?.process
    }

    /// The newest measurement of a sensor that was beyond the limit.
    pub(crate) fn last_beyond_limit(&self, sensor: &str) -> Option<Wall> {
        self.measured.get(sensor)?.iter().rfind(|sample| sample.is_beyond_limit).map(|sample| sample.time)
    }

    /// A receiver has got a notification. `dead_since` is when the alarm's subject gateway died, if it is still dead.
    ///
    /// # Errors
    /// If it is an all-clear without newer evidence.
    pub(crate) fn on_received(&mut self, notification: &Notification, dead_since: Option<Wall>) -> OracleResult {
        let alarm = &notification.alarm;
        let is_all_clear = alarm.state == State::Over && alarm.ended.is_none();
        if alarm.state == State::Over && dead_since.is_some_and(|died| died + SKEW_MAX < alarm.since) {
            return Err(format!("{} has been dead since {dead_since:?}, and its alarm ends: {alarm:?}", alarm.about));
        }

        let Some(sensor) = &alarm.about.sensor else { return Ok(()) };
        let mut measured = self.measured.get(sensor).into_iter().flatten();
        let reported = measured.find(|sample| Some(sample.value) == alarm.observation.value);
        let alarms = self.notified.entry((sensor.clone(), notification.to.clone())).or_default();

        if !is_all_clear {
            let known =
                alarms.entry(alarm.rang).or_insert(Notified { since: alarm.since, evidence: None, until: None });
            known.since = reported.map_or(known.since, |sample| sample.time.min(known.since));
            if !notification.unconfirmed {
                known.evidence = known.evidence.max(reported.map(|sample| sample.time));
            }
            if alarm.ended == Some(Ending::Past) {
                known.since = known.since.min(alarm.since);
                known.until = alarm.ended_at;
            }
            return Ok(());
        }

        let known = alarms.get_mut(&alarm.rang);
        // An unconfirmed notification comes from a minority, which may not know what the majority has sent since.
        let evidence = if notification.unconfirmed { None } else { known.as_ref().and_then(|known| known.evidence) };
        let is_justified =
            reported.is_some_and(|sample| !sample.is_beyond_limit && evidence.is_none_or(|time| time <= sample.time));
        if !is_justified {
            return Err(format!("{sensor} was beyond its limit at {evidence:?}, and is cleared by {reported:?}"));
        }
        if let Some(known) = known {
            known.until = known.until.max(alarm.ended_at);
        }
        Ok(())
    }

    /// An excursion of a sensor, longer than `length`, of which a receiver was not notified. `running` is its gateway's
    /// process.
    pub(crate) fn missed(&self, sensor: &str, receiver: &str, length: Duration, running: u32) -> Option<String> {
        let alarms = self.notified.get(&(sensor.to_owned(), receiver.to_owned()));
        let processes = self.measured.get(sensor)?.chunk_by(|a, b| a.process == b.process);
        for of_process in processes.filter(|samples| samples[0].process.is_some()) {
            let end = of_process.last()?;
            for run in of_process.chunk_by(|a, b| a.is_beyond_limit == b.is_beyond_limit) {
                let from = run.first()?.time;
                let to = run.last()?.time;
                let had_time = end.process == Some(running) || to + UPTIME_AFTER_EXCURSION < end.time;
                let is_due = run[0].is_beyond_limit && from + length < to && had_time;

                let covers =
                    |known: &Notified| known.since <= to + SKEW_MAX && known.until.is_none_or(|until| from <= until);
                if is_due && !alarms.is_some_and(|alarms| alarms.values().any(covers)) {
                    return Some(format!(
                        "{sensor} was beyond its limit from {from} to {to}, and {receiver} was not notified"
                    ));
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::alarm::about::{About, Observation};

    fn minute(minutes: u64) -> Wall {
        Wall::from_millis(minutes * 60_000)
    }

    /// Whether an alarm about gateway 0 or its sensor, which gateway 1 sends at minute 60, has a cause.
    fn has_cause(truth: &AlarmTruth, cause: Cause, value: Option<f64>, since: u64) -> bool {
        let about = About { sensor: Some("s".into()), ..About::default() };
        let observation = Observation { cause: Some(cause), value, ..Observation::default() };
        let alarm = Alarm { about, observation, state: State::Ringing, since: minute(since), ..Alarm::default() };
        let [noticed_within, pause_min] = [60, 300].map(Duration::from_secs);
        let absence = Absence { now: minute(60), subjects: &[0], witnesses: &[0, 1], noticed_within, pause_min };
        truth.check_cause(&alarm, &absence).is_ok()
    }

    #[test]
    fn a_message_needs_a_measurement_or_a_fault_that_explains_it() {
        let mut truth = AlarmTruth::default();
        for at in (0..10).chain(20..60) {
            let measurement =
                Measurement { time: minute(at), value: at as f64, is_beyond_limit: at == 5, process: None };
            truth.on_measured("s".into(), measurement);
        }
        let above = [5.0, 6.0, 5.5].map(|value| has_cause(&truth, Cause::Above, Some(value), 5));
        assert_eq!(above, [true, false, false]);
        assert_eq!([15, 30].map(|since| has_cause(&truth, Cause::CannotTell, None, since)), [true, false]);
        truth.on_apart(2, 0, minute(40));
        assert!(!has_cause(&truth, Cause::Lost, None, 40), "only a third gateway was cut off");
        truth.on_apart(1, 0, minute(40));
        assert_eq!([40, 50].map(|since| has_cause(&truth, Cause::Lost, None, since)), [true, false]);
    }
}
