//! `GET /v1/readings/stamps`: which readings this gateway holds, without their values.

use axum::Json;
use axum::extract::State;

use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_api::stamps::Stamps;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::replica::Share;
use sensorctl_core::data::state::entry::{Key, Scope};
use sensorctl_core::node::Node;
use sensorctl_values::time::{Now, Wall};

pub(super) async fn stamps(State(api): State<Api>) -> Result<Json<Stamps>, Failure> {
    let is_behind_uplink = api.node.view().await?.metered;
    let _turn = api.answers.turn().await;
    let (horizon, held) = api.node.inspect(move |node, now| held(node, now, is_behind_uplink)).await?;

    let mut stamps = Stamps { schema: Stamps::SCHEMA.into(), horizon_ms: horizon.as_millis(), ..Stamps::default() };
    for (key, scope, stamp) in held {
        let list = if scope.is_global() { &mut stamps.global } else { &mut stamps.regional };
        list.insert(format!("{}:{}", key.origin, key.channel.written()), (stamp.wall().as_millis(), stamp.counter()));
    }
    Ok(Json(stamps))
}

/// The time before which entries have expired, and the readings since then.
fn held(node: &Node, now: Now, is_behind_uplink: bool) -> (Wall, Vec<(Key, Scope, Hlc)>) {
    let replica = node.replica();
    let horizon = replica.horizon(now.wall);

    let mut held = Vec::new();
    for (_, key, entry) in replica.fingerprints(Share::All) {
        if key.channel.is_system() || entry.stamp.wall() < horizon || replica.hides(key, entry) {
            continue;
        }
        // What a site still has of other regions is neither renewed nor passed on (M4).
        if is_behind_uplink && replica.member(key.origin).is_none_or(|info| info.region != node.params().region) {
            continue;
        }
        held.push((key.to_key(), entry.scope, entry.stamp));
    }
    (horizon, held)
}
