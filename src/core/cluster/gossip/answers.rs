//! When a site expects an answer on its uplink, and when the peer owes one (M9, L11).
//!
//! Invariant: polls and their answers add at most one frame a second to an uplink, on average.

use std::time::Duration;

use sensorctl_values::time::Mono;

/// How long the entries of a filtered site may go unanswered.
const PROMPT_PATIENCE: Duration = Duration::from_secs(2);
/// The same for a metered site, which pays for each needless dial.
const METERED_PATIENCE: Duration = Duration::from_secs(5);
/// Least time between two polls of a filtered site. With their answers, they then cost less than 15 MB a day.
const POLL_INTERVAL: Duration = Duration::from_millis(1200);
/// Least time that the peer gets to answer a poll.
const ANSWER_TIME_MIN: Duration = Duration::from_secs(1);
/// A poll without entries costs a frame of its own, so it comes this long after the last poll.
const EMPTY_POLL_AFTER: Duration = Duration::from_secs(2);
/// While a long frame is arriving, the peer reports that this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);
/// If a site leaves an uplink before this age, the cause may be its own link. So the next one gets twice the time to
/// answer, until it has this age.
const SETTLED_AFTER: Duration = Duration::from_secs(60);
const DOUBLINGS_MAX: u32 = 4;
/// Batches of this size may fill a slow link, on which retransmissions then keep the peer from answering for seconds.
const LONG_BATCH_BYTES: usize = 2048;
/// The bytes of batches that a link of 32 kbit/s carries in a second, after Base64, TLS and TCP.
const SLOW_BYTES_PER_S: u32 = 2500;
/// How much longer an answer may take while such a link would still carry long batches, and for how long that can hold.
const BACKLOG_PATIENCE: Duration = Duration::from_secs(8);
const BACKLOG_MAX: Duration = Duration::from_secs(120);
/// An echo within this time shows that the link carries the site's long batches without a backlog.
const QUICK_ECHO: Duration = Duration::from_millis(500);
/// After such an echo, so many times the bytes that it followed may be sent between two polls, and count as no backlog.
const HEADROOM: usize = 2;

/// The time that a link of 32 kbit/s takes for these bytes of batches.
fn slow_transfer(bytes: usize) -> Duration {
    Duration::from_secs(bytes as u64) / SLOW_BYTES_PER_S
}

/// The latest poll that asked for an echo.
#[derive(Debug, Default)]
struct EchoRequest {
    number: u32,
    sent_at: Mono,
    /// The bytes of long batches between the poll before and this one.
    bytes: usize,
}

/// The site's end: when it polls, and when an answer is overdue.
#[derive(Debug)]
pub(super) struct AnswerTimer {
    patience: Duration,
    opened: Mono,
    /// How often `patience` is doubled until the uplink has settled.
    doublings: u32,
    polled: Option<Mono>,
    /// Since when entries have waited that no poll has followed.
    unpolled_since: Option<Mono>,
    overdue_at: Mono,
    /// When a slow link would have carried the long batches.
    drained_at: Mono,
    /// The bytes of long batches since the last poll, and how many of those the link is known to carry at once.
    long_bytes: usize,
    quick_bytes: usize,
    echo: EchoRequest,
    /// When the oldest poll was sent whose echo is missing.
    unechoed_since: Option<Mono>,
}

impl AnswerTimer {
    pub(super) fn new(now: Mono, is_prompt: bool) -> Self {
        let patience = if is_prompt { PROMPT_PATIENCE } else { METERED_PATIENCE };
        Self {
            patience,
            opened: now,
            doublings: 0,
            polled: None,
            unpolled_since: None,
            overdue_at: Mono::NEVER,
            drained_at: Mono::ZERO,
            long_bytes: 0,
            quick_bytes: 0,
            echo: EchoRequest::default(),
            unechoed_since: None,
        }
    }

    /// This uplink replaces one that gave no answer.
    pub(super) fn succeed(&mut self, former: &Self) {
        if self.opened < former.opened + SETTLED_AFTER {
            self.doublings = (former.doublings + 1).min(DOUBLINGS_MAX);
        }
    }

    /// A filtered site sends a batch. Returns true if it is to carry a poll.
    pub(super) fn on_prompt_batch(&mut self, now: Mono, has_entries: bool) -> bool {
        if has_entries {
            self.unpolled_since.get_or_insert(now);
        }

        let polls = self.unpolled_since.is_some() && self.polled.is_none_or(|at| at + POLL_INTERVAL <= now);
        if polls {
            self.on_poll(now);
        }
        polls
    }

    /// The site sends a poll whose answer is timed.
    pub(super) fn on_poll(&mut self, now: Mono) {
        let doublings = if now < self.opened + SETTLED_AFTER { self.doublings } else { 0 };
        let since = self.unpolled_since.take().unwrap_or(now);
        let due = (since + self.patience * 2u32.pow(doublings)).max(now + ANSWER_TIME_MIN);

        self.overdue_at = self.overdue_at.min(due);
        self.polled = Some(now);
    }

