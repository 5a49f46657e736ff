use super::*;
use crate::diagnosis::impossible::Impossible;
use sensorctl_values::rng::Rng;

mod days;
mod weeks;

const BEGAN_MS: u64 = 1_700_000_000_000;
const HOUR: u64 = 3_600_000;
const LIMITS: Limits =
    Limits { sigma: None, spread: 0.0, min: None, max: None, drift_after_ms: 12 * HOUR, silent_after_ms: 300_000 };

fn at(second: u64) -> Wall {
    Wall::from_millis(BEGAN_MS + second * 1000)
}

/// A sensor that reports once a second.
struct TestSensor {
    channel: &'static str,
    kind: Kind,
    unit: Option<&'static str>,
    limits: Limits,
    second: u64,
    diagnosis: Option<Diagnosis>,
}

impl TestSensor {
    fn new(channel: &'static str, unit: &'static str) -> Self {
        let unit = Some(unit).filter(|unit| !unit.is_empty());
        Self { channel, kind: Kind::Amount, unit, limits: LIMITS, second: 0, diagnosis: None }
    }

    /// A thermometer that has read 20 °C for a while, give or take a tenth.
    fn warm(limits: Limits) -> Self {
        let mut sensor = Self { limits, ..Self::new("room/temp", "°C") };
        (0..60).for_each(|i| assert_eq!(sensor.measures(20.0 + 0.1 * f64::from(i % 2)), None));
        sensor
    }

    /// Feeds in a reading and returns the name of its fault, if any.
    fn measures(&mut self, value: f64) -> Option<Fault> {
        Some(self.judged(value, None)?.fault)
    }

    fn judged(&mut self, value: f64, peers: Option<Peers>) -> Option<Verdict> {
        self.second += 1;
        self.judged_at(value, at(self.second), peers)
    }

    fn judged_at(&mut self, value: f64, time: Wall, peers: Option<Peers>) -> Option<Verdict> {
        let Self { channel, kind, unit, .. } = *self;
        let observation = Observation { channel, kind, unit, value, time, arrived: at(self.second) };
        let diagnosis = self.diagnosis.get_or_insert_with(|| Diagnosis::new(&observation));
        diagnosis.observe(&observation, &self.limits, peers)
    }

    fn active_fault(&self) -> Option<Fault> {
        Some(self.diagnosis.as_ref()?.standing()?.fault)
    }
}

#[test]
fn impossible_values_are_rejected_in_first_and_later_readings() {
    for (unit, channel, values) in [
        ("°C", "x", &[-273.16, -300.0, -127.0, 85.0, -251.0, -6999.0, -7999.0, -3276.8, -327.68, 3276.7][..]),
        ("°C", "x", &[65535.0, 32767.0, 655.35, -99.9, -999.0, -9999.0, 999.9, -888.88, 4294967295.0]),
        ("°F", "x", &[-460.0, -196.6, -196.600_006, 185.0, -999.0]),
        ("K", "x", &[-150.0, 146.15, 358.15, -999.0]),
        ("", "freezer/temperature", &[-127.0, -999.0]),
        ("%", "bath/humidity", &[110.1, -5.1, 999.9, -99.9, 255.0, 655.35, 65535.0, -999.0]),
        ("%RH", "x", &[120.0]),
        ("lx", "x", &[-999.0, -32768.0]),
        ("hPa", "x", &[-9999.0, -999.0]),
        ("W", "x", &[-2147483648.0, 4294967295.0]),
    ] {
        for value in values {
            let mut sensor = TestSensor::new(channel, unit);
            assert_eq!(sensor.measures(*value), Some(Fault::Range), "{value} {unit} as the first reading");
            let usual = if unit == "K" { 294.0 } else { 21.0 };
            assert_eq!(sensor.measures(usual), None, "{value} {unit} was no value");
            assert_eq!(sensor.measures(usual), None);
            assert_eq!(sensor.measures(*value), Some(Fault::Range), "{value} {unit} later");
        }
    }
    let mut angle = TestSensor { kind: Kind::Direction, ..TestSensor::new("wind", "°") };
    assert_eq!([360.0, 0.0, -180.0, 999.0].map(|value| angle.measures(value).is_some()), [false, false, false, true]);
}

