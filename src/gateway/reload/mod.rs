//! Runs the sources, receivers and outputs of a gateway, and restarts those whose settings have changed.
//!
//! Invariant: a file with a mistake changes nothing.

mod changes;
mod lacking;
mod receivers;
mod skipped;

use std::collections::BTreeSet;
use std::sync::Arc;

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::info;

use crate::alarms::Notifier;
use crate::fusion::Fuser;
use crate::intake::Sensed;
use crate::outputs::{self, OutputHandle, Outputs};
use crate::preflight::{self, PreflightError};
use crate::sensors::listener::PendingAdmission;
use crate::sensors::{self, Positions, Sources};
use crate::sharing::Sharing;
use crate::status::problems::Problems;
use sensorctl_api::fleet::Reloaded;
use sensorctl_api::model::SourceStatus;
use sensorctl_config::receivers::alarm_names;
use sensorctl_config::{ConfigError, NodeConfig, Origin, SourceConfig};
use sensorctl_core::interface::event::Command;
use sensorctl_runtime::runner::NodeHandle;

use lacking::LackingSources;
pub(crate) use receivers::Receivers;

/// What the tasks need of their gateway.
pub(crate) struct Wiring {
    pub node: NodeHandle,
    pub fuser: Fuser,
    pub problems: Problems,
    pub receivers: Receivers,
    pub sharing: Sharing,
    pub admission: PendingAdmission,
    pub positions: Positions,
    pub sensed: mpsc::Sender<Sensed>,
}

/// The tasks that the configuration asks for.
pub(crate) struct Tasks {
    pub lacking: LackingSources,
    wiring: Wiring,
    running: Mutex<Running>,
    /// Held during a reload. True once the gateway has stopped.
    is_stopped: tokio::sync::Mutex<bool>,
}

struct Running {
    /// Its `raw` has the settings in effect.
    config: NodeConfig,
    needs_restart: Vec<String>,
    sources: Vec<(SourceConfig, Sources)>,
    outputs: Option<Outputs>,
    receiver_tasks: Vec<JoinHandle<()>>,
}

