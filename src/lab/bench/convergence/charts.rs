//! The charts on the page of `--report`.

use std::cmp::Reverse;

use crate::bench::convergence::curve::{Curve, curves, shared_conditions};
use crate::bench::convergence::result::{FIGURES, Live, Report, Run};
use crate::bench::convergence::swept::Swept;
use crate::bench::convergence::table;
use crate::figure;
use crate::report::axis::{Axis, percent, trim, us};
use crate::report::html::Chart;
use crate::report::svg;
use crate::report::svg::Line;

/// The grey of the page, for `DIRECT` and other bounds.
const BOUND_STYLE: usize = 3;
const DIRECT: &str = "DIRECT: the network alone, p99";
/// Runs share one line for `DIRECT` if its largest value is at most this many times the smallest.
const SAME_DIRECT: f64 = 1.05;

/// First the charts that the headline is about, and then those of each curve.
pub(super) fn charts(report: &Report, baseline: Option<&Report>) -> Vec<Chart> {
    let mut charts: Vec<Chart> = report.runs.iter().filter_map(timeline).collect();

    let curves = curves(&report.runs, Swept::of(&report.runs, report.sweep), report.sweep);
    let are_points = curves.iter().all(|curve| curve.runs.len() == 1);
    if are_points && !curves.is_empty() {
        let runs: Vec<_> = curves.iter().map(|curve| (curve.label_among(&curves), curve.runs[0])).collect();
        charts.push(distribution(&runs, &shared_conditions(&curves)));
        charts.extend(traffic(&runs, &shared_conditions(&curves)));
    } else if curves.len() > 1 {
        charts.push(side_by_side(&curves, report.sweep));
        charts.extend(far_bytes(&curves));
    }

    for curve in &curves {
        if curve.runs.len() > 1 {
            charts.push(latency(curve, baseline));
        }
        if !are_points {
            let runs: Vec<_> = curve.runs.iter().map(|run| (curve.swept.label(&run.setting), *run)).collect();
            charts.push(distribution(&runs, &curve.label()));
            charts.extend(traffic(&runs, &curve.label()));
        }
        charts.extend(curve.runs[0].live.as_ref().filter(|live| live.regions.len() > 1).map(slowest_regions));
        charts.extend(curve.runs.iter().rfind(|run| run.heat.bins > 1).map(|run| heat(run)));
    }
    charts
}

/// The style of the curve with this number, which is never that of the bounds.
fn style(index: usize) -> usize {
    index + (index + 4) / 7
}

/// A figure along a curve.
fn line(name: impl Into<String>, style: usize, curve: &Curve<'_>, figure: &str) -> Line {
    let point = |run: &&Run| Some((curve.swept.value(&run.setting), figure::value(FIGURES, figure, run)?));
    Line::new(name, style, curve.runs.iter().filter_map(point))
}

fn direct_us(run: &Run) -> Option<f64> {
    figure::value(FIGURES, "direct_p99", run)
}

