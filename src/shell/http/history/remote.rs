//! The part of a page of the past that other gateways have: those of this region one by one, other regions as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::net::TcpStream;

use crate::api::model::HistoryPage;
use crate::api::rfc3339;
use crate::history::coverage::{self, Answered, Holders};
use crate::history::local::{HistoryRequest, Rows};
use crate::history::parse_time;
use crate::http::error::Failure;
use crate::http::remote::{self, AT_ONCE, info_of, regions};
use crate::http::state::Api;
use crate::regions::Regions;
use crate::spans::Spans;
use sensorctl_core::history::keepers_among;
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::node::Node;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::spelling::encode;
use sensorctl_core::system::{self, NodeInfo};
use sensorctl_core::time::Wall;
use sensorctl_core::view::Liveness;

/// How long a gateway of this region may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long another region may take, which asks its own gateways.
const REGION_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the machine of a gateway may take to refuse a connection.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(300);

/// Rows, and the time at which the next page begins.
type Page = (Rows, Option<Wall>);

/// A gateway of this region for whose readings others have to be asked.
pub(super) struct Source {
    origin: NodeId,
    /// The others that hold its history, those that should have all of it first.
    keepers: Vec<NodeId>,
    holders: Holders,
    info: Option<NodeInfo>,
    /// Until when this gateway has its tail.
    synced: Option<Wall>,
    /// The time of its newest entry here.
    last_seen: Option<Wall>,
    /// True if it has left in order, or no longer belongs to the cluster.
    has_stopped: bool,
    /// False while this gateway belongs to no cluster.
    has_joined: bool,
    /// True if this gateway holds its history, as far as it knows.
    is_held: bool,
    is_alive: bool,
    /// True if this gateway is one of its keepers.
    is_kept: bool,
}

/// What others have answered.
#[derive(Default)]
pub(super) struct Answers {
    pub pages: Vec<Page>,
    /// The gateways and regions whose readings may be missing, each from a time on.
    pub missing: BTreeMap<String, Wall>,
    /// Gateways that have answered for themselves, and whose corrections do not come here. What is left here of their past,
    /// from a time as their keeper, may have been struck out since.
    pub superseded: BTreeSet<String>,
}

/// The gateways of this region whose past the pattern can match, also if they have no current reading.
pub(super) fn sources(node: &Node, regions: &Regions, pattern: &Pattern) -> Vec<Source> {
    let Some(history) = node.history() else { return Vec::new() };
    let (me, home) = (&node.params().node, &node.params().region);
    let is_near = |origin: &NodeId| regions.get(origin).is_none_or(|region| region == home);
    let members = node.replica().of_channel(system::HISTORY).map(|(origin, _)| origin.clone());
    let mut members: BTreeSet<NodeId> = members.filter(is_near).collect();
    // Of a voter that was not heard since this gateway started, it is not known that it keeps no history.
    let voters = node
        .group()
        .into_iter()
        .flat_map(|group| group.voters().iter().map(|voter| voter.node.clone()).collect::<Vec<_>>());
    members.extend(voters.filter(|voter| info_of(node, voter).is_none()));
    // Until a gateway has joined, it does not know whether its disk is new or has replaced a lost one.
    let has_joined = node.group().is_some();
    if !has_joined {
        members.extend(node.params().initial_voters.get(home).into_iter().flatten().cloned());
    }
    let mut held = BTreeMap::<NodeId, Vec<_>>::new();
    for (holder, chain) in coverage::held(node) {
        held.entry(chain.node.clone()).or_default().push((holder, chain));
    }
    // A released gateway lets its `@history` expire while it seals nothing.
    let known = node.replica().of_channel(system::NODE).map(|(origin, _)| origin);
    let origins: BTreeSet<NodeId> = members.iter().chain(known).chain(held.keys()).cloned().collect();
    let origins: Vec<NodeId> =
        origins.into_iter().filter(|it| is_near(it) && pattern.matches_node(home.as_str(), it.as_str())).collect();
    let usual_keepers = keepers_among(members.iter().cloned(), &origins);
    let mut last_seen = BTreeMap::<&NodeId, Wall>::new();
    for (key, entry) in node.replica().iter() {
        let time = last_seen.entry(key.origin).or_default();
        *time = entry.stamp.wall().max(*time);
    }
    let source = |(origin, usual): (NodeId, Vec<NodeId>)| {
        let mut keepers: Vec<NodeId> = Vec::new();
        for keeper in history.keepers_of(&origin).cloned().chain(history.holders_of(&origin)) {
            if keeper != *me && keeper != origin && !keepers.contains(&keeper) {
                keepers.push(keeper);
            }
        }
        let liveness = node.life_of(&origin);
        let is_kept = history.keepers_of(&origin).any(|keeper| keeper == me);
        Source {
            keepers,
            holders: Holders::new(held.get(&origin).map_or(&[], Vec::as_slice), usual),
            info: info_of(node, &origin),
            synced: history.synced().get(&origin).copied(),
            last_seen: last_seen.get(&origin).copied(),
            has_stopped: liveness == Some(Liveness::Left) || !members.contains(&origin),
            has_joined,
            is_held: history.holds(&origin),
            is_alive: liveness == Some(Liveness::Alive),
            is_kept,
            origin,
        }
    };
    origins.into_iter().zip(usual_keepers).map(source).collect()
}

