//! The history on disk survives restarts and damage to its files.

mod batches;
mod full;
mod pruning;
mod search;
mod unwritten;

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;

use super::*;
use crate::storage::Depth;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::interface::keeping::{MemoryHistory, RecoveredHistory, Segment, TailPosition};
use sensorctl_series::{Due, Header, Kind, Sample, Sealed, Series, Table};
use sensorctl_values::id::{Channel, Hash, NodeId, StoreId};

const HOUR: u64 = 3_600_000;
const LARGE: u64 = 1 << 30;
const PAGE: usize = folder::PAGE_BYTES;

fn store(node: &str) -> ChainId {
    ChainId { node: NodeId::new(node).unwrap(), store: StoreId(1) }
}

fn open(dir: &TempDir, size_max: u64) -> (History, RecoveredHistory) {
    History::open(Some(dir.path()), &store("gw-1"), size_max, Depth::System)
}

/// One hour of samples: a value every ten seconds for each channel of a gateway.
fn hour(node: &str, hour: u64, channels: usize, value: impl Fn(u64) -> f64) -> Series {
    let sample = |n: u64| Sample {
        time: Wall::from_millis(hour * HOUR + n * 10_000),
        value: Some(value(n)),
        sigma: None,
        unit: Some("°C".into()),
        quality: sensorctl_values::reading::Quality::Good,
        note: None,
        declared: sensorctl_series::Declared::default(),
    };
    let source = |n: usize| (NodeId::new(node).unwrap(), Channel::new(&format!("room-{n}/temp")).unwrap());
    (0..channels).map(|n| (source(n), (0..360).map(sample).collect())).collect()
}

fn block(chain: &ChainId, number: u64, hour: u64, samples: &Series) -> Block {
    let payload = sensorctl_series::pack(samples);
    let header = Header {
        node: chain.node.clone(),
        store: chain.store,
        number,
        parent: Header::no_parent(),
        kind: Kind::Raw,
        from: Wall::from_millis(hour * HOUR),
        to: Wall::from_millis(hour * HOUR + HOUR - 10_000),
        count: samples.values().map(|samples| samples.len() as u64).sum(),
        len: payload.len() as u64,
        payload: Hash::of(&payload),
    };
    Block {
        header,
        covers: TailPosition { incarnation: Hlc::from_bits(1), number: number * 10 },
        payload: Some(payload),
    }
}

fn keep_block(history: &History, block: &Block) {
    history.keep(&[Keep::Block(Arc::new(block.clone()))]).unwrap();
}

fn segment(number: u64) -> Arc<Segment> {
    Arc::new(Segment {
        position: TailPosition { incarnation: Hlc::from_bits(1), number },
        samples: vec![number as u8; 50],
    })
}

fn keep_tail(history: &History, numbers: std::ops::RangeInclusive<u64>) {
    history.keep(&[Keep::Tail(numbers.map(segment).collect())]).unwrap();
}

fn numbers(found: &RecoveredHistory) -> Vec<u64> {
    found.tail.iter().map(|segment| segment.position.number).collect()
}

fn file(dir: &TempDir, name: &str) -> PathBuf {
    dir.path().join("history").join(name)
}

/// Flips one bit, `back` bytes before the trailing zeros.
fn flip(path: &PathBuf, back: usize) {
    let mut bytes = fs::read(path).unwrap();
    let end = bytes.iter().rposition(|byte| *byte != 0).unwrap();
    bytes[end - back] ^= 1;
    fs::write(path, bytes).unwrap();
}

