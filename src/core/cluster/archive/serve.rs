//! Serves requests for documents and bodies, from memory or else from disk.

use crate::cluster::archive::{Archive, Fact, Key};
use crate::data::ledger::body::{Body, COMPARED_BYTES_MAX};
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::message::ContentMessage;
use crate::interface::message::content::{CheckpointBody, CheckpointFetch, Content};
use crate::interface::work::{Source, Work};
use sensorctl_values::id::{Hash, NodeId};
use sensorctl_values::vec_map::VecMap;

/// Bytes of a document or body carried by one CHECKPOINT_BODY, before base64.
pub(super) const CHUNK_BYTES: usize = 256 * 1024;
/// Maximum number of peers that may wait for one document or body which we are fetching ourselves, or comparing.
const WAITING_MAX: usize = 64;
/// Maximum number of documents and bodies that are read from disk for peers at a time.
const LOADS_MAX: usize = 64;

/// Pending requests from peers, grouped by what they wait for.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    /// Waiting for a disk read.
    loads: VecMap<Key, Vec<Request>>,
    /// Waiting for our own fetch. A document spreads along the same tree as its announcement, so a node is often asked
    /// before the document has reached it.
    fetches: VecMap<Key, Vec<Request>>,
    /// Waiting for the delta between the peer's body and the requested one.
    comparisons: VecMap<(Hash, Hash), Vec<Request>>,
}

impl Waiting {
    pub(super) fn len(&self) -> usize {
        let by_key = [&self.loads, &self.fetches].into_iter().flat_map(VecMap::values);
        by_key.chain(self.comparisons.values()).map(Vec::len).sum()
    }
}

/// What a peer asks for, besides the name of the document or body.
#[derive(Debug)]
struct Request {
    by: NodeId,
    /// Bytes that the peer has already.
    offset: u64,
    /// A similar document or body that the peer has, as the base for a delta.
    base: Option<Hash>,
}

impl Archive {
    /// Answers a peer, or lets it wait for our disk or for our own fetch.
    pub(super) fn on_checkpoint_fetch(&mut self, cx: &mut Cx<'_>, from: &NodeId, fetch: &CheckpointFetch) {
        let key = (fetch.content, fetch.hash);
        let request = Request { by: from.clone(), offset: fetch.offset, base: fetch.base };
        if self.cache.contains(key) {
            return self.serve(cx, key, request);
        }

        if self.fetches.get(&key).is_some_and(|under_way| !under_way.is_from(from)) {
            let waiting = self.waiting.fetches.entry(key).or_default();
            if waiting.len() < WAITING_MAX {
                return waiting.push(request);
            }
        }

        let is_gone = fetch.content == Content::Body && !self.retention.is_written(&fetch.hash);
        if is_gone || self.waiting.loads.len() >= LOADS_MAX {
            return self.serve(cx, key, request);
        }
        self.load(cx, key).push(request);
    }

    /// The body of this hash if it is in memory. Otherwise it is read from disk, if it is there, and a later call finds
    /// it.
    pub(crate) fn body_or_load(&mut self, cx: &mut Cx<'_>, hash: &Hash) -> Option<&Body> {
        if self.cache.body(hash).is_none() && self.retention.is_written(hash) {
            self.load(cx, (Content::Body, *hash));
        }
        self.cache.body(hash)
    }

    /// Reads from disk, unless that is under way. Returns the peers that wait for it.
    fn load(&mut self, cx: &mut Cx<'_>, key: Key) -> &mut Vec<Request> {
        self.waiting.loads.entry(key).or_insert_with(|| {
            cx.fx.push(Effect::Load { content: key.0, hash: key.1 });
            Vec::new()
        })
    }

    /// Answers from memory. If the peer holds a similar body, the two are compared first.
    fn serve(&mut self, cx: &mut Cx<'_>, key: Key, request: Request) {
        let Some((base, body)) = self.to_compare(key, &request) else { return self.answer(key, &request) };
        let waiting = self.waiting.comparisons.entry((base.hash(), body.hash())).or_insert_with(|| {
            cx.fx.push(Effect::Compute { work: Work::Compare { base, body } });
            Vec::new()
        });
        if waiting.len() < WAITING_MAX {
            waiting.push(request);
        }
    }

