//! Answers the requests that other gateways send over the links, with the same service as those of clients.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::Request;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE, HeaderName, RETRY_AFTER};
use axum::response::Response;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::http::auth::access::Connection;
use crate::http::body::ADMIN_BYTES_MAX;
use crate::http::budget::Budget;
use crate::http::error::{LEADER, NO_LEADER};
use crate::http::remote::{UPLOAD, compress, decompress};
use crate::http::service::ApiService;
use crate::offload::offload;
use sensorctl_core::cluster::queries::PART_BYTES_MAX;
use sensorctl_core::data::roster::Role;
use sensorctl_core::interface::message::query::{Ask, Outcome, Part, Query};
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::id::NodeId;
use sensorctl_values::vec_map::VecMap;

/// Requests of other gateways that are open at a time, watches included.
const OPEN_MAX: usize = 256;
/// How long a stream may have nothing to send before an empty part shows that it is still open.
const POLL: Duration = Duration::from_secs(8);
/// How long the requester may take to request the next part.
const REQUESTER_TIMEOUT: Duration = Duration::from_secs(20);
/// The headers of a response that are passed on.
const HEADERS: [HeaderName; 5] = [CONTENT_TYPE, CACHE_CONTROL, RETRY_AFTER, LEADER, NO_LEADER];

/// Answers queries until the node stops. Dropping the future ends all open responses.
pub(super) async fn run(node: NodeHandle, service: Arc<ApiService>) {
    let mut incoming = node.incoming_queries();
    let mut open: VecMap<(Option<NodeId>, u64), mpsc::Sender<Query>> = VecMap::new();
    let mut tasks = JoinSet::new();
    let uploads = Budget::default();
    while let Some(query) = incoming.recv().await {
        while tasks.try_join_next().is_some() {}
        open.retain(|_, parts| !parts.is_closed());

        let key = (query.route.first().cloned(), query.id);
        let why = match (&query.ask, open.get(&key)) {
            (_, Some(parts)) => {
                let _ = parts.try_send(query);
                continue;
            }
            (Ask::Start { .. }, None) if open.len() < OPEN_MAX => {
                let (parts, requests) = mpsc::channel(1);
                open.insert(key, parts);
                tasks.spawn(respond(node.clone(), service.clone(), uploads.clone(), query, requests));
                continue;
            }
            (Ask::Start { .. }, None) => format!("it is already handling {OPEN_MAX} requests from other gateways"),
            (Ask::Part(_) | Ask::Hold(_), None) => "the gateway has discarded this response".to_owned(),
        };
        node.answer_query(&query, Outcome::Failed(why)).await;
    }
}

async fn respond(
    node: NodeHandle,
    service: Arc<ApiService>,
    uploads: Budget,
    mut query: Query,
    mut requests: mpsc::Receiver<Query>,
) {
    // A long body comes first, in parts.
    let mut uploaded = uploads.buffer();
    while let Ask::Start { method, body, .. } = &query.ask
        && method == UPLOAD
    {
        let part = decompress(body)
            .ok()
            .filter(|part| query.role == Role::Admin && uploaded.len() + part.len() <= ADMIN_BYTES_MAX);
        if part.is_none_or(|part| uploaded.push(&part).is_err()) {
            return node.answer_query(&query, Outcome::Failed("the request is too long".to_owned())).await;
        }
        node.answer_query(&query, Outcome::Part(Part::default())).await;
        let Ok(Some(next)) = timeout(REQUESTER_TIMEOUT, requests.recv()).await else { return };
        query = next;
    }

    let Ask::Start { method, path, body } = std::mem::replace(&mut query.ask, Ask::Part(0)) else { return };
    let body = if uploaded.len() > 0 { Bytes::from(uploaded) } else { body.into() };
    let mut request = Request::builder().method(method.as_str()).uri(path).header(CONTENT_TYPE, "application/json");
    if let Some(requester) = query.route.first() {
        request = request.extension(requester.clone());
    }
    let request = match request.body(Body::from(body)) {
        Ok(request) => request,
        Err(error) => return node.answer_query(&query, Outcome::Failed(error.to_string())).await,
    };

    let connection = Connection { forwarded: Some(query.role), ..Connection::default() };
    let Ok(response) = service.answer(connection, request).await;
    send_response(&node, query, requests, response).await;
}

/// Sends a response in parts, each as the answer to one query.
async fn send_response(node: &NodeHandle, mut query: Query, mut requests: mpsc::Receiver<Query>, response: Response) {
    let (head, body) = response.into_parts();
    let mut headers: Vec<_> = HEADERS
        .iter()
        .filter_map(|name| Some((name.to_string(), head.headers.get(name)?.to_str().ok()?.to_owned())))
        .collect();

    let mut parts = Parts { body: Some(body.into_data_stream()), rest: Bytes::new() };
    for number in 0.. {
        // The head of a stream goes out at once.
        let bytes = match parts.next(if number == 0 { Duration::ZERO } else { POLL }).await {
            Ok(bytes) => bytes,
            Err(error) => return node.answer_query(&query, Outcome::Failed(error.to_string())).await,
        };
        let data = offload(async move { compress(&bytes) }).await;
        let more = parts.has_more();
        let part = Part { number, status: head.status.as_u16(), headers: std::mem::take(&mut headers), data, more };
        node.answer_query(&query, Outcome::Part(part)).await;
        if !more {
            return;
        }

        // The next query may arrive by another route.
        query = loop {
            match timeout(REQUESTER_TIMEOUT, requests.recv()).await {
                Ok(Some(next)) if next.ask == Ask::Part(number + 1) => break next,
                // Ignore a duplicate request.
                Ok(Some(Query { ask: Ask::Start { .. }, .. })) => {}
                _ => return,
            }
        };
    }
}

/// Cuts a body into parts.
struct Parts {
    /// `None` once it has ended.
    body: Option<BodyDataStream>,
    rest: Bytes,
}

impl Parts {
    /// The available bytes, up to the part size limit. Waits at most `wait` for the first bytes.
    async fn next(&mut self, wait: Duration) -> Result<Vec<u8>, axum::Error> {
        let mut part = Vec::new();
        loop {
            part.extend_from_slice(&self.rest.split_to(self.rest.len().min(PART_BYTES_MAX - part.len())));
            if !self.rest.is_empty() {
                return Ok(part);
            }
            let Some(body) = self.body.as_mut() else { return Ok(part) };
            let next = if part.is_empty() && !wait.is_zero() {
                timeout(wait, body.next()).await.ok()
            } else {
                body.next().now_or_never()
            };
            match next {
                Some(Some(bytes)) => self.rest = bytes?,
                Some(None) => self.body = None,
                None => return Ok(part),
            }
        }
    }

    fn has_more(&self) -> bool {
        self.body.is_some() || !self.rest.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_body_is_cut_at_the_limit_and_a_short_one_takes_one_part() {
        for (length, expected) in [
            (0, vec![0]),
            (9, vec![9]),
            (PART_BYTES_MAX, vec![PART_BYTES_MAX]),
            (2 * PART_BYTES_MAX + 1, vec![PART_BYTES_MAX, PART_BYTES_MAX, 1]),
        ] {
            let mut parts = Parts { body: Some(Body::from(vec![1; length]).into_data_stream()), rest: Bytes::new() };
            let mut lengths = Vec::new();
            while parts.has_more() {
                lengths.push(parts.next(Duration::ZERO).await.unwrap().len());
            }
            assert_eq!(lengths, expected);
        }
    }
}
