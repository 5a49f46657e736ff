//! Alarms fire and receivers are notified once, even if the leader dies. Agreed rules need no restart.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::sync::{Arc, Mutex};
use std::thread;

use serde_json::{Value, json};

use crate::harness::{Cluster, free};
use crate::regions::three_regions;
use crate::single_gateway::{SingleGateway, ask};

/// A webhook server that records notifications until the test ends. A body of plain text becomes a JSON string.
pub(crate) fn webhook() -> (String, Arc<Mutex<Vec<Value>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}/ring", listener.local_addr().unwrap());
    let received: Arc<Mutex<Vec<Value>>> = Arc::default();
    let stored = received.clone();
    thread::spawn(move || {
        for stream in listener.incoming() {
            let mut stream = BufReader::new(stream.unwrap());
            let (mut line, mut length) = (String::new(), 0);
            while stream.read_line(&mut line).unwrap() > 2 {
                if let Some(value) = line.to_ascii_lowercase().strip_prefix("content-length:") {
                    length = value.trim().parse().unwrap();
                }
                line.clear();
            }
            let mut body = vec![0; length];
            stream.read_exact(&mut body).unwrap();
            let text = (length > 0).then(|| String::from_utf8_lossy(&body));
            stored.lock().unwrap().push(serde_json::from_slice(&body).unwrap_or_else(|_| json!(text)));
            let answer = b"HTTP/1.1 204 No Content\r\nconnection: close\r\n\r\n";
            stream.get_mut().write_all(answer).unwrap();
        }
    });
    (url, received)
}

/// Three gateways with an alarm for a cold store above 5 °C.
fn watched(url: &str) -> Cluster {
    watched_with(url, "")
}

fn watched_with(url: &str, more: &str) -> Cluster {
    let c = Cluster::prepare();
    let text = std::fs::read_to_string(c.file()).unwrap();
    let alarms = format!(
        "[[defaults.alarm]]\nname = \"too warm\"\nsensor = \"cold/temp\"\nabove = 5.0\nuntil = 4.5\nfor = \"300ms\"\n\
         [[defaults.send]]\nname = \"duty\"\nwebhook = \"{url}\"\n"
    );
    std::fs::write(c.file(), format!("{text}{alarms}{more}")).unwrap();
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    c
}

#[test]
fn an_alarm_and_its_resolution_are_notified_once_despite_a_leader_crash() {
    let (url, received) = webhook();
    let c = watched(&url);
    let leader = c.leader();
    let other = ["gw-1", "gw-2", "gw-3"].into_iter().find(|node| *node != leader).unwrap();
    c.ok(&["alarms", "--node", other]);

    c.ok(&["put", "cold/temp", "6.5", "--node", other]);
    c.until("somebody is notified", || (!received.lock().unwrap().is_empty()).then_some(()));
    let first = received.lock().unwrap()[0].clone();
    let expected = [&first["number"], &first["state"], &first["value"], &first["limit"]];
    assert_eq!(expected, [&json!(1), &json!("ringing"), &json!(6.5), &json!(5.0)], "{first}");
    assert_eq!(first["sensor"], format!("{other}:cold/temp"));
    c.until("all know of the delivery", || {
        let list = c.json(&["alarms", "--node", other]);
        list["alarms"][0]["told"][0]["at"].is_string().then_some(())
    });
    assert!(c.fails(3, &["alarms", "--node", other]).contains("too warm"));
    c.ok(&["alarms", "acknowledge", "1", "--node", other]);
    assert!(c.fails(1, &["alarms", "acknowledge", "9", "--node", other]).contains("no alarm rings with the number 9"));
    c.until("it was seen", || c.run(&["alarms", "--node", other]).status.success().then_some(()));

    c.ok(&["cluster", "kill", &leader]);
    c.ok(&["put", "cold/temp", "3.0", "--node", other]);
    c.until("its end is sent", || (received.lock().unwrap().len() > 1).then_some(()));
    c.until("nothing rings", || {
        c.json(&["alarms", "--node", other])["alarms"].as_array().unwrap().is_empty().then_some(())
    });
    let received = received.lock().unwrap();
    let notified: Vec<_> = received.iter().map(|one| (one["number"].clone(), one["state"].clone())).collect();
    assert_eq!(notified, [(json!(1), json!("ringing")), (json!(1), json!("over"))]);
}

