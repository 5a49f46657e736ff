//! Evaluates the rules every second: as the leader for the next document (W2, W3), or unconfirmed while nobody leads (W7).
//!
//! Both evaluations continue from the alarms of the newest document, and take the same steps.
//!
//! # Rules
//!
//! - **W2** The region's leader evaluates the rules every second. An unknown value is an alarm condition. Only a
//!   reading at least as new as an alarm's readings resolves it, except under W11.
//! - **W3** Each document records all alarms, and a new leader continues from it. So no delay restarts, and no number
//!   is reused. A notification makes the next document due at once.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::alerting::branch::{Branch, UNCONFIRMED_AFTER, has_evidence};
use crate::alerting::finder::Finder;
use crate::alerting::incidents::Incidents;
use crate::alerting::intake::Intake;
use crate::alerting::other_readers::SupersededQueues;
use crate::alerting::presence::Presence;
use crate::alerting::replay::RecentReadings;
use crate::alerting::stops::StopRecorder;
use crate::alerting::{Fact, Inputs, Leadership};
use crate::data::alarm::cache::Cache;
use crate::data::alarm::carried;
use crate::data::alarm::losses::Losses;
use crate::data::alarm::receipt::{Receipt, Receipts};
use crate::data::alarm::rule::{CheckedRule, When, position_of};
use crate::data::alarm::selection::AlarmedSubjects;
use crate::data::alarm::state::{Alarm, Alarms, Ending, flapping};
use crate::data::ledger::rules_report::{RuleWarnings, WARNINGS_MAX};
use crate::data::state::entry::{Entry, Key};
use crate::data::system;
use crate::interface::cx::Cx;
use crate::interface::effect::Effect;
use crate::interface::work::{EvaluationInput, EvaluationOutput, Work};
use sensorctl_values::time::{Mono, Now, Wall};
use sensorctl_values::vec_map::VecSet;

/// Base interval between evaluations. One more is added per `READINGS_PER_INTERVAL` readings.
const INTERVAL: Duration = Duration::from_secs(1);
const READINGS_PER_INTERVAL: usize = 10_000;
/// Interval between evaluations while there is nothing but the built-in rule, and no alarm.
const IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of readings checked individually between two evaluations.
const CHANGES_MAX: usize = 20_000;
/// A gateway that has just started or joined has the rules after this time.
const RULES_WITHIN: Duration = Duration::from_secs(60);
/// Expired readings are kept until the region has had a leader for this long. By then, documents record the alarms
/// about them.
const EXPIRED_RETAINED: Duration = Duration::from_secs(60);
/// How long a rule may match nothing before that is a problem. Its sensors may be yet to come.
const UNMATCHED_GRACE: Duration = Duration::from_secs(60);
/// A departed gateway is remembered for this long after its last entry has expired, and at most this many are.
const DEPARTED_MARGIN: Duration = Duration::from_secs(600);
const DEPARTED_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct Evaluator {
    /// The alarms as this gateway has evaluated them since it became the leader.
    leading: Option<Alarms>,
    warnings: Option<RuleWarnings>,
    /// Since when each rule on sensors or groups has matched nothing.
    unmatched_since: BTreeMap<String, Mono>,
    pub branch: Option<Branch>,
    leaderless_since: Option<Mono>,
    pub recent: RecentReadings,
    /// When the next evaluation is due.
    next: Mono,
    /// Until when an evaluation of nothing but the built-in rule waits.
    idle_until: Mono,
    /// Until this time, a former leader that shuts down may still publish receipts.
    pub(super) receipts_due: Mono,
    /// Whether an evaluation is being computed, and whether the leader has changed since it began.
    is_running: bool,
    is_outdated: bool,
    presence: Presence,
    pub stops: StopRecorder,
    readings: Readings,
    /// `None` while a running evaluation has the cache.
    cache: Option<Box<Cache>>,
}

/// The readings that an evaluation needs besides those of the replica.
#[derive(Debug, Default)]
struct Readings {
    /// The readings since the last evaluation, while there is a rule without delay.
    changes: Option<Vec<(Key, Entry)>>,
    expired: Vec<(Key, Entry)>,
    /// Number of expired readings already evaluated, and when all are dropped.
    expired_evaluated: usize,
    expired_until: Mono,
}

