//! Settings of a Modbus device.

use std::path::Path;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::profiles::ProfileFiles;
use super::shared::{shared_accessors, source_settings};
use super::source::{Finding, ReadingDefaults, Setting, Source, channel, channel_twice, interval, prefix, timeout};
use crate::address;
use crate::declare::settings;
use crate::duration::Span;
use crate::path_settings::{PathKind, PathSetting};
use sensorctl_formats::registers::{Order, Table, Type};
use sensorctl_values::reading::UNIT_BYTES_MAX;

/// The port of Modbus TCP.
const PORT: u16 = 502;

source_settings! {
    /// A Modbus device and the registers to read from it.
    pub struct ModbusSource(name = "modbus") {
        /// Address of the device, or of the server that it is connected to.
        pub server: String = String::new(),
        /// How messages are written on the connection to `server`. A serial port has RTU.
        pub framing: Framing = Framing::default(),
        /// The serial port, in place of a server.
        pub serial: String = String::new(),
        /// Its speed.
        pub baud: u32 = 9600,
        /// Its parity.
        pub parity: Parity = Parity::default(),
        /// Its stop bits.
        pub stop_bits: u8 = 1,
        /// The number of the device behind that server, or on that line.
        pub unit: u8 = 1,
        /// The device's identity across gateways; its address if empty.
        pub device: String = String::new(),
        /// How long it may take to answer.
        pub timeout: Span = Span::secs(5),
        /// Delay before each request.
        pub pause: Span = Span::secs(0),
        /// Delay after connecting.
        pub connect_pause: Span = Span::secs(0),
        /// Whether its SunSpec models are found and read.
        pub sunspec: bool = false,
        /// The prefix of SunSpec channels; the source's name if empty.
        pub prefix: String = String::new(),
        /// Time between readings.
        #[serde(alias = "every")]
        pub interval: Span = Span::secs(10),
        /// The registers to read.
        pub read: Vec<Register> = Vec::new(),
        shared sigma,
        shared profiles,
    }
}

/// How Modbus messages are written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Framing {
    /// Modbus TCP.
    #[default]
    Tcp,
    /// RTU framing, as forwarded by transparent serial converters.
    Rtu,
}

/// The parity bit of a serial line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Parity {
    /// There is none.
    #[default]
    None,
    /// Even.
    Even,
    /// Odd.
    Odd,
}

settings! {
    /// A value to read from a device. One of the first four fields gives its address.
    pub struct Register {
        /// Address of a read-only input register.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub input: Option<u32> = None,
        /// Address of a writable holding register.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub holding: Option<u32> = None,
        /// Address of a coil, a writable bit.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub coil: Option<u32> = None,
        /// Address of a discrete input, a read-only bit.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub discrete: Option<u32> = None,
        /// The channel that it feeds.
        pub channel: String = String::new(),
        /// Its unit.
        pub unit: String = String::new(),
        /// Its data type.
        #[serde(rename = "type")]
        pub kind: Type = Type::default(),
        /// The byte order.
        pub order: Order = Order::default(),
        /// The factor applied to the raw value.
        pub scale: f64 = 1.0,
        /// The offset added after scaling.
        pub offset: f64 = 0.0,
        /// The device's sentinel for a missing value.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub none: Option<f64> = None,
        /// The single bit to use as the value; bit 0 is the least significant.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub bit: Option<u8> = None,
        /// The register of the same table that holds a power of ten by which the number is multiplied too.
        #[serde(skip_serializing_if = "Option::is_none")]
        pub scale_register: Option<u16> = None,
    }
}

impl Register {
    fn addresses(&self) -> impl Iterator<Item = (Table, u32)> {
        let addresses = Table::ALL.map(|table| {
            let address = match table {
                Table::Coil => self.coil,
                Table::Discrete => self.discrete,
                Table::Holding => self.holding,
                Table::Input => self.input,
            };
            Some((table, address?))
        });
        addresses.into_iter().flatten()
    }

    /// The table and the address of the register.
    pub fn place(&self) -> Option<(Table, u32)> {
        self.addresses().next()
    }

    /// How many registers or switches it takes.
    pub fn count(&self) -> usize {
        self.kind.registers()
    }

    /// The validation error, worded to follow the register's name.
    fn wrong(&self) -> Option<String> {
        if let Some((_, why)) = channel(&self.channel) {
            return Some(if self.channel.is_empty() {
                "an entry without a channel; name the channel for this value".to_owned()
            } else {
                format!("a channel that {why}")
            });
        }

        let mut addresses = self.addresses();
        let name = &self.channel;
        let Some((table, first)) = addresses.next() else {
            return Some(format!(
                "{name} without its address; write input, holding, coil or discrete, as in input = 0"
            ));
        };
        if let Some((other, _)) = addresses.next() {
            return Some(format!("{name} with both {} and {}; write one of them", table.as_str(), other.as_str()));
        }
        if first as usize + self.count() > 1 << 16 {
            let meant = meant(table, first).map(|meant| format!("; write {meant}")).unwrap_or_default();
            return Some(format!("{name} at {} {first}, and the last address is 65535{meant}", table.as_str()));
        }

        if table.has_bits() && (self.kind, self.order) != (Type::default(), Order::default()) {
            return Some(format!("{name}, a {} with a type or an order; it is 0 or 1", table.as_str()));
        }
        if table.has_bits() && (self.bit.is_some() || self.scale_register.is_some()) {
            return Some(format!("{name}, a {} with a bit or a scale_register; it is 0 or 1", table.as_str()));
        }
        if let Some(bit) = self.bit.filter(|bit| usize::from(*bit) >= 16 * self.count()) {
            return Some(format!(
                "{name} at bit {bit}, and type {} has bits 0 to {}",
                self.kind,
                16 * self.count() - 1
            ));
        }

        if self.unit.len() > UNIT_BYTES_MAX {
            return Some(format!("{name} with a unit of more than {UNIT_BYTES_MAX} bytes"));
        }
        let is_degenerate = !self.scale.is_finite() || self.scale == 0.0 || !self.offset.is_finite();
        is_degenerate.then(|| format!("{name}, whose value would always be the same: look at its scale and offset"))
    }
}

