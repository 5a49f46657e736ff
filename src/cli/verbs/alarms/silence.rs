//! `sensorctl alarms silence` and `unsilence`.

use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use reqwest::Method;

use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{self, say};
use crate::print::time;
use sensorctl_shell::api::rules::{NewSilence, RulesApplied};
use sensorctl_shell::config::Span;

const TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Args)]
pub struct SilenceArgs {
    /// The name of the alarm's rule; '*' is all of them
    #[arg(value_name = "ALARM")]
    alarm: String,
    /// How long the silence lasts
    #[arg(long = "for", value_name = "DURATION")]
    duration: Span,
    /// When it begins: 14:30, or 2026-01-31T14:30 [default: now]
    #[arg(long, value_name = "TIME", value_parser = start)]
    from: Option<Timestamp>,
    /// Only alarms about this group, sensor or gateway; `*` stands for any text
    #[arg(long, value_name = "PATTERN")]
    about: Option<String>,
    /// Only alarms of this region
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// Why, for whoever reads the list
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

#[derive(Args)]
pub struct UnsilenceArgs {
    /// The silence's number, as `sensorctl alarms` shows it
    #[arg(value_name = "NUMBER")]
    id: u64,
}

/// Elsewhere a duration means a time that long ago, which nobody means here.
fn start(text: &str) -> Result<Timestamp, String> {
    let time = Some(text).filter(|text| text.parse::<Span>().is_err()).and_then(|text| time::moment(text).ok());
    time.ok_or_else(|| format!("{text:?} is no time; write 14:30, 2026-01-31 or 2026-01-31T14:30"))
}

pub async fn begin(cx: &Context, args: SilenceArgs) -> Result<(), CliError> {
    let SilenceArgs { alarm, duration, from, about, region, comment } = args;
    let (from, for_ms) = (from.map(|from| from.to_string()), u64::try_from(duration.0.as_millis()).unwrap_or(u64::MAX));
    let wanted = NewSilence { alarm, about, region, from, for_ms, comment: comment.unwrap_or_default() };
    let applied: RulesApplied = cx.client()?.command(Method::POST, "/v1/silences", Some(&wanted), TIMEOUT).await?;
    let id = applied.number;
    report(cx, &applied, &format!("silence {id} lasts {duration}; `sensorctl alarms unsilence {id}` ends it"))
}

pub async fn end(cx: &Context, args: UnsilenceArgs) -> Result<(), CliError> {
    let path = format!("/v1/silences/{}", args.id);
    let applied = cx.client()?.command(Method::DELETE, &path, None::<&()>, TIMEOUT).await?;
    report(cx, &applied, &format!("silence {} has ended; what still rings is sent now", args.id))
}

fn report(cx: &Context, applied: &RulesApplied, words: &str) -> Result<(), CliError> {
    say(words);
    if cx.format.is_for_people() {
        Ok(())
    } else {
        output::print(cx.format, applied, std::slice::from_ref(applied), &[])
    }
}
