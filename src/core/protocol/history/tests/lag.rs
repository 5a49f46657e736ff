//! When a history counts as filling, or as behind.

use super::*;
use crate::data::system::HistoryLag;
use crate::protocol::history::batch::BLOCKS_MAX;

fn start(is_filling: bool) -> Gateway {
    Gateway::start(RecoveredHistory { is_filling, ..RecoveredHistory::default() })
}

/// What the node does each second once it knows its region. Returns true if that ends the filling.
fn tick(gateway: &mut Gateway, alive: &[&str], dead: &[&str]) -> bool {
    gateway.history.expect(BTreeSet::new(), dead.len());
    gateway.meet(alive, dead);
    gateway.act(History::finish_filling);
    let is_filled = |effect: &mut Effect| matches!(effect, Effect::Keep { items, .. } if *items == [Keep::Filled]);
    gateway.effects.extract_if(.., is_filled).count() > 0
}

#[test]
fn an_empty_history_is_filling_until_it_has_caught_up_once() {
    let full = BLOCKS_MAX as u64;
    let all = blocks("gw-2", full + 2, 1);
    let mut gateway = start(true);
    gateway.announce("gw-2", &all[..=BLOCKS_MAX]);
    assert!(gateway.history.may_lack_blocks(true), "the new holder is not counted yet");
    assert!(!tick(&mut gateway, &["gw-2"], &[]));

    let (seq, _) = gateway.serve(&all);
    gateway.confirm(seq);
    assert_eq!(gateway.history.lag(), Some(HistoryLag { is_filling: true, blocks: full, blocks_total: full + 1 }));
    assert!(!tick(&mut gateway, &["gw-2"], &[]));

    let (seq, _) = gateway.serve(&all);
    gateway.confirm(seq);
    assert_eq!(gateway.history.lag(), None);
    assert!(tick(&mut gateway, &["gw-2"], &[]));

    // The next hourly block.
    gateway.announce("gw-2", &all);
    tick(&mut gateway, &["gw-2"], &[]);
    assert_eq!(gateway.history.lag(), None);
}

#[test]
fn the_history_of_a_new_cluster_is_filled_at_once() {
    let mut gateway = start(true);
    assert!(gateway.history.may_lack_blocks(false) && !gateway.history.may_lack_blocks(true));
    assert!(tick(&mut gateway, &["gw-2", "gw-3"], &[]));
    assert_eq!(gateway.history.lag(), None);
}

#[test]
fn filling_goes_on_when_the_only_holder_starts_late_or_restarts() {
    let mut gateway = start(true);
    assert!(!tick(&mut gateway, &["gw-3"], &["gw-2"]));

    gateway.announce("gw-2", &blocks("gw-2", 5, 1));
    assert!(!tick(&mut gateway, &["gw-3"], &["gw-2"]));
    assert_eq!(gateway.history.lag(), None, "only living gateways count");

    tick(&mut gateway, &["gw-2", "gw-3"], &[]);
    assert_eq!(gateway.history.lag(), Some(HistoryLag { is_filling: true, blocks: 0, blocks_total: 5 }));
}

#[test]
fn any_other_lag_is_reported_after_a_minute_and_not_as_filling() {
    let all = blocks("gw-2", 5, 1);
    let mut gateway = start(false);
    gateway.announce("gw-2", &all);
    for _ in 0..=60 {
        tick(&mut gateway, &["gw-2"], &[]);
        assert_eq!(gateway.history.lag(), None);
        gateway.pass(Duration::from_secs(1));
    }

    tick(&mut gateway, &["gw-2"], &[]);
    assert_eq!(gateway.history.lag(), Some(HistoryLag { is_filling: false, blocks: 0, blocks_total: 5 }));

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

    assert!(tick(&mut gateway, &["gw-2"], &[]));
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
    tick(&mut gateway, &alive, &[&replica]);

    assert!(gateway.history.replicas_of(&name(origin)).any(|replica| *replica == name("gw-1")));
    assert_eq!(gateway.history.lag(), None);
}
