//! Every command of the reference is run by some check. Here are those that no other test needs.

use std::fs;
use std::path::Path;

use serde_json::{Value, json};

use crate::harness::{Cluster, TIMEOUT, python};

/// The commands that only `tools/check` runs, each with its script and the text there that runs it.
const RUN_BY_TOOLS: [(&str, &str, &str); 8] = [
    ("source try", "tools/connect/devices.py", r#""source", "try""#),
    ("regions recover", "tools/sites/check_recovery.py", r#"page.run("A site has lost most")"#),
    ("bench disk", "tools/check", r#""$program" bench disk"#),
    ("outputs test", "tools/connect/conformance.py", r#"cli("outputs", "test""#),
    ("outputs resend", "tools/connect/conformance.py", r#"cli("outputs", "resend""#),
    ("upgrade finish", "tools/package/back", r#""upgrade", "finish")"#),
    ("sim sweep", "tools/check", r#""${sim[@]}" sweep"#),
    ("sim model", "tools/check", r#""${sim[@]}" model"#),
];

/// Runs a program in a terminal until that shows the first argument, presses `q`, and exits like the program.
const IN_TERMINAL: &str = r#"
import contextlib, fcntl, os, pty, signal, struct, sys, termios
pid, terminal = pty.fork()
if pid == 0:
    fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("4H", 40, 160, 0, 0))
    os.execv(sys.argv[3], sys.argv[3:])
signal.alarm(int(sys.argv[2]))
screen = b""
while sys.argv[1].encode() not in screen:
    screen += os.read(terminal, 65536)
os.write(terminal, b"q")
with contextlib.suppress(OSError):
    while os.read(terminal, 65536):
        pass
sys.exit(os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]))
"#;

#[test]
fn every_command_of_the_reference_is_run_by_a_check() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let read = |path: &Path| fs::read_to_string(root.join(path)).unwrap();
    let files = ["tests/real", "tests/chaos"].into_iter().flat_map(|folder| fs::read_dir(root.join(folder)).unwrap());
    let tests: String = files.map(|file| read(&file.unwrap().path())).collect();
    let tests: String = tests.split_whitespace().collect();

    let reference = read(Path::new("src/docs/reference/commands.md"));
    let headings = reference.lines().filter(|line| line.starts_with("##"));
    let mut missing: Vec<&str> = headings.map(|line| line.trim_start_matches(['#', ' '])).collect();
    assert!(missing.len() > 100, "the reference has a heading for each command");
    // The arguments begin with the command's words.
    missing.retain(|command| !tests.contains(&format!("&[\"{}\"", command.replace(' ', "\",\""))));
    for (command, script, text) in RUN_BY_TOOLS {
        assert!(read(Path::new(script)).contains(text), "{script} no longer runs {command}");
        missing.retain(|other| !format!("{command} ").starts_with(&format!("{other} ")));
    }
    assert!(missing.is_empty(), "no test runs {missing:?}");
}

#[test]
fn one_gateway_is_inspected_with_the_rarer_commands() {
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    checkpoints_are_shown_and_compared(&c);
    assert!(c.fails(2, &["top"]).contains("needs a terminal"));
    contexts_are_chosen_and_removed(&c);

    assert_eq!(c.ok(&["cluster", "logs", "gw-1", "-n", "2"]).lines().count(), 2);
    assert!(c.ok(&["cluster", "logs", "-n", "100000"]).contains("committed"));
    assert_eq!(c.json(&["outputs", "list"])["outputs"], json!([]));
    c.ok(&["token", "admin"]);
    assert_eq!(c.json(&["token", "ls"])["tokens"][0]["may"], "admin");
}

#[test]
#[ignore = "long"]
fn top_shows_a_reading_and_ends_with_q() {
    let Some(mut python) = python("`top` in a terminal") else { return };
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    c.ok(&["put", "hall/temp", "21"]);

    let top = c.command(&["top"]);
    python.args(["-c", IN_TERMINAL, "hall/temp", &TIMEOUT.as_secs().to_string()]);
    python.arg(top.get_program()).args(top.get_args());
    python.env("SENSORCTL_HOME", c.home.path().join("home")).env_remove("SENSORCTL_NODE").env("TERM", "xterm");
    let output = python.output().unwrap();

    assert!(output.status.success(), "{output:?}");
}

#[test]
fn manual_pages_and_completions_need_no_cluster() {
    let c = Cluster::prepare();
    assert!(c.ok(&["man"]).contains(".TH sensorctl 1"));
    assert!(c.ok(&["completions", "bash"]).contains("_clap_complete_sensorctl"));
}

fn checkpoints_are_shown_and_compared(c: &Cluster) {
    let [first, second] = ["20", "21"].map(|value| {
        c.ok(&["put", "hall/temp", value, "--ack", "checkpoint"]);
        c.json(&["checkpoint", "latest"])["checkpoint"].clone()
    });
    let [from, to] = [&first, &second].map(|checkpoint| checkpoint["index"].to_string());
    assert_eq!(c.json(&["checkpoint", "show", &to])["hash"], second["hash"]);
    assert_eq!(c.json(&["checkpoint", "show", first["hash"].as_str().unwrap()])["document"]["index"], first["index"]);

    let diff = c.json(&["checkpoint", "diff", &from, &to]);
    let row = diff["differences"].as_array().unwrap().iter().find(|row| row["channel"] == "hall/temp").unwrap();
    assert!(row["change"] == "changed" && row["before"] == 20.0 && row["after"] == 21.0, "{row}");
    assert_eq!(c.json(&["checkpoint", "diff", &to, &to])["differences"], json!([]));
}

fn contexts_are_chosen_and_removed(c: &Cluster) {
    let listed = || -> Value {
        let all = c.json(&["context", "ls"]);
        all["contexts"].as_array().unwrap().iter().map(|it| json!([it["name"], it["current"]])).collect()
    };
    c.ok(&["context", "add", "tunnel", &c.apis[0]]);
    c.ok(&["context", "use", "tunnel"]);
    assert_eq!(listed(), json!([["test", false], ["tunnel", true]]));
    assert!(c.fails(2, &["context", "use", "nothing"]).contains("there is no context nothing"));
    c.ok(&["context", "use", "test"]);
    c.ok(&["context", "rm", "tunnel"]);
    assert_eq!(listed(), json!([["test", true]]));
}
