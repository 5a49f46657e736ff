//! Evaluates rules against groups, sensors and gateways at one instant.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;

use crate::data::alarm::about::{About, Cause, Observation};
use crate::data::alarm::contradiction::Contradiction;
use crate::data::alarm::index::{AlarmIndex, IndexedRules};
use crate::data::alarm::problems::ProblemId;
use crate::data::alarm::rule::{Checked, Condition, Names, Selector};
use crate::data::alarm::{flapping, gap, limit_units, queued, readers};
use crate::data::fusion::derived::Operation;
use crate::data::fusion::estimate::{Contribution, Estimate, Status};
use crate::data::fusion::groups::{GroupKey, Groups, Steady, SteadyCache};
use crate::data::fusion::kind::Kind;
use crate::data::fusion::params::Rules;
use crate::data::fusion::partial::Sensor;
use crate::data::fusion::rejection::Rejection;
use crate::data::fusion::units;
use crate::data::state::entry::Key;
use crate::id::{NodeId, RegionId};
use crate::reading::{Quality, Reading};
use crate::time::Wall;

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
    /// Whether it rests on a bridge's cache, or on values that were queued for longer than their `ttl`. It resolves no
    /// alarm then.
    pub(crate) may_be_outdated: bool,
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

    /// Sets the evidence. With `must_be_new`, the reading that an alarm fired on does not resolve that alarm.
    fn measured_at(self, time: Wall, must_be_new: bool) -> Self {
        let margin = Duration::from_millis(u64::from(must_be_new && self.verdict != Verdict::Wrong));
        Self { evidence: Some(time - margin), ..self }
    }
}

/// All findings, by rule index and subject.
pub type Findings = BTreeMap<(usize, About), Finding>;

/// The findings about one estimate.
#[derive(Clone, Debug)]
pub(super) struct GroupFindings {
    pub about: About,
    by_rule: Vec<(usize, Finding)>,
    /// Whether they count only if their subject has no other: a failed sensor reports no unit, so it is grouped apart from
    /// the others.
    is_unitless: bool,
}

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

/// The findings about groups, except the unitless ones.
pub(super) fn evaluate_groups(rules: &[Checked], scene: &Scene<'_>) -> Findings {
    let mut of_groups = SteadyCache::default();
    update_groups(AlarmIndex::new(rules).with(rules), scene, &scene.groups(rules), &mut of_groups);

    let mut found = Findings::new();
    for (subject, finding) in
        of_groups.results().filter(|group| !group.is_unitless).flat_map(GroupFindings::to_findings)
    {
        add_worst(&mut found, subject, finding);
    }
    found
}

/// Brings the findings about `groups`, which hold the readings of the scene, up to date.
pub(super) fn update_groups(
    rules: IndexedRules<'_>,
    scene: &Scene<'_>,
    groups: &Groups,
    findings: &mut SteadyCache<GroupFindings>,
) {
    let mut subjects = groups.subjects();
    subjects.retain(|(key, region)| region.is_some() && !watching_rules(rules, key, scene.region).is_empty());

    let has_queued = scene.readings.iter().any(|(_, reading)| reading.queued_s.is_some() || reading.may_be_cached());
    let by_key = LazyCell::new(|| scene.readings.iter().map(|sensor| (&sensor.0, sensor)).collect::<BTreeMap<_, _>>());
    let reading_of = |sensor: &Sensor| by_key.get(&Key::new(sensor.node.clone(), sensor.channel.clone())).copied();

    findings.update(groups, subjects, scene.at, |key, _| {
        evaluate_group(rules, scene, groups, key, has_queued, &reading_of)
    });
}