impl Evaluator {
    pub(super) fn leading(&self) -> Option<&Alarms> {
        self.leading.as_ref()
    }

    /// The leader's alarms, which begin as those of the newest accepted document (W3).
    pub(crate) fn leading_mut(&mut self, inputs: &Inputs<'_>) -> &mut Alarms {
        self.leading.get_or_insert_with(|| inputs.accepted.clone())
    }

    pub(super) fn warnings(&self) -> Option<&RuleWarnings> {
        self.warnings.as_ref().or_else(|| self.branch.as_ref()?.warnings.as_ref())
    }

    pub(crate) fn on_leadership_changed(&mut self) {
        self.leading = None;
        self.warnings = None;
        self.unmatched_since.clear();
        self.next = Mono::ZERO;
        self.idle_until = Mono::ZERO;
        self.recent.is_replayed = false;
        self.is_outdated = true;
        self.pause();
    }

    fn pause(&mut self) {
        self.readings.changes = None;
        self.cache = None;
        self.readings.expired_evaluated = 0;
        self.presence = Presence::default();
    }

    /// A value that recovers before the next evaluation may still have to fire an alarm.
    #[inline]
    pub(super) fn on_reading(&mut self, now: Mono, key: &Key, entry: &Entry) {
        self.recent.on_reading(now, key, entry);
        if let Some(changes) = self.readings.changes.as_mut().filter(|changes| changes.len() < CHANGES_MAX) {
            changes.push((key.clone(), entry.clone()));
        }
    }

    pub(crate) fn on_expired(&mut self, now: Mono, entries: Vec<(Key, Entry)>) {
        if !entries.is_empty() {
            let readings = &mut self.readings;
            readings.expired.drain(..readings.expired.len().saturating_sub(CHANGES_MAX));
            readings.expired.extend(entries);
            readings.expired_evaluated = 0;
            readings.expired_until = now + EXPIRED_RETAINED;
        }
    }

    /// Starts an evaluation if one is due, after bringing the table's rules, incidents and gateways up to date.
    pub(super) fn tick(
        &mut self,
        cx: &mut Cx<'_>,
        inputs: &Inputs<'_>,
        superseded: &SupersededQueues,
        incidents: &Incidents,
        facts: &mut Vec<Fact>,
    ) {
        self.follow_leadership(cx.now.mono, inputs, facts);
        if self.is_running || cx.now.mono < self.next.max(self.receipts_due) {
            return;
        }
        let Some(alarms) = self.leading.as_mut().or(self.branch.as_mut().map(|branch| &mut branch.alarms)) else {
            self.recent.expire(cx.now.mono);
            return self.pause();
        };

        let replay = self.recent.due_replay(cx.now, inputs, superseded, alarms);
        self.recent.expire(cx.now.mono);

        inputs.update_configs(alarms);
        let losses = if inputs.leadership == Leadership::Own {
            self.stops.lead(cx.now, inputs, &mut alarms.stops, facts)
        } else {
            self.stops.follow(cx.now, inputs, &mut alarms.stops)
        };

        let before_merge = alarms.last;
        merge(alarms, inputs, incidents, cx.now.wall);
        let rules = rules_here(inputs, alarms);
        if matches!(&rules[..], [only] if only.is_built_in()) && alarms.alarms.is_empty() {
            if cx.now.mono < self.idle_until {
                self.next = cx.now.mono + INTERVAL / 2;
                return self.recent.finish_replay();
            }
            self.idle_until = cx.now.mono + IDLE_INTERVAL;
        }
        self.presence.survey(cx.now, inputs, &rules, alarms, facts);
        if alarms.last > before_merge {
            // The rule's other receivers may lack a merged alarm, and the next evaluation may end it.
            route(alarms, inputs, &self.presence, before_merge, cx.now.wall);
        }

        if rules.is_empty() && alarms.alarms.is_empty() {
            alarms.units.clear();
            self.warnings = None;
            self.next = cx.now.mono + INTERVAL;
            self.recent.finish_replay();
            return self.pause();
        }
        note_departing(alarms, inputs, cx.now.wall);
        let alarmed = alarms.active().into_iter().collect();
        let input = self.snapshot(cx.now.wall, inputs, superseded, rules, alarmed, losses);
        self.start(cx, EvaluationInput { replay, ..input });
    }

