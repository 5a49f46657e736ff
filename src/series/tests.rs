//! Properties of histories: packing round-trips, invalid bytes are refused, and merging yields the union.

use proptest::prelude::*;
use smol_str::SmolStr;

use super::*;
use sensorctl_values::reading::{Quality, SeriesKind};

const HOUR: u64 = 1_700_000_400_000;

fn source(node: &str, channel: &str) -> Source {
    (NodeId::new(node).unwrap(), Channel::new(channel).unwrap())
}

/// Realistic sensor samples, mixed with occasional unrealistic ones.
fn samples() -> impl Strategy<Value = Vec<Sample>> {
    let time = prop_oneof![20 => 0..20_000u64, 1 => any::<u64>()];
    let value = prop_oneof![20 => (-999i32..999).prop_map(|n| f64::from(n) / 100.0), 1 => any::<f64>()];
    let text = |words: &[&'static str]| prop::option::of(prop::sample::select(words.to_vec()).prop_map(SmolStr::new));
    let quality = prop::sample::select(vec![Quality::Good, Quality::Uncertain, Quality::Bad]);
    let sigma = prop::option::of(prop::sample::select(vec![0.1, 0.25]));
    let notes = ["", "no answer", "a note that is longer than a name that is kept in place"];
    let sample = (time, prop::option::of(value), sigma, text(&["°C", "%"]), quality, text(&notes)).prop_map(
        |(time, value, sigma, unit, quality, note)| {
            let time = if time < 20_000 { HOUR + time * 1000 } else { time };
            // NaN is not equal to itself, and is not a valid reading.
            let value = value.filter(|value| !value.is_nan());
            Sample { time: Wall::from_millis(time), value, sigma, unit, quality, note, declared: Declared::default() }
        },
    );
    prop::collection::vec(sample, 1..60).prop_map(|mut samples| {
        arrange(&mut samples);
        samples
    })
}

fn series() -> impl Strategy<Value = Series> {
    let names = [("gw-1", "lobby/temp"), ("gw-1", "lobby/humidity"), ("gw-1", "temp"), ("gw-2", "lobby/temp")];
    let together = (samples(), -5.0..5.0f64).prop_map(|(samples, more)| {
        let other = samples.iter().map(|s| Sample { value: s.value.map(|value| value + more), ..s.clone() }).collect();
        [samples, other]
    });
    prop::collection::vec(together, 0..=2).prop_map(move |channels| {
        names.iter().map(|(node, channel)| source(node, channel)).zip(channels.into_iter().flatten()).collect()
    })
}

/// The values as bits, so that comparisons distinguish 0.0 from -0.0.
fn bits(series: &Series) -> Vec<Option<u64>> {
    series.values().flatten().map(|sample| sample.value.map(f64::to_bits)).collect()
}

fn within<T: Dated>(mut all: BTreeMap<Source, Vec<T>>, period: &Range<Wall>) -> BTreeMap<Source, Vec<T>> {
    for records in all.values_mut() {
        records.retain(|record| period.contains(&record.time()));
    }
    all.retain(|_, records| !records.is_empty());
    all
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    #[test]
    fn samples_and_rows_come_back(series in series()) {
        let back = unpack(&pack(&series), |_, _| true).unwrap();
        prop_assert_eq!(bits(&back), bits(&series));
        prop_assert_eq!(&back, &series);
        for span in [Span::Minute, Span::Hour] {
            let table: Table = series.iter().map(|(source, samples)| (source.clone(), rows(samples, span))).collect();
            prop_assert_eq!(unpack_rows(&pack_rows(&table), |_, _| true), Ok(table));
        }
    }

    #[test]
    fn declarations_come_back_and_follow_the_bytes_that_released_versions_read(
        plain in series(),
        choices in prop::collection::vec(0usize..6, 1..9),
    ) {
        let declared = [
            Declared::default(),
            Declared { interval_s: Some(900), ..Declared::default() },
            Declared { kind: Some(SeriesKind::Counter), ..Declared::default() },
            Declared { interval_s: Some(u32::MAX), kind: Some(SeriesKind::Sum), quantity: None },
            Declared { quantity: Quantity::new("temperature"), ..Declared::default() },
            Declared { interval_s: Some(900), kind: None, quantity: Quantity::new("device_temperature") },
        ];
        let mut series = plain.clone();
        for (at, sample) in series.values_mut().flatten().enumerate() {
            sample.declared = declared[choices[at / 7 % choices.len()]];
        }
        let bytes = pack(&series);
        let mut without_quantities = series.clone();
        for sample in without_quantities.values_mut().flatten() {
            sample.declared.quantity = None;
        }
        prop_assert!(bytes.starts_with(&pack(&plain)) && bytes.starts_with(&pack(&without_quantities)));
        prop_assert_eq!(&unpack(&[&bytes[..], b"an identity"].concat(), |_, _| true).unwrap(), &series);
        for span in [Span::Minute, Span::Hour] {
            let table: Table = series.iter().map(|(source, samples)| (source.clone(), rows(samples, span))).collect();
            prop_assert_eq!(unpack_rows(&pack_rows(&table), |_, _| true), Ok(table));
        }
    }

    #[test]
    fn a_period_has_the_same_records_as_that_part_of_the_whole(
        mut series in series(),
        start in 0..20_000u64,
        length in 0..9_000u64,
    ) {
        for (at, sample) in series.values_mut().flatten().enumerate() {
            sample.declared.interval_s = (at / 7 % 2 == 1).then_some(900);
            sample.declared.quantity = if at / 5 % 2 == 1 { Quantity::new("temperature") } else { None };
        }
        let period = Wall::from_millis(HOUR + start * 1000)..Wall::from_millis(HOUR + (start + length) * 1000);

        let mut found = Series::new();
        each_samples(&pack(&series), |_, _| true, period.clone(), |source, all| drop(found.insert(source, all))).unwrap();
        prop_assert_eq!(found, within(series.clone(), &period));

        for span in [Span::Minute, Span::Hour] {
            let table: Table = series.iter().map(|(source, samples)| (source.clone(), rows(samples, span))).collect();
            let mut found = Table::new();
            let take = |source, rows| drop(found.insert(source, rows));
            each_rows(&pack_rows(&table), |_, _| true, Some(period.clone()), take).unwrap();
            prop_assert_eq!(found, within(table, &period));
        }
    }

    #[test]
    fn a_channel_is_read_without_the_others(series in series(), pick in 0usize..4) {
        let wanted = series.keys().nth(pick);
        let back = unpack(&pack(&series), |node, channel| wanted.is_some_and(|(n, c)| (n, c) == (node, channel)));
        let expected = series.iter().filter(|(source, _)| Some(*source) == wanted);
        prop_assert_eq!(back, Ok(expected.map(|(source, samples)| (source.clone(), samples.clone())).collect()));
    }

    #[test]
    fn bytes_that_are_cut_short_are_refused(series in series(), cut in any::<prop::sample::Index>()) {
        let bytes = pack(&series);
        prop_assert!(unpack(&bytes[..cut.index(bytes.len())], |_, _| false).is_err());
    }

    #[test]
    fn changed_bytes_and_any_others_are_read_or_refused(
        series in series(),
        changes in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..4),
        mut any in prop::collection::vec(any::<u8>(), 0..200),
    ) {
        let mut bytes = pack(&series);
        for (at, byte) in changes {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        any.splice(..any.len().min(2), [1, 0]);
        for bytes in [bytes, any] {
            let most = (1 << 18) + 4 * bytes.len();
            if let Ok(series) = unpack(&bytes, |_, _| true) {
                prop_assert!(series.values().map(Vec::len).sum::<usize>() <= most);
            }
            let _ = unpack_rows(&bytes, |_, _| true);
        }
    }

    #[test]
    fn a_union_holds_everything_once_and_what_was_there_first_wins(a in series(), b in series(), c in series()) {
        let union = |a: &Series, b: &Series| {
            let mut all = a.clone();
            merge(&mut all, b.clone());
            all
        };
        let all = union(&a, &b);
        let mut expected = b.clone();
        for (source, samples) in &a {
            let channel = expected.entry(source.clone()).or_default();
            channel.extend(samples.iter().cloned());
            arrange(channel);
        }
        prop_assert_eq!(&all, &expected);
        prop_assert_eq!(&union(&all, &a), &all);
        prop_assert_eq!(union(&all, &c), union(&a, &union(&b, &c)));
    }
}

/// Two sensors that were read together, one of which failed once, and one of another gateway.
fn block() -> Series {
    let sample = |i: u64, value: f64, unit: &str| Sample {
        time: Wall::from_millis(HOUR + 10_000 * i + i % 3),
        value: Some(value),
        sigma: None,
        unit: Some(unit.into()),
        quality: Quality::Good,
        note: None,
        declared: Declared::default(),
    };
    let temperature =
        (0..20).map(|i| Sample { sigma: Some(0.2), ..sample(i, 21.5 + (i * i % 7) as f64 / 100.0, "°C") });
    let mut humidity: Vec<Sample> = (0..20).map(|i| sample(i, 40.0 + (i / 4) as f64, "%")).collect();
    humidity[7] = Sample { value: None, quality: Quality::Bad, note: Some("no answer".into()), ..humidity[7].clone() };
    let odd = vec![sample(0, -0.0, "V"), sample(400, 1e308, "V"), sample(401, 0.1 + 0.2, "V")];
    let names = [source("gw-1", "lobby/temp"), source("gw-1", "lobby/humidity"), source("gw-2", "supply")];
    names.into_iter().zip([temperature.collect(), humidity, odd]).collect()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(text: &str) -> Vec<u8> {
    (0..text.len()).step_by(2).map(|at| u8::from_str_radix(&text[at..at + 2], 16).unwrap()).collect()
}

/// Histories in this format exist on disks and must stay readable. Never change these bytes; add new ones for a new
/// format.
#[test]
fn history_that_was_stored_still_opens() {
    let table: Table = block().iter().map(|(source, samples)| (source.clone(), rows(samples, Span::Minute))).collect();
    let stored: Vec<&str> = include_str!("stored.txt").lines().collect();
    assert_eq!(unpack(&unhex(stored[0]), |_, _| true), Ok(block()));
    assert_eq!(bits(&unpack(&unhex(stored[0]), |_, _| true).unwrap()), bits(&block()));
    let old = unpack_rows(&unhex(stored[1]), |_, _| true).unwrap();
    let totals = |table: &Table| {
        let of = |row: &Row| (row.from, row.missing, row.values.as_ref().map(|it| (it.count, it.min, it.max, it.last)));
        table.values().flatten().map(of).collect::<Vec<_>>()
    };
    assert_eq!(totals(&old), totals(&table));
    // If the encoding improves, remove this check but keep the stored bytes.
    assert_eq!([hex(&pack(&block())), hex(&pack_rows(&old))], [stored[0], stored[1]]);
    // The rows can be read without their details, as early builds of 0.1.0 read them.
    let (new, stored_details) = (pack_rows(&table), include_str!("stored_details.txt").trim());
    assert!(has_details(&new) && !has_details(&unhex(stored[1])));
    assert_eq!(totals(&payload::unpack(&new, |_, _| true).unwrap()), totals(&table));
    assert_eq!(hex(&new), include_str!("stored_tallies.txt").trim());
    assert!(has_tallies(&new) && !has_tallies(&unhex(stored_details)));
    assert_eq!(unpack_rows(&new, |_, _| true).as_ref(), Ok(&table));
    let mut table = table;
    table.values_mut().flatten().for_each(|row| row.detail.as_mut().unwrap().tally = None);
    assert_eq!(unpack_rows(&unhex(stored_details), |_, _| true), Ok(table));
}

#[test]
fn a_later_format_and_other_records_are_told_apart_from_damage() {
    let mut bytes = pack(&block());
    assert_eq!(unpack_rows(&bytes, |_, _| true), Err(SeriesError::Kind));
    bytes[0] = 2;
    let error = unpack(&bytes, |_, _| true).unwrap_err();
    assert_eq!(error.to_string(), "history is in format 2, which this version does not know; a newer one does");
}

#[test]
fn a_long_constant_history_round_trips_and_record_counts_are_bounded() {
    let sample = block().remove(&source("gw-1", "lobby/humidity")).unwrap().remove(0);
    let samples = (0..300_000).map(|i| Sample { time: Wall::from_millis(HOUR + i * 1000), ..sample.clone() });
    let series = Series::from([(source("gw-1", "door"), samples.collect())]);
    let mut bytes = pack(&series);
    assert!(bytes.len() < 10_000, "{}", bytes.len());
    assert!(unpack(&bytes, |_, _| true) == Ok(series));
    bytes.truncate(bytes.len() - 1);
    assert_eq!(unpack(&bytes, |_, _| true), Err(SeriesError::TooMany { bytes: bytes.len() }));
}

#[test]
fn samples_out_of_order_are_arranged_and_the_later_one_of_a_time_wins() {
    let mut series = block();
    let samples = series.get_mut(&source("gw-1", "lobby/temp")).unwrap();
    let first = Sample { value: Some(1.0), ..samples[0].clone() };
    samples.push(first.clone());
    let back = unpack(&pack(&series), |_, _| true).unwrap();
    let back = &back[&source("gw-1", "lobby/temp")];
    assert_eq!((back.len(), &back[0]), (20, &first));
}
