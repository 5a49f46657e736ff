//! Recomputes the estimates in ledgers that a gateway of edition 1 wrote.

use crate::data::fusion::document::{summarize_again, verify, verify_global};
use crate::data::ledger::document::{Document, Header};
use crate::data::state::entry::{Entry, Key, KeyRef, KeyedEntry, Scope, Value};
use sensorctl_fusion::params::Edition;
use sensorctl_values::id::{Channel, GroupId, Index, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

/// A global document, and that of each of its two regions: with rules, units as people write them, and faulty sensors.
const DOCUMENTS: &str = include_str!("ledger/documents.jsonl");
const READINGS: [&str; 2] = [include_str!("ledger/readings-eu.jsonl"), include_str!("ledger/readings-us.jsonl")];
/// The ledger of a region with 600 sensors of one quantity.
const LARGE: &str = include_str!("ledger/large.json");

fn header(text: &str) -> Header {
    Document::parse(text).unwrap().header().clone()
}

fn region(header: &Header) -> RegionId {
    match &header.group {
        GroupId::Region(region) => region.clone(),
        GroupId::Top => panic!("a region's document"),
    }
}

fn entries(lines: &str) -> Vec<(Key, Entry)> {
    lines.lines().map(|line| serde_json::from_str::<KeyedEntry>(line).unwrap().into_parts()).collect()
}

fn refs(entries: &[(Key, Entry)]) -> impl Iterator<Item = (KeyRef<'_>, &Entry)> {
    entries.iter().map(|(key, entry)| (key.borrowed(), entry))
}

#[test]
fn the_estimates_of_a_region_are_confirmed_to_the_byte() {
    for (document, readings) in DOCUMENTS.lines().skip(1).zip(READINGS) {
        let (header, readings) = (header(document), entries(readings));
        let fused = header.fused.as_deref().unwrap();
        assert_eq!((fused.params.edition, fused.estimates.len()), (Edition::FIRST, 8));
        let at = header.taken_at.time.wall();
        assert_eq!(verify(fused, refs(&readings), &region(&header), at), Ok(()));
        assert!(verify(fused, refs(&readings[1..]), &region(&header), at).is_err());
    }
}

#[test]
fn the_estimates_across_regions_are_confirmed_to_the_byte() {
    let mut documents = DOCUMENTS.lines().map(header);
    let top = documents.next().unwrap();
    let summaries = documents.zip(READINGS).map(|(header, readings)| {
        let (fused, readings) = (header.fused.as_deref().unwrap(), entries(readings));
        let at = header.taken_at.time.wall();
        summarize_again(fused, refs(&readings), &region(&header), Index(header.index.get()), at).unwrap()
    });
    let summaries: Vec<_> = summaries.collect();
    assert!(top.fused.as_deref().unwrap().estimates.len() > 20);
    assert_eq!(verify_global(top.fused.as_deref().unwrap(), &summaries, top.taken_at.time.wall()), Ok(()));
}

#[test]
fn the_estimate_of_a_sketch_is_confirmed_to_the_byte() {
    let header = header(LARGE);
    let fused = header.fused.as_deref().unwrap();
    let time = fused.estimates[0].newest.unwrap();
    let sensor = |i: u32| {
        let value = 20.0 + f64::from(i * 389 % 1024) / 256.0 + if i.is_multiple_of(5) { 32.0 } else { 0.0 };
        let sigma = (!i.is_multiple_of(3)).then_some(0.5);
        let reading = Reading { unit: Some("%".into()), sigma, ..Reading::new(value, time) };
        let key = Key::new(NodeId::new("gw-1").unwrap(), Channel::new(&format!("m{i}/many")).unwrap());
        (key, Entry { value: Value::of(&reading), stamp: header.taken_at.time, scope: Scope::Global })
    };
    let mut readings: Vec<(Key, Entry)> = (0..600).map(sensor).collect();
    readings.sort_by(|a, b| a.0.cmp(&b.0));
    let at: Wall = header.taken_at.time.wall();
    assert_eq!(verify(fused, refs(&readings), &region(&header), at), Ok(()));
}
