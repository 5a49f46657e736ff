//! How far a device's clock is behind, judged by the times in its successive messages.

use std::time::Duration;

use sensorctl_api::text;
use sensorctl_values::time::Wall;

/// A clock is behind after this many messages with a steady lag, over at least this time.
const MESSAGES_MIN: u32 = 3;
const DURATION_MIN: Duration = Duration::from_secs(30);
/// Lags are steady while they differ by no more than this.
const SPREAD_MAX: Duration = Duration::from_secs(10);
/// Messages that arrive within this time are one batch, which counts by its newest time.
const BATCH_TIME: Duration = Duration::from_millis(500);

/// What is known about the clock of one sensor's device, while the sensor has no current reading.
#[derive(Default)]
pub(super) struct Lag {
    pub messages: Option<OutdatedMessages>,
    /// The lag that the sensor has failed with.
    pub reported: Option<Duration>,
    /// When the last outdated reading has arrived.
    pub heard: Wall,
}

/// Successive messages of one clock with outdated readings.
#[derive(Clone, Copy)]
pub(super) struct OutdatedMessages {
    earlier: Option<SteadyRun>,
    /// It stays apart, since its batch may not be complete.
    last: Message,
}

#[derive(Clone, Copy)]
pub(super) struct Message {
    pub arrived: Wall,
    pub stated: Wall,
}

/// Messages with rising times and a steady lag.
#[derive(Clone, Copy)]
struct SteadyRun {
    first_arrived: Wall,
    newest: Wall,
    count: u32,
    lag_min: Duration,
    lag_max: Duration,
}

impl Lag {
    pub(super) fn is_behind(&self) -> bool {
        self.reported.is_some()
    }

    /// What is wrong with the clock of this device, if it is behind.
    pub(super) fn describe(&self, device: &str) -> Option<String> {
        Some(format!(
            "the clock of {device} is {} behind; set that clock, or give the source timestamps = \"arrival\"",
            rounded(self.reported?)
        ))
    }
}

impl OutdatedMessages {
    pub(super) fn add(messages: &mut Option<Self>, message: Message) {
        match messages {
            // A page is polled again before its device has measured, or a message is repeated.
            Some(Self { last, .. }) if last.stated == message.stated => {}
            Some(Self { last, .. }) if (last.arrived..last.arrived + BATCH_TIME).contains(&message.arrived) => {
                last.stated = last.stated.max(message.stated);
            }
            _ => *messages = Some(Self { earlier: messages.map(Self::run), last: message }),
        }
    }

    /// The run that ends with the last message.
    fn run(self) -> SteadyRun {
        let Message { arrived, stated } = self.last;
        let lag = self.last.lag();
        match self.earlier {
            Some(run) if run.newest < stated && is_steady(run.lag_min, lag) && is_steady(run.lag_max, lag) => {
                SteadyRun {
                    newest: stated,
                    count: run.count.saturating_add(1),
                    lag_min: run.lag_min.min(lag),
                    lag_max: run.lag_max.max(lag),
                    ..run
                }
            }
            _ => SteadyRun { first_arrived: arrived, newest: stated, count: 1, lag_min: lag, lag_max: lag },
        }
    }

    /// The lag of the clock, if the messages show that it is behind. Any delay of a message adds to it, so it is the least.
    pub(super) fn steady_lag(self) -> Option<Duration> {
        let run = self.run();
        (run.count >= MESSAGES_MIN && run.first_arrived + DURATION_MIN <= self.last.arrived).then_some(run.lag_min)
    }
}

impl Message {
    fn lag(self) -> Duration {
        Duration::from_millis(self.arrived.millis_after(self.stated).max(0).unsigned_abs())
    }
}

pub(super) fn is_steady(lag: Duration, other: Duration) -> bool {
    lag.abs_diff(other) <= SPREAD_MAX
}

/// A lag to the nearest minute, so that a wrong time zone can be recognized. A very short or long one is in seconds or days.
pub(super) fn rounded(lag: Duration) -> String {
    let minutes = (lag.as_secs() + 30) / 60;
    match (minutes / 60, minutes % 60) {
        (0, 0..2) | (48.., _) => text::duration(lag),
        (0, minutes) => format!("{minutes} min"),
        (hours, 0) => format!("{hours} h"),
        (hours, minutes) => format!("{hours} h {minutes} min"),
    }
}
