//! Routes checkpoint reports from region leaders to the top-level leader, and proposes global documents (H4, H13).

use crate::cluster::consensus::{Contents, Snapshot};
use crate::cluster::hierarchy;
use crate::data::hlc::Stamp;
use crate::data::ledger::document::Document;
use crate::data::ledger::payload::Payload;
use crate::data::state::entry::{Scope, Value};
use crate::data::system;
use crate::data::system::CheckpointRef;
use crate::interface::cx::Cx;
use crate::interface::message::NewsMessage;
use crate::interface::message::news::RegionNews;
use crate::node::region_reports::Timing;
use crate::node::topology::topology;
use crate::node::{Node, pace, queries, uplink};
use sensorctl_values::id::LinkId;

/// Hop limit for reports.
const HOPS_MAX: usize = 16;

impl Node {
    /// Announces a committed checkpoint of the region that this node leads.
    pub(super) fn announce(&mut self, cx: &mut Cx<'_>, checkpoint: CheckpointRef, document: &Document) {
        let summary = self.region.take_summary(checkpoint.index, checkpoint.taken_at.wall());
        let entry = (system::channel(system::CHECKPOINT), Value::of(&checkpoint));
        if !self.topology().has_top() && !self.replication.is_metered() {
            return self.replication.publish_together(cx, [entry].into_iter().chain(summary).collect());
        }

        self.replication.publish_scoped(cx, entry.0, entry.1, Scope::Region);
        let header = document.header();
        let substance = (header.body, header.rules.as_ref().map_or(0, |set| set.number), checkpoint.observers);
        self.reports.outbox.on_committed(
            checkpoint,
            substance,
            summary.map(|(_, summary)| summary),
            pace::routine_interval(&self.params),
        );
        self.send_news(cx);
    }

    /// Sends the region's report to the top-level leader, if due.
    pub(super) fn send_news(&mut self, cx: &mut Cx<'_>) {
        if let Some(report) = self.reports.take_due(topology!(self), cx.now.mono) {
            self.route_news(cx, report);
        }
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
            NewsMessage::RegionNewsAck(ack) => {
                self.reports.route_ack(cx, &self.params, &self.sessions, self.replication.gossip_mut(), ack)
            }
        }
    }

    fn route_news(&mut self, cx: &mut Cx<'_>, news: RegionNews) {
        if news.to == self.me.node {
            if let Some(hierarchy) = &mut self.hierarchy
                && let Some(ack) = self.reports.on_report(cx, hierarchy, self.region.lead(), &news)
            {
                self.reports.route_ack(cx, &self.params, &self.sessions, self.replication.gossip_mut(), ack);
            }
            return;
        }

        if let Some(link) = queries::next_hop(self.topology(), &news.to, &news.route, &[]) {
            // Until the leader has a summary, its estimates lack the region.
            let is_urgent = news.summary.is_some();
            let message = NewsMessage::RegionNews(news).into();
            uplink::send_or_batch(cx, self.replication.gossip_mut(), link, message, is_urgent);
        }
    }

    /// Proposes a global document with the newest checkpoints of all regions (H4), unless it may wait.
    pub(super) fn propose_global(&mut self, cx: &mut Cx<'_>) {
        let Some(parent) = self.top().map(|top| top.accepted().clone()) else { return };
        let regions = self.reports.regions_after(self.topology(), cx, &parent);
        let rules = self.rule_state.rules_for_document(topology!(self), &self.archive, true);
        let rules_number = rules.set.as_ref().map_or(0, |set| set.number);

        match self.reports.timing(self.topology(), cx.now.mono, &regions, rules_number) {
            Timing::Now => {}
            Timing::By(deadline) => {
                if let Some(hierarchy) = &mut self.hierarchy {
                    hierarchy.group_mut(cx, self.region.lead()).checkpoint_by(deadline);
                }
                return;
            }
            Timing::Skip => return,
        }

        let stamp = self.replication.issue(cx);
        let time = self.replication.checkpoint_time(cx, stamp, parent.header().taken_at.time);
        let counts = hierarchy::total(&regions);
        let taken_at = Stamp { time, node: self.me.node.clone() };

        let present = parent.header().all_regions().map(|(region, _)| region.clone()).collect();
        let fused = self.replication.fuse_regions(self.summaries(), &present, &regions, &rules.fusion, time.wall());
        let (rules, fused) = rules.into_fields(&mut self.archive, fused);
        let payload = Payload { fused, rules, ..Payload::default() };
        let snapshot = Snapshot { taken_at, counts, contents: Contents::Regions { regions }, payload };

        self.reports.on_proposed(cx.now.mono);
        let Some(hierarchy) = &mut self.hierarchy else { return };
        hierarchy.group_mut(cx, self.region.lead()).propose(cx, &mut self.archive, snapshot);
    }
}
