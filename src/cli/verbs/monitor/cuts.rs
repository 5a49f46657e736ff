//! Notices when the partition of a trial cluster begins and ends. No gateway reports that.

use std::time::Duration;

use jiff::Timestamp;
use tokio::sync::mpsc;

use crate::client::home::LocalCluster;
use crate::local::partition;
use crate::verbs::monitor::item::{Cut, Item};
use sensorctl_runtime::clock::machine_micros;

/// How often the file of the partition is read.
const POLL_INTERVAL: Duration = Duration::from_millis(25);

/// Reports the partition that is in force, and each change of it.
pub(super) async fn follow_partition(cluster: LocalCluster, items: mpsc::Sender<Item>) {
    let mut known = None;
    loop {
        let cut_off = partition::cut_off(&cluster);
        if cut_off != known {
            // The earliest time that the change can have, so that its line precedes the messages that it affects.
            let time = (Timestamp::now() - POLL_INTERVAL).to_string();
            let monotonic_us = machine_micros().saturating_sub(POLL_INTERVAL.as_micros() as u64);
            let _ = items.send(Item::Cut(Cut { time, monotonic_us, cut_off: cut_off.clone() })).await;
            known = cut_off;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
