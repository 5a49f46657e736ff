//! A region loses the disks of most of its voters, and an operator has the top recover it (H17).

use crate::cluster::state::Cluster;
use crate::oracles::is_quorum;
use sensorctl_core::cluster::consensus::Group;
use sensorctl_core::interface::event::Command;
use sensorctl_values::id::{GroupId, NodeId};
use sensorctl_values::rng::Rng;

impl Cluster {
    /// Most or all gateways of the last region lose their disks at once.
    pub(super) fn wipe_last_region(&mut self, rng: &mut Rng) -> bool {
        if self.members.iter().any(|member| member.disk.store().cluster.is_none()) {
            return false;
        }

        let group = self.group_of(self.initial_size() - 1);
        let mut members: Vec<usize> = (0..self.members.len()).filter(|m| self.group_of(*m) == group).collect();
        rng.shuffle(&mut members);
        let origins: Vec<NodeId> = members.iter().map(|m| self.members[*m].id.clone()).collect();
        let spared = members.split_off(members.len() - rng.below(2));
        for m in members {
            self.crash_for_a_while(m, true);
            self.lose_disk(m);
        }

        // The disk of a spared gateway that is down may have any entry.
        if spared.iter().all(|m| self.members[*m].node.is_some()) {
            self.oracles.acks.majority_wiped(|key, stamp| {
                let mut copies = self.members.iter().filter_map(|member| member.node.as_ref()?.replica().get(key));
                origins.contains(&key.origin) && copies.all(|copy| copy.stamp < stamp)
            });
        }
        true
    }

    /// Asks the top's leader for a new epoch, if no quorum of the last region's voters still has its disks.
    pub(super) fn recover_last_region(&mut self) {
        if self.plan.scenario.recovery {
            self.recover_region_of(self.initial_size() - 1);
        }
    }

    /// Like `recover_last_region`, for the region of gateway `m`.
    pub(super) fn recover_region_of(&mut self, m: usize) {
        let region = self.members[m].params.region.clone();
        let group = GroupId::Region(region.clone());
        let is_lost = self
            .current_documents(&group)
            .filter_map(|document| document.voters_in(&group))
            .any(|voters| !is_quorum(&voters, |voter| !self.lost.contains(voter)));
        let leader = self
            .members
            .iter()
            .position(|member| member.node.as_ref().and_then(|node| node.top()).is_some_and(Group::is_leader));
        if is_lost && let Some(leader) = leader {
            let id = self.request();
            self.ask(leader, id, Command::RecoverRegion { region });
        }
    }
}
