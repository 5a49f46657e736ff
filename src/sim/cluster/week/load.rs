//! What sensors, operators and the receiver do in a week.

use std::time::Duration;

use serde_json::json;

use super::{CALM_MARGIN, HOUR, MINUTE, RECEIVER, ROUND, SECOND};
use crate::clock::truth;
use crate::cluster::state::{Cluster, Undo, exponential};
use crate::queue::SimEvent;
use sensorctl_core::event::{Ack, Command};
use sensorctl_core::id::Channel;
use sensorctl_core::ledger::rules::{ALARM, Table};
use sensorctl_core::reading::Reading;
use sensorctl_core::rng::Rng;

pub(super) const SENSOR: &str = "temp";
/// The mean times for which a sensor is too warm, and is not.
const WARM_MEAN: u64 = 4 * HOUR;
const COLD_MEAN: u64 = 10 * HOUR;
/// Sensors stop this long before the end, so that all readings can be copied and delivered.
const LAST_READING: u64 = 45 * MINUTE;
/// The chance of an import, of a change of rules, and of an outage of the receiver, at each check.
const CHANCE: f64 = 0.01;
const IMPORT_READINGS: u64 = 1000;

impl Cluster {
    /// Each sensor whose time has come writes a value that no other reading has.
    pub(super) fn measure(&mut self) {
        let now = self.queue.now();
        let period = (self.plan.scenario.load.period_ms * 1000).next_multiple_of(ROUND);
        if !now.is_multiple_of(period) || now + LAST_READING > self.week_end() || now < CALM_MARGIN / 2 {
            return;
        }
        for m in 0..self.members.len() {
            let mut rng = self.rng_for(1 + m as u64);
            let (is_warm, until) = self.week.weather.entry(m).or_insert((true, 0));
            if *until <= now {
                *is_warm = !*is_warm;
                *until = now + exponential(&mut rng, if *is_warm { WARM_MEAN } else { COLD_MEAN } as f64);
            }
            let member = &self.members[m];
            let Some(node) = member.node.as_ref().filter(|node| node.group().is_some()) else { continue };
            let value = self.week.inbox.measure(m, member.life, now, *is_warm);
            let time = node.believed(member.clock.now(now)).wall;
            self.write(m, SENSOR, [Reading::new(value, time)]);
        }
    }

    /// A generator that depends only on the seed and the time, so that a seed keeps its story when the protocol changes.
    pub(super) fn rng_for(&self, purpose: u64) -> Rng {
        Rng::new(Rng::new(self.plan.seed).bits() ^ (self.queue.now() + purpose))
    }

    fn write(&mut self, m: usize, channel: &str, readings: impl IntoIterator<Item = Reading>) {
        let channel = Channel::new(channel).expect("a valid name");
        let readings = readings.into_iter().map(|reading| (channel.clone(), reading)).collect();
        let request = self.request();
        self.ask(m, request, Command::Put { readings, ack: Ack::Disk });
    }

    /// Operators recover sites, change rules and import recordings, and the receiver fails now and then.
    pub(super) fn operate(&mut self) {
        let now = self.queue.now();
        for m in 0..self.members.len() {
            self.report_database(m);
            if self.region_of(m).len() == 1 && self.members[m].node.as_ref().is_some_and(|node| !node.is_leader()) {
                self.recover_region_of(m);
            }
        }
        let mut rng = self.rng_for(0);
        if rng.chance(CHANCE) || self.oracles.alarms.rules.newest() == 0 {
            self.apply_rules();
        }

        let Some(span) = self.draw_outage(&mut rng) else { return };
        if rng.chance(CHANCE) && self.week.receiver_down_until < now {
            self.trace.remark(now, "sim", format_args!("the receiver is down for {} s", span / SECOND));
            self.week.receiver_down_until = now + span;
            self.note_change();
            self.lasting(Undo::Nothing, span);
        }
        if rng.chance(CHANCE) {
            let end = truth(now) - Duration::from_millis(rng.below(30 * 86_400_000) as u64);
            let readings = (0..IMPORT_READINGS).rev().map(|age| Reading::new(1.0, end - Duration::from_secs(60 * age)));
            self.write(rng.below(self.members.len()), "imported", readings);
        }
    }

    /// Asks for rules with another limit, which still lies between the cold and the warm values.
    fn apply_rules(&mut self) {
        let Some(node) = &self.members[0].node else { return };
        let rules = [
            json!({ "name": "warm", "sensor": SENSOR, "above": 25.0 + self.rng.unit(), "for_ms": 300_000, "send": [RECEIVER] }),
            json!({ "name": "gateway lost", "gateway": "*", "when": "lost" }),
            json!({ "name": "site lost", "region": "*", "when": "lost" }),
        ];
        let table = |keys: &serde_json::Map<_, _>| Table {
            kind: ALARM.to_owned(),
            regions: [].into(),
            keys: keys.clone(),
            saved: None,
        };
        let tables = rules.iter().filter_map(|rule| rule.as_object()).map(table).collect();
        let mut set = node.newest_rules().next(tables, truth(self.queue.now()), "operator".to_owned(), String::new());
        // Every document would carry it.
        set.history.clear();
        self.queue.after(0, SimEvent::Operate { at: Some(0), command: Command::ApplyRules { set: set.into() } });
    }

    /// Tells a gateway whether its database is down, as its driver would.
    fn report_database(&mut self, m: usize) {
        let is_degraded = self.target.is_down(m, self.queue.now());
        let state = (self.members[m].life, is_degraded);
        if self.week.degraded.insert(m, state) != Some(state) {
            let request = self.request();
            self.ask(m, request, Command::SetDegraded { is_degraded });
        }
    }
}
