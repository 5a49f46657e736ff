//! `sensorctl remove`: removes a gateway permanently, on this machine or on others.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::client::gateways::by_name;
use crate::client::home::{LocalCluster, LocalNode};
use crate::client::{Client, tokens};
use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::local::files::config_of;
use crate::local::process;
use crate::poll::until;
use crate::print::output::{print_note, printable};
use crate::verbs::cluster::nodes::must_run_as_processes;
use crate::verbs::cluster::removal_turn::Turn;
use crate::verbs::cluster::vote_removal::{VOTERS_TIMEOUT, Vote, VoteRemoval, drop_in_region};
use crate::verbs::cluster::{ClusterName, handover};
use crate::verbs::majority::{self, Change, FORCE_TIMEOUT};
use crate::verbs::status;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::{ErrorKind, TokenRight};
use sensorctl_api::model::{GatewayKey, NodeStatus, Status};

/// How long the others may take to notice that a gateway is gone.
const GONE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the others may take to elect a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for checking whether a gateway is running.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for listing its receivers.
const RECEIVERS_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
pub struct RemoveArgs {
    /// Name of the gateway
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    node_id: String,
    /// Remove the gateway within seconds, even if its region or the top level loses its majority, or the last copy of
    /// its history is lost
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    named: ClusterName,
}

pub(crate) async fn run(cx: &Context, args: RemoveArgs) -> Result<(), CliError> {
    if cx.is_remote(args.named.name.as_deref())? {
        return remove_remote(&cx.client()?, &args).await;
    }
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    must_run_as_processes(&cluster)?;
    let Ok(node) = cluster.node(&args.node_id).cloned() else {
        // A local cluster may have further gateways on other machines.
        return remove_remote(&process::client(&cluster), &args).await;
    };

    process::refuse_started_by_hand([&node], "nothing was removed")?;
    let others = cluster.client(cluster.nodes.iter().filter(|other| other.id != node.id && process::runs(other)));
    let client = if others.target.addrs.is_empty() { process::client(&cluster) } else { others };

    let removal = async {
        let status = client.get(&endpoints::STATUS, GONE_TIMEOUT).await?;
        let released = release(&client, &status, &node.id, args.force).await?;
        revoke_key(&client, &node.id).await?;
        process::stop(&[&node]).await;
        clean_up(&client, &status, &node.id, released).await?;

        // An earlier removal may have changed the cluster's file while this one waited.
        drop_nodes(cx, &mut cx.home.cluster(&cluster.name)?, |other| other.id == node.id)
    };
    let data = Turn::take(&client, &node.id, args.force).await?.hold(removal).await?;
    eprintln!("{} is removed; its data is kept in {}", node.id, format_folders(&data));
    Ok(())
}

/// Removes a gateway whose program this machine cannot stop.
async fn remove_remote(client: &Client, args: &RemoveArgs) -> Result<(), CliError> {
    let id = args.node_id.as_str();
    let status = client.get(&endpoints::STATUS, GONE_TIMEOUT).await?;
    let is_on_roster = roster(client).await?.iter().any(|gateway| gateway.id == id);
    if !is_on_roster {
        by_name(&status, id)?;
    }

    // An open cluster has no key to revoke, so only stopping the gateway keeps it out.
    if let Some(node) = status.nodes.iter().find(|node| node.id == id)
        && !tokens::is_closed(client).await?
        && client.of_gateway(node).get(&endpoints::NODE, ANSWER_TIMEOUT).await.is_ok_and(|response| response.id == id)
    {
        let api = node.api.as_ref().unwrap_or(&node.addr);
        return Err(
            CliError::failed(format!("{id} is still running at {api}")).hint("stop its program on its machine first")
        );
    }

    if is_on_roster {
        let regional = &client_that_knows(client, &status, id, args.force).await?;
        let removal = async {
            let status = client.get(&endpoints::STATUS, GONE_TIMEOUT).await?;
            let released =
                release(regional, &regional.get(&endpoints::STATUS, GONE_TIMEOUT).await?, id, args.force).await?;
            revoke_key(client, id).await?;
            clean_up(client, &status, id, released).await
        };
        if Turn::take(regional, id, args.force).await?.hold(removal).await? == Outcome::Removed {
            eprintln!("{id} is removed, with its readings");
        }
        return Ok(());
    }

    client.command(&endpoints::REMOVE_VOTER.at(id), VOTERS_TIMEOUT).await?;
    name_receivers(client, id).await;
    forget(client, id).await?;
    wait_for_leader(client, id).await?;
    eprintln!("{id} is removed, with its readings");
    Ok(())
}

/// A client whose status lists this gateway if it runs. The observers of a region that keeps its readings to itself are
/// known only there.
async fn client_that_knows(client: &Client, status: &Status, id: &str, force: bool) -> Result<Client, CliError> {
    if force || status.nodes.iter().any(|node| node.id == id) {
        return Ok(client.clone());
    }

    let region = roster(client).await?.into_iter().find(|gateway| gateway.id == id).and_then(|gateway| gateway.region);
    let running = region.filter(|region| majority::region_named(status, region).is_some_and(|it| it.alive > 0));
    Ok(running.map_or_else(|| client.clone(), |region| client.of_region(status, &region)))
}

