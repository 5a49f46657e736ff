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

    // Without a majority, the list is still given.
    let _hung = ["gw-2", "gw-3"].map(|gateway| Hung::new(&c, gateway));
    let notes = c.fails(0, &["events"]);
    assert!(notes.contains("no answer from gw-") && notes.contains("the cluster was founded"), "{notes}");
}

#[test]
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
    assert!(c.fails(0, &["events"]).contains("us; alarms and other events there may be missing"));
}
