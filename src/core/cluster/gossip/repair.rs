//! Anti-entropy: compares the replicas of two nodes, and sends each one what it lacks. One such exchange is a *repair*
//! (rules R1 to R12 of the protocol page).
//!
//! An exchange has these steps:
//! 1. The opener sends the number and the sum of its fingerprints. If the other has the same, the exchange is over.
//! 2. Otherwise the other answers with coded symbols. The opener subtracts its own, and asks for more symbols until the
//!    rest tells which entries differ.
//! 3. The opener asks for the entries that it lacks. When it has them, it sends those that the other lacks.
//!
//! If too many entries differ, the two exchange Bloom filters instead, and each sends what the other's filter lacks.
//!
//! This file decides with whom to compare and what to send. `Gossip` merges the entries that come.
//!
//! Invariants: no symbols of a peer are kept between two messages, since both replicas go on changing. A link carries
//! one chunk of entries at a time, so that push gets its turn. An entry that has expired at one of the two counts at
//! neither.

mod stale;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::cluster::session::Peer;
use crate::data::congestion::Direction;
use crate::data::hlc::Hlc;
use crate::data::replica::{Cursor, Replica, Share};
use crate::data::state::entry::{Entry, Key, KeyRef, KeyedEntry, Scope};
use crate::data::state::filter::Filter;
use crate::data::state::sketch;
use crate::data::state::sketch::{Difference, Run};
use crate::interface::cx::Cx;
use crate::interface::message::GossipMessage;
use crate::interface::message::gossip::{Rest, StateDigest, StateRequest, StateUpdate};
use crate::interface::notice::Notice;
use crate::interface::params::Params;
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::{Mono, Wall};
use sensorctl_values::vec_map::{VecMap, VecSet};

use stale::Suspects;

/// Number of symbols in the first answer, enough to find a few differences.
const FIRST_SYMBOLS: usize = 32;
/// Number of further counts in the first response, from which the number of differences is estimated to about a tenth.
const FIRST_COUNTS: usize = 224;
/// Symbols are asked for with this factor above the estimate, which covers two standard deviations.
const GUESS_MARGIN: (u64, u64) = (6, 5);
/// Bytes of a symbol on the wire.
const SYMBOL_BYTES: u64 = 19;
/// Bytes of a filter on the wire for each entry.
const FILTER_BYTES: u64 = 2;
/// Up to this many bytes symbols are preferred even to a shorter filter, since they miss no entry.
const SYMBOLS_PREFERRED_BYTES: u64 = 4096;
/// A replica this many times smaller than the other is sent whole, since that is shorter than the other's filter.
const MUCH_SMALLER: u64 = 64;
/// Bytes of the entries in one chunk, roughly.
const CHUNK_BYTES: usize = 64 * 1024;
/// Maximum number of entries scanned for one chunk.
const CHUNK_SCAN_MAX: usize = 20_000;
/// Maximum number of queued responses per peer. It must repeat further requests.
const ANSWERS_MAX: usize = 4;
/// One in this many repairs goes to a member without a link, so that a region that lost its links to the others is
/// found. More of them would make up most of an idle node's traffic, since each needs a new connection.
const UNLINKED_PARTNER_EVERY: u64 = 64;
/// An exchange is given up once the peer has been silent for this many repair intervals.
const SILENT_INTERVALS_MAX: u32 = 5;
/// A lagging node delays its next repair by this multiple of its lag.
const DELAY_FACTOR: u32 = 128;
/// Longest such delay.
const DELAY_MAX: Duration = Duration::from_secs(4);
/// Congestion holds off repairs for at most this long, since a link may stay congested.
const HELD_OFF_MAX: Duration = Duration::from_secs(60);

/// The repairs of one node.
#[derive(Debug)]
pub(super) struct Repair {
    params: Params,
    due: Mono,
    /// Added to the repair interval; zero unless the node is behind.
    delay: Duration,
    session: u64,
    rounds: u64,
    partners: VecMap<LinkId, Partner>,
    /// No exchange with another region is opened before this (R11).
    cross_due: Mono,
    /// New links whose first repair is still to begin.
    awaiting_first: BTreeSet<LinkId>,
    /// The digests with which peers have opened an exchange while another peer was filling our replica.
    deferred: BTreeMap<LinkId, StateDigest>,
    suspects: Suspects,
}

