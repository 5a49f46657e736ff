//! `sensorctl put`: write a reading and wait until it is as safe as `--ack` says; with `--lines`, write the readings of
//! standard input.

mod duplicates;
pub(crate) mod lines;

use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output;
use crate::print::output::{printable, value_text};
use crate::values::{Measured, measured, number, seconds};
use crate::verbs::put::duplicates::Duplicates;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::PutReply;
use sensorctl_formats::json::{Given, PushReading};
use sensorctl_values::spelling::encode;

#[derive(Args)]
pub struct PutArgs {
    /// Name of the channel, for instance lobby/temp. It belongs to the gateway that receives the write
    #[arg(add = ArgValueCompleter::new(complete::channels))]
    #[arg(required_unless_present = "lines")]
    channel: Option<String>,
    /// The value, optionally with its unit, as 21.5°C; leave it out with --quality bad if the sensor gave none
    #[arg(allow_negative_numbers = true, value_parser = measured, required_unless_present_any = ["quality", "lines"])]
    value: Option<Measured>,
    /// Unit of value and sigma
    #[arg(long)]
    unit: Option<String>,
    /// Standard uncertainty (sigma) of the value
    #[arg(long, value_parser = number)]
    sigma: Option<f64>,
    /// Quality of the reading [default: good]
    #[arg(long, value_parser = ["good", "uncertain", "bad"])]
    quality: Option<String>,
    /// A text to keep with the reading, for instance why it is not good
    #[arg(long)]
    note: Option<String>,
    /// Name of the device that took the reading, such as logger-7. Set it if several gateways receive that device:
    /// readings with the same device and channel count as one sensor
    #[arg(long)]
    device: Option<String>,
    /// How safe the reading must be before the command returns: memory, history, disk, mirrored, peers=K or checkpoint
    /// [default: history; memory for live readings if the disk is slow, or they come faster than one a second for long]
    #[arg(long)]
    ack: Option<String>,
    /// How long to wait for --ack, in seconds
    #[arg(long, default_value = "10", value_parser = seconds, value_name = "SECONDS")]
    timeout: f64,
    /// Write readings from standard input, one JSON object per line, with channel, value and optionally unit, sigma,
    /// quality, note, time and device
    #[arg(long, conflicts_with_all = ["channel", "unit", "sigma", "quality", "note", "device"])]
    lines: bool,
}

pub(crate) async fn run(cx: &Context, args: PutArgs) -> Result<(), CliError> {
    if !(0.0..=120.0).contains(&args.timeout) {
        return Err(CliError::usage(format!("--timeout {} is not between 0 and 120", args.timeout)));
    }
    if args.lines {
        return lines::run(cx, &write_query(&args), Duration::from_secs_f64(args.timeout)).await;
    }
    if args.value.is_none() && args.quality.as_deref() != Some("bad") {
        return Err(CliError::usage("the value is missing; if the sensor gave none, pass --quality bad"));
    }

    let client = cx.client()?;
    let timeout = Duration::from_secs_f64(args.timeout);
    let write = endpoints::WRITE.with_encoded(&write_query(&args));
    let PutArgs { channel: Some(channel), value, unit, sigma, quality, note, device, .. } = args else {
        return Err(CliError::usage("the channel is missing"));
    };
    let (value, own_unit) = value.map_or((None, None), |read| (Some(read.value), read.unit));
    if let (Some(own), Some(requested)) = (&own_unit, &unit)
        && own != requested
    {
        return Err(CliError::usage(format!(
            "the value is in {own}, and --unit says {requested}: leave one of them out"
        )));
    }
    let unit = own_unit.or(unit);
    let value = value.map(Into::into);
    let reading = PushReading { channel, value, unit, sigma, quality, note, time: None, device, recorded: false };

    let mut duplicates = Duplicates::load(&client, &reading.channel).await;
    let answer_timeout = timeout + Duration::from_secs(2);
    let reply = client.try_command(&write.json(&reading), answer_timeout).await;
    let again = "it is safe to write it again; `sensorctl status` shows what is wrong";
    let reply = reply.map_err(|error| match error {
        error if error.is(ErrorKind::Timeout) => CliError::from(error).hint(again),
        error => error.into(),
    })?;

    // The gateway may have supplied the unit from its settings.
    if reading.unit.is_none()
        && reading.value.is_some()
        && let Some(unit) = duplicates.unit(&reply.node, &reading.channel)
        && Duplicates::load(&client, &reading.channel).await.unit(&reply.node, &reading.channel).is_none()
    {
        output::print_note(&format!("warning: this reading has no unit, and the one before was in {unit}; add --unit"));
    }
    duplicates.check(&reply.node, &reading.channel);
    output::print_with(cx.format, &reply, std::slice::from_ref(&reply), |_| confirmation(&reading, &reply))
}

/// What was written and how safe it is, in one sentence.
fn confirmation(reading: &PushReading, reply: &PutReply) -> String {
    let value = match reading.value {
        Some(Given::Number(value)) => value_text(value, reading.sigma),
        Some(Given::Nothing(_)) | None => "no value".to_owned(),
    };
    let unit = reading.unit.as_ref().map(|unit| format!(" {unit}")).unwrap_or_default();
    let safe = match (reply.ack.as_str(), reply.ack.strip_prefix("peers=")) {
        ("memory", _) => "held in memory".to_owned(),
        ("history", _) => "written to the history on disk".to_owned(),
        ("disk", _) => "written to disk".to_owned(),
        ("mirrored", _) => "written to disk, and to that of another gateway if the region has one".to_owned(),
        ("checkpoint", _) => "part of a checkpoint".to_owned(),
        (_, Some("1")) => "held by one more gateway".to_owned(),
        (_, Some(others)) => format!("held by {others} more gateways"),
        (other, None) => format!("acknowledged: {other}"),
    };
    printable(&format!("{}:{} = {value}{unit}, {safe}", reply.node, reading.channel))
}

/// The query string of a write request.
fn write_query(args: &PutArgs) -> String {
    let ack = args.ack.as_deref().map(|ack| format!("ack={}&", encode(ack))).unwrap_or_default();
    format!("{ack}timeout_ms={}", Duration::from_secs_f64(args.timeout).as_millis())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_write_is_confirmed_in_one_sentence() {
        let reading: PushReading =
            serde_json::from_str(r#"{"channel":"lobby/temp","value":21.5,"unit":"°C"}"#).unwrap();
        let confirmation = |ack: &str| {
            confirmation(
                &reading,
                &PutReply { schema: String::new(), node: "gw-1".into(), stamps: vec![], ack: ack.into() },
            )
        };
        assert_eq!(confirmation("memory"), "gw-1:lobby/temp = 21.5 °C, held in memory");
        assert!(confirmation("peers=2").ends_with("held by 2 more gateways"));
    }
}
