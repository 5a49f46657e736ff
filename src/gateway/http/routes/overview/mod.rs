//! `GET /v1/overview`: all that the first screen of the page shows, in one small answer.
//!
//! The page polls every two seconds while it is visible.

mod age;
mod filter;
mod needs;
mod other_regions;
mod past;
mod past_alarms;
mod past_readings;
mod rewind;
mod rooms;
pub(super) mod stops;
mod then;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::fusion::EstimateView;
use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::region_cache::ChartPoll;
use crate::http::routes::alarms;
use crate::http::routes::history::moment;
use crate::http::state::Api;
use crate::status::freshness::FreshnessInput;
use crate::status::reasons;
use sensorctl_api::alarms::AlarmList;
use sensorctl_api::events::Event;
use sensorctl_api::kinds::RegionState;
use sensorctl_api::model::ClusterRef;
use sensorctl_api::problem::{self, Code, Problem};
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_config::Span;
use sensorctl_core::data::alarm::losses::Losses;
use sensorctl_core::interface::view::{Liveness, MemberView, RegionView, Role, View};
use sensorctl_core::node::Node;
use sensorctl_fusion::estimate::Subject;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

use crate::http::remote::{self, regions};
use crate::status;
use crate::status::regions::{region_state, voters_alive};
use filter::RoomFilter;
use past::Window;
pub(super) use past_readings::readings;
use rewind::Log;
use rooms::RulesByRegion;
use sensorctl_api::overview::{GatewayRow, Overview, RegionRow, RoomRow};

/// Default, minimum and maximum time span of the charts.
const SPAN: Duration = Duration::from_secs(15 * 60);
const SPANS: RangeInclusive<Duration> = Duration::from_secs(90)..=Duration::from_secs(366 * 24 * 3600);

/// Events that are shown.
const EVENTS: usize = 12;
/// How long the top-level leader may take to say whether it still leads.
const LEADER_TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct OverviewQuery {
    /// The time that the charts cover: from `90s` to a year, and `15m` by default.
    span: Option<String>,
    /// Show the cluster as it was at this time.
    at: Option<String>,
    /// Only what this gateway holds, without asking other regions for their rooms.
    #[serde(default)]
    here: bool,
    /// False leaves out the events about keys and tokens.
    access: Option<bool>,
    /// Only the rooms of this region.
    region: Option<String>,
    /// Only the rooms of this group.
    group: Option<String>,
    /// Only the rooms with this quantity.
    quantity: Option<String>,
    /// Only the rooms that have all these words in their names or labels, or in those of their region.
    find: Option<String>,
    /// Adds `alarms` and `needs`. With `cached`, a site is asked only when an alarm there fires, ends or is acknowledged,
    /// and with `current` each time. A region that takes over a second counts as silent until it has answered.
    alarms: Option<AlarmAge>,
}

#[derive(Clone, Copy, PartialEq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
enum AlarmAge {
    Cached,
    Current,
}

pub(super) async fn overview(
    State(api): State<Api>,
    Query(query): Query<OverviewQuery>,
) -> Result<Json<Overview>, Failure> {
    let selects = [&query.region, &query.group, &query.quantity, &query.find].iter().any(|wanted| wanted.is_some());
    if query.alarms.is_some() && (query.here || selects) {
        return Err(Failure::bad_request(
            "`alarms` is for the whole cluster; leave out `here` and the filters of rooms",
        ));
    }

    let _turn = if query.at.is_some() { Some(api.answers.past_turn(query.here).await) } else { None };

    let polled = async {
        match query.alarms {
            Some(age) if query.at.is_none() => alarms::polled(&api, age == AlarmAge::Cached).await.map(Some),
            _ => Ok(None),
        }
    };
    // Here and below, large futures are boxed: without optimization, their copies would overflow the stack.
    let ((mut overview, recorded), polled) = tokio::try_join!(Box::pin(assemble(&api, &query)), Box::pin(polled))?;

    if query.alarms.is_some()
        && let Some(alarms) = polled.or(recorded.alarms)
    {
        let mut problems = needs::problems(&overview, &alarms);
        // A loss that is found when the connecting ends has lasted for that long, and is listed at the first look.
        let is_connecting = overview.problems.iter().any(|problem| problem.code == Code::Connecting);
        if !overview.past && !is_connecting {
            api.first_seen.retain_lasting(&mut problems, needs::identity, api.node.clock().now().mono);
        }
        needs::drop_connecting(&mut problems, &overview);
        overview.needs = needs::list(&alarms, problems);
        overview.alarms = Some(alarms);
    }

    overview.problems.splice(..0, recorded.problems);
    overview.reasons = problem::texts(&overview.problems);
    Ok(Json(overview))
}

