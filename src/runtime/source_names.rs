//! Names of sources in the data directory: those that this gateway lacks since its new disk, and those of the others.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::{fs, io};

use serde::de::DeserializeOwned;
use tracing::warn;

use crate::file;
use sensorctl_core::data::roster::Welcome;
use sensorctl_values::id::NodeId;

const LACKING_FILE: &str = "lacking-sources.json";
const OTHERS_FILE: &str = "sources-of-others.json";

/// The names of the sources of each gateway.
pub type ByGateway = BTreeMap<NodeId, BTreeSet<String>>;

/// Records the sources that a gateway which has joined with an empty disk has had before.
pub fn on_joined(dir: &Path, welcome: &Welcome) -> io::Result<()> {
    welcome.sources.as_ref().map_or(Ok(()), |names| set_lacking(dir, names))
}

/// The sources of the former disk that were neither added nor given up.
pub fn lacking(dir: &Path) -> io::Result<BTreeSet<String>> {
    read(&dir.join(LACKING_FILE))
}

pub fn set_lacking(dir: &Path, names: &BTreeSet<String>) -> io::Result<()> {
    file::replace(&dir.join(LACKING_FILE), &serde_json::to_vec(names)?)
}

/// What the other gateways have last published. Running ones publish it again, so a damaged file is only logged.
pub fn of_others(dir: &Path) -> ByGateway {
    let path = dir.join(OTHERS_FILE);
    read(&path).inspect_err(|error| warn!(path = %path.display(), err = %error, "cannot be read")).unwrap_or_default()
}

pub fn set_of_others(dir: &Path, names: &ByGateway) -> io::Result<()> {
    file::replace(&dir.join(OTHERS_FILE), &serde_json::to_vec(names)?)
}

fn read<T: DeserializeOwned + Default>(path: &Path) -> io::Result<T> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        bytes => Ok(serde_json::from_slice(&bytes?)?),
    }
}
