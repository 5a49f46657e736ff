//! Asks other regions, each by its leader if possible.

use std::time::Duration;

use axum::body::Bytes;
use axum::http::Method;
use futures_util::stream::FuturesUnordered;
use futures_util::{Stream, StreamExt as _, stream};
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::http::error::Failure;
use crate::http::remote::{self, AT_ONCE, RemoteError};
use crate::http::state::Api;
use sensorctl_api::request::{Call, Raw};
use sensorctl_core::interface::view::{Liveness, MemberView, RegionView, View};
use sensorctl_core::node::Node;
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::task;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::time::Wall;

/// How long one gateway of a region may take.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(5);
/// For [`ask`]: the question is about the present, which follows every closing whatever the clocks say.
pub(crate) const PRESENT: Wall = Wall::from_millis(u64::MAX);
/// For [`ask`]: closed regions are expected to answer too.
pub(crate) const ALL_TIME: Wall = Wall::from_millis(0);
/// When a short query goes to the region's next gateway too. One that hangs counts as alive for some seconds.
const HEDGE_DELAY: Duration = Duration::from_secs(2);
/// Gateways of a region that are tried in turn.
const TRIES: usize = 3;
/// Interval for polling for new regions while a client watches.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// First and longest delay before the stream of a region is opened again.
const RETRY_MIN: Duration = Duration::from_secs(1);
const RETRY_MAX: Duration = Duration::from_secs(10);
/// Longest event of another region's stream.
const EVENT_BYTES_MAX: usize = 1 << 20;

/// A region, and how to ask it.
#[derive(Clone)]
pub(crate) struct Region {
    pub id: RegionId,
    /// The gateways to try, in this order.
    pub gateways: Vec<NodeId>,
    /// Whether the region has readings that are not replicated to this gateway.
    pub keeps_readings: bool,
    /// Whether it has readings that do not reach the hub either.
    pub is_regional: bool,
    pub is_metered: bool,
    /// Whether its uplink is paid by the byte, and not only filtered.
    pub pays_for_traffic: bool,
    /// Its only gateway, if it is metered: the hub keeps that one's history (M6).
    pub hosted: Option<NodeId>,
}

/// What some regions have answered, and which of them have not.
pub(crate) struct Survey<T> {
    /// Each region with the gateway that answered for it.
    pub answers: Vec<(RegionId, NodeId, T)>,
    pub silent: Vec<(RegionId, RemoteError)>,
}

impl<T> Survey<T> {
    pub(crate) fn silent_names(&self) -> Vec<String> {
        self.silent.iter().map(|(region, _)| region.to_string()).collect()
    }
}

impl Region {
    fn of(api: &Api, view: &View, region: &RegionView) -> Self {
        let params = api.node.params();
        let mut in_region: Vec<&MemberView> = view.members.iter().filter(|member| member.region == region.id).collect();
        let is_regional = in_region.is_empty() || in_region.iter().any(|member| member.regional);

        let staying: Vec<_> = in_region.iter().filter(|member| member.liveness != Liveness::Left).collect();
        let only = if staying.len() == 1 {
            staying.first().copied()
        } else if in_region.len() == 1 {
            in_region.first()
        } else {
            None
        };
        let has_copy = api.keyring.roster().has_copy_at_hub(&region.id, region.pays_for_traffic());
        let hosted = if has_copy { only.map(|member| member.node.clone()) } else { None };

        // Voters come before observers, since they have the bodies of all checkpoints.
        in_region.retain(|member| member.node != params.node);
        in_region.sort_by_key(|member| {
            let is_leader = Some(&member.node) == region.leader.as_ref();
            (member.liveness != Liveness::Alive, !is_leader, !member.voter)
        });

        Self {
            id: region.id.clone(),
            gateways: in_region.iter().take(TRIES).map(|member| member.node.clone()).collect(),
            keeps_readings: view.metered || is_regional,
            is_regional,
            is_metered: region.metered,
            pays_for_traffic: region.pays_for_traffic(),
            hosted,
        }
    }

    /// A region that only the roster knows. If none of its gateways is known, every response lists it as missing.
    fn of_roster(view: &View, id: RegionId) -> Self {
        let mut in_region: Vec<&MemberView> = view.members.iter().filter(|member| member.region == id).collect();
        in_region.sort_by_key(|member| (member.liveness != Liveness::Alive, member.last_heard.is_none()));
        let gateways = in_region.iter().take(TRIES).map(|member| member.node.clone()).collect();
        Self {
            id,
            gateways,
            keeps_readings: true,
            is_regional: true,
            is_metered: false,
            pays_for_traffic: false,
            hosted: None,
        }
    }

    /// The error for a region without a gateway to try.
    pub(crate) fn unknown(&self) -> RemoteError {
        RemoteError { why: format!("no gateway of {} is known here", self.id), status: None }
    }

