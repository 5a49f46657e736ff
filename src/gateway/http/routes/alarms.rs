//! `GET /v1/alarms` lists the pending and firing alarms of all regions. `POST /v1/alarms/{id}/seen` acknowledges one.

use std::time::Duration;

use axum::Json;
use axum::extract::{Extension, Path, State};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::region_cache::OtherRegions;
use crate::http::remote::polling::{self, Poll};
use crate::http::remote::regions::{Region, Survey};
use crate::http::remote::{self, regions};
use crate::http::routes::commands;
use crate::http::routes::rule_changes::ActorQuery;
use crate::http::shared_request;
use crate::http::state::Api;
use crate::status::last_known;
use crate::status::ringing::Firing;
use sensorctl_api::alarms::{AlarmList, AlarmRow, DeliveryRow, id_of, number_of};
use sensorctl_api::request::Call;
use sensorctl_api::rules::SilenceRow;
use sensorctl_api::{Time, endpoints, rfc3339};
use sensorctl_core::data::alarm::about::Cause;
use sensorctl_core::data::alarm::rule::CheckedRule;
use sensorctl_core::data::alarm::silence::Silence;
use sensorctl_core::data::alarm::state::{Alarm, HANDLE_BIT, State as Ring};
use sensorctl_core::data::ledger::rules::ALARM;
use sensorctl_core::interface::event::Command;
use sensorctl_core::interface::message::uplink::BATCH_INTERVAL;
use sensorctl_core::interface::view::View;
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::time::Now;

const TIMEOUT: Duration = Duration::from_secs(5);
/// The hub may have to wait for another region.
const HUB_TIMEOUT: Duration = Duration::from_secs(7);
/// A site without alarms is asked again after this time, although gossip shows no change.
const QUIET_LIFETIME: Duration = Duration::from_secs(600);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct AlarmsQuery {
    /// Only the region of this gateway.
    #[serde(default)]
    here: bool,
    /// For clients that poll: a site is asked only when an alarm there fires, ends or is acknowledged. Its pending alarms
    /// and current values may be older.
    #[serde(default)]
    cached: bool,
}

pub(super) async fn list(
    State(api): State<Api>,
    Query(AlarmsQuery { here, cached }): Query<AlarmsQuery>,
) -> Result<Json<AlarmList>, Failure> {
    let view = api.node.view().await?;
    if here {
        let mut list = as_known_here(&api, &view).await?;
        sort(&mut list);
        return Ok(Json(list));
    }

    let (of_leader, others) =
        tokio::join!(from_leader(&api, &view, TIMEOUT), Box::pin(of_other_regions(&api, &view, cached)));
    Ok(Json(of_all_regions(&api, &view, of_leader, others?).await?))
}

/// The list for a page, in about a second. A region that takes longer has its answer to the poll before, or else counts
/// as silent.
pub(super) async fn polled(api: &Api, cached: bool) -> Result<AlarmList, Failure> {
    let view = api.node.view().await?;
    let request = {
        let (api, view) = (api.clone(), view.clone());
        async move {
            let mut others = Box::pin(of_other_regions(&api, &view, cached));
            api.node.guard().run_async(others.as_mut()).await.ok()?.ok()
        }
    };
    let shared = if cached { &api.cached_alarms } else { &api.current_alarms };

    let (of_leader, others) = tokio::join!(from_leader(api, &view, shared_request::PATIENCE), shared.answer(request));
    let others = match others {
        Some(others) => others,
        None => none_answers(api, &regions::others(api).await?),
    };
    of_all_regions(api, &view, of_leader, others).await
}

