//! The JSON of the HTTP API and of `-o json`.

pub mod alarms;
#[doc(hidden)]
pub mod backtest;
#[doc(hidden)]
pub mod calibrations;
#[doc(hidden)]
pub mod baselines;
#[doc(hidden)]
pub mod corrections;
#[doc(hidden)]
pub mod devices;
#[doc(hidden)]
pub mod effective_rules;
#[doc(hidden)]
pub mod endpoints;
pub mod estimate_parts;
pub mod events;
#[doc(hidden)]
pub mod fleet;
#[doc(hidden)]
pub mod gap;
#[doc(hidden)]
pub mod history_csv;
#[doc(hidden)]
pub mod history_page;
#[doc(hidden)]
pub mod import;
pub mod model;
#[doc(hidden)]
pub mod monitor;
#[doc(hidden)]
pub mod outputs;
pub mod overview;
#[doc(hidden)]
pub mod packed;
#[doc(hidden)]
pub mod probes;
#[doc(hidden)]
pub mod request;
#[doc(hidden)]
pub mod rules;
#[doc(hidden)]
pub mod stamps;
#[doc(hidden)]
pub mod uplink;
#[doc(hidden)]
pub mod warning;

use axum::http::HeaderName;
use jiff::Timestamp;
use jiff::fmt::temporal::DateTimePrinter;
use sensorctl_core::id::{Hash, Index};
use sensorctl_core::time::Wall;

/// RFC 3339 in UTC, to the millisecond.
pub fn rfc3339(wall: Wall) -> String {
    let millis = i64::try_from(wall.as_millis()).unwrap_or(i64::MAX);
    match Timestamp::from_millisecond(millis) {
        Ok(time) => DateTimePrinter::new().precision(Some(3)).timestamp_to_string(&time),
        Err(_) => format!("{millis}ms"),
    }
}

/// Reads the name of a checkpoint: its hash, or its index.
pub fn hash_or_index(text: &str) -> Result<Result<Hash, Index>, String> {
    if let Ok(index) = text.parse() {
        return Ok(Err(Index(index)));
    }
    text.parse().map(Ok).map_err(|_| format!("{text:?} is neither an index nor a hash of 64 hexadecimal digits"))
}

/// In a refusal for a program on the gateway's machine: the data directory, where the owner's secret is.
#[doc(hidden)]
pub const OWNER_DIR: HeaderName = HeaderName::from_static("sensorctl-owner-dir");
/// In a request: the proof that its sender can read that secret.
#[doc(hidden)]
pub const OWNER_PROOF: HeaderName = HeaderName::from_static("sensorctl-owner-proof");
