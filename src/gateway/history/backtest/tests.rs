use std::sync::Arc;

use futures_util::FutureExt as _;

use super::*;
use crate::history::local::tests::{Past, START, samples};
use crate::history::local::{HistoryRequest, Rows};
use sensorctl_api::model::HistoryRow;
use sensorctl_api::rfc3339;
use sensorctl_config::rules;
use sensorctl_core::data::ledger::rules::RuleSet;
use sensorctl_values::rng::Rng;

const MINUTE: u64 = 60_000;
const ROOM: &str =
    "[[fusion.group]]\nname = 'room'\nchannels = ['*/temp']\n[[fusion.sensor]]\nsensors = '**'\nsigma = 0.3\n";

#[test]
fn excursions_have_their_start_end_and_worst_value_and_are_cut_to_the_period() {
    let value = |minute| match minute {
        125 => 16.7,
        120..180 | 300..305 => 6.0,
        180..190 => 4.8,
        _ => 3.0,
    };
    let mut history = Stored::of([samples("temp", "°C", (0..600).map(|minute| (minute * MINUTE, value(minute))))]);
    let mut tried = |minutes| {
        let report = history.backtest(&alarm("sensor = 'temp'\nabove = 5.0\nuntil = 4.5\nfor = '10m'"), minutes);
        Vec::from_iter(
            report.rang.into_iter().map(|it| (it.start, it.from, it.until, it.duration_ms / MINUTE, it.worst)),
        )
    };
    let at = |minute| rfc3339(time(minute));
    // The last reading counts for five minutes.
    assert_eq!(tried(0..700), [(at(120), at(130), Some(at(190)), 70, Some(16.7)), (at(604), at(614), None, 96, None)]);
    assert_eq!(tried(150..155), [(at(150), at(150), None, 5, Some(6.0))]);
    assert_eq!(tried(190..600), []);
}

#[test]
fn time_without_a_value_is_never_listed_as_measured() {
    let minutes = (0..60).chain(5000..5060).chain(5070..5200);
    let value = |minute| if (30..60).contains(&minute) || (5070..5100).contains(&minute) { 12.0 } else { 3.0 };
    let mut history = Stored::of([samples("a/temp", "°C", minutes.map(|minute| (minute * MINUTE, value(minute))))]);
    for subject in ["sensor = '*/temp'", "group = 'room'"] {
        let text = ROOM.to_owned() + &alarm(&format!("{subject}\nabove = 8.0\nfor = '20m'"));
        let mut tried = |minutes| {
            let [it]: [_; 1] = history.backtest(&text, minutes).rang.try_into().unwrap();
            (it.cause, it.worst, it.duration_ms / MINUTE, it.unmeasured_ms.div_ceil(MINUTE), it.began_earlier)
        };
        assert_eq!(tried(0..5050), ("above".into(), Some(12.0), 4970, 4936, false));
        assert_eq!(tried(100..200), ("cannot tell".into(), None, 100, 100, true));
        assert_eq!(tried(4000..4100), ("cannot tell".into(), None, 100, 100, true));
        assert_eq!(tried(5050..5200), ("above".into(), Some(12.0), 30, 0, false));
    }
}

#[test]
fn a_replaced_probe_is_a_gap_of_the_next_period_and_a_dead_one_is_an_excursion_too() {
    const DAY: u64 = 1440;
    let probe = |channel: &str, days: &[Range<u64>]| {
        let minutes = days.iter().flat_map(|days| days.start * DAY..days.end * DAY).step_by(4);
        samples(channel, "°C", minutes.map(|minute| (minute * MINUTE, 3.0)))
    };
    let mut history = Stored::of([
        probe("old/temp", &[0..1, 1..2]),
        probe("new/temp", &[2..4, 4..7]),
        probe("repaired/temp", &[0..2, 5..7]),
    ]);
    let mut tried = |sensor: &str, minutes| {
        let report = history.backtest(&alarm(&format!("sensor = '{sensor}'\nabove = 8.0")), minutes);
        let rang = BTreeSet::from_iter(report.rang.into_iter().map(|excursion| excursion.about));
        (Vec::from_iter(rang), Vec::from_iter(report.gaps.into_iter().map(|gap| gap.sensor)))
    };
    let both = ["gw-1:old/temp", "gw-1:repaired/temp"];

    for first_day in [2, 4] {
        let (rang, gaps) = tried("*/temp", first_day * DAY..7 * DAY);
        assert_eq!(rang, ["gw-1:repaired/temp"], "from day {first_day}");
        assert_eq!(gaps, both, "from day {first_day}");
    }
    assert_eq!(tried("old/temp", 4 * DAY..7 * DAY).0, ["gw-1:old/temp"], "nothing has replaced it");
    assert_eq!(tried("*/temp", DAY..7 * DAY).0, both, "it has died within the period");
    assert_eq!(tried("*/temp", 2 * DAY + 60..2 * DAY + 120).0, both, "it has only just died");
}

