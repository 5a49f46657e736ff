//! The room of `source add --room`: a fusion group whose members are the channels that match its patterns and
//! measure a temperature, humidity or CO2.
//!
//! The patterns are those of `--channels`. Without that option they are derived from what the source delivers (see
//! `choices`).
//!
//! Invariant: without `--channels`, the user is asked unless only one sensor can be meant.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Map;

use super::choices::{self, Candidate, Choice, parent_of};
use super::{Source, readers, registers, spelling};
use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::print::output::print_note;
use crate::verbs::gateway_file::API_TIMEOUT;
use crate::verbs::rules;
use sensorctl_api::endpoints;
use sensorctl_api::model::ReadingRow;
use sensorctl_config::SourceConfig;
use sensorctl_fusion::groups::is_meant;
use sensorctl_fusion::params::GroupRule;

/// Quantities that a room's sensors share, unlike battery levels and loads.
const CLIMATE: [&str; 3] = ["temperature", "humidity", "co2"];

/// The channels of a source, each with the quantity that the source states for it, if any.
type Channels<'a> = BTreeMap<&'a str, Option<&'a str>>;

/// The room to which a source's sensors are to be added.
pub(super) struct Room {
    client: Client,
    /// The room as requested: its name, the patterns of `--channels`, and the climate quantities.
    wanted: GroupRule,
    /// The group of this name in the gateway's file. Used if the cluster has agreed on none.
    in_file: Option<GroupRule>,
    /// The channels that are in other groups, and not in this one.
    in_other_rooms: BTreeSet<String>,
}

impl Room {
    pub(super) async fn new(
        client: &Client,
        name: &str,
        patterns: &[String],
        in_file: &[GroupRule],
    ) -> Result<Self, CliError> {
        let members = client.get(&endpoints::GROUP_MEMBERS, API_TIMEOUT).await?.members;
        let mut in_other_rooms: BTreeSet<String> = members.iter().map(|member| member.channel.clone()).collect();
        for member in members.iter().filter(|member| member.group == name) {
            in_other_rooms.remove(&member.channel);
        }

        let quantities = CLIMATE.map(str::to_owned).into();
        let wanted =
            GroupRule { name: name.to_owned(), channels: patterns.to_vec(), quantities, ..GroupRule::default() };
        let in_file = in_file.iter().find(|group| group.name == name).cloned();
        Ok(Self { client: client.clone(), wanted, in_file, in_other_rooms })
    }

    /// Whether the wait for devices can end once this channel has a reading.
    pub(super) fn awaits(&self, channel: &str, quantity: Option<&str>) -> bool {
        if self.has_patterns() {
            self.matches(channel)
                || self.wanted.channels.iter().any(|pattern| spelling::corrected_for(pattern, channel).is_some())
        } else {
            self.wanted.selects(channel, quantity) && !self.in_other_rooms.contains(channel)
        }
    }

    /// Adds the source's sensors to the room. `elsewhere` are readings of other gateways that must not join it.
    pub(super) async fn add(
        mut self,
        config: &SourceConfig,
        source: &Source,
        elsewhere: &[ReadingRow],
    ) -> Result<(), CliError> {
        let channels = channels_of(source);
        self.correct_patterns(&channels);

        let Choice { patterns, members } = if self.has_patterns() {
            self.select_by_patterns(config, source, &channels)?
        } else {
            self.select_sensor(config, source, &channels).await?
        };
        let members: Vec<String> = members.into_iter().map(|member| member.channel).collect();
        self.refuse_other_devices(source, &members, elsewhere).await?;

        let stored = self.store(&patterns, &members).await?.join(", ");
        let summary = format!("{} takes {stored}", self.wanted.name);
        if members.is_empty() {
            return Err(self.empty_room_error(&summary, config, &channels));
        }

        for row in source.readings.iter().filter(|row| row.unit.is_none() && members.contains(&row.channel)) {
            print_note(&format!(
                "{} has no unit, so it is not fused with sensors that have one; [[units]] gives it one",
                row.channel
            ));
        }
        print_note(&format!("{summary}, now {}; `sensorctl fuse` shows it", members.join(", ")));
        Ok(())
    }

    /// Whether the user has given `--channels`.
    fn has_patterns(&self) -> bool {
        !self.wanted.channels.is_empty()
    }

    /// Whether a pattern of `--channels` matches the channel.
    fn matches(&self, channel: &str) -> bool {
        self.wanted.channels.iter().any(|pattern| spelling::matches(pattern, channel))
    }

