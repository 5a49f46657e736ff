//! `sensorctl alarms test NAME`: sends a test message and reports which gateways succeeded.

use std::time::Duration;

use clap::Args;

use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{self, Column, text};
use sensorctl_api::endpoints;
use sensorctl_api::rules::ReceiverTest;

pub(super) const TEST_TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub(super) struct TestArgs {
    /// The name of the receiver, as in the file of a gateway
    #[arg(value_name = "NAME")]
    name: String,
}

pub(super) async fn test(cx: &Context, args: TestArgs) -> Result<(), CliError> {
    let all = cx.client()?.command(&endpoints::TEST_RECEIVER.at(&args.name), TEST_TIMEOUT).await?;
    output::print(cx.format, &all, &all.tests, COLUMNS)?;
    if all.tests.iter().any(|test| test.failed.is_some()) { Err(CliError::silent(Kind::Failed)) } else { Ok(()) }
}

const COLUMNS: &[Column<ReceiverTest>] = &[
    text("gateway", |test| test.gateway.clone()),
    text("result", |test| test.failed.as_ref().map_or_else(|| "sent".to_owned(), |why| format!("failed: {why}"))),
];
