use std::fs;

use jiff::{Timestamp, ToSpan};

use super::rows::CHANNELS_MAX;
use super::*;
use sensorctl_values::rng::Rng;

struct Parsed {
    /// Channel, time, value and unit of each reading.
    readings: Vec<(String, String, f64, Option<String>)>,
    refused: Vec<String>,
    left_out: Vec<String>,
}

fn berlin() -> Settings {
    Settings { zone: Some(times::zone_named("Europe/Berlin").unwrap()), ..Settings::default() }
}

fn parse_table(table: &str, settings: Settings) -> Result<Parsed, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), table).unwrap();
    parse(Logger::open(file.path(), settings)?)
}

fn parse_with(table: impl AsRef<[u8]>, options: Options) -> Result<Parsed, String> {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), table).unwrap();
    parse(Logger::open_with(file.path(), options).map_err(|error| error.to_string())?)
}

fn parse(mut logger: Logger) -> Result<Parsed, String> {
    let (mut readings, mut refused) = (Vec::new(), Vec::new());
    logger.read(|reading| {
        match reading {
            Ok(r) => {
                let time = Timestamp::from_millisecond(r.time_ms).unwrap().strftime("%d %H:%M").to_string();
                readings.push((r.channel.to_string(), time, r.value, r.unit));
            }
            Err(why) => refused.push(why),
        }
        true
    })?;
    let left_out = logger.left_out().into_iter().map(|left| left.name).collect();
    Ok(Parsed { readings, refused, left_out })
}

fn render(parsed: &Parsed) -> Vec<String> {
    let one = |(channel, time, value, unit): &(String, String, f64, Option<String>)| {
        format!("{channel} {time} {value}{}", unit.as_deref().unwrap_or_default())
    };
    parsed.readings.iter().map(one).collect()
}

#[test]
fn each_column_of_a_wide_table_is_a_channel() {
    let table = "\u{FEFF}Lobby, exported\n\nTime;Inside (°C);Outside temp [°F];RH %;Remark\n\
        2024-03-04 12:00;21,5;--;40;ok\n2024-03-04 12:10;1.234;70;null;\n;;;;\nTime;Inside (°C);Outside temp [°F];RH %;Remark\n\
        04.03.2024 12:20;21,25;70,5;;\nsoon;1;2;3;\n";
    let parsed = parse_table(table, Settings { prefix: "lobby/".into(), ..berlin() }).unwrap();
    assert_eq!(
        render(&parsed),
        [
            "lobby/Inside 04 11:00 21.5°C",
            "lobby/RH 04 11:00 40%",
            "lobby/Outside_temp 04 11:10 70°F",
            "lobby/Inside 04 11:20 21.25°C",
            "lobby/Outside_temp 04 11:20 70.5°F",
        ]
    );
    assert_eq!(parsed.left_out, ["Remark"]);
    assert!(parsed.refused[0].starts_with("line 5: Inside (°C): ") && parsed.refused[1].contains("line 9: \"soon\""));
    assert_eq!(parsed.refused.len(), 2, "{:?}", parsed.refused);
}

#[test]
fn a_long_table_names_the_sensor_of_each_row() {
    let table = "datetime\tdevice\tmetric\treading\tunit\n1709550000\tlobby\ttemp\t21,5\tC\n\
        1709550000\tlobby\tdoor\tajar\t\n1709550060000\tlobby\ttemp\t21,125\tC\n1709550060\t\t\t1\t\n";
    let parsed = parse_table(table, Settings::default()).unwrap();
    assert_eq!(render(&parsed), ["lobby/temp 04 11:00 21.5C", "lobby/temp 04 11:01 21.125C"]);
    assert_eq!(
        (parsed.left_out, parsed.refused),
        (vec!["lobby door".to_owned()], vec!["line 5: it names no sensor".to_owned()])
    );
}

#[test]
fn names_and_units_are_found_in_many_layouts() {
    let of = |table: &str| render(&parse_table(table, berlin()).unwrap());
    let toa5 = "TIMESTAMP,RECORD,AirTC\nTS,RN,Deg C\n2024-03-04 12:00:00,1,21.5\n";
    assert_eq!(of(toa5), ["AirTC 04 11:00 21.5°C"]);
    assert_eq!(of("ts,device,temp\n2024-03-04,a,1.5\n2024-03-04,b,2\n"), ["a/temp 03 23:00 1.5", "b/temp 03 23:00 2"]);
    assert_eq!(of("time,sensor,light\n2024-03-04,20.5,7\n"), ["light 03 23:00 7", "sensor 03 23:00 20.5"]);
    assert_eq!(of("Datum;Uhrzeit;a;a\n4.3.2024;7:05;1;2\n"), ["a 04 06:05 1", "a.2 04 06:05 2"]);
    assert_eq!(of("Time (UTC),a\n2024-03-04 12:00,21.5 °C\n"), ["a 04 11:00 21.5°C"], "what the user says counts");
    let explicit = Settings { times: vec!["when".into()], ..Settings::default() };
    assert_eq!(render(&parse_table("When,a\n2024-03-04T12:00Z,1\n", explicit).unwrap()), ["a 04 12:00 1"]);
}

