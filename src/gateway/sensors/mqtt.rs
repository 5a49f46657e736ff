//! Devices that publish to an MQTT broker: the connection and its session. `messages` reads what comes.
//!
//! Invariant: a message of QoS 1 is acknowledged only when the node has taken its readings. `acknowledgements` says
//! whether it also waits for their flush.

mod queue;

use std::collections::BTreeSet;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tokio::time::{Instant, MissedTickBehavior, interval_at, sleep, sleep_until};

use crate::connect::mqtt::{Incoming, Receipt, Subscriber};
use crate::sensors::acknowledgements::{Acknowledgements, FlushWait};
use crate::sensors::bridge_cache::{BRIDGE_STATE, HOME_ASSISTANT_STATUS};
use crate::sensors::feed::Feed;
use crate::sensors::file::positions::Positions;
use crate::sensors::messages::Messages;
use crate::sensors::presence::REVIEW_INTERVAL;
use crate::sensors::state_file::StateFile;
use sensorctl_config::sources::MqttSource;
use sensorctl_core::interface::event::Unconfirmed;
use sensorctl_formats::announced;
use sensorctl_formats::description::Identity;
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::entropy;
use sensorctl_values::id::NodeId;

use queue::Queue;

/// Initial and maximum reconnect delay. The maximum is also the delay before retrying a refused subscription.
const RETRY_MIN: Duration = Duration::from_millis(500);
const RETRY_MAX: Duration = Duration::from_secs(60);
/// A connection that lasts this long counts as stable.
const STABLE: Duration = Duration::from_secs(10);

/// A source's identity at the broker, and its subscriptions.
#[derive(Serialize, Deserialize)]
struct Session {
    /// A random part of the client id. Gateways of other clusters may have the same name, and a broker allows only one
    /// connection per client id.
    number: u64,
    topics: Vec<String>,
}

pub(super) async fn run(config: MqttSource, node: &NodeId, feed: &Feed, positions: &Positions) {
    // Validation guarantees a broker.
    let Some(broker) = &config.broker else { return };

    let identity = Identity::of_server(&broker.host, broker.port).or_configured(&config.broker_name);
    let messages = Messages::new(&config.topics, config.pick.clone(), config.profiles.loaded.clone(), identity);
    let mut source = Source { topics: &config.topics, feed, messages, subscribes_to_more: true };

    let _undrained = feed.undrained.lock().await;
    feed.stopping.run_until_cancelled(stay_connected(&mut source, &config, node, positions)).await;
    source.messages.drain(feed).await;
}

async fn stay_connected(source: &mut Source<'_>, config: &MqttSource, node: &NodeId, positions: &Positions) {
    let Some(broker) = &config.broker else { return };
    let feed = source.feed;

    let file = StateFile::of(positions, &config.name, "session");
    let stored = file.read();
    let is_stored = stored.is_some();
    let mut session = stored.unwrap_or_else(|| Session { number: entropy::seed(), topics: config.topics.clone() });
    // Use a persistent session only if its client id is on disk. Otherwise it would be orphaned at the broker forever.
    let is_persistent = is_stored || file.write(&session).await;
    let id = format!("sensorctl-{node}-{:016x}", session.number);

    let mut connected_until = positions.last_read(&[]);
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    loop {
        let why = match Subscriber::open(broker, &id, is_persistent).await {
            Ok(mut link) => {
                feed.find();
                feed.tracker().on_connected(None, link.is_resumed);
                source.messages.presence.on_broker_connected(feed.clocks().mono);
                if session.topics != config.topics {
                    for old in session.topics.iter().filter(|old| !config.topics.contains(old)) {
                        link.unsubscribe(old);
                    }
                    session.topics.clone_from(&config.topics);
                    file.write(&session).await;
                }

                let opened = Instant::now();
                let offline = Duration::from_millis(feed.now().millis_after(connected_until).max(0).unsigned_abs());
                source.listen(&mut link, offline).await;

                connected_until = feed.now();
                if opened.elapsed() >= STABLE {
                    backoff.reset();
                }
                link.why().await
            }
            Err(error) => {
                // A device that reports changes sends its whole state only when it connects, so this source has to be
                // back before it.
                if error.is_broker_down() {
                    backoff.reset();
                }
                error.to_string()
            }
        };

        feed.lose(&format!("the MQTT broker {}:{}: {why}", broker.host, broker.port));
        source.messages.presence.on_broker_lost(feed.clocks().mono);
        source.messages.review(feed).await;
        sleep(backoff.next_delay()).await;
    }
}

/// State that persists across connections.
struct Source<'a> {
    topics: &'a [String],
    feed: &'a Feed,
    messages: Messages,
    /// Whether to subscribe also to the topics on which devices and bridges announce their units and their states.
    subscribes_to_more: bool,
}

