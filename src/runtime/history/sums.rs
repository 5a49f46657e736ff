//! Rows of minutes and hours: read from blocks of them, and made from samples where those say more.

use std::collections::BTreeMap;

use tracing::warn;

use crate::history::History;
use crate::history::index::{Entry, Index};
use crate::history::read::SeriesFilter;
use sensorctl_core::id::Voter;
use sensorctl_core::series;
use sensorctl_core::series::{Due, Kind, Sealed, Series, Span, Table};
use sensorctl_core::time::Wall;

const HOUR: u64 = 3_600_000;
const DAY: u64 = 24 * HOUR;

/// The series and samples of which summaries are wanted.
pub struct SummaryQuery<'a> {
    pub wanted: SeriesFilter<'a>,
    /// Samples that are in no block yet.
    pub recent: &'a Series,
}

/// A time of which all rows have to be found in the same way.
#[derive(Debug)]
struct Stretch {
    time: Due,
    /// The newest rows of each chain, if there are any.
    sums: Vec<Entry>,
    /// Blocks that those rows do not sum up.
    newer: Vec<Entry>,
    /// Whether the rows say all that there is to say.
    is_summed_up: bool,
    /// Whether samples are gone.
    is_thinned: bool,
}

impl Stretch {
    fn goes_on_with(&self, next: &Self) -> bool {
        let lines = |stretch: &Self| stretch.sums.iter().map(|entry| entry.line.at).collect::<Vec<_>>();
        let is_alone = |stretch: &Self| stretch.is_thinned && !stretch.is_summed_up;
        self.is_summed_up == next.is_summed_up && !is_alone(self) && !is_alone(next) && lines(self) == lines(next)
    }
}

impl History {
    /// Sums up what is due of this gateway's own chain.
    pub fn sum_up(&self, now: Wall) -> Option<Sealed> {
        let me = &self.0.me;
        let due = series::due(&self.index().marks(me), now)?;
        let all = SummaryQuery { wanted: &|_, _| true, recent: &Series::new() };
        Some(due.seal(&self.rows_of(due, Some(me), &all)))
    }

    /// Rows of a time: of minutes or of hours, whichever it says.
    pub fn rows(&self, time: Due, question: &SummaryQuery<'_>) -> Table {
        self.rows_of(time, None, question)
    }

    /// Hours of this time of which samples are gone.
    pub fn thinned(&self, time: Due) -> Vec<Due> {
        let time = Due { kind: Kind::Minute, ..time };
        let nothing = SummaryQuery { wanted: &|_, _| false, recent: &Series::new() };
        let all = stretches(&self.index(), time, None, &nothing).into_iter();
        all.filter(|stretch| stretch.is_thinned).map(|stretch| stretch.time).collect()
    }

    fn rows_of(&self, time: Due, chain: Option<&Voter>, question: &SummaryQuery<'_>) -> Table {
        let mut all = Table::new();
        let stretches = stretches(&self.index(), time, chain, question);
        for stretch in stretches {
            let mut rows = Table::new();
            if stretch.is_summed_up || stretch.is_thinned || time.kind == Kind::Hour {
                for entry in &stretch.sums {
                    series::fuller(&mut rows, self.rows_in(*entry, stretch.time, question.wanted));
                }
            }
            if !stretch.is_summed_up {
                match time.kind {
                    Kind::Hour => series::fuller(&mut rows, self.hours(stretch.time, chain, question)),
                    _ if stretch.is_thinned => add(&mut rows, self.minutes(&stretch, chain, question)),
                    _ => rows = self.minutes(&stretch, chain, question),
                }
            }
            for (source, mut rows) in rows {
                all.entry(source).or_default().append(&mut rows);
            }
        }
        all
    }

    /// Rows of minutes from samples: from all of them, or, if some are gone, from those that are newer than the rows.
    fn minutes(&self, stretch: &Stretch, chain: Option<&Voter>, question: &SummaryQuery<'_>) -> Table {
        let (mut table, mut from, end) = (Table::new(), stretch.time.from, stretch.time.to);
        while from < end {
            // A minute is never cut in two.
            let cut = Span::Minute.start(self.part(from, end));
            let to = if cut > from { cut } else { Wall::from_millis(from.as_millis() + 60_000).min(end) };
            let mut samples = match stretch.is_thinned {
                true => self.samples_in(stretch.newer.clone(), from, to, question.wanted),
                false => self.read_of(from, to, chain, question.wanted),
            };
            let recent = recent(question, Due { kind: Kind::Raw, from, to });
            series::merge(&mut samples, recent);
            for (source, samples) in samples {
                table.entry(source).or_default().extend(series::rows(&samples, Span::Minute));
            }
            from = to;
        }
        table
    }

