//! What sensors measure in a week, and the recordings that are uploaded.

use std::time::Duration;

use super::{CALM_MARGIN, HOUR, MINUTE, ROUND, SECOND};
use crate::clock::truth;
use crate::cluster::records::{Alternating, ProbeRun};
use crate::cluster::state::{Cluster, exponential};
use crate::oracles::alarm_truth::Measurement;
use sensorctl_core::interface::event::{Ack, Command};
use sensorctl_core::node::Node;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::rng::Rng;

/// Each gateway has a sensor that is too warm at times.
pub(super) const SENSOR: &str = "temp";
/// The mean durations of the sensor's too-warm periods and of its normal periods.
const WARM_MEAN: u64 = 4 * HOUR;
const COLD_MEAN: u64 = 10 * HOUR;
/// The sensors of these gateways report only when their state changes, when their gateway connects, and after
/// `REPORT_INTERVAL`.
pub(super) const CHANGES_ONLY: [usize; 3] = [1, 5, 7];
pub(super) const REPORT_INTERVAL: u64 = 6 * HOUR;
/// A device that two gateways of a site read, on a channel of this name. Its index follows those of all gateways.
pub(super) const DEVICE: &str = "device";
pub(super) const DEVICE_INDEX: usize = 100;
/// These gateways have a second sensor, which works and fails for about a day each.
pub(super) const PROBE: &str = "probe";
pub(super) const WITH_PROBE: [usize; 3] = [2, 4, 6];
const PROBE_MEAN: u64 = 28 * HOUR;
/// Sensors stop this long before the end, so that all readings can be copied and delivered.
const LAST_READING: u64 = 45 * MINUTE;
const IMPORT_READINGS: u64 = 1000;
/// The length of the excursion in a late upload.
const LATE_EXCURSION: u64 = 40 * MINUTE;

impl Alternating {
    fn is_on_at(&mut self, now: u64, rng: &mut Rng, on_mean: u64, off_mean: u64) -> bool {
        if self.until <= now {
            self.is_on = !self.is_on;
            self.until = now + exponential(rng, if self.is_on { on_mean } else { off_mean } as f64);
        }
        self.is_on
    }
}

impl Cluster {
    /// Each sensor that is due writes a reading with a unique value.
    pub(super) fn measure(&mut self) {
        let now = self.queue.now();
        let period = (self.plan.scenario.load.period_ms * 1000).next_multiple_of(ROUND);
        if !now.is_multiple_of(period) || now + LAST_READING > self.week_end() || now < CALM_MARGIN / 2 {
            return;
        }

        for m in 0..self.members.len() {
            let mut rng = self.rng_for(1 + m as u64);
            let is_warm = !self.week.is_cold.entry(m).or_default().is_on_at(now, &mut rng, COLD_MEAN, WARM_MEAN);
            let has_probe = WITH_PROBE.contains(&m)
                && self.week.probe_works.entry(m).or_default().is_on_at(now, &mut rng, PROBE_MEAN, PROBE_MEAN);
            let is_silenced = self.may_be_silenced(m);

            let member = &self.members[m];
            let Some(node) = member.node.as_ref().filter(|node| takes_readings(node)) else { continue };
            let time = node.believed(member.clock.now(now)).wall;
            if is_silenced {
                self.week.measured.excuse_last(m);
            }
            let value = self.week.measured.measure(m, member.incarnation, now, period, is_warm);
            if is_silenced {
                self.week.measured.excuse_last(m);
            }

            self.pass_on(m, Reading::new(value, time), is_warm);
            if has_probe {
                self.week.probes.entry(m).or_default().on_reading(now, period);
                self.note_measured(m, PROBE, now, now as f64, false);
                self.write(m, PROBE, [Reading::new(now as f64, time)]);
            }
        }

        self.measure_device(period);
    }

