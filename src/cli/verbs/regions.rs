//! `sensorctl regions`: the regions with their leaders and newest checkpoints, their settings, and their recovery.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, duration_ms, number, or_dash, print_note, text, wide};
use crate::print::{fields, output};
use crate::verbs::majority::{self, Change, FORCE_TIMEOUT, Refusal};
use crate::verbs::membership::arrival::until;
use crate::verbs::status;
use sensorctl_api::endpoints;
use sensorctl_api::fleet::RegionSettings;
use sensorctl_api::kinds::ClusterMode;
use sensorctl_api::model::{RegionStatus, Status};
use sensorctl_values::id::RegionId;

/// Timeout for the top group to commit a change, including elections.
const TIMEOUT: Duration = Duration::from_secs(65);

#[derive(Args)]
pub struct RegionsArgs {
    #[command(subcommand)]
    verb: Option<RegionsVerb>,
}

#[derive(Subcommand)]
enum RegionsVerb {
    /// Give a region a vote on rules, silences and regions, or take it away
    Vote {
        /// Name of the region
        region: RegionId,
        /// Whether it votes
        vote: Switch,
        /// Save the setting even if the top level has no majority, or would lose it
        #[arg(long)]
        force: bool,
    },
    /// Let the hub keep a copy of the history of a site that has one gateway, or turn that off
    Copy {
        /// Name of the region
        region: RegionId,
        /// Whether the hub keeps the copy
        copy: Switch,
    },
    /// Close a site for a season: it keeps its keys and data, and raises no alarm
    Close {
        /// Name of the region
        region: RegionId,
    },
    /// Reopen a closed site
    Open {
        /// Name of the region
        region: RegionId,
    },
    /// Give new voters to a region that has lost its majority for good
    Recover {
        /// Name of the region
        region: RegionId,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Switch {
    On,
    Off,
}

#[derive(Serialize)]
struct Regions {
    schema: &'static str,
    /// The top-level leader, or that of a flat cluster.
    leader: Option<String>,
    regions: Vec<RegionStatus>,
}

pub async fn run(cx: &Context, args: RegionsArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    match args.verb {
        None => list(cx, &client).await,
        Some(RegionsVerb::Vote { region, vote, force }) => set_vote(&client, &region, vote == Switch::On, force).await,
        Some(RegionsVerb::Copy { region, copy }) => set_copy(&client, &region, copy == Switch::On).await,
        Some(RegionsVerb::Close { region }) => {
            // A closed region has no vote.
            let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
            majority::check(&client, &status, Change::TakeVote(region.as_str())).await?;
            set(&client, &region, RegionSettings { closed: Some(true), ..Default::default() }).await?;
            until_vote(&client, &region, false, TIMEOUT).await?;
            print_note(&format!(
                "region {region} is closed, and raises no alarm until `sensorctl regions open {region}`"
            ));
            print_closed(cx, region, true)
        }
        Some(RegionsVerb::Open { region }) => {
            set(&client, &region, RegionSettings { closed: Some(false), ..Default::default() }).await?;
            print_note(&format!("region {region} is open"));
            print_closed(cx, region, false)
        }
        Some(RegionsVerb::Recover { region }) => recover(&client, &region).await,
    }
}

fn print_closed(cx: &Context, region: RegionId, closed: bool) -> Result<(), CliError> {
    #[derive(Serialize)]
    struct Closed {
        schema: &'static str,
        region: RegionId,
        closed: bool,
    }
    output::print_outcome(cx.format, &Closed { schema: "sensorctl/regions-close/v1", region, closed })
}

async fn set(client: &Client, region: &RegionId, settings: RegionSettings) -> Result<(), CliError> {
    client.command(&endpoints::SET_REGION.at(region).body(&settings), TIMEOUT).await.map(drop)
}

async fn set_vote(client: &Client, region: &RegionId, votes: bool, force: bool) -> Result<(), CliError> {
    let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
    let change = if votes { Change::GiveVote(region.as_str()) } else { Change::TakeVote(region.as_str()) };
    let limit = match majority::check(client, &status, change).await {
        Ok(()) => TIMEOUT,
        Err(Refusal::TakesMajority(error) | Refusal::LacksMajority(error)) if force => {
            print_note(&format!("warning: {}", error.message));
            FORCE_TIMEOUT
        }
        Err(refusal) => return Err(refusal.into()),
    };

    set(client, region, RegionSettings { votes: Some(votes), ..Default::default() }).await?;
    until_vote(client, region, votes, limit).await?;
    print_note(&format!("region {region} {}", if votes { "votes" } else { "has no vote" }));
    Ok(())
}

async fn set_copy(client: &Client, region: &RegionId, copy: bool) -> Result<(), CliError> {
    set(client, region, RegionSettings { copy: Some(copy), ..Default::default() }).await?;
    let has_copy = find(&status::ask(client).await?, region).is_some_and(|known| known.copy_at_hub);
    print_note(&match (copy, has_copy) {
        (false, _) => format!("the hub gets no more history of region {region}"),
        (true, true) => format!("the hub keeps a copy of the history of region {region} while that has one gateway"),
        (true, false) => format!("the setting is saved, but region {region} sends nothing: it has scope = \"region\""),
    });
    Ok(())
}

fn find<'a>(status: &'a Status, region: &RegionId) -> Option<&'a RegionStatus> {
    majority::region_named(status, region.as_str())
}

