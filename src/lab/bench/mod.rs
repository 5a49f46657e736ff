//! `sensorctl bench`: measures gateways that it starts on this machine, or a running cluster.

mod catchup;
mod checkpoint;
mod convergence;
mod pool;
mod death;
mod disk;
mod driver;
mod failover;
mod fusion;
mod list;
mod progress;
mod reconcile;
mod throughput;
mod world;

use clap::{Args, Subcommand};

use sensorctl_cli::context::Context;
use sensorctl_cli::error::CliError;

use driver::{Driver, block_on};

#[derive(Args)]
pub struct BenchArgs {
    #[command(subcommand)]
    what: Benchmark,
}

#[derive(Subcommand)]
enum Benchmark {
    /// Time from a write on a random gateway until all gateways hold it, for many settings or in the running cluster
    Convergence(Box<convergence::ConvergenceArgs>),
    /// Time from killing a leader, or a whole leading region, until the next checkpoint is committed
    Failover(failover::FailoverArgs),
    /// Time from the death of a gateway until every other gateway has noticed
    Death(death::DeathArgs),
    /// Bytes that an idle gateway writes to its disk
    Disk(disk::DiskArgs),
    /// Time from proposal to commit of a global checkpoint, split into its stages
    Checkpoint(checkpoint::CheckpointArgs),
    /// Accuracy of fused values while some sensors are faulty, and which faults are detected
    Fusion(fusion::FusionArgs),
    /// Messages and bytes that two gateways need to reconcile their differing keys
    Reconcile(reconcile::ReconcileArgs),
    /// Time until a new gateway, or one that was stopped for a while, has caught up with the others
    Catchup(catchup::CatchupArgs),
    /// Updates per second that one gateway accepts and all gateways receive, and the latency of a hot key
    Throughput(throughput::ThroughputArgs),
    /// Worker process of a benchmark, which reads its commands from stdin
    #[command(hide = true)]
    Worker,
}

pub(crate) fn run(cx: &Context, args: BenchArgs) -> Result<(), CliError> {
    let is_live = matches!(&args.what, Benchmark::Convergence(args) if args.is_live());
    if !is_live && !matches!(args.what, Benchmark::Worker) {
        crate::host::warn_if_unoptimized();
    }
    let driver = &Driver::new(cx);
    match args.what {
        Benchmark::Convergence(args) => block_on(Box::pin(convergence::run(driver, *args))),
        Benchmark::Failover(args) => block_on(Box::pin(failover::run(driver, args))),
        Benchmark::Death(args) => block_on(Box::pin(death::run(driver, args))),
        Benchmark::Disk(args) => block_on(Box::pin(disk::run(driver, args))),
        Benchmark::Checkpoint(args) => block_on(Box::pin(checkpoint::run(driver, args))),
        Benchmark::Fusion(args) => fusion::run(driver, args),
        Benchmark::Reconcile(args) => reconcile::run(driver, &args),
        Benchmark::Catchup(args) => block_on(Box::pin(catchup::run(driver, args))),
        Benchmark::Throughput(args) => block_on(Box::pin(throughput::run(driver, args))),
        Benchmark::Worker => pool::worker::run(),
    }
}
