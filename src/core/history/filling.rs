//! A history that begins empty is *filling* until it has what the other gateways hold for it. Meanwhile their disks are
//! still needed, so its gateway is unhealthy.
//!
//! The filling gateway sends an *inquiry* to its neighbours on the ring and to its host, which answer with their
//! holdings. The *handover* is complete once no neighbour has segments left to return or adopt. Then the gateway asks
//! its *origins*, the neighbours whose replica it is, for their tails, and follows each request with another inquiry. A
//! link delivers in order, so the answer to that inquiry marks the end of the tail. Filling ends when these tails and
//! all blocks are on disk.
//!
//! Invariant: filling does not end while it is unknown what another gateway holds.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::hlc::Hlc;
use crate::data::system::HistoryLag;
use crate::history::fetch::ANSWER_TIMEOUT;
use crate::history::replicas::Ring;
use crate::history::{Fact, History, MEMBERS_DELAY};
use crate::interface::cx::Cx;
use crate::interface::message::HistoryMessage;
use crate::interface::message::history::{HistoryBlock, HistoryFetch, Holdings, Part};
use sensorctl_values::id::{ChainId, NodeId, StoreId};
use sensorctl_values::time::Mono;

/// For this long after a start, progress is checked more often than each second, and the lag names no awaited gateway.
const STARTUP_TIME: Duration = Duration::from_secs(3);
/// Time between inquiries to a neighbour that still has segments to hand over.
const NEIGHBOUR_INTERVAL: Duration = Duration::from_millis(200);
/// Time between inquiries to a host that is still fetching. Its link may be metered.
const HOST_INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of awaited gateways that the lag names.
const AWAITED_NAMES_MAX: usize = 8;

/// One run of a gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Incarnation {
    pub store: StoreId,
    pub start: Hlc,
}

/// The gateways that may hold history for this one.
#[derive(Debug, Default)]
pub(crate) struct Sources {
    /// The other members of the region, however long they have been away. `None` if one has not announced its chains.
    pub members: BTreeMap<NodeId, Option<Incarnation>>,
    /// Gateways of other regions. A member that has moved here, or was their host, may still hold their tails.
    pub of_other_regions: BTreeSet<NodeId>,
    /// True if the hub keeps a copy of this site's history.
    pub has_hub: bool,
    /// False until this gateway has joined, and the entries of the others have arrived.
    pub is_known: bool,
}

#[derive(Debug, Default)]
pub(super) struct Filling {
    sources: Sources,
    inquiries: BTreeMap<NodeId, Inquiry>,
    /// The number of the write after which everything that has arrived is on disk.
    final_write: Option<u64>,
}

/// The open request to one gateway, and its last answer.
#[derive(Debug, Default)]
struct Inquiry {
    /// The incarnation that is asked; `None` for the host.
    incarnation: Option<Incarnation>,
    request: Option<Request>,
    answer: Option<(Holdings, Mono)>,
    /// True once the gateway's tail has arrived.
    has_tail: bool,
}

#[derive(Clone, Copy, Debug)]
struct Request {
    id: u64,
    sent: Mono,
    /// True if the inquiry follows a request for the tail, so that its answer marks the end of the tail.
    follows_tail: bool,
}

impl Filling {
    /// Repeats the open inquiry to `node` on its new link, since the inquiry or its answer may have been lost.
    pub(super) fn on_peer_up(&mut self, node: &NodeId) {
        if let Some(inquiry) = self.inquiries.get_mut(node) {
            inquiry.request = None;
        }
    }

    /// Discards the answer of a gateway that is no longer the host.
    pub(super) fn on_host_left(&mut self, host: &NodeId) {
        self.inquiries.remove(host);
    }

    pub(super) fn on_write_failed(&mut self) {
        self.final_write = None;
    }

    /// The last answer of `node`.
    pub(super) fn holdings_of(&self, node: &NodeId) -> Option<&Holdings> {
        self.inquiries.get(node)?.answer.as_ref().map(|(holdings, _)| holdings)
    }
}

impl History {
    /// True if the history has begun empty, and has not caught up since.
    pub(crate) fn is_filling(&self) -> bool {
        self.filling.is_some()
    }

    /// While filling: the gateways whose tails the neighbours have said that they hold.
    pub(crate) fn tail_origins_of_neighbours(&self) -> impl Iterator<Item = &NodeId> {
        let inquiries = self.filling.iter().flat_map(|filling| filling.inquiries.values());
        let tails = inquiries.flat_map(|inquiry| &inquiry.answer).flat_map(|(holdings, _)| &holdings.tails);
        tails.map(|(chain, _)| &chain.node)
    }

