use super::*;
use crate::calibration::Record;
use crate::derived::Operation;
use sensorctl_values::id::{NodeId, RegionId};

#[test]
fn a_rule_that_is_wrong_is_named() {
    let refused = |groups: Vec<GroupRule>, sensors: Vec<SensorRule>| {
        Rules::new(FusionParams { groups, sensors, ..FusionParams::default() }).unwrap_err().to_string()
    };
    let hall = GroupRule { name: "hall".into(), channels: vec!["**/temp".into()], ..GroupRule::default() };
    assert!(refused(vec![hall.clone(), hall.clone()], vec![]).contains("a name of its own"));
    assert!(
        refused(vec![GroupRule { channels: vec!["[".into()], ..hall.clone() }], vec![]).contains("is not a valid glob")
    );
    assert!(refused(vec![GroupRule { channels: vec![], ..hall }], vec![]).contains("channels is empty"));
    let exclude = vec!["load/[".to_owned()];
    let wrong = Rules::new(FusionParams { exclude, ..FusionParams::default() }).unwrap_err().to_string();
    assert!(wrong.starts_with("exclude: \"load/[\" is not a valid glob"), "{wrong}");
    let sensor = SensorRule { sensors: "temp".into(), min: Some(2.0), max: Some(1.0), ..SensorRule::default() };
    assert_eq!(refused(vec![], vec![sensor]), "sensors \"temp\": min must be below max");
}

