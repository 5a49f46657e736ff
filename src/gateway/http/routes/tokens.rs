//! Tokens, and banning gateways.

use std::time::Duration;

use axum::extract::{Path, State};
use axum::{Extension, Json};
use serde_json::Value;

use crate::events::{token_name, token_role};
use crate::http::auth::access::Caller;
use crate::http::error::Failure;
use crate::http::extract::JsonBody;
use crate::http::routes::commands::{parse, parse_region, run};
use crate::http::routes::regions;
use crate::http::state::Api;
use crate::membership::new_regions::is_removed;
use sensorctl_api::kinds::TokenRight;
use sensorctl_api::model::{MadeToken, TokenRow, Tokens, WantedToken};
use sensorctl_api::rfc3339;
use sensorctl_core::data::roster::{Action, Grant, Line, Role, Roster, Setting};
use sensorctl_core::interface::event::{Command, RefusedCommand};
use sensorctl_core::interface::params::UplinkKind;
use sensorctl_runtime::access::{Kind, Token};
use sensorctl_values::id::{Hash, NodeId, RegionId};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

/// Timeout for the disk write.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The default lifetime of a join token.
const VALID_MS: u64 = 3_600_000;
/// The maximum lifetime of a join token.
const VALID_MS_MAX: u64 = 366 * 24 * 3_600_000;
/// The same for a client's token with an expiry.
const CLIENT_VALID_MS_MAX: u64 = 100 * VALID_MS_MAX;

