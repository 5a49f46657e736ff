//! Settings of local sensors: one `[[sources]]` table per source.

pub mod modbus;
pub(crate) mod opcua;
pub mod scrape;

mod http;
mod lines;
mod machine;
mod mqtt;
mod profiles;
mod shared;
mod source;
mod sysfs;
mod weather;

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::mqtt::Broker;
use crate::path_settings::PathSetting;
use modbus::ModbusSource;
use opcua::OpcuaSource;
use scrape::ScrapeSource;
use sensorctl_formats::text::Encoding;

pub use http::HttpSource;
pub use http::WebSettings;
pub use lines::{ExecSource, FileSource, ReplaySource, StdinSource};
pub use machine::{HwmonSource, SimulatedSource, SystemSource};
pub use mqtt::without_share;
pub use mqtt::{MqttListenerSource, MqttSource};
pub use profiles::ProfileFiles;
pub use source::{Finding, ReadingDefaults, Setting, Source, TimeSource, channel, interval, path};
pub use sysfs::{IioSource, W1Source};
pub use weather::WeatherSource;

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
    pub(crate) fn findings(&self) -> Vec<Setting> {
        self.source().findings().into_iter().chain(self.defaults().findings()).flatten().collect()
    }

    /// See [`Source::defaults`].
    pub fn defaults(&self) -> ReadingDefaults {
        self.source().defaults()
    }

    /// All its settings that name a file or a program.
    pub(crate) fn paths(&mut self) -> Vec<PathSetting<'_>> {
        self.source_mut().paths()
    }

    /// Finds its broker and reads its profiles, once its paths are resolved. Errors go to the callback.
    pub(crate) fn prepare(&mut self, default_broker: Option<&Broker>, add: &mut dyn FnMut(&'static str, String)) {
        self.source_mut().choose_broker(default_broker, add);
        if let Err(why) = self.load_profiles() {
            add("profiles", why.to_string());
        }
    }

    fn load_profiles(&mut self) -> Result<(), profiles::LoadError> {
        match self {
            Self::Mqtt(MqttSource { profiles, .. })
            | Self::MqttListener(MqttListenerSource { profiles, .. })
            | Self::Weather(WeatherSource { profiles, .. })
            | Self::Http(HttpSource { profiles, .. })
            | Self::Modbus(ModbusSource { profiles, .. })
            | Self::Iio(IioSource { profiles, .. })
            | Self::W1(W1Source { profiles, .. }) => profiles.load(),
            _ => Ok(()),
        }
    }

    /// The time between two readings, if it is configured.
    pub fn interval(&self) -> Option<Duration> {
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

    /// Whose clock dates its readings, if its kind has that setting.
    pub fn timestamps(&self) -> Option<TimeSource> {
        match self {
            Self::Mqtt(MqttSource { timestamps, .. })
            | Self::MqttListener(MqttListenerSource { timestamps, .. })
            | Self::Weather(WeatherSource { timestamps, .. })
            | Self::Http(HttpSource { timestamps, .. })
            | Self::Scrape(ScrapeSource { timestamps, .. })
            | Self::Exec(ExecSource { timestamps, .. }) => Some(*timestamps),
            _ => None,
        }
    }

    /// The encoding of its input. A kind without that setting reads UTF-8.
    pub fn encoding(&self) -> Encoding {
        match self {
            Self::Mqtt(MqttSource { encoding, .. })
            | Self::MqttListener(MqttListenerSource { encoding, .. })
            | Self::Weather(WeatherSource { encoding, .. })
            | Self::Http(HttpSource { encoding, .. })
            | Self::Scrape(ScrapeSource { encoding, .. })
            | Self::Replay(ReplaySource { encoding, .. }) => *encoding,
            _ => Encoding::default(),
        }
    }

    /// Missing or unusable files and programs, each with its setting. They may appear later.
    pub(crate) fn warnings(&self, folder: &Path) -> Vec<Setting> {
        self.source().doubts(folder)
    }

    /// A copy with its files expanded to full paths, if they are in `folder` and not in the working directory.
    pub fn settled(&self, folder: &Path) -> Self {
        let mut settled = self.clone();
        for mut setting in settled.paths() {
            setting.resolve(folder);
        }
        // Errors are reported when the node's file is validated.
        let _ = settled.load_profiles();
        settled
    }
}
