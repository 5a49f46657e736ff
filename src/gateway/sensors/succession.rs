//! Which of Telegraf's series has a topic's channels without tags, and whether it has stopped.
//!
//! Two clocks tell that. Arrivals show how long a running series may be silent, since Telegraf sends in batches. The
//! metrics' own times show whether it has left out a measurement, also within a backlog that arrives at once.

use std::collections::VecDeque;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use sensorctl_formats::payload::telegraf::Series;
use sensorctl_values::time::{Mono, Wall};

/// Telegraf sends all series of an interval within this time.
pub(super) const BURST: Duration = Duration::from_secs(2);
/// Pauses that are remembered.
const PAUSES_MAX: usize = 8;
/// Messages that arrive closer together are one batch.
const PAUSE_MIN: Duration = Duration::from_millis(500);
/// A message may be late by a quarter of the interval, but by no more than this.
const LATENESS_MAX: Duration = Duration::from_secs(60);
/// The least interval that is assumed of a series that was heard only once.
const UNKNOWN_INTERVAL_MIN: Duration = Duration::from_secs(60);

/// The state of one topic. It is stored with one of the topic's sensors.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Succession {
    /// The series that has inherited the channels. Without one, the first series has them.
    heir: Option<String>,
    /// See [`Series::sensor`]. It is unknown after an upgrade, until the series with the channels is heard.
    sensor: Option<String>,
    /// The usual longest time between two messages.
    interval: Option<Duration>,
    /// Whether the topic has had two series at a time.
    has_ended: bool,
    #[serde(skip)]
    recent: Recent,
    /// Whether a stored field has changed.
    #[serde(skip)]
    is_changed: bool,
}

/// The last messages of the series that has the channels.
#[derive(Default)]
struct Recent {
    arrived: Option<Mono>,
    time: Option<Wall>,
    /// The times between arrivals.
    pauses: VecDeque<Duration>,
    /// The times between measurements.
    steps: VecDeque<Duration>,
}

/// What a message's series is to its topic.
#[derive(Clone, Copy)]
pub(super) enum Role {
    /// It has the channels without tags.
    Current,
    /// It has those channels, and has left out measurements. The candidates since its last message took their place.
    Returned,
    /// It runs beside another, so only the first series has those channels from now on.
    Displaced,
    /// It has channels of its own.
    Separate,
    /// It inherits the channels if their series has stopped. Unless it `must_wait`, this message gets its tags.
    Candidate { must_wait: bool },
}

impl Succession {
    /// `candidates` are the oldest and the newest other series since the last message of the current one.
    pub(super) fn role_of(&mut self, series: &Series, first: &str, candidates: Option<[&Series; 2]>) -> Role {
        let candidate = candidates.map(|[_, newest]| newest);
        if self.has_ended {
            if series.id == first {
                self.pass_to(first);
            }
            return if series.id == self.current(first) { Role::Current } else { Role::Separate };
        }

        if series.id == self.current(first) {
            // A short change of a tag takes the place of a measurement, and a second probe takes none.
            if let Some(candidates @ [_, newest]) = candidates
                && self.fill_gap(candidates, self.recent.time, series.time)
            {
                // Otherwise frequent changes would double the usual step.
                self.recent.time = newest.time;
                return Role::Returned;
            }
            if candidate.is_none() || !self.is_on_schedule(series) {
                return Role::Current;
            }
            self.end();
            if candidate.is_none_or(|other| other.id != first) {
                return Role::Current;
            }
            self.pass_to(first);
            return Role::Displaced;
        }

        // No timing tells a changed tag from a second probe that reports while the first one is down.
        if series.id != first && self.sensor.as_ref() != Some(&series.sensor) {
            return Role::Separate;
        }

        let is_simultaneous = |time: Option<Wall>| time.is_some() && time == series.time;
        if candidate.is_some_and(|other| other.id != series.id && is_simultaneous(other.time)) {
            self.end();
            self.pass_to(first);
            return Role::Displaced;
        }
        Role::Candidate { must_wait: !is_simultaneous(self.recent.time) }
    }

