//! Where the receivers of a cluster are, and the warnings about their copies.

use std::collections::BTreeMap;

use crate::sharing::choice::Peers;
use crate::sharing::{folder, published};
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::receivers::{ReceiverLocation, ReceiverLocations};
use sensorctl_core::data::alarm::config::AlarmConfig;
use sensorctl_core::data::ledger::rules_report::{self, RulesReport};
use sensorctl_core::data::system::{self, Shares};
use sensorctl_core::node::Node;
use sensorctl_values::id::NodeId;

pub(crate) fn locations(node: &Node) -> ReceiverLocations {
    let mut rows = BTreeMap::<(NodeId, String), (Option<NodeId>, bool)>::new();
    for (owner, entry) in node.replica().of_channel(system::SHARES) {
        for (name, holders) in entry.value.read::<Shares>().into_iter().flat_map(|shares| shares.holders) {
            rows.extend(holders.into_iter().map(|holder| ((holder, name.clone()), (Some(owner.clone()), false))));
        }
    }

    // The checkpoints also know gateways whose entries have expired.
    let mut configs = node.alarms().map(|alarms| alarms.configs.clone()).unwrap_or_default();
    let entries = node.replica().of_channel(system::ALARMS);
    configs.extend(entries.filter_map(|(gateway, entry)| Some((gateway.clone(), entry.value.read().ok()?))));
    for (gateway, AlarmConfig { sends, .. }) in configs {
        let copies = published::copies(node, &gateway);
        for name in sends {
            let (copy_of, sends) = rows.entry((gateway.clone(), name.clone())).or_default();
            *sends = true;
            if let Some(copies) = &copies {
                let owner = copies.owners.get(&name).filter(|_| !copies.unused.contains(&name));
                *copy_of = owner.map(|owner| owner.node.clone());
            }
        }
    }

    let removed = node.roster().removed_names();
    let present = rows.into_iter().filter(|((gateway, _), _)| !removed.contains(gateway));
    let receivers = present.map(|((gateway, name), (owner, sends))| ReceiverLocation {
        name,
        gateway: gateway.to_string(),
        copy_of: owner.map(|owner| owner.to_string()),
        sends,
    });
    ReceiverLocations {
        schema: ReceiverLocations::SCHEMA.into(),
        may_share: published::may_share(node),
        has_peer: Peers::of(node).is_any_ready(),
        receivers: receivers.collect(),
    }
}

/// The copies in use that have no owner, and those whose holder has failed to send.
pub(crate) fn warnings(node: &Node) -> Vec<Problem> {
    let mut warnings = Vec::new();
    for (holder, copies) in published::all_copies(node) {
        if node.roster().keys_of(holder).next().is_none() {
            continue;
        }
        let report = published::entry(node, holder, rules_report::CHANNEL).and_then(|entry| entry.value.read().ok());
        let RulesReport { receivers, .. } = report.unwrap_or_default();

        for (name, owner) in copies.owners.iter().filter(|(name, _)| !copies.unused.contains(*name)) {
            let mut warn = |code, text| {
                warnings.push(Problem { subject: name.clone(), ..Problem::of_gateway(code, holder, text) });
            };
            if published::is_gone(node, owner) {
                let text = format!(
                    "{holder} has the last copy of the receiver {name:?}, since {} was removed or has a new disk: run \
                     `sensorctl alarms add-receiver` again, or delete {} in the data directory of {holder} and reload",
                    owner.node,
                    folder::file_of(name).display()
                );
                warn(Code::ReceiverOrphaned, text);
            }

            // Until another gateway has sent in its place, this is a problem.
            if let Some(failure) = receivers.failing.get(name).filter(|failure| failure.is_bypassed) {
                let text = format!(
                    "{holder} holds a copy of {name:?}, but failed to send to it, so another gateway has sent: {}. \
                     `sensorctl alarms test '{}'` tries it again",
                    failure.why,
                    name.replace('\'', r"'\''")
                );
                warn(Code::ReceiverFailing, text);
            }
        }
    }
    warnings
}