impl ModbusSource {
    /// Validates the connection settings.
    fn connection(&self) -> Finding {
        let pauses = [("pause", self.pause), ("connect_pause", self.connect_pause)];
        if let Some((key, pause)) = pauses.into_iter().find(|(_, pause)| pause.0 > Duration::from_secs(60)) {
            return Some((key, format!("is {pause}; it must be a minute or less")));
        }

        let is_rtu = self.framing == Framing::Rtu || !self.serial.is_empty();
        match self {
            _ if is_rtu && self.unit == 0 => Some(("unit", "is 0, which no device answers in RTU".to_owned())),
            _ if self.serial.is_empty() => server(&self.server).err().map(|error| ("server", error.to_string())),
            _ if !self.server.is_empty() => Some(("serial", "conflicts with server; write one of them".to_owned())),
            Self { baud: 0, .. } => Some(("baud", "is 0; write the speed of the line, for instance 9600".to_owned())),
            Self { stop_bits: 1 | 2, .. } => None,
            Self { stop_bits, .. } => Some(("stop_bits", format!("is {stop_bits}; write 1 or 2"))),
        }
    }
}

impl Source for ModbusSource {
    shared_accessors!(sigma);

    fn findings(&self) -> Vec<Finding> {
        let wrong = self.read.iter().find_map(Register::wrong).map(|why| ("read", format!("has {why}")));
        let twice = channel_twice("read", self.read.iter().map(|register| &register.channel));

        vec![
            interval(self.interval),
            self.connection(),
            timeout(self.timeout),
            prefix(&self.prefix),
            (self.read.is_empty() && !self.sunspec).then(|| {
                ("read", "is missing; write [{ input = 0, channel = \"boiler/temp\", unit = \"°C\" }]".into())
            }),
            wrong.or(twice),
        ]
    }

    fn place(&mut self) -> Option<(&'static str, &mut String)> {
        Some(("serial", &mut self.serial))
    }

    fn paths(&mut self) -> Vec<PathSetting<'_>> {
        self.profiles.paths().chain([PathSetting::new("serial", PathKind::Input, &mut self.serial)]).collect()
    }

    fn doubts(&self, _folder: &Path) -> Vec<Setting> {
        // Warn only if the number suggests the same table: many inverters really have holding registers from address
        // 30000 on.
        let misnumbered = self.read.iter().filter_map(|register| {
            let (table, first) = register.place()?;
            let meant = meant(table, first).filter(|meant| meant.starts_with(table.as_str()))?;
            let start = first / 10_000 * 10_000 + 1;
            Some(("read", format!("has {} {first}; if the manual counts from {start}, write {meant}", table.as_str())))
        });

        let is_missing = !self.serial.is_empty() && !Path::new(&self.serial).exists();
        let port = is_missing.then(|| ("serial", format!("names {:?}, and there is no such port", self.serial)));
        misnumbered.chain(port).collect()
    }

    fn channels(&self) -> Vec<(String, String)> {
        let with_unit = self.read.iter().filter(|register| !register.unit.is_empty());
        with_unit.map(|register| (register.channel.clone(), register.unit.clone())).collect()
    }
}

/// Suggests the setting for a register number from a manual, where 40001 and 400001 both mean the first holding
/// register.
pub fn meant(table: Table, number: u32) -> Option<String> {
    let tables = [(1, Table::Discrete), (3, Table::Input), (4, Table::Holding)];
    let mut tables = tables.into_iter().filter(|(_, other)| other.has_bits() == table.has_bits());
    tables.find_map(|(digit, table)| {
        let first = [(digit * 10_000, 9_999), (digit * 100_000, 65_536)]
            .into_iter()
            .find_map(|(start, count)| (start + 1..=start + count).contains(&number).then(|| number - start - 1));
        Some(format!("{} = {}", table.as_str(), first?))
    })
}

/// Why a device's address is invalid. The message follows the name of the setting.
#[derive(Debug, PartialEq, thiserror::Error)]
pub enum AddressError {
    #[error("is missing; write the address of the device")]
    Missing,
    #[error("is {text:?}; write HOST or HOST:PORT, for instance \"127.0.0.1:{PORT}\"")]
    Malformed { text: String },
}

/// Reads `HOST[:PORT]`.
pub fn server(text: &str) -> Result<(String, u16), AddressError> {
    if text.is_empty() {
        return Err(AddressError::Missing);
    }
    address::host_and_port(text, PORT).ok_or_else(|| AddressError::Malformed { text: text.to_owned() })
}
