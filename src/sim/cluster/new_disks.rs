//! Shows the [filling oracle](crate::oracles::filling) what is on the disks, and what gateways say of a new one.

use crate::cluster::state::{Cluster, Gateway};
use crate::oracles::filling::Stored;
use crate::oracles::history::times;
use sensorctl_core::history::replicas_among;
use sensorctl_core::interface::effect::Effect;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::keeping::Keep;
use sensorctl_core::interface::view::RegionView;
use sensorctl_series::Kind;
use sensorctl_values::id::NodeId;

/// The rounds of a long scenario that a filling may take.
const FILLING_ROUNDS: u64 = 10;

impl Cluster {
    /// A process starts. The first one of a store begins its filling.
    pub(super) fn note_filling(&mut self, m: usize) {
        let store = &self.members[m].voter;
        if self.keeps_all_readings() && self.members[m].keeps_history && !self.oracles.filling.has_begun(store) {
            let elsewhere = self.stored_elsewhere(m);
            self.oracles.filling.begin(store, elsewhere);
        }
    }

    /// Checks the disk of a gateway that declares its filling over.
    pub(super) fn check_end_of_filling(&mut self, m: usize, effect: &Effect) {
        let is_end = matches!(effect, Effect::Keep { items, .. } if items.contains(&Keep::Filled));
        if !is_end || !self.keeps_all_readings() {
            return;
        }

        let me = &self.members[m].id;
        let ring: Vec<NodeId> = self.neighbours_of(m).chain([m]).map(|other| self.members[other].id.clone()).collect();
        let mut elsewhere = self.stored_elsewhere(m);
        elsewhere.retain(|chain, _| {
            chain == me || replicas_among(ring.iter().cloned(), std::slice::from_ref(chain))[0].contains(me)
        });

        let own = self.on_disk_of(m, true).into_values().flatten().collect();
        let answer = self.oracles.filling.end(&self.members[m].voter, &own, &elsewhere);
        self.check("filling", answer);
    }

    /// Checks that a gateway shows as filling each such store that it knows.
    pub(super) fn check_filling_is_shown(&mut self, m: usize) {
        let Some(node) = &self.members[m].node else { return };
        let hidden = self.oracles.filling.stores().find(|store| {
            let is_known = node.replica().member(&store.node).is_some_and(|info| info.store == store.store);
            is_known && !node.history_lag_of(&store.node).is_some_and(|lag| lag.is_filling)
        });
        if let Some(store) = hidden {
            let why = format!("{} calls the new disk of {} healthy too early", self.members[m].id, store.node);
            self.check("filling", Err(why));
        }
    }

    /// Checks that a gateway does not go on filling although all gateways run and are linked.
    pub(super) fn check_filling_ends(&mut self, m: usize) {
        let member = &self.members[m];
        if !self.oracles.filling.is_filling(&member.voter) {
            return;
        }

        let now = self.queue.now();
        let is_whole = self.members.iter().all(|member| member.node.is_some())
            && self.expelled.is_empty()
            && self.episodes.iter().all(Option::is_none)
            && self.net.blocked().is_empty();
        if !is_whole || !self.has_its_links(m) {
            return self.oracles.filling.on_obstacle(now);
        }

        // In a long scenario, each exchange of messages may take a round.
        let rounds_us = self.plan.scenario.round_us().map_or(0, |round| FILLING_ROUNDS * round);
        let calm_since = self.oracles.history.last_disturbance();
        if self.oracles.filling.is_overdue(now.saturating_sub(rounds_us), calm_since) {
            let lag = member.node.as_ref().and_then(|node| node.history_lag_of(&member.id));
            let why = format!("{} is still filling, although all gateways run and are linked: {lag:?}", member.id);
            self.check("filling", Err(why));
        }
    }

    /// True once a gateway has the links on which it asks for copies: into its region, and its site's uplink.
    /// Convergence demands that they come up.
    fn has_its_links(&self, m: usize) -> bool {
        let Gateway { params, node: Some(node), clock, .. } = &self.members[m] else { return false };
        let is_local = |other: usize| other != m && self.members[other].params.region == params.region;
        let mut peers = self.net.links_of(m).into_iter().filter_map(|link| self.net.peer(m, link));
        if (0..self.members.len()).any(is_local) && !peers.any(is_local) {
            return false;
        }

        let needs_uplink = self.layout.len() > 1 && (params.uplink.metered || params.uplink.filtered);
        let has_uplink = |region: &RegionView| region.id == params.region && region.uplink.is_some();
        !needs_uplink || node.view(clock.now(self.queue.now())).regions.iter().any(has_uplink)
    }

    /// Tells a gateway of the damage that its store has found.
    pub(super) fn report_damage(&mut self, m: usize) {
        for (chain, number, id) in self.members[m].store.history.take_damaged() {
            self.step(m, Event::BlockDamaged { chain, number, id });
        }
    }

    /// The other members of a gateway's region that keep a history.
    fn neighbours_of(&self, m: usize) -> impl Iterator<Item = usize> {
        let region = &self.members[m].params.region;
        let others = (0..self.members.len()).filter(move |other| *other != m && self.members[*other].keeps_history);
        others.filter(move |other| self.members[*other].params.region == *region)
    }

    /// What is on the disks of the other members of a gateway's region, and the hub's copy of its blocks.
    fn stored_elsewhere(&self, m: usize) -> Stored {
        let is_member =
            |other: &usize| self.members[*other].disk.store().cluster.is_some() && !self.expelled.contains(other);
        let mut all = Stored::new();
        for (chain, readings) in self.neighbours_of(m).filter(is_member).flat_map(|other| self.on_disk_of(other, true))
        {
            all.entry(chain).or_default().extend(readings);
        }

        if self.has_copy_at_hub(m) {
            let me = &self.members[m].id;
            let at_hub = (0..self.members.len()).filter(|other| *other != m).filter(is_member);
            let copies = at_hub.filter_map(|other| self.on_disk_of(other, false).remove(me));
            all.entry(me.clone()).or_default().extend(copies.flatten());
        }
        all
    }

    /// The readings in the intact blocks of a gateway's disk, and in the tails of its region if `with_tails`.
    fn on_disk_of(&self, m: usize, with_tails: bool) -> Stored {
        let member = &self.members[m];
        let history = &member.store.history;
        let mut stored = Stored::new();
        for block in history.all_blocks().filter(|block| block.header.kind == Kind::Raw) {
            stored
                .entry(block.header.node)
                .or_default()
                .extend(block.payload.iter().flat_map(|payload| times(payload)));
        }

        if with_tails {
            let [own, _] = history.stored_segments();
            let own = own.into_iter().map(|segment| (member.id.clone(), segment));
            let copies = history.stored_copies().into_iter().map(|(chain, segment)| (chain.node, segment));
            for (node, segment) in own.chain(copies) {
                if self.member_by_name(&node).is_some_and(|origin| self.group_of(origin) == self.group_of(m)) {
                    stored.entry(node).or_default().extend(times(&segment.samples));
                }
            }
        }
        stored
    }
}