/// The repairs with one linked peer.
#[derive(Debug)]
struct Partner {
    share: Share,
    /// True if the last exchange found no difference older than `settle_after`; `None` before the first.
    equal: Option<bool>,
    /// Number and sum of our fingerprints when the two were last found equal.
    equal_at: Option<(u64, u64)>,
    /// True if the present exchange has found such a difference.
    missed: bool,
    /// The exchange that we have opened, if one is under way.
    open: Option<Open>,
    /// While this peer fills our replica: when its last chunk came.
    filling: Option<Mono>,
    /// Entries that this peer has asked for.
    answers: VecDeque<Answer>,
    /// True while a chunk is on its way to the network.
    sending: bool,
    /// True if its link has ceased to be a border link, and the peer has sent no digest since. It may hang, so exchanges
    /// with it hold up no others (B4).
    is_former_border: bool,
    /// True if its link is the only border link of its region. Other peers hardly have what it has to send (B4).
    is_leaf: bool,
}

/// An exchange from its opener's side.
#[derive(Debug)]
struct Open {
    session: u64,
    young: bool,
    /// True if it checks entries that may be stale.
    checks_suspects: bool,
    /// Number and sum of our fingerprints, as long as the peer has not said that its own differ.
    summary: Option<(u64, u64)>,
    /// Symbols asked for after the first answer.
    requested: usize,
    /// Fingerprints of the entries that only we hold. They are sent last.
    mine: Vec<u64>,
    /// Entries stamped before this have expired at the other.
    horizon: Wall,
    last_seen: Mono,
}

/// Entries that a peer is to be sent, in chunks.
#[derive(Debug)]
struct Answer {
    session: u64,
    selection: Selection,
    remaining: Remaining,
}

#[derive(Debug)]
enum Remaining {
    /// The newest of these keys.
    Keys(VecDeque<Key>),
    /// All entries from `from` on that are not in the filter. Then, with `both`, the same is asked of the peer.
    Rest { from: Cursor, filter: Filter, both: Option<StateRequest> },
}

/// A chunk of entries from a peer, after they were merged.
#[derive(Clone, Copy, Debug)]
pub(super) struct Merged<'a> {
    /// The exchange to which it belongs.
    pub session: u64,
    /// Origins of new entries in it that are older than `settle_after`: push should have brought them.
    pub settled: &'a BTreeSet<NodeId>,
    /// True if more is to follow.
    pub more: bool,
}

/// Which entries may be sent.
#[derive(Clone, Copy, Debug)]
struct Selection {
    share: Share,
    /// Entries stamped before this have expired at one of the two.
    horizon: Wall,
    /// Entries stamped after this are left to push.
    settled_by: Wall,
}

impl Selection {
    fn allow(&self, entry: &Entry) -> bool {
        let at = entry.stamp.wall();
        self.share.includes(entry.scope) && self.horizon <= at && at <= self.settled_by
    }
}

impl Repair {
    /// Number of exchanges that we have opened, and of answers that are still to be sent.
    pub(super) fn under_way(&self) -> usize {
        self.partners.values().map(|partner| usize::from(partner.open.is_some()) + partner.answers.len()).sum()
    }

    /// No repairs yet.
    pub(super) fn new(params: &Params) -> Self {
        Self {
            params: params.clone(),
            due: Mono::ZERO,
            delay: Duration::ZERO,
            session: 0,
            rounds: 0,
            partners: VecMap::new(),
            cross_due: Mono::ZERO,
            awaiting_first: BTreeSet::new(),
            deferred: BTreeMap::new(),
            suspects: Suspects::default(),
        }
    }

    /// A link is ready for use. The end that dialed opens an exchange, which covers young entries as well (R7).
    pub(super) fn on_link_up(&mut self, cx: &mut Cx<'_>, replica: &Replica, peer: &Peer) {
        let partner = Partner {
            share: Share::between(&self.params.region, &peer.region),
            equal: None,
            equal_at: None,
            missed: false,
            open: None,
            filling: None,
            answers: VecDeque::new(),
            sending: false,
            is_former_border: false,
            is_leaf: false,
        };
        self.partners.insert(peer.link, partner);
        // If both ends opened one, the same differences would be sent twice. But after a trial, the peer's is lost.
        if peer.dialed.is_some() || peer.was_on_trial {
            self.start_with(cx, replica, peer.link);
        }
    }

    /// A link is no longer in use.
    pub(super) fn on_link_down(&mut self, cx: &Cx<'_>, link: LinkId) {
        self.partners.remove(&link);
        self.deferred.remove(&link);
        self.awaiting_first.remove(&link);
        self.schedule_first_repair(cx);
    }

    /// Opens an exchange with the peer on `link` that covers young entries as well, as soon as no other is under way.
    pub(super) fn start_with(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId) {
        if self.is_any_busy(cx) {
            // Several peers at once would each send us the same missing entries.
            self.awaiting_first.insert(link);
        } else {
            self.open(cx, replica, link, true);
        }
    }

