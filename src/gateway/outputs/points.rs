//! The points sent to databases: the estimates of committed checkpoints, and readings.
//!
//! All gateways store the same checkpoints, and a gateway's history replicas the same readings. Any of them may send:
//! the points are bit-identical, and duplicates change nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use smol_str::SmolStr;

use sensorctl_core::data::state::entry::Key;
use sensorctl_core::data::system::{NodeInfo, node_channel};
use sensorctl_core::node::Node;
use sensorctl_fusion::estimate::{Estimate, Status, Subject};
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::params::Rules;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_series::{Dated, Sample, Source};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::spelling::written;
use sensorctl_values::time::Wall;

/// A point's labels, sorted by name. None is empty.
pub(super) type Labels = Arc<[(&'static str, String)]>;

/// An estimate or a reading at a time.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Point {
    pub what: PointKind,
    pub labels: Labels,
    /// When the checkpoint was taken that holds the estimate, or the sensor was read.
    pub at: Wall,
    /// The value, if there is one. An estimate has one only if it is reliable.
    pub value: Field,
    /// Its standard uncertainty.
    pub sigma: Field,
    /// 1 if reliable. 0 if the sensors are inconsistent or insufficient, or the source does not report its value as
    /// good.
    pub quality: Field,
    /// The quality as a word, for targets that accept text.
    pub word: Quality,
    /// The value of a reading as its sensor's calibration record corrects it.
    pub calibrated: Field,
}

impl Point {
    /// The value of a label; empty if there is none.
    pub(super) fn label(&self, name: &str) -> &str {
        self.labels.iter().find(|(label, _)| *label == name).map_or("", |(_, value)| value)
    }

    /// True if it only says that an estimate no longer exists.
    pub(crate) fn is_end_marker(&self) -> bool {
        self.quality.number().is_none()
    }

    #[cfg(test)]
    pub(super) fn example(at_ms: u64) -> Self {
        Self {
            what: PointKind::Estimate,
            labels: [].into(),
            at: Wall::from_millis(at_ms),
            value: Field::Is(21.0),
            sigma: Field::Absent,
            quality: Field::Is(1.0),
            word: Quality::Good,
            calibrated: Field::Absent,
        }
    }
}

impl Dated for Point {
    fn time(&self) -> Wall {
        self.at
    }
}

/// The cluster and region of readings, and the rules that calibrate them.
#[derive(Clone)]
pub(super) struct Origin {
    pub cluster: String,
    pub region: RegionId,
    /// The regions of metered sites' gateways. A hub holds their readings too, and adopts some into its own chain.
    pub sites: BTreeMap<NodeId, RegionId>,
    pub rules: Arc<Rules>,
}

impl Origin {
    /// The origin of the readings in a gateway's chain.
    pub(super) async fn of(node: &NodeHandle, gateway: NodeId) -> Result<Self, AskError> {
        let params = node.params();
        let sites = node.inspect(move |node, _| metered_sites(node, gateway)).await?;
        Ok(Self { cluster: params.cluster.clone(), region: params.region.clone(), sites, rules: node.rules().get() })
    }

    /// The region of a gateway's readings.
    pub(super) fn region_of(&self, gateway: &NodeId) -> &RegionId {
        self.sites.get(gateway).unwrap_or(&self.region)
    }

    /// The calibrated value of a valid sample, if a record holds for its sensor at its time.
    pub(super) fn calibrated(&self, (node, channel): &Source, sample: &Sample) -> Option<f64> {
        if self.rules.params().sensors.is_empty() || !sample.quality.is_usable(sample.note.as_deref()) {
            return None;
        }
        let unit = sample.unit.as_ref().map(ToString::to_string);
        self.rules.calibrated(
            self.region_of(node),
            node,
            channel,
            &Reading { unit, ..Reading::new(sample.value?, sample.time) },
        )
    }
}

/// The other metered gateways whose readings may be in the chain of `owner`, each with its region.
fn metered_sites(node: &Node, owner: NodeId) -> BTreeMap<NodeId, RegionId> {
    let mut sites = BTreeMap::new();
    for (region, voters) in node.top().into_iter().flat_map(|top| &top.newest().header().metered) {
        sites.extend(voters.iter().map(|voter| (voter.node.clone(), region.clone())));
    }
    // A new site may not be in a global document yet.
    if let Some(entry) = node.replica().get(&Key::new(owner.clone(), node_channel()))
        && let Ok(info) = entry.value.read::<NodeInfo>()
    {
        if info.metered.is_some() {
            sites.insert(owner, info.region);
        } else if info.region == node.params().region {
            sites.remove(&owner);
        }
    }
    sites.remove(&node.params().node);
    sites
}

/// What a point is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PointKind {
    Estimate,
    Reading,
}

/// One number of an estimate.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Field {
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
    pub(super) fn number(self) -> Option<f64> {
        if let Self::Is(number) = self { Some(number) } else { None }
    }
}

/// The numbers of an estimate: value, sigma and quality.
type Numbers = [Option<f64>; 3];

