//! The oracles: after every step they check the rules C1 to C11 and H1 to H5, and the promises to clients, over all
//! gateways at once.
//!
//! An oracle sees only what a real observer could see: what is on disks, which messages are sent, the notices of
//! gateways, and the answers to clients. Only `convergence` also reads the replicas. Each oracle is small, and all
//! but `inbox` and `traffic` have a test that shows them a violation.

pub(crate) mod terms;
pub(crate) mod votes;
pub(crate) mod leaders;
pub(crate) mod quorums;
pub mod ledger;
pub(crate) mod voters;
pub(crate) mod reads;
pub(crate) mod stamps;
pub(crate) mod merges;
pub(crate) mod acks;
pub(crate) mod answers;
pub(crate) mod arrivals;
pub mod spread;
pub(crate) mod traffic;
pub mod hierarchy;
pub mod memory;
pub(crate) mod written;
pub mod history;
pub(crate) mod filling;
pub(crate) mod reading_times;
pub(crate) mod alarms;
pub(crate) mod alarm_truth;
pub(crate) mod inbox;
pub(crate) mod rules;
pub(crate) mod turns;
pub(crate) mod progress;

use crate::disk::Store;
use sensorctl_core::data::voters::Voters;
use sensorctl_core::interface::hard_state::{Position, Record};
use sensorctl_core::interface::message::relay::Carried;
use sensorctl_core::interface::message::{AgreementMessage, Message, RelayMessage};
use sensorctl_core::interface::notice::Notice;
use sensorctl_values::id::{GroupId, Voter};

/// The answer of an oracle: `Ok`, or what is wrong.
pub type OracleResult = Result<(), String>;

/// A broken rule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    /// Name of the oracle, which begins with its rule.
    pub oracle: &'static str,
    /// What is wrong.
    pub detail: String,
}

/// All oracles, each with its rules.
#[derive(Debug, Default)]
pub(crate) struct Oracles {
    /// C1.
    pub terms: terms::Terms,
    /// C2, C11.
    pub votes: votes::Votes,
    /// One leader per term.
    pub leaders: leaders::Leaders,
    /// C4 to C6.
    pub quorums: quorums::Quorums,
    /// C9.
    pub ledger: ledger::Ledger,
    /// C7.
    pub voters: voters::Configurations,
    /// C10.
    pub reads: reads::Reads,
    /// Stamps rise and are used once.
    pub stamps: stamps::Stamps,
    /// Replicas never go back to older entries.
    pub merges: merges::Merges,
    /// Acknowledged writes are never lost.
    pub acks: acks::Acks,
    /// Limits on copies, traffic and deaths.
    pub spread: spread::Spread,
    /// Times until updates arrive.
    pub arrivals: arrivals::Arrivals,
    /// H1, H3, H4.
    pub hierarchy: hierarchy::Hierarchy,
    /// Readings are retained unaltered.
    pub history: history::History,
    /// A new disk is healthy only once it has the history.
    pub(crate) filling: filling::Filling,
    /// W3, W4.
    pub alarms: alarms::Alarms,
    /// U1.
    pub turns: turns::Turns,
}

/// A gateway that does something, with its disk.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Actor<'a> {
    pub voter: &'a Voter,
    /// What is durable there.
    pub store: &'a Store,
}

impl Oracles {
    /// A gateway has written a record to its disk.
    pub(crate) fn durable(&mut self, actor: Actor<'_>, record: &Record) -> Result<(), Violation> {
        match record {
            Record::Hard(group, hard) => {
                let store = actor.voter.store;
                by_oracle("C1 terms", self.terms.durable(store, group, hard.term))?;
                by_oracle("C2 votes", self.votes.durable(store, group, hard))?;
                by_oracle("C4 accepted", quorums::held(actor.store, hard))?;
                by_oracle("C9 ledger", self.ledger.durable(store, group, hard.committed))?;

                self.quorums.accepted(group, actor.voter, hard.accepted);
                if let Some(at) = hard.committed {
                    self.voters.holds(store, group, at);
                    self.committed(group, at)?;
                }
            }
            Record::Document(document) => {
                by_oracle("C9 ledger", self.ledger.document(document))?;
                self.quorums.document(document);
                by_oracle("C7 voters", self.voters.document(document))?;
                by_oracle("H4 regions", self.hierarchy.document(document, &self.ledger))?;
                by_oracle("history", self.history.named(document))?;
            }
            Record::Committed(group, at) => {
                self.voters.holds(actor.voter.store, group, *at);
                self.committed(group, *at)?;
            }
            Record::Own(entry) => by_oracle("stamps", self.stamps.written(entry))?,
            Record::Cluster(_)
            | Record::NoCluster
            | Record::Body(_)
            | Record::ClockMark(_)
            | Record::KeepBody(_)
            | Record::DropBody(_)
            | Record::DropOwn(_)
            | Record::LastSeen(_)
            | Record::Roster(..) => {}
        }
        Ok(())
    }

