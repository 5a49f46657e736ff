//! Evaluates rules against the estimates of groups.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::members::Input;
use super::{compare, left_out, of_sensor, shows_excursion};
use crate::data::alarm::about::{About, Cause, DETAIL_CHARS_MAX, Observation, is_switch_value};
use crate::data::alarm::contradiction::Contradiction;
use crate::data::alarm::finding::{Combination, Finding, Findings, LostSensors, Members, Verdict, violation};
use crate::data::alarm::index::IndexedRules;
use crate::data::alarm::rule::{CheckedRule, Condition};
use crate::data::alarm::scene::Scene;
use crate::data::alarm::{gap, queued};
use crate::data::state::entry::Key;
use sensorctl_fusion::derived::Operation;
use sensorctl_fusion::estimate::{Contribution, Estimate, Status};
use sensorctl_fusion::groups::{GroupKey, Groups, LeftOut, Steady, SteadyCache};
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::partial::Sensor;
use sensorctl_fusion::rejection::Rejection;
use sensorctl_values::id::RegionId;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::Wall;

/// The findings about one estimate.
#[derive(Clone, Debug)]
pub(in crate::data::alarm) struct GroupFindings {
    pub about: About,
    /// The findings by rule index. Consecutive rules with equal findings share one.
    pub(super) by_rule: Vec<(usize, Arc<Finding>)>,
    /// Whether these findings count only if their subject has no other estimate. A failed sensor reports no unit, so it
    /// is grouped apart from the other sensors.
    pub(super) is_unitless: bool,
    /// If all its sensors are silent: when these findings were made.
    pub silent_at: Option<Wall>,
}

/// Evaluates each group of a scene.
pub(super) fn of_all(rules: &IndexedRules, scene: &Scene<'_>) -> SteadyCache<GroupFindings> {
    let mut of_groups = SteadyCache::default();
    if rules.all.iter().any(CheckedRule::watches_groups) {
        let mut groups = scene.groups(&rules.all);
        groups.set_stops(scene.losses.stops());
        update_groups(rules, scene, &groups, &mut of_groups);
    }
    of_groups
}

