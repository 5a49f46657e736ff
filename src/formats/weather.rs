//! Uploads of weather stations: forms whose fields keep their names. Profiles know the protocols and their units.

use serde_json::Value;
use url::Url;

use crate::description::Identity;
use crate::payload::{self, Decoded};
use crate::profile::{Content, Envelope, Profiles, Transport};
use sensorctl_values::time::{CLOCKS_SET, Wall};

/// The fields of a form.
pub fn fields(form: &str) -> Vec<(String, String)> {
    let mut url = Url::parse("http://form/").expect("the URL is valid");
    url.set_query(Some(form));
    url.query_pairs().into_owned().collect()
}

/// An upload that does not say which station has sent it.
#[derive(Debug, thiserror::Error)]
#[error("an upload has no station id: expected PASSKEY, ID, id or wsid")]
pub struct UnnamedStation;

/// Reads the fields of an upload into channels below `prefix`. `has_stray_bytes` is that of its decoded body.
///
/// # Errors
/// If it names no station.
pub fn read(
    profiles: &Profiles,
    prefix: &str,
    fields: &[(String, String)],
    has_stray_bytes: bool,
    now: Wall,
) -> Result<Decoded, UnnamedStation> {
    let message: Value = fields.iter().filter(|(_, text)| !text.is_empty()).cloned().collect();
    let mut origin = match profiles.classify(&Envelope::new(Transport::Weather, ""), &message) {
        (_, Content::Data(origin)) if !origin.device.is_empty() => origin,
        _ => return Err(UnnamedStation),
    };
    origin.has_stray_bytes = has_stray_bytes;
    origin.prefix = format!("{prefix}/{}", origin.device);
    origin.topic.clone_from(&origin.device);
    origin.identity = Identity::worldwide("weather").below(&origin.device);
    origin.key = origin.identity.clone();
    let own_time = message["dateutc"].as_str().and_then(|text| time(text, now));
    let mut decoded = payload::all(&origin, &fields.iter().cloned().collect(), own_time.unwrap_or(now));
    decoded.has_time |= own_time.is_some();
    Ok(decoded)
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

    fn upload(form: &str) -> Result<Decoded, UnnamedStation> {
        read(&Profiles::default(), "w", &fields(form), false, NOW)
    }

    #[test]
    fn an_upload_has_its_own_time_and_its_texts_are_skipped() {
        let form =
            "ID=roof&PASSWORD=1&dateutc=2027-01-15 07:59:00&temp2f=50&dailyrainin=0.1&tempf=-9999&new=3&sky=clear";
        let decoded = upload(form).unwrap();
        assert_eq!(NOW.millis_after(decoded.values[0].reading.time), 60_000);
        assert_eq!(decoded.skipped[0].0, "w/roof/sky");
    }

    #[test]
    fn a_station_must_name_itself_and_its_key_is_not_shown() {
        assert!(upload("tempf=50").unwrap_err().to_string().contains("PASSKEY"));
        assert!(!format!("{:?}", upload("PASSKEY=SECRET&tempf=50").unwrap()).contains("SECRET"));
    }
}
