//! Who is told of alarms, and by which gateway.
//!
//! The region's leader names a gateway for each message, one of another region if none of its own can send it. That one
//! sends it once a committed document says so, and then says that it has. So a message comes twice only if its gateway
//! dies, or seems dead, between the two; it has the same number then.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::alarm::judge::{Alarm, Alarms, State};
use crate::alarm::rule::{Checked, Rule};
use crate::id::{NodeId, RegionId};
use crate::state::entry::{VALUE_BYTES_MAX, Value};
use crate::time::Wall;

/// Most rules of all gateways together.
const RULES_MAX: usize = 256;
/// Most messages that other regions are asked to send at a time. Together they are shorter than a value may be.
pub const ABROAD_MAX: usize = 32;
/// Most characters that are kept of the reason why a message could not be sent.
pub(crate) const FAILED_CHARS_MAX: usize = 300;
/// The same in each alarm of a document.
const FAILED_CHARS_SHOWN: usize = 100;

/// What a gateway reports of its receivers.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
#[doc(hidden)]
pub struct ReceiverStates {
    /// Those that it has tried several times in vain, by name.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub failing: BTreeMap<String, SendFailure>,
    /// Those that get no new alarms at this time of day.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub off_hours: BTreeSet<String>,
}

/// The last attempt to reach a receiver that fails.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[doc(hidden)]
pub struct SendFailure {
    pub at: Wall,
    pub why: String,
}

/// `@alarms`: what a gateway's configuration says of alarms.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct AlarmConfig {
    /// When the gateway read it.
    pub since: Wall,
    /// Its rules.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub rules: Vec<Rule>,
    /// The names of those whom it can tell.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub sends: BTreeSet<String>,
}

/// `@told`: the messages that a gateway has sent.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Marks {
    /// Those that documents may not know yet.
    pub marks: Vec<Mark>,
}

impl Marks {
    /// As many of these, from the first on, as fit into a value.
    pub fn first(marks: &[Mark]) -> Self {
        let mut room = VALUE_BYTES_MAX - Value::of(&Self::default()).as_str().len();
        let fits = |mark: &&Mark| {
            let left = room.checked_sub(Value::of(mark).as_str().len() + 1);
            room = left.unwrap_or_default();
            left.is_some()
        };
        Self { marks: marks.iter().take_while(fits).cloned().collect() }
    }
}

/// A message that is done with: it was sent, or given up.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Mark {
    /// The region of its alarm, if that is not the one of the gateway that was to send it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionId>,
    /// The number of its alarm.
    pub number: u64,
    /// The number of the message among those of the alarm.
    pub news: u64,
    /// Who was told.
    pub to: String,
    /// When.
    pub at: Wall,
    /// Why it could not be sent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failed: Option<String>,
}

/// `@tell`: messages that a region cannot send itself, for gateways of other regions.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Letters {
    /// Those that are to be sent now.
    pub letters: Vec<Notification>,
}

/// A message that is to be sent.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Notification {
    /// The gateway that sends it.
    pub by: NodeId,
    /// The region of the alarm, if that is not the gateway's own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionId>,
    /// What people call the alarm: its number, and before it the region if there are several.
    pub id: String,
    /// Who is told.
    pub to: String,
    /// Nobody leads the region, and no document says this.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unconfirmed: bool,
    /// The alarm as it was agreed on, without those who are told.
    pub alarm: Alarm,
}

impl Notification {
    /// Says that it was sent, or why not.
    pub fn mark(&self, at: Wall, outcome: Result<(), String>) -> Mark {
        let Alarm { number, news, .. } = self.alarm;
        let (region, to) = (self.region.clone(), self.to.clone());
        let failed = outcome.err().map(|why| why.chars().take(FAILED_CHARS_MAX).collect());
        Mark { region, number: number.unwrap_or_default(), news, to, at, failed }
    }

    /// Whether this tells the same reader of the same alarm.
    pub fn is_like(&self, other: &Self) -> bool {
        let about = |letter: &Self| (letter.alarm.number, letter.region.clone(), letter.to.clone(), letter.unconfirmed);
        about(self) == about(other)
    }
}

impl Mark {
    /// Whether this was about the letter, or a later one to the same reader.
    pub fn covers(&self, letter: &Notification) -> bool {
        let is_same = Some(self.number) == letter.alarm.number && self.region == letter.region && self.to == letter.to;
        is_same && self.news >= letter.alarm.news
    }
}

