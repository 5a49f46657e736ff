//! Adds gateways to the simulation, and starts and ends their processes.

use std::collections::{BTreeMap, BTreeSet};

use crate::clock::NodeClock;
use crate::cluster::state::{Cluster, Gateway, key_of};
use crate::cluster::{alarms, past, week, year};
use crate::disk::Disk;
use crate::fault::Fault;
use crate::history_store::HistoryStore;
use crate::oracles::{Actor, OracleResult};
use crate::queue::SimEvent;
use crate::scenario::Scenario;
use sensorctl_core::data::lateness::Lateness;
use sensorctl_core::data::ledger::document::{Document, PROTOCOL_VERSION};
use sensorctl_core::data::signature::SimulatedSigner;
use sensorctl_core::data::state::entry::{KeyedEntry, Scope};
use sensorctl_core::data::system::Addr;
use sensorctl_core::interface::effect::StopReason;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::hard_state::{HardState, Record};
use sensorctl_core::interface::params::{Params, UplinkKind};
use sensorctl_core::node::Node;
use sensorctl_runtime::history::SIZE_MAX;
use sensorctl_runtime::runner::LiveRules;
use sensorctl_values::id::{Channel, GroupId, NodeId, PersistSeq, RegionId, StoreId, Voter};
use std::sync::Arc;

/// In a cluster with more gateways than this, the merge oracle watches only some of them: all would take too long.
const LARGE: usize = 256;
/// Number of gateways that the merge oracle watches in such a cluster.
const WATCHED_GATEWAYS: usize = 32;
/// In a region with more observers than this, each of them first contacts two random gateways of its region instead of
/// all voters.
const MANY_OBSERVERS: usize = 16;
/// Number of regions listed in the settings of a cluster founded before the run.
const FIRST_REGIONS: usize = 3;
const CLUSTER: &str = "sim";

impl Cluster {
    /// Adds the gateways of the scenario, which start within the first second.
    pub(super) fn populate(&mut self) {
        if self.initial_size() > LARGE {
            self.oracles.merges.limit(WATCHED_GATEWAYS);
        }

        let initial = self.initial_voters();
        for region in self.layout.clone() {
            for id in region.members() {
                let member = self.add_member(id.clone(), &region.id, &initial);
                let start = self.rng.below(1_000_000) as u64;
                self.queue.at(start, SimEvent::Start { member });
            }
        }

        if self.plan.scenario.slow_link_kbit > 0 {
            self.net.limit_bandwidth(self.members.len() - 1, self.plan.scenario.slow_link_kbit);
        }

        self.enroll_all();
        if self.plan.scenario.founded {
            self.found(&initial);
        }
    }

    /// The initial voters of all regions. The settings of a founded cluster name only some of them.
    pub(super) fn initial_voters(&self) -> BTreeMap<RegionId, Vec<NodeId>> {
        let voters = self.plan.scenario.voters;
        self.layout
            .iter()
            .map(|region| (region.id.clone(), region.gateways.iter().take(voters).cloned().collect()))
            .collect()
    }

    /// Writes the cluster's first document to the disks of its voters, and gives each of them a few addresses. The
    /// voters of the first regions know each other, and every other voter knows one of them.
    fn found(&mut self, initial: &BTreeMap<RegionId, Vec<NodeId>>) {
        let voters_of =
            |nodes: &[NodeId]| nodes.iter().map(|node| self.members[self.by_name[node]].voter.clone()).collect();
        let voters = initial.iter().map(|(region, nodes)| (region.clone(), voters_of(nodes))).collect();
        let genesis = Document::genesis(CLUSTER, voters).expect("the names of a scenario differ");

        let first: Vec<&NodeId> = initial.values().take(FIRST_REGIONS).flatten().collect();
        for (region, nodes) in initial {
            for node in nodes {
                let m = self.by_name[node];
                let contact = self.rng.pick(&first).copied();
                let known = if first.contains(&node) { first.clone() } else { nodes.iter().chain(contact).collect() };
                if !self.plan.scenario.week {
                    self.members[m].params.bootstrap = addresses_except(node, known.into_iter());
                }

                let groups =
                    [GroupId::Region(region.clone())].into_iter().chain((initial.len() > 1).then_some(GroupId::Top));
                self.write_genesis(m, &genesis, groups);
            }
        }
    }

