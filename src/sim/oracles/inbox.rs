//! What a receiver has got over days, against what sensors have measured.
//!
//! A value holds the virtual time of its measurement, so evidence is compared without trusting any gateway's clock.

use std::collections::BTreeMap;

use crate::clock::truth;
use crate::oracles::OracleResult;
use sensorctl_core::alarm::about::About;
use sensorctl_core::alarm::judge::{Alarm, Ending, State};
use sensorctl_core::id::RegionId;

const COLD: f64 = 20.0;
const WARM: f64 = 30.0;
/// A value rises by one in this many microseconds.
const VALUE_SCALE: f64 = 1e13;

/// Readings of one process in a row that are all too warm, or all not. Times are virtual microseconds.
#[derive(Debug)]
struct Spell {
    process: u32,
    is_warm: bool,
    from: u64,
    to: u64,
    is_notified: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Inbox {
    /// By gateway.
    spells: BTreeMap<usize, Vec<Spell>>,
    /// The alarms that fire as far as the receiver knows, by subject and reporting region.
    open: BTreeMap<(About, RegionId), Alarm>,
}

impl Inbox {
    /// Returns what the sensor of a gateway measures now.
    pub fn measure(&mut self, member: usize, process: u32, now: u64, is_warm: bool) -> f64 {
        let spells = self.spells.entry(member).or_default();
        match spells.last_mut() {
            Some(last) if last.is_warm == is_warm && last.process == process => last.to = now,
            _ => spells.push(Spell { process, is_warm, from: now, to: now, is_notified: false }),
        }
        value_at(now, is_warm)
    }

    /// A gateway has lost its disk, and with it what it had not sent.
    pub fn excuse(&mut self, member: usize) {
        self.spells.remove(&member);
    }

    /// The receiver has got a notification. `sensor` is the gateway whose sensor it is about, if any.
    ///
    /// # Errors
    /// If it is an all-clear without a good reading that is newer than the alarm's.
    pub fn on_received(&mut self, region: &RegionId, alarm: &Alarm, sensor: Option<usize>) -> OracleResult {
        let value = alarm.sight.value;
        for spell in sensor.and_then(|member| self.spells.get_mut(&member)).into_iter().flatten() {
            let values = value_at(spell.from, true)..=value_at(spell.to, true);
            let overlaps = alarm.since <= truth(spell.to) && Some(truth(spell.from)) <= alarm.over;
            spell.is_notified |= overlaps || value.is_some_and(|value| values.contains(&value));
        }
        let key = (alarm.about.clone(), region.clone());
        if alarm.state == State::Ringing {
            self.open.insert(key, alarm.clone());
            return Ok(());
        }
        if alarm.ended == Some(Ending::Past) {
            return Ok(());
        }
        let fired = self.open.remove(&key).filter(|fired| fired.rang == alarm.rang).and_then(|fired| fired.sight.value);
        let is_evidence =
            |value: f64| value < WARM && fired.is_none_or(|fired| fired < WARM || fired - WARM < value - COLD);
        if sensor.is_some() && alarm.ended.is_none() && !value.is_some_and(is_evidence) {
            return Err(format!("{} has fired for {fired:?}, and is cleared by {value:?}", alarm.about));
        }
        Ok(())
    }

    /// The regions that have an open alarm about a subject.
    pub fn reporters<'a>(&'a self, about: &'a About) -> impl Iterator<Item = &'a RegionId> {
        self.open.keys().filter(move |(subject, _)| subject == about).map(|(_, region)| region)
    }

    /// Whether a sensor is too warm, if this process has measured the same for that long.
    pub fn steady_state(&self, member: usize, process: u32, length: u64) -> Option<bool> {
        let last = self.spells.get(&member)?.last()?;
        (last.process == process && last.from + length <= last.to).then_some(last.is_warm)
    }

    /// The start of an excursion of at least this length, of which the receiver has not heard.
    pub fn missed(&self, member: usize, length: u64) -> Option<u64> {
        let mut spells = self.spells.get(&member)?.iter();
        spells.find(|it| it.is_warm && !it.is_notified && it.from + length <= it.to).map(|it| it.from)
    }
}

fn value_at(time: u64, is_warm: bool) -> f64 {
    time as f64 / VALUE_SCALE + if is_warm { WARM } else { COLD }
}
