//! The hybrid logical clock that stamps every write (Kulkarni et al., OPODIS 2014).
//!
//! Invariant: each stamp of a clock is above all earlier ones, also after a restart. For that the clock writes a
//! watermark to disk, issues no stamp above it, and starts above it after a restart. If the clock was far ahead and is
//! reset, it stays above all stamps that other nodes accept (T5).

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// A hybrid timestamp: 48 bits of milliseconds since the Unix epoch, 16 bits of counter.
///
/// Written `[milliseconds, counter]` on the wire, so that any JSON parser keeps it exact.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Hlc(u64);

impl Hlc {
    /// Below every stamp ever issued.
    pub const ZERO: Self = Self(0);

    /// Makes a timestamp; milliseconds beyond 48 bits are clipped.
    pub const fn new(wall: Wall, counter: u16) -> Self {
        let millis = if wall.as_millis() >> 48 == 0 { wall.as_millis() } else { (1 << 48) - 1 };
        Self((millis << 16) | counter as u64)
    }

    /// The physical part.
    pub const fn wall(self) -> Wall {
        Wall::from_millis(self.0 >> 16)
    }

    /// The logical part.
    pub const fn counter(self) -> u16 {
        self.0 as u16
    }

    /// All 64 bits. Numeric order is time order.
    pub const fn bits(self) -> u64 {
        self.0
    }

    /// From all 64 bits.
    pub const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    /// The next one; saturates.
    #[must_use]
    pub const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

impl fmt::Display for Hlc {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.wall().as_millis(), self.counter())
    }
}

impl Serialize for Hlc {
    fn serialize<S: Serializer>(&self, s: S) -> Result<S::Ok, S::Error> {
        (self.wall().as_millis(), self.counter()).serialize(s)
    }
}

impl<'de> Deserialize<'de> for Hlc {
    fn deserialize<D: Deserializer<'de>>(d: D) -> Result<Self, D::Error> {
        let (millis, counter) = <(u64, u16)>::deserialize(d)?;
        if millis >> 48 != 0 {
            return Err(serde::de::Error::custom("a stamp has 48 bits of milliseconds"));
        }
        Ok(Self::new(Wall::from_millis(millis), counter))
    }
}

/// A total order on all writes: hybrid time, ties broken by the writer's name.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Stamp {
    /// Hybrid time of the write.
    pub time: Hlc,
    /// Who wrote.
    pub node: NodeId,
}

impl fmt::Display for Stamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.time, self.node)
    }
}

/// One node's clock.
///
/// Milliseconds follow the wall clock but never pass `mark`, the durable high-water mark; the counter
/// keeps stamps apart meanwhile, so a slow disk delays stamps' physical part and not the writes.
#[derive(Clone, Debug)]
pub(crate) struct Clock {
    last: Hlc,
    mark: Hlc,
    requested: Hlc,
    issued: Issued,
}

/// How far ahead of the wall clock the watermark is written. After a crash, stamps are ahead of it by at most this
/// much. A slow disk adds to it.
pub(crate) const MARK_STEP: Duration = Duration::from_secs(3);
/// How far the watermark is written beyond stamps that are ahead of the wall clock. Only their counter rises, so this is
/// room for millions, and a gateway that restarts again and again does not move ahead.
const COUNTER_STEP: Duration = Duration::from_millis(100);

impl Clock {
    /// Starts above all stamps that were issued before a restart, by the watermark on disk.
    ///
    /// Nothing can be issued before a new watermark is durable.
    pub(crate) fn recover(mark: Hlc) -> Self {
        Self { last: mark, mark, requested: mark, issued: Issued::all_up_to(mark) }
    }

    /// Issues a stamp above all earlier ones; `None` if it would be above the watermark on disk.
    pub(crate) fn issue(&mut self, wall: Wall) -> Option<Hlc> {
        let physical = Some(Hlc::new(wall, 0)).filter(|physical| *physical <= self.mark).unwrap_or(Hlc::ZERO);
        let next = physical.max(self.last.next());
        if next > self.mark {
            return None;
        }
        debug_assert!(self.last < next && next <= self.mark, "stamps rise, and never above the watermark on disk");
        self.last = next;
        self.issued.insert(next);
        Some(next)
    }

    /// True if the watermark on disk has reached `wall`. Until then, stamps are issued that may be much older.
    pub(crate) fn is_current(&self, wall: Wall) -> bool {
        Hlc::new(wall, 0) <= self.mark
    }

    /// The newest stamp issued or learned.
    pub(crate) fn last(&self) -> Hlc {
        self.last
    }

    /// Moves the clock above a stamp of our own origin that we do not remember having issued.
    pub(crate) fn observe(&mut self, own: Hlc) {
        self.last = self.last.max(own);
        self.issued.insert(own);
    }

