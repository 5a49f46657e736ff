//! Selects the findings that a table of alarms needs, so that memory does not grow with rules times subjects.
//!
//! A finding is kept if its subject has an alarm of that rule, or may get one. Violations that cannot fit into the table
//! are only counted.
//!
//! Invariant: a table advances by the kept findings and the counts exactly as it would by all findings.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::data::alarm::about::{About, Observation};
use crate::data::alarm::finding::{Finding, Findings, Priority, add_worst};
use crate::data::alarm::limit_units::{self, NewUnits};
use crate::data::alarm::rule::CheckedRule;
use sensorctl_values::time::Wall;

/// Maximum number of pending or firing alarms. Beyond it, each rule gets a few reserved alarms, and one overflow alarm
/// that counts its remaining violations.
pub(crate) const ALARMS_MAX: usize = 512;
/// Missing values get no further alarm once they have this many, so that they leave room for those beyond a limit.
pub(super) const MISSING_MAX: usize = ALARMS_MAX / 2;
/// Number of alarms that each rule can always have, however many the other rules have. Missing values get none of them.
pub(super) const RESERVED_PER_RULE: usize = 4;

/// For each name of a sensor that several gateways read: all its names.
pub(crate) type Aliases = BTreeMap<About, Vec<About>>;

/// The subjects that have an alarm, each with the names of its rules.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct AlarmedSubjects(BTreeMap<About, BTreeSet<String>>);

/// Which findings are kept, whatever their verdict.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum FindingFilter {
    All,
    /// The findings about these alarms.
    Alarms(AlarmedSubjects),
}

/// A summary of the findings that were not kept.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct DiscardedFindings {
    /// The indices of the rules with a discarded finding.
    pub(crate) rules: BTreeSet<usize>,
    /// The discarded violations, by the index of their rule.
    pub(super) violations: BTreeMap<usize, Overflow>,
}

/// The violations of one rule for which the table has no room.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Overflow {
    pub count: u64,
    /// The shortest grace of these violations.
    pub grace: Duration,
    /// The earliest time at which one of these violations may begin an alarm, if all are due to losses.
    pub held_until: Option<Wall>,
}

/// The result of an evaluation.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct SelectedFindings {
    pub found: Findings,
    pub discarded: DiscardedFindings,
    pub aliases: Aliases,
}

/// Collects the findings of one evaluation.
pub(super) struct Selection<'a> {
    rules: &'a [CheckedRule],
    wanted: &'a FindingFilter,
    pub selected: SelectedFindings,
    now: Wall,
    /// For each rule: how many of its reserved alarms have a violation.
    reserved: Vec<usize>,
    /// The first of the other violations, in the order in which the table admits them. Missing values are apart.
    candidates: Findings,
    missing: Findings,
    new_units: NewUnits,
}

impl AlarmedSubjects {
    pub(crate) fn insert(&mut self, rule: &str, about: &About) {
        self.0.entry(about.clone()).or_default().insert(rule.to_owned());
    }

    /// The names of the rules that have an alarm about this subject.
    pub(super) fn rules_of(&self, about: &About) -> impl Iterator<Item = &str> {
        self.0.get(about).into_iter().flatten().map(String::as_str)
    }

    /// The names of the rules that have an alarm about this group, or about one of its members.
    fn rules_of_group<'a>(&'a self, group: &About) -> BTreeSet<&'a str> {
        let subjects = self.0.range(group..);
        let of_group = subjects.take_while(|(about, _)| about.group == group.group && about.quantity == group.quantity);
        of_group.flat_map(|(_, names)| names).map(String::as_str).collect()
    }
}

impl<'a> FromIterator<(&'a str, &'a About)> for AlarmedSubjects {
    fn from_iter<T: IntoIterator<Item = (&'a str, &'a About)>>(alarms: T) -> Self {
        let mut alarmed = Self::default();
        for (rule, about) in alarms {
            alarmed.insert(rule, about);
        }
        alarmed
    }
}

impl FindingFilter {
    /// Extends the filter to the findings with these keys.
    pub(super) fn with<'a>(mut self, rules: &[CheckedRule], keys: impl Iterator<Item = &'a (usize, About)>) -> Self {
        if let Self::Alarms(alarmed) = &mut self {
            for (index, about) in keys {
                alarmed.insert(&rules[*index].rule().name, about);
            }
        }
        self
    }

    /// The rules whose findings are wanted for a sensor with these names. `None` stands for all.
    pub(super) fn rules_of_sensor<'a>(&self, names: impl Iterator<Item = &'a About>) -> Option<BTreeSet<&str>> {
        match self {
            Self::All => None,
            Self::Alarms(alarmed) => Some(names.flat_map(|name| alarmed.rules_of(name)).collect()),
        }
    }

    /// Whether some rule has an alarm about this subject, as far as that is known.
    pub(super) fn has_alarm_about(&self, about: &About) -> bool {
        match self {
            Self::All => false,
            Self::Alarms(alarmed) => alarmed.0.contains_key(about),
        }
    }

    /// The rules whose findings are wanted for a group. `None` stands for all.
    fn rules_of_group(&self, group: &About) -> Option<BTreeSet<&str>> {
        match self {
            Self::All => None,
            Self::Alarms(alarmed) => Some(alarmed.rules_of_group(group)),
        }
    }
}