/// Median and p99 of all curves in one chart.
fn side_by_side(curves: &[Curve<'_>], is_sweep: bool) -> Chart {
    let mut lines = Vec::new();
    for (i, curve) in curves.iter().enumerate() {
        let label = curve.label_among(curves);
        lines.push(line(format!("{label}: p99"), style(i), curve, "p99"));
        lines.push(line(format!("{label}: median"), style(i), curve, "p50").dashed());
    }

    let directs = |curve: &Curve<'_>| curve.runs.iter().map(|run| direct_us(run)).collect::<Vec<_>>();
    if curves.iter().all(|curve| directs(curve) == directs(&curves[0])) {
        lines.push(line(DIRECT, BOUND_STYLE, &curves[0], "direct_p99").dotted());
    } else {
        for (i, curve) in curves.iter().enumerate() {
            lines.push(line(format!("{}: DIRECT", curve.label_among(curves)), style(i), curve, "direct_p99").dotted());
        }
    }

    let swept = curves[0].swept;
    let title = if is_sweep { "Flat against regions".to_owned() } else { format!("All settings by {}", swept.name()) };
    let note = format!("Time until all gateways held a reading: {}.", shared_conditions(curves));
    Chart::new(title, times_by(swept, &lines), &note)
}

/// `None` if all gateways are at one place.
fn far_bytes(curves: &[Curve<'_>]) -> Option<Chart> {
    let each = |(i, curve): (usize, &Curve<'_>)| line(curve.label_among(curves), style(i), curve, "far_bytes");
    let lines: Vec<Line> = curves.iter().enumerate().map(each).collect();
    svg::ys(&lines).next()?;

    let y = Axis::log(svg::ys(&lines), "bytes for each reading", bytes);
    let svg = svg::lines(&curves[0].swept.axis(svg::xs(&lines)), &y, &lines);
    Some(Chart::new("Bytes between places", svg, "All traffic between places, with heartbeats and repairs."))
}

fn latency(curve: &Curve<'_>, baseline: Option<&Report>) -> Chart {
    let mut lines = vec![
        line("to all, p99", 0, curve, "p99"),
        line("to all, median", 1, curve, "p50"),
        line("to half of the gateways, median", 2, curve, "to_50_p50"),
    ];
    // In virtual time a reading is accepted when it is due.
    if !curve.runs[0].setting.transport.is_virtual() {
        lines.push(line("from accepted to all, median", 6, curve, "accepted_p50").dashed());
    }
    lines.push(line("plain TCP to all, median", BOUND_STYLE, curve, "raw_p50").dashed());
    lines.push(line(DIRECT, BOUND_STYLE, curve, "direct_p99").dotted());

    for (name, style, figure) in [("baseline p99", 4, "p99"), ("baseline median", 5, "p50")] {
        let point = |run: &&Run| {
            let earlier = table::baseline_run(baseline?, run)?;
            Some((curve.swept.value(&run.setting), figure::value(FIGURES, figure, earlier)?))
        };
        lines.push(Line::new(name, style, curve.runs.iter().filter_map(point)).dashed());
    }

    let note = "From when a reading was due until that share of the gateways held it.";
    Chart::new(format!("Latency by {}: {}", curve.swept.name(), curve.label()), times_by(curve.swept, &lines), note)
}

fn times_by(swept: Swept, lines: &[Line]) -> String {
    svg::lines(&swept.axis(svg::xs(lines)), &Axis::log(svg::ys(lines), "time", us), lines)
}

/// The distributions of runs, each with its name. `conditions` are those of all.
fn distribution(runs: &[(String, &Run)], conditions: &str) -> Chart {
    let mut lines = Vec::new();
    for (i, (name, run)) in runs.iter().enumerate() {
        let points = run.cdf.iter().map(|(us, share)| (*us as f64, *share));
        lines.push(Line::new(name, style(i), points).without_dots());
    }

    let upright = |name: String, style, us: f64| Line::new(name, style, [(us, 0.0), (us, 1.0)]).dotted();
    let directs: Vec<f64> = runs.iter().filter_map(|(_, run)| direct_us(run)).collect();
    let least = directs.iter().copied().fold(f64::INFINITY, f64::min);
    if directs.len() == runs.len() && directs.iter().all(|direct| *direct <= least * SAME_DIRECT) {
        lines.push(upright(DIRECT.to_owned(), BOUND_STYLE, least));
    } else {
        for (i, (name, run)) in runs.iter().enumerate() {
            lines.extend(direct_us(run).map(|us| upright(format!("{name}: DIRECT"), style(i), us)));
        }
    }

    let x = Axis::log(svg::xs(&lines), "time to all gateways", us);
    let svg = svg::lines(&x, &Axis::fixed(0.0, 1.0, "share of readings", percent), &lines);
    let title = format!("Distribution of the time to all: {conditions}");
    Chart::new(title, svg, "Share of the readings that all gateways held within a time.")
}

/// The chart of a fault begins this long before it.
const BEFORE_FAULT_US: i64 = 5_000_000;
/// Of more readings than this, it shows the slowest of each few.
const READINGS_DRAWN_MAX: usize = 5000;

/// Each reading's delay in the repetition with the longest wait; `None` for a run without a fault.
fn timeline(run: &Run) -> Option<Chart> {
    let trials = &run.recovery.as_ref()?.each;
    let trial = trials.iter().max_by_key(|trial| trial.longest_wait_us)?;
    let samples = &trial.samples[trial.samples.partition_point(|sample| sample.written_us < -BEFORE_FAULT_US)..];

    let chunk = samples.len().div_ceil(READINGS_DRAWN_MAX).max(1);
    let slowest = samples.chunks(chunk).filter_map(|chunk| chunk.iter().max_by_key(|sample| sample.delay_us));
    let points = slowest.map(|sample| (sample.written_us as f64 / 1e6, sample.delay_us as f64));
    let name = if chunk == 1 { "a reading".to_owned() } else { format!("the slowest of {chunk} readings") };

    let from_s = (samples.first()?.written_us as f64 / 1e6).min(-1.0);
    let to_s = (samples.last()?.written_us as f64 / 1e6).ceil().max(1.0);
    let mut lines = vec![Line::new(name, 1, points).scattered()];
    lines.extend(direct_us(run).map(|us| Line::new(DIRECT, BOUND_STYLE, [(from_s, us), (to_s, us)]).dotted()));

    let x = Axis::fixed(from_s, to_s, "time of writing, from the fault", |s| format!("{} s", trim(s)));
    let y = Axis::log(svg::ys(&lines), "time to all living gateways", us);
    let fault = run.setting.fault_words()?;
    // It lies below the readings, since the slowest of them were written at the fault.
    lines.insert(0, Line::new(fault, 0, [(0.0, 0.0), (0.0, f64::INFINITY)]).dashed().without_dots());

    let note = match trials.len() {
        1 => String::new(),
        count => format!("The one of {count} repetitions that had the longest wait."),
    };
    Some(Chart::new(format!("Delay of each reading: {}", run.setting.words()), svg::lines(&x, &y, &lines), &note))
}

/// The page shows no more regions than this as bars.
const REGION_BARS_MAX: usize = 8;

fn slowest_regions(live: &Live) -> Chart {
    let mut regions: Vec<_> = live.regions.iter().filter_map(|row| Some((row.region.clone(), row.to_all?))).collect();
    regions.sort_by_key(|(_, times)| Reverse(times.p99_us));
    let bars: Vec<_> = regions
        .into_iter()
        .take(REGION_BARS_MAX)
        .map(|(name, times)| (name, vec![times.p50_us as f64, (times.p99_us - times.p50_us) as f64]))
        .collect();

    let note = format!("Median and p99 of the slowest regions (up to {REGION_BARS_MAX}).");
    let svg = svg::bars("time", us, &["median", "from there to the p99"], &bars);
    Chart::new("Time to all gateways of a region", svg, &note)
}

/// Message types that have their own colour. All others share one.
const KINDS: &[(&str, &str)] = &[
    ("SENSOR_UPDATE", "push"),
    ("STATE_DIGEST", "digests"),
    ("STATE_UPDATE", "repair"),
    ("KEEPALIVE", "keepalives"),
    ("HEARTBEAT", "heartbeats"),
];

/// `None` if no run has counted bytes, as the model and a running cluster do not.
fn traffic(runs: &[(String, &Run)], conditions: &str) -> Option<Chart> {
    let mut bars = Vec::new();
    for (name, run) in runs.iter().filter(|(_, run)| run.bytes_per_node_update > 0.0) {
        let mut values = vec![0.0; KINDS.len() + 1];
        for (kind, traffic) in &run.traffic {
            let part = KINDS.iter().position(|(known, _)| known == kind).unwrap_or(KINDS.len());
            values[part] += traffic.bytes;
        }
        bars.push((name.clone(), values));
    }
    if bars.is_empty() {
        return None;
    }

    let parts: Vec<&str> = KINDS.iter().map(|(_, name)| *name).chain(["the rest"]).collect();
    let svg = svg::bars("bytes for each reading", bytes, &parts, &bars);
    let note = "All messages, by type. Heartbeats, repair and consensus weigh more when readings are rare.";
    Some(Chart::new(format!("Bytes that a gateway receives: {conditions}"), svg, note))
}

fn bytes(value: f64) -> String {
    match value {
        ..1e3 => format!("{} B", trim(value)),
        ..1e6 => format!("{} kB", trim(value / 1e3)),
        _ => format!("{} MB", trim(value / 1e6)),
    }
}

fn heat(run: &Run) -> Chart {
    let what = if run.heat.bins < run.setting.nodes { "group of gateways" } else { "gateway" };
    let svg = svg::heat(run.heat.bins, &run.heat.means(), &format!("writing {what}"), &format!("receiving {what}"), us);
    let note = "A column that stands out is a slow receiver, and a row that stands out is a slow writer.";
    Chart::new(format!("Mean time from each {what} to each: {}", run.as_run().words()), svg, note)
}
