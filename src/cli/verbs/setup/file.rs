//! `/etc/sensorctl/gateway.toml`: written once, then maintained by the user. Later runs of `setup` change only its
//! addresses, unless they adopt another gateway.

use std::ffi::OsStr;
use std::fs::{self, OpenOptions};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::{MetadataExt, PermissionsExt, fchown};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use toml::Table;

use crate::error::{CliError, Kind};
use crate::local::edit::with_setting;
use crate::local::member;
use crate::verbs::membership::free_local_ports;
use crate::verbs::membership::host::Host;
use crate::verbs::node;
use crate::verbs::setup::account::Account;
use crate::verbs::setup::machine::{DATA_DIR, Machine};
use sensorctl_config::{NodeConfig, Overrides, drop_ins};
use sensorctl_runtime::file::{Options, replace_with};

const FOLDER: &str = "etc/sensorctl";
const FILE: &str = "gateway.toml";
/// Exists if the gateway's cluster has other gateways. It is not in the data directory, so it outlasts a loss of that.
const MEMBER_FILE: &str = "member";
/// File permissions: only root writes and the gateway reads, since the file may contain passwords.
const MODE: u32 = 0o640;

pub(super) struct ConfigFile {
    path: PathBuf,
    /// The settings of the environment; or, for an image, the data directory in its folder.
    overrides: Overrides,
    account: Account,
}

impl ConfigFile {
    /// The file, and whether it was written just now.
    pub(crate) fn find_or_write(machine: &Machine, account: Account) -> Result<(Self, bool), CliError> {
        let folder = machine.path(FOLDER);
        let path = folder.join(FILE);
        let mut overrides = if machine.is_image { Overrides::default() } else { node::overrides(&[])? };
        if machine.is_image {
            let dir = format!("node.data_dir={}", machine.path(DATA_DIR).display());
            overrides.add_flag(&dir).map_err(|error| CliError::usage(error.to_string()))?;
        }
        let file = Self { path, overrides, account };
        if file.path.exists() {
            return Ok((file, false));
        }

        let (peers, api) = if machine.is_image { (7401, 7501) } else { free_local_ports()? };
        file.create(&file.path, &first(peers, api)).map_err(|error| file.failed("written", &error))?;
        Ok((file, true))
    }

    fn create(&self, path: &Path, text: &str) -> io::Result<()> {
        if let Some(folder) = path.parent().filter(|folder| !folder.is_dir()) {
            fs::create_dir_all(folder)?;
            // The gateway needs access regardless of the caller's umask.
            fs::set_permissions(folder, fs::Permissions::from_mode(0o755))?;
        }
        self.write(path, text.as_bytes(), MODE)
    }

