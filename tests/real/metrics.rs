//! The cluster's health in `/metrics` and in `status -o json`, and an example of each metric for the reference.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::process::Stdio;
use std::time::Duration;

use crate::capacity::Permit;
use crate::closed::Machine;
use crate::harness::{Cluster, free, free_row};
use crate::poll::until;
use crate::single_gateway::ask;
use sensorctl_core::data::alarm::state::{Alarm, Alarms, State};
use sensorctl_core::data::state::entry::Key;
use sensorctl_fusion::diagnosis::Verdict;
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::params::Rules;
use sensorctl_runtime::telemetry::health::{ClusterHealth, ProblemLabels, RingingAlarms};
use sensorctl_runtime::telemetry::{Metrics, alarms, fusion, health, readings};
use sensorctl_values::reading::Reading;
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::time::Wall;

#[test]
#[ignore = "long"]
fn the_hub_shows_the_alarm_and_the_problems_of_a_shop_also_after_its_loss() {
    let c = fleet(&["hub", "shop", "kiosk"]);
    let has = |start: &str| c.until(start, || scrape(&c).lines().any(|line| line.starts_with(start)).then_some(()));
    let alarm = r#"sensorctl_cluster_alarm{region="shop",rule="zu wärm",severity="critical"} 1"#;

    has("sensorctl_global_checkpoint_age_seconds");
    let is_well = |text: &String| {
        ["sensorctl_healthy", "sensorctl_cluster_alarms"].map(|name| value(text, name)) == [Some(1.0), Some(0.0)]
    };
    let healthy = c.until("all is well", || Some(scrape(&c)).filter(is_well));
    assert!(!healthy.contains("shop") && !healthy.contains("kiosk"), "no series is added for a region: {healthy}");

    let rules = c.home.path().join("rules.toml");
    let rule = "[[alarm]]\nname = 'zu wärm'\nsensor = 'fridge'\nabove = 5.0\nseverity = 'critical'\n";
    std::fs::write(&rules, rule).unwrap();
    c.ok(&["put", "fridge", "14", "--node", "shop-1"]);
    c.ok(&["rules", "apply", rules.to_str().unwrap()]);
    has(alarm);
    c.until("all regions use the rule", || value(&scrape(&c), "sensorctl_cluster_alarms"));

    c.ok(&["cluster", "kill", "shop-1"]);
    has(r#"sensorctl_problem{code="no_majority",region="shop",gateway=""} 1"#);
    has(r#"sensorctl_problem{code="voter_lost",region="shop",gateway="shop-1"} 1"#);
    let lost = scrape(&c);
    assert!(lost.contains(alarm), "{lost}");
    assert_eq!(
        ["sensorctl_healthy", "sensorctl_cluster_alarms"].map(|name| value(&lost, name)),
        [Some(0.0), Some(1.0)]
    );

    let status = c.json(&["status", "--node", "hub-1"]);
    let problems = status["problems"].as_array().unwrap();
    assert!(problems.iter().any(|it| it["code"] == "voter_lost" && it["subject"] == "shop-1"), "{status}");
    assert!(problems.iter().map(|it| &it["text"]).eq(status["reasons"].as_array().unwrap()), "{status}");
}

#[test]
#[ignore = "long"]
fn after_a_power_cut_the_alarms_are_unknown_until_they_are_evaluated_even_without_a_majority() {
    let c = Cluster::start();
    let total = || c.until("gw-1 answers", || try_scrape(&c));
    let has_total = |count: f64| {
        c.until("the total", || Some(total()).filter(|text| value(text, "sensorctl_cluster_alarms") == Some(count)))
    };
    apply_fridge_rule(&c);
    c.ok(&["put", "fridge", "14", "--node", "gw-1", "--ack", "checkpoint"]);
    has_total(1.0);
    c.ok(&["put", "fridge", "15", "--node", "gw-1", "--ack", "checkpoint"]);

    for gateway in ["gw-1", "gw-2", "gw-3"] {
        c.ok(&["cluster", "kill", gateway]);
    }
    let mut restart = c.command(&["cluster", "restart", "gw-1"]).stderr(Stdio::null()).spawn().unwrap();
    c.until("the alarm rings again", || {
        let text = total();
        let is_unknown = text.contains(r#"sensorctl_alarms_unknown{region="main"} 1"#);
        assert_eq!(value(&text, "sensorctl_cluster_alarms"), (!is_unknown).then_some(1.0), "{text}");
        (!is_unknown).then_some(())
    });

    c.ok(&["put", "fridge", "3", "--node", "gw-1"]);
    assert!(!has_total(0.0).contains("sensorctl_alarms_unknown{"));
    restart.wait().unwrap();
}

#[test]
#[ignore = "long"]
fn a_shop_that_is_off_when_the_hub_restarts_is_unknown_until_it_is_closed() {
    let c = fleet(&["hub", "shop", "kiosk"]);
    let unknown_becomes = |regions: &[&str]| {
        c.until("the unknown regions", || {
            let text = try_scrape(&c)?;
            let unknown =
                text.lines().filter_map(|line| line.strip_prefix("sensorctl_alarms_unknown{")?.split('"').nth(1));
            unknown.eq(regions.iter().copied()).then(|| value(&text, "sensorctl_cluster_alarms"))
        })
    };
    for site in ["shop", "kiosk"] {
        c.until("the site has no vote", || c.run(&["regions", "vote", site, "off"]).status.success().then_some(()));
    }
    apply_fridge_rule(&c);
    assert_eq!(unknown_becomes(&[]), Some(0.0));

    for gateway in ["shop-1", "kiosk-1", "hub-1"] {
        c.ok(&["cluster", "kill", gateway]);
    }
    for gateway in ["hub-1", "kiosk-1"] {
        c.run(&["cluster", "restart", gateway]);
    }
    assert_eq!(unknown_becomes(&["shop"]), None);
    c.fails(4, &["events", "--node", "hub-1"]);

    c.ok(&["regions", "close", "shop", "--node", "hub-1"]);
    assert!(unknown_becomes(&[]).is_some());
    c.until("the list is complete", || c.run(&["events", "--node", "hub-1"]).status.success().then_some(()));
}

#[test]
#[ignore = "long"]
fn the_hub_lists_each_warning_of_a_filtered_and_a_metered_site_once_and_stays_healthy() {
    let _permit = Permit::acquire(3);
    let run = |machine: &Machine, command: String| machine.ok(&command.split(' ').collect::<Vec<_>>());
    let hub = Machine::new();
    let port = free_row(101);
    run(&hub, format!("init greenhouse --region hub --name hub --address 127.0.0.1 --port {port}"));
    let sites = ["filtered", "metered"].map(|kind| {
        let line = run(&hub, format!("token gateway --region {kind} --{kind}"));
        let token = line.split_whitespace().last().unwrap();
        let site = Machine::new();
        run(&site, format!("join {token} --name {kind} --address 127.0.0.1 --port {}", free_row(101)));

        let file = site.0.path().join(format!("clusters/greenhouse/nodes/{kind}/node.toml"));
        let source = "\n[[sources]]\nkind = 'simulated'\nchannel = 'Kühlraum'\n";
        std::fs::write(&file, std::fs::read_to_string(&file).unwrap() + source).unwrap();
        site
    });
    hub.ok(&["wait", "healthy", "--timeout", "60"]);

    hub.ok(&["secure", "api", "--undo"]);
    let scraped = || {
        let api = format!("127.0.0.1:{}", port + 100);
        let (_, text) = ask(&api, "GET", "/metrics", &[("Host", &api)], "").unwrap();
        let series =
            text.lines().filter_map(|line| line.strip_prefix(r#"sensorctl_warning{code="config_not_loaded","#));
        BTreeSet::from_iter(series.map(|labels| labels.split('"').nth(3).unwrap().to_owned()))
    };
    until("the codes have arrived", || scraped().iter().eq(["filtered", "metered"]));
    assert_eq!(hub.json(&["status"])["warnings"].to_string().matches("config_not_loaded").count(), 2);
    let table = hub.ok(&["status"]);
    assert_eq!(["filtered", "metered"].map(|site| table.matches(&format!("the file of {site} ")).count()), [1, 1]);
    hub.ok(&["events"]);
    assert!(!hub.json(&["doctor", "--node", "filtered"]).to_string().contains("open files"));
    assert!(hub.json(&["doctor", "--node", "hub"]).to_string().contains("open files"));

    sites[0].ok(&["reload"]);
    until("the warning ends", || scraped().iter().eq(["metered"]));
    hub.ok(&["regions", "close", "metered"]);
    until("a closed site has none", || scraped().is_empty());
}

fn apply_fridge_rule(c: &Cluster) {
    let rules = c.home.path().join("rules.toml");
    std::fs::write(&rules, "[[alarm]]\nname = 'zu wärm'\nsensor = 'fridge'\nabove = 5.0\n").unwrap();
    let apply = ["rules", "apply", rules.to_str().unwrap()];
    c.until("the rule is applied", || c.run(&apply).status.success().then_some(()));
}

#[test]
fn a_failing_source_has_the_same_code_and_subject_at_every_gateway() {
    let c = Cluster::of(2);
    let source = "[[nodes.sources]]\nkind = 'exec'\nname = 'cold room'\nchannel = 'temp'\ncommand = ['false']\n";
    std::fs::write(c.file(), std::fs::read_to_string(c.file()).unwrap() + source).unwrap();
    c.run(&["cluster", "start", "--config", &c.file(), "--detach"]);

    let series = r#"sensorctl_problem{code="source_failing",region="main",gateway="gw-2"} 1"#;
    for (api, gateway) in c.apis.iter().zip(["gw-1", "gw-2"]) {
        c.until(series, || ask(api, "GET", "/metrics", &[("Host", api)], "")?.1.contains(series).then_some(()));

        let status = c.json(&["status", "--node", gateway]);
        let failing = status["problems"].as_array().unwrap().iter().filter(|it| it["code"] == "source_failing");
        assert_eq!(Vec::from_iter(failing.map(|it| &it["subject"])), ["cold room"], "{status}");
    }
}

/// A cluster with one gateway in each of these regions.
pub(crate) fn fleet(regions: &[&str]) -> Cluster {
    let (peers, apis) = (free(regions.len()), free(regions.len()));
    let mut text = "name = 'test'\n".to_owned();
    for ((region, listen), api) in regions.iter().zip(&peers).zip(&apis) {
        write!(text, "[[nodes]]\nid = '{region}-1'\nregion = '{region}'\nlisten = '{listen}'\napi = '{api}'\n")
            .unwrap();
    }

    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("test.toml"), text).unwrap();
    Cluster::at(home, peers, apis).started()
}

fn scrape(c: &Cluster) -> String {
    try_scrape(c).unwrap()
}

fn try_scrape(c: &Cluster) -> Option<String> {
    let (_, text) = ask(&c.apis[0], "GET", "/metrics", &[("Host", &c.apis[0])], "")?;
    text.contains("sensorctl_healthy").then_some(text)
}

/// The value of a metric without labels.
fn value(text: &str, name: &str) -> Option<f64> {
    text.lines().find_map(|line| line.strip_prefix(name)?.trim_start_matches("{}").strip_prefix(' ')?.parse().ok())
}

/// A metric as a scrape describes it.
pub(crate) struct Family {
    pub name: String,
    pub kind: String,
    pub help: String,
    pub labels: BTreeSet<String>,
}

/// The metrics in a text, none of whose label values has a comma.
pub(crate) fn families(text: &str) -> Vec<Family> {
    let families = text.split("# HELP ").skip(1).map(|part| {
        let mut lines = part.lines();
        let (name, help) = lines.next().unwrap().split_once(' ').unwrap();
        let kind = lines.next().unwrap().rsplit(' ').next().unwrap();
        let pairs = lines.filter_map(|line| Some(line.split_once('{')?.1)).flat_map(|labels| labels.split(','));
        Family {
            name: if kind == "counter" { format!("{name}_total") } else { name.to_owned() },
            kind: kind.to_owned(),
            help: help.to_owned(),
            labels: pairs.filter_map(|pair| Some(pair.split_once('=')?.0.to_owned())).collect(),
        }
    });
    families.collect()
}

/// A text with a series of each metric, by section of the reference.
pub(crate) async fn examples() -> [(&'static str, String); 4] {
    let cluster = ClusterHealth {
        region_checkpoint_age: Some(Duration::ZERO),
        global_checkpoint_age: Some(Duration::ZERO),
        problems: vec![ProblemLabels::default()],
        warnings: vec![ProblemLabels::default()],
        ringing: vec![RingingAlarms { region: "main".into(), rule: "warm".into(), severity: None, count: 1 }],
        ..ClusterHealth::default()
    };
    // No text has both an unknown region and the total of alarms.
    let unknown = health::text(&ClusterHealth { regions_with_unknown_alarms: vec!["shop".into()], ..cluster.clone() });
    let unknown = &unknown[unknown.find("# HELP sensorctl_alarms_unknown").unwrap()..];

    let now = Wall::from_millis(1_700_000_000_000);
    let region = "main".parse().unwrap();
    let channel = || "temp".parse().unwrap();
    let reading = Reading { sigma: Some(0.2), ..Reading::new(20.0, now) };
    let mut groups = Groups::new(Rules::default());
    for node in ["a", "b", "c"] {
        groups.put(&region, &node.parse().unwrap(), &channel(), &reading);
    }
    let estimates = groups.subjects().into_iter().map(|(key, region)| groups.estimate(&key, region.as_ref(), now));
    let verdict = Verdict { fault: Fault::Stuck, score: 1.0, since: now, why: String::new() };
    let sensors = readings::text(vec![(Key::new("a".parse().unwrap(), channel()), reading.clone())])
        + &fusion::text(Vec::from_iter(estimates), &[fusion::StandingFault { channel: channel(), verdict }]);

    let firing = Alarms { alarms: vec![Alarm { state: State::Ringing, ..Alarm::default() }], ..Alarms::default() };
    let report = serde_json::from_str(r#"{"failing": {"duty": {"at": 0, "why": "refused"}}}"#).unwrap();

    let counters = Metrics::default();
    counters.count_sent_estimates("taken", 1);
    counters.count_sent_readings("taken", 1);
    let view = sensorctl_gateway::testing::closed("").await.gateway.node.view().await.unwrap();

    [
        ("The whole cluster", health::text(&cluster) + unknown),
        ("Readings and estimates", sensors),
        ("Alarms of the gateway's region", alarms::text("main", &firing, &report)),
        ("The gateway itself", counters.text(&view)),
    ]
}
