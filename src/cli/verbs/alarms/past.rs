//! `sensorctl alarms try FILE`: fetches what was measured, and shows when the file's alarms would have rung.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use serde::Serialize;

use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, duration_ms, say, text, value_text};
use crate::print::{output, time};
use crate::verbs::alarms::replay::{Rang, Replay};
use crate::verbs::get::history::{Pages, PastArgs};
use sensorctl_core::alarm::rule::Checked;
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::id::{Channel, NodeId, RegionId};
use sensorctl_core::ledger::document::Document;
use sensorctl_core::reading::{Quality, Reading};
use sensorctl_core::state::entry::Key;
use sensorctl_core::time::Wall;
use sensorctl_shell::api::model::{HistoryRow, Latest};
use sensorctl_shell::api::rfc3339;
use sensorctl_shell::config::{Span, alarms};

const TIMEOUT: Duration = Duration::from_secs(15);
/// The past is looked at in steps of a minute, or of this where it is short.
const FINE: Duration = Duration::from_secs(10);
const COARSE: Duration = Duration::from_secs(60);
/// Up to here it is short.
const SHORT: Duration = Duration::from_secs(6 * 3600);

#[derive(Args)]
pub struct TryArgs {
    /// A file with alarms: the configuration of a gateway, or nothing else
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// How much of the past to try them on
    #[arg(long, value_name = "DURATION", default_value = "7d")]
    last: Span,
}

#[derive(Serialize)]
struct Tried {
    schema: &'static str,
    since: String,
    until: String,
    /// Each time that an alarm would have rung.
    rang: Vec<Row>,
    /// Alarms that the past cannot tell anything of.
    skipped: Vec<String>,
}

/// One time that an alarm would have rung.
#[derive(Serialize)]
struct Row {
    alarm: String,
    about: String,
    region: String,
    from: String,
    /// Absent if it would still ring.
    until: Option<String>,
    rang_ms: u64,
    cause: String,
    /// The value when it began.
    value: Option<f64>,
    sigma: Option<f64>,
    unit: Option<String>,
}

pub async fn run(cx: &Context, args: TryArgs) -> Result<(), CliError> {
    let (rules, fused) = alarms::load(&args.file).map_err(|error| CliError::new(Kind::Config, error.to_string()))?;
    let (gateways, rules): (Vec<_>, Vec<_>) = rules.into_iter().partition(Checked::watches_gateways);
    let skipped: Vec<String> = gateways.iter().map(|rule| rule.rule().name.clone()).collect();
    let client = cx.client()?;
    let fused = match fused {
        Some(fused) => fused,
        None => agreed(&client).await?,
    };
    let now = Timestamp::now();
    let end = wall(now);
    let since = now.checked_sub(args.last.0).map_err(|_| CliError::usage("--last is longer than time itself"))?;
    let step = if args.last.0 <= SHORT { FINE } else { COARSE };
    let every = Some(Span(step).to_string());
    let past = PastArgs { begin: Some(since.into()), until: Some(now), every };
    let mut pages = Pages::new(&client, "**", &past, since);
    let mut regions: BTreeMap<RegionId, Replay<'_>> = BTreeMap::new();
    while let Some(page) = pages.next().await? {
        for row in &page.rows {
            let Some((region, time, key, reading)) = read(row, step, end) else { continue };
            let replay =
                regions.entry(region).or_insert_with_key(|region| Replay::new(&rules, &fused, region.clone(), step));
            replay.put(time, key, reading);
        }
    }
    let mut rang: Vec<(Wall, Row)> = Vec::new();
    for (region, replay) in regions {
        rang.extend(replay.finish(end).into_iter().map(|one| (one.from, row(&region, one, end))));
    }
    rang.sort_by_key(|(from, _)| *from);
    let rang = rang.into_iter().map(|(_, row)| row).collect();
    let tried =
        Tried { schema: "sensorctl/alarms-try/v1", since: rfc3339(wall(since)), until: rfc3339(end), rang, skipped };
    show(cx, &tried, &args.last)?;
    if pages.silent.is_empty() {
        return Ok(());
    }
    say(&format!("missing, because nobody who keeps them answers: readings of {}", pages.silent.join(", ")));
    Err(CliError::silent(Kind::Unreachable))
}

