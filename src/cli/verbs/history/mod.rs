//! `sensorctl history`: what is kept of the past.

mod proof;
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
    /// Prove from checkpoints that nobody has changed a reading since
    Verify(verify::VerifyArgs),
}

pub async fn run(cx: &Context, args: HistoryArgs) -> Result<(), CliError> {
    match args.verb {
        HistoryVerb::Verify(args) => verify::run(cx, args).await,
    }
}
