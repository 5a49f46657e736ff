//! The page of `--report`.

use crate::bench::fusion::{DETECTIONS, Item, Point, Report, columns};
use crate::report::axis::{Axis, percent, trim};
use crate::report::html::{Chart, Page};
use crate::report::svg;
use crate::report::svg::Line;
use sensorctl_fusion::interval::faults_tolerated;

/// A line of a chart: its name, and the function that takes its value from a point.
type Series = (&'static str, fn(&Point) -> f64);

const ERRORS: &[Series] = &[("mean", |p| p.rms_mean), ("fused", |p| p.rms_fused), ("median", |p| p.rms_median)];
const SHARES: &[Series] = &[
    ("mean within 2 sigma", |p| p.mean_within_2_sigma),
    ("within 2 sigma", |p| p.within_2_sigma),
    ("interval holds the truth", |p| p.coverage),
    ("called inconsistent", |p| p.inconsistent),
];
/// Style of the line that shows how many faulty sensors are tolerated.
const LIMIT_STYLE: usize = 4;

pub(super) fn page(report: &Report) -> String {
    let mut page = Page::new("bench fusion", "Fusion under faults");
    page.paragraph(&format!(
        "{} simulated sensors of standard uncertainty 0.1 (a curve between 18 and 22), {} windows for every point, \
         seed {}. Up to {} of them may be wrong (the dashed line); beyond it the only guarantee is that the estimate \
         is marked inconsistent.",
        report.sensors, report.windows, report.seed, report.tolerates
    ));

    page.heading("Simulated sensors");
    section(&mut page, &report.synthetic, report.tolerates);

    if let Some(recorded) = &report.recorded {
        page.heading("Recording: held-out sensors against their neighbours");
        for line in recorded.notes().lines() {
            page.paragraph(line);
        }
        section(&mut page, &recorded.points, faults_tolerated(recorded.neighbours as u64));
    }

    page.heading("Faults found");
    page.table(DETECTIONS, &report.detection);
    page.finish(&[])
}

fn section(page: &mut Page, points: &[Point], tolerates: u64) {
    let mut charts = Vec::new();
    for points in points.chunk_by(|a, b| a.fault == b.fault) {
        charts.push(chart(points, ERRORS, "root mean square error", trim, tolerates));
        charts.push(chart(points, SHARES, "share of windows", percent, tolerates));
    }
    page.charts(&charts);
    let items: Vec<Item<'_>> = points.iter().map(|point| Item { from: "", point }).collect();
    page.table(&columns()[1..], &items);
}

/// Some values of one kind of fault, against the number of faulty sensors.
fn chart(points: &[Point], series: &[Series], what: &'static str, label: fn(f64) -> String, tolerates: u64) -> Chart {
    let mut lines = Vec::new();
    for (style, (name, value)) in series.iter().enumerate() {
        lines.push(Line::new(*name, style, points.iter().map(|point| (point.faulty as f64, value(point)))));
    }

    let x = Axis::linear(svg::xs(&lines), "faulty sensors", trim);
    let y = Axis::linear(svg::ys(&lines), what, label);
    let limit = [(tolerates as f64, 0.0), (tolerates as f64, f64::INFINITY)];
    lines.push(Line::new("tolerated", LIMIT_STYLE, limit).dashed().without_dots());
    Chart::new(format!("{}: {what}", points[0].fault), svg::lines(&x, &y, &lines), "")
}