    /// A link is no longer a border link.
    pub(super) fn on_border_lost(&mut self, cx: &Cx<'_>, link: LinkId) {
        if let Some(partner) = self.partners.get_mut(&link) {
            partner.is_former_border = true;
            self.schedule_first_repair(cx);
        }
    }

    /// Sets the links that are the only border link of the region at their other end.
    pub(super) fn set_leaf_links(&mut self, links: &VecSet<LinkId>) {
        for (link, partner) in self.partners.iter_mut() {
            partner.is_leaf = links.contains(link);
        }
    }

    /// Like [`Repair::start_with`], for every peer.
    pub(super) fn start_with_all(&mut self, cx: &Cx<'_>) {
        self.awaiting_first.extend(self.partners.keys());
        self.schedule_first_repair(cx);
    }

    fn open(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, young: bool) {
        let Some(partner) = self.partners.get_mut(&link) else { return };
        self.session += 1;
        self.awaiting_first.remove(&link);

        let mine = Vec::new();
        let horizon = Wall::default();
        let session = self.session;
        let summary = Some(replica.summary_of(partner.share));
        partner.open = Some(Open {
            session,
            young,
            checks_suspects: false,
            summary,
            requested: 0,
            mine,
            horizon,
            last_seen: cx.now.mono,
        });
        partner.missed = false;

        let digest = digest(cx, replica, partner.share, self.session, &Run::default());
        cx.send(link, GossipMessage::StateDigest(digest));
    }

    /// A digest came. Without symbols it opens an exchange, otherwise it answers ours.
    pub(crate) fn on_digest(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, digest: &StateDigest) {
        let Some(partner) = self.partners.get_mut(&link) else { return };
        partner.is_former_border = false;
        if scope_of(partner.share) != digest.scope {
            return reject(cx, link, "a digest has a scope that the two nodes do not share");
        }
        if digest.symbols.is_empty() {
            self.on_opened(cx, replica, link, digest);
        } else {
            self.on_symbols(cx, replica, link, digest);
        }
    }

    fn on_opened(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, theirs: &StateDigest) {
        if self.is_filled_by_another(cx, link) {
            // While another peer fills our replica, a second one would only send the same again.
            self.deferred.insert(link, theirs.clone());
            return;
        }
        self.deferred.remove(&link);

        // What we lack is on its way. The first exchange of a link is answered, since that peer may lack everything.
        if self.has_compared(link) && self.has_backlog(cx) {
            return;
        }

        let Some(partner) = self.partners.get_mut(&link) else { return };
        let session = theirs.session;
        let share = partner.share;
        let summary = replica.summary_of(share);
        if summary == (theirs.count, theirs.sum) {
            partner.equal = Some(true);
            partner.equal_at = Some(summary);
            let done = StateUpdate { session, entries: Vec::new(), more: false };
            return cx.send(link, GossipMessage::StateUpdate(done));
        }

        // We hold nothing, so there is nothing to compare: an empty filter asks for everything.
        if summary.0 == 0 {
            partner.filling = Some(cx.now.mono);
            let rest = Rest { filter: Vec::new(), salt: 0, both: false };
            let request = StateRequest { rest: Some(rest), young: true, ..request(cx, replica, share, session) };
            return cx.send(link, GossipMessage::StateRequest(request));
        }

        let run = Run::of(&replica.symbols_of(share, FIRST_SYMBOLS + FIRST_COUNTS), FIRST_SYMBOLS, FIRST_COUNTS);
        let answer = digest(cx, replica, share, session, &run);
        cx.send(link, GossipMessage::StateDigest(answer));
    }

    /// Once no peer fills our replica, answers the exchanges that were opened meanwhile on border links (B4).
    ///
    /// When a border changes hands, all linked regions open one at once, and each may hold entries that no other has.
    /// If only other regions have filled our replica, it lacks our region's own entries, so one peer there is answered too.
    /// Other peers wait for their next repair.
    pub(super) fn answer_deferred(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        borders: impl Iterator<Item = LinkId>,
    ) {
        if self.deferred.is_empty() || self.partners.keys().any(|link| self.is_filled(cx, *link)) {
            return;
        }

        let deferred = std::mem::take(&mut self.deferred);
        let is_local = |link: &LinkId| self.partners.get(link).is_some_and(|partner| partner.share == Share::All);
        let knows_region = self.partners.keys().any(|link| is_local(link) && self.has_compared(*link));
        let local = deferred.keys().copied().find(|link| !knows_region && is_local(link));

        for link in borders.chain(local) {
            if let Some(digest) = deferred.get(&link) {
                self.on_opened(cx, replica, link, digest);
            }
        }
    }