#[test]
fn the_same_numbers_are_values_where_they_can_be() {
    for (unit, channel, values) in [
        ("°C", "x", &[-80.0, 84.9, 125.0, 1200.0, 99.9, -89.2][..]),
        ("°F", "x", &[85.0, 98.6, 212.0]),
        ("%", "bath/humidity", &[0.0, 85.0, 99.0, 99.9, 99.99, 100.0, 103.0]),
        ("%", "x/usage", &[250.0, -127.0]),
        ("lx", "x", &[65535.0, 32767.0, 85.0]),
        ("W", "x", &[-999.0, -9999.0, 32767.0, 65535.0]),
        ("hPa", "x", &[999.0, 999.9]),
        ("dBm", "x", &[-99.0, -127.0]),
        ("", "x", &[85.0, 999.0, -127.0]),
    ] {
        for value in values {
            assert_eq!(TestSensor::new(channel, unit).measures(*value), None, "{value} {unit}");
        }
    }
    let mut meter = TestSensor { kind: Kind::Counter, ..TestSensor::new("pulses", "") };
    assert_eq!([65534.0, 65535.0, 65536.0, 0.0].map(|value| meter.measures(value)), [None; 4]);
}

#[test]
fn a_few_kelvins_below_zero_are_a_difference_unless_the_sensor_reads_temperatures() {
    let faults = |values: [f64; 2]| {
        let mut sensor = TestSensor::new("x", "K");
        values.map(|value| sensor.measures(value))
    };
    assert_eq!([faults([-0.4, 2.0]), faults([2.0, -0.4])], [[None; 2]; 2]);
    assert_eq!(faults([294.0, -0.4]), [None, Some(Fault::Range)]);
}

#[test]
fn a_cryogenic_temperature_is_not_good_unless_a_minimum_allows_it() {
    let mut broken = TestSensor::warm(LIMITS);
    assert!((0..50).all(|_| broken.measures(-144.3) == Some(Fault::Range)));
    let mut unknown = TestSensor::new("x", "°C");
    assert!((0..50).all(|_| unknown.measures(-144.3).is_some_and(Fault::is_statistical)));
    let mut freezer = TestSensor { limits: Limits { min: Some(-200.0), ..LIMITS }, ..TestSensor::new("x", "°C") };
    assert_eq!([20.0, -144.3].map(|value| freezer.measures(value)), [None; 2]);
}

#[test]
fn a_value_at_the_floor_of_its_scale_is_not_stuck() {
    let is_stuck = |unit, value: f64| {
        let mut sensor = TestSensor::new("x", unit);
        let peers = |second: u32| Some(Peers { value: value + f64::from(second) / 100.0, sigma: 1.0 });
        (0..10_000).any(|second| sensor.judged(value, peers(second)).is_some_and(|it| it.fault == Fault::Stuck))
    };
    assert!(!is_stuck("µg/m³", 0.0) && !is_stuck("ppm", 400.0));
    assert!(is_stuck("µg/m³", 400.0) && is_stuck("ppm", 612.0) && is_stuck("°C", 0.0));
}

#[test]
fn a_boiler_that_was_near_85_degrees_reaches_them() {
    let mut boiler = TestSensor::new("boiler/temp", "°C");
    for value in [80.0, 83.0, 85.0, 86.5, 85.0] {
        assert_eq!(boiler.measures(value), None, "{value}");
    }
    let verdict = TestSensor::new("boiler/temp", "°C").judged(85.0, None).unwrap();
    assert_eq!(verdict.why, "85 °C means that nothing was measured: a DS18B20 that was just switched on");
}

#[test]
fn configured_limits_are_within_what_can_be() {
    let mut limited = TestSensor::warm(Limits { min: Some(19.5), max: Some(20.5), ..LIMITS });
    assert_eq!([19.5, 20.5, 19.49, 20.51].map(|value| limited.measures(value).is_some()), [false, false, true, true]);
    let why = [19.25, 60.0].map(|value| limited.judged(value, None).unwrap().why);
    assert_eq!(why[0], "19.25 °C is below this sensor's minimum of 19.5 °C");
    assert_eq!(why[1], "60 °C is above this sensor's maximum of 20.5 °C");
}

#[test]
fn a_jump_is_suspected_once_and_is_a_new_level_if_it_stays() {
    let mut sensor = TestSensor::warm(LIMITS);
    assert_eq!(sensor.judged(45.0, None).unwrap().why, "leapt from 20.1 °C to 45 °C");
    assert_eq!([45.1, 45.0, 45.1].map(|value| sensor.measures(value)), [None; 3], "it stays");
    assert_eq!(
        [20.0, 20.1, 20.0, 45.0, 45.1, 45.0, 20.0].map(|value| sensor.measures(value)),
        [None; 7],
        "both levels are known"
    );
    assert_eq!(sensor.measures(70.0), Some(Fault::Spike));
    assert_eq!((sensor.measures(20.0), sensor.active_fault()), (None, None), "once is no fault");
}

