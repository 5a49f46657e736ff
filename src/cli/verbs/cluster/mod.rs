//! `sensorctl cluster`: manages a local cluster.

mod destroy;
mod global_checkpoint;
mod handover;
mod list;
mod logs;
pub(crate) mod nodes;
mod partition;
pub mod recover;
mod regions;
pub(crate) mod remove;
mod removal_turn;
mod restart;
pub(crate) mod start;
mod status;
mod stop;
mod vote_removal;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::error::CliError;
use crate::signals::wait_for;

#[derive(Args)]
pub struct ClusterArgs {
    #[command(subcommand)]
    verb: ClusterVerb,
}

#[derive(Subcommand)]
enum ClusterVerb {
    /// Start a cluster on this machine, or restart its stopped gateways
    Start(start::StartArgs),
    /// Stop all gateways of a cluster gracefully, and keep its data
    Stop(stop::StopArgs),
    /// Show a cluster's processes and health
    Status(status::StatusArgs),
    /// Show all clusters on this machine
    List(list::ListArgs),
    /// Show the logs of the gateways
    Logs(logs::LogsArgs),
    /// Kill a gateway's process, to simulate a crash
    Kill(nodes::KillArgs),
    /// Cut gateways or regions of a trial cluster off from the others, as a pulled cable would
    Partition(partition::PartitionArgs),
    /// End a partition
    Heal(partition::HealArgs),
    /// Restart one gateway, or all of them one after another
    Restart(restart::RestartArgs),
    /// Add a gateway and start it; the leader makes it a voter when one is needed
    AddNode(nodes::AddArgs),
    /// Give a flat cluster a top level, so that regions can be added
    Grow(regions::GrowArgs),
    /// Add a region of new gateways
    AddRegion(regions::AddRegionArgs),
    /// Remove a region and stop its gateways; its name cannot be reused
    RemoveRegion(regions::RemoveRegionArgs),
    /// Stop a cluster and delete its data
    Destroy(destroy::DestroyArgs),
    /// Rebuild a cluster from a checkpoint after it has lost a majority of its disks; it gets a new id
    Recover(recover::RecoverArgs),
}

/// Selects a local cluster.
#[derive(Args, Clone)]
pub(crate) struct ClusterName {
    /// Name of a cluster on this machine [default: the current one]
    #[arg(long)]
    pub(super) name: Option<String>,
}

pub fn run(cx: &Context, args: ClusterArgs) -> Result<(), CliError> {
    match args.verb {
        ClusterVerb::Start(args) => start::run(cx, args),
        ClusterVerb::Stop(args) => wait_for(stop::run(cx, args)),
        ClusterVerb::Status(args) => wait_for(status::run(cx, args)),
        ClusterVerb::List(args) => list::run(cx, args),
        ClusterVerb::Logs(args) => wait_for(logs::run(cx, args)),
        ClusterVerb::Kill(args) => wait_for(nodes::kill(cx, args)),
        ClusterVerb::Partition(args) => wait_for(partition::partition(cx, args)),
        ClusterVerb::Heal(args) => partition::heal(cx, args),
        ClusterVerb::Restart(args) => wait_for(restart::run(cx, args)),
        ClusterVerb::AddNode(args) => wait_for(nodes::add(cx, args)),
        ClusterVerb::Grow(args) => wait_for(regions::grow(cx, args)),
        ClusterVerb::AddRegion(args) => wait_for(regions::add(cx, args)),
        ClusterVerb::RemoveRegion(args) => wait_for(regions::remove(cx, args)),
        ClusterVerb::Destroy(args) => wait_for(destroy::run(cx, args)),
        ClusterVerb::Recover(args) => recover::run(cx, args),
    }
}
