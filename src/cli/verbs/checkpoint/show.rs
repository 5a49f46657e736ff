//! `sensorctl checkpoint show`.

use clap::Args;
use serde::Serialize;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, duration_ms, or_dash, text};
use crate::print::{output, time};
use crate::verbs::checkpoint::{Group, document, taken_at};
use sensorctl_api::{Time, rfc3339};
use sensorctl_core::data::ledger::document::Header;

#[derive(Args)]
pub(super) struct ShowArgs {
    /// Its index, `top:INDEX` for a global one, its hash, or `latest`
    checkpoint: String,
    #[command(flatten)]
    group: Group,
}

#[derive(Serialize)]
struct CheckpointDetails<'a> {
    schema: &'static str,
    group: String,
    index: u64,
    hash: String,
    parent: Option<String>,
    taken_at: Time,
    proposer: String,
    readings: u64,
    /// The document's header, verbatim.
    document: &'a Header,
}

const COLUMNS: &[Column<(String, String)>] =
    &[text("field", |(field, _)| field.clone()), text("value", |(_, value)| value.clone())];

pub(super) async fn run(cx: &Context, args: ShowArgs) -> Result<(), CliError> {
    let document = document(&args.group.client(cx).await?, &args.checkpoint, &args.group).await?;
    let header = document.header();
    let details = CheckpointDetails {
        schema: "sensorctl/checkpoint-show/v1",
        group: header.group.to_string(),
        index: header.index.get(),
        hash: document.hash().to_string(),
        parent: header.parent.map(|parent| parent.to_string()),
        taken_at: rfc3339(header.taken_at.time.wall()),
        proposer: header.proposer.to_string(),
        readings: header.counts.readings,
        document: header,
    };

    output::print_with(cx.format, &details, std::slice::from_ref(&details), |wide| {
        output::table(COLUMNS, &rows(&details), wide)
    })
}

/// The rows of the table: each field with its value.
fn rows(details: &CheckpointDetails<'_>) -> Vec<(String, String)> {
    let header = details.document;
    let mut rows = Vec::new();
    let mut row = |field: &str, value: String| rows.push((field.to_owned(), value));

    row("group", details.group.clone());
    row("index", details.index.to_string());
    row("hash", details.hash.clone());
    row("parent", or_dash(details.parent.clone()));
    row("taken at", taken_at(details.index, &details.taken_at));
    row("proposer", details.proposer.clone());
    row("voters", header.voters.iter().map(|voter| voter.node.to_string()).collect::<Vec<_>>().join(" "));

    for (region, at) in &header.regions {
        let taken = time::date_time(&rfc3339(at.taken_at.wall()));
        let stale = at.stale_ms.map(|age| format!(", stale: {} old", duration_ms(age))).unwrap_or_default();
        let gone = if header.has_region(region) { "" } else { ", taken out" };
        row(
            &format!("region {region}"),
            format!(
                "checkpoint {} ({}), {} readings of {} nodes, taken {taken}{stale}{gone}",
                at.index.get(),
                at.hash.short(),
                at.counts.readings,
                at.counts.nodes
            ),
        );
    }

    row("nodes", header.counts.nodes.to_string());
    row("readings", header.counts.readings.to_string());
    row("body", or_dash(header.body));
    if let Some(genesis) = &header.genesis {
        row("genesis of", genesis.name.clone());
    }
    rows
}
