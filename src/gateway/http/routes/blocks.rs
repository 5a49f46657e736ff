//! `GET /v1/history/blocks…`: the sealed blocks of the history, for integrity checks.
//!
//! Headers and payloads are returned exactly as on disk. Chains not stored here are fetched from gateways that store
//! them.

use std::time::Duration;

use axum::Json;
use axum::body::Bytes;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use schemars::JsonSchema;
use serde::Deserialize;

use crate::http::error::Failure;
use crate::http::extract::Query;
use crate::http::history::shortfalls;
use crate::http::remote;
use crate::http::state::Api;
use crate::offload::read_disk;
use sensorctl_api::endpoints;
use sensorctl_api::kinds::ErrorKind;
use sensorctl_api::model::{BlockChains, BlockHeaders, DamagedBlock, LossAccepted, MissingBlocks, Tails};
use sensorctl_core::data::system::Chain;
use sensorctl_core::history::History;
use sensorctl_core::node::Node;
use sensorctl_core::services::coverage::{Shortfall, held};
use sensorctl_runtime::history::Damage;
use sensorctl_values::id::{ChainId, NodeId, StoreId};

/// Default and maximum number of headers per response.
const LIMIT: u64 = 1000;
const LIMIT_MAX: u64 = 10_000;
/// How long another gateway may take.
const TIMEOUT: Duration = Duration::from_secs(10);

/// `GET /v1/history/blocks`: the chains of this region, each as far as any gateway has it.
pub(super) async fn chains(State(api): State<Api>) -> Result<Json<BlockChains>, Failure> {
    let stored = api.node.inspect(|node, _| held(node)).await?;
    let mut chains: Vec<Chain> = Vec::new();
    for (_, chain) in stored {
        match chains.iter_mut().find(|known| (&known.node, known.store) == (&chain.node, chain.store)) {
            Some(known) if known.number < chain.number => *known = chain,
            Some(_) => {}
            None => chains.push(chain),
        }
    }
    chains.sort_by(|a, b| (&a.node, a.store).cmp(&(&b.node, b.store)));

    let answered_by = api.node.params().node.to_string();
    let listed = |damage: Vec<Damage>| {
        let blocks = damage.into_iter().map(|Damage { chain, number, .. }| DamagedBlock {
            node: chain.node.to_string(),
            store: chain.store.to_string(),
            number,
        });
        blocks.collect()
    };
    let missing = shortfalls::current(&api).await?.into_iter().map(|Shortfall { chain, first, last, .. }| {
        MissingBlocks { node: chain.node.to_string(), store: chain.store.to_string(), first, last }
    });
    Ok(Json(BlockChains {
        schema: BlockChains::SCHEMA.into(),
        answered_by,
        chains,
        damaged: listed(api.node.history().damage()),
        accepted: listed(api.node.history().accepted_damage()),
        missing: missing.collect(),
    }))
}

/// `DELETE /v1/history/losses/{node}`: answers stop naming what is lost of that gateway's readings.
pub(super) async fn accept_loss(
    State(api): State<Api>,
    Path(node): Path<String>,
) -> Result<Json<LossAccepted>, Failure> {
    let node = NodeId::new(&node).map_err(Failure::bad_request)?;
    Ok(Json(LossAccepted { accepted: shortfalls::accept(&api, &node).await? }))
}

/// `GET /v1/history/tails`: this gateway's own tail, and its copies of others.
pub(super) async fn tails(State(api): State<Api>) -> Result<Json<Tails>, Failure> {
    let tails = api.node.inspect(|node, _| node.history().map(History::tails).unwrap_or_default()).await?;
    Ok(Json(Tails { schema: Tails::SCHEMA.into(), tails }))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct HeadersQuery {
    /// Only blocks with a higher number than this.
    #[serde(default)]
    after: u64,
    /// The most headers to return: 1,000 by default, and at most 10,000.
    limit: Option<u64>,
    /// Only what this gateway holds itself.
    #[serde(default)]
    here: bool,
}

/// `GET /v1/history/blocks/{node}/{store}`: headers of a chain, by number.
pub(super) async fn headers(
    State(api): State<Api>,
    Path((node, store)): Path<(String, String)>,
    Query(HeadersQuery { after, limit, here }): Query<HeadersQuery>,
) -> Result<Json<BlockHeaders>, Failure> {
    let chain = chain(&node, &store)?;
    let limit = limit.unwrap_or(LIMIT).clamp(1, LIMIT_MAX);

    let mut holders = holders(&api, &chain, here).await?;
    // First the gateway with the most blocks; this gateway, if it has as many.
    holders.sort_by_key(|holder| std::cmp::Reverse((holder.number, holder.other.is_none())));
    for Holder { number: newest, other } in holders {
        let Some(other) = other else {
            let to = after.saturating_add(limit).min(newest);
            let history = api.node.history().clone();
            let wanted = after.saturating_add(1)..=to;
            let blocks = read_disk(move || history.headers(&chain, wanted)).await?;
            let schema = BlockHeaders::SCHEMA.into();
            return Ok(Json(BlockHeaders { schema, blocks, next: (to < newest).then_some(to) }));
        };

        let call = endpoints::BLOCK_HEADERS.at(&chain.node).at(chain.store).with("after", after).with("limit", limit);
        if let Ok(answer) = remote::json(&api, &other, &call.with("here", true), TIMEOUT).await {
            return Ok(Json(answer));
        }
    }
    Err(no_replica_answers(&chain))
}

#[derive(Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct PayloadQuery {
    /// Only what this gateway holds itself.
    #[serde(default)]
    here: bool,
}

