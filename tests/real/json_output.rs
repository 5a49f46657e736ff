//! With `-o json`, each command prints JSON, or warns that the option has no effect.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

use serde_json::Value;

use crate::harness::Cluster;
use crate::metrics::fleet;
use crate::reference::{help, listed_commands};

/// Each prints one document when they run in this order. `DIR` is a folder with files for them.
const DOCUMENTS: &[&str] = &[
    "cluster status",
    "cluster list",
    "cluster logs",
    "status",
    "leader",
    "regions",
    "context",
    "context ls",
    "doctor",
    "wait healthy",
    "put fridge 14 --sigma 0.2 --ack checkpoint",
    "put room/a 4 --sigma 0.2 --ack checkpoint",
    "put room/b 4.1 --sigma 0.2 --ack checkpoint",
    "get",
    "fuse",
    "plot fridge --since 1h",
    "import DIR/past.csv",
    "events",
    "sensors",
    "source try DIR/node.toml",
    "source add system --node hub-1",
    "config check DIR/node.toml",
    "config show",
    "reload --node hub-1",
    "rules diff DIR/rules.toml",
    "rules apply DIR/rules.toml",
    "rules",
    "rules show",
    "rules history",
    "calibrate hub-1:room/a --moved",
    "alarms",
    "alarms acknowledge warm",
    "alarms try --since 1h",
    "alarms test duty",
    "alarms silence warm --for 1h",
    "alarms unsilence warm",
    "rules undo",
    "outputs",
    "outputs list",
    "outputs test files",
    "outputs resend files --since 1m",
    "history verify",
    "history strike hub-1:past --since 2024-01-01 --until 2024-01-02 --reason test",
    "history rename hub-1:past hub-1:former --reason test",
    "checkpoint ls",
    "checkpoint latest",
    "checkpoint show 1",
    "checkpoint diff 1 2",
    "checkpoint verify",
    "backup DIR/backup",
    "token gateway",
    "token gateway --file DIR/token",
    "token read --name reader",
    "token write",
    "token admin",
    "token ls",
    "token rm reader",
    "secure links",
    "forget hub-1:room/a",
    "forget hub-1:room/*",
    "regions close kiosk",
    "regions open kiosk",
    "restart shop-1",
    "sim list",
];

/// Each prints a line of JSON for each event.
const STREAMS: &[&str] = &["watch --initial", "monitor"];

/// These take long, and their own tests read their JSON.
const MEASUREMENTS: &[&str] = &[
    "bench convergence",
    "bench failover",
    "bench death",
    "bench disk",
    "bench checkpoint",
    "bench fusion",
    "bench reconcile",
    "bench catchup",
    "bench throughput",
    "load",
    "chaos",
    "sim run",
    "sim sweep",
    "sim model",
];

const WITHOUT_JSON: &[&str] = &[
    "cluster start",
    "cluster stop",
    "cluster kill gw-1",
    "cluster partition gw-1",
    "cluster heal",
    "cluster restart gw-1",
    "cluster add-node",
    "cluster grow",
    "cluster add-region eu",
    "cluster remove-region eu",
    "cluster destroy",
    "cluster recover",
    "init shop",
    "join sctl_none",
    "source rm door",
    "top",
    "web",
    "alarms add-receiver webhook http://127.0.0.1:1",
    "restore backup",
    "context use shop",
    "context add shop 127.0.0.1:1",
    "context rm shop",
    "regions vote eu on",
    "regions copy eu on",
    "regions recover eu",
    "history accept-loss gw-1",
    "checkpoint export 1",
    "setup",
    "node --config none.toml",
    "config example",
    "secure links --undo",
    "secure api",
    "secure admin",
    "secure services",
    "completions bash",
    "man",
    "leader move gw-1",
    "upgrade finish",
    "rekey gw-1",
    "remove gw-1",
];

