//! Subscribes to values of an OPC UA server. This is the only file that uses the OPC UA library.
//!
//! The server samples its values and publishes changes. It queues only the newest of each, so nothing piles up while
//! the gateway is behind. Channels are not encrypted.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use opcua::client::{ClientBuilder, DataChangeCallback, IdentityToken, Password, Session, SessionDropGuard};
use opcua::types::{
    BrowsePath, DataValue, EUInformation, MessageSecurityMode, MonitoredItemCreateRequest, MonitoringMode,
    MonitoringParameters, NodeId, ReadValueId, StatusCode, TimestampsToReturn, UserTokenPolicy, Variant,
};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::task::{JoinError, JoinHandle};
use tokio::time::timeout;
use tracing::instrument::WithSubscriber as _;
use tracing::subscriber::NoSubscriber;

use sensorctl_runtime::task;
use sensorctl_values::reading::Quality;
use sensorctl_values::time::Wall;

/// Timeouts for connecting and for requests.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
/// The server's keep-alive interval. It drops clients that are silent for three times as long.
const KEEP_ALIVE: Duration = Duration::from_secs(10);
/// The publishing interval, unless the sampling interval is shorter.
pub(crate) const PUBLISHED_EVERY: Duration = Duration::from_secs(1);
/// Where a variable has its unit.
const UNIT: &str = "/0:EngineeringUnits";
/// The library's certificate folder. No certificates are needed, so this is a path that cannot exist.
const NOWHERE: &str = "/dev/null/opcua";

/// A value reported by the server.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DataChange {
    /// The number, or 1 and 0 of a switch.
    pub value: Option<f64>,
    /// The quality that the server reports.
    pub quality: Quality,
    /// Why the quality is not good.
    pub note: Option<String>,
    /// When it was measured, if the server knows.
    pub time: Option<Wall>,
}

/// One item of a subscription.
pub(crate) struct MonitoredItem {
    /// Why the server has no such value.
    pub refused: Option<String>,
    /// Its unit, if the server knows one.
    pub unit: Option<String>,
}

/// An active subscription. Dropping it ends it.
pub(crate) struct Link {
    news: Arc<PendingValues>,
    session: SessionDropGuard,
    task: JoinHandle<StatusCode>,
}

/// The newest unread values, by item index.
#[derive(Default)]
struct PendingValues {
    values: Mutex<BTreeMap<usize, DataValue>>,
    has_some: Notify,
}

impl Link {
    /// Connects to `url` at this host and port, with a user and password or anonymously.
    pub(crate) async fn open(url: &str, at: (&str, u16), login: Option<(String, String)>) -> Result<Self, String> {
        let late = |_| format!("no answer in {} s", CONNECT_TIMEOUT.as_secs());
        // The library does not say in words why it cannot connect.
        let connected = timeout(CONNECT_TIMEOUT, TcpStream::connect(at)).await.map_err(late)?;
        drop(connected.map_err(|error| error.to_string())?);

        // The library complains about a missing certificate, although it needs none.
        let entering = timeout(CONNECT_TIMEOUT, Self::enter(url, login)).with_subscriber(NoSubscriber::default());
        entering.await.map_err(late)?
    }

    async fn enter(url: &str, login: Option<(String, String)>) -> Result<Self, String> {
        let made = ClientBuilder::new()
            .application_name("sensorctl")
            .application_uri("urn:sensorctl")
            .session_name("sensorctl")
            .pki_dir(NOWHERE)
            .session_retry_limit(0)
            .request_timeout(ANSWER_TIMEOUT);
        let mut client = made.client().map_err(|wrong| wrong.join("; "))?;

        let token = login.map_or(IdentityToken::Anonymous, |(user, password)| {
            IdentityToken::new_user_name(user, Password::new(password))
        });
        let endpoint = (url, "None", MessageSecurityMode::None, UserTokenPolicy::anonymous());
        let connected = client.connect_to_matching_endpoint(endpoint, token).await;
        let (session, events) = connected.map_err(|error| error.to_string())?;
        let session = session.close_on_drop();

        let mut task = task::spawn(events.run().with_subscriber(NoSubscriber::default()));
        tokio::select! {
            ended = &mut task => return Err(end(ended)),
            _ = session.wait_for_connection() => {}
        }
        Ok(Self { news: Arc::default(), session, task })
    }

    /// Subscribes to these variables, and describes each.
    ///
    /// # Errors
    /// If the server refuses all, or does not answer.
    pub(crate) async fn watch(&self, nodes: &[String], every: Duration) -> Result<Vec<MonitoredItem>, String> {
        self.subscribe(nodes, every).with_subscriber(NoSubscriber::default()).await
    }

