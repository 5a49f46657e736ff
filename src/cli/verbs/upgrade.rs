//! `sensorctl upgrade finish`: gives the newest layout to the stores of gateways that do not migrate them at their start.

use std::time::Duration;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use sensorctl_api::endpoints;

const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
pub struct UpgradeArgs {
    #[command(subcommand)]
    verb: Verb,
}

#[derive(Subcommand)]
enum Verb {
    /// Switch all gateways to the newest storage layout, which a version without that layout cannot open
    Finish,
}

pub(crate) async fn run(cx: &Context, args: UpgradeArgs) -> Result<(), CliError> {
    let Verb::Finish = args.verb;
    let client = cx.client()?;
    client.command(&endpoints::FINISH_UPGRADE, TIMEOUT).await?;
    print_note(
        "the upgrade is finished: all gateways use the newest storage layout, including those that come back later",
    );
    Ok(())
}
