//! Fusion results in checkpoints and summaries: estimates that can be recomputed from the same readings.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::data::state::entry::{Entry, KeyRef};
use sensorctl_fusion::estimate::{Estimate, estimate};
use sensorctl_fusion::grouping::{
    GroupKey, GroupRef, MemberWithUnit, groups_of_reading, held, is_difference, measures, member,
    merges_unitless_failures,
};
use sensorctl_fusion::groups::{Groups, Stop, Stops, expire_stopped, spans_regions};
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::params::{Edition, FusionParams, Rules};
use sensorctl_fusion::partial::{EXACT_MAX, Member, Partial, Sensor, Share, Terms};
use sensorctl_fusion::units;
use sensorctl_fusion::units::Conversion;
use sensorctl_values::id::{Index, NodeId, RegionId};
use sensorctl_values::time::Wall;

/// Maximum number of estimates in a document.
pub(crate) const ESTIMATES_MAX: usize = 256;
/// Maximum number of rejected sensors listed per estimate in a document. The rest are counted.
const REJECTED_MAX: usize = 16;
/// Longest summary, in bytes of JSON: it must fit a value, and reach every node.
pub(crate) const SUMMARY_BYTES_MAX: usize = 48 * 1024;
/// A summary lists each sensor individually if there are at most this many.
const SUMMARY_EXACT_MAX: usize = 64;

/// Estimates, and what they were computed with.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Fused {
    /// All parameters and rules. With the document's readings and `taken_at`, they suffice to recompute the estimates.
    pub params: FusionParams,
    /// Present if `params` lack the agreed rules, which the document names by hash: the gateways of its region, to
    /// which groups were narrowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub members: Option<Vec<NodeId>>,
    /// For each gateway whose readings have stopped: when its loss began. The readings up to then count as expired.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stops: BTreeMap<NodeId, Wall>,
    /// In order of quantity, unit and rule.
    pub estimates: Vec<Estimate>,
    /// Estimates omitted because there are too many, or because a region reported a group twice.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted: u64,
    /// Only in a global document: regions whose summary comes from a checkpoint other than the referenced one, each
    /// with the index of that checkpoint; null if no summary was received.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub of: BTreeMap<RegionId, Option<Index>>,
}

impl Fused {
    /// The stops with which the estimates were made.
    pub fn stops(&self) -> Stops {
        self.stops.iter().map(|(node, began)| (node.clone(), Stop::UpTo(*began))).collect()
    }
}

fn is_zero(value: &u64) -> bool {
    *value == 0
}

/// `@summary`: a region's groups, mergeable with those of the others.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// The region.
    pub region: RegionId,
    /// The checkpoint whose readings are summarized.
    pub index: Index,
    /// When that checkpoint was taken.
    pub taken: Wall,
    /// Its groups.
    pub parts: Vec<Part>,
    /// Groups left out because they did not fit.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub omitted: u64,
}

/// A region's share of one group.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Part {
    /// What is measured.
    pub quantity: String,
    /// In which unit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// The name that a rule gives the group; absent, in edition 1, for all sensors of the quantity.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rule: Option<String>,
    /// What kind of quantity it is; absent if it must be inferred from the values.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub kind: Option<Kind>,
    /// Number of sensors per unit, if their units differ.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub units: BTreeMap<String, u64>,
    /// The region's sensor values.
    pub share: Share,
}

impl Summary {
    /// Validates untrusted input.
    ///
    /// # Errors
    /// The limit that is violated.
    pub fn check(&self) -> Result<(), &'static str> {
        self.parts.iter().try_for_each(|part| part.share.check())
    }
}

/// A region's readings by group. Other entries are skipped.
pub fn groups_of<'a>(
    entries: impl Iterator<Item = (KeyRef<'a>, &'a Entry)>,
    region: &RegionId,
    rules: &Rules,
) -> Groups {
    let mut groups = Groups::new(rules.clone());
    for (key, entry) in entries.filter(|(key, _)| !key.channel.is_system()) {
        if let Some(reading) = entry.value.reading() {
            groups.put(region, key.origin, key.channel, &reading);
        }
    }
    groups
}

