//! The replicated state: merge, fingerprint, upkeep of the symbols, and memory for each entry.
//!
//! `cargo bench --bench state`. Memory figures are the bytes requested from the allocator.

use std::hint::black_box;
use std::time::Duration;

use criterion::{BatchSize, Criterion, criterion_group};
use peak_alloc::PeakAlloc;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::replica::{Replica, fingerprint};
use sensorctl_core::data::state::entry::{Entry, KeyedEntry, Scope, Value};
use sensorctl_core::data::state::sketch::Sketch;
use sensorctl_core::interface::message::gossip::SensorUpdate;
use sensorctl_core::interface::message::{GossipMessage, Message};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

#[global_allocator]
static ALLOCATED: PeakAlloc = PeakAlloc;

const WALL: Wall = Wall::from_millis(1_700_000_000_000);

/// The given `version` of entry `n`, with entries spread over `origins` nodes.
fn entry(n: u64, origins: u64, version: u64) -> KeyedEntry {
    let time = Wall::from_millis(WALL.as_millis() + version);
    KeyedEntry {
        origin: NodeId::new(&format!("gw-{}", n % origins)).unwrap(),
        channel: Channel::new(&format!("lobby/sensor-{}", n / origins)).unwrap(),
        stamp: Hlc::new(time, (n % 1000) as u16),
        scope: Scope::Global,
        value: Value::of(&Reading::new(n as f64 / 8.0, time)),
        confirm: false,
        repaired: false,
    }
}

fn replica() -> Replica {
    Replica::new(Duration::from_secs(10), Duration::from_secs(24 * 3600), 8192)
}

fn filled(entries: u64, origins: u64) -> Replica {
    let mut replica = replica();
    (0..entries).for_each(|n| drop(replica.admit(entry(n, origins, 0), WALL)));
    replica
}

/// Bytes of an entry that are its names and value.
fn content(keyed: &KeyedEntry) -> usize {
    keyed.origin.as_str().len() + keyed.channel.as_str().len() + keyed.value.as_str().len()
}

fn memory() {
    println!("memory of a replica, by the allocator's count of bytes asked for\n");
    println!(
        "{:>9} {:>8} {:>12} {:>22} {:>22}",
        "entries", "origins", "order", "bytes an entry", "beyond names, value"
    );
    for (entries, origins) in [(100_000, 1), (100_000, 100), (100_000, 1_000), (9_000, 3_000), (1_000, 10)] {
        for shuffled in [false, true] {
            let mut numbers: Vec<u64> = (0..entries).collect();
            if shuffled {
                sensorctl_values::rng::Rng::new(1).shuffle(&mut numbers);
            } else {
                numbers.sort_by_key(|n| (n % origins, n / origins));
            }
            let mut names = 0;
            let before = ALLOCATED.current_usage();
            let mut replica = replica();
            for n in &numbers {
                let keyed = entry(*n, origins, 0);
                names += content(&keyed);
                drop(replica.admit(keyed, WALL));
            }
            let used = (ALLOCATED.current_usage() - before) as f64 / entries as f64;
            let beyond = used - names as f64 / entries as f64;
            let order = if shuffled { "random" } else { "in order" };
            println!("{entries:>9} {origins:>8} {order:>12} {used:>22.1} {beyond:>22.1}");
            drop(replica);
        }
    }
    println!();
}

fn merging(c: &mut Criterion) {
    let mut group = c.benchmark_group("merge");
    let mut replica = filled(100_000, 100);
    let mut next = 0u64;
    group.bench_function("a newer value among 100,000", |b| {
        b.iter_batched(
            || {
                next += 1;
                entry(next * 7919 % 100_000, 100, 1 + next / 100_000)
            },
            |keyed| black_box(replica.admit(keyed, WALL)),
            BatchSize::SmallInput,
        );
    });
    group.bench_function("a duplicate among 100,000", |b| {
        b.iter_batched(
            || {
                next += 1;
                entry(next * 7919 % 100_000, 100, 0)
            },
            |keyed| black_box(replica.admit(keyed, WALL)),
            BatchSize::SmallInput,
        );
    });
    let keyed = entry(77, 100, 0);
    let stored = Entry { value: keyed.value.clone(), stamp: keyed.stamp, scope: keyed.scope };
    group.bench_function("fingerprint", |b| b.iter(|| fingerprint(black_box(&keyed.origin), &keyed.channel, &stored)));
    let mut sketch = Sketch::default();
    sketch.grow(8192, (0..100_000u64).map(|n| n.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let mut fingerprint = 1u64;
    group.bench_function("symbols of an update: one out, one in", |b| {
        b.iter(|| {
            sketch.remove(black_box(fingerprint));
            fingerprint = fingerprint.wrapping_mul(0xd6e8_feb8_6659_fd93) | 1;
            sketch.insert(black_box(fingerprint));
        });
    });
    group.finish();
}

fn codec(c: &mut Criterion) {
    let mut group = c.benchmark_group("SENSOR_UPDATE");
    for n in [1, 100] {
        let update = SensorUpdate { entries: (0..n).map(|i| entry(i, 100, 0)).collect() };
        let message = Message::from(GossipMessage::SensorUpdate(update));
        let mut bytes = Vec::new();
        message.encode(&mut bytes);
        group.bench_function(format!("write {n} ({} bytes)", bytes.len()), |b| {
            let mut into = Vec::with_capacity(bytes.len());
            b.iter(|| {
                into.clear();
                black_box(&message).encode(&mut into);
            });
        });
        group.bench_function(format!("read {n}"), |b| b.iter(|| Message::decode(black_box(&bytes)).unwrap()));
    }
    group.finish();
}

criterion_group!(benches, merging, codec);

fn main() {
    memory();
    benches();
    Criterion::default().configure_from_args().final_summary();
}
