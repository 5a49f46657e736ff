//! Alarm notifications: their receivers, and the gateway that sends each.
//!
//! The region's leader assigns each notification to a gateway, in another region if no local one can send it. The
//! gateway sends it once the assignment is committed, then publishes a receipt. So a notification is duplicated only if
//! its gateway dies, or appears dead, between the two steps. The duplicate has the same number.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::data::alarm::backlog;
use crate::data::alarm::config::AlarmConfig;
use crate::data::alarm::receipt::Receipt;
use crate::data::alarm::rule::{CheckedRule, Rule};
use crate::data::alarm::state::{Alarm, Alarms, Ending};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecMap;

/// Maximum number of rules of all gateways together.
const RULES_MAX: usize = 256;
/// Maximum number of pending notifications delegated to other regions. Together they fit into one value.
pub(crate) const DELEGATED_MAX: usize = 32;
/// Maximum number of characters that are kept of the reason why a message could not be sent.
pub(crate) const FAILED_CHARS_MAX: usize = 300;

/// What a gateway reports of its receivers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct ReceiverStates {
    /// Receivers that have failed repeatedly, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failing: BTreeMap<String, SendFailure>,
    /// Receivers that get no new alarms at this time of day.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub off_hours: BTreeSet<String>,
}

/// The last attempt to reach a receiver that fails.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct SendFailure {
    pub at: Wall,
    pub why: String,
    /// Whether another gateway has reached the receiver since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_bypassed: bool,
}

impl ReceiverStates {
    /// The receivers that no gateway has reached since this one failed to, each with the reason.
    pub fn unreachable(&self) -> impl Iterator<Item = (&String, &String)> {
        self.failing.iter().filter(|(_, failure)| !failure.is_bypassed).map(|(name, failure)| (name, &failure.why))
    }
}

/// `@tell`: notifications that a region cannot send itself, and delegates to gateways of other regions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Delegations {
    /// Notifications to send now.
    #[serde(rename = "letters")]
    pub notifications: Vec<Notification>,
    /// Notifications from a region without a leader. They count only while the requesting gateway is alive.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unconfirmed: Vec<Notification>,
}

/// A message that is to be sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notification {
    /// The gateway that sends the notification.
    pub by: NodeId,
    /// The region of the alarm, if that is not the gateway's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionId>,
    /// The alarm's display id: its number, prefixed with the region if there are several.
    pub id: String,
    /// The receiver.
    pub to: String,
    /// The region has no leader, so no document has this notification.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
    /// The alarm as agreed, without its delivery states.
    pub alarm: Alarm,
}

impl Notification {
    /// Creates the receipt for this outcome.
    pub(crate) fn receipt(&self, at: Wall, outcome: Result<(), String>) -> Receipt {
        let Alarm { number, revision, .. } = self.alarm;
        let region = self.region.clone();
        let to = self.to.clone();
        let failed = outcome.err().map(|why| why.chars().take(FAILED_CHARS_MAX).collect());
        let since = (self.alarm.ended == Some(Ending::Past)).then_some(self.alarm.since);
        Receipt { region, number: number.unwrap_or_default(), revision, to, at, failed, fired: self.alarm.rang, since }
    }
}

impl Receipt {
    /// Whether this receipt is for `notification`, or for a later one to the same receiver.
    pub fn covers(&self, notification: &Notification) -> bool {
        let is_same = Some(self.number) == notification.alarm.number
            && self.region == notification.region
            && self.to == notification.to;
        is_same && self.is_of(&notification.alarm) && self.revision >= notification.alarm.revision
    }
}

impl Alarms {
    /// The effective rules, sorted by name: the agreed ones, those of files and the built-in one. If two files use one
    /// name, the one changed last wins.
    pub fn rules(&self) -> Vec<CheckedRule> {
        let of_files = self.rules_of_files().filter_map(|rule| Some((&rule.name, rule.clone().check().ok()?)));
        let agreed = self.built_in.iter().chain(&*self.agreed).map(|rule| (&rule.rule().name, rule.clone()));
        let by_name: VecMap<_, _> = of_files.chain(agreed).collect();

        let mut rules = Vec::new();
        for (name, mut rule) in by_name {
            rule.units = self.units.get(name).cloned().unwrap_or_default();
            rules.push(rule);
        }
        rules
    }

    /// The effective rules by name.
    pub(crate) fn rules_by_name(&self) -> BTreeMap<&str, &Rule> {
        let all = self.rules_of_files().chain(self.built_in.iter().chain(&*self.agreed).map(CheckedRule::rule));
        all.map(|rule| (rule.name.as_str(), rule)).collect()
    }

