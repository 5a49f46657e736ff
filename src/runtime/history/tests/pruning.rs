//! Rollups count each reading once after pruning, and none that was struck out.

use super::*;
use sensorctl_fusion::params::{FusionParams, Rules, SensorRule};

/// The hour of the readings under test.
const AT: u64 = 30;

/// A small history that stores its rollups as a gateway does.
struct Gateway {
    history: History,
    own: ChainId,
    number: u64,
    /// The next hour to fill.
    hour: u64,
    dir: TempDir,
}

impl Gateway {
    fn new(store: u128) -> Self {
        Self::named("gw-1", store)
    }

    fn named(node: &str, store: u128) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let own = ChainId { store: StoreId(store), ..super::store(node) };
        let (history, _) = History::open(Some(dir.path()), &own, 400_000, Depth::System);
        history.await_rollups();
        Self { history, own, number: 0, hour: 2 * AT, dir }
    }

    fn append(&mut self, mut block: Block) -> Block {
        self.number += 1;
        block.header.number = self.number;
        block.covers.incarnation = Hlc::from_bits(self.own.store.0 as u64);
        keep_block(&self.history, &block);
        block
    }

    fn seal(&mut self, hour: u64, samples: &Series) -> Block {
        let sealed = self.append(block(&self.own, 0, hour, samples));
        while self.history.needs_rollup() {
            self.append(next(&self.own, 0, self.history.sum_up(Wall::default()).unwrap()));
        }
        sealed
    }

    /// Stores the minute rollup of the first two days.
    fn sum_up(&mut self) -> Block {
        self.append(next(&self.own, 0, self.history.sum_up(Wall::from_millis(48 * HOUR)).unwrap()))
    }

    /// Stores the hour rollup of those days.
    fn sum_up_hours(&mut self) -> Block {
        self.append(next(&self.own, 0, self.history.sum_up(Wall::from_millis(100 * 24 * HOUR)).unwrap()))
    }

    /// Seals an hour that closes the current file.
    fn fill(&mut self) {
        self.hour += 1;
        let noise = |n: u64| ((n * n + self.hour) * 7919 % 1009) as f64 / 8.0;
        self.seal(self.hour, &hour("gw-1", self.hour, 50, noise));
    }

    fn fill_until_pruned(&mut self, block: &Block) {
        while self.history.payload(&block.chain(), block.header.number).is_some() {
            self.fill();
        }
    }

    /// The values that the minute and the hour rollups count, with these unsealed samples.
    fn counts(&self, recent: &Series) -> [u64; 2] {
        [Kind::Minute, Kind::Hour]
            .map(|kind| samples_in(&self.history.rows(hours(kind, AT, AT + 1), &question(recent))))
    }
}

fn readings() -> Series {
    hour("gw-1", AT, 1, |n| n as f64)
}

/// Strikes out the first `count` readings.
fn strikes(count: usize) -> Series {
    let strike = |samples: Vec<Sample>| samples[..count].iter().map(|sample| Sample::struck(sample.time)).collect();
    readings().into_iter().map(|(source, samples)| (source, strike(samples))).collect()
}

#[test]
#[ignore = "long"]
fn readings_that_come_again_after_pruning_count_once() {
    let mut gateway = Gateway::new(1);
    let first = gateway.seal(AT, &readings());
    gateway.fill_until_pruned(&first);
    assert_eq!(gateway.counts(&readings()), [360; 2]);
    keep_block(&gateway.history, &block(&store("gw-2"), 1, AT, &readings()));
    assert_eq!(gateway.counts(&Series::new()), [360; 2], "another gateway has adopted them");
    gateway.seal(AT, &readings());
    gateway.sum_up();
    assert_eq!(gateway.counts(&Series::new()), [360; 2]);
}

#[test]
#[ignore = "long"]
fn pruning_shortens_no_chain_and_is_no_loss() {
    let mut gateway = Gateway::new(1);
    let other = block(&store("gw-2"), 1, AT, &hour("gw-2", AT, 1, |n| n as f64));
    keep_block(&gateway.history, &other);
    gateway.fill_until_pruned(&other);

    let (history, found) = History::open(Some(gateway.dir.path()), &gateway.own, 400_000, Depth::System);

    assert_eq!([&gateway.own, &other.chain()].map(|chain| found.heads[chain].number), [gateway.number, 1]);
    assert!(history.damage().is_empty() && history.gap().is_none());
}

