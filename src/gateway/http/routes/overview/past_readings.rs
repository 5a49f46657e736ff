//! `GET /v1/overview/readings`: the latest readings as of a past time, judged as those of the present are.

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use super::rewind::Log;
use super::then;
use crate::history::Record;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::readings::answer_with;
use crate::http::state::Api;
use crate::status::members;
use sensorctl_api::model::{Forwarded, ReadingRow, Readings};
use sensorctl_api::rfc3339;
use sensorctl_core::data::state::entry::Key;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(in crate::http) struct PastQuery {
    /// The time, as `2026-01-31T12:00:00Z`, or `1h` for an hour ago.
    at: String,
}

pub(in crate::http) async fn readings(
    State(api): State<Api>,
    Query(query): Query<PastQuery>,
) -> Result<Json<Readings>, Failure> {
    let _turn = api.answers.past_turn(false).await;
    let known = api.node.inspect(|node, now| (members::view(node, now), node.history().is_some(), now.wall));
    let (mut view, has_history, now) = known.await?;
    let at = super::time(&query.at, now, has_history)?;

    let events = api.events.by_time();
    let measured = then::measured(&api, &mut view, &Log::around(&events, at), None, at).await?;
    let freshness = measured.freshness(&api, &view, at);

    let rows = measured.records.into_iter().map(|Record { region, sensor, reading, .. }| {
        let member = view.members.iter().find(|member| member.node == sensor.node);
        let key = Key::new(sensor.node, sensor.channel);
        ReadingRow {
            stopped: freshness.of_reading(&region, &key, &reading),
            unreachable: false,
            liveness: member.map(|member| member.liveness.into()),
            node: key.origin.to_string(),
            region: region.to_string(),
            channel: key.channel.to_string(),
            value: reading.value,
            unit: reading.unit,
            sigma: reading.sigma,
            quality: reading.quality.into(),
            note: reading.note,
            // The history keeps no stamps.
            stamp: format!("{}.0", reading.time.as_millis()),
            time: rfc3339(reading.time),
            age_ms: at.millis_after(reading.time).max(0) as u64,
        }
    });

    let mut rows = Vec::from_iter(rows);
    freshness.mark_unreachable(&mut rows);

    let forwarded = measured.missing.into_iter().map(|region| {
        let error = Some("no gateway that keeps its history answers".to_owned());
        Forwarded { region, node: None, readings: 0, newest_age_ms: None, error }
    });
    Ok(Json(Readings { forwarded: forwarded.collect(), ..answer_with(&api, rows) }))
}
