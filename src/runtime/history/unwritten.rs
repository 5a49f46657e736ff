//! A note of the own segments whose write has failed. Their readings may have been confirmed from memory, so a start
//! that does not find them records a gap.
//!
//! The file exists beforehand and is overwritten in place, which needs no free space.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::history::folder::Folder;
use sensorctl_core::interface::keeping::{Segment, TailPosition};

pub(super) const FILE: &str = "unwritten";
/// The JSON is padded with spaces to this length, which is less than a sector.
const FILE_BYTES: usize = 256;

/// Consecutive segments of one incarnation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Span {
    first: TailPosition,
    last: TailPosition,
}

#[derive(Default)]
pub(super) struct Unwritten {
    /// The newest segment that was written since the start.
    written: TailPosition,
    /// The segments whose write has failed since then.
    failed: Option<Span>,
    /// Whether the file exists, and names no segment.
    is_clear: bool,
}

impl Unwritten {
    /// The segments that the note names, as far as they follow `recovered`.
    pub(super) fn lost_after(folder: &Folder, recovered: TailPosition) -> impl Iterator<Item = TailPosition> {
        let span: Option<Span> = folder.read(FILE).ok().and_then(|json| serde_json::from_slice(&json).ok());
        let positions =
            |Span { first, last }| (first.number..=last.number).map(move |number| TailPosition { number, ..last });
        span.into_iter().flat_map(positions).filter(move |position| *position > recovered)
    }

    /// The write that ends with this segment is durable.
    pub(super) fn on_written(&mut self, folder: &Folder, newest: TailPosition) {
        self.written = self.written.max(newest);
        self.failed = None;
        // This needs no flush: a start ignores a note that the tail has overtaken.
        self.is_clear = self.is_clear || folder.write_unflushed(FILE, &[b' '; FILE_BYTES]).is_ok();
    }

    /// A write with these segments has failed.
    pub(super) fn on_failed<'a>(&mut self, folder: &Folder, segments: impl Iterator<Item = &'a Arc<Segment>>) {
        // Replicas return no segment without samples, so they could not close its gap.
        let lost = segments.filter(|it| it.position > self.written && sensorctl_series::count(&it.samples) > 0);
        let noted = self.failed.into_iter().flat_map(|span| [span.first, span.last]);
        let positions: Vec<TailPosition> = lost.map(|segment| segment.position).chain(noted).collect();
        let Some((&first, &last)) = positions.iter().min().zip(positions.iter().max()) else { return };

        let span = Span { first, last };
        self.failed = Some(span);
        self.is_clear = false;
        let mut bytes = serde_json::to_vec(&span).expect("positions serialize to JSON");
        bytes.resize(FILE_BYTES, b' ');
        if let Err(error) = folder.write_at(FILE, 0, &bytes) {
            warn!(err = %error, "cannot note which readings are unwritten; a restart may lose them without a gap");
        }
    }
}
