//! The result of fusion: a value, its uncertainty, an interval that contains the true value, and the rejected sensors.

pub(crate) mod first;

use serde::{Deserialize, Serialize};

use crate::circle::Cut;
use crate::edition::Edition;
use crate::grid::Cell;
use crate::gross_error::{self, GrossErrors};
use crate::interval;
use crate::interval::{Interval, faults_tolerated};
use crate::kind::Kind;
use crate::location::{Location, locate};
use crate::majority;
use crate::operation::Operation;
use crate::partial::{Classified, Member, Partial, Rejected, Sensor, Sketch, Terms, classify, rejected};
use crate::rejection::Rejection;
use crate::robust::Datum;
use crate::small::{self, Agreement};
use crate::uncertainty::{Prior, WeightedValues, priors};
use crate::units;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

pub(crate) use crate::rejection::COPY;
pub use crate::rejection::OUTLIER;
pub use crate::small::negligible_shift;

/// The subject of an estimate.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Subject {
    /// What is measured: the channel that several gateways have; in a rule's group the last part of the channels' names,
    /// or as the rule says.
    pub quantity: String,
    /// The group: a region's name, or the name of a rule.
    pub group: String,
    /// The region whose sensors these are; absent if there are several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub region: Option<RegionId>,
    /// Unit of all numbers.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
}

/// Whether an estimate is trustworthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Status {
    /// The truth is in the interval while no more sensors are wrong than are tolerated.
    Ok,
    /// More sensors contradict each other than are tolerated: the numbers show how they scatter, and no more.
    Inconsistent,
    /// There is no estimate: no sensor takes part, or the quantity has no mean.
    Insufficient,
}

impl Status {
    /// The word used in JSON and on the screen.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Inconsistent => "inconsistent",
            Self::Insufficient => "insufficient",
        }
    }
}

/// A fused value. Field order is the order of the bytes in documents.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Estimate {
    /// The estimate's subject.
    #[serde(flatten)]
    pub subject: Subject,
    /// What kind of quantity that is.
    #[serde(default, skip_serializing_if = "Kind::is_amount")]
    pub kind: Kind,
    /// The robust location; for states the number that are on, for alarms the highest value. Absent if there is none.
    pub value: Option<f64>,
    /// The standard uncertainty. Absent for states, and for a single sensor that reports none.
    pub sigma: Option<f64>,
    /// Contains the true value while at most `tolerates` sensors are wrong. Also contains `value` ± 2 `sigma`.
    pub interval: Option<Interval>,
    /// Sensors with a fresh reading, faulty ones included.
    pub n: u64,
    /// Sensors whose values are part of `value`.
    pub used: u64,
    /// Sensors with a fresh reading that were excluded, by name; for a sketch, those known to be faulty.
    pub rejected: Vec<Rejected>,
    /// Number of rejected sensors not listed.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub unnamed: u64,
    /// Sensors whose last reading is too old.
    pub stale: u64,
    /// How many of the `n` sensors may be wrong: those known to be faulty, plus fewer than a third of the rest. If
    /// three remain and one is an outlier, that one is tolerated too.
    pub tolerates: u64,
    /// Whether it is trustworthy.
    pub status: Status,
    /// If a sketch was used: the maximum difference between `value` and the exact result.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub approximate: Option<f64>,
    /// By how much the sensors disagree more than they claim; 1 if they do not.
    pub inflation: f64,
    /// The time of the oldest contributing reading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub oldest: Option<Wall>,
    /// The time of the newest contributing reading.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub newest: Option<Wall>,
    /// The source sensor, if the value comes from a single one; for alarms, the highest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from: Option<Sensor>,
    /// The part of `sigma` that the sensors have in common. Absent if it is not known for all of them: `sigma` then only
    /// tells how well they agree.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_sigma: Option<f64>,
    /// Whether it is the value of reference instruments.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reference: bool,
    /// How it is computed from other estimates, if it is a derived value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub derived: Option<Operation>,
    /// Sensors whose values count although they have a statistical mark.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub marked: Vec<Rejected>,
    /// Whether each sensor in a mean has a sigma of its own, stated or from a calibration against a reference.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub stated_sigmas: bool,
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// One sensor's part in an estimate.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Contribution {
    /// The sensor.
    #[serde(flatten)]
    pub sensor: Sensor,
    /// Its value in the group's unit.
    pub value: Option<f64>,
    /// Its standard uncertainty at the time of the estimate, staleness and place included.
    pub sigma: Option<f64>,
    /// When it was read.
    pub time: Wall,
    /// Its share of the estimate; all shares add up to 1.
    pub weight: f64,
    /// The distance from the estimate, in multiples of the sensor's uncertainty.
    pub residual: Option<f64>,
    /// Why the sensor is excluded: `stale`, `outlier`, or what is wrong with it. A sensor beside a reference has no
    /// weight, and no reason.
    pub reason: Option<String>,
}

