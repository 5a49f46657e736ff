//! The file of a running gateway is edited.

use std::fs;
use std::process::Command;

use crate::harness::Cluster;

const SOURCE: &str =
    "\n[[sources]]\nkind = \"exec\"\nname = \"cellar\"\ncommand = [\"echo\", \"12.5\"]\nchannel = \"cellar\"\n";

#[test]
fn a_mistake_in_the_file_stops_nothing() {
    let (c, text) = start();
    let before = pid(&c);
    write(&c, &format!("{text}{SOURCE}intervall = \"2s\"\n"));
    for command in ["reload", "restart", "restart --in-turn", "cluster restart gw-1", "cluster restart --all"] {
        let output = c.fails(78, &command.split(' ').collect::<Vec<_>>());
        assert!(output.contains("intervall"), "{command}: {output}");
    }
    hang_up(&c);
    c.until("the signal is handled", || c.log("gw-1").contains("nothing was reloaded").then_some(()));
    assert_eq!(pid(&c), before);
}

#[test]
fn sources_and_receivers_change_at_once_and_other_settings_are_reported() {
    let (c, text) = start();
    let sent = c.dir("gw-1").join("sent");
    let receiver = format!("[[send]]\nname = \"duty\"\ncommand = [\"tee\", \"-a\", {sent:?}]\n");
    write(&c, &format!("{}{SOURCE}{receiver}", text.replace("\"300ms\"", "\"350ms\"")));
    follow_advice(&c, "is not loaded");
    let running = || c.json(&["config", "show", "--running"])["config"].take();
    assert_eq!(running()["consensus"]["checkpoint_interval"], "300ms");

    let rules = c.dir("gw-1").join("rules.toml");
    fs::write(&rules, "[[alarm]]\nname = \"warm\"\nsensor = \"cellar\"\nabove = 5.0\n").unwrap();
    c.ok(&["rules", "apply", rules.to_str().unwrap()]);
    c.until("the new receiver hears of the new source", || {
        fs::read_to_string(&sent).ok()?.contains("12.5").then_some(())
    });
    c.until("status shows the alarm", || (c.json(&["status"])["ringing"]["warm"] == 1).then_some(()));

    follow_advice(&c, "consensus.checkpoint_interval");
    assert_eq!(running()["consensus"]["checkpoint_interval"], "350ms");
    write(&c, &text);
    hang_up(&c);
    c.until("the source is gone", || (c.json(&["sensors"])["sources"].as_array()?.len() == 1).then_some(()));
}

#[test]
fn sources_are_added_to_the_file_and_to_a_room_only_if_they_deliver() {
    let (c, text) = start();
    let file = || fs::read_to_string(c.dir("gw-1").join("node.toml")).unwrap();
    assert!(c.fails(3, &["source", "add", "exec", "false"]).contains("not added"));
    assert_eq!(file(), text);
    for channel in ["a/temp", "b/tC", "a/temp"] {
        let command =
            format!("source add exec --room attic --set command=['echo','12'] --set unit=°C --set channel={channel}");
        c.ok(&command.split(' ').collect::<Vec<_>>());
    }
    assert_eq!(file().strip_prefix(&text).unwrap().matches("[[sources]]").count(), 2);
    c.until("both are fused", || {
        let fused = c.json(&["fuse"]);
        fused["estimates"].as_array()?.iter().any(|it| it["group"] == "attic" && it["used"] == 2).then_some(())
    });
}

/// One gateway, and the text of its file.
fn start() -> (Cluster, String) {
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    let text = fs::read_to_string(c.dir("gw-1").join("node.toml")).unwrap();
    (c, text)
}

fn write(c: &Cluster, text: &str) {
    fs::write(c.dir("gw-1").join("node.toml"), text).unwrap();
}

fn pid(c: &Cluster) -> u64 {
    c.json(&["status"])["nodes"][0]["pid"].as_u64().unwrap()
}

fn hang_up(c: &Cluster) {
    assert!(Command::new("sh").args(["-c", &format!("kill -HUP {}", pid(c))]).status().unwrap().success());
}

/// Runs the command in the line of `status` that has these words.
fn follow_advice(c: &Cluster, words: &str) {
    let status = String::from_utf8(c.run(&["status"]).stdout).unwrap();
    let line = status.lines().find(|line| line.contains(words)).expect(&status);
    c.ok(&line.split('`').nth(1).unwrap().split(' ').skip(1).collect::<Vec<_>>());
}