async fn of_all_regions(
    api: &Api,
    view: &View,
    of_leader: Option<AlarmList>,
    others: OtherRegions,
) -> Result<AlarmList, Failure> {
    let mut list = as_known_here(api, view).await?;
    if let Some(of_leader) = of_leader {
        list.alarms = of_leader.alarms;
        list.omitted = of_leader.omitted;
    }

    list.alarms.extend(others.alarms);
    list.omitted = list.omitted.saturating_add(others.omitted);
    list.rules = list.rules.max(others.rules);
    list.silent = others.silent;
    list.last_known = others.last_known;

    if !list.silent.is_empty() {
        add_last_known(api, &mut list).await?;
    }
    if list.rules == 0 {
        // The only rules may be for a region that does not answer.
        let agreed = api.node.inspect(|node, _| node.newest_rules().clone()).await?;
        list.rules = agreed.tables.iter().filter(|table| table.kind == ALARM).count();
    }

    api.ringing_groups.note(&list);
    sort(&mut list);
    Ok(list)
}

fn sort(list: &mut AlarmList) {
    list.alarms.sort_by_key(|alarm| (alarm.state != Ring::Ringing, alarm.since.clone()));
}

/// Adds what this gateway holds of the alarms of silent regions: the incidents of their senders, and the numbers in
/// their last reports. A site's hub may have added its own already.
async fn add_last_known(api: &Api, list: &mut AlarmList) -> Result<(), Failure> {
    let held = api.node.inspect(|node, now| {
        let view = node.view(now);
        (node.alarms_of_lost_regions(now.wall), Firing::of(node, &view, &[]).rules, last_known::heard(node, &view, now))
    });
    let (incidents, firing, heard) = held.await?;

    for name in list.silent.clone() {
        let Ok(region) = RegionId::new(&name) else { continue };
        if let Some(table) = incidents.get(&region)
            && list.alarms.iter().all(|alarm| alarm.region != name)
        {
            list.alarms.extend(table.alarms.iter().map(|alarm| row(alarm, &region, false, true)));
            list.omitted = list.omitted.saturating_add(table.omitted);
        }
        last_known::add(list, &firing, &region, heard.get(&region).copied());
    }
    Ok(())
}

/// The alarms of this region as this gateway knows them.
async fn as_known_here(api: &Api, view: &View) -> Result<AlarmList, Failure> {
    let region = api.node.params().region.clone();
    let is_alone = view.regions.len() < 2;
    let known = api.node.inspect(|node: &Node, now: Now| {
        let silences = node.rules_in_use().silences.iter().filter(|silence| now.wall < silence.until).map(silence_row);
        (
            node.alarms().cloned().unwrap_or_default(),
            node.alarm_rules(),
            silences.collect(),
            node.are_alarms_unconfirmed(),
        )
    });
    let (known, rules, silences, unconfirmed) = known.await?;
    let rows = known
        .alarms
        .iter()
        .map(|alarm| AlarmRow { due: due(alarm, &rules), ..row(alarm, &region, is_alone, unconfirmed) });

    Ok(AlarmList {
        schema: AlarmList::SCHEMA.into(),
        answered_by: api.node.params().node.to_string(),
        rules: rules.len(),
        alarms: rows.collect(),
        omitted: known.omitted,
        silent: Vec::new(),
        last_known: Vec::new(),
        silences,
    })
}

/// Only the leader has a region's current values. `None` if that is this gateway, or there is none that answers.
async fn from_leader(api: &Api, view: &View, timeout: Duration) -> Option<AlarmList> {
    let params = api.node.params();
    let leader = leader_of(view, &params.region).filter(|leader| *leader != params.node)?;
    if api.node.inspect(|node, _| node.are_alarms_unconfirmed()).await.ok()? {
        return None;
    }

    remote::json(api, &leader, &of_own_region(), timeout).await.ok()
}

