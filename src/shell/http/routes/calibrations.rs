//! `GET /v1/calibrations`: the calibration records that the rules give to sensors, and whether they still hold.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::rejection::QueryRejection;
use axum::extract::{Query, State};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::api::calibrations::{CalibrationRow, Calibrations};
use crate::api::model::ReadingRow;
use crate::fusion::EstimateFilter;
use crate::http::error::Failure;
use crate::http::routes::readings;
use crate::http::state::Api;
use sensorctl_core::fusion::calibration::Record;
use sensorctl_core::fusion::params::{Rules, SensorRule};
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::id::{Channel, NodeId, RegionId};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CalibrationsQuery {
    pattern: Option<String>,
}

pub(super) async fn list(
    State(api): State<Api>,
    query: Result<Query<CalibrationsQuery>, QueryRejection>,
) -> Result<Json<Calibrations>, Failure> {
    let Query(query) = query.map_err(|error| Failure::bad_request(error.body_text()))?;
    let calibrations = matching(&api, query.pattern.as_deref(), false).await?;
    Ok(Json(Calibrations { schema: "sensorctl/calibrations/v1".to_owned(), calibrations }))
}

/// The records of this gateway's own sensors; none once its node has stopped.
pub(super) async fn own(api: &Api) -> Vec<CalibrationRow> {
    matching(api, Some(&format!("{}:**", api.node.params().node)), true).await.unwrap_or_default()
}

/// With `here`, other regions are not asked.
async fn matching(api: &Api, pattern: Option<&str>, here: bool) -> Result<Vec<CalibrationRow>, Failure> {
    readings::parse_pattern(pattern)?;
    let rules = api.node.rules().get();
    if !rules.params().sensors.iter().any(SensorRule::has_record) {
        return Ok(Vec::new());
    }
    let query = serde_json::from_value(serde_json::json!({ "pattern": pattern, "here": here }));
    let Json(latest) = readings::list(State(api.clone()), Ok(Query(query.expect("these are its fields")))).await?;
    let contradicting = contradicting(api, &rules).await?;
    Ok(latest.readings.into_iter().filter_map(|reading| row(&rules, reading, &contradicting)).collect())
}

/// The sensors that a reference of their group contradicts, by more than their records allow; each with the reason.
async fn contradicting(api: &Api, rules: &Rules) -> Result<BTreeMap<Sensor, String>, Failure> {
    let mut found = BTreeMap::new();
    if !rules.params().sensors.iter().any(|rule| rule.reference == Some(true)) {
        return Ok(found);
    }
    for shown in api.fuser.estimates(&EstimateFilter::default(), true).await? {
        let estimate = &shown.estimate;
        let (true, Some(truth), Some(region)) = (estimate.reference, estimate.value, &estimate.subject.region) else {
            continue;
        };
        for part in shown.contributions.iter().filter(|part| part.reason.is_none() && part.weight == 0.0) {
            let Some((value, sigma)) = part.value.zip(part.sigma).filter(|_| estimate.kind.is_amount()) else {
                continue;
            };
            let rule = rules.calibration(region, &part.sensor.node, &part.sensor.channel);
            let shared = rule.and_then(|rule| rule.shared_sigma).unwrap_or(0.0);
            let sigmas = (value - truth).abs() / sigma.hypot(shared).hypot(estimate.sigma.unwrap_or(0.0));
            if sigmas > rules.params().coverage {
                let side = if value > truth { "above" } else { "below" };
                found.insert(part.sensor.clone(), format!("{sigmas:.0} sigma {side} the reference"));
            }
        }
    }
    Ok(found)
}

fn row(rules: &Rules, reading: ReadingRow, contradicting: &BTreeMap<Sensor, String>) -> Option<CalibrationRow> {
    let sensor = Sensor { node: NodeId::new(&reading.node).ok()?, channel: Channel::new(&reading.channel).ok()? };
    let rule = rules.calibration(&RegionId::new(&reading.region).ok()?, &sensor.node, &sensor.channel)?;
    let record = Record::of(rule);
    let broken = reading.note.filter(|note| note.starts_with("drift:")).or_else(|| contradicting.get(&sensor).cloned());
    let outside = reading.value.filter(|value| record.is_extrapolated(*value)).and(record.range);
    let outside =
        outside.map(|[low, high]| format!("the value is far outside the calibrated range of {low} to {high}"));
    Some(CalibrationRow {
        node: reading.node,
        channel: reading.channel,
        unit: reading.unit,
        offset: record.offset,
        gain: record.gain,
        scatter: record.scatter,
        shared_sigma: record.shared_sigma,
        range: record.range,
        date: rule.date.clone(),
        origin: rule.origin.clone(),
        corrected: reading.value.map(|value| record.correct(value)),
        holds: broken.is_none(),
        note: broken.or(outside),
    })
}
