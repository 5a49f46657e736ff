//! Keeps a file of rules from removing those that came from a file of another name.
//!
//! The command checks this, not the gateway: other clients of `PUT /v1/rules` are never refused.

use crate::client::Client;
use crate::error::CliError;
use crate::verbs::rules::{FileArgs, TIMEOUT, agreed_briefly, compare};
use sensorctl_api::endpoints;
use sensorctl_api::rules::{AgreedRules, ReplaceRules, RuleDifference};
use sensorctl_api::text::first_few;
use sensorctl_values::vec_map::VecSet;

/// Rules that the error names.
const NAMED_MAX: usize = 10;

/// Why the file must not replace the `agreed` rules; `None` if it may.
pub(super) async fn refusal(
    client: &Client,
    args: &FileArgs,
    request: &ReplaceRules,
    agreed: &AgreedRules,
) -> Result<Option<CliError>, CliError> {
    let name = args.name();
    if args.may_replace() || agreed.number == 0 || agreed.file.as_ref() == Some(&name) {
        return Ok(None);
    }

    let mut lost = removed_by(client, request).await?;
    if lost.is_empty() {
        return Ok(None);
    }

    // The output of `rules show` may remove saved rules too. An empty file removes only those of a file.
    let empty = ReplaceRules { mode: request.mode, ..ReplaceRules::default() };
    let of_file = removed_by(client, &empty).await?;
    let texts: VecSet<_> = of_file.iter().map(|rule| &rule.before).collect();
    lost.retain(|rule| texts.contains(&rule.before));
    if lost.is_empty() {
        return Ok(None);
    }

    // Where no name can be stored, every edit would be refused. A file that keeps some of the rules counts as theirs.
    if agreed.file.is_none() && lost.len() < of_file.len() && drops_names(client, agreed).await {
        return Ok(None);
    }

    let rules = first_few(lost.iter().map(|rule| format!("{} {:?}", rule.table, rule.name)), NAMED_MAX);
    let other = agreed.file.as_deref().unwrap_or("a file whose name is not known");
    let error = CliError::failed(format!("{name} would remove rules that came from {other}: {rules}"));
    Ok(Some(error.hint(format!(
        "the agreed rules come from one file. To keep these, merge the files: `sensorctl rules show` prints the rules \
         to add to {name}. To remove them, run this again with --replace"
    ))))
}

/// Whether the gateway that has answered, or the one that decides on rules, runs 0.2.0.
async fn drops_names(client: &Client, agreed: &AgreedRules) -> bool {
    if !agreed.takes_file {
        return true;
    }
    let Ok(status) = client.get(&endpoints::STATUS, TIMEOUT).await else { return false };
    let Some(leader) = status.nodes.iter().find(|node| Some(&node.id) == status.leader.as_ref()) else { return false };
    agreed_briefly(&client.of_gateway(leader)).await.is_ok_and(|theirs| !theirs.takes_file)
}

async fn removed_by(client: &Client, request: &ReplaceRules) -> Result<Vec<RuleDifference>, CliError> {
    let mut differences = compare(client, request).await?.differences;
    differences.retain(|rule| rule.after.is_none());
    Ok(differences)
}
