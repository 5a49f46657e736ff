//! Gateways that read the same device. Their channels are one subject, which is named after the reader that rang first.

use std::collections::BTreeMap;

use crate::data::alarm::about::About;
use crate::data::fusion::grouping;
use crate::data::state::entry::Key;
use crate::reading::Reading;
use crate::time::Wall;

/// One sensor as an alarm sees it.
pub(super) struct Sensor<'a> {
    /// The channel that has the sensor's newest value, and its reading.
    pub key: &'a Key,
    pub reading: &'a Reading,
    /// The subjects that the channels of its other readers would be.
    pub aliases: Vec<About>,
}

impl Sensor<'_> {
    /// A reader with a usable value is preferred, and then the one with the newest.
    fn rank(&self) -> (bool, Wall) {
        (self.reading.usable_value().is_some(), self.reading.time)
    }
}

/// Takes the readings of one device together.
pub(super) fn sensors<'a>(readings: impl Iterator<Item = &'a (Key, Reading)>) -> Vec<Sensor<'a>> {
    let mut sensors: Vec<Sensor<'a>> = Vec::new();
    let mut by_device = BTreeMap::new();
    for (key, reading) in readings {
        let mut sensor = Sensor { key, reading, aliases: Vec::new() };
        let index = reading.device.as_deref().map(|device| *by_device.entry(device).or_insert(sensors.len()));
        let Some(known) = index.and_then(|index| sensors.get_mut(index)) else {
            sensors.push(sensor);
            continue;
        };

        if sensor.rank() > known.rank() {
            std::mem::swap(&mut known.key, &mut sensor.key);
            known.reading = reading;
        }
        known.aliases.push(About::of_sensor(sensor.key));
    }
    sensors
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
