//! Whether the MQTT devices of a source are online, and what that means for their last readings.
//!
//! | state | a sensor's last reading |
//! |---|---|
//! | its device is offline for [`DEVICE_GRACE`], its bridge for [`BRIDGE_GRACE`], or its broker for [`BROKER_GRACE`] | is suspended: a bad one takes its place |
//! | it was queued, and its device or bridge is offline | is suspended at once |
//! | the broker has retained another state, which does not count | is suspended |
//! | online again | is resumed with its old time, and so expires when it would have |
//! | online, and it reports only changes | is repeated with a new time before it expires |
//!
//! A gateway takes no reading that is older than the channel's newest. So the bad reading and the resumed one each
//! follow their predecessor by a millisecond.
//!
//! Invariant: a value gets a new time only while it is still valid, its device is known to be connected, and no change
//! can have been missed.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::sensors::held::Held;
use crate::sensors::tracker::{Health, TrackedSensor, Tracker, is_within};
use sensorctl_formats::Readings;
use sensorctl_formats::announced::{Announced, Offline};
use sensorctl_formats::description::bad;
use sensorctl_formats::payload::Decoded;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::{Quality, Reading};
use sensorctl_values::time::{Mono, Now, Wall};

/// Time between two calls of [`Presence::review`].
pub(super) const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// A broker that stops sends the wills of all devices. The connection ends within this time, which shows the cause.
const DEVICE_GRACE: Duration = Duration::from_millis(900);
/// How long a bridge may take to restart, and devices to reconnect after their broker has restarted.
const BRIDGE_GRACE: Duration = Duration::from_secs(30);
/// After a longer time without a broker, the last values of rare reporters can no longer be relied on.
const BROKER_GRACE: Duration = Duration::from_secs(300);
/// After a start, suspended values wait this long for the retained states of their devices.
const STARTUP_DELAY: Duration = Duration::from_secs(3);
/// The age at which an unchanged value is repeated, and the least age at which it expires.
const REPEAT_AFTER_MS: i64 = 90_000;
const VALID_MIN_MS: i64 = 300_000;
/// Devices, bridges and clients whose state is remembered.
const STATES_MAX: usize = 10_000;

/// What can be online.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// A device, with everything below its name.
    Device(String),
    Bridge(String),
    /// A client of the listener.
    Client(String),
}

/// What was last said about a subject.
pub(super) enum State {
    Online,
    /// `except` is a topic whose own reading says that the device is offline, and so stays good.
    Offline {
        except: Option<String>,
    },
}

/// The states of one source's devices.
#[derive(Default)]
pub(super) struct Presence {
    states: BTreeMap<Subject, State>,
    /// Since when each sensor has been found offline.
    offline_since: BTreeMap<Channel, Mono>,
    broker_lost: Option<Mono>,
    broker_back: Option<Mono>,
    /// The first review with a broker.
    started: Option<Mono>,
    /// The number of suspended values at the last review.
    suspended: Option<usize>,
    /// By topic: the retained states that wait until their devices are known to be online.
    retained: BTreeMap<String, Decoded>,
}

impl Presence {
    pub(super) fn set(&mut self, subject: Subject, state: State) {
        if self.states.len() >= STATES_MAX {
            self.states.retain(|_, state| matches!(state, State::Offline { .. }));
        }
        if self.states.len() >= STATES_MAX {
            self.states.pop_first();
        }
        self.states.insert(subject, state);
    }

    pub(super) fn is_offline(&self, device: &str) -> bool {
        matches!(self.states.get(&Subject::Device(device.to_owned())), Some(State::Offline { .. }))
    }

    pub(super) fn is_bridge_offline(&self, bridge: &str) -> bool {
        matches!(self.states.get(&Subject::Bridge(bridge.to_owned())), Some(State::Offline { .. }))
    }

    /// Nothing is known of a subject any more.
    pub(super) fn forget(&mut self, subject: &Subject) {
        self.states.remove(subject);
    }

    /// A live message shows that its device is not offline, nor is anything between the device and this gateway.
    pub(super) fn on_message(&mut self, message: &Decoded) {
        self.retained.remove(&message.topic);
        for subject in subjects(&message.device, message.bridge.as_ref(), message.client.as_ref()) {
            if matches!(self.states.get(&subject), Some(State::Offline { .. })) {
                self.states.remove(&subject);
            }
        }
    }

    pub(super) fn on_retained(&mut self, message: Decoded) {
        if !message.values.is_empty() && self.retained.len() < STATES_MAX {
            self.retained.insert(message.topic.clone(), message);
        }
    }

    /// A device connects or disconnects now, so what the broker has retained of it is from an earlier connection.
    pub(super) fn drop_retained(&mut self, device: &str) {
        self.retained.retain(|_, message| !is_within(&message.device, device));
    }

