//! Outputs: the databases, servers and files that get the cluster's values, with one file for each kind.
//!
//! An MQTT broker gets current values, and decides who sends ([`sender`]). All others get the estimates of committed checkpoints
//! and the readings of the history. [`sensorctl_core::services::delivery`] says who sends what, [`run`] is the task that does it, each
//! kind classifies its answers as an [`output::Outcome`], and [`deliver`] acts on that.

mod points;
mod output;
mod deliver;
mod estimates;
mod readings;
mod transfer;
mod monitor;
mod run;
mod resend;
mod http;
mod influx;
mod prometheus;
mod nats;
mod parquet;
mod mqtt;
mod mqtt_rights;
mod home_assistant;
mod sender;
mod published;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use reqwest::Url;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::fusion::Fuser;
use crate::offload::offload;
use sensorctl_api::outputs::{OutputState, OutputStatus, Resend, ResendRequest};
use sensorctl_config::credentials::SecretFormat;
use sensorctl_config::mqtt::MqttConfig;
use sensorctl_config::outputs::{MQTT_NAME, OutputConfig, OutputKind, names};
use sensorctl_core::data::system::OutputSettings;
use sensorctl_core::services::delivery;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_runtime::task;
use sensorctl_values::id::{Channel, Hash};

use influx::Influx;
use monitor::Monitor;
use nats::Nats;
use output::OpenError;
use parquet::Parquet;
use prometheus::Prometheus;
use run::Sender;
use transfer::Target;

pub use crate::status::problems::Problems;
pub(crate) use resend::ResendError;

/// How long an orderly stop waits for requests that are under way.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);

/// The running outputs of one gateway. Dropping it aborts them.
pub(crate) struct Outputs {
    handles: Vec<OutputHandle>,
    tasks: Vec<JoinHandle<()>>,
    stop: CancellationToken,
}

/// One running output. Cheap to clone.
#[derive(Clone)]
pub(crate) struct OutputHandle {
    monitor: Monitor,
    /// Absent for MQTT, and for an output that could not start.
    sender: Option<Sender>,
}

/// Starts the configured outputs. They report failures to `problems`.
pub(crate) fn start(
    mqtt: Option<MqttConfig>,
    outputs: Vec<OutputConfig>,
    node: &NodeHandle,
    fuser: &Fuser,
    problems: &Problems,
) -> Outputs {
    let monitor = |name: &str, kind: &str, address| {
        let status = OutputStatus {
            name: name.to_owned(),
            kind: kind.into(),
            address,
            gateway: node.params().node.to_string(),
            region: node.params().region.to_string(),
            ..OutputStatus::default()
        };
        Monitor::new(status, problems.clone(), node.clock())
    };
    let mut running = Outputs { handles: Vec::new(), tasks: Vec::new(), stop: CancellationToken::new() };

    if let Some(config) = mqtt {
        let monitor = monitor(MQTT_NAME, "mqtt", format!("{}:{}", config.broker.host, config.broker.port));
        report_missing_secret(&monitor, &config.broker.password_file);
        let sending = offload(mqtt::run(config, node.clone(), fuser.clone(), monitor.clone()));
        let sending = running.stop.clone().run_until_cancelled_owned(sending);
        running.tasks.push(task::spawn(async { _ = sending.await }.instrument(tracing::info_span!("mqtt"))));
        running.handles.push(OutputHandle { monitor, sender: None });
    }

    let configured: BTreeSet<Channel> = outputs.iter().map(|config| channel(config, node)).collect();
    for (config, name) in outputs.iter().zip(names(&outputs)) {
        let monitor = monitor(&name, config.kind.as_str(), address(config));
        let secrets = [&config.password_file, &config.token_file, &config.credentials_file];
        report_missing_secret(&monitor, secrets.into_iter().filter(|file| !file.is_empty()));

        // The configuration was checked, so an error means that a file has changed since.
        let target = open(config, node).inspect_err(|why| monitor.on_denied(&format!("{why}; correct it and restart")));
        let sender = target.ok().map(|target| {
            let settings = settings(config, name);
            Sender::new(node.clone(), target, channel(config, node), settings, monitor.clone(), running.stop.clone())
        });
        running.tasks.extend(sender.clone().map(|sender| task::spawn(sender.run(configured.clone()))));
        running.handles.push(OutputHandle { monitor, sender });
    }

    running
}

/// Reports at once what every attempt of the output will find.
fn report_missing_secret(monitor: &Monitor, files: impl IntoIterator<Item = impl AsRef<Path>>) {
    if let Some(error) = files.into_iter().find_map(|file| SecretFormat::Whole.read(file).err()) {
        monitor.on_denied(&error.to_string());
    }
}