#[test]
fn an_ambiguous_table_is_refused_with_a_hint() {
    let why = |table: &str| parse_table(table, berlin()).err().unwrap();
    assert!(why("from,to,a\n2024-03-04,2024-03-05,1\n").contains("--time COLUMN"));
    assert!(why("time,a\n03/04/2024,1\n04/04/2024,1\n").contains("--date-order"));
    assert!(why("time,a\n2024-03-31 02:30,1\n").contains("line 2: 2024-03-31 02:30 was skipped"));
    assert!(why("time,a\n").contains("no rows"));
    let broken = parse_table("Date,Time,a\n2024-03-04,noon,1\n2024-03-04,12:00,2\n", berlin()).unwrap();
    assert_eq!((render(&broken), broken.refused.len()), (vec!["a 04 11:00 2".to_owned()], 1));
    let many: String = (0..=CHANNELS_MAX).map(|i| format!("2024-03-04,x{i},1\n")).collect();
    assert!(why(&format!("time,name,value\n{many}")).contains("name would make more than"));
    assert_eq!(parse_table("time,a\n03/04/2024,1\n13/04/2024,1\n", berlin()).unwrap().readings.len(), 2);
}

fn utc() -> Settings {
    Settings { zone: Some(TimeZone::UTC), ..Settings::default() }
}

/// The readings of a table of which nothing is refused.
fn all_of(table: &str) -> Vec<String> {
    let parsed = parse_table(table, utc()).unwrap_or_else(|why| panic!("{why}: {table}"));
    assert_eq!(parsed.refused, [""; 0], "{table}");
    render(&parsed)
}

#[test]
fn times_are_found_without_being_named() {
    for table in [
        "MESS_DATUM;a\n2024030110;4.5\n",
        "UTCDateTime,a\n2024/03/01T10:00:00z,4.5\n",
        "Valid\nData Starts:,10:00 01/Mar/2024\nNo. of Readings:,1\n\nTime, a,\n10:00:00 01/Mar/2024,4.5,\n",
        "Datum;Uhrzeit (UTC);a\n01.03.2024;10:00;4,5\n",
        "Date (MM/DD/YYYY),Time (HH:mm:ss),a\n03/01/2024,10:00:00,4.5\n",
        "Station 7\nHour Start,a\n2024-03-01 10:00,4.5\n",
        "Fecha;Hora;a\n01.03.2024;10:00;4,5\n",
        "Date;Hour;a\n01.03.2024;10:00;4,5\n",
        ",a\n2024-03-01 10:00,4.5\n",
    ] {
        assert_eq!(all_of(table), ["a 01 10:00 4.5"], "{table}");
    }
}

#[test]
fn a_header_may_take_several_rows() {
    let davis = "\t\tTemp\tHi\t\tIn \nDate\tTime\tOut\tTemp\tBar\tTemp\n3/14/24\t1:30 p\t4.5\t5\t1000\t21\n";
    assert_eq!(
        all_of(davis),
        ["Temp_Out 14 13:30 4.5", "Hi_Temp 14 13:30 5", "Bar 14 13:30 1000", "In_Temp 14 13:30 21"]
    );
    let sma = "sep=;\nVersion CSV1|Tool SE|Delimiter semicolon\n\n;SN: 2100000001;SN: 2100000001\n;SB 3000;SB 3000\n\
        ;2100000001;2100000001\n;Total yield;Power\n;Counter;Analog\ndd/MM/yyyy HH:mm:ss;kWh;kW\n01/03/2024 10:00:00;812,125;1,250\n";
    assert_eq!(all_of(sma), ["2100000001_Total_yield 01 10:00 812.125kWh", "2100000001_Power 01 10:00 1.25kW"]);
    let settings = "Alarm = 1\t\t\t\n".repeat(20);
    let rotronic = format!(
        "[#1]\nHumidity = %rh\n{settings}[#2]\nTemperature = °C\n[#H]\nDate\tTime\tHumidity\tTemperature\n\t\t\t\n[#D]\n\
        14/03/2024\t10:00:00\t40.5\t20\n"
    );
    assert_eq!(all_of(&rotronic), ["Humidity 14 10:00 40.5%", "Temperature 14 10:00 20°C"]);
    let campbell = "TOA5,mast\nTIMESTAMP,RECORD,Ts,n\nTS,RN,C,\n,,Smp,Min\n2024-03-01 10:00:00,1,26.9,3\n";
    assert_eq!(all_of(&campbell.repeat(2))[2..], ["Ts 01 10:00 26.9°C", "n 01 10:00 3"]);
}

#[test]
fn columns_without_a_header_are_numbered() {
    let tomst = "0;2024.03.01 10:00;4;21,5\n1;2024.03.01 10:15;4;21,625\n";
    assert_eq!(
        all_of(tomst)[2..],
        ["column4 01 10:00 21.5", "column1 01 10:15 1", "column3 01 10:15 4", "column4 01 10:15 21.625"]
    );
    assert_eq!(all_of("1709287200,a,1\n1709287260,b,2\n"), ["a/column3 01 10:00 1", "b/column3 01 10:01 2"]);
    let faulty = parse_table("1709287200,#DIV/0!,1\n1709287260,2,2\n", utc()).unwrap();
    assert_eq!((faulty.readings.len(), faulty.refused.len()), (3, 1));
    let torn = parse_table("3-01 09:45,1\n2024-03-01 10:00,2\n", utc()).unwrap();
    assert!(torn.readings.len() == 1 && torn.refused[0].starts_with("line 1: "), "{:?}", torn.refused);
}

