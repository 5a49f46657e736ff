//! Tracks this node's writes: which were requested, up to which they are durable, and how long the disk takes.
//!
//! Invariant: no write counts as durable before the driver has confirmed it.

use std::collections::VecDeque;
use std::time::Duration;

use sensorctl_values::id::PersistSeq;
use sensorctl_values::time::Mono;

/// Number of completed flushes from which the speed of the disk is judged.
const FLUSHES_KEPT: usize = 5;
/// A step that needs the disk may take this many flushes. An election is the longest: the candidate and then its voters
/// each wait for a flush that is under way, and for their own.
const FLUSHES_PER_STEP: u32 = 4;
/// A disk that takes longer for a step counts as hung, however slow it has been.
pub(crate) const STEP_TIME_MAX: Duration = Duration::from_secs(10);

/// All writes of one node, in one order.
#[derive(Clone, Debug, Default)]
pub struct Writes {
    last: PersistSeq,
    durable: PersistSeq,
    unanswered: VecDeque<(PersistSeq, Mono)>,
    /// How long the last flushes took, the newest last. A flush makes all writes durable that waited when it began.
    flushes: VecDeque<Duration>,
    last_flush_ended: Mono,
    /// The unanswered writes that surely reach the disk. Only those tell how fast it is.
    measured: VecDeque<PersistSeq>,
}

impl Writes {
    /// Numbers a write that is asked for now (see [`Cx::write`](crate::interface::cx::Cx::write)).
    pub fn ask(&mut self, now: Mono) -> PersistSeq {
        self.last = self.last.next();
        self.unanswered.push_back((self.last, now));
        self.last
    }

    /// Like [`Self::ask`], for a write whose flush is to be measured.
    pub(super) fn ask_measured(&mut self, now: Mono) -> PersistSeq {
        let seq = self.ask(now);
        self.measured.push_back(seq);
        seq
    }

    /// Like [`Self::on_persisted`], and measures the flush that has just ended.
    pub(crate) fn on_flushed(&mut self, now: Mono, seq: PersistSeq) {
        let took = now.since(self.last_flush_ended).min(self.oldest_wait(now));
        let is_measured = self.measured.front().is_some_and(|first| *first <= seq);
        self.last_flush_ended = now;
        self.on_persisted(seq);
        if !is_measured {
            return;
        }

        if self.flushes.len() == FLUSHES_KEPT {
            self.flushes.pop_front();
        }
        self.flushes.push_back(took);
    }

    /// Records that everything up to `seq` is durable.
    pub fn on_persisted(&mut self, seq: PersistSeq) {
        assert!(seq <= self.last, "the driver confirms only what was asked for");
        self.durable = self.durable.max(seq);
        while self.unanswered.front().is_some_and(|(requested, _)| *requested <= seq) {
            self.unanswered.pop_front();
        }
        while self.measured.pop_front_if(|measured| *measured <= seq).is_some() {}
    }

    /// True once the write is durable.
    pub(crate) fn is_durable(&self, seq: PersistSeq) -> bool {
        seq <= self.durable
    }

    /// How many unanswered writes there are up to and including this one.
    pub(crate) fn ahead(&self, seq: PersistSeq) -> u64 {
        seq.get().saturating_sub(self.durable.get())
    }

    /// How long the oldest unanswered write has been waiting; zero if none is.
    pub(crate) fn oldest_wait(&self, now: Mono) -> Duration {
        self.unanswered.front().map_or(Duration::ZERO, |(_, requested)| now.since(*requested))
    }

    /// The time to allow for a step that needs the disk. Timeouts that are shorter grow to it.
    ///
    /// Only completed flushes count, so a disk that was fast and then hangs gets no more time. A single slow flush
    /// counts only until the next one has ended, since it may have been such a hang.
    pub(crate) fn step_time(&self) -> Duration {
        let last = self.flushes.back().copied();
        let flush = last.max(self.nth_longest_flush(2)).unwrap_or_default();
        (flush * FLUSHES_PER_STEP).min(STEP_TIME_MAX)
    }

    /// The time that most of the last flushes took at least. `None` until there are enough of them.
    pub(crate) fn usual_flush(&self) -> Option<Duration> {
        self.nth_longest_flush(FLUSHES_KEPT / 2 + 1)
    }

    /// Counts from 1.
    fn nth_longest_flush(&self, nth: usize) -> Option<Duration> {
        let count_at_least = |least: Duration| self.flushes.iter().filter(|flush| **flush >= least).count();
        self.flushes.iter().copied().filter(|flush| count_at_least(*flush) >= nth).max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unanswered_writes_up_to_each_are_counted() {
        let mut writes = Writes::default();
        let asked = [(); 3].map(|()| writes.ask(Mono::ZERO));
        assert_eq!(asked.map(|seq| writes.ahead(seq)), [1, 2, 3]);
        writes.on_persisted(asked[1]);
        assert_eq!(asked.map(|seq| writes.ahead(seq)), [0, 0, 1]);
    }

    #[test]
    fn a_steadily_slow_disk_gets_more_time_up_to_a_cap() {
        let slow = after_flushes(&[5, 5, 600, 600, 600]);
        assert_eq!((slow.step_time(), slow.usual_flush()), (ms(2_400), Some(ms(600))));

        assert_eq!(after_flushes(&[60_000; 5]).step_time(), STEP_TIME_MAX);
    }

    #[test]
    fn one_slow_flush_is_forgotten_with_the_next_and_two_are_not() {
        let once = after_flushes(&[5, 5, 5, 2_000]);
        assert_eq!((once.step_time(), once.usual_flush()), (ms(8_000), Some(ms(5))));

        assert_eq!(after_flushes(&[5, 5, 2_000, 5]).step_time(), ms(20));
        assert_eq!(after_flushes(&[2_000, 5, 2_000, 5]).step_time(), ms(8_000));
        assert_eq!(after_flushes(&[2_000, 2_000, 5, 5, 5, 5]).step_time(), ms(20));
    }

    #[test]
    fn the_wait_behind_an_earlier_flush_is_no_part_of_a_flush() {
        let mut writes = Writes::default();
        let asked = [(); 3].map(|()| writes.ask_measured(Mono::ZERO));

        for (seq, ended_ms) in asked.into_iter().zip([100, 200, 300]) {
            writes.on_flushed(Mono::ZERO + ms(ended_ms), seq);
        }

        assert_eq!(writes.step_time(), ms(400));
    }

    #[test]
    fn writes_that_need_no_flush_do_not_make_a_slow_disk_look_fast() {
        let mut writes = after_flushes(&[600; 5]);
        let later = Mono::ZERO + ms(60_000);

        for _ in 0..5 {
            let seq = writes.ask(later);
            writes.on_flushed(later, seq);
        }

        assert_eq!(writes.usual_flush(), Some(ms(600)));
    }

    fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    fn after_flushes(times_ms: &[u64]) -> Writes {
        let mut writes = Writes::default();
        let mut now = Mono::ZERO;
        for time_ms in times_ms {
            let seq = writes.ask_measured(now);
            now = now + ms(*time_ms);
            writes.on_flushed(now, seq);
        }
        writes
    }
}
