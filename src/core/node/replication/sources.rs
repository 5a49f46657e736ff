//! The names of each node's sources (`@sources`), by which a new disk learns what it lacks.

use std::collections::BTreeSet;

use crate::data::replica::Replica;
use crate::data::state::entry::{VALUE_BYTES_MAX, Value};
use crate::data::system::{self, SourceNames};
use crate::interface::cx::Cx;
use crate::node::replication::Replication;
use sensorctl_values::id::NodeId;

/// The bytes that the names may take in JSON. Further ones are left out.
const NAMES_BYTES_MAX: usize = VALUE_BYTES_MAX - 64;

impl Replica {
    /// The names that a node has last published, also before its last start. `None` if it has never had a source.
    pub fn sources_of(&self, node: &NodeId) -> Option<BTreeSet<String>> {
        self.system::<SourceNames>(node).map(|sources| sources.names)
    }
}

impl Replication {
    /// Publishes the names of this node's sources, if they have changed.
    pub(crate) fn publish_sources(&mut self, cx: &mut Cx<'_>, names: Vec<String>) {
        let mut bytes = 0;
        let fitting = names.into_iter().take_while(|name| {
            bytes += Value::of(name).as_str().len() + 1;
            bytes <= NAMES_BYTES_MAX
        });
        let sources = SourceNames { names: fitting.collect() };

        // Peers may have sent back the entry of an earlier start or disk.
        if self.replica.sources_of(&self.me.node).unwrap_or_default() != sources.names {
            self.publish(cx, system::channel(system::SOURCES), Value::of(&sources));
        }
    }
}
