//! The table of results, the notes on it, and the comparison with a baseline.

use std::path::Path;

use crate::bench::convergence::live::show;
use crate::bench::convergence::result::{FIGURES, Report, Run};
use crate::bench::convergence::setting::{Fault, Setting, Transport, Victim};
use crate::bench::convergence::swept::Swept;
use crate::bench::convergence::{pairs, real, words};
use crate::bench::pool::spreading::Spreading;
use crate::figure;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, NONE, duration_ms, duration_us, number, or_dash, text, wide};
use sensorctl_core::interface::params::crowd_factor;

/// Columns of the terminal that table, chart and notes fit into.
pub(super) const WIDTH: usize = 100;

/// Columns that say what was measured. Some of them are for `-o wide`, unless their values differ between the runs.
fn setting_columns(runs: &[Run]) -> Vec<Column<Run>> {
    let wide_unless_swept = |column: Column<Run>| {
        let is_swept = runs.iter().any(|run| column.text(run) != column.text(&runs[0]));
        if is_swept { column } else { wide(column) }
    };

    let mut columns: Vec<Column<Run>> = vec![
        text("transport", |run| run.setting.transport.as_str().to_owned()),
        number("nodes", |run| run.setting.nodes.to_string()),
        number("regions", |run| run.setting.regions.to_string()),
        wide_unless_swept(number("processes", |run| chosen(run, run.setting.processes))),
        wide_unless_swept(number("degree", |run| chosen(run, run.setting.degree))),
        number("rate", |run| match run.setting.transport {
            Transport::Model => NONE.to_owned(),
            _ => format!("{}/s", run.as_run().rate),
        }),
        wide_unless_swept(number("payload", |run| chosen(run, run.setting.payload))),
    ];
    if runs.iter().any(|run| run.setting.spreading != Spreading::default()) {
        columns.push(number("round", |run| Swept::RepairInterval.label(&run.setting)));
    }
    if runs.iter().any(|run| run.setting.loss > 0.0) {
        columns.push(number("loss", |run| run.setting.loss_percent()));
    }
    if runs.iter().any(|run| run.setting.fault.is_some()) {
        columns.push(text("fault", |run| or_dash(run.setting.fault.map(Fault::as_str))));
        columns.push(text("victim", |run| or_dash(run.setting.victim.map(Victim::as_str))));
    }
    columns
}

/// Columns of figures, for the table and for the page of `--report`.
const MEASURED: &[Column<Run>] = &[
    number("p50 to all", |run| run.render("p50")),
    number("range", |run| range_ms(run, run.each_to_all.iter().map(|times| times.p50_us))),
    wide(number("p90", |run| run.render("p90"))),
    number("p99", |run| run.render("p99")),
    number("range", |run| range_ms(run, run.each_to_all.iter().map(|times| times.p99_us))),
    number("p50 rounds", |run| run.render("rounds_p50")),
    number("p99 rounds", |run| run.render("rounds_p99")),
    number("bound", |run| run.render("rounds_bound")),
    number("direct", |run| run.render("direct_p99")),
    wide(number("max", |run| run.render("max"))),
    wide(number("p50 to 50%", |run| run.render("to_50_p50"))),
    wide(number("p99 to 99%", |run| run.render("to_99_p99"))),
    wide(number("own region p50", |run| run.render("own_p50"))),
    wide(number("own region p99", |run| run.render("own_p99"))),
    wide(number("other regions p50", |run| run.render("others_p50"))),
    wide(number("other regions p99", |run| run.render("others_p99"))),
    number("p50 error", |run| run.render("error_p50")),
    number("p99 error", |run| run.render("error_p99")),
    number("answered", |run| {
        let nodes = run.setting.nodes;
        run.live.as_ref().map_or(NONE.to_owned(), |live| format!("{} of {nodes}", nodes - live.missing.len()))
    }),
    // Test entry times are already measured from acceptance, and in virtual time a write is accepted when it is due.
    number("accepted p50", |run| match run.setting.transport {
        Transport::Tcp | Transport::Memory => run.render("accepted_p50"),
        Transport::Sim | Transport::Model | Transport::Live => NONE.to_owned(),
    }),
    number("plain TCP", |run| run.render("raw_p50")),
    number("ratio", |run| run.render("ratio")),
    number("copies", |run| run.render("copies")),
    number("far bytes", |run| run.render("far_bytes")),
    wide(number("far copies", |run| run.render("far_copies"))),
    wide(number("messages", |run| run.render("messages"))),
    wide(number("bytes", |run| run.render("bytes"))),
    wide(number("bytes/s", |run| run.render("bytes_per_s"))),
    wide(number("CPU", |run| run.render("cpu_us"))),
    wide(number("memory", |run| run.render("rss_kib"))),
    wide(number("late", |run| run.render("missed"))),
];

