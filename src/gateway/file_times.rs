//! What the modification times of files say.

use std::fs;
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use sensorctl_values::time::Wall;

/// When the gateway last wrote into its store or its history, which it does at least once a minute.
pub(crate) fn last_written(dir: &Path) -> Option<SystemTime> {
    let all = |dir: &Path| fs::read_dir(dir).into_iter().flatten().flatten().collect::<Vec<_>>();
    let store = all(dir).into_iter().filter(|entry| entry.file_name().as_encoded_bytes().starts_with(b"store"));
    let written = store.chain(all(&dir.join("history")));
    written.filter_map(|entry| entry.metadata().ok()?.modified().ok()).max()
}

/// The time of a file.
pub(crate) fn wall(time: SystemTime) -> Wall {
    Wall::from_millis(time.duration_since(UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64))
}
