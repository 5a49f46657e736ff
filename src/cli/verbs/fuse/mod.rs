//! `sensorctl fuse`: one value from many sensors, its uncertainty, and which sensors were rejected.

pub(crate) mod all_regions;
mod diagnosis;
pub mod history;
pub(super) mod subject;

use std::io::{Write as _, stdout};
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use schemars::JsonSchema;
use serde::Serialize;

use crate::client::Client;
use crate::client::event_stream::{Event, EventStream};
use crate::complete;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{
    Column, Format, duration_ms, json_line, number, or_dash, range_text, text, two_digits, value_text, wide,
};
use crate::print::{fields, flat, output, wrap};
use crate::verbs::checkpoint::notes::{print_exceptions, print_origin};
use crate::verbs::fuse::history::BandArgs;
use crate::verbs::fuse::subject::{Subject, is_automatic, is_single, replace_rejected};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::{Derivation, EstimateKind, EstimateStatus};
use sensorctl_api::model::{ContributionRow, EstimateRow, Estimates};
use sensorctl_api::text::{and_more, first_few};
use sensorctl_fusion::rejection::Rejection;
use sensorctl_values::spelling::encode;
use sensorctl_values::vec_map::VecSet;

const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Args)]
pub struct FuseArgs {
    /// A room, or what is measured: a channel, the last part of one, or a pattern; for instance lobby/temp, temp or 'lobby/*'
    #[arg(add = ArgValueCompleter::new(complete::channels))]
    quantity: Option<String>,
    /// Use only the sensors of this region
    #[arg(long)]
    region: Option<String>,
    /// Show only this room: the name or label of a [[fusion.group]], or a region for sensors without one
    #[arg(long = "room", value_name = "ROOM")]
    group: Option<String>,
    /// List every sensor with its weight and baseline, and why it was rejected
    #[arg(long)]
    explain: bool,
    /// Show the estimates of this checkpoint: its index in the region, `top:INDEX` for a global one, or its hash
    #[arg(long, value_name = "INDEX")]
    at: Option<String>,
    /// Print an estimate whenever it changes
    #[arg(short, long, conflicts_with_all = ["at", "explain"])]
    watch: bool,
    #[command(flatten)]
    past: BandArgs,
}

pub async fn run(cx: &Context, args: FuseArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let subject = Subject { quantity: args.quantity.clone(), group: args.group.clone() };
    if args.watch || args.past.since.is_some() {
        let query = query(&args, &subject.resolve(&client).await?);
        return match args.past.since {
            Some(since) => history::run(cx.format, &client, &query, since, &args.past).await,
            None => watch(cx, &client, &query).await,
        };
    }

    let mut estimates = fetch(&client, &args, &subject).await?;
    let contradicts = all_regions::has_contradiction(&estimates.estimates);
    if cx.format.is_for_people() {
        remove_repeated(&mut estimates.estimates);
        all_regions::drop_verdicts(&mut estimates.estimates);
        estimates.estimates.sort_by_key(is_automatic);
    }
    if args.explain && args.at.is_none() {
        diagnosis::add(&client, &mut estimates).await;
    }

    if cx.format.is_for_people() && args.explain {
        explained(&estimates)?
    } else {
        print(cx, &args, &estimates)?
    }
    if let Some(checkpoint) = &estimates.checkpoint {
        if cx.format.is_for_people() {
            print_origin(checkpoint);
        }
        print_exceptions(checkpoint);
    }

    if cx.format != Format::Json && !estimates.unreachable.is_empty() {
        output::print_note(&format!(
            "these gateways are unreachable: {}",
            first_few(&estimates.unreachable, LISTED_MAX)
        ));
    }
    if !estimates.silent.is_empty() {
        let regions = estimates.silent.join(", ");
        return Err(CliError::unreachable(format!(
            "missing, because no gateway answers there: estimates of {regions}"
        )));
    }

    let explains_absence = cx.format.is_for_people() && estimates.estimates.is_empty();
    if explains_absence && let Some(at) = &args.at {
        output::print_note(&format!(
            "no estimate of checkpoint {at} matches; a checkpoint has none for a single sensor outside any group, and a \
             global one only has groups that span regions"
        ));
    } else if explains_absence {
        let hint = subject.suggestions(&client).await;
        output::print_note(&format!(
            "no sensors match{}",
            hint.as_deref().unwrap_or("; `sensorctl get` lists all readings")
        ));
    } else if cx.format.is_for_people() {
        hint(&estimates.estimates, args.explain);
    }

    if contradicts { Err(CliError::silent(Kind::Unhealthy)) } else { Ok(()) }
}

