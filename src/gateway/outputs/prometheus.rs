//! Prometheus, and whatever else takes its remote write.
//!
//! Source: the Prometheus Remote-Write 1.0 specification, and the HTTP API of Prometheus.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use futures_util::future::BoxFuture;
use reqwest::{StatusCode, Url};
use serde::Deserialize;

use crate::connect::remote_write::{Label, STALE, Sample, Series, request};
use crate::connect::web::{Target, TargetError};
use crate::offload::offload;
use crate::outputs::http::{ANSWER_BYTES_MAX, Reply, exchange};
use crate::outputs::output::{Outcome, Output, Refusal};
use crate::outputs::points::{Field, Point, PointKind};
use sensorctl_config::outputs::OutputConfig;

/// Bytes of the answer to a query that are read.
const QUERY_BYTES_MAX: usize = 8 << 20;
/// A query names the values of a label if there are no more than this.
const LABEL_VALUES_MAX: usize = 20;
/// The default remote write path, used if the URL has none.
const PATH: &str = "/api/v1/write";

/// A server that takes remote write.
pub(super) struct Prometheus {
    target: Target,
    write: Url,
}

impl Prometheus {
    /// Does not connect yet.
    pub(super) fn new(config: OutputConfig) -> Result<Self, TargetError> {
        let target = Target::from_config(config)?;
        let mut write = target.url.clone();
        if write.path() == "/" {
            write.set_path(PATH);
        }
        Ok(Self { target, write })
    }

    async fn write(&self, series: Vec<Series>) -> Outcome {
        let request = self.target.authenticated_post(self.write.clone()).map(|post| {
            let post = post.header("content-type", "application/x-protobuf").header("content-encoding", "snappy");
            post.header("x-prometheus-remote-write-version", "0.1.0").body(request(series))
        });
        exchange(request, ANSWER_BYTES_MAX).await.map_or_else(Outcome::RetryLater, |reply| classify(&reply))
    }

    /// For each point whether the server has it. `None` unless the query API is beside the receiver.
    async fn query(&self, points: &[Point]) -> Option<Vec<bool>> {
        let mut url = self.write.clone();
        url.set_path(&format!("{}/api/v1/query", self.write.path().strip_suffix(PATH)?));
        let end_s = points.last()?.at.as_millis() / 1000 + 1;
        let range_s = end_s.checked_sub(points[0].at.as_millis() / 1000)? + 1;
        let query = format!("{}[{range_s}s]", selector(points));
        url.query_pairs_mut().append_pair("query", &query).append_pair("time", &end_s.to_string());
        let reply = exchange(self.target.authenticated_post(url), QUERY_BYTES_MAX).await.ok()?;
        let points = points.to_vec();
        offload(async move { find_in(&reply.body, &points) }).await
    }
}

impl Output for Prometheus {
    fn send<'a>(&'a self, points: &'a [Point]) -> BoxFuture<'a, Outcome> {
        Box::pin(self.write(series(points)))
    }

    fn needs_order(&self) -> bool {
        true
    }

    /// Writes a staleness marker, which no query returns. It goes to a dedicated series, because a real series would
    /// afterwards refuse earlier samples.
    fn probe_time<'a>(&'a self, point: &'a Point) -> BoxFuture<'a, Outcome> {
        let timestamp = timestamp(point);
        let labels =
            vec![Label::new("__name__", "sensorctl_retention_probe"), Label::new("at", &timestamp.to_string())];
        Box::pin(self.write(vec![Series { labels, samples: vec![Sample { value: STALE, timestamp }] }]))
    }

    fn stored<'a>(&'a self, points: &'a [Point]) -> BoxFuture<'a, Option<Vec<bool>>> {
        Box::pin(self.query(points))
    }
}

