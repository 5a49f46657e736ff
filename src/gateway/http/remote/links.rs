//! A request over the gateway links. The response comes in parts, and the next part is asked for when the last one is taken.
//! A long body is uploaded in parts before the request itself.

use std::io::{self, Read as _, Write as _};
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::Method;
use axum::response::Response;
use flate2::Compression;
use flate2::read::DeflateDecoder;
use flate2::write::DeflateEncoder;
use futures_util::{StreamExt as _, stream};
use tokio::time::Instant;

use crate::http::remote::departure::unless_gone;
use crate::http::state::Api;
use sensorctl_api::request::Request;
use sensorctl_core::cluster::queries::PART_BYTES_MAX;
use sensorctl_core::data::roster::Role;
use sensorctl_core::interface::message::query::Ask;
use sensorctl_runtime::entropy;
use sensorctl_runtime::runner::QueryError;
use sensorctl_values::id::NodeId;

/// The method of a query that carries a compressed part of the body of the request with the same id.
pub(crate) const UPLOAD: &str = "UPLOAD";
/// How long a later part may take. A gateway that has nothing to send yet sends an empty part before that.
const PART_TIMEOUT: Duration = Duration::from_secs(20);
/// When an unanswered `GET` is sent a second time. The report of a link that has broken on the way can be lost.
const RETRY_DELAY: Duration = Duration::from_secs(15);
/// How often a harmless request is sent again after a link on its way has broken.
const REPEATS_MAX: usize = 3;

pub(super) async fn send(
    api: &Api,
    to: &NodeId,
    request: &Request,
    timeout: Duration,
    is_repeatable: bool,
) -> Result<Response, QueryError> {
    let role = request.role.unwrap_or(Role::Read);
    let ask_once = move |timeout| async move {
        let id = entropy::seed();
        let body = if request.body.len() > PART_BYTES_MAX {
            for part in request.body.chunks(PART_BYTES_MAX) {
                let ask = Ask::Start { method: UPLOAD.to_owned(), path: String::new(), body: compress(part) };
                api.node.query(id, to, role, ask, PART_TIMEOUT).await?;
            }
            Vec::new()
        } else {
            request.body.to_vec()
        };

        let ask = Ask::Start { method: request.method.to_string(), path: request.path.to_string(), body };
        api.node.query(id, to, role, ask, timeout).await.map(|part| (id, part))
    };
    let attempt = || repeat_if_interrupted(ask_once, timeout, if is_repeatable { REPEATS_MAX } else { 0 });
    let (id, first) =
        if request.method == Method::GET { hedge(attempt(), RETRY_DELAY, attempt()).await? } else { attempt().await? };

    let mut head = Response::builder().status(first.status);
    for (name, value) in &first.headers {
        head = head.header(name, value);
    }

    let start = (api.node.clone(), to.clone(), first.more.then_some(1));
    let rest = stream::try_unfold(start, move |(node, to, number)| async move {
        let Some(number) = number else { return Ok(None) };
        let query = node.query(id, &to, role, Ask::Part(number), PART_TIMEOUT);
        let part = unless_gone(&node, &to, query).await.map_err(io::Error::other)?.map_err(io::Error::other)?;
        if part.number != number {
            return Err(io::Error::other("a part of the answer is missing"));
        }
        Ok(Some((decompress(&part.data)?, (node, to, part.more.then_some(number + 1)))))
    });
    let body = Body::from_stream(stream::iter([decompress(&first.data)]).chain(rest));
    head.body(body).map_err(|error| QueryError::Failed(error.to_string()))
}

/// The result of the first attempt that no broken link interrupts. All attempts together have `timeout`.
async fn repeat_if_interrupted<T, F: Future<Output = Result<T, QueryError>>>(
    attempt: impl Fn(Duration) -> F,
    timeout: Duration,
    repeats: usize,
) -> Result<T, QueryError> {
    let deadline = Instant::now() + timeout;
    let mut result = attempt(timeout).await;

    for _ in 0..repeats {
        if !matches!(result, Err(QueryError::Interrupted)) {
            break;
        }
        result = match attempt(deadline.saturating_duration_since(Instant::now())).await {
            Err(QueryError::TimedOut(_)) => Err(QueryError::TimedOut(timeout)),
            result => result,
        };
    }
    result
}

/// The result of `first`, unless `second`, which starts after `delay`, succeeds earlier.
async fn hedge<T, E>(
    first: impl Future<Output = Result<T, E>>,
    delay: Duration,
    second: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    let delayed = async {
        tokio::time::sleep(delay).await;
        second.await
    };
    tokio::select! {
        result = first => result,
        Ok(answer) = delayed => Ok(answer),
    }
}

/// The data of a part, from at most [`PART_BYTES_MAX`] bytes of a body.
pub(crate) fn compress(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).and_then(|()| encoder.finish()).expect("writing to a Vec cannot fail")
}

pub(crate) fn decompress(data: &[u8]) -> io::Result<Bytes> {
    let mut bytes = Vec::new();
    DeflateDecoder::new(data).take(PART_BYTES_MAX as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > PART_BYTES_MAX {
        Err(io::Error::other("a part of the answer is too long"))
    } else {
        Ok(bytes.into())
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use super::*;

    #[tokio::test]
    async fn a_retry_replaces_a_lost_request() {
        assert_eq!(hedge(pending(), Duration::ZERO, ready(Ok::<_, u8>(2))).await, Ok(2));
    }

    #[tokio::test]
    async fn a_failed_retry_does_not_end_a_slow_request() {
        let retried = tokio::sync::Notify::new();
        let slow = async {
            retried.notified().await;
            Ok(1)
        };
        let retry = async {
            retried.notify_one();
            Err("no link")
        };
        assert_eq!(hedge(slow, Duration::ZERO, retry).await, Ok(1));
    }

    #[tokio::test]
    async fn only_an_interrupted_request_is_repeated_and_only_if_it_may_be() {
        let attempts_after = async |error: QueryError, repeats| {
            let attempts = std::cell::Cell::new(0);
            let attempt =
                |_| ready(if attempts.replace(attempts.get() + 1) == 0 { Err(error.clone()) } else { Ok(()) });
            let result = repeat_if_interrupted(attempt, PART_TIMEOUT, repeats).await;
            (attempts.get(), result.is_ok())
        };

        assert_eq!(attempts_after(QueryError::Interrupted, REPEATS_MAX).await, (2, true));
        assert_eq!(attempts_after(QueryError::Interrupted, 0).await, (1, false));
        assert_eq!(attempts_after(QueryError::TimedOut(PART_TIMEOUT), REPEATS_MAX).await, (1, false));
    }

    #[test]
    fn a_part_that_expands_beyond_the_limit_is_refused() {
        assert_eq!(decompress(&compress(&[7; PART_BYTES_MAX])).unwrap().len(), PART_BYTES_MAX);
        assert!(decompress(&compress(&[7; PART_BYTES_MAX + 1])).is_err());
    }
}
