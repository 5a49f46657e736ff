//! `GET /v1/calibrations`: the calibration records that the rules give to sensors, and whether they still hold.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::fusion::EstimateFilter;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::remote;
use crate::http::routes::baselines::parse_sensor;
use crate::http::routes::readings;
use crate::http::state::Api;
use sensorctl_api::calibrations::{CalibrationRow, Calibrations, SensorRecords};
use sensorctl_api::model::ReadingRow;
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_core::data::ledger::rules::{GROUP, SENSOR};
use sensorctl_fusion::calibration::{KEYS, REPLACED, Record};
use sensorctl_fusion::params::{Rules, SensorRule};
use sensorctl_fusion::partial::Sensor;
use sensorctl_values::id::{Channel, NodeId, RegionId};
use sensorctl_values::reading::Reading;
use sensorctl_values::reading::note::Note;
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

const TIMEOUT: Duration = Duration::from_secs(4);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct CalibrationsQuery {
    /// Only the sensors that match this pattern of `sensorctl get`, such as `*:temp`.
    pattern: Option<String>,
}

pub(super) async fn list(
    State(api): State<Api>,
    Query(query): Query<CalibrationsQuery>,
) -> Result<Json<Calibrations>, Failure> {
    let calibrations = matching(&api, query.pattern.as_deref(), false).await?;
    Ok(Json(Calibrations { schema: Calibrations::SCHEMA.into(), calibrations }))
}

pub(super) async fn of_sensor(
    State(api): State<Api>,
    Path(sensor): Path<String>,
) -> Result<Json<SensorRecords>, Failure> {
    let key = parse_sensor(&sensor)?;
    let node = &key.origin;
    let channel = &key.channel;

    // The sensor's gateway may have records in its file. If it does not respond, use the local rules.
    if *node != api.node.params().node
        && let Ok(theirs) = remote::json(&api, node, &endpoints::SENSOR_RECORDS.at(&sensor), TIMEOUT).await
    {
        return Ok(Json(theirs));
    }

    let wanted = node.clone();
    let (info, now) = api.node.inspect(move |own, now| (remote::info_of(own, &wanted), now.wall)).await?;
    let region = info.map_or_else(|| api.node.params().region.clone(), |info| info.region);
    let rules = api.node.rules().get();
    let naming = rules.naming(&region, node, channel);

    let changes: VecSet<Wall> = naming.iter().map(|rule| rule.holds_from().unwrap_or_default()).collect();
    let mut records: Vec<_> =
        changes.into_iter().filter_map(|at| rules.calibration(&region, node, channel, at)).collect();
    records.dedup();

    let settings = naming.iter().filter(|rule| keys(rule).any(|(key, _)| key != "sensors" && !KEYS.contains(&&*key)));
    let settings = settings.map(|rule| format!("{SENSOR} {:?}", rule.sensors));
    let groups = rules.groups_of(node, channel).map(|(_, rule)| format!("{GROUP} {:?}", rule.name));

    Ok(Json(SensorRecords {
        schema: SensorRecords::SCHEMA.into(),
        time: rfc3339(now),
        records: records
            .into_iter()
            .map(|rule| keys(rule).filter(|(key, _)| KEYS.contains(&key.as_str())).collect())
            .collect(),
        rules: groups.chain(settings).collect(),
    }))
}

fn keys(rule: &SensorRule) -> serde_json::map::IntoIter {
    serde_json::to_value(rule).and_then(serde_json::from_value::<Map<String, Value>>).unwrap_or_default().into_iter()
}

/// The records of this gateway's own sensors; none once its node has stopped.
pub(super) async fn own(api: &Api) -> Vec<CalibrationRow> {
    matching(api, Some(&format!("{}:**", api.node.params().node)), true).await.unwrap_or_default()
}

/// With `here`, other regions are not asked.
async fn matching(api: &Api, pattern: Option<&str>, here: bool) -> Result<Vec<CalibrationRow>, Failure> {
    let pattern = readings::parse_pattern(pattern)?;
    let rules = api.node.rules().get();
    if !rules.params().sensors.iter().any(SensorRule::has_record) {
        return Ok(Vec::new());
    }

    let latest = readings::latest(api, pattern, here).await?;
    let now = api.node.inspect(|_, now| now.wall).await?;
    let contradicting = contradicting(api, &rules).await?;
    Ok(latest.readings.into_iter().filter_map(|reading| row(&rules, reading, &contradicting, now)).collect())
}

/// The sensors that a reference of their group contradicts, by more than their records allow; each with the reason.
async fn contradicting(api: &Api, rules: &Rules) -> Result<BTreeMap<Sensor, String>, Failure> {
    let mut found = BTreeMap::new();
    if !rules.params().sensors.iter().any(|rule| rule.reference == Some(true)) {
        return Ok(found);
    }

    for view in api.fuser.estimates(&EstimateFilter::default(), true).await? {
        let estimate = &view.estimate;
        let (true, Some(truth), Some(region)) = (estimate.reference, estimate.value, &estimate.subject.region) else {
            continue;
        };
        if !estimate.kind.is_amount() {
            continue;
        }

        for part in view.contributions.iter().filter(|part| part.reason.is_none() && part.weight == 0.0) {
            let Some((value, sigma)) = part.value.zip(part.sigma) else {
                continue;
            };
            let rule = rules.calibration(region, &part.sensor.node, &part.sensor.channel, part.time);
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

fn row(
    rules: &Rules,
    reading: ReadingRow,
    contradicting: &BTreeMap<Sensor, String>,
    now: Wall,
) -> Option<CalibrationRow> {
    let sensor = Sensor { node: NodeId::new(&reading.node).ok()?, channel: Channel::new(&reading.channel).ok()? };
    let region = RegionId::new(&reading.region).ok()?;
    let rule = rules.calibration(&region, &sensor.node, &sensor.channel, now)?;
    if rule.origin.as_deref() == Some(REPLACED) && rule.offset == Some(0.0) && rule.gain.is_none() {
        return None;
    }

    let latest = reading.value.map(|value| Reading { unit: reading.unit.clone(), ..Reading::new(value, now) });
    let record = Record::of(rule);
    let broken =
        reading.note.filter(|note| Note::parse(note).is_drift()).or_else(|| contradicting.get(&sensor).cloned());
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
        corrected: latest.and_then(|latest| rules.calibrated(&region, &sensor.node, &sensor.channel, &latest)),
        holds: broken.is_none(),
        note: broken.or(outside),
    })
}
