//! Sensors that report readings, clients that write and read, and commands of operators.

use std::collections::BTreeMap;

use crate::cluster::state::{Checkpointed, Cluster, Phase, exponential};
use crate::oracles::acks::Write;
use crate::queue::SimEvent;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::interface::event::{Ack, Command, Event, Reply};
use sensorctl_values::id::{Channel, GroupId, RequestId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// Number of channels that clients write on each gateway.
pub(super) const CLIENT_CHANNELS: usize = 4;
/// An acknowledged write is first looked for in this many newest committed checkpoints.
const CHECKPOINTS_READ: usize = 3;

/// Fraction of readings that arrive late in scenarios with a history, and their delay.
const LATE: f64 = 0.1;
const LATE_MS_MAX: usize = 40 * 24 * 3_600_000;

impl Checkpointed {
    /// Whether the checkpoints have a key with this stamp or a newer one.
    fn has(&self, key: &Key, stamp: Hlc) -> bool {
        self.stamps.get(key).is_some_and(|newest| *newest >= stamp)
    }
}

impl Cluster {
    pub(super) fn start_load(&mut self) {
        for member in 0..self.members.len() {
            self.start_member_load(member);
        }
        self.schedule_put();
        self.schedule_read();
        self.schedule_leader_move();
    }

    pub(super) fn start_member_load(&mut self, member: usize) {
        let wait = exponential(&mut self.rng, self.plan.scenario.load.period_ms as f64 * 1000.0);
        self.queue.after(wait, SimEvent::Sense { member });
    }

    fn schedule_put(&mut self) {
        if self.plan.scenario.load.puts_per_s > 0.0 {
            let wait = exponential(&mut self.rng, 1e6 / self.plan.scenario.load.puts_per_s);
            self.queue.after(wait, SimEvent::Put);
        }
    }

    fn schedule_read(&mut self) {
        if self.plan.scenario.load.reads_per_s > 0.0 {
            let wait = exponential(&mut self.rng, 1e6 / self.plan.scenario.load.reads_per_s);
            self.queue.after(wait, SimEvent::Read { at: None });
        }
    }

    fn schedule_leader_move(&mut self) {
        if self.plan.scenario.load.leader_moves_per_s > 0.0 {
            let wait = exponential(&mut self.rng, 1e6 / self.plan.scenario.load.leader_moves_per_s);
            self.queue.after(wait, SimEvent::MoveLeader);
        }
    }

    /// An operator tells a random gateway to take over, whether it may lead or not.
    pub(super) fn on_move_leader(&mut self) {
        if self.phase == Phase::Healed {
            return;
        }
        self.schedule_leader_move();

        let top = self.plan.scenario.regions > 1 && self.rng.chance(0.5);
        self.on_operate(None, Command::TakeOver { top });
    }

    /// The sensors of a gateway report readings.
    pub(super) fn on_sense(&mut self, m: usize) {
        if self.phase == Phase::Healed {
            return;
        }

        let waiting = self.members[m].node.as_ref().map_or(0, |node| node.waiting() as u64);
        self.oracles.spread.waiting_max = self.oracles.spread.waiting_max.max(waiting);

        let at = self.queue.now();
        let is_babbling = self.members[m].babbles_until > at;
        let period = self.plan.scenario.load.period_ms as f64 * if is_babbling { 20.0 } else { 1000.0 };
        let wait = exponential(&mut self.rng, period);
        self.queue.after(wait, SimEvent::Sense { member: m });

        let wall = self.members[m].clock.now(at).wall;
        let mut readings = Vec::new();
        for channel in self.members[m].channels.clone() {
            if self.rng.chance(0.6) {
                let value = if is_babbling { 1e300 * (self.rng.unit() - 0.5) } else { 20.0 + self.rng.unit() };
                let value = self.watched_value(m, &channel).unwrap_or(value);
                readings.push((channel, Reading::new(value, wall)));
            }
        }
        if self.plan.scenario.history && self.rng.chance(LATE) {
            // A device flushes buffered readings of other days, whose rollups are then recomputed.
            for (_, reading) in &mut readings {
                let age = self.rng.below(LATE_MS_MAX) as u64;
                reading.time = Wall::from_millis(reading.time.as_millis().saturating_sub(age));
            }
        }

        if !readings.is_empty() {
            self.step(m, Event::Sensed { readings });
        }
        self.maybe_query(m);
    }

    /// A client writes on a random gateway.
    pub(super) fn on_put(&mut self) {
        if self.phase == Phase::Healed {
            return;
        }
        self.schedule_put();

        let m = self.rng.below(self.members.len());
        self.recover_last_region();
        let first = self.rng.below(CLIENT_CHANNELS);
        let count = 1 + self.rng.below(2);
        let channels: Vec<Channel> = (first..first + count)
            .map(|i| Channel::new(&format!("put{}", i % CLIENT_CHANNELS)).expect("a good name"))
            .collect();
        let ack = match self.rng.below(4) {
            0 if self.plan.scenario.history => [Ack::Memory, Ack::History, Ack::Default][self.rng.below(3)],
            0 => Ack::Memory,
            1 if self.plan.scenario.history && self.rng.chance(0.5) => Ack::Mirrored,
            1 => Ack::Disk,
            2 => Ack::Peers(1 + self.rng.below(2) as u32),
            _ => Ack::Checkpoint,
        };

        if self.members[m].node.is_none() {
            return;
        }
        let wall = self.members[m].clock.now(self.queue.now()).wall;
        let readings = channels.iter().map(|c| (c.clone(), Reading::new(self.rng.unit(), wall))).collect();
        self.put(m, channels, readings, ack);
    }

    /// A client writes readings of these channels, and the oracles await the answer.
    pub(super) fn put(&mut self, m: usize, channels: Vec<Channel>, readings: Vec<(Channel, Reading)>, ack: Ack) {
        let id = self.request();
        let node = self.members[m].id.clone();
        self.oracles.stamps.asked(id, &node);
        if let Some(gateway) = &self.members[m].node {
            self.oracles.stamps.note_late(id, &readings, gateway.replica());
        }
        self.oracles.acks.asked(id, Write { member: m, node, channels, ack });
        self.ask(m, id, Command::Put { readings, ack });
    }

    /// A client asks a gateway, or a random one, for the newest checkpoint.
    pub(super) fn on_read(&mut self, at: Option<usize>) {
        if at.is_none() && self.phase != Phase::Healed {
            self.schedule_read();
        }
        let m = at.unwrap_or_else(|| self.rng.below(self.members.len()));
        if self.members[m].node.is_none() {
            return;
        }
        let id = self.request();
        let top = self.plan.scenario.regions > 1 && self.rng.chance(0.5);
        let group = if top { GroupId::Top } else { self.group_of(m) };
        self.oracles.reads.asked(id, &group);
        self.ask(m, id, Command::Latest { linearizable: true, top });
    }

    /// An operator gives a command to a gateway, or to a random one.
    pub(super) fn on_operate(&mut self, at: Option<usize>, command: Command) {
        let m = at.unwrap_or_else(|| self.rng.below(self.members.len()));
        if self.members[m].node.is_none() || self.phase != Phase::Faults {
            return;
        }
        if let Command::Forget { node } = &command {
            let node = node.clone();
            self.oracles.acks.excuse(&node);
            self.oracles.merges.forgotten(&node);
        }
        let id = self.request();
        self.operations.insert(id, command.clone());
        self.ask(m, id, command);
    }

    pub(super) fn request(&mut self) -> u64 {
        self.next_request += 1;
        self.next_request
    }

    pub(super) fn ask(&mut self, m: usize, id: u64, command: Command) {
        self.step(m, Event::Asked { request: RequestId(id), command });
    }

    /// A gateway answers a client or an operator.
    pub(super) fn on_reply(&mut self, m: usize, request: RequestId, reply: Reply) {
        let id = request.0;
        self.answered += 1;
        let Some(reply) = self.on_join_reply(id, reply) else { return };
        let operation = self.operations.remove(&id);

        match reply {
            Reply::Put { stamps, ack } => self.check_acknowledgement(m, id, &stamps, ack),
            Reply::Latest { latest } => {
                let answer = self.oracles.reads.answered(id, latest);
                self.check("C10 reads", answer);
            }
            Reply::Redirect { leader } => {
                if let Some(to) = self.member_by_name(&leader).filter(|to| *to != m) {
                    let event = match operation {
                        Some(command) => SimEvent::Operate { at: Some(to), command },
                        None => SimEvent::Read { at: Some(to) },
                    };
                    self.queue.after(1_000, event);
                }
            }
            Reply::Refused { .. } => {
                self.on_write_refused(m, id);
                self.oracles.acks.refused(id);
                self.oracles.history.refused(id);
            }
            Reply::Done if matches!(operation, Some(Command::TakeTurn)) => self.take_turn(m),
            Reply::Admitted(_) | Reply::TestEntryArrivals { .. } | Reply::Done => {}
        }
    }

    /// Checks the stamps of an acknowledged write, and that it is as safe as the client has asked for.
    fn check_acknowledgement(&mut self, m: usize, id: u64, stamps: &[Hlc], reached: Ack) {
        self.on_acknowledged(m, id, reached);
        self.slowdown.progress.confirmed(id);
        let answer = self.oracles.stamps.answered(id, stamps);
        self.check("stamps", answer);

        if let Some(write) = self.oracles.acks.open(id).filter(|write| write.ack == Ack::Checkpoint).cloned() {
            self.read_checkpoints(m, CHECKPOINTS_READ);
            // The reply also waits for the history replicas, so its checkpoint may be an older one.
            let keys = write.channels.into_iter().map(|channel| Key::new(write.node.clone(), channel));
            if keys.zip(stamps).any(|(key, stamp)| !self.checkpointed.has(&key, *stamp)) {
                self.read_checkpoints(m, usize::MAX);
            }
        }

        let store = self.members[m].disk.store();
        let answer = self
            .oracles
            .acks
            .answered(id, stamps, store, &self.oracles.merges, |key, stamp| self.checkpointed.has(key, stamp));
        self.check("acknowledged", answer);
    }

    /// Reads the newest committed checkpoints from any disk that has them. It reads more than one, since the gateway
    /// that acknowledges a write may not know the newest one yet.
    pub(super) fn read_checkpoints(&mut self, m: usize, count: usize) {
        let few = self.oracles.ledger.newest_few(&self.group_of(m), count);
        if self.checkpointed.documents == few {
            return;
        }

        let mut stamps: BTreeMap<Key, Hlc> = BTreeMap::new();
        for document in few.iter().filter_map(|hash| self.oracles.quorums.known(hash)) {
            let Some(hash) = document.header().body else { continue };
            let body = self.members.iter().find_map(|member| member.disk.store().bodies.get(&hash));
            for entry in body.and_then(|body| body.entries().ok()).unwrap_or_default() {
                let current = stamps.entry(Key::new(entry.origin, entry.channel)).or_insert(entry.stamp);
                *current = entry.stamp.max(*current);
            }
        }
        self.checkpointed = Checkpointed { documents: few, stamps };
    }
}
