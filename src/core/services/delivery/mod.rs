//! Delivery: which gateway sends what to the target of an output, and the delivery progress.
//!
//! The ledger and the history keep what is to be sent, so nothing is buffered while a target is down. Each gateway
//! publishes its progress in an `@output` entry, which is also on its disk. A sender claims its work in that entry, and
//! ends the claim together with its final progress, so the next sender repeats nothing. Requests to targets are left to
//! the driver.
//!
//! Invariant: progress never passes a reading that the target has neither accepted nor refused.

mod table;
mod chains;
mod sites;
mod blocks;
mod batch;
mod queue;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::system::{ChainProgress, OutputProgress, OutputSettings, SenderState};
use crate::node::Node;
use chains::Chains;
use sensorctl_values::id::{ChainId, Channel, Index, NodeId};
use sensorctl_values::time::{Mono, Now, Wall};

pub use batch::Selection;
pub use blocks::{BlockInfo, BlockStore, PendingBlocks, Unavailable};
pub use chains::{ChainTask, unsent};
pub use queue::{ChainQueue, Lane};
pub use sites::{DelayedSite, delayed_sites, idle_claims, missing_sites};
pub use table::{Table, channel, differing_settings};

/// Time between two calls of [`Delivery::plan`] while nothing waits.
pub const PLAN_INTERVAL: Duration = Duration::from_secs(1);
/// A gateway begins this long after its claim, so that a concurrent claim arrives first.
const HANDOVER_DELAY: Duration = Duration::from_secs(2);
/// A gateway waits no longer than this for the claim of another to end.
const CLAIM_TIMEOUT: Duration = Duration::from_secs(40);
/// A gateway that starts receives the progress of the others within this time, or is alone.
const ALONE_AFTER: Duration = Duration::from_secs(10);

/// One gateway's part in the delivery to one target.
#[derive(Debug)]
pub struct Delivery {
    channel: Channel,
    settings: OutputSettings,
    /// The channel of the output's previous address, until its progress has been taken over.
    predecessor: Option<Channel>,
    started: Mono,
    state: SenderState,
    /// Until when the target counts as down.
    down_until: Mono,
    acknowledges: bool,
    /// The entry that was published last, and when.
    published: Option<(OutputProgress, Mono)>,
    /// The last checkpoint that the target has accepted from this gateway.
    taken: Option<Index>,
    /// Delivery progress for the locally stored chains.
    progress: BTreeMap<ChainId, ChainProgress>,
    chains: Chains,
    /// See [`OutputProgress::lacks_after`].
    lacks_after: Option<Index>,
    last_skip: Option<(Wall, String)>,
    /// Since when this gateway claims the estimates.
    estimates_claimed: Option<Mono>,
}

/// What a gateway is to do for a target now.
#[derive(Debug, Default)]
pub struct Plan {
    /// Give these to the node first, by [`Event::Serving`](crate::interface::event::Event::Serving).
    pub publish: Vec<(Channel, OutputProgress)>,
    /// Send the estimates of all checkpoints after this one.
    pub estimates_after: Option<Index>,
    /// Send these readings.
    pub chains: Vec<ChainTask>,
    /// The entries of all gateways for this target.
    pub table: Table,
}

impl Delivery {
    /// Begins the delivery to the target of this [`channel`].
    pub fn new(channel: Channel, settings: OutputSettings, now: Mono) -> Self {
        Self {
            channel,
            settings,
            predecessor: None,
            started: now,
            state: SenderState::Starting,
            down_until: Mono::ZERO,
            acknowledges: false,
            published: None,
            taken: None,
            progress: BTreeMap::new(),
            chains: Chains::default(),
            lacks_after: None,
            last_skip: None,
            estimates_claimed: None,
        }
    }

    /// Continues from the position that an output of the same name had at another address, if there is one. `configured` are
    /// the channels of all outputs of this gateway.
    pub fn follow_name(&mut self, node: &Node, configured: &BTreeSet<Channel>) {
        let own_state = node.serving(&self.channel).map(|stored| stored.state);
        if matches!(own_state, Some(SenderState::Running | SenderState::Stopped)) {
            return;
        }

        let is_same_output = |stored: &OutputProgress| match &stored.settings {
            Some(settings) => settings.name == self.settings.name,
            // An entry without a name is unambiguous if there was only one output before, and there is only one now.
            None => {
                configured.len() == 1 && node.deliveries().filter(|(_, other)| other.settings.is_none()).count() == 1
            }
        };
        let mut unused = node.deliveries().filter(|(channel, _)| !configured.contains(*channel));
        let found = unused.find(|(_, stored)| stored.state != SenderState::Replaced && is_same_output(stored));
        self.predecessor = found.map(|(channel, _)| channel.clone());
    }

