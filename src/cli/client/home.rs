//! Where local clusters and contexts live: `$SENSORCTL_HOME`, else the platform's data directory.

use std::collections::BTreeMap;
use std::fs::{self};
use std::path::{Path, PathBuf};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::local_address;
use crate::error::CliError;
use sensorctl_config::paths;
use sensorctl_runtime::access::{ClusterIdentity, seed};
use sensorctl_runtime::file;
use sensorctl_values::id::Hash;
use std::fmt;

/// Permissions of a file without secrets, before the umask.
const PUBLIC_MODE: u32 = 0o666;

/// The directory of local clusters and contexts.
#[derive(Clone, Debug)]
pub struct Home(PathBuf);

/// The known clusters, and the default one.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Contexts {
    /// The default context.
    pub current: Option<String>,
    /// API addresses of remote clusters, by name. Local clusters are found by their directories.
    #[serde(default)]
    pub remote: BTreeMap<String, Vec<String>>,
    /// Tokens for closed remote clusters.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub tokens: BTreeMap<String, SavedToken>,
    /// The clusters that answered when remote contexts without a token were added.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub identities: BTreeMap<String, ClusterIdentity>,
}

/// A local cluster as it was last started.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LocalCluster {
    /// Its name.
    pub name: String,
    /// Its nodes, in the order of the configuration.
    pub nodes: Vec<LocalNode>,
    /// All nodes run in one process.
    pub in_process: bool,
    /// The current configuration, as TOML.
    pub config: String,
    /// Its original configuration, if nodes have been added or removed since.
    #[serde(default)]
    pub made_from: String,
    /// The folder of the original configuration file, which may contain files that sources use.
    #[serde(default)]
    pub folder: PathBuf,
}

/// One node of a local cluster.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LocalNode {
    /// Its name.
    pub id: String,
    /// Its region.
    pub region: String,
    /// Where peers connect.
    pub listen: String,
    /// The API address.
    pub api: String,
    /// The network namespace of its process, if different from the parent's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    /// Its directory: configuration, data, log.
    pub dir: PathBuf,
    /// The file of `cluster partition`; `None` for a real gateway. It is never stored: see
    /// [`LocalCluster::with_partition_file`].
    #[serde(skip)]
    pub(crate) partition_file: Option<PathBuf>,
}

/// The contents of a pid file. The pid alone is not enough, since it may have been reused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ProcessRef {
    /// Process id.
    pub pid: u32,
    /// Start time in Unix seconds. It changes when the clock is set.
    pub started: u64,
    /// Start time on a monotonic clock, if available: boot id and ticks since boot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since_boot: Option<String>,
}

