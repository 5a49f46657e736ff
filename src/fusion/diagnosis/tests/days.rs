//! Simulates three days. Healthy sensors of every kind must not be marked as faulty, and real faults must be found.

use std::f64::consts::TAU;

use super::*;

/// A sensor's value at an hour, counted from the midnight before the simulation begins.
type Says = Box<dyn FnMut(f64, &mut Rng) -> f64>;

/// A group of sensors that measure the same quantity.
struct Group {
    name: &'static str,
    kind: Kind,
    unit: Option<&'static str>,
    sigma: Option<f64>,
    sensors: Vec<Says>,
}

/// A sensor's diagnosis: the number of marked readings, the first reason, and the first active fault with its hour.
#[derive(Clone, Default)]
struct Outcome {
    marked: u64,
    first: Option<(f64, Verdict)>,
    stood: Option<(f64, Verdict)>,
}

/// Diagnoses one reading per minute from each sensor of a group. The peers' value is the median of all sensors, and its
/// uncertainty follows from their scatter.
fn play(group: &mut Group, hours: std::ops::Range<u64>, seed: u64) -> Vec<Outcome> {
    let mut rng = Rng::new(seed);
    let limits = Limits { sigma: group.sigma, ..LIMITS };
    let mut watched: Vec<Option<Diagnosis>> = vec![None; group.sensors.len()];
    let mut all = vec![Outcome::default(); group.sensors.len()];

    for minute in hours.start * 60..hours.end * 60 {
        let hour = minute as f64 / 60.0;
        let values: Vec<f64> = group.sensors.iter_mut().map(|signal| signal(hour, &mut rng)).collect();
        let peers = (values.len() > 2).then(|| estimate(&values, group.sigma.unwrap_or(0.0)));

        for ((value, watched), marks) in values.iter().zip(&mut watched).zip(&mut all) {
            let at = Wall::from_millis(BEGAN_MS + minute * 60_000);
            let observation = Observation {
                channel: group.name,
                kind: group.kind,
                unit: group.unit,
                value: *value,
                time: at,
                arrived: at,
            };
            let diagnosis = watched.get_or_insert_with(|| Diagnosis::new(&observation));
            if let Some(verdict) = diagnosis.observe(&observation, &limits, peers) {
                marks.marked += 1;
                marks.first.get_or_insert((hour, verdict));
            }
            if marks.stood.is_none() {
                marks.stood = diagnosis.standing().map(|verdict| (hour, verdict));
            }
        }
    }
    all
}

fn estimate(values: &[f64], sigma: f64) -> Peers {
    let median = |mut values: Vec<f64>| {
        values.sort_unstable_by(f64::total_cmp);
        (values[values.len() / 2] + values[(values.len() - 1) / 2]) / 2.0
    };
    let value = median(values.to_vec());
    let scatter = 1.4826 * median(values.iter().map(|other| (other - value).abs()).collect());
    Peers { value, sigma: 1.25 * scatter.max(sigma) / (values.len() as f64).sqrt() }
}

/// Noise of standard deviation 1.
fn noise(rng: &mut Rng) -> f64 {
    (0..12).map(|_| rng.unit()).sum::<f64>() - 6.0
}

fn round(value: f64, step: f64) -> f64 {
    ((value / step).round() * step * 1e6).round() / 1e6
}

/// A daily temperature cycle that peaks at three in the afternoon.
fn day(hour: f64, amplitude: f64) -> f64 {
    amplitude * ((hour - 15.0) / 24.0 * TAU).cos()
}

/// Daily heating by the sun: a parabola of this `height` that reaches `half` hours to either side of `noon`.
fn sun(hour: f64, noon: f64, half: f64, height: f64) -> f64 {
    height * (1.0 - ((hour % 24.0 - noon) / half).powi(2)).max(0.0)
}

/// A load that switches on and off. `minutes` are the approximate lengths of the two states.
fn switched(on: f64, off: f64, minutes: [f64; 2], scatter: f64, step: f64) -> Says {
    let (mut is_on, mut until) = (false, 0.0);
    Box::new(move |hour, rng| {
        if hour >= until {
            is_on = !is_on;
            until = hour + minutes[usize::from(!is_on)] / 60.0 * (0.7 + 0.6 * rng.unit());
        }
        let level = if is_on { on } else { off };
        round(if level == 0.0 { 0.0 } else { level + scatter * noise(rng) }, step)
    })
}