    fn follow_leadership(&mut self, now: Mono, inputs: &Inputs<'_>, facts: &mut Vec<Fact>) {
        if let Some(branch) = &mut self.branch {
            branch.alarms.apply_receipts(&std::mem::take(&mut branch.sent));
        }

        if inputs.leadership == Leadership::None {
            self.readings.expired_until = now + EXPIRED_RETAINED;
            let leaderless_since = *self.leaderless_since.get_or_insert(now);
            // A replacement that is alone in its region has no document of it, but has the rules from the top.
            let knows_rules = inputs.index.is_some() || !inputs.agreed_rules.is_empty();
            if knows_rules && leaderless_since + UNCONFIRMED_AFTER <= now {
                facts.push(Fact::ShareCheckpoint);
                self.continue_without_leader(inputs);
            }
            return;
        }

        self.leaderless_since = None;
        if inputs.leadership == Leadership::Own {
            self.leading_mut(inputs);
        } else {
            self.recent.on_other_leader();
        }
        self.is_outdated |= self.branch.take().is_some();

        if self.readings.expired_until <= now {
            self.readings.expired = Vec::new();
            self.readings.expired_evaluated = 0;
        }
    }

    /// Starts or continues evaluation without a leader. Each gateway evaluates the rules, and the first live one also
    /// notifies receivers in other regions.
    fn continue_without_leader(&mut self, inputs: &Inputs<'_>) {
        if self.branch.is_none() {
            self.recent.is_replayed = false;
            self.is_outdated = true;
        }
        self.branch.get_or_insert_with(|| Branch::new(inputs.committed)).requests_remote =
            inputs.has_other_regions && inputs.local_members().find(|node| inputs.is_alive(node)) == Some(inputs.me());
    }

    /// Copies the rules' inputs.
    fn snapshot(
        &mut self,
        at: Wall,
        inputs: &Inputs<'_>,
        superseded: &SupersededQueues,
        rules: Vec<CheckedRule>,
        alarmed: AlarmedSubjects,
        losses: Losses,
    ) -> EvaluationInput {
        let mut entries = Vec::new();
        if rules.iter().any(|rule| !rule.watches_gateways()) {
            let local = inputs
                .replica
                .iter()
                .filter(|(key, _)| !key.channel.is_system() && !inputs.cluster.is_remote(key.origin));
            for (key, entry) in local {
                let key = key.to_key();
                let entry = superseded.in_place_of(inputs.replica, &key, entry).clone();
                entries.push((key, entry));
            }
        }

        let readings = &mut self.readings;
        let changes =
            std::mem::replace(&mut readings.changes, rules.iter().any(CheckedRule::is_instant).then(Vec::new));
        let evaluated = std::mem::replace(&mut readings.expired_evaluated, readings.expired.len());

        let is_local = |(key, _): &(Key, Entry)| !inputs.cluster.is_remote(&key.origin);
        EvaluationInput {
            at,
            region: inputs.params.region.clone(),
            fusion: (**inputs.fusion).clone(),
            changes: changes
                .into_iter()
                .flatten()
                .filter(is_local)
                .filter(|(key, entry)| !superseded.hides(key, entry))
                .collect(),
            expired: readings.expired[evaluated..].iter().filter(|expired| is_local(expired)).cloned().collect(),
            gateways: self.presence.lost_gateways(),
            regions: self.presence.lost_regions(),
            losses,
            finders: inputs.local_members().cloned().collect(),
            rules: rules.into(),
            cache: self.cache.take().unwrap_or_default(),
            alarmed,
            entries,
            replay: None,
        }
    }

    fn start(&mut self, cx: &mut Cx<'_>, input: EvaluationInput) {
        self.is_running = true;
        self.is_outdated = false;
        cx.fx.push(Effect::Compute { work: Work::Evaluate(Box::new(input)) });
    }

