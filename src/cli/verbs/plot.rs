//! `sensorctl plot`: readings over time as a chart in the terminal, from the ledger's checkpoints and then live.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{IsTerminal, Write as _};
use std::time::Duration;

use clap::Args;
use clap_complete::engine::ArgValueCompleter;
use jiff::Timestamp;
use ratatui::buffer::Buffer;
use ratatui::layout::{Alignment, Rect};
use ratatui::style::{Color, Style};
use ratatui::symbols::Marker;
use ratatui::widgets::{Axis, Chart, Dataset, GraphType, Widget};
use serde::Serialize;

use crate::client::Client;
use crate::complete;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{fixed_point, print_note, print_notes, printable, value_text};
use crate::print::{output, time};
use crate::values::seconds;
use crate::verbs::fuse::history::{Answer, BandArgs};
use crate::verbs::fuse::subject::Subject;
use crate::verbs::get::pages::PastArgs;
use crate::verbs::get::view::View;
use crate::verbs::selection::{self, Selection, suggestions};
use crate::verbs::watch::{Events, WatchEvent};
use sensorctl_api::backtest::Gap;
use sensorctl_api::estimate_parts::Part;
use sensorctl_api::model::{CheckpointRow, HistoryPage, Outage, PastEstimate, ReadingRow};
use sensorctl_api::{Time, endpoints, rfc3339};
use sensorctl_formats::parse_quality;
use sensorctl_fusion::units::Conversion;
use sensorctl_gateway::spans::Spans;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

const TIMEOUT: Duration = Duration::from_secs(10);
/// More lines than this cannot be told apart.
const SERIES_MAX: usize = 12;
/// Time between redraws while readings arrive.
const FRAME: Duration = Duration::from_millis(250);
/// Maximum points per line for a long period.
const POINTS_MAX: i64 = 400;
/// Maximum points per line of a chart, whatever `--every` says. No screen has as many columns.
const CHART_POINTS_MAX: i64 = 10_000;
/// Maximum points of all lines together.
const ALL_POINTS_MAX: usize = 1_000_000;
/// The points are counted after this many estimates.
const COUNT_AFTER: usize = 10_000;
/// Larger values are drawn as this one, since the arithmetic of the chart would overflow.
const DRAWN_MAX: f64 = 1e300;
/// An interval without readings is a gap if it is this many times as long as its neighbours, and longer than a value
/// stays valid by default.
const GAP: i64 = 3;
const GAP_MS_MIN: i64 = 300_000;
const COLORS: [Color; 6] = [Color::Cyan, Color::Yellow, Color::Green, Color::Magenta, Color::Blue, Color::Red];
/// Chart size if the terminal size is unknown.
const SIZE: (u16, u16) = (100, 24);

#[derive(Args)]
pub struct PlotArgs {
    /// Readings to draw: a room, a word, or [[REGION/]NODE:]CHANNEL with * and ** for any text
    #[arg(add = ArgValueCompleter::new(complete::channels))]
    pattern: String,
    /// Start with the readings of the last N checkpoints, if they are still kept
    #[arg(long, default_value_t = 60, value_name = "N")]
    history: usize,
    #[command(flatten)]
    past: PastArgs,
    /// Draw the fused estimate, and two sigma above and below it
    #[arg(long, requires = "since")]
    fused: bool,
    /// Draw new readings for this long (Ctrl-C ends it earlier)
    #[arg(long = "watch", visible_alias = "follow", value_parser = seconds, value_name = "SECONDS")]
    follow: Option<f64>,
    /// Whether the lines are drawn, and not printed as data.
    #[arg(skip)]
    is_chart: bool,
}

/// One line of the chart.
#[derive(Debug, Default, Serialize)]
struct Series {
    node: String,
    channel: String,
    unit: Option<String>,
    /// Unix milliseconds and value of each reading, in time order.
    points: Vec<(i64, f64)>,
    /// If the points are summaries: the length of their spans.
    #[serde(skip_serializing_if = "Option::is_none")]
    every_ms: Option<u64>,
    /// Unix milliseconds, and the lowest and the highest reading behind the mean of that time.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    ranges: Vec<(i64, f64, f64)>,
    /// The times at which its sensor had no usable value.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    breaks: BTreeSet<i64>,
}

