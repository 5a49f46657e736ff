//! A recorded site: its nodes with their readings, and the faults that are added to these.

use std::path::PathBuf;

use sensorctl_fusion::diagnosis::{Diagnosis, Limits, Observation, Peers};
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

/// Length of a window.
pub(super) const WINDOW_MS: u64 = 300_000;
/// Simulated faults begin after this share of the recording.
pub(super) const BEGINS: f64 = 0.25;

/// Settings of the measurement.
pub(super) struct Plan {
    pub data: PathBuf,
    pub positions: PathBuf,
    pub sensor: String,
    pub sigma: f64,
    pub spread: Option<f64>,
    pub neighbours: usize,
    pub every: usize,
    pub seed: u64,
}

/// The values of a node, and its neighbours.
pub(super) struct Node {
    pub name: String,
    /// The node's name in estimates, restricted to the allowed characters.
    pub id: String,
    pub channel: String,
    pub position: (f64, f64),
    pub readings: Vec<(Wall, f64)>,
    /// The last value in each window.
    pub windows: Vec<Option<f64>>,
    /// Numbers of the other nodes, nearest first.
    pub near: Vec<usize>,
}

/// The recorded nodes, with what their diagnosis needs.
pub(super) struct Site {
    pub nodes: Vec<Node>,
    /// For every node and window, the fused values of the neighbours.
    pub peers: Vec<Vec<Option<Peers>>>,
    pub limits: Limits,
    /// Time of the first reading.
    pub first: Wall,
}

impl Site {
    /// Runs the diagnosis over the readings of a node, changed by `fault`. Returns the first fault that was reported,
    /// and since when it exists.
    pub(super) fn watch(&self, index: usize, mut fault: impl FnMut(Wall, f64) -> f64) -> Option<(Fault, Wall)> {
        let node = &self.nodes[index];
        let mut diagnosis: Option<Diagnosis> = None;
        for (at, value) in &node.readings {
            let value = fault(*at, *value);
            let window = (at.millis_after(self.first) as u64 / WINDOW_MS) as usize;
            let observation = Observation::live(&node.channel, value, *at);
            let diagnosis = diagnosis.get_or_insert_with(|| Diagnosis::new(&observation));
            diagnosis.observe(&observation, &self.limits, self.peers[index].get(window).copied().flatten());
            if let Some(verdict) = diagnosis.standing() {
                return Some((verdict.fault, *at));
            }
        }
        None
    }
}

/// A fault that is added to recorded values. Sizes are in the unit of the sensor.
#[derive(Clone, Copy)]
pub(super) enum Injected {
    Offset(f64),
    Stuck,
    /// So much more each hour.
    Drift(f64),
    /// Three values in ten are this much too high.
    Spikes(f64),
    /// Uniform noise of this width.
    Noise(f64),
}

impl Injected {
    /// What a sensor reports instead of `value`, `hours` after its fault began with the value `at_first`.
    pub(super) fn apply(self, value: f64, hours: f64, at_first: f64, rng: &mut Rng) -> f64 {
        match self {
            Self::Offset(offset) => value + offset,
            Self::Stuck => at_first,
            Self::Drift(per_hour) => value + per_hour * hours,
            Self::Spikes(size) if rng.chance(0.3) => value + size,
            Self::Spikes(_) => value,
            Self::Noise(width) => value + width * (rng.unit() - 0.5),
        }
    }
}
