//! Evaluates the rules every second: as the leader for the next document (W2, W3), or unconfirmed while nobody leads (W7).
//!
//! Both go on from the alarms of the newest document, and take the same steps.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::alarm::carried;
use crate::alarm::episode::Episode;
use crate::alarm::incident::Incident;
use crate::alarm::judge::{Alarm, Alarms, Delivery, Ending, State};
use crate::alarm::look::Verdict;
use crate::alarm::post::{Mark, Marks};
use crate::alarm::rule::{Checked, When};
use crate::alerting::branch::HANDOVER;
use crate::alerting::intake::Intake;
use crate::alerting::presence::Presence;
use crate::alerting::replay::Recent;
use crate::alerting::shared_backlog::SharedBacklog;
use crate::alerting::{Fact, Inputs, Leadership, acknowledgements};
use crate::cx::Cx;
use crate::effect::Effect;
use crate::id::NodeId;
use crate::ledger::rules_report::{RuleWarnings, RulesReport, WARNINGS_MAX};
use crate::state::entry::{Entry, Key};
use crate::system;
use crate::time::{Mono, Now, Wall};
use crate::work::{Looked, Sights, Work};

/// Base interval between evaluations. One more is added per `READINGS_PER_INTERVAL` readings.
const INTERVAL: Duration = Duration::from_secs(1);
const READINGS_PER_INTERVAL: usize = 10_000;
/// Maximum number of readings checked individually between two evaluations.
const CHANGES_MAX: usize = 20_000;
/// Unconfirmed evaluation begins after this time without a leader. An election is over sooner.
const UNCONFIRMED_AFTER: Duration = Duration::from_secs(10);
/// Delay before incidents are resumed. It gives a gateway that still has their alarms time to send the resolutions.
const RESUME_AFTER: Duration = Duration::from_secs(10);
/// Expired readings are kept until the region has had a leader for this long. By then, documents record the alarms
/// about them.
const EXPIRED_RETAINED: Duration = Duration::from_secs(60);
/// Maximum number of delivered episodes that are remembered.
const DELIVERED_MAX: usize = 256;
/// How long a rule may match nothing before that is a problem. Its sensors may be yet to come.
const UNMATCHED_GRACE: Duration = Duration::from_secs(60);

#[derive(Debug, Default)]
pub(super) struct Evaluator {
    /// The alarms as this gateway has evaluated them since it became the leader.
    leading: Option<Alarms>,
    flaws: Option<RuleWarnings>,
    /// Since when each rule on sensors or groups has matched nothing.
    unmatched_since: BTreeMap<String, Mono>,
    unconfirmed: Option<Unconfirmed>,
    leaderless_since: Option<Mono>,
    resumable_since: Option<Mono>,
    /// Since when this gateway has evaluated its table, and the episodes that it has found in the readings before.
    owns_since: Option<Mono>,
    replayed: (Vec<Episode>, Vec<Episode>),
    pub recent: Recent,
    next: Mono,
    /// Whether an evaluation is being computed, and whether the leader has changed since it began.
    is_running: bool,
    is_outdated: bool,
    presence: Presence,
    /// The readings since the last evaluation, while there is a rule without delay.
    changes: Option<Vec<(Key, Entry)>>,
    /// The readings of the last evaluation, if such a rule watches groups.
    last_entries: Vec<(Key, Entry)>,
    expired: Vec<(Key, Entry)>,
    /// Number of expired readings already evaluated, and when all are dropped.
    expired_evaluated: usize,
    expired_until: Mono,
}

/// Alarms evaluated without a leader, which no document records.
#[derive(Debug)]
pub(super) struct Unconfirmed {
    pub alarms: Alarms,
    /// The alarms for display, without uncommitted numbers. `None` once there is a leader again.
    pub shown: Option<Alarms>,
    /// Whether this gateway is the one that requests notifications of other regions.
    pub requests_remote: bool,
    /// The last alarm number in documents when unconfirmed evaluation began.
    last_agreed: u64,
    /// What this gateway has sent since the last evaluation.
    sent: Vec<Mark>,
    /// The ids of the listed episodes that have reached all their receivers, each with its gateway.
    pub delivered: BTreeSet<(u64, NodeId)>,
    shared_backlog: SharedBacklog,
    /// The receivers that its alarms cannot reach, if there are any.
    flaws: Option<RuleWarnings>,
}