    /// A gateway sends a message.
    pub(crate) fn sent(&mut self, actor: Actor<'_>, message: &Message) -> Result<(), Violation> {
        match message {
            Message::Agreement(message) => self.sent_agreement(actor, message),
            // Relays forward the requests and responses of others. The rules apply to the requester and the responding
            // voter.
            Message::Relay(RelayMessage::Relay(relay)) => match &relay.message {
                Carried::Agreement(message) if relay.asker == actor.voter.node => self.sent_agreement(actor, message),
                Carried::Agreement(_) | Carried::Content(_) => Ok(()),
            },
            Message::Relay(RelayMessage::RelayAnswer(answer)) => {
                for carried in &answer.answers {
                    if !carried.is_from(actor.voter) {
                        by_oracle("H3 relays", self.hierarchy.passed_on(actor.voter, carried))?;
                        continue;
                    }

                    if let Carried::Agreement(message) = carried {
                        self.sent_agreement(actor, message)?;
                    }
                    self.hierarchy.on_answer(carried);
                }
                Ok(())
            }
            Message::Session(_)
            | Message::Access(_)
            | Message::Gossip(_)
            | Message::Content(_)
            | Message::History(_)
            | Message::Query(_)
            | Message::News(_)
            | Message::TestEntry(_)
            | Message::Uplink(_) => Ok(()),
        }
    }

    /// A gateway sends a consensus message in its own name.
    fn sent_agreement(&mut self, actor: Actor<'_>, message: &AgreementMessage) -> Result<(), Violation> {
        match message {
            AgreementMessage::Heartbeat(beat) => {
                by_oracle("one leader", self.leaders.speaks(&beat.group, beat.term, actor.voter))?;
                by_oracle("C1 terms", terms::still_in(actor.store, &beat.group, beat.term))?;
                by_oracle("H1 region leaders", self.hierarchy.speaks(&beat.group, actor.voter))?;
                if let Some(at) = beat.committed {
                    self.committed(&beat.group, at)?;
                }
            }
            AgreementMessage::CheckpointPropose(propose) => {
                by_oracle("one leader", self.leaders.speaks(&propose.group, propose.term, actor.voter))?;
                by_oracle("C1 terms", terms::still_in(actor.store, &propose.group, propose.term))?;
                by_oracle("H1 region leaders", self.hierarchy.speaks(&propose.group, actor.voter))?;

                let at = Position { index: propose.index, hash: propose.hash };
                by_oracle("C5 one proposal", self.leaders.proposes(&propose.group, propose.term, at))?;
            }
            AgreementMessage::ElectionVote(vote) => by_oracle("C2 votes", self.votes.sent(actor, vote))?,
            AgreementMessage::CheckpointAck(ack) if ack.accepted => {
                by_oracle("C4 accepted", quorums::acknowledged(actor, ack))?;
                self.quorums.acked(ack);
            }
            AgreementMessage::ElectionRequest(request) => {
                by_oracle("C2 votes", self.votes.campaigns(actor, request))?;
                by_oracle("H1 region leaders", self.hierarchy.speaks(&request.group, actor.voter))?;
            }
            AgreementMessage::HeartbeatAck(_) | AgreementMessage::CheckpointAck(_) => {}
        }
        Ok(())
    }

