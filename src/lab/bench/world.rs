//! Where the gateways of a benchmark run: in real processes, or simulated in virtual time.

use clap::Args;
use serde::Serialize;

use crate::bench::convergence::List;
use crate::bench::pool::{Hosting, PoolPlan};
use sensorctl_sim::crowd::{Links, Plan};

/// Arguments that say where the gateways run, and how long messages and writes take there.
#[derive(Args, Clone, Debug)]
pub(super) struct WorldArgs {
    /// Real processes (tcp), or the same gateways simulated in virtual time (sim)
    #[arg(long, value_enum, default_value = "tcp")]
    pub transport: Transport,
    /// With sim: mean latency between gateways of a region, in ms; each link draws 0.5 to 1.5 times this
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

impl WorldArgs {
    /// Number of settings to measure.
    pub(super) fn settings(&self) -> usize {
        match self.transport {
            Transport::Tcp => 1,
            Transport::Sim => self.far_ms.0.len(),
        }
    }

    /// A simulated cluster of `regions` regions with `nodes` voters each, and a latency of `far_ms` between regions.
    pub(super) fn plan(&self, nodes: u32, regions: u32, far_ms: f64, seed: u64) -> Plan {
        let us = |ms: f64| (ms * 1000.0) as u64;
        Plan {
            nodes: (nodes * regions) as usize,
            regions: regions as usize,
            voters: nodes as usize,
            degree: 6,
            links: Links { near_us: us(self.link_ms), far_us: us(far_ms), jitter: 0.1, loss: 0.0 },
            disk_us: us(self.disk_ms),
            seed,
        }
    }
}

/// The same cluster in real processes, which report elections and commits. `top_checkpoint_ms` is the time between
/// global checkpoints, or `None` for the default.
pub(super) fn pool(nodes: u32, regions: u32, top_checkpoint_ms: Option<u64>) -> PoolPlan {
    let all = (nodes * regions) as usize;
    PoolPlan {
        nodes: all,
        regions: regions as usize,
        hosting: Hosting::Processes(all),
        voters: nodes as usize,
        checkpoint_ms: 5000,
        top_checkpoint_ms,
        marks: true,
        background_ms: Some(100),
        degree: None,
        history: false,
        closed: false,
    }
}

/// Three regions of three gateways, for tests. Messages within a region take a millisecond.
#[cfg(test)]
pub(super) fn three_regions(far_us: u64, jitter: f64, disk_us: u64, seed: u64) -> Plan {
    let links = Links { near_us: 1_000, far_us, jitter, loss: 0.0 };
    Plan { nodes: 9, regions: 3, voters: 3, degree: 6, links, disk_us, seed }
}