    /// Symbols came: the answer to our digest, or to our request for more.
    fn on_symbols(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, theirs: &StateDigest) {
        let Some(partner) = self.partners.get_mut(&link) else { return };
        let Some(open) = partner.open.as_mut().filter(|open| open.session == theirs.session) else { return };
        open.last_seen = cx.now.mono;
        open.summary = None;

        let run = match Run::decode(theirs.count, &theirs.symbols, &theirs.counts) {
            Ok(run) => run,
            Err(error) => {
                partner.open = None;
                return reject(cx, link, &error.to_string());
            }
        };

        // Takes only as many as the peer has sent. To copy all would cost more than the rest of the exchange.
        let ours = replica.symbols_of(partner.share, run.all_counts().len());
        let symbols_max = replica.symbols_len(partner.share);
        let common = ours.len().min(run.symbols.len());
        if let Some(difference) = sketch::difference(&ours[..common], &run.symbols[..common]) {
            // The peer was sent the suspect and still lacks it, so it has a newer entry. That one cannot be asked for by
            // its fingerprint, since a fast sensor may replace it before the request arrives.
            let has_stale_entry = open.checks_suspects
                && replica
                    .with_fingerprints(partner.share, &difference.ours)
                    .iter()
                    .any(|(key, _)| self.suspects.is_checked(*key));
            if has_stale_entry {
                return self.exchange_filters(cx, replica, link, theirs);
            }
            return self.request_missing(cx, replica, link, theirs.horizon, difference);
        }

        // Too few symbols to decode the difference: estimate how many it takes.
        let guess = sketch::distance(&ours, &run.all_counts()).saturating_mul(GUESS_MARGIN.0) / GUESS_MARGIN.1;
        // If a requested number was too small already, it is at least doubled, so that few round trips follow.
        let symbols_wanted =
            sketch::symbols_for(guess).max(if open.requested == 0 { 0 } else { run.symbols.len() * 2 });
        let filter_bytes = (theirs.count + replica.summary_of(partner.share).0).saturating_mul(FILTER_BYTES);
        let are_filters_shorter = symbols_wanted as u64 * SYMBOL_BYTES > filter_bytes.max(SYMBOLS_PREFERRED_BYTES);
        // A peer that sends fewer symbols than were asked for has no more.
        if are_filters_shorter || symbols_wanted > symbols_max || run.symbols.len() < open.requested {
            return self.exchange_filters(cx, replica, link, theirs);
        }

        open.requested = symbols_wanted;
        let more = u32::try_from(symbols_wanted).ok();
        let request = StateRequest { symbols: more, ..request(cx, replica, partner.share, theirs.session) };
        cx.send(link, GossipMessage::StateRequest(request));
    }

    /// The differences are known: asks for the entries that we lack. Afterwards the peer gets those that it lacks.
    fn request_missing(
        &mut self,
        cx: &mut Cx<'_>,
        replica: &Replica,
        link: LinkId,
        horizon: Wall,
        difference: Difference,
    ) {
        let Some(partner) = self.partners.get_mut(&link) else { return };
        let Some(open) = &mut partner.open else { return };
        open.mine = difference.ours;
        open.horizon = horizon;

        if difference.theirs.is_empty() {
            return self.finish(cx, replica, link);
        }
        let want = difference.theirs.iter().flat_map(|fingerprint| fingerprint.to_le_bytes()).collect();
        let request = StateRequest { want, young: open.young, ..request(cx, replica, partner.share, open.session) };
        cx.send(link, GossipMessage::StateRequest(request));
    }

    /// Everything from the peer is merged: sends the entries that only we hold, and ends the exchange.
    fn finish(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId) {
        let Some(partner) = self.partners.get_mut(&link) else { return };
        let Some(open) = partner.open.take() else { return };

        let selection = self.params.selection(cx, replica, partner.share, open.horizon, open.young);
        let (keys, settled) = self.params.find(cx, replica, &selection, &open.mine);
        partner.equal = Some(!partner.missed && !settled);
        partner.equal_at = open.summary;
        partner.missed = false;

        if !keys.is_empty() {
            self.answer(
                cx,
                replica,
                link,
                Answer { session: open.session, selection, remaining: Remaining::Keys(keys) },
            );
        }
        self.schedule_first_repair(cx);
    }

