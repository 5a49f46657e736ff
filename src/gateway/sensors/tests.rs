use std::collections::BTreeMap;
use std::fs;
use std::io::Write as _;
use std::num::NonZeroUsize;
use std::path::{Path, PathBuf};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process, test_kill_process};

use super::*;
use crate::intake::recording::{Row, read_rows};
use sensorctl_config::Span;
use sensorctl_config::sources::{ExecSource, FileSource, HwmonSource, ReplaySource, SimulatedSource, SystemSource};
use sensorctl_formats::Readings;
use sensorctl_runtime::task;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

const NOW: Wall = Wall::from_millis(1_700_000_000_000);
const TIMEOUT: Duration = Duration::from_secs(30);

fn gateway() -> NodeId {
    NodeId::new("gw-1").unwrap()
}

/// Collects readings of a source until `enough` returns true.
async fn collect(
    config: SourceConfig,
    enough: impl Fn(&[(Channel, Reading)]) -> bool,
) -> (Readings, Vec<SourceStatus>) {
    let (out, mut sensed) = mpsc::channel(16);
    let sources = start(&[config], &gateway(), Clock::default(), &out);
    let mut all = Vec::new();
    let read = async {
        while !enough(&all) {
            all.extend(sensed.recv().await.expect("the source runs").readings);
        }
    };
    tokio::time::timeout(TIMEOUT, read).await.expect("it reads in time");
    let status = sources.status();
    (all, status)
}

#[tokio::test]
async fn this_machine_is_read() {
    let config = SourceConfig::System(SystemSource { interval: Span::millis(10), ..Default::default() });
    let (readings, status) = collect(config, |all| all.len() >= 4).await;
    let memory = readings.iter().find(|(channel, _)| channel.as_str() == "memory/used").unwrap();
    assert_eq!(memory.1.unit.as_deref(), Some("%"));
    assert!(memory.1.value.is_some_and(|used| used > 0.0 && used <= 100.0));
    assert!(status[0].ok && status[0].readings >= 4);
}

#[test]
fn a_simulated_sensor_is_the_same_for_the_same_seed_and_shows_its_faults() {
    let config =
        SimulatedSource { seed: Some(7), dropout_rate: 0.2, spike_rate: 0.1, spike: 100.0, ..Default::default() };
    let series = |config: &SimulatedSource| {
        let mut sensor = simulated::Simulated::new(config.clone(), &gateway(), NOW);
        let at = |i: u64| NOW + Duration::from_secs(i);
        (0..2000).map(|i| sensor.read(at(i)).and_then(|reading| reading.value)).collect::<Vec<_>>()
    };
    let first = series(&config);
    assert_eq!(first, series(&config));
    let missing = first.iter().filter(|value| value.is_none()).count();
    assert!((300..500).contains(&missing), "{missing} of 2000 dropped out at a rate of 0.2");
    let spikes = first.iter().flatten().filter(|value| **value > 80.0).count();
    assert!((100..220).contains(&spikes), "{spikes} of 2000 are spikes at a rate of 0.1 and 0.8 seen");
    let stuck = series(&SimulatedSource { stuck_rate: 1.0, dropout_rate: 0.0, spike_rate: 0.0, ..config });
    assert!(stuck[1..60].iter().all(|value| *value == stuck[0]), "it sticks for a minute");
}

#[test]
fn a_sysfs_tree_is_read_in_the_units_of_the_kernel() {
    let dir = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = dir.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    write("class/thermal/thermal_zone0/type", "x86_pkg_temp\n");
    write("class/thermal/thermal_zone0/temp", "45123\n");
    write("class/hwmon/hwmon0/name", "nct6775\n");
    write("class/hwmon/hwmon0/temp1_input", "38000\n");
    write("class/hwmon/hwmon0/temp1_label", "CPU Temp\n");
    write("class/hwmon/hwmon0/fan2_input", "1200\n");
    write("class/hwmon/hwmon0/in0_input", "broken\n");
    write("class/hwmon/hwmon0/temp1_max", "90000\n");
    write("class/hwmon/hwmon1/name", "nct6775\n");
    write("class/hwmon/hwmon1/temp1_input", "39000\n");
    write("class/hwmon/hwmon1/temp1_label", "CPU Temp\n");

    let readings: BTreeMap<String, Reading> = hwmon::read_tree(dir.path(), NOW)
        .into_iter()
        .map(|(channel, reading)| (channel.to_string(), reading))
        .collect();

    let value = |name: &str| readings[name].value;
    assert_eq!(value("thermal/x86_pkg_temp"), Some(45.123));
    assert_eq!(value("hwmon/nct6775/CPU_Temp"), Some(38.0));
    assert_eq!(value("hwmon/nct6775/CPU_Temp.2"), Some(39.0));
    assert_eq!(value("hwmon/nct6775/fan2"), Some(1200.0));
    assert_eq!(readings["hwmon/nct6775/in0"].quality, Quality::Bad);
    assert_eq!(readings.len(), 5);
}

