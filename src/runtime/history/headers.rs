//! The header file: one line for each block ever stored, retained after the payload is pruned.
//!
//! A line is the checksum of the rest in hexadecimal digits, a space, and JSON.

use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

use sensorctl_core::interface::keeping::Block;

pub(super) const FILE: &str = "headers";
const SUM_DIGITS: usize = 16;

/// A byte range in a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Extent {
    pub at: u64,
    pub length: u32,
}

/// A parsed line.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Line {
    /// The block, without its payload.
    pub block: Block,
    /// Payload file number and offset; absent if the block was stored without a payload.
    pub payload: Option<(u32, u64)>,
    /// True if the block has rollup rows with details.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_details: bool,
    /// True if the rows' details include tallies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_tallies: bool,
    /// True if its payload is in a file for blocks that a rule retains.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_retained: bool,
    /// True for a copy of a block of another region.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_guest: bool,
}

impl Line {
    pub(super) fn write(&self) -> Vec<u8> {
        let json = serde_json::to_string(self).expect("the type serializes to JSON");
        format!("{:0SUM_DIGITS$x} {json}\n", xxh3_64(json.as_bytes())).into_bytes()
    }

    /// Parses a line produced by [`write`](Self::write); `None` if it is damaged.
    pub(super) fn read(line: &[u8]) -> Option<Self> {
        let (sum, json) = line.strip_suffix(b"\n")?.split_at_checked(SUM_DIGITS + 1)?;
        let sum = u64::from_str_radix(std::str::from_utf8(sum).ok()?.trim_end(), 16).ok()?;
        (sum == xxh3_64(json)).then(|| serde_json::from_slice(json).ok())?
    }

    /// The payload's location, if there is one.
    pub(super) fn extent(&self) -> Option<(u32, Extent)> {
        let length = u32::try_from(self.block.header.len).ok()?;
        self.payload.map(|(file, at)| (file, Extent { at, length }))
    }
}

/// The result of scanning a file.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct State {
    /// Total length of the valid lines.
    pub valid_bytes: u64,
    /// Number of damaged lines. A torn last line does not count, since it was never acknowledged.
    pub damaged: usize,
}

/// Visits each valid line, with its location after invalid lines are removed.
pub(super) fn read(file: &[u8], mut each: impl FnMut(Extent, Line)) -> State {
    let mut state = State::default();
    let mut lines = file.split_inclusive(|byte| *byte == b'\n').peekable();
    while let Some(bytes) = lines.next() {
        match Line::read(bytes) {
            Some(line) => {
                each(Extent { at: state.valid_bytes, length: bytes.len() as u32 }, line);
                state.valid_bytes += bytes.len() as u64;
            }
            None => state.damaged += usize::from(lines.peek().is_some()),
        }
    }
    state
}

/// The file without its invalid lines.
pub(super) fn valid_lines(file: &[u8]) -> Vec<u8> {
    file.split_inclusive(|byte| *byte == b'\n').filter(|line| Line::read(line).is_some()).flatten().copied().collect()
}
