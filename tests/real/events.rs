//! `sensorctl events` merges the lists of the gateways, or names those that it lacks.

use serde_json::Value;

use crate::harness::Cluster;
use crate::hung::Hung;
use crate::regions::three_regions;
use crate::restarts::Running;
use crate::single_gateway::ask;

/// Adds an alarm on the freezer of this gateway, which is cold.
fn watch_freezer(c: &Cluster, gateway: &str) {
    let rules = c.home.path().join("rules.toml");
    std::fs::write(&rules, "[[alarm]]\nname = \"thaw\"\nsensor = \"freezer\"\nabove = -10.0\nfor = \"1s\"\n").unwrap();
    c.ok(&["put", "freezer", "-20", "--node", gateway]);
    c.until("the rule is applied", || {
        c.run(&["rules", "apply", rules.to_str().unwrap()]).status.success().then_some(())
    });
}

fn of_kind(list: &Value, kind: &str) -> Vec<Value> {
    list["events"].as_array().unwrap().iter().filter(|event| event["kind"] == kind).cloned().collect()
}

/// The list at gw-1, once all gateways answer and it has an event of this kind.
fn complete_with(c: &Cluster, kind: &str) -> Value {
    c.until(kind, || {
        let list = c.json(&["events", "--node", "gw-1"]);
        (list["silent"].is_null() && !of_kind(&list, kind).is_empty()).then_some(list)
    })
}

#[test]
#[ignore = "long"]
fn what_happened_while_a_gateway_was_stopped_is_listed_there_once() {
    let c = Cluster::start();
    watch_freezer(&c, "gw-2");
    assert_eq!(c.ok(&["events"]).matches("the cluster was founded with gw-1, gw-2, gw-3").count(), 1);

    assert_eq!(ask(&c.apis[0], "GET", "/v1/events?cluster=true&since=1", &[("Host", &c.apis[0])], "").unwrap().0, 400);
    c.ok(&["cluster", "kill", "gw-1"]);
    c.ok(&["put", "freezer", "2", "--node", "gw-2"]);
    c.until("the alarm rings", || of_kind(&c.json(&["events"]), "alarm_rings").pop());

    c.ok(&["alarms", "silence", "thaw", "--for", "1h"]);
    let status = c.until("it is silenced", || c.status_of("gw-2").filter(|status| status["silenced"]["thaw"] == 1));
    assert!(status["ringing"].is_null(), "{status}");

    c.ok(&["put", "freezer", "-20", "--node", "gw-2"]);
    c.until("the alarm ends", || of_kind(&c.json(&["events"]), "alarm_over").pop());
    c.ok(&["cluster", "restart", "gw-1"]);
    c.ok(&["cluster", "restart", "gw-3"]);

    let list = complete_with(&c, "gateway_stopped");
    assert_eq!(["alarm_rings", "gateway_stopped"].map(|kind| of_kind(&list, kind).len()), [1, 1], "{list}");
    let mut terms: Vec<u64> = of_kind(&list, "leader").iter().map(|event| event["term"].as_u64().unwrap()).collect();
    terms.sort_unstable();
    assert!(!terms.is_empty() && terms.windows(2).all(|pair| pair[0] < pair[1]), "{list}");
    let crashes = of_kind(&list, "gateway_off");
    assert!(crashes.len() == 1 && crashes[0]["gateway"] == "gw-1" && crashes[0]["level"] == "bad", "{list}");

    // Without a majority, the list is still given.
    let _hung = ["gw-2", "gw-3"].map(|gateway| Hung::new(&c, gateway));
    let notes = c.fails(0, &["events"]);
    assert!(notes.contains("no answer from gw-") && notes.contains("the cluster was founded"), "{notes}");
}

