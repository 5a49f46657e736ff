//! Progress of a benchmark: a bar on a terminal, and plain lines on any other standard error.

use std::time::Duration;

use indicatif::{ProgressBar, ProgressStyle, WeakProgressBar};

use sensorctl_cli::print::output::print_note;

/// Minimum time between two lines.
const TICK: Duration = Duration::from_secs(2);
/// A step that is still running is printed again after this many ticks.
const TICKS_MAX: u32 = 5;

/// Shows how much is done and how long the rest will take.
pub(super) fn bar(length: u64, what: &'static str) -> ProgressBar {
    let style = ProgressStyle::with_template("{msg} {bar:30} {percent}% {elapsed}, {eta} to go");
    let bar = ProgressBar::new(length).with_style(style.expect("a good template")).with_message(what);
    if bar.is_hidden() {
        let watched = bar.downgrade();
        // Use a thread, since some benchmarks have no runtime. If spawning fails, only the progress lines are lost.
        let _ = std::thread::Builder::new().name("progress".into()).spawn(move || print_lines(&watched));
    }
    bar
}

/// Prints lines until the bar is finished or dropped.
fn print_lines(bar: &WeakProgressBar) {
    let mut lines = Lines::default();
    loop {
        std::thread::park_timeout(TICK);
        let Some(bar) = bar.upgrade().filter(|bar| !bar.is_finished()) else { return };
        if let Some(line) = lines.tick(&bar) {
            print_note(&line);
        }
    }
}

/// The step printed last, and the ticks since then.
#[derive(Default)]
struct Lines {
    step: String,
    ticks: u32,
}

impl Lines {
    fn tick(&mut self, bar: &ProgressBar) -> Option<String> {
        let step = bar.message();
        self.ticks += 1;
        if step == self.step && self.ticks < TICKS_MAX {
            return None;
        }
        let percent = (bar.position() * 100).checked_div(bar.length()?)?.min(100);
        let line = format!("{:4} s {percent:3}%  {step}", bar.elapsed().as_secs());
        *self = Self { step, ticks: 0 };
        Some(line)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_step_gets_a_line_at_once_and_a_long_one_now_and_then() {
        let (bar, mut lines) = (ProgressBar::hidden().with_message("starting"), Lines::default());
        bar.set_length(200);
        bar.inc(50);
        assert!(lines.tick(&bar).unwrap().ends_with(" 25%  starting"));
        assert_eq!((0..2 * TICKS_MAX).filter_map(|_| lines.tick(&bar)).count(), 2);
        bar.set_message("1 of 5");
        assert!(lines.tick(&bar).unwrap().ends_with("1 of 5"));
    }
}
