//! Recognizes the channels that Home Assistant has sent. As entities, it would send them again under new names, without
//! end.
//!
//! | integration | channels |
//! |---|---|
//! | InfluxDB | `<database>/<measurement>/domain/<domain>/entity_id/<id>/<field>`, perhaps with further tags |
//! | MQTT Statestream | `<base>/<id>` for the state of a sensor, and else `<base>/<domain>/<id>/<attribute>` |
//!
//! The topics of Statestream look like those of an ESPHome. So a base counts only if its name says so, or if one of this
//! cluster's own entities is below it.
//!
//! Only names are used, so it does not matter which gateway, of which release, has read a channel.

use std::collections::BTreeSet;

/// Home Assistant's domains whose states or attributes can be numbers or switches.
const DOMAINS: &str = "air_quality alarm_control_panel automation binary_sensor button calendar camera climate counter \
    cover device_tracker event fan geo_location group humidifier input_boolean input_datetime input_number input_select \
    input_text lawn_mower light lock media_player number person plant remote schedule script select sensor siren sun \
    switch text timer todo update vacuum valve water_heater weather zone";
/// A name of this length may have been shortened, and have lost its tags.
const SHORTENED_BYTES_MIN: usize = 180;

/// Tells which channels are from Home Assistant.
pub(super) struct Imported<'a> {
    /// How the ids of this cluster's entities begin, unless the user has renamed them.
    own_prefix: String,
    statestream_bases: BTreeSet<&'a str>,
    domains: BTreeSet<&'static str>,
}

impl<'a> Imported<'a> {
    /// Finds the base topics of Statestream among all channels of a cluster.
    pub(super) fn among(channels: &BTreeSet<&'a str>, cluster: &str) -> Self {
        let own_prefix = format!("sensorctl_{}_", slug(cluster));
        let mut imported =
            Self { own_prefix, statestream_bases: BTreeSet::new(), domains: DOMAINS.split(' ').collect() };

        let entities = channels.iter().flat_map(|channel| imported.as_statestream(channel));
        let of_statestream = entities.filter(|(base, id)| {
            has_base_name(base) || id.contains(&imported.own_prefix) || is_second_echo(base, id, channels)
        });
        imported.statestream_bases = of_statestream.map(|(base, _)| base).collect();
        imported
    }

    /// Whether a channel is from Home Assistant.
    pub(super) fn has(&self, channel: &str) -> bool {
        is_of_influxdb(channel) || self.as_statestream(channel).any(|(base, _)| self.statestream_bases.contains(base))
    }

    /// Whether a channel is one of this cluster's own entities that has come back.
    pub(super) fn is_echo(&self, channel: &str) -> bool {
        channel.contains(&self.own_prefix) && self.has(channel)
    }

    /// Each base and entity id that a channel may consist of.
    fn as_statestream<'c>(&self, channel: &'c str) -> impl Iterator<Item = (&'c str, &'c str)> {
        let attributes = channel.match_indices('/').filter_map(move |(end, _)| {
            let (domain, rest) = channel[end + 1..].split_once('/')?;
            let (id, _attribute) = rest.split_once('/')?;
            self.domains.contains(domain).then_some((&channel[..end], id))
        });
        channel.rsplit_once('/').into_iter().chain(attributes)
    }
}

fn is_of_influxdb(channel: &str) -> bool {
    let has_tags = channel.contains("/domain/") && channel.contains("/entity_id/");
    // The measurement of an entity without a unit is its id, which may leave no room for the tags.
    let measurement = channel.split('/').nth(1).unwrap_or_default();
    let names_entity = measurement.starts_with("sensor.") || measurement.starts_with("binary_sensor.");
    has_tags || (names_entity && channel.len() >= SHORTENED_BYTES_MIN)
}

/// Whether the last level of a base needs no other evidence. `homeassistant` alone is also the default name of Home
/// Assistant's machine, whose own sensors other programs report. A host name has no underscore.
fn has_base_name(base: &str) -> bool {
    let last = base.rsplit('/').next().unwrap_or_default().to_ascii_lowercase();
    let may_be_host = last.contains("homeassistant") || last.contains("home-assistant");
    last.contains("statestream") || last.contains("home_assistant") || (may_be_host && last.contains("state"))
}

/// Whether an id is the entity of another channel below its base, which is itself an entity of the same device. That
/// shows the loop even if the user has renamed the device: `ha/cellar_ha_cellar_temp` beside `ha/cellar_temp`.
fn is_second_echo(base: &str, id: &str, channels: &BTreeSet<&str>) -> bool {
    let Some((device, _)) = id.split_once('_') else { return false };
    let marker = format!("_{}_", slug(base));
    id.match_indices(&marker).any(|(start, _)| {
        let first_echo = &id[start + marker.len()..];
        first_echo.starts_with(device) && channels.contains(format!("{base}/{first_echo}").as_str())
    })
}

/// An ASCII name as Home Assistant writes it in ids.
fn slug(name: &str) -> String {
    let words = name.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    words.collect::<Vec<_>>().join("_").to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channels_of_home_assistant_are_told_from_those_of_devices() {
        let shortened = format!("db/sensor.{}", "x".repeat(190));
        let imported = [
            "home_assistant/%C2%B0C/domain/sensor/entity_id/porch/value",
            "db/W/domain/sensor/entity_id/plug/source/HA/value",
            &shortened,
            "my/statestream/porch",
            "home_assistant/porch",
            "homeassistant_states/porch",
            "out/homeassistant/sensorctl_my_lab_freezer_temp",
            "out/homeassistant/porch",
            "ha/sensorctl_my_lab_freezer_temp",
            "ha/porch",
            "ha/sensor/porch/interval/0",
            "ha/switch/pump/state",
            "house/out/cellar_temp",
            "house/out/cellar_house_out_cellar_temp",
        ];
        let of_devices = [
            "attic/water",
            "attic/switch/pump/state",
            "ha/shed/probe/temp",
            "pump/temp",
            "pump/heat_pump_temp",
            "pi/sensorctl_cpu",
            "db/dns/domain/example.org/time",
            "db/sensor.1/temp",
            "telegraf/homeassistant/system/load1",
            "db/system/host/homeassistant/load1",
            "glances/homeassistant.local/cpu",
            "home-assistant-pi/temp",
        ];

        let channels = imported.into_iter().chain(of_devices).collect();
        let found = Imported::among(&channels, "My-Lab");

        assert_eq!(imported.into_iter().find(|channel| !found.has(channel)), None);
        assert_eq!(of_devices.into_iter().find(|channel| found.has(channel)), None);
    }
}
