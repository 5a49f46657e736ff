//! Tells Prometheus, and whatever else takes its remote write.

use std::collections::BTreeMap;

use reqwest::Url;

use crate::config::outputs::OutputConfig;
use crate::connect::remote_write::{STALE, Series, request};
use crate::connect::web::Target;
use crate::outputs::deliver::{Output, Sent};
use crate::outputs::http;
use crate::outputs::points::{Field, Point, PointKind};

/// Where it takes samples, unless the address has a path.
const PATH: &str = "/api/v1/write";

/// A server that takes remote write.
pub struct Prometheus {
    target: Target,
    write: Url,
}

impl Prometheus {
    /// Speaks to nobody yet.
    ///
    /// # Errors
    /// What is wrong with the settings.
    pub fn new(config: OutputConfig) -> Result<Self, String> {
        let target = Target::new(config)?;
        let mut write = target.url.clone();
        if write.path() == "/" {
            write.set_path(PATH);
        }
        Ok(Self { target, write })
    }
}

impl Output for Prometheus {
    async fn send(&self, points: &[Point]) -> Sent {
        let request = self.target.post(self.write.clone()).map(|post| {
            let post = post.header("content-type", "application/x-protobuf").header("content-encoding", "snappy");
            post.header("x-prometheus-remote-write-version", "0.1.0").body(request(&series(points)))
        });
        match http::send(request, &["out of bounds", "too old"]).await {
            Sent::TooOld(why) => {
                Sent::TooOld(format!("{why}; it takes older ones if out_of_order_time_window is longer there"))
            }
            sent => sent,
        }
    }
}

/// A series: its name and labels.
type Name<'a> = (&'a str, &'a [(&'static str, String)]);

/// The points by series. They have the names that the gateway's own `/metrics` has.
fn series(points: &[Point]) -> Vec<Series> {
    let mut all: BTreeMap<Name<'_>, Vec<(f64, i64)>> = BTreeMap::new();
    for point in points {
        let names = match point.what {
            PointKind::Estimate => ["sensorctl_estimate", "sensorctl_estimate_ok", "sensorctl_estimate_sigma"],
            PointKind::Reading => ["sensorctl_reading", "sensorctl_reading_good", "sensorctl_reading_sigma"],
        };
        for (name, field) in names.into_iter().zip([point.value, point.quality, point.sigma]) {
            let value = match field {
                Field::Is(number) => number,
                Field::Ended => STALE,
                Field::Absent => continue,
            };
            let at = i64::try_from(point.at.as_millis()).unwrap_or(i64::MAX);
            all.entry((name, &point.labels)).or_default().push((value, at));
        }
    }
    let named = |((name, labels), samples): (Name<'_>, _)| {
        let name = ("__name__".to_owned(), name.to_owned());
        let labels = labels.iter().map(|(name, value)| ((*name).to_owned(), value.clone()));
        Series { labels: [name].into_iter().chain(labels).collect(), samples }
    };
    all.into_iter().map(named).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::reading::Quality;
    use sensorctl_core::time::Wall;

    #[test]
    fn an_estimate_that_ends_leaves_a_marker_in_each_of_its_series() {
        let labels = [("group", "main".to_owned())].into();
        let at = Wall::from_millis(1000);
        let first = Point {
            what: PointKind::Estimate,
            labels,
            at,
            value: Field::Is(21.0),
            sigma: Field::Absent,
            quality: Field::Is(1.0),
            word: Quality::Good,
        };
        let last = Point { at: Wall::from_millis(2000), value: Field::Ended, quality: Field::Is(0.0), ..first.clone() };
        let all = series(&[first, last]);
        let names: Vec<&str> = all.iter().map(|series| &*series.labels[0].1).collect();
        assert_eq!(names, ["sensorctl_estimate", "sensorctl_estimate_ok"]);
        assert_eq!(all[0].labels[1], ("group".to_owned(), "main".to_owned()));
        assert_eq!(all[0].samples[0], (21.0, 1000));
        assert_eq!((all[0].samples[1].0.to_bits(), all[0].samples[1].1), (STALE.to_bits(), 2000));
        assert_eq!(all[1].samples, [(1.0, 1000), (0.0, 2000)]);
    }
}
