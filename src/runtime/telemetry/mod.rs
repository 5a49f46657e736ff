//! The only module that turns the core's notices into logs and counters.

pub mod alarms;
mod logs;
pub mod fusion;
mod gauges;
pub mod health;
pub mod messages;
mod metrics;
pub mod readings;
mod repeats;
mod traffic;

pub use logs::{LogFormat, init};
pub use metrics::Metrics;

use tracing::{debug, error, info, trace, warn};

use sensorctl_core::data::state::entry::EntryRefusal;
use sensorctl_core::interface::notice::{Notice, StepDown};

/// Writes a notice to the log at its level (see the table in `docs/developers/architecture.md`) and counts it.
pub(crate) fn log_notice(notice: &Notice, metrics: &Metrics) {
    metrics.count_notice(notice);
    match notice {
        Notice::Joined { cluster, founded: true } => info!(cluster = %cluster.short(), "founded the cluster"),
        Notice::Joined { cluster, founded: false } => info!(cluster = %cluster.short(), "joined the cluster"),
        Notice::LetGo { ours, theirs } => {
            warn!(ours = %ours.short(), theirs = %theirs.short(), "left the cluster that only this node had founded");
        }
        Notice::PeerUp { peer, addr, .. } => info!(%peer, %addr, "peer connected"),
        Notice::PeerDown { peer, .. } => info!(%peer, "peer disconnected"),
        Notice::PeerRefused { why, .. } => warn!(%why, "refused a peer"),
        Notice::RefusedByPeer { why, .. } => warn!(%why, "refused by a peer"),
        Notice::Rejected { link, why } => warn!(%link, %why, "rejected a message"),
        Notice::EntryRefused { from, key, why } => refused_entry(from, key, why),
        Notice::ClockOff { offset_ms } => {
            warn!(offset_ms, "wall clock differs too much from the neighbours' median and is not used; correct it");
        }
        Notice::ClockBack => info!("wall clock agrees with the neighbours again"),
        Notice::ClockReset => warn!("clock restarted because its watermark was too far in the future"),
        Notice::TailRestored { stamps } => {
            info!(readings = stamps.len(), "no neighbour answers; the latest readings are restored from the history")
        }
        Notice::FutureDropped { entries } => {
            warn!(entries, "the wall clock had been ahead: entries from what is now the future were dropped")
        }
        Notice::RevokedDropped { origin } => info!(peer = %origin, "dropped entries without a valid signature"),
        Notice::Suspected { node, why } => info!(peer = %node, why = ?why, "suspected"),
        Notice::Died { node } => warn!(peer = %node, "dead"),
        Notice::Left { node } => info!(peer = %node, "left"),
        Notice::Alive { node } => info!(peer = %node, "alive"),
        Notice::Campaign { group, term, leader, silent_for, pre } => {
            let silent_ms = silent_for.as_millis() as u64;
            let leader = leader.as_ref().map(tracing::field::display);
            info!(%group, term = term.get(), leader, silent_ms, pre, "campaigns");
        }
        Notice::Voted { group, term, candidate } => {
            info!(%group, term = term.get(), candidate = %candidate.node, "voted");
        }
        Notice::VoteRefused { group, term, candidate, reason } => {
            debug!(%group, term = term.get(), %candidate, ?reason, "refused a vote");
        }
        Notice::BecameLeader { group, term } => info!(%group, term = term.get(), "became leader"),
        Notice::BecameFollower { group, term, leader } => {
            let leader = leader.as_ref().map(tracing::field::display);
            info!(%group, term = term.get(), leader, "became follower");
        }
        Notice::SteppedDown { group, term, why } => match why {
            StepDown::NoQuorum | StepDown::SlowDisk | StepDown::Forked => {
                warn!(%group, term = term.get(), ?why, "stepped down")
            }
            StepDown::HigherTerm | StepDown::Removed | StepDown::Leaving | StepDown::LostRegion => {
                info!(%group, term = term.get(), ?why, "stepped down");
            }
        },
        Notice::Proposed { group, term, position } => {
            debug!(%group, term = term.get(), index = position.index.get(), hash = %position.hash.short(), "proposed");
        }
        Notice::Accepted { group, term, position } => {
            debug!(%group, term = term.get(), index = position.index.get(), hash = %position.hash.short(), "accepted");
        }
        Notice::Committed { group, term, position } => {
            info!(%group, term = term.get(), index = position.index.get(), hash = %position.hash.short(), "committed");
        }
        Notice::Raised { group, ballot, position } => {
            info!(%group, ballot = ballot.get(), index = position.index.get(), "raised the accepted pair");
        }
        Notice::Forked { group, ours, theirs } => {
            let index = ours.index.get();
            let hash = ours.hash.short();
            let other = theirs.hash.short();
            error!(%group, index, %hash, %other, "the group has lost a committed checkpoint: this node no longer participates");
        }
        Notice::VotersChanging { group, added, removed } => {
            let name = |voter: &Option<sensorctl_values::id::Voter>| voter.as_ref().map(|v| v.node.to_string());
            info!(%group, added = ?name(added), removed = ?name(removed), "voters change with the next checkpoint");
        }
        Notice::FetchFailed { hash, peer } => warn!(hash = %hash.short(), %peer, "could not fetch"),
        Notice::DuplicateNode { node, ours, theirs } => {
            warn!(%node, %ours, %theirs, "another node is alive under this name: give one of them another id");
        }
    }
}

fn refused_entry(
    from: &sensorctl_values::id::NodeId,
    key: &sensorctl_core::data::state::entry::Key,
    why: &EntryRefusal,
) {
    match why {
        EntryRefusal::Future { ahead_ms } => {
            warn!(%from, origin = %key.origin, ahead_ms, "refused a reading from the future: its gateway's clock is fast");
        }
        EntryRefusal::Malformed => warn!(%from, origin = %key.origin, "refused a malformed entry"),
        EntryRefusal::Expired | EntryRefusal::Forgotten | EntryRefusal::Foreign => {
            trace!(%from, origin = %key.origin, ?why, "refused an entry");
        }
    }
}
