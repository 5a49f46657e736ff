//! `sensorctl alarms try FILE`: fetches the history and shows when the file's alarms would have fired.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use serde::Serialize;

use crate::client::Client;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, duration_ms, print_note, text, value_text};
use crate::print::{output, time};
use crate::verbs::alarms::replay::{Firing, Trial};
use crate::verbs::alarms::survey::{MINUTE, Survey, joined};
use crate::verbs::checkpoint::RuleSets;
use crate::verbs::get::history::{Pages, PastArgs};
use sensorctl_core::alarm::rule::{Checked, When};
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::id::RegionId;
use sensorctl_core::ledger::body::Body;
use sensorctl_core::ledger::document::Document;
use sensorctl_core::reading::Reading;
use sensorctl_core::state::entry::Key;
use sensorctl_core::time::Wall;
use sensorctl_shell::api::endpoints;
use sensorctl_shell::api::rfc3339;
use sensorctl_shell::config::{self, Span, load};
use sensorctl_shell::history::Record;

const TIMEOUT: Duration = Duration::from_secs(15);
/// Step length when replaying individual readings: the leader's live evaluation interval.
const FINE: Duration = Duration::from_secs(1);

#[derive(Args)]
pub(super) struct TryArgs {
    /// A gateway's configuration, or a file with only alarms
    #[arg(value_name = "FILE")]
    file: PathBuf,
    /// How much history to try them on
    #[arg(long = "since", alias = "last", value_name = "DURATION", default_value = "7d")]
    last: Span,
}

#[derive(Serialize)]
struct BacktestReport {
    schema: &'static str,
    since: String,
    until: String,
    /// Each time that an alarm would have fired.
    rang: Vec<Row>,
    /// Alarms that cannot be evaluated from the history.
    skipped: Vec<String>,
    /// Alarms that match no sensor with readings.
    unmatched: Vec<String>,
}

/// One time that an alarm would have fired.
#[derive(Serialize)]
struct Row {
    alarm: String,
    about: String,
    region: String,
    from: String,
    /// Absent if it would still be firing.
    until: Option<String>,
    rang_ms: u64,
    cause: String,
    /// The value when the alarm began.
    value: Option<f64>,
    sigma: Option<f64>,
    unit: Option<String>,
}

pub(super) async fn run(cx: &Context, args: TryArgs) -> Result<(), CliError> {
    if config::rules::load(&args.file).is_ok_and(|file| file.tables.iter().any(|table| !table.regions.is_empty())) {
        let hint = "try a copy without `regions`; `-o wide` shows in which region each alarm would have rung";
        return Err(CliError::new(Kind::Config, "rules with `regions` cannot be tried against the history").hint(hint));
    }
    let (rules, fused) = load::alarms(&args.file).map_err(|error| CliError::new(Kind::Config, error.to_string()))?;
    let (gateways, rules): (Vec<_>, Vec<_>) = rules.into_iter().partition(Checked::watches_gateways);
    let skipped: Vec<String> = gateways.iter().map(|rule| rule.rule().name.clone()).collect();
    let client = cx.client()?;
    // With several regions, a group that is missing from one region raises no alarm there.
    let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
    let is_flat = status.regions.len() < 2;
    let rules: Vec<Checked> =
        rules.into_iter().map(|rule| if is_flat { rule } else { rule.among_regions(|_| false) }).collect();
    let fused = match fused {
        Some(fused) => fused,
        None => agreed(&client).await?,
    };
    let now = Timestamp::now();
    let end = wall(now);
    let since = now.checked_sub(args.last.0).map_err(|_| CliError::usage("--since is too long"))?;
    let mut past = Past {
        client: &client,
        rules: &rules,
        fused: &fused,
        end,
        newest: newest_readings(&client).await.unwrap_or_default(),
        silent: BTreeSet::new(),
        matched: BTreeSet::new(),
    };
    let regions = past.replay(wall(since)).await?;
    let mut rang: Vec<(Wall, Row)> = Vec::new();
    for (region, replay) in regions {
        rang.extend(replay.finish(end).into_iter().map(|one| (one.from, row(&region, one, end))));
    }
    rang.sort_by_key(|(from, _)| *from);
    let rang = rang.into_iter().map(|(_, row)| row).collect();
    let unmatched = rules.iter().enumerate().filter(|(at, _)| !past.matched.contains(at));
    let unmatched = unmatched.map(|(_, rule)| rule.rule().name.clone()).collect();
    let tried = BacktestReport {
        schema: "sensorctl/alarms-try/v1",
        since: rfc3339(wall(since)),
        until: rfc3339(end),
        rang,
        skipped,
        unmatched,
    };
    show(cx, &tried, &args.last)?;
    if past.silent.is_empty() {
        return Ok(());
    }
    print_note(&format!("missing from the history: readings of {}", Vec::from_iter(past.silent).join(", ")));
    Err(CliError::silent(Kind::Unreachable))
}

/// The history of the sensors that some rules watch.
struct Past<'a> {
    client: &'a Client,
    rules: &'a [Checked],
    fused: &'a Rules,
    end: Wall,
    newest: BTreeMap<Sensor, Reading>,
    /// Gateways whose readings could not be fetched.
    silent: BTreeSet<String>,
    /// Indices of the rules that match some reading.
    matched: BTreeSet<usize>,
}

