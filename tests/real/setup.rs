//! `sensorctl setup` in folders: what packages and images do.

#![allow(clippy::disallowed_methods, reason = "real processes are waited for in real time")]

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use rustix::process::Signal;

use crate::closed::{Machine, port, texts_in};
use crate::harness::{free, signal};
use crate::poll::until;

/// A machine whose files are in a folder. Its gateway is started by hand.
struct Image {
    machine: Machine,
    api: String,
    listen: String,
    gateway: Option<Child>,
}

impl Image {
    fn new() -> Self {
        let addrs = free(2);
        Self { machine: Machine::new(), listen: addrs[0].clone(), api: addrs[1].clone(), gateway: None }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.machine.0.path().join("root").join(name)
    }

    fn config(&self) -> String {
        fs::read_to_string(self.path("etc/sensorctl/gateway.toml")).unwrap()
    }

    fn setup(&self, args: &[&str]) -> (Option<i32>, String) {
        let root = self.path("").display().to_string();
        let output = self.machine.run(&[&["setup", "--root", &root], args].concat());
        let printed = [output.stdout, output.stderr].concat();
        (output.status.code(), String::from_utf8(printed).unwrap())
    }

    /// Sets it up on ports of its own.
    fn begin(&self) {
        let (code, output) = self.setup(&[]);
        assert_eq!(code, Some(0), "{output}");
        let text = self.config().replace("127.0.0.1:7401", &self.listen).replace("127.0.0.1:7501", &self.api);
        fs::write(self.path("etc/sensorctl/gateway.toml"), text).unwrap();
    }

    fn start(&mut self) {
        let mut command = Command::new(env!("CARGO_BIN_EXE_sensorctl"));
        command.arg("node").arg("--config").arg(self.path("etc/sensorctl/gateway.toml"));
        command.arg("--set").arg(format!("node.data_dir={}", self.path("var/lib/sensorctl").display()));
        command.env("SENSORCTL_HOME", self.machine.0.path()).stdin(Stdio::null());
        let log = fs::File::create(self.machine.0.path().join("log")).unwrap();
        self.gateway = Some(command.stdout(log.try_clone().unwrap()).stderr(log).spawn().unwrap());
        self.machine.ok(&["wait", "ready", "--timeout", "60", "--node", &self.api]);
    }

    fn stop(&mut self) {
        let Some(mut gateway) = self.gateway.take() else { return };
        // Stops the gateway as a service manager would.
        signal(gateway.id(), Signal::TERM);
        gateway.wait().unwrap();
    }

    fn files(&self) -> String {
        let mut texts = String::new();
        texts_in(&self.path(""), &mut texts);
        texts
    }
}

