//! `/v1/rules`: shows, replaces, edits and takes back the agreed rules.

use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Map, Value};

use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::{JsonBody, Query};
use crate::http::remote::regions;
use crate::http::routes::alarm_subjects::Subjects;
use crate::http::routes::rule_changes::{ActorQuery, Change};
use crate::http::routes::{alarm_preview, effective_rules, sensor_edits, silences};
use crate::http::state::Api;
use crate::status::rules::Reports;
use sensorctl_api::rules::{AdoptedUnits, AgreedRules, EditRule, ReplaceMode, ReplaceRules, RuleChange, RulesApplied};
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_config::did_you_mean;
use sensorctl_config::rules::{self, RulesFile, saved};
use sensorctl_core::data::alarm::config::AlarmConfig;
use sensorctl_core::data::ledger::rules::{ALARM, ByName, DERIVED, GROUP, RuleSet, SENSOR, Table};
use sensorctl_core::data::system;
use sensorctl_core::interface::event::RefusedCommand;
use sensorctl_core::interface::view::PresenceState;
use sensorctl_core::node::Node;
use sensorctl_runtime::task;
use sensorctl_values::vec_map::VecSet;

/// Maximum further rules per `PATCH`. Each is compared with all agreed rules.
const EDITS_MAX: usize = 1000;
/// A new alarm or group needs one of these keys.
const SUBJECTS: [&str; 5] = ["group", "sensor", "gateway", "region", "channels"];
/// The longest name of a file in common file systems.
const FILE_CHARS_MAX: usize = 255;
/// The rules are shown without the units of a region that has not answered after this time.
const UNITS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Deserialize, JsonSchema)]
pub(super) struct ShowQuery {
    /// Leave `text` empty.
    #[serde(default)]
    brief: bool,
    /// Also ask the other regions for the units that their alarms have adopted.
    #[serde(default)]
    units: bool,
}

pub(super) async fn show(State(api): State<Api>, Query(query): Query<ShowQuery>) -> Result<Json<AgreedRules>, Failure> {
    let inspected = api.node.inspect(|node, now| (node.newest_rules().clone(), node.view(now), node.alarm_rules()));
    let (set, view, in_use) = inspected.await?;
    let history = set.history.iter().rev().cloned();
    let history = history.map(|change| RuleChange {
        number: change.number,
        time: rfc3339(change.at),
        by: change.by,
        what: change.what,
    });
    let is_offline = |state| !matches!(state, PresenceState::Running | PresenceState::ShutDown);
    let offline = view.members.iter().filter(|member| is_offline(view.presence_of(member).state));
    Ok(Json(AgreedRules {
        schema: AgreedRules::SCHEMA.into(),
        answered_by: api.node.params().node.to_string(),
        number: set.number,
        text: if query.brief { String::new() } else { saved::render_file(&set.tables, saved::newest(&set.tables)) },
        built_in: effective_rules::built_in(&in_use).map(|keys| rules::render_keys(ALARM, &keys)),
        file: set.file.clone(),
        has_modes: true,
        takes_file: true,
        history: history.collect(),
        offline: offline.map(|member| member.node.to_string()).collect(),
        behind: Reports::of(&view).behind().into_iter().map(ToString::to_string).collect(),
        units: adopted_units(&api, query.units).await?,
    }))
}

/// Each region adopts units by its own sensors, and keeps them with its alarms.
async fn adopted_units(api: &Api, of_all_regions: bool) -> Result<Vec<AdoptedUnits>, Failure> {
    let own = api.node.inspect(|node: &Node, _| {
        // The units of a rule that was removed stay until the next checkpoint.
        let rules = node.alarm_rules();
        let in_use: VecSet<&String> = rules.iter().map(|rule| &rule.rule().name).collect();
        let mut units = node.alarms().map(|alarms| alarms.units.clone()).unwrap_or_default();
        units.retain(|alarm, _| in_use.contains(alarm));
        units
    });
    let own = own.await?;
    let region = api.node.params().region.to_string();
    let mut all: Vec<_> =
        own.into_iter().map(|(alarm, units)| AdoptedUnits { alarm, region: region.clone(), units }).collect();

    if of_all_regions {
        let others = regions::others(api).await?;
        let survey =
            regions::ask(api, others, regions::PRESENT, UNITS_TIMEOUT, |_| endpoints::RULES.with("brief", true)).await;
        all.extend(survey.answers.into_iter().flat_map(|(_, _, theirs)| theirs.units));
    }
    Ok(all)
}

