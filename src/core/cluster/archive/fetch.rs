//! Getting documents and bodies from peers, chunk by chunk, and checking them against their hash.

use std::time::Duration;

use crate::cluster::archive::{Archive, Fact, Key};
use crate::data::congestion::postponed;
use crate::data::ledger::body::{BODY_BYTES_MAX, Body, BodyError};
use crate::data::ledger::document::{DOCUMENT_BYTES_MAX, Document};
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::message::ContentMessage;
use crate::interface::message::content::{CheckpointBody, CheckpointFetch, Content};
use crate::interface::notice::Notice;
use crate::interface::work::{Source, Work};
use sensorctl_values::id::{Hash, NodeId};
use sensorctl_values::time::Mono;

/// How long a peer may take to answer before another one is asked.
const FETCH_TIMEOUT: Duration = Duration::from_secs(1);
/// The longest timeout of a fetch whose timeout grows.
const FETCH_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// A fetch ends after this many failed requests. A caller that still needs the content starts a new fetch.
pub(super) const FETCH_ATTEMPTS: u32 = 20;
/// Number of requests to a peer that is about to receive the document itself.
const SOURCE_ATTEMPTS: u32 = 3;

/// A document or body that a peer has been asked for.
#[derive(Debug)]
pub(super) struct Fetch {
    /// The peer that was asked.
    from: NodeId,
    /// A similar stored document or body, as the base for a delta. `None` after a delta has failed.
    base: Option<Hash>,
    /// The chunks received so far.
    pub(super) bytes: Vec<u8>,
    /// When another peer is asked.
    due: Mono,
    /// When the present chunk was asked for.
    asked: Mono,
    /// True once congestion has postponed `due`. The fetch then counts as slow until it ends or asks another peer.
    is_postponed: bool,
    /// True if the peer has answered without the chunk, or the request is older than the link to the peer.
    no_chunk_follows: bool,
    /// A timeout in place of [`FETCH_TIMEOUT`], which doubles with each failure.
    timeout: Option<Duration>,
    /// Number of failed attempts.
    attempts: u32,
    /// If the peer is about to receive the document itself: the node to try only after [`SOURCE_ATTEMPTS`].
    fallback: Option<NodeId>,
    /// Set while a complete answer is being checked.
    checking: Option<Answer>,
}

impl Fetch {
    /// True if `peer` is the one that was asked.
    pub(super) fn is_from(&self, peer: &NodeId) -> bool {
        self.from == *peer
    }

    fn wait_from(&mut self, now: Mono) {
        self.asked = now;
        self.no_chunk_follows = false;
        self.due = now + self.timeout.unwrap_or(FETCH_TIMEOUT);
    }
}

/// How a peer answered a request for a body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Answer {
    /// With the whole body.
    Whole,
    /// With a delta against a stored body.
    Difference,
}

impl Archive {
    /// Asks `from` for a document or body, unless it is being fetched already. `base` is a document shortly before or
    /// after it in the ledger: if we hold that one, or its body, the peer may respond with a delta.
    pub(crate) fn fetch(&mut self, cx: &Cx<'_>, content: Content, hash: Hash, base: Option<&Document>, from: NodeId) {
        let base = base.and_then(|base| match content {
            Content::Document => Some(base.hash()),
            Content::Body => base.header().body,
        });
        let base = base.filter(|base| self.cache.contains((content, *base)));
        self.begin_fetch(cx, (content, hash), base, from, None);
    }

    pub(super) fn begin_fetch(
        &mut self,
        cx: &Cx<'_>,
        key: Key,
        base: Option<Hash>,
        from: NodeId,
        timeout: Option<Duration>,
    ) {
        if self.fetches.contains_key(&key) {
            return;
        }
        let asked = cx.now.mono;
        let due = asked + timeout.unwrap_or(FETCH_TIMEOUT);
        let fetch = Fetch {
            from,
            base,
            bytes: Vec::new(),
            due,
            asked,
            is_postponed: false,
            no_chunk_follows: false,
            timeout,
            attempts: 0,
            fallback: None,
            checking: None,
        };
        self.fetches.insert(key, fetch);
        self.ask(key);
    }

    /// Asks `source` for a global document that may not have reached it yet, and falls back to `leader` (H15).
    pub(crate) fn fetch_forwarded(&mut self, cx: &Cx<'_>, hash: Hash, base: &Document, source: NodeId, leader: NodeId) {
        let key = (Content::Document, hash);
        if !self.fetches.contains_key(&key) && !self.cache.contains(key) {
            self.fetch(cx, Content::Document, hash, Some(base), source);
            self.set_fallback(key, leader);
        }
    }

    pub(super) fn set_fallback(&mut self, key: Key, fallback: NodeId) {
        if let Some(fetch) = self.fetches.get_mut(&key) {
            fetch.fallback = Some(fallback);
        }
    }

