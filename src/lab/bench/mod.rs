//! `sensorctl bench`: measures gateways that it starts on this machine, or a running cluster.

mod catchup;
mod checkpoint;
mod convergence;
mod pool;
mod death;
mod disk;
mod failover;
mod fusion;
pub(crate) mod host;
mod html;
mod mark;
mod progress;
mod reconcile;
mod svg;
mod throughput;
mod world;

use clap::{Args, Subcommand};
use futures_util::future::LocalBoxFuture;

use sensorctl_cli::context::Context;
use sensorctl_cli::error::{CliError, Kind};

pub(crate) use progress::bar;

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
    /// How exact fused values are while some sensors are wrong, and which faults are found
    Fusion(fusion::FusionArgs),
    /// Messages and bytes with which two gateways repair the keys in which they differ
    Reconcile(reconcile::ReconcileArgs),
    /// Time until a new gateway, or one that was stopped for a while, holds what the others hold
    Catchup(catchup::CatchupArgs),
    /// Updates per second that one gateway accepts and all gateways receive, and the delay of a key that changes all
    /// the time
    Throughput(throughput::ThroughputArgs),
    /// Worker process of a benchmark, which reads its commands from stdin
    #[command(hide = true)]
    Worker,
}

pub(crate) fn run(cx: &Context, args: BenchArgs) -> Result<(), CliError> {
    let is_live = matches!(&args.what, Benchmark::Convergence(args) if args.is_live());
    if !is_live && !matches!(args.what, Benchmark::Worker) {
        crate::profile::warn_if_unoptimized();
    }
    match args.what {
        Benchmark::Convergence(args) => measure(Box::pin(convergence::run(cx, *args))),
        Benchmark::Failover(args) => measure(Box::pin(failover::run(cx, args))),
        Benchmark::Death(args) => measure(Box::pin(death::run(cx, args))),
        Benchmark::Disk(args) => measure(Box::pin(disk::run(cx, args))),
        Benchmark::Checkpoint(args) => measure(Box::pin(checkpoint::run(cx, args))),
        Benchmark::Fusion(args) => fusion::run(cx, args),
        Benchmark::Reconcile(args) => reconcile::run(cx, &args),
        Benchmark::Catchup(args) => measure(Box::pin(catchup::run(cx, args))),
        Benchmark::Throughput(args) => measure(Box::pin(throughput::run(cx, args))),
        Benchmark::Worker => pool::worker::run(),
    }
}

/// Runs a benchmark on all cores, since its gateways may run in this process. Ctrl-C ends it.
fn measure(bench: LocalBoxFuture<'_, Result<(), CliError>>) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    let done = runtime.block_on(async {
        tokio::select! {
            done = bench => done,
            _ = tokio::signal::ctrl_c() => Err(CliError::silent(Kind::Interrupted)),
        }
    });
    runtime.shutdown_background();
    done
}
