//! Rejoins an existing gateway: with a new key or name, in another region, or to a restored cluster.
//!
//! Invariant: its history, its sources, its latest readings and its alarms stay.

use std::collections::BTreeSet;
use std::fs;
use std::net::IpAddr;
use std::path::{Path, PathBuf};

use toml::Value;

use crate::client::home::{LocalCluster, LocalNode};
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::{edit, files, keys, process};
use crate::print::output::print_note;
use crate::verbs::membership::api_address::ApiAddress;
use crate::verbs::membership::host::Host;
use crate::verbs::membership::{Gateway, record_losses};
use sensorctl_config::{NodeConfig, Overrides};
use sensorctl_core::data::alarm::carried;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::roster::{NotAdmitted, Restore, Roster, Welcome};
use sensorctl_core::data::state::entry::{self, Entry, Key, KeyedEntry, Scope};
use sensorctl_core::interface::hard_state::{Record, Recovered};
use sensorctl_core::interface::params::Params;
use sensorctl_runtime::access::{Identity, Token, seed};
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::file::replace;
use sensorctl_runtime::storage::Storage;
use sensorctl_runtime::transport::{self, JoinError};
use sensorctl_values::id::{Channel, GroupId, NodeId, PersistSeq};

/// The cluster's answer to a gateway that joins again.
pub(crate) struct Readmission {
    pub welcome: Welcome,
    /// The address of this machine as the cluster sees it.
    pub ip: IpAddr,
    /// True if it was admitted with its existing key.
    pub keeps_key: bool,
}

/// Requests admission under the same name, and in the same region unless the token names another.
pub(crate) async fn ask(
    token: &Token,
    params: &Params,
    new: &Identity,
    old: &Identity,
) -> Result<Readmission, JoinError> {
    let name = || Some(params.node.clone());
    let mut joined = transport::join(token, name(), Some(params.region.clone()), new).await;
    // Only a token bound to the gateway's name can replace its key.
    let keeps_key = matches!(joined, Err(JoinError::NotAdmitted(NotAdmitted::NameTaken(_))));
    if keeps_key {
        joined = transport::join(token, name(), None, old).await;
    } else if matches!(joined, Err(JoinError::NotAdmitted(NotAdmitted::Other(_)))) {
        joined = transport::join(token, name(), None, new).await;
    }

    let (mut welcome, _, from) = joined?;
    if keeps_key {
        welcome.region = params.region.clone();
    }
    Ok(Readmission { welcome, ip: from.ip(), keeps_key })
}

pub(super) fn load(node: &LocalNode) -> Result<NodeConfig, CliError> {
    NodeConfig::load(&node.config_file(), &Overrides::default())
        .map_err(|error| CliError::new(Kind::Config, error.to_string()))
}

/// Stops the `former` gateway and applies the cluster's response. It keeps its addresses unless there is a new `host`
/// or `api`.
pub(super) async fn apply(
    cx: &Context,
    mut cluster: LocalCluster,
    former: &LocalNode,
    gateway: &Gateway,
    host: Option<&Host>,
    api: Option<ApiAddress>,
) -> Result<LocalNode, CliError> {
    let welcome = &gateway.welcome;
    let node = LocalNode {
        id: welcome.node.to_string(),
        region: welcome.region.to_string(),
        dir: former.dir.with_file_name(welcome.node.as_str()),
        ..former.clone()
    };
    let settings = new_settings(former, gateway, host, api)?
        .replace(&format!("{}/", former.dir.display()), &format!("{}/", node.dir.display()));

    process::stop(&[former]).await;
    // This fails while the gateway runs by other means, so it comes before all other changes.
    leave_former_cluster(&former.dir.join("data"), welcome)?;

    fs::rename(&former.dir, &node.dir)?;
    let data = node.dir.join("data");
    replace(&node.config_file(), settings.as_bytes())?;
    if !Identity::exists(&data) {
        record_losses(&gateway.data, welcome)?;
    }
    for entry in fs::read_dir(&gateway.data)? {
        let entry = entry?;
        fs::rename(entry.path(), data.join(entry.file_name()))?;
    }
    fs::remove_dir(&gateway.data)?;

    let mut config = files::config_of(&cluster)?;
    for (settings, listed) in
        config.nodes.iter_mut().zip(&mut cluster.nodes).filter(|(_, listed)| listed.id == former.id)
    {
        settings.id.clone_from(&node.id);
        settings.region.clone_from(&node.region);
        listed.clone_from(&node);
    }
    cluster.config = config.to_toml();
    cx.home.save_cluster(&cluster)?;
    Ok(node)
}

