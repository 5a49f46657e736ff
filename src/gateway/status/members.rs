//! The gateways that `status` shows: those of the roster, however long they have been silent.

use crate::status::health;
use sensorctl_core::data::system;
use sensorctl_core::interface::view::{Liveness, MemberView, View};
use sensorctl_core::node::Node;
use sensorctl_values::id::{NodeId, RegionId, StoreId};
use sensorctl_values::time::{Now, Wall};

/// Gateways whose clocks differ may seem to have admitted each other in a circle.
const ADMITTERS_MAX: usize = 8;

/// The node's view, with the silent gateways of the roster and without the removed ones.
pub(crate) fn view(node: &Node, now: Now) -> View {
    let mut view = node.view(now);
    let params = node.params();
    let removed = node.roster().removed_names();
    view.members.retain(|member| member.node == params.node || !removed.contains(&member.node));

    for member in view.members.iter_mut().filter(|member| is_alive(member)) {
        member.problems.extend(health::filling(node.history_lag_of(&member.node).as_ref()));
    }

    let mut unseen = node.roster().members();
    unseen.remove(&params.node);
    for member in &view.members {
        unseen.remove(&member.node);
    }
    let silent: Vec<_> = unseen.into_keys().filter_map(|name| silent_member(node, &view, name)).collect();
    view.members.extend(silent);
    view.members.sort_by(|a, b| a.node.cmp(&b.node));

    if view.is_cut_off(params) {
        // The last known state of other regions is stale.
        for member in &mut view.members {
            if member.region != params.region && member.liveness == Liveness::Alive {
                member.liveness = Liveness::Suspect;
            }
        }
        for region in view.regions.iter_mut().filter(|region| region.id != params.region) {
            region.leader = None;
        }
    }
    view
}

/// A gateway on the roster that has no stored entry. `None` if no entry is expected.
fn silent_member(node: &Node, view: &View, name: &NodeId) -> Option<MemberView> {
    let home = &node.params().region;
    let region = node.region_of(name).or_else(|| region_of_first_admitter(node, name));
    let voter = view.regions.iter().flat_map(|region| &region.voters).find(|voter| voter.node == *name);

    // Observers of a region that keeps its entries to itself are known only there.
    let last_region = node.roster().last_region_of(name);
    let shows_regional_scope = |other: &MemberView| {
        other.regional
            && other.region != *home
            && other.liveness == Liveness::Alive
            && last_region.is_none_or(|region| *region == other.region)
    };
    let is_forgotten = node.replica().of_channel(system::forget_channel(name).as_str()).next().is_some();
    if voter.is_none() && (is_forgotten || view.members.iter().any(shows_regional_scope)) {
        return None;
    }

    Some(MemberView {
        node: name.clone(),
        store: voter.map_or(StoreId(0), |voter| voter.store),
        region: region.unwrap_or_else(|| home.clone()),
        addr: "".into(),
        api: None,
        version: String::new(),
        regional: false,
        wants_metered: false,
        wants_filtered: false,
        key: node.roster().keys_of(name).next(),
        liveness: if view.is_starting { Liveness::Suspect } else { Liveness::Dead },
        is_connecting: view.is_starting,
        since: Wall::default(),
        refuses_connections: false,
        voter: voter.is_some(),
        entries: 0,
        last_heard: None,
        clock_offset_ms: None,
        holds: None,
        problems: Vec::new(),
    })
}

/// The region of the first gateway with a known region among those that have admitted this one, and each other.
fn region_of_first_admitter(node: &Node, name: &NodeId) -> Option<RegionId> {
    let roster = node.roster();
    let admitter = |name: &&NodeId| {
        let lines = roster.lines().map(|(_, line)| line);
        let own = lines.filter(|line| line.assignment().is_some_and(|assignment| assignment.node == **name));
        // Gateways that have replaced each other's disks have admitted each other. Their first keys lead to the founder.
        own.min_by_key(|line| line.at).map(|line| &line.by).filter(|by| by != name)
    };
    let founded = |name: &NodeId| {
        let mut regions = node.params().initial_voters.iter();
        regions.find(|(_, voters)| voters.contains(name)).map(|(region, _)| region.clone())
    };
    let admitters = std::iter::successors(Some(name), admitter);
    admitters.take(ADMITTERS_MAX).find_map(|name| node.region_of(name).or_else(|| founded(name)))
}

fn is_alive(member: &MemberView) -> bool {
    member.liveness == Liveness::Alive
}
