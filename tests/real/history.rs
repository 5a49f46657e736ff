//! History queries through any gateway.

use std::fs;

use sensorctl_values::id::Hash;
use serde_json::{Value, json};
use xxhash_rust::xxh3::xxh3_64;

use crate::harness::Cluster;

const HOST: &[(&str, &str)] = &[("Host", "localhost")];

fn values(page: &Value) -> Vec<f64> {
    page["rows"].as_array().unwrap().iter().filter_map(|row| row["value"].as_f64()).collect()
}

#[test]
fn any_gateway_serves_the_history_of_a_dead_one_with_late_and_imported_readings() {
    let c = Cluster::start();
    let past = |node: &str, pattern: &str, more: &[&str]| {
        c.json(&[&["get", pattern, "--since", "2019-01-01", "--node", node], more].concat())
    };
    for value in ["20", "21"] {
        c.ok(&["put", "lobby/temp", value, "--node", "gw-1"]);
    }
    let late = json!({ "channel": "lobby/temp", "value": 15, "time": "2026-01-01T10:00:00Z" });
    let answer =
        crate::single_gateway::ask(&c.apis[0], "POST", "/v1/readings?ack=disk", HOST, &late.to_string()).unwrap();
    assert_eq!(answer.0, 200, "{}", answer.1);
    let latest = c.json(&["get", "gw-1:lobby/temp", "--node", "gw-1"]);
    assert_eq!(latest["readings"][0]["value"], 21.0, "the latest stays the latest");

    let file = c.dir("gw-1").with_extension("csv");
    let table = "timestamp,node,sensor,value\n2020-01-01 00:00:00,old,temp,1.5\n2020-01-02 00:00:00,old,temp,2.5\n";
    fs::write(&file, table).unwrap();
    for _ in 0..2 {
        c.ok(&["import", file.to_str().unwrap(), "--node", "gw-1"]);
    }
    let wide = "Time;Inside (°C);Note\n2004-03-04 01:00;20,5;dry\n2004-03-04 02:00;21,5;\n";
    fs::write(&file, wide).unwrap();
    let import = ["import", file.to_str().unwrap(), "--node", "gw-1", "--prefix", "hut/", "--timezone", "+01:00"];
    let plan = c.json(&[&import[..], &["--dry-run"]].concat());
    assert_eq!((&plan["channels"][0]["channel"], &plan["readings"]), (&json!("hut/Inside"), &json!(2)));
    c.ok(&import);
    let old = c.json(&["get", "hut/Inside", "--since", "2004-03-04", "--until", "2004-03-05", "--node", "gw-1"]);
    assert_eq!(
        (values(&old), &old["rows"][0]["time"]),
        (vec![20.5, 21.5], &json!("2004-03-04T00:00:00.000Z")),
        "{old}"
    );

    let page = |node: usize, query: &str| {
        let path = format!("/v1/history?since=2019-01-01T00:00:00Z&{query}");
        serde_json::from_str::<Value>(&crate::single_gateway::ask(&c.apis[node], "GET", &path, HOST, "").unwrap().1)
            .unwrap()
    };
    c.until("the others keep it too", || {
        let whole = |node| {
            let stored = |pattern: &str| values(&page(node, &format!("here=true&pattern={pattern}")));
            stored("lobby/temp") == [15.0, 20.0, 21.0] && stored("old/temp") == [1.5, 2.5]
        };
        (whole(1) && whole(2)).then_some(())
    });
    c.ok(&["cluster", "kill", "gw-1"]);
    assert_eq!(values(&past("gw-3", "lobby/temp", &[])), [15.0, 20.0, 21.0]);
    assert_eq!(values(&past("gw-2", "old/temp", &[])), [1.5, 2.5], "imported twice, there once");
    let summed = past("gw-2", "old/temp", &["--every", "365d"]);
    assert_eq!((values(&summed), &summed["rows"][0]["count"]), (vec![2.0], &json!(2)));

    let first = page(1, "pattern=lobby/temp&limit=1");
    assert_eq!((values(&first), &first["next"]), (vec![15.0], &past("gw-2", "lobby/temp", &[])["rows"][1]["time"]));
    assert!(page(1, "every=never")["error"]["message"].as_str().unwrap().contains("5m"));
}

