//! The links that have something to send.

use smallvec::SmallVec;

use crate::core::id::LinkId;

/// A set of links in rising order. Each entry that is passed on puts some in and takes them out again, which costs several
/// times as much in a tree.
#[derive(Debug, Default)]
pub(super) struct Busy(SmallVec<[LinkId; 8]>);

impl Busy {
    pub fn insert(&mut self, link: LinkId) {
        if let Err(at) = self.0.binary_search(&link) {
            self.0.insert(at, link);
        }
    }

    /// Goes through the links in order, and keeps those for which `stays` holds.
    pub fn retain(&mut self, mut stays: impl FnMut(&LinkId) -> bool) {
        self.0.retain(|link| stays(link));
    }
}
