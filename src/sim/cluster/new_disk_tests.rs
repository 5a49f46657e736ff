//! Disks are replaced amid long outages, damaged blocks, outposts and gateways without a history.
//! The filling oracle judges each step.

use std::ops::RangeInclusive;

use crate::cluster::inject::pairs;
use crate::cluster::state::Gateway;
use crate::cluster::test_site::{SECOND, Site};
use crate::oracles::history::Times;
use sensorctl_core::interface::event::{Ack, Command};
use sensorctl_core::interface::view::Liveness;
use sensorctl_runtime::history::BlockPart;
use sensorctl_values::id::ChainId;
use sensorctl_values::rng::Rng;

/// Longer than the ten minutes after which a replica is replaced.
const OUTAGE: u64 = 660 * SECOND;
const FILLED_WITHIN: u64 = 120 * SECOND;

impl Site {
    /// One voter and some observers. Each has sealed several blocks, and has a short tail.
    fn with_blocks(gateways: usize, seed: u64) -> Self {
        Self::with_history(gateways - 1, seed).measure()
    }

    /// Lets each gateway seal several blocks, and leaves it a short tail.
    fn measure(mut self) -> Self {
        for round in 0..8 {
            for member in 0..self.0.members.len() {
                let sensors = if round < 7 { 60 } else { 1 };
                self.0.put_values(member, (0..sensors).map(|n| format!("shelf-{n}/temp")), Ack::Memory);
            }
            self.pass(2 * SECOND);
        }
        self.pass(10 * SECOND);
        self
    }

    /// Restarts a gateway with this value of `history.keep`.
    fn keep_history(&mut self, member: usize, keeps: bool) {
        self.0.crash(member, true);
        self.0.members[member].keeps_history = keeps;
        self.0.start(member);
    }

    /// The readings of a gateway's sensors that another one has.
    fn readings_of(&self, origin: usize, holder: usize) -> Times {
        let mut stored = self.0.stored_by(holder);
        stored.retain(|((node, _), _)| *node == self.0.members[origin].id);
        stored
    }

    fn replace_disk(&mut self, member: usize) {
        self.0.crash(member, false);
        self.0.lose_disk(member);
        self.0.start(member);
    }

    fn cut_off(&mut self, member: usize, time: u64) {
        self.0.block(pairs(self.0.members.len(), |a, b| a == member || b == member), time);
    }

    fn is_filling(&self, member: usize) -> bool {
        // In a closed cluster, a new disk starts only once it has been admitted.
        let Gateway { node, id, .. } = &self.0.members[member];
        node.as_ref().is_none_or(|node| node.history_lag_of(id).is_some_and(|lag| lag.is_filling))
    }

    fn await_filled(&mut self, member: usize) {
        let took = self.until(FILLED_WITHIN, |site| !site.is_filling(member));
        assert!(took.is_some(), "{:?}", self.node(member).history_lag_of(&self.0.members[member].id));
    }

    fn blocks_of(&self, member: usize, chain: &ChainId) -> u64 {
        self.node(member).history().unwrap().heads().get(chain).map_or(0, |head| head.number)
    }

    /// Damages blocks on the disk of a gateway, which then restarts.
    fn damage(&mut self, member: usize, chain: &ChainId, numbers: RangeInclusive<u64>, part: BlockPart) {
        self.0.crash(member, true);
        for number in numbers {
            self.0.members[member].store.history.damage_block(chain, number, part);
            self.0.oracles.history.damaged(chain, number);
        }
        self.0.start(member);
    }
}

