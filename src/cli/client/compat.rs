//! Recognizes released gateways by the text of their errors, which is all that tells them apart.

use crate::error::CliError;
use sensorctl_gateway::api::model::ApiError;

/// Whether the gateway has refused `format=packed` of the history. Up to 0.1.1 it knows no such format, or no such
/// parameter.
pub(crate) fn lacks_packed_history(error: &CliError) -> bool {
    error.message.contains("format")
}

/// Whether a write has timed out at a gateway of the first 0.1.0, which does not say what the write still waits for.
pub(crate) fn is_unexplained_timeout(error: &ApiError) -> bool {
    error.kind == "timeout" && error.message.starts_with("no answer")
}

/// Whether the gateway has refused a request of this program for a field that only newer versions know.
pub(super) fn lacks_field(message: &str) -> bool {
    message.contains("the JSON body") && message.contains("unknown field")
}
