//! Devices that speak Modbus: the registers that the settings name, and their SunSpec models.

mod plan;
mod sunspec;

use std::time::Duration;

use tokio::time::{MissedTickBehavior, sleep};

use crate::connect::modbus::{Device, Endpoint, ReadError, Timing};
use crate::sensors::feed::{Feed, InternalError};
use sensorctl_config::sources::modbus::{self, ModbusSource, Register};
use sensorctl_formats::description::{Description, Identity, bad};
use sensorctl_formats::registers::Table;
use sensorctl_formats::{Readings, registers};
use sensorctl_runtime::backoff::Backoff;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

use plan::{Answer, Plan, ReadRange};
use sunspec::{Models, SunspecError};

/// Maximum retry delay for a silent device, unless its polling interval is longer.
const RETRY_MAX: Duration = Duration::from_secs(60);

/// Why a round of polling has ended early.
#[derive(Debug, thiserror::Error)]
enum PollError {
    #[error(transparent)]
    Registers(ReadError),
    #[error(transparent)]
    Sunspec(SunspecError),
    #[error(transparent)]
    Internal(InternalError),
}

pub async fn run(config: ModbusSource, feed: &Feed) {
    // Validation guarantees a device address, and an address and a channel for each register.
    let Some((device, identity)) = device(&config) else { return };
    let prefix = if config.prefix.is_empty() { &config.name } else { &config.prefix };
    let mut models = config.sunspec.then(|| Models::new(prefix, &identity, &config.profiles.loaded));
    let mut configured = ConfiguredRegisters::new(&config.read, &identity);

    let every = config.interval.0;
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut backoff = Backoff::new(every, RETRY_MAX);
    loop {
        ticks.tick().await;

        let mut readings = Readings::new();
        let mut refused = Vec::new();
        let now = feed.now();
        let poll = async {
            configured.read(&device, now, &mut readings, &mut refused).await.map_err(PollError::Registers)?;
            if let Some(models) = models.as_mut() {
                models.read(&device, feed, &mut readings, &mut refused).await.map_err(PollError::Sunspec)?;
            }
            Ok(())
        };
        let outcome = feed.decode_async(poll).await.unwrap_or_else(|error| Err(PollError::Internal(error)));

        match outcome {
            Err(why) if readings.is_empty() => {
                let why = format!("{}{}: {why}", config.server, config.serial);
                feed.lose(&why);
                feed.all_offline(configured.failed(&why, feed.now()), &why).await;
                sleep(backoff.next_delay()).await;
                ticks.reset_immediately();
            }
            outcome => {
                feed.find();
                backoff.reset();
                refused.extend(outcome.err().map(|error| error.to_string()));
                feed.send_all(readings, refused).await;
            }
        }
    }
}

/// A source's device, and its identity across gateways.
fn device(config: &ModbusSource) -> Option<(Device, Identity)> {
    let ModbusSource { framing, baud, parity, stop_bits, unit, .. } = *config;
    let (endpoint, address) = if config.serial.is_empty() {
        let (host, port) = modbus::server(&config.server).ok()?;
        let address = Identity::of_server(&host, port);
        (Endpoint::Network { host, port, framing }, address)
    } else {
        let address = Identity::on_this_machine(&config.serial);
        (Endpoint::Serial { path: config.serial.clone(), baud, parity, stop_bits }, address)
    };
    let timing = Timing { timeout: config.timeout.0, pause: config.pause.0, connect_pause: config.connect_pause.0 };
    let identity = address.below(&unit.to_string()).or_configured(&config.device);
    Some((Device::new(endpoint, unit, timing), identity))
}

/// The registers that the settings name.
struct ConfiguredRegisters<'a> {
    /// The plan lists these registers' ranges in this order, followed by those of their scale registers.
    entries: Vec<(ReadRange, &'a Register, Channel)>,
    identity: &'a Identity,
    plan: Plan,
}

impl<'a> ConfiguredRegisters<'a> {
    fn new(registers: &'a [Register], identity: &'a Identity) -> Self {
        let entries: Vec<_> = registers.iter().filter_map(locate).collect();
        let factors = entries.iter().filter_map(|(range, register, _)| factor_of(*range, register));
        let ranges: Vec<ReadRange> = entries.iter().map(|(range, ..)| *range).chain(factors).collect();
        Self { entries, identity, plan: Plan::new(&ranges) }
    }

