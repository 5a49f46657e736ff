//! The benchmarks run and report consistent figures. No test asserts a speed.

use std::fs::File;
use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::harness::Cluster;
use crate::poll::continuously_until;

#[test]
fn convergence_is_measured_beside_plain_tcp_in_processes_of_their_own() {
    let c = Cluster::prepare();
    let few = ["--writes", "20", "--repetitions", "2", "--rate", "200"];
    let report = c.json(&[&["bench", "convergence", "--processes"], &few[..]].concat());
    let run = &report["runs"][0];
    assert_eq!(
        (run["nodes"].as_u64(), run["processes"].as_u64(), run["writes"].as_u64()),
        (Some(3), Some(3), Some(20))
    );
    let figure = |what: &str, p: &str| run[what][p].as_u64().unwrap();
    assert!(figure("to_all", "p50_us") > 0 && figure("to_all", "p50_us") <= figure("to_all", "max_us"), "{report}");
    assert!(figure("to_50", "p50_us") <= figure("to_all", "p50_us"), "{report}");
    assert!(figure("raw_tcp", "p50_us") > 0 && run["frame_bytes"].as_u64().unwrap() > 100, "{report}");
    assert!(run["data_messages_per_node_update"].as_f64().unwrap() >= 0.66, "two of three hear of it: {report}");
    assert!(!report["host"]["cores"].is_null() && report["seed"] == 1, "{report}");
}

#[test]
#[ignore = "long"]
fn anti_entropy_is_measured_alone_over_tcp_at_each_interval() {
    let c = Cluster::prepare();
    let few = ["--writes", "10", "--repetitions", "1", "--rate", "50"];
    let report = c.json(&[&["bench", "convergence", "--no-push", "--repair-interval", "50ms,0.2"], &few[..]].concat());

    let runs = report["runs"].as_array().unwrap();
    assert_eq!(runs.iter().map(|run| run["repair_interval_ms"].as_u64().unwrap()).collect::<Vec<_>>(), [50, 200]);
    for run in runs {
        assert!(run["no_push"] == true && run["rounds"]["p99"].as_f64() > Some(0.0), "{run}");
        assert!(run["traffic"]["STATE_UPDATE"]["bytes"].as_f64() > Some(30.0), "repairs carry the readings: {run}");
    }

    for wrong in [&["--repair-interval", "0"][..], &["--no-push", "--transport", "model"], &["--no-push", "--live"]] {
        c.fails(2, &[&["bench", "convergence"], wrong].concat());
    }
}

#[test]
#[ignore = "long"]
fn a_sweep_in_one_process_leaves_a_page_a_baseline_and_a_verdict() {
    let c = Cluster::prepare();
    let (page, old) = (c.home.path().join("report.html"), c.home.path().join("old.json"));
    let few = ["--nodes", "2,4", "--transport", "tcp,memory", "--writes", "20", "--repetitions", "1", "--rate", "200"];
    let sweep = [&["bench", "convergence", "--report", page.to_str().unwrap()], &few[..]].concat();
    let report = c.json(&sweep);
    let runs = report["runs"].as_array().unwrap();
    let shape: Vec<_> =
        runs.iter().map(|run| (run["transport"].as_str().unwrap(), run["nodes"].as_u64().unwrap())).collect();
    assert_eq!(shape, [("tcp", 2), ("tcp", 4), ("memory", 2), ("memory", 4)], "{report}");
    assert!(runs.iter().all(|run| run["failed"].is_null()), "{report}");
    let html = std::fs::read_to_string(&page).unwrap();
    assert!(
        html.contains("4 gateways in one region, in memory") && html.ends_with("</html>\n"),
        "a page with every run"
    );
    std::fs::write(&old, report.to_string()).unwrap();
    let again = ["bench", "convergence", "--nodes", "2", "--writes", "10", "--repetitions", "1", "--rate", "200"];
    let against = ["--baseline", old.to_str().unwrap(), "--threshold", "p99<0ms", "--loss", "0.1"];
    let output = c.fails(5, &[&again[..], &against].concat());
    assert!(output.contains("p99<0ms") && output.contains("P99 WAS"), "{output}");
    assert!(output.contains("no effect here; add --transport sim"), "{output}");
    let output = c.fails(2, &["bench", "convergence", "--threshold", "p98<1ms"]);
    assert!(output.contains("no figure \"p98\""), "{output}");
}

