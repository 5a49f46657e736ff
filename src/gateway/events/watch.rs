//! Polls the node and its estimates every few seconds, and logs conditions that begin and end. Elections are logged at
//! once, since several may fall between two polls. For the same reason, alarms are taken from every checkpoint.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::MissedTickBehavior;

use crate::alarms::Names;
use crate::events::alarms::AlarmEvents;
use crate::events::checkpoints::CheckpointCursor;
use crate::events::conditions::{Condition, stopped};
use crate::events::elections::Elections;
use crate::events::liveness::LivenessChanges;
use crate::events::recovery::{Evidence, Membership, region_name};
use crate::events::sensors::{Detector, SUSPECT_AFTER, drop_foreign_sensors};
use crate::events::{Audit, Events};
use crate::fusion::Fuser;
use crate::offload::offload;
use crate::status::reasons::stale_after;
use crate::status::regions::region_state;
use crate::status::rooms::{by_region, candidates};
use sensorctl_api::events::Event;
use sensorctl_api::kinds::{EventKind, EventLevel, RegionState};
use sensorctl_core::interface::notice::Notice;
use sensorctl_core::interface::view::{PresenceState, View};
use sensorctl_core::node::Node;
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::id::RegionId;
use sensorctl_values::time::{Now, Wall};
use sensorctl_values::vec_map::VecSet;

/// The polling interval.
const INTERVAL: Duration = Duration::from_secs(3);
/// How often a gateway that has just started looks for a leader.
const ELECTION_POLL: Duration = Duration::from_millis(50);
/// The gateways of a partitioned region are declared dead one by one. This delay detects the partition before any is
/// reported.
const LOST_AFTER: Duration = Duration::from_secs(6);
const REGION_LOST_AFTER: Duration = Duration::from_secs(2);
/// A gateway that only restarts is back sooner, and records that itself.
const STOPPED_AFTER: Duration = Duration::from_secs(2);

