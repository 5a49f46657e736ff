//! `sensorctl node`: one gateway in the foreground.

use std::net::TcpListener;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use tracing::{error, info, warn};

use crate::client::local_address::Record;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::member;
use crate::signals::GatewaySignals;
use crate::verbs::membership::{first, rejoin};
use sensorctl_api::text::chain;
use sensorctl_config::{ConfigError, NodeConfig, Overrides};
use sensorctl_gateway::gateway::{Gateway, StartError};
use sensorctl_gateway::machine::process;
use sensorctl_gateway::machine::process::Program;
use sensorctl_gateway::own_address::OwnAddress;
use sensorctl_gateway::systemd::Manager;
use sensorctl_runtime::transport::partition;
use sensorctl_runtime::{task, telemetry};

/// How often a gateway checks whether its cluster was restored. Meanwhile it tells its neighbours.
const RESTORE_POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Args)]
pub struct NodeArgs {
    /// The gateway's configuration file
    #[arg(long, value_name = "FILE", env = "SENSORCTL_CONFIG")]
    config: PathBuf,
    /// A setting that overrides environment and file, for instance log.level=debug
    #[arg(long = "set", value_name = "SECTION.KEY=VALUE")]
    set: Vec<String>,
    /// The file of `cluster partition`, which the launcher of a trial cluster names
    #[arg(long, hide = true, value_name = "FILE")]
    partition_file: Option<PathBuf>,
}

/// How a gateway ended.
enum End {
    /// It stays stopped.
    Stopped,
    /// The process restarts and inherits the API socket. With `is_superseded`, it first leaves its old cluster.
    Restart { port: Option<OwnedFd>, is_superseded: bool },
}

/// The settings that override the file: environment, then flags.
pub(crate) fn overrides(flags: &[String]) -> Result<Overrides, CliError> {
    let mut overrides = Overrides::from_env(environment()?.into_iter()).map_err(config_error)?;
    for flag in flags {
        overrides.add_flag(flag).map_err(config_error)?;
    }
    Ok(overrides)
}

fn config_error(error: ConfigError) -> CliError {
    CliError::new(Kind::Config, error.to_string())
}

/// All environment variables, except unrelated ones that are not valid Unicode.
fn environment() -> Result<Vec<(String, String)>, CliError> {
    let text = std::env::vars_os().filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string())));
    let ours = text.filter(|(name, value)| value.is_ok() || name.starts_with("SENSORCTL_"));
    ours.map(|(name, value)| match value {
        Ok(value) => Ok((name, value)),
        Err(_) => Err(CliError::new(Kind::Config, format!("environment {name}: its value is not UTF-8 text"))),
    })
    .collect()
}

pub fn run(_: &Context, args: NodeArgs) -> Result<(), CliError> {
    let program = Program::own();
    process::forget_earlier_children();
    if let Some(file) = &args.partition_file {
        partition::obey(file.clone());
    }

    let overrides = overrides(&args.set)?;
    let load = || NodeConfig::load(&args.config, &overrides).map_err(config_error);
    let config = load()?;
    telemetry::init(&config.log_level, config.log_format).map_err(|why| CliError::new(Kind::Config, why))?;
    for warning in &config.doubts {
        warn!(doubt = %warning, "the configuration may not work as intended");
    }

    let data_dir = config.data_dir.clone();
    let name = config.params.node.clone();
    let runtime = process::runtime()?;
    let manager = Manager::find();
    let outcome = runtime.block_on(async {
        let signals = GatewaySignals::listen();
        if config.access.token.is_some() {
            manager.status("joins its cluster");
        }
        let joined = tokio::select! {
            joined = first::join(&config) => joined?,
            () = signals.terminated() => return Ok(End::Stopped),
        };
        member::check(&args.config, &config)?;
        serve(if joined { load()? } else { config }, &manager, signals).await
    });
    // A sensor's command or a slow disk does not delay shutdown.
    runtime.shutdown_timeout(Duration::from_secs(1));

    match outcome? {
        End::Stopped => Ok(()),
        End::Restart { port, is_superseded } => {
            // After a failure the gateway runs on its old store, and tries again.
            if is_superseded
                && let Some(dir) = data_dir
                && let Err(error) = rejoin::follow_restore(&dir, &name)
            {
                error!(err = %error.message, "cannot leave the cluster that was restored");
            }
            let error = program.begin_anew(port.as_ref().map(AsFd::as_fd));
            Err(CliError::because("the gateway has ended, and its program cannot be started again", &error))
        }
    }
}