#[test]
#[cfg(target_os = "linux")]
#[ignore = "long"]
fn a_worker_that_is_killed_fails_the_run_with_that_reason() {
    let c = Cluster::prepare();
    let log = c.home.path().join("stderr");
    let mut command = c.command(&["bench", "convergence", "--processes", "--writes", "1000", "--rate", "50"]);
    let mut bench = command.stdout(Stdio::null()).stderr(File::create(&log).unwrap()).spawn().unwrap();
    let workers = || -> Vec<Pid> {
        let parent = format!("\nPPid:\t{}\n", bench.id());
        let pids = std::fs::read_dir("/proc").unwrap().filter_map(|it| it.ok()?.file_name().to_str()?.parse().ok());
        let is_worker = |pid: &i32| {
            std::fs::read_to_string(format!("/proc/{pid}/status")).is_ok_and(|status| status.contains(&parent))
        };
        pids.filter(is_worker).filter_map(Pid::from_raw).collect()
    };
    let third = c.until("all workers run", || workers().get(2).copied());
    kill_process(third, Signal::KILL).unwrap();
    assert_eq!(bench.wait().unwrap().code(), Some(4));
    let output = std::fs::read_to_string(&log).unwrap();
    assert!(output.contains("has exited unexpectedly"), "{output}");
}

#[test]
fn a_rate_that_cannot_be_kept_is_lowered_and_passes_no_threshold() {
    let c = Cluster::prepare();
    let (log, out) = (c.home.path().join("stderr"), c.home.path().join("stdout"));
    let few = ["bench", "convergence", "--rate", "500", "--writes", "40", "--repetitions", "1", "--no-raw"];
    let mut command = c.command(&[&few[..], &["--threshold", "p99<100s", "-o", "json"]].concat());
    let mut start = || command.stdout(File::create(&out).unwrap()).stderr(File::create(&log).unwrap()).spawn().unwrap();
    let output = || std::fs::read_to_string(&log).unwrap();

    let mut bench = start();
    continuously_until("the rate is lowered", output, || {
        let has_ended = bench.try_wait().unwrap().is_some();
        if output().contains("trying 200/s") {
            return Some(());
        }
        // Its writes take only 80 ms, so this thread may not have run at all during them.
        if has_ended {
            bench = start();
        }

        // Stopping and resuming the benchmark simulates a busy machine.
        for signal in [Signal::STOP, Signal::CONT] {
            kill_process(Pid::from_child(&bench), signal).unwrap();
            std::thread::park_timeout(Duration::from_millis(10));
        }
        None
    });
    let (status, output) = (bench.wait().unwrap(), output());
    let report: serde_json::Value = serde_json::from_slice(&std::fs::read(out).unwrap()).unwrap();
    let run = &report["runs"][0];
    assert!(run["rate"] == 500.0 && run["kept_schedule"] == false, "{report}");
    assert!(run["lowered_rate"].as_f64().unwrap() <= 200.0 && run["to_all"]["p50_us"].as_u64() > Some(0), "{report}");
    assert_eq!(status.code(), Some(5), "{output}");
    assert!(output.contains("p99<100s is unknown") && output.contains("so it was measured at"), "{output}");
}

#[test]
fn flat_and_regions_are_drawn_in_the_terminal_and_on_the_page() {
    let c = Cluster::prepare();
    let page = c.home.path().join("sweep.html");
    let few = ["--sweep", "--transport", "sim", "--nodes", "3,6", "--writes", "10", "--repetitions", "1"];
    let rest = ["--report", page.to_str().unwrap(), "--threshold", "p99<0ms"];
    let output = c.fails(5, &[&["bench", "convergence"], &few[..], &rest].concat());
    assert!(output.contains("A p99: flat") && output.contains("B p99: regions"), "{output}");
    assert!(output.contains(&format!("report: {}", page.display())) && output.contains("sim N=6 R=2"), "{output}");
    assert!(output.contains("verdict: failed"), "{output}");

    let html = std::fs::read_to_string(page).unwrap();
    assert!(html.contains("<h1>At 6 gateways, two regions are ") && html.contains("Flat against regions"), "{html}");
    assert!(
        html.contains("DIRECT: ") && html.contains("sensorctl bench convergence --sweep --transport sim"),
        "{html}"
    );
}