/// Columns of `--partition`.
pub(super) const HEALING: &[Column<Run>] = &[
    number("split for", |run| or_dash(run.healing.as_ref().map(|healing| duration_ms(healing.partition_ms)))),
    number("equal after", |run| run.render("heal")),
    number("range", |run| {
        range_ms(run, run.healing.iter().flat_map(|healing| &healing.each).map(|healed| healed.equal_us))
    }),
    number("bytes", |run| run.render("heal_bytes")),
    number("between places", |run| or_dash(run.healing.as_ref().map(|healing| healing.median.far_bytes))),
];

/// Columns of `--fault`.
pub(super) const RECOVERY: &[Column<Run>] = &[
    number("longest wait", |run| run.render("longest_wait")),
    number("normal after", |run| run.render("normal_after")),
    number("taken for dead", |run| run.render("taken_for_dead")),
];

pub(super) const RECOVERY_NOTE: &str = "The living gateways wrote on for 20 s after the fault, and all figures include \
    those readings. LONGEST WAIT, NORMAL AFTER and TAKEN FOR DEAD are of the worst repetition. A delay is normal up to \
    twice the longest before the fault; a dash means that delays were not normal by the end.";

/// The least and the greatest of the times of a run's overlays, in ms; a dash if it had only one.
fn range_ms(run: &Run, times_us: impl Iterator<Item = u64> + Clone) -> String {
    let (Some(least), Some(greatest), Some(2..)) = (times_us.clone().min(), times_us.max(), run.overlays) else {
        return NONE.to_owned();
    };

    // Rounded outwards, so that the range contains the median.
    let (decimals, step_us) = if greatest < 10_000 { (1, 100) } else { (0, 1000) };
    let ms = |steps: u64| (steps * step_us) as f64 / 1000.0;
    format!("{:.decimals$}–{:.decimals$}", ms(least / step_us), ms(greatest.div_ceil(step_us)))
}

/// Formats a setting; a dash for a live run, where this command does not control it.
fn chosen(run: &Run, value: usize) -> String {
    if run.live.is_some() { NONE.to_owned() } else { value.to_string() }
}

/// The columns of figures that at least one run has.
pub(super) fn measured(runs: &[Run]) -> Vec<Column<Run>> {
    filled(MEASURED, runs)
}

/// The columns in which at least one run has a value.
pub(super) fn filled(columns: &[Column<Run>], runs: &[Run]) -> Vec<Column<Run>> {
    columns.iter().filter(|column| runs.iter().any(|run| column.text(run) != NONE)).copied().collect()
}

/// A row for each run. Further tables have the healing or the fault of each, and the regions of a running cluster.
pub(super) fn runs(runs: &[Run], wide: bool) -> String {
    let with_setting =
        |figures: Vec<Column<Run>>| output::table(&[setting_columns(runs), figures].concat(), runs, wide);
    let mut tables = vec![with_setting(measured(runs))];

    if runs.iter().any(|run| run.healing.is_some()) {
        tables.push(with_setting(filled(HEALING, runs)));
    }
    if runs.iter().any(|run| run.recovery.is_some()) {
        tables.push(with_setting(RECOVERY.into()));
    }
    for live in runs.iter().filter_map(|run| run.live.as_ref()).filter(|live| live.regions.len() > 1) {
        tables.push(output::table(show::REGIONS, &live.regions, wide));
    }
    tables.join("\n\n")
}

/// The run of the baseline with the same settings, if there is one, and the new run.
type Pair<'a> = (Option<&'a Run>, &'a Run);

fn comparison_columns<'a>() -> [Column<Pair<'a>>; 9] {
    [
        text("against the baseline", |(_, run)| run.as_run().to_string()),
        number("p50 was", |pair| baseline_text(pair, "p50")),
        number("is", |(_, run)| run.render("p50")),
        number("change", |pair| change(pair, "p50")),
        number("p99 was", |pair| baseline_text(pair, "p99")),
        number("is", |(_, run)| run.render("p99")),
        number("change", |pair| change(pair, "p99")),
        number("messages", |pair| change(pair, "messages")),
        number("bytes", |pair| change(pair, "bytes")),
    ]
}

/// Reads an earlier result.
pub(super) fn read_baseline(path: &Path) -> Result<Report, CliError> {
    let name = path.display().to_string();
    let text = std::fs::read_to_string(path).map_err(|error| CliError::because(name.clone(), &error))?;
    serde_json::from_str(&text).map_err(|error| {
        CliError::because(name, &error).hint("a baseline is the output of `sensorctl bench convergence -o json`")
    })
}

