//! Shows how far the gateways with new disks have copied their histories.

use std::time::Duration;

use tokio::time::Instant;

use crate::print::escape::printable;
use crate::print::output::print_note;
use crate::print::progress::Progress;
use crate::verbs::wait::LISTED_MAX;
use sensorctl_api::model::Status;
use sensorctl_api::text::first_few;

/// Without a terminal, a line is printed this often.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

pub(super) struct CopyProgress {
    progress: Progress,
    printed: Option<Instant>,
}

impl CopyProgress {
    pub(super) fn new() -> Self {
        Self { progress: Progress::new(), printed: None }
    }

    pub(super) fn show(&mut self, status: &Status) {
        let Some(line) = describe(status) else { return self.progress.clear() };
        if self.progress.is_visible() {
            self.progress.show(&line);
        } else if self.printed.is_none_or(|printed| printed.elapsed() >= LINE_INTERVAL) {
            self.printed = Some(Instant::now());
            print_note(&line);
        }
    }
}

fn describe(status: &Status) -> Option<String> {
    let mut copies = Vec::new();
    for node in &status.nodes {
        // Each gateway of a new cluster is filling for a moment, with nothing to copy.
        if let Some(copy) = node.own.history_copy.filter(|copy| copy.filling && copy.blocks_total > 0) {
            copies.push(format!("the history of {} is {copy}", printable(&node.id)));
        }
    }
    (!copies.is_empty()).then(|| first_few(copies, LISTED_MAX))
}