    fn ask(&mut self, key: Key) {
        let Some(fetch) = self.fetches.get(&key) else { return };
        let (content, hash) = key;
        let offset = fetch.bytes.len() as u64;
        let base = if offset == 0 { fetch.base } else { None };
        let message = ContentMessage::CheckpointFetch(CheckpointFetch { content, hash, offset, base });
        self.facts.push(Fact::Send { to: fetch.from.clone(), message });
    }

    /// Asks another of `peers`, or ends the fetch after [`FETCH_ATTEMPTS`].
    fn try_next_peer(&mut self, cx: &mut Cx<'_>, key: Key, peers: &[NodeId]) {
        let Some(fetch) = self.fetches.get_mut(&key) else { return };
        fetch.attempts += 1;
        fetch.is_postponed = false;
        if fetch.attempts >= FETCH_ATTEMPTS {
            cx.notice(Notice::FetchFailed { hash: key.1, peer: fetch.from.clone() });
            let last = self.fetches.remove(&key).map(|fetch| fetch.from);
            self.serve_awaited(cx, key);
            if let Some(from) = last {
                self.skip_missing(cx, key.1, &from);
            }
            return;
        }

        fetch.timeout = fetch.timeout.map(|timeout| (2 * timeout).min(FETCH_TIMEOUT_MAX));
        fetch.wait_from(cx.now.mono);
        if fetch.fallback.is_some() {
            let fallback = fetch.fallback.take_if(|_| fetch.attempts >= SOURCE_ATTEMPTS);
            fetch.from = fallback.unwrap_or_else(|| fetch.from.clone());
        } else if let Some(peer) = cx.rng.pick(peers) {
            fetch.from = peer.clone();
        }
        self.ask(key);
    }

    /// The link to `peer` is congested: its chunks are late, but on their way.
    pub(crate) fn on_congested(&mut self, now: Mono, peer: &NodeId) {
        for fetch in self.fetches.values_mut().filter(|fetch| fetch.is_from(peer) && !fetch.no_chunk_follows) {
            fetch.due = postponed(fetch.due, fetch.asked, now);
            fetch.is_postponed = true;
        }
    }

    /// There is a new link to `peer`. Earlier requests and their answers were lost with the former link, so congestion
    /// of the new one does not postpone their timeouts (L11).
    pub(crate) fn on_peer_up(&mut self, now: Mono, peer: &NodeId) {
        for fetch in self.fetches.values_mut().filter(|fetch| fetch.is_from(peer) && fetch.checking.is_none()) {
            fetch.no_chunk_follows = true;
            if std::mem::take(&mut fetch.is_postponed) {
                fetch.due = now;
            }
        }
    }

    /// The bodies that are coming over congested links, each with the peer that sends it.
    pub(crate) fn slow_bodies(&self) -> impl Iterator<Item = (&Hash, &NodeId)> {
        let slow = self.fetches.iter().filter(|((content, _), fetch)| *content == Content::Body && fetch.is_postponed);
        slow.map(|((_, hash), fetch)| (hash, &fetch.from))
    }

    /// If this body is coming slowly from another peer, asks `peer` for the rest of it.
    pub(crate) fn redirect_slow_body(&mut self, now: Mono, hash: Hash, peer: &NodeId) {
        let key = (Content::Body, hash);
        let Some(fetch) = self.fetches.get_mut(&key) else { return };
        if !fetch.is_postponed || fetch.is_from(peer) || fetch.checking.is_some() {
            return;
        }

        fetch.from = peer.clone();
        fetch.is_postponed = false;
        fetch.wait_from(now);
        self.ask(key);
    }

    /// When [`Archive::on_deadline`] is to be called next.
    pub(crate) fn deadline(&self) -> Mono {
        self.fetches.values().map(|fetch| fetch.due).min().unwrap_or(Mono::NEVER)
    }

    /// Asks another peer where an answer is overdue. `peers` are the nodes that can be reached.
    pub(crate) fn on_deadline(&mut self, cx: &mut Cx<'_>, peers: &[NodeId]) {
        let now = cx.now.mono;
        let overdue: Vec<_> = self.fetches.iter().filter(|(_, fetch)| fetch.due <= now).map(|(key, _)| *key).collect();
        for key in overdue {
            self.try_next_peer(cx, key, peers);
        }
    }

    /// Handles an answer that came through a relay. A relayed answer does not name its sender, so it counts as that of
    /// the peer that was asked.
    pub(crate) fn on_relayed_answer(&mut self, cx: &mut Cx<'_>, answer: ContentMessage, peers: &[NodeId]) {
        let ContentMessage::CheckpointBody(chunk) = answer else { return };
        let requested = self.fetches.get(&(chunk.content, chunk.hash)).map(|fetch| fetch.from.clone());
        if let Some(from) = requested {
            self.on_checkpoint_body(cx, &from, chunk, peers);
        }
    }

