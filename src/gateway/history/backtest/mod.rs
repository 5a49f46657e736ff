//! Evaluates alarm rules on the history, for `alarms try` and the page.
//!
//! It reads summaries of hours, and single readings only where the extremes or gaps of an hour can change an alarm.
//!
//! Invariant: skipping a span changes no excursion.

mod results;
mod trial;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use crate::history::Record;
use crate::history::cursor::{Cursor, PageSource};
use crate::history::gap_search::{LOOKBACK, earlier_rows};
use crate::history::gaps::Gaps;
use crate::history::rows::stored_length;
use crate::history::sensors::Sensors;
use crate::spans::Spans;
use results::{Position, Results};
use sensorctl_api::backtest::BacktestReport;
use sensorctl_api::history_page::PageRow;
use sensorctl_api::kinds::SummaryKind;
use sensorctl_core::data::alarm::Watchers;
use sensorctl_core::data::alarm::about::About;
use sensorctl_core::data::alarm::rule::CheckedRule;
use sensorctl_core::data::state::entry::Key;
use sensorctl_fusion::groups::Groups;
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Sensor;
use sensorctl_series::{Quantity, Span};
use sensorctl_values::id::RegionId;
use sensorctl_values::pattern::Pattern;
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;
use trial::{MILLISECOND, Steady, Subject, Trial};

const HOUR: Duration = Duration::from_secs(3600);
/// An hour in which a sensor has more than so many readings is first read in parts of this length.
const DENSE_COUNT: u64 = 120;
const PART: Duration = Duration::from_secs(300);
/// The replay begins this long before the period, and the rules' `for`, to know the alarms that ring at its start.
const WARM_UP: Duration = Duration::from_secs(24 * 3600);
/// A sensor that has been silent for less than this at the end of the period is never taken for a replaced one.
const REPLACED_AFTER: Duration = Duration::from_secs(24 * 3600);
/// Rows per page of summaries, and of readings.
const PAGE_SUMMARIES: usize = 1000;
const PAGE_READINGS: usize = 10_000;
/// Rules are run together up to this many pairs of a rule and a sensor. Each pair takes about 5 kB.
const BATCH_PAIRS: usize = 20_000;
pub(crate) const EXCURSIONS_MAX: usize = 100_000;

/// A rule, and the regions in which it applies; all if there are none.
pub(crate) type ScopedRule = (CheckedRule, BTreeSet<RegionId>);

/// What all rules of a backtest share.
pub(crate) struct Backtest {
    pub period: Range<Wall>,
    /// The fusion rules to evaluate with, and those by which the history makes its summaries.
    pub fusion: Rules,
    pub in_use: Rules,
    pub sensors: Sensors,
}

impl Backtest {
    /// Adds to the report what these rules find. `patterns` match all their sensors. Stops early once the report has
    /// more than [`EXCURSIONS_MAX`].
    pub(crate) async fn run<S: PageSource>(
        &self,
        source: &mut S,
        patterns: &[Pattern],
        rules: &[ScopedRule],
        report: &mut BacktestReport,
    ) -> Result<(), S::Error> {
        self.run_batches(source, patterns, rules, batches(&self.pairs(rules)), report).await
    }

    /// For each rule, how many of the current sensors it watches.
    fn pairs(&self, rules: &[ScopedRule]) -> Vec<usize> {
        let watchers = self.watchers(rules);
        let mut pairs = vec![0; rules.len()];
        for (region, sensor, _) in self.sensors.latest() {
            for number in
                self.rules_of(rules, &watchers, region, &Key::new(sensor.node.clone(), sensor.channel.clone()))
            {
                pairs[number] += 1;
            }
        }
        pairs
    }

    fn watchers(&self, rules: &[ScopedRule]) -> Watchers {
        Watchers::new(rules.iter().map(|(rule, _)| rule.clone()).collect(), &self.fusion)
    }

    /// The numbers of the rules that apply in a sensor's region, and need its readings.
    fn rules_of(&self, rules: &[ScopedRule], watchers: &Watchers, region: &RegionId, key: &Key) -> Vec<usize> {
        let mut numbers = watchers.of(region, key, &self.fusion);
        numbers.retain(|number| rules[*number].1.is_empty() || rules[*number].1.contains(region));
        numbers
    }

