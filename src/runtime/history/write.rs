//! Writing blocks.

use std::io;

use crate::history::headers::{Extent, Line};
use crate::history::index::Class;
use crate::history::{History, append, payloads};
use sensorctl_core::interface::keeping::Block;
use sensorctl_series::{Kind, has_details, has_tallies};

/// Number of payload files in a full history. Pruning deletes one at a time.
const FILES: u64 = 64;
const FILE_BYTES_MAX: u64 = 16 << 20;
/// No payload file has this number, so each start finds a block damaged whose line names it.
const NO_FILE: u32 = 0;

impl History {
    /// Writes each block to a file of its class. `is_damaged` tells those without a payload from pruned ones.
    pub(super) fn write_blocks(&self, blocks: &[&Block], is_damaged: &dyn Fn(&Block) -> bool) -> io::Result<()> {
        self.write_classified(blocks.iter().map(|block| (self.class_of(block), *block)).collect(), is_damaged)
    }

    fn class_of(&self, block: &Block) -> Class {
        if self.is_guest(&block.header.node) {
            Class::Guest
        } else if self.is_retained(block) {
            Class::Retained
        } else {
            Class::Of(block.header.kind)
        }
    }

    /// Writes all payloads first, and then all headers at once, so that no header refers to an unwritten payload.
    pub(super) fn write_classified(
        &self,
        mut blocks: Vec<(Class, &Block)>,
        is_damaged: &dyn Fn(&Block) -> bool,
    ) -> io::Result<()> {
        if blocks.is_empty() {
            return Ok(());
        }

        // Each class has its own file, which is then flushed once.
        blocks.sort_by_key(|(class, _)| *class);
        let mut lines = Vec::new();
        while lines.len() < blocks.len() {
            lines.extend(self.write_payloads(&blocks[lines.len()..])?);
        }

        for line in lines.iter_mut().filter(|line| line.payload.is_none() && is_damaged(&line.block)) {
            line.payload = Some((NO_FILE, 0));
        }

        lines.sort_by_key(|line| line.block.header.number);
        let texts: Vec<Vec<u8>> = lines.iter().map(Line::write).collect();
        let at = self.index().headers;
        let bytes = texts.concat();
        append::headers(&self.0.folder, at, &bytes, lines.len())?;

        let mut index = self.index();
        index.written.add(bytes.len() as u64);
        for (line, text) in lines.iter().zip(texts) {
            let extent = Extent { at: index.headers, length: text.len() as u32 };
            index.headers += text.len() as u64;
            index.insert(line, extent);
            index.find_hole_before(&line.block.header);
            if line.payload == Some((NO_FILE, 0))
                && let Some(entry) = index.get(&line.block.chain(), line.block.header.number)
            {
                index.mark_damaged(&entry);
            }
        }
        Ok(())
    }

    /// Writes the payloads of the first blocks, as many as go into one file and at least one. Returns their lines.
    fn write_payloads(&self, blocks: &[(Class, &Block)]) -> io::Result<Vec<Line>> {
        let class = blocks[0].0;
        let bytes_max = (self.0.size_max / FILES).min(FILE_BYTES_MAX);
        let (file, start) = self.index().room(class, bytes_max);

        let mut bytes = Vec::new();
        let mut lines = Vec::new();
        for (_, block) in blocks.iter().take_while(|(of, _)| *of == class) {
            let payload = block.payload.as_deref();
            let has_rows = block.header.kind != Kind::Raw;
            lines.push(Line {
                block: Block { header: block.header.clone(), covers: block.covers, payload: None },
                payload: payload.map(|_| (file, start + bytes.len() as u64)),
                has_details: has_rows && payload.is_some_and(has_details),
                has_tallies: has_rows && payload.is_some_and(has_tallies),
                is_retained: class == Class::Retained,
                is_guest: class == Class::Guest,
            });
            bytes.extend_from_slice(payload.unwrap_or_default());
            if start + bytes.len() as u64 >= bytes_max {
                break;
            }
        }

        if lines.iter().any(|line| line.payload.is_some()) {
            self.0.folder.write_at(&payloads(file), start, &bytes)?;
            let mut index = self.index();
            index.set_file(file, start + bytes.len() as u64, Some(class));
            index.written.add(bytes.len() as u64);
        }
        Ok(lines)
    }
}