    /// Takes the retained states of the devices that are online. A broker that has restarted may have old ones, so
    /// devices first get the time to reconnect.
    pub(super) fn take_retained(&mut self, now: Mono) -> Vec<Decoded> {
        if self.broker_back.is_some_and(|back| now.since(back) < BRIDGE_GRACE) {
            return Vec::new();
        }

        let online = self.retained.extract_if(.., |_, message| {
            let all = || subjects(&message.device, message.bridge.as_ref(), message.client.as_ref());
            let is_any_offline = all().any(|subject| matches!(self.states.get(&subject), Some(State::Offline { .. })));
            !is_any_offline
                && all().any(|subject| matches!(subject, Subject::Device(_)) && self.states.contains_key(&subject))
        });
        online.map(|(_, message)| message).collect()
    }

    pub(super) fn on_broker_lost(&mut self, now: Mono) {
        self.broker_lost.get_or_insert(now);
        self.retained.clear();
        // A will may be missed from now on.
        self.states.retain(|_, state| matches!(state, State::Offline { .. }));
    }

    pub(super) fn on_broker_connected(&mut self, now: Mono) {
        if self.broker_lost.take().is_some() {
            self.broker_back = Some(now);
        }
    }

    /// The readings that suspend, resume and repeat values, by the table above.
    pub(super) fn review(&mut self, tracker: &mut Tracker, announced: &Announced, now: Now) -> Readings {
        let mut last_heard: BTreeMap<String, Wall> = BTreeMap::new();
        for (_, known) in tracker.fed().filter(|(_, known)| known.changes.on_change) {
            let heard = last_heard.entry(known.device.name.clone()).or_default();
            *heard = known.times.heard.max(*heard);
        }

        let offline_before = std::mem::take(&mut self.offline_since);
        let is_starting =
            self.broker_lost.is_some() || now.mono.since(*self.started.get_or_insert(now.mono)) < STARTUP_DELAY;

        let mut readings = Readings::new();
        for (channel, known) in tracker.sensors_mut() {
            let cause = self.cause(channel, known, announced);
            let since = offline_before.get(channel).copied().unwrap_or(now.mono);
            if cause.is_some() {
                known.connection.is_live = false;
                self.offline_since.insert(channel.clone(), since);
            }

            let reading = match (self.broker_lost, cause) {
                (Some(lost), _) if now.mono.since(lost) < BROKER_GRACE => None,
                (Some(_), _)
                    if known.activity.is_fed || known.held.is_some() || known.metadata.interval_s.is_some() =>
                {
                    suspend(known, "its broker cannot be reached", now.wall)
                }
                (Some(_), _) => None,
                (None, Some(cause)) if self.has_lasted(cause, since, now.mono) => suspend(known, why(cause), now.wall),
                (None, Some(_)) => None,
                (None, None) if known.changes.is_contradicted => suspend(
                    known,
                    "the broker has retained another state, which the device has not confirmed",
                    now.wall,
                ),
                (None, None) if is_starting && !known.activity.is_fed && !Held::is_not_stored(&known.held) => None,
                (None, None) => resume(known).or_else(|| {
                    let heard = last_heard.get(&known.device.name).copied();
                    self.repeat(known, heard, now.wall)
                }),
            };
            readings.extend(reading.map(|reading| (channel.clone(), reading)));
        }

        // A value that stayed in the file after its suspension would be resumed at the next start, however old.
        let suspended = Some(tracker.sensors_mut().filter(|(_, known)| !Held::is_not_stored(&known.held)).count());
        let has_other_count = self.suspended != suspended;
        self.suspended = suspended;
        if has_other_count || readings.iter().any(|(_, reading)| reading.value.is_none()) {
            tracker.mark_changed();
        }
        readings
    }

    /// Suspends the values that have just come from a queue, if their devices are offline. Alarms take such a value as
    /// the present state after a few seconds, so there is no time for a grace.
    pub(super) fn suspend_queued(&self, tracker: &mut Tracker, announced: &Announced, now: Wall) -> Readings {
        let mut readings = Readings::new();
        for (channel, known) in tracker.sensors_mut() {
            let is_just_dequeued =
                known.held.as_ref().is_some_and(|held| held.queued_s.is_some() && now < held.time + BRIDGE_GRACE);
            if is_just_dequeued && let Some(cause) = self.cause(channel, known, announced) {
                readings.extend(suspend(known, why(cause), now).map(|reading| (channel.clone(), reading)));
            }
        }
        readings
    }

