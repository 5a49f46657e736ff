//! Decides which of Telegraf's series in JSON has the channels without tags. Messages wait here until that is known.
//!
//! | a series | its channels |
//! |---|---|
//! | is the first of its topic, and no other follows within [`BURST`] | have no tags, for good |
//! | is new, and the series without tags goes on | have tags |
//! | differs from that series only in tags that tell a state, and that series has stopped | are those of that series |
//! | differs in the same way, and takes the place of measurements which that series leaves out | are those of that series |
//!
//! A batch is read as the single messages that it is made of, unless a topic begins with several series in one.
//!
//! Invariant: no channel is renamed, and none is inherited once its sensor has had two series at a time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use serde_json::Value;

use crate::connect::mqtt::IncomingMessage;
use crate::sensors::delivery::Delivery;
use crate::sensors::succession::{BURST, Role, Succession};
use crate::sensors::tracker::Tracker;
use sensorctl_formats::payload::telegraf::{self, Series};
use sensorctl_formats::profile::Origin;
use sensorctl_values::time::{Mono, Wall};

/// The longest that a message waits. It then gets its tags, although its series may still inherit.
const WAIT_MAX: Duration = Duration::from_secs(90);
/// The memory of all waiting messages. Further ones get their tags at once.
const WAITING_BYTES_MAX: usize = 16 << 20;

/// A message with the metrics of one series, and how it has come.
pub(super) struct SeriesMessage {
    pub message: IncomingMessage,
    pub series: Series,
    pub arrived: Mono,
    /// See [`Origin::untagged_as`].
    pub untagged_as: Option<String>,
    waited: Duration,
    client: Option<String>,
    is_relayed: bool,
    is_at_most_once: bool,
    has_stray_bytes: bool,
    batch_time: Option<Wall>,
}

/// The messages of one source that wait for the names of their channels, and those that have got them.
#[derive(Default)]
pub(super) struct SeriesRouter {
    /// The first message of each topic that has no channels yet.
    first_messages: BTreeMap<String, SeriesMessage>,
    /// By the id of the series that a topic's channels were made for.
    candidates: BTreeMap<String, Candidates>,
    waiting_bytes: usize,
    ready: VecDeque<SeriesMessage>,
    /// The batch that was just taken.
    batch: Batch,
}

/// A batch as single messages. Each has to be taken and read before the next one, since its role depends on the times of
/// those before it.
#[derive(Default)]
pub(super) struct Batch {
    pub parts: Vec<IncomingMessage>,
    pub newest_time: Option<Wall>,
    pub has_stray_bytes: bool,
}

/// The other series that a topic has had since the last message of the one with its channels.
struct Candidates {
    since: Mono,
    oldest: Series,
    newest: Series,
    /// The longest time between two of their messages.
    longest_pause: Duration,
    last_arrival: Mono,
    waiting: VecDeque<SeriesMessage>,
}

impl SeriesMessage {
    fn new(message: IncomingMessage, mut series: Series, delivery: Delivery<'_>, arrived: Mono) -> Self {
        // Only the steps between times count, so the monotonic clock can stand in for the sender's.
        series.time.get_or_insert(Wall::from_millis(0) + arrived.since(Mono::ZERO));
        let Delivery { waited, client, is_relayed, is_at_most_once, has_stray_bytes, batch_time, .. } = delivery;
        let client = client.map(str::to_owned);
        Self {
            message,
            series,
            arrived,
            untagged_as: None,
            waited,
            client,
            is_relayed,
            is_at_most_once,
            has_stray_bytes,
            batch_time,
        }
    }

    pub(super) fn delivery(&self) -> Delivery<'_> {
        let Self { waited, is_relayed, is_at_most_once, has_stray_bytes, batch_time, .. } = *self;
        Delivery {
            waited,
            client: self.client.as_deref(),
            is_relayed,
            is_at_most_once,
            has_stray_bytes,
            batch_time,
            ..Delivery::default()
        }
    }

    fn bytes(&self) -> usize {
        size_of::<Self>() + self.message.topic.len() + self.message.payload.len()
    }
}

impl SeriesRouter {
    /// Takes a message if its channels depend on the other series of its topic, and returns whether it did.
    pub(super) fn take(
        &mut self,
        (message, json): (&IncomingMessage, &Value),
        origin: &Origin<'_>,
        delivery: Delivery<'_>,
        tracker: &mut Tracker,
        now: Mono,
    ) -> bool {
        let all = telegraf::series(origin, json);
        let Some(series) = all.last() else { return false };
        let has_one_series = all.iter().all(|other| other.id == series.id);
        let whole = || SeriesMessage::new(message.clone(), series.clone(), delivery, now);

        let first = tracker.untagged_series(origin);
        let has_earlier = self.first_messages.contains_key(&origin.topic);
        match &first {
            // Version 0.1.5 moved the first series to its tags in such a batch, and rules may name those channels.
            Some(first) if !has_one_series && tracker.has_tagged_channels(first) => {
                tracker.update_succession(first, Succession::end);
                return false;
            }
            None if !has_earlier && (!has_one_series || tracker.has_channels_of(origin)) => return false,
            _ => {}
        }

        if all.len() > 1 && (has_one_series || first.is_some()) {
            let part = |batch: Value| IncomingMessage {
                topic: message.topic.clone(),
                // The mark says that it is UTF-8 by now, whatever the encoding of the source is.
                payload: format!("\u{FEFF}{batch}").into_bytes(),
                is_retained: false,
            };
            let newest_time = all.iter().filter_map(|series| series.time).max();
            let parts = telegraf::split_batch(json).map(part).collect();
            self.batch = Batch { parts, newest_time, has_stray_bytes: delivery.has_stray_bytes };
        } else if let Some(earlier) = self.first_messages.remove(&origin.topic) {
            self.waiting_bytes -= earlier.bytes();
            let untagged_as = (has_one_series && earlier.series.id == series.id).then_some(&*series.id);
            self.pass(earlier, untagged_as);
            self.pass(whole(), untagged_as);
        } else if let Some(first) = first {
            self.route(whole(), &first, tracker);
        } else {
            self.hold_first(whole());
        }
        true
    }

