//! Measures failovers with real processes, which are killed and then started again.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use indicatif::ProgressBar;

use crate::bench::failover::trial::{Agreement, Failover, Trial, Victim, groups};
use crate::bench::pool::orders::WorkerMessage;
use crate::bench::pool::{PoolPlan, WorkerPool, plan};
use sensorctl_cli::error::CliError;
use sensorctl_core::rng::Rng;
use sensorctl_runtime::clock::machine_micros;

/// Idle timeout for worker messages.
const TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum random delay from a healthy cluster to the kill, so that kills fall anywhere between two heartbeats.
const QUIET_MS: usize = 1000;

/// A cluster in which each gateway is a process with its own store.
pub(super) struct Cluster {
    pool: WorkerPool,
    members: BTreeMap<String, BTreeSet<String>>,
    agreement: Agreement,
    rng: Rng,
}

impl Cluster {
    /// Starts the cluster, and waits until every group has committed a checkpoint.
    ///
    /// # Errors
    /// If a process fails, or the timeout expires.
    pub(super) async fn start(plan: PoolPlan, seed: u64) -> Result<Self, CliError> {
        let mut members: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for index in 0..plan.nodes {
            members.entry(plan.region_name(index)).or_default().insert(plan::name(index));
        }
        let pool = WorkerPool::start(plan).await?;
        let mut cluster = Self { pool, members, agreement: Agreement::default(), rng: Rng::new(seed) };
        let groups = groups(&cluster.members.keys().cloned().collect());
        while !cluster.agreement.has_committed(&groups) {
            cluster.observe().await?;
        }
        Ok(cluster)
    }

    async fn observe(&mut self) -> Result<(), CliError> {
        if let (_, WorkerMessage::Marked { mark, .. }) = self.pool.next(TIMEOUT).await? {
            self.agreement.observe(&mark);
        }
        Ok(())
    }

    /// Kills one victim, waits until another leader has committed, and starts the killed gateways again.
    ///
    /// # Errors
    /// If no gateway takes over, or a killed one does not come back.
    pub(super) async fn failover(&mut self, victim: Victim, turn: usize) -> Result<Failover, CliError> {
        let quiet = Duration::from_millis(self.rng.below(QUIET_MS) as u64);
        let until = tokio::time::Instant::now() + quiet;
        while let Ok(received) = tokio::time::timeout_at(until, self.observe()).await {
            received?;
        }
        let trial = Trial::choose(victim, turn, &self.agreement, &self.members);
        let mut trial = trial.ok_or_else(|| CliError::failed("the target group has no leader"))?;
        let indices: Vec<usize> = trial.dead().iter().filter_map(|name| plan::index_of(name)).collect();
        let orphaned = self.agreement.led_by(trial.dead());
        trial.begin(machine_micros());
        for node_index in &indices {
            self.pool.kill(*node_index).await?;
        }
        let over = tokio::time::timeout(TIMEOUT, self.await_failover(&mut trial)).await;
        let over = over.unwrap_or_else(|_| Err(CliError::unreachable("no new leader took over within a minute")))?;
        let agreement = &mut self.agreement;
        let mut observe = |message: WorkerMessage| {
            if let WorkerMessage::Marked { mark, .. } = message {
                agreement.observe(&mark);
            }
        };
        self.pool.restart(&indices, &mut observe).await?;
        // Wait until the groups that lost their leader commit again.
        while orphaned.iter().any(|(group, index)| self.agreement.index(group) <= *index) {
            self.observe().await?;
        }
        Ok(over)
    }

    async fn await_failover(&mut self, trial: &mut Trial) -> Result<Failover, CliError> {
        loop {
            if let (_, WorkerMessage::Marked { at_us, mark, .. }) = self.pool.next(TIMEOUT).await? {
                self.agreement.observe(&mark);
                if let Some(over) = trial.observe(at_us, &mark) {
                    return Ok(over);
                }
            }
        }
    }
}

/// Kills `kills` victims of each kind, one after another.
///
/// # Errors
/// If the cluster does not start, no gateway takes over, or a killed one does not come back.
pub(super) async fn failovers(
    plan: PoolPlan,
    victims: &[Victim],
    kills: u32,
    seed: u64,
    progress: &ProgressBar,
) -> Result<Vec<Failover>, CliError> {
    let mut cluster = Cluster::start(plan, seed).await?;
    let mut failovers = Vec::new();
    for victim in victims {
        for turn in 0..kills {
            failovers.push(cluster.failover(*victim, turn as usize).await?);
            progress.inc(1);
        }
    }
    cluster.pool.stop().await;
    Ok(failovers)
}
