//! Mergeable fusion state: the contributing sensors, and enough of their values.
//!
//! A [`Partial`] has one [`Share`] per contributing region. Merging keeps each region's newer share, so it is
//! commutative, associative and idempotent, and a repeated summary counts no sensor twice. A share lists each sensor
//! once, verbatim, up to [`EXACT_MAX`] sensors. Beyond that a [`Sketch`] replaces them, and results are flagged as
//! approximate.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::edition::Edition;
use crate::grid::Grid;
use crate::interval::Interval;
pub(crate) use crate::member::NUMBER_MAX;
pub use crate::member::{Member, Sensor, Terms};
use crate::rejection::Rejection;
use crate::robust::{Datum, Moments};
use crate::uncertainty;
use crate::units::Conversion;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::time::Wall;

/// Up to this many sensors an estimate is computed from their exact values.
pub const EXACT_MAX: usize = 512;
/// Number of interval endpoints stored with a sketch. Results are exact for fewer faults than this.
pub(crate) const ENDS_KEPT: usize = 64;
/// Maximum number of faulty sensors that a sketch lists; the rest are counted. Also limits its lowest and its highest
/// sensors.
const LISTED_MAX: usize = 16;

/// Maximum number of sensors that an untrusted sketch may claim.
const COUNT_MAX: u64 = 1 << 40;

/// A sensor excluded from an estimate, and the reason.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Rejected {
    /// The gateway.
    pub node: NodeId,
    /// The channel.
    pub channel: Channel,
    /// Why, in a word or two: `drift`, `stuck`, `outlier`, …
    pub reason: String,
    /// How far its value lies from the estimate, if it is an outlier.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub off: Option<f64>,
}

/// One region's contribution.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Share {
    /// When it was put together.
    pub taken: Wall,
    /// Its sensors, or a sketch of them.
    #[serde(flatten)]
    pub content: Content,
}

/// Individual sensors, or a sketch of them.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Content {
    /// In order of sensor, each once.
    Members(Vec<Member>),
    /// As of the time that the share was taken.
    Sketch(Box<Sketch>),
}

/// A summary of too many sensors to list. `grid`, the endpoints and the counts merge exactly, `moments` up to rounding.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Sketch {
    /// Values with their uncertainties at that time, staleness and place included.
    pub grid: Grid,
    /// Inverse-variance moments of the same values.
    pub moments: Moments,
    /// The largest lower ends of their intervals, descending.
    pub lowers: Vec<f64>,
    /// The smallest upper ends, ascending.
    pub uppers: Vec<f64>,
    /// Sensors that are too old.
    pub stale: u64,
    /// Sensors that are faulty or have failed.
    pub faulty: u64,
    /// The first faulty sensors, with their names.
    pub named: Vec<Rejected>,
    /// The time of the oldest contributing reading.
    pub oldest: Option<Wall>,
    /// The time of the newest contributing reading.
    pub newest: Option<Wall>,
    /// The sensors with the lowest and then the highest values, in order. Any outliers are among them.
    #[serde(default, skip_serializing_if = "Extremes::is_empty")]
    pub extremes: Extremes,
    /// The largest uncertainty that a sensor has in common with the others, if any is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub shared_sigma: Option<f64>,
}

/// A sensor by name with its value and standard uncertainty.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Extreme {
    /// Its value.
    pub value: f64,
    /// Its standard uncertainty.
    pub sigma: f64,
    /// The sensor.
    #[serde(flatten)]
    pub sensor: Sensor,
}

/// The sensors at either end of a group, each end from the outermost on; [`LISTED_MAX`] of each at most.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Extremes {
    /// Those with the lowest values.
    pub lowest: Vec<Extreme>,
    /// Those with the highest.
    pub highest: Vec<Extreme>,
}

impl Extremes {
    fn is_empty(&self) -> bool {
        self.lowest.is_empty() && self.highest.is_empty()
    }

    fn of(voters: &[(&Member, Datum)]) -> Self {
        Self { lowest: outermost(voters, f64::total_cmp), highest: outermost(voters, descending) }
    }

    fn merge(&self, other: &Self) -> Self {
        Self {
            lowest: merge_ends(&self.lowest, &other.lowest, f64::total_cmp),
            highest: merge_ends(&self.highest, &other.highest, descending),
        }
    }

