//! `sensorctl history`: verifies and corrects stored readings.

mod accept;
pub(crate) mod correct;
mod proof;
mod replaced;
pub(crate) mod tails;
pub(crate) mod verify;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::error::CliError;

#[derive(Args)]
pub struct HistoryArgs {
    #[command(subcommand)]
    verb: HistoryVerb,
}

#[derive(Subcommand)]
enum HistoryVerb {
    /// Prove from checkpoints that no reading has been altered
    Verify(verify::VerifyArgs),
    /// Strike out the readings of a period; the original stays provable
    #[command(override_usage = "sensorctl history strike [OPTIONS] --since <TIME> --until <TIME>\n       <PATTERN>")]
    Strike(correct::StrikeArgs),
    /// Rename a channel in the history, or move it to another gateway
    Rename(correct::RenameArgs),
    /// Accept that readings of a gateway are lost, so that `get` and `backup` stop naming them
    AcceptLoss(accept::AcceptArgs),
}

pub async fn run(cx: &Context, args: HistoryArgs) -> Result<(), CliError> {
    match args.verb {
        HistoryVerb::Verify(args) => verify::run(cx, args).await,
        HistoryVerb::Strike(args) => correct::strike(cx, args).await,
        HistoryVerb::Rename(args) => correct::rename(cx, args).await,
        HistoryVerb::AcceptLoss(args) => accept::run(cx, args).await,
    }
}
