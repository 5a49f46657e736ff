//! The room of `source add`: a group that has the user's patterns, and selects its members by quantity.
//!
//! Invariant: without a pattern, a sensor is taken unasked only if it is the only one that can be meant.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Map;

use super::choices::{self, Candidate, Choice, parent_of};
use super::{Source, registers, spelling};
use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::print::output::print_note;
use crate::verbs::gateway_file::API_TIMEOUT;
use crate::verbs::rules;
use sensorctl_core::fusion::groups::is_meant;
use sensorctl_core::fusion::params::GroupRule;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::model::ReadingRow;
use sensorctl_gateway::config::SourceConfig;

/// Quantities that a room's sensors share, unlike battery levels and loads.
const CLIMATE: [&str; 3] = ["temperature", "humidity", "co2"];
/// The released versions that refuse a group with `quantities`.
const WITHOUT_QUANTITIES: [&str; 2] = ["0.1.0", "0.1.1"];

/// A room, before the source has been tried.
pub(super) struct Room {
    client: Client,
    /// The user's patterns, and the quantities that they select.
    wanted: GroupRule,
    in_file: Option<GroupRule>,
    /// The channels that are in other groups, and not in this one.
    taken: BTreeSet<String>,
}

impl Room {
    pub(super) async fn new(
        client: &Client,
        name: &str,
        patterns: &[String],
        in_file: &[GroupRule],
    ) -> Result<Self, CliError> {
        let members = client.get_if_known(&endpoints::GROUP_MEMBERS, API_TIMEOUT).await?;
        let members = members.map(|answer| answer.members).unwrap_or_default();
        let mut taken: BTreeSet<String> = members.iter().map(|member| member.channel.clone()).collect();
        for member in members.iter().filter(|member| member.group == name) {
            taken.remove(&member.channel);
        }
        let quantities = CLIMATE.map(str::to_owned).into();
        Ok(Self {
            client: client.clone(),
            wanted: GroupRule {
                name: name.to_owned(),
                channels: patterns.to_vec(),
                quantities,
                ..GroupRule::default()
            },
            in_file: in_file.iter().find(|group| group.name == name).cloned(),
            taken,
        })
    }

    /// Whether the wait for devices can end once this channel has a reading.
    pub(super) fn awaits(&self, channel: &str, quantity: Option<&str>) -> bool {
        if self.wanted.channels.is_empty() {
            self.wanted.selects(channel, quantity) && !self.taken.contains(channel)
        } else {
            self.matches(channel) || self.wanted.channels.iter().any(|it| spelling::respelled(it, channel).is_some())
        }
    }

    /// Adds the source's sensors to the room. `elsewhere` are readings of other gateways that must not join it.
    pub(super) async fn add(
        mut self,
        config: &SourceConfig,
        source: &Source,
        elsewhere: &[ReadingRow],
    ) -> Result<(), CliError> {
        let mut channels = channels_of(source);
        for pattern in &mut self.wanted.channels {
            if !channels.keys().any(|channel| spelling::matches(pattern, channel))
                && let Some(spelled) = channels.keys().find_map(|channel| spelling::respelled(pattern, channel))
            {
                *pattern = spelled;
            }
        }
        let name = &self.wanted.name;
        let Choice { patterns, members } = if self.wanted.channels.is_empty() {
            channels.retain(|channel, _| source.copies.iter().all(|copy| copy != channel));
            self.choose(config, &self.candidates(&channels, source))?
        } else {
            let matching = channels.iter().filter(|(channel, _)| self.matches(channel));
            let members = self.candidates(&matching.map(|(channel, quantity)| (*channel, *quantity)).collect(), source);
            if members.is_empty() && !config.listens() && !channels.is_empty() {
                return Err(no_sensor());
            }
            Choice { patterns: self.wanted.channels.clone(), members }
        };
        let members: Vec<String> = members.into_iter().map(|member| member.channel).collect();
        if let Some(ReadingRow { node, channel, .. }) = elsewhere.iter().find(|row| members.contains(&row.channel)) {
            let why = format!(
                "the source runs, but {node} has {channel} too, which would also become part of the room {name}"
            );
            return Err(
                CliError::failed(why).hint("give this device another name; if both are in the room, add --force")
            );
        }
        let stored = self.store(&patterns, &members).await?.join(", ");
        for row in source.readings.iter().filter(|row| row.unit.is_none() && members.contains(&row.channel)) {
            print_note(&format!(
                "{} has no unit, so it is not fused with sensors that have one; [[units]] gives it one",
                row.channel
            ));
        }
        if !members.is_empty() {
            print_note(&format!("{name} takes {stored}, now {}; `sensorctl fuse` shows it", members.join(", ")));
        } else if channels.keys().any(|channel| self.matches(channel)) {
            let why = format!("{name} takes {stored}, where no channel is known as a temperature, humidity or CO2");
            return Err(CliError::new(Kind::Unhealthy, why)
                .hint("one joins once it is reported; --channels CHANNEL, without a wildcard, takes any other"));
        } else {
            let error = CliError::new(Kind::Unhealthy, format!("{name} takes {stored}, which matches no channel yet"));
            return Err(
                error.hint(format!("{}; a whole device is 'NAME/**', as its channels spell it", when_it_joins(config)))
            );
        }
        Ok(())
    }

