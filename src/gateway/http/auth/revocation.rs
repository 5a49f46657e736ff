//! Ends watches and streams of readings whose caller has lost its role: the token was removed or has expired, or the API was
//! closed.

use std::task::Poll;
use std::time::Duration;

use axum::body::Body;
use axum::http::HeaderMap;
use futures_util::{FutureExt as _, StreamExt as _, stream};

use crate::http::auth::access::Caller;
use sensorctl_core::data::roster::Role;
use sensorctl_runtime::clock::Clock;

/// Time between two checks of a caller.
const INTERVAL: Duration = Duration::from_millis(250);

/// The authorized caller of a long-lived request.
pub(crate) struct Admitted {
    pub caller: Caller,
    pub headers: HeaderMap,
    pub role: Role,
    pub clock: Clock,
}

/// What a body fails with once its caller has lost its role.
#[derive(Debug, thiserror::Error)]
#[error("access has ended: the token was removed or has expired, or the API was closed")]
pub(crate) struct Revoked;

impl Admitted {
    /// Wraps a body so that it fails with [`Revoked`] once the caller loses its role.
    pub(crate) fn guard(self, body: Body) -> Body {
        let mut revoked = Some(self.until_revoked().boxed());
        let mut parts = body.into_data_stream();
        Body::from_stream(stream::poll_fn(move |cx| match revoked.as_mut().map(|revoked| revoked.poll_unpin(cx)) {
            Some(Poll::Pending) => parts.poll_next_unpin(cx).map_err(axum::BoxError::from),
            Some(Poll::Ready(())) => {
                revoked = None;
                Poll::Ready(Some(Err(Revoked.into())))
            }
            None => Poll::Ready(None),
        }))
    }

    async fn until_revoked(self) {
        while self.caller.is_still_allowed(&self.headers, self.role, self.clock.now().wall) {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}
