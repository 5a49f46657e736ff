//! `sensorctl secure`: closes an open cluster while it runs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use clap::{Args, Subcommand};
use serde::Serialize;

use crate::client::Client;
use crate::context::Context;
use crate::error::CliError;
use crate::poll::until;
use crate::print::output;
use crate::print::output::{Column, print_note, text};
use crate::verbs::status;
use sensorctl_api::endpoints;
use sensorctl_api::model::{AccessState, KeyRow, NodeStatus, Status, WantedAccess, WantedAdmin, WantedServices};
use sensorctl_values::vec_map::VecSet;

const TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for all gateways to apply the change.
const PROPAGATION_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
pub struct SecureArgs {
    #[command(subcommand)]
    verb: SecureVerb,
}

#[derive(Subcommand)]
enum SecureVerb {
    /// Allow links only between the current gateways; new ones need a token
    Links {
        /// Open them again
        #[arg(long)]
        undo: bool,
    },
    /// Require a token for the API, except from clients on the gateways themselves
    Api {
        /// Open it again
        #[arg(long)]
        undo: bool,
        /// Proceed even if that locks out clients that have used it without a token
        #[arg(long)]
        yes: bool,
    },
    /// Restrict administration to root, the gateway's own user and admin tokens; other local programs can read and write
    Admin {
        /// Let every program on a gateway administer again
        #[arg(long)]
        undo: bool,
    },
    /// Require a token from service accounts on the gateways, such as those of nginx, Telegraf and Prometheus
    Services {
        /// Treat them like other local users again
        #[arg(long)]
        undo: bool,
    },
}

#[derive(Serialize)]
struct Secured {
    schema: &'static str,
    links_closed: bool,
    api_closed: bool,
    gateways: Vec<KeyRow>,
}

const COLUMNS: &[Column<KeyRow>] = &[
    text("gateway", |row| row.id.clone()),
    text("region", |row| row.region.clone()),
    text("state", |row| row.liveness.to_string()),
    text("key", |row| row.key.map_or_else(|| "none: it needs a token".to_owned(), |key| key.to_string())),
];

pub(crate) async fn run(cx: &Context, args: SecureArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let status = status::ask(&client).await?;
    let now = client.get(&endpoints::ACCESS, TIMEOUT).await?;

    let wanted = match args.verb {
        SecureVerb::Admin { undo } => return admin(&client, &status, &now, !undo).await,
        SecureVerb::Services { undo } => return services(&client, &status, &now, !undo).await,
        SecureVerb::Links { undo: false } => return close_links(cx, &client, &status, &now).await,
        SecureVerb::Links { undo: true } if now.api_closed => {
            return Err(CliError::failed("links between gateways cannot be opened while the API is closed")
                .hint("open the API first: sensorctl secure api --undo"));
        }
        SecureVerb::Links { undo: true } => WantedAccess { links_closed: false, api_closed: false },
        SecureVerb::Api { undo: false, yes } => {
            if !now.links_closed {
                return Err(CliError::failed("links between gateways are open: whoever reaches those can still write")
                    .hint("close them first: sensorctl secure links"));
            }
            let callers = if yes { BTreeMap::new() } else { callers(&client, &status).await };
            if !callers.is_empty() {
                return Err(used_by(&callers));
            }
            WantedAccess { links_closed: true, api_closed: true }
        }
        SecureVerb::Api { undo: true, .. } => WantedAccess { links_closed: now.links_closed, api_closed: false },
    };

    set(&client, &status, wanted).await?;
    print_note(match (wanted.links_closed, wanted.api_closed) {
        (true, true) => "the API is closed: clients on other machines need a token, see sensorctl token read",
        (true, false) => "the API is open: whoever reaches it can read and write",
        (false, _) => "the cluster is open: any gateway that can reach it can join",
    });
    Ok(())
}

/// Closes the links between gateways, and lists the keys that may still use them.
async fn close_links(cx: &Context, client: &Client, status: &Status, now: &AccessState) -> Result<(), CliError> {
    let gateways = gateways(client, status, now).await?;
    set(client, status, WantedAccess { links_closed: true, api_closed: now.api_closed }).await?;

    let secured = Secured {
        schema: "sensorctl/secured/v1",
        links_closed: true,
        api_closed: now.api_closed,
        gateways: gateways.into_values().collect(),
    };
    output::print(cx.format, &secured, &secured.gateways, COLUMNS)?;
    print_note("links are closed: only these gateways talk to each other. Next: sensorctl secure api");
    Ok(())
}

