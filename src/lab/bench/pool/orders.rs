//! The messages between a benchmark and its workers. For workers in other processes, each message is a line of JSON.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::bench::mark::Mark;
use crate::bench::pool::plan::{ClusterPlan, NodePlan, Schedule, Traffic};
use sensorctl_core::id::Hash;
use sensorctl_core::roster::Change;

/// How long a flood may take to reach all gateways.
pub(crate) const FLOOD_TIMEOUT: Duration = Duration::from_secs(60);

/// A command to a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "order", rename_all = "snake_case")]
pub(crate) enum WorkerCommand {
    /// Open the ports. Answered by [`WorkerMessage::Bound`].
    Bind { nodes: Vec<NodePlan>, cluster: ClusterPlan },
    /// Start the gateways, each with the addresses that it contacts first. Answered by [`WorkerMessage::Ready`] when every
    /// gateway sees `members` gateways alive and a checkpoint. With `marks`, the worker reports elections, commits and
    /// deaths from then on, by [`WorkerMessage::Marked`]. The roster names all gateways of a closed cluster.
    Join { bootstrap: Vec<Vec<String>>, members: usize, background_ms: Option<u64>, marks: bool, roster: Vec<Change> },
    /// Write the updates of the schedule that are for the worker's gateways, and wait until these gateways hold all
    /// updates. Answered by [`WorkerMessage::Wrote`].
    Write { schedule: Schedule },
    /// Send frames to all receivers over plain TCP, and wait for the answer to each. Answered by [`WorkerMessage::WroteRaw`].
    WriteRaw { schedule: Schedule, receivers: Vec<String>, bytes: usize },
    /// Write many keys as fast as possible, if the gateway to write to belongs to the worker. Wait until all gateways
    /// of the worker hold them. Answered by [`WorkerMessage::Flooded`].
    Flood { flood: Flood },
    /// Write one key as fast as possible for `millis`, with values from `first` on, if the gateway to write to belongs
    /// to the worker. Answered by [`WorkerMessage::HotKeyWritten`].
    #[serde(rename = "heat")]
    WriteHotKey { writer: usize, millis: u64, first: u64 },
    /// Wait until all gateways of the worker hold this value of the hot key, or a newer one. Answered by
    /// [`WorkerMessage::HotKeyArrived`].
    #[serde(rename = "cool")]
    AwaitHotKey { value: u64 },
    /// Write a stream on a gateway of the worker. Answered by [`WorkerMessage::Streamed`].
    Stream { stream: Stream },
    /// Wait until the worker's gateway holds this value, or a newer one, of `keys` keys that the first gateway has
    /// written. Answered by [`WorkerMessage::Kept`].
    Kept { keys: u64, value: u64 },
}

/// A message from a worker.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "told", rename_all = "snake_case")]
pub(crate) enum WorkerMessage {
    /// The ports are open: addresses of the gateways in the order of the plan, their keys if the cluster is closed, and the address
    /// for plain TCP frames.
    Bound { peers: Vec<String>, keys: Vec<Hash>, raw: String },
    /// The gateways of the worker are starting, and know this many gateways on average.
    Joining { known: usize },
    /// All gateways of the worker are in the cluster.
    Ready,
    /// All updates of a schedule were written and have arrived.
    Wrote(Share),
    /// Latencies of the plain TCP frames of this worker, in µs.
    WroteRaw { latencies_us: Vec<u64>, missed: u64 },
    /// A flood has reached the worker's gateways.
    Flooded { share: FloodShare },
    /// The hot key was written; `None` if another worker writes it.
    #[serde(rename = "heated")]
    HotKeyWritten {
        #[serde(rename = "heat")]
        hot_writes: Option<HotKeyWrites>,
    },
    /// For each gateway of the worker, its number and what it has received of the hot key.
    #[serde(rename = "cooled")]
    HotKeyArrived {
        #[serde(rename = "heard")]
        states: Vec<(usize, HotKeyState)>,
    },
    /// A stream was written.
    Streamed { streamed: Streamed },
    /// What the worker's gateway has received.
    Kept { kept: Kept },
    /// An election, a commit or a death was observed at a gateway.
    Marked {
        #[serde(rename = "place")]
        node_index: usize,
        at_us: u64,
        mark: Mark,
    },
    /// The worker failed to execute a command.
    Failed { why: String },
}