#[test]
fn a_steady_rise_is_suspected_once_at_most_and_its_end_too() {
    let mut sensor = TestSensor::warm(LIMITS);
    let rise: Vec<f64> = (1..60).map(|i| 20.0 + 6.0 * f64::from(i)).collect();
    let doubted = rise.iter().filter(|value| sensor.measures(**value).is_some()).count();
    assert!(doubted <= 1, "{doubted}");
    let doubted = (0..60).filter(|i| sensor.measures(374.0 + 0.1 * f64::from(i % 2)).is_some()).count();
    assert!(doubted <= 1, "{doubted}");
}

#[test]
fn spikes_are_a_fault_and_trust_is_earned_back() {
    let mut sensor = TestSensor::warm(LIMITS);
    (0..40).for_each(|i| {
        sensor.measures(if i % 4 == 3 { 35.0 } else { 20.0 });
    });
    assert_eq!(sensor.active_fault(), Some(Fault::Spike));
    (0..100).for_each(|_| {
        sensor.measures(20.0);
    });
    assert_eq!(sensor.active_fault(), None);
}

#[test]
fn an_earlier_period_begins_without_a_spike_and_its_own_spikes_are_found() {
    let mut sensor = TestSensor::warm(LIMITS);
    let values = [[5.0; 10].as_slice(), &[45.0, 5.0]].concat();
    let day_before = |second: u64| Wall::from_millis(BEGAN_MS - 24 * HOUR + second * 1000);
    let judged = values.into_iter().zip(0..).map(|(value, second)| sensor.judged_at(value, day_before(second), None));
    let marked: Vec<usize> = judged.enumerate().filter_map(|(at, verdict)| verdict.map(|_| at)).collect();
    assert_eq!(marked, [10]);
}

#[test]
fn after_a_long_silence_any_value_may_follow() {
    let mut sensor = TestSensor::warm(LIMITS);
    sensor.second += 600;
    assert_eq!(sensor.measures(35.0), None);
}

#[test]
fn another_unit_is_another_beginning_and_another_spelling_is_not() {
    let mut sensor = TestSensor::warm(LIMITS);
    sensor.unit = Some("°F");
    assert_eq!([68.0, 69.8, 68.0].map(|value| sensor.measures(value)), [None; 3]);
    let mut sensor = TestSensor::warm(LIMITS);
    sensor.unit = Some("C");
    assert_eq!(sensor.measures(45.0), Some(Fault::Spike), "it is known that 20 is usual");
}

#[test]
fn an_impossible_time_does_not_disable_detection() {
    for wrong in [Wall::from_millis(2_085_978_496_000), Wall::from_millis(12_345)] {
        let mut sensor = TestSensor::warm(Limits { max: Some(60.0), ..LIMITS });
        sensor.second += 1;
        assert_eq!(sensor.judged_at(20.0, wrong, None), None);
        assert_eq!([999.0, 45.0].map(|value| sensor.measures(value)), [Some(Fault::Range), Some(Fault::Spike)]);
        // The sensor's clock was never set, so arrival times are used instead.
        let mut sensor = TestSensor::new("room/temp", "°C");
        let mut signal = |value: f64, peers: f64| {
            sensor.second += 60;
            let peers = Some(Peers { value: peers, sigma: 0.1 });
            sensor.judged_at(value, Wall::from_millis(wrong.as_millis() + sensor.second * 1000), peers)
        };
        (0..60).for_each(|i| assert_eq!(signal(20.0 + 0.1 * f64::from(i % 2), 20.0), None));
        (0..200).for_each(|i| {
            signal(20.0, 20.0 + 0.02 * f64::from(i));
        });
        assert_eq!(sensor.active_fault(), Some(Fault::Stuck));
    }
}

#[test]
fn a_clock_that_is_set_back_blinds_for_three_readings() {
    let mut sensor = TestSensor::warm(LIMITS);
    let verdicts: Vec<bool> = (0..5)
        .map(|i| {
            sensor.second += 1;
            let hour_ago = Wall::from_millis(at(sensor.second).as_millis() - HOUR);
            sensor.judged_at(if i < 3 { 20.0 } else { if i == 3 { 45.0 } else { 0.0 } }, hour_ago, None).is_some()
        })
        .collect();
    assert_eq!(verdicts, [false, false, false, true, true]);
}

