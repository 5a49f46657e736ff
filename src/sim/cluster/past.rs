//! Histories: what gateways store, what a crash or disk loss destroys, and whether everything is replicated in the end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::layout::RegionLayout;
use crate::cluster::state::{Cluster, Gateway};
use crate::oracles::history::{Times, adds_up, times};
use sensorctl_core::interface::effect::Effect;
use sensorctl_core::interface::event::{Ack, Event};
use sensorctl_core::interface::message::{HistoryMessage, Message};
use sensorctl_core::interface::params::{HistoryParams, UplinkKind};
use sensorctl_series::Source;
use sensorctl_values::id::ChainId;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// Every reading must be held by this many gateways in the end: by its own and by two others.
const HOLDERS: usize = 3;

/// History settings that seal a block every few seconds.
pub(super) fn params() -> HistoryParams {
    HistoryParams {
        keep_interval: Duration::from_secs(5),
        tail_bytes_max: 600,
        try_again: Duration::from_secs(2),
        ..HistoryParams::default()
    }
}

impl Cluster {
    /// A disk has persisted this history write and all earlier ones.
    pub(super) fn on_kept(&mut self, m: usize, up_to: u64) {
        if self.members[m].disk.full_until > self.queue.now() {
            self.oracles.history.disturbed(self.members[m].disk.full_until);
            while let Some((seq, _)) = self.members[m].disk.take_history_write(up_to) {
                self.step(m, Event::Kept { seq, outcome: Err("the disk is full".to_owned()) });
            }
        }

        while let Some(seq) = self.keep_next(m, up_to) {
            let Gateway { node, store, .. } = &mut self.members[m];
            if let (Some(node), true) = (node, store.history.needs_rollup()) {
                node.request_rollup();
            }
            self.step(m, Event::Kept { seq, outcome: Ok(()) });
            self.report_damage(m);
        }
    }

    fn keep_next(&mut self, m: usize, up_to: u64) -> Option<u64> {
        let Gateway { disk, store, voter, clock, .. } = &mut self.members[m];
        let (seq, items) = disk.take_history_write(up_to)?;
        self.oracles.history.copied(&voter.chain(), &items);
        let stored_id = |chain: &ChainId, number| Some(store.history.headers(chain, number..=number).pop()?.id());
        let answer = self.oracles.history.persisted(stored_id, &items);
        store.folder.set_time(clock.now(self.queue.now()).wall);
        let answer = answer.and(store.history.keep(&items));
        self.check("history", answer);
        Some(seq)
    }

    /// A gateway's store computes the rollup that is due.
    pub(super) fn on_sum_up(&mut self, m: usize, now: Wall) {
        let Gateway { store, voter, .. } = &self.members[m];
        let sums = store.history.sum_up(now);
        // In a year, samples are deleted, and answers show whether the rollups are right.
        if let (Some(rollup), false) = (&sums, self.plan.scenario.year) {
            let answer = adds_up(&voter.chain(), &store.history.all_blocks().collect::<Vec<_>>(), rollup);
            self.check("history", answer);
        }
        self.step(m, Event::SummedUp { sums });
    }

    /// Whether every reading must stay on some disk. In a year, retention deletes readings.
    pub(super) fn keeps_all_readings(&self) -> bool {
        self.plan.scenario.history && !self.plan.scenario.year
    }

    /// A process has died: a prefix of its unconfirmed history writes still becomes durable.
    pub(super) fn interrupt_history_writes(&mut self, m: usize) {
        let unkept = self.members[m].disk.unkept();
        if unkept > 0 {
            for _ in 0..self.rng.below(unkept + 1) {
                self.keep_next(m, u64::MAX);
            }
            self.members[m].disk.forget_unkept();
        }
    }

    /// A gateway's readings whose payload is stored on no other gateway. Only these can be lost with it.
    pub(super) fn at_risk_with(&self, m: usize) -> Times {
        if !self.keeps_all_readings() {
            return Times::new();
        }

        let others = (0..self.members.len()).filter(|other| *other != m);
        let elsewhere: VecSet<_> = others.flat_map(|other| self.payloads_of(other)).collect();
        let uncopied = self.payloads_of(m).into_iter().filter(|payload| !elsewhere.contains(payload));
        uncopied.flat_map(|payload| times(&payload).collect::<Vec<_>>()).chain(self.unpacked_of(m)).collect()
    }

    pub(super) fn stored_by(&self, m: usize) -> Times {
        self.payloads_of(m).iter().flat_map(|payload| times(payload)).chain(self.unpacked_of(m)).collect()
    }

    /// The packed samples that a gateway has, in its memory or on its disk.
    fn payloads_of(&self, m: usize) -> BTreeSet<Vec<u8>> {
        let member = &self.members[m];
        let history = &member.store.history;
        let tails = member.node.as_ref().and_then(|node| Some(node.history()?.unsealed_data().0));
        let segments = tails.into_iter().chain(history.stored_segments()).flatten();
        segments.map(|segment| segment.samples.clone()).chain(history.sample_payloads()).collect()
    }

    /// The newest readings of a gateway, which are in no payload yet.
    fn unpacked_of(&self, m: usize) -> impl Iterator<Item = (Source, Wall)> {
        let fresh = self.members[m].node.as_ref().and_then(|node| Some(node.history()?.unsealed_data().1));
        fresh
            .into_iter()
            .flatten()
            .flat_map(|(source, samples)| samples.iter().map(|sample| (source.clone(), sample.time)))
    }

    /// Checks what a gateway confirms against its disk.
    pub(super) fn check_confirmation(&mut self, m: usize, effect: &Effect) {
        if let Effect::Send { message, .. } = effect
            && let Message::History(HistoryMessage::HistoryConfirm(confirm)) = message
        {
            let answer = self.oracles.history.confirmed(&self.members[m].voter.chain(), confirm);
            self.check("copies on disk", answer);
        }
    }

