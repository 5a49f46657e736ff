//! The page of `--report`.

use crate::bench::failover::{Failovers, MEASURED, Report};
use crate::report::axis::{Axis, percent, trim, us};
use crate::report::html::{Chart, Page};
use crate::report::svg;
use crate::report::svg::Line;
use crate::stats::PercentilesMs;
use crate::verdict::Verdict;
use sensorctl_cli::print::output::text;

const METHOD: &str = "From the fault until a new leader is elected, and until it reports that a checkpoint newer than \
    all before the fault is committed. In virtual time each failover uses a new cluster, and processing takes no \
    time.";

pub(super) fn page(report: &Report, verdict: &Verdict) -> String {
    let mut page = Page::new("bench failover", "How long until another leader has committed");
    page.paragraph(&format!("{} regions of {} voters, {}", report.regions, report.nodes, report.host.started_at));
    page.tiles(report.figures.iter().map(|figure| {
        let what = format!("median, {}, {}", figure.event(), figure.setting());
        (format!("{:.0} ms", figure.committed.p50_ms), what)
    }));

    let mut charts: Vec<Chart> = report.figures.chunk_by(|a, b| a.far_ms == b.far_ms).map(distribution).collect();
    if charts.len() > 1 {
        charts.push(by_distance(report));
    }
    page.charts(&charts);

    page.table(&[&[text("setting", Failovers::setting)], MEASURED].concat(), &report.figures);
    verdict.write_to(&mut page);
    page.finish(&[report.host.line(), METHOD.to_owned()])
}

/// The times of one setting.
fn distribution(figures: &[Failovers]) -> Chart {
    let mut lines = Vec::new();
    for (i, figure) in figures.iter().enumerate() {
        let count = figure.each_ms.len() as f64;
        let points = figure.each_ms.iter().enumerate().map(|(n, ms)| (ms * 1000.0, (n + 1) as f64 / count));
        lines.push(Line::new(figure.event(), i, points).without_dots());
    }

    let x = Axis::linear(svg::xs(&lines), "time to the next commit", us);
    let svg = svg::lines(&x, &Axis::fixed(0.0, 1.0, "share of failovers", percent), &lines);
    Chart::new(figures[0].setting(), svg, "Share of the failovers that completed within a given time.")
}

fn by_distance(report: &Report) -> Chart {
    let mut lines = Vec::new();
    let of_first_setting = report.figures.chunk_by(|a, b| a.far_ms == b.far_ms).next().unwrap_or_default();
    for (i, event) in of_first_setting.iter().map(Failovers::event).enumerate() {
        let line = |what: &str, pick: fn(PercentilesMs) -> f64| {
            let selected = report.figures.iter().filter(|figure| figure.event() == event);
            let points = selected.filter_map(|figure| Some((2.0 * figure.far_ms?, pick(figure.committed) * 1000.0)));
            Line::new(format!("{event}, {what}"), i, points)
        };
        lines.extend([line("median", |times| times.p50_ms), line("longest", |times| times.max_ms).dashed()]);
    }

    let x = Axis::linear(svg::xs(&lines), "round trip between regions, ms", trim);
    let svg = svg::lines(&x, &Axis::linear(svg::ys(&lines), "time to the next commit", us), &lines);
    Chart::new("By distance", svg, "Median and longest failover by the round trip between regions.")
}
