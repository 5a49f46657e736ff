//! The gateway from `init` or `join` that becomes the service, in the home of its user.

use std::fs;
use std::path::PathBuf;

use crate::client::home::{Home, LocalCluster, LocalNode};
use crate::error::CliError;
use crate::local::{files, member};
use crate::verbs::setup::account::{self, Account};
use sensorctl_runtime::file;

/// Takes the place of the configuration. Every version refuses its unknown setting.
const RETIRED: &str = "\
# This gateway is now the system service, with the settings in /etc/sensorctl/gateway.toml.
# It must not run twice. Its former settings are in node.toml.adopted.
adopted_by_the_system_service = true
";

pub(super) struct Former {
    home: Home,
    pub cluster: LocalCluster,
    pub node: LocalNode,
}

impl Former {
    /// The only such gateway, or the one that `name` or its cluster names. `None` if it has been adopted already.
    pub(super) fn find(own: &Home, name: Option<&str>) -> Result<Option<Self>, CliError> {
        let mut homes = vec![own.clone()];
        if std::env::var_os("SENSORCTL_HOME").is_none() {
            homes.extend(account::home_of_sudo_user().map(|folder| Home::of_user(&folder)));
        }

        let mut found: Vec<Self> = Vec::new();
        for home in &homes {
            for cluster in home.local_clusters().filter(LocalCluster::is_part_of_fleet) {
                for node in &cluster.nodes {
                    let is_named = name.is_none_or(|name| name == cluster.name || name == node.id);
                    if is_named && found.iter().all(|known| known.node.dir != node.dir) {
                        found.push(Self { home: home.clone(), cluster: cluster.clone(), node: node.clone() });
                    }
                }
            }
        }

        if found.len() > 1 {
            let names = Vec::from_iter(found.iter().map(|one| format!("{} of {}", one.node.id, one.cluster.name)));
            return Err(CliError::usage(format!("this machine has several gateways: {}", names.join(", ")))
                .hint("name the gateway or its cluster after --adopt"));
        }
        let is_adopted = |home: &Home| {
            let contexts = home.contexts().unwrap_or_default();
            contexts.remote.keys().any(|cluster| member::is_service(&home.cluster_dir(cluster)))
        };
        if found.is_empty() && (name.is_some() || !homes.iter().any(is_adopted)) {
            let called = name.map(|name| format!(" called {name}")).unwrap_or_default();
            return Err(CliError::failed(format!("no gateway{called} from `init` or `join` was found")).hint(
                "run this with sudo as the user who has made it; if it has a folder of its own, add SENSORCTL_HOME=FOLDER \
                 after sudo",
            ));
        }
        Ok(found.pop())
    }

    /// Whether an earlier run has already made it unable to start.
    pub(super) fn is_retired(&self) -> bool {
        fs::read_to_string(self.node.config_file()).is_ok_and(|text| text == RETIRED)
    }

    /// The file with its settings.
    pub(super) fn config_file(&self) -> PathBuf {
        if self.is_retired() { self.saved_file() } else { self.node.config_file() }
    }

    fn saved_file(&self) -> PathBuf {
        self.node.dir.join("node.toml.adopted")
    }

    /// Makes it unable to start.
    pub(super) fn retire(&self) -> Result<(), CliError> {
        if self.is_retired() {
            return Ok(());
        }
        self.write(|| {
            fs::copy(self.node.config_file(), self.saved_file())?;
            fs::File::open(self.saved_file())?.sync_all()?;
            Ok(file::replace(&self.node.config_file(), RETIRED.as_bytes())?)
        })
    }

    /// Takes it off its user's local clusters. That user's commands then ask the service at `api`.
    pub(super) fn unlist(&self, api: &str) -> Result<(), CliError> {
        let mut cluster = self.cluster.clone();
        cluster.nodes.retain(|node| node.id != self.node.id);
        self.write(|| {
            if !cluster.nodes.is_empty() {
                let mut config = files::config_of(&cluster)?;
                config.nodes.retain(|node| node.id != self.node.id);
                return self.home.save_cluster(&LocalCluster { config: config.to_toml(), ..cluster });
            }

            let mut contexts = self.home.contexts()?;
            contexts.remote.insert(cluster.name.clone(), vec![api.to_owned()]);
            contexts.current.get_or_insert_with(|| cluster.name.clone());
            self.home.save_contexts(&contexts)?;
            let folder = self.home.cluster_dir(&cluster.name);
            member::mark_as_service(&folder)?;
            Ok(fs::remove_file(folder.join("cluster.json"))?)
        })
    }

    /// Deletes the data directory that `init` or `join` has made.
    pub(super) fn delete_data(&self) -> Result<(), CliError> {
        self.write(|| Ok(fs::remove_dir_all(self.node.dir.join("data"))?))
    }

    /// Runs `write` as the gateway's user, whose files must not become root's.
    fn write(&self, write: impl FnOnce() -> Result<(), CliError>) -> Result<(), CliError> {
        Account::owner_of(&self.node.dir)?.act(write)?
    }
}
