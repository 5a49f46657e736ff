//! For how long the values of a bridge's cache are doubted.

use super::*;

const BRIDGE: &str = "zigbee2mqtt/bridge/state";
const SINK: &str = "zigbee2mqtt/sink";
const WET: &str = r#"{"linkquality":9,"water_leak":true}"#;
const DRY: &str = r#"{"linkquality":8,"water_leak":false}"#;
const CACHED_DRY: &str = r#"{"linkquality":null,"water_leak":false}"#;

#[tokio::test]
async fn a_cached_value_stays_doubtful_until_its_device_sends_a_link_quality() {
    let steps = [
        (SINK, WET, "sink/linkquality 9, sink/water_leak 1"),
        (BRIDGE, "online", ""),
        (SINK, CACHED_DRY, "sink/water_leak uncertain"),
        (SINK, CACHED_DRY, ""),
        (SINK, r#"{"water_leak":false}"#, ""),
        (SINK, DRY, "sink/linkquality 8, sink/water_leak 0"),
        (SINK, r#"{"water_leak":true}"#, "sink/water_leak 1"),
    ];
    Reader::new().expect(&steps).await;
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
async fn a_device_without_a_link_quality_gives_good_values_after_its_first_message() {
    let mut reader = Reader::new();
    let steps = [
        ("zigbee2mqtt/other", WET, "other/linkquality 9, other/water_leak 1"),
        (SINK, r#"{"water_leak":true}"#, "sink/water_leak 1"),
        (BRIDGE, "online", ""),
        (SINK, r#"{"water_leak":false}"#, "sink/water_leak uncertain"),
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
