//! Sends points in requests that suit the link, and finds the points that a target refuses.
//!
//! Invariant: a point is skipped only if the target has named the reason, or accepts other data right before and after it
//! refuses that point. A target that refuses everything is down, and all points wait.

use std::collections::{HashMap, HashSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use crate::outputs::output::{Down, Outcome, Output, Refusal, Tally};
use crate::outputs::points::{Labels, Point, PointKind};
use sensorctl_runtime::clock::Clock;
use sensorctl_values::time::Wall;

/// A server error may be transient. It is blamed on a point only after this many consecutive failed deliveries, and if
/// the point fails this many times while other data is accepted in between.
const FAILURES_MIN: u32 = 3;
const REPEATS: u32 = 5;
/// Points of different series that are tried alone, to learn whether a target accepts anything.
const SAMPLES: usize = 4;
/// Points per request: initial, maximum, minimum on a slow link, and minimum after timeouts.
const REQUEST_FIRST: usize = 1_000;
const REQUEST_MAX: usize = 5_000;
const REQUEST_SLOW: usize = 500;
const REQUEST_MIN: usize = 10;
/// A delivery is to take about this long, since live readings wait for it.
const TIME_SLICE: Duration = Duration::from_secs(2);
/// Series whose newest time is remembered.
const SERIES_MAX: usize = 200_000;

/// Sends to one target.
pub(super) struct Deliverer {
    output: Arc<dyn Output>,
    clock: Clock,
    request_size: usize,
    /// The target refuses requests with more points.
    request_limit: usize,
    /// A previously accepted point, resent to test whether the target accepts anything.
    control: Option<Point>,
    /// Deliveries in a row that ended in a server error.
    failures: u32,
    /// The newest accepted time of each series, if the target needs order.
    newest: HashMap<Labels, Wall>,
    /// The time of each series' last bad reading that was too old for the target.
    suspended: HashMap<Labels, Wall>,
}

/// One attempt to deliver a prefix of the points.
pub(super) struct Attempt<'a> {
    points: &'a [Point],
    /// Points of these times may have been sent before, without a record of it.
    maybe_sent: Range<Wall>,
    /// This many of the first points need not be sent again.
    pub done: usize,
    pub tally: Tally,
    /// Later points that are not sent: `None` if the target has them, or else why it would refuse them.
    settled: HashMap<usize, Option<String>>,
    is_up: bool,
    has_searched: bool,
    /// The index up to which the target was queried for stored points, and whether it responded.
    queried: usize,
    knows_stored: bool,
}

impl<'a> Attempt<'a> {
    /// `points` are in the order of their times.
    pub(super) fn new(points: &'a [Point], maybe_sent: Range<Wall>) -> Self {
        Self {
            points,
            maybe_sent,
            done: 0,
            tally: Tally::default(),
            settled: HashMap::new(),
            is_up: false,
            has_searched: false,
            queried: 0,
            knows_stored: false,
        }
    }

    /// Whether a new time begins at this index. Progress can be recorded only there.
    fn is_boundary(&self, index: usize) -> bool {
        index > 0 && self.points.get(index).is_none_or(|point| point.at != self.points[index - 1].at)
    }

    fn finish(&mut self, end: usize) {
        for index in self.done..end {
            let point = &self.points[index];
            let is_repeat = !self.knows_stored && self.maybe_sent.contains(&point.at);
            match self.settled.remove(&index) {
                Some(Some(why)) if !point.is_end_marker() && !is_repeat => {
                    self.tally.skip(1, &why);
                }
                Some(_) => self.tally.repeated += 1,
                None => {}
            }
        }
        self.done = end;
    }
}

/// What follows a request.
enum Next {
    Repeat,
    Bisect,
    Continue,
}

impl Deliverer {
    pub(super) fn new(output: Arc<dyn Output>, clock: Clock) -> Self {
        Self {
            output,
            clock,
            request_size: REQUEST_FIRST,
            request_limit: REQUEST_MAX,
            control: None,
            failures: 0,
            newest: HashMap::new(),
            suspended: HashMap::new(),
        }
    }

    pub(super) fn request_size(&self) -> usize {
        self.request_size
    }

    pub(crate) fn needs_order(&self) -> bool {
        self.output.needs_order()
    }

    /// Sends about one request of points. A refused request is bisected until the refused points stand alone.
    ///
    /// # Errors
    /// Why the target is unavailable. `attempt` records what was delivered before the failure.
    pub(super) async fn deliver(&mut self, attempt: &mut Attempt<'_>) -> Result<(), Down> {
        let points = attempt.points;
        let Some(end) = (self.request_size.min(points.len())..=points.len()).find(|at| attempt.is_boundary(*at)) else {
            return Ok(());
        };
        let deadline = self.clock.now().mono + TIME_SLICE;

        // A stack of the ends of the parts to send. Bisection pushes the middle of a refused part.
        let mut ends = vec![end];
        while let Some(&end) = ends.last() {
            if end <= attempt.done {
                ends.pop();
                continue;
            }
            if attempt.is_boundary(attempt.done) && self.clock.now().mono >= deadline {
                break;
            }

            let end = end.min(attempt.done + self.request_size);
            let indexes: Vec<usize> = (attempt.done..end).filter(|at| !attempt.settled.contains_key(at)).collect();
            match self.send_part(attempt, &indexes).await? {
                Next::Repeat => {}
                Next::Bisect => ends.push(indexes[indexes.len() / 2]),
                Next::Continue => attempt.finish(end),
            }
        }

        self.failures = 0;
        Ok(())
    }

