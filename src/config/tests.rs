use base64::prelude::{BASE64_STANDARD, Engine};

use super::locator::Locator;
use super::*;
use sensorctl_core::interface::params::{LivenessParams, Params};
use sensorctl_values::id::{NodeId, RegionId};

fn error(text: &str) -> String {
    NodeConfig::parse(text, "node.toml", &Overrides::default()).map(|_| ()).unwrap_err().to_string()
}

const MINIMAL: &str = "[cluster]\nbootstrap = [\"127.0.0.1:7402\"]\n[cluster.voters]\nmain = [\"gw-1\", \"gw-2\"]\n";

#[test]
fn an_unknown_setting_is_reported_with_its_line_and_a_suggestion() {
    let text = format!("{MINIMAL}\n[consensus]\nhearbeat_interval = \"100ms\"\n");
    assert_eq!(error(&text), "node.toml:7: unknown setting `hearbeat_interval`; did you mean `heartbeat_interval`?");
    let text = format!("{MINIMAL}[[sources]]\nkind = \"sytem\"\n");
    assert!(error(&text).ends_with("unknown value `sytem`; did you mean `system`?"), "{}", error(&text));
}

#[test]
fn all_parse_errors_are_reported_at_once() {
    let text = format!(
        "{MINIMAL}[gossip]\npush_delay = 2\nfanuot = 3\n[consensu]\na = 1\nb = 2\n[[sources]]\nkind = \"exec\"\n\
         command = 5\n[[sources]]\nkind = \"file\"\npth = \"x\"\n[node]\nid = gw-1\nregion = “main”\n"
    );
    let found = error(&text);
    let lines: Vec<&str> = found.lines().filter_map(|line| line.split(": ").next()).collect();
    let at = |n: u32| format!("node.toml:{n}");
    let expected = [at(18), at(19), at(6), at(7), at(8), at(13), at(16)];
    assert_eq!(lines, expected, "{found}");
    let endless = format!("{MINIMAL}[node]\nid = \"a\"\nprotocol = [1,\n[log]\nlevel = \"info\"\nformat = \"text\"\n");
    assert_eq!(error(&endless).lines().count(), 1, "{}", error(&endless));
}

#[test]
fn a_common_mistake_gets_one_plain_message() {
    for (text, end) in [
        ("[history]\nsize_max = \"much\"\n", "such as \"2GiB\" or \"500MB\""),
        ("[gossip]\nflush_bytes = \"1 kB\"\n", "expected a whole number, 0 or more"),
        ("[fusion]\nwalk = \"far\"\n", "expected a number"),
        ("[sources]\nkind = \"system\"\n", "write [[sources]], with double brackets"),
        ("[fusion]\ncoverage = -1.0\n", "it must be above 0 and at most 1000"),
    ] {
        let found = error(&format!("{MINIMAL}{text}"));
        assert!(found.ends_with(end) && !found.contains('\n'), "{found}");
    }
}

#[test]
fn a_wrong_type_is_named_with_its_line() {
    let text = format!("{MINIMAL}[gossip]\npush_delay = 2\n");
    assert!(
        error(&text).starts_with("node.toml:6: invalid type: integer `2`, expected a duration"),
        "{}",
        error(&text)
    );
    let text = format!("{MINIMAL}[gossip]\npush_delay = \"soon\"\n");
    assert!(error(&text).contains("\"soon\" is not a duration; write for instance"), "{}", error(&text));
}

#[test]
fn values_out_of_range_and_contradictions_are_all_reported_at_once() {
    let text = format!(
        "{MINIMAL}[consensus]\nheartbeat_interval = \"200ms\"\nelection_timeout = \"300ms\"\nvoters_max = 99\n\
         [node]\nlisten = \"0.0.0.0:7401\"\n"
    );
    let error = error(&text);
    assert!(error.contains("node.toml:7: consensus.election_timeout is 300ms; keep it at five"), "{error}");
    assert!(error.contains("node.toml:8: consensus.voters_max is 99; it must be between 1 and 15"), "{error}");
    assert!(error.contains("node.advertise must say where peers reach this node"), "{error}");
}

#[test]
fn the_largest_values_are_refused_without_overflow() {
    for (section, key, value) in [
        ("gossip", "flush_bytes", "9223372036854775807"),
        ("consensus", "heartbeat_interval", "\"2562047788015215h\""),
        ("hierarchy", "election_timeout", "\"2562047788015215h\""),
    ] {
        let found = error(&format!("{MINIMAL}[{section}]\n{key} = {value}\n"));
        assert!(found.starts_with(&format!("node.toml:6: {section}.{key} is ")), "{found}");
        assert!(found.contains("it must be between"), "{found}");
    }
}

#[test]
fn a_node_that_cannot_discover_peers_is_refused() {
    assert!(error("").contains("cluster.voters must list the cluster's initial voters"));
    assert!(error("[cluster.voters]\nmain = [\"gw-1\", \"gw-2\"]\n").contains("cluster.bootstrap is empty"));
    assert!(error("[cluster.voters]\nmain = [\"gw-1\", \"gw-1\"]\n").contains("listed already"));
    assert!(error("[cluster.voters]\neu = [\"gw-1\"]\n").contains("no voters for this node's region main"));
}

