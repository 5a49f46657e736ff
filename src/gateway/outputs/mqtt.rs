//! Publishes every estimate and alarm to an MQTT broker, with Home Assistant discovery.
//!
//! Messages are retained, so late subscribers see everything at once. There is no backfill after an outage: Home
//! Assistant accepts no old values.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde_json::json;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tracing::info;

use crate::api::rfc3339;
use crate::config::mqtt::{MqttConfig, topic_part};
use crate::connect::mqtt::{Ended, IncomingMessage, Link};
use crate::fusion::{EstimateFilter, EstimateView, Fuser};
use crate::membership::regions::Regions;
use crate::outputs::home_assistant::{Device, Entity};
use crate::outputs::monitor::Monitor;
use crate::outputs::mqtt_rights::Rights;
use crate::outputs::published::{LastPublished, Publication};
use crate::outputs::sender::{Claim, Table};
use crate::status::rooms::{rounded, worthy};
use crate::status::rules::Reports;
use sensorctl_core::fusion::estimate::Status;
use sensorctl_core::fusion::kind::Kind;
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::fusion::units;
use sensorctl_core::ledger::rules::ALARM;
use sensorctl_core::node::Node;
use sensorctl_core::reading::{Quality, Reading};
use sensorctl_core::spelling::{encode, written};
use sensorctl_core::state::entry::{Entry, KeyRef};
use sensorctl_core::time::{Mono, Now};
use sensorctl_core::view::Liveness;
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::runner::{AskError, NodeHandle};

/// Interval for polling for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Initial and maximum reconnect delay.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// A connection that lasts this long counts as stable.
const STABLE_AFTER: Duration = Duration::from_secs(30);
/// A Home Assistant entity is removed after this long without anything to send for it.
const ABSENT_MAX: Duration = Duration::from_secs(60);
/// Messages of the broker that may wait: one for each gateway and each entity when a connection begins.
const INBOX: usize = 100_000;

/// Sends for as long as the gateway runs.
pub(super) async fn run(config: MqttConfig, node: NodeHandle, fuser: Fuser, monitor: Monitor) {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        let began = node.clock().now().mono;
        let why = match Session::open(&config, &node, &fuser, &monitor).await {
            Ok(session) => {
                info!(host = config.broker.host, port = config.broker.port, "reached the MQTT broker");
                session.run().await
            }
            Err(why) => why,
        };
        if node.clock().now().mono.since(began) > STABLE_AFTER {
            backoff.reset();
        }
        monitor.update(|status| status.sends_estimates = false);
        monitor.on_failure(&why);
        sleep(backoff.next_delay()).await;
    }
}

/// One connection.
struct Session<'a> {
    config: &'a MqttConfig,
    node: &'a NodeHandle,
    fuser: &'a Fuser,
    monitor: &'a Monitor,
    link: Link,
    rights: Rights,
    table: Table,
    last_published: LastPublished,
    /// The published discovery messages by topic, and since when each has had nothing to send.
    announced: BTreeMap<String, (String, Option<Mono>)>,
}

