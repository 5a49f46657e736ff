//! Decides whether a change of voters would take a majority away, or lacks one that it needs.
//!
//! Judges by the status of the asked gateway. A death takes seconds to show there, so the voters that matter are also
//! asked. One that is suspect or does not answer counts for the majority that exists, and not for the one that remains.

use std::time::Duration;

use crate::client::Client;
use crate::error::CliError;
use crate::poll::until;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::{ClusterMode, GatewayState};
use sensorctl_api::model::{NodeStatus, RegionStatus, Status};
use sensorctl_api::text::first_few;

/// How long `--force` waits for what a command without it would insist on.
pub(super) const FORCE_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a voter may take to show that it runs.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a gateway may stay suspect.
const SETTLED_TIMEOUT: Duration = Duration::from_secs(90);
/// Maximum names in a message.
const NAMES_MAX: usize = 8;

/// What a command is about to do.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change<'a> {
    RemoveGateway(&'a NodeStatus),
    /// This region loses its vote, or is removed.
    TakeVote(&'a str),
    /// This region gets a vote.
    GiveVote(&'a str),
}

/// Why a change is refused. Nothing has been changed.
#[derive(Debug)]
pub(super) enum Refusal {
    /// A region or the top level has a majority now, and would lose it.
    TakesMajority(CliError),
    /// The change needs a majority that is missing.
    LacksMajority(CliError),
}

impl From<Refusal> for CliError {
    fn from(refusal: Refusal) -> Self {
        let (Refusal::TakesMajority(error) | Refusal::LacksMajority(error)) = refusal;
        Self { message: format!("{}; nothing was changed", error.message), ..error }
    }
}

/// Refuses a change that would take a majority, or cannot be made now. `client` has fetched `status`.
pub(super) async fn check(client: &Client, status: &Status, change: Change<'_>) -> Result<(), Refusal> {
    let is_asked =
        |node: &NodeStatus| node.is_alive() && node.id != status.answered_by && depends_on(status, change, node);
    let silent = client.ask_each(status, is_asked, &endpoints::NODE, ANSWER_TIMEOUT).await.silent;
    Count { status, silent: &silent }.decide(change)
}

/// A status in which this gateway is not suspect. Nothing is checked for a dead one, so it must be known to be dead.
pub(super) async fn settled_status(client: &Client, id: &str) -> Result<Status, CliError> {
    let attempt = async || match client.get(&endpoints::STATUS, SETTLED_TIMEOUT).await {
        Ok(status) if status.nodes.iter().any(|node| node.id == id && is_suspect(node)) => None,
        outcome => Some(outcome),
    };
    until(SETTLED_TIMEOUT, attempt).await.unwrap_or_else(|| {
        Err(CliError::unreachable(format!("cannot tell whether {id} is running; nothing was changed"))
            .hint(format!("run the command on another gateway; --force removes {id} regardless")))
    })
}

fn is_suspect(node: &NodeStatus) -> bool {
    node.liveness == GatewayState::Suspect
}

/// Whether the outcome of a change can depend on this gateway.
fn depends_on(status: &Status, change: Change<'_>, node: &NodeStatus) -> bool {
    let votes_at_top = node.voter && voting_regions(status).any(|region| region.id == node.region);
    match change {
        Change::RemoveGateway(removed) if !removed.voter || !removed.is_alive() || removed.id == node.id => false,
        Change::RemoveGateway(removed) => region_named(status, &removed.region).is_some_and(|region| {
            let is_last_voter = region.voters == 1;
            let needs_top = !region.non_voting || is_last_voter;
            (node.region == region.id && (node.voter || is_last_voter)) || (needs_top && votes_at_top)
        }),
        Change::TakeVote(region) => votes_at_top && voting_regions(status).any(|voting| voting.id == region),
        Change::GiveVote(region) => votes_at_top || (node.voter && node.region == region),
    }
}

pub(super) fn region_named<'a>(status: &'a Status, name: &str) -> Option<&'a RegionStatus> {
    status.regions.iter().find(|region| region.id == name)
}

/// The regions that vote at the top level. A flat cluster has none.
pub(super) fn voting_regions(status: &Status) -> impl Iterator<Item = &RegionStatus> {
    status.regions.iter().filter(|region| status.mode == ClusterMode::Hierarchical && !region.non_voting)
}

/// Whether more than half of a region's voters are alive.
pub(super) fn has_majority(region: &RegionStatus) -> bool {
    is_majority(region.voters_alive, region.voters)
}