#[test]
#[ignore = "long"]
fn the_alarm_of_another_region_is_listed_and_watched_but_not_replicated() {
    let c = three_regions(1, "").started();
    watch_freezer(&c, "gw-2");
    let mut watch = Running::start(&c, &["events", "--watch", "-o", "ndjson", "--node", "gw-1"]);
    c.ok(&["put", "freezer", "2", "--node", "gw-2"]);

    let rang = of_kind(&complete_with(&c, "alarm_rings"), "alarm_rings");
    assert!(rang.len() == 1 && rang[0]["recorded_by"] == "gw-2", "{rang:?}");
    for local in ["/v1/events", "/v1/overview"] {
        let (_, body) = ask(&c.apis[0], "GET", local, &[("Host", &c.apis[0])], "").unwrap();
        assert!(body.contains("leader") && !body.contains("alarm_rings"), "{body}");
    }

    c.ok(&["put", "freezer", "-20", "--node", "gw-2"]);
    let watched = std::iter::repeat_with(|| watch.next()).take_while(|event| event["kind"] != "alarm_over");
    assert_eq!(watched.filter(|event| event["kind"] == "alarm_rings").count(), 1);

    c.ok(&["cluster", "kill", "gw-2"]);
    assert!(c.fails(4, &["events"]).contains("us; alarms and other events there may be missing"));

    watch_freezer(&c, "gw-1");
    c.ok(&["put", "freezer", "2", "--node", "gw-1"]);
    assert!(std::iter::repeat_with(|| watch.next()).any(|event| event["kind"] == "alarm_rings"), "the watch goes on");
}

#[test]
fn a_list_that_the_limit_cuts_ends_with_4_only_for_a_period_that_was_asked_for() {
    let c = Cluster::of(1).started();
    c.ok(&["events", "--since", "30d"]);
    c.ok(&["cluster", "stop"]);

    let file = c.dir("gw-1").join("data/events.jsonl");
    let mut event: Value =
        serde_json::from_str(std::fs::read_to_string(&file).unwrap().lines().last().unwrap()).unwrap();
    let two_hours_ago = jiff::Timestamp::now() - std::time::Duration::from_hours(2);
    let lines = (0..5100).map(|id| {
        event["id"] = id.into();
        event["kind"] = "admin".into();
        event["text"] = format!("change {id}").into();
        event["time"] = format!("{:.3}", two_hours_ago + std::time::Duration::from_millis(id)).into();
        format!("{event}\n")
    });
    std::fs::write(&file, String::from_iter(lines)).unwrap();
    let c = c.started();

    let printed = c.fails(4, &["events", "--since", "30d"]);
    assert!(printed.contains("change 5099") && printed.contains("older events of the period are missing"));
    c.ok(&["events"]);
    c.ok(&["events", "--since", "1h"]);
}

#[test]
fn every_election_is_listed_and_a_short_crash_before_the_one_that_it_has_caused() {
    let c = Cluster::start();
    let mut terms = Vec::new();
    for gateway in ["gw-2", "gw-3", "gw-1", "gw-2"] {
        c.until("the leader moves", || c.run(&["leader", "move", gateway]).status.success().then_some(()));
        terms.push(c.status_of(gateway).unwrap()["term"].clone());
    }
    c.ok(&["cluster", "kill", "gw-2"]);
    let term = c.until("another gateway leads", || {
        let status = c.status_of("gw-1")?;
        (status["leader"].is_string() && status["leader"] != "gw-2").then(|| status["term"].clone())
    });
    c.ok(&["cluster", "restart", "gw-2"]);

    let list = complete_with(&c, "gateway_off");
    let events = list["events"].as_array().unwrap();
    let election = |term: &Value| events.iter().position(|event| event["term"] == *term);
    assert!(terms.iter().all(|term| election(term).is_some()), "{terms:?}: {list}");
    let crash = events.iter().position(|event| event["kind"] == "gateway_off" && event["level"] == "bad");
    assert!(election(&terms[3]) < crash && crash < election(&term), "{list}");
    assert!(of_kind(&list, "gateway_started")[0]["duration_ms"].is_u64(), "{list}");
}

