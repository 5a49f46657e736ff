//! No file that `config check` accepts aborts a gateway, whatever its durations and sizes are.
//!
//! The settings are found in the complete text of a file, so a new one is covered as soon as it has a default.

use std::net::TcpListener;
use std::path::Path;
use std::process::Stdio;

use rustix::process::Signal;
use toml::Value;

use crate::harness::{Cluster, free, signal};
use crate::poll::until_some;
use crate::single_gateway::ask;
use sensorctl_config::{NodeConfig, Overrides, SignedSpan, Span};
use sensorctl_values::rng::Rng;

/// The bounds of the settings' ranges, and the bounds of the parser. Both lists ascend.
const DURATIONS: &str = "-2562047788015215h -1d 0s 1ns 1ms 5ms 10ms 25ms 50ms 100ms 1s 10s 25s 1m 5m 10m 40m 1h 1d 365d \
                         36500d 7304484d 2562047788015215h";
const SIZES: [i64; 15] =
    [0, 1, 2, 15, 32, 64, 255, 4096, 100_000, 1 << 20, 3 << 20, 16 << 20, 64 << 20, 1 << 44, i64::MAX];

/// The files that are drawn, beside those with all settings at their lowest and highest.
const SEEDS: u64 = 8;

#[test]
#[ignore = "long"]
fn no_accepted_file_aborts_a_gateway() {
    let c = Cluster::of(1);
    // Sources and receivers connect here, and get no answer.
    let device = TcpListener::bind("127.0.0.1:0").unwrap();
    let usual = complete_file(c.home.path(), &device.local_addr().unwrap().to_string());
    let settings = Setting::all_in(&usual, &[]);
    assert!(settings.len() > 60, "{}", settings.len());

    let lowest = pushed_to_bounds(&usual, &settings, false);
    let highest = pushed_to_bounds(&usual, &settings, true);
    assert_eq!([&lowest, &highest].map(|file| file["gossip"]["redial_min"].as_str()), [Some("1ms"), Some("1h")]);

    let drawn = (0..SEEDS).map(|seed| (format!("seed {seed}"), draw(seed, &usual, &settings, [&lowest, &highest])));
    let bounds = [("lowest".to_owned(), lowest.clone()), ("highest".to_owned(), highest.clone())];
    for (name, file) in bounds.into_iter().chain(drawn) {
        // This is shown only if the test fails.
        println!("--- {name}\n{}", toml::to_string(&file).unwrap());
        run_gateway(&c, &file);
        #[cfg(feature = "lab")]
        simulated::run_cluster(&check(&file).unwrap().params);
    }
}