fn classify(reply: &Reply) -> Outcome {
    // Receivers send no body, or a short receipt.
    let is_receipt = reply.body.len() <= "OK".len() || reply.body.starts_with('{');
    if reply.status.is_success() && (reply.status != StatusCode::OK || is_receipt) {
        return Outcome::Accepted;
    }

    let with_hint =
        || format!("{}; to accept older samples, raise out_of_order_time_window on the server", reply.summary());
    if reply.objects(&["in the future"]) {
        Outcome::Refused(Refusal::Invalid, reply.summary())
    } else if reply.objects(&["out of bounds", "too old"]) {
        Outcome::Refused(Refusal::TooOld, with_hint())
    } else if reply.objects(&["out of order sample", "sample-out-of-order"]) {
        Outcome::Refused(Refusal::OutOfOrder, with_hint())
    } else if reply.objects(&["duplicate sample", "duplicate-timestamp"]) || reply.status == StatusCode::CONFLICT {
        Outcome::Refused(Refusal::Conflict, reply.summary())
    } else {
        reply.classify_by_status("a receiver of remote write")
    }
}

/// The names of the series for value, quality, sigma and calibrated value.
fn metric_names(kind: PointKind) -> &'static [&'static str] {
    match kind {
        PointKind::Estimate => &["sensorctl_estimate", "sensorctl_estimate_ok", "sensorctl_estimate_sigma"],
        PointKind::Reading => {
            &["sensorctl_reading", "sensorctl_reading_good", "sensorctl_reading_sigma", "sensorctl_reading_calibrated"]
        }
    }
}

/// The sample by which a stored point is recognized: its value, or else its quality.
fn key_sample(point: &Point) -> Option<(&'static str, f64)> {
    let mut samples = metric_names(point.what).iter().zip([point.value, point.quality]);
    samples.find_map(|(name, field)| Some((*name, field.number()?)))
}

/// A PromQL selector that matches the key samples of these points, and few others.
fn selector(points: &[Point]) -> String {
    let names: BTreeSet<&str> = points.iter().filter_map(key_sample).map(|(name, _)| name).collect();
    let labels = ["cluster", "region", "node", "channel", "group"];
    let labels = labels.map(|name| (name, points.iter().map(|point| point.label(name)).collect::<BTreeSet<_>>()));

    let short = [("__name__", names)].into_iter().chain(labels).filter(|(_, values)| values.len() <= LABEL_VALUES_MAX);
    let matchers = short.map(|(name, values)| {
        let alternatives: Vec<String> = values.into_iter().map(escape_regex).collect();
        format!("{name}=~{}", serde_json::Value::from(alternatives.join("|")))
    });
    format!("{{{}}}", matchers.collect::<Vec<_>>().join(","))
}

/// A regular expression that matches exactly this text.
fn escape_regex(text: &str) -> String {
    text.chars().flat_map(|c| c.is_ascii_punctuation().then_some('\\').into_iter().chain([c])).collect()
}

/// For each point whether the answer to a query has it.
fn find_in(answer: &str, points: &[Point]) -> Option<Vec<bool>> {
    #[derive(Deserialize)]
    struct Answer {
        data: Matrix,
    }
    #[derive(Deserialize)]
    struct Matrix {
        result: Vec<Stored>,
    }
    #[derive(Deserialize)]
    struct Stored {
        metric: BTreeMap<String, String>,
        values: Vec<(f64, String)>,
    }

    let all = serde_json::from_str::<Answer>(answer).ok()?.data.result;
    let by_labels: HashMap<Vec<(&str, &str)>, &Stored> = all
        .iter()
        .map(|series| (series.metric.iter().map(|(name, value)| (&**name, &**value)).collect(), series))
        .collect();

    let is_stored = |point: &Point| {
        let (name, value) = key_sample(point)?;
        let labels = [("__name__", name)].into_iter().chain(point.labels.iter().map(|(name, text)| (*name, &**text)));
        let values = &by_labels.get(&labels.collect::<Vec<_>>())?.values;
        let at = values.binary_search_by_key(&timestamp(point), |(seconds, _)| (seconds * 1000.0).round() as i64);
        Some(values[at.ok()?].1.parse() == Ok(value))
    };
    Some(points.iter().map(|point| is_stored(point) == Some(true)).collect())
}