    /// The first response from any of the region's gateways, and the responding gateway.
    ///
    /// # Errors
    /// The error of the first gateway tried.
    pub(crate) async fn json<T: DeserializeOwned>(
        &self,
        api: &Api,
        call: &Call<T>,
        timeout: Duration,
    ) -> Result<(NodeId, T), RemoteError> {
        let is_short_query = call.request.method == Method::GET && timeout <= TIMEOUT;
        let answer = self.first_answer(is_short_query, |gateway| remote::json(api, gateway, call, timeout)).await;
        answer.map_err(|errors| errors.into_iter().next().unwrap_or_else(|| self.unknown()))
    }

    /// The first success of `ask`, and the gateway that gave it. The next gateway is asked when one has failed, or, if
    /// the request `may_repeat` and costs no paid traffic, has been silent for a while.
    ///
    /// # Errors
    /// Those of all gateways, in the order in which they failed.
    pub(crate) async fn first_answer<'a, T, E, F: Future<Output = Result<T, E>>>(
        &'a self,
        may_repeat: bool,
        ask: impl Fn(&'a NodeId) -> F,
    ) -> Result<(NodeId, T), Vec<E>> {
        let delay = if may_repeat && !self.pays_for_traffic { HEDGE_DELAY } else { Duration::MAX };
        let mut untried = self.gateways.iter();
        let mut attempts = FuturesUnordered::new();
        let mut errors = Vec::new();

        loop {
            if let Some(gateway) = untried.next() {
                let name = gateway.clone();
                let answer = ask(gateway);
                attempts.push(async move { (name, answer.await) });
            }

            match tokio::time::timeout(delay, attempts.next()).await {
                Ok(Some((gateway, Ok(answer)))) => return Ok((gateway, answer)),
                Ok(Some((_, Err(error)))) => errors.push(error),
                Ok(None) => return Err(errors),
                Err(_) => {}
            }
        }
    }

    /// Tries this gateway first from now on.
    pub(crate) fn prefer(&mut self, gateway: &NodeId) {
        self.gateways.sort_by_key(|other| other != gateway);
    }
}

/// All regions. This gateway's own has the other gateways to ask.
pub(crate) async fn including_own(api: &Api) -> Result<Vec<Region>, Failure> {
    let view = api.node.view().await?;
    Ok(view.regions.iter().map(|region| Region::of(api, &view, region)).collect())
}

/// All regions but this gateway's own.
pub(crate) async fn others(api: &Api) -> Result<Vec<Region>, Failure> {
    matching(api, None).await
}

/// The other regions in which `pattern` can match.
pub(crate) async fn matching(api: &Api, pattern: Option<&Pattern>) -> Result<Vec<Region>, Failure> {
    let known = api.node.inspect(|node: &Node, now| {
        let absent = node.absent_regions();
        (node.top().is_some() || !absent.is_empty()).then(|| (node.view(now), absent))
    });
    let Some((view, absent)) = known.await? else { return Ok(Vec::new()) };

    let only = pattern.and_then(Pattern::only_node);
    let home = view.members.iter().find(|member| Some(member.node.as_str()) == only).map(|member| &member.region);
    let is_wanted = |id: &RegionId| {
        *id != api.node.params().region
            && home.is_none_or(|home| home == id)
            && pattern.is_none_or(|pattern| pattern.matches_region(id.as_str()))
    };

    let present =
        view.regions.iter().filter(|region| is_wanted(&region.id)).map(|region| Region::of(api, &view, region));
    let absent = absent.into_keys().filter(is_wanted).map(|id| Region::of_roster(&view, id));
    Ok(present.chain(absent).collect())
}

/// The other regions whose readings stay there, and in which `pattern` can match.
pub(crate) async fn with_own_readings(api: &Api, pattern: Option<&Pattern>) -> Result<Vec<Region>, Failure> {
    Ok(matching(api, pattern).await?.into_iter().filter(|region| region.keeps_readings).collect())
}

/// Sends each region its `call`, several at a time. The question is about the time from `since` on: a region that was
/// closed by then has nothing to add, and does not count as silent.
pub(crate) async fn ask<T: DeserializeOwned>(
    api: &Api,
    regions: Vec<Region>,
    since: Wall,
    timeout: Duration,
    call: impl Fn(&RegionId) -> Call<T>,
) -> Survey<T> {
    let calls: Vec<_> = regions.into_iter().map(|region| (call(&region.id), region)).collect();
    let requests =
        calls.into_iter().map(|(call, region)| async move { (region.json(api, &call, timeout).await, region.id) });
    survey(api, since, Vec::from_iter(requests)).await
}

