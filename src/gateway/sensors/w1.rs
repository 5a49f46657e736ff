//! 1-Wire thermometers such as the DS18B20, by their serial numbers.
//!
//! Source: Documentation/w1/slaves/w1_therm in the Linux kernel. `w1_slave` has two lines: the sensor's nine bytes and whether
//! their checksum is right, then the same bytes and `t=` in millidegrees.

use std::path::Path;
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use crate::sensors::feed::Feed;
use crate::sensors::sysfs::{self, Reader, file_name};
use sensorctl_config::sources::W1Source;
use sensorctl_formats::description::{Description, Identity};
use sensorctl_formats::names::channel_of;
use sensorctl_formats::profile::{Profiles, Transport};

/// The family codes with which the serial numbers of thermometers begin.
const THERMOMETERS: [&str; 5] = ["10-", "22-", "28-", "3b-", "42-"];
/// A conversion takes 750 ms and may be repeated once. The bus may do one at a time.
const TIMEOUT_EACH: Duration = Duration::from_secs(2);

pub(super) async fn run(config: W1Source, feed: &Feed) {
    let mut reader = Reader::new(|device| vec![(file_name(device), read(device))]);
    let mut ticks = tokio::time::interval(config.interval.0);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

    loop {
        ticks.tick().await;
        let devices =
            sysfs::entries(&config.folder()).into_iter().filter(|path| !file_name(path).starts_with("w1_bus"));
        let (thermometers, others): (Vec<_>, Vec<_>) = devices.partition(|path| is_thermometer(&file_name(path)));
        for path in others {
            feed.skip(&file_name(&path), "it is not a thermometer");
        }

        let within = TIMEOUT_EACH * thermometers.len() as u32;
        let (values, silent) = reader.read(thermometers, within).await;
        let readings = values.into_iter().map(|(serial, value)| {
            let reading = describe(&config.profiles.loaded, &serial).reading(value, feed.now());
            (channel_of(["w1", &serial, "temperature"]), reading)
        });
        sysfs::send(feed, (readings.collect(), silent), "w1", config.none()).await;
    }
}

/// The thermometer with this serial number.
pub(super) fn describe<'a>(profiles: &'a Profiles, serial: &str) -> Description<'a> {
    let identity = Some(Identity::worldwide("w1").below(serial));
    Description { identity, ..profiles.describe(Transport::W1, [serial, "temperature"], None) }
}

/// Whether this is the serial number of a thermometer: its family, and twelve digits.
pub(crate) fn is_thermometer(name: &str) -> bool {
    let digits = THERMOMETERS.iter().find_map(|family| name.strip_prefix(family));
    digits.is_some_and(|digits| digits.len() == 12 && digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

const WIRING_HINT: &str = "check its wiring and its power";

/// Why a thermometer yields no measurement.
#[derive(Debug, thiserror::Error)]
enum ProbeError {
    #[error(transparent)]
    Io(#[from] std::io::Error),
    #[error("the sensor does not answer; {WIRING_HINT}")]
    NoAnswer,
    #[error("the checksum of its answer is wrong; {WIRING_HINT}")]
    Checksum,
    #[error("the sensor answers with zeros; {WIRING_HINT}")]
    AllZeros,
    #[error("the sensor has its power-on value, 85 °C; {WIRING_HINT}")]
    PowerOnValue,
    #[error("the thermocouple is open or shorted; {WIRING_HINT}")]
    ThermocoupleFault,
}

fn read(device: &Path) -> Result<f64, ProbeError> {
    measure(&file_name(device), || std::fs::read_to_string(device.join("w1_slave")))
}

/// Converts once more after a wrong answer. Long cables garble one now and then, which is no fault of the sensor.
fn measure(serial: &str, mut convert: impl FnMut() -> std::io::Result<String>) -> Result<f64, ProbeError> {
    millidegrees(serial, &convert()?).or_else(|_| millidegrees(serial, &convert()?))
}

fn millidegrees(serial: &str, text: &str) -> Result<f64, ProbeError> {
    let (first, second) = text.split_once('\n').unwrap_or_default();
    let bytes: Vec<&str> = first.split(' ').take(9).collect();

    // A MAX31850 has a fault bit in its first byte, and the kind of the fault in its third.
    let bits = |index: usize| bytes.get(index).and_then(|byte| u8::from_str_radix(byte, 16).ok()).unwrap_or(0);
    // The DS1825 has the same family code, but the top bit of its fifth byte is clear.
    let has_fault = serial.starts_with("3b-") && bits(4) & 0x80 != 0 && (bits(0) & 1 != 0 || bits(2) & 7 != 0);

    match second.split_once("t=").and_then(|(_, number)| number.trim().parse::<i32>().ok()) {
        None => Err(ProbeError::NoAnswer),
        Some(_) if !first.trim_end().ends_with("YES") => Err(ProbeError::Checksum),
        // A data line stuck low yields a valid checksum.
        Some(_) if bytes.iter().all(|byte| *byte == "00") => Err(ProbeError::AllZeros),
        // A real measurement of 85 °C has 0x10 in this byte.
        Some(85_000) if bytes.get(6) == Some(&"0c") => Err(ProbeError::PowerOnValue),
        Some(_) if has_fault => Err(ProbeError::ThermocoupleFault),
        Some(millidegrees) => Ok(f64::from(millidegrees)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_two_wrong_answers_in_a_row_are_an_error() {
        let answer = |check: &str| Ok(format!("72 01 4b 46 7f ff 0e 10 57 : crc=57 {check}\n t=23125\n"));
        for (checks, expected) in [(["NO", "YES"], Some(23_125.0)), (["NO", "NO"], None)] {
            let mut checks = checks.into_iter();
            assert_eq!(measure("28-1", || answer(checks.next().unwrap())).ok(), expected);
        }
    }

    #[test]
    fn values_that_a_sensor_has_not_measured_are_errors() {
        let read = |bytes: &str, check: &str, value: i32| {
            millidegrees("3b-1", &format!("{bytes} : crc=00 {check}\n{bytes} t={value}\n"))
                .map_err(|error| error.to_string())
        };
        assert_eq!(read("5e ff 4b 46 7f ff 02 10 b6", "YES", -10_125), Ok(-10_125.0));
        assert_eq!(read("50 05 4b 46 7f ff 10 10 bd", "YES", 85_000), Ok(85_000.0));
        for (wrong, part) in [
            (read("50 05 4b 46 7f ff 0c 10 1c", "YES", 85_000), "power-on"),
            (read("72 01 4b 46 7f ff 0e 10 57", "NO", 23_125), "checksum"),
            (read("00 00 00 00 00 00 00 00 00", "YES", 0), "zeros"),
            (read("91 01 12 19 f0 ff ff ff 2f", "YES", 25_000), "thermocouple"),
            (millidegrees("", "").map_err(|error| error.to_string()), "does not answer"),
        ] {
            assert!(wrong.as_ref().is_err_and(|why| why.contains(part)), "{wrong:?}");
        }
    }
}
