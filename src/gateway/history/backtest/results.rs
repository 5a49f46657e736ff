//! Collects what the batches of a backtest find, and writes it into the report.

use std::collections::{BTreeMap, BTreeSet};

use super::trial::Trial;
use sensorctl_api::backtest::{BacktestReport, Excursion, Gap};
use sensorctl_api::text::first_few;
use sensorctl_core::data::alarm::finding::IgnoredProbe;
use sensorctl_values::id::RegionId;
use sensorctl_values::vec_map::VecSet;

/// Maximum sensors in a note.
const LISTED_MAX: usize = 10;

/// Orders the trials of all batches, for excursions that begin at the same time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Position {
    /// Grows with the hour in which the trial's first sensor has appeared.
    pub round: usize,
    pub region: RegionId,
    pub rule: usize,
}

#[derive(Default)]
pub(super) struct Results {
    pub rang: Vec<(Position, Excursion)>,
    pub unmatched: Vec<String>,
    gaps: Vec<Gap>,
    /// By alarm, the probes that were beyond its limit and did not ring it.
    ignored: BTreeMap<String, Vec<IgnoredProbe>>,
    /// The sensors that were replaced, that have struck readings, and whose regular readings expire before the next.
    pub replaced: BTreeSet<String>,
    pub struck: BTreeSet<String>,
    pub expiring: BTreeSet<String>,
    /// Whether stored minutes or hours had to stand in for readings.
    pub has_rollups: bool,
}

impl Results {
    pub(super) fn add_trial(&mut self, trial: Trial, position: &Position) {
        if !trial.ignored.is_empty() {
            self.ignored.entry(trial.alarm().to_owned()).or_default().extend(trial.ignored.into_values());
        }
        self.rang.extend(trial.excursions.into_values().map(|excursion| (position.clone(), excursion)));
    }

    pub(super) fn add_gaps(&mut self, gaps: Vec<Gap>) {
        add_gaps_of_other_sensors(&mut self.gaps, gaps);
    }

    pub(super) fn add_to(mut self, report: &mut BacktestReport) {
        report.notes.extend(self.notes());
        report.unmatched.extend(self.unmatched);

        self.rang.sort_by(|(a, _), (b, _)| a.cmp(b));
        report.rang.extend(self.rang.into_iter().map(|(_, excursion)| excursion));
        report.rang.sort_by(|a, b| a.from.cmp(&b.from));

        self.gaps.sort_by(|a, b| a.sensor.split_once(':').cmp(&b.sensor.split_once(':')));
        add_gaps_of_other_sensors(&mut report.gaps, self.gaps);
    }

    fn notes(&mut self) -> Vec<String> {
        let mut notes = Vec::new();
        if !self.replaced.is_empty() {
            let sensors = first_few(&self.replaced, LISTED_MAX);
            notes.push(format!("dead or replaced before the period, and not listed as excursions: {sensors}"));
        }

        for (alarm, probes) in &mut self.ignored {
            probes.sort_by(|a, b| b.excess.total_cmp(&a.excess));
            let probes = first_few(probes.iter().map(|probe| &probe.text), LISTED_MAX);
            notes.push(format!("beyond the limit of {alarm:?}, but left out of the room's value; at worst: {probes}"));
        }

        if !self.struck.is_empty() {
            notes.push(format!("struck readings of {} do not count", first_few(&self.struck, LISTED_MAX)));
        }
        if !self.expiring.is_empty() {
            notes.push(format!(
                "by the rules in use, readings of {} expire before the next one comes; set a longer `ttl` in a [[fusion.sensor]]",
                first_few(&self.expiring, LISTED_MAX)
            ));
        }
        if self.has_rollups {
            notes.push("only summaries are left of some readings, so times and durations are approximate".into());
        }
        notes
    }
}

fn add_gaps_of_other_sensors(gaps: &mut Vec<Gap>, new: Vec<Gap>) {
    let listed: VecSet<String> = gaps.iter().map(|gap| gap.sensor.clone()).collect();
    gaps.extend(new.into_iter().filter(|gap| !listed.contains(&gap.sensor)));
}
