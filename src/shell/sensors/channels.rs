//! The channels of a source whose devices choose their own names: which sensor has each, and which are no longer good.
//!
//! They are kept in the data folder, so that a device that is called offline after a restart is still known.
//!
//! Invariant: two sensors never get the same channel, unless the user has named it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tracing::warn;

use crate::formats::Readings;
use crate::formats::names::{beside, digest, sensor_id};
use crate::formats::payload::{Decoded, Measured};
use crate::sensors::feed::{Feed, bad};
use crate::sensors::file::positions::Positions;
use sensorctl_core::id::Channel;
use sensorctl_core::reading::Reading;
use sensorctl_core::time::Wall;
use sensorctl_runtime::{file, task};

/// Channels that one source feeds at most: a broker may carry everything that there is.
pub const CHANNELS_MAX: usize = 1000;
/// A channel that has been silent for so long gives its place to a new one, if there is no other.
const SILENCE_MS: i64 = 3_600_000;
/// How far readings that arrive together may be moved ahead before the source waits.
const AHEAD_MAX_MS: i64 = 20;

/// A file in which a source keeps something across restarts. Without a data folder there is none.
#[derive(Clone, Default)]
pub struct StateFile(Option<PathBuf>);

impl StateFile {
    pub fn of(positions: &Positions, source: &str, what: &str) -> Self {
        Self(positions.dir().map(|dir| dir.join("sources").join(format!("{}-{what}.json", digest(source)))))
    }

    pub fn read<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_slice(&std::fs::read(self.0.as_ref()?).ok()?).ok()
    }

    /// Says whether the state is on disk.
    pub async fn write(&self, state: &(impl Serialize + Sync)) -> bool {
        let Some(path) = self.0.clone() else { return false };
        let bytes = serde_json::to_vec(state).expect("our own types are JSON");
        let written = task::spawn_blocking(move || {
            let written =
                path.parent().map_or(Ok(()), std::fs::create_dir_all).and_then(|()| file::replace(&path, &bytes));
            written
                .inspect_err(|error| warn!(path = %path.display(), err = %error, "the state of a source is not kept"))
        });
        matches!(written.await, Ok(Ok(())))
    }
}

/// Who has sent a message, beyond what the message says.
#[derive(Clone, Copy, Default)]
pub struct Sender<'a> {
    /// The bridge that speaks for the device.
    pub bridge: Option<&'a str>,
    /// What tells the device from those of the same name that other gateways hear.
    pub client: Option<&'a str>,
    /// Whether the user has named the channels.
    pub is_picked: bool,
}

/// What is known of a channel.
#[derive(Serialize, Deserialize)]
pub struct Known {
    /// The name under which its device is called offline.
    pub device: String,
    pub bridge: Option<String>,
    /// The channel that it would have if no other sensor had that.
    named: Channel,
    sensor: Option<Arc<str>>,
    /// The `device` of its readings.
    vote: Option<Arc<str>>,
    unit: Option<String>,
    is_listed: bool,
    /// When its last reading arrived, or a little later if several came at once.
    #[serde(skip)]
    heard: Wall,
    #[serde(skip)]
    is_bad: bool,
    #[serde(skip)]
    stated: Option<Stated>,
}

/// The last time that a device has stated for a channel.
struct Stated {
    time: Wall,
    /// When it came first.
    since: Wall,
    /// The last value that came with it, and the time that this got.
    last: (Option<f64>, Wall),
}

impl Known {
    /// The reading that says that the sensor gives no value, unless that has been said.
    fn fail(&mut self, why: &str, now: Wall) -> Option<Reading> {
        if std::mem::replace(&mut self.is_bad, true) {
            return None;
        }
        Some(Reading { unit: self.unit.clone(), device: self.vote.clone(), ..bad(why, self.next_time(now)) })
    }

    /// The time for a reading that states one. The same time with the same value is a repetition. With another value it is a
    /// clock that counts whole seconds, or, if that goes on, no time of measurement at all.
    fn stated_time(&mut self, reading: &Reading, now: Wall) -> Wall {
        self.heard = self.heard.max(now);
        let Some(stated) = self.stated.as_mut().filter(|stated| stated.time == reading.time) else {
            self.stated = Some(Stated { time: reading.time, since: now, last: (reading.value, reading.time) });
            return reading.time;
        };
        let (value, time) = stated.last;
        if value != reading.value {
            let next = time + Duration::from_millis(1);
            stated.last = (reading.value, if now.millis_after(stated.since) < 2000 { next } else { now.max(next) });
        }
        stated.last.1
    }

    /// A time of its own for a reading that arrives `now`: the history keeps one for each millisecond.
    fn next_time(&mut self, now: Wall) -> Wall {
        let is_taken = (0..=2 * AHEAD_MAX_MS).contains(&self.heard.millis_after(now));
        self.heard = if is_taken { self.heard + Duration::from_millis(1) } else { now };
        self.heard
    }
}

/// The channels of one source.
#[derive(Default)]
pub struct Channels {
    known: BTreeMap<Channel, Known>,
    file: StateFile,
    /// Whether channels have come or gone since the file was written.
    is_changed: bool,
}

