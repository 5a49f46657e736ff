//! Finds the times for which the rows of a query have no usable value of a sensor.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use crate::api::backtest::Gap;
use crate::api::history_page::PageRow;
use crate::api::rfc3339;
use crate::history::parse_time;
use crate::spans::Spans;
use sensorctl_core::time::Wall;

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
    pub fn add(&mut self, PageRow { time, template: row, .. }: &PageRow) {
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
        let interval = Duration::from_secs(row.interval_s.or(row.inferred_interval_s).unwrap_or(0).into());
        self.add_value(&row.node, &row.channel, *time, interval, row.valid_until.as_deref().and_then(parse_time));
    }

    /// Adds the next usable value of a sensor or an estimate, which comes at this interval.
    pub fn add_value(&mut self, node: &str, channel: &str, time: Wall, interval: Duration, valid_until: Option<Wall>) {
        let (end, pause) = match &self.spans {
            Some(spans) => (spans.around(time).1, interval.saturating_sub(Duration::from_millis(1))),
            None => (time, PAUSE_MAX.max(2 * interval)),
        };
        let progress = self.progress(node, channel);
        if time > progress.due.max(progress.end + pause) {
            progress.gaps.push(progress.end..time);
        }
        progress.end = progress.end.max(end);
        progress.due = valid_until.unwrap_or_default().max(end + pause);
    }

    /// False if the period is too short to have a gap.
    pub fn can_have_any(&self) -> bool {
        self.spans.is_some() || self.period.start + PAUSE_MAX <= self.period.end
    }

    /// All gaps, by sensor and time, once all rows are added.
    pub fn list(&self) -> Vec<Gap> {
        let mut all = Vec::new();
        for (node, channels) in &self.sensors {
            for (channel, Progress { end, due, gaps }) in channels {
                let last = (*due.max(end) < self.period.end).then_some(*end..self.period.end);
                let sensor = format!("{node}:{channel}");
                all.extend(gaps.iter().chain(&last).map(|it| Gap {
                    sensor: sensor.clone(),
                    from: rfc3339(it.start),
                    until: rfc3339(it.end),
                }));
            }
        }
        all
    }

    /// Allocates only for a new sensor, since an export has millions of rows.
    fn progress(&mut self, node: &str, channel: &str) -> &mut Progress {
        if !self.sensors.get(node).is_some_and(|channels| channels.contains_key(channel)) {
            let new = Progress { end: self.period.start, due: self.period.start, gaps: Vec::new() };
            self.sensors.entry(node.to_owned()).or_default().insert(channel.to_owned(), new);
        }
        self.sensors.get_mut(node).and_then(|channels| channels.get_mut(channel)).expect("it was inserted")
    }
}
