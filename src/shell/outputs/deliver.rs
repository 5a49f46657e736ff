//! What a target is, and how points get there of which it refuses some.
//!
//! A refusal is blamed on a point only if the target takes other data right before and after it. A target that refuses
//! everything is down, and all points wait.

use std::time::Duration;

use crate::outputs::points::Point;
use sensorctl_core::series::{Header, Series};

/// A server error may be chance. It is blamed on a point only after this many failed deliveries in a row, and if that
/// point fails this many times while other data is taken in between.
const FAILURES_MIN: u32 = 3;
const REPEATS: u32 = 5;
/// Points of different series that are tried alone, to learn whether a target takes anything.
const SAMPLES: usize = 4;

/// A target.
pub trait Output: Send + Sync + 'static {
    /// Sends these points, which are in the order of their times. None of them asks whether the target is there.
    fn send(&self, points: &[Point]) -> impl Future<Output = Sent> + Send;

    /// Whether it gets whole blocks of the history by [`keep`](Self::keep), and no points. Files do.
    const HAS_BLOCKS: bool = false;

    /// Keeps what a block holds. It may come again, and is the same then.
    fn keep(&self, _block: &Header, _samples: Series) -> impl Future<Output = Result<(), Down>> + Send {
        async { Err("it takes no blocks".to_owned().into()) }
    }

    /// For a target that may or may not acknowledge what it gets: says whether it has so far, to any gateway, and
    /// returns whether it has by now.
    fn acknowledges(&self, _has_before: bool) -> bool {
        false
    }
}

/// What came of points.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Sent {
    /// The target has them.
    Taken,
    /// The target has judged each point, and has all but this many.
    AllBut(usize, String),
    /// The target cannot take any points now.
    Later(Down),
    /// The target refuses the request: because of some point, or because it refuses everything.
    Refused(String),
    /// The target has failed: by itself, or because of some point.
    Failed(String),
    /// Refused since some points are too old. Earlier points are too old as well.
    TooOld(String),
}

/// Why a target takes nothing now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Down {
    pub why: String,
    /// How long the target wants to be left alone.
    pub retry_after: Option<Duration>,
}

impl From<String> for Down {
    fn from(why: String) -> Self {
        Self { why, retry_after: None }
    }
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

    fn refuse(&mut self, count: usize, why: String) {
        self.add(Self { taken: 0, refused: count, why: Some(why) });
    }
}

/// Sends to a target, and knows what it took last.
pub struct Deliverer<O> {
    pub output: O,
    /// A point that the target has taken. Whether it takes that again shows whether it takes anything.
    control: Option<Point>,
    /// Deliveries in a row that ended in a server error.
    failures: u32,
}

impl<O: Output> Deliverer<O> {
    pub fn new(output: O) -> Self {
        Self { output, control: None, failures: 0 }
    }

    /// Sends points. Of those that are refused together each half is tried, until the culprits stand alone.
    ///
    /// # Errors
    /// Why the target takes nothing now. It may have some of the points.
    pub async fn deliver(&mut self, points: &[Point]) -> Result<Delivered, Down> {
        let (mut delivered, mut waiting) = (Delivered::default(), vec![points]);
        let (mut too_old, mut is_up) = (None, false);
        while let Some(part) = waiting.pop() {
            // After an outage of days there may be a million of them.
            let (old, part) = part.split_at(part.partition_point(|point| Some(point.at) <= too_old));
            delivered.refused += old.len();
            if part.is_empty() {
                continue;
            }
            let sent = self.output.send(part).await;
            match sent {
                Sent::Taken => {
                    delivered.taken += part.len();
                    (self.control, is_up) = (part.last().cloned(), true);
                }
                Sent::AllBut(refused, why) => {
                    if refused == part.len() {
                        self.check(points, &why).await?;
                    }
                    delivered.taken += part.len() - refused;
                    delivered.refuse(refused, why);
                }
                Sent::Later(down) => return Err(down),
                Sent::Failed(why) if self.failures < FAILURES_MIN => {
                    self.failures += 1;
                    return Err(why.into());
                }
                // The target may have come back just now, so the same points are tried again.
                Sent::Refused(why) | Sent::Failed(why) if !is_up => {
                    self.check(points, &why).await?;
                    is_up = true;
                    waiting.push(part);
                }
                Sent::Refused(_) | Sent::Failed(_) | Sent::TooOld(_) if part.len() > 1 => {
                    let (first, second) = part.split_at(part.len() / 2);
                    waiting.extend([second, first]);
                }
                Sent::Refused(why) => delivered.add(self.blame(part, 1, why).await?),
                Sent::Failed(why) => delivered.add(self.blame(part, REPEATS, why).await?),
                Sent::TooOld(why) => {
                    delivered.refuse(1, why);
                    too_old = Some(part[0].at);
                }
            }
        }
        self.failures = 0;
        Ok(delivered)
    }

    /// Sends a refused point again, each time between two that the target takes.
    async fn blame(&mut self, point: &[Point], repeats: u32, why: String) -> Result<Delivered, Down> {
        self.check(&[], &why).await?;
        for _ in 0..repeats {
            match self.output.send(point).await {
                Sent::Taken => return Ok(Delivered { taken: 1, ..Delivered::default() }),
                Sent::Later(down) => return Err(down),
                _ => self.check(&[], &why).await?,
            }
        }
        Ok(Delivered { taken: 0, refused: 1, why: Some(why) })
    }

    /// Makes sure that the target takes something: the point that it took last, or else one of `points`.
    async fn check(&mut self, points: &[Point], why: &str) -> Result<(), Down> {
        let mut samples: Vec<&Point> = self.control.iter().collect();
        // Only the first of a series: Prometheus takes no earlier point after a later one.
        for point in points.iter().filter(|_| self.control.is_none()) {
            if samples.len() < SAMPLES && samples.iter().all(|other| other.labels != point.labels) {
                samples.push(point);
            }
        }
        for sample in samples.into_iter().cloned().collect::<Vec<_>>() {
            match self.output.send(std::slice::from_ref(&sample)).await {
                // To call a point too old, the target has to read it.
                Sent::Taken | Sent::TooOld(_) => {
                    self.control = Some(sample);
                    return Ok(());
                }
                Sent::Later(down) => return Err(down),
                Sent::AllBut(..) | Sent::Refused(_) | Sent::Failed(_) => {}
            }
        }
        // The control may be what it refuses by now. The next delivery tries others.
        self.control = self.control.take().filter(|_| points.len() <= 1);
        Err(why.to_owned().into())
    }
}
