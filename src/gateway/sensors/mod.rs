//! Sensors: local sources that feed the node, one file a kind.
//!
//! A source that fails publishes a reading of quality `bad` with the reason on its channels, shows in status,
//! and tries again; it never stops the node.

mod acknowledgements;
mod delivery;
mod exec;
mod bridge_cache;
mod cache_state;
mod feed;
mod file;
mod held;
mod http;
mod hwmon;
mod iio;
pub(crate) mod listener;
mod messages;
pub mod modbus;
mod mqtt;
mod mqtt_listener;
pub(crate) mod opcua;
mod owners;
mod presence;
mod retained;
mod valves;
mod replay;
pub(crate) mod scrape;
mod simulated;
mod state_file;
mod stdin;
mod succession;
mod telegraf;
mod timestamps;
mod tracker;
mod sysfs;
mod system;
mod w1;
mod weather;

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::Instrument;

use crate::intake::Sensed;
use sensorctl_api::model::SourceStatus;
use sensorctl_config::SourceConfig;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::task;
use sensorctl_values::id::NodeId;

use feed::Feed;
pub(crate) use file::positions::Positions;
use listener::PendingAdmission;
pub use simulated::Simulated;
use state_file::with_state;

/// How long a stop waits for the messages that a source holds back.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// The running sources of one node.
pub struct Sources {
    feeds: Vec<Arc<Feed>>,
    tasks: Vec<JoinHandle<()>>,
}

/// Starts every source. What they read is sent to `out`; dropping the result stops them.
pub fn start(configs: &[SourceConfig], node: &NodeId, clock: Clock, out: &mpsc::Sender<Sensed>) -> Sources {
    start_from(&Positions::default(), configs, node, clock, out)
}

/// Like `start`, and resumes files at their stored positions.
pub(crate) fn start_from(
    positions: &Positions,
    configs: &[SourceConfig],
    node: &NodeId,
    clock: Clock,
    out: &mpsc::Sender<Sensed>,
) -> Sources {
    start_guarded(&listener::everybody(), positions, configs, node, clock, out)
}

/// Like `start_from`. Listening sources authorize devices through `admission`.
pub(crate) fn start_guarded(
    admission: &PendingAdmission,
    positions: &Positions,
    configs: &[SourceConfig],
    node: &NodeId,
    clock: Clock,
    out: &mpsc::Sender<Sensed>,
) -> Sources {
    let mut sources = Sources { feeds: Vec::new(), tasks: Vec::new() };
    for config in configs {
        let feed = Arc::new(
            Feed::new(config.name(), config.kind(), clock, out.clone())
                .with_guard(positions.node().map(|node| node.guard().clone()).unwrap_or_default())
                .with_defaults(config.defaults())
                .with_timestamps(config.timestamps())
                .with_encoding(config.encoding())
                .with_interval(config.interval(), !config.listens()),
        );
        let span = tracing::info_span!("source", name = config.name());
        sources.tasks.push(task::spawn(
            run(config.clone(), node.clone(), feed.clone(), positions.clone(), admission.clone()).instrument(span),
        ));
        sources.feeds.push(feed);
    }
    sources
}

async fn run(config: SourceConfig, node: NodeId, feed: Arc<Feed>, positions: Positions, admission: PendingAdmission) {
    if let Some(handle) = positions.node() {
        feed.node.get_or_init(|| handle.clone());
    }

    let name = config.name().to_owned();
    match config {
        SourceConfig::System(config) => system::run(config, &feed).await,
        SourceConfig::Simulated(config) => simulated::run(config, &node, &feed).await,
        SourceConfig::Hwmon(config) => hwmon::run(config, &feed).await,
        SourceConfig::Exec(config) => exec::run(config, &feed).await,
        SourceConfig::Stdin(config) => stdin::run(config, &feed).await,
        SourceConfig::File(config) => file::run(config, &feed, positions).await,
        SourceConfig::Replay(config) => replay::run(config, feed).await,
        SourceConfig::Mqtt(config) => {
            with_state(&positions, &name, &feed, mqtt::run(config, &node, &feed, &positions)).await
        }
        SourceConfig::MqttListener(config) => {
            with_state(&positions, &name, &feed, mqtt_listener::run(config, feed.clone(), admission)).await
        }
        SourceConfig::Weather(config) => {
            with_state(&positions, &name, &feed, weather::run(config, feed.clone(), admission)).await
        }
        SourceConfig::Http(config) => with_state(&positions, &name, &feed, http::run(config, &feed)).await,
        SourceConfig::W1(config) => w1::run(config, &feed).await,
        SourceConfig::Iio(config) => iio::run(config, &feed).await,
        SourceConfig::Modbus(config) => modbus::run(config, &feed).await,
        SourceConfig::Scrape(config) => scrape::run(config, &feed).await,
        #[cfg(feature = "opcua")]
        SourceConfig::Opcua(config) => opcua::run(config, &feed).await,
        // Validation rejects this source if the `opcua` feature is off.
        #[cfg(not(feature = "opcua"))]
        SourceConfig::Opcua(_) => {}
    }
}

impl Sources {
    /// Ends the sources that hold messages back, and waits until the node has these.
    pub(crate) fn drain(&self) -> impl Future<Output = ()> + use<> {
        let feeds = self.feeds.clone();
        async move {
            for feed in feeds {
                feed.stopping.cancel();
                let _ = tokio::time::timeout(DRAIN_TIMEOUT, feed.undrained.lock()).await;
            }
        }
    }

    /// Stops them, and waits until their ports and devices are free.
    pub(crate) async fn stop(mut self) {
        self.drain().await;
        for task in self.tasks.drain(..) {
            task.abort();
            let _ = task.await;
        }
    }

    /// How each source is doing, in the order of the configuration.
    pub fn status(&self) -> Vec<SourceStatus> {
        self.feeds.iter().map(|feed| feed.status()).collect()
    }
}

impl Drop for Sources {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
    }
}

#[cfg(test)]
mod example_tests;
#[cfg(test)]
mod mocks;
#[cfg(test)]
mod tests;
