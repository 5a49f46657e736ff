//! The events of `GET /v1/monitor`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::Time;

/// The event `message`: a message between two gateways.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct MessageRow {
    /// When the gateway that reports it has sent or received it.
    pub time: Time,
    /// The sender.
    pub from: String,
    /// The recipient.
    pub to: String,
    /// Its type, such as `HEARTBEAT`.
    #[serde(rename = "type")]
    pub kind: String,
    /// The type of the message that a `RELAY` or `RELAY_ANSWER` carries.
    pub carries: Option<String>,
    /// What matters about it, for people. The wording may change.
    pub about: String,
    /// True for what a healthy cluster sends all the time.
    pub routine: bool,
    /// True if the partition of a trial cluster holds it back. It arrives after the healing, or never.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// The time in microseconds on the machine's monotonic clock, which orders the events of gateways on one machine.
    pub monotonic_us: u64,
}

/// The event `note`: what the messages have achieved at a gateway.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct NoteRow {
    /// When it happened.
    pub time: Time,
    /// Where it happened.
    pub gateway: String,
    /// What the gateway does, such as `leads in term 2`.
    pub text: String,
    /// As in a message.
    pub monotonic_us: u64,
}