    /// Each sensor once.
    pub fn iter(&self) -> impl Iterator<Item = &Extreme> {
        let only_high = self.highest.iter().filter(|high| self.lowest.iter().all(|low| low.sensor != high.sensor));
        self.lowest.iter().chain(only_high)
    }
}

/// The first [`LISTED_MAX`] voters in this order of values.
fn outermost(voters: &[(&Member, Datum)], order: fn(&f64, &f64) -> Ordering) -> Vec<Extreme> {
    let mut first: Vec<_> = voters.iter().collect();
    keep_first(&mut first, LISTED_MAX, |(one, d), (other, e)| {
        order(&d.value, &e.value).then_with(|| one.sensor.cmp(&other.sensor))
    });
    first.iter().map(|(member, d)| Extreme { value: d.value, sigma: d.sigma, sensor: member.sensor.clone() }).collect()
}

fn merge_ends(a: &[Extreme], b: &[Extreme], order: fn(&f64, &f64) -> Ordering) -> Vec<Extreme> {
    let mut all = [a, b].concat();
    all.sort_by(|a, b| order(&a.value, &b.value).then_with(|| a.sensor.cmp(&b.sensor)));
    all.truncate(LISTED_MAX);
    all
}

/// Members classified as of a given time.
#[derive(Debug, Default)]
pub(super) struct Classified<'a> {
    /// Those whose value counts.
    pub fresh: Vec<(&'a Member, f64)>,
    /// Those that are too old.
    pub stale: Vec<&'a Member>,
    /// Those that are faulty or have failed, and why.
    pub faulty: Vec<(&'a Member, String)>,
    /// Duplicates of what another gateway has received from the same device.
    pub copies: Vec<&'a Member>,
}

/// The partial of one group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Partial {
    shares: BTreeMap<RegionId, Arc<Share>>,
}

impl Partial {
    /// The partial of one region.
    pub fn of(region: RegionId, share: Share) -> Self {
        Self { shares: BTreeMap::from([(region, Arc::new(share))]) }
    }

    /// Merges `other`, keeping each region's newer share.
    pub fn merge(&mut self, other: &Self) {
        for (region, theirs) in &other.shares {
            match self.shares.get_mut(region) {
                None => {
                    self.shares.insert(region.clone(), theirs.clone());
                }
                Some(ours) if theirs.supersedes(ours) => *ours = theirs.clone(),
                Some(_) => {}
            }
        }
    }

    /// All members in order of sensor, each once, if there are at most [`EXACT_MAX`] and no sketch among them.
    ///
    /// A sensor in two regions' shares (its node has moved) counts where its reading is newer.
    pub(super) fn members(&self) -> Option<Vec<&Member>> {
        let mut all: Vec<&Member> = Vec::new();
        for share in self.shares.values() {
            match &share.content {
                Content::Members(members) if all.len() + members.len() <= EXACT_MAX => all.extend(members),
                _ => return None,
            }
        }
        if self.shares.len() > 1 {
            all.sort_by(|a, b| a.sensor.cmp(&b.sensor).then(b.time.cmp(&a.time)));
            all.dedup_by(|later, first| later.sensor == first.sensor);
        }
        Some(all)
    }

    /// One sketch of all sensors.
    pub(super) fn sketch(&self, terms: &Terms, at: Wall) -> Option<Sketch> {
        let sketches = self.shares.values().map(|share| match &share.content {
            Content::Members(members) => Sketch::of(members, terms, at),
            Content::Sketch(sketch) => (**sketch).clone(),
        });
        sketches.reduce(|a, b| a.merge(&b))
    }
}

impl Share {
    /// Builds a share from unique members in sensor order, verbatim if they are few enough.
    pub fn new(members: Vec<Member>, exact_max: usize, terms: &Terms, taken: Wall) -> Self {
        let content = if members.len() <= exact_max {
            Content::Members(members)
        } else {
            Content::Sketch(Box::new(Sketch::of(&members, terms, taken)))
        };
        Self { taken, content }
    }