/// A room sensor near 21 °C with its own daily cycle and a resolution of 0.01.
fn room(offset: f64) -> Says {
    Box::new(move |hour, rng| round(21.0 + offset + day(hour, 1.2 + offset) + 0.03 * noise(rng), 0.01))
}

/// Four sensors: `first`, and three ordinary room sensors.
fn beside_rooms(first: Says) -> Vec<Says> {
    vec![first, room(0.3), room(-0.2), room(0.1)]
}

fn group(name: &'static str, unit: &'static str, sensors: Vec<Says>) -> Group {
    let unit = Some(unit).filter(|unit| !unit.is_empty());
    Group { name, kind: Kind::Amount, unit, sigma: None, sensors }
}

fn healthy() -> Vec<Group> {
    let three = |make: &dyn Fn() -> Says| (0..3).map(|_| make()).collect::<Vec<Says>>();
    let four = |make: &dyn Fn(f64) -> Says| [-0.9, -0.2, 0.1, 1.0].map(make).into_iter().collect::<Vec<Says>>();
    let fridge = || switched(80.0, 0.0, [15.0, 30.0], 1.5, 0.1);
    let boiler = || switched(60.0, 35.0, [20.0, 40.0], 0.4, 0.1);
    let television = || switched(110.0, 0.5, [180.0, 600.0], 10.0, 0.1);
    let meter = || -> Says {
        let mut sum = 4812.0;
        Box::new(move |hour, rng| {
            sum += if rng.chance(0.2) { 0.011 } else { 0.01 };
            if hour > 40.0 && sum > 1000.0 {
                sum = 0.0;
            }
            round(sum, 0.001)
        })
    };
    let kiln = |hour: f64| match hour % 24.0 {
        hour if hour < 1.0 => 20.0,
        hour if hour < 9.0 => 20.0 + 120.0 * (hour - 1.0),
        hour if hour < 11.0 => 980.0,
        hour => 20.0 + 960.0 * (-(hour - 11.0) / 1.5).exp(),
    };

    vec![
        group("fridge/power", "W", three(&fridge)),
        group("fridge", "", three(&fridge)),
        group("boiler/flow", "°C", three(&boiler)),
        Group { sigma: Some(0.2), ..group("boiler/flow", "°C", three(&boiler)) },
        group("kettle/power", "W", vec![switched(2000.0, 0.0, [3.0, 240.0], 10.0, 1.0)]),
        group("television/power", "W", vec![television()]),
        group("television", "", vec![television()]),
        Group {
            kind: Kind::Direction,
            ..group(
                "wind",
                "°",
                four(&|offset| {
                    Box::new(move |_, rng| round((360.0 + offset + 8.0 * noise(rng)).rem_euclid(360.0), 1.0))
                }),
            )
        },
        group(
            "coarse/temp",
            "°C",
            beside_rooms(Box::new(|hour, rng| round(21.1 + day(hour, 1.2) + 0.03 * noise(rng), 0.5))),
        ),
        group(
            "still/temp",
            "°C",
            beside_rooms(Box::new(|hour, rng| round(21.1 + day(hour, 0.3) + 0.03 * noise(rng), 0.5))),
        ),
        group(
            "fog/humidity",
            "%",
            four(&|offset| {
                Box::new(move |hour, rng| {
                    round((92.0 + 2.0 * offset - day(hour, 12.0) + 0.2 * noise(rng)).min(100.0), 0.1)
                })
            }),
        ),
        group(
            "garden/light",
            "lx",
            four(&|offset| {
                Box::new(move |hour, rng| {
                    round((day(hour, 800.0) * (1.0 + 0.3 * offset) + 10.0 * noise(rng)).max(0.0), 1.0)
                })
            }),
        ),
        group("cellar/temp", "°C", beside_rooms(Box::new(|_, rng| round(14.0 + 0.03 * noise(rng), 0.01)))),
        Group {
            sigma: Some(0.2),
            ..group("cellar/temp", "°C", beside_rooms(Box::new(|_, rng| round(14.0 + 0.03 * noise(rng), 0.01))))
        },
        Group {
            sigma: Some(0.2),
            ..group(
                "attic/temp",
                "°C",
                beside_rooms(Box::new(|hour, rng| round(25.0 + day(hour, 7.0) + 0.03 * noise(rng), 0.01))),
            )
        },
        Group {
            sigma: Some(0.2),
            ..group(
                "window/temp",
                "°C",
                // The sun comes on the second day for the first time.
                beside_rooms(Box::new(|hour, rng| {
                    let sun = if hour > 24.0 { sun(hour, 14.5, 2.5, 9.0) } else { 0.0 };
                    round(21.0 + sun + day(hour, 1.2) + 0.03 * noise(rng), 0.01)
                })),
            )
        },
        group("kiln/temp", "°C", vec![Box::new(move |hour, rng| round(kiln(hour) + 0.1 * noise(rng), 0.1))]),
        Group { kind: Kind::Counter, ..group("meter/energy", "kWh", three(&meter)) },
        group("meter", "", vec![meter()]),
        group(
            "pressure",
            "hPa",
            four(&|offset| {
                Box::new(move |hour, rng| round(1013.0 + offset + 8.0 * (hour / 20.0).sin() + 0.05 * noise(rng), 0.1))
            }),
        ),
        Group {
            kind: Kind::State,
            ..group("motion", "", three(&|| Box::new(|_, rng| f64::from(u8::from(rng.chance(0.05))))))
        },
    ]
}

