//! `sensorctl load`: its figures, its verdict and its page. No test asserts a speed.

use std::fs;
use std::process::Stdio;

use rustix::process::Signal;
use serde_json::json;

use crate::capacity::Permit;
use crate::closed::Machine;
use crate::harness::{Cluster, free_row, signal};
use crate::poll::until;
use crate::regions::three_regions;

/// Few enough requests that a busy machine keeps their schedule.
const GENTLE: [&str; 7] = ["load", "--rate", "4", "--duration", "2s", "--timeout", "1m"];

#[test]
fn load_reports_corrected_latency_and_convergence() {
    let c = Cluster::start();
    let hdr = c.home.path().join("load.hdr");
    let mixed = ["--mix", "put=8,get=1,watch=1,read=1", "--channels", "5", "--payload", "20"];
    let short = ["load", "--rate", "200", "--duration", "2s", "--hdr", hdr.to_str().unwrap()];
    let report = c.json(&[&short[..], &mixed].concat());
    // A machine that is busy cannot send all that was due in two seconds.
    let (scheduled, sent) = (report["scheduled"].as_u64().unwrap(), report["sent"].as_u64().unwrap());
    assert!(scheduled == 400 && (1..=scheduled).contains(&sent), "{report}");
    let errors: u64 = report["errors"].as_object().unwrap().iter().map(|(_, n)| n.as_u64().unwrap()).sum();
    assert_eq!(report["ok"].as_u64().unwrap() + errors, sent, "{report}");
    assert!(report["errors"].as_object().unwrap().keys().all(|kind| kind == "redirect"), "only one leads: {report}");
    let figure = |what: &str, p: &str| report[what][p].as_u64().unwrap();
    assert!(
        figure("latency", "p99_us") >= figure("latency_uncorrected", "p99_us") && figure("latency", "p50_us") > 0,
        "{report}"
    );
    let puts = report["by_kind"]["put"]["count"].as_u64().unwrap();
    assert_eq!(
        (figure("convergence", "watched"), figure("convergence", "seen_by_all"), figure("convergence", "unseen")),
        (3, puts, 0)
    );
    c.until("its channels are gone", || {
        (c.json(&["get", "sensorctl-load/**"])["readings"] == serde_json::json!([])).then_some(())
    });
    let log = std::fs::read_to_string(hdr).unwrap();
    assert!(["corrected", "uncorrected", "convergence"].iter().all(|tag| log.contains(&format!("Tag={tag}"))), "{log}");
}

#[test]
#[ignore = "long"]
fn load_waits_for_checkpoints_with_the_default_settings() {
    let c = Cluster::prepare();
    let text = std::fs::read_to_string(c.file()).unwrap();
    std::fs::write(c.file(), text.replace("checkpoint_interval = \"3s\"\ncheckpoint_wait = \"300ms\"\n", "")).unwrap();
    let c = c.started();

    let report = c.json(&["load", "--ack", "checkpoint", "--duration", "3s", "--no-watch"]);

    assert!(report["ok"] == 300 && report["errors"] == serde_json::json!({}), "{report}");
}

#[test]
#[ignore = "long"]
fn load_finds_the_maximum_rate_and_fails_an_impossible_threshold() {
    let c = Cluster::start();
    let batches = ["load", "--rate", "100", "--batch", "10", "--duration", "500ms", "--targets", "gw-1"];
    let output = c.fails(5, &[&batches[..], &["--find-max", "p99<0ms"]].concat());
    assert!(output.contains("no rate holds"), "{output}");
    let ramp = ["load", "--ramp", "50..150", "--batch", "10", "--duration", "500ms", "--ack", "disk"];
    let report = c.json(&ramp);
    assert_eq!((report["requests"].as_u64(), report["sent"].as_u64()), (Some(5), Some(50)), "{report}");
    let reads = ["load", "--rate", "20", "--duration", "500ms", "--mix", "get", "--threshold", "convergence_p99<1s"];
    c.fails(5, &reads);
    let output = c.fails(2, &["load", "--targets", "gw-9"]);
    assert!(output.contains("gw-9") && output.contains("gw-1, gw-2, gw-3"), "{output}");
}

