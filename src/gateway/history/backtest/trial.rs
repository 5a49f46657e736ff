//! Replays the readings of one sensor or group through one alarm rule, with the core's evaluation and state machine.
//!
//! It evaluates only when something can change: at a reading, at its expiry, and when a pending alarm is due.

use std::collections::{BTreeMap, BTreeSet};
use std::slice;
use std::time::Duration;

use sensorctl_api::backtest::Excursion;
use sensorctl_api::rfc3339;
use sensorctl_core::data::alarm::SEEN_WITHIN;
use sensorctl_core::data::alarm::about::{About, Cause, Observation};
use sensorctl_core::data::alarm::evaluation::evaluate_with_units;
use sensorctl_core::data::alarm::finding::{Finding, Findings, IgnoredProbe, Verdict};
use sensorctl_core::data::alarm::rule::{CheckedRule, Rule, When};
use sensorctl_core::data::alarm::scene::Scene;
use sensorctl_core::data::alarm::state::{Alarm, Alarms, State, due};
use sensorctl_core::data::state::entry::Key;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::RegionId;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

pub(super) const MILLISECOND: Duration = Duration::from_millis(1);

/// What a trial is about. No trial needs the sensors of another.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// A sensor, or a device that several gateways read.
    Sensor(String),
    Group(About),
    /// All derived values, which may share their inputs.
    Derived,
}

/// A span in which all of a sensor's readings were alike but for their values.
#[derive(Clone)]
pub(super) struct Steady {
    pub key: Key,
    pub extremes: [f64; 2],
    pub last: Reading,
    /// No reading has followed the one before later than this.
    pub pause_max: Duration,
}

/// What has been observed of an alarm within the period.
#[derive(Default)]
struct Course {
    /// When a value first crossed the limit, and the worst since.
    beyond: Option<(Wall, Observation)>,
    /// For a group: the worst reading of a single sensor on each side of the limits.
    of_sensors: BTreeMap<Cause, f64>,
    unmeasured_ms: u64,
    /// The time of the last observation, if that had no value.
    unmeasured_at: Option<Wall>,
}

impl Course {
    fn observe(&mut self, alarm: &Alarm, at: Wall) {
        self.unmeasured_ms += self.unmeasured_at.take().map_or(0, |last| at.millis_after(last).unsigned_abs());
        let observation = &alarm.observation;
        if !alarm.is_on() {
            return;
        }
        if alarm.lost_value.is_some() || observation.cause == Some(Cause::CannotTell) {
            self.unmeasured_at = Some(at);
        } else if self.is_exceeded_by(observation) {
            match &mut self.beyond {
                Some((_, worst)) if worst.cause == observation.cause => *worst = observation.clone(),
                // A gap before the first such value only counts if the alarm has rung in it.
                _ if alarm.rang.is_some_and(|rang| rang < at) => self.beyond = Some((alarm.since, observation.clone())),
                _ => *self = Self { beyond: Some((at, observation.clone())), ..Self::default() },
            }
        }
    }

    fn is_exceeded_by_sensor(&self, cause: Cause, value: f64) -> bool {
        self.of_sensors
            .get(&cause)
            .is_none_or(|worst| if cause == Cause::Above { value > *worst } else { value < *worst })
    }

    /// The estimate of sensors that differ understates the worst of them, or is missing.
    fn worst(&self) -> Option<f64> {
        match &self.beyond {
            Some((_, worst)) => self.of_sensors.get(&worst.cause?).copied().or(worst.value),
            None => self.of_sensors.values().next().copied(),
        }
    }

    fn is_exceeded_by(&self, observation: &Observation) -> bool {
        let worst = self.beyond.as_ref().map(|(_, worst)| worst).filter(|worst| worst.cause == observation.cause);
        match observation.cause {
            Some(Cause::Above) => worst.is_none_or(|worst| observation.value > worst.value),
            Some(Cause::Below) => worst.is_none_or(|worst| observation.value < worst.value),
            _ => false,
        }
    }
}

pub(super) struct Trial {
    rule: CheckedRule,
    fusion: Rules,
    region: RegionId,
    subject: Subject,
    /// The start of the period. Earlier readings only set the state.
    since: Wall,
    queue: BTreeMap<Wall, Vec<(Key, Reading)>>,
    /// The latest reading of each sensor, sorted.
    readings: Vec<(Key, Reading)>,
    /// All sensors so far, and the time of the first reading of the last to appear.
    seen: BTreeSet<Key>,
    last_joined: Wall,
    /// The time of the last evaluation, its outcomes, and when they may change without a reading.
    at: Wall,
    outcomes: Vec<(Verdict, Option<Cause>)>,
    deadline: Option<Wall>,
    alarms: Alarms,
    /// One for each pending or firing alarm.
    courses: BTreeMap<About, Course>,
    /// By the number of the alarm.
    pub excursions: BTreeMap<u64, Excursion>,
    /// The probes that were beyond a limit while their room was not, each with its worst value.
    pub ignored: BTreeMap<Key, IgnoredProbe>,
}

