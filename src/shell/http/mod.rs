//! The HTTP API beside the peer port, which `sensorctl` itself uses.
//!
//! Each group of paths has its file; [`model`] describes the JSON. Connections are limited in number and time, bodies in
//! size.

pub mod certificate;
pub mod events;
pub mod model;
mod openapi;
pub mod overview;
pub mod page;
pub mod reasons;
pub mod tls;

mod access;
mod alarms;
mod band;
mod beginning;
mod blocks;
mod body;
mod callers;
mod checkpoints;
mod closing;
mod commands;
mod compress;
mod disk;
mod door;
mod error;
mod forward;
mod fuse;
mod gate;
mod history;
mod influx;
mod lasting;
mod login;
mod machine;
mod metrics;
mod past;
mod posted;
mod readings;
mod rekey;
mod restart;
mod roster;
mod routes;
mod rows;
mod serve;
mod signature;
mod status;
mod stream;
mod tokens;
mod tries;
mod watch;

use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::extract::{DefaultBodyLimit, Request, State};
use axum::http::Method;
use axum::middleware::{self, Next};
use axum::response::Response;

use crate::config::AccessConfig;
use crate::events::Events;
use crate::fusion::Fuser;
use crate::health::{Health, SourcesStatus};
use crate::intake::Intake;
use sensorctl_runtime::access::Keyring;
use sensorctl_runtime::runner::NodeHandle;

use access::Access;
use certificate::Renewed;
use login::Links;
use routes::Routes;
use tls::Tls;

pub use beginning::begins;
pub use door::Door;
pub use gate::Gate;
pub use machine::names as machine_names;
pub use rows::{hash_or_index, rfc3339};
pub use serve::serve;

/// What the handlers share. Each request clones it many times over, so that is cheap.
#[derive(Clone)]
pub struct Api(Arc<Parts>);

/// What there is of it.
pub struct Parts {
    node: NodeHandle,
    sources: SourcesStatus,
    health: Health,
    fuser: Fuser,
    intake: Intake,
    gate: Arc<Gate>,
    keyring: Arc<Keyring>,
    access: Arc<Access>,
    links: Arc<Links>,
    tls: Arc<Tls>,
    past: overview::Past,
    events: Events,
    door: Door,
    /// Asks other gateways.
    http: reqwest::Client,
}

/// Who is let in.
pub struct Entrance {
    /// Keeps out what web pages make browsers ask.
    pub gate: Gate,
    /// Knows who belongs to a closed cluster.
    pub keyring: Arc<Keyring>,
    /// What others may do there.
    pub access: AccessConfig,
    /// By which the API ends.
    pub door: Door,
}

impl Api {
    /// An API for a node and its sources.
    pub fn new(
        node: NodeHandle,
        sources: SourcesStatus,
        health: Health,
        fuser: Fuser,
        intake: Intake,
        entrance: Entrance,
        events: Events,
    ) -> Self {
        let Entrance { gate, keyring, access, door } = entrance;
        let known = keyring.clone();
        let http = tls::client(move |key| known.roster().gateway(key).is_some(), Some(&keyring));
        let http = http.connect_timeout(Duration::from_secs(2)).build();
        let http = http.expect("TLS is set up already");
        let name = node.params().node.clone();
        let certificate = access.certificate.clone().map(Renewed::new);
        let tls = Arc::new(Tls::new(keyring.clone(), name.as_str(), gate.own(), certificate));
        let access = Arc::new(Access::new(name, &node.params().cluster, keyring.clone(), &access));
        Self(Arc::new(Parts {
            node,
            sources,
            health,
            fuser,
            intake,
            gate: Arc::new(gate),
            keyring,
            access,
            links: Arc::default(),
            tls,
            past: overview::Past::default(),
            events,
            door,
            http,
        }))
    }

    /// Asks another gateway; `what` is its address, path and question. In a closed cluster gateways know each other by
    /// their keys.
    fn get(&self, what: &str) -> reqwest::RequestBuilder {
        let scheme = if self.keyring.roster().closed().api { "https" } else { "http" };
        self.http.get(format!("{scheme}://{what}"))
    }
}

