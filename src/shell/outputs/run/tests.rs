use std::sync::{Arc, Mutex};

use super::*;
use crate::config::{NodeConfig, Overrides};
use crate::gateway::Gateway;
use crate::outputs::points::{Field, Point, PointKind};
use sensorctl_core::event::{Ack, Command, Reply};
use sensorctl_core::keeping::TailPosition;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::reading::{Quality, Reading};
use sensorctl_core::time::Wall;
use sensorctl_runtime::task;

/// A database that may be away, and never takes some points.
#[derive(Clone, Default)]
struct Database(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    is_away: bool,
    refuses: Vec<u64>,
    /// It answers by a server error where it would refuse.
    fails: bool,
    /// It refuses everything in these requests.
    broken: std::ops::Range<usize>,
    /// The database refuses points before this time.
    begins: u64,
    /// The times of the points that it has.
    has: Vec<u64>,
    /// The times of readings.
    readings: Vec<u64>,
    /// The number of requests.
    asked: usize,
}

impl Output for Database {
    async fn send(&self, points: &[Point]) -> Sent {
        let mut state = self.0.lock().unwrap();
        state.asked += 1;
        let times: Vec<u64> = points.iter().map(|point| point.at.as_millis()).collect();
        if state.is_away {
            return Sent::Later("it is away".to_owned().into());
        }
        if state.broken.contains(&state.asked) {
            return Sent::Refused("it speaks TLS".into());
        }
        if times.iter().any(|time| *time < state.begins) {
            return Sent::TooOld("it is too old".into());
        }
        if times.iter().any(|time| state.refuses.contains(time)) {
            return if state.fails { Sent::Failed } else { Sent::Refused }("one is bad".into());
        }
        if points.first().is_some_and(|point| point.what == PointKind::Reading) {
            state.readings.extend(times);
            return Sent::Taken;
        }
        let new: Vec<u64> =
            times.into_iter().filter(|time| state.refuses.is_empty() || !state.has.contains(time)).collect();
        state.has.extend(new);
        Sent::Taken
    }
}

fn point(at: u64) -> Point {
    let value = Field::Is(at as f64);
    Point {
        what: PointKind::Estimate,
        labels: [].into(),
        at: Wall::from_millis(at),
        value,
        sigma: Field::Absent,
        quality: Field::Is(1.0),
        word: Quality::Good,
    }
}

#[tokio::test]
async fn a_bad_point_costs_no_other_and_they_stay_in_order() {
    let database = Database::default();
    database.0.lock().unwrap().refuses = vec![3, 700];
    let points: Vec<Point> = (0..1000).map(point).collect();
    let delivered = Deliverer::new(database.clone()).deliver(&points).await.unwrap();
    assert_eq!(delivered, Delivered { taken: 998, refused: 2, why: Some("one is bad".into()) });
    let state = database.0.lock().unwrap();
    assert!(state.has.is_sorted() && state.has.len() == 998);
    assert!(state.asked < 55, "{}", state.asked);
}

#[tokio::test]
async fn of_a_checkpoint_that_is_too_old_one_point_is_tried_and_no_more() {
    let database = Database::default();
    database.0.lock().unwrap().begins = 3;
    let points: Vec<Point> = (0..1000).map(|number| point(number / 200)).collect();
    let delivered = Deliverer::new(database.clone()).deliver(&points).await.unwrap();
    assert_eq!(delivered, Delivered { taken: 400, refused: 600, why: Some("it is too old".into()) });
    let state = database.0.lock().unwrap();
    assert!(state.has.is_sorted() && state.asked < 60, "{}", state.asked);
}

#[tokio::test]
async fn a_target_that_refuses_everything_costs_no_point_whenever_that_begins_and_ends() {
    for (begins, lasts) in (1..20).flat_map(|begins| [1, 2, 3, 9].map(|lasts| (begins, lasts))) {
        let database = Database::default();
        *database.0.lock().unwrap() = State { refuses: vec![5], broken: begins..begins + lasts, ..State::default() };
        let (points, mut to): (Vec<Point>, _) = ((0..16).map(point).collect(), Deliverer::new(database.clone()));
        while to.deliver(&points).await.is_err() {}
        assert_eq!(database.0.lock().unwrap().has.len(), 15, "broken from request {begins} for {lasts}");
    }
}

#[tokio::test]
async fn a_server_error_is_blamed_on_a_point_only_if_it_stays_with_that_point() {
    let database = Database::default();
    *database.0.lock().unwrap() = State { refuses: vec![5], fails: true, ..State::default() };
    let (points, mut to): (Vec<Point>, _) = ((0..16).map(point).collect(), Deliverer::new(database.clone()));
    for _ in 0..3 {
        assert!(to.deliver(&points).await.is_err());
    }
    assert_eq!(to.deliver(&points).await, Ok(Delivered { taken: 15, refused: 1, why: Some("one is bad".into()) }));
}

