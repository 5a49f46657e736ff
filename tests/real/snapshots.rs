//! Global checkpoints as snapshots of all regions, and estimates across regions that keep their readings.

use std::fs;

use serde_json::Value;

use crate::harness::Cluster;
use crate::regions::{FAST_CHECKPOINTS, three_regions};

/// The index of a global checkpoint that has readings of this many gateways.
fn global_with(c: &Cluster, gateways: u64) -> u64 {
    c.until("a global checkpoint has all gateways", || {
        let shown = c.run(&["checkpoint", "show", "top:latest", "-o", "json"]);
        let shown: Value = serde_json::from_slice(&shown.stdout).ok()?;
        shown["index"].as_u64().filter(|_| shown["document"]["counts"]["nodes"] == gateways)
    })
}

/// The readings and the export of a checkpoint, as a gateway gives them.
fn snapshot(c: &Cluster, name: &str, gateway: &str) -> (Value, String) {
    let answer = c.ok(&["get", "--at", name, "--node", gateway, "-o", "json"]);
    let readings = serde_json::from_str::<Value>(&answer).unwrap()["readings"].take();
    (readings, c.ok(&["checkpoint", "export", name, "--body", "--node", gateway]))
}

fn assert_equal_before_and_after_the_top_leader_is_killed(scope: &str) {
    let c = three_regions(3, &format!("{FAST_CHECKPOINTS}[defaults.state]\nscope = \"{scope}\"\n")).started();
    let name = format!("top:{}", global_with(&c, 9));
    let leader = c.leader();
    let witnesses = [["gw-1", "gw-2"], ["gw-4", "gw-5"], ["gw-7", "gw-8"]]
        .map(|region| region.into_iter().find(|gateway| *gateway != leader).unwrap());

    let expected = snapshot(&c, &name, &leader);
    let regions: Vec<&Value> = expected.0.as_array().unwrap().iter().map(|row| &row["region"]).collect();
    assert_eq!(regions, ["eu", "eu", "eu", "us", "us", "us", "ap", "ap", "ap"]);
    for gateway in witnesses {
        assert_eq!(snapshot(&c, &name, gateway), expected, "at {gateway}");
    }

    c.ok(&["cluster", "kill", &leader]);
    c.until("another gateway leads the top", || {
        c.status_of(witnesses[0]).filter(|status| status["leader"].as_str().is_some_and(|next| next != leader))
    });

    for gateway in witnesses {
        assert_eq!(snapshot(&c, &name, gateway), expected, "at {gateway}, without {leader}");
    }
}

#[test]
#[ignore = "long"]
fn a_global_checkpoint_is_the_same_everywhere_if_readings_go_everywhere() {
    assert_equal_before_and_after_the_top_leader_is_killed("global");
}

#[test]
#[ignore = "long"]
fn a_global_checkpoint_is_the_same_everywhere_if_readings_stay_in_their_region() {
    assert_equal_before_and_after_the_top_leader_is_killed("region");
}

#[test]
fn a_global_checkpoint_has_the_readings_of_all_regions_or_names_the_missing_one() {
    let c = three_regions(1, FAST_CHECKPOINTS).started();
    let index = global_with(&c, 3);
    let name = format!("top:{index}");

    all_names_of_a_global_checkpoint_give_the_same(&c, index);
    an_index_alone_counts_in_the_region(&c);

    let later = c.until("a later one has the door", || {
        let answer = c.json(&["get", "far/door", "--at", "top:latest"]);
        answer["readings"].get(0).map(|_| format!("top:{}", answer["as_of"]))
    });
    let changed = c.json(&["checkpoint", "diff", &name, &later]);
    assert_eq!((&changed["group"], &changed["from"]), (&"top".into(), &index.into()));
    let mut differences = changed["differences"].as_array().unwrap().clone();
    differences.retain(|row| row["change"] != "changed" && row["change"] != "repeated");
    assert!(differences.len() == 1 && differences[0]["channel"] == "far/door", "{changed}");
    assert!(c.fails(2, &["checkpoint", "diff", "1", &later]).contains("name both as top:N"));

    c.ok(&["cluster", "kill", "gw-3"]);
    let partial = c.fails(4, &["get", "--at", &name]);
    assert!(partial.contains("region ap is missing") && partial.contains("gw-2"), "{partial}");
    let partial = c.fails(4, &["checkpoint", "diff", &name, &later]);
    assert!(partial.contains("region ap is missing") && !partial.contains("gone"), "{partial}");

    let file = c.home.path().join("export");
    let refusal = c.fails(4, &["checkpoint", "export", &name, "--body", "--out", file.to_str().unwrap()]);
    assert!(refusal.contains("region ap is missing") && fs::metadata(&file).is_err(), "{refusal}");

    // These need no gateway of that region.
    c.ok(&["get", "us/*:temp", "--at", &name]);
    c.ok(&["get", "gw-2:temp", "--at", &name]);
    c.ok(&["checkpoint", "show", &name]);
    c.ok(&["checkpoint", "export", &name]);
    assert_eq!(c.json(&["fuse", "--at", &name, "--room", "everywhere"])["at"], index);
}