#[test]
fn tail_and_blocks_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let (own, other) = (store("gw-1"), store("gw-2"));
    let (history, found) = open(&dir, LARGE);
    assert!(found.heads.is_empty() && found.tail.is_empty() && !file(&dir, "").exists());
    keep_tail(&history, 1..=7);
    keep_tail(&history, 8..=12);
    let blocks = [block(&own, 1, 5, &hour("gw-1", 5, 2, |n| n as f64)), block(&other, 1, 5, &Series::new())];
    blocks.iter().for_each(|block| keep_block(&history, block));
    keep_tail(&history, 13..=14);
    drop(history);
    let (history, found) = open(&dir, LARGE);
    assert_eq!(numbers(&found), [11, 12, 13, 14]);
    assert_eq!(found.tail[0], segment(11));
    assert_eq!(found.heads, blocks.iter().map(|block| (block.chain(), block.head())).collect());
    assert_eq!(history.block(&own, 1).as_ref(), Some(&blocks[0]));
    assert_eq!(history.block(&own, 2), None);
    // The next record also carries the remaining segments.
    keep_tail(&history, 15..=15);
    assert_eq!(numbers(&open(&dir, LARGE).1), [11, 12, 13, 14, 15]);
}

#[test]
fn a_record_of_the_tail_that_is_torn_or_damaged_costs_only_itself() {
    let dir = tempfile::tempdir().unwrap();
    let (history, _) = open(&dir, LARGE);
    for number in 1..=3 {
        keep_tail(&history, number..=number);
    }
    let path = file(&dir, "tail-1");
    let whole = fs::read(&path).unwrap();
    let end = whole.iter().rposition(|byte| *byte != 0).unwrap();
    fs::write(&path, &whole[..end - 10]).unwrap();
    assert_eq!(numbers(&open(&dir, LARGE).1), [1, 2]);
    let mut damaged = whole;
    damaged[PAGE + 30] ^= 1;
    fs::write(&path, damaged).unwrap();
    let (history, found) = open(&dir, LARGE);
    assert_eq!(numbers(&found), [1, 3]);
    // If the power fails while the next record is written, the other file still has all earlier segments.
    keep_tail(&history, 4..=4);
    flip(&file(&dir, "tail-0"), 0);
    assert_eq!(numbers(&open(&dir, LARGE).1), [1, 3]);
}

#[test]
fn damaged_bytes_of_a_block_are_never_handed_out() {
    let dir = tempfile::tempdir().unwrap();
    let own = store("gw-1");
    let (history, _) = open(&dir, LARGE);
    for number in 1..=3 {
        keep_block(&history, &block(&own, number, number, &hour("gw-1", number, 1, |n| n as f64)));
    }
    assert!(history.block(&own, 3).unwrap().payload.is_some(), "it is whole at first");
    flip(&file(&dir, "payloads-000001"), 20);
    assert!(history.block(&own, 3).unwrap().payload.is_none());
    assert_eq!(history.take_damaged().len(), 1);
    assert!(history.block(&own, 2).unwrap().payload.is_some());
    let all = history.read(Wall::default(), Wall::from_millis(u64::MAX), &|_, _| true);
    assert_eq!(all.values().map(Vec::len).sum::<usize>(), 2 * 360);

    // A truncated last header was never acknowledged. A damaged one before valid headers is set aside.
    flip(&file(&dir, "headers"), 3);
    let (history, found) = open(&dir, LARGE);
    assert_eq!(found.heads[&own].number, 2);
    assert!(!file(&dir, "headers.damaged-1").exists());
    keep_block(&history, &block(&own, 3, 3, &Series::new()));
    let mut headers = fs::read(file(&dir, "headers")).unwrap();
    headers[40] ^= 1;
    fs::write(file(&dir, "headers"), headers).unwrap();
    let (history, found) = open(&dir, LARGE);
    assert_eq!((found.heads[&own].number, history.block(&own, 1)), (3, None));
    assert!(history.block(&own, 2).unwrap().payload.is_some() && file(&dir, "headers.damaged-1").exists());
}

#[test]
fn an_unreadable_history_does_not_prevent_startup() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("history"), "no folder").unwrap();
    let (history, _) = open(&dir, LARGE);
    keep_tail(&history, 1..=1);
    assert!(dir.path().join("history.damaged-1").exists());
}

