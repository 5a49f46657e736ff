//! Settings of a region, and its recovery.

use std::time::Duration;

use axum::Json;
use axum::extract::{Path, State};
use serde_json::Value;

use crate::http::error::Failure;
use crate::http::extract::JsonBody;
use crate::http::routes::commands::{done, parse_region, run};
use crate::http::state::Api;
use sensorctl_api::fleet::RegionSettings;
use sensorctl_core::data::roster::Setting;
use sensorctl_core::interface::event::{Command, RefusedCommand};

const TIMEOUT: Duration = Duration::from_secs(60);

/// Responds once the settings are on the roster. The top-level leader changes the voters shortly afterwards.
pub(super) async fn set(
    State(api): State<Api>,
    Path(region): Path<String>,
    JsonBody(RegionSettings { votes, closed, copy }): JsonBody<RegionSettings>,
) -> Result<Json<Value>, Failure> {
    let id = parse_region(&region)?;
    let view = api.node.view().await?;
    let roster = api.keyring.roster();
    let region = view.regions.iter().find(|region| region.id == id);
    // After a restore of the hub, only the roster knows a site that is off.
    if region.is_none() && !api.node.inspect(|node, _| node.absent_regions()).await?.contains_key(&id) {
        return Err(RefusedCommand::UnknownRegion(id).into());
    }

    let first = &api.node.params().initial_voters;
    let mut others = view.regions.iter().filter(|other| other.id != id && !other.top_voters.is_empty());
    let has_other_voter = others.any(|other| roster.may_vote(&other.id, first.contains_key(&other.id)));
    let refused = |why: &str| Err(Failure::refused(format!("region {id} {why}")));
    let loses_vote = votes == Some(false) || closed == Some(true);
    if loses_vote && !has_other_voter {
        return refused("is the only one that votes, and a cluster needs one");
    }
    if votes == Some(true) && region.is_some_and(|region| region.pays_for_traffic()) {
        return refused("is metered, and such a region has no vote");
    }
    if votes == Some(true) && closed.unwrap_or_else(|| roster.is_region_closed(&id)) {
        return refused(&format!("is closed, and has no vote before `sensorctl regions open {id}`"));
    }
    if copy.is_some() && first.contains_key(&id) {
        return refused("is no site: the cluster began with it");
    }

    let settings = [(Setting::Votes(&id), votes), (Setting::Closed(&id), closed), (Setting::CopyAtHub(&id), copy)];
    for (setting, value) in settings {
        if let Some(is_on) = value {
            write(&api, setting, is_on).await?;
        }
    }
    Ok(done())
}

/// Puts a setting on the roster.
pub(super) async fn write(api: &Api, setting: Setting<'_>, is_on: bool) -> Result<(), Failure> {
    let roster = api.keyring.roster();
    if roster.setting(setting) == Some(is_on) {
        return Ok(());
    }
    let (token, grant) = roster.setting_note(setting, is_on);
    api.run(Command::Grant { token, grant }, TIMEOUT).await
}

pub(super) async fn recover(State(api): State<Api>, Path(region): Path<String>) -> Result<Json<Value>, Failure> {
    run(&api, Command::RecoverRegion { region: parse_region(&region)? }, TIMEOUT).await
}
