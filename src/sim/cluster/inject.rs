//! Faults: schedules them randomly, injects them, and ends the lasting ones.

use crate::cluster::layout::node_id;
use crate::cluster::state::{Cluster, Phase, Undo, exponential, key_of};
use crate::fault::Fault;
use crate::history_store::HistoryStore;
use crate::network::Mangling;
use crate::oracles::is_quorum;
use crate::queue::SimEvent;
use sensorctl_core::cluster::consensus::Group;
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::event::{Command, Event};
use sensorctl_core::node::Node;
use sensorctl_values::id::{GroupId, Voter};
use sensorctl_values::rng::Rng;

/// At most this many new gateways join during a run.
const JOINERS_MAX: usize = 3;
/// The port of a dead process accepts connections for at most this long.
const LINGER_MAX_US: usize = 30_000;

impl Cluster {
    /// Schedules the first occurrence of each fault at a random time.
    pub(super) fn start_faults(&mut self) {
        let rates = &self.plan.rates;
        self.net.mangling = Mangling {
            loss: rates[Fault::Loss],
            duplicate: rates[Fault::Duplicate],
            reorder: rates[Fault::Reorder],
            retransmit: rates[Fault::Retransmit],
        };
        for fault in Fault::ALL.iter().copied().filter(|fault| fault.is_rate()) {
            self.schedule_fault(fault);
        }
    }

    fn schedule_fault(&mut self, fault: Fault) {
        let rate = self.plan.rates[fault];
        if rate > 0.0 {
            let wait = exponential(&mut self.fault_rng[fault as usize], 1e6 / rate);
            self.queue.after(wait, SimEvent::Fault(fault));
        }
    }

    /// Injects a fault and schedules the next one of its kind.
    pub(super) fn on_fault(&mut self, fault: Fault) {
        if self.phase != Phase::Faults {
            return;
        }

        let mut rng = std::mem::replace(&mut self.fault_rng[fault as usize], Rng::new(0));
        let has_struck =
            if self.plan.scenario.week { self.strike_for_days(fault, &mut rng) } else { self.strike(fault, &mut rng) };
        if has_struck {
            self.injected[fault] += 1;
            let at = self.queue.now();
            self.oracles.history.disturbed(at);
            self.trace.remark(at, "sim", format_args!("{}", fault.as_str()));
        }

        self.fault_rng[fault as usize] = rng;
        self.schedule_fault(fault);
    }

