//! Causes faults in a local cluster, and ends them again.
//!
//! Only the processes, network namespaces and disks of this cluster are touched. In the end no fault is left.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::Write as _;
use std::os::unix::fs::MetadataExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use clap::ValueEnum;
use rustix::process::Signal;

use crate::chaos::clients::Recorder;
use crate::chaos::database::Database;
use sensorctl_cli::client::home::{LocalCluster, LocalNode};
use sensorctl_cli::error::CliError;
use sensorctl_cli::local::{partition, process};
use sensorctl_runtime::storage::disk_bytes;
use sensorctl_values::rng::Rng;

/// A kind of fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(super) enum Fault {
    /// Kill a gateway (kill -9), and restart it after a while
    Kill,
    /// Kill all gateways at once, and start them again
    Storm,
    /// Stop a process (SIGSTOP), and resume it after a while (SIGCONT)
    Pause,
    /// Restart a gateway gracefully
    Restart,
    /// Kill a gateway, and run it for a while with its clock off by two seconds to an hour
    Clock,
    /// Fill the disk of a gateway, if the disk is a small file system of its own
    Disk,
    /// Cut the network between two groups of gateways
    Cut,
    /// Cut one direction of the network between two gateways, if each gateway runs in its own network namespace
    OneWay,
    /// Stop all gateways gracefully, then start them
    StopAll,
    /// Take the database of --database down until the next such fault
    Outage,
    /// Kill a gateway, delete all its data, and start it again; at most once per run, and only on request
    Wipe,
}

impl Fault {
    /// The non-destructive faults.
    pub(crate) const DEFAULT: [Self; 10] = [
        Self::Kill,
        Self::Storm,
        Self::Pause,
        Self::Restart,
        Self::Clock,
        Self::Disk,
        Self::Cut,
        Self::OneWay,
        Self::StopAll,
        Self::Outage,
    ];

    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::Storm => "storm",
            Self::Pause => "pause",
            Self::Restart => "restart",
            Self::Clock => "clock",
            Self::Disk => "disk",
            Self::Cut => "cut",
            Self::OneWay => "one-way",
            Self::StopAll => "stop-all",
            Self::Outage => "outage",
            Self::Wipe => "wipe",
        }
    }
}

/// Larger file systems are not filled, since others may need them.
const DISK_BYTES_MAX: u64 = 256 * 1024 * 1024;
/// How long a gateway may take to stop when its disk is full.
const FULL_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a killed process may take to end.
const END_TIMEOUT: Duration = Duration::from_secs(5);
/// Name of the file that fills a disk.
const BALLAST: &str = "ballast";

/// Causes faults in one cluster, one after another, and ends them.
pub(super) struct Injector {
    cluster: LocalCluster,
    database: Option<Database>,
    recorder: Recorder,
    rng: Rng,
    /// How often each kind of fault was caused.
    pub done: BTreeMap<&'static str, u64>,
    /// Cut paths: the network namespace that packets leave from, and the host that they go to.
    cuts: BTreeSet<(String, String)>,
    /// Gateways that run with a wrong clock now.
    skewed: BTreeSet<String>,
    children: Vec<Child>,
}

impl Injector {
    pub(super) fn new(cluster: &LocalCluster, database: Option<Database>, recorder: Recorder, rng: Rng) -> Self {
        let done = BTreeMap::new();
        let cuts = BTreeSet::new();
        let skewed = BTreeSet::new();
        Self { cluster: cluster.clone(), database, recorder, rng, done, cuts, skewed, children: Vec::new() }
    }

    /// Why this fault cannot be caused here; `None` if it can.
    pub(crate) fn unavailable_reason(&self, fault: Fault) -> Option<String> {
        match fault {
            Fault::Kill | Fault::Storm | Fault::Pause | Fault::Restart | Fault::Clock | Fault::StopAll => None,
            Fault::Outage => self.database.is_none().then(|| "there is no --database".to_owned()),
            Fault::Wipe => {
                (self.cluster.nodes.len() < 3).then(|| "this fault needs at least three gateways".to_owned())
            }
            Fault::Disk => self.small_disks().is_empty().then(|| {
                let most = DISK_BYTES_MAX / 1024 / 1024;
                format!("no gateway has its data directory on a file system of its own with at most {most} MiB")
            }),
            Fault::Cut | Fault::OneWay if self.cluster.nodes.len() < 2 => {
                Some("a single gateway has no links".to_owned())
            }
            Fault::Cut if !self.has_namespaces() => {
                partition::obeyed_file(&self.cluster).err().map(|error| error.message)
            }
            Fault::Cut | Fault::OneWay => match self.cluster.nodes.iter().find(|node| node.namespace.is_none()) {
                Some(node) => Some(format!(
                    "{} does not run in a network namespace of its own (`namespace` in the cluster's file)",
                    node.id
                )),
                None => Command::new("ip")
                    .arg("-V")
                    .output()
                    .err()
                    .map(|error| format!("`ip` of iproute2 cannot be run: {error}")),
            },
        }
    }