impl<'a> Past<'a> {
    /// Evaluates the rules on minute rollups, and on single readings where those matter.
    async fn replay(&mut self, since: Wall) -> Result<BTreeMap<RegionId, Trial<'a>>, CliError> {
        let rules = self.rules;
        let fused = self.fused;
        let end = self.end;
        let mut periods = Vec::new();
        let mut from = since;
        for fine in self.fine_periods(since).await? {
            let fine = fine.start.max(since)..fine.end.min(end);
            periods.extend([(from..fine.start, MINUTE), (fine.clone(), FINE)]);
            from = fine.end;
        }
        periods.push((from..end, MINUTE));
        let mut regions: BTreeMap<RegionId, Trial<'a>> = BTreeMap::new();
        for (period, step) in periods.into_iter().filter(|(period, _)| !period.is_empty()) {
            regions.values_mut().for_each(|replay| replay.change_step(period.start, step));
            self.fetch(period, step == MINUTE, |record| {
                let replay = regions
                    .entry(record.region.clone())
                    .or_insert_with_key(|it| Trial::new(rules, fused, it.clone(), step));
                replay.put(record);
            })
            .await?;
        }
        Ok(regions)
    }

    async fn fine_periods(&mut self, since: Wall) -> Result<Vec<Range<Wall>>, CliError> {
        let rules = self.rules;
        let fused = self.fused;
        let all = since..self.end;
        // A minute's rollup hides gaps within it.
        let is_short = |time: Duration| time < 2 * MINUTE;
        let has_short_silence =
            rules.iter().any(|rule| rule.rule().when == Some(When::Silent) && is_short(rule.delay()));
        if has_short_silence || is_short(Duration::from_millis(fused.params().ttl_ms)) {
            return Ok(vec![all]);
        }
        let mut surveys: BTreeMap<RegionId, Survey<'_>> = BTreeMap::new();
        self.fetch(all, true, |record| {
            let survey = surveys
                .entry(record.region.clone())
                .or_insert_with_key(|region| Survey::new(rules, fused, region.clone()));
            let (key, last) = record.to_entry();
            survey.put(key, last, record.extremes);
        })
        .await?;
        Ok(joined(surveys.into_values().flat_map(Survey::finish).collect()))
    }

    /// Fetches a period's readings that the rules watch, in time order.
    async fn fetch(
        &mut self,
        period: Range<Wall>,
        by_minutes: bool,
        mut take: impl FnMut(Record),
    ) -> Result<(), CliError> {
        let time = |wall: Wall| Timestamp::from_millisecond(wall.as_millis() as i64).unwrap_or_default();
        let every = by_minutes.then(|| Span(MINUTE).to_string());
        let past = PastArgs { begin: Some(time(period.start).into()), until: Some(time(period.end)), every };
        let patterns: BTreeSet<Option<&str>> = self.rules.iter().map(|rule| rule.rule().sensor.as_deref()).collect();
        let only = if patterns.len() == 1 { patterns.first().copied().flatten() } else { None };
        let pattern = only.unwrap_or("**");
        let mut pages = Pages::new(self.client, pattern, &past, time(period.start));
        while let Some(page) = pages.next().await? {
            for mut record in page.rows.into_iter().filter_map(Record::of) {
                // A minute's last value takes effect at the minute's end.
                let start = record.reading.time;
                record.reading =
                    record.last_at(if record.is_summary { (start + MINUTE).min(period.end) } else { start });
                record.complete(&self.newest);
                let key = Key::new(record.sensor.node.clone(), record.sensor.channel.clone());
                let watching =
                    (0..self.rules.len()).filter(|at| self.rules[*at].watches_sensor(&record.region, &key, self.fused));
                let watching: Vec<usize> = watching.collect();
                if !watching.is_empty() {
                    self.matched.extend(watching);
                    take(record);
                }
            }
        }
        self.silent.extend(pages.silent);
        Ok(())
    }
}

fn show(cx: &Context, tried: &BacktestReport, last: &Span) -> Result<(), CliError> {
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
        print_note(&format!("{times} in the last {last}"));
    }
    for name in &tried.unmatched {
        print_note(&format!("{name:?} matches no sensor that has readings in that time"));
    }
    for name in &tried.skipped {
        print_note(&format!("{name:?} is not tried: the history does not say when gateways and regions were lost"));
    }
    Ok(())
}

/// The fusion rules of the newest checkpoint.
async fn agreed(client: &Client) -> Result<Rules, CliError> {
    let latest = client.get(&endpoints::LATEST_CHECKPOINT, TIMEOUT).await?;
    let Some(latest) = latest.checkpoint else { return Ok(Rules::default()) };
    let bytes = client.get_bytes(&endpoints::CHECKPOINT.at(latest.index), TIMEOUT).await?;
    let document = Document::parse(&String::from_utf8_lossy(&bytes))
        .map_err(|error| CliError::because("the newest checkpoint cannot be read", &error))?;
    let set = RuleSets::default().of(client, &document).await?;
    let fused = document.estimates_with(set.as_deref(), |_| true);
    let fused = fused.map_err(|why| CliError::failed(format!("the newest checkpoint cannot be used: {why}")))?;
    Rules::new(fused.unwrap_or_default().params)
        .map_err(|error| CliError::because("the cluster's fusion rules are refused", &error))
}

/// The readings of the newest checkpoint, if the gateway has them.
async fn newest_readings(client: &Client) -> Option<BTreeMap<Sensor, Reading>> {
    let latest = client.get(&endpoints::LATEST_CHECKPOINT, TIMEOUT).await.ok()?;
    let text = client.get_bytes(&endpoints::CHECKPOINT_BODY.at(latest.checkpoint?.index), TIMEOUT).await.ok()?;
    let entries = Body::of_text(&text).entries().ok()?.into_iter();
    Some(
        entries.filter_map(|it| Some((Sensor { node: it.origin, channel: it.channel }, it.value.reading()?))).collect(),
    )
}

fn wall(time: Timestamp) -> Wall {
    Wall::from_millis(u64::try_from(time.as_millisecond()).unwrap_or(0))
}

fn row(region: &RegionId, rang: Firing, end: Wall) -> Row {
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
