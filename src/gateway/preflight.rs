//! Checks, before a gateway is stopped, that it can start again with its new settings.

use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use tokio::net::{TcpListener, lookup_host};

use sensorctl_config::NodeConfig;
use sensorctl_runtime::access::Identity;
use sensorctl_runtime::storage::free_bytes;
use sensorctl_runtime::transport::ListenError;

/// Why a restart would end the gateway, or separate it from its data.
#[derive(Debug, thiserror::Error)]
pub enum PreflightError {
    #[error(transparent)]
    Listen(#[from] ListenError),
    #[error("node.listen and node.api both use port {0}")]
    SamePort(u16),
    #[error(
        "node.data_dir does not hold the data that this gateway has been using in {0}; to move it, stop the gateway first"
    )]
    DataDir(PathBuf),
    #[error(
        "node.id is {new}, but the cluster knows this gateway as {current}; to rename it, remove it and let it join again"
    )]
    Renamed { current: String, new: String },
}

/// A disk with less room than this is called full. The journal and the store need more for their next writes.
pub(crate) const FREE_BYTES_MIN: u64 = 256 << 10;

/// A gateway that runs on a full disk still sends alarms, but would not start again.
#[derive(Debug, thiserror::Error)]
#[error("the disk of {0} is full, so the gateway could not start again; it keeps running. Free some space first")]
pub struct DiskFull(PathBuf);

/// Checks that the disk of a data directory has room for a start.
///
/// # Errors
/// If it is full.
pub fn check_space(dir: Option<&Path>) -> Result<(), DiskFull> {
    let full = dir.filter(|dir| free_bytes(dir).is_some_and(|free| free < FREE_BYTES_MIN));
    full.map_or(Ok(()), |dir| Err(DiskFull(dir.to_owned())))
}

/// Checks that a gateway keeps its name, to which its key and its vote belong.
///
/// # Errors
/// If `new` has another name.
pub fn check_name(current: &str, new: &NodeConfig) -> Result<(), PreflightError> {
    let new = new.params.node.as_str();
    if new == current { Ok(()) } else { Err(PreflightError::Renamed { current: current.into(), new: new.into() }) }
}

/// Checks that `new` is the directory in use, perhaps renamed. A copy would lack the latest writes.
///
/// # Errors
/// If the gateway would start without its data.
pub fn check_data_dir(current: Option<&Path>, new: Option<&Path>) -> Result<(), PreflightError> {
    let Some(current) = current else { return Ok(()) };
    if let Some(new) = new
        && Identity::exists(new)
    {
        let is_renamed = !current.exists();
        if is_renamed || new.canonicalize().ok() == current.canonicalize().ok() {
            return Ok(());
        }
    }
    Err(PreflightError::DataDir(current.to_owned()))
}

/// Checks the addresses of `new`, while the gateway still listens on `listen` and `api`.
///
/// # Errors
/// If one could not be bound after the gateway has stopped.
pub async fn check_addresses(listen: &str, api: Option<&str>, new: &NodeConfig) -> Result<(), PreflightError> {
    let own_ports: Vec<u16> =
        api.into_iter().chain([listen]).filter_map(|addr| addr.rsplit_once(':')?.1.parse().ok()).collect();
    let peer = probe("peer", &new.listen, &own_ports).await?;
    let Some(api) = &new.api_listen else { return Ok(()) };
    let api = probe("API", api, &own_ports).await?;
    if crate::machine::ports::overlap(peer, api) { Err(PreflightError::SamePort(api.port())) } else { Ok(()) }
}

/// The socket address that a listener on `addr` would get once `own_ports` are free.
async fn probe(what: &'static str, addr: &str, own_ports: &[u16]) -> Result<SocketAddr, ListenError> {
    let refused = |source| ListenError::Refused { what, addr: addr.to_owned(), source };
    let mut failure = refused(ErrorKind::AddrNotAvailable.into());
    for candidate in lookup_host(addr).await.map_err(refused)? {
        let Err(error) = TcpListener::bind(candidate).await else { return Ok(candidate) };
        failure = match error.kind() {
            // A service manager may have bound a privileged port for the gateway.
            ErrorKind::AddrInUse | ErrorKind::PermissionDenied if own_ports.contains(&candidate.port()) => {
                return Ok(candidate);
            }
            ErrorKind::AddrInUse => ListenError::Taken { what, addr: addr.to_owned() },
            _ => refused(error),
        };
    }
    Err(failure)
}
