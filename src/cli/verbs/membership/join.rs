//! `sensorctl join`: brings this machine into a closed cluster.

use std::net::IpAddr;
use std::time::Duration;

use clap::Args;

use crate::client::credentials::read_token;
use crate::client::{Client, Target};
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::print::time;
use crate::verbs::membership::host::Host;
use crate::verbs::membership::{Gateway, print_location, rejoin, staging_dir};
use crate::verbs::status;
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::roster::{NotAdmitted, Welcome};
use sensorctl_runtime::access::{Identity, Kind, Token};
use sensorctl_runtime::history::lost;
use sensorctl_runtime::transport;
use sensorctl_runtime::transport::JoinError;
use sensorctl_shell::api::model::Status;
use std::path::{Path, PathBuf};

/// How long the new gateway may take to meet the others.
const JOIN_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub struct JoinArgs {
    /// The token that `sensorctl token gateway` printed on a gateway of the cluster
    #[arg(value_name = "TOKEN", required_unless_present = "token_file")]
    token: Option<String>,
    /// Read the token from this file instead, or from standard input with -, so that the shell's history does not keep it
    #[arg(long, value_name = "FILE", conflicts_with = "token")]
    token_file: Option<PathBuf>,
    /// Name of this gateway [default: gw- and a number, or digits of its key]
    #[arg(long, value_name = "NODE")]
    name: Option<NodeId>,
    /// Region of this gateway; its first gateway adds a new one [default: that of the gateway that made the token]
    #[arg(long)]
    region: Option<RegionId>,
    /// IP address or DNS name under which other gateways reach this machine [default: the one by which it reaches them]
    #[arg(long, value_name = "HOST")]
    address: Option<Host>,
    /// Port for other gateways [default: the first free one from 7401]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1024..=60000))]
    port: Option<u16>,
    /// Bring back the gateway that this machine has, with its name and history, as after a restore of the hub
    #[arg(long, conflicts_with_all = ["region", "address", "port"])]
    rejoin: bool,
}

pub async fn run(cx: &Context, args: JoinArgs) -> Result<(), CliError> {
    let token = match (&args.token_file, args.token.unwrap_or_default()) {
        (Some(path), _) => read_token(path)?,
        (None, token) if token == "-" => read_token(Path::new("-"))?,
        (None, token) => token,
    };
    let token: Token = token.trim().parse().map_err(|error| CliError::usage(format!("{error}")))?;
    if token.kind != Kind::Gateway {
        return Err(CliError::usage("this token is for clients of the API")
            .hint("for a gateway: sensorctl token gateway; to use this one: sensorctl context add NAME TOKEN"));
    }
    let data = staging_dir(cx, &token.id().short())?;
    let identity = Identity::open(&data).map_err(|error| CliError::failed(error.to_string()))?;
    let (welcome, ip) = if args.rejoin {
        request_readmission(cx, &token, args.name, &identity, &data).await?
    } else {
        let joined = transport::join(&token, args.name, args.region, &identity).await;
        let (welcome, _, from) = joined.map_err(|error| refused(&error))?;
        (welcome, from.ip())
    };
    let name = welcome.cluster.clone();
    let node = welcome.node.clone();
    let host = args.address.unwrap_or(Host::Ip(ip));
    let region = welcome.region.clone();
    let own = Gateway { welcome, host, port: args.port, data, metered: token.metered }.start(cx).await?;
    let target = Target { addrs: vec![own.api.clone()], cluster: Some(name.clone()) };
    let others = |status: &Status| status.nodes.iter().filter(|other| other.id != *node.as_str()).count();
    let client = Client::new(target);
    // The leader adds a region that is new, and recovers one whose only gateway was replaced.
    let has_region =
        |status: &Status| status.regions.iter().any(|known| known.id == region.as_str() && known.leader.is_some());
    let status =
        until(&client, JOIN_TIMEOUT, |status| others(status) > 0 && status.leader.is_some() && has_region(status))
            .await?;
    let others = others(&status);
    println!("{node} is in {name}, with {others} {}", if others == 1 { "other" } else { "others" });
    if !args.rejoin {
        print_location(&own);
    }
    if !args.rejoin && !lost::periods(&own.dir.join("data")).is_empty() {
        print_note(
            "no other gateway of this region has its earlier history. Unless the hub has a copy, which comes back by \
             itself: `sensorctl restore FILE --history-only`",
        );
    }
    Ok(())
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

/// Waits until the gateway's status satisfies the predicate.
pub async fn until(client: &Client, limit: Duration, condition: impl Fn(&Status) -> bool) -> Result<Status, CliError> {
    status::until(client, limit, condition).await.map_err(|wrong| {
        let why = format!("the gateway runs, but is not ready after {} s: {wrong}", limit.as_secs());
        CliError::unreachable(why).hint("`sensorctl status` shows its progress, and `sensorctl cluster logs` the cause")
    })
}

/// The error and hint for a refusal.
pub fn refused(error: &JoinError) -> CliError {
    let another = "run `sensorctl token gateway` on any gateway of the cluster, and then here the line that it prints";
    let JoinError::NotAdmitted(why) = error else { return CliError::unreachable(error.to_string()) };
    match why {
        NotAdmitted::Used { node, at } => {
            CliError::failed(format!("{node} used this token at {}", time::minute_at(at.as_millis()))).hint(another)
        }
        NotAdmitted::TooOld { until } => {
            CliError::failed(format!("this token expired at {}", time::minute_at(until.as_millis()))).hint(another)
        }
        NotAdmitted::NameTaken(node) => CliError::failed(format!("the cluster has a {node} already")).hint(format!(
            "choose another --name; or, if this machine replaces it: sensorctl token gateway --name {node}"
        )),
        NotAdmitted::Unknown | NotAdmitted::Removed | NotAdmitted::Other(_) => {
            CliError::failed(why.to_string()).hint(another)
        }
    }
}
