//! Why a store cannot be opened, and hints for I/O errors.

use std::io;
use std::path::{Path, PathBuf};

use crate::storage::tables::Corrupt;

/// Why a data directory was not opened. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum OpenError {
    /// Another process is using the directory.
    #[error("{dir} is in use by another process (stop that node first, or give this one another data_dir)")]
    InUse { dir: PathBuf },
    /// An I/O error.
    #[error("data directory {dir} cannot be used: {hint}")]
    Io { dir: PathBuf, hint: String, source: io::Error },
    /// Written by a newer version.
    #[error("{dir} was written by a newer version (layout {found}; this one knows {known}): upgrade sensorctl")]
    Newer { dir: PathBuf, found: u32, known: u32 },
    /// A redb error.
    #[error("store in {dir} cannot be opened: {why}")]
    Store { dir: PathBuf, why: String },
}

/// Why a store cannot be opened as it is.
pub(super) enum OpenFailure {
    Corrupt(String),
    Fatal(OpenError),
}

impl From<Corrupt> for OpenFailure {
    fn from(corrupt: Corrupt) -> Self {
        Self::Corrupt(corrupt.to_string())
    }
}

/// Classifies a redb error by whether replacing the store would fix it.
pub(super) fn open_failure(dir: &Path, error: impl Into<redb::Error>) -> OpenFailure {
    match error.into() {
        redb::Error::DatabaseAlreadyOpen => OpenFailure::Fatal(OpenError::InUse { dir: dir.to_owned() }),
        redb::Error::Io(error) if matches!(error.kind(), io::ErrorKind::InvalidData | io::ErrorKind::UnexpectedEof) => {
            OpenFailure::Corrupt(error.to_string())
        }
        redb::Error::Io(error) => OpenFailure::Fatal(io_error(dir, error)),
        redb::Error::Backend(error) => {
            OpenFailure::Fatal(OpenError::Store { dir: dir.to_owned(), why: error.to_string() })
        }
        error => OpenFailure::Corrupt(error.to_string()),
    }
}

/// A hint for an I/O error.
pub(super) fn io_hint(error: &io::Error) -> String {
    match error.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
            "the disk is full; make room and start the node again".to_owned()
        }
        io::ErrorKind::PermissionDenied | io::ErrorKind::ReadOnlyFilesystem => {
            format!("{error}; make it writable for this user, or choose another data_dir")
        }
        io::ErrorKind::NotADirectory | io::ErrorKind::AlreadyExists => "the path is a file, not a directory".to_owned(),
        _ => error.to_string(),
    }
}

pub(super) fn io_error(dir: &Path, source: io::Error) -> OpenError {
    OpenError::Io { dir: dir.to_owned(), hint: io_hint(&source), source }
}
