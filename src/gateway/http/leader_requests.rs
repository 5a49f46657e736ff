//! Takes a request to the leader that must answer it, also across an election.
//!
//! Invariant: a request is repeated only if no leader has got it, or if repeating it is harmless.

use std::time::Duration;

use axum::http::Method;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep};

use crate::http::error::{LEADER, NO_LEADER, NOT_BEGUN};
use crate::http::remote::{self, SendError};
use crate::http::state::Api;
use sensorctl_api::endpoints;
use sensorctl_api::request::Request;
use sensorctl_core::cluster::queries::PART_BYTES_MAX;
use sensorctl_values::id::NodeId;

/// How long another gateway may take. Some commands wait for five minutes, and a client that leaves ends the wait.
pub(super) const TIMEOUT: Duration = Duration::from_secs(330);
/// How long a request waits for an election. One that takes longer probably lacks a majority.
const ELECTION_WAIT: Duration = Duration::from_secs(3);
/// Maximum leader redirects to follow.
const LEADERS_MAX: usize = 3;
/// The pause between two attempts doubles from the first to the longest.
const PAUSE_FIRST: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(100);

/// Hands the request to the gateway that the client has addressed, which answers it or names the leader.
pub(super) type Attempt<'a> = &'a (dyn Fn() -> BoxFuture<'a, Response> + Sync);

/// True if carrying out a request of this route twice has the same result as once.
pub(super) fn is_repeatable(method: &Method, route: &str) -> bool {
    let idempotent = [
        endpoints::ACKNOWLEDGE.request,
        endpoints::REMOVE_VOTER.request,
        endpoints::ALLOW_VOTER.request,
        endpoints::GROW.request,
        endpoints::REMOVE_REGION.request,
    ];
    method == Method::GET || idempotent.iter().any(|endpoint| endpoint.method == method && endpoint.path == route)
}

/// The response to a request, from the leader if it needs one.
pub(super) async fn answer(api: &Api, request: &Request, is_repeatable: bool, attempt: Attempt<'_>) -> Response {
    let mut give_up_at = None;
    let mut pause = PAUSE_FIRST;
    let mut response = attempt().await;

    loop {
        if let Some(leader) = redirect_of(&response) {
            // Such a body is not passed on, so the client follows the redirect itself.
            if request.body.len() > PART_BYTES_MAX {
                return response;
            }

            // A leader that hangs is replaced long before it counts as dead.
            response = tokio::select! {
                biased;
                theirs = follow_redirects(api, request, response) => theirs,
                next = after_election(&leader, attempt), if is_repeatable => {
                    response = next;
                    continue;
                }
            };
        }

        if !awaits_election(&response, is_repeatable) {
            return response;
        }
        if *give_up_at.get_or_insert(Instant::now() + ELECTION_WAIT) <= Instant::now() {
            return response;
        }

        sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
        response = attempt().await;
    }
}

async fn follow_redirects(api: &Api, request: &Request, mut response: Response) -> Response {
    for _ in 0..LEADERS_MAX {
        let Some(leader) = redirect_of(&response) else { break };
        response = match remote::send(api, &leader, request, TIMEOUT).await {
            Ok(theirs) => theirs,
            // The client gets the redirect, since it may reach the leader itself.
            Err(SendError::NotDelivered(_)) => break,
            Err(error) => error.into_leader_failure().into_response(),
        };
    }
    response
}

/// Repeats the attempt until it no longer leads to the `former` leader, and returns that response.
async fn after_election(former: &NodeId, attempt: Attempt<'_>) -> Response {
    loop {
        sleep(PAUSE_MAX).await;
        let response = attempt().await;

        // The former leader may yet answer while there is no other.
        let is_undecided =
            redirect_of(&response).as_ref() == Some(former) || response.headers().contains_key(NO_LEADER);
        if !is_undecided {
            return response;
        }
    }
}

/// True if the request has found no leader, and may be sent to the next one.
fn awaits_election(response: &Response, is_repeatable: bool) -> bool {
    match response.headers().get(NO_LEADER) {
        Some(progress) => is_repeatable || progress == NOT_BEGUN,
        // During an election, two gateways may each name the other.
        None => redirect_of(response).is_some(),
    }
}

fn redirect_of(response: &Response) -> Option<NodeId> {
    NodeId::new(response.headers().get(LEADER)?.to_str().ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::error::Failure;
    use sensorctl_core::interface::event::RefusedCommand;

    #[test]
    fn a_request_that_a_leader_may_have_carried_out_is_repeated_only_if_that_is_harmless() {
        let is_repeated = |why: RefusedCommand, request: Request| {
            awaits_election(&Failure::from(why).into_response(), is_repeatable(&request.method, &request.path))
        };

        assert!(is_repeated(RefusedCommand::Deposed, endpoints::LATEST_CHECKPOINT.request));
        assert!(is_repeated(RefusedCommand::Deposed, endpoints::ACKNOWLEDGE.request));
        assert!(is_repeated(RefusedCommand::NoLeader, endpoints::BEGIN_SILENCE.request));

        assert!(!is_repeated(RefusedCommand::Deposed, endpoints::BEGIN_SILENCE.request));
        assert!(!is_repeated(RefusedCommand::Deposed, endpoints::ADD_REGION.request));
        assert!(!is_repeated(RefusedCommand::DiskBehind, endpoints::LATEST_CHECKPOINT.request));
    }
}
