//! What every kind of source provides, and the checks of settings that several kinds have.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::duration::Span;
use crate::mqtt::Broker;
use crate::path_settings::{PathKind, PathSetting};
use sensorctl_formats::topics::Pick;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::{Reading, UNIT_BYTES_MAX};
use sensorctl_values::time::Wall;

/// The settings of one kind of source, and what can be derived from them before it starts.
pub trait Source {
    /// Its name, shown in status.
    fn name(&self) -> &str;

    /// The mistakes in the settings.
    fn findings(&self) -> Vec<Finding>;

    /// Defaults for readings without a unit or sigma.
    fn defaults(&self) -> ReadingDefaults {
        ReadingDefaults::default()
    }

    /// The setting that names a file, a folder or a program, if it has one.
    fn place(&mut self) -> Option<(&'static str, &mut String)> {
        None
    }

    /// All its settings that name a file or a program.
    fn paths(&mut self) -> Vec<PathSetting<'_>> {
        self.place().map(|(key, text)| PathSetting::new(key, PathKind::Input, text)).into_iter().collect()
    }

    /// Files and programs of the source that are missing or unusable. They may appear later.
    fn doubts(&self, _folder: &Path) -> Vec<Setting> {
        Vec::new()
    }

    /// Resolves its dependencies: the default broker, and files in `folder`. Errors go to the callback.
    fn meet(&mut self, default_broker: Option<&Broker>, folder: &Path, add: &mut dyn FnMut(&'static str, String)) {
        for mut setting in self.paths() {
            setting.resolve(folder);
            if let Err(why) = setting.check(true) {
                add(setting.key, why.to_string());
            }
        }
        self.choose_broker(default_broker, add);
    }

    /// Takes its own broker, or else the default one. Errors go to the callback.
    fn choose_broker(&mut self, _default_broker: Option<&Broker>, _add: &mut dyn FnMut(&'static str, String)) {}

    /// Whether its sensors push at their own pace, so that it is unknown whether all have reported.
    fn listens(&self) -> bool {
        false
    }

    /// The channels that it is known to feed before it starts, with their units.
    fn channels(&self) -> Vec<(String, String)> {
        Vec::new()
    }
}

/// The settings `unit` and `sigma` of a source.
#[derive(Clone, Debug, Default)]
pub struct ReadingDefaults {
    pub(super) unit: Option<String>,
    pub(super) sigma: Option<f64>,
}

impl ReadingDefaults {
    /// Fills in a reading's missing unit and sigma.
    pub fn apply(&self, reading: &mut Reading) {
        if reading.unit.is_none() {
            reading.unit.clone_from(&self.unit);
        }
        if reading.value.is_some() {
            reading.sigma = reading.sigma.or(self.sigma);
        }
    }

    pub(super) fn findings(&self) -> [Finding; 2] {
        let with_unit = Reading { unit: self.unit.clone(), ..Reading::new(0.0, Wall::from_millis(0)) };
        let unit = with_unit.check().err().map(|error| ("unit", format!("is refused: {error}")));
        [unit, self.sigma.and_then(|sigma| not_negative("sigma", sigma))]
    }
}

/// The setting `timestamps` of a source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum TimeSource {
    /// A reading has the time that its device states, if it states one.
    Device,
    /// Every reading has the time of its arrival.
    Arrival,
}

impl TimeSource {
    pub(super) fn is_default(&self) -> bool {
        *self == Self::Device
    }
}

/// A setting's name and a message about it.
pub type Setting = (&'static str, String);

/// A setting and what is wrong with it.
pub type Finding = Option<Setting>;

pub fn interval(interval: Span) -> Finding {
    let is_good = (Duration::from_millis(1)..=Duration::from_secs(24 * 3600)).contains(&interval.0);
    (!is_good).then(|| ("interval", format!("is {interval}; it must be between 1ms and 24h")))
}

pub fn channel(name: &str) -> Finding {
    let why = match Channel::new(name) {
        Ok(channel) if !channel.is_system() => return None,
        Ok(_) => format!("is {name}; names that begin with @ are reserved"),
        Err(error) => format!("is refused: {error}"),
    };
    Some(("channel", why))
}

pub fn path(path: &str) -> Finding {
    path.is_empty().then(|| ("path", "is missing".to_owned()))
}

/// Validates a source's channel prefix, which may be empty.
pub(super) fn prefix(text: &str) -> Finding {
    if text.is_empty() { None } else { channel(text).map(|(_, why)| ("prefix", why)) }
}

/// The address on which a source takes connections.
pub(super) fn listen(text: &str) -> Finding {
    let is_invalid = text.parse::<std::net::SocketAddr>().is_err();
    is_invalid.then(|| {
        ("listen", format!("is {text:?}; write ADDRESS:PORT, with the address 0.0.0.0 for devices on the network"))
    })
}

/// How long a device may take to answer.
pub(super) fn timeout(timeout: Span) -> Finding {
    let is_good = (Duration::from_millis(10)..=Duration::from_secs(300)).contains(&timeout.0);
    (!is_good).then(|| ("timeout", format!("is {timeout}; it must be between 10ms and 5m")))
}

/// What is wrong with the entries of `pick`.
pub(super) fn picks(picks: &[Pick]) -> Finding {
    let why = picks.iter().find_map(|pick| match pick.channel.as_str() {
        "" => Some("has an entry without a channel; name the channel for this value".to_owned()),
        _ if pick.unit.len() > UNIT_BYTES_MAX => Some(format!("has a unit of more than {UNIT_BYTES_MAX} bytes")),
        name => channel(&name.replace(['{', '}'], "")).map(|(_, why)| format!("has a channel that {why}")),
    })?;
    Some(("pick", why))
}

/// The first channel that the list `key` names a second time.
pub(super) fn channel_twice<'a>(key: &'static str, mut channels: impl Iterator<Item = &'a String>) -> Finding {
    let mut seen = std::collections::BTreeSet::new();
    let channel = channels.find(|channel| !seen.insert(*channel))?;
    Some((key, format!("has {channel} twice; each needs a channel of its own")))
}

/// A warning if `root` is not a folder.
pub(super) fn missing_root(root: &str) -> Vec<Setting> {
    if Path::new(root).is_dir() {
        return Vec::new();
    }
    vec![("root", format!("names {root:?}, and there is no such folder"))]
}

/// The channels and units of the picks that have a unit and whose channel does not depend on the topic.
pub(super) fn picked_channels(picks: &[Pick]) -> Vec<(String, String)> {
    let picked = picks.iter().filter(|pick| !pick.unit.is_empty() && !pick.channel.contains('{'));
    picked.map(|pick| (pick.channel.clone(), pick.unit.clone())).collect()
}

pub(crate) fn not_negative(key: &'static str, value: f64) -> Finding {
    (!(value >= 0.0 && value.is_finite())).then(|| (key, format!("is {value}; it must not be negative")))
}