/// Notes what happens until the node stops.
pub async fn watch(node: NodeHandle, fuser: Fuser, events: Events) {
    let mut notices = node.notices(is_of_leader_or_liveness).await;
    let before = events.list(|_| true);
    let mut detector = Detector::after(before.iter());
    let mut alarm_events = AlarmEvents::after(before.iter());
    let last_alarm = before.iter().filter(|event| event.alarm.is_some()).filter_map(|event| event.time.wall()).max();
    let mut cursor = CheckpointCursor::after(last_alarm.unwrap_or_default());
    let names = Names::of(node.params());
    let audit = Arc::new(Audit::new(events.clone()));
    let Ok(started) = node.inspect(|_: &Node, now| now.wall).await else { return };
    let mut elections = Elections::after(&before, started);
    let mut liveness = LivenessChanges::default();
    let mut regions = BTreeSet::new();
    drop(before);

    // Otherwise a cluster that is healthy would have no leader in its events until the second poll.
    let _ = tokio::time::timeout(INTERVAL, await_leader(&node)).await;
    let Ok(view) = node.view().await else { return };
    elections.learn_labels(&view);
    drop(view);

    let mut ticks = tokio::time::interval(INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            notice = notices.recv() => {
                let Some(notice) = notice else { return };
                on_notices(&node, &events, &mut elections, &mut liveness, vec![notice]).await;
                continue;
            }
            _ = ticks.tick() => {}
        }

        let inspected = node.inspect(|node: &Node, now| {
            (
                node.view(now),
                now,
                node.group().and_then(|group| group.committed()).cloned(),
                node.newest_rules().clone(),
                node.alarm_rules(),
                Membership::of(node.roster()),
                agreed_regions(node),
            )
        });
        let Ok((view, now, newest, rule_set, alarm_rules, membership, agreed)) = inspected.await else { return };

        // The notices that have led to this view come first: they have the exact times.
        elections.learn_labels(&view);
        let received = std::iter::from_fn(|| notices.try_recv().ok()).collect();
        on_notices(&node, &events, &mut elections, &mut liveness, received).await;
        let rules = node.rules().get();

        let audit = audit.clone();
        offload(async move { audit.note_rules(&rule_set) }).await;

        let mut of_cluster = of_gateways(&view);
        of_cluster.extend(of_saving(&node, &view, now));

        // This grows with the number of sensors.
        let (fuser, own, labels) = (fuser.clone(), node.params().region.clone(), rules.clone());
        let detecting = offload(async move {
            let mut rooms = by_region(fuser.verdicts_of(candidates).await.ok()?);
            drop_foreign_sensors(&mut rooms, &view, &own);
            let detected = detector.update(now.mono, &view, &labels, &rooms, &membership, &of_cluster);
            Some((detected, detector, view, membership))
        });
        let Some((detected, updated, view, membership)) = detecting.await else { return };
        detector = updated;

        let mut changed = elections.update(&view);
        changed.extend(of_deletions(&node));
        if let Some(agreed) = agreed {
            let removed = regions.difference(&agreed);
            changed.extend(
                removed.map(|id| {
                    event(EventLevel::Info, EventKind::RegionRemoved, id, format!("region {id} was removed"))
                }),
            );
            regions = agreed;
        }
        if let Some(newest) = newest {
            let storage = node.storage().clone();
            let reading = offload(async move {
                let checkpoints = cursor.advance(&newest, |hash| storage.document(hash).ok().flatten());
                (cursor, checkpoints)
            });
            let (advanced, checkpoints) = reading.await;
            cursor = advanced;

            let region = node.params().region.as_str();
            let prefix = if view.regions.len() > 1 { format!("{region}:") } else { String::new() };
            let evidence =
                Evidence { view: &view, rooms: &[], membership: &membership, silent_together: &BTreeMap::new() };
            let is_watched = |rule: Option<&str>, event: &Event| {
                let has_rule = rule.is_none_or(|rule| alarm_rules.iter().any(|known| known.rule().name == rule));
                has_rule && !evidence.is_subject_gone(event)
            };
            let names = names.with_rules(rules);
            for (taken_at, alarms) in checkpoints {
                for event in alarm_events.update(region, &prefix, &alarms, &names, is_watched) {
                    note(&events, event, taken_at.min(now.wall)).await;
                }
            }
        }
        changed.extend(detected);

        liveness.forget_old(now.wall);
        for event in changed {
            let time = liveness.time_of(&event, &view).unwrap_or(now.wall);
            note(&events, event, time).await;
        }
    }
}

fn is_of_leader_or_liveness(notice: &Notice) -> bool {
    matches!(
        notice,
        Notice::BecameLeader { .. } | Notice::BecameFollower { .. } | Notice::Died { .. } | Notice::Alive { .. }
    )
}

async fn on_notices(
    node: &NodeHandle,
    events: &Events,
    elections: &mut Elections,
    liveness: &mut LivenessChanges,
    notices: Vec<(Notice, Wall)>,
) {
    for (notice, time) in notices {
        liveness.on_notice(&notice, time);
        if let Some(event) = elections.on_notice(&node.params().node, &notice) {
            note(events, event, time).await;
        }
    }
}

async fn note(events: &Events, event: Event, time: Wall) {
    // Now and then the file of events is written anew and synced.
    let events = events.clone();
    offload(async move { events.note(event, time) }).await;
}

/// The regions of the newest committed global checkpoint. `None` for the founding document, which a gateway that joins
/// holds first, and which lists the regions that have been removed since.
fn agreed_regions(node: &Node) -> Option<BTreeSet<RegionId>> {
    let header = node.top()?.committed()?.header();
    (header.index.get() > 0).then(|| header.all_regions().map(|(region, _)| region.clone()).collect())
}

