//! The schedule: when each operation is due. It does not depend on the answers to earlier operations (an open loop).

use std::fmt;
use std::num::ParseFloatError;
use std::str::FromStr;
use std::time::Duration;

use sensorctl_values::rng::Rng;

/// Why a text is not a [`Ramp`] or a [`Mix`].
#[derive(Debug, PartialEq, thiserror::Error)]
pub(super) enum ParseError {
    #[error("{0:?} is not FROM..TO")]
    NotARange(String),
    #[error("{0:?}: {1}")]
    Number(String, ParseFloatError),
    #[error("{0:?} is not one of put, get, watch, read")]
    UnknownKind(String),
    #[error("{0:?} is not a share")]
    InvalidShare(String),
    #[error("all shares are zero")]
    AllZero,
}

/// Readings per second over time: constant, or rising in a straight line.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Ramp {
    /// Rate at the start.
    pub from: f64,
    /// Rate at the end.
    pub to: f64,
}

impl FromStr for Ramp {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let (from, to) = text.split_once("..").ok_or_else(|| ParseError::NotARange(text.to_owned()))?;
        Ok(Self { from: parse_rate(from)?, to: parse_rate(to)? })
    }
}

fn parse_rate(text: &str) -> Result<f64, ParseError> {
    text.trim().parse().map_err(|error| ParseError::Number(text.to_owned(), error))
}

impl fmt::Display for Ramp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = rounded(self.from);
        let to = rounded(self.to);
        if self.from == self.to { write!(f, "{from}/s") } else { write!(f, "{from}..{to}/s") }
    }
}

/// Rounds a rate to one decimal place for display.
fn rounded(rate: f64) -> f64 {
    if rate < 10.0 { rate } else { (rate * 10.0).round() / 10.0 }
}

impl Ramp {
    /// Seconds after which the `n`-th reading is due, in a run of `total` seconds.
    fn due_s(&self, n: f64, total: f64) -> f64 {
        let slope = (self.to - self.from) / total;
        if slope.abs() < 1e-9 {
            return n / self.from;
        }
        // Solves n = from t + slope t² / 2 for t, in a form that does not subtract two nearly equal numbers.
        2.0 * n / (self.from + (self.from * self.from + 2.0 * slope * n).max(0.0).sqrt())
    }

    /// Number of readings in a run of this length.
    pub(super) fn readings(&self, duration: Duration) -> u64 {
        ((self.from + self.to) / 2.0 * duration.as_secs_f64()).round() as u64
    }
}

/// Kind of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) enum Kind {
    /// Writes a batch of readings.
    Put,
    /// Reads the loaded channels from a gateway.
    Get,
    /// Opens a stream of changes, waits for the first event, and closes the stream.
    Watch,
    /// Reads the newest checkpoint, which a quorum confirms.
    Read,
}

impl Kind {
    pub(super) const ALL: [Self; 4] = [Self::Put, Self::Get, Self::Watch, Self::Read];

    /// Name on the command line and in results.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Get => "get",
            Self::Watch => "watch",
            Self::Read => "read",
        }
    }
}

/// The share of each kind of operation.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Mix(Vec<(Kind, f64)>);

impl FromStr for Mix {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut parts = Vec::new();
        for part in text.split(',') {
            let (name, share) = part.trim().split_once('=').unwrap_or((part.trim(), "1"));
            let kind = Kind::ALL.into_iter().find(|kind| kind.as_str() == name);
            let kind = kind.ok_or_else(|| ParseError::UnknownKind(name.to_owned()))?;

            let share: f64 = share.parse().map_err(|error| ParseError::Number(part.to_owned(), error))?;
            if !share.is_finite() || share < 0.0 {
                return Err(ParseError::InvalidShare(part.to_owned()));
            }
            parts.push((kind, share));
        }

        if parts.iter().map(|(_, share)| share).sum::<f64>() > 0.0 { Ok(Self(parts)) } else { Err(ParseError::AllZero) }
    }
}

