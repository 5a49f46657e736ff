//! Sensors of Linux's industrial I/O subsystem, such as the BME280 and the DHT22.
//!
//! Source: Documentation/ABI/testing/sysfs-bus-iio in the Linux kernel. A value is in `in_NAME_input`, or is
//! `(in_NAME_raw + offset) * scale`; offset and scale belong to one input, or to all of its type.

use std::fs;
use std::path::Path;
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use crate::sensors::feed::Feed;
use crate::sensors::sysfs::{self, Reader, SensorError, file_name, first_line, number};
use sensorctl_config::sources::IioSource;
use sensorctl_formats::description::{Description, Identity};
use sensorctl_formats::names::channel_of;
use sensorctl_formats::profile::Transport;
use sensorctl_values::id::Channel;

/// How long the drivers may take, all together.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Read attempts per input: a DHT22 often misses a request.
const TRIES: usize = 3;

/// One input of a device.
struct Input {
    channel: Channel,
    /// The serial number of its device and its name, if the driver exposes that number.
    identity: Option<Identity>,
    chip: String,
    name: String,
    /// Without a scale, a raw value is a unitless ADC count.
    has_unit: bool,
    value: Result<f64, SensorError>,
}

pub(super) async fn run(config: IioSource, feed: &Feed) {
    let mut reader = Reader::new(read_device);
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let devices =
            sysfs::entries(&config.folder()).into_iter().filter(|path| file_name(path).starts_with("iio:device"));
        let (inputs, silent) = reader.read(devices.collect(), ANSWER_TIMEOUT).await;

        let readings = inputs.into_iter().map(|input| {
            let mut sensor = Description::default();
            if input.has_unit {
                sensor = config.profiles.loaded.describe(
                    Transport::Iio,
                    [&input.chip, &input.name],
                    input.value.as_ref().ok().copied(),
                );
            }
            sensor.identity = input.identity;
            (input.channel, sensor.reading(input.value, feed.now()))
        });
        sysfs::send(feed, (readings.collect(), silent), "iio", config.none()).await;
    }
}

fn read_device(device: &Path) -> Vec<Input> {
    let chip = first_line(&device.join("name")).unwrap_or_else(|| "unknown".to_owned());
    let serial = ["serialnumber", "serial_number"].iter().find_map(|file| first_line(&device.join(file)));
    let own = serial.clone().or_else(|| first_line(&device.join("label"))).unwrap_or_else(|| bus_address(device));

    let inputs = sysfs::entries(device).into_iter().filter_map(|file| {
        let file_name = file_name(&file);
        let (name, form) = file_name.strip_prefix("in_")?.rsplit_once('_')?;
        let is_raw = form == "raw" && !device.join(format!("in_{name}_input")).exists();
        if form != "input" && !is_raw {
            return None;
        }

        let kind = name.split(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default();
        let (offset, scale) = if is_raw {
            (setting(device, name, kind, "offset"), setting(device, name, kind, "scale"))
        } else {
            (None, Some(Ok(1.0)))
        };
        let has_unit = scale.is_some();

        let value = (1..TRIES).fold(number(&file), |read, _| read.or_else(|_| number(&file)));
        let value = value.and_then(|number| Ok((number + offset.unwrap_or(Ok(0.0))?) * scale.unwrap_or(Ok(1.0))?));

        let identity = serial.as_ref().map(|serial| Identity::worldwide(&format!("iio/{chip}/{serial}/{name}")));
        Some(Input {
            channel: channel_of(["iio", &chip, &own, name]),
            identity,
            chip: chip.clone(),
            name: name.to_owned(),
            has_unit,
            value,
        })
    });
    inputs.collect()
}

/// The offset or scale of an input, from the most specific file that exists: for the input itself, for its number, for
/// its modifier, or for its type.
fn setting(device: &Path, name: &str, kind: &str, what: &str) -> Option<Result<f64, SensorError>> {
    let without_number: String = name.chars().filter(|c| !c.is_ascii_digit()).collect();
    let owners = [name, name.split('_').next().unwrap_or(name), &without_number, kind];
    let file = owners.iter().map(|owner| device.join(format!("in_{owner}_{what}"))).find(|file| file.exists())?;
    Some(number(&file))
}

/// Where a device is connected, as `1-0076` on I²C. Unlike the number in `iio:device0` that survives a restart.
fn bus_address(device: &Path) -> String {
    let real = fs::canonicalize(device).unwrap_or_else(|_| device.to_owned());
    real.parent().filter(|parent| !parent.ends_with("iio/devices")).map_or_else(|| file_name(device), file_name)
}