pub(super) async fn replace(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ActorQuery>,
    JsonBody(wanted): JsonBody<ReplaceRules>,
) -> Result<Json<RulesApplied>, Failure> {
    if wanted.file.as_ref().is_some_and(|file| file.chars().count() > FILE_CHARS_MAX) {
        return Err(Failure::bad_request(format!("`file` has more than {FILE_CHARS_MAX} characters")));
    }
    apply(&api, &Change::begin(&api, &caller, query).await?, wanted).await.map(Json)
}

async fn apply(api: &Api, change: &Change<'_>, mut wanted: ReplaceRules) -> Result<RulesApplied, Failure> {
    let mut file = parse(std::mem::take(&mut wanted.text), "rules").await?;
    let base = &change.base.tables;
    let resolved = resolve_names(api, base, &mut file.tables).await?;

    let retained = if wanted.mode == Some(ReplaceMode::Keep) { saved::kept(base, &file) } else { Vec::new() };
    let tables = match wanted.mode {
        Some(ReplaceMode::Edit) => saved::after_edit(base, &file.tables, change.at),
        Some(ReplaceMode::Keep) | None => saved::after_apply(base, &file, &retained),
    };
    if !retained.is_empty() {
        let checked = parse(rules::render(&tables), "the file with the saved rules").await;
        checked.map_err(|failure| failure.hint("--prune removes the rules that commands and the page have saved"))?;
    }

    let same = ReplaceRules { text: saved::render_file(&file.tables, file.complete_at), ..wanted };
    let mut warnings = file.doubts;
    warnings.extend(resolved);
    warnings.extend(unknown_names(api, &tables).await?);
    warnings.extend(saved::superseded(&file.tables, &retained));
    check_regions(api, &file.tables).await?;

    let mut applied = agree(change, &tables, same).await?;
    if applied.changed {
        warnings.append(&mut applied.warnings);
    }
    Ok(RulesApplied { warnings, kept: saved::names(&retained), ..applied })
}

/// The rules of a fleet take a second to parse, which must not hold up other tasks.
pub(super) async fn parse(text: String, name: &'static str) -> Result<RulesFile, Failure> {
    task::spawn_blocking(move || rules::parse(&text, name)).await?.map_err(Failure::bad_request)
}

/// Resolves the words and labels in alarms. An alarm that is agreed as it stands keeps its meaning.
pub(super) async fn resolve_names(api: &Api, base: &[Table], tables: &mut [Table]) -> Result<Vec<String>, Failure> {
    let agreed = ByName::new(base.iter().filter(|table| table.kind == ALARM));
    let are_new: Vec<bool> = tables
        .iter()
        .map(|table| table.kind == ALARM && agreed.find(table, |known| known.keys == table.keys).is_none())
        .collect();
    if !are_new.contains(&true) {
        return Ok(Vec::new());
    }

    let in_use = api.node.rules().get();
    let replaced: VecSet<&str> = tables.iter().filter(|table| table.kind == GROUP).map(Table::name).collect();
    let in_use = in_use.params().groups.iter().filter(|rule| !replaced.contains(rule.name.as_str()));
    let in_use = in_use.filter_map(|rule| serde_json::to_value(rule).ok()?.as_object().cloned());
    let groups = tables.iter().filter(|table| table.kind == GROUP).map(rules::keys_of).chain(in_use).collect();

    let new = tables.iter_mut().zip(are_new).filter_map(|(table, is_new)| is_new.then_some(table));
    Ok(Subjects::of(api).await?.resolve(groups, new))
}

/// Commits these tables as the agreed rules, or forwards `request` to the deciding gateway.
async fn agree(change: &Change<'_>, tables: &[Table], request: ReplaceRules) -> Result<RulesApplied, Failure> {
    if request.dry_run {
        return Ok(change.compare(tables));
    }
    let forward = endpoints::REPLACE_RULES.body(&request);

    let base = &change.base;
    let is_stale = request.base.is_some_and(|number| number != base.number);
    let file = if request.mode == Some(ReplaceMode::Edit) { base.file.clone() } else { request.file };
    let has_other_tables = tables != base.tables;
    let is_renamed = file.is_some() && file != base.file;

    if !is_stale && (has_other_tables || is_renamed) {
        let what = match &file {
            Some(file) if !has_other_tables => format!("applied the same rules from {file:?}"),
            _ => rules::summary(&base.tables, tables),
        };
        change.commit(base.next_from(file, tables.to_vec(), change.at, change.by.clone(), what), forward).await
    } else if !change.decides().await? {
        // This gateway's rules may be stale.
        change.forward(forward).await
    } else if is_stale {
        Err(RefusedCommand::RulesChanged.into())
    } else {
        Ok(change.compare(tables))
    }
}

