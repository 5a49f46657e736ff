//! The page of `--report`.

use crate::bench::convergence::charts::charts;
use crate::bench::convergence::headline::Headline;
use crate::bench::convergence::live::show;
use crate::bench::convergence::result::{Report, Run};
use crate::bench::convergence::table;
use crate::report::html::Page;
use crate::verdict::Verdict;
use sensorctl_api::text::counted;
use sensorctl_cli::print::output::text;
use sensorctl_values::vec_map::VecSet;

const METHOD: &str = "Readings were due at fixed times whether or not earlier ones had arrived, and times count from \
    then: a stall is charged to all readings that it delayed. A reading has reached a gateway once that holds it, or a \
    newer one of the same writer. Figures are medians of the repetitions. “Copies” counts the messages that a gateway \
    receives for each reading.";
const METHOD_OF_PLACES: &str = "DIRECT is the p99 of the network delay alone, a lower bound. “Far bytes” is the \
    traffic between places for each reading.";
const METHOD_IN_REAL_TIME: &str = "A run that began more than 1% of its writes late was repeated at a lower rate. The \
    ratio is “accepted p50”, which counts from when the first gateway held a reading, divided by “plain TCP”.";

/// The whole page. With a baseline, it shows both results.
pub(super) fn page(report: &Report, baseline: Option<&Report>, verdict: &Verdict) -> String {
    let Headline { sentence, tiles } = Headline::of(&report.runs);
    let mut page = Page::new("bench convergence", &sentence);
    page.paragraph(&lead(report));

    let live = report.runs.first().and_then(|run| Some((run, run.live.as_ref()?)));
    for line in live.iter().flat_map(|(run, live)| show::missing(run, live)) {
        page.warning(&format!("Missing from the figures, {line}"));
    }
    for run in &report.runs {
        if let Some(why) = run.invalid_reason() {
            page.warning(&format!("Failed: {}: {why}", run.as_run().words()));
        }
    }
    if report.runs.iter().any(|run| run.overload(report.host.cores).is_some()) {
        page.warning("The gateways were short of processor time; see the notes below the table.");
    }

    page.tiles(tiles);
    page.charts(&charts(report, baseline));
    verdict.write_to(&mut page);
    tables(&mut page, report, baseline);

    let overloads = report.runs.iter().filter_map(|run| run.overload(report.host.cores));
    for note in report.runs.iter().filter_map(table::sample_note).chain(overloads).collect::<VecSet<String>>() {
        page.paragraph(&note);
    }
    let Some((run, live)) = live else { return page.finish(&method(report)) };
    page.table(show::REGIONS, &live.regions);
    page.finish(&show::notes(run, live))
}

fn tables(page: &mut Page, report: &Report, baseline: Option<&Report>) {
    let columns = [vec![text("setting", setting_text)], table::measured(&report.runs)].concat();
    let rows = || report.runs.iter().map(|run| (run, baseline.and_then(|baseline| table::baseline_run(baseline, run))));
    page.compared_table(&columns, rows());

    if report.runs.iter().any(|run| run.healing.is_some()) {
        let columns = [vec![text("healing", setting_text)], table::filled(table::HEALING, &report.runs)].concat();
        page.table(&columns, &report.runs);
    }
    if report.runs.iter().any(|run| run.recovery.is_some()) {
        page.compared_table(&[&[text("fault", setting_text)], table::RECOVERY].concat(), rows());
    }
}

fn setting_text(run: &Run) -> String {
    match run.lowered_rate {
        Some(_) => format!("{} ({}/s could not be sustained)", run.as_run().words(), run.setting.rate),
        None => run.setting.words(),
    }
}

/// Says how much was measured, and when.
fn lead(report: &Report) -> String {
    let started_at = &report.host.started_at;
    let Some(run) = report.runs.iter().find(|run| run.failed.is_none()) else { return started_at.clone() };
    if let Some(live) = &run.live {
        return format!("The running cluster, {} test entries from {}, {started_at}", run.writes, live.writer);
    }

    let links = if report.runs.iter().all(|run| run.setting.transport.is_virtual()) {
        "a simulated network"
    } else if report.closed {
        "links encrypted (TLS)"
    } else {
        "links not encrypted"
    };
    format!(
        "How long a reading takes to reach every gateway: {}, {} of {} readings, {links}, seed {}, {started_at}",
        counted(report.runs.len() as u64, "run"),
        counted(run.repetitions as u64, "repetition"),
        run.writes,
        report.seed
    )
}

fn method(report: &Report) -> Vec<String> {
    let any = |is: fn(&Run) -> bool| report.runs.iter().any(is);
    let mut notes = vec![report.host.line(), METHOD.to_owned()];
    if any(|run| run.between_places.is_some()) {
        notes.push(METHOD_OF_PLACES.to_owned());
    }
    if any(|run| !run.setting.transport.is_virtual()) {
        notes.push(METHOD_IN_REAL_TIME.to_owned());
    }
    if any(|run| run.recovery.is_some()) {
        notes.push(table::RECOVERY_NOTE.to_owned());
    }
    notes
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
        repetition.received.0.insert("SENSOR_UPDATE".into(), (200, 30_000));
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
            ("number of gateways", "30", Setting { nodes: 30, ..plain }),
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
