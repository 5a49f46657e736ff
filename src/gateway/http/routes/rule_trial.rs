//! Evaluates rules once before they are proposed.
//!
//! Agreed rules are evaluated inside every node, also after a restart, and a panic there aborts the gateway. Here the
//! same panic fails only the request.

use std::collections::BTreeMap;

use crate::history::backtest::ScopedRule;
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_core::alarm::evaluation::evaluate_with_units;
use sensorctl_core::alarm::rule::Rule;
use sensorctl_core::alarm::scene::Scene;
use sensorctl_core::fusion::groups::Groups;
use sensorctl_core::ledger::rules::{ALARM, RuleSet};
use sensorctl_core::view::Liveness;

/// Computes the estimates and alarms of a rule set from the readings that this gateway holds, and drops the result.
pub(super) async fn evaluate(api: &Api, set: &RuleSet) -> Result<(), Failure> {
    let current = api.node.inspect(|node, now| {
        let entries = node.replica().iter().filter(|(key, _)| !key.channel.is_system());
        (Vec::from_iter(entries.map(|(key, entry)| (key.to_key(), entry.value.clone()))), node.view(now), now.wall)
    });
    let (values, view, at) = current.await?;
    let readings = Vec::from_iter(values.into_iter().filter_map(|(key, value)| Some((key, value.reading()?))));

    // The node refuses a set that does not compile, and says why.
    let params = api.node.params();
    let members = BTreeMap::from_iter(view.members.iter().map(|member| (member.node.clone(), member.region.clone())));
    let Ok(fusion) = set.fusion(&params.fusion, &Vec::from_iter(members.clone())) else { return Ok(()) };

    let mut groups = Groups::without_automatic(fusion.clone());
    for (key, reading) in &readings {
        groups.put(members.get(&key.origin).unwrap_or(&params.region), &key.origin, &key.channel, reading);
    }
    for (key, region) in groups.subjects() {
        groups.estimate(&key, region.as_ref(), at);
    }

    // The alarms of all regions are tried on all readings, as if both were of this region.
    let gateways =
        view.members.iter().map(|member| (member.node.clone(), member.liveness != Liveness::Alive)).collect();
    let regions = view.regions.iter().map(|region| (region.id.clone(), false)).collect();
    let scene = Scene {
        at,
        region: &params.region,
        rules: &fusion,
        readings: &readings,
        gateways: &gateways,
        regions: &regions,
    };
    let mut alarms = Vec::from_iter(alarms_of(set).into_iter().map(|(alarm, _)| alarm));
    let findings = evaluate_with_units(&mut alarms, &scene);

    for silence in &set.silences {
        for (index, about) in findings.keys() {
            std::hint::black_box(silence.names(&alarms[*index].rule().name) && silence.names_subject(about));
        }
    }
    Ok(())
}

/// The alarms of all regions.
pub(super) fn alarms_of(set: &RuleSet) -> Vec<ScopedRule> {
    let alarms = set.tables.iter().filter(|table| table.kind == ALARM).filter_map(|table| {
        let rule: Rule = serde_json::from_value(table.keys.clone().into()).ok()?;
        Some((rule.check().ok()?, table.regions.clone()))
    });
    alarms.collect()
}