/// Like [`ask`], for requests that each give the outcome of one region.
pub(crate) async fn survey<T>(
    api: &Api,
    since: Wall,
    requests: Vec<impl Future<Output = (Result<(NodeId, T), RemoteError>, RegionId)>>,
) -> Survey<T> {
    let mut outcomes = stream::iter(requests).buffered(AT_ONCE);

    let mut survey = Survey { answers: Vec::new(), silent: Vec::new() };
    while let Some((outcome, region)) = outcomes.next().await {
        match outcome {
            Ok((gateway, answer)) => survey.answers.push((region, gateway, answer)),
            Err(_) if was_closed(api, &region, since) => {}
            Err(error) => {
                // The page must not go on showing what the region said before.
                api.site_alarms.forget(&region);
                api.site_rooms.forget(&region);
                survey.silent.push((region, error));
            }
        }
    }
    survey
}

/// True if the region has been closed for a season since this time, or longer.
pub(crate) fn was_closed(api: &Api, region: &RegionId, time: Wall) -> bool {
    api.keyring.roster().closed_since(region).is_some_and(|closed| closed <= time)
}

/// The server-sent events of the other regions whose readings stay there, for as long as the stream is held.
///
/// `call` gives the stream of a region, if that is wanted. Its second argument says that events may have been missed. Each time
/// a region's stream is lost there is an event `unreachable` with the region's name.
pub(crate) fn follow(
    api: Api,
    pattern: Option<Pattern>,
    call: impl Fn(&RegionId, bool) -> Option<Call<Raw>> + Send + 'static,
) -> impl Stream<Item = Bytes> + Send {
    let (out, mut events) = mpsc::channel(4);
    task::spawn(async move {
        let mut followed = Vec::new();
        let mut tasks = JoinSet::new();
        let mut poll_timer = tokio::time::interval(POLL_INTERVAL);
        loop {
            tokio::select! {
                _ = poll_timer.tick() => {}
                () = out.closed() => return,
            }

            let Ok(regions) = with_own_readings(&api, pattern.as_ref()).await else { return };
            for Region { id, .. } in regions {
                if !followed.contains(&id)
                    && let Some(calls) = call(&id, false).zip(call(&id, true))
                {
                    followed.push(id.clone());
                    tasks.spawn(follow_one(api.clone(), id, calls, out.clone()));
                }
            }
        }
    });
    stream::poll_fn(move |cx| events.poll_recv(cx))
}

/// Passes on the events of one region until the region is removed.
async fn follow_one(api: Api, id: RegionId, (mut call, again): (Call<Raw>, Call<Raw>), out: mpsc::Sender<Bytes>) {
    let mut backoff = Backoff::new(RETRY_MIN, RETRY_MAX);
    let mut is_reported = false;
    while let Some(region) = others(&api).await.unwrap_or_default().into_iter().find(|region| region.id == id) {
        for gateway in &region.gateways {
            let Ok(body) = remote::stream(&api, gateway, &call.request, TIMEOUT).await else { continue };
            backoff.reset();
            is_reported = false;

            let mut parts = body.into_data_stream();
            let mut buffer = Vec::new();
            while let (true, Some(Ok(part))) = (buffer.len() < EVENT_BYTES_MAX, parts.next().await) {
                buffer.extend_from_slice(&part);
                // Whole events only, since those of other regions come between them.
                if let Some(end) = buffer.windows(2).rposition(|pair| pair == b"\n\n") {
                    let _ = out.send(buffer.drain(..end + 2).collect()).await;
                }
            }
            break;
        }

        if !is_reported {
            is_reported = true;
            let _ = out.send(format!("event: unreachable\ndata: {id}\n\n").into()).await;
        }
        call.clone_from(&again);
        tokio::time::sleep(backoff.next_delay()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The gateways that are asked of a region whose first one answers after the delay of a hedge.
    async fn asked(may_repeat: bool, pays_for_traffic: bool) -> Vec<String> {
        let region = Region {
            id: RegionId::new("shop").unwrap(),
            gateways: ["slow", "quick", "spare"].map(|name| NodeId::new(name).unwrap()).into(),
            keeps_readings: true,
            is_regional: false,
            is_metered: pays_for_traffic,
            pays_for_traffic,
            hosted: None,
        };
        let asked = parking_lot::Mutex::new(Vec::new());
        let ask = |gateway: &NodeId| {
            asked.lock().push(gateway.to_string());
            let delay = if gateway.as_str() == "slow" { 2 * HEDGE_DELAY } else { Duration::ZERO };
            async move {
                tokio::time::sleep(delay).await;
                Ok::<(), ()>(())
            }
        };

        region.first_answer(may_repeat, ask).await.unwrap();
        asked.into_inner()
    }

    #[tokio::test]
    async fn only_a_request_that_is_harmless_and_free_goes_to_a_second_gateway_while_the_first_is_silent() {
        let (query, write, paid) = tokio::join!(asked(true, false), asked(false, false), asked(true, true));

        assert_eq!(query, ["slow", "quick"]);
        assert_eq!([write, paid], [["slow"], ["slow"]]);
    }
}
