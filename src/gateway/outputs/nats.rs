//! Publishes each estimate and reading to NATS as a separate message.

use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::future::BoxFuture;
use reqwest::Url;
use serde_json::{Map, Value, json};
use tokio::sync::Mutex;

use crate::connect::login::Login;
use crate::connect::nats::{ConnectError, Link, Message, PublishError, Server, Streams};
use crate::outputs::output::{OpenError, Outcome, Output};
use crate::outputs::points::{Point, PointKind};
use sensorctl_api::rfc3339;
use sensorctl_config::credentials::SecretFormat;
use sensorctl_config::outputs::OutputConfig;
use sensorctl_values::id::Hash;

/// Where servers listen, unless the address says otherwise.
const PORT: u16 = 4222;
/// Length of the id by which streams deduplicate messages.
const ID_DIGITS: usize = 32;

/// One or several NATS servers.
pub(super) struct Nats {
    config: OutputConfig,
    servers: Vec<Server>,
    /// This gateway's client name.
    name: String,
    /// The last working connection.
    link: Mutex<Option<Link>>,
    /// Whether a stream has ever answered.
    has_stream: AtomicBool,
}

impl Nats {
    /// Does not connect yet. `gateway` will identify the client.
    pub(super) fn new(config: OutputConfig, gateway: &str) -> Result<Self, OpenError> {
        let servers = config.urls().map(|url| server(url, &config.ca_file)).collect::<Option<_>>();
        let name = format!("sensorctl {gateway}");
        let servers = servers.ok_or(OpenError::NatsUrl)?;
        Ok(Self { config, servers, name, link: Mutex::default(), has_stream: AtomicBool::new(false) })
    }

    /// Returns the `old` connection if it still answers, or else a new one.
    async fn link(&self, old: Option<Link>) -> Result<Link, ConnectError> {
        if let Some(mut link) = old
            && link.ping().await.is_ok()
        {
            return Ok(link);
        }

        let file = Some(&self.config.credentials_file).filter(|file| !file.is_empty());
        let credentials = file.map(|file| SecretFormat::Whole.read(file)).transpose()?;
        Link::open(&self.servers, &Login::from_config(&self.config)?, credentials.as_deref(), &self.name).await
    }

    async fn publish(&self, points: &[Point]) -> Outcome {
        let mut current = self.link.lock().await;
        let mut link = match self.link(current.take()).await {
            Ok(link) => link,
            Err(error) => return Outcome::RetryLater(error.to_string().into()),
        };

        link.streams = match (self.config.stream, self.has_stream.load(Ordering::Relaxed)) {
            (Some(false), _) => Streams::Ignored,
            (Some(true), _) | (None, true) => Streams::Expected,
            (None, false) => Streams::Unknown,
        };
        let published = link.publish(&points.iter().filter_map(message).collect::<Vec<_>>()).await;
        if link.streams == Streams::Expected {
            self.expect_acks();
        }

        let refused = match published {
            Ok(refused) => refused,
            Err(PublishError(why, _)) => return Outcome::RetryLater(why.into()),
        };

        // A mere connectivity test does not keep the connection.
        *current = (!points.is_empty()).then_some(link);
        refused.first().map_or(Outcome::Accepted, |why| Outcome::PartlyAccepted(refused.len(), why.clone()))
    }
}

impl Output for Nats {
    fn send<'a>(&'a self, points: &'a [Point]) -> BoxFuture<'a, Outcome> {
        Box::pin(self.publish(points))
    }

    fn expect_acks(&self) {
        self.has_stream.store(true, Ordering::Relaxed);
    }

    fn has_acked(&self) -> bool {
        self.has_stream.load(Ordering::Relaxed)
    }
}

/// Parses the URL of a server.
fn server(url: &str, ca_file: &str) -> Option<Server> {
    let url: Url = url.parse().ok()?;
    Some(Server {
        host: url.host_str()?.trim_matches(['[', ']']).to_owned(),
        port: url.port().unwrap_or(PORT),
        is_secure: url.scheme() == "tls",
        ca_file: (!ca_file.is_empty()).then(|| ca_file.into()),
    })
}