impl Unconfirmed {
    /// Whether documents know an alarm by its number.
    pub(crate) fn is_agreed(&self, alarm: &Alarm) -> bool {
        alarm.number.is_some_and(|number| number <= self.last_agreed)
    }

    /// Called when there is a leader again. Keeps the alarms that a receiver was notified of but the leader does not
    /// know, until their resolution is sent.
    fn hand_over(&mut self, committed: &Alarms) {
        self.shown = None;
        self.flaws = None;
        let firing = committed.alarms.iter().filter(|alarm| alarm.state == State::Ringing);
        let firing: BTreeMap<_, _> = firing.map(|alarm| ((&alarm.rule, &alarm.about), alarm.number)).collect();
        let last_agreed = Some(self.last_agreed);
        self.alarms.alarms.retain_mut(|alarm| {
            if alarm.number.is_some() && alarm.number <= last_agreed {
                return false;
            }
            if let Some(number) = firing.get(&(&alarm.rule, &alarm.about)) {
                // The leader continues an alarm that was resolved here, and assumes that its receivers were notified.
                let is_sent = alarm.number.is_some() && alarm.told.values().all(|delivery| delivery.news > 0);
                // It learns of a sensor's next excursion from that sensor's gateway.
                let is_listed = alarm.about.sensor.is_some() && alarm.sight.is_beyond_limit();
                return *number <= last_agreed && alarm.is_on() && !is_sent && !is_listed;
            }
            alarm.told.retain(|_, delivery| delivery.news > 0);
            !alarm.told.is_empty()
        });
    }

    /// Finds the undelivered notifications that this gateway sends or requests. It has no receipts for the others.
    fn note_undelivered(&mut self, inputs: &Inputs<'_>, now: Wall) {
        let is_ours = |delivery: &Delivery| match &delivery.by {
            Some(by) if !inputs.cluster.is_remote(by) => by == inputs.me(),
            _ => self.requests_remote,
        };
        let mut deliveries = self.alarms.undelivered(now);
        deliveries.retain(|receiver, _| self.alarms.alarms.iter().filter_map(|it| it.told.get(*receiver)).any(is_ours));
        let undelivered = listed(deliveries);
        let reaches_others = !self.alarms.has_unheard(now);
        self.flaws =
            (!undelivered.is_empty()).then(|| RuleWarnings { undelivered, reaches_others, ..RuleWarnings::default() });
    }

    fn note_delivered(&mut self) {
        let delivered = self.alarms.alarms.iter().filter(|alarm| alarm.is_delivered());
        self.delivered.extend(delivered.filter_map(|it| Some((it.episode?, it.about.sensor_key()?.origin))));
        while self.delivered.len() > DELIVERED_MAX {
            self.delivered.pop_first();
        }
    }

    /// A minority may lack the sensors that triggered an agreed alarm, so a partial group does not resolve it.
    fn distrust_partial(&self, evaluation: &mut Looked) {
        let agreed = self.alarms.alarms.iter().filter(|alarm| alarm.is_on() && self.is_agreed(alarm));
        let agreed: BTreeSet<_> = agreed.map(|alarm| (&alarm.rule, &alarm.about)).collect();
        for ((at, about), finding) in &mut evaluation.found {
            if finding.is_partial
                && finding.verdict == Verdict::Right
                && agreed.contains(&(&evaluation.rules[*at].rule().name, about))
            {
                finding.verdict = Verdict::Unknown;
            }
        }
    }
}

impl Evaluator {
    pub(super) fn leading(&self) -> Option<&Alarms> {
        self.leading.as_ref()
    }

    /// The leader's alarms, which begin as those of the newest accepted document (W3).
    pub(crate) fn leading_mut(&mut self, inputs: &Inputs<'_>) -> &mut Alarms {
        self.leading.get_or_insert_with(|| inputs.accepted.clone())
    }

    pub(super) fn unconfirmed(&self) -> Option<&Unconfirmed> {
        self.unconfirmed.as_ref()
    }

