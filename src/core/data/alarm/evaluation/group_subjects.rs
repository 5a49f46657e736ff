//! Turns the findings about estimates into one finding for each rule and subject, and offers those to a selection.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::groups::{self, GroupFindings};
use super::of_expired;
use crate::data::alarm::about::About;
use crate::data::alarm::finding::{Combination, Finding};
use crate::data::alarm::index::IndexedRules;
use crate::data::alarm::scene::Scene;
use crate::data::alarm::selection::Selection;
use crate::data::state::entry::Key;
use sensorctl_fusion::groups::SteadyCache;
use sensorctl_values::reading::{Quality, Reading};

/// The estimates of each subject. Those in several units have the same one.
type BySubject<'a> = BTreeMap<&'a About, Vec<&'a GroupFindings>>;
/// The findings about one subject, by rule index.
type ByRule = BTreeMap<usize, Arc<Finding>>;

/// Gives `selection` the findings about the groups of a scene, and about the groups and members whose last readings have
/// `expired`. Their alarms become pending, so documents record them from then on.
pub(super) fn select(
    rules: &IndexedRules,
    scene: &Scene<'_>,
    of_groups: &SteadyCache<GroupFindings>,
    expired: &[(Key, Reading)],
    selection: &mut Selection<'_>,
) {
    let mut present = by_subject(of_groups);
    if expired.is_empty() {
        for (about, estimates) in present {
            match estimates[..] {
                [alone] => selection.offer_group(about, alone.by_rule.iter().map(|(index, it)| (*index, &**it))),
                _ => offer(about, &worst(&estimates), selection),
            }
        }
        return;
    }

    let of_last = groups::of_all(rules, &Scene { readings: expired, ..scene.clone() });
    let last = by_subject(&of_last);
    let has_need = of_groups.results().flat_map(|group| &group.by_rule).any(|(_, finding)| needs_all(finding));
    let of_whole = if has_need { with_failed(rules, scene, expired) } else { SteadyCache::default() };
    let whole = by_subject(&of_whole);

    for about in last.keys() {
        present.entry(about).or_default();
    }
    for (about, estimates) in present {
        let mut findings = worst(&estimates);
        for (index, whole) in whole.get(about).map(|estimates| worst(estimates)).unwrap_or_default() {
            if let Some(finding) = findings.get_mut(&index).filter(|finding| needs_all(finding) && needs_all(&whole)) {
                Arc::make_mut(finding).members.clone_from(&whole.members);
            }
        }
        for (index, last) in last.get(about).map(|estimates| worst(estimates)).unwrap_or_default() {
            if !findings.contains_key(&index) {
                findings
                    .extend(of_expired(&rules.all[index], Arc::unwrap_or_clone(last)).map(|it| (index, Arc::new(it))));
            }
        }
        offer(about, &findings, selection);
    }
}

fn offer(about: &About, findings: &ByRule, selection: &mut Selection<'_>) {
    selection.offer_group(about, findings.iter().map(|(index, finding)| (*index, &**finding)));
}

fn by_subject(of_groups: &SteadyCache<GroupFindings>) -> BySubject<'_> {
    let mut subjects = BySubject::new();
    for group in of_groups.results() {
        subjects.entry(&group.about).or_default().push(group);
    }
    subjects
}

/// The worst finding of each rule. An estimate without a unit counts only if there is no other.
fn worst(estimates: &[&GroupFindings]) -> ByRule {
    let (unitless, others): (Vec<&GroupFindings>, Vec<_>) = estimates.iter().partition(|group| group.is_unitless);

    let mut findings = ByRule::new();
    for (index, finding) in others.into_iter().flat_map(|group| &group.by_rule) {
        if findings.get(index).is_none_or(|known| finding.verdict > known.verdict) {
            findings.insert(*index, finding.clone());
        }
    }
    for (index, finding) in unitless.into_iter().flat_map(|group| &group.by_rule) {
        findings.entry(*index).or_insert_with(|| finding.clone());
    }
    findings
}

/// Whether a group needs every member, as a sum, a minimum and a maximum do.
fn needs_all(finding: &Finding) -> bool {
    finding.members.as_ref().is_some_and(|members| members.combination != Combination::Mean)
}

/// Evaluates the groups of a scene with the `expired` sensors as failed ones.
fn with_failed(rules: &IndexedRules, scene: &Scene<'_>, expired: &[(Key, Reading)]) -> SteadyCache<GroupFindings> {
    let mut readings = BTreeMap::new();
    for (key, last) in expired {
        let note = Some("there is no reading".to_owned());
        readings.insert(key.clone(), Reading { value: None, quality: Quality::Bad, note, ..last.clone() });
    }
    readings.extend(scene.readings.iter().cloned());
    groups::of_all(rules, &Scene { readings: &Vec::from_iter(readings), ..scene.clone() })
}
