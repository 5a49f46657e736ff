//! `sensorctl reload`: applies changed sources, receivers and outputs without a restart.

mod all;

use std::time::Duration;

use clap::Args;

use crate::client::refusal::RequestError;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{self, print_note, print_notes};
use sensorctl_api::endpoints;
use sensorctl_api::fleet::Reloaded;
use sensorctl_api::kinds::ErrorKind;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub struct ReloadArgs {
    /// Reload all gateways of the cluster, except those of closed regions
    #[arg(long)]
    all: bool,
}

pub(super) async fn run(cx: &Context, args: ReloadArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    if args.all {
        return all::run(cx, &client).await;
    }

    let gateways = match &client.target.addrs[..] {
        addrs @ [_, _, ..] if cx.node.is_none() => addrs.iter().map(|addr| client.at(addr)).collect(),
        _ => vec![client],
    };

    let mut failure: Option<CliError> = None;
    for gateway in gateways {
        match gateway.try_command(&endpoints::RELOAD, TIMEOUT).await {
            Ok(reloaded) => print(cx, &reloaded)?,
            Err(error) => {
                if let Some(earlier) = failure.replace(with_exit_code(error)) {
                    print_note(&earlier.message);
                }
            }
        }
    }
    failure.map_or(Ok(()), Err)
}

/// A mistake in the gateway's file has the same exit code as at a start.
pub(super) fn with_exit_code(error: RequestError) -> CliError {
    if error.is(ErrorKind::Config) { CliError { kind: Kind::Config, ..error.into() } } else { error.into() }
}

fn print(cx: &Context, reloaded: &Reloaded) -> Result<(), CliError> {
    if !cx.format.is_for_people() {
        return output::print(cx.format, reloaded, std::slice::from_ref(reloaded), &[]);
    }

    let Reloaded { node, applied, needs_restart, warnings, .. } = reloaded;
    print_notes(warnings);
    if !applied.is_empty() {
        print_note(&format!("{node} has applied: {}", applied.join(", ")));
    }
    if !needs_restart.is_empty() {
        print_note(&format!(
            "{node} needs a restart for {}: `sensorctl restart --node {node}`",
            needs_restart.join(", ")
        ));
    } else if applied.is_empty() {
        print_note(&format!("{node}: nothing has changed"));
    }
    Ok(())
}
