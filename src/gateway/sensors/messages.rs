//! Turns MQTT messages into readings, whether a broker passes them on or devices send them here.
//!
//! Remembers what one message says about others: announced units, and which devices and bridges are offline (see `presence`).
//!
//! Invariant: a possibly stale value never becomes a good, current reading.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde_json::Value;

use crate::connect::mqtt::{IncomingMessage, MESSAGE_BYTES_MAX};
use crate::sensors::bridge_cache::{BRIDGE_STATE, BridgeCache, Doubt, HOME_ASSISTANT_STATUS, Liveness};
use crate::sensors::delivery::Delivery;
use crate::sensors::feed::Feed;
use crate::sensors::presence::{Presence, State, Subject};
use crate::sensors::telegraf::{SeriesMessage, SeriesRouter};
use crate::sensors::tracker::{CHANNELS_MAX, TimesOf, Tracker};
use crate::sensors::{bridge_cache, retained, valves};
use sensorctl_config::sources::without_share;
use sensorctl_core::interface::event::Unconfirmed;
use sensorctl_formats::description::{Identity, stated_interval};
use sensorctl_formats::payload::{Decoded, Measured, mark_uncertain};
use sensorctl_formats::profile::{Availability, Content, Envelope, Origin, Profiles, Transport};
use sensorctl_formats::topics::Pick;
use sensorctl_formats::{payload, topics};
use sensorctl_values::time::Mono;
use sensorctl_values::vec_map::VecSet;

/// Base topics of zigbee2mqtt that are remembered.
const BASES_MAX: usize = 100;
/// Recent ids remembered per topic: fewer than a message counter needs to wrap around.
const RECENT_IDS: usize = 32;

/// Bounds of [`tolerated_wait`].
const TOLERATED_WAIT_MIN: Duration = Duration::from_secs(60);
const TOLERATED_WAIT_MAX: Duration = Duration::from_secs(600);
const RETAINED: &str = "the broker has kept it from before, and nobody knows how old it is";

/// Whether it is known which channels a message has, if it is one of Telegraf.
#[derive(Clone, Copy)]
enum Naming<'a> {
    Open {
        arrived: Mono,
    },
    /// See [`Origin::untagged_as`].
    Decided {
        untagged_as: Option<&'a str>,
    },
}

/// The reader of one source's messages.
pub(super) struct Messages {
    filters: Vec<String>,
    picks: Vec<Pick>,
    profiles: Profiles,
    broker: Identity,
    pub presence: Presence,
    /// The announced availability topics of the sensors that were read.
    availability_topics: BTreeSet<String>,
    /// Base topics of zigbee2mqtt besides the usual one.
    bases: BTreeSet<String>,
    cache: BridgeCache,
    /// By topic: recent values of an id that may identify messages rather than devices.
    recent_ids: BTreeMap<String, VecDeque<String>>,
    series: SeriesRouter,
    valves_reviewed: Mono,
    /// The readings that were sent since the current message came.
    sent: Unconfirmed,
}

impl Messages {
    pub(super) fn new(subscriptions: &[String], picks: Vec<Pick>, profiles: Profiles, broker: Identity) -> Self {
        let filters = subscriptions.iter().map(|subscription| without_share(subscription).to_owned()).collect();
        Self {
            filters,
            picks,
            profiles,
            broker,
            presence: Presence::default(),
            availability_topics: BTreeSet::new(),
            bases: BTreeSet::new(),
            cache: BridgeCache::default(),
            recent_ids: BTreeMap::new(),
            series: SeriesRouter::default(),
            valves_reviewed: Mono::ZERO,
            sent: Unconfirmed::default(),
        }
    }

    /// Topics outside the source's filters that say whether its sensors are online.
    pub(crate) fn availability_topics(&self) -> &BTreeSet<String> {
        &self.availability_topics
    }

    /// Whether the filters name devices of zigbee2mqtt, and not the topic on which it says that it has started.
    pub(super) fn lacks_bridge_state(&self) -> bool {
        self.names_usual_bridge() && self.matched(BRIDGE_STATE).is_none()
    }

    /// Whether the filters may name devices of zigbee2mqtt, and not the topic on which Home Assistant says that it has started.
    pub(super) fn lacks_home_assistant_status(&self) -> bool {
        // Announcements may show a bridge with another base topic.
        (self.names_usual_bridge() || self.reads_units()) && self.matched(HOME_ASSISTANT_STATUS).is_none()
    }