    /// Reads the history once for each batch of the rules. The report does not depend on the batches.
    async fn run_batches<S: PageSource>(
        &self,
        source: &mut S,
        patterns: &[Pattern],
        rules: &[ScopedRule],
        batches: Vec<Range<usize>>,
        report: &mut BacktestReport,
    ) -> Result<(), S::Error> {
        let delay = rules.iter().map(|(rule, _)| rule.delay()).max().unwrap_or_default();
        let since = Span::Hour.start(self.period.start - WARM_UP - delay);

        let mut results = Results::default();
        for batch in batches {
            let Some(room) = EXCURSIONS_MAX.checked_sub(report.rang.len() + results.rang.len()) else { break };
            let run = self.run_batch(source, patterns, &rules[batch.clone()], since, room).await?;
            run.finish(batch.start, &mut results);
        }

        results.add_to(report);
        Ok(())
    }

    /// Replays the history `since` a time through these rules, until they have more excursions than `room`.
    async fn run_batch<'a, S: PageSource>(
        &'a self,
        source: &mut S,
        patterns: &[Pattern],
        rules: &'a [ScopedRule],
        since: Wall,
        room: usize,
    ) -> Result<Run<'a>, S::Error> {
        let until = self.period.end;
        let mut hours = Cursor::new(patterns, since..until, spans(HOUR), PAGE_SUMMARIES);
        let mut parts = Cursor::new(patterns, since..until, spans(PART), PAGE_SUMMARIES);
        let mut run = Run {
            backtest: self,
            rules,
            watchers: self.watchers(rules),
            readings: Cursor::new(patterns, since..until, None, PAGE_READINGS),
            gaps: Gaps::new(self.period.clone(), spans(HOUR)),
            regional: BTreeMap::new(),
            trials: Vec::new(),
            positions: Vec::new(),
            round: 0,
            indices: BTreeMap::new(),
            sensors: BTreeMap::new(),
            has_rollups: false,
            struck: BTreeSet::new(),
            expiring: BTreeSet::new(),
        };

        let earlier = earlier_rows(source, patterns, self.period.start, since).await?;
        run.begin_with(&earlier, since);

        while let rows @ [first, ..] = &hours.next(source, &(since..until)).await?[..] {
            let hour = first.time..until.min(first.time + HOUR);
            let all = run.register(rows);
            let unsettled = run.skip(&hour, rows, &all);

            let mut dense = rows.iter().filter(|row| row.template.count.is_some_and(|count| count > DENSE_COUNT));
            if dense.any(|row| run.trials_of(row).iter().any(|index| unsettled.contains(index))) {
                while let rows @ [first, ..] = &parts.next(source, &hour).await?[..] {
                    let part = first.time..until.min(first.time + PART);
                    let unsettled = run.skip(&part, rows, &unsettled);
                    run.replay(source, &part, &unsettled).await?;
                }
            } else {
                run.replay(source, &hour, &unsettled).await?;
            }

            let found: usize = run.trials.iter().map(|trial| trial.excursions.len()).sum();
            if found > room {
                break;
            }
        }

        run.expect_known_sensors();
        Ok(run)
    }

    /// How long a value holds in summaries.
    fn ttl(&self, Record { region, sensor, reading, .. }: &Record) -> Duration {
        Duration::from_millis(self.in_use.ttl_of(region, &sensor.node, &sensor.channel, reading.interval_s))
    }

    /// `None` if the summary may hide a gap or a change of quality.
    fn steady(&self, span: &Range<Wall>, row: &PageRow) -> Option<Steady> {
        let summary = &row.template;
        let is_steady = summary.coverage == Some(1.0)
            && summary.inferred_interval_s.is_none()
            && summary.excluded == Some(0)
            && (summary.marked.is_none() || summary.marked == summary.count)
            && matches!(summary.summary, Some(SummaryKind::Mean | SummaryKind::Increase | SummaryKind::Sum));

        let record = self.sensors.record(row)?;
        let pause_max = self.ttl(&record);
        let last = record.last_at(record.valid_until? - pause_max);
        let extremes = [summary.min?, summary.max?];
        (is_steady && span.contains(&last.time)).then(|| Steady { key: record.key(), extremes, last, pause_max })
    }
}

fn spans(length: Duration) -> Option<Spans> {
    Some(Spans::fixed(length.as_millis() as u64))
}

