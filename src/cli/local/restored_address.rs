//! The address that a restored gateway advertises.

use std::net::SocketAddr;
use std::path::Path;

use crate::error::CliError;
use sensorctl_api::fleet::RosterBackup;
use sensorctl_config::NodeConfig;
use sensorctl_gateway::own_address::{self, OwnAddress};

/// Lets the gateway replace the address in its file, if that was the own address of the machine that made the backup.
/// Returns a line that names the gateway and the address that it will advertise.
pub(crate) fn prepare(config: &NodeConfig, dir: &Path, backup: Option<&RosterBackup>) -> Result<String, CliError> {
    let node = &config.params.node;
    let configured = &config.params.addr;
    let ip_of = |addr: &str| addr.parse().ok().map(|addr: SocketAddr| addr.ip());
    let Some(ip) = ip_of(configured) else { return Ok(format!("{node} advertises {configured}")) };

    if backup.is_some_and(|backup| backup.is_own_addr && ip_of(&backup.addr) == Some(ip)) {
        own_address::record_restored(ip, dir)
            .map_err(|error| CliError::because(format!("cannot write {}", dir.display()), &error))?;
    }
    let mut started = config.clone();
    OwnAddress::apply(&mut started);

    let advertised = &started.params.addr;
    Ok(if advertised != configured {
        format!("{node} advertises {advertised}, the address of this machine, in place of {configured}")
    } else if own_address::is_assigned(ip) {
        format!("{node} advertises {configured}")
    } else {
        format!(
            "{node} advertises {configured}, which this machine does not have: unless that leads here, as a router's \
             address may, correct `advertise` in its file"
        )
    })
}
