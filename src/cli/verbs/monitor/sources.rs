//! Follows the events of the monitored gateways, also across their restarts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::client::Client;
use crate::client::event_stream::{Event, EventStream};
use crate::client::home::{Home, LocalCluster, LocalNode};
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::order::natural;
use crate::verbs::monitor::cuts::follow_partition;
use crate::verbs::monitor::item::Item;
use crate::verbs::monitor::types_matching;
use crate::verbs::selection;
use sensorctl_api::endpoints;
use sensorctl_api::request::{Call, Raw};

const TIMEOUT: Duration = Duration::from_secs(5);
/// A gateway that takes longer to answer is named as silent.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The same for an open stream, on which a gateway sends something every 5 seconds.
const SILENCE_MAX: Duration = Duration::from_secs(8);
/// How often the list of a trial cluster's gateways is read.
const MEMBERS_INTERVAL: Duration = Duration::from_millis(250);
/// Short, so that a gateway's first messages after a restart are seen.
const RECONNECT_INTERVAL: Duration = Duration::from_millis(100);

/// The tasks that follow the gateways. They end when this is dropped.
pub(super) struct Sources {
    /// The gateways that the messages are likely to name, in the order of their lanes.
    pub gateways: Vec<String>,
    _tasks: JoinSet<()>,
}

impl Sources {
    /// Follows all gateways of a local cluster, or else the one that the options select. With a pattern, they report
    /// only on those sensors.
    ///
    /// # Errors
    /// If no gateway answers, or the role is missing.
    pub(super) async fn open(cx: &Context, pattern: Option<&str>, items: mpsc::Sender<Item>) -> Result<Self, CliError> {
        let client = cx.client()?.quickest_first().await;
        let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
        let mut tasks = JoinSet::new();

        let mut call = endpoints::MONITOR;
        if let Some(text) = pattern {
            let resolved = resolve(&client, text).await;
            call = call.with("pattern", &resolved);
            // No message is to be missed while a slow region is asked for its sensors.
            tasks.spawn(note_if_unmatched(client.clone(), text.to_owned(), resolved, items.clone()));
        }

        let local = client.target.cluster.as_ref().map(|name| cx.home.cluster(name)).transpose()?;
        let trial = local.filter(|cluster| !cluster.is_part_of_fleet());
        if let Some(cluster) = &trial {
            tasks.spawn(follow_partition(cluster.clone(), items.clone()));
        }

        let gateways = match trial.filter(|_| cx.node.is_none()) {
            Some(cluster) => {
                let gateways = lanes(cluster.nodes.iter().map(|node| &node.id));
                // Each message is reported by its sender alone, and so appears once.
                tasks.spawn(follow_all(cx.home.clone(), cluster, client, call.with("received", false), items));
                gateways
            }
            None => {
                let (client, _) = client.pinned().await?;
                let gateway = client.get(&endpoints::NODE, TIMEOUT).await?.id;
                tasks.spawn(Source { gateway, client, call }.follow(items));
                lanes(status.nodes.iter().map(|node| &node.id))
            }
        };
        Ok(Self { gateways, _tasks: tasks })
    }
}

/// The pattern that a room or a word stands for. It is taken literally if a region that would know does not answer.
async fn resolve(client: &Client, text: &str) -> String {
    match tokio::time::timeout(ANSWER_TIMEOUT, selection::resolve(client, text, None)).await {
        Ok(Ok(selection)) => selection.pattern,
        Ok(Err(_)) | Err(_) => text.to_owned(),
    }
}

/// Says so if the pattern that `text` stands for matches no sensor. Otherwise a typo would leave the screen blank.
async fn note_if_unmatched(client: Client, text: String, pattern: String, items: mpsc::Sender<Item>) {
    let answer = client.get(&endpoints::READINGS.with("pattern", &pattern), TIMEOUT).await;
    if !answer.is_ok_and(|matching| matching.readings.is_empty()) {
        return;
    }

    let is_type = text.contains(char::is_alphabetic) && types_matching(&text).is_ok();
    let advice = if is_type {
        format!("; for the messages of this type, use `--type '{text}'`")
    } else {
        selection::suggestions(&client, &text).await
    };
    let _ = items.send(Item::Remark(format!("no sensor matches {text} yet{advice}"))).await;
}

