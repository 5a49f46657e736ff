//! The trait that every target of points implements, and the outcomes of a request.

use std::time::Duration;

use futures_util::future::BoxFuture;

use crate::connect::http::ClientError;
use crate::connect::web::TargetError;
use crate::outputs::points::Point;

/// A database or server that takes points.
pub(super) trait Output: Send + Sync + 'static {
    /// Sends points, which are in the order of their times. Without any, it tests the address and the credentials.
    fn send<'a>(&'a self, points: &'a [Point]) -> BoxFuture<'a, Outcome>;

    /// Whether the target may refuse a point after a later one of the same series.
    fn needs_order(&self) -> bool {
        false
    }

    /// Tests whether the time of a point is within the target's retention. Earlier points can still be sent afterwards.
    fn probe_time<'a>(&'a self, point: &'a Point) -> BoxFuture<'a, Outcome> {
        self.send(std::slice::from_ref(point))
    }

    /// For each point whether the target has it, if the target can be queried.
    fn stored<'a>(&'a self, _points: &'a [Point]) -> BoxFuture<'a, Option<Vec<bool>>> {
        Box::pin(async { None })
    }

    /// The target has acknowledged writes to some gateway, so a write without an acknowledgement has failed.
    fn expect_acks(&self) {}

    /// Whether a target whose acknowledgements are optional has sent one.
    fn has_acked(&self) -> bool {
        false
    }
}

/// The result of one request. Texts are for people: no decision depends on them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The target has stored all points.
    Accepted,
    /// The target has stored all but this many points, which it refuses for good.
    PartlyAccepted(usize, String),
    /// The target refuses this request for good. It may accept some of its points in another.
    Refused(Refusal, String),
    /// The same request may succeed later.
    RetryLater(Down),
    /// Something else answers at the address, such as a login page.
    WrongService(String),
}

/// Why a request was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Refusal {
    /// A point is older than the target's retention.
    TooOld,
    /// The target has a later point of some series, and takes points only in order.
    OutOfOrder,
    /// The target has another value for the time of some point.
    Conflict,
    /// The request exceeds a limit of size.
    TooLarge,
    /// Some point is invalid, or the target refuses everything.
    Invalid,
    /// The target has failed, by itself or because of some point.
    ServerError,
}

/// Why an output cannot start with its settings.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpenError {
    #[error(transparent)]
    Database(#[from] TargetError),
    #[error("the url is invalid")]
    NatsUrl,
    /// The error of [`Destination::parse`](sensorctl_config::files::Destination::parse).
    #[error("{0}")]
    Destination(String),
    #[error(transparent)]
    Bucket(ClientError),
}

/// Why a target accepts nothing now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Down {
    pub why: String,
    /// The pause that the target asks for.
    pub retry_after: Option<Duration>,
    /// The request took too long, and a smaller one may not.
    pub timed_out: bool,
}

impl From<String> for Down {
    fn from(why: String) -> Self {
        Self { why, retry_after: None, timed_out: false }
    }
}

impl Outcome {
    /// Succeeds if everything was accepted.
    pub(crate) fn into_result(self) -> Result<(), Down> {
        match self {
            Self::Accepted => Ok(()),
            Self::RetryLater(down) => Err(down),
            Self::PartlyAccepted(_, why) | Self::Refused(_, why) | Self::WrongService(why) => Err(why.into()),
        }
    }
}

/// What became of values that need not be sent again.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Tally {
    pub accepted: usize,
    /// Values that the target already had.
    pub repeated: usize,
    /// Values that the target will never get.
    pub skipped: usize,
    /// Why the last of them was skipped.
    pub why: Option<String>,
}

impl Tally {
    pub(super) fn skip(&mut self, count: usize, why: &str) {
        if count > 0 {
            self.skipped += count;
            self.why = Some(why.to_owned());
        }
    }
}