    fn matches(&self, channel: &str) -> bool {
        self.wanted.channels.iter().any(|pattern| spelling::matches(pattern, channel))
    }

    /// Those of the channels that the room selects.
    fn candidates(&self, channels: &BTreeMap<&str, Option<&str>>, source: &Source) -> Vec<Candidate> {
        let selected = channels.iter().filter(|(channel, stated)| self.wanted.selects(channel, **stated));
        let candidate = |(channel, stated): (&&str, &Option<&str>)| {
            let row = source.readings.iter().find(|row| row.channel == *channel);
            let value = row.and_then(|row| {
                Some(format!("{} {}", registers::short(row.value?), row.unit.as_deref().unwrap_or_default()))
            });
            let quantity = self.wanted.listed_quantity(channel, *stated).unwrap_or_default().to_owned();
            Candidate { channel: (*channel).to_owned(), quantity, value }
        };
        selected.map(candidate).collect()
    }

    /// The only sensor that is in no other group, or else those that the user names.
    fn choose(&self, config: &SourceConfig, all: &[Candidate]) -> Result<Choice, CliError> {
        if all.is_empty() {
            return Err(no_sensor());
        }
        let configured = config.channels();
        let is_alone = |parent: &str| {
            let has_deeper = all.iter().any(|it| parent_of(&it.channel).starts_with(&format!("{parent}/")));
            !has_deeper && configured.iter().all(|(channel, _)| parent_of(channel) != parent)
        };
        let mut choices = choices::of(all, is_alone);
        let is_free = |choice: &Choice| choice.members.iter().all(|member| !self.taken.contains(&member.channel));
        let free: Vec<usize> = (0..choices.len()).filter(|at| is_free(&choices[*at])).collect();
        match free[..] {
            [only] if config.listens() && choices[only].members.iter().any(|member| member.value.is_some()) => {
                Ok(choices.swap_remove(only))
            }
            _ if choices.len() == 1 && (free.len() == 1 || !config.listens()) => Ok(choices.swap_remove(0)),
            _ => choices::ask(&self.wanted.name, choices),
        }
    }

    /// Adds patterns to the group, and returns those that were added.
    async fn store(&self, patterns: &[String], members: &[String]) -> Result<Vec<String>, CliError> {
        let name = &self.wanted.name;
        let known = rules::agreed_group(&self.client, name).await?.or_else(|| self.in_file.clone());
        let create = known.is_none();
        let mut group = known.unwrap_or_default();
        let mut keys = Map::from_iter([("name".to_owned(), name.as_str().into())]);
        if group.quantities.is_empty() {
            match self.why_no_quantities(&group).await? {
                None => {
                    let is_wanted = |listed: &&str| group.quantity.as_ref().is_none_or(|own| is_meant(own, listed));
                    group.quantities = CLIMATE.into_iter().filter(is_wanted).map(str::to_owned).collect();
                    keys.insert("quantities".to_owned(), group.quantities.clone().into());
                }
                Some(why) if !self.wanted.channels.iter().all(|pattern| ends_in_name(pattern)) => {
                    print_note(&format!("{name} takes every channel that matches, whatever it measures: {why}"));
                }
                Some(_) => {}
            }
        }
        let added = if group.quantities.is_empty() && self.wanted.channels.is_empty() { members } else { patterns };
        let new: Vec<String> = added.iter().filter(|pattern| !group.channels.contains(pattern)).cloned().collect();
        group.channels.extend(new);
        keys.insert("channels".to_owned(), group.channels.into());
        rules::set_group_keys(&self.client, keys, create).await?;
        Ok(added.to_vec())
    }

    /// Why a group cannot begin to select by quantity.
    async fn why_no_quantities(&self, group: &GroupRule) -> Result<Option<String>, CliError> {
        let is_climate = |quantity: &String| CLIMATE.iter().any(|listed| is_meant(quantity, listed));
        if !group.channels.iter().all(|pattern| ends_in_name(pattern)) || !group.quantity.iter().all(is_climate) {
            return Ok(Some("its rule has no `quantities`".to_owned()));
        }
        let status = self.client.get(&endpoints::STATUS, API_TIMEOUT).await?;
        let is_older =
            |version: &str| WITHOUT_QUANTITIES.contains(&version.split([' ', '+', '-']).next().unwrap_or(""));
        let older = status.nodes.iter().find(|node| is_older(&node.version));
        Ok(older.map(|node| format!("a gateway runs version {}, which knows no `quantities`", node.version)))
    }
}

/// The channels that have reported or were announced, each with its stated quantity.
fn channels_of(source: &Source) -> BTreeMap<&str, Option<&str>> {
    let announced = source.quantities.iter().map(|(channel, quantity)| (channel.as_str(), Some(quantity.as_str())));
    announced.chain(source.readings.iter().map(|row| (row.channel.as_str(), row.quantity.as_deref()))).collect()
}

/// An existing source is used again, and may not read the topics of the device that is meant.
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

fn ends_in_name(pattern: &str) -> bool {
    !pattern.rsplit('/').next().unwrap_or_default().contains(['*', '?', '[', '{'])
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