impl Alarms {
    /// The rules that count: the agreed ones, and of two others with one name that of the file which was changed last.
    pub fn rules(&self) -> Vec<Checked> {
        self.counting().into_values().filter_map(|rule| rule.clone().check().ok()).collect()
    }

    fn counting(&self) -> BTreeMap<&str, &Rule> {
        let mut newest: BTreeMap<&str, (Wall, &Rule)> = BTreeMap::new();
        for (since, rule) in self.said.values().flat_map(|said| said.rules.iter().map(|rule| (said.since, rule))) {
            let held = newest.entry(&rule.name).or_insert((since, rule));
            if held.0 < since {
                *held = (since, rule);
            }
        }
        let of_files = newest.into_values().map(|(_, rule)| rule).take(RULES_MAX);
        of_files.chain(&self.agreed).map(|rule| (rule.name.as_str(), rule)).collect()
    }

    /// Names a gateway for each message that is to be sent. Only those that are `there` can send, the first of them that
    /// knows how.
    pub fn address(&mut self, there: &[NodeId]) {
        self.address_by(there, &BTreeMap::new());
    }

    /// Like [`Alarms::address`], by what gateways report of their receivers. One that fails is replaced by one that does not,
    /// or else by the one that has failed longest ago. A receiver outside its hours gets only the ends of alarms.
    pub(crate) fn address_by(&mut self, there: &[NodeId], reports: &BTreeMap<NodeId, ReceiverStates>) {
        let failure = |node: &NodeId, name: &str| reports.get(node)?.failing.get(name);
        let mut senders: BTreeMap<String, &NodeId> = BTreeMap::new();
        let mut off_hours = BTreeSet::new();
        for (node, said) in there.iter().filter_map(|node| Some((node, self.said.get(node)?))) {
            for name in &said.sends {
                if reports.get(node).is_some_and(|report| report.off_hours.contains(name)) {
                    off_hours.insert(name);
                    continue;
                }
                let best = senders.entry(name.clone()).or_insert(node);
                if failure(node, name).map(|failure| failure.at) < failure(best, name).map(|failure| failure.at) {
                    *best = node;
                }
            }
        }
        // Gateways may give one receiver different hours. One that is outside them still sends the ends of alarms.
        off_hours.retain(|name| !senders.contains_key(*name));
        for name in &off_hours {
            let has_it = |node: &&NodeId| self.said.get(*node).is_some_and(|said| said.sends.contains(*name));
            senders.extend(there.iter().find(has_it).map(|node| ((*name).clone(), node)));
        }
        // A receiver whose gateways are all away is still to be told.
        let all: BTreeSet<&String> = self.said.values().flat_map(|said| &said.sends).collect();
        let receivers = |rule: &Rule| match rule.send.is_empty() {
            true => all.iter().copied().cloned().collect(),
            false => rule.send.clone(),
        };
        let named: BTreeMap<String, Vec<String>> =
            self.counting().into_iter().map(|(name, rule)| (name.to_owned(), receivers(rule))).collect();
        for alarm in self.alarms.iter_mut().filter(|alarm| alarm.number.is_some()) {
            if alarm.state == State::Ringing && !alarm.silenced {
                for name in named.get(&alarm.rule).into_iter().flatten().filter(|name| !off_hours.contains(name)) {
                    alarm.told.entry(name.clone()).or_default();
                }
            }
            for (name, told) in alarm.told.iter_mut().filter(|(_, told)| told.news < alarm.news) {
                if alarm.state == State::Ringing && off_hours.contains(name) {
                    (told.by, told.failed) = (None, None);
                    continue;
                }
                let has_it = |by: &NodeId| self.said.get(by).is_some_and(|said| said.sends.contains(name));
                if told.by.as_ref().is_none_or(|by| !there.contains(by) || !has_it(by) || failure(by, name).is_some()) {
                    told.by = senders.get(name).copied().cloned().or(told.by.take());
                }
                let why = told.by.as_ref().and_then(|by| failure(by, name)).map(|failure| &failure.why);
                told.failed = why.map(|why| why.chars().take(FAILED_CHARS_SHOWN).collect());
            }
        }
    }