impl Outputs {
    /// Lets the requests under way end, and publishes the final progress, so that the next sender repeats nothing.
    pub(crate) async fn stop(mut self) {
        self.stop.cancel();
        if tokio::time::timeout(STOP_TIMEOUT, join_all(&mut self.tasks)).await.is_err() {
            for task in &self.tasks {
                task.abort();
            }
        }
        for sender in self.handles.iter().filter_map(|handle| handle.sender.as_ref()) {
            sender.finish().await;
        }
    }

    pub(crate) fn handles(&self) -> &[OutputHandle] {
        &self.handles
    }
}

impl Drop for Outputs {
    fn drop(&mut self) {
        self.stop.cancel();
        for task in &self.tasks {
            task.abort();
        }
        for handle in &self.handles {
            handle.monitor.clear_all();
        }
    }
}

impl OutputHandle {
    pub(crate) fn status(&self) -> OutputStatus {
        OutputStatus { problems: self.monitor.problems(), ..self.monitor.status() }
    }

    /// Tests the address and the credentials, and returns the error, if any. For MQTT it reports the state of the
    /// standing connection instead.
    pub(crate) async fn test(&self) -> Option<String> {
        let status = self.monitor.status();
        match (&self.sender, status.state) {
            (Some(sender), _) => sender.target.test().await.err().map(|down| down.why),
            (None, OutputState::Ok) => None,
            (None, _) => Some(status.last_error.unwrap_or_else(|| "the broker has not answered yet".to_owned())),
        }
    }

    /// Begins to send a time span again.
    pub(crate) fn resend(&self, request: &ResendRequest) -> Result<Resend, ResendError> {
        match &self.sender {
            Some(sender) => resend::start(sender.clone(), request),
            None if self.monitor.status().name == MQTT_NAME => Err(ResendError::NoHistory),
            None => Err(ResendError::NotReady),
        }
    }
}

fn open(config: &OutputConfig, node: &NodeHandle) -> Result<Target, OpenError> {
    let gateway = node.params().node.as_str();
    Ok(match config.kind {
        OutputKind::Influx => Target::Points(Arc::new(Influx::new(config.clone(), node.clock())?)),
        OutputKind::Prometheus => Target::Points(Arc::new(Prometheus::new(config.clone())?)),
        OutputKind::Nats => Target::Points(Arc::new(Nats::new(config.clone(), gateway)?)),
        OutputKind::Parquet => Target::Files(Arc::new(Parquet::new(config, gateway, node.clock())?)),
    })
}

fn settings(config: &OutputConfig, name: String) -> OutputSettings {
    let address = format!("{} {}{}", config.kind.as_str(), config.s3_endpoint, config.url);
    let address = (!config.name.is_empty()).then(|| Hash::of(address.as_bytes()).short().to_string());
    OutputSettings { name, sensors: config.pattern().to_owned(), address }
}

/// The address as it is shown. A path or a query may hold a secret.
fn address(config: &OutputConfig) -> String {
    match (config.kind, config.url.parse::<Url>()) {
        (OutputKind::Influx | OutputKind::Prometheus, Ok(url)) => url.origin().ascii_serialization(),
        _ => config.url.clone(),
    }
}

/// Gateways share their work and their progress if they send to the same target.
fn channel(config: &OutputConfig, node: &NodeHandle) -> Channel {
    let params = node.params();
    delivery::channel(&params.region, &target(&format!("{}{}", config.s3_endpoint, config.url), &params.addr))
}

/// A key that is equal on all gateways with the same target. A local address is a different target on each machine;
/// `addr` is the gateway's advertised address.
fn target(url: &str, addr: &str) -> String {
    let host = url.parse().ok().and_then(|url: Url| url.host_str().map(str::to_owned)).unwrap_or_default();
    let ip = host.trim_matches(['[', ']']).parse::<IpAddr>();
    if host == "localhost" || ip.is_ok_and(|ip| ip.is_loopback()) {
        format!("{url} on {}", addr.rsplit_once(':').map_or(addr, |(host, _)| host))
    } else {
        url.to_owned()
    }
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;
    use crate::gateway::Gateway;
    use sensorctl_config::{NodeConfig, Overrides};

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
        // The first connection may have begun before the gateway had fully started.
        for _ in 0..3 {
            let (link, _) = tokio::time::timeout(Duration::from_secs(60), broker.accept()).await.unwrap().unwrap();
            drop(link);
        }
    }

    #[test]
    fn a_loopback_database_is_a_separate_target_on_each_gateway() {
        let of = |url, addr| target(url, addr);
        assert_ne!(of("http://127.0.0.1:8086", "10.0.0.1:7401"), of("http://127.0.0.1:8086", "10.0.0.2:7401"));
        assert_ne!(of("http://[::1]:8086", "10.0.0.1:7401"), of("http://[::1]:8086", "10.0.0.2:7401"));
        assert_eq!(of("http://localhost", "127.0.0.1:7401"), of("http://localhost", "127.0.0.1:7402"));
        assert_eq!(of("http://db:8086", "10.0.0.1:7401"), of("http://db:8086", "10.0.0.2:7401"));
    }
}