/// Runs the gateway until a signal stops it, or it has to restart.
async fn serve(mut config: NodeConfig, manager: &Manager, mut signals: GatewaySignals) -> Result<End, CliError> {
    let address = OwnAddress::apply(&mut config);
    let data_dir = config.data_dir.clone();
    let starting = data_dir.as_deref().and_then(Record::starting);
    let mut gateway = Gateway::start(config, None).await.map_err(|error| match error {
        StartError::Open(error) => error.into(),
        other => CliError::failed(chain(&other)),
    })?;
    if let Some(port) = gateway.port() {
        manager.keep(port);
    }
    let _record = data_dir.zip(gateway.port()).and_then(|(dir, port)| {
        let listener = port.try_clone_to_owned().map(TcpListener::from);
        let record = listener.and_then(|listener| Record::listening(starting, &dir, listener.local_addr()?));
        record.inspect_err(|error| warn!(err = %error, "the address of the API cannot be recorded")).ok()
    });
    task::spawn(manager.clone().follow(gateway.node.clone()));

    let api = gateway.shutdown_handle();
    let node = gateway.node.clone();
    let mut terminated = std::pin::pin!(signals.terminated());
    // Completes when a restart is due, with true if the reason is a restore of the cluster.
    let mut restart_needed = std::pin::pin!(async {
        let has_moved = async {
            match &address {
                Some(address) => address.changed().await,
                None => std::future::pending().await,
            }
        };
        let was_restored = async {
            loop {
                tokio::time::sleep(RESTORE_POLL_INTERVAL).await;
                if node.inspect(|node, _| node.is_superseded()).await.unwrap_or(false) {
                    break;
                }
            }
        };
        tokio::select! {
            () = api.restart_asked() => {}
            () = has_moved => info!("the address of this machine has changed"),
            () = was_restored => {
                warn!("the cluster was restored: this gateway sets its checkpoints aside, and joins with its history");
                return true;
            }
        }
        false
    });

    let mut is_leaving = false;
    let mut will_restart = false;
    let mut is_superseded = false;
    loop {
        tokio::select! {
            outcome = gateway.run() => {
                return match outcome {
                    Ok(_) if will_restart => {
                        info!("begins anew");
                        let port = gateway.port().and_then(|port| port.try_clone_to_owned().ok());
                        Ok(End::Restart { port, is_superseded })
                    }
                    Ok(_) => {
                        info!("stopped");
                        Ok(End::Stopped)
                    }
                    Err(why) => {
                        error!(err = %why, "stopped");
                        Err(CliError::failed(chain(&why)))
                    }
                };
            }
            was_restored = &mut restart_needed, if !is_leaving => {
                is_leaving = true;
                will_restart = true;
                is_superseded = was_restored;
                info!("leaving, to restart");
                manager.status("begins anew");
                gateway.leave().await;
            }
            () = signals.reload() => gateway.reload(),
            () = &mut terminated => {
                terminated.set(signals.terminated());
                // During a restart, the first signal only turns it into a stop.
                if is_leaving && !will_restart {
                    return Err(CliError::silent(Kind::Interrupted));
                }
                info!("leaving; a second signal stops at once");
                manager.stopping();
                if !is_leaving {
                    gateway.leave().await;
                }
                is_leaving = true;
                will_restart = false;
            }
        }
    }
}
