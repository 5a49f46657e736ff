//! The health of the whole cluster in OpenMetrics text.
//!
//! Invariant: an unknown figure is left out. A healthy cluster has the same few series, however many regions it has.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::time::Duration;

use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use sensorctl_core::data::alarm::rule::Severity;

/// The most series of each list.
pub const SERIES_MAX: usize = 500;

type Labels = Vec<(&'static str, String)>;
type Number = Family<Labels, Gauge<f64, AtomicU64>>;

/// What one gateway knows of its cluster's health.
#[derive(Clone, Debug, Default)]
pub struct ClusterHealth {
    pub version: String,
    /// The gateway's region.
    pub region: String,
    pub region_checkpoint_age: Option<Duration>,
    pub global_checkpoint_age: Option<Duration>,
    pub problems: Vec<ProblemLabels>,
    pub warnings: Vec<ProblemLabels>,
    pub ringing: Vec<RingingAlarms>,
    /// The open regions whose alarms are not known.
    pub regions_with_unknown_alarms: Vec<String>,
}

/// A problem or a warning. A name is empty if it is not about one gateway, or one region.
///
/// Those about the cluster or a region sort first, so that the limit does not hide them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ProblemLabels {
    pub gateway: String,
    pub region: String,
    pub code: String,
}

/// The ringing alarms of one rule in one region.
#[derive(Clone, Debug)]
pub struct RingingAlarms {
    pub region: String,
    pub rule: String,
    /// `None` if the rule is not known here.
    pub severity: Option<Severity>,
    pub count: u64,
}

/// The metrics, without `# EOF`.
pub fn text(health: &ClusterHealth) -> String {
    let mut registry = Registry::with_prefix("sensorctl");
    let mut add = |name: &str, help: &str, series: Vec<(Labels, f64)>| {
        let family = Number::default();
        for (labels, value) in series {
            family.get_or_create(&labels).set(value);
        }
        registry.register(name, help, family);
    };
    let single = |labels: Labels, value: Option<f64>| Vec::from_iter(value.map(|value| (labels, value)));
    let plain = |value| single(Vec::new(), value);

    let is_healthy = health.problems.is_empty();
    add("healthy", "1 while `sensorctl status` finds no problem", plain(Some(u8::from(is_healthy).into())));
    add("build_info", "1, with this gateway's version", single(vec![("version", health.version.clone())], Some(1.0)));

    let region_age = health.region_checkpoint_age.map(|age| age.as_secs_f64());
    let global_age = health.global_checkpoint_age.map(|age| age.as_secs_f64());
    add(
        "region_checkpoint_age_seconds",
        "Age of the newest checkpoint of this gateway's region",
        single(vec![("region", health.region.clone())], region_age),
    );
    add("global_checkpoint_age_seconds", "Age of the newest global checkpoint known here", plain(global_age));

    add("problem", "Problems of the cluster that have this code, while they last", problem_series(&health.problems));
    add("problems", "All problems, also those beyond the limit of series", plain(Some(health.problems.len() as f64)));
    add("warning", "Warnings that have this code, while they last", problem_series(&health.warnings));
    add("warnings", "All warnings, also those beyond the limit of series", plain(Some(health.warnings.len() as f64)));

    let unknown = &health.regions_with_unknown_alarms;
    let total: f64 = health.ringing.iter().fold(0.0, |sum, alarms| sum + alarms.count as f64);
    add(
        "cluster_alarm",
        "Ringing alarms of a rule in any region that are not silenced, as last reported",
        alarm_series(&health.ringing),
    );
    add(
        "cluster_alarms",
        "All those alarms, also beyond the limit of series; absent while those of a region are unknown",
        plain(unknown.is_empty().then_some(total)),
    );
    // It has no limit, since the alert rules take a region that is left out for known.
    add(
        "alarms_unknown",
        "1 for each open region whose evaluated alarms have not reached this gateway, as after its start",
        unknown.iter().map(|region| (vec![("region", region.clone())], 1.0)).collect(),
    );

    let mut text = String::new();
    encode(&mut text, &registry).expect("writing to a string does not fail");
    text.trim_end_matches("# EOF\n").to_owned()
}

