//! `/v1/silences`: begins and ends silences, which the cluster agrees on together with its rules.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::{Extension, Json};
use jiff::Timestamp;
use serde_json::{Map, Value};

use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::{JsonBody, Query};
use crate::http::routes::alarm_subjects::Subjects;
use crate::http::routes::alarms::silence_row;
use crate::http::routes::commands::parse_region;
use crate::http::routes::rule_changes::{ActorQuery, Change};
use crate::http::state::Api;
use sensorctl_api::rules::{NewSilence, RulesApplied, SilenceRow};
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_config::did_you_mean;
use sensorctl_core::data::alarm::silence::Silence;
use sensorctl_core::data::ledger::rules::ALARM;
use sensorctl_values::time::Wall;

const SILENCES_MAX: usize = 64;
/// A silence ends at most this long from now.
const AHEAD_MAX: Duration = Duration::from_secs(366 * 24 * 3600);

pub(super) async fn begin(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ActorQuery>,
    JsonBody(wanted): JsonBody<NewSilence>,
) -> Result<Json<RulesApplied>, Failure> {
    let change = Change::begin(&api, &caller, query).await?;
    let silence = silence(&wanted, &change)?;
    check_names(&api, &silence, &change).await?;
    let what = format!("silenced {:?} from {} until {}", silence.alarm, rfc3339(silence.from), rfc3339(silence.until));
    let mut next = change.base.next(change.base.tables.clone(), change.at, change.by.clone(), what);
    if next.silences.len() >= SILENCES_MAX {
        let why = format!("there are {SILENCES_MAX} silences, and no more are allowed");
        return Err(Failure::bad_request(why).hint("end some, or combine several into one with `*`"));
    }
    next.silences.push(silence);
    change.commit(next, endpoints::BEGIN_SILENCE.body(&wanted)).await.map(Json)
}

fn silence(wanted: &NewSilence, change: &Change<'_>) -> Result<Silence, Failure> {
    let NewSilence { alarm, about, region, from, for_ms, comment } = wanted.clone();
    let from = from.map(|text| {
        let time = text.parse::<Timestamp>().ok().and_then(|time| u64::try_from(time.as_millisecond()).ok());
        time.ok_or_else(|| Failure::bad_request(format!("`from` is {text:?}; write a time like 2026-01-31T12:00:00Z")))
    });
    let from = from.transpose()?.map_or(change.at, Wall::from_millis);
    let until = Wall::from_millis(from.as_millis().saturating_add(for_ms));
    if until <= change.at || until > change.at + AHEAD_MAX {
        return Err(Failure::bad_request("a silence must end in the future, and within a year"));
    }
    let region = region.as_deref().map(parse_region).transpose()?;
    let silence =
        Silence { id: change.base.number + 1, alarm, about, region, from, until, comment, by: change.by.clone() };
    silence.check().map_err(Failure::bad_request)?;
    Ok(silence)
}

/// Checks that a silence matches an alarm and a region. A typo would otherwise show only when people are paged.
async fn check_names(api: &Api, silence: &Silence, change: &Change<'_>) -> Result<(), Failure> {
    let (rules, view) = api.node.inspect(|node, now| (node.alarm_rules(), node.view(now))).await?;
    let agreed = change.base.tables.iter().filter(|table| table.kind == ALARM).map(|table| table.name());
    // Just after a start, the alarms of this gateway's file are in no checkpoint yet.
    let own = api.node.params().alarms.rules.iter().map(|rule| rule.name.as_str());
    let mut names: Vec<&str> = rules.iter().map(|rule| rule.rule().name.as_str()).chain(agreed).chain(own).collect();
    names.sort_unstable();
    names.dedup();
    if !names.iter().any(|name| silence.names(name)) {
        let why = format!("no alarm is called {:?}{}", silence.alarm, did_you_mean(&silence.alarm, &names));
        return Err(Failure::not_found(why).hint("write the name of an [[alarm]], or '*' for all"));
    }
    match silence.region.as_ref().filter(|region| view.regions.iter().all(|known| known.id != **region)) {
        Some(region) => {
            Err(Failure::not_found(format!("there is no region {region}")).hint("`sensorctl regions` lists them"))
        }
        None => Ok(()),
    }
}

/// The silences that would hold back an alarm with one of these sets of keys, now or later.
pub(super) async fn muting(
    api: &Api,
    change: &Change<'_>,
    mut alarms: Vec<Map<String, Value>>,
) -> Result<Vec<SilenceRow>, Failure> {
    let names = |silence: &Silence, keys: &Map<String, Value>| {
        change.at < silence.until && keys.get("name").and_then(Value::as_str).is_some_and(|name| silence.names(name))
    };
    alarms.retain(|keys| change.base.silences.iter().any(|silence| names(silence, keys)));
    if alarms.is_empty() {
        return Ok(Vec::new());
    }

    // A null removes its key.
    for keys in &mut alarms {
        keys.retain(|_, value| !value.is_null());
    }
    let subjects = Subjects::of(api).await?;
    let mutes =
        |silence: &&Silence| alarms.iter().any(|keys| names(silence, keys) && subjects.are_covered(keys, silence));
    Ok(change.base.silences.iter().filter(mutes).map(silence_row).collect())
}

pub(super) async fn end(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Query(query): Query<ActorQuery>,
) -> Result<Json<RulesApplied>, Failure> {
    let change = Change::begin(&api, &caller, query).await?;
    let silence = change.base.silences.iter().find(|silence| silence.id.to_string() == id && change.at < silence.until);
    let missing = || Failure::not_found(format!("there is no silence {id:?}")).hint("`sensorctl alarms` lists them");
    let Silence { id, alarm, .. } = silence.ok_or_else(missing)?;
    let what = format!("ended silence {id} of {alarm:?}");
    let mut next = change.base.next(change.base.tables.clone(), change.at, change.by.clone(), what);
    next.silences.retain(|silence| silence.id != *id);
    change.commit(next, endpoints::END_SILENCE.at(id)).await.map(Json)
}
