//! Checks the notifications of a multi-day run against the sensor measurements.
//!
//! A value encodes the virtual time of its measurement, so evidence is compared without trusting any gateway's clock.

use crate::clock::truth;
use crate::oracles::OracleResult;
use sensorctl_core::data::alarm::about::About;
use sensorctl_core::data::alarm::state::{Alarm, Ending, State};
use sensorctl_values::id::RegionId;
use sensorctl_values::vec_map::VecMap;

const COLD: f64 = 20.0;
const WARM: f64 = 30.0;
/// Measured values encode their time: they rise by 1 per this many microseconds.
const VALUE_SCALE: f64 = 1e13;

/// Consecutive readings of one process, either all too warm or all normal. Times are virtual microseconds.
#[derive(Debug)]
struct Spell {
    process: u32,
    is_warm: bool,
    from: u64,
    to: u64,
    /// When the excursion began. That is before `from` if the gateway has restarted without missing a reading.
    began: u64,
    /// False once the receiver has been notified of it, or a silence has applied to it.
    is_due: bool,
}

/// What the temperature sensors have measured, by gateway.
#[derive(Debug, Default)]
pub(crate) struct Measured {
    spells: VecMap<usize, Vec<Spell>>,
    /// Excursions in readings that came late, each with the time of its upload.
    uploads: VecMap<usize, Vec<(u64, Spell)>>,
}

impl Measured {
    /// Returns what the sensor of a gateway measures now. It does so once in each `period`.
    pub(crate) fn measure(&mut self, member: usize, process: u32, now: u64, period: u64, is_warm: bool) -> f64 {
        let spells = self.spells.entry(member).or_default();
        match spells.last_mut() {
            Some(last) if last.is_warm == is_warm && last.process == process => last.to = now,
            last => {
                let continued = last.filter(|last| last.is_warm == is_warm && now <= last.to + period);
                let began = continued.map_or(now, |last| last.began);
                spells.push(Spell { process, is_warm, from: now, to: now, began, is_due: is_warm });
            }
        }
        value_at(now, is_warm)
    }

    /// Invents an excursion of this length in the middle of the last good period that is three times as long. Returns the times
    /// and values of its first and last reading.
    pub(crate) fn upload(&mut self, member: usize, now: u64, length: u64) -> Option<[(u64, f64); 2]> {
        let uploads = self.uploads.entry(member).or_default();
        let good =
            self.spells.get(&member)?.iter().rfind(|spell| !spell.is_warm && spell.from + 3 * length <= spell.to)?;
        if uploads.last().is_some_and(|(_, earlier)| good.from <= earlier.to) {
            return None;
        }

        // The offset makes the timestamp unique.
        let from = good.from + length + 7_000_000;
        let to = from + length;
        uploads.push((now, Spell { process: good.process, is_warm: true, from, to, began: from, is_due: true }));
        Some([from, to].map(|time| (time, value_at(time, true))))
    }

    /// A gateway was killed, and has lost the late readings that came after this time.
    pub(crate) fn excuse_uploads(&mut self, member: usize, after: u64) {
        for (uploaded, spell) in self.uploads.get_mut(&member).into_iter().flatten() {
            if after < *uploaded {
                spell.is_due = false;
            }
        }
    }

    /// Excuses a missing notification for the sensor's latest excursion, because a silence applies to it.
    pub(crate) fn excuse_last(&mut self, member: usize) {
        // A restart splits an excursion into several spells, which have one alarm.
        let spells = self.spells.get_mut(&member).into_iter().flatten();
        for spell in spells.rev().take_while(|spell| spell.is_warm) {
            spell.is_due = false;
        }
    }

    /// Excuses missing notifications of a gateway that has lost its disk, and with it everything that it had not sent.
    pub(crate) fn excuse(&mut self, member: usize) {
        self.spells.remove(&member);
        self.uploads.remove(&member);
    }

    /// The receiver has got a notification about the sensor of a gateway.
    pub(crate) fn on_notified(&mut self, member: usize, alarm: &Alarm) {
        let late = self.uploads.get_mut(&member).into_iter().flatten().map(|(_, spell)| spell);
        for spell in self.spells.get_mut(&member).into_iter().flatten().chain(late) {
            let values = value_at(spell.began, true)..=value_at(spell.to, true);
            let began = alarm.rang.map_or(alarm.since, |rang| rang.min(alarm.since));
            let overlaps =
                began <= truth(spell.to) && alarm.ended_at.is_some_and(|ended_at| truth(spell.from) <= ended_at);
            if overlaps || alarm.observation.value.is_some_and(|value| values.contains(&value)) {
                spell.is_due = false;
            }
        }
    }

