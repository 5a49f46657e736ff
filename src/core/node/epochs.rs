//! Recovery of a region that has lost its majority: the top-level leader begins an epoch, and the region follows (H17).

use std::time::Duration;

use crate::cluster::consensus::Group;
use crate::data::hlc::{Hlc, Stamp};
use crate::data::ledger::document::Document;
use crate::data::state::entry::Scope;
use crate::data::system::RegionVoters;
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::node::Node;
use crate::node::clients::RegionChange;
use crate::node::commands::refuse_or_redirect_top;
use crate::node::topology::Topology;
use sensorctl_values::id::{RegionId, RequestId, Voter};
use sensorctl_values::time::Wall;

/// After this long without a checkpoint, a region may be recovered although its known voters run.
const STALLED_AFTER: Duration = Duration::from_secs(60);

impl Node {
    pub(super) fn on_recover_region(&mut self, cx: &mut Cx<'_>, request: RequestId, region: RegionId) {
        let first = match next_epoch(self.topology(), cx, &region) {
            Ok(first) => first,
            Err(why) => return refuse_or_redirect_top(cx, self.topology(), request, why),
        };
        if let Some(hierarchy) = &mut self.hierarchy {
            hierarchy.group_mut(cx, self.region.lead()).plan_epoch(cx, region.clone(), &first);
        }
        self.clients.await_region(request, region, RegionChange::BeginEpoch(first.header().index.epoch()));
    }

    /// An observer whose entries stay in its region makes itself known to the top while the region has no majority.
    pub(super) fn announce_candidate(&mut self, cx: &mut Cx<'_>) {
        if self.params.scope == Scope::Global
            || !self.topology().is_site(&self.params.region)
            || self.replication.gossip.converged().is_none()
        {
            return;
        }

        let voters: Vec<Voter> = self.group().map(|group| group.voters().iter().cloned().collect()).unwrap_or_default();
        let needs_top = !self.topology().has_majority(&self.params.region, &voters);
        if needs_top != self.replication.needs_top {
            self.replication.needs_top = needs_top;
            self.replication.republish_self(cx, self.region.part());
        }
    }

    /// Takes over the epochs of the newest committed global document.
    pub(super) fn follow_epochs(&mut self, cx: &mut Cx<'_>) {
        let Some(global) = self.top().and_then(Group::committed).cloned() else { return };
        for region in global.header().epochs.keys().filter(|region| global.header().has_region(region)) {
            let Some(first) = global.epoch_document(region) else { continue };
            if let Some(hierarchy) = &mut self.hierarchy {
                let voters = first.header().voters.iter().cloned().collect();
                hierarchy.regions_mut().voting(RegionVoters {
                    region: region.clone(),
                    index: first.header().index,
                    voters,
                });
            }

            if *region != self.params.region {
                continue;
            }
            match self.region.group_mut() {
                Some(group) => group.enter_epoch(cx, &mut self.archive, first),
                None => self.joining.join_epoch(cx, &mut self.archive, self.region.id(), first),
            }
        }
    }
}

/// True if the region's checkpoints are long overdue. It may have lost a voter that it was just adding, of which the top never heard.
fn is_stalled(global: &Document, region: &RegionId, now: Wall) -> bool {
    let referenced = global.header().regions.get(region);
    let began = global.epoch_document(region).map(|first| first.header().taken_at.time);
    let newest = referenced.map(|referenced| referenced.taken_at).max(began);
    referenced.is_none_or(|referenced| referenced.stale_ms.is_some())
        && newest.is_some_and(|time| time.wall() + STALLED_AFTER < now)
}

/// The first document of the region's next epoch.
fn next_epoch(topology: Topology<'_>, cx: &Cx<'_>, region: &RegionId) -> Result<Document, RefusedCommand> {
    let hierarchy = topology.hierarchy.ok_or(RefusedCommand::IsFlat)?;
    let top = hierarchy.group();
    if !top.is_leader() {
        return Err(RefusedCommand::NoLeader);
    }

    let global = top.accepted();
    let listed = global.header().voters_of(region).ok_or_else(|| RefusedCommand::UnknownRegion(region.clone()))?;
    if let Some(proposed) = global.epoch_document(region)
        && top.committed().is_none_or(|committed| committed.epoch_of(region) < global.epoch_of(region))
    {
        return Ok(proposed);
    }

    let voters: Vec<Voter> = hierarchy.regions().voters(region).unwrap_or(listed).iter().cloned().collect();
    if topology.has_majority(region, &voters) && !is_stalled(global, region, cx.now.wall) {
        return Err(RefusedCommand::HasMajority(region.clone()));
    }

    let gateways = topology.replication.members().map(|(node, info)| Voter { node: node.clone(), store: info.store });
    let candidates =
        gateways.filter(|gateway| topology.runs_in(region, gateway) && !topology.is_outpost(&gateway.node));
    // A surviving voter has the most data.
    let voter = candidates.min_by_key(|candidate| !voters.contains(candidate));
    let voter = voter.ok_or_else(|| RefusedCommand::NoCandidate(region.clone()))?;

    let last = global.header().regions.get(region);
    let epoch = global.epoch_of(region).max(last.map_or(0, |last| last.index.epoch())) + 1;
    let (parent, parent_time) =
        last.map_or((global.hash(), global.header().taken_at.time), |last| (last.hash, last.taken_at));
    let taken_at = Stamp { time: Hlc::new(cx.now.wall, 0).max(parent_time.next()), node: topology.me.node.clone() };
    Ok(Document::first_of_epoch(region, epoch, voter, parent, taken_at))
}
