//! Why this gateway has no link to a member, or its region none to the others.

use std::time::Duration;

use sensorctl_api::problem::{Code, Problem};
use sensorctl_api::text::first_few;
use sensorctl_core::interface::view::{Liveness, MemberView, View};
use sensorctl_runtime::runner::NodeHandle;
use sensorctl_values::id::NodeId;

/// Regions and gateways that a sentence names.
const NAMED_MAX: usize = 4;

/// The refusal that this gateway has met at the address of a missing member, since it last heard that member.
pub(super) fn refusal(node: &NodeHandle, member: &MemberView) -> Option<String> {
    if !matches!(member.liveness, Liveness::Suspect | Liveness::Dead) {
        return None;
    }
    let why = node.dials().refusal(&member.addr, member.last_heard.unwrap_or(Duration::MAX))?;
    Some(format!("its address {} answers, but {why}", member.addr))
}

/// The refusals at addresses of which it is not known whose they are. After its restart, a gateway dials the addresses
/// of its peers, and learns their names only from a link.
pub(super) fn unattributed_refusals(node: &NodeHandle, view: &View) -> Option<String> {
    let mut refusals = node.dials().refusals();
    refusals.retain(|(addr, _)| view.members.iter().all(|member| member.addr != *addr));

    let (_, first_why) = refusals.first()?;
    let alike = Vec::from_iter(refusals.iter().filter(|(_, why)| why == first_why).map(|(addr, _)| addr));
    let verb = if alike.len() == 1 { "answers" } else { "answer" };
    Some(format!("{} {verb}, but {first_why}", first_few(alike, NAMED_MAX)))
}

/// The problem of a gateway that has just started, and knows too little to blame another.
pub(super) fn connecting(me: &NodeId, view: &View) -> Option<Problem> {
    let names = Vec::from_iter(view.regions.iter().flat_map(|region| view.connecting_in(region)));
    (!names.is_empty()).then(|| {
        let text = format!("{me} has just started, and is connecting to {}", first_few(names, NAMED_MAX));
        Problem::of_gateway(Code::Connecting, me, text)
    })
}

/// The problem of a region that reaches no other.
pub(super) fn cut_off(node: &NodeHandle, view: &View) -> Problem {
    let own = &node.params().region;
    let remote = || view.members.iter().filter(|member| member.region != *own && member.liveness != Liveness::Left);
    let refused = |peer: &str, why: &str, region: &str| {
        let me = &node.params().node;
        Problem::of_region(
            Code::RegionRefused,
            own,
            format!(
                "region {own} has no link to {peer}: {why}. If {region} has lost all its gateways' data, `sensorctl restore FILE` \
             there brings it back from a backup. If all its disks were replaced while {me} was off, {me} needs a token \
             and `sensorctl join TOKEN --rejoin`. Both are in recovery.md. Keep the data of this region"
            ),
        )
    };

    if let Some((member, why)) = remote().find_map(|member| Some((member, refusal(node, member)?))) {
        let MemberView { node: name, region, .. } = member;
        return refused(&format!("{name} of region {region}"), &why, region.as_str());
    }
    if let Some(why) = unattributed_refusals(node, view) {
        return refused("another region", &why, "the hub");
    }

    let others = Vec::from_iter(view.regions.iter().filter(|region| region.id != *own));
    if let [site] = others[..]
        && site.top_voters.is_empty()
    {
        let gateways = first_few(Vec::from_iter(remote().map(|member| member.node.as_str())), NAMED_MAX);
        let text = format!(
            "region {} is dead or unreachable from {own}: check its gateways ({gateways}), and the uplinks of both",
            site.id
        );
        return Problem::of_region(Code::RegionUnreachable, &site.id, text);
    }

    let text = format!(
        "region {own} reaches no gateway of another region ({}): check its uplink, and whether those gateways run. It goes \
         on by itself, and catches up when the link is back",
        first_few(Vec::from_iter(others.iter().map(|region| &region.id)), NAMED_MAX)
    );
    Problem::of_region(Code::CutOff, own, text)
}
