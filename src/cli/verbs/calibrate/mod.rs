//! `sensorctl calibrate`: fits a calibration record for each sensor of a group, from a period of the history.

mod changes;
mod report;
mod series;

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use jiff::Timestamp;
use serde_json::{Map, Value, json};

use crate::client::Client;
use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::print::time;
use crate::verbs::calibrate::report::{Errors, Report, SensorRow};
use crate::verbs::calibrate::series::{Period, Series, between};
use crate::verbs::fuse::subject::is_automatic;
use crate::verbs::{rules, selection};
use sensorctl_api::calibrations::CalibrationRow;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::{EstimateKind, EstimateStatus};
use sensorctl_api::model::{EstimateRow, Estimates};
use sensorctl_config::Span;
use sensorctl_fusion::calibration::fit::{Fitted, Model, Table, fit};
use sensorctl_fusion::calibration::{KEYS, PEERS, REFERENCE, Record, date};
use sensorctl_fusion::kind::{Kind, Measure};
use sensorctl_fusion::params::SensorRule;
use sensorctl_fusion::rejection::Rejection;
use sensorctl_fusion::units::Conversion;

pub(super) use crate::verbs::calibrate::changes::{follow_rename, note_record};
pub(crate) use crate::verbs::calibrate::report::describe;

const TIMEOUT: Duration = Duration::from_secs(30);
/// Candidate span lengths in seconds. The default is the longest that fits `SPANS_MIN` times into the period.
const SPANS_S: [i64; 5] = [3600, 600, 60, 10, 1];
const SPANS_MIN: i64 = 200;
/// Maximum length of a record's origin, in characters.
const ORIGIN_MAX: usize = 100;

#[derive(Args)]
pub struct CalibrateArgs {
    /// The name of a [[fusion.group]], or a channel that several gateways have. Its sensors must have been in one place.
    /// With --moved or --replaced: a sensor, as NODE:CHANNEL or a pattern
    group: String,
    /// The reference instrument, as CHANNEL or NODE:CHANNEL [default: the mean of the group, which cannot correct a shared error]
    #[arg(long, value_name = "CHANNEL", add = ArgValueCompleter::new(complete::channels))]
    against: Option<String>,
    /// Use readings since this time: 2d, yesterday, 14:30, or a date
    #[arg(long, value_name = "TIME", value_parser = time::moment, default_value = "2d")]
    since: Timestamp,
    /// End of the period [default: now]
    #[arg(long, value_name = "TIME", value_parser = time::moment)]
    until: Option<Timestamp>,
    /// Compare the means of each 1m, 10m or 1h [default: 10m for two days]
    #[arg(long, value_name = "DURATION")]
    every: Option<Span>,
    /// Calibrate only this quantity of the group
    #[arg(long)]
    quantity: Option<String>,
    /// Calibrate only the sensors of this region
    #[arg(long)]
    region: Option<String>,
    /// Only show the fit, and print the records as tables for a file of rules
    #[arg(long)]
    dry_run: bool,
    /// The time from which the records apply, or at which the sensor was replaced [default: now]
    #[arg(long, value_name = "TIME", value_parser = past_moment)]
    from: Option<Timestamp>,
    /// Accept the sensor's new position: clear its fault mark and learn a new baseline. Its record stays
    #[arg(long, conflicts_with_all = FIT_FLAGS, conflicts_with_all = ["replaced", "from"])]
    moved: bool,
    /// Declare the sensor replaced: clear its fault mark, end its record, and learn a new baseline
    #[arg(long, conflicts_with_all = FIT_FLAGS)]
    replaced: bool,
}

const FIT_FLAGS: [&str; 7] = ["against", "since", "until", "every", "quantity", "region", "dry_run"];

/// A reference instrument with its values.
struct Reference {
    name: String,
    series: Series,
}

