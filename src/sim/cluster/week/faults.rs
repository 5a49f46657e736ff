//! The faults of a week, which last from seconds to days.

use super::{CALM_MARGIN, HOUR, MINUTE, ROUND, SECOND, SETTLED_AFTER};
use crate::clock::truth;
use crate::cluster::inject::pairs;
use crate::cluster::state::{Cluster, Undo};
use crate::fault::Fault;
use crate::queue::SimEvent;
use sensorctl_core::interface::event::{Command, Event};
use sensorctl_values::rng::Rng;

const OUTAGE_MIN: u64 = 5 * SECOND;
const OUTAGE_MAX: u64 = 72 * HOUR;
const RESTART_TAKES: u64 = 2 * SECOND;
/// A machine that has started with a wrong clock gets the time within this period.
const CLOCK_SET_WITHIN: u64 = HOUR;
/// Purposes of generators: see [`Cluster::rng_for`].
const SHUTDOWN: u64 = 200;
const BOOT_CLOCK: u64 = 201;

impl Cluster {
    /// Injects a fault. Returns false if it is not allowed at this time.
    pub(in crate::cluster) fn strike_for_days(&mut self, fault: Fault, rng: &mut Rng) -> bool {
        let Some(span) = self.draw_outage(rng) else { return false };
        let now = self.queue.now();
        let count = self.members.len();
        let mut m = rng.below(count);
        if matches!(fault, Fault::RegionLoss | Fault::RegionCut | Fault::Wipe) && rng.chance(0.3) {
            m = count - 1 - rng.below(2);
        }
        if !self.may_strike(fault, m) {
            return false;
        }

        let region = self.region_of(m);
        self.trace.remark(now, self.members[m].id.as_str(), format_args!("{} for {} s", fault.as_str(), span / SECOND));
        self.note_change();
        if fault != Fault::Restart {
            self.week.disturbed = now;
        }

        match fault {
            Fault::Crash => self.kill_for(m, true, span),
            Fault::PowerLoss => self.cut_power(&[m], span),
            Fault::Leave => self.stop_for(m, span),
            Fault::Restart => self.stop_for(m, RESTART_TAKES),
            // An uninterruptible power supply shuts the site down in order.
            Fault::RegionLoss if self.rng_for(SHUTDOWN).chance(0.3) => {
                for m in region {
                    if self.members[m].node.is_some() {
                        self.stop_for(m, span);
                    }
                }
            }
            Fault::RegionLoss => self.cut_power(&region, span),
            // Kill all gateways of the region but one, and restart that one halfway through the outage.
            Fault::RegionSplit => {
                for other in region.into_iter().filter(|other| *other != m) {
                    self.kill_for(other, false, span);
                }
                self.queue.after(span / 2, SimEvent::Leave { member: m, incarnation: self.members[m].incarnation });
            }
            Fault::RegionCut => {
                return self.block(pairs(count, |a, b| region.contains(&a) != region.contains(&b)), span);
            }
            Fault::Isolate => return self.block(pairs(count, |a, b| a == m || b == m), span),
            Fault::Wipe => {
                self.kill_for(m, true, span.min(HOUR));
                self.lose_disk(m);
                self.week.on_disk_lost(m);
            }
            Fault::Expel => self.remove_for(m, span.max(SETTLED_AFTER + HOUR / 2)),
            Fault::ClockMad => {
                let by_ms = (30_000 + rng.below(3 * 3_600_000) as i64) * if rng.chance(0.5) { 1 } else { -1 };
                self.members[m].clock.jump(by_ms);
                self.week.wrong_clocks.insert(m);
                self.lasting(Undo::Clock(m, -by_ms), span);
            }
            Fault::DelaySpike => {
                self.net.slow_down(m, 2 + rng.below(10) as u64);
                self.lasting(Undo::Fast(m), span);
            }
            Fault::TargetDown => {
                self.target.fail(rng.chance(0.5).then_some(m), now + span);
                self.lasting(Undo::Nothing, span);
            }
            _ => return self.strike(fault, rng),
        }
        true
    }

    /// Draws the length of an outage from a log-uniform distribution. `None` in the fault-free first and last hours.
    pub(super) fn draw_outage(&self, rng: &mut Rng) -> Option<u64> {
        let span = log_uniform(rng, OUTAGE_MIN, OUTAGE_MAX);
        let now = self.queue.now();
        let left = self.week_end().checked_sub(now + CALM_MARGIN)?;
        (now >= CALM_MARGIN).then(|| left.min(span))
    }

