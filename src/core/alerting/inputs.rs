//! What alerting may read of the rest of the node.
//!
//! # Rule
//!
//! - **W1** Each gateway publishes the rules of its file in `@alarms`. Documents repeat them until it withdraws them or
//!   is forgotten.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::alerting::Fact;
use crate::data::alarm::config::AlarmConfig;
use crate::data::alarm::losses::Loss;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::silence::Subjects;
use crate::data::alarm::state::{Alarm, Alarms};
use crate::data::ledger::rules::RuleSet;
use crate::data::ledger::rules_report::RulesReport;
use crate::data::replica::Replica;
use crate::data::roster::Roster;
use crate::data::state::entry::{Entry, Key, Value};
use crate::data::system;
use crate::data::system::{NodeInfo, SystemChannel};
use crate::interface::params::Params;
use crate::interface::view::Liveness;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{Index, NodeId, RegionId, Voter};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{Mono, Now, Wall};
use sensorctl_values::vec_map::VecSet;

/// A read-only view of the node at one moment.
pub(crate) struct Inputs<'a> {
    pub params: &'a Params,
    /// When this gateway started.
    pub started: Wall,
    pub replica: &'a Replica,
    pub roster: &'a Roster,
    pub cluster: &'a dyn Cluster,
    pub leadership: Leadership<'a>,
    /// The index of the region's newest committed document, and when it was made.
    pub index: Option<Index>,
    pub taken_at: Option<Wall>,
    /// The alarms of that document, and of the newest accepted one.
    pub committed: &'a Alarms,
    pub accepted: &'a Alarms,
    /// The agreed rules, their alarms for this region, and the fusion rules in effect.
    pub rule_set: &'a RuleSet,
    pub agreed_rules: Arc<[CheckedRule]>,
    pub fusion: &'a Arc<Rules>,
    pub has_other_regions: bool,
}

/// Who leads the region.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Leadership<'a> {
    Own,
    /// A gateway that is not known to be dead.
    Other(&'a NodeId),
    None,
}

/// Questions about other gateways, which are answered only if a rule needs them.
pub(crate) trait Cluster {
    fn liveness(&self, node: &NodeId) -> Option<Liveness>;
    /// The loss of a gateway of this region, once its readings have stopped.
    fn loss_of(&self, node: &NodeId, now: Now) -> Option<Loss>;
    /// When a gateway has last started, as far as this one knows.
    fn start_of(&self, node: &NodeId) -> Option<Wall>;
    /// Whether a gateway is known to be of another region.
    fn is_remote(&self, node: &NodeId) -> bool;
    /// The region of a gateway, also after its entries have expired.
    fn region_of(&self, node: &NodeId) -> Option<RegionId>;
    /// Whether `site` is a region without a vote, and `hub` one of the regions to which it connects.
    fn is_hub_of(&self, hub: &RegionId, site: &RegionId) -> bool;
    /// Whether a gateway is known only by its readings in the backup from which this region was restored.
    fn is_restored_here(&self, node: &NodeId) -> bool;
    /// The epoch of a region by the newest global document.
    fn epoch_of(&self, region: &RegionId) -> u64;
    /// The gateways to which this one has a link, and when each was last heard on it.
    fn peers(&self) -> BTreeMap<NodeId, Mono>;
    /// All regions by the newest documents, this one included.
    fn regions(&self, now: Wall) -> BTreeMap<RegionId, RegionState>;
}

/// The state of a region according to the newest documents.
#[derive(Debug)]
pub(crate) struct RegionState {
    pub voters: BTreeSet<Voter>,
    /// Whether the region is one of the first regions, to which the others connect.
    pub is_hub: bool,
    /// Whether the region is filtered or metered, and so has a link only to a hub.
    pub needs_hub: bool,
    /// Whether the region's report is overdue. `None` if there is no recent global document.
    pub is_overdue: Option<bool>,
}