/// Asks all others. Of the gateways in `damaged` this one has lost something.
pub(super) async fn ask(
    api: &Api,
    asked: &HistoryRequest,
    sources: Vec<Source>,
    damaged: &BTreeSet<NodeId>,
) -> Result<Answers, Failure> {
    let near = stream::iter(sources)
        .map(|source| ask_source(api, asked, source, damaged))
        .buffered(AT_ONCE)
        .collect::<Vec<_>>();
    let others = regions::matching(api, Some(&asked.pattern)).await?;
    let of_region = |region: &RegionId| path(asked, &asked.pattern.for_region(region.as_str()), asked.until);
    let hosted: Vec<_> = others.iter().filter_map(|region| Some((region.id.clone(), region.hosted.clone()?))).collect();
    let (near, far) = tokio::join!(near, regions::ask::<HistoryPage>(api, others, REGION_TIMEOUT, of_region));
    let has_answered = |region: &RegionId| far.iter().any(|(id, answer)| id == region && answer.is_ok());
    let hosted: Vec<_> = hosted.into_iter().map(|(region, guest)| (has_answered(&region), guest)).collect();
    let hosted = stream::iter(hosted).map(|(has_answered, guest)| ask_hosts(api, asked, guest, has_answered));
    let near: Vec<Answers> = near.into_iter().chain(hosted.buffered(AT_ONCE).collect::<Vec<_>>().await).collect();
    let Answers { mut pages, mut missing, mut superseded } = Answers::default();
    for answers in near {
        pages.extend(answers.pages);
        missing.extend(answers.missing);
        superseded.extend(answers.superseded);
    }
    for (region, answer) in far {
        match answer {
            Ok((_, mut page)) => {
                for name in std::mem::take(&mut page.silent) {
                    let since = page.missing_since.get(&name).and_then(|time| parse_time(time));
                    missing.insert(name, since.unwrap_or(asked.since));
                }
                pages.push(rows(page));
            }
            Err(_) => {
                missing.insert(format!("region {region}"), asked.since);
            }
        }
    }
    Ok(Answers { pages, missing, superseded })
}

