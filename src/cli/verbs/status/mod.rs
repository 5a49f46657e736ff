//! `sensorctl status`: each node's own status, and a line on the cluster's health.

mod fleet;
mod gateway;
mod show;
pub(crate) mod slow_disks;

use std::collections::BTreeMap;
use std::io::{IsTerminal, Write as _};
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::partition;
use crate::print::output::print_note;
use crate::values::seconds;
use crate::{complete, poll};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::{ClusterMode, GatewayRole};
use sensorctl_api::model::{NodeStatus, Status};
use sensorctl_api::problem::{Code, Problem, texts};
use sensorctl_api::request::Call;

pub use show::print;
pub(crate) use show::{alarms_line, notes};

/// How long one node may take to answer.
const TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for the other nodes to report their own status.
const OWN_PART_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Args)]
pub struct StatusArgs {
    /// Describe this gateway, or the gateways of this region: problems, sources, outputs, links, disk and events
    #[arg(conflicts_with = "watch", add = ArgValueCompleter::new(complete::gateways))]
    name: Option<String>,
    /// Refresh continuously
    #[arg(short, long)]
    watch: bool,
    /// Poll interval with --watch, in seconds
    #[arg(long, default_value = "1", value_parser = seconds, requires = "watch", value_name = "SECONDS")]
    interval: f64,
}

/// Fails if the gateway has lost its store: then an empty answer does not mean that the cluster has nothing.
pub(crate) async fn refuse_lost_store(client: &Client) -> Result<(), CliError> {
    // A token may lack the right to ask.
    let Ok(status) = client.get(&endpoints::STATUS, TIMEOUT).await else { return Ok(()) };
    let own = status.nodes.iter().filter(|node| node.id == status.answered_by);
    match own.flat_map(|node| &node.own.problems).find(|problem| problem.code == Code::StoreLost) {
        Some(problem) => Err(CliError::failed(format!("{}: {}", status.answered_by, problem.text))),
        None => Ok(()),
    }
}

pub async fn run(cx: &Context, args: StatusArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    if let Some(name) = &args.name {
        return gateway::run(cx.format, &client, name).await;
    }
    if !args.watch {
        let status = ask_in_full(&client).await?;
        print(cx.format, &status)?;
        return if status.healthy { Ok(()) } else { Err(CliError::silent(Kind::Unhealthy)) };
    }

    if !(0.05..=3600.0).contains(&args.interval) {
        return Err(CliError::usage(format!("--interval {} is not between 0.05 and 3600", args.interval)));
    }
    let mut ticks = tokio::time::interval(Duration::from_secs_f64(args.interval));
    loop {
        ticks.tick().await;
        let response = ask_in_full(&client).await;
        if cx.format.is_for_people() && std::io::stdout().is_terminal() {
            // Move the cursor home, then clear to the end: less flicker than clearing first.
            std::io::Write::write_all(&mut std::io::stdout(), b"\x1b[H\x1b[J")?;
        }
        match response {
            Ok(status) => print(cx.format, &status)?,
            Err(error) => print_note(&error.message),
        }
        std::io::stdout().flush()?;
    }
}

/// Fetches one node's view of the cluster, merged with each node's own report.
pub async fn ask(client: &Client) -> Result<Status, CliError> {
    ask_at(client, &endpoints::STATUS).await
}

/// Like [`ask`], and lists the rejected sensors.
pub(crate) async fn ask_in_full(client: &Client) -> Result<Status, CliError> {
    ask_at(client, &endpoints::STATUS.with("rejected", true)).await
}

/// Waits until the status meets a condition.
pub(crate) async fn until(
    client: &Client,
    limit: Duration,
    condition: impl Fn(&Status) -> bool,
) -> Result<Status, StillWrong> {
    let mut problems = Vec::new();
    let attempt = async || {
        match ask(client).await {
            Ok(status) if condition(&status) => return Some(status),
            Ok(status) => problems = status.problems,
            Err(error) => problems = vec![Problem::new(Code::Unknown, "", error.message)],
        }
        None
    };
    poll::until(limit, attempt).await.ok_or(StillWrong(problems))
}

