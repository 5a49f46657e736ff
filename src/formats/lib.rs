//! Parsers of what sensors, devices and loggers write. They know no node and no async runtime.
//!
//! | module | reads |
//! |---|---|
//! | [`text`] | encodings |
//! | [`lines`] | lines of a limited length, out of bytes |
//! | [`json`] | a reading in JSON. Only this module decides what a unit, a time or a missing value means |
//! | [`value`], [`times`], [`names`] | numbers with units, dates, and channel names as devices write them |
//! | [`table`], [`logger`], [`columns`] | tables of spreadsheets and data loggers |
//! | [`topics`], [`announced`] | MQTT messages, and the units that devices announce once |
//! | `payload`, `path`, `conventions` | numbers in the JSON of devices |
//! | `profile`, `description` | what is known of each make, and of one sensor |
//! | `sunspec`, `weather`, `telegraf` | SunSpec models, uploads of weather stations, metrics of Telegraf |
//! | [`registers`], [`exposition`], [`line_protocol`] | Modbus registers, Prometheus exporters, InfluxDB lines |

pub mod announced;
pub mod arrival;
pub mod body_template;
pub mod columns;
pub(crate) mod conventions;
pub mod description;
pub mod exposition;
pub mod json;
pub mod line_protocol;
pub mod lines;
pub mod logger;
pub mod names;
mod opcua_status;
mod path;
pub mod payload;
pub mod profile;
pub mod profile_examples;
pub mod registers;
pub mod sunspec;
pub mod table;
mod telegraf;
pub mod text;
pub mod times;
pub mod topics;
pub mod value;
pub mod weather;

use sensorctl_values::id::Channel;
use sensorctl_values::reading::{Quality, Reading};

/// Readings with their channels.
pub type Readings = Vec<(Channel, Reading)>;

/// The inverse of [`Quality::as_str`].
pub fn parse_quality(word: &str) -> Option<Quality> {
    [Quality::Good, Quality::Uncertain, Quality::Bad].into_iter().find(|quality| quality.as_str() == word)
}
