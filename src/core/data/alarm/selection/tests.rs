//! A table that advances by the selected findings equals one that advances by all.

use super::*;
use crate::data::alarm::evaluation::select;
use crate::data::alarm::losses::NO_LOSSES;
use crate::data::alarm::rule::{Rule, When};
use crate::data::alarm::scene::Scene;
use crate::data::alarm::state::Alarms;
use crate::data::state::entry::Key;
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

const START: Wall = Wall::from_millis(1_700_000_000_000);
const SENSORS: usize = 400;
const GOOD: f64 = 4.0;
const TOO_WARM: f64 = 90.0;

/// A table, and the rules with the units that they have adopted.
struct Table {
    alarms: Alarms,
    rules: Vec<CheckedRule>,
    fusion: Rules,
    keeps_all: bool,
}

impl Table {
    fn new(keeps_all: bool) -> Self {
        let on = |pattern: &str| Rule { sensor: Some(pattern.into()), above: Some(8.0), ..Rule::default() };
        let rules = [
            on("**/temp"),
            Rule { above: None, when: Some(When::Silent), ..on("gw-1:**") },
            Rule { until: Some(2.0), for_ms: 30_000, ..on("**/temp") },
            Rule { above: Some(46.0), unit: Some("°F".into()), ..on("kühlraum-1*/*") },
            on("gw-1:kühlraum-0/temp"),
            on("nothing"),
        ];
        Self::of(rules, Rules::default(), keeps_all)
    }

    /// Rules on the rooms, as means and as groups that need every member.
    fn of_rooms(keeps_all: bool) -> Self {
        let on = |pattern: &str| Rule { group: Some(pattern.into()), above: Some(8.0), ..Rule::default() };
        let rules = [on("mean/*"), on("highest/*"), Rule { for_ms: 30_000, ..on("mean/*") }, on("highest/*")];
        let groups = [("mean", None), ("highest", Some(Kind::Alarm))].map(|(name, kind)| GroupRule {
            name: name.into(),
            channels: vec!["{room}/temp".into()],
            kind,
            ..GroupRule::default()
        });
        Self::of(
            rules,
            Rules::new(FusionParams { groups: groups.into(), ..FusionParams::default() }).unwrap(),
            keeps_all,
        )
    }

    fn of(rules: impl IntoIterator<Item = Rule>, fusion: Rules, keeps_all: bool) -> Self {
        let named = rules.into_iter().enumerate().map(|(index, rule)| Rule { name: index.to_string(), ..rule });
        Self { alarms: Alarms::default(), rules: named.map(|rule| rule.check().unwrap()).collect(), fusion, keeps_all }
    }

    /// Returns the number of findings that the evaluation has kept.
    fn evaluate(&mut self, readings: &[(Key, Reading)], expired: &[(Key, Reading)], at: Wall) -> usize {
        let (region, gateways, regions) = (&RegionId::new("main").unwrap(), &BTreeMap::new(), &BTreeMap::new());
        let scene = Scene { at, region, rules: &self.fusion, readings, gateways, regions, losses: &NO_LOSSES };
        let alarmed = self.alarms.active().into_iter().collect();
        let wanted = if self.keeps_all { FindingFilter::All } else { FindingFilter::Alarms(alarmed) };

        let (_, new_units) = select(&self.rules, &scene, expired, &wanted);
        new_units.assign(&mut self.rules);
        let (SelectedFindings { found, discarded, .. }, _) = select(&self.rules, &scene, expired, &wanted);

        let kept = found.len();
        self.alarms.advance_selected(&self.rules, found, discarded, at);
        kept
    }
}

#[test]
#[ignore = "long"]
fn the_table_is_the_same_as_with_all_findings_also_when_it_overflows() {
    assert_same_tables(Table::new);
}

#[test]
#[ignore = "long"]
fn the_table_of_rooms_and_their_members_is_the_same_as_with_all_findings() {
    assert_same_tables(Table::of_rooms);
}

