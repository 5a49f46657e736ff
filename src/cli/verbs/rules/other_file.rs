//! Keeps a file of rules from removing those that came from a file of another name.
//!
//! The command checks this, not the gateway: other clients of `PUT /v1/rules` are never refused.

use crate::client::Client;
use crate::error::CliError;
use crate::verbs::rules::{FileArgs, compare};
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

    let rules = first_few(lost.iter().map(|rule| format!("{} {:?}", rule.table, rule.name)), NAMED_MAX);
    let other = agreed.file.as_deref().unwrap_or("a file whose name is not known");
    let error = CliError::failed(format!("{name} would remove rules that came from {other}: {rules}"));
    Ok(Some(error.hint(format!(
        "the agreed rules come from one file. To keep these, merge the files: `sensorctl rules show` prints the rules \
         to add to {name}. To remove them, run this again with --replace"
    ))))
}

async fn removed_by(client: &Client, request: &ReplaceRules) -> Result<Vec<RuleDifference>, CliError> {
    let mut differences = compare(client, request).await?.differences;
    differences.retain(|rule| rule.after.is_none());
    Ok(differences)
}
