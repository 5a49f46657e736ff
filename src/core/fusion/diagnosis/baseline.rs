//! The baseline of a sensor: its usual distance from its peers, as a line over their level, and its scatter around that.

use serde::{Deserialize, Serialize};

use crate::fusion::diagnosis::Peers;
use crate::fusion::diagnosis::distance::Gauge;
use crate::fusion::moments::Moments;

/// Averages that make a baseline: two days by default.
const COMPLETE: u32 = 48;
/// Of a sensor whose accuracy is unknown, nothing is usual before so many.
const LEAST: u32 = 3;
/// Whether a sensor follows its peers is known after so many.
const FOLLOWS_AFTER: u32 = 12;
/// A sensor is away at so many times its scatter.
const LIMIT: f64 = 5.0;
/// The limit grows by this part for each time that the averages so far fit into those that are missing.
const EARLY: f64 = 0.25;
/// No scatter is less than this part of the standard deviation of the level.
const SCATTER_MIN: f64 = 0.02;
/// A variance has doubled at so many standard deviations of the learned levels from their mean.
const DOUBLES_AT: f64 = 2.8;
/// However little the level varied, a slope is not taken to be wrong by more than this.
const SLOPE_ERROR_MAX: f64 = 0.1;
/// A sensor follows its peers if its distance varies by less than this part of what their level does.
const FOLLOWS: f64 = 0.5;

/// What was learned from the first averages of a sensor's distance.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Baseline {
    /// Of the peers' level and the distance.
    line: Moments,
    /// The mean uncertainty of that level.
    peers_sigma: f32,
}

impl Baseline {
    /// Whether nothing more is learned.
    pub fn is_complete(&self) -> bool {
        self.line.count() >= COMPLETE
    }

    /// Takes an average, and those before it that were held back.
    pub fn learn(&mut self, distance: f64, peers: Peers, pending: &Moments) {
        self.peers_sigma += (peers.sigma as f32 - self.peers_sigma) / (self.line.count() + 1) as f32;
        self.line.merge(pending);
        self.line.add(peers.value, distance);
    }

    /// The mean distance.
    pub fn mean(&self) -> f64 {
        self.line.means().1
    }

    /// The distance that is usual at a level.
    pub fn expected(&self, level: f64) -> f64 {
        self.line.at(level)
    }

    /// The same, less and plus two scatters.
    pub fn usual(&self, level: f64) -> [f64; 2] {
        [-2.0, 2.0].map(|times| self.expected(level) + times * self.line.scatter())
    }

    /// How far a distance is from the usual one, in limits; no limit is below that of the gauge. 0 while nothing is usual.
    pub fn off(&self, distance: f64, level: f64, gauge: &Gauge) -> f64 {
        if self.line.count() < if gauge.is_claimed { 1 } else { LEAST } {
            return 0.0;
        }
        let (mut off, mut limit) = (distance - self.expected(level), LIMIT * self.scatter(level));
        if !self.is_complete() {
            // A few hours tell little of the slope and the scatter of a day.
            let plain = distance - self.mean();
            off = if plain.abs() < off.abs() { plain } else { off };
            limit *= 1.0 + EARLY * (f64::from(COMPLETE) / f64::from(self.line.count()) - 1.0);
        }
        off / limit.max(gauge.least()).max(f64::MIN_POSITIVE)
    }

    /// A distance must grow by more than this to be a drift: the peers' level is no surer.
    pub fn least_growth(&self) -> f64 {
        3.0 * f64::from(self.peers_sigma)
    }

    /// The scatter at a level, if the sensor is known to follow its peers. Of angles, `turn` is a full turn.
    pub fn following(&self, level: f64, turn: Option<f64>) -> Option<f64> {
        let (level_varies, distance_varies) = self.line.deviations();
        let follows = distance_varies < FOLLOWS * turn.map_or(level_varies, |turn| turn / 8.0);
        (self.line.count() >= FOLLOWS_AFTER && follows).then(|| self.scatter(level))
    }

    /// That of a line grows with the distance from the middle of its data.
    fn scatter(&self, level: f64) -> f64 {
        let ((middle, _), (varies, _)) = (self.line.means(), self.line.deviations());
        let own = self.line.scatter().max(f64::from(self.peers_sigma)).max(SCATTER_MIN * varies);
        let more = (own / (DOUBLES_AT * varies)).min(SLOPE_ERROR_MAX) * (level - middle);
        (own * own + more * more).sqrt()
    }
}
