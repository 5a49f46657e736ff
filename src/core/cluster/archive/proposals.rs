//! Proposals are sent as deltas against their parent document, which saves most of their bytes.
//!
//! A group sends and receives whole documents only. Here its proposals are delta-encoded when sent, and decoded when
//! received. A voter is sent the difference once, and the whole document every time after that. A voter that cannot
//! make the document from the difference fetches it.

use crate::cluster::archive::Archive;
use crate::data::ledger::document::Document;
use crate::interface::cx::Cx;
use crate::interface::message::agreement::CheckpointPropose;
use crate::interface::message::content::Content;
use crate::interface::message::relay::Carried;
use crate::interface::message::{AgreementMessage, Message, RelayMessage};
use sensorctl_values::id::{GroupId, Hash, NodeId};
use sensorctl_values::vec_map::{VecMap, VecSet};

/// Each group's newest outgoing and incoming proposal.
#[derive(Debug, Default)]
pub(super) struct Proposals {
    /// What we propose, and the voters that were sent it.
    sent: VecMap<GroupId, (Hash, VecSet<NodeId>)>,
    /// Received proposals whose document we could not make from the difference, and fetch.
    incomplete: VecMap<GroupId, CheckpointPropose>,
}

impl Archive {
    /// The message as it is sent to `to`: a proposal of this node, relayed or not, may be shortened.
    pub(crate) fn shortened(&mut self, me: &NodeId, to: &NodeId, mut message: Message) -> Message {
        if let Message::Agreement(AgreementMessage::CheckpointPropose(propose)) = &mut message
            && propose.leader == *me
        {
            *propose = self.shorten(propose, std::slice::from_ref(to));
        } else if let Message::Relay(RelayMessage::Relay(relay)) = &mut message
            && relay.asker == *me
            && let Carried::Agreement(carried) = &mut relay.message
            && let AgreementMessage::CheckpointPropose(propose) = &mut **carried
        {
            *propose = self.shorten(propose, &relay.to);
        }
        message
    }

    /// Replaces the document by the difference, if none of the voters `to` was sent this proposal before and the parent
    /// is in memory.
    fn shorten(&mut self, propose: &CheckpointPropose, to: &[NodeId]) -> CheckpointPropose {
        let sent = self.proposals.sent.entry(propose.group.clone()).or_insert((propose.hash, VecSet::new()));
        if sent.0 != propose.hash {
            *sent = (propose.hash, VecSet::new());
        }

        let again = to.iter().any(|voter| sent.1.contains(voter));
        for voter in to {
            sent.1.insert(voter.clone());
        }
        if again {
            return propose.clone();
        }

        let parent = propose.parent.and_then(|parent| self.cache.document(&parent));
        let (Some(parent), Some(document)) = (parent, self.cache.document(&propose.hash)) else {
            return propose.clone();
        };
        let difference = self.differences.of_document(parent, document);
        if difference.len() >= document.bytes().len() {
            return propose.clone();
        }
        CheckpointPropose { document: "".into(), difference, ..propose.clone() }
    }

    /// The message as its group expects it: a proposal has its whole document. `None` if that has to be fetched first;
    /// once it has arrived, [`Archive::take_proposal`] gives the proposal.
    pub(crate) fn completed(&mut self, cx: &Cx<'_>, message: AgreementMessage) -> Option<AgreementMessage> {
        if let AgreementMessage::CheckpointPropose(propose) = &message {
            return self.whole(cx, propose).map(AgreementMessage::CheckpointPropose);
        }
        Some(message)
    }

    /// The proposal with its whole document. `None` if that has to be fetched first, as in [`Archive::completed`].
    pub(crate) fn whole(&mut self, cx: &Cx<'_>, propose: &CheckpointPropose) -> Option<CheckpointPropose> {
        if propose.difference.is_empty() && !propose.document.is_empty() {
            return Some(propose.clone());
        }
        if let Some(document) = self.proposed_document(propose) {
            return Some(with_document(propose, &document));
        }
        self.proposals.incomplete.insert(propose.group.clone(), propose.clone());
        self.fetch(cx, Content::Document, propose.hash, None, propose.leader.clone());
        None
    }

    /// The proposed document, from memory or made from its parent and the difference.
    fn proposed_document(&self, propose: &CheckpointPropose) -> Option<Document> {
        if let Some(document) = self.cache.document(&propose.hash) {
            return Some(document.clone());
        }
        let parent = self.cache.document(&propose.parent?)?;
        self.differences.document(parent, &propose.difference, propose.hash)
    }

    /// The proposal that waited for the document of this hash, which has arrived.
    pub(crate) fn take_proposal(&mut self, hash: Hash) -> Option<CheckpointPropose> {
        let document = self.cache.document(&hash)?;
        let group = self.proposals.incomplete.iter().find(|(_, propose)| propose.hash == hash)?.0.clone();
        let propose = self.proposals.incomplete.remove(&group)?;
        Some(with_document(&propose, document))
    }
}

fn with_document(propose: &CheckpointPropose, document: &Document) -> CheckpointPropose {
    CheckpointPropose { document: document.shared_bytes().into(), difference: Vec::new(), ..propose.clone() }
}