fn show(cx: &Context, tried: &Tried, last: &Span) -> Result<(), CliError> {
    let count = tried.rang.len();
    if count > 0 || !cx.format.is_for_people() {
        output::print(cx.format, tried, &tried.rang, COLUMNS)?;
    }
    if cx.format.is_for_people() {
        let times = match count {
            0 => "nothing would have rung".to_owned(),
            1 => "one alarm would have rung once".to_owned(),
            _ => format!("alarms would have rung {count} times"),
        };
        say(&format!("{times} in the last {last}"));
    }
    for name in &tried.skipped {
        say(&format!("{name:?} is not tried: the history does not say when gateways and regions were lost"));
    }
    Ok(())
}

/// How the cluster fuses, by its newest checkpoint.
async fn agreed(client: &Client) -> Result<Rules, CliError> {
    let latest: Latest = client.get("/v1/checkpoints/latest", TIMEOUT).await?;
    let Some(latest) = latest.checkpoint else { return Ok(Rules::default()) };
    let bytes = client.get_bytes(&format!("/v1/checkpoints/{}", latest.index), TIMEOUT).await?;
    let document = Document::parse(&String::from_utf8_lossy(&bytes))
        .map_err(|error| CliError::because("the newest checkpoint cannot be read", &error))?;
    let params = document.header().fused.as_ref().map(|fused| fused.params.clone()).unwrap_or_default();
    Rules::new(params).map_err(|error| CliError::because("the cluster's fusion rules are refused", &error))
}

/// The last value of a row, as a reading at the end of the time that it sums up.
fn read(row: &HistoryRow, step: Duration, end: Wall) -> Option<(RegionId, Wall, Key, Reading)> {
    let time: Timestamp = row.time.parse().ok()?;
    let time = (wall(time) + step).min(end);
    let quality = match row.quality.as_str() {
        "good" => Quality::Good,
        "uncertain" => Quality::Uncertain,
        _ => Quality::Bad,
    };
    let reading = Reading {
        value: row.last.or(row.value),
        unit: row.unit.clone(),
        sigma: row.sigma,
        quality,
        ..Reading::new(0.0, time)
    };
    let key = Key::new(NodeId::new(&row.node).ok()?, Channel::new(&row.channel).ok()?);
    Some((RegionId::new(&row.region).ok()?, time, key, reading))
}

fn wall(time: Timestamp) -> Wall {
    Wall::from_millis(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

fn row(region: &RegionId, rang: Rang, end: Wall) -> Row {
    let until = rang.until;
    Row {
        alarm: rang.rule,
        about: rang.about.to_string(),
        region: region.to_string(),
        from: rfc3339(rang.from),
        until: until.map(rfc3339),
        rang_ms: until.unwrap_or(end).millis_after(rang.from).max(0) as u64,
        cause: rang.sight.cause.map(|cause| cause.as_str().to_owned()).unwrap_or_default(),
        value: rang.sight.value,
        sigma: rang.sight.sigma,
        unit: rang.sight.unit,
    }
}

const COLUMNS: &[Column<Row>] = &[
    text("from", |row| time::date_time(&row.from)),
    text("for", |row| {
        let time = duration_ms(row.rang_ms);
        if row.until.is_some() { time } else { format!("{time}, and still") }
    }),
    text("alarm", |row| row.alarm.clone()),
    text("about", |row| row.about.clone()),
    text("because", |row| {
        let value = row.value.map(|value| value_text(value, row.sigma));
        let value = value
            .map(|value| format!(" ({value}{})", row.unit.iter().map(|unit| format!(" {unit}")).collect::<String>()));
        format!("{}{}", row.cause, value.unwrap_or_default())
    }),
    output::wide(text("region", |row| row.region.clone())),
];
