//! The JSON of the HTTP API and of `-o json`.

pub mod alarms;
pub mod backtest;
pub mod calibrations;
pub mod baselines;
pub mod corrections;
pub mod devices;
pub mod effective_rules;
pub mod endpoints;
pub mod estimate_parts;
pub mod events;
pub mod fleet;
pub mod gap;
pub mod history_csv;
pub mod history_page;
pub mod import;
pub mod kinds;
pub mod model;
pub mod monitor;
mod open_enum;
pub mod outputs;
pub mod overview;
pub mod packed;
pub mod problem;
pub mod test_entries;
pub mod text;
mod time;
pub mod receivers;
pub mod request;
pub mod rules;
pub mod stamps;
pub mod uplink;

use axum::http::HeaderName;
use sensorctl_values::id::{Hash, Index};

pub use time::{Time, rfc3339};

/// Reads the name of a checkpoint: its hash, or its index.
pub fn hash_or_index(text: &str) -> Result<Result<Hash, Index>, String> {
    if let Ok(index) = text.parse() {
        return Ok(Err(Index(index)));
    }
    text.parse().map(Ok).map_err(|_| format!("{text:?} is neither an index nor a hash of 64 hexadecimal digits"))
}

/// In a refusal for a program on the gateway's machine: the data directory, where the owner's secret is.
pub const OWNER_DIR: HeaderName = HeaderName::from_static("sensorctl-owner-dir");
/// In a request: the proof that its sender can read that secret.
pub const OWNER_PROOF: HeaderName = HeaderName::from_static("sensorctl-owner-proof");
