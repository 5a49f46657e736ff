use super::*;
use sensorctl_values::reading::Reading;

const NOW: Wall = Wall::from_millis(1_700_000_000_000);

fn read(body: &str) -> (Vec<(String, Reading)>, Vec<String>) {
    let mut lines = Lines::new(body, "home", Precision::read("s").unwrap());
    let mut all = Vec::new();
    loop {
        let found = lines.next(2, NOW);
        if found.is_empty() {
            return (all, lines.refused);
        }
        all.extend(found.into_iter().map(|(channel, reading)| (channel.to_string(), reading)));
    }
}

fn names(body: &str) -> Vec<String> {
    let (found, refused) = read(body);
    assert_eq!(refused, Vec::<String>::new(), "{body}");
    found.into_iter().map(|(name, _)| name).collect()
}

#[test]
fn every_number_of_a_line_is_a_reading() {
    let body = "# telegraf\n\nair,unit=%,room=attic a=21.5,b=-3i,c=7u,open=t,shut=F,say=\"x, y=\\\"1\n2\" 1699999999\r\nair a=1e2";
    let (found, refused) = read(body);
    assert_eq!(refused, Vec::<String>::new());
    let values: Vec<_> = found.iter().map(|(_, reading)| reading.value.unwrap()).collect();
    assert_eq!(values, [21.5, -3.0, 7.0, 1.0, 0.0, 100.0]);
    let (name, first) = &found[0];
    assert_eq!(name, "home/air/room/attic/unit/%25/a");
    assert_eq!((first.unit.as_deref(), first.time.as_millis()), (Some("%"), 1_699_999_999_000));
    let (name, last) = &found[5];
    assert_eq!((name.as_str(), last.time, &last.unit, &last.device), ("home/air/a", NOW, &None, &None));
}

#[test]
fn distinct_influxdb_series_get_distinct_channels() {
    let long = "x".repeat(300);
    let body = [
        "m,a=1 v=1".to_owned(),
        "m,b=1 v=1".to_owned(),
        "m,a=1,b=1 v=1".to_owned(),
        "m,a=1/b/1 v=1".to_owned(),
        "m,a=b\\ c v=1".to_owned(),
        "m,a=b_c v=1".to_owned(),
        "m,a=b+c v=1".to_owned(),
        "m,a=b%2Bc v=1".to_owned(),
        "m,a=b\\,c v=1".to_owned(),
        "m,a=ü v=1".to_owned(),
        "m,a=%C3%BC v=1".to_owned(),
        "@m,a=° v=1".to_owned(),
        format!("m,a={long} v=1"),
        format!("m,a={long}y v=1"),
        format!("m,a={}ü v=1", "ü".repeat(200)),
    ];
    let all = names(&body.join("\n"));
    assert_eq!(all.iter().collect::<std::collections::BTreeSet<_>>().len(), body.len(), "{all:?}");
    assert_eq!((&*all[0], &*all[4]), ("home/m/a/1/v", "home/m/a/b+c/v"));
    assert_eq!(names("m,b=1,a=2 v=1"), names("m,a=2,b=1 v=1"), "the order of tags says nothing");
}

#[test]
fn a_bad_line_is_reported_and_others_are_accepted() {
    for (line, why) in [
        ("m", "missing fields"),
        ("m v=", "missing field value"),
        ("m v=1,", "missing field key"),
        ("m v=nan", "invalid number"),
        ("m v=1x", "invalid number"),
        ("m v=99999999999999999999i", "invalid number"),
        ("m v=1 noon", "bad timestamp"),
        ("m v=1 9223372036854775807", "time outside range"),
        ("m,a v=1", "missing tag value"),
        ("m,a=1,a=2 v=1", "duplicate tag"),
        (",a=1 v=1", "missing measurement"),
        ("m v=\"open", "unbalanced quotes"),
        ("m v=\"a\"b", "unexpected characters"),
    ] {
        let (found, refused) = read(&format!("good v=1\n{line}\ngood v=2"));
        assert_eq!((found.len(), refused.len()), (2, 1), "{line}: {refused:?}");
        assert!(refused[0].starts_with("unable to parse 'm") || line.starts_with(','), "{refused:?}");
        assert!(refused[0].contains(why), "{refused:?}");
    }
}

#[test]
fn timestamps_use_the_requested_precision() {
    for (precision, time) in [("", 5_000_000_000), ("u", 5_000_000), ("ms", 5000), ("s", 5)] {
        assert_eq!(Precision::read(precision).unwrap().millis(time), Some(5000), "{precision}");
    }
    assert!(Precision::read("d").unwrap_err().contains("ms"));
}

#[test]
fn version_3_tells_the_precision_from_the_size_of_a_timestamp_unless_it_is_named() {
    for time in [1_700_000_000, 1_700_000_000_000, 1_700_000_000_000_000, 1_700_000_000_000_000_000] {
        assert_eq!(Precision::read_v3("").unwrap().millis(time), Some(1_700_000_000_000), "{time}");
    }
    assert_eq!(Precision::read_v3("millisecond").unwrap().millis(5000), Some(5000));
    assert!(Precision::read_v3("day").unwrap_err().contains("nanosecond"));
}

#[test]
fn a_unit_tag_that_names_a_service_is_no_unit_and_quoted_numbers_are_read() {
    let body = "s,unit=systemd-networkd-wait-online.service n=3i\ns,unit=cron.service a=\"2.5\",b=\"ON\",c=\"idle\"";
    let mut lines = Lines::new(body, "db", Precision::read("").unwrap());
    let read: Vec<_> = lines.next(10, NOW).into_iter().map(|(_, reading)| (reading.value, reading.unit)).collect();
    assert_eq!(read, [(Some(3.0), None), (Some(2.5), None), (Some(1.0), None)]);
    assert_eq!(lines.refused_count, 0);
}