    /// Adds a reading for each register, and an error for each that cannot be read.
    async fn read(
        &mut self,
        device: &Device,
        now: Wall,
        readings: &mut Readings,
        refused: &mut Vec<String>,
    ) -> Result<(), ReadError> {
        let answers = self.plan.read(device).await?;
        let mut factors = answers.iter().skip(self.entries.len());
        for ((range, register, channel), answer) in self.entries.iter().zip(&answers) {
            let factor = factor_of(*range, register).and_then(|scale| Some(words(scale, factors.next()?)));
            let read = words(*range, answer).and_then(|words| Ok(reading(register, words, factor.transpose()?, now)));
            let reading = read.unwrap_or_else(|why| {
                refused.push(format!("{channel}: {why}"));
                bad(&why.to_string(), now)
            });
            readings.push((channel.clone(), self.labelled(*range, register, reading)));
        }
        Ok(())
    }

    /// A bad reading for each register.
    fn failed(&self, why: &str, now: Wall) -> Readings {
        let failed = self
            .entries
            .iter()
            .map(|(range, register, channel)| (channel.clone(), self.labelled(*range, register, bad(why, now))));
        failed.collect()
    }

    /// Adds the register's unit and sensor identity to a reading.
    fn labelled(&self, range: ReadRange, register: &Register, reading: Reading) -> Reading {
        let bit = register.bit.map(|bit| format!(".{bit}")).unwrap_or_default();
        let identity = self.identity.below(&format!("{}/{}{bit}", range.table.as_str(), range.first));
        Description::new(identity, &register.unit).label(reading)
    }
}

/// The raw words at a register's configured address.
pub struct RegisterDump {
    /// The register.
    pub register: Register,
    /// Its table.
    pub table: Table,
    /// The register and those that follow, up to the widest number type or the device's last register.
    pub words: Vec<u16>,
}

/// Reads all registers that have several possible encodings, with those that follow them.
pub async fn look(config: &ModbusSource) -> Vec<RegisterDump> {
    let Some((device, _)) = device(config) else { return Vec::new() };
    let plain = config.read.iter().filter(|register| register.bit.is_none() && register.scale_register.is_none());

    let mut all = Vec::new();
    for (ReadRange { table, first, .. }, register, _) in plain.filter_map(locate) {
        if table.has_bits() {
            continue;
        }

        for count in [4, 2, 1] {
            match device.read(table, first, count).await {
                Ok(words) => {
                    all.push(RegisterDump { register: register.clone(), table, words });
                    break;
                }
                Err(ReadError::Refused(_)) => {}
                // Each further request could time out too.
                Err(ReadError::Unanswered(_) | ReadError::Unreachable(_)) => return all,
            }
        }
    }
    all
}

fn locate(register: &Register) -> Option<(ReadRange, &Register, Channel)> {
    let (table, first) = register.place()?;
    let range = ReadRange { table, first: u16::try_from(first).ok()?, count: register.count() };
    Some((range, register, Channel::new(&register.channel).ok()?))
}

/// The range of a register's scale register, which holds its power of ten.
fn factor_of(range: ReadRange, register: &Register) -> Option<ReadRange> {
    register.scale_register.map(|first| ReadRange { table: range.table, first, count: 1 })
}

/// Decodes a register. `factor` is the content of its scale register.
fn reading(register: &Register, words: &[u16], factor: Option<&[u16]>, now: Wall) -> Reading {
    let number = match register.bit {
        Some(bit) => registers::bit(words, register.order, bit),
        None => registers::number(words, register.kind, register.order),
    };
    let factor = factor.map_or(0, |words| words[0]);
    let Some(number) = registers::scaled(number, factor) else {
        return bad(&format!("its scale register holds no power of ten (0x{factor:04X})"), now);
    };
    let is_none = register.none.is_some_and(|none| registers::is_none(words, register.kind, register.order, none));
    let value = number * register.scale + register.offset;
    if value.is_finite() && !is_none {
        return Reading::new(value, now);
    }
    let content: String = words.iter().map(|word| format!("{word:04X}")).collect();
    bad(&format!("the device says that it has no value (0x{content})"), now)
}

/// The words of a response, or the error with a suggested correction.
fn words(range: ReadRange, answer: &Answer) -> Result<&[u16], RegisterError> {
    answer.as_deref().map_err(|error| RegisterError { range, error: error.clone() })
}

/// A register that cannot be read.
#[derive(Debug, thiserror::Error)]
#[error("{error}: {} {}{}", range.table.as_str(), range.first, self.hint().unwrap_or_default())]
struct RegisterError {
    range: ReadRange,
    error: ReadError,
}

impl RegisterError {
    /// The corrected setting, if the refused address looks like a register number from a manual.
    fn hint(&self) -> Option<String> {
        let ReadRange { table, first, .. } = self.range;
        if !matches!(self.error, ReadError::Refused(refusal) if refusal.is_about_address()) {
            return None;
        }
        let setting = modbus::meant(table, first.into())?;
        Some(format!("; if its manual says {first}, write {setting}"))
    }
}

#[cfg(test)]
mod tests;