/// Divides rules with these numbers of pairs into batches. A rule is never divided.
fn batches(pairs: &[usize]) -> Vec<Range<usize>> {
    let mut batches: Vec<Range<usize>> = Vec::new();
    let mut sum = 0;
    for (number, count) in pairs.iter().enumerate() {
        match batches.last_mut() {
            Some(batch) if sum + count <= BATCH_PAIRS => batch.end += 1,
            _ => {
                batches.push(number..number + 1);
                sum = 0;
            }
        }
        sum += count;
    }
    batches
}

/// Indices of trials.
type Trials = BTreeSet<usize>;

/// The state of one batch of rules.
struct Run<'a> {
    backtest: &'a Backtest,
    rules: &'a [ScopedRule],
    watchers: Watchers,
    readings: Cursor,
    gaps: Gaps,
    /// Each rule by its index, with the units that its limits have in a region.
    regional: BTreeMap<(usize, RegionId), CheckedRule>,
    trials: Vec<Trial>,
    /// The position of each trial.
    positions: Vec<Position>,
    /// Counts the calls of [`Run::register`].
    round: usize,
    indices: BTreeMap<(usize, RegionId, Subject), usize>,
    /// By gateway and channel.
    sensors: BTreeMap<String, BTreeMap<String, Registered>>,
    /// Whether stored minutes or hours had to stand in for readings.
    has_rollups: bool,
    /// The sensors with struck readings, and those whose regular readings expire before the next.
    struck: BTreeSet<String>,
    expiring: BTreeSet<String>,
}

/// A sensor whose rows have been seen.
#[derive(Default)]
struct Registered {
    trials: Vec<usize>,
    /// What it measured when its trials were last chosen.
    quantity: Option<Quantity>,
}

