//! The sensors on which the alarm of a group rests, and the alarms of its members.
//!
//! A group's value can improve although nothing has: its wet leak sensor or its warm probe dies, or that probe becomes so
//! warm that the mean leaves it out. So the alarm remembers its *basis*, and is *held* while one of those sensors explains the
//! improvement. Where members do not stand in for each other, each that has no value gets an alarm of its own.
//!
//! Invariant: an alarm that is held, or acknowledged, hides no further excursion.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::data::alarm::about::{About, Cause, Observation};
use crate::data::alarm::finding::{Combination, Finding, Findings, Member, Members, Verdict};
use crate::data::alarm::rule::CheckedRule;
use crate::data::alarm::state::{Alarm, Alarms, Ending, flapping, is_zero};
use crate::data::state::entry::Key;
use sensorctl_values::spelling::written;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecMap;

/// Maximum total length of the names in one basis, in bytes. Each document contains all alarms.
const NAME_BYTES_MAX: usize = 1024;
/// An excess counts as grown only if the difference is larger than this rounding error.
const ROUNDING: f64 = 1e-9;

/// What the alarm of a group remembers of its members.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Basis {
    /// Each sensor with its [`Member::excess`] when it was added. For a mean, these are the probes that counted when the
    /// alarm fired. Otherwise they are the members that are beyond the limit, and with zero those that lack a value.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    sensors: BTreeMap<String, f64>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_of_mean: bool,
    /// Whether the group has been within its limit while the alarm was held.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    was_within: bool,
    /// Whether a mean has been within its limit only because probes were missing. Their return is no further excursion.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    has_lacked_probes: bool,
    /// The start of a further excursion that has not been sent yet.
    #[serde(skip_serializing_if = "Option::is_none")]
    further: Option<Wall>,
    /// The number of further excursions that have been sent.
    #[serde(skip_serializing_if = "is_zero")]
    resent: u64,
}

impl Basis {
    /// The members of a minimum, a maximum or a group of switches whose excursions the alarm has reported.
    pub(crate) fn reported(&self) -> impl Iterator<Item = &String> {
        self.sensors.iter().filter(|(_, excess)| !self.is_of_mean && **excess != 0.0).map(|(name, _)| name)
    }

    /// Notes that a mean is within its limit, while its alarm cannot end.
    pub(super) fn note_within(&mut self) {
        self.was_within |= self.is_of_mean;
        self.further = None;
    }

    fn excess_of(&self, member: &Member) -> Option<f64> {
        member.names.iter().find_map(|name| self.sensors.get(name)).copied()
    }

    /// Adds a member if there is room. A member that is listed with an excess keeps that excess. Returns whether the
    /// member was added.
    fn add(&mut self, member: &Member, excess: f64) -> bool {
        let bytes: usize = self.sensors.keys().map(String::len).sum();
        let is_added = match self.excess_of(member) {
            Some(listed) => listed == 0.0 && excess != 0.0,
            None => bytes + member.name().len() <= NAME_BYTES_MAX,
        };
        if is_added {
            self.sensors.retain(|name, _| !member.names.contains(name));
            self.sensors.insert(member.name().to_owned(), excess);
        }
        is_added
    }
}

/// A group's finding, and the state of its alarm before the finding is applied.
pub(super) struct Group {
    rule: usize,
    about: About,
    /// The finding as it was evaluated.
    finding: Finding,
    members: Arc<Members>,
    basis: Option<Basis>,
    /// The number of the group's alarm, if that fires.
    number: Option<u64>,
    /// Whether the group's alarm is held.
    is_held: bool,
    /// Whether the alarm of a mean goes on because the probes that were beyond the limit are missing.
    lacks_probes: bool,
}

