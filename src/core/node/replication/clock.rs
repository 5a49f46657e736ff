//! The clock for stamps: our own wall clock, or if ours is wrong the hub's or the median of the neighbours' (T4, T5, T10,
//! T11).

use std::collections::VecDeque;
use std::time::Duration;

use crate::data::hlc::{Clock, Hlc, MARK_STEP};
use crate::interface::cx::Cx;
use crate::interface::hard_state::Record;
use crate::interface::notice::Notice;
use crate::interface::params::Params;
use crate::node::replication::boot_clock::{BootClock, is_unset};
use crate::node::replication::hub_clock::HubClock;
use crate::node::replication::wall_offset::wall_offset;
use sensorctl_values::id::{NodeId, PersistSeq};
use sensorctl_values::time::{Mono, Now, Wall};
use sensorctl_values::vec_map::VecMap;

/// Our hybrid clock, and the wall clocks of the neighbours.
#[derive(Debug)]
pub(super) struct Timekeeper {
    clock: Clock,
    skew_max: Duration,
    /// Milliseconds by which each neighbour's wall clock is ahead of our *monotonic* one. So we notice at once when our
    /// wall clock is set.
    neighbours: VecMap<NodeId, i64>,
    /// At a hub, the clock offsets of site gateways, which are excluded from the median.
    sites: VecMap<NodeId, i64>,
    /// The offsets of neighbours whose clocks are known to be behind, which are excluded too. They outlast a link:
    /// only HELLO says so, and that of a new link comes before the link that it replaces is gone.
    behind: VecMap<NodeId, i64>,
    pub hub: HubClock,
    boot: Option<BootClock>,
    /// The offsets in `neighbours`, sorted.
    ordered: Vec<i64>,
    /// The lower and upper median; equal for an odd count.
    middle: Option<(i64, i64)>,
    /// True if our own wall clock was too wrong to be used at the last event.
    unused: bool,
    /// By how much our own wall clock was ahead of our monotonic one at the last event.
    wall_offset: i64,
    /// Clock watermarks being written to disk.
    marks: VecDeque<(PersistSeq, Hlc)>,
    mark_due: Mono,
    /// No watermark is written before this time, so no stamp is issued after a reset.
    held_until: Mono,
    /// True from a forward clock step until the persisted watermark has caught up.
    has_stepped_forward: bool,
    /// True from a step of our own wall clock until the neighbours are told.
    pub was_set: bool,
    /// The trusted time at the last event.
    seen: Option<Now>,
}

/// What a neighbour has said about its wall clock.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClockReport {
    /// Milliseconds by which it is ahead of ours.
    pub offset_ms: i64,
    /// The later time that the neighbour uses in its place, if it has said so.
    pub used: Option<Wall>,
    /// False if the offset is only displayed.
    pub counts: bool,
    /// True if we belong to a site.
    pub at_site: bool,
}

/// The wall clock was set back if it loses at least this much against the monotonic one.
const STEP_MIN: Duration = Duration::from_millis(100);
/// Delay after a clock is reset right to the skew limit. Otherwise neighbours would reject its next stamp as too far
/// ahead.
const LIMIT_WAIT: Duration = Duration::from_millis(250);

impl Timekeeper {
    pub(super) fn recover(params: &Params, mark: Hlc, now: Now) -> Self {
        Self {
            clock: Clock::recover(mark),
            skew_max: params.clock_skew_max,
            neighbours: VecMap::new(),
            sites: VecMap::new(),
            behind: VecMap::new(),
            hub: HubClock::default(),
            boot: BootClock::at_start(now, mark, params.clock_skew_max),
            ordered: Vec::new(),
            middle: None,
            unused: false,
            wall_offset: 0,
            marks: VecDeque::new(),
            mark_due: Mono::ZERO,
            held_until: Mono::ZERO,
            has_stepped_forward: false,
            was_set: false,
            seen: None,
        }
    }

    pub(super) fn deadline(&self) -> Mono {
        self.mark_due
    }

    /// The wall clock for stamps: our own, or the median of the neighbours' if ours is wrong.
    pub(super) fn trusted(&self, now: Now) -> Wall {
        if let Some(offset) = self.median(now)
            && self.is_skewed(now)
        {
            Wall::from_millis(now.wall.as_millis().saturating_add_signed(offset))
        } else {
            now.wall
        }
    }

