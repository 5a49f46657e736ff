//! The README and then the tutorial, in order, in one home directory and on the default ports.

use std::io::Read as _;
use std::process::{Command, Stdio};
use std::sync::Mutex;

use rustix::process::Signal;

use crate::alarms::webhook;
use crate::closed::Machine;
use crate::devices::broker;
use crate::harness::{Cluster, signal};
use crate::readme::{README, has_the_lines_of, output_of, prints_the_lines_of, wording};
use crate::restarts::Running;

const TUTORIAL: &str = include_str!("../../src/docs/tutorial.md");
const WATCH_IT_WORK: &str = include_str!("../../src/docs/watch.md");
/// Set for the copy of this test that runs in a network namespace.
pub(crate) const ISOLATED: &str = "WALKTHROUGH_ISOLATED";
/// Without network namespaces, the tests take turns on the default ports.
static DEFAULT_PORTS: Mutex<()> = Mutex::new(());

#[test]
#[ignore = "long"]
fn the_readme_and_then_the_tutorial_work_as_printed() {
    if run_isolated("the_readme_and_then_the_tutorial_work_as_printed") {
        return;
    }
    let _ports = DEFAULT_PORTS.lock();
    let c = Cluster::at(tempfile::tempdir().unwrap(), Vec::new(), Vec::new());
    let second = Machine::new();
    let settings = || {
        [&["rules", "show"][..], &["config", "show", "--running"]]
            .map(|command| c.ok(&[command, &["--context", "greenhouse"]].concat()))
    };

    follow_the_readme(&c, &second, Measurements::Shortened);
    let before = settings();
    follow_the_tutorial(&c);

    assert_eq!(settings(), before, "the tutorial leaves the real cluster alone");
    c.ok(&["wait", "healthy", "--context", "greenhouse"]);
}

#[test]
#[ignore = "long"]
fn the_readme_works_with_its_measurements_in_full() {
    if run_isolated("the_readme_works_with_its_measurements_in_full") {
        return;
    }
    let _ports = DEFAULT_PORTS.lock();
    let c = Cluster::at(tempfile::tempdir().unwrap(), Vec::new(), Vec::new());

    follow_the_readme(&c, &Machine::new(), Measurements::AsPrinted);
}

#[test]
#[ignore = "long"]
fn the_page_on_watching_the_protocol_works_as_printed() {
    if run_isolated("the_page_on_watching_the_protocol_works_as_printed") {
        return;
    }
    let _ports = DEFAULT_PORTS.lock();
    let c = Cluster::at(tempfile::tempdir().unwrap(), Vec::new(), Vec::new());

    let mut door = None;
    for line in WATCH_IT_WORK.lines().filter_map(|line| line.strip_prefix("sensorctl ")) {
        let (command, remark) = line.split_once('#').unwrap_or((line, ""));
        let arguments: Vec<&str> = command.split_whitespace().collect();
        if remark.trim() == "fails" {
            c.fails(4, &arguments);
        } else if let Some(value) = remark.trim().strip_prefix("shows ") {
            assert_eq!(c.json(&arguments)["readings"][0]["value"].as_f64(), value.parse().ok(), "{line}");
        } else {
            c.ok(&arguments);
        }

        if command.starts_with("cluster start") {
            for monitor in ["monitor", "monitor --type 'ELECTION_*'"] {
                let words = quoted(WATCH_IT_WORK, monitor).into_iter().map(|word| word.trim_matches('\''));
                c.ok(&words.chain(["--for", "1s"]).collect::<Vec<_>>());
            }
        }
        if command.starts_with("cluster start --flat") {
            door = Some(Running::start(&c, &quoted(WATCH_IT_WORK, "monitor door")));
        }
        if command.starts_with("cluster heal")
            && let Some(mut monitor) = door.take()
        {
            let replacement = "gw-2: gw-1:door = 3 replaces door = 1";
            assert!(WATCH_IT_WORK.contains(replacement));
            monitor.lines_until("the partition has healed");
            monitor.lines_until(replacement);
        }
    }
}

/// How the README's benchmark and load are run.
enum Measurements {
    AsPrinted,
    Shortened,
}

