//! Minute and hour rollups: read from rollup blocks, or computed from samples where those are more complete.

use std::collections::{BTreeMap, BTreeSet};

use tracing::warn;

use crate::history::index::{Entry, Index};
use crate::history::overlap::{add_adopted, have_same_samples, supersede, without_repeats};
use crate::history::unsealed::Unsealed;
use crate::history::{History, SeriesFilter};
use crate::live_rules::LiveRules;
use sensorctl_core::interface::keeping::Block;
use sensorctl_fusion::kind::Kind as Quantity;
use sensorctl_series::{Detail, Due, Kind, Profile, Row, Sample, Sealed, Series, Source, Span, Table};
use sensorctl_values::id::{ChainId, RegionId};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;
/// Samples or rows that are read at a time, more or less.
const PART_RECORDS: usize = 20_000;
/// Each part decodes the name and the columns of every channel anew, so it has at least this many records of each.
const PART_RECORDS_PER_CHANNEL: usize = 6;

/// The samples or rows that are read at a time from this many channels.
pub fn part_records(channels: usize) -> usize {
    PART_RECORDS.max(channels * PART_RECORDS_PER_CHANNEL)
}

/// The series and samples of which summaries are wanted.
pub struct SummaryQuery<'a> {
    pub wanted: SeriesFilter<'a>,
    /// Samples that are in no block yet.
    pub recent: &'a Series,
    /// How many channels are expected, or 0. Only the cost depends on it.
    pub channels: usize,
}

/// A time range whose rollups are all obtained in the same way.
#[derive(Debug)]
struct Stretch {
    time: Due,
    /// The newest rollups of each chain, if any.
    sums: Vec<Entry>,
    /// Blocks that those rollups do not cover.
    newer: Vec<Entry>,
    /// Whether the rollups are complete.
    is_summed_up: bool,
    /// Whether samples are gone.
    is_pruned: bool,
}

impl Stretch {
    fn can_merge_with(&self, next: &Self) -> bool {
        let is_same_kind = (self.is_summed_up, self.is_pruned) == (next.is_summed_up, next.is_pruned);
        let needs_late_samples = self.is_pruned && !self.is_summed_up;
        let [lines, next_lines] = [self, next].map(|stretch| stretch.sums.iter().map(|entry| entry.line.at));
        is_same_kind && !needs_late_samples && lines.eq(next_lines)
    }
}

impl History {
    /// Makes rollups follow the live rules as they apply to this region.
    pub fn follow(&self, rules: LiveRules, region: RegionId) {
        *self.0.profiles.write() = Some((rules, region));
    }

    /// The rollup profile of a channel with this unit.
    pub fn profile(&self, (node, channel): &Source, unit: Option<&str>) -> Profile {
        let profiles = self.0.profiles.read();
        let Some((rules, region)) = &*profiles else { return Profile::default() };
        let interval_s = rules.interval_s(node, channel);
        let rules = rules.get();

        let by_rule = rules.kind_by_rule(region, node, channel);
        let inferred = Quantity::inferred(channel.as_str(), unit);
        let kind = by_rule.or(inferred).unwrap_or_default();
        let may_be_switch = match kind {
            Quantity::State => true,
            Quantity::Alarm => unit.is_none(),
            Quantity::Amount => inferred.is_none(),
            Quantity::Direction | Quantity::Counter | Quantity::Sum => false,
        };

        let ttl_ms = |interval_s| rules.ttl_of(region, node, channel, interval_s);
        let follows_interval = ttl_ms(Some(u32::MAX)) != ttl_ms(None);
        Profile {
            ttl_ms: ttl_ms(interval_s),
            interval_ttl_min_ms: follows_interval.then(|| ttl_ms(None)),
            kind,
            kind_origin: if by_rule.is_some() {
                sensorctl_series::KindOrigin::Rule
            } else {
                sensorctl_series::KindOrigin::Guessed
            },
            may_be_switch,
        }
    }