pub(crate) async fn run(cx: &Context, args: CalibrateArgs) -> Result<(), CliError> {
    if args.moved || args.replaced {
        return changes::declare(cx, &args).await;
    }

    let client = cx.client()?;
    let period = period(&args)?;
    let current = groups(&client, &args).await?;

    let mut groups = current.estimates.clone();
    let mut reference = None;
    if let Some(pattern) = &args.against {
        let is_angle = groups.iter().all(|group| group.kind == EstimateKind::Direction);
        let mut found = read_reference(&client, &period, pattern, is_angle).await?;
        groups = vec![group_matching_reference(groups, &found)?];
        if groups[0].kind == EstimateKind::Direction && !is_angle {
            found = read_reference(&client, &period, pattern, true).await?;
        }
        reference = Some(found);
    } else if let Some(group) = groups.iter().find(|group| group.reference) {
        let name = group.from.as_ref().map_or("CHANNEL".to_owned(), |from| format!("{}:{}", from.node, from.channel));
        let why = format!("{} has a reference instrument", args.group);
        return Err(CliError::usage(why).hint(format!("add --against {name}")));
    }

    let before = client.get(&endpoints::CALIBRATIONS, TIMEOUT).await?;
    let mut report = Report {
        schema: "sensorctl/calibrate/v1",
        since: period.since.to_string(),
        until: period.until.to_string(),
        every_ms: period.every_ms,
        against: reference.as_ref().map(|reference| reference.name.clone()),
        sensors: Vec::new(),
        mean: None,
    };
    for group in &groups {
        let sensors = read_sensors(&client, period, group, report.against.as_ref()).await?;
        fit_group(&mut report, group, &sensors, reference.as_ref(), &before.calibrations);
    }
    set_dates(&mut report, &current, &before.calibrations, args.from);
    report.print(cx.format)?;

    let tables: Vec<SensorRule> = report.sensors.into_iter().filter_map(|row| row.record).collect();
    if tables.is_empty() {
        let hint = "use --since and --until to choose a period when all sensors measured side by side; if they \
                    report rarely, add --every 1h";
        return Err(CliError::failed("no sensor could be calibrated").hint(hint));
    }
    if args.dry_run {
        return print_tables(cx, &tables);
    }

    rules::set_sensor_keys(&client, tables.iter().map(|table| record_keys(&table.sensors, &json!(table)))).await?;
    if cx.format.is_for_people() {
        if args.from.is_none() {
            print_note("the calibration applies from now on; use --from to correct earlier readings too");
        }
        print_note("after moving the sensors to their places, run `sensorctl calibrate PATTERN --moved`");
    }
    Ok(())
}

/// The values of a group's sensors by name, except those of the reference.
async fn read_sensors(
    client: &Client,
    period: Period,
    group: &EstimateRow,
    reference: Option<&String>,
) -> Result<BTreeMap<String, Series>, CliError> {
    let mut sensors = BTreeMap::new();
    let names = group.contributions.iter().map(|part| format!("{}:{}", part.node, part.channel));
    for name in names.filter(|name| Some(name) != reference) {
        // Ignore the readings of an earlier sensor with the same name.
        let since = changes::replaced_at(client, &name).await?.map_or(period.since, |at| at.max(period.since));
        let series = if since < period.until {
            Period { since, ..period }.read(client, &name, group.kind == EstimateKind::Direction).await?.remove(&name)
        } else {
            None
        };
        sensors.insert(name, series.unwrap_or_else(|| Series { unit: group.unit.clone(), ..Series::default() }));
    }
    Ok(sensors)
}

/// The records as `[[fusion.sensor]]` tables, for those who keep their rules in files.
fn print_tables(cx: &Context, tables: &[SensorRule]) -> Result<(), CliError> {
    if cx.format.is_for_people() {
        let file = BTreeMap::from([("fusion", BTreeMap::from([("sensor", tables)]))]);
        writeln!(std::io::stdout().lock(), "\n{}", toml::to_string(&file).expect("rules are TOML"))?;
        print_note("nothing was changed");
    }
    Ok(())
}

/// All keys of a calibration record. Absent keys are null, so that they clear the values of an earlier record.
fn record_keys(sensor: &str, record: &Value) -> Map<String, Value> {
    let keys = KEYS.into_iter().map(|key| (key.to_owned(), record[key].clone()));
    keys.chain([("sensors".to_owned(), sensor.into())]).collect()
}