/// The estimates that the arguments select. A single sensor that a room rejects is replaced by that room.
async fn fetch(client: &Client, args: &FuseArgs, subject: &Subject) -> Result<Estimates, CliError> {
    let call = |subject: &Subject| endpoints::FUSE.with_encoded(&query(args, subject));
    let mut estimates = client.get(&call(subject), TIMEOUT).await?;
    if estimates.estimates.is_empty() {
        let resolved = subject.resolve(client).await?;
        if resolved != *subject {
            estimates = client.get(&call(&resolved), TIMEOUT).await?;
        }
    }

    if args.group.is_none() && estimates.estimates.iter().any(is_single) {
        let all = match subject.quantity {
            Some(_) => client.get(&call(&Subject { quantity: None, group: None }), TIMEOUT).await?,
            None => estimates.clone(),
        };
        replace_rejected(&mut estimates.estimates, &all.estimates);
    }
    Ok(estimates)
}

/// Removes the estimate over all regions of each group that has sensors in only one.
fn remove_repeated(estimates: &mut Vec<EstimateRow>) {
    let key = |row: &EstimateRow| (row.group.clone(), row.quantity.clone(), row.n, row.stale);
    let regional: VecSet<_> = estimates.iter().filter(|row| row.region.is_some()).map(key).collect();
    estimates.retain(|row| row.region.is_some() || !regional.contains(&key(row)));
}

/// An estimate as a row of CSV: each end of its interval also has a column of its own. With `--explain` there is a row
/// for each sensor.
#[derive(Serialize, JsonSchema)]
struct Flat<'a> {
    #[serde(flatten)]
    row: EstimateRow,
    interval_low: Option<f64>,
    interval_high: Option<f64>,
    sensor: Option<&'a ContributionRow>,
}

fn flat(estimates: &Estimates) -> Vec<Flat<'_>> {
    let mut rows = Vec::new();
    for estimate in &estimates.estimates {
        let (interval_low, interval_high) = estimate.interval.unzip();
        let row = EstimateRow { contributions: Vec::new(), ..estimate.clone() };
        let flat = |sensor| Flat { row: row.clone(), interval_low, interval_high, sensor };
        if estimate.contributions.is_empty() {
            rows.push(flat(None))
        } else {
            rows.extend(estimate.contributions.iter().map(|sensor| flat(Some(sensor))))
        }
    }
    rows
}

fn print(cx: &Context, args: &FuseArgs, estimates: &Estimates) -> Result<(), CliError> {
    let groups: Vec<EstimateRow> =
        estimates.estimates.iter().filter(|row| !is_single(row) || !notes(row).is_empty()).cloned().collect();
    let singles = estimates.estimates.len() - groups.len();
    // In a table of everything, the groups would be hard to find among the single sensors.
    if cx.format == Format::Table && args.quantity.is_none() && singles > 0 && groups.iter().any(|row| row.n > 1) {
        output::print(cx.format, estimates, &groups, COLUMNS)?;
        output::print_note(&format!("`-o wide` also lists single-sensor estimates: {singles} more"));
        return Ok(());
    }

    if cx.format != Format::Csv {
        return output::print(cx.format, estimates, &estimates.estimates, COLUMNS);
    }

    let columns = if args.explain {
        fields::of::<Flat<'_>>(&[fields::ESTIMATE, fields::SENSOR_OF_ESTIMATE].join(","))
    } else {
        fields::of::<EstimateRow>(&[fields::ESTIMATE, fields::LATEST_ESTIMATE].join(","))
    };
    let columns: Vec<&str> = columns.iter().map(String::as_str).collect();
    output::print_rows(cx.format, estimates, (&columns, &flat(estimates)), |_| unreachable!("CSV has no table"))
}

