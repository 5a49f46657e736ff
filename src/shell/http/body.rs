//! Bodies of requests: read whole before their handler runs, or thrown away with a refusal.

use std::pin::pin;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, StatusCode, header};
use futures_util::{FutureExt, StreamExt};
use hyper::body::Body as _;

use crate::http::error::Failure;
use sensorctl_runtime::task;

/// Largest body of a request, in bytes.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// How long a body may take to arrive.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the rest of a refused body is thrown away.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);

/// All bytes of a request's body.
///
/// # Errors
/// If it is too long or too slow, or breaks off.
pub(super) async fn bytes_of(headers: &HeaderMap, body: Body) -> Result<Bytes, Failure> {
    let too_long = |rest| {
        discard(headers.contains_key(header::EXPECT), rest);
        let why = format!("a request body has at most {BYTES_MAX} bytes; send several");
        Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "too_large", why)
    };
    if body.size_hint().lower() > BYTES_MAX as u64 {
        return Err(too_long(body));
    }
    let mut reading = pin!(read(body));
    // A short body has come with its head, and needs no timer.
    let outcome = match reading.as_mut().now_or_never() {
        Some(outcome) => Ok(outcome),
        None => tokio::time::timeout(TIMEOUT, reading).await,
    };
    match outcome {
        Ok(Ok(bytes)) => Ok(bytes),
        Ok(Err(Unread::TooLong(rest))) => Err(too_long(rest)),
        Ok(Err(Unread::Broken(error))) => Err(Failure::bad_request(format!("the request body broke off: {error}"))),
        Err(_) => {
            let why = format!("the request body did not arrive within {} s", TIMEOUT.as_secs());
            Err(Failure::new(StatusCode::REQUEST_TIMEOUT, "timeout", why))
        }
    }
}

enum Unread {
    /// With the rest.
    TooLong(Body),
    Broken(axum::Error),
}

async fn read(body: Body) -> Result<Bytes, Unread> {
    let mut parts = body.into_data_stream();
    // A short body comes in one part, which needs no copy.
    let (mut first, mut all) = (Bytes::new(), Vec::new());
    while let Some(part) = parts.next().await {
        let part = part.map_err(Unread::Broken)?;
        if first.is_empty() {
            first = part;
        } else {
            if all.is_empty() {
                all.extend_from_slice(&first);
            }
            all.extend_from_slice(&part);
        }
        if first.len().max(all.len()) > BYTES_MAX {
            return Err(Unread::TooLong(Body::from_stream(parts)));
        }
    }
    Ok(if all.is_empty() { first } else { all.into() })
}

/// Throws away the rest of a refused body while the answer goes out. A connection that is closed before its sender has sent
/// all is reset, and the sender does not get to read the answer (RFC 9112, section 9.6). One that `waits` for leave to send
/// sends nothing.
pub(super) fn discard(waits: bool, body: Body) {
    if !waits && !body.is_end_stream() {
        let rest = body.into_data_stream().take_while(|part| std::future::ready(part.is_ok()));
        task::spawn(tokio::time::timeout(DISCARD_TIMEOUT, rest.for_each(|_| std::future::ready(()))));
    }
}
