//! Filtered and metered sites whose hub loses a gateway, and the faults that must move nothing (M3, M9, M10).

use crate::cluster::test_fleet::{Fleet, Shape};
use crate::cluster::test_site::SECOND;
use sensorctl_core::interface::event::Ack;
use sensorctl_core::interface::params::UplinkKind::{self, Filtered, Metered, Unmetered};

/// A hub, and one site whose first gateway has the number `hub`.
fn hub_and_site(hub: usize, size: usize, uplink: UplinkKind, seed: u64) -> Fleet {
    let regions = &[(hub, Unmetered), (size, uplink)];
    Fleet::new(Shape { regions, voters: if hub == 2 { 1 } else { 3 }, seed, ..Shape::default() })
}

fn others(hub: usize, victim: usize) -> Vec<usize> {
    (0..hub).filter(|member| *member != victim).collect()
}

impl Fleet {
    /// Lets the uplink of a site's gateway end at this gateway of the hub.
    fn move_uplink(&mut self, member: usize, hub: usize, peer: usize) {
        if self.uplink(member).unwrap().0 != peer {
            self.stall(member, others(hub, peer), 100 * SECOND);
            self.pass(130 * SECOND);
        }
        assert_eq!(self.uplink(member).unwrap().0, peer);
        self.suspected.clear();
        self.taken_for_dead.clear();
    }
}