    /// Computes the rollups that are due in this gateway's own chain.
    pub fn sum_up(&self, now: Wall) -> Option<Sealed> {
        let me = &self.0.me;
        let mut pending = self.0.due.lock();
        let postponed = self.index().postponed_file;
        if let Some(due) = postponed.and_then(|file| self.index().missing_rollup(me, file)) {
            *pending = vec![due];
        } else if pending.is_empty() {
            let marks = self.index().current_marks(me);
            pending.extend(sensorctl_series::all_due(&marks, now).into_iter().rev());
        }
        let due = pending.pop()?;

        let all = SummaryQuery { wanted: &|_, _| true, recent: &Series::new(), channels: 0 };
        let mut rows = self.rows_of(due, due.kind, Some(me), &all);
        self.include_former_stores(&mut rows, due);
        self.complete_adopted_hours(&mut rows, due);

        // Rollups without tallies, which 0.1.0 stored, cannot be recomputed once their samples are gone.
        for detail in rows.values_mut().flatten().filter_map(|row| row.detail.as_mut()) {
            detail.tally.get_or_insert_default();
        }
        Some(due.seal(&rows))
    }

    /// Makes own rollups cover the other chains of this gateway too. Those get no more rollups, and later corrections
    /// of their samples are in the own chain.
    fn include_former_stores(&self, rows: &mut Table, due: Due) {
        let me = &self.0.me;
        let mut former = self.index().former_chains(me);
        former.retain(|chain| self.index().overlapping(due.from, due.to, Some(chain)).next().is_some());
        if former.is_empty() {
            return;
        }

        let own = SummaryQuery { wanted: &|node, _| *node == me.node, recent: &Series::new(), channels: 0 };
        rows.retain(|(node, _), _| *node != me.node);
        rows.extend(self.rows_of(due, due.kind, None, &own));

        for chain in &former {
            let mut outdated = self.rows_of(due, due.kind, Some(chain), &own);
            // Its stored rollups may predate its own last corrections.
            for kind in [Kind::Minute, Kind::Hour].into_iter().filter(|kind| *kind <= due.kind) {
                let stretches = stretches(&self.index(), Due { kind, ..due }, Some(chain), &own);
                for stretch in stretches {
                    sensorctl_series::merge_chain(&mut outdated, self.stored_rows(&stretch, due.kind, own.wanted));
                }
            }
            for (source, outdated) in outdated {
                supersede(rows.entry(source).or_default(), &outdated);
            }
        }
    }

    /// Makes the rollups of adopted samples cover their whole hours. The rest of such an hour is in the chain of the
    /// gateway that measured it, and of two chains' rows only one counts.
    fn complete_adopted_hours(&self, rows: &mut Table, due: Due) {
        let adopted: BTreeSet<Source> = {
            let index = self.index();
            let blocks = index.overlapping(due.from, due.to, None);
            let owners: VecSet<_> = blocks.map(|((chain, _), _)| index.node_of(chain)).collect();
            rows.keys().filter(|(node, _)| *node != self.0.me.node && owners.contains(node)).cloned().collect()
        };
        if adopted.is_empty() {
            return;
        }

        let query = SummaryQuery {
            wanted: &|node, channel| adopted.contains(&(node.clone(), channel.clone())),
            recent: &Series::new(),
            channels: 0,
        };
        for (source, mut complete) in self.rows_of(due, due.kind, None, &query) {
            let own = rows.entry(source).or_default();
            let hours: VecSet<Wall> = own.iter().map(|row| Span::Hour.start(row.from)).collect();
            complete.retain(|row| hours.contains(&Span::Hour.start(row.from)));
            *own = complete;
        }
    }

    /// The minute or hour rollups that `time` specifies.
    pub fn rows(&self, time: Due, question: &SummaryQuery<'_>) -> Table {
        self.rows_of(time, time.kind, None, question)
    }

    /// The hours in this range whose samples were pruned.
    #[cfg(test)]
    pub(super) fn pruned(&self, time: Due) -> Vec<Due> {
        let time = Due { kind: Kind::Minute, ..time };
        let nothing = SummaryQuery { wanted: &|_, _| false, recent: &Series::new(), channels: 0 };
        let all = stretches(&self.index(), time, None, &nothing).into_iter();
        all.filter(|stretch| stretch.is_pruned).map(|stretch| stretch.time).collect()
    }

