//! Simulates weeks of a group as a gateway handles it: each reading is diagnosed, stored, and compared with the group's
//! level.

use std::f64::consts::TAU;

use serde_json::json;

use super::*;
use crate::groups::Groups;
use crate::params::{FusionParams, GroupRule, Rules, SensorRule};
use crate::partial::Sensor;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::{Quality, Reading};

const READINGS_AN_HOUR: u64 = 2;

/// Three sensors in one place, of which the first may be wrong.
struct Place {
    sensors: Vec<(Sensor, Option<String>)>,
    /// The true value at an hour.
    truth: fn(f64) -> f64,
    groups: Groups,
    levels: Levels,
    diagnoses: [Option<Diagnosis>; 3],
    stored: [Option<SensorModel>; 3],
    readings: u64,
    rng: Rng,
}

fn groups(sensors: Vec<SensorRule>) -> Groups {
    let all = GroupRule { name: "all".into(), channels: vec!["**".into()], ..GroupRule::default() };
    Groups::new(Rules::new(FusionParams { groups: vec![all], sensors, ..FusionParams::default() }).unwrap())
}

impl Place {
    fn new(quantity: &str, unit: &str, truth: fn(f64) -> f64) -> Self {
        let channel = |i: usize| Channel::new(&format!("s{i}/{quantity}")).unwrap();
        let sensor =
            |i: usize| (Sensor { node: NodeId::new("gw").unwrap(), channel: channel(i) }, Some(unit.to_owned()));
        let (sensors, groups, levels) = ((0..3).map(sensor).collect(), groups(Vec::new()), Levels::default());
        Self {
            sensors,
            truth,
            groups,
            levels,
            diagnoses: [None, None, None],
            stored: [None, None, None],
            readings: 0,
            rng: Rng::new(1),
        }
    }

    fn room() -> Self {
        Self::new("temp", "°C", |hour| 21.0 + 1.5 * (hour / 24.0 * TAU).sin())
    }

    /// Runs for `hours` and returns the fault marks of the first sensor's readings. `wrong` computes that sensor's
    /// value from the true value and the elapsed hours. The other sensors must get no marks.
    fn play(&mut self, hours: u64, wrong: impl Fn(f64, f64) -> f64) -> Vec<Option<Fault>> {
        let region = RegionId::new("main").unwrap();
        let round = |since: u64| {
            self.readings += 1;
            let (at, hour) =
                (at(self.readings * 3600 / READINGS_AN_HOUR), self.readings as f64 / READINGS_AN_HOUR as f64);

            let marks = [(0, 0.0), (1, 0.4), (2, -0.7)].map(|(i, offset): (usize, f64)| {
                let (Sensor { node, channel }, unit) = self.sensors.get(i)?;
                let kind = self.groups.rules().kind(&region, node, channel, unit.as_deref());
                let right = (self.truth)(hour) + offset + 0.1 * self.rng.unit();
                let right = if kind == Kind::Direction { right.rem_euclid(360.0) } else { right };
                let value = if i == 0 { wrong(right, since as f64 / READINGS_AN_HOUR as f64) } else { right };
                let observation =
                    Observation { kind, unit: unit.as_deref(), ..Observation::live(channel.as_str(), value, at) };
                let resumed = || {
                    self.stored[i]
                        .take()
                        .map_or(Diagnosis::new(&observation), |all| Diagnosis::resume(&observation, all))
                };

                let fault =
                    self.diagnoses[i].get_or_insert_with(resumed).observe(&observation, &LIMITS, None).map(|v| v.fault);
                let (quality, note) =
                    fault.map_or((Quality::Good, None), |f| (Quality::Uncertain, Some(f.as_str().into())));
                self.groups.put(
                    &region,
                    node,
                    channel,
                    &Reading { unit: unit.clone(), quality, note, ..Reading::new(value, at) },
                );
                fault
            });

            let compared = self.levels.compare(&self.groups, &self.sensors, LIMITS.drift_after_ms, at);
            for (diagnosis, comparison) in self.diagnoses.iter_mut().flatten().zip(compared) {
                if let Some(comparison) = comparison {
                    diagnosis.compare(&comparison, &LIMITS);
                }
            }

            assert_eq!(marks[1..], [None; 2], "at hour {hour}");
            marks[0]
        };
        (0..hours * READINGS_AN_HOUR).map(round).collect()
    }

