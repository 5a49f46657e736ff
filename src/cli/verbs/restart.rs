//! `sensorctl restart`: restarts a gateway with the installed program, without refusing clients meanwhile.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep};

use crate::client::Client;
use crate::client::refusal::RequestError;
use crate::complete;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{print_note, print_outcome};
use crate::print::progress::Progress;
use crate::verbs::reload::with_exit_code;
use crate::verbs::wait::until_complete;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::{ErrorKind, GatewayState};
use sensorctl_api::model::Status;
use sensorctl_api::request::Call;
use sensorctl_core::data::system::upgrade_advice;

/// In a large region many others may be queued first. The gateway refuses if no gateway gets the restart lease.
pub(crate) const TURN_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the restart.
const READY_TIMEOUT: Duration = Duration::from_secs(60);
/// How long the links to a gateway may take to come back after a restart, and the pause between two attempts.
const LINK_TIMEOUT: Duration = Duration::from_secs(20);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The kind of error with which a gateway reports that it has passed a request on in vain.
const NOT_RELAYED: ErrorKind = ErrorKind::Unreachable;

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
    let gateway = args.gateway.as_deref().or(cx.node.as_deref());
    let find = || cx.client_for(gateway);
    let client = find()?;
    if gateway.is_none() && client.target.addrs.len() > 1 {
        return Err(CliError::usage("which gateway should be restarted?").hint(
            "name it: sensorctl restart NAME; on one machine, `sensorctl cluster restart --all` restarts all of them",
        ));
    }

    let progress = Progress::new();
    progress.show("waiting for the gateway");
    get_when_linked(&client, &endpoints::NODE).await?;
    if args.in_turn {
        check_versions(&client).await?;
        progress.show("waiting for its turn");
    }

    let asked = Instant::now();
    request_restart(&client, args.in_turn, asked).await.map_err(with_exit_code)?;

    progress.show("waiting until it runs again");
    // The restart may move the API of a gateway on this machine.
    let current = || find().map(|found| if found.target.addrs == client.target.addrs { client.clone() } else { found });
    if let Some(missing) = until_complete(READY_TIMEOUT, async || not_back(&current()?, asked).await).await {
        let why = format!("the gateway is not ready {} s after its restart: {missing}", READY_TIMEOUT.as_secs());
        return Err(CliError::unreachable(why).hint("see its log for details"));
    }
    drop(progress);

    let own = get_when_linked(&current()?, &endpoints::NODE).await?;
    print_note(&format!("{} runs again, with sensorctl {}", own.id, own.version));
    print_outcome(cx.format, &Restarted { schema: "sensorctl/restart/v1", node: own.id, version: own.version })
}

#[derive(Serialize)]
struct Restarted {
    schema: &'static str,
    node: String,
    /// The version that it runs now.
    version: String,
}

/// Asks for the restart. On its way through other gateways, the request or its answer may be lost, or the wait for the
/// turn may time out. The request is then repeated, unless the gateway has restarted.
async fn request_restart(client: &Client, in_turn: bool, asked: Instant) -> Result<(), RequestError> {
    let restart = endpoints::RESTART.with_some("in_turn", in_turn.then_some(true));
    let timeout = if in_turn { TURN_TIMEOUT } else { TIMEOUT };
    loop {
        let lost = match client.try_command(&restart, timeout).await {
            Err(error) if error.is(NOT_RELAYED) && asked.elapsed() < timeout => error,
            answer => return answer.map(drop),
        };

        // A process that has got the request ends meanwhile.
        sleep(RETRY_PAUSE).await;
        match has_restarted(client, asked).await {
            Ok(true) => return Ok(()),
            Ok(false) => {}
            Err(_) => return Err(lost),
        }
    }
}

/// Whether the gateway's process has started since `asked`. One that is ending still answers what others pass on.
async fn has_restarted(client: &Client, asked: Instant) -> Result<bool, CliError> {
    let uptime = Duration::from_millis(get_when_linked(client, &endpoints::DISK).await?.uptime_ms);
    Ok(uptime <= asked.elapsed())
}

/// What is missing until the gateway takes readings again.
async fn not_back(client: &Client, asked: Instant) -> Result<Option<String>, CliError> {
    if !has_restarted(client, asked).await? {
        return Ok(Some("its former process still runs".to_owned()));
    }
    client.get_bytes(&endpoints::READYZ, TIMEOUT).await.map(|_| None)
}

/// Gets an answer, and waits for it while no link leads to the gateway: one on the way may just have restarted.
async fn get_when_linked<A: DeserializeOwned>(client: &Client, call: &Call<A>) -> Result<A, CliError> {
    let end = Instant::now() + LINK_TIMEOUT;
    loop {
        match client.try_command(call, TIMEOUT).await {
            Err(error) if error.is(NOT_RELAYED) && Instant::now() < end => sleep(RETRY_PAUSE).await,
            answer => return Ok(answer?),
        }
    }
}

/// Checks that the gateway would not refuse a running gateway of its cluster after a restart with this program.
///
/// # Errors
/// [`Kind::Unhealthy`] if it would, and another kind if it does not answer.
pub(super) async fn check_versions(client: &Client) -> Result<(), CliError> {
    let Status { answered_by, nodes, .. } = client.get(&endpoints::STATUS, TIMEOUT).await?;
    let mut others = nodes
        .iter()
        .filter(|node| node.id != answered_by && matches!(node.liveness, GatewayState::Alive | GatewayState::Suspect));

    let Some(advice) = others.find_map(|node| upgrade_advice(&node.id, &node.version)) else { return Ok(()) };
    Err(CliError::new(Kind::Unhealthy, format!("{answered_by} was not restarted: {advice}")))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicU32, Ordering};

    use axum::http::StatusCode;
    use axum::routing::{get, post};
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
        for (version, liveness) in [("0.3.0", "alive"), ("0.10.0", "alive"), ("0.1.5", "left"), ("0.1.5", "dead")] {
            check_beside(version, liveness).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_request_without_an_answer_is_repeated_only_if_the_gateway_has_not_restarted() {
        for (uptime_ms, expected) in [(0, 1), (3_600_000, 2)] {
            let requests = Arc::new(AtomicU32::new(0));
            let counted = requests.clone();
            let restart = async move || {
                if counted.fetch_add(1, Ordering::Relaxed) > 0 {
                    return Ok(Json(json!({})));
                }
                Err((StatusCode::GATEWAY_TIMEOUT, Json(json!({ "error": { "kind": NOT_RELAYED, "message": "" } }))))
            };
            let disk = Json(json!({
                "schema": "", "node": "shop-1", "uptime_ms": uptime_ms, "ledger_bytes": 0, "ledger_bytes_a_year": 0,
            }));
            let routes = Router::new().route("/v1/restart", post(restart)).route("/v1/disk", get(async move || disk));

            request_restart(&Client::of_mock(routes).await, true, Instant::now()).await.unwrap();
            assert_eq!(requests.load(Ordering::Relaxed), expected);
        }
    }
}