/// Returns once the node knows the leader of its region, or has stopped.
async fn await_leader(node: &NodeHandle) {
    let lacks_leader = |node: &Node, _: Now| node.group().is_none_or(|group| group.leader().is_none());
    let mut ticks = tokio::time::interval(ELECTION_POLL);
    while node.inspect(lacks_leader).await.unwrap_or(false) {
        ticks.tick().await;
    }
}

fn event(level: EventLevel, kind: EventKind, region: &RegionId, text: String) -> Event {
    Event { level, kind, region: Some(region.to_string()), text, ..Event::default() }
}

fn of_deletions(node: &NodeHandle) -> Option<Event> {
    if !node.history().take_has_deleted() {
        return None;
    }
    let since = sensorctl_api::rfc3339(node.history().usage().earliest?);
    let name = &node.params().node;
    let text = format!("the history of {name} is full and has deleted old data; it has all readings since {since}");
    Some(Event {
        gateway: Some(name.to_string()),
        ..event(EventLevel::Info, EventKind::HistoryFull, &node.params().region, text)
    })
}

fn of_gateways(view: &View) -> Vec<Condition> {
    let unreachable: VecSet<&RegionId> = view
        .regions
        .iter()
        .filter(|region| region_state(view, region) == RegionState::Unreachable)
        .map(|region| &region.id)
        .collect();
    let regions = unreachable.iter().map(|region| Condition {
        start_event: event(
            EventLevel::Bad,
            EventKind::RegionLost,
            region,
            format!("{} cannot be reached", region_name(view, region)),
        ),
        end_event: (EventKind::RegionBack, format!("{} is back", region_name(view, region))),
        delay: REGION_LOST_AFTER,
        covered: false,
    });

    let in_state = |state| view.members.iter().filter(move |member| view.presence_of(member).state == state);
    let lost = in_state(PresenceState::Dead);
    let gateways = lost.map(|member| {
        let node = &member.node;
        let start_event = event(EventLevel::Bad, EventKind::GatewayLost, &member.region, format!("{node} is offline"));
        Condition {
            start_event: Event { gateway: Some(node.to_string()), ..start_event },
            end_event: (EventKind::GatewayBack, format!("{node} is back")),
            delay: LOST_AFTER,
            covered: unreachable.contains(&member.region),
        }
    });

    let left = in_state(PresenceState::ShutDown);
    let stops = left.map(|member| Condition {
        start_event: stopped(&member.node, &member.region),
        end_event: (EventKind::GatewayStarted, format!("{} has started", member.node)),
        delay: STOPPED_AFTER,
        covered: false,
    });
    regions.chain(gateways).chain(stops).collect()
}

/// Conditions on whether this gateway's region has a leader and its readings are checkpointed.
fn of_saving(node: &NodeHandle, view: &View, now: Now) -> Vec<Condition> {
    let region = &node.params().region;
    if view.cluster.is_none() || !view.in_region {
        return Vec::new();
    }

    let name = region_name(view, region);
    let has_leader = view.group.leader.is_some();
    let late = stale_after(node.params().consensus.checkpoint_interval).as_millis() as i64;
    let is_saved = view.group.checkpoint.as_ref().is_none_or(|saved| now.wall.millis_after(saved.taken_at) <= late);

    let leader = (!has_leader).then(|| Condition {
        start_event: event(
            EventLevel::Bad,
            EventKind::NoLeader,
            region,
            format!("{name} has no leader, and commits no checkpoints"),
        ),
        end_event: (EventKind::LeaderBack, format!("{name} has a leader again")),
        delay: LOST_AFTER,
        covered: false,
    });
    let saved = (!is_saved).then(|| Condition {
        start_event: event(EventLevel::Bad, EventKind::NotSaved, region, format!("{name} commits no checkpoints")),
        end_event: (EventKind::Saved, format!("{name} commits checkpoints again")),
        // A gateway that has just started learns of the newest checkpoint a moment later.
        delay: SUSPECT_AFTER,
        covered: !has_leader,
    });
    leader.into_iter().chain(saved).collect()
}

#[cfg(test)]
mod tests;
