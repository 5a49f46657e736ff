//! Turns the parts of an answer into its body.
//!
//! A short answer is sent whole, so that any failure has its status. A long one is streamed as the client reads it, and
//! a failure after its first chunk aborts it.

use std::future::ready;
use std::io;

use axum::body::Body;
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use serde_json::ser::CompactFormatter;
use tokio::sync::mpsc;

use crate::http::error::Failure;
use crate::offload::offload;
use sensorctl_api::estimate_parts::{Part, Writer};
use sensorctl_api::history_csv;

/// The longest answer that is sent whole.
const WHOLE_BYTES_MAX: usize = 8 << 20;
/// The size of later chunks.
const CHUNK_BYTES: usize = 256 << 10;

struct Chunk {
    bytes: Vec<u8>,
    is_last: bool,
}

/// Collects parts in a buffer, which its owner flushes when it is full.
pub(super) struct Output {
    chunks: mpsc::Sender<Chunk>,
    buffer: Vec<u8>,
    /// `None` for CSV, which has only the estimates.
    json: Option<Writer<CompactFormatter>>,
    has_begun: bool,
}

impl Output {
    pub(super) fn is_csv(&self) -> bool {
        self.json.is_none()
    }

    /// Whether the status of the response has been sent.
    pub(super) fn has_begun(&self) -> bool {
        self.has_begun
    }

    pub(super) fn is_full(&self) -> bool {
        self.buffer.len() >= if self.has_begun { CHUNK_BYTES } else { WHOLE_BYTES_MAX }
    }

    pub(super) fn push(&mut self, part: &Part) {
        match (&mut self.json, part) {
            (Some(json), _) => json.write(part, &mut self.buffer),
            (None, Part::Head(_)) => self.buffer.extend(history_csv::ESTIMATES_HEADER.as_bytes()),
            (None, Part::Estimate(estimate)) => history_csv::write_past_estimate(estimate, &mut self.buffer),
            (None, _) => {}
        }
    }

    pub(super) async fn write(&mut self, part: Part) {
        self.push(&part);
        self.flush_if_full().await;
    }

    /// Sends the buffer if it is full. Waits while the client is behind.
    pub(super) async fn flush_if_full(&mut self) {
        if self.is_full() {
            self.has_begun = true;
            self.send(false).await;
        }
    }

    pub(super) async fn finish(mut self) {
        self.send(true).await;
    }

    async fn send(&mut self, is_last: bool) {
        // The receiver is dropped only together with this future.
        let _ = self.chunks.send(Chunk { bytes: std::mem::take(&mut self.buffer), is_last }).await;
    }
}

/// The body that `write` makes.
///
/// # Errors
/// If it fails before its first chunk.
pub(super) async fn body<F: Future<Output = Result<(), Failure>> + Send + 'static>(
    is_csv: bool,
    write: impl FnOnce(Output) -> F,
) -> Result<Body, Failure> {
    let (sender, mut receiver) = mpsc::channel(1);
    let json = (!is_csv).then(|| Writer::new(CompactFormatter));
    let writing = offload(write(Output { chunks: sender, buffer: Vec::new(), json, has_begun: false }));

    let failure = writing.into_stream().filter_map(|outcome| ready(outcome.err().map(Err)));
    let mut chunks = Box::pin(stream::select(stream::poll_fn(move |cx| receiver.poll_recv(cx)).map(Ok), failure));
    let first = chunks.next().await.expect("the writer finishes or fails")?;
    if first.is_last {
        return Ok(first.bytes.into());
    }

    let chunks = stream::iter([Ok(first)]).chain(chunks).map_ok(|chunk| chunk.bytes);
    Ok(Body::from_stream(chunks.map_err(|failure| io::Error::other(format!("{failure:?}")))))
}