    fn names_usual_bridge(&self) -> bool {
        self.filters.iter().any(|filter| filter.starts_with("zigbee2mqtt/") || filter.starts_with("+/"))
    }

    /// Whether announced units are used. Picks specify their own units.
    pub(crate) fn reads_units(&self) -> bool {
        self.picks.is_empty()
    }

    /// Suspends, resumes and repeats readings as the states of their devices require.
    pub(super) async fn review(&mut self, feed: &Feed) {
        let now = feed.clocks().mono;
        self.review_series(now, feed).await;
        for message in self.presence.take_retained(now) {
            retained::send(message, feed).await;
        }
        let mut readings = self.presence.review(&mut feed.tracker(), &feed.announced(), feed.clocks());
        if now.since(self.valves_reviewed) >= valves::REVIEW_INTERVAL {
            self.valves_reviewed = now;
            readings.extend(valves::review(feed).await.into_iter().flatten());
        }
        let has_announcements = feed.announced().is_changed();
        if has_announcements || feed.tracker().is_changed() {
            feed.state_changed.notify_one();
        }
        feed.send_inferred(readings).await;
    }

    /// Suspends the queued values of offline devices. Unlike a review, this may run while a queue arrives.
    pub(super) async fn suspend_queued(&mut self, feed: &Feed) {
        let readings = self.presence.suspend_queued(&mut feed.tracker(), &feed.announced(), feed.now());
        feed.send_inferred(readings).await;
    }

    /// Sends the readings of a message, after recording what it says about units and availability. Describes the
    /// readings that its acknowledgement has to wait for.
    pub(super) async fn take(&mut self, message: &IncomingMessage, delivery: Delivery<'_>, feed: &Feed) -> Unconfirmed {
        self.sent = Unconfirmed { oldest: None, is_queued: delivery.is_queued };
        self.take_at(message, delivery, feed.clocks().mono, feed).await;
        self.sent
    }

    async fn take_at(&mut self, message: &IncomingMessage, delivery: Delivery<'_>, arrived: Mono, feed: &Feed) {
        self.read(message, delivery, Naming::Open { arrived }, feed).await;
        self.read_routed(feed).await;

        let batch = self.series.take_batch();
        let delivery = Delivery { batch_time: batch.newest_time, has_stray_bytes: batch.has_stray_bytes, ..delivery };
        for part in batch.parts {
            self.read(&part, delivery, Naming::Open { arrived }, feed).await;
            self.read_routed(feed).await;
        }
    }

    /// Reads the messages of Telegraf that have waited long enough for another series.
    async fn review_series(&mut self, now: Mono, feed: &Feed) {
        self.series.review(&mut feed.tracker(), now);
        self.read_routed(feed).await;
    }

    /// Hands the waiting messages to the node before the source stops, since they have been acknowledged.
    pub(super) async fn drain(&mut self, feed: &Feed) {
        if self.series.release_all() {
            self.read_routed(feed).await;
            feed.confirm().await;
        }
    }

    async fn read_routed(&mut self, feed: &Feed) {
        while let Some(routed) = self.series.next_ready() {
            let SeriesMessage { message, series, arrived, untagged_as, .. } = &routed;
            self.read(message, routed.delivery(), Naming::Decided { untagged_as: untagged_as.as_deref() }, feed).await;
            if let Some(first) = untagged_as {
                feed.tracker().update_succession(first, |succession| succession.record(series, first, *arrived));
            }
        }
    }

    /// A message whose decoding panics is dropped. The caller acknowledges it, or the broker would repeat it for ever.
    async fn read(&mut self, message: &IncomingMessage, delivery: Delivery<'_>, naming: Naming<'_>, feed: &Feed) {
        if let Err(error) = feed.decode_async(self.decode(message, delivery, naming, feed)).await {
            feed.complain(format!("{}: {error}", message.topic));
        }
    }

