//! Marks: what a benchmark observes in a running cluster, real or simulated. They tell which gateway leads which group,
//! what is committed, which stages a global checkpoint has reached, and which gateways are declared dead.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::bench::pool::plan;
use sensorctl_core::data::state::entry::{Entry, Key};
use sensorctl_core::data::system;
use sensorctl_core::data::system::SystemValue;
use sensorctl_core::interface::message::relay::Carried;
use sensorctl_core::interface::message::{AgreementMessage, Message, RelayMessage};
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::view::Activity;
use sensorctl_values::id::GroupId;

/// Name of the top in marks. A region has its own name.
pub(crate) const TOP: &str = "top";

/// Something that happened at a gateway.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Mark {
    /// Gateway `node` says that it leads a group.
    Leads { group: String, node: String, term: u64 },
    /// Gateway `node`, the leader of a group, says that this index is committed and durable.
    Committed { group: String, node: String, index: u64 },
    /// The gateway declares another one dead.
    Died { node: String },
    /// The gateway sees another one alive, for the first time or again.
    Alive { node: String },
    /// The gateway proposes a global document.
    Proposed { index: u64 },
    /// The gateway has received the proposal and begins to write the document.
    Received { index: u64 },
    /// The gateway has written the document, and acknowledges it to its region's relay.
    Wrote { index: u64 },
    /// The gateway is a relay, and passes on that voters of its region have written the document.
    Relayed { index: u64, region: String },
    /// The gateway that proposed has received the answers of this region.
    Returned { index: u64, region: String },
    /// The gateway that proposed has answers from a quorum.
    Counted { index: u64 },
}

/// A mark, with its time and the number of the gateway at which it happened.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Marked {
    pub at_us: u64,
    pub node_index: usize,
    pub mark: Mark,
}

impl Marked {
    /// The marks in an event at a gateway.
    pub(crate) fn all_of(seen: Activity<'_>, node_index: usize, at_us: u64) -> impl Iterator<Item = Self> + use<> {
        Mark::of(seen, &plan::name(node_index)).into_iter().map(move |mark| Self { at_us, node_index, mark })
    }
}

impl Mark {
    /// The marks in an event at gateway `node`.
    fn of(seen: Activity<'_>, node: &str) -> Vec<Self> {
        match seen {
            Activity::Changed(key, entry) => Self::of_entry(key, entry),
            Activity::Notice(notice) => Self::of_notice(notice).into_iter().collect(),
            Activity::Sent(message) => Self::of_sent(node, message).into_iter().collect(),
            Activity::Received(message) => Self::of_received(node, message).into_iter().collect(),
        }
    }

    /// The marks in an entry: which gateway leads, and what is committed.
    fn of_entry(key: &Key, entry: &Entry) -> Vec<Self> {
        if !key.channel.as_str().starts_with('@') {
            return Vec::new();
        }

        let node = key.origin.to_string();
        match system::understand(&key.channel, &entry.value) {
            Ok(SystemValue::Leader(claim)) => {
                vec![Self::Leads { group: claim.region.to_string(), node, term: claim.term.get() }]
            }
            Ok(SystemValue::Checkpoint(at)) => {
                vec![Self::Committed { group: at.region.to_string(), node, index: at.index.get() }]
            }
            Ok(SystemValue::Top(claim)) => {
                let mut marks = vec![Self::Leads { group: TOP.to_owned(), node: node.clone(), term: claim.term.get() }];
                if let Some((index, _)) = claim.committed {
                    marks.push(Self::Committed { group: TOP.to_owned(), node, index: index.get() });
                }
                marks
            }
            _ => Vec::new(),
        }
    }

    /// The mark in a notice: about another gateway, or a global document.
    fn of_notice(notice: &Notice) -> Option<Self> {
        match notice {
            Notice::Died { node } => Some(Self::Died { node: node.to_string() }),
            Notice::Alive { node } => Some(Self::Alive { node: node.to_string() }),
            Notice::Proposed { group: GroupId::Top, position, .. } => {
                Some(Self::Proposed { index: position.index.get() })
            }
            Notice::Accepted { group: GroupId::Top, position, .. } => {
                Some(Self::Received { index: position.index.get() })
            }
            Notice::Committed { group: GroupId::Top, position, .. } => {
                Some(Self::Counted { index: position.index.get() })
            }
            _ => None,
        }
    }

    /// The mark in a message that `node` sends, if it is about a global document.
    fn of_sent(node: &str, message: &Message) -> Option<Self> {
        let Message::Relay(RelayMessage::RelayAnswer(answer)) = message else { return None };
        let index = acknowledged(&answer.answers)?;

        // A voter sends its relay only its own answer; a relay sends the requester those of others too.
        let has_only_own = answer.answers.iter().all(|carried| match carried.in_agreement() {
            Some(AgreementMessage::CheckpointAck(ack)) => ack.voter.node.as_str() == node,
            _ => false,
        });
        if has_only_own {
            Some(Self::Wrote { index })
        } else {
            Some(Self::Relayed { index, region: answer.region.to_string() })
        }
    }

    /// The mark in a message that `node` receives, if it is about a global document.
    fn of_received(node: &str, message: &Message) -> Option<Self> {
        let Message::Relay(RelayMessage::RelayAnswer(answer)) = message else { return None };
        if answer.asker.as_str() != node {
            return None;
        }
        let index = acknowledged(&answer.answers)?;
        Some(Self::Returned { index, region: answer.region.to_string() })
    }
}

/// The newest known leader and the newest committed index of each group.
#[derive(Clone, Debug, Default)]
pub(crate) struct Agreement {
    groups: BTreeMap<String, GroupState>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct GroupState {
    leader: String,
    pub term: u64,
    pub index: u64,
}

impl Agreement {
    /// Takes a mark into account, unless it is older than what is known. Gateways that restart receive old messages
    /// again.
    pub(crate) fn observe(&mut self, mark: &Mark) {
        match mark {
            Mark::Leads { group, node, term } => {
                let group_state = self.groups.entry(group.clone()).or_default();
                if *term > group_state.term {
                    group_state.term = *term;
                    group_state.leader = node.clone();
                }
            }
            Mark::Committed { group, node, index } => {
                let group_state = self.groups.entry(group.clone()).or_default();
                if *index > group_state.index {
                    group_state.index = *index;
                    group_state.leader = node.clone();
                }
            }
            _ => {}
        }
    }

    /// What is known of a group.
    pub(crate) fn group(&self, group: &str) -> Option<&GroupState> {
        self.groups.get(group)
    }

    /// The leader of a group.
    pub(crate) fn leader(&self, group: &str) -> Option<&str> {
        self.groups.get(group).map(|group_state| group_state.leader.as_str())
    }

    /// The newest committed index of a group.
    pub(crate) fn index(&self, group: &str) -> u64 {
        self.groups.get(group).map_or(0, |group_state| group_state.index)
    }

    /// The groups that these gateways lead, each with its newest committed index.
    pub(crate) fn led_by(&self, nodes: &BTreeSet<String>) -> Vec<(String, u64)> {
        let led = self.groups.iter().filter(|(_, group_state)| nodes.contains(&group_state.leader));
        led.map(|(group, group_state)| (group.clone(), group_state.index)).collect()
    }
}

/// The index that these answers acknowledge; `None` if they acknowledge nothing.
fn acknowledged(answers: &[Carried]) -> Option<u64> {
    answers.iter().find_map(|carried| match carried.in_agreement() {
        Some(AgreementMessage::CheckpointAck(ack)) if ack.accepted => Some(ack.index.get()),
        _ => None,
    })
}