fn assert_same_tables(new: fn(bool) -> Table) {
    let mut has_overflowed = false;
    for seed in 0..3 {
        let mut rng = Rng::new(seed);
        let (mut table, mut expected) = (new(false), new(true));
        for step in 0..8 {
            let at = START + Duration::from_secs(20 * step);
            let share_wrong = *rng.pick(&[0.0, 0.1, 0.9, 1.0]).unwrap();
            let all = readings(at, |_| if rng.chance(share_wrong) { TOO_WARM } else { GOOD });
            let (mut expired, mut present): (Vec<_>, Vec<_>) = all.into_iter().partition(|_| rng.chance(0.05));
            expired.push(present[0].clone());
            let share_missing = *rng.pick(&[0.0, 0.0, 0.6]).unwrap();
            for (_, reading) in &mut present {
                vary(reading, &mut rng);
                if rng.chance(share_missing) {
                    reading.time = START - Duration::from_secs(86_400);
                }
            }

            table.evaluate(&present, &expired, at);
            expected.evaluate(&present, &expired, at);

            assert_eq!(table.rules, expected.rules, "seed {seed}, step {step}");
            assert_eq!(table.alarms, expected.alarms, "seed {seed}, step {step}");
            has_overflowed |= table.alarms.omitted > 0;
        }
    }
    assert!(has_overflowed);
}

#[test]
fn good_sensors_leave_no_finding_and_violations_no_more_than_the_table_can_take() {
    let mut table = Table::new(false);
    table.rules.retain(|rule| rule.rule().when.is_none());
    assert_eq!(table.evaluate(&readings(START, |_| 1.0), &[], START), 0);
    assert_eq!(table.alarms.alarms, [], "the sensor that a rule names is taken for a vanished one");

    let kept = table.evaluate(&readings(START, |_| TOO_WARM), &[], START);
    assert!((ALARMS_MAX..=ALARMS_MAX + table.rules.len() * RESERVED_PER_RULE).contains(&kept), "{kept}");
}

#[test]
fn missing_values_take_half_of_the_table_and_leave_no_more_findings() {
    for mut table in [Table::new(false), Table::of_rooms(false)] {
        table.rules.retain(|rule| rule.single_subject().is_none());
        let later = START + Duration::from_secs(3600);
        let mut all = readings(START, |_| GOOD);
        assert_eq!(table.evaluate(&all, &[], later), MISSING_MAX);
        assert_eq!(table.alarms.alarms.iter().filter(|alarm| !alarm.is_overflow()).count(), MISSING_MAX);
        assert!(table.alarms.omitted > 0);

        let (_, last) = all.last_mut().unwrap();
        *last = Reading { value: Some(TOO_WARM), time: later, ..last.clone() };
        table.evaluate(&all, &[], later);
        assert!(table.alarms.alarms.iter().any(|alarm| alarm.is_firing() && alarm.observation.is_beyond_limit()));
    }
}

/// One reading of each sensor, in key order. `gw-1` comes before `gw-10` there, and after it in the names of alarms.
fn readings(time: Wall, mut value: impl FnMut(usize) -> f64) -> Vec<(Key, Reading)> {
    let readings = (0..SENSORS).map(|n| {
        let node = NodeId::new(["gw-1", "gw-10"][n % 2]).unwrap();
        let key = Key::new(node, Channel::new(&format!("kühlraum-{}/temp", n / 2)).unwrap());
        (key, Reading { unit: Some("°C".into()), ..Reading::new(value(n), time) })
    });
    Vec::from_iter(BTreeMap::from_iter(readings))
}

/// Makes some readings failed, old, queued, of another unit, or of a device that other channels read too.
fn vary(reading: &mut Reading, rng: &mut Rng) {
    match rng.below(40) {
        0 => *reading = Reading { value: None, quality: Quality::Bad, ..reading.clone() },
        1 => reading.time = reading.time - Duration::from_secs(86_400),
        2 => reading.queued_s = Some(30),
        3 => reading.unit = Some("K".into()),
        4 => reading.unit = Some("hPa".into()),
        5 | 6 => reading.device = Some(format!("probe-{}", rng.below(8)).into()),
        _ => {}
    }
}
