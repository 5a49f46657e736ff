//! A gateway of a closed cluster, for the tests of this crate and of the command line.
//!
//! It is compiled without `cfg(test)`, so that `cargo run` and `cargo test` share one build of this crate.

use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::events::Events;
use crate::fusion::Fuser;
use crate::gateway::Gateway;
use crate::http::auth::origin::OriginCheck;
use crate::http::server;
use crate::http::shutdown::Shutdown;
use crate::http::state::{Api, AuthConfig};
use crate::intake::Intake;
use crate::intake::diagnosis::Diagnoser;
use crate::status::health::{Health, SourcesStatus};
use sensorctl_config::{NodeConfig, Overrides};
use sensorctl_core::data::roster::{Assignment, Grant, Line, Role, Roster};
use sensorctl_runtime::access::{Identity, Keyring, Kind, Token};
use sensorctl_runtime::task;
use sensorctl_values::id::{Hash, NodeId};
use sensorctl_values::time::Wall;

/// A gateway of a closed cluster with its API.
pub struct Closed {
    pub addr: String,
    pub keyring: Arc<Keyring>,
    pub(crate) tokens: BTreeMap<Role, Token>,
    pub gateway: Gateway,
    #[cfg(test)]
    pub(crate) api: Api,
    stop: CancellationToken,
}

impl Drop for Closed {
    fn drop(&mut self) {
        self.stop.cancel();
    }
}

fn gateway_grant(node: &str) -> Grant {
    Grant::Gateway(Assignment { node: NodeId::new(node).unwrap(), region: None })
}

/// Starts it with these settings in `[access]`.
pub async fn closed(access: &str) -> Closed {
    let text = format!(
        "[node]\nlisten = \"127.0.0.1:0\"\napi = \"\"\ndata_dir = \":memory:\"\n[cluster.voters]\nmain = [\"gw-1\"]\n\
         [access]\n{access}\n"
    );
    let config = NodeConfig::parse(&text, "node.toml", &Overrides::default()).unwrap();
    let gateway = Gateway::start(config.clone(), None).await.unwrap();

    let keyring = Arc::new(Keyring::new(Identity::in_memory(), Roster::default()));
    let node = gateway.node.clone();
    let fuser = Fuser::new(node.clone(), 0.0);
    let intake = Intake::new(node.clone(), Diagnoser::new(node.clone(), fuser.clone(), config.fusion));
    let sources: SourcesStatus = Arc::new(Vec::new);
    let health = Health::new(node.clone(), sources.clone(), intake.clone(), Default::default(), None);
    let auth = AuthConfig {
        origin_check: OriginCheck::new(Vec::new(), Vec::new()),
        keyring: keyring.clone(),
        access: config.access,
        shutdown: Shutdown::default(),
    };
    let api = Api::new(node, sources, health, fuser, intake, auth, Events::default());

    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let addr = listener.local_addr().unwrap().to_string();
    let stop = CancellationToken::new();
    task::spawn(server::serve(listener, api.clone(), stop.clone()));

    let mut closed = Closed {
        addr,
        keyring,
        tokens: BTreeMap::new(),
        gateway,
        #[cfg(test)]
        api,
        stop,
    };
    closed.admit(closed.keyring.key(), "gw-1");
    for role in [Role::Read, Role::Write, Role::Admin] {
        let token = Token::new(Kind::Client, &closed.keyring.key(), [closed.addr.as_str().into()]);
        closed.grant(&token, role);
        closed.tokens.insert(role, token);
    }
    closed
}

impl Closed {
    /// The gateway's view, once its first write has made it a member.
    #[cfg(test)]
    pub(crate) async fn view_as_member(&self) -> sensorctl_core::interface::view::View {
        crate::test_poll::until(async || {
            Some(self.gateway.node.view().await.unwrap()).filter(|view| !view.members.is_empty())
        })
        .await
    }

    /// Puts a gateway's key on the roster.
    pub fn admit(&self, key: Hash, node: &str) {
        self.add(key, gateway_grant(node));
    }

    /// Puts a client's token on the roster.
    pub fn grant(&self, token: &Token, role: Role) {
        self.add(token.id(), Grant::Client { name: format!("{role:?}"), role, until: None });
    }

    fn add(&self, subject: Hash, grant: Grant) {
        let mut roster = (*self.keyring.roster()).clone();
        roster.merge([(subject, Line::new(grant, &NodeId::new("gw-1").unwrap(), Wall::default()))]);
        self.keyring.set(Arc::new(roster));
    }

    /// A token that this gateway has made.
    pub fn token(&self, role: Role) -> &Token {
        &self.tokens[&role]
    }
}