impl Alarms {
    /// Replaces the findings that would end an alarm that is held, and adds those about members. The result is for
    /// [`Alarms::update_bases`].
    pub(super) fn add_members(&self, rules: &[CheckedRule], found: &mut Findings) -> Vec<Group> {
        let active = self.alarms.iter().filter(|alarm| alarm.is_on() && alarm.about.group.is_some());
        let active: VecMap<_, _> = active.map(|alarm| ((alarm.rule.as_str(), &alarm.about), alarm)).collect();

        let mut groups = Vec::new();
        let mut of_members = Vec::new();
        for ((index, about), finding) in found.iter_mut() {
            let Some(members) = finding.members.clone() else { continue };
            let rule = rules[*index].rule().name.as_str();
            let alarm_about = |about: &About| active.get(&(rule, about)).copied();
            let alarm = alarm_about(about);
            let is_of_mean = members.combination == Combination::Mean;

            let mut group = Group {
                rule: *index,
                about: about.clone(),
                finding: finding.clone(),
                members,
                basis: alarm.and_then(|alarm| alarm.basis.clone()).filter(|basis| basis.is_of_mean == is_of_mean),
                number: alarm.and_then(|alarm| alarm.number),
                is_held: false,
                lacks_probes: is_of_mean && alarm.is_some_and(|alarm| alarm.lacks_sensor_in(finding)),
            };
            if is_of_mean {
                group.is_held = alarm.is_some_and(|alarm| group.has_left_out_worse_probe(alarm));
                finding.is_held = group.is_held;
            } else {
                if let Some(held) = group.held_finding() {
                    group.is_held = true;
                    *finding = held;
                }
                of_members.extend(group.member_findings(alarm_about));
            }
            groups.push(group);
        }

        found.extend(of_members);
        groups
    }

    /// After the findings were applied: updates the basis of each alarm, and sends an alarm again if it has a further
    /// excursion.
    pub(super) fn update_bases(&mut self, rules: &[CheckedRule], groups: &[Group], now: Wall) {
        let groups: BTreeMap<_, _> =
            groups.iter().map(|group| ((rules[group.rule].rule().name.as_str(), &group.about), group)).collect();

        let mut replaced = BTreeSet::new();
        for alarm in &mut self.alarms {
            if !alarm.is_on() {
                alarm.basis = None;
                continue;
            }
            let Some(group) = groups.get(&(alarm.rule.as_str(), &alarm.about)).copied() else { continue };
            group.update(alarm, &rules[group.rule], now);
            replaced.extend(group.reported_by(alarm).map(|about| (alarm.rule.clone(), about)));
        }

        self.end_where(now, |alarm| {
            let is_replaced = alarm.about.is_member() && replaced.contains(&(alarm.rule.clone(), alarm.about.clone()));
            is_replaced.then_some(Ending::Replaced)
        });
    }

    /// Ends the alarms about members that were removed, and those that were held only for them.
    pub fn remove_members(&mut self, is_removed: impl Fn(&Key) -> bool, now: Wall) {
        let is_removed = |name: &String| About::key_of(name).is_some_and(|key| is_removed(&key));
        self.end_where(now, |alarm| {
            let lacks_value = alarm.observation.is_outdated() || alarm.observation.cause == Some(Cause::CannotTell);
            let is_gone = match &alarm.basis {
                Some(basis) if basis.is_of_mean => false,
                Some(Basis { sensors, .. }) => lacks_value && !sensors.is_empty() && sensors.keys().all(is_removed),
                None => alarm.about.is_member() && alarm.about.sensor.as_ref().is_some_and(is_removed),
            };
            is_gone.then_some(Ending::Gone)
        });

        for basis in self.alarms.iter_mut().filter_map(|alarm| alarm.basis.as_mut()) {
            basis.sensors.retain(|name, _| !is_removed(name));
        }
    }
}

impl Group {
    fn listed(&self) -> impl Iterator<Item = (&str, f64)> {
        self.basis.iter().flat_map(|basis| &basis.sensors).map(|(name, excess)| (name.as_str(), *excess))
    }

