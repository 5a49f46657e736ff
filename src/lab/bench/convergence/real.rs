//! Measures one setting with gateways that run in real time.

use std::time::Duration;

use indicatif::ProgressBar;

use crate::bench::convergence::phases::{
    Phase, Phases, RAW_SHARE, RunOptions, WARM_UP, plain_count, settle_time, turns, warm_up_rate,
};
use crate::bench::convergence::result::{Repetition, Run, is_on_schedule};
use crate::bench::convergence::setting::{Setting, Transport};
use crate::bench::convergence::times::Times;
use crate::bench::pool::WorkerPool;
use crate::bench::pool::orders::{RawShare, Share, WriteRaw};
use crate::bench::pool::plan::{Hosting, PoolPlan, Schedule, Traffic};
use sensorctl_cli::error::CliError;
use sensorctl_cli::open_files;
use sensorctl_cli::print::output::print_note;
use sensorctl_core::interface::params::ConsensusParams;
use sensorctl_runtime::clock::machine_micros;

/// Time to send a command to all workers before its first write is due.
const LEAD_TIME_US: u64 = 50_000;
/// Added to that for each gateway, whose counters a worker reads first.
const LEAD_TIME_US_PER_NODE: u64 = 100;

/// The time between checkpoints, in both layouts.
pub(super) fn checkpoint_ms(setting: &Setting) -> u64 {
    ConsensusParams::default().of_crowd(setting.nodes).checkpoint_wait.as_millis() as u64
}

/// Measures a setting, at a lower rate if the machine cannot sustain the requested one.
pub(super) async fn measure(setting: Setting, options: RunOptions, progress: &ProgressBar) -> Result<Run, CliError> {
    let hosting = match (setting.transport, setting.processes) {
        (Transport::Memory, _) => Hosting::Memory,
        (Transport::Sim | Transport::Model | Transport::Live, _) => {
            unreachable!("these transports start no real nodes")
        }
        (Transport::Tcp, 0) => Hosting::Here,
        (Transport::Tcp, processes) => Hosting::Processes(processes),
    };
    let plan = PoolPlan {
        regions: setting.regions,
        hosting,
        voters: setting.voters(),
        checkpoint_ms: checkpoint_ms(&setting),
        degree: Some(setting.degree),
        spreading: setting.spreading,
        history: options.history,
        closed: options.closed,
        ..PoolPlan::processes(setting.nodes)
    };
    let hint = "raise it with `ulimit -Hn` as an administrator, or use --transport memory";
    open_files::allow(files(&setting, options)).map_err(|error| error.hint(hint))?;

    let starting = Phases { setting, options }.begin_waiting(progress, "starting");
    let reach = starting.reporter();
    let on_joined = move |joined| reach(joined as f64 / setting.nodes as f64);
    let pool = WorkerPool::start_watched(plan, Box::new(on_joined)).await?;
    starting.reach(1.0);

    let mut bench = Bench { pool, setting, seed: options.seed, first: 0, frame_bytes: 0, raw: options.raw };
    let measured = bench.repetitions(options, progress).await;
    bench.pool.stop().await;

    let repetitions = measured?;
    let run = Run::of(setting, bench.frame_bytes, options.writes, &repetitions);
    Ok(if bench.setting.rate < setting.rate { run.lowered_to(bench.setting.rate) } else { run })
}

/// Maximum open files of one process: both ends of every link and of every plain TCP connection.
fn files(setting: &Setting, options: RunOptions) -> u64 {
    if setting.transport == Transport::Memory {
        return 0;
    }

    let nodes = (setting.nodes / setting.processes.max(1)) as u64;
    // A node keeps about as many links as its degree; joining takes more for a moment.
    let links = nodes * (setting.degree as u64 + 2).min(setting.nodes as u64 - 1);
    let plain = if options.raw { 2 * setting.nodes as u64 } else { 0 };
    256 + nodes + links + plain
}

/// A running cluster that is being measured.
struct Bench {
    pool: WorkerPool,
    setting: Setting,
    seed: u64,
    /// Number of the next update.
    first: u64,
    /// Size of a SENSOR_UPDATE with one update, measured in the warm-up.
    frame_bytes: usize,
    raw: bool,
}