/// One seed: a disk is replaced, while another gateway has damaged blocks and one is cut off or down for long.
fn replace_a_disk_amid_faults(seed: u64) {
    println!("seed {seed}");
    let mut rng = Rng::new(seed);
    let gateways = 2 + rng.below(4);
    let mut site = Site::with_blocks(gateways, seed);
    let new = 1 + rng.below(gateways - 1);
    let other = (new + 1 + rng.below(gateways - 1)) % gateways;

    site.0.crash(new, false);
    if rng.chance(0.7) {
        let chain = site.0.members[other].voter.chain();
        let first = 1 + rng.below_u64(site.blocks_of(other, &chain) - 2);
        let part = if rng.chance(0.5) { BlockPart::Header } else { BlockPart::Payload };
        site.damage(other, &chain, first..=first + rng.below_u64(2), part);
    }
    site.pass(rng.below_u64(5 * SECOND));
    site.replace_disk(new);
    site.pass(rng.below_u64(SECOND / 10));

    let away = rng.below(gateways);
    match rng.below(3) {
        0 => site.cut_off(away, OUTAGE),
        1 => site.0.crash(away, false),
        _ => return site.await_filled(new),
    }
    site.pass(OUTAGE);
    site.0.start(away);
    site.await_filled(new);
}

#[test]
#[ignore = "long"]
fn a_disk_that_is_replaced_amid_faults_gets_all_that_is_intact() {
    (1..=2).for_each(replace_a_disk_amid_faults);
}

#[test]
#[ignore = "long"]
fn many_disks_that_are_replaced_amid_faults_get_all_that_is_intact() {
    (3..=24).for_each(replace_a_disk_amid_faults);
}

/// One seed: a disk is replaced beside an outpost, beside a gateway that has turned its history off, or beside both.
fn replace_a_disk_beside_other_kinds_of_gateway(seed: u64) {
    println!("seed {seed}");
    let mut rng = Rng::new(seed);
    let observers = 2 + rng.below(3);
    let has_outpost = !seed.is_multiple_of(3);
    let site = if has_outpost { Site::with_outpost(observers, seed) } else { Site::with_history(observers, seed) };
    let mut site = site.measure();
    let new = 1 + rng.below(site.0.members.len() - 1);

    if seed % 3 != 1 {
        let others: Vec<usize> = (1..site.0.members.len()).filter(|other| *other != new).collect();
        site.keep_history(*rng.pick(&others).unwrap(), false);
    }
    if rng.chance(0.5) {
        site.0.crash(0, true);
        site.0.start(0);
    }
    site.pass(rng.below_u64(20 * SECOND));
    site.replace_disk(new);

    site.pass(2 * FILLED_WITHIN);
    assert!(!site.is_filling(new));
}

#[test]
#[ignore = "long"]
fn filling_ends_beside_outposts_and_gateways_without_a_history() {
    (1..=3).for_each(replace_a_disk_beside_other_kinds_of_gateway);
}

#[test]
#[ignore = "long"]
fn filling_ends_beside_outposts_and_gateways_without_a_history_in_many_seeds() {
    (4..=30).for_each(replace_a_disk_beside_other_kinds_of_gateway);
}

#[test]
#[ignore = "long"]
fn a_new_disk_waits_for_an_outpost_that_has_the_only_copy_and_takes_it_from_the_outposts_own_chain() {
    let mut site = Site::with_outpost(1, 1);
    site.0.crash(0, true);
    site.0.put_values(1, ["kuehlraum/temp".to_owned()], Ack::Memory);
    site.pass(10 * SECOND);
    let measured = site.readings_of(1, 1);
    assert_eq!(measured.len(), 1);

    site.0.crash(1, false);
    site.0.crash(2, true);
    site.0.start(0);
    site.replace_disk(1);
    site.pass(2 * FILLED_WITHIN);
    assert!(site.is_filling(1));

    site.0.start(2);
    site.await_filled(1);
    assert_eq!(site.readings_of(1, 1), measured);
    let own_tail = site.node(1).history().unwrap().segments_after(&site.0.members[1].voter.chain(), Default::default());
    assert!(
        own_tail.iter().all(|segment| sensorctl_series::count(&segment.samples) == 0),
        "an outpost has written for another"
    );
}