/// A reading or a summary. Without a value it marks a gap.
#[derive(Default)]
struct Sample<'a> {
    time: &'a str,
    unit: Option<&'a str>,
    value: Option<f64>,
    range: Option<[f64; 2]>,
    every_ms: Option<u64>,
}

#[derive(Serialize)]
struct Plot {
    schema: &'static str,
    series: Vec<Series>,
}

/// Lines by node and channel.
type Lines = BTreeMap<(String, String), Series>;

/// The gateways and regions whose readings could not be fetched.
type Missing = Vec<String>;

pub(crate) async fn run(cx: &Context, args: PlotArgs) -> Result<(), CliError> {
    let args = PlotArgs { is_chart: cx.format.is_for_people(), ..args };
    let client = cx.client()?;
    if let Some(since) = args.past.begin {
        since.warn_if_empty(args.past.until);
    }

    let mut lines = Lines::new();
    let selection = if args.fused {
        Selection::literal(&args.pattern)
    } else {
        selection::resolve(&client, &args.pattern, args.past.begin.map(|since| since.time)).await?
    };
    let missing = match args.past.begin {
        Some(since) if args.fused => fused(&client, &args, since, &mut lines).await?,
        Some(since) => past(&client, &args, &selection, None, since.time, &mut lines).await?,
        None => history(&client, &args, &selection, &mut lines).await?,
    };

    if let Some(seconds) = args.follow {
        if !(0.0..=86_400.0).contains(&seconds) {
            return Err(CliError::usage(format!("--watch {seconds} is not between 0 and 86400 seconds")));
        }
        follow(cx, &client, &selection, Duration::from_secs_f64(seconds), &mut lines).await?;
        if cx.format.is_for_people() && std::io::stdout().is_terminal() {
            return answered(&missing);
        }
    }

    if !cx.format.is_for_people() {
        print_points(cx, lines)?;
    } else if !lines.is_empty() {
        draw(&lines)?;
    } else if missing.is_empty() {
        print_note(&format!("no reading matches {}{}", args.pattern, suggestions(&client, &selection.pattern).await));
    }
    answered(&missing)
}

fn print_points(cx: &Context, lines: Lines) -> Result<(), CliError> {
    let plot = Plot { schema: "sensorctl/plot/v1", series: lines.into_values().collect() };
    let rows = points(&plot.series);
    output::print_rows(cx.format, &plot, (FIELDS, &rows), |_| unreachable!("table output is drawn as a chart"))
}

/// Fetches the readings since a time: no more points than a screen has columns, unless more were asked for.
async fn past(
    client: &Client,
    args: &PlotArgs,
    selection: &Selection,
    region: Option<&str>,
    since: Timestamp,
    lines: &mut Lines,
) -> Result<Missing, CliError> {
    let until = args.past.until.unwrap_or_else(Timestamp::now);
    let every =
        step(args.past.every.as_deref(), (until.as_millisecond() - since.as_millisecond()).max(0), args.is_chart);

    let mut view = View::new(client, selection, region, &PastArgs { every, ..args.past.clone() }, since);
    while let Some(page) = view.next().await? {
        let HistoryPage { rows, every_ms, .. } = page.into_plain();
        for row in &rows {
            let value = if row.is_usable() { row.value } else { None };
            let sample = Sample { time: &row.time, unit: row.unit.as_deref(), value, range: row.range(), every_ms };
            add_point(lines, &row.node, &row.channel, &sample);
        }
        limit_points(lines, args.is_chart)?;
    }

    let (gaps, notes) = view.omissions().await;
    for Gap { sensor, from, until } in &gaps {
        let (node, channel) = sensor.rsplit_once(':').unwrap_or_default();
        add_gap(lines, node, channel, from, until);
    }
    if args.past.begin.is_some() {
        print_notes(notes);
    }
    Ok(view.pages.silent)
}

