//! Outputs: programs of others that the cluster tells what it knows, one file for each kind.
//!
//! An MQTT broker hears at once what is new, and chooses who sends ([`sender`]). Databases get the estimates of committed
//! checkpoints, and readings of the history: [`sensorctl_core::delivery`] says who sends what, [`run`] does it, and
//! [`deliver`] finds out what a refusal means.

mod deliver;
mod estimates;
mod home_assistant;
mod http;
mod influx;
mod mqtt;
mod nats;
mod parquet;
mod points;
mod prometheus;
mod readings;
mod run;
mod sender;
mod published;

use std::net::IpAddr;

use reqwest::Url;
use tokio::task::JoinHandle;
use tracing::{Instrument, error};

use crate::config::mqtt::MqttConfig;
use crate::config::outputs::{OutputConfig, OutputKind};
use crate::fusion::Fuser;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_runtime::task;

use deliver::Output;
use influx::Influx;
use nats::Nats;
use parquet::Parquet;
use prometheus::Prometheus;
use readings::Readings;

pub use crate::status::troubles::Troubles;

/// The running outputs of one gateway. Dropping it stops them.
pub struct Outputs {
    tasks: Vec<JoinHandle<()>>,
}

/// Starts what is configured. Those that cannot send say so to `troubles`.
pub fn start(
    mqtt: Option<MqttConfig>,
    outputs: Vec<OutputConfig>,
    node: &NodeHandle,
    fuser: &Fuser,
    troubles: &Troubles,
) -> Outputs {
    let run = |config| {
        let sending = mqtt::run(config, node.clone(), fuser.clone(), troubles.clone());
        task::spawn(sending.instrument(tracing::info_span!("mqtt")))
    };
    let mut tasks: Vec<_> = mqtt.map(run).into_iter().collect();
    for config in outputs {
        let started = match config.kind {
            OutputKind::Influx => Influx::new(config.clone()).map(|output| tell(output, &config, node, troubles)),
            OutputKind::Prometheus => {
                Prometheus::new(config.clone()).map(|output| tell(output, &config, node, troubles))
            }
            OutputKind::Nats => Nats::new(config.clone(), node.params().node.as_str())
                .map(|output| tell(output, &config, node, troubles)),
            OutputKind::Parquet => {
                Parquet::new(&config, node.params(), node.clock()).map(|output| tell(output, &config, node, troubles))
            }
        };
        match started {
            Ok(task) => tasks.push(task),
            // The configuration was checked, so that a file has changed since.
            Err(why) => {
                error!(err = %why, "a database is told nothing until the gateway is started again");
                troubles.begin(&name(&config), &why, node.clock().now().mono);
            }
        }
    }
    Outputs { tasks }
}

fn tell<O: Output>(output: O, config: &OutputConfig, node: &NodeHandle, troubles: &Troubles) -> JoinHandle<()> {
    let target = target(&format!("{}{}", config.s3_endpoint, config.url), &node.params().addr);
    let readings = config.wanted().map(|wanted| Readings {
        cluster: node.params().cluster.clone(),
        region: node.params().region.to_string(),
        wanted,
        history: node.history().clone(),
    });
    task::spawn(run::run(output, readings, name(config), target, node.clone(), troubles.clone()))
}

/// What people call a target.
fn name(config: &OutputConfig) -> String {
    if config.kind == OutputKind::Parquet {
        return format!("the place for files {}", config.url);
    }
    let url = config.urls().next().and_then(|url| url.parse::<Url>().ok());
    if config.kind == OutputKind::Nats {
        return format!("the NATS server {}", url.as_ref().and_then(Url::host_str).unwrap_or_default());
    }
    let url = url.map_or_else(String::new, |url| url.origin().ascii_serialization());
    format!("the database {url}")
}

/// A text that is the same on all gateways that speak to the same target. An address of the machine itself is another target on each
/// machine; `addr` is where others reach the gateway.
fn target(url: &str, addr: &str) -> String {
    let host = url.parse().ok().and_then(|url: Url| url.host_str().map(str::to_owned)).unwrap_or_default();
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    match host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback()) {
        true => format!("{url} on {}", addr.rsplit_once(':').map_or(addr, |(host, _)| host)),
        false => url.to_owned(),
    }
}

impl Drop for Outputs {
    fn drop(&mut self) {
        self.tasks.iter().for_each(JoinHandle::abort);
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::net::TcpListener;

    use super::*;
    use crate::config::{NodeConfig, Overrides};
    use crate::gateway::Gateway;

    #[tokio::test]
    async fn a_gateway_without_sensors_sends_too() {
        let broker = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let server = broker.local_addr().unwrap();
        let text = format!(
            "[node]\nlisten = \"127.0.0.1:0\"\napi = \"\"\ndata_dir = \":memory:\"\n[cluster.voters]\nmain = [\"gw-1\"]\n\
             [mqtt]\nserver = \"{server}\"\n"
        );
        let config = NodeConfig::parse(&text, "node.toml", &Overrides::default()).unwrap();
        let _gateway = Gateway::start(config, None).await.unwrap();
        // The first connection may have begun before the gateway was whole.
        for _ in 0..3 {
            let (link, _) = tokio::time::timeout(Duration::from_secs(60), broker.accept()).await.unwrap().unwrap();
            drop(link);
        }
    }

    #[test]
    fn a_database_of_the_machine_itself_is_another_one_on_each_machine() {
        let of = |url, addr| target(url, addr);
        assert_ne!(of("http://127.0.0.1:8086", "10.0.0.1:7401"), of("http://127.0.0.1:8086", "10.0.0.2:7401"));
        assert_ne!(of("http://[::1]:8086", "10.0.0.1:7401"), of("http://[::1]:8086", "10.0.0.2:7401"));
        assert_eq!(of("http://localhost", "127.0.0.1:7401"), of("http://localhost", "127.0.0.1:7402"));
        assert_eq!(of("http://db:8086", "10.0.0.1:7401"), of("http://db:8086", "10.0.0.2:7401"));
    }
}
