//! `sensorctl history accept-loss`: answers stop naming what is lost of a gateway's readings.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use sensorctl_api::endpoints;
use sensorctl_core::data::roster::Roster;
use sensorctl_values::id::NodeId;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub(crate) struct AcceptArgs {
    /// The gateway that took the readings; it may have been removed
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    gateway: NodeId,
}

pub(super) async fn run(cx: &Context, AcceptArgs { gateway }: AcceptArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
    let roster: Roster = client.get(&endpoints::ROSTER_GATEWAYS, TIMEOUT).await?.lines.into_iter().collect();

    let listed = status.nodes.iter().find(|node| node.id == gateway.as_str()).map(|node| node.region.as_str());
    let former = roster.last_region_of(&gateway).map(|region| region.as_str());
    let region = listed.or(former).or(status.home().map(String::as_str)).unwrap_or_default();

    // Each gateway knows what its own disk has lost.
    let mut has_accepted = false;
    let mut has_asked = false;
    for node in status.nodes.iter().filter(|node| node.region == region && node.is_alive()) {
        has_accepted |= client.of_gateway(node).command(&endpoints::ACCEPT_LOSS.at(&gateway), TIMEOUT).await?.accepted;
        has_asked = true;
    }

    if !has_asked {
        return Err(CliError::unreachable(format!("no gateway of region {region} runs")));
    }
    if !has_accepted {
        return Err(CliError::failed(format!("no readings of {gateway} are known to be lost; nothing was changed"))
            .hint("give the name that `get` or `backup` has printed"));
    }
    print_note(&format!("the loss is accepted: answers leave out the lost readings of {gateway} without naming them"));
    Ok(())
}