    /// Takes note of a message that has gone to the channels without tags.
    pub(crate) fn record(&mut self, series: &Series, first: &str, arrived: Mono) {
        if series.id != self.current(first) {
            return;
        }
        if self.sensor.is_none() {
            self.sensor = Some(series.sensor.clone());
            self.is_changed = true;
        }

        let step = self.step_to(series);
        let pause = self.recent.arrived.map(|last| arrived.since(last));
        remember(&mut self.recent.steps, step);
        remember(&mut self.recent.pauses, pause);
        self.recent.time = series.time;
        self.recent.arrived = Some(arrived);

        // The longest of many pauses may be an outage.
        let pauses = sorted(&self.recent.pauses);
        let longest = pauses.iter().rev().nth(pauses.len() / 5).copied();
        let Some(interval) = longest.max(self.usual_step()) else { return };
        // Small changes are not worth a write to the disk.
        if self.interval.is_none_or(|stored| interval > stored + stored / 8 || interval < stored / 2) {
            self.interval = Some(interval);
            self.is_changed |= !self.has_ended;
        }
    }

    /// Whether the current series has stopped, if it has been silent for so long since another one appeared. Earlier
    /// silence proves nothing: Telegraf or this gateway may have been down.
    pub(super) fn has_stopped(&self, silence: Duration, pause_of_others: Duration) -> bool {
        let assumed = (pause_of_others >= PAUSE_MIN).then(|| pause_of_others.max(UNKNOWN_INTERVAL_MIN));
        let Some(interval) = self.interval.or(assumed) else { return false };
        !self.has_ended && silence >= interval + (interval / 4).min(LATENESS_MAX) + BURST
    }

    /// Gives the channels to a series.
    pub(super) fn pass_to(&mut self, series: &str) {
        if self.heir.as_deref() != Some(series) {
            self.heir = Some(series.to_owned());
            self.recent.arrived = None;
            self.recent.time = None;
            self.is_changed = true;
        }
    }

    /// Rules out any further inheritance.
    pub(super) fn end(&mut self) {
        self.is_changed |= !self.has_ended;
        self.has_ended = true;
    }

    /// Whether it has to be stored again since the last call.
    pub(crate) fn take_changed(&mut self) -> bool {
        std::mem::take(&mut self.is_changed)
    }

    fn current<'a>(&'a self, first: &'a str) -> &'a str {
        self.heir.as_deref().unwrap_or(first)
    }

    /// Whether the current series has left out no measurement before this one.
    fn is_on_schedule(&self, series: &Series) -> bool {
        self.step_to(series).zip(self.usual_step()).is_some_and(|(step, usual)| 2 * step <= 3 * usual)
    }

    /// Whether these series were measured between two times of the current one, and at neither of them. False while the
    /// usual step is unknown.
    fn fill_gap(&self, [oldest, newest]: [&Series; 2], from: Option<Wall>, to: Option<Wall>) -> bool {
        let Some(usual) = self.usual_step() else { return false };
        let is_next_step = |earlier: Option<Wall>, later: Option<Wall>| {
            earlier.zip(later).is_some_and(|(earlier, later)| earlier + usual * 3 / 4 <= later)
        };
        is_next_step(from, oldest.time) && is_next_step(newest.time, to)
    }

    fn step_to(&self, series: &Series) -> Option<Duration> {
        Some(Duration::from_millis(series.time?.millis_after(self.recent.time?).unsigned_abs()))
    }

    /// The median time between measurements.
    fn usual_step(&self) -> Option<Duration> {
        let steps = sorted(&self.recent.steps);
        steps.get(steps.len().checked_sub(1)? / 2).copied()
    }
}

fn remember(recent: &mut VecDeque<Duration>, pause: Option<Duration>) {
    if let Some(pause) = pause.filter(|pause| *pause >= PAUSE_MIN) {
        recent.push_front(pause);
        recent.truncate(PAUSES_MAX);
    }
}

fn sorted(pauses: &VecDeque<Duration>) -> Vec<Duration> {
    let mut sorted = Vec::from_iter(pauses.iter().copied());
    sorted.sort_unstable();
    sorted
}