/// All gateways. A gateway knows those of its own region, so each region is asked.
async fn gateways(client: &Client, status: &Status, own: &AccessState) -> Result<BTreeMap<String, KeyRow>, CliError> {
    let mut rows: Vec<KeyRow> = own.gateways.clone();
    let regions: VecSet<&str> = status.nodes.iter().map(|node| node.region.as_str()).collect();
    for region in regions.into_iter().filter(|region| status.home().is_none_or(|home| home != region)) {
        let response = client.of_region(status, region).get(&endpoints::ACCESS, TIMEOUT).await;
        let response = response.map_err(|error| {
            CliError::failed(format!("no gateway of {region} reports its members: {}", error.message))
                .hint("start a gateway there, and run this again")
        })?;
        rows.extend(response.gateways.into_iter().filter(|row| row.region == region));
    }

    Ok(rows.into_iter().map(|row| (row.id.clone(), row)).collect())
}

/// Who has used the API of any gateway without a token: the address, and how long ago.
async fn callers(client: &Client, status: &Status) -> BTreeMap<String, u64> {
    let survey = client.ask_each(status, NodeStatus::is_alive, &endpoints::ACCESS, TIMEOUT).await;
    let mut all: BTreeMap<String, u64> = BTreeMap::new();
    for caller in survey.bodies().flat_map(|state| state.callers) {
        let last = all.entry(caller.addr).or_insert(caller.last_ms);
        *last = caller.last_ms.min(*last);
    }
    all
}

fn used_by(callers: &BTreeMap<String, u64>) -> CliError {
    let lines: Vec<String> =
        callers.iter().map(|(addr, last)| format!("  {addr}, {} ago", output::duration_ms(*last))).collect();
    CliError::failed(format!("these machines used the API within a day, and have no token:\n{}", lines.join("\n")))
        .hint("give them one, see sensorctl token read; or shut them out: sensorctl secure api --yes")
}

/// Sets the access restrictions, and waits until all live gateways have received the change.
async fn set(client: &Client, status: &Status, wanted: WantedAccess) -> Result<(), CliError> {
    client.command(&endpoints::SET_ACCESS.body(&wanted), TIMEOUT).await?;
    wait_for_all(client, status, |now| (now.links_closed, now.api_closed) == (wanted.links_closed, wanted.api_closed))
        .await;
    Ok(())
}

/// Limits administration without a token to each gateway's owner, or ends that limit.
async fn admin(client: &Client, status: &Status, now: &AccessState, admin_closed: bool) -> Result<(), CliError> {
    if !now.api_closed {
        return Err(CliError::failed("the API is open: whoever reaches it can administer")
            .hint("close it first: sensorctl secure links, then sensorctl secure api"));
    }

    if now.admin_closed != admin_closed {
        let wanted = WantedAdmin { admin_closed };
        client.command(&endpoints::SET_ADMIN.body(&wanted), TIMEOUT).await?;
    }
    wait_for_all(client, status, |now| now.admin_closed == admin_closed).await;
    print_note(if admin_closed {
        "administration needs root, the gateway's own user, or an admin token"
    } else {
        "every program on a gateway's machine may administer, as `access.local` says"
    });
    Ok(())
}

/// Makes service accounts on the machines of gateways need a token, or ends that.
async fn services(client: &Client, status: &Status, now: &AccessState, services_closed: bool) -> Result<(), CliError> {
    if now.local_services.is_none() {
        let why = format!("{} runs a version that cannot tell service accounts from other users", status.answered_by);
        return Err(CliError::failed(why).hint("upgrade it, or ask an upgraded gateway with --node"));
    }
    if !now.api_closed {
        return Err(CliError::failed("the API is open: nobody needs a token")
            .hint("close it first: sensorctl secure links, then sensorctl secure api"));
    }

    client.command(&endpoints::SET_SERVICES.body(&WantedServices { services_closed }), TIMEOUT).await?;
    wait_for_all(client, status, |now| now.services_closed == services_closed).await;
    print_note(if services_closed {
        "service accounts on the gateways need a token; `sensorctl token read` or `sensorctl token write` makes one"
    } else {
        "service accounts on the gateways may do what `access.local` allows"
    });
    Ok(())
}

/// Waits until all gateways that are alive are in this state, and names those that are not.
async fn wait_for_all(client: &Client, status: &Status, condition: impl Fn(&AccessState) -> bool) {
    let alive = status.nodes.iter().filter(|node| node.is_alive());
    let mut missing: BTreeSet<&str> = alive.map(|node| &*node.id).collect();
    let have_all = async || {
        // Shorter than the whole wait, so that a gateway that hangs does not hide the answers of the others.
        let survey = client
            .ask_each(status, |node| missing.contains(&*node.id), &endpoints::ACCESS, PROPAGATION_TIMEOUT / 3)
            .await;
        for answer in survey.answers.iter().filter(|answer| condition(&answer.body)) {
            missing.remove(&*answer.gateway);
        }
        missing.is_empty().then_some(())
    };

    if until(PROPAGATION_TIMEOUT, have_all).await.is_none() {
        let names: Vec<&str> = missing.into_iter().collect();
        print_note(&format!(
            "not confirmed yet; these gateways apply the change once they are reached or upgraded: {}",
            names.join(", ")
        ));
    }
}