/// What the events have of a past time, besides the problems that `status` would have had.
#[derive(Default)]
struct Recorded {
    alarms: Option<AlarmList>,
    problems: Vec<Problem>,
}

/// The overview without `alarms`, `needs` and `reasons`.
async fn assemble(api: &Api, query: &OverviewQuery) -> Result<(Overview, Recorded), Failure> {
    let span = span(query.span.as_deref())?;
    let rules = api.node.rules().get();
    let known = api.node.inspect(move |node, now| {
        let view = status::members::view(node, now);
        (FreshnessInput::of(node, &view, rules, now), view, sensors(node), node.history().is_some(), now)
    });
    let (freshness, mut view, mut sensors, has_history, now) = known.await?;
    let mut freshness = freshness.finish();
    let filter = RoomFilter {
        region: query.region.clone(),
        group: query.group.clone(),
        quantity: query.quantity.clone(),
        find: query.find.clone(),
        region_labels: view.regions.iter().filter_map(|it| Some((it.id.to_string(), it.label.clone()?))).collect(),
    };
    let at = match &query.at {
        Some(text) => Some(time(text, now.wall, has_history)?),
        None => None,
    };
    let until = at.unwrap_or(now.wall);
    let is_listed = |event: &Event| query.access != Some(false) || !event.is_about_access();
    let others = if query.here { Vec::new() } else { regions::with_own_readings(api, None).await? };

    // The state of the cluster: as it is now, or as it was at the requested time.
    let mut missing = BTreeSet::new();
    let mut recorded = Recorded::default();
    let mut of_unknown_state = Vec::new();
    let (mut fused, mut ages, problems, saved, events) = match at {
        None => {
            let saved = view.top.as_ref().unwrap_or(&view.group).checkpoint.as_ref().map(|saved| saved.taken_at);
            let estimated =
                api.fuser.with_groups(|groups, now| age::estimates(groups, filter.candidates(groups), &freshness, now));
            let (fused, ages) = estimated.await?;
            let problems = reasons::all(&api.node, &api.keyring.roster(), &api.health, &view, now);
            if !query.here {
                forget_deposed_leader(api, &mut view).await;
            }
            (fused, ages, problems, saved, api.events.newest(EVENTS, is_listed))
        }
        Some(at) => {
            let events = api.events.by_time();
            let log = Log::around(&events, at);
            let newest = log.before.iter().rev().filter(|event| is_listed(event)).take(EVENTS).cloned().collect();

            let region = query.here.then_some(&api.node.params().region);
            let measured = Box::pin(then::measured(api, &mut view, &log, region, at)).await?;
            missing.clone_from(&measured.missing);
            sensors = measured.sensors();
            freshness = measured.freshness(api, &view, at);
            let (mut estimates, ages) = measured.rooms(api, freshness.clone(), at).await?;

            // The events may lack a leader that a region had, and all of a time before the cluster.
            let lacks_record = |region: &&RegionView| match region_state(&view, region) {
                RegionState::NoLeader => !log.lacked_leader(&region.id),
                _ => region.voters.is_empty(),
            };
            of_unknown_state = view.regions.iter().filter(lacks_record).map(|region| region.id.to_string()).collect();

            let checkpoint = then::checkpoint(api, &view.group.id, at)?;
            let agreed = checkpoint.as_ref().and_then(|document| document.header().alarms.as_deref());
            let (alarms, mut of_events) = Box::pin(past_alarms::of(api, log.before, agreed, at, query.here)).await?;
            let (problems, rest) = then::problems(log.before, &view);
            of_events.extend(rest);
            recorded = Recorded { alarms: Some(alarms), problems: of_events };

            // These regions draw their own rooms, which must not be counted twice.
            estimates
                .retain(|room| others.iter().all(|other| room.estimate.subject.region.as_ref() != Some(&other.id)));
            (estimates, ages, problems, then::saved(api, &view, at)?, newest)
        }
    };

    // The cache of charts is for the rooms of the first screen, and would be emptied by requests for others.
    let has_charts = has_history && filter.takes_all();
    if !filter.takes_all() {
        let rules = api.node.rules().get();
        fused.retain(|room| {
            let Subject { region, group, quantity, .. } = &room.estimate.subject;
            filter.takes_group(region.as_ref(), group, quantity, &rules)
        });
    }

    // The rooms that fit into the response, and their charts.
    let shown = fused.iter().filter_map(|room| room.estimate.subject.region.clone()).collect();
    let listed = api.ringing_groups.get();
    let inspected = api.node.inspect(|node, _| (listed.with_own_region(node), RulesByRegion::of(node, shown)));
    let (ringing, alarm_rules) = inspected.await?;
    let (rooms, more_rooms) = rooms::fitting(fused, &ringing, &alarm_rules);
    let window = Window::new(span, until);
    if has_charts && !rooms.is_empty() {
        let subjects: Vec<&Subject> = rooms.iter().map(|room| &room.estimate.subject).collect();
        let is_throttled = at.is_none() && other_regions::are_charts_metered(api, &view, &subjects);
        let uplinks = view.regions.iter().filter(|region| region.uplink.is_some()).count();
        let poll = ChartPoll { span, rooms: subjects.len(), uplinks, is_empty: api.charts.is_empty(window) };
        if !is_throttled || api.metered_charts.admits(poll, now.mono) {
            Box::pin(api.charts.prepare(api, window, &subjects, now.wall)).await;
        } else {
            api.charts.extend(window, rooms.iter().map(|room| &room.estimate));
        }
        missing.extend(api.charts.missing(window));
    }

    // An answer for another gateway may cross an uplink, and stays small.
    let silent = view.presence_of_regions().into_iter().filter(|(_, presence)| !query.here && !presence.is_running());
    let silent: BTreeSet<_> = silent.map(|(region, _)| region).collect();
    let rooms = rooms.into_iter().map(|room: EstimateView| {
        let subject = &room.estimate.subject;
        let is_silent = subject.region.as_ref().is_some_and(|region| silent.contains(region));
        let watching = if is_silent { alarm_rules.watching(subject) } else { Vec::new() };
        let watched_by = watching.iter().map(|alarm| alarm.rule().name.clone()).collect();

        let past = has_charts.then(|| api.charts.line(window, &room.estimate));
        let label = room.label(&api.node.rules().get());
        let limits = alarm_rules.limits(&room.estimate);
        let age = ages.remove(&room.estimate.subject).unwrap_or_default();
        age.add_to(RoomRow { label, limits, watched_by, ..rooms::row(room, past, until) })
    });

    let highest = at.is_none().then_some(view.top.as_ref().unwrap_or(&view.group));
    let mut overview = Overview {
        schema: Overview::SCHEMA.into(),
        time: rfc3339(until),
        past: at.is_some(),
        cluster: ClusterRef {
            name: api.node.params().cluster.clone(),
            id: view.cluster.map(|cluster| cluster.to_string()),
        },
        answered_by: api.node.params().node.to_string(),
        reasons: Vec::new(),
        problems,
        saved: saved.map(rfc3339),
        checkpoint: highest.and_then(|group| group.checkpoint.as_ref()).map(|newest| newest.position.index.get()),
        top_leader: view.top.as_ref().and_then(|top| top.leader.as_ref()).map(ToString::to_string),
        regions: view.regions.iter().map(|region| region_row(&view, region, at.is_some())).collect(),
        gateways: view
            .members
            .iter()
            .map(|member| gateway_row(api, &view, member, freshness.losses(), &sensors, until, at.is_some()))
            .collect(),
        rooms: rooms.collect(),
        more_rooms,
        history_missing: missing.into_iter().collect(),
        events,
        alarms: None,
        needs: Vec::new(),
    };

    if !query.here {
        Box::pin(other_regions::add(api, &view, &mut overview, others, span, at, &filter)).await;
        overview.rooms.retain(|room| {
            filter.takes(room.region.as_deref().unwrap_or_default(), &room.group, &room.quantity, room.label.as_deref())
        });
        overview.more_rooms += rooms::trim_rows(&mut overview.rooms, &ringing);
    }
    for room in &mut overview.rooms {
        age::mark_by_region(room, &freshness, until);
        room.unreachable.take_if(|sensors| sensors.n == 0 && !query.here);
    }
    for region in overview.regions.iter_mut().filter(|region| of_unknown_state.contains(&region.id)) {
        region.state = RegionState::Ok;
    }
    overview.regions.sort_by_key(|region| region.state == RegionState::Ok);
    Ok((overview, recorded))
}

