//! Fetches the remote part of a history page: from each gateway of this region, and from other regions as a whole.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use tokio::net::TcpStream;

use crate::history::local::{HistoryRequest, Rows};
use crate::http::error::Failure;
use crate::http::history::deleted;
use crate::http::remote::{self, AT_ONCE, info_of, regions};
use crate::http::state::Api;
use crate::spans::Spans;
use sensorctl_api::gap::Gap;
use sensorctl_api::history_page::Page;
use sensorctl_api::model::HistoryPage;
use sensorctl_api::request::Call;
use sensorctl_api::{Time, endpoints, rfc3339};
use sensorctl_core::data::system::NodeInfo;
use sensorctl_core::interface::keeping::Watermark;
use sensorctl_core::services::coverage::{Coverage, Inquiry, Source};
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Wall;

/// How long a gateway of this region may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long another region may take, which asks its own gateways.
const REGION_TIMEOUT: Duration = Duration::from_secs(25);
/// How long the machine of a gateway may take to refuse a connection.
const REFUSAL_TIMEOUT: Duration = Duration::from_millis(300);

/// What others have answered.
#[derive(Default)]
pub(super) struct Answers {
    /// Rows, and the time at which their next page begins.
    pub pages: Vec<(Rows, Option<Wall>)>,
    /// The gateways and regions whose readings may be missing, each from a time on.
    pub missing: BTreeMap<String, Wall>,
    /// What else a reader should know about the completeness of the answer.
    pub notes: Vec<String>,
    /// Gateways that answered for themselves and whose corrections do not reach this one. Data left here from when this
    /// gateway was their history replica may have been struck out since.
    pub superseded: BTreeSet<String>,
}

/// What this gateway has found in its own history.
pub(super) struct LocalPart<'a> {
    /// No row from this time on can be part of the page.
    pub end: Wall,
    /// The gateways whose copy has lost data.
    pub damaged: &'a BTreeSet<NodeId>,
    /// The periods that were deleted without summaries.
    pub deleted: &'a BTreeMap<NodeId, Range<Wall>>,
}

/// Queries all other gateways. `former_guests` are the gateways of removed regions whose history the hub may have.
pub(super) async fn query_peers(
    api: &Api,
    request: &HistoryRequest,
    sources: Vec<Source>,
    local: &LocalPart<'_>,
    former_guests: Vec<NodeId>,
) -> Result<Answers, Failure> {
    let near = stream::iter(sources)
        .map(|source| query_source(api, request, source, local))
        .buffered(AT_ONCE)
        .collect::<Vec<_>>();
    let others = regions::matching(api, Some(&request.pattern)).await?;
    let of_region = |region: &RegionId| page_call(request, &request.pattern.for_region(region.as_str()), request.until);
    let hosted: Vec<_> = others
        .iter()
        .filter_map(|region| Some((region.id.clone(), region.hosted.clone()?)))
        .filter(|(region, guest)| request.pattern.matches_node(region.as_str(), guest.as_str()))
        .collect();
    let (near, far) = tokio::join!(near, regions::ask(api, others, request.since, REGION_TIMEOUT, of_region));

    // What the hub is asked about a site depends on whether the site itself has answered.
    let mut hosted: Vec<_> =
        hosted.into_iter().map(|(region, guest)| (far.answers.iter().any(|(id, ..)| *id == region), guest)).collect();
    hosted.extend(former_guests.into_iter().map(|guest| (false, guest)));
    let hosted = stream::iter(hosted).map(|(has_answered, guest)| query_hosts(api, request, guest, has_answered));
    let near: Vec<Answers> = near.into_iter().chain(hosted.buffered(AT_ONCE).collect::<Vec<_>>().await).collect();

    let Answers { mut pages, mut missing, mut notes, mut superseded } = Answers::default();
    for answers in near {
        pages.extend(answers.pages);
        missing.extend(answers.missing);
        notes.extend(answers.notes);
        superseded.extend(answers.superseded);
    }

    for (_, _, Page { head: mut page, rows }) in far.answers {
        for name in std::mem::take(&mut page.silent) {
            let since = page.missing_since.get(&name).and_then(Time::wall);
            missing.insert(name, since.unwrap_or(request.since));
        }
        notes.append(&mut page.notes);
        pages.push((rows, next(&page)));
    }
    missing.extend(far.silent.iter().map(|(region, _)| (Gap::Region(region.as_str()).to_string(), request.since)));
    Ok(Answers { pages, missing, notes, superseded })
}

