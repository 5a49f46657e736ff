//! What receivers and commands say about a probe that does not count in its room.

use serde_json::{Value, json};

use crate::alarms::webhook;
use crate::harness::Cluster;

const RULES: &str = r#"
[[defaults.fusion.group]]
name = "cold-store"
channels = ["cold/*/temp"]
[[defaults.alarm]]
name = "too warm"
group = "cold-store"
above = 5.0
for = "300ms"
[[defaults.alarm]]
name = "probes differ"
group = "cold-store"
when = "disagree"
for = "300ms"
"#;

#[test]
#[ignore = "long"]
fn a_probe_that_gets_too_warm_to_count_holds_the_alarm_and_rings_disagree() {
    let (url, received) = webhook();
    let c = Cluster::of(1);
    let text = std::fs::read_to_string(c.file()).unwrap();
    let send = format!("[[defaults.send]]\nname = \"duty\"\nwebhook = \"{url}\"\n");
    std::fs::write(c.file(), format!("{text}{RULES}{send}")).unwrap();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);

    let put = |probe: &str, value: &str| c.ok(&["put", &format!("cold/{probe}/temp"), value, "--unit", "°C"]);
    // On a slow machine, both rules ring as `cannot tell` before the first reading.
    let message = |state: &str, field: &str, value: &Value| -> Value {
        c.until(&format!("the alarm with {field} {value} is sent as {state}"), || {
            let received = received.lock().unwrap();
            received.iter().find(|message| message[field] == *value && message["state"] == state).cloned()
        })
    };

    for (probe, value) in [("a", "3.5"), ("b", "4.2"), ("c", "4.9"), ("door", "8.6")] {
        put(probe, value);
    }
    let too_warm = message("ringing", "cause", &json!("above"));

    put("door", "11.5");
    let sent = message("ringing", "cause", &json!("disagree"));
    assert!(sent["text"].as_str().unwrap().contains("gw-1:cold/door/temp at 11.5 °C (outlier)"), "{sent}");
    c.ok(&["alarms", "acknowledge", "too warm"]);
    let ended = message("over", "number", &too_warm["number"]);
    assert_eq!(ended["ended"], "gone");
    assert!(ended["text"].as_str().unwrap().contains("acknowledged while it had no reliable value"), "{ended}");

    put("door", "4");
    let over = message("over", "number", &sent["number"]);
    assert!(!over.to_string().contains("door"), "{over}");
}

#[test]
fn the_probes_of_a_logger_are_two_sensors_and_each_counts_once_at_two_gateways() {
    let c = Cluster::of(2);
    let text = std::fs::read_to_string(c.file()).unwrap();
    let room = "[[defaults.fusion.group]]\nname = \"store\"\nchannels = [\"cold/*/temp\"]\n";
    std::fs::write(c.file(), format!("{text}{room}")).unwrap();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);

    for node in ["gw-1", "gw-2"] {
        for channel in ["cold/dairy/temp", "cold/meat/temp"] {
            c.ok(&["put", channel, "3", "--unit", "°C", "--device", "logger-7", "--node", node, "--ack", "peers=1"]);
        }
    }

    let estimate = c.until("the room has an estimate", || {
        c.json(&["fuse"])["estimates"].as_array()?.iter().find(|estimate| estimate["group"] == "store").cloned()
    });
    assert_eq!(estimate["used"], 2, "{estimate}");
}

#[test]
fn two_probes_of_a_source_with_one_device_are_two_sensors_and_doctor_does_not_warn() {
    let c = Cluster::of(2);
    let lines = c.home.path().join("logger.ndjson");
    let line = |channel, value| json!({ "channel": channel, "value": value, "unit": "°C", "device": "logger-7" });
    std::fs::write(&lines, format!("{}\n{}\n", line("dairy/temp", 3), line("meat/temp", 9))).unwrap();

    let text = std::fs::read_to_string(c.file()).unwrap();
    let source = format!("[[nodes.sources]]\nkind = \"exec\"\ncommand = [\"cat\", {lines:?}]\ninterval = \"500ms\"\n");
    let rule = "[[defaults.alarm]]\nname = \"too warm\"\nsensor = \"*/temp\"\nabove = 2.0\n";
    std::fs::write(c.file(), format!("{text}{source}{rule}")).unwrap();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);

    c.until("each probe has an alarm", || {
        let listed = c.json(&["--node", "gw-1", "alarms"]);
        let sensors = Vec::from_iter(listed["alarms"].as_array()?.iter().filter_map(|alarm| alarm["sensor"].as_str()));
        ["gw-2:dairy/temp", "gw-2:meat/temp"].iter().all(|probe| sensors.contains(probe)).then_some(())
    });

    let report: Value = serde_json::from_slice(&c.run(&["doctor", "--node", "gw-1", "-o", "json"]).stdout).unwrap();
    assert!(report["findings"].as_array().unwrap().iter().all(|finding| finding["check"] != "devices"), "{report}");
}
