//! The devices of readings, and the channels of this gateway that share one and cannot be the same probe.

use std::collections::BTreeMap;

use axum::Json;
use axum::extract::State;

use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_api::devices::{DeviceConflict, DeviceConflicts, Devices};
use sensorctl_core::data::alarm::device_conflicts;
use sensorctl_core::node::Node;
use sensorctl_values::spelling::written;

pub(super) async fn conflicts(State(api): State<Api>) -> Result<Json<DeviceConflicts>, Failure> {
    let _turn = api.answers.turn().await;
    let own = api.node.inspect(|node: &Node, now| {
        let entries = node.replica().of_origin(&node.params().node).filter(|(key, _)| !key.channel.is_system());
        let values: Vec<_> = entries.map(|(key, entry)| (key.to_key(), entry.value.clone())).collect();
        (values, node.alarm_rules(), now.wall)
    });
    let (values, rules, now) = own.await?;

    let readings: Vec<_> = values.into_iter().filter_map(|(key, value)| Some((key, value.reading()?))).collect();
    let found = device_conflicts(&readings, &rules, &api.node.rules().get(), &api.node.params().region, now);
    let conflicts = found.into_iter().map(|(device, keys)| DeviceConflict {
        device: device.to_owned(),
        channels: keys.map(|key| written(key.channel.as_str()).into_owned()),
    });
    Ok(Json(DeviceConflicts { schema: DeviceConflicts::SCHEMA.into(), conflicts: conflicts.collect() }))
}

pub(super) async fn list(State(api): State<Api>) -> Result<Json<Devices>, Failure> {
    let _turn = api.answers.turn().await;
    let held = api.node.inspect(|node: &Node, _| {
        let entries = node.replica().iter().filter(|(key, _)| !key.channel.is_system());
        Vec::from_iter(entries.map(|(key, entry)| (key.to_key(), entry.value.clone())))
    });

    let mut devices: BTreeMap<String, BTreeMap<String, String>> = BTreeMap::new();
    for (key, value) in held.await? {
        if let Some(device) = value.reading().and_then(|reading| reading.device) {
            devices.entry(key.origin.to_string()).or_default().insert(key.channel.to_string(), device.to_string());
        }
    }
    Ok(Json(Devices { schema: Devices::SCHEMA.into(), devices }))
}
