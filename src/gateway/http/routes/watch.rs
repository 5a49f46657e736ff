//! `GET /v1/watch`: readings as they change, as server-sent events.

use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::Extension;
use axum::body::{Body, Bytes};
use axum::extract::State;
use axum::http::header::{CACHE_CONTROL, CONTENT_TYPE};
use axum::response::{IntoResponse, Response};
use futures_util::{FutureExt, Stream, StreamExt as _, stream};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::remote::regions;
use crate::http::routes::readings::parse_pattern;
use crate::http::routes::rows::RowWriter;
use crate::http::routes::turns;
use crate::http::signature::{Operation, Responder};
use crate::http::state::Api;
use crate::membership::regions::Regions;
use crate::status::readings::Candidates;
use sensorctl_api::endpoints;
use sensorctl_api::request::Raw;
use sensorctl_core::data::system;
use sensorctl_core::node::Node;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::runner::{Change, Changes, Missed};
use sensorctl_runtime::waiting::IdleTimer;
use sensorctl_values::id::RegionId;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::{Now, Wall};

/// After this long without an event, a comment shows watchers and proxies that the connection is alive.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(5);
/// The keep-alive comment.
pub(super) const KEEP_ALIVE: &[u8] = b":\n\n";
/// The chunk size. Larger chunks would delay the first event until the last is written.
const BYTES_AT_ONCE: usize = 64 * 1024;
/// Most events are shorter.
const EVENT_BYTES: usize = 512;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct WatchQuery {
    /// Only the sensors that match this pattern of `sensorctl get`, such as `*:temp`.
    pattern: Option<String>,
    /// Begin with the current readings.
    #[serde(default)]
    initial: bool,
}

/// Events: `reading` with a row as data; `missed` with a number when the watcher was too slow: ask again then; `unreachable`
/// with the name of a region whose readings are missing from now on.
pub(super) async fn watch(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<WatchQuery>,
) -> Result<Live, Failure> {
    let pattern = parse_pattern(query.pattern.as_deref())?;

    let _turn = if query.initial { turns::for_readings(&api, &pattern).await? } else { None };

    // Subscribe first, so that a concurrent change is sent twice rather than missed.
    let wanted = pattern.clone();
    let changes = api.node.watch(move |key| {
        if key.channel.is_system() {
            key.channel.as_str() == system::NODE
        } else {
            wanted.matches_in_any_region(key.origin.as_str(), &key.channel.written())
        }
    });

    let wanted_pattern = pattern.clone();
    let current = api.node.inspect(move |node: &Node, now: Now| {
        (query.initial.then(|| Candidates::of(node, wanted_pattern, now.wall)), Regions::known_to(node))
    });
    let (candidates, known) = current.await?;
    let mut buffer = Vec::new();
    if let Some(initial) = candidates.map(Candidates::matching) {
        api.answers.check_room(caller.is_forwarded(), initial.bytes_min())?;
        for row in initial.rows() {
            append_event(&mut buffer, |buffer| serde_json::to_writer(buffer, &row).is_ok());
        }
    }

    let clock = api.node.clock();
    let region = api.node.params().region.clone();
    let rows = RowWriter::default();
    let idle = IdleTimer::new(SILENCE_MAX);

    let narrowed = pattern.clone();
    let others = regions::follow(api.clone(), Some(pattern.clone()), move |region, has_missed| {
        let pattern = narrowed.for_region(region.as_str());
        Some(endpoints::WATCH.with("pattern", pattern).with("initial", query.initial || has_missed))
    });

    let mut watcher = Watcher { clock, region, pattern, changes, regions: known, rows, buffer, idle };
    let live = stream::poll_fn(move |cx| watcher.poll(cx).map(|buffer| Some(Ok::<_, !>(buffer))));
    Ok(Live::with_others(Body::from_stream(live), others))
}

/// Server-sent events as they come.
pub(super) struct Live(pub(super) Body);

impl Live {
    /// Merges local events with those of other regions. Ends when the local stream does.
    pub(crate) fn with_others(own: Body, others: impl Stream<Item = Bytes> + Send + 'static) -> Self {
        let own = own.into_data_stream().map(Some).chain(stream::iter([None]));
        let both = stream::select(own, others.map(|events| Some(Ok(events))));
        Self(Body::from_stream(both.scan((), |(), next| std::future::ready(next))))
    }
}

impl IntoResponse for Live {
    fn into_response(self) -> Response {
        ([(CONTENT_TYPE, "text/event-stream"), (CACHE_CONTROL, "no-cache")], self.0).into_response()
    }
}

/// The state of one watch.
struct Watcher {
    clock: Clock,
    /// The default for gateways that have not published their region.
    region: RegionId,
    pattern: Pattern,
    changes: Changes,
    regions: Regions,
    rows: RowWriter,
    /// Events to be sent.
    buffer: Vec<u8>,
    idle: IdleTimer,
}

impl Watcher {
    /// All events that are ready.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Vec<u8>> {
        let now = self.clock.now().wall;
        self.buffer.reserve((self.changes.waiting() * EVENT_BYTES).min(BYTES_AT_ONCE + EVENT_BYTES));
        while self.buffer.len() < BYTES_AT_ONCE
            && let Poll::Ready(change) = self.changes.poll(cx)
        {
            match change {
                Ok(change) => self.append_change(&change, now),
                Err(Missed(count)) => {
                    self.buffer.extend_from_slice(format!("event: missed\ndata: {count}\n\n").as_bytes())
                }
            }
        }

        if self.buffer.is_empty() {
            // The buffer is also empty if all changes were from other regions. Free it, so that an idle watcher holds
            // no memory.
            self.buffer = Vec::new();
            ready!(self.idle.poll_unpin(cx));
            self.buffer.extend_from_slice(KEEP_ALIVE);
        }
        self.idle.begin(SILENCE_MAX);
        Poll::Ready(std::mem::take(&mut self.buffer))
    }

    fn append_change(&mut self, change: &Change, now: Wall) {
        let (key, entry) = &**change;
        if key.channel.is_system() {
            // This entry gives a gateway's region.
            self.regions.note(key, entry);
            return;
        }
        let region = self.regions.get(&key.origin).unwrap_or(&self.region);
        if self.pattern.matches_region(region.as_str()) {
            append_event(&mut self.buffer, |buffer| self.rows.write(buffer, key, entry, region, now));
        }
    }
}

/// Appends an event, unless `write_row` says that there is no row.
fn append_event(buffer: &mut Vec<u8>, write_row: impl FnOnce(&mut Vec<u8>) -> bool) {
    let start = buffer.len();
    buffer.reserve(EVENT_BYTES);
    buffer.extend_from_slice(b"event: reading\ndata: ");
    // Compact JSON has no line breaks outside strings, and escapes those inside.
    if write_row(buffer) { buffer.extend_from_slice(b"\n\n") } else { buffer.truncate(start) }
}

impl Responder for Live {
    type Answer = Raw;

    fn describe(operation: &mut Operation<'_>) {
        operation.answer = Some(json!({ "description": "events", "content": { "text/event-stream": {} } }));
    }
}