    fn healthy_for(mut self, hours: u64) -> Self {
        assert!(self.play(hours, |right, _| right).iter().all(Option::is_none));
        self
    }

    /// Simulates a restart: only the persisted state survives.
    fn restart(&mut self) {
        let learned = std::mem::take(&mut self.diagnoses).map(|diagnosis| diagnosis.unwrap().learned());
        (self.stored, self.levels) =
            serde_json::from_str(&serde_json::to_string(&(learned, &self.levels)).unwrap()).unwrap();
    }
}

/// The hour from which every mark equals `mark`.
fn from(marks: &[Option<Fault>], mark: Option<Fault>) -> u64 {
    marks.iter().rposition(|other| *other != mark).map_or(0, |last| last as u64 + 1).div_ceil(READINGS_AN_HOUR)
}

#[test]
fn a_sensor_that_stays_wrong_stays_marked_across_a_restart_until_it_is_repaired() {
    let mut room = Place::room().healthy_for(60);
    assert!(from(&room.play(20 * 24, |right, _| right + 2.0), Some(Fault::Drift)) <= 8);
    room.restart();
    assert_eq!(from(&room.play(3 * 24, |right, _| right + 2.0), Some(Fault::Drift)), 0);
    assert!(from(&room.play(24, |right, _| right), None) <= 8);
}

#[test]
fn a_drift_of_a_degree_a_month_is_not_learned_away() {
    let marks = Place::room().healthy_for(48).play(45 * 24, |right, hours| right + hours / 720.0);
    assert!(from(&marks, Some(Fault::Drift)) <= 32 * 24);
}

#[test]
fn a_sensor_that_goes_wrong_on_its_first_day_is_named() {
    for hours in [2, 6, 12, 20] {
        let marks = Place::room().healthy_for(hours).play(5 * 24, |right, _| right + 8.0);
        assert!(from(&marks, Some(Fault::Drift)) <= 14, "after {hours} h");
    }
}

#[test]
fn a_new_record_begins_a_new_baseline() {
    let mut room = Place::room().healthy_for(60);
    assert_eq!(room.play(12, |right, _| right + 2.0).pop(), Some(Some(Fault::Drift)));
    room.groups = groups(vec![SensorRule { sensors: "s0/temp".into(), offset: Some(0.0), ..SensorRule::default() }]);
    assert!(from(&room.play(3 * 24, |right, _| right + 2.0), None) <= 1);
}

#[test]
fn a_reference_does_not_drift_by_its_peers() {
    let reference = SensorRule { sensors: "s0/temp".into(), reference: Some(true), ..SensorRule::default() };
    let mut room = Place { groups: groups(vec![reference]), ..Place::room() }.healthy_for(60);
    assert_eq!(from(&room.play(24, |right, _| right + 2.0), None), 0);
}

#[test]
fn wind_direction_and_light_can_be_stuck_and_a_load_may_be_off() {
    let gusts: fn(f64) -> f64 = |hour| 8.0 + 3.0 * hour.sin();
    let around_north: fn(f64) -> f64 = |hour| 40.0 * hour.sin();
    for (quantity, unit, truth) in [("wind", "m/s", gusts), ("light", "lx", gusts), ("vane", "°", around_north)] {
        let marks = Place::new(quantity, unit, truth).healthy_for(30).play(3 * 24, |_, _| 0.0);
        assert!(from(&marks, Some(Fault::Stuck)) <= 3, "{quantity}");
    }
    assert_eq!(from(&Place::new("power", "W", gusts).healthy_for(30).play(3 * 24, |_, _| 0.0), None), 0);
}

