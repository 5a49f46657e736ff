//! Delta encoding of a document or body against a similar one that the receiver has.
//!
//! A global document references a new checkpoint of nearly every region. If gossip announces those checkpoints to every
//! node anyway (H13), the difference only has the number of checkpoints by which each region has advanced. The receiver
//! fills in the details from gossip.
//!
//! Invariant: a document made from a difference has the hash that was asked for, or is not returned.

use std::collections::{BTreeMap, VecDeque};

use crate::data::ledger::difference::{DifferenceError, apply, between, put_varint, take_varint};
use crate::data::ledger::document::{DOCUMENT_BYTES_MAX, Document, RegionCheckpoint};
use crate::data::system::CheckpointRef;
use crate::interface::message::content::Content;
use sensorctl_values::id::{Hash, Index, RegionId};
use sensorctl_values::vec_map::VecMap;

/// Newest checkpoints of each region that are remembered. More than one, because a global document may name a
/// checkpoint that is a few behind the newest one known.
const ANNOUNCED_PER_REGION: usize = 6;
/// A region's checkpoint that is younger than this when the global document is taken, in milliseconds, may be unknown
/// to some receivers. The delta includes it in full.
const YOUNG_MS: i64 = 500;

/// What is needed to make differences and to apply them.
#[derive(Debug, Default)]
pub(super) struct Differences {
    /// The latest checkpoints of each region announced by gossip, newest last.
    announced: VecMap<RegionId, VecDeque<CheckpointRef>>,
    /// The last difference between two documents and the last between two bodies, with the hashes of both. Most peers
    /// ask for the same one.
    made: VecMap<Content, (Hash, Hash, Vec<u8>)>,
}

impl Differences {
    /// Records a region's checkpoint announced by gossip.
    pub(super) fn record_announced(&mut self, checkpoint: &CheckpointRef) {
        let announced = self.announced.entry(checkpoint.region.clone()).or_default();
        if announced.back().is_none_or(|newest| newest.index < checkpoint.index) {
            announced.push_back(checkpoint.clone());
            if announced.len() > ANNOUNCED_PER_REGION {
                announced.pop_front();
            }
        }
    }

    /// The difference that turns `base` into `document`.
    pub(super) fn of_document(&mut self, base: &Document, document: &Document) -> Vec<u8> {
        if let Some(made) = self.made(Content::Document, base.hash(), document.hash()) {
            return made.clone();
        }

        let steps = base.header().regions.iter().map(|(region, at)| self.step(document, region, at));
        let steps: Vec<u64> = steps.collect();

        let mut difference = Vec::new();
        put_varint(&mut difference, steps.len() as u64);
        for step in &steps {
            put_varint(&mut difference, *step);
        }

        let expected = expected(base, &steps, |region, _| document.header().regions.get(region).cloned());
        let expected = expected.expect("it is made from the document itself");
        difference.extend(between(&expected, document.bytes().as_bytes()));

        self.made.insert(Content::Document, (base.hash(), document.hash(), difference.clone()));
        difference
    }

    /// How many checkpoints a region has advanced since the base; 0 if the difference includes the new checkpoint in
    /// full. It is included unless gossip announced it in time to this node, and so probably to the receiver.
    fn step(&self, document: &Document, region: &RegionId, before: &RegionCheckpoint) -> u64 {
        let header = document.header();
        let Some(now) = header.regions.get(region).filter(|now| now.index > before.index) else { return 0 };
        let age_ms = header.taken_at.time.wall().millis_after(now.taken_at.wall());
        let is_known = age_ms >= YOUNG_MS && self.announced_at(region, now.index).is_some();
        if is_known { now.index.get() - before.index.get() } else { 0 }
    }

    /// Applies a difference to `base`. `None` if the result does not have this hash.
    pub(super) fn document(&self, base: &Document, mut difference: &[u8], hash: Hash) -> Option<Document> {
        let steps = take_steps(&mut difference, base.header().regions.len()).ok()?;
        let expected = expected(base, &steps, |region, index| self.announced_at(region, index))?;
        let text = String::from_utf8(apply(&expected, difference, DOCUMENT_BYTES_MAX).ok()?).ok()?;
        Document::parse_as(&text, hash).ok()
    }

    /// The difference that turns the body `base` into the body `hash`, if these were the last two compared.
    pub(super) fn of_body(&self, base: Hash, hash: Hash) -> Option<&Vec<u8>> {
        self.made(Content::Body, base, hash)
    }

    /// Remembers the difference between two bodies that have been compared.
    pub(super) fn on_compared(&mut self, base: Hash, hash: Hash, difference: Vec<u8>) {
        self.made.insert(Content::Body, (base, hash, difference));
    }

    fn made(&self, content: Content, base: Hash, hash: Hash) -> Option<&Vec<u8>> {
        let (_, _, made) = self.made.get(&content).filter(|(of, to, _)| (*of, *to) == (base, hash))?;
        Some(made)
    }

    fn announced_at(&self, region: &RegionId, index: Index) -> Option<RegionCheckpoint> {
        let CheckpointRef { index, hash, taken_at, counts, .. } =
            self.announced.get(region)?.iter().find(|announced| announced.index == index)?.clone();
        Some(RegionCheckpoint { index, hash, taken_at, counts, stale_ms: None, observers: None })
    }
}

fn take_steps(difference: &mut &[u8], regions: usize) -> Result<Vec<u64>, DifferenceError> {
    let count = take_varint(difference)?;
    if count != regions as u64 {
        return Err(DifferenceError::Beyond);
    }
    (0..count).map(|_| take_varint(difference)).collect()
}

/// The text that the next document is compared with. Sender and receiver must make the same one. It consists of the
/// base, the base's hash, and the base's regions, each moved on by its step. `checkpoint_at` gives a region's checkpoint at an
/// index; the result is `None` if it does not know one that is needed.
fn expected(
    base: &Document,
    steps: &[u64],
    checkpoint_at: impl Fn(&RegionId, Index) -> Option<RegionCheckpoint>,
) -> Option<Vec<u8>> {
    let mut text = format!("{}{}", base.bytes(), base.hash());
    if steps.iter().any(|step| *step > 0) {
        let mut regions = BTreeMap::new();
        for ((region, at), step) in base.header().regions.iter().zip(steps) {
            let advanced =
                if *step == 0 { at.clone() } else { checkpoint_at(region, Index(at.index.get().checked_add(*step)?))? };
            regions.insert(region, advanced);
        }
        text.push_str(&serde_json::to_string(&regions).expect("regions are JSON"));
    }
    Some(text.into_bytes())
}
