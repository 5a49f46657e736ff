//! The axes of charts: where a value lies, which values get a tick, and their labels.

/// The width of a character of a label on a phone, where labels are largest, in the units of a chart.
pub(super) const CHARACTER_WIDTH: f64 = 9.5;
/// A logarithmic axis gets finer ticks until it has this many.
const TICKS_WANTED: usize = 4;

/// How a value is placed on an axis.
#[derive(Clone, Debug)]
pub(crate) struct Axis {
    lo: f64,
    hi: f64,
    scale: Scale,
    /// Makes the text for a value.
    pub(super) label: fn(f64) -> String,
    pub(super) title: &'static str,
    /// Values that get a grid line; `None` for round numbers.
    marks: Option<Vec<f64>>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Scale {
    Linear,
    Log,
    /// The marks are evenly spaced, whatever their values.
    Steps,
}

impl Axis {
    /// A logarithmic axis around the values. Those that are not above zero are drawn at its lower end.
    pub(crate) fn log(values: impl Iterator<Item = f64>, title: &'static str, label: fn(f64) -> String) -> Self {
        let mut lo = f64::INFINITY;
        let mut hi = 0.0f64;
        for value in values.filter(|value| *value > 0.0) {
            lo = lo.min(value);
            hi = hi.max(value);
        }
        if hi == 0.0 {
            lo = 1.0;
            hi = 10.0;
        }

        // Add a margin, and span at least half a decade.
        let middle = (lo * hi).sqrt();
        let lo = (lo / 1.15).min(middle / 1.8);
        let hi = (hi * 1.15).max(middle * 1.8);
        Self { lo, hi, scale: Scale::Log, label, title, marks: None }
    }

    /// An axis from zero to a little above the largest value.
    pub(crate) fn linear(values: impl Iterator<Item = f64>, title: &'static str, label: fn(f64) -> String) -> Self {
        let hi = values.fold(0.0, f64::max);
        Self { lo: 0.0, hi: if hi > 0.0 { hi * 1.08 } else { 1.0 }, scale: Scale::Linear, label, title, marks: None }
    }

    /// An axis from `lo` to `hi`.
    pub(crate) fn fixed(lo: f64, hi: f64, title: &'static str, label: fn(f64) -> String) -> Self {
        Self { lo, hi, scale: Scale::Linear, label, title, marks: None }
    }

    /// An axis that has only these ascending values, evenly spaced.
    pub(crate) fn steps(values: Vec<f64>, title: &'static str, label: fn(f64) -> String) -> Self {
        Self { lo: -0.25, hi: values.len() as f64 - 0.75, scale: Scale::Steps, label, title, marks: Some(values) }
    }

    /// Puts the grid lines at exactly these values.
    pub(crate) fn marked(mut self, values: impl Iterator<Item = f64>) -> Self {
        self.marks = Some(values.collect());
        self
    }

    /// Position of a value on the axis, from 0 to 1.
    pub(crate) fn fraction(&self, value: f64) -> f64 {
        let linear = |value: f64| (value - self.lo) / (self.hi - self.lo);
        let position = match self.scale {
            Scale::Linear => linear(value),
            Scale::Log => (value.max(self.lo) / self.lo).ln() / (self.hi / self.lo).ln(),
            Scale::Steps => linear(self.marks.iter().flatten().filter(|mark| **mark < value).count() as f64),
        };
        position.clamp(0.0, 1.0)
    }

    /// Values that get a grid line.
    pub(crate) fn ticks(&self) -> Vec<f64> {
        if let Some(marks) = &self.marks {
            return marks.clone();
        }
        if self.scale == Scale::Linear {
            let step = nice_step((self.hi - self.lo) / 6.0);
            let first = (self.lo / step).ceil() as i64;
            return (first..).map(|i| i as f64 * step).take_while(|tick| *tick <= self.hi * 1.0001).collect();
        }

        let coarse: [&[f64]; 4] = [&[1.0], &[1.0, 3.0], &[1.0, 2.0, 5.0], &[1.0, 1.5, 2.0, 3.0, 5.0, 7.0]];
        let enough = coarse.into_iter().map(|steps| self.log_ticks(steps)).find(|ticks| ticks.len() >= TICKS_WANTED);
        enough.unwrap_or_else(|| self.log_ticks(&[1.0, 1.5, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0]))
    }

