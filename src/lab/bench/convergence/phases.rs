//! The phases of a run: how much each does, the line that announces them, and their parts of the progress bar.

use std::time::Duration;

use indicatif::ProgressBar;

use crate::bench::convergence::setting::{Setting, Transport};
use sensorctl_cli::print::output::duration_ms;
use sensorctl_core::interface::params::CROWD;
use sensorctl_sim::crowd::WRITING_AFTER_FAULT_US;

/// A simulation of more gateways than this, or a fleet of more regions, is sampled, unless `--full` is given. Joining
/// and the first reading of each writer cost the square of the number of gateways.
const SAMPLED_ABOVE: usize = 100;
/// A sample has at most this many writers.
const SAMPLE_MAX: usize = 50;
/// For the progress bar, a phase without writes counts as this many.
const WRITES_PER_PHASE: u64 = 200;
/// For the progress bar, a write in real time counts like a simulated one among this many gateways.
const REAL_WRITE_STEPS: u64 = 100;

/// How much is measured for each setting.
#[derive(Clone, Copy, Default)]
pub(super) struct RunOptions {
    /// Number of updates in each repetition.
    pub writes: u64,
    /// Number of repetitions.
    pub repetitions: usize,
    /// Seed from which the gateway of each update is drawn.
    pub seed: u64,
    /// True if plain TCP is measured too, for comparison.
    pub raw: bool,
    /// True if gateways with a process and a disk of their own keep a history.
    pub history: bool,
    /// True if the cluster is closed.
    pub closed: bool,
    /// True if all gateways of a large simulation join and write.
    pub full: bool,
    /// True if each repetition simulates a new cluster, with the next seed.
    pub new_overlays: bool,
    /// For how long each simulated cluster is split after it was measured.
    pub partition: Option<Duration>,
}

/// What a run does.
#[derive(Clone, Copy)]
pub(super) struct Phases {
    pub setting: Setting,
    pub options: RunOptions,
}

impl Phases {
    /// True if only some gateways write.
    pub(super) fn is_sampled(&self) -> bool {
        let size = if self.setting.has_joined_regions() { self.setting.regions } else { self.setting.nodes };
        self.setting.transport == Transport::Sim && size > SAMPLED_ABOVE && !self.options.full
    }

    /// True if gateways know all members from their start.
    pub(super) fn are_members_known(&self) -> bool {
        self.is_sampled() && !self.setting.has_joined_regions()
    }

    /// The distance between the numbers of two writers. It has no divisor in common with the number of places, so that
    /// writers are at all places in turn.
    pub(super) fn writer_step(&self) -> usize {
        if !self.is_sampled() {
            return 1;
        }
        let places = self.setting.place_count();
        let shares_divisor = |step: usize| (2..=step).any(|n| step.is_multiple_of(n) && places.is_multiple_of(n));

        let mut step = self.setting.nodes.div_ceil(SAMPLE_MAX);
        while shares_divisor(step) {
            step += 1;
        }
        step
    }

    /// Number of gateways that write.
    pub(super) fn writers(&self) -> usize {
        self.setting.possible_writers().div_ceil(self.writer_step())
    }

    /// Number of writes before a cluster is measured.
    pub(super) fn warm_up(&self) -> u64 {
        warm_up(&self.setting, self.writers())
    }

    /// Number of writes after the fault of each repetition; 0 without one.
    pub(super) fn writes_after_fault(&self) -> u64 {
        if self.setting.fault.is_none() {
            return 0;
        }
        (self.setting.rate * WRITING_AFTER_FAULT_US as f64 / 1e6).ceil() as u64
    }

    /// Number of writes that each repetition measures.
    pub(super) fn writes(&self) -> u64 {
        self.options.writes + self.writes_after_fault()
    }

    /// Number of clusters that are started, and the repetitions in each.
    pub(super) fn clusters(&self) -> (usize, usize) {
        if self.options.new_overlays { (self.options.repetitions, 1) } else { (1, self.options.repetitions) }
    }

    /// The length of the run's part of the progress bar.
    pub(super) fn steps(&self) -> u64 {
        let measured = self.writes() * self.options.repetitions as u64;
        if self.setting.transport == Transport::Model {
            return measured * self.steps_per_write();
        }

        // Each cluster starts and settles. A partition lasts for some time, and then heals.
        let phases_without_writes = if self.options.partition.is_some() { 4 } else { 2 };
        let per_cluster = phases_without_writes * WRITES_PER_PHASE + self.warm_up();
        (self.clusters().0 as u64 * per_cluster + measured) * self.steps_per_write()
    }

