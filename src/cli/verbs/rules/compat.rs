//! Client-side fallbacks for released gateways. `system::compat` of the core names the releases.

use crate::client::Client;
use crate::error::CliError;
use crate::verbs::rules::{change, parse};
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::rules::{AgreedRules, ReplaceRules, RulesApplied};
use sensorctl_gateway::config::rules::{self, RulesFile, saved};

/// The agreed rules, below the header that says which saved rules they include.
///
/// Needed for the third 0.1.0, which sends no header.
pub(super) fn text_with_header(agreed: &AgreedRules) -> String {
    saved::render_file(&[], saved::newest(&parse(agreed).unwrap_or_default())) + &agreed.text
}

/// Replaces the rules `before` by those of a file, and keeps the saved ones by sending them too.
///
/// Needed for the third 0.1.0, which knows no `mode` and replaces all rules.
pub(super) async fn replace_keeping_saved(
    client: &Client,
    before: &AgreedRules,
    file: &RulesFile,
    dry_run: bool,
) -> Result<RulesApplied, CliError> {
    let base = parse(before)?;
    let retained = saved::kept(&base, file);
    let text = rules::render(&saved::after_apply(&base, file, &retained));
    let wanted = ReplaceRules { text, base: Some(before.number), dry_run, mode: None };
    Ok(RulesApplied { kept: saved::names(&retained), ..change(client, &endpoints::REPLACE_RULES.body(&wanted)).await? })
}
