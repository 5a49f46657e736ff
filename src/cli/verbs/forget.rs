//! `sensorctl forget`: drop a departed gateway's readings everywhere, or those of one channel.

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use reqwest::Method;

use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use sensorctl_core::spelling::encode;

const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
pub struct ForgetArgs {
    /// The departed gateway, or NODE:CHANNEL for one channel of any gateway
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    #[arg(value_name = "NODE[:CHANNEL]")]
    what: String,
}

pub async fn run(cx: &Context, args: ForgetArgs) -> Result<(), CliError> {
    let what = args.what;
    // A `/` in a channel's name parts nothing here.
    let path = format!("/v1/forget/{}", encode(&what).replace('/', "%2F"));
    let _: serde_json::Value = cx.client()?.command(Method::POST, &path, None::<&()>, TIMEOUT).await?;
    match what.contains(':') {
        true => eprintln!("{what} is being forgotten everywhere; it comes back if somebody writes it again"),
        false => eprintln!("{what} is being forgotten everywhere; what it wrote before now is refused from here on"),
    }
    Ok(())
}