    /// Handles a chunk of a document or body. Chunks that were not asked for are ignored.
    pub(super) fn on_checkpoint_body(
        &mut self,
        cx: &mut Cx<'_>,
        from: &NodeId,
        chunk: CheckpointBody,
        peers: &[NodeId],
    ) {
        let key = (chunk.content, chunk.hash);
        let Some(fetch) = self.fetches.get_mut(&key) else { return };
        if !fetch.is_from(from) || fetch.checking.is_some() {
            return;
        }

        if let Some(base) = chunk.base {
            // Accepted only if the difference is against the base that we requested.
            if fetch.base.take_if(|requested| *requested == base).is_some() {
                self.apply_difference(cx, chunk, base, from);
            }
            return;
        }

        let bound = match chunk.content {
            Content::Document => DOCUMENT_BYTES_MAX,
            Content::Body => BODY_BYTES_MAX,
        } as u64;
        let total = match chunk.total {
            Some(total) if total <= bound && chunk.offset == fetch.bytes.len() as u64 => total,
            // The peer does not hold it, or the chunk is malformed: another peer is asked after a short pause.
            _ => {
                fetch.due = cx.now.mono + FETCH_TIMEOUT / 5;
                fetch.no_chunk_follows = true;
                return;
            }
        };

        fetch.bytes.extend_from_slice(&chunk.data);
        fetch.wait_from(cx.now.mono);
        let length = fetch.bytes.len() as u64;
        if length < total && !chunk.data.is_empty() {
            return self.ask(key);
        }

        let bytes = std::mem::take(&mut fetch.bytes);
        match chunk.content {
            _ if length != total => self.on_bad_answer(cx, key, peers),
            Content::Body => self.check_body(cx, chunk.hash, Source::Packed(bytes), Answer::Whole),
            Content::Document if self.cache_parsed(chunk.hash, &bytes, false) => self.on_arrived(cx, key, from),
            Content::Document => self.on_bad_answer(cx, key, peers),
        }
    }

    /// The bytes received do not match the hash: another peer is asked.
    fn on_bad_answer(&mut self, cx: &mut Cx<'_>, key: Key, peers: &[NodeId]) {
        let Some(fetch) = self.fetches.get(&key) else { return };
        cx.notice(Notice::FetchFailed { hash: key.1, peer: fetch.from.clone() });
        self.try_next_peer(cx, key, peers);
    }

    /// Verifies a complete body against its hash. That takes long for a large body, so it is done outside the node's
    /// own task and ends with [`Archive::on_body_made`].
    fn check_body(&mut self, cx: &mut Cx<'_>, hash: Hash, from: Source, answer: Answer) {
        let Some(fetch) = self.fetches.get_mut(&(Content::Body, hash)) else { return };
        fetch.checking = Some(answer);
        fetch.due = Mono::NEVER;
        cx.fx.push(Effect::Compute { work: Work::Body { hash, from } });
    }

    /// A body that was received from a peer or read from disk has been checked.
    pub(crate) fn on_body_made(
        &mut self,
        cx: &mut Cx<'_>,
        hash: Hash,
        body: Result<Body, BodyError>,
        peers: &[NodeId],
    ) {
        let key = (Content::Body, hash);
        let is_sound = body.map(|body| self.cache_body(body)).is_ok();
        self.serve_loaded(cx, key);

        let Some(fetch) = self.fetches.get_mut(&key) else { return };
        let answer = fetch.checking.take();
        let from = fetch.from.clone();
        if answer.is_some() {
            fetch.wait_from(cx.now.mono);
        }
        match answer {
            _ if is_sound => self.on_arrived(cx, key, &from),
            // The same peer is asked for the whole body.
            Some(Answer::Difference) => self.ask(key),
            Some(Answer::Whole) => self.on_bad_answer(cx, key, peers),
            // The corrupt body was the one on disk. The peer has not answered yet.
            None => {}
        }
    }

    fn on_arrived(&mut self, cx: &mut Cx<'_>, key: Key, from: &NodeId) {
        self.fetches.remove(&key);
        self.serve_awaited(cx, key);
        self.facts.push(Fact::Arrived { content: key.0, hash: key.1, from: from.clone() });
    }

    /// Makes a document or body from `base` and the difference received. If that fails, the same peer is asked for the
    /// whole.
    fn apply_difference(&mut self, cx: &mut Cx<'_>, chunk: CheckpointBody, base: Hash, from: &NodeId) {
        let key = (chunk.content, chunk.hash);
        let difference = chunk.data;
        let document = if key.0 == Content::Document { self.cache.document(&base) } else { None };
        let body = if key.0 == Content::Body { self.cache.body(&base).cloned() } else { None };
        if let Some(base) = body {
            return self.check_body(cx, key.1, Source::Difference { base, difference }, Answer::Difference);
        }
        match document.and_then(|base| self.differences.document(base, &difference, key.1)) {
            Some(document) => {
                self.cache.add_document(document, false);
                self.on_arrived(cx, key, from);
            }
            None => self.ask(key),
        }
    }

    /// Puts the document with these bytes into memory; false if they do not match the hash.
    pub(super) fn cache_parsed(&mut self, hash: Hash, bytes: &[u8], is_written: bool) -> bool {
        let text = std::str::from_utf8(bytes).ok();
        let document = text.and_then(|text| Document::parse_as(text, hash).ok());
        document.map(|document| self.cache.add_document(document, is_written)).is_some()
    }
}