    fn has_namespaces(&self) -> bool {
        self.cluster.nodes.iter().all(|node| node.namespace.is_some())
    }

    /// Gateways whose data directory is a small file system of its own. To fill that harms nothing else.
    fn small_disks(&self) -> Vec<LocalNode> {
        self.cluster.nodes.iter().filter(|node| has_small_disk(node)).cloned().collect()
    }

    /// Causes a fault, waits for a while, and ends it.
    pub(super) async fn inject(&mut self, fault: Fault) -> Result<(), CliError> {
        // A run wipes at most one gateway.
        let fault = if fault == Fault::Wipe && self.done.contains_key(fault.as_str()) { Fault::Kill } else { fault };
        *self.done.entry(fault.as_str()).or_default() += 1;

        // Reap the processes that earlier faults have ended.
        self.children.retain_mut(|child| matches!(child.try_wait(), Ok(None)));

        let victim = self.rng.pick(&self.cluster.nodes).expect("a cluster has nodes").clone();
        match fault {
            Fault::Kill => {
                self.kill(&[&victim]).await?;
                self.linger(300, 4000).await;
                self.start(&victim, &[]).await
            }
            Fault::Storm => {
                let all = self.cluster.nodes.clone();
                self.kill(&all.iter().collect::<Vec<_>>()).await?;
                self.linger(0, 1000).await;
                self.start_missing().await
            }
            Fault::Pause => {
                self.recorder.fault(fault.as_str(), &[&victim], false);
                process::signal(&victim, Signal::STOP);
                self.linger(200, 6000).await;
                process::signal(&victim, Signal::CONT);
                Ok(())
            }
            Fault::Restart => {
                self.recorder.fault(fault.as_str(), &[&victim], false);
                process::stop(&[&victim]).await;
                self.start(&victim, &[]).await
            }
            Fault::Clock => self.skew_clock(&victim).await,
            Fault::Disk => self.fill().await,
            Fault::StopAll => {
                let all: Vec<&LocalNode> = self.cluster.nodes.iter().collect();
                self.recorder.fault(fault.as_str(), &all, false);
                process::stop(&all).await;
                self.start_missing().await
            }
            Fault::Outage => {
                // This fault stays active during the following faults.
                self.recorder.fault(fault.as_str(), &[], false);
                if let Some(database) = &self.database {
                    database.set_down(self.done[fault.as_str()] % 2 == 1);
                }
                Ok(())
            }
            Fault::Wipe => self.wipe(&victim).await,
            Fault::Cut => {
                let mut order = self.cluster.nodes.clone();
                self.rng.shuffle(&mut order);
                let (few, many) = order.split_at(1 + self.rng.below(order.len() / 2));
                let links = few.iter().flat_map(|a| many.iter().flat_map(move |b| [(a, b), (b, a)]));
                let cut_off: Vec<&LocalNode> = few.iter().collect();
                self.recorder.fault(fault.as_str(), &cut_off, false);
                if self.has_namespaces() {
                    self.cut(links)?;
                } else {
                    partition::cut(&self.cluster, &cut_off).await?;
                }
                self.linger(1000, 8000).await;
                self.restore_network()
            }
            Fault::OneWay => {
                let mut order = self.cluster.nodes.clone();
                self.rng.shuffle(&mut order);
                self.recorder.fault(fault.as_str(), &[&order[0], &order[1]], false);
                self.cut([(&order[0], &order[1])].into_iter())?;
                self.linger(1000, 8000).await;
                self.restore_network()
            }
        }
    }

    /// Ends all faults, and starts the gateways that do not run.
    pub(crate) async fn heal(&mut self) -> Result<(), CliError> {
        self.restore_network()?;
        if let Some(database) = &self.database {
            database.set_down(false);
        }
        for node in &self.cluster.nodes {
            process::signal(node, Signal::CONT);
            let _ = fs::remove_file(node.dir.join("data").join(BALLAST));
        }

        let skewed: Vec<&LocalNode> = self.cluster.nodes.iter().filter(|node| self.skewed.contains(&node.id)).collect();
        process::stop(&skewed).await;
        self.start_missing().await
    }

    async fn linger(&mut self, least_ms: u64, most_ms: u64) {
        let least = Duration::from_millis(least_ms);
        let most = Duration::from_millis(most_ms);
        tokio::time::sleep(self.rng.between(least, most)).await;
    }

