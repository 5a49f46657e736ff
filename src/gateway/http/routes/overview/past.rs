//! Each room's history chart: 90 points, from the history of its sensors.
//!
//! Points are computed once for all clients, and again after a correction, a change of rules, or expiry. A slow
//! computation continues in the background and serves the next request.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use super::stops::Stops;
use crate::http::chart_cache::{ChartCache, Lines, Point};
use crate::http::error::Failure;
use crate::http::history::past::load_all;
use crate::http::state::Api;
use crate::offload::offload;
use crate::spans::Spans;
use crate::status::rooms::rounded;
use sensorctl_api::overview::Line;
use sensorctl_api::rfc3339;
use sensorctl_core::data::system;
use sensorctl_core::node::Node;
use sensorctl_fusion::estimate::{Contribution, Estimate, Status, Subject};
use sensorctl_runtime::task;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// Points per chart.
const POINTS: u64 = 90;
/// From this length on, a step without a value is never bridged as jitter.
const LONG_STEP_MS: u64 = 15 * 60_000;
/// Time allowed for readings of other gateways to arrive.
const SETTLED_MS: u64 = 3000;
/// How long a response waits for points that are not computed yet.
const FILL_TIMEOUT: Duration = Duration::from_millis(500);
/// Cache lifetime of points as a multiple of their computation time, clamped to the limits below.
const LIFETIME_FACTOR: u32 = 100;
const LIFETIME: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(600)];
/// Maximum number of cached step lengths, and of points for each.
const STEPS_MAX: usize = 8;
const SLOTS_MAX: usize = 1000;

/// The equal-length intervals that a chart shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::http) struct Window {
    step: u64,
    first: u64,
    last: u64,
}

impl Window {
    /// The intervals that cover `span` and end at `now`.
    pub(crate) fn new(span: Duration, now: Wall) -> Self {
        let step = (span.as_millis() as u64 / POINTS).max(1000);
        let last = now.as_millis() / step;
        Self { step, first: last.saturating_sub(POINTS - 1), last }
    }

    fn start(self, slot: u64) -> Wall {
        Wall::from_millis(slot * self.step)
    }
}

impl ChartCache {
    /// Computes the window's missing points for these rooms, or briefly waits for the task that does.
    pub(crate) async fn prepare(&self, api: &Api, window: Window, rooms: &[&Subject], now: Wall) {
        let filled = async {
            let filling = self.filling.clone().lock_owned().await;
            let rooms: BTreeSet<Subject> = rooms.iter().map(|subject| (*subject).clone()).collect();
            let Ok(revision) = api.node.inspect(|node, _| revision(node)).await else { return };
            let Some((from, to)) = self.outdated(api, revision, window, &rooms, now) else { return };

            let past = self.clone();
            let guard = api.node.guard().clone();
            let api = api.clone();
            let fill = async move {
                let _filling = filling;
                if let Err(why) = past.fill(&api, window, (from, to), rooms).await {
                    tracing::debug!(?why, "no history for the chart");
                }
            };
            // The task runs to completion even if no request waits for it.
            let _ = task::spawn(async move { guard.run_async(pin!(offload(fill))).await }).await;
        };
        let _ = tokio::time::timeout(FILL_TIMEOUT, filled).await;
    }

    /// The first and last finished intervals that are not computed yet.
    fn outdated(
        &self,
        api: &Api,
        revision: u64,
        window: Window,
        rooms: &BTreeSet<Subject>,
        now: Wall,
    ) -> Option<(u64, u64)> {
        let mut all = self.lines();
        if !all.contains_key(&window.step) && all.len() >= STEPS_MAX {
            all.pop_first();
        }
        let lines = all.entry(window.step).or_default();
        if !rooms.iter().all(|room| lines.rooms.contains_key(room)) || lines.slots.len() > SLOTS_MAX {
            *lines = Lines::default();
        }

        let rules = api.node.rules().get();
        let is_same = lines.basis.as_ref().is_some_and(|basis| Arc::ptr_eq(&basis.0, &rules) && basis.1 == revision);
        if !is_same || lines.expires.is_some_and(|expires| expires <= api.node.clock().now().mono) {
            // The old points of the window are shown until the new ones are there.
            let mut rooms = std::mem::take(&mut lines.rooms);
            for points in rooms.values_mut() {
                points.retain(|slot, _| (window.first..=window.last).contains(slot));
            }
            *lines = Lines {
                rooms,
                basis: Some((rules, revision)),
                missing: std::mem::take(&mut lines.missing),
                ..Lines::default()
            };
        }

        let first_unsettled = now.as_millis().saturating_sub(SETTLED_MS) / window.step;
        let mut missing =
            (window.first..first_unsettled.min(window.last + 1)).filter(|slot| !lines.slots.contains(slot));
        let first = missing.next()?;
        Some((first, missing.next_back().unwrap_or(first)))
    }