    /// A gateway says that it has sent a message.
    pub fn mark(&mut self, mark: &Mark) {
        let alarm = self.alarms.iter_mut().find(|alarm| alarm.number == Some(mark.number));
        let told = alarm.and_then(|alarm| alarm.told.get_mut(&mark.to)).filter(|told| told.news < mark.news);
        if let Some(told) = told {
            (told.news, told.at, told.failed) = (mark.news, Some(mark.at), mark.failed.clone());
        }
    }

    /// The messages that are to be sent. `before` stands before the number of an alarm where people read it.
    ///
    /// A receiver gets one message about a thing at a time: that an alarm rang before its end, and its end before the next
    /// alarm of the same rule about the same thing.
    pub fn letters<'a>(&'a self, before: &'a str) -> impl Iterator<Item = Notification> + 'a {
        let rung = self.alarms.iter().filter(|alarm| !(alarm.silenced && alarm.is_on()));
        let rung = rung.filter_map(|alarm| Some((alarm, alarm.number?)));
        let due = rung.flat_map(|(alarm, number)| {
            alarm
                .told
                .iter()
                .filter(|(_, told)| told.news < alarm.news)
                .map(move |(to, told)| (alarm, number, to, told))
        });
        // Alarms stand in the order in which they began.
        let mut busy = BTreeSet::new();
        due.filter(move |(alarm, _, to, _)| busy.insert((&alarm.rule, &alarm.about, *to))).filter_map(
            move |(alarm, number, to, told)| {
                Some(Notification {
                    by: told.by.clone()?,
                    region: None,
                    id: format!("{before}{number}"),
                    to: to.clone(),
                    unconfirmed: false,
                    alarm: next_message(alarm, told.news),
                })
            },
        )
    }

    /// Whether a document that says this lacks something for which others wait: who is to be told what, or was.
    pub fn is_news_to(&self, document: &Self) -> bool {
        let rung = |alarms: &Self| {
            let rung = alarms.alarms.iter().filter(|alarm| alarm.number.is_some());
            rung.map(|alarm| (alarm.number, alarm.news, alarm.told.clone(), alarm.seen, alarm.silenced))
                .collect::<Vec<_>>()
        };
        rung(self) != rung(document)
    }

    /// Whether something waits of which a document that says this knows nothing.
    pub fn waits_unlike(&self, document: &Self) -> bool {
        let waiting = |alarms: &Self| {
            let waiting = alarms.alarms.iter().filter(|alarm| alarm.state == State::Waiting);
            waiting.map(|alarm| (alarm.rule.clone(), alarm.about.clone(), alarm.since)).collect::<BTreeSet<_>>()
        };
        !waiting(self).is_subset(&waiting(document))
    }
}