/// Brings the findings about `groups`, which hold the readings of the scene, up to date.
pub(in crate::data::alarm) fn update_groups(
    rules: &IndexedRules,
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
    rules: &IndexedRules,
    scene: &Scene<'a>,
    groups: &Groups,
    key: &GroupKey,
    has_queued: bool,
    reading_of: &impl Fn(&Sensor) -> Option<&'a (Key, Reading)>,
) -> (GroupFindings, Option<Steady>) {
    // Most findings need only the estimate, so the sensors are looked up on demand.
    let estimate = groups.estimate(key, Some(scene.region), scene.at);
    let parts = LazyCell::new(|| parts(groups, key, scene));
    let left_out = LazyCell::new(|| groups.left_out(key, scene.region, &estimate, scene.at));
    let sensors = |is_selected: fn(&Contribution) -> bool| -> Vec<&(Key, Reading)> {
        parts.iter().filter(|part| is_selected(part)).filter_map(|part| reading_of(&part.sensor)).collect()
    };
    let current = LazyCell::new(|| sensors(|part| !is_stale(part)));
    let inputs = LazyCell::new(|| inputs(groups, key, scene, reading_of));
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
        values.peek().is_some() && values.all(is_switch_value)
    };

    let watching = watching_rules(rules, key, scene.region);
    let mut by_rule: Vec<(usize, Arc<Finding>)> = Vec::with_capacity(watching.len());
    for index in watching {
        let rule = &rules.all[index];
        let finding = of_group(rule, &estimate, || &parts, || &left_out);
        let finding = with_members(finding, rule, &estimate, has_only_switches, || &inputs, scene);
        let mut finding = finding.measured_at(time, is_partial);
        finding.is_partial = is_partial;
        finding.has_only_switches = has_only_switches;
        finding.oldest_term = if estimate.derived == Some(Operation::Sum) { estimate.oldest } else { None };
        finding.failed_member = has_failed.then(|| gap::grace(*retry_s));

        if estimate.status != Status::Ok {
            let why = if is_contradiction(&estimate) { "the sensors differ: " } else { "" };
            let described = gap::describe_all(&sensors(|_| true), scene).map(|all| format!("{why}{all}").into());
            finding.observation.detail = finding.observation.detail.or(described);
        }
        if finding.observation.cause == Some(Cause::Disagree) && estimate.status == Status::Ok {
            let far =
                left_out.iter().filter(|probe| left_out::rings(probe)).filter_map(|probe| reading_of(&probe.sensor));
            finding.contradiction = Some(Contradiction::among(far.map(|(_, reading)| reading)));
        } else if finding.observation.value.is_none() {
            qualify_missing(&mut finding, rule, &estimate, &current, *retry_s, scene);
        } else if estimate.derived == Some(Operation::Sum) && estimate.status != Status::Ok && !has_only_switches {
            // The missing term may be negative, so the sum of the others waits as a missing value does.
            qualify_missing(&mut finding, rule, &estimate, &current, *retry_s, scene);
        }
        if is_partial && finding.verdict == Verdict::Wrong {
            hold_for_losses(&mut finding, rule, &estimate, &current, &sensors(is_stale), scene);
        }
        if is_partial && finding.verdict == Verdict::Right {
            finding.contradicted_until = contradicted_until(rule, &estimate, &sensors(is_stale), scene);
        }
        if is_partial && finding.verdict == Verdict::Right && rule.condition == Condition::Disagree {
            // The other probes have outvoted this one all along, so its silence does not show that it agrees.
            let far =
                left_out.iter().filter(|probe| probe.rejection() == Rejection::Stale && left_out::contradicts(probe));
            let expiries = far.filter_map(|probe| reading_of(&probe.sensor)).map(|sensor| expiry(sensor, scene));
            finding.contradicted_until = finding.contradicted_until.max(expiries.max());
        }
        if finding.contradicted_until.is_some() {
            finding.lost_sensors = lost_among(&sensors(is_stale), scene).map(Box::new);
            if finding.members.is_none() {
                finding.members = members_of(rule, &estimate, has_only_switches, || &inputs, scene).map(Arc::new);
            }
        }
        if has_queued {
            let voters = sensors(|part| !is_stale(part) && part.rejection() != Some(Rejection::Copy));
            let members = voters.into_iter().map(|(key, reading)| (key, reading));
            let needs_all = estimate.derived.is_some() || estimate.kind == Kind::Alarm || has_only_switches;
            queued::qualify(&mut finding, members, needs_all, scene);
        }

        let same = by_rule.last().map(|(_, last)| last).filter(|last| ***last == finding).cloned();
        by_rule.push((index, same.unwrap_or_else(|| Arc::new(finding))));
    }

    // Whether a queued value counts depends on its age.
    let is_good = by_rule.iter().all(|(_, finding)| finding.verdict == Verdict::Right)
        && !(has_queued && current.iter().any(|(_, reading)| reading.queued_s.is_some()));
    let is_silent = is_partial && estimate.n == 0 && current.is_empty();

    // Any other finding changes with the ages of its readings.
    let steady = || groups.steady(key, Some(scene.region), &estimate, scene.at);
    let steady = if is_silent {
        let deadlines =
            sensors(is_stale).into_iter().filter_map(|(key, reading)| gap::next_change(key, reading, scene));
        steady().map(|steady| deadlines.fold(steady, |steady, time| steady.ending_by(time - Duration::from_millis(1))))
    } else if is_good {
        steady().filter(|steady| by_rule.iter().all(|(index, _)| stays_right(&rules.all[*index], &estimate, steady)))
    } else {
        None
    };

    let is_unitless = key.measures.is_none() && estimate.status == Status::Insufficient;
    let silent_at = is_silent.then_some(scene.at);
    (GroupFindings { about: about_group(key, scene.region), by_rule, is_unitless, silent_at }, steady)
}

/// Adds the members to the finding about a limit. If the group has no reliable value, some members may still show a
/// violation.
fn with_members<'a, 'b: 'a>(
    finding: Finding,
    rule: &CheckedRule,
    estimate: &Estimate,
    has_only_switches: bool,
    inputs: impl Fn() -> &'a [Input<'b>],
    scene: &Scene<'_>,
) -> Finding {
    let is_good = finding.verdict != Verdict::Wrong && finding.ignored.is_empty();
    if is_good && Combination::of(estimate) == Some(Combination::Mean) {
        return finding;
    }
    let Some(members) = members_of(rule, estimate, has_only_switches, &inputs, scene) else { return finding };

    let of_the_rest = (estimate.status != Status::Ok).then(|| members.violation_of_the_rest(rule, estimate, inputs()));
    Finding { members: Some(Arc::new(members)), ..of_the_rest.flatten().unwrap_or(finding) }
}

