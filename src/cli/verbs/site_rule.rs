//! The alarm rule that tells when a site is lost. A site that is off evaluates none of its own rules.

use std::time::Duration;

use serde_json::{Map, Value};

use crate::client::Client;
use crate::error::CliError;
use crate::print::output::print_note;
use sensorctl_api::endpoints;
use sensorctl_api::rules::EditRule;
use sensorctl_core::data::ledger::rules::ALARM;
use sensorctl_values::id::RegionId;

const TIMEOUT: Duration = Duration::from_secs(15);
const KEYS: [(&str, &str); 4] = [("name", "site lost"), ("region", "*"), ("when", "lost"), ("for", "5m")];

/// Saves the rule if `region` is to be the first site, and no rule watches regions. A failure is only a warning.
pub(super) async fn save_for_first_site(client: &Client, region: &RegionId) {
    match try_to_save(client, region).await {
        Ok(false) => {}
        Ok(true) => print_note(
            "saved the alarm \"site lost\", which rings once a region has been out of reach for 5 minutes; \
             you can change or delete it like one made on the page",
        ),
        Err(error) => {
            print_note(&format!("warning: cannot save an alarm for lost sites: {}; {}", error.message, advice()))
        }
    }
}

async fn try_to_save(client: &Client, region: &RegionId) -> Result<bool, CliError> {
    let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
    let is_first_site = matches!(&status.regions[..], [only] if only.id != region.as_str());
    if !is_first_site || watches_regions(client).await? {
        return Ok(false);
    }

    let keys = Map::from_iter(KEYS.map(|(key, value)| (key.to_owned(), Value::from(value))));
    let rule = EditRule { table: ALARM.to_owned(), keys, more: Vec::new(), create: true, remove: false };
    client.command(&endpoints::EDIT_RULE.body(&rule), TIMEOUT).await?;
    Ok(true)
}

/// Whether a rule, agreed or in a file, watches regions.
pub(super) async fn watches_regions(client: &Client) -> Result<bool, CliError> {
    let rules = client.get(&endpoints::EFFECTIVE_RULES, TIMEOUT).await?;
    Ok(rules.alarms.iter().any(|rule| rule.keys.contains_key("region")))
}

/// How to add the rule by hand.
pub(super) fn advice() -> String {
    let keys = KEYS.map(|(key, value)| format!("{key} = {value:?}"));
    format!("add an [[alarm]] with {} to your rules", keys.join(", "))
}