/// Receivers and groups that alarms and derived values name, and that neither these rules nor a file has.
async fn unknown_names(api: &Api, tables: &[Table]) -> Result<Vec<String>, Failure> {
    let known = api.node.inspect(|node: &Node, now| {
        let announced =
            node.replica().of_channel(system::ALARMS).filter_map(|(_, entry)| entry.value.read::<AlarmConfig>().ok());
        (announced.flat_map(|announced| announced.sends).collect::<Vec<_>>(), node.view(now).regions)
    });
    let (receivers, regions) = known.await?;

    let tables = tables.iter().filter(|table| table.kind != SENSOR).cloned().collect();
    let set = RuleSet { tables, ..RuleSet::default() };
    let fusion = set.fusion(&api.node.params().fusion, &[]).map_err(|why| RefusedCommand::Rules(why.to_string()))?;
    let is_group = |name: &str| {
        name.contains(['*', '?', '['])
            || fusion.rule_of(name).is_some()
            || fusion.is_derived(name)
            || regions.iter().any(|region| region.id.as_str() == name)
    };

    let mut warnings = Vec::new();
    for alarm in set.alarms() {
        let receivers = alarm.send.iter().filter(|name| !receivers.contains(name)).map(|name| ("receiver", name));
        let groups = alarm.group.iter().filter(|name| !is_group(name)).map(|name| ("group", name));
        for (what, name) in receivers.chain(groups) {
            warnings.push(format!("the alarm {:?} names the {what} {name:?}, which is not known", alarm.name));
        }
    }

    let derived = fusion.params().derived.iter();
    for rule in derived.filter(|rule| set.has(DERIVED, &rule.name, &api.node.params().region)) {
        for name in fusion.unknown_inputs(rule) {
            warnings.push(format!("the derived value {:?} names the group {name:?}, which is not known", rule.name));
        }
    }

    warnings.sort();
    warnings.dedup();
    Ok(warnings)
}

async fn check_regions(api: &Api, tables: &[Table]) -> Result<(), Failure> {
    let view = api.node.view().await?;
    let known: Vec<&str> = view.regions.iter().map(|region| region.id.as_str()).collect();
    let mut referenced =
        tables.iter().flat_map(|table| table.regions.iter().map(move |region| (table, region.as_str())));
    let Some((table, region)) = referenced.find(|(_, region)| !known.contains(region)) else { return Ok(()) };
    let why = format!("{} {:?} names the region {region:?}, which the cluster does not have", table.kind, table.name());
    Err(Failure::bad_request(why + &did_you_mean(region, &known)).hint("`sensorctl regions` lists them"))
}

