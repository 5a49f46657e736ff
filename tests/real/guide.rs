//! The sources in the manual: every example runs as it is written, and must give the right value.

#![cfg_attr(not(target_os = "linux"), allow(unused, reason = "the test of sources needs /proc"))]

use std::collections::BTreeSet;
use std::fs;
use std::io::Write;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;

use sensorctl_config::SourceConfig;
use serde_json::Value;

use crate::single_gateway::SingleGateway;

const SENSORS: &str = include_str!("../../src/docs/sensors.md");

/// The part of the page that has the examples.
fn section() -> &'static str {
    SENSORS
        .split_once(
            "
## ",
        )
        .map_or(SENSORS, |(section, _)| section)
}

/// The first block of code in this language.
fn block(language: &str) -> &'static str {
    let (_, rest) = section().split_once(&format!("```{language}\n")).expect("the section has such a block");
    rest.split_once("```").expect("a block has an end").0
}

/// The code in the last column of a table's rows, one example each.
fn cells() -> impl Iterator<Item = Vec<String>> {
    let rows = section().lines().filter_map(|line| line.strip_circumfix("| ", " |"));
    rows.map(|row| {
        let row = row.replace("\\|", "\0");
        let cell = row.rsplit(" | ").next().unwrap_or_default();
        cell.split('`').skip(1).step_by(2).map(|code| code.replace('\0', "|")).collect()
    })
}

/// The settings of each example source, one string per source.
fn sources() -> Vec<String> {
    let in_cells = cells().map(|code| code.join("\n")).filter(|code| code.starts_with("kind = "));
    in_cells.chain(block("toml").split("[[sources]]\n").skip(1).map(ToOwned::to_owned)).collect()
}

fn kind(settings: &str) -> String {
    let source: SourceConfig = toml::from_str(settings).unwrap_or_else(|error| panic!("{settings}\n{error}"));
    source.kind().to_owned()
}

/// A gateway beside the files and programs that the examples name.
fn gateway(source: &str) -> SingleGateway {
    let home = tempfile::tempdir().unwrap();
    let write = |path: &str, text: &str| {
        let path = home.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(&path, text).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    };
    write("sys/class/thermal/thermal_zone0/type", "board\n");
    write("sys/class/thermal/thermal_zone0/temp", "45123\n");
    write("read-boiler", "#!/bin/sh\necho 61.5\n");
    write("recording.csv", block("csv"));
    write("readings.ndjson", "");
    write("my-program", &format!("#!/bin/sh\ncat <<'END'\n{}END\n", block("json")));
    SingleGateway::start_in(home, source)
}

/// The value and the unit of a channel, once it has a good reading.
fn reading(gateway: &SingleGateway, channel: &str) -> Option<(f64, String)> {
    let (status, body) = gateway.ask("GET", "/v1/readings", &[("Host", &gateway.api)], "");
    assert_eq!(status, 200, "{body}");
    let answer: Value = serde_json::from_str(&body).unwrap();
    let is_match = |reading: &&Value| reading["channel"] == channel && reading["quality"] == "good";
    let found = answer["readings"].as_array()?.iter().find(is_match)?;
    Some((found["value"].as_f64()?, found["unit"].as_str()?.to_owned()))
}

/// Percent of the memory that is used, as the kernel says.
fn memory_used() -> f64 {
    let text = fs::read_to_string("/proc/meminfo").unwrap();
    let size = |name: &str| {
        let line = text.lines().find_map(|line| line.strip_prefix(name)).unwrap();
        line.split_whitespace().next().unwrap().parse::<f64>().unwrap()
    };
    100.0 * (1.0 - size("MemAvailable:") / size("MemTotal:"))
}

#[test]
#[cfg(target_os = "linux")]
fn every_source_in_the_guide_reads_the_right_value() {
    let line = block("json");
    let last = block("csv").trim_end().rsplit(',').next().unwrap().parse().unwrap();
    let mut kinds = BTreeSet::new();
    for settings in sources() {
        let kind = kind(&settings);
        let root = if kind == "hwmon" { "root = \"sys\"\n" } else { "" };
        let gateway = gateway(&format!("[[sources]]\n{settings}\n{root}"));
        let right = || match kind.as_str() {
            "system" => ("memory/used", memory_used(), "%", 1.0),
            "hwmon" => ("thermal/board", 45.123, "°C", 0.0),
            "exec" => ("boiler/temp", 61.5, "°C", 0.0),
            "file" | "stdin" => ("lobby/temp", 21.5, "°C", 0.0),
            "replay" => ("cold-room/temp", last, "°C", 0.0),
            // The tolerance is the amplitude of the daily cycle plus ten sigma.
            "simulated" => ("cellar/temp", 12.0, "°C", 0.5 + 10.0 * 0.1),
            other => panic!("say here what {other} reads"),
        };
        gateway.until(&format!("{settings}\ngives {:?}", right()), || {
            match kind.as_str() {
                // A file source starts reading at the end of the file, so keep appending lines until one is read.
                "file" => append(&gateway.home.path().join("readings.ndjson"), line),
                "stdin" => gateway.send(line),
                _ => {}
            }
            let (channel, value, unit, range) = right();
            reading(&gateway, channel).filter(|(read, of)| (read - value).abs() <= range && of == unit)
        });
        kinds.insert(kind);
    }
    // The error for an unknown kind lists all known kinds.
    let known = toml::from_str::<SourceConfig>("kind = \"?\"").unwrap_err().to_string();
    // These need a device, and have their examples in the page Devices, which has tests of its own.
    let devices = ["mqtt", "mqtt-listener", "modbus", "scrape", "opcua", "http", "weather", "w1", "iio"];
    let known = known.split('`').skip(3).step_by(2).filter(|kind| !devices.contains(kind));
    let known: BTreeSet<String> = known.map(ToOwned::to_owned).collect();
    assert_eq!(kinds, known, "each kind has an example");
}

fn append(path: &Path, text: &str) {
    fs::OpenOptions::new().append(true).open(path).unwrap().write_all(text.as_bytes()).unwrap();
}

#[test]
fn every_way_to_write_in_the_guide_writes_the_right_value() {
    let commands: Vec<String> = cells().flatten().filter(|code| !code.contains(" = ")).collect();
    assert_eq!(commands.len(), 3, "{commands:?}");
    for command in commands {
        let gateway = gateway("");
        match command.strip_prefix("curl -d '") {
            Some(rest) => {
                let (body, url) = rest.split_once("' http://").unwrap();
                let path = &url[url.find('/').unwrap()..];
                // The content type that curl sends by default.
                let headers = [("Host", &gateway.api[..]), ("Content-Type", "application/x-www-form-urlencoded")];
                let (status, reply) = gateway.ask("POST", path, &headers, body);
                assert_eq!(status, 200, "{reply}");
            }
            None => {
                let program = Path::new(env!("CARGO_BIN_EXE_sensorctl")).parent().unwrap().display();
                let path = format!("{}:{program}:{}", gateway.home.path().display(), std::env::var("PATH").unwrap());
                let mut shell = Command::new("sh");
                shell.args(["-c", &command]).env("PATH", path).env("SENSORCTL_NODE", &gateway.api);
                let output = shell.env("SENSORCTL_HOME", gateway.home.path()).output().unwrap();
                assert!(output.status.success(), "{command}: {}", String::from_utf8_lossy(&output.stderr));
            }
        }
        assert_eq!(reading(&gateway, "lobby/temp"), Some((21.5, "°C".to_owned())), "{command}");
    }
}
