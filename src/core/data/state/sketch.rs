//! Coded symbols of a set of fingerprints: a rateless invertible Bloom lookup table.
//!
//! Each fingerprint is added to symbol 0 and to a thinning sequence of later ones, symbol `i` with probability
//! `1 / (1 + i / 2)`. Subtracting one set's symbols from another's leaves the symbols of their difference; about
//! 1.4 of them for each differing fingerprint give it back, whatever the sets' sizes.
//!
//! This module knows fingerprints and no entries.
//!
//! Invariant: a sketch depends on the set alone, and not on the order in which fingerprints were added.
//!
//! Source: Yang, Gilad and Alizadeh, "Practical Rateless Set Reconciliation", SIGCOMM 2024.

use std::iter;

use hashbrown::HashTable;

/// The sum of the fingerprints that map to one index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Symbol {
    /// Sum of the fingerprints, modulo 2^64.
    sum: u64,
    /// Sum of their checks, modulo 2^32.
    check: u32,
    /// Their number; in a difference, how many more one side has.
    count: i32,
}

impl Symbol {
    fn add(&mut self, other: Self) {
        self.sum = self.sum.wrapping_add(other.sum);
        self.check = self.check.wrapping_add(other.check);
        self.count = self.count.wrapping_add(other.count);
    }

    fn negated(self) -> Self {
        Self { sum: self.sum.wrapping_neg(), check: self.check.wrapping_neg(), count: self.count.wrapping_neg() }
    }

    /// The fingerprint, if exactly one is mapped here.
    fn pure(self) -> Option<u64> {
        let one = match self.count {
            1 => self,
            -1 => self.negated(),
            _ => return None,
        };
        (Hashed::of(one.sum).symbol.check == one.check).then_some(one.sum)
    }
}

/// A fingerprint as a symbol of its own, and the indexes that it maps to.
#[derive(Clone, Copy)]
struct Hashed {
    symbol: Symbol,
    indices: SymbolIndices,
}

impl Hashed {
    fn of(fingerprint: u64) -> Self {
        // The finaliser of splitmix64 (Steele, Lea and Flood, OOPSLA 2014). A check has to be far from linear:
        // sums of checks must tell nothing of the check of a sum.
        let mut bits = fingerprint.wrapping_add(0x9e37_79b9_7f4a_7c15);
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        bits ^= bits >> 31;
        let symbol = Symbol { sum: fingerprint, check: bits as u32, count: 1 };
        Self { symbol, indices: SymbolIndices { state: bits | 1, next: 0 } }
    }
}

/// Indexes of the symbols that a fingerprint maps to: 0, then increasingly sparse.
#[derive(Clone, Copy)]
struct SymbolIndices {
    state: u64,
    /// Signed, as processors convert such numbers faster.
    next: i32,
}

/// Draws a number above 0 and up to 1.
fn draw(state: &mut u64) -> f64 {
    // Steele and Vigna's multiplier, "Computationally easy, spectrally good multipliers", 2022.
    *state = state.wrapping_mul(0xf135_7aea_2e62_a9c5);
    ((*state >> 11) + 1) as f64 * (1.0 / (1u64 << 53) as f64)
}

/// The index after `index`, by inverting its distribution: that none of `i + 1 ..= j` is hit has probability
/// `(i + 1)(i + 2) / (j + 1)(j + 2)`, nearly `((i + 1.5) / (j + 1.5))^2`.
///
/// Square roots and quotients are rounded alike by all IEEE 754 machines, so all nodes draw the same.
fn after(index: i32, drawn: f64) -> i32 {
    let skip = (f64::from(index) + 1.5) * (1.0 / drawn.sqrt() - 1.0);
    // SAFETY: `max` and `min` leave a number that fits. With `as`, the compiler converts one index at a time.
    let skip: i32 = unsafe { skip.max(0.0).min(SYMBOLS_MAX as f64).to_int_unchecked() };
    index.wrapping_add(1).wrapping_add(skip)
}

impl Iterator for SymbolIndices {
    type Item = usize;

    fn next(&mut self) -> Option<usize> {
        // Later indexes are beyond every run of symbols.
        let index = usize::try_from(self.next).ok().filter(|index| *index < SYMBOLS_MAX)?;
        self.next = after(self.next, draw(&mut self.state));
        Some(index)
    }
}

/// Largest number of symbols.
const SYMBOLS_MAX: usize = 1 << 24;