#[test]
fn a_probe_that_dies_beyond_the_limit_keeps_the_room_ringing_unless_another_takes_its_place() {
    let ends = |other_since: u64, minutes| {
        let warm = (0..120).map(|minute| (minute * MINUTE, if minute < 60 { 4.0 } else { 12.0 }));
        let other =
            (other_since..4000).map(|minute| (minute * MINUTE, if (60..120).contains(&minute) { 12.0 } else { 4.0 }));
        let mut history = Stored::of([samples("old/temp", "°C", warm), samples("other/temp", "°C", other)]);
        let report = history.backtest(&(ROOM.to_owned() + &alarm("group = 'room'\nabove = 8.0")), minutes);
        Vec::from_iter(report.rang.iter().map(|excursion| excursion.until.is_some()))
    };

    assert_eq!(ends(150, 0..4000), [true]);
    assert!(ends(150, 600..4000).is_empty() && ends(150, 3000..4000).is_empty());
    assert_eq!(ends(0, 0..4000), [false]);
}

#[test]
fn a_dead_member_of_a_leak_room_is_listed_until_another_takes_its_place() {
    let tried = |others: &[(&str, Range<u64>)]| {
        let sensors = [("a", 0..300), ("b", 0..60)].into_iter().chain(others.iter().cloned());
        let series = sensors
            .map(|(name, minutes)| samples(&format!("{name}/leak"), "%", minutes.map(|minute| (minute * MINUTE, 0.0))));
        let text = "[[fusion.group]]\nname = 'room'\nchannels = ['*/leak']\n".to_owned();
        let report = Stored::of(series).backtest(&(text + &alarm("group = 'room'\nabove = 0.5")), 0..300);
        Vec::from_iter(report.rang.into_iter().map(|it| (it.about, it.cause, it.from, it.until)))
    };

    // A group counts a reading up to the last instant of its `ttl`.
    let from = rfc3339(time(64) + Duration::from_millis(45_001));
    let dead = |until| [("room leak gw-1:b/leak".to_owned(), "cannot tell".to_owned(), from.clone(), until)];
    assert_eq!(tried(&[]), dead(None));
    assert_eq!(tried(&[("c", 200..300)]), dead(Some(rfc3339(time(200)))));
}

#[test]
fn the_worst_value_of_a_room_is_that_of_its_worst_sensor_which_alone_rings_no_alarm() {
    let worst = |peaks: [f64; 3]| {
        let series = ["a/temp", "b/temp", "c/temp"].into_iter().zip(peaks).map(|(channel, peak)| {
            samples(channel, "°C", (0..90).map(|minute| (minute * MINUTE, if minute / 30 == 1 { peak } else { 5.0 })))
        });
        let report = Stored::of(series).backtest(&(ROOM.to_owned() + &alarm("group = 'room'\nabove = 8.0")), 0..90);
        Vec::from_iter(report.rang.iter().map(|it| it.worst))
    };
    assert_eq!(worst([19.0, 14.0, 10.0]), [Some(19.0)]);
    assert_eq!(worst([19.0, 12.0, 5.0]), [Some(19.0)]);
    assert!(worst([19.0, 5.0, 5.0]).is_empty());
}

#[test]
fn a_probe_that_is_left_out_beyond_the_limit_is_noted_and_rings_disagree() {
    let tried = |peak: f64, condition: &str, minutes| {
        let series = (0..8).map(|probe| {
            let value = move |minute| if probe == 3 && (130..170).contains(&minute) { peak } else { 4.0 };
            samples(&format!("{probe}/temp"), "°C", (0..300).map(|minute| (minute * MINUTE, value(minute))))
        });
        let rules = ROOM.replace("sigma = 0.3", "ttl = '5m'") + &alarm(&format!("group = 'room'\n{condition}"));
        Stored::of(series).backtest(&rules, minutes)
    };

    let report = tried(11.0, "above = 5.0", 0..300);
    assert!(report.rang.is_empty());
    assert!(matches!(&report.notes[..], [note] if note.ends_with(": gw-1:3/temp at 11 °C (outlier)")), "{report:?}");
    assert_eq!(tried(11.0, "above = 5.0", 200..300).notes, [""; 0], "it was before the period");
    assert_eq!(tried(-9.0, "above = 5.0", 0..300).notes, [""; 0], "it is within the limit");

    for (peak, alarms) in [(8.7, 1), (-0.7, 1), (8.0, 0)] {
        assert_eq!(tried(peak, "when = 'disagree'", 0..300).rang.len(), alarms, "{peak}");
    }
}