impl Trial {
    pub(super) fn new(rule: CheckedRule, fusion: Rules, region: RegionId, subject: Subject, since: Wall) -> Self {
        Self {
            // A subject without any readings has no trial, and is reported as unmatched.
            rule: rule.among_regions(|_| false),
            fusion,
            region,
            subject,
            since,
            queue: BTreeMap::from([(since, Vec::new())]),
            readings: Vec::new(),
            seen: BTreeSet::new(),
            last_joined: Wall::default(),
            at: Wall::default(),
            outcomes: Vec::new(),
            deadline: None,
            alarms: Alarms::default(),
            courses: BTreeMap::new(),
            excursions: BTreeMap::new(),
            ignored: BTreeMap::new(),
        }
    }

    /// Queues a reading.
    pub(super) fn push(&mut self, key: Key, reading: Reading) {
        self.queue.entry(reading.time).or_default().push((key, reading));
    }

    /// Evaluates everything before `end`.
    pub(super) fn advance(&mut self, end: Wall) {
        while let Some(at) = self.queue.keys().next().copied().into_iter().chain(self.deadline).min()
            && at < end
        {
            for (key, reading) in self.queue.remove(&at).unwrap_or_default() {
                if !self.seen.contains(&key) {
                    self.seen.insert(key.clone());
                    self.last_joined = at;
                }
                set(&mut self.readings, key, reading);
            }
            self.forget_replaced_members(at);
            self.evaluate(at);
        }
    }

    /// Forgets a group's expired readings from before its newest sensor's first, as an operator does who replaces a
    /// probe. One that was beyond a limit would keep the alarm from ever ending.
    fn forget_replaced_members(&mut self, at: Wall) {
        if matches!(self.subject, Subject::Group(_)) {
            let mut readings = std::mem::take(&mut self.readings);
            readings.retain(|(key, reading)| {
                reading.time >= self.last_joined || reading.time + self.validity(key, reading) > at
            });
            self.alarms.remove_members(|key| readings.binary_search_by(|(known, _)| known.cmp(key)).is_err(), at);
            self.readings = readings;
        }
    }

    /// Goes on to `end` without single readings, if none within these extremes could change an alarm or its worst
    /// value. Returns false, and changes nothing, if one might.
    pub(super) fn skip(&mut self, end: Wall, spans: &[&Steady]) -> bool {
        let is_settled = self.subject != Subject::Derived
            && self.queue.range(..end).next().is_none()
            && self.alarms.alarms.iter().all(|alarm| alarm.state != State::Waiting)
            && spans.iter().all(|span| self.readings.iter().any(|(key, _)| *key == span.key))
            && self.readings.iter().all(|(key, reading)| self.continues_in(spans, key, reading));
        if !is_settled || !self.scenarios(spans).iter().all(|values| self.is_unchanged_by(end, spans, values)) {
            return false;
        }

        self.queue.insert(end - MILLISECOND, spans.iter().map(|span| (span.key.clone(), span.last.clone())).collect());
        self.deadline = None;
        true
    }

    /// Whether a sensor stays as its last reading has left it: current and with the same attributes, or expired.
    fn continues_in(&self, spans: &[&Steady], key: &Key, reading: &Reading) -> bool {
        let expiry = reading.time + self.validity(key, reading);
        let Some(Steady { last, pause_max, .. }) = spans.iter().find(|span| span.key == *key) else {
            return expiry < self.at;
        };

        (reading.quality, &reading.unit, &reading.quantity) == (last.quality, &last.unit, &last.quantity)
            && self.validity(key, last) >= *pause_max
            && expiry > self.at
    }

