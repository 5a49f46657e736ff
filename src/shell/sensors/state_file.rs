//! What a source keeps across restarts, in the folder `sources` of the gateway's data.

use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::warn;

use crate::formats::names::digest;
use crate::sensors::feed::Feed;
use crate::sensors::file::positions::Positions;
use sensorctl_runtime::{file, task};

/// Least time between two writes of a source's channels, so that a burst of new ones is written once.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

/// One file of a source. Without a data folder there is none.
#[derive(Clone, Default)]
pub struct StateFile(Option<PathBuf>);

impl StateFile {
    pub fn of(positions: &Positions, source: &str, what: &str) -> Self {
        Self(positions.dir().map(|dir| dir.join("sources").join(format!("{}-{what}.json", digest(source)))))
    }

    pub fn read<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&std::fs::read(self.0.as_ref()?).ok()?).ok()
    }

    /// Says whether the state is on disk.
    pub async fn write(&self, state: &(impl Serialize + Sync)) -> bool {
        let bytes = serde_json::to_vec(state).expect("our own types are JSON");
        let file = self.clone();
        task::spawn_blocking(move || file.replace(&bytes)).await.unwrap_or(false)
    }

    fn replace(&self, bytes: &[u8]) -> bool {
        let Some(path) = &self.0 else { return false };
        let written = path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| file::replace(path, bytes));
        written
            .inspect_err(|error| warn!(path = %path.display(), err = %error, "the state of a source is not kept"))
            .is_ok()
    }
}

/// Runs a source with the channels that it had before. They are written when they have changed, and when it is stopped.
pub async fn with_channels(file: StateFile, feed: &Arc<Feed>, source: impl Future<Output = ()>) {
    feed.tracker().restore(file.read().unwrap_or_default(), feed.now());
    let writer = Writer { file: Arc::new(Mutex::new(file)), feed: feed.clone() };
    tokio::select! {
        () = source => {}
        () = writer.follow() => {}
    }
}

struct Writer {
    /// Locked during a write, so that the last one has the newest state.
    file: Arc<Mutex<StateFile>>,
    feed: Arc<Feed>,
}

impl Writer {
    async fn follow(&self) {
        loop {
            self.feed.channels_changed().await;
            let file = self.file.clone();
            let feed = self.feed.clone();
            let _ = task::spawn_blocking(move || write_changes(&file, &feed)).await;
            tokio::time::sleep(WRITE_PAUSE).await;
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        write_changes(&self.file, &self.feed);
    }
}

fn write_changes(file: &Mutex<StateFile>, feed: &Feed) {
    let file = file.lock().expect("no holder panics");
    let changed = feed.tracker().take_changed();
    if let Some(bytes) = changed {
        file.replace(&bytes);
    }
}
