//! `sensorctl reload --all`: reloads the gateways of all open regions, each without waiting for another.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::future::join_all;
use schemars::JsonSchema;
use serde::Serialize;
use tokio::sync::Semaphore;

use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::order::natural;
use crate::print::output::{self, Column, or_dash, print_note, print_notes, text};
use crate::verbs::reload::with_exit_code;
use sensorctl_api::endpoints;
use sensorctl_api::fleet::Reloaded;
use sensorctl_api::model::{NodeStatus, Status};
use sensorctl_api::text::first_few;

const STATUS_TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum concurrent requests.
const AT_ONCE: usize = 128;
/// Maximum names in a note.
const NAMES_LISTED: usize = 8;

#[derive(Serialize)]
struct Report<'a> {
    schema: &'static str,
    gateways: &'a [Row],
    /// The regions that were skipped.
    closed: &'a BTreeSet<&'a str>,
}

#[derive(Serialize, JsonSchema)]
struct Row {
    /// Null for a region of which no gateway is known.
    node: Option<String>,
    region: String,
    outcome: Outcome,
    applied: Vec<String>,
    needs_restart: Vec<String>,
    warnings: Vec<String>,
    error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
enum Outcome {
    Applied,
    Unchanged,
    Mistake,
    Silent,
    Refused,
}

const COLUMNS: &[Column<Row>] = &[
    text("node", |row| or_dash(row.node.as_ref())),
    text("region", |row| row.region.clone()),
    text("result", |row| match row.outcome {
        Outcome::Applied => format!("applied {}", row.applied.join(", ")),
        Outcome::Unchanged => "unchanged".to_owned(),
        Outcome::Mistake => "mistake in a file".to_owned(),
        Outcome::Silent => "no answer".to_owned(),
        Outcome::Refused => "refused".to_owned(),
    }),
    text("needs restart for", |row| or_dash((!row.needs_restart.is_empty()).then(|| row.needs_restart.join(", ")))),
];

pub(super) async fn run(cx: &Context, client: &Client) -> Result<(), CliError> {
    let status = client.get(&endpoints::STATUS, STATUS_TIMEOUT).await?;
    let closed = BTreeSet::from_iter(status.regions.iter().filter(|region| region.closed).map(|region| &*region.id));
    let regions = status.regions.iter().map(|region| &*region.id).chain(status.nodes.iter().map(|node| &*node.region));
    let mut regions = Vec::from_iter(&BTreeSet::from_iter(regions) - &closed);
    regions.sort_by(|a, b| natural(a, b));

    let permits = Semaphore::new(AT_ONCE);
    let rows = join_all(regions.iter().map(|region| reload_region(client, &status, region, &permits))).await;
    let rows = Vec::from_iter(rows.into_iter().flatten());

    let report = Report { schema: "sensorctl/reload-all/v1", gateways: &rows, closed: &closed };
    output::print_list(cx.format, &report, &rows, COLUMNS)?;
    if cx.format.is_for_people() {
        for row in &rows {
            print_notes(row.warnings.iter().chain(&row.error).map(|note| format!("{}: {note}", row.name())));
        }
        if !closed.is_empty() {
            print_note(&format!("closed, and skipped: {}", first_few(&closed, NAMES_LISTED)));
        }
    }
    verdict(&rows)
}

async fn reload_region(client: &Client, status: &Status, region: &str, permits: &Semaphore) -> Vec<Row> {
    let gateways = client.gateways_of(status, region).await;
    if gateways.is_empty() {
        let error = Some("none of its gateways is known to run".to_owned());
        return vec![Row { error, ..Row::new(None, region, Outcome::Silent) }];
    }
    join_all(gateways.iter().map(|(node, client)| reload_gateway(node, client, permits))).await
}

async fn reload_gateway(node: &NodeStatus, client: &Client, permits: &Semaphore) -> Row {
    let _permit = permits.acquire().await;
    let row = |outcome| Row::new(Some(node.id.clone()), &node.region, outcome);

    match client.try_command(&endpoints::RELOAD, TIMEOUT).await.map_err(with_exit_code) {
        Ok(Reloaded { node: other, .. }) if other != node.id => {
            Row { error: Some(format!("{other} has answered at its address")), ..row(Outcome::Silent) }
        }
        Ok(Reloaded { applied, needs_restart, warnings, .. }) => {
            let outcome = if applied.is_empty() { Outcome::Unchanged } else { Outcome::Applied };
            Row { applied, needs_restart, warnings, ..row(outcome) }
        }
        Err(error) => {
            let outcome = match error.kind {
                Kind::Config => Outcome::Mistake,
                Kind::Unreachable => Outcome::Silent,
                _ => Outcome::Refused,
            };
            Row { error: Some(error.message), ..row(outcome) }
        }
    }
}

/// The failure that matters most.
fn verdict(rows: &[Row]) -> Result<(), CliError> {
    let failures = [
        (Outcome::Mistake, Kind::Config, "a file has a mistake, so nothing has changed on"),
        (Outcome::Silent, Kind::Unreachable, "no answer from"),
        (Outcome::Refused, Kind::Failed, "the reload was refused by"),
    ];
    for (outcome, kind, what) in failures {
        let names = Vec::from_iter(rows.iter().filter(|row| row.outcome == outcome).map(Row::name));
        if !names.is_empty() {
            return Err(CliError::new(kind, format!("{what} {}", first_few(names, NAMES_LISTED))));
        }
    }
    Ok(())
}

impl Row {
    fn new(node: Option<String>, region: &str, outcome: Outcome) -> Self {
        let region = region.to_owned();
        Self {
            node,
            region,
            outcome,
            applied: Vec::new(),
            needs_restart: Vec::new(),
            warnings: Vec::new(),
            error: None,
        }
    }

    fn name(&self) -> &str {
        self.node.as_deref().unwrap_or(&self.region)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mistake_goes_before_silence_and_that_before_a_refusal() {
        let outcomes = [Outcome::Applied, Outcome::Unchanged, Outcome::Refused, Outcome::Silent, Outcome::Mistake];
        let rows = outcomes.map(|outcome| Row::new(None, "shop", outcome));
        let kinds = [2, 3, 4, 5].map(|count| verdict(&rows[..count]).err().map(|error| error.kind));
        assert_eq!(kinds, [None, Some(Kind::Failed), Some(Kind::Unreachable), Some(Kind::Config)]);
    }
}