#[test]
#[ignore = "long"]
fn every_gateway_names_the_region_that_was_cut_off_and_later_its_removal() {
    let c = three_regions(2, "").started();
    let outages_at = |gateway: &str| -> Vec<String> {
        let list = c.json(&["events", "--node", gateway]);
        let events = ["region_lost", "region_back"].into_iter().flat_map(|kind| of_kind(&list, kind));
        events.map(|event| format!("{} {}", event["text"].as_str().unwrap(), event["time"])).collect()
    };

    c.ok(&["cluster", "partition", "eu"]);
    c.until("both sides have noticed", || {
        (outages_at("gw-1").len() == 2 && outages_at("gw-3").len() == 1).then_some(())
    });
    // Gateways look for losses every few seconds. If the cut ended now, only `ap` might have recorded it, and that
    // record goes with the region's removal below.
    c.until("`us` has its own record", || {
        let (_, own) = ask(&c.apis[2], "GET", "/v1/events", &[("Host", &c.apis[2])], "")?;
        own.contains("eu cannot be reached").then_some(())
    });
    assert!(c.fails(4, &["events", "--node", "gw-1"]).contains("no answer from ap, us"));
    c.ok(&["cluster", "heal"]);

    let outages = c.until("all list the same", || {
        let lists = ["gw-1", "gw-2", "gw-3", "gw-6"].map(outages_at);
        let has_end = lists[0].iter().any(|text| text.contains("is back"));
        (has_end && lists.iter().all(|list| *list == lists[0])).then(|| lists[0].clone())
    });
    let [lost, back] = &outages[..] else { panic!("{outages:?}") };
    assert!(
        lost.starts_with("eu cannot be reached (seen by gw-") && back.starts_with("eu is back after "),
        "{outages:?}"
    );

    c.ok(&["cluster", "remove-region", "ap"]);
    let removals = c.until("the removal is listed", || {
        Some(of_kind(&c.json(&["events"]), "region_removed")).filter(|removals| !removals.is_empty())
    });
    assert!(removals.len() == 1 && removals[0]["region"] == "ap", "{removals:?}");

    // A request to `us` may have gone through the removed region. Without its answer, the list has only one side.
    let list = c.until("all remaining gateways answer", || {
        Some(c.json(&["events", "--node", "gw-1"])).filter(|list| list["silent"].as_array().is_none_or(Vec::is_empty))
    });
    assert!(
        of_kind(&list, "region_lost").iter().all(|lost| lost["region"] != "us"),
        "the cut changed its side: {list}"
    );

    // Of two regions, neither side of a cut is a majority. The command asks gw-1, which goes on naming gw-2 as the leader.
    for group in ["region", "top"] {
        c.until("gw-2 leads", || c.run(&["leader", "move", "gw-2", "--group", group]).status.success().then_some(()));
    }
    c.ok(&["cluster", "partition", "eu"]);
    c.until("no side has a top-level leader", || {
        let has_none = |gateway: &&str| c.status_of(gateway).is_some_and(|status| status["leader"].is_null());
        ["gw-1", "gw-2", "gw-3", "gw-4"].iter().all(has_none).then_some(())
    });
    let refusal = c.fails(1, &["cluster", "remove-region", "us"]);
    let [partition, majority] = ["a partition cuts", "has no majority"].map(|text| refusal.find(text));
    assert!(partition.is_some() && partition < majority, "{refusal}");
}

#[test]
#[ignore = "long"]
fn a_watch_on_the_side_that_was_cut_off_ends_its_outages_and_all_gateways_name_that_side() {
    let c = Cluster::start();
    let mut watch = Running::start(&c, &["events", "--watch", "--node", "gw-1"]);
    let mut lines = Vec::new();
    let mut await_lines = |texts: [&str; 3]| {
        c.until(&format!("the watch prints {texts:?}"), || {
            lines.extend(watch.lines_so_far());
            texts.iter().all(|text| lines.iter().any(|line| line.contains(text))).then_some(())
        });
    };

    c.ok(&["cluster", "partition", "gw-1"]);
    await_lines(["gw-2 is offline (seen by gw-1)", "gw-3 is offline (seen by gw-1)", "checkpoints (seen by gw-1)"]);
    for api in &c.apis[1..] {
        c.until("the others have recorded the cut", || {
            ask(api, "GET", "/v1/events", &[("Host", api)], "")?.1.contains("gw-1 is offline").then_some(())
        });
    }

    c.ok(&["cluster", "heal"]);
    await_lines(["gw-2 is back after", "gw-3 is back after", "has a leader again"]);
    for gateway in ["gw-1", "gw-2", "gw-3"] {
        c.until("only gw-1 is named", || {
            let losses = of_kind(&c.json(&["events", "--node", gateway]), "gateway_lost");
            let [loss] = &losses[..] else { return None };
            loss["text"].as_str()?.starts_with("gw-1 is offline (seen by gw-").then_some(())
        });
    }
}

