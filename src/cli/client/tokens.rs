//! Requests that make and list tokens.

use crate::client::Client;
use crate::error::CliError;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::TokenRight;
use sensorctl_api::model::{MadeToken, TokenRow, WantedToken};
use sensorctl_values::id::NodeId;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(15);

/// A token for the gateway of this name.
pub(crate) async fn bound_to(client: &Client, name: &NodeId) -> Result<String, CliError> {
    let wanted = wanted(TokenRight::Join, Some(name.to_string()));
    make(client, &wanted).await.map(|made| made.token)
}

/// Whether the cluster is closed to unknown gateways.
pub(crate) async fn is_closed(client: &Client) -> Result<bool, CliError> {
    Ok(client.get(&endpoints::TOKENS, TIMEOUT).await?.closed)
}

pub(crate) fn wanted(may: TokenRight, name: Option<String>) -> WantedToken {
    WantedToken {
        may,
        name,
        region: None,
        uses: None,
        valid_ms: None,
        outpost: false,
        metered: false,
        filtered: false,
        direct_links: None,
    }
}

pub(crate) async fn make(client: &Client, wanted: &WantedToken) -> Result<MadeToken, CliError> {
    client.command(&endpoints::MAKE_TOKEN.body(wanted), TIMEOUT).await
}

/// The valid tokens issued by this gateway.
pub(crate) async fn made_by(client: &Client, gateway: &str) -> Result<Vec<TokenRow>, CliError> {
    let listed = client.get(&endpoints::TOKENS, TIMEOUT).await?;
    Ok(listed.tokens.into_iter().filter(|row| row.by == gateway).collect())
}
