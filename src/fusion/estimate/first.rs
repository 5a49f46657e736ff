//! Reproduces the estimates of edition 1 bit for bit.
//!
//! In that edition, sensors that state no uncertainty get the group's scatter, however few sensors there are. The
//! interval may exclude the value. Angles, states and counters are averaged like amounts.

use crate::estimate::{
    Estimate, OUTLIER, Part, Status, Subject, between_ends, blank, budget, datum_of, interval_of, span,
};
use crate::interval::Interval;
use crate::partial::{Classified, Rejected, Sketch, Terms, rejected};
use crate::robust::{Datum, HUBER_C};
use crate::uncertainty::first::voters;
use crate::{interval, robust};
use sensorctl_values::time::Wall;

/// The estimate of the members, and each one's contribution.
pub(crate) fn exact<'a>(
    subject: Subject,
    classified: &Classified<'a>,
    terms: &Terms,
    at: Wall,
) -> (Estimate, Vec<Part<'a>>) {
    let voters = voters(&classified.fresh, terms, at);
    let data: Vec<Datum> = voters.iter().map(|(_, datum)| *datum).collect();
    let mut rejects: Vec<Rejected> = classified.faulty.iter().map(|(m, reason)| rejected(m, reason.clone())).collect();
    let intervals: Vec<(Interval, u64)> =
        data.iter().map(|d| (Interval::around(d.value, terms.coverage * d.sigma), 1)).collect();

    let mut estimate =
        blank(subject, classified.faulty.len() as u64, data.len() as u64, classified.stale.len() as u64, terms);
    estimate.oldest = voters.iter().map(|(member, _)| member.time).min();
    estimate.newest = voters.iter().map(|(member, _)| member.time).max();

    let budget = budget(data.len() as u64, terms);
    let Some((location, flags)) = location(&data, budget) else {
        estimate.rejected = rejects;
        return (estimate, Vec::new());
    };
    let agreed = terms.method.apply(&intervals, budget);
    fill(&mut estimate, location, &intervals, agreed, budget);

    let parts = voters.iter().zip(&flags).map(|((member, d), is_used)| Part {
        member,
        sigma: Some(d.sigma),
        weight: if *is_used { 1.0 / (d.sigma * d.sigma) } else { 0.0 },
        off: Some(d.value - location.value),
        reason: (!is_used).then_some(OUTLIER),
    });
    let parts: Vec<Part<'a>> = parts.collect();

    let out = parts.iter().filter(|part| part.reason.is_some());
    rejects.extend(out.map(|part| rejected(part.member, OUTLIER.to_owned())));
    estimate.rejected = rejects;
    estimate.sort_rejected();
    estimate.used = flags.iter().filter(|part| **part).count() as u64;
    (estimate, parts)
}

/// The estimate of all sensors in a sketch.
pub(crate) fn of_sketch(subject: Subject, sketch: &Sketch, terms: &Terms) -> Estimate {
    let voters = sketch.grid.n();
    let mut estimate = blank(subject, sketch.faulty, voters, sketch.stale, terms);
    estimate.rejected = sketch.named.clone();
    estimate.oldest = sketch.oldest;
    estimate.newest = sketch.newest;

    let data: Vec<Datum> = sketch.grid.cells().map(|cell| datum_of(&cell)).collect();
    let budget = budget(voters, terms);
    let Some((location, parts)) = location(&data, budget) else { return estimate };

    let intervals: Vec<_> = sketch.grid.cells().map(|cell| interval_of(&cell, terms)).collect();
    // Use the sketch's exact interval endpoints if it has enough. Otherwise use the cells, which are rounded outward
    // and so still contain the true value.
    let agreed = if (budget as usize) < sketch.lowers.len() {
        between_ends(sketch, budget)
    } else {
        terms.method.apply(&intervals, budget)
    };
    fill(&mut estimate, location, &intervals, agreed, budget);

    estimate.used = data.iter().zip(&parts).filter(|(_, part)| **part).map(|(d, _)| d.count).sum();
    estimate.unnamed = (estimate.n - estimate.used).saturating_sub(estimate.rejected.len() as u64);
    // The grid moves each value, and so each median, by at most half a cell. The deviations that determine the outlier
    // gate and the weights move by at most twice that.
    estimate.approximate = Some(2.0 * sketch.grid.error());
    estimate
}

