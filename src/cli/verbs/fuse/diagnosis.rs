//! The baselines and the reasons for fault flags in `fuse --explain`. Only a sensor's own gateway knows them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt as _, stream};

use crate::client::Client;
use crate::print::output::{print_note, two_digits};
use sensorctl_api::baselines::DiagnosisRow;
use sensorctl_api::endpoints;
use sensorctl_api::model::Estimates;

const TIMEOUT: Duration = Duration::from_secs(6);
/// Maximum concurrent requests.
const AT_ONCE: usize = 16;

/// Adds each sensor's diagnosis from its gateway, and lists the gateways that return none.
pub(super) async fn add(client: &Client, estimates: &mut Estimates) {
    let mut parts: Vec<_> = estimates.estimates.iter_mut().flat_map(|row| &mut row.contributions).collect();
    let nodes: BTreeSet<String> = parts.iter().map(|part| part.node.clone()).collect();
    let requests = stream::iter(nodes).map(|node| async move {
        let answer = client.get(&endpoints::BASELINES.with("node", &node), TIMEOUT).await;
        (node, answer)
    });
    let mut answers = requests.buffered(AT_ONCE);

    let mut found = BTreeMap::new();
    let mut silent = Vec::new();
    while let Some((node, answer)) = answers.next().await {
        match answer {
            Ok(answer) => {
                found.extend(answer.sensors.into_iter().map(|row| ((node.clone(), row.channel.clone()), row)))
            }
            Err(_) => silent.push(node),
        }
    }

    for part in &mut parts {
        part.diagnosis = found.get(&(part.node.clone(), part.channel.clone())).cloned();
    }
    if !silent.is_empty() {
        print_note(&format!("no baselines from {}: no answer", silent.join(", ")));
    }
}

/// Formats a sensor's baseline offset from its peers ± its limit. The unit is shown if it differs from the group's.
pub(super) fn baseline_text(row: &DiagnosisRow, group_unit: Option<&str>) -> Option<String> {
    let baseline = row.baseline.as_ref()?;
    let limit = baseline.limit.map(two_digits);
    let scale = limit.unwrap_or(baseline.offset.abs().max(0.1));
    let decimals = (1.0 - scale.log10().floor()).clamp(0.0, 9.0) as usize;
    let limit = limit.map(|limit| format!(" ± {limit:.decimals$}")).unwrap_or_default();
    let unit = row.unit.as_deref().filter(|unit| Some(*unit) != group_unit);
    let unit = unit.map(|unit| format!(" {unit}")).unwrap_or_default();
    let learning = if baseline.learning { " (learning)" } else { "" };
    Some(format!("{:+.decimals$}{limit}{unit}{learning}", baseline.offset))
}
