//! `sensorctl alarms silence` and `unsilence`.

use std::time::Duration;

use clap::Args;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{self, print_note, print_notes};
use crate::print::time;
use crate::verbs::alarms::list::is_number;
use crate::verbs::selection;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::rules::{NewSilence, RulesApplied};
use sensorctl_config::Span;
use sensorctl_values::spelling::written;

const TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Args)]
pub(super) struct SilenceArgs {
    /// The name of the alarm's rule, '*' for all, or the number of one alarm
    #[arg(value_name = "ALARM")]
    alarm: String,
    /// How long the silence lasts
    #[arg(long = "for", value_name = "DURATION")]
    duration: Span,
    /// When the silence begins: 14:30 or 2026-01-31T14:30. A time of day means today, or tomorrow if the silence would
    /// already be over [default: now]
    #[arg(long, value_name = "TIME", value_parser = check_start)]
    from: Option<String>,
    /// Only alarms about this group, sensor or gateway; `*` stands for any text
    #[arg(long, value_name = "PATTERN")]
    about: Option<String>,
    /// Only alarms about this region, its gateways and its sensors
    #[arg(long, value_name = "REGION")]
    region: Option<String>,
    /// The reason, shown in the list
    #[arg(long, value_name = "TEXT")]
    comment: Option<String>,
}

#[derive(Args)]
pub(super) struct UnsilenceArgs {
    /// The silence's number, as `sensorctl alarms` shows it, or the name of the silenced alarm
    #[arg(value_name = "SILENCE")]
    id: String,
}

/// Checks the start time. Elsewhere a duration means a time in the past, which makes no sense for a silence.
fn check_start(text: &str) -> Result<String, String> {
    let is_duration = text.parse::<Span>().is_ok() || text.parse::<jiff::Span>().is_ok();
    if is_duration || time::moment(text).is_err() {
        return Err(format!("{text:?} is not a time; write 14:30, 2026-01-31 or 2026-01-31T14:30"));
    }
    Ok(text.to_owned())
}

pub(super) async fn begin(cx: &Context, args: SilenceArgs) -> Result<(), CliError> {
    let SilenceArgs { alarm, duration, from, about, region, comment } = args;
    let from = from.and_then(|text| time::start_of_period(&text, duration.0)).map(|from| from.to_string());
    let start = from.as_ref().map(|from| format!(" from {}", time::second(from))).unwrap_or_default();
    let for_ms = u64::try_from(duration.0.as_millis()).unwrap_or(u64::MAX);
    let client = cx.client()?;
    let about = match about {
        Some(text) => Some(subject(&client, text).await?),
        None => None,
    };
    let wanted = NewSilence { alarm, about, region, from, for_ms, comment: comment.unwrap_or_default() };

    let applied = match client.try_command(&endpoints::BEGIN_SILENCE.body(&wanted), TIMEOUT).await {
        // A rule with a numeric name takes precedence.
        Err(error) if error.is(ErrorKind::NotFound) && is_number(&wanted.alarm) => {
            let wanted = for_number(&client, wanted).await?;
            client.command(&endpoints::BEGIN_SILENCE.body(&wanted), TIMEOUT).await?
        }
        outcome => outcome?,
    };

    let id = applied.number;
    report(cx, &applied, &format!("silence {id} lasts {duration}{start}; `sensorctl alarms unsilence {id}` ends it"))
}

/// What `--about` stands for. Wildcards, and the names of gateways and regions, stay as they are.
async fn subject(client: &Client, text: String) -> Result<String, CliError> {
    let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
    if text.contains('*') || status.nodes.iter().any(|node| node.id == text || node.region == text) {
        return Ok(text);
    }
    // A derived value may have a name that is also a part of channels.
    if !client.get(&endpoints::FUSE.with("group", &text), TIMEOUT).await?.estimates.is_empty() {
        return Ok(text);
    }

    let selected = selection::resolve(client, &text, None).await?;
    if selected.room().is_none() && !selection::exists(client, &selected).await.unwrap_or(false) {
        print_note(&format!("warning: nothing is called {text}{}", selection::suggestions(client, &text).await));
    }
    Ok(selected.room().unwrap_or(&selected.pattern).to_owned())
}

/// Narrows a silence to the rule, subject and region of the alarm whose number it has.
async fn for_number(client: &Client, wanted: NewSilence) -> Result<NewSilence, CliError> {
    // As for `acknowledge`, a number without a region is one of the gateway's own region.
    let is_of_own_region = !wanted.alarm.contains(':');
    let list = client.get(&endpoints::ALARMS.with("here", is_of_own_region), TIMEOUT).await?;
    let is_wanted = |id: &str| id == wanted.alarm || id.ends_with(&format!(":{}", wanted.alarm));
    let Some(alarm) = list.alarms.into_iter().find(|alarm| alarm.id.as_deref().is_some_and(is_wanted)) else {
        return Err(CliError::failed(format!("no alarm {} is listed", wanted.alarm)).hint("see `sensorctl alarms`"));
    };

    let about = alarm.about;
    let is_about_member = about.gateway.is_some() || about.other_region.is_some();
    // The alarm of a group's member names both. Silencing the group would hide its other members.
    let subject = about.sensor.or(about.group).or(about.gateway).or(about.other_region);
    let subject = subject.map(|subject| written(&subject).into_owned());

    // Beside a pattern, the reporter's region would not cover a gateway or region that is elsewhere.
    let has_pattern = wanted.about.is_some() && wanted.about != subject;
    let reporter = if is_about_member && has_pattern { None } else { Some(alarm.region) };
    Ok(NewSilence { alarm: alarm.name, about: wanted.about.or(subject), region: wanted.region.or(reporter), ..wanted })
}

pub(super) async fn end(cx: &Context, args: UnsilenceArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let ids: Vec<u64> = match args.id.parse() {
        Ok(id) => vec![id],
        Err(_) => {
            let list = client.get(&endpoints::ALARMS.with("here", true), TIMEOUT).await?;
            list.silences.iter().filter(|silence| silence.alarm == args.id).map(|silence| silence.id).collect()
        }
    };

    let mut last = None;
    for id in &ids {
        last = Some(client.command(&endpoints::END_SILENCE.at(id), TIMEOUT).await?);
    }
    let Some(last) = last else {
        let why = format!("there is no silence of {:?}", args.id);
        return Err(CliError::usage(why).hint("`sensorctl alarms` lists them"));
    };

    let lines: Vec<String> =
        ids.iter().map(|id| format!("silence {id} has ended; alarms that still fire are sent now")).collect();
    report(cx, &last, &lines.join("\n"))
}

fn report(cx: &Context, applied: &RulesApplied, words: &str) -> Result<(), CliError> {
    print_note(words);
    print_notes(&applied.warnings);
    if cx.format.is_for_people() {
        Ok(())
    } else {
        output::print(cx.format, applied, std::slice::from_ref(applied), &[])
    }
}
