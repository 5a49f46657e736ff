//! The commands, one file or folder for each.

pub(crate) mod alarms;
pub(crate) mod backup;
pub(crate) mod calibrate;
pub(crate) mod checkpoint;
pub mod cluster;
pub(crate) mod config;
pub(crate) mod context;
pub(crate) mod doctor;
pub mod membership;
pub(crate) mod events;
pub mod forget;
pub mod fuse;
mod gateway_file;
pub(crate) mod get;
pub mod history;
pub(crate) mod import;
pub(crate) mod leader;
mod majority;
mod monitor;
pub mod node;
pub(crate) mod outputs;
pub(crate) mod plot;
pub(crate) mod put;
pub mod regions;
mod reload;
pub(crate) mod restart;
mod restore;
pub(crate) mod rules;
pub(crate) mod secure;
mod selection;
pub(crate) mod sensors;
pub(crate) mod setup;
pub(crate) mod source;
pub mod status;
pub(crate) mod token;
pub(crate) mod top;
pub(crate) mod upgrade;
pub(crate) mod wait;
pub mod watch;
pub(crate) mod web;

use crate::context::Context;
use crate::error::CliError;
use crate::signals::wait_for;
use clap::Subcommand;

// A doc comment here would become the description in `--help`.
#[derive(Subcommand)]
pub enum Verb {
    /// Create a cluster with this machine as its first gateway
    Init(membership::init::InitArgs),
    /// Join this machine to a cluster, with a token from a gateway
    Join(membership::join::JoinArgs),
    /// Set up this machine as a gateway that starts at boot, as the packages do
    Setup(setup::SetupArgs),
    /// Issue tokens for new gateways and for clients
    Token(token::TokenArgs),
    /// Restrict access to an open cluster, without a restart
    Secure(secure::SecureArgs),
    /// Remove a gateway permanently and disconnect it at once
    Remove(cluster::remove::RemoveArgs),
    /// Rotate the key of a gateway while the cluster is running
    Rekey(membership::rekey::RekeyArgs),
    /// Start, show and stop a cluster on this machine
    Cluster(cluster::ClusterArgs),
    /// Run one gateway in the foreground
    Node(node::NodeArgs),
    /// Restart a gateway with the installed program
    Restart(restart::RestartArgs),
    /// Apply changed sources, receivers and outputs without a restart
    Reload(reload::ReloadArgs),
    /// Finish an upgrade, once all gateways run the new version and are healthy
    Upgrade(upgrade::UpgradeArgs),
    /// Show all gateways and any problems, or describe one
    Status(status::StatusArgs),
    /// Show the latest readings
    Get(get::GetArgs),
    /// Show readings as they change
    Watch(watch::WatchArgs),
    /// Add recorded readings to the history, each at its own time
    Import(import::ImportArgs),
    /// Show and acknowledge ringing alarms, and add receivers
    Alarms(alarms::AlarmsArgs),
    /// Change rooms, sensor settings and alarms on all gateways at once
    Rules(rules::RulesArgs),
    /// Verify the history, strike wrong readings, or rename a channel
    History(history::HistoryArgs),
    /// Draw readings over time
    Plot(plot::PlotArgs),
    /// Write a reading
    Put(put::PutArgs),
    /// Fuse a quantity's sensors into one estimate with its uncertainty
    Fuse(fuse::FuseArgs),
    /// Fit corrections for the sensors of a room, or declare a sensor moved or replaced
    Calibrate(calibrate::CalibrateArgs),
    /// Show the sources of one gateway, and which of them are failing
    Sensors(sensors::SensorsArgs),
    /// List the outputs with their lag and errors, test one, or resend a period
    Outputs(outputs::OutputsArgs),
    /// Add a source to a gateway, or try the sources of a file
    Source(source::SourceArgs),
    /// Inspect the ledger of checkpoints
    Checkpoint(checkpoint::CheckpointArgs),
    /// Show the regions; close, open or recover one, or change its vote
    Regions(regions::RegionsArgs),
    /// Show which gateway is the leader, or move the leadership
    Leader(leader::LeaderArgs),
    /// Drop the readings of a departed gateway, or of some channels, everywhere
    Forget(forget::ForgetArgs),
    /// Back up the newest checkpoint and the history to a file
    Backup(backup::BackupArgs),
    /// Create a new cluster from a backup's checkpoint and readings
    Restore(restore::RestoreArgs),
    /// Check or show a configuration
    Config(config::ConfigArgs),
    /// Diagnose problems with this machine or cluster
    Doctor(doctor::DoctorArgs),
    /// Show the cluster and its readings on one live screen
    Top(top::TopArgs),
    /// Show rooms, alarms and the gossip links in a browser
    Web(web::WebArgs),
    /// Show what happened: elections, outages, alarms, rejected sensors
    Events(events::EventsArgs),
    /// Show the messages between gateways as they are sent
    Monitor(monitor::MonitorArgs),
    /// Wait until the cluster is healthy, or until another condition holds
    Wait(wait::WaitArgs),
    /// List clusters, and choose the default one
    Context(context::ContextArgs),
}