    /// Sends the inquiries that are due, and ends the filling if nothing is missing. Call it after
    /// [`on_members`](Self::on_members).
    pub(crate) fn advance_filling(&mut self, cx: &mut Cx<'_>, sources: Sources) {
        let Some(mut filling) = self.filling.take() else { return };
        filling.sources = sources;
        self.send_inquiries(cx, &mut filling);

        if !self.has_everything(&filling) {
            filling.final_write = None;
        } else if filling.final_write.is_none() {
            filling.final_write = Some(self.store_unwritten(cx));
        }

        if filling.final_write.is_some_and(|seq| self.storing.is_written(seq)) {
            self.store_filled(cx);
        } else {
            self.filling = Some(filling);
            if self.is_starting_up(cx.now.mono) {
                self.members_due = self.members_due.min(cx.now.mono + MEMBERS_DELAY);
            }
        }
        self.update_lag(cx.now.mono);
    }

    /// Asks for a check of the filling at once if its final write has become durable.
    pub(super) fn on_filling_written(&mut self, now: Mono) {
        if self.filling.as_ref().and_then(|filling| filling.final_write).is_some_and(|seq| self.storing.is_written(seq))
        {
            self.members_due = now;
        }
    }

    /// The progress of the filling, and the gateways for which it waits.
    pub(super) fn filling_lag(&self, now: Mono) -> Option<HistoryLag> {
        let filling = self.filling.as_ref()?;
        let count = self.count_blocks(|holder| self.is_source(filling, holder));
        let mut lag = HistoryLag { blocks: count.stored, blocks_total: count.total, ..HistoryLag::filling() };
        if !self.is_starting_up(now) {
            lag.waits_for = self.awaited_members(filling).into_iter().take(AWAITED_NAMES_MAX).cloned().collect();
            lag.waits_for_hub = self.awaits_hub(filling);
        }
        Some(lag)
    }

    fn is_starting_up(&self, now: Mono) -> bool {
        self.first_member_check.is_none_or(|started| now.since(started) < STARTUP_TIME)
    }

    /// True if the filling needs the blocks that `holder` has.
    fn is_source(&self, filling: &Filling, holder: &NodeId) -> bool {
        filling.sources.members.contains_key(holder) || (filling.sources.has_hub && self.hosting.host() == Some(holder))
    }

    fn has_everything(&self, filling: &Filling) -> bool {
        filling.sources.is_known
            && self.live_ring.has(&self.me.node)
            && !self.awaits_hub(filling)
            && !self.count_blocks(|holder| self.is_source(filling, holder)).is_behind()
            && !self.has_repairs()
            && self.awaited_members(filling).is_empty()
    }

    fn awaits_hub(&self, filling: &Filling) -> bool {
        let holdings = self.hosting.host().and_then(|host| filling.holdings_of(host));
        filling.sources.has_hub && holdings.is_none_or(|holdings| holdings.is_fetching)
    }

