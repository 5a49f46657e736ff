//! The commands that run and query gateways, one file or folder for each.

pub mod client;
pub mod cluster;
pub mod complete;
pub mod error;
pub mod get;
pub mod home;
pub mod node;
pub mod open_files;
pub mod output;
pub mod status;
pub mod values;

mod alarms;
mod backup;
mod band;
mod checkpoint;
mod config;
mod context;
mod doctor;
mod enter;
mod events;
mod fields;
mod fit;
mod flat;
mod forget;
mod fuse;
mod history;
mod import;
mod leader;
mod order;
mod pass;
mod past;
mod patience;
mod plot;
mod progress;
mod put;
mod regions;
mod restart;
mod safe;
mod secure;
mod sensors;
mod setup;
mod source;
mod token;
mod top;
mod upgrade;
mod wait;
mod watch;
mod web;
mod when;

use std::io::Write as _;
use std::process::ExitCode;

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;

use client::Client;
use error::{BROKEN_PIPE, CliError, Kind};
use home::Home;
use output::Format;

/// Heading of the options that every command takes.
const FOR_ALL: &str = "Options of all commands";

// A doc comment here or on `Verb` would become the description in `--help`.
#[derive(Args)]
pub struct Global {
    /// Format of the result
    #[arg(short, long, global = true, value_enum, default_value_t, env = "SENSORCTL_OUTPUT", help_heading = FOR_ALL)]
    output: Format,
    /// Gateway to ask: its name in the current cluster, or HOST:PORT of its API
    #[arg(long, global = true, value_name = "NODE", env = "SENSORCTL_NODE", help_heading = FOR_ALL)]
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    node: Option<String>,
    /// Cluster to ask instead of the current one (see `sensorctl context`)
    #[arg(long, global = true, value_name = "NAME", env = "SENSORCTL_CONTEXT", help_heading = FOR_ALL)]
    #[arg(add = ArgValueCompleter::new(complete::contexts))]
    context: Option<String>,
    /// Show times in UTC instead of this machine's own time
    #[arg(long, global = true, help_heading = FOR_ALL)]
    utc: bool,
}

#[derive(Subcommand)]
pub enum Verb {
    /// Begin a cluster with this machine as its first gateway
    Init(enter::init::InitArgs),
    /// Bring this machine into a cluster, with a token from one of its gateways
    Join(enter::join::JoinArgs),
    /// Make this machine a gateway that starts by itself, as packages do
    Setup(setup::SetupArgs),
    /// Make tokens for new gateways and for clients
    Token(token::TokenArgs),
    /// Close an open cluster while it runs
    Secure(secure::SecureArgs),
    /// Take a gateway out for good: the others hang up on it at once
    Remove(cluster::remove::RemoveArgs),
    /// Give a gateway a new key while the cluster runs
    Rekey(enter::rekey::RekeyArgs),
    /// Start, show and stop a cluster on this machine
    Cluster(cluster::ClusterArgs),
    /// Run one gateway in the foreground
    Node(node::NodeArgs),
    /// Let a gateway begin anew with the program that is installed
    Restart(restart::RestartArgs),
    /// End an upgrade, once all gateways run the new version and all is well
    Upgrade(upgrade::UpgradeArgs),
    /// Show all gateways, and what is wrong
    Status(status::StatusArgs),
    /// Show the latest readings
    Get(get::GetArgs),
    /// Show readings as they change
    Watch(watch::WatchArgs),
    /// Add recorded readings to the history, each at its own time
    Import(import::ImportArgs),
    /// Show what rings, and try alarms on what was measured
    Alarms(alarms::AlarmsArgs),
    /// Prove that nobody has changed what was measured
    History(history::HistoryArgs),
    /// Draw readings over time, from the ledger and live
    Plot(plot::PlotArgs),
    /// Write a reading
    Put(put::PutArgs),
    /// Fuse the sensors of a quantity into one answer, and say how sure it is
    Fuse(fuse::FuseArgs),
    /// Show the sources of one gateway, and what fails
    Sensors(sensors::SensorsArgs),
    /// Try sources without starting a gateway
    Source(source::SourceArgs),
    /// Look at the ledger of checkpoints
    Checkpoint(checkpoint::CheckpointArgs),
    /// Show every region with its leader and newest checkpoint
    Regions(regions::RegionsArgs),
    /// Show which gateway leads
    Leader(leader::LeaderArgs),
    /// Drop the readings of a departed gateway, or of one channel, everywhere
    Forget(forget::ForgetArgs),
    /// Write the newest checkpoint with its readings into a file
    Backup(backup::BackupArgs),
    /// Begin a new cluster with the checkpoint and the readings of a backup
    Restore(backup::RestoreArgs),
    /// Check or show a configuration
    Config(config::ConfigArgs),
    /// Look for what is wrong with this machine or cluster
    Doctor(doctor::DoctorArgs),
    /// Show the cluster and its readings on one live screen
    Top(top::TopArgs),
    /// Show the cluster in a browser
    Web(web::WebArgs),
    /// Show what happened: gateways lost and back, sensors that are not believed
    Events(events::EventsArgs),
    /// Wait until the cluster is healthy, or in another state, or until one gateway is ready
    Wait(wait::WaitArgs),
    /// List clusters, and choose the default one
    Context(context::ContextArgs),
}

/// What every verb is given.
pub struct Context {
    /// Format of the result.
    pub format: Format,
    /// Local clusters and contexts.
    pub home: Home,
    node: Option<String>,
    context: Option<String>,
}

