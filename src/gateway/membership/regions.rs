//! Which region each gateway belongs to, as its `@node` entry says.

use std::collections::BTreeMap;

use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::data::system;
use sensorctl_core::data::system::NodeInfo;
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId};

/// The regions of all gateways that have published theirs.
#[derive(Clone, Debug, Default)]
pub struct Regions(BTreeMap<NodeId, RegionId>);

impl Regions {
    /// The regions that a node currently knows.
    pub(crate) fn known_to(node: &Node) -> Self {
        node.replica().members().map(|(origin, info)| (origin.clone(), info.region.clone())).collect()
    }

    /// Takes note of an entry that changed; true if a gateway is in another region than was known.
    pub fn note(&mut self, key: &Key, entry: &Entry) -> bool {
        if key.channel.as_str() != system::NODE {
            return false;
        }
        let Ok(NodeInfo { region, .. }) = entry.value.read() else { return false };
        self.0.insert(key.origin.clone(), region.clone()) != Some(region)
    }

    /// The region of a gateway, if it has published one.
    pub fn get(&self, origin: &NodeId) -> Option<&RegionId> {
        self.0.get(origin)
    }

    /// Whether a gateway is in a region with this name.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.0.values().any(|region| region.as_str() == name)
    }
}

impl FromIterator<(NodeId, RegionId)> for Regions {
    fn from_iter<T: IntoIterator<Item = (NodeId, RegionId)>>(members: T) -> Self {
        Self(members.into_iter().collect())
    }
}
