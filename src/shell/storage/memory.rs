//! A store's file in memory. The zeros at the end of each page are left out: most pages are nearly empty, and a process may hold a
//! thousand such stores.

use std::io;
use std::ops::Range;
use std::sync::{Mutex, MutexGuard};

use redb::StorageBackend;

/// Bytes of a page of the database.
const PAGE: usize = 4096;

/// The file.
#[derive(Debug, Default)]
pub(super) struct Memory(Mutex<File>);

#[derive(Debug, Default)]
struct File {
    len: usize,
    pages: Vec<Box<[u8]>>,
}

impl Memory {
    fn file(&self) -> MutexGuard<'_, File> {
        self.0.lock().expect("no holder panics")
    }
}

impl File {
    fn page(&self, number: usize) -> [u8; PAGE] {
        let mut page = [0; PAGE];
        let used = &self.pages[number];
        page[..used.len()].copy_from_slice(used);
        page
    }

    fn change(&mut self, number: usize, change: impl FnOnce(&mut [u8])) {
        let mut page = self.page(number);
        change(&mut page);
        let (blocks, _) = page.as_chunks::<32>();
        let used = blocks.iter().rposition(|block| *block != [0; 32]).map_or(0, |last| last + 1);
        self.pages[number] = blocks[..used].as_flattened().into();
    }

    /// The pages in which `len` bytes at `offset` lie, each with its part of them.
    fn parts(&self, offset: u64, len: usize) -> io::Result<impl Iterator<Item = (usize, Range<usize>)> + use<>> {
        let start = usize::try_from(offset).map_err(io::Error::other)?;
        let end = start.checked_add(len).filter(|end| *end <= self.len).ok_or(io::ErrorKind::InvalidInput)?;
        let part = move |page| (page, start.saturating_sub(page * PAGE)..PAGE.min(end - page * PAGE));
        Ok((start / PAGE..end.div_ceil(PAGE)).map(part))
    }
}

impl StorageBackend for Memory {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file().len as u64)
    }

    fn read(&self, offset: u64, mut out: &mut [u8]) -> io::Result<()> {
        let file = self.file();
        file.parts(offset, out.len())?
            .try_for_each(|(page, part)| io::Write::write_all(&mut out, &file.page(page)[part]))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        let (mut file, len) = (self.file(), usize::try_from(len).map_err(io::Error::other)?);
        file.len = len;
        file.pages.resize(len.div_ceil(PAGE), Box::default());
        if !len.is_multiple_of(PAGE) {
            file.change(len / PAGE, |page| page[len % PAGE..].fill(0));
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, mut data: &[u8]) -> io::Result<()> {
        let mut file = self.file();
        for (page, part) in file.parts(offset, data.len())? {
            let (first, rest) = data.split_at(part.len());
            file.change(page, |page| page[part].copy_from_slice(first));
            data = rest;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use redb::backends::InMemoryBackend;

    use super::*;

    proptest! {
        #[test]
        fn it_holds_what_a_plain_file_in_memory_does(steps in prop::collection::vec((0..20_000u64, 0..9000usize, any::<bool>()), 1..12)) {
            let files: [&dyn StorageBackend; 2] = [&Memory::default(), &InMemoryBackend::new()];
            for (at, len, resizes) in steps {
                let data: Vec<u8> = (len..2 * len).map(|byte| byte as u8).collect();
                let [ours, plain] = files.map(|file| {
                    let done = if resizes { file.set_len(at) } else { file.write(at, &data) };
                    let from = file.len().unwrap() / 9;
                    let mut held = vec![1; (file.len().unwrap() - from) as usize];
                    file.read(from, &mut held).unwrap();
                    (done.is_ok(), held)
                });
                prop_assert_eq!(ours, plain);
            }
        }
    }
}
