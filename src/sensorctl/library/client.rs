//! A client of running gateways.

use std::time::Duration;

use crate::{Error, ErrorKind, Measurement, Reading, Watch};
use sensorctl_api::endpoints;
use sensorctl_cli::client::{self, Target};
use sensorctl_cli::verbs::watch::Events;
use sensorctl_config::address;

/// How long a request may take. A gateway gives up a write after 10 s, and says what is missing.
const TIMEOUT: Duration = Duration::from_secs(15);

/// Writes to and reads from a gateway, over its HTTP API. Cheap to clone.
///
/// ```
/// use sensorctl::{Client, Measurement};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), sensorctl::Error> {
/// # let config = "[node]\nlisten = '127.0.0.1:0'\napi = '127.0.0.1:0'\ndata_dir = ':memory:'\n[cluster.voters]\nmain = ['gw-1']";
/// # let gateway = sensorctl::Gateway::start(config).await?;
/// # let address = gateway.api_addr().unwrap().to_string();
/// let client = Client::new(&address)?; // such as "127.0.0.1:7501"
/// client.put(&Measurement::new("greenhouse/temp", 24.5).unit("°C").sigma(0.2)).await?;
/// let readings = client.get("*:greenhouse/*").await?;
/// assert_eq!((readings[0].gateway.as_str(), readings[0].value), ("gw-1", Some(24.5)));
/// # gateway.leave().await
/// # }
/// ```
#[derive(Clone)]
pub struct Client(client::Client);

impl Client {
    /// A client without a token for the API at `HOST:PORT`: for a gateway on this machine, or one of an open cluster.
    ///
    /// # Errors
    /// If the text is no such address.
    pub fn new(addr: &str) -> Result<Self, Error> {
        let addrs = vec![address::plain(addr).map_err(Error::invalid)?];
        Ok(Self(client::Client::new(Target { addrs, cluster: None })))
    }

    /// A client of a closed cluster, with a token from `sensorctl token read` or `sensorctl token write`.
    ///
    /// It asks the gateway that made the token, over TLS, and checks that gateway's key.
    ///
    /// # Errors
    /// If the text is no token for clients.
    pub fn with_token(token: &str) -> Result<Self, Error> {
        client::Client::of_token(token).map(Self).map_err(Error::of_command)
    }

    /// Writes a reading and waits until it is on the gateway's disk, like `sensorctl put --ack disk`.
    ///
    /// # Errors
    /// If the measurement is not allowed, or the gateway refuses or does not answer.
    pub async fn put(&self, measurement: &Measurement) -> Result<(), Error> {
        let body = measurement.to_json()?;
        let reply = self.0.command(&endpoints::WRITE.with("ack", "disk").json(&body), TIMEOUT).await;
        reply.map(drop).map_err(Error::of_command)
    }

    /// The latest readings that match a pattern of `sensorctl get`, such as `*:temp`.
    ///
    /// # Errors
    /// If the pattern is wrong, or the gateway refuses or does not answer. Also if it had to ask another region and
    /// could not.
    pub async fn get(&self, pattern: &str) -> Result<Vec<Reading>, Error> {
        let answer =
            self.0.get(&endpoints::READINGS.with("pattern", pattern), TIMEOUT).await.map_err(Error::of_command)?;
        if let Some((region, why)) =
            answer.forwarded.iter().find_map(|forwarded| Some((&forwarded.region, forwarded.error.as_ref()?)))
        {
            return Err(Error::new(ErrorKind::Unavailable, format!("region {region} could not be queried: {why}")));
        }
        Ok(answer.readings.into_iter().map(Reading::of).collect())
    }

    /// Follows the readings that match a pattern: first the latest ones, then each change.
    ///
    /// Gateways share only the newest reading of a channel, so some readings of a fast series may be skipped.
    ///
    /// ```no_run
    /// use sensorctl::{Client, WatchEvent};
    ///
    /// # async fn follow(client: Client) -> Result<(), sensorctl::Error> {
    /// let mut watch = client.watch("*:freezer/*").await?;
    /// loop {
    ///     match watch.next().await? {
    ///         WatchEvent::Reading(reading) => println!("{}: {:?}", reading.channel, reading.value),
    ///         other => eprintln!("readings are missing: {other:?}"),
    ///     }
    /// }
    /// # }
    /// ```
    ///
    /// # Errors
    /// If the pattern is wrong, or the gateway refuses or does not answer.
    pub async fn watch(&self, pattern: &str) -> Result<Watch, Error> {
        Events::open(&self.0, pattern, true).await.map(Watch::new).map_err(Error::of_command)
    }
}