    /// Corrects the case and punctuation of each pattern that matches no channel as it was typed.
    fn correct_patterns(&mut self, channels: &Channels<'_>) {
        for pattern in &mut self.wanted.channels {
            if !channels.keys().any(|channel| spelling::matches(pattern, channel))
                && let Some(corrected) = channels.keys().find_map(|channel| spelling::corrected_for(pattern, channel))
            {
                *pattern = corrected;
            }
        }
    }

    /// The patterns of `--channels`, with the members that they have now.
    fn select_by_patterns(
        &self,
        config: &SourceConfig,
        source: &Source,
        channels: &Channels<'_>,
    ) -> Result<Choice, CliError> {
        let mut members = self.candidates(source, channels);
        members.retain(|member| self.matches(&member.channel));

        // A polled device that has answered has shown its channels. Devices that push may still report later.
        let has_shown_all = !config.listens() && !channels.is_empty();
        if members.is_empty() && has_shown_all {
            return Err(no_sensor());
        }
        Ok(Choice { patterns: self.wanted.channels.clone(), members })
    }

    /// Without `--channels`: the only sensor that can be meant, or else those that the user picks from a list.
    async fn select_sensor(
        &self,
        config: &SourceConfig,
        source: &Source,
        channels: &Channels<'_>,
    ) -> Result<Choice, CliError> {
        let mut candidates = self.candidates(source, channels);
        candidates.retain(|candidate| !source.copies.contains(&candidate.channel));
        if candidates.is_empty() {
            return Err(no_sensor());
        }

        let mut sensors = choices::of(&candidates, |parent| allows_wildcard(parent, &candidates, config));
        match self.obvious_sensor(config, &sensors) {
            Some(index) => Ok(sensors.swap_remove(index)),
            None => choices::ask(&self.wanted.name, sensors).await,
        }
    }

    /// The index of the only sensor that can be meant, if there is one.
    fn obvious_sensor(&self, config: &SourceConfig, sensors: &[Choice]) -> Option<usize> {
        let is_only_sensor = sensors.len() == 1;

        // The user has named a polled device by its address, so its only sensor is meant even if it is in another room.
        if !config.listens() {
            return is_only_sensor.then_some(0);
        }

        // Many devices may push to one source. The new one is the one that is in no room yet.
        let unassigned: Vec<usize> = (0..sensors.len()).filter(|index| self.is_unassigned(&sensors[*index])).collect();
        let [index] = unassigned[..] else { return None };
        let has_reported = sensors[index].members.iter().any(|member| member.value.is_some());
        (has_reported || is_only_sensor).then_some(index)
    }

    /// Whether none of a sensor's channels is in another room.
    fn is_unassigned(&self, sensor: &Choice) -> bool {
        sensor.members.iter().all(|member| !self.in_other_rooms.contains(&member.channel))
    }

    /// The channels that the room would accept as members, each with its last value.
    fn candidates(&self, source: &Source, channels: &Channels<'_>) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        for (&channel, &stated) in channels {
            if self.wanted.selects(channel, stated) {
                let quantity = self.wanted.listed_quantity(channel, stated).unwrap_or_default().to_owned();
                candidates.push(Candidate {
                    channel: channel.to_owned(),
                    quantity,
                    value: last_value(source, channel),
                });
            }
        }
        candidates
    }

    /// Fails if another gateway has another device under a member's name.
    async fn refuse_other_devices(
        &self,
        source: &Source,
        members: &[String],
        elsewhere: &[ReadingRow],
    ) -> Result<(), CliError> {
        let shared = Vec::from_iter(elsewhere.iter().filter(|row| members.contains(&row.channel)));
        let delivered = Vec::from_iter(source.readings.iter().map(|row| row.channel.as_str()));
        let Some(ReadingRow { node, channel, .. }) = readers::other_device(&self.client, &shared, &delivered).await?
        else {
            return Ok(());
        };

        let name = &self.wanted.name;
        let why =
            format!("the source runs, but {node} has {channel} too, which would also become part of the room {name}");
        Err(CliError::failed(why).hint(
            "if that is the same device, read it at the same address on both gateways, other than localhost. \
             Otherwise give this device another name; if both are in the room, add --force",
        ))
    }

    /// Explains why the patterns, which `summary` names, have brought the room no member.
    fn empty_room_error(&self, summary: &str, config: &SourceConfig, channels: &Channels<'_>) -> CliError {
        if channels.keys().any(|channel| self.matches(channel)) {
            let why = format!("{summary}, where no channel is known as a temperature, humidity or CO2");
            CliError::new(Kind::Unhealthy, why)
                .hint("one joins once it is reported; --channels CHANNEL, without a wildcard, takes any other")
        } else {
            CliError::new(Kind::Unhealthy, format!("{summary}, which matches no channel yet"))
                .hint(format!("{}; a whole device is 'NAME/**', as its channels spell it", when_it_joins(config)))
        }
    }

    /// Creates or extends the room's group in the agreed rules. Returns the patterns that were added.
    async fn store(&self, patterns: &[String], members: &[String]) -> Result<Vec<String>, CliError> {
        let name = &self.wanted.name;
        let existing = rules::agreed_group(&self.client, name).await?.or_else(|| self.in_file.clone());
        let is_new = existing.is_none();
        let mut group = existing.unwrap_or_default();
        let mut keys = Map::from_iter([("name".to_owned(), name.as_str().into())]);

        if group.quantities.is_empty() {
            if has_only_climate(&group) {
                group.quantities = climate_quantities_for(&group);
                keys.insert("quantities".to_owned(), group.quantities.clone().into());
            } else if self.wanted.channels.iter().any(|pattern| ends_in_wildcard(pattern)) {
                print_note(&format!(
                    "{name} takes every channel that matches, whatever it measures: its rule has no `quantities`"
                ));
            }
        }

        // Without `quantities`, a derived wildcard would also match battery levels, so the members are listed by name.
        let lists_members = group.quantities.is_empty() && !self.has_patterns();
        let added = if lists_members { members } else { patterns };
        let new: Vec<String> = added.iter().filter(|pattern| !group.channels.contains(pattern)).cloned().collect();
        group.channels.extend(new);
        keys.insert("channels".to_owned(), group.channels.into());

        rules::set_group_keys(&self.client, keys, is_new).await?;
        Ok(added.to_vec())
    }
}

