//! A database that all gateways with a history send their readings to, as [`Delivery`] tells them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::state::Cluster;
use crate::oracles::history::{Times, times};
use crate::queue::SimEvent;
use sensorctl_core::delivery::{ChainTask, Delivery, PLAN_INTERVAL, channel};
use sensorctl_core::event::Event;
use sensorctl_core::keeping::MemoryHistory;

/// A gateway tries a database that is down again after this time.
const RETRY: Duration = Duration::from_secs(3);

/// The database, and the gateways' deliveries to it.
#[derive(Debug, Default)]
pub(super) struct Target {
    /// The readings that it has taken.
    pub has: Times,
    /// Until when it is down for one gateway, or for all.
    down: BTreeMap<Option<usize>, u64>,
    deliveries: BTreeMap<usize, Delivery>,
}

impl Target {
    pub fn fail(&mut self, member: Option<usize>, until: u64) {
        self.down.insert(member, until);
    }
}

impl Cluster {
    /// The process of a gateway has started.
    pub(super) fn start_delivery(&mut self, m: usize) {
        let member = &self.members[m];
        let channel = channel(&member.params.region, "database");
        self.target.deliveries.insert(m, Delivery::new(channel, true, member.clock.now(self.queue.now()).mono));
        self.queue.after(0, SimEvent::Output { member: m, life: member.life });
    }

    /// A gateway looks at what it has to send, and sends it.
    pub(super) fn on_output(&mut self, m: usize, life: u32) {
        let (at, member, Target { has, down, deliveries }) = (self.queue.now(), &self.members[m], &mut self.target);
        let (Some(node), Some(delivery)) = (member.node.as_ref(), deliveries.get_mut(&m)) else { return };
        if member.life != life {
            return;
        }
        // A gateway takes readings as soon as it has its first stamp.
        let pause = if node.start().is_some() { PLAN_INTERVAL.as_micros() as u64 } else { 1_000 };
        self.queue.after(pause, SimEvent::Output { member: m, life });
        let now = member.clock.now(at);
        let plan = delivery.plan(node, now);
        let is_down = [None, Some(m)].iter().any(|whom| down.get(whom).is_some_and(|until| at < *until));
        for mut task in plan.chains {
            let sent = send(&mut task, &member.disk.past);
            if is_down && !sent.is_empty() {
                delivery.on_down(now.mono + RETRY);
                break;
            }
            has.extend(sent);
            delivery.on_passed(&task.passed);
        }
        if let Some(serving) = plan.publish {
            let channel = channel(&member.params.region, "database");
            self.step(m, Event::Serving { channel, serving });
        }
    }
}

/// All readings of a task.
fn send(task: &mut ChainTask, past: &MemoryHistory) -> Times {
    let (chain, mut sent) = (task.passed.chain(), Times::new());
    let block = |number| past.blocks.get(&(chain.clone(), number));
    while let Some(group) = task.next_blocks(|number| block(number).map(|block| (block.header.kind, block.covers))) {
        let payloads = group.blocks.iter().filter_map(|number| block(*number)?.payload.as_deref());
        sent.extend(payloads.filter(|_| group.is_new).flat_map(times));
        task.pass_blocks(&group);
    }
    for piece in task.pieces() {
        sent.extend(times(&piece.samples));
        task.pass(piece.place);
    }
    sent
}