#[test]
fn a_threshold_in_the_wrong_unit_is_refused_before_any_run() {
    let c = Cluster::prepare();
    for (command, right) in [
        (&["load", "--threshold", "errors<1"][..], "'errors=0'"),
        (&["load", "--find-max", "p99<50"], "'p99<50ms'"),
        (&["bench", "convergence", "--threshold", "missed<5%"], "'missed<NUMBER'"),
        (&["bench", "failover", "--threshold", "p50<900"], "'p50<900ms'"),
        (&["bench", "death", "--threshold", "p99<2"], "'p99<2ms'"),
        (&["bench", "checkpoint", "--threshold", "total_p99<5"], "'total_p99<5ms'"),
        (&["bench", "catchup", "--threshold", "push<2s"], "'push<NUMBER'"),
        (&["bench", "throughput", "--threshold", "rate>5ms"], "'rate>NUMBER'"),
    ] {
        let refusal = c.fails(2, command);
        assert!(refusal.contains(right), "{refusal}");
    }
    assert!(c.ok(&["load", "--help"]).contains("share, as in <1%, <0.01 or =0: errors"));
}

#[test]
fn a_healthy_cluster_passes_and_one_whose_readings_do_not_arrive_fails() {
    let c = Cluster::start();
    let page = c.home.path().join("läuft.html");
    let load = [&GENTLE[..], &["--threshold", "p99<100s", "--report", page.to_str().unwrap()]].concat();

    let table = c.until("the load test passes", || {
        let output = c.run(&[&load[..], &["--threshold", "errors=0"]].concat());
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    });
    assert!(table.contains("\nerrors=0 ") && table.ends_with("\nverdict: passed\n"), "{table}");
    let html = fs::read_to_string(&page).unwrap();
    assert!(html.contains("<h1>The load test passed") && html.contains("--threshold 'p99&lt;100s'"), "{html}");
    assert!(html.contains("Latency by percentile") && html.contains("Latency over time"), "{html}");

    // Clients still reach a gateway that is cut off from the others. `load` watches it only while it counts as alive.
    let verdict = c.until("a run begins before the partition is noticed", || {
        c.run(&["cluster", "heal"]);
        c.ok(&["wait", "healthy", "--timeout", "60"]);
        c.ok(&["cluster", "partition", "gw-3"]);
        let report = c.json(&[&load[..], &["--node", "gw-1"]].concat());
        (report["convergence"]["watched"] == 3).then(|| report["verdict"].clone())
    });
    assert!(verdict["passed"] == false && verdict["thresholds"][0]["value"].as_f64() > Some(0.0), "{verdict}");
    assert!(verdict["failures"].to_string().contains("8 readings did not reach all gateways"), "{verdict}");
    assert!(fs::read_to_string(&page).unwrap().contains("<h1>The load test failed"));

    c.until("the partition is noticed", || c.status_of("gw-1")?.to_string().contains("voter_lost").then_some(()));
    let at_majority = [&load[..], &["--node", "gw-1"]].concat();
    assert!(c.fails(5, &at_majority).contains("at the start of the run, voter gw-3 is"));
    for exempt in [&["--no-watch"][..], &["--targets", "gw-1"]] {
        assert_eq!(c.json(&[&at_majority[..], exempt].concat())["verdict"]["failures"], json!([]));
    }

    c.ok(&["cluster", "stop"]);
    c.fails(4, &load);
    assert!(fs::read_to_string(&page).unwrap().contains("has no figures"));
}

