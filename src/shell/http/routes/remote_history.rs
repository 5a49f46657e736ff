//! The part of a page of the past that other gateways have: those of this region one by one, other regions as a whole.

use std::collections::BTreeSet;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use jiff::Timestamp;

use crate::api::model::HistoryPage;
use crate::api::rfc3339;
use crate::http::error::Failure;
use crate::http::remote::{self, AT_ONCE, info_of, regions};
use crate::http::routes::blocks;
use crate::http::routes::local_history::{HistoryRequest, Rows};
use crate::http::state::Api;
use crate::regions::Regions;
use crate::spans::Spans;
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::node::Node;
use sensorctl_core::pattern::Pattern;
use sensorctl_core::spelling::encode;
use sensorctl_core::system;
use sensorctl_core::time::Wall;

/// How long a gateway of this region may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long another region may take, which asks its own gateways.
const REGION_TIMEOUT: Duration = Duration::from_secs(25);

/// Rows, and the time at which the next page begins.
type Page = (Rows, Option<Wall>);

/// A gateway of this region for whose readings others have to be asked.
pub(super) struct Source {
    origin: NodeId,
    /// The others that hold its history, those that should have all of it first.
    keepers: Vec<NodeId>,
    /// When it was started. What it lost in a crash before that, only its keepers have.
    started: Option<Wall>,
    /// True if this gateway holds its history, as far as it knows.
    is_held: bool,
    is_alive: bool,
    /// True if this gateway is one of its keepers.
    is_kept: bool,
}

/// What others have answered.
#[derive(Default)]
pub(super) struct Answers {
    /// An error names the gateway or region whose readings are missing.
    pub pages: Vec<Result<Page, String>>,
    /// Gateways that have answered for themselves, and whose corrections do not come here. What is left here of their past,
    /// from a time as their keeper, may have been struck out since.
    pub superseded: BTreeSet<String>,
}

/// The gateways of this region whose past the pattern can match, also if they have no current reading.
pub(super) fn sources(node: &Node, regions: &Regions, pattern: &Pattern) -> Vec<Source> {
    let Some(history) = node.history() else { return Vec::new() };
    let (me, home) = (&node.params().node, &node.params().region);
    let readings = node.replica().iter().filter(|(key, _)| {
        !key.channel.is_system() && pattern.matches_in_any_region(key.origin.as_str(), &key.channel.written())
    });
    let members = node.replica().of_channel(system::NODE).map(|(origin, _)| origin);
    let mut origins: BTreeSet<NodeId> = readings.map(|(key, _)| key.origin).chain(members).cloned().collect();
    origins.extend(blocks::held(node).into_iter().map(|(_, chain)| chain.node));
    let is_wanted = |origin: &NodeId| {
        regions.get(origin).is_none_or(|region| region == home) && pattern.matches_node(home.as_str(), origin.as_str())
    };
    let source = |origin: NodeId| {
        let mut keepers: Vec<NodeId> = Vec::new();
        for keeper in history.keepers_of(&origin).cloned().chain(history.holders_of(&origin)) {
            if keeper != *me && keeper != origin && !keepers.contains(&keeper) {
                keepers.push(keeper);
            }
        }
        let (is_held, is_alive) = (history.holds(&origin), history.members().any(|member| *member == origin));
        let is_kept = history.keepers_of(&origin).any(|keeper| keeper == me);
        let started = info_of(node, &origin).map(|info| info.start.wall());
        Source { started, origin, keepers, is_held, is_alive, is_kept }
    };
    origins.into_iter().filter(is_wanted).map(source).collect()
}