#[test]
#[ignore = "long"]
fn a_full_history_loses_its_oldest_payloads_and_keeps_all_headers() {
    let dir = tempfile::tempdir().unwrap();
    let own = store("gw-1");
    let size_max = 400_000;
    let (history, _) = open(&dir, size_max);
    // Noise compresses badly, so it fills the history.
    let noise = |hour: u64| move |n: u64| ((n + hour) * 7919 % 1009) as f64 / 8.0;
    for number in 1..=200 {
        keep_block(&history, &block(&own, number, number, &hour("gw-1", number, 10, noise(number))));
        assert!(history.usage().bytes <= size_max);
    }
    for history in [history, open(&dir, size_max).0] {
        let usage = history.usage();
        assert!(usage.bytes > size_max / 2, "{usage:?}");
        let has_payload = |number: u64| history.block(&own, number).unwrap().payload.is_some();
        let first = (1..=200).find(|number| has_payload(*number)).unwrap();
        assert!(first > 1 && (first..=200).all(has_payload));
        assert_eq!(usage.earliest, Some(Wall::from_millis(first * HOUR)));
    }
    assert_eq!(open(&dir, size_max).1.heads[&own].number, 200);
}

#[test]
fn of_several_values_at_one_time_the_owners_newest_counts() {
    let (history, _) = History::open(None, &store("gw-1"), LARGE, Depth::Disk);
    let (owner, replica) = (store("gw-2"), store("gw-1"));
    let blocks = [(&replica, 9, 1.0), (&owner, 2, 2.0), (&owner, 1, 3.0)];
    for (chain, number, value) in blocks {
        keep_block(&history, &block(chain, number, 7, &hour("gw-2", 7, 2, |_| value)));
    }
    keep_block(&history, &block(&replica, 10, 8, &hour("gw-2", 8, 2, |_| 4.0)));
    let (from, to) = (Wall::from_millis(8 * HOUR - 20_000), Wall::from_millis(8 * HOUR + 20_000));
    let found = history.read(from, to, &|_, channel| channel.as_str() == "room-1/temp");
    let values = found.into_values().map(|samples| samples.iter().filter_map(|s| s.value).collect::<Vec<_>>());
    assert_eq!(values.collect::<Vec<_>>(), [[2.0, 2.0, 4.0, 4.0]]);
    assert!(history.is_in_memory());
}

/// The next block of a chain.
fn next(chain: &ChainId, number: u64, sealed: Sealed) -> Block {
    let Sealed { kind, payload, from, to, count } = sealed;
    let (len, hash) = (payload.len() as u64, Hash::of(&payload));
    let (node, store) = (chain.node.clone(), chain.store);
    let header = Header { node, store, number, parent: Header::no_parent(), kind, from, to, count, len, payload: hash };
    Block { header, covers: TailPosition::default(), payload: Some(payload) }
}

fn question(recent: &Series) -> SummaryQuery<'_> {
    SummaryQuery { wanted: &|_, _| true, recent, channels: 0 }
}

fn hours(kind: Kind, from: u64, to: u64) -> Due {
    Due { kind, from: Wall::from_millis(from * HOUR), to: Wall::from_millis(to * HOUR) }
}

fn samples_in(table: &Table) -> u64 {
    table.values().flatten().map(|row| row.values.as_ref().map_or(0, |values| values.count)).sum()
}

