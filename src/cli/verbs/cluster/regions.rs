//! `sensorctl cluster grow`, `add-region` and `remove-region`: regions of a running cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use futures_util::future::select_ok;
use tokio::time::Instant;

use crate::client::Client;
use crate::client::home::{LocalCluster, LocalNode};
use crate::client::retry::is_transient;
use crate::context::Context;
use crate::error::CliError;
use crate::local::{partition, process};
use crate::poll::until_every;
use crate::print::output::{print_note, print_notes};
use crate::verbs::cluster::global_checkpoint::newest_global;
use crate::verbs::cluster::{ClusterName, nodes, remove};
use crate::verbs::majority::{self, Change, FORCE_TIMEOUT, Refusal};
use crate::verbs::status;
use sensorctl_api::endpoints;
use sensorctl_api::fleet::AddRegion;
use sensorctl_api::kinds::{ClusterMode, ErrorKind};
use sensorctl_api::model::Status;
use sensorctl_values::id::RegionId;

/// How long a document of the top or of a region may take to be committed, elections included.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(65);
/// Timeout for all gateways to learn of new nodes.
const JOIN_TIMEOUT: Duration = Duration::from_secs(60);
/// How long a command waits for the top level's majority. Gateways may just be starting.
const MAJORITY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the other gateways may take to say that they see a majority. One of them may hang.
const OTHER_GATEWAYS_TIMEOUT: Duration = Duration::from_secs(3);
/// Pause between attempts of a command during a leader change.
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

#[derive(Args)]
pub(super) struct GrowArgs {
    #[command(flatten)]
    named: ClusterName,
}

#[derive(Args)]
pub(super) struct AddRegionArgs {
    /// Name of the region; it must not have been used before
    region: String,
    /// Number of gateways to start on this machine; the first three are its initial voters
    #[arg(long, default_value_t = 3, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=100))]
    nodes: u16,
    #[command(flatten)]
    named: ClusterName,
}

#[derive(Args)]
pub(super) struct RemoveRegionArgs {
    /// Name of the region
    region: String,
    /// Revoke the keys of the region's gateways even if that leaves the top level without a majority
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    named: ClusterName,
}

/// A client for the selected cluster, local or remote.
fn any_client(cx: &Context, requested: &ClusterName) -> Result<Client, CliError> {
    if cx.is_remote(requested.name.as_deref())? {
        cx.client()
    } else {
        client(&cx.local_cluster(requested.name.as_deref())?)
    }
}

fn client(cluster: &LocalCluster) -> Result<Client, CliError> {
    let client = process::client(cluster);
    if cluster.in_process || client.target.addrs.is_empty() {
        return Err(CliError::failed(format!(
            "cluster {} is stopped, or was started with --in-process; start it without that option",
            cluster.name
        )));
    }
    Ok(client)
}

pub(super) async fn grow(cx: &Context, args: GrowArgs) -> Result<(), CliError> {
    let client = any_client(cx, &args.named)?;
    client.command(&endpoints::GROW, COMMIT_TIMEOUT).await?;

    // The first election can take longer than the next command, such as `add-region`, would wait for a leader.
    let has_leader = |status: &Status| status.mode == ClusterMode::Hierarchical && status.leader.is_some();
    if let Err(reasons) = status::until(&client, MAJORITY_TIMEOUT, has_leader).await {
        print_note(&format!("the top level has no leader yet: {reasons}"));
    }
    eprintln!("the cluster has a top level; `sensorctl cluster add-region NAME` adds a region");
    Ok(())
}

pub(super) async fn add(cx: &Context, args: AddRegionArgs) -> Result<(), CliError> {
    let region = &args.region;
    let name = args.named.name.as_deref();
    let is_remote = cx.is_remote(name)? || cx.local_cluster(name)?.is_part_of_fleet();
    let client = any_client(cx, &args.named)?;
    let known = status::ask(&client).await?;

    // The first gateway that joins a region adds it.
    if is_remote && has_region(&known, region) {
        print_added(&known, region, &alive_in(&known, region));
        return Ok(());
    }
    may_be_added(&client, &known, region).await?;

    let in_region = if is_remote { alive_in(&known, region) } else { start(cx, &args, &client).await? };
    if in_region.is_empty() {
        return Err(CliError::failed(format!("no gateway of region {region} is running"))
            .hint(format!("start its gateways first, with region = {region:?} in their files")));
    }

    let voters = in_region.iter().take(if in_region.len() < 3 { 1 } else { 3 }).cloned().collect();
    if let Err(error) =
        client.command(&endpoints::ADD_REGION.at(region).body(&AddRegion { voters }), COMMIT_TIMEOUT).await
        && !has_region(&status::ask(&client).await?, region)
    {
        return Err(error);
    }
    print_added(&known, region, &in_region);
    Ok(())
}

fn has_region(status: &Status, region: &str) -> bool {
    status.regions.iter().any(|known| known.id == region)
}

fn print_added(status: &Status, region: &str, gateways: &[String]) {
    eprintln!("region {region} is part of cluster {}: {}", status.cluster.name, gateways.join(", "));
}