/// The gateways of a closed cluster; empty for an open cluster.
pub(super) async fn roster(client: &Client) -> Result<Vec<GatewayKey>, CliError> {
    let roster = client.get(&endpoints::ROSTER, GONE_TIMEOUT).await?;
    Ok(if roster.closed { roster.gateways } else { Vec::new() })
}

/// How far the cluster could let go of a gateway before its key was revoked.
struct Released {
    vote: Vote,
    /// Whether `--force` has cost a majority.
    has_cost_majority: bool,
}

/// Makes the cluster independent of a gateway that runs: others hold its history, and no group counts its vote.
async fn release(client: &Client, status: &Status, id: &str, force: bool) -> Result<Released, CliError> {
    let Some(node) = status.nodes.iter().find(|node| node.id == id) else {
        return Ok(Released { vote: Vote::InRegion, has_cost_majority: false });
    };
    if status.nodes.len() == 1 && node.voter {
        return Err(CliError::failed(format!("{id} is the only gateway of cluster {}", status.cluster.name))
            .hint("`sensorctl cluster destroy` deletes the cluster"));
    }
    if force {
        return Ok(release_by_force(client, status, node).await);
    }

    majority::check(client, status, Change::RemoveGateway(node)).await?;
    handover::wait(client, id).await?;

    // The history may have taken a minute, in which a voter can fail.
    let status = &majority::settled_status(client, id).await?;
    let node = status.nodes.iter().find(|node| node.id == id).unwrap_or(node);
    majority::check(client, status, Change::RemoveGateway(node)).await?;

    let mut removal = VoteRemoval::new(client, status, node);
    removal.run(VOTERS_TIMEOUT).await?;
    Ok(Released { vote: removal.vote, has_cost_majority: false })
}

/// Tries the same for a few seconds, and prints what going on without it costs.
async fn release_by_force(client: &Client, status: &Status, node: &NodeStatus) -> Released {
    let id = &node.id;
    let mut removal = VoteRemoval::new(client, status, node);
    let (history, vote) =
        tokio::join!(tokio::time::timeout(FORCE_TIMEOUT, handover::wait(client, id)), removal.run(FORCE_TIMEOUT));

    if !matches!(history, Ok(Ok(()))) {
        print_note(&format!("warning: history that only {id} holds is lost to the cluster; it stays on its disk"));
    }
    let cost = removal.cost();
    for sentence in &cost {
        print_note(&format!("warning: {sentence}"));
    }
    if vote.is_err() && cost.is_empty() && node.voter {
        print_note(&format!("the vote of {id} is not dropped yet; the other voters can do that without it"));
    }
    Released { vote: removal.vote, has_cost_majority: !cost.is_empty() }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Removed,
    /// Its key is revoked, and its region can drop neither its vote nor its readings.
    LockedOut,
}

/// Drops the vote and the readings of a gateway that is locked out or stopped. `status` is from before that.
async fn clean_up(client: &Client, status: &Status, id: &str, released: Released) -> Result<Outcome, CliError> {
    // It reaches no other gateway any more. The leader of the cluster deletes its readings.
    if status.answered_by == id {
        return Ok(Outcome::Removed);
    }

    // A gateway refuses to forget a voter of its own region.
    let node = status.nodes.iter().find(|node| node.id == id && Some(&node.region) == status.home());
    if let Some(node) = node
        && let Some(region) = majority::region_named(status, &node.region)
        && released.vote == Vote::InRegion
    {
        if released.has_cost_majority || !majority::has_majority(region) {
            return locked_out(client, id).await;
        }
        // The top level replaces a last voter.
        if region.voters > 1 || !node.voter {
            let dropped = tokio::time::timeout(VOTERS_TIMEOUT, drop_in_region(client, status, node)).await;
            dropped.map_err(|_| {
                CliError::unreachable(format!("{id} is out, but its vote is not dropped yet; that may still happen"))
                    .hint(format!("`sensorctl forget {id}` then deletes its readings"))
            })??;
        }
    }

    forget(client, id).await?;
    if status.leader.as_deref() == Some(id) && !released.has_cost_majority {
        wait_for_leader(client, id).await?;
    }
    Ok(Outcome::Removed)
}

/// Reports a removal that has to wait for a majority. In an open cluster nothing keeps the gateway out meanwhile.
async fn locked_out(client: &Client, id: &str) -> Result<Outcome, CliError> {
    if !tokens::is_closed(client).await? {
        return Err(CliError::failed(format!("{id} is stopped, but its region has no majority to remove it"))
            .hint("`sensorctl status` says how to bring that back; then run the same command again"));
    }
    eprintln!("{id} is locked out; its vote and readings remain while its region has no majority");
    Ok(Outcome::LockedOut)
}

