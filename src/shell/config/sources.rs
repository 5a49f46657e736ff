//! Settings of local sensors: one `[[sources]]` table per source.

pub mod modbus;
pub mod opcua;
pub mod scrape;

mod http;
mod lines;
mod machine;
mod mqtt;
mod profiles;
mod shared;
mod sysfs;
mod weather;

use std::path::Path as FsPath;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::config::duration::Span;
use crate::config::error::ConfigError;
use crate::config::locator::{Locator, Path};
use crate::config::mqtt::Broker;
use crate::config::raw::RawNode;
use crate::config::sources::modbus::ModbusSource;
use crate::config::sources::opcua::OpcuaSource;
use crate::config::sources::scrape::ScrapeSource;
use crate::config::{check, error, paths, text};
use crate::formats::topics::Pick;
use sensorctl_core::id::Channel;
use sensorctl_core::reading::{Reading, UNIT_BYTES_MAX};
use sensorctl_core::time::Wall;

pub use http::HttpSource;
pub(crate) use http::WebSettings;
pub use lines::{ExecSource, FileSource, ReplaySource, StdinSource};
pub use machine::{HwmonSource, SimulatedSource, SystemSource};
pub(crate) use mqtt::without_share;
pub use mqtt::{MqttListenerSource, MqttSource};
#[doc(hidden)]
pub use profiles::ProfileFiles;
pub use sysfs::{IioSource, W1Source};
pub use weather::WeatherSource;

/// The settings of one kind of source, and what can be derived from them before it starts.
pub trait Source {
    /// Its name, shown in status.
    fn name(&self) -> &str;

    /// The mistakes in the settings.
    fn findings(&self) -> Vec<Finding>;

    /// Defaults for readings without a unit or sigma.
    #[doc(hidden)]
    fn defaults(&self) -> ReadingDefaults {
        ReadingDefaults::default()
    }

    /// The setting that names a file, a folder or a program, if it has one.
    fn place(&mut self) -> Option<(&'static str, &mut String)> {
        None
    }

    /// Files and programs of the source that are missing or unusable. They may appear later.
    fn doubts(&self, _folder: &FsPath) -> Vec<Setting> {
        Vec::new()
    }