#[test]
#[ignore = "long"]
fn each_short_alarm_is_listed_once_at_each_gateway() {
    let c = Cluster::start();
    let rules = c.home.path().join("rules.toml");
    std::fs::write(&rules, "[[alarm]]\nname = \"leak\"\nsensor = \"*/leak\"\nabove = 0.5\n").unwrap();
    c.until("the rule is applied", || {
        c.run(&["rules", "apply", rules.to_str().unwrap()]).status.success().then_some(())
    });

    for sensor in 0..5 {
        let channel = format!("küche-{sensor}/leak");
        c.ok(&["put", &channel, "1", "--node", "gw-2"]);
        let is_ringing = |alarm: &Value| alarm["state"] == "ringing" && alarm["number"] == sensor + 1;
        c.until("it rings", || {
            let (_, body) = ask(&c.apis[0], "GET", "/v1/alarms", &[("Host", &c.apis[0])], "").unwrap();
            serde_json::from_str::<Value>(&body).ok()?["alarms"].as_array()?.iter().any(is_ringing).then_some(())
        });
        c.ok(&["put", &channel, "0", "--node", "gw-2"]);
    }

    for api in &c.apis {
        let list = c.until("all have ended", || {
            let (_, body) = ask(api, "GET", "/v1/events", &[("Host", api)], "").unwrap();
            serde_json::from_str(&body).ok().filter(|list| of_kind(list, "alarm_over").len() >= 5)
        });
        assert_eq!(["alarm_rings", "alarm_over"].map(|kind| of_kind(&list, kind).len()), [5, 5], "{list}");
    }
}

#[test]
#[ignore = "long"]
fn a_restore_brings_back_the_record_of_alarms_and_later_alarms_join_it() {
    let c = Cluster::of(1).started();
    let file = c.home.path().join("backup").display().to_string();
    let record = || {
        let list = c.json(&["events"]);
        Vec::from_iter(list["events"].as_array().unwrap().iter().filter(|event| event["alarm"].is_string()).cloned())
    };
    let after = |count: usize| c.until("the event is listed", || Some(record()).filter(|events| events.len() == count));
    let without_ids =
        |events: &[Value]| Vec::from_iter(events.iter().map(|it| [it["time"].clone(), it["text"].clone()]));

    watch_freezer(&c, "gw-1");
    c.ok(&["put", "freezer", "-5"]);
    after(1);
    c.ok(&["alarms", "acknowledge", "thaw"]);
    c.ok(&["put", "freezer", "-20", "--ack", "checkpoint"]);
    let before = after(3);
    let written = c.json(&["backup", &file]);
    assert_eq!([&written["gateway"], &written["address"]], ["gw-1", &c.peers[0]]);
    c.ok(&["checkpoint", "verify", &file]);

    c.ok(&["cluster", "stop"]);
    std::fs::remove_dir_all(c.dir("gw-1").join("data")).unwrap();
    let printed = c.fails(0, &["restore", &file]);
    assert!(printed.contains(&format!("gw-1 advertises {}\n", c.peers[0])), "{printed}");
    c.ok(&["cluster", "start", "--detach"]);
    assert_eq!(without_ids(&record()), without_ids(&before));

    c.ok(&["put", "freezer", "-4"]);
    assert_eq!(after(4)[3]["kind"], "alarm_rings");

    // The next backup has each event once, although the former file has three of them too.
    c.run(&["backup", &file]);
    assert_eq!(std::fs::read_to_string(&file).unwrap().matches("\"kind\":\"alarm_").count(), 4);
}