#[test]
fn a_reading_that_comes_late_or_twice_teaches_nothing() {
    let mut sensor = TestSensor::warm(LIMITS);
    assert_eq!(sensor.judged_at(45.0, at(3), None), None, "it is older than the last");
    assert_eq!(sensor.judged_at(-127.0, at(3), None).map(|verdict| verdict.fault), Some(Fault::Range));
    let peers = |value: f64| Some(Peers { value, sigma: 0.1 });
    let last = at(sensor.second);
    (0..1000).for_each(|_| assert_eq!(sensor.judged_at(20.1, last, peers(30.0)), None));
    assert_eq!(sensor.judged(20.1, peers(30.0)), None, "it was said once");
    let jump = sensor.judged(45.0, None);
    assert!(jump.is_some());
    let again = sensor.judged_at(45.0, at(sensor.second), None);
    assert_eq!(again.map(|verdict| verdict.why), jump.map(|verdict| verdict.why), "it was doubted, and still is");
}

#[test]
fn the_step_is_the_smallest_difference_that_is_seen_again() {
    let step = |values: &[f64]| {
        let mut sensor = TestSensor::new("x", "");
        values.iter().for_each(|value| {
            sensor.measures(*value);
        });
        sensor.diagnosis.unwrap().step()
    };
    assert_eq!(step(&[21.0, 21.5, 22.5, 22.0]), None, "twice may be chance");
    assert_eq!(step(&[21.0, 21.5, 22.5, 22.0, 22.0, 21.5]), Some(0.5));
    let sixteenths = step(&[21.06, 21.12, 21.19, 21.25, 21.19, 21.12]).unwrap();
    assert!((sixteenths - 0.06).abs() < 1e-9, "{sixteenths}");
    assert_eq!(step(&[21.1, f64::from(21.1f32), 21.1, f64::from(21.1f32), 21.1]), None, "the same number in 32 bits");
}

#[test]
fn silence_and_a_low_battery_stand_until_they_are_over() {
    let mut sensor = TestSensor::warm(LIMITS);
    let diagnosis = sensor.diagnosis.as_mut().unwrap();
    diagnosis.look(at(60 + 300), &LIMITS);
    assert_eq!(diagnosis.standing(), None);
    diagnosis.look(at(60 + 960), &LIMITS);
    let verdict = diagnosis.standing().unwrap();
    assert_eq!((verdict.fault, verdict.why.as_str()), (Fault::Silent, "has said nothing for 16 min"));
    sensor.second += 960;
    (0..30).for_each(|_| assert_eq!(sensor.measures(20.0), None, "it speaks"));
    assert_eq!(sensor.active_fault(), None, "trust is earned back");
    (0..10).for_each(|_| sensor.diagnosis.as_mut().unwrap().note_battery(at(sensor.second), true));
    assert_eq!(sensor.judged(20.0, None).unwrap().why, "its battery is low");
    (0..30).for_each(|_| sensor.diagnosis.as_mut().unwrap().note_battery(at(sensor.second), false));
    assert_eq!(sensor.active_fault(), None);
}

#[test]
fn a_sensor_is_remembered_in_a_few_hundred_bytes() {
    assert!(size_of::<Diagnosis>() <= 640, "{}", size_of::<Diagnosis>());
}

#[test]
fn reasons_name_the_baseline_and_fit_into_a_note() {
    let hours = 3_600_000.0;
    let explain = |distance: f64, offset: f64, hours_apart: f64| {
        Words(Reason::Apart { distance, offset, limit: 0.9, for_ms: hours_apart * hours }, Some("°C")).to_string()
    };
    assert_eq!(explain(3.42, 0.05, 5.0), "3.4 °C above the others for 5 h; 0.05 above is usual, give or take 0.9");
    assert_eq!(explain(-9.0, -7.0, 49.0), "9 °C below the others for 2 days; 7 below is usual, give or take 0.9");
    let unit = "u".repeat(sensorctl_values::reading::UNIT_BYTES_MAX);
    for value in [f64::MAX, -9_876_543_210.123_456, 1.0 / 3.0, -1e-300] {
        for reason in [
            Reason::Apart { distance: value, offset: value, limit: value.abs(), for_ms: 1e12 },
            Reason::Held { value, for_ms: 1e12, moved: value },
            Reason::TooLow { value, min: value },
            Reason::Scatters { now: value.abs(), usual: value.abs() },
            Reason::Impossible {
                value,
                why: Impossible::NothingMeasured("a HOBO logger whose sensor does not answer"),
            },
        ] {
            let why = Words(reason, Some(&unit)).to_string();
            assert!(why.len() + "battery: ".len() <= sensorctl_values::reading::NOTE_BYTES_MAX, "{why}");
        }
    }
}
