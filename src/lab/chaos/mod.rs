//! `sensorctl chaos`: injects faults into a running local cluster, and checks its guarantees against what clients
//! observe.

mod clients;
mod database;
mod faults;
mod history;
mod oracles;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use crate::chaos::clients::{Clients, Recorder};
use crate::chaos::database::Database;
use crate::chaos::faults::{Fault, Injector};
use crate::chaos::history::History;
use crate::chaos::oracles::Violation;
use sensorctl_cli::client::Client;
use sensorctl_cli::client::home::LocalCluster;
use sensorctl_cli::context::Context;
use sensorctl_cli::error::{CliError, Kind};
use sensorctl_cli::local::process;
use sensorctl_cli::print::output;
use sensorctl_cli::print::output::{duration_ms, number, text};
use sensorctl_cli::signals;
use sensorctl_cli::verbs::status;
use sensorctl_runtime::clock::machine_micros;
use sensorctl_values::rng::Rng;

#[derive(Args)]
pub struct ChaosArgs {
    /// Name of the local cluster [default: the current one, unless it was created by `init` or `join`]
    #[arg(long)]
    name: Option<String>,
    /// How long to inject faults, for example 90s or 30m
    #[arg(long, default_value = "60s", value_parser = crate::duration())]
    duration: Duration,
    /// Kinds of faults [default: all that this machine supports, except wipe]
    #[arg(long, value_enum, value_delimiter = ',')]
    faults: Vec<Fault>,
    /// Number of clients that read the latest checkpoint
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u16).range(1..=64))]
    readers: u16,
    /// Random seed for the faults and their victims. Runs still differ, since the timing of real processes varies
    #[arg(long)]
    seed: Option<u64>,
    /// Write everything that the clients saw to this file [default: chaos-SEED.jsonl, only if a check fails]
    #[arg(long, value_name = "FILE")]
    history: Option<PathBuf>,
    /// Act as the database at this address, and check that it gets every acknowledged reading. The cluster needs an
    /// output of kind influx that points to it, with sensors = "**"
    #[arg(long, value_name = "HOST:PORT")]
    database: Option<String>,
    /// Check the history in this file again, without touching a cluster
    #[arg(long, value_name = "FILE", conflicts_with_all = ["name", "faults", "history"])]
    judge: Option<PathBuf>,
}

/// Shortest and longest time between two faults.
const CALM: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(3));
/// How long the cluster may take to become healthy, before the first fault and after the last.
const HEALTHY_TIMEOUT: Duration = Duration::from_secs(90);
const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Serialize)]
struct ChaosReport {
    schema: &'static str,
    cluster: String,
    seed: u64,
    duration_s: f64,
    faults: BTreeMap<&'static str, u64>,
    skipped: BTreeMap<&'static str, String>,
    operations: BTreeMap<&'static str, Operations>,
    checkpoints: u64,
    violations: Vec<Violation>,
    history: Option<String>,
}

#[derive(Serialize)]
struct Operations {
    answered: u64,
    unanswered: u64,
}

pub(crate) fn run(cx: &Context, args: &ChaosArgs) -> Result<(), CliError> {
    if let Some(file) = &args.judge {
        let history = History::load(file)?;
        let mut found = ChaosReport::of("-", 0, 0.0, &history, BTreeMap::new(), BTreeMap::new());
        found.history = Some(file.display().to_string());
        return found.report(cx);
    }

    let cluster = cx.cluster_to_disturb(args.name.as_deref())?;
    if cluster.in_process {
        return Err(CliError::usage(
            "all gateways of this cluster run in one process, so they cannot be stopped individually",
        ));
    }

    let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
    let (mut found, history) = runtime.block_on(run_faults(args, &cluster))?;
    found.save(&history, args.history.as_ref())?;
    found.report(cx)
}