    pub(super) fn warnings(&self) -> Option<&RuleWarnings> {
        self.flaws.as_ref().or_else(|| self.unconfirmed.as_ref()?.flaws.as_ref())
    }

    pub(crate) fn on_leadership_changed(&mut self) {
        self.leading = None;
        self.flaws = None;
        self.unmatched_since.clear();
        self.next = Mono::ZERO;
        self.resumable_since = None;
        self.owns_since = None;
        self.is_outdated = true;
        self.pause();
    }

    fn pause(&mut self) {
        self.changes = None;
        self.last_entries = Vec::new();
        self.expired_evaluated = 0;
        self.presence = Presence::default();
    }

    /// A value that recovers before the next evaluation may still have to fire an alarm.
    #[inline]
    pub(super) fn on_reading(&mut self, now: Mono, key: &Key, entry: &Entry) {
        self.recent.on_reading(now, key, entry);
        if let Some(changes) = self.changes.as_mut().filter(|changes| changes.len() < CHANGES_MAX) {
            changes.push((key.clone(), entry.clone()));
        }
    }

    pub(crate) fn on_expired(&mut self, now: Mono, entries: Vec<(Key, Entry)>) {
        if !entries.is_empty() {
            self.expired.drain(..self.expired.len().saturating_sub(CHANGES_MAX));
            self.expired.extend(entries);
            self.expired_evaluated = 0;
            self.expired_until = now + EXPIRED_RETAINED;
        }
    }

