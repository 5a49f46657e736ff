//! Which holder is asked for a block.

use super::*;
use crate::history::fetch::ANSWER_TIMEOUT;

const HOLDERS: [&str; 2] = ["gw-2", "gw-3"];

/// Fetches 60 blocks of `gw-2` from both holders. `answers` says whether a holder answers after so many timeouts.
/// Returns the number of timeouts.
fn timeouts_of_a_fetch(answers: impl Fn(&str, u32) -> bool) -> u32 {
    let all = blocks("gw-2", 60, 10);
    let mut gateway = Gateway::start(RecoveredHistory::default());
    gateway.set_members(&HOLDERS, &[]);
    for holder in HOLDERS {
        gateway.announce(holder, &all);
    }

    let mut timeouts = 0;
    while gateway.history.chain_length(&chain("gw-2")) < all.len() as u64 {
        match gateway.take_requests().pop() {
            Some((to, HistoryFetch { chain, part: Part::Block(number, offset) })) if answers(to.as_str(), timeouts) => {
                let block = all.get(number as usize - 1);
                gateway.receive(to.as_str(), fetch::chunk(&chain, number, offset, block, false));
            }
            Some(_) => {
                timeouts += 1;
                assert!(timeouts < 100, "the fetch is stuck");
                gateway.advance_time(ANSWER_TIMEOUT);
                gateway.act(|history, cx| history.tick_fetch(cx));
            }
            None => {
                let (seq, _) = gateway.take_write();
                gateway.confirm(seq);
            }
        }
    }

    assert!(gateway.history.fetching.silent_holders.is_empty(), "the next fetch may ask every holder");
    timeouts
}

#[test]
fn a_holder_that_does_not_answer_costs_at_most_one_timeout() {
    for silent in HOLDERS {
        assert!(timeouts_of_a_fetch(|holder, _| holder != silent) <= 1, "{silent}");
    }
}

#[test]
fn a_holder_that_was_silent_is_asked_again_if_no_other_answers() {
    for returning in HOLDERS {
        let timeouts = timeouts_of_a_fetch(|holder, timeouts| holder == returning && timeouts >= 2);
        assert!((2..=3).contains(&timeouts), "{returning}: {timeouts}");
    }
}

#[test]
fn a_guest_is_asked_once_the_holders_of_the_region_are_silent() {
    let all = blocks("shop-1", 1, 10);
    let Header { node, store, number, .. } = all[0].header.clone();
    let mut gateway = Gateway::start(RecoveredHistory::default());
    gateway.set_members(&["gw-2"], &[]);
    gateway.announce("gw-2", &all);
    let chains = Chains { chains: vec![Chain { node, store, number, id: Hash::of(b"") }] };
    gateway.act(|history, cx| assert!(history.on_guest(cx, chain("shop-1"), chains)));
    assert_eq!(gateway.take_requests()[0].0, name("gw-2"));

    gateway.advance_time(ANSWER_TIMEOUT);
    gateway.act(|history, cx| history.tick_fetch(cx));

    assert_eq!(gateway.take_requests()[0].0, name("shop-1"));
}
