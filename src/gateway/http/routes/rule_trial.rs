//! Tries rules before they are proposed: they must not watch too much, and are evaluated once.
//!
//! Agreed rules are evaluated inside every node, also after a restart, and a panic there aborts the gateway. Here the
//! same panic fails only the request.

use std::collections::BTreeMap;

use crate::history::backtest::ScopedRule;
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_core::data::alarm::evaluation::evaluate_violations;
use sensorctl_core::data::alarm::losses::NO_LOSSES;
use sensorctl_core::data::alarm::pairs::{PAIRS_MAX, widest_beyond_limit};
use sensorctl_core::data::alarm::rule::{CheckedRule, Rule};
use sensorctl_core::data::alarm::scene::Scene;
use sensorctl_core::data::ledger::rules::{ALARM, RuleSet};
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::interface::view::Liveness;
use sensorctl_fusion::groups::Groups;
use sensorctl_values::id::RegionId;
use sensorctl_values::reading::Reading;
use sensorctl_values::spelling::written;

/// Computes the estimates and alarms of a rule set from the readings that this gateway holds, and drops the result.
///
/// # Errors
/// If the set raises a region's pairs of rule and sensor above the limit.
pub(super) async fn evaluate(api: &Api, set: &RuleSet) -> Result<(), Failure> {
    let current = api.node.inspect(|node, now| {
        let entries = node.replica().iter().filter(|(key, _)| !key.channel.is_system());
        let values = Vec::from_iter(entries.map(|(key, entry)| (key.to_key(), entry.value.clone())));
        (values, node.newest_rules().clone(), node.view(now), now.wall)
    });
    let (values, base, view, at) = current.await?;

    // The node refuses a set that does not compile, and says why.
    let params = api.node.params();
    let members = BTreeMap::from_iter(view.members.iter().map(|member| (member.node.clone(), member.region.clone())));
    let Ok(fusion) = set.fusion(&params.fusion, &Vec::from_iter(members.clone())) else { return Ok(()) };

    let mut by_region: BTreeMap<&RegionId, Vec<(Key, Reading)>> = BTreeMap::from([(&params.region, Vec::new())]);
    for (key, value) in values {
        let region = members.get(&key.origin).unwrap_or(&params.region);
        by_region.entry(region).or_default().extend(value.reading().map(|reading| (key, reading)));
    }
    let gateways =
        view.members.iter().map(|member| (member.node.clone(), member.liveness != Liveness::Alive)).collect();
    let regions = view.regions.iter().map(|region| (region.id.clone(), false)).collect();
    let scene_of = |region, readings| Scene {
        at,
        region,
        rules: &fusion,
        readings,
        gateways: &gateways,
        regions: &regions,
        losses: &NO_LOSSES,
    };
    let scenes = Vec::from_iter(by_region.iter().map(|(region, readings)| scene_of(*region, readings.as_slice())));

    let alarms = alarms_of(set);
    if set.tables != base.tables {
        let former_fusion = api.node.rules().get();
        let former_alarms = alarms_of(&base);
        for scene in &scenes {
            let before =
                (&in_region(&former_alarms, scene.region)[..], &Scene { rules: &former_fusion, ..scene.clone() });
            if let Some(widest) = widest_beyond_limit(before, (&in_region(&alarms, scene.region), scene)) {
                return Err(too_many_pairs(scene.region, &widest));
            }
        }
    }

    let mut groups = Groups::without_automatic(fusion.clone());
    for (region, readings) in &by_region {
        for (key, reading) in readings {
            groups.put(region, &key.origin, &key.channel, reading);
        }
    }
    for (key, region) in groups.subjects() {
        groups.estimate(&key, region.as_ref(), at);
    }

    // The alarms of regions whose readings are not held here are tried on this region's.
    for scene in &scenes {
        let is_elsewhere = |named: &RegionId| *scene.region == params.region && !by_region.contains_key(named);
        let tried = alarms.iter().filter(|(_, regions)| {
            regions.is_empty() || regions.contains(scene.region) || regions.iter().any(is_elsewhere)
        });
        try_alarms(tried.map(|(alarm, _)| alarm.clone()).collect(), set, scene);
    }
    Ok(())
}

fn try_alarms(mut alarms: Vec<CheckedRule>, set: &RuleSet, scene: &Scene<'_>) {
    let findings = evaluate_violations(&mut alarms, scene);
    for silence in &set.silences {
        for (index, about) in findings.keys() {
            std::hint::black_box(silence.names(&alarms[*index].rule().name) && silence.names_subject(about));
        }
    }
}

fn in_region(alarms: &[ScopedRule], region: &RegionId) -> Vec<CheckedRule> {
    let applying = alarms.iter().filter(|(_, regions)| regions.is_empty() || regions.contains(region));
    applying.map(|(alarm, _)| alarm.clone()).collect()
}

fn too_many_pairs(region: &RegionId, widest: &[&CheckedRule]) -> Failure {
    let names = Vec::from_iter(widest.iter().map(|rule| format!("{:?}", rule.rule().name)));
    let why = format!(
        "the alarms of region {} would watch more than {PAIRS_MAX} pairs of rule and sensor; the widest are {}",
        written(region.as_str()),
        names.join(", ")
    );
    Failure::bad_request(why).hint("narrow their patterns, or remove some of them; nothing was changed")
}

/// The alarms of all regions.
pub(super) fn alarms_of(set: &RuleSet) -> Vec<ScopedRule> {
    let alarms = set.tables.iter().filter(|table| table.kind == ALARM).filter_map(|table| {
        let rule: Rule = serde_json::from_value(table.keys.clone().into()).ok()?;
        Some((rule.check().ok()?, table.regions.clone()))
    });
    alarms.collect()
}