    /// The rollups of a time range, merged to `length` as early as possible, since hours need little memory.
    fn rows_of(&self, time: Due, length: Kind, chain: Option<&ChainId>, question: &SummaryQuery<'_>) -> Table {
        let mut all = Table::new();
        let stretches = stretches(&self.index(), time, chain, question);
        for stretch in stretches {
            let stored = |length| self.stored_rows(&stretch, length, question.wanted);
            let rows = if stretch.is_summed_up {
                stored(length)
            } else if time.kind == Kind::Hour {
                let mut rows = if stretch.is_pruned { stored(length) } else { Table::new() };
                let minutes = Due { kind: Kind::Minute, ..stretch.time };
                sensorctl_series::merge_chain(&mut rows, self.rows_of(minutes, length, chain, question));
                rows
            } else if stretch.is_pruned {
                let mut rows = stored(Kind::Minute);
                self.add_late(&mut rows, &stretch, chain, question);
                for (source, rows) in &mut rows {
                    *rows = self.lengthened(source, std::mem::take(rows), Kind::Minute, length);
                }
                rows
            } else {
                self.of_samples(stretch.time, length, chain, question, &|_| true)
            };

            for (source, rows) in rows {
                append(&mut all, source, rows);
            }
        }
        all
    }

    /// Updates the stored minute rollups of a partly pruned time range. A channel that still has all its samples and
    /// corrections is recomputed; for the others, the newer samples are added.
    fn add_late(&self, rows: &mut Table, stretch: &Stretch, chain: Option<&ChainId>, question: &SummaryQuery<'_>) {
        let is_newer = |entry: &Entry| stretch.newer.iter().any(|newer| newer.key == entry.key);
        let minutes = |question, counts| self.of_samples(stretch.time, Kind::Minute, chain, question, counts);
        let sealed = SummaryQuery { wanted: question.wanted, recent: &Series::new(), channels: 0 };
        let is_older = |entry: &Entry| !is_newer(entry);
        let older = minutes(&sealed, &is_older);

        // Samples for which readable rollups have no row were struck out, by a block that is pruned.
        let struck: Vec<Source> = older.keys().filter(|source| !rows.contains_key(*source)).cloned().collect();
        let mut rollups = stretch.sums.iter();
        if !struck.is_empty() && rollups.all(|entry| self.load(*entry).is_some_and(|block| block.payload.is_some())) {
            rows.extend(struck.into_iter().map(|source| (source, Vec::new())));
        }

        rows.retain(|source, stored| {
            let computed = older.get(source).map_or(&[][..], Vec::as_slice);
            !self.is_intact(source, stored, computed, samples_in(computed))
        });

        for (source, late) in minutes(question, &is_newer) {
            if let Some(stored) = rows.get_mut(&source) {
                *stored = self.joined(&source, &without_repeats(std::mem::take(stored), late), Kind::Minute);
            }
        }
        for (source, complete) in minutes(question, &|_| true) {
            rows.entry(source).or_insert(complete);
        }
        rows.retain(|_, rows| !rows.is_empty());
    }

    /// Whether these samples are all that stored minute rollups cover. If not, samples or their corrections were pruned.
    pub fn summarizes(&self, source: &Source, rows: &[Row], samples: &[Sample]) -> bool {
        self.is_intact(source, rows, &self.minutes_of(source, samples), samples.len() as u64)
    }

    /// Whether a channel still has all the samples and corrections of its stored rows. `computed` are the rows of the
    /// `count` samples that it has.
    fn is_intact(&self, source: &Source, stored: &[Row], computed: &[Row], count: u64) -> bool {
        // Corrections are retained with their channel. Its stored rows may be too small, if two chains share a minute.
        samples_in(stored) <= count && (self.retains(source) || have_same_samples(stored, computed))
    }

    fn minutes_of(&self, source: &Source, samples: &[Sample]) -> Vec<Row> {
        let profile = self.profile(source, samples.iter().rev().find_map(|sample| sample.unit.as_deref()));
        sensorctl_series::rows_by(samples, Span::Minute, profile)
    }