    /// The next watermark to write to disk, once the clock is within half a step of the last requested one. Each
    /// watermark is returned only once.
    pub(crate) fn wants_mark(&mut self, wall: Wall) -> Option<Hlc> {
        let last = self.last.wall();
        if Hlc::new((wall + MARK_STEP / 2).max(last + COUNTER_STEP / 2), 0) <= self.requested {
            return None;
        }
        self.requested = Hlc::new((wall + MARK_STEP).max(last + COUNTER_STEP), 0);
        Some(self.requested)
    }

    /// Records that `mark` is durable.
    pub(crate) fn on_durable(&mut self, mark: Hlc) {
        self.mark = self.mark.max(mark);
    }

    /// Resets a clock that was ahead. The clock continues at `wall`, but above all stamps that it issued up to `bound`.
    /// Stamps after `bound` are ignored, since all nodes refuse them. A new watermark must be written before the next
    /// stamp is issued.
    pub(crate) fn reset(&mut self, wall: Wall, bound: Hlc) {
        let floor = self.issued.last_up_to(bound).unwrap_or(Hlc::ZERO).max(Hlc::new(wall, 0));
        self.last = floor;
        self.mark = floor;
        self.requested = floor;
    }
}

/// The stamps that may have been issued, as a few intervals in ascending order.
///
/// A clock that is set back must not issue the same stamps again, not even those of entries that were replaced since.
#[derive(Clone, Debug)]
struct Issued(Vec<(Hlc, Hlc)>);

/// Stamps that are nearer to each other than this belong to one interval.
const RUN_GAP: Duration = Duration::from_secs(1);

/// Largest number of intervals. Beyond it the two nearest are joined.
const RUNS_MAX: usize = 16;

impl Issued {
    /// All stamps up to a watermark, which may have been issued before a restart.
    fn all_up_to(mark: Hlc) -> Self {
        Self(Vec::from_iter((mark > Hlc::ZERO).then_some((Hlc::ZERO, mark))))
    }

    fn insert(&mut self, stamp: Hlc) {
        let runs = &mut self.0;
        let at = runs.partition_point(|(_, last)| last.wall() + RUN_GAP < stamp.wall());
        match runs.get_mut(at) {
            Some((first, last)) if first.wall() <= stamp.wall() + RUN_GAP => {
                *first = (*first).min(stamp);
                *last = (*last).max(stamp);
            }
            _ => runs.insert(at, (stamp, stamp)),
        }

        let gap = |runs: &[(Hlc, Hlc)], left: usize| runs[left + 1].0.wall().millis_after(runs[left].1.wall());
        while let Some(left) = (0..runs.len().saturating_sub(1)).min_by_key(|left| gap(runs, *left))
            && (gap(runs, left) <= RUN_GAP.as_millis() as i64 || runs.len() > RUNS_MAX)
        {
            let (_, last) = runs.remove(left + 1);
            runs[left].1 = last;
        }
    }

