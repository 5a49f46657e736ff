//! The machine to set up: this one, or an image in a folder.

use std::fs;
use std::path::{Path, PathBuf};

use crate::error::CliError;
use sensorctl_runtime::entropy;
use sensorctl_values::id::{Hash, NodeId};

/// Maximum characters of the host name used in a gateway's name.
const HOST_LENGTH_MAX: usize = 50;
/// Number of digits that distinguish machines with the same host name.
const DIGITS: usize = 4;

pub(super) struct Machine {
    root: PathBuf,
    /// Whether the target is an image rather than the running machine.
    pub is_image: bool,
    /// Whether `setup` also starts the gateway.
    pub is_started: bool,
}

impl Machine {
    /// This machine; or the one whose files are in `root`, where nothing is started.
    pub(super) fn at(root: Option<PathBuf>) -> Result<Self, CliError> {
        let Some(root) = root else { return Ok(Self { root: "/".into(), is_image: false, is_started: true }) };
        let failed = |error| CliError::because(format!("cannot use {}", root.display()), &error);
        fs::create_dir_all(&root).map_err(failed)?;
        let root = root.canonicalize().map_err(failed)?;
        Ok(Self { is_image: root != Path::new("/"), root, is_started: false })
    }

    /// Resolves a path against the machine's root.
    pub(super) fn path(&self, path: &str) -> PathBuf {
        self.root.join(path.trim_start_matches('/'))
    }

    /// The machine's root directory.
    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// A name that no other machine is likely to have: many are called `raspberrypi`.
    pub(crate) fn gateway_name(&self) -> NodeId {
        // This setting would override any other name when the gateway starts.
        if let Some(name) = std::env::var("SENSORCTL_NODE_ID").ok().and_then(|name| name.parse().ok()) {
            return name;
        }

        let host = if self.is_image { self.path("etc/hostname") } else { "/proc/sys/kernel/hostname".into() };
        let host = fs::read_to_string(host).unwrap_or_default();

        // machine-id(5): the id is confidential, but a value derived from it may be shown.
        let id = fs::read_to_string(self.path("etc/machine-id")).ok();
        let id =
            id.filter(|id| id.trim().len() == 32).map(|id| Hash::of(format!("sensorctl {}", id.trim()).as_bytes()));
        let digits = id.map_or_else(|| format!("{:016x}", entropy::seed()), |id| id.to_string());
        name_from_host(&host, &digits)
    }
}

fn name_from_host(host: &str, digits: &str) -> NodeId {
    let first = host.trim().split('.').next().unwrap_or_default().to_ascii_lowercase();
    let sanitized = first.chars().map(|c| if c.is_ascii_alphanumeric() || c == '_' { c } else { '-' });
    let host: String = sanitized.take(HOST_LENGTH_MAX).collect();
    let host = match host.trim_matches('-') {
        "" => "gateway",
        host => host,
    };
    NodeId::new(&format!("{host}-{}", &digits[..DIGITS])).expect("the name has only valid characters")
}

/// The data directory, the same on every machine.
pub(crate) const DATA_DIR: &str = "/var/lib/sensorctl";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_is_named_after_its_host_whatever_that_is_called() {
        for (host, name) in [
            ("pi-kitchen\n", "pi-kitchen-603f"),
            ("Werk 2.plant.example", "werk-2-603f"),
            ("Küche", "k-che-603f"),
            ("", "gateway-603f"),
            ("---", "gateway-603f"),
            (&"x".repeat(64), &format!("{}-603f", "x".repeat(50))),
        ] {
            assert_eq!(name_from_host(host, "603f1122").as_str(), name, "{host}");
        }
    }
}
