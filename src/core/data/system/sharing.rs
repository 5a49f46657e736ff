//! `@shares` and `@copies`: which gateways hold copies of shared receivers. They have only names, and no secret (Q6).

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use sensorctl_values::id::{NodeId, StoreId, Voter};

/// `@shares`: the receivers that the writer shares.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Shares {
    /// The writer's data directory. A new one says nothing about the receivers of the former.
    pub store: StoreId,
    /// The gateways that may keep a copy, by receiver: the holder, and one that is about to replace it.
    pub holders: BTreeMap<String, BTreeSet<NodeId>>,
}

/// `@copies`: the copies that the writer holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Copies {
    /// The owner of each, by receiver.
    pub owners: BTreeMap<String, Voter>,
    /// Those that it does not use, since its own file has a receiver of that name.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub unused: BTreeSet<String>,
}