/// The span of each point in a period of this length; `None` for single readings.
fn step(asked: Option<&str>, period_ms: i64, is_chart: bool) -> Option<String> {
    let Some(asked) = asked else {
        let each_ms = period_ms / POINTS_MAX;
        return (each_ms > 1000).then(|| format!("{}s", whole_units(each_ms / 1000)));
    };

    let shortest_ms = period_ms / CHART_POINTS_MAX;
    let is_too_short =
        is_chart && Spans::parse(asked, None).is_ok_and(|spans| spans.millis() < shortest_ms.unsigned_abs());
    Some(if is_too_short { format!("{}s", whole_units(shortest_ms / 1000 + 1)) } else { asked.to_owned() })
}

/// Drops the points of the lines that a chart does not show, and fails if too many others are left.
fn limit_points(lines: &mut Lines, is_chart: bool) -> Result<(), CliError> {
    if is_chart {
        for line in lines.values_mut().skip(SERIES_MAX) {
            *line = Series { unit: line.unit.take(), ..Series::default() };
        }
    }

    if lines.values().map(|line| line.points.len().max(line.ranges.len()) + line.breaks.len()).sum::<usize>()
        > ALL_POINTS_MAX
    {
        let hint =
            "make --every longer, or the time shorter. `get --since` and `fuse --since` print any number of rows";
        return Err(CliError::usage(format!("a plot has at most {ALL_POINTS_MAX} points")).hint(hint));
    }
    Ok(())
}

/// Rounds a long step up to whole minutes or hours, for which the history has stored summaries.
fn whole_units(seconds: i64) -> u64 {
    let seconds = seconds.unsigned_abs();
    seconds.next_multiple_of([3600, 60].into_iter().find(|unit| seconds >= *unit).unwrap_or(1))
}

fn answered(silent: &[String]) -> Result<(), CliError> {
    if silent.is_empty() {
        Ok(())
    } else {
        Err(CliError::unreachable(format!("missing from the chart: readings of {}", silent.join(", "))))
    }
}

/// The lines of an estimate: the ends of their names, and their distances from it in sigmas.
const FUSED_LINES: [(&str, f64); 3] = [("", 0.0), (" + 2 sigma", 2.0), (" - 2 sigma", -2.0)];

/// Estimates since a time, each with its sensors' range, a line above and one below.
async fn fused(client: &Client, args: &PlotArgs, since: time::Since, lines: &mut Lines) -> Result<Missing, CliError> {
    let PastArgs { until, every, .. } = args.past.clone();
    let query = Subject { quantity: Some(args.pattern.clone()), group: None }.resolve(client).await?.query();
    let mut answer = Answer::ask(client, &query, since, &BandArgs { since: None, until, every }).await?;

    let mut every_ms = None;
    // Of a group with estimates for several regions, the first is drawn.
    let mut drawn_regions = BTreeMap::new();
    let mut count = 0_usize;
    while let Some(part) = answer.next().await? {
        match part {
            Part::Head(head) => every_ms = Some(head.every_ms),
            Part::Estimate(past) => {
                add_estimate(lines, &past, every_ms);
                drawn_regions.entry((past.estimate.group, past.estimate.quantity)).or_insert(past.estimate.region);
            }
            Part::Outage(Outage { quantity, group, region, from, until }) => {
                if drawn_regions.get(&(group.clone(), quantity.clone())) == Some(&region) {
                    for (name, _) in FUSED_LINES {
                        add_gap(lines, &group, &format!("{quantity}{name}"), &from, &until);
                    }
                }
            }
            Part::Silent(_) | Part::Gap(_) | Part::End { .. } => {}
        }

        count += 1;
        if count.is_multiple_of(COUNT_AFTER) {
            limit_points(lines, args.is_chart)?;
        }
    }

    let (notes, silent) = answer.omissions();
    print_notes(notes);
    Ok(silent)
}

fn add_estimate(lines: &mut Lines, past: &PastEstimate, every_ms: Option<u64>) {
    let PastEstimate { time, estimate, sensors_min, sensors_max } = past;
    // Only the first line has it.
    let mut range = sensors_min.zip(*sensors_max).map(Into::into);
    for (name, sigmas) in FUSED_LINES {
        let value = estimate.value.map(|value| value + sigmas * estimate.sigma.unwrap_or(0.0));
        let sample = Sample { time, unit: estimate.unit.as_deref(), value, range: range.take(), every_ms };
        add_point(lines, &estimate.group, &format!("{}{name}", estimate.quantity), &sample);
    }
}

