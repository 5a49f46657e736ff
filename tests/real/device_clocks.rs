//! What a user is told about a device whose clock is behind.

use crate::alarms::webhook;
use crate::harness::Cluster;

/// A source that prints a reading of an hour ago, with these further settings.
fn source(name: &str, settings: &str) -> String {
    let line = format!(r#"{{"channel":"{name}/temp","value":-20,"time":"%s"}}"#);
    let script = format!(r#"printf '{line}\n' "$(date -u -d '-1 hour' +%FT%TZ)""#);
    let command = format!(r#"["sh", "-c", {script:?}]"#);
    format!("[[nodes.sources]]\nkind = 'exec'\nname = '{name}'\ncommand = {command}\ninterval = '2s'\n{settings}\n")
}

#[test]
#[ignore = "long"]
fn the_alarm_sensors_and_doctor_name_a_clock_that_is_behind_unless_readings_are_dated_by_arrival() {
    let (url, received) = webhook();
    let c = Cluster::of(1);
    let text = std::fs::read_to_string(c.file()).unwrap();
    let sources = source("freezer", "") + &source("fridge", "timestamps = 'arrival'");
    let rule = "[[defaults.alarm]]\nname = 'warm'\nsensor = '*/temp'\nabove = 1000.0\nfor = '300ms'\n";
    let send = format!("[[defaults.send]]\nname = 'duty'\nwebhook = '{url}'\n");
    std::fs::write(c.file(), format!("{text}{sources}{rule}{send}")).unwrap();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);

    let printed = |command: &str| String::from_utf8(c.run(&[command, "-o", "json"]).stdout).unwrap();
    for command in ["sensors", "doctor"] {
        let output = c.until(&format!("{command} names the clock"), || {
            Some(printed(command)).filter(|output| output.contains("the clock of freezer/temp is 1 h behind"))
        });
        assert!(!output.contains("clock of fridge"), "{output}");
    }
    c.until("the alarm names the clock", || printed("alarms").contains("clock is 1 h behind").then_some(()));
    assert!(received.lock().unwrap().iter().all(|message| !message.to_string().contains("fridge")));
}
