use super::fetch::FETCH_ATTEMPTS;
use super::serve::CHUNK_BYTES;
use super::*;
use crate::cluster::consensus::Documents;
use crate::data::hlc::{Hlc, Stamp};
use crate::data::ledger::body::BODY_BYTES_MAX;
use crate::data::ledger::document::{Counts, Header, RegionCheckpoint};
use crate::data::voters::Voters;
use crate::interface::cx::with_test_cx;
use crate::interface::effect::Effect;
use crate::interface::hard_state::{Position, Record};
use crate::interface::message::content::{CheckpointBody, CheckpointFetch};
use crate::interface::notice::Notice;
use crate::interface::work::{Done, Work};
use sensorctl_values::id::{Index, StoreId, Voter};
use sensorctl_values::rng::Rng;
use sensorctl_values::time::{Mono, Now, Wall};
use std::collections::BTreeMap;

type Regions = BTreeMap<RegionId, RegionCheckpoint>;

fn name(text: &str) -> NodeId {
    NodeId::new(text).unwrap()
}

fn region(text: &str) -> RegionId {
    RegionId::new(text).unwrap()
}

fn archive(bodies_kept: usize) -> Archive {
    Archive::recover(&region("eu"), bodies_kept, Vec::new(), Vec::new(), &[])
}