#[test]
fn on_and_off_are_one_and_zero_in_a_column_without_other_values() {
    let table = "entity_id,state,last_changed\ndoor,on,2024-03-01T10:00:00Z\ndoor,unavailable,2024-03-01T10:01:00Z\n\
        door,off,2024-03-01T10:02:00Z\nmode,off,2024-03-01T10:00:00Z\nmode,heat,2024-03-01T10:01:00Z\n\
        target,21,2024-03-01T10:00:00Z\ntarget,off,2024-03-01T10:01:00Z\n";
    let parsed = parse_table(table, utc()).unwrap();
    assert_eq!(render(&parsed), ["door 01 10:00 1", "door 01 10:02 0", "target 01 10:00 21"]);
    assert_eq!((parsed.left_out, parsed.refused.len()), (vec!["mode".to_owned()], 1));
}

#[test]
fn no_row_or_column_is_dropped_silently() {
    let why = |table: &str| parse_table(table, utc()).err().unwrap();
    assert!(
        why("time,a,b\n2024-03-01,1,2\ntime,b,a\n2024-03-02,2,1\n").contains("line 3: a header with other columns")
    );
    assert!(why("2024-03-01,1\n2024-03-02,1\ntime,a\n2024-03-03,2\n").contains("line 3: a header"));
    assert!(why("time,a,note\n2024-03-01,1,\"wet\n2024-03-02,2,dry\n").contains("a quote is not closed"));
    let parsed = parse_table("time,a\n,1\n2024-03-01,2,2.5\n", utc()).unwrap();
    assert_eq!((parsed.left_out, parsed.refused.len()), (vec!["column3".to_owned()], 1));
    let names: Vec<String> = (0..2000).map(|i| format!("temperature_{i}")).collect();
    assert_eq!(all_of(&format!("time,{}\n2024-03-01{}\n", names.join(","), ",1".repeat(2000))).len(), 2000);
    assert_eq!(all_of("time,a (°C)\n2024-03-01,70 °F\n"), ["a 01 00:00 70°F"]);
}

/// Tables in any style round-trip across the end of daylight saving time.
#[test]
fn a_table_in_any_style_gives_the_readings_that_were_written() {
    let zone = times::zone_named("Europe/Berlin").unwrap();
    let begin: Timestamp = "2024-10-26T22:00:00Z".parse().unwrap();
    for seed in 0..40 {
        let mut rng = Rng::new(seed);
        let mut draw = |of: &[&'static str]| of[rng.below(of.len())];
        let format = draw(&["%Y-%m-%d %H:%M", "%d.%m.%Y %H:%M", "%m/%d/%Y %I:%M %p", "%d/%m/%y %H:%M", "%Y%m%d%H%M"]);
        let (delimiter, mark, step) = (draw(&[";", "\t", "|"]), draw(&[",", "."]), draw(&["5", "10", "30", "60"]));
        let (shape, order, end) = (draw(&["wide", "long"]), draw(&["oldest", "newest"]), draw(&["\n", "\r\n"]));
        let step: i64 = step.parse().unwrap();

        let mut rows: Vec<(Timestamp, f64)> =
            (0..300 / step).map(|i| (begin + (i * step).minutes(), (i * 7 % 40) as f64 + 0.25)).collect();
        if order == "newest" {
            rows.reverse();
        }

        let mut table =
            if shape == "wide" { vec!["time", "a", "b"] } else { vec!["time", "sensor", "value"] }.join(delimiter);
        table += end;
        let mut expected = Vec::new();
        for sensor in if shape == "wide" { &["both"][..] } else { &["a", "b"] } {
            for (time, value) in &rows {
                let local = time.to_zoned_datetime(zone.clone()).strftime(format).to_string();
                let text = value.to_string().replace('.', mark);
                let cells = if shape == "wide" { [&*local, &text, &text] } else { [&*local, sensor, &text] };
                table += &(cells.join(delimiter) + end);
                let sensors = if shape == "wide" { &["a", "b"][..] } else { std::slice::from_ref(sensor) };
                expected.extend(sensors.iter().map(|sensor| (sensor.to_string(), time.as_millisecond(), *value)));
            }
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), &table).unwrap();

        // `26/10/24` may also be a day in 2026.
        let order = (format == "%d/%m/%y %H:%M").then_some(Order::Dmy);
        let mut logger = Logger::open(file.path(), Settings { order, ..berlin() }).unwrap();
        let mut read = Vec::new();
        logger
            .read(|reading| {
                let reading = reading.unwrap();
                read.push((reading.channel.to_string(), reading.time_ms, reading.value));
                true
            })
            .unwrap();

        assert_eq!(read, expected, "seed {seed}: {table}");
    }
}

#[test]
fn times_may_be_day_numbers_or_have_a_column_for_each_part() {
    for table in [
        "Date,a\n45352.41666667,4.5\n",
        "Year,Month,Day,Hour,a\n2024,3,1,10,4.5\n",
        "Day,Month,Year,Time,a\n1,Mar,2024,10:00,4.5\n",
    ] {
        assert_eq!(all_of(table), ["a 01 10:00 4.5"], "{table}");
    }
    assert_eq!(all_of("year,month,a\n,,°C\n2024.0,3.0,4.5\n"), ["a 01 00:00 4.5°C"]);
    assert_eq!(all_of("year,month,a\n2024,3,4.5\n"), ["a 01 00:00 4.5"]);
    assert!(parse_table("Time,a\n45352.5,1\n", utc()).unwrap().refused[0].contains("--time COLUMN"));
}

#[test]
fn a_zone_in_the_header_counts_unless_it_is_unclear() {
    let of =
        |zone: &str| parse_table(&format!("#,Date-Time ({zone}),a\n1,07/14/2024 03:00:00,4.5\n"), Settings::default());
    assert_eq!(render(&of("PDT").unwrap()), ["a 14 10:00 4.5"]);
    assert!(["CST", "PST/PDT"].iter().all(|zone| of(zone).is_err_and(|why| why.contains("--timezone"))));
}

