//! The firing alarms of all regions, by the numbers in `@rules`. No other gateway is asked.
//!
//! Invariant: a region that cannot be reached keeps the alarms that it has reported last.

use std::collections::BTreeMap;

use sensorctl_core::data::alarm::config::AlarmConfig;
use sensorctl_core::data::alarm::rule::Severity;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::ledger::rules_report::{CHANNEL, RulesReport};
use sensorctl_core::interface::view::{Liveness, RegionView, View};
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId};

/// The firing alarms of the regions that are not closed.
pub(crate) struct Firing {
    pub rules: Vec<FiringRule>,
    /// False if alarms may fire in a region that has not reported any.
    pub is_complete: bool,
}

/// The firing alarms of one rule in one region.
pub(crate) struct FiringRule {
    pub region: RegionId,
    pub rule: String,
    /// `None` if the rule is not known here.
    pub severity: Option<Severity>,
    /// Those that are not silenced.
    pub ringing: u64,
    pub silenced: u64,
}

impl Firing {
    /// `configs` are the alarm rules in the files of the gateways.
    pub(crate) fn of(node: &Node, view: &View, configs: &[(NodeId, AlarmConfig)]) -> Self {
        let stamps = node.replica().of_channel(CHANNEL).map(|(gateway, entry)| (gateway, entry.stamp)).collect();
        let has_rules =
            node.newest_rules().alarms().next().is_some() || configs.iter().any(|(_, config)| !config.rules.is_empty());

        let mut firing = Self { rules: Vec::new(), is_complete: view.cluster.is_some() };
        for region in view.regions.iter().filter(|region| !node.roster().is_region_closed(&region.id)) {
            match last_report(view, region, &stamps) {
                Some(report) => firing.add(node, &region.id, report, configs),
                None if has_rules && !is_reachable(view, region) => firing.is_complete = false,
                None => {}
            }
        }
        firing
    }

    /// The sum of one of the numbers for each rule, without those that are 0.
    pub(crate) fn by_rule(&self, number: impl Fn(&FiringRule) -> u64) -> BTreeMap<String, u64> {
        let mut sums = BTreeMap::<String, u64>::new();
        for rule in self.rules.iter().filter(|rule| number(rule) > 0) {
            let sum = sums.entry(rule.rule.clone()).or_default();
            *sum = sum.saturating_add(number(rule));
        }
        sums
    }

    fn add(&mut self, node: &Node, region: &RegionId, report: RulesReport, configs: &[(NodeId, AlarmConfig)]) {
        if report.ringing.is_empty() {
            return;
        }

        let in_effect = node.differing_alarm_rules(region).unwrap_or_else(|| node.alarm_rules());
        for (rule, count) in report.ringing {
            let of_files = configs.iter().flat_map(|(_, config)| &config.rules);
            let known = in_effect.iter().map(|checked| checked.rule()).chain(of_files).find(|known| known.name == rule);
            let severity = known.map(|known| known.severity.unwrap_or_default());

            let silenced = report.silenced.get(&rule).copied().unwrap_or(0);
            let ringing = count.saturating_sub(silenced);
            self.rules.push(FiringRule { region: region.clone(), rule, severity, ringing, silenced });
        }
    }
}

/// The report of a region's leader, or without one the newest of a voter that has evaluated the alarms.
fn last_report(view: &View, region: &RegionView, stamps: &BTreeMap<&NodeId, Hlc>) -> Option<RulesReport> {
    let read = |gateway: &NodeId| view.rules_reports.get(gateway)?.read::<RulesReport>().ok();
    if let Some(leader) = &region.leader {
        return read(leader);
    }

    let reports = region.voters.iter().filter_map(|voter| Some((stamps.get(&voter.node), read(&voter.node)?)));
    let newest = reports.filter(|(_, report)| report.counts_alarms()).max_by_key(|(stamp, _)| *stamp);
    newest.map(|(_, report)| report)
}

fn is_reachable(view: &View, region: &RegionView) -> bool {
    view.members.iter().any(|member| member.region == region.id && member.liveness == Liveness::Alive)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use sensorctl_core::data::state::entry::Value;
    use sensorctl_values::id::{StoreId, Voter};
    use sensorctl_values::time::Wall;

    #[tokio::test]
    async fn a_region_without_a_leader_keeps_its_newest_count_of_alarms() {
        let mut view = crate::testing::closed("").await.view_as_member().await;
        let names: [NodeId; 3] = ["former", "last", "follower"].map(|name| name.parse().unwrap());
        let reports =
            [json!({ "ringing": { "ended": 1 } }), json!({ "ringing": { "wärmer": 2 } }), json!({ "number": 1 })];
        view.rules_reports = names.iter().cloned().zip(reports.iter().map(Value::of)).collect();
        view.regions[0].voters = names.iter().map(|node| Voter { node: node.clone(), store: StoreId(1) }).collect();
        view.regions[0].leader = None;
        let stamps = names.iter().zip([1, 2, 3].map(|ms| Hlc::new(Wall::from_millis(ms), 0))).collect();
        let ringing = |view: &View| last_report(view, &view.regions[0], &stamps).unwrap().ringing;

        assert_eq!(ringing(&view), [("wärmer".to_owned(), 2)].into());
        view.rules_reports.insert(names[2].clone(), Value::of(&json!({ "firing": [] })));
        assert_eq!(ringing(&view), [].into(), "the survivor has seen them end");
        view.regions[0].leader = Some(names[0].clone());
        assert_eq!(ringing(&view), [("ended".to_owned(), 1)].into());
    }
}
