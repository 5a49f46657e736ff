//! `sensorctl join`: brings this machine into a closed cluster.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use clap::Args;

use crate::client::credentials::read_token;
use crate::client::home::{LocalCluster, LocalNode};
use crate::client::{Client, Target};
use crate::context::Context;
use crate::error::CliError;
use crate::local::process;
use crate::poll;
use crate::print::output::{print_note, print_notes};
use crate::print::time;
use crate::verbs::majority;
use crate::verbs::membership::api_address::ApiAddress;
use crate::verbs::membership::existing::{self, Existing, Wanted};
use crate::verbs::membership::host::Host;
use crate::verbs::membership::{
    Gateway, arrival, free_ports_for, new_disk_note, print_location, record_losses, rejoin, staging_dir,
};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_core::data::roster::{NotAdmitted, Roster, Welcome};
use sensorctl_runtime::access::{ClusterIdentity, Identity, Kind, Token};
use sensorctl_runtime::history::lost;
use sensorctl_runtime::transport;
use sensorctl_runtime::transport::JoinError;
use sensorctl_values::id::{NodeId, RegionId};
use std::path::{Path, PathBuf};

/// How long the new gateway may take to meet the others.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);
/// How long the new gateway may take to see that its former name is gone.
const FORGET_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Args)]
pub struct JoinArgs {
    /// The token that `sensorctl token gateway` printed on a gateway of the cluster
    #[arg(value_name = "TOKEN", required_unless_present = "token_file")]
    token: Option<String>,
    /// Read the token from this file instead, or from standard input with -, to keep it out of the shell history
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// Name of this gateway [default: gw- and a number, or digits of its key]
    #[arg(long, value_name = "NODE")]
    name: Option<NodeId>,
    /// Region of this gateway; a new name creates the region [default: the region of the gateway that issued the token]
    #[arg(long)]
    region: Option<RegionId>,
    /// IP address or DNS name at which other gateways reach this machine [default: the address it connects from]
    #[arg(long, value_name = "HOST")]
    address: Option<Host>,
    /// Port for other gateways [default: the first free one from 7401]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1024..=60000))]
    port: Option<u16>,
    /// Where to listen for clients; 0.0.0.0 lets other computers use the API, with a token [default: 127.0.0.1, 100 above --port]
    #[arg(long, value_name = "IP[:PORT]")]
    api: Option<ApiAddress>,
    /// Rejoin with this machine's existing gateway, keeping its name and history, for instance after a restore of the hub
    #[arg(long, conflicts_with_all = ["region", "address", "port", "api"])]
    rejoin: bool,
}