impl Drop for Image {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs the README's commands for real machines, on two images.
pub(crate) fn follow_the_readme(commands: &[Vec<&str>]) {
    let commands = Vec::from_iter(commands.iter().map(|command| command.strip_prefix(&["sudo", "sensorctl"]).unwrap()));
    let [["setup", address, _], token, ["setup", join, _]] = commands[..] else { panic!("other steps: {commands:#?}") };
    let run = |options: &[&str]| {
        let mut image = Image::new();
        image.begin();
        let (code, output) = image.setup(options);
        assert_eq!(code, Some(0), "{output}");
        image.start();
        image
    };

    let first = run(&[address, "127.0.0.1"]);
    let printed = first.machine.ok(&[token, &["--node", &first.api]].concat());
    let _second = run(&[join, printed.split_whitespace().last().unwrap()]);
    until("both are there", || {
        let status = first.machine.json(&["status", "--node", &first.api]);
        status["healthy"] == true && status["nodes"].as_array().is_some_and(|nodes| nodes.len() == 2)
    });
}

#[test]
fn a_machine_is_set_up_once_and_its_gateway_runs_closed() {
    let mut image = Image::new();
    fs::create_dir_all(image.path("etc")).unwrap();
    fs::write(image.path("etc/hostname"), "Pi-Kitchen\n").unwrap();
    fs::write(image.path("etc/machine-id"), "0123456789abcdef0123456789abcdef\n").unwrap();
    image.begin();
    let mode = |name: &str| fs::metadata(image.path(name)).unwrap().permissions().mode() & 0o777;
    assert_eq!((mode("etc/sensorctl/gateway.toml"), mode("var/lib/sensorctl")), (0o640, 0o750));

    let before = image.files();
    assert_eq!(image.setup(&[]), (Some(0), String::new()));
    assert!(image.files() == before, "the second time changes something");

    let (code, output) = image.setup(&["--address", "localhost"]);
    assert_eq!(code, Some(0), "{output}");
    let port = image.listen.rsplit(':').next().unwrap();
    assert!(output.contains(&format!("other gateways reach it at localhost:{port}")), "{output}");
    assert!(image.config().contains(&format!("listen = \"0.0.0.0:{port}\"")), "{}", image.config());
    assert!(image.config().contains("# Its sensors."), "what people read stays");

    image.start();
    image.machine.ok(&["wait", "healthy", "--node", &image.api]);
    let status = image.machine.json(&["status", "--node", &image.api]);
    let name = status["nodes"][0]["id"].as_str().unwrap_or_default();
    assert!(name.starts_with("pi-kitchen-") && name.len() == "pi-kitchen-".len() + 4, "{status}");
    let access = image.machine.ok(&["token", "gateway", "--node", &image.api]);
    assert!(access.contains("sctl_"), "only closed clusters make tokens: {access}");
}

#[test]
fn a_gateway_that_was_alone_brings_its_readings_into_a_cluster() {
    let mut image = Image::new();
    image.begin();
    image.start();
    image.machine.ok(&["put", "lobby/temp", "21.5", "--node", &image.api]);

    let first = Machine::new();
    first.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);
    let printed = first.ok(&["token", "gateway"]);
    let token = printed.trim().rsplit(' ').next().unwrap();
    // The gateway is admitted, and switches clusters once its data directory is unlocked.
    let (code, output) = image.setup(&["--join", token]);
    assert!(code == Some(1) && output.contains("a gateway runs on"), "{output}");
    image.stop();
    let (code, output) = image.setup(&[]);
    assert!(code == Some(0) && output.contains("service accounts on this machine need a token"), "{output}");
    image.start();
    until("both are there", || {
        let status = first.json(&["status"]);
        status["nodes"].as_array().is_some_and(|nodes| nodes.len() == 2)
    });
    until("the cluster has what it measured alone", || {
        let past = first.run(&["get", "lobby/temp", "--since", "1h", "-o", "csv"]);
        String::from_utf8_lossy(&past.stdout).contains("21.5")
    });

    // The token is used up and the gateway has joined, so nothing changes.
    assert_eq!(image.setup(&["--join", token]), (Some(0), String::new()));
}

#[test]
#[ignore = "long"]
fn a_gateway_that_rejoins_a_restored_hub_keeps_its_latest_readings() {
    let mut image = Image::new();
    image.begin();
    let lost = Machine::new();
    lost.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);
    assert_eq!(image.setup(&["--join", lost.ok(&["token", "gateway"]).trim()]).0, Some(0));
    image.start();
    let backup = image.path("backup").display().to_string();
    lost.ok(&["put", "door", "1", "--ack", "checkpoint"]);
    lost.ok(&["backup", &backup]);
    image.machine.ok(&["put", "lobby/temp", "21.5", "--ack", "disk", "--node", &image.api]);
    image.stop();
    lost.ok(&["cluster", "stop"]);

    let restored = Machine::new();
    restored.ok(&["restore", &backup]);
    restored.ok(&["cluster", "start", "--name", "greenhouse", "--detach"]);
    let (code, output) = image.setup(&["--rejoin", "--join", restored.ok(&["token", "gateway"]).trim()]);
    assert_eq!(code, Some(0), "{output}");
    image.start();
    until("the hub has the reading", || {
        String::from_utf8_lossy(&restored.run(&["get", "lobby/temp"]).stdout).contains("21.5")
    });
}

