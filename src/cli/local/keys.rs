//! Keys of gateways that this machine starts itself, one after another or all at once.

use std::path::Path;

use crate::client::home::{LocalCluster, LocalNode};
use crate::client::{Client, tokens};
use crate::error::CliError;
use crate::local::process;
use sensorctl_core::data::roster::{Assignment, Change, Grant, Line, Roster, Setting};
use sensorctl_runtime::access::{Identity, Token, seed};
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::transport;
use sensorctl_values::id::{Hash, NodeId};
use sensorctl_values::time::Wall;

/// Generates the missing keys of a closed cluster and writes the full roster to each gateway. No gateway is running.
pub(crate) fn enroll(nodes: &[LocalNode], is_new: bool) -> Result<(), CliError> {
    let now = Clock::new(0).now().wall;
    let mut roster = Roster::default();
    for node in nodes {
        // A gateway repairs a damaged roster from its store, or else refuses to start.
        roster.merge(seed::read(&node.dir.join("data")).unwrap_or_default().into_lines());
    }
    if !roster.is_closed() && !is_new {
        return Ok(());
    }

    if !roster.is_closed()
        && let Some(first) = nodes.first()
    {
        roster.merge([admin_for_owner(&name_of(first)?, now)]);
    }
    for node in nodes.iter().filter(|node| is_new || !has_key(node)) {
        let identity = identity(node)?;
        // An interrupted first start may have made a key, with or without its line.
        if roster.line(&identity.key()).is_some() {
            continue;
        }

        let name = name_of(node)?;
        // The previous gateway of this name has lost its disk.
        let before = roster.removing(roster.keys_of(&name), &name, now);
        let grant = Grant::Gateway(Assignment { node: name.clone(), region: None });
        roster.merge(before.into_iter().chain([(identity.key(), Line::new(grant, &name, now))]));
    }

    for node in nodes {
        write(&node.dir.join("data"), &roster)?;
    }
    Ok(())
}

/// A new cluster's initial roster entry: only root and a gateway's own user may administer without a token.
fn admin_for_owner(first: &NodeId, now: Wall) -> Change {
    let (id, grant) = Roster::default().admin_note(true);
    (id, Line::new(grant, first, now))
}

/// The roster of a cluster that `init` or `setup` founds with one gateway. Sites get no vote in the top group, so that a
/// dead site cannot block commits.
pub(crate) fn founding_roster(first: &NodeId, key: Hash) -> Vec<Change> {
    let now = Clock::new(0).now().wall;
    let setting = |setting, is_on| {
        let (id, grant) = Roster::default().setting_note(setting, is_on);
        (id, Line::new(grant, first, now))
    };
    vec![
        admin_for_owner(first, now),
        setting(Setting::SitesVote, false),
        setting(Setting::ServicesNeedToken, true),
        (key, Line::new(Grant::Gateway(Assignment { node: first.clone(), region: None }), first, now)),
    ]
}

/// Brings back a gateway that has lost its disk, if its cluster is closed.
pub(crate) async fn readmit(cluster: &LocalCluster, node: &LocalNode) -> Result<(), CliError> {
    if has_key(node) {
        return Ok(());
    }
    let client = process::client(cluster);
    if client.target.addrs.is_empty() { enroll(&cluster.nodes, false) } else { admit(&client, node).await }
}

fn has_key(node: &LocalNode) -> bool {
    Identity::exists(&node.dir.join("data"))
}

fn name_of(node: &LocalNode) -> Result<NodeId, CliError> {
    NodeId::new(&node.id).map_err(|error| CliError::usage(error.to_string()))
}

/// Admits a new gateway to the cluster of `client`, if that is closed.
pub(crate) async fn admit(client: &Client, node: &LocalNode) -> Result<(), CliError> {
    let name = name_of(node)?;
    if !tokens::is_closed(client).await? {
        return Ok(());
    }

    let issued = tokens::bound_to(client, &name).await?;
    let token: Token = issued.parse().map_err(|error| CliError::failed(format!("{error}")))?;
    let joined = transport::join(&token, Some(name), None, &identity(node)?).await;
    let (welcome, ..) = joined.map_err(|error| CliError::failed(error.to_string()))?;
    write(&node.dir.join("data"), &welcome.roster.into_iter().collect())
}

fn identity(node: &LocalNode) -> Result<Identity, CliError> {
    let data = node.dir.join("data");
    Identity::open(&data).map_err(|error| CliError::failed(error.to_string()))
}

/// Writes the roster with which a gateway begins.
pub(crate) fn write(data: &Path, roster: &Roster) -> Result<(), CliError> {
    seed::write(data, roster).map_err(|error| CliError::because(format!("cannot write {}", data.display()), &error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_start_admits_the_keys_of_an_interrupted_one_and_each_only_once() {
        let folder = tempfile::tempdir().unwrap();
        let nodes = ["gw-1", "gw-2"].map(|id| {
            let (region, dir) = ("main".to_owned(), folder.path().join(id));
            LocalNode {
                id: id.to_owned(),
                region,
                listen: String::new(),
                api: String::new(),
                namespace: None,
                dir,
                partition_file: None,
            }
        });
        let key = identity(&nodes[0]).unwrap().key();
        let roster = || seed::read(&nodes[1].dir.join("data")).unwrap();

        enroll(&nodes, true).unwrap();
        let first = roster();
        assert_eq!(first.keys_of(&name_of(&nodes[0]).unwrap()).collect::<Vec<_>>(), [key]);
        enroll(&nodes, true).unwrap();
        assert_eq!(roster(), first);
    }
}