    /// The last issued stamp up to `bound`, if there may be one.
    fn last_up_to(&self, bound: Hlc) -> Option<Hlc> {
        self.0.iter().rev().find(|(first, _)| *first <= bound).map(|(_, last)| (*last).min(bound))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(millis: u64) -> Wall {
        Wall::from_millis(millis)
    }

    #[test]
    fn nothing_is_issued_before_the_mark_is_durable() {
        let mut clock = Clock::recover(Hlc::ZERO);
        assert_eq!(clock.issue(at(1000)), None);
        let mark = clock.wants_mark(at(1000)).unwrap();
        assert_eq!(clock.wants_mark(at(1000)), None);
        clock.on_durable(mark);
        assert_eq!(clock.issue(at(1000)), Some(Hlc::new(at(1000), 0)));
    }

    #[test]
    fn stamps_rise_while_the_wall_stands_still_or_falls_back() {
        let mut clock = Clock::recover(Hlc::ZERO);
        let mark = clock.wants_mark(at(1000)).unwrap();
        clock.on_durable(mark);
        let stamps: Vec<_> = [1000, 1000, 900, 1001].map(|t| clock.issue(at(t)).unwrap()).into();
        assert!(stamps.is_sorted_by(|a, b| a < b), "{stamps:?}");
    }

    #[test]
    fn a_restart_starts_above_everything_issued() {
        let mut clock = Clock::recover(Hlc::ZERO);
        let mark = clock.wants_mark(at(1000)).unwrap();
        clock.on_durable(mark);
        let before = clock.issue(at(1500)).unwrap();
        let mut again = Clock::recover(mark);
        let mark = again.wants_mark(at(200)).unwrap();
        again.on_durable(mark);
        assert!(again.issue(at(200)).unwrap() > before);
    }

    #[test]
    fn quick_restarts_do_not_move_the_watermark_ahead() {
        let mut mark = Hlc::ZERO;
        let mut last = Hlc::ZERO;
        for wall in (1000..20_000).step_by(200).map(at) {
            let mut clock = Clock::recover(mark);
            mark = clock.wants_mark(wall).unwrap();
            clock.on_durable(mark);
            let stamp = clock.issue(wall).unwrap();
            assert!(last < stamp && mark.wall() <= wall + MARK_STEP, "{stamp} below {mark} at {wall:?}");
            last = stamp;
        }
    }

    #[test]
    fn a_clock_that_is_ahead_of_the_wall_never_runs_out_of_stamps() {
        let mut clock = Clock::recover(Hlc::new(at(60_000), 0));
        let mut writes = 0;
        for _ in 0..200 {
            if let Some(mark) = clock.wants_mark(at(1000)) {
                clock.on_durable(mark);
                writes += 1;
            }
            let stamp = clock.issue(at(1000)).unwrap();
            clock.observe(Hlc::new(stamp.wall(), u16::MAX));
        }
        assert!(writes <= 5, "{writes}");
    }

    /// A clock whose watermark is far ahead, and that has issued a stamp at each of `times`.
    fn issued_at(times: &[u64]) -> (Clock, Vec<Hlc>) {
        let mut clock = Clock::recover(Hlc::ZERO);
        clock.on_durable(Hlc::new(at(100_000_000), 0));
        let stamps = times.iter().map(|t| clock.issue(at(*t)).unwrap()).collect();
        (clock, stamps)
    }

    #[test]
    fn a_clock_set_back_twice_issues_nothing_twice() {
        let (mut clock, stamps) = issued_at(&[1000, 1000, 90_000]);
        for _ in 0..3 {
            clock.reset(at(1000), Hlc::new(at(11_000), u16::MAX));
            clock.on_durable(Hlc::new(at(100_000), 0));
            let again = clock.issue(at(1000)).unwrap();
            assert!(!stamps.contains(&again) && again.wall() == at(1000), "{again}");
            clock.issue(at(90_000)).unwrap();
        }
    }

    #[test]
    fn a_reset_clock_starts_at_the_wall_where_it_has_not_been_before() {
        let (mut clock, _) = issued_at(&[1000, 90_000]);
        clock.reset(at(5000), Hlc::new(at(15_000), u16::MAX));
        assert_eq!(clock.last(), Hlc::new(at(5000), 0));
    }

    #[test]
    fn a_reset_after_a_restart_treats_all_earlier_stamps_as_issued() {
        let mut clock = Clock::recover(Hlc::new(at(90_000), 0));
        let bound = Hlc::new(at(15_000), u16::MAX);
        clock.reset(at(5000), bound);
        assert_eq!(clock.last(), bound);
    }

    #[test]
    fn runs_stay_few_and_cover_all_that_was_issued() {
        let times: Vec<u64> = (0..200).map(|i| i * 5000 + (i * i) % 1500).collect();
        let (clock, stamps) = issued_at(&times);
        assert!(clock.issued.0.len() <= RUNS_MAX);
        assert!(stamps.iter().all(|stamp| clock.issued.last_up_to(*stamp) == Some(*stamp)));
    }

    #[test]
    fn a_disk_that_lags_slows_the_physical_part_only() {
        let mut clock = Clock::recover(Hlc::ZERO);
        let mark = clock.wants_mark(at(1000)).unwrap();
        clock.on_durable(mark);
        let first = clock.issue(at(1500)).unwrap();
        let late = clock.issue(at(9000)).unwrap();
        assert_eq!(late, first.next());
        assert!(late <= mark);
    }

    #[test]
    fn gaps_between_issued_runs_stay_unissued() {
        let (mut clock, _) = issued_at(&[90_000]);
        let bound = |millis: u64| Hlc::new(at(millis), u16::MAX);
        clock.reset(at(1000), bound(11_000));
        clock.on_durable(Hlc::new(at(100_000), 0));
        assert_eq!(clock.issue(at(1000)).map(Hlc::wall), Some(at(1000)));
        clock.reset(at(5000), bound(15_000));
        assert_eq!(clock.last(), Hlc::new(at(5000), 0));
        // Stamps that other nodes hold are not issued again either.
        let known = Hlc::new(at(12_000), 3);
        clock.on_durable(Hlc::new(at(100_000), 0));
        clock.observe(known);
        assert_eq!(clock.issue(at(5000)), Some(known.next()));
        clock.reset(at(5000), bound(15_000));
        assert_eq!(clock.last(), known.next());
    }
}
