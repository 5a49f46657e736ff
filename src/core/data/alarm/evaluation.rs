//! Evaluates rules against groups, sensors and gateways at one instant.

mod groups;
mod left_out;
mod members;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::Arc;
use std::time::Duration;

use crate::data::alarm::about::{About, Cause, Observation};
use crate::data::alarm::contradiction::Contradiction;
use crate::data::alarm::index::{AlarmIndex, IndexedRules};
use crate::data::alarm::problems::ProblemId;
use crate::data::alarm::queued::Cached;
use crate::data::alarm::rule::{Checked, Condition, Names, Selector};
use crate::data::alarm::{gap, limit_units, queued, readers};
use crate::data::fusion::groups::{Groups, SteadyCache};
use crate::data::fusion::params::Rules;
use crate::data::fusion::units;
use crate::data::state::entry::Key;
use crate::id::{NodeId, RegionId};
use crate::reading::{Quality, Reading};
use crate::time::Wall;

pub(super) use groups::{GroupFindings, evaluate_groups, is_member, of_groups_with, update_groups};
pub use left_out::IgnoredProbe;
pub(super) use members::{Combination, Member, Members};

/// Readings that are older than this when they are written are archives, and notify nobody.
pub(crate) const ARCHIVE_AGE: Duration = Duration::from_secs(7 * 24 * 3600);

/// The input of one rule evaluation.
#[derive(Clone, Debug)]
pub struct Scene<'a> {
    /// The evaluation time.
    pub at: Wall,
    /// The region.
    pub region: &'a RegionId,
    /// How its readings are fused.
    pub rules: &'a Rules,
    /// The newest reading of each of its sensors.
    pub readings: &'a [(Key, Reading)],
    /// Its gateways, and whether each one is lost.
    pub gateways: &'a BTreeMap<NodeId, bool>,
    /// All regions, and whether each one is lost.
    pub regions: &'a BTreeMap<RegionId, bool>,
}

/// Whether a subject satisfies a rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// The subject is fine.
    Right,
    /// No alarm begins, and a firing one continues.
    Between,
    /// The rule is violated, or a required value is missing.
    Wrong,
    /// There is no evidence either way. An alarm stays as it is.
    Unknown,
}

/// The result of one rule for one subject.
#[derive(Clone, Debug, PartialEq)]
pub struct Finding {
    /// Whether the subject satisfies the rule.
    pub verdict: Verdict,
    /// The observation of the subject.
    pub sight: Observation,
    /// When the violation began, if known.
    pub since: Option<Wall>,
    /// The time of the supporting readings. Readings older than an alarm's own do not resolve it.
    pub evidence: Option<Wall>,
    /// Whether readings of some sensors of the group have expired.
    pub is_partial: bool,
    /// The expiry time of a reading that would contradict this finding. The finding does not resolve alarms that began
    /// before that time.
    pub contradicted_until: Option<Wall>,
    /// If a room is within its limits: the probes that are beyond them and left out, the worst first.
    pub ignored: Vec<IgnoredProbe>,
    /// Set if the finding is that the sensors of a group contradict each other.
    pub(crate) contradiction: Option<Contradiction>,
    /// The same sensor as other gateways read it.
    pub(crate) aliases: Vec<About>,
    /// The problems that an unhealthy gateway has, each with its grace.
    pub(crate) problems: BTreeMap<ProblemId, Duration>,
    /// Its present and its recent problems. All others are over. `None` until it has been watched for long enough.
    pub(crate) recent_problems: Option<Vec<ProblemId>>,
    /// How long the violation has to last if its rule has no `for`.
    pub(crate) grace: Duration,
    /// Whether that grace is the wait for the report after a failed one, which a rule with `for` has too.
    pub(crate) awaits_retry: bool,
    /// Set if a sensor of the group has failed: how long it has to come back.
    pub(crate) failed_member: Option<Duration>,
    /// If the sensors of a group contradict each other: how far the worst of them is beyond the limit.
    pub(crate) worst_excess: Option<f64>,
    /// Whether it is about a group whose sensors all show 0 or 1, without a unit.
    pub(crate) has_only_switches: bool,
    /// Whether it is about a group whose value means the same with fewer sensors, unlike a sum, a count or an extreme.
    pub(crate) is_of_mean: bool,
    /// Whether it is about a group whose value leaves out a sensor as an outlier, or as suspect.
    pub(crate) has_outvoted: bool,
    /// Whether it rests on values that were queued for longer than their `ttl`. It resolves no alarm then.
    pub(crate) may_be_outdated: bool,
    /// Set if it rests on a bridge's cache.
    pub(crate) cached: Option<Cached>,
    /// The members of a group under a rule with a limit. Those of a mean only if it violates the rule, or leaves out a probe
    /// that does.
    pub(crate) members: Option<Arc<Members>>,
    /// For an excursion between two evaluations: the first sensor whose own reading crossed the limit.
    pub(crate) trigger: Option<Key>,
    /// Whether the group's alarm goes on because of a member that may never be good again, so that an acknowledgement ends it.
    pub(crate) is_held: bool,
    /// Whether the sensor's own gateway decides if the excursion has lasted.
    pub(crate) has_finder: bool,
}

