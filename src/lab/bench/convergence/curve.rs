//! Which runs form a curve, and the terminal's chart of latency by number of gateways.

use std::fmt::Write as _;
use std::ops::RangeInclusive;

use crate::bench::convergence::result::Run;
use crate::bench::convergence::setting::{DEFAULT_DEGREE, Transport};
use crate::bench::convergence::swept::Swept;
use crate::report::axis::{Axis, trim, us};
use sensorctl_cli::print::wrap::wrap_lines;

/// Size of the chart without its labels, in characters. It is as wide as the terminal allows.
const COLUMNS: RangeInclusive<usize> = 10..=80;
const ROWS: usize = 16;
/// Characters beside the chart: the labels of the times, and room for the last number of gateways.
const MARGINS: usize = 14;
/// Marks of the first curves: a small letter for the median, a capital for p99. Further curves are only on the page.
const MARKS: &[char] = &['a', 'b', 'c', 'd', 'e', 'f'];
/// Marker for a cell that several points share.
const SHARED: char = '*';
/// Mark of the line between two medians.
const LINE: char = '·';

/// Runs that differ only in one setting, in ascending order of it.
pub(super) struct Curve<'a> {
    /// What its runs have in common.
    conditions: Vec<String>,
    pub swept: Swept,
    pub runs: Vec<&'a Run>,
}

/// The curves of all runs that have figures. In a sweep, the number of regions grows along a curve.
pub(super) fn curves(runs: &[Run], swept: Swept, is_sweep: bool) -> Vec<Curve<'_>> {
    let mut all: Vec<Curve<'_>> = Vec::new();
    for run in runs.iter().filter(|run| run.invalid_reason().is_none()) {
        let conditions = all_conditions(run, swept, is_sweep);
        match all.iter_mut().find(|curve| curve.conditions == conditions) {
            Some(curve) => curve.runs.push(run),
            None => all.push(Curve { conditions, swept, runs: vec![run] }),
        }
    }

    for curve in &mut all {
        curve.runs.sort_by(|one, other| swept.value(&one.setting).total_cmp(&swept.value(&other.setting)));
    }

    // The two layouts of a sweep follow each other, since the chart shows only the first curves.
    if is_sweep {
        let order: Vec<Vec<String>> = all.iter().map(|curve| conditions(curve.runs[0], swept)).collect();
        all.sort_by_cached_key(|curve| order.iter().position(|first| *first == conditions(curve.runs[0], swept)));
    }
    all
}

/// Names the settings of a run, apart from the swept one.
fn all_conditions(run: &Run, swept: Swept, is_sweep: bool) -> Vec<String> {
    let layout = match (is_sweep, run.setting.regions) {
        (true, 1) => Some("flat".to_owned()),
        (true, _) => Some("regions".to_owned()),
        (false, regions) => (regions > 1 && swept != Swept::Regions).then(|| Swept::Regions.label(&run.setting)),
    };
    layout.into_iter().chain(conditions(run, swept)).collect()
}