impl Channels {
    pub fn open(file: StateFile, now: Wall) -> Self {
        let mut known: BTreeMap<Channel, Known> = file.read().unwrap_or_default();
        known.values_mut().for_each(|known| known.heard = Wall::from_millis(now.as_millis().saturating_sub(1)));
        Self { known, file, is_changed: false }
    }

    /// Sends what a message holds, and takes note of what it does not. `now` is when it has arrived.
    pub async fn send(&mut self, mut decoded: Decoded, sender: Sender<'_>, now: Wall, feed: &Feed) {
        decoded.skipped.iter().for_each(|(what, why)| feed.skip(what, why));
        let has_list = decoded.values.iter().any(|value| value.is_listed);
        let (mut readings, mut is_full) = (Readings::new(), false);
        for value in std::mem::take(&mut decoded.values) {
            match self.admit(value, &decoded, sender, now, feed) {
                Some(reading) => readings.push(reading),
                None => is_full = true,
            }
        }
        if is_full {
            let why = format!("feeds {CHANNELS_MAX} channels, and has no room for those of {}", decoded.device);
            decoded.refused.push(format!("{why}; name less, or use several sources"));
        }
        if has_list || !decoded.empty.is_empty() {
            let given: BTreeSet<Channel> = readings.iter().map(|(channel, _)| channel.clone()).collect();
            let own = self
                .known
                .iter_mut()
                .filter(|(channel, known)| known.device == decoded.device && !given.contains(*channel));
            for (channel, known) in own {
                let why = match decoded.empty.iter().any(|empty| is_within(known.named.as_str(), empty.as_str())) {
                    true => "the device sends no number for it",
                    false if has_list && known.is_listed => "the device no longer lists it",
                    false => continue,
                };
                readings.extend(known.fail(why, now).map(|reading| (channel.clone(), reading)));
            }
        }
        if std::mem::take(&mut self.is_changed) {
            self.file.write(&self.known).await;
        }
        let ahead = readings.iter().map(|(_, reading)| reading.time.millis_after(now)).max().unwrap_or(0);
        if ahead >= AHEAD_MAX_MS {
            tokio::time::sleep(Duration::from_millis(ahead.unsigned_abs())).await;
        }
        feed.send_beside(readings, decoded.refused).await;
    }

    /// The readings that mark some channels as bad.
    pub fn fail(&mut self, is_meant: impl Fn(&Known) -> bool, why: &str, now: Wall) -> Readings {
        let meant = self.known.iter_mut().filter(|(_, known)| is_meant(known));
        meant.filter_map(|(channel, known)| Some((channel.clone(), known.fail(why, now)?))).collect()
    }

    /// Finds the channel of a value. `None` if there is no room for another.
    fn admit(
        &mut self,
        value: Measured,
        of: &Decoded,
        sender: Sender<'_>,
        now: Wall,
        feed: &Feed,
    ) -> Option<(Channel, Reading)> {
        let Measured { channel: named, mut reading, is_listed } = value;
        let sensor = reading.device.clone();
        let is_of_other = !sender.is_picked && self.known.get(&named).is_some_and(|known| known.sensor != sensor);
        let channel = if is_of_other { beside(&named, sensor.as_deref().unwrap_or_default()) } else { named.clone() };
        if let Some(client) = sender.client {
            reading.device = Some(sensor_id(&format!("{client}:{}", sensor.as_deref()?)));
        }
        if !self.known.contains_key(&channel) {
            self.make_room(now, feed)?;
            let (device, bridge) = (of.device.clone(), sender.bridge.map(str::to_owned));
            let (vote, unit, heard, is_bad, stated) = Default::default();
            let known = Known { device, bridge, named, sensor, vote, unit, is_listed, heard, is_bad, stated };
            self.known.insert(channel.clone(), known);
            self.is_changed = true;
        }
        let known = self.known.get_mut(&channel)?;
        if reading.value.is_none() && reading.unit.is_none() {
            reading.unit.clone_from(&known.unit);
        }
        known.device.clone_from(&of.device);
        known.unit.clone_from(&reading.unit);
        known.vote.clone_from(&reading.device);
        known.is_bad = reading.value.is_none();
        reading.time = if of.has_time { known.stated_time(&reading, now) } else { known.next_time(now) };
        Some((channel, reading))
    }

    /// Makes room for one more channel. Passing cars, whose tyres a radio receiver hears once, would take all.
    fn make_room(&mut self, now: Wall, feed: &Feed) -> Option<()> {
        if self.known.len() >= CHANNELS_MAX {
            let (oldest, known) = self.known.iter().min_by_key(|(_, known)| known.heard)?;
            let oldest = (now.millis_after(known.heard) >= SILENCE_MS).then(|| oldest.clone())?;
            self.known.remove(&oldest);
            feed.forget(&oldest);
        }
        Some(())
    }
}

/// Whether a name is `above`, or lies below it.
pub fn is_within(name: &str, above: &str) -> bool {
    name.strip_prefix(above).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