impl Finding {
    pub(crate) fn new(verdict: Verdict, observation: Observation) -> Self {
        Self {
            verdict,
            sight: observation,
            since: None,
            evidence: None,
            is_partial: false,
            contradicted_until: None,
            ignored: Vec::new(),
            contradiction: None,
            aliases: Vec::new(),
            problems: BTreeMap::new(),
            recent_problems: None,
            grace: Duration::ZERO,
            awaits_retry: false,
            failed_member: None,
            worst_excess: None,
            has_only_switches: false,
            is_of_mean: false,
            has_outvoted: false,
            may_be_outdated: false,
            cached: None,
            members: None,
            trigger: None,
            is_held: false,
            has_finder: false,
        }
    }

    /// The finding about a subject that should exist and has no reading. `last` is what was last known of it.
    pub(super) fn missing(last: &Observation) -> Self {
        let cause = last.cause.filter(|cause| matches!(cause, Cause::Silent | Cause::Lost));
        let detail = cause.is_none().then(|| "there is no reading".to_owned().into());
        violation(
            Observation { unit: last.unit.clone(), detail, ..Observation::default() },
            cause.unwrap_or(Cause::CannotTell),
            None,
        )
    }

    /// The findings about the members of a group that have no value.
    pub fn of_missing_members(&self) -> impl Iterator<Item = &Self> {
        self.members.iter().flat_map(|members| members.without_value()).map(|member| &member.own)
    }

    /// Sets the evidence. With `must_be_new`, the reading that an alarm fired on does not resolve that alarm.
    fn measured_at(self, time: Wall, must_be_new: bool) -> Self {
        let margin = Duration::from_millis(u64::from(must_be_new && self.verdict != Verdict::Wrong));
        Self { evidence: Some(time - margin), ..self }
    }
}

/// All findings, by rule index and subject.
pub type Findings = BTreeMap<(usize, About), Finding>;

/// Evaluates the rules for all their subjects.
pub fn evaluate(rules: &[Checked], scene: &Scene<'_>) -> Findings {
    let index = AlarmIndex::new(rules);
    let mut of_groups = SteadyCache::default();
    if rules.iter().any(Checked::watches_groups) {
        update_groups(index.with(rules), scene, &scene.groups(rules), &mut of_groups);
    }
    evaluate_beside(index.with(rules), scene, &of_groups)
}

/// Like [`evaluate`], given the current findings about groups.
pub(super) fn evaluate_beside(
    rules: IndexedRules<'_>,
    scene: &Scene<'_>,
    of_groups: &SteadyCache<GroupFindings>,
) -> Findings {
    let mut found = Findings::new();
    let (unitless, others): (Vec<_>, Vec<_>) = of_groups.results().partition(|group| group.is_unitless);
    for (subject, finding) in others.into_iter().flat_map(GroupFindings::to_findings) {
        add_worst(&mut found, subject, finding);
    }
    for (subject, finding) in unitless.into_iter().flat_map(GroupFindings::to_findings) {
        found.entry(subject).or_insert(finding);
    }

    if rules.all.iter().any(|rule| matches!(*rule.selector, Selector::Sensors(_))) {
        evaluate_sensors(rules, scene, &mut found);
    }

    for (index, rule) in rules.all.iter().enumerate() {
        match &*rule.selector {
            Selector::Groups(_) | Selector::Sensors(_) => {}
            Selector::Gateways(names) => {
                for (node, is_lost) in scene.gateways.iter().filter(|(node, _)| names.matches(node.as_str())) {
                    let about = About { gateway: Some(node.to_string()), ..About::default() };
                    let observation = Observation { cause: is_lost.then_some(Cause::Lost), ..Observation::default() };
                    let verdict = if *is_lost { Verdict::Wrong } else { Verdict::Right };
                    add_worst(&mut found, (index, about), Finding::new(verdict, observation));
                }
            }
            Selector::Regions(names) => {
                for (about, finding) in of_regions(names, scene) {
                    add_worst(&mut found, (index, about), finding);
                }
            }
        }
    }
    found
}