#[test]
fn a_simulated_fault_is_judged_drawn_and_written_as_samples() {
    let c = Cluster::prepare();
    let [page, samples, earlier] = ["fault.html", "fault.csv", "old.json"].map(|name| c.home.path().join(name));
    let fault = ["bench", "convergence", "--fault", "hang", "--rate", "5", "--writes", "10", "--repetitions", "2"];
    let files = ["--report", page.to_str().unwrap(), "--samples", samples.to_str().unwrap()];
    let limits = ["--threshold", "taken_for_dead=0", "--threshold", "longest_wait<20s"];

    let report = c.json(&[&fault[..], &files, &limits].concat());
    let run = &report["runs"][0];
    assert!(run["victim"] == "leader" && run["recovery"]["each"][1].is_object(), "{run}");
    assert_eq!(report["verdict"]["passed"], true);
    assert_eq!(report["verdict"]["thresholds"][1]["value"].as_f64(), run["recovery"]["longest_wait_us"].as_f64());
    assert_eq!(std::fs::read_to_string(&samples).unwrap().lines().count(), 1 + 2 * (10 + 100));
    assert!(std::fs::read_to_string(&page).unwrap().contains("Delay of each reading"));

    std::fs::write(&earlier, report.to_string()).unwrap();
    let output =
        c.fails(5, &[&fault[..], &["--baseline", earlier.to_str().unwrap(), "--threshold", "max<0s"]].concat());
    assert!(output.contains("+0%"), "a result with a verdict is a baseline too: {output}");

    for wrong in [&["--transport", "tcp"][..], &["--transport", "model"], &["--victim", "border"], &["--live"]] {
        c.fails(2, &[&fault[..], wrong].concat());
    }
    let same_file = ["--report", samples.to_str().unwrap(), "--samples", samples.to_str().unwrap()];
    assert!(c.fails(2, &[&fault[..], &same_file].concat()).contains("the same file"));
}

#[test]
fn the_running_cluster_is_measured_and_a_stopped_gateway_is_reported() {
    let c = Cluster::start();
    let page = c.home.path().join("live.html");
    let live = ["--node", "gw-1", "bench", "convergence", "--live", "--writes", "10", "--rate", "20"];
    let output = c.ok(&[&live[..], &["--timeout", "1m", "--report", page.to_str().unwrap()]].concat());
    assert!(output.contains("live") && output.contains("3 of 3"), "{output}");
    assert!(std::fs::read_to_string(&page).unwrap().contains("Slowest link: "));
    assert!(!c.ok(&["--node", "gw-2", "get", "**", "-o", "json"]).contains("@probe"));

    c.ok(&["cluster", "kill", "gw-3"]);
    let output = c.fails(4, &[&live[..], &["--timeout", "1s", "--threshold", "p99<100s"]].concat());
    assert!(output.contains("gw-3 (10 of 10 test entries)"), "{output}");
    for wrong in [&["--live", "--nodes", "5"][..], &["--timeout", "1s"], &["--live", "--timeout", "1h"]] {
        c.fails(2, &[&["bench", "convergence"], wrong].concat());
    }
}

#[test]
fn failover_is_measured_from_the_kill_to_the_next_commit() {
    let c = Cluster::prepare();
    let report = c.json(&["bench", "failover", "--kills", "2"]);
    let failovers = report["failovers"].as_array().unwrap();
    assert_eq!(failovers.len(), 2, "{report}");
    for failover in failovers {
        assert!(failover["killed"] != failover["leader"] && failover["ms"].as_f64().unwrap() > 0.0, "{failover}");
    }
    assert!(failovers[1]["index"].as_u64() > failovers[0]["index"].as_u64(), "{report}");
}

#[test]
fn throughput_is_of_what_all_nodes_hold_and_a_hot_key_ends_with_its_last_value_on_all() {
    let c = Cluster::prepare();
    let report = c.json(&["bench", "throughput", "--keys", "2000", "--hot-ms", "100", "--repetitions", "1"]);
    let (flood, hot) = (&report["floods"][0], &report["hot"][0]);
    let stored = flood["updates_per_s"].as_f64().unwrap();
    assert!(stored > 0.0 && flood["accepted_per_s"].as_f64().unwrap() >= stored, "{report}");
    assert!(flood["bytes_per_update"].as_f64().unwrap() > 100.0, "two nodes received each: {report}");
    assert!(hot["updates_per_s"].as_f64().unwrap() > 0.0, "{report}");
    let seen = hot["seen_elsewhere"].as_f64().unwrap();
    assert!(seen > 0.0 && seen <= 1.0, "{report}");
}

