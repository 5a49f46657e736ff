//! Limits the memory of long answers to reads, from the time they are built until their client has taken them.
//!
//! Invariant: an answer that holds a share of the budget is either being read, or its client is disconnected soon.

use std::net::SocketAddr;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes, HttpBody as _};
use axum::http::header::{CONTENT_LENGTH, CONTENT_TYPE};
use axum::response::Response;
use futures_util::{FutureExt as _, StreamExt as _, stream};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit, watch};
use tokio_util::sync::CancellationToken;

use crate::http::budget::{BYTES_MAX, Budget, SHORT_BYTES_MAX};
use crate::http::error::Failure;
use crate::machine::socket_owner::send_queue;
use sensorctl_runtime::task;

/// Answers about all sensors that are built at a time.
const BUILDERS_MAX: usize = 2;
/// Short answers with readings that are built at a time. Each compares the readers of all devices.
const SHORT_BUILDERS_MAX: usize = 4;
/// Views of a past time that are built at a time: of all regions, and as many of this region alone.
const PAST_BUILDERS_MAX: usize = 3;
/// A client that takes nothing of a long answer for this long is disconnected.
const STALL_TIMEOUT: Duration = Duration::from_secs(30);
/// How often the send queue of a waiting connection is read within that time.
const STALL_CHECKS: u32 = 10;

/// The limits on long answers.
pub(super) struct Answers {
    of_clients: Budget,
    /// Apart from that of clients, so that stalled clients do not make this gateway look silent to the others.
    of_gateways: Budget,
    builders: Semaphore,
    short_builders: Semaphore,
    past_of_all: Semaphore,
    past_of_region: Semaphore,
    stall_timeout: Duration,
}

/// The connection of a request.
#[derive(Clone, Default)]
pub(super) struct Disconnect {
    /// Closes the connection when it is cancelled.
    pub token: CancellationToken,
    /// The gateway's address and the client's.
    pub addresses: Option<(SocketAddr, SocketAddr)>,
}

/// The share of one answer in the budget.
struct Share {
    _permit: OwnedSemaphorePermit,
    /// True while the connection has bytes of the answer to send. Each further part is a change.
    awaits_client: watch::Sender<bool>,
}

/// Bytes that keep their answer's share until the last of them is sent.
struct Counted {
    bytes: Bytes,
    _share: Arc<Share>,
}

/// Hands the connection a long answer in short parts, which shows whether the client reads.
struct Delivery {
    /// What is left of the last chunk of `rest`.
    chunk: Bytes,
    rest: BodyDataStream,
    /// `None` once the first answer of a watch is handed over.
    share: Option<Arc<Share>>,
    is_watch: bool,
}

impl Default for Answers {
    fn default() -> Self {
        Self {
            of_clients: Budget::default(),
            of_gateways: Budget::default(),
            builders: Semaphore::new(BUILDERS_MAX),
            short_builders: Semaphore::new(SHORT_BUILDERS_MAX),
            past_of_all: Semaphore::new(PAST_BUILDERS_MAX),
            past_of_region: Semaphore::new(PAST_BUILDERS_MAX),
            stall_timeout: STALL_TIMEOUT,
        }
    }
}