    async fn decode(&mut self, message: &IncomingMessage, delivery: Delivery<'_>, naming: Naming<'_>, feed: &Feed) {
        #[cfg(test)]
        assert!(!message.topic.ends_with("/panic"), "a test asks for it");

        let topic = message.topic.as_str();
        let now = feed.now();
        let arrived = match naming {
            Naming::Open { arrived } => arrived,
            Naming::Decided { .. } => feed.clocks().mono,
        };
        self.learn_base(topic, feed);

        let text = feed.text(&message.payload);
        let delivery = Delivery { has_stray_bytes: delivery.has_stray_bytes || text.has_stray_bytes, ..delivery };
        if self.reads_units() && self.record_announcement(topic, &text, feed).await {
            return;
        }
        if topic.starts_with("sensorctl/") {
            return feed.skip("sensorctl/#", "no device publishes there");
        }

        let parsed = parse(message, &text);
        let json = parsed.as_ref().unwrap_or(&Value::Null);
        let is_availability = feed.announced().record_availability(topic, json);
        let is_state = feed.announced().is_state_topic(topic);
        if topic == HOME_ASSISTANT_STATUS {
            if json == "online" && !message.is_retained {
                self.cache.on_home_assistant_start(arrived);
            }
            if self.matched(topic).is_none() {
                return;
            }
        }
        if topic.starts_with("homeassistant/") && !is_state && self.reads_units() {
            return feed.skip("homeassistant/#", "no announcement names it as a state topic");
        }
        let open = self.matched(topic);
        if open.is_none() && !self.availability_topics.contains(topic) && topic != BRIDGE_STATE {
            return feed.skip(topic, "`topics` does not name it");
        }

        let profiles = self.profiles.clone();
        let envelope =
            Envelope { transport: Transport::Mqtt, topic, broker: Some(&self.broker), bridges: Some(&self.bases) };
        let (availability, content) = profiles.classify(&envelope, json);
        let is_about_presence = is_availability || availability.is_some();
        if let Some(availability) = availability {
            self.on_availability(availability, message, delivery, feed);
            if !self.picks.is_empty() && self.picks.iter().all(|pick| !pick.path.is_empty()) {
                return;
            }
        }

        let Some(open) = open else { return };
        let is_only_availability = json.is_string() || (json.is_object() && self.picks.is_empty());
        if is_availability && !is_state && is_only_availability {
            return;
        }
        let mut origin = match content {
            Content::Nothing => return,
            Content::Ignored(why, _) if self.picks.is_empty() => return feed.skip(topic, why),
            Content::Data(origin) | Content::Ignored(_, origin) => origin,
        };
        origin.has_stray_bytes = delivery.has_stray_bytes;
        if let Some(device) = self.cache.copied_topic(topic, json, arrived) {
            return feed.skip(&format!("{device}/+"), "it is a copy of a value in the device's JSON");
        }
        let may_hold_states = parsed.is_ok() && (origin.on_change || origin.bridge.is_some());
        if message.is_retained && !may_hold_states {
            return feed.skip(topic, RETAINED);
        }

        match naming {
            Naming::Decided { untagged_as } => origin.untagged_as = untagged_as.map(str::to_owned),
            Naming::Open { .. } => {
                if self.picks.is_empty()
                    && self.series.take((message, json), &origin, delivery, &mut feed.tracker(), arrived)
                {
                    return;
                }
            }
        }

        let is_heard = bridge_cache::has_link_quality(json);
        let mut doubt = Doubt {
            is_cache: bridge_cache::is_cache(&origin, json, &mut feed.tracker()),
            start: if message.is_retained { None } else { self.cache.start_before(&origin, now) },
            is_start_missed: self.cache.has_missed_start(&origin),
            is_offline: origin.bridge.is_some() && self.presence.is_offline(&origin.device),
            is_resent: (is_heard || origin.bridge.is_some()) && self.cache.is_resending(arrived),
            is_heard,
        };
        let parsed = if doubt.may_be_cached() { parsed.map(bridge_cache::without_nulls) } else { parsed };
        let mut decoded = match parsed {
            Ok(json) if self.picks.is_empty() => payload::measurements(&origin, &json, now, feed),
            Ok(json) => payload::pick(&self.picks, &open, &origin, topic, &json, now),
            Err(error) => return feed.complain(error.to_string()),
        };

        if self.reads_units() {
            self.add_announced(&origin, &mut decoded, feed);
        }
        allow_for_sleep(&origin, &mut decoded, feed);
        feed.apply_timestamps(&mut decoded);
        // The device has just been heard, so the clock of its bridge is wrong. A leak may be reported only once.
        let is_live = !message.is_retained && !delivery.is_queued;
        if doubt.is_heard && is_live && has_stepped_back(&decoded, &feed.tracker()) {
            decoded.drop_times();
        }
        doubt.allow_for_time(&decoded);
        decoded.client = delivery.client.map(str::to_owned);
        decoded.is_relayed |= delivery.is_relayed;
        decoded.is_at_most_once = delivery.is_at_most_once;

        if (doubt.is_heard || doubt.is_cache) && !decoded.values.is_empty() {
            self.cache.on_json(topic, arrived);
        }
        if message.is_retained {
            retained::keep_states(&mut decoded, feed);
        }
        bridge_cache::dispute(&decoded, doubt, message.is_retained, &mut feed.tracker(), now);

        if message.is_retained {
            if decoded.values.iter().all(|value| !value.on_change) {
                feed.skip(topic, RETAINED);
            }
            return self.presence.on_retained(decoded);
        }

        let liveness = bridge_cache::filter_cached(&origin, &mut decoded, doubt, &mut feed.tracker(), now);
        if self.has_returning_ids(&origin) {
            mark_uncertain(
                &mut decoded.values,
                "shared topic: several devices seem to differ in `id`; name that in `devices_by` of a profile",
            );
        }
        if !decoded.has_time && !delivery.waited.is_zero() {
            Self::mark_queued(&mut decoded.values, delivery.waited);
        }

        // Even a repeat shows that its bridge is online.
        let shows_presence = liveness == Liveness::Alive || !doubt.is_offline;
        if shows_presence && !is_about_presence {
            self.presence.on_message(&decoded);
        }
        let times_of = if doubt.is_cache { TimesOf::DelayedMessage } else { times_of(delivery) };
        self.sent.add(feed.send_message_with(decoded, times_of, now).await);
        if doubt.is_heard {
            bridge_cache::on_heard(&origin, &mut feed.tracker());
        }
    }

