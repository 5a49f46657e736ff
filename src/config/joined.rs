//! `joined.toml` in the data directory: settings received when joining by token, used where the gateway's own file has
//! none.

use std::collections::BTreeMap;
use std::path::Path;
use std::{fs, io};

use toml::{Table, Value};

use crate::error::{ConfigError, typed};
use crate::overrides::Overrides;
use crate::raw::{RawCluster, RawIdentity, RawNode};
use crate::text;
use sensorctl_core::data::roster::Welcome;
use sensorctl_core::interface::params::UplinkKind;
use sensorctl_runtime::access::seed;

const JOINED_FILE: &str = "joined.toml";
/// The settings that a cluster gives to a gateway that joins.
const SETTINGS: [&str; 6] =
    ["node.id", "node.region", "node.uplink", "cluster.name", "cluster.bootstrap", "cluster.voters"];

/// Those of [`SETTINGS`] that the user has written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct ExplicitSettings(Vec<&'static str>);

impl ExplicitSettings {
    /// Collects the settings given in a parseable file and in its overrides.
    pub(crate) fn new(file: &str, overrides: &Overrides) -> Self {
        let table: Table = file.parse().unwrap_or_default();
        let explicit = SETTINGS.into_iter().filter(|path| {
            let (section, key) = path.split_once('.').expect("each of SETTINGS has the form section.key");
            let is_in_file =
                table.get(section).and_then(Value::as_table).is_some_and(|section| section.contains_key(key));
            is_in_file || overrides.sets(path)
        });
        Self(explicit.collect())
    }

    /// Whether the user set this setting explicitly.
    pub(crate) fn has(&self, path: &str) -> bool {
        self.0.contains(&path)
    }
}

/// Fills in unset settings from the data directory.
pub(crate) fn fill(raw: &mut RawNode, configured: &ExplicitSettings, dir: &Path) -> Result<(), ConfigError> {
    let path = dir.join(JOINED_FILE);
    let absent = [io::ErrorKind::NotFound, io::ErrorKind::NotADirectory, io::ErrorKind::PermissionDenied];
    if fs::metadata(&path).is_err_and(|error| absent.contains(&error.kind())) {
        return Ok(());
    }

    let table = text::read(&path)?.parse::<Table>().map_err(|error| error.message().to_owned());
    let assigned = table.and_then(|table| typed::<RawNode>(table).map_err(|(_, why)| why)).map_err(|why| {
        let path = path.display();
        ConfigError::new(format!("{path} is damaged: {why}. Delete it, and write {} yourself", SETTINGS.join(", ")))
    })?;

    let node = &mut raw.node;
    let cluster = &mut raw.cluster;
    let RawCluster { name, bootstrap, voters } = assigned.cluster;
    let RawIdentity { id, region, uplink, direct_links, .. } = assigned.node;
    node.direct_links = node.direct_links.or(direct_links);
    if !configured.has("node.uplink") {
        node.uplink = uplink;
    }
    for (path, slot, assigned) in [
        ("node.id", &mut node.id, id),
        ("node.region", &mut node.region, region),
        ("cluster.name", &mut cluster.name, name),
    ] {
        if !configured.has(path) {
            *slot = assigned;
        }
    }
    if !configured.has("cluster.bootstrap") {
        cluster.bootstrap = bootstrap;
    }
    if !configured.has("cluster.voters") {
        cluster.voters = voters;
    }
    Ok(())
}

/// Persists the settings that a gateway received on joining.
pub fn write(dir: &Path, welcome: &Welcome) -> io::Result<()> {
    write_with(dir, welcome, UplinkKind::Unmetered, None)
}

/// Like `write`, and also records the `uplink` and the `direct_links` that the gateway's token names.
pub fn write_with(dir: &Path, welcome: &Welcome, uplink: UplinkKind, direct_links: Option<bool>) -> io::Result<()> {
    let voters = welcome.voters.iter();
    let voters = voters.map(|(region, nodes)| (region.to_string(), nodes.iter().map(ToString::to_string).collect()));
    let voters: BTreeMap<String, Vec<String>> = voters.collect();
    let mut node = Table::from_iter([
        ("id".to_owned(), Value::from(welcome.node.to_string())),
        ("region".to_owned(), Value::from(welcome.region.to_string())),
    ]);
    if uplink != UplinkKind::Unmetered {
        node.insert("uplink".to_owned(), uplink.as_str().into());
    }
    if let Some(direct_links) = direct_links {
        node.insert("direct_links".to_owned(), direct_links.into());
    }

    let cluster = RawCluster { name: welcome.cluster.clone(), bootstrap: welcome.peers.clone(), voters };
    let cluster = Value::try_from(cluster).expect("the value serializes to TOML");
    let all = Table::from_iter([("node".to_owned(), node.into()), ("cluster".to_owned(), cluster)]);
    let text = format!("# Settings received from the cluster. The gateway's own file overrides them.\n\n{all}");
    seed::replace(dir, JOINED_FILE, text.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::NodeConfig;
    use sensorctl_values::id::{NodeId, RegionId};

    fn welcome() -> Welcome {
        let (node, region) = (NodeId::new("gw-4").unwrap(), RegionId::new("eu").unwrap());
        let peers = vec!["127.0.0.1:7401".to_owned()];
        let voters = BTreeMap::from([(region.clone(), vec![NodeId::new("gw-1").unwrap()])]);
        Welcome {
            cluster_id: None,
            sources: None,
            cluster: "greenhouse".to_owned(),
            node,
            region,
            peers,
            voters,
            roster: Vec::new(),
        }
    }

    #[test]
    fn settings_from_joining_apply_unless_the_file_sets_them() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("gw.toml");
        let load = |text: &str| {
            fs::write(&file, text).unwrap();
            NodeConfig::load(&file, &Overrides::default())
        };
        assert!(load("").unwrap_err().to_string().contains("cluster.voters must list"));
        write(&dir.path().join("data"), &welcome()).unwrap();
        let params = load("").unwrap().params;
        assert_eq!(
            (params.node.as_str(), params.region.as_str(), params.cluster.as_str()),
            ("gw-4", "eu", "greenhouse")
        );
        assert_eq!((params.bootstrap.len(), params.initial_voters.len(), params.uplink.metered), (1, 1, false));
        write_with(&dir.path().join("data"), &welcome(), UplinkKind::Metered, Some(true)).unwrap();
        assert_eq!((params.uplink.direct_links, load("").unwrap().params.uplink.direct_links), (None, Some(true)));
        assert_eq!(load("[node]\ndirect_links = false\n").unwrap().params.uplink.direct_links, Some(false));
        assert!(load("").unwrap().params.uplink.metered);
        assert!(!load("[node]\nuplink = \"unmetered\"\n").unwrap().params.uplink.metered);
        let params = load("[node]\nid = \"attic\"\n[cluster]\nbootstrap = [\"gw-9:1\", \"gw-8:1\"]\n").unwrap().params;
        assert_eq!((params.node.as_str(), params.region.as_str(), params.bootstrap.len()), ("attic", "eu", 2));
        fs::write(dir.path().join("data").join(JOINED_FILE), "[node").unwrap();
        assert!(load("").unwrap_err().to_string().contains("joined.toml is damaged"));
    }
}