    /// Milliseconds by which the median of the neighbours' clocks is ahead of ours. For an even count, the median
    /// nearer to our clock is used.
    pub(super) fn median(&self, now: Now) -> Option<i64> {
        self.median_at(wall_offset(now))
    }

    /// The median offset at the last event, for when only the trusted time is available.
    pub(super) fn last_median(&self) -> Option<i64> {
        self.median_at(self.wall_offset)
    }

    fn median_at(&self, wall_offset: i64) -> Option<i64> {
        if let Some(boot) = self.boot_clock(wall_offset) {
            return Some(boot.offset().saturating_sub(wall_offset));
        }
        self.hub.offset(wall_offset).or_else(|| self.neighbours_median(wall_offset))
    }

    fn boot_clock(&self, wall_offset: i64) -> Option<&BootClock> {
        self.boot.as_ref().filter(|boot| boot.applies_to(wall_offset))
    }

    fn neighbours_median(&self, wall_offset: i64) -> Option<i64> {
        let (low, high) = self.middle?;
        let low = low.saturating_sub(wall_offset);
        let high = high.saturating_sub(wall_offset);
        Some(if low.unsigned_abs() < high.unsigned_abs() { low } else { high })
    }

    fn differs(&self, now: Now) -> bool {
        self.median(now).is_some_and(|median| median.unsigned_abs() > self.skew_max.as_millis() as u64)
    }

    /// True if our clock is wrong according to the watermark, the hub, or the median of at least two neighbours. A
    /// single neighbour may be wrong itself.
    fn is_skewed(&self, now: Now) -> bool {
        let own = wall_offset(now);
        (self.neighbours.len() >= 2 || self.hub.offset(own).is_some() || self.boot_clock(own).is_some())
            && self.differs(now)
    }

    /// True if the time is counted from the watermark, since nobody has given a better one.
    pub(super) fn is_estimated(&self) -> bool {
        self.boot.is_some_and(|boot| boot.given.is_none())
    }

    /// True if our time does not come from this machine's clock, but from the hub or the watermark.
    pub(super) fn has_other_source(&self) -> bool {
        self.hub.is_known() || self.boot.is_some()
    }

    /// The operating system has confirmed the wall clock, so it was the watermark that was wrong.
    pub(super) fn on_synchronized(&mut self) {
        self.boot = None;
    }

    /// Lets the boot clock follow the hub or the neighbours, and ends it if the wall clock is right.
    fn review_boot_clock(&mut self, now: Now, at_site: bool) {
        let own = wall_offset(now);
        let Some(boot) = self.boot_clock(own).copied() else { return };
        let skew_ms = self.skew_max.as_millis() as u64;
        let agrees = |offset: i64| !is_unset(own) && offset.abs_diff(own) <= skew_ms;

        let of_hub = self.hub.offset(own).map(|offset| offset.saturating_add(own));
        let median = self.neighbours_median(boot.estimate).map(|offset| offset.saturating_add(boot.estimate));
        let plausible_median = median.filter(|offset| {
            let reaches_estimate = offset.saturating_add_unsigned(skew_ms) >= boot.estimate;
            let is_confirmed = self.neighbours.len() >= 2 || agrees(*offset);
            reaches_estimate || (!at_site && is_confirmed)
        });

        if let Some(given) = of_hub.or(plausible_median) {
            self.boot = (given.abs_diff(own) > skew_ms).then_some(BootClock { given: Some(given), ..boot });
        } else if !at_site
            && boot.given.is_none()
            && self.behind.values().filter(|offset| agrees(**offset)).count() >= 2
        {
            // All clocks were ahead before. At a site it is likelier that all have lost power, and the hub will tell.
            self.boot = None;
        }
    }

    /// Whether a neighbour's clock, at this offset, is not to be believed.
    fn is_behind(&self, cx: &Cx<'_>, node: &NodeId, offset: i64, report: &ClockReport) -> bool {
        let skew_ms = self.skew_max.as_millis() as u64;
        let trusted = wall_offset(cx.now);
        let is_unchanged = self.behind.get(node).is_some_and(|known| known.abs_diff(offset) <= skew_ms);
        let is_doubted = report.used.is_some() || is_unchanged || (is_unset(offset) && !is_unset(trusted));
        is_doubted && offset.saturating_add_unsigned(skew_ms) < trusted
    }