#[test]
fn compass_points_further_flux_tables_and_fridge_tags_are_read() {
    assert_eq!(all_of("time,Wind Dir,Hemisphere\n2024-03-01,NNE,N\n"), ["Wind_Dir 01 00:00 22.5°"]);
    let flux = "#datatype,string,long,dateTime:RFC3339,double,string\n,result,table,_time,_value,_field\n\
        ,,0,2024-03-01T10:00:00Z,4.5,temp\n\n#datatype,string,long,dateTime:RFC3339,string,long,string\n\
        ,result,table,_time,probe,_value,_field\n,,1,2024-03-01T10:00:00Z,b,7,temp\n";
    assert_eq!(all_of(flux), ["temp 01 10:00 4.5", "temp_b 01 10:00 7"]);
    let report = "Device: Q-tag Fridge-tag 2\r\nConf:\r\n Temp unit: C\r\nHist:\r\n 1:\r\n  Date: 2024-03-01\r\n  \
        Min T: -0.5, TS Min T: 05:10\r\n  Max T: +9.5, TS Max T: 16:20\r\n  Avrg T: +4.5\r\n";
    assert_eq!(all_of(report), ["Min_T 01 05:10 -0.5°C", "Max_T 01 16:20 9.5°C", "Avrg_T 01 12:00 4.5°C"]);
}

#[test]
fn a_serial_number_in_one_row_is_one_sensor_and_a_second_number_is_another() {
    let table = "Time,T (°C),Serial Number\n2024-03-04 12:00,1,0100\n2024-03-04 12:05,2\n2024-03-04 12:10,3,";
    let rows = render(&parse_table(table, berlin()).unwrap());
    assert_eq!(rows, ["T 04 11:00 1°C", "T 04 11:05 2°C", "T 04 11:10 3°C"]);
    assert!(parse_table(&format!("{table}0200"), berlin()).is_err_and(|why| why.contains("--sensor-column")));
}

#[test]
fn control_bytes_are_ignored_around_a_cell_and_not_within_it() {
    let table = "time,gas\n2024-03-04 12:00,1.5\x1a\x1a\n\x1a2024-03-04 12:05,2\n2024-03-04 12:10,3\x1a4\n\x1a";
    let parsed = parse_table(table, berlin()).unwrap();
    assert_eq!(render(&parsed), ["gas 04 11:00 1.5", "gas 04 11:05 2"]);
    assert_eq!(parsed.refused.len(), 1);
}

#[test]
fn a_unit_that_is_spelled_out_counts_and_a_single_letter_does_not() {
    let parsed = parse_table("time,Temperature_Fahrenheit,Probe_F\n2024-03-04 12:00,40,1\n", berlin()).unwrap();
    assert_eq!(render(&parsed), ["Temperature_Fahrenheit 04 11:00 40°F", "Probe_F 04 11:00 1"]);
}

#[test]
fn an_offset_above_the_header_holds_all_year_unless_the_user_names_a_zone() {
    let read = |locations: &str, settings| {
        let table =
            format!("latitude,longitude,utc_offset_seconds,timezone\n{locations}\n\ntime,t (°C)\n2024-01-04T12:00,1\n");
        parse_table(&table, settings).map(|parsed| render(&parsed))
    };
    let summer = "52.5,13.4,7200,Europe/Berlin";
    assert_eq!(read(summer, Settings::default()).unwrap(), ["t 04 10:00 1°C"]);
    assert_eq!(read(summer, berlin()).unwrap(), ["t 04 11:00 1°C"]);
    assert!(read(&format!("{summer}\n5.6,0.2,0,GMT"), Settings::default()).unwrap_err().contains("--timezone"));
    let unreadable = "52.5,13.4,7.2E+03,Europe/Berlin";
    assert!(read(unreadable, Settings::default()).unwrap_err().contains("--timezone"));
    assert_eq!(read(unreadable, berlin()).unwrap(), ["t 04 11:00 1°C"]);
}

#[test]
fn a_stated_zone_is_used_unless_the_user_names_one() {
    let table = "Model,T-100\nTime zone,UTC+09:00\nDate Time,t\n2024-07-15 12:00,1\n";
    assert_eq!(render(&parse_table(table, Settings::default()).unwrap()), ["t 15 03:00 1"]);
    assert_eq!(render(&parse_table(table, berlin()).unwrap()), ["t 15 10:00 1"]);

    let unknown = "Date-Time (NPT),t\n2024-07-15 12:00,1\n";
    assert!(parse_table(unknown, Settings::default()).is_err_and(|why| why.contains("--timezone")));
    assert_eq!(render(&parse_table(unknown, berlin()).unwrap()), ["t 15 10:00 1"]);
    assert!(parse_table(&unknown.replace("12:00", "12:00Z"), Settings::default()).is_ok());
}

