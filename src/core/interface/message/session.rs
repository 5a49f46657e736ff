//! Messages for connection setup, keepalive and teardown.

use serde::{Deserialize, Serialize};

use crate::data::hlc::Hlc;
use crate::data::roster::Restore;
use crate::data::system::Addr;
use sensorctl_values::id::{ClusterId, NodeId, RegionId, StoreId};
use sensorctl_values::time::Wall;

/// First frame in each direction: the sender's identity and cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    /// Lowest and highest protocol version spoken.
    pub versions: (u32, u32),
    /// The cluster the sender belongs to; absent while its store is fresh.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterId>,
    /// True if the sender knows of a commit in that cluster, so that others share its genesis.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub committed: bool,
    /// The cluster's name in the sender's configuration.
    pub name: String,
    /// The sender.
    pub node: NodeId,
    /// Its data directory.
    pub store: StoreId,
    /// Its region.
    pub region: RegionId,
    /// Its clock at the start of this incarnation; distinguishes a restart from a clone.
    pub start: Hlc,
    /// Random for each incarnation: two copies of one data directory may start at the same clock watermark.
    #[serde(rename = "life")]
    pub incarnation: u32,
    /// Where it listens for peers.
    pub addr: Addr,
    /// Software version. Parameters may follow it, each behind a `;`.
    pub software: String,
    /// Its wall clock, for checking ours.
    pub wall: Wall,
}

/// The names of the parameters in [`Hello::software`].
const USED_TIME: &str = "time=";
const RESTORED: &str = "restored=";

impl Hello {
    fn parameter(&self, name: &str) -> Option<&str> {
        self.software.split(';').skip(1).find_map(|parameter| parameter.strip_prefix(name))
    }

    /// The restore that has founded the sender's cluster (A10).
    pub(crate) fn restore(&self) -> Option<Restore> {
        let (at, by) = self.parameter(RESTORED)?.split_once(',')?;
        Some(Restore { at: Wall::from_millis(at.parse().ok()?), cluster: self.cluster?, by: NodeId::new(by).ok()? })
    }

    /// States that restore.
    pub(crate) fn with_restore(mut self, restore: Option<&Restore>) -> Self {
        if let Some(restore) = restore.filter(|restore| Some(restore.cluster) == self.cluster) {
            self.software += &format!(";{RESTORED}{},{}", restore.at.as_millis(), restore.by);
        }
        self
    }

    /// The later time that the sender uses because it knows `wall` to be behind (T11).
    pub(crate) fn used_time(&self) -> Option<Wall> {
        self.parameter(USED_TIME)?.parse().ok().map(Wall::from_millis)
    }

    /// States the time that the sender uses, if that is later than `wall`.
    pub(crate) fn with_used_time(mut self, used: Wall) -> Self {
        if used > self.wall {
            self.software += &format!(";{USED_TIME}{}", used.as_millis());
        }
        self
    }
}

/// Keepalive on an idle link.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Keepalive {
    /// True if the sender is in the middle of a frame that takes long to arrive (L11).
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub receiving: bool,
}

/// Says what was refused, and what to do. The sender closes the connection after it if it must.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorMessage {
    /// What kind of refusal, for programs.
    pub code: ErrorCode,
    /// A human-readable explanation: what differs and what to do.
    pub message: String,
}

impl ErrorMessage {
    /// Answers a message of a type that this version does not know.
    pub fn unknown_type(kind: &str) -> Self {
        let message = format!("message type {kind:?} is not known to version {}", env!("CARGO_PKG_VERSION"));
        Self { code: ErrorCode::UnknownType, message }
    }
}

/// Kinds of refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ErrorCode {
    /// No protocol version in common, or a release that is too old.
    Version,
    /// Another cluster.
    Cluster,
    /// Another live node has this NodeId.
    Duplicate,
    /// The sender is not on the roster of this closed cluster.
    Access,
    /// A message that makes no sense here.
    Protocol,
    /// A message type this version does not know.
    UnknownType,
    /// The peer's roster lacks our key, and does not say that it was removed. Only the TLS handshake reports this.
    UnknownKey,
    /// A kind of refusal that a newer version knows.
    #[serde(other)]
    Other,
}
