//! Checkpoint reports from region leaders to the top-level leader, and the global documents built from them (H4, H13).

use std::collections::BTreeMap;
use std::time::Duration;

use crate::consensus::{Contents, Group, Snapshot};
use crate::cx::Cx;
use crate::hierarchy;
use crate::hlc::Stamp;
use crate::id::{LinkId, NodeId, RegionId};
use crate::ledger::document::{Document, RegionCheckpoint};
use crate::message::NewsMessage;
use crate::message::news::{RegionNews, RegionNewsAck};
use crate::message::uplink::BATCH_INTERVAL;
use crate::node::Node;
use crate::state::entry::{Scope, Value};
use crate::system;
use crate::system::CheckpointRef;
use crate::view::Liveness;

/// A global document marks a region's checkpoint as stale if the region has missed this many since.
const STALE_AFTER: u32 = 3;
/// A report may arrive this much later than announced.
const LATE_MAX: Duration = Duration::from_secs(30);
/// An unacknowledged report is resent after this time.
const RETRY: Duration = Duration::from_secs(2);
/// A new top-level leader waits this long for reports from all live regions, so that its first estimates are complete.
const GATHER: Duration = Duration::from_secs(1);
/// Hop limit for reports.
const HOPS_MAX: usize = 16;

impl Node {
    /// Announces a committed checkpoint of the region that this node leads.
    pub(super) fn announce(&mut self, cx: &mut Cx<'_>, checkpoint: CheckpointRef, document: &Document) {
        let summary = self.region.take_summary(checkpoint.index, checkpoint.taken_at.wall());
        let entry = (system::channel(system::CHECKPOINT), Value::of(&checkpoint));
        if !self.is_quiet() && !self.replication.is_metered() {
            self.note_checkpoint(&checkpoint);
            return self.replication.publish_together(cx, [entry].into_iter().chain(summary).collect());
        }
        self.replication.publish_scoped(cx, entry.0, entry.1, Scope::Region);
        let header = document.header();
        let substance = (header.body, header.rules.as_ref().map_or(0, |set| set.number), checkpoint.observers);
        self.quiet.outbox.on_committed(checkpoint, substance, summary.map(|(_, summary)| summary));
        self.send_news(cx);
    }

    /// Announces the newest committed checkpoint to the region, unless an entry already does. The previous leader's may
    /// have expired (W7).
    pub(super) fn share_checkpoint(&mut self, cx: &mut Cx<'_>) {
        let Some(document) = self.group().and_then(Group::committed) else { return };
        let region = self.params.region.clone();
        let header = document.header();
        let known = self.replica().of_channel(system::CHECKPOINT).filter_map(|(_, entry)| entry.value.read().ok());
        if known.filter_map(|it: CheckpointRef| (it.region == region).then_some(it.index)).max() >= Some(header.index) {
            return;
        }
        let index = header.index;
        let taken_at = header.taken_at.time;
        let counts = header.counts;
        let checkpoint = CheckpointRef { region, index, hash: document.hash(), taken_at, counts, observers: None };
        self.replication.publish_scoped(cx, system::channel(system::CHECKPOINT), Value::of(&checkpoint), Scope::Region);
    }

    /// Sends the region's report to the top-level leader, if due.
    pub(super) fn send_news(&mut self, cx: &mut Cx<'_>) {
        let is_metered = self.replication.is_metered();
        let sends = self.is_leader() && (is_metered || self.is_quiet());
        let is_gone =
            |node: &NodeId| self.replication.liveness_of(node).is_some_and(|liveness| liveness != Liveness::Alive);
        let Some(leader) = sends.then(|| self.top_claim()).flatten().filter(|leader| !is_gone(&leader.node)) else {
            return;
        };
        let delay = if is_metered { BATCH_INTERVAL } else { Duration::ZERO };
        let taken = self.quiet.outbox.take(cx.now.mono, &self.me.node, leader, RETRY + 2 * delay);
        let Some(news) = taken else { return };
        let next_ms = (self.params.consensus.checkpoint_interval + delay).as_millis() as u64;
        self.route_news(cx, RegionNews { next_ms, ..news });
    }