fn problem_series(problems: &[ProblemLabels]) -> Vec<(Labels, f64)> {
    let mut counts = BTreeMap::<&ProblemLabels, f64>::new();
    for problem in problems {
        *counts.entry(problem).or_default() += 1.0;
    }

    let series = counts.into_iter().map(|(ProblemLabels { gateway, region, code }, count)| {
        (vec![("code", code.clone()), ("region", region.clone()), ("gateway", gateway.clone())], count)
    });
    series.take(SERIES_MAX).collect()
}

/// The most severe come first. An unknown severity may be any.
fn alarm_series(ringing: &[RingingAlarms]) -> Vec<(Labels, f64)> {
    let mut sorted = Vec::from_iter(ringing);
    sorted.sort_by_key(|alarms| Reverse(alarms.severity.unwrap_or(Severity::Critical)));

    let series = sorted.into_iter().map(|RingingAlarms { region, rule, severity, count }| {
        let severity = severity.map_or("unknown", Severity::as_str).to_owned();
        (vec![("region", region.clone()), ("rule", rule.clone()), ("severity", severity)], *count as f64)
    });
    series.take(SERIES_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The lines of the series with this name, without it.
    fn series(health: &ClusterHealth, name: &str) -> Vec<String> {
        let text = text(health);
        let rests = text.lines().filter_map(|line| line.strip_prefix("sensorctl_")?.strip_prefix(name));
        rests.filter(|rest| rest.starts_with([' ', '{'])).map(|rest| rest.replace("{}", "").trim().to_owned()).collect()
    }

    #[test]
    fn an_unknown_figure_is_left_out_and_a_known_zero_is_not() {
        let zero = Some(Duration::ZERO);
        let known =
            ClusterHealth { region_checkpoint_age: zero, global_checkpoint_age: zero, ..ClusterHealth::default() };
        let unknown = ClusterHealth { regions_with_unknown_alarms: vec!["shop".into()], ..ClusterHealth::default() };
        assert_eq!(series(&unknown, "alarms_unknown"), [r#"{region="shop"} 1.0"#]);
        assert_eq!(series(&known, "alarms_unknown"), [""; 0]);
        for name in ["region_checkpoint_age_seconds", "global_checkpoint_age_seconds", "cluster_alarms"] {
            assert_eq!(series(&unknown, name), [""; 0]);
            assert!(matches!(&series(&known, name)[..], [only] if only.ends_with("0.0")), "{}", text(&known));
        }
    }

    #[test]
    fn long_lists_keep_their_totals_and_their_worst_entries() {
        let lost = |n| ProblemLabels { gateway: format!("gw-{n}"), region: "a".into(), code: "gateway_lost".into() };
        let mut problems: Vec<_> = (0..SERIES_MAX + 10).map(lost).collect();
        problems.push(ProblemLabels { gateway: String::new(), region: "z".into(), code: "no_majority".into() });
        let alarms = |rule: String, severity| RingingAlarms { region: "a".into(), rule, severity, count: 2 };
        let mut ringing: Vec<_> = (0..SERIES_MAX).map(|n| alarms(n.to_string(), Some(Severity::Warning))).collect();
        ringing.push(alarms("zu \"heiß\"".into(), Some(Severity::Critical)));
        let health = ClusterHealth { problems, ringing, ..ClusterHealth::default() };

        let (problems, alarms) = (series(&health, "problem"), series(&health, "cluster_alarm"));
        assert_eq!((problems.len(), alarms.len()), (SERIES_MAX, SERIES_MAX));
        assert!(problems.contains(&r#"{code="no_majority",region="z",gateway=""} 1.0"#.to_owned()));
        assert!(alarms.contains(&r#"{region="a",rule="zu \"heiß\"",severity="critical"} 2.0"#.to_owned()));
        let totals = ["healthy", "problems", "cluster_alarms"].map(|name| series(&health, name).concat());
        assert_eq!(totals, ["0.0", "511.0", "1002.0"]);
    }
}