/// The run of the baseline with the same settings.
pub(super) fn baseline_run<'a>(baseline: &'a Report, run: &Run) -> Option<&'a Run> {
    baseline.runs.iter().find(|old| old.as_run() == run.as_run() && old.invalid_reason().is_none())
}

/// A row for each run: the earlier figures, the new ones, and the change in percent.
pub(super) fn comparison(report: &Report, baseline: &Report) -> String {
    let compared = report.runs.iter().filter(|run| run.invalid_reason().is_none());
    let pairs: Vec<Pair<'_>> = compared.map(|run| (baseline_run(baseline, run), run)).collect();

    let mut text = output::table(&comparison_columns(), &pairs, false);
    if pairs.iter().any(|(old, _)| old.is_none()) {
        text.push_str("\nA row of dashes means that the baseline has no valid run with these settings.");
    }
    text
}

fn baseline_text((old, _): &Pair<'_>, name: &str) -> String {
    old.map_or_else(|| NONE.to_owned(), |old| old.render(name))
}

fn change((old, run): &Pair<'_>, name: &str) -> String {
    let figure = |run| figure::value(FIGURES, name, run);
    let both = old.and_then(figure).zip(figure(run));
    both.map_or_else(|| NONE.to_owned(), |(before, current)| percent(before, current))
}

fn percent(before: f64, current: f64) -> String {
    if before > 0.0 { format!("{:+.0}%", (current / before - 1.0) * 100.0) } else { NONE.to_owned() }
}

/// Notes to print with the table.
pub(super) fn notes(report: &Report) -> Vec<String> {
    if let [run @ Run { live: Some(live), .. }] = &report.runs[..] {
        return show::notes(run, live);
    }

    let mut notes = vec![report.host.line()];
    notes.extend(column_notes(report));

    let mut differences: Vec<String> = report.runs.iter().map(|run| differences(report, &run.setting)).collect();
    differences.extend(report.runs.iter().filter_map(sample_note));
    differences.sort();
    differences.dedup();
    notes.extend(differences);

    notes.extend(report.runs.iter().filter_map(|run| model_note(report, run)));
    notes.extend(report.runs.iter().filter_map(run_note));
    notes.extend(report.runs.iter().filter_map(|run| Some(format!("{}: {}", run.setting, run.caveat()?))));
    notes.extend(report.runs.iter().filter_map(|run| run.overload(report.host.cores)));
    notes
}

/// Explains the columns that the table has.
fn column_notes(report: &Report) -> Vec<String> {
    let mut notes = Vec::new();
    if let Some(run) = report.runs.iter().find(|run| run.failed.is_none()) {
        let has_accepted = report.runs.iter().any(|run| !run.setting.transport.is_virtual());
        let repetitions = match run.repetitions {
            1 => "One repetition".to_owned(),
            count => format!("Medians of {count} repetitions"),
        };
        let mut note = format!("{repetitions} of {} writes, from when each write was due.", run.writes);
        if has_accepted {
            note.push_str(" ACCEPTED is measured from when the first gateway held the write.");
        }
        if report.runs.iter().any(|run| run.render("copies") != NONE) {
            note.push_str(" COPIES is the number of messages per write that each other gateway received.");
        }
        notes.push(note);
    }
    if report.runs.iter().any(|run| run.rounds.is_some()) {
        notes.push(
            "Only anti-entropy carried the readings. In a ROUND, each gateway begins one repair on average. BOUND is \
             log2 N + ln N, the rounds that random gossip needs to reach N gateways."
                .into(),
        );
    }

    if report.runs.iter().any(|run| matches!(run.overlays, Some(2..))) {
        notes.push("Each repetition generated a new cluster. RANGE is from the fastest to the slowest, in ms.".into());
    }
    if report.runs.iter().any(|run| run.healing.is_some()) {
        notes.push(
            "The places were split into two groups while each writer wrote once. EQUAL AFTER and the bytes are \
             measured from the end of the partition until all gateways held the same entries."
                .into(),
        );
    }
    if report.runs.iter().any(|run| run.recovery.is_some()) {
        notes.push(RECOVERY_NOTE.into());
    }

    if report.runs.iter().any(|run| run.raw_tcp.is_some()) {
        notes.push("RATIO is ACCEPTED P50 divided by PLAIN TCP, the median time to send to as many receivers.".into());
    }
    if let Some(run) = report.runs.iter().find(|run| run.between_places.is_some()) {
        notes.push(format!(
            "Each region is at one place{}, with {}. DIRECT is the p99 of the network delay to \
             the {}, a lower bound. FAR BYTES is all traffic between places, with heartbeats, per write.",
            if report.sweep { ", and the flat cluster is spread over the same places" } else { "" },
            distances(report, run),
            match run.setting {
                Setting { filtered: true, .. } => "hub",
                Setting { hub: true, .. } => "farthest place through the hub",
                _ => "farthest place",
            },
        ));
    }
    if report.runs.iter().any(|run| run.setting.filtered) {
        notes.push("Only the filtered sites write, and ALL means all gateways of the hub.".into());
    }
    notes
}

