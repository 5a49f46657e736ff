//! What is wrong with the cluster and its regions, as this gateway sees it: a code for each, and what to do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::status::health::{self, Health};
use crate::status::links;
use crate::status::regions::voters_alive;
use crate::status::rules::Reports;
use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::text::{duration, first_few};
use sensorctl_core::data::roster::{Closed, Roster};
use sensorctl_core::data::system::{Addr, is_loopback, upgrade_advice};
use sensorctl_core::interface::view::{CheckpointView, Liveness, MemberView, PresenceState, RegionView, View};
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::id::{NodeId, RegionId, Voter};
use sensorctl_values::time::Now;

/// The last-resort remedy, if no top-level group is left to help.
const RECOVER: &str = "stop all gateways, and run `sensorctl cluster recover` on a gateway";
/// Comes before any remedy for voters that do not answer.
const CHECK_NETWORK: &str = "Check the network first, since the others may be running. If they are down";
/// A metered region learns of global checkpoints this much later.
const METERED_DELAY: Duration = Duration::from_secs(60);

/// Why this gateway takes no readings yet; `None` if it does.
pub(crate) fn not_ready(node: &NodeHandle, view: &View) -> Option<String> {
    // A gateway that has lost its store takes readings, however long it has to wait for its cluster.
    (view.cluster.is_none() && node.storage().loss().is_none()).then(|| not_joined(node, view))
}

/// Why this gateway belongs to no cluster yet.
fn not_joined(node: &NodeHandle, view: &View) -> String {
    if let Some(why) = &view.refused {
        return format!("refused by its peers: {why}");
    }

    let names: Vec<&str> = view.waiting_for.iter().map(|other| other.as_str()).collect();
    let waiting = if names.is_empty() {
        "not yet a member of a cluster".to_owned()
    } else {
        format!("waiting for: {}", names.join(", "))
    };

    let params = node.params();
    let failed = params.bootstrap.iter().filter_map(|addr| Some((addr, node.dials().why(addr)?)));
    let failed: Vec<String> = failed.map(|(addr, why)| format!("{addr}: {why}")).collect();
    let unreachable = (is_loopback(&params.addr) && !params.bootstrap.iter().all(|addr| is_loopback(addr)))
        .then(|| format!("other machines cannot reach {}: set `listen` or `advertise`", params.addr));
    [waiting].into_iter().chain(unreachable).chain(failed).chain(view.declined.clone()).collect::<Vec<_>>().join("; ")
}

/// All problems, both as this node sees them and as other gateways report their own.
pub(crate) fn all(node: &NodeHandle, roster: &Roster, health: &Health, view: &View, now: Now) -> Vec<Problem> {
    let view = &without_closed(node, roster, view);
    let me = &node.params().node;
    let mut problems = if is_former_hub(node, roster, view) {
        // Advice about voters and regions would make it found a third cluster.
        vec![Problem::of_gateway(
            Code::FormerHub,
            me,
            format!(
                "{me} was restored from a backup on another machine, and the fleet has followed. What this one measures may be \
             lost: switch it off, or set it up anew under another name"
            ),
        )]
    } else {
        let cause = outside_cluster(node, view).or_else(|| links::connecting(me, view));
        cause.map_or_else(|| of_cluster(node, roster, view, now), |problem| vec![problem])
    };

    // Links that keep breaking are the likely cause of the rest, so they come first.
    let at = if view.condition.breaking.is_empty() { problems.len() } else { 0 };
    problems.splice(at..at, health.own_problems(&view.condition, now));

    for member in view.members.iter().filter(|member| member.node != *me && member.liveness != Liveness::Left) {
        problems.extend(published_by(member).map(Problem::with_gateway_named));
    }

    problems.extend(of_old_versions(view));
    problems.extend(Reports::of(view).findings().reasons);
    problems.extend(roster.duplicate_names().into_iter().map(|name| {
        let text = format!(
            "several gateways have joined as {name} while the network was split: `sensorctl remove {name}`, and let each join \
             again under a name of its own"
        );
        Problem::of_gateway(Code::DuplicateName, name, text)
    }));
    completed(problems, node, view)
}

/// The problems that a member has published.
pub(crate) fn published_by(member: &MemberView) -> impl Iterator<Item = Problem> {
    member.problems.iter().map(|problem| health::reported(problem, &member.node, &member.region))
}

/// Adds the region of a problem's gateway, so that all gateways describe it alike. One without a subject is about the
/// cluster.
pub(crate) fn completed(mut problems: Vec<Problem>, node: &NodeHandle, view: &View) -> Vec<Problem> {
    for problem in &mut problems {
        if problem.subject.is_empty() {
            problem.subject.clone_from(&node.params().cluster);
        }
        if problem.region.is_none()
            && let Some(name) = problem.gateway()
        {
            let member = view.members.iter().find(|member| member.node.as_str() == name);
            problem.region = member.map(|member| member.region.to_string());
        }
    }
    problems
}