fn fill(estimate: &mut Estimate, location: Location, all: &[(Interval, u64)], agreed: Option<Interval>, budget: u64) {
    estimate.value = Some(location.value);
    estimate.inflation = location.inflation;
    if let Some(agreed) = agreed
        && interval::is_consistent(all, budget)
    {
        estimate.status = Status::Ok;
        estimate.sigma = Some(location.sigma);
        estimate.interval = Some(agreed);
    } else {
        // It is unknown which sensors are right, so use the hull of all intervals.
        estimate.set_inconsistent(span(all));
    }
}

/// Beyond this many inflated uncertainties a value is not part of the estimate.
pub(crate) const GATE: f64 = 3.0;

/// What [`location`] found.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Location {
    /// The robust location.
    pub value: f64,
    /// Its standard uncertainty, inflated where the sensors disagree more than they claim.
    pub sigma: f64,
    /// The factor by which the scatter exceeds the stated uncertainties; at least 1.
    pub inflation: f64,
    /// Data further than this many of their own inflated uncertainties from `value` were left out.
    pub gate: f64,
}

/// How many times more the data scatter about `center` than they claim, by the median absolute deviation of
/// `(value - center) / sigma`; never below 1.
fn robust_inflation(data: &[Datum], center: f64) -> f64 {
    let residuals: Vec<(f64, u64)> = data.iter().map(|d| ((d.value - center) / d.sigma, d.count)).collect();
    robust::mad(&residuals, 0.0).unwrap_or(1.0).max(1.0)
}

/// The robust location of data of which fewer than half are wrong, and an inclusion flag for each datum.
///
/// Begins at the median, inflates by the median absolute deviation, leaves out what lies beyond [`GATE`] inflated
/// uncertainties, and begins again until nothing more is left out; then Huber's location of the rest, whose standard
/// uncertainty is inflated by the rest's Birge ratio. `None` without data.
pub(crate) fn location(data: &[Datum], budget: u64) -> Option<(Location, Vec<bool>)> {
    let mut part = vec![true; data.len()];
    let mut rest = data.to_vec();
    let mut center;
    let mut scale;
    loop {
        let mut values: Vec<(f64, u64)> = rest.iter().map(|d| (d.value, d.count)).collect();
        center = robust::median(&mut values)?;
        scale = robust_inflation(&rest, center);

        let before = rest.len();
        for (d, part) in data.iter().zip(&mut part) {
            *part &= (d.value - center).abs() <= GATE * scale * d.sigma;
        }
        rest = data.iter().zip(&part).filter(|(_, part)| **part).map(|(d, _)| *d).collect();
        // If all of a few values are outside the gate around their median, use that median.
        if rest.is_empty() {
            return None;
        }
        if rest.len() == before {
            break;
        }
    }

    let (value, weights) = robust::huber(&rest, center, scale, HUBER_C);
    let inflation = robust::birge_ratio(&rest, value);
    let n = robust::number(data);
    let used = robust::number(&rest);
    let bias = hidden_bias(used, budget.saturating_sub(n - used), inflation) * used as f64 / weights;
    let sigma = (inflation * inflation / weights + bias).sqrt();
    Some((Location { value, sigma, inflation, gate: GATE * scale }, part))
}