pub async fn run(cx: &Context, args: JoinArgs) -> Result<(), CliError> {
    let token = gateway_token(&args)?;
    args.api.map_or(Ok(()), ApiAddress::check)?;
    let data = staging_dir(cx, &token.id().short())?;
    let identity = Identity::open(&data).map_err(|error| CliError::failed(error.to_string()))?;

    let wanted = Wanted {
        name: args.name.as_ref(),
        port: args.port,
        region: args.region.as_ref(),
        address: args.address.as_ref(),
        api: args.api,
    };
    if !args.rejoin
        && let Some(existing) = Existing::joined(cx, &token, &wanted, &identity).await
    {
        std::fs::remove_dir_all(&data)?;
        return existing.confirm(&wanted);
    }

    let (welcome, ip) = if args.rejoin {
        request_readmission(cx, &token, args.name.clone(), &identity, &data).await?
    } else {
        request_admission(cx, &token, &args, &identity).await?
    };

    let name = welcome.cluster.clone();
    let node = welcome.node.clone();
    let host = args.address.clone().unwrap_or(Host::Ip(ip));
    let region = welcome.region.clone();
    let former_names: Vec<String> =
        cx.home.cluster(&name).into_iter().flat_map(|cluster| cluster.nodes).map(|node| node.id).collect();
    let roster: Roster = welcome.roster.iter().cloned().collect();
    let api = args.api.unwrap_or_default();
    let gateway =
        Gateway { welcome, host, port: args.port, api, data, uplink: token.uplink, direct_links: token.direct_links };
    let own = install(cx, gateway, &args).await?;
    process::run_node(&own, &[]).await?;

    let client = Client::new(Target { addrs: vec![own.current_api()], cluster: Some(name.clone()) });
    let (status, delay) = arrival::wait(&client, region.as_str(), JOIN_TIMEOUT).await?;

    if former_names.contains(&own.id) && !status.nodes.iter().any(|known| known.id == own.id && known.voter) {
        let has_leader = majority::region_named(&status, region.as_str()).is_some_and(|known| known.leader.is_some());
        if !has_leader || !allow_vote(&client, &own.id).await {
            print_note(&format!(
                "warning: no leader has confirmed that {node} may vote; if it was removed, join again with --rejoin"
            ));
        }
    }
    for removed in roster.removed_names() {
        if former_names.contains(&removed.to_string())
            && !cx.home.cluster(&name).is_ok_and(|cluster| cluster.node(removed.as_str()).is_ok())
        {
            forget_former_name(&client, removed).await;
        }
    }

    let others = status.nodes.iter().filter(|other| other.id != *node.as_str()).count();
    println!("{node} has joined {name}, with {others} other {}", if others == 1 { "gateway" } else { "gateways" });
    if let Some(delay) = delay {
        print_note(&delay);
    }
    if !args.rejoin {
        print_location(&own);
    }
    if !args.rejoin && !lost::periods(&own.dir.join("data")).is_empty() {
        print_note(
            "no other gateway of this region has its earlier history. A copy at the hub is restored \
             automatically; otherwise run `sensorctl restore FILE --history-only`",
        );
    }
    Ok(())
}

/// Reads the token from the argument, a file or standard input, and checks that it admits a gateway.
fn gateway_token(args: &JoinArgs) -> Result<Token, CliError> {
    let token = match (&args.token_file, args.token.clone().unwrap_or_default()) {
        (Some(path), _) => read_token(path)?,
        (None, token) if token == "-" => read_token(Path::new("-"))?,
        (None, token) => token,
    };

    let token: Token = token.trim().parse().map_err(|error| CliError::usage(format!("{error}")))?;
    if token.kind != Kind::Gateway {
        return Err(CliError::usage("this token is for clients of the API")
            .hint("for a gateway: sensorctl token gateway; to use this one: sensorctl context add NAME TOKEN"));
    }
    Ok(token)
}

/// Deletes what the gateway has measured under a former name since its removal: it would count as further sensors.
async fn forget_former_name(client: &Client, former: &NodeId) {
    let attempt = async || client.command(&endpoints::FORGET.at(former), JOIN_TIMEOUT).await.ok();
    if poll::until(FORGET_TIMEOUT, attempt).await.is_none() {
        print_note(&format!("if readings of {former} are still listed, run `sensorctl forget {former}`"));
    }
}

/// Ends the ban on voting that a removal has put on the gateway's store. Returns false if no leader has answered.
async fn allow_vote(client: &Client, node: &str) -> bool {
    let attempt = async || match client.try_command(&endpoints::ALLOW_VOTER.at(node), JOIN_TIMEOUT).await {
        Ok(_) => Some(()),
        // An outpost never votes. Other failures pass once the leader knows the gateway.
        Err(error) => (error.is(ErrorKind::Refused) || error.is(ErrorKind::Forbidden)).then_some(()),
    };
    poll::until(JOIN_TIMEOUT, attempt).await.is_some()
}