/// The groups of a region that fit into documents and summaries, each with its members in order. A hundred thousand
/// sensors may have as many quantities, so the rest are only counted.
#[derive(Clone, Debug)]
pub struct Chosen {
    region: RegionId,
    rules: Rules,
    groups: BTreeMap<GroupKey, Vec<MemberWithUnit>>,
    /// Groups estimated in a document: those defined by a rule, and channels present on at least two gateways.
    estimated: Vec<GroupKey>,
    /// Number of groups omitted.
    omitted: u64,
    /// Groups listed in a summary: only those that span regions. Includes single sensors, since another region may have
    /// more.
    listed: Vec<GroupKey>,
    stops: Stops,
}

impl Chosen {
    /// Takes a region's readings, in key order.
    pub fn of<'a>(entries: impl Iterator<Item = (KeyRef<'a>, &'a Entry)>, region: &RegionId, rules: &Rules) -> Self {
        let readings = entries.filter(|(key, _)| !key.channel.is_system());
        let readings: Vec<_> = readings.filter_map(|(key, entry)| Some((key, entry.value.reading()?))).collect();
        let edition = rules.params().edition;

        // Count the sensors of each group.
        let mut sensors: BTreeMap<GroupRef<'_>, u32> = BTreeMap::new();
        let mut unitless_with_values = BTreeSet::new();
        for (at, reading) in &readings {
            for (group_ref, _) in groups_of_reading(rules, region, at.origin, at.channel, reading) {
                if !group_ref.has_unit() && reading.value.is_some() {
                    unitless_with_values.insert(group_ref.clone());
                }
                *sensors.entry(group_ref).or_default() += 1;
            }
        }
        let merged = if merges_unitless_failures(edition) {
            merge_unitless_failures(&mut sensors, &unitless_with_values)
        } else {
            BTreeMap::new()
        };

        // Choose the groups that fit.
        let spanning = sensors.keys().filter(|group_ref| spans_regions(rules, group_ref.rule.as_deref()));
        let listed: Vec<GroupRef<'_>> = spanning.take(ESTIMATES_MAX).cloned().collect();
        let wanted = sensors.iter().filter(|(group_ref, count)| group_ref.rule.is_some() || **count > 1);
        let mut estimated: Vec<GroupRef<'_>> = wanted.map(|(group_ref, _)| group_ref.clone()).collect();
        let omitted = estimated.len().saturating_sub(ESTIMATES_MAX) as u64;
        estimated.truncate(ESTIMATES_MAX);

        // Collect the members of only those.
        let chosen = listed.iter().chain(&estimated);
        let mut groups: BTreeMap<GroupRef<'_>, Vec<MemberWithUnit>> =
            chosen.map(|group_ref| (group_ref.clone(), Vec::new())).collect();
        for (at, reading) in &readings {
            let mut own = None;
            for (group_ref, rule) in groups_of_reading(rules, region, at.origin, at.channel, reading) {
                for group_ref in merged.get(&group_ref).map_or(std::slice::from_ref(&group_ref), Vec::as_slice) {
                    let Some(group) = groups.get_mut(group_ref) else { continue };
                    let own = own.get_or_insert_with(|| {
                        member(rules, region, Sensor { node: at.origin.clone(), channel: at.channel.clone() }, reading)
                    });
                    group.push(held(own, reading.unit.as_deref(), rule, edition));
                }
            }
        }

        Self {
            region: region.clone(),
            rules: rules.clone(),
            estimated: estimated.iter().map(GroupRef::to_key).collect(),
            omitted,
            listed: listed.iter().map(GroupRef::to_key).collect(),
            groups: groups.into_iter().map(|(group_ref, members)| (group_ref.to_key(), members)).collect(),
            stops: Stops::new(),
        }
    }

    /// Lets the stopped readings count as expired. The eighth edition differs from the seventh in nothing else, so it
    /// takes that one's place.
    #[must_use]
    pub fn with_stops(self, stops: Stops) -> Self {
        if self.rules.params().edition < Edition::SEVENTH { self } else { Self { stops, ..self } }
    }

    /// The region's share of a group, in the unit that most of its sensors have, and how it is estimated.
    fn part(&self, key: &GroupKey, exact_max: usize, at: Wall) -> (Part, Terms) {
        let all = self.groups.get(key).map(Vec::as_slice).unwrap_or_default();
        let mut units: BTreeMap<String, u64> = BTreeMap::new();
        for unit in all.iter().filter_map(|current| current.unit.as_deref()) {
            match units.get_mut(unit) {
                Some(count) => *count += 1,
                None => _ = units.insert(unit.to_owned(), 1),
            }
        }
        let unit = units::common(units.iter().map(|(unit, count)| (unit.as_str(), *count)));
        if units.len() < 2 {
            units.clear();
        }

        let mut members: Vec<Member> = all.iter().map(|current| current.in_unit(unit.as_deref())).collect();
        let terms = self.rules.terms(key.rule.as_deref()).of(key.kind, unit.as_deref());
        expire_stopped(&mut members, &self.stops, &terms, at);
        let share = Share::new(members, exact_max, &terms, at);
        let GroupKey { quantity, rule, kind, .. } = key.clone();
        (Part { quantity, unit, rule, kind, units, share }, terms)
    }
}

