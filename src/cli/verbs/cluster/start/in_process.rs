//! A cluster in this one process: many gateways on one machine, linked in memory.

use std::time::Duration;

use crate::client::home::{LocalCluster, write_json};
use crate::error::{CliError, Kind};
use crate::local::partition;
use crate::local::process::process_ref;
use crate::open_files;
use crate::print::output::print_notes;
use crate::print::progress::{Progress, bar};
use crate::verbs::cluster::start::{show, wait};
use sensorctl_api::model::Status;
use sensorctl_api::text::chain;
use sensorctl_config::{ClusterConfig, NodeConfig, Overrides};
use sensorctl_core::interface::params::CROWD;
use sensorctl_core::interface::view::{Liveness, View};
use sensorctl_gateway::gateway::{Gateway, SharedProcess};
use sensorctl_runtime::storage::Depth;
use sensorctl_runtime::telemetry;
use sensorctl_runtime::telemetry::LogFormat;
use sensorctl_runtime::transport::{self, MemoryNet};
use sensorctl_values::id::RegionId;
use sensorctl_values::vec_map::VecMap;

/// Open files of a gateway with in-memory links: its store, two listeners, and clients.
const FILES_PER_GATEWAY: u64 = 8;
/// Open files of the process itself.
const FILES_BASE: u64 = 256;
/// Timeout for a batch of gateways to discover each other before the next batch starts.
const MEMBERSHIP_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts the gateways and shows the cluster until Ctrl-C stops it. `report` gets its status after the start.
pub(super) async fn run(
    cluster: &LocalCluster,
    config: &ClusterConfig,
    report: impl AsyncFnOnce(&Status) -> Result<(), CliError>,
    interrupted: impl Future<Output = ()>,
) -> Result<(), CliError> {
    telemetry::init("warn", LogFormat::Text).map_err(CliError::failed)?;
    open_files::allow(FILES_PER_GATEWAY * cluster.nodes.len() as u64 + FILES_BASE)?;
    if let Some(file) = cluster.partition_file() {
        transport::partition::obey(file.to_owned());
    }

    let is_crowded = cluster.nodes.len() > CROWD;
    if is_crowded {
        // So many gateways start in groups that wait for each other, which takes minutes across a partition.
        print_notes(partition::describe(cluster));
        eprintln!(
            "{} gateways share this machine's disk, so they do not sync their writes: a power failure can lose \
             the last writes",
            cluster.nodes.len()
        );
    }
    let depth = if is_crowded { Depth::System } else { Depth::Disk };
    let shared = SharedProcess { net: MemoryNet::beside_tcp(), depth };

    let start = async {
        let gateways = start_all(cluster, config, &shared).await?;
        report(&wait::settled(cluster, || None).await?).await?;
        Ok::<_, CliError>(gateways)
    };
    let mut gateways = tokio::select! {
        gateways = start => gateways?,
        () = interrupted => return Err(CliError::silent(Kind::Interrupted)),
    };
    show::live(cluster).await;

    futures_util::future::join_all(gateways.iter_mut().map(Gateway::leave)).await;
    for gateway in &mut gateways {
        let _ = gateway.run().await;
    }
    for node in &cluster.nodes {
        let _ = std::fs::remove_file(node.pid_file());
    }
    partition::heal(cluster).map(drop)
}

/// Starts the voters, which found the cluster, and then the others in groups of [`CROWD`].
async fn start_all(
    cluster: &LocalCluster,
    config: &ClusterConfig,
    shared: &SharedProcess,
) -> Result<Vec<Gateway>, CliError> {
    let mut gateways: Vec<Gateway> = Vec::new();
    let (voters, others): (Vec<usize>, Vec<usize>) = (0..cluster.nodes.len()).partition(|i| config.nodes[*i].voter);
    let all = cluster.nodes.len();
    let progress = Progress::new();

    for (nth, i) in voters.iter().chain(&others).copied().enumerate() {
        let joined = if all > CROWD { nth.checked_sub(voters.len()) } else { None };
        if joined.is_some_and(|joined| joined.is_multiple_of(CROWD)) {
            wait_for_membership(&gateways).await;
        }
        progress.show(&format!("{} starting gateways, {nth} of {all}", bar(nth as u64, all as u64)));
        gateways.push(start_one(cluster, config, i, shared).await?);
    }
    Ok(gateways)
}

async fn start_one(
    cluster: &LocalCluster,
    config: &ClusterConfig,
    i: usize,
    shared: &SharedProcess,
) -> Result<Gateway, CliError> {
    let node = &cluster.nodes[i];
    let text = config.node_toml(i, &node.dir.join("data"));
    let parsed = NodeConfig::parse(&text, &node.id, &Overrides::default());
    let parsed = parsed.map_err(|error| CliError::new(Kind::Config, error.to_string()))?;

    let gateway = Gateway::start(parsed, Some(shared)).await.map_err(|error| CliError::failed(chain(&error)))?;
    write_json(&node.pid_file(), &process_ref(std::process::id()))?;
    Ok(gateway)
}

/// Waits until each gateway knows a checkpoint and all others of its region. Times out, since some peers may not be up
/// yet.
async fn wait_for_membership(gateways: &[Gateway]) {
    let mut regions: VecMap<&RegionId, usize> = VecMap::new();
    for gateway in gateways {
        *regions.entry(&gateway.node.params().region).or_default() += 1;
    }

    let poll = async {
        // A poll takes longer with more members.
        let mut poll_timer = tokio::time::interval(Duration::from_millis(10 + gateways.len() as u64 / 5));
        for gateway in gateways {
            let region = &gateway.node.params().region;
            while gateway.node.view().await.is_ok_and(|view| !knows_region(&view, region, regions[region])) {
                poll_timer.tick().await;
            }
        }
    };
    let _ = tokio::time::timeout(MEMBERSHIP_TIMEOUT, poll).await;
}

/// Whether a gateway has a checkpoint, and sees `size` live members in the region.
fn knows_region(view: &View, region: &RegionId, size: usize) -> bool {
    let alive = view.members.iter().filter(|member| member.region == *region && member.liveness == Liveness::Alive);
    alive.count() >= size && view.group.checkpoint.is_some()
}
