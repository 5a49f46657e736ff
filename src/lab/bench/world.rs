//! Where the gateways of a benchmark run: in real processes, or simulated in virtual time.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use clap::Args;
use rustix::process::Signal;
use serde::{Deserialize, Serialize};

use crate::bench::list::List;
use crate::bench::pool::WorkerPool;
use crate::bench::pool::mark::{Agreement, Marked, TOP};
use crate::bench::pool::orders::Leave;
use crate::bench::pool::plan::{PoolPlan, name};
use crate::stats::whole_us;
use sensorctl_cli::error::CliError;
use sensorctl_core::interface::params::GossipParams;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_sim::crowd::{Links, Plan, ScaleSim};

/// Virtual time between the starts of two gateways.
pub(super) const START_INTERVAL_US: u64 = 1000;
/// Time between polls of the marks. Each has its own time, so a measurement is not rounded to this.
const POLL_US: u64 = 50_000;
/// How long a cluster may take to do what is awaited.
const TIMEOUT_US: u64 = 120_000_000;

/// Arguments that say where the gateways run, and how long messages and writes take there.
#[derive(Args, Clone, Debug)]
pub(super) struct WorldArgs {
    /// Real processes (tcp), or the same gateways simulated in virtual time (sim)
    #[arg(long, value_enum, default_value = "tcp")]
    pub transport: Transport,
    /// With sim: mean latency between gateways of a region, in ms; each link gets 0.5 to 1.5 times this
    #[arg(long, default_value_t = 1.0, value_name = "MS")]
    pub link_ms: f64,
    /// With sim: mean latency between regions, in ms; several values are measured one after another
    #[arg(long, default_value = "30", value_name = "MS,...")]
    pub far_ms: List<f64>,
    /// With sim: time until a write is durable, in ms
    #[arg(long, default_value_t = 2.0, value_name = "MS")]
    pub disk_ms: f64,
}

/// Where the gateways run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(super) enum Transport {
    /// Real processes with stores, connected by loopback
    Tcp,
    /// The same gateways, simulated in virtual time
    Sim,
}

impl Transport {
    /// Name on the command line and in results.
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Sim => "sim",
        }
    }
}

/// How a gateway is lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Fault {
    /// Its process is killed, and its machine closes the connections
    Kill,
    /// It shuts down in order, and says goodbye
    Stop,
    /// It falls silent, as in a power cut
    Hang,
}

impl Fault {
    /// What has happened to the gateway, in results.
    pub(super) const fn participle(self) -> &'static str {
        match self {
            Self::Kill => "killed",
            Self::Stop => "stopped",
            Self::Hang => "hung",
        }
    }
}

impl WorldArgs {
    /// The settings to measure, as latencies between regions in ms. Real processes have one setting, `None`.
    pub(super) fn settings(&self) -> Vec<Option<f64>> {
        match self.transport {
            Transport::Tcp => vec![None],
            Transport::Sim => self.far_ms.0.iter().copied().map(Some).collect(),
        }
    }

    /// A simulated cluster of `regions` regions with `nodes` voters each, and a latency of `far_ms` between regions.
    pub(super) fn plan(&self, nodes: u32, regions: u32, far_ms: f64, seed: u64) -> Plan {
        Plan {
            nodes: (nodes * regions) as usize,
            regions: regions as usize,
            voters: nodes as usize,
            gossip: GossipParams::default(),
            links: Links { near_us: whole_us(self.link_ms), far_us: whole_us(far_ms), jitter: 0.1, loss: 0.0 },
            disk_us: whole_us(self.disk_ms),
            seed,
        }
    }
}

/// A running cluster, real or simulated, that is watched through its marks.
pub(super) struct Cluster {
    gateways: Gateways,
    /// Name of each gateway's region.
    pub regions: Vec<String>,
    /// Who leads and what is committed, by all marks so far.
    pub agreement: Agreement,
}

enum Gateways {
    Real(Box<WorkerPool>),
    Simulated { sim: Box<ScaleSim>, marks: Rc<RefCell<Vec<Marked>>> },
}

impl Cluster {
    /// Starts `regions` regions with `nodes` voters each, every one in its own process with a store.
    /// `top_checkpoint_ms` is the time between global checkpoints, or `None` for the default.
    pub(super) async fn real(nodes: u32, regions: u32, top_checkpoint_ms: Option<u64>) -> Result<Self, CliError> {
        let plan = PoolPlan {
            regions: regions as usize,
            voters: nodes as usize,
            top_checkpoint_ms,
            marks: true,
            background_ms: Some(100),
            ..PoolPlan::processes((nodes * regions) as usize)
        };
        let regions = (0..plan.nodes).map(|index| plan.region_name(index)).collect();
        Self::start(Gateways::Real(Box::new(WorkerPool::start(plan).await?)), regions).await
    }

