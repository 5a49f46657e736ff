//! What border links do to the trees (B3, B4). `Routes` decides which links those are.

use crate::cluster::gossip::push::Push;
use sensorctl_values::id::{LinkId, NodeId};

impl Push {
    /// Sets which of our links are border links.
    pub(crate) fn set_border_links(&mut self, links: &[LinkId]) {
        for (link, push_link) in &mut self.push_links {
            push_link.is_border = links.contains(link);
        }
    }

    /// An entry of `origin` came on the border link from its region. That link replaces any other parent, since all of
    /// our region gets the origin through it.
    pub(crate) fn on_border_entry(&mut self, link: LinkId, origin: &NodeId) {
        let number = self.number(origin);

        // A neighbour that was faster (P4) got the entry by a spare or a repair, and will not get the next one so.
        self.origins[number as usize].faster_link = None;

        if self.origins[number as usize].parent != Some(link) {
            self.adopt(link, number);
        }
    }

    /// Lets our border links carry an origin of our region, or of one whose transit region we are, whatever their peers
    /// have pruned. No other link may carry it there, and [`Push::resume`] has missed it if its region was not known then.
    pub(crate) fn open_border_links(&mut self, origin: &NodeId) {
        let number = self.number(origin);
        for push_link in self.push_links.values_mut() {
            if push_link.is_border && !push_link.temporary {
                push_link.pruned.clear(number);
            }
        }
    }

    /// Gives up the parent of an origin, and the prunes in both directions on all permanent links but `except`.
    pub(crate) fn relearn(&mut self, origin: &NodeId, except: &[LinkId]) {
        let number = self.number(origin);
        let had_parent = self.origins[number as usize].parent.is_some();
        self.origins[number as usize].forget_parent();
        self.with_push_links(|link, push_link| {
            if !push_link.temporary && !except.contains(&link) {
                let may_be_child = had_parent && !push_link.foreign && !push_link.pruned.has(number);
                push_link.pruned.clear(number);
                push_link.revoke_prune(number);

                // A neighbour that has learned of the change first may have taken us for its parent since (P8).
                if may_be_child {
                    push_link.grafts.insert(number);
                }
            }
        });
    }

    /// Sends an origin on these links again, without waiting for their GRAFT.
    pub(crate) fn resume(&mut self, origin: &NodeId, links: &[LinkId]) {
        let number = self.number(origin);
        for link in links {
            if let Some(push_link) = self.push_links.get_mut(link).filter(|push_link| !push_link.temporary) {
                push_link.pruned.clear(number);
            }
        }
    }
}