/// The squared bias that `hidden` faulty ones among `used` sensors may cause, in mean variances of a sensor.
///
/// A share e of the sensors that is off by d raises chi-squared over degrees of freedom from 1 to about
/// `1 + e (1 - e) d^2`, and moves the mean by `e d`: so by `e / (1 - e)` times the excess, squared. Where the sensors
/// agree as well as they claim there is no excess, and nothing is added.
fn hidden_bias(used: u64, hidden: u64, inflation: f64) -> f64 {
    let share = (hidden as f64 / used.max(1) as f64).min(0.5);
    (inflation * inflation - 1.0) * share / (1.0 - share)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn data(values: &[f64], sigma: f64) -> Vec<Datum> {
        values.iter().map(|value| Datum { value: *value, sigma, count: 1 }).collect()
    }

    /// Five equal sensors that agree: the mean, and sigma over the root of five.
    #[test]
    fn where_nothing_is_wrong_it_is_the_weighted_mean() {
        let (found, part) = location(&data(&[20.0, 20.1, 19.9, 20.05, 19.95], 0.1), 1).unwrap();
        assert!((found.value - 20.0).abs() < 1e-9, "{found:?}");
        assert!((found.sigma - 0.1 / 5f64.sqrt()).abs() < 1e-9, "{found:?}");
        assert_eq!((found.inflation, part), (1.0, vec![true; 5]));
    }

    #[test]
    fn a_third_far_away_does_not_move_it() {
        let values = [20.0, 20.1, 19.9, 20.05, 19.95, 20.02, 35.0, 35.1, 34.9];
        let (found, part) = location(&data(&values, 0.1), 2).unwrap();
        assert!((found.value - 20.0).abs() < 0.05, "{found:?}");
        assert_eq!(part.iter().filter(|part| !**part).count(), 3);
        assert!(found.sigma < 2.0 * 0.1 / 6f64.sqrt(), "{found:?}");
    }

    #[test]
    fn sensors_that_disagree_more_than_they_claim_inflate_the_uncertainty() {
        let (found, _) = location(&data(&[19.0, 21.0, 20.5, 19.5, 20.0], 0.1), 0).unwrap();
        assert!(found.inflation > 5.0 && found.sigma > 0.25, "{found:?}");
    }

    #[test]
    fn a_sensor_that_claims_more_counts_more() {
        let mut both = data(&[20.0, 21.0], 0.1);
        both[1].sigma = 1.0;
        let (found, _) = location(&both, 0).unwrap();
        assert!(found.value < 20.1, "{found:?}");
    }

    /// Five values near 20 scatter by more than their stated sigma, but none is an outlier. The result is their
    /// weighted mean, with its uncertainty multiplied by the Birge ratio. If two sensors may be faulty unnoticed, the
    /// uncertainty also includes the bias that they could cause.
    #[test]
    fn the_uncertainty_is_the_claim_inflated_and_what_may_hide() {
        let values = data(&[19.5, 20.5, 20.4, 19.6, 20.0], 0.1);
        let birge = (82f64 / 4.0).sqrt();
        assert!((robust::birge_ratio(&values, 20.0) - birge).abs() < 1e-9);
        let sure = location(&values, 0).unwrap().0;
        assert!((sure.value - 20.0).abs() < 1e-9 && (sure.inflation - birge).abs() < 1e-9, "{sure:?}");
        assert!((sure.sigma - birge / 500f64.sqrt()).abs() < 1e-9, "{sure:?}");
        let (excess, odds) = (82.0 / 4.0 - 1.0, 0.4 / 0.6);
        let wary = location(&values, 2).unwrap().0;
        assert!((wary.sigma - (sure.sigma * sure.sigma + excess * odds * 5.0 / 500.0).sqrt()).abs() < 1e-9, "{wary:?}");
        assert_eq!(hidden_bias(4, 4, 2.0), 3.0, "no more than half are taken to be hidden");
        assert_eq!(
            (robust::birge_ratio(&values[..1], 3.0), robust::birge_ratio(&data(&[1.0, 1.1], 9.0), 1.0)),
            (1.0, 1.0)
        );
    }

    proptest! {
        /// Shifting all data shifts the location; bad data of any size move it by a bounded distance.
        #[test]
        fn a_minority_cannot_carry_it_away(
            good in prop::collection::vec(-1.0..1.0f64, 3..30),
            bad in -1e6..1e6f64,
        ) {
            let few = (good.len() - 1) / 2;
            let mut all = data(&good, 1.0);
            all.extend(data(&vec![bad; few], 1.0));
            let (found, _) = location(&all, few as u64).unwrap();
            prop_assert!(found.value.abs() <= 4.0, "{found:?}");
        }
    }

    #[test]
    fn the_gate_is_three_inflated_uncertainties() {
        let used = |values: &[f64]| location(&data(values, 0.1), 0).unwrap().1.iter().filter(|part| **part).count();
        assert_eq!(used(&[20.0, 20.0, 20.0, 20.0, 20.35]), 4);
        assert_eq!(used(&[19.0, 19.5, 20.0, 20.5, 21.0, 21.9]), 6);
    }
}
