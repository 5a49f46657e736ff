//! The cluster's health in `/metrics` and in `status -o json`, and an example of each metric for the reference.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::time::Duration;

use crate::harness::{Cluster, free};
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
    let healthy =
        c.until("all is well", || Some(scrape(&c)).filter(|text| value(text, "sensorctl_healthy") == Some(1.0)));
    assert_eq!(value(&healthy, "sensorctl_cluster_alarms"), Some(0.0));
    assert!(!healthy.contains("shop") && !healthy.contains("kiosk"), "no series is added for a region: {healthy}");

    let rules = c.home.path().join("rules.toml");
    let rule = "[[alarm]]\nname = 'zu wärm'\nsensor = 'fridge'\nabove = 5.0\nseverity = 'critical'\n";
    std::fs::write(&rules, rule).unwrap();
    c.ok(&["put", "fridge", "14", "--node", "shop-1"]);
    c.ok(&["rules", "apply", rules.to_str().unwrap()]);
    has(alarm);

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
    ask(&c.apis[0], "GET", "/metrics", &[("Host", &c.apis[0])], "").unwrap().1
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
        knows_all_alarms: true,
        ..ClusterHealth::default()
    };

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
    let sensors = readings::text(&[(Key::new("a".parse().unwrap(), channel()), reading.clone())])
        + &fusion::text(&Vec::from_iter(estimates), &[fusion::StandingFault { channel: channel(), verdict }]);

    let firing = Alarms { alarms: vec![Alarm { state: State::Ringing, ..Alarm::default() }], ..Alarms::default() };
    let report = serde_json::from_str(r#"{"failing": {"duty": {"at": 0, "why": "refused"}}}"#).unwrap();

    let counters = Metrics::default();
    counters.count_sent_estimates("taken", 1);
    counters.count_sent_readings("taken", 1);
    let view = sensorctl_gateway::testing::closed("").await.gateway.node.view().await.unwrap();

    [
        ("The whole cluster", health::text(&cluster)),
        ("Readings and estimates", sensors),
        ("Alarms of the gateway's region", alarms::text("main", &firing, &report)),
        ("The gateway itself", counters.text(&view)),
    ]
}
