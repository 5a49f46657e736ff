//! Devices that speak Modbus TCP.

mod plan;

use std::time::Duration;

use tokio::time::{MissedTickBehavior, sleep};

use crate::config::sources::modbus;
use crate::connect::modbus::{Failure, Refusal, Server};
use crate::formats::registers::Table;
use crate::formats::{Readings, registers};
use crate::sensors::feed::Feed;
use sensorctl_core::id::Channel;
use sensorctl_core::reading::{Quality, Reading};
use sensorctl_core::time::Wall;

use crate::config::sources::modbus::{ModbusSource, Register};
use plan::{Plan, ReadRange};
use sensorctl_runtime::backoff::Backoff;

/// Longest wait before a silent device is asked again, if it is not read more rarely anyway.
const RETRY_MAX: Duration = Duration::from_secs(60);

pub async fn run(config: ModbusSource, feed: &Feed) {
    // The configuration was checked: it has an address, and each register a place and a channel.
    let Ok((host, port)) = modbus::server(&config.server) else { return };
    let server = Server::at(&host, port);
    let wants: Vec<(ReadRange, &Register, Channel)> = config.read.iter().filter_map(want).collect();
    let mut plan = Plan::new(&wants.iter().map(|(want, ..)| *want).collect::<Vec<_>>());
    let every = config.interval.0;
    let mut ticks = tokio::time::interval(every);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut backoff = Backoff::new(every, RETRY_MAX);
    loop {
        ticks.tick().await;
        match plan.read(&server, config.unit).await {
            Ok(answers) => {
                feed.find();
                backoff.reset();
                let (mut readings, mut refused) = (Readings::new(), Vec::new());
                for (place, answer) in answers {
                    let (want, register, channel) = &wants[place];
                    match answer {
                        Ok(words) => readings.push((channel.clone(), reading(register, &words, feed.now()))),
                        Err(why) => {
                            let why = refusal(*want, why);
                            feed.silence([channel.clone()], &why).await;
                            refused.push(format!("{channel}: {why}"));
                        }
                    }
                }
                feed.send_beside(readings, refused).await;
            }
            Err(why) => {
                let why = format!("{}: {why}", config.server);
                feed.lose(&why);
                feed.silence(wants.iter().map(|(.., channel)| channel.clone()), &why).await;
                sleep(backoff.next_delay()).await;
                ticks.reset_immediately();
            }
        }
    }
}

/// What stands where a register is said to be.
pub struct RegisterDump {
    /// The register.
    pub register: Register,
    /// Its table.
    pub table: Table,
    /// It and those behind it, as far as the device has them and a number may take.
    pub words: Vec<u16>,
}

/// Reads all registers that may be written in several ways, with those behind them.
pub async fn look(config: &ModbusSource) -> Vec<RegisterDump> {
    let Ok((host, port)) = modbus::server(&config.server) else { return Vec::new() };
    let server = Server::at(&host, port);
    let mut all = Vec::new();
    for (ReadRange { table, first, .. }, register, _) in config.read.iter().filter_map(want) {
        for count in [4, 2, 1].into_iter().filter(|_| !table.has_bits()) {
            match server.read(config.unit, table, first, count).await {
                Ok(words) => {
                    all.push(RegisterDump { register: register.clone(), table, words });
                    break;
                }
                Err(Failure::Refused(_)) => {}
                // It answers nothing else either.
                Err(Failure::Silent(_)) => return all,
            }
        }
    }
    all
}

fn want(register: &Register) -> Option<(ReadRange, &Register, Channel)> {
    let (table, first) = register.place()?;
    let want = ReadRange { table, first: u16::try_from(first).ok()?, count: register.count() };
    Some((want, register, Channel::new(&register.channel).ok()?))
}

/// What a register says.
fn reading(register: &Register, words: &[u16], now: Wall) -> Reading {
    let unit = (!register.unit.is_empty()).then(|| register.unit.clone());
    let number = registers::number(words, register.kind, register.order);
    let is_none = register.none.is_some_and(|none| registers::is_none(words, register.kind, register.order, none));
    let value = number * register.scale + register.offset;
    if value.is_finite() && !is_none {
        return Reading { unit, ..Reading::new(value, now) };
    }
    let said: String = words.iter().map(|word| format!("{word:04X}")).collect();
    let note = Some(format!("the device says that it has no value (0x{said})"));
    Reading { value: None, unit, quality: Quality::Bad, note, ..Reading::new(0.0, now) }
}

/// Why a register cannot be read, and what may have been meant.
fn refusal(want: ReadRange, why: Refusal) -> String {
    let ReadRange { table, first, .. } = want;
    let meant = modbus::meant(table, u32::from(first)).filter(|_| why.is_about_address());
    let meant = meant.map(|meant| format!("; if its manual says {first}, write {meant}"));
    format!("{why}: {} {first}{}", table.as_str(), meant.unwrap_or_default())
}

#[cfg(test)]
mod tests;
