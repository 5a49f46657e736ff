//! `POST /v1/alarms/try`: chooses the rules of a [`Backtest`], and gives it the cluster's history.

use std::collections::{BTreeMap, BTreeSet};

use axum::Json;
use axum::extract::State;
use tokio::sync::Semaphore;

use crate::api::backtest::{BacktestReport, BacktestRequest};
use crate::api::history_page::Page;
use crate::api::rfc3339;
use crate::history::backtest::{Backtest, EXCURSIONS_MAX, PageSource, ScopedRule};
use crate::history::local::{HistoryRequest, Rows};
use crate::history::parse_time;
use crate::http::error::Failure;
use crate::http::extract::JsonBody;
use crate::http::history::page;
use crate::http::routes::history::{present, times};
use crate::http::routes::readings::parse_pattern;
use crate::http::routes::rules;
use crate::http::state::Api;
use crate::names::covering_pattern;
use sensorctl_core::alarm::rule::Rule;
use sensorctl_core::fusion::params::Rules;
use sensorctl_core::fusion::partial::Sensor;
use sensorctl_core::ledger::rules::{ALARM, RuleSet};
use sensorctl_core::node::Node;
use sensorctl_core::reading::Reading;
use sensorctl_core::series::Span;
use sensorctl_core::time::Wall;

/// Rules with more different patterns than this share one pass over all sensors.
const PASSES_MAX: usize = 16;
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
    let mut history = ClusterHistory { api: &api, since, silent: BTreeSet::new(), notes: BTreeSet::new() };
    let (agreed, view) = api.node.inspect(|node, now| (node.newest_rules().clone(), node.view(now))).await?;
    let members: Vec<_> = view.members.into_iter().map(|member| (member.node, member.region)).collect();
    let alarms = if let Some(text) = request.text {
        let mut set = RuleSet { tables: rules::parse(text, "rules").await?.tables, ..RuleSet::default() };
        history.notes.extend(rules::resolve_names(&api, &agreed.tables, &mut set.tables).await?);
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
    let newest = api.node.inspect(|node, _| newest_readings(node)).await?;
    let backtest = Backtest { period: since..until, fusion, in_use, newest, regions: members.into_iter().collect() };
    for (pattern, alarms) in by_pattern(alarms, &backtest.fusion)? {
        backtest.run(&mut history, &parse_pattern(Some(&pattern))?, &alarms, &mut report).await?;
    }
    if report.rang.len() > EXCURSIONS_MAX {
        let why = format!("the alarms would have rung more than {EXCURSIONS_MAX} times");
        return Err(Failure::refused(why).hint("choose a shorter period, or give the rules a `for`"));
    }
    if !history.silent.is_empty() {
        // The readings may exist where nobody could be asked.
        report.unmatched.clear();
        report.gaps.clear();
    }
    history.notes.extend(report.notes);
    Ok(Json(BacktestReport { silent: Vec::from_iter(history.silent), notes: Vec::from_iter(history.notes), ..report }))
}

fn alarms_of(set: &RuleSet) -> Vec<ScopedRule> {
    let alarms = set.tables.iter().filter(|table| table.kind == ALARM).filter_map(|table| {
        let rule: Rule = serde_json::from_value(table.keys.clone().into()).ok()?;
        Some((rule.check().ok()?, table.regions.clone()))
    });
    alarms.collect()
}

/// The agreed alarms of all regions, and those of files. Limits keep the units that they have here.
fn alarms_in_use(node: &Node) -> Vec<ScopedRule> {
    let mut own: BTreeMap<_, _> = node.alarm_rules().into_iter().map(|it| (it.rule().name.clone(), it)).collect();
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

fn newest_readings(node: &Node) -> BTreeMap<Sensor, Reading> {
    let readings = node.replica().iter().filter(|(key, _)| !key.channel.is_system()).filter_map(|(key, entry)| {
        Some((Sensor { node: key.origin.clone(), channel: key.channel.clone() }, entry.value.reading()?))
    });
    readings.collect()
}

/// Groups rules by a pattern that matches all sensors that they depend on.
fn by_pattern(alarms: Vec<ScopedRule>, fusion: &Rules) -> Result<BTreeMap<String, Vec<ScopedRule>>, Failure> {
    let mut passes = BTreeMap::<_, Vec<_>>::new();
    for (rule, regions) in alarms {
        let room = rule.one().and_then(|about| about.group).filter(|name| !fusion.is_derived(name));
        let of_room = room.and_then(|name| Some(covering_pattern(&fusion.rule_of(&name)?.channels)));
        let mut text = rule.rule().sensor.clone().or(of_room).unwrap_or_else(|| "**".to_owned());
        if let (Some(only), 1) = (regions.first(), regions.len()) {
            text = parse_pattern(Some(&text))?.for_region(only.as_str());
        }
        passes.entry(text).or_default().push((rule, regions));
    }
    if passes.len() > PASSES_MAX {
        passes = BTreeMap::from([("**".to_owned(), passes.into_values().flatten().collect())]);
    }
    Ok(passes)
}

/// The history of all gateways, and what its pages have said about their completeness.
struct ClusterHistory<'a> {
    api: &'a Api,
    /// What is missing before this time does not make the report incomplete.
    since: Wall,
    silent: BTreeSet<String>,
    notes: BTreeSet<String>,
}

impl PageSource for ClusterHistory<'_> {
    type Error = Failure;

    async fn page(&mut self, request: HistoryRequest) -> Result<(Rows, Option<Wall>), Failure> {
        let first_hour = Span::Hour.start(self.since);
        let is_warm_up = request.since < first_hour;
        let until = if is_warm_up { first_hour.min(request.until) } else { request.until };
        let Page { head, rows } = page(self.api, HistoryRequest { until, ..request }, false).await?;
        if !is_warm_up {
            self.silent.extend(head.silent);
            self.notes.extend(head.notes);
        }
        Ok((rows, head.next.as_deref().and_then(parse_time).or(Some(until))))
    }
}