#[test]
fn a_site_finds_the_observer_of_its_hub_and_stays_there() {
    for uplink in [Filtered, Metered] {
        let mut fleet = hub_and_site(2, 1, uplink, 1);
        fleet.move_uplink(2, 2, 0);

        fleet.site.0.crash(0, true);
        fleet.time_to(2, &[1], 5 * SECOND).expect("the reading reaches the observer");
        let link = fleet.uplink(2);

        fleet.site.0.start(0);
        fleet.pass(30 * SECOND);
        assert_eq!(fleet.uplink(2), link, "{uplink:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_site_prefers_living_voters_to_observers() {
    for seed in 1..4 {
        let mut fleet =
            Fleet::new(Shape { regions: &[(4, Unmetered), (1, Filtered)], voters: 3, seed, ..Shape::default() });
        let (peer, _) = fleet.uplink(4).unwrap();

        fleet.hang(peer);
        fleet.time_to(4, &[3], 4 * SECOND).unwrap();

        let (peer, _) = fleet.uplink(4).unwrap();
        assert!(fleet.site.node(peer).group().unwrap().is_voter(), "seed {seed}");
    }
}

#[test]
#[ignore = "long"]
fn after_its_own_outage_a_site_dials_gateways_that_it_takes_for_dead() {
    let mut fleet = Fleet::new(Shape { regions: &[(4, Unmetered), (1, Filtered)], voters: 3, ..Shape::default() });
    fleet.stall(4, [0, 1, 3], 3600 * SECOND);
    fleet.stall(4, [2], 90 * SECOND);
    fleet.pass(24 * SECOND);
    assert!(!fleet.suspected.contains(&3), "a site need not be able to dial an observer");
    fleet.pass(65 * SECOND);
    assert!(fleet.taken_for_dead.contains(&2));

    fleet.time_to(4, &[2], 60 * SECOND).expect("the site is back");
}

#[test]
#[ignore = "long"]
fn of_the_uplinks_that_a_site_opens_at_once_exactly_one_stays() {
    for seed in 1..4 {
        let mut fleet = hub_and_site(3, 3, Filtered, seed);
        let holders = |fleet: &Fleet| (3..6).filter(|member| !fleet.links_to_hub(*member).is_empty()).count();
        (3..6).for_each(|member| fleet.site.0.crash(member, true));
        fleet.pass(5 * SECOND);
        (3..6).for_each(|member| fleet.site.0.start(member));

        fleet.until(5 * SECOND, |fleet| holders(fleet) > 1).expect("several gateways dial the hub");
        assert_eq!(fleet.until(10 * SECOND, |fleet| holders(fleet) == 0), None, "seed {seed}");
        assert_eq!(holders(&fleet), 1, "seed {seed}");
    }
}

#[test]
fn a_filtered_site_leaves_a_hung_gateway_within_seconds_and_suspects_no_other() {
    for (hub, size) in [(2, 1), (3, 3)] {
        let mut fleet = hub_and_site(hub, size, Filtered, 1);
        let (peer, _) = (hub..hub + size).find_map(|member| fleet.uplink(member)).unwrap();

        // The second reading comes too soon for a poll of its own.
        fleet.time_to(hub, &[peer], SECOND).unwrap();
        fleet.hang(peer);
        fleet.time_to(hub, &others(hub, peer), 7 * SECOND / 2).expect("the reading arrives in time");

        fleet.pass(20 * SECOND);
        assert_eq!([fleet.suspected, fleet.taken_for_dead], [[peer].into(), [peer].into()]);
    }
}

#[test]
#[ignore = "long"]
fn a_site_that_reaches_no_other_gateway_keeps_its_uplink_and_suspects_nobody() {
    for (uplink, seconds) in [(Filtered, 5), (Metered, 10)] {
        let mut fleet = hub_and_site(3, 1, uplink, 1);
        let link = fleet.uplink(3);

        fleet.stall(3, 0..3, seconds * SECOND);
        fleet.site.0.put_values(3, ["door".to_owned()], Ack::Peers(1));
        fleet.pass(30 * SECOND);

        assert_eq!((fleet.uplink(3), &fleet.suspected), (link, &[].into()), "{uplink:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_metered_site_times_only_the_batches_that_it_sends_at_once() {
    let mut fleet = hub_and_site(3, 1, Metered, 1);
    let (peer, link) = fleet.uplink(3).unwrap();
    fleet.time_to(3, &[peer], 50 * SECOND).unwrap();

    fleet.write(3);
    fleet.pass(40 * SECOND);
    fleet.stall(3, [peer], 18 * SECOND);
    fleet.pass(30 * SECOND);
    assert_eq!(fleet.uplink(3), Some((peer, link)));

    fleet.stall(3, [peer], 18 * SECOND);
    fleet.site.0.put_values(3, ["door".to_owned()], Ack::Peers(1));
    let took = fleet.until(6 * SECOND, |fleet| fleet.uplink(3).is_some_and(|(other, _)| other != peer));
    assert!(took >= Some(5 * SECOND), "{took:?}");

    fleet.pass(70 * SECOND);
    assert_eq!(fleet.suspected, [].into(), "the former peer knows that the site has left on purpose");
}

#[test]
#[ignore = "long"]
fn a_backlog_on_a_slow_uplink_moves_nothing() {
    // Long frames, and short ones that take too little time for a report.
    for (uplink, sensors, writes) in [(Filtered, 4000, 1), (Filtered, 5, 400), (Metered, 4000, 1)] {
        let mut fleet = hub_and_site(3, 1, uplink, 1);
        let (peer, link) = fleet.uplink(3).unwrap();
        fleet.site.0.net.limit_bandwidth(3, 32);

        for write in 0..writes {
            fleet.site.0.put_values(3, (0..sensors).map(|n| format!("shelf-{write}-{n}/temp")), Ack::Peers(1));
            fleet.pass(SECOND / 50);
        }
        let has_all = |fleet: &Fleet| fleet.view(peer).readings >= sensors * writes;
        let took = (1..120).find(|_| {
            fleet.pass(SECOND);
            has_all(&fleet)
        });

        assert!(took > Some(6), "{uplink:?}, {sensors}: the backlog lasts for {took:?} s");
        assert_eq!(fleet.uplink(3), Some((peer, link)), "{uplink:?}, {sensors}");
    }
}

#[test]
#[ignore = "long"]
fn a_pause_during_a_backlog_moves_nothing_but_a_hung_gateway_is_left() {
    for is_hung in [false, true] {
        let mut fleet = hub_and_site(3, 1, Filtered, 1);
        let (peer, link) = fleet.uplink(3).unwrap();

        if is_hung {
            fleet.hang(peer)
        } else {
            fleet.stall(3, [peer], 5 * SECOND)
        }
        fleet.site.0.put_values(3, (0..4000).map(|n| format!("shelf-{n}/temp")), Ack::Memory);
        fleet.pass(11 * SECOND);

        assert_eq!(fleet.uplink(3).unwrap() == (peer, link), !is_hung);
    }
}

/// Lets a site's gateway write so many sensors each second, for so many seconds.
fn write_steadily(fleet: &mut Fleet, member: usize, sensors: usize, seconds: usize) {
    for _ in 0..seconds {
        fleet.site.0.put_values(member, (0..sensors).map(|n| format!("shelf-{n}/temp")), Ack::Memory);
        fleet.pass(SECOND);
    }
}

#[test]
#[ignore = "long"]
fn a_busy_site_leaves_a_hung_gateway_as_soon_as_a_quiet_one() {
    // A steady load, and a burst that has long arrived.
    for (before, meanwhile) in [(1000, 1000), (0, 1)] {
        let mut fleet = hub_and_site(3, 1, Filtered, 1);
        let (peer, _) = fleet.uplink(3).unwrap();
        write_steadily(&mut fleet, 3, 4000, 1);
        write_steadily(&mut fleet, 3, before, 6);

        fleet.hang(peer);
        write_steadily(&mut fleet, 3, meanwhile, 3);
        fleet.pass(SECOND / 2);

        assert_ne!(fleet.uplink(3).unwrap().0, peer, "{meanwhile} readings each second");
    }
}

#[test]
#[ignore = "long"]
fn after_a_move_no_false_positive_of_the_filter_holds_a_reading_back() {
    let mut fleet = hub_and_site(3, 1, Filtered, 1);
    let (peer, _) = fleet.uplink(3).unwrap();
    let other = others(3, peer)[0];
    let before = fleet.view(other).readings;

    fleet.hang(peer);
    fleet.site.0.put_values(3, (0..3000).map(|n| format!("door-{n}/open")), Ack::Memory);
    // The move takes 10 s behind this backlog, and checksums are compared only 24 s after it.
    fleet.pass(20 * SECOND);

    assert_eq!(fleet.view(other).readings, before + 3000);
}

#[test]
#[ignore = "long"]
fn a_busy_site_keeps_its_uplink_during_a_pause_if_its_link_is_full_or_a_backlog_begins() {
    for (kbit_per_s, at_once) in [(Some(32), 1000), (None, 8000)] {
        let mut fleet = hub_and_site(3, 1, Filtered, 1);
        let (peer, link) = fleet.uplink(3).unwrap();
        if let Some(limit) = kbit_per_s {
            fleet.site.0.net.limit_bandwidth(3, limit);
        }
        write_steadily(&mut fleet, 3, 1000, 6);

        fleet.stall(3, [peer], 5 * SECOND);
        write_steadily(&mut fleet, 3, at_once, 1);
        fleet.pass(10 * SECOND);

        assert_eq!(fleet.uplink(3), Some((peer, link)), "{kbit_per_s:?}");
    }
}

#[test]
#[ignore = "long"]
fn polls_cost_a_filtered_site_at_most_15_mb_a_day_and_nothing_with_a_hub_of_one() {
    let cost = |hub, writes_per_s| {
        let mut fleet = hub_and_site(hub, 1, Filtered, 1);
        fleet.mb_per_day(|fleet| {
            for _ in 0..60 * writes_per_s {
                fleet.site.0.put_values(hub, ["door".to_owned()], Ack::Memory);
                fleet.pass(SECOND / writes_per_s);
            }
        })
    };

    let (alone, with_polls) = (cost(1, 4), cost(2, 4));
    assert!((10.0..15.0).contains(&(with_polls - alone)), "{alone} and {with_polls} MB a day");
}

#[test]
#[ignore = "long"]
fn stalls_of_its_own_link_or_of_other_sites_cost_a_metered_site_less_than_a_twentieth() {
    let cost = |stalling: &[usize]| {
        let regions = &[(3, Unmetered), (1, Metered), (1, Filtered)];
        let mut fleet = Fleet::new(Shape { regions, voters: 3, ..Shape::default() });
        let mb = fleet.mb_per_day(|fleet| {
            for round in 0..100 {
                if round % 50 == 7 {
                    stalling.iter().for_each(|member| fleet.stall(*member, 0..3, 10 * SECOND));
                }
                for site in [3, 4] {
                    fleet.site.0.put_values(site, [format!("shelf-{}/temp", round % 10)], Ack::Memory);
                }
                fleet.pass(6 * SECOND);
            }
        });
        println!("{stalling:?}: {mb} MB a day");
        mb
    };

    let calm = cost(&[]);
    assert!(cost(&[3]) <= 1.05 * calm && cost(&[4]) <= 1.05 * calm);
}

#[test]
#[ignore = "long"]
fn the_hub_keeps_the_history_of_a_site_whose_uplink_moves() {
    for uplink in [Filtered, Metered] {
        let regions = &[(3, Unmetered), (1, uplink)];
        let mut fleet = Fleet::new(Shape { regions, voters: 3, has_history: true, ..Shape::default() });
        let (peer, _) = fleet.uplink(3).unwrap();
        let chain = fleet.site.0.members[3].voter.chain();
        let tail =
            |fleet: &Fleet, at| fleet.site.node(at).history().unwrap().segments_after(&chain, Default::default());
        fleet.write(3);
        fleet.pass(60 * SECOND);
        let before = tail(&fleet, peer).len();

        fleet.pause(peer, 10 * SECOND);
        fleet.site.0.put_values(3, ["door".to_owned()], Ack::Peers(1));
        fleet.pass(120 * SECOND);

        let (host, _) = fleet.uplink(3).unwrap();
        assert!(host != peer && before > 0 && tail(&fleet, host).len() > before, "{uplink:?}");
        assert_eq!(tail(&fleet, host), tail(&fleet, 3), "{uplink:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_site_leaves_a_gateway_without_history_once_one_with_history_is_back() {
    for (uplink, is_kept_by_observer) in [(Filtered, false), (Metered, false), (Filtered, true)] {
        let regions = &[(2, Unmetered), (1, uplink)];
        let without_history = (!is_kept_by_observer).then_some(1);
        let mut fleet =
            Fleet::new(Shape { regions, voters: 1, has_history: true, without_history, ..Shape::default() });

        fleet.site.0.crash(0, true);
        fleet.time_to(2, &[1], 5 * SECOND).expect("the reading reaches the observer");
        fleet.pass(20 * SECOND);
        fleet.site.0.start(0);
        fleet.pass(90 * SECOND);

        let (host, link) = fleet.uplink(2).unwrap();
        assert_eq!(host, usize::from(is_kept_by_observer), "{uplink:?}");
        let chain = fleet.site.0.members[2].voter.chain();
        let tail = |at| fleet.site.node(at).history().unwrap().segments_after(&chain, Default::default());
        assert_eq!(tail(host), tail(2), "{uplink:?}");

        fleet.pass(60 * SECOND);
        assert_eq!(fleet.uplink(2), Some((host, link)), "{uplink:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_site_rarely_dials_a_gateway_with_history_that_it_cannot_reach_and_still_fails_over_at_once() {
    let regions = &[(3, Unmetered), (1, Filtered)];
    let shape = Shape { regions, voters: 3, has_history: true, without_history: Some(1), ..Shape::default() };
    let mut fleet = Fleet::new(shape);
    fleet.stall(3, [0, 2], 600 * SECOND);
    fleet.time_to(3, &[1], 60 * SECOND).expect("the reading reaches the gateway without history");
    fleet.pass(300 * SECOND);

    fleet.failed_dials = 0;
    fleet.pass(300 * SECOND);
    assert!(fleet.failed_dials <= 3, "{} dials", fleet.failed_dials);

    fleet.hang(1);
    assert!(fleet.time_to(3, &[0, 2], 4 * SECOND).is_some());
}

#[test]
#[ignore = "long"]
fn the_alarm_of_a_metered_site_does_not_wait_for_a_hung_sender_wherever_the_uplink_ends() {
    for (hub, peer) in [(2, 0), (2, 1), (3, 0), (3, 2)] {
        let mut fleet = hub_and_site(hub, 1, Metered, 1);
        fleet.move_uplink(hub, hub, peer);

        fleet.hang(0);
        fleet.thaw(hub);

        let took = fleet.until(15 * SECOND, |fleet| !fleet.notified_by.is_empty());
        println!("a hub of {hub}, with the uplink at {peer}: {took:?} µs");
        assert_eq!((&fleet.notified_by[..], &fleet.taken_for_dead), (&[1][..], &[0].into()), "{hub}, {peer}");
    }
}

#[test]
#[ignore = "long"]
fn a_sites_leader_without_the_uplink_does_not_wait_for_a_hung_sender_either() {
    let mut fleet = hub_and_site(3, 3, Metered, 1);
    let leader = (3..6).find(|member| fleet.uplink(*member).is_none()).unwrap();
    fleet.site.move_leader(leader);
    assert_eq!(fleet.uplink(leader), None);

    fleet.hang(0);
    fleet.thaw(leader);

    fleet.until(15 * SECOND, |fleet| fleet.notified_by == [1]).expect("the second sender is asked");
}

#[test]
#[ignore = "long"]
fn a_senders_pause_of_three_seconds_sends_no_alarm_twice_even_if_the_refutation_is_held_up() {
    for (uplink, peer, stalls) in [(Metered, 0, false), (Metered, 1, false), (Metered, 1, true), (Filtered, 0, false)] {
        let mut fleet = hub_and_site(3, 1, uplink, 1);
        fleet.move_uplink(3, 3, peer);

        fleet.pause(0, 3 * SECOND);
        fleet.thaw(3);
        if stalls {
            fleet.pass(5 * SECOND / 2);
            fleet.stall(3, 0..3, 10 * SECOND);
        }
        fleet.pass(70 * SECOND);

        assert_eq!((fleet.notified_by, fleet.taken_for_dead), (vec![0], [].into()), "{uplink:?}, {peer}, {stalls}");
    }
}