#[test]
#[ignore = "long"]
fn a_number_without_a_region_silences_the_alarm_of_the_own_region_and_no_other() {
    let c = three_regions(1, "[[defaults.alarm]]\nname = \"too warm\"\nsensor = \"cold/temp\"\nabove = 5.0\n");
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    for (node, id) in [("gw-1", "eu:1"), ("gw-2", "us:1")] {
        c.ok(&["put", "cold/temp", "6.5", "--node", node]);
        c.until("it rings", || {
            let list = c.json(&["alarms", "--node", node]);
            list["alarms"].as_array()?.iter().any(|alarm| alarm["id"] == id).then_some(())
        });
    }
    let silence = |node| c.run(&["alarms", "silence", "1", "--for", "1h", "--node", node]);

    // A silence needs a top-level leader, which may not be elected yet.
    c.until("the silence is accepted", || silence("gw-2").status.success().then_some(()));
    let silences = c.until("it is listed", || c.json(&["alarms", "--node", "gw-2"])["silences"].as_array().cloned());
    assert!(silences.iter().all(|silence| silence["region"] == "us"), "{silences:?}");

    c.until("a region without alarms refuses the number", || {
        let output = silence("gw-3");
        assert!(!output.status.success());
        String::from_utf8_lossy(&output.stderr).contains("no alarm 1 is listed").then_some(())
    });
}

#[test]
fn adopted_units_of_all_regions_are_shown_and_a_silence_from_a_past_time_of_day_names_the_next_day() {
    let c = three_regions(1, "[[defaults.alarm]]\nname = \"too warm\"\nsensor = \"cold/temp\"\nabove = 50.0\n");
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    let notes = |args: &[&str]| {
        let output = c.run(args);
        output.status.success().then(|| String::from_utf8_lossy(&output.stderr).into_owned())
    };

    for (node, unit) in [("gw-1", "°C"), ("gw-2", "°F")] {
        c.ok(&["put", "cold/temp", "6.5", "--unit", unit, "--node", node]);
    }
    c.until("both units are shown", || {
        let notes = notes(&["rules", "show", "--node", "gw-1"])?;
        (notes.contains("adopted °C in eu") && notes.contains("adopted °F in us")).then_some(())
    });

    let past = &jiff::ZonedDateTime::now() - jiff::SignedDuration::from_mins(5);
    let from = past.strftime("%H:%M").to_string();
    let answer =
        c.until("the silence is accepted", || notes(&["alarms", "silence", "*", "--from", &from, "--for", "1m"]));
    let next = past.date().tomorrow().unwrap();
    assert!(answer.contains(&format!("from {next}T{from}")), "{answer}");
}

#[test]
#[ignore = "long"]
fn an_alarm_is_notified_without_a_majority_and_again_once_committed() {
    let (url, received) = webhook();
    let c = watched(&url);
    c.leader();
    c.ok(&["cluster", "kill", "gw-2"]);
    c.ok(&["cluster", "kill", "gw-3"]);
    c.ok(&["put", "cold/temp", "6.5", "--node", "gw-1"]);
    let notified = |what: &str, count: usize| {
        c.until(what, || (received.lock().unwrap().len() >= count).then_some(()));
        let message = received.lock().unwrap()[count - 1].clone();
        [message["state"].clone(), message["unconfirmed"].clone(), message["number"].clone()]
    };
    assert_eq!(notified("one gateway notifies alone", 1), [json!("ringing"), json!(true), Value::Null]);
    c.ok(&["cluster", "restart", "gw-2"]);
    assert_eq!(notified("two agree on it", 2), [json!("ringing"), Value::Null, json!(1)]);
}

