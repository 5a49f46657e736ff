//! Advances a region's list of alarms by the findings of one evaluation, and keeps the list within its limits.

use std::collections::{BTreeMap, BTreeSet};

use crate::data::alarm::about::{About, Cause, Observation};
use crate::data::alarm::finding::{Finding, Findings, Priority, Verdict};
use crate::data::alarm::gap;
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::selection::{DiscardedFindings, MISSING_MAX, Overflow, RESERVED_PER_RULE};
use crate::data::alarm::state::transition::{end, fire, step};
use crate::data::alarm::state::{ALARMS_MAX, Alarm, Alarms, Delivery, Ending, State, is_later};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::{VecMap, VecSet};

impl Alarms {
    /// Advances the alarms to `now`, given all findings of the rules.
    pub fn advance(&mut self, rules: &[CheckedRule], found: Findings, now: Wall) {
        self.advance_selected(rules, found, DiscardedFindings::default(), now);
    }

    /// Advances the alarms to `now`, given the findings that a selection has kept, and a summary of the discarded ones.
    pub(crate) fn advance_selected(
        &mut self,
        rules: &[CheckedRule],
        mut found: Findings,
        mut discarded: DiscardedFindings,
        now: Wall,
    ) {
        let indices: VecMap<&str, usize> =
            rules.iter().enumerate().map(|(index, rule)| (rule.rule().name.as_str(), index)).collect();
        let groups = self.add_members(rules, &mut found);
        self.keep_subject_names(rules, &mut found, now);
        let matched: BTreeSet<usize> = found.keys().map(|(index, _)| index).chain(&discarded.rules).copied().collect();

        // A rule that names a single subject gets an alarm if that does not exist.
        let active = self.alarms.iter().filter(|alarm| alarm.is_on());
        let with_alarm: VecSet<usize> = active.filter_map(|alarm| indices.get(alarm.rule.as_str()).copied()).collect();
        for (index, rule) in rules.iter().enumerate() {
            if rule.is_expected && !matched.contains(&index) && !with_alarm.contains(&index) {
                found.extend(
                    rule.single_subject().map(|about| ((index, about), Finding::missing(&Observation::default()))),
                );
            }
        }

        self.advance_listed(rules, &indices, &matched, &mut found, now);

        self.admit(rules, found, &mut discarded, now);
        self.update_bases(rules, &groups, now);
        self.count_omitted(rules, &discarded, now);
        self.merge_oldest_ends(now);

        debug_assert_eq!(
            self.active().len(),
            self.alarms.iter().filter(|alarm| alarm.is_on()).count(),
            "a rule and subject have one active alarm"
        );
    }

    /// Advances the alarms in the list, and takes their findings out of `found`. `indices` are those of the rules by
    /// name, and `matched` those of the rules that have found any subject.
    fn advance_listed(
        &mut self,
        rules: &[CheckedRule],
        indices: &VecMap<&str, usize>,
        matched: &BTreeSet<usize>,
        found: &mut Findings,
        now: Wall,
    ) {
        let violations = found.iter().filter(|(_, finding)| finding.verdict == Verdict::Wrong);
        let violated: VecSet<usize> = violations.map(|((index, _), _)| *index).collect();
        let receivers: BTreeSet<&String> = self.configs.values().flat_map(|config| &config.sends).collect();

        let last = &mut self.last;
        let mut replacements = Vec::new();
        self.alarms.retain_mut(|alarm| {
            if !alarm.is_on() {
                return alarm.is_retained(&receivers, now);
            }
            let Some(index) = indices.get(alarm.rule.as_str()).copied() else {
                return end(alarm, Some(Ending::RuleRemoved), now);
            };
            if alarm.is_overflow() {
                return true;
            }

            let rule = &rules[index];
            let own = found.remove(&(index, alarm.about.clone()));
            // The alarm is about a subject that the rule names, and that has appeared under its full name.
            let has_appeared =
                own.is_none() && matched.contains(&index) && rule.single_subject().as_ref() == Some(&alarm.about);
            // If the alarm ended, its rule would raise it again at once.
            let is_required = rule.is_expected
                && rule.single_subject().is_some()
                && !matched.contains(&index)
                && !alarm.about.is_member();
            // Only an acknowledgement given after the subject went missing confirms that the subject is gone.
            let is_confirmed_gone = alarm.missing.is_some() && is_later(alarm.seen, alarm.missing);

            let lost_sensors = own.as_ref().and_then(|finding| finding.lost_sensors.clone());
            match own.filter(|finding| !alarm.lacks_sensor_in(finding)) {
                Some(finding) if alarm.is_replaced_by(&finding, now) => {
                    replacements.push((rule, alarm.about.clone(), finding, alarm.is_unverified));
                    end(alarm, Some(Ending::Replaced), now)
                }
                Some(finding) if is_confirmed_gone && alarm.awaits_acknowledgement(&finding) => {
                    end(alarm, Some(Ending::Gone), now)
                }
                Some(finding) => {
                    alarm.missing = alarm.awaits_acknowledgement(&finding).then(|| alarm.missing.unwrap_or(now));
                    step(alarm, rule, finding, now, last)
                }
                // The sensor or group that was missing is back and violates the rule, so it gets its own alarm.
                None if has_appeared && violated.contains(&index) => end(alarm, Some(Ending::Replaced), now),
                None if has_appeared => {
                    let is_kept = end(alarm, None, now);
                    alarm.observation.cause = None;
                    is_kept
                }
                None if is_confirmed_gone && !is_required => end(alarm, Some(Ending::Gone), now),
                None => {
                    alarm.missing.get_or_insert(now);
                    let mut finding = Finding::missing(&alarm.observation);
                    if let Some(lost) = lost_sensors {
                        finding.hold_until(lost.held_until);
                        finding.observation.detail = Some(lost.text.into());
                    }
                    step(alarm, rule, finding, now, last)
                }
            }
        });

        for (rule, about, finding, was_unverified) in replacements {
            let mut alarm = Alarm::begin(rule, about, &finding, now);
            // Something has been wrong for the rule's delay already, unless a minority has only missed the value.
            if !was_unverified {
                fire(&mut alarm, now, &mut self.last);
            }
            step(&mut alarm, rule, finding, now, &mut self.last);
            self.alarms.push(alarm);
        }
    }

