//! What databases are told: the estimates of committed checkpoints, and readings.
//!
//! All gateways hold the same checkpoints, and a gateway's keepers the same readings. So it does not matter which of them sends: it
//! is the same to the bit, and what comes twice changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;

use sensorctl_core::fusion::estimate::{Estimate, Status, Subject};
use sensorctl_core::fusion::kind::Kind;
use sensorctl_core::ledger::document::Document;
use sensorctl_core::reading::Quality;
use sensorctl_core::series::{Sample, Source};
use sensorctl_core::spelling::written;
use sensorctl_core::time::Wall;

/// What a point is of, by name and in the order of names. None is empty.
pub type Labels = Arc<[(&'static str, String)]>;

/// An estimate or a reading at a time.
#[derive(Clone, Debug, PartialEq)]
pub struct Point {
    pub what: PointKind,
    pub labels: Labels,
    /// When the checkpoint was taken that holds the estimate, or the sensor was read.
    pub at: Wall,
    /// The value, if there is one. That of an estimate can be believed.
    pub value: Field,
    /// Its standard uncertainty.
    pub sigma: Field,
    /// 1 if it can be believed. 0 if the sensors contradict each other or say too little, or the source does not stand behind its
    /// value.
    pub quality: Field,
    /// The same in a word, for those who read words.
    pub word: Quality,
}

/// What a point is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PointKind {
    Estimate,
    Reading,
}

/// One number of an estimate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Field {
    /// The field has this value.
    Is(f64),
    /// The field had a value and has none now.
    Ended,
    /// The field has no value, and had none before.
    Absent,
}

impl Field {
    fn of(now: Option<f64>, before: Option<f64>) -> Self {
        match (now, before) {
            (Some(number), _) => Self::Is(number),
            (None, Some(_)) => Self::Ended,
            (None, None) => Self::Absent,
        }
    }

    /// The number, if there is one.
    pub fn number(self) -> Option<f64> {
        if let Self::Is(number) = self { Some(number) } else { None }
    }
}

/// The numbers of an estimate: value, sigma and quality.
type Numbers = [Option<f64>; 3];

/// What a document says that the one before it, if any, did not end.
pub fn points(cluster: &str, document: &Document, before: Option<&Document>) -> Vec<Point> {
    let (now, mut before) = (numbers(document), before.map(numbers).unwrap_or_default());
    let at = document.header().taken_at.time.wall();
    let point = |subject: &Subject, now: Numbers, before: Numbers| {
        let [value, sigma, quality] = std::array::from_fn(|place| Field::of(now[place], before[place]));
        let word = if quality == Field::Is(1.0) { Quality::Good } else { Quality::Bad };
        Point { what: PointKind::Estimate, labels: labels(cluster, subject), at, value, sigma, quality, word }
    };
    let mut points: Vec<Point> =
        now.iter().map(|(subject, now)| point(subject, *now, before.remove(*subject).unwrap_or_default())).collect();
    points.extend(before.into_iter().map(|(subject, before)| point(subject, Numbers::default(), before)));
    points
}

fn numbers(document: &Document) -> BTreeMap<&Subject, Numbers> {
    let fused = document.header().fused.iter().flat_map(|fused| &fused.estimates);
    // Each sensor counts its own, and there is no estimate.
    let worthy = fused.filter(|estimate| estimate.kind != Kind::Counter);
    worthy.map(|estimate| (&estimate.subject, numbers_of(estimate))).collect()
}

fn numbers_of(estimate: &Estimate) -> Numbers {
    let is_sure = estimate.status == Status::Ok;
    let sure = |number: Option<f64>| number.filter(|number| is_sure && number.is_finite());
    [sure(estimate.value), sure(estimate.sigma), Some(f64::from(is_sure))]
}

/// The samples of a sensor.
pub fn of_samples(cluster: &str, region: &str, source: &Source, samples: Vec<Sample>) -> Vec<Point> {
    let named = |unit: &str| {
        let (node, channel) = (source.0.to_string(), source.1.to_string());
        let all = [("channel", &*channel), ("cluster", cluster), ("node", &*node), ("region", region), ("unit", unit)];
        Labels::from_iter(
            all.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name, text.to_owned())),
        )
    };
    let mut labels: Option<(Option<SmolStr>, Labels)> = None;
    let mut points = Vec::with_capacity(samples.len());
    for Sample { time, value, sigma, unit, quality, .. } in samples {
        // A unit that changes makes another series.
        let labels = match &labels {
            Some((of, labels)) if *of == unit => Arc::clone(labels),
            _ => Arc::clone(&labels.insert((unit.clone(), named(unit.as_deref().unwrap_or_default()))).1),
        };
        let (quality, word) = (Field::Is(f64::from(u8::from(quality.is_good()))), quality);
        let sigma = sigma.map_or(Field::Absent, Field::Is);
        let value = value.map_or(Field::Ended, Field::Is);
        points.push(Point { what: PointKind::Reading, labels, at: time, value, sigma, quality, word });
    }
    points
}

fn labels(cluster: &str, subject: &Subject) -> Labels {
    let region = subject.region.as_ref().map(ToString::to_string).unwrap_or_default();
    let all = [
        ("cluster", cluster.to_owned()),
        ("group", subject.group.clone()),
        ("quantity", written(&subject.quantity).into_owned()),
        ("region", region),
        ("unit", subject.unit.clone().unwrap_or_default()),
    ];
    all.into_iter().filter(|(_, text)| !text.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::id::{Channel, NodeId};

    #[test]
    fn a_unit_that_changes_makes_another_series_and_no_value_ends_one() {
        let source = (NodeId::new("gw-1").unwrap(), Channel::new("temp").unwrap());
        let sample = |time, unit: &str| Sample {
            time: Wall::from_millis(time),
            value: Some(21.5),
            sigma: None,
            unit: Some(unit.into()),
            quality: Quality::Good,
            note: None,
        };
        let silent = Sample { value: None, quality: Quality::Bad, ..sample(3, "K") };
        let points = of_samples("lab", "", &source, vec![sample(1, "°C"), sample(2, "K"), silent]);
        let text = |text: &str| text.to_owned();
        let labels =
            [("channel", text("temp")), ("cluster", text("lab")), ("node", text("gw-1")), ("unit", text("°C"))];
        assert_eq!(*points[0].labels, labels);
        assert_eq!(points[1].labels[3].1, "K");
        assert!(Arc::ptr_eq(&points[1].labels, &points[2].labels));
        assert_eq!((points[2].value, points[2].quality), (Field::Ended, Field::Is(0.0)));
    }
}