#[test]
fn a_link_acknowledges_its_alarm_at_any_gateway_and_opening_it_does_not() {
    let (url, received) = webhook();
    let c = watched_with(&url, "[defaults.node]\npublic_url = 'https://sensors.example.org'\n");
    c.ok(&["put", "cold/temp", "6.5", "--node", "gw-1"]);
    let link = c.until("a link is sent", || {
        received.lock().unwrap().iter().find_map(|it| it["acknowledge"].as_str().map(str::to_owned))
    });
    let path = link.strip_prefix("https://sensors.example.org").unwrap();
    let answers = |api: &str, method: &str, path: &str, status| {
        c.until("the link answers", || ask(api, method, path, &[], "").filter(|answer| answer.0 == status)).1
    };
    for api in &c.apis {
        assert!(answers(api, "GET", path, 200).contains("<button>"));
        answers(api, "POST", &path.replace("main.1.", "main.2."), 404);
    }
    c.fails(3, &["alarms"]);
    assert!(answers(&c.apis[2], "POST", path, 200).contains("Acknowledged"));
    c.until("it was seen", || c.run(&["alarms"]).status.success().then_some(()));
}

#[test]
fn a_receiver_is_tested_and_rules_are_compared_applied_and_undone() {
    let (url, received) = webhook();
    let c = watched(&url);
    c.ok(&["alarms", "test", "duty"]);
    assert!(!received.lock().unwrap().is_empty());

    let file = c.home.path().join("rules.toml").display().to_string();
    let rules = "[[alarm]]\nname = \"hot\"\nsensor = \"temp\"\nabove = 90.0\n";
    std::fs::write(&file, rules).unwrap();
    assert!(c.ok(&["rules", "diff", &file]).contains("+ above = 90.0"));
    c.ok(&["rules", "apply", &file]);
    assert_eq!(c.json(&["rules", "show"])["text"], rules);

    c.ok(&["rules", "undo"]);
    assert_eq!(c.json(&["rules", "show"])["text"], "");
}

#[test]
#[ignore = "long"]
fn agreed_rules_win_over_files_outlast_a_restart_and_can_be_undone() {
    let (url, received) = webhook();
    let c = watched(&url);
    let leader = c.leader();
    let other = ["gw-1", "gw-2", "gw-3"].into_iter().find(|node| *node != leader).unwrap();
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("rules.toml").display().to_string();
    let rules = "[[fusion.group]]\nname = \"store\"\nchannels = [\"cold/*\"]\n\n\
                 [[alarm]]\nname = \"too warm\"\ngroup = \"store\"\nabove = 2.0\n";
    std::fs::write(&file, format!("{rules}[[send]]\nname = 'x'\ncommand = ['sh']")).unwrap();
    assert!(c.fails(78, &["rules", "apply", &file]).contains("rules.toml:9"));
    std::fs::write(&file, rules).unwrap();
    c.ok(&["put", "cold/temp", "3.0", "--sigma", "0.1", "--ack", "checkpoint", "--node", other]);
    assert!(c.ok(&["rules", "diff", &file]).contains("+ above = 2.0"));
    assert_eq!(c.json(&["rules", "apply", &file, "--node", other])["number"], 1);
    assert_eq!(c.json(&["rules", "show", "--node", &leader])["text"], rules);
    c.until("the agreed limit rings", || {
        received.lock().unwrap().iter().any(|one| one["group"] == "store").then_some(())
    });

    c.ok(&["cluster", "restart", other]);
    c.until("the group is there", || {
        let fused = c.run(&["fuse", "--room", "store", "--node", other]);
        (fused.status.success() && String::from_utf8_lossy(&fused.stdout).contains("store")).then_some(())
    });
    assert_eq!(c.json(&["alarms", "silence", "too warm", "--for", "1h", "--node", other])["number"], 2);
    c.until("it is silenced", || c.run(&["alarms", "--node", other]).status.success().then_some(()));
    c.ok(&["rules", "undo", "--node", other]);
    let now = c.json(&["rules", "history", "--node", other]);
    assert_eq!([&now["text"], &now["history"][0]["what"]], ["", "undid change 1"]);
    assert!(now["history"][2]["by"].as_str().unwrap().ends_with(&format!(" on {other}")), "{now}");
    c.until("the audit trail has it", || c.ok(&["events"]).contains("rules 1: added fusion.group").then_some(()));
}