#[test]
#[ignore = "long"]
fn a_restored_gateway_without_replicas_names_the_gap_of_each_lost_disk() {
    let files = tempfile::tempdir().unwrap();
    let backup = files.path().join("backup").display().to_string();
    let restore = |machine: &Machine| {
        machine.ok(&["restore", &backup]);
        machine.ok(&["cluster", "start", "--name", "greenhouse", "--detach"]);
    };
    let code = |machine: &Machine, range: &[&str]| machine.run(&[&["get", "door"], range].concat()).status.code();
    let now = || sensorctl_api::rfc3339(sensorctl_runtime::clock::Clock::default().now().wall);
    let first = Machine::new();
    first.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);
    first.ok(&["put", "door", "1", "--ack", "checkpoint"]);
    first.ok(&["backup", &backup]);
    first.ok(&["cluster", "stop"]);
    restore(&first);
    assert_eq!(code(&first, &["--since", "1h"]), Some(0), "the same disk has no gap");
    first.ok(&["cluster", "stop"]);

    let second = Machine::new();
    restore(&second);
    let restored = now();
    assert_eq!(code(&second, &["--since", "1h"]), Some(4));
    let backed_up = now();
    second.ok(&["put", "door", "2", "--ack", "checkpoint"]);
    second.ok(&["backup", &backup]);
    second.ok(&["cluster", "stop"]);

    let third = Machine::new();
    restore(&third);
    assert_eq!(code(&third, &["--since", "1h", "--until", &restored]), Some(4));
    assert_eq!(code(&third, &["--since", &restored, "--until", &backed_up]), Some(0));
    assert_eq!(code(&third, &["--since", &backed_up]), Some(4));
}

#[test]
fn a_member_that_has_lost_its_data_founds_no_second_cluster() {
    let image = Image::new();
    image.begin();
    let first = Machine::new();
    first.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);
    assert_eq!(image.setup(&["--join", first.ok(&["token", "gateway"]).trim()]).0, Some(0));
    fs::remove_dir_all(image.path("var/lib/sensorctl")).unwrap();

    let (code, output) = image.setup(&[]);
    assert!(code == Some(78) && output.contains("shows that its cluster exists"), "{output}");
    let token = first.ok(&["token", "gateway", "--name", "kitchen"]);
    let (code, output) = image.setup(&["--join", token.trim()]);
    assert_eq!(code, Some(0), "{output}");
}

#[test]
#[ignore = "long"]
fn the_founder_is_replaced_after_a_recovery_on_another_gateway() {
    let mut survivor = Image::new();
    survivor.begin();
    let lost = Machine::new();
    lost.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);
    let founder = lost.json(&["status"])["nodes"][0]["id"].as_str().unwrap().to_owned();
    assert_eq!(survivor.setup(&["--join", lost.ok(&["token", "gateway"]).trim()]).0, Some(0));
    survivor.start();
    survivor.machine.ok(&["put", "door", "1", "--ack", "checkpoint", "--node", &survivor.api]);
    survivor.stop();
    lost.ok(&["cluster", "stop"]);

    let file = survivor.path("etc/sensorctl/gateway.toml");
    let data = survivor.path("var/lib/sensorctl").display().to_string();
    fs::write(&file, survivor.config().replace("/var/lib/sensorctl", &data)).unwrap();
    survivor.machine.ok(&["cluster", "recover", "--config", &file.display().to_string()]);
    survivor.start();

    let mut replacement = Image::new();
    replacement.begin();
    let token = survivor.machine.ok(&["token", "gateway", "--name", &founder, "--node", &survivor.api]);
    assert_eq!(replacement.setup(&["--join", token.trim()]).0, Some(0));
    replacement.start();
    replacement.machine.ok(&["put", "door", "2", "--ack", "checkpoint", "--node", &replacement.api]);
    until("the survivor has the reading", || {
        survivor.machine.ok(&["get", "door", "-o", "csv", "--node", &survivor.api]).contains(&founder)
    });
}

