//! Which sensors an argument selects. A word that names no channel may name a room, a gateway, a region or a part of a channel.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::Value;

use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::print::output::print_note;
use sensorctl_core::fusion::params::{FusionParams, GroupRule, Rules};
use sensorctl_core::id::{Channel, NodeId};
use sensorctl_core::pattern::Pattern;
use sensorctl_core::spelling::encode;
use sensorctl_shell::api::effective_rules::{EffectiveRule, EffectiveRules};
use sensorctl_shell::api::model::{HistoryPage, ReadingRow, Readings};

const TIMEOUT: Duration = Duration::from_secs(30);
const SUGGESTIONS_MAX: usize = 4;

/// A selection of sensors.
pub(super) struct Selection {
    /// The pattern to request. For a room it may match extra sensors: see [`Selection::includes`].
    pub pattern: String,
    room: Option<(String, Group)>,
}

impl Selection {
    pub(super) fn literal(pattern: &str) -> Self {
        Self { pattern: pattern.to_owned(), room: None }
    }

    /// Resolves an argument, and prints the interpretation unless it is literal. An exact channel name takes
    /// precedence, even if it occurs only in the history after `since`.
    pub(super) async fn resolve(client: &Client, text: &str, since: Option<Timestamp>) -> Result<Self, CliError> {
        let found = match Self::interpret(client, text, since).await {
            Err(error) if error.kind == Kind::Unreachable => return Err(error),
            // The command's own request reports a malformed pattern or a refusal.
            Err(_) | Ok(None) => return Ok(Self::literal(text)),
            Ok(Some(found)) => found,
        };
        match &found.room {
            Some((name, _)) => print_note(&format!("showing the sensors of the room {name}")),
            None => print_note(&format!("showing '{}'", found.pattern)),
        }
        Ok(found)
    }

    async fn interpret(client: &Client, text: &str, since: Option<Timestamp>) -> Result<Option<Self>, CliError> {
        if text.contains(':') || text.contains("**") {
            return Ok(None);
        }
        let query = format!("pattern={}", encode(text));
        let nearby: Readings = client.get(&format!("/v1/readings?{query}&here=true"), TIMEOUT).await?;
        if !nearby.readings.is_empty() {
            return Ok(None);
        }
        let groups = Group::all(client).await?;
        if text.contains('/') && groups.iter().all(|group| group.rules.rule_of(text).is_none()) {
            return Ok(None);
        }
        let Readings { readings, .. } = client.get("/v1/readings", TIMEOUT).await?;
        if !matching(text, &readings).is_empty() {
            return Ok(None);
        }
        let mut found = rooms(text, &groups, &readings);
        if found.is_empty() && !text.contains('/') {
            found.extend(expansions(text, &readings).iter().map(|pattern| Self::literal(pattern)));
        }
        if let Some(since) = since {
            if found.is_empty() && !text.contains('/') {
                for pattern in candidates(text) {
                    if has_history(client, &pattern, since).await? {
                        found.push(Self::literal(&pattern));
                    }
                }
            }
            if found.len() == 1 && has_history(client, text, since).await? {
                return Ok(None);
            }
        }
        Ok(if found.len() == 1 { found.pop() } else { None })
    }

    /// Whether a sensor that matches the pattern is selected.
    pub(super) fn includes(&self, region: &str, node: &str, channel: &str) -> bool {
        self.room.as_ref().is_none_or(|(name, group)| {
            group.room_of(region, node, channel).is_some_and(|room| room == *name || group.name() == name)
        })
    }

    pub(crate) fn includes_reading(&self, row: &ReadingRow) -> bool {
        self.includes(&row.region, &row.node, &row.channel)
    }
}

/// The rule of one group, which makes several rooms if it has a template.
#[derive(Clone)]
struct Group {
    rules: Rules,
    regions: Option<Vec<String>>,
}

impl Group {
    async fn all(client: &Client) -> Result<Vec<Self>, CliError> {
        let rules: Option<EffectiveRules> = client.get_if_known("/v1/rules/effective", TIMEOUT).await?;
        Ok(rules.into_iter().flat_map(|rules| rules.groups).filter_map(Self::new).collect())
    }

    fn new(EffectiveRule { mut keys, .. }: EffectiveRule) -> Option<Self> {
        let regions = keys.remove("regions").and_then(|regions| serde_json::from_value(regions).ok());
        keys.retain(|key, _| ["name", "label", "channels", "nodes"].contains(&key.as_str()));
        let rule: GroupRule = serde_json::from_value(Value::Object(keys)).ok()?;
        let rules = Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() }).ok()?;
        Some(Self { rules, regions })
    }

    fn room_of(&self, region: &str, node: &str, channel: &str) -> Option<String> {
        if self.regions.as_ref().is_some_and(|regions| regions.iter().all(|known| known != region)) {
            return None;
        }
        let node = NodeId::new(node).ok()?;
        let channel = Channel::new(channel).ok()?;
        self.rules.groups_of(&node, &channel).next().map(|(name, _)| name.into_owned())
    }

    fn name(&self) -> &str {
        &self.rules.params().groups[0].name
    }

    /// The rooms of these readings, and the group's name, which selects all its rooms.
    fn rooms(&self, readings: &[ReadingRow]) -> BTreeSet<String> {
        readings
            .iter()
            .filter_map(|row| self.room_of(&row.region, &row.node, &row.channel))
            .chain([self.name().to_owned()])
            .collect()
    }

    /// One pattern that covers all its channels.
    fn pattern(&self) -> String {
        let channels = &self.rules.params().groups[0].channels;
        let first = &channels[0];
        if channels.len() == 1 && !first.contains('{') {
            return first.clone();
        }
        let mut prefixes = first.rmatch_indices('/').map(|(end, _)| &first[..=end]);
        let shared = prefixes
            .find(|prefix| !prefix.contains(['{', '*', '[']) && channels.iter().all(|it| it.starts_with(prefix)));
        format!("{}**", shared.unwrap_or_default())
    }
}

