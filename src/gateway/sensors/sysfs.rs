//! Reads devices in sysfs, each by itself, so that a driver that does not answer holds up no other.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use crate::sensors::feed::Feed;
use sensorctl_formats::Readings;
use sensorctl_runtime::task;
use sensorctl_values::vec_map::{VecMap, VecSet};

/// Polls devices with the blocking function `read`.
pub(super) struct Reader<T> {
    read: fn(&Path) -> Vec<T>,
    /// Reads that timed out. Each device is awaited only once, and polled again after its read completes.
    late: VecMap<PathBuf, JoinHandle<Vec<T>>>,
}

impl<T: Send + 'static> Reader<T> {
    pub(super) fn new(read: fn(&Path) -> Vec<T>) -> Self {
        Self { read, late: VecMap::new() }
    }

    /// Reads all devices concurrently. Returns the results that arrive `within` this time, and an error for each late
    /// device.
    pub(super) async fn read(&mut self, devices: Vec<PathBuf>, within: Duration) -> (Vec<T>, Vec<String>) {
        let known: VecSet<PathBuf> = self.late.keys().cloned().collect();
        let deadline = Instant::now() + within;
        let read = self.read;
        let idle = devices.into_iter().filter(|device| !known.contains(device));
        let polled: Vec<_> = idle.map(|device| (device.clone(), task::spawn_blocking(move || read(&device)))).collect();

        let mut all = Vec::new();
        for (device, mut answer) in std::mem::take(&mut self.late).into_iter().chain(polled) {
            if known.contains(&device) && !answer.is_finished() {
                self.late.insert(device, answer);
                continue;
            }
            match timeout_at(deadline, &mut answer).await {
                Ok(read) => all.extend(read.unwrap_or_default()),
                Err(_) => {
                    self.late.insert(device, answer);
                }
            }
        }

        (all, self.late.keys().map(|path| format!("{} does not answer", path.display())).collect())
    }
}

/// Sends the readings of one poll of a bus. If the bus has no sensors, the source fails with the message `none`, which
/// is published on the source's channels, or on `channel` if it has none yet.
pub(super) async fn send(feed: &Feed, (readings, silent): (Readings, Vec<String>), channel: &str, none: String) {
    if readings.is_empty() && silent.is_empty() {
        feed.fail(channel, none).await
    } else {
        feed.send_all(readings, silent).await
    }
}

/// The entries of a folder, by name.
pub(super) fn entries(folder: &Path) -> Vec<PathBuf> {
    let mut entries: Vec<PathBuf> =
        fs::read_dir(folder).into_iter().flatten().flatten().map(|entry| entry.path()).collect();
    entries.sort();
    entries
}

/// Why a sensor in sysfs has no value.
#[derive(Debug, thiserror::Error)]
pub(super) enum SensorError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error("{excerpt:?} is not a number")]
    NotANumber { excerpt: String },
    /// The driver's fault flag is set. `stem` is the start of the sensor's file names, as `temp1`.
    #[error("{stem}_fault says that this sensor is broken or not connected")]
    Fault { stem: String },
}

/// The number in a file.
pub(super) fn number(path: &Path) -> Result<f64, SensorError> {
    let text = fs::read_to_string(path)?;
    let number = text.trim().parse::<f64>().ok().filter(|number| number.is_finite());
    number.ok_or_else(|| SensorError::NotANumber { excerpt: text.trim().chars().take(40).collect() })
}

pub(crate) fn first_line(path: &Path) -> Option<String> {
    let text = fs::read_to_string(path).ok()?;
    let line = text.lines().next()?.trim().to_owned();
    (!line.is_empty()).then_some(line)
}

pub(super) fn file_name(path: &Path) -> String {
    path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default()
}