#[test]
fn no_healthy_sensor_is_marked_faulty_in_three_days() {
    for (seed, mut group) in healthy().into_iter().enumerate() {
        for (sensor, marks) in play(&mut group, 0..72, seed as u64).iter().enumerate() {
            let name = format!("{} {:?} {sensor}", group.name, group.unit);
            assert!(marks.stood.is_none(), "{name}: {:?}", marks.stood);
            let readings = 72 * 60;
            assert!(marks.marked * 1000 < readings, "{name}: {} of {readings}, {:?}", marks.marked, marks.first);
        }
    }
}

/// The hours from the third noon until a fault is active in the first of four rooms, and its explanation.
fn found(sigma: Option<f64>, mut fault: impl FnMut(f64, f64, &mut Rng) -> f64 + 'static) -> (f64, Fault, String) {
    const NOON: f64 = 60.0;
    let mut healthy = room(0.0);
    let broken: Says = Box::new(move |hour, rng| {
        let value = healthy(hour, rng);
        if hour < NOON { value } else { round(fault(value, hour - NOON, rng), 0.01) }
    });
    let mut group = Group { sigma, ..group("room/temp", "°C", beside_rooms(broken)) };
    let marks = play(&mut group, 0..96, 1);
    assert!(marks[1..].iter().all(|marks| marks.marked == 0), "the others are healthy");
    let (hour, verdict) = marks[0].stood.clone().expect("it is found");
    (hour - NOON, verdict.fault, verdict.why)
}

#[test]
fn every_fault_is_found_soon_whether_or_not_an_uncertainty_is_stated() {
    for sigma in [None, Some(0.2)] {
        let check = |(hours, fault, why): (f64, Fault, String), expected: Fault, within: f64, words: &str| {
            assert!(fault == expected && hours > 0.0 && hours < within, "{sigma:?}: {fault:?} after {hours} h: {why}");
            assert!(why.contains(words), "{why}");
        };
        check(found(sigma, |_, _, _| 21.37), Fault::Stuck, 12.0, "has said 21.37 °C for ");
        let spikes = found(sigma, |value, _, rng| if rng.chance(0.3) { value + 15.0 } else { value });
        check(spikes, Fault::Spike, 0.5, "repeated spikes");
        check(found(sigma, |value, _, rng| value + 4.0 * (rng.unit() - 0.5)), Fault::Noise, 0.5, "scatters by ");
        let drift = found(sigma, |value, hours, _| value + 0.6 * hours);
        check(drift, Fault::Drift, 9.5, "above the others for ");
        check(found(sigma, |value, _, _| value - 7.0), Fault::Drift, 8.0, "below the others for 6 h");
        check(found(sigma, |_, _, _| -127.0), Fault::Range, 0.2, "impossible");
    }
}
