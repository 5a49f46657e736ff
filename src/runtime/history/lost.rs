//! The period whose readings were only on a disk that this gateway has lost: a file in its data directory.

use std::ops::Range;
use std::path::Path;
use std::{fs, io};

use crate::file;
use sensorctl_core::roster::{Roster, Welcome};
use sensorctl_core::time::Wall;

const FILE: &str = "lost-history.json";
/// Prefix of the gateway name under which an incomplete response lists these readings.
pub const LOST_DISK_OF: &str = "the lost disk of ";

/// The lost period. If its record cannot be read, any reading may be missing.
pub fn period(dir: &Path) -> Option<Range<Wall>> {
    match fs::read(dir.join(FILE)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        bytes => {
            let period = bytes.ok().and_then(|bytes| serde_json::from_slice(&bytes).ok());
            Some(period.unwrap_or(Wall::default()..Wall::from_millis(u64::MAX)))
        }
    }
}

/// Records the period lost by a gateway that joined with an empty disk. That includes a metered gateway: nothing tells
/// how much of its history has reached the hub.
///
/// # Errors
/// If the directory cannot be written.
pub fn on_joined(dir: &Path, welcome: &Welcome) -> io::Result<()> {
    let roster: Roster = welcome.roster.iter().cloned().collect();
    match roster.replaced_alone(&welcome.node, &welcome.voters) {
        Some(replaced) => write(dir, &(Wall::default()..replaced)),
        None => Ok(()),
    }
}

/// Shortens the lost period after a backup is restored. A backup made after the loss covers none of the period.
///
/// # Errors
/// If the directory cannot be written.
pub fn on_restored(dir: &Path, backed_up: Wall) -> io::Result<()> {
    match period(dir) {
        Some(lost) if lost.contains(&backed_up) => write(dir, &(backed_up..lost.end)),
        _ => Ok(()),
    }
}

fn write(dir: &Path, period: &Range<Wall>) -> io::Result<()> {
    file::replace(&dir.join(FILE), &serde_json::to_vec(period)?)
}
