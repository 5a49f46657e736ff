//! The HTML page of `--report`: one file that contains its charts and loads nothing.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fmt::Write as _;

use crate::bench::convergence::curve::{Curve, curves};
use crate::bench::convergence::live::show;
use crate::bench::convergence::result::{Live, Report, Run};
use crate::bench::convergence::{compare, table};
use crate::bench::svg;
use crate::bench::svg::{Axis, Line, STYLE, escape, percent, trim, us};
use crate::stats::Percentiles;

/// The whole page. With a baseline, it shows both results.
pub(super) fn page(report: &Report, baseline: Option<&Report>) -> String {
    let mut html = format!(
        "<!doctype html>\n<html lang=\"en\"><head><meta charset=\"utf-8\"><meta name=\"viewport\" \
         content=\"width=device-width, initial-scale=1\"><title>sensorctl bench convergence</title>\
         <style>{STYLE}</style></head><body><main>"
    );
    let _ = write!(html, "<h1>How long until every node holds an update</h1><p class=\"sub\">{}</p>", lead(report));
    let live = report.runs.first().and_then(|run| Some((run, run.live.as_ref()?)));
    for line in live.iter().flat_map(|(run, live)| show::missing(run, live)) {
        let _ = write!(html, "<p class=\"bad\">Missing from the figures, {}</p>", escape(&line));
    }
    for run in &report.runs {
        if let Some(why) = run.invalid_reason() {
            let _ = write!(html, "<p class=\"bad\">{}</p>", escape(&format!("Failed: {}: {why}", run.as_run())));
        }
    }
    for note in report.runs.iter().filter_map(|run| run.overload(report.host.cores)) {
        let _ = write!(html, "<p class=\"sub\">{}</p>", escape(&note));
    }
    html.push_str(&tiles(report));
    html.push_str("<div class=\"charts\">");
    let curves = curves(&report.runs, report.sweep);
    if curves.len() > 1 && curves.iter().any(|curve| curve.runs.len() > 1) {
        figure(
            &mut html,
            if report.sweep { "Flat against hierarchical" } else { "All settings by number of nodes" },
            &side_by_side(&curves),
            "From when an update was due until all nodes held it. Medians of the repetitions.",
        );
    }
    for series in &curves {
        let title = |what: &str| format!("{what}: {}", series.label());
        if series.runs.len() > 1 {
            figure(
                &mut html,
                &title("Latency by number of nodes"),
                &latency_by_nodes(&series.runs, baseline),
                "From when an update was due until that share of the nodes held it. Medians of the repetitions.",
            );
        }
        figure(
            &mut html,
            &title("Distribution of the time to all nodes"),
            &distribution(&series.runs),
            "Share of the updates that all nodes held within a time.",
        );
        match live {
            Some((_, live)) if live.regions.len() > 1 => figure(
                &mut html,
                "Time to all nodes of a region",
                &slowest_regions(live),
                &format!("Median, and p99 above it, of the {REGION_BARS_MAX} slowest regions at most."),
            ),
            Some(_) => {}
            None => figure(
                &mut html,
                &title("Bytes received per node and update"),
                &traffic(&series.runs),
                "All frames, by type: heartbeats, repair and consensus are included, and weigh more when updates are rare.",
            ),
        }
        if let Some(run) = series.runs.iter().rev().find(|run| run.heat.bins > 1) {
            let what = if run.heat.bins < run.setting.nodes { "group of nodes" } else { "node" };
            let row = if run.heat.bins < run.setting.nodes { "writing group" } else { "writing node" };
            let column = if run.heat.bins < run.setting.nodes { "receiving group" } else { "receiving node" };
            let chart = svg::heat(run.heat.bins, &run.heat.means(), row, column, us);
            figure(
                &mut html,
                &format!("Mean time from each {what} to each, {}", run.as_run()),
                &chart,
                "A column that stands out is a slow receiver, and a row that stands out is a slow writer.",
            );
        }
    }
    html.push_str("</div>");
    html.push_str(&table(report, baseline));
    html.push_str(&live.map_or_else(|| method(report), |(run, live)| regions_and_notes(run, live)));
    html + "</main></body></html>\n"
}

