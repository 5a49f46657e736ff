//! For how long the values of a bridge's cache are doubted.

use super::*;

const BRIDGE: &str = "zigbee2mqtt/bridge/state";
const SINK: &str = "zigbee2mqtt/sink";
const WET: &str = r#"{"linkquality":9,"water_leak":true}"#;
const DRY: &str = r#"{"linkquality":8,"water_leak":false}"#;
const CACHED_DRY: &str = r#"{"linkquality":null,"water_leak":false}"#;

#[tokio::test]
async fn a_switch_that_the_cache_has_changed_stays_current_and_uncertain_until_it_changes() {
    for (good, cached) in [(true, false), (false, true)] {
        let report = |value: bool| format!(r#"{{"linkquality":9,"water_leak":{value}}}"#);
        let cache = format!(r#"{{"linkquality":null,"water_leak":{cached}}}"#);
        let mut reader = Reader::new();
        reader.readings(SINK, &report(good)).await;
        reader.readings(BRIDGE, "online").await;
        let (_, first) = reader.readings(SINK, &cache).await.remove(0);
        assert!(first.may_be_cached() && first.cached_since.is_some());
        reader.expect(&[(SINK, &cache, "")]).await;

        for mut reader in [reader.restarted(), reader] {
            let (_, merged) = reader.readings(SINK, &report(cached)).await.remove(1);
            assert!(merged.may_be_cached() && merged.cached_since == first.cached_since, "{merged:?}");
            assert_eq!(merged.value, first.value);

            reader.expect(&[(BRIDGE, "offline", "")]).await;
            reader.wait(31);
            let (_, resumed) = reader.readings(BRIDGE, "online").await.remove(1);
            assert!(resumed.may_be_cached() && resumed.cached_since == first.cached_since, "{resumed:?}");
            reader.expect(&[(SINK, &cache, "")]).await;

            for value in [good, cached] {
                let (_, changed) = reader.readings(SINK, &report(value)).await.pop().unwrap();
                assert_eq!(changed.usable_value(), Some(f64::from(value)));
            }
        }
    }
}

#[tokio::test]
async fn a_number_that_the_cache_has_changed_is_good_with_its_next_change_and_one_that_agrees_at_once() {
    let steps = [
        (SINK, r#"{"h":40,"linkquality":9,"t":-9}"#, "sink/h 40, sink/linkquality 9, sink/t -9"),
        (SINK, r#"{"h":40,"t":-19}"#, "sink/t uncertain"),
        (SINK, r#"{"h":40,"linkquality":9,"t":-19}"#, "sink/h 40, sink/linkquality 9, sink/t uncertain"),
        (SINK, r#"{"h":55,"linkquality":9,"t":-19}"#, "sink/h 55, sink/linkquality 9, sink/t uncertain"),
        (SINK, r#"{"h":55,"linkquality":9,"t":-18}"#, "sink/h 55, sink/linkquality 9, sink/t -18"),
        (SINK, r#"{"h":55,"linkquality":9,"t":-19}"#, "sink/h 55, sink/linkquality 9, sink/t -19"),
    ];
    Reader::new().expect(&steps).await;
}

#[tokio::test]
async fn a_change_in_the_first_message_after_a_start_is_disputed_despite_its_link_quality() {
    for (before, first) in [(WET, DRY), (DRY, WET)] {
        let mut reader = Reader::new();
        reader.readings(SINK, before).await;
        reader.readings(BRIDGE, "online").await;
        for _ in 0..2 {
            let (_, leak) = reader.readings(SINK, first).await.pop().unwrap();
            assert_eq!((leak.value, leak.may_be_cached()), (Some(f64::from(first == WET)), true));
        }
        assert!(reader.readings(SINK, before).await[1].1.quality.is_good());
    }
}

#[tokio::test]
async fn the_cache_of_a_second_start_does_not_end_the_dispute_about_a_leak() {
    let mut reader = Reader::new();
    reader.readings(SINK, DRY).await;
    let steps = [
        (BRIDGE, "online", ""),
        (SINK, WET, "sink/linkquality uncertain, sink/water_leak uncertain"),
        (BRIDGE, "online", ""),
        (SINK, CACHED_DRY, "sink/water_leak uncertain"),
        (SINK, DRY, "sink/linkquality 8, sink/water_leak uncertain"),
    ];
    reader.expect(&steps).await;
}

#[tokio::test]
async fn only_a_last_seen_after_the_start_clears_a_first_message() {
    for (age_s, is_good) in [(0, true), (10, false), (60, false)] {
        let mut reader = Reader::new();
        let seen =
            |message: &str, time: Wall| message.replacen('{', &format!(r#"{{"last_seen":{},"#, time.as_millis()), 1);
        reader.readings(SINK, &seen(WET, reader.feed.now() - Duration::from_secs(20))).await;
        reader.readings(BRIDGE, "online").await;

        let first = seen(DRY, reader.feed.now() - Duration::from_secs(age_s));
        let (_, leak) = reader.readings(SINK, &first).await.pop().unwrap();
        assert_eq!((leak.value, leak.quality.is_good()), (Some(0.0), is_good), "{age_s}");
    }
}

/// Restarts a reader, which gets the last values of its sensors as from its gateway.
fn restarted_with(reader: &Reader, latest: &Readings) -> Reader {
    let restarted = reader.restarted();
    for (channel, reading) in latest {
        restarted.feed.tracker().restore_value(channel.clone(), reading);
    }
    restarted
}

#[tokio::test]
async fn after_a_missed_start_the_first_message_is_suspect_however_late_and_a_restart_alone_makes_none_so() {
    let queued = Delivery { is_queued: true, ..Delivery::default() };
    let new_session = Delivery { is_new_session: true, ..Delivery::default() };
    // Each state of the bridge, and whether it is retained.
    for (delivery, states, is_missed) in [
        (queued, &[("online", false)][..], true),
        (queued, &[("offline", false), ("online", true)], true),
        (new_session, &[("online", true)], true),
        (queued, &[("online", true)], false),
        (Delivery::default(), &[("online", true)], false),
    ] {
        for base in ["zigbee2mqtt", "haus/süd"] {
            let (sink, quiet) = (format!("{base}/sink"), format!("{base}/quiet"));
            let mut reader = Reader::new();
            reader.readings(&format!("{base}/bridge/info"), "{}").await;
            let latest = [reader.readings(&sink, WET).await, reader.readings(&quiet, DRY).await].concat();

            let mut reader = Reader { delivery, ..restarted_with(&reader, &latest) };
            for (state, is_retained) in states {
                reader.is_retained = *is_retained;
                reader.readings(&format!("{base}/bridge/state"), state).await;
            }

            // Another restart ends the 30 s after the start.
            let mut reader = restarted_with(&reader, &latest);
            reader.readings(&format!("{base}/bridge/info"), "{}").await;
            let mut is_trusted = async |topic: &str, message| {
                let (_, reading) = reader.readings(topic, message).await.remove(1);
                assert!(reading.quality.is_good(), "estimates count it: {reading:?}");
                !reading.may_be_cached()
            };
            for _ in 0..2 {
                assert_eq!(is_trusted(&sink, DRY).await, !is_missed, "{base} {states:?}");
            }
            assert!(is_trusted(&sink, WET).await && is_trusted(&sink, DRY).await);
            assert!(is_trusted(&quiet, DRY).await, "a late report that agrees renews its value");
            assert!(is_trusted(&quiet, WET).await);
        }
    }
}

#[tokio::test]
async fn just_after_a_missed_start_a_report_is_good_with_the_note_and_the_cache_is_uncertain() {
    for (first, is_missed, quality) in
        [(DRY, true, Quality::Good), (CACHED_DRY, true, Quality::Uncertain), (DRY, false, Quality::Uncertain)]
    {
        let mut reader = Reader::new();
        let latest = reader.readings(SINK, WET).await;
        let delivery = Delivery { is_new_session: true, ..Delivery::default() };
        let mut reader = Reader { delivery, is_retained: is_missed, ..restarted_with(&reader, &latest) };
        reader.readings(BRIDGE, "online").await;
        reader.is_retained = false;

        // The bridge merges the value into the next report.
        for message in [first, DRY] {
            let (_, leak) = reader.readings(SINK, message).await.pop().unwrap();
            assert_eq!((leak.value, leak.quality), (Some(0.0), quality), "{first} {is_missed}");
            assert!(leak.may_be_cached() && leak.cached_since.is_some());
        }
    }
}

#[tokio::test]
async fn the_first_session_of_a_source_doubts_nothing_and_a_missed_start_no_other_device() {
    let mut reader = Reader::new();
    reader.delivery.is_new_session = true;
    let announce = async |reader: &mut Reader| {
        reader.is_retained = true;
        reader.readings(BRIDGE, "online").await;
        reader.is_retained = false;
    };

    announce(&mut reader).await;
    reader.expect(&[(SINK, WET, "sink/linkquality 9, sink/water_leak 1"), ("esp", "1", "esp 1")]).await;
    announce(&mut reader).await;
    reader.expect(&[(SINK, WET, ""), ("esp", "2", "esp 2")]).await;
}

#[tokio::test]
async fn a_message_without_a_change_is_skipped_for_a_minute_after_the_start_of_home_assistant() {
    let report = r#"{"linkquality":9,"t":4,"voltage":null}"#;
    let mut reader = Reader::new();
    reader.readings(SINK, report).await;
    reader.readings("esp", "1").await;

    reader.is_retained = true;
    reader.readings(HOME_ASSISTANT_STATUS, "online").await;
    reader.is_retained = false;
    reader.readings(HOME_ASSISTANT_STATUS, "offline").await;
    assert!(reader.readings(SINK, report).await[1].1.quality.is_good());

    reader.readings(HOME_ASSISTANT_STATUS, "online").await;
    reader.ahead = Duration::from_secs(30);
    let heard = r#"{"linkquality":8,"t":4}"#;
    let renewed = "sink/linkquality 8, sink/t 4";
    reader.expect(&[(SINK, report, ""), ("esp", "1", "esp 1"), (SINK, heard, renewed), (SINK, heard, "")]).await;

    reader.ahead = Duration::from_secs(60);
    reader.expect(&[(SINK, heard, renewed)]).await;
}

#[tokio::test]
async fn the_cache_is_known_without_the_start_of_its_bridge_with_any_base_topic_and_with_picks() {
    let pick = Pick { path: "t".into(), channel: "t".into(), unit: String::new() };
    for (topic, picks) in [("zigbee2mqtt/Kühl/Truhe", vec![]), ("haus/truhe", vec![]), (SINK, vec![pick])] {
        let mut reader = Reader::new();
        reader.messages = Messages::new(&[topic.to_owned()], picks, Profiles::default(), Identity::default());
        reader.readings(topic, r#"{"linkquality":9,"t":-9.5}"#).await;

        assert!(reader.readings(topic, r#"{"t":-9.5}"#).await.is_empty());
        assert!(reader.readings(topic, r#"{"t":-19.5}"#).await[0].1.may_be_cached(), "{topic}");
        let (_, reported) = reader.readings(topic, r#"{"linkquality":9,"t":-18}"#).await.pop().unwrap();
        assert_eq!(reported.usable_value(), Some(-18.0));
    }
}

/// A reader that feeds one channel from all topics.
fn picking(mut reader: Reader) -> Reader {
    let picks = vec![Pick { path: "t".into(), channel: "t".into(), unit: String::new() }];
    reader.messages = Messages::new(&["#".to_owned()], picks, Profiles::default(), Identity::default());
    reader
}

async fn expect_reports_without_link_quality(reader: &mut Reader, topic: &str) {
    for value in [1, 2, 3, 4, 4] {
        reader.expect(&[(topic, &format!(r#"{{"t":{value}}}"#), &format!("t {value}"))]).await;
    }
    assert!(reader.feed.status().ok);
}

#[tokio::test]
async fn a_device_that_takes_over_a_picked_channel_needs_no_link_quality() {
    for (former, successor) in [(SINK, "esp/Kühltruhe"), ("haus/Kühltruhe", "esp/freezer"), ("haus/truhe", SINK)] {
        let mut reader = picking(Reader::new());
        reader.expect(&[(former, r#"{"linkquality":9,"t":0}"#, "t 0")]).await;

        let mut reader = picking(reader.restarted());
        reader.expect(&[(former, r#"{"t":9}"#, "t uncertain")]).await;
        expect_reports_without_link_quality(&mut reader, successor).await;
        expect_reports_without_link_quality(&mut picking(reader.restarted()), successor).await;
    }
}

#[tokio::test]
async fn a_stored_link_quality_of_a_former_device_makes_no_report_a_cache() {
    let mut reader = picking(Reader::new());
    reader.expect(&[("esp/freezer", r#"{"t":0}"#, "t 0")]).await;
    for (_, known) in reader.feed.tracker().sensors_mut() {
        known.cache = serde_json::from_str(r#"{"has_link_quality":true}"#).unwrap();
    }
    expect_reports_without_link_quality(&mut reader, "esp/freezer").await;
}

#[tokio::test]
async fn last_seen_does_not_make_the_cache_a_report() {
    for (cache_ms, expected) in [(-60_000, ""), (0, ""), (5000, "sink/water_leak uncertain")] {
        let mut reader = Reader::new();
        let wet_at = reader.feed.now().as_millis() as i64 - 20_000;
        let seen = |message: &str, ms: i64| message.replacen('{', &format!(r#"{{"last_seen":{},"#, wet_at + ms), 1);
        reader.readings(SINK, &seen(WET, 0)).await;

        let cache = seen(CACHED_DRY, cache_ms);
        reader.expect(&[(SINK, &cache, expected), (SINK, &cache, ""), (SINK, &cache, ""), (SINK, &cache, "")]).await;
        reader.expect(&[(SINK, &seen(DRY, 10_000), "sink/linkquality 8, sink/water_leak uncertain")]).await;
    }
}

#[tokio::test]
async fn a_retained_cache_is_disputed_too() {
    let mut reader = Reader::new();
    reader.readings(SINK, WET).await;
    reader.feed.tracker().on_connected(None, false);
    reader.is_retained = true;
    reader.expect(&[(SINK, CACHED_DRY, "sink/water_leak bad")]).await;
    reader.is_retained = false;
    reader.expect(&[(SINK, DRY, "sink/linkquality 8, sink/water_leak uncertain")]).await;
}

#[tokio::test]
async fn a_single_value_is_a_copy_for_five_seconds_after_json_of_a_device_that_sends_a_link_quality() {
    let single = "zigbee2mqtt/sink/water_leak";
    let mut reader = Reader::new();
    reader.readings(SINK, WET).await;
    let steps = [
        (single, "true", ""),
        ("zigbee2mqtt/sink/below", r#"{"t":1}"#, "sink/below/t 1"),
        (SINK, CACHED_DRY, "sink/water_leak uncertain"),
        (single, "false", ""),
        ("zigbee2mqtt/sink/linkquality", "", ""),
    ];
    reader.expect(&steps).await;

    // The bridge has changed to `output: attribute`.
    reader.ahead = Duration::from_secs(6);
    reader.expect(&[(single, "true", "sink/water_leak 1"), (single, "false", "sink/water_leak 0")]).await;

    let steps = [(SINK, r#"{"water_leak":true}"#, "sink/water_leak 1"), (single, "true", "sink/water_leak 1")];
    Reader::new().expect(&steps).await;
}

#[tokio::test]
async fn a_device_fails_after_three_changes_in_a_row_without_a_link_quality_until_it_sends_one() {
    let mut reader = Reader::new();
    let steps = [
        (SINK, r#"{"h":1,"linkquality":9,"t":1}"#, "sink/h 1, sink/linkquality 9, sink/t 1"),
        (SINK, r#"{"h":1,"t":2}"#, "sink/t uncertain"),
        (SINK, r#"{"h":1,"t":3}"#, "sink/t uncertain"),
        (SINK, r#"{"h":1,"t":3}"#, ""),
        (SINK, r#"{"h":1,"t":4}"#, "sink/t uncertain"),
        (SINK, r#"{"h":1,"t":5}"#, "sink/t uncertain"),
    ];
    reader.expect(&steps).await;
    assert!(reader.feed.status().ok);
    reader.expect(&[(SINK, r#"{"h":1,"t":6}"#, "sink/h bad, sink/t bad")]).await;

    for mut reader in [reader.restarted(), reader] {
        reader.expect(&[(SINK, r#"{"t":6}"#, "sink/t bad"), ("other", "1", "other 1")]).await;
        let status = reader.feed.status();
        assert!(!status.ok && status.error.unwrap().starts_with("sink has stopped sending linkquality"));

        reader.expect(&[(SINK, r#"{"linkquality":9,"t":7}"#, "sink/linkquality 9, sink/t 7")]).await;
        assert!(reader.feed.status().ok);
    }
}

#[tokio::test]
async fn restarts_of_the_bridge_give_no_reading_and_fail_nothing() {
    let mut reader = Reader::new();
    reader.messages = Messages::new(&[SINK.to_owned()], Vec::new(), Profiles::default(), Identity::default());
    reader.readings(SINK, DRY).await;
    for _ in 0..5 {
        reader
            .expect(&[(BRIDGE, "offline", ""), (WAIT, "20", ""), (BRIDGE, "online", ""), (SINK, CACHED_DRY, "")])
            .await;
    }
    reader.expect(&[(SINK, DRY, "sink/linkquality 8, sink/water_leak 0")]).await;
    assert!(reader.feed.status().ok);

    reader.expect(&[(BRIDGE, "offline", ""), (WAIT, "30", "sink/linkquality bad, sink/water_leak bad")]).await;
}

#[tokio::test]
async fn the_doubt_lasts_across_a_restart_that_misses_the_start_of_the_bridge() {
    let mut before = Reader::new();
    before.readings(SINK, WET).await;

    let steps = [
        (SINK, CACHED_DRY, "sink/water_leak uncertain"),
        (SINK, CACHED_DRY, ""),
        (SINK, DRY, "sink/linkquality 8, sink/water_leak 0"),
    ];
    before.restarted().expect(&steps).await;
}

#[tokio::test]
async fn a_link_quality_that_was_filtered_out_before_an_upgrade_leaves_no_doubt() {
    let mut before = Reader::new();
    before.readings(SINK, WET).await;

    let steps = [(SINK, r#"{"water_leak":false}"#, "sink/water_leak 0")];
    before.restarted_without(&["has_link_quality"]).expect(&steps).await;
}

#[tokio::test]
async fn a_device_without_a_link_quality_is_suspect_only_in_its_first_message() {
    let mut reader = Reader::new();
    let steps = [
        ("zigbee2mqtt/other", WET, "other/linkquality 9, other/water_leak 1"),
        (SINK, r#"{"water_leak":true}"#, "sink/water_leak 1"),
        (BRIDGE, "online", ""),
        (SINK, r#"{"water_leak":false}"#, "sink/water_leak uncertain"),
        (SINK, r#"{"water_leak":false}"#, "sink/water_leak uncertain"),
        (SINK, r#"{"water_leak":true}"#, "sink/water_leak 1"),
        (SINK, r#"{"water_leak":false}"#, "sink/water_leak 0"),
    ];
    reader.expect(&steps).await;
    reader.restarted().expect(&[(SINK, r#"{"water_leak":false}"#, "sink/water_leak 0")]).await;
}

#[tokio::test]
async fn a_leak_in_a_later_copy_of_the_cache_has_the_mark_with_which_it_starts_an_alarm() {
    let mut reader = Reader::new();
    reader.readings(SINK, DRY).await;
    reader.expect(&[(BRIDGE, "online", ""), (SINK, CACHED_DRY, "")]).await;

    let (_, leak) = reader.readings(SINK, r#"{"water_leak":true}"#).await.remove(0);
    assert_eq!((leak.value, leak.may_be_cached()), (Some(1.0), true));
}