/// Number of changes that are collected before they are applied to the symbols.
const PENDING_MAX: usize = 64;
/// A burst starts after this many additions since the last flush, and defers at most `DEFERRED_MAX`.
const BURST_MIN: usize = 1024;
const DEFERRED_MAX: usize = 14_000;

/// The first symbols of one set.
///
/// A change touches about `2 ln(symbols / 2)` symbols, and each of these indices is drawn from the one before. So changes are
/// collected and applied together, which lets the processor work on many at once.
#[derive(Clone, Debug, Default)]
pub struct Sketch {
    symbols: Vec<Symbol>,
    /// Changes not yet applied to `symbols`.
    pending: Vec<Change>,
    /// Fingerprints added since the last flush.
    added: usize,
    /// Fingerprints added in a burst and not yet applied to `symbols`. Most are removed before a repair needs them, and
    /// never touch a symbol.
    deferred: HashTable<u64>,
}

/// What happened to a fingerprint.
#[derive(Clone, Copy, Debug)]
enum Change {
    Added(u64),
    Removed(u64),
}

impl Sketch {
    /// Number of fingerprints, and their sum modulo 2^64.
    pub fn summary(&self) -> (u64, u64) {
        let Some(mut all) = self.symbols.first().copied() else { return (0, 0) };
        for change in self.unapplied() {
            all.add(change.hashed().symbol);
        }
        (u64::from(all.count as u32), all.sum)
    }

    /// Adds a fingerprint.
    pub fn insert(&mut self, fingerprint: u64) {
        self.added = self.added.saturating_add(1);
        if self.added > BURST_MIN && self.deferred.len() < DEFERRED_MAX {
            self.deferred.insert_unique(fingerprint, fingerprint, |existing| *existing);
        } else {
            self.note(Change::Added(fingerprint));
        }
    }

    /// Removes a fingerprint that was added before.
    pub fn remove(&mut self, fingerprint: u64) {
        match self.deferred.find_entry(fingerprint, |existing| *existing == fingerprint) {
            Ok(deferred) => {
                deferred.remove();
            }
            Err(_) => self.note(Change::Removed(fingerprint)),
        }
    }

    /// Ends a burst. Until then, each read of the symbols must apply the deferred fingerprints.
    pub(crate) fn flush(&mut self) {
        self.added = 0;
        for fingerprint in std::mem::take(&mut self.deferred) {
            self.note(Change::Added(fingerprint));
        }
    }

    fn unapplied(&self) -> impl Iterator<Item = Change> {
        self.pending.iter().copied().chain(self.deferred.iter().copied().map(Change::Added))
    }

    fn note(&mut self, change: Change) {
        self.pending.push(change);
        if self.pending.len() == PENDING_MAX {
            apply(&mut self.symbols, &self.pending);
            self.pending.clear();
        }
    }

    /// Changes the number of symbols to `len`. `members` are all fingerprints of the set.
    pub fn grow(&mut self, len: usize, members: impl Iterator<Item = u64>) {
        *self = Self { symbols: vec![Symbol::default(); len], ..Self::default() };
        members.for_each(|member| self.note(Change::Added(member)));
    }

    /// Number of symbols.
    pub fn len(&self) -> usize {
        self.symbols.len()
    }

    /// True while no symbols are kept: the set is empty, or [`Sketch::grow`] is due.
    pub fn is_empty(&self) -> bool {
        self.symbols.is_empty()
    }

    /// The first symbols, at most `most`.
    pub fn first(&self, most: usize) -> Vec<Symbol> {
        let mut symbols = self.symbols[..most.min(self.len())].to_vec();
        for changes in self.unapplied().collect::<Vec<_>>().chunks(PENDING_MAX) {
            apply(&mut symbols, changes);
        }
        symbols
    }

    /// All symbols.
    pub fn symbols(&self) -> Vec<Symbol> {
        self.first(self.len())
    }
}

impl Change {
    fn hashed(self) -> Hashed {
        match self {
            Self::Added(fingerprint) => Hashed::of(fingerprint),
            Self::Removed(fingerprint) => {
                let Hashed { symbol, indices } = Hashed::of(fingerprint);
                Hashed { symbol: symbol.negated(), indices }
            }
        }
    }
}

/// Symbols of the union of two disjoint sets, from theirs.
pub(crate) fn union(one: Vec<Symbol>, other: &[Symbol]) -> Vec<Symbol> {
    let mut symbols = one;
    for (symbol, more) in symbols.iter_mut().zip(other) {
        symbol.add(*more);
    }
    symbols
}

