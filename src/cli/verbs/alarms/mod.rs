//! `sensorctl alarms`: firing alarms, and backtests of alarm rules.

mod add_receiver;
mod list;
mod past;
mod receivers;
mod silence;

use clap::{Args, Subcommand};

use crate::context::Context;
use crate::error::CliError;

#[derive(Args)]
pub struct AlarmsArgs {
    #[command(subcommand)]
    verb: Option<AlarmsVerb>,
}

#[derive(Subcommand)]
enum AlarmsVerb {
    /// Acknowledge an alarm: no more notifications until it resolves or its cause changes
    #[command(name = "acknowledge", visible_alias = "ack")]
    Seen(list::SeenArgs),
    /// Try alarms on the history: list each excursion with its duration and worst value
    Try(past::TryArgs),
    /// Add a receiver, which two gateways then send to: ntfy, a chat, mail or a webhook. It gets a test message
    AddReceiver(add_receiver::AddReceiverArgs),
    /// Send a test message to a receiver
    Test(receivers::TestArgs),
    /// Silence some alarms for a while, as during maintenance
    Silence(silence::SilenceArgs),
    /// End a silence early
    Unsilence(silence::UnsilenceArgs),
}

pub(crate) async fn run(cx: &Context, args: AlarmsArgs) -> Result<(), CliError> {
    match args.verb {
        None => list::run(cx).await,
        Some(AlarmsVerb::Seen(args)) => list::seen(cx, args).await,
        Some(AlarmsVerb::Try(args)) => past::run(cx, args).await,
        Some(AlarmsVerb::AddReceiver(args)) => add_receiver::run(cx, &args).await,
        Some(AlarmsVerb::Test(args)) => receivers::test(cx, args).await,
        Some(AlarmsVerb::Silence(args)) => silence::begin(cx, args).await,
        Some(AlarmsVerb::Unsilence(args)) => silence::end(cx, args).await,
    }
}