/// Requests admission, under the name of this machine's gateway if the cluster has removed that.
async fn request_admission(
    cx: &Context,
    token: &Token,
    args: &JoinArgs,
    identity: &Identity,
) -> Result<(Welcome, IpAddr), CliError> {
    let mut known = cx.home.local_clusters().find(|cluster| cluster.identity().keys.iter().any(|key| token.is_of(key)));
    if known.is_none()
        && !cx.home.clusters().is_empty()
        && let Some(found) = transport::identify(token, identity).await.map_err(|error| refused(&error))?
    {
        known = local_part(cx, &found)?;
    }

    let ask = async |name| {
        let (welcome, _, from) = transport::join(token, name, args.region.clone(), identity).await?;
        Ok((welcome, from.ip()))
    };
    let is_own_name = |name: &NodeId| known.as_ref().is_some_and(|cluster| cluster.node(name.as_str()).is_ok());
    let mut may_replace = args.name.as_ref().is_some_and(is_own_name);
    if let Some(cluster) = &known {
        for node in replaceable(cluster, args) {
            // The token is unused after either refusal.
            if args.name.is_none() {
                match ask(node.id.parse().ok()).await {
                    // It is still a member.
                    Err(JoinError::NotAdmitted(NotAdmitted::NameTaken(_))) => continue,
                    // The token is for another name.
                    Err(JoinError::NotAdmitted(NotAdmitted::Other(_))) => {}
                    answer => return answer.map_err(|error| refused(&error)),
                }
            }
            may_replace = may_replace || args.port.is_none() || !is_connected(cluster, node).await;
        }
    }

    // A gateway that is admitted and cannot start would leave the cluster unhealthy.
    if !may_replace {
        check_ports(cx, args, known.as_ref())?;
    }
    ask(args.name.clone()).await.map_err(|error| refused(&error))
}

/// Whether a gateway of this machine runs and has a link to another, which a removed one has not.
async fn is_connected(cluster: &LocalCluster, node: &LocalNode) -> bool {
    let client = Client::new(Target { addrs: vec![node.api.clone()], cluster: Some(cluster.name.clone()) });
    process::runs(node) && existing::is_connected(&client).await
}

/// Fails if a further gateway on this machine would find no free ports.
fn check_ports(cx: &Context, args: &JoinArgs, known: Option<&LocalCluster>) -> Result<(), CliError> {
    let ip = args.address.as_ref().map_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED), Host::listens_on);
    free_ports_for(cx, known.map(|cluster| cluster.name.as_str()), ip, args.port, args.api.unwrap_or_default())
        .map(drop)
}

/// This machine's part of a cluster. Fails if it has another cluster of that name.
fn local_part(cx: &Context, found: &ClusterIdentity) -> Result<Option<LocalCluster>, CliError> {
    let name = &found.name;
    if !cx.home.clusters().contains(name) {
        return Ok(None);
    }
    let cluster = cx.home.cluster(name)?;
    let own = cluster.identity();
    // Without keys, a gateway of a fleet has lost its disk, and a simulation is open.
    if own.matches(found) && (cluster.is_part_of_fleet() || !own.keys.is_empty()) {
        return Ok(Some(cluster));
    }
    Err(CliError::failed(format!("this machine has another cluster that is also called {name}")).hint(format!(
        "if the hub has lost its data and was set up anew, keep this gateway, and run `sensorctl restore FILE` with a backup \
         at the hub. Otherwise `sensorctl cluster destroy --name {name}` deletes this cluster with its data; then join \
         with the same token"
    )))
}

/// The gateways whose place a new one takes if they were removed. Another `--port` asks for a second gateway.
fn replaceable<'a>(cluster: &'a LocalCluster, args: &JoinArgs) -> impl Iterator<Item = &'a LocalNode> {
    let nodes = if cluster.is_part_of_fleet() { &cluster.nodes[..] } else { &[] };
    nodes.iter().filter(|node| args.port.is_none() || node.ports().next() == args.port)
}

