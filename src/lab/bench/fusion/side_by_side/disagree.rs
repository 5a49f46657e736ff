//! How often `when = "disagree"` rings in rooms of healthy sensors. Each of these alarms is a false one.

use super::*;
use sensorctl_core::data::alarm::evaluation::evaluate;
use sensorctl_core::data::alarm::finding::Verdict;
use sensorctl_core::data::alarm::losses::NO_LOSSES;
use sensorctl_core::data::alarm::rule::{Rule, When};
use sensorctl_core::data::alarm::scene::Scene;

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

    // The limit applies only to the full set of tables.
    assert!((baseline > 0 && 2 * alarms <= 3 * baseline) || std::env::var_os("TABLES").is_some());
}

/// Counts the alarms in a series of verdicts. It has no `for`, which would hide the short ones.
#[derive(Default)]
struct Counter {
    is_ringing: bool,
    alarms: u64,
}

impl Counter {
    fn take(&mut self, verdict: Verdict) {
        match verdict {
            Verdict::Wrong => {
                self.alarms += u64::from(!self.is_ringing);
                self.is_ringing = true;
            }
            Verdict::Right => self.is_ringing = false,
            Verdict::Between | Verdict::Unknown => {}
        }
    }
}

impl Recording {
    /// The number of alarms in a room of these sensors, and that of the baseline.
    fn disagreements(&self, columns: &[Column]) -> [u64; 2] {
        let rule = Rule { name: "n".into(), group: Some("all".into()), when: Some(When::Disagree), ..Rule::default() };
        let rules = [rule.check().unwrap()];
        let (region, gateways, regions) = (&RegionId::new("main").unwrap(), &BTreeMap::new(), &BTreeMap::new());
        let (mut own, mut baseline) = (Counter::default(), Counter::default());

        self.play_rows(columns, Vec::new(), None, |row| {
            let by_status = match row.estimate.status {
                Status::Ok => Verdict::Right,
                Status::Inconsistent => Verdict::Wrong,
                Status::Insufficient => Verdict::Between,
            };
            baseline.take(by_status);

            // Most rows leave out no sensor, and need no second estimate.
            if row.estimate.rejected.is_empty() {
                return own.take(by_status);
            }
            let readings = &Vec::from_iter(row.readings.clone());
            let scene = Scene { at: row.at, region, rules: row.rules, readings, gateways, regions, losses: &NO_LOSSES };
            for finding in evaluate(&rules, &scene).values() {
                own.take(finding.verdict);
            }
        });
        [own.alarms, baseline.alarms]
    }
}
