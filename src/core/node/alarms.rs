//! Alarms: every gateway says which it is configured to have; the region's leader judges them, and puts them into
//! documents; and the gateway that a committed document names tells people (W1 to W5).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::alarm::judge::{Alarms, KEPT};
use crate::alarm::post::{ABROAD_MAX, AlarmConfig, Letters, Mark, Marks, Notification};
use crate::alarm::rule::Checked;
use crate::consensus::Group;
use crate::cx::Cx;
use crate::effect::Effect;
use crate::id::{Index, NodeId};
use crate::ledger::document::Document;
use crate::ledger::rules::ALARM;
use crate::ledger::rules_report::{FLAWS_MAX, Flaws};
use crate::node::Node;
use crate::node::alone::Alone;
use crate::node::receivers::Receivers;
use crate::state::entry::{Entry, Key, Value};
use crate::system;
use crate::time::Mono;
use crate::view::Liveness;
use crate::work::{Looked, Sights, Work};

/// The leader looks at everything this often, and more rarely among more readings than these.
const LOOK_INTERVAL: Duration = Duration::from_secs(1);
const READINGS_EACH: usize = 10_000;
/// Readings between two looks that are checked one by one, at most.
const CHANGES_MAX: usize = 20_000;

/// What this node does about alarms.
#[derive(Debug, Default)]
pub(super) struct Alarming {
    /// The newest document that was committed before this start, once that is known.
    before: Option<Option<Index>>,
    /// The alarms as this node has judged them since it leads.
    judged: Option<Alarms>,
    /// When it looks at everything again; never while it does.
    pub look_due: Mono,
    /// Messages that are being sent.
    under_way: Vec<Notification>,
    /// Messages that were sent, as long as no committed document says so.
    marks: Vec<Mark>,
    /// What this node thinks of them while nobody leads.
    pub alone: Option<Alone>,
    pub receivers: Receivers,
    /// Rules that cannot do their work, while this node leads.
    pub flaws: Option<Flaws>,
    /// The readings since the last look, while this node judges by a rule without delay.
    changes: Option<Vec<(Key, Entry)>>,
    /// The readings of the last look, if such a rule watches groups.
    last_entries: Vec<(Key, Entry)>,
}

impl Alarming {
    /// Another node leads, or this one anew.
    pub fn on_leadership_changed(&mut self) {
        (self.judged, self.look_due, self.flaws) = (None, Mono::ZERO, None);
        self.stop_following();
    }

    /// Keeps no readings for the next look.
    pub fn stop_following(&mut self) {
        (self.changes, self.last_entries) = (None, Vec::new());
    }

    /// An entry has changed. A value that is back before the next look may have to ring.
    #[inline]
    pub fn on_changed(&mut self, key: &Key, entry: &Entry) {
        if let Some(changes) = self.changes.as_mut().filter(|all| all.len() < CHANGES_MAX && !key.channel.is_system()) {
            changes.push((key.clone(), entry.clone()));
        }
    }

    /// What an earlier life of this node has said of messages that it sent is back.
    pub fn recall(&mut self, entry: &Entry) {
        let earlier = entry.value.read::<Marks>().unwrap_or_default().marks;
        let is_new = |mark: &Mark| !self.marks.contains(mark);
        let earlier: Vec<Mark> = earlier.into_iter().filter(is_new).collect();
        self.marks.extend(earlier);
    }
}

impl Node {
    /// Does what is due about alarms: called every second, and when a document is committed.
    pub(super) fn mind_alarms(&mut self, cx: &mut Cx<'_>) {
        self.mind_rules(cx);
        self.say_alarms(cx);
        self.send_letters(cx);
        if self.is_leader() && self.alarming.look_due <= cx.now.mono {
            self.look_around(cx);
        }
        self.mind_alarms_alone(cx);
    }

    /// The alarms as far as this node knows them: as it judges them, or as they were agreed on last. Without a number, they
    /// may ring all the same while nobody leads the region.
    pub fn alarms(&self) -> Option<&Alarms> {
        let agreed = || self.region.group()?.committed()?.header().alarms.as_deref();
        let alone = || self.alarming.alone.as_ref()?.shown.as_ref();
        self.alarming.judged.as_ref().or_else(alone).or_else(agreed)
    }

