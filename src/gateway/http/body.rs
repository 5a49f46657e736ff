//! Bodies of requests: read whole before their handler runs, or thrown away with a refusal.

use std::pin::pin;
use std::time::Duration;

use axum::body::{Body, BodyDataStream, Bytes};
use axum::http::{HeaderMap, StatusCode, header};
use futures_util::{FutureExt, StreamExt};
use hyper::body::Body as _;

use crate::http::budget::{Budget, SHORT_BYTES_MAX};
use crate::http::error::Failure;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_config::rules;
use sensorctl_core::data::roster::Role;
use sensorctl_runtime::task;

/// Largest body of a request, in bytes.
const BYTES_MAX: usize = 4 * 1024 * 1024;
/// Largest body of an administrator's request: the longest rules, with their quotes and line feeds escaped.
pub(super) const ADMIN_BYTES_MAX: usize = 2 * rules::TEXT_BYTES_MAX;
/// How long a body may take to arrive.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long the rest of a refused body is drained.
const DISCARD_TIMEOUT: Duration = Duration::from_secs(30);

/// All bytes of the body of a request for a route that needs `role`.
///
/// # Errors
/// If it is too long or too slow, breaks off, or does not fit the budget.
pub(super) async fn bytes_of(
    budget: &Budget,
    role: Option<Role>,
    headers: &HeaderMap,
    body: Body,
) -> Result<Bytes, Failure> {
    // Routes below the write role never draw on the budget.
    let bytes_max = match role {
        Some(Role::Admin) => ADMIN_BYTES_MAX,
        Some(Role::Write) => BYTES_MAX,
        Some(Role::Read) | None => SHORT_BYTES_MAX,
    };

    let announced = body.size_hint().lower();
    let mut parts = body.into_data_stream();
    let outcome = {
        let mut reading = pin!(read(budget, bytes_max, announced, &mut parts));
        // A short body has come with its head, and needs no timer.
        match reading.as_mut().now_or_never() {
            Some(outcome) => Ok(outcome),
            None => tokio::time::timeout(TIMEOUT, reading).await,
        }
    };

    let Ok(outcome) = outcome else {
        let why = format!("the request body did not arrive within {} s", TIMEOUT.as_secs());
        return Err(Failure::new(StatusCode::REQUEST_TIMEOUT, ErrorKind::Timeout, why));
    };
    outcome.inspect_err(|_| discard(headers.contains_key(header::EXPECT), Body::from_stream(parts)))
}

async fn read(budget: &Budget, bytes_max: usize, announced: u64, parts: &mut BodyDataStream) -> Result<Bytes, Failure> {
    let too_long = || {
        let why = format!("a request body has at most {bytes_max} bytes; send several");
        Failure::new(StatusCode::PAYLOAD_TOO_LARGE, ErrorKind::TooLarge, why)
    };
    let announced = usize::try_from(announced).ok().filter(|length| *length <= bytes_max).ok_or_else(too_long)?;
    let mut all = budget.buffer();
    if announced > SHORT_BYTES_MAX {
        all.reserve(announced)?;
    }

    // A short body comes in one part, which needs no copy.
    let mut first = Bytes::new();
    while let Some(part) = parts.next().await {
        let part = part.map_err(|error| Failure::bad_request(format!("the request body broke off: {error}")))?;
        if first.len() + all.len() + part.len() > bytes_max {
            return Err(too_long());
        }
        if first.len() + all.len() == 0 {
            first = part;
        } else {
            all.push(&std::mem::take(&mut first))?;
            all.push(&part)?;
        }
    }
    Ok(if all.len() == 0 { first } else { all.into() })
}

/// Drains a refused body while the response is sent. Closing before the client has finished would reset the connection,
/// and the client would miss the response (RFC 9112, section 9.6). A client that `waits` for `100 Continue` sends
/// nothing.
pub(super) fn discard(waits: bool, body: Body) {
    if !waits && !body.is_end_stream() {
        let rest = body.into_data_stream().take_while(|part| std::future::ready(part.is_ok()));
        task::spawn(tokio::time::timeout(DISCARD_TIMEOUT, rest.for_each(|_| std::future::ready(()))));
    }
}