/// The text of the gateway's file with its new name, address, region and peers.
fn new_settings(
    node: &LocalNode,
    gateway: &Gateway,
    host: Option<&Host>,
    api: Option<ApiAddress>,
) -> Result<String, CliError> {
    let params = load(node)?.params;
    let welcome = &gateway.welcome;

    let mut changes = Vec::new();
    if params.node != welcome.node {
        changes.push(("node", "id", Value::from(welcome.node.as_str())));
    }
    if let Some((host, port)) = host.zip(node.ports().next()) {
        changes.push(("node", "listen", Value::from(host.listen(port))));
        changes.push(("node", "advertise", Value::from(host.with_port(port))));
    }
    if let Some((api, port)) = api.zip(node.ports().next()) {
        changes.push(("node", "api", Value::from(api.beside(port).to_string())));
    }
    if params.region != welcome.region {
        changes.push(("node", "region", Value::from(welcome.region.as_str())));
    }
    let uplink = params.uplink_after_rejoin(&welcome.region, gateway.uplink);
    if uplink != params.uplink.kind() {
        changes.push(("node", "uplink", Value::from(uplink.as_str())));
    }
    if let Some(direct_links) = gateway.direct_links {
        changes.push(("node", "direct_links", Value::from(direct_links)));
    }

    let mut peers: Vec<&str> = params.bootstrap.iter().map(|addr| &**addr).collect();
    if let Some(issuer) = welcome.peers.first()
        && !peers.contains(&issuer.as_str())
    {
        peers.insert(0, issuer);
        changes.push(("cluster", "bootstrap", Value::from(peers)));
    }

    let path = node.config_file();
    let mut text = fs::read_to_string(&path)?;
    for (section, key, value) in &changes {
        text = edit::with_setting(&text, section, key, value).ok_or_else(|| {
            CliError::failed(format!("{} cannot be changed automatically", path.display()))
                .hint(format!("write {key} = {value} below [{section}], and run this again"))
        })?;
    }
    Ok(text)
}

/// Writes the new roster, and sets the store aside if it belongs to a cluster with another id.
pub(crate) fn leave_former_cluster(data: &Path, welcome: &Welcome) -> Result<(), CliError> {
    let stored = Storage::open(data)?.recovered;
    let mut roster: Roster = welcome.roster.iter().cloned().collect();
    let mut known = stored.roster.clone();
    known.merge(seed::read(data)?.into_lines());

    if let Some(Restore { by, .. }) = roster.last_restore()
        && roster.keys_of(&by).all(|key| known.mentions(&key) && known.gateway(&key).is_none())
        && roster.keys_of(&by).next().is_some()
    {
        return Err(CliError::failed(format!("{by} was restored with a key that was removed after the backup"))
            .hint(format!("run `sensorctl rekey {by}` on {by}, and then this command with a new token")));
    }

    merge_removals(&mut roster, known);
    keys::write(data, &roster)?;

    if stored.cluster.zip(welcome.cluster_id).is_some_and(|(ours, theirs)| ours != theirs)
        && let Some(aside) = set_aside(data, stored, &welcome.node)?
    {
        print_note(&format!(
            "the history stays; the checkpoints of the former cluster are kept in {}",
            aside.display()
        ));
    }
    Ok(())
}

/// Sets the store aside if its roster says that a restored cluster continues its own. The gateway must not be running.
pub(crate) fn follow_restore(data: &Path, node: &NodeId) -> Result<(), CliError> {
    let stored = Storage::open(data)?.recovered;
    if stored.cluster.is_some_and(|cluster| stored.roster.is_superseded(cluster)) {
        let mut roster = seed::read(data)?;
        roster.merge(stored.roster.clone().into_lines());
        keys::write(data, &roster)?;
        set_aside(data, stored, node)?;
    }
    Ok(())
}

