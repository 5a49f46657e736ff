//! A voter or a leader behind a slow link (L11, C15), with default timers.

use crate::cluster::test_site::{CHECKPOINT_MS, SECOND, Site};
use sensorctl_core::interface::event::Ack;

/// The gateway behind the link, unless a test names another.
const SLOW: usize = 2;
const SLOW_KBIT: u64 = 256;
const FAST_KBIT: u64 = 1_000_000;
const SENSORS: usize = 2_000;

impl Site {
    /// Like [`Site::with_slow_link`], with a slow voter that has just started, and lacks a reading of each sensor.
    fn catching_up(slow_link_kbit: u64, checkpoint_ms: u64) -> Self {
        let mut site = Self::with_slow_link(slow_link_kbit, checkpoint_ms);
        site.0.crash(SLOW, true);
        site.pass(5 * SECOND);
        site.put(0, SENSORS);
        site.pass(15 * SECOND);

        site.0.net.bytes_to_slow_member = 0;
        site.0.start(SLOW);
        site
    }

    /// Each second, each of these gateways writes more than a link of 64 kbit/s carries.
    fn overload(&mut self, members: &[usize], seconds: u64) {
        for _ in 0..seconds {
            for member in members {
                self.put(*member, 150);
            }
            self.pass(SECOND);
        }
    }

    fn has_caught_up(&self) -> bool {
        self.committed(SLOW) == self.committed(0) && self.node(SLOW).replica().len() >= SENSORS
    }
}

#[test]
#[ignore = "long"]
fn a_slow_voter_catches_up_for_about_the_size_of_what_it_lacks() {
    // A voter that is off is repaired. One that runs gets the readings by push.
    let after_restart: fn(u64) -> Site = |kbit| Site::catching_up(kbit, CHECKPOINT_MS);
    let while_running: fn(u64) -> Site = |kbit| {
        let mut site = Site::with_slow_link(kbit, CHECKPOINT_MS);
        site.0.net.bytes_to_slow_member = 0;
        site.put(0, SENSORS);
        site.until(2 * SECOND, |site| {
            site.node(0).group().unwrap().committed().unwrap().header().counts.readings as usize >= SENSORS
        })
        .unwrap();
        site
    };

    for begin in [after_restart, while_running] {
        let [fast, slow] = [FAST_KBIT, SLOW_KBIT].map(|kbit| {
            let mut site = begin(kbit);
            let term = site.term(0);
            let took = site.until(120 * SECOND, Site::has_caught_up).expect("it catches up");
            // The history follows. The time is the same for both, so that heartbeats count alike.
            site.pass(60 * SECOND - took);
            assert_eq!(site.term(0), term, "no election");
            assert_eq!(site.node(0).condition(site.0.members[0].clock.now(site.0.queue.now())).breaking, []);
            (site.0.net.bytes_to_slow_member, took)
        });

        println!("fast: {} bytes; slow: {} bytes in {} ms", fast.0, slow.0, slow.1 / 1000);
        assert!(10 * slow.0 <= 13 * fast.0, "{} bytes instead of {}", slow.0, fast.0);
        assert!(slow.1 <= 2 * fast.0 * 8_000 / SLOW_KBIT, "{} µs for {} bytes", slow.1, fast.0);
    }
}

#[test]
#[ignore = "long"]
fn the_slow_voter_and_one_other_commit_after_one_election_at_most() {
    for (lost, survivor, elections) in [(1, 0, 0), (0, 1, 1)] {
        let mut site = Site::catching_up(SLOW_KBIT, CHECKPOINT_MS);
        site.pass(3 * SECOND);
        let (term, before) = (site.term(survivor), site.committed(survivor));

        site.0.crash(lost, true);
        site.put(survivor, 1);

        site.until(60 * SECOND, |site| site.committed(survivor) > before).expect("the two commit");
        assert_eq!(site.term(survivor), term + elections);
    }
}

#[test]
#[ignore = "long"]
fn a_slow_voter_delays_no_commit_and_catches_up_although_checkpoints_follow_each_other_quickly() {
    let mut site = Site::catching_up(SLOW_KBIT, 1_000);
    let (term, wanted) = (site.term(0), site.committed(0));
    // Otherwise the fast voter sometimes takes a second to check a body.
    site.0.computes_at_once = true;

    for _ in 0..25 {
        let before = site.committed(0);
        site.put(0, 1);
        site.until(15 * SECOND, |site| site.accepted(0) > before).expect("the leader proposes");
        site.until(SECOND / 4, |site| site.committed(0) > before).expect("the others commit");
    }

    assert!(site.committed(SLOW) >= wanted);
    assert_eq!(site.term(0), term);
}

