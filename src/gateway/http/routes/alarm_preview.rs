//! `GET /v1/rules/preview`: what an alarm would watch, and whether its limit can be compared with that.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::alarm_subjects::{NAMED_MAX, Subject, Subjects};
use crate::http::state::Api;
use sensorctl_api::effective_rules::{AlarmPreview, WatchedValue};
use sensorctl_core::data::alarm::rule::Rule;
use sensorctl_fusion::units::{self, Conversion};

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PreviewQuery {
    /// The rooms, as in the rule.
    group: Option<String>,
    /// Their quantity, as in the rule.
    quantity: Option<String>,
    /// The sensors, as in the rule.
    sensor: Option<String>,
    /// The gateways, as in the rule.
    gateway: Option<String>,
    /// The watched regions, as in the rule.
    region: Option<String>,
    /// The condition, unless it is a limit.
    when: Option<String>,
    /// The regions in which the rule applies, separated by commas; all if absent.
    regions: Option<String>,
    /// The unit of the limit; empty for none. If absent, the gateway chooses one.
    unit: Option<String>,
    /// The unit to choose, if it can be compared with any watched value.
    preferred_unit: Option<String>,
}

pub(super) async fn preview(
    State(api): State<Api>,
    Query(query): Query<PreviewQuery>,
) -> Result<Json<AlarmPreview>, Failure> {
    let keys = keys_of(&query)?;
    let subjects = Box::pin(Subjects::of(&api)).await?;
    let watched = subjects.of_alarm(&keys);

    let has_limit = query.when.is_none();
    let unit = match query.unit {
        _ if !has_limit => None,
        Some(unit) => Some(unit).filter(|unit| !unit.trim().is_empty()),
        None => choose_unit(&watched, query.preferred_unit),
    };
    let usual = choose_unit(&watched, None);
    let has_mixed_units = has_limit && unit.is_none() && usual.is_some_and(|unit| refusal(&watched, &unit).is_some());

    let mut silent = subjects.silent_regions(&keys);
    silent.retain(|region| !api.keyring.roster().is_region_closed(region));

    Ok(Json(AlarmPreview {
        schema: AlarmPreview::SCHEMA.into(),
        count: watched.len() as u64,
        first: watched.iter().take(NAMED_MAX).map(row).collect(),
        silent: silent.iter().map(ToString::to_string).collect(),
        refusal: unit.as_deref().and_then(|unit| refusal(&watched, unit)),
        unit,
        has_mixed_units,
    }))
}

/// Refuses alarms whose `unit` cannot be compared with a value that they watch: they would ring at once.
pub(super) async fn check_units(api: &Api, alarms: Vec<Map<String, Value>>) -> Result<(), Failure> {
    if alarms.is_empty() {
        return Ok(());
    }

    let subjects = Box::pin(Subjects::of(api)).await?;
    let refused = alarms.iter().find_map(|keys| refusal(&subjects.of_alarm(keys), keys.get("unit")?.as_str()?));
    refused.map_or(Ok(()), |why| Err(Failure::bad_request(why)))
}

/// The keys of a rule with this subject. What it watches does not depend on its name or its limit.
fn keys_of(query: &PreviewQuery) -> Result<Map<String, Value>, Failure> {
    let PreviewQuery { group, quantity, sensor, gateway, region, when, regions, .. } = query;
    let given = [
        ("group", group),
        ("quantity", quantity),
        ("sensor", sensor),
        ("gateway", gateway),
        ("region", region),
        ("when", when),
    ];
    let mut keys: Map<String, Value> =
        given.into_iter().filter_map(|(key, text)| Some((key.to_owned(), text.clone()?.into()))).collect();
    keys.insert("name".into(), "preview".into());
    if when.is_none() {
        keys.insert("above".into(), 0.into());
    }

    let rule: Rule = serde_json::from_value(keys.clone().into()).map_err(Failure::bad_request)?;
    rule.check().map_err(Failure::bad_request)?;
    if let Some(regions) = regions {
        keys.insert("regions".into(), regions.split(',').map(str::trim).collect());
    }
    Ok(keys)
}

fn row(Subject { name, measured, .. }: &Subject<'_>) -> WatchedValue {
    WatchedValue {
        name: name.clone(),
        value: measured.and_then(|measured| measured.value),
        sigma: measured.and_then(|measured| measured.sigma),
        unit: measured.and_then(|measured| measured.unit).map(str::to_owned),
    }
}

/// The preferred unit if it fits any watched value, or nothing is watched. Otherwise the most common one.
fn choose_unit(watched: &[Subject<'_>], preferred: Option<String>) -> Option<String> {
    let mut counts = BTreeMap::new();
    for unit in watched.iter().filter_map(|subject| subject.measured?.unit) {
        *counts.entry(unit).or_default() += 1;
    }

    let fits = |preferred: &String| watched.is_empty() || counts.keys().any(|unit| is_comparable(unit, preferred));
    preferred.filter(fits).or_else(|| units::common(counts.iter().map(|(unit, count)| (*unit, *count))))
}

/// Why a limit in this unit is refused. A value without a unit is compared with any limit.
fn refusal(watched: &[Subject<'_>], unit: &str) -> Option<String> {
    let mut with_units = watched.iter().filter_map(|subject| Some((&subject.name, subject.measured?.unit?)));
    let (name, theirs) = with_units.find(|(_, theirs)| !is_comparable(theirs, unit))?;
    Some(format!(
        "a limit in {unit} cannot be compared with {name}, which is in {theirs}; choose another unit, or one quantity"
    ))
}

fn is_comparable(of_value: &str, of_limit: &str) -> bool {
    Conversion::between(Some(of_value), of_limit).is_ok()
}
