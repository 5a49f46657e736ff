//! Applies a room's rules to the probes that its estimate leaves out.
//!
//! A limit ignores them, since they are probably broken, but its all-clear names those that are beyond it. `disagree`
//! rings for them.

#[cfg(test)]
mod tests;

use std::cmp::Ordering;

use super::compare;
use crate::data::alarm::about::{Cause, Detail, Observation};
use crate::data::alarm::finding::{Finding, IgnoredProbe, Verdict, violation};
use crate::data::alarm::gap;
use crate::data::alarm::rule::{CheckedRule, Condition};
use crate::data::state::entry::Key;
use sensorctl_fusion::estimate::{Estimate, Status};
use sensorctl_fusion::groups::LeftOut;
use sensorctl_fusion::rejection::Rejection;
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::reading::note::Note;
use sensorctl_values::spelling::written;

/// `disagree` rings for a probe that is further than this many limits from the others, and ends at one limit. Healthy
/// probes are often left out at a smaller distance: ringing for each would multiply the false alarms.
const RINGING_DISTANCE: f64 = 1.5;
/// Maximum number of probes that a detail names.
const NAMED_MAX: usize = 3;
/// A longer name of a probe loses its beginning, and a longer reason its end, so that a message has room for the values.
const NAME_CHARS_MAX: usize = 48;
const REASON_CHARS_MAX: usize = 24;

/// Adds what follows from the probes that an estimate leaves out, if the estimate itself does not violate the rule.
pub(super) fn qualify(finding: Finding, rule: &CheckedRule, estimate: &Estimate, left_out: &[LeftOut]) -> Finding {
    let current = left_out.iter().filter(|probe| probe.rejection() != Rejection::Stale);
    if rule.has_limit() {
        return name_ignored(finding, rule, estimate, current);
    }
    if rule.condition == Condition::Disagree && estimate.status == Status::Ok {
        return of_disagreement(finding, current.collect());
    }
    finding
}

/// Whether `disagree` rings for this probe.
pub(super) fn rings(probe: &LeftOut) -> bool {
    let is_lasting =
        probe.rejection() == Rejection::Outlier || matches!(mark(probe), Some(Fault::Drift | Fault::Noise));
    is_lasting && probe.distance.is_some_and(|distance| distance > RINGING_DISTANCE)
}

/// Whether a probe's value contradicts each probe that is used.
pub(super) fn contradicts(probe: &LeftOut) -> bool {
    probe.distance.is_some_and(|distance| distance > 1.0)
}

/// Names the probes that are beyond the limit, the worst first.
fn name_ignored<'a>(
    mut finding: Finding,
    rule: &CheckedRule,
    estimate: &Estimate,
    probes: impl Iterator<Item = &'a LeftOut>,
) -> Finding {
    for probe in probes {
        let own = Observation { value: probe.value, unit: estimate.subject.unit.clone(), ..Observation::default() };
        let own = compare(rule, own, estimate.is_difference()).observation;
        if let Some(excess) = own.excess() {
            let text = describe(probe, own.value, own.unit.as_deref());
            finding.ignored.push(IgnoredProbe { key: key_of(probe), excess, text });
        }
    }

    finding.ignored.sort_by(|a, b| b.excess.total_cmp(&a.excess));
    if !finding.ignored.is_empty() {
        let probes = first_few(finding.ignored.iter().map(|probe| probe.text.clone()));
        finding.observation.detail = Some(Detail::left_out(&format!(", but still beyond the limit: {probes}")));
    }
    finding
}

/// The finding of `disagree` about a room whose used probes agree.
fn of_disagreement(good: Finding, mut probes: Vec<&LeftOut>) -> Finding {
    probes.sort_by(|a, b| b.distance.partial_cmp(&a.distance).unwrap_or(Ordering::Equal));
    let unit = good.observation.unit.as_deref();
    let naming = |is_selected: fn(&LeftOut) -> bool| {
        let selected = probes.iter().filter(|probe| is_selected(probe));
        let named = first_few(selected.map(|probe| describe(probe, probe.value, unit)));
        (!named.is_empty()).then_some(named)
    };

    // The room's value is good, and would be mistaken for the cause. So the text gives it last, for comparison.
    let without_value = |named: String| {
        let others =
            good.observation.value.map(|value| format!("; the others show {}", gap::describe_mean(value, unit)));
        let detail = Detail::left_out(&format!(": {named}{}", others.unwrap_or_default()));
        Observation { unit: good.observation.unit.clone(), detail: Some(detail), ..Observation::default() }
    };
    if let Some(named) = naming(rings) {
        return violation(without_value(named), Cause::Disagree, None);
    }
    if let Some(named) = naming(keeps_ringing) {
        return Finding::new(Verdict::Between, without_value(named));
    }

    // The probe for which the alarm has rung may have failed since, or have left its range.
    let unusable = naming(|probe| probe.value.is_none() || contradicts(probe));
    let detail = unusable.map(|named| Detail::left_out(&format!(": {named}")));
    Finding { observation: Observation { detail, ..good.observation }, ..good }
}

/// Whether a probe keeps `disagree` from ending.
fn keeps_ringing(probe: &LeftOut) -> bool {
    match mark(probe) {
        // A spike says nothing about where the probe is.
        Some(Fault::Spike) => true,
        // A probe at the end of its scale is marked as stuck.
        Some(Fault::Drift | Fault::Noise | Fault::Stuck) => contradicts(probe),
        Some(Fault::Range | Fault::Silent | Fault::Battery) => false,
        None => probe.rejection() == Rejection::Outlier && contradicts(probe),
    }
}

/// The fault with which the probe's gateway has marked it.
fn mark(probe: &LeftOut) -> Option<Fault> {
    Note::parse(&probe.reason).fault()
}

fn key_of(probe: &LeftOut) -> Key {
    Key::new(probe.sensor.node.clone(), probe.sensor.channel.clone())
}

/// `gw-1:cold/door/temp at 11.5 °C (outlier)`.
fn describe(probe: &LeftOut, value: Option<f64>, unit: Option<&str>) -> String {
    let mut name = written(&key_of(probe).to_string()).into_owned();
    let excess_chars = name.chars().count().saturating_sub(NAME_CHARS_MAX);
    if excess_chars > 0 {
        name = ['…'].into_iter().chain(name.chars().skip(excess_chars)).collect();
    }

    // Single precision hides the rounding errors of a calibration.
    let value = value.map(|value| format!(" at {} {}", value as f32, unit.unwrap_or_default()));
    let reason: String = probe.reason.chars().take(REASON_CHARS_MAX).collect();
    format!("{name}{} ({reason})", value.unwrap_or_default().trim_end())
}

/// `a, b, c and 2 more`.
fn first_few(mut texts: impl Iterator<Item = String>) -> String {
    let named = texts.by_ref().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    match texts.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}