/// Prints a hint if nothing was fused, or what ± leaves out.
fn hint(estimates: &[EstimateRow], is_explained: bool) {
    if estimates.len() > 1 && estimates.iter().all(|row| is_automatic(row) && row.n + row.stale < 2) {
        output::print_note(
            "each of these estimates has one sensor: only gateways that have the same channel are fused by default. To fuse others, write \
             a [[fusion.group]] with their channels",
        );
    } else if estimates.iter().any(if is_explained { lacks_shared_error } else { rests_on_agreement }) {
        output::print_note(SHARED_ERROR_NOTE);
    }
}

const SHARED_ERROR_NOTE: &str = "without a calibration against a reference, ± only describes how well the sensors agree, and \
    lacks any error that they share: see `sensorctl calibrate --help`";

/// Whether the estimate is a mean whose uncertainty excludes the error common to its sensors.
fn lacks_shared_error(row: &EstimateRow) -> bool {
    let is_mean =
        matches!(row.kind, EstimateKind::Amount | EstimateKind::Direction) && row.used > 1 && row.sigma.is_some();
    is_mean && row.shared_sigma.is_none() && !row.reference
}

/// Whether its uncertainty rests on no reference and no stated accuracy. That of a derived value is its inputs'.
fn rests_on_agreement(row: &EstimateRow) -> bool {
    lacks_shared_error(row) && !row.stated_sigmas && row.derived.is_none()
}

fn query(args: &FuseArgs, subject: &Subject) -> String {
    let parts = [
        Some(subject.query()),
        args.region.as_ref().map(|region| format!("region={}", encode(region))),
        args.at.as_ref().map(|at| format!("at={}", encode(at))),
        args.explain.then(|| "explain=true".to_owned()),
    ];
    parts.into_iter().flatten().filter(|part| !part.is_empty()).collect::<Vec<_>>().join("&")
}

async fn watch(cx: &Context, client: &Client, query: &str) -> Result<(), CliError> {
    let mut events = EventStream::open(client, &endpoints::FUSE_WATCH.with_encoded(query)).await?;
    let columns = fields::of::<EstimateRow>(fields::WATCHED_ESTIMATE);
    if cx.format == Format::Csv {
        writeln!(stdout(), "{}", columns.join(","))?;
    }

    loop {
        let Event { name, data } = events.next().await?;
        if name == "unreachable" {
            output::print_note(&format!("region {data} cannot be reached: its estimates are missing until it is back"));
            continue;
        }

        let Ok(mut row) = serde_json::from_slice::<EstimateRow>(data.as_bytes()) else { continue };
        if cx.format.is_for_people() {
            all_regions::drop_streamed_verdict(&mut row);
        }
        match cx.format {
            Format::Table | Format::Wide => writeln!(stdout(), "{}", output::printable(&line(&row)))?,
            Format::Json | Format::Ndjson => writeln!(stdout(), "{}", json_line("sensorctl/fuse-watch/v1", &row))?,
            Format::Csv => write!(stdout(), "{}", flat::csv_row(&columns, &row))?,
        }
    }
}

const COLUMNS: &[Column<EstimateRow>] = &[
    text("quantity", |row| row.quantity.clone()),
    text("group", |row| row.group.clone()),
    wide(text("label", |row| row.label.clone().unwrap_or_default())),
    text("region", |row| all_regions::region_label(row).to_owned()),
    number("estimate", |row| or_dash(estimate_text(row))),
    text("unit", |row| row.unit.clone().unwrap_or_default()),
    number("safe interval", |row| or_dash(interval(row))),
    text("used", |row| format!("{} of {}", row.used, row.n)),
    wide(number("faulty allowed", |row| row.tolerates.to_string())),
    wide(text("status", |row| row.status.to_string())),
    wide(number("smoothed", |row| or_dash(row.smoothed.as_ref().map(|s| value_text(s.value, Some(s.sigma)))))),
    text("notes", notes),
];

/// The safe interval.
pub fn interval(row: &EstimateRow) -> Option<String> {
    row.interval.map(|interval| interval_text(interval, row.sigma))
}