fn all_names_of_a_global_checkpoint_give_the_same(c: &Cluster, index: u64) {
    let name = format!("top:{index}");
    let expected = snapshot(c, &name, "gw-1");
    assert_eq!((expected.0.as_array().unwrap().len(), expected.1.lines().count()), (3, 3));

    let shown = c.json(&["checkpoint", "show", &name]);
    let hash = shown["hash"].as_str().unwrap();
    assert_eq!(snapshot(c, hash, "gw-2"), expected);
    assert_eq!(snapshot(c, &hash[..12], "gw-3"), expected);
    assert_eq!(c.ok(&["checkpoint", "export", &index.to_string(), "--group", "top", "--body"]), expected.1);

    let mut bodies = String::new();
    for region in ["ap", "eu", "us"] {
        let index = shown["document"]["regions"][region]["index"].to_string();
        bodies += &c.ok(&["checkpoint", "export", &index, "--group", region, "--body"]);
    }
    assert_eq!(bodies, expected.1);
    assert!(c.fails(1, &["get", "--at", "top:99999"]).contains("there is no checkpoint top:99999"));
}

fn an_index_alone_counts_in_the_region(c: &Cluster) {
    c.ok(&["put", "far/door", "1", "--node", "gw-2", "--ack", "peers=2"]);
    let index = c.index("gw-1").to_string();

    let own = c.json(&["get", "--at", &index, "--node", "gw-1"]);
    assert_eq!((&own["checkpoint"]["group"], own["readings"].as_array().unwrap().len()), (&"region:eu".into(), 1));
    let notes = c.run(&["get", "--at", &index, "--node", "gw-1"]).stderr;
    assert!(String::from_utf8(notes).unwrap().contains(&format!("checkpoint {index} of region eu")));

    for pattern in ["us/*:temp", "gw-2:temp", "far/door"] {
        let refusal = c.fails(1, &["get", pattern, "--at", &index, "--node", "gw-1"]);
        assert!(refusal.contains("has nothing of us") && refusal.contains("top:N"), "{pattern}: {refusal}");
    }
    c.ok(&["get", "no/such/sensor", "--at", &index, "--node", "gw-1"]);
}

#[test]
#[ignore = "long"]
fn an_estimate_of_all_regions_is_of_their_latest_readings_or_states_its_age() {
    let rules = "[defaults.state]\nscope = \"region\"\n[defaults.consensus]\ncheckpoint_wait = \"300ms\"\n\
                 [[defaults.fusion.group]]\nname = \"cold\"\nchannels = [\"cold/*\"]\n";
    let c = three_regions(1, rules).started();
    let put = |values: [&str; 3], ack: &str| {
        for (gateway, value) in ["gw-1", "gw-2", "gw-3"].into_iter().zip(values) {
            c.ok(&["put", "cold/temp", value, "--unit", "°C", "--sigma", "0.3", "--node", gateway, "--ack", ack]);
        }
    };
    let of_all_regions = |args: &[&str]| {
        let answer = c.json(&[&["fuse", "--room", "cold", "--node", "gw-1"], args].concat());
        answer["estimates"].as_array()?.iter().find(|row| row["region"].is_null()).cloned()
    };
    put(["4", "4", "4"], "checkpoint");
    c.until("a global checkpoint has them", || of_all_regions(&["--at", "top:latest"]).filter(|row| row["used"] == 3));

    // Only among the sensors of all regions can the third be told from the others.
    put(["12", "12", "30"], "memory");
    let row = c.until("it follows", || of_all_regions(&[]).filter(|row| row["value"] == 12.0));
    assert!(row["checkpoint"].is_null() && row["rejected"][0]["node"] == "gw-3", "{row}");

    c.ok(&["cluster", "kill", "gw-3"]);
    let row = of_all_regions(&[]).unwrap();
    assert!(row["checkpoint"]["age_ms"].is_u64() && row["n"] == 3, "{row}");
    assert!(c.fails(4, &["fuse", "--room", "cold", "--node", "gw-1"]).contains("old: from global checkpoint"));
}
