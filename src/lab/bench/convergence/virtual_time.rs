//! Measures one setting in virtual time, with full gateways or with the model of push.

use indicatif::ProgressBar;

use crate::bench::convergence::real;
use crate::bench::convergence::real::RunOptions;
use crate::bench::convergence::result::{BetweenPlaces, Repetition, Run};
use crate::bench::convergence::setting::Setting;
use crate::bench::convergence::times::Times;
use crate::bench::pool::nodes::update_of;
use crate::bench::pool::orders::ArrivalLog;
use crate::bench::pool::plan::{Schedule, Traffic};
use crate::bench::world::START_INTERVAL_US;
use crate::host::resident_kib;
use crate::stats::{Percentiles, record};
use sensorctl_cli::error::CliError;
use sensorctl_core::rng::Rng;
use sensorctl_sim::crowd::{DISK_US, Links, Places, Plan, ScaleSim};
use sensorctl_sim::flood;
use sensorctl_sim::flood::Flood;

/// Virtual time within which all gateways must have joined and converged.
const CONVERGE_TIMEOUT_US: u64 = 300_000_000;
/// Virtual time until the gateways have chosen their neighbours.
const SETTLE_US: u64 = 30_000_000;
/// Virtual time after the last write within which every update must have reached every gateway.
const DELIVERY_TIMEOUT_US: u64 = 20_000_000;
/// Maximum origins whose updates the model spreads.
const ORIGINS: usize = 32;

fn links(setting: &Setting) -> Links {
    let us = |ms: f64| (ms * 1000.0) as u64;
    Links { near_us: us(setting.link_ms), far_us: us(setting.far_ms), jitter: setting.jitter, loss: setting.loss }
}

/// Simulates full gateways. Blocks until that is computed.
pub(super) fn crowd(setting: Setting, options: RunOptions, progress: &ProgressBar) -> Result<Run, CliError> {
    let plan = Plan {
        nodes: setting.nodes,
        regions: setting.regions,
        voters: setting.voters(),
        degree: setting.degree,
        links: links(&setting),
        disk_us: DISK_US,
        seed: options.seed,
    };
    progress.set_message(format!("{setting}: starting"));
    let places = Places::new(setting.place_count(), &plan);
    let mut scale_sim = ScaleSim::at_places(plan.clone(), START_INTERVAL_US, places);
    while !scale_sim.is_whole() {
        if scale_sim.now() > CONVERGE_TIMEOUT_US {
            return Err(CliError::unreachable("the nodes did not become one cluster in five virtual minutes"));
        }
        scale_sim.run_until(scale_sim.now() + 250_000);
        progress.set_message(format!("{setting}: starting, {:.1} virtual s", scale_sim.now() as f64 / 1e6));
    }
    // Wait until the neighbour sets are stable.
    scale_sim.run_until(scale_sim.now() + SETTLE_US);
    let mut first = 0;
    let mut schedule = |scale_sim: &ScaleSim, count: u64| {
        first += count;
        setting.schedule(scale_sim.now() + 1000, first - count..first, options.seed)
    };
    progress.set_message(format!("{setting}: warming up"));
    let interval_ns = (1e9 / real::warm_up_rate(&setting)) as u64;
    let warm = Schedule { in_turn: true, interval_ns, ..schedule(&scale_sim, real::warm_up(&setting)) };
    write(&mut scale_sim, warm, progress);
    let pushes = scale_sim.take_traffic();
    let (frames, bytes) = pushes.get("SENSOR_UPDATE").copied().unwrap_or_default();
    scale_sim.take_crossings();
    let mut direct_us = Vec::new();
    let mut repetitions = Vec::new();
    for i in 0..options.repetitions {
        progress.set_message(format!("{setting}: {} of {}", i + 1, options.repetitions));
        let schedule = schedule(&scale_sim, options.writes);
        direct_us.extend(schedule.updates().filter_map(|(_, writer, _)| places.farthest_us(writer)));
        scale_sim.take_held();
        scale_sim.take_traffic();
        write(&mut scale_sim, schedule, progress);
        let sent = scale_sim.take_traffic();
        let arrivals = scale_sim.take_held().into_iter().enumerate();
        let notes: Vec<ArrivalLog> =
            arrivals.map(|(index, arrivals)| ArrivalLog { node_index: index, arrivals }).collect();
        let times = Times::of(schedule, &notes, |index| plan.region_of(index))?;
        let received = Traffic(sent.into_iter().map(|(kind, sums)| (kind.to_owned(), sums)).collect());
        repetitions.push(Repetition { times, received, rss_kib: resident_kib(), ..Repetition::default() });
    }
    let crossings = scale_sim.take_crossings();
    let updates = direct_us.len() as f64;
    let between_places = (setting.place_count() > 1).then(|| BetweenPlaces {
        direct: Percentiles::of_values(direct_us),
        bytes_per_update: crossings.bytes as f64 / updates,
        copies_per_place: crossings.readings as f64 / updates / (setting.place_count() - 1) as f64,
    });
    Ok(Run { between_places, ..Run::of(setting, (bytes / frames.max(1)) as usize, options.writes, &repetitions) })
}