impl Home {
    /// `$SENSORCTL_HOME`, else the platform's data directory.
    ///
    /// # Errors
    /// If there is neither that variable nor a data directory.
    pub(crate) fn find() -> Result<Self, CliError> {
        if let Some(home) = std::env::var_os("SENSORCTL_HOME").filter(|home| !home.is_empty()) {
            return paths::given(home.into()).map(Self).map_err(|why| CliError::usage(format!("SENSORCTL_HOME {why}")));
        }

        // By the XDG Base Directory Specification, a relative path is ignored.
        let xdg = std::env::var_os("XDG_DATA_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
        xdg.map(|data| Self(data.join("sensorctl"))).or_else(|| Some(Self::of_user(&std::env::home_dir()?))).ok_or_else(
            || CliError::failed("no data directory is known for this user").hint("set SENSORCTL_HOME to a directory"),
        )
    }

    /// The default for the user with this home folder.
    pub(crate) fn of_user(folder: &Path) -> Self {
        Self(folder.join(".local/share/sensorctl"))
    }

    /// The directory of the cluster called `name`.
    pub(crate) fn cluster_dir(&self, name: &str) -> PathBuf {
        self.0.join("clusters").join(name)
    }

    /// The file that exists while the cluster called `name` is partitioned.
    pub(crate) fn partition_file(&self, name: &str) -> PathBuf {
        self.cluster_dir(name).join("partition.json")
    }

    /// The folder with the records of imports.
    pub(crate) fn imports_dir(&self) -> PathBuf {
        self.0.join("imports")
    }

    /// Names of all local clusters.
    pub fn clusters(&self) -> Vec<String> {
        let Ok(entries) = fs::read_dir(self.0.join("clusters")) else { return Vec::new() };
        let folders = entries.flatten().filter(|entry| entry.path().join("cluster.json").is_file());
        let mut names: Vec<String> = folders.filter_map(|entry| entry.file_name().into_string().ok()).collect();
        names.sort();
        names
    }

    /// The local cluster called `name`.
    ///
    /// # Errors
    /// If there is none, or its file is damaged.
    pub(crate) fn cluster(&self, name: &str) -> Result<LocalCluster, CliError> {
        let path = self.cluster_dir(name).join("cluster.json");
        read_json(&path)?.map(|cluster: LocalCluster| cluster.with_partition_file(self).with_current_apis()).ok_or_else(
            || {
                if self.contexts().is_ok_and(|contexts| contexts.remote.contains_key(name)) {
                    let why = format!(
                        "{name} runs on other machines, but this command only manages processes on this machine"
                    );
                    return CliError::usage(why)
                        .hint("run it on the gateway's machine, or choose a local cluster with --name");
                }
                let known = self.clusters();
                let hint = if known.is_empty() {
                    "start one with `sensorctl cluster start`".to_owned()
                } else {
                    format!("local clusters: {}", known.join(", "))
                };
                CliError::failed(format!("there is no local cluster called {name}")).hint(hint)
            },
        )
    }

    /// All local clusters whose files can be read.
    pub(crate) fn local_clusters(&self) -> impl Iterator<Item = LocalCluster> {
        self.clusters().into_iter().filter_map(|name| self.cluster(&name).ok())
    }

    /// The ports of the gateways from `init` and `join`, which may be stopped now, with the names of their clusters.
    pub(crate) fn reserved_ports(&self) -> BTreeMap<u16, String> {
        let mut reserved = BTreeMap::new();
        for cluster in self.local_clusters().filter(LocalCluster::is_part_of_fleet) {
            reserved.extend(cluster.nodes.iter().flat_map(LocalNode::ports).map(|port| (port, cluster.name.clone())));
        }
        reserved
    }

    /// The identity of the cluster that this context, or else the current one, stands for.
    pub(crate) fn identity(&self, context: Option<&str>) -> Option<ClusterIdentity> {
        let name = self.selected_cluster(context).ok()?;
        let mut contexts = self.contexts().ok()?;
        if contexts.remote.contains_key(&name) {
            return contexts.identities.remove(&name);
        }
        Some(self.cluster(&name).ok()?.identity())
    }

    /// Saves a local cluster.
    pub(crate) fn save_cluster(&self, cluster: &LocalCluster) -> Result<(), CliError> {
        // The configuration in it may have secrets.
        write_json_as(&self.cluster_dir(&cluster.name).join("cluster.json"), cluster, 0o600)
    }

    /// The contexts.
    ///
    /// # Errors
    /// If their file is damaged.
    pub(crate) fn contexts(&self) -> Result<Contexts, CliError> {
        Ok(read_json(&self.0.join("contexts.json"))?.unwrap_or_default())
    }

    /// Saves the contexts, readable only by this user if they contain tokens.
    pub(crate) fn save_contexts(&self, contexts: &Contexts) -> Result<(), CliError> {
        let mode = if contexts.tokens.is_empty() { PUBLIC_MODE } else { 0o600 };
        write_json_as(&self.0.join("contexts.json"), contexts, mode)
    }

    /// Makes a cluster the default.
    pub(crate) fn make_current(&self, name: &str) -> Result<(), CliError> {
        let contexts = self.contexts()?;
        self.save_contexts(&Contexts { current: Some(name.to_owned()), ..contexts })
    }

    /// The cluster selected by `--name`, or else by the current context.
    ///
    /// # Errors
    /// If no cluster is selected.
    pub(crate) fn selected_cluster(&self, name: Option<&str>) -> Result<String, CliError> {
        self.selected_if_any(name)?.ok_or_else(|| {
            CliError::failed("there is no local cluster").hint("start one with `sensorctl cluster start`")
        })
    }

    /// The cluster of this name, or else the current one, or the only local one. `None` if there is no local cluster.
    ///
    /// # Errors
    /// If there are several, and none is current.
    pub(crate) fn selected_if_any(&self, name: Option<&str>) -> Result<Option<String>, CliError> {
        if let Some(name) = name {
            return Ok(Some(name.to_owned()));
        }
        if let Some(current) = self.contexts()?.current {
            return Ok(Some(current));
        }

        let mut local = self.clusters();
        if local.len() > 1 { Err(which_cluster(&local)) } else { Ok(local.pop()) }
    }
}

/// The refusal to guess among these clusters.
pub(super) fn which_cluster(names: &[String]) -> CliError {
    CliError::usage(format!("which cluster is meant? None of {} is the current one", names.join(", ")))
        .hint("pass --context NAME, or make one current with `sensorctl context use NAME`")
}

impl LocalCluster {
    /// Its identity, by the first gateway that has a roster in its data directory.
    pub(crate) fn identity(&self) -> ClusterIdentity {
        let mut rosters = self.nodes.iter().filter_map(|node| seed::read(&node.dir.join("data")).ok());
        ClusterIdentity::new(&self.name, &rosters.find(|roster| roster.is_closed()).unwrap_or_default())
    }