    /// The alarm rules that count in this region: the agreed ones, and those of files.
    #[doc(hidden)]
    pub fn alarm_rules(&self) -> Vec<Checked> {
        let said = self.alarms().map(|alarms| alarms.said.clone()).unwrap_or_default();
        Alarms { said, agreed: self.ruling.alarms.clone(), ..Alarms::default() }.rules()
    }

    /// The alarms for the next document.
    pub(super) fn alarms_to_agree_on(&self) -> Option<Box<Alarms>> {
        let accepted = || self.region.group()?.accepted().header().alarms.clone();
        match &self.alarming.judged {
            Some(judged) => {
                Some(Box::new(Alarms { agreed: Vec::new(), ..judged.clone() })).filter(|it| **it != Alarms::default())
            }
            None => accepted(),
        }
    }

    /// Publishes the rules of our configuration, unless the others know them (W1).
    fn say_alarms(&mut self, cx: &mut Cx<'_>) {
        let Some(start) = self.sharing.start() else { return };
        let own = &self.params.alarms;
        let key = Key::new(self.me.node.clone(), system::channel(system::ALARMS));
        let held = self.replica().get(&key);
        let is_said = held.is_some() || self.alarms().is_some_and(|alarms| alarms.said.contains_key(&self.me.node));
        if own.rules.is_empty() && own.sends.is_empty() && !is_said {
            return;
        }
        let said = AlarmConfig { since: start.wall(), rules: own.rules.clone(), sends: own.sends.clone() };
        let value = Value::of(&said);
        if held.is_none_or(|held| held.value != value) {
            self.sharing.publish(cx, key.channel, value);
        }
    }

    /// Sends the messages that the newest committed document wants of us, and those that other regions ask us to send.
    /// While the newest document is from before our start, an earlier life may have sent them (W4).
    fn send_letters(&mut self, cx: &mut Cx<'_>) {
        let committed = self.region.group().and_then(Group::committed).map(Document::header);
        let index = committed.map(|header| header.index);
        let alarms = committed.and_then(|header| header.alarms.as_deref()).cloned().unwrap_or_default();
        let before = self.before_number();
        let (own, others): (Vec<Notification>, Vec<Notification>) =
            alarms.letters(&before).partition(|letter| letter.by == self.me.node);
        self.ask_abroad(cx, others);
        if *self.alarming.before.get_or_insert(index) >= index {
            return;
        }
        let now = cx.now.wall;
        let asked = self.replica().of_channel(system::TELL).filter_map(|(_, entry)| entry.value.read::<Letters>().ok());
        let asked = asked.flat_map(|asked| asked.letters).filter(|letter| {
            let is_abroad = letter.region.as_ref().is_some_and(|region| *region != self.params.region);
            is_abroad && letter.by == self.me.node && letter.alarm.news_at.is_some_and(|at| now < at + KEPT)
        });
        let letters: Vec<Notification> = own.into_iter().chain(asked).collect();
        self.alarming.marks.retain(|mark| {
            let alarm = alarms.alarms.iter().find(|alarm| alarm.number == Some(mark.number));
            let told = alarm.and_then(|alarm| alarm.told.get(&mark.to));
            match mark.region {
                None => told.is_some_and(|told| told.news < mark.news),
                // What its region has noted is not known here. After this time nobody asks for it any more.
                Some(_) => now < mark.at + KEPT,
            }
        });
        self.say_marks(cx);
        self.send_due(cx, letters);
    }

    /// Sends these messages, except to receivers that have just failed (W8).
    pub(super) fn send_due(&mut self, cx: &mut Cx<'_>, mut letters: Vec<Notification>) {
        letters.retain(|letter| !self.alarming.receivers.is_waiting(&letter.to, cx.now.mono));
        letters.into_iter().for_each(|letter| self.send_letter(cx, letter));
    }