impl Measurements {
    fn command<'a>(&self, printed: &[&'a str], shortening: &[&'a str]) -> Vec<&'a str> {
        match self {
            Self::AsPrinted => printed.to_vec(),
            Self::Shortened => [printed, shortening].concat(),
        }
    }
}

/// Runs a test again in a network of its own. False if this is that run, or if the system allows no namespaces.
pub(crate) fn run_isolated(test: &str) -> bool {
    let isolated = || {
        let mut command = Command::new("unshare");
        let setup = "ip link set lo up && ip address add 10.0.0.1/32 dev lo && exec \"$@\"";
        command.args(["--map-root-user", "--net", "sh", "-c", setup, "-"]).env(ISOLATED, "1");
        command
    };
    if std::env::var_os(ISOLATED).is_some() || !isolated().arg("true").output().is_ok_and(|it| it.status.success()) {
        return false;
    }

    let output = isolated().arg(std::env::current_exe().unwrap()).args(["--include-ignored", test]).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && printed.contains("1 passed"), "{printed}");
    true
}

/// The arguments of each command in the README's code blocks.
fn readme_commands() -> Vec<Vec<&'static str>> {
    let mut commands = Vec::new();
    for line in README.lines() {
        let Some((_, command)) = line.split_once("$ ").or(line.split_once("cargo run -- ")) else { continue };
        let words = command.split_whitespace().skip_while(|word| *word == "sensorctl").take_while(|word| *word != "#");
        commands.push(words.map(|word| word.trim_matches('\'')).collect());
    }
    commands
}