    /// A gateway has acknowledged a write at this level.
    pub(super) fn on_acknowledged(&mut self, m: usize, request: u64, ack: Ack) {
        if ack == Ack::History && self.keeps_all_readings() {
            let history = &self.members[m].store.history;
            let [tail, _] = history.stored_segments();
            let payloads = tail.iter().rev().map(|segment| segment.samples.clone()).chain(history.sample_payloads());
            let on_disk = payloads.flat_map(|payload| times(&payload).collect::<Vec<_>>());
            let answer = self.oracles.history.flushed(request, on_disk);
            self.check("history on disk", answer);
        }

        let Some(group) = self.members[m].node.as_ref().and_then(|node| node.group()) else { return };
        self.oracles.history.acknowledged(request, ack, group.voters().iter().count());
    }

    /// A gateway has lost its memory or its disk. `lost` is the readings that were not replicated.
    pub(super) fn check_loss(&mut self, m: usize, mut lost: Times) {
        let now = self.queue.now();
        if self.keeps_all_readings() {
            let all = 0..self.members.len();
            let payloads: VecSet<_> = all.clone().flat_map(|other| self.payloads_of(other)).collect();
            let packed = payloads.iter().flat_map(|payload| times(payload));
            for reading in packed.chain(all.flat_map(|other| self.unpacked_of(other))) {
                if lost.is_empty() {
                    break;
                }
                lost.remove(&reading);
            }

            let answer = self.oracles.history.lost(now, &self.members[m].id, &lost);
            self.check("history", answer);
        }
        self.oracles.history.disturbed(now);
    }

    /// A reading or a chain of which there are too few copies.
    pub(super) fn history_violation(&self) -> Option<(&'static str, String)> {
        if !self.plan.scenario.history {
            return None;
        }

        if let Some(why) = self.stored_twice() {
            return Some(("stored once", why));
        }

        for Gateway { id, node, .. } in &self.members {
            if let Some(lag) = node.as_ref().and_then(|node| node.history_lag_of(id)).filter(|lag| lag.is_filling) {
                return Some(("filling", format!("{id} is still filling: {lag:?}")));
            }
        }

        let oracle = &self.oracles.history;
        let stored: Vec<Times> = (0..self.members.len()).map(|m| self.stored_by(m)).collect();
        let lacking = oracle
            .lacking(&stored, HOLDERS.min(self.region_size_min()))
            .or_else(|| self.uncopied_site_reading(&stored))
            .or_else(|| {
                self.members.iter().zip(&stored).find_map(|(member, stored)| oracle.lacking_at(&member.id, stored))
            })
            .or_else(|| if self.is_hierarchical() { None } else { self.diverging_chain() });
        if let Some(why) = lacking {
            return Some(("history", why));
        }

        Some(("delivered", oracle.undelivered(&self.target.has)?))
    }

    /// A reading that some chain has more often than its sensor reported it.
    pub(super) fn stored_twice(&self) -> Option<String> {
        self.members.iter().find_map(|Gateway { voter, store, .. }| {
            let [tail, _] = store.history.stored_segments();
            self.oracles.history.duplicate(&voter.chain(), &store.history.all_blocks().collect::<Vec<_>>(), &tail)
        })
    }

    fn region_size_min(&self) -> usize {
        if self.is_hierarchical() {
            self.layout.iter().map(RegionLayout::size).min().unwrap_or(0)
        } else {
            self.members.len()
        }
    }

    /// Whether a gateway is the only one of a metered or filtered site, so that the hub keeps its history (M6).
    pub(super) fn has_copy_at_hub(&self, m: usize) -> bool {
        let site = self.layout_of(&self.members[m].params.region);
        site.size() == 1 && site.uplink != UplinkKind::Unmetered
    }

    /// A reading of a site's only gateway that is missing from the hub's copy.
    fn uncopied_site_reading(&self, stored: &[Times]) -> Option<String> {
        let mut sites = (0..self.members.len()).filter(|m| self.has_copy_at_hub(*m)).peekable();
        sites.peek()?;

        let unmetered =
            self.members.iter().zip(stored).filter(|(member, _)| member.params.uplink.kind() == UplinkKind::Unmetered);
        let hub: Times = unmetered.flat_map(|(_, stored)| stored.clone()).collect();
        sites.find_map(|m| {
            Some(format!("the hub lacks {:?} of {}", stored[m].difference(&hub).next()?, self.members[m].id))
        })
    }

    fn diverging_chain(&self) -> Option<String> {
        let mut chains: BTreeMap<&ChainId, Vec<(u64, usize)>> = BTreeMap::new();
        for (m, member) in self.members.iter().enumerate() {
            for (chain, head) in member.node.as_ref().and_then(|node| Some(node.history()?.heads()))? {
                chains.entry(chain).or_default().push((head.number, m));
            }
        }

        chains.into_iter().find_map(|(chain, stored)| {
            let newest = stored.iter().map(|(number, _)| *number).max()?;
            let up_to_date: Vec<usize> =
                stored.iter().filter(|(number, _)| *number == newest).map(|(_, m)| *m).collect();
            let is_home = up_to_date.iter().any(|m| self.members[*m].id == chain.node);
            let is_fine = is_home && up_to_date.len() >= HOLDERS.min(self.members.len());
            (!is_fine).then(|| {
                let all = stored.iter().map(|(number, m)| format!("{} up to {number}", self.members[*m].id));
                format!("the chain of {chain:?} is held by {}", all.collect::<Vec<_>>().join(", "))
            })
        })
    }
}
