//! What operators do in a week: they recover sites, change rules, silence and acknowledge alarms, and upload recordings.

use std::ops::Range;

use super::rules::{DUTY, WARM_RULE, alarm_rules};
use super::{CLOCK_ERROR_MAX, SECOND, SETTLED_AFTER};
use crate::clock::truth;
use crate::cluster::records::RequestedSilence;
use crate::cluster::state::{Cluster, Undo};
use crate::queue::SimEvent;
use sensorctl_core::data::alarm::silence::Silence;
use sensorctl_core::data::ledger::rules::{ALARM, RuleSet, Table};
use sensorctl_core::interface::event::Command;

/// The chance of each action at each check.
const CHANCE: f64 = 0.01;

impl Cluster {
    pub(super) fn operate(&mut self) {
        let now = self.queue.now();
        for m in 0..self.members.len() {
            if self.voters_near(m) == [m] && self.members[m].node.as_ref().is_some_and(|node| !node.is_leader()) {
                self.recover_region_of(m);
            }
        }

        if self.is_connected() && self.is_settled() {
            for requested in
                self.week.silences.iter_mut().filter(|requested| requested.times.start + SETTLED_AFTER <= now)
            {
                if self.oracles.alarms.rules.has_silence(&requested.silence) {
                    requested.known_since.get_or_insert(now);
                }
            }
        }

        let mut rng = self.rng_for(0);
        if rng.chance(CHANCE) || self.oracles.alarms.rules.newest() == 0 {
            self.apply_rules();
        }

        let Some(span) = self.draw_outage(&mut rng) else { return };
        let m = rng.below(self.members.len());
        if rng.chance(CHANCE) && self.week.duty_down_until < now {
            self.trace.remark(now, "sim", format_args!("the receiver is down for {} s", span / SECOND));
            self.week.duty_down_until = now + span;
            self.week.is_manager_down_too = span.is_multiple_of(2);
            self.note_change();
            self.lasting(Undo::Nothing, span);
        }
        if rng.chance(2.0 * CHANCE) {
            self.silence(m, now..now + span);
        }
        if rng.chance(10.0 * CHANCE) {
            self.acknowledge(m);
        }
        // Upload only at the hub: deciding which readings are late needs correct clocks, and only the hub always has
        // them.
        if rng.chance(3.0 * CHANCE) && self.region_of(0).contains(&m) && self.is_settled() && !self.was_silenced(m) {
            self.upload_excursion(m);
        }
        if rng.chance(CHANCE) {
            self.import(&mut rng);
        }
    }

    /// Asks for rules with another limit, which still lies between the cold and the warm values.
    fn apply_rules(&mut self) {
        let rules = alarm_rules(25.0 + self.rng.unit());

        let tables = rules.iter().filter_map(|rule| rule.as_object()).map(|keys| Table {
            kind: ALARM.to_owned(),
            regions: [].into(),
            keys: keys.clone(),
            saved: None,
        });
        self.change_rule_set(|set| set.tables = tables.collect());
    }

    /// Asks for a silence of one gateway's temperature.
    fn silence(&mut self, m: usize, times: Range<u64>) {
        let silence = Silence {
            alarm: WARM_RULE.to_owned(),
            about: self.sensor_subject(m).sensor,
            from: truth(times.start),
            until: truth(times.end),
            ..Silence::default()
        };
        let seconds = (times.end - times.start) / SECOND;
        self.trace.remark(times.start, self.members[m].id.as_str(), format_args!("is silenced for {seconds} s"));
        self.change_rule_set(|set| set.silences.push(silence.clone()));
        self.week.silences.push(RequestedSilence { member: m, times, silence, known_since: None });
    }

    fn change_rule_set(&mut self, change: impl FnOnce(&mut RuleSet)) {
        let Some(node) = &self.members[0].node else { return };
        let newest = node.newest_rules();
        let mut set = newest.next(newest.tables.clone(), truth(self.queue.now()), "operator".to_owned(), String::new());
        // Drop the change history, which every document would otherwise carry.
        set.history.clear();
        change(&mut set);
        self.queue.after(0, SimEvent::Operate { at: Some(0), command: Command::ApplyRules { set: set.into() } });
    }

    /// Whether a gateway's temperature may count as silenced by some clock of its region, or did so a short time ago.
    pub(super) fn may_be_silenced(&self, m: usize) -> bool {
        self.last_silence(m).is_some_and(|until| self.queue.now() < until + SETTLED_AFTER)
    }

    fn was_silenced(&self, m: usize) -> bool {
        self.last_silence(m).is_some()
    }

    /// When the last silence of a gateway's temperature ends by the slowest clock that its region may have.
    pub(super) fn last_silence(&self, m: usize) -> Option<u64> {
        let margin = if self.has_had_wrong_clock(m) { CLOCK_ERROR_MAX } else { 0 };
        self.week.silences.iter().filter(|silence| silence.member == m).map(|silence| silence.times.end + margin).max()
    }

    /// Acknowledges the alarm about a gateway's temperature, if the receiver on duty knows one.
    fn acknowledge(&mut self, m: usize) {
        let subject = self.sensor_subject(m);
        let number = self.inbox(DUTY).open(&subject).find_map(|(_, alarm, _)| alarm.number);
        let Some(number) = number else { return };
        let now = self.queue.now();
        self.trace.remark(now, self.members[m].id.as_str(), format_args!("has its alarm {number} acknowledged"));
        // After a restart without a majority, the number may be that of another alarm of the region.
        for other in self.region_of(m) {
            self.week.acknowledged.insert(other, now);
        }
        self.queue.after(0, SimEvent::Operate { at: Some(m), command: Command::SeeAlarm { number } });
    }
}