    /// Gives each sensor that several gateways read the name under which it has an alarm. A sensor that got alarms under
    /// several names, while its readers were not known to share it, keeps the one that fired first.
    fn keep_subject_names(&mut self, rules: &[CheckedRule], found: &mut Findings, now: Wall) {
        let active = self.alarms.iter().filter(|alarm| alarm.is_on());
        let ranks: VecMap<_, _> = active
            .map(|alarm| ((alarm.rule.as_str(), &alarm.about), (alarm.rang.is_none(), alarm.rang, alarm.since)))
            .collect();

        let mut duplicates = BTreeSet::new();
        let shared: Vec<_> = found.extract_if(.., |_, finding| !finding.aliases.is_empty()).collect();
        for ((index, about), finding) in shared {
            let rule = rules[index].rule().name.as_str();
            let names = finding.aliases.iter().chain([&about]);
            let mut alarmed: Vec<_> = names.filter_map(|name| Some((*ranks.get(&(rule, name))?, name))).collect();
            alarmed.sort();
            duplicates.extend(alarmed.iter().skip(1).map(|(_, name)| (rule, (*name).clone())));
            let name = alarmed.first().map_or(&about, |(_, name)| name).clone();
            found.insert((index, name), finding);
        }

        if !duplicates.is_empty() {
            self.end_where(now, |alarm| {
                duplicates.contains(&(&alarm.rule, alarm.about.clone())).then_some(Ending::Replaced)
            });
        }
    }

    /// Ends the alarms for which `ending` has a reason.
    pub(crate) fn end_where(&mut self, now: Wall, ending: impl Fn(&Alarm) -> Option<Ending>) {
        self.alarms.retain_mut(|alarm| {
            !alarm.is_on() || alarm.is_overflow() || ending(alarm).is_none_or(|why| end(alarm, Some(why), now))
        });
    }

    /// Opens an alarm for each violation that fits, and counts the others in `discarded`. Missing values come last.
    fn admit(&mut self, rules: &[CheckedRule], found: Findings, discarded: &mut DiscardedFindings, now: Wall) {
        let mut of_rule: BTreeMap<String, usize> = BTreeMap::new();
        for alarm in self.listed().filter(|alarm| !alarm.is_about_missing_value()) {
            *of_rule.entry(alarm.rule.clone()).or_default() += 1;
        }
        let mut total = self.listed().count();
        let mut missing = total - of_rule.values().sum::<usize>();

        let mut violations = Vec::from_iter(found.into_iter().filter(|(_, finding)| finding.verdict == Verdict::Wrong));
        violations.sort_by_key(|(_, finding)| finding.priority(now) >= Priority::Missing);
        for ((index, about), finding) in violations {
            let rule = &rules[index];
            let own = of_rule.entry(rule.rule().name.clone()).or_default();
            let priority = finding.priority(now);
            let fits = match priority {
                Priority::Certain => total < ALARMS_MAX || *own < RESERVED_PER_RULE,
                Priority::Suspected => total < ALARMS_MAX,
                Priority::Missing => total < ALARMS_MAX && missing < MISSING_MAX,
                Priority::HeldBack => false,
            };
            if !fits {
                discarded.count(index, &finding);
                continue;
            }

            total += 1;
            *(if priority == Priority::Certain { own } else { &mut missing }) += 1;
            let mut alarm = Alarm::begin(rule, about, &finding, now);
            step(&mut alarm, rule, finding, now, &mut self.last);
            self.alarms.push(alarm);
        }
    }

    /// The alarms that take a place in the table.
    fn listed(&self) -> impl Iterator<Item = &Alarm> {
        self.alarms.iter().filter(|alarm| alarm.is_on() && !alarm.is_overflow())
    }

    /// Whether a rule can have no further alarm, even about a value beyond its limit.
    pub(crate) fn is_full_for(&self, rule: &str) -> bool {
        let own = self.listed().filter(|alarm| alarm.rule == rule && !alarm.is_about_missing_value());
        self.listed().count() >= ALARMS_MAX && own.count() >= RESERVED_PER_RULE
    }