#[test]
fn an_hour_whose_end_was_adopted_counts_all_readings_and_later_strikes() {
    let part = |range: std::ops::Range<usize>| -> Series {
        readings().into_iter().map(|(source, samples)| (source, samples[range.clone()].to_vec())).collect()
    };
    let mut origin = Gateway::new(1);
    let mut replica = Gateway::named("gw-2", 2);
    for block in [origin.seal(AT, &part(0..100)), origin.sum_up(), origin.sum_up_hours()] {
        keep_block(&replica.history, &block);
    }
    replica.seal(AT, &part(100..360));
    replica.sum_up();
    replica.sum_up_hours();
    assert_eq!(replica.counts(&Series::new()), [360; 2]);
    origin.seal(AT, &part(100..360));
    origin.seal(AT, &strikes(200));
    origin.sum_up();
    origin.sum_up_hours();
    origin.history.all_blocks().skip(3).for_each(|block| keep_block(&replica.history, &block));
    assert_eq!(replica.counts(&Series::new()), [160; 2]);
}

#[test]
#[ignore = "long"]
fn a_strike_outlasts_the_rollups_of_a_former_store() {
    for struck in [100, 360] {
        let mut former = Gateway::new(1);
        let blocks = [former.seal(AT, &readings()), former.sum_up()];
        let mut gateway = Gateway::new(2);
        blocks.iter().for_each(|block| keep_block(&gateway.history, block));
        let strike = gateway.seal(AT, &strikes(struck));
        gateway.fill_until_pruned(&strike);
        assert_eq!(gateway.counts(&Series::new()), [360 - struck as u64; 2]);
    }
}

#[test]
#[ignore = "long"]
fn the_last_blocks_of_a_former_store_get_rollups_before_they_are_pruned() {
    let mut former = Gateway::new(1);
    let blocks = [former.seal(AT, &readings()), former.sum_up(), former.seal(AT, &strikes(100))];
    for (held, count) in [(&blocks[..1], 360), (&blocks[..], 260)] {
        let mut gateway = Gateway::new(2);
        held.iter().for_each(|block| keep_block(&gateway.history, block));
        gateway.fill_until_pruned(held.last().unwrap());
        assert_eq!(gateway.counts(&Series::new()), [count; 2]);
    }
}

#[test]
#[ignore = "long"]
fn a_strike_that_is_pruned_before_its_readings_still_counts() {
    let mut gateway = Gateway::new(1);
    let original = gateway.seal(AT, &readings());
    // Files are pruned in the order of their newest time, so the first one goes last.
    gateway.hour += 1000;
    gateway.fill();
    gateway.hour -= 1000;
    let strike = gateway.seal(AT, &strikes(100));
    gateway.fill_until_pruned(&strike);
    assert!(gateway.history.payload(&gateway.own, original.header.number).is_some());
    let mut late = hour("gw-1", AT, 2, |_| 1.0);
    let (source, samples) = readings().pop_first().unwrap();
    late.remove(&source);
    assert_eq!(gateway.counts(&late), [260 + 360; 2]);
    let rows = gateway.history.rows(hours(Kind::Minute, AT, AT + 1), &question(&Series::new()));
    assert!(!gateway.history.summarizes(&source, &rows[&source], &samples));
    assert!(gateway.history.summarizes(&source, &rows[&source], &samples[100..]));
}

#[test]
fn retained_readings_count_although_a_stored_row_has_only_part_of_their_minute() {
    let history = Gateway::new(1).history;
    let (source, samples) = readings().pop_first().unwrap();
    let rows = sensorctl_series::rows(&samples[..3], sensorctl_series::Span::Minute);
    assert!(!history.summarizes(&source, &rows, &samples[..6]));
    let keep = Some("100y".to_owned().try_into().unwrap());
    let sensors = vec![SensorRule { sensors: "**".into(), keep, ..SensorRule::default() }];
    let rules = Rules::new(FusionParams { sensors, ..FusionParams::default() }).unwrap();
    history.follow(LiveRules::new(rules.into()), RegionId::new("main").unwrap());
    assert!(history.summarizes(&source, &rows, &samples[..6]));
    assert!(!history.summarizes(&source, &rows, &samples[..2]));
}

#[test]
fn readings_of_a_damaged_rollup_do_not_count_as_struck_out() {
    let mut gateway = Gateway::new(1);
    gateway.seal(AT, &readings());
    // Files are pruned in the order of their newest time, so the first one goes last.
    gateway.hour += 1000;
    gateway.fill();
    gateway.hour -= 1000;
    let other = gateway.seal(AT, &hour("gw-2", AT, 1, |_| 1.0));
    gateway.fill_until_pruned(&other);
    let Due { from, to, .. } = hours(Kind::Minute, AT, AT + 1);
    let entries: Vec<_> = gateway.history.index().overlapping(from, to, None).map(|(_, entry)| entry).collect();
    for (number, extent) in entries.iter().filter(|it| it.kind == Kind::Minute).filter_map(|it| it.payload) {
        let path = file(&gateway.dir, &payloads(number));
        let mut bytes = fs::read(&path).unwrap();
        bytes[extent.at as usize] ^= 1;
        fs::write(path, bytes).unwrap();
    }
    assert_eq!(gateway.counts(&hour("gw-3", AT, 1, |_| 1.0)), [360 + 360; 2]);
    assert!(!gateway.history.damage().is_empty());
}
