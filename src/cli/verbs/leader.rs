//! `sensorctl leader`: which gateway leads, and `leader move`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;

use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output;
use crate::print::output::{Column, number, or_dash, text};
use crate::verbs::status;
use sensorctl_api::endpoints;
use sensorctl_api::text::first_few;
use sensorctl_values::id::NodeId;

/// Regions that an error names.
const LISTED_MAX: usize = 4;
/// Longer than a gateway waits for the new leader.
const MOVE_TIMEOUT: Duration = Duration::from_secs(25);

#[derive(Args)]
pub struct LeaderArgs {
    #[command(subcommand)]
    verb: Option<LeaderVerb>,
}

#[derive(Subcommand)]
enum LeaderVerb {
    /// Make a voter the leader of its region, for example before maintenance
    Move {
        /// Name of the voter
        gateway: NodeId,
        /// What it is to lead; only the leader of a region can lead the top level
        #[arg(long, value_enum, default_value = "region")]
        group: Group,
    },
}

#[derive(Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Group {
    Region,
    Top,
}

#[derive(Serialize)]
struct Leader {
    schema: &'static str,
    leader: Option<String>,
    term: u64,
    api: Option<String>,
}

const COLUMNS: &[Column<Leader>] = &[
    text("leader", |row| or_dash(row.leader.clone())),
    number("term", |row| row.term.to_string()),
    text("api at", |row| or_dash(row.api.clone())),
];

pub(crate) async fn run(cx: &Context, args: LeaderArgs) -> Result<(), CliError> {
    match args.verb {
        Some(LeaderVerb::Move { gateway, group }) => move_to(cx, &gateway, group).await,
        None => show(cx).await,
    }
}

async fn move_to(cx: &Context, gateway: &NodeId, group: Group) -> Result<(), CliError> {
    let (parameter, led) = match group {
        Group::Region => (None, "its region"),
        Group::Top => (Some("top"), "the top level"),
    };

    let call = endpoints::MOVE_LEADER.at(gateway).with_some("group", parameter);
    cx.client()?.command(&call, MOVE_TIMEOUT).await?;
    output::print_note(&format!("{gateway} leads {led}"));
    Ok(())
}

async fn show(cx: &Context) -> Result<(), CliError> {
    let status = status::ask(&cx.client()?).await?;
    let api =
        status.nodes.iter().find(|node| Some(&node.id) == status.leader.as_ref()).and_then(|node| node.api.clone());
    let leader = Leader { schema: "sensorctl/leader/v1", leader: status.leader.clone(), term: status.term, api };
    output::print(cx.format, &leader, std::slice::from_ref(&leader), COLUMNS)?;
    if leader.leader.is_some() {
        return Ok(());
    }

    // Without a majority no election can succeed.
    let minorities = status.regions.iter().filter(|region| 2 * region.voters_alive <= region.voters);
    let names = Vec::from_iter(minorities.map(|region| region.id.as_str()));
    if names.is_empty() {
        return Err(CliError::new(Kind::Unhealthy, "there is no leader now; a new one is being elected"));
    }

    let (regions, asked) = (first_few(names, LISTED_MAX), &status.answered_by);
    let why = format!("there is no leader now: too many voters of {regions} are dead or unreachable from {asked}");
    Err(CliError::new(Kind::Unhealthy, why).hint("`sensorctl status` names them"))
}
