use std::sync::Arc;

use super::*;
use sensorctl_api::model::HistoryRow;
use sensorctl_api::rfc3339;
use sensorctl_core::interface::keeping::{Block, Keep, Segment, TailPosition};
use sensorctl_fusion::params::{FusionParams, Rules};
use sensorctl_runtime::runner::LiveRules;
use sensorctl_runtime::storage::Depth;
use sensorctl_series::{Declared, Header, Sample, Sealed, pack};
use sensorctl_values::id::{ChainId, Hash, RegionId, StoreId};
use sensorctl_values::reading::{Quality, SeriesKind};

/// Midnight in UTC.
pub(in crate::history) const START: u64 = 20_000 * DAY;

pub(in crate::history) struct Past {
    store: History,
    chain: ChainId,
    blocks: u64,
    tail: Vec<Arc<Segment>>,
    since: Wall,
    now: Wall,
    has_struck_values: bool,
    zone: Option<&'static str>,
}

pub(in crate::history) fn samples(channel: &str, unit: &str, values: impl Iterator<Item = (u64, f64)>) -> Series {
    let sample = |(at, value)| {
        let time = Wall::from_millis(START + at);
        Sample {
            time,
            value: Some(value),
            sigma: None,
            unit: (!unit.is_empty()).then(|| unit.into()),
            quality: Quality::Good,
            note: None,
            declared: Default::default(),
        }
    };
    Series::from([(("gw-1".parse().unwrap(), channel.parse().unwrap()), values.map(sample).collect())])
}

impl Past {
    pub(in crate::history) fn new() -> Self {
        let chain = ChainId { node: "gw-1".parse().unwrap(), store: StoreId(1) };
        let (store, _) = History::open(None, &chain, 1 << 30, Depth::System);
        store.follow(LiveRules::default(), RegionId::new("main").unwrap());
        Self {
            store,
            chain,
            blocks: 0,
            tail: Vec::new(),
            since: Wall::default(),
            now: Wall::from_millis(START + 100 * DAY),
            has_struck_values: false,
            zone: None,
        }
    }

    fn keep(&mut self, Sealed { kind, payload, from, to, count }: Sealed) {
        self.blocks += 1;
        let (ChainId { node, store }, len, hash) = (self.chain.clone(), payload.len() as u64, Hash::of(&payload));
        let header =
            Header { node, store, number: self.blocks, parent: hash, kind, from, to, count, len, payload: hash };
        let block = Block { header, covers: TailPosition::default(), payload: Some(payload) };
        self.store.keep(&[Keep::Block(block.into())]).unwrap();
    }

    pub(in crate::history) fn seal(&mut self, series: &Series) {
        let times = || series.values().flatten().map(|sample| sample.time);
        let (from, to, count) = (times().min().unwrap(), times().max().unwrap(), times().count() as u64);
        self.keep(Sealed { kind: Kind::Raw, payload: pack(series), from, to, count });
    }

    pub(in crate::history) fn sum_up(&mut self) {
        while let Some(rollups) = self.store.sum_up(Wall::from_millis(START + 100 * DAY)) {
            self.keep(rollups);
        }
    }

    pub(in crate::history) fn page(&self, request: &HistoryRequest) -> (Rows, Option<Wall>) {
        let tails = vec![HistoryReturn { chain: self.chain.clone(), segments: self.tail.clone() }];
        let (mut rows, next) = read(request, &|_| "main".to_owned(), &self.store, tails, 0);
        rows.sort_by(|a, b| a.key().cmp(&b.key()));
        (rows, next)
    }

    /// All pages.
    fn query(&self, every: Option<&str>, limit: usize) -> Vec<HistoryRow> {
        let (mut all, mut next) = (Vec::new(), Some(self.since));
        while let Some(since) = next {
            let (pattern, every) =
                (Pattern::parse("**").unwrap(), every.map(|every| Spans::parse(every, self.zone).unwrap()));
            let request = HistoryRequest {
                pattern,
                since,
                until: Wall::from_millis(START + 99 * DAY),
                every,
                limit,
                now: self.now,
                has_struck_values: self.has_struck_values,
                unneeded: Default::default(),
            };
            let rows;
            (rows, next) = self.page(&request);
            let plain =
                |row: PageRow| HistoryRow { time: rfc3339(row.time), value: row.value, ..(*row.template).clone() };
            all.extend(rows.into_iter().map(plain));
        }
        all
    }

