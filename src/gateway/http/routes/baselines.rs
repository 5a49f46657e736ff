//! `/v1/baselines`: shows and resets the baselines that a gateway has learned for its sensors.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::http::error::Failure;
use crate::http::extract::{JsonBody, Query};
use crate::http::remote;
use crate::http::state::Api;
use sensorctl_api::baselines::{BaselineRow, Baselines, DiagnosisRow, SensorList};
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::node::Node;
use sensorctl_fusion::diagnosis::Baseline;
use sensorctl_values::id::{Channel, NodeId};

const TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct BaselinesQuery {
    /// The gateway that has the sensors; this one if absent.
    node: Option<String>,
    /// Only this channel.
    channel: Option<String>,
}

pub(super) async fn list(
    State(api): State<Api>,
    Query(query): Query<BaselinesQuery>,
) -> Result<Json<Baselines>, Failure> {
    let node = query.node.as_deref().map(NodeId::new).transpose().map_err(Failure::bad_request)?;
    let wanted = query.channel.as_deref().map(Channel::new).transpose().map_err(Failure::bad_request)?;
    if let Some(other) = node.filter(|node| *node != api.node.params().node) {
        let call = endpoints::BASELINES.with_some("channel", query.channel);
        return Ok(Json(remote::json(&api, &other, &call, TIMEOUT).await?));
    }

    let _turn = api.answers.turn().await;
    let latest = api.node.inspect(move |node: &Node, _| {
        let own = node.replica().of_origin(&node.params().node).filter(|(key, _)| !key.channel.is_system());
        let own = own.filter(|(key, _)| wanted.as_ref().is_none_or(|wanted| wanted == key.channel));
        own.map(|(key, entry)| (key.channel.clone(), entry.value.clone())).collect::<Vec<_>>()
    });

    let mut sensors = Vec::new();
    for (channel, value) in latest.await? {
        let Some(reading) = value.reading() else { continue };
        let baseline = api.intake.diagnoser().baseline(&channel).map(row);
        let mark = if reading.quality.is_good() { None } else { reading.note };
        if baseline.is_some() || mark.is_some() {
            sensors.push(DiagnosisRow { channel: channel.to_string(), unit: reading.unit, baseline, mark });
        }
    }
    Ok(Json(Baselines { schema: Baselines::SCHEMA.into(), node: api.node.params().node.to_string(), sensors }))
}

fn row(Baseline { offset, distance, limit, levels, is_complete, .. }: Baseline) -> BaselineRow {
    let is_known = limit > 0.0;
    let levels = is_known.then_some(levels);
    BaselineRow { offset, distance, limit: is_known.then_some(limit), levels, learning: !is_complete }
}

pub(super) async fn reset(State(api): State<Api>, Path(sensor): Path<String>) -> Result<Json<Value>, Failure> {
    reset_on_its_gateway(&api, &parse_sensor(&sensor)?).await?;
    Ok(Json(json!({ "schema": "sensorctl/baseline-reset/v1", "sensor": sensor })))
}

/// Clears a forgotten channel's fault marks, since it may be written again before its gateway notices the removal.
pub(super) async fn forget(api: &Api, key: &Key) {
    // Channels of gateways that are offline can be forgotten too.
    let _ = reset_on_its_gateway(api, key).await;
}

/// Like [`forget`], with one request for each gateway.
pub(super) async fn forget_many(api: &Api, mut keys: Vec<Key>) {
    keys.sort();
    for of_gateway in keys.chunk_by(|a, b| a.origin == b.origin) {
        let node = &of_gateway[0].origin;
        if *node == api.node.params().node {
            reset_own(api, of_gateway).await;
        } else {
            let sensors = of_gateway.iter().map(|key| format!("{node}:{}", key.channel)).collect();
            let request = endpoints::RESET_BASELINES.body(&SensorList { sensors }).request;
            let _ = remote::send(api, node, &request, TIMEOUT).await;
        }
    }
}

pub(super) async fn reset_many(
    State(api): State<Api>,
    JsonBody(list): JsonBody<SensorList>,
) -> Result<Json<Value>, Failure> {
    let keys = parse_sensors(&list)?;
    if let Some(other) = keys.iter().find(|key| key.origin != api.node.params().node) {
        return Err(Failure::bad_request(format!("ask {} for its own sensors", other.origin)));
    }
    reset_own(&api, &keys).await;
    Ok(Json(json!({ "schema": "sensorctl/baselines-reset/v1", "sensors": list.sensors })))
}

async fn reset_own(api: &Api, keys: &[Key]) {
    api.intake.diagnoser().reset(&Vec::from_iter(keys.iter().map(|key| key.channel.clone()))).await;
}

async fn reset_on_its_gateway(api: &Api, key: &Key) -> Result<(), Failure> {
    let node = &key.origin;
    if *node == api.node.params().node {
        reset_own(api, std::slice::from_ref(key)).await;
        return Ok(());
    }
    let request = endpoints::RESET_BASELINE.at(format!("{node}:{}", key.channel)).request;
    match remote::send(api, node, &request, TIMEOUT).await?.status() {
        StatusCode::OK => Ok(()),
        status => Err(Failure::new(status, ErrorKind::Refused, format!("{node} has not reset the baseline: {status}"))),
    }
}

pub(super) fn parse_sensors(SensorList { sensors }: &SensorList) -> Result<Vec<Key>, Failure> {
    if sensors.len() > SensorList::MAX {
        return Err(Failure::bad_request(format!(
            "at most {} sensors fit in a request; send several",
            SensorList::MAX
        )));
    }
    sensors.iter().map(|sensor| parse_sensor(sensor)).collect()
}

/// Reads `NODE:CHANNEL`.
pub(super) fn parse_sensor(text: &str) -> Result<Key, Failure> {
    let (node, channel) =
        text.split_once(':').ok_or_else(|| Failure::bad_request("write the sensor as NODE:CHANNEL"))?;
    Ok(Key::new(NodeId::new(node).map_err(Failure::bad_request)?, Channel::new(channel).map_err(Failure::bad_request)?))
}