    async fn fill(
        &self,
        api: &Api,
        window: Window,
        (from, to): (u64, u64),
        rooms: BTreeSet<Subject>,
    ) -> Result<(), Failure> {
        let front = {
            let mut all = self.lines();
            all.get_mut(&window.step).and_then(|lines| lines.front.take()).filter(|(slot, _)| *slot == from)
        };
        let node = api.node.clone();
        let began = node.clock().now().mono;
        let period = window.start(from)..window.start(to + 1);
        let resumed = front.map(|(_, replay)| replay);

        // Each region draws its own rooms, and must not read the history of the whole fleet for them.
        let regions: BTreeSet<_> = rooms.iter().map(|room| room.region.as_ref()).collect();
        let only = if regions.len() == 1 { regions.first().copied().flatten() } else { None };
        let stops = Stops::within(api, only.map(RegionId::as_str), period.clone()).await?;
        let (mut replay, missing) = load_all(api, only, &Spans::fixed(window.step), period, resumed).await?;

        let past = self.clone();
        let computed = task::spawn_blocking(move || {
            let mut found = Vec::new();
            let names: VecSet<Subject> = rooms.iter().map(without_unit).collect();
            for slot in from..=to {
                let (groups, end) = replay.advance(window.start(slot), window.start(slot + 1));
                let extremes = replay.extremes(&groups, window.start(slot), end);
                let is_stopped = |Contribution { sensor, .. }: &Contribution| {
                    stops.contains(&sensor.node, end) && !replay.has_readings(sensor, window.start(slot))
                };
                let has_stops = stops.has_any_at(end);

                for (key, region) in groups.subjects() {
                    if names.contains(&key.subject(region.as_ref(), None)) {
                        let parts = if has_stops { groups.explain(&key, region.as_ref(), end).1 } else { Vec::new() };
                        if !parts.is_empty() && parts.iter().all(is_stopped) {
                            continue;
                        }

                        let estimate = groups.estimate(&key, region.as_ref(), end);
                        let point = point(&estimate, extremes.of(&key, &estimate));
                        found.extend(point.map(|point| (estimate.subject, slot, point)));
                    }
                }
            }

            let mut all = past.lines();
            let lines = all.entry(window.step).or_default();
            for room in rooms {
                lines.rooms.entry(room).or_default();
            }
            for points in lines.rooms.values_mut() {
                points.retain(|slot, _| !(from..=to).contains(slot));
            }
            for (subject, slot, point) in found {
                lines.rooms.entry(subject).or_default().insert(slot, point);
            }
            lines.slots.extend(from..=to);
            lines.front = Some((to + 1, replay));

            if lines.expires.is_none() {
                let now = node.clock().now().mono;
                let factor = if missing.is_empty() { LIFETIME_FACTOR } else { LIFETIME_FACTOR / 10 };
                lines.expires = Some(now + (now.since(began) * factor).clamp(LIFETIME[0], LIFETIME[1]));
                lines.missing.clear();
            }
            lines.missing.extend(missing);
        });
        Ok(computed.await?)
    }

