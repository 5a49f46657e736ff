//! The file in which a gateway keeps what it has learned of its sensors.
//!
//! It is replaced whole: when the gateway stops, when a lasting fault begins or ends, and otherwise twice in `drift_after`.
//! What cannot be read is learned again.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use tracing::warn;

use sensorctl_fusion::diagnosis::{Levels, SensorModel};
use sensorctl_runtime::{file, task};
use sensorctl_values::id::Channel;
use sensorctl_values::time::Mono;

const FILE: &str = "diagnosis.json";
/// Maximum bytes that a running gateway writes to the file per day.
const DAILY_BYTES_MAX: u64 = 5_000_000;
/// Overhead counted per write: the file system writes whole blocks, and its journal.
const OVERHEAD_BYTES: u64 = 16_384;

/// What the file holds.
#[derive(Default, Serialize)]
pub(super) struct Saved {
    pub sensors: BTreeMap<Channel, SensorModel>,
    pub levels: Levels,
}

/// Like `Saved`, but entries are parsed individually, so that a number that JSON cannot represent loses only its own
/// entry.
#[derive(Deserialize)]
struct Unchecked {
    sensors: BTreeMap<Channel, Value>,
    levels: Value,
}

pub(super) struct Store {
    path: PathBuf,
    /// When it was opened or last written.
    written_at: Mono,
    /// The minimum delay after the last write that keeps within the daily byte budget.
    pause: Duration,
    exists: bool,
}

impl Store {
    /// The file of a data directory, and what it holds.
    pub(super) fn open(dir: &Path, now: Mono) -> (Self, Saved) {
        let path = dir.join(FILE);
        let saved = read(&path).unwrap_or_else(|err| {
            if err.kind() != io::ErrorKind::NotFound {
                warn!(path = %path.display(), %err, "cannot read what was learned of the sensors; learning it again");
            }
            Saved::default()
        });
        (Self { exists: path.exists(), path, written_at: now, pause: Duration::ZERO }, saved)
    }

    /// Whether it is time to write.
    pub(super) fn is_due(&self, now: Mono, has_changes: bool, drift_after: Duration) -> bool {
        now.since(self.written_at) >= if has_changes { self.pause } else { self.pause.max(drift_after / 2) }
    }

    /// Replaces the file. No file is created if there is nothing to persist.
    pub(super) async fn write(&mut self, saved: Saved, now: Mono) {
        self.written_at = now;
        if saved.sensors.is_empty() && !self.exists {
            return;
        }
        let path = self.path.clone();
        let written = task::spawn_blocking(move || {
            let bytes = serde_json::to_vec(&saved)?;
            file::replace(&path, &bytes).map(|()| bytes.len() as u64)
        });
        match written.await.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(bytes) => {
                self.pause = Duration::from_secs((bytes + OVERHEAD_BYTES) * 86_400 / DAILY_BYTES_MAX);
                self.exists = true;
            }
            Err(err) => warn!(path = %self.path.display(), %err, "cannot save what was learned of the sensors"),
        }
    }
}

fn read(path: &Path) -> io::Result<Saved> {
    let Unchecked { sensors, levels } = serde_json::from_slice(&std::fs::read(path)?)?;
    let sensors = sensors.into_iter().filter_map(|(channel, json)| Some((channel, serde_json::from_value(json).ok()?)));
    Ok(Saved { sensors: sensors.collect(), levels: serde_json::from_value(levels).unwrap_or_default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_fusion::diagnosis::{Comparison, Diagnosis, Limits, Observation, Peers};
    use sensorctl_runtime::clock::Clock;
    use sensorctl_values::time::Wall;

    const HOUR: Duration = Duration::from_secs(3600);

    fn saved(values: &[(&str, f64)]) -> Saved {
        let limits =
            Limits { sigma: None, spread: 0.0, min: None, max: None, drift_after_ms: 1000, silent_after_ms: 1000 };
        let learned = |(name, value): &(&str, f64)| {
            let (time, peers) = (Wall::from_millis(1), Peers { value: 1.0, sigma: 0.1 });
            let mut diagnosis = Diagnosis::new(&Observation::live(name, *value, time));
            diagnosis.compare(
                &Comparison { value: *value, time, peers, group: (1, 3), basis: 1, baseline: Default::default() },
                &limits,
            );
            (Channel::new(name).unwrap(), diagnosis.learned().unwrap())
        };
        Saved { sensors: values.iter().map(learned).collect(), levels: Levels::default() }
    }

    #[tokio::test]
    async fn unreadable_records_are_skipped() {
        let (dir, now) = (tempfile::tempdir().unwrap(), Clock::default().now().mono);
        Store::open(dir.path(), now).0.write(saved(&[("huge", 1e300), ("usual", 1.0)]), now).await;
        let channels = || Store::open(dir.path(), now).1.sensors.keys().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(channels(), ["usual"]);
        std::fs::write(dir.path().join(FILE), "{\"sensors\":").unwrap();
        assert!(channels().is_empty());
    }

    #[tokio::test]
    async fn the_store_is_written_rarely_and_never_when_empty() {
        let (dir, now) = (tempfile::tempdir().unwrap(), Clock::default().now().mono);
        let (mut store, _) = Store::open(dir.path(), now);
        store.write(Saved::default(), now).await;
        assert!(!dir.path().join(FILE).exists() && store.is_due(now, true, 12 * HOUR));
        store.write(saved(&[("a", 1.0)]), now).await;
        let is_due = |after: Duration, has_changes: bool| store.is_due(now + after, has_changes, 12 * HOUR);
        assert_eq!([is_due(HOUR / 60, true), is_due(HOUR / 6, true)], [false, true]);
        assert_eq!([is_due(5 * HOUR, false), is_due(6 * HOUR, false)], [false, true]);
    }
}
