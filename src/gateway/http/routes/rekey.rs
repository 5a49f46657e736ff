//! `POST /v1/rekey`: the gateway that is asked makes a new key, which it takes at its next start.

use std::collections::BTreeSet;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use axum::http::StatusCode;
use serde_json::Value;

use crate::http::error::Failure;
use crate::http::routes::commands::run;
use crate::http::state::Api;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_core::data::roster::{Grant, Line, Roster};
use sensorctl_core::interface::event::Command;
use sensorctl_core::interface::view::Liveness;
use sensorctl_runtime::access::Identity;
use sensorctl_values::id::NodeId;
use sensorctl_values::time::Wall;

/// Timeout for the disk write.
const TIMEOUT: Duration = Duration::from_secs(10);
/// A gateway that is offline for longer than this may no longer know any peer, and then needs a token.
const OFFLINE_MAX: Duration = Duration::from_secs(30 * 24 * 3600);

/// Adds a new key beside the current one. Repeated calls before the next start yield the same key.
pub(super) async fn rekey(State(api): State<Api>) -> Result<Json<Value>, Failure> {
    let me = &api.node.params().node;
    let roster = api.keyring.roster();
    if !api.keyring.is_closed() {
        return Err(Failure::refused("this cluster is open: its gateways' keys are not checked"));
    }
    let Some(assignment) = roster.gateway(&api.keyring.key()) else {
        return Err(Failure::refused(format!("{me} was removed from this cluster")));
    };
    let Some(dir) = api.node.storage().dir() else {
        return Err(Failure::refused(format!("{me} keeps its key in memory, and has a new one after each start")));
    };

    let view = api.node.view().await?;
    let off = view.members.iter().filter(|member| member.liveness != Liveness::Alive).map(|member| &member.node);
    let off = off.filter(|node| roster.keys_of(node).next().is_some()).collect();
    if let Some(lost) = would_be_lost(&roster, me, &off, api.node.clock().now().wall) {
        let why = format!("{lost} is offline, and would not know the key of any other gateway when it returns");
        return Err(
            Failure::refused(why).hint(format!("start {lost} first; or, if it is gone: sensorctl remove {lost}"))
        );
    }

    let next = Identity::make_next(dir).map_err(|error| {
        Failure::new(StatusCode::INTERNAL_SERVER_ERROR, ErrorKind::Store, sensorctl_api::text::chain(&error))
    })?;
    run(&api, Command::Grant { token: next.key(), grant: Grant::Gateway(assignment.clone()) }, TIMEOUT).await
}

/// An offline gateway for which `me` is the last peer with a known key, if any.
fn would_be_lost<'a>(roster: &Roster, me: &NodeId, off: &BTreeSet<&'a NodeId>, now: Wall) -> Option<&'a NodeId> {
    let gateways_where = |wanted: &dyn Fn(&Line) -> bool| -> BTreeSet<NodeId> {
        let lines = roster.lines().map(|(_, line)| line).filter(|line| wanted(line));
        lines.filter_map(|line| Some(line.assignment()?.node.clone())).collect()
    };
    let current = gateways_where(&Line::holds);
    let changed = gateways_where(&|line| line.removed.as_ref().is_some_and(|(at, _)| *at + OFFLINE_MAX > now));

    let has_steady_peer = current.iter().any(|node| node != me && !off.contains(node) && !changed.contains(node));
    if has_steady_peer { None } else { off.first().copied() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_core::data::roster::Assignment;
    use sensorctl_values::id::Hash;

    #[test]
    fn an_offline_gateway_still_knows_a_valid_peer_key_on_return() {
        let node = |number: u32| NodeId::new(&format!("gw-{number}")).unwrap();
        let now = Wall::from_millis(0) + 2 * OFFLINE_MAX;
        let line = |number| Line::new(Grant::Gateway(Assignment { node: node(number), region: None }), &node(1), now);
        let mut roster: Roster = (1..=3).map(|number| (Hash::of(&[number as u8]), line(number))).collect();
        let (me, third) = (node(1), node(3));
        let off = BTreeSet::from([&third]);
        assert_eq!(would_be_lost(&roster, &me, &off, now), None, "gw-3 knows gw-2");
        roster.merge([(Hash::of(b"before"), Line { removed: Some((now, node(2))), ..line(2) })]);
        assert_eq!(would_be_lost(&roster, &me, &off, now), Some(&third));
        assert_eq!(would_be_lost(&roster, &me, &BTreeSet::new(), now), None);
        assert_eq!(would_be_lost(&roster, &me, &off, now + OFFLINE_MAX), None);
    }
}