#[test]
fn a_newcomer_gets_members_first_and_a_stopped_node_only_what_has_changed() {
    let c = Cluster::prepare();
    let few = ["--entries", "2000", "--newcomers", "1", "--pause-s", "1", "--rate", "1000", "--stale", "50"];
    let report = c.json(&[&["bench", "catchup"], &few[..]].concat());
    let (newcomer, paused) = (&report["newcomers"][0], &report["paused"]);
    assert!(newcomer["held_us"].as_u64().unwrap() > 0 && newcomer["members_first"] == true, "{report}");
    assert_eq!((paused["keys"].as_u64(), paused["written"].as_u64()), (Some(50), Some(1000)), "{report}");
    let changes = paused["changes"].as_u64().unwrap();
    assert!((50..2000).contains(&changes), "each of the keys, and not every entry: {report}");
}

#[test]
fn dead_gateways_are_detected_by_all_others_and_rejoin() {
    let c = Cluster::prepare();
    let report = c.json(&["bench", "death", "--nodes", "4", "--deaths", "2"]);
    let row = |i: usize| &report["deaths"][i];
    assert_eq!((row(0)["how"].as_str(), row(1)["how"].as_str()), (Some("killed"), Some("stopped")), "{report}");
    for figure in [row(0), row(1)] {
        assert_eq!((figure["nodes"].as_u64(), figure["times"].as_u64()), (Some(4), Some(2)), "{report}");
        let (each, last) = (figure["each"]["p50_us"].as_u64().unwrap(), figure["last"]["max_us"].as_u64().unwrap());
        assert!(0 < each && each <= last, "{report}");
    }
    // A stopped process keeps its connections open, so detection takes `silence_max` minus at most one keepalive
    // interval.
    assert!(row(1)["each"]["p50_us"].as_u64().unwrap() >= 1_500_000, "{report}");
}

#[test]
#[ignore = "long"]
fn a_global_checkpoint_takes_a_round_trip_between_regions_in_virtual_time() {
    let measured = Cluster::prepare().json(&["bench", "checkpoint", "--transport", "sim", "--checkpoints", "3"]);
    let figures = &measured["figures"][0];
    let [across, total] = ["across", "total"].map(|stage| figures[stage]["p50_ms"].as_f64().unwrap());
    assert!(figures["checkpoints"] == 3 && 30.0 <= across && across < total, "{figures}");
}

#[test]
fn a_repair_sends_only_the_entries_that_differ() {
    let measured = Cluster::prepare().json(&["bench", "reconcile", "--entries", "1000", "--differ", "0,10"]);
    assert_eq!([0, 1].map(|run| measured["runs"][run]["entries_sent"].as_u64()), [Some(0), Some(10)]);
}

#[test]
fn a_listed_scenario_is_simulated() {
    let c = Cluster::prepare();
    assert!(c.ok(&["sim", "list"]).lines().any(|line| line.starts_with("calm ")));
    c.ok(&["sim", "run", "calm", "--seed", "1"]);
}

#[test]
#[ignore = "long"]
fn fusing_is_measured_on_simulated_sensors_whose_truth_is_known() {
    let c = Cluster::prepare();
    let report = c.home.path().join("fusion.html");
    let measured = c.json(&["bench", "fusion", "--windows", "50", "--report", report.to_str().unwrap()]);
    let points = measured["synthetic"].as_array().unwrap();
    let figure =
        |fault: &str, faulty: u64| points.iter().find(|p| p["fault"] == fault && p["faulty"] == faulty).unwrap();
    assert!(figure("collusion", 3)["coverage"].as_f64().unwrap() >= 0.98, "{}", figure("collusion", 3));
    assert!(figure("collusion", 3)["rms_mean"].as_f64() > figure("collusion", 3)["rms_fused"].as_f64());
    let html = std::fs::read_to_string(report).unwrap();
    assert!(html.contains("<svg") && !html.contains("http://") && !html.contains("https://"), "it needs nothing else");
}

