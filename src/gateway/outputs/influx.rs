//! Databases that take InfluxDB's line protocol: InfluxDB itself, VictoriaMetrics and others.
//!
//! Source: "Troubleshoot issues writing data" in the documentation of InfluxDB.

use std::fmt::Write as _;
use std::io::Write as _;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use flate2::Compression;
use flate2::write::GzEncoder;
use futures_util::future::BoxFuture;
use reqwest::header::CONTENT_ENCODING;
use reqwest::{StatusCode, Url};

use crate::connect::web::{Target, TargetError};
use crate::offload::offload;
use crate::outputs::http::{ANSWER_BYTES_MAX, Reply, exchange};
use crate::outputs::output::{Down, Outcome, Output, Refusal};
use crate::outputs::points::{Point, PointKind};
use sensorctl_config::outputs::OutputConfig;
use sensorctl_runtime::clock::Clock;

/// The measurement names of estimates and readings.
const ESTIMATE: &str = "sensorctl_estimate";
const READING: &str = "sensorctl_reading";
/// The database, unless the address names one.
const DATABASE: &str = "sensorctl";
/// Error phrases for points that are older than the retention period.
const TOO_OLD: [&str; 3] = ["beyond retention policy", "outside retention policy", "outside of the retention period"];
/// How some versions refuse a write without points, after they have checked the credentials.
const NO_POINTS: [&str; 2] = ["writing requires points", "write was empty"];
/// Body sizes above which requests are compressed: normally, and after a slow request.
const PLAIN_BYTES_MAX: usize = 32 << 10;
const PLAIN_BYTES_MAX_IF_SLOW: usize = 512;
const SLOW: Duration = Duration::from_secs(3);

/// A database.
pub(super) struct Influx {
    target: Target,
    /// Where lines are written to.
    write: Url,
    /// The URL that creates the database, in version 1.
    make: Option<Url>,
    clock: Clock,
    is_slow: AtomicBool,
}

impl Influx {
    /// Does not connect yet.
    pub(super) fn new(config: OutputConfig, clock: Clock) -> Result<Self, TargetError> {
        let target = Target::from_config(config)?;
        let (write, make) = addresses(&target.url);
        Ok(Self { target, write, make, clock, is_slow: AtomicBool::new(false) })
    }

    /// Writes lines, and creates the database if it is missing.
    async fn write(&self, text: String) -> Result<Reply, Down> {
        let plain_max = if self.is_slow.load(Ordering::Relaxed) { PLAIN_BYTES_MAX_IF_SLOW } else { PLAIN_BYTES_MAX };
        let is_compressed = text.len() > plain_max;
        let body = if is_compressed { offload(async move { gzip(&text) }).await } else { text.into_bytes() };
        let request = || {
            let request = self.target.authenticated_post(self.write.clone())?.body(body.clone());
            Ok(if is_compressed { request.header(CONTENT_ENCODING, "gzip") } else { request })
        };

        let began = self.clock.now().mono;
        let reply = exchange(request(), ANSWER_BYTES_MAX).await;
        self.is_slow.fetch_or(self.clock.now().mono.since(began) > SLOW, Ordering::Relaxed);
        let reply = reply?;

        if let Some(url) = &self.make
            && lacks_database(&reply)
            && exchange(self.target.authenticated_post(url.clone()), ANSWER_BYTES_MAX).await?.status.is_success()
        {
            return exchange(request(), ANSWER_BYTES_MAX).await;
        }
        Ok(reply)
    }
}

