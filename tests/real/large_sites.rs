//! The shortcuts and bounds for large sites, across regions that keep their readings.

use jiff::Timestamp;
use serde_json::Value;

use crate::harness::Cluster;
use crate::regions::{FAST_CHECKPOINTS, three_regions};
use crate::single_gateway::ask;

const ROOMS: &str = r#"
[defaults.state]
scope = "region"
[[defaults.fusion.group]]
name = "{room}"
label = "Raum {room}"
channels = ["{room}/*/level"]
"#;

fn channels(c: &Cluster, args: &[&str]) -> Vec<String> {
    let output = c.run(&[&["--node", &c.apis[0], "get", "-o", "ndjson"], args].concat());
    let rows = serde_json::Deserializer::from_slice(&output.stdout).into_iter::<Value>();
    rows.map(|row| row.unwrap()["channel"].as_str().unwrap().to_owned()).collect()
}

fn assert_channel_goes_before_room(c: &Cluster) {
    let expect = |args: &[&str], expected: &str| {
        c.until(&format!("{args:?} is {expected}"), || (channels(c, args) == [expected]).then_some(()));
    };
    for name in ["küche", "KÜCHE", "Raum küche"] {
        expect(&[name], "küche/a/level");
        assert_eq!(c.json(&["--node", &c.apis[0], "fuse", name])["estimates"][0]["group"], "küche");
    }
    expect(&["küche", "--since", "1h"], "küche/a/level");

    c.ok(&["--node", &c.apis[1], "put", "küche", "2"]);
    expect(&["küche"], "küche");
    expect(&["küche", "--since", "1h"], "küche");
    assert_eq!(c.json(&["--node", &c.apis[0], "fuse", "küche"])["estimates"][0]["quantity"], "küche");

    // Now only the history has the channel.
    c.ok(&["--node", &c.apis[1], "forget", "gw-2:küche"]);
    expect(&["küche"], "küche/a/level");
    expect(&["küche", "--since", "1h"], "küche");
}

/// Whether the overview of a moment ago has the rooms of all regions.
fn sees_all_regions(api: &str) -> bool {
    let path = format!("/v1/overview?at={}", Timestamp::now());
    let (status, body) = ask(api, "GET", &path, &[("Host", api)], "").expect("the gateway answers");
    assert_eq!(status, 200, "{body}");
    !body.contains("are missing") && ["küche", "keller"].iter().all(|room| body.contains(room))
}

#[test]
#[ignore = "long"]
fn a_channel_goes_before_a_room_of_its_name_and_ten_people_see_the_past_of_all_regions() {
    let c = three_regions(1, &format!("{FAST_CHECKPOINTS}{ROOMS}")).started();
    c.ok(&["--node", &c.apis[0], "put", "küche/a/level", "1"]);
    c.ok(&["--node", &c.apis[1], "put", "keller/a/level", "1"]);

    // On a busy machine, a region may miss its timeout. If turns waited for each other, that would happen in every round.
    c.until("nobody misses a region", || {
        std::thread::scope(|scope| {
            let drag = |api| scope.spawn(move || sees_all_regions(api));
            let people: Vec<_> = c.apis[..2].iter().cycle().take(10).map(|api| drag(api.as_str())).collect();
            people.into_iter().all(|person| person.join().unwrap()).then_some(())
        })
    });

    assert_channel_goes_before_room(&c);
}