/// Adds a finding, unless its rule and subject have one with the same or a higher verdict.
fn add_worst(found: &mut Findings, subject: (usize, About), finding: Finding) {
    match found.entry(subject) {
        Entry::Vacant(entry) => drop(entry.insert(finding)),
        Entry::Occupied(mut entry) if finding.verdict > entry.get().verdict => drop(entry.insert(finding)),
        Entry::Occupied(_) => {}
    }
}

/// Adds the findings about sensors.
fn evaluate_sensors(rules: IndexedRules<'_>, scene: &Scene<'_>, found: &mut Findings) {
    let mut watched = Vec::new();
    for sensor in scene.readings {
        watched.extend(rules.of_sensor(scene.region, &sensor.0).into_iter().map(|index| (index, sensor)));
    }
    watched.sort_by_key(|(index, _)| *index);

    for of_rule in watched.chunk_by(|(a, _), (b, _)| a == b) {
        let index = of_rule[0].0;
        for readers::Sensor { key, reading, aliases } in readers::sensors(of_rule.iter().map(|(_, sensor)| *sensor)) {
            let mut finding = Finding { aliases, ..of_sensor(&rules.all[index], key, reading, scene) };
            queued::qualify(&mut finding, [(key, reading)].into_iter(), true, scene);
            add_worst(found, (index, About::of_sensor(key)), finding);
        }
    }
}

/// The findings about the regions with these names, and about a named one that does not exist.
fn of_regions(names: &Names, scene: &Scene<'_>) -> impl Iterator<Item = (About, Finding)> {
    let matching = scene.regions.iter().filter(|(region, _)| names.matches(region.as_str()));
    let matching = matching.map(|(region, is_lost)| (region.to_string(), is_lost.then_some(Cause::Lost)));
    let missing = names.one.iter().filter(|name| !scene.regions.keys().any(|region| region.as_str() == *name));

    matching.chain(missing.map(|name| (name.clone(), Some(Cause::CannotTell)))).map(|(region, cause)| {
        let verdict = match cause {
            None => Verdict::Right,
            Some(_) if scene.begins_for_regions() => Verdict::Wrong,
            Some(_) => Verdict::Between,
        };
        let about = About { other_region: Some(region), ..About::default() };
        (about, Finding::new(verdict, Observation { cause, ..Observation::default() }))
    })
}

/// Like [`evaluate`]. A rule that states no unit first takes that of the values it is compared with, and keeps it.
pub fn evaluate_with_units(rules: &mut [Checked], scene: &Scene<'_>) -> Findings {
    let found = evaluate(rules, scene);
    if limit_units::fix(rules, &found) { evaluate(rules, scene) } else { found }
}

/// Adds the subjects and the members of groups whose last readings have `expired`, and so are not in the scene. Their alarms
/// become pending, so documents record them from then on.
pub(crate) fn add_expired(rules: &[Checked], scene: &Scene<'_>, expired: &[(Key, Reading)], found: &mut Findings) {
    add_expired_members(rules, scene, expired, found);

    for ((index, about), last) in evaluate(rules, &Scene { readings: expired, ..scene.clone() }) {
        let finding = match rules[index].condition {
            // The sensor has been silent since its last reading. That reading must not resolve the alarm when its
            // gateway republishes it.
            Condition::Silent => {
                let margin = Duration::from_millis(u64::from(last.verdict != Verdict::Wrong));
                violation(last.sight, Cause::Silent, last.evidence.map(|time| time + margin))
            }
            Condition::Beyond { .. } => Finding::missing(&last.sight),
            Condition::Disagree | Condition::Lost | Condition::Unhealthy => continue,
        };
        found.entry((index, about)).or_insert(finding);
    }
}

/// Lets the groups whose members do not stand in for each other have the `expired` sensors as failed members.
fn add_expired_members(rules: &[Checked], scene: &Scene<'_>, expired: &[(Key, Reading)], found: &mut Findings) {
    let needs_all = |finding: &Finding| finding.members.as_ref().is_some_and(|it| it.combination != Combination::Mean);
    if !found.values().any(needs_all) {
        return;
    }

    let mut readings = BTreeMap::new();
    for (key, last) in expired {
        let note = Some("there is no reading".to_owned());
        readings.insert(key.clone(), Reading { value: None, quality: Quality::Bad, note, ..last.clone() });
    }
    readings.extend(scene.readings.iter().cloned());
    let readings: Vec<_> = readings.into_iter().collect();

    // `evaluate_groups` would leave out a sum that lacks a term, as unitless.
    for (subject, whole) in evaluate(rules, &Scene { readings: &readings, ..scene.clone() }) {
        if let Some(finding) = found.get_mut(&subject).filter(|finding| needs_all(finding) && needs_all(&whole)) {
            finding.members = whole.members;
        }
    }
}

