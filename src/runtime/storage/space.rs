//! How much room there is on the disk of a store.

use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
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

/// What is free and all there is.
fn sizes(dir: &Path) -> Option<[u64; 2]> {
    let path = CString::new(dir.as_os_str().as_bytes()).ok()?;
    let mut told = std::mem::MaybeUninit::<libc::statvfs>::zeroed();
    // SAFETY: `path` ends with a zero, and the call fills in `told` if it returns 0.
    let told = unsafe { (libc::statvfs(path.as_ptr(), told.as_mut_ptr()) == 0).then(|| told.assume_init()) }?;
    #[allow(clippy::useless_conversion, clippy::unnecessary_cast, reason = "the types differ between systems")]
    Some([told.f_bavail, told.f_blocks].map(|blocks| blocks as u64 * told.f_frsize as u64))
}