    /// The parts of the message that was just taken. There are none unless it was a batch.
    pub(super) fn take_batch(&mut self) -> Batch {
        std::mem::take(&mut self.batch)
    }

    /// Ends the waits that are over.
    pub(super) fn review(&mut self, tracker: &mut Tracker, now: Mono) {
        self.release_first_messages(|first| now.since(first.arrived) >= BURST);

        for (first, mut candidates) in std::mem::take(&mut self.candidates) {
            let Candidates { since, longest_pause, .. } = candidates;
            let has_stopped = tracker.update_succession(&first, |it| it.has_stopped(now.since(since), longest_pause));
            match has_stopped {
                Some(true) => {
                    tracker.update_succession(&first, |succession| succession.pass_to(&candidates.newest.id));
                    self.release(candidates.waiting, Some(&first));
                }
                Some(false) => {
                    let overdue = candidates.waiting.partition_point(|it| now.since(it.arrived) >= WAIT_MAX);
                    self.release(candidates.waiting.drain(..overdue), None);
                    self.candidates.insert(first, candidates);
                }
                // The channels were evicted.
                None => self.release(candidates.waiting, None),
            }
        }
    }

    /// Ends all waits, and returns whether any message is left to read. Nothing is inherited without proof.
    pub(super) fn release_all(&mut self) -> bool {
        self.release_first_messages(|_| true);
        for candidates in std::mem::take(&mut self.candidates).into_values() {
            self.release(candidates.waiting, None);
        }
        !self.ready.is_empty()
    }

    /// The next message whose channels are decided.
    pub(super) fn next_ready(&mut self) -> Option<SeriesMessage> {
        self.ready.pop_front()
    }

    fn release_first_messages(&mut self, is_due: impl Fn(&SeriesMessage) -> bool) {
        for (_, mut lone) in self.first_messages.extract_if(.., |_, first| is_due(first)) {
            self.waiting_bytes -= lone.bytes();
            lone.untagged_as = Some(lone.series.id.clone());
            self.ready.push_back(lone);
        }
    }

    fn hold_first(&mut self, message: SeriesMessage) {
        if !message.series.has_tags {
            let id = message.series.id.clone();
            return self.pass(message, Some(&id));
        }
        if !self.has_room_for(&message) {
            return self.pass(message, None);
        }
        self.waiting_bytes += message.bytes();
        self.first_messages.insert(message.message.topic.clone(), message);
    }

    /// Routes a message of a topic whose channels without tags were made for the series `first`.
    fn route(&mut self, message: SeriesMessage, first: &str, tracker: &mut Tracker) {
        let series = &message.series;
        let candidates = self.candidates.get(first);
        let candidates = candidates.map(|candidates| [&candidates.oldest, &candidates.newest]);
        let role = tracker.update_succession(first, |it| it.role_of(series, first, candidates));

        match role.unwrap_or(Role::Separate) {
            Role::Current => {
                self.release_candidates(first, None);
                self.pass(message, Some(first));
            }
            Role::Returned => {
                self.release_candidates(first, Some(first));
                self.pass(message, Some(first));
            }
            Role::Displaced => {
                self.release_candidates(first, None);
                let is_first = message.series.id == first;
                self.pass(message, is_first.then_some(first));
            }
            Role::Separate => self.pass(message, None),
            Role::Candidate { must_wait } => self.add_candidate(message, first, must_wait),
        }
    }

    fn add_candidate(&mut self, message: SeriesMessage, first: &str, must_wait: bool) {
        let has_room = self.has_room_for(&message);
        let candidates = self.candidates.entry(first.to_owned()).or_insert_with(|| Candidates {
            since: message.arrived,
            oldest: message.series.clone(),
            newest: message.series.clone(),
            longest_pause: Duration::ZERO,
            last_arrival: message.arrived,
            waiting: VecDeque::new(),
        });
        candidates.longest_pause = candidates.longest_pause.max(message.arrived.since(candidates.last_arrival));
        candidates.last_arrival = message.arrived;
        candidates.newest = message.series.clone();

        if message.series.id == first {
            // The channels are its own, so its return needs no proof.
            self.pass(message, Some(first));
        } else if must_wait && has_room {
            self.waiting_bytes += message.bytes();
            candidates.waiting.push_back(message);
        } else {
            self.pass(message, None);
        }
    }

    fn release_candidates(&mut self, first: &str, untagged_as: Option<&str>) {
        if let Some(candidates) = self.candidates.remove(first) {
            self.release(candidates.waiting, untagged_as);
        }
    }

    fn has_room_for(&self, message: &SeriesMessage) -> bool {
        self.waiting_bytes + message.bytes() <= WAITING_BYTES_MAX
    }

    /// Passes on messages that have waited.
    fn release(&mut self, messages: impl IntoIterator<Item = SeriesMessage>, untagged_as: Option<&str>) {
        for message in messages {
            self.waiting_bytes -= message.bytes();
            self.pass(message, untagged_as);
        }
    }

    fn pass(&mut self, message: SeriesMessage, untagged_as: Option<&str>) {
        self.ready.push_back(SeriesMessage { untagged_as: untagged_as.map(str::to_owned), ..message });
    }
}