    pub(crate) fn on_sent_unconfirmed(&mut self, mark: Mark) {
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.sent.push(mark);
        }
    }

    pub(super) fn tick(&mut self, cx: &mut Cx<'_>, inputs: &Inputs<'_>, facts: &mut Vec<Fact>) {
        self.follow_leadership(cx.now.mono, inputs, facts);
        if self.is_running || cx.now.mono < self.next {
            return;
        }
        let Some(alarms) = self.leading.as_mut().or(self.unconfirmed.as_mut().map(|it| &mut it.alarms)) else {
            self.recent.expire(cx.now.mono);
            return self.pause();
        };
        if self.owns_since.is_none() {
            self.owns_since = Some(cx.now.mono);
            self.replayed = self.recent.replay(cx.now, inputs, alarms);
        }
        self.recent.expire(cx.now.mono);
        inputs.update_configs(alarms);
        take_over_carried(inputs, alarms, cx.now.wall);
        resume_incidents(alarms, inputs, &self.presence, cx.now, self.resumable_since.get_or_insert(cx.now.mono));
        let rules = rules_here(inputs, alarms);
        self.presence.survey(cx.now, inputs, &rules, alarms, facts);
        if rules.is_empty() && alarms.alarms.is_empty() {
            alarms.units.clear();
            self.flaws = None;
            self.next = cx.now.mono + INTERVAL;
            return self.pause();
        }
        self.start(cx, inputs, rules);
    }

    fn follow_leadership(&mut self, now: Mono, inputs: &Inputs<'_>, facts: &mut Vec<Fact>) {
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.alarms.mark_all(&std::mem::take(&mut unconfirmed.sent));
        }
        if inputs.leadership == Leadership::None {
            self.expired_until = now + EXPIRED_RETAINED;
            // A replacement that is alone in its region has no document of it, but has the rules from the top.
            let knows_rules = inputs.index.is_some() || !inputs.agreed_rules.is_empty();
            if *self.leaderless_since.get_or_insert(now) + UNCONFIRMED_AFTER <= now && knows_rules {
                facts.push(Fact::ShareCheckpoint);
                self.go_on_without_leader(inputs);
            }
            return;
        }
        self.leaderless_since = None;
        if inputs.leadership == Leadership::Own {
            self.leading_mut(inputs);
        }
        if let Some(unconfirmed) = &mut self.unconfirmed {
            unconfirmed.hand_over(inputs.committed);
        }
        self.unconfirmed.take_if(|unconfirmed| unconfirmed.alarms.alarms.is_empty());
        if self.expired_until <= now {
            self.expired = Vec::new();
            self.expired_evaluated = 0;
        }
    }

    /// Starts or continues evaluation without a leader. Each gateway evaluates the rules, and the first live one also
    /// notifies receivers in other regions.
    fn go_on_without_leader(&mut self, inputs: &Inputs<'_>) {
        let requests_remote =
            inputs.has_other_regions && inputs.local_members().find(|node| inputs.is_alive(node)) == Some(inputs.me());
        if let Some(unconfirmed) = self.unconfirmed.as_mut().filter(|it| it.shown.is_some()) {
            unconfirmed.requests_remote = requests_remote;
        } else {
            let alarms = inputs.committed.clone();
            let visible = Some(alarms.clone());
            self.unconfirmed = Some(Unconfirmed {
                last_agreed: alarms.last,
                alarms,
                shown: visible,
                requests_remote,
                sent: Vec::new(),
                delivered: BTreeSet::new(),
                shared_backlog: SharedBacklog::new(inputs.committed),
                flaws: None,
            });
            self.owns_since = None;
            self.is_outdated = true;
        }
    }

    /// Starts an evaluation with a snapshot of the rules' inputs.
    fn start(&mut self, cx: &mut Cx<'_>, inputs: &Inputs<'_>, rules: Vec<Checked>) {
        let is_local = |(key, _): &(Key, Entry)| !inputs.cluster.is_remote(&key.origin);
        let mut entries = Vec::new();
        if rules.iter().any(|rule| !rule.watches_gateways()) {
            let local = inputs
                .replica
                .iter()
                .filter(|(key, _)| !key.channel.is_system() && !inputs.cluster.is_remote(key.origin));
            entries.extend(local.map(|(key, entry)| (key.to_key(), entry.clone())));
        }
        let changes = std::mem::replace(&mut self.changes, rules.iter().any(Checked::is_instant).then(Vec::new));
        let needs_entries = rules.iter().any(|rule| rule.is_instant() && rule.watches_groups());
        let before =
            std::mem::replace(&mut self.last_entries, if needs_entries { entries.clone() } else { Vec::new() });
        let evaluated = std::mem::replace(&mut self.expired_evaluated, self.expired.len());
        let observations = Sights {
            at: cx.now.wall,
            region: inputs.params.region.clone(),
            fusion: (**inputs.fusion).clone(),
            changes: changes.into_iter().flatten().filter(is_local).collect(),
            expired: self.expired[evaluated..].iter().filter(|expired| is_local(expired)).cloned().collect(),
            gateways: self.presence.lost_gateways(),
            regions: self.presence.lost_regions(),
            rules: rules.into(),
            before,
            entries,
        };
        self.is_running = true;
        self.is_outdated = false;
        cx.fx.push(Effect::Compute { work: Work::Look(Box::new(observations)) });
    }

    /// Advances the alarms by one step. The leader requests a document, immediately if a notification is due (W3).
    pub(crate) fn on_evaluated(
        &mut self,
        now: Now,
        inputs: &Inputs<'_>,
        mut evaluation: Looked,
        facts: &mut Vec<Fact>,
    ) {
        self.is_running = false;
        if self.is_outdated {
            return;
        }
        // Ticks are one interval apart: leave slack, so that the next tick does not just miss the deadline.
        self.next = now.mono + (INTERVAL / 2 + INTERVAL * (inputs.replica.len() / READINGS_PER_INTERVAL) as u32);
        self.presence.apply(inputs, &evaluation.rules, &mut evaluation.found);
        let intake = Intake::new(inputs, &mut evaluation);
        if let Some(unconfirmed) = &mut self.unconfirmed {
            let mut replayed = Default::default();
            if unconfirmed.shown.is_some() {
                replayed = std::mem::take(&mut self.replayed);
                // The branch passes on what these readings show.
                self.recent.clear();
            }
            unconfirmed.shared_backlog.repeat_newer_alarms(&mut unconfirmed.alarms, now);
            step_unconfirmed(unconfirmed, inputs, &self.presence, &intake, replayed, evaluation.clone());
        }
        let Some(alarms) = &mut self.leading else { return };
        let mut warnings = warnings(inputs, alarms, &evaluation);
        let rules = evaluation.rules.clone();
        warnings.overdue = overdue(&mut self.unmatched_since, &warnings, &rules, now.mono);
        alarms.mark_all(&receipts(inputs).marks);
        intake.prepare(alarms, &mut evaluation, self.owns_since.is_some_and(|since| now.mono < since + HANDOVER));
        step(alarms, inputs, &self.presence, evaluation);
        intake.adopt(alarms, &rules, std::mem::take(&mut self.replayed), now.wall);
        route(alarms, inputs, &self.presence, now.wall);
        warnings.undelivered = listed(alarms.undelivered(now.wall));
        warnings.reaches_others = !warnings.undelivered.is_empty() && !alarms.has_unheard(now.wall);
        self.flaws = Some(warnings);
        if alarms.is_news_to(inputs.accepted) {
            facts.push(Fact::CheckpointNow);
        } else if alarms.waits_unlike(inputs.accepted) || alarms.remembers_more_than(inputs.accepted) {
            facts.push(Fact::CheckpointSoon);
        }
    }
}

