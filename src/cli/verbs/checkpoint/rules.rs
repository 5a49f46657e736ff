//! Fetches the rules that checkpoints name by hash.

use std::sync::Arc;

use crate::client::Client;
use crate::error::CliError;
use crate::verbs::checkpoint::TIMEOUT;
use sensorctl_api::endpoints;
use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::ledger::rules::RuleSet;

/// The body of a checkpoint's rules. `None` if it names none, or the gateway no longer keeps it.
pub(crate) async fn fetch_rules(client: &Client, document: &Document) -> Result<Option<Body>, CliError> {
    let Some(hash) = document.rules_body() else { return Ok(None) };
    let text = client.get_unless_pruned(&endpoints::RULE_SET.at(hash), TIMEOUT).await?;
    match text.map(|text| Body::of_text(&text)) {
        Some(body) if body.hash() != hash => {
            Err(CliError::failed(format!("the rules {} hash to {}", hash.short(), body.hash().short())))
        }
        body => Ok(body),
    }
}

/// Remembers the last set, which most checkpoints share.
#[derive(Default)]
pub(crate) struct RuleSets(Option<Arc<RuleSet>>);

impl RuleSets {
    /// The rules that a checkpoint names by hash. `None` if it names none, or the gateway no longer keeps them.
    pub(crate) async fn of(&mut self, client: &Client, document: &Document) -> Result<Option<Arc<RuleSet>>, CliError> {
        let (Some(reference), Some(hash)) = (&document.header().rules, document.rules_body()) else { return Ok(None) };
        if self.0.as_ref().and_then(|set| set.body.as_ref()).is_none_or(|body| body.hash() != hash) {
            self.0 = fetch_rules(client, document).await?.and_then(|body| reference.resolve(&body));
        }
        Ok(self.0.clone())
    }
}
