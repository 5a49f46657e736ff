//! Turns requests to admit gateways, to grant or revoke tokens and to close the cluster into lines of the roster.
//!
//! Changes nothing itself: [`crate::cluster::access`] stores the lines and spreads them.

use crate::cluster::access::USES_MAX;
use crate::data::roster::{
    Assignment, Change, Closed, Grant, Line, Naming, Newcomer, Roster, Setting, TOKEN_NAME_MAX, Welcome,
};
use crate::data::system::NodeInfo;
use crate::interface::event::{RefusedCommand, Reply};
use crate::node::topology::Topology;
use sensorctl_values::id::{Hash, NodeId, RegionId};
use sensorctl_values::time::Wall;

/// A requested change of the roster that has passed the checks.
pub(super) struct RosterChange {
    pub lines: Vec<Change>,
    /// The reply once the lines are stored.
    pub reply: Reply,
}

/// Lets in a newcomer that has a token. `own_key` is the key of this node.
pub(super) fn admit(
    topology: Topology<'_>,
    now: Wall,
    newcomer: &Newcomer,
    own_key: Hash,
) -> Result<RosterChange, RefusedCommand> {
    let roster = topology.access.roster();
    let naming = if topology.params.numbers_newcomers() { Naming::Number } else { Naming::Key };
    let newcomer = &Newcomer { region: region_to_bind(roster, newcomer), ..newcomer.clone() };
    let (assignment, mut lines) = roster
        .admit_naming(newcomer, own_key, &topology.me.node, now, |node| is_known(topology, node), naming)
        .map_err(RefusedCommand::NotAdmitted)?;

    // A new site keeps a copy of its history at the hub.
    if let Some(site) = &assignment.region
        && topology.is_site(site)
        && !has_had_gateways(roster, site)
    {
        let (id, grant) = roster.setting_note(Setting::CopyAtHub(site), true);
        lines.push((id, Line::new(grant, &topology.me.node, now)));
    }

    let welcome = welcome(topology, assignment, lines.clone());
    Ok(RosterChange { lines, reply: Reply::Admitted(Box::new(welcome)) })
}

fn is_known(topology: Topology<'_>, node: &NodeId) -> bool {
    *node == topology.me.node || topology.replication.info_of(node).is_some()
}

fn has_had_gateways(roster: &Roster, site: &RegionId) -> bool {
    roster.lines().any(|(_, line)| line.assignment().is_some_and(|assignment| assignment.region.as_ref() == Some(site)))
}

/// Records a token.
pub(super) fn grant(
    topology: Topology<'_>,
    now: Wall,
    token: Hash,
    grant: Grant,
) -> Result<RosterChange, RefusedCommand> {
    let objection = match &grant {
        Grant::Closed(_) | Grant::Outpost(_) => Some("this is not a token".to_owned()),
        // An admitted gateway may get a second key, to replace the first.
        Grant::Gateway(assignment) if topology.access.roster().keys_of(&assignment.node).next().is_none() => {
            Some("a gateway comes in by a token".to_owned())
        }
        Grant::Client { name, .. } if name.is_empty() || name.chars().count() > TOKEN_NAME_MAX => {
            Some(format!("a token has a name of 1 to {TOKEN_NAME_MAX} characters"))
        }
        Grant::Newcomers { uses, .. } if !(1..=USES_MAX).contains(uses) => {
            Some(format!("a token lets in 1 to {USES_MAX} gateways"))
        }
        Grant::Gateway(_) | Grant::Client { .. } | Grant::Newcomers { .. } => None,
    };

    if let Some(why) = objection {
        return Err(RefusedCommand::Token(why));
    }
    let line = Line::new(grant, &topology.me.node, now);
    Ok(RosterChange { lines: vec![(token, line)], reply: Reply::Done })
}

/// Removes keys and tokens for good.
pub(super) fn revoke(topology: Topology<'_>, now: Wall, revoked: Vec<Hash>) -> RosterChange {
    RosterChange { lines: topology.access.roster().removing(revoked, &topology.me.node, now), reply: Reply::Done }
}