/// The members of a group, if the rule has a limit.
fn members_of<'a, 'b: 'a>(
    rule: &CheckedRule,
    estimate: &Estimate,
    has_only_switches: bool,
    inputs: impl Fn() -> &'a [Input<'b>],
    scene: &Scene<'_>,
) -> Option<Members> {
    let combination = Combination::of(estimate)?;
    // The estimate of a very large group does not list its sensors.
    if !rule.has_limit() || inputs().iter().any(|input| input.sensors.is_empty()) {
        return None;
    }

    let is_count = estimate.kind == Kind::State || (combination == Combination::Sum && has_only_switches);
    Some(Members::of(rule, estimate, combination, is_count, inputs(), scene))
}

/// The estimates from which a group's value is made, with their sensors.
fn inputs<'a>(
    groups: &Groups,
    key: &GroupKey,
    scene: &Scene<'_>,
    reading_of: &impl Fn(&Sensor) -> Option<&'a (Key, Reading)>,
) -> Vec<Input<'a>> {
    let explained = groups.explain_inputs(key, Some(scene.region), scene.at).into_iter();
    let inputs = explained.map(|(estimate, parts)| {
        let sensors = parts.into_iter().filter_map(|part| reading_of(&part.sensor).map(|sensor| (part, sensor)));
        Input { estimate, sensors: sensors.collect() }
    });
    inputs.collect()
}

/// Whether a rule is satisfied by every value that a steady estimate can take as its readings age.
fn stays_right(rule: &CheckedRule, estimate: &Estimate, steady: &Steady) -> bool {
    let is_right = |value: f64| {
        let observation =
            Observation { value: Some(value), unit: estimate.subject.unit.clone(), ..Observation::default() };
        compare(rule, observation, estimate.is_difference()).verdict == Verdict::Right
    };
    !rule.has_limit() || steady.values.is_some_and(|values| is_right(values.lo) && is_right(values.hi))
}

/// Sets how long a group with these `current` sensors may be without a value.
fn qualify_missing(
    finding: &mut Finding,
    rule: &CheckedRule,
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

/// Whether the sensors of an estimate contradict each other. An extreme is also inconsistent if a sensor is beyond its
/// range, and the alarm of such a smoke detector must not wait for its next reading.
fn is_contradiction(estimate: &Estimate) -> bool {
    let is_extreme =
        estimate.kind == Kind::Alarm || matches!(estimate.derived, Some(Operation::Minimum | Operation::Maximum));
    let is_out_of_range =
        estimate.rejected.iter().any(|rejected| Rejection::parse(&rejected.reason) == Rejection::Range);
    estimate.status == Status::Inconsistent && !(is_extreme && is_out_of_range)
}

/// Marks a violation that a group may have only because some of its `stale` sensors have stopped, and names those.
fn hold_for_losses(
    finding: &mut Finding,
    rule: &CheckedRule,
    estimate: &Estimate,
    current: &[&(Key, Reading)],
    stale: &[&(Key, Reading)],
    scene: &Scene<'_>,
) {
    let Some(lost) = lost_among(stale, scene) else { return };
    let combination = Combination::of(estimate);
    let is_beyond = |(key, reading): &&(Key, Reading)| shows_excursion(rule, key, reading, scene);
    let is_due_to_loss = match (finding.observation.cause, combination) {
        (Some(Cause::CannotTell), Some(Combination::Mean)) => !current.iter().any(is_beyond),
        (Some(Cause::CannotTell), _) => true,
        (Some(Cause::Below), Some(Combination::Highest)) | (Some(Cause::Above), Some(Combination::Lowest)) => {
            !stale.iter().all(is_beyond)
        }
        _ => false,
    };

    // A mean has a value until its last sensor stops. A sum has none once a term is missing, for whatever reason.
    let terms = finding.members.as_ref().filter(|members| members.combination == Combination::Sum);
    let first_term = terms.and_then(|members| members.without_value().map(|member| member.own.held_until).min());
    if is_due_to_loss && let Some(time) = first_term.unwrap_or(Some(lost.held_until)) {
        finding.hold_until(time);
        let contradiction = finding.contradiction.as_ref().and(finding.observation.detail.as_deref());
        let parts = Vec::from_iter([lost.text].into_iter().chain(contradiction.map(str::to_owned)));
        finding.observation.detail = Some(parts.join("; ").chars().take(DETAIL_CHARS_MAX).collect::<String>().into());
    }
}

/// The `stale` sensors of a group whose readings have stopped because of a loss. `None` if there are none.
fn lost_among(stale: &[&(Key, Reading)], scene: &Scene<'_>) -> Option<LostSensors> {
    let (lost, times): (Vec<&(Key, Reading)>, Vec<Wall>) =
        stale.iter().filter_map(|sensor| Some((*sensor, gap::held_until(&sensor.0, &sensor.1, scene)?))).unzip();
    Some(LostSensors { text: gap::describe_all(&lost, scene)?, held_until: times.into_iter().max()? })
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
    rule: &CheckedRule,
    estimate: &Estimate,
    expired: &[&(Key, Reading)],
    scene: &Scene<'_>,
) -> Option<Wall> {
    let mut expiries = Vec::new();
    for sensor @ (key, reading) in expired {
        let last = of_sensor(rule, key, reading, &scene.when_read(reading)).observation;
        let contradicts = match estimate.derived {
            Some(Operation::Maximum) => last.cause == Some(Cause::Above),
            Some(Operation::Minimum) => last.cause == Some(Cause::Below),
            Some(_) => false,
            None => rule.condition == Condition::Disagree || last.is_beyond_limit(),
        };
        if contradicts {
            expiries.push(expiry(sensor, scene));
        }
    }

    let is_outvoted = estimate.derived.is_none() && estimate.used > expiries.len() as u64;
    if is_outvoted { None } else { expiries.into_iter().max() }
}

/// When a stale reading has expired or stopped.
fn expiry((key, reading): &(Key, Reading), scene: &Scene<'_>) -> Wall {
    let expiry = scene.expiry(key, reading);
    scene.loss_of(key, reading).map_or(expiry, |loss| loss.stopped.min(expiry))
}

/// Evaluates the selected rules for a sensor's groups.
pub(in crate::data::alarm) fn of_groups_with(
    rules: &IndexedRules,
    is_selected: fn(&CheckedRule) -> bool,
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
        let left_out = LazyCell::new(|| groups.left_out(group, scene.region, &estimate, scene.at));
        for index in watching {
            let finding = of_group(&rules.all[index], &estimate, || &parts, || &left_out);
            found.insert((index, about_group(group, scene.region)), finding);
        }
    }
    found
}

