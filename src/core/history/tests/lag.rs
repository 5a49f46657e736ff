//! When a history counts as filling, or as behind.

use super::*;
use crate::data::system::HistoryLag;
use crate::history::batch::BLOCKS_MAX;
use crate::interface::message::history::Holdings;

fn start(is_filling: bool) -> Gateway {
    Gateway::start(RecoveredHistory { is_filling, ..RecoveredHistory::default() })
}

/// What the node does each second once it knows its region. `dead` have been away for long.
fn tick(gateway: &mut Gateway, alive: &[&str], dead: &[&str]) {
    gateway.set_members(alive, &[]);
    let incarnation = Incarnation { store: StoreId(1), start: Hlc::from_bits(1) };
    let members = alive.iter().chain(dead).map(|node| (name(node), Some(incarnation))).collect();
    let of_other_regions = [name("gw-1-depot")].into();
    let sources =
        Sources { members, of_other_regions, has_hub: gateway.history.hosting().host().is_some(), is_known: true };
    gateway.act(|history, cx| history.advance_filling(cx, sources));
}

/// Answers the open inquiries, by default with empty holdings. Other requests stay.
fn answer(gateway: &mut Gateway, holdings: Option<&Holdings>) {
    for (to, fetch) in gateway.take_requests() {
        match fetch.part {
            Part::Block(id, _) if Part::is_inquiry(id) => {
                let answer = HistoryBlock::answer_to_inquiry(fetch.chain, id, holdings.cloned().unwrap_or_default());
                gateway.receive(to.as_str(), HistoryMessage::HistoryBlock(answer));
            }
            Part::Block(..) => {
                gateway.history.facts.push(Fact::Send { to, message: HistoryMessage::HistoryFetch(fetch) })
            }
            Part::After(_) => {}
        }
    }
}

/// Runs for some seconds in which all running gateways answer. Returns true if the filling is over.
fn settle(gateway: &mut Gateway, alive: &[&str], dead: &[&str], holdings: Option<&Holdings>) -> bool {
    for _ in 0..12 {
        tick(gateway, alive, dead);
        answer(gateway, holdings);
        gateway.advance_time(Duration::from_secs(1));
    }
    let is_filled = |effect: &mut Effect| matches!(effect, Effect::Keep { items, .. } if *items == [Keep::Filled]);
    gateway.effects.extract_if(.., is_filled).count() > 0
}

fn filling(blocks: u64, blocks_total: u64, waits_for: &[&str]) -> Option<HistoryLag> {
    let waits_for = waits_for.iter().map(|node| name(node)).collect();
    Some(HistoryLag { blocks, blocks_total, waits_for, ..HistoryLag::filling() })
}

fn head_of(blocks: &[Block]) -> Chain {
    let header = &blocks.last().unwrap().header;
    Chain { node: header.node.clone(), store: header.store, number: header.number, id: header.id() }
}

#[test]
fn an_empty_history_is_filling_until_it_has_caught_up_once() {
    let full = BLOCKS_MAX as u64;
    let all = blocks("gw-2", full + 2, 1);
    let mut gateway = start(true);
    assert_eq!(gateway.history.lag(), filling(0, 0, &[]), "from its first announcement on");
    gateway.announce("gw-2", &all[..=BLOCKS_MAX]);
    assert!(!settle(&mut gateway, &["gw-2"], &[], None));

    gateway.history.take_facts();
    gateway.act(|history, cx| history.tick_fetch(cx));
    let (seq, _) = gateway.serve(&all);
    gateway.confirm(seq);
    assert_eq!(gateway.history.lag(), filling(full, full + 1, &[]));

    let (seq, _) = gateway.serve(&all);
    gateway.confirm(seq);
    assert!(settle(&mut gateway, &["gw-2"], &[], None));

    // The next hourly block.
    gateway.announce("gw-2", &all);
    tick(&mut gateway, &["gw-2"], &[]);
    assert_eq!(gateway.history.lag(), None);
}

#[test]
fn the_history_of_a_new_cluster_is_filled_after_two_round_trips() {
    let mut gateway = start(true);
    for _ in 0..2 {
        tick(&mut gateway, &["gw-2", "gw-3"], &[]);
        assert!(gateway.history.is_filling());
        answer(&mut gateway, None);
    }
    tick(&mut gateway, &["gw-2", "gw-3"], &[]);
    assert_eq!(gateway.history.lag(), None);
}

#[test]
fn a_holder_that_is_away_is_awaited_and_named_while_it_is_a_member() {
    let mut gateway = start(true);
    gateway.announce("gw-2", &blocks("gw-2", 5, 1));
    assert!(!settle(&mut gateway, &["gw-3"], &["gw-2"], None));
    assert_eq!(gateway.history.lag(), filling(0, 5, &["gw-2"]));

    assert!(settle(&mut gateway, &["gw-3"], &[], None));
}

