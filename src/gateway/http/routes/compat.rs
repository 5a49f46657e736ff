//! Fallbacks for routes when another gateway runs an earlier release. The core's `system::compat` lists the releases.

use crate::api::rules::ReplaceRules;
use crate::config::rules;
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_core::event::RefusedCommand;
use sensorctl_core::id::NodeId;
use sensorctl_core::ledger::rules::Table;
use sensorctl_core::view::Liveness;

/// Refuses to change the rules while any gateway is too old to know agreed rules: as leader, it would omit them from
/// its documents.
///
/// Needed for the first and second 0.1.0. Agreed rules came with the same release as queries.
pub(super) async fn require_agreed_rules(api: &Api) -> Result<(), Failure> {
    let view = api.node.view().await?;
    let older = view.members.iter().filter(|member| !member.queries && member.liveness != Liveness::Left);
    let older: Vec<&str> = older.map(|member| member.node.as_str()).collect();
    if older.is_empty() { Ok(()) } else { Err(RefusedCommand::NotUpgraded(older.join(", ")).into()) }
}

/// Whether the leader may have refused a request only because it does not know `mode`.
///
/// Needed for the third 0.1.0.
pub(super) fn may_lack_modes(failure: &Failure, request: &ReplaceRules) -> bool {
    failure.is_bad_request() && request.mode.is_some()
}

/// The same request without `mode`: it has the `tables` that result from applying it to the rules with the number `base`.
///
/// Needed for the third 0.1.0.
pub(super) fn without_mode(request: ReplaceRules, tables: &[Table], base: u64) -> ReplaceRules {
    ReplaceRules { text: rules::render(tables), base: request.base.or(Some(base)), mode: None, ..request }
}

/// The error for a gateway that has no route for baselines.
///
/// Needed for every 0.1.0.
pub(super) fn cannot_reset_baseline(node: &NodeId) -> Failure {
    let why = format!("{node} runs an older version, which cannot reset a baseline");
    Failure::refused(why).hint("upgrade it first")
}