fn follow_the_readme(c: &Cluster, second: &Machine, measurements: Measurements) {
    let commands = readme_commands();
    let [demo, first_status, start_regions, first_bench, later @ ..] = &commands[..] else { panic!("{commands:#?}") };
    let [export, use_demo, status, fuse, alarms, use_regions, regions, get, bench, load, real_machines @ ..] = later
    else {
        panic!("other steps: {later:#?}")
    };
    // `cargo run` builds into this folder, and the tests run the program from there.
    assert_eq!(export, &["export", r#"PATH="$PWD/target/debug:$PATH""#]);

    let mut terminal = c.command(demo).stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut greeting = [0; "cluster demo is healthy".len()];
    terminal.stdout.as_mut().unwrap().read_exact(&mut greeting).unwrap();
    c.until("the demo is healthy", || c.run(first_status).status.success().then_some(()));
    c.ok(start_regions);
    if cfg!(feature = "lab") {
        c.ok(&measurements.command(first_bench, &["--writes", "20", "--repetitions", "1"]));
    }

    c.ok(use_demo);
    c.until("the demo is still healthy", || c.run(status).status.success().then_some(()));
    c.ok(&quoted(README, "cluster kill gw-1"));
    c.ok(&quoted(README, "cluster restart gw-1"));
    c.until("the roof's sensor is rejected", || {
        String::from_utf8_lossy(&c.run(fuse).stdout).contains("gw-3:greenhouse/roof/temp").then_some(())
    });
    add_the_real_sensor(c, alarms);
    signal(terminal.id(), Signal::INT);
    assert!(terminal.wait().unwrap().success());

    c.ok(use_regions);
    let expected = wording(output_of("regions"));
    c.until(&format!("`regions` prints {expected:#?}"), || (wording(&c.ok(regions)) == expected).then_some(()));
    c.until("a global checkpoint has a reading of each region", || {
        let table = String::from_utf8(c.run(get).stdout).unwrap();
        ["gw-1", "gw-4", "gw-7"].iter().all(|node| table.contains(node)).then_some(())
    });
    prints_the_lines_of("get --at", c, get);
    c.ok(&quoted(README, "token admin"));

    if cfg!(feature = "lab") {
        let bench = measurements.command(bench, &["--rate", "10", "--writes", "20", "--repetitions", "1"]);
        prints_the_lines_of("bench convergence", c, &bench);

        let load = measurements.command(load, &["--duration", "1s"]);
        // While other tests keep the machine busy, a run rightly misses its rate or its thresholds.
        let output = c.until("the load test passes", || Some(c.run(&load)).filter(|output| output.status.success()));
        has_the_lines_of("load", output);
    }
    c.ok(&quoted(README, "cluster stop"));

    #[cfg(target_os = "linux")]
    crate::setup::follow_the_readme(real_machines);

    // Outside a namespace, nothing is to listen on the machine's real network.
    let address: &[&str] = if std::env::var_os(ISOLATED).is_some() { &[] } else { &["--address", "127.0.0.1"] };
    let printed = c.ok(&[&quoted(README, "init")[..], &["greenhouse"], address].concat());
    second.ok(&[quoted(README, "join")[0], printed.split_whitespace().find(|word| word.starts_with("sctl_")).unwrap()]);
}

/// Runs the README's script with a thermometer that is too warm, until `alarms` prints what the README shows.
fn add_the_real_sensor(c: &Cluster, alarms: &[&str]) {
    let broker = broker("zigbee2mqtt/freezer", serde_json::json!({"temperature": -9.5, "battery": 86}));
    let script = README.split("```sh\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    assert!(script.contains("mqtt localhost "), "{script}");
    run_script(c, &script.replace("localhost", &broker));

    // The demo's own alarm may ring too.
    let expected = wording(output_of("alarms"));
    c.until(&format!("`alarms` prints {expected:#?}"), || {
        wording(&String::from_utf8_lossy(&c.run(alarms).stdout)).is_superset(&expected).then_some(())
    });
}

fn follow_the_tutorial(c: &Cluster) {
    let (url, received) = webhook();
    let tutorial = TUTORIAL.replace("https://ntfy.sh/MY-TOPIC", &url);
    let blocks: Vec<&str> = tutorial.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let [start, sensor, phone, alarm, one_wrong, two_high] = blocks[..] else { panic!("other steps: {blocks:#?}") };
    let was_notified = |text: &str| received.lock().unwrap().iter().any(|message| message.to_string().contains(text));

    run_script(c, start);
    c.ok(&quoted(TUTORIAL, "cluster kill gw-2"));
    c.until("gw-2 is missed", || (c.run(&quoted(TUTORIAL, "status")).status.code() == Some(3)).then_some(()));
    c.ok(&quoted(TUTORIAL, "cluster restart gw-2"));
    run_script(c, sensor);
    assert!(!phone.contains("ntfy.sh"), "{phone}");
    run_script(c, phone);
    assert!(was_notified("can send alarms"));
    run_script(c, alarm);

    let explained = run_script(c, one_wrong);
    assert!(explained.contains("used 2 of 3"), "{explained}");
    let cellar = c.json(&["fuse", "cellar"])["estimates"][0].take();
    assert!((cellar["value"].as_f64().unwrap() - 12.2).abs() < 0.1, "{cellar}");
    assert_eq!(cellar["rejected"][0]["channel"], "cellar/boiler/temp");
    assert!(!was_notified("cellar too warm"));

    run_script(c, two_high);
    c.until("the phone gets the alarm", || was_notified("cellar too warm").then_some(()));
    assert!(c.fails(3, &["alarms"]).contains("cellar too warm"));
    c.ok(&quoted(TUTORIAL, "token admin"));
    c.ok(&[quoted(TUTORIAL, "cluster destroy --name demo"), vec!["--yes"]].concat());
}

/// The arguments of a command that the text of a page must have.
fn quoted<'a>(page: &str, command: &'a str) -> Vec<&'a str> {
    assert!(page.contains(&format!("`sensorctl {command}`")), "the page lacks {command}");
    command.split(' ').collect()
}

/// Runs commands in a shell that finds `sensorctl` and this cluster, and returns their output. All must succeed.
fn run_script(c: &Cluster, script: &str) -> String {
    let sensorctl = c.command(&[]);
    let mut shell = Command::new("sh");
    shell.args(["-ec", &format!("sensorctl() {{ \"$0\" \"$@\"; }}\n{script}")]).arg(sensorctl.get_program());
    for (name, value) in sensorctl.get_envs() {
        match value {
            Some(value) => shell.env(name, value),
            None => shell.env_remove(name),
        };
    }
    let output = shell.current_dir(c.home.path()).output().unwrap();
    let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(output.status.success(), "{script}{printed}");
    printed
}
