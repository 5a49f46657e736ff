//! `sensorctl cluster remove-node`: removes a gateway permanently, on this machine or on others.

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
use crate::print::output::printable;
use crate::verbs::cluster::nodes::must_run_as_processes;
use crate::verbs::cluster::{ClusterName, handover};
use crate::verbs::status;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::model::{GatewayKey, RegionStatus, Status};

/// How long a change of voters may take.
const VOTERS_TIMEOUT: Duration = Duration::from_secs(65);
/// How long the others may take to notice that a gateway is gone.
const GONE_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the others may take to elect a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for checking whether a gateway is running.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Args)]
pub struct RemoveArgs {
    /// Name of the gateway
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    node_id: String,
    /// Do not wait until other gateways hold its history
    #[arg(long)]
    force: bool,
    #[command(flatten)]
    named: ClusterName,
}

pub async fn run(cx: &Context, args: RemoveArgs) -> Result<(), CliError> {
    if cx.is_remote(args.named.name.as_deref())? {
        return remove_remote(&cx.client()?, &args).await;
    }
    let mut cluster = cx.local_cluster(args.named.name.as_deref())?;
    must_run_as_processes(&cluster)?;
    let Ok(node) = cluster.node(&args.node_id).cloned() else {
        // A local cluster may have further gateways on other machines.
        return remove_remote(&process::client(&cluster), &args).await;
    };

    process::refuse_started_by_hand([&node], "nothing was removed")?;
    if !args.force {
        handover::wait(&process::client(&cluster), &node.id).await?;
    }
    remove_voter(&process::client(&cluster), &node.id).await?;
    revoke_key(&process::client(&cluster), &node.id).await?;
    process::stop(&[&node]).await;

    let others = process::client(&cluster);
    forget(&others, &node.id).await?;
    wait_for_leader(&others, &node.id).await?;

    let data = drop_nodes(cx, &mut cluster, |other| other.id == node.id)?;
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
        && client
            .of_gateway(&status, node)
            .get(&endpoints::NODE, ANSWER_TIMEOUT)
            .await
            .is_ok_and(|response| response.id == id)
    {
        let api = node.api.as_ref().unwrap_or(&node.addr);
        return Err(
            CliError::failed(format!("{id} is still running at {api}")).hint("stop its program on its machine first")
        );
    }

    if is_on_roster {
        if !args.force {
            handover::wait(client, id).await?;
        }
        return remove_member(client, &status, id).await;
    }

    remove_voter(client, id).await?;
    forget(client, id).await?;
    wait_for_leader(client, id).await?;
    eprintln!("{id} is removed, with its readings");
    Ok(())
}

/// The gateways of a closed cluster; empty for an open cluster.
pub(super) async fn roster(client: &Client) -> Result<Vec<GatewayKey>, CliError> {
    let roster = client.get_if_known(&endpoints::ROSTER, GONE_TIMEOUT).await?;
    Ok(roster.filter(|roster| roster.closed).map(|roster| roster.gateways).unwrap_or_default())
}

/// Removes a gateway from a closed cluster. Its key is revoked even if there is no leader to remove its vote.
async fn remove_member(client: &Client, status: &Status, id: &str) -> Result<(), CliError> {
    let region = region_of(status, id);
    let is_local = region == region_of(status, &status.answered_by);
    let has_majority = region.is_some_and(|region| 2 * region.voters_alive > region.voters);
    let is_alive = status.nodes.iter().any(|node| node.id == id && node.is_alive());

    // Remove the vote before revoking the key: the other voters may need this gateway's ack to commit the change.
    if let Some(region) = region
        && has_majority
        && is_alive
        && (region.voters > 1 || is_local)
    {
        let region_client = if is_local { client.clone() } else { client.of_region(status, &region.id) };
        let vote_removal = remove_voter(&region_client, id).await;

        // Ignore a failure in another region: a stolen gateway there may refuse the request.
        if is_local {
            vote_removal?;
        }
    }

    revoke_key(client, id).await?;
    if is_local && !has_majority {
        eprintln!("{id} is locked out; its vote and readings remain while its region has no majority");
        return Ok(());
    }

    if is_local && !is_alive {
        wait_for_leader(client, id).await?;
        remove_voter(client, id).await?;
    }
    forget(client, id).await?;
    if status.leader.as_deref() == Some(id) {
        wait_for_leader(client, id).await?;
    }
    eprintln!("{id} is removed, with its readings");
    Ok(())
}

fn region_of<'a>(status: &'a Status, id: &str) -> Option<&'a RegionStatus> {
    let node = status.nodes.iter().find(|node| node.id == id)?;
    status.regions.iter().find(|region| region.id == node.region)
}

async fn remove_voter(client: &Client, id: &str) -> Result<(), CliError> {
    client.command(&endpoints::REMOVE_VOTER.at(id), VOTERS_TIMEOUT).await.map(|_| ())
}

/// Makes all gateways of a closed cluster disconnect this one and refuse it from now on.
pub(super) async fn revoke_key(client: &Client, id: &str) -> Result<(), CliError> {
    if !tokens::is_closed(client).await? {
        return Ok(());
    }

    // List the tokens first, since the responding gateway may be the one being removed.
    let issued = tokens::made_by(client, id).await?;
    if let Err(error) = client.try_command(&endpoints::REVOKE_GATEWAY.at(id), VOTERS_TIMEOUT).await
        && !error.is("not_found")
    {
        return Err(error.into());
    }

    // The gateway's join tokens are invalidated with it. Its other tokens stay, since programs may depend on them.
    let retained: Vec<String> =
        issued.iter().filter(|row| row.may != "join").map(|row| format!("{} ({})", row.name, row.may)).collect();
    if !retained.is_empty() {
        eprintln!("these tokens issued by {id} are still valid: {}", printable(&retained.join(", ")));
        eprintln!("if {id} may be in the wrong hands, revoke them: sensorctl token rm --made-by {id}");
    }
    Ok(())
}

/// Deletes the readings of a gateway that has stopped, once the others have noticed that it is gone.
pub async fn forget(client: &Client, id: &str) -> Result<(), CliError> {
    let attempt = async || match client.try_command(&endpoints::FORGET.at(id), GONE_TIMEOUT).await {
        // The queried gateway still considers it alive.
        Err(error) if error.is("refused") => None,
        // Its readings have expired.
        Err(error) if error.is("not_found") => Some(Ok(())),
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
