//! How long a large set of rules takes to reach a fleet (N5).

use super::tests::{plan, warmed_up};
use super::*;
use sensorctl_core::data::ledger::rules::{SENSOR, Table};

/// A few round trips between regions. One request that is lost costs a timeout of 5 s.
const SPREAD_US: u64 = 1_500_000;

#[test]
#[ignore = "long"]
fn rules_that_are_named_by_hash_reach_all_regions_without_a_timeout() {
    for (regions, each, seed) in [(3, 4, 1), (12, 4, 2), (20, 3, 3)] {
        let nodes = regions * each;
        let mut sim = warmed_up(Plan { regions, seed, ..plan(nodes) });
        for number in 1..=3 {
            let leader = (0..nodes).find(|node| sim.node(*node).unwrap().top().is_some_and(|top| top.is_leader()));
            let leader = leader.expect("the top has a leader");
            let keys = [("sensors".to_owned(), "**".into()), ("sigma".to_owned(), (number as f64).into())].into_iter();
            let table =
                Table { kind: SENSOR.to_owned(), regions: Default::default(), keys: keys.collect(), saved: None };
            let newest = sim.node(leader).unwrap().newest_rules();
            let set = newest.next(vec![table], Wall::default(), String::new(), String::new()).with_body().into();
            sim.ask(leader, RequestId(number), Command::ApplyRules { set });
            sim.run_until(sim.now() + SPREAD_US);
            let behind = (0..nodes).filter(|node| sim.node(*node).unwrap().rules_in_use().number != number);
            assert_eq!(behind.collect::<Vec<_>>(), [0; 0], "rules {number} in {regions} regions");
        }
    }
}
