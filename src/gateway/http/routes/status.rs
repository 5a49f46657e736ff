//! `/v1/status`, `/v1/node`, `/v1/sensors`, `/livez`, `/readyz`.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::history::shortfalls;
use crate::http::remote;
use crate::http::routes::effective_rules::alarm_configs;
use crate::http::routes::fuse::labelled;
use crate::http::routes::{calibrations, disk};
use crate::http::state::Api;
use crate::sharing;
use crate::status::ringing::Firing;
use crate::status::{history_lag, last_known, members, reasons, warnings};
use sensorctl_api::kinds::{ClusterMode, ErrorKind};
use sensorctl_api::model::{
    CheckpointAge, ClusterRef, ComparisonRow, FaultRow, NodeStatus, OwnStatus, RegionStatus, Sources, Status,
};
use sensorctl_api::problem::{self, Code, Problem};
use sensorctl_api::text::first_few;
use sensorctl_api::uplink::UplinkStatus;
use sensorctl_api::{endpoints, rfc3339};
use sensorctl_core::data::alarm::config::AlarmConfig;
use sensorctl_core::data::roster::Roster;
use sensorctl_core::data::state::entry::Scope;
use sensorctl_core::data::system::UplinkReport;
use sensorctl_core::interface::view::{CheckpointView, Liveness, MemberView, RegionView, Role, View};
use sensorctl_core::node::Node;
use sensorctl_fusion::groups::Groups;
use sensorctl_runtime::telemetry::fusion::StandingFault;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::{Now, Wall};
use sensorctl_values::vec_map::VecSet;

const DAY_S: u64 = 86_400;
/// The traffic of an uplink is shown once it has been counted for this many seconds.
const COUNTED_MIN_S: u64 = 55;
/// Timeout for fetching checkpoint information from the region's leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Deserialize, JsonSchema)]
pub(super) struct StatusQuery {
    /// Also list the rejected sensors.
    #[serde(default)]
    rejected: bool,
    /// Also say when each gateway was last heard of.
    #[serde(default)]
    heard: bool,
}

pub(super) async fn status(State(api): State<Api>, Query(query): Query<StatusQuery>) -> Result<Json<Status>, Failure> {
    let LocalStatus { mut status, view, .. } = local_status(&api).await?;
    add_checkpoints(&api, &view, &mut status.regions).await;
    if query.rejected {
        status.rejected = rejected(&api).await?;
    }
    if query.heard {
        let heard = move |node: &Node, now: Now| {
            let ages = view.members.iter().filter_map(|member| {
                let time = last_known::heard_of(node, member, now)?;
                Some((member.node.to_string(), now.wall.millis_after(time).max(0) as u64))
            });
            ages.collect()
        };
        status.heard_ms = api.node.inspect(heard).await?;
    }
    Ok(Json(status))
}

/// The status as far as this gateway knows it without asking another, and what it is made from.
pub(super) struct LocalStatus {
    pub status: Status,
    pub view: View,
    pub firing: Firing,
}