async fn of_other_regions(api: &Api, view: &View, cached: bool) -> Result<OtherRegions, Failure> {
    let others = regions::others(api).await?;
    if !cached {
        let survey = regions::ask(api, others, regions::PRESENT, TIMEOUT, |_| of_own_region()).await;
        return Ok(combine(survey));
    }

    // The hub hears of a new alarm before a metered site does, and asks each site once for all pages.
    if let Some(hub) = polling::hub_of(api, view) {
        let call = endpoints::ALARMS.with("cached", true);
        let poll = Poll { call, timeout: HUB_TIMEOUT, cache: &api.site_alarms, lifetime };
        return Ok(match poll.ask_hub(api, view, &hub).await {
            Ok(list) => without_region(list, &api.node.params().region),
            Err(_) => none_answers(api, &others),
        });
    }

    let poll = Poll { call: of_own_region(), timeout: TIMEOUT, cache: &api.site_alarms, lifetime };
    Ok(combine(poll.ask(api, others).await))
}

/// For how long a list that has crossed an uplink is reused. The values in its alarms stay as recent as a site's readings.
fn lifetime(pays_for_traffic: bool, list: &AlarmList) -> Duration {
    if list.alarms.is_empty() && list.silent.is_empty() {
        QUIET_LIFETIME
    } else if pays_for_traffic {
        BATCH_INTERVAL
    } else {
        Duration::ZERO
    }
}

fn none_answers(api: &Api, others: &[Region]) -> OtherRegions {
    let open = others.iter().filter(|region| !regions::was_closed(api, &region.id, regions::PRESENT));
    OtherRegions { silent: open.map(|region| region.id.to_string()).collect(), ..OtherRegions::default() }
}

fn combine(survey: Survey<AlarmList>) -> OtherRegions {
    let mut all = OtherRegions { silent: survey.silent_names(), ..OtherRegions::default() };
    for (_, _, theirs) in survey.answers {
        all.alarms.extend(theirs.alarms);
        all.omitted = all.omitted.saturating_add(theirs.omitted);
        all.rules = all.rules.max(theirs.rules);
    }
    all
}

fn without_region(mut list: AlarmList, own: &RegionId) -> OtherRegions {
    list.alarms.retain(|alarm| alarm.region != own.as_str());
    list.silent.retain(|region| region != own.as_str());
    list.last_known.retain(|reported| reported.region != own.as_str());

    let AlarmList { alarms, omitted, rules, silent, last_known, .. } = list;
    OtherRegions { alarms, omitted, rules, silent, last_known }
}

/// A region's alarms, from its leader or else from any of its gateways. `None` if none responds.
pub(super) async fn of_region(api: &Api, region: &RegionId) -> Option<AlarmList> {
    let me = &api.node.params();
    let view = api.node.view().await.ok()?;
    if let Some(leader) = leader_of(&view, region).filter(|leader| *leader != me.node)
        && let Ok(list) = remote::json(api, &leader, &of_own_region(), TIMEOUT).await
    {
        return Some(list);
    }

    if *region == me.region {
        return as_known_here(api, &view).await.ok();
    }
    let other = regions::others(api).await.ok()?.into_iter().find(|other| other.id == *region)?;
    Some(other.json(api, &of_own_region(), TIMEOUT).await.ok()?.1)
}

/// Asks a gateway for the alarms of its own region.
fn of_own_region() -> Call<AlarmList> {
    endpoints::ALARMS.with("here", true)
}

/// The firing alarms of a region in which no gateway runs, as their senders list them, and how many they leave out.
/// `None` if there are none.
pub(super) async fn of_lost_region(api: &Api, region: &RegionId) -> Option<(Vec<AlarmRow>, u64)> {
    let table = api.node.inspect(|node, now| node.alarms_of_lost_regions(now.wall)).await.ok()?.remove(region)?;
    Some((table.alarms.iter().map(|alarm| row(alarm, region, false, true)).collect(), table.omitted))
}

fn leader_of(view: &View, region: &RegionId) -> Option<NodeId> {
    view.regions.iter().find(|known| known.id == *region)?.leader.clone()
}