    /// Injects the fault. Returns false if it had no target, for instance no open connection.
    pub(super) fn strike(&mut self, fault: Fault, rng: &mut Rng) -> bool {
        let n = self.members.len();
        let m = rng.below(n);
        let now = self.queue.now();

        match fault {
            Fault::Crash => self.crash_for_a_while(m, true),
            Fault::PowerLoss => self.crash_for_a_while(m, false),
            Fault::Pause => self.pause(m, seconds(rng, 0.05, 3.0)),
            Fault::Reset => self.net.reset_one(&mut self.queue, rng),
            Fault::HalfOpen => self.net.half_open_one(&mut self.queue, rng),
            Fault::OneWay => {
                let to = other(rng, n, m);
                let span = seconds(rng, 0.2, 6.0);
                to.is_some_and(|to| self.block(vec![(m, to)], span))
            }
            Fault::Isolate => {
                let paths = (0..n).filter(|i| *i != m).flat_map(|i| [(m, i), (i, m)]).collect();
                let span = seconds(rng, 0.3, 6.0);
                self.block(paths, span)
            }
            Fault::Split => {
                let side: Vec<bool> = (0..n).map(|_| rng.chance(0.5)).collect();
                let span = seconds(rng, 0.3, 6.0);
                self.block(pairs(n, |a, b| side[a] != side[b]), span)
            }
            Fault::Ring => self.block_all_but_a_ring(rng),
            Fault::Bridge => {
                let side: Vec<bool> = (0..n).map(|_| rng.chance(0.5)).collect();
                let span = seconds(rng, 0.5, 6.0);
                self.block(pairs(n, |a, b| a != m && b != m && side[a] != side[b]), span)
            }
            Fault::Flap => match other(rng, n, m) {
                Some(to) => {
                    self.lasting(Undo::Flap { pair: (m, to), turns: 4 + rng.below(12) as u32, blocked: false }, 0);
                    true
                }
                None => false,
            },
            Fault::DialTimeout => {
                self.members[m].dials_fail_until = now + seconds(rng, 0.5, 6.0);
                true
            }
            Fault::Stall => {
                let span = seconds(rng, 0.1, 5.0);
                self.net.stall_one(&self.queue, rng, span)
            }
            Fault::DelaySpike => {
                self.net.slow_down(m, 20 + rng.below(400) as u64);
                let span = seconds(rng, 0.3, 4.0);
                self.lasting(Undo::Fast(m), span);
                true
            }
            Fault::SlowDisk => {
                let normal_us = self.members[m].disk_us.min(5_000);
                self.members[m].disk_us = 10_000 * (2 + rng.below(60) as u64);
                let span = seconds(rng, 0.5, 6.0);
                self.lasting(Undo::Disk(m, normal_us), span);
                true
            }
            Fault::StuckDisk => {
                let until = now + seconds(rng, 0.2, 4.0);
                self.members[m].disk.delay_until(until);
                self.members[m].node.is_some()
            }
            // A process ends as soon as it cannot write to its store.
            Fault::FullDisk => self.crash_for_a_while(m, true),
            Fault::BitFlip => {
                let may = self.may_lose(m);
                if may {
                    self.crash_for_a_while(m, true);
                    self.members[m].disk.flip(rng);
                }
                may
            }
            Fault::Wipe if self.plan.scenario.recovery => self.wipe_last_region(rng),
            Fault::Wipe => {
                let may = self.may_lose(m);
                if may {
                    self.crash_for_a_while(m, true);
                    self.lose_disk(m);
                }
                may
            }
            Fault::ClockJump => {
                let by = (rng.unit() * 16_000.0) as i64 - 8_000;
                self.members[m].clock.jump(by);
                true
            }
            Fault::ClockMad => {
                let by = (30_000.0 + rng.unit() * 3_600_000.0) as i64 * if rng.chance(0.5) { 1 } else { -1 };
                self.members[m].clock.jump(by);
                let span = seconds(rng, 0.5, 5.0);
                self.lasting(Undo::Clock(m, -by), span);
                true
            }
            Fault::MadSource => {
                self.members[m].babbles_until = now + seconds(rng, 0.2, 2.0);
                true
            }
            Fault::Join => self.join_one(rng),
            Fault::Leave => {
                let up = self.members[m].node.is_some();
                if up {
                    self.step(m, Event::Leave);
                }
                up
            }
            Fault::StopAll => {
                for member in 0..n {
                    self.step(member, Event::Leave);
                }
                true
            }
            Fault::FullHistory => {
                self.members[m].disk.full_until = now + seconds(rng, 0.5, 6.0);
                true
            }
            Fault::TargetDown => {
                self.target.fail(rng.chance(0.5).then_some(m), now + seconds(rng, 1.0, 20.0));
                true
            }
            Fault::Restart => self.want_restart(m),
            Fault::RemoveVoter => self.remove_one(m),
            Fault::Expel => self.expel_one(m, rng),
            Fault::Mutiny => self.forge_from_outpost(rng),
            Fault::Close => self.close_or_open(m),
            Fault::Stranger => self.send_stranger(m, rng),
            Fault::Forget => self.forget_one(m, rng),
            Fault::Move => self.move_one(m),
            Fault::LoseThird => self.lose_third(rng),
            Fault::Hiccup => self.pause(m, seconds(rng, 0.05, 1.0)),
            Fault::RegionCut => {
                let region = self.group_of(m);
                let inside: Vec<bool> = (0..n).map(|i| self.group_of(i) == region).collect();
                let span = seconds(rng, 0.5, 8.0);
                self.block(pairs(n, |a, b| inside[a] != inside[b]), span)
            }
            Fault::RegionSplit => self.split_region(m, rng),
            Fault::RegionLoss => {
                let region = self.group_of(m);
                let in_region: Vec<usize> = (0..n).filter(|i| self.group_of(*i) == region).collect();
                let mut any = false;
                for i in in_region {
                    any |= self.crash_for_a_while(i, true);
                }
                any
            }
            Fault::LeaderCrash => self.crash_leader(rng),
            Fault::CrashMidStep
            | Fault::Linger
            | Fault::Loss
            | Fault::Duplicate
            | Fault::Reorder
            | Fault::Retransmit
            | Fault::Skew
            | Fault::Drift => false,
        }
    }