/// The estimates of a checkpoint, and an end marker for each that only the checkpoint `before` has.
pub(crate) fn of_estimates(cluster: &str, at: Wall, now: &[Estimate], before: &[Estimate]) -> Vec<Point> {
    let now = numbers(now);
    let mut before = numbers(before);

    let point = |subject: &Subject, now: Numbers, before: Numbers| {
        let [value, sigma, quality] = std::array::from_fn(|index| Field::of(now[index], before[index]));
        let word = if quality == Field::Is(1.0) { Quality::Good } else { Quality::Bad };
        Point {
            what: PointKind::Estimate,
            labels: labels(cluster, subject),
            at,
            value,
            sigma,
            quality,
            word,
            calibrated: Field::Absent,
        }
    };

    let mut points: Vec<Point> =
        now.iter().map(|(subject, now)| point(subject, *now, before.remove(*subject).unwrap_or_default())).collect();
    points.extend(before.into_iter().map(|(subject, before)| point(subject, Numbers::default(), before)));
    points
}

fn numbers(estimates: &[Estimate]) -> BTreeMap<&Subject, Numbers> {
    // Counters are per sensor, and have no estimate.
    let exported = estimates.iter().filter(|estimate| estimate.kind != Kind::Counter);
    exported.map(|estimate| (&estimate.subject, numbers_of(estimate))).collect()
}

fn numbers_of(estimate: &Estimate) -> Numbers {
    let is_ok = estimate.status == Status::Ok;
    let [value, sigma] =
        [estimate.value, estimate.sigma].map(|number| number.filter(|number| is_ok && number.is_finite()));
    [value, sigma, Some(f64::from(is_ok))]
}

/// The labels of a sensor's series in one unit. Empty ones are left out.
fn sensor_labels(origin: &Origin, source: &Source, unit: &str) -> Labels {
    let node = source.0.to_string();
    let channel = source.1.to_string();
    let all = [
        ("channel", &*channel),
        ("cluster", &*origin.cluster),
        ("node", &*node),
        ("region", origin.region_of(&source.0).as_str()),
        ("unit", unit),
    ];
    all.into_iter().filter(|(_, text)| !text.is_empty()).map(|(name, text)| (name, text.to_owned())).collect()
}

/// The samples of a sensor.
pub(super) fn of_samples(origin: &Origin, source: &Source, samples: Vec<Sample>) -> Vec<Point> {
    let mut labels: Option<(Option<SmolStr>, Labels)> = None;
    let mut points = Vec::with_capacity(samples.len());
    for sample in samples {
        let calibrated = origin.calibrated(source, &sample).map_or(Field::Absent, Field::Is);
        let Sample { time, value, sigma, unit, quality, .. } = sample;

        // A unit that changes makes another series.
        let labels = match &labels {
            Some((last_unit, labels)) if *last_unit == unit => Arc::clone(labels),
            _ => {
                let new = sensor_labels(origin, source, unit.as_deref().unwrap_or_default());
                Arc::clone(&labels.insert((unit, new)).1)
            }
        };

        let word = quality;
        let quality = Field::Is(f64::from(u8::from(word.is_good())));
        let sigma = sigma.map_or(Field::Absent, Field::Is);
        let value = value.map_or(Field::Ended, Field::Is);
        points.push(Point { what: PointKind::Reading, labels, at: time, value, sigma, quality, word, calibrated });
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
    use sensorctl_values::id::Channel;

    fn origin() -> Origin {
        let sites = BTreeMap::from([(NodeId::new("kiosk-1").unwrap(), "kiosk".parse().unwrap())]);
        Origin { cluster: "lab".into(), region: "main".parse().unwrap(), sites, rules: Arc::default() }
    }

    #[test]
    fn an_adopted_reading_keeps_the_region_of_its_site() {
        let source = (NodeId::new("kiosk-1").unwrap(), Channel::new("temp").unwrap());
        let sample = Sample {
            time: Wall::default(),
            value: Some(1.0),
            sigma: None,
            unit: None,
            quality: Quality::Good,
            note: None,
            declared: Default::default(),
        };
        assert_eq!(of_samples(&origin(), &source, vec![sample])[0].label("region"), "kiosk");
    }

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
            declared: Default::default(),
        };
        let silent = Sample { value: None, quality: Quality::Bad, ..sample(3, "K") };
        let points = of_samples(&origin(), &source, vec![sample(1, "°C"), sample(2, "K"), silent]);
        let text = |text: &str| text.to_owned();
        let labels = [
            ("channel", text("temp")),
            ("cluster", text("lab")),
            ("node", text("gw-1")),
            ("region", text("main")),
            ("unit", text("°C")),
        ];
        assert_eq!(*points[0].labels, labels);
        assert_eq!(points[1].labels[4].1, "K");
        assert!(Arc::ptr_eq(&points[1].labels, &points[2].labels));
        assert_eq!((points[2].value, points[2].quality), (Field::Ended, Field::Is(0.0)));
    }
}