/// A file with a source of each kind that has a duration, and with all defaults written out.
fn complete_file(folder: &Path, device: &str) -> Value {
    let [listen, api, listener] = &free(3)[..] else { unreachable!() };
    let folder = folder.display();
    let mut opcua = String::new();
    if cfg!(feature = "opcua") {
        let read = r#"[{ node = "ns=2;s=Temp", channel = "tank" }]"#;
        opcua = format!(r#"{{ kind = "opcua", server = "opc.tcp://{device}", read = {read} }},"#);
    }

    let text = format!(
        r#"
        node = {{ listen = "{listen}", api = "{api}", data_dir = "{folder}/data" }}
        cluster.voters.main = ["gw-1"]
        hierarchy.checkpoint_interval = "10s"
        fusion.group = [{{ name = "room", channels = ["temp"], tolerate = 0, ttl = "1h" }}]
        send = [
            {{ name = "duty", webhook = "http://{device}", timeout = "5s" }},
            {{ name = "chief", webhook = "http://{device}/chief" }},
            {{ name = "watchdog", webhook = "http://{device}/alive", heartbeat = "1m" }},
        ]
        sources = [
            {{ kind = "exec", command = ["echo", "1"] }},
            {{ kind = "simulated" }},
            {{ kind = "system" }},
            {{ kind = "file", path = "{folder}/readings.ndjson" }},
            {{ kind = "hwmon", root = "{folder}" }},
            {{ kind = "w1", root = "{folder}" }},
            {{ kind = "iio", root = "{folder}" }},
            {{ kind = "http", url = "http://{device}/status" }},
            {{ kind = "scrape", url = "http://{device}/metrics", metrics = ["up"] }},
            {{ kind = "modbus", server = "{device}", read = [{{ input = 0, channel = "boiler" }}] }},
            {{ kind = "mqtt", server = "{device}", topics = ["lobby/#"], interval = "1m" }},
            {{ kind = "mqtt-listener", listen = "{listener}", interval = "1m" }},
            {opcua}
        ]

        [[alarm]]
        name = "warm"
        sensor = "temp"
        above = 5.0
        for = "1s"
        send = ["duty"]
        repeat = "4h"
        seen_for = "8h"
        escalate = ["chief"]
        escalate_after = "15m"
        "#
    );
    let config = NodeConfig::parse(&text, "node.toml", &Overrides::default()).unwrap();
    Value::Table(config.to_toml().parse().unwrap())
}

/// `None` if `config check` refuses the file.
fn check(file: &Value) -> Option<NodeConfig> {
    NodeConfig::parse(&toml::to_string(file).unwrap(), "node.toml", &Overrides::default()).ok()
}

/// A duration or a whole number in a file.
struct Setting {
    /// The keys and positions that lead to it.
    path: Vec<String>,
    /// The values to try, in ascending order.
    candidates: Vec<Value>,
}

impl Setting {
    fn all_in(value: &Value, path: &[String]) -> Vec<Self> {
        let below = |step: String, inner: &Value| Self::all_in(inner, &[path, &[step]].concat());
        let candidates = match value {
            Value::Table(table) => return table.iter().flat_map(|(key, inner)| below(key.clone(), inner)).collect(),
            Value::Array(list) => return (0..).zip(list).flat_map(|(i, inner)| below(i.to_string(), inner)).collect(),
            Value::Integer(_) => SIZES.map(Value::from).to_vec(),
            Value::String(text) if text.parse::<Span>().is_ok() => DURATIONS.split(' ').map(Value::from).collect(),
            _ => return Vec::new(),
        };
        vec![Self { path: path.to_vec(), candidates }]
    }

    fn value_in<'a>(&self, file: &'a mut Value) -> &'a mut Value {
        self.path.iter().fold(file, |outer, step| match step.parse::<usize>() {
            Ok(position) => &mut outer[position],
            Err(_) => &mut outer[step.as_str()],
        })
    }

    /// Sets the value, unless the file would then be refused.
    fn try_value(&self, file: &mut Value, value: &Value) -> bool {
        let before = std::mem::replace(self.value_in(file), value.clone());
        let is_accepted = before == *value || check(&self.without_other_sources(file)).is_some();
        if !is_accepted {
            *self.value_in(file) = before;
        }
        is_accepted
    }

    /// A file that is quicker to check. No setting limits those of a source.
    fn without_other_sources(&self, file: &Value) -> Value {
        let mut sources = Vec::new();
        if self.path[0] == "sources" {
            sources.push(file["sources"][self.path[1].parse::<usize>().unwrap()].clone());
        }

        let mut file = file.clone();
        file["sources"] = Value::Array(sources);
        file
    }
}

/// The file with each setting at its lowest or highest value.
fn pushed_to_bounds(usual: &Value, settings: &[Setting], is_highest: bool) -> Value {
    let mut file = usual.clone();

    // One setting may limit another, whichever of them comes first.
    for setting in settings.iter().chain(settings) {
        let current = magnitude(setting.value_in(&mut file));
        let mut beyond: Vec<&Value> = setting.candidates.iter().collect();
        if is_highest {
            beyond.retain(|candidate| magnitude(candidate) > current);
        } else {
            beyond.retain(|candidate| magnitude(candidate) < current);
            beyond.reverse();
        }

        // The accepted values are a range, so a binary search leaves the last of them in the file.
        let _ = beyond.partition_point(|candidate| setting.try_value(&mut file, candidate));
    }
    file
}

/// A number, or a duration in nanoseconds.
fn magnitude(value: &Value) -> i128 {
    match value.as_integer() {
        Some(number) => number.into(),
        None => value.clone().try_into::<SignedSpan>().unwrap().0.as_nanos(),
    }
}

