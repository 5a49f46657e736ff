//! Compares each summary with a simple reference implementation that steps through time second by second.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::*;
use crate::{Span, coarser_by, rows_by};
use sensorctl_values::reading::Quality;

const HOUR: u64 = 3600;
const TTL: u64 = 300;

/// The second, the value, and whether it is good.
type Samples = Vec<(u64, f64, bool)>;

fn sample_values(values: impl Strategy<Value = f64>) -> impl Strategy<Value = Samples> {
    let pause = prop_oneof![1..40u64, 1..900u64];
    prop::collection::vec((pause, values, prop::bool::weighted(0.85)), 1..60).prop_map(|mut all| {
        (1..all.len()).for_each(|at| all[at].0 += all[at - 1].0);
        all.retain(|(at, ..)| *at < 2 * HOUR);
        all
    })
}

fn at(second: u64) -> Wall {
    Wall::from_millis(second * 1000)
}

/// The value that holds in each second of the second hour.
fn held(samples: &Samples) -> Vec<f64> {
    let holding =
        |second| samples.iter().rfind(|(at, ..)| *at <= second).filter(|(at, _, good)| *good && second < at + TTL);
    (HOUR..2 * HOUR).filter_map(holding).map(|(_, value, _)| *value).collect()
}

/// The second hour from samples, from minutes and from hours. `written` gives a value its unit.
fn summed_up(samples: &Samples, kind: Kind, written: impl Fn(u64, f64) -> (f64, &'static str)) -> [Row; 3] {
    let sample = |&(second, value, good): &(u64, f64, bool)| {
        let ((value, unit), quality) = (written(second, value), if good { Quality::Good } else { Quality::Uncertain });
        Sample {
            time: at(second),
            value: Some(value),
            sigma: None,
            unit: Some(unit.into()),
            quality,
            note: None,
            declared: Declared::default(),
        }
    };
    let (samples, profile): (Vec<Sample>, _) =
        (samples.iter().map(sample).collect(), Profile { ttl_ms: TTL * 1000, kind, ..Profile::default() });
    let minutes = rows_by(&samples, Span::Minute, profile);
    let hours = coarser_by(&minutes, Span::Hour, profile);
    [samples.iter().map(Row::from).collect(), minutes, hours].map(|rows: Vec<Row>| {
        let mut summarizer = Summarizer::new(profile, at(0));
        rows.iter().filter(|row| row.from < at(HOUR)).for_each(|row| summarizer.add(row));
        summarizer.restart(at(HOUR));
        rows.iter().filter(|row| row.from >= at(HOUR)).for_each(|row| summarizer.add(row));
        summarizer.row(Some(at(2 * HOUR)))
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 64, rng_seed: RngSeed::Fixed(1), ..ProptestConfig::default() })]

    #[test]
    fn a_mean_is_that_of_the_good_values_by_time_whatever_their_unit(samples in sample_values((0..4000).prop_map(f64::from))) {
        let (held, within) = (held(&samples), || samples.iter().filter(|(at, ..)| *at >= HOUR));
        for row in summed_up(&samples, Kind::Amount, |at, watts| if at % 7 == 0 { (watts / 1000.0, "kW") } else { (watts, "W") }) {
            prop_assert_eq!(row.missing as usize, within().filter(|(.., good)| !good).count());
            prop_assert_eq!(row.values.is_some(), !held.is_empty());
            let Some(values) = row.values else { continue };
            let watts = if values.unit.as_deref() == Some("kW") { 1000.0 } else { 1.0 };
            prop_assert_eq!(values.count as usize, within().filter(|(.., good)| *good).count());
            let mean = held.iter().sum::<f64>() / held.len() as f64;
            prop_assert!((values.mean * watts - mean).abs() < 0.6, "{} {mean}", values.mean * watts);
            let own = within().filter(|(.., good)| *good).map(|(_, value, _)| *value).reduce(f64::max);
            prop_assert!((values.max * watts - own.unwrap_or(held[0])).abs() < 1e-6);
        }
    }

    #[test]
    fn a_switch_is_on_for_its_share_of_the_time(samples in sample_values((0..2).prop_map(f64::from))) {
        let held = held(&samples);
        for values in summed_up(&samples, Kind::State, |_, value| (value, "")).into_iter().filter_map(|row| row.values) {
            prop_assert!((values.mean - held.iter().sum::<f64>() / held.len() as f64).abs() < 0.001);
        }
    }

    #[test]
    fn directions_are_added_as_vectors(samples in sample_values((-60..60).prop_map(|degrees| f64::from(degrees).rem_euclid(360.0)))) {
        let sum = |part: fn(f64) -> f64| held(&samples).iter().map(|degrees| part(degrees.to_radians())).sum::<f64>();
        let mean = sum(f64::sin).atan2(sum(f64::cos)).to_degrees();
        for values in summed_up(&samples, Kind::Amount, |_, value| (value, "°")).into_iter().filter_map(|row| row.values) {
            prop_assert!((0.0..360.0).contains(&values.mean));
            prop_assert!(((values.mean - mean + 180.0).rem_euclid(360.0) - 180.0).abs() < 0.1, "{} {mean}", values.mean);
        }
    }

    #[test]
    fn a_counter_increases_by_all_its_steps_also_across_resets(steps in sample_values((0..50).prop_map(f64::from))) {
        let (mut samples, mut counted, mut increase) = (Samples::new(), 1000.0, 0.0);
        for (at, step, _) in steps {
            counted = if at % 5 == 0 && counted > 100.0 { step } else { counted + step };
            increase += if at >= HOUR && !samples.is_empty() { step } else { 0.0 };
            samples.push((at, counted, true));
        }
        for row in summed_up(&samples, Kind::Counter, |_, value| (value, "kWh")) {
            prop_assert_eq!(row.increase().unwrap_or(0.0), increase);
        }
    }
}