/// `GET /v1/history/blocks/{node}/{store}/{number}`: the payload of a block, in exact bytes.
pub(super) async fn payload(
    State(api): State<Api>,
    Path((node, store, number)): Path<(String, String, String)>,
    Query(PayloadQuery { here }): Query<PayloadQuery>,
) -> Result<Response, Failure> {
    let chain = chain(&node, &store)?;
    let number: u64 = number.parse().map_err(|_| Failure::bad_request(format!("{number:?} is not a block number")))?;

    let mut holders = holders(&api, &chain, here).await?;
    holders.retain(|holder| holder.number >= number);
    if holders.is_empty() || number == 0 {
        return Err(Failure::not_found(format!("no gateway stores block {number} of {node}/{store}")));
    }

    // This gateway's own disk comes first.
    holders.sort_by_key(|holder| holder.other.is_some());
    let call = endpoints::BLOCK.at(&chain.node).at(chain.store).at(number).with("here", true);
    let mut is_gone = false;
    for Holder { other, .. } in holders {
        let found: Option<Bytes> = match other {
            None => {
                let history = api.node.history().clone();
                let chain = chain.clone();
                let stored = read_disk(move || history.payload(&chain, number)).await?;
                is_gone |= stored.is_none();
                stored.map(Bytes::from)
            }
            Some(other) => match remote::bytes(&api, &other, &call, TIMEOUT).await {
                Ok(bytes) => Some(bytes),
                Err(error) => {
                    is_gone |= error.status == Some(StatusCode::GONE);
                    None
                }
            },
        };
        if let Some(bytes) = found {
            return Ok(([(header::CONTENT_TYPE, "application/octet-stream")], bytes).into_response());
        }
    }

    if is_gone {
        Err(Failure::gone(format!("the readings of block {number} of {node} are no longer kept")))
    } else {
        Err(no_replica_answers(&chain))
    }
}

/// A gateway that holds a chain.
struct Holder {
    /// The newest block that it has.
    number: u64,
    /// Its name; `None` for this gateway itself.
    other: Option<NodeId>,
}

async fn holders(api: &Api, chain: &ChainId, here: bool) -> Result<Vec<Holder>, Failure> {
    let wanted = chain.clone();
    let me = api.node.params().node.clone();
    let holders = api.node.inspect(move |node: &Node, _| {
        let holders =
            held(node).into_iter().filter(|(_, chain)| (&chain.node, chain.store) == (&wanted.node, wanted.store));
        let holders = holders.filter_map(|(holder, Chain { number, .. })| {
            if holder == me {
                Some(Holder { number, other: None })
            } else {
                (!here).then_some(Holder { number, other: Some(holder) })
            }
        });
        holders.collect::<Vec<_>>()
    });
    let holders = holders.await?;

    if holders.is_empty() {
        let message = format!("no gateway is known to store the chain {}/{}", chain.node, chain.store);
        return Err(Failure::not_found(message).hint("GET /v1/history/blocks lists all chains"));
    }
    Ok(holders)
}

fn chain(node: &str, store: &str) -> Result<ChainId, Failure> {
    let node = NodeId::new(node).map_err(Failure::bad_request)?;
    let store: StoreId = store.parse().map_err(|_| Failure::bad_request(format!("{store:?} is not a store id")))?;
    Ok(ChainId { node, store })
}

fn no_replica_answers(chain: &ChainId) -> Failure {
    let message = format!("no gateway that stores the blocks of {} answers", chain.node);
    Failure::new(StatusCode::GATEWAY_TIMEOUT, ErrorKind::Timeout, message)
}
