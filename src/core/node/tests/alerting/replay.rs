//! A new evaluator replays the recent readings of groups as part of its first evaluation (W11).

use super::*;
use crate::interface::work::Done;
use sensorctl_fusion::params::GroupRule;

const FIVE: &[(&str, &[&str])] = &[("main", &["gw-1", "gw-2", "gw-3", "gw-4", "gw-5"])];

impl Fleet {
    fn move_leader(&mut self, node: &str) {
        if self.world.leader().as_deref() != Some(node) {
            self.world.ask(node, Command::TakeOver { top: false });
            self.world.run_until(SECONDS(30), |world| world.leader().as_deref() == Some(node));
        }
    }

    /// `gw-1` takes over from `gw-2`, which has not evaluated these values of `gw-1`. Evaluations are held back.
    fn take_over_after(&mut self, values: &[f64]) {
        self.move_leader("gw-2");
        self.put("gw-1", 1.0);
        assert_eq!(self.states(5), []);

        self.world.evaluations = Some(Vec::new());
        for value in values {
            self.world.pass(Duration::from_millis(100));
            self.put("gw-1", *value);
        }
        self.move_leader("gw-1");
    }

    /// Waits for the next evaluation of `gw-1`, and keeps it from running.
    fn next_evaluation(&mut self) -> Work {
        let position = |world: &World| world.evaluations.iter().flatten().position(|(node, _)| node == "gw-1");
        self.world.run_until(SECONDS(30), |world| position(world).is_some());
        let position = position(&self.world).unwrap();
        self.world.evaluations.as_mut().unwrap().remove(position).1
    }

    /// Runs an evaluation of `gw-1`, and returns the number of ended episodes that its replay has found.
    fn finish(&mut self, work: Work) -> usize {
        let done = work.run();
        let Done::Evaluation(output) = &done else { panic!("{done:?}") };
        let count = output.replayed.ended.len();

        self.world.queue.push_back(("gw-1".into(), Event::Computed { done: Box::new(done) }));
        self.world.drain();
        count
    }

    /// Lets all evaluations run again, and returns what the receiver then gets.
    fn resume_evaluations(&mut self) -> Vec<State> {
        for (node, work) in self.world.evaluations.take().unwrap() {
            self.world.queue.push_back((node, Event::Computed { done: Box::new(work.run()) }));
        }
        self.world.drain();
        self.states(20)
    }
}

fn has_replay(work: &Work) -> bool {
    matches!(work, Work::Evaluate(input) if input.replay.is_some())
}

#[test]
fn only_the_first_evaluation_replays_and_finds_an_excursion_however_long_it_takes() {
    for (values, expected) in [([9.0, 1.0], &[State::Ringing, State::Over][..]), ([4.0, 1.0], &[])] {
        let mut fleet = Fleet::retaining(FLAT, warm_room());
        fleet.take_over_after(&values);

        let first = fleet.next_evaluation();
        assert!(has_replay(&first));
        assert_eq!(fleet.states(15), []);
        assert_eq!(fleet.finish(first), expected.len() / 2);

        let second = fleet.next_evaluation();
        assert!(!has_replay(&second));
        fleet.finish(second);
        assert_eq!(fleet.resume_evaluations(), expected);
    }
}

#[test]
fn an_excursion_is_sent_once_although_the_first_evaluation_is_outdated() {
    let mut fleet = Fleet::retaining(FLAT, warm_room());
    fleet.take_over_after(&[9.0, 1.0]);
    let first = fleet.next_evaluation();

    // The new leader commits documents, loses its majority, and is elected again.
    let before = fleet.world.committed("gw-1");
    fleet.world.pass(SECONDS(5));
    fleet.put("gw-1", 1.1);
    fleet.world.pass(SECONDS(15));
    assert!(fleet.world.committed("gw-1") > before);
    fleet.world.tamper = Box::new(|_, _, message| (!matches!(message, Message::Agreement(_))).then_some(message));
    fleet.world.run_until(SECONDS(30), |world| world.leader().is_none());
    fleet.world.tamper = Box::new(|from, _, message| {
        let is_campaign = matches!(message, Message::Agreement(AgreementMessage::ElectionRequest(_)));
        (from == "gw-1" || !is_campaign).then_some(message)
    });
    fleet.world.run_until(SECONDS(30), |world| world.leader().is_some());
    assert_eq!(fleet.world.leader().as_deref(), Some("gw-1"));

    assert_eq!(fleet.finish(first), 1);
    let second = fleet.next_evaluation();
    assert_eq!(fleet.states(0), []);
    assert_eq!(fleet.finish(second), 1);
    assert_eq!(fleet.resume_evaluations(), [State::Ringing, State::Over]);
}

#[test]
#[ignore = "long"]
fn stopped_readings_neither_hide_nor_cause_an_excursion_in_a_replay() {
    let add_store = |params: &mut Params| {
        let store = GroupRule { name: "store".into(), channels: vec!["**/temp".into()], ..GroupRule::default() };
        let fusion = FusionParams { ttl_ms: 7_200_000, groups: vec![store], ..FusionParams::default() };
        params.fusion = Rules::new(fusion).unwrap();
        params.retain = SECONDS(24 * 3600);
    };

    for (stopped, values, episodes) in [(1.0, [9.0, 1.0], 1), (9.0, [1.1, 1.0], 0)] {
        let mut fleet = Fleet::with(FIVE, Rule { group: Some("store".into()), ..warm_room() }, add_store);
        for channel in ["a/temp", "b/temp", "c/temp"] {
            fleet.put_reading("gw-5", channel, Reading::new(stopped, fleet.world.now.wall));
        }
        fleet.put("gw-1", 1.0);
        fleet.world.pass(SECONDS(2));
        fleet.world.kill("gw-5");
        fleet.world.pass(SECONDS(110));
        fleet.put("gw-1", 1.0);
        fleet.world.pass(SECONDS(2));
        for number in fleet.table().alarms.iter().filter_map(|alarm| alarm.number).collect::<Vec<_>>() {
            fleet.world.ask(&fleet.world.leader().unwrap(), Command::SeeAlarm { number });
        }
        fleet.states(70);

        fleet.take_over_after(&values);
        let first = fleet.next_evaluation();
        assert_eq!(fleet.finish(first), episodes);
        assert_eq!(fleet.resume_evaluations(), [State::Ringing, State::Over][..2 * episodes]);
    }
}