/// As the leader, imports the alarms that gateways carried over from before a restore.
fn take_over_carried(inputs: &Inputs<'_>, alarms: &mut Alarms, now: Wall) {
    /// A region that has just joined has its rules after this time.
    const RULES_WITHIN: Duration = Duration::from_secs(60);
    if inputs.leadership != Leadership::Own {
        return;
    }
    for (node, _) in inputs.replica.of_channel(&carried::channel(0)) {
        if !inputs.cluster.is_remote(node) {
            let entries = (0..).map_while(|index| inputs.entry(node, &carried::channel(index))?.value.read().ok());
            alarms.take_over(entries, now < inputs.started + RULES_WITHIN, now);
        }
    }
}

/// Resumes the incidents of this region that live senders list (W13).
fn resume_incidents(
    alarms: &mut Alarms,
    inputs: &Inputs<'_>,
    presence: &Presence,
    now: Now,
    resumable_since: &mut Mono,
) {
    let mut requests = Vec::new();
    for sender in senders(inputs, alarms) {
        let report: RulesReport = inputs.replica.system(&sender).unwrap_or_default();
        let is_new =
            |it: &Incident| it.region == inputs.params.region && it.request.as_ref() > alarms.resumed.get(&sender);
        requests.extend(report.incidents.into_iter().filter(is_new).map(|incident| (sender.clone(), incident)));
    }
    let mut waiting = alarms.alarms.iter().filter(|alarm| alarm.state == State::Waiting);
    let may_fire_again = waiting.any(|alarm| requests.iter().any(|(_, incident)| incident.is_about(alarm)));
    // The first document of an epoch has no rules, without which an alarm would end at once.
    let lacks_rules = inputs.index.is_none_or(|index| index.epoch() > 0 && index == index.epoch_start());
    if may_fire_again || lacks_rules || matches!(inputs.leadership, Leadership::Other(_)) {
        *resumable_since = now.mono;
    }
    if *resumable_since + RESUME_AFTER <= now.mono && !requests.is_empty() {
        for (sender, incident) in requests {
            alarms.resume(sender, incident, now.wall);
        }
        // Route now: the rule's other receivers may never have been notified of a resumed alarm, and the next
        // evaluation may end it.
        route(alarms, inputs, presence, now.wall);
    }
}

/// The rules as this gateway applies them.
fn rules_here(inputs: &Inputs<'_>, alarms: &Alarms) -> Vec<Checked> {
    let is_here = |name: &str| inputs.local_members().any(|node| node.as_str() == name);
    let adapted = |rule: Checked| {
        if inputs.has_other_regions && !inputs.is_for_this_region(&rule) { rule.among_regions(is_here) } else { rule }
    };
    alarms.rules().into_iter().map(adapted).collect()
}

