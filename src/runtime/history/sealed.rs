//! Unverified access to the blocks on disk, including corrupt ones, for callers that verify them.

use std::ops::RangeInclusive;

use crate::history::headers::Line;
use crate::history::{History, headers, payloads};
use sensorctl_series::Header;
use sensorctl_values::id::ChainId;

impl History {
    /// The headers of a chain with these numbers, in their order. Those that cannot be read are missing.
    pub fn headers(&self, chain: &ChainId, numbers: RangeInclusive<u64>) -> Vec<Header> {
        numbers.filter_map(|number| self.header(chain, number)).collect()
    }

    fn header(&self, chain: &ChainId, number: u64) -> Option<Header> {
        let extent = self.index().get(chain, number)?.line;
        let line = self.0.folder.read_at(headers::FILE, extent.at, extent.length as usize).ok()?;
        Some(Line::read(&line)?.block.header)
    }

    /// A block's payload as stored, without verifying its hash; `None` if it is gone.
    pub fn payload(&self, chain: &ChainId, number: u64) -> Option<Vec<u8>> {
        let (segment, extent) = self.index().get(chain, number)?.payload?;
        self.0.folder.read_at(&payloads(segment), extent.at, extent.length as usize).ok()
    }
}