    /// Whether this fault is allowed now. It is not if it would violate a precondition of the guarantees.
    fn may_strike(&self, fault: Fault, m: usize) -> bool {
        let now = self.queue.now();
        let region = self.region_of(m);
        let is_removal_spreading = self.week.removed.values().any(|at| now < at + SETTLED_AFTER);

        let is_allowed = match fault {
            Fault::Wipe => {
                let is_whole = region.iter().chain(&self.region_of(0)).all(|other| self.reaches(*other, 0));
                // The top recovers a site's only voter. That of the hub would need a restore.
                let is_replaceable = self.is_outpost(m) || (self.voters_near(m) == [m] && m != 0) || self.may_lose(m);
                self.is_settled() && is_whole && is_replaceable
            }
            Fault::Expel => {
                now + 2 * CALM_MARGIN < self.week_end()
                    && self.is_settled()
                    && self.is_connected()
                    && !region.contains(&0)
                    && self.may_lose(m)
            }
            // The hub's clocks define the fleet's time: they are wrong only after a power cut.
            Fault::ClockMad => !region.contains(&0),
            _ => true,
        };
        is_allowed && !is_removal_spreading && self.members[m].node.is_some()
    }

    /// Machines lose their power. Those without a clock battery start in 1970, or at the time that they last saved.
    fn cut_power(&mut self, machines: &[usize], span: u64) {
        let now = self.queue.now();
        let mut rng = self.rng_for(BOOT_CLOCK);
        let behind_ms = match rng.below(3) {
            0 => None,
            1 => Some(truth(now + span).as_millis()),
            _ => Some(span / 1000 + rng.below(3_600_000) as u64),
        };

        for &m in machines {
            if self.members[m].node.is_none() {
                continue;
            }
            self.kill_for(m, false, span);

            let clock = &mut self.members[m].clock;
            if let Some(behind_ms) = behind_ms
                && clock.error(now).as_micros() < u128::from(MINUTE)
            {
                clock.jump(-(behind_ms as i64));
                let set_after = log_uniform(&mut rng, OUTAGE_MIN, CLOCK_SET_WITHIN);
                let remark = format_args!("will start {behind_ms} ms behind, for {} s", set_after / SECOND);
                self.trace.remark(now, self.members[m].id.as_str(), remark);
                self.lasting(Undo::Clock(m, behind_ms as i64), span + set_after);
            }
        }
    }

    pub(in crate::cluster) fn kill_for(&mut self, m: usize, closes_links: bool, span: u64) {
        if self.members[m].node.is_some() {
            // Late readings are evaluated in the next round.
            self.week.measured.excuse_uploads(m, self.queue.now() - 2 * ROUND);
            // A gateway that is killed after it has announced its shutdown counts as stopped.
            if self.week.leaving.contains(&m) {
                self.time_away(m);
            }
            self.week.killed.entry(m).or_default().push(self.queue.now());
            self.crash(m, closes_links);
            self.queue.after(span, SimEvent::Start { member: m });
        }
    }

    pub(in crate::cluster) fn stop_for(&mut self, m: usize, span: u64) {
        self.week.stopped.insert(m, span);
        self.stop_delivery(m);
        self.step(m, Event::Leave);
    }

    /// The downtime of a gateway that has just stopped gracefully.
    pub(in crate::cluster) fn time_away(&mut self, m: usize) -> u64 {
        let away = self.week.stopped.get(&m).copied().unwrap_or(RESTART_TAKES);
        self.week.stopped.insert(m, away);
        if self.region_of(m).into_iter().any(|other| other != m && !self.net.is_blocked(m, other)) {
            self.week.announced.insert(m);
        }
        away
    }

    /// A process has started.
    pub(in crate::cluster) fn note_start(&mut self, m: usize) {
        self.week.stopped.remove(&m);
        self.oracles.alarms.truth.on_apart(m, m, truth(self.queue.now()));
        self.week.leaving.remove(&m);
        if !self.expelled.contains(&m) && self.week.removed.remove(&m).is_some() {
            self.week.on_disk_lost(m);
        }
        self.note_change();
    }

    /// An operator removes a gateway, which keeps running until its machine is reinstalled.
    fn remove_for(&mut self, m: usize, span: u64) {
        self.lost.insert(self.members[m].voter.clone());
        self.expelled.insert(m);
        self.week.removed.insert(m, self.queue.now());
        let request = self.request();
        self.ask(0, request, Command::Revoke { about: vec![self.members[m].key] });
        self.queue.after(span, SimEvent::SetUp { member: m });
    }
}

fn log_uniform(rng: &mut Rng, min: u64, max: u64) -> u64 {
    (min as f64 * ((max / min) as f64).powf(rng.unit())) as u64
}
