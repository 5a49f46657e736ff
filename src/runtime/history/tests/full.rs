//! A full history comes to rest, and names the deletions that are a loss.

use super::*;
use sensorctl_fusion::params::{FusionParams, Rules, SensorRule};

const SIZE_MAX: u64 = 400_000;
const ALL_TIMES: std::ops::Range<Wall> = Wall::from_millis(0)..Wall::from_millis(u64::MAX);

/// Appends to the own chain of a history, as a running gateway does.
struct Gateway {
    history: History,
    number: u64,
}

impl Gateway {
    fn start(dir: &TempDir, keep: Option<&str>) -> Self {
        let (history, found) = open(dir, SIZE_MAX);
        let rule = |keep: &str| {
            let keep = Some(keep.to_owned().try_into().unwrap());
            SensorRule { sensors: "**".into(), keep, ..SensorRule::default() }
        };
        let rules = Rules::new(FusionParams { sensors: keep.map(rule).into_iter().collect(), ..Default::default() });
        history.follow(LiveRules::new(rules.unwrap().into()), RegionId::new("main").unwrap());
        history.await_rollups();
        Self { history, number: found.heads.get(&store("gw-1")).map_or(0, |head| head.number) }
    }

    fn append(&mut self, mut block: Block) {
        self.number += 1;
        block.header.number = self.number;
        keep_block(&self.history, &block);
    }

    /// Seals these hours, and stores every rollup that is due after each.
    fn measure(&mut self, hours: std::ops::Range<u64>) {
        for at in hours {
            self.append(block(&store("gw-1"), 0, at, &each_minute("gw-1", at)));
            let sealed = self.number;
            while let Some(sums) = self.history.sum_up(Wall::from_millis(at * HOUR)) {
                self.append(next(&store("gw-1"), 0, sums));
                assert!(self.number < sealed + 10, "rollups are made again and again");
            }
        }
    }

    fn summarized(&self, from: u64, to: u64) -> u64 {
        samples_in(&self.history.rows(hours(Kind::Hour, from, to), &question(&Series::new())))
    }
}

/// An hour of four sensors that report once a minute. Their minute rollups are larger than their samples.
fn each_minute(node: &str, at: u64) -> Series {
    let mut samples = hour(node, at, 4, |n| ((n * n + at) * 2_654_435_761 % (1 << 30)) as f64);
    samples.values_mut().for_each(|all| all.retain(|sample| sample.time.as_millis() % 60_000 == 0));
    samples
}

#[test]
#[ignore = "long"]
fn a_deleted_rollup_is_not_due_again() {
    let dir = tempfile::tempdir().unwrap();
    let mut gateway = Gateway::start(&dir, None);
    gateway.measure(0..400);
    let Usage { earliest, summed_up, .. } = gateway.history.usage();
    assert!(earliest > Some(Wall::default()) && summed_up[0] > earliest, "samples have outlasted their minutes");
    assert_eq!(gateway.summarized(0, 400), 400 * 240);
    assert!(gateway.history.unsummarized(ALL_TIMES).is_empty() && gateway.history.retained_deleted_at().is_none());
    assert_eq!(Gateway::start(&dir, None).history.sum_up(Wall::from_millis(399 * HOUR)), None);
}

#[test]
#[ignore = "long"]
fn a_history_that_is_full_of_headers_has_room_for_readings() {
    let dir = tempfile::tempdir().unwrap();
    let mut gateway = Gateway::start(&dir, None);
    let rollup = hours(Kind::Minute, 0, 24).seal(&Table::new());
    while gateway.history.header_bytes() < 2 * SIZE_MAX {
        gateway.append(Block { payload: None, ..next(&store("gw-1"), 0, rollup.clone()) });
    }
    let mut gateway = Gateway::start(&dir, None);
    assert_eq!(gateway.history.index().overlapping(Wall::default(), Wall::from_millis(HOUR), None).count(), 1);
    gateway.measure(24..72);
    assert_eq!(gateway.history.usage().earliest, Some(Wall::from_millis(24 * HOUR)));
    gateway.measure(72..400);
    assert!(gateway.history.usage().bytes - gateway.history.header_bytes() <= SIZE_MAX / 4 * 3);
}