    /// Remembers the base topic of a bridge that announces itself. Its state may come first, and then counts if its
    /// sensors are known from before a restart.
    fn learn_base(&mut self, topic: &str, feed: &Feed) {
        let Some((base, subject)) = topic.rsplit_once("/bridge/") else { return };
        let is_bridge =
            matches!(subject, "devices" | "info") || (subject == "state" && feed.tracker().has_bridge(base));
        if is_bridge && self.bases.len() < BASES_MAX {
            self.bases.insert(base.to_owned());
        }
    }

    /// Notes how long values have `waited` at the broker, and makes those uncertain for which that is too long.
    fn mark_queued(values: &mut [Measured], waited: Duration) {
        for value in values.iter_mut().filter(|value| value.reading.quality.is_good()) {
            value.reading.queued_s = Some(waited.as_secs().try_into().unwrap_or(u32::MAX));
        }

        let late = values.iter_mut().filter(|value| waited > tolerated_wait(value));
        mark_uncertain(late, "it has waited at the broker, and has the time of its arrival");
    }

    fn matched<'a>(&self, topic: &'a str) -> Option<Vec<&'a str>> {
        self.filters.iter().find_map(|filter| topics::matched(filter, topic))
    }

    /// Whether an id has recently recurred after a different one, which message ids do not.
    fn has_returning_ids(&mut self, origin: &Origin<'_>) -> bool {
        let Some(id) = &origin.unclear_id else { return false };
        if self.recent_ids.len() >= CHANNELS_MAX && !self.recent_ids.contains_key(&origin.topic) {
            return false;
        }
        let recent = self.recent_ids.entry(origin.topic.clone()).or_default();
        if recent.front() != Some(id) {
            recent.push_front(id.clone());
            recent.truncate(RECENT_IDS);
        }
        recent.iter().collect::<VecSet<_>>().len() < recent.len()
    }

    /// Records a message if it is an announcement, and returns whether it was.
    async fn record_announcement(&self, topic: &str, text: &str, feed: &Feed) -> bool {
        let abandoned = {
            let mut announced = feed.announced();
            announced.profiles.clone_from(&self.profiles);
            announced.filters.clone_from(&self.filters);
            let is_announcement = announced.hear(topic, text.as_bytes());
            if announced.is_changed() {
                feed.state_changed.notify_one();
            }
            if !is_announcement {
                return false;
            }
            std::mem::take(&mut announced.abandoned)
        };

        for topic in abandoned {
            if let (_, Content::Data(origin)) =
                self.profiles.classify(&Envelope::new(Transport::Mqtt, &topic), &Value::Null)
            {
                feed.offline(
                    |_, known| known.device.bridge.is_some() && known.device.name == origin.device,
                    "its device was renamed",
                )
                .await;
            }
        }
        true
    }

    fn add_announced(&mut self, origin: &Origin<'_>, decoded: &mut Decoded, feed: &Feed) {
        let announced = feed.announced();
        // A setting that has a channel keeps it, so that its next reading takes it out of its room.
        decoded.skip("it is a setting; `pick` reads it", |value| {
            announced.is_setting(&value.channel) && feed.tracker().get(&value.channel).is_none()
        });
        for value in &mut decoded.values {
            // A user's profile takes precedence over announced units.
            let own_unit = if origin.profile.is_builtin { None } else { value.reading.unit.clone() };
            announced.complete_one(&value.channel, &mut value.reading);
            value.reading.unit = own_unit.or(value.reading.unit.take());
            decoded.is_offline |= announced.offline(&value.channel).is_some();
            self.presence.fail_if_offline(&value.channel, &mut value.reading, &announced, feed.clocks().mono);
            for topic in announced.availability_topics(&value.channel) {
                if self.matched(topic).is_none() {
                    self.availability_topics.insert(topic.clone());
                }
            }
        }
        decoded.fail_damaged_units();
    }

    fn on_availability(
        &mut self,
        availability: Availability,
        message: &IncomingMessage,
        delivery: Delivery<'_>,
        feed: &Feed,
    ) {
        let Availability { name, is_bridge, is_online } = availability;
        let except = (!message.is_retained).then(|| message.topic.clone());
        let state = if is_online { State::Online } else { State::Offline { except } };
        if is_bridge {
            if is_online {
                self.on_bridge_online(&name, message.is_retained, delivery, feed);
            }
            self.presence.set(Subject::Bridge(name), state);
        } else {
            if !message.is_retained {
                self.presence.drop_retained(&name);
            }
            self.presence.set(Subject::Device(name), state);
        }
    }

    fn on_bridge_online(&mut self, bridge: &str, is_retained: bool, delivery: Delivery<'_>, feed: &Feed) {
        if !is_retained {
            self.cache.on_start(bridge, feed.now());
        }

        // A session that goes on would have had a start in its queue, unless the bridge sends only its will with QoS 1.
        let is_news = delivery.is_new_session || self.presence.is_bridge_offline(bridge);
        let is_missed = if is_retained { is_news } else { delivery.is_queued };
        if is_missed {
            self.cache.on_missed_start(bridge, &mut feed.tracker(), feed.now());
            feed.state_changed.notify_one();
        }
    }
}

