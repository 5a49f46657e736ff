//! Who takes over the border of a small region, and the faults that must not move it (B1).

use crate::cluster::test_fleet::{Fleet, Shape};
use crate::cluster::test_site::SECOND;
use sensorctl_core::interface::params::UplinkKind::Unmetered;

const BORDER: &str = "@border";
const HUB: usize = 0;
const VOTER: usize = 1;
const OBSERVER: usize = 2;

/// A hub of one, and a site with one voter.
fn with_site(size: usize, has_outpost: bool, seed: u64) -> Fleet {
    let regions = &[(1, Unmetered), (size, Unmetered)];
    let fleet = Fleet::new(Shape { regions, voters: 1, has_outpost, seed, ..Shape::default() });
    assert_eq!(fleet.claims(), [(VOTER, 1)], "only a voter makes the first claim");
    fleet
}

impl Fleet {
    /// The site's gateways that have claimed its border, each with its term, as the hub knows them.
    fn claims(&self) -> Vec<(usize, u64)> {
        let entries = self.site.node(HUB).replica().of_channel(BORDER);
        let claims = entries.map(|(node, entry)| {
            let claim: serde_json::Value = entry.value.read().unwrap();
            (self.site.0.by_name[node], claim["term"].as_u64().unwrap())
        });
        claims.filter(|(member, _)| *member != HUB).collect()
    }
}

#[test]
fn an_observer_succeeds_a_hung_border_gateway_and_hands_the_border_back_if_it_hangs_itself() {
    // An outpost is no third gateway.
    for has_outpost in [false, true] {
        let mut fleet = with_site(2, has_outpost, 1);

        for (hung, other, claims) in [(VOTER, OBSERVER, [1, 2]), (OBSERVER, VOTER, [3, 2])] {
            fleet.pause(hung, 20 * SECOND);
            fleet.time_to(other, &[HUB], 7 * SECOND / 2).expect("the reading leaves the site in time");
            fleet.time_to(HUB, &[other], SECOND).expect("the hub's readings arrive");

            fleet.pass(30 * SECOND);
            assert_eq!(fleet.claims(), [(VOTER, claims[0]), (OBSERVER, claims[1])]);
            assert_eq!(fleet.view(other).border_links.len(), 1);
            assert_eq!(std::mem::take(&mut fleet.taken_for_dead), [hung].into());
        }
    }
}

#[test]
#[ignore = "long"]
fn a_voter_takes_the_border_back_from_an_observer_that_reaches_no_other_region() {
    let mut fleet = with_site(2, false, 1);
    fleet.stall(OBSERVER, [HUB], 3600 * SECOND);
    fleet.pass(20 * SECOND);

    fleet.pause(VOTER, 4 * SECOND);
    fleet.pass(60 * SECOND);
    assert_eq!(fleet.claims(), [(VOTER, 3), (OBSERVER, 2)]);
    assert_eq!(fleet.view(VOTER).border_links.len(), 1);
}

#[test]
fn an_outpost_never_takes_the_border() {
    let mut fleet = with_site(1, true, 1);
    fleet.hang(VOTER);
    fleet.pass(30 * SECOND);

    let outpost = &fleet.site.0.members[2].id;
    assert!(fleet.site.node(2).replica().of_channel(BORDER).all(|(node, _)| node != outpost));
}

#[test]
#[ignore = "long"]
fn a_pause_of_the_other_gateway_moves_no_border() {
    let mut fleet = with_site(2, false, 1);
    for seconds in [1, 3, 6, 20, 3] {
        fleet.pause(OBSERVER, seconds * SECOND);
        fleet.pass((seconds + 15) * SECOND);
        assert_eq!(fleet.claims(), [(VOTER, 1)], "after {seconds} s");
    }
}

#[test]
#[ignore = "long"]
fn a_broken_cable_between_the_two_moves_the_border_at_most_once_and_all_readings_arrive() {
    for seed in 1..4 {
        let mut fleet = with_site(2, false, seed);
        fleet.stall(VOTER, [OBSERVER], 3600 * SECOND);

        for _ in 0..8 {
            for member in [VOTER, OBSERVER] {
                fleet.time_to(member, &[HUB], 20 * SECOND).expect("the reading arrives");
                fleet.pass(10 * SECOND);
            }
        }
        assert!(fleet.claims().iter().all(|(_, term)| *term <= 2), "seed {seed}: {:?}", fleet.claims());
    }
}

#[test]
#[ignore = "long"]
fn one_accuser_is_not_enough_while_a_third_gateway_runs() {
    let regions = &[(1, Unmetered), (3, Unmetered)];
    let mut fleet = Fleet::new(Shape { regions, voters: 3, ..Shape::default() });
    let before = fleet.claims();

    fleet.stall(1, [2], 20 * SECOND);
    fleet.pass(30 * SECOND);
    assert_eq!(fleet.claims(), before);

    fleet.site.0.crash(3, true);
    fleet.pass(10 * SECOND);
    fleet.hang(1);
    fleet.until(3 * SECOND, |fleet| fleet.claims() == [(1, 1), (2, 2)]).expect("the last gateway takes over");
}
