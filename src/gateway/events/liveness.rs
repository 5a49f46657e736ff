//! Dates outages by the moment at which the node noticed them, and not by the poll that reports them.

use std::collections::BTreeMap;
use std::time::Duration;

use sensorctl_api::events::Event;
use sensorctl_api::kinds::EventKind;
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::view::{Liveness, View};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// An event that is reported later than this keeps the time of its report, or `events --watch` would miss it.
const BACKDATED_MAX: Duration = Duration::from_secs(60);

/// The latest changes of liveness, by gateway.
#[derive(Default)]
pub(super) struct LivenessChanges(BTreeMap<NodeId, (Liveness, Wall)>);

impl LivenessChanges {
    pub(super) fn on_notice(&mut self, notice: &Notice, time: Wall) {
        match notice {
            Notice::Died { node } => self.0.insert(node.clone(), (Liveness::Dead, time)),
            Notice::Alive { node } => self.0.insert(node.clone(), (Liveness::Alive, time)),
            _ => None,
        };
    }

    pub(super) fn forget_old(&mut self, now: Wall) {
        self.0.retain(|_, (_, time)| (*time..*time + BACKDATED_MAX).contains(&now));
    }

    /// When the loss or return that this event reports has happened; `None` for other events.
    pub(super) fn time_of(&self, event: &Event, view: &View) -> Option<Wall> {
        let subjects = view.members.iter().filter(|member| match &event.gateway {
            Some(gateway) => member.node.as_str() == gateway,
            None => event.region.as_deref() == Some(member.region.as_str()),
        });
        let changes = subjects.filter_map(|member| self.0.get(&member.node));
        let times = |wanted: Liveness| changes.filter(move |(state, _)| *state == wanted).map(|(_, time)| *time);

        // A region is lost with its last gateway, and back with its first.
        match event.kind {
            EventKind::GatewayLost | EventKind::RegionLost => times(Liveness::Dead).max(),
            EventKind::GatewayBack | EventKind::RegionBack => times(Liveness::Alive).min(),
            _ => None,
        }
    }
}