impl Contribution {
    /// Its `reason`, parsed.
    pub fn rejection(&self) -> Option<Rejection<'_>> {
        self.reason.as_deref().map(Rejection::parse)
    }
}

/// A voter's part in an estimate.
#[derive(Debug)]
pub(super) struct Part<'a> {
    /// The sensor.
    pub member: &'a Member,
    /// Its standard uncertainty, if it was weighed.
    pub sigma: Option<f64>,
    /// Its weight in the value, in any scale.
    pub weight: f64,
    /// How far its value lies from the estimate.
    pub off: Option<f64>,
    /// Why the sensor is excluded.
    pub reason: Option<&'static str>,
}

impl<'a> Part<'a> {
    /// The part of one of `voters` unweighted voters. A single voter has the whole weight.
    fn plain(member: &'a Member, voters: usize) -> Self {
        Self { member, sigma: None, weight: f64::from(voters == 1), off: None, reason: None }
    }
}

/// The estimate of a partial at `at`.
///
/// Members beyond `terms.ttl_ms` are stale. Of amounts and directions, value and sigma are those of the
/// [`location`](super::location). The interval is made by `terms.method` of the members' intervals, `value ± coverage *
/// sigma`, known faulty ones left out and outliers not: it does not depend on outlier detection. Then it is widened to
/// hold the value give or take two sigma.
///
/// Inconsistent if no point lies in all but the tolerated number of the intervals (Marzullo's criterion), if more are
/// outliers than are tolerated, or if no [`majority`] confirms the value.
pub fn estimate(subject: Subject, partial: &Partial, terms: &Terms, at: Wall) -> Estimate {
    match partial.members() {
        Some(members) => exact(subject, &classify(members, terms, at), terms, at).0,
        None => sketched(subject, partial, terms, at),
    }
}

/// The estimate with each sensor's contribution, in sensor order. A sketch yields no contributions.
pub(crate) fn explain(subject: Subject, partial: &Partial, terms: &Terms, at: Wall) -> (Estimate, Vec<Contribution>) {
    let Some(members) = partial.members() else {
        return (sketched(subject, partial, terms, at), Vec::new());
    };
    let classified = classify(members, terms, at);
    let (estimate, parts) = exact(subject, &classified, terms, at);
    let explained = contributions(&classified, &parts);
    (estimate, explained)
}