/// An accepted file in which each setting is at one of its bounds, at some other value, or as usual.
fn draw(seed: u64, usual: &Value, settings: &[Setting], bounds: [&Value; 2]) -> Value {
    let mut rng = Rng::new(seed);
    let mut bounds = bounds.map(Value::clone);
    let mut file = usual.clone();

    let mut refused = Vec::new();
    for setting in settings {
        let [lowest, highest] = bounds.each_mut().map(|bound| setting.value_in(bound).clone());
        let choices = [lowest, highest, rng.pick(&setting.candidates).unwrap().clone()];
        let value = rng.pick(&choices).unwrap().clone();
        if !setting.try_value(&mut file, &value) {
            refused.push((setting, value));
        }
    }

    // The setting that has limited one of these may have changed since.
    for (setting, value) in refused {
        setting.try_value(&mut file, &value);
    }
    file
}

/// Runs a gateway with a reading and some requests, and stops it.
fn run_gateway(c: &Cluster, file: &Value) {
    let folder = c.home.path();
    let _ = std::fs::remove_dir_all(folder.join("data"));
    let path = folder.join("node.toml").display().to_string();
    std::fs::write(&path, toml::to_string(file).unwrap()).unwrap();
    c.ok(&["config", "check", &path]);

    let log = || std::fs::read_to_string(folder.join("log")).unwrap();
    let mut command = c.command(&["node", "--config", &path]);
    command.stdout(Stdio::null()).stderr(std::fs::File::create(folder.join("log")).unwrap());
    let mut gateway = command.spawn().unwrap();

    let api = file["node"]["api"].as_str().unwrap();
    let request = |method, path, body| ask(api, method, path, &[("Host", api)], body);
    until_some("the gateway runs", log, || {
        assert_eq!(gateway.try_wait().unwrap(), None, "{}", log());
        request("GET", "/livez", "")
    });

    // With intervals of a millisecond, a loaded machine may be too busy to answer. Only the gateway's end is checked.
    request("POST", "/v1/readings", r#"{"channel": "temp", "value": 21}"#);
    for path in ["/v1/status", "/v1/fuse", "/v1/alarms", "/v1/overview"] {
        if request("GET", path, "").is_none() {
            break;
        }
    }

    signal(gateway.id(), Signal::TERM);
    let status = gateway.wait().unwrap();
    assert!(status.success(), "{status}\n{}", log());
}

/// Long timers run out only in virtual time, and most of the protocol needs peers.
#[cfg(feature = "lab")]
mod simulated {
    use sensorctl_core::interface::params::Params;
    use sensorctl_sim::crowd::{DISK_US, Links, Places, Plan, ScaleSim};
    use sensorctl_values::reading::Reading;

    const GATEWAYS: usize = 6;
    /// A phase ends after this many events, or after this virtual time.
    const PHASE_STEPS: u64 = 1500;
    const PHASE_US: u64 = 3 * 24 * 3600 * 1_000_000;

    /// Takes two regions with these settings through a start, a split, its healing, a stop and a crash.
    pub(super) fn run_cluster(settings: &Params) {
        let links = Links { near_us: 1000, far_us: 30_000, jitter: 0.1, loss: 0.0 };
        let plan = Plan {
            nodes: GATEWAYS,
            regions: 2,
            voters: 3,
            gossip: Default::default(),
            links,
            disk_us: DISK_US,
            seed: 1,
        };
        let mut sim = ScaleSim::at_places(plan.clone(), 1000, Places::new(2, &plan));

        let settings = settings.clone();
        sim.tune(move |params| {
            let Params { node, region, addr, bootstrap, initial_voters, .. } = params.clone();
            *params = Params { node, region, addr, bootstrap, initial_voters, api: None, ..settings.clone() };
        });

        run_phase(&mut sim);
        sim.split(|gateway| gateway % 2 == 0);
        run_phase(&mut sim);
        sim.heal();
        run_phase(&mut sim);
        sim.stop(0);
        sim.kill(1);
        run_phase(&mut sim);
    }

    /// Writes a reading, and lets time pass in ever longer steps.
    fn run_phase(sim: &mut ScaleSim) {
        sim.write_at(sim.now() + 10_000, GATEWAYS - 1, Reading::new(21.0, ScaleSim::wall_at(sim.now())));

        let start = sim.now();
        let last_step = sim.steps() + PHASE_STEPS;
        let mut passed_us = 10_000;
        while sim.steps() < last_step && passed_us < PHASE_US {
            sim.run_until(start + passed_us);
            passed_us += passed_us / 8;
        }
    }
}
