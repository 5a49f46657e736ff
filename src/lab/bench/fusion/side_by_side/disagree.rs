//! How often `when = "disagree"` rings in rooms of healthy sensors. Each of these alarms is a false one.

use std::slice;

use super::*;
use sensorctl_core::alarm::evaluation::{Scene, Verdict, evaluate};
use sensorctl_core::alarm::rule::{Rule, When};
use sensorctl_core::alarm::state::Alarms;

/// The baseline is the rule of version 0.1.6, which rings only while the estimate is inconsistent.
#[test]
#[ignore = "reads side-by-side/ in the folder that SENSORCTL_DATA names"]
fn opt_in_probes_that_are_left_out_add_at_most_half_to_the_false_alarms_of_disagree() {
    let (mut rooms, mut alarms, mut baseline) = (0, 0, 0);
    for table in recordings().iter().filter(|table| table.broken.is_none()) {
        let count = table.sensors.len();
        for size in (3..=5).filter(|size| *size <= count) {
            // Each sensor is the first of a room, unless that would give the same room again.
            for first in 0..if size == count { 1 } else { count } {
                let columns: Vec<Column> = table.sensors.iter().cycle().skip(first).take(size).cloned().collect();
                let [own, of_baseline] = table.disagreements(&columns);
                rooms += 1;
                alarms += own;
                baseline += of_baseline;
            }
        }
        println!("up to {:15} {alarms} alarms in {rooms} rooms, {baseline} for inconsistent estimates", table.name);
    }
    assert!(baseline > 0 && 2 * alarms <= 3 * baseline);
}

impl Recording {
    /// The number of alarms in a room of these sensors, and that of the baseline.
    fn disagreements(&self, columns: &[Column]) -> [u64; 2] {
        let rule = Rule { name: "n".into(), group: Some("all".into()), when: Some(When::Disagree), ..Rule::default() };
        let rule = Rule { for_ms: 600_000, ..rule }.check().unwrap();
        let rules = slice::from_ref(&rule);
        let (region, gateways, regions) = (&RegionId::new("main").unwrap(), &BTreeMap::new(), &BTreeMap::new());
        let (mut alarms, mut baseline) = (Alarms::default(), Alarms::default());

        self.play_rows(columns, Vec::new(), None, |row| {
            // Most rows can neither begin nor end an alarm.
            let uses_all = row.estimate.status == Status::Ok && row.estimate.rejected.is_empty();
            if uses_all && alarms.alarms.is_empty() && baseline.alarms.is_empty() {
                return;
            }

            let readings = &Vec::from_iter(row.readings.clone());
            let scene = Scene { at: row.at, region, rules: row.rules, readings, gateways, regions };
            let mut found = evaluate(rules, &scene);
            alarms.advance(rules, found.clone(), row.at);

            if row.estimate.status == Status::Ok {
                for finding in found.values_mut() {
                    finding.verdict = Verdict::Right;
                }
            }
            baseline.advance(rules, found, row.at);
        });
        [alarms.last, baseline.last]
    }
}