    /// Resolves its dependencies: the default broker, and files in `folder`. Errors go to the callback.
    fn meet(&mut self, _default_broker: Option<&Broker>, _folder: &FsPath, _add: &mut dyn FnMut(&'static str, String)) {
    }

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
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct ReadingDefaults {
    unit: Option<String>,
    sigma: Option<f64>,
}

impl ReadingDefaults {
    /// Fills in a reading's missing unit and sigma.
    pub(crate) fn apply(&self, reading: &mut Reading) {
        if reading.unit.is_none() {
            reading.unit.clone_from(&self.unit);
        }
        if reading.value.is_some() {
            reading.sigma = reading.sigma.or(self.sigma);
        }
    }

    fn findings(&self) -> [Finding; 2] {
        let with_unit = Reading { unit: self.unit.clone(), ..Reading::new(0.0, Wall::from_millis(0)) };
        let unit = with_unit.check().err().map(|error| ("unit", format!("is refused: {error}")));
        [unit, self.sigma.and_then(|sigma| not_negative("sigma", sigma))]
    }
}

/// Defines one enum of all source kinds.
macro_rules! kinds {
    ($($(#[$about:meta])* $kind:ident($settings:ty) = $name:literal,)*) => {
        /// One local source.
        #[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
        #[serde(tag = "kind")]
        pub enum SourceConfig {
            $($(#[$about])* #[serde(rename = $name)] $kind($settings),)*
        }

        impl SourceConfig {
            /// All kinds, as in the file.
            pub const KINDS: &[&str] = &[$($name),*];

            /// Its kind, as in the file.
            pub const fn kind(&self) -> &'static str {
                match self { $(Self::$kind(_) => $name,)* }
            }

            fn source(&self) -> &dyn Source {
                match self { $(Self::$kind(source) => source,)* }
            }

            fn source_mut(&mut self) -> &mut dyn Source {
                match self { $(Self::$kind(source) => source,)* }
            }
        }
    };
}

kinds! {
    /// This machine: CPU load, memory, component temperatures.
    System(SystemSource) = "system",
    /// A made-up sensor with made-up faults.
    Simulated(SimulatedSource) = "simulated",
    /// Linux sysfs: thermal zones and hwmon.
    Hwmon(HwmonSource) = "hwmon",
    /// A command's output.
    Exec(ExecSource) = "exec",
    /// JSON lines on standard input.
    Stdin(StdinSource) = "stdin",
    /// JSON lines in a file that grows.
    File(FileSource) = "file",
    /// A recording, at its own pace or faster.
    Replay(ReplaySource) = "replay",
    /// Devices that publish to an MQTT broker.
    Mqtt(MqttSource) = "mqtt",
    /// Devices that speak Modbus.
    Modbus(ModbusSource) = "modbus",
    /// Exporters that are made for Prometheus.
    Scrape(ScrapeSource) = "scrape",
    /// OPC UA servers.
    Opcua(OpcuaSource) = "opcua",
    /// Devices that answer with JSON over HTTP.
    Http(HttpSource) = "http",
    /// 1-Wire thermometers.
    W1(W1Source) = "w1",
    /// Sensors of Linux's industrial I/O subsystem.
    Iio(IioSource) = "iio",
    /// Weather stations that upload to this gateway.
    Weather(WeatherSource) = "weather",
    /// Devices that publish by MQTT to this gateway itself.
    MqttListener(MqttListenerSource) = "mqtt-listener",
}

impl SourceConfig {
    /// Its name, shown in status.
    pub fn name(&self) -> &str {
        self.source().name()
    }

    /// Whether its sensors push at their own pace, so that it is unknown whether all have reported.
    pub fn listens(&self) -> bool {
        self.source().listens()
    }

    /// The channels that it is known to feed before it starts, with their units.
    pub fn channels(&self) -> Vec<(String, String)> {
        self.source().channels()
    }

    /// What is wrong with it, each with the setting.
    pub(super) fn findings(&self) -> Vec<Setting> {
        self.source().findings().into_iter().chain(self.defaults().findings()).flatten().collect()
    }

    /// See [`Source::defaults`].
    pub(crate) fn defaults(&self) -> ReadingDefaults {
        self.source().defaults()
    }

    /// See [`Source::meet`].
    pub(super) fn meet(
        &mut self,
        default_broker: Option<&Broker>,
        folder: &FsPath,
        add: &mut dyn FnMut(&'static str, String),
    ) {
        self.source_mut().meet(default_broker, folder, add);
        if let Err(why) = self.load_profiles(folder) {
            add("profiles", why.to_string());
        }
    }

    fn load_profiles(&mut self, folder: &FsPath) -> Result<(), profiles::LoadError> {
        match self {
            Self::Mqtt(MqttSource { profiles, .. })
            | Self::MqttListener(MqttListenerSource { profiles, .. })
            | Self::Weather(WeatherSource { profiles, .. })
            | Self::Http(HttpSource { profiles, .. })
            | Self::Modbus(ModbusSource { profiles, .. })
            | Self::Iio(IioSource { profiles, .. })
            | Self::W1(W1Source { profiles, .. }) => profiles.load(folder),
            _ => Ok(()),
        }
    }

    /// The time between two readings, if it is configured.
    pub(crate) fn interval(&self) -> Option<Duration> {
        match self {
            Self::System(SystemSource { interval, .. })
            | Self::Simulated(SimulatedSource { interval, .. })
            | Self::Hwmon(HwmonSource { interval, .. })
            | Self::Exec(ExecSource { interval, .. })
            | Self::Http(HttpSource { interval, .. })
            | Self::Modbus(ModbusSource { interval, .. })
            | Self::Scrape(ScrapeSource { interval, .. })
            | Self::Opcua(OpcuaSource { interval, .. })
            | Self::Iio(IioSource { interval, .. })
            | Self::W1(W1Source { interval, .. }) => Some(interval.0),
            Self::Mqtt(MqttSource { interval, .. }) | Self::MqttListener(MqttListenerSource { interval, .. }) => {
                interval.map(|interval| interval.0)
            }
            Self::Stdin(_) | Self::File(_) | Self::Replay(_) | Self::Weather(_) => None,
        }
    }

    /// Missing or unusable files and programs, each with its setting. They may appear later.
    pub(super) fn warnings(&self, folder: &FsPath) -> Vec<Setting> {
        self.source().doubts(folder)
    }

    /// Expands its file to the full path, if the file is in `folder` and not in the working directory.
    ///
    /// # Errors
    /// The setting and what is wrong with it.
    pub(super) fn settle(&mut self, folder: &FsPath) -> Result<(), (&'static str, String)> {
        let is_command = matches!(self, Self::Exec(_));
        let Some((key, text)) = self.source_mut().place().filter(|(_, text)| !text.is_empty()) else {
            return Ok(());
        };
        let path = if is_command && !text.contains('/') {
            // A program without a slash is looked up in `PATH` first, and then beside the configuration file.
            match FsPath::new(".").join(folder).join(&text) {
                beside if lines::program(text).is_none() && beside.is_file() => beside,
                _ => return Ok(()),
            }
        } else {
            paths::of_source(text, folder).map_err(|why| (key, why))?
        };
        if let Some(path) = path.to_str() {
            path.clone_into(text);
        }
        Ok(())
    }

    /// A copy with its file expanded to the full path, if the file is in `folder` and not in the working directory.
    pub fn settled(&self, folder: &FsPath) -> Self {
        let mut settled = self.clone();
        // Errors are reported when the node's file is validated.
        let _ = settled.settle(folder);
        let _ = settled.load_profiles(folder);
        settled
    }
}

/// Reads a file's sources and their warnings. No other settings are required.
///
/// # Errors
/// [`ConfigError`] names file, line and what is wrong.
pub fn load(path: &FsPath) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    parse(&text::read(path)?, path)
}

/// Like `load`, with `toml` as the future content of the file at `path`.
///
/// # Errors
/// See [`load`].
#[doc(hidden)]
pub fn parse(toml: &str, path: &FsPath) -> Result<(Vec<SourceConfig>, Vec<String>), ConfigError> {
    let file = path.display().to_string();
    if toml.parse::<Table>().is_ok_and(|table| table.contains_key("nodes")) {
        return Err(ConfigError::new(format!("{file} is the file of a cluster; name the file of one gateway")));
    }
    let at = Locator::new(toml, &file);
    let raw: RawNode = error::parse(toml, &at)?;
    if raw.sources.is_empty() {
        return Err(ConfigError::new(format!("{file}: there are no [[sources]] in it")));
    }
    check::sources_alone(&raw, &at, path.parent().unwrap_or(FsPath::new("")))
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
fn prefix(text: &str) -> Finding {
    if text.is_empty() { None } else { channel(text).map(|(_, why)| ("prefix", why)) }
}

/// The address on which a source takes connections.
fn listen(text: &str) -> Finding {
    let why = || format!("is {text:?}; write ADDRESS:PORT, with the address 0.0.0.0 for devices on the network");
    text.parse::<std::net::SocketAddr>().is_err().then(|| ("listen", why()))
}

/// How long a device may take to answer.
fn timeout(timeout: Span) -> Finding {
    let is_good = (Duration::from_millis(10)..=Duration::from_secs(300)).contains(&timeout.0);
    (!is_good).then(|| ("timeout", format!("is {timeout}; it must be between 10ms and 5m")))
}

/// What is wrong with the entries of `pick`.
fn picks(picks: &[Pick]) -> Finding {
    let wrong = |pick: &Pick| match pick.channel.as_str() {
        "" => Some("has an entry without a channel; name the channel for this value".to_owned()),
        _ if pick.unit.len() > UNIT_BYTES_MAX => Some(format!("has a unit of more than {UNIT_BYTES_MAX} bytes")),
        name => channel(&name.replace(['{', '}'], "")).map(|(_, why)| format!("has a channel that {why}")),
    };
    picks.iter().find_map(wrong).map(|why| ("pick", why))
}

/// The channels and units of the picks that have a unit and whose channel does not depend on the topic.
fn picked_channels(picks: &[Pick]) -> Vec<(String, String)> {
    let picked = picks.iter().filter(|pick| !pick.unit.is_empty() && !pick.channel.contains('{'));
    picked.map(|pick| (pick.channel.clone(), pick.unit.clone())).collect()
}

pub fn not_negative(key: &'static str, value: f64) -> Finding {
    (!(value >= 0.0 && value.is_finite())).then(|| (key, format!("is {value}; it must not be negative")))
}

/// The setting path and error of each source that fails to deserialize.
///
/// `serde` buffers a source before its kind is known, and so loses the position of a mistake in it.
pub(super) fn mistakes(file: &Table) -> Vec<(Path, String)> {
    let at = |steps: &[&str]| steps.iter().map(|step| (*step).to_owned()).collect::<Path>();
    let of_nodes = file.get("nodes").and_then(Value::as_array).into_iter().flatten().enumerate();
    let of_nodes =
        of_nodes.filter_map(|(i, node)| Some((at(&["nodes", &i.to_string(), "sources"]), node.get("sources")?)));
    let lists = file.get("sources").map(|own| (at(&["sources"]), own)).into_iter().chain(of_nodes);
    let sources = lists.flat_map(|(path, list)| {
        let sources = list.as_array().into_iter().flatten().enumerate();
        sources.map(move |(i, source)| ([path.clone(), vec![i.to_string()]].concat(), source))
    });
    sources.flat_map(|(path, source)| errors_of(path, source)).collect()
}

fn errors_of(path: Path, source: &Value) -> Vec<(Path, String)> {
    let read = |source: Value| source.try_into::<SourceConfig>().err().map(|error| error.message().to_owned());
    let Some(error_text) = read(source.clone()) else { return Vec::new() };
    // All settings except `kind` are optional, so each can be deserialized alone to find the invalid one.
    let kind = source.get("kind").cloned();
    if let Some(why) = kind.clone().and_then(|kind| read(Table::from_iter([("kind".to_owned(), kind)]).into())) {
        return vec![([path, vec!["kind".to_owned()]].concat(), why)];
    }
    let alone = |key: &String, value: &Value| {
        let both = [("kind".to_owned(), kind.clone()?), (key.clone(), value.clone())];
        read(Table::from_iter(both).into())
    };
    let settings = source.as_table().into_iter().flatten();
    let found: Vec<(Path, String)> = settings
        .filter_map(|(key, value)| Some(([&path[..], std::slice::from_ref(key)].concat(), alone(key, value)?)))
        .collect();
    if found.is_empty() { vec![(path, error_text)] } else { found }
}