    /// The site sends a batch of so many bytes. Returns the number that the peer is to echo, if this batch `polls` and
    /// long ones were sent since the last poll.
    pub(super) fn on_sent(&mut self, now: Mono, bytes: usize, polls: bool) -> Option<u32> {
        if bytes >= LONG_BATCH_BYTES {
            self.long_bytes = self.long_bytes.saturating_add(bytes);
            if self.long_bytes > self.quick_bytes {
                self.add_backlog(now, bytes);
            }
        }

        (polls && self.long_bytes > 0).then(|| {
            let number = self.echo.number.wrapping_add(1);
            self.echo = EchoRequest { number, sent_at: now, bytes: std::mem::take(&mut self.long_bytes) };
            self.unechoed_since.get_or_insert(now);
            number
        })
    }

    fn add_backlog(&mut self, now: Mono, bytes: usize) {
        self.drained_at = (self.drained_at.max(now) + slow_transfer(bytes)).min(now + BACKLOG_MAX);
    }

    /// A batch of the peer has come. An echo proves that all batches up to that poll have arrived.
    pub(super) fn on_echo(&mut self, now: Mono, echo: Option<u32>) {
        let Some(number) = echo else { return };
        let is_latest = number == self.echo.number;
        let is_quick = is_latest && now <= self.echo.sent_at + QUICK_ECHO;

        self.quick_bytes = if is_quick { self.echo.bytes.saturating_mul(HEADROOM) } else { 0 };
        if is_latest {
            self.unechoed_since = None;
            self.drained_at =
                self.drained_at.min(now + slow_transfer(self.long_bytes.saturating_sub(self.quick_bytes)));
        }
    }

    /// Anything from the peer is an answer. It may have left before the latest entries arrived, so those still get a poll.
    pub(super) fn on_heard(&mut self, now: Mono) {
        self.overdue_at = Mono::NEVER;
        self.unpolled_since = self.unpolled_since.and(Some(now));

        // The peer runs, and the echo is late: the link has become slow, and the latest batches are a backlog after all.
        if self.quick_bytes > 0 && self.unechoed_since.is_some_and(|since| since + QUICK_ECHO < now) {
            self.quick_bytes = 0;
            self.add_backlog(now, self.echo.bytes.saturating_add(self.long_bytes));
        }
    }

    /// When a batch has to be sent for the sake of its poll.
    pub(super) fn poll_due(&self) -> Mono {
        self.unpolled_since.and(self.polled).map_or(Mono::NEVER, |at| at + EMPTY_POLL_AFTER)
    }

    pub(super) fn overdue_at(&self) -> Mono {
        (self.drained_at + self.patience).clamp(self.overdue_at, self.overdue_at + BACKLOG_PATIENCE)
    }

    /// Returns true once, when an answer has become overdue.
    pub(super) fn take_overdue(&mut self, now: Mono) -> bool {
        let is_overdue = self.overdue_at() <= now;
        if is_overdue {
            self.overdue_at = Mono::NEVER;
        }
        is_overdue
    }
}

/// The peer's end. On a slow link a poll waits behind other data, so the arrival of that data is answered too.
#[derive(Debug, Default)]
pub(super) struct Arrivals {
    /// True once the site has polled. One that never does expects no answers.
    is_polled: bool,
    unanswered_since: Option<Mono>,
    /// The number that the next answer returns.
    echo: Option<u32>,
}

impl Arrivals {
    /// A batch has come. Returns true if it is to be answered.
    pub(super) fn on_batch(&mut self, now: Mono, poll: bool, echo: Option<u32>) -> bool {
        self.echo = echo.or(self.echo);
        self.is_polled |= poll;
        if !self.is_polled {
            self.unanswered_since = None;
            return false;
        }
        poll || self.is_answer_due(now, POLL_INTERVAL)
    }

    /// Part of a long frame has come. Returns true if it is time to report that.
    pub(super) fn on_receiving(&mut self, now: Mono) -> bool {
        self.is_answer_due(now, REPORT_INTERVAL)
    }

    fn is_answer_due(&mut self, now: Mono, interval: Duration) -> bool {
        let is_due = *self.unanswered_since.get_or_insert(now) + interval <= now;
        if is_due {
            self.unanswered_since = Some(now);
        }
        is_due
    }

    /// A batch is sent to the site. Returns the number that it echoes.
    pub(super) fn on_answered(&mut self) -> Option<u32> {
        self.unanswered_since = None;
        self.echo.take()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: u64) -> Mono {
        Mono::from_micros(1000 * ms)
    }

