//! Uploads of weather stations: the forms of Ecowitt's protocol and of Weather Underground's.
//!
//! Both name each field with its imperial unit, as in `tempf`. The fields keep their names and their units here.

use glob::Pattern;

use crate::formats::json::CLOCKS_SET;
use crate::formats::names::{channel_of, digest, sensor_id};
use crate::formats::payload::{Decoded, Measured, failed};
use sensorctl_core::reading::Reading;
use sensorctl_core::time::Wall;

/// What Weather Underground's protocol sends for a sensor that gives no value.
const NO_VALUE: f64 = -9999.0;

/// Fields about the station and the upload.
const HEADERS: &str =
    "PASSKEY ID PASSWORD dateutc stationtype model freq softwaretype action realtime rtfreq interval runtime heap";

/// Units, and patterns of the fields that have them.
const UNITS: &[(&str, &str)] = &[
    ("°F", "tempf tempinf temp[0-9]*f indoortempf dewptf windchillf soiltempf soiltemp[0-9]*f tf_ch[0-9] tf_co2"),
    ("%", "humidity humidityin humidity[0-9]* indoorhumidity soilmoisture* humi_co2 leafwetness*"),
    ("inHg", "baromin baromrelin baromabsin"),
    ("mph", "windspeedmph windgustmph windspdmph_* windgustmph_* maxdailygust"),
    ("°", "winddir winddir_* windgustdir windgustdir_*"),
    ("in/h", "rainratein rrain_piezo"),
    ("in", "*rainin [ehdwmy]rain_piezo"),
    ("W/m²", "solarradiation"),
    ("µg/m³", "pm25_* pm10_* AqPM2.5 AqPM10"),
    ("ppm", "co2 co2_24h co2in co2in_24h"),
    ("km", "lightning"),
    ("V", "soilbatt[0-9]* wh40batt wh68batt wh80batt wh90batt console_batt"),
];

/// Reads the fields of an upload into channels below `prefix`.
///
/// # Errors
/// If it names no station.
pub(crate) fn read(prefix: &str, fields: &[(String, String)], now: Wall) -> Result<Decoded, String> {
    let field = |name: &str| fields.iter().find(|(key, text)| key == name && !text.is_empty()).map(|(_, text)| text);
    // The key lets its holder upload to Ecowitt's service, so it is not shown.
    let ecowitt = field("PASSKEY").map(|key| digest(key));
    let is_listed = ecowitt.is_some();
    let station = ecowitt.or_else(|| field("ID").cloned());
    let station = station.ok_or("an upload has neither Ecowitt's PASSKEY nor Weather Underground's ID")?;
    let own_time = field("dateutc").and_then(|text| time(text, now));
    let time = own_time.unwrap_or(now);
    let mut decoded = Decoded { device: station.clone(), has_time: own_time.is_some(), ..Decoded::default() };
    for (key, text) in fields.iter().filter(|(key, _)| !HEADERS.split(' ').any(|header| header == key)) {
        let channel = channel_of(prefix.split('/').chain([&*station, key]));
        let reading = match text.trim().parse::<f64>() {
            Ok(value) if value == NO_VALUE || !value.is_finite() => failed(&value.to_string(), unit(key), time),
            Ok(value) => Reading { unit: unit(key), ..Reading::new(value, time) },
            Err(_) => {
                decoded.skipped.push((channel.to_string(), "it is not a number".to_owned()));
                decoded.empty.push(channel);
                continue;
            }
        };
        let device = Some(sensor_id(&format!("weather/{station}/{key}")));
        decoded.values.push(Measured { channel, reading: Reading { device, ..reading }, is_listed });
    }
    Ok(decoded)
}

fn unit(key: &str) -> Option<String> {
    let matches = |pattern: &str| Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(key));
    UNITS.iter().find(|(_, patterns)| patterns.split(' ').any(matches)).map(|(unit, _)| (*unit).to_owned())
}

/// Reads `2026-05-04 10:00:00` in UTC. `now`, and the time of a clock that is ahead or was never set, do not count.
fn time(text: &str, now: Wall) -> Option<Wall> {
    let civil = jiff::civil::DateTime::strptime("%Y-%m-%d %H:%M:%S", text).ok()?;
    let millis = jiff::tz::Offset::UTC.to_timestamp(civil).ok()?.as_millisecond();
    Some(Wall::from_millis(u64::try_from(millis).ok()?)).filter(|time| (CLOCKS_SET..=now).contains(time))
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: Wall = Wall::from_millis(1_800_000_000_000);

    fn upload(form: &str) -> Result<Decoded, String> {
        let fields = form.split('&').filter_map(|field| field.split_once('='));
        read("w", &fields.map(|(key, text)| (key.to_owned(), text.to_owned())).collect::<Vec<_>>(), NOW)
    }

    #[test]
    fn fields_have_the_units_of_their_protocol_and_unknown_ones_have_none() {
        let form =
            "ID=roof&PASSWORD=1&dateutc=2027-01-15 07:59:00&temp2f=50&dailyrainin=0.1&tempf=-9999&new=3&sky=clear";
        let decoded = upload(form).unwrap();
        let shown = |value: &Measured| format!("{} {:?} {:?}", value.channel, value.reading.value, value.reading.unit);
        let expected = [
            "w/roof/temp2f Some(50.0) Some(\"°F\")",
            "w/roof/dailyrainin Some(0.1) Some(\"in\")",
            "w/roof/tempf None Some(\"°F\")",
            "w/roof/new Some(3.0) None",
        ];
        assert_eq!(decoded.values.iter().map(shown).collect::<Vec<_>>(), expected);
        assert_eq!(NOW.millis_after(decoded.values[0].reading.time), 60_000);
        assert_eq!(decoded.skipped[0].0, "w/roof/sky");
    }

    #[test]
    fn a_station_must_name_itself_and_its_key_is_not_shown() {
        assert!(upload("tempf=50").unwrap_err().contains("PASSKEY"));
        assert!(!format!("{:?}", upload("PASSKEY=SECRET&tempf=50").unwrap()).contains("SECRET"));
    }
}
