//! Sends the batches of a table to a gateway, which may restart meanwhile. A batch that is sent again changes nothing.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use reqwest::Response;
use tokio::sync::mpsc;

use crate::client::Client;
use crate::client::refusal::RequestError;
use crate::client::retry::{Reconnect, is_transient};
use crate::error::CliError;
use sensorctl_api::endpoints;
use sensorctl_api::import::{ImportBatch, ImportReply};
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::StreamReply;
use sensorctl_api::text::chain;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// Request timeout, longer than the gateway's disk timeout.
const TIMEOUT: Duration = Duration::from_secs(150);
/// The next batch follows after this time without an answer, so that a slow disk or link is kept busy.
const NEXT_AFTER: Duration = Duration::from_millis(100);
const IN_FLIGHT_MAX: usize = 8;

/// The channels to which a gateway applies rules.
#[derive(Default)]
pub(super) struct ByRule {
    pub kind: BTreeSet<String>,
    pub unit: BTreeSet<String>,
}

/// Asks for which of these channels the gateway has rules.
pub(super) async fn by_rule(client: &Client, channels: &[Channel]) -> Result<ByRule, CliError> {
    let mut found = ByRule::default();
    let mut batch = ImportBatch::default();
    for (left, channel) in (0..channels.len()).rev().zip(channels) {
        batch.add_template(channel, &Reading::new(0.0, Wall::default()));
        if left == 0 || batch.is_full() {
            let reply = attempt(client, &batch.take_json(), false).await?;
            found.kind.extend(reply.kind_by_rule);
            found.unit.extend(reply.unit_by_rule);
        }
    }
    Ok(found)
}

/// Returns the last response, with the total number of readings.
pub(super) async fn send(
    client: &Client,
    mut batches: mpsc::Receiver<Vec<u8>>,
    is_export: bool,
) -> Result<StreamReply, CliError> {
    let reconnect = Reconnect::default();
    let mut in_flight = FuturesUnordered::new();
    let mut total: Option<StreamReply> = None;
    let mut has_more = true;

    while has_more || !in_flight.is_empty() {
        let is_idle = in_flight.is_empty();
        let has_room = in_flight.len() < IN_FLIGHT_MAX;
        let next = async {
            if !is_idle {
                tokio::time::sleep(NEXT_AFTER).await;
            }
            batches.recv().await
        };

        tokio::select! {
            Some(reply) = in_flight.next() => {
                let ImportReply { written: reply, .. } = reply?;
                total = Some(StreamReply { taken: reply.taken + total.map_or(0, |total| total.taken), ..reply });
            }
            batch = next, if has_more && has_room => match batch {
                Some(body) => in_flight.push(deliver(client, &reconnect, body, is_export)),
                None => has_more = false,
            },
        }
    }
    total.ok_or_else(|| CliError::failed("nothing was written"))
}

/// Sends a batch, and again after a restart of the gateway.
async fn deliver(
    client: &Client,
    reconnect: &Reconnect,
    body: Vec<u8>,
    is_export: bool,
) -> Result<ImportReply, CliError> {
    match request(client, &body, is_export).await {
        // The gateway runs, and has waited long enough for a confirmation.
        Err(error) if error.is(ErrorKind::Timeout) => {
            Err(CliError::from(error)
                .hint("`sensorctl status` shows what is wrong; it is safe to import the file again"))
        }
        first => match reply_of(first).await {
            Err(error) if is_transient(&error) => {
                reconnect.retry(&error, async || attempt(client, &body, is_export).await).await
            }
            done => done,
        },
    }
}

async fn attempt(client: &Client, body: &[u8], is_export: bool) -> Result<ImportReply, CliError> {
    reply_of(request(client, body, is_export).await).await
}

async fn request(client: &Client, body: &[u8], is_export: bool) -> Result<Response, RequestError> {
    let call = endpoints::IMPORT.with_some("diagnosed", is_export.then_some(true)).bytes(body.to_vec());
    client.send(&call.request, TIMEOUT).await
}

async fn reply_of(response: Result<Response, RequestError>) -> Result<ImportReply, CliError> {
    let answer = match response {
        Err(error) if error.is(ErrorKind::Busy) => return Err(CliError::unreachable(CliError::from(error).message)),
        answer => answer?,
    };

    let bytes = answer
        .bytes()
        .await
        .map_err(|error| CliError::unreachable(format!("the connection to the gateway broke: {}", chain(&error))))?;
    serde_json::from_slice(&bytes)
        .map_err(|error| CliError::because("this version of sensorctl does not understand the answer", &error))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use axum::http::StatusCode;
    use axum::{Json, Router};
    use serde_json::json;

    use super::*;

    /// Sends one batch to a gateway that refuses the first request with an error of this kind.
    async fn send_after_refusal(kind: &'static str) -> Result<StreamReply, CliError> {
        let requests = Arc::new(AtomicUsize::new(0));
        let answer = async move || match requests.fetch_add(1, Ordering::Relaxed) {
            0 => (StatusCode::GATEWAY_TIMEOUT, Json(json!({"error": {"kind": kind, "message": "not confirmed"}}))),
            _ => {
                let reply = json!({"schema": "", "node": "gw-1", "ack": "disk", "taken": 1, "refused": 0, "ended": ""});
                (StatusCode::OK, Json(reply))
            }
        };
        let client = Client::of_mock(Router::new().fallback(answer)).await;
        let (sender, batches) = mpsc::channel(1);
        sender.send(ImportBatch::default().take_json()).await.unwrap();
        drop(sender);
        send(&client, batches, false).await
    }

    #[tokio::test]
    async fn a_batch_is_sent_again_after_a_restart_but_not_after_the_gateway_has_waited_for_a_copy() {
        assert_eq!(send_after_refusal("stopped").await.unwrap().taken, 1);
        let error = send_after_refusal("timeout").await.unwrap_err();
        assert_eq!(error.message, "not confirmed");
        assert!(error.hint.unwrap().contains("safe to import the file again"));
    }
}