    /// Too many entries differ: each end sends those that are not in the other's filter (R5).
    fn exchange_filters(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, theirs: &StateDigest) {
        let Some(partner) = self.partners.get_mut(&link) else { return };
        let Some(open) = &partner.open else { return };
        let session = open.session;
        let young = open.young || open.checks_suspects;
        let share = partner.share;

        // A very small replica is sent whole: that is shorter than the other's filter.
        let sends_whole_replica = replica.summary_of(share).0.saturating_mul(MUCH_SMALLER) <= theirs.count;
        partner.filling = Some(cx.now.mono);
        let rest = self.params.rest(cx, replica, share, !sends_whole_replica);
        let request = StateRequest { rest: Some(rest), young, ..request(cx, replica, share, session) };
        cx.send(link, GossipMessage::StateRequest(request));

        if sends_whole_replica {
            let selection = self.params.selection(cx, replica, share, theirs.horizon, young);
            let remaining = Remaining::Rest { from: Cursor::start(), filter: Filter::default(), both: None };
            self.answer(cx, replica, link, Answer { session, selection, remaining });
        }
    }

    /// A peer asks for symbols or entries.
    pub(super) fn on_request(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, asked: StateRequest) {
        let Some(partner) = self.partners.get_mut(&link) else { return };
        if scope_of(partner.share) != asked.scope {
            return reject(cx, link, "a request has a scope that the two nodes do not share");
        }

        let session = asked.session;
        let share = partner.share;
        let selection = self.params.selection(cx, replica, share, asked.horizon, asked.young);

        if let Some(symbols) = asked.symbols {
            let run = Run::of(&replica.symbols_of(share, symbols as usize), symbols as usize, 0);
            let digest = digest(cx, replica, share, session, &run);
            cx.send(link, GossipMessage::StateDigest(digest));
        }

        if !asked.want.is_empty() {
            let mut wanted: Vec<u64> = asked.want.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
            wanted.sort_unstable();
            let (keys, settled) = self.params.find(cx, replica, &selection, &wanted);
            if settled {
                partner.equal = Some(false);
            }
            self.answer(cx, replica, link, Answer { session, selection, remaining: Remaining::Keys(keys) });
        }

        if let Some(Rest { filter, salt, both }) = asked.rest {
            let reverse_request = StateRequest { young: asked.young, ..request(cx, replica, share, session) };
            let filter = Filter::from_bytes(filter, salt);
            let remaining = Remaining::Rest { from: Cursor::start(), filter, both: both.then_some(reverse_request) };
            self.answer(cx, replica, link, Answer { session, selection, remaining });
        }
    }

    /// A chunk of entries from a peer was merged.
    pub(crate) fn on_update(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, update: Merged<'_>) {
        let Some(partner) = self.partners.get_mut(&link) else { return };
        partner.missed |= !update.settled.is_empty();
        let now = cx.now.mono;

        if update.more {
            partner.filling = partner.filling.map(|_| now);
            if let Some(open) = &mut partner.open {
                open.last_seen = now;
            }
            return;
        }

        partner.filling = None;
        if partner.open.as_ref().is_some_and(|open| open.session == update.session) {
            return self.finish(cx, replica, link);
        }
        partner.equal = Some(!partner.missed);
        partner.missed = false;
        self.schedule_first_repair(cx);
    }

    /// The last chunk on a link has been handed to the network.
    pub(super) fn on_link_ready(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId) {
        if let Some(partner) = self.partners.get_mut(&link) {
            partner.sending = false;
            self.send(cx, replica, link);
        }
    }

    /// Sends the next chunk to a peer, unless one is still on its way to the network.
    fn send(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId) {
        let Some(partner) = self.partners.get_mut(&link).filter(|partner| !partner.sending) else { return };
        let Some(answer) = partner.answers.front_mut() else { return };

        let (entries, more) = answer.take(replica);
        // A peer that lacks an old reading may hold a newer one, which push fails to bring us (see `stale`).
        // A new peer lacks old entries anyway, and on an overloaded node push is late, not broken. Further comparisons
        // would only add to the load of a cluster that has just started.
        let is_push_expected = self.params.gossip.pushes_readings && partner.equal.is_some() && self.delay.is_zero();
        if partner.share == Share::All && is_push_expected {
            let settled_by = cx.now.wall - self.params.gossip.settle_after;
            let due = cx.now.mono + self.params.gossip.settle_after + self.delay;
            let readings =
                entries.iter().filter(|keyed| keyed.origin != self.params.node && !keyed.channel.is_system());
            for keyed in readings.filter(|keyed| keyed.stamp.wall() < settled_by) {
                self.suspects.add(Key::new(keyed.origin.clone(), keyed.channel.clone()), keyed.stamp, link, due);
            }
        }

        let update = StateUpdate { session: answer.session, entries, more };
        partner.sending = true;
        cx.send_then_notify(link, GossipMessage::StateUpdate(update));
        if more {
            return;
        }

        // The peer has all of ours. Now we ask for its entries, unless another peer is sending the same ones.
        let done = partner.answers.pop_front().map(|answer| answer.remaining);
        if let Some(Remaining::Rest { both: Some(request), .. }) = done
            && !self.is_filled_by_another(cx, link)
            && let Some(partner) = self.partners.get_mut(&link)
        {
            partner.filling = Some(cx.now.mono);
            let rest = self.params.rest(cx, replica, partner.share, false);
            cx.send(link, GossipMessage::StateRequest(StateRequest { rest: Some(rest), ..request }));
        }
    }