    /// Starts a cluster in virtual time.
    pub(super) async fn simulated(plan: &Plan) -> Result<Self, CliError> {
        let mut sim = Box::new(ScaleSim::new(plan.clone(), START_INTERVAL_US));
        let marks: Rc<RefCell<Vec<Marked>>> = Rc::default();
        let log = marks.clone();
        sim.look_on(Box::new(move |at_us, index, seen| log.borrow_mut().extend(Marked::all_of(seen, index, at_us))));
        let regions = (0..plan.nodes).map(|index| format!("r{}", plan.region_of(index))).collect();
        Self::start(Gateways::Simulated { sim, marks }, regions).await
    }

    /// Waits until every region, and the top of several, has committed a checkpoint.
    async fn start(gateways: Gateways, regions: Vec<String>) -> Result<Self, CliError> {
        let mut cluster = Self { gateways, regions, agreement: Agreement::default() };
        let mut groups: Vec<String> = cluster.members().into_keys().collect();
        if groups.len() > 1 {
            groups.push(TOP.to_owned());
        }

        cluster
            .until("not every group committed a checkpoint", |agreement, _| {
                groups.iter().all(|group| agreement.index(group) > 0).then_some(())
            })
            .await?;
        Ok(cluster)
    }

    /// Names of the gateways, by region.
    pub(super) fn members(&self) -> BTreeMap<String, BTreeSet<String>> {
        let mut members: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for (index, region) in self.regions.iter().enumerate() {
            members.entry(region.clone()).or_default().insert(name(index));
        }
        members
    }

    /// The time on the clock of the marks.
    pub(super) fn now_us(&self) -> u64 {
        match &self.gateways {
            Gateways::Real(_) => machine_micros(),
            Gateways::Simulated { sim, .. } => sim.now(),
        }
    }

    /// Lets time pass, and returns the marks since the last call.
    pub(super) async fn run_for(&mut self, duration_us: u64) -> Result<Vec<Marked>, CliError> {
        let marks = match &mut self.gateways {
            Gateways::Real(pool) => pool.marks(Duration::from_micros(duration_us)).await?,
            Gateways::Simulated { sim, marks } => {
                sim.run_until(sim.now() + duration_us);
                // Lets Ctrl-C be noticed.
                tokio::task::yield_now().await;
                marks.take()
            }
        };

        for marked in &marks {
            self.agreement.observe(&marked.mark);
        }
        Ok(marks)
    }

    /// Lets time pass until `done` returns something for the newest marks. After two minutes, `failure` is the error.
    pub(super) async fn until<T>(
        &mut self,
        failure: &str,
        mut done: impl FnMut(&Agreement, &[Marked]) -> Option<T>,
    ) -> Result<T, CliError> {
        let deadline = self.now_us() + TIMEOUT_US;
        while self.now_us() < deadline {
            let marks = self.run_for(POLL_US).await?;
            if let Some(result) = done(&self.agreement, &marks) {
                return Ok(result);
            }
        }
        Err(CliError::unreachable(format!("{failure} within two minutes")))
    }

    pub(super) async fn kill(&mut self, index: usize) -> Result<(), CliError> {
        match &mut self.gateways {
            Gateways::Real(pool) => pool.kill(index).await?,
            Gateways::Simulated { sim, .. } => sim.kill(index),
        }
        Ok(())
    }

    /// Takes these gateways out of the cluster, all at the same moment.
    pub(super) async fn fail(&mut self, gateways: &[usize], fault: Fault) -> Result<(), CliError> {
        for &index in gateways {
            match (&mut self.gateways, fault) {
                (_, Fault::Kill) => self.kill(index).await?,
                (Gateways::Real(pool), Fault::Stop) => pool.ask(index, Leave, Duration::ZERO).await?,
                (Gateways::Real(pool), Fault::Hang) => pool.signal(index, Signal::STOP)?,
                (Gateways::Simulated { sim, .. }, Fault::Stop) => sim.stop(index),
                // To the others, a process that hangs is one that is cut off.
                (Gateways::Simulated { sim, .. }, Fault::Hang) => sim.split(|node| gateways.contains(&node)),
            }
        }
        Ok(())
    }

    /// The processes; `None` in virtual time.
    pub(super) fn pool(&mut self) -> Option<&mut WorkerPool> {
        match &mut self.gateways {
            Gateways::Real(pool) => Some(pool),
            Gateways::Simulated { .. } => None,
        }
    }

    pub(super) async fn stop(self) {
        if let Gateways::Real(pool) = self.gateways {
            pool.stop().await;
        }
    }
}

/// Three regions of three gateways, for tests. Messages within a region take a millisecond.
#[cfg(test)]
pub(super) fn three_regions(far_us: u64, jitter: f64, disk_us: u64, seed: u64) -> Plan {
    let links = Links { near_us: 1_000, far_us, jitter, loss: 0.0 };
    Plan { nodes: 9, regions: 3, voters: 3, gossip: GossipParams::default(), links, disk_us, seed }
}