fn timestamp(point: &Point) -> i64 {
    i64::try_from(point.at.as_millis()).unwrap_or(i64::MAX)
}

/// A series: its name and labels.
type Name<'a> = (&'a str, &'a [(&'static str, String)]);

/// The points by series. They have the names that the gateway's own `/metrics` has.
fn series(points: &[Point]) -> Vec<Series> {
    let mut all: BTreeMap<Name<'_>, Vec<Sample>> = BTreeMap::new();
    for point in points {
        let fields = [point.value, point.quality, point.sigma, point.calibrated];
        for (name, field) in metric_names(point.what).iter().zip(fields) {
            let value = match field {
                Field::Is(number) => number,
                Field::Ended => STALE,
                Field::Absent => continue,
            };
            all.entry((name, &point.labels)).or_default().push(Sample { value, timestamp: timestamp(point) });
        }
    }

    let series = all.into_iter().map(|((name, labels), samples)| {
        let name = Label::new("__name__", name);
        let labels = labels.iter().map(|(name, value)| Label::new(name, value));
        Series { labels: [name].into_iter().chain(labels).collect(), samples }
    });
    series.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::time::Wall;

    #[test]
    fn answers_are_classified_as_prometheus_means_them() {
        let of = |status, body| classify(&Reply::example(status, body));
        assert_eq!([of(204, ""), of(200, "")], [Outcome::Accepted, Outcome::Accepted]);
        assert!(matches!(of(200, "<html>Sign in"), Outcome::WrongService(_)));
        assert!(matches!(of(400, "out of order sample"), Outcome::Refused(Refusal::OutOfOrder, _)));
        assert!(matches!(of(400, "duplicate sample for timestamp"), Outcome::Refused(Refusal::Conflict, _)));
        assert!(matches!(of(500, "too old sample"), Outcome::Refused(Refusal::TooOld, _)));
        assert!(matches!(of(400, "out of bounds: too far in the future"), Outcome::Refused(Refusal::Invalid, _)));
        assert!(matches!(of(401, "the token is too old"), Outcome::RetryLater(_)));
    }

    #[test]
    fn a_point_is_stored_if_labels_time_and_value_are_equal() {
        let point = |at| Point { labels: [("group", "a.\"b".to_owned())].into(), ..Point::example(at) };
        let points = [1001, 2000, 3000].map(point);
        assert!(selector(&points).ends_with(r#"group=~"a\\.\\\"b"}"#), "{}", selector(&points));
        let answer = r#"{"data":{"result":[{"metric":{"__name__":"sensorctl_estimate","group":"a.\"b"},
            "values":[[1.001,"21"],[2,"22"]]}]}}"#;
        assert_eq!(find_in(answer, &points), Some(vec![true, false, false]));
        assert_eq!(find_in("", &points), None);
    }

    #[test]
    fn an_estimate_that_ends_leaves_a_marker_in_each_of_its_series() {
        let labels = [("group", "main".to_owned())].into();
        let first = Point { labels, ..Point::example(1000) };
        let last = Point { at: Wall::from_millis(2000), value: Field::Ended, quality: Field::Is(0.0), ..first.clone() };
        let all = series(&[first, last]);
        let names: Vec<&str> = all.iter().map(|series| &*series.labels[0].value).collect();
        assert_eq!(names, ["sensorctl_estimate", "sensorctl_estimate_ok"]);
        assert_eq!(all[0].labels[1], Label::new("group", "main"));
        assert_eq!(all[0].samples[0], Sample { value: 21.0, timestamp: 1000 });
        assert_eq!((all[0].samples[1].value.to_bits(), all[0].samples[1].timestamp), (STALE.to_bits(), 2000));
        assert_eq!(all[1].samples, [Sample { value: 1.0, timestamp: 1000 }, Sample { value: 0.0, timestamp: 2000 }]);
    }
}
