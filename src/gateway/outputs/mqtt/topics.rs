//! The MQTT topics of estimates and sensors, each with its message and its entities in Home Assistant.
//!
//! Invariant: an entity that only repeats another is still announced, since automations may use it. It is disabled by
//! default, which Home Assistant applies to new entities only. What Home Assistant has sent itself has a topic, but no
//! entity.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde_json::json;

use crate::fusion::EstimateView;
use crate::outputs::home_assistant::{Entity, Shows};
use crate::outputs::mqtt::imported::Imported;
use crate::outputs::mqtt::latest::{Latest, Sensors};
use crate::outputs::mqtt::layout::Layout;
use crate::outputs::published::Publication;
use crate::status::rooms::{is_automatic, rounded, size, worthy};
use sensorctl_api::rfc3339;
use sensorctl_config::mqtt::topic_part;
use sensorctl_formats::announced::Announced;
use sensorctl_fusion::estimate::{Status, Subject};
use sensorctl_fusion::kind::Kind;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Sensor;
use sensorctl_fusion::units;
use sensorctl_values::reading::{Meaning, Quality};
use sensorctl_values::spelling::{encode, written};
use sensorctl_values::vec_map::VecSet;

/// What Home Assistant shows of one topic, and the topic's message.
pub(super) type Topic = (Vec<Entity>, Publication);

/// What a topic is made from.
pub(super) struct Source {
    pub origin: Origin,
    /// False for what Home Assistant has sent itself.
    has_entities: bool,
}

pub(super) enum Origin {
    /// An estimate, with its topic and the name of its entity.
    Estimate {
        view: Arc<EstimateView>,
        topic: String,
        name: String,
    },
    Sensor(Sensor),
}

impl Source {
    pub(super) fn topic(&self, sensors: &Sensors, cx: &Context<'_>) -> Topic {
        let (entities, publication) = match &self.origin {
            Origin::Estimate { view, topic, name } => {
                of_estimate(view, topic.clone(), name.clone(), sensors, cx.of_others)
            }
            Origin::Sensor(sensor) => single(cx.prefix, sensor, &sensors[sensor], cx.of_others),
        };
        (if self.has_entities { entities } else { Vec::new() }, publication)
    }
}

/// What topics depend on besides estimates and readings.
pub(super) struct Context<'a> {
    pub prefix: &'a str,
    pub cluster: &'a str,
    pub rules: &'a Rules,
    /// What Home Assistant has without this cluster.
    pub of_others: &'a Announced,
    /// Whether the broker has this cluster's entity for a topic.
    pub is_announced: &'a dyn Fn(&str) -> bool,
}

/// The topics of estimates, of selected sensors, and of meters, which have no fused value. Adds new rooms to `layout`.
///
/// Of the estimates, only what [`is_listed_alike`] compares counts.
pub(super) fn sources(
    views: &[Arc<EstimateView>],
    sensors: &Sensors,
    cx: &Context<'_>,
    layout: &mut Layout,
) -> Vec<Source> {
    // What a device announces is not from Home Assistant, whatever its topic.
    let unannounced = sensors.keys().map(|sensor| &sensor.channel).filter(|channel| !cx.of_others.covers(channel));
    let channels: BTreeSet<&str> = unannounced.map(|channel| channel.as_str()).collect();
    let imported = Imported::among(&channels, cx.cluster);
    let is_imported = |channel: &str| channels.contains(channel) && imported.has(channel);
    let repeats_home_assistant = |view: &EstimateView| {
        if is_automatic(view) {
            return is_imported(&view.estimate.subject.quantity);
        }
        // A pattern that takes the entities of rooms would make new rooms of them.
        let mut members = members(view).map(|sensor| sensor.channel.as_str());
        members.len() > 0 && members.all(|channel| imported.is_echo(channel))
    };

    let counters = views.iter().filter(|view| view.estimate.kind == Kind::Counter);
    let meters: VecSet<&Sensor> = counters.flat_map(|view| &view.contributions).map(|part| &part.sensor).collect();
    let singles = sensors.iter().filter(|(sensor, latest)| latest.is_selected || meters.contains(sensor));
    let singles = singles.map(|(sensor, _)| Source {
        origin: Origin::Sensor(sensor.clone()),
        has_entities: !is_imported(sensor.channel.as_str()),
    });

    let estimates = fused(views.to_vec(), cx, layout).into_iter().map(|(topic, (view, name))| Source {
        has_entities: !repeats_home_assistant(&view),
        origin: Origin::Estimate { view, topic, name },
    });
    estimates.chain(singles).collect()
}