/// The URLs for writing and for creating the database.
fn addresses(url: &Url) -> (Url, Option<Url>) {
    let mut write = url.clone();
    let path = url.path().trim_end_matches('/');
    let is_v3 = path.ends_with("/api/v3/write_lp");
    write.set_path(&if is_v3 { path.to_owned() } else { format!("{}/write", path.trim_end_matches("/write")) });

    // Times are always sent in milliseconds.
    write.query_pairs_mut().clear().extend_pairs(url.query_pairs().filter(|(key, _)| key != "precision"));
    let database = url.query_pairs().find(|(key, _)| key == "db" || key == "bucket").map(|(_, name)| name.into_owned());
    if database.is_none() {
        write.query_pairs_mut().append_pair("db", DATABASE);
    }
    write.query_pairs_mut().append_pair("precision", if is_v3 { "millisecond" } else { "ms" });

    if is_v3 || write.path().ends_with("/api/v2/write") {
        return (write, None);
    }

    let mut make = write.clone();
    make.set_path(&format!("{}/query", write.path().trim_end_matches("/write")));
    let name = database.unwrap_or_else(|| DATABASE.to_owned());
    let statement = format!("CREATE DATABASE \"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""));
    make.query_pairs_mut().clear().append_pair("q", &statement);
    (write, Some(make))
}

impl Output for Influx {
    fn send<'a>(&'a self, points: &'a [Point]) -> BoxFuture<'a, Outcome> {
        Box::pin(async {
            let text = lines(points);
            let count = text.lines().count();
            self.write(text).await.map_or_else(Outcome::RetryLater, |reply| classify(&reply, count))
        })
    }
}

/// Classifies the answer to a write of so many lines.
fn classify(reply: &Reply, lines: usize) -> Outcome {
    let is_empty_write = lines == 0 && reply.objects(&NO_POINTS);
    if reply.status == StatusCode::NO_CONTENT || is_empty_write {
        return Outcome::Accepted;
    }

    match dropped(reply) {
        Some(dropped) if (1..lines).contains(&dropped) => Outcome::PartlyAccepted(dropped, reply.summary()),
        // An "Upper Bound" violation means that the point is too far in the future, not too old.
        _ if reply.objects(&TOO_OLD) && !reply.objects(&["Upper Bound"]) => {
            Outcome::Refused(Refusal::TooOld, reply.summary())
        }
        Some(dropped) if dropped == lines => Outcome::PartlyAccepted(dropped, reply.summary()),
        _ => reply.classify_by_status("InfluxDB"),
    }
}

/// The number of points that a partial write has left out. The database has stored the others.
fn dropped(reply: &Reply) -> Option<usize> {
    if !reply.status.is_client_error() || !reply.objects(&["partial write"]) {
        return None;
    }
    let (_, rest) = reply.body.rsplit_once("dropped=")?;
    rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()
}

fn lacks_database(reply: &Reply) -> bool {
    reply.status == StatusCode::NOT_FOUND && reply.body.contains("database not found")
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(text.as_bytes()).and_then(|()| encoder.finish()).expect("writing to memory cannot fail")
}

/// Encodes each point as a line. All numbers are floats, since the first write fixes a field's type permanently.
fn lines(points: &[Point]) -> String {
    let mut text = String::new();
    for point in points {
        let fields = [
            ("value", point.value),
            ("sigma", point.sigma),
            ("quality", point.quality),
            ("calibrated", point.calibrated),
        ];
        let mut fields = fields.into_iter().filter_map(|(name, field)| Some((name, field.number()?))).peekable();
        if fields.peek().is_none() {
            continue;
        }

        text.push_str(match point.what {
            PointKind::Estimate => ESTIMATE,
            PointKind::Reading => READING,
        });
        for (name, value) in &*point.labels {
            let _ = write!(text, ",{name}={}", escaped(value));
        }
        for (index, (name, number)) in fields.enumerate() {
            let _ = write!(text, "{}{name}={number:?}", if index == 0 { ' ' } else { ',' });
        }
        let _ = writeln!(text, " {}", point.at.as_millis());
    }
    text
}

/// The value of a tag. It cannot have several lines, nor end in a backslash.
fn escaped(value: &str) -> String {
    let mut escaped = String::new();
    for c in value.trim_end_matches('\\').chars() {
        match c {
            ',' | '=' | ' ' => escaped.extend(['\\', c]),
            c if c.is_control() => escaped.push_str("\\ "),
            c => escaped.push(c),
        }
    }
    if escaped.is_empty() { "_".to_owned() } else { escaped }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outputs::points::Field;

    #[test]
    fn a_point_is_a_line_of_numbers() {
        let labels = [("group", "Cold Store, 2=b\\".to_owned()), ("unit", "°C".to_owned())].into();
        let point = Point { labels, ..Point::example(1_700_000_000_123) };
        let ended = Point { value: Field::Ended, quality: Field::Ended, ..point.clone() };
        let read = Point { what: PointKind::Reading, labels: [].into(), ..point.clone() };
        assert_eq!(
            lines(&[point, ended, read]),
            "sensorctl_estimate,group=Cold\\ Store\\,\\ 2\\=b,unit=°C value=21.0,quality=1.0 1700000000123\n\
             sensorctl_reading value=21.0,quality=1.0 1700000000123\n"
        );
    }

    #[test]
    fn answers_are_classified_as_influxdb_means_them() {
        let of = |status, body| classify(&Reply::example(status, body), 10);
        let old = |count| format!(r#"{{"error":"partial write: points beyond retention policy dropped={count}"}}"#);
        let [some_old, all_old] = [3, 10].map(old);
        assert_eq!(of(204, ""), Outcome::Accepted);
        assert!(matches!(of(200, "<html>Sign in"), Outcome::WrongService(_)));
        assert!(matches!(of(302, ""), Outcome::WrongService(_)));
        assert!(matches!(of(400, &some_old), Outcome::PartlyAccepted(3, _)));
        assert!(matches!(of(422, &all_old), Outcome::Refused(Refusal::TooOld, _)));
        assert!(matches!(of(500, &some_old), Outcome::Refused(Refusal::TooOld, _)));
        assert!(matches!(of(400, "partial write: unable to parse dropped=0"), Outcome::Refused(Refusal::Invalid, _)));
        assert!(matches!(of(413, ""), Outcome::Refused(Refusal::TooLarge, _)));
        for status in [401, 404, 407, 429, 503] {
            assert!(matches!(of(status, ""), Outcome::RetryLater(_)), "{status}");
        }
    }

    #[test]
    fn an_address_may_name_server_path_or_database() {
        let read = |text: &str| addresses(&text.parse().unwrap());
        let (write, make) = read("http://h:8086");
        assert_eq!(write.as_str(), "http://h:8086/write?db=sensorctl&precision=ms");
        assert_eq!(make.unwrap().as_str(), "http://h:8086/query?q=CREATE+DATABASE+%22sensorctl%22");
        let (write, make) = read("http://h/influx/write?precision=ns&db=home");
        assert_eq!(write.as_str(), "http://h/influx/write?db=home&precision=ms");
        assert_eq!(make.unwrap().as_str(), "http://h/influx/query?q=CREATE+DATABASE+%22home%22");
        let (write, make) = read("https://h/api/v2/write?org=me&bucket=home");
        assert_eq!((write.as_str(), make), ("https://h/api/v2/write?org=me&bucket=home&precision=ms", None));
    }
}
