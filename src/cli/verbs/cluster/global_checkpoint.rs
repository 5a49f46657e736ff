//! Reads what the top level has committed.

use std::time::Duration;

use crate::client::Client;
use crate::error::CliError;
use sensorctl_api::endpoints;
use sensorctl_core::data::ledger::document::Document;

/// The document of the newest global checkpoint, if there is one.
pub(super) async fn newest_global(
    client: &Client,
    linearizable: bool,
    timeout: Duration,
) -> Result<Option<Document>, CliError> {
    let latest = endpoints::LATEST_CHECKPOINT.with("group", "top").with("linearizable", linearizable);
    let Some(latest) = client.command(&latest, timeout).await?.checkpoint else { return Ok(None) };

    let bytes = client.get_bytes(&endpoints::DOCUMENT.at(&latest.hash), timeout).await?;
    let document = Document::parse(&String::from_utf8_lossy(&bytes));
    document.map(Some).map_err(|error| CliError::because("the newest global checkpoint", &error))
}
