//! Finds the minutes in which individual readings can affect alarms, so that only those are fetched.
//!
//! A minute is skipped if the rules give the same verdict for its minimum, maximum and initial values.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use sensorctl_core::alarm::about::{About, Cause};
use sensorctl_core::alarm::look::{Scene, Verdict, look_with_units};
use sensorctl_core::alarm::rule::Checked;
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::id::RegionId;
use sensorctl_core::reading::Reading;
use sensorctl_core::state::entry::Key;
use sensorctl_core::time::Wall;

pub(super) const MINUTE: Duration = Duration::from_secs(60);
/// Periods that are no further apart than this are fetched as one.
const GAP_MAX: Duration = Duration::from_secs(10 * 60);

type Readings = BTreeMap<Key, Reading>;

/// The minutes of one region.
pub(super) struct Survey<'a> {
    rules: Vec<Checked>,
    fused: &'a Rules,
    region: RegionId,
    /// The readings at the start of the minute, and the minute's end time.
    before: Readings,
    end: Wall,
    /// The last reading of each sensor in the minute, with its lowest and highest value.
    minute: Vec<(Key, Reading, [Option<f64>; 2])>,
    found: Vec<Range<Wall>>,
}

impl<'a> Survey<'a> {
    pub(super) fn new(rules: &[Checked], fused: &'a Rules, region: RegionId) -> Self {
        Self {
            rules: rules.to_vec(),
            fused,
            region,
            before: Readings::new(),
            end: Wall::default(),
            minute: Vec::new(),
            found: Vec::new(),
        }
    }

    /// Adds a minute's last reading, stamped with the minute's end, and its extremes. Calls are in time order.
    pub(super) fn put(&mut self, key: Key, last: Reading, extremes: [Option<f64>; 2]) {
        if last.time != self.end {
            self.close_minute();
            self.end = last.time;
        }
        self.minute.push((key, last, extremes));
    }

    /// The minutes whose individual readings are needed.
    pub(super) fn finish(mut self) -> Vec<Range<Wall>> {
        self.close_minute();
        self.found
    }

    fn close_minute(&mut self) {
        let at_start = self.verdicts(self.before.clone());
        let mut differs = |side: usize| {
            let extreme = |(key, last, extremes): &(Key, Reading, [Option<f64>; 2])| {
                (key.clone(), Reading { value: extremes[side].or(last.value), ..last.clone() })
            };
            let readings = self.before.clone().into_iter().chain(self.minute.iter().map(extreme)).collect();
            self.verdicts(readings) != at_start
        };
        if differs(0) || differs(1) {
            // Cover the whole minute, even if the period ends within it.
            let start = Wall::from_millis((self.end.as_millis() - 1) / 60_000 * 60_000);
            self.found.push(start..start + MINUTE);
        }
        self.before.extend(self.minute.drain(..).map(|(key, last, _)| (key, last)));
    }

    /// The verdicts that are not OK.
    fn verdicts(&mut self, readings: Readings) -> Vec<((usize, About), Verdict, Option<Cause>)> {
        let readings = &readings.into_iter().collect::<Vec<_>>();
        let gateways = &BTreeMap::new();
        let regions = &BTreeMap::new();
        let scene = Scene { at: self.end, region: &self.region, rules: self.fused, readings, gateways, regions };
        let found = look_with_units(&mut self.rules, &scene)
            .into_iter()
            .filter(|(_, finding)| finding.verdict != Verdict::Right);
        found.map(|(of, finding)| (of, finding.verdict, finding.sight.cause)).collect()
    }
}

/// Joins periods that overlap or are close, and puts them in order.
pub(super) fn joined(mut periods: Vec<Range<Wall>>) -> Vec<Range<Wall>> {
    periods.sort_by_key(|period| period.start);
    periods.dedup_by(|next, last| {
        let is_close = next.start <= last.end + GAP_MAX;
        last.end = if is_close { last.end.max(next.end) } else { last.end };
        is_close
    });
    periods
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::alarm::rule::Rule;
    use sensorctl_core::id::{Channel, NodeId};

    #[test]
    fn minutes_whose_highest_value_is_beyond_the_limit_matter_though_their_last_is_not() {
        let rule = Rule { name: "high".into(), sensor: Some("p".into()), above: Some(6.0), ..Rule::default() };
        let (rules, fused) = ([rule.check().unwrap()], Rules::default());
        let at = |minute: u64| Wall::from_millis((1_000_000 + minute) * 60_000);
        let mut survey = Survey::new(&rules, &fused, RegionId::new("main").unwrap());
        for minute in 0..100 {
            let highest = if [20, 22, 70].contains(&minute) { 9.0 } else { 4.0 };
            let key = Key::new(NodeId::new("gw-1").unwrap(), Channel::new("p").unwrap());
            survey.put(key, Reading::new(3.0, at(minute + 1)), [Some(2.0), Some(highest)]);
        }
        assert_eq!(joined(survey.finish()), [at(20)..at(23), at(70)..at(71)]);
    }
}
