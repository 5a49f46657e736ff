//! `sensorctl upgrade finish`: from then on stores have the newest layout, and no gateway can be downgraded.

use std::time::Duration;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use sensorctl_gateway::api::endpoints;

const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
pub struct UpgradeArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Switch all gateways to the newest storage layout, which the previous version cannot open
    Finish,
}

pub async fn run(cx: &Context, args: UpgradeArgs) -> Result<(), CliError> {
    let Verb::Finish = args.verb;
    let client = cx.client()?;
    // A gateway of 0.1.0 knows only its own layout, and reports success.
    if let Ok(node) = client.get(&endpoints::NODE, TIMEOUT).await
        && node.version == "0.1.0"
    {
        return Err(CliError::failed(format!("{} still runs version 0.1.0", node.id))
            .hint("upgrade and restart all gateways, and try again"));
    }
    client.command(&endpoints::FINISH_UPGRADE, TIMEOUT).await?;
    print_note(
        "the upgrade is finished: all gateways use the newest storage layout, including those that come back later",
    );
    Ok(())
}
