//! The files of a history: on disk, or in memory for a gateway that writes nothing to disk.
//!
//! Files are opened per use. That takes microseconds, and many gateways in one process then need no more file
//! descriptors than one gateway.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::warn;

use crate::file;
use crate::storage::Depth;
use sensorctl_values::time::Wall;

/// Files in memory, by name.
pub(super) type Files = Arc<Mutex<BTreeMap<String, Vec<u8>>>>;

pub(super) enum Folder {
    Disk {
        dir: PathBuf,
        depth: Depth,
    },
    /// With a simulated time, the files stand for a disk and outlast the history.
    Memory {
        files: Files,
        simulated_time: Option<Arc<Mutex<Wall>>>,
    },
}

/// The smallest write of a flash card.
pub(super) const PAGE_BYTES: usize = 4096;

/// The content of a file. Zeros stand for the pages that cannot be read.
#[derive(Default)]
pub(super) struct Pages {
    pub bytes: Vec<u8>,
    /// The offsets of those pages.
    pub unreadable: BTreeSet<usize>,
}

impl Folder {
    /// As much of the file as can be read. A missing file is empty.
    ///
    /// # Errors
    /// If not even its length is known.
    pub(super) fn read_pages(&self, name: &str) -> io::Result<Pages> {
        match self.read(name) {
            Ok(bytes) => return Ok(Pages { bytes, ..Pages::default() }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Pages::default()),
            Err(error) => warn!(file = name, err = %error, "a file of the history is damaged; check the disk"),
        }

        let length = self.list()?.into_iter().find(|(other, _)| other == name).map_or(0, |(_, length)| length as usize);
        let mut pages = Pages { bytes: vec![0; length], ..Pages::default() };
        for (at, page) in (0..).step_by(PAGE_BYTES).zip(pages.bytes.chunks_mut(PAGE_BYTES)) {
            match self.read_at(name, at as u64, page.len()) {
                Ok(bytes) => page.copy_from_slice(&bytes),
                Err(_) => drop(pages.unreadable.insert(at)),
            }
        }
        Ok(pages)
    }