#[test]
#[ignore = "long"]
fn a_peer_that_hangs_in_the_middle_of_a_transfer_is_given_up_in_time_and_another_is_asked() {
    let mut site = Site::catching_up(SLOW_KBIT, CHECKPOINT_MS);
    site.pass(2 * SECOND);
    let wanted = site.committed(0);
    assert!(site.committed(SLOW) < wanted);

    // Without a FIN, like a machine that loses power.
    site.0.crash(0, false);

    let leader = site.0.members[0].id.clone();
    let is_suspected =
        |site: &Site| site.node(SLOW).liveness_of(&leader) != Some(sensorctl_core::interface::view::Liveness::Alive);
    site.until(2 * SECOND + SECOND / 10, is_suspected).expect("the link is silent");
    let has_all = |site: &Site| site.committed(SLOW) >= wanted && site.node(SLOW).replica().len() >= SENSORS;
    site.until(60 * SECOND, has_all).expect("the other voter has it too");
}

#[test]
#[ignore = "long"]
fn a_leader_behind_a_slow_link_gives_way_also_after_it_was_moved_back() {
    let mut site = Site::of_voters(3);

    for _ in 0..2 {
        site.0.net.limit_bandwidth(0, 64);
        site.overload(&[1, 2], 8);
        assert!(matches!(site.leader(), Some(1 | 2)), "{:?} leads", site.leader());

        site.0.net.lift_bandwidth_limit();
        site.pass(25 * SECOND);
        site.move_leader(0);
    }
}

#[test]
#[ignore = "long"]
fn a_fast_leader_stays_while_one_voter_is_slow_even_if_the_other_hangs() {
    let mut site = Site::of_voters(3);
    let term = site.term(0);
    site.0.net.limit_bandwidth(SLOW, 64);
    site.overload(&[SLOW], 10);

    site.0.crash(1, false);
    site.overload(&[SLOW], 10);

    assert_eq!((site.leader(), site.term(0)), (Some(0), term));
}

#[test]
#[ignore = "long"]
fn the_leadership_does_not_pass_back_and_forth_if_all_links_are_slow() {
    let mut site = Site::of_voters(3);
    let elections = site.0.elections;
    for member in 0..3 {
        site.0.net.limit_bandwidth(member, 64);
    }

    // Each gateway sends more than its links carry, in frames that are too short to make a follower campaign.
    for _ in 0..100 {
        for member in 0..3 {
            site.put(member, 30);
        }
        site.pass(SECOND / 2);
    }

    assert!(site.0.elections <= elections + 1, "{} elections", site.0.elections - elections);
    assert!(site.leader().is_some());
}

#[test]
#[ignore = "long"]
fn the_proposal_of_a_deposed_leader_holds_back_no_voter() {
    let mut site = Site::of_voters(3);
    let before = site.accepted(0);
    site.0.put_values(1, (0..SENSORS).map(|n| format!("shelf-{n}/temp")), Ack::Memory);
    site.pass(10 * SECOND);

    // The body would take minutes.
    site.0.net.limit_bandwidth(0, 8);
    site.put(0, 1);
    site.until(15 * SECOND, |site| site.accepted(0) > before).expect("the leader proposes");
    let abandoned = site.accepted(0);
    site.until(5 * SECOND, |site| matches!(site.leader(), Some(1 | 2))).expect("a fast voter leads");

    site.put(1, 1);
    site.until(12 * SECOND, |site| site.committed(1) >= abandoned).expect("the fast voters commit");
}

#[test]
#[ignore = "long"]
fn a_leader_gives_way_if_one_connection_delays_all_others_but_not_for_a_delay_alone() {
    let mut site = Site::of_voters(3);
    let term = site.term(0);

    // Round trips to the leader take about a third of a second.
    site.0.net.slow_down(0, 400);
    site.pass(10 * SECOND);
    assert_eq!((site.leader(), site.term(0)), (Some(0), term));

    site.0.net.limit_bandwidth(SLOW, 1_000);
    for _ in 0..3 {
        site.put(SLOW, 500);
        site.pass(2 * SECOND);
    }
    assert!(site.term(1) > term);
}
