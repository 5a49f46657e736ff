//! What receivers and commands say about a probe that does not count in its room.

use serde_json::Value;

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
fn doctor_warns_of_two_probes_with_one_device_until_each_has_its_own() {
    let c = Cluster::of(2).started();
    let put = |channel: &str, value: &str, device: &str| {
        c.ok(&["put", channel, value, "--unit", "°C", "--device", device, "--node", "gw-2"]);
    };
    let warning = || {
        let output = c.run(&["doctor", "--node", "gw-1", "-o", "json"]);
        let report: Value = serde_json::from_slice(&output.stdout).unwrap();
        report["findings"].as_array().unwrap().iter().find(|finding| finding["check"] == "devices").cloned()
    };

    put("dairy/temp", "3", "logger-7");
    put("meat/temp", "9", "logger-7");
    let found = c.until("doctor warns", warning);
    assert_eq!(found["warning"], true);
    assert!(found["what"].as_str().unwrap().contains("gw-2:dairy/temp and meat/temp (device \"logger-7\")"), "{found}");

    put("meat/temp", "9", "logger-7/meat");
    assert_eq!(warning(), None);
}
