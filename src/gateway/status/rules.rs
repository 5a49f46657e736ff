//! What is wrong with rules and receivers, by what all gateways report of them.

use std::collections::{BTreeMap, BTreeSet};

use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::text::first_few;
use sensorctl_core::data::ledger::rules::{ALARM, DERIVED, GROUP};
use sensorctl_core::data::ledger::rules_report::{RuleWarnings, RulesReport};
use sensorctl_core::interface::view::{Liveness, View};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::vec_map::VecSet;

/// Maximum names per sentence, and maximum sentences about differing files.
const LISTED_MAX: usize = 5;

/// What the running gateways report.
pub(crate) struct Reports {
    gateways: Vec<Gateway>,
    /// The number of the newest agreed rules.
    newest: u64,
    /// The report of each region's leader; `None` if the region has no running leader.
    leaders: Vec<(RegionId, Option<RulesReport>)>,
}

struct Gateway {
    node: NodeId,
    region: RegionId,
    report: RulesReport,
}

/// Sentences for `status`.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct Findings {
    /// These make the cluster unhealthy.
    pub reasons: Vec<Problem>,
    pub notes: Vec<Problem>,
}

impl Reports {
    pub(crate) fn of(view: &View) -> Self {
        let read = |node: &NodeId| view.rules_reports.get(node).and_then(|value| value.read().ok()).unwrap_or_default();
        let alive = view.members.iter().filter(|member| member.liveness == Liveness::Alive);
        let gateways = alive.map(|member| Gateway {
            node: member.node.clone(),
            region: member.region.clone(),
            report: read(&member.node),
        });
        let gateways: Vec<Gateway> = gateways.collect();

        let report_of = |leader: &NodeId| Some(gateways.iter().find(|gateway| gateway.node == *leader)?.report.clone());
        let leaders =
            view.regions.iter().map(|region| (region.id.clone(), region.leader.as_ref().and_then(report_of))).collect();
        let numbers = gateways.iter().map(|gateway| gateway.report.number);
        Self { newest: numbers.fold(view.rules, u64::max), gateways, leaders }
    }

    /// The running gateways that do not use the newest agreed rules.
    pub(crate) fn behind(&self) -> Vec<&NodeId> {
        let behind = self.gateways.iter().filter(|gateway| gateway.report.number < self.newest);
        behind.map(|gateway| &gateway.node).collect()
    }

    /// The number of firing alarms per rule, and whether all regions have reported.
    pub(crate) fn ringing(&self) -> (BTreeMap<&str, u64>, bool) {
        let mut firing = BTreeMap::new();
        for (region, report) in &self.leaders {
            // Without a leader, each gateway evaluates the rules by itself.
            let of_members =
                self.reporting().filter(|(gateway, _)| gateway.region == *region).map(|(_, report)| report);
            let report =
                report.as_ref().or_else(|| of_members.max_by_key(|report| report.ringing.values().sum::<u64>()));
            for (rule, count) in report.into_iter().flat_map(|report| &report.ringing) {
                *firing.entry(rule.as_str()).or_default() += count;
            }
        }
        (firing, self.leaders.iter().all(|(_, report)| report.is_some()))
    }

    pub(crate) fn findings(&self) -> Findings {
        let mut found = Findings::default();
        let behind = self.behind();
        if !behind.is_empty() {
            let all = self.gateways.len();
            let newest = self.newest;
            let text = format!(
                "version {newest} of the rules is in use on {} of {all} gateways; behind: {}",
                all - behind.len(),
                list_names(&behind)
            );
            let gateways = behind.iter().map(ToString::to_string).collect();
            found.reasons.push(Problem { gateways, ..Problem::new(Code::RulesBehind, "", text) });
        }

        for (Gateway { node, .. }, report) in self.reporting() {
            if let Some(why) = &report.refused {
                let text = format!("{node} cannot use the agreed rules; upgrade it: {why}");
                found.reasons.push(Problem::of_gateway(Code::RulesRefused, node, text));
            }
            for (name, why) in report.receivers.unreachable() {
                let argument = name.replace('\'', r"'\''");
                let text = format!(
                    "{node} cannot send alarms to {name:?}: {why}. `sensorctl alarms test '{argument}'` tries it again"
                );
                let problem = Problem::of_gateway(Code::ReceiverFailing, node, text);
                found.reasons.push(Problem { subject: name.clone(), ..problem });
            }
        }

        self.add_warnings(&mut found);
        self.add_differences(&mut found);
        found
    }

    fn reporting(&self) -> impl Iterator<Item = (&Gateway, &RulesReport)> {
        self.gateways.iter().map(|gateway| (gateway, &gateway.report))
    }