impl Deref for Api {
    type Target = Parts;

    fn deref(&self) -> &Parts {
        &self.0
    }
}

/// The API's routes.
fn routes() -> Routes {
    Routes::default()
        .open("/livez", status::livez)
        .open("/readyz", status::readyz)
        .read("/metrics", metrics::metrics)
        .read("/v1/openapi.json", openapi::openapi)
        .read("/v1/status", status::status)
        .read("/v1/overview", overview::overview)
        .read("/v1/events", events::events)
        .read("/v1/node", status::node)
        .read("/v1/tokens", tokens::list)
        .read("/v1/sensors", status::sensors)
        .read("/v1/roster", roster::roster)
        .read("/v1/access", closing::show)
        .read("/v1/disk", disk::disk)
        .read("/v1/readings", readings::list)
        .read("/v1/history", history::history)
        .read("/v1/history/blocks", blocks::chains)
        .read("/v1/history/blocks/{node}/{store}", blocks::headers)
        .read("/v1/history/blocks/{node}/{store}/{number}", blocks::payload)
        .watch("/v1/watch", watch::watch)
        .read("/v1/fuse", fuse::fuse)
        .read("/v1/fuse/history", band::band)
        .watch("/v1/fuse/watch", fuse::watch)
        .read("/v1/checkpoints", checkpoints::list)
        .read("/v1/checkpoints/latest", checkpoints::latest)
        .read("/v1/checkpoints/{index}", checkpoints::document_at)
        .read("/v1/checkpoints/{index}/body", checkpoints::body_at)
        .read("/v1/documents/{hash}", checkpoints::document)
        .read("/v1/alarms", alarms::list)
        .write("/v1/readings", readings::push)
        .open("/ping", influx::ping)
        .open("/health", influx::health)
        .read("/query", influx::query)
        .write("/query", influx::query)
        .write("/write", influx::write)
        .write("/api/v2/write", influx::write)
        .write_stream("/v1/readings/stream", stream::push)
        .admin(Method::PUT, "/v1/access", closing::set)
        .enter("/v1/sessions", login::enter)
        .admin(Method::POST, "/v1/invitations", login::make)
        .admin(Method::POST, "/v1/tokens", tokens::make)
        .admin(Method::DELETE, "/v1/tokens/{*name}", tokens::remove)
        .admin(Method::DELETE, "/v1/gateways/{node}", tokens::keep_out)
        .admin(Method::POST, "/v1/alarms/{id}/seen", alarms::seen)
        .admin(Method::POST, "/v1/forget/{*what}", commands::forget)
        .admin(Method::DELETE, "/v1/voters/{node}", commands::remove_voter)
        .admin(Method::PUT, "/v1/voters/{node}", commands::allow_voter)
        .admin(Method::POST, "/v1/rekey", rekey::rekey)
        .admin(Method::POST, "/v1/restart", restart::restart)
        .admin(Method::POST, "/v1/turn", restart::turn)
        .admin(Method::POST, "/v1/upgrade/finish", restart::finish_upgrade)
        .admin(Method::POST, "/v1/leave", commands::leave)
        .admin(Method::POST, "/v1/grow", commands::grow)
        .admin(Method::POST, "/v1/regions/{region}", commands::add_region)
        .admin(Method::DELETE, "/v1/regions/{region}", commands::remove_region)
}

/// Answers all paths.
fn router(api: Api) -> Router {
    routes()
        .into_router()
        .layer(DefaultBodyLimit::disable())
        .layer(middleware::from_fn_with_state(api.clone(), gate::guard))
        .layer(middleware::from_fn(influx::translate))
        .layer(middleware::from_fn(compress::json))
        .layer(middleware::from_fn_with_state(api.clone(), count))
        .with_state(api)
}

async fn count(State(api): State<Api>, request: Request, next: Next) -> Response {
    api.node.metrics().count_http();
    next.run(request).await
}

#[cfg(test)]
mod tests;