    async fn subscribe(&self, nodes: &[String], every: Duration) -> Result<Vec<MonitoredItem>, String> {
        let wrong = |error: opcua::types::Error| error.to_string();
        let ids: Vec<NodeId> = nodes.iter().map(|node| node.parse().unwrap_or_default()).collect();

        let news = self.news.clone();
        let note = DataChangeCallback::new(move |value, item| {
            // Client handles start at 1, since the library treats 0 as unset.
            let index = item.client_handle() as usize - 1;
            news.values.lock().insert(index, value);
            news.has_some.notify_one();
        });

        let published = every.min(PUBLISHED_EVERY);
        let quiet = (KEEP_ALIVE.as_secs_f64() / published.as_secs_f64()).ceil() as u32;
        let watching = self.session.create_subscription(published, 3 * quiet, quiet, 0, 0, true, note);
        let subscription = watching.await.map_err(wrong)?;

        let request = |(index, id): (usize, &NodeId)| {
            let wanted = MonitoringParameters {
                client_handle: index as u32 + 1,
                sampling_interval: every.as_secs_f64() * 1000.0,
                queue_size: 1,
                discard_oldest: true,
                ..Default::default()
            };
            MonitoredItemCreateRequest::new(ReadValueId::new_value(id.clone()), MonitoringMode::Reporting, wanted)
        };
        let requests = ids.iter().enumerate().map(request).collect();
        let made = self.session.create_monitored_items(subscription, TimestampsToReturn::Both, requests).await;
        let refused = made.map_err(wrong)?.into_iter().map(|item| item.result.status_code);

        let units = units(&self.session, &ids).await;
        let index =
            |(status, unit): (StatusCode, _)| MonitoredItem { refused: status.is_bad().then(|| why(status)), unit };
        Ok(refused.zip(units).map(index).collect())
    }

    /// The changes since the last call, by item index.
    pub(crate) async fn hear(&mut self) -> Result<Vec<(usize, DataChange)>, String> {
        loop {
            let values = std::mem::take(&mut *self.news.values.lock());
            if !values.is_empty() {
                return Ok(values.into_iter().map(|(index, value)| (index, data_change(value))).collect());
            }
            tokio::select! {
                () = self.news.has_some.notified() => {}
                ended = &mut self.task => return Err(end(ended)),
            }
        }
    }
}

/// The units that a server knows. Many know none, and that is no error.
async fn units(session: &Session, ids: &[NodeId]) -> Vec<Option<String>> {
    let path =
        |id: &NodeId| BrowsePath { starting_node: id.clone(), relative_path: UNIT.try_into().expect("it is a path") };
    let paths: Vec<BrowsePath> = ids.iter().map(path).collect();
    let found = session.translate_browse_paths_to_node_ids(&paths).await.unwrap_or_default();

    let target = |index: usize| Some(found.get(index)?.targets.as_ref()?.first()?.target_id.node_id.clone());
    let indices: Vec<(usize, NodeId)> = (0..ids.len()).filter_map(|index| Some((index, target(index)?))).collect();
    let wanted: Vec<ReadValueId> = indices.iter().map(|(_, id)| ReadValueId::new_value(id.clone())).collect();

    let mut units = vec![None; ids.len()];
    if wanted.is_empty() {
        return units;
    }

    let read = session.read(&wanted, TimestampsToReturn::Neither, 0.0).await.unwrap_or_default();
    for ((index, _), value) in indices.iter().zip(read) {
        if let Some(Variant::ExtensionObject(object)) = value.value
            && let Some(unit) = object.inner_as::<EUInformation>()
        {
            units[*index] = Some(unit.display_name.text.to_string()).filter(|unit| !unit.is_empty());
        }
    }
    units
}

fn data_change(value: DataValue) -> DataChange {
    let status = value.status.unwrap_or(StatusCode::Good);
    let number = match &value.value {
        Some(Variant::Boolean(is_on)) => Some(f64::from(u8::from(*is_on))),
        Some(value) => value.as_f64().filter(|number| number.is_finite()),
        None => None,
    };
    let (quality, note) = match number {
        _ if status.is_bad() => (Quality::Bad, Some(why(status))),
        None => (Quality::Bad, Some("the server has no number there".to_owned())),
        Some(_) if status.is_uncertain() => (Quality::Uncertain, Some(why(status))),
        Some(_) => (Quality::Good, None),
    };

    let time = value.source_timestamp.or(value.server_timestamp).map(|time| time.as_chrono().timestamp_millis());
    let time = time.and_then(|millis| u64::try_from(millis).ok()).filter(|millis| *millis > 0).map(Wall::from_millis);
    DataChange { value: number, quality, note, time }
}

/// Why a connection has ended.
fn end(ended: Result<StatusCode, JoinError>) -> String {
    match ended {
        Ok(status) => format!("the connection has ended: {}", status.sub_code()),
        Err(_) => "the connection has ended".to_owned(),
    }
}

/// An error message with the name that the OPC UA standard gives this status code.
fn why(status: StatusCode) -> String {
    format!("the server says {}", status.sub_code())
}