#[test]
fn the_rows_decide_whether_a_named_zone_has_daylight_saving_time() {
    const BERLIN: &str = "Time zone,UTC+01:00 (Berlin)\nTime";
    let noon = |head: &str, day: &str, hours: &[u32], settings| {
        let rows = hours.iter().chain(&[12]).map(|hour| format!("2024-{day} {hour:02}:00,1\n"));
        let parsed = parse_table(&format!("{head},t\n{}", String::from_iter(rows)), settings)?;
        Ok::<_, String>(parsed.readings.last().unwrap().1[3..].to_owned())
    };

    for (head, day, hours, expected) in [
        (BERLIN, "03-31", &[0, 1, 3, 4][..], "10:00"),
        (BERLIN, "03-31", &[0, 1, 2, 3, 4], "11:00"),
        (BERLIN, "10-27", &[0, 1, 2, 2, 3, 4], "11:00"),
        (BERLIN, "01-15", &[], "11:00"),
        ("Time zone,\"(UTC+09:00) Osaka, Sapporo, Tokyo\"\nTime", "07-15", &[], "03:00"),
        ("(UTC-05:00) Eastern Time (US & Canada)\nTime", "03-10", &[0, 1, 3, 4], "16:00"),
        ("Time zone,UTC-05:00\nTime", "03-10", &[0, 1, 3, 4], "17:00"),
        ("Time (NZST)", "09-29", &[0, 1, 3, 4], "23:00"),
        ("Time (CET)", "07-15", &[], "11:00"),
    ] {
        assert_eq!(noon(head, day, hours, Settings::default()).as_deref(), Ok(expected), "{head} {day} {hours:?}");
    }

    let why = noon(BERLIN, "07-15", &[], Settings::default()).unwrap_err();
    assert!(why.contains("--timezone Europe/Berlin") && why.contains("--timezone UTC+01"), "{why}");
    assert_eq!(noon(BERLIN, "07-15", &[], berlin()).unwrap(), "10:00");
    assert_eq!(noon(BERLIN, "03-31", &[0, 1, 3, 4], utc()).unwrap(), "12:00");
}

#[test]
fn a_star_stands_for_the_degree_sign() {
    let table = "time,a,b (*F),c\n2024-03-01,21.7*C,70,45.1%\n";
    assert_eq!(all_of(table), ["a 01 00:00 21.7°C", "b 01 00:00 70°F", "c 01 00:00 45.1%"]);
}

#[test]
fn readings_between_repeated_headers_and_remarks_are_read() {
    let expected = ["temp 01 00:00 1", "temp 02 00:00 2", "temp 03 00:00 3"];
    for table in [
        "When,temp\n2024-03-01,1\nWhen,temp\n2024-03-02,2\n2024-03-03,3\n",
        "When,temp\n2024-03-01,1\nWhen,temp\n2024-03-02,2\nWhen,temp\n2024-03-03,3\nWhen,temp\n",
        "When,temp\n2024-03-01,1\nrestarted\n2024-03-02,2\nrestarted,\n2024-03-03,3\n",
        "Since,Limit\n2024-01-01,8\nWhen,temp\n2024-03-01,1\n2024-03-02,2\n2024-03-03,3\n",
    ] {
        assert_eq!(all_of(table), expected, "{table}");
    }
}

#[test]
fn rows_without_a_reading_are_counted() {
    let skipped = |table: &str| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(file.path(), table).unwrap();
        Logger::open(file.path(), utc()).unwrap().skipped_rows()
    };

    let table =
        "Since,Limit\n2024-01-01,8\nWhen,temp\n2024-03-01,1\n2024-03-02,NaN\nWhen,temp\nrestarted\n2024-03-03,3\n";
    assert_eq!(skipped(table), SkippedRows { above_header: 1, headings: 2, without_value: 1, struck: 0 });
    assert_eq!(skipped("Lobby\ntime,a,b\n,°C,%\n2024-03-01,1,\n,,\n2024-03-02,,2\n"), SkippedRows::default());
}

#[test]
fn a_repeated_header_with_another_logger_or_zone_is_another_table() {
    let joined = |settings: [&str; 2]| {
        let table = format!("{}\ntime,t\n2024-03-01,1\n{}\ntime,t\n2024-03-02,2\n", settings[0], settings[1]);
        parse_table(&table, utc()).map(|parsed| parsed.readings.len())
    };

    assert!(joined(["Logger,fridge", "Logger,freezer"]).unwrap_err().contains("line 4: Logger is \"freezer\" here"));
    assert!(joined(["Time zone,Europe/Berlin", "Time zone,Europe/London"]).is_err());
    assert_eq!((joined(["Logger,fridge"; 2]), joined(["Operator,Ann", "Operator,Bob"])), (Ok(2), Ok(2)));
}

#[test]
fn a_table_of_notes_above_the_readings_is_skipped() {
    let table = "Device;Sonde\nLog Notes:\nDate and Time;Note\n01.03.2024 09:00:00;Started by hand\n\nLog Data:\nRecord Count;1\n\
        Date and Time;Depth (m)  ;Temperature (C)  ;\n01.03.2024 10:00:00;   1.25;   4.5;\n";
    let expected = ["Depth 01 10:00 1.25m", "Temperature 01 10:00 4.5°C"];
    assert_eq!(all_of(table), expected);
    let named = Settings { times: vec!["Date and Time".into()], ..utc() };
    assert_eq!(render(&parse_table(table, named).unwrap()), expected);

    assert_eq!(all_of("time,event\n2024-03-01,1\ntime,event\n2024-03-02,2\n").len(), 2);
    assert!(parse_table("time,a\n2024-03-01,NaN\ntime,b,a\n2024-03-02,2,1\n", utc()).is_err());
}