#[test]
fn a_sensor_that_the_kernel_does_not_trust_is_bad_and_all_kinds_are_read() {
    let dir = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = dir.path().join("class/hwmon/hwmon3").join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    };
    write("name", "old\n");
    write("device/temp1_input", "-128000\n");
    write("device/temp1_fault", "1\n");
    write("device/fan1_input", "0\n");
    write("device/fan1_enable", "0\n");
    write("device/energy1_input", "2500000\n");
    write("device/power1_average", "1500000\n");
    let readings = hwmon::read_tree(dir.path(), NOW);
    let values: Vec<_> = readings.iter().map(|(channel, reading)| (channel.as_str(), reading.value)).collect();
    let expected = [("hwmon/old/energy1", Some(2.5)), ("hwmon/old/power1", Some(1.5)), ("hwmon/old/temp1", None)];
    assert_eq!(values, expected);
    assert!(readings[2].1.note.as_ref().unwrap().contains("temp1_fault"));
}

#[tokio::test]
async fn a_driver_that_does_not_answer_silences_no_other_and_its_sensor_is_bad() {
    let dir = tempfile::tempdir().unwrap();
    let (zone, chip) = (dir.path().join("class/thermal/thermal_zone0"), dir.path().join("class/hwmon/hwmon0"));
    fs::create_dir_all(&zone).unwrap();
    fs::create_dir_all(&chip).unwrap();
    fs::write(zone.join("temp"), "45000").unwrap();
    fs::write(chip.join("temp1_input"), "30000").unwrap();

    let root = dir.path().display().to_string();
    let config = SourceConfig::Hwmon(HwmonSource { root, interval: Span::millis(5), ..Default::default() });
    let (out, mut sensed) = mpsc::channel(16);
    let sources = start(&[config], &gateway(), Clock::default(), &out);
    assert_eq!(sensed.recv().await.unwrap().readings.len(), 2);

    // Opening a pipe without a writer blocks.
    let pipe = dir.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    fs::rename(&pipe, chip.join("temp1_input")).unwrap();
    fs::write(zone.join("temp"), "91000").unwrap();

    let seen = async {
        loop {
            let readings = sensed.recv().await.unwrap().readings;
            let value = |name: &str| readings.iter().find(|(channel, _)| channel.as_str().starts_with(name));
            if let Some((_, chip)) = value("hwmon")
                && !chip.quality.is_good()
            {
                break (chip.note.clone().unwrap(), value("thermal").unwrap().1.value);
            }
        }
    };
    let (note, other) = tokio::time::timeout(TIMEOUT, seen).await.unwrap();
    assert!(note.contains("hwmon0 does not answer") && other == Some(91.0), "{note} {other:?}");
    assert!(!sources.status()[0].ok);

    drop(sources);
    // Unblocks the waiting thread.
    fs::write(chip.join("temp1_input"), "30000").unwrap();
}

#[tokio::test]
async fn a_machine_without_sensors_says_so_and_goes_on() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().display().to_string();
    let config = SourceConfig::Hwmon(HwmonSource { root, interval: Span::millis(5), ..Default::default() });
    let (readings, status) = collect(config, |all| all.len() >= 2).await;
    assert_eq!(readings[0].1.quality, Quality::Bad);
    assert!(status[0].error.as_ref().unwrap().contains("show no sensor"));
    assert!(status[0].failures >= 2, "it tries again");
}

fn exec(command: &[&str]) -> ExecSource {
    ExecSource {
        command: command.iter().map(|word| (*word).to_owned()).collect(),
        interval: Span::millis(10),
        timeout: Span::millis(200),
        unit: Some("V".into()),
        ..Default::default()
    }
}

