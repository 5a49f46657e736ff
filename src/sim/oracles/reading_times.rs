//! The times under which a gateway must store new readings while it knows that its machine's clock is wrong (T10, T11).
//!
//! Simulated sensors date their readings by that clock. The history's oracle knows readings by their times, so it is told
//! the corrected ones, and fails if the gateway stores any others.

use std::time::Duration;

use sensorctl_core::interface::event::{Command, Event};
use sensorctl_core::interface::params::Params;
use sensorctl_core::node::Node;
use sensorctl_values::id::Channel;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::{FAST_MAX, Now, Wall};

/// The two clocks of a gateway that takes its time from elsewhere.
pub(crate) struct TimeCorrection {
    machine: Wall,
    gateway: Wall,
    /// A reading of at most this age counts as just dated by a clock.
    age_max: Duration,
}

impl TimeCorrection {
    /// `None` if the gateway goes by its machine's clock.
    pub(crate) fn of(node: &Node, now: Now, params: &Params) -> Option<Self> {
        let age_max = params.clock_skew_max / 2;
        node.corrects_reading_times().then(|| Self { machine: now.wall, gateway: node.believed(now).wall, age_max })
    }

    /// The event with corrected times. `None` if it has no readings, or they keep their times.
    pub(crate) fn apply(&self, event: &Event) -> Option<Event> {
        match event {
            Event::Sensed { readings } => Some(Event::Sensed { readings: self.corrected(readings)? }),
            Event::Asked { request, command: Command::Put { readings, ack } } => {
                let command = Command::Put { readings: self.corrected(readings)?, ack: *ack };
                Some(Event::Asked { request: *request, command })
            }
            _ => None,
        }
    }

    fn corrected(&self, readings: &[(Channel, Reading)]) -> Option<Vec<(Channel, Reading)>> {
        // One reading of another time shows that the batch is a recorded series.
        if !readings.iter().all(|(_, reading)| self.is_dated_by_machine(reading.time)) {
            return None;
        }

        let error_ms = self.gateway.millis_after(self.machine);
        let mut corrected = readings.to_vec();
        for (_, reading) in &mut corrected {
            reading.time = Wall::from_millis(reading.time.as_millis().saturating_add_signed(error_ms));
        }
        Some(corrected)
    }

    fn is_dated_by_machine(&self, time: Wall) -> bool {
        let is_recent_at = |now: Wall| now - self.age_max <= time && time <= now + FAST_MAX;
        is_recent_at(self.machine) && !is_recent_at(self.gateway)
    }
}