/// The running gateways that are too old. This one refuses their links, but others may pass their entries on.
fn of_old_versions(view: &View) -> impl Iterator<Item = Problem> {
    let running = view.members.iter().filter(|member| !view.presence_of(member).is_down());
    running.filter_map(|member| {
        Some(of_member(Code::VersionTooOld, member, upgrade_advice(member.node.as_str(), &member.version)?))
    })
}

fn of_member(code: Code, member: &MemberView, text: String) -> Problem {
    Problem { region: Some(member.region.to_string()), ..Problem::of_gateway(code, &member.node, text) }
}

/// Whether this gateway has given way to its own backup. While the restored one is off, the sites let it in again.
fn is_former_hub(node: &NodeHandle, roster: &Roster, view: &View) -> bool {
    let me = &node.params().node;
    let Some(restore) = roster.last_restore().filter(|restore| restore.by == *me) else { return false };
    let has_joined_since = roster.keys_of(me).any(|key| roster.line(&key).is_some_and(|line| line.at > restore.at));
    let is_displaced =
        !has_joined_since && view.group.voters.iter().any(|voter| voter.node == *me && is_gone(view, voter));
    node.storage().loss().is_none() && (view.cluster.is_none() || (view.group.checkpoint.is_none() && is_displaced))
}

/// The view without the other regions that are closed for a season. One that still votes stays: the top depends on it.
fn without_closed(node: &NodeHandle, roster: &Roster, view: &View) -> View {
    let mut view = view.clone();
    let voting: Vec<_> =
        view.regions.iter().filter(|region| !region.top_voters.is_empty()).map(|region| region.id.clone()).collect();
    let is_closed = |id: &RegionId| *id != node.params().region && !voting.contains(id) && roster.is_region_closed(id);
    view.regions.retain(|region| !is_closed(&region.id));
    // After a restore of the hub, a closed site has members and is no region yet.
    for member in view.members.extract_if(.., |member| is_closed(&member.region)) {
        view.rules_reports.remove(&member.node);
    }
    view
}

/// Why this node takes no part in the cluster. It then knows too little for advice about voters and regions.
fn outside_cluster(node: &NodeHandle, view: &View) -> Option<Problem> {
    let params = node.params();
    let me = &params.node;
    if view.cluster.is_none() {
        return Some(Problem::of_gateway(Code::NotJoined, me, not_joined(node, view)).with_gateway_named());
    }
    if view.group.checkpoint.is_none() && node.storage().loss().is_some() {
        let text = format!("{me} has not received the checkpoints of region {}", params.region);
        return Some(Problem::of_gateway(Code::CheckpointsMissing, me, text));
    }
    if view.members.iter().any(|other| other.node != *me && other.liveness == Liveness::Alive) {
        return None;
    }
    let why = view.refused.as_ref()?;
    Some(Problem::of_gateway(Code::NotJoined, me, format!("the others refuse {me}: {why}")))
}

/// What is wrong with the cluster as this node sees it.
fn of_cluster(node: &NodeHandle, roster: &Roster, view: &View, now: Now) -> Vec<Problem> {
    let params = node.params();
    let region = &params.region;
    let mut problems = Vec::new();

    let own_region = view.regions.iter().find(|known| known.id == *region);
    if let Some(problem) = own_region.and_then(|region| lost_majority(&params.node, view, region)) {
        problems.push(problem);
    } else if view.group.leader.is_none() {
        let text = format!("region {region} has no leader; a new one is being elected");
        problems.push(Problem::of_region(Code::NoLeader, region, text));
    }
    problems.extend(of_members(node, view));

    if !view.in_region {
        let me = &params.node;
        problems.push(if view.top.is_some() && own_region.is_some() {
            let text =
                format!("{me} has not received the checkpoints of region {region}: start the region's other gateways");
            let advice = format!(". If they are lost for good: `sensorctl regions recover {region}`");
            with_last_resort(Problem::of_gateway(Code::CheckpointsMissing, me, text), view, advice)
        } else {
            let text = format!(
                "region {region} is not part of cluster {} (yet): `sensorctl cluster add-region {region}` adds it, or correct \
                 `region` in the configuration of {me}",
                params.cluster
            );
            Problem::of_gateway(Code::RegionUnknown, me, text)
        });
        return problems;
    }

    problems.extend(of_regions(node, roster, view, now));
    let overdue = |text: String| Problem::of_region(Code::CheckpointOverdue, region, text);
    match view.group.checkpoint.as_ref().map(|checkpoint| age_of(checkpoint, now)) {
        None => problems.push(overdue("no checkpoint has been committed yet".to_owned())),
        Some(age) if age > stale_after(params.consensus.checkpoint_interval) => {
            problems.push(overdue(format!("no checkpoint has been committed for {}{}", duration(age), caveat(view))));
        }
        Some(_) => {}
    }
    problems
}

