//! Simulates alarms: sensors that overheat periodically, notified receivers, and an operator who changes the agreed
//! rules meanwhile.

use std::time::Duration;

use crate::clock::truth;
use crate::cluster::state::{Cluster, Phase, exponential};
use crate::fault::Fault;
use crate::oracles::alarm_truth::{Absence, Measurement};
use crate::queue::SimEvent;
use sensorctl_core::data::alarm::notification::Notification;
use sensorctl_core::data::alarm::rule::{Rule, When};
use sensorctl_core::data::alarm::state::State;
use sensorctl_core::data::ledger::rules::{SENSOR, Table};
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::interface::event::{Command, Event};
use sensorctl_core::interface::params::AlarmParams;
use sensorctl_core::node::Node;
use sensorctl_values::id::{Channel, NodeId};

/// The channel that is watched.
const WATCHED: &str = "c0";
/// The alarm fires above this value and resolves below the next constant.
const ABOVE: f64 = 25.0;
const UNTIL: f64 = 22.0;
/// An excursion must be notified if it is longer than this: the delay of the rule, and two evaluations.
const NOTIFIED_FROM: Duration = Duration::from_secs(3);
/// Length of each warm and each cold period, in microseconds.
const HALF_PERIOD_US: u64 = 8_000_000;
/// Mean time until a message is sent, and until its gateway knows that it was, in microseconds.
const SENDING_US: f64 = 100_000.0;
/// Every region has a leader again after this time, in microseconds.
const LED_WITHIN_US: u64 = 30_000_000;
/// Probability that the operator changes the rules after a notification.
const CHANGE_CHANCE: f64 = 0.3;

/// A gateway's alarm settings. The first gateway has the rules. Three gateways have a receiver, and two of them share
/// the same one. With several regions, all these gateways are in the first.
pub(super) fn params(id: &NodeId) -> AlarmParams {
    let rule = Rule {
        name: "warm".into(),
        sensor: Some(format!("*:{WATCHED}")),
        above: Some(ABOVE),
        until: Some(UNTIL),
        for_ms: 1_000,
        ..Rule::default()
    };
    let lost = Rule { name: "lost".into(), gateway: Some("*".into()), when: Some(When::Lost), ..Rule::default() };
    let (rules, sends) = match id.as_str().trim_start_matches("r1-") {
        "gw-1" => (vec![rule, lost], vec!["duty"]),
        "gw-2" => (Vec::new(), vec!["duty"]),
        "gw-3" => (Vec::new(), vec!["boss"]),
        _ => (Vec::new(), Vec::new()),
    };
    AlarmParams { rules, sends: sends.into_iter().map(str::to_owned).collect() }
}

impl Cluster {
    /// The current value of a gateway's watched sensor; `None` for other channels and in scenarios without alarms.
    pub(super) fn watched_value(&mut self, m: usize, channel: &Channel) -> Option<f64> {
        if !self.plan.scenario.alarms || channel.as_str() != WATCHED {
            return None;
        }

        let now = self.queue.now();
        let is_warm = (now + m as u64 * HALF_PERIOD_US / 3) / HALF_PERIOD_US % 2 == 1;
        let value = if is_warm { 30.0 } else { 20.0 } + now as f64 / 1e12;

        let member = &self.members[m];
        let sensor = format!("{}:{WATCHED}", member.id);
        // The rule applies from when this process first lists it. A leader that steps down may not list it for a while.
        let was_watched = self.oracles.alarms.truth.last_process(&sensor) == Some(member.incarnation);
        let mut rules = member.node.iter().flat_map(|node| node.alarm_rules());
        let is_watched = member.node.is_some() && (was_watched || rules.any(|alarm| alarm.rule().sensor.is_some()));
        let time = member.clock.now(now).wall;
        let measurement =
            Measurement { time, value, is_beyond_limit: is_warm, process: is_watched.then_some(member.incarnation) };
        self.oracles.alarms.truth.on_measured(sensor, measurement);
        Some(value)
    }