    /// Advances the alarms by one step. The leader requests a document, immediately if a notification is due (W3).
    pub(crate) fn on_evaluated(
        &mut self,
        now: Now,
        inputs: &Inputs<'_>,
        mut evaluation: EvaluationOutput,
        finder: &Finder,
        incidents: &mut Incidents,
        facts: &mut Vec<Fact>,
    ) {
        self.is_running = false;
        self.cache = Some(std::mem::take(&mut evaluation.cache));
        if self.is_outdated {
            return;
        }

        // Ticks are one interval apart: leave slack, so that the next tick does not just miss the deadline.
        self.next = now.mono + (INTERVAL / 2 + INTERVAL * (inputs.replica.len() / READINGS_PER_INTERVAL) as u32);
        self.presence.apply(&evaluation.rules, &mut evaluation.found);
        let intake = Intake::new(inputs, finder, &mut evaluation);
        self.recent.finish_replay();

        if let Some(branch) = &mut self.branch {
            // The branch evaluates these readings and lists the results, so they need no replay.
            self.recent.clear();
            branch.prepare(now, receipts(inputs), &mut evaluation);
            apply(&mut branch.alarms, inputs, &self.presence, &intake, evaluation, now.wall);
            branch.finish(inputs, now.wall);
            return incidents.set_unsent(&inputs.params.region, branch.incidents(inputs));
        }

        let Some(alarms) = &mut self.leading else { return };
        let mut warnings = warnings(inputs, alarms, &evaluation);
        warnings.overdue = overdue(&mut self.unmatched_since, &warnings, &evaluation.rules, now.mono);

        alarms.apply_receipts(&receipts(inputs).marks);
        let has_written_rule = evaluation.rules.iter().any(|rule| !rule.is_built_in());
        apply(alarms, inputs, &self.presence, &intake, evaluation, now.wall);

        warnings.undelivered = RuleWarnings::listed(alarms.undelivered(now.wall));
        warnings.reaches_others = !warnings.undelivered.is_empty() && !alarms.reaches_nobody(now.wall);
        // A report goes to all regions, and only of a hub do they need to know that it has the built-in rule.
        let is_news = has_written_rule || self.presence.is_hub || !alarms.alarms.is_empty();
        self.warnings = is_news.then_some(warnings);

        if alarms.has_updates_for(inputs.accepted) {
            facts.push(Fact::CheckpointNow);
        } else if alarms.has_new_pending_for(inputs.accepted) || alarms.remembers_more_than(inputs.accepted) {
            facts.push(Fact::CheckpointSoon);
        }
    }
}

/// Merges the alarms that gateways have carried over from before a restore, and their incidents (W13).
fn merge(alarms: &mut Alarms, inputs: &Inputs<'_>, incidents: &Incidents, now: Wall) {
    // An alarm would end at once without its rule. The first document of an epoch has none.
    let awaits_rules = now < inputs.started + RULES_WITHIN
        || inputs.index.is_none_or(|index| index.epoch() > 0 && index == index.epoch_start());

    for (node, _) in inputs.replica.of_channel(&carried::channel(0)) {
        if inputs.leadership == Leadership::Own && !inputs.cluster.is_remote(node) {
            let entries = (0..).map_while(|index| inputs.entry(node, &carried::channel(index))?.value.read().ok());
            alarms.take_over(entries, awaits_rules, now);
        }
    }

    let mut requests = incidents.of_all_gateways(inputs);
    requests.retain(|(writer, incident)| {
        let last_merged = alarms.resumed.get(*writer);
        let is_new = incident.request.is_some_and(|id| last_merged.is_none_or(|last| id > *last));
        is_new && incident.region == inputs.params.region
    });
    requests.sort_by_key(|(writer, incident)| (*writer, incident.request));

    for of_writer in requests.chunk_by(|(a, _), (b, _)| a == b) {
        for (writer, incident) in of_writer {
            // Only the last id is recorded, so a writer's later requests wait too.
            if awaits_rules && !alarms.rules_by_name().contains_key(incident.alarm.rule.as_str()) {
                break;
            }
            alarms.merge_incident(writer, incident, now);
        }
    }
}