impl Inputs<'_> {
    pub(super) fn me(&self) -> &NodeId {
        &self.params.node
    }

    pub(super) fn entry(&self, node: &NodeId, channel: &str) -> Option<&Entry> {
        self.replica.get(&Key::new(node.clone(), system::channel(channel)))
    }

    /// Publishes a value unless the replica has it. A missing entry means the default value.
    pub(super) fn publish_if_changed<T>(&self, new: &T, facts: &mut Vec<Fact>)
    where
        T: SystemChannel + Default + PartialEq,
    {
        let is_published = match self.entry(self.me(), T::NAME) {
            Some(entry) => entry.value == Value::of(new),
            None => *new == T::default(),
        };
        if !is_published {
            facts.push(Fact::Publish { channel: T::NAME, value: Value::of(new) });
        }
    }

    pub(super) fn info(&self, node: &NodeId) -> Option<&NodeInfo> {
        self.replica.member(node)
    }

    /// Whether a gateway is believed to be alive. Suspects count as alive.
    pub(super) fn is_alive(&self, node: &NodeId) -> bool {
        node == self.me() || matches!(self.cluster.liveness(node), Some(Liveness::Alive | Liveness::Suspect))
    }

    /// The regions in which a gateway is believed to be alive.
    pub(super) fn live_regions(&self) -> BTreeSet<RegionId> {
        self.replica.members().filter(|(node, _)| self.is_alive(node)).map(|(_, info)| info.region.clone()).collect()
    }

    /// The gateways of this region that have an entry, by name.
    pub(super) fn local_members(&self) -> impl Iterator<Item = &NodeId> {
        self.replica.members().map(|(node, _)| node).filter(|node| !self.cluster.is_remote(node))
    }

    /// Whether an operator has removed a gateway, or had it forgotten.
    pub(super) fn is_removed(&self, node: &NodeId) -> bool {
        if self.is_alive(node) {
            return false;
        }

        self.roster.removed_names().contains(node) || self.replica.is_forgotten(node)
    }

    /// Whether any gateway has an entry in this channel.
    pub(super) fn has_entry_in(&self, channel: &str) -> bool {
        self.replica.of_channel(channel).next().is_some()
    }

    /// The live gateways that have receivers, those of this region first.
    pub(super) fn senders(&self, alarms: &Alarms) -> Vec<NodeId> {
        let living = alarms.configs.iter().filter(|(node, config)| !config.sends.is_empty() && self.is_alive(node));
        let mut senders: Vec<NodeId> = living.map(|(node, _)| node.clone()).collect();
        senders.sort_by_key(|node| self.cluster.is_remote(node));
        senders
    }

    /// Adds the rules and the receivers to a table that was built from another evaluator's alarms.
    pub(super) fn add_rules(&self, table: &mut Alarms, region: &RegionId) {
        let names: VecSet<&str> = table.alarms.iter().map(|alarm| alarm.rule.as_str()).collect();
        table.agreed = self.rule_set.checked_alarms(region, |name| names.contains(name)).unwrap_or_default();
        table.configs.clone_from(&self.committed.configs);
        self.update_built_in(table);
    }

    /// Applies the silences to the alarms of a region, and names the receivers that `is_due` accepts and their senders.
    pub(super) fn route(
        &self,
        alarms: &mut Alarms,
        region: &RegionId,
        is_due: impl Fn(&Alarm, &str) -> bool,
        now: Wall,
    ) {
        if alarms.alarms.is_empty() {
            return;
        }

        alarms.silence(&self.rule_set.silences, region, self, now);
        if self.roster.is_region_closed(region) {
            for alarm in alarms.alarms.iter_mut().filter(|alarm| alarm.is_on()) {
                alarm.on_region_closed();
            }
        }

        let senders = self.senders(alarms);
        let reports = senders.iter().filter_map(|node| Some((node.clone(), self.replica.system(node)?)));
        alarms.route_where(&senders, &reports.collect(), is_due, now);
    }

    /// The `@rules` reports whose JSON text contains the name `field`, each with its writer and time. Most reports have
    /// none of the fields that alerting reads, and are not decoded.
    pub(super) fn reports_with<'a>(&'a self, field: &'a str) -> impl Iterator<Item = (&'a NodeId, Wall, RulesReport)> {
        let reports = self.replica.of_channel(RulesReport::NAME);
        let reports = reports.filter(move |(_, entry)| entry.value.mentions(field));
        reports.filter_map(|(node, entry)| Some((node, entry.stamp.wall(), entry.value.read().ok()?)))
    }

    /// Whether a gateway of a region has written an entry after this time.
    pub(super) fn has_run_since(&self, region: &RegionId, time: Wall) -> bool {
        let mut members = self.replica.members().filter(|(_, info)| info.region == *region);
        members.any(|(node, _)| self.replica.newest_of(node).is_some_and(|stamp| stamp.wall() > time))
    }

    /// Takes the newest rules and receivers into `alarms`. Those of a dead gateway stay until it is removed (W1).
    pub(super) fn update_configs(&self, alarms: &mut Alarms) {
        for (node, mut config) in self.replica.system_values::<AlarmConfig>() {
            // A restart with the same rules is not a change, and overrides no other gateway's rules.
            if let Some(known) = alarms.configs.get(node).filter(|known| known.rules == config.rules) {
                config.since = known.since;
            }
            alarms.configs.insert(node.clone(), config);
        }
        alarms.agreed.clone_from(&self.agreed_rules);

        alarms.configs.retain(|node, config| {
            let is_empty = config.rules.is_empty() && config.sends.is_empty();
            !is_empty && (self.entry(node, system::ALARMS).is_some() || !self.is_removed(node))
        });
        self.update_built_in(alarms);
    }

    fn update_built_in(&self, alarms: &mut Alarms) {
        if self.has_other_regions {
            alarms.add_site_lost(self.rule_set.regional_watchers());
        } else {
            alarms.built_in = None;
        }
    }
}

impl Subjects for Inputs<'_> {
    fn region_of(&self, gateway: &NodeId) -> Option<RegionId> {
        self.cluster.region_of(gateway)
    }

    fn is_hub_of(&self, hub: &RegionId, site: &RegionId) -> bool {
        self.cluster.is_hub_of(hub, site)
    }

    fn reading_of(&self, sensor: &Key) -> Option<Reading> {
        self.replica.get(sensor)?.value.reading()
    }
}