/// Closes the cluster, or parts of it, or opens them again.
pub(super) fn close(topology: Topology<'_>, now: Wall, closed: Closed) -> Result<RosterChange, RefusedCommand> {
    let roster = topology.access.roster();
    let mut changes = Vec::new();
    if closed.links && !roster.is_closed() {
        check_keys_are_known(topology)?;
        changes = lines_of_members(topology);

        // Remove the members' outdated keys, left over from an earlier time when the cluster was closed.
        let outdated = changes.iter().filter_map(|(key, line)| Some((key, line.assignment()?)));
        let outdated = outdated
            .flat_map(|(key, assignment)| roster.keys_of(&assignment.node).filter(move |existing| existing != key));
        let outdated: Vec<Hash> = outdated.collect();
        changes.extend(roster.removing(outdated, &topology.me.node, now));
    }

    if closed.api && !closed.links {
        return Err(RefusedCommand::LinksOpen);
    }
    changes.push(roster.closing(closed, &topology.me.node, now));
    Ok(RosterChange { lines: changes, reply: Reply::Done })
}

/// Refuses if closing the cluster would lock out a voter or a live gateway, since its key is unknown.
fn check_keys_are_known(topology: Topology<'_>) -> Result<(), RefusedCommand> {
    let Some(group) = topology.group() else { return Err(topology.not_joined()) };
    let voters = group.voters();
    let unheard = voters.iter().filter(|voter| topology.replication.info_of(&voter.node).is_none());
    let unheard: Vec<&str> = unheard.map(|voter| voter.node.as_str()).collect();
    if !unheard.is_empty() {
        return Err(RefusedCommand::Unheard(unheard.join(", ")));
    }
    Ok(())
}

/// Roster lines for known gateways that are not listed yet, with their announced keys. All gateways write the same
/// lines.
pub(super) fn lines_of_members(topology: Topology<'_>) -> Vec<Change> {
    let alive = topology.replication.members().filter(|(_, info)| !info.left);
    alive
        .filter_map(|(node, info)| {
            let grant = Grant::Gateway(Assignment { node: node.clone(), region: None });
            let key = info.key.filter(|key| !topology.access.roster().mentions(key))?;
            Some((key, Line::new(grant, node, info.start.wall())))
        })
        .collect()
}

/// The region to which a newcomer's key is bound, unless its token names one. A replacement gateway inherits the region
/// of the key that it replaces.
fn region_to_bind(roster: &Roster, newcomer: &Newcomer) -> Option<RegionId> {
    newcomer.region.clone().or_else(|| match &roster.line(&newcomer.token)?.grant {
        Grant::Newcomers { node: Some(node), region: None, .. } => roster.last_region_of(node).cloned(),
        _ => None,
    })
}

/// Gateways that a newcomer is told to contact first.
const WELCOME_PEERS_MAX: usize = 5;

/// All that a newcomer needs to run.
fn welcome(topology: Topology<'_>, assignment: Assignment, changes: Vec<Change>) -> Welcome {
    let mut roster = topology.access.roster().clone();
    roster.merge(changes);
    let newcomer = &assignment.node;
    let is_dialed = |info: &NodeInfo| info.metered.is_none() || Some(&info.region) == assignment.region.as_ref();

    // An uplink that ends at an outpost would carry no reports or queries.
    let known = topology
        .replication
        .members()
        .filter(|(node, info)| !info.left && *node != newcomer && is_dialed(info) && !topology.is_outpost(node));
    let own = std::iter::once(topology.params.addr.to_string());
    let others = known.map(|(_, info)| info.addr.to_string()).filter(|addr| **addr != *topology.params.addr);
    let peers = own.chain(others).take(WELCOME_PEERS_MAX).collect();

    Welcome {
        cluster: topology.params.cluster.clone(),
        peers,
        cluster_id: topology.sessions.cluster(),
        region: assignment
            .region
            .clone()
            .or_else(|| topology.region_of(newcomer))
            .unwrap_or_else(|| topology.params.region.clone()),
        sources: topology.replication.replica().sources_of(newcomer),
        node: assignment.node,
        voters: topology.params.initial_voters.clone(),
        roster: roster.lines().map(|(hash, line)| (*hash, line.clone())).collect(),
    }
}