/// Makes all gateways of a closed cluster disconnect this one and refuse it from now on.
pub(super) async fn revoke_key(client: &Client, id: &str) -> Result<(), CliError> {
    name_receivers(client, id).await;
    if !tokens::is_closed(client).await? {
        return Ok(());
    }

    // List the tokens first, since the responding gateway may be the one being removed.
    let issued = tokens::made_by(client, id).await?;
    if let Err(error) = client.try_command(&endpoints::REVOKE_GATEWAY.at(id), VOTERS_TIMEOUT).await
        && !error.is(ErrorKind::NotFound)
    {
        return Err(error.into());
    }

    // The gateway's join tokens are invalidated with it. Its other tokens stay, since programs may depend on them.
    let retained: Vec<String> = issued
        .iter()
        .filter(|row| row.may != TokenRight::Join)
        .map(|row| format!("{} ({})", row.name, row.may))
        .collect();
    if !retained.is_empty() {
        eprintln!("these tokens issued by {id} are still valid: {}", printable(&retained.join(", ")));
        eprintln!("if {id} may be in the wrong hands, revoke them: sensorctl token rm --made-by {id}");
    }
    Ok(())
}

/// Names the receivers that a gateway has in its file, or holds a copy of. A failure must not hold up its removal.
async fn name_receivers(client: &Client, id: &str) {
    let Ok(all) = client.get(&endpoints::RECEIVERS, RECEIVERS_TIMEOUT).await else {
        return print_note(&format!("warning: it is not known which receivers {id} had"));
    };

    let rows = all.receivers.into_iter().filter(|row| row.gateway == id);
    let names = Vec::from_iter(rows.map(|row| match row.copy_of {
        Some(owner) => format!("{:?} (a copy from {owner})", row.name),
        None => format!("{:?}", row.name),
    }));
    if !names.is_empty() {
        eprintln!("{id} had the secrets of these receivers: {}", printable(&names.join(", ")));
        eprintln!("if {id} may be in the wrong hands, change them at their services, and then in the gateways' files");
    }
}

/// Deletes the readings of a gateway that has stopped, once the others have noticed that it is gone.
pub(crate) async fn forget(client: &Client, id: &str) -> Result<(), CliError> {
    let attempt = async || match client.try_command(&endpoints::FORGET.at(id), GONE_TIMEOUT).await {
        // The queried gateway still considers it alive.
        Err(error) if error.is(ErrorKind::Refused) => None,
        // Its readings have expired.
        Err(error) if error.is(ErrorKind::NotFound) => Some(Ok(())),
        other => Some(other.map(drop).map_err(CliError::from)),
    };
    let Some(outcome) = until(GONE_TIMEOUT, attempt).await else {
        return Err(CliError::unreachable(format!("the others still consider {id} alive; it has no vote any more")));
    };
    outcome.map_err(|error| error.hint(format!("once it is stopped, `sensorctl forget {id}` deletes its readings")))
}

/// Waits until a gateway other than `gone` leads, so that the next command finds a leader.
async fn wait_for_leader(client: &Client, gone: &str) -> Result<(), CliError> {
    let waited =
        status::until(client, LEADER_TIMEOUT, |status| status.leader.as_ref().is_some_and(|leader| leader != gone));
    waited
        .await
        .map(drop)
        .map_err(|_| CliError::unreachable(format!("{gone} is removed, but the others have no leader yet")))
}

/// Takes stopped gateways out of the cluster's file, so that they are not started again. Their folders are renamed: a new
/// gateway may get the name of an old one, and must not begin with its data. Returns where the data is.
pub(crate) fn drop_nodes(
    cx: &Context,
    cluster: &mut LocalCluster,
    gone: impl Fn(&LocalNode) -> bool,
) -> Result<Vec<PathBuf>, CliError> {
    let mut config = config_of(cluster)?;
    // Ports derive from a gateway's index, and those of the others must not change.
    let (listens, apis): (Vec<_>, Vec<_>) = (0..config.nodes.len()).map(|i| (config.listen(i), config.api(i))).unzip();
    for (i, other) in config.nodes.iter_mut().enumerate() {
        other.listen = Some(listens[i].clone());
        other.api = Some(apis[i].clone());
    }

    let (leaving, staying): (Vec<LocalNode>, Vec<LocalNode>) = cluster.nodes.iter().cloned().partition(gone);
    config.nodes.retain(|node| staying.iter().any(|other| other.id == node.id));
    cluster.config = config.to_toml();
    cluster.nodes = staying;
    cx.home.save_cluster(cluster)?;
    leaving.iter().map(set_aside).collect()
}

fn set_aside(node: &LocalNode) -> Result<PathBuf, CliError> {
    let free = (1..).map(|n| node.dir.with_file_name(format!("{}.removed-{n}", node.id))).find(|dir| !dir.exists());
    let aside = free.expect("an unused suffix exists");
    match std::fs::rename(&node.dir, &aside) {
        Ok(()) => Ok(aside),
        Err(error) => Err(CliError::because(format!("cannot rename {}", node.dir.display()), &error)),
    }
}

/// Formats a list of folders.
pub(crate) fn format_folders(folders: &[PathBuf]) -> String {
    folders.iter().map(|dir| dir.display().to_string()).collect::<Vec<_>>().join(", ")
}
