//! `/metrics`: readings, estimates, faults, alarms and counters for Prometheus.

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::fusion::EstimateFilter;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::state::Api;
use sensorctl_core::node::Node;
use sensorctl_core::reading::Reading;
use sensorctl_core::state::entry::{Entry, Key, KeyRef};
use sensorctl_runtime::telemetry::{alarms, fusion, readings};

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MetricsQuery {
    #[serde(default)]
    readings: Whose,
}

/// Whose readings are shown. Prometheus usually asks every gateway, so that each shows its own.
#[derive(Clone, Copy, Default, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
enum Whose {
    #[default]
    Own,
    All,
    None,
}

pub(super) async fn metrics(State(api): State<Api>, Query(query): Query<MetricsQuery>) -> Result<Response, Failure> {
    api.intake.drop_gone().await;
    let stored = api.node.inspect(move |node, _| stored_readings(node, query.readings)).await?;
    let estimates = api.fuser.estimates(&EstimateFilter::default(), false).await?;
    let estimates: Vec<_> = estimates.into_iter().map(|fused| fused.estimate).collect();
    let (view, fired) =
        api.node.inspect(|node, now| (node.view(now), node.alarms().cloned().unwrap_or_default())).await?;
    let params = api.node.params();
    let own = view.rules_reports.get(&params.node).and_then(|report| report.read().ok()).unwrap_or_default();
    let text = readings::text(&stored)
        + &fusion::text(&estimates, &api.intake.standing_faults())
        + &alarms::text(params.region.as_str(), &fired, &own)
        + &api.node.metrics().text(&view);
    let form = [(header::CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")];
    Ok((form, text).into_response())
}

fn stored_readings(node: &Node, whose: Whose) -> Vec<(Key, Reading)> {
    let read = |(key, entry): (KeyRef<'_>, &Entry)| Some((key.to_key(), entry.value.reading()?));
    let replica = node.replica();
    match whose {
        Whose::Own => replica.of_origin(&node.params().node).filter_map(read).collect(),
        Whose::All => replica.iter().filter(|(key, _)| node.gets_readings_of(key.origin)).filter_map(read).collect(),
        Whose::None => Vec::new(),
    }
}
