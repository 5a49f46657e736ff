//! The main loop of the simulator: takes the next event in virtual time, gives it to a gateway, does what the gateway
//! asks for, and lets the oracles check the result.
//!
//! The data is in [`state`]. Files that add to it: [`links`] (connections), [`counts`] (what is measured), [`members`]
//! (gateways start and die), [`inject`] (faults), [`load`] (sensors and clients), [`past`] (histories),
//! [`alarms`], [`turns`], [`convergence`] (what must hold in the end), [`processor`] and [`phases`] (the parts of a
//! run). [`week`] runs a fleet for days, and [`year`] a site with a full history. [`slowdown`] makes disks and links
//! slow. [`layout`] names the first gateways.

mod forging;
mod layout;
mod records;
mod state;
mod links;
mod counts;
mod members;
mod inject;
mod load;
mod outputs;
mod past;
mod new_disks;
mod alarms;
mod turns;
mod queries;
mod recovery;
mod admission;
mod convergence;
mod phases;
mod processor;
#[cfg(test)]
mod border_tests;
#[cfg(test)]
mod new_disk_tests;
#[cfg(test)]
mod slow_disk_tests;
#[cfg(test)]
mod slow_link_tests;
#[cfg(test)]
mod test_fleet;
#[cfg(test)]
mod test_site;
#[cfg(test)]
mod uplink_tests;

mod slowdown;
mod week;
mod year;

use std::mem;
use std::panic::{AssertUnwindSafe, catch_unwind};

use crate::clock::truth;
use crate::cluster::state::{Cluster, Gateway, Phase, exponential};
use crate::fault::{Fault, PerFault};
use crate::oracles::reading_times::TimeCorrection;
use crate::oracles::spread::Spread;
use crate::oracles::{Actor, Violation};
use crate::queue::SimEvent;
use crate::swarm::Plan;
use crate::trace::Trace;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::interface::effect::Effect;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::work::Work;
use sensorctl_values::id::GroupId;

/// Result of a run.
#[derive(Clone, Debug, PartialEq)]
pub struct RunReport {
    pub seed: u64,
    /// Events that gateways have handled.
    pub steps: u64,
    /// Virtual time that passed, in microseconds.
    pub virtual_us: u64,
    /// Hash of all events and effects, in their order.
    pub trace: u64,
    /// How often each kind of fault has struck.
    pub faults: PerFault<u64>,
    /// Committed checkpoints.
    pub commits: u64,
    /// Index of the newest global checkpoint.
    pub global: u64,
    /// Elections won.
    pub elections: u64,
    /// Requests of clients and operators that were answered, refusals included.
    pub answered: u64,
    /// Measurements of updates, traffic and deaths.
    pub spread: Spread,
    /// The first broken rule.
    pub violation: Option<Violation>,
}

/// Runs a plan to its end or to the first broken rule.
pub fn run(plan: &Plan, trace: Trace) -> RunReport {
    run_watched(plan, trace, &mut |_| ())
}

/// Like [`run`], and calls `on_progress` from time to time with the progress.
pub fn run_watched(plan: &Plan, trace: Trace, on_progress: &mut dyn FnMut(Progress)) -> RunReport {
    let mut cluster = Cluster::new(plan, trace);
    cluster.populate();
    cluster.start_faults();

    if plan.scenario.week {
        cluster.start_week();
    } else if plan.scenario.year {
        cluster.start_year();
    } else if plan.scenario.slowdown.is_some() {
        cluster.start_load();
        cluster.start_slowdown();
    } else {
        cluster.start_load();
        cluster.start_phases();
    }

    cluster.run(on_progress);
    cluster.report()
}

/// The progress of a run.
#[derive(Clone, Copy, Debug)]
pub struct Progress {
    /// Virtual time, in microseconds.
    pub virtual_us: u64,
    /// Events that gateways have handled.
    pub steps: u64,
    /// The present part of the run, in words.
    pub phase: &'static str,
}

/// Steps between two reports of progress.
const PROGRESS_EVERY: u64 = 1 << 14;

/// Maximum wake-ups of a gateway at one instant. More indicate an endless loop.
const SPINS_MAX: u32 = 1_000;

