//! Shell completion of current gateway, channel and context names.

use std::ffi::OsStr;
use std::time::Duration;

use clap_complete::engine::CompletionCandidate;

use crate::client::Client;
use crate::client::home::Home;
use crate::signals::wait_for;
use sensorctl_api::endpoints;
use sensorctl_api::request::Call;

/// Request timeout. Short, because the user is waiting.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Gateway names, from the local cluster or else from a remote gateway.
pub(crate) fn gateways(current: &OsStr) -> Vec<CompletionCandidate> {
    let local = Home::find().and_then(|home| home.cluster(&home.selected_cluster(context().as_deref())?));
    let names = match local {
        Ok(cluster) => cluster.nodes.into_iter().map(|node| node.id).collect(),
        Err(_) => ask(&endpoints::STATUS)
            .map(|status| status.nodes.into_iter().map(|node| node.id).collect())
            .unwrap_or_default(),
    };
    with_prefix(current, names)
}

/// Names of channels that have a reading.
pub(crate) fn channels(current: &OsStr) -> Vec<CompletionCandidate> {
    let readings = ask(&endpoints::READINGS).map(|answer| answer.readings).unwrap_or_default();
    with_prefix(current, readings.into_iter().map(|reading| reading.channel).collect())
}

/// Names of local and remote clusters.
pub(crate) fn contexts(current: &OsStr) -> Vec<CompletionCandidate> {
    let Ok(home) = Home::find() else { return Vec::new() };
    let elsewhere = home.contexts().map(|contexts| contexts.remote.into_keys().collect()).unwrap_or_default();
    with_prefix(current, [home.clusters(), elsewhere].concat())
}

fn context() -> Option<String> {
    std::env::var("SENSORCTL_CONTEXT").ok().filter(|name| !name.is_empty())
}

fn ask<T: serde::de::DeserializeOwned>(call: &Call<T>) -> Option<T> {
    let node = std::env::var("SENSORCTL_NODE").ok().filter(|node| !node.is_empty());
    let client = Client::find(&Home::find().ok()?, node.as_deref(), context().as_deref()).ok()?;
    let mut answer = None;
    wait_for(async {
        answer = tokio::time::timeout(TIMEOUT, client.get(call, TIMEOUT)).await.ok().and_then(Result::ok);
        Ok(())
    })
    .ok()?;
    answer
}

/// The names with the typed prefix, deduplicated.
fn with_prefix(typed: &OsStr, mut names: Vec<String>) -> Vec<CompletionCandidate> {
    let typed = typed.to_string_lossy();
    names.retain(|name| name.starts_with(&*typed) && !name.contains(char::is_control));
    names.sort_unstable();
    names.dedup();
    names.into_iter().map(CompletionCandidate::new).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn completions_match_the_prefix_without_duplicates() {
        let names = ["temp", "lobby/temp", "temp", "tem\x07p", "humidity"].map(str::to_owned).to_vec();
        let proposed: Vec<_> = with_prefix(OsStr::new("te"), names).iter().map(|c| c.get_value().to_owned()).collect();
        assert_eq!(proposed, ["temp"]);
    }
}
