//! Everything that a node asks its driver to do. Effects are carried out in order.

use crate::data::alarm::notification::Notification;
use crate::data::roster::Change;
use crate::data::state::entry::{Entry, Key};
use crate::data::system::Addr;
use crate::interface::event::Reply;
use crate::interface::hard_state::Record;
use crate::interface::keeping::Keep;
use crate::interface::message::content::Content;
use crate::interface::message::{Message, QueryMessage};
use crate::interface::notice::Notice;
use crate::interface::work::Work;
use sensorctl_values::id::{ChainId, Hash, LinkId, PersistSeq, RequestId};
use sensorctl_values::time::Wall;

/// Something that the driver is to do.
///
/// If a message depends on a write, the node sends it only after `Event::Persisted`. So a driver never has to wait for
/// the disk before it sends, and heartbeats and gossip go on meanwhile.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    /// Connect to this address; answered by `LinkUp` or `DialFailed`.
    Dial { addr: Addr },
    /// Send on this link, in order. With `notify`, answer by `LinkReady` once it is handed to the network.
    Send { link: LinkId, message: Message, notify: bool },
    /// Close this link after what was sent; answered by `LinkDown`.
    Hangup { link: LinkId },
    /// Write these records atomically, after all earlier ones; answered by `Persisted`.
    Persist { seq: PersistSeq, records: Vec<Record> },
    /// Read a document or body from disk; answered by `Loaded`.
    Load { content: Content, hash: Hash },
    /// Store these history items, after all earlier ones; answered by `Kept`. Unlike with `Persist`, a failure is not
    /// fatal.
    Keep { seq: u64, items: Vec<Keep> },
    /// Read a block of a chain; answered by `BlockRead`.
    ReadBlock { chain: ChainId, number: u64 },
    /// Compute the due rollups of this store's own chain: see [`due`](sensorctl_series::due). Answered by `SummedUp`.
    SumUp { now: Wall },
    /// Do this work on another thread; answered by `Computed`.
    Compute { work: Work },
    /// Send an alarm notification; answered by `Notified`.
    Notify { notification: Box<Notification> },
    /// A query for this gateway has come, or the answer to one of its own.
    Query { message: Box<QueryMessage> },
    /// Answer a local client.
    Reply { request: RequestId, reply: Reply },
    /// Tell clients that watch the replica that an entry has changed.
    Changed { key: Key, entry: Entry },
    /// Roster lines were added or changed: use them to check the keys and tokens of unknown peers.
    Roster { changes: Vec<Change> },
    /// Write this to the log.
    Notice(Notice),
    /// Stop the process.
    Stop { why: StopReason },
}

/// Why a node stops itself.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StopReason {
    /// It has left on purpose.
    Left,
    /// Another live node has the same name or a copy of this data directory, and started first (T9).
    Clone(String),
}
