//! The MQTT topics of estimates and sensors, each with its message and its entities in Home Assistant.
//!
//! Invariant: an entity that only repeats another is still announced, since automations may use it. It is disabled by
//! default, which Home Assistant applies to new entities only.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use crate::api::rfc3339;
use crate::config::mqtt::topic_part;
use crate::formats::announced::Announced;
use crate::fusion::EstimateView;
use crate::membership::regions::Regions;
use crate::outputs::home_assistant::{Entity, Shows};
use crate::outputs::published::Publication;
use crate::status::rooms::{is_automatic, rounded, worthy};
use sensorctl_core::fusion::estimate::Status;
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

type Sensors = BTreeMap<Sensor, Latest>;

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

/// The topics of estimates, of selected sensors, and of meters, which have no fused value. `of_others` is what Home
/// Assistant has without this cluster.
pub(super) fn all(
    views: Vec<EstimateView>,
    sensors: &Sensors,
    prefix: &str,
    rules: &Rules,
    of_others: &Announced,
) -> Vec<Topic> {
    let counters = views.iter().filter(|view| view.estimate.kind == Kind::Counter);
    let meters: VecSet<&Sensor> = counters.flat_map(|view| &view.contributions).map(|part| &part.sensor).collect();
    let wanted = sensors.iter().filter(|(sensor, latest)| latest.is_selected || meters.contains(sensor));
    let singles: Vec<Topic> = wanted.map(|(sensor, latest)| single(prefix, sensor, latest, of_others)).collect();
    fused(views, sensors, prefix, rules, of_others).into_iter().chain(singles).collect()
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

/// The topics of the estimates worth showing, and of the channels in their groups.
fn fused(
    views: Vec<EstimateView>,
    sensors: &Sensors,
    prefix: &str,
    rules: &Rules,
    of_others: &Announced,
) -> Vec<Topic> {
    let has_value = |view: &EstimateView| view.estimate.kind != Kind::Counter;
    let mut in_groups: Vec<EstimateView> =
        views.iter().filter(|view| has_value(view) && is_automatic(view)).cloned().collect();
    let shown: Vec<EstimateView> = worthy(views, true).into_iter().filter(has_value).collect();
    let subjects: VecSet<_> = shown.iter().map(|view| &view.estimate.subject).collect();
    in_groups.retain(|view| !subjects.contains(&view.estimate.subject));

    let mut regions: BTreeSet<_> = subjects.iter().filter_map(|subject| subject.region.as_ref()).collect();
    let has_region_level = regions.len() > 1;
    regions.extend(in_groups.iter().filter_map(|view| view.estimate.subject.region.as_ref()));

    let mut all: BTreeMap<String, ((bool, u64), Topic)> = BTreeMap::new();
    for view in shown.iter().chain(&in_groups) {
        let subject = &view.estimate.subject;
        let quantity = written(&subject.quantity);
        let region = subject.region.as_ref().map(|region| region.as_str()).filter(|region| *region != subject.group);
        let region_level = if has_region_level { region } else { None };
        let location: Vec<&str> = region_level.into_iter().chain([subject.group.as_str()]).collect();
        let topic = format!("{prefix}/fused/{}/{}", topic_part(&quantity), topic_part(&location.join("/")));
        let name = if is_automatic(view) && regions.len() == 1 {
            quantity.to_string()
        } else {
            format!("{} {quantity}", view.label(rules).unwrap_or_else(|| location.join(" ")))
        };

        // Sensors with no unit or a different unit form a separate group; only the larger group is published.
        let rank = (subjects.contains(subject), view.estimate.n + view.estimate.stale);
        if all.get(&topic).is_none_or(|(other, _)| *other < rank) {
            all.insert(topic.clone(), (rank, of_estimate(view, topic, name, sensors, of_others)));
        }
    }

    all.into_values().map(|(_, topic)| topic).collect()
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
mod tests {
    use super::*;

    #[test]
    fn a_jump_of_a_meter_is_published_only_if_the_next_reading_confirms_it() {
        let sensor = Sensor { node: "gw-1".parse().unwrap(), channel: "meter".parse().unwrap() };
        let mut meters = Meters::default();
        let values = [302.1, 14.21, 302.2, 0.1, 0.2, 0.0];
        for ((at, value), expected) in (0..).zip(values).zip([302.1, 302.1, 302.2, 302.2, 0.2, 0.0]) {
            let reading = Reading { device: Some("meter".into()), ..Reading::new(value, Wall::from_millis(at)) };
            let latest = Latest { reading, calibrated: None, kind: Kind::Counter, is_stale: false, is_selected: true };
            let mut sensors = Sensors::from([(sensor.clone(), latest)]);
            meters.hold_back_jumps(&mut sensors, Wall::from_millis(at));
            assert_eq!(sensors[&sensor].reading.value, Some(expected));
        }
    }

    #[test]
    fn a_silent_sensor_has_no_value_and_a_meter_stays_a_counter() {
        let sensor = Sensor { node: "gw-1".parse().unwrap(), channel: "meter".parse().unwrap() };
        let of = |is_stale| {
            let reading = Reading::new(7.0, Wall::default());
            let latest = Latest { reading, calibrated: None, kind: Kind::Counter, is_stale, is_selected: true };
            single("p", &sensor, &latest, &Announced::default())
        };
        let [(alive, value), (dead, none)] = [false, true].map(of);
        assert!(value.payload.contains(r#""value":7.0"#) && none.payload.contains(r#""value":null"#));
        assert_eq!((alive[0].kind, alive[0].is_unavailable, dead[0].is_unavailable), (Kind::Counter, false, true));
    }
}