    /// Says which messages were sent, for the leader to note (W4). Those that do not fit into an entry follow once documents
    /// know of the first.
    fn say_marks(&mut self, cx: &mut Cx<'_>) {
        if self.alarming.marks.is_empty() {
            return;
        }
        let marks = Marks::first(&self.alarming.marks);
        let said = self.replica().get(&Key::new(self.me.node.clone(), system::channel(system::TOLD)));
        let said = said.and_then(|said| said.value.read::<Marks>().ok()).unwrap_or_default().marks;
        if marks.marks.iter().any(|mark| !said.contains(mark)) {
            self.sharing.publish(cx, system::channel(system::TOLD), Value::of(&marks));
        }
    }

    /// Sends a message, unless that is done or under way.
    pub(super) fn send_letter(&mut self, cx: &mut Cx<'_>, letter: Notification) {
        let Alarming { marks, under_way, .. } = &mut self.alarming;
        let is_done = !letter.unconfirmed && marks.iter().any(|mark| mark.covers(&letter));
        if !is_done && !under_way.iter().any(|sent| sent.is_like(&letter)) {
            under_way.push(letter.clone());
            cx.fx.push(Effect::Tell { letter: Box::new(letter) });
        }
    }

    /// As the leader, asks gateways of other regions to send what the newest committed document wants of them. Others take
    /// back what they have asked.
    fn ask_abroad(&mut self, cx: &mut Cx<'_>, letters: Vec<Notification>) {
        let home = &self.params.region;
        let is_abroad =
            |letter: &Notification| self.sharing.info_of(&letter.by).is_some_and(|info| info.region != *home);
        let letters = letters.into_iter().filter(|letter| self.is_leader() && is_abroad(letter)).take(ABROAD_MAX);
        let letters = letters.map(|letter| Notification { region: Some(home.clone()), ..letter }).collect();
        let key = Key::new(self.me.node.clone(), system::channel(system::TELL));
        let (asked, value) = (self.replica().get(&key), Value::of(&Letters { letters }));
        let is_asked = match asked {
            Some(asked) => asked.value == value,
            None => value == Value::of(&Letters::default()),
        };
        if !is_asked {
            self.sharing.publish(cx, key.channel, value);
        }
    }

    /// What stands before the numbers of our alarms: the region, if the cluster has several.
    pub(super) fn before_number(&self) -> String {
        let regions = self.count_regions();
        if regions > 1 { format!("{}:", self.params.region) } else { String::new() }
    }

    /// A message was sent. One that was not stays due, here or on the gateway that the leader names next (W8).
    pub(super) fn on_told(&mut self, cx: &mut Cx<'_>, letter: &Notification, outcome: Result<(), String>) {
        self.alarming.under_way.retain(|sent| sent != letter);
        self.alarming.receivers.on_outcome(&letter.to, &outcome, cx.now);
        if outcome.is_err() {
            return;
        }
        if letter.unconfirmed {
            return self.on_told_alone(cx, letter, outcome);
        }
        self.alarming.marks.push(letter.mark(cx.now.wall, outcome));
        self.say_marks(cx);
    }

    /// As the leader, hands out everything that rules look at (W2).
    fn look_around(&mut self, cx: &mut Cx<'_>) {
        let Some(group) = self.region.group() else { return };
        let accepted = || group.accepted().header().alarms.as_deref().cloned().unwrap_or_default();
        let mut alarms = self.alarming.judged.take().unwrap_or_else(accepted);
        self.gather_said(&mut alarms);
        let rules: Arc<[Checked]> = alarms.rules().into();
        let is_idle = rules.is_empty() && alarms.alarms.is_empty();
        self.alarming.judged = Some(alarms);
        if is_idle {
            self.alarming.flaws = None;
            self.alarming.stop_following();
            self.alarming.look_due = cx.now.mono + LOOK_INTERVAL;
            return;
        }
        self.look(cx, rules);
    }

