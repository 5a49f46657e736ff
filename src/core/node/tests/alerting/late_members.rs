//! Late and queued readings of extremes and of rooms of switches are judged for each member.

use super::*;
use sensorctl_fusion::params::GroupRule;
use sensorctl_values::reading::Quality;

const NOTHING: [&str; 0] = [];

/// A room of `a`, `b` and `tür`, and a good and a wrong value of a member.
struct Room {
    fleet: Fleet,
    quantity: &'static str,
    good: f64,
    wrong: f64,
}

fn add_rooms(params: &mut Params) {
    let cellar = GroupRule { name: "cellar".into(), channels: vec!["*/water_leak".into()], ..GroupRule::default() };
    let derived = [("warmest", Operation::Maximum), ("coldest", Operation::Minimum)].map(|(name, operation)| {
        DerivedRule { name: name.into(), operation, of: vec!["*/temp".into()], quantity: None }
    });
    let fusion =
        FusionParams { ttl_ms: 3_600_000, groups: vec![cellar], derived: derived.into(), ..Default::default() };
    params.fusion = Rules::new(fusion).unwrap();
    params.retain = SECONDS(7200);
}

impl Room {
    fn of_each_kind() -> [Self; 3] {
        let rule = |group: &str, above, below| Rule {
            name: "rule".into(),
            group: Some(group.into()),
            above,
            below,
            ..Rule::default()
        };
        [
            (rule("warmest", Some(-15.0), None), "temp", -19.0, -2.0),
            (rule("coldest", None, Some(2.0)), "temp", 5.0, 0.5),
            (rule("cellar", Some(0.5), None), "water_leak", 0.0, 1.0),
        ]
        .map(|(rule, quantity, good, wrong)| {
            let mut room = Self { fleet: Fleet::with(SINGLE, rule, add_rooms), quantity, good, wrong };
            for sensor in ["a", "b", "tür"] {
                room.put(sensor, &[(good, 0)], None);
            }
            assert_eq!(room.run(10), NOTHING);
            room
        })
    }

    /// Writes values with their ages in seconds, in one request.
    fn put(&mut self, sensor: &str, values: &[(f64, u64)], queued_s: Option<u32>) {
        let channel = Channel::new(&format!("{sensor}/{}", self.quantity)).unwrap();
        let readings = values.iter().map(|(value, age_s)| {
            let reading = Reading::new(*value, self.fleet.world.now.wall - SECONDS(*age_s));
            let unit = (self.quantity == "temp").then(|| "°C".into());
            let quality = if queued_s.is_some() { Quality::Uncertain } else { Quality::Good };
            (channel.clone(), Reading { unit, quality, queued_s, ..reading })
        });
        let command = Command::Put { readings: readings.collect(), ack: Ack::Memory };
        self.fleet.world.ask("gw-1", command);
    }

    fn upload_excursion(&mut self, sensor: &str) {
        self.put(sensor, &[(self.good, 50), (self.wrong, 40), (self.wrong, 30), (self.good, 20)], None);
    }

    /// The subject of each message, and whether it is about the past.
    fn run(&mut self, seconds: u64) -> Vec<String> {
        self.fleet.world.pass(SECONDS(seconds));
        let messages = self.fleet.world.notified.drain(..).map(|(_, Notification { alarm, .. })| {
            let channel = alarm.about.sensor_key().map(|key| key.channel.written().into_owned());
            let subject = channel.as_deref().and_then(|channel| channel.split('/').next()).unwrap_or("room");
            let what = match (alarm.state, alarm.ended) {
                (_, Some(Ending::Past)) => "past",
                (State::Over, _) => "over",
                _ => "rings",
            };
            format!("{subject} {what}")
        });
        messages.collect()
    }
}

#[test]
#[ignore = "long"]
fn a_ringing_room_hides_no_late_excursion_of_another_member() {
    for mut room in Room::of_each_kind() {
        room.put("a", &[(room.wrong, 0)], None);
        assert_eq!(room.run(70), ["room rings"]);

        room.upload_excursion("tür");
        assert_eq!(room.run(20), ["tür past"]);
        room.upload_excursion("b");
        assert_eq!(room.run(20), ["b past"], "although it overlaps that of the other");
    }
}

#[test]
#[ignore = "long"]
fn a_quiet_room_sends_one_message_for_a_late_excursion_and_none_for_its_repetition() {
    for mut room in Room::of_each_kind() {
        room.run(60);
        room.upload_excursion("b");
        assert_eq!(room.run(70), ["room rings", "room over"], "each reading was the newest");

        room.put("tür", &[(room.good, 0)], None);
        room.upload_excursion("tür");
        assert_eq!(room.run(10), ["tür past"]);

        room.put("tür", &[(room.wrong, 50), (room.wrong, 40), (room.good, 30)], None);
        assert_eq!(room.run(20), NOTHING);
    }
}

#[test]
fn what_the_alarm_has_reported_for_a_member_is_not_sent_again() {
    for mut room in Room::of_each_kind() {
        room.put("a", &[(room.wrong, 0)], None);
        assert_eq!(room.run(5), ["room rings"]);
        room.put("tür", &[(room.wrong, 0)], None);
        assert_eq!(room.run(70), ["room rings"]);

        room.put("tür", &[(room.wrong, 50), (room.wrong, 40), (room.good, 20)], None);
        assert_eq!(room.run(20), NOTHING);
    }
}

#[test]
#[ignore = "long"]
fn a_queued_excursion_is_sent_for_another_member_and_not_for_the_one_that_rings() {
    for mut room in Room::of_each_kind() {
        room.put("a", &[(room.wrong, 0)], None);
        assert_eq!(room.run(5), ["room rings"]);
        room.put("b", &[(room.wrong, 0)], None);
        assert_eq!(room.run(70), ["room rings"]);

        for sensor in ["b", "tür"] {
            room.put(sensor, &[(room.wrong, 1), (room.good, 0)], Some(60));
        }
        assert_eq!(room.run(20), ["tür past"]);
    }
}