    /// Validates untrusted input.
    ///
    /// # Errors
    /// The limit that is violated.
    pub fn check(&self) -> Result<(), &'static str> {
        match &self.content {
            Content::Members(members) => {
                if members.len() > EXACT_MAX {
                    return Err("a share of more sensors than it may name");
                }
                if members.windows(2).any(|pair| pair[0].sensor >= pair[1].sensor) {
                    return Err("sensors of a share out of order");
                }
            }
            Content::Sketch(sketch) => {
                let are_ordered = sketch.lowers.iter().rev().is_sorted() && sketch.uppers.is_sorted();
                if sketch.lowers.len().max(sketch.uppers.len()) > ENDS_KEPT || !are_ordered {
                    return Err("interval ends of a sketch that are too many or out of order");
                }
                if sketch.stale.max(sketch.faulty).max(sketch.moments.n) > COUNT_MAX
                    || sketch.named.len() > LISTED_MAX
                    || sketch.extremes.lowest.len().max(sketch.extremes.highest.len()) > LISTED_MAX
                {
                    return Err("a sketch that counts more than there can be");
                }
            }
        }
        Ok(())
    }

    /// A copy converted to another unit.
    #[must_use]
    pub fn converted(&self, conversion: Conversion) -> Self {
        let content = match &self.content {
            Content::Members(members) => {
                Content::Members(members.iter().map(|member| member.clone().converted(conversion)).collect())
            }
            Content::Sketch(sketch) => Content::Sketch(Box::new(sketch.converted(conversion))),
        };
        Self { taken: self.taken, content }
    }

    /// Drops the names of a sketch's extreme sensors: a summary of many groups has no room for them.
    pub fn forget_names(&mut self) {
        if let Content::Sketch(sketch) = &mut self.content {
            sketch.extremes = Extremes::default();
        }
    }

    /// The number of sensors that it covers.
    pub fn sensors(&self) -> u64 {
        match &self.content {
            Content::Members(members) => members.len() as u64,
            Content::Sketch(sketch) => sketch.grid.n() + sketch.stale + sketch.faulty,
        }
    }

    /// Whether this share is newer. Ties go to the larger text, so that all nodes agree.
    pub fn supersedes(&self, other: &Self) -> bool {
        if self.taken != other.taken {
            return self.taken > other.taken;
        }
        self != other && self.to_json() > other.to_json()
    }

    fn to_json(&self) -> String {
        serde_json::to_string(self).expect("a share is JSON")
    }
}

/// Classifies members as of `at`, preserving their order.
pub(super) fn classify<'a>(members: impl IntoIterator<Item = &'a Member>, terms: &Terms, at: Wall) -> Classified<'a> {
    let mut classified = Classified::default();
    for member in members {
        if member.is_stale(terms, at) {
            classified.stale.push(member);
            continue;
        }

        // A detector that its gateway suspects may still be the only one that detects the smoke.
        let is_detector_with_value = terms.measure.is_alarm() && member.value.is_some();
        let fault = member
            .fault
            .as_ref()
            .filter(|fault| !is_detector_with_value || Rejection::parse(fault) == Rejection::Range);
        match (fault, member.value) {
            (Some(fault), _) => classified.faulty.push((member, fault.clone())),
            (None, None) => classified.faulty.push((member, Rejection::Failed.to_string())),
            (None, Some(value)) if member.is_computable() => classified.fresh.push((member, value)),
            (None, Some(_)) => classified.faulty.push((member, Rejection::Range.to_string())),
        }
    }

    if terms.edition >= Edition::SHARED_JUMPS {
        classified.keep_shared_jump();
    }
    if terms.edition >= Edition::ADVISORY_MARKS {
        classified.keep_last_sensors(terms.edition);
    }
    if terms.edition > Edition::FIRST && classified.fresh.iter().any(|(member, _)| member.device.is_some()) {
        classified.drop_copies();
    }
    classified
}

