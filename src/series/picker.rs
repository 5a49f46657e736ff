//! Reads many payloads with the same channels, such as the segments of a tail. Each name is parsed and filtered once.

use std::ops::Range;

use smol_str::SmolStr;

use super::directory::{Contents, Entry};
use super::{Series, SeriesError, Source, payload};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::lookup::Lookup;
use sensorctl_values::time::Wall;

/// Reads the samples of the wanted channels.
pub struct Picker<W> {
    wanted: W,
    known: Lookup<[SmolStr; 3], (Source, bool)>,
}

impl<W: FnMut(&NodeId, &Channel) -> bool> Picker<W> {
    /// Creates a picker with an empty channel cache.
    pub fn new(wanted: W) -> Self {
        Self { wanted, known: Lookup::default() }
    }

    /// Reads the samples within a time, as [`unpack`](super::unpack) reads all.
    pub fn unpack(&mut self, bytes: &[u8], within: Range<Wall>) -> Result<Series, SeriesError> {
        payload::channels(bytes, |contents, entry| self.classify(contents, entry), Some(within))?.collect()
    }

    fn classify(&mut self, contents: &Contents, entry: &Entry) -> Result<(Source, bool), SeriesError> {
        let name = contents.name(entry)?;
        if let Some(known) = self.known.get(&name) {
            return Ok(known.clone());
        }
        let source = contents.source(entry)?;
        let is_wanted = (self.wanted)(&source.0, &source.1);
        self.known.insert(name, (source.clone(), is_wanted));
        Ok((source, is_wanted))
    }
}