/// The readings of the newest checkpoints, oldest first, then the current ones.
async fn history(
    client: &Client,
    args: &PlotArgs,
    selection: &Selection,
    lines: &mut Lines,
) -> Result<Missing, CliError> {
    let readings = endpoints::READINGS.with("pattern", &selection.pattern);
    let stored = stored_checkpoints(client, args.history).await?;
    for CheckpointRow { index, .. } in stored.iter().rev() {
        // Retention may drop a body between the listing and this request.
        if let Ok(readings) = client.get(&readings.clone().with("as_of", index).with("here", true), TIMEOUT).await {
            add_selected(lines, selection, &readings.readings);
        }
    }

    let now = client.get(&readings, TIMEOUT).await?;
    let mut missing = Missing::new();
    // A region's checkpoints hold no readings of other regions. Their history covers the same time.
    let oldest = stored.last().and_then(|oldest| Some((&oldest.group, oldest.taken_at.timestamp()?)));
    if let Some((own, since)) = oldest {
        let regions: VecSet<&String> = now.readings.iter().map(|row| &row.region).collect();
        for region in regions.into_iter().filter(|region| *region != own.trim_start_matches("region:")) {
            match past(client, args, selection, Some(region), since, lines).await {
                Err(error) if error.kind == Kind::Failed => {
                    print_note(&format!("only current readings of {region}: {}", error.message))
                }
                outcome => missing.extend(outcome?),
            }
        }
    }
    add_selected(lines, selection, &now.readings);

    let silent = now.forwarded.into_iter().filter(|route| route.node.is_none());
    missing.extend(silent.map(|route| format!("region {}", route.region)));
    missing.sort();
    missing.dedup();
    Ok(missing)
}

/// Size of the first page of checkpoints, which is usually enough.
const FIRST: u64 = 200;
/// Size of later pages.
const PAGE: u64 = 10_000;

/// Up to `count` of the newest checkpoints whose readings are still kept, newest first.
async fn stored_checkpoints(client: &Client, count: usize) -> Result<Vec<CheckpointRow>, CliError> {
    let mut retained = Vec::new();
    let mut call = endpoints::CHECKPOINTS.with("limit", FIRST);
    while retained.len() < count {
        let page = client.get(&call, TIMEOUT).await?;
        retained.extend(page.checkpoints.iter().filter(|row| row.body_held && row.index > 0).cloned());
        match page.checkpoints.last().and_then(|oldest| oldest.index.checked_sub(1)) {
            // After a page without retained readings, older pages have none either.
            Some(next) if page.checkpoints.iter().any(|row| row.body_held) => {
                call = endpoints::CHECKPOINTS.with("limit", PAGE).with("to", next)
            }
            _ => break,
        }
    }
    retained.truncate(count);
    Ok(retained)
}

async fn follow(
    cx: &Context,
    client: &Client,
    selection: &Selection,
    time: Duration,
    lines: &mut Lines,
) -> Result<(), CliError> {
    let live = cx.format.is_for_people() && std::io::stdout().is_terminal();
    let mut events = Events::open(client, &selection.pattern, false).await?;
    let end = tokio::time::Instant::now() + time;
    let mut frames = tokio::time::interval(FRAME);
    loop {
        tokio::select! {
            event = events.next() => match event? {
                WatchEvent::Reading(row) if selection.includes_reading(&row) => add(lines, &row),
                WatchEvent::Unreachable(region) => return answered(&[format!("region {region}")]),
                _ => {}
            },
            _ = frames.tick() => {
                limit_points(lines, cx.format.is_for_people())?;
                if live && !lines.is_empty() {
                    write!(std::io::stdout(), "\x1b[H\x1b[J")?;
                    draw(lines)?;
                }
            }
            () = tokio::time::sleep_until(end) => return Ok(()),
        }
    }
}

fn add_selected(lines: &mut Lines, selection: &Selection, rows: &[ReadingRow]) {
    for row in rows.iter().filter(|row| selection.includes_reading(row)) {
        add(lines, row);
    }
}