#[test]
fn rollups_include_late_samples() {
    let own = store("gw-1");
    let (history, _) = History::open(None, &own, LARGE, Depth::Disk);
    let (mut past, mut number) = (MemoryHistory::default(), 0);
    let mut keep = |sealed: Option<Sealed>, raw: Option<Block>| {
        number += 1;
        let block = raw.unwrap_or_else(|| next(&own, number, sealed.unwrap()));
        let items = vec![Keep::Block(Arc::new(Block { header: Header { number, ..block.header }, ..block }))];
        history.keep(&items).unwrap();
        past.keep(&own, items);
        past.clone()
    };
    let now = Wall::from_millis(31 * 24 * HOUR);
    let mut made = Vec::new();

    // The third block is late, and has different values for half of its timestamps.
    for (hour_of, value) in [(30, 1.0), (31, 2.0), (30, 5.0), (60, 3.0)] {
        let samples = hour("gw-1", hour_of, 2, |n| value + (n % 2) as f64 / 8.0);
        let mut past = keep(None, Some(block(&own, 0, hour_of, &samples)));
        while let Some(sums) = history.sum_up(now) {
            assert_eq!(past.sum_up(&own, now).as_ref(), Some(&sums));
            made.push(sums.kind);
            past = keep(Some(sums), None);
        }
        assert_eq!(past.sum_up(&own, now), None);
    }

    assert_eq!(made, [Kind::Minute, Kind::Hour].repeat(4));
    let none = Series::new();
    let all = history.rows(hours(Kind::Hour, 0, 100), &question(&none));
    let values = all.values().next().unwrap().iter().map(|row| row.values.as_ref().unwrap().min);
    assert_eq!(values.collect::<Vec<_>>(), [5.0, 2.0, 3.0]);

    // Unsealed samples are included immediately.
    let fresh = hour("gw-1", 31, 2, |_| 9.0);
    let all = history.rows(hours(Kind::Hour, 31, 32), &question(&fresh));
    assert!(all.values().flatten().all(|row| row.values.as_ref().unwrap().count == 360));
}

#[test]
#[ignore = "long"]
fn rollups_outlast_their_samples() {
    let (dir, own) = (tempfile::tempdir().unwrap(), store("gw-1"));
    let size_max = 400_000;
    let (history, _) = open(&dir, size_max);
    let noise = |hour: u64| move |n: u64| ((n + hour) * 7919 % 1009) as f64 / 8.0;
    let (mut number, days) = (0, 20);

    for at in 0..days * 24 {
        number += 1;
        keep_block(&history, &block(&own, number, at, &hour("gw-1", at, 2, noise(at))));
        while let Some(sums) = history.sum_up(Wall::from_millis(at * HOUR)) {
            number += 1;
            keep_block(&history, &next(&own, number, sums));
        }
    }

    let none = Series::new();
    for history in [history, open(&dir, size_max).0] {
        let Usage { earliest, summed_up, .. } = history.usage();
        let bytes = history.index().bytes_within(size_max);
        let first = earliest.unwrap().as_millis() / HOUR;
        assert!(bytes <= size_max && first > 48 && summed_up[0].unwrap().as_millis() < first * HOUR);
        let from = summed_up[0].unwrap().as_millis() / HOUR;
        let rows = history.rows(hours(Kind::Minute, from, days * 24), &question(&none));
        assert_eq!(samples_in(&rows), (days * 24 - from) * 720);

        // Late readings are added to what is left, unless their times are summarized already.
        let mut late = hour("gw-1", from, 1, |_| 7.0);
        assert_eq!(samples_in(&history.rows(hours(Kind::Hour, from, from + 1), &question(&late))), 720);
        for samples in late.values_mut() {
            samples.retain(|sample| sample.time.as_millis() % 60_000 == 50_000);
            for sample in samples {
                sample.time = Wall::from_millis(sample.time.as_millis() + 5_000);
            }
        }
        assert_eq!(samples_in(&history.rows(hours(Kind::Hour, from, from + 1), &question(&late))), 720 + 60);
        let pruned = history.pruned(hours(Kind::Raw, from, first)).into_iter();
        assert_eq!(pruned.map(|time| time.to.millis_after(time.from)).sum::<i64>() as u64, (first - from) * HOUR);
    }
}

fn other() -> ChainId {
    ChainId { node: "gw-9".parse().unwrap(), store: sensorctl_values::id::StoreId(9) }
}