fn exact<'a>(subject: Subject, classified: &Classified<'a>, terms: &Terms, at: Wall) -> (Estimate, Vec<Part<'a>>) {
    if terms.edition == Edition::FIRST {
        return first::exact(subject, classified, terms, at);
    }

    let faulty = classified.faulty.len() as u64;
    let voters = classified.fresh.len() as u64;
    let mut estimate = blank(subject, faulty, voters, classified.stale.len() as u64, terms);
    estimate.rejected = classified.faulty.iter().map(|(member, reason)| rejected(member, reason.clone())).collect();
    estimate.oldest = classified.fresh.iter().map(|(member, _)| member.time).min();
    estimate.newest = classified.fresh.iter().map(|(member, _)| member.time).max();
    let lists_lone_marked = terms.edition >= Edition::ADVISORY_MARKS && voters == 1;
    if terms.edition >= Edition::MAJORITY || lists_lone_marked {
        let marked = classified.fresh.iter().filter_map(|(member, _)| Some(rejected(member, member.fault.clone()?)));
        estimate.marked = marked.collect();
    }

    let values = classified.fresh.iter().map(|(_, value)| *value);
    estimate.kind = terms.measure.kind.unwrap_or_else(|| Kind::by_values(values.clone()));
    let plain_parts = classified.fresh.iter().map(|(member, _)| Part::plain(member, classified.fresh.len()));
    let parts = match estimate.kind {
        Kind::Amount | Kind::Direction if classified.fresh.iter().any(|(member, _)| member.reference) => {
            by_reference(&mut estimate, &classified.fresh, terms, at)
        }
        Kind::Amount | Kind::Direction => average(&mut estimate, &classified.fresh, terms, at),
        Kind::State => {
            estimate.count_on(values.filter(|value| *value != 0.0).count() as u64, voters);
            plain_parts.collect()
        }
        Kind::Alarm => {
            estimate.take_highest(classified, terms);
            let highest = estimate.from.as_ref();
            plain_parts.map(|part| Part { weight: f64::from(highest == Some(&part.member.sensor)), ..part }).collect()
        }
        Kind::Counter | Kind::Sum => {
            // A single counter gives its own value; several have no mean.
            if let [(member, value)] = classified.fresh[..] {
                estimate.take(value, member.sigma, &member.sensor, voters);
            }
            plain_parts.collect()
        }
    };

    if terms.edition >= Edition::MAJORITY && matches!(estimate.kind, Kind::Amount | Kind::Direction) {
        estimate.require_majority(classified, &parts, terms, at);
    }
    if terms.edition >= Edition::STATED_SIGMAS && estimate.used > 1 {
        let mut averaged = parts.iter().filter(|part| part.sigma.is_some() && part.reason.is_none()).peekable();
        estimate.stated_sigmas =
            averaged.peek().is_some() && averaged.all(|part| part.member.states_accuracy(terms.edition));
    }
    estimate.sort_rejected();
    (estimate, parts)
}

/// Fills in the estimate of the reference instruments alone: sensors that share an error must not outvote them.
fn by_reference<'a>(estimate: &mut Estimate, voters: &[(&'a Member, f64)], terms: &Terms, at: Wall) -> Vec<Part<'a>> {
    let (references, others): (Vec<_>, Vec<_>) = voters.iter().partition(|(member, _)| member.reference);
    // The interval depends on the references, however many others there are.
    estimate.tolerates = estimate.n - voters.len() as u64 + budget(references.len() as u64, terms);
    estimate.reference = true;
    estimate.oldest = references.iter().map(|(member, _)| member.time).min();
    estimate.newest = references.iter().map(|(member, _)| member.time).max();

    let mut parts = average(estimate, &references, terms, at);
    if let [(member, _)] = references[..] {
        estimate.from = Some(member.sensor.clone());
    }
    parts.extend(others.iter().map(|(member, _)| Part::plain(member, 0)));
    parts
}

/// Fills in the estimate of an amount or a direction. If calibrated sensors agree less well than during calibration,
/// they are assumed to be in different places, and are evaluated with their uncalibrated uncertainties.
fn average<'a>(estimate: &mut Estimate, voters: &[(&'a Member, f64)], terms: &Terms, at: Wall) -> Vec<Part<'a>> {
    let before = voters.iter().any(|(member, _)| member.stated_sigma.is_some()).then(|| estimate.clone());
    let parts = weighted_average(estimate, voters, terms, at);
    let Some(mut wider) = before else { return parts };
    if estimate.agreeing() == voters.len() as u64 {
        return parts;
    }

    let members = moved_apart(voters, terms, estimate.subject.unit.as_deref());
    let apart: Vec<(&Member, f64)> = members.iter().zip(voters).map(|(member, (_, value))| (member, *value)).collect();
    let wider_parts = weighted_average(&mut wider, &apart, terms, at);
    if wider.agreeing() <= estimate.agreeing() {
        return parts;
    }

    *estimate = wider;
    let both = wider_parts.into_iter().zip(voters);
    both.map(|(Part { sigma, weight, off, reason, .. }, (member, _))| Part { member, sigma, weight, off, reason })
        .collect()
}

