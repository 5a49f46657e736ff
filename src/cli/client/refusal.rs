//! Converts non-2xx responses into command errors.

use reqwest::{Response, StatusCode};

use crate::error::{CliError, Kind};
use sensorctl_api::kinds::{ErrorCause, ErrorKind};
use sensorctl_api::model::{ApiError, ApiErrorBody};

/// Why a request failed.
#[derive(Debug)]
pub(crate) enum RequestError {
    /// The gateway answered with an error of the API.
    Refused(ApiError),
    /// No response, or one that is not from the API.
    Other(CliError),
}

impl RequestError {
    /// Whether the gateway answered with this `kind` of error (see `http.md`).
    pub(crate) fn is(&self, kind: ErrorKind) -> bool {
        matches!(self, Self::Refused(error) if error.kind == kind)
    }

    pub(crate) fn has_cause(&self, cause: ErrorCause) -> bool {
        matches!(self, Self::Refused(error) if error.cause == Some(cause))
    }
}

impl From<CliError> for RequestError {
    fn from(error: CliError) -> Self {
        Self::Other(error)
    }
}

impl From<RequestError> for CliError {
    fn from(error: RequestError) -> Self {
        let ApiError { kind, message, hint, api, .. } = match error {
            RequestError::Refused(error) => error,
            RequestError::Other(error) => return error,
        };
        let hint = match (&kind, api) {
            (ErrorKind::Unauthorized, _) => Some(TOKEN_HINT.to_owned()),
            (_, Some(api)) => Some(format!("ask the leader at {api}")),
            (ErrorKind::BadRequest, _) if lacks_field(&message) => {
                Some("this gateway runs an older version: upgrade it first".to_owned())
            }
            (_, None) => hint,
        };
        let kind = match kind {
            // A gateway that is shutting down still responds.
            ErrorKind::Timeout | ErrorKind::Stopped | ErrorKind::Unreachable | ErrorKind::Incomplete => {
                Kind::Unreachable
            }
            ErrorKind::BadRequest => Kind::Usage,
            ErrorKind::NoTurn => Kind::Unhealthy,
            _ => Kind::Failed,
        };
        Self { hint, ..Self::new(kind, message) }
    }
}

const TOKEN_HINT: &str = "`sensorctl context add NAME TOKEN` saves a token here; scripts can set SENSORCTL_TOKEN";

/// Longer responses of other servers are not quoted.
const QUOTED_BYTES_MAX: usize = 300;

/// The response if it is a success, else its error.
pub(super) async fn checked(response: Response) -> Result<Response, RequestError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let server = response.url().authority().to_owned();
    let text = response.text().await.unwrap_or_default();
    Err(match serde_json::from_str(&text) {
        Ok(ApiErrorBody { error }) => RequestError::Refused(error),
        Err(_) => not_from_api(&server, status, text.trim()).into(),
    })
}

/// The error for a response that is not the API's. Only one line of plain text is quoted, such as a proxy's reason.
fn not_from_api(server: &str, status: StatusCode, body: &str) -> CliError {
    let is_plain_line = body.len() <= QUOTED_BYTES_MAX && !body.contains(|c: char| c == '<' || c.is_control());
    if is_plain_line {
        return CliError::failed(format!("the node answered {status}: {body}"));
    }

    CliError::failed(format!("{server} answered {status}, and not as a gateway does"))
        .hint("another server or a proxy has this address; name a gateway's with --node")
}

/// Whether the gateway has refused a request of this program for a field that only newer versions know.
fn lacks_field(message: &str) -> bool {
    (message.contains("the JSON body") || message.contains("query string")) && message.contains("unknown field")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_of_another_server_is_not_quoted_and_a_plain_reason_is() {
        let message = |body| not_from_api("127.0.0.1:7501", StatusCode::NOT_FOUND, body).message;

        for page in ["<!DOCTYPE html><title>Not found</title>", "first\nsecond", "\u{1b}[2J"] {
            assert_eq!(message(page), "127.0.0.1:7501 answered 404 Not Found, and not as a gateway does");
        }
        assert!(message("no healthy upstream").ends_with("404 Not Found: no healthy upstream"));
    }

    #[test]
    fn only_an_unknown_field_of_the_request_is_blamed_on_an_older_gateway() {
        let hint = |message: &str| {
            let error = ApiError {
                kind: ErrorKind::BadRequest,
                message: message.to_owned(),
                hint: None,
                api: None,
                cause: None,
            };
            CliError::from(RequestError::Refused(error)).hint
        };
        let older = "Failed to deserialize the JSON body into the target type: filtered: unknown field `filtered`";
        assert!(hint(older).unwrap().contains("older version"));
        assert!(hint("Failed to deserialize query string: region: unknown field `region`").is_some());
        assert_eq!(hint("line 2: unknown field `topik`"), None);
    }
}