/// True if it makes no difference to the [`sources`] whether they are chosen with one estimate or the other.
pub(super) fn is_listed_alike(one: &EstimateView, other: &EstimateView) -> bool {
    let [one_sensors, other_sensors] = [one, other].map(|view| view.contributions.iter().map(|part| &part.sensor));
    (&one.estimate.subject, one.estimate.kind, size(one)) == (&other.estimate.subject, other.estimate.kind, size(other))
        && one_sensors.eq(other_sensors)
}

/// The sensors that an estimate's entities stand for. Those of a derived value belong to its inputs.
pub(super) fn members(view: &EstimateView) -> impl ExactSizeIterator<Item = &Sensor> {
    let parts = if view.estimate.derived.is_some() { &[][..] } else { &view.contributions };
    parts.iter().map(|part| &part.sensor)
}

/// The topic of an alarm's rule, with the number of its firing alarms in the cluster, if that is known.
pub(super) fn alarm(prefix: &str, name: &str, firing: Option<u64>) -> Topic {
    // Other characters are encoded, so that no two names share a topic.
    let topic = format!("{prefix}/alarm/{}", encode(name).replace('/', "%2F"));
    let payload = json!({ "name": name, "ringing": firing }).to_string();
    let entity = Entity {
        topic: topic.clone(),
        name: name.to_owned(),
        shows: Shows::Alarm,
        is_unavailable: firing.is_none(),
        ..Entity::default()
    };
    (vec![entity], Publication { topic, state: payload.clone(), payload })
}

/// The topic of one sensor. One that has been silent for longer than its `ttl` has no value.
fn single(prefix: &str, sensor: &Sensor, latest: &Latest, of_others: &Announced) -> Topic {
    let Latest { ref reading, calibrated, kind, is_stale, .. } = *latest;
    let gateway = sensor.node.as_str();
    let channel = sensor.channel.written();
    let topic = format!("{prefix}/sensor/{gateway}/{}", topic_part(&channel));

    let quality = if is_stale { Quality::Bad } else { reading.quality };
    let value = if is_stale { None } else { reading.usable_value() };
    let payload = json!({
        "value": value,
        "calibrated": value.and(calibrated),
        "sigma": reading.sigma,
        "unit": reading.unit,
        "quality": quality,
        "note": if is_stale { Some(format!("silent since {}", rfc3339(reading.time))) } else { reading.note.clone() },
    });

    let entity = Entity {
        topic: topic.clone(),
        name: format!("{gateway} {channel}"),
        shows: Shows::Value,
        unit: reading.unit.clone(),
        quantity: reading.quantity.clone(),
        kind,
        is_difference: units::names_difference(&channel),
        is_unavailable: quality == Quality::Bad,
        is_copy: of_others.covers(&sensor.channel),
    };
    let publication = Publication { topic, payload: payload.to_string(), state: quality.as_str().to_owned() };
    with_binary_sensor(entity, publication, latest.binary_meaning(), value)
}

/// The estimates to publish, by topic, each with the name of its entity.
fn fused(
    mut views: Vec<Arc<EstimateView>>,
    cx: &Context<'_>,
    layout: &mut Layout,
) -> BTreeMap<String, (Arc<EstimateView>, String)> {
    let has_value = |view: &EstimateView| view.estimate.kind != Kind::Counter;
    let shown: Vec<_> = worthy(views.clone(), true).into_iter().filter(|view| has_value(view)).collect();
    let subjects: VecSet<Subject> = shown.iter().map(|view| view.estimate.subject.clone()).collect();
    let mut regions: BTreeSet<_> = subjects.iter().filter_map(|subject| subject.region.clone()).collect();
    let has_several_regions = regions.len() > 1;

    // Right after a start, the readings of other regions may still be missing. The broker then shows that there are some.
    let rooms: Vec<_> = shown.iter().filter(|view| !is_automatic(view)).map(|view| &view.estimate.subject).collect();
    layout.choose(&rooms, |room| {
        let region = room.region.as_ref().map(|region| region.as_str());
        has_several_regions || (cx.is_announced)(&topic_of(cx.prefix, room, region))
    });

    // Whether an estimate is worth showing changes with the sensors of other regions, and its entity must not.
    views.retain(|view| {
        let subject = &view.estimate.subject;
        let is_kept = subject.region.is_some() || layout.has_estimate_across_regions(subject);
        has_value(view) && is_kept && !subjects.contains(subject)
    });
    regions.extend(views.iter().filter_map(|view| view.estimate.subject.region.clone()));

    let rank = |view: &EstimateView| (subjects.contains(&view.estimate.subject), size(view));
    let mut all: BTreeMap<String, (Arc<EstimateView>, String)> = BTreeMap::new();
    for view in shown.into_iter().chain(views) {
        let subject = &view.estimate.subject;
        let region_level = if is_automatic(&view) { None } else { layout.region_level(subject, has_several_regions) };
        let topic = topic_of(cx.prefix, subject, region_level);

        let quantity = written(&subject.quantity);
        let name = if is_automatic(&view) && regions.len() == 1 {
            quantity.to_string()
        } else {
            format!("{} {quantity}", view.label(cx.rules).unwrap_or_else(|| location(subject, region_level).join(" ")))
        };

        // Sensors with no unit or a different unit form a separate group; only the larger group is published.
        if all.get(&topic).is_none_or(|(other, _)| rank(other) < rank(&view)) {
            all.insert(topic, (view, name));
        }
    }
    all
}