#[test]
fn defaults_are_not_written() {
    let read = |text: &str| serde_json::from_str::<FusionParams>(text).unwrap();
    assert_eq!(serde_json::to_string(&FusionParams::default()).unwrap(), r#"{"edition":7}"#);
    assert_eq!(read(r#"{"edition":7}"#), FusionParams::default());
    assert_eq!(read(r#"{"edition":6}"#), FusionParams { edition: Edition::SIXTH, ..FusionParams::default() });
    assert_eq!(read(r#"{"edition":5}"#), FusionParams { edition: Edition::FIFTH, ..FusionParams::default() });
    assert_eq!(read("{}"), FusionParams { edition: Edition::FIRST, ..FusionParams::default() });
    let newer = Rules::new(read(r#"{"edition":9}"#)).unwrap_err().to_string();
    assert_eq!(newer, "fusion: edition 9 is newer than this program; take a newer one");
}

#[test]
fn readings_share_their_age_unless_walk_is_set_or_the_document_is_older() {
    for (text, walk, shares_age) in [
        (r#"{"edition":5}"#, 0.1, true),
        (r#"{"edition":5,"walk":0.1}"#, 0.1, false),
        (r#"{"edition":5,"walk":0.0}"#, 0.0, false),
        (r#"{"edition":4}"#, 0.1, false),
    ] {
        let params: FusionParams = serde_json::from_str(text).unwrap();
        assert_eq!(serde_json::to_string(&params).unwrap(), text);
        let terms = Rules::new(params).unwrap().terms(None);
        assert_eq!((terms.walk, terms.shares_age), (walk, shares_age), "{text}");
    }
}

/// Version 0.1.1 rejects a document with an unknown operation in `derived`.
#[test]
fn newer_operations_are_written_beside_the_derived_values() {
    let rule = |operation: Operation| DerivedRule {
        name: operation.as_str().into(),
        operation,
        of: vec!["a".into(), "b".into()],
        quantity: None,
    };
    let operations = [Operation::AbsoluteHumidity, Operation::Sum, Operation::VapourPressureDeficit];
    let params = FusionParams { derived: operations.map(rule).into(), ..FusionParams::default() };
    let json = serde_json::to_value(&params).unwrap();
    assert_eq!(json["derived"], serde_json::json!([{"name": "sum", "operation": "sum", "of": ["a", "b"]}]));
    assert_eq!(serde_json::from_value::<FusionParams>(json).unwrap(), params);
}

/// Stored documents have them there, and their hashes must not change.
#[test]
fn kinds_are_written_beside_the_rules() {
    let door = GroupRule { kind: Some(Kind::State), ..hall() };
    let vane = SensorRule { sensors: "vane".into(), kind: Some(Kind::Direction), ..SensorRule::default() };
    let params = FusionParams { groups: vec![hall(), door], sensors: vec![vane], ..FusionParams::default() };
    let text = serde_json::to_string(&params).unwrap();
    assert!(text.contains(r#""group_kinds":{"1":"state"},"#) && text.contains(r#""sensor_kinds":{"0":"direction"}"#));
    assert!(!text.contains(r#""kind""#), "{text}");
    assert_eq!(serde_json::from_str::<FusionParams>(&text).unwrap(), params);
}

#[test]
fn newer_settings_are_written_beside_the_rules() {
    let ttl = Some(Ttl::try_from("2h".to_owned()).unwrap());
    let record =
        Record { offset: -0.7, gain: 1.01, scatter: Some(0.1), shared_sigma: Some(0.2), range: Some([1.0, 9.0]) };
    let sensor = SensorRule { ttl, reference: Some(true), ..record.to_rule("a/temp".into()) };
    let groups = vec![GroupRule { ttl, shared_sigma: Some(0.5), ..hall() }];
    let params = FusionParams { groups, sensors: vec![sensor], ..FusionParams::default() };
    let json = serde_json::to_value(&params).unwrap();
    assert_eq!(json["groups"], serde_json::json!([{"name": "hall", "channels": ["**/temp"]}]));
    assert_eq!(json["sensors"], serde_json::json!([{"sensors": "a/temp"}]));
    assert_eq!(serde_json::from_value::<FusionParams>(json).unwrap(), params);
}

#[test]
fn a_ttl_is_that_of_the_sensor_or_else_the_longest_of_its_groups() {
    let ttl = |text: &str| Some(Ttl::try_from(text.to_owned()).unwrap());
    let slow = GroupRule { name: "slow".into(), channels: vec!["radio/*".into()], ttl: ttl("2h"), ..hall() };
    let sensors = vec![SensorRule { sensors: "wired/temp".into(), ttl: ttl("1s"), ..SensorRule::default() }];
    let groups = vec![GroupRule { ttl: ttl("1m"), ..hall() }, slow];
    let rules = Rules::new(FusionParams { groups, sensors, ..FusionParams::default() }).unwrap();
    let (region, node) = (RegionId::new("eu").unwrap(), NodeId::new("gw-1").unwrap());
    let of = |channel: &str| rules.ttl_of(&region, &node, &Channel::new(channel).unwrap(), None);
    assert_eq!(["wired/temp", "radio/temp", "a/temp", "a/hum"].map(of), [1000, 7_200_000, 60_000, 300_000]);
}

fn hall() -> GroupRule {
    GroupRule { name: "hall".into(), channels: vec!["**/temp".into()], ..GroupRule::default() }
}

#[test]
fn a_group_is_called_by_its_label() {
    let labelled = |name: &str, channel: &str, label: &str| GroupRule {
        name: name.into(),
        label: Some(label.into()),
        channels: vec![channel.into()],
        ..GroupRule::default()
    };
    let groups = vec![
        labelled("hall", "hall/*", "Kühlhaus {Nord}"),
        labelled("rooms", "{room}/**/temp", "Raum"),
        labelled("climate/{floor}-{room}", "{floor}/{room}/hum", "{room} (Etage {floor})"),
    ];
    let params = FusionParams { groups, ..FusionParams::default() };
    let rules = Rules::new(params.clone()).unwrap();
    assert_eq!(rules.label_of("hall").as_deref(), Some("Kühlhaus {Nord}"));
    assert_eq!(rules.label_of("rooms/attic").as_deref(), Some("Raum attic"));
    assert_eq!(rules.label_of("climate/2-east").as_deref(), Some("east (Etage 2)"));
    assert_eq!(rules.label_of("main"), None);
    assert!(!serde_json::to_string(&params).unwrap().contains("label"), "gateways of earlier versions refuse it");
    let refused = |label: &str| {
        let groups = vec![labelled("hall", "hall/*", label)];
        Rules::new(FusionParams { groups, ..FusionParams::default() }).unwrap_err().to_string()
    };
    assert_eq!(refused("a\nb"), r#"group "hall": its label has '\n' in it; a label is one line of text"#);
    assert!(refused("").contains("leave it out") && refused(&"ü".repeat(101)).contains("has 101 characters"));
}

#[test]
fn a_rule_that_cannot_match_gives_a_warning() {
    let doubts = |channel: &str, unit: &str| {
        let rule = GroupRule { channels: vec![channel.into()], unit: Some(unit.into()), ..hall() };
        Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() })
            .unwrap()
            .warnings()
            .into_iter()
            .map(|warning| warning.text)
            .collect::<Vec<_>>()
            .join("\n")
    };
    assert_eq!(doubts("cold/*/temp[12]", "ºC") + &doubts("{room}/**/temp", "K"), "");
    assert!(doubts("cold/a/temp, cold/b/temp", "°C").contains("each pattern as a text of its own"));
    assert!(doubts("gw-1:cold/*/temp", "°C").contains("nodes = [...]"));
    assert!(doubts("cold/*/temp ", "°C").contains("no channel has ' '"));
    assert!(doubts("**/temp", "bananas").contains("\"bananas\" is not known"));
}

fn group_of(rule: GroupRule, channel: &str) -> Option<String> {
    let rules = Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() }).unwrap();
    let (node, channel) = (NodeId::new("gw-1").unwrap(), Channel::new(channel).unwrap());
    rules.groups_of(&node, &channel).next().map(|(name, _)| name.into_owned())
}

#[test]
fn one_rule_makes_a_group_of_each_room() {
    let rooms = GroupRule { name: "rooms".into(), channels: vec!["{room}/**/temp".into()], ..GroupRule::default() };
    assert_eq!(group_of(rooms.clone(), "lobby/north/temp").as_deref(), Some("rooms/lobby"));
    assert_eq!(group_of(rooms.clone(), "lobby/hum"), None);
    let named = GroupRule { name: "climate of {room}".into(), tolerate: Some(0), ..rooms.clone() };
    assert_eq!(group_of(named.clone(), "lobby/temp").as_deref(), Some("climate of lobby"));
    let rules = Rules::new(FusionParams { groups: vec![hall(), named], ..FusionParams::default() }).unwrap();
    assert_eq!(rules.terms(Some("climate of kitchen")).tolerate, Some(0));
    assert_eq!(rules.terms(Some("hall")).tolerate, None);
    let why = |channels: &[&str], name: &str| {
        let channels = channels.iter().map(|text| (*text).to_owned()).collect();
        let rule = GroupRule { name: name.into(), channels, ..GroupRule::default() };
        Rules::new(FusionParams { groups: vec![rule], ..FusionParams::default() }).unwrap_err().to_string()
    };
    assert!(why(&["{room}/temp", "temp"], "rooms").contains("either all channels have the same {names}"));
    assert!(why(&["{room}/temp"], "{floor}").contains("its name has {floor}"));
    assert!(why(&["{room/temp"], "rooms").contains("{ without }"));
}
