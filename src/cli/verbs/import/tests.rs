use serde_json::json;
use tempfile::NamedTempFile;

use super::conflicts::Conflicts;
use super::imported::Comparison;
use super::source::Row;
use super::*;
use sensorctl_api::import::ImportRequest;
use sensorctl_api::model::HistoryRow;
use sensorctl_api::{history_csv, rfc3339};
use sensorctl_series::Declared;
use sensorctl_values::reading::{Quality, Reading};

#[test]
fn two_values_for_one_channel_and_time_name_the_column_that_tells_them_apart() {
    let table = "No,Time,Probe,Temp\n1,2024-03-01T10:00Z,lounge,21.5\n2,2024-03-01T11:00Z,lounge,22\n\
        3,2024-03-01T10:00Z,freezer,-18\n";
    let why = checked(table, &[]).unwrap_err();
    assert!(
        why.starts_with("lines 2 and 4 have two readings for Temp at 2024-03-01T10:00:00.000Z, 21.5 and -18"),
        "{why}"
    );
    assert!(why.ends_with("--sensor-column \"Probe\""), "{why}");
    assert_eq!(checked(table, &["probe"]).unwrap(), ["lounge/Temp 21.5", "lounge/Temp 22", "freezer/Temp -18"]);
    assert!(checked(table, &["prob"]).unwrap_err().contains("there are No, Time, Probe, Temp"));

    let meter = "Time;Register;Energy\n2024-03-01T10:00Z;1;0,5\n2024-03-01T10:00Z;2;0,25\n";
    assert!(checked(meter, &[]).unwrap_err().contains("--sensor-column \"Register\""));
    let recording = "timestamp,node,sensor,value\n2024-03-01 10:00,a,t,1\n2024-03-01 10:00,a,t,2\n";
    assert!(checked(recording, &[]).unwrap_err().contains("No column tells them apart"));
    assert_eq!(checked(&recording.replace(",2\n", ",1.0\n"), &[]).unwrap(), ["a/t 1", "a/t 1"]);
}

#[test]
fn topics_are_kept_apart_also_if_their_times_differ() {
    let table = ",result,table,_time,_value,_field,topic\n,_result,0,2024-03-01T10:00:00Z,21,temp,lounge\n\
        ,_result,1,2024-03-01T10:00:07Z,-18,temp,freezer\n";
    assert!(checked(table, &[]).unwrap_err().contains("--sensor-column \"topic\""));
    assert_eq!(checked(table, &["topic"]).unwrap(), ["lounge/temp 21", "freezer/temp -18"]);
}

#[test]
fn a_conflict_among_unsorted_rows_is_found_in_whichever_share_it_falls() {
    let rows: String = (0..20).map(|i| format!("{},{i}\n", 1_700_000_000 + i * 7 % 20)).collect();
    for second in 0..=20 {
        let (_file, source) = opened(&format!("time,a\n{rows}{},-1\n", 1_700_000_000 + second), &[]);
        let (mut source, mut conflicts) = (source.unwrap(), Conflicts::default());
        for row in all(&mut source) {
            conflicts.add(&row);
        }
        let found = conflicts.among_unsorted(&mut source, 5).unwrap().first().map(|(time_ms, _)| time_ms / 1000);
        assert_eq!(found, (second < 20).then_some(1_700_000_000 + second));
    }
}

#[test]
fn what_get_writes_as_csv_reaches_the_gateway_unchanged() {
    let reading_of = |value| Reading::new(value, Wall::from_millis(1_500_000_000_123));
    let text = |text: &str| Some(text.to_owned());
    let readings = [
        ("unit/p", Reading { unit: text("hPa"), sigma: Some(0.125), ..reading_of(0.1 + 0.2) }),
        (
            "-x/温度(2)",
            Reading { unit: text("-"), quality: Quality::Uncertain, note: text("=1, \"a\"; b "), ..reading_of(-1.234) },
        ),
        ("dead", Reading { value: None, quality: Quality::Bad, ..reading_of(0.0) }),
        ("42", Reading { quality: Quality::Bad, note: text("'quoted'"), unit: text("C"), ..reading_of(1.5e300) }),
    ];
    let rows: String = readings.iter().map(|(channel, reading)| exported("gw-1", channel, reading, None)).collect();
    let (_file, source) = opened(&format!("{}\n{rows}", history_csv::HEADER.trim_end()), &[]);
    let mut source = source.unwrap();

    let now = Wall::from_millis(1_700_000_000_000);
    let mut batch = ImportBatch::default();
    for row in all(&mut source) {
        batch.add(&row.channel, wall(row.time_ms), &row.reading);
    }
    let expected = readings.map(|(channel, reading)| (channel.parse().unwrap(), reading));
    assert_eq!(ImportBatch::read(&batch.take_json(), now).unwrap(), ImportRequest::Store(expected.into()));
    assert_eq!(source.remarks(), [""; 0]);
}