/// Formats the estimate; for states, how many are on.
pub(crate) fn estimate_text(row: &EstimateRow) -> Option<String> {
    let value = row.value?;
    if row.kind != EstimateKind::State {
        return Some(value_text(value, row.sigma));
    }
    Some(match row.used {
        1 => (if value == 0.0 { "off" } else { "on" }).to_owned(),
        used => format!("{value} of {used} on"),
    })
}

/// Describes an estimate's problems; empty if there are none.
pub fn notes(row: &EstimateRow) -> String {
    let mut notes = Vec::new();
    match &row.status {
        EstimateStatus::Inconsistent => {
            notes.push("INCONSISTENT: the sensors contradict each other, and it is unclear which are right".to_owned())
        }
        EstimateStatus::Insufficient => notes.push(no_estimate_reason(row).to_owned()),
        EstimateStatus::Other(words) if !words.is_empty() => notes.push(words.to_string()),
        _ => {}
    }

    // Where the value comes from.
    if row.value.is_some() {
        notes.extend(row.derived.as_ref().map(ToString::to_string));
    }
    if let Some(checkpoint) = &row.checkpoint {
        // Its readings are older than the checkpoint, by up to the interval of their region's checkpoints.
        let age = duration_ms(row.newest_age_ms.unwrap_or(0).max(checkpoint.age_ms));
        notes.push(format!("{age} old: from global checkpoint {}", checkpoint.index));
    }
    match &row.from {
        Some(from) if row.reference => notes.push(format!("reference: {}:{}", from.node, from.channel)),
        Some(from) if row.used > 1 => {
            notes.push(format!("the highest of {}: {}:{}", row.used, from.node, from.channel))
        }
        None if row.reference => notes.push("references only".to_owned()),
        _ => {}
    }

    // The sensors that are missing or doubtful.
    if !row.unreachable.is_empty() {
        notes.push(format!("unreachable: {}", first_few(&row.unreachable, LISTED_MAX)));
    }
    if !row.rejected.is_empty() || row.unnamed > 0 {
        let listed = row.rejected.iter().take(LISTED_MAX);
        let listed: Vec<String> =
            listed.map(|r| format!("{}:{} ({})", r.node, r.channel, reason(&r.reason, r.off, row))).collect();
        let count = row.rejected.len() as u64 + row.unnamed;
        let more = and_more(count - listed.len() as u64);
        notes.push(format!("{count} rejected: {}{more}", listed.join(", ")));
    }
    if !row.marked.is_empty() {
        let listed = row
            .marked
            .iter()
            .take(LISTED_MAX)
            .map(|sensor| format!("{}:{} ({})", sensor.node, sensor.channel, sensor.reason));
        notes.push(format!("{} marked and used: {}", row.marked.len(), listed.collect::<Vec<_>>().join(", ")));
    }
    if row.stale > 0 {
        notes.push(format!("{} stale", row.stale));
        if row.derived == Some(Derivation::Sum) {
            notes.push("`sensorctl forget NODE:CHANNEL` takes a retired sensor out of the sum".to_owned());
        }
    }
    notes.join("; ")
}

/// Maximum rejected sensors listed per line.
const LISTED_MAX: usize = 4;

/// Why there is no estimate.
fn no_estimate_reason(row: &EstimateRow) -> &'static str {
    match (&row.kind, row.n) {
        (_, 0) => "no fresh reading",
        _ if row.derived.is_some() => "an input is missing or ambiguous, has no value, or has a unit that does not fit",
        (EstimateKind::Counter, _) => "each sensor is a separate counter, so there is no mean",
        (_, n) if n > row.rejected.len() as u64 => "one sensor of unknown accuracy",
        _ => "every sensor is rejected",
    }
}