    /// Starts sending a gateway's notification.
    pub(super) fn send_notification(&mut self, m: usize, notification: Box<Notification>) {
        let wait = exponential(&mut self.rng, SENDING_US);
        self.queue.after(wait, SimEvent::Notify { member: m, incarnation: self.members[m].incarnation, notification });
    }

    /// Delivers the notification. Its gateway gets the result a little later.
    pub(super) fn on_notify(&mut self, m: usize, incarnation: u32, notification: Box<Notification>) {
        if self.members[m].incarnation != incarnation || self.members[m].node.is_none() {
            return;
        }
        if self.plan.scenario.week {
            return self.notify_receiver(m, notification);
        }
        // In every other run the first sender stays alive but never reaches its receiver.
        if self.plan.seed % 2 == 1 && self.members[m].id.as_str().ends_with("gw-1") {
            return self.step(m, Event::Notified { notification, outcome: Err("no route".to_owned()) });
        }

        self.check_evidence(m, &notification);
        let region = notification.region.as_ref().unwrap_or(&self.members[m].params.region);
        self.oracles.alarms.on_received(&notification, region);
        if self.rng.chance(CHANGE_CHANCE) {
            self.change_rules();
        }

        if notification.unconfirmed {
            // After healing, a leader is elected soon.
            let has_leader = self.phase == Phase::Healed && self.queue.now() > self.goal.begun + LED_WITHIN_US;
            if has_leader {
                self.check("W7 unconfirmed", Err(format!("{notification:?} is unconfirmed")));
            }
        } else {
            self.check_sent_once(m, incarnation, &notification);
        }

        let wait = exponential(&mut self.rng, SENDING_US);
        self.queue.after(wait, SimEvent::Notified { member: m, incarnation, notification });
    }

    /// Checks that a notification agrees with what has really happened (W2).
    fn check_evidence(&mut self, m: usize, notification: &Notification) {
        let now = self.queue.now();
        let subject =
            self.members.iter().find(|member| notification.alarm.about.gateway.as_deref() == Some(member.id.as_str()));
        let dead_for =
            subject.filter(|member| member.node.is_none()).map(|member| Duration::from_micros(now - member.died));
        let dead_since = dead_for.map(|time| self.members[m].clock.now(now).wall - time);
        let answer = self.oracles.alarms.truth.on_received(notification, dead_since);
        self.check("W2 evidence", answer);

        // Pauses, slow disks and broken links may hide any gateway, until the faults end.
        let faults_until = if self.phase == Phase::Healed { self.goal.begun } else { now };
        self.oracles.alarms.truth.on_apart(m, m, truth(faults_until));
        let absence = Absence {
            now: truth(now),
            subjects: &[m],
            witnesses: &[m],
            noticed_within: Duration::from_micros(LED_WITHIN_US),
            pause_min: Duration::from_millis(self.members[m].params.fusion.params().ttl_ms),
        };
        self.check("W2 cause", self.oracles.alarms.truth.check_cause(&notification.alarm, &absence));
    }

    /// Checks that a notification is sent again only if its first sender has died or may have been cut off (W4).
    fn check_sent_once(&mut self, m: usize, incarnation: u32, notification: &Notification) {
        let crashes = [Fault::Crash, Fault::CrashMidStep, Fault::PowerLoss];
        let had_other_faults = Fault::ALL.iter().any(|fault| !crashes.contains(fault) && self.injected[*fault] > 0);

        let region = notification.region.as_ref().unwrap_or(&self.members[m].params.region);
        let answer = self.oracles.alarms.sent(notification, region, (m, incarnation), |(first, of_first)| {
            let has_died = self.members[first].incarnation != of_first || self.members[first].node.is_none();
            let was_cut_off = had_other_faults || self.cut_from_quorum.contains(&first);
            has_died || (was_cut_off && first != m)
        });
        self.check("W4 alarms", answer);
    }