#[test]
#[ignore = "long"]
fn a_receiver_that_cannot_be_reached_fails_its_test_and_is_named_in_status() {
    // The receiver accepts connections and closes them at once.
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let c = watched(&format!("http://{}/ring", listener.local_addr().unwrap()));
    thread::spawn(move || listener.incoming().for_each(drop));
    assert!(c.fails(1, &["alarms", "test", "duty"]).contains("failed"));
    assert!(c.fails(1, &["alarms", "test", "dutty"]).contains("no gateway has"));
    c.ok(&["put", "cold/temp", "6.5"]);
    c.until("status names it", || {
        String::from_utf8_lossy(&c.run(&["status"]).stdout).contains("cannot send alarms to \"duty\"").then_some(())
    });
}

#[test]
fn a_watcher_gets_heartbeats_and_no_alarms_and_a_receiver_outside_its_hours_gets_nothing() {
    let [(duty, notified), (watcher, beats), (other_day, unwanted)] = [(); 3].map(|()| webhook());
    let day = jiff::Timestamp::now().to_zoned_datetime(jiff::tz::TimeZone::UTC).weekday().wrapping_add(3);
    let day = format!("{day:?}")[..3].to_lowercase();
    let more = format!(
        "[[defaults.send]]\nname = 'watcher'\nwebhook = '{watcher}'\nheartbeat = '1s'\n\
         [[defaults.send]]\nname = 'other day'\nwebhook = '{other_day}'\ndays = ['{day}']\ntime_zone = 'UTC'\n"
    );
    let c = watched_with(&duty, &more);
    c.until("heartbeats come", || (beats.lock().unwrap().len() > 3).then_some(()));
    c.ok(&["put", "cold/temp", "6.5"]);
    c.until("somebody is notified", || (!notified.lock().unwrap().is_empty()).then_some(()));
    let list: Value = serde_json::from_slice(&c.run(&["alarms", "-o", "json"]).stdout).unwrap();
    assert_eq!(list["alarms"][0]["told"].as_array().unwrap().len(), 1, "{list}");
    assert!(unwanted.lock().unwrap().is_empty() && beats.lock().unwrap().iter().all(Value::is_null));
}

#[test]
fn an_edit_keeps_the_other_keys_of_its_rule_and_a_stale_change_is_refused() {
    let gateway = SingleGateway::start("[[fusion.sensor]]\nsensors = 'door'\nsigma = 0.5\n");
    let ask = |method: &str, body: Value| {
        gateway.ask(method, "/v1/rules", &[("content-type", "application/json")], &body.to_string())
    };
    let edit = |table: &str, keys: Value| ask("PATCH", json!({ "table": table, "keys": keys }));
    gateway.until("somebody leads", || {
        (edit("fusion.sensor", json!({ "sensors": "door", "max": 9 })).0 == 200).then_some(())
    });
    assert_eq!(edit("alarm", json!({ "name": "open", "sensor": "door", "above": 1, "for": "90s" })).0, 200);
    assert_eq!(edit("alarm", json!({ "name": "open", "above": 2, "for": null })).0, 200);
    assert_eq!(edit("alarm", json!({ "name": "open", "below": 3 })).0, 400);
    assert_eq!(edit("send", json!({ "name": "x", "command": ["sh"] })).0, 400);
    assert_eq!(ask("PATCH", json!({ "table": "alarm", "keys": { "name": "open" }, "create": true })).0, 409);
    assert_eq!(ask("PUT", json!({ "text": "", "base": 1 })).0, 409);
    let shown: Value = serde_json::from_str(&gateway.ask("GET", "/v1/rules", &[], "").1).unwrap();
    let expected = "[[fusion.sensor]]\nsensors = \"door\"\nmax = 9.0\nsigma = 0.5\n\n\
                    [[alarm]]\nname = \"open\"\nsensor = \"door\"\nabove = 2.0\n";
    let (header, text) = shown["text"].as_str().unwrap().split_once("\n\n").unwrap();
    assert!(header.starts_with("# Includes the rules saved"), "{header}");
    assert_eq!((text, &shown["number"]), (expected, &json!(3)));
}