/// Why a connection cannot go on.
#[derive(Debug, thiserror::Error)]
enum SessionError {
    #[error(transparent)]
    Link(#[from] Ended),
    #[error(transparent)]
    Node(#[from] AskError),
}

impl<'a> Session<'a> {
    async fn open(
        config: &'a MqttConfig,
        node: &'a NodeHandle,
        fuser: &'a Fuser,
        monitor: &'a Monitor,
    ) -> Result<Self, String> {
        let me = node.params().node.as_str();
        let prefix = &config.prefix;
        let status = format!("{prefix}/status/{me}");
        // The broker closes any previous connection with this id, and publishes its will before accepting the new one.
        let id = format!("{prefix}/{me}");
        let link = Link::open(&config.broker, &id, Some((&status, "offline")), INBOX).await?;
        let subscribe = async {
            for topic in [format!("{prefix}/status/+"), format!("{prefix}/sender")] {
                link.listen(&topic).await?;
            }
            if let Some(discovery) = &config.discovery {
                link.listen(&format!("{discovery}/status")).await?;
                link.listen(&device(config, node, discovery).topics()).await?;
            }
            link.keep(&status, "online").await
        };
        let subscribed = subscribe.await;
        if subscribed.is_err() {
            return Err(link.why().await);
        }
        let table = Table::new(me, node.clock().now().mono);
        let mut rights = Rights::default();
        rights.on_published(&status, node.clock().now().mono);
        Ok(Self {
            config,
            node,
            fuser,
            monitor,
            link,
            rights,
            table,
            last_published: LastPublished::default(),
            announced: BTreeMap::new(),
        })
    }

    /// Sends what is new until the connection breaks, and says why it did.
    async fn run(mut self) -> String {
        let mut poll_timer = interval(POLL_INTERVAL);
        poll_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            let done = tokio::select! {
                heard = self.link.hear() => match heard {
                    Some(heard) => self.on_received(&heard).await,
                    None => Err(Ended.into()),
                },
                _ = poll_timer.tick() => self.poll().await,
            };
            match done {
                Ok(()) => {}
                Err(SessionError::Link(_)) => return self.link.why().await,
                Err(SessionError::Node(error)) => return error.to_string(),
            }
        }
    }

    async fn on_received(&mut self, received: &IncomingMessage) -> Result<(), SessionError> {
        let now = self.node.clock().now().mono;
        if !received.is_retained {
            self.rights.on_received(&received.topic);
        }
        let text = String::from_utf8_lossy(&received.payload);
        let below = received.topic.strip_prefix(&self.config.prefix).and_then(|rest| rest.strip_prefix('/'));
        match below.map(|topic| topic.split_once('/').unwrap_or((topic, ""))) {
            Some(("sender", "")) => {
                let was_mine = self.table.is_mine();
                self.table.on_claim(serde_json::from_str::<Claim>(&text).ok(), now);
                if self.table.is_mine() && !was_mine {
                    info!("this gateway publishes the cluster's values to the MQTT broker");
                    self.last_published = LastPublished::default();
                    return self.publish_changes().await;
                }
            }
            Some(("status", gateway)) if !gateway.is_empty() => {
                let is_online = text == "online";
                if !is_online && gateway == self.node.params().node.as_str() {
                    // The will of an earlier connection, whose loss the broker has only now detected.
                    return Ok(self.link.keep(&received.topic, "online").await?);
                }
                self.table.on_status(gateway, is_online);
                return self.claim().await;
            }
            Some(_) => {}
            // Home Assistant has started, and asks for everything.
            None if received.topic.ends_with("/status") => {
                if text == "online" && !received.is_retained {
                    self.last_published = LastPublished::default();
                    self.announced.clear();
                }
            }
            None if text.is_empty() => {
                self.announced.remove(&received.topic);
            }
            None => {
                self.announced.entry(received.topic.clone()).or_insert_with(|| (text.into_owned(), None));
            }
        }
        Ok(())
    }

    async fn poll(&mut self) -> Result<(), SessionError> {
        self.check_rights().await?;
        self.claim().await?;
        if self.table.is_mine() { self.publish_changes().await } else { Ok(()) }
    }

    /// Reports messages that the broker has dropped, and sends them again: the rights may have been corrected.
    async fn check_rights(&mut self) -> Result<(), Ended> {
        let now = self.node.clock().now().mono;
        let is_sender = self.table.is_mine();
        self.monitor.update(|status| status.sends_estimates = is_sender);
        let Some(topic) = self.rights.denied(now) else {
            if self.rights.is_confirmed() {
                self.monitor.on_success();
            }
            return Ok(());
        };
        let discovery = self.config.discovery.as_ref().map(|it| format!(" and {it}/#")).unwrap_or_default();
        self.monitor.on_denied(&format!(
            "the broker does not pass on {topic}; unless the link is too slow, give this gateway's user the rights to \
             read and write {}/#{discovery}",
            self.config.prefix
        ));
        if self.rights.retry_if_due(now) {
            self.last_published = LastPublished::default();
            self.announced.clear();
            let status = format!("{}/status/{}", self.config.prefix, self.node.params().node);
            self.rights.on_published(&status, now);
            self.link.keep(&status, "online").await?;
        }
        Ok(())
    }

    /// Publishes a retained message. One topic of each kind is subscribed to, to see whether the broker takes that kind.
    async fn publish(&mut self, kind: &str, topic: &str, payload: String) -> Result<(), Ended> {
        if self.rights.choose_sample(kind, topic) {
            self.link.listen(topic).await?;
        }
        if self.rights.is_sample(kind, topic) {
            self.rights.on_published(topic, self.node.clock().now().mono);
        }
        self.link.keep(topic, payload).await
    }

    async fn claim(&mut self) -> Result<(), SessionError> {
        let view = self.node.view().await?;
        let alive_count = view.members.iter().filter(|member| member.liveness == Liveness::Alive).count();
        if let Some(claim) = self.table.claims(alive_count, self.node.clock().now().mono) {
            let claim = serde_json::to_string(&claim).expect("a claim is JSON");
            let topic = format!("{}/sender", self.config.prefix);
            self.rights.on_published(&topic, self.node.clock().now().mono);
            self.link.keep(&topic, claim).await?;
        }
        Ok(())
    }

    /// Sends all that is new.
    async fn publish_changes(&mut self) -> Result<(), SessionError> {
        let views = self.fuser.estimates(&EstimateFilter::default(), true).await?;
        let mut all = fused(views, &self.config.prefix, &self.node.rules().get());
        all.extend(self.single().await?);
        all.extend(self.alarms().await?);
        let now = self.node.clock().now().mono;
        if let Some(discovery) = &self.config.discovery {
            let entities = all.iter().flat_map(|(entities, _)| entities);
            let device = device(self.config, self.node, discovery);
            let config = |entity| device.announce(entity, self.table.gateways());
            let configs: BTreeMap<String, String> = entities.map(config).collect();
            self.announce(configs, now).await?;
        }
        for publication in self.last_published.due(all.into_iter().map(|(_, publication)| publication).collect(), now) {
            let kind = publication.topic[self.config.prefix.len()..].split('/').nth(1).unwrap_or_default();
            self.publish(kind, &publication.topic, publication.payload).await?;
            self.monitor.update(|status| status.sent += 1);
        }
        for topic in self.last_published.take_abandoned(now) {
            self.link.keep(&topic, "").await?;
        }
        Ok(())
    }

    /// Announces new entities to Home Assistant, and removes those that are gone.
    async fn announce(&mut self, configs: BTreeMap<String, String>, now: Mono) -> Result<(), Ended> {
        let mut gone = BTreeSet::new();
        for (topic, (_, absent)) in &mut self.announced {
            let since = (!configs.contains_key(topic)).then(|| absent.unwrap_or(now));
            *absent = since;
            if since.is_some_and(|since| now.since(since) >= ABSENT_MAX) {
                gone.insert(topic.clone());
            }
        }
        for topic in gone {
            self.link.keep(&topic, "").await?;
            self.announced.remove(&topic);
        }
        for (topic, config) in configs {
            if self.announced.get(&topic).is_none_or(|(last, _)| *last != config) {
                let component = topic.rsplit('/').nth(3).unwrap_or_default();
                self.publish(&format!("discovery of {component}"), &topic, config.clone()).await?;
                self.announced.insert(topic, (config, None));
            }
        }
        Ok(())
    }

    /// The topics of the individual sensors that the configuration selects.
    async fn single(&self) -> Result<Vec<Topic>, AskError> {
        let Some(pattern) = self.config.sensors.clone() else { return Ok(Vec::new()) };
        let prefix = self.config.prefix.clone();
        let own = self.node.params().region.clone();
        let read = move |node: &Node, now: Now| {
            let regions = Regions::known_to(node);
            let rules = node.fusion_rules();
            let region = |of| regions.get(of).unwrap_or(&own);
            let stored = node.replica().iter().filter(|(key, _)| !key.channel.is_system());
            let wanted = stored.filter(|(key, _)| {
                pattern.matches(region(key.origin).as_str(), key.origin.as_str(), &key.channel.written())
            });
            let topic = |(key, entry): (KeyRef<'_>, &Entry)| {
                let reading = entry.value.reading()?;
                let kind = rules.kind(
                    regions.get(key.origin).unwrap_or(&own),
                    key.origin,
                    key.channel,
                    reading.unit.as_deref(),
                );
                let ttl_ms =
                    rules.ttl_of(regions.get(key.origin).unwrap_or(&own), key.origin, key.channel, reading.interval_s);
                let is_stale = now.wall.millis_after(reading.time) > ttl_ms as i64;
                let calibrated =
                    rules.calibrated(regions.get(key.origin).unwrap_or(&own), key.origin, key.channel, &reading);
                Some(single(&prefix, key, reading, calibrated, kind, is_stale))
            };
            wanted.filter_map(topic).collect()
        };
        self.node.inspect(read).await
    }

    /// The number of firing alarms in the cluster, per rule.
    async fn alarms(&self) -> Result<Vec<Topic>, AskError> {
        let known = |node: &Node, now| (node.view(now), node.alarm_rules(), node.rules_in_use().clone());
        let (view, rules, agreed) = self.node.inspect(known).await?;
        let of_others = agreed.tables.iter().filter(|table| table.kind == ALARM).map(|table| table.name());
        let names: BTreeSet<&str> = rules.iter().map(|rule| rule.rule().name.as_str()).chain(of_others).collect();
        if names.is_empty() {
            return Ok(Vec::new());
        }
        let reports = Reports::of(&view);
        let (firing, is_complete) = reports.ringing();
        let topic = |name: &str| {
            let firing = firing.get(name).copied().or(is_complete.then_some(0));
            // Other characters are encoded, so that no two names share a topic.
            let topic = format!("{}/alarm/{}", self.config.prefix, encode(name).replace('/', "%2F"));
            let is_unavailable = firing.is_none();
            let payload = json!({ "name": name, "ringing": firing }).to_string();
            let entity = Entity {
                topic: topic.clone(),
                name: name.to_owned(),
                is_alarm: true,
                is_unavailable,
                ..Entity::default()
            };
            (vec![entity], Publication { topic, state: payload.clone(), payload })
        };
        Ok(names.into_iter().map(topic).collect())
    }
}

/// The topic of one sensor. One that has been silent for longer than its `ttl` has no value.
fn single(
    prefix: &str,
    key: KeyRef<'_>,
    reading: Reading,
    calibrated: Option<f64>,
    kind: Kind,
    is_stale: bool,
) -> Topic {
    let gateway = key.origin.as_str();
    let channel = key.channel.written();
    let topic = format!("{prefix}/sensor/{gateway}/{}", topic_part(&channel));
    let quality = if is_stale { Quality::Bad } else { reading.quality };
    let value = if is_stale { None } else { reading.usable_value() };
    let payload = json!({
        "value": value,
        "calibrated": value.and(calibrated),
        "sigma": reading.sigma,
        "unit": reading.unit,
        "quality": quality,
        "note": if is_stale { Some(format!("silent since {}", rfc3339(reading.time))) } else { reading.note },
    });
    let name = format!("{gateway} {channel}");
    let is_unavailable = quality == Quality::Bad;
    let is_difference = units::names_difference(&channel);
    let entity = Entity {
        topic: topic.clone(),
        name,
        unit: reading.unit,
        kind,
        is_difference,
        is_unavailable,
        ..Entity::default()
    };
    (vec![entity], Publication { topic, payload: payload.to_string(), state: quality.as_str().to_owned() })
}

/// What Home Assistant shows of one topic, and the topic's message.
type Topic = (Vec<Entity>, Publication);

fn device<'a>(config: &'a MqttConfig, node: &'a NodeHandle, discovery: &'a str) -> Device<'a> {
    Device { prefix: &config.prefix, cluster: &node.params().cluster, discovery }
}

