//! `POST /v1/history/import`: stores historical readings. Only the newest of each channel is published.

use std::time::Duration;

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::routes::history::present;
use crate::http::routes::readings::{partial_write, unconfirmed};
use crate::http::signature::JsonBytes;
use crate::http::state::Api;
use crate::intake::{Submitted, append_channels_to_devices};
use sensorctl_api::import::{ImportBatch, ImportReply, ImportRequest};
use sensorctl_api::model::StreamReply;
use sensorctl_core::interface::event::{Ack, RefusedCommand, Reply};
use sensorctl_runtime::runner::answer;

const TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Deserialize, JsonSchema)]
pub(super) struct ImportQuery {
    /// The readings are from an export, and have their marks already.
    #[serde(default)]
    diagnosed: bool,
}

pub(super) async fn import(
    State(api): State<Api>,
    Query(query): Query<ImportQuery>,
    JsonBytes { bytes, .. }: JsonBytes<ImportBatch>,
) -> Result<Json<ImportReply>, Failure> {
    let mut taken = 0;
    let mut kind_by_rule = Vec::new();
    let mut unit_by_rule = Vec::new();

    match ImportBatch::read(&bytes, present(&api).await?).map_err(Failure::bad_request)? {
        ImportRequest::Store(mut readings) => {
            append_channels_to_devices(&mut readings);
            taken = readings.len() as u64;
            let Submitted { reply, refused } = api.intake.import(readings, query.diagnosed).await?;
            let reply = answer(reply, TIMEOUT).await;
            match reply.map_err(|error| unconfirmed(error, &api.node.params().node, "the batch", Ack::Mirrored))? {
                Reply::Refused { why: why @ RefusedCommand::DiskBehind } => return Err(Failure::busy(why.to_string())),
                Reply::Refused { why } => return Err(why.into()),
                _ => refused.map_or(Ok(()), |refused| Err(partial_write(&refused)))?,
            }
        }
        ImportRequest::FindRules(channels) => {
            let rules = api.node.rules().get();
            let params = api.node.params();
            for channel in &channels {
                if rules.kind_by_rule(&params.region, &params.node, channel).is_some() {
                    kind_by_rule.push(channel.to_string());
                }
                if api.intake.has_unit_rule(channel) {
                    unit_by_rule.push(channel.to_string());
                }
            }
        }
    }

    let written = StreamReply {
        schema: "sensorctl/put-stream/v1".to_owned(),
        node: api.node.params().node.to_string(),
        ack: "mirrored".to_owned(),
        taken,
        refused: 0,
        ended: "all was read".to_owned(),
    };
    Ok(Json(ImportReply { written, kind_by_rule, unit_by_rule }))
}