#[test]
fn a_flag_wins_over_the_environment_and_that_over_the_file() {
    let text = format!("{MINIMAL}[log]\nlevel = \"error\"\n[consensus]\nbodies_kept = 7\n");
    let vars = [("SENSORCTL_LOG_LEVEL", "warn"), ("SENSORCTL_CONSENSUS_BODIES_KEPT", "8"), ("SENSORCTL_HOME", "x")];
    let mut overrides = Overrides::from_env(vars.map(|(k, v)| (k.to_owned(), v.to_owned())).into_iter()).unwrap();
    overrides.add_flag("log.level=debug").unwrap();
    let config = NodeConfig::parse(&text, "node.toml", &overrides).unwrap();
    assert_eq!(config.log_level, "debug");
    assert_eq!(config.params.consensus.bodies_kept, 8);
}

#[test]
fn a_misspelt_override_is_refused_wherever_it_comes_from() {
    let vars = [("SENSORCTL_LOG_LEVL".to_owned(), "warn".to_owned())];
    let error = Overrides::from_env(vars.into_iter()).unwrap_err().to_string();
    assert_eq!(error, "environment SENSORCTL_LOG_LEVL: unknown setting `levl` in [log]; did you mean `level`?");
    let error = Overrides::default().add_flag("log.levl=debug").unwrap_err().to_string();
    assert_eq!(error, "--set log.levl: unknown setting `log.levl`; did you mean `log.level`?");
    let mut overrides = Overrides::default();
    overrides.add_flag("consensus.voters_max=many").unwrap();
    let error = NodeConfig::parse(MINIMAL, "node.toml", &overrides).unwrap_err().to_string();
    assert!(error.starts_with("--set consensus.voters_max: invalid type"), "{error}");
}

#[test]
fn every_field_is_documented_at_its_default() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../configs/node.toml");
    let text = std::fs::read_to_string(path).unwrap();
    // A commented-out setting has no space after its `#`, unlike a prose comment.
    let in_use = |line: &str| {
        line.strip_prefix('#').filter(|rest| !rest.is_empty() && !rest.starts_with(' ')).unwrap_or(line).to_owned()
    };
    let text = text.lines().map(in_use).collect::<Vec<_>>().join("\n");
    let written: RawNode = parse::parse(&text, &Locator::new(&text, "configs/node.toml")).unwrap();

    let defaults = RawNode {
        cluster: raw::RawCluster {
            bootstrap: written.cluster.bootstrap.clone(),
            voters: written.cluster.voters.clone(),
            ..Default::default()
        },
        sources: written.sources.clone(),
        units: written.units.clone(),
        ..RawNode::default()
    };
    assert_eq!(written, defaults, "configs/node.toml shows something else than the defaults");

    for source in &written.sources {
        let table = toml::Table::try_from(source).unwrap();
        let kind = format!("kind = \"{}\"", source.kind());
        let section = text.split("[[sources]]").find(|section| section.contains(&kind)).unwrap();
        for key in table.keys() {
            assert!(section.lines().any(|line| line.starts_with(&format!("{key} ="))), "{kind}: {key} is not shown");
        }
    }
    let kinds: Vec<&str> = written.sources.iter().map(SourceConfig::kind).collect();
    assert_eq!(kinds, SourceConfig::KINDS);

    let table: toml::Table = RawNode::default().to_toml().parse().unwrap();
    for (section, value) in &table {
        let documented =
            text.split(&format!("\n[{section}]")).nth(1).unwrap_or_else(|| panic!("[{section}] is not shown"));
        let documented = documented.split("\n[").next().unwrap();
        for key in value.as_table().unwrap().keys().filter(|key| *key != "voters") {
            let comment_above = documented
                .lines()
                .zip(documented.lines().skip(1))
                .any(|(above, line)| line.starts_with(&format!("{key} =")) && above.starts_with('#'));
            assert!(comment_above, "[{section}] {key} is not documented");
        }
    }
}

#[test]
fn the_shipped_clusters_are_valid_and_what_is_generated_by_default() {
    let configs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../configs");
    let flat = ClusterConfig::load(&configs.join("flat-3.toml")).unwrap();
    assert_eq!(flat, ClusterConfig { folder: flat.folder.clone(), ..ClusterConfig::flat("flat-3", 3) });
    let regions = ClusterConfig::load(&configs.join("regions-3x3.toml")).unwrap();
    assert_eq!(regions.nodes.len(), 9);
    for file in ["gw-1.toml", "gw-2.toml", "gw-3.toml"] {
        let path = configs.join("three-machines").join(file);
        NodeConfig::load(&path, &Overrides::default()).unwrap_or_else(|error| panic!("{error}"));
    }
}