/// Says how far apart the places of the first run are, and those of runs that use more or fewer of them.
fn distances(report: &Report, first: &Run) -> String {
    let mut text = first.setting.distances();
    let mut named = vec![first.setting.far_ms];
    for Run { setting, .. } in report.runs.iter().filter(|run| run.between_places.is_some()) {
        if let Some(places) = setting.places
            && !named.contains(&setting.far_ms)
        {
            named.push(setting.far_ms);
            text += &format!(", or {} ms if {places} are used", setting.far_ms);
        }
    }
    text
}

/// Compares a run of the model with the simulation of the same settings; `None` for other runs, or without one.
fn model_note(report: &Report, model: &Run) -> Option<String> {
    if model.setting.transport != Transport::Model {
        return None;
    }

    let full = report.runs.iter().find(|run| is_full_twin(run, model)).filter(|run| run.invalid_reason().is_none())?;
    let ratio = model.to_all.p50_us as f64 / full.to_all.p50_us.max(1) as f64;
    Some(format!("N={}: the model's P50 TO ALL is {ratio:.2} times that of sim", model.setting.nodes))
}

/// Further figures of a run with several regions or places, for which the table has no room.
fn run_note(run: &Run) -> Option<String> {
    if run.invalid_reason().is_some() {
        return None;
    }

    let mut parts = Vec::new();
    if let Some((own, others)) = run.own_region.zip(run.other_regions) {
        parts.push(format!(
            "own region p50 {} p99 {}, other regions p50 {} p99 {}",
            duration_us(own.p50_us),
            duration_us(own.p99_us),
            duration_us(others.p50_us),
            duration_us(others.p99_us)
        ));
    }
    if let Some(pair) = run.between_places.as_ref().and_then(|between| between.worst_pair.as_ref()) {
        let pairs::Pair { from, to, p50_us, direct_us } = pair;
        parts.push(format!(
            "worst pair {from} to {to}: p50 {}, direct {}",
            duration_us(*p50_us),
            duration_us(*direct_us)
        ));
    }
    if parts.is_empty() {
        return None;
    }

    let kilobytes = run.bytes_per_node_second / 1000.0;
    Some(format!("{}: {}; a gateway receives {kilobytes:.1} kB a second", run.as_run(), parts.join("; ")))
}

/// Says how a large simulation was shortened.
pub(super) fn sample_note(run: &Run) -> Option<String> {
    let writers = run.sampled_writers?;
    let gateways = words::gateways(run.setting.nodes);
    Some(if run.members_known {
        format!(
            "The simulated {gateways} knew all members from the start, and {writers} of them wrote; with --full all \
             join and write"
        )
    } else {
        format!("Of the simulated {gateways}, {writers} wrote; with --full all write")
    })
}

/// Names what differs from real gateways with default settings.
fn differences(report: &Report, setting: &Setting) -> String {
    let transport = setting.transport.as_str();
    let factor = crowd_factor(setting.nodes);
    match setting.transport {
        Transport::Model => "model: push only; computed, not measured".to_owned(),
        Transport::Sim => format!(
            "sim: {}default timers, links of about {} ms within a place; no processor time, TLS or history",
            if setting.spreading == Spreading::default() { "" } else { "otherwise " },
            setting.link_ms
        ),
        _ => {
            let has_disk = setting.processes == setting.nodes;
            let parts =
                [(report.closed, ", no TLS"), (has_disk, ", no disk"), (has_disk && report.history, ", no history")];
            let lacking: String = parts.iter().filter(|(is_there, _)| !is_there).map(|(_, text)| *text).collect();
            let checkpoints = format!("a checkpoint every {} s{lacking}", real::checkpoint_ms(setting) / 1000);

            if factor > 1 {
                format!(
                    "{transport} N={}: heartbeats and timeouts {factor} times as long, {checkpoints}",
                    setting.nodes
                )
            } else {
                format!("{transport}: {checkpoints}")
            }
        }
    }
}