impl Context {
    /// Applies the options of all commands.
    pub fn new(global: Global) -> Result<Self, CliError> {
        if global.utc {
            when::show_utc();
        }
        Ok(Self { format: global.output, home: Home::find()?, node: global.node, context: global.context })
    }

    /// A client for whoever is meant.
    pub fn client(&self) -> Result<Client, CliError> {
        self.client_for(self.node.as_deref())
    }

    /// A client for this node, or for whoever is meant.
    fn client_for(&self, node: Option<&str>) -> Result<Client, CliError> {
        let client = Client::find(&self.home, node, self.context.as_deref())?;
        let by_name = node.filter(|node| client.target.cluster.is_none() && !node.contains(':')).map(str::to_owned);
        Ok(client.asking_only(by_name))
    }

    /// Whether the cluster that is meant runs on other machines, or as single gateways that this machine's contexts do
    /// not know. `name` is that of a cluster on this machine, if one was given.
    pub fn is_elsewhere(&self, name: Option<&str>) -> Result<bool, CliError> {
        if name.is_some() {
            return Ok(false);
        }
        let contexts = self.home.contexts()?;
        let named = self.context.as_ref().or(contexts.current.as_ref());
        let has_address = self.node.as_ref().is_some_and(|node| node.contains(':'));
        let remote = named.is_some_and(|name| contexts.remote.contains_key(name));
        Ok(has_address || remote || (named.is_none() && self.home.clusters().is_empty()))
    }

    /// The cluster on this machine that `name`, the context or the circumstances mean.
    pub fn local_cluster(&self, name: Option<&str>) -> Result<home::LocalCluster, CliError> {
        self.home.cluster(&self.home.meant(name.or(self.context.as_deref()))?)
    }
}

/// Runs a command.
pub fn run(cx: Context, verb: Verb) -> Result<(), CliError> {
    match verb {
        Verb::Init(args) => wait_for(enter::init::run(&cx, args)),
        Verb::Join(args) => wait_for(enter::join::run(&cx, args)),
        Verb::Setup(args) => wait_for(setup::run(args)),
        Verb::Token(args) => wait_for(token::run(&cx, args)),
        Verb::Secure(args) => wait_for(secure::run(&cx, args)),
        Verb::Remove(args) => wait_for(cluster::remove::run(&cx, args)),
        Verb::Rekey(args) => wait_for(enter::rekey::run(&cx, args)),
        Verb::Cluster(args) => cluster::run(&cx, args),
        Verb::Node(args) => node::run(&cx, args),
        Verb::Restart(args) => wait_for(restart::run(&cx, args)),
        Verb::Upgrade(args) => wait_for(upgrade::run(&cx, args)),
        Verb::Status(args) => wait_for(status::run(&cx, args)),
        Verb::Get(args) => wait_for(get::run(&cx, args)),
        Verb::Watch(args) => wait_for(watch::run(&cx, args)),
        Verb::Import(args) => wait_for(import::run(&cx, args)),
        Verb::Alarms(args) => wait_for(alarms::run(&cx, args)),
        Verb::History(args) => wait_for(history::run(&cx, args)),
        Verb::Plot(args) => wait_for(plot::run(&cx, args)),
        Verb::Put(args) => wait_for(put::run(&cx, args)),
        Verb::Fuse(args) => wait_for(fuse::run(&cx, args)),
        Verb::Sensors(args) => wait_for(sensors::run(&cx, args)),
        Verb::Source(args) => wait_for(source::run(&cx, args)),
        Verb::Checkpoint(args) => wait_for(checkpoint::run(&cx, args)),
        Verb::Regions(args) => wait_for(regions::run(&cx, args)),
        Verb::Leader(args) => wait_for(leader::run(&cx, args)),
        Verb::Forget(args) => wait_for(forget::run(&cx, args)),
        Verb::Backup(args) => wait_for(backup::backup(&cx, args)),
        Verb::Restore(args) => backup::restore(&cx, args),
        Verb::Config(args) => config::run(&cx, args),
        Verb::Doctor(args) => wait_for(doctor::run(&cx, args)),
        Verb::Top(args) => wait_for(top::run(&cx, args)),
        Verb::Web(args) => wait_for(web::run(&cx, args)),
        Verb::Events(args) => wait_for(events::run(&cx, args)),
        Verb::Wait(args) => wait_for(wait::run(&cx, args)),
        Verb::Context(args) => wait_for(context::run(&cx, args)),
    }
}

/// Runs a verb that asks nodes; Ctrl-C ends it.
fn wait_for(verb: impl Future<Output = Result<(), CliError>>) -> Result<(), CliError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(async {
        tokio::select! {
            done = verb => done,
            _ = tokio::signal::ctrl_c() => Err(CliError::silent(Kind::Interrupted)),
        }
    });
    // Standard input may be waited for by a thread of its own, and for ever.
    runtime.shutdown_background();
    done
}

/// Prints an error with its hint, and returns the exit code.
pub fn report(error: &CliError) -> ExitCode {
    if error.message == BROKEN_PIPE {
        return ExitCode::SUCCESS;
    }
    let mut err = anstream::stderr().lock();
    if !error.message.is_empty() {
        let _ = writeln!(err, "\x1b[1;31merror:\x1b[0m {}", safe::lines(&error.message));
    }
    if let Some(hint) = &error.hint {
        let _ = writeln!(err, "  \x1b[36mhint:\x1b[0m {}", safe::lines(hint));
    }
    ExitCode::from(error.kind as u8)
}