/// The members and voters that are missing, or in no region.
fn of_members(node: &NodeHandle, view: &View) -> Vec<Problem> {
    let params = node.params();
    let mut problems = Vec::new();

    if view.group.leader.is_none() {
        let unlinked = view
            .members
            .iter()
            .filter(|member| member.region == params.region && member.voter && member.last_heard.is_none());
        for voter in unlinked {
            let text = unanswered_address(node, view, voter);
            problems.extend(text.map(|text| of_member(Code::AddressUnanswered, voter, text)));
        }
    }

    let is_cut_off = view.is_cut_off(params);
    // A stranger at a former address is no problem while no gateway is missing.
    let is_unseen = |member: &MemberView| member.liveness == Liveness::Dead && member.addr.is_empty();
    if !is_cut_off
        && view.members.iter().any(is_unseen)
        && let Some(why) = links::unattributed_refusals(node, view)
    {
        let me = &params.node;
        problems.push(Problem::of_gateway(Code::NoLink, me, format!("{me} has no link to a peer: {why}")));
    }

    for member in view.members.iter().filter(|member| !is_cut_off || member.region == params.region) {
        let name = &member.node;
        let voter = if member.voter { "voter " } else { "" };
        let last_seen =
            member.last_heard.map_or_else(String::new, |last_seen| format!(", last heard {} ago", duration(last_seen)));
        if let Some(why) = links::refusal(node, member) {
            problems.push(of_member(Code::GatewayRefuses, member, format!("{voter}{name} is missing: {why}")));
            continue;
        }
        let lost = if member.voter { Code::VoterLost } else { Code::GatewayLost };
        let offline = |code, text| Problem { offline: true, ..of_member(code, member, text) };
        problems.push(match view.presence_of(member).state {
            PresenceState::Dead if member.entries == 0 => {
                let problem = of_member(lost, member, format!("{voter}{name} has not been seen"));
                with_last_resort(problem, view, format!("; if it is gone for good: `sensorctl remove {name}`"))
            }
            PresenceState::Dead => {
                offline(lost, format!("{voter}{name} is {}{last_seen}", absence(&params.node, view, member)))
            }
            PresenceState::Suspect => offline(Code::GatewaySuspect, format!("{voter}{name} is suspect{last_seen}")),
            PresenceState::ShutDown if member.voter => {
                of_member(Code::VoterLeft, member, format!("voter {name} has left"))
            }
            // One problem names the cut that has put other regions out of reach.
            PresenceState::ShutDown | PresenceState::Running | PresenceState::OutOfReach => continue,
        });
    }

    let member_named = |name: &NodeId| view.members.iter().find(|member| member.node == *name);
    for Voter { node: name, .. } in view.group.voters.iter().filter(|voter| member_named(&voter.node).is_none()) {
        let problem = Problem::of_gateway(Code::VoterLost, name, format!("voter {name} has not been seen"));
        problems.push(Problem { region: Some(params.region.to_string()), ..problem });
    }

    let regions = view.regions.iter().filter(|region| !is_cut_off || region.id == params.region);
    for member in regions.flat_map(|region| &region.unreplaced).filter_map(member_named) {
        let name = &member.node;
        let text = format!("voter {name} lost its data directory: the leaders have not replaced its vote yet");
        problems.push(of_member(Code::VoterDiskLost, member, text));
    }

    for member in view.members.iter().filter(|member| member.node != params.node) {
        let has_region = view.regions.iter().any(|region| region.id == member.region);
        if !has_region && member.liveness == Liveness::Alive && view.in_region {
            let MemberView { node, region, .. } = member;
            let text = format!(
                "{node} is in region {region}, which is not a region of this cluster: correct `region` in the configuration of \
                 {node}, or add the region with `sensorctl cluster add-region {region}`"
            );
            problems.push(of_member(Code::RegionUnknown, member, text));
        }
    }
    problems
}

/// What is known of a gateway that counts as dead. Only a refused connection shows that it is not running.
fn absence(me: &NodeId, view: &View, member: &MemberView) -> String {
    if member.refuses_connections {
        return "dead".to_owned();
    }

    // A site may be behind NAT, where no connection is refused either.
    let is_at_site = view.top.is_some()
        && view.regions.iter().any(|region| region.id == member.region && region.top_voters.is_empty());
    if is_at_site { format!("dead or unreachable from {me}") } else { format!("unreachable from {me}") }
}