    /// Pauses a process. Returns false if it does not run.
    fn pause(&mut self, m: usize, span: u64) -> bool {
        self.members[m].paused_until = self.queue.now() + span;
        self.members[m].node.is_some()
    }

    /// Puts the gateways into a random ring, in which each reaches only its two neighbours.
    fn block_all_but_a_ring(&mut self, rng: &mut Rng) -> bool {
        let n = self.members.len();
        let mut order: Vec<usize> = (0..n).collect();
        rng.shuffle(&mut order);
        let mut positions = vec![0; n];
        for (position, member) in order.into_iter().enumerate() {
            positions[member] = position;
        }

        let follows = |a: usize, b: usize| (positions[a] + 1) % n == positions[b];
        self.block(pairs(n, |a, b| !follows(a, b) && !follows(b, a)), seconds(rng, 0.5, 6.0))
    }

    /// Cuts a random part of a gateway's region off from the rest of it, and in some runs from the other regions too.
    fn split_region(&mut self, m: usize, rng: &mut Rng) -> bool {
        let n = self.members.len();
        let region = self.group_of(m);
        let inside: Vec<bool> = (0..n).map(|i| self.group_of(i) == region).collect();
        let stays: Vec<bool> = (0..n).map(|_| rng.chance(0.5)).collect();
        let cuts_other_regions = rng.chance(0.5);

        let is_cut_off = |i: usize| inside[i] && !stays[i];
        let paths = pairs(n, |a, b| {
            let is_affected = cuts_other_regions || (inside[a] && inside[b]);
            is_affected && is_cut_off(a) != is_cut_off(b)
        });
        self.block(paths, seconds(rng, 0.5, 8.0))
    }

    /// Kills a random leader of a region, or of the top.
    fn crash_leader(&mut self, rng: &mut Rng) -> bool {
        let at_top = rng.chance(0.3);
        let leads = |node: &Node| if at_top { node.top().is_some_and(Group::is_leader) } else { node.is_leader() };
        let leaders: Vec<usize> =
            (0..self.members.len()).filter(|m| self.members[*m].node.as_ref().is_some_and(leads)).collect();
        rng.pick(&leaders).copied().is_some_and(|leader| self.crash_for_a_while(leader, true))
    }

    /// Closes these paths for a while. Returns false if there are none.
    pub(super) fn block(&mut self, paths: Vec<(usize, usize)>, span: u64) -> bool {
        for (from, to) in &paths {
            self.net.block(*from, *to);
        }
        let any = !paths.is_empty();
        self.lasting(Undo::Open(paths), span);
        any
    }

    /// Ends a fault after a while.
    pub(super) fn lasting(&mut self, undo: Undo, span: u64) {
        self.episodes.push(Some(undo));
        self.queue.after(span, SimEvent::Undo { episode: self.episodes.len() - 1 });
    }

    /// Ends a lasting fault, unless it has ended already.
    pub(super) fn undo(&mut self, episode: usize) {
        self.oracles.history.disturbed(self.queue.now());
        self.note_change();
        self.week.disturbed = self.queue.now();

        match self.episodes[episode].take() {
            None | Some(Undo::Nothing) => {}
            Some(Undo::Open(paths)) => {
                for (from, to) in paths {
                    self.net.unblock(&mut self.queue, from, to);
                }
            }
            Some(Undo::Flap { pair: (a, b), turns, blocked }) => {
                for (from, to) in [(a, b), (b, a)] {
                    if blocked { self.net.unblock(&mut self.queue, from, to) } else { self.net.block(from, to) }
                }

                let goes_on = turns > 0 && self.phase == Phase::Faults;
                // A path that was blocked just now must open again.
                if goes_on || !blocked {
                    let span = 50_000 + self.rng.below(400_000) as u64;
                    self.lasting(Undo::Flap { pair: (a, b), turns: turns.saturating_sub(1), blocked: !blocked }, span);
                }
            }
            Some(Undo::Fast(m)) => self.net.slow_down(m, 1),
            Some(Undo::Disk(m, normal_us)) => self.members[m].disk_us = normal_us,
            Some(Undo::Clock(m, by)) => self.members[m].clock.jump(by),
        }
    }