#[test]
fn a_failed_setup_reports_why_and_changes_nothing() {
    let image = Image::new();
    image.begin();
    let file = image.path("etc/sensorctl/gateway.toml");
    let before = image.files();
    for (args, code, wanted) in [
        (["--join", "sctl_abc"], 2, "--join: "),
        (["--address", "192.0.2.11:7401"], 2, "without a port"),
        (["--address", "0.0.0.0"], 2, "cannot connect to this address"),
    ] {
        let (ended, output) = image.setup(&args);
        assert!(ended == Some(code) && output.contains(wanted), "{args:?}: {output}");
    }
    assert!(image.files() == before, "something has changed");

    fs::write(image.path("var/lib/sensorctl/layout"), "99\n").unwrap();
    let (code, output) = image.setup(&[]);
    assert!(code == Some(78) && output.contains("newer version (layout 99"), "{output}");
    fs::write(&file, "nonsense = 1\n").unwrap();
    let (code, output) = image.setup(&[]);
    assert!(code == Some(78) && output.contains("nonsense"), "{output}");

    // `--join` is refused if the file already configures a cluster.
    fs::write(&file, "[node]\nid = \"gw-1\"\n[cluster]\nname = \"mine\"\n[cluster.voters]\nmain = [\"gw-1\"]\n")
        .unwrap();
    let first = Machine::new();
    first.ok(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);
    let printed = first.ok(&["token", "gateway"]);
    let (code, output) = image.setup(&["--join", printed.trim()]);
    assert!(code == Some(1) && output.contains("already sets the cluster"), "{output}");
}

/// The folder of the gateway that `init` has started on the image's machine. The image takes its API address.
fn init_on(image: &mut Image) -> PathBuf {
    let output = image.machine.run(&["init", "greenhouse", "--address", "127.0.0.1", "--port", &port()]);
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert!(output.status.success() && stderr.contains("after a reboot; `sudo sensorctl setup --adopt`"), "{stderr}");
    let folder = image.machine.0.path().join("clusters/greenhouse/nodes/gw-1");
    let settings: toml::Table = fs::read_to_string(folder.join("node.toml")).unwrap().parse().unwrap();
    image.api = settings["node"]["api"].as_str().unwrap().to_owned();
    folder
}

fn append(file: &std::path::Path, text: &str) {
    fs::write(file, fs::read_to_string(file).unwrap() + text).unwrap();
}