/// Runs a command.
pub fn run(cx: Context, verb: Verb) -> Result<(), CliError> {
    match verb {
        Verb::Init(args) => wait_for(membership::init::run(&cx, args)),
        Verb::Join(args) => wait_for(membership::join::run(&cx, args)),
        Verb::Setup(args) => wait_for(setup::run(&cx, args)),
        Verb::Token(args) => wait_for(token::run(&cx, args)),
        Verb::Secure(args) => wait_for(secure::run(&cx, args)),
        Verb::Remove(args) => wait_for(cluster::remove::run(&cx, args)),
        Verb::Rekey(args) => wait_for(membership::rekey::run(&cx, args)),
        Verb::Cluster(args) => cluster::run(&cx, args),
        Verb::Node(args) => node::run(&cx, args),
        Verb::Restart(args) => wait_for(restart::run(&cx, args)),
        Verb::Reload(args) => wait_for(reload::run(&cx, args)),
        Verb::Upgrade(args) => wait_for(upgrade::run(&cx, args)),
        Verb::Status(args) => wait_for(status::run(&cx, args)),
        Verb::Get(args) => wait_for(get::run(&cx, args)),
        Verb::Watch(args) => wait_for(watch::run(&cx, args)),
        Verb::Import(args) => wait_for(import::run(&cx, args)),
        Verb::Alarms(args) => wait_for(alarms::run(&cx, args)),
        Verb::Rules(args) => wait_for(rules::run(&cx, args)),
        Verb::History(args) => wait_for(history::run(&cx, args)),
        Verb::Plot(args) => wait_for(plot::run(&cx, args)),
        Verb::Put(args) => wait_for(put::run(&cx, args)),
        Verb::Fuse(args) => wait_for(fuse::run(&cx, args)),
        Verb::Calibrate(args) => wait_for(calibrate::run(&cx, args)),
        Verb::Sensors(args) => wait_for(sensors::run(&cx, args)),
        Verb::Outputs(args) => wait_for(outputs::run(&cx, args)),
        Verb::Source(args) => source::run(&cx, args),
        Verb::Checkpoint(args) => wait_for(checkpoint::run(&cx, args)),
        Verb::Regions(args) => wait_for(regions::run(&cx, args)),
        Verb::Leader(args) => wait_for(leader::run(&cx, args)),
        Verb::Forget(args) => wait_for(forget::run(&cx, args)),
        Verb::Backup(args) => wait_for(backup::backup(&cx, args)),
        Verb::Restore(args) => restore::run(&cx, args),
        Verb::Config(args) => config::run(&cx, args),
        Verb::Doctor(args) => wait_for(doctor::run(&cx, args)),
        Verb::Top(args) => wait_for(top::run(&cx, args)),
        Verb::Web(args) => wait_for(web::run(&cx, args)),
        Verb::Events(args) => wait_for(events::run(&cx, args)),
        Verb::Monitor(args) => wait_for(monitor::run(&cx, args)),
        Verb::Wait(args) => wait_for(wait::run(&cx, args)),
        Verb::Context(args) => wait_for(context::run(&cx, args)),
    }
}
