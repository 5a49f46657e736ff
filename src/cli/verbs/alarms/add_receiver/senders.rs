//! Which gateways get a receiver. Two send its alarms, so that one takes over when the other fails.

use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::client::Client;
use crate::client::home::LocalNode;
use crate::context::Context;
use crate::error::CliError;
use crate::verbs::alarms::add_receiver::Receiver;
use crate::verbs::gateway_file::{API_TIMEOUT, file_here, find_gateway};
use sensorctl_api::endpoints;
use sensorctl_api::model::NodeStatus;

pub(super) const SENDERS_WANTED: usize = 2;
/// A further gateway that takes longer to answer is passed over.
const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// A running gateway of this machine.
pub(super) struct LocalGateway {
    pub name: String,
    pub file: PathBuf,
    pub client: Client,
}

/// The gateways of this machine that are to send to a receiver.
pub(super) struct Senders {
    /// The files that have it already.
    pub present: Vec<PathBuf>,
    pub new: Vec<LocalGateway>,
    /// Reaches the first gateway that runs.
    pub client: Client,
    /// True if the machine has one gateway, and no option has named it.
    pub may_share: bool,
}

impl Senders {
    /// The gateway that `--node` or `config` names, or else as many as are lacking.
    pub(super) async fn choose(cx: &Context, config: Option<&Path>, receiver: &Receiver) -> Result<Self, CliError> {
        let (first_file, client) = find_gateway(cx, config).await?;
        let client = client
            .ok_or_else(|| CliError::failed("the test needs a running gateway").hint("start it, and run this again"))?;
        let name = client.get(&endpoints::NODE, API_TIMEOUT).await?.id;
        let mut running = vec![LocalGateway { name, file: first_file.clone(), client: client.clone() }];

        // A gateway that is stopped keeps its receiver, so a repetition must not add a third.
        let mut files = Vec::new();
        let is_named = config.is_some() || cx.node.is_some();
        if !is_named {
            let all = cx.client()?;
            add_others(&all, &client, &mut running).await?;
            let cluster = all.target.cluster.and_then(|name| cx.home.cluster(&name).ok());
            files.extend(cluster.iter().flat_map(|cluster| &cluster.nodes).map(LocalNode::config_file));
        }
        files.extend(running.iter().map(|gateway| gateway.file.clone()));

        let mut present: Vec<PathBuf> = Vec::new();
        let is_among = |files: &[PathBuf], file: &Path| {
            files.iter().any(|other| other.canonicalize().ok() == file.canonicalize().ok())
        };
        let mut existing = files.iter().filter(|file| file.exists());
        let may_share = !is_named && existing.all(|file| is_among(std::slice::from_ref(&first_file), file));
        for file in files {
            if file.exists() && !is_among(&present, &file) && receiver.is_in(&file, may_share)? {
                present.push(file);
            }
        }

        running.retain(|gateway| !is_among(&present, &gateway.file));
        running.truncate(SENDERS_WANTED.saturating_sub(present.len()));
        Ok(Self { present, new: running, client, may_share })
    }
}

/// Adds the other running gateways whose files are on this machine, unless they are outposts.
async fn add_others(all: &Client, first: &Client, running: &mut Vec<LocalGateway>) -> Result<(), CliError> {
    let outposts = outposts(first).await?;
    // The addresses before that of the first gateway have been tried.
    let others = all.target.addrs.iter().skip_while(|addr| !first.target.addrs.contains(addr)).skip(1);

    for client in others.map(|addr| all.at(addr)) {
        if running.iter().filter(|gateway| !outposts.contains(&gateway.name)).count() == SENDERS_WANTED {
            break;
        }
        let Ok(NodeStatus { id: name, .. }) = client.get(&endpoints::NODE, PROBE_TIMEOUT).await else { continue };
        let is_wanted = !outposts.contains(&name) && running.iter().all(|gateway| gateway.name != name);
        if is_wanted && let Ok(Some(file)) = file_here(&client).await {
            running.push(LocalGateway { name, file, client });
        }
    }

    // An outpost may be stolen, and so gets the secrets only if this machine has no other gateway.
    if running.len() > 1 {
        running.retain(|gateway| !outposts.contains(&gateway.name));
    }
    Ok(())
}

async fn outposts(client: &Client) -> Result<Vec<String>, CliError> {
    let gateways = client.get(&endpoints::ROSTER, API_TIMEOUT).await?.gateways;
    Ok(gateways.into_iter().filter(|gateway| gateway.outpost).map(|gateway| gateway.id).collect())
}

/// Where to add a receiver that this gateway has. `None` if another one has it too, or the cluster has no other.
pub(super) async fn second_sender_advice(client: &Client, receiver: &str) -> Option<String> {
    let status = client.get(&endpoints::STATUS, API_TIMEOUT).await.ok()?;
    let me = &status.answered_by;
    let senders = client.get(&endpoints::EFFECTIVE_RULES, API_TIMEOUT).await.ok()?.receivers;
    if status.nodes.len() < 2 || senders.iter().any(|sender| sender.name == receiver && sender.gateway != *me) {
        return None;
    }

    let outposts = outposts(client).await.ok()?;
    let others = status.nodes.iter().filter(|node| node.id != *me && !outposts.contains(&node.id));
    let best = others.min_by_key(|node| (!node.is_alive(), Some(&node.region) != status.home(), !node.voter));
    let remedy = match best {
        Some(node) => format!("run the same command on {}, which then takes over", node.id),
        None => "all other gateways are outposts, so add one that is not, and run the same command there".to_owned(),
    };
    Some(format!("only {me} sends to {receiver:?}, so nobody is notified while it is off: {remedy}"))
}
