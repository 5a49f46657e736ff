//! Tells databases that take InfluxDB's lines: InfluxDB itself, VictoriaMetrics and others.

use std::fmt::Write as _;

use reqwest::Url;

use crate::config::outputs::OutputConfig;
use crate::connect::web::{Answer, Target, ask};
use crate::outputs::deliver::{Output, Sent};
use crate::outputs::http;
use crate::outputs::points::{Point, PointKind};

/// What estimates are called there, and readings.
const ESTIMATE: &str = "sensorctl_estimate";
const READING: &str = "sensorctl_reading";
/// The database, unless the address names one.
const DATABASE: &str = "sensorctl";
/// How it refuses points that it would delete at once.
const TOO_OLD: [&str; 2] = ["beyond retention policy", "outside retention policy"];

/// A database.
pub struct Influx {
    target: Target,
    /// Where lines are written to.
    write: Url,
    /// What makes the database, in version 1.
    make: Option<Url>,
}

impl Influx {
    /// Speaks to nobody yet.
    ///
    /// # Errors
    /// What is wrong with the settings.
    pub fn new(config: OutputConfig) -> Result<Self, String> {
        let target = Target::new(config)?;
        let (write, make) = addresses(&target.url);
        Ok(Self { target, write, make })
    }
}

/// Where lines go, and what makes the database for them.
fn addresses(url: &Url) -> (Url, Option<Url>) {
    let mut write = url.clone();
    if !url.path().ends_with("/write") {
        write.set_path(&format!("{}/write", url.path().trim_end_matches('/')));
    }
    let named = url.query_pairs().find(|(key, _)| key == "db" || key == "bucket").map(|(_, name)| name.into_owned());
    if named.is_none() {
        write.query_pairs_mut().append_pair("db", DATABASE);
    }
    write.query_pairs_mut().append_pair("precision", "ms");
    if write.path().ends_with("/api/v2/write") {
        return (write, None);
    }
    let mut make = write.clone();
    make.set_path(&format!("{}/query", write.path().trim_end_matches("/write")));
    let name = named.unwrap_or_else(|| DATABASE.to_owned());
    let said = format!("CREATE DATABASE \"{}\"", name.replace('\\', "\\\\").replace('"', "\\\""));
    make.query_pairs_mut().clear().append_pair("q", &said);
    (write, Some(make))
}

impl Output for Influx {
    async fn send(&self, points: &[Point]) -> Sent {
        let text = lines(points);
        let write =
            || http::send(self.target.post(self.write.clone()).map(|request| request.body(text.clone())), &TOO_OLD);
        let sent = write().await;
        if let (Sent::Later(down), Some(url)) = (&sent, &self.make)
            && down.why.contains("database not found")
            && ask(self.target.post(url.clone())).await == Answer::Taken
        {
            return write().await;
        }
        sent
    }
}

/// Each point as a line. All numbers are written as such: the first one fixes the type of a field for ever.
fn lines(points: &[Point]) -> String {
    let mut text = String::new();
    for point in points {
        let fields = [("value", point.value), ("sigma", point.sigma), ("quality", point.quality)];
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
        for (place, (name, number)) in fields.enumerate() {
            let _ = write!(text, "{}{name}={number:?}", if place == 0 { ' ' } else { ',' });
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
    use sensorctl_core::reading::Quality;
    use sensorctl_core::time::Wall;

    #[test]
    fn a_point_is_a_line_of_numbers() {
        let labels = [("group", "Cold Store, 2=b\\".to_owned()), ("unit", "°C".to_owned())].into();
        let at = Wall::from_millis(1_700_000_000_123);
        let point = Point {
            what: PointKind::Estimate,
            labels,
            at,
            value: Field::Is(21.0),
            sigma: Field::Absent,
            quality: Field::Is(1.0),
            word: Quality::Good,
        };
        let ended = Point { value: Field::Ended, quality: Field::Ended, ..point.clone() };
        let read = Point { what: PointKind::Reading, labels: [].into(), ..point.clone() };
        assert_eq!(
            lines(&[point, ended, read]),
            "sensorctl_estimate,group=Cold\\ Store\\,\\ 2\\=b,unit=°C value=21.0,quality=1.0 1700000000123\n\
             sensorctl_reading value=21.0,quality=1.0 1700000000123\n"
        );
    }

    #[test]
    fn an_address_may_name_server_path_or_database() {
        let read = |text: &str| addresses(&text.parse().unwrap());
        let (write, make) = read("http://h:8086");
        assert_eq!(write.as_str(), "http://h:8086/write?db=sensorctl&precision=ms");
        assert_eq!(make.unwrap().as_str(), "http://h:8086/query?q=CREATE+DATABASE+%22sensorctl%22");
        let (write, make) = read("http://h/influx/write?db=home");
        assert_eq!(write.as_str(), "http://h/influx/write?db=home&precision=ms");
        assert_eq!(make.unwrap().as_str(), "http://h/influx/query?q=CREATE+DATABASE+%22home%22");
        let (write, make) = read("https://h/api/v2/write?org=me&bucket=home");
        assert_eq!((write.as_str(), make), ("https://h/api/v2/write?org=me&bucket=home&precision=ms", None));
    }
}
