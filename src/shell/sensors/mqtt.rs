//! Devices that publish to an MQTT broker.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::sleep;

use crate::config::mqtt::Broker;
use crate::config::sources::MqttSource;
use crate::connect::mqtt::{IncomingMessage, Link, MESSAGE_BYTES_MAX};
use crate::formats::announced::Announced;
use crate::formats::topics::Message;
use crate::formats::{announced, topics};
use crate::sensors::feed::Feed;
use sensorctl_core::id::{Channel, NodeId};
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::entropy;

/// First wait before the next connection, and the longest.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// Messages that may wait while the node is behind. Then the broker waits too.
const INBOX: usize = 1000;
/// Channels that one source feeds at most: a broker may carry everything that there is.
const CHANNELS_MAX: usize = 1000;
/// What gateways and Home Assistant publish themselves.
const NOT_SENSORS: [&str; 2] = ["sensorctl/", "homeassistant/"];

pub async fn run(config: MqttSource, node: &NodeId, feed: &Feed) {
    // The configuration was checked: there is one.
    let Some(broker) = config.broker.clone() else { return };
    let mut devices = Devices::default();
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        let why = match open(&config, &broker, node).await {
            Ok(mut link) => {
                feed.find();
                backoff.reset();
                while let Some(heard) = link.hear().await {
                    devices.take(&config, &heard, feed).await;
                }
                link.why().await
            }
            Err(why) => why,
        };
        feed.lose(&format!("the MQTT broker {}:{}: {why}", broker.host, broker.port));
        sleep(backoff.next_delay()).await;
    }
}

async fn open(config: &MqttSource, broker: &Broker, node: &NodeId) -> Result<Link, String> {
    // Gateways of other clusters may have the same name, and a broker keeps only one connection of each name.
    let id = format!("sensorctl-{node}-{:016x}", entropy::seed());
    let link = Link::open(broker, &id, None, INBOX).await?;
    // What is announced comes first, so that the first readings have their units.
    let announced = announced::TOPICS.into_iter().filter(|_| config.pick.is_empty());
    for topic in announced.chain(config.topics.iter().map(String::as_str)) {
        if link.listen(topic).await.is_err() {
            return Err(link.why().await);
        }
    }
    Ok(link)
}

/// The channels of each device, and the units that were announced.
#[derive(Default)]
struct Devices {
    announced: Announced,
    channels: BTreeMap<String, BTreeSet<Channel>>,
    count: usize,
}

impl Devices {
    async fn take(&mut self, config: &MqttSource, heard: &IncomingMessage, feed: &Feed) {
        if config.pick.is_empty() && self.announced.hear(&heard.topic, &heard.payload) {
            return;
        }
        if heard.is_retained || NOT_SENSORS.iter().any(|own| heard.topic.starts_with(own)) {
            return;
        }
        let (topic, payload) = (&heard.topic, &heard.payload);
        if payload.len() > MESSAGE_BYTES_MAX {
            return feed.complain(format!("{topic} has a message above {} KiB", MESSAGE_BYTES_MAX >> 10));
        }
        let message = match config.pick.is_empty() {
            true => topics::read(topic, payload, feed.now()),
            false => {
                let open = config.topics.iter().find_map(|filter| topics::matched(filter, topic)).unwrap_or_default();
                topics::pick(&config.pick, &open, topic, payload, feed.now())
            }
        };
        match message {
            Ok(Message::Readings(device, mut readings)) => {
                self.announced.complete(&mut readings);
                let known = self.channels.entry(device).or_default();
                readings.retain(|(channel, _)| {
                    let is_new = !known.contains(channel) && self.count < CHANNELS_MAX;
                    if is_new {
                        known.insert(channel.clone());
                        self.count += 1;
                    }
                    is_new || known.contains(channel)
                });
                feed.send(readings).await;
                if self.count >= CHANNELS_MAX {
                    feed.complain(format!("feeds {CHANNELS_MAX} channels, and takes no more; name fewer topics"));
                }
            }
            Ok(Message::Gone(device)) => {
                let channels = self.channels.get(&device).cloned().unwrap_or_default();
                feed.silence(channels, "its bridge cannot reach it").await;
            }
            Ok(Message::Other) => {}
            Err(why) => feed.complain(why),
        }
    }
}
