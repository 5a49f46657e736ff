//! `GET /v1/events`: what happened in the cluster, as the gateway that answers saw it.

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::events::{Event, EventList};
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::history::{moment, time};
use crate::http::state::Api;

/// Default and maximum number of events per response.
const LIMIT: usize = 100;
const LIMIT_MAX: usize = 5000;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct EventsQuery {
    /// Only events with a higher number than this.
    since: Option<u64>,
    from: Option<String>,
    to: Option<String>,
    limit: Option<usize>,
    /// Only events about this group.
    room: Option<String>,
    /// Only events about sensors with this channel.
    channel: Option<String>,
    /// False leaves out the events about keys and tokens.
    access: Option<bool>,
}

pub(super) async fn events(
    State(api): State<Api>,
    Query(query): Query<EventsQuery>,
) -> Result<Json<EventList>, Failure> {
    let now = api.node.clock().now().wall;
    api.audit.catch_up(&api.keyring.roster(), now);

    let from = time("from", query.from, now)?;
    let to = time("to", query.to, now)?;
    let is_selected = |event: &Event| {
        let at = moment(&event.time, now);
        query.since.is_none_or(|since| event.id > since)
            && (query.room.is_none() || query.room == event.room)
            && (query.channel.is_none() || query.channel == event.channel)
            && (query.access != Some(false) || !event.is_about_access())
            && from.is_none_or(|from| at.is_some_and(|at| at >= from))
            && to.zip(at).is_none_or(|(to, at)| at < to)
    };

    let limit = query.limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);
    let events = match query.since {
        None => api.events.newest(limit, is_selected),
        Some(_) => api.events.list(is_selected).into_iter().take(limit).collect(),
    };
    Ok(Json(EventList { schema: EventList::SCHEMA.into(), answered_by: api.node.params().node.to_string(), events }))
}
