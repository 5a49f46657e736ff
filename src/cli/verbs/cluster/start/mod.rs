//! `sensorctl cluster start`: starts the gateways of a local cluster that are down, and shows it while it runs.

mod capacity;
mod choose;
mod demo;
mod in_process;
mod ports;
mod prepare;
mod processes;
mod show;
mod wait;

use std::path::PathBuf;
use std::pin::pin;
use std::time::Duration;

use clap::Args;

use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::print_note;
use crate::signals::terminated;
use crate::values;
use crate::verbs::cluster::start::prepare::Prepared;
use sensorctl_api::model::Status;

#[derive(Args)]
pub(crate) struct StartArgs {
    /// Start a simulated site: three rooms, a day of history, a sensor that drifts, and an alarm
    #[arg(long, conflicts_with_all = ["config", "nodes", "regions"])]
    demo: bool,
    /// Start simulated gateways in one region: three, unless --nodes is given
    #[arg(long, conflicts_with_all = ["demo", "config", "regions"])]
    flat: bool,
    /// Configuration of the cluster [default: the current cluster, or else three simulated gateways]
    #[arg(long, value_name = "FILE", conflicts_with_all = ["nodes", "regions"])]
    config: Option<PathBuf>,
    /// Name of the cluster; its data is kept under this name
    #[arg(long)]
    name: Option<String>,
    /// Number of gateways in each region
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1000))]
    nodes: Option<u16>,
    /// Number of regions
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u16).range(1..=100))]
    regions: Option<u16>,
    /// Run all gateways in this process; they stop when it exits. With more than a hundred gateways, a power failure can
    /// lose their last writes
    #[arg(long)]
    in_process: bool,
    /// Run the cluster in the background; return once it is healthy, or report what is wrong (not with --in-process)
    #[arg(long)]
    detach: bool,
    /// Start an open cluster, which any machine that reaches the gateways can join [default: closed]
    #[arg(long)]
    open: bool,
    /// First port P: gateways listen for each other on P+1, P+2 and so on, and for clients on P+101, P+102 and so on
    /// [default: 7400, or other free ports]
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1024..=60000))]
    base_port: Option<u16>,
    /// Folder for data, configuration and logs
    #[arg(long, value_parser = values::path(), value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

impl StartArgs {
    /// Whether an option describes the cluster to start. Otherwise it is the current one, as for every other verb.
    fn describes_cluster(&self) -> bool {
        let has_shape = self.demo || self.flat || self.config.is_some() || self.nodes.or(self.regions).is_some();
        has_shape || self.in_process || self.open || self.base_port.is_some() || self.data_dir.is_some()
    }
}

pub(crate) fn run(cx: &Context, args: StartArgs) -> Result<(), CliError> {
    if args.in_process && args.detach {
        let why = "--detach cannot be used with --in-process: the gateways would stop when this command exits";
        return Err(CliError::usage(why).hint(
            "leave out --in-process; or leave out --detach, let the shell run the command in the background \
             (`… --in-process &`), and wait with `sensorctl wait`",
        ));
    }

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let outcome = runtime.block_on(start(cx, &args));
    runtime.shutdown_timeout(Duration::from_secs(1));
    outcome
}

async fn start(cx: &Context, args: &StartArgs) -> Result<(), CliError> {
    // One listener serves the whole start. So no Ctrl-C is lost between two steps, and none leaves files half written.
    let mut interrupted = pin!(terminated());
    let Prepared { cluster, config, down, .. } = tokio::select! {
        biased;
        () = &mut interrupted => return Err(CliError::silent(Kind::Interrupted)),
        prepared = prepare::prepare(cx, args) => prepared?,
    };

    let name = &cluster.name;
    let is_stopped = down.len() == cluster.nodes.len();
    // Ctrl-C must not stop gateways that another command has started.
    let detach = args.detach || !is_stopped;
    if down.is_empty() {
        print_note(&format!("cluster {name} is already running"));
    }

    let report = async |status: &Status| {
        demo::add_history(&cluster, &config).await?;
        if status.healthy {
            // The cluster keeps running if stdout is closed, as with `| head -1`.
            let _ = show::welcome(cx, &cluster, status, args.demo);
            return Ok(());
        }

        print_note(&format!("cluster {name} is running, but is not healthy: {}", status.reasons.join("; ")));
        // One machine of a fleet has started well even if others are down.
        if detach && !cluster.is_part_of_fleet() { Err(CliError::silent(Kind::Unhealthy)) } else { Ok(()) }
    };

    if args.in_process && is_stopped {
        in_process::run(&cluster, &config, report, interrupted).await
    } else {
        processes::run(&cx.home, &cluster, &down, detach, report, interrupted).await
    }
}