#[test]
fn a_gateway_that_is_away_and_holds_nothing_for_this_one_is_not_awaited() {
    let others = ["gw-2", "gw-3", "gw-4", "gw-5", "gw-6"];
    let ring = Ring::new(others.iter().chain(&["gw-1"]).map(|node| name(node)));
    let opposite = ring.successors(&name("gw-1")).nth(COPIES).unwrap().to_string();
    let alive: Vec<&str> = others.into_iter().filter(|node| *node != opposite).collect();

    assert!(settle(&mut start(true), &alive, &[&opposite], None));
}

#[test]
fn a_block_that_was_just_sealed_counts_before_it_is_announced() {
    let holdings = Holdings { chains: vec![head_of(&blocks("gw-2", 1, 1))], ..Holdings::default() };
    let mut gateway = start(true);
    assert!(!settle(&mut gateway, &["gw-2"], &[], Some(&holdings)));

    gateway.act(|history, cx| history.on_chains(cx, &name("gw-2"), &Chains::default()));
    assert!(!settle(&mut gateway, &["gw-2"], &[], Some(&holdings)));
}

#[test]
fn filling_waits_until_the_tail_of_the_former_disk_is_returned() {
    let holding = |chain| Holdings { tails: vec![(chain, Hlc::from_bits(1))], ..Holdings::default() };
    let mut gateway = start(true);
    let former = ChainId { store: StoreId(9), ..chain("gw-1") };
    assert!(!settle(&mut gateway, &["gw-2", "gw-3"], &[], Some(&holding(former))));

    assert!(settle(&mut gateway, &["gw-2", "gw-3"], &[], Some(&holding(chain("gw-3")))));
}

#[test]
fn the_tail_of_another_region_is_not_awaited_but_that_of_a_lost_gateway_is() {
    let is_filled = |origin| {
        let holdings = Holdings { tails: vec![(chain(origin), Hlc::from_bits(1))], ..Holdings::default() };
        settle(&mut start(true), &["gw-2"], &[], Some(&holdings))
    };
    assert!(is_filled("gw-1-depot"));
    assert!(!is_filled("gw-1-lost"));
}

#[test]
fn a_site_waits_for_what_its_host_has_or_is_fetching() {
    let all = blocks("gw-1", 5, 1);
    let site = || {
        let mut gateway = start(true);
        gateway.act(|history, cx| assert!(history.set_host(cx, Some(name("hub-1")))));
        gateway
    };

    let mut gateway = site();
    assert!(!settle(&mut gateway, &[], &[], Some(&Holdings { is_fetching: true, ..Holdings::default() })));
    assert!(gateway.history.lag().unwrap().waits_for_hub);
    assert!(!settle(&mut gateway, &[], &[], Some(&Holdings { chains: vec![head_of(&all)], ..Holdings::default() })));
    assert_eq!(gateway.history.lag(), filling(0, 5, &[]));

    let of_host = Holdings { chains: vec![head_of(&blocks("hub-1", 5, 1))], ..Holdings::default() };
    assert!(settle(&mut site(), &[], &[], Some(&of_host)), "the hub's own history is not for the site");
}

#[test]
fn any_other_lag_is_reported_after_a_minute_and_not_as_filling() {
    let all = blocks("gw-2", 5, 1);
    let mut gateway = start(false);
    gateway.announce("gw-2", &all);
    for _ in 0..=60 {
        tick(&mut gateway, &["gw-2"], &[]);
        assert_eq!(gateway.history.lag(), None);
        gateway.advance_time(Duration::from_secs(1));
    }

    tick(&mut gateway, &["gw-2"], &[]);
    assert_eq!(gateway.history.lag(), Some(HistoryLag { blocks_total: 5, ..HistoryLag::default() }));

    let (seq, _) = gateway.serve(&all);
    gateway.confirm(seq);
    assert_eq!(gateway.history.lag(), None);
}

#[test]
fn the_copy_of_a_site_does_not_count_for_filling() {
    let mut gateway = start(true);
    let Header { node, store, number, .. } = blocks("shop-1", 5, 1).remove(4).header;
    let chains = Chains { chains: vec![Chain { node, store, number, id: Hash::of(b"") }] };
    gateway.act(|history, cx| assert!(history.on_guest(cx, chain("shop-1"), chains)));

    assert!(settle(&mut gateway, &["gw-2"], &[], None));
    assert_eq!(gateway.history.lag(), None);
}

#[test]
fn a_stand_in_does_not_lack_the_blocks_of_the_gateway_whose_tail_it_keeps() {
    let others = ["gw-2", "gw-3", "gw-4", "gw-5"];
    let ring = Ring::new(others.iter().chain(&["gw-1"]).map(|node| name(node)));
    let is_third = |node: &&str| ring.successors(&name(node)).nth(COPIES) == Some(&name("gw-1"));
    let origin = others.into_iter().find(is_third).unwrap();
    let replica = ring.replicas_of(&name(origin)).next().unwrap().to_string();
    let alive: Vec<&str> = others.into_iter().filter(|node| *node != replica).collect();

    let mut gateway = start(true);
    gateway.announce(origin, &blocks(origin, 5, 1));
    gateway.set_members(&alive, &[&replica]);

    assert!(gateway.history.replicas_of(&name(origin)).any(|replica| *replica == name("gw-1")));
    assert!(!gateway.history.count_blocks(|_| true).is_behind());
}
