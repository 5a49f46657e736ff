//! Before a running gateway is removed: waits until its region has dropped its vote, and then the top level.
//!
//! Each level may need that vote to commit the change, or to elect the leader that proposes it. So the gateway's key
//! stays valid until both are done.

use std::time::Duration;

use crate::client::Client;
use crate::client::retry::is_transient;
use crate::error::CliError;
use crate::poll::until_every;
use crate::verbs::cluster::global_checkpoint::newest_global;
use crate::verbs::majority::{has_majority, is_majority, is_top_majority, region_named, voting_regions};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::{ErrorKind, GatewayState};
use sensorctl_api::model::{NodeStatus, RegionStatus, Status};

/// How long a change of voters may take.
pub(super) const VOTERS_TIMEOUT: Duration = Duration::from_secs(65);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_INTERVAL: Duration = Duration::from_millis(200);

/// Where a gateway is not known to have lost its vote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Vote {
    /// In its region, and so at the top too if that region votes.
    InRegion,
    AtTop,
    Dropped,
}

/// The removal of one gateway's vote, which can be given up at any point.
pub(super) struct VoteRemoval<'a> {
    client: &'a Client,
    /// The status from before the removal.
    status: &'a Status,
    node: &'a NodeStatus,
    pub vote: Vote,
}

impl<'a> VoteRemoval<'a> {
    pub(super) fn new(client: &'a Client, status: &'a Status, node: &'a NodeStatus) -> Self {
        Self { client, status, node, vote: Vote::InRegion }
    }

    /// Returns once the gateway's key can be revoked. That is at once if it is dead, or its region's last voter.
    pub(super) async fn run(&mut self, limit: Duration) -> Result<(), CliError> {
        let (client, node) = (self.client, self.node);
        let Some(region) = region_named(self.status, &node.region) else { return Ok(()) };
        let is_last_voter = node.voter && region.voters == 1;
        if !node.is_alive() || is_last_voter {
            return Ok(());
        }

        let is_pointless = async || {
            let status = client.get(&endpoints::STATUS, REQUEST_TIMEOUT).await.ok()?;
            (!is_worth_waiting(&status, node)).then_some(())
        };
        tokio::select! {
            dropped = self.drop_at_both_levels() => dropped,
            ended = until_every(RETRY_INTERVAL, limit, is_pointless) => ended.ok_or_else(|| self.timed_out(limit)),
        }
    }

