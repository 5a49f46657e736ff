//! `GET /v1/readings/stamps`: which readings this gateway holds, without their values.

use axum::Json;
use axum::extract::State;

use crate::api::stamps::Stamps;
use crate::http::error::Failure;
use crate::http::state::Api;
use sensorctl_core::node::Node;
use sensorctl_core::replica::Share;
use sensorctl_core::time::Now;

pub(super) async fn stamps(State(api): State<Api>) -> Result<Json<Stamps>, Failure> {
    let is_behind_uplink = api.node.view().await?.metered;
    Ok(Json(api.node.inspect(move |node, now| held(node, now, is_behind_uplink)).await?))
}

fn held(node: &Node, now: Now, is_behind_uplink: bool) -> Stamps {
    let replica = node.replica();
    let horizon = replica.horizon(now.wall);
    let mut stamps = Stamps { schema: Stamps::SCHEMA.into(), horizon_ms: horizon.as_millis(), ..Stamps::default() };

    for (_, key, entry) in replica.fingerprints(Share::All) {
        if key.channel.is_system() || entry.stamp.wall() < horizon || replica.hides(key, entry) {
            continue;
        }
        // What a site still has of other regions is neither renewed nor passed on (M4).
        if is_behind_uplink && replica.member(key.origin).is_none_or(|info| info.region != node.params().region) {
            continue;
        }

        let list = if entry.scope.is_global() { &mut stamps.global } else { &mut stamps.regional };
        let name = format!("{}:{}", key.origin, key.channel.written());
        list.insert(name, (entry.stamp.wall().as_millis(), entry.stamp.counter()));
    }
    stamps
}