/// Adds a reading to its line. One without a usable value marks a gap; a duplicate adds nothing.
fn add(lines: &mut Lines, row: &ReadingRow) {
    let is_usable = parse_quality(row.quality.as_str()).is_some_and(|quality| quality.is_usable(row.note.as_deref()));
    let value = if is_usable { row.value } else { None };
    add_point(
        lines,
        &row.node,
        &row.channel,
        &Sample { time: &row.time, unit: row.unit.as_deref(), value, ..Sample::default() },
    );
}

fn add_point(lines: &mut Lines, node: &str, channel: &str, sample: &Sample<'_>) {
    let &Sample { time, unit, value, range, every_ms } = sample;
    let Some(at) = millis(time) else { return };
    let mut key = (node.to_owned(), channel.to_owned());
    if value.is_none() && range.is_none() {
        if let Some(line) = lines.get_mut(&key) {
            line.breaks.insert(at);
        }
        return;
    }

    let mut conversion = None;
    if let Some(line) = lines.get(&key).filter(|line| line.unit.as_deref() != unit) {
        conversion = line.unit.as_deref().and_then(|to| Conversion::between(Some(unit?), to).ok());
        if conversion.is_none() {
            // A different unit gets its own line, on another axis.
            key.1 = format!("{channel} {unit:?}");
        }
    }

    let converted = |value| conversion.map_or(value, |conversion| conversion.value(value));
    let line = lines.entry(key).or_insert_with(|| Series {
        node: node.to_owned(),
        channel: channel.to_owned(),
        unit: unit.map(str::to_owned),
        every_ms,
        ..Series::default()
    });
    if line.points.last().is_none_or(|(last, _)| *last < at) {
        line.points.extend(value.map(|value| (at, converted(value))));
        line.ranges.extend(range.map(|[min, max]| (at, converted(min), converted(max))));
    }
}

/// Breaks a line at both ends of a gap.
fn add_gap(lines: &mut Lines, node: &str, channel: &str, from: &str, until: &str) {
    if let Some(line) = lines.get_mut(&(node.to_owned(), channel.to_owned())) {
        line.breaks.extend(millis(from).into_iter().chain(millis(until).map(|end| end - 1)));
    }
}

fn millis(time: &str) -> Option<i64> {
    time.parse().ok().map(Timestamp::as_millisecond)
}

/// Splits a line at gaps: where its sensor had no usable value, or a pause between readings is unusually long.
fn parts(line: &Series) -> Vec<Vec<(f64, f64)>> {
    let mut parts: Vec<Vec<(f64, f64)>> = Vec::new();
    for (index, (at, value)) in line.points.iter().enumerate() {
        if line.has_gap_before(index) {
            parts.push(Vec::new());
        }
        parts.last_mut().expect("the first point begins a part").push((*at as f64, *value));
    }
    parts
}

impl Series {
    /// Whether the point with this index is not joined to the one before it.
    fn has_gap_before(&self, index: usize) -> bool {
        let Some(pause) = self.pause_before(index) else { return true };
        let (at, _) = self.points[index];
        let has_break = self.breaks.range(at - pause + 1..).next().is_some_and(|time| *time < at);

        let neighbours = (index.saturating_sub(2)..=index + 2).filter(|other| *other != index);
        let typical = neighbours.filter_map(|other| self.pause_before(other)).max();
        let is_long = self.every_ms.is_none() && typical.is_some_and(|typical| pause > (GAP * typical).max(GAP_MS_MIN));
        has_break || is_long
    }

    /// Milliseconds between the point with this index and the one before it.
    fn pause_before(&self, index: usize) -> Option<i64> {
        Some(self.points.get(index)?.0 - self.points.get(index.checked_sub(1)?)?.0)
    }
}

/// Columns of `-o csv`.
const FIELDS: &[&str] = &["time", "node", "channel", "value", "unit", "min", "max"];

/// One point of a line, as a row.
#[derive(Serialize)]
struct Point<'a> {
    time: Time,
    node: &'a str,
    channel: &'a str,
    value: f64,
    unit: Option<&'a str>,
    min: Option<f64>,
    max: Option<f64>,
}