    /// Computes rollups from the unsealed samples and from the samples of the blocks that `counts` accepts.
    fn of_samples(
        &self,
        time: Due,
        length: Kind,
        chain: Option<&ChainId>,
        question: &SummaryQuery<'_>,
        counts: &dyn Fn(&Entry) -> bool,
    ) -> Table {
        let mut table = Table::new();
        let mut minutes = Table::new();
        let mut from = time.from;
        let end = time.to;
        let nothing = Unsealed::default();

        while from < end {
            let read = |to: Wall, count| {
                let mut blocks = self.index().between(from, to, chain);
                blocks.retain(counts);
                self.collect(blocks, &nothing, (from, to), question.wanted, count)
            };
            let (mut samples, mut to) = read(end, part_records(minutes.len().max(question.channels)));
            // A minute is never cut in two.
            if to < end {
                to = Span::Minute.start(to);
            }
            if to <= from {
                (samples, to) = read(Wall::from_millis(from.as_millis() + 60_000).min(end), usize::MAX);
            }

            let part = Due { kind: Kind::Raw, from, to };
            for (source, newer) in recent(question, part) {
                let all = samples.entry(source).or_default();
                all.extend(newer);
                sensorctl_series::resolve(all);
            }
            for (source, samples) in samples {
                let rows = self.minutes_of(&source, part.part(&samples));
                append(&mut minutes, source, rows);
            }

            // Hours are made only of minutes whose hour has been read completely.
            let complete_until = if to < end && length == Kind::Hour { Span::Hour.start(to) } else { to };
            for (source, rows) in &mut minutes {
                let rest = rows.split_off(rows.partition_point(|row| row.from < complete_until));
                let complete = std::mem::replace(rows, rest);
                if !complete.is_empty() {
                    append(&mut table, source.clone(), self.lengthened(source, complete, Kind::Minute, length));
                }
            }
            from = to;
        }
        table
    }

    fn stored_rows(&self, stretch: &Stretch, length: Kind, wanted: SeriesFilter<'_>) -> Table {
        let mut rows = Table::new();
        let mut adopted = Table::new();
        for entry in &stretch.sums {
            let owner = self.index().node_of(entry.key.0).clone();
            let all = self.rows_in(*entry, stretch.time, length, wanted).into_iter();
            let (own, of_others) = all.partition(|((node, _), _)| *node == owner);
            sensorctl_series::merge_chain(&mut rows, own);
            sensorctl_series::merge_chain(&mut adopted, of_others);
        }
        for (source, adopted) in adopted {
            add_adopted(rows.entry(source).or_default(), adopted);
        }
        rows
    }

    fn rows_in(&self, entry: Entry, time: Due, length: Kind, wanted: SeriesFilter<'_>) -> Table {
        let mut table = Table::new();
        let Some(Block { header, payload: Some(payload), .. }) = self.load(entry) else { return table };
        let row_ms = if entry.kind == Kind::Hour { HOUR } else { 60_000 };
        let take = |source: Source, mut rows: Vec<Row>| {
            for row in rows.iter_mut().filter(|row| row.detail.is_none()) {
                row.detail = Some(Detail::assumed(row, row_ms));
            }
            let rows = self.lengthened(&source, rows, entry.kind, length);
            table.insert(source, rows);
        };
        if let Err(error) = sensorctl_series::each_rows(&payload, wanted, Some(time.from..time.to), take) {
            warn!(chain = %header.node, block = header.number, err = %error, "a block of the history cannot be read");
        }
        table
    }

    fn lengthened(&self, source: &Source, rows: Vec<Row>, has: Kind, wanted: Kind) -> Vec<Row> {
        if has == wanted { rows } else { self.joined(source, &rows, wanted) }
    }

    fn joined(&self, source: &Source, rows: &[Row], length: Kind) -> Vec<Row> {
        let unit = rows.iter().rev().find_map(|row| row.values.as_ref()?.unit.as_deref());
        let span = if length == Kind::Hour { Span::Hour } else { Span::Minute };
        sensorctl_series::coarser_by(rows, span, self.profile(source, unit))
    }
}

fn samples_in(rows: &[Row]) -> u64 {
    rows.iter().map(Row::samples).fold(0, u64::saturating_add)
}

