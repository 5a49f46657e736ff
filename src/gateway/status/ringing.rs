//! The firing alarms of all regions, by the numbers in `@rules`. No other gateway is asked.
//!
//! Invariant: a region that cannot be reached keeps the alarms that it has reported last. One that has reported
//! none is unknown, unless it is known to have no rules.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use sensorctl_core::data::alarm::config::AlarmConfig;
use sensorctl_core::data::alarm::rule::{CheckedRule, Severity};
use sensorctl_core::data::alarm::state::{Alarms, State};
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::ledger::rules_report::{CHANNEL, RulesReport};
use sensorctl_core::interface::view::{RegionView, View};
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId};

/// The firing alarms of the regions that are not closed.
pub(crate) struct Firing {
    pub rules: Vec<FiringRule>,
    /// The regions in which alarms may fire that are not among `rules`.
    pub unknown: BTreeSet<RegionId>,
}

/// The firing alarms of one rule in one region.
pub(crate) struct FiringRule {
    pub region: RegionId,
    pub rule: String,
    /// `None` if the rule is not known here.
    pub severity: Option<Severity>,
    /// Those that are not silenced.
    pub ringing: u64,
    /// Those of `ringing` that are acknowledged.
    pub acknowledged: u64,
    pub silenced: u64,
}

impl Firing {
    /// `configs` are the alarm rules in the files of the gateways.
    pub(crate) fn of(node: &Node, view: &View, configs: &[(NodeId, AlarmConfig)]) -> Self {
        let stamps = node.replica().of_channel(CHANNEL).map(|(gateway, entry)| (gateway, entry.stamp)).collect();
        let home = &node.params().region;
        let own_evaluation = node.alarms_without_leader();

        // What a gateway has on its disk at a start may be outdated.
        let knows_rules = view.group.checkpoint.is_some() && (view.group.leader.is_some() || own_evaluation.is_some());
        let has_rules_in_files = configs.iter().any(|(_, config)| !config.rules.is_empty());
        let hubs = node.hub_regions();
        let rules_here = LazyCell::new(|| node.alarm_rules());
        let has_rules = |region| {
            // With nothing but the built-in rule, only a hub reports that no alarm fires.
            let counts = |rule: &CheckedRule| !rule.is_built_in() || hubs.contains(region);
            has_rules_in_files || node.differing_alarm_rules(region).as_ref().unwrap_or(&rules_here).iter().any(counts)
        };

        let mut firing = Self { rules: Vec::new(), unknown: node.absent_regions().into_keys().collect() };
        if view.cluster.is_none() {
            firing.unknown.extend(node.params().initial_voters.keys().chain([home]).cloned());
        }
        for region in view.regions.iter().filter(|region| !node.roster().is_region_closed(&region.id)) {
            let own = if region.id == *home { own_evaluation.map(counts_of) } else { None };
            match own.or_else(|| last_report(view, region, &stamps)) {
                Some(report) => firing.add(node, &region.id, report, configs),
                // A leader without rules evaluates nothing.
                None if knows_rules && region.leader.is_some() && !has_rules(&region.id) => {}
                None => _ = firing.unknown.insert(region.id.clone()),
            }
        }
        firing.unknown.retain(|region| !node.roster().is_region_closed(region));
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
            let acknowledged = report.acknowledged.get(&rule).copied().unwrap_or(0);
            self.rules.push(FiringRule { region: region.clone(), rule, severity, ringing, acknowledged, silenced });
        }
    }
}

/// The report of a region's leader, or without one the newest of a voter, if that has evaluated the alarms.
fn last_report(view: &View, region: &RegionView, stamps: &BTreeMap<&NodeId, Hlc>) -> Option<RulesReport> {
    let read = |gateway: &NodeId| view.rules_reports.get(gateway)?.read::<RulesReport>().ok();
    if let Some(leader) = &region.leader {
        return read(leader).filter(RulesReport::counts_alarms);
    }

    let reports = region.voters.iter().filter_map(|voter| Some((stamps.get(&voter.node), read(&voter.node)?)));
    let newest = reports.filter(|(_, report)| report.counts_alarms()).max_by_key(|(stamp, _)| *stamp);
    newest.map(|(_, report)| report)
}

/// A report with the numbers of these alarms.
fn counts_of(alarms: &Alarms) -> RulesReport {
    let mut report = RulesReport::default();
    for alarm in alarms.alarms.iter().filter(|alarm| alarm.state == State::Ringing) {
        *report.ringing.entry(alarm.rule.clone()).or_default() += 1;
        *report.silenced.entry(alarm.rule.clone()).or_default() += u64::from(alarm.silenced);
        *report.acknowledged.entry(alarm.rule.clone()).or_default() +=
            u64::from(!alarm.silenced && alarm.seen.is_some());
    }
    report
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use sensorctl_core::data::ledger::document::Counts;
    use sensorctl_core::data::state::entry::Value;
    use sensorctl_core::interface::hard_state::Position;
    use sensorctl_core::interface::view::CheckpointView;
    use sensorctl_values::id::{Hash, Index, StoreId, Voter};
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

    #[tokio::test]
    async fn a_region_is_unknown_without_an_evaluated_report_unless_it_has_a_leader_and_no_rules() {
        let closed = crate::testing::closed("").await;
        let mut view = closed.view_as_member().await;
        let position = Position { index: Index::default(), hash: Hash::of(b"") };
        view.group.checkpoint =
            Some(CheckpointView { position, taken_at: Wall::from_millis(0), counts: Counts::default() });
        view.group.leader = Some(view.members[0].node.clone());
        let leader: NodeId = "shop-1".parse().unwrap();
        view.regions = vec![RegionView { id: "shop".parse().unwrap(), ..view.regions[0].clone() }];
        let rule = toml::from_str("name = 'zu wärm'\nsensor = 'fridge'\nabove = 5.0").unwrap();
        let config = AlarmConfig { rules: vec![rule], ..AlarmConfig::default() };

        let (evaluated, of_follower) = (json!({ "flaws": {} }), json!({ "number": 1 }));
        for (has_rules, has_leader, report, is_unknown) in [
            (true, true, Some(&evaluated), false),
            (true, true, Some(&of_follower), true),
            (true, true, None, true),
            (false, true, Some(&of_follower), false),
            (false, true, None, false),
            (false, false, None, true),
        ] {
            let mut view = view.clone();
            view.regions[0].leader = has_leader.then(|| leader.clone());
            view.rules_reports = report.map(|report| (leader.clone(), Value::of(report))).into_iter().collect();
            let configs = Vec::from_iter(has_rules.then(|| (leader.clone(), config.clone())));

            let firing = closed.gateway.node.inspect(move |node, _| Firing::of(node, &view, &configs)).await.unwrap();

            let found = firing.unknown.iter().any(|region| region.as_str() == "shop");
            assert_eq!(found, is_unknown, "{has_rules} {has_leader} {report:?}");
        }
    }
}