    fn set_offset(&mut self, now: Now, node: NodeId, offset_ms: i64) {
        let offset = offset_ms.saturating_add(wall_offset(now));
        let before = self.neighbours.insert(node, offset);
        self.replace(before, Some(offset));
    }

    /// Replaces one number in the ordered list, which is cheaper than sorting it for each neighbour.
    fn replace(&mut self, before: Option<i64>, after: Option<i64>) {
        if let Some(index) = before.and_then(|before| self.ordered.binary_search(&before).ok()) {
            self.ordered.remove(index);
        }
        if let Some(after) = after {
            self.ordered.insert(self.ordered.partition_point(|offset| *offset < after), after);
        }
        let all = &self.ordered;
        self.middle = all.len().checked_sub(1).map(|last| (all[last / 2], all[all.len() / 2]));
    }

    pub(super) fn is_unused(&self) -> bool {
        self.unused
    }

    pub(super) fn offset_of(&self, now: Now, node: &NodeId) -> Option<i64> {
        let offset = self.neighbours.get(node).or(self.sites.get(node)).or(self.behind.get(node));
        offset.map(|offset| offset.saturating_sub(wall_offset(now)))
    }

    pub(super) fn observe(&mut self, own: Hlc) {
        self.clock.observe(own);
    }

    /// True if a stamp issued now would have the current time.
    pub(super) fn is_current(&self, cx: &Cx<'_>) -> bool {
        self.clock.is_current(cx.now.wall)
    }

    pub(super) fn last(&self) -> Hlc {
        self.clock.last()
    }

    /// `now` with the wall clock for stamps.
    pub(super) fn believed(&self, now: Now) -> Now {
        Now { wall: self.trusted(now), ..now }
    }

    /// Recomputes this call's trusted time after the neighbours' clocks have changed.
    fn update_trusted_time(&self, cx: &mut Cx<'_>) {
        cx.now = self.believed(cx.raw_now());
    }

    /// Issues a stamp; `None` until the clock watermark is on disk.
    pub(super) fn issue(&mut self, cx: &mut Cx<'_>) -> Option<Hlc> {
        // After a forward clock step, wait for the watermark to catch up. A stamp from before the step would let other
        // nodes accept a reading whose time is far in their future.
        self.has_stepped_forward &= !self.is_current(cx);
        let stamp = if self.has_stepped_forward { None } else { self.clock.issue(cx.now.wall) };
        if stamp.is_none() {
            self.want_mark(cx);
        }
        stamp
    }

    /// Persists the next watermark, if due. No stamp is issued above the persisted watermark, so a restart cannot issue
    /// one twice.
    pub(super) fn on_deadline(&mut self, cx: &mut Cx<'_>) {
        if self.mark_due <= cx.now.mono {
            self.want_mark(cx);
            self.mark_due = cx.now.mono + MARK_STEP / 4;
        }
    }

    pub(super) fn want_mark(&mut self, cx: &mut Cx<'_>) {
        if cx.now.mono < self.held_until {
            return;
        }
        if let Some(mark) = self.clock.wants_mark(cx.now.wall + self.lead_for_disk(cx)) {
            let write = cx.write(vec![Record::ClockMark(mark)]);
            self.marks.push_back((write, mark));
        }
    }

    /// By how much earlier a watermark is written on a slow disk. It waits for the flush that is under way and for its
    /// own, and writes would be refused if the clock reached the last one meanwhile.
    fn lead_for_disk(&self, cx: &Cx<'_>) -> Duration {
        let two_flushes = cx.writes.step_time() / 2;
        // After a crash, stamps begin at the watermark. The neighbours must still accept them.
        let lead_max = self.skew_max.saturating_sub(MARK_STEP) / 2;
        two_flushes.saturating_sub(MARK_STEP / 6).min(lead_max)
    }