/// Writes the files of an admitted gateway, in place of the one with its name or of one that was removed.
async fn install(cx: &Context, gateway: Gateway, args: &JoinArgs) -> Result<LocalNode, CliError> {
    let welcome = &gateway.welcome;
    let roster: Roster = welcome.roster.iter().cloned().collect();
    let known = if args.rejoin {
        cx.home.cluster(&welcome.cluster).ok()
    } else {
        local_part(cx, &ClusterIdentity::new(&welcome.cluster, &roster))?
    };

    // A new name on the port of a stopped gateway renames it, such as an old hub whose name a restore has taken.
    let is_renamed = args.name.is_some() && args.port.is_some();
    let is_replaced = |node: &&LocalNode| {
        let is_removed = roster.removed_names().iter().any(|name| name.as_str() == node.id);
        is_removed || (is_renamed && !process::runs(node))
    };
    if let Some(cluster) = &known
        && let Some(former) =
            cluster.node(welcome.node.as_str()).ok().or_else(|| replaceable(cluster, args).find(is_replaced))
    {
        if args.port.is_some() && former.ports().next() != args.port {
            print_note(&format!("warning: --port has no effect: {} keeps its port", former.id));
        }
        let node = rejoin::apply(cx, cluster.clone(), former, &gateway, args.address.as_ref(), args.api).await?;
        if !args.rejoin {
            print_note(&format!("{} takes over the settings and data of this machine's former gateway", node.id));
            let addr = rejoin::load(&node)?.params.addr;
            if node.ports().next().is_some_and(|port| gateway.host.with_port(port) != addr.to_string()) {
                print_note(&format!("its file has advertise = \"{addr}\"; correct that if this machine has moved"));
            }
            cx.home.make_current(&cluster.name)?;
        }
        return Ok(node);
    }

    if let Some(member) = known.iter().flat_map(|cluster| replaceable(cluster, args)).next() {
        let member = &member.id;
        let new = &welcome.node;
        print_note(&format!(
            "warning: {member} of this machine is still a member, so {new} is a second gateway here; \
             `sensorctl remove {new}` undoes that"
        ));
    }
    record_losses(&gateway.data, welcome)?;
    let new_disk = new_disk_note(welcome);
    let node = gateway.install(cx)?;
    print_notes(new_disk);
    Ok(node)
}

/// Requests readmission of this machine's gateway. The new key in `staging_dir` is deleted if the old one is still valid.
async fn request_readmission(
    cx: &Context,
    token: &Token,
    name: Option<NodeId>,
    new: &Identity,
    staging_dir: &Path,
) -> Result<(Welcome, IpAddr), CliError> {
    let cluster = cx.local_cluster(None)?;
    let node = match (name, &cluster.nodes[..]) {
        (Some(name), _) => cluster.node(name.as_str())?,
        (None, [only]) => only,
        (None, _) => return Err(CliError::usage("this machine has several gateways").hint("choose one with --name")),
    };

    let old = Identity::open(&node.dir.join("data")).map_err(|error| CliError::failed(error.to_string()))?;
    let answer = rejoin::ask(token, &rejoin::load(node)?.params, new, &old).await.map_err(|error| refused(&error))?;
    if answer.keeps_key {
        std::fs::remove_dir_all(staging_dir)?;
        std::fs::create_dir(staging_dir)?;
    }
    Ok((answer.welcome, answer.ip))
}

/// The error and hint for a refusal.
pub(crate) fn refused(error: &JoinError) -> CliError {
    let another = "run `sensorctl token gateway` on any gateway of the cluster, then run the line that it prints here";
    let JoinError::NotAdmitted(why) = error else { return CliError::unreachable(error.to_string()) };
    match why {
        NotAdmitted::Used { node, at } => {
            CliError::failed(format!("{node} used this token at {}", time::minute_at(at.as_millis()))).hint(another)
        }
        NotAdmitted::TooOld { until } => {
            CliError::failed(format!("this token expired at {}", time::minute_at(until.as_millis()))).hint(another)
        }
        NotAdmitted::NameTaken(node) => CliError::failed(format!("the cluster already has a gateway named {node}"))
            .hint(format!(
                "choose another --name; or, if this machine replaces it: sensorctl token gateway --name {node}"
            )),
        NotAdmitted::Unknown | NotAdmitted::Removed | NotAdmitted::Other(_) => {
            CliError::failed(why.to_string()).hint(another)
        }
    }
}
