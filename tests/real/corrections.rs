//! Mistakes in the history are corrected, and a backup brings the history back.

use std::fs;

use serde_json::{Value, json};

use crate::harness::Cluster;
use crate::single_gateway::SingleGateway;

/// The values of a pattern, as this gateway answers.
fn values(c: &Cluster, node: &str, pattern: &str, more: &[&str]) -> Vec<f64> {
    let page = c.json(&[&["get", pattern, "--since", "2020-01-01T00:00Z", "--node", node], more].concat());
    page["rows"].as_array().unwrap().iter().filter_map(|row| row["value"].as_f64()).collect()
}

fn import(c: &Cluster, node: &str, values: &[f64], more: &[&str]) {
    let file = c.dir("gw-1").with_extension("csv");
    let rows: String =
        values.iter().enumerate().map(|(at, value)| format!("2024-01-01T00:0{at}:00Z,{value}\n")).collect();
    fs::write(&file, format!("time,level\n{rows}")).unwrap();
    c.ok(&[&["import", file.to_str().unwrap(), "--node", node], more].concat());
}

#[test]
#[ignore = "long"]
fn readings_are_struck_out_written_again_and_moved_and_each_correction_is_listed() {
    let c = Cluster::start();
    let everywhere = |pattern: &str, wanted: &[f64]| {
        c.until(pattern, || {
            ["gw-1", "gw-2", "gw-3"].iter().all(|node| values(&c, node, pattern, &[]) == wanted).then_some(())
        });
    };
    import(&c, "gw-1", &[4.0, 40.0, 4.0], &[]);
    let strike = [
        "history",
        "strike",
        "level",
        "--since",
        "2024-01-01T00:01Z",
        "--until",
        "2024-01-01T00:02Z",
        "--node",
        "gw-2",
    ];
    assert_eq!(c.json(&[&strike[..], &["--dry-run"]].concat())["channels"][0]["readings"], 1);
    everywhere("level", &[4.0, 40.0, 4.0]);
    c.ok(&[&strike[..], &["--reason", "lay outside"]].concat());
    everywhere("level", &[4.0, 4.0]);
    assert_eq!(values(&c, "gw-1", "level", &["--every", "1d"]), [4.0]);
    assert_eq!(values(&c, "gw-3", "level", &["--struck"]), [4.0, 40.0, 4.0]);
    let export = c.ok(&["get", "level", "--since", "2020-01-01T00:00Z", "-o", "csv"]);
    assert!(export.contains("00:01:00.000Z,gw-1,main,level,,,,bad,struck out by a correction"), "{export}");
    assert!(c.fails(1, &strike).contains("nothing was changed"));

    import(&c, "gw-1", &[4.0, 5.0], &[]);
    import(&c, "gw-3", &[9.0], &["--prefix", "taken/"]);
    everywhere("taken/level", &[9.0]);
    assert!(c.fails(1, &["history", "rename", "gw-1:level", "gw-3:taken/level"]).contains("has another reading"));
    c.ok(&["history", "rename", "gw-1:level", "gw-3:fridge/level", "--node", "gw-1"]);
    everywhere("gw-3:fridge/level", &[4.0, 5.0, 4.0]);
    everywhere("gw-1:level", &[]);
    import(&c, "gw-3", &[9.0], &["--prefix", "taken/", "--undo"]);
    everywhere("taken/level", &[]);

    let listed = c.json(&["history", "verify"])["corrections"].clone();
    let output = |it: &Value| it["what"].as_str().unwrap().split(' ').next().unwrap().to_owned();
    assert_eq!(
        listed.as_array().unwrap().iter().map(output).collect::<Vec<_>>(),
        ["struck", "renamed", "renamed", "undid"]
    );
    assert!(listed[0]["what"].as_str().unwrap().ends_with(": lay outside"), "{listed}");
    let author = |index: usize| listed[index]["by"].as_str().unwrap();
    assert_eq!(author(0), format!("{} on gw-2", author(3)), "the strike was forwarded, and the undo was not");

    let path = "/v1/history?pattern=fridge/level&since=2020-01-01T00:00:00Z&format=csv&limit=1";
    let (status, csv) = crate::single_gateway::ask(&c.apis[2], "GET", path, &[("Host", "localhost")], "").unwrap();
    assert_eq!((status, csv.matches(",gw-3,main,fridge/level,").count()), (200, 3), "{csv}");
}