    /// Makes the first document of these groups durable on a gateway's disk.
    fn write_genesis(&mut self, m: usize, genesis: &Document, groups: impl Iterator<Item = GroupId>) {
        let hard = groups.map(|group| Record::Hard(group, HardState::new(genesis.hash())));
        let records = [Record::Document(genesis.clone()), Record::Cluster(genesis.hash())].into_iter().chain(hard);
        let Gateway { disk, voter, .. } = &mut self.members[m];
        disk.write(PersistSeq(0), records.collect(), 0, 0);

        let mut answer = Ok(());
        disk.sync(u64::MAX, |store, record| {
            if answer.is_ok() {
                answer = self.oracles.durable(Actor { voter, store }, record);
            }
        });
        self.end_on(answer);
    }

    /// Adds a gateway that does not run yet. Returns its number.
    pub(super) fn add_member(
        &mut self,
        id: NodeId,
        region: &RegionId,
        initial: &BTreeMap<RegionId, Vec<NodeId>>,
    ) -> usize {
        let addr: Addr = format!("{id}:7400").into();
        let number = self.members.len();

        let mut params = self.params(&id, region, &addr, initial);
        if self.plan.scenario.week {
            week::configure(&mut params, number, self.layout[0].size());
        }
        let mut size_max = SIZE_MAX;
        if self.plan.scenario.year {
            year::configure(&mut params);
            size_max = year::size_max(self.plan.seed);
        }
        params.bootstrap = self.bootstrap(initial, &id, &params.region);

        self.by_addr.insert(addr.clone(), number);
        self.by_name.insert(id.clone(), number);
        // New gateways join regions of the scenario only.
        let home = initial.keys().position(|listed| listed == region).expect("a region of the scenario");
        self.net.add(home, self.plan.scenario.distance);

        let store = self.new_store();
        let drift = self.plan.rates[Fault::Drift];
        let skew = self.plan.rates[Fault::Skew];
        let drift_ppm = ((2.0 * self.rng.unit() - 1.0) * drift) as i64;
        let skew_ms = ((2.0 * self.rng.unit() - 1.0) * skew * 1000.0) as i64;
        self.injected[Fault::Drift] += u64::from(drift_ppm != 0);
        self.injected[Fault::Skew] += u64::from(skew_ms != 0);

        let channels = (0..self.plan.scenario.load.channels).map(channel_id).collect();
        let voter = Voter { node: id.clone(), store };
        self.members.push(Gateway {
            store: HistoryStore::new(&voter.chain(), size_max),
            keeps_history: self.plan.scenario.history,
            voter,
            key: key_of(store),
            id,
            addr,
            params,
            clock: NodeClock::new(drift_ppm, skew_ms),
            disk: Disk::new(store),
            disk_us: 150 + self.rng.below(3_000) as u64,
            flush_us: None,
            incarnation: 0,
            node: None,
            paused_until: 0,
            wake_at: u64::MAX,
            spins: (0, 0),
            lateness: Lateness::default(),
            next_link: 0,
            dials_fail_until: 0,
            lingers_until: 0,
            babbles_until: 0,
            channels,
            died: 0,
            born: 0,
            unseen: BTreeSet::new(),
        });
        number
    }