/// Fails early on problems that waiting cannot fix.
async fn may_be_added(client: &Client, known: &Status, region: &str) -> Result<(), CliError> {
    if known.mode != ClusterMode::Hierarchical {
        return Err(CliError::failed(format!(
            "cluster {} is flat: it has a single region and no top level",
            known.cluster.name
        ))
        .hint("`sensorctl cluster grow` gives it a top level first"));
    }
    if has_region(known, region) {
        return Err(CliError::failed(format!("region {region} already exists")));
    }

    let Some(document) = newest_global(client, false, COMMIT_TIMEOUT).await? else { return Ok(()) };
    if document.header().regions.keys().any(|old: &RegionId| old.as_str() == region) {
        Err(CliError::failed(format!("region {region} was removed, and its name cannot be reused"))
            .hint("choose another name, for instance with a number appended"))
    } else {
        Ok(())
    }
}

/// The live gateways of a region.
fn alive_in(status: &Status, region: &str) -> Vec<String> {
    let in_region = status.nodes.iter().filter(|node| node.region == region && node.is_alive());
    in_region.map(|node| node.id.clone()).collect()
}

/// Starts gateways of a new region on this machine, and waits until the cluster knows them.
async fn start(cx: &Context, args: &AddRegionArgs, client: &Client) -> Result<Vec<String>, CliError> {
    let mut cluster = cx.local_cluster(args.named.name.as_deref())?;
    let mut in_region: Vec<String> =
        cluster.nodes.iter().filter(|node| node.region == args.region).map(|node| node.id.clone()).collect();
    // A retry reuses the gateways that the first attempt started.
    while in_region.len() < usize::from(args.nodes) {
        let node = nodes::add_one(cx, &mut cluster, Some(&args.region)).await?;
        in_region.push(node.id);
    }

    let waited = status::until(client, JOIN_TIMEOUT, |status| {
        let alive = alive_in(status, &args.region);
        in_region.iter().all(|id| alive.contains(id))
    });
    waited.await.map_err(|_| {
        let why = format!("the cluster does not know all gateways of region {} yet", args.region);
        CliError::unreachable(why).hint("run the same command again to resume")
    })?;
    Ok(in_region)
}

/// The refusal of a removal that would take the top level's majority. Waits until a gateway sees that majority.
async fn objection(client: &Client, region: &str) -> Result<Option<Refusal>, CliError> {
    let client = loop {
        match with_majority(client).await {
            Ok(client) => break client,
            Err(_) => tokio::time::sleep(RETRY_INTERVAL).await,
        }
    };

    let status = client.get(&endpoints::STATUS, COMMIT_TIMEOUT).await?;
    match majority::check(&client, &status, Change::TakeVote(region)).await {
        Err(refusal @ Refusal::TakesMajority(_)) => Ok(Some(refusal)),
        // The removal itself waits a while for a missing majority.
        Ok(()) | Err(Refusal::LacksMajority(_)) => Ok(None),
    }
}

/// Removes the region from the top level, unless that would cost its majority. With `force`, its `gateways` are then
/// locked out.
async fn remove_from_top(client: &Client, region: &str, gateways: &[String], force: bool) -> Result<(), CliError> {
    let Some(refusal) = objection(client, region).await? else { return remove_with_retries(client, region).await };
    if !force {
        return Err(refusal.into());
    }

    if let Ok(removed) = tokio::time::timeout(FORCE_TIMEOUT, remove_with_retries(client, region)).await {
        return removed;
    }
    for gateway in gateways {
        remove::revoke_key(client, gateway).await?;
    }
    let cost = if gateways.is_empty() { "" } else { "; its gateways are locked out, so the top level has no majority" };
    Err(CliError::unreachable(format!("the removal of region {region} is not confirmed, and may still happen{cost}"))
        .hint("start the voters that `sensorctl status` names; then run the same command again"))
}

/// Retries until the region is removed. The top leader may belong to it: it then steps down without an answer, and
/// the outcome is known only after the next election.
async fn remove_with_retries(client: &Client, region: &str) -> Result<(), CliError> {
    let call = endpoints::REMOVE_REGION.at(region);
    let mut last = "no answer".to_owned();
    let attempt = async || {
        // A request that waits for the majority would take effect long after this command has failed.
        let client = with_majority(client).await.ok()?;
        let error = match client.try_command(&call, COMMIT_TIMEOUT).await {
            Ok(_) => return Some(Ok(())),
            Err(error) => error,
        };
        let lacks_leader = error.is(ErrorKind::NotReady) || error.is(ErrorKind::Redirect);
        let error = CliError::from(error);
        if !lacks_leader && !is_transient(&error) {
            return Some(Err(error));
        }

        last = error.message;
        let status = client.get(&endpoints::STATUS, COMMIT_TIMEOUT).await.ok()?;
        // A gateway that has just started knows no region but its own.
        (status.mode == ClusterMode::Hierarchical && !has_region(&status, region)).then_some(Ok(()))
    };

    until_every(RETRY_INTERVAL, COMMIT_TIMEOUT, attempt).await.unwrap_or_else(|| {
        let why =
            format!("the removal of region {region} is not confirmed after {} s: {last}", COMMIT_TIMEOUT.as_secs());
        Err(CliError::failed(why).hint("it may still take effect; run the same command again to finish it"))
    })
}