#[test]
fn no_shipped_cluster_lacks_a_file() {
    let configs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../configs");
    for file in ["demo.toml", "flat-3.toml", "lab-replay.toml", "regions-3x3.toml"] {
        assert_eq!(check(&configs.join(file)), Ok((ConfigKind::Cluster, Vec::new())), "{file}");
    }
}

#[test]
fn a_cluster_says_which_of_its_nodes_is_wrong() {
    let text = "name = \"lab\"\n[defaults.consensus]\nvoters_max = 0\n[[nodes]]\nid = \"gw-1\"\n";
    let error = ClusterConfig::parse(text, "lab.toml").unwrap_err().to_string();
    assert!(error.contains("node gw-1") && error.contains("consensus.voters_max is 0"), "{error}");
    let error = ClusterConfig::parse("name = \"lab\"\n[[nodes]]\nid = \"a\"\n[[nodes]]\nid = \"a\"\n", "lab.toml");
    assert!(error.unwrap_err().to_string().contains("two nodes are called a"));
}

#[test]
fn an_added_node_gets_free_ports_and_others_keep_theirs() {
    let mut cluster = ClusterConfig::flat("lab", 3);
    let before: Vec<String> = (0..3).map(|i| cluster.api(i)).collect();
    let added = cluster.add_node(None);
    assert_eq!((cluster.nodes[added].id.as_str(), cluster.listen(added).as_str()), ("gw-4", "127.0.0.1:7404"));
    assert_eq!((0..3).map(|i| cluster.api(i)).collect::<Vec<_>>(), before);
    let config = NodeConfig::parse(&cluster.node_toml(added, Path::new("d")), "x", &Overrides::default()).unwrap();
    assert_eq!(config.params.initial_voters.values().next().unwrap().len(), 3);
}

#[test]
fn a_unit_that_does_not_convert_to_its_groups_names_both() {
    let text = format!(
        "{MINIMAL}[[fusion.group]]\nname = \"hall\"\nchannels = [\"**/temp\"]\nunit = \"°C\"\n\
         [[sources]]\nkind = \"simulated\"\nchannel = \"hall/temp\"\nunit = \"hPa\"\n"
    );
    let message = error(&text);
    let expected = "hall takes hall/temp of source simulated, but hPa does not convert to °C";
    assert!(message.contains("fusion.group") && message.contains(expected), "{message}");
    assert!(NodeConfig::parse(&text.replace("hPa", "°F"), "node.toml", &Overrides::default()).is_ok());
    let twice = text.replace("hPa", "K").replace("[\"**/temp\"]", "[]");
    assert!(error(&twice).contains("channels is empty"), "{}", error(&twice));
    assert!(error(&format!("{MINIMAL}[fusion]\ncoverage = 0.0\n")).contains("fusion.coverage is 0"));
    let message = error(&format!("{MINIMAL}[fusion]\nexclude = [\"[\"]\n"));
    assert!(message.contains("fusion.exclude is refused"), "{message}");
}

#[test]
fn a_mistake_in_any_source_or_dotted_key_is_reported_at_its_own_line() {
    let sources = "[[sources]]\nkind = \"system\"\n[[sources]]\nkind = \"exec\"\n";
    let after = |rest: &str| error(&format!("{MINIMAL}{sources}{rest}"));
    let message = after("command = [\"a\"]\ntimeout = \"1ms\"\n");
    assert_eq!(message, "node.toml:10: sources.timeout of exec is 1ms; it must be 10ms or more");
    assert_eq!(after("comand = [\"a\"]\n"), "node.toml:9: unknown setting `comand`; did you mean `command`?");
    assert!(after("command = [\"a\"]\nunit = 3\n").starts_with("node.toml:10: invalid type: integer `3`"));
    assert!(after("").starts_with("node.toml:7: sources.command of exec is empty"), "{}", after(""));
    let message = after("command = [\"a\"]\n[[sources]]\nkind = \"file\"\npath = \"a\"\nname = \"exec\"\n");
    assert_eq!(message, "node.toml:13: sources.name of exec is used by another source; give each a name of its own");
    let message = error(&format!("consensus.voters_max = 99\n{MINIMAL}"));
    assert_eq!(message, "node.toml:1: consensus.voters_max is 99; it must be between 1 and 15");
    let groups = "[[fusion.group]]\nname = \"a\"\nchannels = [\"a\"]\n".repeat(2);
    assert!(error(&format!("{MINIMAL}{groups}")).starts_with("node.toml:8: fusion.group is refused"));
}