    /// Writes a file that only root may change, and the gateway may read.
    fn write(&self, path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
        replace(path, bytes, mode, |new| self.account.own(new, true))
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Whether it has the settings with which it was first written, on whichever ports.
    pub(super) fn is_unchanged(&self) -> bool {
        let without_ports = |text: &str| {
            let text = with_setting(text, "node", "listen", &"".into())?;
            with_setting(&text, "node", "api", &"".into())?.parse::<Table>().ok()
        };
        fs::read_to_string(&self.path).is_ok_and(|text| without_ports(&text) == without_ports(&first(0, 0)))
    }

    /// Replaces the settings by those of an adopted gateway.
    pub(super) fn take_over(&self, text: &str) -> Result<(), CliError> {
        self.write(&self.path, text.as_bytes(), MODE).map_err(|error| self.failed("written", &error))
    }

    pub(super) fn write_drop_in(&self, name: &OsStr, text: &str) -> Result<(), CliError> {
        let path = drop_ins::folder(&self.path).join(name);
        self.create(&path, text).map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error))
    }

    /// Copies a secret, a certificate or a script to the relative path `name` beside the file.
    pub(super) fn copy_beside(&self, source: &Path, name: &Path) -> Result<(), CliError> {
        let target = self.path.with_file_name("").join(name);
        let copy = || {
            for folder in target.ancestors().skip(1).take(name.components().count() - 1) {
                fs::create_dir_all(folder)?;
                fs::set_permissions(folder, fs::Permissions::from_mode(0o755))?;
            }
            let is_program = fs::metadata(source)?.mode() & 0o100 != 0;
            self.write(&target, &fs::read(source)?, if is_program { MODE | 0o110 } else { MODE })
        };
        copy().map_err(|error| {
            CliError::because(format!("cannot copy {} to {}", source.display(), target.display()), &error)
        })
    }

    /// Loads and validates the file as the gateway will.
    pub(super) fn load(&self) -> Result<NodeConfig, CliError> {
        let loaded = NodeConfig::load(&self.path, &self.overrides);
        loaded.map_err(|error| CliError::new(Kind::Config, error.to_string()))
    }

    pub(super) fn member_file(&self) -> PathBuf {
        self.path.with_file_name(MEMBER_FILE)
    }

    /// Records that this gateway must not found a cluster if it loses its data.
    pub(super) fn mark_as_member(&self) -> Result<(), CliError> {
        let path = self.member_file();
        match fs::write(&path, member::TEXT) {
            // The configuration of a container cannot be changed.
            Err(error)
                if matches!(error.kind(), io::ErrorKind::ReadOnlyFilesystem | io::ErrorKind::PermissionDenied) =>
            {
                Ok(())
            }
            written => written.map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error)),
        }
    }

    /// Replaces this process with the configured gateway. Returns only on failure.
    pub(super) fn run(&self) -> CliError {
        let program = std::env::current_exe().unwrap_or_else(|_| "sensorctl".into());
        let error = Command::new(&program).args(["node", "--config"]).arg(&self.path).exec();
        CliError::because(format!("cannot run {}", program.display()), &error)
    }

    /// Whether the user has configured the gateway's cluster in the file. If so, `setup` leaves membership alone.
    pub(crate) fn names_a_cluster(&self) -> Result<bool, CliError> {
        let text = fs::read_to_string(&self.path).map_err(|error| self.failed("read", &error))?;
        // Parse errors are reported when the whole file is checked.
        let Ok(table) = text.parse::<Table>() else { return Ok(true) };
        let has_token = table.get("access").and_then(|access| access.get("token")).is_some();
        Ok(table.contains_key("cluster") || has_token)
    }

    /// The error for a gateway that was configured by other means and so cannot join through `setup`.
    pub(crate) fn is_of_another_kind(&self) -> CliError {
        let path = self.path.display();
        CliError::failed(format!("{path} already sets the cluster of this gateway"))
            .hint("take [cluster] and access.token out of it, and run this again")
    }

    /// Listens for other gateways and advertises `host`. Returns whether the file changed.
    pub(crate) fn listen_for_others(&self, host: &Host) -> Result<bool, CliError> {
        let config = self.load()?;
        let port = config.listen.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap_or(7401);
        let reached = host.with_port(port);
        // An interface that the user has chosen stays.
        let is_chosen = !is_loopback(&config.listen) && config.listen != format!("0.0.0.0:{port}");
        let listen = match host {
            Host::Ip(ip) if ip.is_loopback() => reached.clone(),
            _ if is_chosen => config.listen.clone(),
            _ => SocketAddr::new(host.all_interfaces(), port).to_string(),
        };
        if config.listen == listen && config.params.addr.to_string() == reached {
            return Ok(false);
        }

        let failed = |error| self.failed("changed", &error);
        let text = fs::read_to_string(&self.path).map_err(failed)?;
        let new = with_addresses(&text, &listen, &reached).ok_or_else(|| {
            CliError::failed(format!("{} cannot be changed automatically", self.path.display()))
                .hint(format!("write listen = \"{listen}\" and advertise = \"{reached}\" below [node]"))
        })?;

        let before = fs::metadata(&self.path).map_err(failed)?;
        replace(&self.path, new.as_bytes(), before.permissions().mode() & 0o777, |new| {
            fchown(OpenOptions::new().write(true).open(new)?, Some(before.uid()), Some(before.gid()))
        })
        .map_err(failed)?;
        Ok(true)
    }

    fn failed(&self, done: &str, error: &io::Error) -> CliError {
        let failed = CliError::because(format!("{} cannot be {done}", self.path.display()), error);
        if error.kind() == io::ErrorKind::PermissionDenied {
            failed.hint("run the same command with sudo")
        } else {
            failed
        }
    }
}

/// Replaces a file atomically.
fn replace(path: &Path, bytes: &[u8], mode: u32, own: impl Fn(&Path) -> io::Result<()>) -> io::Result<()> {
    let prepare = |temporary: &Path| {
        // The caller's umask may have taken a permission away.
        fs::set_permissions(temporary, fs::Permissions::from_mode(mode))?;
        own(temporary)
    };
    replace_with(path, bytes, &Options { mode, prepare: Some(&prepare), ..Options::default() })
}

/// Whether only programs on the same machine reach this address.
pub(super) fn is_loopback(listen: &str) -> bool {
    listen.parse::<SocketAddr>().is_ok_and(|addr| addr.ip().is_loopback()) || listen.starts_with("localhost:")
}

fn first(peers: u16, api: u16) -> String {
    format!(
        "# This gateway. `sensorctl config example node` prints every setting with its default and what it does.
# Its name, and the cluster that it belongs to, are in joined.toml in its data directory.

[node]
# Where it listens for other gateways. `sensorctl setup --address ADDRESS` lets them reach it.
listen = \"127.0.0.1:{peers}\"
# Where it answers sensorctl, other programs and browsers.
api = \"127.0.0.1:{api}\"
data_dir = \"{DATA_DIR}\"

# Its sensors. `sensorctl source try FILE` reads them once; afterwards: sudo systemctl reload sensorctl
[[sources]]
kind = \"system\"
interval = \"1m\"
"
    )
}

/// The text with only these addresses changed. `None` if the settings cannot be located.
fn with_addresses(text: &str, listen: &str, advertise: &str) -> Option<String> {
    let text = with_setting(text, "node", "advertise", &advertise.into())?;
    with_setting(&text, "node", "listen", &listen.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_changed_and_nothing_else() {
        let text = first(7401, 7501) + "# mine\ncommand = [\"listen = 1\"]\n";
        let new = with_addresses(&text, "0.0.0.0:7401", "pi:7401").unwrap();
        let changed: Vec<&str> = new.lines().filter(|line| !text.contains(line)).collect();
        assert_eq!(changed, ["listen = \"0.0.0.0:7401\"", "advertise = \"pi:7401\""]);
        assert_eq!(new.lines().count(), text.lines().count() + 1);
        assert_eq!(with_addresses(&new, "0.0.0.0:7401", "pi:7401").as_deref(), Some(&*new));

        assert_eq!(with_addresses("[x]\n", "b:1", "b:1"), None);
    }
}