/// The findings about a group, and for how long they stay as they are. `has_queued` is false if no reading of any group has
/// waited at a broker or in a cache.
fn evaluate_group<'a>(
    rules: IndexedRules<'_>,
    scene: &Scene<'a>,
    groups: &Groups,
    key: &GroupKey,
    has_queued: bool,
    reading_of: &impl Fn(&Sensor) -> Option<&'a (Key, Reading)>,
) -> (GroupFindings, Option<Steady>) {
    // Most findings need only the estimate, so the sensors are looked up on demand.
    let estimate = groups.estimate(key, Some(scene.region), scene.at);
    let parts = LazyCell::new(|| parts(groups, key, scene));
    let sensors = |is_selected: fn(&Contribution) -> bool| -> Vec<&(Key, Reading)> {
        parts.iter().filter(|part| is_selected(part)).filter_map(|part| reading_of(&part.sensor)).collect()
    };
    let current = LazyCell::new(|| sensors(|part| !is_stale(part)));
    let retry_s = LazyCell::new(|| {
        let retries = sensors(|_| true).into_iter().filter_map(|(_, reading)| reading.retry_s);
        retries.filter(|retry_s| gap::is_soon(*retry_s)).max()
    });

    let has_failed =
        !estimate.rejected.is_empty() && current.iter().any(|(_, reading)| reading.quality == Quality::Bad);
    // An estimate also changes when the reading of one sensor expires.
    let time = groups.newest_of(key, scene.region).unwrap_or(scene.at);
    let is_partial = estimate.stale > 0;
    let has_only_switches = estimate.subject.unit.is_none() && {
        let mut values = current.iter().filter_map(|(_, reading)| reading.value).peekable();
        values.peek().is_some() && values.all(flapping::is_switch_value)
    };

    let watching = watching_rules(rules, key, scene.region);
    let mut by_rule = Vec::with_capacity(watching.len());
    for index in watching {
        let rule = &rules.all[index];
        let mut finding = of_group(rule, &estimate, || &parts).measured_at(time, is_partial);
        finding.is_partial = is_partial;
        finding.has_only_switches = has_only_switches;
        finding.is_of_mean = is_of_mean(&estimate);
        finding.has_outvoted = has_outvoted(&estimate);
        finding.failed_member = has_failed.then(|| gap::grace(*retry_s));

        if estimate.status != Status::Ok {
            let why = if is_contradiction(&estimate) { "the sensors differ: " } else { "" };
            let described = gap::describe_all(&sensors(|_| true), scene).map(|all| format!("{why}{all}").into());
            finding.sight.detail = finding.sight.detail.or(described);
        }
        if finding.sight.value.is_none() {
            qualify_missing(&mut finding, rule, &estimate, &current, *retry_s, scene);
        }
        if is_partial && finding.verdict == Verdict::Right {
            finding.contradicted_until = contradicted_until(rule, &estimate, &sensors(is_stale), scene);
        }
        if has_queued {
            let voters = sensors(|part| !is_stale(part) && part.rejection() != Some(Rejection::Copy));
            let members = voters.into_iter().map(|(key, reading)| (key, reading));
            let needs_all = estimate.derived.is_some() || estimate.kind == Kind::Alarm || has_only_switches;
            queued::qualify(&mut finding, members, needs_all, scene);
        }
        by_rule.push((index, finding));
    }

    // Only good findings are kept: the others tell ages. A queued value counts or not by its age, too.
    let is_good = by_rule.iter().all(|(_, finding)| finding.verdict == Verdict::Right);
    let may_keep = is_good && !(has_queued && current.iter().any(|(_, reading)| reading.queued_s.is_some()));
    let steady = may_keep.then(|| groups.steady(key, Some(scene.region), &estimate, scene.at)).flatten();
    let steady =
        steady.filter(|steady| by_rule.iter().all(|(index, _)| stays_right(&rules.all[*index], &estimate, steady)));

    let is_unitless = key.measures.is_none() && estimate.status == Status::Insufficient;
    (GroupFindings { about: about_group(key, scene.region), by_rule, is_unitless }, steady)
}

/// Whether a rule is satisfied by every value that a steady estimate can take as its readings age.
fn stays_right(rule: &Checked, estimate: &Estimate, steady: &Steady) -> bool {
    let is_right = |value: f64| {
        let observation =
            Observation { value: Some(value), unit: estimate.subject.unit.clone(), ..Observation::default() };
        compare(rule, observation, estimate.is_difference()).verdict == Verdict::Right
    };
    !rule.has_limit() || steady.values.is_some_and(|values| is_right(values.lo) && is_right(values.hi))
}

impl GroupFindings {
    fn to_findings(&self) -> impl Iterator<Item = ((usize, About), Finding)> {
        self.by_rule.iter().map(|(index, finding)| ((*index, self.about.clone()), finding.clone()))
    }
}