#[test]
#[ignore = "reads the Intel Lab Data in the folder that SENSORCTL_DATA names"]
fn opt_in_a_recorded_office_is_fused_and_sunlit_sensors_are_not_marked_faulty() {
    let data = PathBuf::from(std::env::var_os("SENSORCTL_DATA").expect("SENSORCTL_DATA names a folder"));
    let c = Cluster::prepare();
    let file = |name: &str| data.join(name).display().to_string();
    let (recording, positions) = (file("intel-lab-2004-03-04-05.csv.gz"), file("intel-lab-nodes.csv"));
    // This takes half a minute of processor time, so the harness's timeout would test the machine's load.
    let args = ["bench", "fusion", &recording, "--truth", &positions, "--windows", "10", "--every", "12", "-o", "json"];
    let output = c.command(&args).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let measured: serde_json::Value = serde_json::from_slice(&output.stdout).unwrap();
    let recorded = &measured["recorded"];
    assert!(recorded["nodes"].as_u64().unwrap() > 45, "{recorded}");
    assert!(!recorded["in_sun"].as_array().unwrap().is_empty(), "the sun shines in: {recorded}");
    assert_eq!(recorded["condemned"].as_array().map(Vec::len), Some(0), "{}", recorded["condemned"]);
    let third = &recorded["points"][3];
    assert_eq!(third["faulty"], 3);
    assert_eq!(third["fault"], "collusion, against clean neighbours");
    // Sensors in the sun also count against the tolerated faults.
    assert!(third["coverage"].as_f64().unwrap() >= 0.95, "{third}");
    assert!(recorded["points"][0]["coverage"].as_f64().unwrap() >= 0.99, "{}", recorded["points"][0]);
    assert!(third["rms_fused"].as_f64() < third["rms_mean"].as_f64(), "{third}");
}

#[test]
fn a_comparison_ends_with_its_table_and_a_plain_run_with_its_notes() {
    let c = Cluster::prepare();
    // Both streams go to one file, as to a terminal.
    let screen = |options: &[&str]| {
        let file = tempfile::NamedTempFile::new().unwrap();
        let stream = || file.as_file().try_clone().unwrap();
        let mut command = c.command(&[&["bench", "convergence", "--nodes", "4", "--writes", "10"], options].concat());
        assert!(command.stdout(stream()).stderr(stream()).status().unwrap().success());
        std::fs::read_to_string(file.path()).unwrap()
    };

    let compared = screen(&["--compare"]);
    let (notes, table) = compared.split_once("TRANSPORT").unwrap();
    assert!(notes.contains("COPIES is") && table.lines().count() == 3, "{compared}");

    let plain = screen(&["--transport", "sim", "--repetitions", "1"]);
    assert!(plain.split_once("TRANSPORT").unwrap().1.contains("COPIES is"), "{plain}");
}

#[test]
#[ignore = "long"]
fn flat_and_regions_are_compared_on_one_network_and_a_plain_simulation_keeps_its_own() {
    let c = Cluster::prepare();
    let few = ["bench", "convergence", "--nodes", "16", "--writes", "40", "--repetitions", "1"];
    let report = c.json(&[&few[..], &["--compare"]].concat());
    let [flat, regions] = &report["runs"].as_array().unwrap()[..] else { panic!("{report}") };
    let figure = |run: &serde_json::Value, path| run.pointer(path).unwrap().as_f64().unwrap();
    assert_eq!(flat["between_places"]["direct"], regions["between_places"]["direct"]);
    assert!(figure(regions, "/between_places/direct/p99_us") <= figure(regions, "/to_all/p99_us"), "{report}");
    for path in ["/to_all/p99_us", "/between_places/copies_per_place"] {
        assert!(figure(regions, path) < figure(flat, path), "{path}: {report}");
    }
    let plain = [&few[..], &["--transport", "sim"]].concat();
    assert!(figure(&c.json(&plain)["runs"][0], "/to_all/p99_us") < 10_000.0);
    let notes = |options: &[&str]| String::from_utf8(c.run(&[&plain[..], options].concat()).stderr).unwrap();
    let bare = notes(&[]);
    assert!(bare.trim_end().ends_with("--compare") && !bare.contains("no effect"), "{bare}");
    let unused = notes(&["--closed", "--processes", "2", "--timeout", "9s"]);
    assert!(unused.contains("--timeout has no effect"), "{unused}");
    assert!(unused.contains("--closed has no effect") && unused.contains("--processes has no effect"), "{unused}");
}