    /// Clears the value of a sensor that its announced topics have reported offline, since bridges repeat the last one.
    pub(super) fn fail_if_offline(&self, channel: &Channel, reading: &mut Reading, announced: &Announced, now: Mono) {
        let Some(cause) = announced.offline(channel) else { return };
        if cause == Offline::Device
            || self.offline_since.get(channel).is_some_and(|it| self.has_lasted(cause, *it, now))
        {
            let Reading { value, quality, note, .. } = bad(why(cause), reading.time);
            *reading = Reading { value, quality, note, ..reading.clone() };
        }
    }

    /// What is offline, of all that a sensor depends on. A bridge that stops may call its devices offline too.
    fn cause(&self, channel: &Channel, known: &TrackedSensor, announced: &Announced) -> Option<Offline> {
        let sleeps = known.device.sleeps || announced.sleep_interval(&known.device.name).is_some();

        let subjects = subjects(&known.device.name, known.device.bridge.as_ref(), known.connection.client.as_ref());
        let causes = subjects.filter_map(|subject| {
            let State::Offline { except } = self.states.get(&subject)? else { return None };
            match subject {
                Subject::Bridge(_) => Some(Offline::Bridge),
                _ if sleeps || except.as_ref() == Some(&known.device.name) => None,
                Subject::Device(name) if name == known.device.name => Some(Offline::Device),
                _ if known.connection.is_relayed => Some(Offline::Bridge),
                Subject::Device(_) | Subject::Client(_) => Some(Offline::Device),
            }
        });
        causes.chain(announced.offline(channel)).max()
    }

    fn has_lasted(&self, cause: Offline, since: Mono, now: Mono) -> bool {
        let grace = match cause {
            Offline::Device => DEVICE_GRACE,
            Offline::Bridge => BRIDGE_GRACE,
        };
        now.since(since) >= grace && self.broker_back.is_none_or(|back| now.since(back) >= BRIDGE_GRACE)
    }

    /// The unchanged value of a sensor that reports only changes. `heard` is when its device last sent a measurement.
    fn repeat(&self, known: &mut TrackedSensor, heard: Option<Wall>, now: Wall) -> Option<Reading> {
        let may_have_missed_change = known.changes.may_lose_changes && !known.connection.is_live;
        if !known.changes.on_change || may_have_missed_change {
            return None;
        }

        // A repeat would make a good reading of a value from a bridge's cache.
        let held = known.held.as_mut().filter(|held| !held.reading().may_be_cached())?;
        let age_ms = now.millis_after(held.time);
        let valid_ms = VALID_MIN_MS.max(2000 * i64::from(known.metadata.interval_s.unwrap_or(0)));
        // A change that has waited at the broker is uncertain only in its time.
        let due_ms = if held.quality.is_good() { REPEAT_AFTER_MS } else { 1 };
        let is_due = (due_ms..valid_ms).contains(&age_ms);

        let is_heard = heard.is_some_and(|heard| heard > held.time && now.millis_after(heard) < REPEAT_AFTER_MS);
        let is_reported_online = |subject: Subject| matches!(self.states.get(&subject), Some(State::Online));
        let is_online = subjects(&known.device.name, known.device.bridge.as_ref(), None).any(is_reported_online)
            && known.connection.client.clone().map(Subject::Client).is_none_or(is_reported_online);
        let is_alive = is_online || is_heard;
        if !is_due || !is_alive {
            return None;
        }

        held.time = now;
        held.quality = Quality::Good;
        held.note = None;
        held.queued_s = None;
        let reading = held.reading();
        Some(known.label(reading))
    }
}

/// All that a device depends on. The name of a device behind a bridge may begin with that of another.
fn subjects<'a>(
    device: &'a str,
    bridge: Option<&String>,
    client: Option<&String>,
) -> impl Iterator<Item = Subject> + 'a {
    let above = if bridge.is_some() { "" } else { device };
    let names = above.match_indices('/').map(move |(end, _)| &device[..end]).chain([device]);
    let others = [bridge.cloned().map(Subject::Bridge), client.cloned().map(Subject::Client)];
    names.map(|name| Subject::Device(name.to_owned())).chain(others.into_iter().flatten())
}

fn why(cause: Offline) -> &'static str {
    match cause {
        Offline::Device => "it is offline",
        Offline::Bridge => "its bridge is offline",
    }
}

fn suspend(known: &mut TrackedSensor, why: &str, now: Wall) -> Option<Reading> {
    let Some(held) = &mut known.held else {
        return (known.activity.health != Health::Failed).then(|| known.fail(why, now));
    };
    if held.is_suspended {
        return None;
    }
    held.is_suspended = true;
    held.time = held.time + Duration::from_millis(1);
    let reading = bad(why, held.time);
    Some(known.label(reading))
}

fn resume(known: &mut TrackedSensor) -> Option<Reading> {
    let held = known.held.as_mut().filter(|held| held.is_suspended)?;
    held.is_suspended = false;
    held.time = held.time + Duration::from_millis(1);
    let reading = held.reading();
    Some(known.label(reading))
}