#[test]
fn a_gateway_from_init_becomes_the_service_with_its_data_and_only_when_asked() {
    let mut image = Image::new();
    let folder = init_on(&mut image);
    image.machine.ok(&["put", "kühlraum/temp", "4.5", "--ack", "checkpoint"]);
    let identity = |image: &Image| {
        let status = image.machine.json(&["status"]);
        (status["cluster"].clone(), status["answered_by"].clone(), fs::read(folder.join("data/identity.pem")).ok())
    };
    let (cluster, name, key) = identity(&image);
    fs::write(folder.join("lesen.sh"), "#!/bin/sh\necho 7\n").unwrap();
    fs::set_permissions(folder.join("lesen.sh"), fs::Permissions::from_mode(0o700)).unwrap();
    let source =
        format!("[[sources]]\nkind = 'exec'\nchannel = 'seven'\ncommand = ['{}/lesen.sh']\n", folder.display());
    append(&folder.join("node.toml"), &source);

    // An installation or upgrade of the package leaves the gateway alone.
    assert_eq!(image.setup(&[]).0, Some(0));
    assert_eq!(identity(&image), (cluster.clone(), name.clone(), key.clone()));

    let (code, output) = image.setup(&["--adopt"]);
    assert_eq!(code, Some(0), "{output}");
    assert_eq!(fs::read(image.path("var/lib/sensorctl/identity.pem")).ok(), key);
    assert!(image.path("var/lib/sensorctl/before-1/identity.pem").exists());
    for start in [&["cluster", "start", "--detach"][..], &["cluster", "start", "--detach", "--name", "greenhouse"]] {
        assert!(image.machine.fails(start).contains("systemctl start sensorctl"));
    }
    let by_hand = image.machine.fails(&["node", "--config", &folder.join("node.toml").display().to_string()]);
    assert!(by_hand.contains("adopted_by_the_system_service"), "{by_hand}");

    assert_eq!(image.setup(&["--adopt"]).0, Some(0), "it may be said twice");
    image.start();
    assert_eq!(identity(&image), (cluster, name, None));
    assert!(image.machine.ok(&["get", "kühlraum/temp", "--since", "1h"]).contains("4.5"));
    until("the script has moved too", || image.machine.run(&["get", "seven"]).stdout.contains(&b'7'));
}

#[test]
fn adoption_first_names_what_the_service_could_not_do_and_replaces_no_gateway_in_use() {
    let mut image = Image::new();
    let folder = init_on(&mut image);
    let sources = "[[sources]]\nkind = 'file'\npath = '/home/jürgen/log.csv'\n\
        [[sources]]\nkind = 'file'\nname = 'port'\npath = '/dev/ttyNONE0'\n";
    append(&folder.join("node.toml"), sources);

    let (code, output) = image.setup(&["--adopt"]);
    assert!(code == Some(1) && output.contains("/home/jürgen/log.csv") && output.contains("usermod"), "{output}");
    assert!(!image.path("etc").exists() && !image.path("var").exists());
    assert!(image.setup(&["--adopt", "other"]).1.contains("no gateway called other"));

    assert_eq!(image.setup(&[]).0, Some(0));
    let untouched = image.config();
    append(&image.path("etc/sensorctl/gateway.toml"), "[[sources]]\nkind = 'hwmon'\n");
    let (code, output) = image.setup(&["--adopt", "--force"]);
    assert!(code == Some(1) && output.contains("already another gateway"), "{output}");
    image.machine.ok(&["wait", "ready"]);

    fs::write(image.path("etc/sensorctl/gateway.toml"), untouched).unwrap();
    let (code, output) = image.setup(&["--adopt", "gw-1", "--force"]);
    assert!(code == Some(0) && output.contains("usermod") && image.config().contains("ttyNONE0"), "{output}");
}

#[test]
fn an_interrupted_adoption_resumes_and_the_former_gateway_cannot_start_meanwhile() {
    let mut image = Image::new();
    let drop_ins = init_on(&mut image).join("node.toml.d");
    fs::create_dir(&drop_ins).unwrap();
    fs::write(drop_ins.join("fleet.toml"), "[[sources]]\nkind = 'simulated'\nname = 'lobby'\n").unwrap();
    image.machine.ok(&["put", "door", "1", "--ack", "checkpoint"]);
    assert_eq!(image.setup(&[]).0, Some(0));

    // A folder in the place of the temporary file makes the step fail that follows the copy.
    let blocker = image.path("etc/sensorctl/gateway.toml.new");
    fs::create_dir(&blocker).unwrap();
    assert_eq!(image.setup(&["--adopt"]).0, Some(1));
    image.machine.fails(&["cluster", "start", "--detach"]);

    fs::remove_dir(&blocker).unwrap();
    let (code, output) = image.setup(&["--adopt"]);
    assert_eq!(code, Some(0), "{output}");
    image.start();
    assert!(image.machine.ok(&["get", "door"]).contains("door"));
    assert!(image.machine.ok(&["sensors"]).contains("lobby"));
}