    fn steps_per_write(&self) -> u64 {
        if self.setting.transport.is_virtual() { self.setting.nodes as u64 } else { REAL_WRITE_STEPS }
    }

    /// Begins a phase with this many writes.
    pub(super) fn begin<'a>(&self, bar: &'a ProgressBar, name: &str, writes: u64) -> Phase<'a> {
        bar.set_message(format!("{}: {name}", self.setting));
        Phase { bar, begun: bar.position(), steps: writes * self.steps_per_write() }
    }

    /// Begins a phase whose length does not depend on a number of writes.
    pub(super) fn begin_waiting<'a>(&self, bar: &'a ProgressBar, name: &str) -> Phase<'a> {
        self.begin(bar, name, WRITES_PER_PHASE)
    }

    /// Says what the run will do.
    pub(super) fn plan(&self) -> String {
        let Self { setting, options } = self;
        let mut parts = Vec::new();
        if self.are_members_known() {
            parts.push("members known at the start".to_owned());
        }
        if self.is_sampled() {
            parts.push(format!("{} sampled writers", self.writers()));
        }
        if setting.transport != Transport::Model {
            parts.push(format!("{} writes to warm up", self.warm_up()));
        }
        parts.push(format!("{} × {} measured", options.repetitions, options.writes));

        if setting.fault.is_some() {
            parts.push(format!("{} more after each fault", self.writes_after_fault()));
        }
        if let Some(partition) = options.partition {
            parts.push(format!("a partition of {}", duration_ms(partition.as_millis() as u64)));
        }
        if !setting.transport.is_virtual() {
            let scheduled = scheduled_time(setting, *options);
            parts.push(format!("about {} after the start", duration_ms(scheduled.as_secs().max(1) * 1000)));
        }
        format!("plan: {setting}: {}", parts.join(", "))
    }
}

/// One phase's part of the progress bar.
pub(super) struct Phase<'a> {
    bar: &'a ProgressBar,
    begun: u64,
    steps: u64,
}

impl Phase<'_> {
    /// This share of the phase is done.
    pub(super) fn reach(&self, share: f64) {
        self.bar.set_position(self.begun + (self.steps as f64 * share.min(1.0)) as u64);
    }

    /// Like [`Phase::reach`], for a callback that outlives the phase.
    pub(super) fn reporter(&self) -> impl Fn(f64) + use<> {
        let (bar, begun, steps) = (self.bar.clone(), self.begun, self.steps);
        move |share| Phase { bar: &bar, begun, steps }.reach(share)
    }

    /// Awaits `work`, which takes about `expected`, and moves the bar meanwhile.
    pub(super) async fn during<T>(&self, expected: Duration, work: impl Future<Output = T>) -> T {
        const TICK: Duration = Duration::from_millis(500);

        let mut work = std::pin::pin!(work);
        let mut waited = Duration::ZERO;
        loop {
            if let Ok(result) = tokio::time::timeout(TICK, &mut work).await {
                self.reach(1.0);
                return result;
            }
            waited += TICK;
            self.reach(waited.div_duration_f64(expected));
        }
    }
}

/// Each repetition alternates between the cluster and plain TCP this many times, so that other load on the machine
/// disturbs both equally.
const TURNS: u64 = 4;
/// The number of rounds in a large cluster, where switching takes as long as a round. The repetitions still alternate.
const LARGE_CLUSTER_TURNS: u64 = 1;
/// One in this many updates is also sent over plain TCP.
pub(super) const RAW_SHARE: u64 = 4;
/// Maximum plain TCP frames in one repetition, summed over all receivers.
const RAW_FRAMES_MAX: u64 = 20_000;
/// Minimum number of writes before the measurement begins. With many gateways there are more, since the first updates
/// of each origin do not count.
pub(super) const WARM_UP: u64 = 100;
/// Maximum updates per second that may arrive during the warm-up, summed over all gateways.
const WARM_UP_DELIVERIES: f64 = 30_000.0;
/// Above this many deliveries per second, gateways on one machine keep up only by using one shared broadcast tree. They
/// then build no per-origin trees, so the warm-up begins at once and may run faster.
const SHARED_DELIVERIES: f64 = 60_000.0;
/// Maximum updates per second that may arrive during such a warm-up.
const SHARED_WARM_UP_DELIVERIES: f64 = 100_000.0;
/// Time until the gateways have chosen their neighbours, if there are too many to be linked with all others.
const SETTLE: Duration = Duration::from_secs(5);