/// Runs clients and faults, and returns the result with the history.
async fn run_faults(args: &ChaosArgs, cluster: &LocalCluster) -> Result<(ChaosReport, History), CliError> {
    let client = cluster.client(&cluster.nodes);
    if process::running(cluster).len() < cluster.nodes.len() {
        return Err(CliError::failed(format!("not all gateways of cluster {} are running", cluster.name))
            .hint(format!("`sensorctl cluster start --detach --name {}` starts them", cluster.name)));
    }
    let database = match &args.database {
        Some(addr) => Some(Database::serve(addr).await?),
        None => None,
    };
    become_healthy(&client, cluster).await?;

    let seed = args.seed.unwrap_or_else(machine_micros);
    let mut rng = Rng::new(seed);
    let recorder = Recorder::new(&cluster.nodes);
    let mut injector = Injector::new(cluster, database.clone(), recorder.clone(), rng.fork());
    let (faults, skipped) = choose(args, &injector)?;
    for (fault, why) in &skipped {
        eprintln!("SKIPPED {fault}: {why}");
    }

    let first = clients::first_value(&client).await?;
    let clients = Clients::start(&cluster.nodes, usize::from(args.readers), first, &recorder, &mut rng);
    let begun = machine_micros();
    let bar = Bar::new(args.duration);
    let injected = tokio::select! {
        injected = inject(&mut injector, &faults, args.duration, &mut rng, &bar, &recorder) => injected,
        () = signals::terminated() => Err(CliError::silent(Kind::Interrupted)),
    };

    bar.print_note("ending all faults", &recorder);
    // End all faults, even after an error: no network may stay cut, no process stopped, no disk full.
    let healed = injector.heal().await;
    injected.and(healed)?;
    let duration_s = (machine_micros() - begun) as f64 / 1e6;
    become_healthy(&client, cluster).await?;

    bar.print_note("checking all gateways", &recorder);
    let clients = clients.stop().await;
    agree(&client, cluster).await?;
    clients.query_all().await?;
    clients.query_history(database.as_ref(), HEALTHY_TIMEOUT).await?;
    bar.done();

    let history = recorder.history();
    Ok((ChaosReport::of(&cluster.name, seed, duration_s, &history, injector.done, skipped), history))
}

/// The faults to cause, and those that cannot be caused here, with the reason.
fn choose(args: &ChaosArgs, injector: &Injector) -> Result<(Vec<Fault>, BTreeMap<&'static str, String>), CliError> {
    let requested = if args.faults.is_empty() { Fault::DEFAULT.to_vec() } else { args.faults.clone() };
    let mut skipped = BTreeMap::new();
    let mut faults = Vec::new();
    for fault in requested {
        match injector.unavailable_reason(fault) {
            None => faults.push(fault),
            Some(why) => {
                skipped.insert(fault.as_str(), why);
            }
        }
    }
    if faults.is_empty() {
        let why: Vec<String> = skipped.iter().map(|(fault, why)| format!("{fault}: {why}")).collect();
        Err(CliError::failed(format!("none of these faults can be injected here: {}", why.join("; "))))
    } else {
        Ok((faults, skipped))
    }
}

/// Causes one fault after another, with a pause in between.
async fn inject(
    injector: &mut Injector,
    faults: &[Fault],
    duration: Duration,
    rng: &mut Rng,
    bar: &Bar,
    recorder: &Recorder,
) -> Result<(), CliError> {
    let begun = machine_micros();
    // First every kind of fault once, then random ones.
    let mut due = faults.to_vec();
    rng.shuffle(&mut due);

    loop {
        tokio::time::sleep(rng.between(CALM.0, CALM.1)).await;
        if u128::from(machine_micros() - begun) >= duration.as_micros() {
            return Ok(());
        }

        let fault = due.pop().or_else(|| rng.pick(faults).copied()).expect("there are faults");
        bar.print_note(fault.as_str(), recorder);
        injector.inject(fault).await?;
        bar.print_note("no fault", recorder);
    }
}

/// Waits until the cluster is healthy and all replicas are equal.
async fn become_healthy(client: &Client, cluster: &LocalCluster) -> Result<(), CliError> {
    let mut last = "no gateway answers".to_owned();
    let poll = async {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        loop {
            ticks.tick().await;
            match status::ask(client).await {
                Ok(status) if status.healthy && status.converged == Some(1.0) => return,
                Ok(status) if status.healthy => last = "replicas still differ".to_owned(),
                Ok(status) => last = status.reasons.join("; "),
                Err(error) => last = error.message,
            }
        }
    };

    tokio::time::timeout(HEALTHY_TIMEOUT, poll).await.map_err(|_| {
        let name = &cluster.name;
        CliError::new(
            Kind::Unhealthy,
            format!("cluster {name} is still unhealthy after {} s: {last}", HEALTHY_TIMEOUT.as_secs()),
        )
    })
}

