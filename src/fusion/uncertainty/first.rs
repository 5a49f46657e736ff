//! The uncertainty of each sensor in edition 1.

use crate::member::{Member, Terms};
use crate::robust::{self, Datum};
use sensorctl_values::time::Wall;

/// The fresh members with a known uncertainty, paired with it.
pub(crate) fn voters<'a>(fresh: &[(&'a Member, f64)], terms: &Terms, at: Wall) -> Vec<(&'a Member, Datum)> {
    let unknown = unstated_sigma(fresh);
    let voters = fresh.iter().filter_map(|(member, value)| {
        let sigma = member.sigma.or(unknown)?;
        let age_s = at.millis_after(member.time).max(0) as f64 / 1000.0;
        let floor = value.abs() * 1e-9 + 1e-12;
        let variance =
            sigma * sigma * (1.0 + terms.walk * terms.walk * age_s) + member.spread * member.spread + floor * floor;
        Some((*member, Datum { value: *value, sigma: variance.sqrt(), count: 1 }))
    });
    voters.collect()
}

/// The uncertainty assumed for sensors that state none: the group's scatter, or the rounding uncertainty if most values
/// are equal. `None` for a single sensor.
fn unstated_sigma(fresh: &[(&Member, f64)]) -> Option<f64> {
    if fresh.iter().all(|(member, _)| member.sigma.is_some()) || fresh.len() < 2 {
        return None;
    }

    let mut values: Vec<(f64, u64)> = fresh.iter().map(|(_, value)| (*value, 1)).collect();
    let center = robust::median(&mut values)?;
    let mut stated: Vec<(f64, u64)> = fresh.iter().filter_map(|(member, _)| Some((member.sigma?, 1))).collect();
    let scatter = robust::mad(&values, center)?;
    let values = values.iter().map(|(value, _)| *value);
    let digits = if scatter == 0.0 { step_of_last_digit(values) / 3f64.sqrt() } else { 0.0 };
    let scatter = scatter.max(digits).max(center.abs() * 1e-6).max(1e-9);
    Some(robust::median(&mut stated).map_or(scatter, |stated| stated.max(scatter)))
}

/// The resolution of the value with the most decimals: 0.1 for 21.5 and 22. Rounding hides half a step, and about as
/// much noise: a uniform distribution of one step either way, with standard uncertainty step / sqrt(3).
///
/// Source: JCGM 100:2008 (GUM), 4.3.7 and F.2.2.1.
fn step_of_last_digit(values: impl Iterator<Item = f64>) -> f64 {
    let decimals = values.map(|value| value.to_string().split_once('.').map_or(0, |(_, decimals)| decimals.len()));
    10f64.powi(-(decimals.max().unwrap_or(0).min(300) as i32))
}