#[tokio::test]
async fn a_command_gives_one_number_in_the_unit_that_is_wanted() {
    let text = ["printf", "0.20 1.5 1/80"];
    let second = ExecSource { field: NonZeroUsize::new(2), ..exec(&text) };
    let without = ExecSource { unit: None, ..exec(&["echo", "42.8'C"]) };
    for (config, value, unit) in [
        (exec(&["echo", "12.5"]), 12.5, "V"),
        (exec(&["echo", "\u{FEFF}12.5"]), 12.5, "V"),
        (exec(&["echo", "1500 mV"]), 1.5, "V"),
        (second, 1.5, "V"),
        (without, 42.8, "°C"),
    ] {
        let (readings, status) = collect(SourceConfig::Exec(config), |all| !all.is_empty()).await;
        assert_eq!((readings[0].1.value, readings[0].1.unit.as_deref()), (Some(value), Some(unit)));
        assert!(status[0].ok);
    }
}

#[tokio::test]
async fn a_command_that_hangs_or_fails_is_a_bad_reading() {
    for (command, why) in [
        (&["sleep", "1000"][..], "took longer than 200 ms"),
        (&["false"], "ended with exit status: 1"),
        (&["sh", "-c", "echo no device at 0x76 >&2; exit 3"], "ended with exit status: 3: no device at 0x76"),
        (&["no-such-program-here"], "cannot be started"),
        (&["echo", "warm"], "it printed \"warm\": it is not a number"),
        (&["echo", "0.20 0.18"], "more than a number and its unit; `field` chooses one"),
        (&["echo", "21 °C"], "it printed \"21 °C\": °C does not convert to V"),
        (&["echo", "21,5"], "it printed \"21,5\", which may be two numbers or one: print decimals with a point"),
        (&["echo", "N/A"], "it printed \"N/A\", and no value"),
    ] {
        let (readings, status) = collect(SourceConfig::Exec(exec(command)), |all| !all.is_empty()).await;
        assert_eq!(readings[0].1.quality, Quality::Bad);
        assert!(
            readings[0].1.retry_s.is_some() && readings[0].1.note == status[0].error,
            "alarms wait for the next poll"
        );
        assert!(status[0].error.as_ref().unwrap().contains(why), "{:?}", status[0].error);
    }
}

#[tokio::test]
async fn json_of_a_command_names_its_channels_and_invalid_readings_are_skipped() {
    let (a, b, c) =
        (r#"{"channel":"a","value":1}"#, r#"{"channel":"b b"}"#, r#"{"channel":"c","value":2,"sigma":0.5}"#);
    for output in [format!("{a}\n{b}\n{c}"), format!("[{a},{b},{c}]"), format!("{a}{b}\n{}", c.replace(',', ",\n  "))] {
        let (readings, status) = collect(SourceConfig::Exec(exec(&["echo", &output])), |all| !all.is_empty()).await;
        assert_eq!(readings.iter().map(|(channel, _)| channel.as_str()).collect::<Vec<_>>(), ["a", "c"]);
        assert_eq!(readings[1].1.sigma, Some(0.5));
        assert_eq!((status[0].ok, &status[0].channels[..]), (false, &["a".to_owned(), "c".to_owned()][..]));
        assert!(status[0].error.as_ref().unwrap().contains("contains ' '"));
    }
}

#[tokio::test]
async fn child_processes_of_a_command_are_killed_without_waiting() {
    let background = ExecSource { timeout: Span::secs(20), ..exec(&["sh", "-c", "sleep 1000 & echo $!"]) };
    let (readings, _) = collect(SourceConfig::Exec(background), |all| !all.is_empty()).await;
    let left = readings[0].1.value.expect("it does not wait for the process in the background") as i32;
    kill_process(Pid::from_raw(left).unwrap(), Signal::KILL).unwrap();

    let dir = tempfile::tempdir().unwrap();
    let pid = dir.path().join("pid");
    let script = format!("sleep 1000 & echo $! > {}; wait", pid.display());
    let (readings, _) = collect(SourceConfig::Exec(exec(&["sh", "-c", &script])), |all| !all.is_empty()).await;
    assert!(readings[0].1.note.as_ref().unwrap().contains("took longer"));
    let started: i32 = fs::read_to_string(&pid).unwrap().trim().parse().unwrap();
    let has_ended = || test_kill_process(Pid::from_raw(started).unwrap()).is_err() || is_zombie(started);
    crate::test_poll::until(async || has_ended().then_some(())).await;
}

/// Whether a process has exited and has not been reaped.
fn is_zombie(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| stat.contains(") Z "))
}

