//! What a target is, and how points get there of which it refuses some.

use crate::outputs::points::Point;
use sensorctl_core::series::{Header, Series};

/// A target.
pub trait Output: Send + Sync + 'static {
    /// Sends these points, which are in the order of their times. None of them asks whether the target would take some.
    fn send(&self, points: &[Point]) -> impl Future<Output = Sent> + Send;

    /// Whether it gets whole blocks of the history by [`keep`](Self::keep), and no points. Files do.
    const HAS_BLOCKS: bool = false;

    /// Keeps what a block holds. It may come again, and is the same then.
    fn keep(&self, _block: &Header, _samples: Series) -> impl Future<Output = Sent> + Send {
        async { Sent::Refused("it takes no blocks".to_owned()) }
    }
}

/// What came of points.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sent {
    /// The target has them.
    Taken,
    /// The target cannot take any points now, with the reason.
    Later(String),
    /// The target will never take all of these points, with the reason.
    Refused(String),
    /// Refused since some points are too old. Earlier points are too old as well.
    TooOld(String),
}

/// What became of points that need not be sent again.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Delivered {
    pub taken: usize,
    pub refused: usize,
    /// Why the first of them was refused.
    pub why: Option<String>,
}

impl Delivered {
    /// Adds what became of others.
    pub fn add(&mut self, other: Self) {
        self.taken += other.taken;
        self.refused += other.refused;
        self.why = self.why.take().or(other.why);
    }
}

/// Sends points. Of those that are refused together each half is tried, until the culprits stand alone.
pub async fn deliver(output: &impl Output, points: &[Point]) -> Result<Delivered, String> {
    let mut delivered = Delivered::default();
    let mut waiting = vec![points];
    let mut too_old = None;
    while let Some(part) = waiting.pop() {
        // After an outage of days there may be a million of them.
        let (old, part) = part.split_at(part.partition_point(|point| Some(point.at) <= too_old));
        delivered.refused += old.len();
        if part.is_empty() {
            continue;
        }
        match output.send(part).await {
            Sent::Taken => delivered.taken += part.len(),
            Sent::Later(why) => return Err(why),
            Sent::Refused(_) | Sent::TooOld(_) if part.len() > 1 => {
                let (first, second) = part.split_at(part.len() / 2);
                waiting.extend([second, first]);
            }
            Sent::Refused(why) => {
                delivered.refused += 1;
                delivered.why.get_or_insert(why);
            }
            Sent::TooOld(why) => {
                delivered.refused += 1;
                delivered.why.get_or_insert(why);
                too_old = Some(part[0].at);
            }
        }
    }
    Ok(delivered)
}
