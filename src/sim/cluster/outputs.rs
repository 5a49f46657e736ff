//! A database that all gateways with a history send their readings to, as [`Delivery`] tells them.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::cluster::state::Cluster;
use crate::oracles::history::Times;
use crate::queue::SimEvent;
use sensorctl_core::delivery::{ChainQueue, ChainTask, Delivery, Lane, PLAN_INTERVAL, Selection, channel};
use sensorctl_core::event::Event;
use sensorctl_core::keeping::MemoryHistory;
use sensorctl_core::series::{Dated, Series, Source};
use sensorctl_core::system::{ChainProgress, OutputSettings};
use sensorctl_core::time::Wall;

/// Readings in a request, and requests of each lane for a plan. They are few, so that backlogs outlast seals and faults.
const REQUEST_SIZE: usize = 4;
const REQUESTS: usize = 5;
/// Readings up to this age overtake a backlog, in milliseconds.
const LIVE_AGE_MS: u64 = 2_000;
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
        let settings = OutputSettings { name: "database".into(), sensors: "**".into(), address: None };
        self.target.deliveries.insert(m, Delivery::new(channel, settings, member.clock.now(self.queue.now()).mono));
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
            let sent = send(&mut task, &member.disk.past, now.wall);
            if is_down && !sent.is_empty() {
                delivery.on_down(now.mono + RETRY);
                break;
            }
            has.extend(sent);
            delivery.on_progress(&task.progress);
        }
        for (channel, serving) in plan.publish {
            self.step(m, Event::Serving { channel, serving });
        }
    }
}

/// A reading on its way to the database.
struct Row(Source, Wall);

impl Dated for Row {
    fn time(&self) -> Wall {
        self.1
    }
}

/// The readings of the next requests of a task.
fn send(task: &mut ChainTask, past: &MemoryHistory, now: Wall) -> Times {
    let selection = Selection { sensors: &|_, _| true, times: ChainProgress::ALL_TIMES };
    let live_from = Wall::from_millis(now.as_millis().saturating_sub(LIVE_AGE_MS));
    let rows = |series: Series| {
        series.iter().flat_map(|(source, all)| all.iter().map(|sample| Row(source.clone(), sample.time))).collect()
    };
    let mut queue = ChainQueue::default();
    let mut sent = Times::new();
    for _ in 0..REQUESTS {
        queue.fill(task, past, &selection, (live_from, REQUEST_SIZE), rows);
        for lane in [Lane::Live, Lane::Backlog] {
            let waiting = queue.waiting(lane);
            let Some(last) = waiting.iter().take(REQUEST_SIZE).next_back() else { continue };
            let count = waiting.partition_point(|row| row.time() <= last.time());
            sent.extend(waiting[..count].iter().map(|Row(source, time)| (source.clone(), *time)));
            queue.on_sent(lane, count, &mut task.progress);
        }
        if !queue.has_backlog() {
            break;
        }
    }
    sent
}