/// Waits until this is so.
async fn until(is_so: impl Fn() -> bool) {
    while !is_so() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// A gateway that has the history, and takes readings.
async fn gateway() -> Gateway {
    let text = "[node]\nlisten = \"127.0.0.1:0\"\napi = \"\"\ndata_dir = \":memory:\"\n[cluster.voters]\nmain = [\"gw-1\"]\n\
                [consensus]\ncheckpoint_interval = \"100ms\"\n[[fusion.group]]\nname = \"all\"\nchannels = [\"temp\"]\n";
    let config = NodeConfig::parse(text, "node.toml", &Overrides::default()).unwrap();
    let gateway = Gateway::start(config, None).await.unwrap();
    let node = &gateway.node;
    let reading = Reading { sigma: Some(0.1), ..Reading::new(21.5, node.clock().now().wall) };
    let readings = vec![(Channel::new("temp").unwrap(), reading)];
    let put = || Command::Put { readings: readings.clone(), ack: Ack::Checkpoint };
    // A gateway that has just started takes none yet.
    while !matches!(node.ask(put(), Duration::from_secs(60)).await.unwrap(), Reply::Put { .. }) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    gateway
}

#[tokio::test]
async fn an_outage_loses_nothing_and_repeats_nothing() {
    let gateway = gateway().await;
    let node = gateway.node.clone();
    let database = Database::default();
    let (name, troubles) = ("the database".to_owned(), Troubles::default());
    let running = task::spawn(run(database.clone(), None, name.clone(), name, node.clone(), troubles.clone()));
    let has = || database.0.lock().unwrap().has.len();
    until(|| has() > 0).await;
    database.0.lock().unwrap().is_away = true;
    let (before, group) = (has(), GroupId::Region(node.params().region.clone()));
    let newest = || node.storage().newest(&group).unwrap().unwrap().index.get();
    let away = newest();
    until(|| newest() > away + 20).await;
    let later = node.clock().now().mono + Duration::from_secs(3600);
    until(|| !troubles.reasons(later).is_empty()).await;
    assert!(troubles.reasons(later)[0].starts_with("the database cannot be reached: it is away; the estimates of "));
    database.0.lock().unwrap().is_away = false;
    until(|| has() > before + 20).await;
    running.abort();

    let has = database.0.lock().unwrap().has.clone();
    let documents = node.storage().positions(&group, Index(1), Index(u64::MAX)).unwrap();
    let times = documents.iter().map(|position| node.storage().document(&position.hash).unwrap().unwrap());
    let times: Vec<u64> = times.map(|document| document.header().taken_at.time.wall().as_millis()).collect();
    let first = times.iter().position(|time| *time == has[0]).unwrap();
    assert_eq!(has, times[first..first + has.len()]);
}

#[tokio::test]
async fn readings_arrive_once_though_the_database_was_away_and_the_sender_ended() {
    let gateway = gateway().await;
    let node = gateway.node.clone();
    let database = Database::default();
    let start = || {
        let readings = Readings {
            cluster: "lab".to_owned(),
            region: "main".to_owned(),
            wanted: Pattern::parse("gw-1:shelf/*").unwrap(),
            history: node.history().clone(),
        };
        let name = "the database".to_owned();
        task::spawn(run(database.clone(), Some(readings), name.clone(), name, node.clone(), Troubles::default()))
    };
    let at = node.clock().now().wall.as_millis();
    let read = async |numbers: std::ops::Range<u64>| {
        let reading = |number| Reading::new(number as f64, Wall::from_millis(at + number));
        let of = |number| (Channel::new("shelf/2").unwrap(), reading(number));
        node.sense(numbers.map(of).collect()).await.unwrap();
    };
    // Estimates have whatever time it is; readings of this test have theirs.
    let has = || {
        let state = database.0.lock().unwrap();
        state.readings.iter().map(|time| time - at).collect::<Vec<_>>()
    };
    read(0..5).await;
    let running = start();
    until(|| has().len() == 5).await;
    database.0.lock().unwrap().is_away = true;
    read(5..9).await;
    read(9..20).await;
    let asked = || database.0.lock().unwrap().asked;
    let before = asked();
    until(|| asked() > before + 1).await;
    database.0.lock().unwrap().is_away = false;
    until(|| has().len() >= 20).await;

    let channel = channel(&node.params().region, "the database");
    let told = async || {
        let channel = channel.clone();
        node.inspect(move |node, _| Table::of(node, &channel).readings).await.unwrap()
    };
    let place = node
        .inspect(|node, _| node.history().unwrap().pieces_after(node.identity(), TailPosition::default()))
        .await
        .unwrap();
    let newest = place.last().unwrap().place;
    while told().await.values().all(|passed| passed.piece < newest.number) {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    running.abort();
    read(20..23).await;
    start();
    until(|| has().len() >= 23).await;
    assert_eq!(has(), (0..23).collect::<Vec<_>>());
}