    fn rules_of_files(&self) -> impl Iterator<Item = &Rule> {
        let mut newest: BTreeMap<&str, (Wall, &Rule)> = BTreeMap::new();
        for AlarmConfig { since, rules, .. } in self.configs.values() {
            for rule in rules {
                let existing = newest.entry(&rule.name).or_insert((*since, rule));
                if existing.0 < *since {
                    *existing = (*since, rule);
                }
            }
        }
        newest.into_values().map(|(_, rule)| rule).take(RULES_MAX)
    }

    /// Applies the receipts of gateways.
    pub(crate) fn apply_receipts(&mut self, receipts: &[Receipt]) {
        let indices: VecMap<_, _> = self.alarms.iter().map(|alarm| alarm.number).zip(0..).collect();
        let mut summaries = Vec::new();
        for receipt in receipts {
            if let Some(&index) = indices.get(&Some(receipt.number))
                && receipt.apply(&mut self.alarms[index])
                && receipt.since.is_some()
            {
                summaries.push((index, receipt));
            }
        }

        // Summaries are applied last, since an alarm whose start has been delivered meanwhile still needs its end sent.
        for (index, receipt) in summaries {
            self.apply_summary_receipt(index, receipt);
        }
    }

    /// The notifications to send. `prefix` goes before the alarm number in display ids.
    ///
    /// A receiver gets one notification per subject at a time: firing before resolution, and resolution before the next
    /// alarm of the same rule and subject.
    pub(crate) fn notifications<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = Notification> + 'a {
        let mut notifications = Vec::new();
        for ((.., to), backlog) in self.backlogs() {
            let Some(by) = backlog[0].deliveries[to].by.clone() else { continue };
            let alarm = backlog::next_message(&backlog, to);
            let Some(number) = alarm.number else { continue };
            let id = format!("{prefix}{number}");
            notifications.push(Notification { by, region: None, id, to: to.clone(), unconfirmed: false, alarm });
        }