#[test]
fn a_cluster_says_where_in_its_own_file_a_setting_is_wrong() {
    let message = |text: &str| ClusterConfig::parse(text, "lab.toml").unwrap_err().to_string();
    let text = "name = \"lab\"\n[defaults.log]\nlevl = \"info\"\n[[nodes]]\nid = \"gw-1\"\n";
    assert_eq!(message(text), "lab.toml:3: node gw-1: unknown setting `levl`; did you mean `level`?");
    let nodes = "name = \"lab\"\n[[nodes]]\nid = \"gw-1\"\n[[nodes]]\nid = \"gw-2\"\n";
    let own = message(&format!("{nodes}settings.consensus.voters_max = 0\n"));
    assert!(own.starts_with("lab.toml:6: node gw-2: consensus.voters_max is 0"), "{own}");
    let source = message(&format!("{nodes}[[nodes.sources]]\nkind = \"system\"\ninterval = \"0s\"\n"));
    assert!(source.starts_with("lab.toml:8: node gw-2: sources.interval of system is 0s"), "{source}");
    let region = message(&format!("{nodes}region = \"EU\"\n"));
    assert!(region.starts_with("lab.toml:6: node gw-2: node.region is refused") && !region.contains('\n'), "{region}");
    let listen = message(&format!("{nodes}listen = \"nowhere\"\n"));
    assert!(listen.starts_with("lab.toml:6: node gw-2: node.listen is"), "{listen}");
    let address = message(&format!("{nodes}api = \"nowhere\"\n"));
    assert!(address.starts_with("lab.toml:6: node gw-2: node.api is"), "{address}");
}

#[test]
fn long_values_are_truncated_in_errors() {
    let message = error(&format!("{MINIMAL}[node]\nlisten = \"{}\"\n", "x".repeat(1_000_000)));
    assert!(message.len() < 600 && message.contains("write HOST:PORT"), "{message}");
}

#[test]
fn tests_and_the_simulator_run_on_the_defaults_that_users_get() {
    let config = NodeConfig::parse(MINIMAL, "node.toml", &Overrides::default()).unwrap();
    let (users, p) = (
        config.params,
        Params::new("sensors", NodeId::new("gw-1").unwrap(), RegionId::new("main").unwrap(), "a".into()),
    );
    assert_eq!((users.scope, users.clock_skew_max, users.retain), (p.scope, p.clock_skew_max, p.retain));
    assert_eq!((users.store_interval, users.frame_bytes_max), (p.store_interval, p.frame_bytes_max));
    assert_eq!((users.gossip, users.liveness, users.consensus, users.top), (p.gossip, p.liveness, p.consensus, p.top));
}

#[test]
fn a_host_name_with_scheme_or_port_says_how_to_write_it() {
    let with = |host: &str| format!("{MINIMAL}[node]\napi_hosts = [{host:?}]\n");
    for host in ["https://sensors.example.org", "sensors.example.org:443", "", "[a"] {
        let message = error(&with(host));
        assert!(
            message.starts_with("node.toml:6: node.api_hosts names") && message.contains("without scheme"),
            "{message}"
        );
    }
    assert!(NodeConfig::parse(&with("*.Plant.example"), "node.toml", &Overrides::default()).is_ok());
}

#[test]
fn durations_are_written_as_they_are_read() {
    for text in ["500ms", "2s", "24h", "90s", "0s", "1us"] {
        let table: toml::Table = format!("v = \"{text}\"").parse().unwrap();
        let span: Span = table["v"].clone().try_into().unwrap();
        assert_eq!(span.to_string(), if text == "90s" { "90s" } else { text });
    }
}

#[test]
fn large_local_clusters_have_lower_rates_and_few_bootstrap_peers() {
    let names: Vec<String> = (1..=30).map(|i| format!("region-{i:02}")).collect();
    let many = ClusterConfig::regions("many", &names, 30);
    let node = |config: &ClusterConfig, i: usize| {
        let text = config.node_toml(i, std::path::Path::new("data"));
        NodeConfig::parse(&text, "a node", &Overrides::default()).unwrap()
    };
    let (voter, one) = (node(&many, 450), node(&many, 455));
    assert_eq!((voter.params.bootstrap.len(), one.params.bootstrap.len(), one.sources.len()), (89, 10, 1));
    assert_eq!(one.params.scope, sensorctl_core::data::state::entry::Scope::Region);
    assert_eq!(one.params.liveness.silence_max, 9 * LivenessParams::default().silence_max, "as many times as crowds");
    let intervals = [one.params.consensus.checkpoint_interval, one.params.top.checkpoint_interval];
    assert_eq!(intervals.map(|interval| interval.as_secs()), [45, 90]);
    let few = node(&ClusterConfig::regions("few", &names[..3], 3), 0);
    assert_eq!((few.params.bootstrap.len(), few.sources.len()), (8, 2));
    assert_eq!(few.params.liveness, LivenessParams::default());
    assert_eq!(few.params.scope, sensorctl_core::data::state::entry::Scope::Global);
}

/// The warnings for the file called `name` in `folder`.
fn doubts(folder: &Path, name: &str, text: &str) -> String {
    let path = folder.join(name);
    std::fs::write(&path, text).unwrap();
    check(&path).unwrap().1.join("\n").replace(&format!("{}/", folder.display()), "")
}