    fn params(&self, id: &NodeId, region: &RegionId, addr: &Addr, initial: &BTreeMap<RegionId, Vec<NodeId>>) -> Params {
        let ms = std::time::Duration::from_millis;
        let scenario = &self.plan.scenario;
        let Scenario { timing, top, .. } = scenario;

        let mut params = Params::new(CLUSTER, id.clone(), region.clone(), addr.clone());
        params.software = crate::SOFTWARE.to_owned();
        let listed = initial.iter().take(if scenario.founded { FIRST_REGIONS } else { usize::MAX });
        params.initial_voters = listed.map(|(region, nodes)| (region.clone(), nodes.clone())).collect();
        let uplink = self.layout_of(region).uplink;
        params.uplink.metered = uplink == UplinkKind::Metered;
        params.uplink.filtered = uplink == UplinkKind::Filtered;
        params.uplink.idle_factor = top.idle_factor;
        // A filtered uplink is for a site that sends its readings to the hub.
        params.scope = if params.uplink.filtered { Scope::Global } else { scenario.scope };
        params.gossip.redial_max = ms(2_000);

        params.consensus.heartbeat_interval = ms(timing.heartbeat_ms);
        params.consensus.election_timeout = ms(timing.election_timeout_ms);
        params.consensus.checkpoint_interval = ms(timing.checkpoint_ms);
        params.consensus.voter_replace_after = ms(timing.voter_replace_after_ms);
        params.consensus.voters_max = timing.voters_max;
        params.consensus.bodies_kept = timing.bodies_kept;
        params.top.heartbeat_interval = ms(top.heartbeat_ms);
        params.top.election_timeout = ms(top.election_timeout_ms);
        params.top.checkpoint_interval = ms(top.checkpoint_ms);

        // Uplink traffic and the time for a commit are measured with one block per hour, as in production.
        let is_measured = scenario.expect.uplink_mb_per_day_max.is_some() || scenario.slowdown.is_some();
        if scenario.history && !is_measured {
            params.history = past::params();
        }
        if scenario.alarms {
            params.alarms = alarms::params(id);
        }
        params
    }

    /// Addresses that a gateway contacts first. Voters contact all other voters, which must meet to found the cluster.
    /// Where there are many observers, each contacts two gateways of its region instead.
    fn bootstrap(&mut self, initial: &BTreeMap<RegionId, Vec<NodeId>>, own: &NodeId, home: &RegionId) -> Vec<Addr> {
        // A fleet's gateways know the hub, whose gateways have made their tokens.
        if self.plan.scenario.week {
            return addresses_except(own, initial.values().take(1).flatten());
        }

        let votes = initial[home].contains(own);
        let has_many_observers = self.plan.scenario.observers > MANY_OBSERVERS;
        if !votes && has_many_observers {
            let in_region: Vec<&Gateway> = self.members.iter().filter(|member| member.params.region == *home).collect();
            return (0..2).map(|_| in_region[self.rng.below(in_region.len())].addr.clone()).collect();
        }

        if self.plan.scenario.founded {
            return addresses_except(own, initial[home].iter());
        }
        addresses_except(own, initial.values().flatten())
    }

    /// Restarts unjoined gateways with a valid bootstrap address, as an operator would, if all of theirs are stale.
    /// They could never join otherwise.
    pub(super) fn redirect_strangers(&mut self) {
        let good = self.members[0].addr.clone();
        for m in 0..self.members.len() {
            let member = &self.members[m];
            let known = &member.params.bootstrap;
            let is_stranded = !known.is_empty() && !known.iter().any(|addr| self.by_addr.contains_key(addr));
            if member.disk.store().cluster.is_none() && is_stranded {
                self.crash(m, true);
                self.members[m].params.bootstrap = vec![good.clone()];
            }
        }
    }

    /// Draws the identity of a new store.
    pub(super) fn new_store(&mut self) -> StoreId {
        StoreId((u128::from(self.rng.bits()) << 64) | u128::from(self.rng.bits()))
    }