    /// Continues the charts with the current estimates, until their points are computed again.
    pub(crate) fn extend<'a>(&self, window: Window, rooms: impl Iterator<Item = &'a Estimate>) {
        let mut all = self.lines();
        let Some(lines) = all.get_mut(&window.step) else { return };
        for room in rooms {
            let points = lines.rooms.entry(room.subject.clone()).or_default();
            points.retain(|slot, _| *slot >= window.first || lines.slots.contains(slot));

            // The readings of a metered site arrive some intervals late.
            let slot = room.newest.map(|newest| (newest.as_millis() / window.step).min(window.last));
            if let Some((slot, point)) = slot.zip(point(room, None))
                && !lines.slots.contains(&slot)
            {
                points.insert(slot, point);
            }
        }
    }

    /// True if no point has been computed for windows like this.
    pub(crate) fn is_empty(&self, window: Window) -> bool {
        let all = self.lines();
        all.get(&window.step).is_none_or(|lines| lines.slots.is_empty())
    }

    /// The gateways and regions whose readings may be missing from the charts.
    pub(crate) fn missing(&self, window: Window) -> BTreeSet<String> {
        self.lines().get(&window.step).map(|lines| lines.missing.clone()).unwrap_or_default()
    }

    /// A room's chart, ending with the current estimate.
    pub(crate) fn line(&self, window: Window, room: &Estimate) -> Line {
        let all = self.lines();
        let known = all.get(&window.step).and_then(|lines| lines.rooms.get(&room.subject));
        let mut points: Vec<Option<Point>> =
            (window.first..=window.last).map(|slot| known?.get(&slot).copied()).collect();
        let is_new = room.newest.is_some_and(|newest| newest >= window.start(window.last));
        if is_new && let Some(last) = points.last_mut() {
            *last = point(room, None);
        }
        bridge(&mut points, window.step);

        // Round to screen resolution.
        let [values, low, high, min, max] = std::array::from_fn(|at| {
            points
                .iter()
                .map(|point| point.map(|point| rounded(point[at], Some((point[2] - point[1]) * 2.5))))
                .collect()
        });
        let from = rfc3339(window.start(window.first));
        Line { from, step_ms: window.step, values, low, high, min, max }
    }
}

/// Changes whenever a gateway has made a correction, or has stored a block.
fn revision(node: &Node) -> u64 {
    node.replica().of_channel(system::HISTORY).map(|(_, entry)| entry.stamp.bits()).fold(0, u64::wrapping_add)
}

fn without_unit(subject: &Subject) -> Subject {
    Subject { unit: None, ..subject.clone() }
}

fn point(estimate: &Estimate, extremes: Option<(f64, f64)>) -> Option<Point> {
    let value = estimate.value?;
    let (min, max) = extremes.unwrap_or((value, value));
    let uncertainty = 2.0 * estimate.sigma.unwrap_or_default();
    Some(match (estimate.status, estimate.interval) {
        (Status::Inconsistent, Some(all)) => [value, all.lo, all.hi, min, max],
        _ => [value, value - uncertainty, value + uncertainty, min, max],
    })
}

/// Fills gaps of up to twice the usual length with the previous value, so that a sensor that reports every minute has
/// an unbroken line. With long steps, a single missing point is an outage.
fn bridge(points: &mut [Option<Point>], step_ms: u64) {
    let known: Vec<usize> = points.iter().enumerate().filter_map(|(at, point)| point.map(|_| at)).collect();
    let mut gaps: Vec<usize> = known.windows(2).map(|pair| pair[1] - pair[0]).collect();
    gaps.sort_unstable();
    let Some(typical) = gaps.get(gaps.len() / 2) else { return };
    let longest = 2 * typical - usize::from(step_ms >= LONG_STEP_MS);
    for pair in known.windows(2).filter(|pair| pair[1] - pair[0] <= longest) {
        let before = points[pair[0]];
        points[pair[0] + 1..pair[1]].fill(before);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bridged(text: &str) -> String {
        let mut points: Vec<Option<Point>> = text.chars().map(|c| (c == 'x').then_some([1.0; 5])).collect();
        bridge(&mut points, 1000);
        points.iter().map(|point| if point.is_some() { 'x' } else { '.' }).collect()
    }

    #[test]
    fn a_gap_stays_empty_unless_it_is_within_the_reporting_interval() {
        assert_eq!(bridged("..xxxx.xx...xx."), "..xxxxxxx...xx.");
        assert_eq!(bridged("x..x..x........x..x.."), "xxxxxxx........xxxx..");
        assert_eq!((bridged("...x."), bridged("...")), ("...x.".into(), "...".into()));
    }

    #[test]
    fn a_window_ends_with_the_present() {
        let window = Window::new(Duration::from_secs(900), Wall::from_millis(1_700_000_004_321));
        assert_eq!((window.step, window.last - window.first), (10_000, 89));
        assert_eq!(window.start(window.last), Wall::from_millis(1_700_000_000_000));
    }

    #[test]
    fn one_long_step_without_a_value_stays_empty() {
        let mut points = [0, 1, 2, 3, 4, 5].map(|slot| (slot != 3).then_some([1.0; 5]));
        bridge(&mut points, LONG_STEP_MS);
        assert_eq!(points[3], None);
    }
}
