//! Compares the member to which one reading belongs with the limits of its groups, for readings that arrive late.

use super::groups::{about_group, watching_rules};
use super::members::of_value;
use crate::data::alarm::about::{About, Cause, Observation};
use crate::data::alarm::finding::{Combination, Finding, Verdict};
use crate::data::alarm::index::IndexedRules;
use crate::data::alarm::scene::Scene;
use crate::data::state::entry::Key;
use sensorctl_fusion::estimate::Status;
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::partial::Sensor;
use sensorctl_fusion::rejection::Rejection;

/// Evaluates the limits of each minimum, maximum and group of switches in which a sensor counts, for that sensor's
/// member alone. Returns the rule's index with the group, the member's names, and the finding.
pub(in crate::data::alarm) fn of_member_with(
    rules: &IndexedRules,
    key: &Key,
    groups: &Groups,
    scene: &Scene<'_>,
) -> Vec<((usize, About), Vec<String>, Finding)> {
    let sensor = Sensor { node: key.origin.clone(), channel: key.channel.clone() };
    let mut found = Vec::new();
    for (group, _) in groups.of(&sensor) {
        let mut watching = watching_rules(rules, group, scene.region);
        watching.retain(|index| rules.all[*index].has_limit());
        if watching.is_empty() {
            continue;
        }

        let estimate = groups.estimate(group, Some(scene.region), scene.at);
        let side = match Combination::of(&estimate) {
            Some(Combination::Highest) => Cause::Above,
            Some(Combination::Lowest) => Cause::Below,
            _ => continue,
        };
        let mut inputs = groups.explain_inputs(group, Some(scene.region), scene.at).into_iter();
        let Some((input, mut parts)) = inputs.find(|(_, parts)| parts.iter().any(|part| part.sensor == sensor)) else {
            continue;
        };

        let is_mean =
            estimate.derived.is_some() && parts.len() > 1 && Combination::of(&input) == Some(Combination::Mean);
        // The other readers of a device have had its values on time.
        let has_copies = parts.iter().any(|part| part.rejection() == Some(Rejection::Copy));
        if !is_mean && has_copies {
            continue;
        }
        parts.retain(|part| is_mean || part.sensor == sensor);
        let value = match &parts[..] {
            _ if is_mean && input.status == Status::Ok => input.value,
            _ if is_mean => None,
            [part] if matches!(part.rejection(), None | Some(Rejection::Outlier)) => part.value,
            _ => None,
        };

        let names =
            parts.iter().map(|part| Key::new(part.sensor.node.clone(), part.sensor.channel.clone()).to_string());
        let names: Vec<String> = names.collect();
        for index in watching {
            let mut finding = of_value(&rules.all[index], &input, value);
            // One member alone cannot take the group beyond the opposite limit: a maximum is too low only if all
            // members are.
            if finding.observation.is_beyond_limit() && finding.observation.cause != Some(side) {
                finding = Finding::new(Verdict::Right, Observation { cause: None, ..finding.observation });
            }
            found.push(((index, about_group(group, scene.region)), names.clone(), finding));
        }
    }
    found
}
