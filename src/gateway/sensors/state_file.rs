//! What a source keeps across restarts, in the folder `sources` of the gateway's data.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use serde::Serialize;
use serde::de::DeserializeOwned;
use tracing::warn;

use crate::sensors::feed::Feed;
use crate::sensors::file::positions::Positions;
use crate::sensors::owners::Claims;
use crate::sensors::tracker::Tracker;
use sensorctl_formats::names::digest;
use sensorctl_runtime::{file, task};

/// Least time between two writes of a source's channels, so that a burst of new ones is written once.
const WRITE_PAUSE: Duration = Duration::from_secs(1);

/// One file of a source. Without a data folder there is none.
#[derive(Clone, Default)]
pub(super) struct StateFile(Option<PathBuf>);

impl StateFile {
    pub(super) fn of(positions: &Positions, source: &str, what: &str) -> Self {
        Self(positions.dir().map(|dir| dir.join("sources").join(format!("{}-{what}.json", digest(source)))))
    }

    pub(super) fn read<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&std::fs::read(self.0.as_ref()?).ok()?).ok()
    }

    /// Writes the state, and returns whether it is on disk.
    pub(super) async fn write(&self, state: &(impl Serialize + Sync)) -> bool {
        let bytes = serde_json::to_vec(state).expect("the value serializes to JSON");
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

/// Runs a source with the channels and announcements that it had before. They are written when they have changed, and when
/// it is stopped.
pub(super) async fn with_state(positions: &Positions, name: &str, feed: &Arc<Feed>, source: impl Future<Output = ()>) {
    let files = Files {
        channels: StateFile::of(positions, name, "channels"),
        announced: StateFile::of(positions, name, "announced"),
    };
    *feed.tracker() =
        Tracker::restore(files.channels.read().unwrap_or_default(), Claims::new(positions.owners(), name), feed.now());
    *feed.announced() = files.announced.read().unwrap_or_default();
    let channels = feed.tracker().sensors_mut().map(|(channel, _)| channel.clone()).collect();
    feed.restore_values(channels).await;
    let writer = Writer { files: Arc::new(Mutex::new(files)), feed: feed.clone() };
    tokio::select! {
        () = source => {}
        () = writer.follow() => {}
    }
}

struct Files {
    channels: StateFile,
    announced: StateFile,
}

struct Writer {
    /// Locked during a write, so that the last one has the newest state.
    files: Arc<Mutex<Files>>,
    feed: Arc<Feed>,
}

impl Writer {
    async fn follow(&self) {
        loop {
            self.feed.state_changed.notified().await;
            let files = self.files.clone();
            let feed = self.feed.clone();
            let _ = task::spawn_blocking(move || write_changes(&files, &feed)).await;
            tokio::time::sleep(WRITE_PAUSE).await;
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        write_changes(&self.files, &self.feed);
    }
}

fn write_changes(files: &Mutex<Files>, feed: &Feed) {
    let files = files.lock();
    let channels = feed.tracker().take_changed();
    let announced = feed.announced().take_changed();
    for (file, changed) in [(&files.channels, channels), (&files.announced, announced)] {
        if let Some(bytes) = changed {
            file.replace(&bytes);
        }
    }
}
