//! What a request waits for at a gateway with many sensors.

use std::pin::pin;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::timeout;

use super::*;
use crate::fusion::EstimateFilter;
use crate::http::routes::turns;
use sensorctl_values::pattern::Pattern;

const PATIENCE: Duration = Duration::from_secs(60);

/// A gateway with 500 shelves and a door.
async fn warehouse() -> Closed {
    let closed = with_default_rooms().await;
    let channels = (0..500).map(|shelf| format!("shelf-{shelf}/level")).chain(["hall/tür".to_owned()]);
    let readings: Value = channels.map(|channel| json!({"channel": channel, "value": 1})).collect();
    assert!(closed.send(Method::POST, "/v1/readings", readings.to_string()).await.0.is_success());
    closed
}

impl Closed {
    /// The head of an answer.
    async fn open(&self, path: &str, encoding: &str) -> reqwest::Response {
        let request = self.client().get(format!("https://{}{path}", self.addr)).bearer_auth(self.token(Role::Read));
        let answer = timeout(PATIENCE, request.header("accept-encoding", encoding).send()).await;
        answer.unwrap_or_else(|_| panic!("{path} waits")).unwrap()
    }
}

#[tokio::test]
async fn a_short_answer_needs_no_turn_and_a_long_one_takes_one() {
    let closed = warehouse().await;
    let api = &closed.api;

    let all = EstimateFilter::default();
    assert!(turns::for_estimates(api, &all).await.unwrap().is_some());
    assert!(turns::for_readings(api, &Pattern::parse("*/level").unwrap()).await.unwrap().is_some());

    let _turns = (api.answers.turn().await, api.answers.turn().await);
    for path in [
        "/v1/readings?pattern=gw-1:shelf-7/level",
        "/v1/readings?pattern=**/tür",
        "/v1/watch?pattern=shelf-7/*&initial=true",
        "/v1/fuse?quantity=shelf-7/level&explain=true",
        "/v1/fuse/watch?quantity=tür",
    ] {
        let first = closed.open(path, "identity").await.chunk().await.unwrap().unwrap();
        assert!(String::from_utf8_lossy(&first).contains("\"value\":1.0"), "{path}: {first:?}");
    }
}

#[tokio::test]
async fn clients_that_look_at_the_past_wait_for_each_other_and_no_gateway_waits_for_them() {
    let closed = closed("").await;
    let answers = &closed.api.answers;
    let turns = join_all((0..3).map(|_| answers.past_turn(false))).await;

    let mut next = pin!(answers.past_turn(false));
    assert!(futures_util::poll!(&mut next).is_pending());
    drop(timeout(PATIENCE, answers.past_turn(true)).await.unwrap());
    assert_eq!(closed.open("/v1/overview", "identity").await.status(), StatusCode::OK);

    drop(turns);
    drop(timeout(PATIENCE, next).await.unwrap());
}

#[tokio::test]
async fn metrics_are_compressed_on_request_and_have_each_series_once() {
    let closed = warehouse().await;
    let plain = closed.open("/metrics", "identity").await;
    assert!(!plain.headers().contains_key("content-encoding"));

    let packed = closed.open("/metrics", "gzip").await;
    assert_eq!(packed.headers()["content-encoding"], "gzip");
    let text = std::io::read_to_string(flate2::read::GzDecoder::new(&*packed.bytes().await.unwrap())).unwrap();
    assert!(text.contains(r#"sensorctl_reading{node="gw-1",channel="hall/tür",unit=""} 1.0"#));
    assert_eq!((text.matches("# EOF").count(), text.ends_with("# EOF\n")), (1, true));

    let samples = text.lines().filter(|line| !line.starts_with('#'));
    let mut series: Vec<&str> = samples.map(|line| line.rsplit_once(' ').unwrap().0).collect();
    series.sort_unstable();
    assert!(series.len() > 1500 && series.is_sorted_by(|a, b| a < b));
}
