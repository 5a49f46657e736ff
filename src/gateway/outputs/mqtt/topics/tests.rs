use super::*;
use crate::outputs::mqtt::layout::StoredLayout;
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::params::{FusionParams, GroupRule};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

const NOW: Wall = Wall::from_millis(1_700_000_000_000);

/// The topics for these sensors, each `REGION:CHANNEL=VALUE`. A channel `<room>/…/temp` is in that room, and all below
/// `statestream` are in `porch`. `announced` are the topics whose entities the broker has.
fn topics(sensors: &[&str], layout: &mut Layout, announced: &[&str]) -> Vec<Topic> {
    let rule =
        |name: &str, pattern: String| GroupRule { name: name.into(), channels: vec![pattern], ..GroupRule::default() };
    let mut groups = Vec::from(["store", "freezer"].map(|name| rule(name, format!("{name}/*/temp"))));
    groups.push(rule("porch", "statestream/*".to_owned()));
    let mut groups = Groups::new(Rules::new(FusionParams { groups, ..FusionParams::default() }).unwrap());

    let mut latest = Sensors::new();
    for text in sensors {
        let [region, channel, value] = text.split([':', '=']).collect::<Vec<_>>()[..] else { panic!("{text}") };
        let sensor = Sensor { node: format!("{region}-1").parse().unwrap(), channel: channel.parse().unwrap() };
        let reading = Reading { unit: Some("°C".into()), ..Reading::new(value.parse().unwrap(), NOW) };
        groups.put(&region.parse().unwrap(), &sensor.node, &sensor.channel, &reading);
        latest.insert(sensor, Latest::example(reading, Kind::Amount));
    }

    let views = groups.subjects().into_iter().map(|(key, region)| {
        let (estimate, contributions) = groups.explain(&key, region.as_ref(), NOW);
        Arc::new(EstimateView { estimate, contributions, smoothed: None })
    });
    let cx = Context {
        prefix: "p",
        cluster: "lab",
        rules: groups.rules(),
        of_others: &Announced::default(),
        is_announced: &|topic| announced.contains(&topic),
    };
    sources(&views.collect::<Vec<_>>(), &latest, &cx, layout).iter().map(|source| source.topic(&latest, &cx)).collect()
}

/// The ends of the rooms' topics, each with its value.
fn rooms(sensors: &[&str], layout: &mut Layout, announced: &[&str]) -> Vec<String> {
    let rooms = topics(sensors, layout, announced).into_iter().filter_map(|(_, publication)| {
        let payload: serde_json::Value = serde_json::from_str(&publication.payload).unwrap();
        Some(format!("{} {}", publication.topic.strip_prefix("p/fused/temp/")?, payload["value"]))
    });
    rooms.collect()
}

const HUB: [&str; 2] = ["hub:store/a/temp=3", "hub:store/b/temp=3"];

#[test]
fn a_room_keeps_its_topic_and_its_value_whichever_sites_come_and_go() {
    let shop = ["shop:store/a/temp=5", "shop:store/b/temp=5", "shop:freezer/a/temp=-18"];
    let layout = &mut Layout::default();
    assert_eq!(rooms(&HUB, layout, &[]), ["store 3.0"]);
    assert_eq!(rooms(&[&HUB[..], &shop].concat(), layout, &[]), ["shop/freezer -18.0", "shop/store 5.0", "store 3.0"]);
    assert_eq!(rooms(&shop, layout, &[]), ["shop/freezer -18.0", "shop/store 5.0"]);
}

#[test]
fn an_estimate_across_regions_replaces_no_other_and_is_not_replaced() {
    let sensors = ["hub:store/a/temp=3", "shop:store/a/temp=3", "bar:store/a/temp=3", "bar:store/b/temp=3"];
    let layout = &mut Layout::default();
    assert_eq!(rooms(&sensors[..1], layout, &[]), ["store 3.0"]);
    assert_eq!(rooms(&sensors[..2], layout, &[]), ["global/store 3.0", "shop/store 3.0", "store 3.0"]);
    assert_eq!(rooms(&sensors, layout, &[]), ["bar/store 3.0", "global/store 3.0", "shop/store 3.0", "store 3.0"]);

    assert_eq!(rooms(&sensors[..2], &mut Layout::default(), &[]), ["hub/store 3.0", "shop/store 3.0", "store 3.0"]);
}

#[test]
fn a_fleet_without_stored_choices_keeps_its_topics_even_before_its_sites_are_heard() {
    let fleet = [&HUB[..], &["shop:freezer/a/temp=-18"]].concat();
    assert_eq!(rooms(&fleet, &mut Layout::default(), &[]), ["hub/store 3.0", "shop/freezer -18.0"]);
    assert_eq!(rooms(&HUB, &mut Layout::default(), &["p/fused/temp/hub/store"]), ["hub/store 3.0"]);
}

#[tokio::test]
async fn the_choices_survive_a_restart_and_those_of_the_broker_win() {
    let dir = tempfile::tempdir().unwrap();
    let fleet = [&HUB[..], &["shop:store/a/temp=5"]].concat();
    let mut stored = StoredLayout::open(Some(dir.path()));
    rooms(&HUB, &mut stored.current, &[]);
    stored.save().await;

    let mut restarted = StoredLayout::open(Some(dir.path())).current;
    assert_eq!(rooms(&fleet, &mut restarted, &[]), ["shop/store 5.0", "store 3.0"]);

    let mut other = Layout::default();
    rooms(&fleet, &mut other, &[]);
    other.adopt(&restarted);
    assert_eq!(other, restarted);
}

#[test]
fn of_what_home_assistant_has_sent_only_rooms_are_entities() {
    let sensors = [
        "hub:attic/temp=9",
        "hub:statestream/outside=11",
        "hub:statestream/sensorctl_lab_porch_outside=11",
        "hub:db/C/domain/sensor/entity_id/outside/value=11",
    ];
    let topics = topics(&sensors, &mut Layout::default(), &[]);

    let entities = topics.iter().filter(|(entities, _)| !entities.is_empty());
    let with_entities: Vec<&str> = entities.map(|(_, publication)| &*publication.topic).collect();
    assert_eq!(with_entities, ["p/fused/attic/temp/hub", "p/fused/outside/porch", "p/sensor/hub-1/attic/temp"]);
    assert!(topics.iter().any(|(_, publication)| publication.topic == "p/sensor/hub-1/statestream/outside"));
}

#[test]
fn a_silent_sensor_has_no_value_and_a_meter_stays_a_counter() {
    let sensor = Sensor { node: "gw-1".parse().unwrap(), channel: "meter".parse().unwrap() };
    let of = |is_stale| {
        let reading = Reading::new(7.0, Wall::default());
        let mut latest = Latest::example(reading, Kind::Counter);
        latest.is_stale = is_stale;
        single("p", &sensor, &latest, &Announced::default())
    };
    let [(alive, value), (dead, none)] = [false, true].map(of);
    assert!(value.payload.contains(r#""value":7.0"#) && none.payload.contains(r#""value":null"#));
    assert_eq!((alive[0].kind, alive[0].is_unavailable, dead[0].is_unavailable), (Kind::Counter, false, true));
}