/// True if `run` has simulated full gateways with the same settings as the run of the model.
fn is_full_twin(run: &Run, model: &Run) -> bool {
    let full = &run.setting;
    let model = &model.setting;
    full.transport == Transport::Sim
        && (full.nodes, full.degree, full.place_count()) == (model.nodes, model.degree, model.regions)
        && (full.link_ms, full.jitter, full.loss) == (model.link_ms, model.jitter, model.loss)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::convergence::result::Repetition;

    fn run() -> Run {
        let setting = Setting { nodes: 3, regions: 1, rate: 1_000_000.0, ..Setting::default() };
        let mut repetition = Repetition { raw: vec![200], ..Repetition::default() };
        repetition.times.to_all.record(999_000).unwrap();
        repetition.times.accepted_to_all.record(300).unwrap();
        repetition.received.0.insert("SENSOR_UPDATE".into(), (200, 0));
        Run::of(setting, 200, 100, &[repetition])
    }

    fn cells(table: &str) -> Vec<&str> {
        table.lines().nth(1).unwrap().split("  ").map(str::trim).filter(|cell| !cell.is_empty()).collect()
    }

    #[test]
    fn the_table_fits_and_shows_both_sides_of_its_ratio() {
        let table = runs(&[run()], false);
        assert!(table.lines().all(|line| line.chars().count() <= WIDTH), "{table}");
        assert_eq!(cells(&table)[6..], ["300 µs", "200 µs", "1.50", "1.00"], "{table}");
    }

    #[test]
    fn whatever_is_swept_has_a_column() {
        let heading = |runs: &[Run]| super::runs(runs, false).lines().next().unwrap().to_owned();
        let plain = run().setting;
        for (name, setting) in [
            ("LOSS", Setting { loss: 0.07, ..plain }),
            ("DEGREE", Setting { degree: 8, ..plain }),
            ("PAYLOAD", Setting { payload: 100, ..plain }),
        ] {
            assert!(heading(&[run(), Run { setting, ..run() }]).contains(name));
            assert!(!heading(&[run(), run()]).contains(name));
        }
        assert_eq!(Setting { loss: 0.07, ..plain }.loss_percent(), "7%");
    }

    #[test]
    fn only_several_overlays_have_a_range() {
        let range = |overlays| range_ms(&Run { overlays, ..run() }, [43_000, 60_200, 41_000].into_iter());
        assert_eq!([Some(3), Some(1), None].map(range), ["41–61", NONE, NONE]);
    }

    #[test]
    fn a_saturated_machine_and_the_shared_tree_are_named() {
        let setting = Setting { nodes: 1000, regions: 10, rate: 100.0, ..Setting::default() };
        let busy = Run { setting, cpu_us_per_node_update: Some(17.0), ..run() };
        assert_eq!(busy.overload(8), None);
        let note = busy.overload(2).unwrap();
        assert!(note.contains("85% busy") && note.contains("--transport sim --nodes 1000 --regions 10"), "{note}");
        let note = Run { shared_tree: true, ..busy }.overload(8).unwrap();
        assert!(note.contains("shared tree") && !note.contains("saturated"), "{note}");
    }

    #[test]
    fn a_lowered_rate_is_shown_with_its_figures() {
        let lowered = run().lowered_to(20.0);
        assert!(lowered.caveat().unwrap().contains("measured at 20/s") && !lowered.kept_schedule);
        let table = runs(&[lowered], false);
        assert_eq!((cells(&table)[3], cells(&table)[6]), ("20/s", "300 µs"), "{table}");
    }

    #[test]
    fn a_comparison_says_if_the_baseline_lacks_a_run() {
        let report = |nodes| Report {
            schema: String::new(),
            seed: 1,
            host: crate::host::Host::here(),
            history: false,
            closed: false,
            sweep: false,
            runs: vec![Run { setting: Setting { nodes, ..run().setting }, ..run() }],
        };
        let has_note = |nodes| comparison(&report(3), &report(nodes)).contains("no valid run");
        assert_eq!([3, 4].map(has_note), [false, true]);

        let has_baseline = |interval_ms| {
            let spreading = Spreading { no_push: false, repair_interval_ms: Some(interval_ms) };
            baseline_run(&report(3), &Run { setting: Setting { spreading, ..run().setting }, ..run() }).is_some()
        };
        assert_eq!([1000, 2000].map(has_baseline), [true, false]);
    }

    #[test]
    fn changes_are_in_percent_of_the_baseline() {
        assert_eq!((percent(200.0, 150.0).as_str(), percent(100.0, 125.0).as_str()), ("-25%", "+25%"));
        assert_eq!(percent(0.0, 5.0), NONE);
    }
}