/// Notes the gateways of other regions whose `@node` is about to expire. Their readings may stay for longer, and nothing
/// else says then that those belong to another region.
fn note_departing(alarms: &mut Alarms, inputs: &Inputs<'_>, now: Wall) {
    let retain = inputs.params.retain;
    alarms.departed.retain(|node, last| {
        let is_back = inputs.entry(node, system::NODE).is_some_and(|entry| now < entry.stamp.wall() + retain / 2);
        !is_back && now < *last + retain + DEPARTED_MARGIN
    });
    if !inputs.has_other_regions {
        return;
    }

    // A running gateway renews its entries after two fifths of `retain`.
    let overdue = inputs.replica.of_channel(system::NODE).filter(|(_, entry)| entry.stamp.wall() + retain / 2 <= now);
    for (node, _) in overdue.filter(|(node, _)| inputs.cluster.is_remote(node)) {
        let mut readings = inputs.replica.of_origin(node).filter(|(key, _)| !key.channel.is_system());
        if alarms.departed.len() < DEPARTED_MAX
            && readings.next().is_some()
            && let Some(last) = inputs.replica.newest_of(node)
        {
            alarms.departed.insert(node.clone(), last.wall());
        }
    }
}

/// The rules as this gateway applies them.
fn rules_here(inputs: &Inputs<'_>, alarms: &Alarms) -> Vec<CheckedRule> {
    let is_here = |name: &str| inputs.local_members().any(|node| node.as_str() == name);
    let mut rules = alarms.rules();
    if inputs.has_other_regions {
        for rule in rules.iter_mut().filter(|rule| !rule.is_regional) {
            *rule = rule.clone().among_regions(is_here);
        }
    }
    rules
}

/// Advances a table by an evaluation, and by the episodes that were found outside of it.
fn apply(
    alarms: &mut Alarms,
    inputs: &Inputs<'_>,
    presence: &Presence,
    intake: &Intake<'_>,
    mut evaluation: EvaluationOutput,
    now: Wall,
) {
    let rules = evaluation.rules.clone();
    let replayed = std::mem::take(&mut evaluation.replayed);
    intake.prepare(alarms, &mut evaluation);
    let before = flapping::Baseline::new(alarms, &rules, &evaluation.found, intake.aliases());
    step(alarms, inputs, presence, evaluation);
    intake.adopt(alarms, &rules, replayed, now);
    alarms.hold_flapping(&rules, &before, now);
    route(alarms, inputs, presence, 0, now);
}

/// Ends the alarms that are no longer watched, and advances the others by their findings.
fn step(alarms: &mut Alarms, inputs: &Inputs<'_>, presence: &Presence, evaluation: EvaluationOutput) {
    let EvaluationOutput { rules, at, mut found, discarded, excursions, .. } = evaluation;
    let fixed = rules.iter().filter(|rule| !rule.units.is_empty() && rule.rule().unit.is_none());
    let units = fixed.map(|rule| (&rule.rule().name, &rule.units));
    if !units.clone().eq(&alarms.units) {
        alarms.units = units.map(|(name, units)| (name.clone(), units.clone())).collect();
    }
    alarms.add_excursions(&rules, &mut found, excursions);

    alarms.end_where(at, |alarm| ending(alarm, &rules[position_of(&rules, &alarm.rule)?], inputs, presence));
    alarms.remove_members(|key| is_sensor_removed(inputs, key), at);
    alarms.advance_selected(&rules, found, discarded, at);
}

/// Why an alarm ends without a good value, if it does.
fn ending(alarm: &Alarm, rule: &CheckedRule, inputs: &Inputs<'_>, presence: &Presence) -> Option<Ending> {
    if presence.is_closed(&alarm.about) {
        return Some(Ending::Gone);
    }

    // The lost gateway's own region knows only of alarms that were sent, and so begins its own alarm. Both alarms would
    // be sent when the silence ends.
    if alarm.silenced
        && alarm.deliveries.is_empty()
        && !rule.is_regional
        && presence.is_left_to_its_region(inputs, &alarm.about)
    {
        return Some(Ending::Replaced);
    }

    // A subject that a rule names explicitly stays missing until the rule changes.
    let names_region = rule.rule().region.is_some() && rule.rule().region == alarm.about.other_region;
    if names_region || rule.single_subject().as_ref() == Some(&alarm.about) {
        return None;
    }

    if !rule.matches(&inputs.params.region, &alarm.about) {
        return Some(Ending::RuleRemoved);
    }
    let is_removed = presence.is_removed(inputs, &alarm.about)
        || alarm.about.sensor_key().is_some_and(|key| is_sensor_removed(inputs, &key));
    is_removed.then_some(Ending::Gone)
}

