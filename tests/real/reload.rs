//! The file of a running gateway is edited.

use std::fs;
use std::net::TcpListener;

use rustix::process::Signal;

use crate::harness::{Cluster, free_row, signal};
use crate::single_gateway::ask;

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
fn a_restart_is_refused_without_the_data_or_name_or_with_unusable_addresses() {
    let (c, text) = start();
    let other = TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = other.local_addr().unwrap().to_string();
    for (old, new, why) in [
        ("data\"", "dta\"", "node.data_dir"),
        ("\"gw-1\"", "\"gw-11\"", "knows this gateway as gw-1"),
        (&c.peers[0], "203.0.113.9:7401", "cannot be listened on"),
        (&c.peers[0], &taken, "is taken"),
        (&c.apis[0], &c.peers[0].replace("127.0.0.1", "0.0.0.0"), "both use port"),
    ] {
        write(&c, &text.replace(old, new));
        for command in ["restart", "cluster restart gw-1"] {
            let output = c.fails(78, &command.split(' ').collect::<Vec<_>>());
            assert!(output.contains(why), "{command}: {output}");
        }
    }
    assert!(!c.log("gw-1").contains("leaving"));
}

#[test]
fn the_api_moves_to_all_interfaces_and_back_on_the_same_port() {
    let (c, text) = start();
    for api in [&c.apis[0].replace("127.0.0.1", "0.0.0.0"), &c.apis[0]] {
        write(&c, &text.replace(&c.apis[0], api));
        c.ok(&["restart"]);
        assert_eq!(c.json(&["config", "show", "--running"])["config"]["node"]["api"], **api);
    }
}

#[test]
fn a_founder_that_loses_files_does_not_open_up() {
    let c = Cluster::of(0);
    let port = free_row(101);
    c.ok(&["init", "test", "--address", "127.0.0.1", "--port", &port.to_string()]);
    let data = c.dir("gw-1").join("data");
    fs::remove_file(data.join("roster.json")).unwrap();
    c.ok(&["cluster", "restart", "gw-1"]);
    let api = format!("127.0.0.1:{}", port + 100);
    let (_, access) = ask(&api, "GET", "/v1/access", &[("Host", &api)], "").unwrap();
    assert!(access.contains(r#""admin_closed":true"#), "{access}");

    c.ok(&["cluster", "stop"]);
    fs::remove_dir_all(&data).unwrap();
    let file = c.dir("gw-1").join("node.toml");
    assert!(c.fails(78, &["node", "--config", file.to_str().unwrap()]).contains("its cluster exists"));
}

#[test]
fn a_refused_mail_address_does_not_stop_the_heartbeat() {
    let (c, text) = start();
    let watcher = TcpListener::bind("127.0.0.1:0").unwrap();
    watcher.set_nonblocking(true).unwrap();
    let addr = watcher.local_addr().unwrap();
    let text = format!(
        "{text}[[send]]\nname = 'watcher'\nwebhook = 'http://{addr}'\nheartbeat = '10s'\n[[send]]\nname = 'duty'\n\
         kind = 'email'\nserver = 'smtp+plain://{addr}'\nfrom = 'a@example.org'\nto = ['closed@example.org']\n"
    );
    write(&c, &text);
    let backlog = r#"{"receivers":{},"rejections":{"duty":{"closed@example.org":"550"}}}"#;
    fs::write(c.dir("gw-1").join("data/mail-backlog.json"), backlog).unwrap();
    c.ok(&["restart"]);
    c.until("the heartbeat is sent", || watcher.accept().ok());
}

#[test]
fn sources_and_receivers_change_at_once_and_other_settings_are_reported() {
    let (c, text) = start();
    let sent = c.dir("gw-1").join("sent");
    let receiver = format!("[[send]]\nname = \"duty\"\ncommand = [\"tee\", \"-a\", {sent:?}]\n");
    write(&c, &format!("{}{SOURCE}{receiver}", text.replace("\"3s\"", "\"4s\"")));
    follow_advice(&c, "is not loaded");
    let running = || c.json(&["config", "show", "--running"])["config"].take();
    assert_eq!(running()["consensus"]["checkpoint_interval"], "3s");

    let rules = c.dir("gw-1").join("rules.toml");
    fs::write(&rules, "[[alarm]]\nname = \"warm\"\nsensor = \"cellar\"\nabove = 5.0\n").unwrap();
    c.ok(&["rules", "apply", rules.to_str().unwrap()]);
    c.until("the new receiver hears of the new source", || {
        fs::read_to_string(&sent).ok()?.contains("12.5").then_some(())
    });
    c.until("status shows the alarm", || (c.json(&["status"])["ringing"]["warm"] == 1).then_some(()));

    follow_advice(&c, "consensus.checkpoint_interval");
    assert_eq!(running()["consensus"]["checkpoint_interval"], "4s");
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
    signal(pid(c), Signal::HUP);
}

/// Runs the command in the line of `status` that has these words.
fn follow_advice(c: &Cluster, words: &str) {
    let status = String::from_utf8(c.run(&["status"]).stdout).unwrap();
    let line = status.lines().find(|line| line.contains(words)).expect(&status);
    c.ok(&line.split('`').nth(1).unwrap().split(' ').skip(1).collect::<Vec<_>>());
}