impl Run<'_> {
    fn known(&self, row: &PageRow) -> Option<&Registered> {
        self.sensors.get(&row.template.node)?.get(&row.template.channel)
    }

    fn trials_of(&self, row: &PageRow) -> Vec<usize> {
        self.known(row).map(|known| known.trials.clone()).unwrap_or_default()
    }

    /// Whether a row may put its sensor into further trials: it is the first, or states another quantity.
    fn is_new(&self, row: &PageRow) -> bool {
        let stated = row.template.quantity;
        self.known(row).is_none_or(|known| stated.is_some() && stated != known.quantity)
    }

    /// Takes the last reading of each sensor from its summary of the time before `since`.
    fn begin_with(&mut self, rows: &[PageRow], since: Wall) {
        self.register(rows);
        for row in rows {
            let Some(record) = self.backtest.sensors.record(row) else { continue };
            let time = record.valid_until.map_or(since - LOOKBACK, |end| end - self.backtest.ttl(&record));
            for index in self.trials_of(row) {
                self.trials[index].push(record.key(), record.last_at(time.min(since)));
            }
        }
    }

    /// Takes the summaries of the next hour, and returns their trials.
    fn register(&mut self, rows: &[PageRow]) -> Trials {
        self.round += 1;
        let mut new = BTreeMap::<RegionId, Vec<Record>>::new();
        for record in rows.iter().filter(|row| self.is_new(row)).filter_map(|row| self.backtest.sensors.record(row)) {
            new.entry(record.region.clone()).or_default().push(record);
        }
        for (region, records) in &new {
            self.add_sensors(region, records);
        }

        let mut all = Trials::new();
        for row in rows {
            let trials = self.trials_of(row);
            if trials.is_empty() {
                continue;
            }

            self.gaps.add(row);
            if row.time + HOUR > self.backtest.period.start {
                let name = || format!("{}:{}", row.template.node, row.template.channel);
                self.struck.extend(row.template.struck.is_some().then(name));
                self.expiring.extend(row.template.inferred_interval_s.is_some().then(name));
            }
            all.extend(trials);
        }
        all
    }

    fn rules_of(&self, region: &RegionId, key: &Key) -> Vec<usize> {
        self.backtest.rules_of(self.rules, &self.watchers, region, key)
    }

    /// Puts sensors of one region into the trials of their subjects, and begins the trials that are new.
    fn add_sensors(&mut self, region: &RegionId, records: &[Record]) {
        let Backtest { fusion, period, .. } = self.backtest;
        let readings: Vec<_> = records.iter().map(|record| (record.key(), record.reading.clone())).collect();
        let mut groups = Groups::new(fusion.clone());
        for (key, reading) in &readings {
            groups.put(region, &key.origin, &key.channel, reading);
        }

        let mut watched = BTreeMap::<usize, Vec<usize>>::new();
        for (position, (key, _)) in readings.iter().enumerate() {
            for number in self.rules_of(region, key) {
                watched.entry(number).or_default().push(position);
            }
        }

        let mut trials = vec![Vec::new(); records.len()];
        for (number, positions) in watched {
            // All trials of a rule compare in the unit of its first sensors.
            let rule = self.regional.entry((number, region.clone())).or_insert_with(|| self.rules[number].0.clone());
            let own: Vec<_> = positions.iter().map(|position| readings[*position].clone()).collect();
            trial::evaluate_rule(rule, fusion, region, records[0].reading.time, &own);

            for position in positions {
                let (record, trials) = (&records[position], &mut trials[position]);
                for subject in subjects(rule, &groups, region, &record.sensor, &record.reading) {
                    trials.push(*self.indices.entry((number, region.clone(), subject.clone())).or_insert_with(|| {
                        self.trials.push(Trial::new(
                            rule.clone(),
                            fusion.clone(),
                            region.clone(),
                            subject,
                            period.start,
                        ));
                        self.positions.push(Position { round: self.round, region: region.clone(), rule: number });
                        self.trials.len() - 1
                    }));
                }
            }
        }

        for (Record { sensor, reading, .. }, trials) in records.iter().zip(trials) {
            let channels = self.sensors.entry(sensor.node.to_string()).or_default();
            let registered = channels.entry(sensor.channel.written().into_owned()).or_default();
            registered.quantity = reading.quantity.as_deref().and_then(Quantity::new);
            registered.trials.extend(trials);
            registered.trials.sort_unstable();
            registered.trials.dedup();
        }
    }

    /// Lets these trials skip a span by its summaries. Returns those that need finer rows.
    fn skip(&mut self, span: &Range<Wall>, rows: &[PageRow], trials: &Trials) -> Trials {
        let mut summaries = BTreeMap::<usize, Vec<Option<Steady>>>::new();
        for row in rows.iter().filter(|row| row.template.has_readings()) {
            for index in self.trials_of(row).into_iter().filter(|index| trials.contains(index)) {
                summaries.entry(index).or_default().push(self.backtest.steady(span, row));
            }
        }
        summaries.retain(|index, summaries| {
            let trial = &mut self.trials[*index];
            trial.advance(span.start);
            let all: Option<Vec<_>> = summaries.iter().map(Option::as_ref).collect();
            !all.is_some_and(|all| trial.skip(span.end, &all))
        });
        summaries.into_keys().collect()
    }

    /// Gives these trials each reading of a span.
    async fn replay<S: PageSource>(
        &mut self,
        source: &mut S,
        span: &Range<Wall>,
        trials: &Trials,
    ) -> Result<(), S::Error> {
        if trials.is_empty() {
            return Ok(());
        }
        while let rows @ [_, ..] = &self.readings.next(source, span).await?[..] {
            for row in rows {
                for index in self.trials_of(row).into_iter().filter(|index| trials.contains(index)) {
                    let Some(record) = self.backtest.sensors.record(row) else { continue };
                    let trial = &mut self.trials[index];
                    trial.advance(row.time);
                    if let Some(length) = stored_length(&row.template) {
                        self.has_rollups |= row.time + length > self.backtest.period.start;
                        for reading in stand_ins(&record, length) {
                            trial.push(record.key(), reading);
                        }
                    } else {
                        trial.push(record.key(), record.reading);
                    }
                }
            }
        }
        Ok(())
    }

    /// Notes the watched sensors that have a latest reading, so that one without any in the period has a gap.
    fn expect_known_sensors(&mut self) {
        let Backtest { fusion, sensors, .. } = self.backtest;
        let mut groups = Groups::new(fusion.clone());
        for (region, sensor, reading) in sensors.latest() {
            groups.put(region, &sensor.node, &sensor.channel, reading);
            let mut numbers = self.rules_of(region, &Key::new(sensor.node.clone(), sensor.channel.clone())).into_iter();
            if numbers.any(|number| !subjects(&self.rules[number].0, &groups, region, sensor, reading).is_empty()) {
                self.gaps.expect(sensor.node.as_str(), &sensor.channel.written());
            }
        }
    }

    /// Drops the missing values of replaced sensors from the excursions, and returns their names.
    ///
    /// The history cannot tell whether a sensor was replaced or has died. It counts as replaced if it has no reading in
    /// the period while another sensor of the rule has. One that comes back, or is the last one, keeps its excursion.
    fn drop_replaced_sensors(&mut self) -> BTreeSet<String> {
        let period = &self.backtest.period;
        let mut rules_with_readings = BTreeSet::new();
        for ((rule, region, _), index) in &self.indices {
            if !self.trials[*index].is_silent_since(period.start) {
                rules_with_readings.insert((rule, region));
            }
        }

        let mut replaced = BTreeSet::new();
        let silent_since = period.start.min(period.end - REPLACED_AFTER);
        for ((rule, region, subject), index) in &self.indices {
            let trial = &mut self.trials[*index];
            let has_successor = matches!(subject, Subject::Sensor(_)) && rules_with_readings.contains(&(rule, region));
            if has_successor && trial.is_silent_since(silent_since) {
                // Its last value may still hold, and be beyond a limit, when the period begins.
                let dropped = trial.excursions.extract_if(.., |_, excursion| excursion.worst.is_none());
                replaced.extend(dropped.map(|(_, excursion)| excursion.about));
            }
        }
        replaced
    }

    /// `first_rule` is the number of the batch's first rule among all.
    fn finish(mut self, first_rule: usize, results: &mut Results) {
        for trial in &mut self.trials {
            trial.finish(self.backtest.period.end);
        }
        results.replaced.extend(self.drop_replaced_sensors());

        let matched: VecSet<usize> = self.indices.keys().map(|(number, ..)| *number).collect();
        let unmatched = self.rules.iter().enumerate().filter(|(number, _)| !matched.contains(number));
        results.unmatched.extend(unmatched.map(|(_, (rule, _))| rule.rule().name.clone()));

        for (trial, position) in self.trials.into_iter().zip(self.positions) {
            results.add_trial(trial, &Position { rule: first_rule + position.rule, ..position });
        }

        results.add_gaps(self.gaps.list());
        results.struck.extend(self.struck);
        results.expiring.extend(self.expiring);
        results.has_rollups |= self.has_rollups;
    }
}

