//! Finds the times for which the rows of a query have no usable value of a sensor.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use crate::history::spacing::IN_A_ROW;
use crate::spans::Spans;
use sensorctl_api::backtest::Gap;
use sensorctl_api::history_page::PageRow;
use sensorctl_api::{Time, rfc3339};
use sensorctl_fusion::partial::Sensor;
use sensorctl_values::time::Wall;

/// Single readings do not say how long they hold, so only a longer pause between them is a gap.
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

/// The gaps of all sensors in a period: whole spans of summaries, or days between readings.
pub struct Gaps {
    period: Range<Wall>,
    spans: Option<Spans>,
    /// By gateway and channel.
    sensors: BTreeMap<String, BTreeMap<String, Progress>>,
}

struct Progress {
    /// The end of the last usable row.
    end: Wall,
    /// The time by which the next one begins unless readings are missing.
    due: Wall,
    gaps: Vec<Range<Wall>>,
    /// Whether the last usable row had an interval.
    has_interval: bool,
}

impl Gaps {
    /// `period` must not reach into the future.
    pub fn new(period: Range<Wall>, spans: Option<Spans>) -> Self {
        Self { period, spans, sensors: BTreeMap::new() }
    }

    /// Notes a sensor that should have rows.
    pub fn expect(&mut self, node: &str, channel: &str) {
        self.progress(node, channel);
    }

    /// Adds a sensor's next row.
    pub fn add(&mut self, page_row: &PageRow) {
        let PageRow { time, template: row, .. } = page_row;
        if !row.is_usable() {
            return self.expect(&row.node, &row.channel);
        }
        // A whole day without readings is named even if an earlier value holds, unless that is a switch's.
        if let Some(spans) = &self.spans
            && u128::from(spans.millis()) >= PAUSE_MAX.as_millis()
            && row.count == Some(0)
            && row.range().is_some()
            && let (start, end) = spans.around(*time)
            && self.period.start <= start
            && end <= self.period.end
        {
            self.progress(&row.node, &row.channel).gaps.push(start..end);
        }

        let span_end = self.spans.as_ref().map(|spans| spans.around(*time).1);
        self.add_usable(page_row, span_end);
    }

    /// Adds a sensor's next row, which is a summary of one of these spans and hides no gap.
    pub(super) fn add_covered(&mut self, row: &PageRow, spans: &Spans) {
        if row.template.is_usable() {
            self.add_usable(row, Some(spans.around(row.time).1));
        } else {
            self.expect(&row.template.node, &row.template.channel);
        }
    }

    /// Adds a summary of the time until `span_end`, or a reading.
    fn add_usable(&mut self, PageRow { time, template: row, .. }: &PageRow, span_end: Option<Wall>) {
        let interval = Duration::from_secs(row.interval_s.or(row.inferred_interval_s).unwrap_or(0).into());
        let (end, pause) = match span_end {
            Some(end) => (end, interval.saturating_sub(Duration::from_millis(1))),
            None => (*time, PAUSE_MAX.max(2 * interval)),
        };
        let progress = self.progress(&row.node, &row.channel);

        // The pauses from which an interval was inferred have turned out to be no gaps.
        if row.inferred_interval_s.is_some() && !progress.has_interval {
            let recent = progress.gaps.split_off(progress.gaps.len().saturating_sub(IN_A_ROW));
            progress.gaps.extend(recent.into_iter().filter(|gap| gap.end > gap.start + pause));
        }
        progress.has_interval = !interval.is_zero();

        if *time > progress.due.max(progress.end + pause) {
            progress.gaps.push(progress.end..*time);
        }
        let valid_until = row.valid_until.as_ref().and_then(Time::wall);
        progress.end = progress.end.max(end);
        progress.due = valid_until.unwrap_or_default().max(end + pause);
    }

    /// False if the period is too short to have a gap.
    pub fn can_have_any(&self) -> bool {
        self.spans.is_some() || self.period.start + PAUSE_MAX <= self.period.end
    }

    /// All gaps, by sensor and time, once all rows are added.
    pub fn list(&self) -> Vec<Gap> {
        self.iter().collect()
    }

    /// Like [`Gaps::list`], one at a time.
    pub(crate) fn iter(&self) -> impl Iterator<Item = Gap> + Send {
        let sensors = self.sensors.iter().flat_map(|(node, channels)| channels.iter().map(move |of| (node, of)));
        sensors.flat_map(|(node, (channel, progress))| {
            self.times(progress).map(move |time| Gap {
                sensor: format!("{node}:{channel}"),
                from: rfc3339(time.start),
                until: rfc3339(time.end),
            })
        })
    }

    /// The times in which each of these sensors has a gap, once all rows are added.
    pub(super) fn shared_by(&self, sensors: &BTreeSet<Sensor>) -> Vec<Range<Wall>> {
        let mut shared = vec![self.period.clone()];
        for Sensor { node, channel } in sensors {
            let channels = self.sensors.get(node.as_str());
            let Some(progress) = channels.and_then(|channels| channels.get(&*channel.written())) else { continue };
            shared = intersection(&shared, self.times(progress));
        }
        shared.retain(|time| !time.is_empty());
        shared
    }

    /// The gaps of a sensor, with the one at the end of the period.
    fn times(&self, Progress { end, due, gaps, .. }: &Progress) -> impl Iterator<Item = Range<Wall>> {
        let last = (*due.max(end) < self.period.end).then_some(*end..self.period.end);
        gaps.iter().cloned().chain(last)
    }

    /// Allocates only for a new sensor, since an export has millions of rows.
    fn progress(&mut self, node: &str, channel: &str) -> &mut Progress {
        if !self.sensors.get(node).is_some_and(|channels| channels.contains_key(channel)) {
            let new =
                Progress { end: self.period.start, due: self.period.start, gaps: Vec::new(), has_interval: false };
            self.sensors.entry(node.to_owned()).or_default().insert(channel.to_owned(), new);
        }
        self.sensors.get_mut(node).and_then(|channels| channels.get_mut(channel)).expect("it was inserted")
    }
}

/// The times that two ascending lists have in common.
fn intersection(one: &[Range<Wall>], other: impl Iterator<Item = Range<Wall>>) -> Vec<Range<Wall>> {
    let mut common = Vec::new();
    for time in other {
        let later = &one[one.partition_point(|own| own.end <= time.start)..];
        for own in later.iter().take_while(|own| own.start < time.end) {
            common.push(own.start.max(time.start)..own.end.min(time.end));
        }
    }
    common
}
