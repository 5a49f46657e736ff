//! The rooms of regions whose readings this gateway does not hold, with few requests across the uplinks of sites.

use std::collections::BTreeSet;
use std::time::Duration;

use super::filter::RoomFilter;
use crate::http::remote::RemoteError;
use crate::http::remote::polling::{self, Poll};
use crate::http::remote::regions::{self, Region, Survey};
use crate::http::state::Api;
use sensorctl_api::overview::{GatewayRow, Overview, RoomRow};
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::request::Call;
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_core::interface::view::{RegionView, View};
use sensorctl_fusion::estimate::Subject;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::Wall;

/// How long another region may take. The page gives up after a few seconds.
pub(super) const TIMEOUT: Duration = Duration::from_millis(1500);
/// For how long rooms that have crossed a metered uplink are reused.
const METERED_ROOMS_LIFETIME: Duration = Duration::from_secs(300);
/// For how long a filtered site reuses the rooms of other regions.
const FILTERED_ROOMS_LIFETIME: Duration = Duration::from_secs(60);

/// Adds the rooms of these regions, or a reason for each region that could not be asked.
pub(super) async fn add(
    api: &Api,
    view: &View,
    overview: &mut Overview,
    others: Vec<Region>,
    span: Duration,
    at: Option<Wall>,
    filter: &RoomFilter,
) {
    let span = format!("{}ms", span.as_millis());
    let call = || endpoints::OVERVIEW.with("here", true).with("span", &span).with_some("at", at.map(rfc3339));

    let omitted_here = overview.more_rooms;
    Box::pin(add_answers(api, view, overview, others.clone(), at, call)).await;

    // Only a region that has omitted rooms need select them. If that request fails, its first answer stands.
    if !filter.takes_all() && overview.more_rooms > omitted_here {
        let mut selected = Overview { more_rooms: omitted_here, ..overview.clone() };
        Box::pin(add_answers(api, view, &mut selected, others, at, || filter.narrow(call()))).await;
        *overview = Overview { problems: std::mem::take(&mut overview.problems), ..selected };
    }
}

async fn add_answers(
    api: &Api,
    view: &View,
    overview: &mut Overview,
    others: Vec<Region>,
    at: Option<Wall>,
    call: impl Fn() -> Call<Overview>,
) {
    if let Some(at) = at {
        add_survey(overview, regions::ask(api, others, at, TIMEOUT, |_| call()).await);
    } else {
        // The hub holds the readings that sites send, so a site asks no other site for them.
        let hub = polling::hub_of(api, view);
        let (at_hub, direct): (Vec<Region>, Vec<Region>) =
            others.into_iter().partition(|region| hub.is_some() && !region.is_regional);
        let lifetime = if view.metered { lifetime_at_site } else { lifetime_at_hub };
        let poll = Poll { call: call(), timeout: TIMEOUT, cache: &api.site_rooms, lifetime };
        let from_hub = async {
            let hub = hub.filter(|_| !at_hub.is_empty())?;
            Some(poll.ask_hub(api, view, &hub).await)
        };

        let (from_hub, survey) = tokio::join!(from_hub, poll.ask(api, direct));
        if let Some(answer) = from_hub {
            add_from_hub(api, overview, &at_hub, answer);
        }
        add_survey(overview, survey);
    }
}

/// Whether the charts of these rooms read a history across a metered uplink.
pub(super) fn are_charts_metered(api: &Api, view: &View, rooms: &[&Subject]) -> bool {
    let own = &api.node.params().region;
    let pays = |id: &RegionId| view.regions.iter().any(|region| region.id == *id && region.pays_for_traffic());

    // Unless all rooms are of one region, every region is asked.
    let of_rooms: BTreeSet<Option<&RegionId>> = rooms.iter().map(|room| room.region.as_ref()).collect();
    match of_rooms.first() {
        Some(Some(only)) if of_rooms.len() == 1 => *only != own && (pays(only) || pays(own)),
        _ => view.regions.iter().any(RegionView::pays_for_traffic),
    }
}

fn lifetime_at_site(pays_for_traffic: bool, _: &Overview) -> Duration {
    if pays_for_traffic { METERED_ROOMS_LIFETIME } else { FILTERED_ROOMS_LIFETIME }
}

fn lifetime_at_hub(pays_for_traffic: bool, _: &Overview) -> Duration {
    if pays_for_traffic { METERED_ROOMS_LIFETIME } else { Duration::ZERO }
}

fn add_from_hub(api: &Api, overview: &mut Overview, held: &[Region], answer: Result<Overview, RemoteError>) {
    match answer {
        Ok(theirs) => {
            overview.more_rooms += theirs.more_rooms;
            for region in held {
                add_region(overview, &region.id, &theirs);
            }
        }
        Err(error) => {
            for region in held.iter().filter(|region| !regions::was_closed(api, &region.id, regions::PRESENT)) {
                overview.problems.push(missing(&region.id, &error.why));
            }
        }
    }
}

fn add_survey(overview: &mut Overview, survey: Survey<Overview>) {
    for (region, error) in &survey.silent {
        overview.problems.push(missing(region, &error.why));
    }

    for (region, _, theirs) in &survey.answers {
        overview.more_rooms += theirs.more_rooms;
        add_region(overview, region, theirs);
    }
}

/// Takes the rooms and the numbers of sensors of one region from another gateway's overview.
fn add_region(overview: &mut Overview, region: &RegionId, theirs: &Overview) {
    let is_in_region = |room: &RoomRow| room.region.as_deref() == Some(region.as_str());
    overview.rooms.retain(|room| !is_in_region(room));

    // The answer may be from a cache.
    let times = overview.time.wall().zip(theirs.time.wall());
    let cached_ms = times.map_or(0, |(ours, theirs)| ours.millis_after(theirs).max(0) as u64);
    let rooms = theirs.rooms.iter().filter(|room| is_in_region(room)).cloned();
    overview.rooms.extend(
        rooms
            .map(|room| RoomRow { newest_age_ms: room.newest_age_ms.map(|age| age.saturating_add(cached_ms)), ..room }),
    );

    for gateway in theirs.gateways.iter().filter(|gateway| gateway.region == region.as_str()) {
        match overview.gateways.iter_mut().find(|known| known.id == gateway.id) {
            Some(known) => known.sensors = gateway.sensors,
            None => overview.gateways.push(GatewayRow { last_heard_ms: None, ..gateway.clone() }),
        }
    }
}

fn missing(region: &RegionId, why: &str) -> Problem {
    Problem::of_region(Code::RoomsMissing, region, format!("the rooms of region {region} are missing: {why}"))
}
