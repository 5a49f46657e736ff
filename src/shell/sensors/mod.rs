//! Sensors: local sources that feed the node, one file a kind.
//!
//! A source that fails publishes a reading of quality `bad` with the reason on its channels, shows in status,
//! and tries again; it never stops the node.

mod exec;
mod feed;
mod file;
mod hwmon;
pub mod modbus;
mod mqtt;
pub mod opcua;
mod replay;
pub mod scrape;
mod simulated;
mod stdin;
mod system;

use std::sync::Arc;

use tokio::sync::mpsc;
use tokio::task::JoinHandle;
use tracing::Instrument;

use crate::api::model::SourceStatus;
use crate::config::SourceConfig;
use crate::intake::Sensed;
use sensorctl_core::id::NodeId;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::task;

use feed::Feed;
pub use file::positions::Positions;
pub use simulated::Simulated;

/// The running sources of one node.
pub struct Sources {
    feeds: Vec<Arc<Feed>>,
    tasks: Vec<JoinHandle<()>>,
}

/// Starts every source. What they read is sent to `out`; dropping the result stops them.
pub fn start(configs: &[SourceConfig], node: &NodeId, clock: Clock, out: &mpsc::Sender<Sensed>) -> Sources {
    start_from(&Positions::default(), configs, node, clock, out)
}

/// Does the same, and goes on reading files at their places.
pub fn start_from(
    places: &Positions,
    configs: &[SourceConfig],
    node: &NodeId,
    clock: Clock,
    out: &mpsc::Sender<Sensed>,
) -> Sources {
    let mut sources = Sources { feeds: Vec::new(), tasks: Vec::new() };
    for config in configs {
        let feed =
            Arc::new(Feed::new(config.name(), config.kind(), clock, out.clone()).with_defaults(config.defaults()));
        let span = tracing::info_span!("source", name = config.name());
        sources
            .tasks
            .push(task::spawn(run(config.clone(), node.clone(), feed.clone(), places.clone()).instrument(span)));
        sources.feeds.push(feed);
    }
    sources
}

async fn run(config: SourceConfig, node: NodeId, feed: Arc<Feed>, places: Positions) {
    match config {
        SourceConfig::System(config) => system::run(config, &feed).await,
        SourceConfig::Simulated(config) => simulated::run(config, &node, &feed).await,
        SourceConfig::Hwmon(config) => hwmon::run(config, &feed).await,
        SourceConfig::Exec(config) => exec::run(config, &feed).await,
        SourceConfig::Stdin(config) => stdin::run(config, &feed).await,
        SourceConfig::File(config) => file::run(config, &feed, places).await,
        SourceConfig::Replay(config) => replay::run(config, feed).await,
        SourceConfig::Mqtt(config) => mqtt::run(config, &node, &feed).await,
        SourceConfig::Modbus(config) => modbus::run(config, &feed).await,
        SourceConfig::Scrape(config) => scrape::run(config, &feed).await,
        #[cfg(feature = "opcua")]
        SourceConfig::Opcua(config) => opcua::run(config, &feed).await,
        // The configuration was refused.
        #[cfg(not(feature = "opcua"))]
        SourceConfig::Opcua(_) => {}
    }
}

impl Sources {
    /// How each source is doing, in the order of the configuration.
    pub fn status(&self) -> Vec<SourceStatus> {
        self.feeds.iter().map(|feed| feed.status()).collect()
    }
}

impl Drop for Sources {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

#[cfg(test)]
mod tests;