#[test]
fn a_stuck_sensor_is_not_called_drifting_by_turns() {
    let mut room = Place::room().healthy_for(60);
    assert!(from(&room.play(5 * 24, |_, _| 21.0), Some(Fault::Stuck)) <= 4);
    assert!(from(&room.play(24, |right, _| right), None) <= 2);
}

#[test]
fn doors_are_not_compared() {
    let Place { mut groups, mut levels, mut sensors, .. } = Place::new("door", "", |_| 0.0);
    for (i, (Sensor { node, channel }, unit)) in sensors.iter_mut().enumerate() {
        *unit = None;
        groups.put(&RegionId::new("main").unwrap(), node, channel, &Reading::new(f64::from(i == 0), at(0)));
    }
    assert_eq!(levels.compare(&groups, &sensors, LIMITS.drift_after_ms, at(0)), [None; 3]);
}

#[test]
fn of_two_the_stuck_one_is_named_and_neither_drifts() {
    let pair = || {
        let mut room = Place::room();
        room.sensors.pop();
        room.healthy_for(60)
    };
    assert!(from(&pair().play(3 * 24, |_, _| 21.0), Some(Fault::Stuck)) <= 4);
    assert_eq!(from(&pair().play(3 * 24, |right, _| right + 2.0), None), 0);
    let mut batteries = Place::new("battery", "%", |hour| 99.0 - hour / 4.0);
    batteries.sensors.pop();
    assert_eq!(from(&batteries.play(3 * 24, |_, _| 100.0), None), 0, "it has never moved");
}

#[test]
fn a_cool_room_that_catches_up_in_spring_does_not_drift() {
    fn spring(hour: f64) -> f64 {
        ((hour - 72.0) / 240.0).clamp(0.0, 1.0)
    }
    let mut house = Place::new("temp", "°C", |hour| 20.0 + 5.0 * spring(hour) + (hour / 24.0 * TAU).sin());
    assert_eq!(from(&house.play(20 * 24, |right, hours| right - 2.0 * (1.0 - spring(hours))), None), 0);
}

#[test]
fn a_sensor_that_is_reset_learns_its_new_position_from_its_next_reading_on() {
    let mut room = Place::room().healthy_for(60);
    assert_eq!(room.play(12, |right, _| right + 2.0).pop(), Some(Some(Fault::Drift)));
    let Sensor { node, channel } = &room.sensors[0].0;
    room.levels.reset(node, channel);
    room.diagnoses[0] = None;
    assert_eq!(room.levels.compare(&room.groups, &room.sensors, LIMITS.drift_after_ms, at(72 * 3600))[0], None);
    assert_eq!(from(&room.play(3 * 24, |right, _| right - 4.0), None), 0);
    assert!((room.diagnoses[0].as_ref().unwrap().baseline().unwrap().offset + 4.0).abs() < 0.1);
}

#[test]
fn baselines_and_marks_that_an_earlier_version_has_stored_still_hold() {
    let mut room = Place::room().healthy_for(60);
    room.play(12, |right, _| right + 2.0);
    room.restart();
    let usual = |offset: f64| {
        let line = json!({ "count": 96, "x": 21.0 + offset, "y": offset, "xx": 108.0, "xy": 0.0, "yy": 0.1 });
        json!({ "record": 0, "line": line })
    };
    let sensors = json!({ "gw:s0/temp": usual(0.0), "gw:s1/temp": usual(0.4), "gw:s2/temp": usual(-0.7) });
    let level = json!({ "unit": "°C", "since": BEGAN_MS, "learned_at": BEGAN_MS, "sensors": sensors });
    room.levels = serde_json::from_value(json!({ "all:temp:temperature": level })).unwrap();
    let mut learned = json!(room.stored[0]);
    learned.as_object_mut().unwrap().remove("baseline");
    room.stored[0] = serde_json::from_value(learned).unwrap();
    assert_eq!(from(&room.play(3 * 24, |right, _| right + 2.0), Some(Fault::Drift)), 0);
    assert!(from(&room.play(24, |right, _| right), None) <= 8);
}
