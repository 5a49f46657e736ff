//! `GET /v1/rules/effective` lists the rules in effect, and `GET /v1/rules/members` the sensors that groups match.

use std::sync::Arc;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::alarm_subjects::Subjects;
use crate::http::routes::readings;
use crate::http::state::Api;
use crate::offload::offload;
use crate::status::members;
use crate::status::regions::is_answering;
use crate::status::rules::Reports;
use sensorctl_api::effective_rules::{EffectiveRule, EffectiveRules, GroupMember, GroupMembers, ReceiverStatus};
use sensorctl_config::rules::keys_of;
use sensorctl_core::data::alarm::config::AlarmConfig;
use sensorctl_core::data::alarm::rule::CheckedRule;
use sensorctl_core::data::ledger::rules::{ALARM, GROUP, RuleSet, Table};
use sensorctl_core::data::ledger::rules_report::RulesReport;
use sensorctl_core::data::state::entry::Key;
use sensorctl_core::data::system;
use sensorctl_core::interface::view::View;
use sensorctl_core::node::Node;
use sensorctl_fusion::params::{FusionParams, GroupRule, Rules};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::vec_map::VecMap;

/// Longest list of patterns that is tried.
const PATTERNS_BYTES_MAX: usize = 4096;

#[derive(Deserialize, JsonSchema)]
pub(super) struct RulesQuery {
    /// Also list what each alarm watches.
    #[serde(default)]
    watches: bool,
}

pub(super) async fn list(
    State(api): State<Api>,
    Query(query): Query<RulesQuery>,
) -> Result<Json<EffectiveRules>, Failure> {
    let (set, view, mut configs) =
        api.node.inspect(|node, now| (node.newest_rules().clone(), node.view(now), alarm_configs(node))).await?;
    let receivers = configs.iter().flat_map(|(gateway, config)| receivers(&view, gateway, config)).collect();

    // Where files differ, the rule in use comes first, then the newest.
    let in_use = api.node.inspect(|node, _| node.alarm_rules()).await?;
    configs.sort_by_key(|(_, config)| std::cmp::Reverse(config.since));
    let mut alarms: Vec<_> = configs.iter().flat_map(|(_, config)| &config.rules).collect();
    alarms.sort_by_key(|rule| !in_use.iter().any(|used| used.rule() == *rule));
    let findings = Reports::of(&view).findings();
    let mut alarms = merge(&set, ALARM, &alarms);
    if let Some(keys) =
        built_in(&in_use).filter(|keys| alarms.iter().all(|rule| rule.keys.get("name") != keys.get("name")))
    {
        alarms.push(EffectiveRule { keys, agreed: false, in_file: false, built_in: true, watches: None });
    }

    if query.watches && !alarms.is_empty() {
        let subjects = Subjects::of(&api).await?;
        let watching = alarms
            .into_iter()
            .map(move |rule| EffectiveRule { watches: Some(subjects.watched_by(&rule.keys)), ..rule });
        alarms = offload(async move { watching.collect() }).await;
    }

    Ok(Json(EffectiveRules {
        schema: EffectiveRules::SCHEMA.into(),
        alarms,
        groups: merge(&set, GROUP, &api.node.params().fusion.params().groups),
        receivers,
        problems: findings.reasons.into_iter().chain(findings.notes).map(|problem| problem.text).collect(),
    }))
}

/// The keys of the built-in rule, if it is among these.
pub(super) fn built_in(rules: &[CheckedRule]) -> Option<Map<String, Value>> {
    let rule = rules.iter().find(|rule| rule.is_built_in())?.rule();
    let keys = serde_json::to_value(rule).ok()?.as_object()?.clone();
    Some(keys_of(&Table { kind: ALARM.to_owned(), regions: Default::default(), keys, saved: None }))
}

/// The alarms and receivers in the file of each gateway.
pub(super) fn alarm_configs(node: &Node) -> Vec<(NodeId, AlarmConfig)> {
    let entries = node.replica().of_channel(system::ALARMS);
    entries.filter_map(|(node, entry)| Some((node.clone(), entry.value.read().ok()?))).collect()
}

fn receivers(view: &View, gateway: &NodeId, config: &AlarmConfig) -> Vec<ReceiverStatus> {
    let report: RulesReport = view.rules_reports.get(gateway).and_then(|value| value.read().ok()).unwrap_or_default();
    let statuses = config.sends.iter().map(|name| ReceiverStatus {
        name: name.clone(),
        gateway: gateway.to_string(),
        online: view.members.iter().any(|member| member.node == *gateway && view.presence_of(member).is_running()),
        failed: report.receivers.unreachable().find(|(failing, _)| *failing == name).map(|(_, why)| why.clone()),
    });
    statuses.collect()
}