/// Takes out a top-level leader that is not alive or says that it does not lead, as `sensorctl regions` does. Those who
/// are cut off with it hear of no successor. It is asked only while gateways are missing, and never across an uplink.
async fn forget_deposed_leader(api: &Api, view: &mut View) {
    let Some(top) = &mut view.top else { return };
    let Some(leader) = top.leader.clone() else { return };

    let missing: Vec<&NodeId> =
        view.members.iter().filter(|member| member.liveness != Liveness::Alive).map(|member| &member.node).collect();
    let leads = if leader == api.node.params().node {
        top.role == Role::Leader
    } else if missing.contains(&&leader) {
        false
    } else if missing.is_empty() || view.metered {
        true
    } else {
        let answer = remote::json(api, &leader, &endpoints::NODE, LEADER_TIMEOUT).await;
        answer.ok().is_none_or(|status| status.own.leads_top)
    };

    if !leads {
        top.leader = None;
    }
}

/// Parses the requested past time, which requires a history.
fn time(text: &str, now: Wall, has_history: bool) -> Result<Wall, Failure> {
    if !has_history {
        let failure = Failure::not_found("this gateway keeps no history, and shows only current readings");
        return Err(failure.hint("set history.keep = true"));
    }

    moment(text, now).filter(|at| *at <= now).ok_or_else(|| {
        Failure::bad_request(format!("at={text:?} is not a time of the past; write 1h or 2026-01-31T12:00:00Z"))
    })
}

