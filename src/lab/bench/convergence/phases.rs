//! The phases of a run: how much each does, the line that announces them, and their parts of the progress bar.

use std::time::Duration;

use indicatif::ProgressBar;

use crate::bench::convergence::real;
use crate::bench::convergence::real::RunOptions;
use crate::bench::convergence::setting::{Setting, Transport};
use sensorctl_cli::print::output::duration_ms;

/// A simulation of more gateways than this is sampled, unless `--full` is given. Joining and the first reading of each
/// writer cost the square of the number of gateways.
const SAMPLED_ABOVE: usize = 100;
/// A sample has at most this many writers.
const SAMPLE_MAX: usize = 50;
/// For the progress bar, a phase without writes counts as this many.
const WRITES_PER_PHASE: u64 = 200;
/// For the progress bar, a write in real time counts like a simulated one among this many gateways.
const REAL_WRITE_STEPS: u64 = 100;

/// What a run does.
#[derive(Clone, Copy)]
pub(super) struct Phases {
    pub setting: Setting,
    pub options: RunOptions,
}

impl Phases {
    /// True if gateways know all members from their start, and only some of them write.
    pub(super) fn is_sampled(&self) -> bool {
        self.setting.transport == Transport::Sim && self.setting.nodes > SAMPLED_ABOVE && !self.options.full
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
        self.setting.nodes.div_ceil(self.writer_step())
    }

    /// Number of writes before a cluster is measured.
    pub(super) fn warm_up(&self) -> u64 {
        real::warm_up(&self.setting, self.writers())
    }

    /// Number of clusters that are started, and the repetitions in each.
    pub(super) fn clusters(&self) -> (usize, usize) {
        if self.options.new_overlays { (self.options.repetitions, 1) } else { (1, self.options.repetitions) }
    }

    /// The length of the run's part of the progress bar.
    pub(super) fn steps(&self) -> u64 {
        let measured = self.options.writes * self.options.repetitions as u64;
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
        let mut parts = vec![format!("degree {}", setting.degree)];
        if setting.payload > 0 {
            parts.push(format!("{} B", setting.payload));
        }
        if self.is_sampled() {
            parts.push(format!("members known at the start, {} sampled writers", self.writers()));
        }
        if setting.transport != Transport::Model {
            parts.push(format!("{} writes to warm up", self.warm_up()));
        }
        parts.push(format!("{} × {} measured", options.repetitions, options.writes));

        if let Some(partition) = options.partition {
            parts.push(format!("a partition of {}", duration_ms(partition.as_millis() as u64)));
        }
        if !setting.transport.is_virtual() {
            let scheduled = real::scheduled_time(setting, *options);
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