pub(super) async fn edit(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ActorQuery>,
    JsonBody(EditRule { table: kind, keys, more, create, remove }): JsonBody<EditRule>,
) -> Result<Json<RulesApplied>, Failure> {
    if ![GROUP, SENSOR, ALARM].contains(&kind.as_str()) {
        return Err(Failure::bad_request(format!("`table` is {kind:?}; it must be {GROUP}, {SENSOR} or {ALARM}")));
    }
    if remove && (create || kind == SENSOR) {
        return Err(Failure::bad_request(format!(
            "`remove` takes an {ALARM} or a {GROUP}, and cannot be combined with `create`"
        )));
    }
    if more.len() > EDITS_MAX {
        return Err(Failure::bad_request(format!("`more` has {} rules; at most {EDITS_MAX} fit", more.len())));
    }

    let change = Change::begin(&api, &caller, query).await?;
    let mut all: Vec<_> = change.base.tables.iter().map(|table| (table.kind.as_str(), rules::keys_of(table))).collect();
    let mut alarms = Vec::new();
    let mut to_compare = Vec::new();
    for keys in [keys].into_iter().chain(more) {
        let wanted = Table { kind: kind.clone(), regions: Default::default(), keys, saved: None };
        let key = wanted.name_key();
        let is_named = |(of, keys): &(&str, Map<String, Value>)| *of == kind && keys.get(key) == wanted.keys.get(key);
        let index =
            all.iter().position(|table| is_named(table) && table.1.get("regions") == wanted.keys.get("regions"));
        let in_effect = in_effect(&api, &change.base, &wanted, create).await?;

        if remove {
            let why = format!("there is no agreed {kind} {:?}", wanted.name());
            let hint = "a rule in a gateway's file is removed by editing that file";
            all.remove(index.ok_or_else(|| Failure::not_found(why).hint(hint))?);
            continue;
        }
        let is_taken = |table: &(&str, Map<String, Value>)| {
            is_named(table) && (kind != ALARM || share_a_region(&table.1, &wanted.keys))
        };
        if create && (in_effect.is_some() || all.iter().any(is_taken)) {
            let why = format!("the {kind} {:?} exists already; choose another name", wanted.name());
            return Err(Failure::refused(why));
        }
        if kind == SENSOR {
            sensor_edits::edit(&mut all, wanted.keys, &api.node.rules().get().params().sensors);
            continue;
        }

        let has_subject = SUBJECTS.iter().any(|key| wanted.keys.get(*key).is_some_and(|value| !value.is_null()));
        if !create && !has_subject && index.is_none() && in_effect.is_none() {
            let why = format!("there is no {kind} {:?}; somebody may have deleted it", wanted.name());
            return Err(Failure::not_found(why).hint("add it again, with what it watches"));
        }

        let changes_unit = ["unit", "group", "quantity", "sensor"].iter().any(|key| wanted.keys.contains_key(*key));
        let index = index.unwrap_or_else(|| {
            all.push((&kind, in_effect.unwrap_or_default()));
            all.len() - 1
        });
        all[index].1.extend(wanted.keys);
        if kind == ALARM {
            let keys = &all[index].1;
            alarms.push(keys.clone());
            to_compare.extend((changes_unit && keys.get("unit").is_some_and(Value::is_string)).then(|| keys.clone()));
        }
    }
    alarm_preview::check_units(&api, to_compare).await?;

    let text = all.iter().map(|(kind, keys)| rules::render_keys(kind, keys)).collect();
    let base = Some(change.base.number);
    let wanted = ReplaceRules { text, base, mode: Some(ReplaceMode::Edit), ..ReplaceRules::default() };
    let muted_by = silences::muting(&api, &change, alarms).await?;
    Ok(Json(RulesApplied { muted_by, ..apply(&api, &change, wanted).await? }))
}

/// Whether two rules apply in a common region. One without `regions` applies in all.
fn share_a_region(a: &Map<String, Value>, b: &Map<String, Value>) -> bool {
    match [a, b].map(|keys| keys.get("regions").and_then(Value::as_array)) {
        [Some(a), Some(b)] => a.iter().any(|region| b.contains(region)),
        _ => true,
    }
}

/// The keys of the same-named rule that a new agreed rule replaces. One that `is_created` takes nothing from the built-in
/// rule.
async fn in_effect(
    api: &Api,
    agreed: &RuleSet,
    wanted: &Table,
    is_created: bool,
) -> Result<Option<Map<String, Value>>, Failure> {
    let fusion = api.node.rules().get();
    let name = wanted.name();
    let keys = match wanted.kind.as_str() {
        GROUP => fusion.params().groups.iter().find(|rule| rule.name == name).map(serde_json::to_value),
        SENSOR => fusion.params().sensors.iter().find(|rule| rule.sensors == name).map(serde_json::to_value),
        // An agreed alarm of this region is not replaced by its namesake for another.
        _ if agreed.has(ALARM, name, &api.node.params().region) => None,
        _ => {
            let alarms = api.node.inspect(|node, _| node.alarm_rules()).await?;
            let mut replaceable = alarms.iter().filter(|rule| !(is_created && rule.is_built_in()));
            replaceable.find(|rule| rule.rule().name == name).map(|rule| serde_json::to_value(rule.rule()))
        }
    };
    let keys = keys.and_then(|keys| keys.ok()?.as_object().cloned());
    Ok(keys.map(|keys| rules::keys_of(&Table { keys, ..wanted.clone() })))
}

pub(super) async fn undo(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ActorQuery>,
) -> Result<Json<RulesApplied>, Failure> {
    let change = Change::begin(&api, &caller, query).await?;
    let next = change.base.undo(change.at, change.by.clone()).ok_or_else(|| {
        Failure::refused("the history has no change left to undo")
            .hint("`sensorctl rules apply FILE` brings back the rules of a file")
    })?;
    change.commit(next, endpoints::UNDO_RULES).await.map(Json)
}