/// The subjects of a rule that depend on a sensor which it watches, and which is in `groups`.
fn subjects(
    rule: &CheckedRule,
    groups: &Groups,
    region: &RegionId,
    sensor: &Sensor,
    reading: &Reading,
) -> BTreeSet<Subject> {
    if !rule.watches_groups() {
        let key = Key::new(sensor.node.clone(), sensor.channel.clone());
        return [Subject::Sensor(reading.device.as_deref().map_or_else(|| key.to_string(), str::to_owned))].into();
    }

    let mut subjects = BTreeSet::new();
    for (key, _) in groups.of(sensor) {
        let name = key.rule.clone().unwrap_or_else(|| region.to_string());
        if rule.watches_group(&name, key.rule.is_some(), &key.quantity) {
            subjects.insert(if groups.rules().is_derived(&name) {
                Subject::Derived
            } else {
                Subject::Group(About { group: Some(name), quantity: Some(key.quantity.clone()), ..About::default() })
            });
        }
    }
    subjects.extend(groups.is_shared_input(sensor).then_some(Subject::Derived));
    subjects
}

/// Readings in place of a stored minute or hour: each extreme for an instant, and the mean for the rest of the time.
fn stand_ins(record: &Record, length: Duration) -> impl Iterator<Item = Reading> {
    let Reading { time: start, value: mean, .. } = record.reading;
    let last = record.last_at(start + length - MILLISECOND);
    let [min, max] = record.extremes;
    let [early, late] = if last.value >= mean { [min, max] } else { [max, min] };
    let minutes =
        (0..length.as_secs()).step_by(60).map(move |second| (start + Duration::from_secs(second) + MILLISECOND, mean));
    let values = minutes.chain([(start, early), (last.time - MILLISECOND, late), (last.time, last.value)]);
    values.map(move |(time, value)| Reading { time, value, ..last.clone() })
}

#[cfg(test)]
mod tests;
