//! `sensorctl checkpoint`: the ledger.

mod diff;
mod export;
mod latest;
mod ls;
pub(crate) mod notes;
mod recompute;
mod rules;
mod show;
mod verify;

pub(crate) use rules::{RuleSets, fetch_rules};
pub(crate) use verify::{CheckpointId, Ledger, ledger};

use std::time::Duration;

use clap::{Args, Subcommand};

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{NONE, printable};
use crate::print::time;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ClusterMode;
use sensorctl_api::model::{CheckpointRow, Status};
use sensorctl_api::request::Call;
use sensorctl_core::data::ledger::document::Document;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub struct CheckpointArgs {
    #[command(subcommand)]
    verb: CheckpointVerb,
}

#[derive(Subcommand)]
enum CheckpointVerb {
    /// List committed checkpoints, newest first
    Ls(ls::LsArgs),
    /// Show a checkpoint
    Show(show::ShowArgs),
    /// Show the newest committed checkpoint
    Latest(latest::LatestArgs),
    /// Recompute every hash and parent, and report where the chain breaks
    Verify(verify::VerifyArgs),
    /// Write a checkpoint's exact bytes, whose SHA-256 is its identity
    Export(export::ExportArgs),
    /// Show which readings differ between two checkpoints
    Diff(diff::DiffArgs),
}

pub(crate) async fn run(cx: &Context, args: CheckpointArgs) -> Result<(), CliError> {
    match args.verb {
        CheckpointVerb::Ls(args) => ls::run(cx, args).await,
        CheckpointVerb::Show(args) => show::run(cx, args).await,
        CheckpointVerb::Latest(args) => latest::run(cx, args).await,
        CheckpointVerb::Verify(args) => verify::run(cx, args).await,
        CheckpointVerb::Export(args) => export::run(cx, args).await,
        CheckpointVerb::Diff(args) => diff::run(cx, args).await,
    }
}

/// Selects a ledger.
#[derive(Args)]
struct Group {
    /// Ledger to use: `top`, or the name of a region [default: the queried gateway's region]
    #[arg(long, value_name = "top|REGION")]
    group: Option<String>,
}

impl Group {
    /// Directs a request to this ledger.
    fn select<A>(&self, call: Call<A>) -> Call<A> {
        call.with_some("group", self.group.as_ref())
    }

    /// A client for the nodes of the selected region.
    async fn client(&self, cx: &Context) -> Result<Client, CliError> {
        let client = cx.client()?;
        let Some(region) = self.group.as_deref().filter(|group| *group != "top") else { return Ok(client) };
        let region = region.trim_prefix("region:");
        let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
        client_for_region(&client, &status, region)
    }

    /// The lines below a table that say whose checkpoints these are. Empty in a flat cluster, which has one ledger.
    async fn footer(&self, cx: &Context, client: &Client, rows: &[CheckpointRow]) -> String {
        if !cx.format.is_for_people() {
            return String::new();
        }
        if self.group.as_deref() == Some("top") {
            return "\n\nglobal checkpoints (--group top); `--group REGION` shows those of one region".to_owned();
        }

        // The checkpoints are worth showing also if this fails.
        let status = client.get(&endpoints::STATUS, TIMEOUT).await.ok();
        if status.as_ref().is_some_and(|status| status.mode == ClusterMode::Flat) {
            return String::new();
        }

        let of_rows = rows.first().and_then(|row| row.group.strip_prefix("region:"));
        let Some(region) = of_rows.or_else(|| Some(status.as_ref()?.home()?.as_str())) else { return String::new() };
        format!("\n\ncheckpoints of region {}; `--group top` shows the global ones", printable(region))
    }
}

/// A client for the nodes of a region.
fn client_for_region(client: &Client, status: &Status, region: &str) -> Result<Client, CliError> {
    if !status.regions.iter().any(|known| known.id == region) {
        let known: Vec<&str> = status.regions.iter().map(|known| known.id.as_str()).collect();
        return Err(CliError::usage(format!("there is no region {region}"))
            .hint(format!("there are: {}; or pass --group top", known.join(", "))));
    }
    Ok(client.of_region(status, region))
}

/// Formats a checkpoint's time. A genesis has none: it consists only of names, so that all founders produce the same
/// one.
fn taken_at(index: u64, time: &str) -> String {
    if index == 0 && time.starts_with("1970-01-01") { NONE.to_owned() } else { time::date_time(time) }
}

/// Fetches a checkpoint's document by any of its names.
async fn document(client: &Client, name: &str, group: &Group) -> Result<Document, CliError> {
    // The path of `latest` leads to a row of the ledger, and not to the document.
    let latest = match name {
        "latest" => {
            let found = client.get(&group.select(endpoints::LATEST_CHECKPOINT), TIMEOUT).await?;
            found.checkpoint.map(|row| row.hash)
        }
        _ => None,
    };
    let name = latest.as_deref().unwrap_or(name);
    let bytes = client.get_bytes(&group.select(endpoints::CHECKPOINT.at(name)), TIMEOUT).await?;
    let text = String::from_utf8(bytes).map_err(|error| CliError::because("the document is not text", &error))?;
    Document::parse(&text).map_err(|error| CliError::because("cannot parse the checkpoint document", &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_genesis_has_no_timestamp() {
        assert_eq!(taken_at(0, "1970-01-01T00:00:00.000Z"), "-");
        let time = "2026-11-25T22:15:27.898Z";
        assert_eq!(taken_at(7, time), time::date_time(time));
        assert_eq!(taken_at(0, time), time::date_time(time), "of a recovered cluster");
    }
}
