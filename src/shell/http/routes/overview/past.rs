//! Each room's line of the past: 90 points, from what is kept of its sensors.
//!
//! A time that is over does not change any more. Its points are computed once, for everybody who looks, so that an answer
//! costs no more than the newest of them. If that takes long, it goes on behind the answer, and the next one has it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use crate::api::model::HistoryRow;
use crate::api::overview::Line;
use crate::api::rfc3339;
use crate::http::chart_cache::{ChartCache, Lines, Point};
use crate::http::error::Failure;
use crate::http::routes::fuse_history;
use crate::http::routes::history::{LIMIT_MAX, moment, page};
use crate::http::routes::local_history::HistoryRequest;
use crate::http::routes::readings::parse_pattern;
use crate::http::state::Api;
use crate::offload::offload;
use crate::regions::Regions;
use crate::spans::Spans;
use crate::status::rooms::rounded;
use sensorctl_core::fusion::estimate::{Estimate, Status, Subject};
use sensorctl_core::fusion::groups::Groups;
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::id::{Channel, NodeId};
use sensorctl_core::node::Node;
use sensorctl_core::reading::Reading;
use sensorctl_core::time::Wall;
use sensorctl_runtime::task;

/// Points of a line.
const POINTS: u64 = 90;
/// Readings of other gateways are here after this long.
const SETTLED_MS: u64 = 3000;
/// An answer waits so long for points that are not computed yet.
const FILL_TIMEOUT: Duration = Duration::from_millis(500);
/// A reading that is this old takes no part in the first point of a line.
const LEAD_MS: u64 = 120_000;
/// Lengths of points that are kept, and points of each.
const STEPS_MAX: usize = 8;
const SLOTS_MAX: usize = 1000;

/// Times of equal length: which ones a line shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::http) struct Window {
    step: u64,
    first: u64,
    last: u64,
}

impl Window {
    /// The times until `now` that are `span` long together.
    pub fn new(span: Duration, now: Wall) -> Self {
        let step = (span.as_millis() as u64 / POINTS).max(1000);
        let last = now.as_millis() / step;
        Self { step, first: last.saturating_sub(POINTS - 1), last }
    }

    fn start(self, slot: u64) -> Wall {
        Wall::from_millis(slot * self.step)
    }
}

impl ChartCache {
    /// Computes what the window lacks of these rooms, or waits for whoever does so, but not for long.
    pub async fn prepare(&self, api: &Api, window: Window, rooms: &[&Subject], now: Wall) {
        let filled = async {
            let filling = self.filling.clone().lock_owned().await;
            let rooms: BTreeSet<Subject> = rooms.iter().map(|subject| (*subject).clone()).collect();
            let Some((from, to)) = self.missing(window, &rooms, now) else { return };
            let (past, api) = (self.clone(), api.clone());
            let fill = async move {
                let _filling = filling;
                if let Err(why) = past.fill(&api, window, (from, to), rooms).await {
                    tracing::debug!(?why, "no line of the past");
                }
            };
            // It ends by itself, also if nobody waits any more.
            let _ = task::spawn(offload(fill)).await;
        };
        let _ = tokio::time::timeout(FILL_TIMEOUT, filled).await;
    }

    /// The first and the last time that are over and not computed.
    fn missing(&self, window: Window, rooms: &BTreeSet<Subject>, now: Wall) -> Option<(u64, u64)> {
        let mut all = self.lines.lock().expect("no holder panics");
        if !all.contains_key(&window.step) && all.len() >= STEPS_MAX {
            all.pop_first();
        }
        let lines = all.entry(window.step).or_default();
        if !rooms.iter().all(|room| lines.rooms.contains_key(room)) || lines.slots.len() > SLOTS_MAX {
            *lines = Lines::default();
        }
        let over = now.as_millis().saturating_sub(SETTLED_MS) / window.step;
        let mut missing = (window.first..over.min(window.last + 1)).filter(|slot| !lines.slots.contains(slot));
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
            let mut all = self.lines.lock().expect("no holder panics");
            all.get_mut(&window.step).and_then(|lines| lines.front.take()).filter(|(slot, _)| *slot == from)
        };
        let front = front.filter(|(_, groups)| *groups.rules() == *api.node.rules().get());
        let since = match &front {
            Some(_) => window.start(from),
            None => Wall::from_millis((from * window.step).saturating_sub(LEAD_MS)),
        };
        let said = said(api, since, window.start(to + 1), window.step).await?;
        let mut groups = front.map_or_else(|| Groups::new((*api.node.rules().get()).clone()), |(_, groups)| groups);
        let past = self.clone();
        let compute = move || {
            let mut found = Vec::new();
            let names: BTreeSet<Subject> = rooms.iter().map(nameless).collect();
            let mut said = said.into_iter().peekable();
            for slot in from..=to {
                let end = window.start(slot + 1);
                while let Some((_, readings)) = said.next_if(|(time, _)| *time < end) {
                    readings.put(&mut groups);
                }
                for (key, region) in groups.subjects() {
                    if names.contains(&key.subject(region.as_ref(), None)) {
                        let estimate = groups.estimate(&key, region.as_ref(), end);
                        let is_new = estimate.newest.is_some_and(|newest| newest > window.start(slot));
                        found.extend(point(&estimate).filter(|_| is_new).map(|point| (estimate.subject, slot, point)));
                    }
                }
            }
            let mut all = past.lines.lock().expect("no holder panics");
            let lines = all.entry(window.step).or_default();
            for room in rooms {
                lines.rooms.entry(room).or_default();
            }
            for (subject, slot, point) in found {
                lines.rooms.entry(subject).or_default().insert(slot, point);
            }
            lines.slots.extend(from..=to);
            lines.front = Some((to + 1, groups));
        };
        let done = task::spawn_blocking(compute).await;
        done.map_err(|error| Failure::new(axum::http::StatusCode::INTERNAL_SERVER_ERROR, "fuse", error.to_string()))
    }

    /// The line of a room, which ends with what is known now.
    pub fn line(&self, window: Window, room: &Estimate) -> Line {
        let all = self.lines.lock().expect("no holder panics");
        let known = all.get(&window.step).and_then(|lines| lines.rooms.get(&room.subject));
        let mut points: Vec<Option<Point>> =
            (window.first..=window.last).map(|slot| known?.get(&slot).copied()).collect();
        let is_new = room.newest.is_some_and(|newest| newest >= window.start(window.last));
        if let Some(last) = points.last_mut().filter(|_| is_new) {
            *last = point(room);
        }
        bridge(&mut points);
        // A line needs no more digits than its place on a screen.
        let numbers = |at: usize| {
            points
                .iter()
                .map(|point| point.map(|point| rounded(point[at], Some((point[2] - point[1]) * 25.0))))
                .collect()
        };
        let from = rfc3339(window.start(window.first));
        Line { from, step_ms: window.step, values: numbers(0), low: numbers(1), high: numbers(2) }
    }
}