/// Names the settings that all these curves have.
pub(super) fn shared_conditions(curves: &[Curve<'_>]) -> String {
    let mut shared = curves.first().map(|curve| curve.conditions.clone()).unwrap_or_default();
    shared.retain(|condition| is_shared(condition, curves));
    shared.join(", ")
}

fn is_shared(condition: &String, curves: &[Curve<'_>]) -> bool {
    curves.iter().all(|curve| curve.conditions.contains(condition))
}

/// Names the settings of a run, apart from the swept one and the number of regions.
fn conditions(run: &Run, swept: Swept) -> Vec<String> {
    let s = &run.setting;
    let network = if s.real_places {
        // Their mean distance may change along a curve, as more of them are used.
        "real places".to_owned()
    } else if s.place_count() > 1 || swept == Swept::Regions {
        s.distances()
    } else {
        format!("links of {} ms", s.link_ms)
    };

    let is_shown = |setting: Swept, is_set: bool| setting != swept && is_set;
    let interval = Swept::RepairInterval.label(s);
    let parts = [
        (true, s.transport.words().to_owned()),
        (is_shown(Swept::Nodes, true), Swept::Nodes.label(s)),
        (is_shown(Swept::Rate, s.transport != Transport::Model), Swept::Rate.label(s)),
        (s.transport.is_virtual(), network),
        (is_shown(Swept::Loss, s.loss > 0.0), format!("loss {}", s.loss_percent())),
        (
            is_shown(Swept::Degree, s.transport != Transport::Live && s.degree != DEFAULT_DEGREE),
            format!("degree {}", s.degree),
        ),
        (is_shown(Swept::Payload, s.payload > 0), Swept::Payload.label(s)),
        (s.spreading.no_push, "no push".to_owned()),
        (is_shown(Swept::RepairInterval, s.spreading.repair_interval_ms.is_some()), format!("repair every {interval}")),
    ];
    parts.into_iter().filter_map(|(is_shown, text)| is_shown.then_some(text)).chain(s.fault_words()).collect()
}

impl Curve<'_> {
    /// Its name, with the points that were measured at a lower rate.
    pub(super) fn label(&self) -> String {
        self.with_lowered_rates(self.conditions.join(", "))
    }

    /// Like [`Curve::label`], without the settings that all these curves have.
    pub(super) fn label_among(&self, curves: &[Curve<'_>]) -> String {
        let mut own = self.conditions.clone();
        own.retain(|condition| !is_shared(condition, curves));
        self.with_lowered_rates(match (own.is_empty(), curves.len()) {
            (false, _) => own.join(", "),
            (true, 1) => self.swept.label(&self.runs[0].setting),
            (true, _) => "default".to_owned(),
        })
    }

    fn with_lowered_rates(&self, name: String) -> String {
        let describe = |run: &&Run| Some(format!("{} at {}/s", self.swept.label(&run.setting), run.lowered_rate?));
        let lowered: Vec<String> = self.runs.iter().filter_map(describe).collect();
        if lowered.is_empty() { name } else { format!("{name} ({})", lowered.join(", ")) }
    }

    /// The swept value and the time in µs of each run.
    fn points(&self, pick: fn(&Run) -> u64) -> Vec<(f64, f64)> {
        self.runs.iter().map(|run| (self.swept.value(&run.setting), pick(run) as f64)).collect()
    }
}

/// Median and p99 of the time to reach all gateways, on logarithmic axes; `None` unless a curve has two points.
/// `width` is that of the terminal.
pub(super) fn chart(curves: &[Curve<'_>], width: usize) -> Option<String> {
    curves.iter().find(|curve| curve.runs.len() > 1)?;
    let columns = width.saturating_sub(MARGINS).clamp(*COLUMNS.start(), *COLUMNS.end());

    let runs: Vec<_> = curves.iter().take(MARKS.len()).flat_map(|curve| &curve.runs).collect();
    let x = Axis::log(runs.iter().map(|run| run.setting.nodes as f64), "", trim);
    let y = Axis::log(runs.iter().flat_map(|run| [run.to_all.p50_us as f64, run.to_all.p99_us as f64]), "", us);
    let column = |nodes: f64| (x.fraction(nodes) * (columns - 1) as f64).round() as usize;
    let row = |time: f64| ((1.0 - y.fraction(time)) * (ROWS - 1) as f64).round() as usize;
    let cells = |curve: &Curve<'_>, pick| -> Vec<(usize, usize)> {
        curve.points(pick).into_iter().map(|(nodes, time)| (column(nodes), row(time))).collect()
    };

    let mut grid = vec![vec![' '; columns]; ROWS];
    let mut legend = String::new();
    for (curve, &mark) in curves.iter().zip(MARKS) {
        let medians = cells(curve, |run| run.to_all.p50_us);
        let capital = mark.to_ascii_uppercase();
        for pair in medians.windows(2) {
            draw_line(&mut grid, pair[0], pair[1]);
        }
        for (points, mark) in [(medians, mark), (cells(curve, |run| run.to_all.p99_us), capital)] {
            for (column, row) in points {
                let cell = &mut grid[row][column];
                *cell = if [' ', LINE].contains(cell) { mark } else { SHARED };
            }
        }
        let _ = write!(legend, "\n{mark} p50, {capital} p99: {}", curve.label());
    }

    if grid.iter().any(|row| row.contains(&SHARED)) {
        let _ = write!(legend, "\n{SHARED} several points");
    }
    if curves.len() > MARKS.len() {
        let _ = write!(legend, "\nShowing {} of {} curves; --report draws all.", MARKS.len(), curves.len());
    }
    let legend = wrap_lines(&legend, width).join("\n");

    let mut text = String::from("time to all gateways\n");
    let ticks = y.ticks();
    for (at, cells) in grid.iter().enumerate() {
        let (label, edge) =
            ticks.iter().find(|tick| row(**tick) == at).map_or((String::new(), '│'), |tick| (us(*tick), '┤'));
        let _ = writeln!(text, "{}", format!("{label:>8} {edge}{}", String::from_iter(cells)).trim_end());
    }

    let mut sizes: Vec<usize> = runs.iter().map(|run| run.setting.nodes).collect();
    sizes.sort_unstable();
    let mut labels = String::new();
    for nodes in sizes {
        let label = nodes.to_string();
        let begin = column(nodes as f64).saturating_sub(label.len() / 2);
        // A label that would touch the one before is left out.
        if labels.is_empty() || begin > labels.len() {
            labels = format!("{labels:begin$}{label}");
        }
    }

    Some(format!("{text}{:8} └{}\n{:>8}  {labels}{legend}", "", "─".repeat(columns), "gateways"))
}

/// Fills the empty cells between two points, of which `from` is the left one.
fn draw_line(grid: &mut [Vec<char>], from: (usize, usize), to: (usize, usize)) {
    #[expect(clippy::needless_range_loop, reason = "the index is a coordinate")]
    for column in from.0 + 1..to.0 {
        let share = (column - from.0) as f64 / (to.0 - from.0) as f64;
        let row = (from.1 as f64 + share * (to.1 as f64 - from.1 as f64)).round() as usize;
        if grid[row][column] == ' ' {
            grid[row][column] = LINE;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::convergence::setting::Setting;
    use crate::bench::convergence::table::WIDTH;

    fn run(nodes: usize, regions: usize, p50_us: u64) -> Run {
        let mut run = Run::of(Setting { nodes, regions, rate: 100.0, ..Setting::default() }, 0, 0, &[]);
        run.to_all.p50_us = p50_us;
        run.to_all.p99_us = 3 * p50_us;
        run
    }

    #[test]
    fn a_sweep_has_two_curves_that_rise_to_the_right() {
        let runs = [run(3, 1, 100), run(1000, 1, 20_000).lowered_to(20.0), run(3, 2, 1000), run(1000, 10, 200_000)];
        assert_eq!((curves(&runs, Swept::Nodes, true).len(), curves(&runs, Swept::Nodes, false).len()), (2, 3));
        let chart = chart(&curves(&runs, Swept::Nodes, true), WIDTH).unwrap();
        let positions = |mark: char| -> Vec<usize> {
            let rows = chart.lines().filter_map(|line| line.split_once(['│', '┤']));
            rows.filter_map(|(_, cells)| cells.chars().position(|cell| cell == mark)).collect()
        };
        for mark in ['a', 'A', 'b', 'B'] {
            assert!(matches!(positions(mark)[..], [upper, lower] if upper > lower), "{mark}\n{chart}");
        }
        assert!(chart.contains("flat, TCP, 100/s, degree 0 (1,000 gateways at 20/s)"), "{chart}");
        assert!(chart.lines().all(|line| line.chars().count() <= WIDTH), "{chart}");
    }

    #[test]
    fn each_flat_curve_of_a_sweep_is_followed_by_its_one_with_regions() {
        let with_degree = |(regions, degree)| {
            let run = run(9, regions, 100);
            Run { setting: Setting { degree, ..run.setting }, ..run }
        };
        let runs = [(1, 12), (1, 3), (3, 12), (3, 3)].map(with_degree);

        let first_settings = curves(&runs, Swept::Nodes, true).into_iter().map(|curve| curve.runs[0].setting);
        let order: Vec<_> = first_settings.map(|setting| (setting.regions, setting.degree)).collect();
        assert_eq!(order, [(1, 12), (3, 12), (1, 3), (3, 3)]);
    }

    #[test]
    fn the_chart_and_its_legend_fit_a_narrow_terminal() {
        let runs = [run(3, 1, 100), run(1_000_000, 1, 20_000).lowered_to(20.0)];
        for width in [40, 60, 80] {
            let chart = chart(&curves(&runs, Swept::Nodes, true), width).unwrap();
            assert!(chart.lines().all(|line| line.chars().count() <= width), "{chart}");
        }
    }

    #[test]
    fn the_legend_names_the_distance_between_places() {
        let legend = |places| {
            let setting = Setting { transport: Transport::Sim, link_ms: 1.0, far_ms: 30.0, ..run(9, 1, 1).setting };
            conditions(&Run { setting: Setting { places, ..setting }, ..run(9, 1, 1) }, Swept::Nodes).join(", ")
        };
        assert!(legend(Some(3)).contains("places 30 ms apart") && !legend(Some(3)).contains("1 ms"));
        assert!(legend(None).contains("links of 1 ms"));
    }

    #[test]
    fn runs_that_use_more_and_more_real_places_are_one_curve() {
        let runs = [(3, 14.0), (10, 78.0)].map(|(nodes, far_ms)| {
            let run = run(nodes, 1, 1);
            let setting = Setting { transport: Transport::Sim, real_places: true, far_ms, ..run.setting };
            Run { setting: Setting { places: Some(nodes), ..setting }, ..run }
        });
        assert_eq!(curves(&runs, Swept::Nodes, true).len(), 1);
    }

    #[test]
    fn single_points_make_no_chart() {
        assert_eq!(chart(&curves(&[run(3, 1, 100), run(3, 2, 100)], Swept::Nodes, false), WIDTH), None);
    }
}