/// The voters as they count in different places. The scatter of a record remains as a lower bound of the uncertainty,
/// which keeps a sensor whose peers agree by chance.
fn moved_apart(voters: &[(&Member, f64)], terms: &Terms, unit: Option<&str>) -> Vec<Member> {
    // A large bound would readmit broken sensors. Three dust or gas sensors need it: healthy ones pass their limit.
    let needs_whole_scatter = voters.len() <= 3 && small::fixed_limit(terms.measure, unit).is_none();
    let limits_scatter = terms.edition >= Edition::GROSS_ERRORS && !needs_whole_scatter;
    let members = voters.iter().map(|(member, value)| {
        let mut member = (*member).clone();
        if limits_scatter && member.stated_sigma.is_some() {
            member.sigma = member.sigma.map(|scatter| scatter.min(negligible_shift(*value, unit)));
        }
        member.apart()
    });
    members.collect()
}

/// Fills in the estimate of voters with the uncertainties that they have.
fn weighted_average<'a>(
    estimate: &mut Estimate,
    voters: &[(&'a Member, f64)],
    terms: &Terms,
    at: Wall,
) -> Vec<Part<'a>> {
    let cut = estimate.turn(terms).map(|turn| Cut::of(voters.iter().map(|(_, value)| *value), turn));
    let fresh: Vec<(&Member, f64)> = voters.iter().map(|(member, value)| (*member, straighten(cut, *value))).collect();

    let priors = priors(&fresh, terms, at);
    let sigmas = small::sigma_range(&priors, terms, estimate.subject.unit.as_deref());
    let has_small_rules = terms.edition >= Edition::SMALL_GROUPS;
    let (agreement, excluded) = match gross_error::find(&fresh, terms, estimate.subject.unit.as_deref()) {
        GrossErrors::One(index) => (Agreement::Outlier(index), Vec::new()),
        GrossErrors::Within(excluded) if has_small_rules => {
            (small::compare(&priors, terms, estimate.subject.unit.as_deref()), excluded)
        }
        GrossErrors::Within(excluded) => (Agreement::Usual, excluded),
    };

    let mut budget = budget(fresh.len() as u64, terms);
    let Some((weighted, mut location)) = weigh_and_locate(&priors, agreement, &excluded, budget, sigmas) else {
        if has_small_rules && let [(member, value)] = voters {
            let sigma = member.shared_sigma.filter(|sigma| *sigma > 0.0 || terms.edition < Edition::QUANTITY_LIMITS);
            estimate.take(*value, sigma, &member.sensor, 1);
            estimate.shared_sigma = member.shared_sigma;
        }
        return fresh.iter().map(|(member, _)| Part::plain(member, fresh.len())).collect();
    };
    small::bound_third(&mut location, &priors, terms, estimate.subject.unit.as_deref());

    // Two of three are a majority: the median of their intervals contains the true value if one sensor is wrong.
    let is_two_of_three = fresh.len() == 3 && location.part.iter().filter(|part| **part).count() == 2;
    if has_small_rules && is_two_of_three && terms.tolerate != Some(0) {
        budget = 1;
        estimate.tolerates += 1;
    }

    let intervals = weighted.data.iter().zip(&priors).map(|(d, prior)| {
        // The scatter of contradictory values does not measure their uncertainty.
        let sigma = if agreement == Agreement::Contradiction { small::known_sigma(prior) } else { d.sigma };
        (Interval::around(d.value, terms.coverage * sigma), 1)
    });
    let intervals: Vec<(Interval, u64)> = intervals.collect();

    let parts = weighted.data.iter().enumerate().map(|(i, d)| Part {
        member: fresh[i].0,
        sigma: Some(d.sigma),
        weight: location.weights[i],
        off: Some(d.value - location.value),
        reason: (!location.part[i]).then_some(OUTLIER),
    });
    let parts: Vec<Part<'a>> = parts.collect();
    let out = parts.iter().filter(|part| part.reason.is_some());
    estimate.rejected.extend(out.map(|part| Rejected { off: part.off, ..rejected(part.member, OUTLIER.to_owned()) }));
    estimate.used = location.part.iter().filter(|part| **part).count() as u64;

    let agreed = if agreement != Agreement::Contradiction { terms.method.apply(&intervals, budget) } else { None };
    estimate.conclude(&location, &weighted, &intervals, agreed, budget);

    if let Some(shared) = shared_sigma(&parts) {
        estimate.widen(shared, terms);
        let is_known = parts.iter().all(|part| part.reason.is_some() || part.member.shared_sigma.is_some());
        estimate.shared_sigma = is_known.then_some(shared);
    }
    estimate.wrap_angle(cut, &location, &weighted);
    parts
}

