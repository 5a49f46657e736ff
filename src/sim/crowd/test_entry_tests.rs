//! Compares what test entries measure with the true times, which only the simulator knows (E3).

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use super::tests::{plan, warmed_up};
use super::*;
use sensorctl_core::data::system;
use sensorctl_core::interface::message::test_entry::Arrival;

const NODES: usize = 24;
const WRITER: usize = 17;
const TEST_ENTRIES: u64 = 20;
const INTERVAL_US: u64 = 100_000;

fn crowd(jitter: f64, loss: f64) -> ScaleSim {
    let flat = plan(NODES);
    warmed_up(Plan {
        regions: 3,
        gossip: GossipParams { overlay_degree: 4, ..GossipParams::default() },
        links: Links { jitter, loss, ..flat.links },
        ..flat
    })
}

/// Sends test entries. Returns each arrival with the true time until the gateway held that test entry or a newer one.
fn measure(sim: &mut ScaleSim) -> Vec<(Arrival, u64)> {
    let changes = Rc::new(RefCell::new(Vec::new()));
    let noted = Rc::clone(&changes);
    sim.look_on(Box::new(move |now, node, seen| {
        if let Activity::Changed(key, entry) = seen
            && key.channel.as_str() == system::TEST_ENTRY
        {
            noted.borrow_mut().push((node, entry.stamp, now));
        }
    }));
    for test_entry in 0..TEST_ENTRIES {
        let command = Command::TestEntry { timeout: Duration::from_secs(5), awaited: (0..NODES).map(name).collect() };
        sim.ask(WRITER, RequestId(test_entry), command);
        sim.run_until(sim.now() + INTERVAL_US);
    }
    sim.run_until(sim.now() + 2_000_000);
    let changes = changes.take();
    let written: Vec<_> = changes.iter().filter(|(node, ..)| *node == WRITER).collect();
    let mut all = Vec::new();
    for (request, reply) in sim.take_replies() {
        let Reply::TestEntryArrivals { arrivals } = reply else { panic!("{reply:?}") };
        let (_, stamp, began) = written[request.0 as usize];
        for arrival in arrivals {
            let received = changes.iter().find(|(node, received, _)| name(*node) == arrival.node && received >= stamp);
            all.push((arrival, received.expect("only gateways that hold it answer").2 - began));
        }
    }
    assert_eq!(all.len(), NODES * TEST_ENTRIES as usize, "every gateway answers every test entry");
    all
}

#[test]
#[ignore = "long"]
fn on_links_that_are_equal_both_ways_test_entries_measure_the_true_times() {
    let mut sim = crowd(0.0, 0.0);
    let measured = measure(&mut sim);
    assert!(measured.iter().any(|(arrival, truth)| *truth > 15_000 && arrival.from != Some(name(WRITER))));
    for (arrival, truth) in &measured {
        assert_eq!(arrival.after_us, *truth, "{arrival:?}");
    }
    let answers = sim.take_traffic()["PROBE_ANSWER"].0;
    assert!(answers <= 2 * measured.len() as u64, "{answers} messages for {} arrivals", measured.len());
}

#[test]
fn with_jitter_and_loss_the_true_times_are_within_the_error_bound() {
    let measured = measure(&mut crowd(0.5, 0.02));
    assert!(measured.iter().any(|(arrival, truth)| arrival.after_us.abs_diff(*truth) > 50_000), "a message was lost");
    for (arrival, truth) in &measured {
        assert!(arrival.after_us.abs_diff(*truth) <= arrival.error_us, "{truth} µs in truth: {arrival:?}");
    }
}

#[test]
#[ignore = "long"]
fn a_test_entry_takes_as_long_as_a_reading_and_nothing_is_sent_afterwards() {
    let mut sim = crowd(0.0, 0.0);
    // The routes are final once the observers have released their bootstrap links (O6).
    sim.run_until(sim.now() + 20_000_000);
    let measured = measure(&mut sim);
    sim.take_traffic();
    let due = sim.now() + 1000;
    sim.write_at(due, WRITER, Reading::new(1.0, ScaleSim::wall_at(due)));
    sim.run_until(due + 5_000_000);
    for (node, received) in sim.take_held().iter().enumerate() {
        let test_entries = measured.iter().filter(|(arrival, _)| arrival.node == name(node));
        let times: Vec<u64> = test_entries.map(|(arrival, _)| arrival.after_us).collect();
        let took = received[0].2 - due;
        assert!(times.contains(&took), "n{node}: {took} µs, and the test entries {times:?}");
    }
    assert!(!sim.take_traffic().contains_key("PROBE_ANSWER"));
}
