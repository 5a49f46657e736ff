//! Passes facts between the history and the other parts: readings to be kept, who keeps them, and who holds what.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::cx::Cx;
use crate::history::{Fact, History};
use crate::id::{Channel, LinkId, NodeId};
use crate::message::HistoryMessage;
use crate::node::Node;
use crate::reading::Reading;
use crate::state::entry::Value;
use crate::system;
use crate::view::Liveness;

/// Another gateway takes the place of one that has been dead for this long, and fetches what that one had kept.
const REPLACED_AFTER: Duration = Duration::from_secs(600);

impl Node {
    /// Keeps valid readings of our own sensors, also those that are older than the newest.
    pub(super) fn keep_readings(&mut self, cx: &mut Cx<'_>, readings: &[(Channel, Reading)]) {
        let Some(history) = &mut self.history else { return };
        let valid = readings.iter().filter(|(channel, reading)| !channel.is_system() && reading.check().is_ok());
        valid.for_each(|(channel, reading)| history.take(cx, channel, reading));
    }

    #[inline(never)]
    pub(super) fn on_history_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: HistoryMessage) {
        let Some(from) = self.sender_on(link) else { return };
        if let Some(history) = &mut self.history {
            history.on_message(cx, &from.node, message);
        }
    }

    /// The driver has kept something of the history, or could not. Clients that wait for the disk are answered in either
    /// case: the newest reading of each channel is safe in the store.
    pub(super) fn on_kept(&mut self, cx: &mut Cx<'_>, seq: u64, outcome: Result<(), String>) {
        if let Some(history) = &mut self.history {
            history.on_kept(cx, seq, outcome);
        }
        self.clients.on_kept(cx, seq);
    }

    /// Handles the facts of the history. Returns true if there were any.
    pub(super) fn route_history_facts(&mut self, cx: &mut Cx<'_>) -> bool {
        let facts = self.history.as_mut().map(History::take_facts).unwrap_or_default();
        let any = !facts.is_empty();
        let mut has_grown = false;
        for fact in facts {
            match fact {
                Fact::Send { to, message } => match self.sessions.link_of(&to) {
                    Some(link) => cx.send(link, message),
                    // What is lost with the link is asked for again.
                    None => self.sharing.want_link(cx.now.mono, &to),
                },
                Fact::Grown => has_grown = true,
            }
        }
        if has_grown {
            self.say_chains(cx);
        }
        any
    }

    /// Tells the others which chains we hold. Whoever says nothing of the kind keeps no history.
    pub(super) fn say_chains(&mut self, cx: &mut Cx<'_>) {
        if let Some(history) = &self.history {
            self.sharing.publish(cx, system::channel(system::HISTORY), Value::of(&history.chains()));
        }
    }

    /// Works out anew who keeps whose history.
    pub(super) fn choose_keepers(&mut self, cx: &mut Cx<'_>) {
        let Some(history) = &mut self.history else { return };
        let sharing = &self.sharing;
        let keeping: BTreeSet<&NodeId> = sharing.replica().of_channel(system::HISTORY).map(|(node, _)| node).collect();
        let (mut alive, mut steady) = (BTreeSet::new(), BTreeSet::new());
        let mut stores = BTreeSet::new();
        for member in sharing.members_of_region(cx.now.mono) {
            let is_there = member.alive || member.since < REPLACED_AFTER;
            if is_there {
                stores.insert(member.voter.clone());
            }
            if keeping.contains(&member.voter.node) {
                if member.alive && sharing.life_of(&member.voter.node) != Some(Liveness::Dead) {
                    alive.insert(member.voter.node.clone());
                }
                if is_there {
                    steady.insert(member.voter.node);
                }
            }
        }
        history.on_members(cx, alive, steady, |chain| !stores.contains(chain));
    }

    /// What it keeps of the past, if it keeps any.
    pub fn history(&self) -> Option<&History> {
        self.history.as_ref()
    }
}