    fn values(&self, every: &str, limit: usize) -> Vec<f64> {
        self.query(Some(every), limit).iter().map(|row| (row.value.unwrap() * 100.0).round() / 100.0).collect()
    }
}

#[test]
fn a_page_ends_between_two_times() {
    let at = |time: &u64| PageRow::new(Wall::from_millis(*time), HistoryRow::default());
    let times = |rows: &[u64], limit| {
        let (rows, next) = cut_off(rows.iter().map(at).collect(), limit, Some(Wall::from_millis(99)));
        (rows.len(), next.map(Wall::as_millis))
    };
    assert_eq!(times(&[1, 2, 2, 3], 2), (1, Some(2)), "both of one time come on the next page");
    assert_eq!(times(&[2, 2, 2, 3], 1), (3, Some(3)), "more than a page of one time");
    assert_eq!(times(&[2, 2, 2], 1), (3, Some(99)));
}

#[test]
fn readings_share_a_template_only_while_all_but_time_and_value_is_equal() {
    let (source, plain) = samples("a", "K", [(0, 1.0), (1, 2.0)].into_iter()).pop_first().unwrap();
    let second = || plain[1].clone();
    let shares = |next: Sample| {
        let mut rows = ReadingRows::new(&source, "main".to_owned(), Profile::default());
        Arc::ptr_eq(&rows.of(&plain[0]).template, &rows.of(&next).template)
    };
    assert!(shares(second()));
    assert!(!shares(Sample { sigma: Some(0.1), ..second() }));
    assert!(!shares(Sample { unit: None, ..second() }));
    assert!(!shares(Sample { quality: Quality::Bad, ..second() }));
    assert!(!shares(Sample { note: Some("door open".into()), ..second() }));
    assert!(!shares(Sample { declared: Declared { interval_s: Some(60), ..Declared::default() }, ..second() }));
}

#[test]
fn summaries_are_the_same_in_pages_of_any_size_from_samples_and_from_stored_rows() {
    let mut past = Past::new();
    // A meter that is reset on the second day and silent on the third, and a value that holds on into the next hour.
    for (day, values) in [(0, [100.0, 102.0]), (1, [105.0, 3.0]), (3, [7.0, 8.0])] {
        past.seal(&samples("meter", "kWh", [day * DAY, day * DAY + 5 * HOUR].into_iter().zip(values)));
    }
    past.seal(&samples("plug", "W", [(9 * DAY + 58 * MINUTE, 600.0), (9 * DAY + 61 * MINUTE, 0.0)].into_iter()));
    for _ in 0..2 {
        for limit in [1, 2, 100] {
            assert_eq!(past.values("1d", limit), [2.0, 6.0, 5.0, 225.0]);
            assert_eq!(past.values("1h", limit), [0.0, 2.0, 3.0, 3.0, 4.0, 1.0, 600.0, 100.0]);
            assert_eq!(past.values("30m", limit), past.values("1h", limit));
        }
        past.sum_up();
    }
}

#[test]
fn days_that_begin_within_an_hour_have_their_own_readings() {
    for (zone, offset_minutes) in [("+05:30", 330), ("+05:45", 345)] {
        let mut past = Past { zone: Some(zone), ..Past::new() };
        // Every five minutes for twenty days, the number of the local day.
        let day_at = |minute: u64| (minute * MINUTE, ((minute + offset_minutes) / 1440) as f64);
        for day in 0..20 {
            past.seal(&samples("temp", "degC", (day * 1440..(day + 1) * 1440).step_by(5).map(day_at)));
        }
        for (is_summed_up, limit) in [(false, 1000), (true, 1000), (true, 3)] {
            if is_summed_up {
                past.sum_up();
            }
            let rows = past.query(Some("1d"), limit);
            let found: Vec<_> = rows.iter().map(|row| (row.min, row.max, row.count)).collect();
            let count = |day| match day {
                0 => 288 - offset_minutes / 5,
                20 => offset_minutes / 5,
                _ => 288,
            };
            let expected: Vec<_> = (0..=20).map(|day| (Some(day as f64), Some(day as f64), Some(count(day)))).collect();
            assert_eq!(found, expected, "{zone}, pages of {limit}");
        }
    }
}

