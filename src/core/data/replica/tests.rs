use proptest::prelude::*;

use super::*;
use crate::data::state::entry::Value;
use sensorctl_values::reading::Reading;

const DAY: Duration = Duration::from_secs(24 * 3600);
/// The clock of these tests.
const WALL: Wall = Wall::from_millis(1_700_000_000_000);

fn replica() -> Replica {
    Replica::new(Duration::from_secs(10), DAY, 512)
}

fn name(n: u8) -> NodeId {
    NodeId::new(&format!("gw-{n}")).unwrap()
}

/// An entry that an origin wrote `age_ms` ago. Different `value` arguments give different values.
fn entry(origin: u8, channel: u8, age_ms: u64, value: u8, scope: Scope) -> KeyedEntry {
    let channel = match channel {
        0 => system::node_channel(),
        1 => system::forget_channel(&name(200)),
        n => Channel::new(&format!("{}c", n as char)).unwrap(),
    };
    let at = Wall::from_millis(WALL.as_millis() - age_ms);
    let value = match channel.as_str() {
        system::NODE => Value::of(&info(value)),
        other if other.starts_with('@') => Value::of(&system::Forget { up_to: Hlc::ZERO }),
        _ => Value::of(&Reading::new(f64::from(value), at)),
    };
    KeyedEntry { origin: name(origin), channel, stamp: Hlc::new(at, 0), scope, value, confirm: false, repaired: false }
}

fn info(n: u8) -> system::NodeInfo {
    system::NodeInfo {
        addr: "a:1".into(),
        api: None,
        region: sensorctl_values::id::RegionId::new("main").unwrap(),
        store: sensorctl_values::id::StoreId(u128::from(n)),
        start: Hlc::ZERO,
        version: String::new(),
        checkpoint_ms: None,
        key: None,
        region_label: None,
        signs: false,
        filtered: false,
        level: 0,
        confirms: false,
        filling: false,
        regional: false,
        left: false,
        cross_ms: None,
        metered: None,
    }
}

fn any_entry() -> impl Strategy<Value = KeyedEntry> {
    let channel = prop_oneof![Just(0u8), Just(1), b'0'..=b'9', b'A'..=b'Z', b'a'..=b'z'];
    (0..12u8, channel, 0..40u64, 0..3u8, prop::bool::ANY).prop_map(|(origin, channel, age, value, region)| {
        entry(origin, channel, age, value, if region { Scope::Region } else { Scope::Global })
    })
}

fn of(entries: &[KeyedEntry]) -> Replica {
    let mut replica = replica();
    entries.iter().for_each(|keyed| drop(replica.admit(keyed.clone(), WALL)));
    replica
}

fn held(replica: &Replica) -> Vec<(Key, Entry)> {
    replica.iter().map(|(key, entry)| (key.to_key(), entry.clone())).collect()
}

/// The symbols computed from scratch from the stored entries.
fn encoded(replica: &Replica, share: Share) -> Vec<Symbol> {
    let mut sketch = Sketch::default();
    let newest = replica.iter().filter(|(_, entry)| share.includes(entry.scope)).map(fingerprint_of);
    let below = replica.last_global.iter().map(|(key, (_, entry))| fingerprint_of((key.borrowed(), entry)));
    let items: Vec<u64> = newest.chain(below).collect();
    sketch.grow(if items.is_empty() { 0 } else { replica.symbols }, items.into_iter());
    sketch.symbols()
}

