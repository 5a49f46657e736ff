//! Publishes probes for clients, and routes entry and link events to the component that times them (E1 to E6).

use std::time::Duration;

use crate::cx::Cx;
use crate::event::RefusedCommand;
use crate::hlc::Hlc;
use crate::id::{LinkId, NodeId, RequestId};
use crate::message::ProbeMessage;
use crate::node::Node;
use crate::node::clients::refuse;
use crate::probes::TIMEOUT_MAX;
use crate::state::entry::{Key, Value};
use crate::system::{self, Feature, Probe};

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
            return refuse(cx, request, self.topology().not_joined());
        }
        let timeout = timeout.min(TIMEOUT_MAX);
        match self.probes.admit(cx.now.mono, awaited.len()).and_then(|()| self.write_probe(cx, timeout)) {
            Ok(stamp) => self.probes.on_written(cx, request, stamp, timeout, awaited),
            Err(why) => refuse(cx, request, why),
        }
    }

    /// Publishes `@probe`, with the scope of this gateway's readings (E1).
    fn write_probe(&mut self, cx: &mut Cx<'_>, timeout: Duration) -> Result<Hlc, RefusedCommand> {
        let before = self.replication.issue(cx).ok_or(RefusedCommand::DiskBehind)?;
        let key = Key::new(self.me.node.clone(), system::channel(system::PROBE));
        self.replication.publish(cx, key.channel.clone(), Value::of(&Probe { timeout_ms: timeout.as_millis() as u64 }));
        let stamp = self.replica().get(&key).map(|entry| entry.stamp);
        stamp.filter(|stamp| *stamp > before).ok_or(RefusedCommand::DiskBehind)
    }

    /// The neighbour `from` has sent a probe that is new here.
    pub(super) fn on_probe(&mut self, cx: &Cx<'_>, from: &NodeId, origin: &NodeId, stamp: Hlc, probe: &Probe) {
        let timeout = Duration::from_millis(probe.timeout_ms).min(TIMEOUT_MAX);
        // The entry stays until it expires, and nobody waits for the answer of a gateway that gets it much later (E5).
        let is_current = cx.now.wall <= stamp.wall() + timeout + self.params.clock_skew_max * 2;
        let takes_answers = self.replication.info_of(from).is_none_or(|info| info.supports(Feature::Probes));
        if is_current
            && takes_answers
            && let Some(link) = self.sessions.link_of(from)
        {
            self.probes.on_received(cx.now.mono, link, origin, stamp, timeout);
        }
    }

    #[inline(never)]
    pub(super) fn on_probe_message(&mut self, cx: &mut Cx<'_>, link: LinkId, message: ProbeMessage) {
        let ProbeMessage::ProbeAnswer(answer) = message;
        if let Some(peer) = self.sessions.name_on(link) {
            self.probes.on_answer(cx, link, peer, answer);
        }
    }

    /// Sends the due responses. If a link is gone its response is lost, and the origin reports the missing gateways.
    pub(super) fn answer_probes(&mut self, cx: &mut Cx<'_>) {
        for (link, answer) in self.probes.on_deadline(cx) {
            if self.sessions.name_on(link).and_then(|peer| self.sessions.link_of(peer)) == Some(link) {
                cx.send(link, ProbeMessage::ProbeAnswer(answer));
            }
        }
    }
}