pub(super) async fn local_status(api: &Api) -> Result<LocalStatus, Failure> {
    api.intake.drop_gone().await;
    let inspect = |node: &Node, now| {
        let view = members::view(node, now);
        let lags: Vec<_> = view.members.iter().map(|member| node.history_lag_of(&member.node)).collect();
        let configs = alarm_configs(node);
        let firing = Firing::of(node, &view, &configs);
        let published = [warnings::of_others(node, &view), sharing::report::warnings(node)].concat();
        (view, lags, now, configs, firing, published)
    };
    let (view, lags, now, configs, firing, published) = api.node.inspect(inspect).await?;
    let roster = api.keyring.roster();
    let problems = reasons::all(&api.node, &roster, &api.health, &view, now);

    let mut nodes: Vec<_> = view.members.iter().map(|member| member_status(api, &view, member, now)).collect();
    for (node, lag) in nodes.iter_mut().zip(lags).filter(|(node, _)| node.is_alive()) {
        node.own.history_copy = lag.as_ref().map(history_lag::copy);
    }

    let scope = api.node.params().scope;
    let regions = view.regions.iter().map(|region| region_status(&view, &roster, region, scope, now)).collect();

    // The flat leader, or the top-level one.
    let agreed = view.top.as_ref().unwrap_or(&view.group);
    let checkpoint = agreed.checkpoint.as_ref().map(|checkpoint| age(checkpoint, now.wall));

    let history = disk::history(api).await?;
    let incomplete = history.iter().flat_map(|history| &history.incomplete);

    let mut warnings = notes(api, &view);
    warnings.extend(single_senders(&view, &configs, roster.is_closed()));
    warnings.extend(warnings::mixed_versions(&view, &roster));
    warnings.extend(history_lag::note(&nodes));
    warnings
        .extend(incomplete.map(|node| Problem::of_gateway(Code::HistoryIncomplete, node, shortfalls::advice(node))));
    let notes = problem::texts(&warnings);
    warnings.extend(nodes.iter().flat_map(NodeStatus::warnings).chain(published));

    let status = Status {
        schema: Status::SCHEMA.into(),
        healthy: problems.is_empty(),
        reasons: problem::texts(&problems),
        notes,
        problems,
        warnings: reasons::completed(warnings, &api.node, &view),
        ringing: firing.by_rule(|rule| rule.ringing),
        silenced: firing.by_rule(|rule| rule.silenced),
        rejected: Vec::new(),
        heard_ms: BTreeMap::new(),
        cluster: ClusterRef {
            name: api.node.params().cluster.clone(),
            id: view.cluster.map(|cluster| cluster.to_string()),
        },
        mode: if view.top.is_some() { ClusterMode::Hierarchical } else { ClusterMode::Flat },
        leader: agreed.leader.as_ref().map(ToString::to_string),
        term: agreed.term.get(),
        checkpoint,
        nodes,
        regions,
        converged: view.converged,
        answered_by: api.node.params().node.to_string(),
        forwards: true,
        history,
    };
    Ok(LocalStatus { status, view, firing })
}

/// The sensors that an estimate of their own region rejects. Those of other regions measure other rooms.
async fn rejected(api: &Api) -> Result<Vec<String>, Failure> {
    let of_regions = |groups: &Groups| {
        let mut subjects = groups.subjects_that_may_reject();
        subjects.retain(|(_, region)| region.is_some());
        subjects
    };

    let estimates = api.fuser.estimates_of(of_regions, false).await?;
    let now = api.node.clock().now().wall;
    let rows = estimates.into_iter().flat_map(|estimate| labelled(api, estimate, now).rejected);
    Ok(rows.map(|row| format!("{}:{}", row.node, row.channel)).collect::<VecSet<_>>().into_iter().collect())
}

fn notes(api: &Api, view: &View) -> Vec<Problem> {
    let params = api.node.params();
    let me = &params.node;
    let mut notes = reasons::notes(&api.node, view);

    if let Some(text) = reasons::openness(api.keyring.roster().closed(), &params.addr, params.api.as_ref()) {
        notes.push(Problem::of_gateway(Code::OpenCluster, me, text));
    }
    if api.shutdown.program.as_ref().is_some_and(|program| program.is_replaced()) {
        notes.push(warnings::old_program(me.as_str(), &params.software));
    }
    notes
}

/// A note on the receivers that only one of several gateways has.
fn single_senders(view: &View, configs: &[(NodeId, AlarmConfig)], is_closed: bool) -> Option<Problem> {
    let mut senders = BTreeMap::<&str, Vec<&NodeId>>::new();
    for (node, config) in configs {
        for receiver in &config.sends {
            senders.entry(receiver).or_default().push(node);
        }
    }
    senders.retain(|_, nodes| nodes.len() == 1);

    let single =
        first_few(senders.iter().map(|(receiver, nodes)| format!("only {} sends to {receiver:?}", nodes[0])), 5);
    let region_of = |node: &NodeId| view.members.iter().find(|member| member.node == *node).map(|it| &it.region);
    let has_peer = |node: &NodeId| {
        let region = region_of(node);
        view.members.iter().any(|it| it.node != *node && Some(&it.region) == region)
    };
    let could_share = is_closed && senders.values().any(|nodes| has_peer(nodes[0]));

    (view.members.len() > 1 && !senders.is_empty()).then(|| {
        let share = ", or repeat `sensorctl alarms add-receiver` on the first, which shares it within its region";
        let text = format!(
            "one failure would keep alarms from being sent: {single}; add the receiver under the same name on a second \
             gateway{}",
            if could_share { share } else { "" }
        );
        Problem::new(Code::SingleSender, "", text)
    })
}

pub(super) async fn node(State(api): State<Api>) -> Result<Json<NodeStatus>, Failure> {
    api.intake.drop_gone().await;
    let (view, now) = api.node.inspect(|node, now| (node.view(now), now)).await?;
    let own = view.members.iter().find(|member| member.node == api.node.params().node);
    Ok(Json(match own {
        Some(member) => member_status(&api, &view, member, now),
        None => answering(&api, &view, now),
    }))
}

