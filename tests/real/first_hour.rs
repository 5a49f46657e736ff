//! What a new user tries first: the demo and the example configuration.

use std::fs;

use serde_json::{Value, json};

use crate::harness::{Cluster, free_row};
use crate::readme;
use crate::single_gateway::SingleGateway;

/// Starts the demo under the cluster name that the harness cleans up. Also returns its welcome message.
fn demo() -> (Cluster, String) {
    let c = Cluster::at(tempfile::tempdir().unwrap(), Vec::new(), Vec::new());
    let port = free_row(104).to_string();
    let greeting = c.ok(&["cluster", "start", "--demo", "--detach", "--name", "test", "--base-port", &port]);
    (c, greeting)
}

/// The temperature estimate of a group. Ignores the exit code, which is not 0 for an inconsistent estimate.
fn temperature(c: &Cluster, group: &str) -> Option<Value> {
    let answer: Value = serde_json::from_slice(&c.run(&["fuse", "temp", "--room", group, "-o", "json"]).stdout).ok()?;
    answer["estimates"].get(0).cloned()
}

#[test]
#[ignore = "long"]
fn the_demo_has_a_day_of_history_and_prints_what_the_readme_shows() {
    let (c, greeting) = demo();
    assert!(greeting.contains("simulated") && greeting.contains("the web page is at"), "{greeting}");
    c.until("each hour of a day has readings", || {
        let hours = c.run(&["get", "office/desk/temp", "--since", "24h", "--every", "1h", "-o", "ndjson"]);
        (hours.status.success() && String::from_utf8_lossy(&hours.stdout).lines().count() >= 24).then_some(())
    });
    let greenhouse = c.until("the roof's sensor is rejected", || {
        temperature(&c, "greenhouse").filter(|estimate| estimate["rejected"][0]["channel"] == "greenhouse/roof/temp")
    });
    assert_eq!((&greenhouse["status"], &greenhouse["used"]), (&json!("ok"), &json!(3)), "{greenhouse}");
    let table = c.ok(&["fuse"]);
    assert!(table.contains("cold-room") && !table.contains("office/desk/temp"), "{table}");
    assert!(c.ok(&["fuse", "-o", "wide"]).contains("office/desk/temp"));

    prints_as_in_the_readme(&c, "fuse greenhouse");
    assert!(c.fails(0, &["fuse", "greenhouse", "--explain"]).contains("only describes how well the sensors agree"));
    prints_as_in_the_readme(&c, "status");
}

fn prints_as_in_the_readme(c: &Cluster, command: &str) {
    let expected = readme::wording(readme::output_of(command));
    let mut last = None;
    c.until(&format!("`{command}` prints {expected:#?}"), || {
        let output = c.run(&command.split(' ').collect::<Vec<_>>());
        let mut found = readme::wording(&String::from_utf8([output.stdout, output.stderr].concat()).unwrap());
        // The demo's alarm comes and goes.
        found.retain(|line| !line.contains("`sensorctl alarms"));
        if last.replace(found.clone()).as_ref() != Some(&found) {
            println!("{command}: {found:#?}");
        }
        (found == expected).then_some(())
    });
}

#[test]
fn a_pattern_forgets_the_channels_that_match_on_all_gateways() {
    let c = Cluster::start();
    for (node, channel) in [("gw-1", "old/a"), ("gw-2", "old/b/c"), ("gw-2", "older/a")] {
        c.ok(&["--node", node, "put", channel, "1", "--ack", "peers=2"]);
    }
    c.ok(&["forget", "old/**"]);
    for node in ["gw-1", "gw-2", "gw-3"] {
        c.until("one channel is left", || {
            let left = c.json(&["get", "old*/**", "--node", node])["readings"].take();
            (left.as_array()?.len() == 1 && left[0]["channel"] == "older/a").then_some(())
        });
    }
    assert!(c.fails(1, &["forget", "never/*"]).contains("no channel matches"));
}

#[test]
fn a_cluster_runs_on_if_nobody_reads_its_greeting() {
    let c = Cluster::prepare();
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let ended = c.command(&["cluster", "start", "--detach", "--config", &c.file()]).stdout(writer).status().unwrap();
    assert!(ended.success(), "{ended}");
    c.ok(&["wait", "healthy"]);
}

#[test]
fn the_example_of_a_node_is_valid() {
    let c = Cluster::prepare();
    fs::write(c.file(), c.ok(&["config", "example", "node"])).unwrap();
    c.ok(&["config", "check", &c.file()]);
}

#[test]
fn a_source_gives_its_unit_and_sigma_to_readings_that_have_none() {
    let gateway = SingleGateway::start("[[sources]]\nkind = \"stdin\"\nunit = \"°C\"\nsigma = 0.3\n");
    gateway.send("{\"channel\":\"a\",\"value\":1}\n{\"channel\":\"b\",\"value\":2,\"unit\":\"K\",\"sigma\":0.1}\n");
    let readings = gateway.until("both are read", || {
        let (_, body) = gateway.ask("GET", "/v1/readings", &[("Host", &gateway.api)], "");
        serde_json::from_str::<Value>(&body).ok()?["readings"].as_array().filter(|all| all.len() == 2).cloned()
    });
    let found: Vec<Value> = readings.iter().map(|reading| json!([reading["unit"], reading["sigma"]])).collect();
    assert_eq!(found, [json!(["°C", 0.3]), json!(["K", 0.1])]);
}