fn step_unconfirmed(
    unconfirmed: &mut Unconfirmed,
    inputs: &Inputs<'_>,
    presence: &Presence,
    intake: &Intake<'_>,
    replayed: (Vec<Episode>, Vec<Episode>),
    mut evaluation: Looked,
) {
    unconfirmed.distrust_partial(&mut evaluation);
    if unconfirmed.shown.is_none() {
        // Only the leader opens new alarms.
        let active = unconfirmed.alarms.active();
        evaluation.found.retain(|(at, about), _| active.contains(&(evaluation.rules[*at].rule().name.as_str(), about)));
        evaluation.rules = evaluation.rules.iter().map(|rule| rule.clone().among_regions(|_| false)).collect();
        evaluation.excursions.clear();
    }
    let Marks { mut marks, unconfirmed: remote } = receipts(inputs);
    marks.retain(|mark| mark.number <= unconfirmed.last_agreed);
    marks.extend(remote);
    marks.append(&mut unconfirmed.sent);
    unconfirmed.alarms.mark_all(&marks);
    unconfirmed.note_delivered();
    intake.prepare(&mut unconfirmed.alarms, &mut evaluation, false);
    let now = evaluation.at;
    let rules = evaluation.rules.clone();
    step(&mut unconfirmed.alarms, inputs, presence, evaluation);
    if unconfirmed.shown.is_some() {
        intake.adopt(&mut unconfirmed.alarms, &rules, replayed, now);
    }
    route(&mut unconfirmed.alarms, inputs, presence, now);
    if unconfirmed.shown.is_none() {
        // No other gateway knows these alarms, so none can take over.
        for alarm in &mut unconfirmed.alarms.alarms {
            alarm.told.retain(|name, delivery| {
                if inputs.params.alarms.sends.contains(name) {
                    delivery.by = Some(inputs.me().clone());
                    return true;
                }
                unconfirmed.requests_remote && delivery.by.as_ref().is_some_and(|by| inputs.cluster.is_remote(by))
            });
        }
        return unconfirmed.hand_over(inputs.committed);
    }
    let mut visible = unconfirmed.alarms.clone();
    for alarm in visible.alarms.iter_mut().filter(|alarm| !unconfirmed.is_agreed(alarm)) {
        alarm.number = None;
    }
    unconfirmed.shown = Some(visible);
    unconfirmed.note_undelivered(inputs, now);
}

/// The undelivered receivers, each with a rule, that fit into a report.
fn listed(undelivered: BTreeMap<&String, &String>) -> BTreeMap<String, String> {
    undelivered.into_iter().take(WARNINGS_MAX).map(|(receiver, rule)| (receiver.clone(), rule.clone())).collect()
}

fn step(alarms: &mut Alarms, inputs: &Inputs<'_>, presence: &Presence, evaluation: Looked) {
    let Looked { rules, at, mut found, excursions } = evaluation;
    acknowledgements::apply(inputs, alarms, at);
    let region = &inputs.params.region;
    let fixed = rules.iter().filter(|rule| !rule.units.is_empty() && rule.rule().unit.is_none());
    alarms.units = fixed.map(|rule| (rule.rule().name.clone(), rule.units.clone())).collect();
    alarms.add_excursions(&rules, &mut found, excursions);
    let by_name: BTreeMap<&str, &Checked> = rules.iter().map(|rule| (rule.rule().name.as_str(), rule)).collect();
    alarms.end_where(at, |alarm| {
        let rule = by_name.get(alarm.rule.as_str())?;
        if presence.is_closed(&alarm.about) {
            return Some(Ending::Gone);
        }
        if rule.one().as_ref() == Some(&alarm.about)
            || rule.rule().region.is_some() && rule.rule().region == alarm.about.other_region
        {
            // A subject that a rule names explicitly stays missing until the rule changes.
            return None;
        }
        if !rule.matches(region, &alarm.about) {
            return Some(Ending::RuleRemoved);
        }
        (presence.is_removed(inputs, &alarm.about) || is_sensor_removed(inputs, alarm)).then_some(Ending::Gone)
    });
    alarms.judge(&rules, found, at);
}

/// Whether the alarm is about a sensor that an operator has had forgotten, or whose gateway has left the region.
fn is_sensor_removed(inputs: &Inputs<'_>, alarm: &Alarm) -> bool {
    let Some(key) = alarm.about.sensor_key() else { return false };
    let is_forgotten = || inputs.replica.of_channel(system::forget_key_channel(&key).as_str()).next().is_some();
    inputs.cluster.is_remote(&key.origin)
        || (inputs.replica.get(&key).is_none() && (is_forgotten() || inputs.is_removed(&key.origin)))
}