#[test]
#[ignore = "long"]
fn a_reading_is_stored_once_however_often_its_gateway_turns_the_history_off_and_on() {
    let mut site = Site::with_blocks(3, 1);
    let measured = site.readings_of(1, 1);

    for keeps in [false, true, false, true] {
        site.keep_history(1, keeps);
        site.pass(30 * SECOND);
    }

    for holder in 0..3 {
        assert_eq!(site.readings_of(1, holder), measured);
    }
    assert_eq!(site.0.stored_twice(), None);
}

#[test]
#[ignore = "long"]
fn filling_outlasts_an_outage_of_the_link_and_a_restart() {
    let mut site = Site::with_blocks(2, 1);
    let chain = site.0.members[0].voter.chain();
    site.0.net.limit_bandwidth(1, 64);
    site.replace_disk(1);
    site.until(FILLED_WITHIN, |site| site.node(1).group().is_some()).expect("it joins");

    site.cut_off(1, 2 * OUTAGE);
    site.pass(OUTAGE);
    assert!(site.is_filling(1));
    site.0.crash(1, true);
    site.0.start(1);
    site.pass(OUTAGE - SECOND);
    assert!(site.is_filling(1));

    site.await_filled(1);
    assert_eq!(site.blocks_of(1, &chain), site.blocks_of(0, &chain));
}

#[test]
#[ignore = "long"]
fn the_copy_goes_on_behind_blocks_that_nobody_has() {
    for part in [BlockPart::Header, BlockPart::Payload] {
        for numbers in [1..=1, 3..=4] {
            let mut site = Site::with_blocks(2, 1);
            let chain = site.0.members[0].voter.chain();
            site.0.crash(1, false);
            site.damage(0, &chain, numbers.clone(), part);

            site.replace_disk(1);
            site.await_filled(1);

            assert_eq!(site.blocks_of(1, &chain), site.blocks_of(0, &chain));
            let lost = site.0.members[1].store.history.damage().pop();
            assert_eq!(lost.map(|damage| damage.number), Some(*numbers.end()), "the new disk knows what it lacks");
        }
    }
}

#[test]
#[ignore = "long"]
fn a_dead_holder_is_awaited_until_it_is_forgotten_or_has_a_new_disk() {
    for is_forgotten in [true, false] {
        let mut site = Site::with_blocks(3, 1);
        site.0.crash(2, false);
        site.replace_disk(1);
        site.pass(OUTAGE);
        assert!(site.is_filling(1));

        if is_forgotten {
            site.0.on_operate(Some(0), Command::Forget { node: site.0.members[2].id.clone() });
        } else {
            site.replace_disk(2);
        }
        site.await_filled(1);
    }
}

#[test]
fn a_new_disk_is_filling_as_soon_as_its_link_makes_it_alive() {
    let mut site = Site::with_blocks(2, 1);
    let new = site.0.members[1].id.clone();
    let is = |site: &Site, liveness| site.node(0).liveness_of(&new) == Some(liveness);
    site.0.crash(1, true);
    site.until(FILLED_WITHIN, |site| is(site, Liveness::Dead)).expect("its death is noticed");

    site.replace_disk(1);
    site.until(FILLED_WITHIN, |site| is(site, Liveness::Alive)).expect("it returns");

    assert!(site.node(0).history_lag_of(&new).is_some_and(|lag| lag.is_filling));
}

#[test]
fn a_reboot_makes_no_gateway_filling() {
    let mut site = Site::with_blocks(3, 1);
    site.0.crash(2, false);
    site.0.crash(1, false);
    site.0.start(1);

    let shows_filling = |site: &Site| {
        let mut lags = [0, 1].into_iter().filter_map(|at| site.node(at).history_lag_of(&site.0.members[1].id));
        lags.any(|lag| lag.is_filling)
    };
    assert_eq!(site.until(30 * SECOND, shows_filling), None);
}