/// Why a sensor is excluded, in words that do not need the documentation.
fn reason(reason: &str, off: Option<f64>, row: &EstimateRow) -> String {
    let unit = row.unit.as_deref().map(|unit| format!(" {unit}")).unwrap_or_default();
    match (Rejection::parse(reason), off) {
        (Rejection::Outlier, Some(off)) => {
            let side = if off < 0.0 { "below" } else { "above" };
            format!("{}{unit} {side} the others", value_text(two_digits(off.abs()), None))
        }
        (Rejection::Outlier, None) => "too far from the others".to_owned(),
        (Rejection::Range, _) => "more or less than it can measure".to_owned(),
        (Rejection::Failed, _) => "gives no value".to_owned(),
        (Rejection::Copy, _) => "the same device has a newer reading elsewhere".to_owned(),
        (Rejection::NoUnit, _) => "has no unit".to_owned(),
        (Rejection::Unit(wrong), _) => format!("measures in {wrong}"),
        (Rejection::Stale | Rejection::Other(_), _) => reason.to_owned(),
    }
}

/// Formats the interval's bounds to the precision of the estimate's uncertainty.
fn interval_text((lo, hi): (f64, f64), sigma: Option<f64>) -> String {
    let sigma = sigma.filter(|sigma| *sigma > 0.0 && sigma.is_finite()).unwrap_or((hi - lo).abs() / 8.0);
    range_text((lo, hi), sigma)
}

/// An estimate on one line.
fn line(row: &EstimateRow) -> String {
    let unit = row.unit.as_deref().map(|unit| format!(" {unit}")).unwrap_or_default();
    let value = estimate_text(row).unwrap_or_else(|| "?".to_owned());
    let interval = interval(row).unwrap_or_default();
    let region = if is_automatic(row) { String::new() } else { format!(" ({})", all_regions::region_label(row)) };
    let notes = notes(row);
    let notes = if notes.is_empty() { notes } else { format!("; {notes}") };
    format!(
        "{} {}{region}: {value}{unit}  {interval}  used {} of {}, {} may be faulty{notes}",
        row.quantity, row.group, row.used, row.n, row.tolerates
    )
}

/// A sensor's contribution to an estimate, and that estimate.
type Part<'a> = (&'a ContributionRow, &'a EstimateRow);

/// Formats a residual in units of sigma.
fn residual_text(residual: f64) -> String {
    if residual.abs() < 1e6 { format!("{residual:+.1} sigma") } else { format!("{residual:+.1e} sigma") }
}

/// Columns of `--explain`.
fn parts<'a>() -> [Column<Part<'a>>; 9] {
    [
        text("  node", |(part, _)| format!("  {}", part.node)),
        text("channel", |(part, _)| part.channel.clone()),
        number("value", |(part, _)| {
            or_dash(
                part.value.map(|value| value_text(value, part.sigma).split(" ±").next().unwrap_or_default().to_owned()),
            )
        }),
        number("sigma", |(part, _)| {
            let rounded = part.sigma.map(|sigma| format!("{sigma:.2e}").parse().unwrap_or(sigma));
            or_dash(rounded.map(|sigma| value_text(sigma, None)))
        }),
        number("weight", |(part, _)| format!("{:.1}%", part.weight * 100.0)),
        number("off by", |(part, _)| or_dash(part.residual.map(residual_text))),
        number("age", |(part, _)| duration_ms(part.age_ms)),
        text("baseline", |(part, of)| {
            or_dash(part.diagnosis.as_ref().and_then(|row| diagnosis::baseline_text(row, of.unit.as_deref())))
        }),
        text("reason", |(part, of)| part_reason(part, of)),
    ]
}

/// Why a sensor is marked, rejected or unused in an estimate; empty if it is none of these.
fn part_reason(part: &ContributionRow, of: &EstimateRow) -> String {
    if let Some(mark) = part.diagnosis.as_ref().and_then(|row| row.mark.as_ref())
        && part.reason.as_deref().is_none_or(|reason| mark.starts_with(reason))
    {
        return mark.clone();
    }

    let off = if of.derived.is_none() { part.value.zip(of.value).map(|(value, of)| value - of) } else { None };
    match part.reason.as_deref() {
        Some(why) => reason(why, off, of),
        None if of.reference && part.weight == 0.0 => "not needed beside the reference".to_owned(),
        None => String::new(),
    }
}