    /// Whether `init` or `join` created this cluster, which may then have gateways on other machines too.
    pub(crate) fn is_part_of_fleet(&self) -> bool {
        // Only `init` and `join` write a list of voters, which may name gateways outside this configuration.
        let made_from = self.made_from.parse::<toml::Table>().unwrap_or_default();
        made_from.get("defaults").and_then(|defaults| defaults.get("cluster")?.get("voters")).is_some()
    }

    /// Gives the gateways of a trial cluster the file by which they can be partitioned.
    pub(crate) fn with_partition_file(mut self, home: &Home) -> Self {
        if !self.is_part_of_fleet() {
            let file = std::path::absolute(home.partition_file(&self.name)).ok();
            for node in &mut self.nodes {
                node.partition_file.clone_from(&file);
            }
        }
        self
    }

    /// Gives each gateway the API address that it has now. Gateways in one process do not read their files.
    pub(crate) fn with_current_apis(mut self) -> Self {
        if !self.in_process {
            for node in &mut self.nodes {
                node.api = node.current_api();
            }
        }
        self
    }

    pub(crate) fn partition_file(&self) -> Option<&Path> {
        self.nodes.first()?.partition_file.as_deref()
    }

    /// The node called `id`.
    ///
    /// # Errors
    /// If the cluster has no such gateway. The error lists its gateways.
    pub fn node(&self, id: &str) -> Result<&LocalNode, CliError> {
        self.nodes.iter().find(|node| node.id == id).ok_or_else(|| {
            let names: Vec<&str> = self.nodes.iter().map(|node| node.id.as_str()).collect();
            CliError::usage(format!("cluster {} has no node {id}", self.name))
                .hint(format!("nodes: {}", names.join(", ")))
        })
    }
}

impl LocalNode {
    /// Its ports for gateways and for clients.
    pub(crate) fn ports(&self) -> impl Iterator<Item = u16> {
        [&self.listen, &self.api].into_iter().filter_map(|addr| addr.rsplit_once(':')?.1.parse().ok())
    }

    /// Where its API is reached now, which an edit of its file may have changed.
    pub(crate) fn current_api(&self) -> String {
        // The loopback address of another namespace cannot be reached from here.
        let found = self.namespace.is_none().then(|| local_address::of(&self.config_file())).flatten();
        found.map_or_else(|| self.api.clone(), local_address::dialed)
    }

    /// Its configuration file.
    pub(crate) fn config_file(&self) -> PathBuf {
        self.dir.join("node.toml")
    }

    /// Its log.
    pub(crate) fn log_file(&self) -> PathBuf {
        self.dir.join("log")
    }

    /// Its pid file.
    pub(crate) fn pid_file(&self) -> PathBuf {
        self.dir.join("process.json")
    }
}

/// The file's content, `None` if there is none.
pub(crate) fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, CliError> {
    let text = match fs::read_to_string(path) {
        Ok(text) => text,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(CliError::because(format!("cannot read {}", path.display()), &error)),
    };
    serde_json::from_str(&text).map(Some).map_err(|error| {
        CliError::because(format!("{} is damaged", path.display()), &error).hint("remove it, or correct it by hand")
    })
}

/// Replaces the file's content atomically.
pub(crate) fn write_json<T: Serialize>(path: &Path, value: &T) -> Result<(), CliError> {
    write_json_as(path, value, PUBLIC_MODE)
}

/// Replaces the file's content atomically, with these permissions.
fn write_json_as<T: Serialize>(path: &Path, value: &T, mode: u32) -> Result<(), CliError> {
    let failed = |error: std::io::Error| CliError::because(format!("cannot write {}", path.display()), &error);
    if let Some(dir) = path.parent() {
        fs::create_dir_all(dir).map_err(failed)?;
    }
    let text = serde_json::to_string_pretty(value).expect("the type serializes to JSON");
    file::replace_with(path, (text + "\n").as_bytes(), &file::Options { mode, ..Default::default() }).map_err(failed)
}

/// A context's saved credentials for a closed cluster.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct SavedToken {
    /// The token's text.
    pub token: String,
    /// Keys of gateways other than the issuer.
    #[serde(default)]
    pub keys: Vec<Hash>,
}

impl fmt::Debug for SavedToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Kept").field("keys", &self.keys).finish_non_exhaustive()
    }
}