#[test]
fn a_minute_with_one_sample_has_the_same_row_alone_and_after_others() {
    use crate::{Span, rows_by};
    use sensorctl_values::reading::Reading;

    let sample = |(at, value): (u64, f64)| Sample::from(&Reading::new(value, Wall::from_millis(at * 70_001)));
    let samples: Vec<Sample> = (0..).zip([1.0, 0.0, 21.37, -4.5, 0.1 + 0.2, 725.0, 1e300]).map(sample).collect();
    for kind in [Kind::Amount, Kind::State, Kind::Sum, Kind::Counter, Kind::Direction] {
        let rows =
            |samples| rows_by(samples, Span::Minute, Profile { kind, may_be_switch: true, ..Profile::default() });
        assert_eq!(rows(&samples), samples.chunks(1).flat_map(rows).collect::<Vec<_>>(), "{kind:?}");
    }
}

/// The increases of the second hour from samples, minutes and hours, of values that are `pause` seconds apart.
fn increases(values: &[f64], start: u64, pause: usize) -> [f64; 3] {
    let samples = (start..).step_by(pause).zip(values).map(|(at, value)| (at, *value, true)).collect();
    summed_up(&samples, Kind::Counter, |_, value| (value, "kWh"))
        .map(|row| (row.increase().unwrap() * 1e6).round() / 1e6)
}

#[test]
fn one_wrong_reading_of_a_meter_is_no_reset_wherever_rows_and_spans_end() {
    assert_eq!(increases(&[45.0, 46.0, 0.0, 46.0, 47.0], HOUR, 10), [2.0; 3]);
    for wrong in [14.21, 0.0, 400.5, 6553.5] {
        let values = [302.0, 302.1, wrong, 302.2, 302.3];
        for (start, pause) in [(0, 10), (20, 10), (30, 10), (40, 10), (50, 10), (0, 30), (0, 60)] {
            assert_eq!(increases(&values, HOUR + start, pause), [0.3; 3], "{wrong} {start} {pause}");
        }
        for (before, pause) in [(20, 10), (30, 10), (120, 60), (180, 60)] {
            assert_eq!(increases(&values, HOUR - before, pause), [0.2; 3], "{wrong} {before} {pause}");
        }
    }
}

#[test]
fn small_counters_and_those_that_count_on_from_zero_are_reset() {
    for (values, increase) in [
        (&[0.2, 0.0, 0.4][..], 0.4),
        (&[0.254, 0.0, 0.254], 0.254),
        (&[5.0, 0.0, 5.0], 5.0),
        (&[302.1, 0.1, 0.2], 0.2),
        (&[302.1, 0.0, 150.0, 302.2], 302.2),
    ] {
        for (start, pause) in [(HOUR, 10), (HOUR + 40, 10), (HOUR - 10, 10), (HOUR, 60)] {
            assert_eq!(increases(values, start, pause), [increase; 3], "{values:?} {start} {pause}");
        }
    }
}
