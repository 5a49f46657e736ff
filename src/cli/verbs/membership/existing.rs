//! Recognizes an `init` or `join` that is repeated on a machine which is that member already.
//!
//! Invariant: nothing here writes a file, and a token is used only if it replaces the key of this very gateway.

use std::net::SocketAddr;
use std::time::Duration;

use crate::client::home::{LocalCluster, LocalNode};
use crate::client::{Client, Target, local_address};
use crate::context::Context;
use crate::error::CliError;
use crate::local::{member, process};
use crate::print::output::print_note;
use crate::verbs::membership::api_address::ApiAddress;
use crate::verbs::membership::host::Host;
use crate::verbs::membership::{arrival, rejoin};
use sensorctl_api::endpoints;
use sensorctl_api::model::Status;
use sensorctl_core::data::roster::{NotAdmitted, Roster};
use sensorctl_runtime::access::{ClusterIdentity, Identity, Token, seed};
use sensorctl_runtime::transport::{self, JoinError};
use sensorctl_values::id::{Hash, NodeId, RegionId};

/// How long a running gateway of this machine may take to show that it is still a member.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(2);

/// The options of `init` or `join`. One that was left out fits any gateway.
pub(super) struct Wanted<'a> {
    pub name: Option<&'a NodeId>,
    pub port: Option<u16>,
    pub region: Option<&'a RegionId>,
    pub address: Option<&'a Host>,
    pub api: Option<ApiAddress>,
}

/// A gateway of this machine from `init` or `join`, which has its data.
pub(super) struct Existing {
    pub cluster: String,
    name: NodeId,
    region: String,
    /// The address that it advertises.
    addr: String,
    /// Where it listens for clients, if its file can be read.
    api: Option<SocketAddr>,
    key: Hash,
    /// The roster as this machine has it.
    roster: Roster,
    /// `None` while it is stopped.
    client: Option<Client>,
}

impl Existing {
    /// The gateways of this machine with the wanted name and port.
    pub(super) async fn all(cx: &Context, wanted: &Wanted<'_>) -> Vec<Self> {
        let mut all = Vec::new();
        for cluster in cx.home.local_clusters().filter(LocalCluster::is_part_of_fleet) {
            all.extend(cluster.nodes.iter().filter_map(|node| Self::of_user(&cluster, node)));
        }
        for (cluster, addrs) in cx.home.contexts().unwrap_or_default().remote {
            if member::is_service(&cx.home.cluster_dir(&cluster)) {
                all.extend(Self::of_service(Client::new(Target { addrs, cluster: None })).await);
            }
        }

        all.retain(|gateway| {
            wanted.name.is_none_or(|name| *name == gateway.name)
                && wanted.port.is_none_or(|port| Some(port) == gateway.port())
        });
        all
    }

    fn of_user(cluster: &LocalCluster, node: &LocalNode) -> Option<Self> {
        let config = rejoin::load(node).ok()?;
        let data = config.data_dir.filter(|dir| Identity::exists(dir) && seed::exists(dir))?;
        Some(Self {
            cluster: cluster.name.clone(),
            name: config.params.node,
            region: config.params.region.to_string(),
            addr: config.params.addr.to_string(),
            api: local_address::in_file(&node.config_file()).and_then(|api| api.parse().ok()),
            key: Identity::open(&data).ok()?.key(),
            roster: seed::read(&data).ok()?,
            client: process::runs(node).then(|| cluster.client([node])),
        })
    }

    /// A gateway that `setup --adopt` has made the system service, whose files belong to another user.
    async fn of_service(client: Client) -> Option<Self> {
        let node = client.get(&endpoints::NODE, MEMBER_TIMEOUT).await.ok()?;
        let listed = client.get(&endpoints::ROSTER_GATEWAYS, MEMBER_TIMEOUT).await.ok()?;
        let roster: Roster = listed.lines.into_iter().collect();
        let name = NodeId::new(&node.id).ok()?;
        let key = roster.keys_of(&name).next()?;

        let client = Some(client);
        Some(Self {
            cluster: listed.cluster,
            name,
            region: node.region,
            addr: node.addr,
            api: None,
            key,
            roster,
            client,
        })
    }