fn lanes<'a>(gateways: impl Iterator<Item = &'a String>) -> Vec<String> {
    let mut gateways: Vec<String> = gateways.cloned().collect();
    gateways.sort_by(|a, b| natural(a, b));
    gateways
}

/// Follows each gateway of a trial cluster for as long as it belongs to it.
async fn follow_all(home: Home, mut cluster: LocalCluster, client: Client, call: Call<Raw>, items: mpsc::Sender<Item>) {
    let mut tasks = JoinSet::new();
    let mut follow = |node: &LocalNode| {
        let source = Source { gateway: node.id.clone(), client: client.at(&node.api), call: call.clone() };
        tasks.spawn(source.follow(items.clone()))
    };
    // A cluster that starts again may get other ports.
    let key = |node: &LocalNode| (node.id.clone(), node.api.clone());
    let mut followed: BTreeMap<_, _> = cluster.nodes.iter().map(|node| (key(node), follow(node))).collect();

    loop {
        tokio::time::sleep(MEMBERS_INTERVAL).await;
        let Ok(current) = home.cluster(&cluster.name) else { continue };
        let listed: BTreeSet<_> = current.nodes.iter().map(key).collect();
        if listed.iter().eq(followed.keys()) {
            continue;
        }

        let mut notes = Vec::new();
        for ((gateway, _), task) in followed.extract_if(.., |known, _| !listed.contains(known)) {
            task.abort();
            if current.node(&gateway).is_err() {
                notes.push(format!("{gateway} was removed"));
            }
        }
        for node in &current.nodes {
            followed.entry(key(node)).or_insert_with(|| follow(node));
            if cluster.node(&node.id).is_err() {
                notes.push(format!("{} was added: its messages are shown from now on", node.id));
            }
        }

        cluster = current;
        let gateways = Item::Gateways(lanes(cluster.nodes.iter().map(|node| &node.id)));
        for item in notes.into_iter().map(Item::Remark).chain([gateways]) {
            let _ = items.send(item).await;
        }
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
            // A gateway that hangs accepts the connection, and never answers.
            let opened = tokio::time::timeout(ANSWER_TIMEOUT, self.client.stream(&self.call)).await;
            let ended = match opened {
                Ok(Ok(response)) => {
                    if std::mem::take(&mut is_missing) {
                        let _ = items.send(Item::Remark(format!("{gateway} answers again"))).await;
                    }
                    Some(self.pass_on(EventStream::new(response, SILENCE_MAX), &items).await)
                }
                Ok(Err(error)) => Some(error),
                Err(_) => None,
            };

            if let Some(error) = ended.filter(|error| error.kind != Kind::Unreachable) {
                let _ = items.send(Item::Failed(self.refusal(error))).await;
                return;
            }
            if !std::mem::replace(&mut is_missing, true) {
                let _ = items.send(Item::Remark(format!("{gateway} does not answer: its messages are missing"))).await;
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

    fn parse(&self, event: &Event) -> Option<Item> {
        match (event.name.as_str(), event.data.as_str()) {
            ("message", data) => serde_json::from_str(data).ok().map(Item::Message),
            ("note", data) => serde_json::from_str(data).ok().map(Item::Note),
            ("missed", data) => Some(Item::Missed { gateway: self.gateway.clone(), count: data.parse().ok()? }),
            _ => None,
        }
    }

    fn refusal(&self, error: CliError) -> CliError {
        let message = format!("{} cannot be monitored: {}", self.gateway, error.message);
        CliError { message, ..error }
    }
}