/// The uncertainty that the sensors have in common, if any of them knows one. Errors that are fully correlated add up by
/// their weights, and not by the root of their number (JCGM 100:2008, 5.2.2).
fn shared_sigma(parts: &[Part<'_>]) -> Option<f64> {
    let known = parts.iter().filter_map(|part| Some((part.weight, part.member.shared_sigma?)));
    let total: f64 = known.clone().map(|(weight, _)| weight).sum();
    (total > 0.0).then(|| known.map(|(weight, shared)| weight / total * shared).sum())
}

/// Assigns each value an uncertainty and computes the robust location. Known outliers have no part in either.
fn weigh_and_locate(
    priors: &[Prior],
    agreement: Agreement,
    excluded: &[usize],
    budget: u64,
    sigmas: Option<[f64; 2]>,
) -> Option<(WeightedValues, Location)> {
    let Agreement::Outlier(outlier) = agreement else {
        let weighted = small::weigh_within(priors, excluded, sigmas);
        return locate(&weighted, budget).map(|location| (weighted, location));
    };

    let mut others = priors.to_vec();
    let far = others.remove(outlier);
    let mut weighted = small::weigh_within(&others, &[], sigmas);
    let mut location = locate(&weighted, budget.saturating_sub(1))?;

    let sigma = far.sigma.unwrap_or(weighted.data[0].sigma.max(weighted.data[1].sigma));
    weighted.data.insert(outlier, Datum { value: far.value, sigma, count: 1 });
    weighted.part.insert(outlier, false);
    location.part.insert(outlier, false);
    location.weights.insert(outlier, 0.0);
    Some((weighted, location))
}

fn sketched(subject: Subject, partial: &Partial, terms: &Terms, at: Wall) -> Estimate {
    let Some(sketch) = partial.sketch(terms, at) else { return blank(subject, 0, 0, 0, terms) };
    of_sketch(subject, &sketch, terms)
}

/// The estimate of all sensors in a sketch.
pub fn of_sketch(subject: Subject, sketch: &Sketch, terms: &Terms) -> Estimate {
    if terms.edition == Edition::FIRST {
        return first::of_sketch(subject, sketch, terms);
    }

    let voters = sketch.grid.n();
    let mut estimate = blank(subject, sketch.faulty, voters, sketch.stale, terms);
    estimate.rejected = sketch.named.clone();
    estimate.oldest = sketch.oldest;
    estimate.newest = sketch.newest;

    estimate.kind =
        terms.measure.kind.unwrap_or_else(|| Kind::by_values(sketch.grid.cells().map(|cell| cell.range.lo)));
    match estimate.kind {
        Kind::Amount | Kind::Direction => average_sketch(&mut estimate, sketch, terms),
        Kind::State => {
            let on = sketch.grid.cells().filter(|cell| cell.range.lo != 0.0).map(|cell| cell.count).sum();
            estimate.count_on(on, voters);
        }
        Kind::Alarm => {
            if let Some(highest) = sketch.extremes.highest.first() {
                estimate.take(highest.value, None, &highest.sensor, voters);
            }
        }
        Kind::Counter | Kind::Sum => {}
    }

    let explained = estimate.rejected.len() as u64;
    estimate.unnamed = match estimate.kind {
        Kind::Amount | Kind::Direction => (estimate.n - estimate.used).saturating_sub(explained),
        Kind::State | Kind::Alarm | Kind::Counter | Kind::Sum => sketch.faulty.saturating_sub(explained),
    };
    estimate
}

fn average_sketch(estimate: &mut Estimate, sketch: &Sketch, terms: &Terms) {
    let cut = estimate.turn(terms).map(|turn| Cut::of(sketch.grid.cells().map(|cell| cell.middle()), turn));
    let cells = sketch.grid.cells().map(|cell| {
        let by = cut.map_or(0.0, |cut| cut.straight(cell.middle()) - cell.middle());
        Cell { range: Interval::new(cell.range.lo + by, cell.range.hi + by), ..cell }
    });
    let cells: Vec<Cell> = cells.collect();

    let data: Vec<Datum> = cells.iter().map(datum_of).collect();
    let budget = budget(sketch.grid.n(), terms);
    let weighted = WeightedValues { part: vec![true; data.len()], data, student: None };
    let Some(mut location) = locate(&weighted, budget) else { return };

    // The grid moves each value, and so each median, by at most half a cell. The deviations that determine the outlier
    // gate and the weights move by at most twice that.
    let approximate = 2.0 * sketch.grid.error();
    location.sigma = (location.sigma * location.sigma + approximate * approximate / 4.0).sqrt();
    estimate.approximate = Some(approximate);

    let intervals: Vec<_> = cells.iter().map(|cell| interval_of(cell, terms)).collect();
    // Use the sketch's exact interval endpoints if it has enough. Otherwise use the cells, which are rounded outward
    // and so still contain the true value.
    let agreed = if (budget as usize) < sketch.lowers.len() && cut.is_none() {
        between_ends(sketch, budget)
    } else {
        terms.method.apply(&intervals, budget)
    };

    let used = weighted.data.iter().zip(&location.part).filter(|(_, part)| **part);
    estimate.used = used.map(|(d, _)| d.count).sum();
    let outliers = estimate.n - sketch.faulty - estimate.used;
    let listed = sketch.extremes.iter().filter(|end| location.rejects(straighten(cut, end.value), end.sigma));
    let listed = listed.take(outliers as usize).map(|end| Rejected {
        node: end.sensor.node.clone(),
        channel: end.sensor.channel.clone(),
        reason: OUTLIER.to_owned(),
        off: Some(straighten(cut, end.value) - location.value),
    });
    estimate.rejected.extend(listed);
    estimate.sort_rejected();

    estimate.conclude(&location, &weighted, &intervals, agreed, budget);
    if let Some(shared) = sketch.shared_sigma {
        estimate.widen(shared, terms);
        estimate.shared_sigma = Some(shared);
    }
    estimate.wrap_angle(cut, &location, &weighted);
}

/// Maps an angle onto the line. Without a cut the value is no angle, and stays as it is.
fn straighten(cut: Option<Cut>, value: f64) -> f64 {
    cut.map_or(value, |cut| cut.straight(value))
}

fn datum_of(cell: &Cell) -> Datum {
    Datum { value: cell.middle(), sigma: cell.sigma, count: cell.count }
}

/// The hull of the intervals of a cell's values, and their number.
fn interval_of(cell: &Cell, terms: &Terms) -> (Interval, u64) {
    let reach = terms.coverage * cell.sigma;
    (Interval::new(cell.range.lo - reach, cell.range.hi + reach), cell.count)
}

/// The fault-tolerant interval from the exact endpoints that a sketch stores.
fn between_ends(sketch: &Sketch, budget: u64) -> Option<Interval> {
    let [lowers, uppers] =
        [&sketch.lowers, &sketch.uppers].map(|ends| ends.iter().map(|end| (*end, 1)).collect::<Vec<_>>());
    interval::between(&lowers, &uppers, budget)
}

/// How many of the voters may be wrong.
pub(super) fn budget(voters: u64, terms: &Terms) -> u64 {
    let most = faults_tolerated(voters);
    terms.tolerate.map_or(most, |wanted| wanted.min(most))
}

pub(super) fn blank(subject: Subject, faulty: u64, voters: u64, stale: u64, terms: &Terms) -> Estimate {
    Estimate {
        subject,
        kind: Kind::Amount,
        value: None,
        sigma: None,
        interval: None,
        n: faulty + voters,
        used: 0,
        rejected: Vec::new(),
        unnamed: 0,
        stale,
        tolerates: faulty + budget(voters, terms),
        status: Status::Insufficient,
        approximate: None,
        inflation: 1.0,
        oldest: None,
        newest: None,
        from: None,
        shared_sigma: None,
        reference: false,
        derived: None,
        marked: Vec::new(),
        stated_sigmas: false,
    }
}

/// The hull of all intervals: the fallback when it is unknown which sensors are right.
pub(super) fn span(all: &[(Interval, u64)]) -> Interval {
    let lo = all.iter().map(|(interval, _)| interval.lo).fold(f64::INFINITY, f64::min);
    let hi = all.iter().map(|(interval, _)| interval.hi).fold(f64::NEG_INFINITY, f64::max);
    Interval::new(lo, hi)
}

impl Estimate {
    /// Whether its value is a difference, which converts to other units by scale only.
    pub fn is_difference(&self) -> bool {
        self.derived == Some(Operation::Difference) || units::names_difference(&self.subject.quantity)
    }

    /// A full turn, if it is an estimate of directions.
    fn turn(&self, terms: &Terms) -> Option<f64> {
        if self.kind == Kind::Direction { terms.measure.turn } else { None }
    }

    /// The number of sensors that agree with it.
    fn agreeing(&self) -> u64 {
        if self.status == Status::Ok { self.used } else { 0 }
    }

    fn sort_rejected(&mut self) {
        self.rejected.sort_by(|a, b| (&a.node, &a.channel).cmp(&(&b.node, &b.channel)));
    }

    /// Marks it as inconsistent: the true value may be anywhere in `range`.
    fn set_inconsistent(&mut self, range: Interval) {
        self.status = Status::Inconsistent;
        self.sigma = Some(range.width() / 2.0);
        self.interval = Some(range);
    }

    /// Fills in the results and sets the status.
    fn conclude(
        &mut self,
        location: &Location,
        weighted: &WeightedValues,
        all: &[(Interval, u64)],
        agreed: Option<Interval>,
        budget: u64,
    ) {
        let out: u64 = weighted.data.iter().zip(&location.part).filter(|(_, part)| !**part).map(|(d, _)| d.count).sum();
        self.value = Some(location.value);
        self.inflation = location.inflation;

        if let Some(agreed) = agreed
            && out <= budget
            && interval::is_consistent(all, budget)
        {
            let low = location.value - 2.0 * location.sigma;
            let high = location.value + 2.0 * location.sigma;
            self.status = Status::Ok;
            self.sigma = Some(location.sigma);
            self.interval = Some(Interval::new(agreed.lo.min(low), agreed.hi.max(high)));
        } else {
            self.set_inconsistent(span(all));
        }
    }

    /// Makes the estimate inconsistent unless most sensors confirm its value. Sensors that contradict each other do not
    /// confirm the value between them.
    fn require_majority(&mut self, classified: &Classified<'_>, parts: &[Part<'_>], terms: &Terms, at: Wall) {
        let (Status::Ok, Some(value), 2..) = (self.status, self.value, self.n) else { return };
        let turn = self.turn(terms);
        let unit = self.subject.unit.as_deref();
        let vote = majority::vote(value, classified, unit, turn, terms, at);

        let voters = parts.iter().filter_map(|part| Some((part, value + part.off?)));
        let used = voters.clone().filter(|(part, _)| part.reason.is_none());
        let used: Vec<(&Member, f64)> = used.map(|(part, own)| (part.member, own)).collect();
        if vote.is_confirmed && !gross_error::is_contradiction(&used, voters.count(), terms, unit) {
            return;
        }

        self.set_inconsistent(vote.range);
        if let Some(turn) = turn {
            self.clamp_to_turn(turn / 2.0);
        }
    }

    /// Adds an uncertainty that all sensors have in common. It explains no disagreement, so the status stays.
    fn widen(&mut self, shared: f64, terms: &Terms) {
        let reach = terms.coverage.max(2.0) * shared;
        self.sigma = self.sigma.map(|sigma| (sigma * sigma + shared * shared).sqrt());
        self.interval = self.interval.map(|interval| Interval::new(interval.lo - reach, interval.hi + reach));
    }

    /// Converts an estimate on the unrolled circle back to an angle. There is no mean if some sensors point the
    /// opposite way, and no distance exceeds half a turn.
    fn wrap_angle(&mut self, cut: Option<Cut>, location: &Location, weighted: &WeightedValues) {
        let (Some(cut), Some(value)) = (cut, self.value) else { return };
        let used = weighted.data.iter().zip(&location.part).filter(|(_, part)| **part).map(|(d, _)| d.value);
        let (low, high) = used.fold((f64::INFINITY, f64::NEG_INFINITY), |(low, high), v| (low.min(v), high.max(v)));
        if high - low >= cut.half() {
            self.status = Status::Inconsistent;
        }

        self.clamp_to_turn(cut.half());
        let by = cut.back(value);
        self.value = Some(value + by);
        self.interval = self.interval.map(|interval| Interval::new(interval.lo + by, interval.hi + by));
    }

    /// Limits the uncertainty of an angle to that of one which may lie anywhere within `half` a turn.
    fn clamp_to_turn(&mut self, half: f64) {
        let (Some(value), Some(sigma), Some(interval)) = (self.value, self.sigma, self.interval) else { return };
        self.sigma = Some(sigma.min(half / 3f64.sqrt()));
        self.interval = Some(Interval::new(interval.lo.max(value - half), interval.hi.min(value + half)));
    }

    /// Sets the result for states: `on` of the voters are on.
    fn count_on(&mut self, on: u64, voters: u64) {
        if voters > 0 {
            self.value = Some(on as f64);
            self.used = voters;
            self.status = Status::Ok;
        }
    }

    /// Sets the result for alarms: the highest value. Of equal ones, that of the first sensor counts.
    fn take_highest(&mut self, classified: &Classified<'_>, terms: &Terms) {
        let highest = classified.fresh.iter().max_by(|a, b| a.1.total_cmp(&b.1).then(b.0.sensor.cmp(&a.0.sensor)));
        let Some((member, highest)) = highest else { return };
        self.take(*highest, member.sigma, &member.sensor, classified.fresh.len() as u64);

        // A detector beyond its range may be broken, or saturated.
        let mut out_of_range = classified.faulty.iter().filter_map(|(member, _)| member.out_of_range());
        if terms.edition >= Edition::ADVISORY_MARKS && out_of_range.any(|value| value > *highest) {
            self.status = Status::Inconsistent;
        }
    }

    /// Uses one voter's value as the estimate.
    fn take(&mut self, value: f64, sigma: Option<f64>, from: &Sensor, voters: u64) {
        self.value = Some(value);
        self.sigma = sigma;
        self.from = Some(from.clone());
        self.used = voters;
        self.status = Status::Ok;
    }

    /// Lists at most `most` marked and `most` rejected sensors, and counts the other rejected ones.
    #[must_use]
    pub fn naming(mut self, most: usize) -> Self {
        self.unnamed += self.rejected.len().saturating_sub(most) as u64;
        self.rejected.truncate(most);
        self.marked.truncate(most);
        self
    }
}