impl Mix {
    fn draw(&self, rng: &mut Rng) -> Kind {
        let mut at = rng.unit() * self.0.iter().map(|(_, share)| share).sum::<f64>();
        for (kind, share) in &self.0 {
            at -= share;
            if at < 0.0 {
                return *kind;
            }
        }
        self.0.last().expect("a mix is not empty").0
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Op {
    /// When it is due, in µs after the start.
    pub due_us: u64,
    pub kind: Kind,
    /// Number of the gateway to send to.
    pub target: usize,
    /// Number of the first reading.
    pub first: u64,
    /// Number of readings; 0 unless this is a write.
    pub batch: usize,
}

/// Settings of a schedule.
#[derive(Clone, Debug)]
pub(super) struct Plan {
    /// Readings per second.
    pub ramp: Ramp,
    /// Length of the run.
    pub duration: Duration,
    /// Number of readings in one request.
    pub batch: usize,
    /// Kinds of operations.
    pub mix: Mix,
    /// Number of gateways to send to.
    pub targets: usize,
    /// Seed from which kinds and gateways are drawn.
    pub seed: u64,
}

impl Plan {
    /// All operations, in the order in which they are due. An operation that writes nothing counts as one reading.
    pub(super) fn ops(&self) -> impl Iterator<Item = Op> {
        let plan = self.clone();
        let mut rng = Rng::new(self.seed);
        let total_s = self.duration.as_secs_f64();
        let readings = self.ramp.readings(self.duration);
        let mut scheduled = 0u64;
        let mut first = 0u64;

        std::iter::from_fn(move || {
            if scheduled >= readings {
                return None;
            }

            let due_us = (plan.ramp.due_s(scheduled as f64, total_s) * 1e6) as u64;
            let kind = plan.mix.draw(&mut rng);
            let batch = if kind == Kind::Put { plan.batch } else { 0 };
            let op = Op { due_us, kind, target: rng.below(plan.targets), first, batch };

            scheduled += batch.max(1) as u64;
            first += batch as u64;
            Some(op)
        })
    }

    /// Maximum delay in µs at which an operation still counts as on time: the interval at the highest rate, and at
    /// least 1 ms.
    pub(crate) fn lateness_allowed_us(&self) -> u64 {
        let fastest = self.ramp.from.max(self.ramp.to) / self.batch as f64;
        ((1e6 / fastest) as u64).max(1000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(ramp: &str, mix: &str, batch: usize) -> Plan {
        let ramp = ramp.parse().unwrap();
        Plan { ramp, duration: Duration::from_secs(10), batch, mix: mix.parse().unwrap(), targets: 3, seed: 1 }
    }

    #[test]
    fn a_rate_is_shown_with_one_digit_after_the_point() {
        let shown = |from: f64, to: f64| Ramp { from, to }.to_string();
        assert_eq!((shown(835.4190259, 835.4190259), shown(0.25, 2000.0)), ("835.4/s".into(), "0.25..2000/s".into()));
    }

    #[test]
    fn a_constant_rate_is_evenly_spaced() {
        let ops: Vec<Op> = plan("100..100", "put", 1).ops().collect();
        assert_eq!(ops.len(), 1000);
        assert!(ops.windows(2).all(|pair| (9_999..=10_001).contains(&(pair[1].due_us - pair[0].due_us))));
        assert_eq!((ops[999].first, ops[999].batch), (999, 1));
    }

    #[test]
    fn a_ramp_rises_in_a_straight_line() {
        let ops: Vec<Op> = plan("0..200", "put", 1).ops().collect();
        assert_eq!(ops.len(), 1000);
        let by_half = ops.iter().filter(|op| op.due_us < 5_000_000).count();
        assert!((249..=251).contains(&by_half), "a quarter of a triangle lies in its first half: {by_half}");
        assert!(ops.iter().all(|op| op.due_us <= 10_000_000));
    }

    #[test]
    fn batches_carry_the_rate_in_fewer_requests() {
        let ops: Vec<Op> = plan("100..100", "put", 50).ops().collect();
        assert_eq!((ops.len(), ops[19].first, ops[1].due_us), (20, 950, 500_000));
    }

    #[test]
    fn a_mix_is_kept() {
        let ops: Vec<Op> = plan("100..100", "put=3,get=1", 1).ops().collect();
        let gets = ops.iter().filter(|op| op.kind == Kind::Get).count();
        assert!((200..300).contains(&gets), "{gets}");
        assert!(
            "put=0".parse::<Mix>().unwrap_err().to_string().contains("zero")
                && "pull=1".parse::<Mix>().unwrap_err().to_string().contains("not one of")
        );
        assert!("5".parse::<Ramp>().unwrap_err().to_string().contains("FROM..TO"));
    }
}