fn points(series: &[Series]) -> Vec<Point<'_>> {
    let mut points = Vec::new();
    for Series { node, channel, unit, points: line, ranges, .. } in series {
        let range = |at: &i64| ranges.binary_search_by_key(at, |range| range.0).ok().map(|index| ranges[index]);
        points.extend(line.iter().map(|(at, value)| Point {
            time: rfc3339(Wall::from_millis(u64::try_from(*at).unwrap_or_default())),
            node,
            channel,
            value: *value,
            min: range(at).map(|range| range.1),
            max: range(at).map(|range| range.2),
            unit: unit.as_deref(),
        }));
    }
    points
}

fn draw(lines: &Lines) -> Result<(), CliError> {
    // Unlike `size`, this does not fall back on `tput`, whose answer can make crossterm panic.
    let window = ratatui::crossterm::terminal::window_size().ok().filter(|size| size.columns > 0);
    let columns = std::env::var("COLUMNS").ok().and_then(|text| text.parse().ok()).filter(|columns| *columns > 0);
    let (width, height) = window.map_or((columns.unwrap_or(SIZE.0), SIZE.1), |size| (size.columns, size.rows));
    let listed: Vec<&Series> = lines.values().take(SERIES_MAX).collect();
    let charts = by_unit(&listed);
    let height = height.saturating_sub(3 + listed.len() as u16) / charts.len().max(1) as u16;

    let mut out = anstream::stdout().lock();
    for lines in &charts {
        let buffer = chart(lines, Rect::new(0, 0, width.clamp(40, 200), height.clamp(10, 40)));
        write_buffer(&mut out, &buffer)?;
        for (i, line) in lines.iter().enumerate() {
            writeln!(out, "{}──\x1b[0m {}", ansi(COLORS[i % COLORS.len()]), printable(&legend(line)))?;
        }
    }

    if let Some(step) = listed.iter().find_map(|line| line.every_ms) {
        let has_ranges = listed.iter().any(|line| !line.ranges.is_empty());
        let bars = if has_ranges { "; its grey bar goes from the lowest to the highest reading" } else { "" };
        writeln!(out, "each point stands for {}{bars}", time::exact_duration(step))?;
    }
    if lines.len() > listed.len() {
        writeln!(out, "{} more lines are not shown: a narrower pattern shows them", lines.len() - listed.len())?;
    }
    Ok(out.flush()?)
}

/// Lines that share an axis: those of one unit.
fn by_unit<'a>(lines: &[&'a Series]) -> Vec<Vec<&'a Series>> {
    let mut charts: Vec<Vec<&Series>> = Vec::new();
    for line in lines {
        match charts.iter_mut().find(|chart| chart[0].unit == line.unit) {
            Some(chart) => chart.push(line),
            None => charts.push(vec![line]),
        }
    }
    charts
}

/// Name of a line, with its last value and the extremes behind its means.
fn legend(line: &Series) -> String {
    let last = line.points.last().map(|(_, value)| value_text(*value, None)).unwrap_or_default();
    let extremes = line.ranges.iter().map(|(_, min, max)| (*min, *max)).reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)));
    let extremes = extremes
        .map(|(min, max)| format!("  (min {}, max {})", value_text(min, None), value_text(max, None)))
        .unwrap_or_default();
    format!("{}:{}  {last} {}{extremes}", line.node, line.channel, line.unit.as_deref().unwrap_or_default())
}

