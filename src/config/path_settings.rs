//! Settings that name a file or a program, and where each is looked for.
//!
//! | the setting names | it is looked for | if it is not there |
//! |---|---|---|
//! | a program | in `PATH` if it has no slash, in the working directory if it has one; then beside the configuration | warning |
//! | a receiver's secret | beside the configuration | warning |
//! | what a source reads | in the working directory, then beside the configuration | warning |
//! | any other secret | likewise | error; at a start, a warning |
//! | a certificate | likewise | error |
//!
//! Each section lists its settings, and `RawNode::paths` joins the lists for gateways and clusters alike.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::credentials::SecretFormat;
use crate::paths::{self, ExpandError};
use crate::tls::{CaFileError, read_authorities};

/// What a setting names.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PathKind {
    /// A file, a folder or a port that its section checks.
    Input,
    /// The program of a source.
    Program,
    /// The program of a receiver. No mistake in it keeps the gateway from starting.
    ReceiverProgram,
    /// A file with a secret of a receiver.
    ReceiverSecret,
    /// A file with any other secret.
    Secret,
    /// A PEM file of certificate authorities.
    Authorities,
}

/// A setting that names a file or a program.
pub struct PathSetting<'a> {
    /// The path of its table in the file, once that is known.
    table: Vec<String>,
    pub(crate) key: &'static str,
    /// Its index or key, if the setting is a list or a table.
    item: Option<String>,
    kind: PathKind,
    pub(crate) text: &'a mut String,
}

/// Why a setting names no usable file. The message follows the name of the setting.
#[derive(Debug, thiserror::Error)]
pub(crate) enum PathError {
    #[error(transparent)]
    Expand(#[from] ExpandError),
    #[error("names {0}, and there is no such file")]
    Missing(PathBuf),
    #[error(transparent)]
    Authorities(#[from] CaFileError),
}

impl<'a> PathSetting<'a> {
    pub(crate) fn new(key: &'static str, kind: PathKind, text: &'a mut String) -> Self {
        Self { table: Vec::new(), key, item: None, kind, text }
    }

    /// The same for one item of a list or a table.
    pub(crate) fn item(self, item: impl ToString) -> Self {
        Self { item: Some(item.to_string()), ..self }
    }

    /// The same within the table at this path.
    pub(crate) fn within(self, table: &[&str]) -> Self {
        Self { table: table.iter().map(|step| (*step).to_owned()).collect(), ..self }
    }

    /// The file or program that it names; empty if it is not set.
    pub fn text(&self) -> &str {
        self.text
    }

    /// The path of the setting in its file.
    pub fn location(&self) -> Vec<&str> {
        self.table.iter().map(String::as_str).chain([self.key]).chain(self.item.as_deref()).collect()
    }

    /// Replaces the text by the path that it means in a file in `folder`. What fails here, [`Self::check`] reports.
    pub(crate) fn resolve(&mut self, folder: &Path) {
        if self.text.is_empty() {
            return;
        }
        let found = match self.kind {
            PathKind::Program | PathKind::ReceiverProgram if !self.text.contains('/') => {
                let beside = Path::new(".").join(folder).join(&self.text);
                (program(self.text).is_none() && beside.is_file()).then_some(beside)
            }
            PathKind::ReceiverSecret => paths::resolve(self.text, folder).ok(),
            // A secret that is missing at the start is expected beside the configuration.
            PathKind::Secret => paths::find(self.text, folder)
                .ok()
                .filter(|path| path.exists())
                .or_else(|| paths::resolve(self.text, folder).ok()),
            _ => paths::find(self.text, folder).ok(),
        };
        if let Some(path) = found.as_deref().and_then(Path::to_str) {
            path.clone_into(self.text);
        }
    }

    /// Makes a resolved secret independent of the working directory. A source's input keeps its text, by which the
    /// source knows how far it has read.
    pub(crate) fn make_absolute(&mut self) {
        if matches!(self.kind, PathKind::Secret | PathKind::Authorities)
            && Path::new(self.text).is_file()
            && let Ok(path) = std::path::absolute(&self.text)
        {
            *self.text = path.display().to_string();
        }
    }

    /// Checks a resolved setting. Inputs and programs are left to the gateway's start unless `is_in_file`.
    pub(crate) fn check(&self, is_in_file: bool) -> Result<(), PathError> {
        let path = || paths::resolve(self.text, Path::new(""));
        match self.kind {
            _ if self.text.is_empty() => {}
            PathKind::ReceiverProgram => {}
            PathKind::Input | PathKind::Program if !is_in_file => {}
            PathKind::Program if !self.text.contains('/') => {}
            PathKind::Input | PathKind::Program | PathKind::ReceiverSecret => drop(path()?),
            PathKind::Secret if !path()?.is_file() => return Err(PathError::Missing(path()?)),
            PathKind::Secret => {}
            PathKind::Authorities => drop(read_authorities(&path()?)?),
        }
        Ok(())
    }

    /// Whether it names a token file that has no token, or several lines. No server accepts either.
    pub(crate) fn has_malformed_token(&self) -> bool {
        if self.key != "token_file" {
            return false;
        }

        let Ok(token) = SecretFormat::Trimmed.read(&*self.text) else { return false };
        let is_missing = token.is_empty() && self.kind == PathKind::Secret;
        is_missing || token.contains('\n')
    }
}

/// The files of [`Credentials`](crate::credentials::Credentials), for all but receivers.
pub(crate) fn of_credentials<'a>(
    password_file: &'a mut String,
    token_file: Option<&'a mut String>,
    ca_file: &'a mut String,
) -> Vec<PathSetting<'a>> {
    let mut settings = vec![PathSetting::new("password_file", PathKind::Secret, password_file)];
    settings.extend(token_file.map(|file| PathSetting::new("token_file", PathKind::Secret, file)));
    settings.push(PathSetting::new("ca_file", PathKind::Authorities, ca_file));
    settings
}

/// The path of the executable with this name.
pub(crate) fn program(name: &str) -> Option<PathBuf> {
    if name.contains('/') {
        return Some(PathBuf::from(name)).filter(|path| is_executable(path));
    }

    let folders = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&folders).map(|folder| folder.join(name)).find(|path| is_executable(path))
}

fn is_executable(path: &Path) -> bool {
    std::fs::metadata(path).is_ok_and(|metadata| metadata.is_file() && metadata.permissions().mode() & 0o111 != 0)
}