    #[inline(never)]
    pub(super) fn on_news_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: NewsMessage) {
        // An outpost leads nothing, and passes nothing on.
        if self.access.is_outpost_on(link) {
            return;
        }
        match message {
            NewsMessage::RegionNews(mut news) if news.route.len() < HOPS_MAX => {
                news.route.extend((news.to != self.me.node).then(|| self.me.node.clone()));
                self.route_news(cx, news);
            }
            NewsMessage::RegionNews(_) => {}
            NewsMessage::RegionNewsAck(ack) => self.route_ack(cx, ack),
        }
    }

    fn route_news(&mut self, cx: &mut Cx<'_>, news: RegionNews) {
        if news.to == self.me.node {
            return self.on_news(cx, &news);
        }
        if let Some(link) = self.next_hop(&news.to, &news.route, &[]) {
            // Until the leader has a summary, its estimates lack the region.
            let is_urgent = news.summary.is_some();
            self.send_or_batch(cx, link, NewsMessage::RegionNews(news).into(), is_urgent);
        }
    }

    fn route_ack(&mut self, cx: &mut Cx<'_>, mut ack: RegionNewsAck) {
        ack.route.pop_if(|last| *last == self.me.node);
        match ack.route.last().map(|previous| self.sessions.link_of(previous)) {
            None if ack.region == self.params.region => self.quiet.outbox.on_ack(&ack),
            Some(Some(link)) => {
                let is_urgent = ack.lacks_base || ack.was_whole;
                self.send_or_batch(cx, link, NewsMessage::RegionNewsAck(ack).into(), is_urgent);
            }
            None | Some(None) => {}
        }
    }

    fn on_news(&mut self, cx: &mut Cx<'_>, news: &RegionNews) {
        let region = &news.checkpoint.region;
        let lead = self.region.lead();
        let leads = |hierarchy: &&mut hierarchy::Hierarchy| hierarchy.group().is_leader();
        let Some(hierarchy) = self.hierarchy.as_mut().filter(leads) else { return };
        let header = hierarchy.group().accepted().header();
        if !header.has_region(region) {
            return;
        }
        let is_missed = header.regions.get(region).is_none_or(|referenced| referenced.stale_ms.is_some());
        let is_first = self.quiet.inbox.of(region).is_none();
        hierarchy.regions_mut().committed(news.checkpoint.clone());
        let top = hierarchy.group_mut(cx, lead);
        if is_first && top.leads_since().is_some_and(|since| cx.now.mono < since + GATHER) {
            top.checkpoint_now(cx);
        } else if is_missed {
            top.checkpoint_within(GATHER);
        }
        let ack = self.quiet.inbox.on_news(news);
        self.route_ack(cx, ack);
    }

    /// The regions of the global document after `parent`.
    fn regions_to_name(&self, cx: &Cx<'_>, parent: &Document) -> BTreeMap<RegionId, RegionCheckpoint> {
        let Some(announced) = self.hierarchy.as_ref().map(hierarchy::Hierarchy::regions) else {
            return BTreeMap::new();
        };
        let fresh = self.params.consensus.checkpoint_interval_min() * STALE_AFTER + Duration::from_secs(2);
        let mut regions = announced.contents(parent, cx.now.wall, fresh);
        for (region, referenced) in &mut regions {
            let Some(received) = self.quiet.inbox.of(region) else { continue };
            let bound = received.next + (received.next * (STALE_AFTER - 1)).min(LATE_MAX);
            referenced.stale_ms.take_if(|age| Duration::from_millis(*age) <= bound && self.has_living_leader(region));
            referenced.observers = received.observers;
        }
        regions
    }

    fn has_living_leader(&self, region: &RegionId) -> bool {
        let leader = self.hierarchy.as_ref().and_then(|hierarchy| hierarchy.regions().leader(region));
        let is_alive = |node| matches!(self.replication.liveness_of(node), Some(Liveness::Alive | Liveness::Suspect));
        leader.is_some_and(|claim| claim.node == self.me.node || is_alive(&claim.node))
    }

    /// True if the next global document can wait: nothing has changed, or reports are about to arrive.
    fn may_wait(&mut self, cx: &mut Cx<'_>, regions: &BTreeMap<RegionId, RegionCheckpoint>, rules: u64) -> bool {
        let Some(top) = self.top().filter(|top| self.is_quiet() && !top.is_changing_regions()) else { return false };
        let header = top.accepted().header();
        let gathered = top.leads_since().unwrap_or_default() + GATHER;
        let is_awaited = |region| self.quiet.inbox.of(region).is_none() && self.has_living_leader(region);
        if cx.now.mono < gathered && header.all_regions().any(|(region, _)| is_awaited(region)) {
            let lead = self.region.lead();
            self.hierarchy.iter_mut().for_each(|hierarchy| hierarchy.group_mut(cx, lead).checkpoint_by(gathered));
            return true;
        }
        let is_named = |(region, now): (&RegionId, &RegionCheckpoint)| {
            let changed = self.quiet.inbox.of(region).map_or(now.index, |received| received.changed);
            let before = header.regions.get(region);
            before.is_some_and(|before| changed <= before.index && before.stale_ms.is_some() == now.stale_ms.is_some())
        };
        let interval = self.params.top.checkpoint_interval;
        let is_recent = self
            .quiet
            .proposed
            .is_some_and(|at| cx.now.mono + interval / 2 < at + interval * self.params.uplink.idle_factor);
        is_recent && header.rules.as_ref().map_or(0, |set| set.number) == rules && regions.iter().all(is_named)
    }

    /// Proposes a global document with the newest checkpoints of all regions (H4), unless it may wait.
    pub(super) fn propose_global(&mut self, cx: &mut Cx<'_>) {
        let Some(parent) = self.top().map(|top| top.accepted().clone()) else { return };
        let regions = self.regions_to_name(cx, &parent);
        let rules = self.rules_for_document(true);
        if self.may_wait(cx, &regions, rules.set.as_ref().map_or(0, |set| set.number)) {
            return;
        }
        let stamp = self.replication.issue(cx);
        let time = self.replication.checkpoint_time(cx, stamp, parent.header().taken_at.time);
        let counts = hierarchy::total(&regions);
        let taken_at = Stamp { time, node: self.me.node.clone() };
        let present = parent.header().all_regions().map(|(region, _)| region.clone()).collect();
        let fused = self.replication.fuse_regions(self.summaries(), &present, &regions, &rules.fusion, time.wall());
        let snapshot = Snapshot { taken_at, counts, contents: Contents::Regions { regions, fused }, rules: rules.set };
        self.quiet.proposed = Some(cx.now.mono);
        let Some(hierarchy) = &mut self.hierarchy else { return };
        hierarchy.group_mut(cx, self.region.lead()).propose(cx, &mut self.archive, snapshot);
    }
}