    async fn drop_at_both_levels(&mut self) -> Result<(), CliError> {
        // This also keeps an observer from becoming a voter in the meantime.
        drop_in_region(self.client, self.status, self.node).await?;

        if voting_regions(self.status).any(|region| region.id == self.node.region) {
            self.vote = Vote::AtTop;
            while !self.is_dropped_at_top().await {
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
        self.vote = Vote::Dropped;
        Ok(())
    }

    async fn is_dropped_at_top(&self) -> bool {
        // An observer can be removed while the top has no leader to confirm a read.
        let newest = newest_global(self.client, self.node.voter, REQUEST_TIMEOUT).await;
        newest.is_ok_and(|newest| {
            newest.is_some_and(|document| {
                document.header().voters.iter().all(|voter| voter.node.as_str() != self.node.id)
            })
        })
    }

    fn timed_out(&self, limit: Duration) -> CliError {
        let NodeStatus { id, region, .. } = self.node;
        let level = if self.vote == Vote::InRegion { format!("region {region}") } else { "the top level".to_owned() };
        let why =
            format!("{level} has not dropped the vote of {id} after {} s; that may still happen", limit.as_secs());
        CliError::unreachable(why).hint(format!("{id} is still a member; run the same command again to remove it"))
    }

    /// The majorities that are lost if the gateway is locked out now, one sentence each.
    pub(super) fn cost(&self) -> Vec<String> {
        let id = &self.node.id;
        let Some(region) = region_named(self.status, &self.node.region) else { return Vec::new() };
        if self.vote == Vote::Dropped || !self.node.voter || !self.node.is_alive() {
            return Vec::new();
        }

        let has_majority_without = |other: &RegionStatus| {
            is_majority(other.voters_alive.saturating_sub(u64::from(other.id == region.id)), other.voters)
        };
        // A site needs no majority once it is empty, and the top level replaces its last voter.
        let is_alone = self.status.nodes.iter().all(|other| other.region != region.id || other.id == *id);
        let has_successor = region.observers_alive > 0 && is_top_majority(self.status, has_majority);
        let can_do_without = region.non_voting && region.voters == 1 && (is_alone || has_successor);

        let mut lost = Vec::new();
        if self.vote == Vote::InRegion && !has_majority_without(region) && !can_do_without {
            lost.push(format!("region {}", region.id));
        }
        if !region.non_voting && !is_top_majority(self.status, has_majority_without) {
            lost.push("the top level".to_owned());
        }

        let sentence = |level: &String| {
            format!(
                "{level} had not dropped the vote of {id}, and has no majority without it; `sensorctl status` says \
                 how to recover"
            )
        };
        lost.iter().map(sentence).collect()
    }
}

/// False once the gateway is dead, or if it is an observer in a region that can change no voters.
fn is_worth_waiting(status: &Status, removed: &NodeStatus) -> bool {
    let may_run = |node: &NodeStatus| node.is_alive() || node.liveness == GatewayState::Suspect;
    let is_running = status.nodes.iter().any(|node| node.id == removed.id && may_run(node));
    is_running && (removed.voter || region_named(status, &removed.region).is_some_and(has_majority))
}

/// Asks a gateway's region to drop its vote, across elections. It has no time limit of its own.
pub(super) async fn drop_in_region(client: &Client, status: &Status, node: &NodeStatus) -> Result<(), CliError> {
    // The gateway itself comes last, since it may hang or be stolen. An observer may be an outpost, which passes on no
    // commands.
    let mut asked: Vec<&NodeStatus> = status.nodes.iter().filter(|other| other.region == node.region).collect();
    asked.sort_by_key(|other| (!other.is_alive(), !other.voter, other.id == node.id, other.id != status.answered_by));
    let addrs = asked.into_iter().flat_map(|other| client.of_gateway(other).target.addrs).collect();
    let region = client.with_addrs(addrs);

    loop {
        let Err(error) = region.try_command(&endpoints::REMOVE_VOTER.at(&node.id), VOTERS_TIMEOUT).await else {
            return Ok(());
        };
        let lacks_leader = error.is(ErrorKind::NotReady) || error.is(ErrorKind::Redirect);
        let error = CliError::from(error);
        if !lacks_leader && !is_transient(&error) {
            return Err(error);
        }
        tokio::time::sleep(RETRY_INTERVAL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::majority::tests::fleet;

    /// The levels that lose their majority if this gateway is locked out.
    async fn cost(regions: &[(&str, &str)], id: &str, vote: Vote) -> Vec<String> {
        let client = Client::of_mock(axum::Router::new()).await;
        let status = fleet(regions);
        let node = status.nodes.iter().find(|node| node.id == id).unwrap();
        let sentences = VoteRemoval { vote, ..VoteRemoval::new(&client, &status, node) }.cost();
        sentences.iter().map(|sentence| sentence.split(" had").next().unwrap().to_owned()).collect()
    }

    #[tokio::test]
    async fn force_names_the_majorities_that_it_has_cost_and_no_others() {
        let hub_of_two = [("hub*", "VV"), ("shop", "VVv"), ("depot", "VO")];
        assert_eq!(cost(&hub_of_two, "hub-2", Vote::InRegion).await, ["region hub", "the top level"]);
        assert_eq!(cost(&hub_of_two, "hub-2", Vote::AtTop).await, ["the top level"]);
        assert_eq!(cost(&hub_of_two, "shop-2", Vote::InRegion).await, ["region shop"]);

        assert!(cost(&hub_of_two, "hub-2", Vote::Dropped).await.is_empty());
        assert!(cost(&hub_of_two, "shop-3", Vote::InRegion).await.is_empty());
        assert!(cost(&hub_of_two, "depot-1", Vote::InRegion).await.is_empty());
        assert!(cost(&[("hub*", "VVV"), ("shop", "V")], "hub-2", Vote::InRegion).await.is_empty());
    }

    #[tokio::test]
    async fn a_removal_that_times_out_says_that_it_may_still_happen() {
        let status = fleet(&[("main*", "VVV")]);
        let answer = status.clone();
        let routes = axum::Router::new()
            .route("/v1/status", axum::routing::get(async move || axum::Json(answer)))
            .fallback(std::future::pending::<()>);
        let client = Client::of_mock(routes).await;

        let mut removal = VoteRemoval::new(&client, &status, &status.nodes[1]);
        let error = removal.run(Duration::from_millis(300)).await.unwrap_err();

        assert!(error.message.contains("may still happen"), "{}", error.message);
        assert_eq!(removal.vote, Vote::InRegion);
    }
}