#[test]
fn a_separator_at_the_end_of_each_row_is_read() {
    for (table, expected) in [
        (
            "time,set,air,fan\n2024-03-04 12:00,76,78.9,300,\n",
            ["set 04 11:00 76", "air 04 11:00 78.9", "fan 04 11:00 300"],
        ),
        ("time,a,b,c (s)\n2024-03-04 12:00,on,2,-3,,\n", ["a 04 11:00 1", "b 04 11:00 2", "c 04 11:00 -3s"]),
        ("time;a;b;c\n2024-03-04 12:00;1;2;3;\n", ["a 04 11:00 1", "b 04 11:00 2", "c 04 11:00 3"]),
    ] {
        let parsed = parse_table(table, berlin()).unwrap();
        assert_eq!(render(&parsed), expected, "{:?}", parsed.refused);
    }
}

#[test]
fn a_decimal_comma_is_noticed_also_in_a_row_that_ends_in_a_separator() {
    for (header, rows) in [
        ("temp", &["21,5,"][..]),
        ("temp,remark", &["21,5,"]),
        ("volt,temp,remark", &["3.3,21,5,"]),
        ("temp,fw,remark", &["21,5,1.2,"]),
        ("temp,remark", &["21,5,", "21,6,", "22.5,by hand"]),
        ("temp,RH (%)", &["21,5,", "22,5,40"]),
        ("temp,remark", &["22.5,", "23.5,", "21,5,"]),
        ("temp,RH (%)", &["22.5,40,", "23.5,40,", "21,5,40,"]),
        ("temp,RH (%)", &["22.5,40,", "23.5,40,", "21,5,40"]),
    ] {
        let lines = rows.iter().enumerate().map(|(minute, row)| format!("2024-03-04 12:0{minute},{row}\n"));
        let parsed = parse_table(&format!("time,{header}\n{}", String::from_iter(lines)), berlin()).unwrap();
        assert!(parsed.refused.iter().any(|why| why.contains("21 may be 21.5")), "{header}: {rows:?}");
        assert!(parsed.readings.iter().all(|reading| reading.2 != 21.0 && reading.2 != 5.0), "{header}: {rows:?}");
    }
}

#[test]
fn the_cells_behind_a_split_number_are_read_only_to_undo_an_import_of_0_1_7() {
    let table = "time,Kühlung,Feuchte\n1700000000,21,5,von Hand\n1700000060,20,40\n";
    let values = |is_legacy| {
        let parsed = parse_with(table, Options { is_legacy, ..Options::default() }).unwrap();
        Vec::from_iter(parsed.readings.iter().map(|reading| reading.2))
    };

    assert_eq!(values(false), [20.0, 40.0]);
    assert_eq!(values(true), [5.0, 20.0, 40.0]);
}

#[test]
fn whole_numbers_before_a_separator_need_an_option_also_beside_decimals() {
    for (row, is_doubtful) in [("3.3,21,5,", true), ("3.3,21.5,40,", false), ("3.3,21,5", false)] {
        let table = format!("time,U (V),temp (C),hum (%)\n2024-03-04 12:00,{row}\n");
        let why = parse_with(&table, Options::default()).err();
        assert_eq!(why.as_ref().map(|why| why.contains("--trailing-comma")), is_doubtful.then_some(true), "{why:?}");

        let options = Options { has_trailing_commas: true, ..Options::default() };
        assert_eq!(parse_with(&table, options).unwrap().readings.len(), 3, "{row}");
    }
}

#[test]
fn only_utc_is_called_utc() {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(file.path(), "time,t\n2024-07-01 12:00,4\n").unwrap();
    for (zone, name) in [
        (TimeZone::posix("CET-1CEST,M3.5.0,M10.5.0/3").unwrap(), "local"),
        (TimeZone::fixed(jiff::tz::offset(2)), "UTC+02"),
        (TimeZone::UTC, "UTC"),
    ] {
        let logger = Logger::open_with(file.path(), Options { machine_zone: Some(zone), ..Options::default() });
        assert_eq!(logger.unwrap().assumed_zone().unwrap(), name);
    }
}

#[test]
fn two_cells_that_could_be_one_number_need_an_option_however_late_they_come() {
    for (rows_before, row, values) in [(0, "4,5,", [4.0, 5.0]), (0, "-4,05,,", [-4.0, 5.0]), (2000, "4,5,", [4.0, 5.0])]
    {
        let before = String::from_iter((0..rows_before).map(|row| format!("{},4,,\n", 1_700_000_000 + row)));
        let table = format!("time,Kühlung (°C),外 (°C)\n{before}1800000000,{row}\n");
        let why = parse_with(&table, Options::default()).err().unwrap();
        assert!(why.starts_with("Kühlung (°C): ") && why.contains("--trailing-comma"), "{why}");

        for is_legacy in [false, true] {
            let options = Options { has_trailing_commas: !is_legacy, is_legacy, ..Options::default() };
            let parsed = parse_with(&table, options).unwrap();
            assert_eq!(Vec::from_iter(parsed.readings[rows_before..].iter().map(|reading| reading.2)), values);
        }
    }

    let parsed = parse_with("time,a,b\n1700000000,4,5,\n1700000001,4,\n", Options::default()).unwrap();
    assert!(parsed.refused.len() == 2 && parsed.refused[0].contains("--trailing-comma"), "{:?}", parsed.refused);
}

