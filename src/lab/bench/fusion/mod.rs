//! `bench fusion`: how close fused values are to the truth while some sensors are wrong, and which faulty sensors are
//! found.
//!
//! [`synthetic`] uses simulated sensors, whose true value is known. More and more of them are faulty, up to the number
//! that fusion tolerates and beyond. [`recorded`] uses a recording: it leaves out one sensor at a time, and compares
//! its values with those of its neighbours. [`rooms`] splits the recorded site into parts and fuses each part. All call
//! the same functions as gateways do. [`baselines`] has simpler estimators, for comparison.

mod recorded;
mod report;
mod baselines;
mod rooms;
#[cfg(test)]
mod side_by_side;
mod site;
mod synthetic;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;

use crate::bench::driver::{Driver, Outcome};
use crate::bench::fusion::baselines::{Baselines, Errors};
use crate::stats::median;
use crate::verdict::Verdict;
use sensorctl_cli::error::CliError;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{Column, number, or_dash, text, wide};
use sensorctl_fusion::estimate::{Estimate, Status, Subject, estimate};
use sensorctl_fusion::partial::{EXACT_MAX, Member, Partial, Sensor, Share, Terms};
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::time::Wall;

#[derive(Args)]
pub(super) struct FusionArgs {
    /// Also measure with this recording: CSV with the header timestamp,node,sensor,value, plain or gzip
    #[arg(value_name = "DATA", requires = "truth")]
    data: Option<PathBuf>,
    /// Positions of the recorded sensors: CSV with the header node,x_m,y_m. Each sensor is left out in turn. Its nearest
    /// neighbours are fused, while some of them are made to report wrong values. The result is compared with the median
    /// of their real values, and with the sensor that was left out
    #[arg(long, value_name = "FILE")]
    truth: Option<PathBuf>,
    /// Name of the sensor in the recording
    #[arg(long, default_value = "temperature")]
    sensor: String,
    /// Standard uncertainty of the recorded sensors, in their unit
    #[arg(long, default_value_t = 0.3)]
    sigma: f64,
    /// How much the true values at neighbouring places differ, as a standard deviation [default: measured on the
    /// recording]
    #[arg(long)]
    spread: Option<f64>,
    /// Number of neighbours that are fused
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(4..=40))]
    neighbours: u32,
    /// Use only every n-th window of the recording
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    every: u32,
    /// Number of simulated sensors
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u32).range(4..=512))]
    sensors: u32,
    /// Number of simulated windows for each number of faulty sensors
    #[arg(long, default_value_t = 2000, value_parser = clap::value_parser!(u32).range(10..=1_000_000))]
    windows: u32,
    /// Random seed
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Also write curves and tables to this HTML file
    #[arg(long, value_name = "FILE")]
    report: Option<PathBuf>,
}

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    sensors: u32,
    windows: u32,
    seed: u64,
    tolerates: u64,
    synthetic: Vec<Point>,
    detection: Vec<Detection>,
    recorded: Option<recorded::Recorded>,
}

/// Results with one number of faulty sensors of one kind.
#[derive(Clone, Debug, Serialize)]
struct Point {
    /// What the faulty sensors do.
    fault: String,
    faulty: u64,
    /// Number of windows.
    windows: u64,
    /// Root mean square errors of the plain mean, the median and the fused value, in the unit of the sensors.
    rms_mean: f64,
    rms_median: f64,
    rms_trimmed: f64,
    rms_clipped: f64,
    rms_dersimonian_laird: f64,
    rms_fused: f64,
    /// Share of windows in which the estimate is within two of its standard uncertainties of the truth.
    within_2_sigma: f64,
    /// Share of windows in which the plain mean is within the same distance of the truth.
    mean_within_2_sigma: f64,
    /// Share of windows in which the truth lies within the interval that fusion reports.
    coverage: f64,
    coverage_marzullo: f64,
    /// Median of the standard uncertainty, divided by the one from the healthy sensors alone.
    sigma_ratio: f64,
    /// Widest interval that was not reported as inconsistent, divided by the widest one of a healthy sensor.
    width_ratio: f64,
    /// Share of windows that were reported as inconsistent.
    inconsistent: f64,
}

/// How well faults of one kind were found.
#[derive(Clone, Debug, Serialize)]
struct Detection {
    /// The fault, and the data in which it was simulated.
    fault: String,
    /// Number of sensors with this fault.
    injected: u64,
    /// Number of them that were reported as faulty, with any fault.
    found: u64,
    /// Number of them that were reported with the right fault.
    named: u64,
    /// Healthy sensors that were watched at the same time, and how many of them were reported as faulty.
    healthy: u64,
    false_alarms: u64,
    /// Median time from the start of the fault until it was reported.
    median_to_detect_s: Option<f64>,
}

