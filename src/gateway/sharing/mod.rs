//! Shared receivers: the *owner* of a receiver that `alarms add-receiver` has marked sends a copy to one other gateway of
//! its region, the *holder*, which then is an ordinary second sender (Q6).
//!
//! Invariants: a receiver without a mark never leaves its machine. Only the machine's own files can mark one, and no
//! request can.

mod copy;
mod marks;
mod folder;
mod published;
mod choice;
mod owner;
mod holder;
pub(crate) mod report;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::warn;

use sensorctl_config::{NodeConfig, SendConfig};
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_runtime::task;

pub use copy::is_local_address;
pub use marks::{mark, unmark};

/// How often owners and holders compare their files with what the cluster says.
const CHECK_EVERY: Duration = Duration::from_secs(2);
/// The same for a gateway without receivers.
const IDLE_CHECK_EVERY: Duration = Duration::from_secs(10);

/// The receivers of a gateway: those of its file, and the copies that it holds.
pub(crate) struct Sharing {
    /// The data directory. Without one, a gateway neither shares nor holds.
    dir: Option<PathBuf>,
    /// Each reload sends them again.
    own: watch::Sender<Vec<SendConfig>>,
    /// True from a start that has skipped a drop-in file until the next reload. A receiver may be missing for that reason.
    lacks_file: AtomicBool,
    copies: Mutex<BTreeMap<String, SendConfig>>,
    copies_changed: Notify,
}

impl Sharing {
    /// Reads the copies in the data directory, and changes nothing there.
    pub(crate) fn open(config: &NodeConfig) -> Self {
        let dir = config.data_dir.clone();
        let copies = dir.as_deref().map(|dir| {
            let found = folder::read(dir).inspect_err(|error| warn!(err = %error, "cannot read copies of receivers"));
            folder::settings(dir, &found.unwrap_or_default())
        });
        let own = watch::Sender::new(config.sends.clone());
        let lacks_file = AtomicBool::new(!config.skipped.is_empty());
        Self { dir, own, lacks_file, copies: Mutex::new(copies.unwrap_or_default()), copies_changed: Notify::new() }
    }

    /// All receivers. One of the file goes before a copy of the same name.
    pub(crate) fn receivers(&self) -> Vec<SendConfig> {
        let mut all = self.own.borrow().clone();
        let mut copies = self.copies.lock().clone();
        copies.retain(|name, _| all.iter().all(|own| own.name != *name));
        all.extend(copies.into_values());
        all
    }

    /// Takes the receivers of a file that was read again.
    pub(crate) async fn set_own(&self, sends: &[SendConfig]) {
        let have_changed = self.own.send_replace(sends.to_vec()) != sends;
        if self.lacks_file.swap(false, Ordering::SeqCst) || have_changed {
            self.drop_outdated_marks().await;
        }
    }

    /// Waits until a copy has come, has gone, or has other settings.
    pub(crate) async fn copies_changed(&self) {
        self.copies_changed.notified().await;
    }

    /// Acts as owner and as holder until the node stops.
    pub(crate) async fn run(&self, node: &NodeHandle) {
        let Some(dir) = &self.dir else { return };
        self.drop_outdated_marks().await;
        tokio::join!(owner::run(self, dir, node), holder::run(self, dir, node));
    }

    fn knows_all_receivers(&self) -> bool {
        !self.lacks_file.load(Ordering::SeqCst)
    }

    /// So a receiver that somebody writes into the file later, under the name of a removed one, is not shared.
    async fn drop_outdated_marks(&self) {
        let Some(dir) = self.dir.clone().filter(|_| self.knows_all_receivers()) else { return };
        let own = self.own.subscribe();
        let dropping = task::spawn_blocking(move || marks::retain(&dir, || own.borrow().clone()));
        if let Ok(Err(error)) = dropping.await {
            warn!(err = %error, "cannot delete the mark of a removed receiver");
        }
    }
}

/// Waits for the next check. A reload ends the wait.
async fn pause(own: &mut watch::Receiver<Vec<SendConfig>>, is_idle: bool) {
    let _ = tokio::time::timeout(if is_idle { IDLE_CHECK_EVERY } else { CHECK_EVERY }, own.changed()).await;
}
