//! Queries between gateways: outgoing ones that await a response, and incoming ones that await this gateway's API.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{Notify, mpsc, oneshot};

use crate::runner::Input;
use sensorctl_core::interface::event::Event;
use sensorctl_core::interface::message::QueryMessage;
use sensorctl_core::interface::message::query::{Ask, Outcome, Part, Query, QueryAnswer};
use sensorctl_values::id::NodeId;
use sensorctl_values::vec_map::VecMap;

/// Maximum pending outgoing queries.
const OPEN_MAX: usize = 1024;
/// Maximum queued incoming queries.
const INCOMING_MAX: usize = 256;
/// After a link on its route has broken, a query's answer may still come over the link that replaces it.
const INTERRUPTION_GRACE: Duration = Duration::from_millis(750);

/// Why a query got no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum QueryError {
    /// The query was not carried out.
    #[error("{0}")]
    Failed(String),
    /// The query may have been carried out.
    #[error("no answer within {} s", .0.as_secs_f64())]
    TimedOut(Duration),
    /// The query may have been carried out.
    #[error("a link on the way to it has broken")]
    Interrupted,
}

#[derive(Default)]
pub(super) struct Queries(Mutex<State>);

#[derive(Default)]
struct State {
    open: VecMap<u64, Outgoing>,
    incoming: Option<mpsc::Sender<Query>>,
    /// Copies of shared receivers, which never reach the API.
    copies: Option<mpsc::Sender<Query>>,
}

/// A query that awaits its answer.
struct Outgoing {
    recipient: NodeId,
    answer: oneshot::Sender<Outcome>,
    interruption: Arc<Notify>,
}

/// Removes a pending query when its caller stops waiting.
struct Open<'a>(&'a Queries, u64);

impl Queries {
    /// Dispatches a received query message. Returns a response if the API cannot accept the query.
    pub(super) fn deliver(&self, me: &NodeId, message: QueryMessage) -> Option<Event> {
        let mut state = self.state();
        let query = match message {
            QueryMessage::Query(query) => query,
            QueryMessage::QueryAnswer(answer) => {
                let outgoing = state.open.get(&answer.id)?;
                // Only the queried gateway may respond. Those on the way may report failures.
                if answer.is_interruption(&outgoing.recipient) {
                    outgoing.interruption.notify_one();
                } else if answer.by == outgoing.recipient || matches!(answer.outcome, Outcome::Failed(_)) {
                    let _ = state.open.remove(&answer.id)?.answer.send(answer.outcome);
                }
                return None;
            }
        };

        let (incoming, lack) = match query.ask {
            Ask::Hold(_) => (&state.copies, "has no data directory"),
            Ask::Start { .. } | Ask::Part(_) => (&state.incoming, "runs no API"),
        };
        let sent = match incoming {
            Some(incoming) => incoming.try_send(query),
            None => Err(TrySendError::Closed(query)),
        };

        let (query, why) = match sent.err()? {
            TrySendError::Full(query) => (query, format!("too many requests wait at {me}")),
            TrySendError::Closed(query) => (query, format!("{me} {lack}")),
        };
        Some(answer(me, &query, Outcome::Failed(why)))
    }

    /// Passes a query to the node `me` through its `inputs`, and waits for the answer.
    pub(super) async fn send(
        &self,
        me: &NodeId,
        inputs: &mpsc::Sender<Input>,
        query: Query,
        timeout: Duration,
    ) -> Result<Part, QueryError> {
        let (answer, answered) = oneshot::channel();
        let interruption = Arc::new(Notify::new());
        {
            let open = &mut self.state().open;
            if open.len() >= OPEN_MAX {
                return Err(QueryError::Failed(format!("too many requests wait at {me}")));
            }
            open.insert(query.id, Outgoing { recipient: query.to.clone(), answer, interruption: interruption.clone() });
        }
        let _open = Open(self, query.id);
        let query = QueryMessage::Query(query);
        let request = async {
            inputs.send(Input::Event(Event::Query { message: Box::new(query) })).await.ok()?;
            answered.await.ok()
        };
        let interrupted = async {
            interruption.notified().await;
            tokio::time::sleep(INTERRUPTION_GRACE).await;
        };

        let outcome = tokio::select! {
            biased;
            outcome = tokio::time::timeout(timeout, request) => outcome,
            () = interrupted => return Err(QueryError::Interrupted),
        };
        match outcome {
            Ok(Some(Outcome::Part(part))) => Ok(part),
            Ok(Some(Outcome::Failed(why))) => Err(QueryError::Failed(why)),
            Ok(None) => Err(QueryError::Failed(format!("{me} has stopped"))),
            Err(_) => Err(QueryError::TimedOut(timeout)),
        }
    }

    /// Replaces the receiver of incoming queries.
    pub(super) fn subscribe(&self) -> mpsc::Receiver<Query> {
        let (sender, incoming) = mpsc::channel(INCOMING_MAX);
        self.state().incoming = Some(sender);
        incoming
    }

    /// Replaces the receiver of incoming copies.
    pub(super) fn subscribe_to_copies(&self) -> mpsc::Receiver<Query> {
        let (sender, incoming) = mpsc::channel(INCOMING_MAX);
        self.state().copies = Some(sender);
        incoming
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.state().open.remove(&self.1);
    }
}

/// The event that sends a query's answer back along its route.
pub(super) fn answer(me: &NodeId, query: &Query, outcome: Outcome) -> Event {
    let answer = QueryAnswer { id: query.id, by: me.clone(), route: query.route.clone(), outcome };
    Event::Query { message: Box::new(QueryMessage::QueryAnswer(answer)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_never_reaches_the_api_and_no_request_of_a_client_is_taken_for_one() {
        let (queries, me) = (Queries::default(), NodeId::new("gw-1").unwrap());
        let (api, copies) = (queries.subscribe(), queries.subscribe_to_copies());
        let deliver = |ask| {
            let role = sensorctl_core::data::roster::Role::Admin;
            let query = Query { id: 7, to: me.clone(), route: Vec::new(), avoid: Vec::new(), role, ask };
            queries.deliver(&me, QueryMessage::Query(query));
            (api.len(), copies.len())
        };

        assert_eq!(deliver(Ask::Hold(b"{}".to_vec())), (0, 1));
        assert_eq!(deliver(Ask::Start { method: "hold".into(), path: "/v1/receivers".into(), body: vec![1] }), (1, 1));
    }

    #[test]
    fn an_answer_of_another_gateway_does_not_count() {
        let [me, queried, other] = ["gw-1", "gw-2", "gw-3"].map(|name| NodeId::new(name).unwrap());
        let (queries, (sender, mut answered)) = (Queries::default(), oneshot::channel());
        queries
            .state()
            .open
            .insert(7, Outgoing { recipient: queried.clone(), answer: sender, interruption: Arc::default() });
        let by = |by: &NodeId| {
            QueryMessage::QueryAnswer(QueryAnswer {
                id: 7,
                by: by.clone(),
                route: Vec::new(),
                outcome: Outcome::Part(Part::default()),
            })
        };
        queries.deliver(&me, by(&other));
        assert!(answered.try_recv().is_err());
        queries.deliver(&me, by(&queried));
        assert!(answered.try_recv().is_ok());
    }
}
