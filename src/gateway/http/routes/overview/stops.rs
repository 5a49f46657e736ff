//! `GET /v1/overview/stops`: the times in which the readings of gateways had stopped (W17), by the events of this gateway.
//!
//! Invariant: a gateway that was only cut off may have readings from such a time. Charts hide only values that are held.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use super::rewind::GatewayOutage;
use crate::history::latest;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::history::past::ClusterHistory;
use crate::http::routes::history::{present, times};
use crate::http::state::Api;
use crate::status::members;
use sensorctl_api::overview::{StopList, StopRow};
use sensorctl_api::rfc3339;
use sensorctl_core::interface::view::MemberView;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// A gateway's last sign of life is at most this long before its crash.
const SIGN_OF_LIFE_INTERVAL: Duration = Duration::from_secs(60);
/// That time is searched for readings in this many parts.
const PARTS: u32 = 12;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct StopsQuery {
    /// The start: a duration before now (`7d`), RFC 3339, or milliseconds since 1970.
    since: Option<String>,
    /// The end, exclusive, in the same forms; by default now.
    until: Option<String>,
    /// Only the gateways of this region.
    region: Option<String>,
}

pub(in crate::http) async fn list(
    State(api): State<Api>,
    Query(query): Query<StopsQuery>,
) -> Result<Json<StopList>, Failure> {
    let (since, until) = times(query.since, query.until, present(&api).await?)?;
    let Stops(by_gateway) = Stops::within(&api, query.region.as_deref(), since..until).await?;

    let stops = by_gateway.iter().flat_map(|(gateway, times)| {
        times.iter().map(|time| StopRow {
            gateway: gateway.to_string(),
            from: rfc3339(time.start),
            until: rfc3339(time.end),
        })
    });
    Ok(Json(StopList { schema: StopList::SCHEMA.into(), stops: stops.collect() }))
}

/// For each gateway, the times from the stop of its readings to its return.
pub(super) struct Stops(BTreeMap<NodeId, Vec<Range<Wall>>>);

impl Stops {
    /// Those that reach into a period, in one region or in all. One that lasts ends now.
    pub(super) async fn within(api: &Api, region: Option<&str>, period: Range<Wall>) -> Result<Self, Failure> {
        let (view, now) = api.node.inspect(|node, now| (members::view(node, now), now.wall)).await?;
        let mut events = api.events.list(|event| event.is_about_loss() || event.is_first_hand());
        events.sort_by_cached_key(|event| event.time.wall());

        let stopped_time = |outage: GatewayOutage| {
            let time = outage.loss().stopped..outage.end.unwrap_or(now);
            (!time.is_empty() && time.start < period.end && period.start < time.end).then_some(time)
        };
        let mut history = ClusterHistory::new(api, Wall::default());
        let mut stops = BTreeMap::<_, Vec<_>>::new();
        for member in view.members.iter().filter(|it| region.is_none_or(|region| it.region.as_str() == region)) {
            for outage in
                GatewayOutage::all_of(member, &events).into_iter().filter(|outage| stopped_time(*outage).is_some())
            {
                if let Some(time) = stopped_time(dated_by_readings(&mut history, member, outage).await?) {
                    stops.entry(member.node.clone()).or_default().push(time);
                }
            }
        }
        Ok(Self(stops))
    }

    /// Whether the readings of any gateway had stopped at a time.
    pub(super) fn has_any_at(&self, time: Wall) -> bool {
        self.0.values().flatten().any(|stop| stop.contains(&time))
    }

    /// Whether a gateway's readings had stopped at a time.
    pub(super) fn contains(&self, gateway: &NodeId, time: Wall) -> bool {
        self.0.get(gateway).is_some_and(|stops| stops.iter().any(|stop| stop.contains(&time)))
    }
}

/// Lets a gateway's own crash begin after the readings that have followed its last sign of life. Without any, it begins
/// as late as it can have, so that a reboot stops no readings.
pub(super) async fn dated_by_readings(
    history: &mut ClusterHistory<'_>,
    member: &MemberView,
    outage: GatewayOutage,
) -> Result<GatewayOutage, Failure> {
    if !outage.is_dated_early {
        return Ok(outage);
    }

    let end_of = |part: u32| outage.start + SIGN_OF_LIFE_INTERVAL / PARTS * part;
    for part in (1..=PARTS).rev() {
        if latest::has_measured(history, member, end_of(part - 1)..end_of(part)).await? {
            return Ok(GatewayOutage { start: end_of(part), ..outage });
        }
    }
    Ok(GatewayOutage { start: end_of(PARTS), ..outage })
}