#[test]
fn readings_are_paged_and_struck_ones_are_marked() {
    let mut past = Past::new();
    let mut both = samples("a", "°C", (0..500).map(|at| (at * 1000, 4.0)));
    both.extend(samples("b", "°C", (0..500).map(|at| (at * 700, if at == 7 { -127.0 } else { 4.0 }))));
    past.seal(&both);
    past.sum_up();
    assert_eq!((past.query(None, 7), past.query(None, 7).len()), (past.query(None, 5000), 1000));
    let struck =
        Series::from([(both.keys().last().unwrap().clone(), vec![Sample::struck(Wall::from_millis(START + 4900))])]);
    past.tail.push(Segment { position: TailPosition::default(), samples: pack(&struck) }.into());
    for step in 0..3 {
        assert_eq!(past.values("1d", 9), [4.0, 4.0], "step {step}");
        assert_eq!(past.query(Some("1d"), 9)[1].note.as_deref(), Some("1 struck out by a correction"));
        for value in [None, Some(-127.0)] {
            past.has_struck_values = value.is_some();
            let (readings, struck): (Vec<_>, Vec<_>) =
                past.query(None, 7).into_iter().partition(HistoryRow::has_readings);
            assert_eq!((readings.len(), struck.len(), struck[0].value, struck[0].is_good()), (999, 1, value, false));
        }
        if past.tail.pop().is_some() { past.seal(&struck) } else { past.sum_up() }
    }
}

#[test]
fn rollups_of_an_older_version_are_rebuilt_while_their_readings_exist() {
    let mut past = Past::new();
    let series = samples("plug", "W", [(0, 0.0), (50_000, 600.0), (60_000, 0.0)].into_iter());
    past.seal(&series);
    let old = |(source, all): (&Source, &Vec<Sample>)| {
        let mut rows = sensorctl_series::rows(all, Span::Minute);
        (rows[0].detail, rows[0].values.as_mut().unwrap().mean) = (None, 300.0);
        (source.clone(), rows)
    };
    let due = Due { kind: Kind::Minute, from: Wall::from_millis(START), to: Wall::from_millis(START + HOUR) };
    past.keep(due.seal(&series.iter().map(old).collect()));
    assert_eq!(past.values("1m", 9)[..2], [100.0, 0.0]);
    past.sum_up();
    assert_eq!((past.blocks, &past.values("1m", 9)[..2]), (4, &[100.0, 0.0][..]));
}

/// The row of the first day, which must be the same from samples and from stored rows.
fn day(series: &Series) -> HistoryRow {
    let mut past = Past::new();
    past.seal(series);
    let row = past.query(Some("1d"), 9).remove(0);
    past.sum_up();
    let stored = past.query(Some("1d"), 9).remove(0);
    assert!((stored.value.unwrap() - row.value.unwrap()).abs() < 0.01);
    assert_eq!(HistoryRow { value: row.value, ..stored }, row);
    row
}

fn quarters(channel: &str, unit: &str, value: impl Fn(u64) -> f64) -> Series {
    samples(channel, unit, (0..96).map(|at| (at * 15 * MINUTE, value(at))))
}

#[test]
fn a_marked_excursion_is_the_maximum_and_an_uncertain_one_is_noted() {
    let mut series = quarters("fridge", "°C", |_| 4.5);
    for (at, value, note) in [(40, 14.2, "spike: far off"), (50, 85.0, "range: too high")] {
        let sample = &mut series.values_mut().next().unwrap()[at];
        *sample = Sample { value: Some(value), quality: Quality::Uncertain, note: Some(note.into()), ..sample.clone() };
    }
    let row = day(&series);
    assert_eq!((row.max, row.marked, row.excluded, row.coverage), (Some(14.2), Some(1), Some(1), Some(0.9896)));
    assert!(row.note.unwrap().ends_with("from 85.0 to 85.0"));
}

fn declared(mut series: Series, interval_s: Option<u32>, kind: Option<SeriesKind>) -> Series {
    series.values_mut().flatten().for_each(|sample| sample.declared = Declared { interval_s, kind, quantity: None });
    series
}

