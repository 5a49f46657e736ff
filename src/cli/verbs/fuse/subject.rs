//! Which estimates the arguments of `fuse` select. A word that names no quantity may name a room.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::client::Client;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::selection::{self, did_you_mean, similar};
use sensorctl_api::endpoints;
use sensorctl_api::model::{EstimateRow, Estimates};
use sensorctl_fusion::rejection::Rejection;
use sensorctl_values::spelling::encode;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, PartialEq)]
pub(crate) struct Subject {
    pub quantity: Option<String>,
    pub group: Option<String>,
}

impl Subject {
    pub(crate) fn query(&self) -> String {
        let parts = [("quantity", &self.quantity), ("group", &self.group)];
        let parts = parts.iter().filter_map(|(name, value)| Some(format!("{name}={}", encode(value.as_ref()?))));
        parts.collect::<Vec<_>>().join("&")
    }

    /// Resolves the subject. It is unchanged if it matches literally or is ambiguous.
    pub(crate) async fn resolve(&self, client: &Client) -> Result<Self, CliError> {
        let Some(word) = self.group.as_ref().or(self.quantity.as_ref()) else { return Ok(self.clone()) };
        if self.group.is_none() && has_estimates(client, "quantity", word).await? {
            return Ok(self.clone());
        }

        // Regions and derived values are groups too.
        let is_group = has_estimates(client, "group", word).await?;
        let room = if is_group { Some(word.clone()) } else { selection::room(client, word).await? };
        if self.group.is_some() {
            return Ok(Self { group: room.or_else(|| self.group.clone()), ..self.clone() });
        }

        if let Some(name) = &room {
            print_note(&format!("showing the room {name}"));
            return Ok(Self { quantity: None, group: room });
        }
        let below = format!("**/{word}/**");
        if !word.contains('/') && has_estimates(client, "quantity", &below).await? {
            print_note(&format!("showing '{below}'"));
            return Ok(Self { quantity: Some(below), group: None });
        }
        Ok(self.clone())
    }

    /// Suggestions to append to the message about a subject without estimates.
    pub(crate) async fn suggestions(&self, client: &Client) -> Option<String> {
        let Estimates { estimates, .. } = client.get(&endpoints::FUSE, TIMEOUT).await.ok()?;
        let names = estimates.iter().flat_map(|row| row.quantity.split('/').chain([&*row.quantity, &*row.group]));
        let names: BTreeSet<String> = names.map(str::to_owned).collect();
        let unknown = self.group.iter().chain(&self.quantity).find(|word| !names.contains(*word))?;
        did_you_mean(&similar(unknown, names))
    }
}

/// Whether a parameter of `/v1/fuse` selects any estimate.
async fn has_estimates(client: &Client, parameter: &str, value: &str) -> Result<bool, CliError> {
    Ok(!client.get(&endpoints::FUSE.with(parameter, value), TIMEOUT).await?.estimates.is_empty())
}

/// Replaces the estimate of a single sensor by those of the rooms that reject it. `all` is searched for such rooms.
pub(super) fn replace_rejected(shown: &mut Vec<EstimateRow>, all: &[EstimateRow]) {
    let mut replaced = BTreeSet::new();
    for room in all.iter().filter(|row| !is_automatic(row) && !row.rejected.is_empty()) {
        let before = replaced.len();
        replaced.extend((0..shown.len()).filter(|index| is_rejected_by(room, &shown[*index])));

        let is_shown = shown
            .iter()
            .any(|row| (&row.region, &row.group, &row.quantity) == (&room.region, &room.group, &room.quantity));
        if replaced.len() > before && !is_shown {
            shown.push(room.clone());
        }
    }

    let rows = std::mem::take(shown).into_iter().enumerate();
    *shown = rows.filter(|(index, _)| !replaced.contains(index)).map(|(_, row)| row).collect();
}

/// Whether `row` is the estimate of a single sensor that the room rejects as wrong.
fn is_rejected_by(room: &EstimateRow, row: &EstimateRow) -> bool {
    let is_wrong = room.rejected.iter().filter(|sensor| sensor.channel == row.quantity).any(|sensor| {
        // For these reasons a room leaves out a sensor that measures correctly.
        !matches!(Rejection::parse(&sensor.reason), Rejection::Copy | Rejection::Unit(_) | Rejection::NoUnit)
    });
    is_single(row) && row.region == room.region && is_wrong
}

/// Whether the group is that of a channel in a region, which no rule has made.
pub(crate) fn is_automatic(row: &EstimateRow) -> bool {
    row.region.as_ref() == Some(&row.group)
}

/// Whether it is the estimate of one sensor alone.
pub(super) fn is_single(row: &EstimateRow) -> bool {
    is_automatic(row) && row.n == 1
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::model::RejectedRow;

    #[test]
    fn a_rejected_sensor_gives_way_to_its_room() {
        let row = |group: &str, quantity: &str, n| {
            let (group, quantity) = (group.to_owned(), quantity.to_owned());
            EstimateRow { region: Some("main".into()), group, quantity, n, ..EstimateRow::default() }
        };
        let lamp =
            RejectedRow { node: "gw-1".into(), channel: "lamp/temp".into(), reason: "outlier".into(), off: None };
        let room = EstimateRow { rejected: vec![lamp], ..row("lobby", "temp", 3) };
        let mut shown = vec![row("main", "lamp/temp", 1), row("main", "north/temp", 1)];
        replace_rejected(&mut shown, std::slice::from_ref(&room));
        assert_eq!(shown, [row("main", "north/temp", 1), room]);
    }
}