/// When a pending alarm fires if its value stays beyond the limit. Other causes have a grace that only evaluation knows.
fn due(alarm: &Alarm, rules: &[CheckedRule]) -> Option<Time> {
    if alarm.state != Ring::Waiting || !matches!(alarm.observation.cause, Some(Cause::Above | Cause::Below)) {
        return None;
    }
    let rule = rules.iter().find(|rule| rule.rule().name == alarm.rule)?;
    Some(rfc3339(alarm.since + rule.delay()))
}

fn row(alarm: &Alarm, region: &RegionId, is_alone: bool, unconfirmed: bool) -> AlarmRow {
    let number = alarm.number.or_else(|| (alarm.state == Ring::Ringing).then(|| alarm.handle()));
    let deliveries = alarm.deliveries.iter().map(|(to, delivery)| DeliveryRow {
        to: to.clone(),
        by: delivery.by.as_ref().map(ToString::to_string),
        at: delivery.at.map(rfc3339),
        failed: delivery.failed.clone(),
    });

    AlarmRow {
        id: number.map(|number| if is_alone { id_of(number) } else { format!("{region}:{}", id_of(number)) }),
        number: alarm.number.filter(|number| number & HANDLE_BIT == 0),
        name: alarm.rule.clone(),
        state: alarm.state,
        region: region.to_string(),
        about: alarm.about.clone(),
        observation: alarm.observation.clone(),
        last_known: alarm.evidence.filter(|_| alarm.is_on() && alarm.observation.is_outdated()).map(rfc3339),
        since: rfc3339(alarm.since),
        due: None,
        rang: alarm.rang.map(rfc3339),
        over: alarm.ended_at.map(rfc3339),
        seen: alarm.seen.map(rfc3339),
        changed_since_seen: alarm.state == Ring::Ringing && alarm.seen.is_some() && alarm.seen <= alarm.missing,
        deliveries: deliveries.collect(),
        severity: alarm.severity.unwrap_or_default(),
        silenced: alarm.silenced,
        unconfirmed,
        as_of: None,
        ended: alarm.ended,
    }
}

pub(super) fn silence_row(silence: &Silence) -> SilenceRow {
    let Silence { id, alarm, about, region, from, until, comment, by } = silence.clone();
    let region = region.map(|region| region.to_string());
    let from = rfc3339(from);
    let until = rfc3339(until);
    SilenceRow { id, alarm, about, region, from, until, comment, by }
}

pub(super) async fn seen(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(id): Path<String>,
    Query(query): Query<ActorQuery>,
) -> Result<Json<Value>, Failure> {
    acknowledge(&api, &id, query.actor(&api, &caller)).await
}

/// Acknowledges the alarm `NUMBER` of this region, or `REGION:NUMBER`.
pub(super) async fn acknowledge(api: &Api, id: &str, by: String) -> Result<Json<Value>, Failure> {
    let (region, number) = id.rsplit_once(':').map_or((None, id), |(region, number)| (Some(region), number));
    let number = number_of(number).ok_or_else(|| {
        Failure::bad_request(format!("{id:?} is not an alarm; write its number, as in `sensorctl alarms`"))
    })?;
    let command = |lost_region| Command::AcknowledgeAlarm { lost_region, number, by: Some(by) };

    if let Some(region) = region.filter(|region| *region != api.node.params().region.as_str()) {
        let region = commands::parse_region(region)?;
        if of_lost_region(api, &region).await.is_some() {
            return commands::run(api, command(Some(region)), TIMEOUT).await;
        }

        let gateway = of_region(api, &region).await.and_then(|list| NodeId::new(&list.answered_by).ok());
        let gateway = gateway.or(leader_of(&api.node.view().await?, &region));
        let gateway = gateway.ok_or_else(|| Failure::not_found(format!("no leader is known for region {region}")))?;
        return Err(api.redirect(&gateway).await);
    }

    commands::run(api, command(None), TIMEOUT).await
}