    /// Whether a sensor is too warm, provided that this process has measured the same state for `length`.
    pub(crate) fn steady_state(&self, member: usize, process: u32, length: u64) -> Option<bool> {
        let last = self.spells.get(&member)?.last()?;
        (last.process == process && last.from + length <= last.to).then_some(last.is_warm)
    }

    /// The start of an excursion of at least this length, of which the receiver was not notified.
    pub(crate) fn missed(&self, member: usize, length: u64) -> Option<u64> {
        self.spells
            .get(&member)?
            .iter()
            .find(|spell| spell.is_due && spell.from + length <= spell.to)
            .map(|spell| spell.from)
    }

    /// Like `missed`, for the excursions uploaded before this time.
    pub(crate) fn missed_upload(&self, member: usize, before: u64) -> Option<u64> {
        let mut uploads = self.uploads.get(&member)?.iter();
        uploads.find(|(uploaded, spell)| spell.is_due && *uploaded < before).map(|(_, spell)| spell.from)
    }
}

fn value_at(time: u64, is_warm: bool) -> f64 {
    time as f64 / VALUE_SCALE + if is_warm { WARM } else { COLD }
}

/// The alarms that fire as far as one receiver knows, by subject and reporting region, each with the time of its last message.
#[derive(Debug, Default)]
pub(crate) struct Inbox(VecMap<(About, RegionId), (Alarm, u64)>);

impl Inbox {
    /// The receiver has got a notification. `is_measured` if it is about a sensor of [`Measured`].
    ///
    /// # Errors
    /// If it is an all-clear without a good reading that is newer than the alarm's.
    pub(crate) fn on_received(
        &mut self,
        now: u64,
        region: &RegionId,
        alarm: &Alarm,
        is_measured: bool,
    ) -> OracleResult {
        let key = (alarm.about.clone(), region.clone());
        if alarm.state == State::Ringing {
            self.0.insert(key, (alarm.clone(), now));
            return Ok(());
        }
        if alarm.ended == Some(Ending::Past) {
            return Ok(());
        }

        let fired = self.0.remove(&key).map(|(fired, _)| fired).filter(|fired| fired.rang == alarm.rang);
        let fired = fired.and_then(|fired| fired.observation.value);
        let value = alarm.observation.value;
        let has_evidence = value.is_some_and(|value| {
            let is_newer = fired.is_none_or(|fired| fired < WARM || fired - WARM < value - COLD);
            value < WARM && is_newer
        });
        if is_measured && alarm.ended.is_none() && !has_evidence {
            return Err(format!("{} has fired for {fired:?}, and is cleared by {value:?}", alarm.about));
        }
        Ok(())
    }

    /// The open alarms about a subject: the region that reports each, and when its last message came.
    pub(crate) fn open<'a>(&'a self, about: &'a About) -> impl Iterator<Item = (&'a RegionId, &'a Alarm, u64)> {
        let open = self.0.iter().filter(move |((subject, _), _)| subject == about);
        open.map(|((_, region), (alarm, received))| (region, alarm, *received))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::alarm::about::Observation;

    const SECOND: u64 = 1_000_000;

    fn message(state: State, value: f64) -> Alarm {
        Alarm { state, observation: Observation { value: Some(value), ..Observation::default() }, ..Alarm::default() }
    }

    #[test]
    fn an_all_clear_without_a_newer_good_reading_is_detected() {
        let region = RegionId::new("main").unwrap();
        for (second, is_warm, is_valid) in [(20, false, true), (5, false, false), (20, true, false)] {
            let mut inbox = Inbox::default();
            let start = message(State::Ringing, value_at(10 * SECOND, true));
            assert_eq!(inbox.on_received(0, &region, &start, true), Ok(()));
            let end = message(State::Over, value_at(second * SECOND, is_warm));
            assert_eq!(inbox.on_received(0, &region, &end, true).is_ok(), is_valid, "{second}, {is_warm}");
        }
    }

    #[test]
    fn an_excursion_without_a_message_is_detected() {
        let mut measured = Measured::default();
        let values = [false, true, true, true, false].into_iter().zip(0..);
        let values: Vec<f64> =
            values.map(|(is_warm, at)| measured.measure(0, 1, at * SECOND, SECOND, is_warm)).collect();
        assert_eq!([2, 3].map(|length| measured.missed(0, length * SECOND)), [Some(SECOND), None]);
        measured.on_notified(0, &message(State::Ringing, values[2]));
        assert_eq!(measured.missed(0, 2 * SECOND), None);
    }
}