impl Detection {
    /// Sums up faults of one kind. Each outcome is `None` if the fault was not reported, and otherwise the seconds
    /// until it was, and whether it got the right name.
    fn of(fault: String, outcomes: &[Option<(f64, bool)>], healthy: u64, false_alarms: u64) -> Self {
        let found = outcomes.iter().flatten();
        Self {
            fault,
            injected: outcomes.len() as u64,
            found: found.clone().count() as u64,
            named: found.clone().filter(|(_, is_named)| *is_named).count() as u64,
            healthy,
            false_alarms,
            median_to_detect_s: median(found.map(|(seconds, _)| *seconds)),
        }
    }
}

pub(super) fn run(driver: &Driver<'_>, args: FusionArgs) -> Result<(), CliError> {
    let synthetic = synthetic::curves(args.sensors as usize, u64::from(args.windows), args.seed);
    let mut detection = synthetic::detection(args.seed, u64::from(args.windows / 100).clamp(1, 20));

    let mut recorded = None;
    if let (Some(data), Some(positions)) = (args.data, args.truth) {
        let plan = site::Plan {
            data,
            positions,
            sensor: args.sensor,
            sigma: args.sigma,
            spread: args.spread,
            neighbours: args.neighbours as usize,
            every: args.every as usize,
            seed: args.seed,
        };
        let (results, found) = recorded::run(driver, &plan)?;
        recorded = Some(results);
        detection.extend(found);
    }

    let report = Report {
        schema: "sensorctl/bench-fusion/v1",
        sensors: args.sensors,
        windows: args.windows,
        seed: args.seed,
        tolerates: sensorctl_fusion::interval::faults_tolerated(u64::from(args.sensors)),
        synthetic,
        detection,
        recorded,
    };
    let simulated = report.synthetic.iter().map(|point| Item { from: "simulated", point });
    let recorded = report.recorded.iter().flat_map(|recorded| &recorded.points);
    let items: Vec<Item<'_>> = simulated.chain(recorded.map(|point| Item { from: "recorded", point })).collect();

    driver.finish(Outcome {
        document: &report,
        rows: &items,
        table: &|wide| tables(&report, &items, wide),
        notes: &[],
        page: args.report.as_deref().map(|path| (path, report::page(&report))),
        verdict: Verdict::default(),
    })
}

/// A row of the table: a point from simulated or from recorded sensors.
#[derive(Serialize)]
struct Item<'a> {
    from: &'static str,
    #[serde(flatten)]
    point: &'a Point,
}

fn tables(report: &Report, items: &[Item<'_>], wide: bool) -> String {
    let mut parts = vec![output::table(&columns(), items, wide), output::table(DETECTIONS, &report.detection, false)];
    if let Some(recorded) = &report.recorded {
        parts.extend([output::table(rooms::COLUMNS, &recorded.rooms, false), recorded.notes()]);
    }
    parts.join("\n\n")
}

fn percent(share: f64) -> String {
    format!("{:.1}%", share * 100.0)
}

fn rms(error: f64) -> String {
    format!("{error:.3}")
}

/// Columns of the results.
fn columns<'a>() -> [Column<Item<'a>>; 17] {
    [
        text("sensors", |item| item.from.to_owned()),
        text("fault", |item| item.point.fault.clone()),
        number("faulty", |item| item.point.faulty.to_string()),
        number("windows", |item| item.point.windows.to_string()),
        number("rms mean", |item| rms(item.point.rms_mean)),
        number("rms median", |item| rms(item.point.rms_median)),
        wide(number("rms trimmed", |item| rms(item.point.rms_trimmed))),
        wide(number("rms clipped", |item| rms(item.point.rms_clipped))),
        wide(number("rms D.-L.", |item| rms(item.point.rms_dersimonian_laird))),
        number("rms fused", |item| rms(item.point.rms_fused)),
        number("within 2 sigma", |item| percent(item.point.within_2_sigma)),
        wide(number("mean within", |item| percent(item.point.mean_within_2_sigma))),
        number("coverage", |item| percent(item.point.coverage)),
        wide(number("marzullo", |item| percent(item.point.coverage_marzullo))),
        number("sigma ratio", |item| format!("{:.2}", item.point.sigma_ratio)),
        number("width ratio", |item| format!("{:.2}", item.point.width_ratio)),
        number("inconsistent", |item| percent(item.point.inconsistent)),
    ]
}

const DETECTIONS: &[Column<Detection>] = &[
    text("simulated fault", |detection| detection.fault.clone()),
    number("sensors", |detection| detection.injected.to_string()),
    number("found", |detection| detection.found.to_string()),
    number("by name", |detection| detection.named.to_string()),
    number("healthy", |detection| detection.healthy.to_string()),
    number("false alarms", |detection| detection.false_alarms.to_string()),
    number("median time", |detection| {
        or_dash(detection.median_to_detect_s.map(|s| output::duration_ms((s * 1000.0) as u64)))
    }),
];

