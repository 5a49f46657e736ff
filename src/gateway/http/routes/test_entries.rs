//! `POST /v1/probes` measures how long an entry of this gateway takes to each other one. `GET /v1/probes` says who should get it.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::error::Failure;
use crate::http::extract::{JsonBody, Query};
use crate::http::remote::regions;
use crate::http::routes::commands::parse;
use crate::http::state::Api;
use sensorctl_api::endpoints;
use sensorctl_api::test_entries::{
    TargetState, TestEntryArrival, TestEntryRequest, TestEntryResult, TestEntryTarget, TestEntryTargets,
};
use sensorctl_core::cluster::test_entries::TIMEOUT_MAX;
use sensorctl_core::data::state::entry::Scope;
use sensorctl_core::interface::message::test_entry::Arrival;
use sensorctl_core::interface::view::Liveness;
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Now;

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct TargetsQuery {
    /// Only the gateways of this gateway's region.
    #[serde(default)]
    local: bool,
}

pub(super) async fn send(
    State(api): State<Api>,
    JsonBody(TestEntryRequest { wait_for, timeout_ms }): JsonBody<TestEntryRequest>,
) -> Result<Json<TestEntryResult>, Failure> {
    let timeout = Duration::from_millis(timeout_ms);
    if timeout.is_zero() || timeout > TIMEOUT_MAX {
        let why = format!("timeout_ms is {timeout_ms}, and must be between 1 and {}", TIMEOUT_MAX.as_millis());
        return Err(Failure::bad_request(why));
    }

    let mut silent = wait_for.iter().map(|name| parse(name)).collect::<Result<BTreeSet<NodeId>, _>>()?;
    let arrivals = api.send_test_entry(silent.iter().cloned().collect(), timeout).await?;
    for arrival in &arrivals {
        silent.remove(&arrival.node);
    }

    Ok(Json(TestEntryResult {
        schema: TestEntryResult::SCHEMA.into(),
        arrivals: arrivals.into_iter().map(row).collect(),
        silent: silent.iter().map(NodeId::to_string).collect(),
    }))
}

fn row(Arrival { node, region, from, round_trip_us, after_us, error_us, repaired, .. }: Arrival) -> TestEntryArrival {
    let node = node.to_string();
    let region = region.to_string();
    let from = from.map(|from| from.to_string());
    TestEntryArrival { node, region, from, round_trip_us, after_us, error_us, repaired }
}

pub(super) async fn targets(
    State(api): State<Api>,
    Query(TargetsQuery { local }): Query<TargetsQuery>,
) -> Result<Json<TestEntryTargets>, Failure> {
    let params = api.node.params();
    let (known, closed, has_regions) =
        api.node.inspect(|node, now| (known_to(node, now), node.roster().is_closed(), node.top().is_some())).await?;
    let regional = has_regions && params.scope == Scope::Region;

    let mut gateways = known;
    let mut silent = Vec::new();
    let mut metered = Vec::new();
    let mut filtered = Vec::new();
    if local || regional {
        gateways.retain(|_, target| target.region.as_deref() == Some(params.region.as_str()));
    } else {
        // If a region does not replicate its readings, other regions know only its voters.
        let mut others = regions::others(&api).await?;
        // A metered region gets no readings of others, and so no test entries.
        for region in others.extract_if(.., |region| region.is_metered) {
            metered.push(region.id.to_string());
            filtered.extend((!region.pays_for_traffic).then(|| region.id.to_string()));
        }
        gateways.retain(|_, target| target.region.as_ref().is_none_or(|region| !metered.contains(region)));

        others.retain(|region| region.keeps_readings);
        let call = |_: &RegionId| endpoints::TEST_ENTRY_TARGETS.with("local", true);
        let survey = regions::ask(&api, others, regions::ALL_TIME, regions::TIMEOUT, call).await;
        silent.extend(survey.silent.iter().map(|(region, why)| format!("{region}: {why}")));
        let theirs = survey.answers.into_iter().flat_map(|(_, _, theirs)| theirs.gateways);
        gateways.extend(theirs.map(|target| (target.node.clone(), target)));
    }

    let schema = TestEntryTargets::SCHEMA.into();
    let writer = params.node.to_string();
    Ok(Json(TestEntryTargets {
        schema,
        writer,
        regional,
        closed,
        gateways: gateways.into_values().collect(),
        silent,
        metered,
        filtered,
    }))
}

/// All gateways that a node knows of. The voter lists and the roster supply gateways that have been down so long that
/// their entries have expired.
fn known_to(node: &Node, now: Now) -> BTreeMap<String, TestEntryTarget> {
    let view = node.view(now);
    let only_region = view.top.is_none().then_some(&node.params().region);
    let on_roster = node.roster().lines().filter(|(_, line)| line.holds() && node.roster().is_closed());
    let on_roster = on_roster.filter_map(|(_, line)| line.assignment());
    let on_roster = on_roster.map(|assignment| (&assignment.node, assignment.region.as_ref().or(only_region)));
    let voters =
        view.regions.iter().flat_map(|region| region.voters.iter().map(|voter| (&voter.node, Some(&region.id))));
    let unseen = on_roster.chain(voters).map(|(name, region)| (name, region, TargetState::Unknown));

    let members = view.members.iter().map(|member| {
        let state = match member.liveness {
            Liveness::Dead => TargetState::Offline,
            Liveness::Left => TargetState::Left,
            Liveness::Alive | Liveness::Suspect => TargetState::Online,
        };
        (&member.node, Some(&member.region), state)
    });

    // Members come last, so that they replace what the roster and the voter lists say.
    let mut known = BTreeMap::new();
    for (name, region, state) in unseen.chain(members) {
        let is_removed = region.is_some_and(|region| view.regions.iter().all(|other| other.id != *region));
        if is_removed && state != TargetState::Online {
            known.remove(name.as_str());
        } else {
            let region = region.map(RegionId::to_string);
            known.insert(name.to_string(), TestEntryTarget { node: name.to_string(), region, state });
        }
    }
    known
}
