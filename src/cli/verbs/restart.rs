//! `sensorctl restart`: restarts a gateway with the installed program, without refusing clients meanwhile.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::client::Client;
use crate::complete;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::print_note;
use crate::print::progress::Progress;
use crate::verbs::reload::with_exit_code;
use crate::verbs::wait::until_ready;
use sensorctl_core::system::upgrade_advice;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::model::Status;

/// In a large region many others may be queued first. The gateway refuses if no gateway gets the restart lease.
pub(crate) const TURN_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the restart.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub struct RestartArgs {
    /// Gateway to restart: its name or HOST:PORT; the same as --node
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    gateway: Option<String>,
    /// Wait until its region can spare it: gateways restart one at a time, even if all are asked at once
    #[arg(long)]
    in_turn: bool,
}

pub(crate) async fn run(cx: &Context, args: RestartArgs) -> Result<(), CliError> {
    let find = || cx.client_for(args.gateway.as_deref().or(cx.node.as_deref()));
    let client = find()?;
    if client.target.addrs.len() > 1 {
        return Err(CliError::usage("which gateway should be restarted?").hint(
            "name it: sensorctl restart NAME; on one machine, `sensorctl cluster restart --all` restarts all of them",
        ));
    }

    if args.in_turn {
        check_versions(&client).await?;
    }

    let restart = endpoints::RESTART.with_some("in_turn", args.in_turn.then_some(true));
    let timeout = if args.in_turn { TURN_TIMEOUT } else { TIMEOUT };
    let progress = Progress::new();
    progress.show(if args.in_turn { "waiting for its turn" } else { "waiting for the gateway" });
    client.try_command(&restart, timeout).await.map_err(with_exit_code)?;

    progress.show("waiting until it runs again");
    // The restart may move the API of a gateway on this machine.
    let current = || find().map(|found| if found.target.addrs == client.target.addrs { client.clone() } else { found });
    if let Some(missing) = until_ready(current, READY_TIMEOUT).await {
        let why = format!("the gateway is not ready {} s after its restart: {missing}", READY_TIMEOUT.as_secs());
        return Err(CliError::unreachable(why).hint("see its log for details"));
    }
    drop(progress);

    let own = current()?.get(&endpoints::NODE, TIMEOUT).await?;
    print_note(&format!("{} runs again, with sensorctl {}", own.id, own.version));
    Ok(())
}

/// Checks that the gateway would not refuse a running gateway of its cluster after a restart with this program.
///
/// # Errors
/// [`Kind::Unhealthy`] if it would, and another kind if it does not answer.
pub(super) async fn check_versions(client: &Client) -> Result<(), CliError> {
    let Status { answered_by, nodes, .. } = client.get(&endpoints::STATUS, TIMEOUT).await?;
    let mut others =
        nodes.iter().filter(|node| node.id != answered_by && ["alive", "suspect"].contains(&&*node.liveness));

    let Some(advice) = others.find_map(|node| upgrade_advice(&node.id, &node.version)) else { return Ok(()) };
    Err(CliError::new(Kind::Unhealthy, format!("{answered_by} was not restarted: {advice}")))
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;

    /// The check at gw-1, which runs 0.1.5 beside gw-2.
    async fn check_beside(version: &str, liveness: &str) -> Result<(), CliError> {
        let nodes = [("gw-1", "0.1.5", "alive"), ("gw-2", version, liveness)].map(|(id, version, liveness)| {
            json!({ "id": id, "region": "main", "liveness": liveness, "voter": true, "addr": "", "version": version })
        });
        let status = Json(json!({
            "schema": "", "healthy": true, "reasons": [], "cluster": { "name": "shop" }, "mode": "flat", "term": 1,
            "regions": [], "answered_by": "gw-1", "nodes": nodes,
        }));
        check_versions(&Client::of_mock(Router::new().route("/v1/status", get(async move || status))).await).await
    }

    #[tokio::test]
    async fn no_gateway_is_restarted_beside_one_that_it_would_refuse() {
        let error = check_beside("0.1.5+4837962", "alive").await.unwrap_err();
        assert_eq!(error.kind, Kind::Unhealthy);
        assert!(error.message.starts_with("gw-1 was not restarted: gw-2 runs 0.1.5; upgrade it"), "{}", error.message);
    }

    #[tokio::test]
    async fn the_last_old_gateway_that_runs_is_restarted() {
        for (version, liveness) in [("0.1.6", "alive"), ("0.1.10", "alive"), ("0.1.5", "left"), ("0.1.5", "dead")] {
            check_beside(version, liveness).await.unwrap();
        }
    }
}
