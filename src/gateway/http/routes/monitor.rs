//! `GET /v1/monitor`: this gateway's messages as they are sent and received, as server-sent events.

use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use futures_util::stream;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::error::RecvError;

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::monitor_sensors::FollowedSensors;
use crate::http::routes::readings::parse_pattern;
use crate::http::routes::watch::{KEEP_ALIVE, Live, SILENCE_MAX};
use crate::http::state::Api;
use sensorctl_api::monitor::{MessageRow, NoteRow};
use sensorctl_api::{Time, rfc3339};
use sensorctl_runtime::clock::machine_micros;
use sensorctl_runtime::runner::monitor::{Direction, Observed, Record, Records};
use sensorctl_runtime::runner::{Missed, NodeHandle};

/// Events that are waiting are sent together, up to about this size.
const BYTES_AT_ONCE: usize = 32 * 1024;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MonitorQuery {
    /// False leaves out the messages that the gateway receives.
    received: Option<bool>,
    /// Only the messages that carry a matching sensor, and the changes of its value.
    pattern: Option<String>,
}

pub(super) async fn monitor(State(api): State<Api>, Query(query): Query<MonitorQuery>) -> Result<Live, Failure> {
    let sensors = match &query.pattern {
        Some(pattern) => Some(FollowedSensors::new(&api.node, parse_pattern(Some(pattern))?).await?),
        None => None,
    };
    let records = api.node.monitor().await?;
    let monitor = Monitor { node: api.node.clone(), records, sensors, shows_received: query.received != Some(false) };

    let events = stream::unfold(monitor, |mut monitor| async move {
        let events = monitor.next_events().await?;
        Some((Ok::<_, !>(events), monitor))
    });
    Ok(Live(Body::from_stream(events)))
}

struct Monitor {
    node: NodeHandle,
    records: Records,
    /// `None` if all messages are shown.
    sensors: Option<FollowedSensors>,
    shows_received: bool,
}

impl Monitor {
    /// Waits for an event, and returns it with those that follow at once. `None` when the node has stopped.
    async fn next_events(&mut self) -> Option<Vec<u8>> {
        let mut silence = std::pin::pin!(tokio::time::sleep(SILENCE_MAX));
        let mut events = Vec::new();

        while events.is_empty() || (!self.records.is_empty() && events.len() < BYTES_AT_ONCE) {
            let change = async {
                match &mut self.sensors {
                    Some(sensors) => sensors.next_change().await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                record = self.records.recv() => match record {
                    Ok(record) => self.append_record(&mut events, &record),
                    Err(RecvError::Lagged(count)) => append(&mut events, "missed", &count),
                    Err(RecvError::Closed) => return None,
                },
                change = change => match change {
                    Ok(text) => self.append_note(&mut events, text, machine_micros()),
                    Err(Missed(count)) => append(&mut events, "missed", &count),
                },
                () = &mut silence, if events.is_empty() => events.extend_from_slice(KEEP_ALIVE),
            }
        }
        Some(events)
    }

    fn append_record(&self, events: &mut Vec<u8>, record: &Record) {
        match &record.event {
            Observed::Note(_) if self.sensors.is_some() => {}
            Observed::Note(text) => self.append_note(events, text.clone(), record.at_us),
            Observed::Message { direction: Direction::Received, .. } if !self.shows_received => {}
            Observed::Message { direction, peer, kind, description, readings, is_held } => {
                let about = match &self.sensors {
                    Some(sensors) => sensors.describe(readings),
                    None => Some(description.text.clone()),
                };
                let Some(about) = about else { return };

                let me = self.node.params().node.to_string();
                let (from, to) = match direction {
                    Direction::Sent => (me, peer.to_string()),
                    Direction::Received => (peer.to_string(), me),
                };
                let row = MessageRow {
                    time: self.time_of(record.at_us),
                    from,
                    to,
                    kind: (*kind).to_owned(),
                    carries: description.carries.map(str::to_owned),
                    about,
                    routine: description.is_routine,
                    held: *is_held,
                    monotonic_us: record.at_us,
                };
                append(events, "message", &row);
            }
        }
    }

    fn append_note(&self, events: &mut Vec<u8>, text: String, monotonic_us: u64) {
        let gateway = self.node.params().node.to_string();
        append(events, "note", &NoteRow { time: self.time_of(monotonic_us), gateway, text, monotonic_us });
    }

    fn time_of(&self, monotonic_us: u64) -> Time {
        let age = Duration::from_micros(machine_micros().saturating_sub(monotonic_us));
        rfc3339(self.node.clock().now().wall - age)
    }
}

fn append(events: &mut Vec<u8>, name: &str, data: &impl Serialize) {
    let data = serde_json::to_string(data).expect("an event is JSON");
    events.extend_from_slice(format!("event: {name}\ndata: {data}\n\n").as_bytes());
}