#[test]
fn copies_are_found_again_until_they_are_released() {
    let dir = tempfile::tempdir().unwrap();
    let me = ChainId { node: "gw-1".parse().unwrap(), ..other() };
    let open = || History::open(Some(dir.path()), &me, SIZE_MAX, crate::storage::Depth::System);
    let (history, _) = open();
    for numbers in [1..=3, 4..=5] {
        history.keep(&[Keep::Copy { chain: other(), segments: numbers.map(segment).collect() }]).unwrap();
    }
    assert_eq!(open().1.copies[&other()], (1..=5).map(segment).collect::<Vec<_>>());
    history
        .keep(&[Keep::Release { chain: other(), positions: (1..=4).map(|it| segment(it).position).collect() }])
        .unwrap();
    let (_, found) = open();
    assert_eq!((&found.copies[&other()], found.tail), (&vec![segment(5)], vec![]));
}

#[test]
fn every_kind_of_damage_is_found_and_ends_when_the_block_is_written_again() {
    use sensorctl_series::Header;
    use sensorctl_values::id::Hash;
    let mut parent = Header::no_parent();
    let block = |number: u64| {
        let (ChainId { node, store }, payload, at) = (other(), vec![number as u8; 100], Wall::from_millis(number));
        let (kind, hash) = (Kind::Raw, Hash::of(&payload));
        let header = Header { node, store, number, parent, kind, from: at, to: at, count: 1, len: 100, payload: hash };
        parent = header.id();
        Arc::new(Block { header, covers: Default::default(), payload: Some(payload) })
    };
    let blocks: Vec<_> = (1..=4).map(block).collect();

    type Corruption = fn(&mut Vec<u8>);
    let corruptions: [(&str, Corruption, &[u64]); 4] = [
        ("payloads-000001", |bytes| bytes[150] ^= 1, &[2]),
        ("payloads-000001", |bytes| bytes.truncate(250), &[3, 4]),
        ("payloads-000001", Vec::clear, &[1, 2, 3, 4]),
        ("headers", |bytes| [30, bytes.len() * 3 / 8].into_iter().for_each(|at| bytes[at] ^= 1), &[2, 1]),
    ];

    for (file, corrupt, lost) in corruptions {
        let dir = tempfile::tempdir().unwrap();
        let open = || History::open(Some(dir.path()), &other(), SIZE_MAX, crate::storage::Depth::System).0;
        open().keep(&blocks.iter().cloned().map(Keep::Block).collect::<Vec<_>>()).unwrap();
        let path = dir.path().join("history").join(file);
        let mut bytes = std::fs::read(&path).unwrap();
        corrupt(&mut bytes);
        if bytes.is_empty() { std::fs::remove_file(path) } else { std::fs::write(path, bytes) }.unwrap();

        let (history, mut repaired) = (open(), Vec::new());
        assert!(
            std::iter::successors(history.check_next(None), |block| history.check_next(Some(block.key))).count() > 1
        );
        while let Some(Damage { number, id, .. }) = history.damage().into_iter().next() {
            let block = &blocks[number as usize - 1];
            assert_eq!(id, block.header.id());
            history.keep(&[Keep::Block(Arc::clone(block))]).unwrap();
            repaired.push(number);
        }
        assert_eq!(repaired, lost);

        let history = open();
        assert!(blocks.iter().all(|block| history.block(&other(), block.header.number).as_ref() == Some(&**block)));
        assert_eq!(history.damage(), []);
    }
}

