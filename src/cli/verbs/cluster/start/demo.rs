//! The demo: a simulated site that begins with a day of history.

use std::fs;
use std::time::Duration;

use serde_json::{Value, json};

use crate::client::home::LocalCluster;
use crate::error::CliError;
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_config::sources::SimulatedSource;
use sensorctl_config::{ClusterConfig, SourceConfig, Span};
use sensorctl_gateway::sensors::Simulated;
use sensorctl_runtime::clock::Clock;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// Length of the simulated history, in minutes. Each minute has one reading of each sensor.
const MINUTES: u64 = 24 * 60;
/// A source with a shorter period oscillates to trigger its alarm. Its simulated history uses this period instead.
const CALM_PERIOD: Span = Span::secs(4 * 3600);
/// Fraction of such a source's amplitude that its simulated history uses.
const CALM_SHARE: f64 = 0.3;
const TIMEOUT: Duration = Duration::from_secs(60);
/// An empty file in the folder of a gateway that has not got its history yet. It outlasts an interrupted start.
const PENDING: &str = "demo-history.pending";

/// Notes that the gateways of a new demo are to get a history.
pub(super) fn request_history(cluster: &LocalCluster) -> Result<(), CliError> {
    for node in &cluster.nodes {
        fs::write(node.dir.join(PENDING), "")?;
    }
    Ok(())
}

/// Writes a day of readings for each simulated source to the gateways for which that was requested.
pub(super) async fn add_history(cluster: &LocalCluster, config: &ClusterConfig) -> Result<(), CliError> {
    let client = cluster.client(&cluster.nodes);
    let now = Clock::new(0).now().wall;
    for (node, settings) in cluster.nodes.iter().zip(&config.nodes) {
        let pending = node.dir.join(PENDING);
        if !pending.exists() {
            continue;
        }

        let id = NodeId::new(&node.id).map_err(|error| CliError::failed(error.to_string()))?;
        for source in &settings.sources {
            let SourceConfig::Simulated(source) = source else { continue };
            let readings = history(source, &id, now);
            client.at(&node.api).command(&endpoints::WRITE.json(&readings), TIMEOUT).await?;
        }
        fs::remove_file(pending)?;
    }
    Ok(())
}

fn history(source: &SimulatedSource, node: &NodeId, now: Wall) -> Vec<Value> {
    let mut settings = source.clone();
    if settings.period.0 < CALM_PERIOD.0 {
        settings.period = CALM_PERIOD;
        settings.amplitude *= CALM_SHARE;
    }
    let mut sensor = Simulated::new(settings, node, now);
    let times = (1..=MINUTES).rev().map(|ago| Wall::from_millis(now.as_millis().saturating_sub(ago * 60_000)));
    let readings = times.filter_map(|time| sensor.read(time)).map(|reading| {
        let channel = &source.channel;
        let time = rfc3339(reading.time);
        json!({ "channel": channel, "value": reading.value, "unit": reading.unit, "sigma": reading.sigma, "time": time })
    });
    readings.collect()
}
