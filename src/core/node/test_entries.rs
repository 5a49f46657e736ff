//! Publishes test entries for clients, and routes entry and link events to the component that times them (E1 to E6).

use std::time::Duration;

use crate::cluster::session::Sessions;
use crate::cluster::test_entries::{TIMEOUT_MAX, TestEntries};
use crate::data::hlc::Hlc;
use crate::data::state::entry::{Key, Value};
use crate::data::system;
use crate::data::system::TestEntry;
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::message::TestEntryMessage;
use crate::node::Node;
use crate::node::replication::Replication;
use crate::node::topology::Topology;
use sensorctl_values::id::{LinkId, NodeId, RequestId};

impl Node {
    pub(super) fn on_test_entry_request(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        timeout: Duration,
        awaited: Vec<NodeId>,
    ) {
        // Without a group, the node could not tell which gateways are missing.
        if self.group().is_none() {
            return cx.refuse(request, self.topology().not_joined());
        }
        let timeout = timeout.min(TIMEOUT_MAX);
        let admitted = self.test_entries.admit(cx.now.mono, awaited.len());
        match admitted.and_then(|()| write_test_entry(cx, &self.me.node, &mut self.replication, timeout)) {
            Ok(stamp) => self.test_entries.on_written(cx, request, stamp, timeout, awaited),
            Err(why) => cx.refuse(request, why),
        }
    }
}

/// The neighbour `from` has sent a test entry that is new here.
pub(super) fn on_test_entry(
    cx: &Cx<'_>,
    topology: Topology<'_>,
    test_entries: &mut TestEntries,
    from: &NodeId,
    origin: &NodeId,
    stamp: Hlc,
    test_entry: &TestEntry,
) {
    let timeout = Duration::from_millis(test_entry.timeout_ms).min(TIMEOUT_MAX);
    // The entry stays until it expires, so a gateway may receive it long after the origin has stopped waiting for
    // answers (E5).
    let is_current = cx.now.wall <= stamp.wall() + timeout + topology.params.clock_skew_max * 2;
    if is_current && let Some(link) = topology.sessions.link_of(from) {
        test_entries.on_received(cx.now.mono, link, origin, stamp, timeout);
    }
}

#[inline(never)]
pub(super) fn on_message(
    cx: &mut Cx<'_>,
    sessions: &Sessions,
    test_entries: &mut TestEntries,
    link: LinkId,
    message: TestEntryMessage,
) {
    let TestEntryMessage::TestEntryAnswer(answer) = message;
    if let Some(peer) = sessions.name_on(link) {
        test_entries.on_answer(cx, link, peer, answer);
    }
}

/// Sends the due responses. If a link is gone its response is lost, and the origin reports the missing gateways.
pub(super) fn send_due_answers(cx: &mut Cx<'_>, sessions: &Sessions, test_entries: &mut TestEntries) {
    for (link, answer) in test_entries.on_deadline(cx) {
        if sessions.name_on(link).and_then(|peer| sessions.link_of(peer)) == Some(link) {
            cx.send(link, TestEntryMessage::TestEntryAnswer(answer));
        }
    }
}

/// Publishes `@probe`, with the scope of this gateway's readings (E1).
fn write_test_entry(
    cx: &mut Cx<'_>,
    me: &NodeId,
    replication: &mut Replication,
    timeout: Duration,
) -> Result<Hlc, RefusedCommand> {
    let before = replication.issue(cx).ok_or(RefusedCommand::DiskBehind)?;
    let key = Key::new(me.clone(), system::channel(system::TEST_ENTRY));
    replication.publish(cx, key.channel.clone(), Value::of(&TestEntry { timeout_ms: timeout.as_millis() as u64 }));
    let stamp = replication.replica().get(&key).map(|entry| entry.stamp);
    stamp.filter(|stamp| *stamp > before).ok_or(RefusedCommand::DiskBehind)
}
