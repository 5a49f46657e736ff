//! `POST /v1/history/corrections`: strikes readings out, or writes them under another name.
//!
//! No block is changed. A correction is newer samples of the same times, and a record of who made it.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};

use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::{JsonBody, Query};
use crate::http::remote::info_of;
use crate::http::routes::readings::unconfirmed;
use crate::http::routes::rule_changes::ActorQuery;
use crate::http::state::Api;
use sensorctl_api::corrections::{Corrected, Correction, CorrectionRecord};
use sensorctl_core::data::system;
use sensorctl_core::interface::event::{Ack, Command, RefusedCommand};
use sensorctl_core::node::Node;
use sensorctl_core::services::coverage::{Holders, held};
use sensorctl_formats::json::PushReading;
use sensorctl_series::Sample;
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::time::Wall;

const TIMEOUT: Duration = Duration::from_secs(60);
/// Interval for polling the history replicas of a gateway that is gone.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const WHAT_BYTES_MAX: usize = 1000;
/// A correction may go on for this long, in milliseconds.
const DURATION_MS_MAX: u64 = 24 * 3_600_000;

pub(super) async fn correct(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Query(query): Query<ActorQuery>,
    JsonBody(Correction { what, id, strike, write, declared, gone }): JsonBody<Correction>,
) -> Result<Json<Corrected>, Failure> {
    let now = api.node.clock().now().wall;
    let id = id.unwrap_or(now.as_millis());
    if what.is_empty() || what.len() > WHAT_BYTES_MAX {
        return Err(Failure::bad_request(format!(
            "`what` must describe the correction in 1 to {WHAT_BYTES_MAX} bytes"
        )));
    }
    if now.as_millis().checked_sub(id).is_none_or(|age| age > DURATION_MS_MAX) {
        return Err(Failure::bad_request(
            "`id` matches no correction from the last 24 hours; omit it to start a new one",
        ));
    }

    let gone = match gone {
        Some(_) if !write.is_empty() => {
            return Err(Failure::bad_request("readings cannot be written for a gateway that is gone; omit `write`"));
        }
        Some(name) => Some(of_this_region(&api, &name).await?),
        None => None,
    };

    let struck = if gone.is_some() { Sample::struck_for_good } else { Sample::struck };
    let mut samples = BTreeMap::<Channel, Vec<Sample>>::new();
    for (channel, times) in strike {
        let channel = Channel::new(&channel).map_err(Failure::bad_request)?;
        let past = times
            .into_iter()
            .map(Wall::from_millis)
            .filter(|time| time.as_millis() <= now.as_millis() + DURATION_MS_MAX);
        samples.entry(channel).or_default().extend(past.map(struck));
    }
    for (index, reading) in write.into_iter().enumerate() {
        let (channel, reading) = PushReading { recorded: true, ..reading }.check(now).map_err(Failure::bad_request)?;
        let declared = declared.get(index).copied().unwrap_or_default();
        samples.entry(channel).or_default().push(Sample { declared, ..Sample::from(&reading) });
    }
    if let Some(channel) = samples.keys().find(|channel| channel.is_system()) {
        return Err(RefusedCommand::SystemChannel(channel.clone()).into());
    }

    let by = query.forwarded(&caller).unwrap_or_else(|| caller.actor());
    let record = serde_json::to_string(&CorrectionRecord { by, what }).expect("texts are JSON");
    let record = Sample { note: Some(record.into()), ..Sample::struck(Wall::from_millis(id)) };
    // The record comes first, so that no part is stored without it.
    let samples = [(system::channel(system::CORRECTION), vec![record])].into_iter().chain(samples).collect();

    let command = match gone.clone() {
        Some(node) => Command::CorrectGone { node, samples },
        None => Command::Correct { samples },
    };
    let reply = api.node.ask(command, TIMEOUT).await;
    api.accepted(reply.map_err(|error| unconfirmed(error, &api.node.params().node, "the correction", Ack::Mirrored))?)
        .await?;

    if let Some(gone) = gone {
        tokio::time::timeout(TIMEOUT, copied(&api, &gone)).await.map_err(|_| {
            Failure::busy(format!("the gateways that hold the history of {gone} have not stored the correction"))
        })??;
    }
    Ok(Json(Corrected { schema: Corrected::SCHEMA.into(), id }))
}

async fn of_this_region(api: &Api, name: &str) -> Result<NodeId, Failure> {
    let gone = NodeId::new(name).map_err(Failure::bad_request)?;
    let check = move |node: &Node, _| match info_of(node, &gone).filter(|info| info.region != node.params().region) {
        Some(info) => Err(Failure::bad_request(format!("{gone} is of region {}: ask a gateway there", info.region))),
        None => Ok(gone),
    };
    api.node.inspect(check).await?
}

/// Waits until the history replicas of a gateway that is gone have all its corrections.
async fn copied(api: &Api, gone: &NodeId) -> Result<(), Failure> {
    loop {
        let gone = gone.clone();
        let is_copied = api.node.inspect(move |node, _| {
            let chains: Vec<_> = held(node).into_iter().filter(|(_, chain)| chain.node == gone).collect();
            let holders = Holders::new(&chains, Vec::new());
            node.history()
                .is_none_or(|history| history.replicas_of(&gone).all(|replica| holders.is_corrected_at(replica)))
        });
        if is_copied.await? {
            return Ok(());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
