//! What the monitor's sources report.

use crate::error::CliError;
use sensorctl_api::monitor::{MessageRow, NoteRow};

pub(super) enum Item {
    Message(MessageRow),
    Note(NoteRow),
    Cut(Cut),
    /// The cluster's gateways from now on, in the order of their lanes.
    Gateways(Vec<String>),
    /// The gateway has dropped events, since this command was too slow.
    Missed {
        gateway: String,
        count: u64,
    },
    /// A remark on what is shown, such as that a gateway's messages are missing from now on.
    Remark(String),
    Failed(CliError),
}

impl Item {
    /// The time by which items are sorted.
    pub(super) fn monotonic_us(&self) -> Option<u64> {
        match self {
            Self::Message(message) => Some(message.monotonic_us),
            Self::Note(note) => Some(note.monotonic_us),
            Self::Cut(cut) => Some(cut.monotonic_us),
            Self::Gateways(_) | Self::Missed { .. } | Self::Remark(_) | Self::Failed(_) => None,
        }
    }
}

/// A partition begins or ends.
pub(super) struct Cut {
    pub time: String,
    pub monotonic_us: u64,
    /// The names of the gateways that are cut off from now on; `None` after the healing.
    pub cut_off: Option<String>,
}

impl Cut {
    pub(super) fn text(&self) -> String {
        match &self.cut_off {
            Some(names) => format!("a partition cuts {names} off from the others"),
            None => "the partition has healed".to_owned(),
        }
    }
}
