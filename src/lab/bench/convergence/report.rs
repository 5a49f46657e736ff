//! The page of `--report`.

use std::cmp::Reverse;

use crate::bench::convergence::curve::{Curve, curves};
use crate::bench::convergence::live::show;
use crate::bench::convergence::result::{Live, Report, Run};
use crate::bench::convergence::swept::Swept;
use crate::bench::convergence::table;
use crate::report::axis::{Axis, percent, trim, us};
use crate::report::html::{Chart, Page};
use crate::report::svg;
use crate::report::svg::Line;
use crate::verdict::Verdict;
use sensorctl_cli::print::output::text;
use sensorctl_core::vec_map::VecSet;

const METHOD: &str = "Writes were due at fixed times whether or not earlier ones had arrived, and latency is measured \
    from when the write was due: a stall is charged to all writes that it delayed. An update counts as held by a node \
    once the node holds it or a newer one of the same writer. All times use the machine's monotonic clock. A run \
    that began more than 1% of its writes late was repeated at a lower rate. The ratio is “accepted p50”, which counts \
    from when the first node held an update, divided by “plain TCP”.";

/// The whole page. With a baseline, it shows both results.
pub(super) fn page(report: &Report, baseline: Option<&Report>, verdict: &Verdict) -> String {
    let mut page = Page::new("bench convergence", "How long until every node holds an update");
    page.paragraph(&lead(report));

    let live = report.runs.first().and_then(|run| Some((run, run.live.as_ref()?)));
    for line in live.iter().flat_map(|(run, live)| show::missing(run, live)) {
        page.warning(&format!("Missing from the figures, {line}"));
    }
    for run in &report.runs {
        if let Some(why) = run.invalid_reason() {
            page.warning(&format!("Failed: {}: {why}", run.as_run()));
        }
    }
    for note in report.runs.iter().filter_map(|run| run.overload(report.host.cores)) {
        page.paragraph(&note);
    }

    page.tiles(tiles(report));
    page.charts(&charts(report, baseline));
    verdict.write_to(&mut page);

    let columns = [vec![text("setting", setting_text)], table::measured(&report.runs)].concat();
    let rows = report.runs.iter().map(|run| (run, baseline.and_then(|baseline| table::baseline_run(baseline, run))));
    page.compared_table(&columns, rows);
    if report.runs.iter().any(|run| run.healing.is_some()) {
        let columns = [vec![text("healing", setting_text)], table::filled(table::HEALING, &report.runs)].concat();
        page.table(&columns, &report.runs);
    }

    for note in report.runs.iter().filter_map(table::sample_note).collect::<VecSet<String>>() {
        page.paragraph(&note);
    }
    let Some((run, live)) = live else { return page.finish(&[report.host.line(), METHOD.to_owned()]) };
    page.table(show::REGIONS, &live.regions);
    page.finish(&show::notes(run, live))
}

fn setting_text(run: &Run) -> String {
    match run.lowered_rate {
        Some(_) => format!("{} ({}/s could not be sustained)", run.as_run(), run.setting.rate),
        None => run.setting.to_string(),
    }
}

fn lead(report: &Report) -> String {
    let first = report.runs.first();
    if let Some(run @ Run { live: Some(live), .. }) = first {
        return format!(
            "The running cluster, {} test entries from {}, {}",
            run.writes, live.writer, report.host.started_at
        );
    }
    let extent =
        first.map(|run| format!("{} repetitions of {} updates", run.repetitions, run.writes)).unwrap_or_default();
    let links = if report.closed { "links encrypted (TLS)" } else { "links not encrypted" };
    format!("{} settings, {extent} each, {links}, seed {}, {}", report.runs.len(), report.seed, report.host.started_at)
}

/// The figures of the largest and the smallest cluster.
fn tiles(report: &Report) -> Vec<(String, String)> {
    let mut measured: Vec<&Run> = report.runs.iter().filter(|run| run.invalid_reason().is_none()).collect();
    measured.sort_by_key(|run| Reverse(run.setting.nodes));
    let mut listed: Vec<&Run> = measured.first().into_iter().chain(measured.last()).copied().collect();
    listed.dedup_by(|a, b| std::ptr::eq(*a, *b));

    let mut tiles = Vec::new();
    for run in listed {
        let setting = run.as_run();
        tiles.push((run.render("p99"), format!("p99 to all, {setting}; the median is {}", run.render("p50"))));

        if let Some(live) = &run.live {
            tiles.push((format!("± {}", run.render("error_p99")), "error bound of that p99".to_owned()));
            let answered = format!("{} of {}", setting.nodes - live.missing.len(), setting.nodes);
            tiles.push((answered, "nodes answered every test entry".to_owned()));
            if let Some(link) = &live.slowest_link {
                tiles.push((us(link.p50_us as f64), format!("slowest link, {} to {}", link.from, link.to)));
            }
        }

        if run.ratio_p50.is_some() {
            let accepted = run.render("accepted_p50");
            let what = format!("{accepted} from accepted to all against {}, medians, {setting}", run.render("raw_p50"));
            tiles.push((format!("{} × the time of plain TCP", run.render("ratio")), what));
        } else if let Some(rounds) = run.rounds {
            let what = format!("rounds to all at the p99, {setting}; log2 N + ln N is {:.1}", rounds.bound);
            tiles.push((run.render("rounds_p99"), what));
        } else if run.data_messages_per_node_update > 0.0 && !setting.filtered {
            tiles.push((run.render("copies"), format!("messages per update and receiving node, {setting}")));
        }
    }
    tiles
}