    /// Rows of hours from those of minutes, day by day.
    fn hours(&self, time: Due, chain: Option<&Voter>, question: &SummaryQuery<'_>) -> Table {
        let (mut table, mut from) = (Table::new(), time.from);
        while from < time.to {
            let to = Wall::from_millis((from.as_millis() / DAY + 1) * DAY).min(time.to);
            for (source, minutes) in self.rows_of(Due { kind: Kind::Minute, from, to }, chain, question) {
                table.entry(source).or_default().extend(series::coarser(&minutes, Span::Hour));
            }
            from = to;
        }
        table
    }

    fn rows_in(&self, entry: Entry, time: Due, wanted: SeriesFilter<'_>) -> Table {
        let Some(block) = self.load(entry) else { return Table::new() };
        let Some(payload) = block.payload else { return Table::new() };
        let mut rows = series::unpack_rows(&payload, wanted).unwrap_or_else(|error| {
            warn!(chain = %block.header.node, block = block.header.number, err = %error,
                "a block of the history cannot be read");
            Table::new()
        });
        rows.values_mut().for_each(|rows| *rows = time.part(rows).to_vec());
        rows.retain(|_, rows| !rows.is_empty());
        rows
    }
}

fn recent(question: &SummaryQuery<'_>, time: Due) -> Series {
    let parts = question.recent.iter().map(|(source, samples)| (source.clone(), time.part(samples).to_vec()));
    parts.filter(|(_, samples)| !samples.is_empty()).collect()
}

/// Adds rows of samples that the others do not sum up.
fn add(into: &mut Table, other: Table) {
    for (source, rows) in other {
        let all = into.entry(source).or_default();
        all.extend(rows);
        all.sort_by_key(|row| row.from);
        *all = series::coarser(all, Span::Minute);
    }
}

/// What is known of a slot from one chain.
#[derive(Default)]
struct Known {
    sums: Option<Entry>,
    newer: Vec<Entry>,
    is_thinned: bool,
}

/// Cuts a time into stretches. Rows sum up hours or days as a whole, or nothing of them.
fn stretches(index: &Index, time: Due, chain: Option<&Voter>, question: &SummaryQuery<'_>) -> Vec<Stretch> {
    let length = if time.kind == Kind::Hour { DAY } else { HOUR };
    let (first, last) = (time.from.as_millis() / length, time.to.as_millis().saturating_sub(1) / length);
    let mut slots: BTreeMap<u64, BTreeMap<u32, Known>> = (first..=last).map(|slot| (slot, BTreeMap::new())).collect();
    // Of one chain, the blocks come in their order.
    for ((chain, _), entry) in index.overlapping(time.from, time.to, chain) {
        let within = (entry.from.as_millis() / length).max(first)..=(entry.to.as_millis() / length).min(last);
        for slot in within {
            let known = slots.entry(slot).or_default().entry(chain).or_default();
            match entry.payload.is_some() {
                true if entry.kind == time.kind => {
                    known.newer.clear();
                    known.sums = Some(entry);
                }
                // Rows of hours lack newer samples and newer rows of minutes, those of minutes newer samples.
                true if entry.kind < time.kind => known.newer.push(entry),
                true => {}
                false => known.is_thinned |= entry.kind == Kind::Raw,
            }
        }
    }
    let mut all: Vec<Stretch> = Vec::new();
    for (slot, known) in slots {
        let from = Wall::from_millis(slot * length).max(time.from);
        let to = Wall::from_millis((slot + 1) * length).min(time.to);
        let time = Due { from, to, ..time };
        let sums = known.values().filter_map(|known| known.sums).collect();
        let newer: Vec<Entry> = known.values().flat_map(|known| known.newer.iter().copied()).collect();
        let is_summed_up = newer.is_empty() && question.recent.values().all(|samples| time.part(samples).is_empty());
        let is_thinned = known.values().any(|known| known.is_thinned);
        let next = Stretch { time, sums, newer, is_summed_up, is_thinned };
        match all.last_mut().filter(|last| last.goes_on_with(&next)) {
            Some(last) => last.time.to = to,
            None => all.push(next),
        }
    }
    all
}
