//! `GET /v1/monitor`: this gateway's messages as they are sent and received, as server-sent events.

use std::convert::Infallible;
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use futures_util::stream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::error::RecvError;

use crate::api::monitor::{MessageRow, NoteRow};
use crate::api::rfc3339;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::watch::{KEEP_ALIVE, Live, SILENCE_MAX};
use crate::http::state::Api;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_runtime::runner::monitor::{Direction, Observed, Record, Records};

/// Events that are waiting are sent together, up to about this size.
const BYTES_AT_ONCE: usize = 32 * 1024;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MonitorQuery {
    /// False leaves out the messages that the gateway receives.
    received: Option<bool>,
}

pub(super) async fn monitor(State(api): State<Api>, Query(query): Query<MonitorQuery>) -> Result<Live, Failure> {
    let records = api.node.monitor().await?;
    let monitor = Monitor { node: api.node.clone(), records, shows_received: query.received != Some(false) };

    let events = stream::unfold(monitor, |mut monitor| async move {
        let events = monitor.next_events().await?;
        Some((Ok::<_, Infallible>(events), monitor))
    });
    Ok(Live(Body::from_stream(events)))
}

struct Monitor {
    node: NodeHandle,
    records: Records,
    shows_received: bool,
}

impl Monitor {
    /// Waits for an event, and returns it with those that follow at once. `None` when the node has stopped.
    async fn next_events(&mut self) -> Option<Vec<u8>> {
        let deadline = tokio::time::Instant::now() + SILENCE_MAX;
        let mut events = Vec::new();

        while events.is_empty() || (!self.records.is_empty() && events.len() < BYTES_AT_ONCE) {
            match tokio::time::timeout_at(deadline, self.records.recv()).await {
                Ok(Ok(record)) => self.append_record(&mut events, &record),
                Ok(Err(RecvError::Lagged(count))) => append(&mut events, "missed", &count),
                Ok(Err(RecvError::Closed)) => return None,
                Err(_) => events.extend_from_slice(KEEP_ALIVE),
            }
        }
        Some(events)
    }

    fn append_record(&self, events: &mut Vec<u8>, record: &Record) {
        let me = self.node.params().node.to_string();
        let monotonic_us = record.at_us;
        let age = Duration::from_micros(machine_micros().saturating_sub(monotonic_us));
        let time = rfc3339(self.node.clock().now().wall - age);

        match &record.event {
            Observed::Note(text) => {
                append(events, "note", &NoteRow { time, gateway: me, text: text.clone(), monotonic_us })
            }
            Observed::Message { direction: Direction::Received, .. } if !self.shows_received => {}
            Observed::Message { direction, peer, kind, description } => {
                let (from, to) = match direction {
                    Direction::Sent => (me, peer.to_string()),
                    Direction::Received => (peer.to_string(), me),
                };
                let row = MessageRow {
                    time,
                    from,
                    to,
                    kind: (*kind).to_owned(),
                    carries: description.carries.map(str::to_owned),
                    about: description.text.clone(),
                    routine: description.is_routine,
                    monotonic_us,
                };
                append(events, "message", &row);
            }
        }
    }
}

fn append(events: &mut Vec<u8>, name: &str, data: &impl Serialize) {
    let data = serde_json::to_string(data).expect("an event is JSON");
    events.extend_from_slice(format!("event: {name}\ndata: {data}\n\n").as_bytes());
}