/// Moves the counts of failed sensors without a unit to the groups of their peers, and returns where each group went.
fn merge_unitless_failures<'a>(
    sensors: &mut BTreeMap<GroupRef<'a>, u32>,
    with_values: &BTreeSet<GroupRef<'a>>,
) -> BTreeMap<GroupRef<'a>, Vec<GroupRef<'a>>> {
    let mut failed: BTreeMap<GroupRef<'a>, Vec<(GroupRef<'a>, u32)>> = BTreeMap::new();
    for (group, count) in sensors.iter().filter(|(group, _)| !group.has_unit() && !with_values.contains(group)) {
        failed.entry(group.without_unit()).or_default().push((group.clone(), *count));
    }

    let mut merged: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for (group, count) in sensors.iter_mut().filter(|(group, _)| group.has_unit()) {
        for (unitless, more) in failed.get(&group.without_unit()).into_iter().flatten() {
            *count += more;
            merged.entry(unitless.clone()).or_default().push(group.clone());
        }
    }
    sensors.retain(|group, _| !merged.contains_key(group));
    merged
}

/// The estimates of a region's groups as of `at`. The same readings, rules and time give the same bytes.
pub fn fuse_region(chosen: &Chosen, at: Wall) -> Fused {
    let Chosen { region, rules, estimated, omitted, .. } = chosen;
    let estimated = estimated.iter().map(|key| {
        let (part, terms) = chosen.part(key, EXACT_MAX, at);
        let partial = Partial::of(region.clone(), part.share);
        estimate(key.subject(Some(region), part.unit), &partial, &terms, at).naming(REJECTED_MAX)
    });
    let mut params = rules.recorded();
    if !chosen.stops.is_empty() {
        params.edition = params.edition.max(Edition::STOPPED_READINGS);
    }
    let stops = chosen.stops.iter().map(|(node, Stop::All(time) | Stop::UpTo(time))| (node.clone(), *time));
    Fused {
        params,
        members: None,
        stops: stops.collect(),
        estimates: estimated.collect(),
        omitted: *omitted,
        of: BTreeMap::new(),
    }
}

/// The summary that a region's leader publishes for the checkpoint `index`, taken at time `at`.
pub fn summarize(chosen: &Chosen, index: Index, at: Wall) -> Summary {
    let Chosen { region, listed, .. } = chosen;
    let parts = |exact_max: usize| listed.iter().map(|key| chosen.part(key, exact_max, at).0).collect::<Vec<Part>>();

    let mut retained = parts(SUMMARY_EXACT_MAX);
    if retained.iter().map(json_len).sum::<usize>() > SUMMARY_BYTES_MAX {
        retained = parts(0);
        for part in &mut retained {
            part.share.forget_names();
        }
    }

    let retained_count = retained.len();
    let mut seen = BTreeSet::new();
    // Edition 1 identifies groups by quantity, unit and rule, and would confuse groups that share all three.
    retained.retain(|part| seen.insert((part.quantity.clone(), part.unit.clone(), part.rule.clone())));
    let mut omitted = (retained_count - retained.len()) as u64;

    let mut sizes: Vec<usize> = retained.iter().map(json_len).collect();
    while sizes.iter().sum::<usize>() > SUMMARY_BYTES_MAX {
        let largest = (0..sizes.len()).max_by_key(|i| sizes[*i]).expect("something is too long");
        retained.remove(largest);
        sizes.remove(largest);
        omitted += 1;
    }
    Summary { region: region.clone(), index, taken: at, parts: retained, omitted }
}

fn json_len(part: &Part) -> usize {
    serde_json::to_string(part).expect("a part is JSON").len()
}

