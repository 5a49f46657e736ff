//! Work that takes long. The runtime does it on another thread while the node goes on, and hands back the result.
//!
//! Invariant: the result depends on the work alone, and not on when or where it is done.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use crate::data::alarm::cache::{Cache, Changes, EvaluatedFindings};
use crate::data::alarm::evaluation::ARCHIVE_AGE;
use crate::data::alarm::finding::Findings;
use crate::data::alarm::losses::Losses;
use crate::data::alarm::queued;
use crate::data::alarm::replay::{Replay, ReplayedEpisodes};
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::scene::Scene;
use crate::data::alarm::selection::{AlarmedSubjects, Aliases, DiscardedFindings, FindingFilter, SelectedFindings};
use crate::data::fusion::document::{Chosen, Fused, Summary, fuse_region, summarize};
use crate::data::hlc::Hlc;
use crate::data::ledger::body::{Body, BodyError, text_len};
use crate::data::ledger::difference;
use crate::data::ledger::document::Counts;
use crate::data::state::entry::{Entry, Key};
use crate::interface::keeping::Segment;
use sensorctl_fusion::groups::Stops;
use sensorctl_fusion::params::Rules;
use sensorctl_series::Sealed;
use sensorctl_values::id::{Channel, Hash, Index, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// One unit of work.
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// Make a checkpoint's body and estimates.
    Checkpoint(Box<Readings>),
    /// Make the body with this hash, and check that it has that hash.
    Body { hash: Hash, from: Source },
    /// Compute the difference between a body and one that a peer holds.
    Compare { base: Body, body: Body },
    /// Find the entries of one node in a body.
    Find { body: Body, origin: NodeId },
    /// Make the payloads of new blocks from these segments of a tail.
    Seal { segments: Vec<Arc<Segment>> },
    /// Like `Seal`, with separate blocks for the channels that these rules retain in this region.
    SealRetained { segments: Vec<Arc<Segment>>, rules: Arc<Rules>, region: RegionId },
    /// Evaluate the alarm rules.
    Evaluate(Box<EvaluationInput>),
}

/// Readings that are to become a checkpoint.
#[derive(Clone, PartialEq)]
pub struct Readings {
    /// The document that the checkpoint is to follow.
    pub parent: Hash,
    /// The checkpoint's index.
    pub index: Index,
    /// When they were taken.
    pub taken_at: Hlc,
    /// The readings, in key order.
    pub entries: Vec<(Key, Entry)>,
    /// The region of this node.
    pub region: RegionId,
    /// The rules for estimates; `None` if the checkpoint has none.
    pub rules: Option<Rules>,
    /// The readings that the estimates leave out, since their gateway is or was lost.
    pub stops: Stops,
    /// True if a summary for other regions is needed.
    pub summarized: bool,
}

/// The input of an alarm evaluation.
#[derive(Clone, PartialEq)]
pub struct EvaluationInput {
    /// The rules.
    pub rules: Arc<[CheckedRule]>,
    /// The time of this snapshot.
    pub at: Wall,
    /// The region.
    pub region: RegionId,
    /// How its readings are fused.
    pub fusion: Rules,
    /// Its readings, in key order.
    pub entries: Vec<(Key, Entry)>,
    /// Its gateways, and whether each one is lost.
    pub gateways: BTreeMap<NodeId, bool>,
    /// All regions, and whether each one is lost.
    pub regions: BTreeMap<RegionId, bool>,
    /// The readings that have arrived since the last evaluation, in order, if a rule needs them.
    pub changes: Vec<(Key, Entry)>,
    /// Readings that have expired from the replica.
    pub expired: Vec<(Key, Entry)>,
    /// The gateways whose readings have stopped.
    pub(crate) losses: Losses,
    /// The gateways that report the excursions of their own sensors.
    pub(crate) finders: BTreeSet<NodeId>,
    /// The subjects that have an alarm.
    pub(crate) alarmed: AlarmedSubjects,
    /// Set until a new evaluator has applied the result of a replay.
    pub(crate) replay: Option<Replay>,
    /// What the last evaluation has kept.
    pub(crate) cache: Box<Cache>,
}

/// What the rules of alarms have found.
#[derive(Clone, Debug, PartialEq)]
pub struct EvaluationOutput {
    /// The rules.
    pub rules: Arc<[CheckedRule]>,
    /// The evaluation time.
    pub at: Wall,
    /// What they found about the subjects that have an alarm, or may get one.
    pub found: Findings,
    /// What remains of their other findings.
    pub discarded: DiscardedFindings,
    /// The sensors that several gateways read.
    pub(crate) aliases: Aliases,
    /// Limit violations since the last evaluation.
    pub excursions: Findings,
    /// What the replay has found, if there was one.
    pub(crate) replayed: ReplayedEpisodes,
    /// What is kept for the next evaluation.
    pub(crate) cache: Box<Cache>,
}

