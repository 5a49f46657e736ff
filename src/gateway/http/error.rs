//! Error responses: a machine-readable kind, a message, and a remedy.

use axum::Json;
use axum::http::{HeaderName, HeaderValue, StatusCode};
use axum::response::{IntoResponse, Response};
use tokio::task::JoinError;

use axum::http::header::RETRY_AFTER;
use sensorctl_api::kinds::{ErrorCause, ErrorKind};
use sensorctl_api::model::{ApiError, ApiErrorBody};
use sensorctl_core::data::roster::NotAdmitted;
use sensorctl_core::interface::event::RefusedCommand;
use sensorctl_runtime::guard::Panic;
use sensorctl_runtime::runner::AskError;
use sensorctl_runtime::storage::ReadError;

/// The header of a redirect that names the leader.
pub(super) const LEADER: HeaderName = HeaderName::from_static("sensorctl-leader");
/// The header of a failure that an election will end. Its value is [`NOT_BEGUN`] or [`INTERRUPTED`].
pub(super) const NO_LEADER: HeaderName = HeaderName::from_static("sensorctl-no-leader");
/// No leader has got the request.
pub(super) const NOT_BEGUN: &str = "not-begun";
/// The leader was lost while it had the request.
const INTERRUPTED: &str = "interrupted";

/// An answer that is not 2xx.
#[derive(Debug)]
pub(crate) struct Failure {
    status: StatusCode,
    error: Box<ApiError>,
    /// The gateway that can do what was asked.
    leader: Option<Box<HeaderValue>>,
    no_leader: Option<NoLeader>,
}

/// How far a request got that has failed for lack of a leader.
#[derive(Clone, Copy, Debug)]
pub(super) enum NoLeader {
    NotBegun,
    Interrupted,
}

impl Failure {
    pub(super) fn new(status: StatusCode, kind: ErrorKind, message: impl Into<String>) -> Self {
        Self {
            status,
            error: Box::new(ApiError { kind, message: message.into(), hint: None, api: None, cause: None }),
            leader: None,
            no_leader: None,
        }
    }

    /// The error that another gateway has answered with. Its redirect is not passed on.
    pub(super) fn passed_on(status: StatusCode, error: ApiError) -> Self {
        Self { status, error: Box::new(ApiError { api: None, ..error }), leader: None, no_leader: None }
    }

    pub(super) fn bad_request(why: impl ToString) -> Self {
        Self::new(StatusCode::BAD_REQUEST, ErrorKind::BadRequest, why.to_string())
    }

    pub(super) fn not_found(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_FOUND, ErrorKind::NotFound, message)
    }

    pub(super) fn gone(message: impl Into<String>) -> Self {
        Self::new(StatusCode::GONE, ErrorKind::Gone, message)
    }

    /// The request is understood, but the present state does not allow it.
    pub(super) fn refused(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, ErrorKind::Refused, message)
    }

    /// A limit is reached, and the same request may work a moment later.
    pub(super) fn busy(message: impl Into<String>) -> Self {
        Self::new(StatusCode::SERVICE_UNAVAILABLE, ErrorKind::Busy, message)
    }

    pub(super) fn into_message(self) -> String {
        self.error.message
    }

    /// Appends to the message.
    pub(super) fn adding(mut self, more: &str) -> Self {
        self.error.message.push_str(more);
        self
    }

    pub(super) fn hint(mut self, hint: impl Into<String>) -> Self {
        self.error.hint = Some(hint.into());
        self
    }

    /// The same failure in other words.
    pub(super) fn with_message(mut self, message: String) -> Self {
        self.error.message = message;
        self
    }

    /// Marks a failure that an election will end.
    pub(super) fn without_leader(mut self, progress: NoLeader) -> Self {
        self.no_leader = Some(progress);
        self
    }

    /// Ask the leader instead, at this address if it is known.
    pub(super) fn redirect(leader: &str, api: Option<String>) -> Self {
        let mut failure =
            Self::new(StatusCode::CONFLICT, ErrorKind::Redirect, format!("only the leader can do this: ask {leader}"));
        failure.error.api = api;
        failure.leader = leader.parse().ok().map(Box::new);
        failure
    }
}

impl IntoResponse for Failure {
    fn into_response(self) -> Response {
        let leader = self.leader.map(|leader| [(LEADER, *leader)]);
        let retry = (self.error.kind == ErrorKind::Busy).then_some([(RETRY_AFTER, "1")]);
        let no_leader = self.no_leader.map(|progress| match progress {
            NoLeader::NotBegun => [(NO_LEADER, NOT_BEGUN)],
            NoLeader::Interrupted => [(NO_LEADER, INTERRUPTED)],
        });
        (self.status, leader, no_leader, retry, Json(ApiErrorBody { error: *self.error })).into_response()
    }
}

impl From<AskError> for Failure {
    fn from(error: AskError) -> Self {
        match error {
            AskError::Stopped => Self::new(StatusCode::SERVICE_UNAVAILABLE, ErrorKind::Stopped, error.to_string()),
            AskError::TimedOut(_) => Self::new(StatusCode::GATEWAY_TIMEOUT, ErrorKind::Timeout, error.to_string()),
        }
    }
}

impl From<JoinError> for Failure {
    fn from(error: JoinError) -> Self {
        let why = error.to_string();
        match error.try_into_panic().ok().and_then(|payload| payload.downcast::<Panic>().ok()) {
            Some(panic) => Self::from(*panic),
            None => Self::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorKind::Store, why),
        }
    }
}

