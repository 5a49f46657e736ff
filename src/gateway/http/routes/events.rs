//! `GET /v1/events`: what happened in the cluster, as the gateway that answers saw it, or as all gateways did.

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::cluster_events::{self, Filter, Part, Recorder, SelectedRegion, Sites};
use crate::http::routes::history::time;
use crate::http::state::Api;
use sensorctl_api::events::EventList;

/// Default and maximum number of events per response.
const LIMIT: usize = 100;
pub(super) const LIMIT_MAX: usize = cluster_events::LIMIT_MAX;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsQuery {
    /// Only events with a higher number than this.
    since: Option<u64>,
    /// Only events from this time on: a duration before now (`7d`), RFC 3339, or milliseconds since 1970.
    from: Option<String>,
    /// Only events before this time, in the same forms.
    to: Option<String>,
    /// The most events to return: 100 by default, and at most 5,000.
    limit: Option<usize>,
    /// Only events about this region or its gateways. With `cluster=true` it is asked even across a metered uplink, and
    /// only its own missing lists are named.
    region: Option<String>,
    /// Only events about this group.
    room: Option<String>,
    /// Only events about sensors with this channel.
    channel: Option<String>,
    /// False leaves out the events about keys and tokens.
    access: Option<bool>,
    /// Merge the lists of all gateways.
    #[serde(default)]
    cluster: bool,
    /// For a gateway that merges: only what this one adds about the `gateway` itself, about its `region`, or as a
    /// `witness` also about the losses of other regions.
    part: Option<Part>,
}

pub(super) async fn events(
    State(api): State<Api>,
    Query(query): Query<EventsQuery>,
) -> Result<Json<EventList>, Failure> {
    let now = api.node.clock().now().wall;
    api.audit.catch_up(&api.keyring.roster(), now);

    let region = match query.region {
        Some(name) => Some(SelectedRegion::find(&api, &name).await?),
        None => None,
    };
    let filter = Filter {
        region,
        from: time("from", query.from, now)?,
        to: time("to", query.to, now)?,
        room: query.room,
        channel: query.channel,
        has_access: query.access != Some(false),
        limit: query.limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX),
    };
    let params = api.node.params();
    let sites = match query.part {
        Some(Part::Witness) => api.node.inspect(|node, _| Sites::known_to(node)).await?,
        _ => Sites::default(),
    };
    let recorder = Recorder { gateway: &params.node, region: &params.region, sites: &sites };
    let is_selected = |event: &_| filter.selects(event) && query.part.is_none_or(|part| part.has(event, &recorder));

    let mut truncated = false;
    let events = match query.since {
        None => {
            let mut events = api.events.newest(filter.limit + 1, is_selected);
            truncated = events.len() > filter.limit || api.events.has_dropped_since(filter.from.unwrap_or_default());
            events.truncate(filter.limit);
            events
        }
        Some(_) if query.cluster => {
            return Err(Failure::bad_request("since is a number in one gateway's list; with cluster=true, use from"));
        }
        Some(since) => {
            api.events.list(|event| event.id > since && is_selected(event)).into_iter().take(filter.limit).collect()
        }
    };

    let own = EventList {
        schema: EventList::SCHEMA.into(),
        answered_by: params.node.to_string(),
        events,
        silent: Vec::new(),
        silent_regions: Vec::new(),
        truncated,
        metered: Vec::new(),
        notes: Vec::new(),
    };
    Ok(Json(if query.cluster { cluster_events::add_others(&api, own, &filter).await? } else { own }))
}