#[test]
fn a_token_file_without_exactly_one_line_causes_a_warning() {
    let folder = tempfile::tempdir().unwrap();
    let output = "[[outputs]]\nkind = 'prometheus'\nurl = 'https://db/write'\ntoken_file = 'token'\n";
    for (token, is_wrong) in [("abc\r\n", false), ("", true), ("abc\ndef\n", true)] {
        std::fs::write(folder.path().join("token"), token).unwrap();
        let warnings = doubts(folder.path(), "node.toml", &format!("{MINIMAL}{output}"));
        assert_eq!(warnings.contains("on one line"), is_wrong, "{token:?}: {warnings}");
    }
}

#[test]
fn the_data_directory_may_lie_in_the_home_directory() {
    let load = |folder: &Path, value: &str| {
        let path = folder.join("node.toml");
        std::fs::write(&path, format!("{MINIMAL}[node]\ndata_dir = {value:?}\n")).unwrap();
        NodeConfig::load(&path, &Overrides::default())
    };
    let folder = tempfile::tempdir().unwrap();
    let home = std::env::home_dir().unwrap();
    for text in ["~/sensorctl-test", "$HOME/sensorctl-test", "${HOME}/sensorctl-test"] {
        assert_eq!(load(folder.path(), text).unwrap().data_dir, Some(home.join("sensorctl-test")), "{text}");
    }
    assert_eq!(load(folder.path(), "data").unwrap().data_dir, Some(folder.path().join("data")));
    let message = load(folder.path(), "~bob/data").unwrap_err().to_string();
    assert!(
        message.contains("node.toml:6: node.data_dir is \"~bob/data\"") && message.contains("whole path"),
        "{message}"
    );

    // An existing folder that is literally named `~` stays in use.
    std::fs::create_dir_all(folder.path().join("~/old")).unwrap();
    let config = load(folder.path(), "~/old").unwrap();
    assert_eq!(config.data_dir, Some(folder.path().join("~/old")));
    assert!(config.doubts[0].contains("node.toml:6: node.data_dir is the folder"), "{:?}", config.doubts);
}

#[test]
fn an_address_with_http_before_it_is_read_and_named() {
    let text = "[node]\napi = \"http://127.0.0.1:7501/\"\n[cluster.voters]\nmain = [\"gw-1\"]\n";
    let config = NodeConfig::parse(text, "node.toml", &Overrides::default()).unwrap();
    assert_eq!(config.api_listen.as_deref(), Some("127.0.0.1:7501"));
    assert_eq!(config.doubts, ["node.toml:2: node.api is read as \"127.0.0.1:7501\"; write it so"]);
    assert!(error(&text.replace("http:", "https:")).contains("node.toml:2: node.api is refused"));
}

#[test]
fn patterns_that_can_never_match_are_named_with_their_lines() {
    let folder = tempfile::tempdir().unwrap();
    let message = doubts(
        folder.path(),
        "node.toml",
        &format!(
            "{MINIMAL}[fusion]\nexclude = [\"cpu load\"]\n[[fusion.group]]\nname = \"cold\"\n\
             channels = [\"cold/a/temp, cold/b/temp\"]\nnodes = [\"GW-1\"]\n\
             [[fusion.sensor]]\nsensors = \"gw-1:cold/*/temp \"\nsigma = 1.0\n"
        ),
    );
    for part in ["node.toml:9: ", "no channel has ','", "node.toml:10: ", "has 'G' in its name", "node.toml:12: "] {
        assert!(message.contains(part), "{part}: {message}");
    }
    assert!(message.contains("node.toml:6: fusion.exclude: no channel has ' '"), "{message}");
}

#[test]
fn sources_whose_files_and_programs_are_missing_are_named() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("here.csv"), "timestamp,node,sensor,value\n").unwrap();
    std::fs::write(folder.path().join("read.py"), "").unwrap();
    let source = |rest: &str| format!("{MINIMAL}[[sources]]\n{rest}\n");
    let message = |rest: &str| doubts(folder.path(), "node.toml", &source(rest));
    for (rest, expected) in [
        ("kind = \"replay\"\npath = \"here.csv\"", ""),
        ("kind = \"replay\"\npath = \"gone.csv\"", "node.toml:7: sources.path of replay"),
        ("kind = \"file\"\npath = \"/dev/no-such-port\"", "node.toml:7: sources.path of file"),
        ("kind = \"hwmon\"\nroot = \"/no-such-sys\"", "no such folder"),
        ("kind = \"exec\"\ncommand = [\"cat\", \"/proc/loadavg\"]", ""),
        ("kind = \"exec\"\ncommand = [\"no-such-program\"]", "node.toml:7: sources.command of exec names"),
        ("kind = \"exec\"\ncommand = [\"cat /proc/loadavg\"]", "each word as a text of its own"),
        ("kind = \"exec\"\ncommand = [\"cat\", \"read.py\"]", "write its whole path"),
        ("kind = \"exec\"\ncommand = [\"./read.py\"]", "chmod +x"),
        ("kind = \"exec\"\ncommand = [\"cat\", \"~/x\"]", "only a shell knows"),
    ] {
        let message = message(rest);
        assert!(message.contains(expected) && message.is_empty() == expected.is_empty(), "{rest}: {message}");
    }
}

