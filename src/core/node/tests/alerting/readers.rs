//! Property: the number of gateways that read a sensor does not change what receivers get.

use super::*;
use State::{Over, Ringing};
use sensorctl_values::reading::Quality;

/// The time between two readings of a timeline. No `for` ends near a reading.
const INTERVAL_S: u64 = 8;
/// The most by which a message may come sooner or later than with one gateway.
const TOLERANCE_MS: i64 = 4000;
/// `gw-1` has the rule and the receiver, and reads nothing.
pub(super) const READERS: [&str; 2] = ["gw-2", "gw-3"];

pub(super) fn of_probe(value: f64, time: Wall) -> Reading {
    Reading { device: Some("probe".into()), unit: Some("°C".into()), ..Reading::new(value, time) }
}

/// The probe's present value reaches these gateways.
pub(super) fn report(fleet: &mut Fleet, nodes: &[&str], value: f64) {
    for node in nodes {
        fleet.put_reading(node, "temp", of_probe(value, fleet.world.now.wall));
        fleet.world.pass(Duration::from_millis(2));
    }
}

/// A broker delivers what it has queued since `from`. As in a source, a wait of up to 15 s is not marked.
pub(super) fn dequeue(fleet: &mut Fleet, node: &str, values: &[f64], from: Wall) {
    for value in values {
        let now = fleet.world.now.wall;
        let queued_s = Some(now.millis_after(from) as u32 / 1000 + 1).filter(|seconds| *seconds > 15);
        fleet.put_reading(node, "temp", Reading { queued_s, ..of_probe(*value, now) });
        fleet.world.pass(Duration::from_millis(1));
    }
}

/// Three gateways, of which `gw-1` leads, so that readers can stop without an election.
pub(super) fn led_by_first(rule: Rule) -> Fleet {
    // Fewer heartbeats and checkpoints make a timeline several times faster.
    let mut fleet = Fleet::with(FLAT, rule, |params| {
        params.retain = SECONDS(24 * 3600);
        params.consensus.heartbeat_interval = SECONDS(1);
        params.consensus.election_timeout = SECONDS(3);
        params.consensus.checkpoint_interval = SECONDS(60);
        params.liveness.keepalive_interval = SECONDS(3);
        params.liveness.silence_max = SECONDS(10);
        params.gossip.repair_interval = SECONDS(5);
    });
    if fleet.world.leader().is_none_or(|leader| leader != "gw-1") {
        fleet.world.ask("gw-1", Command::TakeOver { top: false });
        fleet.world.run_until(SECONDS(30), |world| world.leader().is_some_and(|leader| leader == "gw-1"));
        fleet.world.pass(SECONDS(3));
    }
    fleet
}

/// How readings reach the gateways.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Path {
    /// Each one reaches one gateway, as from Telegraf with several `urls`.
    InTurns,
    /// Each one reaches one or both, and a gateway may report the sensor as lost.
    Radio,
    /// Each one reaches both. A gateway that is off gets up to this many afterwards, with or without their times.
    Broker { capacity: usize, has_times: bool },
}

#[derive(Debug)]
struct Timeline {
    rule: Rule,
    values: Vec<f64>,
    path: Path,
    /// A reader, and the indices of the readings during which it is off.
    outage: (&'static str, std::ops::Range<usize>),
}

impl Timeline {
    fn random(rng: &mut Rng) -> Self {
        let rule = one_of(rng, &[warm(), warm(), Rule { until: Some(3.0), ..warm() }, warm_room()]);
        let rule = Rule { for_ms: one_of(rng, &[0, 12_000, 20_000]), ..rule };

        let mut values = vec![1.0];
        let mut level = 1.0;
        for index in 1..11 {
            if rng.chance(0.5) {
                level = one_of(rng, &[1.0, 4.0, 9.0, 9.0]);
            }
            values.push(level + f64::from(index) / 100.0);
        }

        let broker = Path::Broker { capacity: one_of(rng, &[1, 2, 1000]), has_times: rng.chance(0.3) };
        let path = one_of(rng, &[Path::InTurns, Path::Radio, broker, broker]);
        let first = 1 + rng.below(5);
        let length = if path == broker { 1 + rng.below(5) } else { one_of(rng, &[0, 0, 2, 4]) };
        Self { rule, values, path, outage: (one_of(rng, &READERS), first..first + length) }
    }

    fn with_one_gateway(&self) -> Vec<Message> {
        let mut fleet = Fleet::retaining(SINGLE, self.rule.clone());
        let start = fleet.world.now.wall;
        let mut messages = Vec::new();
        for (index, value) in self.values.iter().enumerate() {
            report(&mut fleet, &["gw-1"], *value);
            collect(&mut fleet, start, (index as u64 + 1) * INTERVAL_S, &mut messages);
        }
        collect(&mut fleet, start, self.seconds(), &mut messages);
        messages
    }