/// The topics of the estimates worth showing, except counters, which have no fused value.
fn fused(fused: Vec<EstimateView>, prefix: &str, rules: &Rules) -> Vec<Topic> {
    let fused: Vec<EstimateView> =
        worthy(fused, true).into_iter().filter(|fused| fused.estimate.kind != Kind::Counter).collect();
    let regions: BTreeSet<_> = fused.iter().filter_map(|fused| fused.estimate.subject.region.as_ref()).collect();
    let has_several = regions.len() > 1;
    let mut all: BTreeMap<String, (u64, Topic)> = BTreeMap::new();
    for one in &fused {
        let estimate = &one.estimate;
        let subject = &estimate.subject;
        let quantity = written(&subject.quantity);
        let region = subject.region.as_ref().map(|region| region.as_str()).filter(|region| *region != subject.group);
        let region_level = if has_several { region } else { None };
        let location: Vec<&str> = region_level.into_iter().chain([subject.group.as_str()]).collect();
        let topic = format!("{prefix}/fused/{}/{}", topic_part(&quantity), topic_part(&location.join("/")));
        let is_automatic = subject.region.as_ref().is_some_and(|region| region.as_str() == subject.group);
        let name = if is_automatic && !has_several {
            quantity.to_string()
        } else {
            format!("{} {quantity}", one.label(rules).unwrap_or_else(|| location.join(" ")))
        };
        let size = estimate.n + estimate.stale;
        let entity = |name: String, is_rejection_flag| Entity {
            topic: topic.clone(),
            name,
            unit: subject.unit.clone(),
            kind: estimate.kind,
            is_difference: estimate.is_difference(),
            is_rejection_flag,
            is_alarm: false,
            is_unavailable: !is_rejection_flag && estimate.status == Status::Insufficient && estimate.used == 0,
        };
        let suspect_entity = (size > 1).then(|| entity(format!("{name} doubted"), true));
        let entities = [entity(name, false)].into_iter().chain(suspect_entity).collect();
        let entry = (size, (entities, publication(one, topic.clone())));
        // Sensors with no unit or a different unit form a separate group; only the larger group is published.
        if all.get(&topic).is_none_or(|(other, _)| *other < size) {
            all.insert(topic, entry);
        }
    }
    all.into_values().map(|(_, entry)| entry).collect()
}