#[test]
fn an_export_of_two_gateways_or_of_summaries_is_not_taken_for_one_sensor() {
    let reading_of = |ms| Reading::new(1.0, Wall::from_millis(ms));
    let header = history_csv::HEADER.trim_end();
    let two = format!(
        "{header}\n{}{}",
        exported("gw-1", "a/t", &reading_of(1000), None),
        exported("gw-2", "a/t", &reading_of(2000), None)
    );
    assert!(checked(&two, &[]).unwrap_err().contains("--sensor-column \"node\""));
    assert_eq!(checked(&two, &["node"]).unwrap(), ["gw-1/a/t 1", "gw-2/a/t 1"]);
    let summary = format!("{header}\n{}", exported("gw-1", "a/t", &reading_of(1000), Some(60)));
    assert!(checked(&summary, &[]).unwrap_err().contains("without --every"));
}

#[test]
fn a_recording_is_in_utc_and_keeps_its_missing_values() {
    let (_file, source) = opened("timestamp,node,sensor,value\n2024-03-01 10:00,a,t,NaN\n", &[]);
    let rows = all(&mut source.unwrap());
    assert_eq!((rows[0].time_ms, rows[0].reading.quality), (1_709_287_200_000, Quality::Bad));
    for (time, why) in [("45352.5", "neither a date"), ("2999-01-01", "is in the future")] {
        assert!(checked(&format!("timestamp,node,sensor,value\n{time},a,t,1\n"), &[]).unwrap_err().contains(why));
    }
}

#[test]
fn an_integer_that_is_rounded_is_reported() {
    let (_file, source) = opened("time,a,b\n2024-03-01T10:00Z,9007199254740993,9007199254740994\n", &[]);
    let remark = "a: integers above 2^53 are rounded, as 9007199254740993 to 9007199254740992 (1 in all)";
    assert_eq!(source.unwrap().remarks(), [remark]);
}

#[test]
fn a_doubled_row_can_be_skipped() {
    let (_file, source) = opened("time,a,b\n1700000000,1,5\n1700000000,2,5\n1700000001,3,5\n", &[]);
    let mut source = source.unwrap();
    source.skips_conflicts = true;
    Plan::of(&mut source, drop).unwrap();
    let mut refused = Vec::new();
    Plan::of(&mut source, |why| refused.push(why)).unwrap();
    assert_eq!(refused, [2, 3].map(|line| format!("line {line}: a has another value for this time too")));
}

#[test]
fn a_column_gives_the_quality_of_its_row() {
    let (_file, source) = opened("time,a,quality\n1700000000,1,Good\n1700000001,2,bad\n1700000002,3,odd\n", &[]);
    let qualities: Vec<_> = all(&mut source.unwrap()).iter().map(|row| row.reading.quality).collect();
    assert_eq!(qualities, [Quality::Good, Quality::Bad, Quality::Uncertain]);
}

#[test]
fn a_reading_keeps_nothing_of_the_one_before() {
    let table = "time,sensor,value,unit,quality\n1700000000,a,1,K,bad\n1700000001,a,2,K,\n1700000002,a,3,,\n\
        1700000003,a,4 hPa,,\n1700000004,a,5,,\n";
    let (_file, source) = opened(table, &[]);
    let rows = all(&mut source.unwrap());
    let units: Vec<_> = rows.iter().map(|row| row.reading.unit.as_deref()).collect();
    assert_eq!(units, [Some("K"), Some("K"), None, Some("hPa"), None]);
    let are_good: Vec<_> = rows.iter().map(|row| row.reading.quality.is_good() && row.reading.note.is_none()).collect();
    assert_eq!(are_good, [false, true, true, true, true]);
}

#[test]
fn sensors_may_change_their_order() {
    let names = ["a", "b", "a", "b", "b", "c", "a", "c", "b"];
    let rows: String = (0..).zip(names).map(|(at, name)| format!("{},{name},{at}\n", 1_700_000_000 + at)).collect();
    let expected: Vec<_> = (0..).zip(names).map(|(at, name)| format!("{name} {at}")).collect();
    assert_eq!(checked(&format!("time,sensor,value\n{rows}"), &[]).unwrap(), expected);
}

#[test]
fn a_row_with_several_lines_has_the_number_of_its_first_however_late_the_first_quote_comes() {
    let rows: String = (0..2000).map(|row| format!("{},1.5,\n", 1_700_000_000 + row)).collect();
    let (_file, source) =
        opened(&format!("time,a,remark\n{rows}1700002000,1.5,\"door\nopen\"\n1700002001,1.5,\n"), &[]);
    let lines: Vec<u64> = all(&mut source.unwrap()).iter().map(|row| row.line).collect();
    assert_eq!(lines[1999..], [2001, 2002, 2004]);
}