/// Qualifies a statement about checkpoints, which unreachable voters may commit without this gateway.
fn caveat(view: &View) -> &'static str {
    let may_be_split = view.members.iter().any(|member| member.voter && member.is_unreachable());
    if may_be_split { ", as far as is known here" } else { "" }
}

/// Names the address of a voter that may run, although this gateway cannot dial it.
fn unanswered_address(node: &NodeHandle, view: &View, voter: &MemberView) -> Option<String> {
    let MemberView { node: name, addr, .. } = voter;
    let why = node.dials().why(addr).filter(|_| links::refusal(node, voter).is_none())?;
    if voter.liveness == Liveness::Alive {
        return Some(format!(
            "voter {name} runs, but its address {addr} does not answer ({why}): check `advertise` in its file"
        ));
    }
    view.is_cut_off(node.params()).then(|| {
        format!(
            "the address {addr} of voter {name} does not answer ({why}): if the site has new addresses, its gateways find \
             each other once the uplink is back"
        )
    })
}

/// What is wrong with the top level, and which regions are silent.
fn of_regions(node: &NodeHandle, roster: &Roster, view: &View, now: Now) -> Vec<Problem> {
    let Some(top) = &view.top else { return Vec::new() };
    if view.is_cut_off(node.params()) {
        // All other symptoms in the other regions follow from this problem.
        return vec![links::cut_off(node, view)];
    }

    let mut problems = Vec::new();
    if let Some(problem) = top_is_down(&node.params().node, &roster.removed_names(), view) {
        problems.push(problem);
    } else if top.leader.is_none() {
        let text = "the regions have no common leader; a new one is being elected";
        problems.push(Problem::new(Code::NoTopLeader, "", text));
    }

    let params = node.params();
    let idle = params.top.checkpoint_interval * params.uplink.idle_factor;
    let interval = idle + if view.metered { METERED_DELAY } else { Duration::ZERO };
    let overdue = match &top.checkpoint {
        None => Some("no global checkpoint has been committed yet".to_owned()),
        Some(checkpoint) => stale_age(checkpoint, interval, now)
            .map(|age| format!("no global checkpoint has been committed for {age}{}", caveat(view))),
    };
    problems.extend(overdue.map(|text| Problem::new(Code::GlobalCheckpointOverdue, "", text)));

    for region in view.regions.iter().filter(|region| region.id != params.region) {
        let id = &region.id;
        if let Some(problem) = lost_majority(&params.node, view, region) {
            problems.push(problem);
            continue;
        }

        match &region.checkpoint {
            // Only the top-level leader receives the region reports, so rely on its verdict of whether a region is
            // stale.
            _ if !region.stale => {}
            None => {
                let text = format!("nothing recent has been heard from region {id}");
                problems.push(Problem::of_region(Code::RegionSilent, id, text));
            }
            Some(checkpoint) => {
                if let Some(age) = stale_age(checkpoint, params.consensus.checkpoint_interval_min(), now) {
                    let text = format!("region {id} has committed nothing new for {age}, as far as is known here");
                    problems.push(Problem::of_region(Code::RegionSilent, id, text));
                }
            }
        }
    }

    for region in &view.regions {
        problems.extend(not_metered(view, region).map(|text| Problem::of_region(Code::NotMetered, &region.id, text)));
    }
    problems
}

/// The age of a checkpoint in words, if it is too old for one that is taken at this interval.
fn stale_age(checkpoint: &CheckpointView, interval: Duration, now: Now) -> Option<String> {
    let age = age_of(checkpoint, now);
    (age > stale_after(interval)).then(|| duration(age))
}