    /// A gateway emits a notice.
    pub(crate) fn on_notice(&mut self, actor: Actor<'_>, notice: &Notice) -> Result<(), Violation> {
        self.hierarchy.on_notice(actor.voter, notice);
        match notice {
            Notice::BecameLeader { group, term } => {
                by_oracle("one leader", self.leaders.became(group, *term, actor.voter))?;
                by_oracle("H3 elected", self.hierarchy.elected(actor, group, *term, &self.votes))
            }
            Notice::Committed { group, position, .. } => self.committed(group, *position),
            Notice::Forked { group, ours, theirs } => {
                by_oracle("C9 ledger", Err(format!("{group} has lost {ours:?}, and {theirs:?} does not follow it")))
            }
            // Check regions only. The top group adds a whole region with all its voters, and only a majority of them
            // must hold the committed state.
            Notice::VotersChanging { group: group @ GroupId::Region(_), added: Some(added), .. } => {
                let committed = actor.store.hard(group).and_then(|hard| hard.committed);
                by_oracle("C7 voters", self.voters.adds(group, added, committed))
            }
            _ => Ok(()),
        }
    }

    /// A gateway says that a document is committed.
    pub(crate) fn committed(&mut self, group: &GroupId, at: Position) -> Result<(), Violation> {
        if by_oracle("C9 ledger", self.ledger.committed(group, at))? {
            return Ok(());
        }

        if let GroupId::Region(region) = group
            && at.index.epoch() > 0
            && at.index == at.index.epoch_start()
        {
            by_oracle("H17 epochs", self.hierarchy.begins_epoch(region, at.hash, &self.ledger))?;
        } else {
            by_oracle("C6 quorum", self.quorums.committed(group, at, |term| self.leaders.of(group, term)))?;
        }

        self.reads.committed(group, at);
        self.quorums.known(&at.hash).map_or(Ok(()), |document| by_oracle("W3 alarms", self.alarms.committed(document)))
    }
}

/// True if a majority of the voters agrees in a majority of the regions. This does not use the function of the core, so
/// that a mistake there is found.
pub(crate) fn is_quorum(voters: &Voters, agrees: impl Fn(&Voter) -> bool) -> bool {
    let mut regions = (0, 0);
    for all in voters.regions().values() {
        let agreeing = all.iter().filter(|voter| agrees(voter)).count();
        regions.0 += usize::from(agreeing > all.len() / 2);
        regions.1 += 1;
    }
    regions.0 > regions.1 / 2
}

/// Adds the name of the oracle to its answer.
pub(crate) fn by_oracle<T>(oracle: &'static str, verdict: Result<T, String>) -> Result<T, Violation> {
    verdict.map_err(|detail| Violation { oracle, detail })
}

#[cfg(test)]
pub(crate) mod samples {
    use std::collections::BTreeSet;

    use sensorctl_core::data::hlc::{Hlc, Stamp};
    use sensorctl_core::data::ledger::document::{Counts, Document, Header};
    use sensorctl_core::data::voters::Voters;
    use sensorctl_values::id::{GroupId, Hash, Index, NodeId, RegionId, StoreId, Voter};

    pub(crate) fn main_group() -> GroupId {
        GroupId::Region(RegionId::new("main").unwrap())
    }

    pub(crate) fn voter(name: &str, store: u128) -> Voter {
        Voter { node: NodeId::new(name).unwrap(), store: StoreId(store) }
    }

    pub(crate) fn voters(names: &str) -> Voters {
        let all: BTreeSet<Voter> = names.chars().map(|c| voter(&c.to_string(), c as u128)).collect();
        Voters::of_region(RegionId::new("main").unwrap(), all).unwrap()
    }

    /// A document of the group `main`. Each letter of `names` is a voter.
    pub(crate) fn document(index: u64, parent: Option<&Document>, names: &str) -> Document {
        let node = NodeId::new("a").unwrap();
        Document::seal(Header {
            group: main_group(),
            index: Index(index),
            parent: parent.map(Document::hash).or((index > 0).then(|| Hash::of(b"unknown"))),
            anchor: None,
            taken_at: Stamp { time: Hlc::from_bits(index), node: node.clone() },
            proposer: node,
            voters: voters(names),
            counts: Counts::default(),
            body: None,
            fused: None,
            regions: std::collections::BTreeMap::new(),
            top: None,
            removed: std::collections::BTreeSet::new(),
            history: Vec::new(),
            alarms: None,
            rules: None,
            genesis: None,
            epochs: Default::default(),
            metered: Default::default(),
        })
    }
}
