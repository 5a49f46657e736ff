//! Splits the recorded site into parts of about seventeen nodes. Each is fused window by window as gateways do it, with
//! no faulty nodes and with a quarter faulty, and compared with the baselines.
//!
//! The truth is the mean of the middle half of the healthy nodes, smoothed over 25 minutes. A trimmed mean is nearly
//! that, so it is favoured. Fusion gets the fault flags from diagnosis; the baselines get the raw values.

use serde::Serialize;

use crate::bench::fusion::baselines::{Baselines, Errors, mean};
use crate::bench::fusion::site::{BEGINS, Injected, Plan, Site, WINDOW_MS};
use crate::bench::fusion::{fuse, member, percent};
use crate::stats::median;
use sensorctl_cli::print::output::{Column, number, text};
use sensorctl_fusion::params::Rules;
use sensorctl_fusion::partial::Member;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

/// Approximate number of nodes per part.
const NODES: usize = 17;
/// Number of random draws of the faulty nodes.
const DRAWS: u64 = 5;
/// Windows over which the truth is smoothed, to either side.
const SMOOTH: usize = 2;

/// The accuracy of one estimator.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Room {
    /// The behaviour of the faulty quarter, if any.
    liars: &'static str,
    /// The estimator.
    way: &'static str,
    /// Root mean square error.
    rms: f64,
    /// Maximum error.
    worst: f64,
    /// Share of windows in which the truth is within two standard uncertainties; only fusion reports these.
    within_2_sigma: Option<f64>,
    /// Median standard uncertainty.
    median_sigma: Option<f64>,
}

/// Fault scenarios. The faults of each are assigned round-robin to the faulty nodes.
const FAULT_MODELS: [(&str, &[Injected]); 3] = [
    ("nobody", &[]),
    (
        "a quarter, each in another way",
        &[Injected::Offset(10.0), Injected::Stuck, Injected::Drift(0.5), Injected::Noise(20.0)],
    ),
    ("a quarter, all 10 too high", &[Injected::Offset(10.0)]),
];

/// Fuses every part of the site, and compares the result with the baselines.
pub(super) fn run(plan: &Plan, site: &Site) -> Vec<Room> {
    let nodes = &site.nodes;
    let mut along: Vec<usize> = (0..nodes.len()).collect();
    along.sort_by(|a, b| nodes[*a].position.0.total_cmp(&nodes[*b].position.0).then(a.cmp(b)));
    let parts: Vec<&[usize]> = along.chunks(nodes.len().div_ceil((nodes.len() / NODES).max(1))).collect();

    let mut rooms = Vec::new();
    for (liars, fault_models) in FAULT_MODELS {
        let mut tally = Tally::default();
        let draws = if fault_models.is_empty() { 1 } else { DRAWS };
        for draw in 0..draws {
            let mut rng = Rng::new(plan.seed.wrapping_add(draw));
            for part in &parts {
                let mut faulty: Vec<usize> = part.to_vec();
                rng.shuffle(&mut faulty);
                faulty.truncate(if fault_models.is_empty() { 0 } else { part.len() / 4 });
                let replay = Replay { plan, site, part, faulty: &faulty, fault_models };
                replay.fuse(&mut rng, &mut tally);
            }
        }
        rooms.extend(tally.rooms(liars));
    }
    rooms
}

/// Totals over all windows.
#[derive(Default)]
struct Tally {
    windows: u64,
    fused: Errors,
    baselines: [Errors; Baselines::NAMES.len()],
    within: u64,
    sigmas: Vec<f64>,
}

impl Tally {
    fn rooms(self, liars: &'static str) -> Vec<Room> {
        let n = self.windows.max(1) as f64;
        let room = |estimator: &'static str, errors: &Errors| Room {
            liars,
            way: estimator,
            rms: errors.rms(),
            worst: errors.worst,
            within_2_sigma: None,
            median_sigma: None,
        };
        let fused = Room {
            within_2_sigma: Some(self.within as f64 / n),
            median_sigma: median(self.sigmas),
            ..room("fused", &self.fused)
        };
        let baselines = Baselines::NAMES.iter().zip(&self.baselines).map(|(estimator, errors)| room(estimator, errors));
        std::iter::once(fused).chain(baselines).collect()
    }
}

/// A part of the site, and its faulty nodes.
struct Replay<'a> {
    plan: &'a Plan,
    site: &'a Site,
    part: &'a [usize],
    faulty: &'a [usize],
    fault_models: &'static [Injected],
}