fn charts(report: &Report, baseline: Option<&Report>) -> Vec<Chart> {
    let mut charts = Vec::new();
    let curves = curves(&report.runs, Swept::of(&report.runs, report.sweep), report.sweep);
    if curves.len() > 1 && curves.iter().any(|curve| curve.runs.len() > 1) {
        charts.push(side_by_side(&curves, report.sweep));
    }
    for curve in &curves {
        if curve.runs.len() > 1 {
            charts.push(latency(curve, baseline));
        }
        charts.push(distribution(curve));
        match &curve.runs[0].live {
            Some(live) if live.regions.len() > 1 => charts.push(slowest_regions(live)),
            Some(_) => {}
            None => charts.push(traffic(curve)),
        }
        charts.extend(curve.runs.iter().rfind(|run| run.heat.bins > 1).map(|run| heat(run)));
    }
    charts
}

/// Median and p99 of all curves in one chart.
fn side_by_side(curves: &[Curve<'_>], is_sweep: bool) -> Chart {
    let mut lines = Vec::new();
    for (i, curve) in curves.iter().enumerate() {
        lines.push(Line::new(format!("p50: {}", curve.label()), i, curve.points(|run| run.to_all.p50_us)));
        lines.push(Line::new(format!("p99: {}", curve.label()), i, curve.points(|run| run.to_all.p99_us)).dashed());
    }
    let swept = curves[0].swept;
    let title =
        if is_sweep { "Flat against hierarchical".to_owned() } else { format!("All settings by {}", swept.name()) };
    Chart::new(
        title,
        times_by(swept, &lines),
        "From when an update was due until all nodes held it. Medians of the repetitions.",
    )
}

fn latency(curve: &Curve<'_>, baseline: Option<&Report>) -> Chart {
    let line = |name: &str, style, pick: &dyn Fn(&Run) -> Option<u64>| {
        let point = |run: &&Run| Some((curve.swept.value(&run.setting), pick(run)? as f64));
        Line::new(name, style, curve.runs.iter().filter_map(point))
    };
    let old = |run: &Run| Some(table::baseline_run(baseline?, run)?.to_all);
    let lines = [
        line("to all, p99", 0, &|run| Some(run.to_all.p99_us)),
        line("to all, p50", 1, &|run| Some(run.to_all.p50_us)),
        line("to half the nodes, p50", 2, &|run| Some(run.to_50.p50_us)),
        line("from accepted to all, p50", 6, &|run| Some(run.accepted_to_all.p50_us)),
        line("plain TCP to all, p50", 3, &|run| Some(run.raw_tcp?.p50_us)).dashed(),
        line("baseline p99", 4, &|run| Some(old(run)?.p99_us)).dashed(),
        line("baseline p50", 5, &|run| Some(old(run)?.p50_us)).dashed(),
    ];
    let note = "From when an update was due until that share of the nodes held it. Medians of the repetitions.";
    Chart::new(format!("Latency by {}: {}", curve.swept.name(), curve.label()), times_by(curve.swept, &lines), note)
}

fn times_by(swept: Swept, lines: &[Line]) -> String {
    svg::lines(&swept.axis(svg::xs(lines)), &Axis::log(svg::ys(lines), "time", us), lines)
}

fn distribution(curve: &Curve<'_>) -> Chart {
    let mut lines = Vec::new();
    for (i, run) in curve.runs.iter().enumerate() {
        let points = run.cdf.iter().map(|(us, share)| (*us as f64, *share));
        lines.push(Line::new(curve.swept.label(&run.setting), i, points).without_dots());
    }

    let x = Axis::log(svg::xs(&lines), "time to all nodes", us);
    let svg = svg::lines(&x, &Axis::fixed(0.0, 1.0, "share of updates", percent), &lines);
    let title = format!("Distribution of the time to all nodes: {}", curve.label());
    Chart::new(title, svg, "Share of the updates that all nodes held within a time.")
}

/// Bars that fit side by side with the names of their regions.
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
    Chart::new("Time to all nodes of a region", svg::bars("time", us, &["p50", "from p50 to p99"], &bars), &note)
}

/// Message types that have their own colour. All others share one.
const KINDS: &[(&str, &str)] = &[
    ("SENSOR_UPDATE", "push"),
    ("STATE_DIGEST", "digests"),
    ("STATE_UPDATE", "repair"),
    ("KEEPALIVE", "keepalives"),
    ("HEARTBEAT", "heartbeats"),
];

