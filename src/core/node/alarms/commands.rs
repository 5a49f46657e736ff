//! Passes ticks, readings and the commands of clients to alerting, and acts on the facts that it returns.

use crate::alerting::{Alerting, Fact, Inputs};
use crate::data::alarm::notification::Notification;
use crate::data::system;
use crate::interface::cx::Cx;
use crate::interface::event::{RefusedCommand, Reply};
use crate::interface::work::EvaluationOutput;
use crate::node::alarms::inputs::with_inputs;
use crate::node::commands::index_or_redirect;
use crate::node::topology::topology;
use crate::node::{Node, uplink};
use sensorctl_values::id::{Channel, RegionId, RequestId};
use sensorctl_values::reading::Reading;

impl Node {
    /// Does what is due about alarms: called every second, and when a document is committed.
    pub(in crate::node) fn tick_alarms(&mut self, cx: &mut Cx<'_>) {
        self.tick_rules(cx);
        self.replication.fusion.clone_from(self.rule_state.fusion());
        self.alerting.on_expired(cx.now.mono, self.replication.take_expired());
        self.with_alerting(cx, |alerting, cx, inputs| alerting.tick(cx, inputs));
    }

    /// Checks own readings against the rules' limits.
    pub(in crate::node) fn check_limits(&mut self, cx: &mut Cx<'_>, readings: &[(Channel, Reading)]) {
        self.alerting.on_own_readings(cx.now, &self.params.node, topology!(self).replica(), readings);
        if self.replication.is_leaving() {
            // The process may end before the next tick.
            self.flush_alarms(cx);
        }
        self.route_alerting_facts(cx);
    }

    /// Stores the excursions that no document has yet, before an orderly stop.
    pub(in crate::node) fn flush_alarms(&mut self, cx: &mut Cx<'_>) {
        self.with_alerting(cx, |alerting, cx, inputs| alerting.flush(cx.now, inputs));
    }

    pub(in crate::node) fn on_evaluated(&mut self, cx: &mut Cx<'_>, evaluation: EvaluationOutput) {
        self.with_alerting(cx, |alerting, cx, inputs| alerting.on_evaluated(cx, inputs, evaluation));
    }

    pub(in crate::node) fn on_notified(
        &mut self,
        cx: &mut Cx<'_>,
        notification: &Notification,
        outcome: &Result<(), String>,
    ) {
        self.alerting.on_sent(cx.now, &self.params.region, notification, outcome);
        self.route_alerting_facts(cx);
    }

    /// Acknowledges a firing alarm. The next document records that, and without a leader this gateway's disk does.
    pub(in crate::node) fn on_acknowledge_alarm(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        number: u64,
        by: Option<String>,
    ) {
        if self.are_alarms_unconfirmed() {
            return self.acknowledge_unconfirmed(cx, request, &self.params.region.clone(), number, by);
        }
        if index_or_redirect(cx, self.topology(), request).is_none() {
            return;
        }

        match self.with_alerting(cx, |alerting, cx, inputs| alerting.acknowledge(inputs, number, by, cx.now.wall)) {
            Some(true) => {
                // The site may be switched off before the next tick.
                self.tick_rules(cx);
                cx.reply(request, Reply::Done);
            }
            Some(false) | None => cx.refuse(request, RefusedCommand::UnknownAlarm(number)),
        }
    }

    /// Acknowledges an alarm of a region without a leader. Outposts take no acknowledgements.
    pub(in crate::node) fn acknowledge_unconfirmed(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        region: &RegionId,
        number: u64,
        by: Option<String>,
    ) {
        let is_listed = !self.topology().is_outpost(&self.me.node)
            && self.with_alerting(cx, |alerting, cx, inputs| {
                alerting.acknowledge_unconfirmed(cx.now, inputs, region, number, by)
            }) == Some(true);

        // A leader that this gateway cannot reach may know the number.
        let write = if is_listed { Ok(self.replication.write_own(cx)) } else { Err(RefusedCommand::NoLeader) };
        self.clients.await_disk_or_refuse(cx, request, write);
    }

    /// Applies what the driver reports of receivers, and publishes the result in `@rules`.
    pub(in crate::node) fn update_alerting(
        &mut self,
        cx: &mut Cx<'_>,
        request: RequestId,
        update: impl FnOnce(&mut Alerting),
    ) {
        update(&mut self.alerting);
        self.tick_rules(cx);
        cx.reply(request, Reply::Done);
    }

    /// Calls alerting with its inputs. `None` until the node has started.
    fn with_alerting<T>(
        &mut self,
        cx: &mut Cx<'_>,
        call: impl FnOnce(&mut Alerting, &mut Cx<'_>, &Inputs<'_>) -> T,
    ) -> Option<T> {
        let result = with_inputs(topology!(self), &self.rule_state, self.quiet.outline(), |inputs| {
            call(&mut self.alerting, cx, inputs)
        });
        self.route_alerting_facts(cx);
        result
    }

    fn route_alerting_facts(&mut self, cx: &mut Cx<'_>) {
        for fact in self.alerting.take_facts() {
            match (fact, self.region.group_mut()) {
                (Fact::Publish { channel, value }, _) => self.replication.publish(cx, system::channel(channel), value),
                (Fact::Store, _) => drop(self.replication.write_own(cx)),
                (Fact::ShareCheckpoint, _) => self.region.share_checkpoint(cx, &mut self.replication),
                (Fact::Challenge(node), _) => self.replication.suspect(cx.now.mono, &node),
                (Fact::CheckpointNow, Some(group)) => {
                    group.checkpoint_now(cx);
                    uplink::flush_soon(self.replication.gossip_mut(), &self.params.region);
                }
                (Fact::CheckpointSoon, Some(group)) => {
                    group.checkpoint_within(self.params.consensus.checkpoint_interval_min())
                }
                (Fact::CheckpointNow | Fact::CheckpointSoon, None) => {}
            }
        }
    }
}