impl Classified<'_> {
    /// Readmits the sensors that are marked as spikes, if most of the group has jumped the same way. Each gateway marks
    /// a reading when it arrives, and cannot know then that the others will jump too.
    fn keep_shared_jump(&mut self) {
        let jumped = self.faulty.iter().filter(|(member, reason)| is_jump(member, reason));
        let jumped: Vec<(&Member, f64)> = jumped.filter_map(|(member, _)| Some((*member, member.value?))).collect();

        // A device received by several gateways counts as one jump.
        let is_one_jump = is_one_device(jumped.iter().map(|(member, _)| *member));
        if jumped.len() <= self.fresh.len() || is_one_jump {
            return;
        }

        let values = jumped.iter().map(|(_, value)| *value);
        let low = values.clone().fold(f64::INFINITY, f64::min);
        let high = values.fold(f64::NEG_INFINITY, f64::max);
        // The sensors that jumped are closer to each other than to any that did not.
        if self.fresh.iter().all(|(_, stayed)| (low - stayed).max(stayed - high) > high - low) {
            self.faulty.retain(|(member, reason)| !is_jump(member, reason) || member.value.is_none());
            self.fresh.extend(jumped);
            self.fresh.sort_by(|a, b| a.0.sensor.cmp(&b.0.sensor));
        }
    }

    /// Readmits the sensors with a statistical mark if no other is left: one that is alone in its group, or several,
    /// which can confirm each other.
    fn keep_last_sensors(&mut self, edition: Edition) {
        if !self.fresh.is_empty() {
            return;
        }

        let faulty = self.faulty.iter().map(|(member, _)| *member);
        let is_alone = is_one_device(faulty.clone().chain(self.stale.iter().copied()));
        let are_several = !is_one_device(faulty.filter(|member| member.is_only_marked()));
        if is_alone || (are_several && edition >= Edition::MAJORITY) {
            let marked = self.faulty.extract_if(.., |(member, _)| member.is_only_marked());
            self.fresh.extend(marked.filter_map(|(member, _)| Some((member, member.value?))));
        }
    }

    /// Leaves each device one vote: that of the gateway that received it last.
    fn drop_copies(&mut self) {
        let mut newest: BTreeMap<Arc<str>, (Wall, Sensor)> = BTreeMap::new();
        for (member, _) in &self.fresh {
            let Some(device) = &member.device else { continue };
            if newest.get(device).is_none_or(|(time, _)| member.time > *time) {
                newest.insert(device.clone(), (member.time, member.sensor.clone()));
            }
        }

        let is_copy = |member: &Member| {
            let device = member.device.as_ref().and_then(|device| newest.get(device));
            device.is_some_and(|(_, sensor)| *sensor != member.sensor)
        };
        let fresh = self.fresh.iter().map(|(member, _)| *member);
        // If one gateway receives a device, it is not a fault that another does not.
        let faulty = self.faulty.iter().map(|(member, _)| *member);
        self.copies.extend(fresh.chain(faulty).filter(|member| is_copy(member)));
        self.fresh.retain(|(member, _)| !is_copy(member));
        self.faulty.retain(|(member, _)| !is_copy(member));
    }
}

fn is_jump(member: &Member, reason: &str) -> bool {
    reason == "spike" && member.is_computable()
}

/// Whether all members after the first are copies of it.
fn is_one_device<'a>(mut members: impl Iterator<Item = &'a Member>) -> bool {
    let device = members.next().and_then(|first| first.device.as_ref());
    members.all(|member| device.is_some() && member.device.as_ref() == device)
}

/// The fresh members with the uncertainty that each is taken to have.
pub(super) fn voters<'a>(classified: &Classified<'a>, terms: &Terms, at: Wall) -> Vec<(&'a Member, Datum)> {
    match terms.edition {
        Edition::FIRST => uncertainty::first::voters(&classified.fresh, terms, at),
        _ => uncertainty::voters(&classified.fresh, terms, at),
    }
}

