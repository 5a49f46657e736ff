use super::*;
use crate::data::hlc::Hlc;
use crate::data::state::entry::Value;
use crate::interface::effect::Effect;
use crate::interface::message::Message;
use sensorctl_values::id::{Channel, RegionId, StoreId};
use sensorctl_values::reading::Reading;

use crate::interface::cx::with_test_cx;
use sensorctl_values::time::{Now, Wall};

const LINK: LinkId = LinkId(1);
const WALL: Wall = Wall::from_millis(1_700_000_000_000);

/// What is held after a peer of `region` has sent one entry of this scope to a node in eu.
fn stored_of(region: &str, scope: Scope) -> (usize, Vec<Fact>) {
    let name = |text: &str| NodeId::new(text).unwrap();
    let region = RegionId::new(region).unwrap();
    let params = Params::new("lab", name("gw-1"), RegionId::new("eu").unwrap(), "a:1".into());
    let (mut gossip, mut replica) =
        (Gossip::new(&params, BTreeMap::new()), Replica::new(params.clock_skew_max, params.retain, 256));
    let mut fx = Vec::new();
    let now = Now { mono: Mono::ZERO, wall: WALL };
    let (node, addr) = (name("gw-2"), "b:1".into());
    let peer = Peer {
        link: LINK,
        node,
        store: StoreId(1),
        region,
        start: Hlc::ZERO,
        addr,
        dialed: None,
        founding: false,
        was_on_trial: false,
    };
    with_test_cx(now, &mut fx, |cx| gossip.on_link_up(cx, &replica, peer));
    let key = Key::new(name("gw-3"), Channel::new("temp").unwrap());
    let entry = Entry { value: Value::of(&Reading::new(21.5, WALL)), stamp: Hlc::new(WALL, 0), scope };
    let update = SensorUpdate { entries: vec![KeyedEntry::new(&key, &entry)] };
    with_test_cx(now, &mut fx, |cx| gossip.on_sensor_update(cx, &mut replica, LINK, update));
    (replica.len(), gossip.take_facts())
}

#[test]
fn what_belongs_to_another_region_is_refused() {
    let (held, facts) = stored_of("us", Scope::Region);
    assert_eq!(held, 0);
    assert!(facts.iter().any(|fact| matches!(fact, Fact::Refused { why: EntryRefusal::Foreign, .. })), "{facts:?}");
    assert_eq!(stored_of("us", Scope::Global).0, 1);
    assert_eq!(stored_of("eu", Scope::Region).0, 1);
}

/// One of thirty initial voters in ten regions meets the others, while founding the cluster or later. Returns how many
/// links it closed, and on how many it pushed an entry of its own.
fn met_by_a_founder(founding: bool) -> (usize, usize) {
    let region = |n: usize| RegionId::new(&format!("r{n}")).unwrap();
    let voters = |r: usize| (0..3).map(|n| NodeId::new(&format!("gw-{r}-{n}")).unwrap()).collect::<Vec<_>>();
    let mut params = Params::new("lab", voters(0)[0].clone(), region(0), "a:1".into());
    params.initial_voters = (0..10).map(|r| (region(r), voters(r))).collect();
    let (mut gossip, mut replica) =
        (Gossip::new(&params, BTreeMap::new()), Replica::new(params.clock_skew_max, params.retain, 256));
    let mut fx = Vec::new();
    let now = Now { mono: Mono::ZERO, wall: WALL };
    let others = params.initial_voters.iter().flat_map(|(region, nodes)| nodes.iter().map(move |n| (region, n)));
    for (link, (region, node)) in (1..).zip(others.filter(|(_, node)| **node != params.node)) {
        let (addr, dialed) = (node.as_str().into(), None);
        let (region, node) = (region.clone(), node.clone());
        let (link, store_id, start) = (LinkId(link), StoreId(1), Hlc::ZERO);
        let peer = Peer { link, node, store: store_id, region, start, addr, dialed, founding, was_on_trial: false };
        with_test_cx(now, &mut fx, |cx| gossip.on_link_up(cx, &replica, peer));
    }
    let key = Key::new(params.node.clone(), Channel::new("temp").unwrap());
    let (value, stamp) = (Value::of(&Reading::new(21.5, WALL)), Hlc::new(WALL, 0));
    replica.insert_own(key.clone(), Entry { value, stamp, scope: Scope::Global });
    with_test_cx(now, &mut fx, |cx| gossip.on_local(cx, &replica, &[(key, Scope::Global)], false));
    let pushed =
        |fx: &&Effect| matches!(fx, Effect::Send { message: Message::Gossip(GossipMessage::SensorUpdate(_)), .. });
    let given_up = |fx: &&Effect| matches!(fx, Effect::Hangup { .. });
    (fx.iter().filter(given_up).count(), fx.iter().filter(pushed).count())
}