    /// The operator sends some gateway a unique rule change, based on the newest rules it knows.
    fn change_rules(&mut self) {
        let m = self.rng.below(self.members.len());
        let id = self.request();
        let Some(node) = &self.members[m].node else { return };

        let keys =
            [("sensors".to_owned(), "**".into()), ("sigma".to_owned(), (id as f64).into())].into_iter().collect();
        let table = Table { kind: SENSOR.to_owned(), regions: Default::default(), keys, saved: None };
        let set = node.newest_rules().next(vec![table], Default::default(), "the operator".into(), String::new());
        // With every third seed, most sets are named by hash, as large ones are.
        let is_by_hash = self.plan.seed.is_multiple_of(3) && !set.number.is_multiple_of(4);
        let set = if is_by_hash { set.with_body() } else { set }.into();

        self.queue.after(1_000, SimEvent::Operate { at: Some(m), command: Command::ApplyRules { set } });
    }

    /// Checks the rules that a gateway uses after a step.
    pub(super) fn check_rules(&mut self, m: usize) {
        if !self.plan.scenario.alarms {
            return;
        }
        let Some(node) = self.members[m].node.as_ref() else { return };
        let answer = self.oracles.alarms.rules.in_use(node.identity(), node.rules_in_use());
        self.check("N3 rules", answer);
    }

    pub(super) fn on_notified(&mut self, m: usize, incarnation: u32, notification: Box<Notification>) {
        if self.members[m].incarnation == incarnation {
            self.step(m, Event::Notified { notification, outcome: Ok(()) });
        }
    }

    /// Finds an alarm that was not notified, or whose firing state is wrong.
    pub(super) fn notification_violation(&self) -> Option<(&'static str, String)> {
        if !self.plan.scenario.alarms {
            return None;
        }

        let alarms = &self.oracles.alarms;
        alarms
            .missing_notification()
            .or_else(|| self.wrong_alarm_state())
            .or_else(|| self.missed())
            .or_else(|| self.behind())
            .or_else(|| (alarms.rang() == 0).then(|| "no alarm has ever fired".to_owned()))
            .map(|why| ("alarms", why))
    }

    /// An excursion of which the receiver on duty was not notified.
    fn missed(&self) -> Option<String> {
        let oracle = &self.oracles.alarms.truth;
        self.members.iter().find_map(|member| {
            oracle.missed(&format!("{}:{WATCHED}", member.id), "duty", NOTIFIED_FROM, member.incarnation)
        })
    }

    /// Describes a gateway that does not use the newest rules, if there is one.
    fn behind(&self) -> Option<String> {
        let newest = self.oracles.alarms.rules.newest();
        let mut running = self.members.iter().filter_map(|member| member.node.as_ref());
        running
            .find(|node| node.rules_in_use().number != newest)
            .map(|node| format!("{} lacks rules {newest}", node.params().node))
    }

    fn wrong_alarm_state(&self) -> Option<String> {
        let running = self.members.iter().filter_map(|member| member.node.as_ref());
        running.filter(|node| node.is_leader()).find_map(|leader| self.wrong_alarm_state_at(leader))
    }

    /// What is wrong with the alarms of a leader's region.
    fn wrong_alarm_state_at(&self, leader: &Node) -> Option<String> {
        let agreed = leader.group()?.committed()?.header().alarms.as_deref().cloned().unwrap_or_default();
        let region = &leader.params().region;
        if let Some(lost) = agreed.alarms.iter().find(|alarm| alarm.is_on() && alarm.about.gateway.is_some()) {
            return Some(format!("{} runs, and counts as lost in {region}", lost.about));
        }

        self.members.iter().filter(|member| member.params.region == *region).find_map(|member| {
            let key = Key::new(member.id.clone(), Channel::new(WATCHED).ok()?);
            let reading = leader.replica().get(&key)?.value.reading()?;
            let value = reading.value?;
            let sensor = key.to_string();

            // A crash may have lost a newer reading above the limit. The older one does not resolve the alarm.
            let last_excursion = self.oracles.alarms.truth.last_beyond_limit(&sensor);
            if value <= ABOVE && last_excursion.is_some_and(|time| time > reading.time) {
                return None;
            }

            let is_firing = agreed
                .alarms
                .iter()
                .any(|alarm| alarm.state == State::Ringing && alarm.about.sensor.as_ref() == Some(&sensor));
            (is_firing != (value > ABOVE)).then(|| format!("{key} is {value}, and firing: {is_firing}"))
        })
    }
}