async fn until_vote(client: &Client, region: &RegionId, votes: bool, limit: Duration) -> Result<(), CliError> {
    let waited = until(client, limit, |status| find(status, region).is_some_and(|known| known.non_voting != votes));
    waited.await.map(drop).map_err(|_| {
        let why = format!("the setting is saved, but the vote of region {region} has not changed yet");
        CliError::unreachable(format!("{why}; that may still happen"))
            .hint("a majority of the voting regions must be up and run this version; `sensorctl status` shows them")
    })
}

async fn recover(client: &Client, region: &RegionId) -> Result<(), CliError> {
    client.command(&endpoints::RECOVER_REGION.at(region), TIMEOUT).await?;
    until(client, TIMEOUT, |status| find(status, region).is_some_and(|known| known.leader.is_some())).await?;
    print_note(&format!("region {region} has a leader again; replace or remove its lost gateways"));
    Ok(())
}

async fn list(cx: &Context, client: &Client) -> Result<(), CliError> {
    let status = status::ask(client).await?;
    let regions =
        Regions { schema: "sensorctl/regions/v1", leader: status.leader.clone(), regions: status.regions.clone() };
    let rows = &regions.regions;
    output::print_all_fields(cx.format, &regions, (fields::REGION, rows), |wide| output::table(COLUMNS, rows, wide))?;
    if !cx.format.is_for_people() || status.mode != ClusterMode::Hierarchical {
        return Ok(());
    }

    let mut out = std::io::stdout().lock();
    match &status.leader {
        Some(leader) => writeln!(out, "\ntop-level leader {leader} in term {}", status.term)?,
        None => writeln!(out, "\nno top-level leader")?,
    }

    // After a restore of the hub, a site that is still off has gateways on the roster, and no row.
    let mut off: BTreeSet<&str> =
        status.nodes.iter().map(|node| &*node.region).chain(rows.iter().map(|row| &*row.id)).collect();
    off.retain(|region| !status.nodes.iter().any(|node| node.region == *region && node.is_alive()));
    if !off.is_empty() {
        writeln!(out, "off or unreachable: {}", Vec::from_iter(off).join(", "))?;
    }
    Ok(())
}

const COLUMNS: &[Column<RegionStatus>] = &[
    text("region", |region| region.id.clone()),
    text("leader", |region| or_dash(region.leader.clone())),
    number("term", |region| region.term.to_string()),
    number("checkpoint", |region| or_dash(region.checkpoint.as_ref().map(|checkpoint| checkpoint.index))),
    number("age", |region| or_dash(region.checkpoint.as_ref().map(|checkpoint| duration_ms(checkpoint.age_ms)))),
    number("alive", |region| region.alive.to_string()),
    number("voters", |region| format!("{}/{}", region.voters_alive, region.voters)),
    number("observers", |region| region.observers_alive.to_string()),
    number("lag", |region| or_dash(region.lag_ms.map(|lag| duration_ms(lag as u64)))),
    text("vote", |region| {
        match (region.closed, region.non_voting) {
            (true, _) => "closed",
            (false, true) => "off",
            (false, false) => "on",
        }
        .to_owned()
    }),
    wide(text("label", |region| region.label.clone().unwrap_or_default())),
    wide(text("hash", |region| or_dash(region.checkpoint.as_ref().map(|checkpoint| checkpoint.hash.clone())))),
];