#[test]
fn an_abbreviation_that_means_another_offset_on_this_machine_needs_a_zone() {
    let read = |table: &str, machine: &str, zone: Option<&str>, is_legacy| {
        let settings = Settings { zone: zone.map(|zone| times::zone_named(zone).unwrap()), ..Settings::default() };
        let options = Options { settings, is_legacy, machine_zone: TimeZone::get(machine).ok(), ..Options::default() };
        parse_with(table, options).map(|parsed| parsed.readings[0].1.clone())
    };

    for (table, machine, offset, own, usual) in [
        ("time,t\nMon Jan  8 08:00:00 PST 2024,4\n", "Asia/Manila", "-08", "08 00:00", "08 16:00"),
        ("time,t\n2024-06-03 08:00 CDT,4\n", "America/Havana", "-05", "03 12:00", "03 13:00"),
        ("Time zone,UTC+8\ntime,t\n2024-01-08 08:00 PST,4\n", "Asia/Manila", "-08", "08 00:00", "08 16:00"),
        ("Date-Time (PST),t\n2024-01-08 08:00,4\n", "Asia/Manila", "-08", "08 00:00", "08 16:00"),
        ("Time zone,PST\ntime,t\n2024-01-08 08:00,4\n", "Asia/Manila", "-08", "08 00:00", "08 16:00"),
    ] {
        let why = read(table, machine, None, false).unwrap_err();
        assert!(
            why.contains(&format!("--timezone {machine} ")) && why.contains(&format!("--timezone {offset} ")),
            "{why}"
        );
        assert_eq!(read(table, machine, Some(machine), false).unwrap(), own, "{table}");
        assert_eq!(read(table, machine, Some(offset), false).unwrap(), usual, "{table}");
        assert_eq!(read(table, machine, None, true).unwrap(), usual, "{table}");
        for other in ["America/Los_Angeles", "America/Chicago", "Europe/Berlin"] {
            assert_eq!(read(table, other, None, false).unwrap(), usual, "{table} in {other}");
        }
    }

    for table in [
        "time,t\n2024-01-08 08:00:00 -0800 PST,4\n",
        "time,t\n2024-01-08 16:00 UTC,4\n",
        "Time zone,America/Los_Angeles\ntime,t\n2024-01-08 08:00 PST,4\n",
        "Time zone,America/Los_Angeles (PST)\ntime,t\n2024-01-08 08:00,4\n",
    ] {
        assert_eq!(read(table, "Asia/Manila", None, false).unwrap(), "08 16:00", "{table}");
    }
}

#[test]
fn a_windows_table_needs_its_encoding_and_then_keeps_its_names_and_units() {
    let table = b"time,\x8Akoda (\x80/kWh),Salinity (\x89),EC (\xB5S/cm)\n2024-03-04T12:00Z,1,2,3\n";
    let why = parse_with(table, Options::default()).err().unwrap();
    assert!(why.starts_with("line 1: ") && why.contains("--encoding windows-1252 for what Excel"), "{why}");

    let options = Options { encoding: "windows-1252".parse().unwrap(), ..Options::default() };
    let parsed = parse_with(table, options).unwrap();
    assert_eq!(render(&parsed), ["Škoda 04 12:00 1€/kWh", "Salinity 04 12:00 2‰", "EC 04 12:00 3µS/cm"]);
}

#[test]
fn a_row_with_a_stray_byte_is_unreadable_and_makes_no_channel() {
    let table = b"time,sensor,value\n2024-03-04T12:00Z,K\xC3\xBChl,1\n2024-03-04T12:01Z,K\xFChl,2\n";
    let parsed = parse_with(table, Options::default()).unwrap();
    assert_eq!(render(&parsed), ["Kühl 04 12:00 1"]);
    assert!(matches!(&parsed.refused[..], [why] if why.starts_with("line 3: ") && why.contains("--encoding")));
}

#[test]
fn no_encoding_is_advised_that_would_garble_the_header() {
    let rows = b"2024-03-04T12:00Z,1,\n2024-03-04T12:01Z,2,T\xFCr\n";
    for header in ["time,Kühlraum,remark\n", "Склад\ntime,t,remark\n"] {
        let parsed = parse_with([header.as_bytes(), rows].concat(), Options::default()).unwrap();
        assert_eq!(parsed.readings.len(), 1);
        assert!(matches!(&parsed.refused[..], [why] if why.contains("UTF-8") && !why.contains("encoding")));
    }

    let damaged_title = [b"T\xFCr\n", "time,Kühlraum,remark\n".as_bytes(), rows].concat();
    let why = parse_with(&damaged_title, Options::default()).err().unwrap();
    assert!(why.starts_with("line 1: ") && !why.contains("encoding"), "{why}");
}

#[test]
fn a_no_break_space_in_a_label_is_a_space() {
    let read = |header: &str, labels: [&str; 2], keeps_no_break_spaces| {
        let table = format!("{header}\n2024-03-04T12:00Z,{},1\n2024-03-04T12:01Z,{},2\n", labels[0], labels[1]);
        let parsed = parse_with(table.as_bytes(), Options { keeps_no_break_spaces, ..Options::default() }).unwrap();
        Vec::from_iter(parsed.readings.iter().map(|reading| reading.0.clone()))
    };

    for odd in ["Kühl\u{A0}raum", "Kühl\u{202F}raum", "Kühl\u{2007}raum"] {
        for labels in [[odd, "Kühl raum"], ["Kühl raum", odd], [odd, odd]] {
            assert_eq!(read("time,sensor,value", labels, false), ["Kühl_raum"; 2], "{labels:?}");
        }
        assert_eq!(read("time,sensor,value", [odd, odd], true), ["Kühl_raum"; 2]);
        assert_eq!(read("time,sensor,value", [odd, "Kühl raum"], true), ["Kühl_raum", "Kühl_raum.2"]);
        assert_eq!(read("time,sensor,value", [odd, "Kühl_raum"], false), ["Kühl_raum", "Kühl_raum.2"]);
    }
}

