//! Unattended join at the first start of a gateway whose configuration has a token.
//!
//! Invariant: the gateway generates its key before the request, and the response is the same for every request with
//! that key. So it can be killed at any moment and resume with the same token.

use std::path::Path;
use std::time::Duration;

use tracing::{info, warn};

use crate::error::{CliError, Kind};
use crate::local::keys;
use crate::print::time;
use crate::verbs::membership::record_losses;
use sensorctl_api::text::chain;
use sensorctl_config::{NodeConfig, joined};
use sensorctl_core::data::roster::{NotAdmitted, Welcome};
use sensorctl_runtime::access::{Identity, Token, seed};
use sensorctl_runtime::backoff::Backoff;
use sensorctl_runtime::storage::Storage;
use sensorctl_runtime::transport;
use sensorctl_runtime::transport::JoinError;

/// Time before the second try; it doubles up to [`WAIT_MAX`].
const WAIT_MIN: Duration = Duration::from_secs(1);
/// Longest time between two tries.
const WAIT_MAX: Duration = Duration::from_secs(30);

/// Joins if the configuration has a token and the gateway is in no cluster yet. True if it joined, which adds settings
/// to its data directory.
pub async fn join(config: &NodeConfig) -> Result<bool, CliError> {
    let (Some(source), Some(dir)) = (&config.access.token, &config.data_dir) else { return Ok(false) };
    if is_member(dir)? {
        // The token's file may be gone by now.
        if source.read().is_ok_and(|token| is_of_unknown_gateway(dir, &token)) {
            warn!(
                "access.token is ignored: this gateway belongs to a cluster already; to join another, start it with an \
                 empty data directory"
            );
        }
        return Ok(false);
    }

    let token = source.read().map_err(|why| CliError::new(Kind::Config, format!("access.token {why}")))?;
    let welcome = ask(config, dir, &token).await?;
    if let Some((path, own_setting, assigned)) = config.contradicts(&welcome) {
        let why = format!("{path} is {own_setting:?}, but the cluster has admitted this gateway with {assigned:?}");
        return Err(CliError::new(Kind::Config, why).hint(format!(
            "write {assigned:?}, or leave {path} out, and start again: the token is still valid for it"
        )));
    }

    // Writing the roster completes the join: all other files exist by then.
    record_losses(dir, &welcome)
        .and_then(|()| joined::write_with(dir, &welcome, token.uplink, token.direct_links))
        .map_err(|error| CliError::because(format!("cannot write {}", dir.display()), &error))?;
    keys::write(dir, &welcome.roster.into_iter().collect())?;
    info!(id = %welcome.node, cluster = welcome.cluster, "joined");
    Ok(true)
}

/// Whether the gateway that made the token is missing from the roster with which this gateway joined.
fn is_of_unknown_gateway(dir: &Path, token: &Token) -> bool {
    seed::read(dir).is_ok_and(|roster| roster.is_closed() && !roster.lines().any(|(key, _)| token.is_of(key)))
}

/// Whether the gateway with this data directory is in a cluster.
fn is_member(dir: &Path) -> Result<bool, CliError> {
    if seed::exists(dir) {
        return Ok(true);
    }

    let opened = Storage::open(dir)?;
    if let Some((path, why)) = opened.set_aside {
        warn!(path = %path.display(), err = %why, "the store was corrupt and has been set aside");
    }

    let is_open = !opened.recovered.roster.is_closed() && opened.recovered.cluster.is_some();
    if is_open {
        warn!("access.token is ignored: this gateway belongs to an open cluster already, which takes no tokens");
    }
    Ok(is_open || opened.recovered.roster.is_closed())
}

/// Retries the join request until there is a response.
async fn ask(config: &NodeConfig, dir: &Path, token: &Token) -> Result<Welcome, CliError> {
    let identity = Identity::open(dir).map_err(|error| CliError::failed(chain(&error)))?;
    let mut backoff = Backoff::new(WAIT_MIN, WAIT_MAX);
    loop {
        let node = config.chosen_node().cloned();
        let region = config.chosen_region().cloned();
        match transport::join(token, node, region, &identity).await {
            Ok((welcome, ..)) => return Ok(welcome),
            Err(JoinError::NotAdmitted(why)) => return Err(refused(&why)),
            Err(error) => {
                let wait = backoff.next_delay();
                warn!(err = %error, again_s = wait.as_secs_f64().ceil() as u64, "waits for the gateway that made its token");
                tokio::time::sleep(wait).await;
            }
        }
    }
}

/// The error and hint for a permanent refusal.
fn refused(why: &NotAdmitted) -> CliError {
    let another = "make another with `sensorctl token gateway` on any gateway of the cluster, and write it there";
    let (why, hint) = match why {
        NotAdmitted::Used { node, at } => {
            (format!("{node} used it at {}", time::minute_at(at.as_millis())), another.to_owned())
        }
        NotAdmitted::TooOld { until } => {
            (format!("it expired at {}", time::minute_at(until.as_millis())), another.to_owned())
        }
        NotAdmitted::NameTaken(node) => (
            format!("the cluster already has a gateway named {node}"),
            format!("choose another node.id; or, if this gateway replaces it: sensorctl token gateway --name {node}"),
        ),
        NotAdmitted::Other(assignment) => {
            (format!("it is for {assignment}"), format!("write that into [node], or leave it out; or {another}"))
        }
        NotAdmitted::Removed => (
            "this gateway was removed from the cluster".to_owned(),
            format!("to readmit it, delete its data directory and {another}"),
        ),
        NotAdmitted::Unknown => ("the cluster does not know it".to_owned(), another.to_owned()),
    };
    CliError::new(Kind::Config, format!("access.token was refused: {why}")).hint(hint)
}