    /// Sends the attempt's points at `indexes` in one request, and accounts for the outcome.
    async fn send_part(&mut self, attempt: &mut Attempt<'_>, indexes: &[usize]) -> Result<Next, Down> {
        let part: Vec<Point> = indexes.iter().map(|index| attempt.points[*index].clone()).collect();
        if part.is_empty() {
            return Ok(Next::Continue);
        }

        let began = self.clock.now().mono;
        match self.output.send(&part).await {
            Outcome::Accepted => {
                self.adapt_size(part.len(), self.clock.now().mono.since(began));
                attempt.tally.accepted += part.len();
                attempt.is_up = true;
                self.on_accepted(part);
            }
            Outcome::PartlyAccepted(refused, why) => {
                if refused >= part.len() {
                    self.check(&attempt.points[attempt.done..], &why).await?;
                }
                attempt.tally.accepted += part.len().saturating_sub(refused);
                attempt.tally.skip(refused, &why);
            }
            Outcome::Refused(refusal, why) => return self.on_refused(attempt, indexes, &part, refusal, why).await,
            Outcome::RetryLater(down) => {
                if down.timed_out {
                    self.request_size = (part.len() / 4).max(REQUEST_MIN).min(self.request_limit);
                }
                return Err(down);
            }
            Outcome::WrongService(why) => return Err(why.into()),
        }
        Ok(Next::Continue)
    }

    /// Decides how to go on after the target has refused `part`, the attempt's points at `indexes`.
    async fn on_refused(
        &mut self,
        attempt: &mut Attempt<'_>,
        indexes: &[usize],
        part: &[Point],
        refusal: Refusal,
        why: String,
    ) -> Result<Next, Down> {
        match refusal {
            Refusal::TooOld if !attempt.has_searched => {
                attempt.has_searched = true;
                let expired = self.count_expired(&attempt.points[attempt.done..]).await?;
                self.skip_expired(&attempt.points[attempt.done..][..expired], &why, &mut attempt.tally);
                attempt.done += expired;
                return Ok(Next::Repeat);
            }
            Refusal::OutOfOrder | Refusal::Conflict if indexes[indexes.len() - 1] >= attempt.queried => {
                self.settle_conflicts(attempt, indexes, part, refusal, &why).await;
                return Ok(Next::Repeat);
            }
            Refusal::TooLarge if part.len() > REQUEST_MIN => {
                self.request_limit = part.len() / 2;
                self.request_size = self.request_limit;
                return Ok(Next::Repeat);
            }
            Refusal::ServerError if self.failures < FAILURES_MIN => {
                self.failures += 1;
                return Err(why.into());
            }
            // The target may have come back just now, so the same points are tried again.
            Refusal::Invalid | Refusal::ServerError | Refusal::TooLarge if !attempt.is_up => {
                self.check(&attempt.points[attempt.done..], &why).await?;
                attempt.is_up = true;
                return Ok(Next::Repeat);
            }
            _ if part.len() > 1 => return Ok(Next::Bisect),

            // From here on, `part` is a single point.
            //
            // Checkpoints share a millisecond while the leader's stamps are ahead of its clock. The target keeps the
            // first one's estimate, and the others count as duplicates.
            Refusal::Conflict if part[0].what == PointKind::Estimate => attempt.tally.repeated += 1,
            Refusal::TooOld => self.skip_expired(part, &why, &mut attempt.tally),
            Refusal::OutOfOrder | Refusal::Conflict => drop(attempt.settled.insert(indexes[0], Some(why))),
            Refusal::Invalid | Refusal::TooLarge => self.confirm_invalid(part, 1, &why, &mut attempt.tally).await?,
            Refusal::ServerError => self.confirm_invalid(part, REPEATS, &why, &mut attempt.tally).await?,
        }
        Ok(Next::Continue)
    }

    /// Takes out the points that the target has or is sure to refuse, which would otherwise cost two requests each.
    async fn settle_conflicts(
        &self,
        attempt: &mut Attempt<'_>,
        indexes: &[usize],
        part: &[Point],
        refusal: Refusal,
        why: &str,
    ) {
        let stored = self.output.stored(part).await;
        attempt.queried = indexes[indexes.len() - 1] + 1;
        attempt.knows_stored = stored.is_some();
        for (at, (index, point)) in indexes.iter().zip(part).enumerate() {
            let is_overtaken = self.newest.get(&point.labels).is_some_and(|newest| point.at < *newest);
            if stored.as_ref().is_some_and(|stored| stored[at]) {
                attempt.settled.insert(*index, None);
            } else if refusal == Refusal::OutOfOrder && is_overtaken {
                attempt.settled.insert(*index, Some(why.to_owned()));
            }
        }
    }

