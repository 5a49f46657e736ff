//! Which alarms about lost gateways another region already fires (W6).
//!
//! A region reports its lost gateways while it has a majority, and a hub does while it has none. An alarm ends where it
//! began. So when the majority goes or returns, the newly responsible region would begin a second alarm.

use std::collections::{BTreeMap, BTreeSet};

use crate::alerting::{Inputs, RegionState};
use crate::data::alarm::about::{About, Cause};
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::Alarm;
use sensorctl_values::id::{NodeId, RegionId};

/// The handles of the alarms that fire in the regions that may report a lost gateway of this survey.
#[derive(Debug, Default)]
pub(super) struct OtherReporters(BTreeSet<u32>);

impl OtherReporters {
    pub(super) fn of<'a>(
        inputs: &Inputs<'_>,
        regions: &BTreeMap<RegionId, RegionState>,
        lost: impl Iterator<Item = &'a NodeId>,
    ) -> Self {
        // A third region may only have been cut off, and have notified its own receivers alone.
        let home = &inputs.params.region;
        let mut reporters: BTreeSet<&RegionId> = lost.filter_map(|node| Some(&inputs.info(node)?.region)).collect();
        if reporters.contains(home) {
            reporters.extend(regions.iter().filter(|(_, state)| state.is_hub).map(|(region, _)| region));
        }
        reporters.remove(home);
        if reporters.is_empty() {
            return Self::default();
        }

        // The reports of unreachable gateways are ignored, so a site that is cut off notifies its own receivers.
        let mut handles = BTreeSet::new();
        for (writer, _, report) in inputs.reports_with("firing") {
            if inputs.is_alive(writer) && inputs.info(writer).is_some_and(|info| reporters.contains(&info.region)) {
                handles.extend(report.firing.into_iter().flatten().map(|(handle, _)| handle));
            }
        }
        Self(handles)
    }

    /// Whether one of those regions fires this rule about a lost gateway.
    pub(super) fn fire(&self, rule: &CheckedRule, about: &About) -> bool {
        about.gateway.is_some() && self.0.contains(&Alarm::digest(&rule.rule().name, about, Some(Cause::Lost)))
    }
}