    /// Decides what to do now.
    pub fn plan(&mut self, node: &Node, now: Now) -> Plan {
        let Some(table) = self.table(node) else { return Plan::default() };
        if self.state == SenderState::Starting
            && (now.mono.since(self.started) >= ALONE_AFTER || node.view(now).converged.is_some())
        {
            self.state = SenderState::Running;
        }

        let me = &node.params().node;
        let reaches = self.state == SenderState::Running && now.mono >= self.down_until;
        let is_chosen = reaches && table.sender.as_ref() == Some(me);
        self.estimates_claimed = is_chosen.then(|| self.estimates_claimed.unwrap_or(now.mono));
        let is_contested = table.other_senders(me).any(|other| other.claims_estimates);
        let delay = if is_contested { CLAIM_TIMEOUT } else { HANDOVER_DELAY };
        let sends_estimates = self.estimates_claimed.is_some_and(|since| now.mono.since(since) >= delay);

        let mut chains = Vec::new();
        if !self.settings.sensors.is_empty() {
            chains = self.chains.tasks(node, &table, reaches, now.mono);
            // The progress of other senders is stored too: this gateway may start without them.
            let held = node.history().into_iter().flat_map(|history| history.held_chains());
            let known = held.filter_map(|chain| table.readings.get(chain));
            for progress in known.chain(chains.iter().map(|task| &task.progress)) {
                self.on_progress(progress);
            }
        }

        let mut publish = Vec::from_iter(self.entry_if_due(node, &table, reaches, now.mono));
        if self.state == SenderState::Running
            && let Some(channel) = self.predecessor.take()
            && let Some(stored) = node.serving(&channel)
        {
            publish.push((channel, OutputProgress { reaches: false, state: SenderState::Replaced, ..stored.clone() }));
        }

        let estimates_after = if sends_estimates { table.position() } else { None };
        Plan { publish, estimates_after, chains, table }
    }

    /// All that is known of the target; `None` until the node can publish.
    fn table(&mut self, node: &Node) -> Option<Table> {
        let start = node.start()?;
        let mut table = Table::of(node, &self.channel);
        if self.published.as_ref().is_some_and(|(published, _)| published.reaches) {
            table.include_self(node, start);
        }

        if let Some(stored) = node.serving(&self.channel) {
            table.add(stored, node.cluster());
            if self.published.is_none() {
                for progress in &stored.readings {
                    self.on_progress(progress);
                }
            }
        }
        if let Some(channel) = &self.predecessor {
            table.inherit(node, channel);
        }

        table.join(self.progress.values());
        table.taken = table.taken.max(self.taken);
        table.acknowledges |= self.acknowledges;
        // If our clock was ahead when `since` was recorded, later starts have lower stamps.
        table.since = Some(table.since.map_or(start, |since| since.min(start)));
        Some(table)
    }

    fn entry_if_due(
        &mut self,
        node: &Node,
        table: &Table,
        reaches: bool,
        now: Mono,
    ) -> Option<(Channel, OutputProgress)> {
        let committed = node.group().and_then(|group| group.committed()?.index_in(group.id()));
        let output_progress = OutputProgress {
            reaches,
            cluster: node.cluster(),
            began: table.began.or(committed).unwrap_or(Index(0)),
            taken: table.taken,
            readings: self.progress.values().cloned().collect(),
            since: table.since,
            acknowledges: table.acknowledges,
            settings: Some(Box::new(self.settings.clone())),
            state: self.state,
            claims_estimates: self.estimates_claimed.is_some(),
            claims: self.claims(),
            lacks_after: self.lacks_after,
            start: node.start(),
            last_skip: self.last_skip(node).map(Box::new),
        };

        let published = self.published.as_ref();
        let is_due = published.is_none_or(|(published, at)| table::is_due(published, &output_progress, now.since(*at)));
        if !is_due {
            return None;
        }

        self.published = Some((output_progress.clone(), now));
        Some((self.channel.clone(), output_progress))
    }

    /// The gateways whose readings this gateway sends.
    pub fn claims(&self) -> BTreeSet<NodeId> {
        self.chains.claims()
    }

    /// The target has the estimates up to this checkpoint.
    pub fn on_taken(&mut self, index: Index) {
        self.taken = Some(index);
    }

    /// This gateway cannot compute all values that follow this checkpoint, so another is to try.
    pub fn on_lacking(&mut self, after: Index) {
        self.lacks_after = Some(after);
    }

    /// Values were skipped, so the target lacks them.
    pub fn on_skipped(&mut self, at: Wall, why: String) {
        self.last_skip = Some((at, why));
    }

    /// When this gateway last skipped values and why, also before its start.
    pub fn last_skip(&self, node: &Node) -> Option<(Wall, String)> {
        self.last_skip.clone().or_else(|| node.serving(&self.channel)?.last_skip.as_deref().cloned())
    }

    /// Records delivery progress for a chain.
    pub fn on_progress(&mut self, progress: &ChainProgress) {
        self.progress.insert(progress.chain(), progress.clone());
    }

    /// The target accepts nothing from this gateway. Until it is tried again, another gateway sends if it can.
    pub fn on_down(&mut self, until: Mono) {
        self.down_until = until;
    }

    /// The target has acknowledged something.
    pub fn on_acknowledged(&mut self) {
        self.acknowledges = true;
    }

    /// Nothing more is sent. The next plan publishes the final progress.
    pub fn stop(&mut self) {
        self.state = SenderState::Stopped;
    }
}
