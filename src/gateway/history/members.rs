//! Which sensors of the history belong to the wanted estimates.
//!
//! Invariant: the groups of live fusion decide. Patterns only limit what is read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::fusion::EstimateFilter;
use crate::history::gaps::Gaps;
use crate::history::sensors::Sensors;
use crate::membership::regions::Regions;
use sensorctl_api::history_page::PageRow;
use sensorctl_api::model::{HistoryRow, Outage};
use sensorctl_api::rfc3339;
use sensorctl_fusion::estimate::Subject;
use sensorctl_fusion::groups::{Groups, is_meant};
use sensorctl_fusion::params::{GroupRule, Rules};
use sensorctl_fusion::partial::Sensor;
use sensorctl_values::id::RegionId;
use sensorctl_values::reading::Reading;
use sensorctl_values::spelling::written;

/// The members of the wanted estimates, as far as their rows have been seen.
pub(crate) struct Members<'a> {
    wanted: &'a EstimateFilter,
    sensors: &'a Sensors,
    groups: Groups,
    /// By `GATEWAY:CHANNEL`.
    checked: BTreeMap<String, Checked>,
    /// The sensors of each estimate, whatever their units.
    by_subject: BTreeMap<Subject, BTreeSet<Sensor>>,
}

struct Checked {
    /// The last row that was put into the groups.
    row: Arc<HistoryRow>,
    /// Whether the sensor has been a member at any time.
    is_member: bool,
}

impl<'a> Members<'a> {
    pub(crate) fn new(rules: Rules, wanted: &'a EstimateFilter, sensors: &'a Sensors) -> Self {
        Self { wanted, sensors, groups: Groups::new(rules), checked: BTreeMap::new(), by_subject: BTreeMap::new() }
    }

    /// Whether the sensor of a row is a member, by this row or an earlier one.
    pub(crate) fn admit(&mut self, row: &PageRow) -> bool {
        let name = format!("{}:{}", row.template.node, row.template.channel);
        let checked = self.checked.get(&name);
        let was_member = checked.is_some_and(|checked| checked.is_member);
        if checked.is_some_and(|checked| has_same_groups(&checked.row, &row.template)) {
            return was_member;
        }

        let Some(record) = self.sensors.record(row) else { return was_member };
        let is_member = self.put(&record.region, &record.sensor, &record.reading) || was_member;
        self.checked.insert(name, Checked { row: Arc::clone(&row.template), is_member });
        is_member
    }

    /// Adds the members of the live estimates, and returns those of which no reading has been admitted.
    pub(super) fn add_live_ones(&mut self) -> Vec<&'a Sensor> {
        let mut unseen = Vec::new();
        for (region, sensor, reading) in self.sensors.latest() {
            let checked = self.checked.get(&format!("{}:{}", sensor.node, sensor.channel.written()));
            let is_seen = checked.is_some_and(|checked| checked.is_member);
            if self.put(region, sensor, reading) && !is_seen {
                unseen.push(sensor);
            }
        }
        unseen
    }

    /// The members of the live estimates with their latest readings, one by one.
    pub(crate) fn live_ones(mut self) -> impl Iterator<Item = (&'a Sensor, &'a Reading)> {
        let members = self.sensors.latest().filter(move |(region, sensor, reading)| self.put(region, sensor, reading));
        members.map(|(_, sensor, reading)| (sensor, reading))
    }

    /// The times in which all sensors of an estimate have a gap.
    pub(crate) fn outages(&self, gaps: &Gaps) -> impl Iterator<Item = Outage> + Send {
        self.by_subject.iter().flat_map(|(subject, sensors)| {
            gaps.shared_by(sensors).into_iter().map(|time| Outage {
                quantity: written(&subject.quantity).into_owned(),
                group: subject.group.clone(),
                region: subject.region.as_ref().map(ToString::to_string),
                from: rfc3339(time.start),
                until: rfc3339(time.end),
            })
        })
    }

    /// Returns whether this reading takes part in a wanted estimate.
    fn put(&mut self, region: &RegionId, sensor: &Sensor, reading: &Reading) -> bool {
        self.groups.put(region, &sensor.node, &sensor.channel, reading);

        let mut is_member = self.groups.is_shared_input(sensor);
        for (key, region) in self.groups.of(sensor) {
            let regional = key.subject(Some(region), None);
            if !self.wanted.takes(&regional) {
                continue;
            }
            is_member = true;
            // A rule's group also has an estimate across regions.
            let across = key.rule.is_some().then(|| key.subject(None, None));
            for subject in across.into_iter().chain([regional]) {
                self.by_subject.entry(subject).or_default().insert(sensor.clone());
            }
        }
        is_member
    }
}