/// Whether the text is this room's name or label, ignoring case.
pub(super) fn names_room(text: &str, name: &str, label: Option<&str>) -> bool {
    label.into_iter().chain([name]).any(|known| known.to_lowercase() == text.to_lowercase())
}

/// The room that a rule gives this name or label, even if it has no sensor now.
pub(super) async fn room_of_rule(client: &Client, text: &str) -> Result<Option<String>, CliError> {
    let mut found = rooms(text, &Group::all(client).await?, &[]);
    Ok(if found.len() == 1 { found.remove(0).room.map(|(name, _)| name) } else { None })
}

fn rooms(text: &str, groups: &[Group], readings: &[ReadingRow]) -> Vec<Selection> {
    let mut found = Vec::new();
    for group in groups {
        for name in group.rooms(readings) {
            let selection = || Selection { pattern: group.pattern(), room: Some((name.clone(), group.clone())) };
            if name == text {
                return vec![selection()];
            }
            if names_room(text, &name, group.rules.label_of(&name).as_deref()) {
                found.push(selection());
            }
        }
    }
    found
}

/// The indexes of the readings that match.
fn matching(pattern: &str, readings: &[ReadingRow]) -> Vec<usize> {
    let Ok(pattern) = Pattern::parse(pattern) else { return Vec::new() };
    let found = readings.iter().enumerate().filter(|(_, row)| pattern.matches(&row.region, &row.node, &row.channel));
    found.map(|(index, _)| index).collect()
}

async fn has_history(client: &Client, pattern: &str, since: Timestamp) -> Result<bool, CliError> {
    let path = format!("/v1/history?pattern={}&since={since}&limit=1", encode(pattern));
    Ok(!client.get::<HistoryPage>(&path, TIMEOUT).await?.rows.is_empty())
}

/// The patterns that a word may stand for.
fn candidates(word: &str) -> Vec<String> {
    match word.split_once(':') {
        Some((origin, channel)) => vec![format!("{origin}:**/{channel}"), format!("{origin}:**/{channel}/**")],
        None => vec![format!("**/{word}"), format!("**/{word}/**"), format!("{word}:**"), format!("{word}/*:**")],
    }
}

/// The candidate patterns that match some readings, deduplicated by the set they match.
fn expansions(word: &str, readings: &[ReadingRow]) -> Vec<String> {
    let mut seen = BTreeSet::from([Vec::new()]);
    candidates(word).into_iter().filter(|pattern| seen.insert(matching(pattern, readings))).collect()
}

/// Suggestions to append to the message about a pattern without matches.
pub(super) async fn suggestions(client: &Client, text: &str) -> String {
    let Ok(Readings { readings, .. }) = client.get("/v1/readings", TIMEOUT).await else { return String::new() };
    if readings.is_empty() || !matching(text, &readings).is_empty() {
        return String::new();
    }
    let mut found = expansions(text, &readings);
    if found.is_empty() {
        let groups = Group::all(client).await.unwrap_or_default();
        let mut names: BTreeSet<String> = groups.iter().flat_map(|group| group.rooms(&readings)).collect();
        for ReadingRow { node, channel, .. } in &readings {
            if text.contains(':') {
                names.extend([format!("{node}:{channel}"), format!("{node}:**")]);
            } else {
                names.extend(channel.split('/').chain([node.as_str(), channel]).map(str::to_owned));
            }
        }
        found = similar(text, names);
    }
    did_you_mean(&found).unwrap_or_else(|| "; `sensorctl get` lists all readings".to_owned())
}

/// The names that are closest to the text, if they are a typo away or one contains the other.
pub(super) fn similar(text: &str, names: BTreeSet<String>) -> Vec<String> {
    let text = text.trim_matches(['*', '/']).to_lowercase();
    let distance = |name: String| {
        let lower = name.to_lowercase();
        let distance = strsim::osa_distance(&text, &lower);
        let overlaps = lower.contains(&text) || (lower.len() > 2 && text.contains(&lower));
        (overlaps || distance <= 1 + text.len() / 4).then_some((distance, name))
    };
    let near: Vec<(usize, String)> = names.into_iter().filter_map(distance).collect();
    let least = near.iter().map(|(distance, _)| *distance).min();
    near.into_iter().filter(|(distance, _)| Some(*distance) == least).map(|(_, name)| name).collect()
}

pub(super) fn did_you_mean(names: &[String]) -> Option<String> {
    let quoted: Vec<String> = names.iter().take(SUGGESTIONS_MAX).map(|name| format!("'{name}'")).collect();
    (!quoted.is_empty()).then(|| format!("; did you mean {}?", quoted.join(" or ")))
}