/// An alarm as its next message has it, for a receiver that has had the message `told`.
fn next_message(alarm: &Alarm, told: u64) -> Alarm {
    let mut next = Alarm { told: BTreeMap::new(), ..alarm.clone() };
    match next.last_wrong.take() {
        Some(sight) if told + 1 < alarm.news => {
            Alarm { state: State::Ringing, sight, news: alarm.news - 1, over: None, ended: None, ..next }
        }
        _ => next,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::alarm::about::{About, Sight};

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

    fn said(since: u64, rules: Vec<Rule>, sends: &[&str]) -> AlarmConfig {
        AlarmConfig { since: at(since), rules, sends: sends.iter().map(|name| (*name).to_owned()).collect() }
    }

    fn ringing(said: [(&str, AlarmConfig); 2]) -> Alarms {
        let alarm = Alarm {
            rule: "warm".into(),
            about: About::default(),
            state: State::Ringing,
            since: at(0),
            sight: Sight::default(),
            number: Some(1),
            rang: Some(at(0)),
            over: None,
            seen: None,
            news: 1,
            news_at: Some(at(0)),
            ..Alarm::default()
        };
        let said = said.map(|(name, said)| (node(name), said)).into();
        Alarms { last: 1, alarms: vec![alarm], said, ..Alarms::default() }
    }

    #[test]
    fn of_two_rules_with_one_name_the_one_that_was_read_last_counts() {
        let alarms = ringing([("a", said(9, vec![rule(5.0, &[])], &[])), ("b", said(8, vec![rule(6.0, &[])], &[]))]);
        assert_eq!(alarms.rules().iter().map(|rule| rule.rule().above).collect::<Vec<_>>(), [Some(5.0)]);
    }

    #[test]
    fn one_gateway_sends_each_message_and_another_only_if_that_one_is_gone() {
        let both = |rule| ringing([("a", said(1, vec![rule], &["duty"])), ("b", said(1, vec![], &["boss", "duty"]))]);
        let to = |alarms: &Alarms, name: &str| {
            let own = alarms.letters("").filter(|letter| letter.by == node(name));
            own.map(|letter| letter.to).collect::<Vec<_>>()
        };
        let mut alarms = both(rule(5.0, &["duty"]));
        alarms.address(&[node("a"), node("b")]);
        assert_eq!((to(&alarms, "a"), to(&alarms, "b")), (vec!["duty".to_owned()], vec![]));
        alarms.address(&[node("b")]);
        assert_eq!((to(&alarms, "a"), to(&alarms, "b")), (vec![], vec!["duty".to_owned()]));
        let before = alarms.clone();
        let letter = alarms.letters("hamburg:").next().unwrap();
        assert_eq!(letter.id, "hamburg:1");
        let mark = letter.mark(at(3), Ok(()));
        assert!(mark.covers(&letter));
        let abroad = Notification { region: Some(RegionId::new("bremen").unwrap()), ..letter.clone() };
        assert!(!mark.covers(&abroad) && !letter.is_like(&abroad), "each region has an alarm 1");
        alarms.mark(&mark);
        assert_eq!(to(&alarms, "b"), [""; 0]);
        assert!(alarms.is_news_to(&before) && !alarms.is_news_to(&alarms.clone()));
        let mut all = both(rule(5.0, &[]));
        all.address(&[node("a"), node("b")]);
        assert_eq!((to(&all, "a"), to(&all, "b")), (vec!["duty".to_owned()], vec!["boss".to_owned()]));
    }

    #[test]
    fn the_rule_that_counts_names_the_receivers_and_an_agreed_one_wins() {
        let both = ["anna", "bert"];
        let (new, old) = (said(9, vec![rule(5.0, &["bert"])], &both), said(8, vec![rule(5.0, &["anna"])], &both));
        let to = |agreed: Vec<Rule>| {
            let mut alarms = Alarms { agreed, ..ringing([("a", new.clone()), ("b", old.clone())]) };
            alarms.address(&[node("a"), node("b")]);
            alarms.letters("").map(|letter| letter.to).collect::<Vec<_>>()
        };
        assert_eq!(to(Vec::new()), ["bert"]);
        assert_eq!(to(vec![rule(5.0, &[])]), both);
    }

    #[test]
    fn gateways_that_cannot_reach_a_receiver_take_turns() {
        let mut alarms = ringing([("a", said(1, vec![rule(5.0, &[])], &["duty"])), ("b", said(1, vec![], &["duty"]))]);
        let mut reports = BTreeMap::new();
        let mut after_failure = |name: &str, second| {
            let failing = [("duty".to_owned(), SendFailure { at: at(second), why: name.into() })].into();
            reports.insert(node(name), ReceiverStates { failing, ..ReceiverStates::default() });
            alarms.address_by(&[node("a"), node("b")], &reports);
            let told = &alarms.alarms[0].told["duty"];
            (told.by.clone().unwrap().to_string(), told.failed.clone())
        };
        assert_eq!(after_failure("a", 1), ("b".to_owned(), None));
        assert_eq!(after_failure("b", 2), ("a".to_owned(), Some("a".to_owned())));
        assert_eq!(after_failure("a", 3).0, "b");
    }

    #[test]
    fn a_receiver_gets_what_still_rings_when_its_hours_begin() {
        let mut alarms = ringing([("a", said(1, vec![rule(5.0, &[])], &["day"])), ("b", AlarmConfig::default())]);
        let off = ReceiverStates { off_hours: ["day".to_owned()].into(), ..ReceiverStates::default() };
        alarms.address_by(&[node("a")], &[(node("a"), off)].into());
        assert_eq!(alarms.letters("").count(), 0);
        alarms.address(&[node("a")]);
        assert_eq!(alarms.letters("").count(), 1);
    }

    #[test]
    fn whom_nobody_can_tell_is_still_named() {
        let mut alarms = ringing([("a", said(1, vec![rule(5.0, &["ghost"])], &[])), ("b", AlarmConfig::default())]);
        alarms.address(&[node("a"), node("b")]);
        assert_eq!(alarms.alarms[0].told["ghost"].by, None);
    }
}
