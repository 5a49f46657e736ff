//! Before a gateway is removed: waits until its history is replicated to other gateways.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tokio::time::Instant;

use crate::client::Client;
use crate::client::retry::is_transient;
use crate::error::CliError;
use crate::verbs::majority::{are_off, names, region_named, settled_status};
use sensorctl_api::endpoints;
use sensorctl_api::model::{BlockHeaders, NodeStatus, Status, Tails};
use sensorctl_api::request::Call;
use sensorctl_core::interface::keeping::TailPosition;
use sensorctl_values::id::{NodeId, StoreId};

const HANDOVER_TIMEOUT: Duration = Duration::from_secs(60);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
const FORCE: &str = "--force removes it and loses that history";

/// History that is not known to be on any remaining gateway, with the gateways whose chains it belongs to.
struct Unreplicated {
    /// For the newest block of each chain, the request that asks a gateway for its own copy.
    blocks: Vec<(NodeId, Call<BlockHeaders>)>,
    segments: BTreeMap<(StoreId, TailPosition), NodeId>,
}

/// Waits until other gateways hold all history of this one. Returns at once if it is offline, since waiting would save
/// nothing.
///
/// # Errors
/// At once if the history cannot be listed or no gateway that could take it runs, and otherwise after a minute.
pub(super) async fn wait(client: &Client, id: &str) -> Result<(), CliError> {
    let deadline = Instant::now() + HANDOVER_TIMEOUT;
    while !is_handed_over(client, id).await? {
        if Instant::now() >= deadline {
            return Err(CliError::failed(format!("{id} holds history that no other gateway has yet"))
                .hint(format!("try again later; {FORCE}")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// One attempt. False if it is worth waiting.
async fn is_handed_over(client: &Client, id: &str) -> Result<bool, CliError> {
    let (client, status) = with_all_of_region(client, id).await?;
    let Some(node) = status.nodes.iter().find(|node| node.id == id && node.is_alive()) else { return Ok(true) };

    let mut unreplicated = match Unreplicated::stored_on(&client.of_gateway(node), &status, id).await {
        Ok(unreplicated) => unreplicated,
        // It answers again, or soon counts as dead.
        Err(error) if is_transient(&error) => return Ok(false),
        Err(error) => {
            let why = format!("cannot list the history on {id}: {}; nothing was changed", error.message);
            return Err(CliError::failed(why).hint("--force removes it, and loses what no other gateway holds"));
        }
    };

    let takers = takers(&status, node);
    for taker in takers.iter().filter(|taker| taker.is_alive()) {
        unreplicated.subtract(&client.of_gateway(taker)).await;
    }

    // The rest may be copies for other regions, which have the originals.
    let is_owner =
        |other: &&NodeStatus| other.id != id && unreplicated.owners().any(|owner| owner.as_str() == other.id);
    let regions: BTreeSet<&String> = status.nodes.iter().filter(is_owner).map(|owner| &owner.region).collect();
    let is_elsewhere = |other: &&NodeStatus| other.region != node.region && regions.contains(&other.region);
    for other in status.nodes.iter().filter(is_elsewhere).filter(|other| other.is_alive()) {
        unreplicated.subtract(&client.of_gateway(other)).await;
    }

    if unreplicated.is_empty() {
        return Ok(true);
    }
    refuse_if_nobody_takes(&status, node, &takers, &unreplicated)?;
    Ok(false)
}

/// A status that lists all gateways in the region of `id`, and the client that has fetched it.
async fn with_all_of_region(client: &Client, id: &str) -> Result<(Client, Status), CliError> {
    let status = settled_status(client, id).await?;

    // The observers of a region that keeps its readings to itself are known only there.
    if let Some(node) = status.nodes.iter().find(|node| node.id == id && node.is_alive())
        && let Some(region) = region_named(&status, &node.region)
        && region.alive > status.nodes.iter().filter(|it| it.region == region.id && it.is_alive()).count() as u64
    {
        let regional = client.of_gateway(node);
        if let Ok(theirs) = regional.get(&endpoints::STATUS, REQUEST_TIMEOUT).await {
            return Ok((regional, theirs));
        }
    }
    Ok((client.clone(), status))
}

/// The gateways that get copies of this one's history: the others of its region, or those of the hub if it is alone.
fn takers<'a>(status: &'a Status, node: &NodeStatus) -> Vec<&'a NodeStatus> {
    let others = || status.nodes.iter().filter(|other| other.id != node.id);
    let neighbours: Vec<&NodeStatus> = others().filter(|other| other.region == node.region).collect();
    if !neighbours.is_empty() || region_named(status, &node.region).is_none_or(|region| !region.copy_at_hub) {
        return neighbours;
    }

    // The status does not name the hub. It votes, unless a second hub has taken that over.
    let may_be_hub = |other: &&NodeStatus| {
        region_named(status, &other.region)
            .is_some_and(|region| !region.non_voting || (!region.copy_at_hub && region.uplink.is_none()))
    };
    others().filter(may_be_hub).collect()
}

/// Fails if waiting cannot help.
fn refuse_if_nobody_takes(
    status: &Status,
    node: &NodeStatus,
    takers: &[&NodeStatus],
    unreplicated: &Unreplicated,
) -> Result<(), CliError> {
    let NodeStatus { id, region, .. } = node;
    let refuse = |cause: String, way_out: String| {
        let why = format!("{id} holds history that no other running gateway has, and {cause}; nothing was changed");
        Err(CliError::failed(why).hint(format!("{way_out}; {FORCE}")))
    };

    let add_gateway = format!("let another gateway join region {region}");
    if takers.is_empty() {
        let way_out = format!("{add_gateway}, or run `sensorctl regions copy {region} on`");
        return refuse(format!("it is alone in region {region}"), way_out);
    }
    if !takers.iter().any(|taker| taker.is_alive()) {
        return refuse(are_off("gateway", takers), format!("start {}", names(takers)));
    }

    let is_alone = takers.iter().all(|taker| taker.region != *region);
    if let Some((owner, _)) = unreplicated.blocks.iter().find(|(owner, _)| is_alone && owner.as_str() != id) {
        return refuse(format!("the hub does not take what {owner} has measured"), add_gateway);
    }

    // For ten minutes, a copy of a tail waits for its gateway and is passed on to no other.
    let is_awaited = |other: &&NodeStatus| unreplicated.segments.values().any(|owner| owner.as_str() == other.id);
    let awaited: Vec<&NodeStatus> = status.nodes.iter().filter(|other| !other.is_alive()).filter(is_awaited).collect();
    if !awaited.is_empty() {
        return refuse(are_off("gateway", &awaited), format!("start {}, or wait ten minutes", names(&awaited)));
    }
    Ok(())
}

impl Unreplicated {
    /// The history stored on the gateway `id`, except for the tails of other running gateways, which have their own.
    async fn stored_on(gateway: &Client, status: &Status, id: &str) -> Result<Self, CliError> {
        let has_own =
            |owner: &NodeId| status.nodes.iter().any(|it| owner.as_str() == it.id && it.id != id && it.is_alive());

        // Tails first, so that a segment that is sealed meanwhile is found in its block.
        let mut tails = gateway.get(&endpoints::TAILS, REQUEST_TIMEOUT).await?;
        tails.tails.retain(|tail| !has_own(&tail.chain.node));

        let listed = gateway.get(&endpoints::CHAINS, REQUEST_TIMEOUT).await?;
        let mut blocks = Vec::new();
        for chain in listed.chains {
            let headers = endpoints::BLOCK_HEADERS.at(&chain.node).at(chain.store);
            let after = chain.number.saturating_sub(1);
            let call = headers.with("after", after).with("limit", 1).with("here", true);
            if has_block(gateway, &call).await? {
                blocks.push((chain.node, call));
            }
        }
        Ok(Self { blocks, segments: segments_of(&tails) })
    }

    fn is_empty(&self) -> bool {
        self.blocks.is_empty() && self.segments.is_empty()
    }

    fn owners(&self) -> impl Iterator<Item = &NodeId> {
        self.blocks.iter().map(|(owner, _)| owner).chain(self.segments.values())
    }

    /// Removes the blocks and segments that `gateway` stores from this set.
    async fn subtract(&mut self, gateway: &Client) {
        if !self.segments.is_empty() {
            let Ok(tails) = gateway.get(&endpoints::TAILS, REQUEST_TIMEOUT).await else { return };
            let held = segments_of(&tails);
            self.segments.retain(|segment, _| !held.contains_key(segment));
        }

        let mut unasked = std::mem::take(&mut self.blocks).into_iter();
        while let Some(block) = unasked.next() {
            match has_block(gateway, &block.1).await {
                Ok(true) => {}
                Ok(false) => self.blocks.push(block),
                // Each further request would wait as long.
                Err(_) => self.blocks.extend([block].into_iter().chain(unasked.by_ref())),
            }
        }
    }
}

async fn has_block(gateway: &Client, call: &Call<BlockHeaders>) -> Result<bool, CliError> {
    let headers = gateway.get_if_known(call, REQUEST_TIMEOUT).await?;
    Ok(headers.is_some_and(|headers| !headers.blocks.is_empty()))
}

/// Leaves out empty segments, and number 0, which stands for the samples that are in no segment yet.
fn segments_of(tails: &Tails) -> BTreeMap<(StoreId, TailPosition), NodeId> {
    let all = tails.tails.iter().flat_map(|tail| tail.segments.iter().map(|segment| (&tail.chain, segment)));
    all.filter(|(_, segment)| segment.position.number > 0 && sensorctl_series::count(&segment.samples) > 0)
        .map(|(chain, segment)| (segment.id(chain.store), chain.node.clone()))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::verbs::majority::tests::fleet;

    /// The refusal for `id`, which alone holds a block or a segment of `owner`. Empty if it is worth waiting.
    fn refusal(status: &Status, id: &str, owner: &str, is_block: bool) -> String {
        let owner: NodeId = owner.parse().unwrap();
        let mut unreplicated = Unreplicated { blocks: Vec::new(), segments: BTreeMap::new() };
        if is_block {
            unreplicated.blocks.push((owner, endpoints::BLOCK_HEADERS));
        } else {
            unreplicated.segments.insert((StoreId(1), TailPosition::default()), owner);
        }

        let node = status.nodes.iter().find(|node| node.id == id).unwrap();
        let refused = refuse_if_nobody_takes(status, node, &takers(status, node), &unreplicated);
        refused.err().map(|error| error.message).unwrap_or_default()
    }

    #[test]
    fn only_history_that_a_running_gateway_can_take_is_waited_for() {
        let status = fleet(&[("hub*", "VVv"), ("shop", "vO"), ("kiosk", "v")]);
        assert!(refusal(&status, "shop-2", "shop-2", true).contains("gateway shop-1 is off"));
        assert!(refusal(&status, "hub-1", "kiosk-1", false).contains("gateway kiosk-1 is off"));

        assert_eq!(refusal(&status, "hub-1", "hub-1", false), "");
        assert_eq!(refusal(&status, "hub-1", "kiosk-1", true), "");
    }

    #[test]
    fn the_hub_takes_only_what_a_lone_gateway_has_measured_and_only_if_it_keeps_a_copy() {
        let mut status = fleet(&[("hub*", "V"), ("kiosk", "V")]);
        assert!(refusal(&status, "kiosk-1", "kiosk-1", true).contains("alone in region kiosk"));

        status.regions[1].copy_at_hub = true;
        assert_eq!(refusal(&status, "kiosk-1", "kiosk-1", true), "");
        assert!(refusal(&status, "kiosk-1", "kiosk-0", true).contains("what kiosk-0 has measured"));
    }

    /// Waits for the history of `main-2`, whose liveness is each of these in turn, and which cannot list its history.
    async fn wait_with(liveness: &'static [&'static str]) -> Result<(), CliError> {
        let asked = Arc::new(AtomicUsize::new(0));
        let status = move || {
            let mut status = fleet(&[("main*", "VVV")]);
            status.nodes[1].liveness = liveness[asked.fetch_add(1, Ordering::Relaxed).min(liveness.len() - 1)].into();
            std::future::ready(axum::Json(status))
        };
        let routes = axum::Router::new()
            .route("/v1/status", axum::routing::get(status))
            .fallback(async || axum::http::StatusCode::INTERNAL_SERVER_ERROR);
        wait(&Client::of_mock(routes).await, "main-2").await
    }

    #[tokio::test]
    async fn neither_an_error_nor_a_suspicion_is_a_permission_but_a_death_is() {
        for liveness in [&["alive"][..], &["suspect", "suspect", "alive"]] {
            let error = wait_with(liveness).await.unwrap_err();
            assert!(error.message.contains("cannot list the history on main-2"), "{}", error.message);
        }
        assert!(wait_with(&["suspect", "dead"]).await.is_ok());
    }
}
