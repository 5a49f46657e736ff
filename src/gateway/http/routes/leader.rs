//! `PUT /v1/leader/{node}`: moves the leadership of a region, or of the top level, to a gateway.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::remote;
use crate::http::routes::commands;
use crate::http::state::Api;
use sensorctl_api::endpoints;
use sensorctl_core::cluster::consensus::Group;
use sensorctl_core::interface::event::{Command, RefusedCommand, Reply};
use sensorctl_core::node::Node;
use sensorctl_values::id::{GroupId, NodeId};
use sensorctl_values::time::Now;

/// How long the gateway may take to dial the others, and then again to be elected.
const STEP_TIMEOUT: Duration = Duration::from_secs(4);
const FORWARD_TIMEOUT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MoveQuery {
    /// `top`; by default the gateway's region.
    group: Option<String>,
}

pub(super) async fn move_to(
    State(api): State<Api>,
    Path(node): Path<String>,
    Query(MoveQuery { group }): Query<MoveQuery>,
) -> Result<Json<Value>, Failure> {
    let target = commands::parse(&node)?;
    if target != api.node.params().node {
        return forward(&api, target, group).await;
    }

    let top = api.group(group.as_deref())? == GroupId::Top;
    campaign(&api, top).await?;
    await_election(&api, top).await?;
    Ok(commands::done())
}

async fn forward(api: &Api, target: NodeId, group: Option<String>) -> Result<Json<Value>, Failure> {
    let wanted = target.clone();
    if api.node.inspect(move |node, _| node.replica().member(&wanted).is_none()).await? {
        return Err(RefusedCommand::UnknownNode(target).into());
    }

    let call = endpoints::MOVE_LEADER.at(&target).with_some("group", group);
    let response = remote::send(api, &target, &call.request, FORWARD_TIMEOUT).await?;
    if response.status().is_success() { Ok(commands::done()) } else { Err(remote::failure_of(&target, response).await) }
}

/// Begins the campaign, as soon as the gateway has the links that it needs, and its disk and a majority answer in time.
/// After a failure the leader is untouched.
async fn campaign(api: &Api, top: bool) -> Result<(), Failure> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        let failure = match api.node.ask(Command::TakeOver { top }, STEP_TIMEOUT).await? {
            Reply::Refused { why: why @ RefusedCommand::Unreached(..) } => why,
            reply => {
                api.accepted(reply).await?;
                if has_campaigned(api, top).await? {
                    return Ok(());
                }
                let why = "its disk or a majority of the voters answers too slowly; nothing has changed";
                RefusedCommand::CannotLead(api.node.params().node.clone(), why.to_owned())
            }
        };

        if deadline <= Instant::now() {
            return Err(failure.into());
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Waits for the end of the check before a campaign. True if the gateway has raised its term, or leads already.
async fn has_campaigned(api: &Api, top: bool) -> Result<bool, Failure> {
    loop {
        let outcome = move |node: &Node, now: Now| match group_of(node, top) {
            Some(group) if group.is_preparing_take_over(now.mono) => None,
            Some(group) => {
                // One that lost the last election has voted for itself too, but follows the winner.
                let follows_another = group.leader().is_some() && !group.is_leader();
                Some(group.hard().voted_for.as_ref() == Some(group.me()) && !follows_another)
            }
            None => Some(false),
        };
        if let Some(has_campaigned) = api.node.inspect(outcome).await? {
            return Ok(has_campaigned);
        }
        sleep(POLL_INTERVAL).await;
    }
}

fn group_of(node: &Node, top: bool) -> Option<&Group> {
    if top { node.top() } else { node.group() }
}

/// Waits until the gateway leads and has committed in its term, so that it can answer the client's next request.
async fn await_election(api: &Api, top: bool) -> Result<(), Failure> {
    let deadline = Instant::now() + STEP_TIMEOUT;
    loop {
        let progress = move |node: &Node, _| {
            let group = group_of(node, top);
            (group.is_some_and(Group::is_settled), group.and_then(Group::leader).cloned())
        };
        let (is_settled, leader) = api.node.inspect(progress).await?;
        if is_settled {
            return Ok(());
        }

        if deadline <= Instant::now() {
            let me = &api.node.params().node;
            let why = match leader {
                Some(leader) if leader == *me => "no majority has confirmed its first checkpoint yet".to_owned(),
                Some(leader) => format!("the voters have elected {leader}"),
                None => "no majority has voted for it, and the voters go on to elect a leader".to_owned(),
            };
            let message = format!(
                "{me} has not taken over within {} s, but the move may still take effect: {why}",
                STEP_TIMEOUT.as_secs()
            );
            return Err(Failure::refused(message).hint("`sensorctl status` shows which gateway leads"));
        }
        sleep(POLL_INTERVAL).await;
    }
}
