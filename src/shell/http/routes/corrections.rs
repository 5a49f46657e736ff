//! `POST /v1/history/corrections`: strikes readings out, or writes them under another name.
//!
//! No block is changed. A correction is newer samples of the same times, and a record of who made it.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::extract::State;
use axum::extract::rejection::JsonRejection;
use axum::{Extension, Json};

use crate::api::corrections::{Corrected, Correction, CorrectionRecord};
use crate::formats::json::PushReading;
use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_core::event::{Command, RefusedCommand, Reply};
use sensorctl_core::id::Channel;
use sensorctl_core::series::Sample;
use sensorctl_core::system;
use sensorctl_core::time::Wall;

const TIMEOUT: Duration = Duration::from_secs(60);
const WHAT_BYTES_MAX: usize = 1000;
/// A correction may go on for this long, in milliseconds.
const LASTS_MS_MAX: u64 = 24 * 3_600_000;

pub(super) async fn correct(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    body: Result<Json<Correction>, JsonRejection>,
) -> Result<Json<Corrected>, Failure> {
    let Json(Correction { what, id, strike, write }) = body.map_err(|error| Failure::bad_request(error.body_text()))?;
    let now = api.node.clock().now().wall;
    let id = id.unwrap_or(now.as_millis());
    if what.is_empty() || what.len() > WHAT_BYTES_MAX {
        return Err(Failure::bad_request(format!("what says in 1 to {WHAT_BYTES_MAX} bytes what is corrected")));
    }
    if now.as_millis().checked_sub(id).is_none_or(|age| age > LASTS_MS_MAX) {
        return Err(Failure::bad_request("id is not of a correction of the last 24 hours; leave it out to begin one"));
    }
    let mut samples = BTreeMap::<Channel, Vec<Sample>>::new();
    for (channel, times) in strike {
        let channel = Channel::new(&channel).map_err(|error| Failure::bad_request(error.to_string()))?;
        let past =
            times.into_iter().map(Wall::from_millis).filter(|time| time.as_millis() <= now.as_millis() + LASTS_MS_MAX);
        samples.entry(channel).or_default().extend(past.map(Sample::struck));
    }
    for reading in write {
        let (channel, reading) = PushReading { recorded: true, ..reading }.check(now).map_err(Failure::bad_request)?;
        samples.entry(channel).or_default().push(Sample::from(&reading));
    }
    if let Some(channel) = samples.keys().find(|channel| channel.is_system()) {
        return Err(RefusedCommand::SystemChannel(channel.clone()).into());
    }
    let record = serde_json::to_string(&CorrectionRecord { by: caller.actor(), what }).expect("texts are JSON");
    let record = Sample { note: Some(record.into()), ..Sample::struck(Wall::from_millis(id)) };
    // The record comes first, so that no part is stored without it.
    let samples = [(system::channel(system::CORRECTION), vec![record])].into_iter().chain(samples).collect();
    match api.node.ask(Command::Correct { samples }, TIMEOUT).await? {
        Reply::Refused { why } => Err(why.into()),
        _ => Ok(Json(Corrected { schema: "sensorctl/correction/v1".to_owned(), id })),
    }
}
