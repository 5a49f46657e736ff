//! Notifications of a gateway that cannot send alarms: it has to stop, as on a full disk, or has lost its store.
//!
//! A service manager starts such a gateway again and again. An empty file, which needs no room, keeps the time of the last
//! notification.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_util::future::join_all;
use jiff::Timestamp;
use tokio::time::timeout;
use tracing::warn;

use crate::alarms::Notifier;
use crate::alarms::message::{Failure, Message};
use sensorctl_values::id::Hash;

const REPEAT_AFTER: Duration = Duration::from_secs(3600);

impl Notifier {
    /// `dir` is the data directory.
    pub(crate) async fn notify_stop(&self, gateway: &str, why: &str, dir: Option<&Path>) {
        self.notify_failure(Failure::Stop, gateway, why, dir).await;
    }

    pub(crate) async fn notify_lost_store(&self, gateway: &str, why: &str, dir: Option<&Path>) {
        self.notify_failure(Failure::LostStore, gateway, why, dir).await;
    }

    /// Notifies each receiver that is within its hours and was not notified of this failure in the last hour.
    async fn notify_failure(&self, failure: Failure, gateway: &str, why: &str, dir: Option<&Path>) {
        let on_duty = self.0.receivers.iter().filter(|receiver| {
            receiver.send.heartbeat.is_none()
                && receiver.send.active_hours().is_none_or(|hours| hours.contains(Timestamp::now()))
        });
        join_all(on_duty.map(|receiver| async move {
            let send = &receiver.send;
            let markers = dir.map(|dir| markers(dir, failure, &send.name)).unwrap_or_default();
            if markers.iter().any(|marker| is_recent(marker)) {
                return;
            }
            let message = Message::failure(failure, why, gateway, &self.context(send));
            match timeout(send.attempt_timeout(), receiver.attempt(&[&message])).await {
                Ok(Ok(())) => touch_first(&markers),
                Ok(Err(refusal)) => {
                    warn!(to = send.name, err = %refusal.why, "the notification of the failure was refused")
                }
                Err(_) => warn!(to = send.name, "the notification of the failure timed out"),
            }
        }))
        .await;
    }
}

/// Paths of the marker file: in the data directory, or in the temporary directory if the former is read-only.
fn markers(dir: &Path, failure: Failure, receiver: &str) -> Vec<PathBuf> {
    let absolute = std::path::absolute(dir).unwrap_or_default();
    let name = format!(
        "sensorctl-stop-{}",
        Hash::of(format!("{} {failure:?} {receiver}", absolute.display()).as_bytes()).short()
    );
    vec![dir.join(&name), std::env::temp_dir().join(name)]
}

fn is_recent(marker: &Path) -> bool {
    let own = fs::symlink_metadata(marker).ok().filter(|found| found.uid() == rustix::process::geteuid().as_raw());
    own.and_then(|found| found.modified().ok()?.elapsed().ok()).is_some_and(|age| age < REPEAT_AFTER)
}

fn touch_first(markers: &[PathBuf]) {
    for marker in markers {
        let _ = fs::remove_file(marker);
        if File::create_new(marker).is_ok() {
            return;
        }
    }
}