fn span(text: Option<&str>) -> Result<Duration, Failure> {
    let Some(text) = text else { return Ok(SPAN) };
    let span = text.parse::<Span>().ok().map(|span| span.0).filter(|span| SPANS.contains(span));
    span.ok_or_else(|| Failure::bad_request(format!("span={text:?}: write a time between 90s and 366d, as 15m or 7d")))
}

/// How many sensors each gateway has, by the readings that are held here.
fn sensors(node: &Node) -> BTreeMap<NodeId, u64> {
    let mut sensors = BTreeMap::new();
    for (key, _) in node.replica().iter() {
        if !key.channel.is_system() {
            *sensors.entry(key.origin.clone()).or_default() += 1;
        }
    }
    sensors
}

fn region_row(view: &View, region: &RegionView, is_past: bool) -> RegionRow {
    RegionRow {
        id: region.id.to_string(),
        label: region.label.clone(),
        leader: region.leader.as_ref().map(ToString::to_string),
        term: Some(region.term.get()).filter(|term| *term > 0 && !is_past),
        checkpoint: if is_past { None } else { region.checkpoint.as_ref().map(|newest| newest.position.index.get()) },
        voters: region.voters.len() as u64,
        voters_alive: voters_alive(view, region),
        state: region_state(view, region),
        metered: region.pays_for_traffic(),
    }
}

fn gateway_row(
    api: &Api,
    view: &View,
    member: &MemberView,
    losses: &Losses,
    sensors: &BTreeMap<NodeId, u64>,
    at: Wall,
    is_past: bool,
) -> GatewayRow {
    let is_own = member.node == api.node.params().node && !is_past;
    let last_seen = member.last_heard.map(|last_seen| last_seen.as_millis() as u64);
    let presence = view.presence_of(member);
    // A site counts all readings of other regions as stopped, since it gets none.
    let gets_readings = !view.metered || member.region == api.node.params().region;
    let is_on_record = gets_readings && !presence.is_running() && losses.lasts(&member.node);
    GatewayRow {
        id: member.node.to_string(),
        region: member.region.to_string(),
        liveness: if is_own { Liveness::Alive } else { member.liveness }.into(),
        unreachable: !is_own && member.liveness == Liveness::Dead && member.is_unreachable(),
        connecting: member.is_connecting,
        readings_stopped: presence.loss(at).is_some() || is_on_record,
        last_heard_ms: if is_own { Some(0) } else { last_seen },
        version: member.version.clone(),
        sensors: sensors.get(&member.node).copied().unwrap_or_default(),
        api: member.api.as_ref().map(ToString::to_string),
    }
}
