//! The confidence scores of faults, which evidence raises and clean readings lower.

use serde::{Deserialize, Serialize};

use crate::diagnosis::MEMORY;
use sensorctl_values::reading::fault::Fault;
use sensorctl_values::time::Wall;

/// A fault becomes active at this score.
pub(crate) const ACTIVE_SCORE: f64 = 0.5;
/// A fault clears below this score.
pub(crate) const CLEARED_SCORE: f64 = 0.1;

/// The score of each kind of fault, from 0 to 1, and since when it is active.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(super) struct Scores {
    scores: [f32; Fault::ALL.len()],
    /// Meaningless for an inactive fault.
    since: [Wall; Fault::ALL.len()],
    /// A bit for each active fault.
    #[serde(rename = "standing")]
    active: u8,
}

impl Scores {
    /// The score of a fault.
    pub(super) fn of(&self, fault: Fault) -> f64 {
        f64::from(self.scores[fault as usize])
    }

    /// The active fault with the highest score among those that `is_wanted` accepts, with its score and start time.
    /// Statistical faults rank below all others.
    pub(super) fn active(&self, is_wanted: impl Fn(Fault) -> bool) -> Option<(Fault, f64, Wall)> {
        let active = Fault::ALL.into_iter().filter(|fault| self.is_active(*fault) && is_wanted(*fault));
        let fault = active
            .max_by(|a, b| b.is_statistical().cmp(&a.is_statistical()).then(self.of(*a).total_cmp(&self.of(*b))))?;
        Some((fault, self.of(fault), self.since[fault as usize]))
    }

    /// Whether a fault is active.
    pub(super) fn is_active(&self, fault: Fault) -> bool {
        self.active & (1 << fault as u8) != 0
    }

    /// Moves a score towards 1 or 0.
    pub(super) fn weigh(&mut self, fault: Fault, evidence: bool, at: Wall) {
        let score = self.of(fault);
        self.set(fault, score + (f64::from(u8::from(evidence)) - score) / f64::from(MEMORY), at);
    }

    /// Sets a score.
    pub(super) fn set(&mut self, fault: Fault, score: f64, at: Wall) {
        self.scores[fault as usize] = score as f32;
        if score >= ACTIVE_SCORE && !self.is_active(fault) {
            self.since[fault as usize] = at;
            self.active |= 1 << fault as u8;
        } else if score < CLEARED_SCORE {
            self.active &= !(1 << fault as u8);
        }
    }
}