/// Whether more than half of the voting regions `count`. A flat cluster has no top level that could lack that.
pub(super) fn is_top_majority(status: &Status, count: impl Fn(&RegionStatus) -> bool) -> bool {
    let all = voting_regions(status).count() as u64;
    all == 0 || is_majority(voting_regions(status).filter(|region| count(region)).count() as u64, all)
}

pub(super) fn is_majority(part: u64, all: u64) -> bool {
    2 * part > all
}

/// The voters of a region that are not alive, for a message. `None` if there are none.
pub(super) fn voters_off(status: &Status, region: &str) -> Option<String> {
    let count = Count { status, silent: &[] };
    let off = count.off(|node| node.voter && node.region == region);
    (!off.is_empty()).then(|| are_off("voter", &off))
}

/// "voter a is off", or "voters a, b are off".
pub(super) fn are_off(noun: &str, nodes: &[&NodeStatus]) -> String {
    match nodes {
        // Such a voter is in the status under another store, or not at all.
        [] => format!("a {noun} was removed or has lost its disk"),
        [only] => format!("{noun} {} is off", only.id),
        _ => format!("{noun}s {} are off", names(nodes)),
    }
}

pub(super) fn names(nodes: &[&NodeStatus]) -> String {
    first_few(nodes.iter().map(|node| &node.id), NAMES_MAX)
}

/// A status, and the gateways that are alive by it but have not answered.
struct Count<'a> {
    status: &'a Status,
    silent: &'a [String],
}

impl<'a> Count<'a> {
    fn decide(&self, change: Change<'_>) -> Result<(), Refusal> {
        match change {
            Change::RemoveGateway(node) => self.remove_gateway(node),
            Change::TakeVote(region) => self.take_vote(region),
            Change::GiveVote(region) => self.give_vote(region),
        }
    }

    fn remove_gateway(&self, node: &NodeStatus) -> Result<(), Refusal> {
        let id = &node.id;
        let Some(region) = region_named(self.status, &node.region) else { return Ok(()) };
        // No majority rests on a gateway that is off, or has no vote.
        if !node.voter || !node.is_alive() {
            return Ok(());
        }

        let force = format!("--force removes {id} regardless");
        if region.voters == 1 {
            return self.remove_last_voter(node, region, &force);
        }

        let off = self.off(|other| other.voter && other.region == region.id);
        let way_out = format!("{}; {force}", start_or_remove(&off));
        if !self.may_have_majority(region) {
            let why =
                format!("region {} has no majority to drop the vote of {id}: {}", region.id, are_off("voter", &off));
            return Err(Refusal::LacksMajority(CliError::failed(why).hint(format!("{}; {force}", start(&off)))));
        }
        if !is_majority(self.answering(region).saturating_sub(1), region.voters - 1) {
            let why = format!("without {id}, region {} would have no majority: {}", region.id, are_off("voter", &off));
            return Err(Refusal::TakesMajority(CliError::failed(why).hint(way_out)));
        }

        if region.non_voting {
            return Ok(());
        }
        self.require_top(&format!("drop the vote of {id}"), Some(&force))
    }

    /// A region cannot drop its last voter. At a site without a vote, the top level appoints another gateway (H17).
    fn remove_last_voter(&self, node: &NodeStatus, region: &RegionStatus, force: &str) -> Result<(), Refusal> {
        let id = &node.id;
        let name = &region.id;
        if !region.non_voting {
            let mut why = format!("{id} is the only voter left in region {name}, which would have no majority");
            let off = self.off_at_top();
            if !off.is_empty() {
                why = format!("{why}, and {}", are_off("voter", &off));
            }

            let way_out = if voting_regions(self.status).count() > 1 {
                format!("first run `sensorctl regions vote {name} off`, or `sensorctl cluster remove-region {name}`")
            } else {
                "add gateways until three of them vote".to_owned()
            };
            return Err(Refusal::TakesMajority(CliError::failed(why).hint(format!("{way_out}; {force}"))));
        }

        let is_other = |other: &NodeStatus| other.region == *name && other.id != *id;
        let silent = self.status.nodes.iter().filter(|other| is_other(other) && self.silent.contains(&other.id));
        if region.observers_alive > silent.count() as u64 {
            return self.require_top(&format!("give region {name} a voter in place of {id}"), Some(force));
        }

        // A site without other gateways needs no majority any more.
        let off = self.off(is_other);
        if off.is_empty() {
            return Ok(());
        }
        let why = format!("without {id}, region {name} would have no majority: {}", are_off("gateway", &off));
        Err(Refusal::TakesMajority(CliError::failed(why).hint(format!("{}; {force}", start(&off)))))
    }