#[test]
fn a_cluster_finds_the_files_of_its_sources_beside_its_own() {
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("here.csv"), "").unwrap();
    let text = "name = \"lab\"\n[[nodes]]\nid = \"gw-1\"\n[[nodes.sources]]\nkind = \"replay\"\npath = \"here.csv\"\n";
    assert_eq!(doubts(folder.path(), "lab.toml", text), "");
    let cluster = ClusterConfig::load(&folder.path().join("lab.toml")).unwrap();
    assert!(cluster.to_toml().contains("path = \"here.csv\""), "what was given is kept as it is");
    let node = NodeConfig::parse(&cluster.node_toml(0, Path::new("d")), "x", &Overrides::default()).unwrap();
    let SourceConfig::Replay(replay) = &node.sources[0] else { panic!("{:?}", node.sources) };
    assert!(Path::new(&replay.path).is_absolute() && replay.locate().is_ok(), "{}", replay.path);
    let message = doubts(folder.path(), "lab.toml", &text.replace("here", "gone"));
    assert!(message.starts_with("lab.toml:6: node gw-1: sources.path of replay"), "{message}");
}

#[test]
fn a_cluster_finds_the_passwords_of_its_brokers_beside_its_own_file() {
    let folder = tempfile::tempdir().unwrap();
    let (default, own) = (folder.path().join("usual"), folder.path().join("own"));
    for file in [&default, &own] {
        std::fs::write(file, "secret").unwrap();
    }
    let text = "name = \"lab\"\n[defaults.mqtt]\nserver = \"a\"\nuser = \"me\"\npassword_file = \"usual\"\n\
                [[nodes]]\nid = \"gw-1\"\n[[nodes.sources]]\nkind = \"mqtt\"\ntopics = [\"#\"]\nserver = \"b\"\n\
                user = \"me\"\npassword_file = \"own\"\n";
    assert_eq!(doubts(folder.path(), "lab.toml", text), "");
    let cluster = ClusterConfig::load(&folder.path().join("lab.toml")).unwrap();
    let node = NodeConfig::parse(&cluster.node_toml(0, Path::new("d")), "x", &Overrides::default()).unwrap();
    assert_eq!(node.mqtt.unwrap().broker.password_file, Some(default));
    let SourceConfig::Mqtt(source) = &node.sources[0] else { panic!("{:?}", node.sources) };
    assert_eq!(source.broker.as_ref().unwrap().password_file, Some(own));
}

/// Settings that name every kind of file, as a gateway's file has them.
const WITH_FILES: &str = r#"
[access]
token = "join"
[[send]]
name = "hook"
webhook_file = "hook"
header_files = { x-key = "later" }
[[send]]
name = "script"
command = ["./notify", "./notify"]
[[send]]
name = "bare"
command = ["notify"]
[[outputs]]
kind = "influx"
url = "http://127.0.0.1:9"
token_file = "secret"
[[sources]]
kind = "exec"
command = ["./notify"]
"#;

/// A folder with the files of [`WITH_FILES`], except `later`.
fn folder_with_files() -> tempfile::TempDir {
    use std::os::unix::fs::PermissionsExt;
    let folder = tempfile::tempdir().unwrap();
    for name in ["join", "hook", "secret", "notify"] {
        let path = folder.path().join(name);
        std::fs::write(&path, "http://127.0.0.1:9/ring").unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
    }
    folder
}

fn assert_files_are_in(folder: &Path, config: &NodeConfig) {
    let SourceConfig::Exec(exec) = &config.sources[0] else { panic!("{:?}", config.sources) };
    let [hook, script, bare] = &config.sends[..] else { panic!("{:?}", config.sends) };
    for (found, name) in [
        (&hook.webhook_file, "hook"),
        (&hook.header_files["x-key"], "later"),
        (&script.command[0], "notify"),
        (&bare.command[0], "notify"),
        (&config.outputs[0].token_file, "secret"),
        (&exec.command[0], "notify"),
    ] {
        assert_eq!(Path::new(found), folder.join(name));
    }
    assert_eq!(script.command[1], "./notify", "arguments stay as they are");
    assert_eq!(config.access.token, Some(TokenSource::File(folder.join("join"))));
    let [warning] = &config.doubts[..] else { panic!("{:?}", config.doubts) };
    assert!(warning.contains("send.header_files is unusable"), "{warning}");
}

#[test]
fn a_gateway_finds_every_file_and_program_beside_its_own_file() {
    let folder = folder_with_files();
    let path = folder.path().join("node.toml");
    std::fs::write(&path, WITH_FILES).unwrap();
    let config = NodeConfig::load(&path, &Overrides::default()).unwrap();
    assert_files_are_in(folder.path(), &config);
    assert!(config.to_toml().contains("webhook_file = \"hook\""), "what was given is shown as it is");
}

