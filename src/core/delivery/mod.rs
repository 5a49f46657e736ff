//! Delivery: which gateway sends what to the target of an output, and how far the target has got.
//!
//! The ledger and the history keep what is to be sent, so nothing is put aside while a target is down. Each gateway
//! publishes its progress in an `@output` entry, which is also on its disk, and the next sender goes on from there. Speaking
//! to targets is left to the driver.
//!
//! Invariant: progress never passes a piece that the target has neither taken nor refused.

mod chains;
mod table;

use std::collections::BTreeMap;
use std::time::Duration;

use crate::id::{Channel, Index, Voter};
use crate::node::Node;
use crate::system::{ChainProgress, Serving};
use crate::time::{Mono, Now};

pub use chains::{BlockGroup, ChainTask, unsent};
pub use table::{Table, channel};

/// Time between two calls of [`Delivery::plan`].
pub const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// Whoever is to send estimates begins after this time: the one before may still be sending.
const HANDOVER_DELAY: Duration = Duration::from_secs(2);
/// A gateway that starts hears within this time what the others have sent, or is alone.
const ALONE_AFTER: Duration = Duration::from_secs(10);

/// One gateway's part in the delivery to one target.
#[derive(Debug)]
pub struct Delivery {
    channel: Channel,
    has_readings: bool,
    started: Mono,
    /// Whether the other gateways' progress has arrived.
    is_heard: bool,
    /// Until when the target counts as down.
    down_until: Mono,
    acknowledges: bool,
    /// The progress that was published last, and when.
    published: Option<(Serving, Mono)>,
    /// The last checkpoint that the target has taken from this gateway.
    taken: Option<Index>,
    /// How far the target has the chains that this gateway has sent.
    passed: BTreeMap<Voter, ChainProgress>,
    /// Since when this gateway is to send the estimates.
    chosen: Option<Mono>,
}

/// What a gateway is to do for a target now.
#[derive(Debug, Default)]
pub struct Plan {
    /// Give this to the node first, by [`Event::Serving`](crate::event::Event::Serving).
    pub publish: Option<Serving>,
    /// Send the estimates of all checkpoints after this one.
    pub estimates_after: Option<Index>,
    /// Send these readings.
    pub chains: Vec<ChainTask>,
    /// What all gateways say of the target.
    pub table: Table,
}

impl Delivery {
    /// Begins the delivery to the target of this [`channel`]: of estimates, and with `has_readings` of readings too.
    pub fn new(channel: Channel, has_readings: bool, now: Mono) -> Self {
        Self {
            channel,
            has_readings,
            started: now,
            is_heard: false,
            down_until: Mono::ZERO,
            acknowledges: false,
            published: None,
            taken: None,
            passed: BTreeMap::new(),
            chosen: None,
        }
    }

    /// Decides what to do now.
    pub fn plan(&mut self, node: &Node, now: Now) -> Plan {
        let Some(start) = node.start() else { return Plan::default() };
        let mut table = Table::of(node, &self.channel);
        if self.published.as_ref().is_some_and(|(told, _)| told.reaches) {
            table.count_on(node, &self.channel, start);
        }
        if let Some(stored) = node.serving(&self.channel) {
            table.add(stored, node.cluster());
            if self.published.is_none() {
                self.passed = stored.readings.iter().map(|passed| (passed.chain(), passed.clone())).collect();
            }
        }
        table.join(self.passed.values().cloned());
        table.taken = table.taken.max(self.taken);
        table.acknowledges |= self.acknowledges;
        // If our clock was ahead then, later starts have lower stamps.
        table.since = Some(table.since.map_or(start, |since| since.min(start)));
        self.is_heard |= now.mono.since(self.started) >= ALONE_AFTER || node.view(now).converged.is_some();
        let reaches = self.is_heard && now.mono >= self.down_until;
        let is_chosen = reaches && table.sender.as_ref() == Some(&node.params().node);
        self.chosen = is_chosen.then(|| self.chosen.unwrap_or(now.mono));
        let chains = if reaches && self.has_readings { chains::tasks(node, &table) } else { Vec::new() };
        // Where a chain begins is where the next plan goes on.
        chains.iter().for_each(|task| self.on_passed(&task.passed));
        let has_begun = self.chosen.is_some_and(|since| now.mono.since(since) >= HANDOVER_DELAY);
        let publish = self.news(node, &table, reaches, now.mono);
        Plan { publish, estimates_after: table.position().filter(|_| has_begun), chains, table }
    }

    /// What has changed for the other gateways, and now and then all again, since entries expire.
    fn news(&mut self, node: &Node, table: &Table, reaches: bool, now: Mono) -> Option<Serving> {
        let group = node.group().and_then(|group| group.committed()?.index_in(group.id()));
        let serving = Serving {
            reaches,
            cluster: node.cluster(),
            began: table.began.or(group).unwrap_or(Index(0)),
            taken: table.taken,
            readings: self.passed.values().cloned().collect(),
            since: table.since,
            acknowledges: table.acknowledges,
        };
        let sends = self.chosen.is_some();
        let is_due = |(told, at): &(Serving, Mono)| table::is_due(told, &serving, sends, now.since(*at));
        if !self.published.as_ref().is_none_or(is_due) {
            return None;
        }
        self.published = Some((serving.clone(), now));
        Some(serving)
    }

    /// The target has the estimates up to this checkpoint.
    pub fn on_taken(&mut self, index: Index) {
        self.taken = Some(index);
    }

    /// The target has a chain up to here.
    pub fn on_passed(&mut self, passed: &ChainProgress) {
        self.passed.insert(passed.chain(), passed.clone());
    }

    /// The target takes nothing from this gateway. Until it is tried again, another gateway sends if it can.
    pub fn on_down(&mut self, until: Mono) {
        self.down_until = until;
    }

    /// The target has acknowledged something.
    pub fn on_acknowledged(&mut self) {
        self.acknowledges = true;
    }
}
