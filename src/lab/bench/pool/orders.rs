//! The messages between a benchmark and its workers. Each message is a line of JSON.

use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::bench::pool::mark::Marked;
use crate::bench::pool::plan::{NodePlan, PoolPlan, Schedule, Traffic};
use sensorctl_core::data::roster::Change;
use sensorctl_values::id::Hash;

/// How long a flood may take to reach all gateways.
pub(crate) const FLOOD_TIMEOUT: Duration = Duration::from_secs(60);

/// A command to a worker. A worker executes its commands in order, and answers each one.
pub(crate) trait Command: Clone {
    type Answer: Serialize + DeserializeOwned;

    fn into_any(self) -> AnyCommand;
}

/// Declares the commands, each with the type of its answer.
macro_rules! commands {
    ($($command:ident => $answer:ty,)*) => {
        /// A [`Command`] as it is sent.
        #[derive(Serialize, Deserialize)]
        pub(crate) enum AnyCommand {
            $($command($command),)*
        }

        $(impl Command for $command {
            type Answer = $answer;

            fn into_any(self) -> AnyCommand {
                AnyCommand::$command(self)
            }
        })*
    };
}

commands! {
    Bind => Bound,
    Join => (),
    Schedule => Share,
    WriteRaw => RawShare,
    Flood => FloodShare,
    WriteHotKey => HotKeyWrites,
    AwaitHotKey => Vec<(usize, HotKeyState)>,
    Stream => Streamed,
    AwaitKeys => Kept,
    Leave => (),
}

/// A message from a worker.
#[derive(Serialize, Deserialize)]
pub(crate) enum WorkerMessage {
    /// The answer to the oldest command that has none yet.
    Answer(Box<RawValue>),
    /// The gateways of the worker are starting, and know this many gateways on average.
    Joining { known: usize },
    /// An election, a commit or a death was observed at a gateway.
    Marked(Marked),
    /// The worker failed to execute a command.
    Failed { why: String },
}

/// Opens the ports of these gateways.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Bind {
    pub nodes: Vec<NodePlan>,
    pub plan: PoolPlan,
}

/// The ports that a worker has opened.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Bound {
    /// Addresses of the gateways, in the order of the command.
    pub peers: Vec<String>,
    /// Their keys, if the cluster is closed.
    pub keys: Vec<Hash>,
    /// Address for plain TCP frames.
    pub raw: String,
}

/// Starts the gateways, and waits until each sees `members` gateways alive and a checkpoint.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Join {
    /// For each gateway, the addresses that it contacts first.
    pub bootstrap: Vec<Vec<String>>,
    pub members: usize,
    /// All gateways of a closed cluster.
    pub roster: Vec<Change>,
}

/// Lets the gateways of a worker say goodbye and stop.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Leave;

/// Sends frames of `bytes` to all receivers over plain TCP, and waits for the answer to each.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WriteRaw {
    pub schedule: Schedule,
    pub receivers: Vec<String>,
    pub bytes: usize,
}

/// What one worker measured with plain TCP.
#[derive(Default, Serialize, Deserialize)]
pub(crate) struct RawShare {
    /// Times from the send until the last receiver had the whole frame.
    pub latencies_us: Vec<u64>,
    /// Number of frames that were sent too late.
    pub missed: u64,
}

/// Writes one key on the worker's first gateway as fast as possible for `millis`, with values from `first` on.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct WriteHotKey {
    pub millis: u64,
    pub first: u64,
}

/// Waits until all gateways of the worker hold this value of the hot key, or a newer one. The answer has the number
/// and the state of each.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct AwaitHotKey {
    pub value: u64,
}

/// Waits until the worker's first gateway holds this value, or a newer one, of `keys` keys that gateway 0 has written.
/// Without keys it answers at once.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct AwaitKeys {
    pub keys: u64,
    pub value: u64,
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
    pub node_index: usize,
    /// For each update: its number, the number of the gateway that wrote it, and the time of arrival.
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

/// Writes many keys once each on gateway 0, as fast as possible. Every worker waits until its gateways hold them.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Flood {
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

/// Writes updates on the worker's first gateway at a fixed rate. They change the first keys of a flood round-robin.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Stream {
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