    /// Hands out everything that these rules look at.
    pub(super) fn look(&mut self, cx: &mut Cx<'_>, rules: Arc<[Checked]>) {
        let needs_readings = rules.iter().any(|rule| !rule.watches_gateways());
        let abroad = self.sharing.members_abroad();
        let held = self.replica().iter().filter(|(key, _)| needs_readings && !key.channel.is_system());
        let held = held.filter(|(key, _)| !abroad.contains(key.origin));
        let members = self.sharing.members_at_home();
        let is_lost = |node: &NodeId| self.sharing.life_of(node) == Some(Liveness::Dead);
        let gateways = members.map(|(node, info)| (node.clone(), !info.left && is_lost(node)));
        let gateways: BTreeMap<_, _> = gateways.collect();
        let entries: Vec<_> = held.map(|(key, entry)| (key.to_key(), entry.clone())).collect();
        let regions = self.regions_lost();
        let is_here = |name: &str| gateways.keys().any(|node| node.as_str() == name);
        let placed = |rule: &Checked| match regions.len() > 1 && !self.is_for_this_region(rule) {
            true => rule.clone().among_regions(is_here),
            false => rule.clone(),
        };
        let rules: Arc<[Checked]> = rules.iter().map(placed).collect();
        let mut changes = self.alarming.changes.take().unwrap_or_default();
        changes.retain(|(key, _)| !abroad.contains(&key.origin));
        self.alarming.changes = rules.iter().any(Checked::is_instant).then(Vec::new);
        let keeps_entries = rules.iter().any(|rule| rule.is_instant() && rule.watches_groups());
        let kept = if keeps_entries { entries.clone() } else { Vec::new() };
        let sights = Sights {
            at: cx.now.wall,
            region: self.params.region.clone(),
            fusion: (**self.fusion_rules()).clone(),
            before: std::mem::replace(&mut self.alarming.last_entries, kept),
            changes,
            entries,
            gateways,
            regions,
            rules,
        };
        self.alarming.look_due = Mono::NEVER;
        cx.fx.push(Effect::Compute { work: Work::Look(Box::new(sights)) });
    }

    /// Whether a rule is an agreed one that names this region.
    fn is_for_this_region(&self, rule: &Checked) -> bool {
        let mut alarms = self.ruling.set.tables.iter().filter(|table| table.kind == ALARM);
        alarms.any(|table| table.regions.contains(&self.params.region) && table.name() == rule.rule().name)
    }

    /// Somebody has seen an alarm. Returns false if none rings with this number.
    pub(super) fn see_alarm(&mut self, cx: &mut Cx<'_>, number: u64) -> bool {
        let Some(group) = self.region.group_mut() else { return false };
        let accepted = || group.accepted().header().alarms.as_deref().cloned().unwrap_or_default();
        let is_seen = self.alarming.judged.get_or_insert_with(accepted).see(number, cx.now.wall);
        if is_seen {
            group.hasten(cx);
        }
        is_seen
    }

    /// Takes over what gateways say of their alarms. What a dead one has said stays until it is forgotten (W1).
    pub(super) fn gather_said(&self, alarms: &mut Alarms) {
        for (node, entry) in self.replica().of_channel(system::ALARMS) {
            if let Ok(mut said) = entry.value.read::<AlarmConfig>() {
                // A restart with the same rules is no change, and wins over none.
                if let Some(held) = alarms.said.get(node).filter(|held| held.rules == said.rules) {
                    said.since = held.since;
                }
                alarms.said.insert(node.clone(), said);
            }
        }
        alarms.agreed.clone_from(&self.ruling.alarms);
        alarms.said.retain(|node, said| {
            let is_forgotten = || self.replica().of_channel(system::forget_channel(node).as_str()).next().is_some();
            let is_there = self.replica().get(&Key::new(node.clone(), system::channel(system::ALARMS))).is_some();
            !(said.rules.is_empty() && said.sends.is_empty()) && (is_there || !is_forgotten())
        });
    }