/// The bytes from which a body is made.
#[derive(Clone, Debug, PartialEq)]
pub enum Source {
    /// Its own bytes, packed.
    Packed(Vec<u8>),
    /// A base body and a delta.
    Difference { base: Body, difference: Vec<u8> },
}

/// The result of a [`Work`].
#[derive(Clone, Debug, PartialEq)]
pub enum Done {
    /// A checkpoint can be proposed.
    Checkpoint(Made),
    /// The body with this hash, or the reason why the bytes were wrong.
    Body { hash: Hash, body: Result<Body, BodyError> },
    /// The difference between two bodies.
    Compared { base: Hash, hash: Hash, difference: Vec<u8> },
    /// Channels and stamps of one node in a body, or the reason why it cannot be read.
    Found { held: Result<Vec<(Channel, Hlc)>, BodyError> },
    /// Payloads, one for each day (UTC) that has samples.
    Sealed { sealed: Vec<Sealed> },
    /// The result of an alarm evaluation.
    Evaluation(EvaluationOutput),
}

fn seal(segments: &[Arc<Segment>], retention: impl Fn(&sensorctl_series::Source) -> Option<u64>) -> Done {
    Done::Sealed {
        sealed: sensorctl_series::seal(segments.iter().map(|segment| segment.samples.as_slice()), retention),
    }
}

/// A checkpoint's body and estimates.
#[derive(Clone, Debug, PartialEq)]
pub struct Made {
    /// The document that it is to follow.
    pub parent: Hash,
    /// When its readings were taken.
    pub taken_at: Hlc,
    /// The readings.
    pub body: Body,
    /// Number of nodes and readings.
    pub counts: Counts,
    /// Estimates of them.
    pub fused: Option<Box<Fused>>,
    /// The summary for other regions.
    pub summary: Option<Summary>,
}

impl Work {
    /// Does the work.
    pub fn run(self) -> Done {
        match self {
            Self::Checkpoint(readings) => Done::Checkpoint(readings.make()),
            Self::Body { hash, from } => Done::Body { hash, body: from.make(hash) },
            Self::Compare { base, body } => {
                let text = |body: &Body| body.text().expect("a body unpacks");
                let difference = difference::between(&text(&base), &text(&body));
                Done::Compared { base: base.hash(), hash: body.hash(), difference }
            }
            Self::Find { body, origin } => {
                let stored = body.entries().map(|entries| {
                    let own = entries.into_iter().filter(|entry| entry.origin == origin);
                    own.map(|entry| (entry.channel, entry.stamp)).collect()
                });
                Done::Found { held: stored }
            }
            Self::Seal { segments } => seal(&segments, |_| None),
            Self::SealRetained { segments, rules, region } => {
                seal(&segments, |(node, channel)| rules.keep_ms(&region, node, channel))
            }
            Self::Evaluate(input) => Done::Evaluation(input.evaluate()),
        }
    }

    /// Roughly how many microseconds the work takes. Short work needs no thread of its own.
    pub fn micros(&self) -> u64 {
        // By `cargo bench --bench checkpoint`: a reading is written and packed in 0.25 µs and estimated in 0.75; a byte
        // of text is unpacked, hashed, packed or compared in one nanosecond at most, and read in three.
        let nanos = match self {
            Self::Checkpoint(readings) => readings.entries.len() * if readings.rules.is_some() { 1000 } else { 250 },
            Self::Body { from: Source::Packed(packed), .. } => text_len(packed),
            Self::Body { from: Source::Difference { base, .. }, .. } => base.text_len(),
            Self::Compare { base, body } => base.text_len() + body.text_len(),
            Self::Find { body, .. } => body.text_len() * 3,
            // By `cargo bench --bench series`: a sample is read and written in 100 ns, and has a byte or more.
            Self::Seal { segments } | Self::SealRetained { segments, .. } => {
                segments.iter().map(|segment| segment.samples.len()).sum::<usize>() * 100
            }
            // At worst, each reading is assigned to its group and included in its estimate, or compared with each rule.
            Self::Evaluate(input) => {
                let replayed = input.replay.as_ref().map_or(0, |replay| input.entries.len() + replay.recent.len());
                let count = input.entries.len() + input.changes.len() + replayed;
                count.saturating_mul((input.rules.len() * 100).max(3000))
            }
        };
        nanos as u64 / 1000
    }
}

impl fmt::Debug for Readings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Readings({} for {}, taken at {:?})", self.entries.len(), self.index, self.taken_at)
    }
}

impl fmt::Debug for EvaluationInput {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "EvaluationInput({} rules, {} entries, at {:?})", self.rules.len(), self.entries.len(), self.at)
    }
}