/// Maximum number of estimates computed for the changes between two evaluations.
const EXCURSION_ESTIMATES_MAX: usize = 2000;

/// The limit violations of rules without delay that occur while `changes` arrive, in order. They are put into `groups`,
/// which hold the readings from before them.
pub(super) fn excursions(
    rules: IndexedRules<'_>,
    scene: &Scene<'_>,
    mut groups: Option<&mut Groups>,
    changes: &[(Key, Reading)],
) -> Findings {
    let mut found = Findings::new();
    let mut estimates = 0;

    for (key, reading) in changes {
        let mut findings = of_reading(rules, Checked::is_instant, key, reading, scene);
        if estimates < EXCURSION_ESTIMATES_MAX
            && let Some(groups) = &mut groups
        {
            groups.put(scene.region, &key.origin, &key.channel, reading);
            let of_groups = of_groups_with(rules, Checked::is_instant, key, groups, scene);
            estimates += usize::from(!of_groups.is_empty());
            findings.extend(of_groups);
        }

        // The sensor's gateway reports what was queued, since the times of those changes are unknown.
        if reading.queued_s.is_some() {
            continue;
        }
        for (subject, finding) in findings.into_iter().filter(|(_, finding)| finding.sight.is_beyond_limit()) {
            let own_cause = of_sensor(&rules.all[subject.0], key, reading, scene).sight.cause;
            let first = found.entry(subject).or_insert(finding.measured_at(reading.time, false));
            if first.trigger.is_none() && own_cause == first.sight.cause {
                first.trigger = Some(key.clone());
            }
        }
    }
    found
}

/// Evaluates the selected sensor rules for one reading.
pub(super) fn of_reading(
    rules: IndexedRules<'_>,
    is_selected: fn(&Checked) -> bool,
    key: &Key,
    reading: &Reading,
    scene: &Scene<'_>,
) -> Findings {
    let mut found = Findings::new();
    for index in rules.of_sensor(scene.region, key).into_iter().filter(|index| is_selected(&rules.all[*index])) {
        found.insert((index, About::of_sensor(key)), of_sensor(&rules.all[index], key, reading, scene));
    }
    found
}

impl Scene<'_> {
    /// The groups of its readings, as far as these rules may need them.
    pub(super) fn groups(&self, rules: &[Checked]) -> Groups {
        // Every sensor is also in the automatic group of its channel. Hardly any alarm watches those.
        let needs_automatic = rules.iter().any(|rule| rule.watches_any_sensor(self.region, self.rules));
        let fusion = self.rules.clone();
        let mut groups = if needs_automatic { Groups::new(fusion) } else { Groups::without_automatic(fusion) };
        for (key, reading) in self.readings {
            groups.put(self.region, &key.origin, &key.channel, reading);
        }
        groups
    }

    /// A reading's calibrated value, whatever its quality.
    pub(super) fn value(&self, key: &Key, reading: &Reading) -> Option<f64> {
        self.rules.calibrated(self.region, &key.origin, &key.channel, reading).or(reading.value)
    }

    fn observation(&self, key: &Key, reading: &Reading) -> Observation {
        Observation {
            value: self.value(key, reading),
            sigma: reading.sigma,
            unit: reading.unit.clone(),
            ..Observation::default()
        }
    }

    /// The observation of a reading whose value does not count, with the reason.
    fn without_value(&self, key: &Key, reading: &Reading) -> Observation {
        let detail = Some(gap::describe(key, reading, self).into());
        Observation { unit: reading.unit.clone(), detail, ..Observation::default() }
    }

    pub(super) fn is_current(&self, key: &Key, reading: &Reading) -> bool {
        self.is_within(reading, self.rules.ttl_of(self.region, &key.origin, &key.channel, reading.interval_s))
    }

    fn is_within(&self, reading: &Reading, age_ms: u64) -> bool {
        i128::from(self.at.millis_after(reading.time)) < i128::from(age_ms)
    }

    /// Whether this region raises alarms about regions. To avoid duplicates, only the first region that is not lost
    /// does.
    fn begins_for_regions(&self) -> bool {
        let first = self.regions.iter().find(|(_, is_lost)| !**is_lost);
        first.is_none_or(|(first, _)| first == self.region)
    }
}