#[test]
fn a_word_behind_one_time_spoils_only_its_row() {
    let table = "time,t\n2024-03-04 12:00 START,\n2024-03-04 12:00,4\n2024-03-04 12:01,5\n";
    let parsed = parse_table(table, Settings::default()).unwrap();
    assert_eq!((parsed.readings.len(), parsed.refused.len()), (2, 1));
}

#[test]
fn an_ambiguous_abbreviation_behind_a_time_is_read_in_the_named_zone_only() {
    for (time, zone, utc) in [
        ("01-Jan-23 12:00:00 AM CST", "America/Chicago", "01 06:00"),
        ("1/13/2023 12:00 CST", "Asia/Shanghai", "13 04:00"),
        ("2023-07-01 12:00 CST", "America/Chicago", "01 18:00"),
        ("2023-11-05 01:30 CST", "America/Chicago", "05 07:30"),
        ("2023-07-01 12:00 CST", "-06:00", "01 18:00"),
        ("2023-10-29 01:30 BST", "Europe/London", "29 00:30"),
        ("2023-07-01 12:00 IST", "Asia/Kolkata", "01 06:30"),
        ("2023-07-01 12:00 WEST", "Europe/Lisbon", "01 11:00"),
        ("2023-07-01 12:00 NPT", "Asia/Kathmandu", "01 06:15"),
    ] {
        let table = format!("when,t\n{time},4\n");
        let named = Settings { zone: Some(times::zone_named(zone).unwrap()), ..Settings::default() };
        assert_eq!(render(&parse_table(&table, named).unwrap()), [format!("t {utc} 4")], "{time}");

        let why = parse_table(&table, Settings::default()).err().unwrap();
        assert!(why.contains("--timezone") && why.contains(time.rsplit(' ').next().unwrap()), "{why}");
    }
}

#[test]
fn an_abbreviation_that_the_named_zone_uses_has_its_offset_there_and_any_other_its_usual_one() {
    for (time, zone, utc) in [
        ("2024-06-03 08:00 PST", "Asia/Manila", "03 00:00"),
        ("2024-06-03 08:00 CDT", "America/Havana", "03 12:00"),
        ("Mon Jun  3 08:00:00 AM PST 2024", "Asia/Manila", "03 00:00"),
        ("Mon  3 Jun 08:00:00 BST 2024", "Europe/London", "03 07:00"),
        ("2024-06-03 08:00 PST", "America/Los_Angeles", "03 16:00"),
        ("2024-07-03 08:00 CET", "Europe/Berlin", "03 07:00"),
        ("2024-06-03 08:00 PST", "Europe/Berlin", "03 16:00"),
        ("2024-06-03 08:00 PST", "+08:00", "03 16:00"),
        ("2024-06-03 08:00 UTC", "Asia/Manila", "03 08:00"),
        ("2024-06-03 08:00:00 -0800 PST", "Asia/Manila", "03 16:00"),
    ] {
        let expected = [format!("t {utc} 4")];
        let named = Settings { zone: Some(times::zone_named(zone).unwrap()), ..Settings::default() };
        assert_eq!(render(&parse_table(&format!("when,t\n{time},4\n"), named).unwrap()), expected, "{time}, {zone}");

        let stated = format!("Time zone,{zone}\ntime,t\n{time},4\n");
        assert_eq!(render(&parse_table(&stated, Settings::default()).unwrap()), expected, "{stated}");
    }
}

#[test]
fn the_log_of_a_shell_script_is_read_across_a_change_of_the_clocks() {
    let table = "Sun Oct 27 02:30:00 CEST 2024,4.5\nSun Oct 27 02:30:00 CET 2024,4.6\n";
    let parsed = parse_table(table, Settings::default()).unwrap();
    assert_eq!(render(&parsed), ["column2 27 00:30 4.5", "column2 27 01:30 4.6"]);
}

#[test]
fn the_advice_names_only_zones_that_use_the_abbreviation() {
    for (table, expected) in [
        ("time,t\n2024-06-03 08:00 BST,4\n", &["Europe/London"][..]),
        ("time,t\nMon Jun  3 08:00:00 CST 2024,4\n", &["America/Chicago", "Asia/Shanghai"]),
        ("Time (CST/CDT),t\n2024-06-03 08:00,4\n", &["America/Chicago"]),
        ("Time (PST/PDT),t\n2024-06-03 08:00,4\n", &["America/Los_Angeles"]),
        ("time,t\n2024-06-03 08:00 NPT,4\n", &[]),
        ("Time zone,GMT+5.5\ntime,t\n2024-06-03 08:00,4\n", &[]),
    ] {
        let why = parse_table(table, Settings::default()).err().unwrap();
        let zones: Vec<&str> =
            why.split(' ').filter(|word| TimeZone::get(word).is_ok() && word.contains('/')).collect();
        assert!(zones == expected && why.contains("--timezone"), "{why}");
    }
}

#[test]
fn a_clear_abbreviation_an_offset_or_a_stated_zone_needs_no_option() {
    for table in [
        "time,t\n2023-01-01 13:00 CDT,4\n",
        "time,t\n2023-01-01 12:00:00 -0600 CST,4\n",
        "Time zone,America/Chicago\ntime,t\n2023-01-01 12:00 CST,4\n",
    ] {
        assert_eq!(render(&parse_table(table, Settings::default()).unwrap()), ["t 01 18:00 4"], "{table}");
    }
}
