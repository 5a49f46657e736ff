//! Voters on slow disks, and on disks that hang (C8, C14), with default timers.

use crate::cluster::test_site::{SECOND, Site};
use sensorctl_core::interface::event::Command;

const FLUSH_US: u64 = 2 * SECOND;
const COMMIT_LIMIT_US: u64 = 15 * SECOND + 20 * FLUSH_US;

impl Site {
    /// Makes these disks slow, and lets their gateways measure that.
    fn slow_down_disks(&mut self, members: impl IntoIterator<Item = usize>) {
        for member in members {
            self.0.members[member].flush_us = Some(FLUSH_US);
        }
        for _ in 0..3 {
            self.commit_within(0, COMMIT_LIMIT_US).expect("the region commits");
        }
        self.pass(5 * FLUSH_US);
    }

    /// The disk of a leader hangs in a write for 20 s. Returns the time until that leader has stepped down.
    fn hang_disk(&mut self, leader: usize) -> u64 {
        let now = self.0.queue.now();
        self.0.members[leader].disk.delay_until(now + 20 * SECOND);
        self.put(leader, 1);

        let waits = |site: &Self| site.0.members[leader].disk.unsynced() > 0;
        self.until(10 * SECOND, waits).expect("it writes");
        self.until(20 * SECOND, |site| !site.node(leader).is_leader()).expect("it steps down")
    }
}

#[test]
fn a_sole_voter_on_a_slow_disk_commits_and_stays_the_leader() {
    let mut site = Site::of_voters(1);
    site.slow_down_disks([0]);
    let term = site.term(0);

    for _ in 0..5 {
        site.commit_within(0, COMMIT_LIMIT_US).expect("it commits");
    }

    assert_eq!(site.term(0), term);
}

#[test]
#[ignore = "long"]
fn a_leader_whose_fast_disk_hangs_steps_down_after_a_second_each_time() {
    for voters in [1, 3] {
        let mut site = Site::of_voters(voters);

        for _ in 0..3 {
            let took = site.hang_disk(0);
            assert!(took <= SECOND + SECOND / 5, "{took} µs with {voters} voters");
            let successor = site.until(SECOND + SECOND / 5, |site| site.leader().is_some());
            assert_eq!(
                successor.is_some(),
                voters > 1,
                "a sole voter stays without a leader, so that alarms go out (W7)"
            );

            site.pass(25 * SECOND);
            site.move_leader(0);
        }
    }
}

#[test]
fn a_leader_whose_slow_disk_hangs_steps_down_too() {
    let mut site = Site::of_voters(1);
    site.slow_down_disks([0]);

    assert!(site.hang_disk(0) <= 4 * FLUSH_US + SECOND / 5);
}

#[test]
#[ignore = "long"]
fn voters_replace_their_leader_whichever_of_them_have_slow_disks() {
    for (voters, slow) in [(3, 0..3), (3, 2..3), (5, 0..5), (5, 3..5), (5, 2..5)] {
        for closes_links in [true, false] {
            let mut site = Site::of_voters(voters);
            site.slow_down_disks(slow.clone());
            let leader = site.leader().unwrap();

            site.0.crash(leader, closes_links);

            let survivor = (leader + 1) % voters;
            let took = site.commit_within(survivor, COMMIT_LIMIT_US);
            assert!(took.is_some(), "{slow:?} of {voters} are slow");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_slow_disk_delays_no_election_among_the_fast_voters() {
    let mut site = Site::of_voters(5);
    site.slow_down_disks([4]);

    site.0.crash(0, false);

    site.until(2 * SECOND, |site| site.leader().is_some()).expect("the fast voters elect a leader");
}

#[test]
fn the_leadership_can_be_moved_among_slow_disks() {
    let mut site = Site::of_voters(3);
    site.slow_down_disks(0..3);
    let next = (site.leader().unwrap() + 1) % 3;

    site.0.on_operate(Some(next), Command::TakeOver { top: false });

    site.until(8 * FLUSH_US, |site| site.leader() == Some(next)).expect("it takes over");
}

#[test]
fn a_candidate_that_hears_no_answers_does_not_hold_back_voters_on_slow_disks() {
    let mut site = Site::of_voters(5);
    site.slow_down_disks(0..5);
    let leader = site.leader().unwrap();
    let deaf = (leader + 1) % 5;

    for other in (0..5).filter(|other| *other != deaf) {
        site.0.net.block(other, deaf);
    }
    site.0.crash(leader, false);

    site.commit_within((leader + 2) % 5, COMMIT_LIMIT_US).expect("the other three commit");
}
