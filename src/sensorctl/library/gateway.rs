//! A gateway in another program.

use std::net::{SocketAddr, TcpListener};
use std::path::Path;
use std::time::Duration;

use crate::{Error, ErrorKind, Measurement, Reading};
use sensorctl_api::text::chain;
use sensorctl_cli::verbs::membership::first;
use sensorctl_config::{ConfigError, NodeConfig, Overrides};
use sensorctl_core::interface::event::{Ack, Reply};
use sensorctl_gateway::gateway::{self, Host};
use sensorctl_gateway::intake::Submitted;
use sensorctl_gateway::status::readings::Candidates;
use sensorctl_runtime::runner::{AskError, answer};
use sensorctl_values::pattern::Pattern;

/// How long a write waits for the disk.
const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// A gateway that runs on the caller's tokio runtime, with its sources, outputs and HTTP API.
///
/// The configuration is that of `sensorctl node`; `sensorctl config example node` prints all settings. Logs go to the
/// program's `tracing` subscriber. Dropping a gateway stops it at once, as a crash would; [`Gateway::leave`] stops it in order.
///
/// ```
/// use sensorctl::{Gateway, Measurement};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), sensorctl::Error> {
/// let gateway = Gateway::start(
///     r#"
///     [node]
///     id = "gw-1"
///     listen = "127.0.0.1:0"
///     api = "127.0.0.1:0"
///     data_dir = ":memory:"
///     [cluster.voters]
///     main = ["gw-1"]
///     "#,
/// )
/// .await?;
/// gateway.put(&Measurement::new("temp", 21.5).unit("°C")).await?;
/// assert_eq!(gateway.get("*:temp").await?[0].value, Some(21.5));
/// gateway.leave().await
/// # }
/// ```
pub struct Gateway(gateway::Gateway);

impl Gateway {
    /// Starts a gateway with this TOML text as its configuration. Paths in it are relative to the working directory.
    ///
    /// With `access.token`, the first start waits until the cluster has let the gateway in.
    ///
    /// # Errors
    /// If the configuration is wrong, or a port or the data directory cannot be used.
    pub async fn start(config: &str) -> Result<Self, Error> {
        Self::start_with(|| NodeConfig::parse(config, "the configuration", &Overrides::default())).await
    }

    /// Like [`Gateway::start`], with a configuration file. Paths in it are relative to its directory.
    ///
    /// # Errors
    /// As for [`Gateway::start`], or if the file cannot be read.
    pub async fn start_from_file(path: impl AsRef<Path>) -> Result<Self, Error> {
        let path = path.as_ref();
        Self::start_with(|| NodeConfig::load(path, &Overrides::default())).await
    }

    async fn start_with(load: impl Fn() -> Result<NodeConfig, ConfigError>) -> Result<Self, Error> {
        let mut config = load().map_err(Error::invalid)?;
        if first::join(&config).await.map_err(Error::of_command)? {
            // Joining has written the settings that the cluster gave.
            config = load().map_err(Error::invalid)?;
        }
        let started = gateway::Gateway::start_in(config, Host::Embedded).await;
        let gateway = started.map_err(|error| Error::new(ErrorKind::Failed, chain(&error)))?;
        gateway::begun(gateway.node.clone()).await;
        Ok(Self(gateway))
    }

    /// The address on which its HTTP API listens, if it has one.
    pub fn api_addr(&self) -> Option<SocketAddr> {
        TcpListener::from(self.0.port()?.try_clone_to_owned().ok()?).local_addr().ok()
    }

    /// Writes a reading and waits until it is on this gateway's disk, like `sensorctl put --ack disk`.
    ///
    /// # Errors
    /// If the measurement is not allowed, or the gateway has stopped or cannot write.
    pub async fn put(&self, measurement: &Measurement) -> Result<(), Error> {
        let reading = measurement.to_json()?.check(self.0.node.clock().now().wall).map_err(Error::invalid)?;
        let Submitted { reply, refused } = self.0.intake().put(vec![reading], Ack::Disk).await.map_err(unavailable)?;
        match answer(reply, WRITE_TIMEOUT).await.map_err(unavailable)? {
            Reply::Refused { why } => Err(Error::new(ErrorKind::Failed, why)),
            _ => refused.map_or(Ok(()), |why| Err(Error::new(ErrorKind::Failed, why))),
        }
    }

    /// The latest readings that this gateway holds and that match a pattern of `sensorctl get`, such as `*:temp`.
    ///
    /// It asks no other gateway: with `scope = "region"` it has only the readings of its own region.
    ///
    /// # Errors
    /// If the pattern is wrong, or the gateway has stopped.
    pub async fn get(&self, pattern: &str) -> Result<Vec<Reading>, Error> {
        let pattern = Pattern::parse(pattern).map_err(Error::invalid)?;
        let candidates = self.0.node.inspect(move |node, now| Candidates::of(node, pattern, now.wall)).await;
        Ok(candidates.map_err(unavailable)?.matching().rows().map(Reading::of).collect())
    }

    /// Finishes open requests, announces its departure, flushes pending writes and releases its data directory.
    ///
    /// # Errors
    /// If the gateway had stopped before, because its store failed or another gateway runs on a copy of its data.
    pub async fn leave(mut self) -> Result<(), Error> {
        self.0.leave().await;
        let outcome = self.0.run().await;
        self.0.close().await;
        outcome.map(drop).map_err(|error| Error::new(ErrorKind::Failed, chain(&error)))
    }
}

fn unavailable(error: AskError) -> Error {
    Error::new(ErrorKind::Unavailable, error)
}