/// The indexes of the rules that watch a group.
pub(in crate::data::alarm) fn watching_rules(rules: &IndexedRules, key: &GroupKey, region: &RegionId) -> Vec<usize> {
    let name = key.rule.as_deref().unwrap_or(region.as_str());
    let mut indices = rules.of_group(name);
    indices.retain(|index| rules.all[*index].watches_group(name, key.rule.is_some(), &key.quantity));
    indices
}

/// A group as an alarm subject.
pub(super) fn about_group(key: &GroupKey, region: &RegionId) -> About {
    let name = key.rule.clone().unwrap_or_else(|| region.to_string());
    About { group: Some(name), quantity: Some(key.quantity.clone()), ..About::default() }
}

fn of_group<'a>(
    rule: &CheckedRule,
    estimate: &Estimate,
    parts: impl Fn() -> &'a [Contribution],
    left_out: impl Fn() -> &'a [LeftOut],
) -> Finding {
    let finding = of_estimate(rule, estimate, parts);
    if finding.verdict == Verdict::Wrong || estimate.rejected.is_empty() {
        return finding;
    }
    left_out::qualify(finding, rule, estimate, left_out())
}

fn of_estimate<'a>(rule: &CheckedRule, estimate: &Estimate, parts: impl Fn() -> &'a [Contribution]) -> Finding {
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

/// The finding for sensors that contradict each other. The finding has a value only if its cause is the same whichever
/// sensor is right.
fn of_differing(rule: &CheckedRule, estimate: &Estimate, parts: &[Contribution], blank: &Observation) -> Finding {
    let of = |value| compare(rule, Observation { value, ..blank.clone() }, estimate.is_difference());
    let Some(interval) = estimate.interval else { return of(None) };

    let voters = parts.iter().filter(|part| !is_stale(part) && part.rejection() != Some(Rejection::Copy));
    let values: Vec<f64> =
        voters.filter_map(|part| part.value).filter(|value| (interval.lo..=interval.hi).contains(value)).collect();
    // A group that is too large to list its sensors has only its interval, whose ends nobody has measured.
    let low = of(values.first().copied().or(Some(interval.lo)));
    let high = of(values.last().copied().or(Some(interval.hi)));
    let worst_excess = [&low, &high].into_iter().filter_map(|end| end.observation.excess()).reduce(f64::max);

    let finding = match low.observation.cause {
        cause if cause != high.observation.cause => of(None),
        _ if values.is_empty() => of(estimate.value),
        // The reading that is nearer to the limit never overstates an excursion.
        Some(Cause::Above) => low,
        Some(_) => high,
        None => [low, high].into_iter().find(|end| end.verdict != Verdict::Right).unwrap_or_else(|| of(estimate.value)),
    };
    Finding { worst_excess, ..finding }
}
