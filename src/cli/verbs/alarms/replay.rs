//! Evaluates alarms over the history step by step, as a region's leader does live.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use sensorctl_core::alarm::about::{About, Sight};
use sensorctl_core::alarm::judge::{Alarms, State};
use sensorctl_core::alarm::look::{Scene, excursions, look_with_units};
use sensorctl_core::alarm::rule::Checked;
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::id::RegionId;
use sensorctl_core::reading::Reading;
use sensorctl_core::state::entry::Key;
use sensorctl_core::time::Wall;
use sensorctl_shell::history::Record;
use sensorctl_shell::history::replay::Replay;

/// The replay of one region.
pub(super) struct Trial<'a> {
    rules: Vec<Checked>,
    fused: &'a Rules,
    region: RegionId,
    step: Duration,
    replay: Replay,
    /// The readings at the last step.
    before: Vec<(Key, Reading)>,
    /// How far the replay has advanced; `None` before the first reading.
    at: Option<Wall>,
    alarms: Alarms,
    rang: BTreeMap<u64, Firing>,
}

/// One firing of an alarm.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct Firing {
    /// Its rule.
    pub rule: String,
    /// The subject of the alarm.
    pub about: About,
    /// When the alarm began.
    pub from: Wall,
    /// When it resolved, if it did.
    pub until: Option<Wall>,
    /// The value and cause when the alarm began.
    pub sight: Sight,
}

impl<'a> Trial<'a> {
    /// An empty replay.
    pub(super) fn new(rules: &[Checked], fused: &'a Rules, region: RegionId, step: Duration) -> Self {
        Self {
            rules: rules.to_vec(),
            fused,
            region,
            step,
            replay: Replay::new(Arc::new(fused.clone())),
            before: Vec::new(),
            at: None,
            alarms: Alarms::default(),
            rang: BTreeMap::new(),
        }
    }

    /// Adds a reading. Readings arrive in time order.
    pub(super) fn put(&mut self, record: Record) {
        self.advance_to(record.reading.time);
        self.replay.push(record);
    }

    /// Advances to `time`, then switches to this step length.
    pub(crate) fn change_step(&mut self, time: Wall, step: Duration) {
        if self.at.is_some() {
            self.advance_to(time);
            self.at = Some(time);
        }
        self.step = step;
    }

    /// Evaluates every step before `time`.
    fn advance_to(&mut self, time: Wall) {
        let mut at = *self.at.get_or_insert(time);
        while at < time {
            self.evaluate(at);
            at = at + self.step;
        }
        self.at = Some(at);
    }

    fn evaluate(&mut self, at: Wall) {
        let mut changes = Vec::new();
        self.replay.step(at + Duration::from_millis(1), |record| changes.push(record.to_entry()));
        let readings = self.replay.readings();
        let gateways = BTreeMap::new();
        let regions = BTreeMap::new();
        let region = &self.region;
        let scene =
            Scene { at, region, rules: self.fused, readings: &readings, gateways: &gateways, regions: &regions };
        let mut found = look_with_units(&mut self.rules, &scene);
        let passed = excursions(&self.rules, &Scene { readings: &self.before, ..scene }, &changes);
        self.alarms.add_excursions(&self.rules, &mut found, passed);
        self.alarms.judge(&self.rules, found, at);
        self.before = readings;
        for alarm in &self.alarms.alarms {
            let Some(number) = alarm.number else { continue };
            let rang = self.rang.entry(number).or_insert_with(|| Firing {
                rule: alarm.rule.clone(),
                about: alarm.about.clone(),
                from: alarm.rang.unwrap_or(at),
                until: None,
                sight: alarm.sight.clone(),
            });
            rang.until = if alarm.state == State::Over { alarm.over } else { None };
        }
    }

    /// Advances to the end and returns all firings.
    pub(super) fn finish(mut self, end: Wall) -> Vec<Firing> {
        self.advance_to(end);
        self.evaluate(end);
        self.rang.into_values().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::alarm::rule::Rule;
    use sensorctl_shell::api::model::HistoryRow;
    use sensorctl_shell::api::rfc3339;

    #[test]
    fn a_limit_without_a_unit_keeps_that_of_its_first_sensor() {
        let rule = Rule { name: "hot".into(), sensor: Some("*".into()), above: Some(35.0), ..Rule::default() };
        let (rules, fused) = ([rule.check().unwrap()], Rules::default());
        let mut trial = Trial::new(&rules, &fused, RegionId::new("main").unwrap(), Duration::from_secs(1));
        for (second, channel, value, unit) in [(1, "a", 20.0, "°C"), (5, "b", 68.0, "°F"), (9, "c", 104.0, "°F")] {
            let (region, node, time) = ("main".into(), "gw-1".into(), rfc3339(Wall::from_millis(second * 1000)));
            let row = HistoryRow { region, node, time, channel: channel.into(), ..HistoryRow::default() };
            trial.put(Record::of(HistoryRow { value: Some(value), unit: Some(unit.into()), ..row }).unwrap());
        }
        let fired: Vec<_> =
            trial.finish(Wall::from_millis(20_000)).into_iter().map(|it| it.about.to_string()).collect();
        assert_eq!(fired, ["gw-1:c"]);
    }

    #[test]
    fn a_history_with_two_warm_hours_and_a_gap_fires_three_times() {
        let rule = Rule {
            name: "warm".into(),
            sensor: Some("gw-1:temp".into()),
            above: Some(5.0),
            until: Some(4.5),
            for_ms: 600_000,
            ..Rule::default()
        };
        let (rules, fused) = (vec![rule.check().unwrap()], Rules::default());
        let at = |minute: u64| Wall::from_millis(1_700_000_000_000 + minute * 60_000);
        let mut replay = Trial::new(&rules, &fused, RegionId::new("main").unwrap(), Duration::from_secs(60));
        let sensor =
            HistoryRow { region: "main".into(), node: "gw-1".into(), channel: "temp".into(), ..HistoryRow::default() };
        for minute in 0..600 {
            let value = if minute / 60 == 2 || minute / 60 == 5 { 6.0 } else { 3.0 };
            replay.put(
                Record::of(HistoryRow { time: rfc3339(at(minute)), value: Some(value), ..sensor.clone() }).unwrap(),
            );
        }
        let rang = replay.finish(at(700));
        let times: Vec<_> = rang.iter().map(|rang| (rang.from, rang.until)).collect();
        // Readings count for five minutes.
        let expected = [(at(130), Some(at(180))), (at(310), Some(at(360))), (at(614), None)];
        assert_eq!(times, expected);
    }
}
