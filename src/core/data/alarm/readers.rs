//! Gateways that read the same device. Their channels are one subject, which is named after the reader that rang first.

use std::collections::BTreeMap;

use crate::data::alarm::about::About;
use crate::data::alarm::scene::Scene;
use crate::data::state::entry::Key;
use sensorctl_fusion::grouping;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// One sensor as an alarm sees it.
pub(super) struct Sensor<'a> {
    /// The channel that has the sensor's newest value, and its reading.
    pub key: &'a Key,
    pub reading: &'a Reading,
    /// The channels of the sensor's other readers, as alarm subjects.
    pub aliases: Vec<About>,
    /// Whether any of its readers has a value that has not stopped. The newest value then counts, whoever has read it.
    pub has_live_reader: bool,
}

impl Sensor<'_> {
    /// A reader with a usable value is preferred, and then the one with the newest.
    fn rank(&self) -> (bool, Wall) {
        (self.reading.usable_value().is_some(), self.reading.time)
    }
}

/// Combines the readings of each device into one sensor.
pub(super) fn sensors<'a>(readings: impl Iterator<Item = &'a (Key, Reading)>, scene: &Scene<'_>) -> Vec<Sensor<'a>> {
    let mut sensors: Vec<Sensor<'a>> = Vec::new();
    let mut by_device = BTreeMap::new();
    for (key, reading) in readings {
        let mut sensor = Sensor { key, reading, aliases: Vec::new(), has_live_reader: is_live(key, reading, scene) };
        let index = reading.device.as_deref().map(|device| *by_device.entry(device).or_insert(sensors.len()));
        let Some(known) = index.and_then(|index| sensors.get_mut(index)) else {
            sensors.push(sensor);
            continue;
        };

        known.has_live_reader |= sensor.has_live_reader;
        if sensor.rank() > known.rank() {
            std::mem::swap(&mut known.key, &mut sensor.key);
            known.reading = reading;
        }
        known.aliases.push(About::of_sensor(sensor.key));
    }
    sensors
}

/// The channels that have stopped while another gateway reads their sensor.
pub fn replaced_sensors(scene: &Scene<'_>) -> Vec<Key> {
    let mut live: BTreeMap<&str, Vec<(&Key, &Reading)>> = BTreeMap::new();
    for (key, reading) in scene.readings {
        if let Some(device) = reading.device.as_deref()
            && is_live(key, reading, scene)
        {
            live.entry(device).or_default().push((key, reading));
        }
    }

    let replaced = scene.readings.iter().filter(|(key, reading)| {
        let mut of_device = reading.device.as_deref().and_then(|device| live.get(device)).into_iter().flatten();
        scene.has_stopped(key, reading) && of_device.any(|other| are_of_same_sensor(*other, (key, reading)))
    });
    replaced.map(|(key, _)| key.clone()).collect()
}

fn is_live(key: &Key, reading: &Reading, scene: &Scene<'_>) -> bool {
    reading.usable_value().is_some() && !scene.has_stopped(key, reading)
}

/// Whether two readings are of one sensor. A device may also measure several quantities, such as a temperature and a leak.
pub(crate) fn are_of_same_sensor(first: (&Key, &Reading), second: (&Key, &Reading)) -> bool {
    fn quantity<'a>((key, reading): (&'a Key, &'a Reading)) -> &'a str {
        reading.quantity.as_deref().unwrap_or_else(|| grouping::quantity(&key.channel))
    }
    first.1.device.is_some()
        && first.1.device == second.1.device
        && grouping::is_meant(quantity(first), quantity(second))
}