async fn query_source(api: &Api, request: &HistoryRequest, source: Source, local: &LocalPart<'_>) -> Answers {
    let LocalPart { end, damaged, deleted } = *local;
    let origin = &source.origin;
    let pattern = request.pattern.for_node(origin.as_str());
    let mut answers = Answers::default();
    let mut inquiry =
        Inquiry::new(&source, &api.node.params().node, request.since..request.until, damaged.contains(origin));
    let mut deletion = deleted.get(origin).map(|period| deleted::describe(origin, period));
    if deletion.is_some() {
        inquiry.on_deleted(&api.node.params().node);
    }

    while let Some((node, until)) = inquiry.next_request() {
        let call = page_call(request, &pattern, until.min(end)).with("here", true);
        let Ok(Page { head: mut page, rows }) = remote::json(api, node, &call, TIMEOUT).await else { continue };
        let synced = page.covered_until.get(origin.as_str()).and_then(Time::wall);
        if let Some(theirs) = deleted::take(&mut page) {
            inquiry.on_deleted(node);
            deletion.get_or_insert(theirs);
        }
        if page.silent.is_empty() {
            inquiry.on_watermarks(&watermarks(&page));
        }
        inquiry.on_answer(node, synced, page.silent.is_empty());
        answers.pages.push((rows, next(&page)));
    }

    let missing = match inquiry.coverage() {
        Coverage::Complete => None,
        Coverage::MissingIfRunning(_) if is_refusing(source.info.as_ref()).await => None,
        Coverage::MissingSince(since) | Coverage::MissingIfRunning(since) => Some(since),
    };
    match missing.filter(|since| !regions::was_closed(api, &api.node.params().region, *since)) {
        Some(since) if since < request.until => drop(answers.missing.insert(origin.to_string(), since)),
        // An empty or future period lacks nothing.
        Some(_) if request.since >= request.until => {}
        Some(since) => answers.notes.push(format!(
            "{origin} is offline; if it has imported readings since {}, they may not be included",
            rfc3339(since)
        )),
        None => {}
    }

    if inquiry.lacks_deleted() {
        answers.missing.extend(deletion);
    }
    if inquiry.is_copy_superseded() {
        answers.superseded.insert(origin.to_string());
    }
    answers
}

/// True if the gateway's host refuses connections.
async fn is_refusing(info: Option<&NodeInfo>) -> bool {
    let Some(info) = info else { return false };
    let connected = tokio::time::timeout(REFUSAL_TIMEOUT, TcpStream::connect(&*info.addr)).await;
    matches!(connected, Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused)
}

/// Queries the hub's history of a site's only gateway. If that gateway responded, queries only data that it
/// may have lost before its start.
async fn query_hosts(api: &Api, request: &HistoryRequest, guest: NodeId, has_answered: bool) -> Answers {
    let name = guest.clone();
    let known = api.node.inspect(move |node, _| (node.hosts_of(&name), info_of(node, &name))).await;
    let (hosts, info) = known.unwrap_or_default();
    let answering = if has_answered { info } else { None };
    let until = answering.map_or(request.until, |info| info.start.wall().min(request.until));
    let call = page_call(request, &request.pattern.for_node(guest.as_str()), until).with("here", true);

    let mut answers = Answers::default();
    // This gateway's own part has been read already.
    for host in hosts.iter().filter(|host| request.since < until && **host != api.node.params().node) {
        let page = remote::json(api, host, &call, TIMEOUT).await;
        answers.pages.extend(page.ok().map(|page| (page.rows, next(&page.head))));
    }
    answers
}

fn page_call(request: &HistoryRequest, pattern: &str, until: Wall) -> Call<Page> {
    Page::call(endpoints::HISTORY)
        .with("pattern", pattern)
        .with("since", rfc3339(request.since))
        .with("until", rfc3339(until))
        .with("limit", request.limit)
        .with_encoded(&request.every.as_ref().map(Spans::query).unwrap_or_default())
        .with_some("struck", request.has_struck_values.then_some(true))
}

fn watermarks(page: &HistoryPage) -> BTreeMap<NodeId, Watermark> {
    let parsed = page.watermarks.iter().filter_map(|(node, mark)| {
        let stopped_start = mark.stopped_start.as_ref().and_then(Time::wall);
        Some((NodeId::new(node).ok()?, Watermark { time: mark.time.wall()?, stopped_start }))
    });
    parsed.collect()
}

fn next(page: &HistoryPage) -> Option<Wall> {
    page.next.as_ref().and_then(Time::wall)
}