    /// Counts the points that are too old for the target as skipped, unless they hold no measurement. When a device goes
    /// offline and returns, its bad reading and the resumed value follow its last report by a millisecond each.
    fn skip_expired(&mut self, points: &[Point], why: &str, tally: &mut Tally) {
        if self.suspended.len() > SERIES_MAX {
            self.suspended.clear();
        }

        let mut lost = 0;
        for point in points {
            if point.what == PointKind::Reading && point.value.number().is_none() {
                self.suspended.insert(point.labels.clone(), point.at);
            } else if self.suspended.remove(&point.labels).is_none_or(|time| point.at.millis_after(time) != 1) {
                lost += 1;
            }
        }
        tally.skip(lost, why);
    }

    /// The number of points before the boundary of the target's retention, by binary search.
    async fn count_expired(&self, points: &[Point]) -> Result<usize, Down> {
        let mut unknown = 0..points.len();
        // Most batches of an import have expired as a whole.
        let mut index = points.len() - 1;
        while !unknown.is_empty() {
            match self.output.probe_time(&points[index]).await {
                Outcome::Refused(Refusal::TooOld, _) => unknown.start = index + 1,
                Outcome::Accepted | Outcome::PartlyAccepted(..) | Outcome::Refused(..) => unknown.end = index,
                Outcome::RetryLater(down) => return Err(down),
                Outcome::WrongService(why) => return Err(why.into()),
            }
            index = unknown.start.midpoint(unknown.end);
        }
        Ok(unknown.start)
    }

    fn on_accepted(&mut self, points: Vec<Point>) {
        self.control = points.iter().rfind(|point| !point.is_end_marker()).cloned().or(self.control.take());
        if self.output.needs_order() {
            if self.newest.len() > SERIES_MAX {
                self.newest.clear();
            }
            self.newest.extend(points.into_iter().map(|point| (point.labels, point.at)));
        }
    }

    fn adapt_size(&mut self, sent: usize, elapsed: Duration) {
        let size = self.request_size;
        // The time of a small request is mostly latency, which a still smaller one would not save.
        let quick = if size < REQUEST_SLOW { TIME_SLICE * 4 } else { TIME_SLICE / 2 };
        if sent >= size && elapsed < quick {
            self.request_size = (size * 2).min(self.request_limit);
        } else if elapsed > TIME_SLICE * 2 && size > REQUEST_SLOW {
            self.request_size = (size / 2).max(REQUEST_SLOW);
        }
    }

    /// Resends a refused point, each time between two points that the target accepts.
    async fn confirm_invalid(
        &mut self,
        point: &[Point],
        repeats: u32,
        why: &str,
        tally: &mut Tally,
    ) -> Result<(), Down> {
        self.check(&[], why).await?;
        for _ in 0..repeats {
            match self.output.send(point).await {
                Outcome::Accepted => {
                    tally.accepted += 1;
                    return Ok(());
                }
                Outcome::RetryLater(down) => return Err(down),
                Outcome::WrongService(why) => return Err(why.into()),
                Outcome::PartlyAccepted(..) | Outcome::Refused(..) => self.check(&[], why).await?,
            }
        }
        tally.skip(1, why);
        Ok(())
    }

    /// Makes sure that the target accepts something: the point that it accepted last, or else one of `points`.
    async fn check(&mut self, points: &[Point], why: &str) -> Result<(), Down> {
        // Also try a later point: with only one series, the only sample is its first point, which may be the invalid
        // one.
        let later = if self.output.needs_order() { points.get(1) } else { points.iter().skip(1).next_back() };
        let later = later.filter(|point| !point.is_end_marker()).cloned();
        for sample in self.control.clone().into_iter().chain(samples(points)).chain(later) {
            match self.output.send(std::slice::from_ref(&sample)).await {
                // These refusals prove that the target has parsed the point.
                Outcome::Accepted | Outcome::Refused(Refusal::TooOld | Refusal::OutOfOrder | Refusal::Conflict, _) => {
                    self.control = Some(sample);
                    return Ok(());
                }
                Outcome::RetryLater(down) => return Err(down),
                Outcome::PartlyAccepted(..) | Outcome::Refused(..) | Outcome::WrongService(_) => {}
            }
        }
        Err(why.to_owned().into())
    }
}

/// The first point of each of a few series, so that sending them alone keeps every series in order.
fn samples(points: &[Point]) -> Vec<Point> {
    let mut series = HashSet::new();
    let firsts: Vec<&Point> = points.iter().filter(|it| !it.is_end_marker() && series.insert(&it.labels)).collect();
    let step = firsts.len().div_ceil(SAMPLES).max(1);
    firsts.into_iter().rev().step_by(step).cloned().collect()
}

#[cfg(test)]
pub(super) mod tests;