fn traffic(curve: &Curve<'_>) -> Chart {
    let mut bars = Vec::new();
    for run in &curve.runs {
        let mut values = vec![0.0; KINDS.len() + 1];
        for (kind, traffic) in &run.traffic {
            let part = KINDS.iter().position(|(known, _)| known == kind).unwrap_or(KINDS.len());
            values[part] += traffic.bytes;
        }
        bars.push((curve.swept.label(&run.setting), values));
    }

    let parts: Vec<&str> = KINDS.iter().map(|(_, name)| *name).chain(["the rest"]).collect();
    let svg = svg::bars("bytes per node and update", bytes, &parts, &bars);
    let note =
        "All frames, by type: heartbeats, repair and consensus are included, and weigh more when updates are rare.";
    Chart::new(format!("Bytes received per node and update: {}", curve.label()), svg, note)
}

fn bytes(value: f64) -> String {
    if value >= 10_000.0 { format!("{} kB", trim(value / 1000.0)) } else { format!("{} B", trim(value)) }
}

fn heat(run: &Run) -> Chart {
    let what = if run.heat.bins < run.setting.nodes { "group of nodes" } else { "node" };
    let svg = svg::heat(run.heat.bins, &run.heat.means(), &format!("writing {what}"), &format!("receiving {what}"), us);
    let note = "A column that stands out is a slow receiver, and a row that stands out is a slow writer.";
    Chart::new(format!("Mean time from each {what} to each, {}", run.as_run()), svg, note)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::convergence::result::Repetition;
    use crate::bench::convergence::setting::{Setting, Transport};
    use crate::bench::pool::spreading::Spreading;

    fn page(report: &Report, baseline: Option<&Report>) -> String {
        super::page(report, baseline, &Verdict::default())
    }

    fn run(nodes: usize) -> Run {
        let setting =
            Setting { transport: Transport::Memory, nodes, regions: 1, degree: 6, rate: 100.0, ..Setting::default() };
        let mut repetition = Repetition::default();
        for us in 1..=100 {
            repetition.times.to_all.record(us * nodes as u64).unwrap();
        }
        Run::of(setting, 200, 100, &[repetition])
    }

    fn report(runs: Vec<Run>) -> Report {
        Report {
            schema: String::new(),
            seed: 1,
            host: Default::default(),
            history: false,
            closed: false,
            sweep: false,
            runs,
        }
    }

    #[test]
    fn the_page_of_a_running_cluster_names_who_is_missing_before_any_figure() {
        let page = page(&report(vec![crate::bench::convergence::live::example()]), None);
        let (head, rest) = page.split_once("<div class=\"tiles\">").unwrap();
        assert!(
            head.contains("b2 (1 of 3 test entries)") && head.contains("c&lt;1&gt;") && !page.contains("c<1>"),
            "{page}"
        );
        assert!(rest.contains("Slowest link: a2 to b1") && rest.contains("<td>b</td><td>1 of 2</td>"), "{page}");
    }

    #[test]
    fn one_chart_has_whichever_setting_was_swept() {
        let plain = Setting { transport: Transport::Sim, ..run(9).setting };
        let spreading = Spreading { no_push: false, repair_interval_ms: Some(250) };
        for (name, mark, setting) in [
            ("repair interval", "250 ms", Setting { spreading, ..plain }),
            ("loss", "0.5%", Setting { loss: 0.005, ..plain }),
            ("degree", "24", Setting { degree: 24, ..plain }),
            ("rate", "20/s", Setting { rate: 20.0, ..plain }),
            ("payload", "200 B", Setting { payload: 200, ..plain }),
            ("number of regions", "3", Setting { regions: 3, ..plain }),
            ("number of nodes", "30", Setting { nodes: 30, ..plain }),
        ] {
            let page = page(&report([plain, setting].map(|setting| Run { setting, ..run(9) }).into()), None);
            assert_eq!((page.matches("<figure").count(), page.matches("Latency by").count()), (3, 1), "{name}");
            assert!(page.contains(&format!("Latency by {name}:")) && page.contains(&format!(">{mark}<")), "{page}");
        }

        assert!(!page(&report(vec![run(9)]), None).contains("Latency by"), "one point is no curve");
    }

    #[test]
    fn the_report_page_is_self_contained() {
        let failed = Run::failed(run(1000).setting, "node 3 <stopped>".to_owned());
        let report = report(vec![run(3), run(10), failed]);
        let page = page(&report, Some(&report));
        assert!(page.ends_with("</html>\n") && page.matches("<figure").count() == 3, "{page}");
        assert!(page.contains("node 3 &lt;stopped&gt;") && page.contains("baseline p99"));
        assert!(!page.contains("http") && !page.contains("src=") && !page.contains("NaN"), "{page}");
    }
}
