//! Keeps a gateway that has lost its data from founding a second cluster, by a file outside its data directory. Another file
//! records that a gateway has become the system service.

use std::path::{Path, PathBuf};

use crate::error::{CliError, Kind};
use sensorctl_config::NodeConfig;
use sensorctl_runtime::access::seed;
use sensorctl_runtime::file;
use sensorctl_runtime::storage::Storage;

/// The content of that file.
pub(crate) const TEXT: &str = "While this file exists, a gateway without data founds no new cluster.\n";

/// The file in the folder of a former local cluster whose gateway is now the system service.
const SERVICE_FILE: &str = "service";

/// Records that the gateway of the local cluster in this folder is now the system service.
pub(crate) fn mark_as_service(cluster_dir: &Path) -> std::io::Result<()> {
    file::replace(
        &cluster_dir.join(SERVICE_FILE),
        b"While this file exists, `cluster start` starts nothing under this name.\n",
    )
}

pub(crate) fn is_service(cluster_dir: &Path) -> bool {
    cluster_dir.join(SERVICE_FILE).exists()
}

/// Records that the gateway with this configuration file belongs to a cluster.
pub(crate) fn mark(config_file: &Path) -> Result<(), CliError> {
    let path = marker(config_file);
    if path.exists() {
        return Ok(());
    }
    file::replace(&path, TEXT.as_bytes())
        .map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error))
}

/// Fails if the gateway is marked, and its data directory knows no cluster. The gateway must not be running.
pub(crate) fn check(config_file: &Path, config: &NodeConfig) -> Result<(), CliError> {
    let marker = marker(config_file);
    if !marker.exists() || config.data_dir.as_deref().map_or(Ok(false), knows_cluster)? {
        return Ok(());
    }
    refuse_second_cluster(&marker, "`sensorctl join TOKEN` here; or correct node.data_dir; or restore a backup")
}

/// Fails if the file `evidence` shows that the cluster exists already: this gateway has lost its data.
pub(crate) fn refuse_second_cluster(evidence: &Path, use_token: &str) -> Result<(), CliError> {
    let name = evidence.display();
    if !evidence.try_exists().map_err(|error| CliError::because(format!("cannot read {name}"), &error))? {
        return Ok(());
    }
    Err(CliError::new(Kind::Config, format!("this gateway has no data, but {name} shows that its cluster exists"))
        .hint(format!(
            "run `sensorctl token gateway --name NODE` on another gateway, and {use_token}; or delete that file to \
             found a new cluster"
        )))
}

fn knows_cluster(dir: &Path) -> Result<bool, CliError> {
    Ok(seed::exists(dir) || (dir.join("store.redb").exists() && Storage::open(dir)?.recovered.cluster.is_some()))
}

fn marker(config_file: &Path) -> PathBuf {
    config_file.with_extension("member")
}