    /// Ends all lasting faults now.
    pub(super) fn undo_all(&mut self) {
        for episode in 0..self.episodes.len() {
            // A flapping path that is open now stays open.
            if let Some(Undo::Flap { blocked: false, .. }) = self.episodes[episode] {
                self.episodes[episode] = None;
            }
            self.undo(episode);
        }
    }

    /// Draws whether the process dies in the middle of a step with this many effects. Returns how many of them are
    /// still performed.
    pub(super) fn mid_step_crash(&mut self, effects: usize) -> Option<usize> {
        let p = self.plan.rates[Fault::CrashMidStep];
        if p == 0.0 || effects == 0 || self.phase != Phase::Faults {
            return None;
        }
        let rng = &mut self.fault_rng[Fault::CrashMidStep as usize];
        rng.chance(p).then(|| rng.below(effects))
    }

    /// Draws until when the port of a process that dies now still accepts connections.
    pub(super) fn draw_linger(&mut self) -> u64 {
        let p = self.plan.rates[Fault::Linger];
        let now = self.queue.now();
        let rng = &mut self.fault_rng[Fault::Linger as usize];
        if p == 0.0 || !rng.chance(p) {
            return now;
        }
        self.injected[Fault::Linger] += 1;
        now + rng.below(LINGER_MAX_US) as u64
    }

    /// Ends a process, which starts again some time later. Returns false if it did not run.
    pub(super) fn crash_for_a_while(&mut self, m: usize, fin: bool) -> bool {
        if self.members[m].node.is_none() {
            return false;
        }
        self.crash(m, fin);
        let down = 10_000 + exponential(&mut self.rng, 1.5e6);
        self.queue.after(down, SimEvent::Start { member: m });
        true
    }

    /// A gateway dies and comes back under another address. The first gateway never moves: new gateways need a stable
    /// address.
    fn move_one(&mut self, m: usize) -> bool {
        let may = m > 0 && self.crash_for_a_while(m, true);
        if may {
            let addr: Addr = format!("{}:{}", self.members[m].id, 7401 + self.members[m].incarnation).into();
            self.by_addr.remove(&self.members[m].addr);
            self.by_addr.insert(addr.clone(), m);
            self.members[m].params.addr = addr.clone();
            self.members[m].addr = addr;
        }
        may
    }

    fn lose_third(&mut self, rng: &mut Rng) -> bool {
        let mut all: Vec<usize> = (0..self.members.len()).collect();
        rng.shuffle(&mut all);
        all.truncate(self.members.len() / 3);
        all.retain(|m| self.members[*m].node.is_some());
        for m in all {
            self.crash(m, true);
            let away = 10_000_000 + rng.below(2_000_000) as u64;
            self.queue.after(away, SimEvent::Start { member: m });
        }
        true
    }

    /// A gateway has left gracefully. It returns some time later.
    pub(super) fn on_left(&mut self, m: usize) {
        let is_long = self.plan.scenario.round_us().is_some();
        let away = if is_long { self.time_away(m) } else { 500_000 + exponential(&mut self.rng, 3e6) };
        self.queue.after(away, SimEvent::Start { member: m });
    }

    /// Replaces the disk of a gateway by an empty one. With the old store its vote is lost for ever.
    pub(super) fn lose_disk(&mut self, m: usize) {
        let at_risk = self.at_risk_with(m);
        let store = self.new_store();
        let member = &mut self.members[m];
        let old = std::mem::replace(&mut member.voter.store, store);
        self.lost.insert(Voter { node: member.id.clone(), store: old });
        self.oracles.acks.wiped(&member.id);
        self.oracles.history.wiped(&member.id);
        self.oracles.stamps.excuse(&member.id);
        member.disk.wipe(store);
        member.store = HistoryStore::new(&member.voter.chain(), member.store.size_max);
        member.key = key_of(store);
        self.check_loss(m, at_risk);
    }

