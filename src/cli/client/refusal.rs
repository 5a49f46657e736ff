//! Converts non-2xx responses into command errors.

use reqwest::Response;

use crate::client::compat;
use crate::error::{CliError, Kind};
use sensorctl_gateway::api::model::{ApiError, ApiErrorBody};

/// Why a request failed.
#[derive(Debug)]
pub enum RequestError {
    /// The gateway answered with an error of the API.
    Refused(ApiError),
    /// No response, or one that is not from the API.
    Other(CliError),
}

impl RequestError {
    /// Whether the gateway answered with this `kind` of error (see `http.md`).
    pub fn is(&self, kind: &str) -> bool {
        matches!(self, Self::Refused(error) if error.kind == kind)
    }
}

impl From<CliError> for RequestError {
    fn from(error: CliError) -> Self {
        Self::Other(error)
    }
}

impl From<RequestError> for CliError {
    fn from(error: RequestError) -> Self {
        let ApiError { kind, message, hint, api } = match error {
            RequestError::Refused(error) => error,
            RequestError::Other(error) => return error,
        };
        let hint = match (kind.as_str(), api) {
            ("unauthorized", _) => Some(TOKEN_HINT.to_owned()),
            (_, Some(api)) => Some(format!("ask the leader at {api}")),
            ("bad_request", _) if compat::lacks_field(&message) => {
                Some("this gateway runs an older version: upgrade it first".to_owned())
            }
            (_, None) => hint,
        };
        let kind = match kind.as_str() {
            // A gateway that is shutting down still responds.
            "timeout" | "stopped" | "unreachable" | "incomplete" => Kind::Unreachable,
            "bad_request" => Kind::Usage,
            "no_turn" => Kind::Unhealthy,
            _ => Kind::Failed,
        };
        Self { kind, message, hint }
    }
}

const TOKEN_HINT: &str = "`sensorctl context add NAME TOKEN` saves a token here; scripts can set SENSORCTL_TOKEN";

/// The response if it is a success, else its error.
pub(super) async fn checked(response: Response) -> Result<Response, RequestError> {
    let status = response.status();
    if status.is_success() {
        return Ok(response);
    }
    let text = response.text().await.unwrap_or_default();
    Err(match serde_json::from_str(&text) {
        Ok(ApiErrorBody { error }) => RequestError::Refused(error),
        Err(_) => CliError::failed(format!("the node answered {status}: {}", text.trim())).into(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unknown_field_of_the_request_is_blamed_on_an_older_gateway() {
        let hint = |message: &str| {
            let error = ApiError { kind: "bad_request".to_owned(), message: message.to_owned(), hint: None, api: None };
            CliError::from(RequestError::Refused(error)).hint
        };
        let older = "Failed to deserialize the JSON body into the target type: filtered: unknown field `filtered`";
        assert!(hint(older).unwrap().contains("older version"));
        assert_eq!(hint("line 2: unknown field `topik`"), None);
    }
}