#[test]
#[ignore = "long"]
fn retained_readings_that_do_not_fit_leave_their_hours_and_then_are_named() {
    let dir = tempfile::tempdir().unwrap();
    let mut gateway = Gateway::start(&dir, Some("100y"));
    gateway.measure(0..100);
    assert_eq!(gateway.history.retained_deleted_at(), None);
    let mut end = 100;
    while gateway.history.retained_deleted_at().is_none() {
        gateway.measure(end..end + 1);
        end += 1;
    }
    assert_eq!(gateway.summarized(0, end), end * 240);
    assert!(gateway.history.unsummarized(ALL_TIMES).is_empty());
    while gateway.summarized(0, 1) > 0 {
        gateway.measure(end..end + 24);
        end += 24;
    }
    let gateway = Gateway::start(&dir, Some("100y"));
    let lost = &gateway.history.unsummarized(ALL_TIMES)[&store("gw-1").node];
    let first_left = lost.end.as_millis().div_ceil(HOUR);
    assert_eq!((lost.start, gateway.summarized(0, first_left)), (Wall::default(), 0));
    assert_eq!(gateway.summarized(first_left, end), (end - first_left) * 240);
    assert!(gateway.history.retained_deleted_at().is_some(), "a restart does not hide the loss");
    assert!(Gateway::start(&dir, None).history.unsummarized(ALL_TIMES).is_empty(), "no rule keeps them any more");
}

#[test]
#[ignore = "long"]
fn the_last_day_of_a_gateway_that_is_gone_outlasts_newer_readings() {
    let dir = tempfile::tempdir().unwrap();
    let mut gateway = Gateway::start(&dir, None);
    (0..10).for_each(|at| keep_block(&gateway.history, &block(&store("gw-2"), at + 1, at, &each_minute("gw-2", at))));
    gateway.measure(10..400);
    assert!(gateway.history.first(&store("gw-1")) > Some(1));
    assert_eq!(gateway.summarized(0, 10), 10 * 240);
    assert!(gateway.history.unsummarized(ALL_TIMES).is_empty());
}

#[test]
fn readings_that_were_deleted_before_their_rollup_are_named_until_it_comes() {
    let dir = tempfile::tempdir().unwrap();
    let history = Gateway::start(&dir, None).history;
    let other = store("gw-2");
    let samples = each_minute("gw-2", 5);
    keep_block(&history, &Block { payload: None, ..block(&other, 1, 5, &samples) });
    assert_eq!(history.unsummarized(ALL_TIMES)[&other.node].start, Wall::from_millis(5 * HOUR));
    assert!(history.unsummarized(Wall::from_millis(6 * HOUR)..ALL_TIMES.end).is_empty());
    let rows = samples
        .iter()
        .map(|(source, all)| (source.clone(), sensorctl_series::rows(all, sensorctl_series::Span::Minute)))
        .collect();
    keep_block(&history, &next(&other, 2, hours(Kind::Minute, 5, 6).seal(&rows)));
    assert!(history.unsummarized(ALL_TIMES).is_empty());
}

#[test]
fn copies_of_a_site_use_only_the_room_that_the_hub_leaves() {
    let dir = tempfile::tempdir().unwrap();
    let mut hub = Gateway::start(&dir, None);
    hub.history.set_guests(|node| node.as_str() == "shop-1");
    hub.measure(0..24);
    for at in 0..400 {
        keep_block(&hub.history, &block(&store("shop-1"), at + 1, at, &each_minute("shop-1", at)));
    }
    drop(hub);
    let hub = Gateway::start(&dir, None);
    let has_payload = |node: &str, number| hub.history.block(&store(node), number).unwrap().payload.is_some();
    assert!((1..=hub.number).all(|number| has_payload("gw-1", number)));
    assert!(!has_payload("shop-1", 1) && has_payload("shop-1", 400));
    assert_eq!(hub.history.pruned_guests(), [store("shop-1").node].into());
    assert_eq!(hub.history.usage().earliest, Some(Wall::default()));
}

#[test]
fn a_strike_outlasts_its_reading_in_a_file_that_also_has_newer_ones() {
    let dir = tempfile::tempdir().unwrap();
    let history = Gateway::start(&dir, None).history;
    let other = store("gw-2");
    // After a restore, the end of one chain and the start of the next share a file.
    keep_block(&history, &block(&store("gw-3"), 1, 10_000, &hour("gw-3", 10_000, 1, |_| 1.0)));
    let first = each_minute("gw-2", 0);
    let struck = first.iter().map(|(source, all)| (source.clone(), vec![Sample::struck(all[0].time)])).collect();
    for at in 0..600 {
        let samples = if at == 20 { &struck } else { &each_minute("gw-2", at) };
        keep_block(&history, &block(&other, at + 1, if at == 20 { 0 } else { at }, samples));
    }
    assert!(
        history.block(&other, 30).unwrap().payload.is_none() && history.block(&other, 1).unwrap().payload.is_some()
    );
    assert!(history.block(&other, 21).unwrap().payload.is_some());
}
