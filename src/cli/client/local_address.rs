//! Where commands find the API of a gateway on this machine.
//!
//! A gateway's file may be edited while it runs. So the gateway records its address in its data directory, and holds a
//! lock on that record. Only a gateway that is stopped or still starts is found by its file.

use std::fs::{self, File, TryLockError};
use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use crate::client::DEFAULT_API;
use sensorctl_config::address::plain;
use sensorctl_runtime::file::try_lock_exclusive;
use sensorctl_runtime::storage::is_in_use;

const RECORD_FILE: &str = "api-address";
/// The data directory of a generated file, beside that file.
const DATA_DIR: &str = "data";

/// The record of this process's gateway. It is valid until it is dropped.
pub(crate) struct Record(File);

impl Record {
    /// Empties the record of an earlier run, which says that the gateway starts. `None` if there is none, or if another
    /// process holds it.
    pub(crate) fn starting(data_dir: &Path) -> Option<Self> {
        let file = File::options().write(true).open(data_dir.join(RECORD_FILE)).ok()?;
        try_lock_exclusive(&file).ok()?;
        file.set_len(0).ok()?;
        Some(Self(file))
    }

    /// Records the address of a gateway that has opened its store.
    pub(crate) fn listening(starting: Option<Self>, data_dir: &Path, addr: SocketAddr) -> io::Result<Self> {
        let mut file = match starting {
            Some(Self(file)) => file,
            None => File::create(data_dir.join(RECORD_FILE))?,
        };
        file.lock()?;
        file.write_all(format!("{addr}\n").as_bytes())?;
        Ok(Self(file))
    }
}

/// The text of the record in this data directory, while a gateway holds it.
fn recorded(data_dir: &Path) -> Option<String> {
    let file = File::open(data_dir.join(RECORD_FILE)).ok()?;
    let is_held = matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock));
    is_held.then(|| io::read_to_string(file).unwrap_or_default())
}

/// The address on which the gateway with this file listens, or will. `None` if neither its record nor its file tells.
pub(crate) fn of(config_file: &Path) -> Option<String> {
    let listens_on = |record: &String| record.trim().parse().ok().map(|addr: SocketAddr| addr.to_string());
    // This needs no file, which may be broken.
    if let Some(addr) = recorded(&config_file.with_file_name(DATA_DIR)).as_ref().and_then(listens_on) {
        return Some(addr);
    }

    let data_dir = data_dir(config_file);
    let record = recorded(&data_dir);
    if record.is_none() && is_in_use(&data_dir) {
        // It runs without a record, perhaps with earlier settings.
        return None;
    }
    record.as_ref().and_then(listens_on).or_else(|| in_file(config_file))
}

/// The address at which this machine reaches a listener.
pub(crate) fn dialed(listens_on: String) -> String {
    match listens_on.parse::<SocketAddr>() {
        // The wildcard of IPv6 includes IPv4.
        Ok(addr) if addr.ip().is_unspecified() => format!("127.0.0.1:{}", addr.port()),
        _ => listens_on,
    }
}

/// The API address in a gateway's file.
pub(crate) fn in_file(config_file: &Path) -> Option<String> {
    let section = node_section(config_file)?;
    let api = section.get("api").map_or(Some(DEFAULT_API), toml::Value::as_str)?;
    plain(api).ok().filter(|api| !api.is_empty())
}

/// The data directory in a gateway's file.
pub(crate) fn data_dir(config_file: &Path) -> PathBuf {
    let section = node_section(config_file).unwrap_or_default();
    let folder = config_file.parent().unwrap_or(Path::new(""));
    folder.join(section.get("data_dir").and_then(toml::Value::as_str).unwrap_or(DATA_DIR))
}

/// The section `[node]` of a file, whose other settings may be wrong.
fn node_section(config_file: &Path) -> Option<toml::Table> {
    fs::read_to_string(config_file).ok()?.parse::<toml::Table>().ok()?.remove("node")?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_running_gateway_is_found_by_its_record_and_any_other_by_its_file() {
        for data in ["data", "Größe"] {
            let folder = tempfile::tempdir().unwrap();
            let (file, data_dir) = (folder.path().join("node.toml"), folder.path().join(data));
            fs::create_dir(&data_dir).unwrap();
            let set = |api: &str| fs::write(&file, format!("[node]\ndata_dir = '{data}'\napi = '{api}'\n")).unwrap();
            set("0.0.0.0:1");
            assert_eq!(of(&file).map(dialed).unwrap(), "127.0.0.1:1");

            let running = Record::listening(None, &data_dir, "10.0.0.7:1".parse().unwrap()).unwrap();
            set("[::]:2");
            assert!(Record::starting(&data_dir).is_none(), "a second start leaves the record alone");
            assert_eq!(of(&file).map(dialed).unwrap(), "10.0.0.7:1");

            running.0.unlock().unwrap();
            assert_eq!(of(&file).map(dialed).unwrap(), "127.0.0.1:2");
            let _starting = Record::starting(&data_dir).unwrap();
            let store_lock = File::create(data_dir.join("lock")).unwrap();
            store_lock.lock().unwrap();
            assert_eq!(of(&file).map(dialed).unwrap(), "127.0.0.1:2");
        }
    }

    #[test]
    fn the_file_of_a_gateway_that_runs_without_a_record_is_not_believed() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("node.toml");
        fs::write(&file, "[node]\napi = '127.0.0.1:2'\n").unwrap();
        fs::create_dir(folder.path().join("data")).unwrap();
        let store_lock = File::create(folder.path().join("data/lock")).unwrap();
        store_lock.lock().unwrap();
        assert_eq!(of(&file), None);
    }
}
