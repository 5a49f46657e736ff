//! The command line as people type it: plain words, other spellings, and names in place of numbers.

use std::fs;

use serde_json::{Value, json};

use crate::harness::Cluster;

const RULES: &str = r#"
[[fusion.group]]
name = "store"
label = "Cold store"
channels = ["shelf/*/level", "door/level"]

[[alarm]]
name = "too high"
sensor = "shelf/*/level"
above = 1.0
"#;

fn start() -> Cluster {
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    fs::write(c.file(), RULES).unwrap();
    assert_eq!(c.json(&["config", "check", &c.file()])["files"][0]["kind"], "rules");
    c.ok(&["rules", "apply", &c.file()]);
    for (channel, value) in
        [("shelf/a/level", "2"), ("shelf/b/level", "3"), ("door/level", "2.5"), ("hall/door", "1"), ("hall/temp", "20")]
    {
        c.ok(&["put", channel, value, "--sigma", "1", "--ack", "disk"]);
    }
    c
}

fn column(rows: &Value, name: &str) -> Vec<Value> {
    rows.as_array().into_iter().flatten().map(|row| row[name].clone()).collect()
}

fn notes(c: &Cluster, args: &[&str]) -> String {
    let output = c.run(args);
    assert!(output.status.success(), "{args:?}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

#[test]
fn the_past_of_a_room_has_each_row_of_its_sensors_once_and_in_order() {
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    // The patterns overlap, and the fast sensor needs a second page before the others.
    let rule = "[[fusion.group]]\nname = \"Küche\"\nchannels = [\"zigbee/*/temp\", \"*/öfen/temp\", \"shelly/temp\"]\n";
    fs::write(c.file(), rule).unwrap();
    c.ok(&["rules", "apply", &c.file()]);

    let first = jiff::Timestamp::now().as_second() - 20_000;
    let mut table = "time,zigbee/öfen/temp,zigbee/old/temp,shelly/temp,attic/temp\n".to_owned();
    for second in 0..10_500 {
        let slow = if second % 700 == 0 { "20.5" } else { "" };
        table += &format!("{},{slow},{slow},21.5,{slow}\n", jiff::Timestamp::from_second(first + second).unwrap());
    }
    let file = c.home.path().join("past.csv");
    fs::write(&file, table).unwrap();
    c.ok(&["import", file.to_str().unwrap()]);
    c.ok(&["forget", "zigbee/old/temp"]);

    let [since, until] =
        [first, first + 10_500].map(|second| jiff::Timestamp::from_second(second).unwrap().to_string());
    for every in [&[][..], &["--every", "10m"]] {
        let rows = |what| c.ok(&[&["get", what, "--since", &since, "--until", &until, "-o", "csv"], every].concat());
        let (room, all) = (rows("Küche"), rows("**"));
        let is_other = |line: &&str| line.contains(",attic/temp,") || line.contains(",temp,");
        assert!(room.contains("zigbee/old/temp") && room.contains("zigbee/öfen/temp"), "{every:?}");
        assert!(room.lines().eq(all.lines().filter(|line| !is_other(line))), "{every:?}");
    }
    let empty = notes(&c, &["get", "Küche", "--since", "2021-01-01", "--until", "2021-01-02"]);
    assert!(empty.contains("nothing in the room Küche was measured"), "{empty}");
}

#[test]
#[ignore = "long"]
fn a_word_selects_sensors_where_it_is_unambiguous() {
    let c = start();
    let get = |word| column(&c.json(&["get", word])["readings"], "channel");
    let store = ["door/level", "shelf/a/level", "shelf/b/level"];
    for word in ["store", "cold store", "level", "*eve*"] {
        assert_eq!(get(word), store, "{word}");
    }
    assert_eq!(get("shelf"), store[1..]);
    assert_eq!(get("gw-1"), get("**"));
    assert_eq!(get("temp"), ["temp"], "a channel of that name wins");
    assert!(notes(&c, &["get", "door"]).contains("did you mean '**/door' or '**/door/**'?"));
    assert!(notes(&c, &["get", "*:level"]).contains("did you mean '*:**/level'?"));
    assert!(notes(&c, &["history", "verify", "cold store"]).contains("the room store"));
    assert!(c.fails(1, &["history", "verify", "stoer"]).contains("did you mean 'store'?"));
    assert_eq!(c.json(&["history", "verify", "attic/**"])["ok"], false);
    assert!(c.fails(1, &["history", "strike", "shelf", "--since", "1h", "--until", "0s"]).contains("'**/shelf/**'"));
    assert_eq!(column(&c.json(&["calibrate", "cold store", "--moved"])["sensors"], "sensor").len(), store.len());
    for verb in ["get", "fuse", "plot"] {
        assert!(notes(&c, &[verb, "stoer"]).contains("did you mean 'store'?"), "{verb}");
    }
    assert_eq!(column(&c.json(&["plot", "store", "--history", "1"])["series"], "channel"), store);
    assert_eq!(column(&c.json(&["fuse", "store"])["estimates"], "n"), [3]);
    assert_eq!(c.ok(&["watch", "store", "--initial", "--count", "3"]).matches("level").count(), 3);

    let csv = c.ok(&["get", "store", "--since", "1mo", "--pivot"]);
    let values: Vec<&str> = csv.lines().filter_map(|line| line.splitn(3, ',').last()).collect();
    assert_eq!(values, ["gw-1:door/level,gw-1:shelf/a/level,gw-1:shelf/b/level", ",2.0,", ",,3.0", "2.5,,"]);
    for verb in
        ["alarms", "checkpoint", "cluster", "context", "events", "outputs", "regions", "rules", "sensors", "token"]
    {
        for spelling in ["ls", "list"] {
            let output = c.run(&[verb, spelling, "--json"]);
            assert!(serde_json::from_slice::<Value>(&output.stdout).is_ok(), "{verb} {spelling}: {output:?}");
        }
    }
    assert_eq!(c.json(&["events", "ls", "--since", "2200-01"])["events"], json!([]));
    assert!(notes(&c, &["get", "--since", "1h", "--until", "2h"]).contains("the period is empty"));

    c.ok(&["forget", "hall/*"]);
    c.until("it is forgotten", || get("hall").is_empty().then_some(()));
    assert_eq!(column(&c.json(&["get", "hall", "--since", "1h"])["rows"], "channel"), ["hall/door", "hall/temp"]);
    c.ok(&["forget", "**/level"]);
    c.until("the room is empty", || get("store").is_empty().then_some(()));
    assert_eq!(column(&c.json(&["get", "store", "--since", "1h"])["rows"], "value"), [2.0, 3.0, 2.5]);
    assert!(notes(&c, &["fuse", "store", "--since", "1h"]).contains("the room store"));
    c.ok(&["put", "oven", "200°C"]);
    assert!(notes(&c, &["put", "oven", "201"]).contains("the one before was in °C"));
}

#[test]
fn alarms_are_addressed_by_name_or_number() {
    let c = start();
    let count = |name, is_wanted: fn(&Value) -> bool| {
        column(&c.json(&["alarms"])["alarms"], name).into_iter().filter(is_wanted).count()
    };
    c.until("both ring", || (count("id", Value::is_string) == 2).then_some(()));
    c.ok(&["alarms", "silence", "1", "--for", "1h"]);
    c.until("one is silenced", || (count("silenced", |value| value == true) == 1).then_some(()));
    c.ok(&["alarms", "unsilence", "too high"]);
    assert_eq!(c.json(&["alarms"])["silences"], Value::Null);
    assert!(c.fails(2, &["alarms", "acknowledge", "too hihg"]).contains("did you mean `too high`"));
    assert_eq!(c.fails(2, &["alarms", "acknowledge", "frost"]).matches("too high").count(), 1, "a name is listed once");
    c.ok(&["alarms", "acknowledge", "too high"]);
    c.until("both are acknowledged", || (count("seen", Value::is_string) == 2).then_some(()));
    c.ok(&["alarms", "silence", "*", "--about", "Cold store", "--for", "1h"]);
    c.until("the room is silenced", || (c.json(&["alarms"])["silences"][0]["about"] == "store").then_some(()));
}

#[test]
fn put_warns_when_a_failover_makes_a_second_sensor() {
    let c = Cluster::start();
    for channel in ["fridge/temp", "freezer/temp"] {
        assert!(!notes(&c, &["put", channel, "4", "--ack", "peers=2"]).contains("new sensor"));
    }
    c.ok(&["cluster", "kill", "gw-1"]);
    assert!(
        notes(&c, &["put", "fridge/temp", "9"]).contains("gw-2:fridge/temp is a new sensor beside gw-1:fridge/temp")
    );
    fs::write(c.file(), r#"{"channel":"freezer/temp","value":9}"#).unwrap();
    let output = c.command(&["put", "--lines"]).stdin(fs::File::open(c.file()).unwrap()).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("beside gw-1:freezer/temp"), "{output:?}");
}
