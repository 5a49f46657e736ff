//! `sensorctl init`: the first gateway of a closed cluster.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;

use crate::client::{Client, Target};
use crate::context::Context;
use crate::error::CliError;
use crate::local::keys::founding_roster;
use crate::local::process;
use crate::print::output::{Format, print_note};
use crate::values;
use crate::verbs::membership::api_address::ApiAddress;
use crate::verbs::membership::arrival::until;
use crate::verbs::membership::existing::{Existing, Wanted};
use crate::verbs::membership::host::{Host, own_address};
use crate::verbs::membership::{Gateway, print_location, require_new, staging_dir};
use crate::verbs::token;
use sensorctl_core::data::roster::Welcome;
use sensorctl_core::interface::params::UplinkKind;
use sensorctl_runtime::access::Identity;
use sensorctl_values::id::{NodeId, RegionId};

/// Timeout for the first gateway to elect itself.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
pub struct InitArgs {
    /// Name of the cluster
    #[arg(default_value = "sensors", value_parser = values::cluster_name)]
    cluster: String,
    /// Name of this gateway
    #[arg(long, value_name = "NODE", default_value = "gw-1")]
    name: NodeId,
    /// Region of this gateway
    #[arg(long, default_value = "main")]
    region: RegionId,
    /// IP address or DNS name at which other gateways reach this machine [default: the address of its default route]
    #[arg(long, value_name = "HOST")]
    address: Option<Host>,
    /// Port for other gateways [default: the first free one from 7401]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1024..=60000))]
    port: Option<u16>,
    /// Where to listen for clients; 0.0.0.0 lets other computers use the API, with a token [default: 127.0.0.1, 100 above --port]
    #[arg(long, value_name = "IP[:PORT]")]
    api: Option<ApiAddress>,
}

pub(crate) async fn run(cx: &Context, args: InitArgs) -> Result<(), CliError> {
    let wanted = Wanted {
        name: Some(&args.name),
        port: args.port,
        region: Some(&args.region),
        address: args.address.as_ref(),
        api: args.api,
    };
    if let Some(existing) = Existing::all(cx, &wanted).await.iter().find(|gateway| gateway.cluster == args.cluster) {
        return existing.confirm(&wanted);
    }
    require_new(cx, &args.cluster)?;

    let host = match args.address {
        Some(host) => host,
        None if let Some(ip) = own_address() => {
            print_note(&format!("other gateways will reach this machine at {ip}; use --address to change that"));
            Host::Ip(ip)
        }
        None => {
            let why = "this machine has no network address at which others could reach it";
            return Err(CliError::failed(why).hint("set one with --address IP; 127.0.0.1 works on this machine only"));
        }
    };

    // The first gateway admits itself.
    let data = staging_dir(cx, &args.cluster)?;
    let identity = Identity::open(&data).map_err(|error| CliError::failed(error.to_string()))?;
    let welcome = Welcome {
        cluster_id: None,
        sources: None,
        cluster: args.cluster.clone(),
        node: args.name.clone(),
        region: args.region.clone(),
        peers: Vec::new(),
        voters: BTreeMap::from([(args.region, vec![args.name.clone()])]),
        roster: founding_roster(&args.name, identity.key()),
    };

    let api = args.api.unwrap_or_default();
    let node = Gateway { welcome, host, port: args.port, api, data, uplink: UplinkKind::Unmetered, direct_links: None }
        .install(cx)?;
    process::run_node(&node, &[]).await?;
    let client = Client::new(Target { addrs: vec![node.current_api()], cluster: Some(args.cluster.clone()) });
    until(&client, LEADER_TIMEOUT, |status| status.leader.is_some()).await?;

    print_note(&format!(
        "cluster {} is running, with gateway {}; other machines need a token to join",
        args.cluster, args.name
    ));
    print_location(&node);
    token::for_gateway(Format::Table, &client, &token::GatewayArgs::default()).await
}