impl Replay<'_> {
    fn fuse(&self, rng: &mut Rng, tally: &mut Tally) {
        let terms = Rules::default().terms(None);
        let windows = self.site.nodes[0].windows.len();
        let begins = (windows as f64 * BEGINS) as usize;
        let truth = self.truth(windows);
        let marked = self.marked(begins, rng);
        let spread = self.site.limits.spread;
        let sigma = (self.plan.sigma * self.plan.sigma + spread * spread).sqrt();

        for window in (begins..windows).step_by(self.plan.every.max(1)) {
            let at = Wall::from_millis(self.site.first.as_millis() + window as u64 * WINDOW_MS);
            let mut members: Vec<Member> = Vec::new();
            for node in self.part {
                let Some(value) = self.site.nodes[*node].windows[window] else { continue };
                let value = self.reported(*node, value, window, begins, rng);
                let mut member = member(&self.site.nodes[*node].id, value, self.plan.sigma, spread, at);
                let is_marked = marked.iter().any(|(faulty, since)| faulty == node && at.millis_after(*since) >= 0);
                member.fault = is_marked.then(|| "marked".to_owned());
                members.push(member);
            }

            let fused = fuse(&members, &terms, at);
            let values: Vec<(f64, f64)> = members.iter().filter_map(|member| Some((member.value?, sigma))).collect();
            let (Some(truth), Some(value), Some(fused_sigma)) = (truth[window], fused.value, fused.sigma) else {
                continue;
            };
            if values.len() <= 5 {
                continue;
            }
            let Some(baselines) = Baselines::of(&values) else { continue };

            tally.windows += 1;
            tally.fused.add(value - truth);
            tally.within += u64::from((value - truth).abs() <= 2.0 * fused_sigma);
            tally.sigmas.push(fused_sigma);
            baselines.add_errors(truth, &mut tally.baselines);
        }
    }

    /// What a node reports when its recorded value is `value`.
    fn reported(&self, node: usize, value: f64, window: usize, begins: usize, rng: &mut Rng) -> f64 {
        let Some(index) = self.faulty.iter().position(|faulty| *faulty == node) else { return value };
        let hours = (window - begins) as f64 * WINDOW_MS as f64 / 3_600_000.0;
        let at_first = self.site.nodes[node].windows[begins..].iter().flatten().next().copied().unwrap_or(value);
        self.fault_models[index % self.fault_models.len()].apply(value, hours, at_first, rng)
    }

    /// The faulty nodes that diagnosis detects, and when they are marked.
    fn marked(&self, begins: usize, rng: &mut Rng) -> Vec<(usize, Wall)> {
        let found = self.faulty.iter().filter_map(|node| {
            let (_, since) = self.site.watch(*node, |at, value| {
                let window = (at.millis_after(self.site.first) as u64 / WINDOW_MS) as usize;
                if window < begins { value } else { self.reported(*node, value, window, begins, rng) }
            })?;
            Some((*node, since))
        });
        found.collect()
    }

    /// For each window, the smoothed [`Replay::middle_mean`].
    fn truth(&self, windows: usize) -> Vec<Option<f64>> {
        let raw: Vec<Option<f64>> = (0..windows).map(|window| self.middle_mean(window)).collect();
        let smoothed = (0..windows).map(|window| {
            let near = &raw[window.saturating_sub(SMOOTH)..(window + SMOOTH + 1).min(windows)];
            let near: Vec<f64> = near.iter().flatten().copied().collect();
            (!near.is_empty()).then(|| mean(&near))
        });
        smoothed.collect()
    }

    /// The mean of the middle half of the healthy nodes' values; `None` with fewer than five.
    fn middle_mean(&self, window: usize) -> Option<f64> {
        let healthy = self.part.iter().filter(|node| !self.faulty.contains(node));
        let mut values: Vec<f64> = healthy.filter_map(|node| self.site.nodes[*node].windows[window]).collect();
        values.sort_unstable_by(f64::total_cmp);

        let cut = values.len() / 4;
        (values.len() > 4).then(|| mean(&values[cut..values.len() - cut]))
    }
}

/// Columns of the comparison.
pub(super) const COLUMNS: &[Column<Room>] = &[
    text("who lies", |room| room.liars.to_owned()),
    text("way", |room| room.way.to_owned()),
    number("rms error", |room| format!("{:.2}", room.rms)),
    number("worst", |room| format!("{:.2}", room.worst)),
    number("within 2 sigma", |room| room.within_2_sigma.map(percent).unwrap_or_default()),
    number("sigma", |room| room.median_sigma.map(|sigma| format!("{sigma:.2}")).unwrap_or_default()),
];