    fn about_member(&self, name: &str) -> About {
        About { sensor: Some(name.to_owned()), ..self.about.clone() }
    }

    /// The sign of the excess of a member that is on the group's side of the limits. Zero while the group is within them.
    fn side(&self) -> f64 {
        match self.finding.observation.cause {
            Some(Cause::Above) => 1.0,
            Some(Cause::Below) => -1.0,
            _ => 0.0,
        }
    }

    /// Whether the group is beyond a limit, and this member's value is too.
    fn is_crossed_by(&self, member: &Member) -> bool {
        !member.lacks_value() && member.excess() * self.side() > 0.0
    }

    /// The members whose values a firing alarm has reported, under all their names.
    fn reported_by<'a>(&'a self, alarm: &'a Alarm) -> impl Iterator<Item = About> {
        let basis = alarm.basis.as_ref().filter(|basis| alarm.is_firing() && !basis.is_of_mean);
        let is_listed =
            move |member: &Member| basis.and_then(|basis| basis.excess_of(member)).is_some_and(|excess| excess != 0.0);
        let reported = self.members.all.iter().filter(move |member| self.is_crossed_by(member) && is_listed(member));
        reported.flat_map(|member| &member.names).map(|name| self.about_member(name))
    }

    /// Whether a mean would end its alarm, although a probe that it leaves out is worse than when it counted.
    fn has_left_out_worse_probe(&self, alarm: &Alarm) -> bool {
        let Some(basis) = &self.basis else { return false };
        let is_worse = |probe: &Member| {
            let now = probe.excess();
            let is_on_side = match alarm.observation.cause {
                Some(Cause::Above) => now > 0.0,
                Some(Cause::Below) => now < 0.0,
                _ => true,
            };
            is_on_side && basis.excess_of(probe).is_some_and(|then| now.abs() > then * now.signum() + ROUNDING)
        };

        let mut left_out = self.finding.ignored.iter().filter_map(|probe| self.members.get(&probe.key.to_string()));
        alarm.is_good(&self.finding) && left_out.any(is_worse)
    }

    /// Whether the group could be beyond its limit by a missing member that is listed with this excess.
    fn depends_on(&self, excess: f64) -> bool {
        match self.members.combination {
            Combination::Mean => false,
            Combination::Sum => true,
            Combination::Highest => excess > 0.0,
            Combination::Lowest => excess < 0.0,
        }
    }

    /// Whether the group's alarm stands for all members that have no value.
    fn reports_all_gaps(&self) -> bool {
        self.finding.reports_all_gaps(&self.members)
    }

    /// The finding that holds the alarm, if the group's own finding is good only because members are missing.
    fn held_finding(&self) -> Option<Finding> {
        let is_sum = self.members.combination == Combination::Sum;
        if !self.finding.may_mislead(&self.members) {
            return None;
        }

        let unit = self.finding.observation.unit.clone();
        let failed_member = self.finding.failed_member;
        let mut needed = self.listed().filter(|(_, excess)| self.depends_on(*excess));
        if let Some(member) = self.members.without_value().find(|member| is_sum || self.is_held_for(member)) {
            let observation =
                Observation { unit, detail: Some(member.describe().into()), ..member.own.observation.clone() };
            return Some(Finding { observation, failed_member, ..member.own.clone() });
        }

        let (expired, _) = needed.find(|(name, _)| self.members.get(name).is_none())?;
        let mut finding = Finding::missing(&Observation { unit, ..Observation::default() });
        finding.observation.detail = Some(format!("{}: there is no reading", written(expired)).into());
        Some(Finding { is_held: true, failed_member, ..finding })
    }

    fn is_held_for(&self, member: &Member) -> bool {
        self.basis.as_ref().and_then(|basis| basis.excess_of(member)).is_some_and(|excess| self.depends_on(excess))
    }

    /// The findings about the members that have an alarm of their own, or need one.
    fn member_findings<'a>(&self, alarm_about: impl Fn(&About) -> Option<&'a Alarm>) -> Vec<((usize, About), Finding)> {
        let subject = |name: &str| self.about_member(name);
        let reports_all_gaps = self.reports_all_gaps();
        let is_sum = self.members.combination == Combination::Sum;

        let mut found = Vec::new();
        for member in &self.members.all {
            let alarm = member.names.iter().find_map(|name| alarm_about(&subject(name)));
            let is_reported = reports_all_gaps || (!is_sum && self.is_held_for(member));
            let finding = match alarm {
                // An all-clear would show the value that is wrong. The group's alarm takes its place when that is sent.
                Some(alarm) if alarm.is_firing() && self.is_crossed_by(member) => {
                    Finding::new(Verdict::Unknown, Observation::default())
                }
                Some(alarm) if alarm.is_pending() && is_reported => {
                    Finding::new(Verdict::Right, Observation::default())
                }
                None if is_reported || !member.lacks_value() => continue,
                _ => member.own.clone(),
            };
            let aliases = member.names[1..].iter().map(|name| subject(name)).collect();
            found.push(((self.rule, subject(member.name())), Finding { aliases, ..finding }));
        }

        // The readings of these members have expired while the group's alarm covered them.
        for (name, _) in self.listed().filter(|(_, excess)| !reports_all_gaps && !self.depends_on(*excess)) {
            if self.members.get(name).is_none() && alarm_about(&subject(name)).is_none() {
                found.push(((self.rule, subject(name)), Finding::missing(&Observation::default())));
            }
        }
        found
    }

    fn update(&self, alarm: &mut Alarm, rule: &CheckedRule, now: Wall) {
        let combination = self.members.combination;
        let was_sent = self.number.is_some() && self.number == alarm.number && self.basis.is_some();
        if combination == Combination::Mean && !was_sent {
            let has_fired = alarm.is_firing() && self.finding.verdict == Verdict::Wrong;
            alarm.basis = has_fired.then(|| self.with_used_probes(Basis { is_of_mean: true, ..Basis::default() }));
            return;
        }

        // An alarm that replaces another still waits for the same members.
        let mut basis = self.basis.clone().unwrap_or_default();
        if self.lacks_probes && alarm.observation.is_beyond_limit() {
            basis.has_lacked_probes = true;
            basis.was_within |= self.has_recovered_probe(&basis);
            alarm.basis = Some(Basis { further: None, ..basis });
            return;
        }
        if self.finding.verdict == Verdict::Unknown {
            alarm.basis = self.basis.clone();
            return;
        }
        if combination != Combination::Mean {
            self.follow_gaps(&mut basis);
        }

        if !self.finding.observation.is_beyond_limit() || self.is_held {
            let is_within = match combination {
                Combination::Mean => self.is_held,
                Combination::Sum => self.has_missing_member(),
                Combination::Highest | Combination::Lowest => false,
            };
            basis.was_within |= is_within && alarm.observation.is_beyond_limit();
            basis.further = None;
            alarm.basis = Some(basis);
            return;
        }

        // A sum that is complete again has only got its value back.
        basis.was_within &= combination == Combination::Mean || self.has_missing_member();
        if basis.has_lacked_probes {
            basis.was_within |= self.has_further_probe(&basis);
            basis.has_lacked_probes = self.has_missing_member();
        }
        let (mut extended, added) = self.with_excursions(basis.clone());
        if was_sent && (basis.was_within || added.is_some()) {
            let since = basis.further.map_or(now, |since| since.min(now));
            if now < self.further_due(alarm, &basis, since + rule.delay()) {
                alarm.basis = Some(Basis { further: Some(since), ..basis });
                return;
            }
            notify_further_excursion(alarm, since, added, now);
            extended.resent += 1;
            extended.has_lacked_probes = false;
        }
        alarm.basis = Some(Basis { was_within: false, further: None, ..extended });
    }

    /// Whether a probe that was beyond the limit when the alarm fired is within it.
    fn has_recovered_probe(&self, basis: &Basis) -> bool {
        let mut probes = self.members.all.iter();
        probes.any(|probe| basis.excess_of(probe).is_some_and(|then| then != 0.0 && probe.is_back_from(then)))
    }

    /// Whether a probe is beyond the limit that was not when the alarm fired.
    fn has_further_probe(&self, basis: &Basis) -> bool {
        let mut crossing = self.members.all.iter().filter(|probe| probe.is_used && self.is_crossed_by(probe));
        crossing.any(|probe| basis.excess_of(probe).is_none_or(|then| then == 0.0))
    }

    fn has_missing_member(&self) -> bool {
        self.members.without_value().next().is_some() || self.listed().any(|(name, _)| self.members.get(name).is_none())
    }

    /// Drops the members that are good again, and adds those whose missing value the alarm stands for.
    fn follow_gaps(&self, basis: &mut Basis) {
        let lists_gaps = self.reports_all_gaps() || self.members.combination == Combination::Sum;
        basis.sensors.retain(|name, excess| match self.members.get(name) {
            Some(member) if !member.lacks_value() => *excess != 0.0 && !member.is_back_from(*excess),
            _ => lists_gaps || self.depends_on(*excess),
        });

        if lists_gaps {
            for member in self.members.without_value() {
                basis.add(member, 0.0);
            }
        }
    }

    /// Adds the members on which a crossed limit rests. Also returns one that is new, unless the group is a mean.
    fn with_excursions(&self, mut basis: Basis) -> (Basis, Option<&Member>) {
        if self.members.combination == Combination::Mean {
            return (if basis.was_within { self.with_used_probes(basis) } else { basis }, None);
        }

        let mut added = None;
        for member in self.members.all.iter().filter(|member| self.is_crossed_by(member)) {
            if basis.add(member, member.excess()) {
                added = Some(member);
            }
        }

        // The triggering member may have failed or recovered since the reading that crossed the limit.
        let trigger = self.finding.trigger.as_ref().and_then(|key| self.members.get(&key.to_string()));
        let trigger = trigger.filter(|member| basis.add(member, self.side()));
        (basis, added.or(trigger.filter(|member| !self.is_held_for(member))))
    }

    /// Adds the probes that count in a mean, those that are furthest beyond a limit first.
    fn with_used_probes(&self, mut basis: Basis) -> Basis {
        let mut used: Vec<&Member> = self.members.all.iter().filter(|probe| probe.is_used).collect();
        used.retain(|probe| basis.excess_of(probe).is_none());
        used.sort_by(|a, b| b.excess().abs().total_cmp(&a.excess().abs()));
        for probe in used {
            basis.add(probe, probe.excess());
        }
        basis
    }

    /// When a further excursion is sent. `lasted` is the time at which it has lasted for the rule's delay. A held alarm
    /// has no all-clears that would show flapping, so its further excursions are counted here.
    fn further_due(&self, alarm: &Alarm, basis: &Basis, lasted: Wall) -> Wall {
        let is_flapping = !self.finding.has_only_switches && basis.resent + 1 >= flapping::ENDS_MAX as u64;
        match alarm.revision_at {
            Some(last) if is_flapping => lasted.max(last + flapping::HOLD),
            _ => lasted,
        }
    }
}

/// Sends a firing alarm again for a further excursion, which has to be acknowledged too.
fn notify_further_excursion(alarm: &mut Alarm, since: Wall, member: Option<&Member>, now: Wall) {
    if let Some(member) = member {
        alarm.observation.detail.get_or_insert_with(|| format!("now at {}", written(member.name())).into());
    }
    alarm.since = since;
    alarm.has_reported_gap = false;
    alarm.notify_unacknowledged(now);
}
