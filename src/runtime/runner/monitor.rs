//! Shows a node's messages to monitors, and logs them at the level `trace`.
//!
//! Invariant: the node never waits for a monitor, and describes no message while nobody looks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tokio::sync::broadcast;
use tracing::{Level, Span, trace};

use crate::clock::machine_micros;
use crate::telemetry::messages::{self, Description};
use crate::transport::partition;
use sensorctl_core::data::state::entry::KeyedEntry;
use sensorctl_core::interface::message::query::Ask;
use sensorctl_core::interface::message::{Message, QueryMessage, SessionMessage};
use sensorctl_core::interface::notice::Notice;
use sensorctl_values::id::{GroupId, LinkId, NodeId};

/// A monitor that falls this many records behind loses the oldest.
const RECORDS_MAX: usize = 4096;
/// The path of a monitor's own request.
const MONITOR_PATH: &str = "/v1/monitor";
/// The number of monitors' queries that are remembered.
const OWN_QUERIES_MAX: usize = 64;

/// Something that a monitor shows.
#[derive(Debug)]
pub struct Record {
    /// When, by [`machine_micros`].
    pub at_us: u64,
    pub event: Observed,
}

#[derive(Debug)]
pub enum Observed {
    Message {
        direction: Direction,
        peer: NodeId,
        kind: &'static str,
        description: Description,
        /// The readings that it carries.
        readings: Vec<KeyedEntry>,
        /// True if the partition of a trial cluster keeps it from its recipient.
        is_held: bool,
    },
    /// What the messages have achieved at this node.
    Note(String),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Sent,
    Received,
}

/// The records of a node from now on. A receiver that lags learns how many it has lost.
pub type Records = broadcast::Receiver<Arc<Record>>;

pub(super) struct Monitors {
    node: NodeId,
    span: Span,
    /// `None` while there is no monitor.
    sender: Option<broadcast::Sender<Arc<Record>>>,
    /// The peer of each link, once its HELLO has come.
    peers: BTreeMap<LinkId, NodeId>,
    /// The ids of the queries that carry a monitor's lines. Showing them would cause more lines without end.
    own_queries: VecDeque<u64>,
    /// The groups that this node leads. Every voter commits, and only the leader's commit gets a note.
    led: Vec<GroupId>,
}

impl Monitors {
    pub(super) fn new(node: NodeId, span: Span) -> Self {
        Self { node, span, sender: None, peers: BTreeMap::new(), own_queries: VecDeque::new(), led: Vec::new() }
    }

    pub(super) fn subscribe(&mut self) -> Records {
        self.sender.get_or_insert_with(|| broadcast::Sender::new(RECORDS_MAX)).subscribe()
    }

    pub(super) fn on_link_down(&mut self, link: LinkId) {
        self.peers.remove(&link);
    }

    pub(super) fn on_message(&mut self, direction: Direction, link: LinkId, message: &Message) {
        match message {
            Message::Session(SessionMessage::Hello(hello)) if direction == Direction::Received => {
                // Our own HELLO went first, when its recipient had no name yet.
                let is_new_link = self.peers.insert(link, hello.node.clone()).is_none();
                if is_new_link {
                    self.show(Direction::Sent, link, message);
                }
            }
            Message::Query(query) if self.is_of_monitor(query) => return,
            _ => {}
        }
        self.show(direction, link, message);
    }

    pub(super) fn on_notice(&mut self, notice: &Notice) {
        match notice {
            Notice::BecameLeader { group, .. } => self.led.push(group.clone()),
            Notice::SteppedDown { group, .. } => self.led.retain(|led| led != group),
            Notice::Committed { group, .. } if !self.led.contains(group) => return,
            _ => {}
        }

        if self.sender.is_some()
            && let Some(note) = messages::note(notice)
        {
            self.publish(Observed::Note(note));
        }
    }

    fn show(&mut self, direction: Direction, link: LinkId, message: &Message) {
        if self.sender.is_none() && !tracing::enabled!(Level::TRACE) {
            return;
        }
        let Some(peer) = self.peers.get(&link).cloned() else { return };
        let kind = message.type_name();
        let description = messages::describe(message);

        let Description { text, carries, .. } = &description;
        self.span.in_scope(|| match direction {
            Direction::Sent => trace!(%peer, r#type = kind, carries, about = text, "sent"),
            Direction::Received => trace!(%peer, r#type = kind, carries, about = text, "received"),
        });

        if self.sender.is_some() {
            let readings = messages::readings(message);
            let is_held = direction == Direction::Sent && partition::separates(self.node.as_str(), peer.as_str());
            self.publish(Observed::Message { direction, peer, kind, description, readings, is_held });
        }
    }

    fn publish(&mut self, event: Observed) {
        let Some(sender) = &self.sender else { return };
        let has_no_monitor = sender.send(Arc::new(Record { at_us: machine_micros(), event })).is_err();
        if has_no_monitor {
            self.sender = None;
        }
    }

    fn is_of_monitor(&mut self, message: &QueryMessage) -> bool {
        let query = match message {
            QueryMessage::Query(query) => query,
            QueryMessage::QueryAnswer(answer) => return self.own_queries.contains(&answer.id),
        };

        let begins = matches!(&query.ask, Ask::Start { path, .. } if messages::topic(path) == MONITOR_PATH);
        if begins && !self.own_queries.contains(&query.id) {
            self.own_queries.push_front(query.id);
            self.own_queries.truncate(OWN_QUERIES_MAX);
        }
        self.own_queries.contains(&query.id)
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::broadcast::error::TryRecvError;

    use super::*;
    use sensorctl_core::data::roster::Role;
    use sensorctl_core::interface::message::query::Query;
    use sensorctl_core::interface::message::session::Keepalive;

    const LINK: LinkId = LinkId(1);

    fn linked() -> Monitors {
        let mut monitors = Monitors::new(NodeId::new("gw-1").unwrap(), Span::none());
        monitors.peers.insert(LINK, NodeId::new("gw-2").unwrap());
        monitors
    }

    fn query(id: u64, ask: Ask) -> Message {
        let to = NodeId::new("gw-1").unwrap();
        QueryMessage::Query(Query { id, to, route: Vec::new(), avoid: Vec::new(), role: Role::Admin, ask }).into()
    }

    #[test]
    fn a_slow_monitor_loses_records_and_one_that_has_gone_costs_nothing() {
        let mut monitors = linked();
        let keepalive = SessionMessage::Keepalive(Keepalive::default()).into();
        let mut records = monitors.subscribe();

        for _ in 0..RECORDS_MAX + 7 {
            monitors.on_message(Direction::Sent, LINK, &keepalive);
        }
        assert_eq!(records.try_recv().unwrap_err(), TryRecvError::Lagged(7));

        drop(records);
        monitors.on_message(Direction::Sent, LINK, &keepalive);
        assert!(monitors.sender.is_none());
    }

    #[test]
    fn the_queries_of_a_monitor_are_not_shown_and_others_are() {
        let mut monitors = linked();
        let start = |path: &str| Ask::Start { method: "GET".into(), path: path.into(), body: Vec::new() };
        monitors.on_message(Direction::Received, LINK, &query(1, start("/v1/monitor?received=true")));
        let mut records = monitors.subscribe();

        monitors.on_message(Direction::Received, LINK, &query(1, Ask::Part(1)));
        assert_eq!(records.len(), 0);

        monitors.on_message(Direction::Received, LINK, &query(2, start("/v1/node")));
        let record = records.try_recv().unwrap();
        assert!(
            matches!(&record.event, Observed::Message { description, .. } if description.text == "/v1/node for gw-1")
        );
    }
}
