//! Follows the events of the monitored gateways, also across their restarts.

use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::client::Client;
use crate::client::event_stream::{EventStream, name_and_data};
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::order::natural;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::monitor::{MessageRow, NoteRow};
use sensorctl_gateway::api::request::{Call, Raw};

const TIMEOUT: Duration = Duration::from_secs(5);
/// Short, so that a gateway's first messages after a restart are seen.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

pub(super) enum Item {
    Message(MessageRow),
    Note(NoteRow),
    /// The gateway has dropped events, since this command was too slow.
    Missed {
        gateway: String,
        count: u64,
    },
    /// A gateway's messages are missing from now on, or are shown again.
    Connection(String),
    Failed(CliError),
}

impl Item {
    /// The time by which items are sorted.
    pub(super) fn monotonic_us(&self) -> Option<u64> {
        match self {
            Self::Message(message) => Some(message.monotonic_us),
            Self::Note(note) => Some(note.monotonic_us),
            Self::Missed { .. } | Self::Connection(_) | Self::Failed(_) => None,
        }
    }
}

/// The tasks that follow the gateways. They end when this is dropped.
pub(super) struct Sources {
    /// The gateways that the messages are likely to name, in the order of their lanes.
    pub gateways: Vec<String>,
    _tasks: JoinSet<()>,
}

impl Sources {
    /// Follows all gateways of a local cluster, or else the one that the options select.
    ///
    /// # Errors
    /// If no gateway answers, or the role is missing.
    pub(super) async fn open(cx: &Context, items: mpsc::Sender<Item>) -> Result<Self, CliError> {
        let client = cx.client()?;
        let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
        let mut gateways: Vec<String> = status.nodes.iter().map(|node| node.id.clone()).collect();

        let local = client.target.cluster.as_ref().map(|name| cx.home.cluster(name)).transpose()?;
        let sources = match local.filter(|cluster| cx.node.is_none() && !cluster.is_part_of_fleet()) {
            // Each message is reported by its sender alone, and so appears once.
            Some(cluster) => {
                let call = endpoints::MONITOR.with("received", false);
                let source = |gateway: &str, api: &str| Source {
                    gateway: gateway.to_owned(),
                    client: client.at(api),
                    call: call.clone(),
                };
                gateways = cluster.nodes.iter().map(|node| node.id.clone()).collect();
                cluster.nodes.iter().map(|node| source(&node.id, &node.api)).collect()
            }
            None => {
                let (client, _) = client.pinned().await?;
                let gateway = client.get(&endpoints::NODE, TIMEOUT).await?.id;
                vec![Source { gateway, client, call: endpoints::MONITOR }]
            }
        };
        gateways.sort_by(|a, b| natural(a, b));

        let mut tasks = JoinSet::new();
        for source in sources {
            tasks.spawn(source.follow(items.clone()));
        }
        Ok(Self { gateways, _tasks: tasks })
    }
}

struct Source {
    gateway: String,
    client: Client,
    call: Call<Raw>,
}

impl Source {
    /// Passes the gateway's events on, until it refuses the request or nobody takes them.
    async fn follow(self, items: mpsc::Sender<Item>) {
        let gateway = &self.gateway;
        let mut is_missing = false;
        loop {
            let error = match EventStream::open(&self.client, &self.call).await {
                Ok(stream) => {
                    if std::mem::take(&mut is_missing) {
                        let _ = items.send(Item::Connection(format!("{gateway} answers again"))).await;
                    }
                    self.pass_on(stream, &items).await
                }
                Err(error) => error,
            };

            if error.kind != Kind::Unreachable {
                let _ = items.send(Item::Failed(self.refusal(error))).await;
                return;
            }
            if !std::mem::replace(&mut is_missing, true) {
                let _ =
                    items.send(Item::Connection(format!("{gateway} does not answer: its messages are missing"))).await;
            }
            tokio::time::sleep(RECONNECT_INTERVAL).await;
        }
    }

    /// Returns why the stream has ended.
    async fn pass_on(&self, mut stream: EventStream, items: &mpsc::Sender<Item>) -> CliError {
        loop {
            match stream.next().await.map(|event| self.parse(&event)) {
                Ok(Some(item)) => drop(items.send(item).await),
                Ok(None) => {}
                Err(error) => return error,
            }
        }
    }

    fn parse(&self, event: &str) -> Option<Item> {
        match name_and_data(event)? {
            ("message", data) => serde_json::from_str(data).ok().map(Item::Message),
            ("note", data) => serde_json::from_str(data).ok().map(Item::Note),
            ("missed", data) => Some(Item::Missed { gateway: self.gateway.clone(), count: data.parse().ok()? }),
            _ => None,
        }
    }

    fn refusal(&self, error: CliError) -> CliError {
        let message = format!("{} cannot be monitored: {}", self.gateway, error.message);
        let needs = "it needs version 0.1.5 or later, and the admin role";
        let hint = error.hint.map_or(needs.to_owned(), |hint| format!("{needs}; {hint}"));
        CliError::new(error.kind, message).hint(hint)
    }
}
