use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use super::*;
use crate::outputs::points::Field;

/// A database that may be down, and refuses some points.
#[derive(Default)]
pub(crate) struct Database(pub Mutex<State>);

#[derive(Default)]
pub(crate) struct State {
    pub is_down: bool,
    /// The times of the estimates that it has, and of the readings.
    pub estimates: Vec<u64>,
    pub readings: Vec<u64>,
    pub requests: usize,
    invalid: Vec<u64>,
    /// Invalid points cause a server error.
    fails: bool,
    /// It refuses everything in these requests.
    broken: Range<usize>,
    retention_from: u64,
    needs_order: bool,
    can_be_queried: bool,
    /// Larger requests time out.
    size_max: Option<usize>,
}

impl State {
    fn write(&mut self, points: &[Point]) -> Outcome {
        self.requests += 1;
        let mut times: Vec<u64> = points.iter().map(|point| point.at.as_millis()).collect();
        if self.is_down || self.size_max.is_some_and(|max| points.len() > max) {
            return Outcome::RetryLater(Down { timed_out: !self.is_down, .."it is down".to_owned().into() });
        }
        if self.broken.contains(&self.requests) {
            return Outcome::Refused(Refusal::Invalid, "it speaks TLS".into());
        }
        if times.iter().any(|time| *time < self.retention_from) {
            return Outcome::Refused(Refusal::TooOld, "too old".into());
        }
        if times.iter().any(|time| self.invalid.contains(time)) {
            return Outcome::Refused(
                if self.fails { Refusal::ServerError } else { Refusal::Invalid },
                "invalid".into(),
            );
        }
        if self.needs_order && times.first() <= self.estimates.last() {
            return Outcome::Refused(Refusal::OutOfOrder, "out of order".into());
        }
        if points.first().is_some_and(|point| point.what == PointKind::Reading) {
            self.readings.extend(times);
        } else {
            times.retain(|time| self.invalid.is_empty() || !self.estimates.contains(time));
            self.estimates.extend(times);
        }
        Outcome::Accepted
    }
}

impl Output for Database {
    fn send<'a>(&'a self, points: &'a [Point]) -> BoxFuture<'a, Outcome> {
        Box::pin(async { self.0.lock().write(points) })
    }

    fn needs_order(&self) -> bool {
        self.0.lock().needs_order
    }

    fn stored<'a>(&'a self, points: &'a [Point]) -> BoxFuture<'a, Option<Vec<bool>>> {
        let state = self.0.lock();
        let stored = points.iter().map(|point| state.estimates.contains(&point.at.as_millis()));
        Box::pin(std::future::ready(state.can_be_queried.then(|| stored.collect())))
    }
}

/// Delivers points of these times until all are done. Returns the database, the tally, and how often the target was down.
async fn deliver_all(state: State, times: Range<u64>, maybe_sent: Range<u64>) -> (State, Tally, usize) {
    let database = Arc::new(Database(Mutex::new(state)));
    let mut deliverer = Deliverer::new(database.clone(), Clock::default());
    let points: Vec<Point> = times.map(Point::example).collect();
    let mut rest = &points[..];
    let mut tally = Tally::default();
    let mut failures = 0;
    while !rest.is_empty() {
        let maybe_sent = Wall::from_millis(maybe_sent.start)..Wall::from_millis(maybe_sent.end);
        let mut attempt = Attempt { tally, ..Attempt::new(rest, maybe_sent) };
        failures += usize::from(deliverer.deliver(&mut attempt).await.is_err());
        assert!(failures < 50, "the delivery is stuck");
        rest = &rest[attempt.done..];
        tally = attempt.tally;
    }
    (std::mem::take(&mut *database.0.lock()), tally, failures)
}

#[tokio::test]
async fn only_the_invalid_point_is_dropped_and_order_is_preserved() {
    let (state, tally, _) = deliver_all(State { invalid: vec![3, 700], ..State::default() }, 0..1000, 0..0).await;
    assert_eq!(tally, Tally { accepted: 998, repeated: 0, skipped: 2, why: Some("invalid".into()) });
    assert!(state.estimates.is_sorted() && state.estimates.len() == 998);
    assert!(state.requests < 55, "{}", state.requests);
}

#[tokio::test]
async fn the_boundary_of_retention_is_found_in_a_few_requests() {
    let (state, tally, _) = deliver_all(State { retention_from: 49_123, ..State::default() }, 0..50_000, 0..0).await;
    assert_eq!((tally.accepted, tally.skipped), (877, 49_123));
    assert!(state.requests <= 20, "{}", state.requests);
}

#[tokio::test]
async fn no_point_is_lost_while_a_target_refuses_everything() {
    for (begins, lasts) in (1..20).flat_map(|begins| [1, 2, 3, 9].map(|lasts| (begins, lasts))) {
        let state = State { invalid: vec![5], broken: begins..begins + lasts, ..State::default() };
        let (state, ..) = deliver_all(state, 0..16, 0..0).await;
        assert_eq!(state.estimates.len(), 15, "broken from request {begins} for {lasts}");
    }
}

#[tokio::test]
async fn a_server_error_is_blamed_on_a_point_only_if_it_stays_with_that_point() {
    let state = State { invalid: vec![5], fails: true, ..State::default() };
    let (_, tally, failures) = deliver_all(state, 0..16, 0..0).await;
    assert_eq!((failures, tally.accepted, tally.skipped), (3, 15, 1));
}

#[tokio::test]
async fn repeats_that_an_ordered_target_refuses_are_no_outage_and_no_loss() {
    let state = State { needs_order: true, estimates: (0..30).collect(), ..State::default() };
    let (state, tally, failures) = deliver_all(state, 0..50, 0..40).await;
    assert_eq!((failures, tally), (0, Tally { accepted: 20, repeated: 30, ..Tally::default() }));
    assert_eq!(state.estimates, (0..50).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_query_distinguishes_duplicates_from_late_points() {
    let estimates = (0..900).filter(|time| *time != 7).collect();
    let state = State { needs_order: true, can_be_queried: true, estimates, ..State::default() };
    let (state, tally, _) = deliver_all(state, 0..1000, 0..1000).await;
    assert_eq!((tally.accepted, tally.repeated, tally.skipped), (100, 899, 1));
    assert!(state.requests <= 20, "{}", state.requests);
}

#[tokio::test]
async fn requests_shrink_after_a_timeout() {
    let (state, ..) = deliver_all(State { size_max: Some(300), ..State::default() }, 0..2000, 0..0).await;
    assert_eq!(state.estimates, (0..2000).collect::<Vec<_>>());
}

#[tokio::test]
async fn the_backdated_readings_of_a_device_that_was_offline_are_no_loss() {
    let database = Arc::new(Database(Mutex::new(State { retention_from: 1000, ..State::default() })));
    let mut deliverer = Deliverer::new(database, Clock::default());

    for (at_ms, value, skipped) in [(11, Field::Ended, 0), (12, Field::Is(4.0), 0), (13, Field::Is(5.0), 1)] {
        let points = [Point { what: PointKind::Reading, value, ..Point::example(at_ms) }];
        let mut attempt = Attempt::new(&points, Wall::default()..Wall::default());
        assert!(deliverer.deliver(&mut attempt).await.is_ok());
        assert_eq!((attempt.done, attempt.tally.skipped), (1, skipped), "{at_ms}");
    }
}