fn route(alarms: &mut Alarms, inputs: &Inputs<'_>, presence: &Presence, now: Wall) {
    if alarms.alarms.is_empty() {
        return;
    }
    // An alarm that has just fired may have been acknowledged in another table.
    acknowledgements::apply(inputs, alarms, now);
    let region = &inputs.params.region;
    alarms.silence(&inputs.rule_set.silences, region, now);
    if inputs.roster.is_region_closed(region) {
        alarms.alarms.iter_mut().filter(|alarm| alarm.is_on()).for_each(|alarm| alarm.silenced = true);
    }
    let senders = senders(inputs, alarms);
    let reports = senders.iter().filter_map(|node| Some((node.clone(), inputs.replica.system(node)?)));
    alarms.route_where(&senders, &reports.collect(), |alarm, to| presence.is_due(inputs, alarm, to), now);
}

/// The live gateways that have receivers, those of this region first.
fn senders(inputs: &Inputs<'_>, alarms: &Alarms) -> Vec<NodeId> {
    let living = alarms.said.iter().filter(|(node, config)| !config.sends.is_empty() && inputs.is_alive(node));
    let mut senders: Vec<NodeId> = living.map(|(node, _)| node.clone()).collect();
    senders.sort_by_key(|node| inputs.cluster.is_remote(node));
    senders
}

/// The receipts that gateways have published for this region. Each region has numbers of its own.
fn receipts(inputs: &Inputs<'_>) -> Marks {
    let mut all = Marks::default();
    for (node, marks) in inputs.replica.system_values::<Marks>() {
        let is_ours = |mark: &Mark| match &mark.region {
            Some(region) => *region == inputs.params.region,
            None => !inputs.cluster.is_remote(node),
        };
        all.marks.extend(marks.marks.into_iter().filter(is_ours));
        all.unconfirmed.extend(marks.unconfirmed.into_iter().filter(is_ours));
    }
    all
}

/// Updates since when rules have matched nothing, and returns those whose grace time is over.
fn overdue(
    since: &mut BTreeMap<String, Mono>,
    warnings: &RuleWarnings,
    rules: &[Checked],
    now: Mono,
) -> BTreeSet<String> {
    let names = rules.iter().filter(|rule| !rule.watches_gateways()).map(|rule| &rule.rule().name);
    let unmatched = names.filter(|name| warnings.unmatched.contains(*name) || warnings.unmatched_here.contains(*name));
    *since = unmatched.map(|name| (name.clone(), since.get(name).copied().unwrap_or(now))).collect();
    since.iter().filter(|(_, since)| now.since(**since) >= UNMATCHED_GRACE).map(|(name, _)| name.clone()).collect()
}

/// The rules that match nothing, and those with a receiver that no live gateway has.
fn warnings(inputs: &Inputs<'_>, alarms: &Alarms, evaluation: &Looked) -> RuleWarnings {
    let matched: BTreeSet<usize> = evaluation.found.keys().map(|(at, _)| *at).collect();
    let reached: BTreeSet<&String> = senders(inputs, alarms).iter().flat_map(|node| &alarms.said[node].sends).collect();
    let mut warnings = RuleWarnings::default();
    for (_, rule) in evaluation.rules.iter().enumerate().filter(|(at, _)| !matched.contains(at)).take(WARNINGS_MAX) {
        let list = if inputs.is_for_this_region(rule) { &mut warnings.unmatched_here } else { &mut warnings.unmatched };
        list.insert(rule.rule().name.clone());
    }
    let unreachable = evaluation.rules.iter().map(Checked::rule).filter_map(|rule| {
        let missing = rule.send.iter().chain(&rule.escalate).find(|name| !reached.contains(name)).cloned();
        Some((rule.name.clone(), missing.or_else(|| reached.is_empty().then(String::new))?))
    });
    warnings.unreachable = unreachable.take(WARNINGS_MAX).collect();
    warnings.reports_lost = evaluation.rules.iter().any(|rule| rule.rule().when == Some(When::Lost));
    warnings
}