impl DiscardedFindings {
    /// Counts a violation of the rule with this index.
    pub(super) fn count(&mut self, index: usize, finding: &Finding) {
        let Finding { grace, held_until, .. } = *finding;
        let overflow = self.violations.entry(index).or_insert(Overflow { count: 0, grace, held_until });
        overflow.count += 1;
        overflow.grace = overflow.grace.min(grace);
        overflow.held_until = overflow.held_until.min(held_until);
    }
}

impl<'a> Selection<'a> {
    /// Creates a selection that adds to the findings that are `selected` already.
    pub(super) fn new(
        rules: &'a [CheckedRule],
        wanted: &'a FindingFilter,
        selected: SelectedFindings,
        now: Wall,
    ) -> Self {
        let reserved = vec![0; rules.len()];
        let (candidates, missing) = (Findings::new(), Findings::new());
        Self { rules, wanted, selected, now, reserved, candidates, missing, new_units: NewUnits::default() }
    }

    pub(super) fn wanted(&self) -> &'a FindingFilter {
        self.wanted
    }

    /// Keeps a finding, unless its rule and subject have one with the same or a higher verdict.
    pub(super) fn keep(&mut self, index: usize, about: &About, finding: Finding) {
        add_worst(&mut self.selected.found, (index, about.clone()), finding);
    }

    /// Keeps or discards the findings about a group, one for each rule. Groups must come in the order of their names.
    pub(super) fn offer_group<'f>(&mut self, about: &About, findings: impl Iterator<Item = (usize, &'f Finding)>) {
        let wanted = self.wanted.rules_of_group(about);
        for (position, (index, finding)) in findings.enumerate() {
            // The hold of flapping alarms needs one finding to know a group of switches.
            let is_wanted = (position == 0 && finding.has_only_switches)
                || wanted.as_ref().is_none_or(|names| names.contains(self.rules[index].rule().name.as_str()));
            if is_wanted {
                self.keep(index, about, finding.clone());
            } else {
                self.offer(index, about, finding);
            }
        }
    }

    /// Keeps or discards a finding about a subject that has no alarm of this rule. Each rule's subjects must come in the
    /// order of their names.
    pub(super) fn offer(&mut self, index: usize, about: &About, finding: &Finding) {
        let (candidates, most) = match finding.violations().map(|violation| violation.priority(self.now)).min() {
            None | Some(Priority::HeldBack) => return self.discard(index, finding),
            Some(Priority::Certain) if self.reserved[index] < RESERVED_PER_RULE => {
                self.reserved[index] += 1;
                return self.keep(index, about, finding.clone());
            }
            Some(Priority::Certain | Priority::Suspected) => (&mut self.candidates, ALARMS_MAX),
            Some(Priority::Missing) => (&mut self.missing, MISSING_MAX),
        };

        let is_last = candidates.keys().next_back().is_some_and(|last| (last.0, &last.1) < (index, about));
        if candidates.len() >= most && is_last {
            return self.discard(index, finding);
        }

        candidates.insert((index, about.clone()), finding.clone());
        if candidates.len() > most
            && let Some(((index, _), displaced)) = candidates.pop_last()
        {
            self.discard(index, &displaced);
        }
    }

    /// Skips a sensor without an alarm whose value is within the rule's limits. `observation` has the sensor's unit.
    pub(super) fn skip_good_sensor(&mut self, index: usize, observation: &Observation) {
        self.selected.discarded.rules.insert(index);

        let rule = &self.rules[index];
        if observation.unit.as_ref().is_some_and(|unit| limit_units::unit_for(rule, unit).is_none()) {
            self.new_units.count(index, rule, observation);
        }
    }

    /// The result, and the units in all findings that are new to their rules.
    pub(super) fn finish(mut self) -> (SelectedFindings, NewUnits) {
        for (subject, finding) in self.candidates.into_iter().chain(self.missing) {
            add_worst(&mut self.selected.found, subject, finding);
        }
        for ((index, _), finding) in &self.selected.found {
            self.new_units.count(*index, &self.rules[*index], &finding.observation);
        }
        (self.selected, self.new_units)
    }

    fn discard(&mut self, index: usize, finding: &Finding) {
        for violation in finding.violations() {
            self.selected.discarded.count(index, violation);
        }
        self.selected.discarded.rules.insert(index);
        self.new_units.count(index, &self.rules[index], &finding.observation);
    }
}

#[cfg(test)]
mod tests;
