//! `sensorctl restart`: restarts a gateway with the installed program, without refusing clients meanwhile.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::print::progress::Progress;
use crate::verbs::reload::with_exit_code;
use crate::verbs::wait::until_ready;
use sensorctl_gateway::api::endpoints;

/// In a large region many others may be queued first. The gateway refuses if no gateway gets the restart lease.
pub const TURN_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the restart.
const READY_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub struct RestartArgs {
    /// Gateway to restart: its name or HOST:PORT; the same as --node
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    gateway: Option<String>,
    /// Wait until its region can spare it: gateways restart one at a time, even if all are asked at once
    #[arg(long)]
    in_turn: bool,
}

pub async fn run(cx: &Context, args: RestartArgs) -> Result<(), CliError> {
    let find = || cx.client_for(args.gateway.as_deref().or(cx.node.as_deref()));
    let client = find()?;
    if client.target.addrs.len() > 1 {
        return Err(CliError::usage("which gateway should be restarted?").hint(
            "name it: sensorctl restart NAME; on one machine, `sensorctl cluster restart --all` restarts all of them",
        ));
    }

    let restart = endpoints::RESTART.with_some("in_turn", args.in_turn.then_some(true));
    let timeout = if args.in_turn { TURN_TIMEOUT } else { TIMEOUT };
    let progress = Progress::new();
    progress.show(if args.in_turn { "waiting for its turn" } else { "waiting for the gateway" });
    client.try_command(&restart, timeout).await.map_err(with_exit_code)?;

    progress.show("waiting until it runs again");
    // The restart may move the API of a gateway on this machine.
    let current = || find().map(|found| if found.target.addrs == client.target.addrs { client.clone() } else { found });
    if let Some(missing) = until_ready(current, READY_TIMEOUT).await {
        let why = format!("the gateway is not ready {} s after its restart: {missing}", READY_TIMEOUT.as_secs());
        return Err(CliError::unreachable(why).hint("see its log for details"));
    }
    drop(progress);

    let own = current()?.get(&endpoints::NODE, TIMEOUT).await?;
    print_note(&format!("{} runs again, with sensorctl {}", own.id, own.version));
    Ok(())
}
