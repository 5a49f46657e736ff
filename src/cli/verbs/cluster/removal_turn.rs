//! Makes the removals of one region take turns, since each counts on the gateways that the others remove.
//!
//! A command has the turn while a majority of the region's first running gateways grant it. Two such majorities have a
//! gateway in common, and the turn expires unless the command renews it.

use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::Instant;

use crate::client::Client;
use crate::client::retry::is_transient;
use crate::error::CliError;
use crate::print::output::print_note;
use crate::verbs::majority::{is_majority, settled_status};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::{NodeStatus, Status};
use sensorctl_gateway::membership::removal_turn::EXPIRES_AFTER;
use sensorctl_runtime::entropy;

/// Maximum gateways that are asked for the turn.
const GRANTERS_MAX: usize = 5;
const RENEW_INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_millis(300);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long too few gateways may answer. One that has died is not asked any more long before.
const SILENCE_MAX: Duration = Duration::from_secs(60);

/// The turn of this command.
pub(super) struct Turn {
    id: String,
    /// The gateways that are asked, in the order of their names. None if the removal needs no turn.
    granters: Vec<Client>,
}

enum Obstacle {
    /// Another command has the turn.
    Taken,
    Failed(CliError),
}

impl Turn {
    /// Waits for the turn to remove a gateway. No other removal counts on a dead one, and `force` waits for nothing.
    pub(super) async fn take(client: &Client, gateway: &str, force: bool) -> Result<Self, CliError> {
        let mut turn = Self { id: format!("{gateway}-{:x}", entropy::seed()), granters: Vec::new() };
        if force {
            return Ok(turn);
        }

        let mut deadline = Instant::now() + SILENCE_MAX;
        let mut has_waited = false;
        loop {
            let status = settled_status(client, gateway).await?;
            turn.granters = granters(&status, gateway).map(|node| client.of_gateway(node)).collect();
            let Err(obstacle) = turn.acquire().await else { return Ok(turn) };
            turn.end().await;

            match obstacle {
                Obstacle::Taken => {
                    if !std::mem::replace(&mut has_waited, true) {
                        print_note("waiting for another removal in this region");
                    }
                    deadline = Instant::now() + SILENCE_MAX;
                }
                Obstacle::Failed(error) if is_transient(&error) && Instant::now() < deadline => {}
                Obstacle::Failed(error) => {
                    let why = format!("cannot tell whether another gateway is being removed: {}", error.message);
                    return Err(
                        CliError { message: why, ..error }.hint(format!("--force removes {gateway} regardless"))
                    );
                }
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Runs a removal, and then ends the turn. Gives the removal up if the turn is lost.
    pub(super) async fn hold<T>(self, removal: impl Future<Output = Result<T, CliError>>) -> Result<T, CliError> {
        let outcome = tokio::select! {
            biased;
            () = self.renew(), if !self.granters.is_empty() => {
                Err(CliError::failed("the removal has lost its turn, and is not finished").hint("run the command again"))
            }
            outcome = removal => outcome,
        };
        self.end().await;
        outcome
    }

    /// Asks in order, so that of two commands at the same time one gets the turn.
    async fn acquire(&self) -> Result<(), Obstacle> {
        let mut failures = Vec::new();
        for granter in &self.granters {
            match self.request(granter).await {
                Ok(()) => {}
                Err(Obstacle::Taken) => return Err(Obstacle::Taken),
                Err(failure) => failures.push(failure),
            }
        }

        let asked = self.granters.len() as u64;
        let has_majority = is_majority(asked - failures.len() as u64, asked);
        match failures.pop() {
            Some(failure) if !has_majority => Err(failure),
            _ => Ok(()),
        }
    }

    /// Returns only if the turn is lost: another command has it, or this one was suspended for too long.
    async fn renew(&self) {
        loop {
            let began = Instant::now();
            let answers = join_all(self.granters.iter().map(|granter| self.request(granter))).await;
            let taken = answers.iter().filter(|answer| matches!(answer, Err(Obstacle::Taken))).count();
            if is_majority(taken as u64, answers.len() as u64) {
                return;
            }

            tokio::time::sleep_until(began + RENEW_INTERVAL).await;
            if began.elapsed() >= EXPIRES_AFTER {
                return;
            }
        }
    }

    async fn request(&self, granter: &Client) -> Result<(), Obstacle> {
        match granter.try_command(&endpoints::TAKE_REMOVAL_TURN.at(&self.id), REQUEST_TIMEOUT).await {
            Ok(_) => Ok(()),
            Err(error) if error.is(ErrorKind::NoTurn) => Err(Obstacle::Taken),
            Err(error) => Err(Obstacle::Failed(error.into())),
        }
    }

    /// Where this fails, the turn expires.
    async fn end(&self) {
        let call = endpoints::END_REMOVAL_TURN.at(&self.id);
        let requests = self.granters.iter().map(|granter| granter.try_command(&call, REQUEST_TIMEOUT));
        let _ = tokio::time::timeout(RENEW_INTERVAL, join_all(requests)).await;
    }
}

/// The gateways that grant the turn to remove this one, if it runs.
fn granters<'a>(status: &'a Status, gateway: &str) -> impl Iterator<Item = &'a NodeStatus> + use<'a> {
    let running = || status.nodes.iter().filter(|node| node.is_alive());
    let region = running().find(|node| node.id == gateway).map(|node| &node.region);
    let mut in_region: Vec<&NodeStatus> = running().filter(|node| Some(&node.region) == region).collect();
    in_region.sort_by_key(|node| &node.id);
    in_region.into_iter().take(GRANTERS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::majority::tests::fleet;

    #[test]
    fn only_the_removal_of_a_running_gateway_takes_a_turn_and_only_in_its_region() {
        let status = fleet(&[("hub*", "VvVOOOO"), ("shop", "VO")]);
        let of = |gateway| granters(&status, gateway).map(|node| node.id.as_str()).collect::<Vec<_>>();

        assert_eq!(of("hub-7"), ["hub-1", "hub-3", "hub-4", "hub-5", "hub-6"]);
        assert_eq!(of("shop-2"), ["shop-1", "shop-2"]);
        assert!(of("hub-2").is_empty() && of("unknown").is_empty());
    }
}