/// Reports that half or more of the voting regions lack a majority of their top voters, with the remedy.
fn top_is_down(me: &NodeId, removed: &BTreeSet<&NodeId>, view: &View) -> Option<Problem> {
    let voting = view.regions.iter().filter(|region| !region.top_voters.is_empty()).count();
    let is_removed = |voter: &Voter| removed.contains(&voter.node);

    // The top needs these votes to elect the leader that would drop them.
    let locked_out: Vec<&RegionView> =
        view.regions.iter().filter(|region| lacks_majority(region, is_removed)).collect();
    if !locked_out.is_empty() && 2 * locked_out.len() >= voting {
        let voters = locked_out.iter().flat_map(|region| &region.top_voters).filter(|voter| is_removed(voter));
        let text = format!(
            "the top level has lost its majority for good, since it needs the votes of gateways that were removed ({}): \
             {RECOVER} of the hub",
            first_few(voters.map(|voter| &voter.node), 8)
        );
        return Some(Problem::new(Code::NoTopMajority, "", text));
    }

    let is_lost = |region: &&RegionView| lacks_majority(region, |voter| is_removed(voter) || is_gone(view, voter));
    let lost: Vec<&RegionView> = view.regions.iter().filter(is_lost).collect();
    if 2 * (voting - lost.len()) > voting {
        return None;
    }

    let count = lost.len();
    let names = first_few(lost.iter().map(|region| &region.id), 8);
    let text = if lost.iter().any(|region| is_any_unreachable(view, &region.top_voters)) {
        format!(
            "the top level has no reachable majority: in {count} of {voting} regions ({names}), too few voters are \
             reachable from {me}. {CHECK_NETWORK}, start them again with their data"
        )
    } else {
        format!(
            "the top level is down and stays down: {count} of {voting} regions have lost most of their top voters ({names}); \
             start those gateways again with their data"
        )
    };
    let advice = format!("; if that is lost for good: {RECOVER}");
    Some(with_last_resort(Problem::new(Code::NoTopMajority, "", text), view, advice))
}

/// Whether one of these voters counts as dead, although it may be running.
fn is_any_unreachable(view: &View, voters: &[Voter]) -> bool {
    voters.iter().any(|voter| match view.members.iter().find(|member| member.node == voter.node) {
        Some(member) => member.liveness == Liveness::Dead && member.is_unreachable(),
        None => true,
    })
}

/// Reports that half or more of a region's voters are gone, with the remedy.
fn lost_majority(me: &NodeId, view: &View, region: &RegionView) -> Option<Problem> {
    let id = &region.id;
    let all = region.voters.len();
    let members = || view.members.iter().filter(|member| member.region == *id);
    let running = region
        .voters
        .iter()
        .filter(|voter| members().any(|member| member.node == voter.node) && !is_gone(view, voter))
        .count();
    if all == 0 || 2 * running > all {
        return None;
    }

    let other_voting = view.regions.iter().filter(|other| other.id != *id && !other.top_voters.is_empty()).count();
    let remedy = if view.top.is_none() || (!region.top_voters.is_empty() && other_voting < 2) {
        format!("{RECOVER} that is in region {id} and still has its data; without one, use `sensorctl restore FILE`")
    } else if members().any(|member| member.liveness == Liveness::Alive) {
        format!("`sensorctl regions recover {id}`")
    } else {
        format!("replace them, or `sensorctl cluster remove-region {id}`")
    };

    // Behind a network fault, the others may be the majority. A recovery would then found a second cluster.
    let text = if is_any_unreachable(view, &region.voters) {
        format!(
            "region {id} has no reachable majority: only {running} of {all} voters are reachable from {me}. \
             {CHECK_NETWORK}, start them, and keep their data directories"
        )
    } else {
        format!(
            "region {id} has lost its majority: only {running} of {all} voters run, and nothing is checkpointed. Start the others, \
             and keep their data directories"
        )
    };
    let advice = format!(". If those are lost for good: {remedy}");
    Some(with_last_resort(Problem::of_region(Code::NoMajority, id, text), view, advice))
}

/// Adds advice to give up other gateways. There is none while this one's links keep breaking: the others may be well.
fn with_last_resort(problem: Problem, view: &View, advice: String) -> Problem {
    if view.condition.breaking.is_empty() { problem.with_last_resort(advice) } else { problem }
}

/// Reports that changes can be agreed on, but not after the loss of one more gateway or region.
fn fragile_top(view: &View, first: &BTreeMap<RegionId, Vec<NodeId>>) -> Option<String> {
    let warning = "one failure would block rules, silences and changes of regions";
    if let ([_], [only], [one, other]) = (&view.regions[..], &view.group.voters[..], &view.members[..])
        && one.region == other.region
    {
        let only = &only.node;
        return Some(format!(
            "{warning}: of two gateways only {only} votes; add a third. If {only} loses its disk, run \
             `sensorctl cluster recover` on the other"
        ));
    }

    let voting: Vec<&RegionView> = view.regions.iter().filter(|region| !region.top_voters.is_empty()).collect();
    let working: Vec<&RegionView> = voting.iter().copied().filter(|region| !has_lost_majority(view, region)).collect();
    if view.regions.len() < 2 || working.len() != voting.len() / 2 + 1 {
        return None;
    }

    if let [hub] = voting[..] {
        let id = &hub.id;
        let has_spare = voters_alive(view, hub) > hub.voters.len() as u64 / 2 + 1;
        return (!has_spare).then(|| format!("{warning}: only region {id} votes; keep three gateways running there"));
    }

    let names: Vec<&str> = working.iter().map(|region| region.id.as_str()).collect();
    let site = voting
        .iter()
        .filter(|region| !first.contains_key(&region.id))
        .max_by_key(|region| has_lost_majority(view, region));
    let advice = site.map(|site| format!("; a site needs no vote: `sensorctl regions vote {} off`", site.id));
    Some(format!("{warning}: each of the regions {} must stay up{}", first_few(names, 8), advice.unwrap_or_default()))
}