        notifications.sort_by_key(|notification| notification.alarm.number);
        notifications.into_iter()
    }

    /// Whether `document` lacks changes that others wait for: assigned or completed notifications.
    pub(crate) fn has_updates_for(&self, document: &Self) -> bool {
        let [ours, theirs] = [self, document].map(|alarms| {
            let fired = alarms.alarms.iter().filter(|alarm| alarm.number.is_some());
            fired.map(|alarm| (alarm.number, alarm.revision, &alarm.deliveries, alarm.seen, alarm.silenced))
        });
        ours.ne(theirs)
    }

    /// Whether there is a pending alarm that `document` lacks.
    pub(crate) fn has_new_pending_for(&self, document: &Self) -> bool {
        let [ours, theirs] = [self, document].map(|alarms| {
            let pending = alarms.alarms.iter().filter(|alarm| alarm.is_pending());
            pending.map(|alarm| (&alarm.rule, &alarm.about, alarm.since)).collect::<BTreeSet<_>>()
        });
        !ours.is_subset(&theirs)
    }

    /// Whether `document` lacks other state that a new leader could not reconstruct.
    pub(crate) fn remembers_more_than(&self, document: &Self) -> bool {
        let [ours, theirs] = [self, document].map(|alarms| {
            alarms.alarms.iter().filter(|alarm| alarm.is_firing()).map(|alarm| (&alarm.basis, alarm.missing))
        });
        ours.ne(theirs)
            || self.configs != document.configs
            || self.units != document.units
            || self.members != document.members
            || self.departed != document.departed
            || self.carried != document.carried
            || self.backfilled != document.backfilled
            || self.resumed != document.resumed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::alarm::about::{About, Observation};
    use crate::data::alarm::incident::Incident;
    use crate::data::alarm::state::State;

    fn node(name: &str) -> NodeId {
        NodeId::new(name).unwrap()
    }

    fn at(second: u64) -> Wall {
        Wall::from_millis(1_700_000_000_000 + second * 1000)
    }

    fn rule(above: f64, send: &[&str]) -> Rule {
        let send = send.iter().map(|name| (*name).to_owned()).collect();
        Rule { name: "warm".into(), group: Some("cold".into()), above: Some(above), send, ..Rule::default() }
    }

    fn config(since: u64, rules: Vec<Rule>, sends: &[&str]) -> AlarmConfig {
        AlarmConfig { since: at(since), rules, sends: sends.iter().map(|name| (*name).to_owned()).collect() }
    }

    fn ringing(configs: [(&str, AlarmConfig); 2]) -> Alarms {
        let alarm = Alarm {
            rule: "warm".into(),
            about: About::default(),
            state: State::Ringing,
            since: at(0),
            observation: Observation::default(),
            number: Some(1),
            rang: Some(at(0)),
            ended_at: None,
            seen: None,
            revision: 1,
            revision_at: Some(at(0)),
            ..Alarm::default()
        };
        let configs = configs.map(|(name, config)| (node(name), config)).into();
        Alarms { last: 1, alarms: vec![alarm], configs, ..Alarms::default() }
    }

    #[test]
    fn of_two_rules_with_one_name_the_one_that_was_read_last_counts() {
        let alarms =
            ringing([("a", config(9, vec![rule(5.0, &[])], &[])), ("b", config(8, vec![rule(6.0, &[])], &[]))]);
        assert_eq!(alarms.rules().iter().map(|rule| rule.rule().above).collect::<Vec<_>>(), [Some(5.0)]);
    }

    #[test]
    fn one_gateway_sends_each_message_and_another_only_if_that_one_is_gone() {
        let both =
            |rule| ringing([("a", config(1, vec![rule], &["duty"])), ("b", config(1, vec![], &["boss", "duty"]))]);
        let to = |alarms: &Alarms, name: &str| {
            let own = alarms.notifications("").filter(|notification| notification.by == node(name));
            own.map(|notification| notification.to).collect::<Vec<_>>()
        };
        let mut alarms = both(rule(5.0, &["duty"]));
        alarms.address(&[node("a"), node("b")]);
        assert_eq!((to(&alarms, "a"), to(&alarms, "b")), (vec!["duty".to_owned()], vec![]));
        alarms.address(&[node("b")]);
        assert_eq!((to(&alarms, "a"), to(&alarms, "b")), (vec![], vec!["duty".to_owned()]));

        let before = alarms.clone();
        let notification = alarms.notifications("hamburg:").next().unwrap();
        assert_eq!(notification.id, "hamburg:1");
        let receipt = notification.receipt(at(3), Ok(()));
        assert!(receipt.covers(&notification));
        let remote = Notification { region: Some(RegionId::new("bremen").unwrap()), ..notification.clone() };
        assert!(!receipt.covers(&remote), "each region has an alarm 1");
        alarms.apply_receipts(&[receipt]);
        assert_eq!(to(&alarms, "b"), [""; 0]);
        assert!(alarms.has_updates_for(&before) && !alarms.has_updates_for(&alarms.clone()));

        let mut all = both(rule(5.0, &[]));
        all.address(&[node("a"), node("b")]);
        assert_eq!((to(&all, "a"), to(&all, "b")), (vec!["duty".to_owned()], vec!["boss".to_owned()]));
    }

    #[test]
    fn the_rule_that_counts_names_the_receivers_and_an_agreed_one_wins() {
        let both = ["anna", "bert"];
        let (new, old) = (config(9, vec![rule(5.0, &["bert"])], &both), config(8, vec![rule(5.0, &["anna"])], &both));
        let to = |agreed: Vec<Rule>| {
            let agreed = agreed.into_iter().map(|rule| rule.check().unwrap()).collect();
            let mut alarms = Alarms { agreed, ..ringing([("a", new.clone()), ("b", old.clone())]) };
            alarms.address(&[node("a"), node("b")]);
            alarms.notifications("").map(|notification| notification.to).collect::<Vec<_>>()
        };
        assert_eq!(to(Vec::new()), ["bert"]);
        assert_eq!(to(vec![rule(5.0, &[])]), both);
    }

    #[test]
    fn gateways_that_cannot_reach_a_receiver_take_turns() {
        let mut alarms =
            ringing([("a", config(1, vec![rule(5.0, &[])], &["duty"])), ("b", config(1, vec![], &["duty"]))]);
        let mut reports = BTreeMap::new();
        let mut after_failure = |name: &str, second| {
            let failing =
                [("duty".to_owned(), SendFailure { at: at(second), why: name.into(), is_bypassed: false })].into();
            reports.insert(node(name), ReceiverStates { failing, ..ReceiverStates::default() });
            alarms.route(&[node("a"), node("b")], &reports, at(second));
            let delivery = &alarms.alarms[0].deliveries["duty"];
            (delivery.by.clone().unwrap().to_string(), delivery.failed.clone())
        };
        assert_eq!(after_failure("a", 1), ("b".to_owned(), None));
        assert_eq!(after_failure("b", 2), ("a".to_owned(), Some("a".to_owned())));
        assert_eq!(after_failure("a", 3).0, "b");
    }

    #[test]
    fn a_receiver_gets_what_still_rings_when_its_hours_begin() {
        let mut alarms = ringing([("a", config(1, vec![rule(5.0, &[])], &["day"])), ("b", AlarmConfig::default())]);
        let off = ReceiverStates { off_hours: ["day".to_owned()].into(), ..ReceiverStates::default() };
        alarms.route(&[node("a")], &[(node("a"), off)].into(), at(0));
        assert_eq!(alarms.notifications("").count(), 0);
        alarms.address(&[node("a")]);
        assert_eq!(alarms.notifications("").count(), 1);
    }

    #[test]
    fn a_receiver_is_not_woken_outside_its_hours_after_its_gateway_was_away() {
        let mut alarms = ringing([("a", config(1, vec![rule(5.0, &[])], &["day"])), ("b", AlarmConfig::default())]);
        alarms.address(&[node("b")]);
        alarms.advance(&[], BTreeMap::new(), at(5));
        let off = ReceiverStates { off_hours: ["day".to_owned()].into(), ..ReceiverStates::default() };
        alarms.route(&[node("a")], &[(node("a"), off)].into(), at(6));
        assert_eq!(alarms.notifications("").count(), 0);
    }

    #[test]
    fn the_end_of_an_alarm_that_was_sent_unconfirmed_comes_outside_the_hours_too() {
        let mut alarms = ringing([("a", config(1, vec![rule(5.0, &[])], &["day"])), ("b", AlarmConfig::default())]);
        let alarm = Alarm { number: None, ..alarms.alarms[0].clone() };
        let region = RegionId::new("main").unwrap();
        alarms.merge_incident(&node("a"), &Incident::new(&region, "day", &Alarm { rang: Some(at(1)), ..alarm }), at(1));
        alarms.advance(&[], BTreeMap::new(), at(5));
        let off = ReceiverStates { off_hours: ["day".to_owned()].into(), ..ReceiverStates::default() };
        alarms.route(&[node("a")], &[(node("a"), off)].into(), at(6));
        assert_eq!(alarms.notifications("").map(|it| it.alarm.state).collect::<Vec<_>>(), [State::Over]);
    }

    #[test]
    fn an_alarm_escalates_unless_it_is_delivered_and_acknowledged_in_time() {
        let escalates_at = |is_delivered: bool, is_acknowledged: bool| {
            let rule = Rule { escalate: vec!["boss".into()], escalate_after_ms: Some(900_000), ..rule(5.0, &[]) };
            let mut alarms = ringing([("a", config(1, vec![rule], &["boss", "duty"])), ("b", AlarmConfig::default())]);
            alarms.address(&[node("a")]);
            let first = alarms.notifications("").next().unwrap();
            if is_delivered {
                alarms.apply_receipts(&[first.receipt(at(1), Ok(()))]);
            }
            if is_acknowledged {
                alarms.acknowledge(1, None, at(2));
            }
            (3..1000).find(|second| {
                alarms.route(&[node("a")], &BTreeMap::new(), at(*second));
                alarms.notifications("").any(|notification| notification.to == "boss")
            })
        };
        assert_eq!(escalates_at(false, false), Some(60));
        assert_eq!(escalates_at(true, false), Some(900));
        assert_eq!(escalates_at(true, true), None);
    }

    #[test]
    fn an_acknowledged_alarm_is_not_sent_to_the_next_shift() {
        let mut alarms = ringing([("a", config(1, vec![rule(5.0, &[])], &["day"])), ("b", AlarmConfig::default())]);
        alarms.acknowledge(1, None, at(1));
        alarms.address(&[node("a")]);
        assert_eq!(alarms.notifications("").count(), 0);
    }

    #[test]
    fn a_receiver_that_was_removed_is_not_undelivered() {
        let mut alarms =
            ringing([("a", config(1, vec![rule(5.0, &[])], &["old"])), ("b", config(1, vec![], &["new"]))]);
        let mut undelivered = |sends: &[&str], second| {
            alarms.configs.insert(node("a"), config(1, vec![rule(5.0, &[])], sends));
            alarms.route(&[node("a"), node("b")], &BTreeMap::new(), at(second));
            alarms.undelivered(at(second)).into_keys().cloned().collect::<Vec<_>>()
        };
        undelivered(&["old"], 0);
        assert_eq!(undelivered(&["old"], 60), ["new", "old"]);
        assert_eq!(undelivered(&[], 61), ["new"]);
    }

    #[test]
    fn a_receiver_that_nobody_can_notify_is_still_named() {
        let mut alarms = ringing([("a", config(1, vec![rule(5.0, &["ghost"])], &[])), ("b", AlarmConfig::default())]);
        alarms.address(&[node("a"), node("b")]);
        assert_eq!(alarms.alarms[0].deliveries["ghost"].by, None);
    }
}