    /// The body that the peer holds and the one that it asks for, if both are in memory, neither is too long, and they
    /// were not compared a moment ago.
    fn to_compare(&self, (content, hash): Key, request: &Request) -> Option<(Body, Body)> {
        if content != Content::Body || request.offset != 0 {
            return None;
        }
        let base = request.base?;
        let pair = (self.cache.body(&base)?.clone(), self.cache.body(&hash)?.clone());
        let is_new = self.differences.of_body(base, hash).is_none();
        let is_short = pair.0.text_len().max(pair.1.text_len()) <= COMPARED_BYTES_MAX;
        // Rules change seldom, so they are compared at any size.
        (is_new && (is_short || self.cache.rules(&hash).is_some())).then_some(pair)
    }

    /// Two bodies have been compared: answers the peers that waited for it.
    pub(crate) fn on_compared(&mut self, base: Hash, hash: Hash, difference: Vec<u8>) {
        self.differences.on_compared(base, hash, difference);
        for request in self.waiting.comparisons.remove(&(base, hash)).unwrap_or_default() {
            self.answer((Content::Body, hash), &request);
        }
    }

    /// Sends a delta against the peer's base, or the next chunk of the full content if that is shorter.
    fn answer(&mut self, key: Key, request: &Request) {
        let (content, hash) = key;
        let message = if request.offset == 0 { request.base.and_then(|base| self.difference(key, base)) } else { None };
        let message = message.unwrap_or_else(|| {
            let stored = match content {
                Content::Document => self.cache.document(&hash).map(|document| document.bytes().as_bytes()),
                Content::Body => self.cache.body(&hash).map(Body::packed),
            };
            chunk(content, hash, stored, request.offset)
        });
        self.facts.push(Fact::Send { to: request.by.clone(), message });
    }

    fn difference(&mut self, (content, hash): Key, base: Hash) -> Option<ContentMessage> {
        let (data, whole) = match content {
            Content::Document => {
                let document = self.cache.document(&hash)?;
                let base = self.cache.document(&base)?;
                (self.differences.of_document(base, document), document.bytes().len())
            }
            Content::Body => {
                let body = self.cache.body(&hash)?;
                (self.differences.of_body(base, hash)?.clone(), body.packed().len())
            }
        };
        let total = Some(data.len() as u64);
        let message = CheckpointBody { content, hash, offset: 0, total, base: Some(base), data };
        (message.data.len() < whole.min(CHUNK_BYTES)).then_some(ContentMessage::CheckpointBody(message))
    }

    /// Our own fetch has ended, with or without success: answers the peers that waited for it.
    pub(super) fn serve_awaited(&mut self, cx: &mut Cx<'_>, key: Key) {
        for request in self.waiting.fetches.remove(&key).unwrap_or_default() {
            self.serve(cx, key, request);
        }
    }

    /// A disk read has completed. A body is verified against its hash before it is served.
    pub(crate) fn on_loaded(&mut self, cx: &mut Cx<'_>, content: Content, hash: Hash, bytes: Option<Vec<u8>>) {
        match (content, bytes) {
            (Content::Body, Some(bytes)) => {
                let from = Source::Packed(bytes);
                cx.fx.push(Effect::Compute { work: Work::Body { hash, from } });
                return;
            }
            (Content::Document, Some(bytes)) => {
                self.cache_parsed(hash, &bytes, true);
            }
            (_, None) => {}
        }
        self.serve_loaded(cx, (content, hash));
    }

    /// Answers the peers that waited for the disk. What was read stays in memory, so their next chunks need no disk.
    pub(super) fn serve_loaded(&mut self, cx: &mut Cx<'_>, key: Key) {
        for request in self.waiting.loads.remove(&key).unwrap_or_default() {
            self.serve(cx, key, request);
        }
    }
}

/// A chunk that begins at `offset`. Without `bytes`, it says that we do not hold the document or body.
fn chunk(content: Content, hash: Hash, bytes: Option<&[u8]>, offset: u64) -> ContentMessage {
    let rest = bytes.and_then(|bytes| bytes.get(usize::try_from(offset).ok()?..)).unwrap_or_default();
    let data = rest[..rest.len().min(CHUNK_BYTES)].to_vec();
    let total = bytes.map(|b| b.len() as u64);
    ContentMessage::CheckpointBody(CheckpointBody { content, hash, offset, total, base: None, data })
}