#[test]
#[ignore = "long"]
fn a_supposed_counter_that_falls_needs_a_kind_and_keeps_it_under_a_new_name() {
    let c = Cluster::start();
    let table = c.dir("gw-1").with_extension("csv").display().to_string();
    let rows: String = (0..).zip([0.2, 3.8, 2.0, 0.0]).map(|(at, mm)| format!("2024-01-01 0{at}:00,{mm}\n")).collect();
    fs::write(&table, format!("time,rain (mm)\n{rows}")).unwrap();
    let import = ["import", &table, "--timezone", "-05", "--node", "gw-1"];
    let day = |channel: &str| {
        let page = c.json(&["get", channel, "--since", "2024-01-01T00:00Z", "--every", "1d", "--node", "gw-1"]);
        ["summary", "value", "quality", "interval_s"].map(|field| page["rows"][0][field].clone())
    };
    assert!(c.fails(2, &import).contains("--kind \"rain=KIND\""));
    c.ok(&[&import[..], &["--kind", "counter"]].concat());
    assert_eq!(day("rain")[0], "increase");
    c.ok(&[&import[..], &["--kind", "rain=sum"]].concat());
    let sum = [json!("sum"), json!(6.0), json!("good"), json!(3600)];
    assert_eq!(day("rain"), sum);
    c.ok(&["history", "rename", "rain", "roof/rain"]);
    assert_eq!(day("roof/rain"), sum);

    let rules = c.dir("gw-1").with_extension("rules").display().to_string();
    fs::write(&rules, "[[fusion.sensor]]\nsensors = \"yard/rain\"\nkind = \"sum\"\n").unwrap();
    c.ok(&["rules", "apply", &rules]);
    c.ok(&[&import[..], &["--prefix", "yard/"]].concat());
    assert_eq!(day("yard/rain"), sum);
}

#[test]
#[ignore = "long"]
fn a_gateway_that_once_took_readings_over_does_not_show_them_after_they_are_struck_out() {
    let (c, nodes) = (Cluster::of(5), ["gw-1", "gw-2", "gw-3", "gw-4", "gw-5"]);
    let everywhere = |wanted: &[f64]| {
        c.until("all agree", || nodes.iter().all(|node| values(&c, node, "gw-3:level", &[]) == wanted).then_some(()));
    };
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    import(&c, "gw-3", &[4.0, 40.0], &[]);
    everywhere(&[4.0, 40.0]);
    // The history replicas return the gateway's readings to it.
    c.ok(&["cluster", "stop"]);
    fs::remove_dir_all(c.dir("gw-3").join("data/history")).unwrap();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    everywhere(&[4.0, 40.0]);
    c.ok(&["history", "strike", "gw-3:level", "--since", "2024-01-01T00:01Z", "--until", "2024-01-01T00:02Z"]);
    everywhere(&[4.0]);
    nodes.iter().for_each(|node| assert_eq!(values(&c, node, "gw-3:level", &["--every", "1d"]), [4.0], "{node}"));
}

#[test]
fn a_backup_restores_the_history_of_all_gateways_onto_empty_disks() {
    let c = Cluster::start();
    import(&c, "gw-2", &[1.0, 2.0, 3.0], &[]);
    c.ok(&["put", "door", "1", "--ack", "checkpoint"]);
    let file = c.dir("gw-1").with_extension("backup").display().to_string();
    c.ok(&["backup", &file]);
    c.ok(&["cluster", "stop"]);
    for node in ["gw-1", "gw-2", "gw-3"] {
        fs::remove_dir_all(c.dir(node).join("data")).unwrap();
    }
    c.ok(&["restore", &file]);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    for node in ["gw-1", "gw-2", "gw-3"] {
        let until = ["--until", "2025-01-01T00:00Z"];
        c.until("the past is back", || (values(&c, node, "gw-2:level", &until) == [1.0, 2.0, 3.0]).then_some(()));
        let error = c.fails(4, &["get", "gw-2:level", "--since", "1h", "--node", node]);
        assert!(error.contains("the lost disk of gw-2"), "{error}");
    }
}

#[test]
#[ignore = "long"]
fn after_a_restore_only_gateways_without_their_disks_have_a_gap() {
    let c = Cluster::start();
    c.ok(&["put", "door", "1", "--ack", "checkpoint"]);
    let file = c.dir("gw-1").with_extension("backup").display().to_string();
    c.ok(&["backup", &file]);
    c.ok(&["cluster", "stop"]);
    fs::remove_dir_all(c.dir("gw-3").join("data")).unwrap();
    c.ok(&["restore", &file]);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    for node in ["gw-1", "gw-2", "gw-3"] {
        c.until("only gw-3 is named", || {
            let page = c.run(&["get", "door", "--since", "1h", "--node", node, "-o", "json"]).stdout;
            (serde_json::from_slice::<Value>(&page).ok()?["silent"] == json!(["the lost disk of gw-3"])).then_some(())
        });
    }
}