impl EvaluationInput {
    fn evaluate(self) -> EvaluationOutput {
        let Self { mut rules, mut cache, at, .. } = self;
        let replayed = self.replay.map(|replay| replay.run(&self.entries, &self.losses)).unwrap_or_default();

        let readings = recent_readings(&self.entries);
        let scene = Scene {
            at,
            region: &self.region,
            rules: &self.fusion,
            readings: &readings,
            gateways: &self.gateways,
            regions: &self.regions,
            losses: &self.losses,
        };

        let mut expired = recent_readings(&self.expired);
        if !expired.is_empty() {
            let still_read: VecSet<_> = readings.iter().filter_map(|(_, reading)| reading.device.as_ref()).collect();
            expired.retain(|(_, reading)| reading.device.as_ref().is_none_or(|device| !still_read.contains(device)));
        }

        let changes = Changes { readings: &recent_readings(&self.changes), finders: &self.finders, expired: &expired };
        let wanted = FindingFilter::Alarms(self.alarmed);
        let EvaluatedFindings { selected, excursions } = cache.evaluate(&mut rules, &scene, changes, &wanted);

        cache.keep(readings);
        let SelectedFindings { found, discarded, aliases } = selected;
        EvaluationOutput { found, discarded, aliases, excursions, replayed, at, rules, cache }
    }
}

/// The readings of these entries as alarms see them, except those that were already old when they were written.
fn recent_readings(entries: &[(Key, Entry)]) -> Vec<(Key, Reading)> {
    let readings = entries.iter().filter_map(|(key, entry)| {
        let reading = entry.value.reading().filter(|reading| entry.stamp.wall() - ARCHIVE_AGE <= reading.time)?;
        Some((key.clone(), queued::as_state(reading)))
    });
    readings.collect()
}

impl Readings {
    fn make(self) -> Made {
        let readings = || self.entries.iter().map(|(key, entry)| (key.borrowed(), entry));
        let (body, counts) = Body::of(readings());
        let taken = self.taken_at.wall();
        let chosen =
            self.rules.as_ref().map(|rules| Chosen::of(readings(), &self.region, rules).with_stops(self.stops.clone()));
        let summarized = if self.summarized { chosen.as_ref() } else { None };
        let summary = summarized.map(|chosen| summarize(chosen, self.index, taken));
        let fused = chosen.as_ref().map(|chosen| Box::new(fuse_region(chosen, taken)));
        Made { parent: self.parent, taken_at: self.taken_at, body, counts, fused, summary }
    }
}

impl Source {
    fn make(self, hash: Hash) -> Result<Body, BodyError> {
        match self {
            Self::Packed(packed) => Body::from_packed(&packed, hash),
            Self::Difference { base, difference } => base.changed(&difference, hash),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::state::entry::{Scope, Value};

    fn readings(entries: usize, rules: Option<Rules>) -> Work {
        let name = |n: usize| Key::new(NodeId::new(&format!("n{n}")).unwrap(), Channel::new("t").unwrap());
        let entry = Entry { value: Value::of(&1), stamp: Hlc::ZERO, scope: Scope::Global };
        Work::Checkpoint(Box::new(Readings {
            parent: Hash::of(b""),
            index: Index(1),
            taken_at: Hlc::ZERO,
            entries: (0..entries).map(|n| (name(n), entry.clone())).collect(),
            region: RegionId::new("main").unwrap(),
            rules,
            stops: Stops::new(),
            summarized: false,
        }))
    }

    #[test]
    fn duration_follows_the_size_of_the_work() {
        let body = |bytes: usize| Body::of_text(&vec![b'a'; bytes]);
        let (small, large, hash, origin) = (body(1_000), body(1_000_000), Hash::of(b""), NodeId::new("n").unwrap());
        let checked = |body: &Body| Work::Body { hash, from: Source::Packed(body.packed().to_vec()) };
        let changed =
            |base: &Body| Work::Body { hash, from: Source::Difference { base: base.clone(), difference: vec![] } };
        let compared = |body: &Body| Work::Compare { base: small.clone(), body: body.clone() };
        let searched = |body: &Body| Work::Find { body: body.clone(), origin: origin.clone() };
        let us = |work: Work| work.micros();
        assert_eq!((us(readings(100, None)), us(readings(100, Some(Rules::default())))), (25, 100));
        // The estimate does not depend on how well the body compresses.
        assert_eq!((us(checked(&small)), us(checked(&large))), (1, 1_000));
        assert_eq!((us(changed(&small)), us(changed(&large))), (1, 1_000));
        assert_eq!((us(compared(&small)), us(compared(&large))), (2, 1_001));
        assert_eq!((us(searched(&small)), us(searched(&large))), (3, 3_000));
    }
}