async fn ask_source(api: &Api, asked: &HistoryRequest, source: Source, damaged: &BTreeSet<NodeId>) -> Answers {
    let Source { origin, holders, info, .. } = &source;
    let me = &api.node.params().node;
    let mut answers = Answers::default();
    let mut answered = Answered::new();
    if !damaged.contains(origin) && holders.is_corrected_at(me) {
        if source.is_held && source.is_alive && origin != me {
            return answers;
        }
        answered.insert(me.clone(), source.synced);
    }
    let pattern = asked.pattern.for_node(origin.as_str());
    // Also a gateway with damaged blocks gives its own tail.
    let mut has_tail = origin == me;
    let mut ask = async |node: &NodeId, until: Wall| {
        let path = path(asked, &pattern, until) + "&here=true";
        let page = remote::json::<HistoryPage>(api, node, &path, TIMEOUT).await.ok()?;
        let synced = page.covered_until.get(origin.as_str()).and_then(|time| parse_time(time));
        let answer = page.silent.is_empty().then(|| (node.clone(), synced));
        has_tail |= node == origin;
        answers.pages.push(rows(page));
        answer
    };
    // A suspect would delay the answer by the whole timeout.
    if origin != me && (source.is_alive || !source.is_held) {
        answered.extend(ask(origin, asked.until).await);
    }
    let running = if answered.contains_key(origin) { info.as_ref() } else { None };
    let own_chain = running.map(|info| info.store);
    // What it has lost in a crash before its start, only its keepers have.
    let until = running.map_or(asked.until, |info| info.start.wall().min(asked.until));
    let keepers = source.keepers.iter().filter(|keeper| asked.since < until && holders.is_corrected_at(keeper));
    for keeper in keepers.cloned().collect::<Vec<_>>() {
        answered.extend(ask(&keeper, until).await);
        // The last readings of a dead gateway may have reached any one of its keepers, so all are asked.
        if running.is_some() && answered.contains_key(&keeper) && holders.has_blocks(&answered, own_chain) {
            break;
        }
    }
    let missing = if answered.contains_key(origin) {
        let is_covered = holders.has_blocks(&answered, own_chain) && (source.has_joined || holders.has_tail(&answered));
        (asked.since < until && !is_covered).then_some(asked.since)
    } else {
        missing_since(&source, &answered, asked, has_tail).await
    };
    answers.missing.extend(missing.map(|since| (origin.to_string(), since)));
    let has_all = running.is_some() && holders.has_blocks(&Answered::from([(origin.clone(), None)]), own_chain);
    if origin != me && (has_all && !source.is_kept || !holders.is_corrected_at(me)) {
        answers.superseded.insert(origin.to_string());
    }
    answers
}

/// From when on readings may be missing of a gateway that has given no complete answer. `has_tail` if it has given its tail.
async fn missing_since(source: &Source, answered: &Answered, asked: &HistoryRequest, has_tail: bool) -> Option<Wall> {
    if answered.is_empty()
        || !source.holders.has_blocks(answered, None)
        || !(has_tail || source.holders.has_tail(answered))
    {
        return Some(asked.since);
    }
    // One that is cut off goes on taking readings.
    let since = answered.values().flatten().max().copied().or(source.last_seen).unwrap_or_default();
    if has_tail || since >= asked.until || source.has_stopped || is_refusing(source.info.as_ref()).await {
        return None;
    }
    Some(since.max(asked.since))
}

/// True if the machine of a gateway says that no process listens.
async fn is_refusing(info: Option<&NodeInfo>) -> bool {
    let Some(info) = info else { return false };
    let connected = tokio::time::timeout(REFUSAL_TIMEOUT, TcpStream::connect(&*info.addr)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

/// What the hub holds of a metered region's only gateway. If that one has answered, only what it may have lost before its start.
async fn ask_hosts(api: &Api, asked: &HistoryRequest, guest: NodeId, has_answered: bool) -> Answers {
    let name = guest.clone();
    let known = api.node.inspect(move |node, _| (node.hosts_of(&name), info_of(node, &name))).await;
    let (hosts, info) = known.unwrap_or_default();
    let until = info.filter(|_| has_answered).map_or(asked.until, |info| info.start.wall().min(asked.until));
    let path = path(asked, &asked.pattern.for_node(guest.as_str()), until) + "&here=true";
    let mut answers = Answers::default();
    // This gateway's own part has been read already.
    for host in hosts.iter().filter(|host| asked.since < until && **host != api.node.params().node) {
        let page = remote::json::<HistoryPage>(api, host, &path, TIMEOUT).await;
        answers.pages.extend(page.ok().map(rows));
    }
    answers
}

fn path(asked: &HistoryRequest, pattern: &str, until: Wall) -> String {
    let every = asked.every.as_ref().map(Spans::query).unwrap_or_default();
    let (since, until) = (rfc3339(asked.since), rfc3339(until));
    format!("/v1/history?pattern={}&since={since}&until={until}&limit={}{every}", encode(pattern), asked.limit)
}

fn rows(page: HistoryPage) -> Page {
    (
        page.rows.into_iter().filter_map(|row| Some((parse_time(&row.time)?, row))).collect(),
        page.next.as_deref().and_then(parse_time),
    )
}