impl From<Panic> for Failure {
    fn from(panic: Panic) -> Self {
        Self::new(
            StatusCode::INTERNAL_SERVER_ERROR,
            ErrorKind::Internal,
            format!("the request has met an internal error: {panic}"),
        )
        .hint("the gateway goes on running. Please report this, with the request and the gateway's log")
    }
}

impl From<ReadError> for Failure {
    fn from(error: ReadError) -> Self {
        Self::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorKind::Store, error.to_string())
    }
}

impl From<RefusedCommand> for Failure {
    fn from(why: RefusedCommand) -> Self {
        let (status, kind) = match why {
            RefusedCommand::Reading { .. }
            | RefusedCommand::SystemChannel(_)
            | RefusedCommand::Token(_)
            | RefusedCommand::Rules(_) => (StatusCode::BAD_REQUEST, ErrorKind::BadRequest),
            RefusedCommand::NotAdmitted(_) => (StatusCode::FORBIDDEN, ErrorKind::Forbidden),
            RefusedCommand::UnknownNode(_)
            | RefusedCommand::UnknownRegion(_)
            | RefusedCommand::UnknownChannel(_)
            | RefusedCommand::UnknownAlarm(_) => (StatusCode::NOT_FOUND, ErrorKind::NotFound),
            RefusedCommand::IsVoter(_)
            | RefusedCommand::IsAlive(_)
            | RefusedCommand::NotGone(_)
            | RefusedCommand::LastVoter(_)
            | RefusedCommand::CannotLead(..)
            | RefusedCommand::Unreached(..)
            | RefusedCommand::NoHistory
            | RefusedCommand::IsFlat
            | RefusedCommand::IsOpen
            | RefusedCommand::Unheard(_)
            | RefusedCommand::OutpostAsked
            | RefusedCommand::IsOutpost(_)
            | RefusedCommand::LinksOpen
            | RefusedCommand::RulesChanged
            | RefusedCommand::KnownRegion(_)
            | RefusedCommand::NoVoters(_)
            | RefusedCommand::HasMajority(_)
            | RefusedCommand::NoCandidate(_)
            | RefusedCommand::NotOfRegion(..)
            | RefusedCommand::LastRegion(_) => (StatusCode::CONFLICT, ErrorKind::Refused),
            RefusedCommand::TooManyTestEntries | RefusedCommand::HistoryBehind => {
                (StatusCode::SERVICE_UNAVAILABLE, ErrorKind::Busy)
            }
            RefusedCommand::NoTurn => (StatusCode::SERVICE_UNAVAILABLE, ErrorKind::NoTurn),
            RefusedCommand::DiskBehind
            | RefusedCommand::NotStored(_)
            | RefusedCommand::ClockSetBack
            | RefusedCommand::NoLeader
            | RefusedCommand::NotJoined(_)
            | RefusedCommand::TooFewPeers { .. }
            | RefusedCommand::Deposed => (StatusCode::SERVICE_UNAVAILABLE, ErrorKind::NotReady),
        };

        let mut failure = Self::new(status, kind, why.to_string());
        failure.error.hint = remedy(&why);
        failure.error.cause = match why {
            RefusedCommand::NoLeader => Some(ErrorCause::NoLeader),
            RefusedCommand::RulesChanged => Some(ErrorCause::RulesChanged),
            _ => None,
        };
        match why {
            RefusedCommand::NoLeader => failure.without_leader(NoLeader::NotBegun),
            RefusedCommand::Deposed => failure.without_leader(NoLeader::Interrupted),
            _ => failure,
        }
    }
}

/// The command that helps, if there is one.
fn remedy(why: &RefusedCommand) -> Option<String> {
    match why {
        RefusedCommand::NoLeader => Some("`sensorctl status` shows when there is a leader".to_owned()),
        RefusedCommand::CannotLead(..) | RefusedCommand::Unreached(..) => {
            Some("`sensorctl status` shows the voters and leaders, and which gateways are reachable".to_owned())
        }
        RefusedCommand::IsVoter(node) => Some(format!("remove it from the voters first: sensorctl remove {node}")),
        RefusedCommand::RulesChanged => {
            Some("`sensorctl rules history` shows who changed the rules; then try again".to_owned())
        }
        RefusedCommand::UnknownAlarm(_) => Some("`sensorctl alarms` lists all alarms".to_owned()),
        RefusedCommand::UnknownNode(_) => Some("`sensorctl status` lists all nodes".to_owned()),
        RefusedCommand::UnknownChannel(key) => Some(format!("`sensorctl get '{}:*'` lists its channels", key.origin)),
        RefusedCommand::UnknownRegion(_) => Some("`sensorctl regions` lists them".to_owned()),
        RefusedCommand::HasMajority(_) => Some("if it still commits no checkpoints, try again in a minute".to_owned()),
        RefusedCommand::NoCandidate(region) => {
            Some(format!("start one, or add one: `sensorctl token gateway --region {region}`"))
        }
        RefusedCommand::IsFlat => Some("`sensorctl cluster grow` adds a top level".to_owned()),
        RefusedCommand::NotAdmitted(NotAdmitted::Removed) => {
            Some("write to another gateway; `sensorctl token gateway` there lets this machine join again".to_owned())
        }
        RefusedCommand::Unheard(_) => Some("start them, and try again".to_owned()),
        RefusedCommand::LinksOpen => {
            Some("run `sensorctl secure links` first to secure the links between gateways".to_owned())
        }
        _ => None,
    }
}

pub(super) async fn no_such_path() -> Failure {
    Failure::not_found("no such path").hint("paths begin with /v1/, or are /livez, /readyz and /metrics")
}

pub(super) async fn no_such_method() -> Failure {
    Failure::new(StatusCode::METHOD_NOT_ALLOWED, ErrorKind::BadRequest, "this path does not take that method")
}
