//! Figures of a measurement. Each is described once: its name, its unit and where it comes from. Tables, pages,
//! `--help` and `--threshold` all use this description.

use std::fmt::Write as _;

use sensorctl_cli::print::output::{NONE, duration_us};

/// A figure of a result of type `T`.
pub(crate) struct Figure<T> {
    /// Name for `--threshold`.
    pub name: &'static str,
    pub unit: Unit,
    value: fn(&T) -> Option<f64>,
}

/// What the value of a figure means.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Unit {
    /// A time in µs.
    Time,
    /// A time in µs, whose figure has that unit in its name.
    Micros,
    /// A part of a whole, from 0 to 1.
    Share,
    /// A number of things.
    Count,
    /// A number in the named unit, shown with this many decimals.
    Number { unit: &'static str, decimals: usize },
    /// Memory in KiB.
    Memory,
}

/// A time in µs. `value` is `None` if it was not measured.
pub(crate) const fn time<T>(name: &'static str, value: fn(&T) -> Option<f64>) -> Figure<T> {
    Figure { name, unit: Unit::Time, value }
}

/// A time whose name ends in `_us`.
pub(crate) const fn micros<T>(name: &'static str, value: fn(&T) -> Option<f64>) -> Figure<T> {
    Figure { name, unit: Unit::Micros, value }
}

/// A part of a whole, from 0 to 1.
pub(crate) const fn share<T>(name: &'static str, value: fn(&T) -> Option<f64>) -> Figure<T> {
    Figure { name, unit: Unit::Share, value }
}

/// A number of things.
pub(crate) const fn count<T>(name: &'static str, value: fn(&T) -> Option<f64>) -> Figure<T> {
    Figure { name, unit: Unit::Count, value }
}

/// A number in this unit, which is shown with this many decimals.
pub(crate) const fn number<T>(
    name: &'static str,
    unit: &'static str,
    decimals: usize,
    value: fn(&T) -> Option<f64>,
) -> Figure<T> {
    Figure { name, unit: Unit::Number { unit, decimals }, value }
}

/// Memory in KiB.
pub(crate) const fn memory<T>(name: &'static str, value: fn(&T) -> Option<f64>) -> Figure<T> {
    Figure { name, unit: Unit::Memory, value }
}

/// A count, or a time in µs, as the value of a figure.
pub(crate) fn measured(value: u64) -> Option<f64> {
    Some(value as f64)
}

impl Unit {
    /// A value for people.
    pub(crate) fn show(self, value: f64) -> String {
        match self {
            Self::Time | Self::Micros => duration_us(value.round() as u64),
            Self::Share => percent(value),
            Self::Count => format!("{value:.0}"),
            Self::Number { decimals, .. } => format!("{value:.decimals$}"),
            Self::Memory if value < 10_240.0 => format!("{value:.0} KiB"),
            Self::Memory => format!("{:.1} MiB", value / 1024.0),
        }
    }

    /// The unit of the values in JSON.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Time | Self::Micros => "us",
            Self::Share => "share",
            Self::Count => "count",
            Self::Number { unit, .. } => unit,
            Self::Memory => "KiB",
        }
    }

    /// How a limit in this unit is written.
    fn usage(self) -> &'static str {
        match self {
            Self::Time => "time, with us, ms or s",
            Self::Micros => "time, in us unless ms or s is given",
            Self::Share => "share, as in <1%, <0.01 or =0",
            Self::Count => "count, as in <5 or =0",
            Self::Number { .. } | Self::Memory => self.name(),
        }
    }
}

/// A share with three significant digits, so that one failure among millions is not shown as none.
fn percent(share: f64) -> String {
    let rounded: f64 = format!("{:.2e}", share * 100.0).parse().expect("a number is read as it is printed");
    format!("{rounded}%")
}

/// The figure with this name.
pub(crate) fn find<'a, T>(figures: &'a [Figure<T>], name: &str) -> Option<&'a Figure<T>> {
    figures.iter().find(|figure| figure.name == name)
}

/// The value of the figure with this name; `None` if it was not measured.
pub(crate) fn value<T>(figures: &[Figure<T>], name: &str, result: &T) -> Option<f64> {
    (find(figures, name)?.value)(result)
}

/// The figure with this name, for people.
pub(crate) fn render<T>(figures: &[Figure<T>], name: &str, result: &T) -> String {
    let figure = find(figures, name).expect("the column names a known figure");
    (figure.value)(result).map_or_else(|| NONE.to_owned(), |value| figure.unit.show(value))
}

/// The end of a command's `--help`: this text, and then the figures by their units.
pub(crate) fn help<T>(text: &str, figures: &[Figure<T>]) -> String {
    let mut units: Vec<&str> = Vec::new();
    for usage in figures.iter().map(|figure| figure.unit.usage()) {
        if !units.contains(&usage) {
            units.push(usage);
        }
    }

    let mut help = format!("{text}\n\nFigures for thresholds, by unit:");
    for usage in units {
        let names = figures.iter().filter(|figure| figure.unit.usage() == usage).map(|figure| figure.name);
        let _ = write!(help, "\n  {usage}: {}", names.collect::<Vec<_>>().join(", "));
    }
    help
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lists_each_figure_with_its_unit() {
        let figures: &[Figure<()>] =
            &[time("p50", |()| None), number("rate", "readings a second", 0, |()| None), time("p99", |()| None)];
        let help = help("Text.", figures);
        assert!(help.ends_with("\n  time, with us, ms or s: p50, p99\n  readings a second: rate"), "{help}");
    }

    #[test]
    fn a_tiny_share_is_not_shown_as_zero() {
        assert_eq!([0.0, 0.55, 1.0, 1.234e-7].map(percent), ["0%", "55%", "100%", "0.0000123%"]);
    }
}
