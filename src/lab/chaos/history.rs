//! The history of a run: every client operation, with request and response times on one clock, and every fault.
//!
//! It is saved as a file of JSON lines, so that it can be checked again, also by other programs.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::Path;

use serde::{Deserialize, Serialize};

use sensorctl_cli::error::CliError;

/// A key that clients write: gateway and channel.
pub(super) type Key = (String, String);

/// One operation of one client.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct Op {
    /// The gateway that was asked.
    pub node: String,
    /// When the operation started, in microseconds of one monotonic clock.
    pub invoked_us: u64,
    /// When the answer arrived. Absent if there was none: then the operation may have worked or not, or may still work
    /// later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub answered_us: Option<u64>,
    pub what: Action,
}

/// A client operation and its response.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Action {
    /// Writes a value that is larger than all earlier ones of the same key.
    Put { channel: String, value: u64, ack: Level },
    /// Reads the newest committed checkpoint, confirmed by a quorum after the request.
    Latest { found: Option<SeenCheckpoint> },
    /// Reads the newest part of the ledger on the disk of a gateway, newest first.
    Ledger { rows: Vec<SeenCheckpoint> },
    /// Reads the keys of the clients from a committed checkpoint.
    Body { index: u64, values: Vec<(String, String, u64)> },
    /// Reads the keys of the clients from a gateway in the end, when everything works again.
    Held { values: Vec<(String, String, u64)> },
    /// Reads all values of the clients' keys from the history, through one gateway at the end of the run.
    Past { values: Vec<(String, String, u64)> },
    /// Reads all values of the clients' keys that the database of the outputs has in the end.
    Delivered { values: Vec<(String, String, u64)> },
}

/// How safe an acknowledged write is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Level {
    /// May be lost in any crash.
    Memory,
    /// Survives a crash of its gateway.
    Disk,
    /// Is held by two other gateways.
    Peers,
    /// Is in a committed checkpoint.
    Checkpoint,
}

impl Level {
    pub(super) const ALL: [Self; 4] = [Self::Memory, Self::Disk, Self::Peers, Self::Checkpoint];

    /// Name of the level in the API.
    pub(super) const fn ack(self) -> &'static str {
        match self {
            Self::Memory => "memory",
            Self::Disk => "disk",
            Self::Peers => "peers=2",
            Self::Checkpoint => "checkpoint",
        }
    }
}

/// A checkpoint that a client saw.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SeenCheckpoint {
    pub index: u64,
    pub hash: String,
    /// Hash of the checkpoint before it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
}

/// A fault that was caused in the cluster, or the end of one.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(super) struct FaultEvent {
    /// Time by the clock of the operations.
    pub at_us: u64,
    /// Name of the fault, or `heal`.
    pub fault: String,
    /// Affected gateways.
    pub nodes: Vec<String>,
    /// True if processes died without a chance to write anything.
    pub crash: bool,
}

/// All operations and faults of a run.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct History {
    /// Operations, in the order in which they ended.
    pub ops: Vec<Op>,
    /// Faults, in their order.
    pub faults: Vec<FaultEvent>,
    /// The region of each gateway. Empty in a flat cluster.
    pub regions: BTreeMap<String, String>,
}

#[derive(Serialize, Deserialize)]
#[serde(untagged)]
enum Line {
    Op(Op),
    Fault(FaultEvent),
    Regions { regions: BTreeMap<String, String> },
}

impl History {
    /// Writes the history to a file, one JSON object per line.
    pub(super) fn save(&self, path: &Path) -> Result<(), CliError> {
        let failed = |error: std::io::Error| CliError::because(format!("cannot write {}", path.display()), &error);
        let mut file = BufWriter::new(std::fs::File::create(path).map_err(failed)?);
        let faults = self.faults.iter().cloned().map(Line::Fault);
        let regions = (!self.regions.is_empty()).then(|| Line::Regions { regions: self.regions.clone() });
        for line in regions.into_iter().chain(faults).chain(self.ops.iter().cloned().map(Line::Op)) {
            serde_json::to_writer(&mut file, &line).map_err(|error| failed(error.into()))?;
            file.write_all(b"\n").map_err(failed)?;
        }
        file.flush().map_err(failed)
    }

    /// Reads a history from a file.
    pub(super) fn load(path: &Path) -> Result<Self, CliError> {
        let failed = |error: std::io::Error| CliError::because(format!("cannot read {}", path.display()), &error);
        let mut history = Self::default();
        for (number, line) in BufReader::new(std::fs::File::open(path).map_err(failed)?).lines().enumerate() {
            match serde_json::from_str(&line.map_err(failed)?) {
                Ok(Line::Op(op)) => history.ops.push(op),
                Ok(Line::Fault(fault)) => history.faults.push(fault),
                Ok(Line::Regions { regions }) => history.regions = regions,
                Err(error) => {
                    let location = format!("{}:{} is not a line of a history", path.display(), number + 1);
                    return Err(CliError::because(location, &error));
                }
            }
        }
        Ok(history)
    }

    /// For each region, the operations at its gateways. Every region has a ledger of its own.
    pub(super) fn by_region(&self) -> Vec<Self> {
        let mut parts: BTreeMap<Option<&String>, Self> = BTreeMap::new();
        for op in &self.ops {
            let part = parts.entry(self.regions.get(&op.node));
            part.or_insert_with(|| Self { faults: self.faults.clone(), ..Self::default() }).ops.push(op.clone());
        }
        parts.into_values().collect()
    }

    /// For each kind of operation, how many were answered and how many were not.
    pub(super) fn counts(&self) -> BTreeMap<&'static str, (u64, u64)> {
        let mut counts: BTreeMap<&'static str, (u64, u64)> = BTreeMap::new();
        for op in &self.ops {
            let (answered, open) = counts.entry(op.what.kind()).or_default();
            if op.answered_us.is_some() {
                *answered += 1;
            } else {
                *open += 1;
            }
        }
        counts
    }
}

impl Action {
    /// Name of the operation in reports.
    pub(super) const fn kind(&self) -> &'static str {
        match self {
            Self::Put { ack: Level::Memory, .. } => "put memory",
            Self::Put { ack: Level::Disk, .. } => "put disk",
            Self::Put { ack: Level::Peers, .. } => "put peers=2",
            Self::Put { ack: Level::Checkpoint, .. } => "put checkpoint",
            Self::Latest { .. } => "latest",
            Self::Ledger { .. } => "ledger",
            Self::Body { .. } => "body",
            Self::Held { .. } => "held",
            Self::Past { .. } => "history",
            Self::Delivered { .. } => "output",
        }
    }
}
