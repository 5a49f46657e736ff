//! `sensorctl status NAME`: one gateway, or those of a region, as each describes itself.
//!
//! Invariant: a part that has not arrived is named, and never looks empty.

mod show;

use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use serde::Serialize;

use crate::client::Client;
use crate::client::gateways::by_name;
use crate::error::{CliError, Kind};
use crate::print::output::{self, Format};
use sensorctl_api::endpoints;
use sensorctl_api::events::Event;
use sensorctl_api::model::{DiskUse, LinkRow, NodeStatus, SourceStatus, Status};
use sensorctl_api::outputs::OutputStatus;
use sensorctl_api::problem::Problem;
use sensorctl_config::did_you_mean;

/// Long enough for a link that loses packets.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Gateways that are asked at a time.
const AT_ONCE: usize = 16;
const EVENTS_LISTED: usize = 10;

#[derive(Serialize)]
struct Report {
    schema: &'static str,
    /// For the name of a region: its problems that are about none of these gateways.
    problems: Vec<Problem>,
    gateways: Vec<Description>,
}

#[derive(Default, Serialize)]
struct Description {
    id: String,
    region: String,
    version: String,
    /// Its liveness, as `answered_by` sees it.
    state: String,
    /// The gateway itself, or the one whose knowledge this is.
    answered_by: String,
    /// If it has not answered: why.
    error: Option<String>,
    /// If it has not answered: the time since it was last heard of.
    age_ms: Option<u64>,
    /// The parts that were asked for and have not arrived.
    missing: Vec<&'static str>,
    uptime_ms: Option<u64>,
    problems: Vec<Problem>,
    warnings: Vec<Problem>,
    sources: Option<Vec<SourceStatus>>,
    outputs: Option<Vec<OutputStatus>>,
    /// The worst first.
    links: Option<Vec<LinkRow>>,
    disk: Option<DiskUse>,
    /// Oldest first.
    events: Option<Vec<Event>>,
}

pub(super) async fn run(format: Format, client: &Client, name: &str) -> Result<(), CliError> {
    let status = client.get(&endpoints::STATUS.with("heard", true), TIMEOUT).await?;
    let (gateways, problems) = match by_name(&status, name) {
        Ok(node) => (vec![(node.clone(), client.of_gateway(node))], Vec::new()),
        Err(_) => {
            require_region(&status, name)?;
            (client.gateways_of(&status, name).await, problems_of_region(&status, name))
        }
    };

    let descriptions = stream::iter(&gateways).map(|(node, own)| describe(client, &status, node, own));
    let gateways = descriptions.buffered(AT_ONCE).collect().await;
    let report = Report { schema: "sensorctl/gateway-status/v1", problems, gateways };
    output::print_with(format, &report, &report.gateways, |wide| show::report(&report, wide))?;

    if report.gateways.is_empty() {
        Err(CliError::unreachable(format!("no gateway of region {name} is known to run")))
    } else if report.gateways.iter().any(|gateway| gateway.error.is_some() || !gateway.missing.is_empty()) {
        Err(CliError::silent(Kind::Unreachable))
    } else if !report.problems.is_empty() || report.gateways.iter().any(|gateway| !gateway.problems.is_empty()) {
        Err(CliError::silent(Kind::Unhealthy))
    } else {
        Ok(())
    }
}

fn require_region(status: &Status, name: &str) -> Result<(), CliError> {
    let regions = status.regions.iter().map(|region| region.id.as_str());
    let mut names = Vec::from_iter(regions.chain(status.nodes.iter().flat_map(|node| [&*node.id, &*node.region])));
    if names.contains(&name) {
        return Ok(());
    }

    names.sort_unstable();
    names.dedup();
    let why = format!("cluster {} has no gateway or region {name}{}", status.cluster.name, did_you_mean(name, &names));
    Err(CliError::usage(why).hint("`sensorctl status -o wide` lists them"))
}

fn problems_of_region(status: &Status, region: &str) -> Vec<Problem> {
    let problems = status.problems.iter().filter(|problem| problem.region.as_deref() == Some(region));
    problems.filter(|problem| problem.gateways.is_empty()).cloned().collect()
}

/// Asks a gateway through `own`. If it does not answer, tells what the gateway behind `client` knows of it.
async fn describe(client: &Client, status: &Status, node: &NodeStatus, own: &Client) -> Description {
    match own.get(&endpoints::NODE, TIMEOUT).await {
        Ok(itself) if itself.id == node.id => ask_for_parts(own, status, itself).await,
        Ok(other) => last_known(client, status, node, format!("{} answers at its address", other.id)).await,
        Err(error) => last_known(client, status, node, error.message).await,
    }
}