/// Whether two rows of a sensor agree in all that decides its groups.
fn has_same_groups(a: &HistoryRow, b: &HistoryRow) -> bool {
    a.quantity == b.quantity && a.unit == b.unit && a.region == b.region
}

/// Patterns that match all sensors of the wanted estimates, and as few others as the rules allow. There is at least one.
pub(crate) fn patterns(rules: &Rules, wanted: &EstimateFilter, regions: &Regions) -> Vec<String> {
    let everything = vec!["**".to_owned()];
    let group = wanted.group.as_deref();
    // A derived value's inputs may be in any group.
    if !rules.params().derived.is_empty() && group.is_none_or(|name| rules.is_derived(name)) {
        return everything;
    }

    let mut found = BTreeSet::new();
    for (rule, glob) in rules.channel_globs(group) {
        if wanted.quantity.as_ref().is_none_or(|quantity| may_measure(rule, quantity)) {
            found.insert(glob);
        }
    }

    // Without a rule, a group is named after its region, and its quantity is its channel. The name of a region also fits
    // a rule that is called `{room}`.
    if group.is_none_or(|name| rules.rule_of(name).is_none() || regions.has(name)) || wanted.group == wanted.region {
        let Some(quantity) = &wanted.quantity else { return everything };
        let ending = format!("/{quantity}");
        found.retain(|pattern| !pattern.ends_with(&ending));
        found.insert(format!("**{ending}"));
    }

    if found.is_empty() {
        return everything;
    }
    // In a pattern, the first colon ends the gateway.
    found.into_iter().map(|glob| if glob.contains(':') { format!("*:{glob}") } else { glob }).collect()
}