impl Sketch {
    /// Sketches the members as of `at`.
    pub fn of(members: &[Member], terms: &Terms, at: Wall) -> Self {
        let has_records = members.iter().any(|member| member.stated_sigma.is_some());
        let apart: Option<Vec<Member>> = has_records.then(|| members.iter().map(Member::apart).collect());
        let classified = classify(apart.as_deref().unwrap_or(members), terms, at);
        let voters = voters(&classified, terms, at);

        let data = voters.iter().map(|(_, datum)| datum);
        let intervals = data.clone().map(|d| Interval::around(d.value, terms.coverage * d.sigma));
        let (mut lowers, mut uppers) = intervals.map(|interval| (interval.lo, interval.hi)).unzip();
        keep_first(&mut uppers, ENDS_KEPT, f64::total_cmp);
        keep_first(&mut lowers, ENDS_KEPT, descending);

        let listed = classified.faulty.iter().take(LISTED_MAX).map(|(member, reason)| rejected(member, reason.clone()));
        Self {
            grid: Grid::of(data.clone().map(|d| (d.value, d.sigma))),
            moments: data.fold(Moments::default(), |all, d| all.merge(&Moments::of(d))),
            lowers,
            uppers,
            stale: classified.stale.len() as u64,
            faulty: classified.faulty.len() as u64,
            named: listed.collect(),
            oldest: voters.iter().map(|(member, _)| member.time).min(),
            newest: voters.iter().map(|(member, _)| member.time).max(),
            extremes: if terms.edition == Edition::FIRST { Extremes::default() } else { Extremes::of(&voters) },
            shared_sigma: voters.iter().filter_map(|(member, _)| member.shared_sigma).reduce(f64::max),
        }
    }

    /// Merges two sketches of disjoint sensors.
    #[must_use]
    pub fn merge(&self, other: &Self) -> Self {
        let mut lowers = [&self.lowers[..], &other.lowers].concat();
        let mut uppers = [&self.uppers[..], &other.uppers].concat();
        keep_first(&mut uppers, ENDS_KEPT, f64::total_cmp);
        keep_first(&mut lowers, ENDS_KEPT, descending);

        let mut listed = [self.named.clone(), other.named.clone()].concat();
        listed.sort_by(|a, b| (&a.node, &a.channel, &a.reason).cmp(&(&b.node, &b.channel, &b.reason)));
        listed.truncate(LISTED_MAX);

        Self {
            grid: self.grid.merge(&other.grid),
            moments: self.moments.merge(&other.moments),
            lowers,
            uppers,
            stale: self.stale + other.stale,
            faulty: self.faulty + other.faulty,
            named: listed,
            oldest: [self.oldest, other.oldest].into_iter().flatten().min(),
            newest: self.newest.max(other.newest),
            extremes: self.extremes.merge(&other.extremes),
            shared_sigma: [self.shared_sigma, other.shared_sigma].into_iter().flatten().reduce(f64::max),
        }
    }

    /// A copy converted to another unit. Cells are a little wider then.
    #[must_use]
    pub fn converted(&self, conversion: Conversion) -> Self {
        if conversion == Conversion::IDENTITY {
            return self.clone();
        }

        let ends = |ends: &[f64]| ends.iter().map(|end| conversion.value(*end)).collect();
        let extremes = |ends: &[Extreme]| {
            let converted = ends.iter().map(|end| Extreme {
                value: conversion.value(end.value),
                sigma: conversion.sigma(end.sigma),
                sensor: end.sensor.clone(),
            });
            converted.collect()
        };
        Self {
            grid: self.grid.converted(conversion),
            moments: self.moments.converted(conversion),
            lowers: ends(&self.lowers),
            uppers: ends(&self.uppers),
            extremes: Extremes { lowest: extremes(&self.extremes.lowest), highest: extremes(&self.extremes.highest) },
            shared_sigma: self.shared_sigma.map(|sigma| conversion.sigma(sigma)),
            ..self.clone()
        }
    }
}

pub(super) fn rejected(member: &Member, reason: String) -> Rejected {
    Rejected { node: member.sensor.node.clone(), channel: member.sensor.channel.clone(), reason, off: None }
}

/// Sorts, and keeps the first `count`.
fn keep_first<T>(values: &mut Vec<T>, count: usize, order: impl Fn(&T, &T) -> Ordering + Copy) {
    if values.len() > count {
        values.select_nth_unstable_by(count, order);
        values.truncate(count);
    }
    values.sort_unstable_by(order);
}