fn with<T>(act: impl FnOnce(&mut Cx<'_>) -> T) -> (T, Vec<Effect>) {
    let mut fx = Vec::new();
    let now = Now { mono: Mono::from_micros(1), wall: Wall::from_millis(1) };
    let done = with_test_cx(now, &mut fx, act);
    (done, fx)
}

/// Runs the requested work, and any work that this requests in turn.
fn compute(archive: &mut Archive, mut fx: Vec<Effect>, peers: &[NodeId]) -> Vec<Effect> {
    let mut rest = Vec::new();
    while let Some(effect) = fx.pop() {
        match effect {
            Effect::Compute { work } => {
                fx.extend(match work.run() {
                    Done::Body { hash, body } => with(|cx| archive.on_body_made(cx, hash, body, peers)).1,
                    Done::Compared { base, hash, difference } => {
                        archive.on_compared(base, hash, difference);
                        Vec::new()
                    }
                    done => panic!("{done:?}"),
                });
            }
            other => rest.push(other),
        }
    }
    rest
}

/// Checkpoints of this many regions.
pub(super) fn regions(count: usize) -> Regions {
    let example = at(&document(GroupId::Top, 1, 1, None, BTreeMap::new()));
    (0..count).map(|i| (region(&format!("r{i}")), example.clone())).collect()
}

pub(super) fn document(group: GroupId, index: u64, seconds: u64, body: Option<Hash>, regions: Regions) -> Document {
    let voter = Voter { node: name("a"), store: StoreId(1) };
    Document::seal(Header {
        group,
        index: Index(index),
        parent: None,
        anchor: None,
        taken_at: Stamp { time: Hlc::new(Wall::from_millis(seconds * 1000), 0), node: name("a") },
        proposer: name("a"),
        voters: Voters::of_region(region("eu"), [voter]).unwrap(),
        counts: Counts::default(),
        body,
        fused: None,
        regions,
        top: None,
        removed: std::collections::BTreeSet::new(),
        history: Vec::new(),
        alarms: None,
        rules: None,
        genesis: None,
        epochs: Default::default(),
        metered: Default::default(),
    })
}

fn at(document: &Document) -> RegionCheckpoint {
    let header = document.header();
    let (index, taken_at, counts) = (header.index, header.taken_at.time, header.counts);
    RegionCheckpoint { index, hash: document.hash(), taken_at, counts, stale_ms: None, observers: None }
}

fn commit(archive: &mut Archive, of: &str, index: u64, seconds: u64) -> (Document, Vec<Record>) {
    let body = Body::of_text(format!("{of} {index}").as_bytes());
    let group = GroupId::Region(region(of));
    let made = document(group, index, seconds, Some(body.hash()), BTreeMap::new());
    archive.cache_body(body);
    archive.adopt(&made);
    let records = archive.on_committed(&made, None);
    (made, records)
}

#[test]
fn a_body_of_many_chunks_arrives() {
    let mut rng = Rng::new(7);
    let text: Vec<u8> = (0..100_000).flat_map(|_| rng.bits().to_le_bytes()).collect();
    let (mut asks, mut holds, body) = (archive(9), archive(9), Body::of_text(&text));
    let hash = body.hash();
    assert!(body.packed().len() > 2 * CHUNK_BYTES);
    holds.cache_body(body);

    with(|cx| asks.fetch(cx, Content::Body, hash, None, name("b")));
    let mut arrived = Vec::new();
    loop {
        let (asked, answered) = (asks.take_facts(), holds.take_facts());
        if asked.is_empty() && answered.is_empty() {
            break;
        }
        for fact in asked {
            match fact {
                Fact::Send { message: ContentMessage::CheckpointFetch(fetch), .. } => {
                    with(|cx| holds.on_checkpoint_fetch(cx, &name("a"), &fetch));
                }
                fact => arrived.push(fact),
            }
        }
        for fact in answered {
            if let Fact::Send { message: ContentMessage::CheckpointBody(chunk), .. } = fact {
                let (_, fx) = with(|cx| asks.on_checkpoint_body(cx, &name("b"), chunk, &[]));
                compute(&mut asks, fx, &[]);
            }
        }
    }

    assert_eq!(arrived, [Fact::Arrived { content: Content::Body, hash, from: name("b") }]);
    assert!(asks.holds_body(&hash));
}

#[test]
fn congestion_postpones_a_fetch_only_on_the_link_on_which_it_was_requested() {
    let now = Mono::from_micros(1);
    for (was_congested, new_link, is_postponed) in [(false, "b", false), (true, "b", false), (true, "c", true)] {
        let mut archive = archive(9);
        with(|cx| archive.fetch(cx, Content::Body, Hash::of(b"body"), None, name("b")));
        let usual = archive.deadline();

        if was_congested {
            archive.on_congested(now, &name("b"));
        }
        archive.on_peer_up(now, &name(new_link));
        archive.on_congested(now, &name("b"));

        assert_eq!(archive.deadline() > usual, is_postponed, "{was_congested}, {new_link}");
        assert_eq!(archive.slow_bodies().count(), usize::from(is_postponed));
    }
}

#[test]
fn a_request_that_is_repeated_on_a_new_link_is_postponed_by_its_congestion() {
    let now = Mono::from_micros(1);
    let mut archive = archive(9);
    with(|cx| archive.fetch(cx, Content::Body, Hash::of(b"body"), None, name("b")));
    archive.on_congested(now, &name("b"));
    archive.on_peer_up(now, &name("b"));
    archive.take_facts();

    with(|cx| archive.on_deadline(cx, &[name("b")]));
    assert!(matches!(archive.take_facts()[..], [Fact::Send { .. }]));
    archive.on_congested(now, &name("b"));
    assert_eq!(archive.slow_bodies().count(), 1);
}

#[test]
fn body_retention_is_persisted() {
    let mut archive = archive(1);
    let all: Vec<_> = (1..=3).map(|index| commit(&mut archive, "eu", index, index)).collect();
    assert!(matches!(all[0].1[..], [Record::KeepBody(held)] if held.index == Index(1)), "{:?}", all[0].1);
    let second = all[1].0.header().body.unwrap();
    assert!(matches!(all[2].1[..], [Record::KeepBody(_), Record::DropBody(gone)] if gone == second));
    let named = BTreeMap::from([(region("eu"), at(&all[2].0))]);
    let records = archive.on_global(&document(GroupId::Top, 4, 9, None, named), &region("eu"));
    let global = Some((Wall::from_millis(9_000), Index(4)));
    assert!(matches!(records[..], [Record::KeepBody(held)] if held.global == global), "{records:?}");
}

#[test]
fn evicted_content_is_loaded_from_disk_for_a_peer() {
    let (mut archive, kept) = (archive(9), Body::of_text(b"kept"));
    archive.retention.write(kept.hash());
    let mut asked = |content, hash| {
        let fetch = CheckpointFetch { content, hash, offset: 0, base: None };
        let loads = with(|cx| archive.on_checkpoint_fetch(cx, &name("b"), &fetch)).1.len();
        (loads, archive.take_facts().len())
    };
    assert_eq!(asked(Content::Document, Hash::of(b"old")), (1, 0));
    assert_eq!(asked(Content::Body, kept.hash()), (1, 0));
    assert_eq!(asked(Content::Body, Hash::of(b"dropped")), (0, 1), "it is told at once that there is none");
    let (_, fx) = with(|cx| archive.on_loaded(cx, Content::Body, kept.hash(), Some(kept.packed().to_vec())));
    assert_eq!((fx.len(), archive.take_facts().len()), (1, 0), "it is checked first");
    compute(&mut archive, fx, &[]);
    let facts = archive.take_facts();
    let whole = Some(kept.packed().len() as u64);
    assert!(matches!(&facts[..], [Fact::Send { message: ContentMessage::CheckpointBody(c), .. }] if c.total == whole));
}

#[test]
fn what_was_accepted_in_a_region_that_was_left_keeps_its_body_after_a_restart() {
    let body = Body::of_text(b"left");
    let left = document(GroupId::Region(region("us")), 5000, 2, Some(body.hash()), BTreeMap::new());
    let held = |index, seconds: u64, hash| HeldBody {
        index: Index(index),
        taken_at: Wall::from_millis(seconds * 1000),
        hash,
        global: None,
        rules: None,
    };
    let held = [held(4999, 1, Hash::of(b"the first of its hour")), held(5000, 2, body.hash())];
    let mut archive = Archive::recover(&region("eu"), 2, vec![left], vec![body.clone()], &held);
    let records: Vec<Record> = (1..=9).flat_map(|i| commit(&mut archive, "eu", i, 10 + i).1).collect();
    assert!(records.iter().any(|record| matches!(record, Record::DropBody(_))));
    assert!(!records.contains(&Record::DropBody(body.hash())));
}

/// What the archive requests when its deadline handler runs `seconds` later.
fn after(archive: &mut Archive, seconds: u64, peers: &[NodeId]) -> Vec<Effect> {
    let mut fx = Vec::new();
    let now = Now { mono: Mono::from_micros(1 + seconds * 1_000_000), wall: Wall::from_millis(1) };
    with_test_cx(now, &mut fx, |cx| archive.on_deadline(cx, peers));
    fx
}

#[test]
fn a_fetch_of_unavailable_content_fails_and_is_reported() {
    let (mut archive, content, hash) = (archive(9), Content::Document, Hash::of(b"gone"));
    with(|cx| archive.fetch(cx, content, hash, None, name("b")));
    let fetch = CheckpointFetch { content, hash, offset: 0, base: None };
    with(|cx| archive.on_checkpoint_fetch(cx, &name("c"), &fetch));
    let peers = [name("b"), name("d")];
    let noticed: Vec<Effect> = (1..=100).flat_map(|second| after(&mut archive, second, &peers)).collect();
    assert!(matches!(noticed[..], [Effect::Notice(Notice::FetchFailed { hash: of, .. })] if of == hash), "{noticed:?}");
    let facts = archive.take_facts();
    let asks = |fact: &&Fact| matches!(fact, Fact::Send { message: ContentMessage::CheckpointFetch(_), .. });
    assert_eq!(facts.iter().filter(asks).count(), FETCH_ATTEMPTS as usize);
    let Some(Fact::Send { to, message: ContentMessage::CheckpointBody(body) }) = facts.last() else {
        panic!("{facts:?}")
    };
    assert_eq!((to, body.total), (&name("c"), None));
    assert_eq!(archive.deadline(), Mono::NEVER);
}

#[test]
fn a_chunk_of_more_than_is_allowed_or_of_another_offset_is_not_taken() {
    let (mut archive, body) = (archive(9), Body::of_text(b"wanted"));
    let (content, hash) = (Content::Body, body.hash());
    with(|cx| archive.fetch(cx, content, hash, None, name("b")));
    archive.take_facts();
    let chunk = |offset: u64, total: usize, data: Vec<u8>| {
        let total = Some(total as u64);
        CheckpointBody { content, hash, offset, total, base: None, data }
    };
    for wrong in [chunk(0, BODY_BYTES_MAX + 1, vec![0; 8]), chunk(8, 64, vec![0; 8])] {
        with(|cx| archive.on_checkpoint_body(cx, &name("b"), wrong, &[]));
        assert!(archive.take_facts().is_empty(), "nothing more is asked of it");
        assert!(archive.fetches.values().all(|fetch| fetch.bytes.is_empty()));
    }
    let whole = chunk(0, body.packed().len(), body.packed().to_vec());
    let (_, fx) = with(|cx| archive.on_checkpoint_body(cx, &name("b"), whole.clone(), &[]));
    assert_eq!((fx.len(), archive.take_facts().len(), archive.deadline()), (1, 0, Mono::NEVER), "it is being checked");
    let (_, again) = with(|cx| archive.on_checkpoint_body(cx, &name("b"), whole, &[]));
    assert_eq!((again.len(), archive.take_facts().len()), (0, 0), "what comes meanwhile is not taken");
    let fetch = CheckpointFetch { content, hash, offset: 0, base: None };
    with(|cx| archive.on_checkpoint_fetch(cx, &name("c"), &fetch));
    compute(&mut archive, fx, &[]);
    let facts = archive.take_facts();
    assert!(matches!(&facts[..], [Fact::Send { to, .. }, Fact::Arrived { .. }] if *to == name("c")), "{facts:?}");
}

#[test]
fn two_bodies_are_compared_once_for_all_who_ask_meanwhile_and_later() {
    let (mut archive, text) = (archive(9), "a line of a body\n".repeat(100));
    let (base, body) = (Body::of_text(text.as_bytes()), Body::of_text(format!("{text}and one more\n").as_bytes()));
    let bodies = [base.clone(), body.clone()];
    bodies.into_iter().for_each(|body| archive.cache_body(body));
    let fetch = CheckpointFetch { content: Content::Body, hash: body.hash(), offset: 0, base: Some(base.hash()) };
    let asked = |archive: &mut Archive, by: &str| with(|cx| archive.on_checkpoint_fetch(cx, &name(by), &fetch)).1;
    let fx = asked(&mut archive, "b");
    assert!(matches!(fx[..], [Effect::Compute { work: Work::Compare { .. } }]), "{fx:?}");
    assert_eq!((asked(&mut archive, "c").len(), archive.take_facts().len()), (0, 0), "it is under way");
    let mut counted = Footprint::default();
    archive.count(&mut counted);
    assert_eq!(counted.fetches, 2);
    compute(&mut archive, fx, &[]);
    assert!(asked(&mut archive, "d").is_empty());
    let facts = |fact: Fact| match fact {
        Fact::Send { to, message: ContentMessage::CheckpointBody(chunk) } if chunk.base == Some(base.hash()) => {
            (to, chunk.data)
        }
        fact => panic!("{fact:?}"),
    };
    let facts: Vec<_> = archive.take_facts().into_iter().map(facts).collect();
    assert_eq!(facts.iter().map(|(to, _)| to.clone()).collect::<Vec<_>>(), ["b", "c", "d"].map(name));
    assert!(facts.iter().all(|(_, data)| base.changed(data, body.hash()).as_ref() == Ok(&body)));
}

#[test]
fn a_body_with_a_wrong_hash_is_fetched_again() {
    let (mut archive, base, body) = (archive(9), Body::of_text(b"held"), Body::of_text(b"wanted"));
    let (content, hash, peers) = (Content::Body, body.hash(), [name("c")]);
    let held = document(GroupId::Region(region("eu")), 1, 1, Some(base.hash()), BTreeMap::new());
    archive.cache_body(base.clone());
    with(|cx| archive.fetch(cx, content, hash, Some(&held), name("b")));
    let mut answered = |based: Option<Hash>, data: &[u8]| {
        let asked = archive.take_facts();
        let [Fact::Send { to, message: ContentMessage::CheckpointFetch(fetch) }] = &asked[..] else {
            panic!("{asked:?}")
        };
        let request = (to.clone(), fetch.base);
        let total = Some(data.len() as u64);
        let chunk = CheckpointBody { content, hash, offset: 0, total, base: based, data: data.to_vec() };
        let (_, fx) = with(|cx| archive.on_checkpoint_body(cx, to, chunk, &peers));
        assert!(matches!(fx[..], [Effect::Compute { .. }]), "{fx:?}");
        (request, compute(&mut archive, fx, &peers).len())
    };
    let other = crate::data::ledger::difference::between(b"held", b"another");
    assert_eq!(answered(Some(base.hash()), &other), ((name("b"), Some(base.hash())), 0));
    assert_eq!(answered(None, base.packed()), ((name("b"), None), 1), "the same is asked for the whole; it is told of");
    assert_eq!(answered(None, body.packed()), ((name("c"), None), 0), "then another");
    assert_eq!(archive.take_facts(), [Fact::Arrived { content, hash, from: name("c") }]);
}

#[test]
fn the_body_of_a_proposal_that_lost_its_place_goes_and_that_of_a_later_one_stays() {
    let mut archive = archive(9);
    let mut propose = |index: u64, text: &str| {
        let body = Body::of_text(text.as_bytes());
        let hash = body.hash();
        let made = document(GroupId::Region(region("eu")), index, index, Some(hash), BTreeMap::new());
        archive.cache_body(body);
        archive.adopt(&made);
        hash
    };
    let (rival, later) = (propose(1, "rival"), propose(2, "later"));
    let (_, records) = commit(&mut archive, "eu", 1, 1);
    assert!(records.contains(&Record::DropBody(rival)) && !records.contains(&Record::DropBody(later)), "{records:?}");
    assert!(!archive.holds_body(&rival) && archive.holds_body(&later));
}

#[test]
fn cached_and_in_flight_content_is_counted() {
    let (mut archive, missing, on_disk) = (archive(9), Hash::of(b"missing"), Hash::of(b"on disk"));
    commit(&mut archive, "eu", 1, 1);
    archive.retention.write(on_disk);
    with(|cx| archive.fetch(cx, Content::Document, missing, None, name("b")));
    let asked = [("c", Content::Document, missing), ("d", Content::Document, missing), ("c", Content::Body, on_disk)];
    for (by, content, hash) in asked {
        let fetch = CheckpointFetch { content, hash, offset: 0, base: None };
        with(|cx| archive.on_checkpoint_fetch(cx, &name(by), &fetch));
    }
    let (group, hole) = (GroupId::Region(region("eu")), Position { index: Index(9), hash: missing });
    with(|cx| archive.note_hole(cx, &group, hole, None, &name("b")));
    let mut counted = Footprint::default();
    archive.count(&mut counted);
    // One fetch is in progress, two requests wait for it, and one request waits for the disk.
    assert_eq!((counted.documents, counted.bodies, counted.fetches, counted.gaps), (1, 1, 4, 1));
}

#[test]
fn a_gap_is_given_up_when_its_epoch_ends() {
    let group = GroupId::Region(region("eu"));
    let mut archive = archive(1);
    let lost = crate::interface::hard_state::Position { index: Index(5), hash: Hash::of(b"lost") };
    with(|cx| archive.note_hole(cx, &group, lost, None, &name("b")));
    assert_eq!((archive.gaps.len(), archive.fetches.len()), (1, 1));
    let later_epoch = Index(1 << 40).epoch_start();
    let first = document(group.clone(), later_epoch.get(), 0, None, BTreeMap::new());
    with(|cx| archive.note_gap(cx, &group, &first, None, &name("b")));
    assert_eq!((archive.gaps.len(), archive.fetches.len()), (0, 0));
}