/// Whether an operator has had a sensor forgotten, or its gateway has left the region.
fn is_sensor_removed(inputs: &Inputs<'_>, key: &Key) -> bool {
    if inputs.cluster.is_remote(&key.origin) {
        return true;
    }

    inputs.replica.get(key).is_none()
        && (inputs.has_entry_in(system::forget_key_channel(key).as_str()) || inputs.is_removed(&key.origin))
}

/// Names the senders of all alarms, and the receivers of those with a number above `after`.
fn route(alarms: &mut Alarms, inputs: &Inputs<'_>, presence: &Presence, after: u64, now: Wall) {
    let is_due = |alarm: &Alarm, to: &str| {
        // What a minority has missed because of a broken link goes to no further receiver.
        alarm.is_numbered_above(after)
            && (!alarm.is_unverified || has_evidence(inputs, alarm))
            && presence.is_due(inputs, alarm, to)
    };
    inputs.route(alarms, &inputs.params.region, is_due, now);
}

/// The receipts that gateways have published for this region. Each region has numbers of its own.
fn receipts(inputs: &Inputs<'_>) -> Receipts {
    let mut all = Receipts::default();
    for (node, published) in inputs.replica.system_values::<Receipts>() {
        let is_ours = |receipt: &Receipt| match &receipt.region {
            Some(region) => *region == inputs.params.region,
            None => !inputs.cluster.is_remote(node),
        };
        all.marks.extend(published.marks.into_iter().filter(is_ours));
        all.unconfirmed.extend(published.unconfirmed.into_iter().filter(is_ours));
    }
    all
}

/// Updates since when rules have matched nothing, and returns those whose grace time is over.
fn overdue(
    since: &mut BTreeMap<String, Mono>,
    warnings: &RuleWarnings,
    rules: &[CheckedRule],
    now: Mono,
) -> BTreeSet<String> {
    let names = rules.iter().filter(|rule| !rule.watches_gateways()).map(|rule| &rule.rule().name);
    let unmatched = names.filter(|name| warnings.unmatched.contains(*name) || warnings.unmatched_here.contains(*name));
    *since = unmatched.map(|name| (name.clone(), since.get(name).copied().unwrap_or(now))).collect();
    since.iter().filter(|(_, since)| now.since(**since) >= UNMATCHED_GRACE).map(|(name, _)| name.clone()).collect()
}

/// The rules that match nothing, and those with a receiver that no live gateway has.
fn warnings(inputs: &Inputs<'_>, alarms: &Alarms, evaluation: &EvaluationOutput) -> RuleWarnings {
    let mut warnings = RuleWarnings::default();
    let found = evaluation.found.keys().map(|(index, _)| index);
    let matched: VecSet<usize> = found.chain(&evaluation.discarded.rules).copied().collect();
    let unmatched =
        evaluation.rules.iter().enumerate().filter(|(index, rule)| !matched.contains(index) && !rule.is_built_in());
    for (_, rule) in unmatched.take(WARNINGS_MAX) {
        let list = if rule.is_regional { &mut warnings.unmatched_here } else { &mut warnings.unmatched };
        list.insert(rule.rule().name.clone());
    }

    let reached: VecSet<&String> = inputs.senders(alarms).iter().flat_map(|node| &alarms.configs[node].sends).collect();
    // Whoever has set up no receiver has not asked for the built-in rule's messages.
    let has_receivers = alarms.configs.values().any(|config| !config.sends.is_empty());
    let rules = evaluation.rules.iter().filter(|rule| has_receivers || !rule.is_built_in());
    let unreachable = rules.map(CheckedRule::rule).filter_map(|rule| {
        let missing = rule.send.iter().chain(&rule.escalate).find(|name| !reached.contains(name)).cloned();
        Some((rule.name.clone(), missing.or_else(|| reached.is_empty().then(String::new))?))
    });
    warnings.unreachable = unreachable.take(WARNINGS_MAX).collect();

    warnings.reports_lost = evaluation.rules.iter().any(|rule| rule.rule().when == Some(When::Lost));
    warnings
}
