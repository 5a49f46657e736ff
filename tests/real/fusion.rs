//! Estimates of real processes, in checkpoints and out of them.

use serde_json::{Value, json};

use crate::harness::Cluster;

/// The estimate of a group.
fn estimate_of<'a>(report: &'a Value, quantity: &str, group: &str) -> Option<&'a Value> {
    let estimates = report["estimates"].as_array()?;
    estimates.iter().find(|e| e["quantity"] == quantity && e["group"] == group)
}

/// A cluster with these extra lines in its configuration.
fn with(rules: &str) -> Cluster {
    let c = Cluster::prepare();
    let text = std::fs::read_to_string(c.file()).unwrap();
    std::fs::write(c.file(), text.replacen("[[nodes]]", &format!("{rules}[[nodes]]"), 1)).unwrap();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    c
}

#[test]
#[ignore = "long"]
fn a_checkpoint_answers_for_the_rooms_that_its_document_omits() {
    let c = with("[[defaults.fusion.group]]\nname = \"rooms\"\nchannels = [\"{room}/heat\"]\n");
    let file = tempfile::NamedTempFile::new().unwrap();
    let line = |room: u32| format!("{}\n", json!({"channel": format!("r{room}/heat"), "value": room, "unit": "°C"}));
    std::fs::write(&file, (100..400).map(line).collect::<String>()).unwrap();
    let put = c.command(&["put", "--lines", "--ack", "checkpoint"]).stdin(file.reopen().unwrap()).output().unwrap();
    assert!(put.status.success(), "{put:?}");
    let index = c.json(&["checkpoint", "latest"])["checkpoint"]["index"].to_string();
    let agreed = c.json(&["fuse", "heat", "--at", &index]);
    assert_eq!(agreed["estimates"].as_array().unwrap().len(), 300);
    assert_eq!(estimate_of(&agreed, "heat", "rooms/r399").unwrap()["value"], 399.0);
}