    /// True if a majority of the voters keeps its disks when this one is lost. Without a majority the cluster promises
    /// nothing, so there would be nothing to check.
    pub(super) fn may_lose(&self, m: usize) -> bool {
        let keeps_top = self.plan.scenario.regions == 1 || self.top_survives_without(m);
        keeps_top
            && self.region_survives_without(m)
            && !self.members.iter().any(|member| member.disk.is_damaged())
            && !self.holds_last_copy(m)
    }

    /// Whether a gateway's region keeps a quorum without it, whichever of the known documents is in force.
    fn region_survives_without(&self, m: usize) -> bool {
        let group = self.group_of(m);
        let departing = &self.members[m].voter;
        let mut known = self.current_documents(&group).peekable();
        if known.peek().is_none() {
            return false;
        }

        known.filter_map(|document| document.voters_in(&group)).all(|voters| {
            // One loss at a time: the replacement for the last lost voter may not vote yet.
            let has_lost_voter = voters.iter().any(|voter| self.lost.contains(voter));
            !has_lost_voter && is_quorum(&voters, |voter| voter != departing) && voters.len() > 2
        })
    }

    /// Whether each region keeps a majority of its voters at the top without this gateway.
    fn top_survives_without(&self, m: usize) -> bool {
        let stays = |voter: &&Voter| **voter != self.members[m].voter && !self.lost.contains(*voter);
        let mut known = self.current_documents(&GroupId::Top).filter_map(|document| document.voters_in(&GroupId::Top));
        known.all(|voters| voters.regions().values().all(|all| 2 * all.iter().filter(stays).count() > all.len()))
    }

    /// Whether this gateway has the only intact copy of a document that is corrupted on another disk.
    fn holds_last_copy(&self, m: usize) -> bool {
        self.members.iter().flat_map(|member| member.disk.corrupted_documents()).any(|hash| {
            (0..self.members.len()).filter(|other| self.members[*other].disk.has_intact_document(hash)).eq([m])
        })
    }

    fn join_one(&mut self, rng: &mut Rng) -> bool {
        let begun = self.initial_size();
        if self.members.len() >= begun + JOINERS_MAX {
            return false;
        }

        let region = self.members[rng.below(begun)].params.region.clone();
        let initial = self.initial_voters();
        let name = format!("new-{}", self.members.len() - begun + 1);
        let member = self.add_member(node_id(&name), &region, &initial);
        self.start(member);
        self.start_member_load(member);
        true
    }

    /// An operator removes a voter, if more than three vote.
    fn remove_one(&mut self, m: usize) -> bool {
        let group = self.group_of(m);
        let enough = self
            .current_documents(&group)
            .all(|document| document.voters_in(&group).is_none_or(|voters| voters.len() > 3));
        if enough {
            let command = Command::RemoveVoter { node: self.members[m].id.clone() };
            self.queue.after(0, SimEvent::Operate { at: None, command });
        }
        enough
    }

    /// An operator runs `forget` for a gateway that is down.
    fn forget_one(&mut self, m: usize, rng: &mut Rng) -> bool {
        if self.members[m].node.is_some() {
            return false;
        }
        let at = rng.below(self.members.len());
        let node = self.members[m].id.clone();
        self.queue.after(0, SimEvent::Operate { at: Some(at), command: Command::Forget { node } });
        true
    }
}

/// Draws a time between `lo` and `hi` seconds, in microseconds.
fn seconds(rng: &mut Rng, lo: f64, hi: f64) -> u64 {
    ((lo + (hi - lo) * rng.unit()) * 1e6) as u64
}

/// A random number below `n`, except `not`.
fn other(rng: &mut Rng, n: usize, not: usize) -> Option<usize> {
    (n > 1).then(|| (not + 1 + rng.below(n - 1)) % n)
}

/// All ordered pairs of members for which `blocked` holds.
pub(super) fn pairs(n: usize, blocked: impl Fn(usize, usize) -> bool) -> Vec<(usize, usize)> {
    let all = (0..n).flat_map(|a| (0..n).map(move |b| (a, b)));
    all.filter(|(a, b)| a != b && blocked(*a, *b)).collect()
}