    /// The whole file.
    ///
    /// # Errors
    /// Any I/O error; [`io::ErrorKind::NotFound`] if there is none.
    pub(super) fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        match self {
            Self::Disk { dir, .. } => fs::read(dir.join(name)),
            Self::Memory { files, .. } => files.lock().get(name).cloned().ok_or_else(missing),
        }
    }

    /// A part of the file.
    ///
    /// # Errors
    /// Any I/O error, or if the file is too short.
    pub(super) fn read_at(&self, name: &str, at: u64, length: usize) -> io::Result<Vec<u8>> {
        match self {
            Self::Disk { dir, .. } => {
                let mut bytes = vec![0; length];
                File::open(dir.join(name))?.read_exact_at(&mut bytes, at)?;
                Ok(bytes)
            }
            Self::Memory { files, .. } => {
                let files = files.lock();
                let at = at as usize;
                files.get(name).and_then(|file| file.get(at..at + length)).map(<[u8]>::to_vec).ok_or_else(missing)
            }
        }
    }

    /// Writes into the file, and makes it if there is none. It is durable when this returns.
    ///
    /// # Errors
    /// Any I/O error. Some of the bytes may have been written.
    pub(super) fn write_at(&self, name: &str, at: u64, bytes: &[u8]) -> io::Result<()> {
        match self {
            Self::Disk { dir, depth } => {
                let path = dir.join(name);
                let (file, is_new) = match OpenOptions::new().write(true).open(&path) {
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {
                        fs::create_dir_all(dir)?;
                        (File::create(&path)?, true)
                    }
                    file => (file?, false),
                };
                file.write_all_at(bytes, at)?;
                if *depth == Depth::Disk {
                    file.sync_data()?;
                }
                if is_new { self.sync() } else { Ok(()) }
            }
            Self::Memory { files, .. } => {
                let mut files = files.lock();
                let at = at as usize;
                let file = files.entry(name.to_owned()).or_default();
                file.resize(file.len().max(at + bytes.len()), 0);
                file[at..at + bytes.len()].copy_from_slice(bytes);
                Ok(())
            }
        }
    }

    /// Writes the beginning of a file, and makes it if there is none. A power cut may undo that.
    pub(super) fn write_unflushed(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        let Self::Disk { dir, .. } = self else { return self.write_at(name, 0, bytes) };
        fs::create_dir_all(dir)?;
        OpenOptions::new().write(true).create(true).truncate(false).open(dir.join(name))?.write_all_at(bytes, 0)
    }

    /// Drops a file from the page cache. The kernel caches long reads and writes in units of many pages, and charges the
    /// process for a whole unit whenever one of its pages is written. `doctor` reports that count.
    pub(super) fn evict(&self, name: &str) {
        let Self::Disk { dir, .. } = self else { return };
        // A failure costs only the precision of that count.
        let _ = File::open(dir.join(name)).and_then(|file| drop_cached_pages(&file));
    }

    /// Shortens the file. That is durable when this returns.
    pub(super) fn truncate(&self, name: &str, length: u64) -> io::Result<()> {
        match self {
            Self::Disk { dir, depth } => {
                let file = OpenOptions::new().write(true).open(dir.join(name))?;
                file.set_len(length)?;
                if *depth == Depth::Disk { file.sync_data() } else { Ok(()) }
            }
            Self::Memory { files, .. } => {
                let mut files = files.lock();
                files.get_mut(name).ok_or_else(missing)?.truncate(length as usize);
                Ok(())
            }
        }
    }

    /// Replaces the file atomically. The old content goes to `aside`.
    pub(super) fn replace(&self, name: &str, bytes: &[u8], aside: Option<&str>) -> io::Result<()> {
        let Self::Disk { dir, depth } = self else {
            return self.remove(name).and_then(|()| self.write_at(name, 0, bytes));
        };
        if let Some(aside) = aside {
            fs::copy(dir.join(name), dir.join(aside))?;
        }
        file::replace_with(&dir.join(name), bytes, &file::Options { sync: *depth == Depth::Disk, ..Default::default() })
    }

    /// Deletes the file.
    pub(super) fn remove(&self, name: &str) -> io::Result<()> {
        match self {
            Self::Disk { dir, .. } => fs::remove_file(dir.join(name)),
            Self::Memory { files, .. } => {
                files.lock().remove(name);
                Ok(())
            }
        }
    }

    /// All files and their lengths.
    ///
    /// # Errors
    /// Any I/O error. A folder that is not there has no files.
    pub(super) fn list(&self) -> io::Result<Vec<(String, u64)>> {
        let dir = match self {
            Self::Disk { dir, .. } => dir,
            Self::Memory { files, .. } => {
                let files = files.lock();
                return Ok(files.iter().map(|(name, bytes)| (name.clone(), bytes.len() as u64)).collect());
            }
        };
        let files = match fs::read_dir(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            files => files?,
        };
        let file = |file: fs::DirEntry| Ok((file.file_name().to_string_lossy().into_owned(), file.metadata()?.len()));
        files.map(|entry| entry.and_then(file)).collect()
    }

    /// Syncs the directory, making new files and renames durable.
    fn sync(&self) -> io::Result<()> {
        let Self::Disk { dir, depth: Depth::Disk } = self else { return Ok(()) };
        file::sync_dir(dir)?;
        // The folder itself may be new.
        dir.parent().map_or(Ok(()), file::sync_dir)
    }
}

#[cfg(target_os = "linux")]
fn drop_cached_pages(file: &File) -> io::Result<()> {
    Ok(rustix::fs::fadvise(file, 0, None, rustix::fs::Advice::DontNeed)?)
}

#[cfg(not(target_os = "linux"))]
fn drop_cached_pages(_: &File) -> io::Result<()> {
    Ok(())
}

fn missing() -> io::Error {
    io::ErrorKind::NotFound.into()
}