/// The problems in the last status, or why there was none.
#[derive(Debug, thiserror::Error)]
#[error("{}", texts(.0).join("; "))]
pub(crate) struct StillWrong(Vec<Problem>);

impl StillWrong {
    /// The first reason, without the advice to give gateways up. A gateway that has not heard from the others yet takes
    /// them for lost, so that advice and its further reasons may be wrong.
    pub(crate) fn first_cause(&self) -> Option<String> {
        let mut first = self.0.first()?.clone();
        first.drop_last_resort();
        Some(first.text)
    }
}

async fn ask_at(client: &Client, call: &Call<Status>) -> Result<Status, CliError> {
    let mut status = client.get(call, TIMEOUT).await?;

    let home = status.home();
    let is_asked = |node: &NodeStatus| {
        node.id != status.answered_by && node.is_alive() && !crosses_metered_link(&status, home, &node.region)
    };
    let survey = client.ask_each(&status, is_asked, &endpoints::NODE, OWN_PART_TIMEOUT).await;

    let mut parts: BTreeMap<String, NodeStatus> = survey.bodies().map(|part| (part.id.clone(), part)).collect();
    for node in status.nodes.iter_mut().filter(|node| node.id != status.answered_by) {
        let Some(part) = parts.remove(&node.id) else { continue };

        // A node's own report replaces the queried gateway's view of it.
        let is_its_own = |problem: &Problem| problem.self_reported && problem.gateway() == Some(&node.id);
        status.problems.retain(|problem| !is_its_own(problem));
        status.warnings.retain(|warning| !(is_its_own(warning) && NodeStatus::WARNING_CODES.contains(&warning.code)));
        if !status.regions.iter().any(|region| region.id == node.region && region.closed) {
            status.problems.extend(part.own.problems.iter().cloned().map(Problem::with_gateway_named));
            status.warnings.extend(part.warnings());
        }
        node.own = part.own;
    }

    for region in &mut status.regions {
        let lags = status.nodes.iter().filter(|node| node.region == region.id).filter_map(|node| node.own.lag_ms);
        region.lag_ms = lags.reduce(f64::max);
    }

    clear_stale_leader(&mut status);
    status.edit_problems(|problems| problems.dedup_by(|a, b| a.text == b.text));
    if let Some(sentence) = partition::describe_for(client) {
        partition::explain(&mut status, sentence);
    }
    Ok(status)
}

/// Whether a request from the region `home` to `region` would use a metered uplink.
pub(crate) fn crosses_metered_link(status: &Status, home: Option<&String>, region: &String) -> bool {
    let mut metered =
        status.regions.iter().filter(|known| known.uplink.as_ref().is_some_and(|uplink| !uplink.filtered));
    Some(region) != home && metered.any(|known| Some(&known.id) == home || known.id == *region)
}

/// Clears a leader that is gone or reports that it does not lead, overriding the stale view of others.
fn clear_stale_leader(status: &mut Status) {
    let Some(leader) = status.leader.clone() else { return };
    let hierarchical = status.mode == ClusterMode::Hierarchical;
    let may_lead = status.nodes.iter().filter(|node| node.id == leader).any(|node| {
        let leads = if hierarchical { node.own.leads_top } else { node.own.role == Some(GatewayRole::Leader) };
        // A live node that did not respond in time may still be the leader.
        let is_silent = node.own.role.is_none() && node.is_alive();
        leads || is_silent
    });

    if !may_lead {
        let subject = if hierarchical { "the regions have" } else { "the cluster has" };
        let text = format!("{subject} no leader since {leader} stopped leading; a new one is being elected");
        status.problems.push(match status.home() {
            Some(region) if !hierarchical => Problem::of_region(Code::NoLeader, region, text),
            _ => Problem::new(Code::NoTopLeader, &status.cluster.name, text),
        });
        status.leader = None;
    }
}
