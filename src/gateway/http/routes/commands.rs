//! Commands of operators: forget a node or a channel, remove a voter, add and remove regions, leave.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use serde_json::{Value, json};

use crate::http::error::Failure;
use crate::http::extract::JsonBody;
use crate::http::routes::baselines;
use crate::http::state::Api;
use sensorctl_api::baselines::SensorList;
use sensorctl_api::fleet::AddRegion;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_config::did_you_mean;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::interface::event::{Command, RefusedCommand, Reply};
use sensorctl_core::node::Node;
use sensorctl_values::id::{Channel, NodeId, RegionId};

/// How long the change of voters may take to be committed.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(60);
const FORGET_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn take_removal_turn(State(api): State<Api>, Path(id): Path<String>) -> Result<Json<Value>, Failure> {
    if api.removal_turn.take(&id, api.node.clock().now().mono) {
        return Ok(done());
    }
    Err(Failure::new(StatusCode::CONFLICT, ErrorKind::NoTurn, "another gateway of this region is being removed"))
}

pub(super) async fn end_removal_turn(State(api): State<Api>, Path(id): Path<String>) -> Result<Json<Value>, Failure> {
    api.removal_turn.end(&id);
    Ok(done())
}

/// Forgets a gateway, `NODE`, or one of its channels, `NODE:CHANNEL`.
pub(super) async fn forget(State(api): State<Api>, Path(what): Path<String>) -> Result<Json<Value>, Failure> {
    let Some((node, channel)) = what.split_once(':') else {
        return run(&api, Command::Forget { node: parse(&what)? }, FORGET_TIMEOUT).await;
    };
    let channel = Channel::new(channel).map_err(Failure::bad_request)?;
    let key = Key::new(parse(node)?, channel);
    match api.node.ask(Command::ForgetChannels { keys: vec![key.clone()] }, FORGET_TIMEOUT).await? {
        Reply::Refused { why: why @ RefusedCommand::UnknownChannel(_) } => {
            Err(Failure::from(why).adding(&nearest(&api, key).await?))
        }
        reply => {
            api.accepted(reply).await?;
            baselines::forget(&api, &key).await;
            Ok(done())
        }
    }
}

/// Forgets channels, with one write to the disk.
pub(super) async fn forget_channels(
    State(api): State<Api>,
    JsonBody(list): JsonBody<SensorList>,
) -> Result<Json<Value>, Failure> {
    let keys = baselines::parse_sensors(&list)?;
    match api.node.ask(Command::ForgetChannels { keys: keys.clone() }, FORGET_TIMEOUT).await? {
        // They may have expired since the client listed them.
        Reply::Refused { why: RefusedCommand::UnknownChannel(_) } => {}
        reply => drop(api.accepted(reply).await?),
    }
    baselines::forget_many(&api, keys).await;
    Ok(done())
}

/// Suggests the most similar channel of the same gateway.
async fn nearest(api: &Api, key: Key) -> Result<String, Failure> {
    let origin = key.origin;
    let channels = move |node: &Node, _| {
        let stored = node.replica().of_origin(&origin).filter(|(stored, _)| !stored.channel.is_system());
        Vec::from_iter(stored.map(|(stored, _)| stored.channel.clone()))
    };
    let channels = api.node.inspect(channels).await?;

    let names: Vec<_> = channels.iter().map(|channel| channel.written()).collect();
    Ok(did_you_mean(&key.channel.written(), &names.iter().map(|name| &**name).collect::<Vec<_>>()))
}

pub(super) async fn remove_voter(State(api): State<Api>, Path(node): Path<String>) -> Result<Json<Value>, Failure> {
    let node = parse(&node)?;
    run(&api, Command::RemoveVoter { node }, VOTERS_TIMEOUT).await
}

pub(super) async fn allow_voter(State(api): State<Api>, Path(node): Path<String>) -> Result<Json<Value>, Failure> {
    let node = parse(&node)?;
    run(&api, Command::AllowVoter { node }, VOTERS_TIMEOUT).await
}

pub(super) async fn grow(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    run(&api, Command::Grow, VOTERS_TIMEOUT).await
}

pub(super) async fn add_region(
    State(api): State<Api>,
    Path(region): Path<String>,
    JsonBody(AddRegion { voters }): JsonBody<AddRegion>,
) -> Result<Json<Value>, Failure> {
    let voters = voters.iter().map(|voter| parse(voter)).collect::<Result<_, _>>()?;
    run(&api, Command::AddRegion { region: parse_region(&region)?, voters }, VOTERS_TIMEOUT).await
}

pub(super) async fn remove_region(State(api): State<Api>, Path(region): Path<String>) -> Result<Json<Value>, Failure> {
    let region = parse_region(&region)?;
    let wanted = region.clone();
    if api.node.inspect(move |node, _| is_unheard_of(node, &wanted)).await? {
        return Err(RefusedCommand::UnknownRegion(region).into());
    }
    run(&api, Command::RemoveRegion { region }, VOTERS_TIMEOUT).await
}

/// Whether nothing here has a region of this name. One that was removed is known, so that its removal can be repeated.
fn is_unheard_of(node: &Node, region: &RegionId) -> bool {
    // The node itself refuses to remove a region from a flat cluster.
    let Some(header) = node.top().map(|top| top.newest().header()) else { return false };
    let roster = node.roster();
    let removed = roster.removed_gateways(&node.params().initial_voters);

    let is_in_ledger = header.has_region(region) || header.regions.contains_key(region);
    let has_gateway = node.replica().members().any(|(_, info)| info.region == *region);
    let is_on_roster = roster.members().into_values().any(|bound| bound == Some(region))
        || removed.values().any(|gateway| gateway.region == *region);
    !is_in_ledger && !has_gateway && !is_on_roster
}

pub(super) fn parse_region(name: &str) -> Result<RegionId, Failure> {
    RegionId::new(name).map_err(Failure::bad_request)
}

pub(super) async fn leave(State(api): State<Api>) -> Json<Value> {
    if let Some(tasks) = api.tasks() {
        // A client that hangs up must not leave the gateway running without its outputs.
        let _ = sensorctl_runtime::task::spawn(async move { tasks.leave().await }).await;
    } else {
        api.node.leave().await;
    }
    done()
}

pub(super) fn parse(name: &str) -> Result<NodeId, Failure> {
    NodeId::new(name).map_err(Failure::bad_request)
}

/// Carries out a command, and answers that it is done.
pub(super) async fn run(api: &Api, command: Command, timeout: Duration) -> Result<Json<Value>, Failure> {
    api.run(command, timeout).await?;
    Ok(done())
}

/// The answer to a command that has no result.
pub(super) fn done() -> Json<Value> {
    Json(json!({ "ok": true }))
}