/// Returns, with the cause, once the top level has lacked its majority for [`MAJORITY_TIMEOUT`].
async fn lasting_loss_of_majority(client: &Client) -> String {
    let mut lost_since = None;
    loop {
        match (with_majority(client).await.err(), lost_since) {
            (None, _) => lost_since = None,
            (Some(why), None) => {
                print_notes(partition::describe_for(client));
                print_note(&format!("waiting: {why}"));
                lost_since = Some(Instant::now());
            }
            (Some(why), Some(since)) if since.elapsed() >= MAJORITY_TIMEOUT => return why,
            (Some(_), Some(_)) => {}
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

/// A client for a gateway that may reach the top level's majority. The error says why there is no such gateway.
async fn with_majority(client: &Client) -> Result<Client, String> {
    let Ok(Some(why)) = lack_of_majority(client).await else { return Ok(client.clone()) };

    // The gateway that has answered may be the only one that is cut off.
    let others = client.target.addrs.iter().map(|addr| {
        Box::pin(async {
            let other = client.with_addrs(vec![addr.clone()]);
            if matches!(lack_of_majority(&other).await, Ok(None)) { Ok(other) } else { Err(()) }
        })
    });
    let found = tokio::time::timeout(OTHER_GATEWAYS_TIMEOUT, select_ok(others)).await;
    if let Ok(Ok((other, _))) = found { Ok(other) } else { Err(why) }
}

/// Why the top level can agree on nothing, if a gateway sees half or more of the voting regions without their majority.
async fn lack_of_majority(client: &Client) -> Result<Option<String>, CliError> {
    let status = client.get(&endpoints::STATUS, COMMIT_TIMEOUT).await?;
    if majority::is_top_majority(&status, majority::has_majority) {
        return Ok(None);
    }

    // A leader may reach voters that this gateway does not. But a follower names its last leader until it hears of the
    // next, so that one is asked whether it still leads.
    if status.leader.is_some() && status::ask(client).await?.leader.is_some() {
        return Ok(None);
    }
    let lost = majority::voting_regions(&status).filter(|region| !majority::has_majority(region));
    let lost: Vec<&str> = lost.map(|region| region.id.as_str()).collect();
    Ok(Some(format!("the top level has no majority, since too few voters answer in {}", lost.join(", "))))
}

/// A region's gateways, including unresponsive ones. The queried gateway comes last, since it can reach no peer once
/// its key is revoked.
async fn gateways_of(client: &Client, region: &str) -> Result<Vec<String>, CliError> {
    let status = client.get(&endpoints::STATUS, COMMIT_TIMEOUT).await?;
    let mut gateways = remove::roster(client).await?;
    gateways.retain(|gateway| {
        let is_voter_there =
            status.nodes.iter().any(|node| node.id == gateway.id && node.region == region && node.voter);
        gateway.region.as_deref() == Some(region) || is_voter_there
    });
    gateways.sort_by_key(|gateway| gateway.id == status.answered_by);
    Ok(gateways.into_iter().map(|gateway| gateway.id).collect())
}

pub(super) async fn remove(cx: &Context, args: RemoveRegionArgs) -> Result<(), CliError> {
    let region = &args.region;
    let client = any_client(cx, &args.named)?;
    let name = args.named.name.as_deref();
    let is_remote = cx.is_remote(name)? || cx.local_cluster(name)?.is_part_of_fleet();
    if !is_remote {
        let cluster = cx.local_cluster(name)?;
        let in_region = cluster.nodes.iter().filter(|node| node.region == *region);
        process::refuse_started_by_hand(in_region, "nothing was removed")?;
    }

    let gateways = gateways_of(&client, region).await?;
    tokio::select! {
        removed = remove_from_top(&client, region, &gateways, args.force) => removed?,
        why = lasting_loss_of_majority(&client) => {
            return Err(CliError::failed(format!("the removal of region {region} is not confirmed: {why}"))
                .hint("`sensorctl status` says how to bring them back; then run the same command again"));
        }
    }

    if is_remote {
        for gateway in &gateways {
            remove::revoke_key(&client, gateway).await?;
        }
        eprintln!("region {region} is removed; stop its gateways on their machines");
        return Ok(());
    }

    let mut cluster = cx.local_cluster(name)?;
    let nodes: Vec<&LocalNode> = cluster.nodes.iter().filter(|node| node.region == *region).collect();
    process::stop(&nodes).await;
    for gateway in gateways.iter().chain(nodes.iter().map(|node| &node.id)).collect::<BTreeSet<_>>() {
        remove::revoke_key(&client, gateway).await?;
    }

    let data = remove::drop_nodes(cx, &mut cluster, |node| node.region == *region)?;
    eprintln!("region {region} is removed, and its gateways are stopped");
    if !data.is_empty() {
        eprintln!("their data is kept in {}", remove::format_folders(&data));
    }
    Ok(())
}
