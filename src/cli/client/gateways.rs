//! Requests to specific gateways. A response is accepted only if it comes from the addressed gateway.
//!
//! A gateway's advertised API address may be closed, or lead to another gateway from here. So requests are proxied
//! through a gateway that this client can reach.

use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use serde::de::DeserializeOwned;

use crate::client::Client;
use crate::error::CliError;
use crate::print::order::natural;
use crate::print::output::print_note;
use sensorctl_api::endpoints;
use sensorctl_api::model::{NodeStatus, Status};
use sensorctl_api::request::Call;
use sensorctl_core::data::system::is_loopback;
use sensorctl_values::vec_map::VecSet;

/// How long a gateway may take to list the others.
const LOOK_UP_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for identifying the gateway at an API address.
const PROBE_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum concurrent requests.
const AT_ONCE: usize = 64;

/// What some gateways have answered, and which of them have not.
pub(crate) struct Survey<T> {
    pub answers: Vec<Answer<T>>,
    pub silent: Vec<String>,
    /// Gateways that have shut down in good order. They run nothing and are not asked, so no answer is missing.
    pub left: Vec<String>,
}

pub(crate) struct Answer<T> {
    pub gateway: String,
    /// Reaches that gateway.
    pub client: Client,
    pub body: T,
}

impl<T> Survey<T> {
    fn new() -> Self {
        Self { answers: Vec::new(), silent: Vec::new(), left: Vec::new() }
    }

    pub(crate) fn bodies(self) -> impl Iterator<Item = T> {
        self.answers.into_iter().map(|answer| answer.body)
    }
}

impl Client {
    /// A client for one gateway of a status that this client fetched.
    pub(crate) fn of_gateway(&self, node: &NodeStatus) -> Self {
        // All gateways of a cluster that runs on this machine alone can be asked directly.
        let is_here = self.target.cluster.is_some() && is_loopback(&node.addr) && node.api.is_some();
        if is_here { self.with_addrs(node.api.iter().cloned().collect()) } else { self.via(&node.id) }
    }

    /// A client that tries a region's gateways in order: the one that returned `status`, then the live ones.
    pub(crate) fn of_region(&self, status: &Status, region: &str) -> Self {
        let mut in_region: Vec<_> = status.nodes.iter().filter(|node| node.region == region).collect();
        in_region.sort_by_key(|node| (!node.is_alive(), node.id != status.answered_by));
        self.with_addrs(in_region.into_iter().flat_map(|node| self.of_gateway(node).target.addrs).collect())
    }

    /// The gateways of a region, each with its client. The region is asked if it has some that `status` does not list.
    pub(crate) async fn gateways_of(&self, status: &Status, region: &str) -> Vec<(NodeStatus, Self)> {
        let in_region = |node: &&NodeStatus| node.region == region;
        let listed = status.nodes.iter().filter(in_region);
        let mut all = Vec::from_iter(listed.map(|node| (node.clone(), self.of_gateway(node))));

        let alive = all.iter().filter(|(node, _)| node.is_alive()).count() as u64;
        let regional = self.of_region(status, region);
        if status.regions.iter().any(|known| known.id == region && known.alive > alive)
            && let Ok(theirs) = regional.get(&endpoints::STATUS, LOOK_UP_TIMEOUT).await
        {
            let further = theirs.nodes.iter().filter(in_region).filter(|node| by_name(status, &node.id).is_err());
            all.extend(further.map(|node| (node.clone(), regional.of_gateway(node))));
        }

        all.sort_by(|(a, _), (b, _)| natural(&a.id, &b.id));
        all
    }

    /// Asks the `wanted` gateways of `status` concurrently, and keeps their order.
    pub(crate) async fn ask_each<T: DeserializeOwned>(
        &self,
        status: &Status,
        wanted: impl Fn(&NodeStatus) -> bool,
        call: &Call<T>,
        timeout: Duration,
    ) -> Survey<T> {
        let mut survey = Survey::new();
        let mut asked = Vec::new();
        for node in status.nodes.iter().filter(|node| wanted(node)) {
            if node.has_left() {
                survey.left.push(node.id.clone());
            } else {
                asked.push((node.id.clone(), self.of_gateway(node)));
            }
        }

        let requests = stream::iter(asked)
            .map(|(gateway, client)| async move { (client.get(call, timeout).await, gateway, client) });
        let mut outcomes = requests.buffered(AT_ONCE);
        while let Some((outcome, gateway, client)) = outcomes.next().await {
            match outcome {
                Ok(body) => survey.answers.push(Answer { gateway, client, body }),
                Err(_) => survey.silent.push(gateway),
            }
        }
        survey
    }