fn publication(fused: &EstimateView, topic: String) -> Publication {
    let estimate = &fused.estimate;
    let valid = (estimate.status == Status::Ok).then_some(estimate);
    let interval = valid.and_then(|estimate| estimate.interval);
    let round = |value| rounded(value, estimate.sigma);
    let suspect_row = |sensor: &sensorctl_core::fusion::partial::Rejected| {
        format!("{}:{} ({})", sensor.node, sensor.channel.written(), sensor.reason)
    };
    let rejected: Vec<String> = estimate.rejected.iter().map(suspect_row).collect();
    let state = format!("{} {}", estimate.status.as_str(), rejected.join(" "));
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
    use sensorctl_core::id::{Channel, NodeId};
    use sensorctl_core::state::entry::Key;
    use sensorctl_core::time::Wall;

    #[test]
    fn a_silent_sensor_has_no_value_and_a_meter_stays_a_counter() {
        let key = Key::new(NodeId::new("gw-1").unwrap(), Channel::new("meter").unwrap());
        let of =
            |is_stale| single("p", key.borrowed(), Reading::new(7.0, Wall::default()), None, Kind::Counter, is_stale);
        let [(alive, value), (dead, none)] = [false, true].map(of);
        assert!(value.payload.contains(r#""value":7.0"#) && none.payload.contains(r#""value":null"#));
        assert_eq!((alive[0].kind, alive[0].is_unavailable, dead[0].is_unavailable), (Kind::Counter, false, true));
    }
}