/// Rows are large, so a channel's first rows are moved instead of copied.
fn append(table: &mut Table, source: Source, mut rows: Vec<Row>) {
    let stored = table.entry(source).or_default();
    if stored.is_empty() { *stored = rows } else { stored.append(&mut rows) }
}

fn recent(question: &SummaryQuery<'_>, time: Due) -> Series {
    let parts = question.recent.iter().map(|(source, samples)| (source.clone(), time.part(samples).to_vec()));
    parts.filter(|(_, samples)| !samples.is_empty()).collect()
}

/// One chain's rollup block for an hour or day, and the blocks that it does not cover.
#[derive(Default)]
struct RollupBlocks {
    sums: Option<Entry>,
    covered: Vec<Entry>,
    newer: Vec<Entry>,
    is_pruned: bool,
}

impl RollupBlocks {
    /// Takes the chain's next block into account. `kind` is that of the wanted rollups.
    fn add(&mut self, index: &Index, entry: Entry, kind: Kind) {
        if entry.payload.is_some() {
            if entry.kind == kind {
                self.covered.append(&mut self.newer);
                self.sums = Some(entry);
            } else if entry.kind < kind {
                // A rollup block does not cover blocks of finer resolution that were written after it.
                self.newer.push(entry)
            }
        } else if entry.kind == kind {
            // The earlier rollup is outdated, and may have readings that were struck out since.
            if index.is_deleted(&entry) && self.sums.take().is_some() {
                self.newer.append(&mut self.covered);
            }
        } else {
            // Minute rollups are computed from samples, and hour rollups from minute rollups.
            self.is_pruned |= matches!((entry.kind, kind), (Kind::Raw, Kind::Minute) | (Kind::Minute, Kind::Hour))
        }
    }
}

/// Splits a time range into stretches. Rollups cover an hour or day entirely or not at all.
fn stretches(index: &Index, time: Due, chain: Option<&ChainId>, question: &SummaryQuery<'_>) -> Vec<Stretch> {
    let length = if time.kind == Kind::Hour { DAY } else { HOUR };
    let first = time.from.as_millis() / length;
    let last = time.to.as_millis().saturating_sub(1) / length;
    let mut slots: BTreeMap<u64, BTreeMap<u32, RollupBlocks>> =
        (first..=last).map(|slot| (slot, BTreeMap::new())).collect();

    let mut blocks: Vec<_> = index.overlapping(time.from, time.to, chain).collect();
    blocks.sort_unstable_by_key(|(key, _)| *key);
    for ((chain, _), entry) in blocks {
        let within = (entry.from.as_millis() / length).max(first)..=(entry.to.as_millis() / length).min(last);
        for slot in within {
            slots.entry(slot).or_default().entry(chain).or_default().add(index, entry, time.kind);
        }
    }

    let mut all: Vec<Stretch> = Vec::new();
    for (slot, known) in slots {
        let from = Wall::from_millis(slot * length).max(time.from);
        let to = Wall::from_millis((slot + 1) * length).min(time.to);
        let time = Due { from, to, ..time };

        let mut sums: Vec<Entry> = known.values().filter_map(|known| known.sums).collect();
        // Of equally full rows the last counts, which must be that of a gateway's newest store.
        sums.sort_by_key(|entry| index.incarnation_of(entry));
        let newer: Vec<Entry> = known.values().flat_map(|known| known.newer.iter().copied()).collect();
        let is_pruned = known.values().any(|known| known.is_pruned);

        // Two stores of one gateway may each hold part of a channel, or one may hold corrections to the other.
        let is_split = known.keys().map(|chain| index.node_of(*chain)).collect::<VecSet<_>>().len() < known.len();
        let are_exact = !is_split && sums.iter().all(|entry| entry.is_current);
        let is_summed_up = (are_exact || is_pruned)
            && newer.is_empty()
            && question.recent.values().all(|samples| time.part(samples).is_empty());

        let next = Stretch { time, sums, newer, is_summed_up, is_pruned };
        match all.last_mut().filter(|last| last.can_merge_with(&next)) {
            Some(last) => last.time.to = to,
            None => all.push(next),
        }
    }
    all
}