/// The estimates across regions as of `at`, merged from their summaries, in any order; only each region's newest is
/// used.
pub fn fuse_global<'a>(summaries: impl IntoIterator<Item = &'a Summary>, rules: &Rules, at: Wall) -> Fused {
    let is_first = rules.params().edition == Edition::FIRST;
    let mut groups: BTreeMap<GroupKey, BTreeMap<RegionId, &Part>> = BTreeMap::new();
    let mut duplicates = 0;
    for summary in summaries {
        for part in summary.parts.iter().filter(|part| spans_regions(rules, part.rule.as_deref())) {
            let key = if is_first { part.first_key() } else { part.key(rules) };
            let regions = groups.entry(key).or_default();
            match regions.get(&summary.region) {
                Some(current) if current.share.taken == part.share.taken && current.unit != part.unit => {
                    // An edition 1 leader reports °C and C as two groups. The larger one wins.
                    duplicates += 1;
                    if current.share.sensors() >= part.share.sensors() {
                        continue;
                    }
                }
                Some(current) if !part.share.supersedes(&current.share) => continue,
                _ => {}
            }
            regions.insert(summary.region.clone(), part);
        }
    }

    let count = groups.len();
    let estimates = groups.into_iter().take(ESTIMATES_MAX).map(|(key, parts)| {
        let unit = units::common(parts.values().flat_map(|part| part.units()));
        let terms = rules.terms(key.rule.as_deref()).of(key.kind, unit.as_deref());
        let mut partial = Partial::default();
        for (region, part) in parts {
            partial.merge(&Partial::of(region, part.share_in(unit.as_deref(), terms.edition)));
        }
        estimate(key.subject(None, unit), &partial, &terms, at).naming(REJECTED_MAX)
    });

    let params = rules.recorded();
    let estimates = estimates.collect();
    let omitted = count.saturating_sub(ESTIMATES_MAX) as u64 + duplicates;
    Fused { params, members: None, stops: BTreeMap::new(), estimates, omitted, of: BTreeMap::new() }
}

impl Part {
    /// Its group's key.
    fn key(&self, rules: &Rules) -> GroupKey {
        // A leader of edition 1 does not say the kind.
        let declared = self.kind.or_else(|| rules.rule_of(self.rule.as_deref()?)?.kind);
        let kind = declared.map(Kind::fused).or_else(|| Kind::inferred(&self.quantity, self.unit.as_deref()));
        let measures = self.unit.as_deref().map(|unit| measures(unit).to_owned());
        GroupKey { quantity: self.quantity.clone(), measures, rule: self.rule.clone(), kind }
    }

    /// The group's key in edition 1.
    fn first_key(&self) -> GroupKey {
        let Self { quantity, unit, rule, .. } = self;
        GroupKey { quantity: quantity.clone(), measures: unit.clone(), rule: rule.clone(), kind: None }
    }

    /// The units that the sensors report, each with its number of sensors.
    fn units(&self) -> impl Iterator<Item = (&str, u64)> + Clone {
        let only_unit = if self.units.is_empty() { self.unit.as_deref() } else { None };
        let one = only_unit.map(|unit| (unit, self.share.sensors()));
        one.into_iter().chain(self.units.iter().map(|(unit, count)| (unit.as_str(), *count)))
    }

    fn share_in(&self, unit: Option<&str>, edition: Edition) -> Share {
        let other = unit.filter(|unit| self.unit.as_deref() != Some(unit));
        let conversion = other.and_then(|unit| Conversion::between(self.unit.as_deref(), unit).ok());
        self.share.converted(
            conversion.unwrap_or(Conversion::IDENTITY).for_differences(is_difference(&self.quantity, edition)),
        )
    }
}

/// Whether a document's estimates are those of its readings, byte for byte.
///
/// # Errors
/// What differs, for people.
pub fn verify<'a>(
    fused: &Fused,
    entries: impl Iterator<Item = (KeyRef<'a>, &'a Entry)>,
    region: &RegionId,
    at: Wall,
) -> Result<(), String> {
    let rules = rules_of(fused)?;
    check_equal(fused, &fuse_region(&Chosen::of(entries, region, &rules).with_stops(fused.stops()), at))
}

/// Whether a global document's estimates are those of its regions' summaries, byte for byte. The summaries are
/// recomputed, by [`summarize_again`], from the checkpoints that the document references, unless `of` overrides them.
///
/// # Errors
/// What differs, for people.
pub fn verify_global(fused: &Fused, summaries: &[Summary], at: Wall) -> Result<(), String> {
    let again = fuse_global(summaries, &rules_of(fused)?, at);
    check_equal(fused, &Fused { of: fused.of.clone(), ..again })
}