/// Writes all updates of a schedule, and lets virtual time pass until they have arrived, or until the timeout.
fn write(scale_sim: &mut ScaleSim, schedule: Schedule, progress: &ProgressBar) {
    let end = schedule.begin_us + schedule.duration_us();
    for (update, writer, due) in schedule.updates() {
        scale_sim.write_at(due, writer, update_of(update, schedule.payload, ScaleSim::wall_at(due)));
    }
    for (i, (_, _, due)) in schedule.updates().enumerate() {
        if i % 16 == 15 {
            scale_sim.run_until(due);
            progress.inc(16);
        }
    }
    progress.inc(schedule.count % 16);
    // Allow time for repair, in case push missed anything.
    let quiet = end + if schedule.count > 0 { 1_000_000 } else { 0 };
    scale_sim.run_until(quiet);
    let wanted = schedule.updates().last().map(|(update, _, _)| update);
    while wanted.is_some_and(|update| !scale_sim.all_hold(update)) && scale_sim.now() < end + DELIVERY_TIMEOUT_US {
        scale_sim.run_until(scale_sim.now() + 250_000);
    }
}

/// Runs the model of push.
pub(super) fn model(setting: Setting, options: RunOptions, progress: &ProgressBar) -> Result<Run, CliError> {
    progress.set_message(format!("{setting}: generating the overlay"));
    let plan = flood::Plan { nodes: setting.nodes, degree: setting.degree, links: links(&setting), seed: options.seed };
    let mut flood = Flood::new(plan);
    let mut rng = Rng::new(options.seed);
    let origins = ORIGINS.min(setting.nodes).min(options.writes as usize);
    let each = (options.writes as usize / origins).max(1);
    let mut repetitions = Vec::new();
    for i in 0..options.repetitions {
        progress.set_message(format!("{setting}: {} of {}", i + 1, options.repetitions));
        let mut repetition = Repetition::default();
        let mut messages = 0;
        for _ in 0..origins {
            let mut tree = flood.tree(rng.below(setting.nodes));
            // The first update floods and builds the tree.
            flood.spread(&mut tree);
            for _ in 0..each {
                let spread = flood.spread(&mut tree);
                if spread.reached < setting.nodes {
                    let why = format!(
                        "{} of {} nodes are cut off from the rest",
                        setting.nodes - spread.reached,
                        setting.nodes
                    );
                    return Err(CliError::failed(why));
                }
                messages += spread.messages;
                let times = &mut repetition.times;
                let into = [&mut times.to_50, &mut times.to_90, &mut times.to_99, &mut times.to_all];
                into.into_iter().zip(spread.to).for_each(|(times, us)| record(times, us));
                record(&mut times.accepted_to_all, spread.to[3]);
                progress.inc(1);
            }
        }
        repetition.received.0.insert("SENSOR_UPDATE".to_owned(), (messages, 0));
        repetition.rss_kib = resident_kib();
        repetitions.push(repetition);
    }
    Ok(Run::of(setting, 0, (origins * each) as u64, &repetitions))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::convergence::setting::Transport;

    #[test]
    fn a_payload_is_carried() {
        let frame = |payload| {
            let (transport, link_ms) = (Transport::Sim, 1.0);
            let (nodes, regions, degree, rate) = (3, 1, 6, 100.0);
            let setting = Setting { transport, nodes, regions, degree, rate, payload, link_ms, ..Setting::default() };
            let options = RunOptions { writes: 20, repetitions: 1, seed: 1, raw: false, history: false, closed: false };
            crowd(setting, options, &ProgressBar::hidden()).unwrap().frame_bytes
        };
        let (bare, padded) = (frame(0), frame(200));
        assert!(padded > bare + 100, "{bare} bytes without and {padded} with a payload of 200");
    }
}