fn fingerprint_of((key, entry): (KeyRef<'_>, &Entry)) -> u64 {
    fingerprint(key.origin, key.channel, entry)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn a_merge_commutes_associates_and_repeats_harmlessly(
        entries in prop::collection::vec(any_entry(), 0..120),
        cut in 0..120usize,
    ) {
        let cut = cut.min(entries.len());
        let (first, second) = entries.split_at(cut);
        let again: Vec<_> = [second, first, second].concat();
        let backwards: Vec<_> = entries.iter().rev().cloned().collect();
        let straight = of(&entries);
        for other in [of(&again), of(&backwards)] {
            prop_assert_eq!(held(&straight), held(&other));
            prop_assert_eq!(straight.summary(), other.summary());
            prop_assert_eq!(straight.summary_of(Share::Global), other.summary_of(Share::Global));
        }
    }

    #[test]
    fn sketches_are_those_of_what_is_held(
        entries in prop::collection::vec(any_entry(), 0..400),
        forgotten in 0..12u8,
        age in 0..40u64,
    ) {
        let mut replica = of(&entries);
        for step in 0..4 {
            match step {
                0 => {}
                1 => drop(replica.forget(&name(forgotten), Hlc::new(Wall::from_millis(WALL.as_millis() - age), 0))),
                2 => drop(replica.drop_future(&name(0), Wall::from_millis(WALL.as_millis() - age / 2))),
                _ => drop(replica.expire(WALL + DAY)),
            }
            for share in [Share::All, Share::Global] {
                let symbols = replica.symbols_of(share, usize::MAX);
                let expected = encoded(&replica, share);
                prop_assert!(symbols.len() >= expected.len());
                prop_assert_eq!(&symbols[..expected.len()], &expected[..]);
                let count = replica.fingerprints(share).count() as u64;
                prop_assert_eq!(replica.summary_of(share).0, count);
                prop_assert_eq!(replica.fingerprints(share).fold(0u64, |sum, f| sum.wrapping_add(f.0)), replica.summary_of(share).1);
            }
            prop_assert_eq!(replica.len(), replica.iter().count());
        }
    }

    #[test]
    fn fingerprints_are_found_whether_put_lately_or_long_ago_or_gone_since(
        entries in prop::collection::vec(any_entry(), 1..400),
        age in 0..40u64,
        every in 1..5usize,
    ) {
        let mut replica = of(&entries);
        let before: Vec<u64> = replica.fingerprints(Share::All).map(|(print, ..)| print).collect();
        replica.drop_future(&name(0), Wall::from_millis(WALL.as_millis() - age / 2));
        let mut wanted: Vec<u64> = before.iter().step_by(every).copied().chain([7]).collect();
        wanted.sort_unstable();
        for share in [Share::All, Share::Global] {
            let held = replica.fingerprints(share).map(|(print, ..)| print);
            let mut expected: Vec<u64> = held.filter(|print| wanted.binary_search(print).is_ok()).collect();
            let found = replica.with_fingerprints(share, &wanted).into_iter();
            let mut found: Vec<u64> = found.map(|(key, entry)| fingerprint(key.origin, key.channel, entry)).collect();
            expected.sort_unstable();
            found.sort_unstable();
            prop_assert_eq!(found, expected);
        }
    }

    #[test]
    fn a_stream_resumed_anywhere_brings_the_rest(
        entries in prop::collection::vec(any_entry(), 1..200),
        stop in 0..200usize,
    ) {
        let replica = of(&entries);
        for share in [Share::All, Share::Global] {
            let all: Vec<Key> = replica.stream(share, &Cursor::start()).map(|(_, key, _)| key.to_key()).collect();
            let mut expected: Vec<Key> = replica.fingerprints(share).map(|(_, key, _)| key.to_key()).collect();
            expected.sort_by_key(|key| (!key.channel.is_system(), key.clone()));
            expected.dedup();
            prop_assert_eq!(&all, &expected);
            if let Some(last) = all.get(stop) {
                let cursor = Cursor::after(last.borrowed());
                let rest: Vec<Key> = replica.stream(share, &cursor).map(|(_, key, _)| key.to_key()).collect();
                prop_assert_eq!(&rest[..], &all[stop + 1..]);
            }
        }
    }
}

#[test]
fn the_fingerprint_is_part_of_the_protocol() {
    let KeyedEntry { origin, channel, stamp, value, .. } = entry(1, b't', 0, 7, Scope::Global);
    let of = |scope| fingerprint(&origin, &channel, &Entry { value: value.clone(), stamp, scope });
    assert_eq!(value.as_str(), r#"{"value":7.0,"time":1700000000000}"#);
    assert_eq!((of(Scope::Global), of(Scope::Region)), (8_071_025_630_883_849_015, 7_342_439_779_973_435_478));
}

#[test]
fn the_last_global_entry_of_a_key_stays_in_the_global_scope() {
    let wide = entry(1, b'a', 30, 1, Scope::Global);
    let narrow = entry(1, b'a', 20, 2, Scope::Region);
    let (home, other) = (of(&[wide.clone(), narrow.clone()]), of(std::slice::from_ref(&wide)));
    assert_eq!(held(&home)[0].1, narrow.clone().into_parts().1, "the newest word is what is read");
    assert_eq!(home.summary_of(Share::Global), other.summary_of(Share::Global));
    // A later node gets both, in either order.
    let later = of(&[narrow.clone(), wide.clone()]);
    assert_eq!(later.summary(), home.summary());
    let key = held(&home)[0].0.clone();
    assert_eq!(
        (home.shared_entries(&key, Share::All).count(), home.shared_entries(&key, Share::Global).count()),
        (2, 1)
    );
    // A newer global entry replaces both.
    let again = entry(1, b'a', 10, 3, Scope::Global);
    assert_eq!(
        of(&[wide.clone(), narrow.clone(), again.clone()]).summary(),
        of(std::slice::from_ref(&again)).summary()
    );
    // When the region-scoped entry is dropped, the global entry that it shadowed is the newest again.
    let mut dropped = of(&[wide.clone(), narrow]);
    dropped.drop_future(&name(0), Wall::from_millis(WALL.as_millis() - 25));
    assert_eq!((held(&dropped), dropped.summary()), (held(&other), other.summary()));
}

#[test]
fn a_forgotten_reading_stays_hidden_however_its_node_repeats_it_and_a_new_one_shows() {
    const HOUR: u64 = 3_600_000;
    let first = entry(1, b'a', 20 * HOUR, 1, Scope::Global);
    let entry_of = |value: u8, measured: u64, stamped: u64| {
        let KeyedEntry { value, .. } = entry(1, b'a', measured * HOUR, value, Scope::Global);
        KeyedEntry { value, ..entry(1, b'a', stamped * HOUR, 0, Scope::Global) }
    };
    let (key, _) = first.clone().into_parts();
    let (up_to, time) = (first.stamp, first.value.reading().map(|reading| reading.time));
    let forget = ForgetChannel { origin: key.origin.clone(), channel: key.channel.clone(), up_to, time };
    let channel = system::forget_key_channel(&key);
    let forget = KeyedEntry { channel, value: Value::of(&forget), ..entry(2, b'x', 19 * HOUR, 0, Scope::Global) };
    // Each later entry, and whether it is visible: a duplicate that arrives by another path, the reading as a
    // cut-off gateway renews it after two fifths of `retain`, the same reading written again within the hour, and a
    // new reading.
    let cases =
        [(first.clone(), false), (entry_of(1, 20, 10), false), (entry_of(1, 20, 19), true), (entry_of(2, 5, 5), true)];
    for (later, shows) in cases {
        for order in [[&first, &forget, &later], [&later, &first, &forget], [&forget, &later, &first]] {
            let replica = of(&order.map(Clone::clone));
            let seen =
                [replica.get(&key).is_some(), replica.of_origin(&key.origin).count() == 1, replica.iter().count() == 2];
            assert_eq!(seen, [shows; 3], "{later:?}");
            let newest = later.clone().into_parts().1;
            assert_eq!(replica.shared_entries(&key, Share::All).collect::<Vec<_>>(), [&newest], "repair sends it");
            assert_eq!(replica.summary().0, 2);
        }
    }
}

#[test]
fn entries_expire_in_batches_and_never_come_back() {
    let mut replica = replica();
    let old = entry(1, b'a', DAY.as_millis() as u64 - 1_000, 0, Scope::Global);
    assert!(matches!(replica.admit(old.clone(), WALL), Outcome::New { .. }));
    let batch = DAY / 256;
    let gone = (0..600).find_map(|s| {
        let wall = WALL + Duration::from_secs(s);
        (!replica.expire(wall).is_empty()).then_some(wall)
    });
    let gone = gone.expect("it expires within a batch");
    assert!(gone.millis_after(WALL) <= (batch + Duration::from_secs(2)).as_millis() as i64, "{gone}");
    assert!(matches!(replica.admit(old, gone), Outcome::Refused { why: EntryRefusal::Expired, .. }));
    assert_eq!(replica.summary(), (0, 0));
}

#[test]
fn keys_share_heap_allocated_names_with_the_map() {
    let mut replica = replica();
    let long = "a".repeat(60);
    let admit = |replica: &mut Replica, value| {
        let mut entry = entry(1, b'a', 10 - u64::from(value), value, Scope::Global);
        (entry.origin, entry.channel) = (NodeId::new(&long).unwrap(), Channel::new(&long).unwrap());
        match replica.admit(entry, WALL) {
            Outcome::New { key, .. } => key,
            other => panic!("{other:?}"),
        }
    };
    let (first, second) = (admit(&mut replica, 1), admit(&mut replica, 2));
    assert!(std::ptr::eq(first.origin.as_str(), second.origin.as_str()));
    assert!(std::ptr::eq(first.channel.as_str(), second.channel.as_str()));
}

#[test]
fn a_newer_versions_channel_is_kept_and_what_is_no_reading_is_refused() {
    let odd = |channel: &str, text: &str| KeyedEntry {
        channel: Channel::new(channel).unwrap(),
        value: serde_json::from_str(text).unwrap(),
        ..entry(1, b'a', 0, 0, Scope::Global)
    };
    let later = replica().admit(odd("@later/x", r#"{"a":1}"#), WALL);
    assert!(matches!(later, Outcome::New { meaning: SystemValue::Unknown, .. }), "{later:?}");
    let long = format!("\"{}\"", "x".repeat(crate::data::state::entry::VALUE_BYTES_MAX - 1));
    for (channel, text) in [
        ("temp", r#"{"time":1}"#),
        ("temp", r#"{"value":1.0,"sigma":-1.0,"time":1}"#),
        ("@later/x", "[1,\n2]"),
        ("@later/x", long.as_str()),
    ] {
        let refused = replica().admit(odd(channel, text), WALL);
        assert!(matches!(refused, Outcome::Refused { why: EntryRefusal::Malformed, .. }), "{text:.40}");
    }
}

#[test]
fn entries_are_counted_by_origin() {
    let replica = of(&[
        entry(1, b'a', 0, 1, Scope::Global),
        entry(1, b'b', 0, 1, Scope::Region),
        entry(1, b'b', 9, 2, Scope::Region),
        entry(1, b'c', 0, 1, Scope::Global),
        entry(2, b'a', 0, 1, Scope::Global),
    ]);
    assert_eq!([1, 2, 3].map(|n| replica.count_of(&name(n))), [3, 1, 0]);
    assert_eq!(replica.len(), 4);
}

#[test]
fn an_entry_of_another_scope_has_another_fingerprint() {
    let print = |channel: u8, scope: Scope| {
        let (key, entry) = entry(1, channel, 0, 7, scope).into_parts();
        fingerprint(&key.origin, &key.channel, &entry)
    };
    for channel in b'a'..=b'z' {
        assert_ne!(print(channel, Scope::Global), print(channel, Scope::Region), "{}", channel as char);
    }
}
