//! The body of an error.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::kinds::{ErrorCause, ErrorKind};

/// Any answer that is not 2xx.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiErrorBody {
    /// What went wrong.
    pub error: ApiError,
}

/// An error, and what to do about it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiError {
    /// For programs: `not_found`, `bad_request`, `not_ready`, `redirect`, `gone`, `timeout`, …
    pub kind: ErrorKind,
    /// For people.
    pub message: String,
    /// A suggested remedy, for people.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// With kind `redirect`: HTTP address of the node to ask instead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub api: Option<String>,
    /// For programs, where one `kind` has several causes and a retry may help: `no_leader` or `rules_changed`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cause: Option<ErrorCause>,
}