    fn answer(&mut self, cx: &mut Cx<'_>, replica: &Replica, link: LinkId, answer: Answer) {
        let Some(partner) = self.partners.get_mut(&link) else { return };
        if partner.answers.len() >= ANSWERS_MAX {
            return reject(cx, link, "too many concurrent repair requests");
        }
        partner.answers.push_back(answer);
        self.send(cx, replica, link);
    }

    /// Records the node's scheduling lag. Under lag, repairs run less often, since they would mostly find what push is
    /// about to deliver (R10).
    pub(super) fn on_behind(&mut self, by: Duration) {
        self.delay = by.saturating_mul(DELAY_FACTOR).min(DELAY_MAX);
    }

    /// Compares again with the peers that lacked an old entry, if push has not replaced that meanwhile (R12).
    pub(super) fn check_suspects(&mut self, cx: &mut Cx<'_>, replica: &Replica) {
        let now = cx.now.mono;
        for link in self.suspects.take_due(now, replica, self.params.gossip.settle_after) {
            // Push is late there, not broken.
            if self.is_busy(cx, link) || self.is_congested(cx, link) || self.has_backlog(cx) {
                continue;
            }
            self.open(cx, replica, link, false);
            if let Some(open) = self.partners.get_mut(&link).and_then(|partner| partner.open.as_mut()) {
                open.checks_suspects = true;
            }
        }
    }

    /// A repair on `link` has brought a new entry. True if it replaces one that was found stale.
    pub(super) fn replaces_stale(&mut self, now: Mono, link: LinkId, key: &Key, stamp: Hlc) -> bool {
        let is_stale = self.suspects.is_checked(key.borrowed());
        if is_stale {
            self.suspects.on_replaced(key.clone(), stamp, link, now + self.params.gossip.settle_after + self.delay);
        }
        is_stale
    }

    /// Opens an exchange on one of `links` if it is due. Returns true if one with a member without a link is due as
    /// well.
    pub(super) fn on_deadline(&mut self, cx: &mut Cx<'_>, replica: &Replica, links: &[LinkId]) -> bool {
        let now = cx.now.mono;
        if self.due > now {
            return false;
        }

        let interval = self.params.gossip.repair_interval + self.delay;
        // At random, so that gateways that started together do not all repair at the same moment.
        self.due = now + cx.rng.between(interval / 2, interval * 3 / 2);

        // While a peer fills our replica, another repair would ask for the same entries again.
        if self.partners.keys().any(|link| self.is_filled(cx, *link)) {
            return false;
        }

        // These go first, and despite a backlog: push passes on nothing from repairs to a link that was never compared.
        if let Some(link) = self.awaiting_first.pop_first() {
            self.open(cx, replica, link, true);
            self.schedule_first_repair(cx);
            return false;
        }

        if self.has_backlog(cx) {
            return false;
        }

        let free_links = links.iter().copied().filter(|link| !self.is_busy(cx, *link) && !self.is_congested(cx, *link));
        let candidates: Vec<LinkId> = free_links.filter(|link| self.is_worth_comparing(now, replica, *link)).collect();
        if let Some(link) = cx.rng.pick(&candidates) {
            if self.partners.get(link).is_some_and(|partner| partner.share == Share::Global) {
                self.cross_due = now + self.params.uplink.keepalive_interval;
            }
            self.open(cx, replica, *link, false);
        } else if !links.is_empty() {
            // A round without an exchange does not count, unless there is no link at all: then only a dial can help.
            return false;
        }

        self.rounds += 1;
        self.rounds.is_multiple_of(UNLINKED_PARTNER_EVERY)
    }

    /// Whether a repair on this link is worthwhile. A cross-region link whose last exchange found no difference is
    /// skipped while our entries are unchanged, and for a while after any cross-region exchange (R11).
    fn is_worth_comparing(&self, now: Mono, replica: &Replica, link: LinkId) -> bool {
        let Some(partner) = self.partners.get(&link) else { return false };
        if partner.share == Share::All || partner.equal != Some(true) {
            return true;
        }

        self.cross_due <= now && partner.equal_at != Some(replica.summary_of(Share::Global))
    }