/// Sets how long a group with these `current` sensors may be without a value.
fn qualify_missing(
    finding: &mut Finding,
    rule: &Checked,
    estimate: &Estimate,
    current: &[&(Key, Reading)],
    retry_s: Option<u32>,
    scene: &Scene<'_>,
) {
    finding.contradiction =
        is_contradiction(estimate).then(|| Contradiction::among(current.iter().map(|(_, reading)| reading)));
    finding.awaits_retry = retry_s.is_some();

    let mut unusable = current.iter().filter(|(_, reading)| reading.usable_value().is_none());
    let is_urgent = estimate.status == Status::Inconsistent
        || unusable.any(|(key, reading)| shows_excursion(rule, key, reading, scene));
    finding.grace = if is_urgent { Duration::ZERO } else { gap::grace(retry_s) };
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
#[doc(hidden)]
pub fn evaluate_with_units(rules: &mut [Checked], scene: &Scene<'_>) -> Findings {
    let found = evaluate(rules, scene);
    if limit_units::fix(rules, &found) { evaluate(rules, scene) } else { found }
}

/// Whether the sensors of an estimate contradict each other. An extreme is also inconsistent if a sensor is beyond its
/// range, and a smoke detector that is must not wait for its next reading.
fn is_contradiction(estimate: &Estimate) -> bool {
    let is_extreme =
        estimate.kind == Kind::Alarm || matches!(estimate.derived, Some(Operation::Minimum | Operation::Maximum));
    let is_out_of_range =
        estimate.rejected.iter().any(|rejected| Rejection::parse(&rejected.reason) == Rejection::Range);
    estimate.status == Status::Inconsistent && !(is_extreme && is_out_of_range)
}

/// Whether an estimate is a mean, or is derived from a fixed set of them.
fn is_of_mean(estimate: &Estimate) -> bool {
    matches!(estimate.kind, Kind::Amount | Kind::Direction)
        && !matches!(estimate.derived, Some(Operation::Sum | Operation::Minimum | Operation::Maximum))
}

fn has_outvoted(estimate: &Estimate) -> bool {
    let mut reasons = estimate.rejected.iter().map(|rejected| Rejection::parse(&rejected.reason));
    reasons.any(|reason| matches!(reason, Rejection::Outlier | Rejection::Other(_)))
}

/// The sensors of a group, sorted by their values.
fn parts(groups: &Groups, key: &GroupKey, scene: &Scene<'_>) -> Vec<Contribution> {
    let (_, mut parts) = groups.explain(key, Some(scene.region), scene.at);
    parts.sort_by(|a, b| a.value.unwrap_or(f64::MIN).total_cmp(&b.value.unwrap_or(f64::MIN)));
    parts
}

fn is_stale(part: &Contribution) -> bool {
    part.rejection() == Some(Rejection::Stale)
}

/// The latest expiry time among the `expired` readings that could contradict a good estimate.
fn contradicted_until(
    rule: &Checked,
    estimate: &Estimate,
    expired: &[&(Key, Reading)],
    scene: &Scene<'_>,
) -> Option<Wall> {
    let mut expiries = Vec::new();
    for (key, reading) in expired {
        let last = of_sensor(rule, key, reading, &Scene { at: reading.time, ..scene.clone() }).sight;
        let contradicts = match estimate.derived {
            Some(Operation::Maximum) => last.cause == Some(Cause::Above),
            Some(Operation::Minimum) => last.cause == Some(Cause::Below),
            Some(_) => false,
            None => rule.condition == Condition::Disagree || last.is_beyond_limit(),
        };
        if contradicts {
            let ttl_ms = scene.rules.ttl_of(scene.region, &key.origin, &key.channel, reading.interval_s);
            expiries.push(reading.time + Duration::from_millis(ttl_ms));
        }
    }

    let is_outvoted = estimate.derived.is_none() && estimate.used > expiries.len() as u64;
    if is_outvoted { None } else { expiries.into_iter().max() }
}

/// Adds the subjects whose last readings have `expired`. Their alarms become pending, so documents record them from
/// then on.
pub(crate) fn add_expired(rules: &[Checked], expired: &Scene<'_>, found: &mut Findings) {
    for ((index, about), last) in evaluate(rules, expired) {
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
            found.entry(subject).or_insert(finding.measured_at(reading.time, false));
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

/// Evaluates the selected rules for a sensor's groups.
pub(super) fn of_groups_with(
    rules: IndexedRules<'_>,
    is_selected: fn(&Checked) -> bool,
    key: &Key,
    groups: &Groups,
    scene: &Scene<'_>,
) -> Findings {
    let mut found = Findings::new();
    for (group, _) in groups.of(&Sensor { node: key.origin.clone(), channel: key.channel.clone() }) {
        let mut watching = watching_rules(rules, group, scene.region);
        watching.retain(|index| is_selected(&rules.all[*index]));
        if watching.is_empty() {
            continue;
        }

        let estimate = groups.estimate(group, Some(scene.region), scene.at);
        let parts = LazyCell::new(|| parts(groups, group, scene));
        for index in watching {
            found.insert((index, about_group(group, scene.region)), of_group(&rules.all[index], &estimate, || &parts));
        }
    }
    found
}

/// The indexes of the rules that watch a group.
fn watching_rules(rules: IndexedRules<'_>, key: &GroupKey, region: &RegionId) -> Vec<usize> {
    let name = key.rule.as_deref().unwrap_or(region.as_str());
    let mut indices = rules.of_group(name);
    indices.retain(|index| rules.all[*index].watches_group(name, key.rule.is_some(), &key.quantity));
    indices
}

/// A group as an alarm subject.
fn about_group(key: &GroupKey, region: &RegionId) -> About {
    let name = key.rule.clone().unwrap_or_else(|| region.to_string());
    About { group: Some(name), quantity: Some(key.quantity.clone()), ..About::default() }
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

fn of_group<'a>(rule: &Checked, estimate: &Estimate, parts: impl Fn() -> &'a [Contribution]) -> Finding {
    let is_sure = estimate.status == Status::Ok;
    let observation = Observation {
        value: if is_sure { estimate.value } else { None },
        sigma: if is_sure { estimate.sigma } else { None },
        unit: estimate.subject.unit.clone(),
        ..Observation::default()
    };
    match (rule.condition, estimate.status) {
        (Condition::Disagree, Status::Inconsistent) => violation(observation, Cause::Disagree, None),
        (Condition::Disagree, Status::Ok) => Finding::new(Verdict::Right, observation),
        // No sensors are left to disagree.
        (Condition::Disagree, Status::Insufficient) => Finding::new(Verdict::Between, observation),
        (_, Status::Inconsistent) if estimate.kind == Kind::Amount && estimate.derived.is_none() => {
            of_differing(rule, estimate, parts(), &observation)
        }
        _ => compare(rule, observation, estimate.is_difference()),
    }
}

/// The finding for sensors that contradict each other. It has a value if it is the same whichever of them is right.
fn of_differing(rule: &Checked, estimate: &Estimate, parts: &[Contribution], blank: &Observation) -> Finding {
    let of = |value| compare(rule, Observation { value, ..blank.clone() }, estimate.is_difference());
    let Some(interval) = estimate.interval else { return of(None) };

    let voters = parts.iter().filter(|part| !is_stale(part) && part.rejection() != Some(Rejection::Copy));
    let values: Vec<f64> =
        voters.filter_map(|part| part.value).filter(|value| (interval.lo..=interval.hi).contains(value)).collect();
    // A group that is too large to list its sensors has only its interval, whose ends nobody has measured.
    let low = of(values.first().copied().or(Some(interval.lo)));
    let high = of(values.last().copied().or(Some(interval.hi)));
    let worst_excess = [&low, &high].into_iter().filter_map(|end| end.sight.excess()).reduce(f64::max);

    let finding = match low.sight.cause {
        cause if cause != high.sight.cause => of(None),
        _ if values.is_empty() => of(estimate.value),
        // The reading that is nearer to the limit never overstates an excursion.
        Some(Cause::Above) => low,
        Some(_) => high,
        None => [low, high].into_iter().find(|end| end.verdict != Verdict::Right).unwrap_or_else(|| of(estimate.value)),
    };
    Finding { worst_excess, ..finding }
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
mod tests {
    use super::*;
    use crate::data::alarm::rule::{Rule, When};
    use crate::data::fusion::derived::DerivedRule;
    use crate::data::fusion::params::{FusionParams, GroupRule};
    use crate::id::Channel;

    const NOW: Wall = Wall::from_millis(1_700_000_000_000);

    fn reading(node: &str, channel: &str, value: f64, age_s: u64) -> (Key, Reading) {
        let time = Wall::from_millis(NOW.as_millis() - age_s * 1000);
        let key = Key::new(NodeId::new(node).unwrap(), Channel::new(channel).unwrap());
        (key, Reading { sigma: Some(0.1), unit: Some("°C".into()), ..Reading::new(value, time) })
    }

    /// The verdict and the cause that one rule finds for each subject.
    fn seen(rule: Rule, readings: &[(Key, Reading)]) -> Vec<(String, Verdict, Option<Cause>)> {
        let cold = GroupRule { name: "cold".into(), channels: vec!["cold/**".into()], ..GroupRule::default() };
        let rules = Rules::new(FusionParams { groups: vec![cold], ..FusionParams::default() }).unwrap();
        let gateways = BTreeMap::from([(NodeId::new("gw-1").unwrap(), false), (NodeId::new("gw-2").unwrap(), true)]);
        let region = RegionId::new("main").unwrap();
        let regions = [("bremen", true), ("main", false), ("ulm", false)];
        let regions = regions.map(|(name, is_lost)| (RegionId::new(name).unwrap(), is_lost)).into();
        let scene = Scene { at: NOW, region: &region, rules: &rules, readings, gateways: &gateways, regions: &regions };
        let checked = Rule { name: "n".into(), ..rule }.check().unwrap();
        let found = evaluate(&[checked], &scene).into_iter();
        found.map(|((_, about), finding)| (about.to_string(), finding.verdict, finding.sight.cause)).collect()
    }

    fn one(text: &str, verdict: Verdict, cause: Option<Cause>) -> Vec<(String, Verdict, Option<Cause>)> {
        vec![(text.to_owned(), verdict, cause)]
    }

    #[test]
    fn a_group_is_compared_by_its_estimate_and_is_never_right_without_one() {
        let rule = || Rule { group: Some("*".into()), above: Some(5.0), until: Some(4.5), ..Rule::default() };
        let three =
            |value: f64, age: u64| ["gw-1", "gw-2", "gw-3"].map(|node| reading(node, "cold/temp", value, age)).to_vec();
        assert_eq!(seen(rule(), &three(5.3, 1)), one("cold temp", Verdict::Wrong, Some(Cause::Above)));
        assert_eq!(seen(rule(), &three(4.7, 1)), one("cold temp", Verdict::Between, None));
        assert_eq!(seen(rule(), &three(4.4, 1)), one("cold temp", Verdict::Right, None));
        assert_eq!(seen(rule(), &three(4.4, 4000)), one("cold temp", Verdict::Wrong, Some(Cause::CannotTell)));
        let torn = [1.0, 9.0].map(|value| reading(&format!("gw-{value}"), "cold/temp", value, 1));
        assert_eq!(seen(rule(), &torn), one("cold temp", Verdict::Wrong, Some(Cause::CannotTell)));
        let disagree = Rule { group: Some("cold".into()), when: Some(When::Disagree), ..Rule::default() };
        assert_eq!(seen(disagree.clone(), &torn), one("cold temp", Verdict::Wrong, Some(Cause::Disagree)));
        assert_eq!(seen(disagree, &three(9.0, 1)), one("cold temp", Verdict::Right, None));
    }

    #[test]
    fn sensors_that_contradict_each_other_on_one_side_of_the_limit_are_compared_with_it() {
        let rule = || Rule { group: Some("cold".into()), above: Some(-15.0), ..Rule::default() };
        let pair = |a, b| [reading("gw-1", "cold/temp", a, 1), reading("gw-2", "cold/temp", b, 1)];
        assert_eq!(seen(rule(), &pair(-22.0, -18.0)), one("cold temp", Verdict::Right, None));
        assert_eq!(seen(rule(), &pair(2.0, 6.0)), one("cold temp", Verdict::Wrong, Some(Cause::Above)));
        assert_eq!(seen(rule(), &pair(-18.0, -12.0)), one("cold temp", Verdict::Wrong, Some(Cause::CannotTell)));
    }

    #[test]
    fn a_failed_sensor_without_a_unit_does_not_ring_for_a_healthy_group() {
        let rule = || Rule { group: Some("cold".into()), above: Some(8.0), ..Rule::default() };
        let mut all = ["gw-1", "gw-2", "gw-3", "gw-4"].map(|node| reading(node, "cold/temp", 4.0, 1));
        all[3].1 = Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, NOW) };
        assert_eq!(seen(rule(), &all), one("cold temp", Verdict::Right, None));
        assert_eq!(seen(rule(), &all[3..]), one("cold temp", Verdict::Wrong, Some(Cause::CannotTell)));
    }

    #[test]
    fn a_value_that_is_back_before_the_next_look_is_found_by_rules_without_delay() {
        let of_sensor = Rule { name: "s".into(), sensor: Some("door".into()), above: Some(0.5), ..Rule::default() };
        let of_group = Rule { name: "g".into(), sensor: None, group: Some("main".into()), ..of_sensor.clone() };
        let delayed = Rule { for_ms: 5000, ..of_sensor.clone() };
        let checked = [of_sensor, of_group, delayed].map(|rule| rule.check().unwrap());
        let (region, rules) = (RegionId::new("main").unwrap(), Rules::default());
        let (gateways, regions) = (&BTreeMap::new(), &BTreeMap::new());
        let scene = Scene { at: NOW, region: &region, rules: &rules, readings: &[], gateways, regions };
        let changes = [0.0, 1.0, 0.0].map(|value| reading("gw-1", "door", value, 0));
        let found =
            excursions(AlarmIndex::new(&checked).with(&checked), &scene, Some(&mut scene.groups(&checked)), &changes)
                .into_iter();
        let found: Vec<_> = found.map(|((at, _), finding)| (at, finding.sight.value)).collect();
        assert_eq!(found, [(0, Some(1.0)), (1, Some(1.0))]);
    }

    #[test]
    fn gateways_with_the_same_channel_are_found_by_the_name_of_their_region_alone() {
        let lobby = ["gw-1", "gw-2"].map(|node| reading(node, "temp", 9.0, 1));
        let of = |group: &str| Rule { group: Some(group.into()), above: Some(5.0), ..Rule::default() };
        assert_eq!(seen(of("main"), &lobby), one("main temp", Verdict::Wrong, Some(Cause::Above)));
        assert_eq!(seen(of("*"), &lobby), []);
    }

    #[test]
    fn a_sensor_is_silent_since_its_last_word() {
        let silent =
            Rule { sensor: Some("gw-1:cold/*".into()), when: Some(When::Silent), for_ms: 900_000, ..Rule::default() };
        let at = |age| {
            seen(silent.clone(), &[reading("gw-1", "cold/temp", 3.0, age), reading("gw-2", "cold/temp", 3.0, age)])
        };
        assert_eq!(at(899), one("gw-1:cold/temp", Verdict::Right, None));
        assert_eq!(at(900), one("gw-1:cold/temp", Verdict::Wrong, Some(Cause::Silent)));
        let (key, mut failed) = reading("gw-1", "cold/temp", 3.0, 1);
        (failed.value, failed.quality) = (None, Quality::Bad);
        assert_eq!(seen(silent, &[(key, failed)]), one("gw-1:cold/temp", Verdict::Wrong, Some(Cause::Silent)));
    }

    #[test]
    fn a_sensor_that_its_gateway_doubts_has_no_value_to_compare() {
        let rule = || Rule { sensor: Some("cold/temp".into()), below: Some(2.0), until: Some(2.5), ..Rule::default() };
        let (key, good) = reading("gw-1", "cold/temp", 1.0, 1);
        let seen = |reading: Reading| seen(rule(), &[(key.clone(), reading)]).remove(0);
        assert_eq!(seen(good.clone()).2, Some(Cause::Below));
        assert_eq!(seen(Reading { value: Some(2.2), ..good.clone() }).1, Verdict::Between);
        assert_eq!(seen(Reading { value: Some(2.5), ..good.clone() }).1, Verdict::Right);
        let doubted = Reading { value: Some(3.0), quality: Quality::Uncertain, ..good };
        assert_eq!(seen(doubted).2, Some(Cause::CannotTell));
    }

    #[test]
    fn a_statistical_mark_does_not_hide_a_value() {
        let rule = Rule { sensor: Some("rack".into()), above: Some(35.0), ..Rule::default() };
        let (key, hot) = reading("gw-1", "rack", 44.0, 1);
        let marked = Reading { quality: Quality::Uncertain, note: Some("drift".into()), ..hot };
        assert_eq!(seen(rule, &[(key, marked)])[0].2, Some(Cause::Above));
    }

    #[test]
    fn a_value_is_converted_to_the_stated_unit_or_cannot_be_compared() {
        let cause = |unit: &str| {
            let rule = Rule { sensor: Some("t".into()), above: Some(40.0), unit: Some(unit.into()), ..Rule::default() };
            seen(rule, &[reading("gw-1", "t", 10.0, 1)])[0].2
        };
        assert_eq!(["°C", "°F", "hPa"].map(cause), [None, Some(Cause::Above), Some(Cause::CannotTell)]);
    }

    #[test]
    fn a_difference_is_converted_by_scale_only() {
        let of = vec!["flow".into(), "return".into()];
        let spread = DerivedRule { name: "spread".into(), operation: Operation::Difference, of, quantity: None };
        let rules = Rules::new(FusionParams { derived: vec![spread], ..FusionParams::default() }).unwrap();
        let readings = [("flow", 42.0), ("return", 40.0), ("delta_t", 2.0)].map(|(it, v)| reading("gw-1", it, v, 1));
        let (region, gateways, regions) = (&RegionId::new("main").unwrap(), &BTreeMap::new(), &BTreeMap::new());
        let scene = Scene { at: NOW, region, rules: &rules, readings: &readings, gateways, regions };
        for (unit, value, limit_in_celsius) in [("K", 2.0, 9.0), ("°F", 3.6, 5.0)] {
            let rule = Rule { name: "n".into(), below: Some(9.0), unit: Some(unit.into()), ..Rule::default() };
            let derived = Rule { group: Some("spread".into()), ..rule.clone() };
            let checked = [derived, Rule { sensor: Some("delta_t".into()), ..rule }].map(|rule| rule.check().unwrap());
            let found: Vec<f64> =
                evaluate(&checked, &scene).values().filter_map(|finding| finding.sight.value).collect();
            assert!(found.len() == 2 && found.iter().all(|found| (found - value).abs() < 1e-9), "{found:?}");
            assert!((checked[0].limits_in(Some("°C"), true)[1].unwrap() - limit_in_celsius).abs() < 1e-9);
        }
    }

    #[test]
    fn gateways_are_lost_or_there() {
        let rule = |name: &str| Rule { gateway: Some(name.into()), when: Some(When::Lost), ..Rule::default() };
        assert_eq!(seen(rule("gw-2"), &[]), one("gw-2", Verdict::Wrong, Some(Cause::Lost)));
        assert_eq!(seen(rule("*"), &[]).len(), 2);
    }

    #[test]
    fn of_a_lost_region_the_first_other_one_tells() {
        let rule = |name: &str| Rule { region: Some(name.into()), when: Some(When::Lost), ..Rule::default() };
        assert_eq!(seen(rule("bremen"), &[]), one("bremen", Verdict::Wrong, Some(Cause::Lost)));
        assert_eq!(seen(rule("ulm"), &[]), one("ulm", Verdict::Right, None));
        assert_eq!(seen(rule("*"), &[]).len(), 3);
        assert_eq!(seen(rule("berlin"), &[]), one("berlin", Verdict::Wrong, Some(Cause::CannotTell)), "there is none");

        let regions = ["bremen", "main", "ulm"].map(|name| (RegionId::new(name).unwrap(), name == "bremen")).into();
        let (ulm, rules, gateways) = (RegionId::new("ulm").unwrap(), Rules::default(), BTreeMap::new());
        let scene =
            Scene { at: NOW, region: &ulm, rules: &rules, readings: &[], gateways: &gateways, regions: &regions };
        let checked = Rule { name: "n".into(), ..rule("bremen") }.check().unwrap();
        let verdicts: Vec<_> = evaluate(&[checked], &scene).into_values().map(|finding| finding.verdict).collect();
        assert_eq!(verdicts, [Verdict::Between]);
    }
}