#[test]
fn a_stored_reading_is_identical_only_if_writing_it_again_changes_nothing() {
    let (_file, source) = opened("time,a (K)\n1700000000,1.5\n", &[]);
    let imported = Imported::of(&mut source.unwrap(), |_| Some(Declared::default())).unwrap();
    let text = |text: &str| Some(text.to_owned());
    let same = || HistoryRow { channel: "a".into(), unit: text("K"), quality: "good".into(), ..HistoryRow::default() };
    let marked = |note| HistoryRow { quality: "uncertain".into(), note: text(note), ..same() };
    for (stored, is_identical) in [
        (same(), true),
        (marked("spike: it jumps"), true),
        (marked("stuck: it stands still"), true),
        (marked("range: it is impossible"), false),
        (HistoryRow { quality: "bad".into(), ..same() }, false),
        (HistoryRow { unit: None, ..same() }, false),
        (HistoryRow { sigma: Some(0.1), ..same() }, false),
        (HistoryRow { interval_s: Some(60), ..same() }, false),
        (HistoryRow { count: Some(1), ..same() }, false),
    ] {
        let found = imported.compare(1_700_000_000_000, Some(1.5), &stored);
        assert_eq!(found, Comparison::Same { index: 0, is_identical }, "{stored:?}");
    }
    assert_eq!(imported.compare(1_700_000_000_000, Some(2.5), &same()), Comparison::Different);
    let in_another_unit = HistoryRow { unit: text("°C"), ..same() };
    assert_eq!(imported.compare(1_700_000_000_000, Some(1.5), &in_another_unit), Comparison::Different);
}

#[test]
fn only_a_single_reading_between_the_rows_of_its_channel_is_lacking() {
    let (_file, source) = opened("time,a\n1700000000,1\n1700000010,2\n", &[]);
    let imported = Imported::of(&mut source.unwrap(), |_| Some(Declared::default())).unwrap();
    for (second, count, expected) in [
        (5, None, Comparison::Lacking),
        (5, Some(60), Comparison::Rollup),
        (-1, None, Comparison::Absent),
        (11, None, Comparison::Absent),
    ] {
        let row = HistoryRow { channel: "a".into(), count, ..HistoryRow::default() };
        assert_eq!(imported.compare((1_700_000_000 + second) * 1000, Some(7.0), &row), expected);
    }
}

fn opened(table: &str, sensor_columns: &[&str]) -> (NamedTempFile, Result<Source, LoggerError>) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(file.path(), table).unwrap();
    let sensor_columns = sensor_columns.iter().map(|name| (*name).to_owned()).collect();
    let source = Source::open(file.path(), Options { sensor_columns, ..Options::default() });
    (file, source)
}

fn all(source: &mut Source) -> Vec<Row> {
    let mut rows = Vec::new();
    let read = source.read(|row| {
        rows.push(row.unwrap().clone());
        true
    });
    read.map(|()| rows).unwrap()
}

/// Channel and value of each reading, or the first reason for which nothing is written.
fn checked(table: &str, sensor_columns: &[&str]) -> Result<Vec<String>, String> {
    let (_file, source) = opened(table, sensor_columns);
    let (mut source, mut refused) = (source.map_err(|error| error.to_string())?, None);
    Plan::of(&mut source, |why| refused = refused.take().or(Some(why))).map_err(|error| error.to_string())?;
    let format_row = |row: &Row| format!("{} {}", row.channel, row.reading.value.unwrap());
    refused.map_or_else(|| Ok(all(&mut source).iter().map(format_row).collect()), Err)
}

fn exported(node: &str, channel: &str, reading: &Reading, count: Option<u64>) -> String {
    let row = json!({
        "time": rfc3339(reading.time), "node": node, "region": "main", "channel": channel, "value": reading.value,
        "unit": reading.unit, "sigma": reading.sigma, "quality": reading.quality, "note": reading.note, "count": count,
    });
    let mut line = Vec::new();
    history_csv::write(&[serde_json::from_value::<HistoryRow>(row).unwrap().try_into().unwrap()], None, &mut line);
    String::from_utf8(line).unwrap()
}

#[test]
fn a_quote_that_is_not_closed_ends_the_reading_after_a_mebibyte() {
    for end in ["\n", "\r\n"] {
        let rows = format!("2024-03-01T12:00Z,3{end}").repeat(100_000);
        let why =
            checked(&format!("time,a{end}2024-03-01T10:00Z,1{end}2024-03-01T11:00Z,\"2{end}{rows}"), &[]).unwrap_err();
        assert!(why.starts_with("line 3: the row does not end within 1 MiB"), "{why}");
    }
}

#[test]
fn names_that_differ_only_in_blanks_are_one_sensor() {
    let table = "time,sensor,value\n1700000000,a,1\n1700000000,b,2\n1700000001, a ,3\n1700000001,\"b\",4\n";
    assert_eq!(checked(table, &[]).unwrap(), ["a 1", "b 2", "a 3", "b 4"]);
}

#[test]
fn a_column_without_a_header_is_reported_however_late_it_begins() {
    let rows: String = (0..2000).map(|row| format!("{},1.5\n", 1_700_000_000 + row)).collect();
    let (_file, source) = opened(&format!("time,a\n{rows}1700002000,1.5,door open\n"), &[]);
    let reasons: Vec<String> = source.unwrap().left_out().into_iter().map(|column| column.why).collect();
    assert_eq!(reasons, ["it has no header"]);
}