    /// Lets the first repair of a new link begin as soon as no other exchange is under way.
    fn schedule_first_repair(&mut self, cx: &Cx<'_>) {
        if !self.awaiting_first.is_empty() && !self.is_any_busy(cx) {
            self.due = cx.now.mono;
        }
    }

    /// True while an exchange is under way for which others wait.
    fn is_any_busy(&self, cx: &Cx<'_>) -> bool {
        self.partners.iter().any(|(link, partner)| !partner.is_former_border && self.is_busy(cx, *link))
    }

    /// True while an exchange that we have opened is under way with this peer, or the peer fills our replica.
    fn is_busy(&self, cx: &Cx<'_>, link: LinkId) -> bool {
        let Some(partner) = self.partners.get(&link) else { return false };
        partner.open.as_ref().is_some_and(|open| self.is_recent(cx, link, open.last_seen)) || self.is_filled(cx, link)
    }

    fn is_filled(&self, cx: &Cx<'_>, link: LinkId) -> bool {
        let Some(partner) = self.partners.get(&link).filter(|partner| !partner.is_former_border) else { return false };
        let awaits_chunk = partner.filling.is_some_and(|last_seen| self.is_recent(cx, link, last_seen));
        // On a slow link, an exchange by symbols takes as long as one by filters does on a fast link.
        let is_in_exchange = partner.open.is_some() || partner.equal.is_none();

        awaits_chunk || (is_in_exchange && self.is_held_off(cx, link, Direction::Inbound))
    }

    /// True while much is arriving from some peer. Others would send the same entries, probably through the same
    /// bottleneck.
    fn has_backlog(&self, cx: &Cx<'_>) -> bool {
        self.partners.keys().any(|link| self.is_held_off(cx, *link, Direction::Inbound))
    }

    /// True while much is on its way to the peer on `link`, which a repair would find missing and send again.
    fn is_congested(&self, cx: &Cx<'_>, link: LinkId) -> bool {
        self.partners.contains_key(&link) && self.is_held_off(cx, link, Direction::Outbound)
    }

    /// True while a backlog on `link` holds off repairs.
    fn is_held_off(&self, cx: &Cx<'_>, link: LinkId, direction: Direction) -> bool {
        let now = cx.now.mono;
        cx.congestion.backlog_since(now, link, direction).is_some_and(|start| now.since(start) < HELD_OFF_MAX)
    }

    /// True while another peer sends what the one on `link` would send too. Before their first exchange, even a leaf may
    /// hold much that we lack and that others have.
    fn is_filled_by_another(&self, cx: &Cx<'_>, link: LinkId) -> bool {
        let has_only_own_news = self.partners.get(&link).is_some_and(|it| it.is_leaf && it.equal.is_some());
        !has_only_own_news && self.partners.keys().any(|other| *other != link && self.is_filled(cx, *other))
    }

    /// True if the peer on `link` has not abandoned its exchange, whose last message came at `last_seen`.
    fn is_recent(&self, cx: &Cx<'_>, link: LinkId, last_seen: Mono) -> bool {
        let now = cx.now.mono;
        let silence = now.since(last_seen);
        let is_only_delayed = || silence < HELD_OFF_MAX && cx.congestion.affects_link(now, link);
        silence < self.params.gossip.repair_interval * SILENT_INTERVALS_MAX || is_only_delayed()
    }

    /// When the next repair is due.
    pub(super) fn deadline(&self) -> Mono {
        self.due.min(self.suspects.deadline())
    }

    /// True if an exchange with the peer on `link` has ended.
    pub(crate) fn has_compared(&self, link: LinkId) -> bool {
        self.partners.get(&link).is_some_and(|partner| partner.equal.is_some())
    }

    /// True if no exchange with the peer on `link` has ended, nor has a long frame been seen on its way.
    pub(super) fn awaits_first_result(&self, cx: &Cx<'_>, link: LinkId) -> bool {
        self.partners.get(&link).is_some_and(|partner| partner.equal.is_none())
            && !cx.congestion.has_affected_link(link)
    }

    /// Share of peers with which the last exchange found no difference older than `settle_after`.
    pub(super) fn converged(&self) -> Option<f64> {
        let known: Vec<bool> = self.partners.values().filter_map(|partner| partner.equal).collect();
        let equal = known.iter().filter(|equal| **equal).count();
        (!known.is_empty()).then(|| equal as f64 / known.len() as f64)
    }
}