#[tokio::test]
async fn the_lines_of_one_device_are_one_sensor_only_within_a_channel() {
    let lines =
        ["fleisch", "käse", "käse"].map(|name| format!(r#"{{"channel":"{name}","value":1,"device":"logger-7"}}"#));
    let lines = lines.join("\n") + "\n";

    let (out, mut sensed) = mpsc::channel(16);
    super::stdin::read_lines(lines.as_bytes(), &Feed::new("stdin", "stdin", Clock::default(), out)).await;
    let of_stdin = sensed.recv().await.unwrap().readings;
    let (of_command, _) = collect(SourceConfig::Exec(exec(&["printf", "%s", &lines])), |all| all.len() >= 3).await;

    for readings in [of_stdin, of_command] {
        let [meat, cheese, again] = [0, 1, 2].map(|index| readings[index].1.device.clone().unwrap());
        assert!(meat != cheese && cheese == again, "{readings:?}");
    }
}

#[tokio::test]
async fn invalid_lines_are_refused_individually() {
    let (out, mut sensed) = mpsc::channel(16);
    let feed = Feed::new("stdin", "stdin", Clock::default(), out);
    let input = b"{\"channel\":\"a\",\"value\":1}\nnonsense\n\n{\"channel\":\"b\",\"value\":2}\n";
    super::stdin::read_lines(&input[..], &feed).await;
    let readings = sensed.recv().await.unwrap().readings;
    assert_eq!(readings.iter().map(|(channel, _)| channel.as_str()).collect::<Vec<_>>(), ["a", "b"]);
    assert_eq!((feed.status().readings, feed.status().failures), (2, 1));
}

#[tokio::test]
async fn a_file_is_followed_while_it_grows_and_when_another_takes_its_place() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("lines");
    fs::write(&path, "{\"channel\":\"a\",\"value\":1}\n{\"channel\":\"b\"").unwrap();
    let config = FileSource {
        path: path.display().to_string(),
        from_start: true,
        interval: Span::millis(5),
        ..Default::default()
    };
    let (out, mut sensed) = mpsc::channel(16);
    let _sources = start(&[SourceConfig::File(config)], &gateway(), Clock::default(), &out);
    let mut next = async || {
        let next = tokio::time::timeout(TIMEOUT, sensed.recv()).await.unwrap().unwrap().readings;
        (next[0].0.to_string(), next[0].1.value)
    };
    assert_eq!(next().await, ("a".to_owned(), Some(1.0)));
    let mut file = fs::OpenOptions::new().append(true).open(&path).unwrap();
    file.write_all(b",\"value\":2}\n{\"chan").unwrap();
    assert_eq!(next().await, ("b".to_owned(), Some(2.0)));
    // Another file of the same length takes its place.
    let length = fs::metadata(&path).unwrap().len() as usize;
    let line = b"{\"channel\":\"c\",\"value\":3}\n";
    let other = dir.path().join("other");
    fs::write(&other, [&line[..], &vec![b' '; length - line.len()]].concat()).unwrap();
    fs::rename(&other, &path).unwrap();
    assert_eq!(next().await, ("c".to_owned(), Some(3.0)));
}

#[tokio::test]
async fn a_file_that_holds_the_latest_reading_is_read_each_time_it_is_written() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("latest");
    // The line has no terminator, and each rewrite has the same length.
    fs::write(&path, "{\"channel\":\"a\",\"value\":1}").unwrap();
    let config = FileSource {
        path: path.display().to_string(),
        from_start: true,
        interval: Span::millis(5),
        ..Default::default()
    };
    let (out, mut sensed) = mpsc::channel(16);
    let _sources = start(&[SourceConfig::File(config)], &gateway(), Clock::default(), &out);
    for value in 1..4 {
        let next = tokio::time::timeout(TIMEOUT, sensed.recv()).await.unwrap().unwrap().readings;
        assert_eq!(next[0].1.value, Some(f64::from(value)));
        let text = format!("{{\"channel\":\"a\",\"value\":{}}}", value + 1);
        let before = fs::metadata(&path).unwrap().modified().unwrap();
        // Write in one call, so that no partial line is read. Repeat until the modification time changes, since its
        // resolution may be coarse.
        while fs::metadata(&path).unwrap().modified().unwrap() == before {
            fs::OpenOptions::new().write(true).open(&path).unwrap().write_all(text.as_bytes()).unwrap();
        }
    }
}