#[test]
fn a_short_excursion_is_found_without_reading_quiet_hours() {
    let value = |second| if (300_005..300_045).contains(&second) { 9.0 } else { 3.0 };
    let seconds = (0..302_400).step_by(5);
    let mut history = Stored::of([samples("p", "bar", seconds.map(|second| (second * 1000, value(second))))]);
    let report = history.backtest(&alarm("sensor = 'p'\nabove = 6.0\nfor = '20s'"), 0..5040);
    assert_eq!(Vec::from_iter(report.rang.iter().map(|it| (it.duration_ms, it.rang_ms))), [(40_000, 20_000)]);
    assert!(history.rows_read < 15_000, "{}", history.rows_read);
}

#[test]
fn a_limit_without_a_unit_keeps_that_of_its_first_sensor() {
    let sensors = [("a", "°C", 0, 20.0), ("b", "°F", 60, 68.0), ("c", "°F", 60, 104.0)];
    let series =
        sensors.map(|(name, unit, first, value)| samples(name, unit, (first..90).map(|it| (it * MINUTE, value))));
    let report = Stored::of(series).backtest(&alarm("sensor = '*'\nabove = 35.0"), 0..90);
    assert_eq!(Vec::from_iter(report.rang.iter().map(|it| &it.about)), ["gw-1:c"]);
}

#[test]
fn a_quantity_that_a_room_lacks_is_unmatched() {
    let mut history = Stored::of([samples("a/temp", "°C", (0..9).map(|minute| (minute * MINUTE, 3.0)))]);
    for (quantity, unmatched) in [("temp", 0), ("humidity", 1)] {
        let rule = alarm(&format!("group = 'room'\nquantity = '{quantity}'\nabove = 5.0"));
        assert_eq!(history.backtest(&format!("{ROOM}{rule}"), 0..9).unmatched.len(), unmatched);
    }
}

#[test]
#[ignore = "long"]
fn skipping_spans_changes_no_excursion() {
    let rules = [
        "group = 'room'\nabove = 8.0\nbelow = 2.0",
        "group = '*'\nabove = 6.0\nuntil = 5.0\nfor = '10m'",
        "group = 'room'\nabove = -20.0",
        "group = 'room'\nwhen = 'disagree'",
        "sensor = '**'\nbelow = 2.0",
        "sensor = '**'\nwhen = 'silent'\nfor = '3m'",
        "sensor = '**'\nwhen = 'silent'\nfor = '20m'",
    ];
    let rooms = [ROOM.to_owned(), ROOM.replace("sigma = 0.3", "offset = 0.5"), ROOM.replace("*/temp", "[ab]/temp")];

    for seed in 0..9 {
        let text = rooms[seed as usize / 3].clone() + &rules.map(alarm).concat();
        let mut rng = Rng::new(seed);
        let (step, minutes) = [(20_000, 240), (MINUTE, 600), (4 * MINUTE, 1800)][seed as usize % 3];
        let event = |rng: &mut Rng| {
            let start = rng.below(minutes as usize) as u64 * MINUTE;
            (start..start + rng.pick(&[1, 4, 15, 100]).unwrap() * MINUTE, rng.unit() * 16.0 - 6.0)
        };
        let shared = [event(&mut rng), event(&mut rng)];
        let mut history = Stored::of(["a/temp", "b/temp", "c/temp"].map(|channel| {
            let [own, (gap, _)] = [event(&mut rng), event(&mut rng)];
            let shift = |at| shared.iter().chain([&own]).filter(|it| it.0.contains(&at)).map(|it| it.1).sum::<f64>();
            let times =
                (rng.below(9000) as u64..minutes * MINUTE).step_by(step as usize).filter(|at| !gap.contains(at));
            samples(channel, "°C", times.map(|at| (at, 4.0 + rng.unit() / 4.0 + shift(at))))
        }));

        let fast = history.backtest(&text, 30..minutes);
        history.hides_coverage = true;
        assert_eq!(fast, history.backtest(&text, 30..minutes), "seed {seed}");
    }
}

#[test]
fn rules_share_a_batch_up_to_its_number_of_pairs() {
    assert_eq!(batches(&[3000; 14]), [0..6, 6..12, 12..14]);
    assert_eq!(batches(&[50_000, 0, 1, 30_000]), [0..1, 1..3, 3..4]);
    assert_eq!(batches(&[150; 100]).len(), 1);
    assert!(batches(&[]).is_empty());
}