/// Why nothing was reloaded or restarted.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReloadError {
    #[error("this gateway was not started from its own configuration file")]
    NoFile,
    #[error("this gateway is stopping")]
    Stopped,
    #[error(transparent)]
    Config(#[from] ConfigError),
    #[error(transparent)]
    Preflight(#[from] PreflightError),
}

impl Tasks {
    pub(crate) fn start(wiring: Wiring, config: NodeConfig) -> Arc<Self> {
        skipped::report(&config, &wiring.problems);
        let lacking = LackingSources::open(config.data_dir.clone(), wiring.problems.clone(), &config.sources);
        let running = Running {
            sources: config.sources.iter().map(|source| wiring.start_source(source)).collect(),
            outputs: Some(wiring.start_outputs(&config)),
            receiver_tasks: wiring.start_receivers(),
            needs_restart: Vec::new(),
            config,
        };
        Arc::new(Self { lacking, wiring, running: Mutex::new(running), is_stopped: false.into() })
    }

    /// Stops all tasks for good.
    pub(crate) async fn stop(&self) {
        *self.is_stopped.lock().await = true;
        let mut running = self.running();
        running.sources.clear();
        running.outputs = None;
        for task in running.receiver_tasks.drain(..) {
            task.abort();
        }
    }

    /// Drains the sources, stops the outputs in order, and then lets the node leave, which stores their final progress.
    pub(crate) async fn leave(&self) {
        let _no_reload = self.is_stopped.lock().await;
        let drains = Vec::from_iter(self.running().sources.iter().map(|(_, source)| source.drain()));
        futures_util::future::join_all(drains).await;
        self.stop_outputs().await;
        self.wiring.node.leave().await;
    }

    async fn stop_outputs(&self) {
        let outputs = self.running().outputs.take();
        if let Some(outputs) = outputs {
            outputs.stop().await;
        }
    }

    pub(crate) fn outputs(&self) -> Vec<OutputHandle> {
        self.running().outputs.iter().flat_map(Outputs::handles).cloned().collect()
    }

    pub(crate) fn sources(&self) -> Vec<SourceStatus> {
        self.running().sources.iter().flat_map(|(_, source)| source.status()).collect()
    }

    pub(crate) fn notifier(&self) -> Notifier {
        self.wiring.receivers.current()
    }

    pub(crate) fn origin(&self) -> Option<Origin> {
        self.running().config.origin.clone()
    }

    /// The settings in effect, as a file.
    pub(crate) fn settings(&self) -> String {
        self.running().config.to_toml_without_secrets()
    }

    /// A sentence for `status`, if the file has changes that are not in effect.
    pub(crate) fn note(&self) -> Option<String> {
        let node = &self.wiring.node.params().node;
        if self.origin()?.is_edited() {
            return Some(format!("the file of {node} was edited and is not loaded: `sensorctl reload --node {node}`"));
        }
        let settings = self.running().needs_restart.join(", ");
        (!settings.is_empty())
            .then(|| format!("{node} needs a restart for {settings}: `sensorctl restart --node {node}`"))
    }

    /// Checks that this gateway can restart with other settings.
    pub(crate) async fn check_restart(&self, new: &NodeConfig) -> Result<(), ReloadError> {
        let current = self.running().config.clone();
        preflight::check_name(current.params.node.as_str(), new)?;
        preflight::check_data_dir(current.data_dir.as_deref(), new.data_dir.as_deref())?;
        Ok(preflight::check_addresses(&current.listen, current.api_listen.as_deref(), new).await?)
    }

    /// Reads the file again, and applies what needs no restart. It must not be cancelled.
    pub(crate) async fn reload(self: Arc<Self>) -> Result<Reloaded, ReloadError> {
        let is_stopped = self.is_stopped.lock().await;
        if *is_stopped || self.wiring.node.is_leaving() {
            return Err(ReloadError::Stopped);
        }
        let new = self.origin().ok_or(ReloadError::NoFile)?.load()?;
        let old = self.running().config.raw.clone();
        let mut raw = old.clone();
        raw.sources.clone_from(&new.raw.sources);
        raw.send.clone_from(&new.raw.send);
        raw.outputs.clone_from(&new.raw.outputs);
        raw.mqtt.clone_from(&new.raw.mqtt);

        // A source also changes with the files of its profiles.
        let have_sources_changed = self.running().sources.iter().map(|(config, _)| config).ne(&new.sources);
        self.replace_sources(&new.sources).await;
        self.wiring.sharing.set_own(&new.sends).await;
        self.lacking.on_settings(&new.sources);
        if raw.send != old.send {
            self.replace_receivers().await;
        }
        if raw.outputs != old.outputs || raw.mqtt != old.mqtt {
            self.replace_outputs(&new).await;
        }

        let mut applied = changes::between(&old, &raw);
        if have_sources_changed && raw.sources == old.sources {
            applied.push("sources".to_owned());
        }
        let needs_restart = changes::between(&raw, &new.raw);
        info!(applied = applied.join(", "), needs_restart = needs_restart.join(", "), "reloaded");
        let mut running = self.running();
        skipped::end(&mut running.config, &self.wiring.problems);
        running.config.raw = raw;
        running.config.origin = new.origin;
        running.needs_restart.clone_from(&needs_restart);
        let node = self.wiring.node.params().node.to_string();
        Ok(Reloaded { schema: Reloaded::SCHEMA.into(), node, applied, needs_restart, warnings: new.doubts })
    }

    /// Sources whose settings are the same keep running.
    async fn replace_sources(&self, wanted: &[SourceConfig]) {
        let outdated: Vec<_> = self.running().sources.extract_if(.., |(config, _)| !wanted.contains(config)).collect();
        for (_, source) in outdated {
            source.stop().await;
        }
        let mut running = self.running();
        let mut unchanged = std::mem::take(&mut running.sources);
        for config in wanted {
            running.sources.push(match unchanged.iter().position(|(other, _)| other == config) {
                Some(index) => unchanged.swap_remove(index),
                None => self.wiring.start_source(config),
            });
        }
    }

    /// Shares receivers with other gateways, and uses the copies that this one holds, until the node stops.
    pub(crate) async fn share_receivers(self: Arc<Self>) {
        let Wiring { node, sharing, .. } = &self.wiring;
        let use_copies = async {
            loop {
                sharing.copies_changed().await;
                let is_stopped = self.is_stopped.lock().await;
                if *is_stopped {
                    return;
                }
                self.replace_receivers().await;
            }
        };
        tokio::select! {
            () = sharing.run(node) => {}
            () = use_copies => {}
        }
    }

    async fn replace_receivers(&self) {
        let Wiring { node, receivers, sharing, problems, .. } = &self.wiring;
        let sends = sharing.receivers();
        for task in self.running().receiver_tasks.drain(..) {
            task.abort();
        }

        let notifier = receivers.current().with_receivers(&sends);
        for name in notifier.stopped_targets() {
            problems.end(&name);
        }
        receivers.replace(notifier);

        // The task that follows the hours of receivers runs only if one has any. A node that has stopped needs no update.
        if sends.iter().all(|send| send.active_hours().is_none()) {
            let _ = node.order(Command::OffHours { receivers: BTreeSet::new() }).await;
        }
        self.running().receiver_tasks = self.wiring.start_receivers();
        let _ = node.order(Command::SetReceivers { names: alarm_names(&sends) }).await;
    }

    async fn replace_outputs(&self, config: &NodeConfig) {
        self.stop_outputs().await;
        self.running().outputs = Some(self.wiring.start_outputs(config));
    }

    fn running(&self) -> MutexGuard<'_, Running> {
        self.running.lock()
    }
}

impl Wiring {
    fn start_source(&self, config: &SourceConfig) -> (SourceConfig, Sources) {
        let Self { admission, positions, node, sensed, .. } = self;
        let configs = std::slice::from_ref(config);
        let positions = positions.with_node(node);
        (
            config.clone(),
            sensors::start_guarded(admission, &positions, configs, &node.params().node, node.clock(), sensed),
        )
    }

    fn start_outputs(&self, config: &NodeConfig) -> Outputs {
        outputs::start(config.mqtt.clone(), config.outputs.clone(), &self.node, &self.fuser, &self.problems)
    }

    fn start_receivers(&self) -> Vec<JoinHandle<()>> {
        let problems = self.problems.clone();
        let clock = self.node.clock();
        self.receivers.current().follow(&self.node, move |target, outcome| {
            let (code, subject) = target.problem();
            match outcome {
                Ok(()) => problems.end(&target.to_string()),
                Err(why) => problems.begin(&target.to_string(), code, subject, &why, clock.now().mono),
            }
        })
    }
}