    /// The values of these sensors that are most likely to change the outcome: all at either extreme of any, and as far
    /// from agreeing as they can be.
    fn scenarios(&self, spans: &[&Steady]) -> Vec<Vec<f64>> {
        let before = self.readings.iter().filter(|(key, _)| spans.iter().any(|span| span.key == *key));
        let values = before.filter_map(|(_, reading)| reading.value).chain(spans.iter().flat_map(|span| span.extremes));
        let (low, high) = values.fold((f64::MAX, f64::MIN), |(low, high), value| (low.min(value), high.max(value)));

        let mut scenarios = vec![vec![low; spans.len()], vec![high; spans.len()]];
        if spans.len() > 1 {
            let shares = (0..spans.len()).map(|index| index as f64 / (spans.len() - 1) as f64);
            let value = |share: f64| low * (1.0 - share) + high * share;
            scenarios.push(shares.clone().map(value).collect());
            scenarios.push(shares.rev().map(f64::round).map(value).collect());
        }

        // A single probe that is far from all others rings `disagree`, even if two halves of the room would not.
        if self.rule.rule().when == Some(When::Disagree) && spans.len() > 2 {
            let indices = 0..spans.len();
            let lowest = indices.clone().min_by(|a, b| spans[*a].extremes[0].total_cmp(&spans[*b].extremes[0]));
            let highest = indices.clone().max_by(|a, b| spans[*a].extremes[1].total_cmp(&spans[*b].extremes[1]));
            for (single, own, others) in [(lowest, low, high), (highest, high, low)] {
                scenarios.push(indices.clone().map(|index| if Some(index) == single { own } else { others }).collect());
            }
        }
        scenarios
    }

    fn is_unchanged_by(&mut self, end: Wall, spans: &[&Steady], values: &[f64]) -> bool {
        let mut readings = self.readings.clone();
        for (span, value) in spans.iter().zip(values) {
            set(&mut readings, span.key.clone(), Reading { value: Some(*value), time: end, ..span.last.clone() });
        }

        let found = self.findings(end, &readings);
        let is_worse = |about: &About, observation: &Observation| {
            let Some(course) = self.courses.get(about) else { return false };
            let mut sensors = self.sensors_beyond(observation, end, &readings).into_iter();
            course.is_exceeded_by(observation)
                || sensors.any(|(cause, value)| course.is_exceeded_by_sensor(cause, value))
        };
        found.values().map(outcome).eq(self.outcomes.iter().copied())
            && !found.iter().any(|((_, about), finding)| is_worse(about, &finding.observation))
    }

    /// The usable values of a group's sensors that are beyond a limit, in the unit of the group's observation. Switches
    /// have no unit, and their limit is about their number.
    fn sensors_beyond(&self, group: &Observation, at: Wall, readings: &[(Key, Reading)]) -> Vec<(Cause, f64)> {
        if !matches!(self.subject, Subject::Group(_)) || group.unit.is_none() {
            return Vec::new();
        }
        let sensor = Some("**".to_owned());
        let rule = Rule { group: None, quantity: None, sensor, unit: group.unit.clone(), ..self.rule.rule().clone() };
        let Ok(mut rule) = rule.check() else { return Vec::new() };
        let found = evaluate_rule(&mut rule, &self.fusion, &self.region, at, readings).into_values();
        found
            .filter_map(|Finding { observation, .. }| observation.cause.zip(observation.limit.and(observation.value)))
            .collect()
    }

    /// Evaluates the rest of the period.
    pub(super) fn finish(&mut self, until: Wall) {
        self.advance(until);
        self.record(until);
    }

    /// The name of its rule.
    pub(super) fn alarm(&self) -> &str {
        &self.rule.rule().name
    }

    /// Whether none of its sensors has had a reading at this time or later.
    pub(super) fn is_silent_since(&self, time: Wall) -> bool {
        self.readings.iter().all(|(_, reading)| reading.time < time)
    }

    fn findings(&mut self, at: Wall, readings: &[(Key, Reading)]) -> Findings {
        let mut found = evaluate_rule(&mut self.rule, &self.fusion, &self.region, at, readings);
        // These sensors may also be a part of other groups.
        found.retain(|(_, about), _| match &self.subject {
            Subject::Sensor(_) => true,
            Subject::Group(group) => about == group,
            Subject::Derived => about.group.as_ref().is_some_and(|name| self.fusion.is_derived(name)),
        });
        found
    }

    fn evaluate(&mut self, at: Wall) {
        let readings = std::mem::take(&mut self.readings);
        let found = self.findings(at, &readings);
        self.readings = readings;

        self.at = at;
        self.outcomes = found.values().map(outcome).collect();
        self.alarms.advance(slice::from_ref(&self.rule), found.clone(), at);

        self.deadline = self.next_deadline(&found);
        if at >= self.since {
            self.record(at);
            self.record_ignored(&found);
        }
        self.alarms.alarms.retain(|alarm| alarm.is_on());
    }

