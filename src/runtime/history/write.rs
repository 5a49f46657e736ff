//! Writing blocks.

use std::io;

use tracing::{info, warn};

use crate::history::headers::{Line, Spot};
use crate::history::{History, damage, headers, payloads};
use sensorctl_core::keeping::Block;
use sensorctl_core::series::{Kind, has_details};

/// So many files of payloads make a full history: it loses that part of itself at a time.
const SEGMENTS: u64 = 64;
const SEGMENT_BYTES_MAX: u64 = 16 << 20;

impl History {
    /// Writes all payloads, and then all headers at once: a header promises that its payload is there.
    pub(super) fn write_blocks(&self, blocks: &[&Block]) -> io::Result<()> {
        if blocks.is_empty() {
            return Ok(());
        }
        let mut lines = Vec::new();
        while lines.len() < blocks.len() {
            lines.extend(self.write_payloads(&blocks[lines.len()..])?);
        }
        let texts: Vec<Vec<u8>> = lines.iter().map(Line::write).collect();
        let at = self.index().headers;
        let bytes = texts.concat();
        self.0.folder.write_at(headers::FILE, at, &bytes)?;
        let mut index = self.index();
        index.written.add(bytes.len() as u64);
        for (line, text) in lines.iter().zip(texts) {
            let spot = Spot { at: index.headers, length: text.len() as u32 };
            index.headers += text.len() as u64;
            index.insert(line, spot);
            index.find_hole_before(&line.block.header);
        }
        while index.bytes() > self.0.size_max {
            let Some(oldest) = index.thin() else { break };
            info!(file = payloads(oldest), "the history is full: its oldest readings are deleted");
            // A file that stays is found by the next start.
            if let Err(error) =
                damage::note_thinned(&self.0.folder, [oldest]).and(self.0.folder.remove(&payloads(oldest)))
            {
                warn!(file = payloads(oldest), err = %error, "cannot be deleted");
            }
        }
        Ok(())
    }

    /// Writes the payloads of the first blocks, as many as go into one file and at least one. Returns their lines.
    fn write_payloads(&self, blocks: &[&Block]) -> io::Result<Vec<Line>> {
        let kind = blocks[0].header.kind;
        let bytes_max = (self.0.size_max / SEGMENTS).min(SEGMENT_BYTES_MAX);
        let (segment, start) = self.index().room(kind, bytes_max);
        let mut bytes = Vec::new();
        let mut lines = Vec::new();
        for block in blocks.iter().take_while(|block| block.header.kind == kind) {
            let payload = block.payload.as_deref();
            lines.push(Line {
                block: Block { header: block.header.clone(), covers: block.covers, payload: None },
                payload: payload.map(|_| (segment, start + bytes.len() as u64)),
                has_details: kind != Kind::Raw && payload.is_some_and(has_details),
            });
            bytes.extend_from_slice(payload.unwrap_or_default());
            if start + bytes.len() as u64 >= bytes_max {
                break;
            }
        }
        if lines.iter().any(|line| line.payload.is_some()) {
            self.0.folder.write_at(&payloads(segment), start, &bytes)?;
            let mut index = self.index();
            index.set_segment(segment, start + bytes.len() as u64, Some(kind));
            index.written.add(bytes.len() as u64);
        }
        Ok(lines)
    }
}