fn age_of(checkpoint: &CheckpointView, now: Now) -> Duration {
    Duration::from_millis(now.wall.millis_after(checkpoint.taken_at).max(0) as u64)
}

/// Why a region costs its uplink the full traffic, although the settings of some of its gateways say that it is metered.
fn not_metered(view: &View, region: &RegionView) -> Option<String> {
    let members = view
        .members
        .iter()
        .filter(|member| member.region == region.id && member.liveness != Liveness::Left && member.entries > 0);
    let (with, without): (Vec<&MemberView>, Vec<&MemberView>) = members.partition(|member| member.wants_metered);
    if with.is_empty() || (region.metered && without.is_empty()) {
        return None;
    }

    let why = if !without.is_empty() {
        let names: Vec<&str> = without.iter().map(|member| member.node.as_str()).collect();
        format!("set node.uplink = \"metered\" on {} as well", first_few(names, 8))
    } else {
        "a metered region cannot vote at the top level, and at least one region must".to_owned()
    };
    Some(format!("region {} is not metered, although node.uplink of {} says so: {why}", region.id, with[0].node))
}

/// Why a region gets all readings, although the settings of some of its gateways say that it is filtered (M8).
fn not_filtered(view: &View, region: &RegionView) -> Option<String> {
    let id = &region.id;
    let members = view
        .members
        .iter()
        .filter(|member| member.region == *id && member.liveness != Liveness::Left && member.entries > 0);
    let (with, without): (Vec<&MemberView>, Vec<&MemberView>) = members.partition(|member| member.wants_filtered);
    if with.is_empty() || region.metered || view.top.is_none() {
        return None;
    }

    let why = if !without.is_empty() {
        let names: Vec<&str> = without.iter().map(|member| member.node.as_str()).collect();
        format!("set node.uplink = \"filtered\" on {} as well", first_few(names, 8))
    } else if !region.top_voters.is_empty() {
        format!("it has a vote; a site needs none: `sensorctl regions vote {id} off`")
    } else {
        "its gateways have not switched to the filter yet".to_owned()
    };
    Some(format!(
        "the traffic of region {id} is unfiltered, although node.uplink of {} asks for the filter: {why}",
        with[0].node
    ))
}

/// How old the newest checkpoint may be, if one is taken this often.
pub(crate) fn stale_after(interval: Duration) -> Duration {
    (interval * 3).min(interval + Duration::from_secs(30)) + Duration::from_secs(2)
}

/// Whether most of a region's top-level voters are dead, or came back without their disk.
fn has_lost_majority(view: &View, region: &RegionView) -> bool {
    lacks_majority(region, |voter| is_gone(view, voter))
}

/// Whether a region votes at the top, and has no majority there without the `missing` voters.
fn lacks_majority(region: &RegionView, missing: impl Fn(&Voter) -> bool) -> bool {
    let missing = region.top_voters.iter().filter(|voter| missing(voter));
    2 * missing.count() >= region.top_voters.len() && !region.top_voters.is_empty()
}

/// Whether a voter is dead, has left, or came back without its disk.
fn is_gone(view: &View, voter: &Voter) -> bool {
    let member = view.members.iter().find(|member| member.node == voter.node);
    member.is_some_and(|member| member.store != voter.store || view.presence_of(member).is_down())
}

/// Notes on whether the region tolerates the loss of another voter, and on questionable rules.
pub(crate) fn notes(node: &NodeHandle, view: &View) -> Vec<Problem> {
    let voters = &view.group.voters;
    let alive: Vec<&str> =
        voters.iter().filter(|voter| !is_gone(view, voter)).map(|voter| voter.node.as_str()).collect();
    let is_last = voters.len() > 1 && alive.len() == voters.len() / 2 + 1;

    let params = node.params();
    let mut notes = Vec::new();
    if is_last {
        let text = format!("checkpoints stop if one more voter fails: {}", alive.join(", "));
        notes.push(Problem::of_region(Code::FragileRegion, &params.region, text));
    }
    notes.extend(fragile_regions(view, &params.region));
    notes.extend(fragile_top(view, &params.initial_voters).map(|text| Problem::new(Code::FragileTop, "", text)));
    for region in &view.regions {
        notes.extend(not_filtered(view, region).map(|text| Problem::of_region(Code::NotFiltered, &region.id, text)));
    }
    notes.extend(Reports::of(view).findings().notes);
    notes
}