/// Waits until all gateways hold the same values of the clients, and each region has taken a checkpoint after that.
async fn agree(client: &Client, cluster: &LocalCluster) -> Result<(), CliError> {
    let poll = async {
        let mut ticks = tokio::time::interval(POLL_INTERVAL);
        let mut newest_when_equal = None;
        loop {
            ticks.tick().await;
            if !clients::agreed(client, &cluster.nodes).await {
                newest_when_equal = None;
                continue;
            }

            let Some(indexes) = clients::newest_checkpoints(client, &cluster.nodes).await else { continue };
            let mut regions = cluster.nodes.iter().map(|node| &node.region).zip(indexes);
            let newest_then = newest_when_equal.get_or_insert_with(|| {
                let mut ascending: Vec<(&String, u64)> = regions.clone().collect();
                ascending.sort();
                BTreeMap::from_iter(ascending)
            });
            // The next checkpoint may have been taken before the gateways were equal. The one after it was not.
            if regions.all(|(region, index)| index >= newest_then[region] + 2) {
                return;
            }
        }
    };

    tokio::time::timeout(HEALTHY_TIMEOUT, poll).await.map_err(|_| {
        CliError::failed(format!("{} s after the last fault, the gateways still differ", HEALTHY_TIMEOUT.as_secs()))
    })
}

impl ChaosReport {
    fn of(
        cluster: &str,
        seed: u64,
        duration_s: f64,
        history: &History,
        faults: BTreeMap<&'static str, u64>,
        skipped: BTreeMap<&'static str, String>,
    ) -> Self {
        let counts = history.counts().into_iter();
        let operations = counts.map(|(kind, (answered, unanswered))| (kind, Operations { answered, unanswered }));
        Self {
            schema: "sensorctl/chaos/v1",
            cluster: cluster.to_owned(),
            seed,
            duration_s,
            faults,
            skipped,
            operations: operations.collect(),
            checkpoints: oracles::checkpoints(history),
            violations: oracles::check(history),
            history: None,
        }
    }

    /// Saves the history if `file` asks for that, or a guarantee was broken.
    fn save(&mut self, history: &History, file: Option<&PathBuf>) -> Result<(), CliError> {
        let broken = !self.violations.is_empty();
        let file = file.cloned().or_else(|| broken.then(|| format!("chaos-{}.jsonl", self.seed).into()));
        if let Some(file) = file {
            history.save(&file)?;
            self.history = Some(file.display().to_string());
        }
        Ok(())
    }

    /// Prints the report, and fails if a guarantee was broken.
    fn report(&self, cx: &Context) -> Result<(), CliError> {
        self.print(cx)?;
        if self.violations.is_empty() { Ok(()) } else { Err(CliError::silent(Kind::Failed)) }
    }

    fn print(&self, cx: &Context) -> Result<(), CliError> {
        let columns = [
            text("operation", |(kind, _): &(&str, &Operations)| (*kind).to_owned()),
            number("answered", |(_, operations)| operations.answered.to_string()),
            number("unanswered", |(_, operations)| operations.unanswered.to_string()),
        ];
        output::print_with(cx.format, self, std::slice::from_ref(self), |wide| {
            let operations: Vec<_> = self.operations.iter().map(|(kind, operations)| (*kind, operations)).collect();
            output::table(&columns, &operations, wide)
        })?;
        if !cx.format.is_for_people() {
            return Ok(());
        }

        let faults: Vec<String> = self.faults.iter().map(|(name, n)| format!("{name} {n}")).collect();
        let faults = if faults.is_empty() { "none".to_owned() } else { faults.join(", ") };
        let took = duration_ms((self.duration_s * 1000.0) as u64);
        eprintln!("\nfaults in {took} (seed {}): {faults}", self.seed);
        if let Some(file) = &self.history {
            eprintln!("history: {file}");
        }

        if self.violations.is_empty() {
            eprintln!(
                "{} checkpoints seen: one chain, all reads linearizable, no acknowledged write lost",
                self.checkpoints
            )
        } else {
            for violation in &self.violations {
                eprintln!("VIOLATION of {:?}: {}", violation.oracle, violation.detail);
            }
        }
        Ok(())
    }
}

/// The progress bar.
struct Bar {
    bar: ProgressBar,
    begun_us: u64,
}

impl Bar {
    fn new(duration: Duration) -> Self {
        let style = ProgressStyle::with_template("{bar:30.red} {elapsed}/{prefix} {msg}").expect("a template");
        let bar = ProgressBar::new(duration.as_millis() as u64).with_style(style);
        bar.set_prefix(duration_ms(duration.as_millis() as u64));
        Self { bar, begun_us: machine_micros() }
    }

    fn print_note(&self, what: &str, recorder: &Recorder) {
        let (answered, open) = recorder.counts();
        self.bar.set_position((machine_micros() - self.begun_us) / 1000);
        self.bar.set_message(format!("{what} | {answered} operations answered, {open} unanswered"));
    }

    fn done(&self) {
        self.bar.finish_and_clear();
    }
}
