//! Resolves an argument by the rooms and sensors that a gateway knows, and suggests names for a typo.

use std::collections::BTreeSet;
use std::time::Duration;

use jiff::Timestamp;
use serde_json::{Map, Value};

use crate::client::Client;
use crate::error::{CliError, Kind};
use crate::print::output::print_note;
use sensorctl_api::effective_rules::GroupMembers;
use sensorctl_api::endpoints;
use sensorctl_api::model::{ReadingRow, Readings};
pub(super) use sensorctl_gateway::names::Selection;
use sensorctl_gateway::names::{Names, candidates};
use sensorctl_values::vec_map::VecSet;

const TIMEOUT: Duration = Duration::from_secs(30);
const SUGGESTIONS_MAX: usize = 4;

/// Resolves an argument, and prints the interpretation unless it is literal. An exact channel name takes precedence,
/// even if it occurs only in the history after `since`.
pub(super) async fn resolve(client: &Client, text: &str, since: Option<Timestamp>) -> Result<Selection, CliError> {
    let found = match interpret(client, text, since).await {
        Err(error) if error.kind == Kind::Unreachable => return Err(error),
        // The command's own request reports a malformed pattern or a refusal.
        Err(_) | Ok(None) => return Ok(Selection::literal(text)),
        Ok(Some(found)) => found,
    };
    match found.room() {
        Some(name) => print_note(&format!("showing the sensors of the room {name}")),
        None => print_note(&format!("showing '{}'", found.pattern)),
    }
    Ok(found)
}

/// What the text stands for. `None` if it is to be taken literally, or has no single meaning.
async fn interpret(client: &Client, text: &str, since: Option<Timestamp>) -> Result<Option<Selection>, CliError> {
    if text.contains(':') || text.contains("**") {
        return Ok(None);
    }
    let nearby = client.get(&endpoints::READINGS.with("pattern", text).with("here", true), TIMEOUT).await?;
    if !nearby.readings.is_empty() {
        return Ok(None);
    }

    let groups = groups(client).await?;
    let rules = Names::new(groups.clone(), &[]);
    if text.contains('/') && !rules.may_be_room(text) {
        return Ok(None);
    }

    // Labels, words and names in another case take all readings. An exact room takes its own, and those of a channel of
    // its name.
    let mut readings = matching(client, rules.patterns_of_room(text)).await?;
    if Names::new(groups.clone(), &readings).exact_room(text).is_some() {
        readings.extend(matching(client, [text.to_owned()]).await?);
    } else {
        readings = client.get(&endpoints::READINGS, TIMEOUT).await?.readings;
    }
    let names = Names::new(groups, &readings);
    if names.is_literal(text) {
        return Ok(None);
    }

    let mut found = names.meanings(text);
    if let Some(since) = since {
        if found.is_empty() && !text.contains('/') {
            for pattern in candidates(text) {
                if has_history(client, &pattern, since).await? {
                    found.push(Selection::literal(&pattern));
                }
            }
        }
        if found.len() == 1 && has_history(client, text, since).await? {
            return Ok(None);
        }
    }
    let Ok([mut only]) = <[Selection; 1]>::try_from(found) else { return Ok(None) };

    if let Some(rule) = only.rule_by_quantity() {
        let GroupMembers { members, .. } =
            client.get(&endpoints::GROUP_MEMBERS.with("pattern", &only.pattern), TIMEOUT).await?;
        let members: VecSet<_> = members
            .into_iter()
            .filter(|member| member.rule == rule)
            .map(|member| (member.node, member.channel))
            .collect();
        only.others =
            readings.into_iter().map(|row| (row.node, row.channel)).filter(|key| !members.contains(key)).collect();
    }
    Ok(Some(only))
}

/// The latest readings of all regions that match one of these patterns.
async fn matching(client: &Client, patterns: impl IntoIterator<Item = String>) -> Result<Vec<ReadingRow>, CliError> {
    let mut readings = Vec::new();
    for pattern in patterns {
        readings.extend(client.get(&endpoints::READINGS.with("pattern", pattern), TIMEOUT).await?.readings);
    }
    Ok(readings)
}

async fn groups(client: &Client) -> Result<Vec<Map<String, Value>>, CliError> {
    let rules = client.get(&endpoints::EFFECTIVE_RULES, TIMEOUT).await?;
    Ok(rules.groups.into_iter().map(|group| group.keys).collect())
}

/// The name of the room that the text stands for.
pub(super) async fn room(client: &Client, text: &str) -> Result<Option<String>, CliError> {
    let groups = groups(client).await?;
    if groups.is_empty() {
        return Ok(None);
    }
    let Readings { readings, .. } = client.get(&endpoints::READINGS, TIMEOUT).await?;
    Ok(Names::new(groups, &readings).room(text))
}

/// Whether a selected sensor has a latest reading, or one in the history.
pub(super) async fn exists(client: &Client, selection: &Selection) -> Result<bool, CliError> {
    let Readings { readings, .. } =
        client.get(&endpoints::READINGS.with("pattern", &selection.pattern), TIMEOUT).await?;
    if readings.iter().any(|row| selection.includes_reading(row)) {
        return Ok(true);
    }
    Ok(selection.room().is_none() && has_history(client, &selection.pattern, Timestamp::UNIX_EPOCH).await?)
}

async fn has_history(client: &Client, pattern: &str, since: Timestamp) -> Result<bool, CliError> {
    let call = endpoints::HISTORY.with("pattern", pattern).with("since", since).with("limit", 1);
    Ok(!client.get(&call, TIMEOUT).await?.rows.is_empty())
}

/// Suggestions to append to the message about a pattern without matches.
pub(super) async fn suggestions(client: &Client, text: &str) -> String {
    let Ok(Readings { readings, .. }) = client.get(&endpoints::READINGS, TIMEOUT).await else { return String::new() };
    let known = Names::new(groups(client).await.unwrap_or_default(), &readings);
    if readings.is_empty() || known.is_literal(text) {
        return String::new();
    }

    if let [room] = &known.meanings(text)[..]
        && room.room().is_some()
        && readings.iter().any(|row| room.includes_reading(row))
    {
        return format!("; this is a room, and `sensorctl get '{text}'` lists its sensors");
    }
    if known.room(text).is_some() {
        return "; this room has no sensor that has reported".to_owned();
    }

    let mut found = known.expansions(text);
    if found.is_empty() {
        let mut names = known.room_names();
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
    let mut near = Vec::new();
    for name in names {
        let lower = name.to_lowercase();
        let distance = strsim::osa_distance(&text, &lower);
        let overlaps = lower.contains(&text) || (lower.len() > 2 && text.contains(&lower));
        if overlaps || distance <= 1 + text.len() / 4 {
            near.push((distance, name));
        }
    }

    let least = near.iter().map(|(distance, _)| *distance).min();
    near.into_iter().filter(|(distance, _)| Some(*distance) == least).map(|(_, name)| name).collect()
}

pub(super) fn did_you_mean(names: &[String]) -> Option<String> {
    let quoted: Vec<String> = names.iter().take(SUGGESTIONS_MAX).map(|name| format!("'{name}'")).collect();
    (!quoted.is_empty()).then(|| format!("; did you mean {}?", quoted.join(" or ")))
}