    #[test]
    fn polls_and_answers_add_at_most_a_frame_a_second_at_any_rate_of_writes() {
        for period_ms in [20, 300, 900, 1000, 1010, 1500, 2010, 2500, 10_000] {
            let mut timer = AnswerTimer::new(at(0), true);
            let mut frames = 0;
            for ms in (0..100_000).step_by(10) {
                // Each write is followed by a second one, which comes too soon for a poll.
                let has_entries = ms % period_ms <= 10;
                if (has_entries || timer.poll_due() <= at(ms)) && timer.on_prompt_batch(at(ms), has_entries) {
                    frames += if has_entries { 1 } else { 2 };
                }
            }
            assert!((20..=101).contains(&frames), "{frames} frames with a period of {period_ms} ms");
        }
    }

    #[test]
    fn the_last_entries_get_a_poll_although_earlier_ones_were_answered() {
        let mut timer = AnswerTimer::new(at(0), true);
        assert!(timer.on_prompt_batch(at(0), true) && !timer.on_prompt_batch(at(20), true));
        assert_eq!(timer.overdue_at(), at(2000));

        timer.on_heard(at(60));
        assert_eq!((timer.overdue_at(), timer.poll_due()), (Mono::NEVER, at(2000)));
        assert!(timer.on_prompt_batch(at(2000), false));
        assert_eq!((timer.overdue_at(), timer.poll_due()), (at(3000), Mono::NEVER));
    }

    #[test]
    fn long_batches_get_their_time_on_a_slow_link_up_to_eight_seconds() {
        for (bytes, polled_ms, overdue_ms) in [
            (2000, 0, 2000),
            (5000, 0, 4000),
            (100_000, 0, 10_000),
            (100_000, 20_000, 30_000),
            (100_000, 40_000, 42_000),
        ] {
            let mut timer = AnswerTimer::new(at(0), true);
            timer.on_sent(at(0), bytes, false);
            assert_eq!(timer.overdue_at(), Mono::NEVER);

            timer.on_poll(at(polled_ms));
            assert!(
                !timer.take_overdue(at(overdue_ms - 1)) && timer.take_overdue(at(overdue_ms)),
                "{bytes}, {polled_ms}"
            );
        }
    }

    #[test]
    fn only_a_quick_echo_of_the_latest_poll_takes_the_extra_time_from_batches_of_a_like_size() {
        for (echo, echoed_ms, bytes, overdue_ms) in [
            (Some(2), 500, 20_000, 4000),
            (Some(2), 500, 20_001, 12_000),
            (Some(2), 501, 10_000, 8000),
            (Some(1), 100, 10_000, 12_000),
            (None, 100, 10_000, 12_000),
        ] {
            let mut timer = AnswerTimer::new(at(0), true);
            assert_eq!([10_000, 100, 10_000].map(|bytes| timer.on_sent(at(0), bytes, true)), [Some(1), None, Some(2)]);
            timer.on_echo(at(echoed_ms), echo);

            timer.on_poll(at(2000));
            timer.on_sent(at(2000), bytes, true);
            assert_eq!(timer.overdue_at(), at(overdue_ms), "{echo:?}, {echoed_ms}, {bytes}");
        }
    }

    #[test]
    fn an_answer_without_the_echo_shows_that_the_link_has_become_slow() {
        for (heard_ms, overdue_ms) in [(10_500, 14_000), (10_501, 22_000)] {
            let mut timer = AnswerTimer::new(at(0), true);
            let echo = timer.on_sent(at(0), 100_000, true);
            timer.on_echo(at(100), echo);

            timer.on_sent(at(10_000), 100_000, true);
            timer.on_heard(at(heard_ms));
            timer.on_poll(at(12_000));

            assert_eq!(timer.overdue_at(), at(overdue_ms), "{heard_ms}");
        }
    }

    #[test]
    fn moves_in_quick_succession_double_the_patience_for_a_minute() {
        let mut timer = AnswerTimer::new(at(0), true);
        for (moved_ms, polled_ms, patience_ms) in
            [(100_000, 0, 2000), (103_000, 0, 4000), (108_000, 0, 8000), (117_000, 60_000, 2000)]
        {
            let former = std::mem::replace(&mut timer, AnswerTimer::new(at(moved_ms), true));
            timer.succeed(&former);
            timer.on_poll(at(moved_ms + polled_ms));
            assert_eq!(timer.overdue_at(), at(moved_ms + polled_ms + patience_ms));
        }
    }

    #[test]
    fn a_backlog_is_answered_as_often_as_polls_and_only_if_the_site_polls() {
        for (polls, expected) in [(true, 5), (false, 0)] {
            let mut arrivals = Arrivals::default();
            assert_eq!(arrivals.on_batch(at(0), polls, None), polls);
            let answers = (1..=61).filter(|tenth| arrivals.on_batch(at(100 * tenth), false, None));
            assert_eq!(answers.count(), expected);
        }
    }
}
