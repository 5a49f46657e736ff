//! Marks a receiver as shared, so that its gateway sends a copy to another one, and says which that is.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use crate::client::Client;
use crate::error::CliError;
use crate::poll::until;
use crate::print::output::print_note;
use crate::verbs::alarms::add_receiver::senders::LocalGateway;
use crate::verbs::alarms::receivers::TEST_TIMEOUT;
use crate::verbs::gateway_file::{API_TIMEOUT, file_error};
use sensorctl_api::endpoints;
use sensorctl_api::receivers::ReceiverLocations;
use sensorctl_gateway::sharing;

/// How long the copy may take.
const COPY_TIMEOUT: Duration = Duration::from_secs(30);

/// Shares a receiver of the client's gateway, if that may and no other gateway's file has its name. Returns true if another
/// gateway sends to it now.
pub(super) async fn share(client: &Client, name: &str) -> Result<bool, CliError> {
    let Some(dir) = client.get(&endpoints::CONFIG, API_TIMEOUT).await?.data_dir else { return Ok(false) };
    let me = client.get(&endpoints::NODE, API_TIMEOUT).await?.id;
    let known = client.get(&endpoints::RECEIVERS, API_TIMEOUT).await?;
    let mut in_files = known.receivers.iter().filter(|row| row.name == name && row.copy_of.is_none());
    if !known.may_share || in_files.any(|row| row.gateway != me) {
        return Ok(false);
    }

    let dir = Path::new(&dir);
    let is_new = sharing::mark(dir, name).map_err(|error| file_error(dir, "written", &error))?;
    let holder_in = |all: ReceiverLocations| {
        let mut copies = all.receivers.into_iter().filter(|row| row.name == name && row.copy_of.as_ref() == Some(&me));
        copies.find(|row| row.sends).map(|row| row.gateway)
    };

    let holder = if known.has_peer {
        until(COPY_TIMEOUT, async || holder_in(client.get(&endpoints::RECEIVERS, API_TIMEOUT).await.ok()?)).await
    } else {
        holder_in(known.clone())
    };
    let Some(holder) = holder else {
        print_note(&if known.has_peer {
            format!("warning: {name:?} is shared, but no gateway has taken a copy yet; the log of {me} says why")
        } else {
            format!(
                "the next gateway to join the region of {me}, or to return to it, gets a copy of {name:?} and its secret"
            )
        });
        return Ok(false);
    };

    print_note(&format!("{holder} has a copy of {name:?}, with its secret, and sends while {me} is off"));
    if is_new {
        match test(client, &holder, name).await {
            Ok(()) => print_note(&format!("{holder} has sent a test message too")),
            Err(why) => print_note(&format!("warning: the test from {holder} failed: {why}")),
        }
    }
    Ok(true)
}

/// Deletes the mark that a former receiver of this name has left: its removal was not reloaded, or its drop-in file was
/// skipped.
pub(super) async fn unshare(LocalGateway { name: me, client, .. }: &LocalGateway, name: &str) -> Result<(), CliError> {
    let known = client.get_if_known(&endpoints::RECEIVERS, API_TIMEOUT).await?;
    let mut rows = known.into_iter().flat_map(|known| known.receivers);
    let is_loaded = rows.any(|row| row.name == name && row.gateway == *me && row.copy_of.is_none());

    let Some(dir) = client.get(&endpoints::CONFIG, API_TIMEOUT).await?.data_dir else { return Ok(()) };
    let dir = Path::new(&dir);
    match sharing::unmark(dir, name) {
        // Who may edit the gateway's file need not have access to its data.
        Err(error) if error.kind() == ErrorKind::PermissionDenied && !is_loaded => Ok(()),
        unmarked => unmarked.map_err(|error| file_error(dir, "written", &error)),
    }
}

async fn test(client: &Client, holder: &str, name: &str) -> Result<(), String> {
    let call = endpoints::TEST_RECEIVER.at(name).with("alone", true).via(holder);
    let mut tests = client.command(&call, TEST_TIMEOUT).await.map_err(|error| error.message)?.tests;
    tests.pop().ok_or("it has sent none")?.failed.map_or(Ok(()), Err)
}
