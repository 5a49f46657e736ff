//! The cost of a checkpoint of 100,000 readings: its body, its estimates, and the diff against the previous one.
//!
//! `cargo bench --bench checkpoint`. The node's task only copies its entries; the rest runs in the background.

use std::hint::black_box;
use std::time::Duration;

use criterion::{Criterion, criterion_group, criterion_main};
use sensorctl_core::data::fusion::document::{Chosen, fuse_region, summarize};
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::difference;
use sensorctl_core::data::replica::Replica;
use sensorctl_core::data::state::entry::{Entry, Key, KeyRef, KeyedEntry, Scope, Value};
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::{Channel, Index, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

const READINGS: u64 = 100_000;
/// Number of readings that have changed since the last checkpoint.
const CHANGED: u64 = 1_000;
const WALL: Wall = Wall::from_millis(1_700_000_000_000);

/// Readings of a thousand gateways with a hundred sensors each, in key order. The first `changed` readings are one
/// second newer than the rest.
fn readings(changed: u64) -> Vec<(Key, Entry)> {
    let one = |n: u64| {
        let later = if n < changed { 1_000 } else { 0 };
        let wall = Wall::from_millis(WALL.as_millis() + later);
        let key = Key::new(name("gw", n / 100), Channel::new(&format!("sensor-{:02}", n % 100)).expect("a channel"));
        let value = Value::of(&Reading::new(20.0 + (n % 977) as f64 / 100.0, wall));
        (key, Entry { value, stamp: Hlc::new(wall, 0), scope: Scope::Global })
    };
    (0..READINGS).map(one).collect()
}

fn name(prefix: &str, n: u64) -> NodeId {
    NodeId::new(&format!("{prefix}-{n:04}")).expect("a node id")
}

fn refs(readings: &[(Key, Entry)]) -> impl Iterator<Item = (KeyRef<'_>, &Entry)> {
    readings.iter().map(|(key, entry)| (key.borrowed(), entry))
}

fn checkpoint(c: &mut Criterion) {
    let (before, after) = (readings(0), readings(CHANGED));
    let (region, rules) = (RegionId::new("main").expect("a region"), Rules::default());
    let (old, _) = Body::of(refs(&before));
    let (new, _) = Body::of(refs(&after));
    let (old_text, new_text) = (old.text().expect("it unpacks"), new.text().expect("it unpacks"));
    let differs = difference::between(&old_text, &new_text);
    println!(
        "a body of {READINGS} readings: {} bytes of text, {} packed; {} differ from the last: {} bytes",
        new_text.len(),
        new.packed().len(),
        CHANGED,
        differs.len()
    );
    let mut replica = Replica::new(Duration::from_secs(10), Duration::from_secs(24 * 3600), 8192);
    for (key, entry) in &after {
        drop(replica.admit(KeyedEntry::new(key, entry), WALL));
    }
    let mut group = c.benchmark_group("100,000 readings");
    group.sample_size(10);
    let copy = || -> Vec<(Key, Entry)> { replica.iter().map(|(key, entry)| (key.to_key(), entry.clone())).collect() };
    group.bench_function("copied out of the replica", |b| b.iter_with_large_drop(copy));
    group.bench_function("body: written, hashed, packed", |b| b.iter(|| Body::of(black_box(refs(&after)))));
    group.bench_function("estimates", |b| {
        b.iter(|| {
            let chosen = Chosen::of(refs(&after), &region, &rules);
            (fuse_region(&chosen, WALL), summarize(&chosen, Index(1), WALL))
        });
    });
    group.bench_function("body: unpacked", |b| b.iter(|| black_box(&new).text()));
    group.bench_function("body: what differs", |b| b.iter(|| difference::between(black_box(&old_text), &new_text)));
    group.bench_function("body: made from what differs", |b| {
        b.iter(|| difference::apply(black_box(&old_text), &differs, new_text.len()).expect("it fits"));
    });
    group.bench_function("body: taken from a peer, text", |b| b.iter(|| Body::of_text(black_box(&new_text))));
    group.finish();
}

criterion_group!(benches, checkpoint);
criterion_main!(benches);
