//! The two kinds of tables that `import` reads.

use std::path::{Path, PathBuf};

use crate::verbs::import::is_ahead;
use sensorctl_core::id::Channel;
use sensorctl_core::reading::Reading;
use sensorctl_core::time::Wall;
use sensorctl_shell::config::sources::ReplaySource;
use sensorctl_shell::formats::logger::{LeftOut, Logger, Settings};
use sensorctl_shell::intake::recording::{is_recording, read_rows};

/// Columns that a remark names.
const NAMED_MAX: usize = 20;

/// A table of readings.
pub enum Source {
    /// One with the columns timestamp, node, sensor and value, whose times are in UTC.
    Recording { path: PathBuf, prefix: String },
    /// Any other table, such as a data logger's.
    Logger(Box<Logger>),
}

/// One reading of it.
pub struct Row {
    pub time_ms: i64,
    pub channel: Channel,
    pub reading: Reading,
}

impl Source {
    /// Looks through a table.
    ///
    /// # Errors
    /// Why it cannot be read, and what to say.
    pub fn open(path: &Path, settings: Settings) -> Result<Self, String> {
        let says_times = !settings.times.is_empty() || settings.zone.is_some() || settings.order.is_some();
        if !says_times && is_recording(path) {
            return Ok(Self::Recording { path: path.to_owned(), prefix: settings.prefix });
        }
        Logger::open(path, settings).map(|logger| Self::Logger(Box::new(logger)))
    }

    /// Gives each reading to `take` until that says enough, and what cannot be read as an error.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn read(&mut self, mut take: impl FnMut(Result<Row, String>) -> bool) -> Result<(), String> {
        match self {
            Self::Recording { path, prefix } => {
                let config = ReplaySource { path: path.display().to_string(), ..ReplaySource::default() };
                read_rows(path, &config, |row| {
                    take(row.and_then(|row| {
                        let channel = match prefix.is_empty() {
                            true => row.channel,
                            false => Channel::new(&format!("{prefix}{}", row.channel)).map_err(|e| e.to_string())?,
                        };
                        Ok(Row { time_ms: row.recorded_ms, channel, reading: row.reading })
                    }))
                })
            }
            Self::Logger(logger) => logger.read(|row| {
                take(row.and_then(|row| {
                    if is_ahead(row.time_ms) {
                        let why = "its time has not come yet: see --timezone and --date-order";
                        return Err(format!("line {}: {why}", row.line));
                    }
                    let reading = Reading { unit: row.unit, ..Reading::new(row.value, Wall::from_millis(0)) };
                    Ok(Row { time_ms: row.time_ms, channel: row.channel, reading })
                }))
            }),
        }
    }

    /// The column or sensor whose values a channel has.
    pub fn origin(&self, channel: &Channel) -> String {
        let origin = match self {
            Self::Recording { .. } => None,
            Self::Logger(logger) => logger.origin(channel).map(ToOwned::to_owned),
        };
        origin.unwrap_or_else(|| channel.to_string())
    }

    /// The zone that was taken for that of the logger without being told.
    pub fn assumed_zone(&self) -> Option<String> {
        match self {
            Self::Recording { .. } => None,
            Self::Logger(logger) => logger.assumed_zone(),
        }
    }

    /// What is in no channel.
    pub fn left_out(&self) -> Vec<LeftOut> {
        match self {
            Self::Recording { .. } => Vec::new(),
            Self::Logger(logger) => logger.left_out(),
        }
    }

    /// What the user should know before anything is written.
    pub fn remarks(&self) -> Vec<String> {
        let zone =
            self.assumed_zone().map(|zone| format!("times without a zone are taken for those of {zone} (--timezone)"));
        let left_out = self.left_out();
        let more = left_out.len().saturating_sub(NAMED_MAX);
        let named = left_out.iter().take(NAMED_MAX).map(|column| format!("left out {}: {}", column.name, column.why));
        let more = (more > 0).then(|| format!("left out {more} more"));
        zone.into_iter().chain(named).chain(more).collect()
    }
}