impl Answers {
    /// Waits for a turn to build an answer that grows with the number of sensors. Do not ask other gateways during a turn:
    /// they may be waiting for this one.
    pub(super) async fn turn(&self) -> SemaphorePermit<'_> {
        self.builders.acquire().await.expect("the semaphore is never closed")
    }

    /// Like [`Answers::turn`], for a short answer. It waits only for other short ones.
    pub(super) async fn short_turn(&self) -> SemaphorePermit<'_> {
        self.short_builders.acquire().await.expect("the semaphore is never closed")
    }

    /// Waits for a turn to build a view of a past time. That turn includes the wait for other regions, so views of the own
    /// region, which other gateways ask for, have turns of their own.
    pub(super) async fn past_turn(&self, is_of_own_region: bool) -> SemaphorePermit<'_> {
        let turns = if is_of_own_region { &self.past_of_region } else { &self.past_of_all };
        turns.acquire().await.expect("the semaphore is never closed")
    }

    /// Refuses an answer of at least this length before it is built, if it would not fit now.
    pub(super) fn check_room(&self, is_forwarded: bool, length: usize) -> Result<(), Failure> {
        if length <= SHORT_BYTES_MAX { Ok(()) } else { self.claim(is_forwarded, length).map(drop) }
    }

    /// Counts a long answer against the budget until it is sent. Of a stream, the first chunk counts: a watch holds it
    /// until that is sent, and a download until its end, since its other chunks are no longer.
    ///
    /// # Errors
    /// 503 if the answer does not fit.
    pub(super) fn admit(
        &self,
        response: Response,
        is_forwarded: bool,
        disconnect: Option<Disconnect>,
    ) -> Result<Response, Failure> {
        let length = response.body().size_hint().exact();
        if length.is_some_and(|length| length <= SHORT_BYTES_MAX as u64) {
            return Ok(response);
        }

        let (mut head, body) = response.into_parts();
        head.headers.extend(length.map(|length| (CONTENT_LENGTH, length.into())));
        let mut rest = body.into_data_stream();
        let first = match rest.next().now_or_never() {
            Some(Some(Ok(first))) if first.len() > SHORT_BYTES_MAX => first,
            Some(None) => return Ok(Response::from_parts(head, Body::empty())),
            short => {
                return Ok(Response::from_parts(head, Body::from_stream(stream::iter(short.flatten()).chain(rest))));
            }
        };

        let (awaits_client, progress) = watch::channel(true);
        let share = Arc::new(Share { _permit: self.claim(is_forwarded, first.len())?, awaits_client });
        if let Some(disconnect) = disconnect {
            task::spawn(disconnect_if_stalled(progress, self.stall_timeout, disconnect));
        }

        let is_watch = head.headers.get(CONTENT_TYPE).is_some_and(|kind| kind == "text/event-stream");
        let chunk = Bytes::from_owner(Counted { bytes: first, _share: share.clone() });
        let mut delivery = Delivery { chunk, rest, share: Some(share), is_watch };
        Ok(Response::from_parts(head, Body::from_stream(stream::poll_fn(move |cx| delivery.poll(cx)))))
    }

    fn claim(&self, is_forwarded: bool, length: usize) -> Result<OwnedSemaphorePermit, Failure> {
        let budget = if is_forwarded { &self.of_gateways } else { &self.of_clients };
        budget.claim(length).ok_or_else(|| {
            let why = format!("answers to other requests fill this gateway's {} MiB buffer for them", BYTES_MAX >> 20);
            Failure::busy(why).hint("ask again in a second, or for fewer sensors")
        })
    }
}

impl Delivery {
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, axum::Error>>> {
        if self.chunk.is_empty() {
            // An empty slice would keep the whole chunk.
            self.chunk = Bytes::new();
            if self.is_watch {
                self.share = None;
            }

            match self.rest.poll_next_unpin(cx) {
                Poll::Ready(Some(Ok(chunk))) => self.chunk = chunk,
                Poll::Pending => {
                    self.set_awaits_client(false);
                    return Poll::Pending;
                }
                end => return end,
            }
        }

        self.set_awaits_client(true);
        Poll::Ready(Some(Ok(self.chunk.split_to(self.chunk.len().min(SHORT_BYTES_MAX)))))
    }

    fn set_awaits_client(&self, awaits_client: bool) {
        if let Some(share) = &self.share {
            share.awaits_client.send_replace(awaits_client);
        }
    }
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Ends when the answer's share is free again.
///
/// The kernel accepts further parts only once a third of its buffer is free, which takes a slow client minutes. A change
/// of the send queue therefore counts as reading too.
async fn disconnect_if_stalled(mut awaits_client: watch::Receiver<bool>, timeout: Duration, connection: Disconnect) {
    let (mut idle_checks, mut last_queue) = (0, None);
    while idle_checks < STALL_CHECKS {
        match tokio::time::timeout(timeout / STALL_CHECKS, awaits_client.changed()).await {
            Ok(Ok(())) => (idle_checks, last_queue) = (0, None),
            Ok(Err(_)) => return,
            // The gateway is still reading the next page of a download.
            Err(_) if !*awaits_client.borrow() => {}
            Err(_) => {
                let queue = connection.addresses.and_then(|(own, peer)| send_queue(own, peer));
                idle_checks = if last_queue.is_some() && last_queue != queue { 0 } else { idle_checks + 1 };
                last_queue = queue;
            }
        }
    }
    connection.token.cancel();
}

#[cfg(test)]
mod tests;