    async fn kill(&mut self, victims: &[&LocalNode]) -> Result<(), CliError> {
        for victim in victims {
            process::signal(victim, Signal::KILL);
        }
        // Only now, since a victim may acknowledge writes until its signal is sent, and the crash must count for those.
        self.recorder.fault(if victims.len() > 1 { "storm" } else { "kill" }, victims, true);

        if process::ended(victims, END_TIMEOUT).await {
            Ok(())
        } else {
            Err(CliError::failed("a killed process did not exit"))
        }
    }

    async fn start(&mut self, node: &LocalNode, set: &[String]) -> Result<(), CliError> {
        self.children.push(process::run_node(node, set).await?);
        Ok(())
    }

    /// Starts all gateways that do not run, at the same time: each may need the others to become ready.
    async fn start_missing(&mut self) -> Result<(), CliError> {
        let missing: Vec<&LocalNode> =
            self.cluster.nodes.iter().filter(|node| process::Processes::running(node).is_none()).collect();
        let started =
            futures_util::future::try_join_all(missing.iter().map(|node| process::run_node(node, &[]))).await?;
        self.children.extend(started);
        Ok(())
    }

    /// Runs a gateway with a wrong clock for a while, and then with the right one.
    async fn skew_clock(&mut self, victim: &LocalNode) -> Result<(), CliError> {
        let offsets = [-3_600_000, -20_000, -2000, 2000, 20_000, 3_600_000];
        let offset = *self.rng.pick(&offsets).expect("the list is not empty");

        self.kill(&[victim]).await?;
        self.skewed.insert(victim.id.clone());
        self.start(victim, &[format!("node.clock_offset={offset}ms")]).await?;
        self.linger(3000, 8000).await;

        self.kill(&[victim]).await?;
        self.skewed.clear();
        self.start(victim, &[]).await
    }

    /// Kills a gateway, deletes its data, and starts it again.
    async fn wipe(&mut self, victim: &LocalNode) -> Result<(), CliError> {
        self.kill(&[victim]).await?;
        self.recorder.fault(Fault::Wipe.as_str(), &[victim], true);

        // The directory itself may be a mount point.
        for entry in fs::read_dir(victim.dir.join("data"))? {
            let path = entry?.path();
            if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) }?;
        }
        self.start(victim, &[]).await
    }

    /// Fills the disk of a gateway, waits until the gateway stops, and makes room again.
    async fn fill(&mut self) -> Result<(), CliError> {
        let Some(victim) = self.rng.pick(&self.small_disks()).cloned() else { return Ok(()) };
        self.recorder.fault(Fault::Disk.as_str(), &[&victim], true);

        let ballast = victim.dir.join("data").join(BALLAST);
        let mut file = fs::File::create(&ballast)?;
        while file.write_all(&[0x5A; 64 * 1024]).is_ok() {}
        while file.write_all(&[0x5A; 512]).is_ok() {}
        drop(file);

        let noticed = process::ended(&[&victim], FULL_TIMEOUT).await;
        fs::remove_file(&ballast)?;
        if noticed {
            self.start(&victim, &[]).await
        } else {
            // All of the gateway's writes still fitted, so it keeps running.
            Ok(())
        }
    }

    fn cut<'a>(&mut self, links: impl Iterator<Item = (&'a LocalNode, &'a LocalNode)>) -> Result<(), CliError> {
        for (from, to) in links {
            let (Some(namespace), Some(host)) = (&from.namespace, host_of(&to.listen)) else { continue };
            ip(namespace, "add", host)?;
            self.cuts.insert((namespace.clone(), host.to_owned()));
        }
        Ok(())
    }

    fn restore_network(&mut self) -> Result<(), CliError> {
        self.recorder.fault("heal", &[], false);
        while let Some((namespace, host)) = self.cuts.pop_first() {
            ip(&namespace, "del", &host)?;
        }
        partition::heal(&self.cluster).map(drop)
    }
}

fn has_small_disk(node: &LocalNode) -> bool {
    let data = node.dir.join("data");
    let (Ok(inside), Ok(outside)) = (fs::metadata(&data), fs::metadata(&node.dir)) else { return false };
    inside.dev() != outside.dev() && disk_bytes(&data).is_some_and(|size| size <= DISK_BYTES_MAX)
}

/// Adds or deletes a route by which all packets from this network namespace to the host are dropped without an error.
fn ip(namespace: &str, verb: &str, host: &str) -> Result<(), CliError> {
    let mut command = Command::new("ip");
    command.args(["-n", namespace, "route", verb, "blackhole"]).arg(format!("{host}/32"));
    let output = command.stdin(Stdio::null()).output()?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        Ok(())
    } else {
        Err(CliError::failed(format!("ip -n {namespace} route {verb} blackhole {host}: {}", stderr.trim())))
    }
}

fn host_of(addr: &str) -> Option<&str> {
    addr.rsplit_once(':').map(|(host, _)| host)
}