#[test]
fn a_run_names_the_gateway_that_dies_and_after_sigterm_writes_its_page_and_removes_its_channels() {
    let c = Cluster::start();
    let page = c.home.path().join("load.html");
    let load = ["load", "--rate", "50", "--duration", "10m", "--node", "gw-1", "--report", page.to_str().unwrap()];
    let mut run = c.command(&load).stdout(Stdio::null()).stderr(Stdio::null()).spawn().unwrap();
    let written = |gateway: &str| {
        let readings = c.json(&["get", &format!("{gateway}:sensorctl-load/**"), "--node", "gw-1"]);
        let values = readings["readings"].as_array().unwrap().iter().filter_map(|row| row["value"].as_f64());
        values.reduce(f64::max)
    };
    c.until("the run has begun", || written("gw-3"));

    c.ok(&["cluster", "kill", "gw-3"]);
    let at_death = c.until("gw-1 is written to", || written("gw-1"));
    c.until("the run goes on", || written("gw-1").filter(|newest| *newest > at_death + 50.0));
    signal(run.id(), Signal::TERM);

    assert_eq!(run.wait().unwrap().code(), Some(130));
    let html = fs::read_to_string(&page).unwrap();
    assert!(html.contains("requests failed at gw-3 (") && html.contains("readings did not reach "), "{html}");
    c.until("its channels are gone", || written("gw-1").is_none().then_some(()));
}

#[test]
#[ignore = "long"]
fn regions_that_keep_their_readings_pass_and_their_tables_say_whose_checkpoints_they_show() {
    let c = three_regions(1, "[defaults.state]\nscope = \"region\"\n").started();

    let report = c.json(&[&GENTLE[..], &["--threshold", "unseen=0"]].concat());
    assert_eq!((&report["convergence"]["watched"], &report["convergence"]["unseen"]), (&json!(3), &json!(0)));
    assert_eq!(report["verdict"]["failures"], json!([]));

    for verb in ["ls", "latest"] {
        let table = |group: &[&str]| c.ok(&[&["checkpoint", verb, "--node", "gw-2"], group].concat());
        assert!(table(&[]).contains("checkpoints of region us; `--group top`"));
        assert!(table(&["--group", "ap"]).contains("checkpoints of region ap"));
        assert!(table(&["--group", "top"]).contains("global checkpoints"));
    }
}

#[test]
#[ignore = "long"]
fn a_fleet_with_a_filtered_a_metered_or_a_closed_site_passes() {
    let _permit = Permit::acquire(3);
    let run = |machine: &Machine, command: String| machine.ok(&command.split(' ').collect::<Vec<_>>());
    let hub = Machine::new();
    run(&hub, format!("init greenhouse --region hub --name hub --address 127.0.0.1 --port {}", free_row(101)));
    let sites = ["filtered", "metered"].map(|kind| {
        let line = run(&hub, format!("token gateway --region {kind} --{kind}"));
        let token = line.split_whitespace().last().unwrap();
        let site = Machine::new();
        run(&site, format!("join {token} --name {kind} --address 127.0.0.1 --port {}", free_row(101)));
        site
    });
    hub.ok(&["wait", "healthy", "--timeout", "60"]);

    let report = hub.json(&[&GENTLE[..], &["--threshold", "p99<100s"]].concat());

    assert_eq!((&report["convergence"]["watched"], &report["verdict"]["failures"]), (&json!(3), &json!([])));

    let notes = String::from_utf8(hub.run(&["bench", "convergence", "--live", "--writes", "10"]).stderr).unwrap();
    assert!(notes.contains("Filtered regions") && notes.contains("Metered regions"), "{notes}");

    sites[0].ok(&["cluster", "kill", "filtered"]);
    let failures = || hub.json(&[&GENTLE[..], &["--threshold", "p99<100s"]].concat())["verdict"]["failures"].clone();
    until("the dead site fails the run", || failures().to_string().contains("region filtered"));
    hub.ok(&["regions", "close", "filtered"]);
    assert_eq!(failures(), json!([]));
}
