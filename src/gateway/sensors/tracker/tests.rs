//! The JSON in which a source stores its sensors. Version 0.3.0 reads and writes the same file.

use super::*;

/// A sensor in which every stored field differs from its default.
const EVERY_FIELD: &str = concat!(
    r#"{"hall/t":{"device":"hall","bridge":"zigbee2mqtt","sleeps":true,"#,
    r#""on_change":true,"may_lose_changes":true,"is_contradicted":true,"#,
    r#""is_telegraf":true,"#,
    r#""succession":{"heir":"b","sensor":"s","interval":{"secs":10,"nanos":5},"has_ended":true},"#,
    r#""has_link_quality":true,"heard_without_bridge":true,"#,
    r#""cached_changes":2,"disputed":{"value":0.0,"since":1700000000000,"may_be_report":true},"#,
    r#""named":"hall/temp","sensor":"key","entry_id":"id","profile":"telegraf","shape":[2,18446744073709551615],"#,
    r#""vote":"probe","unit":"°C","quantity":"temperature","meaning":"total","interval_s":600,"#,
    r#""is_listed":true,"came_with":18446744073709551614,"#,
    r#""held":{"value":21.3,"sigma":0.1,"quality":"uncertain","note":"late","time":1700000000000,"#,
    r#""is_suspended":true,"queued_s":30,"cached_since":1700000000000}}}"#,
);

/// A sensor of which nothing is known: only the fields that are always written.
const FEWEST_FIELDS: &str = concat!(
    r#"{"hall/t":{"device":"","bridge":null,"named":null,"sensor":null,"profile":null,"#,
    r#""vote":null,"unit":null,"is_listed":false}}"#,
);

#[test]
fn every_stored_field_is_written_as_it_was_read() {
    assert_eq!(stored(restored(EVERY_FIELD)), EVERY_FIELD);
}

#[test]
fn fields_that_are_missing_have_their_defaults_and_most_of_those_are_omitted() {
    assert_eq!(stored(restored(FEWEST_FIELDS)), FEWEST_FIELDS);
    assert_eq!(stored(restored(r#"{"hall/t":{}}"#)), FEWEST_FIELDS);
}

#[test]
fn a_field_of_a_later_release_is_ignored() {
    assert_eq!(stored(restored(r#"{"hall/t":{"later":{"list":[1,2.5]}}}"#)), FEWEST_FIELDS);
}

#[test]
fn what_a_reading_leaves_in_memory_is_not_stored() {
    let good = Reading { machine: true, ..Reading::new(21.3, Wall::from_millis(1)) };
    let failed = Reading { value: None, retry_s: Some(10), ..good.clone() };

    for reading in [good, failed] {
        let mut tracker = Tracker::default();
        tracker.record(&Channel::new("hall/t").unwrap(), &reading);
        assert_eq!(stored(tracker), FEWEST_FIELDS, "{reading:?}");
    }
}

fn restored(json: &str) -> Tracker {
    Tracker::restore(serde_json::from_str(json).unwrap(), Claims::default(), Wall::from_millis(1))
}

fn stored(mut tracker: Tracker) -> String {
    tracker.mark_changed();
    String::from_utf8(tracker.take_changed().unwrap()).unwrap()
}