#[test]
#[ignore = "long"]
fn one_answer_from_all_gateways_stands_in_checkpoints_that_anybody_can_recompute() {
    let c = with("[[defaults.fusion.group]]\nname = \"rooms\"\nchannels = [\"{room}/*/heat\"]\n");
    for (i, (node, value)) in
        [("gw-1", "30.02"), ("gw-2", "29.97"), ("gw-3", "30.01"), ("gw-1", "30.0")].iter().enumerate()
    {
        let channel = format!("hall/{i}/heat");
        c.ok(&["--node", node, "put", &channel, value, "--unit", "°C", "--sigma", "0.1"]);
    }
    c.ok(&["--node", "gw-2", "put", "hall/9/heat", "77.0", "--unit", "°C", "--sigma", "0.1", "--ack", "checkpoint"]);
    let report = c.until("all five are fused", || {
        let report = c.json(&["fuse", "heat"]);
        estimate_of(&report, "heat", "rooms/hall").is_some_and(|e| e["n"] == 5).then_some(report)
    });
    assert_eq!(report["schema"], "sensorctl/fuse/v1");
    let heat = estimate_of(&report, "heat", "rooms/hall").unwrap();
    assert!((heat["value"].as_f64().unwrap() - 30.0).abs() < 0.1, "{heat}");
    assert_eq!(
        (heat["used"].as_u64(), heat["tolerates"].as_u64(), heat["status"].as_str()),
        (Some(4), Some(1), Some("ok"))
    );
    assert_eq!(
        (&heat["rejected"][0]["node"], &heat["rejected"][0]["channel"]),
        (&"gw-2".into(), &"hall/9/heat".into())
    );
    let interval = heat["interval"].as_array().unwrap();
    assert!(interval[0].as_f64().unwrap() < 30.0 && interval[1].as_f64().unwrap() > 30.0, "{heat}");
    let output = c.ok(&["fuse", "--room", "rooms/hall", "--explain"]);
    assert!(
        output.contains("used 4 of 5, 1 may be faulty; 1 rejected: gw-2:hall/9/heat (47 °C above the others)")
            && output.contains("hall/0/heat"),
        "{output}"
    );

    let index = c.json(&["checkpoint", "latest"])["checkpoint"]["index"].as_u64().unwrap().to_string();
    let agreed = c.json(&["fuse", "heat", "--at", &index, "--explain"]);
    let agreed = estimate_of(&agreed, "heat", "rooms/hall").unwrap();
    assert_eq!((agreed["n"].as_u64(), agreed["used"].as_u64()), (Some(5), Some(4)), "{agreed}");
    assert_eq!(agreed["contributions"].as_array().unwrap().len(), 5, "{agreed}");
    let verdict = c.json(&["checkpoint", "verify"]);
    assert!(verdict["ok"] == true && verdict["estimates_checked"].as_u64().unwrap() >= 2, "{verdict}");
    assert!(c.ok(&["checkpoint", "export", &index]).contains(r#""fused":{"params":{"edition":7,"groups":[{"#));
    let unlisted = c.run(&["fuse", "no-such-quantity", "--at", &index]);
    assert!(
        String::from_utf8_lossy(&unlisted.stderr).contains(&format!("no estimate of checkpoint {index}")),
        "{unlisted:?}"
    );
    let none = c.json(&["fuse", "no-such-quantity"]);
    assert_eq!(none["estimates"].as_array().map(Vec::len), Some(0));
}

/// Scripts learn of a contradiction by the exit code.
#[test]
fn gateways_with_the_same_channel_are_fused_unasked_and_a_contradiction_is_exit_code_3() {
    let c = Cluster::start();
    let put = |node: &str, value: &str| {
        c.ok(&["--node", node, "put", "hall/heat", value, "--unit", "°C", "--sigma", "0.1"]);
    };
    [("gw-1", "30.0"), ("gw-2", "30.1"), ("gw-3", "29.9")].iter().for_each(|(node, value)| put(node, value));
    let used = |report: &Value| estimate_of(report, "hall/heat", "main").and_then(|estimate| estimate["used"].as_u64());
    c.until("all three are fused", || (used(&c.json(&["fuse", "heat"])) == Some(3)).then_some(()));
    assert!(c.ok(&["fuse", "hall/heat"]).contains("30.0"));
    put("gw-2", "50.0");
    c.until("the two that agree are used", || (used(&c.json(&["fuse", "heat"])) == Some(2)).then_some(()));
    put("gw-3", "10.0");
    c.until("they contradict each other", || {
        let report = c.json(&["fuse", "heat"]);
        (estimate_of(&report, "hall/heat", "main")?["status"] == "inconsistent").then_some(())
    });
    assert!(c.fails(3, &["fuse", "hall/heat"]).contains("INCONSISTENT"));
}

/// A sensor with impossible values is marked faulty, and its gateway reports that.
#[test]
fn a_faulty_sensor_is_marked_and_shown() {
    let c = with("[[defaults.fusion.sensor]]\nsensors = \"**/heat\"\nmin = 0.0\nmax = 60.0\n");
    (0..8).for_each(|_| {
        c.ok(&["--node", "gw-1", "put", "hall/heat", "122.15", "--unit", "°C", "--sigma", "0.1"]);
    });
    let reading = c.json(&["--node", "gw-1", "get", "hall/heat"]);
    assert_eq!(reading["readings"][0]["quality"], "uncertain", "{reading}");
    let sensors = c.json(&["--node", "gw-1", "sensors"]);
    assert_eq!(
        (&sensors["faults"][0]["channel"], &sensors["faults"][0]["fault"]),
        (&"hall/heat".into(), &"range".into())
    );
    assert!(c.ok(&["status"]).contains("1 faulty sensor: gw-1:hall/heat (range)"));
}

#[test]
fn past_estimates_include_late_readings() {
    let c = Cluster::start();
    for (node, values) in c.apis.iter().zip([[20.0, 22.0], [20.2, 22.2], [20.1, 90.0]]) {
        for (minute, value) in values.iter().enumerate() {
            let time = format!("2026-01-01T10:0{minute}:00Z");
            let reading = serde_json::json!({
                "channel": "lobby/temp", "value": value, "unit": "°C", "sigma": 0.1, "time": time });
            let answer = crate::single_gateway::ask(
                node,
                "POST",
                "/v1/readings",
                &[("Host", "localhost")],
                &reading.to_string(),
            );
            assert_eq!(answer.unwrap().0, 200);
        }
    }
    let asked =
        ["fuse", "lobby/temp", "--since", "2026-01-01T10:00:00Z", "--until", "2026-01-01T10:02:00Z", "--every", "1m"];
    let found = c.until("all three gateways' readings are there", || {
        let found = c.json(&asked);
        let estimates = found["estimates"].as_array().unwrap();
        (estimates.len() == 2 && estimates.iter().all(|e| e["n"] == 3)).then_some(found)
    });
    let value = |n: usize| found["estimates"][n]["value"].as_f64().unwrap();
    assert!((value(0) - 20.1).abs() < 0.05 && (value(1) - 22.1).abs() < 0.15, "{found}");
    assert_eq!(found["estimates"][1]["rejected"][0]["reason"], "outlier", "{found}");
    assert_eq!(found["estimates"][1]["time"], "2026-01-01T10:01:00.000Z");
    let plot =
        c.json(&["plot", "lobby/temp", "--fused", "--since", "2026-01-01", "--until", "2026-01-02", "--every", "1m"]);
    assert_eq!(plot["series"].as_array().unwrap().len(), 3, "{plot}");
    let refused = c.run(&["fuse", "lobby/temp", "--since", "2020-01-01", "--every", "1s"]);
    let output = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && output.contains("make it longer"), "{output}");
}

/// Posts readings to the first gateway.
fn post(c: &Cluster, readings: &[Value]) {
    let answer = crate::single_gateway::ask(
        &c.apis[0],
        "POST",
        "/v1/readings",
        &[("Host", "localhost")],
        &json!(readings).to_string(),
    );
    assert_eq!(answer.unwrap().0, 200);
}

const HALL: &str = "[[defaults.fusion.group]]\nname = \"hall\"\nchannels = [\"hall/*/heat\"]\n";

#[test]
fn records_that_are_fitted_against_a_reference_correct_the_estimate_and_checkpoints_verify() {
    let c = with(HALL);
    let all = |truth: f64| {
        let reading = |channel: &str, value: f64, unit: &str| json!({"channel": channel, "value": value, "unit": unit});
        vec![
            reading("hall/a/heat", truth + 2.0, "°C"),
            reading("hall/b/heat", 1.1 * truth, "°C"),
            reading("hall/c/heat", 1.8 * (truth + 2.5) + 32.0, "°F"),
            reading("lab/heat", truth, "°C"),
        ]
    };
    let mut past = Vec::new();
    for minute in 0..40 {
        let mut readings = all(18.0 + 0.1 * f64::from(minute));
        readings.iter_mut().for_each(|reading| reading["time"] = format!("2026-01-01T10:{minute:02}:30Z").into());
        past.extend(readings);
    }
    post(&c, &past);
    let period = ["--node", "gw-1", "--since", "2026-01-01T10:00:00Z", "--until", "2026-01-01T11:00:00Z"];
    let args = |more: &[&'static str]| [&["calibrate"], more, &period].concat();
    let against = args(&["hall", "--against", "lab/heat"]);
    let fit = c.until("all readings are fitted", || {
        let fit: Value =
            serde_json::from_slice(&c.run(&[&against[..], &["--dry-run", "-o", "json"]].concat()).stdout).ok()?;
        (0..3).all(|i| fit["sensors"][i]["spans"] == 40).then_some(fit)
    });
    let number = |value: &Value| value.as_f64().unwrap();
    assert!(number(&fit["mean"]["raw"]) > 2.0 && number(&fit["mean"]["cross_validated"]) < 0.01, "{fit}");
    assert!((number(&fit["sensors"][2]["record"]["offset"]) + 4.5).abs() < 0.01, "in its own unit: {fit}");
    assert!(c.fails(1, &args(&["hall", "--against", "lab/none"])).contains("has no good reading in that time"));
    assert!(c.fails(2, &args(&["hall", "--against", "hall/*/heat"])).contains("matches both"));
    assert!(c.fails(1, &args(&["attic"])).contains("no group or channel attic"));
    assert!(c.ok(&args(&["hall", "--dry-run"])).contains("[[fusion.sensor]]"));
    assert_eq!(c.json(&["rules"])["number"], 0);

    // New records replace those of the same date, and each run is one change.
    c.ok(&args(&["hall", "--from", "2026-01-02"]));
    post(&c, &all(20.0));
    let notes = || c.fails(0, &["--node", "gw-1", "fuse", "--room", "hall"]);
    c.until("the records against the peers apply", || {
        let report = c.json(&["--node", "gw-1", "fuse", "--room", "hall", "--explain"]);
        let parts = &estimate_of(&report, "heat", "hall")?["contributions"];
        ((parts[0]["value"].as_f64()? - parts[2]["value"].as_f64()?).abs() < 0.1).then_some(())
    });
    assert!(notes().contains("lacks any error that they share"), "{}", notes());
    c.ok(&[&against[..], &["--from", "2026-01-02"]].concat());
    let agreed = c.json(&["--node", "gw-3", "rules"]);
    assert_eq!(
        (&agreed["number"], agreed["text"].as_str().unwrap().matches("[[fusion.sensor]]").count()),
        (&json!(2), 3)
    );
    post(&c, &all(20.0));
    c.ok(&["--node", "gw-1", "put", "lab/heat", "20.0", "--unit", "°C", "--ack", "checkpoint"]);
    let index = c.json(&["--node", "gw-1", "checkpoint", "latest"])["checkpoint"]["index"].to_string();
    let agreed = c.json(&["--node", "gw-1", "fuse", "--at", &index]);
    let hall = estimate_of(&agreed, "heat", "hall").unwrap();
    assert!((number(&hall["value"]) - 20.0).abs() < 0.01 && hall["shared_sigma"].is_number(), "{hall}");
    assert!(!notes().contains("lacks any error"), "{}", notes());
    assert_eq!(c.json(&["checkpoint", "verify"])["ok"], true);
    assert_eq!(c.json(&["--node", "gw-1", "get", "hall/a/heat"])["readings"][0]["value"], 22.0, "it stays raw");
    let output = c.ok(&["--node", "gw-1", "sensors"]);
    assert!(output.contains("gw-1:hall/a/heat is calibrated: gain 1, offset -2 °C ("), "{output}");
    assert!(output.contains("reference gw-1:lab/heat)") && !output.contains("NO LONGER"), "{output}");
}

#[test]
#[ignore = "long"]
fn the_sensors_of_a_lost_gateway_do_not_outvote_the_live_one_in_alarms_or_in_fuse() {
    let c = with(&format!("{HALL}[[defaults.alarm]]\nname = \"too warm\"\ngroup = \"hall\"\nabove = 5.0\n"));
    let put = |node: &str, channel: &str, value: &str| {
        c.ok(&["--node", node, "put", channel, value, "--unit", "°C", "--ack", "checkpoint"]);
    };
    put("gw-3", "hall/b/heat", "3.0");
    put("gw-3", "hall/c/heat", "3.1");
    c.ok(&["cluster", "kill", "gw-3"]);
    c.until("the others have a leader", || {
        let written = c.run(&["--node", "gw-1", "put", "hall/a/heat", "12", "--unit", "°C", "--ack", "checkpoint"]);
        written.status.success().then_some(())
    });

    // Each wait is shorter than the 90 s after which the readings stop.
    c.until("the lost gateway's readings are 45 s old", || {
        let readings = c.json(&["--node", "gw-1", "get", "hall/b/heat"]);
        (readings["readings"][0]["age_ms"].as_u64()? > 45_000).then_some(())
    });
    c.until("the room rings", || {
        let alarm = &c.json(&["--node", "gw-1", "alarms"])["alarms"][0];
        (alarm["state"] == "ringing" && alarm["cause"] == "above" && alarm["value"] == 12.0).then_some(())
    });
    let output = c.fails(0, &["--node", "gw-1", "fuse", "--room", "hall"]);
    assert!(output.contains(" 12  °C") && output.contains("unreachable: gw-3; 2 stale"), "{output}");
}

#[test]
fn a_record_that_a_reference_contradicts_no_longer_holds() {
    let sensor = |keys: &str| format!("[[defaults.fusion.sensor]]\n{keys}\n");
    let rules =
        [sensor("sensors = \"hall/lab/heat\"\nreference = true"), sensor("sensors = \"hall/a/heat\"\noffset = -2.0")];
    let c = with(&format!("{HALL}{}", rules.concat()));
    let holds = |raw: f64| {
        let reading =
            |channel: &str, value: f64| json!({"channel": channel, "value": value, "unit": "°C", "sigma": 0.05});
        post(&c, &[reading("hall/lab/heat", 20.0), reading("hall/a/heat", raw)]);
        c.json(&["--node", "gw-1", "sensors"])["calibrations"][0]["holds"].as_bool()
    };
    assert_eq!([holds(22.0), holds(25.0)], [Some(true), Some(false)]);
    assert!(c.ok(&["--node", "gw-1", "fuse", "--room", "hall"]).contains("reference: gw-1:hall/lab/heat"));
}

#[test]
#[ignore = "long"]
fn a_stuck_sensor_is_still_marked_after_a_restart() {
    let c = with(&format!("[defaults.fusion]\ndrift_after = \"1s\"\n{HALL}"));
    let mut others = 20.0;
    let mut note = || {
        others += 0.05;
        let values = [("a", 20.0), ("b", others), ("c", others + 0.1)];
        post(
            &c,
            &values.map(|(name, value)| json!({"channel": format!("hall/{name}/heat"), "value": value, "unit": "°C"})),
        );
        c.json(&["--node", "gw-1", "get", "hall/a/heat"])["readings"][0]["note"].as_str().map(str::to_owned)
    };
    c.until("it is marked", || note().filter(|note| note.starts_with("stuck")));
    c.ok(&["cluster", "stop"]);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    assert!(note().is_some_and(|note| note.starts_with("stuck: has said 20 °C")));
}

#[test]
fn a_derived_value_is_shown_has_a_history_and_fires_alarms() {
    let c = with(
        "[[defaults.fusion.derived]]\nname = \"house\"\noperation = \"sum\"\nof = [\"loads/*/power\"]\n\
         [[defaults.alarm]]\nname = \"overload\"\ngroup = \"house\"\nabove = 1600.0\n",
    );
    let loads = [("a", 3.0, "W"), ("b", 120.0, "W"), ("c", 1.5, "kW")];
    post(
        &c,
        &loads
            .map(|(name, value, unit)| json!({"channel": format!("loads/{name}/power"), "value": value, "unit": unit})),
    );
    for more in [&[][..], &["--since", "1h"]] {
        c.until("the sum is there", || {
            let report = c.json(&[&["fuse", "--room", "house"], more].concat());
            estimate_of(&report, "power", "house")
                .filter(|sum| sum["value"] == 1623.0 && sum["derived"] == "sum")
                .map(drop)
        });
    }
    c.until("it rings", || {
        Some(c.run(&["alarms"]).stdout).filter(|output| String::from_utf8_lossy(output).contains("1623"))
    });
}

#[test]
fn agreed_derived_values_have_no_past_value_while_an_input_is_silent() {
    let c = with("");
    let file = c.dir("gw-1").with_extension("rules.toml");
    let rules = "[[fusion.derived]]\nname = \"loop\"\noperation = \"difference\"\nof = [\"pipe/flow\", \"pipe/back\"]\n\
                 [[fusion.derived]]\nname = \"all\"\noperation = \"sum\"\nof = [\"pipe/*\"]\nquantity = \"flow\"\n";
    std::fs::write(&file, rules).unwrap();
    c.ok(&["rules", "apply", file.to_str().unwrap()]);
    let reading = |channel: &str, value: f64, hour: u32| json!({"channel": channel, "value": value, "unit": "W", "time": format!("2026-01-01T{hour}:00:00Z")});
    post(&c, &[reading("pipe/flow", 50.0, 10), reading("pipe/back", 30.0, 10), reading("pipe/flow", 55.0, 12)]);
    let period = ["--node", "gw-1", "--since", "2026-01-01T10:00Z", "--until", "2026-01-01T13:00Z", "--every", "1h"];
    for (name, value) in [("loop", 20.0), ("all", 80.0)] {
        let past = c.json(&[&["fuse", "flow", "--room", name][..], &period].concat());
        let values: Vec<_> = past["estimates"].as_array().unwrap().iter().map(|it| it["value"].as_f64()).collect();
        assert_eq!(values, [Some(value), None], "{past}");
    }
}

#[test]
#[ignore = "long"]
fn a_drift_is_explained_and_ends_when_the_sensor_is_declared_moved_or_forgotten() {
    let c = with(&format!("[defaults.fusion]\ndrift_after = \"1s\"\n{HALL}"));
    let mut noise = 0.01;
    let mut diagnosis = |first: f64| {
        noise = -noise;
        let reading = |(name, value): (&str, f64)| json!({"channel": format!("hall/{name}/heat"), "value": value + noise, "unit": "°C"});
        post(&c, &[("a", first), ("b", 20.0), ("c", 20.0)].map(reading));
        let answer = crate::single_gateway::ask(
            &c.apis[0],
            "GET",
            "/v1/baselines?channel=hall/a/heat",
            &[("Host", "localhost")],
            "",
        );
        serde_json::from_str::<Value>(&answer.unwrap().1).unwrap()["sensors"][0].clone()
    };
    for (usual, command) in
        [(20.0, &["calibrate", "hall/a/heat", "--moved"][..]), (22.5, &["forget", "gw-1:hall/a/heat"])]
    {
        c.until("it has a baseline", || diagnosis(usual)["baseline"]["limit"].as_f64());
        c.until("it is marked", || diagnosis(usual + 2.5)["mark"].as_str().map(drop));
        c.until("another gateway tells why", || {
            let output = c.run(&["--node", "gw-2", "fuse", "--room", "hall", "--explain"]).stdout;
            String::from_utf8_lossy(&output).contains("is usual, give or take").then_some(())
        });
        c.ok(&[&["--node", "gw-2"], command].concat());
        assert_eq!(diagnosis(usual + 2.5)["mark"], Value::Null);
    }
}

#[test]
#[ignore = "long"]
fn a_record_follows_a_rename_outlasts_a_file_and_ends_with_a_replacement() {
    let c = with(&format!("{HALL}[[defaults.fusion.sensor]]\nsensors = \"gw-1:hall/a/heat\"\noffset = -3.0\n"));
    let ok = |args: &[&str]| c.ok(&[&["--node", "gw-1"], args].concat());
    let value = |more: &[&str]| {
        c.json(&[&["--node", "gw-1", "fuse", "hall/b/heat"], more].concat())["estimates"][0]["value"].as_f64()
    };
    let now = || {
        ok(&["put", "hall/b/heat", "15", "--unit", "°C"]);
        value(&[])
    };
    post(&c, &[json!({"channel": "hall/a/heat", "value": 15.0, "unit": "°C", "time": "2026-01-01T10:00:00Z"})]);
    let period = ["--since", "2026-01-01T10:00Z", "--until", "2026-01-01T10:01Z", "--every", "1m"];
    let rename = ["--node", "gw-1", "history", "rename", "gw-1:hall/a/heat", "hall/b/heat"];
    c.until("it is renamed", || c.run(&rename).status.success().then_some(()));
    let gaps = c.json(&[&["--node", "gw-1", "fuse", "--room", "hall"], &period[..]].concat())["gaps"].to_string();
    assert!(!gaps.contains("hall/a/heat"), "{gaps}");
    let file = c.dir("gw-1").with_extension("rules.toml");
    std::fs::write(&file, "[[fusion.derived]]\nname = \"top\"\noperation = \"maximum\"\nof = [\"hall:heat\"]\n")
        .unwrap();
    let apply = ["rules", "apply", file.to_str().unwrap()];
    let applied = c.json(&[&apply[..], &["--node", "gw-2"]].concat());
    assert_eq!((&applied["kept"], &applied["warnings"]), (&json!(["fusion.sensor \"gw-1:hall/b/heat\""]), &json!([])));
    assert_eq!(now(), Some(12.0));

    assert!(ok(&["calibrate", "gw-1:hall/b/heat", "--replaced"]).contains("its calibration record ends"));
    assert_eq!((now(), value(&period)), (Some(15.0), Some(12.0)));
    ok(&[&apply[..], &["--prune"]].concat());
    assert!(!ok(&["rules", "show"]).contains("fusion.sensor"));
}
