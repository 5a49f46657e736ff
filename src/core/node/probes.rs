//! Publishes probes for clients, and routes entry and link events to the component that times them (E1 to E6).

use std::time::Duration;

use crate::cluster::probes::{Probes, TIMEOUT_MAX};
use crate::cluster::session::Sessions;
use crate::data::hlc::Hlc;
use crate::data::state::entry::{Key, Value};
use crate::data::system;
use crate::data::system::Probe;
use crate::id::{LinkId, NodeId, RequestId};
use crate::interface::cx::Cx;
use crate::interface::event::RefusedCommand;
use crate::interface::message::ProbeMessage;
use crate::node::Node;
use crate::node::replication::Replication;
use crate::node::topology::Topology;

impl Node {
    pub(super) fn on_probe_request(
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
        let admitted = self.probes.admit(cx.now.mono, awaited.len());
        match admitted.and_then(|()| write_probe(cx, &self.me.node, &mut self.replication, timeout)) {
            Ok(stamp) => self.probes.on_written(cx, request, stamp, timeout, awaited),
            Err(why) => cx.refuse(request, why),
        }
    }
}

/// The neighbour `from` has sent a probe that is new here.
pub(super) fn on_probe(
    cx: &Cx<'_>,
    topology: Topology<'_>,
    probes: &mut Probes,
    from: &NodeId,
    origin: &NodeId,
    stamp: Hlc,
    probe: &Probe,
) {
    let timeout = Duration::from_millis(probe.timeout_ms).min(TIMEOUT_MAX);
    // The entry stays until it expires, so a gateway may receive it long after the origin has stopped waiting for
    // answers (E5).
    let is_current = cx.now.wall <= stamp.wall() + timeout + topology.params.clock_skew_max * 2;
    if is_current && let Some(link) = topology.sessions.link_of(from) {
        probes.on_received(cx.now.mono, link, origin, stamp, timeout);
    }
}

#[inline(never)]
pub(super) fn on_message(
    cx: &mut Cx<'_>,
    sessions: &Sessions,
    probes: &mut Probes,
    link: LinkId,
    message: ProbeMessage,
) {
    let ProbeMessage::ProbeAnswer(answer) = message;
    if let Some(peer) = sessions.name_on(link) {
        probes.on_answer(cx, link, peer, answer);
    }
}

/// Sends the due responses. If a link is gone its response is lost, and the origin reports the missing gateways.
pub(super) fn send_due_answers(cx: &mut Cx<'_>, sessions: &Sessions, probes: &mut Probes) {
    for (link, answer) in probes.on_deadline(cx) {
        if sessions.name_on(link).and_then(|peer| sessions.link_of(peer)) == Some(link) {
            cx.send(link, ProbeMessage::ProbeAnswer(answer));
        }
    }
}

/// Publishes `@probe`, with the scope of this gateway's readings (E1).
fn write_probe(
    cx: &mut Cx<'_>,
    me: &NodeId,
    replication: &mut Replication,
    timeout: Duration,
) -> Result<Hlc, RefusedCommand> {
    let before = replication.issue(cx).ok_or(RefusedCommand::DiskBehind)?;
    let key = Key::new(me.clone(), system::channel(system::PROBE));
    replication.publish(cx, key.channel.clone(), Value::of(&Probe { timeout_ms: timeout.as_millis() as u64 }));
    let stamp = replication.replica().get(&key).map(|entry| entry.stamp);
    stamp.filter(|stamp| *stamp > before).ok_or(RefusedCommand::DiskBehind)
}