/// Replaces the store by one without a cluster, and returns where the old one is.
fn set_aside(data: &Path, stored: Recovered, node: &NodeId) -> Result<Option<PathBuf>, CliError> {
    let Some(aside) = Storage::set_aside(data)? else { return Ok(None) };
    let written = Storage::open(data)?.storage.commit(vec![(PersistSeq(1), carried_over(stored, node))]);
    written.map_err(|error| CliError::because("the latest readings and the alarms are not kept", &error))?;
    Ok(Some(aside))
}

/// Keeps keys removed that were removed after the backup. A member that loses its key by this gets the one that has
/// replaced it, and so stays a member.
fn merge_removals(roster: &mut Roster, known: Roster) {
    let mut keyless: BTreeSet<NodeId> = roster.members().into_keys().cloned().collect();
    let (valid, removed): (Vec<_>, Vec<_>) = known.into_lines().partition(|(_, line)| line.holds());
    roster.merge(removed);
    keyless.retain(|node| roster.keys_of(node).next().is_none());
    roster.merge(
        valid
            .into_iter()
            .filter(|(_, line)| line.assignment().is_some_and(|assignment| keyless.contains(&assignment.node))),
    );
}

/// Entries copied to the new store: latest readings, missed excursions, the progress of outputs, the region's
/// alarms, and the id of the former cluster.
fn carried_over(stored: Recovered, node: &NodeId) -> Vec<Record> {
    let stamp = stored.clock_mark.max(Hlc::new(Clock::new(0).now().wall, 0));
    let headers = stored.documents.iter().map(|document| document.header());
    let newest =
        headers.filter(|header| matches!(header.group, GroupId::Region(_))).max_by_key(|header| header.taken_at.time);

    let mut entries = stored.own;
    if let Some((alarms, cluster)) = newest.and_then(|header| header.alarms.as_ref()).zip(stored.cluster) {
        // Entries carried over by an earlier restore are in the document by now.
        entries.retain(|entry| !entry.channel.as_str().starts_with(carried::PREFIX));
        for (channel, value) in alarms.to_carry(cluster) {
            entries
                .push(KeyedEntry::new(&Key::new(node.clone(), channel), &Entry { value, stamp, scope: Scope::Region }));
        }
    }
    if let Some(cluster) = stored.cluster {
        let key = Key::new(node.clone(), Channel::new(carried::FORMER_CLUSTER).expect("the name is valid"));
        entries.retain(|entry| entry.channel != key.channel);
        entries.push(KeyedEntry::new(&key, &Entry { value: entry::Value::of(&cluster), stamp, scope: Scope::Region }));
    }

    entries.into_iter().map(Record::Own).chain([Record::ClockMark(stamp)]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::roster::{Assignment, Change, Grant, Line};
    use sensorctl_values::id::Hash;
    use sensorctl_values::time::Wall;

    fn key(node: &str, number: u64, is_valid: bool) -> Change {
        let node = NodeId::new(node).unwrap();
        let at = Wall::from_millis(number);
        let line = Line::new(Grant::Gateway(Assignment { node: node.clone(), region: None }), &node, at);
        (Hash::of(format!("{node} {number}").as_bytes()), Line { removed: (!is_valid).then_some((at, node)), ..line })
    }

    #[test]
    fn a_gateway_that_was_rekeyed_after_the_backup_stays_a_member_unless_it_was_removed() {
        let mut roster = Roster::from_iter([key("a", 1, true), key("b", 1, true), key("c", 1, false)]);
        let known = [key("a", 1, false), key("a", 2, true), key("b", 1, false), key("c", 1, false), key("c", 2, true)];
        merge_removals(&mut roster, Roster::from_iter(known));
        assert_eq!(roster.into_lines().filter(|(_, line)| line.holds()).collect::<Vec<_>>(), [key("a", 2, true)]);
    }
}
