//! `sensorctl leader`: which gateway leads.

use clap::Args;
use serde::Serialize;

use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output;
use crate::print::output::{Column, number, or_dash, text};
use crate::verbs::status;

#[derive(Args)]
pub struct LeaderArgs {}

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

pub async fn run(cx: &Context, _: LeaderArgs) -> Result<(), CliError> {
    let status = status::ask(&cx.client()?).await?;
    let api =
        status.nodes.iter().find(|node| Some(&node.id) == status.leader.as_ref()).and_then(|node| node.api.clone());
    let leader = Leader { schema: "sensorctl/leader/v1", leader: status.leader, term: status.term, api };
    output::print(cx.format, &leader, std::slice::from_ref(&leader), COLUMNS)?;
    if leader.leader.is_none() {
        Err(CliError::new(Kind::Unhealthy, "there is no leader now; a new one is being elected"))
    } else {
        Ok(())
    }
}