#[test]
fn the_gateways_of_a_cluster_find_every_file_and_program_beside_its_file() {
    let (folder, elsewhere) = (folder_with_files(), tempfile::tempdir().unwrap());
    let defaults = WITH_FILES.replace("\n[[", "\n[[defaults.").replace("[access]", "[defaults.access]");
    let path = folder.path().join("lab.toml");
    std::fs::write(&path, format!("name = \"lab\"{defaults}[[nodes]]\nid = \"gw-1\"\n")).unwrap();
    let loaded = ClusterConfig::load(&path).unwrap();
    let stored = ClusterConfig::parse_in(&loaded.to_toml(), "cluster lab", &loaded.folder).unwrap();
    for cluster in [loaded, stored] {
        let path = elsewhere.path().join("node.toml");
        std::fs::write(&path, cluster.node_toml(0, Path::new("data"))).unwrap();
        assert_files_are_in(folder.path(), &NodeConfig::load(&path, &Overrides::default()).unwrap());
    }
}

#[test]
fn invisible_characters_are_reported() {
    let message = error("[node]\n\u{a0}id = \"gw-1\"\n");
    assert!(message.starts_with("node.toml:2: has a no-break space (U+00A0)"), "{message}");
    let message = error("[node]\nid = “gw-1”\n");
    assert!(message.starts_with("node.toml:2: has a curly quote, “ (U+201C)"), "{message}");
    let text = MINIMAL.replace("[cluster]\n", "[cluster]\nname = \"lab\u{200b}\"\n");
    let config = NodeConfig::parse(&text, "node.toml", &Overrides::default()).unwrap();
    assert_eq!(config.doubts, ["node.toml:2: \"lab\\u{200b}\" has a zero-width space (U+200B); delete it"]);
}

fn from_env(vars: &[(&str, &str)]) -> Result<NodeConfig, ConfigError> {
    let vars = vars.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
    NodeConfig::parse("[cluster]\nbootstrap = [\"127.0.0.1:7402\"]", "gw-1", &Overrides::from_env(vars)?)
}

#[test]
fn variables_that_kubernetes_adds_for_a_service_are_not_settings() {
    let added = [
        ("SENSORCTL_NODE_SERVICE_HOST", "10.0.0.1"),
        ("SENSORCTL_NODE_SERVICE_PORT", "7501"),
        ("SENSORCTL_NODE_SERVICE_PORT_API", "7501"),
        ("SENSORCTL_NODE_PORT", "tcp://10.0.0.1:7501"),
        ("SENSORCTL_NODE_PORT_7501_TCP", "tcp://10.0.0.1:7501"),
        ("SENSORCTL_NODE_PORT_7501_TCP_PROTO", "tcp"),
    ];
    assert_eq!(from_env(&added).unwrap().params.node.as_str(), "gw-1");
    let message = from_env(&[("SENSORCTL_NODE_PORT", "7501")]).unwrap_err().to_string();
    assert!(message.contains("unknown setting `port`"), "{message}");
}

#[test]
fn digits_alone_may_be_a_name() {
    let config = from_env(&[("SENSORCTL_CLUSTER_NAME", "2024"), ("SENSORCTL_NODE_ID", "17")]).unwrap();
    assert_eq!((config.params.cluster.as_str(), config.params.node.as_str()), ("2024", "17"));
    let error = from_env(&[("SENSORCTL_GOSSIP_OVERLAY_DEGREE", "many")]).unwrap_err().to_string();
    assert!(error.contains("SENSORCTL_GOSSIP_OVERLAY_DEGREE"), "{error}");
}

#[test]
fn a_wildcard_api_is_advertised_with_the_peer_address() {
    let advertised = |node: &str| {
        let text = format!("[cluster]\nbootstrap = [\"127.0.0.1:7402\"]\n[node]\n{node}");
        NodeConfig::parse(&text, "gw-1", &Overrides::default()).unwrap().params.api.unwrap().to_string()
    };
    let every = "listen = \"0.0.0.0:7401\"\nadvertise = \"gw-1.lan:7401\"\napi = \"0.0.0.0:7501\"";
    assert_eq!(advertised(every), "gw-1.lan:7501");
    assert_eq!(advertised("listen = \"127.0.0.1:7401\"\napi = \"[::]:7501\""), "127.0.0.1:7501");
    assert_eq!(advertised("api = \"127.0.0.1:7600\""), "127.0.0.1:7600");
}