/// Asks all others. Of the gateways in `damaged` this one has lost something.
pub(super) async fn ask(
    api: &Api,
    asked: &HistoryRequest,
    mut sources: Vec<Source>,
    damaged: &BTreeSet<NodeId>,
) -> Result<Answers, Failure> {
    sources.iter_mut().for_each(|source| source.is_held &= !damaged.contains(&source.origin));
    let near = stream::iter(sources).map(|source| ask_source(api, asked, source)).buffered(AT_ONCE).collect::<Vec<_>>();
    let others = regions::matching(api, Some(&asked.pattern)).await?;
    let of_region = |region: &RegionId| path(asked, &asked.pattern.for_region(region.as_str()), asked.until);
    let hosted: Vec<_> = others.iter().filter_map(|region| Some((region.id.clone(), region.hosted.clone()?))).collect();
    let (near, far) = tokio::join!(near, regions::ask::<HistoryPage>(api, others, REGION_TIMEOUT, of_region));
    let has_answered = |region: &RegionId| far.iter().any(|(id, answer)| id == region && answer.is_ok());
    let hosted: Vec<_> = hosted.into_iter().map(|(region, guest)| (has_answered(&region), guest)).collect();
    let hosted = stream::iter(hosted).map(|(has_answered, guest)| ask_hosts(api, asked, guest, has_answered));
    let near: Vec<Answers> = near.into_iter().chain(hosted.buffered(AT_ONCE).collect::<Vec<_>>().await).collect();
    let Answers { mut pages, mut superseded } = Answers::default();
    for answers in near {
        pages.extend(answers.pages);
        superseded.extend(answers.superseded);
    }
    for (region, answer) in far {
        match answer {
            Ok((_, mut page)) => {
                pages.extend(std::mem::take(&mut page.silent).into_iter().map(Err));
                pages.push(Ok(rows(page)));
            }
            Err(_) => pages.push(Err(format!("region {region}"))),
        }
    }
    Ok(Answers { pages, superseded })
}

async fn ask_source(api: &Api, asked: &HistoryRequest, source: Source) -> Answers {
    let Source { origin, keepers, started, is_held, is_alive, is_kept } = source;
    let is_own = origin == api.node.params().node;
    if is_held && is_alive && !is_own {
        return Answers::default();
    }
    let pattern = asked.pattern.for_node(origin.as_str());
    let mut pages = Vec::new();
    // Adds the page of one gateway, and says whether that is whole.
    let mut ask = async |node: &NodeId, until: Wall| {
        let path = path(asked, &pattern, until) + "&here=true";
        let Ok(page) = remote::json::<HistoryPage>(api, node, &path, TIMEOUT).await else { return false };
        let is_whole = page.silent.is_empty();
        pages.push(Ok(rows(page)));
        is_whole
    };
    let has_origin = if is_own { is_held } else { !is_held && ask(&origin, asked.until).await };
    let until = started.filter(|_| has_origin).map_or(asked.until, |started| started.min(asked.until));
    let mut is_whole = has_origin || is_held;
    for (place, keeper) in keepers.iter().enumerate().filter(|_| asked.since < until) {
        let has_answered = ask(keeper, until).await;
        is_whole |= has_answered;
        // The last readings of a dead gateway may have reached only one of its two keepers.
        if has_answered && (has_origin || is_held || place > 0) {
            break;
        }
    }
    if !is_whole {
        pages.push(Err(origin.to_string()));
    }
    let superseded = (has_origin && !is_own && !is_kept).then(|| origin.to_string());
    Answers { pages, superseded: superseded.into_iter().collect() }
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
        answers.pages.extend(page.ok().map(|page| Ok(rows(page))));
    }
    answers
}

fn path(asked: &HistoryRequest, pattern: &str, until: Wall) -> String {
    let every = asked.every.as_ref().map(Spans::query).unwrap_or_default();
    let (since, until) = (rfc3339(asked.since), rfc3339(until));
    format!("/v1/history?pattern={}&since={since}&until={until}&limit={}{every}", encode(pattern), asked.limit)
}

fn rows(page: HistoryPage) -> Page {
    let time = |text: &str| Some(Wall::from_millis(text.parse::<Timestamp>().ok()?.as_millisecond().try_into().ok()?));
    (
        page.rows.into_iter().filter_map(|row| Some((time(&row.time)?, row))).collect(),
        page.next.as_deref().and_then(time),
    )
}