fn explained(estimates: &Estimates) -> Result<(), CliError> {
    let mut out = anstream::stdout().lock();
    for row in &estimates.estimates {
        let heading = wrap::for_stream(&std::io::stdout(), &output::printable(&line(row)));
        writeln!(out, "\x1b[1m{heading}\x1b[0m")?;
        if row.contributions.is_empty() {
            writeln!(out, "  too many sensors to list\n")?;
        } else {
            let rows: Vec<Part<'_>> = row.contributions.iter().map(|part| (part, row)).collect();
            writeln!(out, "{}\n", output::table(&parts(), &rows, true))?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_api::model::{FromRow, RejectedRow};

    fn temp() -> EstimateRow {
        EstimateRow {
            quantity: "lobby/temp".into(),
            group: "main".into(),
            region: Some("main".into()),
            kind: "amount".into(),
            value: Some(22.4123),
            unit: Some("°C".into()),
            sigma: Some(0.08),
            interval: Some((22.1, 22.7)),
            n: 10,
            used: 9,
            tolerates: 3,
            status: "ok".into(),
            ..EstimateRow::default()
        }
    }

    fn rejected(reason: &str, off: Option<f64>) -> RejectedRow {
        RejectedRow { node: "gw-7".into(), channel: "lobby/temp".into(), reason: reason.into(), off }
    }

    #[test]
    fn an_estimate_reads_as_a_sentence() {
        let row = EstimateRow { rejected: vec![rejected("outlier", Some(-4.21))], ..temp() };
        let expected = "lobby/temp main: 22.412 ± 0.080 °C  [22.100, 22.700]  used 9 of 10, 3 may be faulty; \
                        1 rejected: gw-7:lobby/temp (4.2 °C below the others)";
        assert_eq!(line(&row), expected);
        let lost = EstimateRow { status: "inconsistent".into(), stale: 2, ..EstimateRow::default() };
        assert!(notes(&lost).contains("contradict each other") && notes(&lost).ends_with("2 stale"));
    }

    #[test]
    fn every_verdict_is_in_words() {
        let notes_for = |why: &str| notes(&EstimateRow { rejected: vec![rejected(why, None)], unnamed: 3, ..temp() });
        assert_eq!(notes_for("drift"), "4 rejected: gw-7:lobby/temp (drift) and 3 more");
        assert!(notes_for("unit hPa").contains("(measures in hPa)") && notes_for("no unit").contains("(has no unit)"));
        assert!(notes_for("failed").contains("(gives no value)"));
        let none = |kind: &str, n: u64| {
            notes(&EstimateRow { status: "insufficient".into(), kind: kind.into(), n, ..EstimateRow::default() })
        };
        assert!(none("counter", 3).contains("no mean") && none("amount", 1).contains("unknown accuracy"));
        assert_eq!(none("amount", 0), "no fresh reading");
    }

    #[test]
    fn a_mean_rests_on_agreement_without_sigmas_a_shared_sigma_or_a_reference() {
        let stated = EstimateRow { stated_sigmas: true, ..temp() };
        assert!(rests_on_agreement(&temp()) && !rests_on_agreement(&stated) && lacks_shared_error(&stated));
        assert!(!lacks_shared_error(&EstimateRow { shared_sigma: Some(0.2), ..temp() }));
        let from = Some(FromRow { node: "gw-2".into(), channel: "lab/temp".into() });
        let by_reference = EstimateRow { reference: true, from, used: 1, ..temp() };
        assert_eq!((lacks_shared_error(&by_reference), &*notes(&by_reference)), (false, "reference: gw-2:lab/temp"));
    }

    #[test]
    fn states_are_counted_and_an_alarm_names_who_raised_it() {
        let doors = |quantity: &str, used: u64| {
            let kind = EstimateKind::State;
            estimate_text(&EstimateRow {
                quantity: quantity.into(),
                kind,
                value: Some(1.0),
                used,
                ..EstimateRow::default()
            })
        };
        assert_eq!(doors("front_door", 8).unwrap(), "1 of 8 on");
        assert_eq!(doors("front/contact", 1).unwrap(), "on", "for Zigbee, 1 is a closed door");
        let from = Some(FromRow { node: "gw-2".into(), channel: "kitchen/smoke".into() });
        let smoke = EstimateRow { kind: "alarm".into(), from, ..temp() };
        assert_eq!(notes(&smoke), "the highest of 9: gw-2:kitchen/smoke");
    }
}