#[tokio::test]
async fn a_named_pipe_is_read_across_writers() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("pipe");
    assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
    let config = FileSource { path: path.display().to_string(), interval: Span::millis(5), ..Default::default() };
    let (out, mut sensed) = mpsc::channel(16);
    let _sources = start(&[SourceConfig::File(config)], &gateway(), Clock::default(), &out);
    for line in ["{\"channel\":\"a\",\"value\":1}\n", "{\"channel\":\"b\",\"value\":2}"] {
        let (path, line) = (path.clone(), line.to_owned());
        // The write blocks until the source has opened the pipe.
        task::spawn_blocking(move || fs::write(path, line).unwrap()).await.unwrap();
        let next = tokio::time::timeout(TIMEOUT, sensed.recv()).await.unwrap().unwrap().readings;
        assert!(next[0].1.value.is_some(), "{next:?}");
    }
}

fn rows(path: &Path, config: &ReplaySource) -> (Vec<Row>, Vec<String>) {
    let (mut good, mut bad) = (Vec::new(), Vec::new());
    read_rows(path, config, |row| {
        match row {
            Ok(row) => good.push(row),
            Err(why) => bad.push(why),
        }
        good.len() < 1000
    })
    .unwrap();
    (good, bad)
}

const RECORDING: &str = "timestamp,node,sensor,value\n2004-03-04T00:00:00.154Z,mote-43,temperature,19.5\n\
    noon,mote-43,temperature,1\n2004-03-04T00:00:01Z,mote-44,temperature,20\n2004-03-04T00:00:02Z,mote-43,humidity,NaN\n";

#[test]
fn a_recording_is_mapped_to_channels_and_its_bad_rows_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let plain = dir.path().join("r.csv");
    fs::write(&plain, RECORDING).unwrap();
    let packed = dir.path().join("r.csv.gz");
    let mut gzip = flate2::write::GzEncoder::new(fs::File::create(&packed).unwrap(), flate2::Compression::fast());
    gzip.write_all(RECORDING.as_bytes()).unwrap();
    gzip.finish().unwrap();
    let units = BTreeMap::from([("temperature".to_owned(), "°C".to_owned())]);
    let all = ReplaySource { units, ..Default::default() };
    let (good, bad) = rows(&plain, &all);
    assert_eq!(
        good.iter().map(|row| row.channel.as_str()).collect::<Vec<_>>(),
        ["mote-43/temperature", "mote-44/temperature", "mote-43/humidity"]
    );
    assert_eq!(good[0].reading.unit.as_deref(), Some("°C"));
    assert_eq!(
        (good[2].reading.value, good[2].reading.quality),
        (None, Quality::Bad),
        "NaN says that there is no value"
    );
    assert!(bad[0].starts_with("line 3: timestamp \"noon\"") && bad.len() == 1, "{bad:?}");
    assert_eq!(rows(&packed, &all).0, good);
    let one = ReplaySource { nodes: BTreeMap::from([("mote-44".to_owned(), "lab".to_owned())]), ..all };
    assert_eq!(rows(&plain, &one).0.iter().map(|row| row.channel.as_str()).collect::<Vec<_>>(), ["lab/temperature"]);
}