#[test]
fn a_single_sender_is_named_until_a_second_gateway_has_the_receiver() {
    let (url, tests) = webhook();
    let c = watched(&url);
    let add = |node| c.run(&["alarms", "add-receiver", "webhook", &url, "--name", "boss", "--node", node]).stderr;
    let printed = String::from_utf8(add("gw-1")).unwrap();
    assert!(printed.contains("only gw-1 sends to \"boss\""), "{printed}");
    add("gw-2");
    assert_eq!(tests.lock().unwrap().len(), 2, "each command sends one test");
    c.until("the note is gone", || (!c.json(&["status"])["notes"].to_string().contains("sends to")).then_some(()));
}

#[test]
#[ignore = "long"]
fn a_missing_secret_stops_only_its_source_and_output() {
    let ((url, received), (target, requests)) = (webhook(), webhook());
    let gateway = SingleGateway::start(&format!(
        "[[alarm]]\nname = 'warm'\nsensor = 'temp'\nabove = 5\n[[send]]\nname = 'duty'\nwebhook = '{url}'\n\
         [[outputs]]\nkind = 'influx'\nurl = '{target}'\nsensors = '**'\ntoken_file = 'lost.token'\n\
         [[sources]]\nkind = 'http'\nurl = '{target}'\nuser = 'me'\npassword_file = 'lost.password'\n"
    ));
    gateway.ask("POST", "/v1/readings", &[], r#"{"channel": "temp", "value": 9}"#);
    gateway.until("the alarm is sent", || received.lock().unwrap().pop());
    gateway.until("both files are named", || {
        let status: Value = serde_json::from_str(&gateway.ask("GET", "/v1/status", &[], "").1).ok()?;
        ["lost.token", "lost.password"].iter().all(|file| status["reasons"].to_string().contains(file)).then_some(())
    });
    assert!(requests.lock().unwrap().is_empty());
    Cluster::prepare().fails(78, &["config", "check", gateway.home.path().join("node.toml").to_str().unwrap()]);
    std::fs::write(gateway.home.path().join("lost.token"), "secret").unwrap();
    gateway.until("the output runs", || requests.lock().unwrap().pop());
}

/// Writes a file of rules with an alarm for each of these rooms.
fn rules_file(c: &Cluster, path: &str, rooms: &[&str]) -> String {
    let path = c.home.path().join(path);
    let alarms = rooms.iter().map(|room| format!("[[alarm]]\nname = '{room}'\nsensor = '{room}/temp'\nabove = 5\n"));
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(&path, String::from_iter(alarms)).unwrap();
    path.display().to_string()
}

#[test]
fn a_file_removes_its_own_rules_and_those_of_another_only_with_replace() {
    let c = Cluster::start();
    let leader = c.leader();
    let follower = usize::from(leader == "gw-1");
    let node = format!("gw-{}", follower + 1);
    let apply = |code, path: &str, rooms: &[&str], flags: &[&str]| {
        c.fails(code, &[&["--node", &node, "rules", "apply", &rules_file(&c, path, rooms)], flags].concat())
    };
    let agreed = || c.json(&["--node", &node, "rules", "show"]);
    let change = |method, body: Value| {
        let headers = [("Content-Type", "application/json")];
        let (status, answer) = ask(&c.apis[follower], method, "/v1/rules", &headers, &body.to_string()).unwrap();
        assert_eq!(status, 200, "{answer}");
    };
    c.ok(&["secure", "admin", "--undo"]);

    apply(0, "kühlung.toml", &["freezer", "fridge", "attic"], &[]);
    let refusal = apply(1, "cellar.toml", &["cellar", "attic"], &[]);
    for named in ["kühlung.toml", "cellar.toml", "alarm \"freezer\", alarm \"fridge\"", "merge", "--replace"] {
        assert!(refusal.contains(named), "{named}: {refusal}");
    }
    assert!(!refusal.contains("attic") && !refusal.contains("--prune"), "{refusal}");
    assert!(c.fails(0, &["rules", "diff", &rules_file(&c, "cellar.toml", &[])]).contains("--replace"));
    assert_eq!(agreed()["number"], 1);

    // The page keeps the name, and the folder does not count.
    change("PATCH", json!({ "table": "alarm", "keys": { "name": "door", "sensor": "door", "above": 0 } }));
    apply(0, "elsewhere/kühlung.toml", &["freezer", "fridge"], &[]);

    // A file that removes no rule of a file sets the name, also if it removes one from the page.
    apply(0, "renamed.toml", &["freezer", "fridge"], &[]);
    assert_eq!(agreed()["file"], "renamed.toml");
    let shown = c.home.path().join("shown.toml");
    let text = agreed()["text"].as_str().unwrap().to_owned();
    std::fs::write(&shown, &text[..text.find("[[alarm]]\nname = \"door\"").unwrap()]).unwrap();
    assert!(c.ok(&["--node", &node, "rules", "apply", shown.to_str().unwrap()]).contains("- name = \"door\""));

    apply(0, "cellar.toml", &["cellar"], &["--replace"]);
    c.ok(&["--node", &node, "rules", "undo"]);
    assert_eq!(agreed()["file"], "shown.toml");
    apply(1, "cellar.toml", &["cellar"], &[]);

    // Another client is not refused, and leaves a name that is unknown.
    change("PUT", json!({ "text": "[[alarm]]\nname = 'hall'\nsensor = 'hall'\nabove = 5\n", "mode": "keep" }));
    assert!(apply(1, "shown.toml", &["freezer"], &[]).contains("not known"));
    apply(0, "shown.toml", &["freezer"], &["--prune"]);
}

#[test]
fn a_receiver_is_added_once_to_two_gateways_of_which_one_sends_each_message() {
    let (url, received) = webhook();
    let c = Cluster::start();
    let file = |node: &str| std::fs::read_to_string(c.dir(node).join("node.toml")).unwrap();
    let files = || ["gw-1", "gw-2", "gw-3"].map(file);
    let add = |code, url: &str| c.fails(code, &["alarms", "add-receiver", "webhook", url, "--name", "Büro"]);
    let before = files();

    add(1, &format!("http://{}/closed", free(1)[0]));
    assert_eq!(files(), before);

    let printed = add(0, &url);
    let added = files();
    assert_eq!(added.each_ref().map(|text| text.contains("Büro")), [true, true, false]);
    assert!(printed.contains("gw-1/node.toml") && printed.contains("gw-2/node.toml"), "{printed}");
    assert_eq!(received.lock().unwrap().drain(..).count(), 1, "one test");

    c.ok(&["rules", "apply", &rules_file(&c, "rules.toml", &["cold"])]);
    let states = || Vec::from_iter(received.lock().unwrap().iter().map(|message| message["state"].clone()));
    c.ok(&["put", "cold/temp", "9", "--node", "gw-3"]);
    c.until("the alarm's delivery is agreed", || {
        c.json(&["alarms", "--node", "gw-3"])["alarms"][0]["told"][0]["at"].as_str().map(drop)
    });
    c.ok(&["cluster", "kill", "gw-1"]);
    c.ok(&["put", "cold/temp", "2", "--node", "gw-3"]);
    c.until("the other gateway sends the end", || (states().len() > 1).then_some(()));

    // The stopped gateway still counts.
    add(0, &url);
    assert!(add(1, &format!("{url}/other")).contains("choose another --name"));
    assert_eq!((files(), states()), (added, vec![json!("ringing"), json!("over")]));
}
