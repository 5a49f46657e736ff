//! What is known of a sensor, whatever the transport, and how that turns its numbers into readings.

use std::fmt::Display;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use url::Url;

use crate::names::{digest, short};
use sensorctl_values::reading::{DEVICE_BYTES_MAX, Meaning, NOTE_BYTES_MAX, Quality, Reading, SeriesKind};
use sensorctl_values::time::Wall;

/// Readings state their interval only if it is longer than this. For shorter ones, the default `ttl` already tolerates
/// a missed report.
const FREQUENT: Duration = Duration::from_secs(120);

/// Why a device's number is not a measurement.
#[derive(Debug, thiserror::Error)]
enum ValueError {
    #[error("the device says {number}, which stands for a failed measurement")]
    ErrorCode { number: f64 },
    #[error("the device says {value}, and measures from {min} to {max}")]
    OutOfRange { value: f64, min: f64, max: f64 },
}

/// A sensor, as settings, profiles and announcements describe it.
#[derive(Clone, Debug, Default)]
pub struct Description<'a> {
    /// Absent if no other gateway can read the sensor.
    pub identity: Option<Identity>,
    pub quantity: Option<&'a str>,
    pub unit: Option<String>,
    /// Factor from the device's number to `unit`.
    pub scale: Option<f64>,
    /// Numbers that the device sends in place of a measurement.
    pub errors: &'a [f64],
    /// The lowest and the highest value that it can measure, in `unit`.
    pub range: Option<[f64; 2]>,
    /// The longest time between two reports.
    pub interval: Option<Duration>,
    pub kind: Option<SeriesKind>,
    pub meaning: Option<Meaning>,
}

impl Description<'_> {
    /// A description with only an identity and a unit. An empty unit means none.
    pub fn new(identity: Identity, unit: &str) -> Self {
        Self { identity: Some(identity), unit: (!unit.is_empty()).then(|| unit.to_owned()), ..Self::default() }
    }

    /// The reading for a number of the device, or for the reason why there is none.
    pub fn reading(&self, number: Result<f64, impl Display>, time: Wall) -> Reading {
        match number {
            Ok(number) => self.reading_of(number, time),
            Err(error) => self.label(bad(&error.to_string(), time)),
        }
    }

    /// The reading for a number of the device. It is bad if the number is an error code or out of range.
    pub fn reading_of(&self, number: f64, time: Wall) -> Reading {
        match self.value(number) {
            Ok(value) => self.label(Reading::new(value, time)),
            Err(error) => self.label(bad(&error.to_string(), time)),
        }
    }

    /// Adds the sensor's identifying metadata to a reading.
    pub fn label(&self, reading: Reading) -> Reading {
        Reading {
            unit: self.unit.clone(),
            device: self.identity.as_ref().map(Identity::id),
            quantity: self.quantity.map(Into::into),
            interval_s: self.interval.and_then(stated_interval),
            kind: self.kind,
            meaning: self.meaning.or(self.kind.map(meaning_of)),
            ..reading
        }
    }

    fn value(&self, number: f64) -> Result<f64, ValueError> {
        let value = match self.scale {
            // Dividing by an integer avoids spurious trailing digits.
            Some(scale) if scale.recip().fract() == 0.0 => number / scale.recip(),
            scale => number * scale.unwrap_or(1.0),
        };
        if self.errors.contains(&number) || !value.is_finite() {
            return Err(ValueError::ErrorCode { number });
        }
        match self.range {
            Some([min, max]) if value < min || value > max => Err(ValueError::OutOfRange { value, min, max }),
            _ => Ok(value),
        }
    }
}

/// What other gateways learn of a declared kind.
pub(crate) fn meaning_of(kind: SeriesKind) -> Meaning {
    if kind == SeriesKind::Counter { Meaning::Total } else { Meaning::Other }
}

/// [`Reading::interval_s`] of a sensor with this interval.
pub fn stated_interval(interval: Duration) -> Option<u32> {
    (interval > FREQUENT).then(|| u32::try_from(interval.as_secs()).unwrap_or(u32::MAX))
}

/// A reading without a value.
pub fn bad(why: &str, time: Wall) -> Reading {
    Reading { value: None, quality: Quality::Bad, note: Some(clip(why)), ..Reading::new(0.0, time) }
}

/// Truncates a note to the maximum length in the replicated state.
pub fn clip(text: &str) -> String {
    text[..text.floor_char_boundary(NOTE_BYTES_MAX)].to_owned()
}

/// The identity of a device or sensor across gateways, so that estimates count it once. It includes the scope of the
/// name.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Identity(String);

impl Identity {
    /// A name that means the same everywhere: a serial number, or one that the user has given.
    pub fn worldwide(name: &str) -> Self {
        Self(name.to_owned())
    }

    /// The identity for a name that is unique only on this machine, such as `/dev/ttyUSB0`.
    pub fn on_this_machine(name: &str) -> Self {
        // Use both host name and boot id: machines cloned from one image share the former, and containers the latter.
        let boot = std::fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
        let machine = digest(&format!("{boot}{}", sysinfo::System::host_name().unwrap_or_default()));
        Self(machine).below(name.trim_start_matches('/'))
    }

    /// The identity for a name that is unique only at this broker.
    pub(crate) fn at_broker(broker: &Self, name: &str) -> Self {
        Self(digest(&broker.0)).below(name)
    }

    /// A server on the network, or on this machine.
    pub fn of_server(host: &str, port: u16) -> Self {
        let host = host.trim_matches(['[', ']']).to_ascii_lowercase();
        let host = if host == "localhost" { "127.0.0.1" } else { &host };
        let is_loopback = host.parse().is_ok_and(|addr: IpAddr| addr.is_loopback());
        let address = format!("{host}:{port}");
        if !is_loopback {
            return Self(address);
        }
        // Each network namespace has a loopback interface of its own.
        let namespace = std::fs::read_link("/proc/self/ns/net").unwrap_or_default();
        Self::on_this_machine(&format!("{}/{address}", digest(&namespace.to_string_lossy())))
    }

    /// The identity of a web page. The URL's query may contain an API key, so it is replaced by a digest.
    pub fn of_url(url: &str) -> Self {
        let Ok(url) = url.parse::<Url>() else { return Self(digest(url)) };
        let server =
            Self::of_server(url.host_str().unwrap_or_default(), url.port_or_known_default().unwrap_or_default());
        Self(format!("{}{}{}", server.0, url.path(), url.query().map(digest).unwrap_or_default()))
    }

    /// Replaces the identity with the configured name, unless that is empty.
    pub fn or_configured(self, name: &str) -> Self {
        if name.is_empty() { self } else { Self::worldwide(name) }
    }

    /// A part of this device.
    pub fn below(&self, part: &str) -> Self {
        Self(format!("{}/{part}", self.0))
    }

    /// A series or a variable of this server.
    pub fn item(&self, name: &str) -> Self {
        Self(format!("{} {name}", self.0))
    }

    /// The value for [`Reading::device`].
    pub fn id(&self) -> Arc<str> {
        short(&self.0, DEVICE_BYTES_MAX).into()
    }
}