#[test]
#[ignore = "long"]
fn a_restarted_gateway_calls_the_others_connecting_before_it_blames_them() {
    let c = Cluster::of(3).started();
    for node in ["gw-2", "gw-3", "gw-1"] {
        c.ok(&["cluster", "kill", node]);
    }
    let _running = Running::start(&c, &["node", "--config", c.dir("gw-1").join("node.toml").to_str().unwrap()]);

    c.until("the loss is listed", || {
        let status = c.status_of("gw-1")?;
        let codes = Vec::from_iter(status["problems"].as_array()?.iter().map(|problem| &problem["code"]));
        let is_connecting = status["nodes"].as_array()?.iter().any(|node| node["connecting"] == true);
        assert!(status["healthy"] == false && (!is_connecting || codes == ["connecting"]), "{status}");

        // The page is never without both: the problem `connecting`, and something that needs somebody.
        let (_, body) = ask(&c.apis[0], "GET", "/v1/overview?alarms=cached", &[("Host", &c.apis[0])], "")?;
        let overview: Value = serde_json::from_str(&body).unwrap();
        let is_connecting = overview["problems"].as_array()?.iter().any(|problem| problem["code"] == "connecting");
        let needs = overview["needs"].as_array().map_or(0, Vec::len);
        assert_eq!(is_connecting, needs == 0, "{overview}");

        codes.iter().any(|code| *code == "no_majority").then_some(())
    });
}

#[test]
fn a_gateways_own_crash_stops_its_readings_90_s_after_the_last_one_and_a_reboot_does_not() {
    let c = Cluster::of(1).started();
    let start = jiff::Timestamp::from_second(jiff::Timestamp::now().as_second() - 7200).unwrap();
    let at = |second: u64| format!("{:.3}", start + std::time::Duration::from_secs(second));
    let reading =
        |second| format!(r#"{{"channel": "küche/temp", "value": 4, "sigma": 0.1, "time": "{}"}}"#, at(second));
    let readings = c.home.path().join("readings.jsonl");
    std::fs::write(&readings, [reading(14), reading(1059)].join("\n")).unwrap();
    let put = c.command(&["put", "--lines"]).stdin(std::fs::File::open(readings).unwrap()).output().unwrap();
    assert!(put.status.success(), "{put:?}");
    c.ok(&["cluster", "stop"]);

    // The last sign of life, and the next start. The two reboots may have taken only 70 s.
    let outages = [(0, 200), (1000, 1130), (2000, 2130)];
    let changes = outages.into_iter().flat_map(|(off, on)| [("gateway_off", off), ("gateway_started", on)]);
    let lines = changes.enumerate().map(|(id, (kind, second))| {
        let event = serde_json::json!({
            "id": id + 1, "time": at(second), "level": "info", "kind": kind, "region": "main", "gateway": "gw-1", "text": "",
        });
        format!("{event}\n")
    });
    std::fs::write(c.dir("gw-1").join("data/events.jsonl"), String::from_iter(lines)).unwrap();
    let c = c.started();

    let get = |path: &str| -> Value {
        serde_json::from_str(&ask(&c.apis[0], "GET", path, &[("Host", &c.apis[0])], "").unwrap().1).unwrap()
    };
    let stops = serde_json::json!([{"gateway": "gw-1", "from": at(105), "until": at(200)}]);
    assert_eq!(get("/v1/overview/stops?since=3h")["stops"], stops);
    assert_eq!(get(&format!("/v1/overview/stops?since={}", at(200)))["stops"], serde_json::json!([]));

    let marks_at = |second| {
        let row = &get(&format!("/v1/overview/readings?at={}", at(second)))["readings"][0];
        (row["unreachable"] == true, row["stopped"] == "offline")
    };
    assert_eq!([100, 110, 1125].map(marks_at), [(true, false), (false, true), (true, false)]);
}