#[test]
fn each_command_is_listed_and_warns_exactly_if_it_has_no_json() {
    let c = Cluster::prepare();
    let with_json = [DOCUMENTS, STREAMS, MEASUREMENTS].concat();
    for command in all_commands(&c) {
        let is_listed = with_json.iter().chain(WITHOUT_JSON).any(|line| format!("{line} ").starts_with(&command));
        assert!(is_listed, "{command}is in no list");
    }

    // With such a home, a command ends after its warnings, and does nothing.
    let stderr = |line: &str, options: &[&str]| {
        let mut command = c.command(&Vec::from_iter(line.split(' ')));
        let stderr = command.args(options).env("SENSORCTL_HOME", "~nobody/none").output().unwrap().stderr;
        let stderr = String::from_utf8(stderr).unwrap();
        assert!(stderr.contains("SENSORCTL_HOME"), "{line}: {stderr}");
        stderr
    };
    for line in with_json {
        assert!(!stderr(line, &["-o", "json"]).contains("--output has no effect"), "{line}");
    }
    for line in WITHOUT_JSON {
        assert!(stderr(line, &["-o", "json"]).contains("--output has no effect"), "{line}");
    }
    assert!(stderr("top", &["--json"]).contains("--json has no effect"));
    assert!(!stderr("top", &[]).contains("has no effect"));
}

#[test]
#[ignore = "long"]
fn each_command_that_does_not_warn_prints_json() {
    let c = fleet(&["hub", "shop", "kiosk"]);
    let dir = c.home.path().to_str().unwrap();
    let rules = "[[alarm]]\nname = 'warm'\nsensor = 'fridge'\nabove = 5.0\n\
        [[fusion.group]]\nname = 'room'\nchannels = ['room/*']\nquantity = 'temp'\n";
    let settings = format!(
        "[[send]]\nname = 'duty'\ncommand = ['true']\n[[outputs]]\nname = 'files'\nkind = 'parquet'\nurl = '{dir}'\n"
    );
    let own_file = c.dir("hub-1").join("node.toml");
    std::fs::write(&own_file, std::fs::read_to_string(&own_file).unwrap() + &settings).unwrap();
    for (name, text) in [
        ("rules.toml", rules),
        ("past.csv", "time,past\n2024-01-01T12:00:00Z,4.5\n2024-01-03T12:00:00Z,4.6\n"),
        ("node.toml", "[cluster.voters]\nmain = ['gw-1']\n[[sources]]\nkind = 'simulated'\n"),
    ] {
        std::fs::write(c.home.path().join(name), text).unwrap();
    }

    let mut wrong = Vec::new();
    for line in DOCUMENTS {
        if line.starts_with("alarms acknowledge") {
            c.until("it rings", || (c.json(&["alarms"])["alarms"][0]["state"] == "ringing").then_some(()));
        }
        let words = Vec::from_iter(line.split(' ').map(|word| word.replace("DIR", dir)));
        let output = c.run(&Vec::from_iter(words.iter().map(String::as_str).chain(["-o", "json"])));
        match serde_json::from_slice::<Value>(&output.stdout) {
            Ok(document) if document["schema"] == "sensorctl/token/v1" => {
                assert!(document["token"].as_str().unwrap().starts_with("sctl_"), "{line}");
            }
            Ok(document) => assert!(!document.to_string().contains("sctl_"), "{line} shows a token"),
            Err(error) => wrong.push(format!("{line}: {error}: {}", String::from_utf8_lossy(&output.stderr))),
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");

    for line in STREAMS {
        let words = Vec::from_iter(line.split(' ').chain(["-o", "json"]));
        let mut child = c.command(&words).stdout(Stdio::piped()).spawn().unwrap();
        let first = BufReader::new(child.stdout.take().unwrap()).lines().next();
        child.kill().unwrap();
        child.wait().unwrap();
        assert!(serde_json::from_str::<Value>(&first.unwrap().unwrap()).unwrap().is_object(), "{line}");
    }

    assert!(c.ok(&["token", "read"]).starts_with("sctl_"), "without the option, a token is plain");
    assert_eq!(c.ok(&["regions", "open", "kiosk"]), "");
}

/// The commands and subcommands that the help lists, each followed by a space.
fn all_commands(c: &Cluster) -> Vec<String> {
    let overview = help(c, &["help", "--all"]);
    let mut commands = Vec::new();
    for verb in listed_commands(overview.split_once("\nOptions:").unwrap().0) {
        commands.push(format!("{verb} "));
        if let Some((_, list)) = help(c, &[verb, "--help"]).split_once("\nCommands:\n") {
            commands.extend(listed_commands(list.split("\n\n").next().unwrap()).map(|name| format!("{verb} {name} ")));
        }
    }
    commands
}