#[test]
fn a_counter_that_falls_is_good_only_if_its_kind_is_stated() {
    let summarize = |kind, value: fn(u64) -> f64| {
        let row = day(&declared(quarters("meter", "kWh", value), None, kind));
        format!("{} {} {}", row.summary.unwrap(), row.value.unwrap().round(), row.quality)
    };
    assert_eq!(summarize(None, |at| at as f64), "increase 95 good");
    assert_eq!(summarize(None, |at| (at % 50) as f64), "increase 94 uncertain");
    assert_eq!(summarize(Some(SeriesKind::Counter), |at| (at % 50) as f64), "increase 94 good");
    assert_eq!(summarize(Some(SeriesKind::Sum), |at| (at % 3) as f64), "sum 96 good");
    assert_eq!(summarize(Some(SeriesKind::Amount), |at| (at % 3) as f64), "mean 1 good");
}

#[test]
fn a_value_holds_for_the_interval_that_is_stored_with_it() {
    let series = samples("bed", "°C", [(0, 10.0), (50 * MINUTE, 20.0), (60 * MINUTE, 30.0)].into_iter());
    let mut past = Past::new();
    past.seal(&declared(series, Some(3300), None));
    for _ in 0..2 {
        assert_eq!(past.values("1h", 1), [11.67, 30.0, 30.0]);
        past.sum_up();
    }
}

#[test]
fn a_ttl_applies_to_hours_that_were_stored_before() {
    let mut past = Past::new();
    past.seal(&samples("bed", "°C", [(0, 10.0), (50 * MINUTE, 20.0)].into_iter()));
    past.sum_up();
    assert_eq!(past.values("1d", 9), [15.0]);
    let rules = Rules::new(FusionParams { ttl_ms: HOUR, ..FusionParams::default() }).unwrap();
    past.store.follow(LiveRules::new(rules.into()), RegionId::new("main").unwrap());
    assert_eq!(past.values("1d", 9), [15.45]);
}

#[test]
fn a_switch_has_a_row_for_each_span_in_pages_of_any_size() {
    let mut past = Past::new();
    past.seal(&samples("heater", "", [(0, 0.0), (18 * HOUR, 1.0), (4 * DAY + 6 * HOUR, 0.0)].into_iter()));
    for _ in 0..2 {
        for limit in [1, 3, 100] {
            let shares = past.values("1d", limit);
            assert_eq!(shares[..6], [0.25, 1.0, 1.0, 1.0, 0.25, 0.0]);
            assert_eq!(shares.len(), 36, "a switch that stays silent gets rows for 31 days");
        }
        past.sum_up();
    }
    past.now = Wall::from_millis(START + 6 * DAY + HOUR);
    assert_eq!(past.values("1d", 100).len(), 7);
}

#[test]
fn extremes_are_those_of_the_span_and_of_the_requested_time() {
    let mut past = Past::new();
    past.seal(&samples("fridge", "°C", [(59 * MINUTE, 14.0), (63 * MINUTE, 4.0), (65 * MINUTE, 5.0)].into_iter()));
    for _ in 0..2 {
        past.since = Wall::default();
        let hour = past.query(Some("1h"), 9).remove(1);
        assert_eq!((hour.min, hour.max, hour.value), (Some(4.0), Some(5.0), Some(7.5)));
        past.since = Wall::from_millis(START + 64 * MINUTE);
        let year = past.query(Some("1y"), 9).remove(0);
        assert_eq!((&year.time[..10], year.max, year.count), ("2024-01-01", Some(5.0), Some(1)));
        past.sum_up();
    }
}

#[test]
fn an_increase_across_a_gap_is_marked() {
    for interval_s in [None, Some(3600)] {
        let hours = (0..48).chain(120..168).map(|hour| (hour * HOUR, hour as f64));
        let mut past = Past::new();
        past.seal(&declared(samples("meter", "kWh", hours), interval_s, None));
        for _ in 0..2 {
            let days = past.query(Some("1d"), 1);
            assert_eq!(days.iter().map(HistoryRow::is_good).collect::<Vec<_>>(), [true, true, false, true]);
            assert_eq!(days[2].note.as_deref(), Some("across a gap: the increase since 2024-10-05T23:00:00.000Z"));
            assert_eq!(past.query(Some("1h"), 999).iter().filter(|row| !row.is_good()).count(), 1);
            past.sum_up();
        }
    }
}

