//! Several clusters on one machine: which of them a command reaches, how they start, and how a machine joins again.

use std::fs;
use std::process::Output;

use rustix::process::Signal;

use crate::closed::Machine;
use crate::harness::{Cluster, free_row, signal};
use crate::poll::until;

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

fn home() -> Cluster {
    Cluster::at(tempfile::tempdir().unwrap(), Vec::new(), Vec::new())
}

/// The standard error of a command that must succeed.
fn notes(output: Output) -> String {
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn init(machine: &Machine, port: u16) {
    machine.ok(&words(&format!("init greenhouse --address 127.0.0.1 --port {port}")));
}

fn token(machine: &Machine) -> String {
    machine.ok(&["token", "gateway"]).split_whitespace().last().unwrap().to_owned()
}

#[test]
#[ignore = "long"]
fn a_command_never_reaches_another_cluster_on_the_same_port() {
    let c = home();
    let base = free_row(102);
    let api = format!("127.0.0.1:{}", base + 101);
    c.ok(&words(&format!("cluster start --nodes 1 --name greenhouse --base-port {base} --detach")));
    c.ok(&["context", "add", "tunnel", &api]);
    c.ok(&words("cluster stop"));
    let other = Machine::new();
    init(&other, base + 1);

    for target in
        ["--context greenhouse", "--context tunnel", "--node gw-1", &format!("--context greenhouse --node {api}")]
    {
        for verb in ["put stray 1", "status", "token admin", "reload", "restart"] {
            let refusal = c.fails(4, &words(&format!("{verb} {target}")));
            assert!(refusal.contains("belongs to another cluster"), "{verb} {target}: {refusal}");
        }
    }
    assert!(!c.ok(&["get", "--node", &api]).contains("stray"), "an address alone means whoever listens there");
}

#[test]
#[ignore = "long"]
fn contexts_survive_a_new_key_a_restore_and_a_recovery() {
    let machine = Machine::new();
    let port = free_row(101);
    init(&machine, port);
    machine.ok(&words(&format!("context add tunnel 127.0.0.1:{}", port + 100)));
    let both_work =
        || ["greenhouse", "tunnel"].map(|it| machine.ok(&words(&format!("put a 1 --ack checkpoint --context {it}"))));
    machine.ok(&words("rekey gw-1"));
    both_work();
    let file = machine.0.path().join("backup").display().to_string();
    machine.ok(&["backup", &file]);
    for command in [&["restore", &file][..], &["cluster", "recover", "--from", &file]] {
        machine.ok(&words("cluster stop"));
        machine.ok(command);
        machine.ok(&words("cluster start --detach"));
        both_work();
    }
}

#[test]
#[ignore = "long"]
fn a_start_brings_back_killed_gateways_and_leaves_an_unhealthy_cluster_running() {
    let c = Cluster::start();
    let pid = || c.json(&["status"])["nodes"][0]["pid"].take();
    let before = pid();
    c.ok(&words("cluster kill gw-2"));
    c.ok(&words("cluster kill gw-3"));
    assert!(c.ok(&words("cluster start --detach")).contains("is healthy: 3 gateways"));
    assert_eq!(pid(), before);

    c.ok(&words("cluster stop"));
    let file = c.dir("gw-2").join("node.toml");
    let unplugged = "[[sources]]\nkind = \"exec\"\nname = \"cellar\"\ncommand = [\"false\"]\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + unplugged).unwrap();
    assert!(c.fails(3, &words("cluster start --detach")).contains("source cellar fails"));
    c.ok(&words("put lobby/temp 21 --ack peers=2"));
}

#[test]
fn a_failed_start_ends_the_gateways_that_it_has_started_and_no_others() {
    let c = Cluster::start();
    let is_running = |gateway| c.status_of(gateway).is_some();
    c.ok(&words("cluster kill gw-2"));
    c.ok(&words("cluster kill gw-3"));
    fs::write(c.dir("gw-3").join("node.toml"), "[").unwrap();

    assert!(c.fails(1, &words("cluster start --detach")).contains("gw-3 ended"));
    assert_eq!(["gw-1", "gw-2"].map(is_running), [true, false]);

    // Without a log, the last process cannot even be started.
    c.ok(&words("cluster stop"));
    fs::remove_file(c.dir("gw-3").join("log")).unwrap();
    fs::create_dir(c.dir("gw-3").join("log")).unwrap();
    assert!(c.fails(1, &words("cluster start --detach")).contains("stopping 2 gateways"));
    assert_eq!(["gw-1", "gw-2"].map(is_running), [false, false]);
}

#[test]
#[ignore = "long"]
fn a_demo_whose_first_start_was_interrupted_gets_its_history_once() {
    let c = home();
    let port = free_row(108).to_string();
    let mut first = c.command(&["cluster", "start", "--demo", "--base-port", &port]).spawn().unwrap();
    until("the demo has its files", || c.home.path().join("home/clusters/demo/cluster.json").exists());
    signal(first.id(), Signal::INT);
    first.wait().unwrap();

    let past_readings = || {
        c.ok(&["cluster", "start", "--detach", "--name", "demo", "--base-port", &port]);
        let rows = c.until("the demo has a day of history", || {
            let csv = c.run(&words("get gw-3:greenhouse/roof/temp --since 25h --until 1h -o csv")).stdout;
            let rows = String::from_utf8_lossy(&csv).lines().count();
            (rows > 22 * 60).then_some(rows)
        });
        c.ok(&words("cluster stop"));
        rows
    };
    let first_count = past_readings();
    assert!(past_readings() < first_count + 60);
}

#[test]
fn an_option_without_effect_gets_a_warning_and_a_harmful_one_a_refusal() {
    let c = Cluster::of(1);
    let start =
        |options: &str| notes(c.run(&words(&format!("cluster start --detach --config {} {options}", c.file()))));
    assert!(start("--node 5").contains("--node has no effect on `cluster start`; --nodes"));
    assert!(start("--open").contains("--open has no effect"));
    assert!(start("--base-port 9000").contains("--base-port 9000 has no effect"));
    assert!(start("--context other").contains("--context other has no effect"));
    assert!(!notes(c.run(&words("get --node gw-1 --context test"))).contains("warning"));
    c.fails(2, &words("cluster destroy --yes --node gw-1"));

    let stopped = c.command(&words("cluster stop")).env("SENSORCTL_NODE", "gw-1").output().unwrap();
    assert!(!notes(stopped).contains("warning"));
    let elsewhere = c.home.path().join("elsewhere").display().to_string();
    c.fails(2, &["cluster", "start", "--detach", "--name", "test", "--data-dir", &elsewhere]);
    assert!(!start(&format!("--data-dir {}/home/clusters/test", c.home.path().display())).contains("warning"));
}

#[test]
fn a_hint_names_its_cluster_unless_that_is_the_current_one() {
    let c = Cluster::of(1);
    c.ok(&["cluster", "start", "--detach", "--config", &c.file()]);
    assert!(notes(c.run(&words("cluster kill gw-1"))).contains("`sensorctl cluster restart gw-1`"));
    c.ok(&["context", "add", "other", &c.apis[0]]);
    c.ok(&words("context use other"));
    let printed = c.fails(1, &words("cluster kill gw-1 --name test"));
    c.ok(&words(printed.split('`').nth(1).unwrap())[1..]);
    c.ok(&words("cluster start --detach --context test"));
    assert_eq!(c.json(&["cluster", "list"])["clusters"][0]["current"], false);
}

#[test]
fn a_join_beside_another_cluster_of_that_name_leaves_the_token_unused() {
    let [first, second] = [Machine::new(), Machine::new()];
    init(&first, free_row(101));
    init(&second, free_row(101));
    let join = format!("join {} --port {}", token(&first), free_row(101));
    assert!(second.fails(&words(&join)).contains("another cluster that is also called greenhouse"));
    assert_eq!(first.json(&["status"])["nodes"].as_array().unwrap().len(), 1);
    assert!(!first.json(&["doctor"]).to_string().contains("only gw-1 votes"));

    second.ok(&words("cluster destroy --yes"));
    second.ok(&words(&join));
    until("the observer knows the term", || second.json(&["status"])["term"] == first.json(&["status"])["term"]);
    assert!(first.json(&["doctor"]).to_string().contains("only gw-1 votes"));
}

#[test]
#[ignore = "long"]
fn a_removed_gateway_that_joins_again_keeps_its_history_sources_and_receivers() {
    let [first, second] = [Machine::new(), Machine::new()];
    init(&first, free_row(101));
    second.ok(&words(&format!("join {} --port {}", token(&first), free_row(101))));
    let file = second.0.path().join("clusters/greenhouse/nodes/gw-2/node.toml");
    let own =
        "[[sources]]\nkind = \"simulated\"\nchannel = \"cellar\"\n[[send]]\nname = \"duty\"\ncommand = [\"cat\"]\n";
    fs::write(&file, fs::read_to_string(&file).unwrap() + own).unwrap();
    let gateways_here = || second.json(&["cluster", "list"])["clusters"][0]["nodes"].take();

    for (value, option, name) in [("11.25", "", "gw-2"), ("12.75", " --name cellar", "cellar")] {
        // No other gateway gets a copy of this reading.
        first.ok(&words("cluster stop"));
        second.ok(&["put", "probe", value, "--ack", "disk"]);
        second.ok(&words("cluster stop"));
        first.ok(&words("cluster start --detach"));
        first.ok(&words("remove gw-2 --force"));
        second.ok(&words("cluster restart gw-2"));

        let joined = second.ok(&words(&format!("join {}{option}", token(&first))));
        assert!(joined.starts_with(&format!("{name} has joined greenhouse")), "{joined}");
        assert_eq!(gateways_here(), 1);
        until("its source is read", || first.ok(&["get", &format!("{name}:cellar")]).contains("good"));
        until("its history is there", || second.json(&words("get probe --since 1h")).to_string().contains(value));
        second.ok(&words("alarms test duty"));
    }

    until("the former name is forgotten", || first.known_origins() == ["cellar", "gw-1"]);
    second.ok(&words(&format!("join {} --rejoin", token(&first))));
    assert_eq!(gateways_here(), 1);
    second.ok(&words(&format!("join {} --port {}", token(&first), free_row(101))));
    assert_eq!(gateways_here(), 2, "a member is not replaced");
}

#[test]
#[ignore = "long"]
fn a_removed_voter_that_joins_again_votes_again() {
    let [first, second, third] = [Machine::new(), Machine::new(), Machine::new()];
    init(&first, free_row(101));
    for machine in [&second, &third] {
        machine.ok(&words(&format!("join {} --port {}", token(&first), free_row(101))));
    }
    let all_vote = || second.json(&["status"])["regions"][0]["voters_alive"] == 3;
    until("all three vote", all_vote);
    second.ok(&words("remove gw-1 --force"));
    first.ok(&["join", &token(&second)]);
    until("all three vote again", all_vote);
}

#[test]
fn a_gateway_whose_cluster_file_is_lost_is_not_overwritten() {
    let machine = Machine::new();
    let port = free_row(101);
    init(&machine, port);
    machine.ok(&words("cluster stop"));
    fs::remove_file(machine.0.path().join("clusters/greenhouse/cluster.json")).unwrap();
    let start = format!("cluster start --name greenhouse --detach --base-port {}", free_row(104));
    for command in [start, format!("init greenhouse --address 127.0.0.1 --port {port}")] {
        assert!(machine.fails(&words(&command)).contains("holds a gateway"), "{command}");
    }
}

#[test]
fn an_interrupted_init_is_run_again_and_replaces_no_history() {
    let machine = Machine::new();
    let port = free_row(101);
    let node = machine.0.path().join("clusters/greenhouse/nodes/gw-1");
    fs::create_dir_all(node.join("data/history")).unwrap();
    for name in ["node.toml", "node.member", "data/identity.pem", "data/roster.json"] {
        fs::write(node.join(name), "").unwrap();
    }
    machine.fails(&words(&format!("init greenhouse --address 127.0.0.1 --port {port}")));

    fs::remove_dir(node.join("data/history")).expect("the history has stayed");
    init(&machine, port);
    until("it is healthy", || machine.json(&["status"])["healthy"] == true);
}

#[test]
fn no_verb_guesses_among_several_clusters_if_none_is_current() {
    let c = home();
    let start = |name: &str| {
        c.ok(&words(&format!("cluster start --nodes 1 --name {name} --base-port {} --detach", free_row(102))));
    };
    for name in ["cellar", "kitchen", "trial"] {
        start(name);
    }
    c.ok(&words("cluster destroy --yes"));

    for verb in ["cluster start --detach", "cluster stop", "status", "put stray 1", "get --node gw-1"] {
        assert!(c.fails(2, &words(verb)).contains("None of cellar, kitchen is the current one"), "{verb}");
    }
    c.ok(&words("put a 1 --context kitchen"));
    let api = c.json(&words("status --context kitchen"))["nodes"][0]["api"].take();
    c.ok(&["get", "a", "--node", api.as_str().unwrap()]);

    c.ok(&words("cluster destroy --yes --name cellar"));
    assert_eq!(c.json(&["status"])["cluster"]["name"], "kitchen", "a sole cluster needs no name");
}

#[test]
#[cfg(feature = "lab")]
fn chaos_leaves_a_real_gateway_alone_unless_its_cluster_is_named() {
    let machine = Machine::new();
    let port = free_row(101);
    let greeting = notes(machine.run(&words(&format!("init greenhouse --address 127.0.0.1 --port {port}"))));
    assert!(greeting.contains(&format!("on port {port}")), "{greeting}");

    assert!(machine.fails(&["chaos"]).contains("has real gateways"));

    // With the name, it gets as far as checking that the gateways run.
    machine.ok(&words("cluster stop"));
    for naming in ["--name", "--context"] {
        assert!(machine.fails(&["chaos", naming, "greenhouse"]).contains("not all gateways"), "{naming}");
    }
}

#[test]
fn ctrl_c_also_stops_a_gateway_that_was_added_meanwhile() {
    let c = Cluster::of(1);
    let greeting = c.file() + ".out";
    let mut command = c.command(&["cluster", "start", "--config", &c.file()]);
    let mut foreground = command.stdout(fs::File::create(&greeting).unwrap()).spawn().unwrap();
    until("it greets", || fs::read_to_string(&greeting).unwrap().contains("is healthy"));
    c.ok(&words("cluster add-node"));
    c.until("the newcomer answers", || c.status_of("gw-2"));

    let pid = rustix::process::Pid::from_child(&foreground);
    rustix::process::kill_process(pid, rustix::process::Signal::INT).unwrap();

    assert!(foreground.wait().unwrap().success());
    assert!(c.fails(4, &words("status --node gw-2")).contains("nobody listens"));

    let edited = fs::read_to_string(c.file()).unwrap().replace("seed = 1", "seed = 2");
    fs::write(c.file(), edited).unwrap();
    let refusal = c.fails(1, &["cluster", "start", "--detach", "--config", &c.file()]);
    assert!(refusal.contains("node.toml") && refusal.contains("reload"), "{refusal}");
}