fn date_text(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Sets when the records take effect. Without `from` that is each sensor's current reading, so the past is unchanged.
fn set_dates(report: &mut Report, current: &Estimates, before: &[CalibrationRow], from: Option<Timestamp>) {
    let now = current.time.timestamp().unwrap_or_else(Timestamp::now);
    for rule in report.sensors.iter_mut().filter_map(|row| row.record.as_mut()) {
        let is_match = |node: &str, channel: &str| rule.sensors.split_once(':') == Some((node, channel));
        let part = current.estimates.iter().flat_map(|group| &group.contributions).find(|part| {
            is_match(&part.node, &part.channel)
                && part.reason.as_deref().map(Rejection::parse) != Some(Rejection::Stale)
        });
        let read = part.and_then(|part| now.checked_sub(Duration::from_millis(part.age_ms)).ok()).unwrap_or(now);

        let last = before.iter().find(|row| is_match(&row.node, &row.channel));
        let last = last.and_then(|row| date::parse(row.date.as_deref()?));
        let last = last.and_then(|at| Timestamp::from_millisecond(at.as_millis() as i64).ok()).unwrap_or_default();
        if from.is_some_and(|from| from < last) {
            print_note(&format!(
                "{} has a record from {}; the new one holds only until then",
                rule.sensors,
                date_text(last)
            ));
        }
        rule.date = Some(date_text(from.unwrap_or(read.max(last))));
    }
}

/// Why `--from` is refused.
#[derive(Debug, thiserror::Error)]
enum PastTimeError {
    #[error(transparent)]
    Malformed(#[from] time::ParseTimeError),
    #[error("it must be between 1970 and now")]
    OutOfRange,
}

/// Reads `--from`.
fn past_moment(text: &str) -> Result<Timestamp, PastTimeError> {
    let time = time::moment(text)?;
    let is_past = (Timestamp::UNIX_EPOCH..=Timestamp::now()).contains(&time);
    if is_past { Ok(time) } else { Err(PastTimeError::OutOfRange) }
}

/// A note on what the fit excluded.
fn note(fitted: &Fitted) -> Option<String> {
    let model = match fitted.model {
        Model::Unchanged => Some("no correction is better than its raw values".to_owned()),
        Model::Offset => Some("offset only: the data show no significant gain error".to_owned()),
        Model::Gain => None,
    };
    let outliers = (fitted.outliers > 0).then(|| format!("outliers left out: {}", fitted.outliers));
    model.into_iter().chain(outliers).reduce(|a, b| format!("{a}; {b}"))
}

fn period(args: &CalibrateArgs) -> Result<Period, CliError> {
    let since = args.since;
    let until = args.until.unwrap_or_else(Timestamp::now);
    let length_s = until.as_second() - since.as_second();
    let usual_s = SPANS_S.into_iter().find(|span| span * SPANS_MIN <= length_s).unwrap_or(1);
    let every_ms = args.every.map_or(usual_s * 1000, |every| i64::try_from(every.0.as_millis()).unwrap_or(i64::MAX));

    if until <= since {
        return Err(CliError::usage("the period ends before it begins").hint("write --since 2d"));
    }
    if every_ms == 0 {
        return Err(CliError::usage("--every is shorter than a millisecond").hint("write --every 10m"));
    }
    Ok(Period { since, until, every_ms })
}

/// The selected estimates, one per quantity and region, with their sensors.
async fn groups(client: &Client, args: &CalibrateArgs) -> Result<Estimates, CliError> {
    let explained = endpoints::FUSE.with("explain", true).with_some("region", args.region.as_ref());
    let of_group = |group: &str| explained.clone().with("group", group).with_some("quantity", args.quantity.as_ref());

    // The argument is tried as the name of a group, then as a channel, then as the label of a room.
    let mut answer = client.get(&of_group(&args.group), TIMEOUT).await?;
    answer.estimates.retain(|row| !is_automatic(row));
    if answer.estimates.is_empty() {
        answer = client.get(&explained.clone().with("quantity", &args.group), TIMEOUT).await?;
        answer.estimates.retain(is_automatic);
    }
    if answer.estimates.is_empty()
        && let Some(room) = selection::room(client, &args.group).await?
    {
        answer = client.get(&of_group(&room), TIMEOUT).await?;
    }

    let found = &mut answer.estimates;
    if found.is_empty() {
        let is_filtered = args.quantity.is_some() || args.region.is_some();
        let filter = if is_filtered { " with the given --quantity or --region" } else { "" };
        let why = format!("found no group or channel {}{filter}", args.group);
        return Err(CliError::failed(why).hint("`sensorctl fuse` lists the groups with their quantities and regions"));
    }

    found.retain(|row| {
        row.region.is_some()
            && row.derived.is_none()
            && matches!(row.kind, EstimateKind::Amount | EstimateKind::Direction)
    });
    if found.is_empty() {
        let why = format!("{} is a derived value, or has only states, counters and alarms", args.group);
        return Err(
            CliError::failed(why).hint("choose a group of measured values, such as temperatures or wind directions")
        );
    }
    if found.iter().any(|row| row.contributions.is_empty()) {
        let why = format!("{} has too many sensors to list", args.group);
        return Err(CliError::failed(why).hint("calibrate them in smaller groups"));
    }
    Ok(answer)
}

async fn read_reference(
    client: &Client,
    period: &Period,
    pattern: &str,
    is_angle: bool,
) -> Result<Reference, CliError> {
    let selected = selection::resolve(client, pattern, Some(period.since)).await?;
    let mut found = period.read(client, &selected.pattern, is_angle).await?;
    let Some((name, series)) = found.pop_first() else {
        let why = format!("the reference {pattern} has no good reading in that time");
        return Err(CliError::failed(why)
            .hint(format!("`sensorctl get {pattern} --since 30d --every 1d` shows on which days it has readings")));
    };
    match found.keys().next() {
        Some(other) => Err(CliError::usage(format!("{pattern} matches both {name} and {other}"))
            .hint(format!("write --against {name}"))),
        None => Ok(Reference { name, series }),
    }
}

/// The group that measures the same quantity as the reference.
fn group_matching_reference(mut groups: Vec<EstimateRow>, reference: &Reference) -> Result<EstimateRow, CliError> {
    let unit = reference.series.unit.as_deref();
    groups.retain(|group| between(group.unit.as_deref(), unit).is_some());

    let has_its_name = |group: &EstimateRow| last_part(&group.quantity) == last_part(&reference.name);
    if groups.iter().any(has_its_name) {
        groups.retain(has_its_name);
    }

    match groups.len() {
        1 => Ok(groups.remove(0)),
        0 => {
            let why = format!(
                "{} measures in {}, and no sensor of the group does",
                reference.name,
                unit.unwrap_or("no unit")
            );
            Err(CliError::failed(why).hint("choose a reference of the same quantity, with a unit that converts"))
        }
        _ => {
            Err(CliError::usage("the reference fits several quantities or regions").hint("add --quantity or --region"))
        }
    }
}

fn last_part(name: &str) -> Option<&str> {
    name.rsplit([':', '/']).next()
}

/// Fits a group's sensors in the group's unit, and reports each in its own unit.
fn fit_group(
    report: &mut Report,
    group: &EstimateRow,
    sensors: &BTreeMap<String, Series>,
    reference: Option<&Reference>,
    before: &[CalibrationRow],
) {
    let unit = group.unit.as_deref();
    let spans: BTreeSet<i64> = sensors.values().flat_map(|series| series.values.keys().copied()).collect();
    let column = |series: &Series| {
        conversions(series, unit).map_or(vec![None; spans.len()], |(to, _)| series.column(&spans, to))
    };

    // A reference may have a correction of its own, from its certificate.
    let truth = reference.map(|Reference { name, series }| {
        let record = current_record(before, name, series, unit);
        column(series)
            .into_iter()
            .map(|value| value.map(|x| record.map_or(x, |record| record.correct(x))))
            .collect::<Vec<_>>()
    });
    // Corrected values share the error of the reference too.
    let reference_sigma =
        reference.and_then(|Reference { series, .. }| Some(conversions(series, unit)?.0.sigma(series.sigma?)));

    let is_contradictory = reference.is_none() && group.status == EstimateStatus::Inconsistent;
    if is_contradictory {
        print_note(&format!(
            "the sensors of {} contradict each other: their mean may be wrong. Check it with --against",
            group.group
        ));
    }
    let group_sigma = if is_contradictory { group.sigma } else { None };

    let fitted = fit(&Table {
        sensors: &sensors.values().map(column).collect::<Vec<_>>(),
        records: &sensors.iter().map(|(name, series)| current_record(before, name, series, unit)).collect::<Vec<_>>(),
        reference: truth.as_deref(),
        unit,
        turn: if group.kind == EstimateKind::Direction { Measure::of(Some(Kind::Direction), unit).turn } else { None },
    });
    report.mean =
        fitted.mean.map(|mean| Errors { raw: mean.raw, cross_validated: mean.corrected, unit: group.unit.clone() });

    let origin = reference
        .map_or_else(|| format!("{PEERS}{}", group.group), |reference| format!("{REFERENCE}{}", reference.name));
    let origin: String = origin.chars().take(ORIGIN_MAX).collect();
    for ((name, series), fitted) in sensors.iter().zip(fitted.sensors) {
        let mut row = SensorRow {
            sensor: name.clone(),
            unit: series.unit.clone(),
            spans: None,
            record: None,
            errors: None,
            note: None,
        };
        match (conversions(series, unit), fitted) {
            (None, _) => row.note = Some("its unit does not convert to that of the group".to_owned()),
            (_, Err(why)) => row.note = Some(why.to_string()),
            (Some((to_group, to_own)), Ok(fitted @ Fitted { record, rows, errors, .. })) => {
                row.note = note(&fitted);
                let shared_sigma =
                    record.shared_sigma.map(|sigma| sigma.hypot(reference_sigma.unwrap_or(0.0))).or(group_sigma);
                let rule = rounded(Record { shared_sigma, ..record }.converted(to_own, to_group)).to_rule(name.clone());
                row.record = Some(SensorRule { origin: Some(origin.clone()), ..rule });
                row.errors = Some(Errors {
                    raw: to_own.sigma(errors.raw),
                    cross_validated: to_own.sigma(errors.corrected),
                    unit: series.unit.clone(),
                });
                row.spans = Some(rows);
            }
        }
        report.sensors.push(row);
    }
}

/// The conversions from a sensor's unit to the group's `unit`, and back.
fn conversions(series: &Series, unit: Option<&str>) -> Option<(Conversion, Conversion)> {
    between(series.unit.as_deref(), unit).zip(between(unit, series.unit.as_deref()))
}

/// The calibration record that a sensor has now, in the group's `unit`.
fn current_record(records: &[CalibrationRow], name: &str, series: &Series, unit: Option<&str>) -> Option<Record> {
    let row = records.iter().find(|row| format!("{}:{}", row.node, row.channel) == name)?;
    let CalibrationRow { offset, gain, scatter, shared_sigma, range, .. } = *row;
    let (forward, back) = conversions(series, unit)?;
    Some(Record { offset, gain, scatter, shared_sigma, range }.converted(forward, back))
}

/// Drops insignificant digits. The offset compensates for the rounding of the gain.
fn rounded(record: Record) -> Record {
    let gain = digits(record.gain, 5);
    let middle = record.range.map_or(0.0, |[low, high]| (low + high) / 2.0);
    Record {
        offset: digits(record.offset + (record.gain - gain) * middle, 5),
        gain,
        scatter: record.scatter.map(|sigma| digits(sigma, 2)),
        shared_sigma: record.shared_sigma.map(|sigma| digits(sigma, 2)),
        range: record.range.map(|range| range.map(|end| digits(end, 6))),
    }
}

/// Rounds to so many significant digits.
fn digits(value: f64, count: usize) -> f64 {
    format!("{value:.*e}", count - 1).parse().unwrap_or(value)
}