#[test]
fn batches_change_no_excursion_gap_or_note() {
    let probe = |channel: &str, minutes: Range<u64>, peak: f64| {
        let value = move |minute| if (1730..1770).contains(&minute) { peak } else { 4.0 };
        samples(channel, "°C", minutes.step_by(4).map(|minute| (minute * MINUTE, value(minute))))
    };
    let room = (0..5).map(|index| probe(&format!("{index}/temp"), 1500..1800, if index == 3 { 11.0 } else { 4.0 }));
    let others = [probe("tür", 1640..1780, 9.0), probe("old/a", 60..90, 4.0), probe("old/b", 60..90, 4.0)];
    let successors = [probe("new/a", 1500..1800, 9.0), probe("new/b", 1500..1800, 9.0)];
    let mut history = Stored::of(room.chain(others).chain(successors));

    let rules = [
        "sensor = 'tür'\nabove = 8.0",
        "sensor = '*/b'\nabove = 8.0",
        "sensor = 'none'\nabove = 8.0",
        "group = 'room'\nabove = 5.0",
        "sensor = '*/a'\nabove = 8.0\nfor = '10m'",
        "sensor = '*/a'\nabove = 7.0",
    ];
    let text = ROOM.replace("sigma = 0.3", "ttl = '5m'") + &rules.map(alarm).concat();
    let together = history.backtest(&text, 1600..1820);
    assert!(together.rang.len() > 4 && together.gaps.len() > 4 && together.notes.len() > 1, "{together:?}");

    history.runs_rules_singly = true;
    assert_eq!(history.backtest(&text, 1600..1820), together);
}

#[test]
fn a_stored_hour_is_replayed_with_both_extremes() {
    let row = r#"{"time": "2026-01-01T00:00:00Z", "node": "gw-1", "region": "main", "channel": "a", "value": 4,
        "quality": "good", "count": 60, "min": -2, "max": 11, "last": 9}"#;
    let record = Record::of(&serde_json::from_str::<HistoryRow>(row).unwrap().try_into().unwrap()).unwrap();
    let by_time: BTreeMap<_, _> = stand_ins(&record, HOUR).map(|it| (it.time, it.value.unwrap())).collect();
    let mut values = Vec::from_iter(by_time.into_values());
    values.dedup();
    assert_eq!(values, [-2.0, 4.0, 11.0, 9.0]);
}

struct Stored {
    past: Past,
    /// Without the coverage, no span can be skipped.
    hides_coverage: bool,
    runs_rules_singly: bool,
    rows_read: usize,
}

impl Stored {
    fn of(all: impl IntoIterator<Item = sensorctl_series::Series>) -> Self {
        let mut past = Past::new();
        past.seal(&all.into_iter().flatten().collect());
        past.sum_up();
        Self { past, hides_coverage: false, runs_rules_singly: false, rows_read: 0 }
    }

    fn backtest(&mut self, text: &str, minutes: Range<u64>) -> BacktestReport {
        let set = RuleSet { tables: rules::parse(text, "rules").unwrap().tables, ..RuleSet::default() };
        let rules: Vec<_> = set.alarms().map(|rule| (rule.check().unwrap(), BTreeSet::new())).collect();
        let backtest = Backtest {
            period: time(minutes.start)..time(minutes.end),
            fusion: set.fusion(&Rules::default(), &[]).unwrap(),
            in_use: Rules::default(),
            sensors: Sensors::default(),
        };
        let mut report = BacktestReport::default();
        let pairs = if self.runs_rules_singly { vec![BATCH_PAIRS; rules.len()] } else { backtest.pairs(&rules) };
        let all = [Pattern::parse("**").unwrap()];
        let Ok(()) = backtest.run_batches(self, &all, &rules, batches(&pairs), &mut report).now_or_never().unwrap();
        report
    }
}

impl PageSource for Stored {
    type Error = !;

    async fn page(&mut self, request: HistoryRequest) -> Result<(Rows, Option<Wall>), !> {
        let (mut rows, next) = self.past.page(&request);
        self.rows_read += rows.len();
        if self.hides_coverage {
            rows.iter_mut().for_each(|row| Arc::make_mut(&mut row.template).coverage = None);
        }
        Ok((rows, next))
    }
}

fn alarm(keys: &str) -> String {
    format!("[[alarm]]\nname = {:?}\n{keys}\n", keys.replace('\n', " "))
}

fn time(minute: u64) -> Wall {
    Wall::from_millis(START + minute * MINUTE)
}