#[test]
fn a_write_over_a_stored_value_is_marked_and_listed() {
    let c = Cluster::start();
    for (values, flags) in [([4.0, 13.5], &[][..]), ([4.0, 4.5], &["--replace"]), ([4.0, 4.5], &[])] {
        import(&c, "gw-1", &values, flags);
    }
    let rows = &c.json(&["get", "level", "--since", "2020-01-01", "--node", "gw-1"])["rows"];
    assert_eq!((&rows[0]["note"], &rows[1]["note"]), (&Value::Null, &json!("replaces the stored 13.5")));
    let replaced = &c.json(&["history", "verify"])["replaced"];
    assert_eq!((&replaced[0]["channel"], &replaced[0]["readings"]), (&json!("level"), &json!(1)));
}

#[test]
fn a_rule_makes_a_channel_a_sum() {
    let c = Cluster::start();
    import(&c, "gw-1", &[0.1, 0.2, 0.1], &[]);
    let file = c.dir("gw-1").with_extension("rules");
    fs::write(&file, "[[fusion.sensor]]\nsensors = \"level\"\nkind = \"sum\"\nkeep = \"5y\"\n").unwrap();
    c.ok(&["rules", "apply", file.to_str().unwrap()]);
    assert_eq!(values(&c, "gw-1", "level", &["--every", "1d"]), [0.4]);
    c.ok(&["put", "level", "0.3", "--ack", "checkpoint"]);
    c.ok(&["checkpoint", "verify"]);
}

#[test]
#[ignore = "long"]
fn undoing_an_import_leaves_what_an_overlapping_one_had_stored() {
    let c = Cluster::start();
    import(&c, "gw-1", &[4.0, 4.1], &[]);
    for flags in [&[][..], &[], &["--undo"]] {
        import(&c, "gw-1", &[4.0, 4.1, 4.2, 4.3], flags);
    }
    assert_eq!(values(&c, "gw-1", "level", &[]), [4.0, 4.1]);
}

#[test]
fn a_table_is_written_again_unless_it_was_acknowledged_and_is_still_stored_as_it_is() {
    let gateway = SingleGateway::start("[[units]]\nchannels = [\"ruled/*\"]\nunit = \"m\"\nreplace = true\n");
    let c = Cluster::prepare();
    let file = c.home.path().join("table.csv").display().to_string();
    let is_skipped = |unit: &str, more: &[&str]| {
        fs::write(&file, format!("time,level ({unit})\n2024-01-01T00:00Z,4\n2024-01-01T00:01Z,5\n")).unwrap();
        let output = c.run(&[&["import", &file, "--node", &gateway.api, "-o", "json"], more].concat());
        assert!(output.status.success(), "{output:?}");
        let reply: Value = serde_json::from_slice(&output.stdout).unwrap();
        assert_eq!((&reply["taken"], &reply["ack"]), (&json!(2), &json!("mirrored")));
        String::from_utf8_lossy(&output.stderr).contains("all readings are stored already")
    };
    assert_eq!([(); 3].map(|()| is_skipped("m", &[])), [false, true, true]);
    assert_eq!([(); 2].map(|()| is_skipped("cm", &["--replace"])), [false, true], "another unit");

    fs::remove_dir_all(c.home.path().join("home/imports")).unwrap();
    assert!(!is_skipped("cm", &[]), "no receipt");

    let strike = ["history", "strike", "level", "--since", "2024-01-01T00:01Z", "--until", "2024-01-02T00:00Z"];
    c.ok(&[&strike[..], &["--node", &gateway.api]].concat());
    assert!(!is_skipped("cm", &[]), "one is struck out");
    assert_eq!(values(&c, &gateway.api, "level", &[]), [4.0, 5.0]);
    assert_eq!([(); 2].map(|()| is_skipped("cm", &["--prefix", "ruled/"])), [false, false], "a rule for units");
}

#[test]
fn a_reading_of_a_fast_clock_is_stored_once_however_often_it_is_sent() {
    let c = Cluster::start();
    let time = jiff::Timestamp::now() + std::time::Duration::from_secs(9);
    let body = json!({"channel": "level", "value": 4.0, "time": time.to_string()}).to_string();
    for _ in 0..3 {
        let answer =
            crate::single_gateway::ask(&c.apis[0], "POST", "/v1/readings?ack=disk", &[("Host", "localhost")], &body);
        assert_eq!(answer.unwrap().0, 200);
    }
    assert_eq!(values(&c, "gw-1", "level", &[]), [4.0]);
}