    fn add_warnings(&self, found: &mut Findings) {
        const CHECK: &str = "check its names, and whether such a sensor has ever sent a reading";

        let warnings: Vec<(&RegionId, Option<&RuleWarnings>)> = self
            .leaders
            .iter()
            .map(|(region, report)| (region, report.as_ref().and_then(|report| report.flaws.as_ref())))
            .collect();
        let known = || warnings.iter().filter_map(|(region, warnings)| Some((*region, (*warnings)?)));

        // An alarm matches nothing at all only if every region says so.
        for rule in known().take(1).flat_map(|(_, warnings)| &warnings.unmatched) {
            let matches_nowhere = warnings
                .iter()
                .all(|(_, of_region)| of_region.is_some_and(|warnings| warnings.unmatched.contains(rule)));
            if !matches_nowhere {
                continue;
            }
            let is_overdue = known().all(|(_, warnings)| warnings.overdue.contains(rule));
            let list = if is_overdue { &mut found.reasons } else { &mut found.notes };
            list.push(Problem::new(Code::RuleUnmatched, rule, format!("the alarm {rule:?} matches nothing: {CHECK}")));
        }

        for (region, warnings) in known() {
            for rule in &warnings.unmatched_here {
                let list = if warnings.overdue.contains(rule) { &mut found.reasons } else { &mut found.notes };
                let text = format!("the alarm {rule:?} matches nothing in {region}: {CHECK}");
                list.push(Problem { subject: rule.clone(), ..Problem::of_region(Code::RuleUnmatched, region, text) });
            }
            found.reasons.extend(warnings.undelivered.iter().map(|(receiver, rule)| {
                let text = format!(
                    "the alarm {rule:?} rings in {region} and has not reached {receiver:?}: see `sensorctl alarms -o wide`"
                );
                Problem { subject: receiver.clone(), ..Problem::of_region(Code::AlarmUndelivered, region, text) }
            }));
        }

        let mut by_receiver: BTreeMap<&str, BTreeSet<String>> = BTreeMap::new();
        for (rule, receiver) in known().flat_map(|(_, warnings)| &warnings.unreachable) {
            by_receiver.entry(receiver).or_default().insert(format!("{rule:?}"));
        }
        for (receiver, rules) in by_receiver {
            let rules = list_names(rules);
            if receiver.is_empty() {
                let text = format!("nobody is notified of {rules}: no running gateway has a receiver");
                found.notes.push(Problem::new(Code::NoReceiver, "", text));
            } else {
                let text =
                    format!("{receiver:?} is not notified of {rules}: no running gateway has a receiver of that name");
                found.reasons.push(Problem::new(Code::ReceiverMissing, receiver, text));
            }
        }
    }

    /// Rules that differ between the gateways' files. Alarms are shared by all gateways, and groups within a region.
    /// Other settings may be meant for one gateway.
    fn add_differences(&self, found: &mut Findings) {
        let names: VecSet<&String> = self.reporting().flat_map(|(_, report)| report.file.keys()).collect();
        let mut reasons = Vec::new();
        let mut notes = Vec::new();

        for name in names {
            let is_alarm = name.starts_with(ALARM);
            let mut scopes: BTreeMap<Option<&RegionId>, BTreeMap<Option<&String>, Vec<&NodeId>>> = BTreeMap::new();
            // Skip gateways with outdated agreed rules: they still report file rules that the newest agreed rules
            // replace.
            for (gateway, report) in self.reporting().filter(|(_, report)| report.number == self.newest) {
                let digest = report.file.get(name);
                if digest.is_some() || !is_alarm {
                    let versions = scopes.entry((!is_alarm).then_some(&gateway.region)).or_default();
                    versions.entry(digest).or_default().push(&gateway.node);
                }
            }

            for versions in scopes.values().filter(|versions| versions.len() > 1) {
                let sides: Vec<String> = versions
                    .iter()
                    .take(LISTED_MAX)
                    .map(|(digest, nodes)| {
                        format!("{}{}", if digest.is_some() { "" } else { "not on " }, list_names(nodes))
                    })
                    .collect();
                let text = format!("the files of gateways differ in the rule `{name}` ({})", sides.join(" | "));
                let gateways = versions.values().flatten().take(LISTED_MAX * LISTED_MAX).map(ToString::to_string);

                let must_be_equal = is_alarm || [GROUP, DERIVED].iter().any(|kind| name.starts_with(kind));
                let list = if must_be_equal { &mut reasons } else { &mut notes };
                list.push(Problem { gateways: gateways.collect(), ..Problem::new(Code::RulesDiffer, name, text) });
            }
        }

        for (mut list, to) in [(reasons, &mut found.reasons), (notes, &mut found.notes)] {
            if let Some(more) = list.len().checked_sub(LISTED_MAX).filter(|more| *more > 0) {
                let text = format!("the files of gateways differ in {more} more rules");
                list.splice(LISTED_MAX.., [Problem::new(Code::RulesDiffer, "", text)]);
            }
            if let Some(last) = list.last_mut() {
                last.text.push_str(": make the files equal, or agree on one set with `sensorctl rules apply`");
            }
            to.extend(list);
        }
    }
}