    /// The gateway of this machine for which `join` has nothing left to do. `new` is the key that would be admitted.
    pub(super) async fn joined(cx: &Context, token: &Token, wanted: &Wanted<'_>, new: &Identity) -> Option<Self> {
        let mut gateways = Self::all(cx, wanted).await;
        if gateways.is_empty() {
            return None;
        }
        let issuer = transport::identify(token, new).await;
        let found = issuer.as_ref().ok().and_then(Option::as_ref);
        gateways.retain(|gateway| gateway.is_of_cluster(token, found));

        for gateway in &gateways {
            if !gateway.is_member(token, &issuer).await {
                return None;
            }
        }
        if let Some(position) = gateways.iter().position(|gateway| gateway.has_used(token)) {
            return Some(gateways.swap_remove(position));
        }

        // Only the issuer knows whether the token is for a name. If it admits the new key, it repeats that answer.
        for gateway in &gateways {
            let answer = transport::join(token, Some(gateway.name.clone()), wanted.region.cloned(), new).await;
            if let Ok(_) | Err(JoinError::NotAdmitted(NotAdmitted::Other(_))) = answer {
                return None;
            }
        }
        gateways.into_iter().next()
    }

    fn is_of_cluster(&self, token: &Token, issuers: Option<&ClusterIdentity>) -> bool {
        let own = ClusterIdentity::new(&self.cluster, &self.roster);
        own.keys.iter().any(|key| token.is_of(key)) || issuers.is_some_and(|issuers| own.matches(issuers))
    }

    /// Whether it has not been removed. `issuer` is what the gateway that made the token says of its cluster.
    async fn is_member(&self, token: &Token, issuer: &Result<Option<ClusterIdentity>, JoinError>) -> bool {
        if let Ok(Some(cluster)) = issuer
            && let Some(is_member) = cluster.has_member(&self.key)
        {
            return is_member;
        }

        match (issuer, &self.client) {
            // While its uplink is down, a member has no link either.
            (Err(JoinError::Silent(_) | JoinError::Broken(..)), _) | (_, None) => self.has_used(token),
            (_, Some(client)) => is_connected(client).await,
        }
    }

    fn has_used(&self, token: &Token) -> bool {
        let users = self.roster.line(&token.id()).into_iter().flat_map(|line| line.used.keys());
        users.filter_map(|key| self.roster.line(key)?.assignment()).any(|user| user.node == self.name)
    }

    fn port(&self) -> Option<u16> {
        self.addr.rsplit_once(':')?.1.parse().ok()
    }

    /// Says that there is nothing to do.
    ///
    /// # Errors
    /// If the gateway's settings contradict the options.
    pub(super) fn confirm(&self, wanted: &Wanted<'_>) -> Result<(), CliError> {
        let Self { cluster, name, .. } = self;
        if let Some((setting, remedy)) = self.contradiction(wanted) {
            let why = format!("this machine already has a gateway of {cluster}: {name}, with {setting}");
            return Err(CliError::failed(why).hint(remedy));
        }

        print_note(&format!(
            "{name} is a gateway of {cluster} already, in region {}; nothing was changed",
            self.region
        ));
        if self.client.is_none() {
            print_note(&format!("it is stopped; `sensorctl cluster start --name {cluster} --detach` starts it"));
        }
        Ok(())
    }

    /// The first setting that differs from its option, and how to change it.
    fn contradiction(&self, wanted: &Wanted<'_>) -> Option<(String, String)> {
        let edit =
            |key: &str| format!("to change that, edit `{key}` in its file, and run `sensorctl restart {}`", self.name);

        if wanted.region.is_some_and(|region| region.as_str() != self.region) {
            return Some((format!("the region {}", self.region), "recovery.md shows how to move a gateway".to_owned()));
        }
        if wanted.address.zip(self.port()).is_some_and(|(host, port)| host.with_port(port) != self.addr) {
            return Some((format!("the address {}", self.addr), edit("advertise")));
        }
        let (wanted, api) = wanted.api.zip(self.api)?;
        (!wanted.matches(api)).then(|| (format!("its API at {api}"), edit("api")))
    }
}

/// Whether a running gateway has a link to another, which a removed one has not.
pub(super) async fn is_connected(client: &Client) -> bool {
    let sees_other = |status: &Status| status.nodes.iter().any(|node| node.id != status.answered_by && node.is_alive());
    arrival::until(client, MEMBER_TIMEOUT, sees_other).await.is_ok()
}