/// A note on the other regions that have lost voters, and cannot lose another.
fn fragile_regions(view: &View, home: &RegionId) -> Option<Problem> {
    let is_fragile = |region: &&RegionView| {
        let running = region.voters.iter().filter(|voter| !is_gone(view, voter)).count();
        region.id != *home && running < region.voters.len() && running == region.voters.len() / 2 + 1
    };
    let names: Vec<&RegionId> = view.regions.iter().filter(is_fragile).map(|region| &region.id).collect();
    let text = format!("one more failed voter would stop the checkpoints of {}", first_few(&names, 8));
    match names[..] {
        [] => None,
        [region] => Some(Problem::of_region(Code::FragileRegion, region, text)),
        _ => Some(Problem::new(Code::FragileRegion, "", text)),
    }
}

/// A warning with a remedy, if programs on other machines can change the cluster without authenticating.
pub(crate) fn openness(closed: Closed, peers: &Addr, api: Option<&Addr>) -> Option<&'static str> {
    if !closed.links && !is_loopback(peers) {
        return Some("whoever reaches this cluster can change it. Close it while it runs: sensorctl secure links");
    }
    let is_api_open = !closed.api && api.is_some_and(|api| !is_loopback(api));
    is_api_open.then_some("whoever reaches the API can change this cluster. Close it: sensorctl secure api")
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_values::id::StoreId;

    #[tokio::test]
    async fn a_problem_names_its_own_gateway_and_is_offline_only_if_it_says_no_more() {
        let closed = crate::testing::closed("").await;
        let node = &closed.gateway.node;
        let mut view = closed.view_as_member().await;
        // `dead` is also a word of the problem of gw-2.
        for (name, liveness, entries) in
            [("dead", Liveness::Alive, 1), ("gw-2", Liveness::Dead, 1), ("gw-3", Liveness::Dead, 0)]
        {
            view.members.push(MemberView { node: name.parse().unwrap(), liveness, entries, ..view.members[0].clone() });
        }
        let subjects: Vec<_> =
            of_members(node, &view).into_iter().map(|it| (it.gateways.join(" "), it.offline)).collect();
        assert_eq!(subjects, [("gw-2".to_owned(), true), ("gw-3".to_owned(), false)]);
    }

    #[tokio::test]
    async fn a_gateway_that_has_just_started_is_not_healthy_and_blames_nobody() {
        let closed = crate::testing::closed("").await;
        let node = &closed.gateway.node;
        let me = &node.params().node;
        let mut view = View { is_starting: true, ..closed.view_as_member().await };
        assert_eq!(links::connecting(me, &view), None);

        let other = |name: &str, liveness, is_connecting| MemberView {
            node: name.parse().unwrap(),
            liveness,
            is_connecting,
            ..view.members[0].clone()
        };
        view.members.extend([other("gw-2", Liveness::Suspect, true), other("gw-3", Liveness::Dead, false)]);
        view.regions[0].voters.push(Voter { node: "gw-4".parse().unwrap(), store: StoreId(4) });
        let problem = links::connecting(me, &view).unwrap();
        assert_eq!(problem.text, "gw-1 has just started, and is connecting to gw-2, gw-4");
        assert_eq!((problem.gateways, problem.last_resort), (vec!["gw-1".to_owned()], None));

        assert_eq!(links::connecting(me, &View { is_starting: false, ..view }), None);
    }

    #[tokio::test]
    async fn a_gateway_that_was_never_seen_is_lost_and_leaves_the_top_fragile() {
        let closed = crate::testing::closed("").await;
        let node = &closed.gateway.node;
        let mut view = closed.view_as_member().await;
        let other = MemberView { node: "gw-2".parse().unwrap(), liveness: Liveness::Dead, ..view.members[0].clone() };
        view.members.push(MemberView { entries: 0, voter: false, ..other });

        let unseen = of_members(node, &view).remove(0);
        assert_eq!((&unseen.code, unseen.subject.as_str()), (&Code::GatewayLost, "gw-2"));
        assert_eq!(unseen.text, "gw-2 has not been seen; if it is gone for good: `sensorctl remove gw-2`");
        assert_eq!(unseen.last_resort.unwrap(), "; if it is gone for good: `sensorctl remove gw-2`");

        assert!(notes(node, &view).iter().any(|note| note.code == Code::FragileTop));
    }

    #[tokio::test]
    async fn a_running_gateway_that_is_too_old_is_named() {
        let mut view = crate::testing::closed("").await.view_as_member().await;
        for (name, version, liveness) in [
            ("gw-2", "0.2.0+287f2b1", Liveness::Alive),
            ("gw-3", "0.3.0", Liveness::Alive),
            ("gw-4", "0.10.0", Liveness::Alive),
            ("gw-5", "0.1.5", Liveness::Left),
        ] {
            let (node, version) = (name.parse().unwrap(), version.to_owned());
            view.members.push(MemberView { node, version, liveness, ..view.members[0].clone() });
        }

        let problems: Vec<Problem> = of_old_versions(&view).collect();
        assert_eq!(problems.iter().map(|problem| problem.gateways.join(" ")).collect::<Vec<_>>(), ["gw-2"]);
        assert!(problems[0].text.starts_with("gw-2 runs 0.2.0; upgrade it to 0.3.0 first"), "{problems:?}");
    }

    #[tokio::test]
    async fn recovery_is_not_advised_while_the_own_links_keep_breaking() {
        let closed = crate::testing::closed("").await;
        let mut view = closed.gateway.node.view().await.unwrap();
        let other = NodeId::new("gw-2").unwrap();
        view.regions[0].voters = vec![Voter { node: other.clone(), store: StoreId(2) }];
        let me = &closed.gateway.node.params().node;
        let advises_recovery = |view: &View| lost_majority(me, view, &view.regions[0]).unwrap().text.contains(RECOVER);
        assert!(advises_recovery(&view));
        view.condition.breaking.push(other);
        assert!(!advises_recovery(&view));
    }

    #[tokio::test]
    async fn only_a_gateway_whose_machine_refuses_connections_is_called_dead() {
        let closed = crate::testing::closed("").await;
        let node = &closed.gateway.node;
        let mut view = closed.view_as_member().await;
        let other = MemberView { node: "gw-2".parse().unwrap(), liveness: Liveness::Dead, ..view.members[0].clone() };
        view.regions[0].voters = vec![Voter { node: other.node.clone(), store: other.store }];
        view.members.push(MemberView { entries: 1, voter: true, last_heard: None, ..other });
        let texts = |view: &View| {
            let of_region = lost_majority(&node.params().node, view, &view.regions[0]).unwrap().text;
            (of_region, of_members(node, view).remove(0).text)
        };

        let (of_region, of_gateway) = texts(&view);
        assert_eq!(of_gateway, "voter gw-2 is unreachable from gw-1");
        assert!(of_region.contains("only 0 of 1 voters are reachable from gw-1"), "{of_region}");
        assert!(of_region.find("Check the network first").unwrap() < of_region.find(RECOVER).unwrap());

        view.members[1].refuses_connections = true;
        let (of_region, of_gateway) = texts(&view);
        assert_eq!(of_gateway, "voter gw-2 is dead");
        assert!(of_region.contains("has lost its majority") && !of_region.contains("network"), "{of_region}");
    }

    #[tokio::test]
    async fn a_top_level_that_needs_a_removed_voter_is_lost_for_good() {
        let closed = crate::testing::closed("").await;
        let mut view = closed.view_as_member().await;
        let me = Voter { node: view.members[0].node.clone(), store: view.members[0].store };
        let [second, third] = ["gw-2", "gw-3"].map(|name| Voter { node: name.parse().unwrap(), store: StoreId(2) });
        let removed = BTreeSet::from([&second.node]);

        view.regions[0].top_voters = vec![me.clone(), second.clone()];
        let reason = top_is_down(&me.node, &removed, &view).unwrap().text;
        assert!(reason.contains("removed (gw-2)") && reason.contains(RECOVER), "{reason}");
        assert_eq!(top_is_down(&me.node, &BTreeSet::new(), &view), None, "it may only be starting");

        view.regions[0].top_voters.push(third);
        assert_eq!(top_is_down(&me.node, &removed, &view), None, "the other two can drop it");
    }

    #[test]
    fn an_open_cluster_is_noted_only_where_others_reach_it() {
        let note = |links, api, peers: &str, at: Option<&str>| {
            let warning = openness(Closed { links, api }, &peers.into(), at.map(Addr::from).as_ref());
            warning.map(|warning| warning.rsplit(' ').next().unwrap())
        };
        let (local, remote) = ("127.0.0.1:7401", "10.0.0.7:7401");
        assert_eq!(note(false, false, local, Some(local)), None);
        assert_eq!(note(false, false, remote, Some(local)), Some("links"));
        assert_eq!(note(true, false, remote, Some(remote)), Some("api"));
        assert_eq!(note(true, false, remote, Some(local)), None);
        assert_eq!(note(true, true, remote, Some(remote)), None);
    }
}