    /// A sensor passes a reading to its gateway, unless it reports only changes and this is none.
    fn pass_on(&mut self, m: usize, mut reading: Reading, is_warm: bool) {
        let now = self.queue.now();
        if CHANGES_ONLY.contains(&m) {
            let state = (self.members[m].incarnation, is_warm);
            if self.week.reported.get(&m).is_some_and(|(at, last)| *last == state && now < at + REPORT_INTERVAL) {
                return;
            }
            self.week.reported.insert(m, (now, state));
            reading.interval_s = Some((REPORT_INTERVAL / SECOND) as u32);
        }
        self.note_measured(m, SENSOR, now, reading.value.unwrap_or_default(), is_warm);
        self.write(m, SENSOR, [reading]);
    }

    /// The device measures, and each of its readers that runs gets the value.
    fn measure_device(&mut self, period: u64) {
        let now = self.queue.now();
        let mut rng = self.rng_for(1 + DEVICE_INDEX as u64);
        let is_warm = !self.week.is_cold.entry(DEVICE_INDEX).or_default().is_on_at(now, &mut rng, COLD_MEAN, WARM_MEAN);
        let value = self.week.measured.measure(DEVICE_INDEX, 0, now, period, is_warm);

        let readers = self.week.readers.clone();
        for &m in &readers {
            let member = &self.members[m];
            let Some(node) = member.node.as_ref().filter(|node| takes_readings(node)) else { continue };
            let time = node.believed(member.clock.now(now)).wall;
            // The device's alarm may have the name of either reader.
            for &reader in &readers {
                self.note_measured(reader, DEVICE, now, value, is_warm);
            }
            self.write(m, DEVICE, [Reading { device: Some(DEVICE.into()), ..Reading::new(value, time) }]);
        }
    }

    fn note_measured(&mut self, m: usize, channel: &str, at: u64, value: f64, is_beyond_limit: bool) {
        let measurement =
            Measurement { time: truth(at), value, is_beyond_limit, process: Some(self.members[m].incarnation) };
        self.oracles.alarms.truth.on_measured(format!("{}:{channel}", self.members[m].id), measurement);
    }

    /// A generator that depends only on the seed and the time, so that a seed gives the same events when the protocol
    /// changes.
    pub(in crate::cluster) fn rng_for(&self, purpose: u64) -> Rng {
        Rng::new(Rng::new(self.plan.seed).bits() ^ (self.queue.now() + purpose))
    }

    pub(in crate::cluster) fn write(&mut self, m: usize, channel: &str, readings: impl IntoIterator<Item = Reading>) {
        let channel = Channel::new(channel).expect("a valid name");
        let readings = readings.into_iter().map(|reading| (channel.clone(), reading)).collect();
        let request = self.request();
        self.ask(m, request, Command::Put { readings, ack: Ack::Disk });
    }

    /// Imports a recording of the last month into a random gateway. No alarm rule applies to it.
    pub(super) fn import(&mut self, rng: &mut Rng) {
        let end = truth(self.queue.now()) - Duration::from_millis(rng.below(30 * 86_400_000) as u64);
        let readings = (0..IMPORT_READINGS).rev().map(|age| Reading::new(1.0, end - Duration::from_secs(60 * age)));
        self.write(rng.below(self.members.len()), "imported", readings);
    }

    /// A gateway gets late readings of its sensor, which show an excursion.
    pub(super) fn upload_excursion(&mut self, m: usize) {
        // After the last change, an excursion would not be late: it would be the sensor's newest reading.
        if self.members[m].node.is_some()
            && !CHANGES_ONLY.contains(&m)
            && let Some(readings) = self.week.measured.upload(m, self.queue.now(), LATE_EXCURSION)
        {
            for (time, value) in readings {
                self.note_measured(m, SENSOR, time, value, true);
            }
            self.write(m, SENSOR, readings.map(|(time, value)| Reading::new(value, truth(time))));
        }
    }
}

/// Whether a gateway has joined and has its first stamp. Before, it asks a client to try again.
fn takes_readings(node: &Node) -> bool {
    node.group().is_some() && node.start().is_some()
}

impl ProbeRun {
    fn on_reading(&mut self, now: u64, period: u64) {
        if self.last + period < now {
            self.first = now;
        }
        self.last = now;
    }
}