fn topic_of(prefix: &str, subject: &Subject, region_level: Option<&str>) -> String {
    let location = location(subject, region_level).join("/");
    format!("{prefix}/fused/{}/{}", topic_part(&written(&subject.quantity)), topic_part(&location))
}

fn location<'a>(subject: &'a Subject, region_level: Option<&'a str>) -> Vec<&'a str> {
    region_level.into_iter().chain([subject.group.as_str()]).collect()
}

fn of_estimate(view: &EstimateView, topic: String, name: String, sensors: &Sensors, of_others: &Announced) -> Topic {
    let estimate = &view.estimate;
    let size = size(view);
    let is_announced_by_others = members(view).next().is_some_and(|sensor| of_others.covers(&sensor.channel));
    let members = || members(view).filter_map(|sensor| sensors.get(sensor));
    let is_total = size == 1 && members().any(|member| member.kind == Kind::Counter);
    let is_published_as_sensor = size == 1 && members().any(|member| member.is_selected);

    let entity = Entity {
        topic: topic.clone(),
        name,
        shows: Shows::Value,
        unit: estimate.subject.unit.clone(),
        quantity: common(members().map(|member| member.reading.quantity.clone())),
        kind: if is_total { Kind::Counter } else { estimate.kind },
        is_difference: estimate.is_difference(),
        is_unavailable: estimate.status == Status::Insufficient && estimate.used == 0,
        is_copy: is_automatic(view) && (is_announced_by_others || is_published_as_sensor),
    };
    // A room keeps this entity while it has only one sensor.
    let doubted = (size > 1 || !is_automatic(view)).then(|| Entity {
        name: format!("{} doubted", entity.name),
        shows: Shows::Rejection,
        is_unavailable: false,
        ..entity.clone()
    });

    let mut meaning = common(members().map(Latest::binary_meaning));
    // Only a count of the closed doors tells whether one of several is open.
    meaning.take_if(|meaning| *meaning == Meaning::Closed && estimate.used > 1 && estimate.kind != Kind::State);

    let (mut entities, publication) = with_binary_sensor(entity, publication(view, topic), meaning, estimate.value);
    entities.extend(doubted);
    (entities, publication)
}

/// Adds a binary sensor to the number of a door or the like, whose changes are then sent at once.
fn with_binary_sensor(
    number: Entity,
    mut publication: Publication,
    meaning: Option<Meaning>,
    value: Option<f64>,
) -> Topic {
    let Some(meaning) = meaning else { return (vec![number], publication) };
    publication.state += &format!(" {:?}", value.map(f64::ceil));
    let binary = Entity { shows: Shows::State(meaning), ..number.clone() };
    (vec![number, binary], publication)
}

/// The value that all have.
fn common<T: PartialEq>(mut all: impl Iterator<Item = Option<T>>) -> Option<T> {
    let first = all.next()?;
    if all.all(|other| other == first) { first } else { None }
}

fn publication(fused: &EstimateView, topic: String) -> Publication {
    let estimate = &fused.estimate;
    let valid = (estimate.status == Status::Ok).then_some(estimate);
    let interval = valid.and_then(|estimate| estimate.interval);

    let rejected: Vec<String> = estimate
        .rejected
        .iter()
        .map(|sensor| format!("{}:{} ({})", sensor.node, sensor.channel.written(), sensor.reason))
        .collect();
    let state = format!("{} {}", estimate.status.as_str(), rejected.join(" "));

    let round = |value| rounded(value, estimate.sigma);
    let payload = json!({
        "value": valid.and_then(|estimate| estimate.value).map(round),
        "sigma": valid.and_then(|estimate| estimate.sigma).map(round),
        "interval": interval.map(|interval| [round(interval.lo), round(interval.hi)]),
        "unit": estimate.subject.unit,
        "status": estimate.status.as_str(),
        "sensors": estimate.n,
        "used": estimate.used,
        "not_believed": rejected,
    });
    Publication { topic, payload: payload.to_string(), state }
}

#[cfg(test)]
mod tests;
