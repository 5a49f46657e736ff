//! Queries on the links: their limits, a queue for each link, and which of them still await an answer.
//!
//! A link has one frame of queries under way, and the next one follows when the network has taken it. So a heartbeat waits for
//! one such frame at most (Q3). Which link a query takes is decided by the node.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use crate::interface::cx::Cx;
use crate::interface::message::QueryMessage;
use crate::interface::message::query::{Ask, Outcome};
use sensorctl_values::id::{LinkId, NodeId};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecMap;

/// Longest body of a request, and longest part of an answer before it is compressed, in bytes.
pub const PART_BYTES_MAX: usize = 64 * 1024;
/// Hop limit for queries.
pub(crate) const HOPS_MAX: usize = 32;
/// Room for the path or the headers, and for data that DEFLATE makes longer.
const HEAD_BYTES_MAX: usize = 20 * 1024;
/// Queue limit per link.
const WAITING_MAX: usize = 512;
const WAITING_BYTES_MAX: usize = 4 * 1024 * 1024;
/// For this long after a query or an answer, a link is likely to carry the reply.
const IN_USE_FOR: Duration = Duration::from_secs(15);
/// A query is remembered for as long as the most patient requester waits.
const PENDING_FOR: Duration = Duration::from_secs(330);
/// Further queries are not remembered. If their link breaks, their requesters time out.
const PENDING_MAX: usize = 4096;

#[derive(Default)]
pub(crate) struct Queries {
    /// The queues of all links that have a frame under way.
    queues: VecMap<LinkId, Queue>,
    /// When each link last carried a query or an answer, in either direction.
    used: VecMap<LinkId, Mono>,
    /// The queries that this node has sent on, and whose answers have not come back, by requester and id.
    pending: BTreeMap<(NodeId, u64), Pending>,
}

struct Pending {
    link: LinkId,
    /// The gateways before this one, the requester first.
    route: Vec<NodeId>,
    until: Mono,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<QueryMessage>,
    bytes: usize,
}

impl Queries {
    /// Whether the link's queue can take this message.
    pub(crate) fn has_room(&self, link: LinkId, message: &QueryMessage) -> bool {
        let Some(queue) = self.queues.get(&link) else { return true };
        queue.waiting.len() < WAITING_MAX && queue.bytes + bytes(message) <= WAITING_BYTES_MAX
    }

    /// Sends a message, now or after those that wait.
    pub(crate) fn send(&mut self, cx: &mut Cx<'_>, link: LinkId, message: QueryMessage) {
        self.on_used(link, cx.now.mono);
        match self.queues.get_mut(&link) {
            Some(queue) => {
                queue.bytes += bytes(&message);
                queue.waiting.push_back(message);
            }
            None => {
                self.queues.insert(link, Queue::default());
                cx.send_then_notify(link, message);
            }
        }
    }

    /// The network has taken what was sent on this link.
    pub(crate) fn on_link_ready(&mut self, cx: &mut Cx<'_>, link: LinkId) {
        let Some(queue) = self.queues.get_mut(&link) else { return };
        match queue.waiting.pop_front() {
            Some(message) => {
                queue.bytes -= bytes(&message);
                cx.send_then_notify(link, message);
            }
            None => drop(self.queues.remove(&link)),
        }
    }

    /// Remembers that a query, named by requester and id, goes on over `link`. It has come by `route`.
    pub(crate) fn on_forwarded(&mut self, now: Mono, key: (NodeId, u64), link: LinkId, route: Vec<NodeId>) {
        if self.pending.len() < PENDING_MAX {
            self.pending.insert(key, Pending { link, route, until: now + PENDING_FOR });
        }
    }

    /// A query has been answered, or has come back from a dead end.
    pub(crate) fn forget(&mut self, key: &(NodeId, u64)) {
        self.pending.remove(key);
    }

    pub(crate) fn drop_expired(&mut self, now: Mono) {
        self.pending.retain(|_, pending| now < pending.until);
    }

    /// Drops what waits for a link. Returns the ids and routes of the queries that it leaves unanswered.
    pub(crate) fn on_link_down(&mut self, link: LinkId) -> Vec<(u64, Vec<NodeId>)> {
        self.queues.remove(&link);
        self.used.remove(&link);

        let interrupted = self.pending.extract_if(.., |_, pending| pending.link == link);
        interrupted.map(|((_, id), pending)| (id, pending.route)).collect()
    }

    pub(crate) fn on_used(&mut self, link: LinkId, now: Mono) {
        self.used.insert(link, now);
    }

    /// Whether closing the link might drop a query or its answer.
    pub(crate) fn is_in_use(&self, link: LinkId, now: Mono) -> bool {
        self.used.get(&link).is_some_and(|used| now < *used + IN_USE_FOR)
    }
}

/// Whether a message is within the limits of size and hops.
pub(crate) fn is_within_limits(message: &QueryMessage) -> bool {
    let hops = match message {
        QueryMessage::Query(query) => query.route.len() + query.avoid.len(),
        QueryMessage::QueryAnswer(answer) => answer.route.len(),
    };
    hops <= HOPS_MAX && bytes(message) <= PART_BYTES_MAX + HEAD_BYTES_MAX
}

/// The size of the parts of a message that have no fixed limit.
fn bytes(message: &QueryMessage) -> usize {
    match message {
        QueryMessage::Query(query) => match &query.ask {
            Ask::Start { method, path, body } => method.len() + path.len() + body.len(),
            Ask::Part(_) => 0,
            Ask::Hold(copy) => copy.len(),
        },
        QueryMessage::QueryAnswer(answer) => match &answer.outcome {
            Outcome::Part(part) => {
                let headers =
                    part.headers.iter().map(|(name, value)| size_of::<(String, String)>() + name.len() + value.len());
                part.data.len() + headers.sum::<usize>()
            }
            Outcome::Failed(why) => why.len(),
        },
    }
}