    /// Asks all gateways of all regions, and prints which ones have left.
    pub(crate) async fn ask_all<T: DeserializeOwned>(
        &self,
        call: &Call<T>,
        timeout: Duration,
    ) -> Result<Survey<T>, CliError> {
        let status = self.get(&endpoints::STATUS, timeout).await?;
        let regions: VecSet<&str> = status.nodes.iter().map(|node| node.region.as_str()).collect();
        let parts = regions.into_iter().map(|region| self.ask_region(&status, region, call, timeout));

        let mut all = Survey::new();
        for part in join_all(parts).await {
            all.answers.extend(part.answers);
            all.silent.extend(part.silent);
            all.left.extend(part.left);
        }

        if !all.left.is_empty() {
            print_note(&format!("shut down, and not asked: {}", all.left.join(", ")));
        }
        Ok(all)
    }

    /// Asks all gateways of one region.
    async fn ask_region<T: DeserializeOwned>(
        &self,
        status: &Status,
        region: &str,
        call: &Call<T>,
        timeout: Duration,
    ) -> Survey<T> {
        let is_member = |node: &NodeStatus| node.region == region;

        // Only a region's own gateways are sure to know its non-voters.
        let regional = self.of_region(status, region);
        if status.home().is_none_or(|home| home != region)
            && let Ok(theirs) = regional.get(&endpoints::STATUS, timeout).await
        {
            regional.ask_each(&theirs, is_member, call, timeout).await
        } else {
            self.ask_each(status, is_member, call, timeout).await
        }
    }

    /// The address at which this client reaches a gateway without a proxy.
    pub async fn direct_addr(&self, status: &Status, node: &NodeStatus) -> Option<String> {
        let own = self.target.addrs.iter().filter(|addr| node.id == status.answered_by && !addr.contains('/'));
        for addr in own.chain(&node.api) {
            if self.get_from(addr, &endpoints::NODE, PROBE_TIMEOUT).await.is_ok_and(|found| found.id == node.id) {
                return Some(addr.clone());
            }
        }
        None
    }

    fn via(&self, name: &str) -> Self {
        self.with_addrs(self.target.addrs.iter().map(|addr| format!("{addr}/via/{name}")).collect())
    }

    /// The address of the gateway called `name`: its own if that can be reached, else one through another gateway.
    pub(super) async fn look_up(&self, name: &str) -> Result<String, CliError> {
        let mut failure = CliError::unreachable("no gateway address is known");
        for addr in &self.target.addrs {
            let status = match self.get_from(addr, &endpoints::STATUS, LOOK_UP_TIMEOUT).await {
                Ok(status) => status,
                Err(error) => {
                    failure = error;
                    continue;
                }
            };
            let direct = self.direct_addr(&status, by_name(&status, name)?).await;
            return Ok(direct.unwrap_or_else(|| format!("{addr}/via/{name}")));
        }
        Err(failure.hint(format!("the address of {name} is not known here: use --node HOST:PORT")))
    }
}

/// The gateway of this name, or an error that lists all.
pub(crate) fn by_name<'a>(status: &'a Status, name: &str) -> Result<&'a NodeStatus, CliError> {
    status.nodes.iter().find(|node| node.id == name).ok_or_else(|| {
        let names: Vec<&str> = status.nodes.iter().map(|node| node.id.as_str()).collect();
        CliError::usage(format!("cluster {} has no gateway {name}", status.cluster.name))
            .hint(format!("gateways: {}", names.join(", ")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_gateway_elsewhere_is_known_by_the_name_that_status_shows() {
        let status: Status = serde_json::from_str(
            r#"{"schema":"","healthy":true,"reasons":[],"cluster":{"name":"site"},"mode":"flat","term":1,"regions":[],
                "answered_by":"gw-1","nodes":[
                {"id":"gw-1","region":"main","liveness":"alive","voter":true,"addr":"a","version":"1","api":"h1:7501"},
                {"id":"gw-4","region":"main","liveness":"alive","voter":true,"addr":"a","version":"1","api":"h4:7501"}]}"#,
        )
        .unwrap();
        assert_eq!(by_name(&status, "gw-4").unwrap().api.as_deref(), Some("h4:7501"));
        let unknown = by_name(&status, "gw-9").unwrap_err();
        assert_eq!(unknown.hint.as_deref(), Some("gateways: gw-1, gw-4"), "{}", unknown.message);
    }
}
