//! Before a gateway is removed: waits until its history is replicated to other gateways.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::Instant;

use crate::client::Client;
use crate::error::CliError;
use sensorctl_core::id::StoreId;
use sensorctl_core::keeping::TailPosition;
use sensorctl_core::series;
use sensorctl_gateway::api::endpoints;
use sensorctl_gateway::api::model::{BlockHeaders, NodeStatus, Tails};
use sensorctl_gateway::api::request::Call;

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// History that is not known to be on any remaining gateway.
struct Unreplicated {
    /// For the newest block of each chain, the request that asks a gateway for its own copy.
    blocks: Vec<Call<BlockHeaders>>,
    segments: BTreeSet<(StoreId, TailPosition)>,
}

/// Returns at once if the gateway is offline or alone in its region, since waiting would save nothing.
pub(super) async fn wait(client: &Client, id: &str) -> Result<(), CliError> {
    let Ok(status) = client.get(&endpoints::STATUS, REQUEST_TIMEOUT).await else { return Ok(()) };
    let alive = status.nodes.iter().filter(|node| node.is_alive());
    let Some(node) = alive.clone().find(|node| node.id == id) else { return Ok(()) };
    let remaining: Vec<_> = alive.filter(|other| other.region == node.region && other.id != id).collect();
    if remaining.is_empty() {
        return Ok(());
    }

    let leaving = client.of_gateway(&status, node);
    let deadline = Instant::now() + HANDOVER_TIMEOUT;
    while Instant::now() < deadline {
        let Ok(mut unreplicated) = Unreplicated::stored_on(&leaving, &remaining).await else {
            eprintln!(
                "cannot list the history on {id}: readings that no other gateway holds are lost when it is removed"
            );
            return Ok(());
        };
        for other in &remaining {
            unreplicated.subtract(&client.of_gateway(&status, other)).await;
            if unreplicated.blocks.is_empty() && unreplicated.segments.is_empty() {
                return Ok(());
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    Err(CliError::failed(format!("{id} holds history that no other gateway has yet"))
        .hint("try again later, or pass --force to remove it and lose that history"))
}

impl Unreplicated {
    /// The history stored on a gateway, except for the readings of the `remaining` gateways, which have their own.
    async fn stored_on(gateway: &Client, remaining: &[&NodeStatus]) -> Result<Self, CliError> {
        let is_at_risk = |origin: &str| remaining.iter().all(|node| node.id != origin);

        // Tails first, so that a segment that is sealed meanwhile is found in its block.
        let mut tails = gateway.get(&endpoints::TAILS, REQUEST_TIMEOUT).await?;
        tails.tails.retain(|tail| is_at_risk(tail.chain.node.as_str()));

        let listed = gateway.get(&endpoints::CHAINS, REQUEST_TIMEOUT).await?;
        let mut blocks = Vec::new();
        for chain in listed.chains.iter().filter(|chain| is_at_risk(chain.node.as_str())) {
            let headers = endpoints::BLOCK_HEADERS.at(&chain.node).at(chain.store);
            let after = chain.number.saturating_sub(1);
            let call = headers.with("after", after).with("limit", 1).with("here", true);
            if has_block(gateway, &call).await {
                blocks.push(call);
            }
        }
        Ok(Self { blocks, segments: segment_ids(&tails) })
    }

    /// Removes the blocks and segments that `gateway` stores from this set.
    async fn subtract(&mut self, gateway: &Client) {
        if !self.segments.is_empty() {
            match gateway.get_if_known(&endpoints::TAILS, REQUEST_TIMEOUT).await {
                Ok(Some(tails)) => self.segments = &self.segments - &segment_ids(&tails),
                // An older version cannot list its copies.
                Ok(None) => self.segments.clear(),
                Err(_) => return,
            }
        }
        for call in std::mem::take(&mut self.blocks) {
            if !has_block(gateway, &call).await {
                self.blocks.push(call);
            }
        }
    }
}

async fn has_block(gateway: &Client, call: &Call<BlockHeaders>) -> bool {
    gateway.get(call, REQUEST_TIMEOUT).await.is_ok_and(|headers| !headers.blocks.is_empty())
}

/// Leaves out empty segments, and number 0, which stands for the samples that are in no segment yet.
fn segment_ids(tails: &Tails) -> BTreeSet<(StoreId, TailPosition)> {
    let all = tails.tails.iter().flat_map(|tail| tail.pieces.iter().map(|segment| (tail.chain.store, segment)));
    all.filter(|(_, segment)| segment.place.number > 0 && series::count(&segment.samples) > 0)
        .map(|(store, segment)| segment.id(store))
        .collect()
}