/// The message for a point; `None` if its estimate no longer exists.
fn message(point: &Point) -> Option<Message> {
    point.quality.number()?;

    let labels = point.labels.iter().map(|(name, value)| ((*name).to_owned(), json!(value)));
    let mut fields: Map<String, Value> = labels.collect();
    fields.insert("time".to_owned(), json!(rfc3339(point.at)));
    fields.insert("value".to_owned(), json!(point.value.number()));

    // The id includes the value, so that a stream keeps two different readings of one moment.
    let id = Hash::of(format!("{:?} {fields:?}", point.what).as_bytes()).to_string();

    fields.insert("sigma".to_owned(), json!(point.sigma.number()));
    fields.insert("quality".to_owned(), json!(point.word.as_str()));
    fields.extend(point.calibrated.number().map(|value| ("calibrated".to_owned(), json!(value))));
    Some(Message {
        subject: subject(point),
        id: id[..ID_DIGITS].to_owned(),
        payload: Value::Object(fields).to_string(),
    })
}

/// `sensorctl.<cluster>.estimate.<region>.<group>.<quantity>` or
/// `sensorctl.<cluster>.reading.<region>.<gateway>.<channel>`. Only the last name may span several subject tokens, so
/// the others have fixed positions for wildcards.
fn subject(point: &Point) -> String {
    let (kind, owner_label, last_label) = match point.what {
        PointKind::Estimate => ("estimate", "group", "quantity"),
        PointKind::Reading => ("reading", "node", "channel"),
    };
    let [cluster, region, owner] = ["cluster", "region", owner_label].map(|name| token(point.label(name)));
    let last: Vec<String> = point.label(last_label).split('/').map(token).collect();
    format!("sensorctl.{cluster}.{kind}.{region}.{owner}.{}", last.join("."))
}

/// Escapes a name for use as one token of a NATS subject.
fn token(name: &str) -> String {
    if name.is_empty() {
        return "_".to_owned();
    }

    let escaped = name.chars().map(|c| {
        let is_reserved = matches!(c, '%' | '.' | '*' | '>') || c.is_ascii_whitespace() || c.is_ascii_control();
        if is_reserved { format!("%{:02X}", c as u32) } else { c.to_string() }
    });
    escaped.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::outputs::points::Field;
    use sensorctl_values::time::Wall;

    fn point(labels: &[(&'static str, &str)]) -> Point {
        let labels = labels.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        Point { labels, value: Field::Is(21.5), ..Point::example(1_700_000_000_123) }
    }

    #[test]
    fn an_estimate_has_a_message_id_for_deduplication() {
        let labels = [("cluster", "lab"), ("group", "main"), ("quantity", "temp"), ("region", "main"), ("unit", "°C")];
        let first = message(&point(&labels)).unwrap();
        assert_eq!(first.subject, "sensorctl.lab.estimate.main.main.temp");
        let payload: Value = serde_json::from_str(&first.payload).unwrap();
        let expected = json!({
            "cluster": "lab", "region": "main", "group": "main", "quantity": "temp", "time": "2023-11-14T22:13:20.123Z",
            "value": 21.5, "sigma": null, "unit": "°C", "quality": "good",
        });
        assert_eq!(payload, expected);
        assert_eq!(message(&point(&labels)), Some(first.clone()));
        let later = Point { at: Wall::from_millis(1_700_000_000_124), ..point(&labels) };
        let other = Point { labels: [("unit", "K".to_owned())].into(), ..point(&labels) };
        for another in [later, other] {
            assert_ne!(message(&another).unwrap().id, first.id);
        }
        let ended = Point { value: Field::Ended, quality: Field::Ended, ..point(&labels) };
        assert_eq!(message(&ended), None);
    }

    #[test]
    fn names_keep_their_positions_in_subjects() {
        let names = [("cluster", "my lab"), ("group", "a.b/c*"), ("quantity", "attic/t.1/>"), ("region", "")];
        assert_eq!(subject(&point(&names)), "sensorctl.my%20lab.estimate._.a%2Eb/c%2A.attic.t%2E1.%3E");
        let names = [("channel", "attic/temp"), ("cluster", "lab"), ("node", "gw.1"), ("region", "main")];
        let reading = Point { what: PointKind::Reading, ..point(&names) };
        assert_eq!(subject(&reading), "sensorctl.lab.reading.main.gw%2E1.attic.temp");
    }
}