#[test]
fn a_wrong_meter_reading_adds_to_neither_of_two_days() {
    for (wrong_hour, expected) in [(12, [23.0, 24.0]), (23, [22.0, 25.0]), (24, [23.0, 24.0])] {
        let hours = (0..48).map(|hour| (hour * HOUR, if hour == wrong_hour { 14.21 } else { 300.0 + hour as f64 }));
        let mut past = Past::new();
        past.seal(&samples("meter", "kWh", hours));
        for page_rows in [1, 999] {
            let days: Vec<_> = past.query(Some("1d"), page_rows).iter().map(|row| row.value).collect();
            assert_eq!(days, expected.map(Some), "hour {wrong_hour}");
            past.sum_up();
        }
    }
}

#[test]
fn a_switch_holds_its_value_until_it_changes() {
    let row = day(&samples("door", "", [(0, 0.0), (8 * HOUR, 1.0), (14 * HOUR, 0.0)].into_iter()));
    assert_eq!((row.value, row.coverage), (Some(0.25), Some(1.0)));
}

#[test]
fn a_channel_imported_into_a_pruned_day_has_its_readings_once() {
    let mut past = Past::new();
    past.seal(&quarters("old", "°C", |_| 1.5));
    past.sum_up();
    let pruned = Block { payload: None, ..past.store.block(&past.chain, 1).unwrap() };
    past.store.keep(&[Keep::Block(pruned.into())]).unwrap();
    for _ in 0..2 {
        past.seal(&quarters("new", "°C", |_| 2.5));
        past.sum_up();
    }
    assert_eq!(past.query(Some("1d"), 9).iter().map(|row| row.count).collect::<Vec<_>>(), [Some(96); 2]);
    let rows = past.query(None, 7);
    assert_eq!(rows.len(), 192);
    assert!(rows.iter().all(|row| row.count.is_none() == (row.channel == "new")));
}

#[test]
fn a_span_that_cuts_a_minute_without_readings_is_uncertain() {
    let mut past = Past::new();
    past.seal(&quarters("temp", "°C", |_| 1.5));
    past.sum_up();
    let is_good = |past: &Past, every| past.query(Some(every), 9999)[0].is_good();
    assert!(is_good(&past, "90s"));
    let pruned = Block { payload: None, ..past.store.block(&past.chain, 1).unwrap() };
    past.store.keep(&[Keep::Block(pruned.into())]).unwrap();
    assert_eq!([is_good(&past, "90s"), is_good(&past, "2m")], [false, true]);
}

#[test]
fn regular_readings_without_an_interval_cover_their_time_and_expire_as_others_do() {
    let second_day = |times: &mut dyn Iterator<Item = u64>, every| {
        let mut past = Past::new();
        past.seal(&samples("temp", "°C", times.map(|at| (at, 4.0))));
        past.sum_up();
        past.since = Wall::from_millis(START + DAY);
        past.query(Some(every), 5).remove(0)
    };
    let quarters = || (0..288).map(|index| index * 15 * MINUTE + 7 * MINUTE + index % 5 * 1000);
    for every in ["1d", "1h", "20m", "1000s"] {
        assert_eq!(second_day(&mut quarters(), every).coverage, Some(1.0), "{every}");
    }
    let expiry = Wall::from_millis(START + quarters().nth(191).unwrap() + 5 * MINUTE);
    assert_eq!(second_day(&mut quarters(), "1d").valid_until, Some(rfc3339(expiry)));

    let percent = |times: &mut dyn Iterator<Item = u64>| (second_day(times, "1d").coverage.unwrap() * 100.0).round();
    assert_eq!(percent(&mut quarters().filter(|at| at / (15 * MINUTE) != 130)), 99.0);
    assert_eq!(percent(&mut quarters().filter(|at| !(30..36).contains(&(at / HOUR)))), 75.0);
    let mut irregular = (0..72).flat_map(|hour| [0, 7, 31, 41].map(|minute| hour * HOUR + minute * MINUTE));
    assert_eq!(percent(&mut irregular), 33.0);
}