    /// Maintains one overflow alarm for each rule with omitted violations. The overflow alarm becomes pending and fires
    /// like any other alarm of the rule.
    fn count_omitted(&mut self, rules: &[CheckedRule], discarded: &DiscardedFindings, now: Wall) {
        let listed = self.alarms.iter().filter(|alarm| alarm.is_overflow());
        let listed: VecSet<String> = listed.map(|alarm| alarm.rule.clone()).collect();

        self.omitted = 0;
        for (index, rule) in rules.iter().enumerate() {
            let finding = match discarded.violations.get(&index) {
                Some(overflow) => {
                    let value = Some(overflow.count as f64);
                    let observation = Observation { value, cause: Some(Cause::Overflow), ..Observation::default() };
                    let awaits_retry = overflow.grace > gap::grace(None);
                    let Overflow { grace, held_until, .. } = *overflow;
                    Finding { grace, held_until, awaits_retry, ..Finding::new(Verdict::Wrong, observation) }
                }
                None if listed.contains(&rule.rule().name) => Finding::new(Verdict::Right, Observation::default()),
                None => continue,
            };

            let existing = self.alarms.iter().position(|alarm| alarm.is_overflow() && alarm.rule == rule.rule().name);
            let index = match existing {
                Some(index) => index,
                None => {
                    self.alarms.push(Alarm::begin(rule, About::default(), &finding, now));
                    self.alarms.len() - 1
                }
            };
            let count = finding.observation.value.unwrap_or_default() as u64;
            if step(&mut self.alarms[index], rule, finding, now, &mut self.last) {
                self.omitted += count;
            } else {
                self.alarms.remove(index);
            }
        }
    }

    /// Ended alarms accumulate while a receiver is offline, and document size is limited. Each rule's oldest are merged
    /// into one notification with their count, except those that are still open at a receiver.
    fn merge_oldest_ends(&mut self, now: Wall) {
        if self.alarms.iter().filter(|alarm| !alarm.is_on()).count() <= 2 * ALARMS_MAX {
            return;
        }

        let owed = self.alarms.iter().filter(|alarm| alarm.owes_end()).take(ALARMS_MAX);
        let owed: VecSet<_> = owed.map(|alarm| alarm.number).collect();
        let oldest = self.alarms.extract_if(.., |alarm| !alarm.is_on() && !owed.contains(&alarm.number));

        let mut summaries: BTreeMap<String, Alarm> = BTreeMap::new();
        for alarm in oldest.take(ALARMS_MAX) {
            let summary = summaries.entry(alarm.rule.clone()).or_insert_with(|| Alarm {
                rule: alarm.rule.clone(),
                state: State::Over,
                ended: Some(Ending::Past),
                since: alarm.since,
                rang: alarm.rang,
                severity: alarm.severity,
                observation: Observation { cause: Some(Cause::Overflow), ..Observation::default() },
                ..Alarm::default()
            });
            *summary.observation.value.get_or_insert(0.0) += alarm.observation.alarm_count();
            summary.ended_at = summary.ended_at.max(alarm.ended_at);
            summary.deliveries.extend(alarm.unsent().map(|(to, _)| (to.clone(), Delivery::default())));
        }

        for mut summary in summaries.into_values() {
            self.last += 1;
            summary.number = Some(self.last);
            summary.notify(now);
            self.alarms.insert(0, summary);
        }
    }

    /// Adds to `found` the excursions that began and ended between two evaluations. Subjects with a firing alarm keep
    /// their finding in `found`, unless that alarm is only held.
    pub fn add_excursions(&self, rules: &[CheckedRule], found: &mut Findings, excursions: Findings) {
        let is_held = |alarm: &Alarm| alarm.basis.is_some() && alarm.observation.is_outdated();
        let firing = self.alarms.iter().filter(|alarm| alarm.is_firing() && !is_held(alarm));
        let firing: VecSet<_> = firing.map(|alarm| (alarm.rule.as_str(), &alarm.about)).collect();
        let mut names = BTreeMap::new();
        for ((index, about), finding) in found.iter() {
            names.extend(finding.aliases.iter().map(|alias| ((*index, alias.clone()), (*index, about.clone()))));
        }

        for (key, finding) in excursions {
            let key = names.get(&key).cloned().unwrap_or(key);
            let current = found.get(&key);
            let aliases = current.map(|current| current.aliases.clone()).unwrap_or_default();

            let rule = rules[key.0].rule().name.as_str();
            let is_firing = aliases.iter().chain([&key.1]).any(|name| firing.contains(&(rule, name)));
            let fires_anyway =
                current.is_some_and(|current| current.verdict == Verdict::Wrong && current.grace.is_zero());
            if !is_firing && !fires_anyway {
                let members = current.and_then(|current| current.members.clone());
                let has_only_switches = current.is_some_and(|current| current.has_only_switches);
                found.insert(key, Finding { aliases, members, has_only_switches, ..finding });
            }
        }
    }
}