fn method(report: &Report) -> String {
    format!(
        "<footer><p>{}</p><p>Writes were due at fixed times whether or not earlier ones had arrived, and every time counts from \
         when the write was <em>due</em>: a stall is charged to all writes that it delayed. An update counts as held by a \
         node once the node holds it or a newer one of the same writer. All clocks are one: the machine's monotonic clock. \
         A run that began more than 1% of its writes late was repeated at a lower rate. The ratio is \
         <em>accepted p50</em>, which counts from when the first node held an update, divided by <em>plain TCP</em>.</p></footer>",
        escape(&report.host.line())
    )
}

/// The end of the page of a running cluster.
fn regions_and_notes(run: &Run, live: &Live) -> String {
    let head: String = show::REGIONS.iter().map(|column| format!("<th>{}</th>", escape(column.name()))).collect();
    let mut html = format!("<div class=\"scroll\"><table><thead><tr>{head}</tr></thead><tbody>");
    for region in &live.regions {
        let cells: String = show::REGIONS.iter().map(|it| format!("<td>{}</td>", escape(&it.text(region)))).collect();
        let _ = write!(html, "<tr>{cells}</tr>");
    }
    let notes: String = show::notes(run, live).iter().map(|note| format!("<p>{}</p>", escape(note))).collect();
    format!("{html}</tbody></table></div><footer>{notes}</footer>")
}

/// Bars that fit side by side with the names of their regions.
const REGION_BARS_MAX: usize = 8;

fn slowest_regions(live: &Live) -> String {
    let mut regions: Vec<_> = live.regions.iter().filter_map(|it| Some((it.region.clone(), it.to_all?))).collect();
    regions.sort_by_key(|(_, times)| Reverse(times.p99_us));
    let (names, times): (Vec<String>, Vec<Percentiles>) = regions.into_iter().take(REGION_BARS_MAX).unzip();
    let stack = |times: &Percentiles| vec![(1, times.p50_us as f64), (0, (times.p99_us - times.p50_us) as f64)];
    let y = Axis::linear(times.iter().map(|times| times.p99_us as f64), "time", us);
    let legend = [("p50".to_owned(), 1), ("from p50 to p99".to_owned(), 0)];
    svg::bars(&y, &names, &times.iter().map(stack).collect::<Vec<_>>(), &legend)
}

fn lead(report: &Report) -> String {
    let first = report.runs.first();
    if let Some(run @ Run { live: Some(live), .. }) = first {
        return escape(&format!(
            "The running cluster, {} probes from {}, {}",
            run.writes, live.writer, report.host.started_at
        ));
    }
    let extent =
        first.map(|run| format!("{} repetitions of {} updates", run.repetitions, run.writes)).unwrap_or_default();
    let links = if report.closed { "links encrypted (TLS)" } else { "links not encrypted" };
    escape(&format!(
        "{} settings, {extent} each, {links}, seed {}, {}",
        report.runs.len(),
        report.seed,
        report.host.started_at
    ))
}

/// The most important figures, at the top of the page.
fn tiles(report: &Report) -> String {
    let mut html = String::from("<div class=\"tiles\">");
    let mut measured: Vec<&Run> = report.runs.iter().filter(|run| run.invalid_reason().is_none()).collect();
    measured.sort_by_key(|run| Reverse(run.setting.nodes));
    let mut listed: Vec<&Run> = measured.first().into_iter().chain(measured.last()).copied().collect();
    listed.dedup_by(|a, b| std::ptr::eq(*a, *b));
    for run in listed {
        let setting = run.as_run();
        let p50 = run.render("p50");
        tile(&mut html, &run.render("p99"), &format!("p99 to all, {setting}; the median is {p50}"));
        if let Some(live) = &run.live {
            tile(&mut html, &format!("± {}", run.render("error_p99")), "error bound of that p99");
            let answered = format!("{} of {}", setting.nodes - live.missing.len(), setting.nodes);
            tile(&mut html, &answered, "nodes answered every probe");
            if let Some(link) = &live.slowest_link {
                tile(&mut html, &us(link.p50_us as f64), &format!("slowest link, {} to {}", link.from, link.to));
            }
        }
        if run.ratio_p50.is_some() {
            let accepted = run.render("accepted_p50");
            let raw = run.render("raw_p50");
            let what = format!("{accepted} from accepted to all against {raw}, medians, {setting}");
            tile(&mut html, &format!("{} × plain TCP", run.render("ratio")), &what);
        } else if run.data_messages_per_node_update > 0.0 {
            tile(&mut html, &run.render("copies"), &format!("messages per update and receiving node, {setting}"));
        }
    }
    html.push_str("</div>");
    html
}