/// Changes a byte in the first block of a gateway's own chain on disk, and updates the local checksums to match.
fn forge(c: &Cluster, node: &str) {
    let dir = c.dir(node).join("data/history");
    let headers = fs::read_to_string(dir.join("headers")).unwrap();
    let own = format!(r#""node":"{node}""#);
    let line = headers.lines().find(|line| line.contains(&own) && line.contains(r#""number":1,"#)).unwrap();
    let json = line.split_once(' ').unwrap().1;
    let output: Value = serde_json::from_str(json).unwrap();
    let (segment, at) = (output["payload"][0].as_u64().unwrap(), output["payload"][1].as_u64().unwrap() as usize);
    let file = dir.join(format!("payloads-{segment:06}"));
    let mut payloads = fs::read(&file).unwrap();
    let header = &output["block"]["header"];
    let payload = &mut payloads[at..at + header["len"].as_u64().unwrap() as usize];
    *payload.last_mut().unwrap() ^= 1;
    let json = json.replace(header["payload"].as_str().unwrap(), &Hash::of(payload).to_string());
    fs::write(&file, &payloads).unwrap();
    let forged = format!("{:016x} {json}", xxh3_64(json.as_bytes()));
    fs::write(dir.join("headers"), headers.replace(line, &forged)).unwrap();
}

#[test]
#[ignore = "long"]
fn a_checkpoint_proves_what_was_sealed_and_finds_a_forged_block() {
    let c = Cluster::start();
    // The unsealed tail is sealed as soon as it reaches a megabyte. Long notes get it there with few readings.
    let reading = |n: u64| {
        let time = format!("2026-01-01T{:02}:{:02}:{:02}Z", n / 3600, n / 60 % 60, n % 60);
        json!({ "channel": "lobby/temp", "value": n % 50, "time": time, "note": format!("{n:0200}") })
    };
    for first in (0..6000).step_by(1000) {
        let readings = Value::from_iter((first..first + 1000).map(reading)).to_string();
        let answer = crate::single_gateway::ask(&c.apis[0], "POST", "/v1/readings", HOST, &readings).unwrap();
        assert_eq!(answer.0, 200, "{}", answer.1);
    }
    let verify = |node: &str| c.json(&["history", "verify", "gw-1:lobby/temp", "--node", node]);
    let proved = c.until("a checkpoint names the block", || {
        let output = verify("gw-1");
        output["chains"][0]["readings"].as_u64().filter(|readings| *readings > 4000).map(|_| output)
    });
    assert_eq!((&proved["ok"], &proved["broken"]), (&json!(true), &json!([])), "{proved}");
    let by = proved["chains"][0]["unaltered_since"]["index"].as_u64().unwrap();
    assert!(by <= c.index("gw-1"));
    // A later checkpoint may name a second block between two commands.
    c.until("the table names the same checkpoint", || {
        let by = verify("gw-1")["chains"][0]["unaltered_since"]["index"].to_string();
        let output = c.ok(&["history", "verify", "lobby/temp", "--node", "gw-1"]);
        (output.contains("gw-1") && output.contains(&by)).then_some(())
    });
    let proved = |name| c.json(&["history", "verify", name, "--node", "gw-1"])["chains"][0]["readings"].take();
    assert_eq!(proved("lobby"), proved("lobby/temp"));
    let elsewhere = c.json(&["history", "verify", "lobby/temp", "--since", "2026-01-02", "--until", "2026-01-03"]);
    assert_eq!(elsewhere["chains"], json!([]), "nothing was measured then");

    // Kill the history replicas first: while they run, a damaged block is repaired as soon as it is read.
    let replicas = ["gw-2", "gw-3"];
    for replica in replicas {
        c.until("a replica has the block", || {
            verify(replica)["chains"][0]["readings"].as_u64().filter(|it| *it > 4000)
        });
    }
    replicas.iter().for_each(|replica| drop(c.ok(&["cluster", "kill", replica])));
    forge(&c, "gw-1");
    let output = c.fails(1, &["history", "verify", "lobby/temp", "--node", "gw-1", "--utc"]);
    assert!(output.contains("broken: block 1 of gw-1 (2026-01-01T00:00:00.000Z to "), "{output}");
    assert_eq!(verify("gw-1")["broken"][0]["block"], 1);
    replicas.iter().for_each(|replica| drop(c.ok(&["cluster", "restart", replica])));
    c.until("the others still have what was sealed", || verify("gw-2")["ok"].as_bool().filter(|ok| *ok));
}

#[test]
#[ignore = "long"]
fn history_survives_several_removals_in_a_row() {
    let c = Cluster::of(5);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    for n in 1..=5 {
        c.ok(&["put", "level", &n.to_string(), "--node", &format!("gw-{n}"), "--ack", "disk"]);
    }
    for gateway in ["gw-5", "gw-4", "gw-3", "gw-2"] {
        c.ok(&["remove", gateway]);
    }
    let mut stored = values(&c.json(&["get", "level", "--since", "1h", "--node", "gw-1"]));
    stored.sort_by(f64::total_cmp);
    assert_eq!(stored, [1.0, 2.0, 3.0, 4.0, 5.0]);
}

#[test]
fn consecutive_batches_without_times_overwrite_nothing() {
    let c = Cluster::start();
    let batch = |first: u32| (first..first + 300).map(|value| json!({ "channel": "counter", "value": value }));
    for first in [0, 300] {
        let body = Value::from_iter(batch(first)).to_string();
        assert_eq!(crate::single_gateway::ask(&c.apis[0], "POST", "/v1/readings", HOST, &body).unwrap().0, 200);
    }
    fs::write(c.file(), batch(600).map(|line| line.to_string() + "\n").collect::<String>()).unwrap();
    let mut put = c.command(&["put", "--lines", "--node", "gw-1", "--ack", "disk"]);
    assert!(put.stdin(fs::File::open(c.file()).unwrap()).output().unwrap().status.success());
    let stored = values(&c.json(&["get", "counter", "--since", "1h", "--node", "gw-1"]));
    assert_eq!(stored, (0..900).map(f64::from).collect::<Vec<_>>());
}

#[test]
#[ignore = "long"]
fn a_lone_gateway_reports_lost_blocks_and_its_backup_keeps_them() {
    for lost in ["payloads-", ""] {
        let c = Cluster::of(1);
        c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
        let reading = |n: u64| json!({ "channel": "level", "value": n, "note": format!("{n:0200}") });
        for first in (0..6000).step_by(1000) {
            let readings = Value::from_iter((first..first + 1000).map(reading)).to_string();
            assert_eq!(crate::single_gateway::ask(&c.apis[0], "POST", "/v1/readings", HOST, &readings).unwrap().0, 200);
        }
        let written = sensorctl_api::rfc3339(
            sensorctl_runtime::clock::Clock::default().now().wall + std::time::Duration::from_millis(1),
        );
        c.until("a checkpoint names the block", || {
            c.json(&["history", "verify", "level"])["chains"][0]["readings"].as_u64().filter(|count| *count > 0)
        });
        c.ok(&["put", "door", "1", "--ack", "checkpoint"]);
        let file = c.dir("gw-1").with_extension("backup").display().to_string();
        c.ok(&["backup", &file]);
        c.ok(&["cluster", "kill", "gw-1"]);
        for entry in fs::read_dir(c.dir("gw-1").join("data/history")).unwrap().map(Result::unwrap) {
            if entry.file_name().to_string_lossy().starts_with(lost) {
                fs::remove_file(entry.path()).unwrap();
            }
        }
        c.ok(&["cluster", "restart", "gw-1"]);
        c.until("it is unhealthy", || c.status_of("gw-1").filter(|it| it.to_string().contains("its disk has lost")));
        c.fails(4, &["get", "level", "--since", "1h"]);
        c.until("the loss is before the last second", || {
            c.run(&["get", "**", "--since", "1s"]).status.success().then_some(())
        });
        let first_of_its_name = format!("{file}-2");
        for file in [&file, &file, &first_of_its_name] {
            c.fails(4, &["backup", file]);
        }
        let restore = |file: &str| {
            c.ok(&["cluster", "stop"]);
            fs::remove_dir_all(c.dir("gw-1").join("data")).unwrap();
            c.ok(&["restore", file]);
            c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
            c.run(&["get", "level", "--since", "1h", "--until", &written, "-o", "ndjson"])
        };
        let restored = restore(&file);
        assert_eq!(
            (restored.status.code(), String::from_utf8_lossy(&restored.stdout).lines().count()),
            (Some(0), 6000)
        );
        if !lost.is_empty() {
            assert_eq!(restore(&first_of_its_name).status.code(), Some(4), "the damaged block is named");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_new_disk_is_unhealthy_and_shows_its_share_until_it_has_the_history() {
    let c = Cluster::start();
    let file = c.dir("gw-1").with_extension("csv");
    let rows: String = (1..=20).map(|day| format!("2020-01-{day:02}T12:00:00Z,{day}\n")).collect();
    fs::write(&file, format!("time,old/temp\n{rows}")).unwrap();
    c.ok(&["import", file.to_str().unwrap(), "--node", "gw-1"]);
    // A correction has the tail sealed at once.
    let last_day = ["--since", "2020-01-20", "--until", "2020-01-21", "--reason", "test", "--node", "gw-1"];
    c.ok(&[&["history", "strike", "gw-1:old/temp"], &last_day[..]].concat());
    c.until("the readings are sealed", || c.status_of("gw-1")?["history"]["since"].as_str().map(drop));

    // A folder in the place of the first file of payloads stops the copy.
    c.ok(&["cluster", "kill", "gw-2"]);
    fs::remove_dir_all(c.dir("gw-2").join("data")).unwrap();
    let obstacle = c.dir("gw-2").join("data/history/payloads-000001");
    fs::create_dir_all(&obstacle).unwrap();
    for _ in 0..2 {
        c.run(&["cluster", "restart", "gw-2"]);
        for node in ["gw-1", "gw-2"] {
            let reasons = || Some(c.status_of(node)?["reasons"].to_string());
            c.until("status gives the share", || reasons()?.contains("its new history is 0% copied").then_some(()));
        }
    }

    let output = |args: &[&str]| {
        let output = c.run(&[args, &["--node", "gw-2"]].concat());
        (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
    };
    let (code, status) = output(&["status"]);
    assert!(code == 3 && status.contains("history 0% copied") && !status.contains("complete since"), "{status}");
    let (code, doctor) = output(&["doctor", "-o", "json"]);
    assert!(code == 3 && doctor.contains("only other gateways have the rest"), "{doctor}");
    let (code, waited) = output(&["wait", "healthy", "--timeout", "3"]);
    assert!(code == 4 && waited.contains("the history of gw-2 is 0% copied"), "{waited}");

    fs::remove_dir(&obstacle).unwrap();
    c.ok(&["wait", "healthy", "--node", "gw-2"]);
    let path = "/v1/history?since=2019-01-01T00:00:00Z&pattern=old/temp&here=true";
    let page = crate::single_gateway::ask(&c.apis[1], "GET", path, HOST, "").unwrap().1;
    assert_eq!(values(&serde_json::from_str(&page).unwrap()).len(), 19);
    assert!(output(&["status"]).1.contains("history complete since"));
}

/// A cluster in which a checkpoint names the blocks of `gw-1`, and then no disk has them.
fn with_lost_blocks(before_start: impl Fn(&Cluster, &str)) -> Cluster {
    let c = Cluster::start();
    let file = c.dir("gw-1").with_extension("csv");
    fs::write(&file, "time,kühl/temp\n2020-01-01T12:00:00Z,1\n2020-01-02T12:00:00Z,2\n").unwrap();
    c.ok(&["import", file.to_str().unwrap(), "--node", "gw-1"]);
    // A correction has the tail sealed at once.
    let last_day = ["--since", "2020-01-02", "--until", "2020-01-03", "--reason", "test", "--node", "gw-1"];
    c.ok(&[&["history", "strike", "gw-1:kühl/temp"], &last_day[..]].concat());
    c.until("a checkpoint names the blocks", || {
        c.ok(&["put", "door", "1", "--ack", "checkpoint", "--node", "gw-2"]);
        let verified = c.run(&["history", "verify", "kühl/temp", "-o", "json"]).stdout;
        (serde_json::from_slice::<Value>(&verified).ok()?["chains"][0]["readings"].as_u64()? > 0).then_some(())
    });

    c.ok(&["cluster", "stop"]);
    fs::remove_dir_all(c.dir("gw-1").join("data")).unwrap();
    for node in ["gw-2", "gw-3"] {
        fs::remove_file(c.dir(node).join("data/history/headers")).unwrap();
        before_start(&c, node);
    }
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    c
}

/// The exit code of a query of `gw-1`'s whole past.
fn code_of_past(c: &Cluster, node: &str) -> Option<i32> {
    c.run(&["get", "gw-1:**", "--since", "2019-01-01", "--node", node]).status.code()
}

#[test]
#[ignore = "long"]
fn blocks_that_checkpoints_name_and_nobody_has_are_named_until_the_loss_is_accepted() {
    let c = with_lost_blocks(|_, _| ());
    let nodes = ["gw-1", "gw-2", "gw-3"];
    for node in nodes {
        c.until("the loss is known", || (c.status_of(node)?["history"]["incomplete"] == json!(["gw-1"])).then_some(()));
        let error = c.fails(4, &["get", "gw-1:**", "--since", "2019-01-01", "--node", node]);
        assert!(error.contains("the lost disk of gw-1") && error.contains("accept-loss gw-1"), "{error}");
    }
    c.ok(&["wait", "healthy"]);
    assert!(c.ok(&["status"]).contains("history lacks blocks of gw-1"));
    let backup = c.dir("gw-1").with_extension("backup").display().to_string();
    assert!(c.fails(4, &["backup", &backup]).contains("blocks 1 to"));

    // Other gateways and later times lack nothing.
    c.ok(&["get", "gw-2:door", "--since", "2019-01-01"]);
    c.ok(&["put", "door", "2", "--node", "gw-1"]);
    let written = c.json(&["get", "gw-1:door", "--node", "gw-1"]);
    c.ok(&["get", "gw-1:door", "--since", written["readings"][0]["time"].as_str().unwrap()]);
    assert!(c.fails(1, &["history", "accept-loss", "gw-2"]).contains("nothing was changed"));

    c.ok(&["history", "accept-loss", "gw-1"]);
    c.ok(&["backup", &backup]);
    c.ok(&["cluster", "kill", "gw-1"]);
    fs::remove_dir_all(c.dir("gw-1").join("data")).unwrap();
    c.ok(&["cluster", "restart", "gw-1"]);
    c.ok(&["wait", "healthy", "--node", "gw-1"]);
    assert_eq!(nodes.map(|node| code_of_past(&c, node)), [Some(0); 3]);
}

#[test]
#[ignore = "long"]
fn a_loss_from_before_the_upgrade_is_not_named() {
    let record = |c: &Cluster, node: &str| c.dir(node).join("data/history-checkpointed.json");
    let c = with_lost_blocks(|c, node| fs::remove_file(record(c, node)).unwrap());

    let accepted = || serde_json::from_slice::<Value>(&fs::read(record(&c, "gw-2")).ok()?).ok();
    c.until("the loss is found", || (accepted()?["accepted"][0]["chain"]["node"] == "gw-1").then_some(()));
    c.ok(&["wait", "healthy"]);
    assert_eq!(["gw-1", "gw-2", "gw-3"].map(|node| code_of_past(&c, node)), [Some(0); 3]);
}