fn nameless(subject: &Subject) -> Subject {
    Subject { unit: None, ..subject.clone() }
}

fn point(estimate: &Estimate) -> Option<Point> {
    let value = estimate.value?;
    let unsure = 2.0 * estimate.sigma.unwrap_or_default();
    Some(match (estimate.status, estimate.interval) {
        (Status::Inconsistent, Some(all)) => [value, all.lo, all.hi],
        _ => [value, value - unsure, value + unsure],
    })
}

/// Fills gaps up to twice the usual length with the value before them, so that the line of a sensor that speaks every minute
/// has no holes.
fn bridge(points: &mut [Option<Point>]) {
    let known: Vec<usize> = points.iter().enumerate().filter_map(|(at, point)| point.map(|_| at)).collect();
    let mut gaps: Vec<usize> = known.windows(2).map(|pair| pair[1] - pair[0]).collect();
    gaps.sort_unstable();
    let Some(usual) = gaps.get(gaps.len() / 2) else { return };
    for pair in known.windows(2).filter(|pair| pair[1] - pair[0] <= 2 * usual) {
        let before = points[pair[0]];
        points[pair[0] + 1..pair[1]].fill(before);
    }
}

/// What the sensors said within a time, as far as somebody keeps it: the mean of each `every`.
pub(super) async fn said(api: &Api, since: Wall, until: Wall, every: u64) -> Result<BTreeMap<Wall, Snapshot>, Failure> {
    let known = Arc::new(api.node.inspect(|node, _| Metadata::of(node)).await?);
    let mut said = BTreeMap::<Wall, Snapshot>::new();
    let mut from = since;
    while from < until {
        let pattern = parse_pattern(None)?;
        let asked = HistoryRequest { pattern, since: from, until, every: Some(Spans::fixed(every)), limit: LIMIT_MAX };
        let page = page(api, asked, false).await?;
        for row in page.rows {
            let Some(time) = moment(&row.time, until) else { continue };
            let fresh = || Snapshot {
                known: known.clone(),
                end: until.min(Wall::from_millis(time.as_millis() + every)),
                rows: Vec::new(),
            };
            said.entry(time).or_insert_with(fresh).rows.push(row);
        }
        from = page.next.and_then(|next| moment(&next, until)).unwrap_or(until);
    }
    Ok(said)
}

/// What is known of gateways and sensors now: a history does not tell.
struct Metadata {
    regions: Regions,
    newest: BTreeMap<Sensor, Reading>,
}

impl Metadata {
    fn of(node: &Node) -> Self {
        let held = node.replica().iter().filter(|(key, _)| !key.channel.is_system());
        let newest = held.filter_map(|(key, entry)| {
            let key = key.to_key();
            Some((Sensor { node: key.origin, channel: key.channel }, entry.value.reading()?))
        });
        Self { regions: Regions::known_to(node), newest: newest.collect() }
    }
}

/// What all sensors said at a time.
pub(super) struct Snapshot {
    known: Arc<Metadata>,
    end: Wall,
    rows: Vec<HistoryRow>,
}

impl Snapshot {
    /// Puts it into groups.
    pub fn put(self, groups: &mut Groups) {
        for row in self.rows {
            let (Ok(node), Ok(channel)) = (NodeId::new(&row.node), Channel::new(&row.channel)) else { continue };
            let sensor = Sensor { node, channel };
            // What is gone by now has no region.
            let (Some(region), newest) = (self.known.regions.get(&sensor.node), self.known.newest.get(&sensor)) else {
                continue;
            };
            let reading = fuse_history::reading(&row, newest, self.end);
            groups.put(region, &sensor.node, &sensor.channel, &reading);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bridged(text: &str) -> String {
        let mut points: Vec<Option<Point>> = text.chars().map(|c| (c == 'x').then_some([1.0; 3])).collect();
        bridge(&mut points);
        points.iter().map(|point| if point.is_some() { 'x' } else { '.' }).collect()
    }

    #[test]
    fn a_gap_stays_empty_unless_the_sensors_speak_as_seldom() {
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
}