/// The first few of some names.
fn list_names(names: impl IntoIterator<Item = impl std::fmt::Display>) -> String {
    first_few(names, LISTED_MAX)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// The findings of gateways `gw-1`, `gw-2`, … with these regions and reports. The first of each region leads it.
    fn found(all: &[(&str, Value)]) -> Findings {
        let gateway = |(at, (region, report)): (usize, &(&str, Value))| Gateway {
            node: NodeId::new(&format!("gw-{}", at + 1)).unwrap(),
            region: RegionId::new(region).unwrap(),
            report: serde_json::from_value(report.clone()).unwrap(),
        };
        let gateways: Vec<Gateway> = all.iter().enumerate().map(gateway).collect();
        let leaders: BTreeMap<_, _> =
            gateways.iter().rev().map(|it| (it.region.clone(), Some(it.report.clone()))).collect();
        let newest = all.iter().filter_map(|(_, report)| report["number"].as_u64()).max().unwrap_or_default();
        Reports { gateways, newest, leaders: leaders.into_iter().collect() }.findings()
    }

    #[test]
    fn gateways_that_lag_are_named() {
        let all = [("a", json!({ "number": 2 })), ("a", json!({ "number": 1 })), ("a", json!({}))];
        let text = "version 2 of the rules is in use on 1 of 3 gateways; behind: gw-2, gw-3".to_owned();
        assert_eq!(
            found(&all).reasons,
            [Problem { gateways: vec!["gw-2".into(), "gw-3".into()], ..Problem::new(Code::RulesBehind, "", text) }]
        );
    }

    #[test]
    fn an_alarm_of_a_region_without_a_leader_is_counted_once() {
        let region = RegionId::new("a").unwrap();
        let report: RulesReport = serde_json::from_value(json!({ "ringing": { "warm": 1 } })).unwrap();
        let gateway =
            |name| Gateway { node: NodeId::new(name).unwrap(), region: region.clone(), report: report.clone() };
        let reports = Reports { gateways: ["x", "y"].map(gateway).into(), newest: 0, leaders: vec![(region, None)] };
        assert_eq!(reports.ringing(), ([("warm", 1)].into(), false));
    }

    #[test]
    fn groups_must_be_equal_in_a_region_and_alarms_everywhere() {
        let file = |name: &str, digest: &str| json!({ "file": { name: digest } });
        let (group, alarm) = (|digest| file("fusion.group cold", digest), |digest| file("alarm warm", digest));
        let reasons = found(&[("a", group("x")), ("a", json!({})), ("a", group("x"))]).reasons;
        assert!(reasons[0].text.contains("`fusion.group cold` (not on gw-2 | gw-1, gw-3)"), "{reasons:?}");
        assert_eq!(found(&[("a", group("x")), ("b", group("y"))]), Findings::default());
        assert_eq!(found(&[("a", alarm("x")), ("a", json!({}))]), Findings::default());
        assert_eq!(found(&[("a", alarm("x")), ("b", alarm("y"))]).reasons.len(), 1);
    }

    #[test]
    fn a_rule_that_has_matched_nothing_for_too_long_is_a_problem() {
        let overdue = json!({ "flaws": { "unmatched": ["typo"], "overdue": ["typo"] } });
        assert_eq!(found(&[("a", overdue.clone()), ("b", json!({ "flaws": {} }))]), Findings::default());
        let Findings { reasons, notes } = found(&[("a", overdue.clone()), ("b", overdue)]);
        assert!(notes.is_empty() && reasons[0].text.starts_with("the alarm \"typo\" matches nothing"), "{reasons:?}");
    }

    #[test]
    fn a_rule_that_matches_in_no_region_and_one_that_reaches_nobody_are_shown() {
        let first = json!({ "flaws": { "unmatched": ["typo", "freezer"], "unreachable": { "freezer": "dutty" } } });
        let Findings { reasons, notes } = found(&[("a", first), ("b", json!({ "flaws": { "unmatched": ["typo"] } }))]);
        assert!(notes.len() == 1 && notes[0].text.starts_with("the alarm \"typo\" matches nothing"), "{notes:?}");
        assert!(reasons[0].text.starts_with("\"dutty\" is not notified of \"freezer\""), "{reasons:?}");
    }
}