impl Cluster {
    /// Runs to the end. A panic, such as a failed assertion of the core, counts as a broken rule: the report then names
    /// it with the seed.
    fn run(&mut self, on_progress: &mut dyn FnMut(Progress)) {
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| self.run_on(on_progress))) {
            let message = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref().copied());
            let detail = message.unwrap_or("a panic without a message").to_owned();
            self.violation = Some(Violation { oracle: "assertion", detail });
        }
    }

    fn run_on(&mut self, on_progress: &mut dyn FnMut(Progress)) {
        let mut reported_at = 0;
        while self.violation.is_none() && self.phase != Phase::Done {
            let Some(event) = self.queue.pop() else { break };
            self.handle_event(event);
            if self.steps >= reported_at + PROGRESS_EVERY {
                reported_at = self.steps;
                on_progress(Progress { virtual_us: self.queue.now(), steps: self.steps, phase: self.phase.as_str() });
            }
        }
    }

    fn report(&self) -> RunReport {
        let mut faults = self.injected.clone();
        faults[Fault::Loss] = self.net.mangled.lost;
        faults[Fault::Duplicate] = self.net.mangled.doubled;
        faults[Fault::Reorder] = self.net.mangled.overtaken;
        faults[Fault::Retransmit] = self.net.mangled.again;
        RunReport {
            seed: self.plan.seed,
            steps: self.steps,
            virtual_us: self.queue.now(),
            trace: self.trace.hash(),
            faults,
            commits: self.oracles.ledger.len() as u64,
            global: self.oracles.ledger.newest(&GroupId::Top).map_or(0, |at| at.index.get()),
            elections: self.elections,
            answered: self.answered,
            spread: self.oracles.spread.clone(),
            violation: self.violation.clone(),
        }
    }

    /// The member that handles the event. While its process is paused, the event is postponed.
    fn target(&self, event: &SimEvent) -> Option<usize> {
        match event {
            SimEvent::Wake { member, .. }
            | SimEvent::DialFailed { member, .. }
            | SimEvent::Persisted { member, .. }
            | SimEvent::Loaded { member, .. }
            | SimEvent::Kept { member, .. }
            | SimEvent::Output { member, .. }
            | SimEvent::BlockRead { member, .. }
            | SimEvent::SumUp { member, .. }
            | SimEvent::Computed { member, .. }
            | SimEvent::Notify { member, .. }
            | SimEvent::Notified { member, .. }
            | SimEvent::Leave { member, .. }
            | SimEvent::Query { member, .. }
            | SimEvent::Sense { member } => Some(*member),
            SimEvent::Connect { from, .. } => Some(*from),
            SimEvent::Deliver { conn, side }
            | SimEvent::Progress { conn, side }
            | SimEvent::Stray { conn, side, .. } => Some(self.net.end(*conn, 1 - side).member),
            SimEvent::Accept { conn } => Some(self.net.end(*conn, 1).member),
            SimEvent::Down { conn, side } | SimEvent::Ready { conn, side } => Some(self.net.end(*conn, *side).member),
            SimEvent::Start { .. }
            | SimEvent::Served(_)
            | SimEvent::SetUp { .. }
            | SimEvent::TcpTimeout { .. }
            | SimEvent::Disk { .. }
            | SimEvent::Put
            | SimEvent::Read { .. }
            | SimEvent::MoveLeader
            | SimEvent::Operate { .. }
            | SimEvent::Fault(_)
            | SimEvent::Undo { .. }
            | SimEvent::Look => None,
        }
    }

    fn handle_event(&mut self, event: SimEvent) {
        let Some(event) = self.wait_for_processor(event) else { return };

        if let Some(member) = self.target(&event)
            && self.members[member].paused_until > self.queue.now()
        {
            let until = self.members[member].paused_until;
            return self.queue.at(until, event);
        }

        match event {
            SimEvent::Served(event) => self.handle_event(*event),
            SimEvent::Start { member } => self.start(member),
            SimEvent::SetUp { member } => self.set_up(member),
            SimEvent::Wake { member, incarnation, at } => self.on_wake(member, incarnation, at),
            SimEvent::Deliver { conn, side } => self.on_deliver(conn, side),
            SimEvent::Progress { conn, side } => {
                if let Some((member, link)) = self.net.receiving(self.queue.now(), conn, side) {
                    self.step(member, Event::Receiving { link });
                }
            }
            SimEvent::Stray { conn, side, message } => {
                if let Some((member, link)) = self.net.stray(conn, side) {
                    self.step(member, Event::Received { link, message });
                }
            }
            SimEvent::Connect { from, incarnation, to } => self.on_connect(from, incarnation, to),
            SimEvent::DialFailed { member, incarnation, addr, refused } => {
                if self.members[member].incarnation == incarnation {
                    self.step(member, Event::DialFailed { addr, refused });
                }
            }
            SimEvent::Accept { conn } => self.on_accept(conn),
            SimEvent::Down { conn, side } => {
                if let Some(end) = self.net.down(conn, side) {
                    self.step(end.member, Event::LinkDown { link: end.link });
                }
            }
            SimEvent::Ready { conn, side } => {
                if let Some((member, link)) = self.net.ready(&self.queue, conn, side).map(|end| (end.member, end.link))
                {
                    self.step(member, Event::LinkReady { link });
                }
            }
            SimEvent::TcpTimeout { conn, side, moved } => {
                if self.net.gave_up(conn, side, moved) {
                    self.queue.after(0, SimEvent::Down { conn, side });
                }
            }
            SimEvent::Disk { member, incarnation } => self.on_disk(member, incarnation),
            SimEvent::Persisted { member, incarnation, seq } => {
                if self.members[member].incarnation == incarnation {
                    self.step(member, Event::Persisted { seq });
                }
            }
            SimEvent::Loaded { member, incarnation, content, hash } => {
                if self.members[member].incarnation == incarnation {
                    let bytes = self.members[member].disk.load(content, &hash);
                    self.step(member, Event::Loaded { content, hash, bytes });
                }
            }
            SimEvent::Kept { member, incarnation, seq } => {
                if self.members[member].incarnation == incarnation {
                    self.on_kept(member, seq);
                }
            }
            SimEvent::BlockRead { member, incarnation, chain, number } => {
                if self.members[member].incarnation == incarnation {
                    let block = self.members[member].store.history.block(&chain, number).map(Into::into);
                    self.report_damage(member);
                    self.step(member, Event::BlockRead { chain, number, block });
                }
            }
            SimEvent::SumUp { member, incarnation, now } => {
                if self.members[member].incarnation == incarnation {
                    self.on_sum_up(member, now);
                }
            }
            SimEvent::Computed { member, incarnation, done } => {
                if self.members[member].incarnation == incarnation {
                    self.step(member, Event::Computed { done });
                }
            }
            SimEvent::Notify { member, incarnation, notification } => self.on_notify(member, incarnation, notification),
            SimEvent::Notified { member, incarnation, notification } => {
                self.on_notified(member, incarnation, notification)
            }
            SimEvent::Leave { member, incarnation } => self.on_leave(member, incarnation),
            SimEvent::Query { member, message } => self.send_query(member, message),
            SimEvent::Output { member, incarnation } => self.on_output(member, incarnation),
            SimEvent::Sense { member } => self.on_sense(member),
            SimEvent::Put => self.on_put(),
            SimEvent::Read { at } => self.on_read(at),
            SimEvent::MoveLeader => self.on_move_leader(),
            SimEvent::Operate { at, command } => self.on_operate(at, command),
            SimEvent::Fault(fault) => self.on_fault(fault),
            SimEvent::Undo { episode } => self.undo(episode),
            SimEvent::Look if self.plan.scenario.week => self.on_round(),
            SimEvent::Look if self.plan.scenario.year => self.on_half_round(),
            SimEvent::Look if self.is_slowed_down() => self.on_slowdown_poll(),
            SimEvent::Look => self.check_phase(),
        }
    }

    /// Passes one event to a gateway and executes the resulting effects.
    fn step(&mut self, m: usize, event: Event) {
        let at = self.queue.now();
        let counting = self.is_counting();
        let member = &mut self.members[m];
        let Some(node) = member.node.as_mut() else { return };

        self.trace.event(at, member.id.as_str(), &event);
        if let Event::Received { message, .. } = &event
            && counting
        {
            self.oracles.spread.received(message);
        }
        let now = member.clock.now(at);
        let may_have_readings =
            self.plan.scenario.history && matches!(event, Event::Sensed { .. } | Event::Asked { .. });
        let input = may_have_readings.then(|| (event.clone(), TimeCorrection::of(node, now, &member.params)));

        let mut fx = mem::take(&mut self.fx);
        node.handle(event, now, &mut fx);
        self.steps += 1;

        if let Some((event, correction)) = input {
            // A gateway notices only with an event that its clock has been set, and corrects no more from that one on.
            let corrected = correction.filter(|_| node.corrects_reading_times()).and_then(|rule| rule.apply(&event));
            self.oracles.history.on_event(at, &member.id, corrected.as_ref().unwrap_or(&event));
        }

        let cut = self.mid_step_crash(fx.len());
        for (i, effect) in fx.drain(..).enumerate() {
            if self.violation.is_some() || self.members[m].node.is_none() {
                break;
            }
            // A crash drops the remaining sends and writes. The in-memory state has still changed, which the oracles
            // must know.
            if cut.is_none_or(|cut| i < cut) || matches!(effect, Effect::Changed { .. }) {
                self.perform(m, effect);
            }
        }
        self.fx = fx;

        self.check_access(m);
        self.check_rules(m);
        if cut.is_none() {
            self.check_filling_is_shown(m);
            self.check_filling_ends(m);
        } else {
            self.injected[Fault::CrashMidStep] += 1;
            self.crash_for_a_while(m, true);
        }
        self.schedule_wake(m);
    }

    fn perform(&mut self, m: usize, effect: Effect) {
        let at = self.queue.now();
        self.trace.effect(at, self.members[m].id.as_str(), &effect);
        self.check_confirmation(m, &effect);
        self.check_end_of_filling(m, &effect);

        match effect {
            Effect::Dial { addr } => self.dial(m, addr),
            Effect::Send { link, message, notify } => self.send(m, link, message, notify),
            Effect::Hangup { link } if self.strangers.contains(&(m, link)) => {}
            Effect::Hangup { link } => self.net.hang_up(&mut self.queue, m, link),
            Effect::Persist { seq, records } => {
                let latency = self.disk_latency(m);
                let member = &mut self.members[m];
                let due = member.disk.write(seq, records, at, latency);
                self.queue.at(due, SimEvent::Disk { member: m, incarnation: member.incarnation });
            }
            Effect::Load { content, hash } => {
                let latency = self.disk_latency(m);
                let member = &mut self.members[m];
                let due = member.disk.read_at(at, latency);
                self.queue.at(due, SimEvent::Loaded { member: m, incarnation: member.incarnation, content, hash });
            }
            Effect::Keep { seq, items } => {
                let latency = self.disk_latency(m);
                let member = &mut self.members[m];
                let due = member.disk.keep(seq, items, at, latency);
                self.queue.at(due, SimEvent::Kept { member: m, incarnation: member.incarnation, seq });
            }
            Effect::ReadBlock { chain, number } => {
                let latency = self.disk_latency(m);
                let member = &mut self.members[m];
                let due = member.disk.read_at(at, latency);
                self.queue.at(due, SimEvent::BlockRead { member: m, incarnation: member.incarnation, chain, number });
            }
            Effect::SumUp { now } => {
                let latency = self.disk_latency(m);
                let member = &mut self.members[m];
                let due = member.disk.read_at(at, latency);
                self.queue.at(due, SimEvent::SumUp { member: m, incarnation: member.incarnation, now });
            }
            Effect::Compute { work } => {
                let duration_us = self.computing_us(&work);
                let incarnation = self.members[m].incarnation;
                let done = Box::new(work.run());
                self.queue.after(duration_us, SimEvent::Computed { member: m, incarnation, done });
            }
            Effect::Query { message } => self.on_query(m, *message),
            Effect::Notify { notification } => self.send_notification(m, notification),
            Effect::Reply { request, reply } => self.on_reply(m, request, reply),
            Effect::Changed { key, entry } => self.on_changed(m, &key, &entry),
            Effect::Roster { changes: _ } => {}
            Effect::Notice(notice) => self.on_notice(m, &notice),
            Effect::Stop { why } => self.on_stop(m, why),
        }
    }

    /// Shows the oracles an entry that has changed in a gateway's replica.
    fn on_changed(&mut self, m: usize, key: &Key, entry: &Entry) {
        self.check_origin(m, key);

        let is_own = key.origin == self.members[m].id;
        if is_own {
            self.oracles.spread.wrote(&key.origin, &key.channel);
            self.note_written(key, entry.stamp);
        }
        if self.is_counting() {
            if !is_own {
                self.oracles.spread.held(&key.origin, entry.stamp, truth(self.queue.now()));
            }
            self.follow(m, key, entry);
        }

        let answer = self.oracles.merges.changed(m, key, entry);
        self.check("merge", answer);
    }

    fn on_wake(&mut self, m: usize, incarnation: u32, at: u64) {
        let now = self.queue.now();
        let member = &mut self.members[m];
        if member.incarnation != incarnation || member.wake_at != at {
            return;
        }
        member.wake_at = u64::MAX;
        self.note_lateness(m, at);

        let member = &mut self.members[m];
        let Some(node) = &member.node else { return };
        // The deadline may be later by now than when this wake was scheduled.
        if member.clock.when(node.deadline()) > now {
            return self.schedule_wake(m);
        }

        member.spins = if member.spins.0 == now { (now, member.spins.1 + 1) } else { (now, 0) };
        if member.spins.1 > SPINS_MAX {
            let spins = Err(format!("{} repeatedly asks to be woken at the same instant", member.id));
            self.check("spin", spins);
        }
        self.step(m, Event::Wake);
    }

    fn schedule_wake(&mut self, m: usize) {
        let now = self.queue.now();
        let member = &self.members[m];
        let Some(node) = &member.node else { return };
        let due = self.coalesced(member.clock.when(node.deadline()).max(now));
        let member = &mut self.members[m];
        if due < member.wake_at {
            member.wake_at = due;
            self.queue.at(due, SimEvent::Wake { member: m, incarnation: member.incarnation, at: due });
        }
    }

    fn on_disk(&mut self, m: usize, incarnation: u32) {
        let at = self.queue.now();
        if self.members[m].incarnation != incarnation {
            return;
        }

        let Gateway { disk, voter, .. } = &mut self.members[m];
        let oracles = &mut self.oracles;
        let mut answer = Ok(());
        let synced = disk.sync(at, |store, record| {
            if answer.is_ok() {
                answer = oracles.durable(Actor { voter, store }, record);
            }
        });
        if let Some(due) = disk.next_due() {
            self.queue.at(due, SimEvent::Disk { member: m, incarnation });
        }
        self.end_on(answer);

        let Some(seq) = synced else { return };
        if self.members[m].paused_until > at {
            let until = self.members[m].paused_until;
            return self.queue.at(until, SimEvent::Persisted { member: m, incarnation, seq });
        }
        self.step(m, Event::Persisted { seq });
    }

    fn disk_latency(&mut self, m: usize) -> u64 {
        let member = &self.members[m];
        match member.flush_us {
            Some(flush_us) => member.disk.until_flushed(self.queue.now(), flush_us),
            None => exponential(&mut self.rng, member.disk_us as f64) + 30,
        }
    }

    /// Duration of a gateway's background work, usually zero. During faults, a checkpoint sometimes takes so long that
    /// the requesting leader is replaced and re-elected meanwhile.
    fn computing_us(&mut self, work: &Work) -> u64 {
        if self.computes_at_once {
            return 0;
        }

        // That would be a second fault beside a slowdown, whose limits allow for one.
        let is_long = self.phase == Phase::Faults && !self.is_slowed_down() && matches!(work, Work::Checkpoint(_));
        let most = match self.rng.below(64) {
            0..2 if is_long => 10_000_000,
            0..4 => 1_000_000,
            4..32 => 50_000,
            _ => return 0,
        };
        self.rng.below(most) as u64
    }
}
