//! Makes one gateway's disk or link slow, or the disks of all gateways, while clients write at the voters that are to
//! go on. The oracle [`progress`](crate::oracles::progress) checks these writes.

use crate::cluster::state::{Cluster, Phase};
use crate::oracles::progress::Limits;
use crate::queue::SimEvent;
use crate::scenario::Slowdown;
use sensorctl_core::cluster::consensus::Group;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::interface::event::Ack;
use sensorctl_core::node::Node;
use sensorctl_values::id::{Channel, GroupId, RegionId};
use sensorctl_values::reading::Reading;

const SECOND: u64 = 1_000_000;
/// Time between two checks of the oracle.
const POLL_US: u64 = 100_000;
/// Time between two writes that the oracle checks.
const WRITE_EVERY_US: u64 = 2 * SECOND;
/// By then the cluster has leaders, and its links have settled.
const BEGINS_AT: u64 = 20 * SECOND;
/// Time within which a gateway has noticed that its disk is slow.
const MEASURED_WITHIN_US: u64 = 15 * SECOND;
const REGION_LIMIT_US: u64 = 15 * SECOND;
const TOP_LIMIT_US: u64 = 30 * SECOND;
/// If all disks are slow, a commit may take this many flushes longer.
const FLUSHES_PER_COMMIT: u64 = 20;

/// What a seed chooses from.
const FLUSH_US: [u64; 4] = [500_000, 800_000, 1_200_000, 2_000_000];
const LINK_KBIT: [u64; 3] = [64, 128, 256];
/// The largest batch of readings that arrives when a link becomes slow.
const BATCH_MAX: usize = 1_500;

impl Cluster {
    pub(super) fn start_slowdown(&mut self) {
        self.queue.at(BEGINS_AT, SimEvent::Look);
    }

    /// True until the slow disks and links are fast again.
    pub(super) fn is_slowed_down(&self) -> bool {
        self.plan.scenario.slowdown.is_some() && self.phase == Phase::Faults
    }

    /// Begins the slowdown, writes, and checks the writes. After the last one is committed, the next phase begins.
    pub(super) fn on_slowdown_poll(&mut self) {
        let now = self.queue.now();
        if !self.slowdown.has_begun {
            self.slowdown.has_begun = true;
            match self.plan.scenario.slowdown {
                Some(Slowdown::OneGateway) => self.slow_down_one_gateway(),
                Some(Slowdown::AllDisks) => self.slow_down_all_disks(),
                None => {}
            }
        }
        if self.slowdown.crash_at.take_if(|at| *at <= now).is_some() {
            self.crash_a_leader();
        }

        let is_writing = now < (self.plan.scenario.duration_s * 1e6) as u64;
        if is_writing && self.slowdown.write_due <= now {
            self.slowdown.write_due = now + WRITE_EVERY_US;
            self.write_checked();
        }
        self.check_progress();

        if is_writing || !self.slowdown.progress.is_done() {
            return self.queue.after(POLL_US, SimEvent::Look);
        }
        self.net.lift_bandwidth_limit();
        for member in &mut self.members {
            member.flush_us = None;
        }
        self.check_phase();
    }

    fn slow_down_one_gateway(&mut self) {
        // Leaders are few, and the ones that matter most.
        let victim = match self.rng.below(3) {
            0 => self.draw_member(|_| true),
            1 => self.draw_member(Node::is_leader),
            _ => self.draw_top_leader(),
        };
        let Some(victim) = victim else { return self.check("progress", Err("nobody leads".to_owned())) };
        self.slowdown.victim = Some(victim);
        self.set_limits(0);

        let (now, id) = (self.queue.now(), self.members[victim].id.clone());
        if self.rng.chance(1.0 / 3.0) {
            let flush_us = FLUSH_US[self.rng.below(FLUSH_US.len())];
            self.trace.remark(now, "sim", format_args!("each flush of {id} takes {flush_us} µs"));
            self.members[victim].flush_us = Some(flush_us);
        } else {
            let kbit = LINK_KBIT[self.rng.below(LINK_KBIT.len())];
            self.trace.remark(now, "sim", format_args!("the links of {id} carry {kbit} kbit/s"));
            self.net.limit_bandwidth(victim, kbit);
            self.write_batch();
        }
    }

