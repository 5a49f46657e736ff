//! The history of a gateway that is alone in its site, kept at its hub (rule M6 in `docs/developers/protocol.md`).
//!
//! The site's gateway is the *guest*. Its *host* is a gateway of the hub to which it has a link. The host gets the
//! guest's tail and fetches its blocks. Two more gateways of the hub fetch the blocks from the host, as they would
//! those of any member.

use crate::data::roster::Roster;
use crate::data::system::Chains;
use crate::history::{History, REPLACED_AFTER};
use crate::interface::cx::Cx;
use sensorctl_values::id::{ChainId, NodeId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::{VecMap, VecSet};

#[derive(Debug)]
pub(crate) struct Hosting {
    host: Option<NodeId>,
    /// The guests, each with the time at which it stops being one. That is [`Mono::NEVER`] while it is connected.
    guests: VecMap<ChainId, Mono>,
}

impl Hosting {
    pub(super) fn new() -> Self {
        Self { host: None, guests: VecMap::new() }
    }

    /// The gateway of the hub that keeps this gateway's history, if this gateway is alone in a site.
    pub(crate) fn host(&self) -> Option<&NodeId> {
        self.host.as_ref()
    }

    /// True if `node` is a guest and connected, so that it sends its tail here.
    pub(crate) fn is_host_of(&self, node: &NodeId) -> bool {
        self.guests.iter().any(|(guest, until)| guest.node == *node && *until == Mono::NEVER)
    }

    /// True if `node` is a guest that is connected, or was less than [`REPLACED_AFTER`] ago.
    pub(crate) fn is_guest(&self, node: &NodeId) -> bool {
        self.guests.keys().any(|guest| guest.node == *node)
    }

    pub(super) fn guests(&self) -> VecSet<ChainId> {
        self.guests.keys().cloned().collect()
    }

    pub(super) fn drop_expired_guests(&mut self, now: Mono) {
        self.guests.retain(|_, until| now < *until);
    }

    fn has_disconnected_guests(&self) -> bool {
        self.guests.values().any(|until| *until != Mono::NEVER)
    }
}

impl History {
    /// This gateway's host and guests.
    pub(crate) fn hosting(&self) -> &Hosting {
        &self.hosting
    }

    /// Sets this gateway's host. Returns true if the host has changed.
    pub(crate) fn set_host(&mut self, cx: &mut Cx<'_>, host: Option<NodeId>) -> bool {
        if self.hosting.host == host {
            return false;
        }
        if let Some(former) = std::mem::replace(&mut self.hosting.host, host) {
            self.on_chains(cx, &former, &Chains::default());
            if let Some(filling) = &mut self.filling {
                filling.on_host_left(&former);
            }
        }
        // The newest segment shows the host which earlier segments it lacks.
        self.notify_host();
        true
    }

    /// Sends the newest segment to the host.
    pub(super) fn notify_host(&mut self) {
        if let Some((host, segment)) = self.hosting.host.clone().zip(self.tail.segments().back().cloned()) {
            self.send_tail(host, self.me.clone(), vec![segment]);
        }
    }

    /// Records the chains that a guest announces. Returns true if the guest is new, or has reconnected.
    pub(crate) fn on_guest(&mut self, cx: &mut Cx<'_>, guest: ChainId, mut chains: Chains) -> bool {
        let node = guest.node.clone();
        let is_new = self.hosting.guests.insert(guest, Mono::NEVER) != Some(Mono::NEVER);
        if is_new {
            // A copy of the tail of the guest's former store may be here, and has to be returned or adopted.
            self.members_due = cx.now.mono;
        }
        chains.chains.retain(|chain| chain.node == node);
        self.on_chains(cx, &node, &chains);
        is_new
    }

    /// Handles the loss of the link to a peer. If the peer is a guest and stays offline for [`REPLACED_AFTER`], its
    /// tail is adopted.
    pub(crate) fn on_guest_gone(&mut self, cx: &mut Cx<'_>, guest: &ChainId) {
        if let Some(until) = self.hosting.guests.get_mut(guest) {
            *until = cx.now.mono + REPLACED_AFTER;
            self.on_chains(cx, &guest.node, &Chains::default());
        }
    }

    /// Stops waiting for guests that were removed from the cluster, so that their tails are adopted now.
    pub(crate) fn drop_removed_guests(&mut self, roster: &Roster) {
        if self.hosting.has_disconnected_guests() {
            let removed = roster.removed_names();
            self.hosting.guests.retain(|guest, _| !removed.contains(&guest.node));
        }
    }

    /// The heads of the chains of `node` that are stored here.
    pub(crate) fn chains_of(&self, node: &NodeId) -> Chains {
        let mut stored = self.chains();
        stored.chains.retain(|chain| chain.node == *node);
        stored
    }
}
