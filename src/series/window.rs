//! The part of a channel's records that is decoded.
//!
//! A block of hours has 30 days, of which a query reads a few at a time. Columns have no offsets, so the codes outside
//! the window are skipped one by one, but no number or record is made of them.

use std::ops::Range;

/// The wanted positions in a column.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Window {
    /// Length of the whole column.
    pub count: usize,
    pub wanted: Range<usize>,
}

impl Window {
    pub(super) fn all(count: usize) -> Self {
        Self { count, wanted: 0..count }
    }
}

/// A value for each record, as runs of equal ones, and the window of the wanted records.
pub(super) struct Runs<T> {
    /// Each value, and how many consecutive records have it.
    pub runs: Vec<(T, usize)>,
    pub window: Window,
}

impl<T> Runs<T> {
    /// The values of the wanted records.
    pub(super) fn wanted(&self) -> impl Iterator<Item = &T> {
        let all = self.runs.iter().flat_map(|(value, length)| std::iter::repeat_n(value, *length));
        all.skip(self.window.wanted.start).take(self.window.wanted.len())
    }

    /// The window in a column that has a number only for the records whose value `is_listed`.
    pub(super) fn window_of(&self, is_listed: impl Fn(&T) -> bool) -> Window {
        let Range { start, end } = self.window.wanted;
        let mut listed = Window::all(0);
        let mut position = 0;
        for (value, length) in &self.runs {
            if is_listed(value) {
                listed.count += length;
                listed.wanted.start += start.saturating_sub(position).min(*length);
                listed.wanted.end += end.saturating_sub(position).min(*length);
            }
            position += length;
        }
        listed
    }
}