impl Bench {
    async fn repetitions(&mut self, options: RunOptions, progress: &ProgressBar) -> Result<Vec<Repetition>, CliError> {
        let phases = Phases { setting: self.setting, options };
        let settle_time = settle_time(&self.setting);
        phases.begin_waiting(progress, "settling").during(settle_time, tokio::time::sleep(settle_time)).await;

        let count = phases.warm_up();
        let interval_ns = (1e9 / warm_up_rate(&self.setting)) as u64;
        let schedule = Schedule { in_turn: true, interval_ns, ..self.schedule(count) };
        let warm = self.push_on(schedule, &phases.begin(progress, "warming up", count)).await?;
        let (frames, bytes) = received(&warm).of("SENSOR_UPDATE");
        self.frame_bytes = (bytes / frames.max(1)) as usize;
        if self.raw {
            self.plain(plain_count(&self.setting, WARM_UP)).await?;
        }

        let warmed_up = progress.position();
        loop {
            let lower = self.setting.lower_rate();
            if let Some(repetitions) = self.at_rate(options, lower.is_some(), progress).await? {
                return Ok(repetitions);
            }

            let rate = lower.unwrap_or(self.setting.rate);
            progress.suspend(|| print_note(&format!("{}: too many writes began late; trying {rate}/s", self.setting)));
            self.setting.rate = rate;
            progress.set_position(warmed_up);
        }
    }

    /// All repetitions at the present rate. With `may_give_up`, `None` as soon as too many writes have begun late.
    async fn at_rate(
        &mut self,
        options: RunOptions,
        may_give_up: bool,
        progress: &ProgressBar,
    ) -> Result<Option<Vec<Repetition>>, CliError> {
        let mut repetitions: Vec<Repetition> = Vec::new();
        for i in 0..options.repetitions {
            let name = format!("{} of {}", i + 1, options.repetitions);
            let mut repetition = Repetition::default();
            let turns = turns(&self.setting);
            for turn in 0..turns {
                let count = options.writes * (turn + 1) / turns - options.writes * turn / turns;
                if count > 0 {
                    let phase = Phases { setting: self.setting, options }.begin(progress, &name, count);
                    self.turn(count, &mut repetition, &phase).await?;
                }

                let late = repetitions.iter().chain([&repetition]).map(|repetition| repetition.missed).sum();
                if may_give_up && !is_on_schedule(late, options.writes * options.repetitions as u64) {
                    return Ok(None);
                }
            }
            repetitions.push(repetition);
        }
        Ok(Some(repetitions))
    }

    /// Writes `count` updates and then a share of them over plain TCP. Adds both results to `repetition`.
    async fn turn(&mut self, count: u64, repetition: &mut Repetition, phase: &Phase<'_>) -> Result<(), CliError> {
        let schedule = self.schedule(count);
        let shares = self.push_on(schedule, phase).await?;

        let received = received(&shares);
        repetition.received.add(&received);
        repetition.bytes_while_writing += received.bytes();
        repetition.writing_us += schedule.duration_us();
        repetition.cpu_us = Some(repetition.cpu_us.unwrap_or(0) + shares.iter().map(|share| share.cpu_us).sum::<u64>());
        repetition.rss_kib = shares.iter().map(|share| share.rss_kib).sum();
        repetition.missed += shares.iter().map(|share| share.missed).sum::<u64>();
        repetition.used_shared_tree |= shares.iter().any(|share| share.used_shared_tree);

        let behind: usize = shares.iter().map(|share| share.behind.len()).sum();
        let logs: Vec<_> = shares.into_iter().flat_map(|share| share.notes).collect();
        let times = Times::of(schedule, &logs, |index| self.pool.plan().region_of(index))
            .map_err(|error| CliError::unreachable(format!("{error}; {behind} nodes were behind")))?;
        repetition.times.add(&times);

        if self.raw {
            for share in self.plain(plain_count(&self.setting, count / RAW_SHARE)).await? {
                repetition.raw.extend(share.latencies_us);
                repetition.raw_missed += share.missed;
            }
        }
        Ok(())
    }

    fn schedule(&mut self, count: u64) -> Schedule {
        let begin_us = machine_micros() + LEAD_TIME_US + LEAD_TIME_US_PER_NODE * self.setting.nodes as u64;
        self.first += count;
        self.setting.schedule(begin_us, self.first - count..self.first, self.seed)
    }

    async fn push_on(&mut self, schedule: Schedule, phase: &Phase<'_>) -> Result<Vec<Share>, CliError> {
        let duration = Duration::from_micros(schedule.duration_us());
        phase.during(duration, self.pool.ask_all(schedule, duration + self.setting.spreading.arrival_timeout())).await
    }

    async fn plain(&mut self, count: u64) -> Result<Vec<RawShare>, CliError> {
        let schedule = self.schedule(count);
        let write = WriteRaw { schedule, receivers: self.pool.receivers(), bytes: self.frame_bytes };
        self.pool.ask_all(write, Duration::from_micros(schedule.duration_us())).await
    }
}

fn received(shares: &[Share]) -> Traffic {
    Traffic::sum(shares.iter().map(|share| &share.received))
}
