//! `/metrics`: readings, estimates, faults, alarms and counters for Prometheus.

use std::collections::BTreeSet;

use axum::extract::State;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::fusion::EstimateView;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::health_metrics;
use crate::http::state::Api;
use crate::membership::regions::Regions;
use crate::status::freshness::FreshnessInput;
use crate::status::members;
use crate::status::rooms::is_automatic;
use sensorctl_core::data::state::entry::{Entry, Key, KeyRef, Value};
use sensorctl_core::node::Node;
use sensorctl_fusion::estimate::Estimate;
use sensorctl_fusion::groups::Groups;
use sensorctl_runtime::telemetry::{alarms, fusion, readings};
use sensorctl_values::id::RegionId;
use sensorctl_values::reading::{Quality, Reading};

#[derive(Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MetricsQuery {
    /// Whose readings are included; by default the gateway's own.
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
    let _turn = api.answers.turn().await;
    let stored = readings_of(&api, query.readings).await?;
    let mut calibrated = BTreeSet::new();
    let subjects = |groups: &Groups| {
        calibrated = calibrated_channels(groups);
        groups.subjects_beyond_readings()
    };
    let views = api.fuser.estimates_of(subjects, false).await?;
    let estimates = exported(views, &calibrated);

    let (view, fired) =
        api.node.inspect(|node, now| (node.view(now), node.alarms().cloned().unwrap_or_default())).await?;
    let params = api.node.params();
    let own = view.rules_reports.get(&params.node).and_then(|report| report.read().ok()).unwrap_or_default();
    let text = readings::text(stored)
        + &fusion::text(estimates, &api.intake.standing_faults())
        + &alarms::text(params.region.as_str(), &fired, &own)
        + &health_metrics::text(&api).await?
        + &api.node.metrics().text(&view);
    let form = [(header::CONTENT_TYPE, "application/openmetrics-text; version=1.0.0; charset=utf-8")];
    Ok((form, text).into_response())
}

/// The estimates that outputs send too: all but those that only repeat the reading of a lone sensor.
fn exported(views: Vec<EstimateView>, calibrated: &BTreeSet<(RegionId, String)>) -> Vec<Estimate> {
    let adds_to_readings = |view: &EstimateView| {
        let Estimate { subject, n, stale, .. } = &view.estimate;
        let is_calibrated = |region: &RegionId| calibrated.contains(&(region.clone(), subject.quantity.clone()));
        !is_automatic(view) || n + stale > 1 || subject.region.as_ref().is_some_and(is_calibrated)
    };
    views.into_iter().filter(adds_to_readings).map(|view| view.estimate).collect()
}

/// The channels, by region, of the sensors that have a calibration record.
fn calibrated_channels(groups: &Groups) -> BTreeSet<(RegionId, String)> {
    if groups.rules().params().sensors.iter().all(|rule| !rule.has_record()) {
        return BTreeSet::new();
    }

    let calibrated = groups.sensors().filter_map(|(sensor, time)| {
        let (_, region) = groups.of(sensor).first()?;
        groups.rules().calibration(region, &sensor.node, &sensor.channel, time)?;
        Some((region.clone(), sensor.channel.as_str().to_owned()))
    });
    calibrated.collect()
}

/// The latest readings. Those that have stopped are not good.
async fn readings_of(api: &Api, whose: Whose) -> Result<Vec<(Key, Reading)>, Failure> {
    let rules = api.node.rules().get();
    let copied = api.node.inspect(move |node, now| {
        let freshness = FreshnessInput::of(node, &members::view(node, now), rules, now);
        (stored_values(node, whose), Regions::known_to(node), freshness)
    });
    let (values, regions, freshness) = copied.await?;
    let freshness = freshness.finish();

    let readings = values.into_iter().filter_map(|(key, value)| {
        let mut reading = value.reading()?;
        let region = regions.get(&key.origin).unwrap_or(&api.node.params().region);
        if freshness.of_reading(region, &key, &reading).is_some() {
            reading.quality = Quality::Bad;
        }
        Some((key, reading))
    });
    Ok(readings.collect())
}

fn stored_values(node: &Node, whose: Whose) -> Vec<(Key, Value)> {
    let copy = |(key, entry): (KeyRef<'_>, &Entry)| (key.to_key(), entry.value.clone());
    let replica = node.replica();
    match whose {
        Whose::Own => replica.of_origin(&node.params().node).map(copy).collect(),
        Whose::All => replica.iter().filter(|(key, _)| node.gets_readings_of(key.origin)).map(copy).collect(),
        Whose::None => Vec::new(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_fusion::groups::GroupKey;
    use sensorctl_fusion::params::{FusionParams, GroupRule, Rules, SensorRule};
    use sensorctl_values::reading::Reading;
    use sensorctl_values::time::Wall;

    #[test]
    fn a_room_of_one_sensor_and_a_calibrated_sensor_have_estimates_and_a_lone_sensor_has_none() {
        let room = GroupRule { name: "freezer".into(), channels: vec!["chest/temp".into()], ..GroupRule::default() };
        let record = SensorRule { sensors: "lab/temp".into(), offset: Some(0.5), ..SensorRule::default() };
        let params = FusionParams { groups: vec![room], sensors: vec![record], ..FusionParams::default() };
        let mut groups = Groups::new(Rules::new(params).unwrap());
        let (region, now) = (RegionId::new("main").unwrap(), Wall::from_millis(1_700_000_000_000));
        for sensor in ["a:chest/temp", "a:lab/temp", "a:lone/temp", "a:hall/temp", "b:hall/temp"] {
            let (node, channel) = sensor.split_once(':').unwrap();
            groups.put(&region, &node.parse().unwrap(), &channel.parse().unwrap(), &Reading::new(20.0, now));
        }

        // A failed sensor has no unit, and still counts in the estimate of its channel.
        let cellar = "cellar/temp".parse().unwrap();
        let warm = Reading { unit: Some("°C".into()), ..Reading::new(20.0, now) };
        let failed = Reading { value: None, quality: Quality::Bad, ..Reading::new(0.0, now) };
        groups.put(&region, &"a".parse().unwrap(), &cellar, &warm);
        groups.put(&region, &"b".parse().unwrap(), &cellar, &failed);

        let estimates_of = |subjects: Vec<(GroupKey, Option<RegionId>)>| {
            let estimates = subjects.iter().map(|(key, region)| groups.estimate(key, region.as_ref(), now));
            exported(estimates.map(|it| EstimateView::plain(&it)).collect(), &calibrated_channels(&groups))
        };
        let estimates = estimates_of(groups.subjects_beyond_readings());

        let names: Vec<_> = estimates.iter().map(|it| (&*it.subject.group, &*it.subject.quantity)).collect();
        assert_eq!(names, [("main", "cellar/temp"), ("main", "hall/temp"), ("main", "lab/temp"), ("freezer", "temp")]);
        assert_eq!(estimates, estimates_of(groups.subjects()));
        assert_eq!(groups.subjects_beyond_readings().len(), estimates.len(), "nothing else is estimated");
    }
}