#[test]
#[ignore = "long"]
fn a_busy_sensor_does_not_push_out_retained_readings() {
    use sensorctl_fusion::params::{FusionParams, Rules, SensorRule};
    let dir = tempfile::tempdir().unwrap();
    let own = store("gw-1");
    let size_max = 300_000;
    let keep = Some("100y".to_owned().try_into().unwrap());
    let sensors = vec![SensorRule { sensors: "fridge:**".into(), keep, ..SensorRule::default() }];
    let rules = LiveRules::new(Rules::new(FusionParams { sensors, ..FusionParams::default() }).unwrap().into());
    // The rule is added after the first readings, and the gateway restarts.
    for (hours, rules) in [(0..10, LiveRules::default()), (10..70, rules.clone()), (70..140, rules)] {
        let (history, _) = open(&dir, size_max);
        history.follow(rules, RegionId::new("main").unwrap());
        for at in hours {
            let noise = |n: u64| ((n * n + at) * 7919 % 1009) as f64 / 8.0;
            keep_block(&history, &block(&own, 2 * at + 1, at, &hour("gw-1", at, 10, noise)));
            keep_block(&history, &block(&own, 2 * at + 2, at, &hour("fridge", at, 1, noise)));
        }
        assert!(history.index().bytes_within(size_max) <= size_max);
        assert!(history.damage().is_empty());
        assert_eq!(history.retention_bytes() > Some(size_max), history.block(&own, 21).is_some());
    }
    let (history, _) = open(&dir, size_max);
    let fridge = history.read(Wall::default(), Wall::from_millis(u64::MAX), &|node, _| node.as_str() == "fridge");
    assert_eq!(fridge.values().flatten().count(), 140 * 360);
    assert!(history.usage().earliest > Some(Wall::from_millis(100 * HOUR)), "only from then on is nothing missing");
}

#[test]
#[ignore = "long"]
fn a_backlog_is_deleted_only_after_its_rollups_are_stored() {
    let dir = tempfile::tempdir().unwrap();
    let own = store("gw-1");
    let size_max = 200_000;
    let (history, _) = open(&dir, size_max);
    history.await_rollups();
    let mut number = 0;
    for at in 0..100 {
        number += 1;
        let noise = |n: u64| ((n * n + at) * 7919 % 1009) as f64 / 8.0;
        keep_block(&history, &block(&own, number, at, &hour("gw-1", at, 10, noise)));
        while history.needs_rollup() {
            number += 1;
            // At this time no day is over, so no rollup is due by the schedule.
            keep_block(&history, &next(&own, number, history.sum_up(Wall::default()).unwrap()));
        }
        assert!(history.usage().bytes <= size_max);
    }
    assert!(history.lacks_minutes(Wall::default(), Wall::from_millis(HOUR)));
    assert_eq!(samples_in(&history.rows(hours(Kind::Hour, 0, 100), &question(&Series::new()))), 100 * 3600);
}

#[test]
fn damage_within_the_tail_is_a_gap_and_a_torn_end_is_not() {
    let dir = tempfile::tempdir().unwrap();
    let (history, _) = open(&dir, LARGE);
    (1..=4).for_each(|number| keep_tail(&history, number..=number));
    let path = file(&dir, "tail-1");
    flip(&path, 0);
    assert_eq!(open(&dir, LARGE).0.gap(), None);
    let mut bytes = fs::read(&path).unwrap();
    bytes[PAGE] ^= 1;
    fs::write(&path, bytes).unwrap();
    keep_block(&open(&dir, LARGE).0, &block(&store("gw-1"), 1, 1, &Series::new()));
    let (history, _) = open(&dir, LARGE);
    assert!(history.gap().is_some(), "neither a seal nor a restart ends it");
    keep_tail(&history, 2..=2);
    assert_eq!((history.gap(), open(&dir, LARGE).0.gap()), (None, None));
}

#[test]
fn a_chain_that_is_cut_short_is_a_gap_until_the_same_blocks_are_back() {
    for (hour_of_second, is_repaired) in [(2, true), (3, false)] {
        let dir = tempfile::tempdir().unwrap();
        let append = |number, at| keep_block(&open(&dir, LARGE).0, &block(&store("gw-1"), number, at, &Series::new()));
        append(1, 1);
        append(2, 2);
        fs::remove_dir_all(file(&dir, "")).unwrap();
        append(1, 1);
        assert!(open(&dir, LARGE).0.gap().is_some());
        append(2, hour_of_second);
        assert_eq!(open(&dir, LARGE).0.gap().is_none(), is_repaired);
    }
}