#[tokio::test]
async fn a_recording_with_a_torn_end_is_played_once_and_takes_no_memory() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.csv");
    fs::write(&path, [RECORDING.as_bytes(), &vec![0; 1024 * 1024]].concat()).unwrap();
    let config = ReplaySource { path: path.display().to_string(), speed: 0.0, ..Default::default() };
    let (out, mut sensed) = mpsc::channel(16);
    let sources = start(&[SourceConfig::Replay(config)], &gateway(), Clock::default(), &out);
    let mut readings = Readings::new();
    let play = async {
        while !sources.tasks[0].is_finished() {
            tokio::select! {
                Some(next) = sensed.recv() => readings.extend(next.readings),
                () = tokio::time::sleep(Duration::from_millis(5)) => {}
            }
        }
    };
    tokio::time::timeout(TIMEOUT, play).await.expect("it ends");
    while let Ok(next) = sensed.try_recv() {
        readings.extend(next.readings);
    }
    let qualities: Vec<Quality> = readings.iter().map(|(_, reading)| reading.quality).collect();
    assert_eq!(
        qualities,
        [Quality::Good, Quality::Good, Quality::Bad, Quality::Bad, Quality::Bad, Quality::Bad],
        "one had no value, and all three channels say that the recording broke"
    );
    let error = sources.status()[0].error.clone().unwrap();
    assert!(error.contains("line 6: a line has more than 65536 bytes"), "{error}");
}

#[test]
fn a_recording_is_read_as_spreadsheets_and_loggers_write_it() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.csv");
    let read = |text: &[u8]| {
        fs::write(&path, text).unwrap();
        let (good, bad) = rows(&path, &ReplaySource::default());
        let value = |row: Row| (row.recorded_ms, row.channel.to_string(), row.reading.value.unwrap());
        (good.into_iter().map(value).collect::<Vec<_>>(), bad)
    };
    let row = |name: &str, value: f64| (1_709_510_400_000, name.to_owned(), value);

    for text in [
        "timestamp,node,sensor,value\n2024-03-04T00:00:00Z,a,temp,19.5\n",
        "\u{FEFF}sep=;\r\nTimestamp;Node;Sensor;Value\r\n2024-03-04 00:00:00;a;temp;19,5\r\n",
        "Greenhouse\t\t\t\n\nvalue\tsensor\tnode\ttimestamp\n19.5\ttemp\ta\t2024-03-04 00:00:00 UTC\tremark\n",
        "timestamp,node,sensor,value\r1709510400,a,temp,19.5\r",
        "timestamp,node,sensor,value\n2024/03/04 00:00:00,a\0\0,temp,19.5\n",
        "timestamp,node,sensor,value,unit\n1709510400000,a,temp,19.5\n,,,\n",
    ] {
        assert_eq!(read(text.as_bytes()), (vec![row("a/temp", 19.5)], Vec::new()), "{text}");
    }

    let (good, bad) = read(
        b"timestamp,node,sensor,value\n1709510400,a,temp,1\n1709510400,,temp,2\n\n1709510400,a,temp,1,5\n\
        1709510400,a,temp,\"1,234\"\n",
    );
    assert_eq!(good, [row("a/temp", 1.0)]);
    assert_eq!((bad.len(), &bad[0][..]), (3, "line 3: its node is empty"));
    assert!(bad[1].starts_with("line 5: value 1 may be 1.5"), "{bad:?}");
    assert!(bad[2].starts_with("line 6: value \"1,234\": 1,234 may mean 1.234 or 1234"), "{bad:?}");

    // A row's line number counts blank lines and lines inside quotes, with any line ending.
    for end in ["\n", "\r\n"] {
        let lines = ["timestamp,node,sensor,value,note", "", "1,a,temp,1,\"x", "y\"", "1,,temp,1", "", "1,,temp,1"];
        let expected_errors = ["line 5: its node is empty", "line 7: its node is empty"];
        assert_eq!(read(lines.join(end).as_bytes()).1, expected_errors);
        assert_eq!(read((lines.join(end) + end).as_bytes()).1, expected_errors);
    }

    let names = "timestamp,node,sensor,value\n1709510400,Büro,温度,1\n1709510400,Büro,湿度,2\n".as_bytes();
    assert_eq!(read(names).0, [row("Büro/温度", 1.0), row("Büro/湿度", 2.0)]);
    // An ü may be decomposed into a u and a combining diaeresis.
    let names = "timestamp,node,sensor,value\n1709510400,B\u{fc}ro,t,1\n1709510400,Bu\u{308}ro,t,2\n";
    assert_eq!(read(names.as_bytes()).0, [row("Büro/t", 1.0), row("Büro/t", 2.0)]);
    for key in ["B\u{fc}ro", "Bu\u{308}ro"] {
        let nodes = BTreeMap::from([(key.to_owned(), "office".to_owned())]);
        let (good, _) = rows(&path, &ReplaySource { nodes, ..Default::default() });
        assert_eq!(good.iter().map(|row| row.channel.as_str()).collect::<Vec<_>>(), ["office/t", "office/t"]);
    }

    for time in ["04/03/2024 00:00:00", "20240304000000"] {
        let (good, bad) = read(format!("timestamp,node,sensor,value\n{time},a,t,1\n").as_bytes());
        let why = format!("line 2: timestamp {time:?} is not a date and time: write 2026-01-09 06:05:00");
        assert_eq!((good, bad), (Vec::new(), vec![why]));
    }

    fs::write(&path, "timestamp,node,sensor,value\n1,mote-1,t,1\n1,mote-2,t,1\n").unwrap();
    let nodes = BTreeMap::from([("mote-01".to_owned(), "lab".to_owned())]);
    let error = read_rows(&path, &ReplaySource { nodes, ..Default::default() }, |_| true).unwrap_err();
    assert_eq!(error, "no row matches mote-01, listed in `nodes`; the recording has mote-1, mote-2");

    for (text, why) in [
        (
            &b"TOA5,CR1000\nTIMESTAMP,RECORD,AirTC\n"[..],
            "no row names the columns timestamp,node,sensor,value; the first is \"TOA5",
        ),
        (b"timestamp,node,sensor,value\n", "it has a header and no rows"),
        (b"PK\x03\x04", "it is a zip file"),
    ] {
        fs::write(&path, text).unwrap();
        let error = read_rows(&path, &ReplaySource::default(), |_| true).unwrap_err();
        assert!(error.starts_with(why), "{error}");
    }
}