fn of_sensor(rule: &Checked, key: &Key, reading: &Reading, scene: &Scene<'_>) -> Finding {
    let finding = if rule.condition == Condition::Silent {
        of_silence(rule, key, reading, scene)
    } else {
        of_limits(rule, key, reading, scene)
    };

    let awaits_retry = reading.retry_s.is_some_and(gap::is_soon);
    Finding { awaits_retry, ..finding }.measured_at(reading.time, rule.condition == Condition::Silent)
}

/// Whether a sensor is silent.
fn of_silence(rule: &Checked, key: &Key, reading: &Reading, scene: &Scene<'_>) -> Finding {
    if reading.value.is_none() || reading.quality == Quality::Bad {
        let finding = violation(scene.without_value(key, reading), Cause::Silent, None);
        return Finding { grace: gap::grace(reading.retry_s), ..finding };
    }

    let is_within_ttl = rule.delay().is_zero() && scene.is_current(key, reading);
    if is_within_ttl || scene.is_within(reading, rule.rule().for_ms.max(1)) {
        Finding::new(Verdict::Right, scene.observation(key, reading))
    } else {
        // The last reading shows since when the sensor is silent, so the alarm need not wait.
        violation(scene.observation(key, reading), Cause::Silent, Some(reading.time))
    }
}

/// Whether a sensor's value is beyond a limit, or is missing.
fn of_limits(rule: &Checked, key: &Key, reading: &Reading, scene: &Scene<'_>) -> Finding {
    let is_difference = units::names_difference(key.channel.as_str());
    let is_current = scene.is_current(key, reading);
    if is_current && reading.usable_value().is_some() {
        return compare(rule, scene.observation(key, reading), is_difference);
    }

    let is_urgent = is_current && shows_excursion(rule, key, reading, scene);
    let grace = if is_urgent { Duration::ZERO } else { gap::grace(reading.retry_s) };
    Finding { grace, ..compare(rule, scene.without_value(key, reading), is_difference) }
}

/// Whether a sensor has measured a value beyond the limit, even if that is doubted.
fn shows_excursion(rule: &Checked, key: &Key, reading: &Reading, scene: &Scene<'_>) -> bool {
    let is_difference = units::names_difference(key.channel.as_str());
    reading.quality != Quality::Bad
        && compare(rule, scene.observation(key, reading), is_difference).sight.is_beyond_limit()
}

/// Whether a value is beyond a limit in the rule's unit too. Its finder may not have known which unit the region chose.
pub(super) fn is_still_beyond(rule: &Checked, about: &About, observation: &Observation) -> bool {
    let is_difference = about.sensor_key().is_some_and(|key| units::names_difference(key.channel.as_str()));
    about.sensor.is_none()
        || !observation.is_beyond_limit()
        || observation.unit.as_ref().is_none_or(|unit| rule.units.is_empty() || rule.units.contains(unit))
        || compare(rule, Observation { cause: None, ..observation.clone() }, is_difference).sight.cause
            == observation.cause
}

/// Compares a value with the limits. Without a value the cause is `CannotTell`.
fn compare(rule: &Checked, observation: Observation, is_difference: bool) -> Finding {
    let Condition::Beyond { above, below, until } = rule.condition else {
        return Finding::new(Verdict::Between, observation);
    };
    let observation = limit_units::convert(rule, observation, is_difference);
    let Some(value) = observation.value else { return violation(observation, Cause::CannotTell, None) };

    let is_back = until.is_none_or(|until| if above.is_some() { value <= until } else { value >= until });
    if above.is_some_and(|limit| value > limit) {
        violation(Observation { limit: above, ..observation }, Cause::Above, None)
    } else if below.is_some_and(|limit| value < limit) {
        violation(Observation { limit: below, ..observation }, Cause::Below, None)
    } else {
        Finding::new(if is_back { Verdict::Right } else { Verdict::Between }, observation)
    }
}

fn violation(observation: Observation, cause: Cause, since: Option<Wall>) -> Finding {
    let grace = if matches!(cause, Cause::CannotTell | Cause::Silent) { gap::grace(None) } else { Duration::ZERO };
    Finding { since, grace, ..Finding::new(Verdict::Wrong, Observation { cause: Some(cause), ..observation }) }
}

#[cfg(test)]
mod tests;