/// Draws lines with their axes; `area` is in cells.
fn chart(lines: &[&Series], area: Rect) -> Buffer {
    let ranges = lines.iter().flat_map(|line| &line.ranges);
    let bars = ranges.map(|(at, min, max)| (Color::DarkGray, vec![(*at as f64, *min), (*at as f64, *max)]));
    let colored = lines.iter().zip(COLORS.into_iter().cycle());
    let curves = colored.flat_map(|(line, color)| parts(line).into_iter().map(move |points| (color, points)));
    let mut strokes: Vec<_> = bars.chain(curves).collect();
    for (_, value) in strokes.iter_mut().flat_map(|(_, points)| points) {
        *value = value.clamp(-DRAWN_MAX, DRAWN_MAX);
    }

    let points = strokes.iter().flat_map(|(_, points)| points);
    // The axis also shows a gap at the end.
    let ends = lines.iter().filter_map(|line| Some((*line.breaks.last()?).max(line.points.last()?.0) as f64));
    let (from, to) = bounds(points.clone().map(|(at, _)| *at).chain(ends), 0.0);
    let (low, high) = bounds(points.map(|(_, value)| *value), 0.05);

    let datasets = strokes.iter().map(|(color, points)| {
        Dataset::default()
            .marker(Marker::Braille)
            .graph_type(GraphType::Line)
            .style(Style::default().fg(*color))
            .data(points)
    });

    let times = time::axis_labels([from, (from + to) / 2.0, to].map(|at| at as i64));
    let grey = Style::default().fg(Color::DarkGray);
    let x = Axis::default().style(grey).bounds([from, to]).labels(times).labels_alignment(Alignment::Right);
    let digits = (1.0 - (high - low).log10().floor()).clamp(0.0, 9.0) as usize;
    let labels = [low, (low + high) / 2.0, high].map(|value| fixed_point(value, digits));
    let y = Axis::default().style(grey).bounds([low, high]).labels(labels);

    let mut buffer = Buffer::empty(area);
    // Names go below the chart: a legend within the chart would hide a part of it.
    let chart = Chart::new(datasets.collect()).legend_position(None);
    chart.x_axis(x).y_axis(y).render(area, &mut buffer);
    buffer
}

/// Minimum and maximum, padded by `margin` times their range. The bounds differ even if all values are equal.
fn bounds(values: impl Iterator<Item = f64>, margin: f64) -> (f64, f64) {
    let (low, high) = values.fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), v| (low.min(v), high.max(v)));
    match (low.is_finite(), high - low) {
        (false, _) => (0.0, 1.0),
        (true, width) if width > 0.0 => (low - width * margin, high + width * margin),
        (true, _) => ((low - 1.0).min(low.next_down()), (high + 1.0).max(high.next_up())),
    }
}

fn write_buffer(out: &mut impl std::io::Write, buffer: &Buffer) -> std::io::Result<()> {
    for y in 0..buffer.area.height {
        let mut line = String::new();
        let mut color = Color::Reset;
        for x in 0..buffer.area.width {
            let cell = &buffer[(x, y)];
            if cell.fg != color {
                color = cell.fg;
                line.push_str(ansi(color));
            }
            line.push_str(cell.symbol());
        }
        writeln!(out, "{}\x1b[0m", line.trim_end())?;
    }
    Ok(())
}