/// The agreed rules of a kind, then the file rules that they do not override in every region.
fn merge(set: &RuleSet, kind: &str, of_files: &[impl Serialize]) -> Vec<EffectiveRule> {
    let keys = of_files.iter().filter_map(|rule| serde_json::to_value(rule).ok()?.as_object().cloned());
    let of_files: Vec<Table> =
        keys.map(|keys| Table { kind: kind.to_owned(), regions: Default::default(), keys, saved: None }).collect();

    let mut tables: Vec<&Table> = set.tables.iter().filter(|table| table.kind == kind).collect();
    let agreed = tables.len();
    for table in &of_files {
        let is_overridden =
            tables.iter().any(|other| other.name() == table.name() && (kind == GROUP || other.regions.is_empty()));
        if !is_overridden {
            tables.push(table);
        }
    }

    let rules = tables.into_iter().enumerate().map(|(index, table)| EffectiveRule {
        keys: keys_of(table),
        agreed: index < agreed,
        in_file: of_files.iter().any(|other| other.name() == table.name()),
        built_in: false,
        watches: None,
    });
    rules.collect()
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct MembersQuery {
    /// Only these sensors.
    pattern: Option<String>,
    /// Try a group with these channels, separated by commas, in place of the groups in effect.
    channels: Option<String>,
    /// The gateways of that group, separated by commas.
    #[serde(default)]
    nodes: String,
    /// The regions in which that group applies, separated by commas; all if empty.
    #[serde(default)]
    regions: String,
}

pub(super) async fn members(
    State(api): State<Api>,
    Query(query): Query<MembersQuery>,
) -> Result<Json<GroupMembers>, Failure> {
    let mut rules = api.node.rules().get();
    if let Some(channels) = &query.channels {
        rules = Arc::new(trial_group(&rules, channels, &query.nodes)?);
    }

    let latest = readings::latest(&api, readings::parse_pattern(query.pattern.as_deref())?, false).await?;
    let stated = api.node.inspect(|node, _| {
        let stating = node.replica().iter().filter(|(_, entry)| entry.value.mentions("quantity"));
        Vec::from_iter(stating.map(|(key, entry)| (key.to_key(), entry.value.clone())))
    });
    let stated = stated.await?.into_iter().filter_map(|(key, value)| Some((key, value.reading()?.quantity?)));
    let stated: VecMap<_, _> = stated.collect();

    let mut members = Vec::new();
    let is_wanted = |region: &str| query.regions.is_empty() || query.regions.split(',').any(|name| name == region);
    for row in latest.readings.iter().filter(|row| is_wanted(&row.region)) {
        let (Ok(node), Ok(channel)) = (NodeId::new(&row.node), Channel::new(&row.channel)) else { continue };
        if rules.excludes(&channel) {
            continue;
        }
        let quantity = stated.get(&Key::new(node.clone(), channel.clone())).map(|quantity| &**quantity);
        let groups = rules.groups_of(&node, &channel).filter(|(_, rule)| rule.selects(&channel.written(), quantity));
        members.extend(groups.map(|(group, rule)| GroupMember {
            rule: rule.name.clone(),
            group: group.into_owned(),
            region: row.region.clone(),
            node: row.node.clone(),
            channel: row.channel.clone(),
        }));
    }

    let mut silent: Vec<String> =
        latest.forwarded.into_iter().filter(|asked| asked.node.is_none()).map(|asked| asked.region).collect();
    if query.channels.is_some() {
        // This gateway may hold the last readings of a region that a new group does not reach.
        let view = api.node.inspect(members::view).await?;
        let open = view.regions.iter().filter(|region| !api.keyring.roster().is_region_closed(&region.id));
        silent.extend(open.filter(|region| !is_answering(&view, &region.id)).map(|region| region.id.to_string()));
        silent.sort();
        silent.dedup();
    }
    silent.retain(|region| is_wanted(region));
    Ok(Json(GroupMembers { schema: GroupMembers::SCHEMA.into(), members, silent }))
}

fn trial_group(rules: &Rules, channels: &str, nodes: &str) -> Result<Rules, Failure> {
    if channels.len() + nodes.len() > PATTERNS_BYTES_MAX {
        return Err(Failure::bad_request(format!("at most {PATTERNS_BYTES_MAX} bytes of patterns can be tried")));
    }

    let [channels, nodes] = [channels, nodes]
        .map(|list| list.split(',').map(str::trim).filter(|pattern| !pattern.is_empty()).map(str::to_owned).collect());
    let group = GroupRule { name: "trial".into(), channels, nodes, ..GroupRule::default() };
    let params =
        FusionParams { groups: vec![group], exclude: rules.params().exclude.clone(), ..FusionParams::default() };
    Rules::new(params).map_err(|error| Failure::bad_request(error.why))
}