/// What one worker measured for a schedule. Times are in µs of the machine's monotonic clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Share {
    /// Number of writes that began more than one interval late.
    pub missed: u64,
    /// For each gateway of the worker, the updates that arrived.
    pub notes: Vec<ArrivalLog>,
    /// Whether a gateway of the worker used the shared tree at the end.
    pub used_shared_tree: bool,
    /// Numbers of the gateways that did not receive all updates in time.
    pub behind: Vec<usize>,
    /// Traffic that the gateways of the worker received meanwhile.
    pub received: Traffic,
    /// Processor time that the worker's process used meanwhile.
    pub cpu_us: u64,
    /// Memory of the process in KiB; `None` if the system does not say.
    pub rss_kib: Option<u64>,
}

/// The updates that reached one gateway, in their order of arrival.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ArrivalLog {
    /// Number of the gateway.
    #[serde(rename = "place")]
    pub node_index: usize,
    /// For each update: its number, the number of the gateway that wrote it, and the time of arrival.
    #[serde(rename = "held")]
    pub arrivals: Vec<(u64, usize, u64)>,
}

/// What a gateway has received of the hot key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct HotKeyState {
    /// How often the key changed on this gateway.
    pub changes: u64,
    /// The newest value.
    pub newest: u64,
    /// When the newest value arrived, in µs of the machine's monotonic clock.
    pub at_us: u64,
}

/// Settings of a flood: a burst that writes many keys once each. They are the same for every worker.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Flood {
    /// Number of the gateway to write to.
    pub writer: usize,
    /// Number of keys, which are written once each.
    pub keys: u64,
    /// Number of earlier floods with the same number of keys.
    pub before: u64,
    /// Number of readings per batch.
    pub batch: usize,
    /// Size of a value in bytes.
    pub payload: usize,
}

/// What one worker measured for a flood. Times are in µs of the machine's monotonic clock.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct FloodShare {
    /// When the flood began; `None` if another worker writes it.
    pub begun_us: Option<u64>,
    /// For each gateway of the worker, its number and when it held the whole flood.
    pub held_us: Vec<(usize, u64)>,
    /// Traffic that the gateways of the worker received meanwhile.
    pub received: Traffic,
    /// Processor time that the worker's process used meanwhile.
    pub cpu_us: u64,
    /// Memory of the process in KiB; `None` if the system does not say.
    pub rss_kib: Option<u64>,
}

/// How the hot key was written.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct HotKeyWrites {
    /// Number of updates. The last one has the highest value.
    pub written: u64,
    /// How long the writing took.
    pub took_us: u64,
    /// When the last update was submitted.
    pub stopped_us: u64,
}

/// Settings of a stream: updates at a fixed rate, which change the first keys of a flood round-robin.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Stream {
    /// Number of the gateway to write to.
    pub writer: usize,
    /// Number of keys.
    pub keys: u64,
    /// Updates per second.
    pub rate: u64,
    /// Length of the stream.
    pub seconds: u64,
    /// Value of all keys in the first round. Each later round writes the next number.
    pub value: u64,
}

/// How a stream was written.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Streamed {
    /// Number of updates. Each key was changed equally often.
    pub written: u64,
    /// Value of the last round.
    pub newest: u64,
    /// How long the writing took.
    pub took_us: u64,
    /// Peak memory of the process during the stream, in KiB, measured twice a second.
    pub rss_max_kib: Option<u64>,
}

/// What a gateway has received so far.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Kept {
    /// The time of the request or of the awaited values' arrival, whichever is later, in µs of the machine's monotonic
    /// clock.
    pub at_us: u64,
    /// Number of changes in keys of floods and streams.
    pub changes: u64,
    /// Number of gateways that had introduced themselves before the first of these changes.
    pub members_before_keys: u64,
    /// Traffic that the gateway has received.
    pub received: Traffic,
    /// Memory of the process in KiB; `None` if the system does not say.
    pub rss_kib: Option<u64>,
}

/// The result of a flood, if `message` is one.
pub(crate) fn flood_share(message: WorkerMessage) -> Option<FloodShare> {
    if let WorkerMessage::Flooded { share } = message { Some(share) } else { None }
}
