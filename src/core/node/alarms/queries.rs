//! Answers questions about the node's alarms and their rules, and decides whether the heartbeat is sent.
//!
//! # Rule
//!
//! - **W14** No heartbeat is sent while a ringing alarm is undelivered and no other receiver has it. If the alarm's
//!   region is down, its sender reports the failure.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use crate::alerting::{Alerting, Leadership};
use crate::data::alarm::incident::Incident;
use crate::data::alarm::notification::Notification;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::Alarms;
use crate::data::ledger::rules_report::RulesReport;
use crate::node::Node;
use crate::node::alarms::inputs::{has_other_regions, with_inputs};
use crate::node::leadership::leadership;
use crate::node::topology::Topology;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

/// The heartbeat stops when a checkpoint of the region is this late.
const CHECKPOINT_LATE_MAX: Duration = Duration::from_secs(30);

impl Node {
    /// The alarms as this node evaluates them, or as last agreed. While the region has no leader, they may fire without
    /// a number.
    pub fn alarms(&self) -> Option<&Alarms> {
        self.alerting.evaluated().or(self.topology().committed_alarms())
    }

    /// The alarm rules that count in this region: the agreed ones, those of files, and the built-in one.
    pub fn alarm_rules(&self) -> Vec<CheckedRule> {
        self.with_rules_of_files(self.rule_state.applied.alarms.clone())
    }

    /// The alarm rules that count in another region. `None` if they are those of this one, as most often.
    pub fn differing_alarm_rules(&self, region: &RegionId) -> Option<Vec<CheckedRule>> {
        let set = self.rules_in_use();
        if set.tables.iter().all(|table| table.applies_in(region) == table.applies_in(&self.params.region)) {
            return None;
        }
        Some(self.with_rules_of_files(set.checked_alarms(region, |_| true).ok()?))
    }

    fn with_rules_of_files(&self, agreed: Arc<[CheckedRule]>) -> Vec<CheckedRule> {
        let configs = self.alarms().map(|alarms| alarms.configs.clone()).unwrap_or_default();
        let units = self.alarms().map(|alarms| alarms.units.clone()).unwrap_or_default();
        let mut table = Alarms { configs, units, agreed, ..Alarms::default() };
        if has_other_regions(self.topology()) {
            table.add_site_lost(self.rules_in_use().regional_watchers());
        }
        table.rules()
    }

    /// Whether the heartbeat is sent: the region has a leader and a recent checkpoint, and every firing alarm reaches
    /// somebody (W14).
    pub fn keeps_guarantees(&self, now: Wall) -> bool {
        let Some(group) = self.group() else { return false };
        let oldest = now - (self.params.consensus.checkpoint_interval + CHECKPOINT_LATE_MAX);
        let is_recent = group.committed().is_some_and(|newest| newest.header().taken_at.time.wall() > oldest);
        // Observers learn of a leader only from its checkpoints.
        let has_leader = is_recent && (group.leader().is_some() || !group.is_voter());

        let is_degraded =
            self.alerting.stops_heartbeat() || reports_of_live_members(self.topology()).any(|report| report.degraded);
        has_leader && !is_degraded && !has_undelivered(self.topology(), &self.alerting, now)
    }

    /// The alarms that this gateway has sent to a receiver, unless they are known to have ended. For receivers that
    /// forget them.
    pub fn open_notifications(&self, receiver: &str) -> Vec<Notification> {
        let open = self.alerting.open_incidents(receiver).filter(|incident| self.still_fires(incident));
        open.map(|Incident { region, alarm, .. }| {
            let prefix = if self.topology().count_regions() > 1 { format!("{region}:") } else { String::new() };
            Notification {
                by: self.params.node.clone(),
                region: (*region != self.params.region).then(|| region.clone()),
                id: alarm.number.map(|number| format!("{prefix}{number}")).unwrap_or_default(),
                to: receiver.to_owned(),
                unconfirmed: false,
                alarm: alarm.clone(),
            }
        })
        .collect()
    }

    fn still_fires(&self, incident: &Incident) -> bool {
        match self.alarms() {
            Some(own) if incident.region == self.params.region => {
                own.alarms.iter().any(|alarm| alarm.is_on() && incident.is_about(alarm))
            }
            _ => !incident.has_ended,
        }
    }

    /// The firing alarms of the regions in which no gateway runs, as their senders know them (W15).
    pub fn alarms_of_lost_regions(&self, now: Wall) -> BTreeMap<RegionId, Alarms> {
        with_inputs(self.topology(), &self.rule_state, self.quiet.outline(), |inputs| {
            self.alerting.lost_regions(inputs, now)
        })
        .unwrap_or_default()
    }

    /// Whether [`Node::alarms`] are unconfirmed, since nobody leads the region.
    pub fn are_alarms_unconfirmed(&self) -> bool {
        leadership(self.topology()) == Leadership::None
    }

    /// The regions that count as hubs. They report their alarms also if they have only the built-in rule.
    pub fn hub_regions(&self) -> Vec<RegionId> {
        self.topology().preferred_regions()
    }

    /// The alarms that this node evaluates by itself, once nobody has led its region for a while.
    pub fn alarms_without_leader(&self) -> Option<&Alarms> {
        if self.are_alarms_unconfirmed() { self.alerting.evaluated() } else { None }
    }
}

/// Whether a firing alarm of any region reaches none of its receivers.
pub(in crate::node) fn has_undelivered(topology: Topology<'_>, alerting: &Alerting, now: Wall) -> bool {
    let own = alerting.evaluated().or(topology.committed_alarms());
    if own.is_some_and(|alarms| alarms.fires_without_receivers() || alarms.reaches_nobody(now)) {
        return true;
    }

    let mut reported = reports_of_live_members(topology).filter_map(|report| report.flaws);
    reported.any(|warnings| !warnings.undelivered.is_empty() && !warnings.reaches_others)
}

/// The alarms for the next document.
pub(in crate::node) fn alarms_for_next_document(topology: Topology<'_>, alerting: &Alerting) -> Option<Box<Alarms>> {
    let alarms = alerting.leading().or_else(|| topology.accepted_alarms())?;
    let alarms = Alarms { agreed: Arc::default(), built_in: None, ..alarms.clone() };
    (alarms != Alarms::default()).then(|| Box::new(alarms))
}

fn reports_of_live_members(topology: Topology<'_>) -> impl Iterator<Item = RulesReport> {
    topology.replica().system_values().filter(move |(node, _)| topology.is_running(node)).map(|(_, report)| report)
}