/// Applies changes in rounds, one index of each per round, until all indexes are beyond the symbols.
fn apply(symbols: &mut [Symbol], changes: &[Change]) {
    // One array per field, so that one instruction computes several indexes.
    let mut added = [Symbol::default(); PENDING_MAX];
    let mut states = [0; PENDING_MAX];
    let mut indices = [0; PENDING_MAX];
    let mut drawn = [0.0; PENDING_MAX];
    for (at, hashed) in changes.iter().map(|change| change.hashed()).enumerate() {
        added[at] = hashed.symbol;
        states[at] = hashed.indices.state;
    }

    let end = symbols.len().min(SYMBOLS_MAX);
    let mut left = changes.len();
    while left > 0 {
        let mut at = 0;
        while at < left {
            if let Some(symbol) = symbols[..end].get_mut(indices[at] as usize) {
                symbol.add(added[at]);
                drawn[at] = draw(&mut states[at]);
                at += 1;
            } else {
                left -= 1;
                added[at] = added[left];
                states[at] = states[left];
                indices[at] = indices[left];
            }
        }
        for (index, drawn) in iter::zip(&mut indices[..left], &drawn) {
            *index = after(*index, *drawn);
        }
    }
}

/// Fingerprints that one of two sets has and the other lacks, in rising order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Difference {
    /// Held by us alone.
    pub ours: Vec<u64>,
    /// Held by the other alone.
    pub theirs: Vec<u64>,
}

/// Finds the fingerprints in which two sets differ, from the same number of first symbols of both.
///
/// `None` if these are too few, or do not belong to any two sets. Costs at most a few additions for each symbol.
pub fn difference(ours: &[Symbol], theirs: &[Symbol]) -> Option<Difference> {
    let mut left: Vec<Symbol> = theirs.to_vec();
    left.truncate(ours.len());
    for (symbol, own) in left.iter_mut().zip(ours) {
        symbol.add(own.negated());
    }

    // A pure symbol gives one fingerprint. Taking that out of its other symbols may make them pure too.
    let mut found = Difference::default();
    let mut pure: Vec<usize> = (0..left.len()).filter(|index| left[*index].pure().is_some()).collect();
    while let Some(index) = pure.pop() {
        // It may be empty by now, after another fingerprint was removed.
        let Some(fingerprint) = left[index].pure() else { continue };
        let theirs = left[index].count == 1;
        if theirs {
            found.theirs.push(fingerprint)
        } else {
            found.ours.push(fingerprint)
        }
        if found.theirs.len() + found.ours.len() > left.len() {
            // More fingerprints than these symbols can encode: the symbols are invalid.
            return None;
        }

        let Hashed { symbol, indices } = Hashed::of(fingerprint);
        let taken = if theirs { symbol.negated() } else { symbol };
        for index in indices {
            let Some(at) = left.get_mut(index) else { break };
            at.add(taken);
            if at.pure().is_some() {
                pure.push(index);
            }
        }
    }

    found.ours.sort_unstable();
    found.theirs.sort_unstable();
    (!left.is_empty() && left.iter().all(|symbol| *symbol == Symbol::default())).then_some(found)
}

/// Estimates in how many fingerprints two sets differ, from the counts of their first symbols.
///
/// The difference `d` shows in the variance of the counts, which is `d p (1 - p)` for a symbol with probability `p`.
/// The result is right to about one part in `sqrt(n / 2)` for `n` counts.
pub fn distance(ours: &[Symbol], counts: &[i32]) -> u64 {
    let mut differs = ours.iter().zip(counts).map(|(own, theirs)| f64::from(theirs.wrapping_sub(own.count)));
    let Some(all) = differs.next() else { return 0 };
    let mut sum = 0.0;
    let mut n = 0.0;
    for (index, differ) in iter::zip(1.., differs) {
        let share = 2.0 / f64::from(index + 2);
        let off = differ - share * all;
        sum += off * off / (share * (1.0 - share));
        n += 1.0;
    }
    if n == 0.0 { all.abs() as u64 } else { (sum / n).max(all.abs()) as u64 }
}

/// Number of symbols that suffice for a difference of `d` fingerprints in 99 of 100 cases.
pub fn symbols_for(d: u64) -> usize {
    usize::try_from(d.saturating_mul(11) / 8 + 2 * d.isqrt() + 16).unwrap_or(usize::MAX).min(SYMBOLS_MAX)
}