fn contributions(classified: &Classified<'_>, parts: &[Part<'_>]) -> Vec<Contribution> {
    let total: f64 = parts.iter().map(|part| part.weight).sum();
    let of_voters = parts.iter().map(|part| Contribution {
        sensor: part.member.sensor.clone(),
        value: part.member.value,
        sigma: part.sigma.or(part.member.sigma),
        time: part.member.time,
        weight: if total > 0.0 { part.weight / total } else { 0.0 },
        residual: part.off.zip(part.sigma).map(|(off, sigma)| off / sigma),
        reason: part.reason.map(str::to_owned),
    });
    let mut found: Vec<Contribution> = of_voters.collect();

    let stale = classified.stale.iter().map(|member| (*member, Rejection::Stale.to_string()));
    let copies = classified.copies.iter().map(|member| (*member, COPY.to_owned()));
    let faulty = classified.faulty.iter().map(|(member, reason)| (*member, reason.clone()));
    for (member, reason) in stale.chain(copies).chain(faulty) {
        found.push(Contribution {
            sensor: member.sensor.clone(),
            value: member.value,
            sigma: member.sigma,
            time: member.time,
            weight: 0.0,
            residual: None,
            reason: Some(reason),
        });
    }

    found.sort_by(|a, b| a.sensor.cmp(&b.sensor));
    found
}

#[cfg(test)]
mod tests;
