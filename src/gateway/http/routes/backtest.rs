//! `POST /v1/alarms/try`: chooses the rules of a [`Backtest`], and gives it the cluster's history.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::State;
use tokio::sync::Semaphore;

use crate::fusion::EstimateFilter;
use crate::history::backtest::{Backtest, EXCURSIONS_MAX, ScopedRule};
use crate::history::members;
use crate::http::error::Failure;
use crate::http::extract::JsonBody;
use crate::http::history::past::{ClusterHistory, known_sensors};
use crate::http::routes::history::{present, times};
use crate::http::routes::rule_trial::alarms_of;
use crate::http::routes::rules;
use crate::http::state::Api;
use crate::membership::regions::Regions;
use crate::names::PASSES_MAX;
use sensorctl_api::backtest::{BacktestReport, BacktestRequest};
use sensorctl_api::rfc3339;
use sensorctl_core::data::ledger::rules::RuleSet;
use sensorctl_core::node::Node;
use sensorctl_fusion::params::Rules;
use sensorctl_values::id::RegionId;

/// The limit per process on backtests that run at a time.
static RUNNING: Semaphore = Semaphore::const_new(2);

pub(super) async fn run(
    State(api): State<Api>,
    JsonBody(request): JsonBody<BacktestRequest>,
) -> Result<Json<BacktestReport>, Failure> {
    let now = present(&api).await?;
    let (since, until) = times(request.since, request.until, now)?;
    let until = until.min(now);
    if since >= until {
        return Err(Failure::bad_request("the period is empty").hint("choose a start before its end, and before now"));
    }

    let _running = RUNNING.acquire().await.expect("the semaphore is never closed");
    let in_use = (*api.node.rules().get()).clone();
    let mut fusion = request.fusion.map_or_else(|| Ok(in_use.clone()), Rules::new).map_err(Failure::bad_request)?;
    let mut history = ClusterHistory::new(&api, since);
    let (agreed, view) = api.node.inspect(|node, now| (node.newest_rules().clone(), node.view(now))).await?;
    let members: Vec<_> = view.members.into_iter().map(|member| (member.node, member.region)).collect();
    let alarms = if let Some(text) = request.text {
        let mut set = RuleSet { tables: rules::parse(text, "rules").await?.tables, ..RuleSet::default() };
        history.completeness.notes.extend(rules::resolve_names(&api, &agreed.tables, &mut set.tables).await?);
        fusion = set.fusion(&fusion, &members).map_err(Failure::bad_request)?;
        alarms_of(&set)
    } else {
        api.node.inspect(|node, _| alarms_in_use(node)).await?
    };

    let (skipped, alarms): (Vec<_>, Vec<_>) = alarms.into_iter().partition(|(rule, _)| rule.watches_gateways());
    if alarms.is_empty() && skipped.is_empty() {
        return Err(Failure::refused("there is no alarm to try").hint("name a file that has an [[alarm]]"));
    }
    let mut report = BacktestReport {
        schema: BacktestReport::SCHEMA.into(),
        since: rfc3339(since),
        until: rfc3339(until),
        skipped: skipped.iter().map(|(rule, _)| rule.rule().name.clone()).collect(),
        ..BacktestReport::default()
    };

    let sensors = known_sensors(&api, vec!["**".to_owned()]).await?;
    let backtest = Backtest { period: since..until, fusion, in_use, sensors };
    for ((patterns, region), alarms) in by_scope(alarms, &backtest.fusion, &Regions::from_iter(members)) {
        let patterns = backtest.sensors.passes(&patterns, region.as_ref());
        backtest.run(&mut history, &patterns, &alarms, &mut report).await?;
    }
    if report.rang.len() > EXCURSIONS_MAX {
        let why = format!("the alarms would have rung more than {EXCURSIONS_MAX} times");
        return Err(Failure::refused(why).hint("choose a shorter period, or give the rules a `for`"));
    }

    let mut completeness = history.completeness;
    if !completeness.proves_gaps() {
        report.unmatched.clear();
        report.gaps.clear();
    }
    completeness.notes.extend(report.notes);
    let silent = Vec::from_iter(completeness.silent);
    Ok(Json(BacktestReport { silent, notes: Vec::from_iter(completeness.notes), ..report }))
}

/// The agreed alarms of all regions, and those of files. Limits keep the units that they have here.
fn alarms_in_use(node: &Node) -> Vec<ScopedRule> {
    let mut own: BTreeMap<_, _> = node
        .alarm_rules()
        .into_iter()
        .filter(|alarm| !alarm.is_built_in())
        .map(|alarm| (alarm.rule().name.clone(), alarm))
        .collect();
    let mut alarms = alarms_of(node.rules_in_use());
    for (rule, regions) in &mut alarms {
        if (regions.is_empty() || regions.contains(&node.params().region))
            && let Some(with_units) = own.remove(&rule.rule().name)
        {
            *rule = with_units;
        }
    }
    alarms.extend(own.into_values().map(|rule| (rule, BTreeSet::new())));
    alarms
}

/// Patterns of sensors, and the only region in which they are wanted.
type Scope = (Vec<String>, Option<RegionId>);

/// Groups rules by the sensors that they depend on.
fn by_scope(alarms: Vec<ScopedRule>, fusion: &Rules, known: &Regions) -> BTreeMap<Scope, Vec<ScopedRule>> {
    let mut passes = BTreeMap::<_, Vec<_>>::new();
    for (rule, regions) in alarms {
        let patterns = match &rule.rule().sensor {
            Some(pattern) => vec![pattern.clone()],
            None => {
                let group = rule.single_subject().and_then(|about| about.group);
                members::patterns(fusion, &EstimateFilter { group, ..EstimateFilter::default() }, known)
            }
        };
        let only_region = if regions.len() == 1 { regions.first().cloned() } else { None };
        passes.entry((patterns, only_region)).or_default().push((rule, regions));
    }

    if passes.len() > PASSES_MAX {
        return BTreeMap::from([((vec!["**".to_owned()], None), passes.into_values().flatten().collect())]);
    }
    passes
}
