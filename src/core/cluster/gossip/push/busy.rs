//! The links that have something to send.

use smallvec::SmallVec;

use sensorctl_values::id::LinkId;

/// A sorted list of links. It changes with every entry that is passed on, and that costs less than in a `BTreeSet`.
#[derive(Debug, Default)]
pub(super) struct Busy(SmallVec<LinkId, 8>);

impl Busy {
    pub(super) fn insert(&mut self, link: LinkId) {
        if let Err(at) = self.0.binary_search(&link) {
            self.0.insert(at, link);
        }
    }

    /// Retains the links for which `stays` is true, visiting them in order.
    pub(super) fn retain(&mut self, mut stays: impl FnMut(&LinkId) -> bool) {
        self.0.retain(|link| stays(link));
    }
}
