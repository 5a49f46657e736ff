//! How much room there is on the disk of a store.

use std::path::Path;

use crate::storage::Storage;

impl Storage {
    /// Bytes that this user may still write to its disk; `None` in memory, or if the system does not say.
    pub fn free_bytes(&self) -> Option<u64> {
        self.dir().and_then(free_bytes)
    }
}

/// Bytes that are free for this user where `dir` lies.
pub fn free_bytes(dir: &Path) -> Option<u64> {
    sizes(dir).map(|[free, _]| free)
}

/// Size of the disk where `dir` lies, in bytes.
pub fn disk_bytes(dir: &Path) -> Option<u64> {
    sizes(dir).map(|[_, all]| all)
}

/// Free and total bytes.
fn sizes(dir: &Path) -> Option<[u64; 2]> {
    let disk = rustix::fs::statvfs(dir).ok()?;
    Some([disk.f_bavail, disk.f_blocks].map(|blocks| blocks * disk.f_frsize))
}