async fn ask_for_parts(client: &Client, status: &Status, node: NodeStatus) -> Description {
    let newest_events = endpoints::EVENTS.with("limit", EVENTS_LISTED);
    let (sources, outputs, links, disk, events) = tokio::join!(
        async { client.get(&endpoints::SENSORS, TIMEOUT).await.ok().map(|answer| answer.sources) },
        async { client.get(&endpoints::OUTPUTS, TIMEOUT).await.ok().map(|answer| answer.outputs) },
        links(client, &node),
        async { client.get(&endpoints::DISK, TIMEOUT).await.ok() },
        async { client.get(&newest_events, TIMEOUT).await.ok().map(|list| list.events.into_iter().rev().collect()) },
    );
    let parts = [
        ("sources", sources.is_none()),
        ("outputs", outputs.is_none()),
        ("links", links.is_none()),
        ("disk", disk.is_none()),
        ("events", events.is_none()),
    ];

    // Its own report replaces what it has published.
    let mut warnings = about(&status.warnings, &node);
    warnings.retain(|warning| !NodeStatus::WARNING_CODES.contains(&warning.code));
    warnings.extend(node.warnings());

    Description {
        answered_by: node.id.clone(),
        missing: parts.into_iter().filter_map(|(part, is_missing)| is_missing.then_some(part)).collect(),
        uptime_ms: disk.as_ref().map(|disk| disk.uptime_ms),
        warnings,
        sources,
        outputs,
        links,
        disk,
        events,
        ..Description::of(status, &node)
    }
}

/// A gateway of 0.3.0 names only its peers.
async fn links(client: &Client, node: &NodeStatus) -> Option<Vec<LinkRow>> {
    Some(match client.get_if_known(&endpoints::LINKS, TIMEOUT).await.ok()? {
        Some(answer) => answer.links,
        None => node.own.neighbours.clone()?.into_iter().map(|peer| LinkRow { peer, ..LinkRow::default() }).collect(),
    })
}

async fn last_known(client: &Client, status: &Status, node: &NodeStatus, error: String) -> Description {
    let is_about_it = |event: &Event| match &event.gateway {
        Some(gateway) => *gateway == node.id,
        None => event.region.as_ref() == Some(&node.region),
    };
    let list = client.get(&endpoints::EVENTS.with("limit", u16::MAX), TIMEOUT).await.ok();
    let events = list.map(|list| {
        let mut events = Vec::from_iter(list.events.into_iter().filter(is_about_it).take(EVENTS_LISTED));
        events.reverse();
        events
    });

    Description {
        answered_by: status.answered_by.clone(),
        error: Some(error),
        age_ms: status.heard_ms.get(&node.id).copied().or(node.last_heard_ms),
        warnings: about(&status.warnings, node),
        events,
        ..Description::of(status, node)
    }
}

impl Description {
    /// With the problems that the gateway has reported, and those that others see of it.
    fn of(status: &Status, node: &NodeStatus) -> Self {
        let mut problems = about(&status.problems, node);
        problems.retain(|problem| !problem.self_reported);
        problems.extend(node.own.problems.iter().cloned());

        Self {
            id: node.id.clone(),
            region: node.region.clone(),
            version: node.version.clone(),
            state: node.state().to_owned(),
            problems,
            ..Self::default()
        }
    }
}

fn about(problems: &[Problem], node: &NodeStatus) -> Vec<Problem> {
    problems.iter().filter(|problem| problem.gateways.contains(&node.id)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use axum::routing::get;
    use axum::{Json, Router};
    use serde_json::{Value, json};

    use super::*;

    fn node(id: &str, region: &str) -> Value {
        json!({"id": id, "region": region, "liveness": "alive", "voter": true, "addr": "a", "version": "0.3.0",
            "neighbours": ["hub-1"]})
    }

    /// A hub and a shop of 0.3.0, which has no route for links. The region `shop` has a gateway that does not answer.
    fn fleet() -> Router {
        let status = json!({"schema": "", "healthy": true, "reasons": [], "cluster": {"name": "fleet"}, "mode": "flat",
            "term": 1, "regions": [], "answered_by": "hub-1", "nodes": [node("shop", "east"), node("off", "shop")]});
        let disk = json!({"schema": "", "node": "shop", "uptime_ms": 5, "ledger_bytes": 0, "ledger_bytes_a_year": 0});
        let answers = [
            ("/v1/status", status),
            ("/via/shop/v1/node", node("shop", "east")),
            ("/via/shop/v1/sensors", json!({"schema": "", "node": "shop", "sources": []})),
            ("/via/shop/v1/outputs", json!({"schema": "", "outputs": []})),
            ("/via/shop/v1/events", json!({"schema": "", "answered_by": "shop", "events": []})),
            ("/via/shop/v1/disk", disk),
        ];
        answers.into_iter().fold(Router::new(), |routes, (path, body)| routes.route(path, get(Json(body))))
    }

    #[tokio::test]
    async fn a_gateway_of_0_3_0_is_described_and_goes_before_a_region_of_its_name() {
        let client = Client::of_mock(fleet()).await;
        let outcome = async |name| run(Format::Ndjson, &client, name).await.map_err(|error| error.kind);
        assert_eq!([outcome("shop").await, outcome("east").await], [Ok(()); 2]);
        assert_eq!([outcome("off").await, outcome("süd").await], [Err(Kind::Unreachable), Err(Kind::Usage)]);

        let status = client.get(&endpoints::STATUS, TIMEOUT).await.unwrap();
        let shop = &status.nodes[0];
        let described = describe(&client, &status, shop, &client.of_gateway(shop)).await;
        assert_eq!(described.links, Some(vec![LinkRow { peer: "hub-1".into(), ..LinkRow::default() }]));
    }
}