fn ansi(color: Color) -> &'static str {
    match color {
        Color::Cyan => "\x1b[36m",
        Color::Yellow => "\x1b[33m",
        Color::Green => "\x1b[32m",
        Color::Magenta => "\x1b[35m",
        Color::Blue => "\x1b[34m",
        Color::Red => "\x1b[31m",
        Color::DarkGray => "\x1b[90m",
        _ => "\x1b[0m",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chart_widens_a_step_that_gives_more_points_than_can_be_seen() {
        let day_ms = 86_400_000;
        assert_eq!(step(Some("1ms"), day_ms, true).as_deref(), Some("9s"));
        assert_eq!(step(Some("1m"), day_ms, true).as_deref(), Some("1m"));
        assert_eq!(step(Some("1s"), day_ms, false).as_deref(), Some("1s"));
        assert_eq!(step(None, 60_000, true), None);
    }

    #[test]
    fn only_lines_that_are_shown_count_towards_the_limit_on_points() {
        let line = || Series { points: vec![(0, 0.0); ALL_POINTS_MAX / SERIES_MAX], ..Series::default() };
        let mut lines: Lines = (0..=SERIES_MAX).map(|n| (("gw-1".to_owned(), format!("{n:02}")), line())).collect();

        assert!(limit_points(&mut lines, false).unwrap_err().hint.unwrap().contains("--every"));
        limit_points(&mut lines, true).unwrap();
        assert_eq!(lines.values().filter(|line| !line.points.is_empty()).count(), SERIES_MAX);
        assert_eq!(lines.len(), SERIES_MAX + 1);
    }

    #[test]
    fn the_largest_values_are_drawn() {
        for values in [[f64::MAX, f64::MIN], [f64::INFINITY, 0.0], [f64::MAX, f64::MAX]] {
            let line = Series { points: vec![(0, values[0]), (1000, values[1])], ..Series::default() };
            let buffer = chart(&[&line], Rect::new(0, 0, 100, 20));
            assert!(buffer.content.iter().any(|cell| cell.fg == COLORS[0]), "{values:?}");
        }
    }

    fn row(node: &str, second: u32, value: Option<f64>) -> ReadingRow {
        let time = format!("2026-01-01T00:00:{second:02}Z");
        let text = format!(
            r#"{{"node":"{node}","region":"main","channel":"temp","value":{},"unit":"K","sigma":null,"quality":"good",
                "stamp":"0.0","time":"{time}","age_ms":0}}"#,
            value.map_or_else(|| "null".to_owned(), |value| value.to_string())
        );
        serde_json::from_str(&text).unwrap()
    }

    fn lines() -> Lines {
        let mut lines = Lines::new();
        for second in 0..10 {
            add(&mut lines, &row("gw-1", second, Some(f64::from(second))));
        }
        lines
    }

    #[test]
    fn a_line_takes_each_reading_once_and_in_order() {
        let mut lines = lines();
        add(&mut lines, &row("gw-1", 9, Some(50.0)));
        add(&mut lines, &row("gw-1", 3, Some(50.0)));
        add(&mut lines, &row("gw-1", 11, None));
        assert_eq!(lines.len(), 1);
        let points = &lines.values().next().unwrap().points;
        assert_eq!((points.len(), points[9].1), (10, 9.0));
    }

    #[test]
    fn a_chart_rises_from_the_lower_left_to_the_upper_right() {
        let lines = lines();
        let buffer = chart(&[lines.values().next().unwrap()], Rect::new(0, 0, 60, 20));
        let braille = |x: u16, y: u16| buffer[(x, y)].symbol().chars().all(|c| ('\u{2801}'..='\u{28ff}').contains(&c));
        let column = |y: u16| (0..60).find(|x| braille(*x, y));
        let (upper, lower) = (column(4).unwrap(), column(15).unwrap());
        assert!(lower < upper, "the line is at {lower} below and at {upper} above");
    }

    #[test]
    fn each_unit_has_an_axis_of_its_own() {
        let line = |channel: &str, unit: Option<&str>| Series {
            node: "gw-1".to_owned(),
            channel: channel.to_owned(),
            unit: unit.map(str::to_owned),
            ..Series::default()
        };
        let lines = [line("a", Some("°C")), line("b", Some("%")), line("c", Some("°C")), line("d", None)];
        let charts = by_unit(&lines.iter().collect::<Vec<_>>());
        let names: Vec<String> = charts.iter().map(|c| c.iter().map(|line| line.channel.as_str()).collect()).collect();
        assert_eq!(names, ["ac", "b", "d"]);
    }

    #[test]
    fn equal_and_absent_values_have_bounds_too() {
        assert_eq!(bounds([5.0, 5.0].into_iter(), 0.05), (4.0, 6.0));
        assert_eq!(bounds(std::iter::empty(), 0.05), (0.0, 1.0));
    }

    #[test]
    fn a_line_has_gaps_and_one_unit() {
        let mut lines = Lines::new();
        let samples = [
            (0, Some(1.0), "W"),
            (1, Some(0.002), "kW"),
            (2, None, "W"),
            (3, Some(3.0), "W"),
            (4, Some(4.0), "W"),
            (50, Some(5.0), "W"),
        ];
        for (minute, value, unit) in samples {
            let time = &format!("2026-01-01T00:{minute:02}:00Z");
            add_point(&mut lines, "gw-1", "power", &Sample { time, unit: Some(unit), value, ..Sample::default() });
        }
        let values = |part: Vec<(f64, f64)>| part.into_iter().map(|(_, value)| value).collect::<Vec<_>>();
        let found: Vec<_> = lines.values().flat_map(parts).map(values).collect();
        assert_eq!(found, [vec![1.0, 2.0], vec![3.0, 4.0], vec![5.0]]);
    }
}