/// The time for which a run's writes are scheduled, from the cluster's start on.
fn scheduled_time(setting: &Setting, options: RunOptions) -> Duration {
    let warm_up_s = warm_up(setting, setting.nodes) as f64 / warm_up_rate(setting);
    let measured = options.writes * options.repetitions as u64;

    let turns = turns(setting);
    let plain_per_turn = if options.raw { plain_count(setting, options.writes / turns / RAW_SHARE) } else { 0 };
    let plain = plain_per_turn * turns * options.repetitions as u64;

    // Without push, the warm-up and each turn end with some rounds of waiting.
    let rounds = if setting.spreading.no_push { setting.rounds_bound() / 2.0 } else { 0.0 };
    let waiting = setting.spreading.repair_interval().mul_f64(rounds * (1 + turns * options.repetitions as u64) as f64);

    settle_time(setting) + waiting + Duration::from_secs_f64(warm_up_s + (measured + plain) as f64 / setting.rate)
}

/// Time until the neighbour sets are stable. Before that, new links have no prunes yet.
pub(super) fn settle_time(setting: &Setting) -> Duration {
    if setting.nodes > setting.degree + 1 && !shares_a_tree(setting) { SETTLE } else { Duration::ZERO }
}

pub(super) fn turns(setting: &Setting) -> u64 {
    if setting.nodes > CROWD { LARGE_CLUSTER_TURNS } else { TURNS }
}

/// Number of plain TCP frames for a round that requests this many.
pub(super) fn plain_count(setting: &Setting, wanted: u64) -> u64 {
    wanted.min(RAW_FRAMES_MAX / turns(setting) / setting.nodes as u64).max(2)
}

/// Number of updates in the warm-up: at least two of each writer. The first one goes over all links, and builds the
/// writer's broadcast tree. On a shared tree one is enough.
fn warm_up(setting: &Setting, writers: usize) -> u64 {
    WARM_UP.max(if shares_a_tree(setting) { 1 } else { 2 } * writers as u64)
}

/// Updates per second in the warm-up. They are fewer than later, since the first update of an origin costs several
/// times as much as the others.
pub(super) fn warm_up_rate(setting: &Setting) -> f64 {
    let deliveries = if shares_a_tree(setting) { SHARED_WARM_UP_DELIVERIES } else { WARM_UP_DELIVERIES };
    setting.rate.min(deliveries / setting.nodes as f64)
}

fn shares_a_tree(setting: &Setting) -> bool {
    !setting.transport.is_virtual() && setting.nodes > CROWD && setting.rate * setting.nodes as f64 > SHARED_DELIVERIES
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn phases(transport: Transport, nodes: usize, regions: usize) -> Phases {
        let setting = Setting { transport, nodes, regions, degree: 6, rate: 20.0, ..Setting::default() };
        Phases { setting, options: RunOptions { writes: 400, repetitions: 5, ..RunOptions::default() } }
    }

    #[test]
    fn only_large_simulations_are_sampled_and_at_all_places() {
        for (nodes, regions) in [(101, 10), (300, 6), (1000, 10), (1000, 7), (1000, 1)] {
            let sampled = phases(Transport::Sim, nodes, regions);
            let places: BTreeSet<usize> = (0..nodes).step_by(sampled.writer_step()).map(|n| n % regions).collect();
            assert!((30..=SAMPLE_MAX).contains(&sampled.writers()) && places.len() == regions, "{nodes} {regions}");
        }

        let mut full = phases(Transport::Sim, 1000, 10);
        full.options.full = true;
        for unsampled in [full, phases(Transport::Sim, 100, 10), phases(Transport::Tcp, 1000, 10)] {
            assert_eq!(unsampled.writers(), unsampled.setting.nodes);
        }
    }

    #[test]
    fn the_plan_states_the_sample_and_the_real_time() {
        let simulated = phases(Transport::Sim, 1000, 10).plan();
        assert!(simulated.contains("members known at the start, 48 sampled writers"), "{simulated}");

        // 2,000 writes to warm up and 2,000 measured at 20 a second, and the time to settle.
        let real = phases(Transport::Tcp, 1000, 10).plan();
        assert!(real.contains(&format!("about {}", duration_ms(205_000))) && !real.contains("sampled"), "{real}");
    }
}