    /// The members whose answer or tail is missing, and those that are away with blocks that are missing here.
    fn awaited_members<'a>(&self, filling: &'a Filling) -> BTreeSet<&'a NodeId> {
        let origins = self.origins(&filling.sources);
        let is_handover_complete = self.is_handover_complete(filling);
        let members = filling.sources.members.iter().filter(|(node, incarnation)| {
            let is_open = filling.inquiries.get(*node).is_some_and(|inquiry| {
                let lacks_tail = is_handover_complete && origins.contains(*node) && !inquiry.has_tail;
                lacks_tail || !self.is_settled(&filling.sources, inquiry)
            });
            incarnation.is_none() || is_open || (!self.is_reachable(node) && self.may_hold_more(node))
        });
        members.map(|(node, _)| node).collect()
    }

    /// The ring of all members, however long they have been away.
    fn whole_ring(&self, sources: &Sources) -> Ring {
        Ring::new(sources.members.keys().chain([&self.me.node]).cloned())
    }

    /// The members of which this gateway is a replica, also in place of one that is away.
    fn origins(&self, sources: &Sources) -> BTreeSet<NodeId> {
        let whole = self.whole_ring(sources);
        let origins = sources.members.keys().filter(|node| {
            whole.replicas_of(node).chain(self.recent_ring.replicas_of(node)).any(|replica| *replica == self.me.node)
        });
        origins.cloned().collect()
    }

    /// True if a gateway has answered, and has nothing more to fetch, return or adopt that is to be held here.
    fn is_settled(&self, sources: &Sources, inquiry: &Inquiry) -> bool {
        let Some((holdings, _)) = &inquiry.answer else { return false };
        if inquiry.incarnation.is_none() {
            return !holdings.is_fetching;
        }

        // The gateway that made the segments still has them, unless it has restarted or lost its disk.
        let is_at_origin = |chain: &ChainId, incarnation: Hlc| {
            let present = sources.members.get(&chain.node).copied().flatten();
            *chain == self.me || present.is_some_and(|it| it.store == chain.store && it.start <= incarnation)
        };
        let mut tails = holdings.tails.iter().filter(|(chain, _)| !sources.of_other_regions.contains(&chain.node));
        tails.all(|(chain, incarnation)| is_at_origin(chain, *incarnation) || !self.replicates_chain(chain))
    }

    /// True if no running neighbour still has to return or adopt segments that are to be held here.
    fn is_handover_complete(&self, filling: &Filling) -> bool {
        let mut running = filling.inquiries.iter().filter(|(node, _)| self.live_ring.has(node));
        running.all(|(_, inquiry)| self.is_settled(&filling.sources, inquiry))
    }

    /// Sends the inquiries that are due.
    fn send_inquiries(&mut self, cx: &mut Cx<'_>, filling: &mut Filling) {
        let origins = self.origins(&filling.sources);
        self.choose_inquiry_targets(filling, &origins);
        let is_handover_complete = self.is_handover_complete(filling);

        let now = cx.now.mono;
        for (node, inquiry) in &mut filling.inquiries {
            if !is_handover_complete {
                // The neighbour's tail may still gain returned or adopted segments, so it is requested again later.
                inquiry.has_tail = false;
                inquiry.request.take_if(|request| request.follows_tail);
            }

            let wants_tail = is_handover_complete && origins.contains(node) && !inquiry.has_tail;
            let interval = if inquiry.incarnation.is_some() { NEIGHBOUR_INTERVAL } else { HOST_INTERVAL };
            let is_due = match (inquiry.request, &inquiry.answer) {
                (Some(Request { sent, .. }), _) => {
                    now.since(sent) >= ANSWER_TIMEOUT && !cx.congestion.delays(now, node, sent)
                }
                (None, None) => true,
                (None, Some((_, at))) => {
                    wants_tail || (now.since(*at) >= interval && !self.is_settled(&filling.sources, inquiry))
                }
            };
            if !is_due || !self.is_reachable(node) {
                continue;
            }

            let mut request = inquiry.request.unwrap_or_else(|| Request {
                id: Part::inquiry_id(cx.rng.bits()),
                sent: now,
                follows_tail: wants_tail,
            });
            request.sent = now;
            inquiry.request = Some(request);

            if let (true, Some(Incarnation { store, .. })) = (request.follows_tail, inquiry.incarnation) {
                let chain = ChainId { node: node.clone(), store };
                let part = Part::After(self.complete_up_to(&chain));
                self.send_fetch(node, chain, part);
            }
            self.send_fetch(node, self.me.clone(), Part::header(request.id));
        }
    }

    /// Updates whom to ask: the origins, the own replicas, and the host. An answer from before a restart does not count.
    fn choose_inquiry_targets(&self, filling: &mut Filling, origins: &BTreeSet<NodeId>) {
        let sources = &filling.sources;
        let whole = self.whole_ring(sources);
        let replicas = whole.replicas_of(&self.me.node).chain(self.recent_ring.replicas_of(&self.me.node));

        let neighbours = origins.iter().chain(replicas);
        let mut inquired: BTreeMap<&NodeId, Option<Incarnation>> =
            neighbours.filter_map(|node| Some((node, Some((*sources.members.get(node)?)?)))).collect();
        if sources.has_hub {
            inquired.extend(self.hosting.host().map(|host| (host, None)));
        }

        filling.inquiries.retain(|node, inquiry| inquired.get(node) == Some(&inquiry.incarnation));
        for (node, incarnation) in inquired {
            filling.inquiries.entry(node.clone()).or_insert_with(|| Inquiry { incarnation, ..Inquiry::default() });
        }
    }

    fn send_fetch(&mut self, to: &NodeId, chain: ChainId, part: Part) {
        let message = HistoryMessage::HistoryFetch(HistoryFetch { chain, part });
        self.facts.push(Fact::Send { to: to.clone(), message });
    }

    /// Tells a gateway that is filling what is held here.
    pub(super) fn on_inquiry(&mut self, from: &NodeId, chain: ChainId, id: u64) {
        let mut chains = self.chains().chains;
        if !self.recent_ring.has(from) {
            chains.retain(|held| held.node == *from || held.node == self.me.node);
        }

        let mut theirs = self.fetching.chains_of(from);
        let is_fetching = self.is_filling()
            || theirs.any(|(chain, _)| {
                self.fetched_up_to(chain) < self.fetching.greatest_length_among(chain, |it| self.live_ring.has(it))
            });
        let holdings = Holdings { chains, tails: self.unsealed_copies(), is_fetching };

        let message = HistoryMessage::HistoryBlock(HistoryBlock::answer_to_inquiry(chain, id, holdings));
        self.facts.push(Fact::Send { to: from.clone(), message });
    }

    /// Records the answer to an inquiry.
    pub(super) fn on_holdings(&mut self, cx: &mut Cx<'_>, from: &NodeId, id: u64, mut holdings: Holdings) {
        let Some(filling) = &mut self.filling else { return };
        let Some(inquiry) = filling.inquiries.get_mut(from) else { return };
        let Some(request) = inquiry.request.take_if(|request| request.id == id) else { return };

        let is_host = inquiry.incarnation.is_none();
        holdings.chains.retain(|chain| !is_host || chain.node == self.me.node);

        self.fetching.add_chains(from, &holdings.chains);
        inquiry.answer = Some((holdings, cx.now.mono));
        inquiry.has_tail |= request.follows_tail;
        filling.final_write = None;

        self.members_due = cx.now.mono;
        self.fetch_next(cx);
    }
}
