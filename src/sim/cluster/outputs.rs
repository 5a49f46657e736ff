//! A database that all gateways with a history send their readings to, as [`Delivery`] tells them.

use std::time::Duration;

use crate::cluster::records::Target;
use crate::cluster::state::Cluster;
use crate::history_store::HistoryStore;
use crate::oracles::history::Times;
use crate::queue::SimEvent;
use sensorctl_core::data::system::{ChainProgress, OutputSettings};
use sensorctl_core::interface::event::Event;
use sensorctl_core::services::delivery::{ChainQueue, ChainTask, Delivery, Lane, PLAN_INTERVAL, Selection, channel};
use sensorctl_series::{Dated, Series, Source};
use sensorctl_values::id::Index;
use sensorctl_values::time::Wall;

/// Readings per request; `REQUESTS` is the number of requests per lane in each plan. Both are small, so that a backlog
/// persists while blocks are sealed and faults occur.
const REQUEST_SIZE: usize = 4;
const WEEK_REQUEST_SIZE: usize = 400;
const REQUESTS: usize = 5;
/// Replaces `REQUESTS` in the last, fault-free hours of `week`. That scenario sends only every ten minutes, one block per
/// request, and must drain a backlog of up to seven days before it ends.
const WEEK_FINAL_REQUESTS: usize = 50;
/// Readings up to this age overtake a backlog, in milliseconds.
const LIVE_AGE_MS: u64 = 2_000;
/// Retry interval while the database is down.
const RETRY: Duration = Duration::from_secs(3);

impl Cluster {
    /// The process of a gateway has started.
    pub(super) fn start_delivery(&mut self, m: usize) {
        let member = &self.members[m];
        let channel = channel(&member.params.region, "database");
        let settings = OutputSettings { name: "database".into(), sensors: "**".into(), address: None };
        self.target.deliveries.insert(m, Delivery::new(channel, settings, member.clock.now(self.queue.now()).mono));
        self.queue.after(0, SimEvent::Output { member: m, incarnation: member.incarnation });
    }

    /// A gateway stops gracefully and publishes its final progress.
    pub(super) fn stop_delivery(&mut self, m: usize) {
        // Deliver what is pending first: a working output lags by at most a second.
        self.deliver(m);
        if let Some(delivery) = self.target.deliveries.get_mut(&m) {
            delivery.stop();
            self.deliver(m);
        }
    }

    pub(super) fn on_output(&mut self, m: usize, incarnation: u32) {
        let Some(node) = &self.members[m].node else { return };
        if self.members[m].incarnation != incarnation {
            return;
        }
        // A gateway accepts readings as soon as it has its first stamp.
        let pause = if node.start().is_some() { PLAN_INTERVAL.as_micros() as u64 } else { 1_000 };
        self.queue.at(self.next_plan(self.queue.now() + pause), SimEvent::Output { member: m, incarnation });
        self.deliver(m);
    }

    /// A gateway plans its pending output and sends it.
    fn deliver(&mut self, m: usize) {
        let at = self.queue.now();
        let member = &self.members[m];
        let group = self.group_of(m);
        let is_down = self.target.is_down(m, at);
        let request_size = if self.plan.scenario.week { WEEK_REQUEST_SIZE } else { REQUEST_SIZE };
        let requests = if self.is_after_week_faults() { WEEK_FINAL_REQUESTS } else { REQUESTS };
        let Target { has, from_hub, hub_backlog_at, arrivals, estimates, deliveries, .. } = &mut self.target;
        let (Some(node), Some(delivery)) = (member.node.as_ref(), deliveries.get_mut(&m)) else { return };

        let now = node.believed(member.clock.now(at));
        let plan = delivery.plan(node, now);
        let mut repeated = Vec::new();
        for mut task in plan.chains {
            let sent = send(&mut task, &member.store, now.wall, request_size, requests);
            if is_down && !sent.is_empty() {
                delivery.on_down(now.mono + RETRY);
                break;
            }

            // Check only readings of the sender's region for duplicates: a hub may resend the last hour of a metered
            // site.
            for reading @ ((origin, _), _) in &sent {
                if self.members[self.by_name[origin]].params.region == member.params.region {
                    repeated.extend(arrivals.insert(reading.clone(), at).map(|first| (first, Some(reading.clone()))));
                } else {
                    from_hub.insert(reading.clone());
                    if task.has_blocks() {
                        *hub_backlog_at = at;
                    }
                }
            }
            has.extend(sent);
            delivery.on_progress(&task.progress);
        }

        // Only `week` sends estimates. Other scenarios end when all replicas are equal, and the entry with the progress
        // of estimates changes with every checkpoint.
        if let Some(after) = plan.estimates_after
            && self.plan.scenario.week
            && !is_down
        {
            let ledger = member.disk.store().ledger.range((group.clone(), after.next())..=(group, Index(u64::MAX)));
            let mut next = after.next();
            for ((_, index), _) in ledger {
                // The rest waits until a gap in the ledger is filled.
                if *index != next.max(index.epoch_start()) {
                    break;
                }
                repeated
                    .extend(estimates.insert((member.params.region.clone(), *index), at).map(|first| (first, None)));
                delivery.on_taken(*index);
                next = index.next();
            }
        }

        let unexcused = repeated.iter().find(|(first, reading)| {
            !self.may_repeat(*first) && !reading.as_ref().is_some_and(|reading| self.may_be_adopted(reading))
        });
        if let Some((first, reading)) = unexcused {
            let seconds = first / 1_000_000;
            let why = format!("{} sends again what the database got at {seconds} s: {reading:?}", member.id);
            self.check("delivered once", Err(why));
        }

        for (channel, output_progress) in plan.publish {
            self.step(m, Event::Serving { channel, serving: output_progress });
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
fn send(task: &mut ChainTask, store: &HistoryStore, now: Wall, request_size: usize, requests: usize) -> Times {
    let selection = Selection { sensors: &|_, _| true, times: ChainProgress::ALL_TIMES };
    let live_from = Wall::from_millis(now.as_millis().saturating_sub(LIVE_AGE_MS));

    let mut queue = ChainQueue::default();
    let mut sent = Times::new();
    for _ in 0..requests {
        queue.fill(task, store, &selection, (live_from, request_size), rows_of);
        for lane in [Lane::Live, Lane::Backlog] {
            let waiting = queue.waiting(lane);
            let Some(last) = waiting.iter().take(request_size).next_back() else { continue };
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

fn rows_of(series: Series) -> Vec<Row> {
    series.iter().flat_map(|(source, all)| all.iter().map(|sample| Row(source.clone(), sample.time))).collect()
}