    /// These multiples of each power of ten, as far as they lie on the axis.
    fn log_ticks(&self, steps: &[f64]) -> Vec<f64> {
        let decades = self.lo.log10().floor() as i32..=self.hi.log10().ceil() as i32;
        let all = decades.flat_map(|decade| steps.iter().map(move |step| step * 10f64.powi(decade)));
        all.filter(|tick| (self.lo..=self.hi).contains(tick)).collect()
    }

    /// The ticks whose labels fit side by side into this width, each with its label. The last tick always has one.
    pub(super) fn labels(&self, width: f64) -> Vec<(f64, String)> {
        let mut labels = Vec::new();
        let mut free_until = f64::INFINITY;
        for tick in self.ticks().into_iter().rev() {
            let label = (self.label)(tick);
            let middle = self.fraction(tick) * width;
            let half = label.chars().count() as f64 * CHARACTER_WIDTH / 2.0;
            if middle + half <= free_until {
                free_until = middle - half - CHARACTER_WIDTH / 2.0;
                labels.push((tick, label));
            }
        }
        labels.reverse();
        labels
    }
}

fn nice_step(rough: f64) -> f64 {
    let decade = 10f64.powf(rough.log10().floor());
    let steps = [1.0, 2.0, 2.5, 5.0, 10.0];
    steps.into_iter().map(|step| step * decade).find(|step| *step >= rough).unwrap_or(decade * 10.0)
}

/// A time in µs as a label.
pub(crate) fn us(us: f64) -> String {
    match us {
        0.0 => "0".to_owned(),
        us if us < 1000.0 => format!("{} µs", trim(us)),
        us if us < 1_000_000.0 => format!("{} ms", trim(us / 1000.0)),
        us => format!("{} s", trim(us / 1_000_000.0)),
    }
}

/// A number with few digits, as a label.
pub(crate) fn trim(value: f64) -> String {
    let decimals = match value.abs() {
        ..10.0 => 2,
        ..100.0 => 1,
        _ => 0,
    };
    let text = format!("{value:.decimals$}");
    if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.').to_owned() } else { text }
}

/// A share as a label in percent.
pub(crate) fn percent(share: f64) -> String {
    format!("{}%", trim(share * 100.0))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_numbers_inside_the_axis() {
        assert_eq!(Axis::log([1.0, 1000.0].into_iter(), "n", trim).ticks(), [1.0, 10.0, 100.0, 1000.0]);
        assert_eq!(Axis::linear([93.0].into_iter(), "y", trim).ticks(), [0.0, 20.0, 40.0, 60.0, 80.0, 100.0]);
        assert!(Axis::log(std::iter::empty(), "n", trim).ticks().contains(&10.0), "nothing at all is an axis too");
    }

    #[test]
    fn every_axis_has_several_different_labels() {
        for lo in (0..200).map(|step| 1.1f64.powi(step)) {
            for ratio in [1.0, 1.5, 4.0, 30.0, 5000.0] {
                let values = || [lo, lo * ratio].into_iter();
                for axis in [Axis::log(values(), "", us), Axis::linear(values(), "", us)] {
                    let labels = axis.labels(370.0);
                    assert!(labels.len() >= 2 && axis.ticks().len() >= 3, "{lo} {ratio}: {labels:?}");
                    assert!(labels.windows(2).all(|pair| pair[0].1 != pair[1].1), "{lo} {ratio}: {labels:?}");
                }
            }
        }
    }

    #[test]
    fn a_label_that_would_overlap_is_left_out_but_not_the_last() {
        let sizes = [10.0, 11.0, 100.0, 990.0, 1000.0];
        let axis = Axis::log(sizes.into_iter(), "n", trim).marked(sizes.into_iter());
        let labels: Vec<String> = axis.labels(370.0).into_iter().map(|(_, label)| label).collect();
        assert_eq!(labels, ["11", "100", "1000"]);

        let losses = Axis::steps(vec![0.0, 0.001, 0.01, 0.02], "loss", percent);
        assert_eq!(losses.labels(370.0).len(), 4);
    }

    #[test]
    fn values_are_placed_in_proportion() {
        let axis = Axis::fixed(0.0, 4.0, "x", trim);
        assert_eq!((axis.fraction(1.0), axis.fraction(9.0)), (0.25, 1.0));
        assert_eq!(Axis { lo: 1.0, hi: 100.0, scale: Scale::Log, ..axis }.fraction(10.0), 0.5);
    }

    #[test]
    fn times_are_short() {
        let labels = [0.0, 250.0, 1500.0, 12_500.0, 30_000.0, 2e6].map(us);
        assert_eq!(labels.join(" "), "0 250 µs 1.5 ms 12.5 ms 30 ms 2 s");
    }
}