    fn take_vote(&self, name: &str) -> Result<(), Refusal> {
        let others: Vec<&RegionStatus> = voting_regions(self.status).filter(|region| region.id != name).collect();
        let has_vote = voting_regions(self.status).any(|region| region.id == name);
        // The gateways themselves refuse to give up the last vote.
        if !has_vote || others.is_empty() {
            return Ok(());
        }

        let lost: Vec<&RegionStatus> = others.iter().copied().filter(|region| !self.is_working(region)).collect();
        let has_majority_now = is_top_majority(self.status, |region| self.may_have_majority(region));
        let keeps_majority = is_majority((others.len() - lost.len()) as u64, others.len() as u64);
        if let Some(first) = lost.first()
            && has_majority_now
            && !keeps_majority
        {
            let off = self.off(|node| node.voter && lost.iter().any(|region| region.id == node.region));
            let why =
                format!("without region {name}, the top level would have no majority: {}", are_off("voter", &off));
            let way_out = format!("{}, or first run `sensorctl regions vote {} off`", start(&off), first.id);
            return Err(Refusal::TakesMajority(CliError::failed(why).hint(way_out)));
        }

        self.require_top(&format!("take the vote of region {name}"), None)
    }

    fn give_vote(&self, name: &str) -> Result<(), Refusal> {
        let Some(region) = region_named(self.status, name) else { return Ok(()) };
        // The gateways themselves refuse a vote for a closed or metered region.
        let is_metered = region.uplink.as_ref().is_some_and(|uplink| !uplink.filtered);
        if !region.non_voting || region.closed || is_metered {
            return Ok(());
        }

        if !self.is_working(region) {
            let off = self.off(|node| node.voter && node.region == name);
            let why = format!("region {name} needs its majority to get a vote: {}", are_off("voter", &off));
            return Err(Refusal::LacksMajority(CliError::failed(why).hint(start(&off))));
        }
        self.require_top(&format!("give region {name} a vote"), None)
    }

    /// Refuses unless the top level can commit. `purpose` is what it would have to do.
    fn require_top(&self, purpose: &str, alternative: Option<&str>) -> Result<(), Refusal> {
        if is_top_majority(self.status, |region| self.is_working(region)) {
            return Ok(());
        }

        let off = self.off_at_top();
        let why = format!("the top level has no majority to {purpose}: {}", are_off("voter", &off));
        let way_out = match alternative {
            Some(alternative) => format!("{}; {alternative}", start(&off)),
            None => start(&off),
        };
        Err(Refusal::LacksMajority(CliError::failed(why).hint(way_out)))
    }

    /// The number of a region's voters that are known to run.
    fn answering(&self, region: &RegionStatus) -> u64 {
        let silent = self.voters_of(region).filter(|node| self.silent.contains(&node.id));
        region.voters_alive.saturating_sub(silent.count() as u64)
    }

    /// Whether a majority of a region's voters is known to run.
    fn is_working(&self, region: &RegionStatus) -> bool {
        is_majority(self.answering(region), region.voters)
    }

    /// Whether a region has a majority if all its doubtful voters run.
    fn may_have_majority(&self, region: &RegionStatus) -> bool {
        let suspects = self.voters_of(region).filter(|node| is_suspect(node));
        is_majority(region.voters_alive + suspects.count() as u64, region.voters)
    }

    fn voters_of(&self, region: &RegionStatus) -> impl Iterator<Item = &NodeStatus> {
        self.status.nodes.iter().filter(|node| node.voter && node.region == region.id)
    }

    /// Those of the `wanted` gateways that are not known to run.
    fn off(&self, wanted: impl Fn(&NodeStatus) -> bool) -> Vec<&'a NodeStatus> {
        let is_off = |node: &NodeStatus| !node.is_alive() || self.silent.contains(&node.id);
        self.status.nodes.iter().filter(|node| wanted(node) && is_off(node)).collect()
    }

    /// The voters that are off in those voting regions that lack their majority.
    fn off_at_top(&self) -> Vec<&'a NodeStatus> {
        let lost: Vec<&RegionStatus> = voting_regions(self.status).filter(|region| !self.is_working(region)).collect();
        self.off(|node| node.voter && lost.iter().any(|region| region.id == node.region))
    }
}

/// The advice to bring these gateways back.
fn start(off: &[&NodeStatus]) -> String {
    if off.is_empty() {
        return "`sensorctl status` says what to do first".to_owned();
    }
    format!("start {}", names(off))
}

/// The same for a region that still has its majority, and so can drop a lost voter.
fn start_or_remove(off: &[&NodeStatus]) -> String {
    match off.first() {
        Some(first) => format!("{}, or if it is lost, first run `sensorctl remove {}`", start(off), first.id),
        None => start(off),
    }
}

#[cfg(test)]
pub(super) mod tests;
