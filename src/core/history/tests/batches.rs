//! Fetched blocks are written in batches.

use super::*;
use crate::history::batch::{BLOCKS_MAX, BYTES_MAX, OPEN_TIME_MAX};

/// A gateway that has just learned that `gw-2` holds these blocks.
fn fetching(blocks: &[Block]) -> Gateway {
    let mut gateway = Gateway::start(RecoveredHistory::default());
    gateway.set_members(&["gw-2"], &[]);
    gateway.announce("gw-2", blocks);
    gateway
}

#[test]
fn a_long_chain_takes_one_write_for_each_batch() {
    let full = BLOCKS_MAX as u64;
    let all = blocks("gw-2", full + 3, 10);
    let mut gateway = fetching(&all);

    let (seq, written) = gateway.serve(&all);
    assert_eq!(written, Vec::from_iter(1..=full));
    assert_eq!(gateway.history.chain_length(&chain("gw-2")), 0, "a block counts once it is durable");

    gateway.confirm(seq);
    let (seq, written) = gateway.serve(&all);
    assert_eq!(written, Vec::from_iter(full + 1..=full + 3));
    gateway.confirm(seq);
    assert_eq!(gateway.history.heads()[&chain("gw-2")], all.last().unwrap().head());
}

#[test]
fn a_single_block_is_written_without_a_wait() {
    let all = blocks("gw-2", 1, 10);
    assert_eq!(fetching(&all).serve(&all).1, [1]);
}

#[test]
fn large_blocks_make_short_batches() {
    let all = blocks("gw-2", 3, BYTES_MAX as usize / 2);
    assert_eq!(fetching(&all).serve(&all).1, [1, 2]);
}

#[test]
fn a_congested_link_carries_one_chunk_at_a_time_and_its_blocks_reach_the_disk_soon() {
    let all = blocks("gw-2", 9, 100_000);
    let mut gateway = fetching(&all);

    let mut chunks = 0;
    while gateway.serve_chunk(&all) {
        chunks += 1;
        gateway.advance_time(OPEN_TIME_MAX);
        gateway.report_congestion("gw-2");
    }

    assert_eq!((chunks, gateway.take_write().1), (4, vec![1, 2]));
}

#[test]
fn no_second_batch_queues_up_behind_a_slow_disk() {
    let all = blocks("gw-2", BLOCKS_MAX as u64 + 1, 10);
    let mut gateway = fetching(&all);
    gateway.serve(&all);

    gateway.advance_time(Duration::from_secs(60));
    gateway.act(History::on_deadline);
    gateway.announce("gw-2", &all);

    assert_eq!(gateway.take_requests(), []);
    assert!(gateway.effects.is_empty());
}

#[test]
fn a_batch_ends_before_a_block_with_a_wrong_payload_or_parent() {
    let forgeries: [fn(&mut Block); 2] =
        [|block| block.payload = Some(vec![0; 10]), |block| block.header.parent = Hash::of(b"other")];
    for forge in forgeries {
        let mut all = blocks("gw-2", 5, 10);
        forge(&mut all[3]);
        assert_eq!(fetching(&all).serve(&all).1, [1, 2, 3]);
    }
}

#[test]
fn the_blocks_so_far_are_written_if_the_holder_dies_or_falls_silent() {
    let faults: [fn(&mut Gateway); 2] = [
        |gateway| gateway.set_members(&[], &["gw-2"]),
        |gateway| {
            gateway.now.mono = gateway.history.deadline();
            gateway.act(History::on_deadline);
        },
    ];
    for fault in faults {
        let all = blocks("gw-2", 5, 10);
        let mut gateway = fetching(&all);
        assert!(gateway.serve_chunk(&all) && gateway.serve_chunk(&all));

        fault(&mut gateway);

        assert_eq!(gateway.take_write().1, [1, 2]);
    }
}

#[test]
fn a_batch_that_cannot_be_written_is_fetched_again_after_a_pause() {
    let all = blocks("gw-2", 3, 10);
    let mut gateway = fetching(&all);
    let (seq, _) = gateway.serve(&all);

    gateway.act(|history, cx| history.on_kept(cx, seq, Err("the disk is full".into())));
    gateway.announce("gw-2", &all);
    assert_eq!(gateway.take_requests(), []);

    gateway.now.mono = gateway.history.deadline();
    gateway.act(History::on_deadline);
    assert_eq!(gateway.serve(&all).1, [1, 2, 3]);
}

#[test]
fn damaged_blocks_are_repaired_one_by_one() {
    let all = blocks("gw-2", 3, 10);
    let mut gateway = fetching(&all);
    let (seq, _) = gateway.serve(&all);
    gateway.confirm(seq);

    for Block { header, .. } in &all[..2] {
        gateway.act(|history, cx| history.on_damaged(cx, chain("gw-2"), header.number, header.id()));
    }

    for number in 1..=2 {
        let (seq, written) = gateway.serve(&all);
        assert_eq!(written, [number]);
        gateway.confirm(seq);
    }
    assert!((1..=3).all(|number| gateway.history.has_intact_block(&chain("gw-2"), number)));
}
