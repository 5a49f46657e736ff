//! Limits long-lived requests, such as watches, to leave room for others.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use axum::body::Body;
use axum::extract::Request;
use axum::http::{HeaderValue, header};
use axum::response::{IntoResponse, Response};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use tokio::sync::Semaphore;
use tracing::warn;

use crate::http::body::discard;
use crate::http::error::Failure;

/// Watches and streams of readings at a time: three quarters of all connections (`server.rs`).
const STREAMS_MAX: usize = 384;

/// Counts the open watches and streams.
#[derive(Clone)]
pub(super) struct StreamLimit {
    free: Arc<Semaphore>,
    /// Whether the last request for a slot was refused.
    full: Arc<AtomicBool>,
}

impl Default for StreamLimit {
    fn default() -> Self {
        Self { free: Arc::new(Semaphore::new(STREAMS_MAX)), full: Arc::default() }
    }
}

/// Reserves a slot for a request until its response ends, or refuses it if none is free.
pub(super) async fn hold(
    slots: &StreamLimit,
    request: Request,
    answer: impl FnOnce(Request) -> BoxFuture<'static, Response>,
) -> Response {
    let slot = slots.free.clone().try_acquire_owned();
    let was_full = slots.full.swap(slot.is_err(), Ordering::Relaxed);
    if slot.is_err() && !was_full {
        warn!(places = STREAMS_MAX, "no more watches and streams of readings are accepted");
    }

    let Ok(slot) = slot else {
        let waits = request.headers().contains_key(header::EXPECT);
        discard(waits, request.into_body());
        let why = format!("{STREAMS_MAX} watches and streams of readings are open, which is the limit; close some");
        let mut refusal = Failure::busy(why).into_response();
        // Keeping the connection alive would occupy a connection slot.
        refusal.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        return refusal;
    };

    // The body owns the slot, which is free again when the body is dropped.
    answer(request).await.map(|body| {
        let parts = body.into_data_stream().map(move |part| {
            let _slot = &slot;
            part
        });
        Body::from_stream(parts)
    })
}