/// Whether a rule's groups may have a wanted quantity. Any of its channels may state one, but never a path.
fn may_measure(rule: &GroupRule, wanted: &str) -> bool {
    match &rule.quantity {
        Some(quantity) => is_meant(wanted, quantity),
        None => !wanted.trim_start_matches("**/").contains('/'),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spans::Spans;
    use sensorctl_fusion::params::FusionParams;
    use sensorctl_values::id::Channel;
    use sensorctl_values::pattern::Pattern;
    use sensorctl_values::time::Wall;

    #[test]
    fn the_readings_of_one_region_hide_no_gap_of_another() {
        const DAY_MS: u64 = 86_400_000;
        let day = |number: u64| Wall::from_millis(number * DAY_MS);

        // Each region has one gateway, which has its name. Returns the regions that lack the second day.
        let outages_with = |rows: &[(u64, &str)]| {
            let store = GroupRule { name: "store".into(), channels: vec!["temp".into()], ..GroupRule::default() };
            let rules = Rules::new(FusionParams { groups: vec![store], ..FusionParams::default() }).unwrap();
            let wanted = EstimateFilter { group: Some("store".into()), ..EstimateFilter::default() };
            let sensors = Sensors::default();
            let mut members = Members::new(rules, &wanted, &sensors);
            let mut gaps = Gaps::new(day(1)..day(4), Some(Spans::fixed(DAY_MS)));
            for &(number, name) in rows {
                let sensor = Sensor { node: name.parse().unwrap(), channel: "temp".parse().unwrap() };
                members.put(&RegionId::new(name).unwrap(), &sensor, &Reading::new(4.0, day(number)));
                let summary = HistoryRow { count: Some(1), min: Some(4.0), ..HistoryRow::default() };
                gaps.add(&PageRow::new(
                    day(number),
                    HistoryRow { node: name.into(), channel: "temp".into(), ..summary },
                ));
            }

            let outages = Vec::from_iter(members.outages(&gaps));
            assert!(outages.iter().all(|outage| outage.from == rfc3339(day(2)) && outage.until == rfc3339(day(3))));
            Vec::from_iter(outages.into_iter().map(|outage| outage.region.unwrap_or("all".into())))
        };

        assert_eq!(outages_with(&[(1, "eu"), (1, "us"), (2, "eu"), (3, "eu"), (3, "us")]), ["us"]);
        assert!(outages_with(&[(1, "eu"), (1, "us"), (2, "eu"), (2, "us"), (3, "eu"), (3, "us")]).is_empty());
        assert_eq!(outages_with(&[(1, "eu"), (3, "eu")]), ["all", "eu"]);
    }

    #[test]
    fn a_room_is_read_by_its_own_patterns_whatever_its_quantity_is_called() {
        let rule = |name: &str, channel: &str| GroupRule {
            name: name.into(),
            channels: vec![channel.into()],
            ..GroupRule::default()
        };
        let groups = vec![rule("hall", "shelly/**"), rule("cold", "cold/{shelf}/temp")];
        let rules = Rules::new(FusionParams { groups, ..FusionParams::default() }).unwrap();
        let of = |group: Option<&str>, quantity: Option<&str>| {
            let wanted =
                EstimateFilter { group: group.map(Into::into), quantity: quantity.map(Into::into), region: None };
            patterns(&rules, &wanted, &Regions::default())
        };

        assert_eq!(of(Some("hall"), Some("temperature")), ["shelly/**"]);
        assert_eq!(of(Some("cold/top"), None), ["cold/top/temp"]);
        assert_eq!(of(None, Some("temp")), ["**/temp", "shelly/**"]);
        assert_eq!(of(None, Some("lobby/temp")), ["**/lobby/temp"]);
        assert_eq!(of(Some("main"), None), ["**"]);
    }

    #[test]
    fn the_group_of_a_region_has_all_channels_although_its_name_fits_a_placeholder() {
        let room = GroupRule { name: "{room}".into(), channels: vec!["{room}/**".into()], ..GroupRule::default() };
        let rules = Rules::new(FusionParams { groups: vec![room], ..FusionParams::default() }).unwrap();
        let regions = Regions::from_iter([("gw-1".parse().unwrap(), RegionId::new("main").unwrap())]);
        let of = |group: &str| {
            patterns(&rules, &EstimateFilter { group: Some(group.into()), ..EstimateFilter::default() }, &regions)
        };

        assert_eq!(of("main"), ["**"]);
        assert_eq!(of("lobby"), ["lobby/**"]);
    }

    #[test]
    fn the_patterns_of_a_room_match_all_its_channels_and_no_others_however_its_name_is_made() {
        let rule = |name: &str, channel: &str| GroupRule {
            name: name.into(),
            channels: vec![channel.into()],
            ..GroupRule::default()
        };
        let parts = ["a", "b", "a-b", "b-a", "ä"];
        let channels = parts.iter().flat_map(|first| parts.map(|second| format!("{first}/{second}/temp")));
        let channels: Vec<Channel> = channels.map(|name| name.parse().unwrap()).collect();
        let node = "gw-1".parse().unwrap();

        for groups in [
            vec![rule("{room}", "{room}/**/temp")],
            vec![rule("room", "{floor}/{room}/temp")],
            vec![rule("{floor}-{room}", "{floor}/{room}/temp")],
            vec![rule("{room}", "{floor}/{room}/temp")],
            vec![rule("{room}", "{room}/{room}/temp")],
            vec![rule("{room}", "{room}/a/temp"), rule("{place}", "b/{place}/temp"), rule("a", "ä/ä/temp")],
        ] {
            let rules = Rules::new(FusionParams { groups, ..FusionParams::default() }).unwrap();
            let rooms_of = |channel| Vec::from_iter(rules.groups_of(&node, channel).map(|(name, _)| name.into_owned()));

            for room in channels.iter().flat_map(rooms_of) {
                let wanted = EstimateFilter { group: Some(room.clone()), ..EstimateFilter::default() };
                let texts = patterns(&rules, &wanted, &Regions::default());
                let found = Vec::from_iter(texts.iter().map(|text| Pattern::parse(text).unwrap()));
                for channel in &channels {
                    let is_read = found.iter().any(|pattern| pattern.matches("main", "gw-1", &channel.written()));
                    assert_eq!(is_read, rooms_of(channel).contains(&room), "{channel} in {room}");
                }
            }
        }
    }
}
