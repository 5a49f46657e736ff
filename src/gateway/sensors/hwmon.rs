//! Linux sysfs: `class/thermal/thermal_zone*` and `class/hwmon/hwmon*`.
//!
//! Source: Documentation/hwmon/sysfs-interface in the Linux kernel (millidegrees, millivolts, milliamperes, microwatts,
//! microjoules, revolutions per minute; `*_fault` and `*_enable`).

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::sensors::feed::Feed;
use crate::sensors::sysfs::{self, Reader, SensorError, file_name, first_line};
use crate::sensors::w1;
use sensorctl_config::sources::HwmonSource;
use sensorctl_formats::Readings;
use sensorctl_formats::names::{Names, part};
use sensorctl_formats::profile::{Profiles, Transport};
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// How long the drivers may take, all together. Some read slow buses.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn run(config: HwmonSource, feed: &Feed) {
    let root = PathBuf::from(&config.root);
    let mut names = Names::default();
    let mut reader = Reader::new(read_device);
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        let (sensors, silent) = reader.read(devices(&root), ANSWER_TIMEOUT).await;
        let none = format!("{}/class/thermal and hwmon show no sensor", config.root);
        sysfs::send(feed, (readings(sensors, &mut names, feed.now()), silent), "hwmon", none).await;
    }
}

/// A sensor read from a sysfs file.
#[derive(Debug)]
struct Sensor {
    /// Its file, by a path that stays the same when devices are numbered anew.
    id: String,
    channel: String,
    /// The name of its chip, or `thermal` for a thermal zone.
    chip: String,
    /// The type of its file, as `temp`.
    kind: &'static str,
    /// Its serial number, if it is a 1-Wire thermometer.
    serial: Option<String>,
    value: Result<f64, SensorError>,
}

/// Everything below `root` that can be read; a sensor that cannot is a reading of quality bad.
#[cfg(test)]
pub(super) fn read_tree(root: &Path, time: Wall) -> Readings {
    let sensors = devices(root).iter().flat_map(|device| read_device(device)).collect();
    readings(sensors, &mut Names::default(), time)
}

/// Thermal zones and chips.
fn devices(root: &Path) -> Vec<PathBuf> {
    [("class/thermal", "thermal_zone"), ("class/hwmon", "hwmon")]
        .into_iter()
        .flat_map(|(folder, prefix)| {
            let entries = fs::read_dir(root.join(folder)).into_iter().flatten().flatten();
            entries
                .filter(move |entry| {
                    entry.file_name().to_str().and_then(|name| name.strip_prefix(prefix)).is_some_and(is_number)
                })
                .map(|entry| entry.path())
        })
        .collect()
}

/// Readings in the order of the devices' stable paths, by which equal names are told apart.
fn readings(mut sensors: Vec<Sensor>, names: &mut Names, time: Wall) -> Readings {
    sensors.sort_by(|a, b| a.id.cmp(&b.id));

    let profiles = Profiles::default();
    let readings = sensors.into_iter().filter_map(|sensor| {
        let description = match &sensor.serial {
            Some(serial) => w1::describe(&profiles, serial),
            None => profiles.describe(Transport::Hwmon, [&sensor.chip, sensor.kind], None),
        };
        let reading = Reading { machine: true, ..description.reading(sensor.value, time) };
        Some((Channel::new(&names.apart(&sensor.id, sensor.channel)).ok()?, reading))
    });
    readings.collect()
}

/// The types of files that are read.
const KINDS: &[&str] = &["temp", "in", "curr", "power", "energy", "fan", "humidity"];

/// The sensors of a thermal zone or a chip.
fn read_device(device: &Path) -> Vec<Sensor> {
    let stable = fs::canonicalize(device.join("device")).or_else(|_| fs::canonicalize(device));
    let stable = stable.unwrap_or_else(|_| device.to_owned()).display().to_string();
    let number = file_name(device);

    if number.starts_with("thermal_zone") {
        let name = first_line(&device.join("type")).unwrap_or(number);
        let channel = format!("thermal/{}", part(&name));
        return vec![Sensor {
            id: stable,
            channel,
            chip: "thermal".to_owned(),
            kind: "temp",
            serial: None,
            value: sysfs::number(&device.join("temp")),
        }];
    }

    let chip = first_line(&device.join("name")).unwrap_or(number);
    // All 1-Wire thermometers have the same chip and the same file: their serial numbers tell them apart.
    let serial = Some(file_name(Path::new(&stable))).filter(|name| w1::is_thermometer(name));
    // Older drivers have their files one folder further down.
    let folders = [device.to_owned(), device.join("device")];
    let found = folders.iter().map(|folder| inputs(folder)).find(|inputs| !inputs.is_empty()).unwrap_or_default();

    let sensors = found.into_iter().filter_map(|(file, stem, kind)| {
        let beside = |what: &str| first_line(&file.with_file_name(format!("{stem}_{what}")));
        if beside("enable").as_deref() == Some("0") {
            return None;
        }

        let label = serial.clone().or_else(|| beside("label")).unwrap_or_else(|| stem.clone());
        let value = match beside("fault").as_deref() {
            Some("1") => Err(SensorError::Fault { stem: stem.clone() }),
            _ => sysfs::number(&file),
        };
        let channel = format!("hwmon/{}/{}", part(&chip), part(&label));
        Some(Sensor {
            id: format!("{stable}/{chip}/{stem}"),
            channel,
            chip: chip.clone(),
            kind,
            serial: serial.clone(),
            value,
        })
    });
    sensors.collect()
}

/// Files such as `temp1_input`, with their stem and type. Power falls back to its average if only that is exposed.
fn inputs(folder: &Path) -> Vec<(PathBuf, String, &'static str)> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    let mut found = Vec::new();
    for name in entries.filter_map(|entry| entry.file_name().into_string().ok()) {
        let stem = name.strip_suffix("_input").or_else(|| {
            let stem = name.strip_suffix("_average").filter(|stem| stem.starts_with("power"))?;
            (!folder.join(format!("{stem}_input")).exists()).then_some(stem)
        });
        let Some(stem) = stem else { continue };
        let kind = KINDS.iter().find(|prefix| stem.strip_prefix(**prefix).is_some_and(is_number));
        if let Some(kind) = kind {
            found.push((folder.join(&name), stem.to_owned(), *kind));
        }
    }
    found
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}
