//! Publishes every estimate and alarm to an MQTT broker, with Home Assistant discovery.
//!
//! Messages are retained, so late subscribers see everything at once. There is no backfill after an outage: Home
//! Assistant accepts no old values.

mod catalog;
mod imported;
mod latest;
mod layout;
mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use rumqttc::mqttbytes::QoS;
use tokio::time::{MissedTickBehavior, interval, sleep};
use tracing::info;

use crate::connect::mqtt::{Ended, IncomingMessage, Link};
use crate::fusion::Fuser;
use crate::outputs::home_assistant::{Device, Entity};
use crate::outputs::monitor::Monitor;
use crate::outputs::mqtt_rights::Rights;
use crate::outputs::published::{INTERVAL_MIN, LastPublished};
use crate::outputs::sender::{Claim, Table};
use crate::status::rules::Reports;
use sensorctl_config::mqtt::MqttConfig;
use sensorctl_core::data::ledger::rules::ALARM;
use sensorctl_core::interface::view::Liveness;
use sensorctl_formats::announced::Announced;
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::runner::{AskError, NodeHandle};
use sensorctl_values::time::Mono;

use catalog::Catalog;
use latest::{LatestReadings, Snapshot};
use layout::{Layout, StoredLayout};
use topics::Context;

/// Interval for polling for changes.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Uncertainties grow with the age of readings. They are computed anew before a topic may have its next value.
const ESTIMATE_AGE_MAX: Duration = INTERVAL_MIN.saturating_sub(Duration::from_millis(500));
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
    let mut reads_tasmota = true;
    let mut layout = StoredLayout::open(node.storage().dir());
    loop {
        let began = node.clock().now().mono;
        let why = match Session::open(&config, &node, &fuser, &monitor, &mut layout, &mut reads_tasmota).await {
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
    /// The published discovery messages, by topic.
    announced: BTreeMap<String, Announcement>,
    /// What others announce to Home Assistant at this broker.
    of_others: Announced,
    latest: LatestReadings,
    catalog: Catalog,
    layout: &'a mut StoredLayout,
    /// The choices that the broker retains.
    retained_layout: Layout,
}

struct Announcement {
    config: String,
    /// Since when its entity has had nothing to send.
    absent_since: Option<Mono>,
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
        layout: &'a mut StoredLayout,
        reads_tasmota: &mut bool,
    ) -> Result<Self, String> {
        let me = node.params().node.as_str();
        let prefix = &config.prefix;
        let status = format!("{prefix}/status/{me}");
        // The broker closes any previous connection with this id, and publishes its will before accepting the new one.
        let id = format!("{prefix}/{me}");
        let link = Link::open(&config.broker, &id, Some((&status, "offline")), INBOX).await?;

        let subscribe = async {
            if let Some(discovery) = &config.discovery {
                // With QoS 1, the retained messages of a large house would overflow the broker's queue.
                for levels in ["+/+", "+/+/+"] {
                    link.listen_with(&format!("{discovery}/{levels}/config"), QoS::AtMostOnce).await?;
                }
                // Some brokers disconnect a user without the right to these. They are then not asked for again.
                if std::mem::take(reads_tasmota) {
                    for topic in ["tasmota/discovery/+/config", "tasmota/discovery/+/sensors"] {
                        link.listen_with(topic, QoS::AtMostOnce).await?;
                    }
                    *reads_tasmota = true;
                }
                link.listen(&format!("{discovery}/status")).await?;
            }

            // The claim comes last, since it starts the sending.
            for topic in [format!("{prefix}/rooms"), format!("{prefix}/status/+"), format!("{prefix}/sender")] {
                link.listen(&topic).await?;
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
            of_others: Announced::default(),
            latest: LatestReadings::default(),
            catalog: Catalog::default(),
            layout,
            retained_layout: Layout::default(),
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
        let discovery = self.config.discovery.as_deref().unwrap_or_default();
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
            Some(("rooms", "")) => {
                self.retained_layout = serde_json::from_str(&text).unwrap_or_default();
                self.layout.current.adopt(&self.retained_layout);
                self.catalog.invalidate();
                self.layout.save().await;
            }
            Some(_) => {}
            // Home Assistant has started, and asks for everything.
            None if received.topic.ends_with("/status") => {
                if text == "online" && !received.is_retained {
                    self.last_published = LastPublished::default();
                    self.announced.clear();
                }
            }
            None if !device(self.config, self.node, discovery).has(&received.topic) => {
                let usual = received.topic.strip_prefix(discovery).map(|rest| format!("homeassistant{rest}"));
                self.of_others.hear(usual.as_ref().unwrap_or(&received.topic), &received.payload);
                self.catalog.invalidate();
            }
            None if text.is_empty() => {
                self.announced.remove(&received.topic);
            }
            None => {
                let announcement = Announcement { config: text.into_owned(), absent_since: None };
                self.announced.entry(received.topic.clone()).or_insert(announcement);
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

        let discovery = self.config.discovery.as_ref().map(|prefix| format!(" and {prefix}/#")).unwrap_or_default();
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
        self.update_catalog().await?;
        self.share_layout().await?;

        let now = self.node.clock().now().mono;
        if let Some(discovery) = &self.config.discovery {
            self.catalog.update_discovery(&device(self.config, self.node, discovery), self.table.gateways());
            self.announce(now).await?;
        }

        for publication in self.last_published.due(self.catalog.listings().map(|listing| &listing.publication), now) {
            let kind = publication.topic[self.config.prefix.len()..].split('/').nth(1).unwrap_or_default();
            self.publish(kind, &publication.topic, publication.payload).await?;
            self.monitor.update(|status| status.sent += 1);
        }

        for topic in self.last_published.take_abandoned(now) {
            self.link.keep(&topic, "").await?;
        }
        Ok(())
    }

    async fn update_catalog(&mut self) -> Result<(), AskError> {
        let views = self.fuser.recent_estimates(ESTIMATE_AGE_MAX).await?;
        let snapshot = self.node.inspect(Snapshot::of).await?;
        let alarms = self.alarms().await?;

        let device = device(self.config, self.node, self.config.discovery.as_deref().unwrap_or_default());
        let is_announced = |topic: &str| {
            let entity = Entity { topic: topic.to_owned(), ..Entity::default() };
            self.announced.contains_key(&device.discovery_topic(&entity))
        };
        let cx = Context {
            prefix: device.prefix,
            cluster: device.cluster,
            rules: &snapshot.rules,
            of_others: &self.of_others,
            is_announced: &is_announced,
        };
        let changed = self.latest.update(&snapshot, self.config.sensors.as_ref());
        self.catalog.update_values(views, (&self.latest.sensors, changed), &cx, &mut self.layout.current);
        self.catalog.update_alarms(device.prefix, alarms);
        Ok(())
    }

    /// Stores the choices for new rooms, and gives the broker those that it lacks.
    async fn share_layout(&mut self) -> Result<(), Ended> {
        self.layout.save().await;
        if self.layout.current == self.retained_layout {
            return Ok(());
        }
        self.retained_layout = self.layout.current.clone();
        let choices = serde_json::to_string(&self.retained_layout).expect("the choices are JSON");
        self.link.keep(&format!("{}/rooms", self.config.prefix), choices).await
    }

    /// Announces new entities to Home Assistant, and removes those that are gone.
    async fn announce(&mut self, now: Mono) -> Result<(), Ended> {
        for announcement in self.announced.values_mut() {
            announcement.absent_since.get_or_insert(now);
        }

        let mut changed = BTreeMap::new();
        for listing in self.catalog.listings() {
            for (topic, config) in &listing.discovery {
                let announced = self.announced.get_mut(topic).map(|announcement| {
                    announcement.absent_since = None;
                    &announcement.config
                });
                if announced != Some(config) {
                    self.last_published.on_announced(&listing.publication.topic, now);
                    changed.insert(topic.clone(), config.clone());
                }
            }
        }

        let is_gone = |it: &Announcement| it.absent_since.is_some_and(|since| now.since(since) >= ABSENT_MAX);
        let gone: Vec<_> = self.announced.extract_if(.., |_, announcement| is_gone(announcement)).collect();
        for (topic, _) in gone {
            self.link.keep(&topic, "").await?;
        }

        for (topic, config) in changed {
            let component = topic.rsplit('/').nth(3).unwrap_or_default();
            self.publish(&format!("discovery of {component}"), &topic, config.clone()).await?;
            self.announced.insert(topic, Announcement { config, absent_since: None });
        }
        Ok(())
    }

    /// The number of firing alarms in the cluster for each rule, if it is known.
    async fn alarms(&self) -> Result<BTreeMap<String, Option<u64>>, AskError> {
        let rules = self.node.inspect(|node, now| (node.view(now), node.alarm_rules(), node.rules_in_use().clone()));
        let (view, rules, agreed) = rules.await?;
        let of_others = agreed.tables.iter().filter(|table| table.kind == ALARM).map(|table| table.name());
        let names = rules.iter().map(|rule| rule.rule().name.as_str()).chain(of_others);

        let reports = Reports::of(&view);
        let (firing, is_complete) = reports.ringing();
        Ok(names.map(|name| (name.to_owned(), firing.get(name).copied().or(is_complete.then_some(0)))).collect())
    }
}

fn device<'a>(config: &'a MqttConfig, node: &'a NodeHandle, discovery: &'a str) -> Device<'a> {
    Device { prefix: &config.prefix, cluster: &node.params().cluster, discovery }
}