#[test]
fn links_between_regions_that_founding_alone_needs_are_given_up_before_anything_is_pushed() {
    assert_eq!(met_by_a_founder(false), (0, 29));
    let (given_up, pushed) = met_by_a_founder(true);
    assert_eq!(given_up + pushed, 29);
    assert!((3..=12).contains(&pushed), "its own region's two and a few abroad: {pushed}");
}

/// What a node of eu sends or dials with links 1, 2, … to peers of these regions.
fn linked(regions: &[&str], act: impl FnOnce(&mut Gossip, &mut Cx<'_>, &mut Replica)) -> Vec<Effect> {
    let (me, eu) = (NodeId::new("me").unwrap(), RegionId::new("eu").unwrap());
    let params = Params::new("lab", me, eu, "a:1".into());
    let (mut gossip, mut replica) =
        (Gossip::new(&params, BTreeMap::new()), Replica::new(params.clock_skew_max, params.retain, 256));
    let mut fx = Vec::new();
    let now = Now { mono: Mono::from_micros(1), wall: WALL };
    for (n, region) in (1..).zip(regions) {
        let (node, region) = (NodeId::new(&format!("gw-{n}")).unwrap(), RegionId::new(region).unwrap());
        let (link, start, addr, dialed) = (LinkId(n), Hlc::ZERO, "b:1".into(), None);
        let peer =
            Peer { link, node, store: StoreId(1), region, start, addr, dialed, founding: false, was_on_trial: false };
        with_test_cx(now, &mut fx, |cx| gossip.on_link_up(cx, &replica, peer));
    }
    fx.clear();
    with_test_cx(now, &mut fx, |cx| act(&mut gossip, cx, &mut replica));
    fx
}

#[test]
fn an_entry_is_confirmed_only_if_it_is_held() {
    for (scope, is_held) in [(Scope::Global, true), (Scope::Region, false)] {
        let (key, entry) = written("gw-1", "temp", Duration::ZERO, scope);
        let update = SensorUpdate { entries: vec![KeyedEntry { confirm: true, ..KeyedEntry::new(&key, &entry) }] };

        let fx = linked(&["us"], |gossip, cx, replica| gossip.on_sensor_update(cx, replica, LINK, update));

        assert_eq!(sent_kinds(&fx).contains(&(1, "CONFIRM")), is_held);
    }
}

fn sent_kinds(fx: &[Effect]) -> Vec<(u64, &'static str)> {
    let sent = |effect: &Effect| match effect {
        Effect::Send { link, message, .. } => Some((link.get(), message.type_name())),
        _ => None,
    };
    fx.iter().filter_map(sent).collect()
}

fn written(origin: &str, channel: &str, age: Duration, scope: Scope) -> (Key, Entry) {
    let key = Key::new(NodeId::new(origin).unwrap(), Channel::new(channel).unwrap());
    (key, Entry { value: Value::of(&Reading::new(21.5, WALL)), stamp: Hlc::new(WALL - age, 0), scope })
}

fn of_z(channel: &str, age_s: u64) -> Vec<KeyedEntry> {
    let (key, entry) = written("z", channel, Duration::from_secs(age_s), Scope::Global);
    vec![KeyedEntry::new(&key, &entry)]
}

fn info(region: &str) -> NodeInfo {
    let region = RegionId::new(region).unwrap();
    let (store, start, version) = (StoreId(9), Hlc::ZERO, String::new());
    NodeInfo {
        addr: "z:1".into(),
        api: None,
        region,
        store,
        start,
        version,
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

fn held(gossip: &Gossip) -> (usize, usize) {
    let mut footprint = Footprint::default();
    gossip.count(&mut footprint);
    (footprint.members, footprint.origins)
}

#[test]
fn only_old_repaired_entries_graft_their_origins_tree() {
    for (age_s, grafts) in [(60, 1), (0, 0)] {
        let fx = linked(&["eu", "eu"], |gossip, cx, replica| {
            for link in [1, 2] {
                gossip.on_sensor_update(cx, replica, LinkId(link), SensorUpdate { entries: of_z("a", 0) });
            }
            let update = StateUpdate { session: 1, entries: of_z("b", age_s), more: false };
            gossip.on_state_update(cx, replica, LinkId(2), update);
        });
        let sent = sent_kinds(&fx);
        assert!(sent.contains(&(2, "PRUNE")), "{sent:?}");
        assert_eq!(sent.iter().filter(|what| **what == (2, "GRAFT")).count(), grafts, "{age_s} s old");
    }
}

#[test]
fn what_a_repair_brought_to_a_peer_gives_it_no_claim_to_be_the_parent() {
    for (repaired, expected) in [(false, vec![(1, "PRUNE"), (2, "GRAFT")]), (true, Vec::new())] {
        let fx = linked(&["eu", "eu"], |gossip, cx, replica| {
            gossip.on_sensor_update(cx, replica, LinkId(1), SensorUpdate { entries: of_z("a", 0) });
            let mut entries = of_z("b", 0);
            entries.iter_mut().for_each(|entry| entry.repaired = repaired);
            gossip.on_sensor_update(cx, replica, LinkId(2), SensorUpdate { entries });
            cx.fx.clear();
            gossip.on_sensor_update(cx, replica, LinkId(1), SensorUpdate { entries: of_z("b", 0) });
        });
        assert_eq!(sent_kinds(&fx), expected, "repaired: {repaired}");
    }
}

#[test]
fn a_peer_that_prunes_even_our_entries_is_temporary() {
    for (origin, passing) in [("me", true), ("z", false)] {
        linked(&["eu"], |gossip, _, _| {
            gossip.on_prune(LINK, &Prune { origins: vec![NodeId::new(origin).unwrap()], all_but: None });
            assert_eq!(gossip.overlay.is_temporary(LINK), passing);
        });
    }
}

#[test]
fn a_link_for_a_moment_stays_for_both_ends_when_one_asks() {
    let me = || vec![NodeId::new("me").unwrap()];
    let fx = linked(&["eu", "eu"], |gossip, cx, replica| {
        gossip.on_prune(LINK, &Prune { origins: me(), all_but: None });
        gossip.on_graft(Mono::ZERO, LINK, &Graft { origins: me() });
        assert!(!gossip.overlay.is_temporary(LINK));
        let (key, entry) = written("me", "temp", Duration::ZERO, Scope::Global);
        replica.insert_own(key.clone(), entry);
        gossip.on_local(cx, replica, &[(key, Scope::Global)], false);
        gossip.on_graft(Mono::ZERO, LINK, &Graft { origins: me() });
        gossip.on_deadline(cx, replica);
    });
    let to_it = |fx: &[Effect]| {
        sent_kinds(fx).into_iter().filter(|(link, _)| *link == 1).map(|(_, kind)| kind).collect::<Vec<_>>()
    };
    assert_eq!(to_it(&fx).iter().filter(|kind| **kind == "GRAFT").count(), 1, "{:?}", sent_kinds(&fx));
    assert!(to_it(&fx).contains(&"SENSOR_UPDATE"), "{:?}", sent_kinds(&fx));
}

#[test]
fn what_a_repair_brought_goes_on_as_such_but_to_the_parent_that_is_about_to_bring_it() {
    for (age_s, to) in [(0, vec![3]), (60, vec![1, 3])] {
        let fx = linked(&["eu", "eu", "eu"], |gossip, cx, replica| {
            gossip.on_sensor_update(cx, replica, LinkId(1), SensorUpdate { entries: of_z("a", 0) });
            for link in [1, 2, 3] {
                let update = StateUpdate { session: 1, entries: Vec::new(), more: false };
                gossip.on_state_update(cx, replica, LinkId(link), update);
                gossip.on_link_ready(cx, replica, LinkId(link));
            }
            cx.fx.clear();
            cx.now.mono = cx.now.mono + Duration::from_millis(20);
            let update = StateUpdate { session: 1, entries: of_z("b", age_s), more: false };
            gossip.on_state_update(cx, replica, LinkId(2), update);
        });
        let pushed = |effect: &Effect| match effect {
            Effect::Send { link, message: Message::Gossip(GossipMessage::SensorUpdate(update)), .. } => {
                update.entries.iter().all(|entry| entry.repaired).then_some(link.get())
            }
            _ => None,
        };
        assert_eq!(fx.iter().filter_map(pushed).collect::<Vec<_>>(), to, "{age_s} s old: {:?}", sent_kinds(&fx));
    }
}

#[test]
fn an_origin_discovered_by_repair_is_grafted_where_it_may_be_pruned() {
    for (way, grafted) in [(Mechanism::Repair, true), (Mechanism::Push, false)] {
        let fx = linked(&["eu"], |gossip, cx, replica| {
            for n in 0..40 {
                let (key, entry) = written(&format!("o{n}"), "a", Duration::ZERO, Scope::Global);
                let update = SensorUpdate { entries: vec![KeyedEntry::new(&key, &entry)] };
                gossip.on_sensor_update(cx, replica, LINK, update);
            }
            let (link, node, region) = (LinkId(2), NodeId::new("new").unwrap(), RegionId::new("eu").unwrap());
            let (start, addr) = (Hlc::ZERO, "n:1".into());
            let peer = Peer {
                link,
                node,
                store: StoreId(1),
                region,
                start,
                addr,
                dialed: None,
                founding: false,
                was_on_trial: false,
            };
            gossip.on_link_up(cx, replica, peer);
            match way {
                Mechanism::Repair => {
                    let update = StateUpdate { session: 1, entries: of_z("b", 0), more: false };
                    gossip.on_state_update(cx, replica, LINK, update);
                }
                Mechanism::Push | Mechanism::Uplink => {
                    gossip.on_sensor_update(cx, replica, LINK, SensorUpdate { entries: of_z("b", 0) });
                }
            }
        });
        assert_eq!(sent_kinds(&fx).contains(&(2, "GRAFT")), grafted, "{:?}", sent_kinds(&fx));
    }
}

#[test]
fn what_stays_in_its_region_is_pushed_there_and_nowhere_else() {
    let fx = linked(&["eu", "us"], |gossip, cx, replica| {
        let (key, entry) = written("me", "temp", Duration::ZERO, Scope::Region);
        replica.insert_own(key.clone(), entry);
        gossip.on_local(cx, replica, &[(key, Scope::Region)], false);
    });
    assert_eq!(sent_kinds(&fx), [(1, "SENSOR_UPDATE")]);
}

#[test]
fn the_peer_that_is_to_confirm_is_asked() {
    let fx = linked(&["eu", "eu"], |gossip, cx, replica| {
        let (key, entry) = written("me", "temp", Duration::ZERO, Scope::Global);
        replica.insert_own(key.clone(), entry);
        gossip.confirm_with(cx, replica, LinkId(1), &[key]);
    });
    assert_eq!(sent_kinds(&fx), [(1, "SENSOR_UPDATE")]);
}

#[test]
fn departed_members_are_not_dialed_and_forgotten_ones_leave_no_state() {
    let z = NodeId::new("z").unwrap();
    let dials = |region: &str, votes: bool, liveness: Liveness| {
        let fx = linked(&[], |gossip, cx, replica| {
            gossip.on_member(&z, &info(region), Some(Liveness::Alive));
            gossip.set_votes(votes);
            gossip.on_liveness(Mono::ZERO, &z, liveness);
            gossip.on_deadline(cx, replica);
        });
        fx.iter().filter(|effect| matches!(effect, Effect::Dial { .. })).count()
    };
    assert_eq!((dials("eu", false, Liveness::Alive), dials("eu", false, Liveness::Left)), (1, 0));
    assert_eq!(
        (dials("us", false, Liveness::Alive), dials("us", true, Liveness::Alive)),
        (0, 1),
        "a voter's cross link"
    );
    linked(&["eu"], |gossip, cx, replica| {
        gossip.on_member(&z, &info("eu"), Some(Liveness::Alive));
        gossip.on_sensor_update(cx, replica, LINK, SensorUpdate { entries: of_z("a", 0) });
        assert_eq!(held(gossip), (2, 1));
        gossip.on_forgotten(&z);
        assert_eq!(held(gossip), (1, 0));
    });
}

#[test]
fn peers_count_as_equal_by_the_last_comparison_and_as_nothing_before_one() {
    linked(&["eu", "eu"], |gossip, cx, replica| {
        assert_eq!(gossip.converged(), None);
        let brings = |session, entries| StateUpdate { session, entries, more: false };
        gossip.on_state_update(cx, replica, LinkId(1), brings(1, of_z("a", 60)));
        assert_eq!(gossip.converged(), Some(0.0), "it had what we lacked");
        gossip.on_state_update(cx, replica, LinkId(2), brings(1, Vec::new()));
        assert_eq!(gossip.converged(), Some(0.5));
        gossip.on_state_update(cx, replica, LinkId(1), brings(2, Vec::new()));
        assert_eq!(gossip.converged(), Some(1.0));
    });
}

#[test]
fn a_node_repairs_more_rarely_while_it_is_behind_but_never_stops() {
    linked(&["eu"], |gossip, cx, replica| {
        for (behind_s, interval_ms) in [(3600, 2500..=7500), (0, 500..=1500)] {
            gossip.on_behind(Duration::from_secs(behind_s));
            cx.now.mono = gossip.repair.deadline().max(cx.now.mono);
            gossip.on_deadline(cx, replica);
            let next = gossip.repair.deadline().since(cx.now.mono);
            assert!(interval_ms.contains(&next.as_millis()), "{next:?} when {behind_s} s behind");
        }
    });
}
