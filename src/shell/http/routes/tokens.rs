//! Tokens, and gateways that are to be kept out.

use std::time::Duration;

use axum::Json;
use axum::extract::rejection::JsonRejection;
use axum::extract::{Path, State};
use axum::http::StatusCode;
use serde_json::Value;

use crate::api::model::{MadeToken, TokenRow, Tokens, WantedToken};
use crate::api::rfc3339;
use crate::http::error::Failure;
use crate::http::routes::commands::{parse, parse_region, run};
use crate::http::state::Api;
use sensorctl_core::event::Command;
use sensorctl_core::id::{Hash, NodeId};
use sensorctl_core::roster::{Grant, Role, Roster};
use sensorctl_core::time::Wall;
use sensorctl_runtime::access::{Kind, Token};

/// How long the disk may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How long a token for newcomers counts if nothing is said.
const VALID_MS: u64 = 3_600_000;
/// The longest time that one may count.
const VALID_MS_MAX: u64 = 366 * 24 * 3_600_000;

/// Makes a token. It is shown this once: the roster has only its hash.
pub(super) async fn make(
    State(api): State<Api>,
    wanted: Result<Json<WantedToken>, JsonRejection>,
) -> Result<Json<MadeToken>, Failure> {
    let Json(wanted) = wanted.map_err(|error| Failure::bad_request(error.body_text()))?;
    let params = api.node.params();
    let (now, key) = (api.node.clock().now().wall, api.keyring.key());
    let role = match wanted.may.as_str() {
        "join" => None,
        "read" => Some(Role::Read),
        "write" => Some(Role::Write),
        "admin" => Some(Role::Admin),
        other => {
            return Err(Failure::bad_request(format!("`may` is {other:?}, and must be join, read, write or admin")));
        }
    };
    let (token, grant, until) = match role {
        None => {
            let valid = wanted.valid_ms.unwrap_or(VALID_MS);
            if valid > VALID_MS_MAX {
                return Err(Failure::bad_request("a token for gateways counts for a year at most".to_owned()));
            }
            let until = now + Duration::from_millis(valid);
            let grant = Grant::Newcomers {
                issuer: key,
                uses: wanted.uses.unwrap_or(1),
                until,
                node: wanted.name.as_deref().map(parse).transpose()?,
                region: wanted.region.as_deref().map(parse_region).transpose()?,
                outpost: wanted.outpost,
            };
            (Token::new(Kind::Gateway, &key, [params.addr.clone()]), grant, Some(until))
        }
        Some(role) => {
            let roster = api.keyring.roster();
            let name = wanted.name.unwrap_or_else(|| free_name(&roster, &wanted.may, now));
            if clients(&roster, now).any(|(_, known, ..)| known == name) {
                let why = format!("there is a token called {name} already");
                let hint = format!("choose another --name, or remove it first: sensorctl token rm {name}");
                return Err(Failure::new(StatusCode::CONFLICT, "refused", why).hint(hint));
            }
            let addrs = params.api.iter().cloned();
            (Token::new(Kind::Client, &key, addrs), Grant::Client { name, role, until: None }, None)
        }
    };
    let name = match &grant {
        Grant::Client { name, .. } => Some(name.clone()),
        _ => None,
    };
    let _ = run(&api, Command::Grant { token: token.id(), grant }, TIMEOUT).await?;
    Ok(Json(MadeToken {
        schema: "sensorctl/token/v1".into(),
        token: token.to_string(),
        may: wanted.may,
        name,
        until_ms: until.map(Wall::as_millis),
    }))
}

/// The tokens of clients.
pub(super) async fn list(State(api): State<Api>) -> Json<Tokens> {
    let (roster, now) = (api.keyring.roster(), api.node.clock().now().wall);
    let rows = clients(&roster, now).map(|(_, name, role, by, at)| TokenRow {
        name: name.to_owned(),
        may: format!("{role:?}").to_lowercase(),
        by: by.to_string(),
        at: rfc3339(at),
    });
    Json(Tokens { schema: "sensorctl/tokens/v1".into(), closed: roster.is_closed(), tokens: rows.collect() })
}

/// Removes the tokens of this name.
pub(super) async fn remove(State(api): State<Api>, Path(name): Path<String>) -> Result<Json<Value>, Failure> {
    let about: Vec<Hash> = clients(&api.keyring.roster(), Wall::default())
        .filter(|(_, known, ..)| *known == name)
        .map(|(id, ..)| id)
        .collect();
    if about.is_empty() {
        let why = format!("there is no token called {name}");
        return Err(Failure::not_found(why).hint("`sensorctl token ls` lists them".to_owned()));
    }
    run(&api, Command::Revoke { about }, TIMEOUT).await
}

/// Keeps a gateway out from now on.
pub(super) async fn keep_out(State(api): State<Api>, Path(node): Path<String>) -> Result<Json<Value>, Failure> {
    let node: NodeId = parse(&node)?;
    let roster = api.keyring.roster();
    let about: Vec<Hash> = roster.keys_of(&node).collect();
    if about.is_empty() && roster.is_closed() {
        return Err(Failure::not_found(format!("no gateway called {node} belongs to this cluster")));
    }
    run(&api, Command::Revoke { about }, TIMEOUT).await
}

type Client<'a> = (Hash, &'a str, Role, &'a NodeId, Wall);

/// The tokens that still count.
fn clients(roster: &Roster, now: Wall) -> impl Iterator<Item = Client<'_>> {
    roster.lines().filter(|(_, line)| line.holds()).filter_map(move |(id, line)| match &line.grant {
        Grant::Client { until, .. } if until.is_some_and(|until| until <= now) => None,
        Grant::Client { name, role, .. } => Some((*id, name.as_str(), *role, &line.by, line.at)),
        _ => None,
    })
}

/// `read-1`, `read-2`, ...: the first that no token has.
pub(super) fn free_name(roster: &Roster, stem: &str, now: Wall) -> String {
    let names = (1..).map(|number| format!("{stem}-{number}"));
    let mut free = names.filter(|name| !clients(roster, now).any(|(_, known, ..)| known == name));
    free.next().expect("there are more numbers than tokens")
}