    /// Starts the process of a gateway with what its disk holds, unless it runs already.
    pub(super) fn start(&mut self, m: usize) {
        if self.members[m].node.is_some() {
            return;
        }
        if self.members[m].disk.is_damaged() {
            // A checksum shows that the store is damaged. The gateway starts with a new one, under a new identity
            // (C11).
            self.lose_disk(m);
        }
        if self.must_join(m) {
            return;
        }

        let origin = self.rng.below_u64(1 << 40);
        let seed = self.rng.bits();
        let at = self.queue.now();
        self.excuse_short_death(m);
        self.oracles.spread.began(&self.members[m].id);

        let member = &mut self.members[m];
        member.clock.reboot(at, origin);
        member.incarnation += 1;
        self.oracles.turns.back(m);
        member.born = at;
        if self.plan.scenario.upgrade && member.incarnation > 1 {
            member.params.versions.1 = PROTOCOL_VERSION + 1;
        }
        if [Fault::Skew, Fault::ClockJump, Fault::ClockMad].iter().any(|fault| self.plan.rates[*fault] > 0.0) {
            self.oracles.ledger.skew_max = Some(member.params.clock_skew_max);
        }
        member.params.key = self.plan.scenario.closed.then_some(member.key);
        member.wake_at = u64::MAX;
        member.lateness = Lateness::default();
        member.paused_until = 0;

        let (identity, mut recovered) = member.disk.recover();
        recovered.history = member.keeps_history.then(|| member.store.reopen(&member.voter.chain()));
        let acknowledged = self.oracles.acks.recovered(&member.id, member.disk.store());
        let now = member.clock.now(at);
        let agreed: Vec<KeyedEntry> =
            recovered.bodies.iter().filter_map(|body| body.entries().ok()).flatten().collect();
        let node = member.node.insert(Node::recover(member.params.clone(), identity, recovered, seed, now));
        if let Some(key) = member.params.key {
            node.set_signer(Arc::new(SimulatedSigner(key)));
        }
        if self.plan.scenario.year {
            member.store.history.follow(LiveRules::new(node.fusion_rules().clone()), member.params.region.clone());
        }

        self.oracles.history.disturbed(at);
        self.oracles.merges.reborn(m);
        let restored = self.restored(m, agreed);
        self.oracles.hierarchy.reborn(&self.members[m].voter);
        self.trace.remark(at, self.members[m].id.as_str(), format_args!("starts"));
        self.check("acknowledged", acknowledged);
        self.check("merge", restored);

        self.note_start(m);
        self.note_filling(m);
        if self.members[m].keeps_history && !self.plan.scenario.year {
            self.start_delivery(m);
        }
        self.step(m, Event::Wake);
        self.report_hours(m);
        self.report_damage(m);
    }

    /// Tells the merge oracle which entries of other gateways the new process has taken from the checkpoints on its
    /// disk. The process emits no [`Effect::Changed`](sensorctl_core::interface::effect::Effect::Changed) for them.
    fn restored(&mut self, m: usize, agreed: Vec<KeyedEntry>) -> OracleResult {
        let Gateway { node: Some(node), id, .. } = &self.members[m] else { return Ok(()) };
        for (key, entry) in agreed.into_iter().map(KeyedEntry::into_parts).filter(|(key, _)| key.origin != *id) {
            if node.replica().get(&key) == Some(&entry) {
                self.oracles.merges.changed(m, &key, &entry)?;
            }
        }
        Ok(())
    }

    /// Kills a gateway's process. A random prefix of its unconfirmed writes survives. With `fin` the host closes the
    /// connections; otherwise peers just get no response.
    pub(super) fn crash(&mut self, m: usize, fin: bool) {
        if self.members[m].node.is_none() {
            return;
        }

        self.note_change();
        let at_risk = self.at_risk_with(m);
        self.members[m].node = None;
        let at = self.queue.now();
        self.trace.remark(at, self.members[m].id.as_str(), format_args!("dies"));

        let keep = self.rng.below(self.members[m].disk.unsynced() + 1);
        let Gateway { disk, voter, .. } = &mut self.members[m];
        let oracles = &mut self.oracles;
        let mut answer = Ok(());
        disk.crash(keep, |store, record| {
            if answer.is_ok() {
                answer = oracles.durable(Actor { voter, store }, record);
            }
        });

        self.members[m].wake_at = u64::MAX;
        self.members[m].died = at;
        self.members[m].lingers_until = if fin { self.draw_linger() } else { at };
        self.expect_death_seen(m);
        self.net.process_died(&mut self.queue, m, fin);
        self.end_on(answer);
        self.interrupt_history_writes(m);
        self.check_loss(m, at_risk);
    }

    pub(super) fn on_stop(&mut self, m: usize, why: StopReason) {
        match why {
            StopReason::Left => {
                self.crash(m, true);
                self.on_left(m);
            }
            StopReason::Clone(why) => {
                let stopped = Err(format!("{} stops itself: {why}", self.members[m].id));
                self.check("stopped", stopped);
            }
        }
    }
}

/// The addresses of these gateways, without that of `own`.
fn addresses_except<'a>(own: &NodeId, nodes: impl Iterator<Item = &'a NodeId>) -> Vec<Addr> {
    nodes.filter(|node| *node != own).map(|node| format!("{node}:7400").into()).collect()
}

fn channel_id(n: usize) -> Channel {
    Channel::new(&format!("c{n}")).expect("simulated names are valid")
}
