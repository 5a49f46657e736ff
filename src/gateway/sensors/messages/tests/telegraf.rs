//! Which channels the series of Telegraf get.

use super::*;

const TOPIC: &str = "telegraf/pi/temp";

fn json(sensor: &str, value: i32) -> String {
    format!(r#"{{"fields":{{"temp":{value}}},"name":"temp","tags":{{"host":"pi","sensor":"{sensor}"}}}}"#)
}

impl Reader {
    /// Lets the wait for further series end, and returns the channels that then get readings.
    async fn end_wait(&mut self) -> Vec<String> {
        let later = self.now(Duration::from_secs(10)).mono;
        self.messages.read_lone_series(later, &self.feed).await;
        let sent = std::iter::from_fn(|| self.sensed.try_recv().ok()).flat_map(|sensed| sensed.readings);
        sent.map(|(channel, _)| channel.to_string()).collect()
    }

    /// A new reader with the stored channels of this one.
    fn restarted(&self) -> Self {
        self.feed.tracker().mark_changed();
        let stored = serde_json::from_slice(&self.feed.tracker().take_changed().unwrap()).unwrap();
        let reader = Self::new();
        *reader.feed.tracker() = Tracker::restore(stored, Claims::default(), reader.feed.now());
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