fn parse(message: &IncomingMessage, text: &str) -> Result<Value, topics::PayloadError> {
    if message.payload.len() > MESSAGE_BYTES_MAX {
        return Err(topics::PayloadError::TooLarge { topic: message.topic.clone(), bytes_max: MESSAGE_BYTES_MAX });
    }
    topics::parse(&message.topic, text)
}

/// Whether a message states a time before the newest reading of one of its channels.
fn has_stepped_back(message: &Decoded, tracker: &Tracker) -> bool {
    let is_before_newest =
        |value: &Measured| tracker.known_of(value).is_some_and(|known| known.times.is_step_back(value.reading.time));
    message.has_time && message.values.iter().any(is_before_newest)
}

/// Whose clock the times of a message tell about.
fn times_of(delivery: Delivery<'_>) -> TimesOf {
    if !delivery.waited.is_zero() {
        return TimesOf::DelayedMessage;
    }
    delivery.batch_time.map_or(TimesOf::Device, |newest| TimesOf::Batch { newest })
}

/// Gives the values of a device that sleeps its interval. They stay valid while it is offline, and are not repeated,
/// since it may never wake again.
fn allow_for_sleep(origin: &Origin<'_>, decoded: &mut Decoded, feed: &Feed) {
    let mut announced = feed.announced();
    announced.record_sleeper(origin);
    for value in &mut decoded.values {
        let without_will =
            if origin.sleeps_without_will { announced.interval_without_will(&value.channel) } else { None };
        if let Some(interval) = announced.sleep_interval(&origin.device).or(without_will) {
            value.reading.interval_s = value.reading.interval_s.max(stated_interval(interval));
            value.on_change = false;
            decoded.sleeps = true;
        }
    }
}

/// How long a value may wait and still take the time of its arrival. A slow sensor's time is no more exact than its
/// interval, and a reboot must not leave it without a usable value until its next report.
fn tolerated_wait(value: &Measured) -> Duration {
    Duration::from_secs(value.reading.interval_s.map_or(0, u64::from)).clamp(TOLERATED_WAIT_MIN, TOLERATED_WAIT_MAX)
}

#[cfg(test)]
mod tests;