/// Sums over windows of one kind.
#[derive(Default)]
struct Tally {
    windows: u64,
    baselines: [Errors; Baselines::NAMES.len()],
    fused: Errors,
    within: u64,
    mean_within: u64,
    covered: u64,
    covered_marzullo: u64,
    inconsistent: u64,
    ratios: Vec<f64>,
    width_ratio: f64,
}

/// One window: the values of all sensors, and the values of the healthy ones.
#[derive(Clone, Copy)]
struct Window<'a> {
    truth: f64,
    /// Standard uncertainty of the value that is taken for the truth.
    truth_sigma: f64,
    all: &'a [Member],
    healthy: &'a [Member],
    at: Wall,
}

impl Tally {
    fn add(&mut self, window: &Window<'_>, terms: &Terms) {
        let fused = fuse(window.all, terms, window.at);
        let (Some(value), Some(sigma), Some(interval)) = (fused.value, fused.sigma, fused.interval) else { return };
        let marzullo = Terms { method: sensorctl_fusion::interval::Method::Marzullo, ..*terms };
        let smallest = fuse(window.all, &marzullo, window.at).interval;
        let measurements: Vec<(f64, f64)> =
            window.all.iter().filter_map(|m| Some((m.value?, width(m, terms, window.at)))).collect();
        let baselines = Baselines::of(&measurements).expect("there are values");

        let truth = window.truth;
        let reach = 2.0 * (sigma * sigma + window.truth_sigma * window.truth_sigma).sqrt();
        self.windows += 1;
        baselines.add_errors(truth, &mut self.baselines);
        self.fused.add(value - truth);
        self.within += u64::from((value - truth).abs() <= reach);
        self.mean_within += u64::from((baselines.mean - truth).abs() <= reach);
        self.covered += u64::from(interval.holds(truth));
        self.covered_marzullo += u64::from(smallest.is_some_and(|interval| interval.holds(truth)));
        self.inconsistent += u64::from(fused.status != Status::Ok);

        if let Some(alone) = fuse(window.healthy, terms, window.at).sigma {
            self.ratios.push(sigma / alone);
        }
        if fused.status != Status::Ok {
            return;
        }

        let widest =
            window.healthy.iter().map(|m| 2.0 * terms.coverage * width(m, terms, window.at)).fold(0.0, f64::max);
        self.width_ratio = self.width_ratio.max(interval.width() / widest);
    }

    fn point(self, fault: &str, faulty: u64) -> Point {
        let n = self.windows.max(1) as f64;
        let [rms_mean, rms_median, rms_trimmed, rms_clipped, rms_dersimonian_laird] = self.baselines.map(Errors::rms);
        Point {
            fault: fault.to_owned(),
            faulty,
            windows: self.windows,
            rms_mean,
            rms_median,
            rms_trimmed,
            rms_clipped,
            rms_dersimonian_laird,
            rms_fused: self.fused.rms(),
            within_2_sigma: self.within as f64 / n,
            mean_within_2_sigma: self.mean_within as f64 / n,
            coverage: self.covered as f64 / n,
            coverage_marzullo: self.covered_marzullo as f64 / n,
            sigma_ratio: median(self.ratios).unwrap_or(f64::NAN),
            width_ratio: self.width_ratio,
            inconsistent: self.inconsistent as f64 / n,
        }
    }
}

/// Standard uncertainty of a sensor at this time, as fusion uses it.
fn width(member: &Member, terms: &Terms, at: Wall) -> f64 {
    let age_s = at.millis_after(member.time).max(0) as f64 / 1000.0;
    let sigma = member.sigma.unwrap_or(0.0);
    (sigma * sigma * (1.0 + terms.walk * terms.walk * age_s) + member.spread * member.spread).sqrt()
}

fn fuse(members: &[Member], terms: &Terms, at: Wall) -> Estimate {
    let region = RegionId::new("main").expect("a good name");
    let subject = Subject { quantity: "bench".into(), group: "bench".into(), region: None, unit: None };
    let share = Share::new(members.to_vec(), EXACT_MAX, terms, at);
    estimate(subject, &Partial::of(region, share), terms, at)
}

fn member(name: &str, value: f64, sigma: f64, spread: f64, time: Wall) -> Member {
    let node = NodeId::new(name).expect("generated names are valid");
    let sensor = Sensor { node, channel: Channel::new("bench").expect("a good name") };
    Member { spread, ..Member::new(sensor, value, Some(sigma), time) }
}