    /// A write is durable. Stamps may be issued up to the newest persisted watermark.
    pub(super) fn on_persisted(&mut self, cx: &Cx<'_>) {
        while let Some((_, mark)) = self.marks.front().copied().filter(|(write, _)| cx.writes.is_durable(*write)) {
            self.marks.pop_front();
            self.clock.on_durable(mark);
        }
    }

    /// If the clock has stepped back since the last event, returns the latest time that is accepted now. Entries with
    /// later stamps may have been merged before.
    pub(super) fn steps_back(&mut self, cx: &mut Cx<'_>) -> Option<Wall> {
        self.evaluate(cx);
        let now = cx.now;
        let seen = self.seen.replace(now)?;
        let expected = seen.wall + now.mono.since(seen.mono);
        self.has_stepped_forward |= now.wall > expected + self.skew_max;
        (expected.millis_after(now.wall) >= STEP_MIN.as_millis() as i64).then_some(now.wall + self.skew_max)
    }

    /// A neighbour has sent its wall clock.
    pub(super) fn on_offset(&mut self, cx: &mut Cx<'_>, node: NodeId, report: ClockReport) {
        let offset = report.offset_ms.saturating_add(wall_offset(cx.raw_now()));
        if !report.counts {
            self.sites.insert(node, offset);
        } else if self.is_behind(cx, &node, offset, &report) {
            self.forget_offset(&node);
            self.behind.insert(node, offset);
            // Every estimate is too early, so gateways that have started together use the latest.
            if let Some((boot, used)) = self.boot.as_mut().zip(report.used) {
                boot.estimate = boot.estimate.max(wall_offset(Now { wall: used, ..cx.now }));
            }
        } else {
            self.behind.remove(&node);
            self.set_offset(cx.raw_now(), node, report.offset_ms);
        }

        self.review_boot_clock(cx.raw_now(), report.at_site);
        self.update_trusted_time(cx);
        self.evaluate(cx);
    }

    /// A neighbour has sent the hub's wall clock.
    pub(super) fn on_hub_time(&mut self, cx: &mut Cx<'_>, from: NodeId, time: Wall, is_of_hub: bool) {
        self.hub.on_time(cx.raw_now(), from, time, is_of_hub);
        self.review_boot_clock(cx.raw_now(), true);
        self.update_trusted_time(cx);
        self.evaluate(cx);
    }

    /// True if our own stamps are so far ahead that everybody refuses them.
    pub(super) fn has_run_ahead(&self, cx: &Cx<'_>) -> bool {
        self.is_agreed(cx) && self.last().wall() > cx.now.wall + self.skew_max
    }

    /// True unless a single neighbour contradicts the clock for stamps.
    pub(super) fn is_agreed(&self, cx: &Cx<'_>) -> bool {
        self.is_skewed(cx.raw_now()) || !self.differs(cx.raw_now())
    }

    /// The link to a neighbour is gone, and its clock no longer counts.
    pub(super) fn on_peer_down(&mut self, cx: &mut Cx<'_>, node: &NodeId) {
        self.forget_offset(node);
        self.sites.remove(node);
        self.hub.on_peer_down(node);
        self.update_trusted_time(cx);
    }

    fn forget_offset(&mut self, node: &NodeId) {
        let before = self.neighbours.remove(node);
        self.replace(before, None);
    }

    /// Reports when our wall clock becomes too wrong to be used, or right again.
    fn evaluate(&mut self, cx: &mut Cx<'_>) {
        let before = std::mem::replace(&mut self.wall_offset, wall_offset(cx.raw_now()));
        self.was_set |= before.abs_diff(self.wall_offset) > self.skew_max.as_millis() as u64;
        self.boot = self.boot_clock(self.wall_offset).copied();

        let off = self.is_skewed(cx.raw_now());
        match (std::mem::replace(&mut self.unused, off), off) {
            (false, true) => cx.notice(Notice::ClockOff { offset_ms: self.median(cx.raw_now()).unwrap_or(0) }),
            (true, false) => cx.notice(Notice::ClockBack),
            _ => {}
        }
    }

    /// The latest stamp that others accept at present.
    pub(super) fn bound(&self, cx: &Cx<'_>) -> Hlc {
        Hlc::new(cx.now.wall + self.skew_max, u16::MAX)
    }

