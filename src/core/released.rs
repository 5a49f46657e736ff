//! `sensorctl::core`: this crate, with aliases for the items that moved or were renamed since a release.

use std::sync::Arc;
use std::time::Duration;

use crate::data::alarm::evaluation::Findings;
use crate::data::alarm::notification::{Notification, Receipt};
use crate::data::alarm::rule::Checked;
use crate::data::alarm::state::Alarms;
use crate::data::replica::{Replica, Share};
use crate::data::state::entry::{Entry, Key};
use crate::id::{ChainId, NodeId};
use crate::interface::cx::Cx;
use crate::interface::keeping::{Segment, TailPosition};
use crate::interface::view::Liveness;
use crate::interface::writes::Writes;
use crate::node::Node;
use crate::protocol::consensus::{Encoder, Group, Names};
use crate::protocol::history::History;
use crate::time::Wall;

pub use crate::*;

pub mod alarm {
    pub use crate::data::alarm::*;
    pub mod about {
        pub use crate::data::alarm::about::{Observation as Sight, *};
    }
    pub mod judge {
        pub use crate::data::alarm::state::{Delivery as Told, RESOLVED_RETENTION as KEPT, *};
    }
    pub mod look {
        pub use crate::data::alarm::evaluation::{evaluate as look, *};
    }
    pub mod post {
        pub use crate::data::alarm::notification::{
            AlarmConfig as Said, DELEGATED_MAX as ABROAD_MAX, Delegations as Letters, Notification as Letter,
            Receipt as Mark, Receipts as Marks, *,
        };
    }
}

pub mod consensus {
    pub use crate::protocol::consensus::{Documents as Holdings, Encoder as Pen, Token as Word, *};
}

pub mod fusion {
    pub use crate::data::fusion::*;
    pub mod diagnosis {
        pub use crate::data::fusion::diagnosis::{Observation as Heard, *};
    }
    pub mod robust {
        pub use crate::data::fusion::estimate::first::{GATE, Location, location};
        pub use crate::data::fusion::robust::*;
    }
}

pub mod keeping {
    pub use crate::interface::keeping::{
        MemoryHistory as Past, RecoveredHistory as Found, Segment as Piece, TailPosition as Place, *,
    };
}

pub mod message {
    pub use crate::data::base64_bytes;
    pub use crate::interface::message::{gossip as exchange, *};
    pub mod agreement {
        pub use crate::interface::message::agreement::*;
        pub use crate::interface::message::content::{CheckpointBody, CheckpointFetch, Content};
    }
}

pub mod pattern {
    pub use crate::pattern::*;
    pub use crate::spelling::encode;
}

pub mod reading {
    pub use crate::reading::*;
    pub mod usual {
        pub use crate::reading::usual::{RawReading as Usual, *};
    }
}

pub mod roster {
    pub use crate::data::roster::{Assignment as Place, *};
}

pub mod series;

pub mod state {
    pub use crate::data::state::*;
    pub use crate::released::system;
    pub mod store {
        pub use crate::data::replica::{Replica as Store, *};
    }
}

pub mod system {
    pub use crate::data::system::{ChainProgress as Passed, OutputProgress as Serving, SystemValue as Meaning, *};
}

pub mod view {
    pub use crate::interface::view::{Activity as Seen, *};
}

impl Alarms {
    /// Another name for [`Alarms::advance`].
    pub fn judge(&mut self, rules: &[Checked], found: Findings, now: Wall) {
        self.advance(rules, found, now);
    }

    /// Acknowledges the alarm with this number. Returns false if no such alarm is firing.
    pub fn see(&mut self, number: u64, now: Wall) -> bool {
        self.acknowledge(number, None, now)
    }

    /// Another name for [`Alarms::notifications`].
    pub fn letters<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = Notification> + 'a {
        self.notifications(prefix)
    }

    /// Applies a gateway's receipt.
    pub fn mark(&mut self, receipt: &Receipt) {
        self.apply_receipts(std::slice::from_ref(receipt));
    }

    /// Another name for [`Alarms::has_updates_for`].
    pub fn is_news_to(&self, document: &Self) -> bool {
        self.has_updates_for(document)
    }

    /// Another name for [`Alarms::has_new_pending_for`].
    pub fn waits_unlike(&self, document: &Self) -> bool {
        self.has_new_pending_for(document)
    }
}

impl Notification {
    /// Another name for [`Notification::receipt`].
    pub fn mark(&self, at: Wall, outcome: Result<(), String>) -> Receipt {
        self.receipt(at, outcome)
    }
}

impl Group {
    /// Another name for [`Group::checkpoint_now`].
    pub fn hasten(&mut self, cx: &Cx<'_>) {
        self.checkpoint_now(cx);
    }

    /// Another name for [`Group::checkpoint_within`].
    pub fn quicken(&mut self, interval: Duration) {
        self.checkpoint_within(interval);
    }

    /// Another name for [`Group::encode_state`].
    pub fn portray<N: Names>(&self, writes: &Writes, pen: &mut Encoder<'_, N>) {
        self.encode_state(writes, pen);
    }
}

impl History {
    /// Another name for [`History::replicas`].
    pub fn keepers(&self) -> impl Iterator<Item = &NodeId> {
        self.replicas()
    }

    /// Another name for [`History::replicas_of`].
    pub fn keepers_of(&self, node: &NodeId) -> impl Iterator<Item = &NodeId> {
        self.replicas_of(node)
    }

    /// Another name for [`History::segments_after`].
    pub fn pieces_after(&self, chain: &ChainId, after: TailPosition) -> Vec<Arc<Segment>> {
        self.segments_after(chain, after)
    }
}

impl Node {
    /// Another name for [`Node::liveness_of`].
    pub fn life_of(&self, node: &NodeId) -> Option<Liveness> {
        self.liveness_of(node)
    }

    /// Another name for [`Node::replica`].
    pub fn store(&self) -> &Replica {
        self.replica()
    }
}

impl Replica {
    /// Another name for [`Replica::shared_entries`].
    pub fn words(&self, key: &Key, share: Share) -> impl Iterator<Item = &Entry> {
        self.shared_entries(key, share)
    }
}
