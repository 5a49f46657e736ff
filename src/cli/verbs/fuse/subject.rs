//! Which estimates the arguments of `fuse` select. A word that names no quantity may name a room.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::client::Client;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::selection::{did_you_mean, names_room, room_of_rule, similar};
use sensorctl_core::fusion::groups::is_meant;
use sensorctl_core::spelling::encode;
use sensorctl_shell::api::model::{EstimateRow, Estimates};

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
        let Estimates { estimates, .. } = client.get("/v1/fuse", TIMEOUT).await?;
        let has_quantity = |wanted: &str| estimates.iter().any(|row| is_meant(wanted, &row.quantity));
        let mut room = room(word, &estimates);
        if room.is_none() {
            room = room_of_rule(client, word).await?;
        }
        if self.group.is_some() {
            return Ok(Self { group: room.or_else(|| self.group.clone()), ..self.clone() });
        }
        if has_quantity(word) {
            return Ok(self.clone());
        }
        if let Some(name) = &room {
            print_note(&format!("showing the room {name}"));
            return Ok(Self { quantity: None, group: room });
        }
        let below = format!("**/{word}/**");
        if !word.contains('/') && has_quantity(&below) {
            print_note(&format!("showing '{below}'"));
            return Ok(Self { quantity: Some(below), group: None });
        }
        Ok(self.clone())
    }

    /// Suggestions to append to the message about a subject without estimates.
    pub(crate) async fn suggestions(&self, client: &Client) -> Option<String> {
        let Estimates { estimates, .. } = client.get("/v1/fuse", TIMEOUT).await.ok()?;
        let names = estimates.iter().flat_map(|row| row.quantity.split('/').chain([&*row.quantity, &*row.group]));
        let names: BTreeSet<String> = names.map(str::to_owned).collect();
        let unknown = self.group.iter().chain(&self.quantity).find(|word| !names.contains(*word))?;
        did_you_mean(&similar(unknown, names))
    }
}

fn room(word: &str, estimates: &[EstimateRow]) -> Option<String> {
    let matching = estimates.iter().filter(|row| names_room(word, &row.group, row.label.as_deref()));
    let mut names: BTreeSet<String> = matching.map(|row| row.group.clone()).collect();
    if names.len() == 1 { names.pop_first() } else { names.take(word) }
}