pub(super) async fn sensors(State(api): State<Api>) -> Json<Sources> {
    api.intake.drop_gone().await;
    let node = api.node.params().node.to_string();
    let sources = (api.sources)();
    let calibrations = calibrations::own(&api).await;
    Json(Sources { schema: Sources::SCHEMA.into(), node, sources, faults: faults(&api), calibrations })
}

/// The own sensors that are faulty.
fn faults(api: &Api) -> Vec<FaultRow> {
    let rows = api.intake.standing_faults().into_iter().map(|fault: StandingFault| FaultRow {
        channel: fault.channel.to_string(),
        fault: fault.verdict.fault.into(),
        score: fault.verdict.score,
        since: rfc3339(fault.verdict.since),
        why: fault.verdict.why,
    });
    rows.collect()
}

/// The process runs and its node answers.
pub(super) async fn livez(State(api): State<Api>) -> Result<&'static str, Failure> {
    api.node.inspect(|_, _| ()).await?;
    Ok("ok\n")
}

/// The node belongs to a cluster and can take readings.
pub(super) async fn readyz(State(api): State<Api>) -> Result<&'static str, Failure> {
    let view = api.node.view().await?;
    match reasons::not_ready(&api.node, &view) {
        None => Ok("ok\n"),
        Some(why) => Err(Failure::new(StatusCode::SERVICE_UNAVAILABLE, ErrorKind::NotReady, why)),
    }
}

fn region_status(view: &View, roster: &Roster, region: &RegionView, scope: Scope, now: Now) -> RegionStatus {
    let in_region = || view.members.iter().filter(|member| member.region == region.id);
    let mut voters_alive = 0;
    let mut observers = 0;
    for member in in_region().filter(|member| member.liveness == Liveness::Alive) {
        if region.voters.iter().any(|voter| voter.node == member.node && voter.store == member.store) {
            voters_alive += 1;
        } else {
            observers += 1;
        }
    }

    // With `scope = "region"` we cannot see the observers of other regions: use their leader's count while one of their
    // voters lives.
    let reported = if scope == Scope::Region && voters_alive > 0 { region.observers } else { None };
    let observers_alive = reported.unwrap_or(observers);

    RegionStatus {
        id: region.id.to_string(),
        label: region.label.clone(),
        leader: region.leader.as_ref().map(ToString::to_string),
        term: region.term.get(),
        checkpoint: region.checkpoint.as_ref().map(|checkpoint| age(checkpoint, now.wall)),
        alive: voters_alive + observers_alive,
        voters: region.voters.len() as u64,
        voters_alive,
        observers_alive,
        lag_ms: None,
        non_voting: view.top.is_some() && region.top_voters.is_empty(),
        closed: roster.is_region_closed(&region.id),
        connecting: !view.connecting_in(region).is_empty(),
        copy_at_hub: roster.has_copy_at_hub(&region.id, region.pays_for_traffic())
            && (region.pays_for_traffic() || !in_region().any(|member| member.regional)),
        uplink: region.metered.then(|| UplinkStatus {
            filtered: region.filtered,
            ..region.uplink.as_ref().map(uplink_status).unwrap_or_default()
        }),
    }
}

fn uplink_status((gateway, report): &(NodeId, UplinkReport)) -> UplinkStatus {
    // The first batches are the site's initial sync, and do not represent daily traffic.
    let rate = (report.seconds >= COUNTED_MIN_S).then(|| report.bytes.saturating_mul(DAY_S) / report.seconds);
    UplinkStatus {
        gateway: Some(gateway.to_string()),
        hub: report.hub.as_ref().map(|(hub, _)| hub.to_string()),
        filtered: false,
        bytes_per_day: rate,
        counted_ms: rate.map(|_| report.seconds.saturating_mul(1000)),
    }
}

/// An observer among many regions fetches no global checkpoints (H16). Its leader knows what they say of each region.
async fn add_checkpoints(api: &Api, view: &View, regions: &mut [RegionStatus]) {
    let is_lacking = !view.metered && !view.follows_top;
    if !is_lacking {
        return;
    }

    let Some(leader) = view.group.leader.as_ref() else { return };
    let Ok(theirs) = remote::json(api, leader, &endpoints::STATUS, LEADER_TIMEOUT).await else { return };
    for (own, theirs) in regions.iter_mut().zip(theirs.regions).filter(|(own, theirs)| own.id == theirs.id) {
        if own.checkpoint.is_none() {
            own.alive += theirs.observers_alive.saturating_sub(own.observers_alive);
            own.checkpoint = theirs.checkpoint;
            own.observers_alive = own.observers_alive.max(theirs.observers_alive);
        }
    }
}