/// Makes a token. It is shown this once: the roster has only its hash.
pub(super) async fn make(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    JsonBody(wanted): JsonBody<WantedToken>,
) -> Result<Json<MadeToken>, Failure> {
    let params = api.node.params();
    let now = api.node.clock().now().wall;
    let key = api.keyring.key();
    let role = match &wanted.may {
        TokenRight::Join => None,
        TokenRight::Read => Some(Role::Read),
        TokenRight::Write => Some(Role::Write),
        TokenRight::Admin => Some(Role::Admin),
        TokenRight::Other(other) => {
            return Err(Failure::bad_request(format!("`may` is {other:?}, and must be join, read, write or admin")));
        }
    };

    let (token, grant, until) = match role {
        None => {
            let valid = wanted.valid_ms.unwrap_or(VALID_MS);
            if valid > VALID_MS_MAX {
                return Err(Failure::bad_request("a token for gateways is valid for a year at most"));
            }
            if (wanted.metered || wanted.filtered) && wanted.region.is_none() {
                return Err(Failure::bad_request(
                    "a filtered or metered uplink applies to a whole region: name one with `region`",
                ));
            }
            if wanted.direct_links.is_some() && (wanted.region.is_none() || wanted.metered || wanted.filtered) {
                return Err(Failure::bad_request(
                    "`direct_links` applies to a whole region that is neither filtered nor metered: name one with `region`",
                ));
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
            let mut token = Token::new(Kind::Gateway, &key, [params.addr.clone()]);
            if let Some(region) = region_of(&api, &wanted)? {
                token.uplink = check_region(&api, &wanted, region.clone()).await?;
                token.direct_links = direct_links(&api, &wanted, region, token.uplink).await?;
            }
            (token, grant, Some(until))
        }
        Some(role) => {
            let roster = api.keyring.roster();
            let name = wanted.name.unwrap_or_else(|| free_name(&roster, wanted.may.as_str(), now));
            if tokens(&roster, now).any(|(_, known, _)| known == name) {
                let why = format!("there is a token called {name} already");
                let hint = format!("choose another --name, or remove it first: sensorctl token rm {name}");
                return Err(Failure::refused(why).hint(hint));
            }

            let addrs = params.api.iter().cloned();
            if wanted.valid_ms.is_some_and(|valid| !(1..=CLIENT_VALID_MS_MAX).contains(&valid)) {
                return Err(Failure::bad_request("a token's lifetime must be above zero, and 100 years at most"));
            }
            let until = wanted.valid_ms.map(|valid| now + Duration::from_millis(valid));
            (Token::new(Kind::Client, &key, addrs), Grant::Client { name, role, until }, until)
        }
    };
    let name = match &grant {
        Grant::Client { name, .. } => Some(name.clone()),
        _ => None,
    };

    let names_by_key = matches!(grant, Grant::Newcomers { node: None, .. }) && !params.numbers_newcomers();

    note(&api, &caller, Action::Added(token.id())).await?;
    api.run(Command::Grant { token: token.id(), grant }, TIMEOUT).await?;

    Ok(Json(MadeToken {
        schema: MadeToken::SCHEMA.into(),
        token: token.to_string(),
        may: wanted.may,
        name,
        until_ms: until.map(Wall::as_millis),
        names_by_key,
    }))
}

/// The region that a join token is for: the one that it names, or else that of the gateway that it replaces.
fn region_of(api: &Api, wanted: &WantedToken) -> Result<Option<RegionId>, Failure> {
    let name = wanted.name.as_deref().map(parse).transpose()?;
    let former = name.and_then(|name| api.keyring.roster().last_region_of(&name).cloned());
    Ok(wanted.region.as_deref().map(parse_region).transpose()?.or(former))
}

/// The new gateway's choice of direct links, which is that of its site unless the token names one.
async fn direct_links(
    api: &Api,
    wanted: &WantedToken,
    region: RegionId,
    uplink: UplinkKind,
) -> Result<Option<bool>, Failure> {
    let is_first_region = api.node.params().initial_voters.contains_key(&region);
    let why = match wanted.direct_links {
        None => return Ok(api.node.inspect(move |node, _| node.direct_links_setting(&region)).await?),
        Some(_) if is_first_region => format!("{region} is a first region, which is linked to all others"),
        Some(_) if uplink != UplinkKind::Unmetered => {
            format!("{region} is {}, and so is linked only to its hub", uplink.as_str())
        }
        choice => return Ok(choice),
    };
    Err(Failure::bad_request(why).hint("leave out --direct-links"))
}

/// Refuses a token for a removed region. Returns the new gateway's uplink, which is that of its site unless the token
/// names one.
async fn check_region(api: &Api, wanted: &WantedToken, region: RegionId) -> Result<UplinkKind, Failure> {
    let id = region.clone();
    if api.node.inspect(move |node, _| is_removed(node, &id)).await? {
        return Err(Failure::from(RefusedCommand::KnownRegion(region)).hint("name another one with --region"));
    }
    let view = api.node.view().await?;
    if wanted.outpost && view.regions.iter().all(|known| known.id != region) {
        let why = format!("an outpost has no vote, so it cannot be the first gateway of the region {region}");
        return Err(Failure::bad_request(why).hint("let a gateway without --outpost join that region first"));
    }

    if wanted.metered {
        regions::write(api, Setting::Metered(&region), true).await?;
        return Ok(UplinkKind::Metered);
    }
    let known = view.regions.iter().find(|known| known.id == region);
    if wanted.filtered || known.is_some_and(|known| known.filtered) {
        return Ok(UplinkKind::Filtered);
    }
    let is_metered =
        known.map(|known| known.metered).or_else(|| api.keyring.roster().setting(Setting::Metered(&region)));
    Ok(if is_metered == Some(true) { UplinkKind::Metered } else { UplinkKind::Unmetered })
}

/// Lists the valid tokens.
pub(super) async fn list(State(api): State<Api>) -> Json<Tokens> {
    let roster = api.keyring.roster();
    let now = api.node.clock().now().wall;
    let gateways: VecSet<&NodeId> = roster.lines().filter_map(|(key, _)| Some(&roster.gateway(key)?.node)).collect();
    let rows = tokens(&roster, now).map(|(id, name, line)| {
        let (until, uses_left) = match &line.grant {
            Grant::Newcomers { until, uses, .. } => (Some(*until), Some(uses.saturating_sub(line.used.len() as u32))),
            Grant::Client { until, .. } => (*until, None),
            _ => (None, None),
        };
        TokenRow {
            name,
            may: token_role(line),
            by: line.by.to_string(),
            at: rfc3339(line.at),
            actor: roster.actor(Action::Added(id)).map(str::to_owned),
            by_removed: !gateways.contains(&line.by),
            until: until.map(rfc3339),
            last_used: line.used.values().max().copied().or_else(|| api.access.uses.last(&id)).map(rfc3339),
            uses_left,
        }
    });

    let mut tokens: Vec<TokenRow> = rows.collect();
    tokens.sort_by(|a, b| (&a.at, &a.name).cmp(&(&b.at, &b.name)));
    Json(Tokens { schema: Tokens::SCHEMA.into(), closed: roster.is_closed(), tokens, silent: Vec::new() })
}

/// Removes the tokens of this name.
pub(super) async fn remove(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(name): Path<String>,
) -> Result<Json<Value>, Failure> {
    let roster = api.keyring.roster();
    // Include tokens that have expired by the local clock: another gateway's clock may be behind.
    let subjects: Vec<Hash> =
        tokens(&roster, Wall::default()).filter(|(_, known, _)| *known == name).map(|(id, ..)| id).collect();
    if subjects.is_empty() {
        let why = format!("there is no token called {name}");
        return Err(Failure::not_found(why).hint("`sensorctl token ls` lists them".to_owned()));
    }
    revoke(&api, &caller, subjects).await
}

/// Bans a gateway.
pub(super) async fn keep_out(
    State(api): State<Api>,
    Extension(caller): Extension<Caller>,
    Path(node): Path<String>,
) -> Result<Json<Value>, Failure> {
    let node: NodeId = parse(&node)?;
    let roster = api.keyring.roster();
    let subjects: Vec<Hash> = roster.keys_of(&node).collect();
    if subjects.is_empty() && roster.is_closed() {
        return Err(Failure::not_found(format!("no gateway called {node} belongs to this cluster")));
    }
    revoke(&api, &caller, subjects).await
}

async fn revoke(api: &Api, caller: &Caller, subjects: Vec<Hash>) -> Result<Json<Value>, Failure> {
    for id in &subjects {
        note(api, caller, Action::Removed(*id)).await?;
    }
    run(api, Command::Revoke { about: subjects }, TIMEOUT).await
}

/// Records the actor on the roster.
pub(super) async fn note(api: &Api, caller: &Caller, action: Action) -> Result<(), Failure> {
    let (token, grant) = action.note(&caller.actor());
    api.run(Command::Grant { token, grant }, TIMEOUT).await
}

/// The valid tokens, with their ids and names.
fn tokens(roster: &Roster, now: Wall) -> impl Iterator<Item = (Hash, String, &Line)> {
    let is_valid = move |line: &Line| match &line.grant {
        Grant::Client { until, .. } => until.is_none_or(|until| now < until),
        Grant::Newcomers { issuer, uses, until, .. } => {
            now <= *until && line.used.len() < *uses as usize && roster.gateway(issuer).is_some()
        }
        _ => false,
    };
    let current = roster.lines().filter(move |(_, line)| line.holds() && is_valid(line));
    current.filter_map(|(id, line)| Some((*id, token_name(id, line)?, line)))
}

/// `read-1`, `read-2`, ...: the first that no token has.
pub(super) fn free_name(roster: &Roster, stem: &str, now: Wall) -> String {
    let names = (1..).map(|number| format!("{stem}-{number}"));
    let mut free = names.filter(|name| !tokens(roster, now).any(|(_, known, _)| known == *name));
    free.next().expect("there are more numbers than tokens")
}
