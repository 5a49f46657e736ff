//! Copies of other gateways' tails.

use super::*;

/// A segment of `gw-2`, which has restarted after the second segment of its first incarnation.
fn segment(position: TailPosition) -> Arc<Segment> {
    let samples = sensorctl_series::pack(&Series::new());
    if position == at(2, 1) {
        return Arc::new(Segment::first(position, samples, (StoreId(1), at(1, 2))));
    }
    Arc::new(Segment { position, samples })
}

/// A replica that has the tail of `gw-2`, and none of its blocks.
fn replica(alive: &[&str]) -> Gateway {
    let mut gateway = Gateway::start(RecoveredHistory::default());
    gateway.set_members(alive, &[]);
    let segments = [at(1, 1), at(1, 2), at(2, 1), at(2, 2)].map(segment).to_vec();
    let tail = HistoryTail { chain: chain("gw-2"), before: at(1, 2), segments, confirm: None, last: false };
    gateway.receive("gw-2", HistoryMessage::HistoryTail(tail));
    gateway
}

fn following(gateway: &Gateway, after: TailPosition) -> Vec<TailPosition> {
    gateway.history.segments_following(&chain("gw-2"), after).iter().map(|segment| segment.position).collect()
}

#[test]
fn a_stand_in_does_not_deliver_past_blocks_that_it_lacks() {
    let mut gateway = replica(&["gw-2"]);
    assert_eq!(following(&gateway, at(1, 1)), [at(1, 2), at(2, 1), at(2, 2)]);

    // The header of a block makes the replica drop the first incarnation.
    let block = Block { payload: None, ..blocks("gw-2", 2, 1).remove(1) };
    let header = HistoryBlock {
        chain: chain("gw-2"),
        number: 2,
        block: Some(Box::new(block)),
        pruned: false,
        damaged: false,
        offset: u64::MAX,
        data: Vec::new(),
        holdings: None,
    };
    gateway.receive("gw-2", HistoryMessage::HistoryBlock(header));

    assert_eq!(following(&gateway, at(1, 1)), []);
    assert_eq!(following(&gateway, at(1, 2)), [at(2, 1), at(2, 2)], "the target has all that is in the blocks");
}

/// The seconds in which each of the `alive` gateways is asked for the tail of the dead `gw-2`, within 70 s. The link to
/// `gw-3` is congested.
fn catch_up_requests(alive: &[&str]) -> BTreeMap<NodeId, Vec<u64>> {
    let mut gateway = replica(&["gw-2"]);
    let alive: BTreeSet<NodeId> = alive.iter().map(|node| name(node)).collect();
    let recently_alive = BTreeSet::from(["gw-1", "gw-2"].map(name));

    let mut asked = BTreeMap::<_, Vec<_>>::new();
    for second in 0..70 {
        gateway.report_congestion("gw-3");
        gateway.act(|history, cx| history.on_members(cx, alive.clone(), recently_alive.clone(), |_| false, |_| false));
        for (to, _) in gateway.take_requests() {
            asked.entry(to).or_default().push(second);
        }
        gateway.advance_time(Duration::from_secs(1));
    }
    asked
}

#[test]
fn a_congested_replica_is_asked_for_the_tail_of_a_dead_gateway_every_30_s() {
    assert_eq!(catch_up_requests(&["gw-1", "gw-3"])[&name("gw-3")], [0, 30, 60]);
}

#[test]
fn requests_to_a_fast_replica_and_to_a_congested_one_do_not_delay_each_other() {
    let asked = catch_up_requests(&["gw-3", "gw-4"]);
    assert_eq!(asked[&name("gw-3")], [0, 30, 60]);
    assert_eq!(asked[&name("gw-4")], Vec::from_iter((0..70).step_by(2)));
}