/// Recomputes a region's summary from a checkpoint's readings and parameters.
///
/// # Errors
/// If the parameters are refused.
pub fn summarize_again<'a>(
    fused: &Fused,
    entries: impl Iterator<Item = (KeyRef<'a>, &'a Entry)>,
    region: &RegionId,
    index: Index,
    at: Wall,
) -> Result<Summary, String> {
    Ok(summarize(&Chosen::of(entries, region, &rules_of(fused)?).with_stops(fused.stops()), index, at))
}

fn rules_of(fused: &Fused) -> Result<Rules, String> {
    Rules::new(fused.params.clone()).map_err(|error| format!("its fusion rules are refused: {error}"))
}

fn check_equal(fused: &Fused, again: &Fused) -> Result<(), String> {
    let text = |fused: &Fused| serde_json::to_string(fused).expect("estimates are JSON");
    if text(again) == text(fused) {
        return Ok(());
    }

    let pair = again.estimates.iter().zip(&fused.estimates).find(|(ours, theirs)| ours != theirs);
    Err(match pair {
        Some((ours, theirs)) => {
            let describe =
                |e: &Estimate| e.value.map_or_else(|| e.status.as_str().to_owned(), |value| value.to_string());
            let subject = &theirs.subject;
            let theirs = describe(theirs);
            let ours = describe(ours);
            format!(
                "its estimate of {} in {} is {theirs}, but its readings give {ours}",
                subject.quantity, subject.group
            )
        }
        None => format!("it has {} estimates, but its readings give {}", fused.estimates.len(), again.estimates.len()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::data::hlc::Hlc;
    use crate::data::state::entry::{Key, Scope, Value};
    use sensorctl_fusion::interval::Method;
    use sensorctl_fusion::params::GroupRule;
    use sensorctl_fusion::partial::Content;
    use sensorctl_values::id::{Channel, NodeId};
    use sensorctl_values::reading::{Quality, Reading};

    const NOW: Wall = Wall::from_millis(1_700_000_000_000);

    fn region(name: &str) -> RegionId {
        RegionId::new(name).unwrap()
    }

    fn entries(count: u32, offset: f64) -> Vec<(Key, Entry)> {
        let entry = |i: u32| {
            let reading = Reading { sigma: Some(0.1), ..Reading::new(20.0 + offset + f64::from(i % 7) * 0.03, NOW) };
            let key = Key::new(NodeId::new(&format!("gw-{i}")).unwrap(), Channel::new("temp").unwrap());
            (key, Entry { value: Value::of(&reading), stamp: Hlc::new(NOW, 0), scope: Scope::Global })
        };
        let mut all: Vec<_> = (0..count).map(entry).collect();
        all.sort_by(|a, b| a.0.cmp(&b.0));
        all
    }

    fn refs(entries: &[(Key, Entry)]) -> impl Iterator<Item = (KeyRef<'_>, &Entry)> {
        entries.iter().map(|(key, entry)| (key.borrowed(), entry))
    }

    #[test]
    fn the_estimates_of_a_document_are_recomputed_from_its_readings() {
        let (eu, rules, readings) = (region("eu"), Rules::default(), entries(10, 0.0));
        let fused = fuse_region(&Chosen::of(refs(&readings), &eu, &rules), NOW);
        assert_eq!((fused.estimates.len(), fused.estimates[0].used), (1, 10));
        let read: Fused = serde_json::from_str(&serde_json::to_string(&fused).unwrap()).unwrap();
        assert_eq!(verify(&read, refs(&readings), &eu, NOW), Ok(()));
        let mut lie = read.clone();
        lie.estimates[0].value = Some(25.0);
        let why = verify(&lie, refs(&readings), &eu, NOW).unwrap_err();
        assert!(why.starts_with("its estimate of temp in eu is 25, but its readings give 20.0"), "{why}");
        assert!(verify(&read, refs(&readings[1..]), &eu, NOW).is_err());
    }

    #[test]
    fn a_document_counts_a_failed_sensor_without_a_unit_as_live_estimates_do() {
        let mut readings = entries(2, 0.0);
        readings[0].1.value = Value::of(&Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, NOW) });
        readings[1].1.value = Value::of(&Reading { unit: Some("°C".into()), ..Reading::new(20.0, NOW) });
        let (eu, rules) = (region("eu"), everywhere());
        let groups = groups_of(refs(&readings), &eu, &rules);
        let live: Vec<_> = groups.subjects().iter().map(|(key, _)| groups.estimate(key, Some(&eu), NOW)).collect();
        assert!(live.len() == 2 && live.iter().all(|estimate| (estimate.n, estimate.used) == (2, 1)), "{live:?}");
        assert_eq!(fuse_region(&Chosen::of(refs(&readings), &eu, &rules), NOW).estimates, live);
    }

    #[test]
    fn only_estimates_that_leave_out_stopped_readings_have_the_eighth_edition_and_every_edition_is_recomputed() {
        let (eu, readings, at) = (region("eu"), entries(3, 0.0), NOW + std::time::Duration::from_secs(100));
        let of_edition = |edition| Rules::new(FusionParams { edition, ..everywhere().to_params() }).unwrap();
        let stops = [("gw-0", NOW), ("gw-1", NOW - std::time::Duration::from_millis(1))];
        let stops = Stops::from(stops.map(|(node, began)| (NodeId::new(node).unwrap(), Stop::UpTo(began))));

        for (edition, stops, recorded, used) in [
            (Edition::FIRST, stops.clone(), Edition::FIRST, 3),
            (Edition::SEVENTH, Stops::new(), Edition::SEVENTH, 3),
            (Edition::SEVENTH, stops, Edition::STOPPED_READINGS, 2),
        ] {
            let chosen = Chosen::of(refs(&readings), &eu, &of_edition(edition)).with_stops(stops);
            let text = serde_json::to_string(&fuse_region(&chosen, at)).unwrap();
            let read: Fused = serde_json::from_str(&text).unwrap();
            assert_eq!(read.params.edition, recorded);
            assert_eq!((read.estimates[0].used, text.contains("stops")), (used, used == 2), "{edition:?}");
            assert_eq!(verify(&read, refs(&readings), &eu, at), Ok(()));

            // The top's leader gets the summary as text, and may have an older edition.
            let sent = serde_json::to_string(&summarize(&chosen, Index(3), at)).unwrap();
            let global = fuse_global([&serde_json::from_str(&sent).unwrap()], &of_edition(Edition::SEVENTH), at);
            assert_eq!(global.estimates[0].used, used);
            let again = summarize_again(&read, refs(&readings), &eu, Index(3), at).unwrap();
            assert_eq!(verify_global(&global, &[again], at), Ok(()));
        }
    }

    /// Rules that make one group of all sensors, whatever their region.
    fn everywhere() -> Rules {
        let all = GroupRule { name: "all".into(), channels: vec!["**".into()], ..GroupRule::default() };
        Rules::new(FusionParams { groups: vec![all], ..FusionParams::default() }).unwrap()
    }

    /// Global estimates merged from summaries equal the estimates computed from all readings together, bit for bit if
    /// there are few readings.
    #[test]
    fn hierarchical_fusion_equals_flat_fusion() {
        for count in [3, 20, 60] {
            let parts: Vec<_> = (0..3).map(|i| entries(count, f64::from(i) * 0.01)).collect();
            let names = ["ap", "eu", "us"].map(region);
            let rules = everywhere();
            let mut flat = Groups::new(rules.clone());
            let mut summaries = Vec::new();

            for ((i, part), name) in parts.iter().enumerate().zip(&names) {
                let renamed: Vec<(Key, Entry)> = part
                    .iter()
                    .map(|(key, entry)| {
                        let origin = NodeId::new(&format!("r{i}-{}", key.origin)).unwrap();
                        (Key::new(origin, key.channel.clone()), entry.clone())
                    })
                    .collect();
                for (key, entry) in &renamed {
                    flat.put(&region("one"), &key.origin, &key.channel, &entry.value.reading().unwrap());
                }
                let summary = summarize(&Chosen::of(refs(&renamed), name, &rules), Index(7), NOW);
                summaries.push(serde_json::from_str::<Summary>(&serde_json::to_string(&summary).unwrap()).unwrap());
                assert_eq!(summary.index, Index(7));
            }

            let global = fuse_global(&summaries, &rules, NOW).estimates.remove(0);
            summaries.reverse();
            summaries.push(summaries[0].clone());
            assert_eq!(fuse_global(&summaries, &rules, NOW).estimates[0], global, "any order, any repetition");

            let key = flat.subjects().into_iter().map(|(key, _)| key).find(|key| key.rule.is_some()).unwrap();
            let mut heap = flat.estimate(&key, Some(&region("one")), NOW);
            heap.subject = global.subject.clone();
            assert_eq!(heap, global);
            assert_eq!(global.n, u64::from(count) * 3);
        }
    }

    #[test]
    fn the_estimates_of_a_global_document_are_recomputed_from_its_regions_readings() {
        let (rules, names) = (everywhere(), ["ap", "eu"].map(region));
        let of = |name: &RegionId| {
            let mut held = entries(10, 0.0);
            held.iter_mut().for_each(|(key, _)| key.origin = NodeId::new(&format!("{name}-{}", key.origin)).unwrap());
            held
        };
        let readings: Vec<_> = names.iter().map(|name| (name, of(name))).collect();
        let own: Vec<Fused> =
            readings.iter().map(|(name, held)| fuse_region(&Chosen::of(refs(held), name, &rules), NOW)).collect();
        let again = |i: usize, entries: &[(Key, Entry)]| {
            summarize_again(&own[i], refs(entries), readings[i].0, Index(3), NOW).unwrap()
        };
        let summaries = [again(0, &readings[0].1), again(1, &readings[1].1)];
        let mut fused = fuse_global(&summaries, &rules, NOW);
        fused.of = BTreeMap::from([(region("eu"), Some(Index(2))), (region("us"), None)]);
        let read: Fused = serde_json::from_str(&serde_json::to_string(&fused).unwrap()).unwrap();
        assert_eq!(verify_global(&read, &summaries, NOW), Ok(()));
        let fewer = [again(0, &readings[0].1), again(1, &readings[1].1[1..])];
        assert!(verify_global(&read, &fewer, NOW).is_err());
        assert!(verify_global(&read, &summaries[..1], NOW).is_err());
    }

    #[test]
    fn a_summary_of_any_size_fits() {
        let sensor = |i: u32| {
            let value = Reading { sigma: Some(0.1), ..Reading::new(f64::from(i) * 0.731, NOW) };
            let channel = Channel::new(&format!("x/q{}", i % 40)).unwrap();
            let key = Key::new(NodeId::new(&format!("gw-{i}")).unwrap(), channel);
            (key, Entry { value: Value::of(&value), stamp: Hlc::new(NOW, 0), scope: Scope::Global })
        };
        let readings: Vec<_> = (0..4000).map(sensor).collect();
        let summary = summarize(&Chosen::of(refs(&readings), &region("eu"), &everywhere()), Index(7), NOW);
        assert!(serde_json::to_string(&summary).unwrap().len() < SUMMARY_BYTES_MAX + 4096);
        assert_eq!(summary.parts.len() as u64 + summary.omitted, 40);
    }

    #[test]
    fn quantities_that_have_no_room_are_counted_and_their_readings_not_taken() {
        let (eu, rules) = (region("eu"), Rules::default());
        let alone = |i: usize| {
            let channel = Channel::new(&format!("lone-{i:05}")).unwrap();
            let value = Value::of(&Reading::new(20.0, NOW));
            (Key::new(NodeId::new("gw-0").unwrap(), channel), value)
        };
        let in_twos = |i: usize| {
            let channel = Channel::new(&format!("pair-{:05}", i / 2)).unwrap();
            let value = Value::of(&Reading { sigma: Some(0.1), ..Reading::new(20.0, NOW) });
            (Key::new(NodeId::new(&format!("gw-{}", i % 2)).unwrap(), channel), value)
        };
        let entry = |(key, value)| (key, Entry { value, stamp: Hlc::new(NOW, 0), scope: Scope::Global });
        let readings: Vec<_> = (0..3_000).map(alone).chain((0..2 * 300).map(in_twos)).map(entry).collect();
        let chosen = Chosen::of(refs(&readings), &eu, &rules);
        let taken: usize = chosen.groups.values().map(Vec::len).sum();
        assert_eq!(taken, 2 * ESTIMATES_MAX, "pairs, and not those that stand alone");
        let fused = fuse_region(&chosen, NOW);
        assert_eq!((fused.estimates.len(), fused.omitted), (ESTIMATES_MAX, 300 - ESTIMATES_MAX as u64));
        assert!(fused.estimates.iter().all(|estimate| estimate.n == 2));
        assert!(summarize(&chosen, Index(7), NOW).parts.is_empty(), "no rule joins regions");
        let retained_count = summarize(&Chosen::of(refs(&readings), &eu, &everywhere()), Index(7), NOW);
        assert_eq!(retained_count.parts.len() as u64 + retained_count.omitted, ESTIMATES_MAX as u64);
    }

    #[test]
    fn a_document_names_the_rules_it_was_made_by() {
        let method = Some(Method::BrooksIyengar);
        let hall = GroupRule {
            name: "hall".into(),
            channels: vec!["temp".into()],
            tolerate: Some(1),
            method,
            ..GroupRule::default()
        };
        let params = FusionParams {
            ttl_ms: 60_000,
            walk: 0.2,
            coverage: 3.0,
            method: Method::Marzullo,
            groups: vec![hall],
            exclude: vec!["spare/*".into()],
            ..FusionParams::default()
        };
        let (eu, rules, readings) = (region("eu"), Rules::new(params.clone()).unwrap(), entries(10, 0.0));
        let terms = rules.terms(Some("hall"));
        assert_eq!((terms.tolerate, Some(terms.method)), (Some(1), method));
        let fused = fuse_region(&Chosen::of(refs(&readings), &eu, &rules), NOW);
        assert_eq!(fused.params, params);
        let read: Fused = serde_json::from_str(&serde_json::to_string(&fused).unwrap()).unwrap();
        assert_eq!(read, fused);
        assert_eq!(verify(&read, refs(&readings), &eu, NOW), Ok(()));
    }

    #[test]
    fn how_many_were_left_out_is_written_and_read_back() {
        let fused = Fused { omitted: 44, ..Fused::default() };
        let text = serde_json::to_string(&fused).unwrap();
        assert_eq!(serde_json::from_str::<Fused>(&text).unwrap(), fused, "{text}");
        let summary = Summary { region: region("eu"), index: Index(7), taken: NOW, parts: Vec::new(), omitted: 3 };
        let text = serde_json::to_string(&summary).unwrap();
        assert_eq!(serde_json::from_str::<Summary>(&text).unwrap(), summary, "{text}");
    }

    #[test]
    fn a_summary_with_any_invalid_share_is_rejected() {
        let (eu, rules, readings) = (region("eu"), everywhere(), entries(3, 0.0));
        let sound = summarize(&Chosen::of(refs(&readings), &eu, &rules), Index(7), NOW);
        assert_eq!((sound.parts.len(), sound.check()), (1, Ok(())));
        let mut twice = sound.parts[0].clone();
        let Content::Members(members) = &mut twice.share.content else { panic!("three are told by name") };
        let first = members[0].clone();
        members.push(first);
        let summary = Summary { parts: vec![sound.parts[0].clone(), twice], ..sound };
        assert_eq!(summary.check(), Err("sensors of a share out of order"));
    }

    #[test]
    fn oversized_groups_are_summarized_as_sketches() {
        let (eu, rules, few) = (region("eu"), everywhere(), SUMMARY_EXACT_MAX as u32);
        let retained_count =
            |readings: &[(Key, Entry)]| summarize(&Chosen::of(refs(readings), &eu, &rules), Index(7), NOW);
        let sketches = |summary: &Summary| {
            summary.parts.iter().filter(|part| matches!(part.share.content, Content::Sketch(_))).count()
        };
        let (by_name, one_more) = (retained_count(&entries(few, 0.0)), retained_count(&entries(few + 1, 0.0)));
        assert_eq!((by_name.parts.len(), sketches(&by_name)), (1, 0));
        assert_eq!((one_more.parts.len(), sketches(&one_more)), (1, 1));
        // Twelve groups of 64, about a hundred bytes a sensor.
        let mut readings: Vec<(Key, Entry)> = Vec::new();
        for quantity in 0..12 {
            let channel = Channel::new(&format!("x/q{quantity}")).unwrap();
            for (key, entry) in entries(few, 0.0) {
                let origin = NodeId::new(&format!("in-the-hall-to-the-north-{}", key.origin)).unwrap();
                readings.push((Key::new(origin, channel.clone()), entry));
            }
        }
        readings.sort_by(|a, b| a.0.cmp(&b.0));
        let summary = retained_count(&readings);
        assert_eq!((summary.parts.len(), sketches(&summary), summary.omitted), (12, 12, 0));
        let numbers: Vec<u64> = fuse_global([&summary], &rules, NOW).estimates.iter().map(|found| found.n).collect();
        assert_eq!(numbers, [64; 12]);
    }
}