    fn record_ignored(&mut self, found: &Findings) {
        for probe in found.values().flat_map(|finding| &finding.ignored) {
            if self.ignored.get(&probe.key).is_none_or(|worst| probe.excess > worst.excess) {
                self.ignored.insert(probe.key.clone(), probe.clone());
            }
        }
    }

    /// How long a reading counts for the rule.
    fn validity(&self, key: &Key, reading: &Reading) -> Duration {
        if self.rule.rule().when == Some(When::Silent) && !self.rule.delay().is_zero() {
            return self.rule.delay();
        }
        Duration::from_millis(self.fusion.ttl_of(&self.region, &key.origin, &key.channel, reading.interval_s))
    }

    fn next_deadline(&self, found: &Findings) -> Option<Wall> {
        let expiries = self.readings.iter().map(|(key, reading)| reading.time + self.validity(key, reading));
        let pending = self.alarms.alarms.iter().filter(|alarm| alarm.state == State::Waiting);
        // A contradiction has no due time in its first seconds.
        let dues = pending.flat_map(|alarm| {
            let settled = alarm.since + SEEN_WITHIN;
            let findings = found.values().flat_map(|finding| finding.of_missing_members().chain([finding]));
            findings.map(move |finding| due(alarm.since, &self.rule, finding, self.at)).chain([settled])
        });
        expiries.flat_map(|expiry| [expiry, expiry + MILLISECOND]).chain(dues).filter(|time| *time > self.at).min()
    }

    /// Brings the excursions up to this time.
    fn record(&mut self, at: Wall) {
        let mut before = std::mem::take(&mut self.courses);
        for alarm in self.alarms.alarms.iter().filter(|alarm| alarm.is_on() || at > self.since) {
            let mut course = before.remove(&alarm.about).unwrap_or_default();
            course.observe(alarm, at);
            if alarm.is_on() && !alarm.about.is_member() {
                for (cause, value) in self.sensors_beyond(&alarm.observation, at, &self.readings) {
                    if course.is_exceeded_by_sensor(cause, value) {
                        course.of_sensors.insert(cause, value);
                    }
                }
            }

            if let Some(number) = alarm.number {
                let mut observation = alarm.violation().clone();
                if course.beyond.is_none() && matches!(observation.cause, Some(Cause::Above | Cause::Below)) {
                    // Its value is from before the period.
                    observation = Observation {
                        cause: Some(Cause::CannotTell),
                        unit: observation.unit,
                        ..Observation::default()
                    };
                }

                let start = course.beyond.as_ref().map_or(alarm.since, |(first, _)| *first).max(self.since);
                let from = alarm.rang.unwrap_or(at).max(self.since);
                let excursion = self.excursions.entry(number).or_insert_with(|| Excursion {
                    alarm: alarm.rule.clone(),
                    about: alarm.about.to_string(),
                    region: self.region.to_string(),
                    start: rfc3339(start),
                    began_earlier: start == self.since && alarm.since < start,
                    from: rfc3339(from),
                    value: observation.value,
                    sigma: observation.sigma,
                    unit: observation.unit.clone(),
                    ..Excursion::default()
                });

                observation.cause.map(Cause::as_str).unwrap_or_default().clone_into(&mut excursion.cause);
                excursion.until = alarm.ended_at.map(rfc3339);
                excursion.rang_ms = at.millis_after(from).unsigned_abs();
                excursion.duration_ms = at.millis_after(start).unsigned_abs();
                let is_silent = observation.cause == Some(Cause::Silent);
                excursion.unmeasured_ms = if is_silent { excursion.duration_ms } else { course.unmeasured_ms };
                excursion.worst = course.worst();
            }

            if alarm.is_on() {
                self.courses.insert(alarm.about.clone(), course);
            }
        }
    }
}

/// Evaluates one rule for these readings. A limit without a unit takes theirs.
pub(super) fn evaluate_rule(
    rule: &mut CheckedRule,
    rules: &Rules,
    region: &RegionId,
    at: Wall,
    readings: &[(Key, Reading)],
) -> Findings {
    let scene = Scene::of_readings(at, region, rules, readings);
    evaluate_with_units(slice::from_mut(rule), &scene)
}

fn outcome(finding: &Finding) -> (Verdict, Option<Cause>) {
    (finding.verdict, finding.observation.cause)
}

fn set(readings: &mut Vec<(Key, Reading)>, key: Key, reading: Reading) {
    match readings.binary_search_by(|(known, _)| known.cmp(&key)) {
        Ok(index) => readings[index].1 = reading,
        Err(index) => readings.insert(index, (key, reading)),
    }
}