#[tokio::test]
async fn a_recording_is_played_in_order_of_time_and_leaves_out_long_gaps() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("r.csv");
    fs::write(
        &path,
        "timestamp,node,sensor,value\n2024-03-04T00:00:01Z,a,t,3\n1970-01-01T00:00:01Z,a,t,1\n2024-03-04,a,t,2\n",
    )
    .unwrap();
    let config = ReplaySource { path: path.display().to_string(), speed: 100.0, ..Default::default() };
    let (readings, _) = collect(SourceConfig::Replay(config), |all| all.len() >= 3).await;
    assert_eq!(readings.iter().map(|(_, reading)| reading.value.unwrap()).collect::<Vec<_>>(), [1.0, 2.0, 3.0]);
}

#[tokio::test]
async fn a_recording_that_is_not_there_is_an_error_in_status() {
    let config = SourceConfig::Replay(ReplaySource { path: "no/such/file.csv".into(), ..Default::default() });
    let (_, status) = collect(config, |all| !all.is_empty()).await;
    assert!(
        status[0].error.as_ref().unwrap().starts_with("there is no recording no/such/file.csv; SENSORCTL_DATA may")
    );
}

#[test]
#[ignore = "reads the Intel Lab Data in the folder that SENSORCTL_DATA names"]
fn opt_in_a_real_recording_is_read() {
    let folder = PathBuf::from(std::env::var_os("SENSORCTL_DATA").expect("SENSORCTL_DATA names a folder"));
    let path = folder.join("intel-lab-2004-03-04-05.csv.gz");
    let (good, bad) = rows(&path, &ReplaySource::default());
    assert_eq!((good.len(), bad.len()), (1000, 0));
    assert_eq!(good[0].channel.as_str(), "mote-43/temperature");
    assert!(good.windows(2).all(|pair| pair[0].recorded_ms <= pair[1].recorded_ms), "in order of time");
}

#[tokio::test]
async fn only_the_first_failed_poll_in_a_row_names_its_retry() {
    for (is_polled, retry_s) in [(true, Some(60)), (false, None)] {
        let (out, _sensed) = tokio::sync::mpsc::channel(16);
        let feed =
            Feed::new("kühl", "exec", Clock::default(), out).with_interval(Some(Duration::from_secs(60)), is_polled);
        for _ in 0..2 {
            feed.fail("temp", "no answer").await;
            assert_eq!(feed.status().retry_s, retry_s);
            feed.fail("temp", "no answer").await;
            assert_eq!(feed.status().retry_s, None);
            feed.send(vec![("temp".parse().unwrap(), sensorctl_values::reading::Reading::new(4.0, feed.now()))]).await;
        }
    }
}
