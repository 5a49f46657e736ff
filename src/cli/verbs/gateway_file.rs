//! Finds the configuration file of a gateway on this machine, and changes it.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

use toml::Table;

use crate::client::{Client, Target, local_address};
use crate::context::Context;
use crate::error::{CliError, Kind};
use sensorctl_api::endpoints;
use sensorctl_api::fleet::{ConfigFile, RunningConfig};
use sensorctl_config::{RawNode, drop_ins};
use sensorctl_runtime::file;

pub(super) const API_TIMEOUT: Duration = Duration::from_secs(60);

/// The file to write, and the gateway that runs with it.
pub(super) async fn find_gateway(
    cx: &Context,
    requested: Option<&Path>,
) -> Result<(PathBuf, Option<Client>), CliError> {
    // A file identifies its gateway, whichever cluster is the current one.
    let default_client = match cx.client() {
        Ok(client) if requested.is_some() => client.expecting(None),
        Err(_) if requested.is_some() && cx.node.is_none() && cx.context_option().is_none() => {
            Client::new(Target { addrs: Vec::new(), cluster: None })
        }
        found => found?,
    };

    let addrs: Vec<String> =
        requested.and_then(api_in).into_iter().chain(default_client.target.addrs.clone()).collect();
    let clients = if cx.node.is_some() {
        vec![default_client]
    } else {
        addrs.iter().map(|addr| default_client.at(addr)).collect()
    };

    let mut failure = CliError::failed("the gateway's file is not on this machine")
        .hint("run this on the gateway's machine, or name the file with --config");
    for client in clients {
        match file_here(&client).await {
            Ok(Some(path)) if requested.is_none_or(|named| named.canonicalize().ok() == path.canonicalize().ok()) => {
                return Ok((path, Some(client)));
            }
            Ok(_) => {}
            Err(error) => failure = error,
        }
    }
    requested.map(|path| (path.to_owned(), None)).ok_or(failure)
}

/// The file with which a gateway runs, if that is on this machine.
pub(super) async fn file_here(client: &Client) -> Result<Option<PathBuf>, CliError> {
    let RunningConfig { file, .. } = client.get(&endpoints::CONFIG, API_TIMEOUT).await?;
    let here = file.filter(|file| ConfigFile::here(Path::new(&file.path)).as_ref() == Some(file));
    Ok(here.map(|file| file.path.into()))
}

/// Where this machine reaches the API of the gateway that has this file.
pub(super) fn api_in(file: &Path) -> Option<String> {
    local_address::of(file).or_else(|| local_address::in_file(file)).map(local_address::dialed)
}

/// The file's text, and its settings.
pub(super) fn read(path: &Path) -> Result<(String, RawNode), CliError> {
    let text = fs::read_to_string(path).map_err(|error| file_error(path, "read", &error))?;
    let raw = RawNode::parse(&text).map_err(|error| {
        let error = CliError::new(Kind::Config, format!("{}: {}", path.display(), error.message()));
        error.hint(format!("`sensorctl config check {}` says more", path.display()))
    })?;
    Ok((text, raw))
}

/// The settings of each drop-in file of the gateway's file at `path`. A reload names the files with mistakes.
pub(super) fn read_drop_ins(path: &Path) -> Vec<(PathBuf, RawNode)> {
    let files = drop_ins::read(path).into_iter();
    files.filter_map(|file| Some((file.path, RawNode::parse(&file.text.ok()?).ok()?))).collect()
}

/// The first file with settings that `has_entry` accepts: the gateway's file at `path`, or one of its drop-in files.
fn file_with(path: &Path, has_entry: impl Fn(&RawNode) -> bool) -> Option<PathBuf> {
    let own = read(path).ok().map(|(_, raw)| (path.to_owned(), raw));
    own.into_iter().chain(read_drop_ins(path)).find(|(_, raw)| has_entry(raw)).map(|(file, _)| file)
}

/// The file that has this source of the gateway whose file is at `path`; that file itself if none has it.
pub(super) fn file_of_source(path: &Path, name: &str) -> PathBuf {
    file_with(path, |raw| raw.sources.iter().any(|source| source.name() == name)).unwrap_or_else(|| path.to_owned())
}

/// The same for a receiver.
pub(super) fn file_of_receiver(path: &Path, name: &str) -> PathBuf {
    file_with(path, |raw| raw.send.iter().any(|send| send.name == name)).unwrap_or_else(|| path.to_owned())
}

/// An element of the array of tables `array`, as it is appended to a file.
pub(super) fn render(array: &str, table: &Table) -> String {
    let mut settings: Vec<_> = table.iter().collect();
    settings.sort_by_key(|(key, _)| (*key != "kind", *key != "name"));
    let lines: Vec<String> = settings.iter().map(|(key, value)| format!("{key} = {value}\n")).collect();
    format!("\n[[{array}]]\n{}", lines.concat())
}

/// Replaces the file, preserving its owner, its permissions and any symlink to it.
pub(super) fn replace(path: &Path, old: &str, new: &str) -> Result<(), CliError> {
    if old == new {
        return Ok(());
    }
    replace_if_unchanged(path, old, new).map_err(|error| file_error(path, "written", &error))
}

fn replace_if_unchanged(path: &Path, old: &str, new: &str) -> std::io::Result<()> {
    let path = path.canonicalize()?;
    // Another command waits, and then finds the file changed.
    let lock = fs::File::open(&path)?;
    lock.lock()?;
    if fs::read_to_string(&path)? != old {
        return Err(std::io::Error::other("it has changed meanwhile; run this again"));
    }

    let metadata = lock.metadata()?;
    let prepare = |new: &Path| {
        chown(new, Some(metadata.uid()), Some(metadata.gid()))?;
        fs::set_permissions(new, metadata.permissions())
    };
    file::replace_with(
        &path,
        new.as_bytes(),
        &file::Options { mode: 0o600, prepare: Some(&prepare), ..file::Options::default() },
    )
}

pub(super) fn file_error(path: &Path, action: &str, error: &std::io::Error) -> CliError {
    let failure = CliError::failed(format!("{} cannot be {action}: {error}", path.display()));
    if error.kind() == std::io::ErrorKind::PermissionDenied { failure.hint("run this with sudo") } else { failure }
}