fn descending(a: &f64, b: &f64) -> Ordering {
    b.total_cmp(a)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::interval::Method;
    use crate::kind::{Kind, Measure};

    const TERMS: Terms = Terms {
        edition: Edition::NEWEST,
        measure: Measure { kind: Some(Kind::Amount), least_sigma: 0.0, turn: None },
        ttl_ms: 60_000,
        walk: 0.0,
        shares_age: false,
        coverage: 2.0,
        tolerate: None,
        method: Method::SchmidSchossmaier,
    };
    const NOW: Wall = Wall::from_millis(1_000_000);

    fn member(i: usize) -> Member {
        let sensor =
            Sensor { node: NodeId::new(&format!("gw-{i:04}")).unwrap(), channel: Channel::new("temp").unwrap() };
        Member::new(sensor, 20.0 + i as f64, Some(0.5), NOW)
    }

    fn members(n: usize) -> Share {
        Share { taken: NOW, content: Content::Members((0..n).map(member).collect()) }
    }

    fn sketch(change: impl FnOnce(&mut Sketch)) -> Share {
        let mut sketch = Sketch::of(&(0..9).map(member).collect::<Vec<_>>(), &TERMS, NOW);
        change(&mut sketch);
        Share { taken: NOW, content: Content::Sketch(Box::new(sketch)) }
    }

    #[test]
    fn a_share_of_a_peer_is_refused_where_it_breaks_its_bounds() {
        assert_eq!((members(EXACT_MAX).check(), sketch(|_| ()).check()), (Ok(()), Ok(())));
        assert!(members(EXACT_MAX + 1).check().unwrap_err().contains("more sensors"));
        let pair = |a, b| Share { taken: NOW, content: Content::Members(vec![member(a), member(b)]) }.check();
        assert!(pair(1, 2).is_ok() && pair(2, 1).unwrap_err().contains("out of order") && pair(1, 1).is_err());
        let ends = |change: fn(&mut Sketch)| sketch(change).check().unwrap_err().contains("ends of a sketch");
        assert!(ends(|s| s.lowers.reverse()) && ends(|s| s.uppers.reverse()));
        assert!(ends(|s| s.lowers = vec![1.0; ENDS_KEPT + 1]) && ends(|s| s.uppers = vec![1.0; ENDS_KEPT + 1]));
        assert!(sketch(|s| s.lowers = vec![1.0; ENDS_KEPT]).check().is_ok());
        let counts = |change: fn(&mut Sketch)| sketch(change).check().unwrap_err().contains("counts more");
        assert!(counts(|s| s.stale = COUNT_MAX + 1) && counts(|s| s.faulty = COUNT_MAX + 1));
        assert!(counts(|s| s.moments.n = COUNT_MAX + 1));
        assert!(counts(|s| s.named = vec![rejected(&member(1), "drift".to_owned()); LISTED_MAX + 1]));
        let most = |s: &mut Sketch| {
            (s.stale, s.faulty, s.moments.n) = (COUNT_MAX, COUNT_MAX, COUNT_MAX);
            s.named = vec![rejected(&member(1), "drift".to_owned()); LISTED_MAX];
        };
        assert!(sketch(most).check().is_ok());
    }

    #[test]
    fn of_two_shares_all_choose_the_newer_and_of_two_as_new_the_same() {
        let (old, few, many) = (Share { taken: Wall::from_millis(1), ..members(3) }, members(1), members(2));
        assert!(few.supersedes(&old) && !old.supersedes(&few));
        assert!(few.supersedes(&many) != many.supersedes(&few) && !few.supersedes(&few));
        let region = RegionId::new("eu").unwrap();
        let merged = |first: &Share, then: &Share| {
            let mut partial = Partial::of(region.clone(), first.clone());
            partial.merge(&Partial::of(region.clone(), then.clone()));
            partial
        };
        assert_eq!(merged(&few, &many), merged(&many, &few));
        assert_eq!(merged(&old, &few), Partial::of(region.clone(), few.clone()));
    }

    #[test]
    fn a_number_that_measures_nothing_is_out_of_range_and_age_and_place_add_to_the_uncertainty() {
        let odd = |change: fn(&mut Member)| {
            let mut odd = member(1);
            change(&mut odd);
            classify(&[odd], &TERMS, NOW).faulty.first().map(|(_, why)| why.clone())
        };
        assert_eq!(odd(|_| ()), None);
        assert_eq!(odd(|m| m.value = Some(NUMBER_MAX)), None);
        assert_eq!(odd(|m| m.value = Some(-1e101)), Some("range".to_owned()));
        assert_eq!(odd(|m| m.sigma = Some(1e101)), Some("range".to_owned()));
        assert_eq!(odd(|m| m.spread = 1e101), Some("range".to_owned()));
        assert_eq!(odd(|m| m.value = None), Some("failed".to_owned()));
        let old = Member { time: Wall::from_millis(NOW.as_millis() - 10_000), spread: 1.5, ..member(1) };
        let terms = Terms { walk: 0.3, ..TERMS };
        let sigma = voters(&classify(&[old], &terms, NOW), &terms, NOW)[0].1.sigma;
        assert!((sigma - (0.25f64 * (1.0 + 0.09 * 10.0) + 2.25).sqrt()).abs() < 1e-6, "{sigma}");
    }

    #[test]
    fn a_sketch_of_all_is_that_of_its_parts() {
        let all: Vec<Member> = (0..200).map(member).collect();
        let faulty = |mut m: Member| {
            m.fault = Some("drift".to_owned());
            m
        };
        let stale = |m: Member| Member { time: Wall::from_millis(NOW.as_millis() - 61_000), ..m };
        let all: Vec<Member> = all
            .into_iter()
            .enumerate()
            .map(|(i, m)| match i % 10 {
                0 => faulty(m),
                1 => stale(m),
                _ => m,
            })
            .collect();
        let (a, b) = all.split_at(77);
        let (whole, parts) =
            (Sketch::of(&all, &TERMS, NOW), Sketch::of(a, &TERMS, NOW).merge(&Sketch::of(b, &TERMS, NOW)));
        assert_eq!((whole.stale, whole.faulty, whole.named.len(), whole.lowers.len()), (20, 20, LISTED_MAX, ENDS_KEPT));
        assert_eq!((&parts.lowers, &parts.uppers, &parts.named), (&whole.lowers, &whole.uppers, &whole.named));
        assert_eq!((parts.stale, parts.faulty, parts.oldest, parts.newest), (20, 20, whole.oldest, whole.newest));
        assert_eq!((&parts.grid, &parts.extremes), (&whole.grid, &whole.extremes));
    }

    #[test]
    fn a_sketch_keeps_as_many_ends_as_there_are_and_no_more_than_are_kept() {
        for n in [ENDS_KEPT - 1, ENDS_KEPT, ENDS_KEPT + 1] {
            let sketch = Sketch::of(&(0..n).map(member).collect::<Vec<_>>(), &TERMS, NOW);
            assert_eq!((sketch.lowers.len(), sketch.uppers.len()), (n.min(ENDS_KEPT), n.min(ENDS_KEPT)));
            let (lowest, highest) = (&sketch.extremes.lowest, &sketch.extremes.highest);
            assert_eq!((lowest.len(), lowest[0].value, highest[0].value), (LISTED_MAX, 20.0, 19.0 + n as f64));
        }
    }

    #[test]
    fn a_device_that_several_gateways_hear_has_one_vote_and_the_freshest_counts() {
        let received = |i: usize, ago_ms: u64| {
            let time = Wall::from_millis(NOW.as_millis() - ago_ms);
            Member { device: Some("a4:c1".into()), time, ..member(i) }
        };
        let deaf = Member { value: None, fault: Some("failed".into()), ..received(4, 0) };
        let all = [received(1, 900), received(2, 100), received(3, 500), deaf, member(5)];
        let classified = classify(&all, &TERMS, NOW);
        let names = |members: Vec<&Member>| members.iter().map(|m| m.sensor.node.to_string()).collect::<Vec<_>>();
        assert_eq!(names(classified.fresh.iter().map(|(member, _)| *member).collect()), ["gw-0002", "gw-0005"]);
        assert_eq!(names(classified.copies), ["gw-0001", "gw-0003", "gw-0004"]);
        assert!(classified.faulty.is_empty());
    }

    #[test]
    fn a_share_is_read_back_as_it_was_written() {
        let placed = Member { spread: 1.5, ..member(1) };
        let failed = Member { value: None, sigma: None, fault: Some("drift".to_owned()), ..member(2) };
        let few = Share { taken: NOW, content: Content::Members(vec![member(0), placed, failed]) };
        for share in [few, sketch(|_| ())] {
            let text = serde_json::to_string(&share).unwrap();
            assert_eq!(serde_json::from_str::<Share>(&text).unwrap(), share, "{text}");
        }
    }
}