    /// Restarts the clock from the present time, above the stamp `newest` of our entries that remain.
    pub(super) fn restart(&mut self, cx: &mut Cx<'_>, newest: Option<Hlc>) {
        self.clock.reset(cx.now.wall, self.bound(cx));
        if let Some(newest) = newest {
            self.clock.observe(newest);
        }
        self.marks.clear();
        if self.last() >= self.bound(cx) {
            self.held_until = cx.now.mono + LIMIT_WAIT;
            self.mark_due = self.held_until;
        }
        cx.notice(Notice::ClockReset);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interface::writes::Writes;
    use sensorctl_values::id::RegionId;
    use sensorctl_values::rng::Rng;

    #[test]
    fn a_clock_that_restarts_far_ahead_issues_no_stamp_that_others_refuse() {
        let params = Params::new("lab", NodeId::new("me").unwrap(), RegionId::new("main").unwrap(), "me".into());
        let began = Wall::from_millis(1_700_000_000_000);
        let mut time = Timekeeper::recover(
            &params,
            Hlc::new(began + 2 * params.clock_skew_max, 0),
            Now { mono: Mono::ZERO, wall: began },
        );
        time.on_synchronized();
        let (mut rng, mut writes, mut fx) = (Rng::new(1), Writes::default(), Vec::new());
        let ahead_ms = (0..1000).find_map(|ms| {
            let now = Now { mono: Mono::from_micros(1000 * ms), wall: began + Duration::from_millis(ms) };
            let cx = &mut Cx::for_test(now, &mut rng, &mut writes, &mut fx);
            if ms == 0 {
                time.restart(cx, None);
            }
            time.on_deadline(cx);
            // Simulates disk writes that complete immediately.
            time.marks.drain(..).for_each(|(_, mark)| time.clock.on_durable(mark));
            time.issue(cx).map(|stamp| stamp.wall().millis_after(now.wall))
        });
        assert!(ahead_ms.is_some_and(|ms| ms < 9_900), "{ahead_ms:?}");
    }

    #[test]
    fn neighbours_that_are_behind_stay_doubted_when_their_links_are_replaced() {
        let name = |text: &str| NodeId::new(text).unwrap();
        let params = Params::new("lab", name("me"), RegionId::new("main").unwrap(), "me".into());
        let now = Now { mono: Mono::from_micros(1), wall: Wall::from_millis(1_700_000_000_000) };
        let mut time = Timekeeper::recover(&params, Hlc::ZERO, now);
        let (mut rng, mut writes, mut fx) = (Rng::new(1), Writes::default(), Vec::new());
        let cx = &mut Cx::for_test(now, &mut rng, &mut writes, &mut fx);
        let hello = ClockReport { offset_ms: -3_600_000, used: Some(now.wall), counts: true, at_site: false };
        for node in ["a", "b"].map(name) {
            time.on_offset(cx, node.clone(), hello);
            time.on_peer_down(cx, &node);
            time.on_offset(cx, node, ClockReport { used: None, ..hello });
        }
        assert_eq!(time.trusted(now), now.wall);
    }

    #[test]
    fn the_median_uses_each_neighbours_latest_offset() {
        let name = |text: &str| NodeId::new(text).unwrap();
        let params = Params::new("lab", name("me"), RegionId::new("main").unwrap(), "me".into());
        let now = Now { mono: Mono::from_micros(1), wall: Wall::from_millis(1_700_000_000_000) };
        let mut time = Timekeeper::recover(&params, Hlc::ZERO, now);
        assert_eq!(time.median(now), None);
        for (node, offset_ms) in [("a", 100), ("b", 500), ("c", -300), ("d", 900), ("e", 40)] {
            time.set_offset(now, name(node), offset_ms);
        }
        assert_eq!(time.median(now), Some(100));
        time.forget_offset(&name("d"));
        assert_eq!(time.median(now), Some(40), "of two in the middle the nearer");
        time.set_offset(now, name("e"), 700);
        assert_eq!(time.median(now), Some(100));
        time.set_offset(now, name("c"), 60);
        time.set_offset(now, name("d"), 20);
        assert_eq!(time.median(now), Some(100), "of five the third, though others are nearer to us");
    }
}
