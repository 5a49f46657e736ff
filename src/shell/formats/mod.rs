//! Parsers of what sensors, devices and loggers write. They know no node and no async runtime.

pub mod announced;
pub mod columns;
pub mod exposition;
pub mod gunzip;
pub mod json;
pub mod line_protocol;
pub mod lines;
pub mod logger;
pub mod names;
pub mod registers;
pub mod table;
pub mod times;
pub mod topics;
pub mod value;

use sensorctl_core::id::Channel;
use sensorctl_core::reading::Reading;

/// Readings with their channels.
pub type Readings = Vec<(Channel, Reading)>;