    fn with_two_readers(&self, rng: &mut Rng) -> Vec<Message> {
        let mut fleet = led_by_first(self.rule.clone());
        let start = fleet.world.now.wall;
        let time_of = |index: usize| start + SECONDS(index as u64 * INTERVAL_S);
        let (absent, outage) = &self.outage;

        let mut messages = Vec::new();
        for (index, value) in self.values.iter().enumerate() {
            let mut running: Vec<&str> =
                READERS.into_iter().filter(|node| node != absent || !outage.contains(&index)).collect();
            rng.shuffle(&mut running);
            let reached = match self.path {
                _ if index == 0 => running.len(),
                Path::InTurns => 1,
                Path::Radio => 1 + rng.below(running.len()),
                Path::Broker { .. } => running.len(),
            };
            report(&mut fleet, &running[..reached], *value);
            if self.path == Path::Radio && reached < running.len() && rng.chance(0.3) {
                let lost = Reading { value: None, quality: Quality::Bad, ..of_probe(0.0, fleet.world.now.wall) };
                fleet.put_reading(running[reached], "temp", lost);
            }

            collect(&mut fleet, start, index as u64 * INTERVAL_S + 3, &mut messages);
            if index + 1 == outage.start && !outage.is_empty() {
                fleet.world.kill(absent);
            } else if index + 1 == outage.end && !outage.is_empty() {
                fleet.restart(absent);
                match self.path {
                    Path::Broker { capacity, has_times: true } => {
                        for index in outage.clone().take(capacity) {
                            fleet.put_reading(absent, "temp", of_probe(self.values[index], time_of(index)));
                        }
                    }
                    Path::Broker { capacity, .. } => {
                        let queued = &self.values[outage.clone()];
                        dequeue(
                            &mut fleet,
                            absent,
                            &queued[..queued.len().min(capacity)],
                            time_of(outage.start - 1) + SECONDS(3),
                        );
                    }
                    Path::InTurns | Path::Radio => {}
                }
            }
            collect(&mut fleet, start, (index as u64 + 1) * INTERVAL_S, &mut messages);
        }
        collect(&mut fleet, start, self.seconds(), &mut messages);
        messages
    }