/// The first symbols of a set on the wire. Of some more symbols only the counts are sent, from which the number of
/// differences is estimated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Run {
    /// The symbols from number 0 on.
    pub symbols: Vec<Symbol>,
    /// Counts of the symbols after those.
    pub counts: Vec<i32>,
}

/// Why bytes are not a run of symbols. Nothing was changed; the peer that sent them is at fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RunError {
    /// The last symbol is truncated.
    #[error("a run of symbols ends within a symbol")]
    Cut,
    /// A count is impossible for any set.
    #[error("symbol {0} counts more than there can be")]
    Count(usize),
}

impl Run {
    /// The first `whole` of these symbols, and the counts of the next `counts`.
    pub fn of(symbols: &[Symbol], whole: usize, counts: usize) -> Self {
        let (whole, rest) = symbols.split_at(whole.min(symbols.len()));
        Self { symbols: whole.to_vec(), counts: rest.iter().take(counts).map(|symbol| symbol.count).collect() }
    }

    /// Writes the run of a set of `total` fingerprints: symbols of 8 bytes sum and 4 bytes check, little-endian, and
    /// the count; then counts alone, apart. A count is encoded as its difference from the expected `2 total / (i + 2)`,
    /// as a zigzag varint: one or two bytes.
    pub fn encode(&self, total: u64) -> (Vec<u8>, Vec<u8>) {
        let mut symbols = Vec::with_capacity(self.symbols.len() * 14);
        let mut counts = Vec::new();
        for (index, symbol) in self.symbols.iter().enumerate() {
            symbols.extend_from_slice(&symbol.sum.to_le_bytes());
            symbols.extend_from_slice(&symbol.check.to_le_bytes());
            put_count(&mut symbols, symbol.count, expected(total, index));
        }
        for (index, count) in iter::zip(self.symbols.len().., &self.counts) {
            put_count(&mut counts, *count, expected(total, index));
        }
        (symbols, counts)
    }

    /// Reads what [`Run::encode`] wrote.
    ///
    /// # Errors
    /// [`RunError`] if the bytes are not that.
    pub fn decode(total: u64, mut symbols: &[u8], mut counts: &[u8]) -> Result<Self, RunError> {
        let mut run = Self::default();
        while !symbols.is_empty() {
            let (sum, rest) = symbols.split_first_chunk().ok_or(RunError::Cut)?;
            let (check, rest) = rest.split_first_chunk().ok_or(RunError::Cut)?;
            let index = run.symbols.len();
            let (count, rest) = take_count(rest, index, expected(total, index))?;
            run.symbols.push(Symbol { sum: u64::from_le_bytes(*sum), check: u32::from_le_bytes(*check), count });
            symbols = rest;
        }
        while !counts.is_empty() {
            let index = run.symbols.len() + run.counts.len();
            let (count, rest) = take_count(counts, index, expected(total, index))?;
            run.counts.push(count);
            counts = rest;
        }
        Ok(run)
    }

    /// Counts of all symbols of the run.
    pub fn all_counts(&self) -> Vec<i32> {
        self.symbols.iter().map(|symbol| symbol.count).chain(self.counts.iter().copied()).collect()
    }
}

fn expected(total: u64, index: usize) -> i64 {
    i64::try_from(2 * u128::from(total) / (index as u128 + 2)).unwrap_or(i64::MAX)
}

fn put_count(into: &mut Vec<u8>, count: i32, expected: i64) {
    let above = i64::from(count).wrapping_sub(expected);
    let mut zigzag = ((above << 1) ^ (above >> 63)) as u64;
    while zigzag >= 0x80 {
        into.push(zigzag as u8 | 0x80);
        zigzag >>= 7;
    }
    into.push(zigzag as u8);
}

fn take_count(bytes: &[u8], index: usize, expected: i64) -> Result<(i32, &[u8]), RunError> {
    let mut zigzag = 0u64;
    for (i, byte) in bytes.iter().enumerate() {
        let bits = u64::from(byte & 0x7f);
        // Ten groups of seven bits, the tenth with one.
        if i > 9 || (i == 9 && bits > 1) {
            return Err(RunError::Count(index));
        }
        zigzag |= bits << (7 * i);
        if byte & 0x80 == 0 {
            let above = (zigzag >> 1) as i64 ^ -((zigzag & 1) as i64);
            let count = i32::try_from(above.wrapping_add(expected)).map_err(|_| RunError::Count(index))?;
            return Ok((count, &bytes[i + 1..]));
        }
    }
    Err(RunError::Cut)
}

#[cfg(test)]
mod tests;
