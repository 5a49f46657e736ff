//! Answers about the past: what they contain is what the sensors measured, and they are called complete exactly if they
//! are.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::oracles::OracleResult;
use sensorctl_series::{Row, Series, Source, Span, Table};
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// The readings that sensors have measured, without those that were struck out.
#[derive(Debug, Default)]
pub(crate) struct Measurements(BTreeMap<Source, BTreeMap<Wall, f64>>);

/// The count, minimum, maximum and last value of an hour.
type Summary = (u64, f64, f64, f64);

impl Measurements {
    pub(crate) fn measure(&mut self, source: Source, time: Wall, value: f64) {
        self.0.entry(source).or_default().insert(time, value);
    }

    /// Strikes out the readings of a channel in this time, and returns their times.
    pub(crate) fn strike(&mut self, source: &Source, times: Range<Wall>) -> Vec<Wall> {
        let struck = self.0.get_mut(source).into_iter().flat_map(|all| all.extract_if(times.clone(), |_, _| true));
        struck.map(|(time, _)| time).collect()
    }

    /// Checks that an answer has exactly the readings of a channel in this time.
    pub(crate) fn check_readings(&self, source: &Source, times: Range<Wall>, answer: &Series) -> OracleResult {
        let right: Vec<(Wall, f64)> = self.between(source, times.clone()).collect();
        let samples = answer
            .get(source)
            .into_iter()
            .flatten()
            .filter(|sample| times.contains(&sample.time) && !sample.is_struck());
        let found: Vec<(Wall, f64)> = samples.filter_map(|sample| Some((sample.time, sample.value?))).collect();

        let Some(at) = (0..right.len().max(found.len())).find(|at| right.get(*at) != found.get(*at)) else {
            return Ok(());
        };
        Err(format!("the answer has {:?} of {}/{} for {:?}", found.get(at), source.0, source.1, right.get(at)))
    }

    /// Checks the hour summaries of a gateway's channels. Those within `required` must be exact. Others may lack
    /// readings, but must not count more than were measured.
    pub(crate) fn check_summaries(&self, node: &NodeId, required: Range<Wall>, answer: &Table) -> OracleResult {
        for source in self.0.keys().filter(|(origin, _)| origin == node) {
            let right = self.summaries(source);
            let found: BTreeMap<Wall, Summary> =
                answer.get(source).into_iter().flatten().filter_map(summary_of).collect();

            for hour in right.keys().chain(found.keys()) {
                let [found, right] = [&found, &right].map(|all| all.get(hour));
                let [found_count, right_count] = [found, right].map(|summary| summary.map_or(0, |(count, ..)| *count));
                let is_inexact = required.contains(hour) && found != right;
                if found_count > right_count || is_inexact {
                    return Err(format!("the hour {hour} of {node}/{} is {found:?} instead of {right:?}", source.1));
                }
            }
        }
        Ok(())
    }

    fn between(&self, source: &Source, times: Range<Wall>) -> impl Iterator<Item = (Wall, f64)> {
        self.0
            .get(source)
            .into_iter()
            .flat_map(move |all| all.range(times.clone()))
            .map(|(time, value)| (*time, *value))
    }

    fn summaries(&self, source: &Source) -> BTreeMap<Wall, Summary> {
        let mut hours = BTreeMap::<Wall, Summary>::new();
        for (time, value) in self.between(source, Wall::default()..Wall::from_millis(u64::MAX)) {
            let hour = hours.entry(Span::Hour.start(time)).or_insert((0, value, value, value));
            *hour = (hour.0 + 1, hour.1.min(value), hour.2.max(value), value);
        }
        hours
    }
}

/// The hour of a row, and its summary.
fn summary_of(row: &Row) -> Option<(Wall, Summary)> {
    let values = row.values.as_ref()?;
    Some((row.from, (values.count, values.min, values.max, values.last)))
}

/// Checks that an answer is called complete at least up to the time until which its gateways have all readings.
pub(crate) fn check_claim(node: &NodeId, complete_until: Wall, available_until: Wall) -> OracleResult {
    if complete_until < available_until {
        return Err(format!("{node} is called missing since {complete_until}, but nothing is until {available_until}"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_series::Sample;
    use sensorctl_values::id::Channel;
    use sensorctl_values::reading::Reading;

    fn source() -> Source {
        (NodeId::new("a").unwrap(), Channel::new("t").unwrap())
    }

    fn samples(seconds: &[u64]) -> Vec<Sample> {
        seconds.iter().map(|at| Sample::from(&Reading::new(*at as f64, Wall::from_millis(at * 1000)))).collect()
    }

    #[test]
    fn a_missing_a_struck_and_a_doubled_reading_are_detected() {
        let mut measured = Measurements::default();
        samples(&[1, 2, 3]).iter().for_each(|it| measured.measure(source(), it.time, it.value.unwrap()));
        assert_eq!(measured.strike(&source(), Wall::from_millis(3000)..Wall::from_millis(4000)).len(), 1);
        let all = Wall::default()..Wall::from_millis(u64::MAX);
        for (seconds, is_right) in [(&[1, 2][..], true), (&[1], false), (&[1, 2, 3], false), (&[1, 2, 2], false)] {
            let readings = Series::from([(source(), samples(seconds))]);
            let hours = Table::from([(source(), sensorctl_series::rows(&samples(seconds), Span::Hour))]);
            assert_eq!(measured.check_readings(&source(), all.clone(), &readings).is_ok(), is_right);
            assert_eq!(measured.check_summaries(&source().0, all.clone(), &hours).is_ok(), is_right);
            let is_right_if_deleted = measured.check_summaries(&source().0, all.end..all.end, &hours).is_ok();
            assert_eq!(is_right_if_deleted, seconds.len() <= 2);
        }
    }

    #[test]
    fn an_answer_that_is_wrongly_called_incomplete_is_detected() {
        let [early, late] = [1, 2].map(Wall::from_millis);
        assert!(check_claim(&source().0, late, late).is_ok() && check_claim(&source().0, early, late).is_err());
    }
}
