//! How far a history replica's copy of another gateway's readings reaches. The replica stores this with its copies, so
//! that it still knows after a restart.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::interface::keeping::TailPosition;
use sensorctl_values::id::{NodeId, StoreId};
use sensorctl_values::time::Wall;

/// The watermark of each gateway of which a copy is stored.
pub type Watermarks = BTreeMap<NodeId, StoredWatermark>;

/// The time up to which a copy has all readings of its gateway.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Watermark {
    /// When the copy was last known to be complete.
    pub time: Wall,
    /// Set if the gateway then shut down cleanly: the start of the incarnation that ended. The copy stays complete
    /// until a later start is known.
    pub stopped_start: Option<Wall>,
}

/// A watermark, with what is needed to check it against the copy on disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredWatermark {
    pub watermark: Watermark,
    /// The store whose tail was copied, and the newest segment of the copy.
    pub store: StoreId,
    pub position: TailPosition,
    /// True once the copy was handed back to its gateway or moved into the replica's own chain.
    pub is_adopted: bool,
}