/// The channels that have reported or were announced, each with its stated quantity.
fn channels_of(source: &Source) -> Channels<'_> {
    let announced = source.quantities.iter().map(|(channel, quantity)| (channel.as_str(), Some(quantity.as_str())));
    announced.chain(source.readings.iter().map(|row| (row.channel.as_str(), row.quantity.as_deref()))).collect()
}

/// The last value of a channel with its unit, if it has reported one.
fn last_value(source: &Source, channel: &str) -> Option<String> {
    let row = source.readings.iter().find(|row| row.channel == channel)?;
    Some(format!("{} {}", registers::short(row.value?), row.unit.as_deref().unwrap_or_default()))
}

/// Whether `PARENT/**` can stand for the candidates directly below `parent`. It cannot if further candidates lie deeper,
/// or if the source's settings name a channel there.
fn allows_wildcard(parent: &str, candidates: &[Candidate], config: &SourceConfig) -> bool {
    let prefix = format!("{parent}/");
    let has_deeper = candidates.iter().any(|candidate| parent_of(&candidate.channel).starts_with(&prefix));
    !has_deeper && config.channels().iter().all(|(channel, _)| parent_of(channel) != parent)
}

/// All climate quantities, or only the one that the group has as its `quantity`.
fn climate_quantities_for(group: &GroupRule) -> Vec<String> {
    let fitting =
        CLIMATE.into_iter().filter(|climate| group.quantity.as_ref().is_none_or(|own| is_meant(own, climate)));
    fitting.map(str::to_owned).collect()
}

fn is_climate(quantity: &str) -> bool {
    CLIMATE.iter().any(|climate| is_meant(quantity, climate))
}

/// Whether the climate quantities would exclude no member of a group.
fn has_only_climate(group: &GroupRule) -> bool {
    !group.channels.iter().any(|pattern| ends_in_wildcard(pattern)) && group.quantity.as_deref().is_none_or(is_climate)
}

/// A hint on when a sensor will join. An existing MQTT source is reused, and may not read the device's topics.
fn when_it_joins(config: &SourceConfig) -> String {
    match config {
        SourceConfig::Mqtt(source) if source.topics.iter().all(|topic| topic != "#") => format!(
            "the source {} reads only {}, so give --topic for a device with other topics",
            config.name(),
            source.topics.join(", ")
        ),
        _ => "a sensor joins once it reports".to_owned(),
    }
}

/// Whether the last part of a pattern has a wildcard, so that it matches channels of any quantity.
fn ends_in_wildcard(pattern: &str) -> bool {
    pattern.rsplit('/').next().unwrap_or_default().contains(['*', '?', '[', '{'])
}

fn no_sensor() -> CliError {
    CliError::failed("the source runs, but has no temperature, humidity or CO2 for the room")
        .hint("run this again with --channels CHANNEL, whose last part has no wildcard, to take another channel")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_with_some_topics_promises_no_sensor_of_other_topics() {
        let hint =
            |topic: &str| when_it_joins(&toml::from_str(&format!("kind = 'mqtt'\ntopics = ['{topic}']")).unwrap());
        assert!(hint("zigbee2mqtt/#").contains("reads only zigbee2mqtt/#"));
        assert_eq!(hint("#"), "a sensor joins once it reports");
    }
}
