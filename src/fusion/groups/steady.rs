//! Keeps what was concluded from a group's estimate for as long as a new estimate would lead to the same conclusion.
//!
//! An estimate changes without any reading: readings expire, and their uncertainties grow with age, which shifts the
//! weights and may readmit an outlier. A group is *steady* if no shift of weights can change its status, or which sensors
//! count. Most healthy rooms are steady, until their next reading or the first expiry.

#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::edition::Edition;
use crate::estimate::{Estimate, Status};
use crate::groups::{GroupKey, Groups};
use crate::interval::Interval;
use crate::kind::Kind;
use crate::member::{Member, Terms};
use crate::small::Limit;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

/// An outlier lies more than this many of its sigmas from the median.
const OUTLIER_FREE_SIGMAS: f64 = 3.0;
/// A weighted mean may lie outside its values by a rounding error, which is less than this fraction of them.
const ROUNDING: f64 = 1e-12;

/// What remains true of an estimate while its group gets no reading: its status, which sensors count, and why the others
/// do not.
#[derive(Clone, Debug)]
pub struct Steady {
    /// A clock that is set back may make a stale reading fresh again, so this has a start too.
    during: RangeInclusive<Wall>,
    /// The range in which its value stays. `None` if it has no value.
    pub values: Option<Interval>,
}

impl Steady {
    /// The same, but at most until this time.
    #[must_use]
    pub fn ending_by(self, end: Wall) -> Self {
        Self { during: *self.during.start()..=end.min(*self.during.end()), ..self }
    }
}

/// A result for each of a list of subjects.
#[derive(Clone, Debug)]
pub struct SteadyCache<T> {
    all: Vec<Cached<T>>,
    /// The revision of the groups at the last update.
    revision: u64,
}

#[derive(Clone, Debug)]
struct Cached<T> {
    subject: (GroupKey, Option<RegionId>),
    result: T,
    /// The state of the group from which the result was computed, and when the result holds.
    valid: Option<(Version, RangeInclusive<Wall>)>,
}

/// The newest revision among the sets of members that count in an estimate, and their number. The revision alone would not
/// show that one of them is gone.
type Version = (u64, usize);

impl<T> Default for SteadyCache<T> {
    fn default() -> Self {
        Self { all: Vec::new(), revision: 0 }
    }
}

impl<T> SteadyCache<T> {
    /// Makes the results those of `subjects` at this time. The subjects are in order, and always of the same `groups`.
    ///
    /// `compute` is called for each result that may have changed, and says whether the new one is steady.
    pub fn update(
        &mut self,
        groups: &Groups,
        subjects: Vec<(GroupKey, Option<RegionId>)>,
        at: Wall,
        mut compute: impl FnMut(&GroupKey, Option<&RegionId>) -> (T, Option<Steady>),
    ) {
        let is_unchanged = std::mem::replace(&mut self.revision, groups.revision) == groups.revision;
        let has_unitless = groups.notable.iter().any(|(key, _)| key.measures.is_none());
        let mut former = std::mem::replace(&mut self.all, Vec::with_capacity(subjects.len())).into_iter().peekable();

        for subject in subjects {
            let (key, region) = (&subject.0, subject.1.as_ref());
            let version = || groups.version_of(key, region, has_unitless);
            let holds = |(known, during): &(Version, RangeInclusive<Wall>)| {
                during.contains(&at) && (is_unchanged || *known == version())
            };

            while former.next_if(|cached| cached.subject < subject).is_some() {}
            let kept = former.next_if(|cached| cached.subject == subject && cached.valid.as_ref().is_some_and(holds));
            if let Some(kept) = kept {
                self.all.push(kept);
                continue;
            }

            let (result, steady) = compute(key, region);
            let valid = steady.map(|steady| (version(), steady.during));
            self.all.push(Cached { subject, result, valid });
        }
    }

    /// Has the selected results computed anew by the next update.
    pub fn invalidate(&mut self, is_selected: impl Fn(&T) -> bool) {
        self.all.retain(|cached| !is_selected(&cached.result));
    }

    /// The results of the last update, in the order of their subjects.
    pub fn results(&self) -> impl Iterator<Item = &T> {
        self.all.iter().map(|cached| &cached.result)
    }
}

impl Groups {
    /// What remains true of this estimate of a group at `at`. `None` if the group is not steady.
    pub fn steady(&self, key: &GroupKey, region: Option<&RegionId>, estimate: &Estimate, at: Wall) -> Option<Steady> {
        // A derived value also changes with the groups of its inputs.
        if estimate.derived.is_some() || self.rules.params().edition == Edition::FIRST {
            return None;
        }

        let (partial, unit, terms) = self.partial(key, region, at);
        let expiry = |member: &Member| member.time + Duration::from_millis(member.ttl_ms.unwrap_or(terms.ttl_ms));
        let mut fresh = partial.members()?;
        fresh.retain(|member| !member.is_stale(&terms, at));
        let until = fresh.iter().map(|member| expiry(member)).min().unwrap_or(Wall::from_millis(u64::MAX));

        // Only means have weights.
        let values = match estimate.kind {
            Kind::Amount if !fresh.is_empty() => {
                if estimate.status != Status::Ok || !estimate.rejected.is_empty() {
                    return None;
                }
                Some(agreeing_range(&fresh, &terms, unit.as_deref())?)
            }
            Kind::Direction if !fresh.is_empty() => return None,
            _ => estimate.value.map(|value| Interval::around(value, 0.0)),
        };
        Some(Steady { during: at..=until, values })
    }

    /// `has_unitless` is false if no group consists of failed sensors without a unit, which saves the search for one.
    fn version_of(&self, key: &GroupKey, region: Option<&RegionId>, has_unitless: bool) -> Version {
        let unitless = |of| has_unitless.then(|| self.unitless_failures(key, of)).into_iter().flatten();
        let all = self.regions(key, region).flat_map(|(of, members)| unitless(of).chain([members]));
        all.fold((0, 0), |(newest, count), members| (members.revision.max(newest), count + 1))
    }
}

/// The range of the members' values, if those are so close together that they agree with any mean of them.
fn agreeing_range(members: &[&Member], terms: &Terms, unit: Option<&str>) -> Option<Interval> {
    let values = members.iter().filter_map(|member| member.value);
    let (low, high) = (values.clone().reduce(f64::min)?, values.reduce(f64::max)?);

    // Each sensor then confirms the mean, wherever that lies.
    let smallest = 0f64.clamp(low, high);
    let mut width_max = Limit::of(terms, unit).between(smallest, smallest);

    // Stated sigmas decide who is an outlier, and whether the intervals meet. Without any, age has no part in the former,
    // and only widens the intervals.
    for member in members {
        if let Some(sigma) = member.sigma {
            width_max = width_max.min(sigma.hypot(member.spread) * OUTLIER_FREE_SIGMAS.min(2.0 * terms.coverage));
        }
    }

    let margin = ROUNDING * low.abs().max(high.abs());
    (high - low + 2.0 * margin < width_max).then(|| Interval::new(low - margin, high + margin))
}
