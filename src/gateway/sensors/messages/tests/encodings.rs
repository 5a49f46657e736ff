//! Messages that are not valid UTF-8, and the setting `encoding`.

use super::*;

impl Reader {
    /// The readings of a message in UTF-8, in which `~` stands for the byte 0xB0.
    async fn read_damaged(&mut self, topic: &str, payload: &str) -> String {
        let bytes = Vec::from_iter(payload.bytes().map(|byte| if byte == b'~' { 0xB0 } else { byte }));
        let readings = self.readings_of_bytes(topic, &bytes).await;
        Vec::from_iter(readings.iter().map(|(channel, reading)| format!("{channel} {}", shown(reading)))).join(", ")
    }

    fn names_the_setting(&self) -> bool {
        let status = self.feed.status();
        !status.ok && status.error.unwrap().contains(r#"encoding = "windows-1252""#)
    }
}

#[tokio::test]
async fn a_stray_byte_costs_only_its_field_and_fails_the_source_if_that_has_a_number() {
    for (payload, expected, fails) in [
        (r#"{"Kühl":"4 °C","remark":"T~"}"#, "m/Kühl 4°C", false),
        (r#"{"Kühl":4,"T~r":"shut"}"#, "m/Kühl 4", false),
        (r#"{"Kühl":4,"T~r":1}"#, "m/Kühl 4", true),
        (r#"{"Kühl":4,"t (~C)":1}"#, "m/Kühl 4", true),
        (r#"{"Kühl":4,"t":"5 ~C"}"#, "m/Kühl 4, m/t bad", true),
        (r#"{"value":5,"unit":"~C"}"#, "m/value bad", true),
        ("5 ~C", "m bad", true),
        (r#"[{"id":"ä","t":1},{"id":"~","t":2}]"#, "m/ä/t 1", true),
        (r#"{"device_id":"s~d","t":1}"#, "", true),
        (r#"[{"n":"a","v":1},{"n":"b","u":"~C","v":2},{"n":"~","v":3}]"#, "m/a/v 1, m/b/v bad", true),
        ("m,room=süd t=1\nm,room=s~d t=2", "m/room/süd/t 1", true),
        ("{\"K\u{FFFD}hl\":4}", "m/K_hl 4", false),
    ] {
        let mut reader = Reader::new();
        assert_eq!(reader.read_damaged("m", payload).await, expected, "{payload}");
        assert_eq!(reader.names_the_setting(), fails, "{payload}");
    }
}

#[tokio::test]
async fn a_stray_byte_in_a_picked_field_or_an_announced_unit_names_the_setting() {
    for (path, payload, expected) in [("t", r#"{"t":"5 ~C"}"#, "t bad"), ("Tür", r#"{"T~r":1}"#, "")] {
        let mut reader = Reader::new();
        let picks = vec![Pick { path: path.into(), channel: "t".into(), unit: String::new() }];
        reader.messages = Messages::new(&["#".to_owned()], picks, Profiles::default(), Identity::default());
        assert_eq!(reader.read_damaged("m", payload).await, expected);
        assert!(reader.names_the_setting(), "{payload}");
    }

    let mut reader = Reader::new();
    reader.read_damaged("homie/a/b/t/$unit", "~C").await;
    assert_eq!(reader.read_damaged("homie/a/b/t", "5").await, "homie/a/b/t bad");
    assert!(reader.names_the_setting());
}

#[tokio::test]
async fn a_source_reads_messages_announcements_and_batches_in_its_encoding() {
    let mut reader = Reader::new();
    reader.feed = reader.feed.with_encoding("windows-1252".parse().unwrap());
    assert_eq!(reader.read_damaged("m", r#"{"t":"5 ~C"}"#).await, "m/t 5°C");
    assert_eq!(reader.read_damaged("n", "\u{FEFF}5 °C").await, "n 5°C");
    reader.read_damaged("homie/a/b/t/$unit", "~C").await;
    assert_eq!(reader.read_damaged("homie/a/b/t", "5").await, "homie/a/b/t 5°C");

    let metric =
        |second| format!(r#"{{"name":"m","tags":{{}},"fields":{{"t":"5 ~C"}},"timestamp":170000000{second}}}"#);
    let batch = format!(r#"{{"metrics":[{},{}]}}"#, metric(0), metric(1));
    assert_eq!(reader.read_damaged("telegraf/m", &batch).await.matches("/t 5°C").count(), 2);
    assert!(reader.feed.status().ok);
    assert_eq!(Reader::new().read_damaged("telegraf/m", &batch).await.matches("/t bad").count(), 2);
}