impl Source<'_> {
    /// Subscribes, and reads until the connection ends. The broker may have queued messages while we were `offline`.
    async fn listen(&mut self, link: &mut Subscriber, offline: Duration) {
        let mut queue = Queue::new(link.is_resumed, offline);

        // Subscribe to announcements first, so that the first readings have their units.
        let mut unanswered = BTreeSet::new();
        if self.subscribes_to_more && self.messages.reads_units() {
            let announcements = announced::TOPICS.into_iter().chain(announced::MORE_TOPICS);
            unanswered.extend(announcements.filter(|filter| !self.topics.iter().any(|own| own == filter)));
        }
        if self.subscribes_to_more && self.messages.lacks_bridge_state() {
            unanswered.insert(BRIDGE_STATE);
        }
        if self.subscribes_to_more && self.messages.lacks_home_assistant_status() {
            unanswered.insert(HOME_ASSISTANT_STATUS);
        }
        for filter in &unanswered {
            // A start of the bridge has to wait at the broker while the connection is down.
            link.subscribe(filter, *filter == BRIDGE_STATE);
        }
        for filter in self.topics {
            link.subscribe(filter, true);
        }

        let opened = Instant::now();
        let mut refused = BTreeSet::<String>::new();
        let mut retries = interval_at(opened + RETRY_MAX, RETRY_MAX);
        let mut reviews = interval_at(opened + REVIEW_INTERVAL, REVIEW_INTERVAL);
        reviews.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut followed = BTreeSet::new();
        let mut acknowledgements = Acknowledgements::<Vec<Receipt>>::new();
        loop {
            if self.subscribes_to_more && followed.len() < self.messages.availability_topics().len() {
                for topic in self.messages.availability_topics().difference(&followed) {
                    link.subscribe(topic, false);
                }
                followed.clone_from(self.messages.availability_topics());
            }

            // A broker pauses while too many of its messages are open.
            let drained_at = if acknowledgements.is_empty() { queue.deadline() } else { None };
            let batch = tokio::select! {
                biased;
                _ = retries.tick() => {
                    for filter in &refused {
                        link.subscribe(filter, true);
                    }
                    continue;
                }
                _ = reviews.tick() => {
                    self.messages.suspend_queued(self.feed).await;
                    // A queued message may still change a value.
                    if !queue.is_late() {
                        self.messages.review(self.feed).await;
                    }
                    continue;
                }
                receipts = acknowledgements.next() => {
                    for receipt in receipts.into_iter().flatten() {
                        link.acknowledge(receipt);
                    }
                    queue.on_acknowledged(Instant::now());
                    continue;
                }
                batch = link.next(), if !acknowledgements.is_full() => batch,
                () = sleep_until(drained_at.unwrap_or(opened)), if drained_at.is_some() => {
                    queue.end();
                    continue;
                }
            };
            if batch.is_empty() {
                break;
            }

            queue.before_batch(Instant::now());
            let mut receipts: Vec<Receipt> = Vec::new();
            let mut unconfirmed = Unconfirmed::default();
            let mut wait = FlushWait::UntilBurst;
            for incoming in batch {
                match incoming {
                    Incoming::Message(message, receipt) => {
                        let delivery = queue.delivery(&message, receipt.as_ref());
                        let sent = self.messages.take(&message, delivery, self.feed).await;
                        if let Some(receipt) = receipt {
                            receipts.push(receipt);
                            unconfirmed.add(sent);
                            wait = queue.flush_wait(&message).unwrap_or(wait);
                        }
                    }
                    Incoming::Subscribed { filter, is_granted } if unanswered.contains(&*filter) => {
                        unanswered.remove(&*filter);
                        if !is_granted {
                            self.feed
                                .skip(&filter, "the broker refuses the subscription, so its announcements are missed");
                        }
                    }
                    Incoming::Subscribed { filter, is_granted: false } if followed.contains(&filter) => {
                        self.feed.skip(
                            &filter,
                            "the broker refuses the subscription, so its device cannot be detected as offline",
                        );
                    }
                    Incoming::Subscribed { filter, is_granted } => {
                        if is_granted {
                            refused.remove(&filter);
                        } else {
                            refused.insert(filter);
                        }
                        self.feed.set_fault(refusal(&refused));
                    }
                }
            }

            if !receipts.is_empty() {
                acknowledgements.push(self.feed, unconfirmed, wait, receipts.len(), receipts).await;
            }
            queue.after_batch(Instant::now());
        }

        // Some brokers disconnect instead of refusing a subscription. So alternate connections omit the announcement
        // topics, until a connection lasts.
        for filter in &unanswered {
            self.feed.skip(filter, "the broker closed the connection on subscribing");
        }
        self.subscribes_to_more = unanswered.is_empty();
    }
}

fn refusal(filters: &BTreeSet<String>) -> Option<String> {
    let filters = filters.iter().map(String::as_str).collect::<Vec<_>>().join(", ");
    (!filters.is_empty()).then(|| format!("the broker refuses the subscription to {filters}; let this user read it"))
}

#[cfg(test)]
mod tests;
