//! Decides when a region's leader reports its checkpoint to the top, and when a global document can wait (H4, H13).
//! Receives and acknowledges these reports at the top.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::gossip::Gossip;
use crate::cluster::hierarchy::{Hierarchy, Lead};
use crate::cluster::session::Sessions;
use crate::data::ledger::document::{Document, RegionCheckpoint};
use crate::interface::cx::Cx;
use crate::interface::message::NewsMessage;
use crate::interface::message::news::{RegionNews, RegionNewsAck};
use crate::interface::message::uplink::BATCH_INTERVAL;
use crate::interface::params::Params;
use crate::interface::view::Liveness;
use crate::node::news::{Inbox, Outbox};
use crate::node::topology::Topology;
use crate::node::uplink;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Mono;

/// A global document marks a region's checkpoint as stale if the region has missed this many since.
const STALE_AFTER: u32 = 3;

/// A report may arrive this much later than announced.
const LATE_MAX: Duration = Duration::from_secs(30);

/// An unacknowledged report is resent after this time.
const RETRY: Duration = Duration::from_secs(2);

/// A new top-level leader waits this long for reports from all live regions, so that its first estimates are complete.
const GATHER: Duration = Duration::from_secs(1);

/// The reports that this node sends as its region's leader, and receives as the top-level leader.
#[derive(Debug, Default)]
pub(super) struct RegionReports {
    pub outbox: Outbox,
    pub inbox: Inbox,
    /// When this node has last proposed a global document, since it leads the top.
    proposed: Option<Mono>,
}

/// When to propose the next global document.
pub(super) enum Timing {
    Now,
    /// Reports are about to arrive.
    By(Mono),
    /// Nothing has changed.
    Skip,
}

impl RegionReports {
    pub(crate) fn on_top_leadership_changed(&mut self) {
        self.inbox = Inbox::default();
        self.proposed = None;
    }

    pub(crate) fn on_proposed(&mut self, now: Mono) {
        self.proposed = Some(now);
    }

    /// The region's report for the top-level leader, if due.
    pub(crate) fn take_due(&mut self, topology: Topology<'_>, now: Mono) -> Option<RegionNews> {
        let is_metered = topology.replication.is_metered();
        let sends = topology.is_leader() && (is_metered || topology.has_top());
        if !sends {
            return None;
        }

        let leader = topology.top_claim()?;
        if topology.replication.liveness_of(&leader.node).is_some_and(|liveness| liveness != Liveness::Alive) {
            return None;
        }

        let delay = if is_metered && topology.params.uplink.metered { BATCH_INTERVAL } else { Duration::ZERO };
        let report = self.outbox.take(now, &topology.me.node, leader, RETRY + 2 * delay)?;
        let next_ms = (topology.params.consensus.checkpoint_interval + delay).as_millis() as u64;
        Some(RegionNews { next_ms, ..report })
    }

    /// As the top-level leader, takes a report of a region, and returns its acknowledgement.
    pub(super) fn on_report(
        &mut self,
        cx: &mut Cx<'_>,
        hierarchy: &mut Hierarchy,
        lead: Lead,
        news: &RegionNews,
    ) -> Option<RegionNewsAck> {
        let region = &news.checkpoint.region;
        let header = hierarchy.group().accepted().header();
        if !hierarchy.group().is_leader() || !header.has_region(region) {
            return None;
        }

        let is_missed = header.regions.get(region).is_none_or(|referenced| referenced.stale_ms.is_some());
        let is_first = self.inbox.of(region).is_none();
        hierarchy.regions_mut().committed(news.checkpoint.clone());

        let top = hierarchy.group_mut(cx, lead);
        if is_first && top.leads_since().is_some_and(|since| cx.now.mono < since + GATHER) {
            top.checkpoint_now(cx);
        } else if is_missed {
            top.checkpoint_within(GATHER);
        }
        Some(self.inbox.on_news(news))
    }

    /// Takes an acknowledgement for our region, and passes any other back along the route of its report.
    pub(super) fn route_ack(
        &mut self,
        cx: &mut Cx<'_>,
        params: &Params,
        sessions: &Sessions,
        gossip: &mut Gossip,
        mut ack: RegionNewsAck,
    ) {
        ack.route.pop_if(|last| *last == params.node);
        match ack.route.last().map(|previous| sessions.link_of(previous)) {
            None if ack.region == params.region => self.outbox.on_ack(&ack),
            Some(Some(link)) => {
                let is_urgent = ack.lacks_base || ack.was_whole;
                uplink::send_or_batch(cx, gossip, link, NewsMessage::RegionNewsAck(ack).into(), is_urgent);
            }
            None | Some(None) => {}
        }
    }

    /// The regions of the global document after `parent`.
    pub(crate) fn regions_after(
        &self,
        topology: Topology<'_>,
        cx: &Cx<'_>,
        parent: &Document,
    ) -> BTreeMap<RegionId, RegionCheckpoint> {
        let Some(announced) = topology.hierarchy.map(Hierarchy::regions) else {
            return BTreeMap::new();
        };
        let fresh = topology.params.consensus.checkpoint_interval_min() * STALE_AFTER + Duration::from_secs(2);
        let mut regions = announced.contents(parent, cx.now.wall, fresh);
        for (region, referenced) in &mut regions {
            let Some(received) = self.inbox.of(region) else { continue };
            let bound = received.next + (received.next * (STALE_AFTER - 1)).min(LATE_MAX);
            referenced.stale_ms.take_if(|age| Duration::from_millis(*age) <= bound && topology.has_live_leader(region));
            referenced.observers = received.observers;
        }
        regions
    }

    /// The timing of a global document with these regions and this number of the rule set.
    pub(super) fn timing(
        &self,
        topology: Topology<'_>,
        now: Mono,
        regions: &BTreeMap<RegionId, RegionCheckpoint>,
        rules: u64,
    ) -> Timing {
        let Some(top) = topology.top().filter(|top| !top.is_changing_regions()) else {
            return Timing::Now;
        };

        let header = top.accepted().header();
        let gathered = top.leads_since().unwrap_or_default() + GATHER;
        let mut unreported = header.all_regions().filter(|(region, _)| self.inbox.of(region).is_none());
        if now < gathered && unreported.any(|(region, _)| topology.has_live_leader(region)) {
            return Timing::By(gathered);
        }

        let are_regions_unchanged = regions.iter().all(|(region, current)| {
            let changed = self.inbox.of(region).map_or(current.index, |received| received.changed);
            let before = header.regions.get(region);
            before.is_some_and(|before| {
                changed <= before.index && before.stale_ms.is_some() == current.stale_ms.is_some()
            })
        });
        let interval = topology.params.top.checkpoint_interval;
        let is_recent =
            self.proposed.is_some_and(|at| now + interval / 2 < at + interval * topology.params.uplink.idle_factor);
        let has_same_rules = header.rules.as_ref().map_or(0, |set| set.number) == rules;
        if is_recent && has_same_rules && are_regions_unchanged { Timing::Skip } else { Timing::Now }
    }
}