    /// Judges what was found, and lets the others agree on it: at once if somebody is to be told, soon if something
    /// waits (W3).
    pub(super) fn on_looked(&mut self, cx: &mut Cx<'_>, looked: Looked) {
        let readings = self.replica().len();
        self.alarming.look_due = cx.now.mono + LOOK_INTERVAL * (1 + readings / READINGS_EACH) as u32;
        if !self.region.is_leader() {
            return self.on_looked_alone(cx, looked);
        }
        let Some(mut alarms) = self.alarming.judged.take() else { return };
        self.note_told(&mut alarms, u64::MAX);
        let mut there = self.near(cx);
        let is_there = |node: &NodeId| matches!(self.sharing.life_of(node), Some(Liveness::Alive | Liveness::Suspect));
        there.extend(self.sharing.members_abroad().into_iter().filter(is_there));
        self.alarming.flaws = Some(self.flaws(&alarms, &looked, &there));
        self.judge(&mut alarms, looked, &there);
        let alarms = self.alarming.judged.insert(alarms);
        let Some(group) = self.region.group_mut() else { return };
        let accepted = group.accepted().header().alarms.as_deref().cloned().unwrap_or_default();
        if alarms.is_news_to(&accepted) {
            group.hasten(cx);
            self.hasten_uplink();
        } else if alarms.waits_unlike(&accepted) {
            group.quicken(self.params.consensus.checkpoint_interval_min());
        }
    }

    /// Takes the alarms one step further, and names senders among the gateways that are `there`.
    pub(super) fn judge(&self, alarms: &mut Alarms, looked: Looked, there: &[NodeId]) {
        let Looked { rules, at, mut found, excursions } = looked;
        alarms.add_excursions(&rules, &mut found, excursions);
        alarms.judge(&rules, found, at);
        alarms.silence(&self.ruling.set.silences, &self.params.region, at);
        let states = if alarms.alarms.is_empty() { BTreeMap::new() } else { self.receiver_states() };
        alarms.address_by(there, &states);
    }

    /// The rules that match nothing, and those whose receivers no gateway has that is `there`.
    fn flaws(&self, alarms: &Alarms, looked: &Looked, there: &[NodeId]) -> Flaws {
        let matched: BTreeSet<usize> = looked.found.keys().map(|(at, _)| *at).collect();
        let reached: BTreeSet<&String> =
            there.iter().filter_map(|node| alarms.said.get(node)).flat_map(|said| &said.sends).collect();
        let mut flaws = Flaws::default();
        for (_, rule) in looked.rules.iter().enumerate().filter(|(at, _)| !matched.contains(at)).take(FLAWS_MAX) {
            let list = if self.is_for_this_region(rule) { &mut flaws.unmatched_here } else { &mut flaws.unmatched };
            list.insert(rule.rule().name.clone());
        }
        let unreachable = looked.rules.iter().map(Checked::rule).filter_map(|rule| {
            let missing = rule.send.iter().find(|name| !reached.contains(name)).cloned();
            Some((rule.name.clone(), missing.or_else(|| reached.is_empty().then(String::new))?))
        });
        flaws.unreachable = unreachable.take(FLAWS_MAX).collect();
        flaws
    }

    /// Notes the messages that gateways say they have sent, of alarms up to this number.
    pub(super) fn note_told(&self, alarms: &mut Alarms, last: u64) {
        let abroad = self.sharing.members_abroad();
        for (node, entry) in self.replica().of_channel(system::TOLD) {
            // Each region has numbers of its own.
            let is_ours = |mark: &Mark| match &mark.region {
                Some(region) => *region == self.params.region,
                None => !abroad.contains(node),
            };
            let marks = entry.value.read::<Marks>().unwrap_or_default().marks;
            marks.iter().filter(|mark| is_ours(mark) && mark.number <= last).for_each(|mark| alarms.mark(mark));
        }
    }

    /// The gateways of our region that live, in the order of their names.
    pub(super) fn near(&self, cx: &Cx<'_>) -> Vec<NodeId> {
        let members = self.sharing.members_of_region(cx.now.mono).into_iter().filter(|member| member.alive);
        members.map(|member| member.voter.node).collect()
    }
}
