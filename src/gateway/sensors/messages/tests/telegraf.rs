//! Which channels the series of Telegraf get.

use super::*;

const TOPIC: &str = "telegraf/pi/temp";

fn json(sensor: &str, value: i32) -> String {
    format!(r#"{{"fields":{{"temp":{value}}},"name":"temp","tags":{{"host":"pi","sensor":"{sensor}"}}}}"#)
}

/// `tag` is `key/value`, or the value of `status`.
fn metric(host: &str, tag: &str, value: i32, second: u64) -> Value {
    let (key, text) = tag.split_once('/').unwrap_or(("status", tag));
    let tags = serde_json::json!({ "host": host, key: text });
    serde_json::json!({ "fields": { "temp": value }, "name": "temp", "tags": tags, "timestamp": 1_700_000_000 + second })
}

impl Reader {
    /// Lets the wait for further series end, and returns the channels that then get readings.
    async fn end_wait(&mut self) -> Vec<String> {
        let later = self.now(Duration::from_secs(10)).mono;
        self.messages.review_series(later, &self.feed).await;
        let sent = std::iter::from_fn(|| self.sensed.try_recv().ok()).flat_map(|sensed| sensed.readings);
        sent.map(|(channel, _)| channel.to_string()).collect()
    }

    /// Sends the series of each round, ten seconds after those of the round before. A series is `tag=value`, or
    /// `host:tag=value` of another host that is five seconds late. Returns the values of each channel.
    async fn rounds(&mut self, rounds: &[&str]) -> BTreeMap<String, Vec<i32>> {
        let mut values: BTreeMap<String, Vec<i32>> = BTreeMap::new();
        for round in rounds {
            for second in 0..10 {
                self.waited += Duration::from_secs(1);
                let now = Mono::ZERO + self.waited;
                for series in round.split_whitespace().filter(|series| second == 5 * series.matches(':').count()) {
                    let (host, series) = series.split_once(':').unwrap_or(("pi", series));
                    let (tag, value) = series.split_once('=').unwrap();
                    let metric = metric(host, tag, value.parse().unwrap(), self.waited.as_secs());
                    let payload = metric.to_string().into();
                    let message = IncomingMessage { topic: TOPIC.into(), payload, is_retained: false };
                    self.messages.take_at(&message, self.delivery, now, &self.feed).await;
                }
                self.messages.review_series(now, &self.feed).await;

                for (channel, reading) in std::iter::from_fn(|| self.sensed.try_recv().ok()).flat_map(|it| it.readings)
                {
                    if let Some(name) = channel.as_str()[TOPIC.len() + 1..].strip_suffix("/temp") {
                        values.entry(name.to_owned()).or_default().push(reading.value.unwrap() as i32);
                    }
                }
            }
        }
        values
    }

    async fn expect_rounds(&mut self, rounds: &[&str], expected: &[(&str, &[i32])]) {
        let expected = expected.iter().map(|(name, values)| ((*name).to_owned(), values.to_vec())).collect();
        assert_eq!(self.rounds(rounds).await, expected, "{rounds:?}");
    }

    /// A reader that knows the series `a` as the only one of its topic.
    async fn with_one_series() -> Self {
        let mut reader = Self::new();
        reader.expect_rounds(&["a=1", "a=1", "a=1"], &[("fields", &[1, 1, 1])]).await;
        reader
    }
}

#[tokio::test]
async fn the_series_of_one_topic_are_named_by_their_tags_in_both_formats() {
    let both = "telegraf/pi/temp/sensor/freezer/temp -4, telegraf/pi/temp/sensor/hall/temp 21";
    let mut reader = Reader::new();
    reader.expect(&[(TOPIC, &json("freezer", -4), ""), (TOPIC, &json("hall", 21), both)]).await;
    assert_eq!(reader.end_wait().await, Vec::<String>::new());

    let line = "temp,host=pi,sensor=freezer temp=-6 1700000000000000000\n";
    let steps = [
        (TOPIC, &*json("freezer", -5), "telegraf/pi/temp/sensor/freezer/temp -5"),
        (TOPIC, line, "telegraf/pi/temp/sensor/freezer/temp -6"),
    ];
    reader.restarted().expect(&steps).await;
}

#[tokio::test]
async fn the_only_series_of_a_topic_keeps_its_channel_after_an_upgrade_a_restart_and_a_second_series() {
    // Without `name`, the message is read as any JSON is.
    let mut released = Reader::new();
    released.expect(&[(TOPIC, r#"{"fields":{"temp":-3}}"#, "telegraf/pi/temp/fields/temp -3")]).await;

    for mut reader in [released.restarted(), Reader::new()] {
        reader.expect(&[(TOPIC, &json("freezer", -4), "")]).await;
        assert_eq!(reader.end_wait().await, ["telegraf/pi/temp/fields/temp"]);

        let steps = [
            (TOPIC, &*json("hall", 21), "telegraf/pi/temp/sensor/hall/temp 21"),
            (TOPIC, &*json("freezer", -5), "telegraf/pi/temp/fields/temp -5"),
        ];
        reader.restarted().expect(&steps).await;
    }
}

#[tokio::test]
async fn a_line_keeps_its_time_and_an_invalid_one_spoils_no_other() {
    let mut reader = Reader::new();
    let readings = reader.readings(TOPIC, "temp,a=1 v=1 1700000000000000000\ntemp,a=2 v=\ntemp,a=3 v=3").await;
    assert_eq!((readings.len(), readings[0].1.time.as_millis()), (2, 1_700_000_000_000));
    assert!(reader.feed.status().error.unwrap().contains("missing field value"));
}

#[tokio::test]
async fn a_bad_opcua_status_hides_no_later_value_and_a_backlog_keeps_its_times() {
    const GOOD: &str = "StatusGood (0x0)";
    const BAD: &str = "StatusBadNoCommunication (0x80310000)";
    let line = |value: f64, status: &str, ms: u64| format!("opcua,id=1 tank={value},Quality={status:?} {ms}000000");
    let json = |value: f64, status: &str, ms: u64| {
        let fields = serde_json::json!({ "tank": value, "Quality": status });
        serde_json::json!({ "name": "opcua", "tags": {}, "fields": fields, "timestamp": ms }).to_string()
    };

    for format in [line, json] {
        let mut reader = Reader::new();
        // Recent, since a bad status does not follow a value that is six days old.
        let start = reader.feed.now().as_millis() - 60_000;
        for (value, status, stated_ms, expected) in [
            (4.5, GOOD, 0, (Some(4.5), 0)),
            (4.5, BAD, 0, (None, 1)),
            (12.0, GOOD, 6000, (Some(12.0), 6000)),
            (12.0, BAD, 9000, (None, 9000)),
            (5.0, GOOD, 20_000, (Some(5.0), 20_000)),
        ] {
            let payload: String = format(value, status, start + stated_ms);
            let sent = reader.readings("telegraf/plc/opcua", &payload).await;
            let (_, tank) = sent.iter().find(|(channel, _)| channel.as_str().ends_with("/tank")).unwrap();
            assert_eq!((tank.value, tank.time.as_millis() - start), expected);
        }
    }
}

#[tokio::test]
async fn the_limit_on_channels_bounds_a_tag_that_keeps_changing() {
    let mut reader = Reader::new();
    reader.readings(TOPIC, "temp,sensor=freezer temp=-4").await;
    for batch in 0..3 {
        let lines: Vec<_> = (0..400).map(|run| format!("temp,run={batch}-{run} temp=1")).collect();
        reader.readings(TOPIC, &lines.join("\n")).await;
    }

    let status = reader.feed.status();
    assert_eq!((status.channels.len(), status.ok), (CHANNELS_MAX, false));
    reader.expect(&[(TOPIC, "temp,sensor=freezer temp=-5", "telegraf/pi/temp/sensor/freezer/temp -5")]).await;
}

#[tokio::test]
async fn the_only_series_keeps_its_channel_and_its_vote_when_its_tags_change() {
    let mut reader = Reader::with_one_series().await;
    let rounds = ["b=2", "c=3", "c=4", "a=5", "a=6", "a=7", "b=8", "b=9"];
    reader.expect_rounds(&rounds, &[("fields", &[2, 3, 4, 5, 6, 7, 8, 9])]).await;
    assert_eq!(reader.feed.status().channels.len(), 2, "the value and `timestamp`");

    // The heir and the interval are stored.
    reader.restarted().expect_rounds(&["b=13"], &[("fields", &[13])]).await;
    reader.restarted().expect_rounds(&["d=14", "d=15"], &[("fields", &[14, 15])]).await;
}

#[tokio::test]
async fn a_tag_that_changes_for_one_message_is_no_second_probe() {
    let mut reader = Reader::with_one_series().await;
    for _ in 0..6 {
        reader.expect_rounds(&["b=2", "a=3"], &[("fields", &[2, 3])]).await;
    }
    reader.expect_rounds(&["b=6", "b=7", "b=8"], &[("fields", &[6, 7, 8])]).await;

    // The series that has inherited the channels has short states too.
    reader.expect_rounds(&["b=9", "c=10", "b=11"], &[("fields", &[9, 10, 11])]).await;
}

#[tokio::test]
async fn a_message_keeps_its_tags_unless_it_is_known_to_replace_a_measurement() {
    // Just after a restart, the usual step is unknown.
    let expected = [("fields", &[1, 3][..]), ("status/b", &[2])];
    Reader::with_one_series().await.restarted().expect_rounds(&["a=1", "b=2", "a=3"], &expected).await;
}

#[tokio::test]
async fn a_batch_has_a_short_state_in_the_plain_channels_and_a_second_probe_beside_them() {
    let batch = |metrics: &[(&str, u64)]| {
        let metrics = metrics.iter().map(|(tag, second)| metric("pi", tag, i32::from(*tag != "a"), *second));
        serde_json::json!({ "metrics": Vec::from_iter(metrics) }).to_string()
    };

    for (metrics, plain) in [
        (&[("a", 40), ("b", 50), ("a", 60)][..], &[0.0, 1.0, 0.0][..]),
        (&[("a", 40), ("b", 40), ("a", 50), ("b", 50)], &[0.0, 0.0]),
        (&[("a", 40), ("b", 40), ("b", 50), ("a", 60)], &[0.0, 0.0]),
        (&[("a", 40), ("b", 45), ("a", 50), ("b", 55)], &[0.0, 0.0]),
    ] {
        let mut reader = Reader::new();
        reader.readings(TOPIC, &batch(&[("a", 10)])).await;
        let own = reader.end_wait().await.remove(0);
        for second in [20, 30] {
            reader.readings(TOPIC, &batch(&[("a", second)])).await;
        }

        let readings = reader.readings(TOPIC, &batch(metrics)).await;
        let of_own = readings.iter().filter(|(channel, _)| channel.as_str() == own);
        assert_eq!(Vec::from_iter(of_own.filter_map(|(_, reading)| reading.value)), plain, "{metrics:?}");
    }
}

#[tokio::test]
async fn a_dip_at_any_position_in_a_batch_and_a_later_power_cut_stay_in_the_plain_channel() {
    for (steady_count, dip) in [(1, "baa"), (1, "aba"), (3, "baa"), (3, "aba"), (3, "aab"), (3, "bba"), (3, "bbb")] {
        let flushes = [vec!["aaa"; steady_count], vec![dip, "aaa", "aaa", "abb", "bbb", "bbb", "bbb", "baa"]].concat();
        let mut reader = Reader::new();
        let mut second = 0;
        for flush in &flushes {
            let metrics = flush.chars().map(|status| {
                second += 2;
                metric("pi", &status.to_string(), i32::from(status == 'b'), second)
            });
            let payload = serde_json::json!({ "metrics": Vec::from_iter(metrics) }).to_string().into();
            let message = IncomingMessage { topic: TOPIC.into(), payload, is_retained: false };
            let now = Mono::ZERO + Duration::from_secs(second);
            reader.messages.review_series(now, &reader.feed).await;
            reader.messages.take_at(&message, reader.delivery, now, &reader.feed).await;
        }

        let sent = std::iter::from_fn(|| reader.sensed.try_recv().ok()).flat_map(|sensed| sensed.readings);
        let plain = sent.filter(|(channel, _)| channel.as_str().ends_with("/fields/temp"));
        let states: String = plain.map(|(_, reading)| if reading.value == Some(1.0) { 'b' } else { 'a' }).collect();
        assert_eq!(states, flushes.concat());
    }
}

#[tokio::test]
async fn an_invalid_entry_of_a_batch_is_refused_and_spoils_no_other() {
    let batch = serde_json::json!({ "metrics": [metric("pi", "a", 1, 0), metric("pi", "a", 2, 10), { "t": 3 }] });
    let mut reader = Reader::new();
    let readings = reader.readings(TOPIC, &batch.to_string()).await;
    let plain = readings.iter().filter(|(channel, _)| channel.as_str().ends_with("/fields/temp"));
    assert_eq!(Vec::from_iter(plain.filter_map(|(_, reading)| reading.value)), [1.0, 2.0]);
    assert!(reader.feed.status().error.unwrap().contains("invalid metric"));
}

#[tokio::test]
async fn a_second_probe_never_writes_into_the_channel_of_the_first() {
    for (rounds, name) in [
        (["a=1 b=2", "a=1 b=2", "a=1 b=2", "a=1 b=2"], "status/b"),
        (["b=2 a=1", "b=2 a=1", "b=2 a=1", "b=2 a=1"], "status/b"),
        (["b=2", "b=2 a=1", "b=2 a=1", "b=2 a=1"], "status/b"),
    ] {
        let before = Reader::with_one_series().await;
        for mut reader in [before.restarted(), before.restarted_without(&["succession"]), before] {
            // Telegraf is restarted to add the probe.
            let values = reader.rounds(&[&["", "", ""][..], &rounds[..]].concat()).await;
            assert_eq!(values[name], [2; 4], "{rounds:?}");
            assert!(values.len() == 2 && values["fields"].iter().all(|value| *value == 1), "{rounds:?}: {values:?}");

            // Nor does it, or a third, after the first has died.
            let alone = rounds[3].replace("a=1", "");
            reader.restarted().expect_rounds(&[&*alone; 4], &[(name, &[2; 4])]).await;
            reader.expect_rounds(&["c=3"; 3], &[("status/c", &[3; 3])]).await;
        }
    }
}

#[tokio::test]
async fn another_host_or_probe_inherits_nothing_while_the_first_is_down() {
    for (first, second, name) in
        [("a=1", "far:a=2", "host/far/status/a"), ("s/a=1", "s/b=2", "s/b"), ("a=1", "sensor/b=2", "sensor/b")]
    {
        let mut before = Reader::new();
        before.rounds(&[first; 3]).await;
        for mut reader in [before.restarted(), before.restarted_without(&["succession"]), before] {
            reader.expect_rounds(&[second; 12], &[(name, &[2; 12])]).await;
            reader.expect_rounds(&[first], &[("fields", &[1])]).await;
        }
    }
}

#[tokio::test]
async fn a_state_is_inherited_beside_another_host() {
    let mut reader = Reader::with_one_series().await;
    reader.rounds(&["a=1 far:a=2"; 3]).await;
    reader.expect_rounds(&["b=3 far:a=2"; 3], &[("fields", &[3; 3]), ("host/far/status/a", &[2; 3])]).await;
}

#[tokio::test]
async fn waiting_messages_are_read_at_a_stop() {
    for (mut reader, name) in [(Reader::new(), "fields"), (Reader::with_one_series().await, "status/b")] {
        assert!(reader.readings(TOPIC, &metric("pi", "b", 2, 40).to_string()).await.is_empty());

        let Reader { messages, feed, sensed, .. } = &mut reader;
        let until_confirmation = async {
            let mut channels = Vec::new();
            while let Some(Sensed { readings, question: None, .. }) = sensed.recv().await {
                channels.extend(readings.into_iter().map(|(channel, _)| channel.to_string()));
            }
            channels
        };
        let ((), channels) = tokio::join!(messages.drain(feed), until_confirmation);
        assert!(channels.contains(&format!("{TOPIC}/{name}/temp")), "{channels:?}");
    }
}

#[tokio::test]
async fn two_new_probes_inherit_nothing_and_the_first_series_gets_its_channel_back() {
    let both = [("status/b", &[2; 3][..]), ("status/c", &[3; 3])];
    Reader::with_one_series().await.expect_rounds(&["b=2 c=3"; 3], &both).await;

    let mut reader = Reader::with_one_series().await;
    reader.expect_rounds(&["b=2"; 3], &[("fields", &[2; 3])]).await;
    reader.expect_rounds(&["a=1 b=2"; 3], &[("fields", &[1; 3]), ("status/b", &[2; 3])]).await;
}

#[tokio::test]
async fn after_an_upgrade_a_second_probe_keeps_its_tags_and_a_former_state_inherits() {
    let mut before = Reader::with_one_series().await;
    before.rounds(&["a=1 b=2"; 2]).await;

    before.restarted_without(&["succession"]).expect_rounds(&["b=2"; 12], &[("status/b", &[2; 12])]).await;
    let rounds = ["a=1", "a=1", "b=2", "b=3"];
    before.restarted_without(&["succession"]).expect_rounds(&rounds, &[("fields", &[1, 1, 2, 3])]).await;
}

#[tokio::test]
async fn a_series_keeps_its_channel_in_a_batch_with_a_new_one() {
    let batch = |metrics: &[Value]| serde_json::json!({ "metrics": metrics }).to_string();
    let mut reader = Reader::new();
    reader.readings(TOPIC, &batch(&[metric("pi", "a", 1, 0)])).await;
    let own = reader.end_wait().await.remove(0);

    let readings = reader.readings(TOPIC, &batch(&[metric("pi", "b", 2, 10), metric("pi", "a", 3, 10)])).await;
    let value = |name: &str| readings.iter().find(|(channel, _)| channel.as_str() == name).unwrap().1.value;
    assert_eq!([value(&own), value("telegraf/pi/temp/status/b/temp")], [Some(3.0), Some(2.0)]);
}

#[tokio::test]
async fn telegraf_and_other_devices_keep_each_other_out_of_no_source() {
    let lines = Vec::from_iter((0..CHANNELS_MAX).map(|cpu| format!("cpu,cpu={cpu} idle=1"))).join("\n");
    let mut full = Reader::new();
    full.readings("telegraf/nas/cpu", &lines).await;
    for mut reader in [full.restarted_without(&["is_telegraf"]), full] {
        let steps = [("telegraf/nas/mem", "mem,a=1 free=1", ""), ("zigbee2mqtt/sink", r#"{"wet":1}"#, "sink/wet 1")];
        reader.expect(&steps).await;
    }

    let mut reader = Reader::new();
    reader.readings("cars", &Value::from(vec![1; CHANNELS_MAX]).to_string()).await;
    reader.expect(&[("more", "1", ""), ("telegraf/nas/mem", "mem,a=1 free=1", "telegraf/nas/mem/a/1/free 1")]).await;
}