    /// Its length, until the last `for` has passed.
    fn seconds(&self) -> u64 {
        self.values.len() as u64 * INTERVAL_S + self.rule.for_ms / 1000
    }
}

/// What a message says, and the milliseconds after which it has come.
type Message = ((State, Option<Cause>, Option<Ending>), i64);

/// Runs until this many seconds after `start`.
fn collect(fleet: &mut Fleet, start: Wall, seconds: u64, messages: &mut Vec<Message>) {
    let end = start + SECONDS(seconds);
    while fleet.world.now.wall < end {
        let left = Duration::from_millis(end.millis_after(fleet.world.now.wall).unsigned_abs());
        fleet.world.pass(left.min(SECONDS(1)));
        let after = fleet.world.now.wall.millis_after(start);
        let notified = fleet.world.notified.drain(..).map(|(_, notification)| notification.alarm);
        messages.extend(notified.map(|alarm| ((alarm.state, alarm.observation.cause, alarm.ended), after)));
    }
}

#[test]
#[ignore = "long"]
fn receivers_get_the_same_from_several_readers_as_from_one() {
    for_timelines(24, |rng| {
        let timeline = Timeline::random(rng);
        let expected = timeline.with_one_gateway();
        let got = timeline.with_two_readers(rng);

        let is_alike = |(a, b): (&Message, &Message)| a.0 == b.0 && (a.1 - b.1).abs() <= TOLERANCE_MS;
        if got.len() == expected.len() && got.iter().zip(&expected).all(is_alike) {
            return Ok(());
        }
        Err(format!("{timeline:?}\n  one gateway: {expected:?}\n  two readers: {got:?}"))
    });
}

#[test]
#[ignore = "long"]
fn a_queued_excursion_is_sent_once_if_all_readers_were_away() {
    for (rule, is_off) in [(warm(), true), (warm(), false), (warm_room(), true), (warm_room(), false)] {
        let mut fleet = led_by_first(rule.clone());
        report(&mut fleet, &READERS, 1.0);
        fleet.states(5);
        let from = fleet.world.now.wall;
        fleet.states(20);

        // If they were not off, only their connections to the broker have failed.
        for node in READERS {
            if is_off {
                fleet.restart(node);
            }
            dequeue(&mut fleet, node, &[9.0, 1.0], from);
            report(&mut fleet, &[node], 1.1);
        }
        assert_eq!(fleet.causes(20), [(Some(Cause::Above), Some(Ending::Past))], "{rule:?} {is_off}");
    }
}

#[test]
fn a_queue_counts_if_the_other_reader_has_missed_it() {
    let mut fleet = led_by_first(warm());
    report(&mut fleet, &READERS, 1.0);
    fleet.states(5);
    let from = fleet.world.now.wall;
    fleet.states(20);
    dequeue(&mut fleet, "gw-3", &[9.0], from);
    assert_eq!(fleet.states(10), [Ringing]);
}

#[test]
#[ignore = "long"]
fn a_queue_counts_from_where_the_other_reader_has_fallen_silent() {
    let cases: [(&[f64], &[_]); 3] = [
        (&[9.0], &[(Some(Cause::Above), None)]),
        (&[9.0, 1.0], &[(Some(Cause::Above), Some(Ending::Past))]),
        (&[], &[]),
    ];
    for (rule, (missed, expected)) in [warm(), warm_room()].iter().flat_map(|rule| cases.map(|case| (rule, case))) {
        let mut fleet = led_by_first(rule.clone());
        report(&mut fleet, &READERS, 1.0);
        fleet.states(3);
        let from = fleet.world.now.wall;
        fleet.world.kill("gw-3");
        fleet.states(4);
        report(&mut fleet, &["gw-2"], 1.2);
        fleet.states(20);

        fleet.restart("gw-3");
        dequeue(&mut fleet, "gw-3", &[&[1.2], missed].concat(), from);

        assert_eq!(fleet.causes(25), expected, "{rule:?} {missed:?}");
    }
}

#[test]
fn a_reader_that_is_cut_off_still_rings() {
    let mut fleet = Fleet::retaining(FLAT, Rule { for_ms: 10_000, ..warm() });
    report(&mut fleet, &["gw-1", "gw-2"], 1.0);
    fleet.world.tamper = Box::new(|from, to, message| (from != "gw-1" && to != "gw-1").then_some(message));
    fleet.states(30);
    report(&mut fleet, &["gw-1"], 9.0);
    fleet.states(1);
    report(&mut fleet, &["gw-2"], 1.5);
    assert_eq!(fleet.states(15), [Ringing]);
}

#[test]
#[ignore = "long"]
fn a_delayed_copy_of_a_good_value_neither_restarts_the_delay_nor_ends_the_alarm() {
    for (for_s, has_time) in [(20, true), (20, false), (0, true), (0, false)] {
        let mut fleet = led_by_first(Rule { for_ms: for_s * 1000, ..warm() });
        let measured = fleet.world.now.wall;
        report(&mut fleet, &["gw-2"], 1.0);
        fleet.states(1);
        report(&mut fleet, &["gw-2"], 9.0);
        fleet.world.pass(SECONDS(3));

        let time = if has_time { measured } else { fleet.world.now.wall };
        fleet.put_reading("gw-3", "temp", of_probe(1.0, time));
        assert_eq!(fleet.states(20), [Ringing], "{for_s} {has_time}");
        report(&mut fleet, &["gw-3"], 1.0);
        assert_eq!(fleet.states(4), [Over], "{for_s} {has_time}");
    }
}

#[test]
fn a_good_value_within_another_readers_batch_restarts_the_delay() {
    let mut fleet = led_by_first(Rule { for_ms: 20_000, ..warm() });
    report(&mut fleet, &READERS, 9.0);
    fleet.states(15);

    let now = fleet.world.now.wall;
    let batch = [of_probe(1.0, now - SECONDS(2)), of_probe(9.0, now)];
    let readings = batch.map(|reading| (Channel::new("temp").unwrap(), reading)).into();
    fleet.world.ask("gw-3", Command::Put { readings, ack: Ack::Memory });
    assert_eq!(fleet.states(18), []);
    assert_eq!(fleet.states(6), [Ringing]);
}

#[test]
fn a_short_restart_of_one_reader_repeats_no_alarm() {
    for (values, expected) in [([9.0, 1.0], &[Ringing, Over][..]), ([1.1, 9.0], &[Ringing])] {
        let mut fleet = led_by_first(warm());
        report(&mut fleet, &READERS, 1.0);
        fleet.states(3);
        let from = fleet.world.now.wall;
        fleet.world.kill("gw-3");
        for value in values {
            report(&mut fleet, &["gw-2"], value);
            fleet.world.pass(SECONDS(5));
        }

        fleet.restart("gw-3");
        dequeue(&mut fleet, "gw-3", &values, from);
        assert_eq!(fleet.states(20), expected);
    }
}

#[test]
#[ignore = "long"]
fn a_superseded_queue_stays_superseded_if_the_other_reader_restarts_just_after_its_arrival() {
    for (rule, is_superseded) in [(warm(), true), (warm_room(), true), (warm(), false), (warm_room(), false)] {
        // A superseded good value must not end an alarm, and an excursion that nobody else has read must be sent.
        let (level, queued) = if is_superseded { (9.0, 1.0) } else { (1.0, 9.0) };
        let mut fleet = led_by_first(rule.clone());
        report(&mut fleet, &READERS, level);
        fleet.states(5);

        let from = fleet.world.now.wall;
        fleet.states(20);
        if is_superseded {
            report(&mut fleet, &["gw-2"], level + 0.1);
        } else {
            fleet.restart("gw-2");
        }
        dequeue(&mut fleet, "gw-3", &[queued, level + 0.1], from);
        let mut states = fleet.states(2);

        fleet.restart("gw-2");
        if is_superseded {
            report(&mut fleet, &["gw-2"], level + 0.1);
        }
        states.extend(fleet.states(20));
        assert_eq!(states.is_empty(), is_superseded, "{rule:?}: {states:?}");
    }
}