fn age(checkpoint: &CheckpointView, now: Wall) -> CheckpointAge {
    CheckpointAge {
        index: checkpoint.position.index.get(),
        hash: checkpoint.position.hash.to_string(),
        age_ms: now.millis_after(checkpoint.taken_at).max(0) as u64,
    }
}

fn member_status(api: &Api, view: &View, member: &MemberView, now: Now) -> NodeStatus {
    let problems: Vec<Problem> = reasons::published_by(member).collect();
    let seen = NodeStatus {
        id: member.node.to_string(),
        region: member.region.to_string(),
        liveness: member.liveness.into(),
        unreachable: member.is_unreachable(),
        connecting: member.is_connecting,
        last_heard_ms: member.last_heard.map(|last_seen| last_seen.as_millis() as u64),
        clock_offset_ms: member.clock_offset_ms,
        voter: member.voter,
        addr: member.addr.to_string(),
        api: member.api.as_ref().map(ToString::to_string),
        version: member.version.clone(),
        own: OwnStatus {
            checkpoint_index: member.holds.map(|position| position.index.get()),
            reasons: problem::texts(&problems),
            problems,
            ..OwnStatus::default()
        },
    };

    if member.node != api.node.params().node {
        return seen;
    }
    let NodeStatus { voter, addr, api: address, version, .. } = seen;
    NodeStatus { voter, addr, api: address, version, ..answering(api, view, now) }
}

/// The gateway that answers.
fn answering(api: &Api, view: &View, now: Now) -> NodeStatus {
    let params = api.node.params();
    NodeStatus {
        id: params.node.to_string(),
        region: params.region.to_string(),
        liveness: Liveness::Alive.into(),
        unreachable: false,
        connecting: false,
        last_heard_ms: Some(0),
        // For the node itself: its clock against the median of its neighbours.
        clock_offset_ms: Some(view.condition.clock_offset_ms.map_or(0, |neighbours| -neighbours)),
        voter: false,
        addr: params.addr.to_string(),
        api: params.api.as_ref().map(ToString::to_string),
        version: params.software.clone(),
        own: own_status(api, view, now),
    }
}

fn own_status(api: &Api, view: &View, now: Now) -> OwnStatus {
    let checkpoint = view.group.checkpoint.as_ref().map(|checkpoint| age(checkpoint, now.wall));
    let comparison = |comparison: &sensorctl_core::interface::view::Comparison| ComparisonRow {
        with: comparison.with.to_string(),
        age_ms: now.mono.since(comparison.at).as_millis() as u64,
        entries: comparison.entries,
    };

    let problems = api.health.own_problems(&view.condition, now);

    OwnStatus {
        last_comparison: view.anti_entropy.compared.as_ref().map(comparison),
        last_repair: view.anti_entropy.repaired.as_ref().map(comparison),
        role: Some(view.group.role.into()),
        config_note: api.tasks().and_then(|tasks| tasks.note()),
        internal_error_note: crate::status::health::internal_errors(&api.node, now.mono),
        slow_flush_ms: crate::status::health::slow_flush(&view.condition).map(|flush| flush.as_millis() as u64),
        leads_top: view.top.as_ref().is_some_and(|top| top.role == Role::Leader),
        term: Some(view.group.term.get()),
        entries: Some(view.entries as u64),
        checkpoint_index: checkpoint.as_ref().map(|checkpoint| checkpoint.index),
        checkpoint_age_ms: checkpoint.map(|checkpoint| checkpoint.age_ms),
        lag_ms: api.node.metrics().lag_ms(),
        pid: Some(std::process::id()),
        neighbours: Some(neighbours(api, view)),
        border_links: view.border_links.iter().map(ToString::to_string).collect(),
        reasons: problem::texts(&problems),
        problems,
        history_copy: view.condition.history_lag.as_ref().map(history_lag::copy),
        faults: faults(api),
    }
}

/// The nodes that this one has a direct link with.
fn neighbours(api: &Api, view: &View) -> Vec<String> {
    let own = &api.node.params().node;
    let linked = view.members.iter().filter(|member| member.node != *own && member.last_heard.is_some());
    linked.map(|member| member.node.to_string()).collect()
}
