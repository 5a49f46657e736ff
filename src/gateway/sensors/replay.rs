//! A recording, played in the order of its times and at its own pace.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tracing::{Span, info};

use crate::intake::recording::{Row, read_rows};
use crate::sensors::feed::Feed;
use sensorctl_config::sources::ReplaySource;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::task;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Mono;

/// Rows read ahead.
const AHEAD: usize = 1024;
/// Maximum rows sorted in memory. Recordings that are already sorted have no limit.
const SORTED_MAX: usize = 200_000;
/// Time before a recording that cannot be read is tried again.
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// Longest time between two rows that is waited for, in recorded milliseconds.
const GAP_MAX_MS: i64 = 7 * 24 * 3600 * 1000;

pub(super) async fn run(mut config: ReplaySource, feed: Arc<Feed>) {
    loop {
        match config.locate() {
            Ok(path) => config.path = path.display().to_string(),
            Err(why) => {
                feed.fail("replay", why).await;
                tokio::time::sleep(RETRY_INTERVAL).await;
                continue;
            }
        }

        let (rows, mut waiting) = mpsc::channel(AHEAD);
        let reading = config.clone();
        let refusing = feed.clone();
        let span = Span::current();
        // File reads and decompression block. The reader ends when the receiver is dropped.
        let reader = task::spawn_blocking(move || {
            let _entered = span.enter();
            read(&reading, &rows, &refusing).map_err(|error| format!("{}: {error}", reading.path))
        });

        let mut pace = Pace::default();
        let mut has_rows = false;
        while let Some(row) = waiting.recv().await {
            has_rows = true;
            pace.wait(row.recorded_ms, config.speed).await;
            feed.send(vec![(row.channel, Reading { time: feed.now(), ..row.reading })]).await;
        }

        let Ok(end) = reader.await else { return };
        let is_broken = end.is_err();
        if let Err(why) = end {
            feed.fail("replay", why).await;
        }

        // A recording that breaks off has been played as far as it goes.
        let was_played = has_rows || !is_broken;
        if was_played && !config.repeat {
            return;
        }
        if is_broken || !has_rows {
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }
}

/// Sends the rows of a recording in the order of their times.
fn read(config: &ReplaySource, rows: &mpsc::Sender<Row>, feed: &Feed) -> Result<(), String> {
    let path = Path::new(&config.path);
    let refuse = |why: String| feed.complain(format!("{}: {why}", config.path));
    if is_in_order(path, config) {
        return read_rows(path, config, |row| match row {
            Ok(row) => rows.blocking_send(row).is_ok(),
            Err(why) => {
                refuse(why);
                true
            }
        });
    }

    let mut sorted = Vec::new();
    let end = read_rows(path, config, |row| {
        match row {
            Ok(row) => sorted.push(row),
            Err(why) => refuse(why),
        }
        sorted.len() <= SORTED_MAX && !rows.is_closed()
    });
    if sorted.len() > SORTED_MAX {
        return Err(format!("its rows are not in order of time, and more than {SORTED_MAX}: sort them by timestamp"));
    }

    sorted.sort_by_key(|row| row.recorded_ms);
    // Ends early if the receiver is dropped.
    let _ = sorted.into_iter().all(|row| rows.blocking_send(row).is_ok());
    end
}

/// Whether no row is of an earlier time than the one before it.
fn is_in_order(path: &Path, config: &ReplaySource) -> bool {
    let mut last = i64::MIN;
    let mut in_order = true;
    let end = read_rows(path, config, |row| {
        if let Ok(row) = row {
            in_order = last <= row.recorded_ms;
            last = row.recorded_ms;
        }
        in_order
    });
    // Errors in the file are reported during playback.
    in_order || end.is_err()
}

/// Converts recorded times into playback delays.
#[derive(Default)]
struct Pace {
    began: Option<Mono>,
    /// Time of the last row.
    last_ms: i64,
    /// Recorded time that has been played.
    played_ms: i64,
}

impl Pace {
    async fn wait(&mut self, recorded_ms: i64, speed: f64) {
        if speed == 0.0 {
            return tokio::task::yield_now().await;
        }
        let now = Clock::default().now().mono;
        let began = *self.began.get_or_insert_with(|| {
            self.last_ms = recorded_ms;
            now
        });
        match recorded_ms.saturating_sub(self.last_ms) {
            gap @ ..=GAP_MAX_MS => self.played_ms += gap.max(0),
            gap => info!(days = gap / (24 * 3600 * 1000), "leaves out a gap of the recording"),
        }
        self.last_ms = recorded_ms;
        let due = began + Duration::from_secs_f64((self.played_ms as f64 / 1000.0 / speed).min(1e9));
        tokio::time::sleep(due.since(now)).await;
    }
}