fn tile(html: &mut String, figure: &str, what: &str) {
    let _ = write!(html, "<div class=\"tile\"><b>{}</b><span>{}</span></div>", escape(figure), escape(what));
}

fn count(value: f64) -> String {
    trim(value)
}

fn bytes(value: f64) -> String {
    if value >= 10_000.0 { format!("{} kB", trim(value / 1000.0)) } else { format!("{} B", trim(value)) }
}

/// Median and p99 of all curves in one chart.
fn side_by_side(curves: &[Curve<'_>]) -> String {
    let both = |(i, curve): (usize, &Curve<'_>)| {
        let line = |what: &str, dashed, points| Line {
            name: format!("{what}: {}", curve.label()),
            style: i % 8,
            dashed,
            dots: true,
            points,
        };
        let p50 = curve.points(|run| run.to_all.p50_us);
        let p99 = curve.points(|run| run.to_all.p99_us);
        [line("p50", false, p50), line("p99", true, p99)]
    };
    by_nodes(&curves.iter().enumerate().flat_map(both).collect::<Vec<_>>())
}

fn latency_by_nodes(runs: &[&Run], baseline: Option<&Report>) -> String {
    let nodes = |run: &Run| run.setting.nodes as f64;
    let line = |name: &str, style, dashed, pick: &dyn Fn(&Run) -> Option<u64>| {
        let points = runs.iter().filter_map(|run| Some((nodes(run), pick(run)? as f64)));
        Line { name: name.to_owned(), style, dashed, dots: true, points: points.collect() }
    };
    let mut lines = vec![
        line("to all, p99", 0, false, &|run| Some(run.to_all.p99_us)),
        line("to all, p50", 1, false, &|run| Some(run.to_all.p50_us)),
        line("to half the nodes, p50", 2, false, &|run| Some(run.to_50.p50_us)),
        line("from accepted to all, p50", 6, false, &|run| Some(run.accepted_to_all.p50_us)),
        line("plain TCP to all, p50", 3, true, &|run| run.raw_tcp.map(|raw| raw.p50_us)),
    ];
    if let Some(baseline) = baseline {
        let old = |run: &Run, pick: fn(Percentiles) -> u64| compare::same(baseline, run).map(|old| pick(old.to_all));
        lines.push(line("baseline p99", 4, true, &|run| old(run, |p| p.p99_us)));
        lines.push(line("baseline p50", 5, true, &|run| old(run, |p| p.p50_us)));
    }
    lines.retain(|line| !line.points.is_empty());
    by_nodes(&lines)
}

fn by_nodes(lines: &[Line]) -> String {
    let values = |pick: fn(&(f64, f64)) -> f64| lines.iter().flat_map(move |line| line.points.iter().map(pick));
    let sizes: BTreeSet<u64> = values(|p| p.0).map(|nodes| nodes as u64).collect();
    let x = Axis::log(values(|p| p.0), "nodes", count).marked(sizes.into_iter().map(|nodes| nodes as f64));
    let y = Axis::log(values(|p| p.1), "time", us);
    svg::lines(&x, &y, lines)
}

fn distribution(runs: &[&Run]) -> String {
    let lines: Vec<Line> = runs
        .iter()
        .enumerate()
        .map(|(i, run)| Line {
            name: format!("N = {}", run.setting.nodes),
            style: i % 8,
            dashed: false,
            dots: false,
            points: run.cdf.iter().map(|(us, share)| (*us as f64, *share)).collect(),
        })
        .collect();
    let x = Axis::log(lines.iter().flat_map(|line| line.points.iter().map(|p| p.0)), "time to all nodes", us);
    svg::lines(&x, &Axis::fixed(0.0, 1.0, "share of updates", percent), &lines)
}

/// Message types that have their own colour. All others share one.
const KINDS: &[(&str, &str)] = &[
    ("SENSOR_UPDATE", "push"),
    ("STATE_DIGEST", "digests"),
    ("STATE_UPDATE", "repair"),
    ("KEEPALIVE", "keepalives"),
    ("HEARTBEAT", "heartbeats"),
];

fn traffic(runs: &[&Run]) -> String {
    let stack = |run: &Run| -> Vec<(usize, f64)> {
        let value_of = |kind: &str| run.traffic.get(kind).map_or(0.0, |traffic| traffic.bytes);
        let known: Vec<(usize, f64)> = KINDS.iter().enumerate().map(|(i, (kind, _))| (i, value_of(kind))).collect();
        let rest = run.traffic.values().map(|t| t.bytes).sum::<f64>() - known.iter().map(|(_, b)| b).sum::<f64>();
        known.into_iter().chain([(KINDS.len(), rest.max(0.0))]).collect()
    };
    let stacks: Vec<_> = runs.iter().map(|run| stack(run)).collect();
    let names: Vec<String> = runs.iter().map(|run| format!("N = {}", run.setting.nodes)).collect();
    let legend: Vec<(String, usize)> = KINDS
        .iter()
        .map(|(_, name)| *name)
        .chain(["the rest"])
        .enumerate()
        .map(|(i, name)| (name.to_owned(), i))
        .collect();
    let y =
        Axis::linear(stacks.iter().map(|stack| stack.iter().map(|(_, v)| v).sum()), "bytes per node and update", bytes);
    svg::bars(&y, &names, &stacks, &legend)
}

fn figure(html: &mut String, title: &str, chart: &str, note: &str) {
    let _ = write!(html, "<figure><figcaption>{}</figcaption>{chart}<p>{}</p></figure>", escape(title), escape(note));
}

fn table(report: &Report, baseline: Option<&Report>) -> String {
    let mut html = String::from("<div class=\"scroll\"><table><thead><tr><th>setting</th>");
    let columns = table::measured(&report.runs);
    for column in &columns {
        let _ = write!(html, "<th>{}</th>", escape(column.name()));
    }
    html.push_str("</tr></thead><tbody>");
    for run in &report.runs {
        let requested = run.lowered_rate.map(|_| format!("<small>{}/s could not be kept</small>", run.setting.rate));
        let _ = write!(html, "<tr><td>{}{}</td>", escape(&run.as_run().to_string()), requested.unwrap_or_default());
        if let Some(why) = run.invalid_reason() {
            let _ = write!(html, "<td class=\"bad\" colspan=\"{}\">{}</td></tr>", columns.len(), escape(&why));
            continue;
        }
        let old = baseline.and_then(|baseline| compare::same(baseline, run));
        for column in &columns {
            let current = column.text(run);
            let before = old.map(|old| column.text(old));
            let before = before
                .filter(|before| *before != current)
                .map(|before| format!("<small>was {}</small>", escape(&before)));
            let _ = write!(html, "<td>{}{}</td>", escape(&current), before.unwrap_or_default());
        }
        html.push_str("</tr>");
    }
    html.push_str("</tbody></table></div>");
    html
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::convergence::result::Repetition;
    use crate::bench::convergence::setting::{Setting, Transport};

    fn run(nodes: usize) -> Run {
        let setting =
            Setting { transport: Transport::Memory, nodes, regions: 1, degree: 6, rate: 100.0, ..Setting::default() };
        let mut repetition = Repetition::default();
        (1..=100).for_each(|us| repetition.times.to_all.record(us * nodes as u64).unwrap());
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
        assert!(head.contains("b2 (1 of 3 probes)") && head.contains("c&lt;1&gt;") && !page.contains("c<1>"), "{page}");
        assert!(rest.contains("Slowest link: a2 to b1") && rest.contains("<td>b</td><td>1 of 2</td>"), "{page}");
    }

    #[test]
    fn the_report_page_is_self_contained() {
        let failed = Run::failed(run(1000).setting, "node 3 <stopped>".to_owned());
        let report = report(vec![run(3), run(10), failed]);
        let page = page(&report, Some(&report));
        assert!(page.ends_with("</html>\n") && page.matches("<svg").count() == 3, "{page}");
        assert!(page.contains("node 3 &lt;stopped&gt;") && page.contains("baseline p99"));
        assert!(!page.contains("http") && !page.contains("src=") && !page.contains("NaN"), "{page}");
    }
}
