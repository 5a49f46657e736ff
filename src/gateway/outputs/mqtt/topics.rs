//! The MQTT topics of estimates and sensors, each with its message and its entities in Home Assistant.
//!
//! Invariant: an entity that only repeats another is still announced, since automations may use it. It is disabled by
//! default, which Home Assistant applies to new entities only. What Home Assistant has sent itself has a topic, but no
//! entity.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use crate::api::rfc3339;
use crate::config::mqtt::topic_part;
use crate::formats::announced::Announced;
use crate::fusion::EstimateView;
use crate::membership::regions::Regions;
use crate::outputs::home_assistant::{Entity, Shows};
use crate::outputs::mqtt::imported::Imported;
use crate::outputs::mqtt::layout::Layout;
use crate::outputs::published::Publication;
use crate::status::rooms::{is_automatic, rounded, worthy};
use sensorctl_core::fusion::estimate::{Status, Subject};
use sensorctl_core::fusion::kind::Kind;
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::fusion::units;
use sensorctl_core::node::Node;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::reading::{Meaning, Quality, Reading};
use sensorctl_core::series::is_jump;
use sensorctl_core::spelling::written;
use sensorctl_core::state::entry::KeyRef;
use sensorctl_core::time::Wall;
use sensorctl_core::vec_map::VecSet;

/// What Home Assistant shows of one topic, and the topic's message.
pub(super) type Topic = (Vec<Entity>, Publication);

/// A sensor's latest reading, and what the rules say of it.
pub(super) struct Latest {
    reading: Reading,
    calibrated: Option<f64>,
    kind: Kind,
    is_stale: bool,
    /// Whether the setting `sensors` names it.
    is_selected: bool,
}

pub(super) type Sensors = BTreeMap<Sensor, Latest>;

/// How long a meter's jump waits for the next reading: two of Tasmota's periods.
const JUMP_WAIT_MS: i64 = 600_000;

/// The last published values of the meters of devices. Home Assistant would take one wrong reading for a reset, and add
/// the meter's whole total.
#[derive(Default)]
pub(super) struct Meters(BTreeMap<Sensor, Meter>);

struct Meter {
    value: f64,
    calibrated: Option<f64>,
    /// The time of the reading that is held back.
    jump: Option<Wall>,
}

impl Meters {
    /// Replaces a value that has jumped by the one before, until there is another reading.
    pub(super) fn hold_back_jumps(&mut self, sensors: &mut Sensors, now: Wall) {
        self.0.retain(|sensor, _| sensors.contains_key(sensor));
        for (sensor, latest) in
            sensors.iter_mut().filter(|(_, it)| it.kind == Kind::Counter && it.reading.device.is_some())
        {
            let Some(value) = latest.reading.usable_value() else { continue };
            let time = latest.reading.time;
            if let Some(before) = self.0.get_mut(sensor)
                && is_jump(before.value, value)
                && *before.jump.get_or_insert(time) == time
                && now.millis_after(time) < JUMP_WAIT_MS
            {
                latest.reading.value = Some(before.value);
                latest.calibrated = before.calibrated;
            } else {
                self.0.insert(sensor.clone(), Meter { value, calibrated: latest.calibrated, jump: None });
            }
        }
    }
}

/// All sensors that a node knows.
pub(super) fn sensors(node: &Node, selected: Option<&Pattern>, now: Wall) -> Sensors {
    let regions = Regions::known_to(node);
    let rules = node.fusion_rules();

    let entries = node.replica().iter().filter(|(key, _)| !key.channel.is_system());
    let sensors = entries.filter_map(|(key, entry)| {
        let KeyRef { origin, channel, .. } = key;
        let region = regions.get(origin).unwrap_or(&node.params().region);
        let reading = entry.value.reading()?;
        let kind = rules.kind_by_rule(region, origin, channel).or_else(|| match reading.meaning {
            Some(Meaning::Total) => Some(Kind::Counter),
            Some(Meaning::Other) => Some(Kind::Amount),
            _ => Kind::told(channel.as_str(), reading.unit.as_deref()),
        });

        let latest = Latest {
            calibrated: rules.calibrated(region, origin, channel, &reading),
            kind: kind.unwrap_or_default(),
            is_stale: now.millis_after(reading.time) > rules.ttl_of(region, origin, channel, reading.interval_s) as i64,
            is_selected: selected
                .is_some_and(|pattern| pattern.matches(region.as_str(), origin.as_str(), &channel.written())),
            reading,
        };
        Some((Sensor { node: origin.clone(), channel: channel.clone() }, latest))
    });
    sensors.collect()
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
pub(super) fn all(views: Vec<EstimateView>, sensors: &Sensors, cx: &Context<'_>, layout: &mut Layout) -> Vec<Topic> {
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
        let mut members = view.contributions.iter().map(|part| part.sensor.channel.as_str());
        members.len() > 0 && members.all(|channel| imported.is_echo(channel))
    };

    let counters = views.iter().filter(|view| view.estimate.kind == Kind::Counter);
    let meters: VecSet<&Sensor> = counters.flat_map(|view| &view.contributions).map(|part| &part.sensor).collect();
    let mut singles = Vec::new();
    for (sensor, latest) in sensors.iter().filter(|(sensor, latest)| latest.is_selected || meters.contains(sensor)) {
        let (mut entities, publication) = single(cx.prefix, sensor, latest, cx.of_others);
        if is_imported(sensor.channel.as_str()) {
            entities.clear();
        }
        singles.push((entities, publication));
    }

    let mut all = Vec::new();
    for (topic, (view, name)) in fused(views, cx, layout) {
        let (mut entities, publication) = of_estimate(&view, topic, name, sensors, cx.of_others);
        if repeats_home_assistant(&view) {
            entities.clear();
        }
        all.push((entities, publication));
    }
    all.extend(singles);
    all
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
    mut views: Vec<EstimateView>,
    cx: &Context<'_>,
    layout: &mut Layout,
) -> BTreeMap<String, (EstimateView, String)> {
    let has_value = |view: &EstimateView| view.estimate.kind != Kind::Counter;
    let shown: Vec<EstimateView> = worthy(views.clone(), true).into_iter().filter(has_value).collect();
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

    let rank = |view: &EstimateView| (subjects.contains(&view.estimate.subject), view.estimate.n + view.estimate.stale);
    let mut all: BTreeMap<String, (EstimateView, String)> = BTreeMap::new();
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
    let size = estimate.n + estimate.stale;
    let members = || view.contributions.iter().filter_map(|part| sensors.get(&part.sensor));
    let is_announced_by_others = view.contributions.first().is_some_and(|part| of_others.covers(&part.sensor.channel));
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

impl Latest {
    /// What 1 stands for, if the sensor is known to be on or off.
    fn binary_meaning(&self) -> Option<Meaning> {
        let is_on_or_off = self.reading.unit.is_none() && Kind::by_values(self.reading.value) == Kind::State;
        match self.reading.meaning {
            stated @ Some(Meaning::Open | Meaning::Closed | Meaning::Wet) => stated,
            _ => (is_on_or_off && matches!(self.kind, Kind::State | Kind::Alarm)).then_some(Meaning::Other),
        }
    }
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
