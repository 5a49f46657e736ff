//! The partition of a local trial cluster: `sensorctl cluster partition` cuts some gateways off from the others, as a
//! pulled cable would.
//!
//! A file names the gateways of one side. Frames from the other side wait at their receiver, and dials get no answer.
//!
//! Invariant: a process whose launcher has named no such file is never partitioned.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};

use crate::clock::machine_micros;

/// A change of the file is in force at all gateways after this time.
pub const TAKES_EFFECT_WITHIN: Duration = Duration::from_millis(100);

static SWITCH: OnceLock<Switch> = OnceLock::new();

/// The contents of the file. Without the file, nothing is cut off.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Partition {
    /// The names of the gateways that are cut off.
    pub gateways: BTreeSet<String>,
    /// The addresses at which the others dial them.
    pub addresses: BTreeSet<String>,
}

impl Partition {
    fn has(&self, name_or_address: &str) -> bool {
        self.gateways.contains(name_or_address) || self.addresses.contains(name_or_address)
    }
}

struct Switch {
    file: PathBuf,
    /// The file's contents, and when they have to be read again.
    cached: Mutex<(Partition, u64)>,
}

impl Switch {
    fn separates(&self, me: &str, peer: &str) -> bool {
        let (partition, expires_us) = &mut *self.cached.lock();
        let now_us = machine_micros();
        if *expires_us <= now_us {
            let bytes = std::fs::read(&self.file).unwrap_or_default();
            *partition = serde_json::from_slice(&bytes).unwrap_or_default();
            *expires_us = now_us + TAKES_EFFECT_WITHIN.as_micros() as u64;
        }
        partition.has(me) != partition.has(peer)
    }
}

/// Makes all gateways of this process obey a file.
pub fn obey(file: PathBuf) {
    let _ = SWITCH.set(Switch { file, cached: Mutex::default() });
}

/// Whether a partition separates the gateway `me` from the one with this name or address.
pub(crate) fn separates(me: &str, peer: &str) -> bool {
    SWITCH.get().is_some_and(|switch| switch.separates(me, peer))
}

/// Waits while a partition separates the gateway `me` from the one with this name or address.
pub(crate) async fn until_connected(me: &str, peer: &str) {
    while separates(me, peer) {
        tokio::time::sleep(TAKES_EFFECT_WITHIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_gateways_on_different_sides_are_separated() {
        let folder = tempfile::tempdir().unwrap();
        let switch = || Switch { file: folder.path().join("partition.json"), cached: Mutex::default() };
        assert!(!switch().separates("gw-1", "gw-3"));

        std::fs::write(switch().file, r#"{"gateways": ["gw-1", "gw-2"], "addresses": ["a:1", "a:2"]}"#).unwrap();

        let separated = |(me, peer)| switch().separates(me, peer);
        assert_eq!([("gw-1", "gw-3"), ("gw-3", "gw-1"), ("gw-3", "a:2"), ("gw-1", "a:3")].map(separated), [true; 4]);
        assert_eq!([("gw-1", "gw-2"), ("gw-1", "a:2"), ("gw-3", "gw-4"), ("gw-3", "a:4")].map(separated), [false; 4]);
    }
}