    fn slow_down_all_disks(&mut self) {
        let flush_us = FLUSH_US[self.rng.below(FLUSH_US.len())];
        self.set_limits(FLUSHES_PER_COMMIT * flush_us);

        // A fast gateway does not know from its own disk how long the votes of the others take.
        let fast_share = if self.rng.chance(0.5) { 0.0 } else { 0.35 };
        let now = self.queue.now();
        for member in &mut self.members {
            if !self.rng.chance(fast_share) {
                self.trace.remark(now, "sim", format_args!("each flush of {} takes {flush_us} µs", member.id));
                member.flush_us = Some(flush_us);
            }
        }

        // After a power cut, no gateway has measured its disk yet.
        if self.rng.chance(0.5) {
            for m in 0..self.members.len() {
                self.crash(m, false);
                self.queue.after(self.rng.below_u64(SECOND), SimEvent::Start { member: m });
            }
        }
        // A region of one or two voters has no majority without its leader.
        if self.plan.scenario.voters > 2 {
            self.slowdown.crash_at = Some(now + self.slowdown.limits.region_us);
        }
    }

    fn set_limits(&mut self, extra_us: u64) {
        let region_us = REGION_LIMIT_US + extra_us;
        let top_us = self.is_hierarchical().then_some(TOP_LIMIT_US.max(region_us));
        self.slowdown.limits = Limits { region_us, top_us };
    }

    fn crash_a_leader(&mut self) {
        let Some(leader) = self.draw_top_leader() else { return };
        let closes_links = self.rng.chance(0.5);
        self.crash(leader, closes_links);
        self.slowdown.progress.died(&self.members[leader].id);
    }

    /// The leader of the top, or of the only region.
    fn draw_top_leader(&mut self) -> Option<usize> {
        self.draw_member(|node| node.top().or(node.group()).is_some_and(Group::is_leader))
    }

    /// Draws a running gateway, other than the slow one.
    fn draw_member(&mut self, is_wanted: impl Fn(&Node) -> bool) -> Option<usize> {
        let fits =
            |m: &usize| Some(*m) != self.slowdown.victim && self.members[*m].node.as_ref().is_some_and(&is_wanted);
        let members: Vec<usize> = (0..self.members.len()).filter(fits).collect();
        self.rng.pick(&members).copied()
    }

    fn write_checked(&mut self) {
        let Some(m) = self.draw_member(|node| node.group().is_some_and(Group::is_voter)) else { return };

        // This is the number that the write below gets.
        let request = self.next_request + 1;
        let name = format!("door-{request}");
        let key = Key::new(self.members[m].id.clone(), Channel::new(&name).expect("a good name"));
        self.slowdown.progress.asked(request, key, self.members[m].params.region.clone(), self.queue.now());

        self.slowdown.channels += 1;
        self.put_values(m, [name], Ack::Checkpoint);
    }

    /// A gateway refuses a write. That is allowed only until it has measured its slow disk.
    pub(super) fn on_write_refused(&mut self, m: usize, request: u64) {
        if self.members[m].flush_us.is_some() && self.queue.now() < BEGINS_AT + MEASURED_WITHIN_US {
            self.slowdown.progress.excuse(request);
        }
    }

    fn write_batch(&mut self) {
        let Some(m) = self.draw_member(|_| true) else { return };
        let size = 1 + self.rng.below(BATCH_MAX);

        self.slowdown.channels += size;
        self.put_values(m, (0..size).map(|n| format!("shelf-{n}/temp")), Ack::Memory);
    }

    /// A client writes a random value to each of these channels.
    pub(super) fn put_values(&mut self, m: usize, names: impl IntoIterator<Item = String>, ack: Ack) {
        let wall = self.members[m].clock.now(self.queue.now()).wall;
        let channels: Vec<Channel> = names.into_iter().map(|name| Channel::new(&name).expect("a good name")).collect();
        let readings = channels.iter().map(|channel| (channel.clone(), Reading::new(self.rng.unit(), wall))).collect();
        self.put(m, channels, readings, ack);
    }

    /// Shows the oracle the newest checkpoint of each region, unless it has seen that one.
    fn note_commits(&mut self) {
        for m in 0..self.members.len() {
            let region = self.members[m].params.region.clone();
            let Some(index) = self.newest_index(&self.group_of(m)) else { continue };
            if self.slowdown.seen.insert(region.clone(), index) != Some(index) {
                self.read_checkpoints(m, 1);
                self.slowdown.progress.committed(&region, index, |key| self.checkpointed.stamps.contains_key(key));
            }
        }
    }

    fn check_progress(&mut self) {
        self.note_commits();

        let global = self.oracles.ledger.newest(&GroupId::Top).and_then(|at| self.oracles.quorums.known(&at.hash));
        let at_top = |region: &RegionId| Some(global?.header().regions.get(region)?.index);

        let answer = self.slowdown.progress.check(self.queue.now(), self.slowdown.limits, at_top);
        let answer = answer.map_err(|why| format!("{why}; {}", self.describe()));
        self.check("progress", answer);
    }
}