impl Answer {
    /// Takes the next chunk. Returns true with it if more may follow.
    fn take(&mut self, replica: &Replica) -> (Vec<KeyedEntry>, bool) {
        let mut entries = Vec::new();
        let mut bytes = 0;
        // Returns true once the chunk is full.
        let mut add = |key: KeyRef<'_>, entry: &Entry| {
            // 64 bytes for field names, quotes and the stamp.
            bytes += 64 + key.origin.as_str().len() + key.channel.as_str().len() + entry.value.as_str().len();
            entries.push(KeyedEntry::of(key, entry));
            bytes >= CHUNK_BYTES
        };

        match &mut self.remaining {
            Remaining::Keys(keys) => {
                while let Some(key) = keys.pop_front() {
                    // An entry written since then is young, and on its way by push.
                    let entries =
                        replica.shared_entries(&key, self.selection.share).filter(|entry| self.selection.allow(entry));
                    let mut full = false;
                    for entry in entries {
                        full |= add(key.borrowed(), entry);
                    }
                    if full {
                        break;
                    }
                }

                let more = !keys.is_empty();
                (entries, more)
            }
            Remaining::Rest { from, filter, .. } => {
                let mut resume_at = None;
                for (scanned, (fingerprint, key, entry)) in replica.stream(self.selection.share, from).enumerate() {
                    let is_wanted = self.selection.allow(entry) && !filter.holds(fingerprint);
                    let is_full = is_wanted && add(key, entry);
                    if is_full || scanned >= CHUNK_SCAN_MAX {
                        resume_at = Some(Cursor::after(key));
                        break;
                    }
                }

                let more = resume_at.is_some();
                *from = resume_at.unwrap_or(Cursor::start());
                (entries, more)
            }
        }
    }
}

impl Params {
    /// Which entries may be sent to a peer whose entries expire before `theirs`.
    ///
    /// The later limit of the two counts (R8), unless the peer's is so late that its clock must be wrong.
    fn selection(&self, cx: &Cx<'_>, replica: &Replica, share: Share, theirs: Wall, young: bool) -> Selection {
        let own = replica.horizon(cx.now.wall);
        let latest = replica.horizon(cx.now.wall + self.clock_skew_max);
        let horizon = if theirs <= latest { own.max(theirs) } else { own };
        let settled_by = if young { Wall::from_millis(u64::MAX) } else { cx.now.wall - self.gossip.settle_after };
        Selection { share, horizon, settled_by }
    }

    /// Keys of the `wanted` fingerprints (in rising order) that may be sent, and whether any of them is older than
    /// `settle_after`.
    fn find(&self, cx: &Cx<'_>, replica: &Replica, selection: &Selection, wanted: &[u64]) -> (VecDeque<Key>, bool) {
        let mut keys = VecDeque::new();
        let mut settled = false;
        if wanted.is_empty() {
            return (keys, settled);
        }

        let settled_by = cx.now.wall - self.gossip.settle_after;
        for (key, entry) in replica.with_fingerprints(selection.share, wanted) {
            if selection.allow(entry) {
                settled |= entry.stamp.wall() < settled_by;
                keys.push_back(key.to_key());
            }
        }
        (keys, settled)
    }

    fn rest(&self, cx: &mut Cx<'_>, replica: &Replica, share: Share, both: bool) -> Rest {
        let count = replica.summary_of(share).0 as usize;
        // A new salt gives each filter other false positives, so the next repair finds what this one misses.
        let salt = cx.rng.bits() >> 12;
        let stored = replica.fingerprints(share).map(|(fingerprint, ..)| fingerprint);
        let filter = Filter::of(count, self.frame_bytes_max / 4, salt, stored);
        Rest { filter: filter.into_bytes(), salt, both }
    }
}

fn digest(cx: &Cx<'_>, replica: &Replica, share: Share, session: u64, run: &Run) -> StateDigest {
    let (count, sum) = replica.summary_of(share);
    let (symbols, counts) = run.encode(count);
    let horizon = replica.horizon(cx.now.wall);
    StateDigest { session, scope: scope_of(share), count, sum, horizon, wall: cx.raw_wall, symbols, counts }
}

fn request(cx: &Cx<'_>, replica: &Replica, share: Share, session: u64) -> StateRequest {
    StateRequest {
        session,
        scope: scope_of(share),
        horizon: replica.horizon(cx.now.wall),
        symbols: None,
        want: Vec::new(),
        rest: None,
        young: false,
    }
}

fn scope_of(share: Share) -> Scope {
    match share {
        Share::All => Scope::Region,
        Share::Global => Scope::Global,
    }
}

fn reject(cx: &mut Cx<'_>, link: LinkId, why: &str) {
    cx.notice(Notice::Rejected { link, why: why.to_owned() });
}

#[cfg(test)]
mod tests;