#[test]
fn api_access_is_set_by_role_and_a_certificate_needs_its_key() {
    let section = |lines: &str| format!("{MINIMAL}[access]\n{lines}\n");
    let wrong = error(&section("local = [\"raed\"]"));
    assert!(wrong.ends_with("unknown value `raed`; did you mean `read`?"), "{wrong}");
    let pair = rcgen::generate_simple_self_signed(["gw-1.example".to_owned()]).unwrap();
    let pem = |kind: &str, der: &[u8]| {
        format!("-----BEGIN {kind}-----\n{}\n-----END {kind}-----\n", BASE64_STANDARD.encode(der))
    };
    let (certificate, key) =
        (pem("CERTIFICATE", pair.cert.der()), pem("PRIVATE KEY", &pair.signing_key.serialize_der()));
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("gw-1.pem");
    let line = section(&format!("certificate = \"{}\"", path.display()));
    assert!(error(&line).contains("access.certificate cannot be read"), "{}", error(&line));
    for (text, why) in [("", "no certificate"), (&*certificate, "no private key")] {
        std::fs::write(&path, text).unwrap();
        assert!(error(&line).contains(why), "{}", error(&line));
    }
    std::fs::write(&path, certificate + &key).unwrap();
    let config = NodeConfig::parse(&line, "node.toml", &Overrides::default()).unwrap();
    assert_eq!(config.access.certificate, Some(path));
    let open = NodeConfig::parse(&section("anyone = [\"admin\"]"), "node.toml", &Overrides::default()).unwrap();
    assert!(open.doubts.iter().any(|doubt| doubt.contains("whoever reaches the API")), "{:?}", open.doubts);
}

#[test]
fn an_alarm_is_read_and_what_is_wrong_with_one_is_named_with_its_line() {
    let good = format!(
        "{MINIMAL}[[alarm]]\nname = \"warm\"\ngroup = \"cold\"\nabove = 5.0\nfor = \"10m\"\nsend = [\"duty\"]\n\
         [[send]]\nname = \"duty\"\nwebhook = \"http://127.0.0.1:9/ring\"\n"
    );
    let config = NodeConfig::parse(&good, "node.toml", &Overrides::default()).unwrap();
    let rule = &config.params.alarms.rules[0];
    assert_eq!((rule.name.as_str(), rule.above, rule.for_ms), ("warm", Some(5.0), 600_000));
    assert!(config.params.alarms.sends.contains("duty"));
    assert_eq!(NodeConfig::parse(&config.to_toml(), "again", &Overrides::default()).unwrap().sends, config.sends);
    for (from, to, expected) in [
        ("above = 5.0", "above = 5.0\nwhen = \"lost\"", "node.toml:9: alarm.when cannot stand beside above"),
        ("above = 5.0", "abov = 5.0", "node.toml:8: unknown setting `abov`; did you mean `above`?"),
        (
            "above = 5.0",
            "when = \"lots\"",
            "node.toml:8: alarm.when must be \"silent\", \"disagree\", \"lost\" or \"unhealthy\"",
        ),
        ("http://127.0.0.1:9/ring", "127.0.0.1:9", "node.toml:13: send.webhook is not a valid address"),
        ("webhook", "command = [\"x\"]\nwebhook", "node.toml:13: send.command conflicts with webhook"),
        ("webhook", "ca_file = \"ca.pem\"\nwebhook", "node.toml:13: send.ca_file requires a webhook that begins with"),
        ("webhook = \"http", "ca_file = \"no.pem\"\nwebhook = \"https", "node.toml:13: send.ca_file cannot be read"),
    ] {
        let message = error(&good.replace(from, to));
        assert!(message.starts_with(expected), "{message}, not {expected}");
    }
}

#[test]
fn a_broker_is_named_once_for_all_that_use_it() {
    let good = "[mqtt]\nserver = \"mqtts://broker\"\nuser = \"me\"\n[[sources]]\nkind = \"mqtt\"\ntopics = [\"a/#\"]\n\
                [cluster.voters]\nmain = [\"gw-1\"]\n";
    let config = NodeConfig::parse(good, "node.toml", &Overrides::default()).unwrap();
    let mqtt = config.mqtt.unwrap();
    assert_eq!((mqtt.prefix.as_str(), mqtt.broker.port, mqtt.broker.tls), ("sensorctl/sensors", 8883, true));
    let SourceConfig::Mqtt(source) = &config.sources[0] else { panic!("{:?}", config.sources) };
    assert_eq!(source.broker.as_ref(), Some(&mqtt.broker));
    for (from, to, expected) in [
        ("mqtts://broker", "", "node.toml:3: mqtt.user is set without server"),
        ("mqtts://broker", "http://broker", "node.toml:2: mqtt.server begins with \"http\""),
        ("user = \"me\"", "password_file = \"no/such\"", "node.toml:3: mqtt.password_file names no/such"),
        ("user = \"me\"", "prefix = \"a/#\"", "node.toml:3: mqtt.prefix is \"a/#\", which holds + or #"),
        ("a/#", "a/#/b", "node.toml:6: sources.topics of mqtt has \"a/#/b\""),
        ("[\"a/#\"]", "[]", "node.toml:6: sources.topics of mqtt is missing"),
    ] {
        let message = error(&good.replace(from, to));
        assert!(message.lines().any(|line| line.starts_with(expected)), "{message}, not {expected}");
    }
    assert!(error("[[sources]]\nkind = \"mqtt\"\ntopics = [\"a\"]\n").contains("sources.server of mqtt is missing"));
}
