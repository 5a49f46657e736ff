//! The outputs of a gateway.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;
use crate::kinds::TargetKind;

/// The answer to `GET /v1/outputs`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OutputList {
    /// `sensorctl/outputs/v1`.
    pub schema: String,
    /// The outputs of the gateway that answers.
    pub outputs: Vec<OutputStatus>,
}

/// One output on one gateway. Counts begin when the output starts.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OutputStatus {
    /// The output's name.
    pub name: String,
    /// `influx`, `prometheus`, `nats`, `parquet` or `mqtt`.
    pub kind: TargetKind,
    /// The server, folder or bucket.
    pub address: String,
    /// The gateway.
    pub gateway: String,
    /// The gateway's region.
    pub region: String,
    /// The result of the last request.
    pub state: OutputState,
    /// Whether this gateway is the sender of the estimates.
    pub sends_estimates: bool,
    /// The gateways whose readings this gateway sends.
    pub sends_readings_of: Vec<String>,
    /// The sites whose readings this output leaves out, and that have no output of their own.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub missing_sites: Vec<String>,
    /// The age of the oldest value that is next to be sent; null if none waits.
    pub lag_ms: Option<u64>,
    /// Values that the target has accepted.
    pub sent: u64,
    /// Values that the target has refused for good, or that were deleted before they could be sent.
    pub skipped: u64,
    /// The last error, even if the output has recovered since.
    pub last_error: Option<String>,
    /// Its time, in RFC 3339.
    pub last_error_at: Option<Time>,
    /// What `status` reports of this output.
    pub problems: Vec<String>,
    /// The last time span that was sent again.
    pub resend: Option<Resend>,
}

/// Whether a target accepts requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OutputState {
    #[default]
    Starting,
    Ok,
    Failing,
}

/// The answer to `POST /v1/outputs/{name}/test`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OutputTest {
    /// The gateway that has tested the output.
    pub gateway: String,
    /// What is wrong; null if the test has passed.
    pub failed: Option<String>,
}

/// The body of `POST /v1/outputs/{name}/resend`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResendRequest {
    /// The beginning of the span, in milliseconds since 1970.
    pub from_ms: u64,
    /// The end of the span, exclusive.
    pub to_ms: u64,
    /// Send the estimates too. One gateway of a region is enough for that.
    #[serde(default)]
    pub estimates: bool,
    /// Send no readings, and only the estimates after this checkpoint: the `after` of a gap.
    #[serde(default)]
    pub after: Option<u64>,
    /// Up to this checkpoint, skip derived and calibrated values that cannot be computed. A later gap ends the resend.
    #[serde(default)]
    pub skip_until: Option<u64>,
}

/// Checkpoints whose readings a gateway lacks, so that it cannot compute their derived and calibrated values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CheckpointGap {
    /// The checkpoint before the first of them.
    pub after: u64,
    /// The last of them.
    pub last: u64,
}

/// The progress of a time span that is sent again.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct Resend {
    /// Distinguishes it from other spans of the same output and gateway.
    pub id: u64,
    /// Whether it has ended.
    pub done: bool,
    /// Values that the target has.
    pub sent: u64,
    /// Values that the target has refused, or that are no longer stored.
    pub skipped: u64,
    /// Why values were skipped, or why it ended early.
    pub error: Option<String>,
    /// The gap at which the estimates have ended. Another gateway of the region may be able to go on.
    pub gap: Option<CheckpointGap>,
}
