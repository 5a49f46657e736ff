//! `sensorctl token`: manages access tokens for gateways and clients.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{Args, Subcommand};
use serde::Serialize;

use crate::client::Client;
use crate::client::tokens::{made_by, make, wanted};
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, Format, or_dash, print_note, text};
use crate::print::{output, time};
use crate::verbs::{majority, status};
use sensorctl_api::kinds::TokenRight;
use sensorctl_api::model::{NodeStatus, Status, TokenRow, WantedToken};
use sensorctl_api::{Time, endpoints};
use sensorctl_config::Span;
use sensorctl_runtime::file;
use sensorctl_values::id::{NodeId, RegionId};
use sensorctl_values::vec_map::VecSet;
use std::collections::BTreeMap;

const TIMEOUT: Duration = Duration::from_secs(15);
/// Timeout for each other gateway to report when tokens were used.
const USES_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Args)]
pub struct TokenArgs {
    #[command(subcommand)]
    verb: TokenVerb,
}

#[derive(Subcommand)]
enum TokenVerb {
    /// Print the command that joins another machine to the cluster
    Gateway(GatewayArgs),
    /// Print a token that lets a client read everything
    Read(ClientArgs),
    /// Print a token that also lets a client write readings
    Write(ClientArgs),
    /// Print a token that gives a client full access
    Admin(ClientArgs),
    /// List all tokens, with who issued them and when they were last used
    Ls,
    /// Revoke a token; this also ends its open watches and streams
    Rm {
        /// Name of the token, as `sensorctl token ls` shows it
        #[arg(required_unless_present = "made_by")]
        name: Option<String>,
        /// Revoke all tokens that this gateway issued
        #[arg(long, value_name = "NODE", conflicts_with = "name")]
        made_by: Option<NodeId>,
    },
}

#[derive(Args, Default)]
pub(crate) struct GatewayArgs {
    /// Name that the gateway must use. It replaces an existing gateway of that name, for instance after a disk failure
    #[arg(long, value_name = "NODE")]
    name: Option<NodeId>,
    /// Region that the gateway must join
    #[arg(long)]
    region: Option<RegionId>,
    /// Number of gateways that may use it
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    uses: Option<u32>,
    /// For a site where the gateway may be stolen: it never votes or admits others
    #[arg(long)]
    outpost: bool,
    /// For a site whose uplink is paid by the byte: it keeps one link to the hub, and sends readings within a minute
    #[arg(long, requires = "region")]
    metered: bool,
    /// For a site that does not need the readings of other regions: it sends its own at once, and queries fetch the rest
    #[arg(long, requires = "region", conflicts_with = "metered")]
    filtered: bool,
    /// Whether the site exchanges readings directly with other sites that also want to. It then uploads its readings once
    /// more for each of them [default: yes, while at most four sites are neither filtered nor metered]
    #[arg(long, value_name = "yes|no", requires = "region", conflicts_with_all = ["metered", "filtered"])]
    #[arg(value_parser = BoolishValueParser::new(), hide_possible_values = true)]
    direct_links: Option<bool>,
    /// Lifetime [default: 1h]
    #[arg(long = "for", value_name = "DURATION")]
    valid: Option<Span>,
    /// Write the token to this file, which only you can read, for the setting access.token
    #[arg(long, value_name = "FILE", value_parser = crate::values::path())]
    file: Option<PathBuf>,
}

#[derive(Args)]
pub(crate) struct ClientArgs {
    /// Name of the token, for instance the name of the program that uses it
    #[arg(long)]
    name: Option<String>,
    /// Lifetime [default: until it is revoked]
    #[arg(long = "for", value_name = "DURATION")]
    valid: Option<Span>,
}

const COLUMNS: &[Column<TokenRow>] = &[
    text("name", |row| row.name.clone()),
    text("may", |row| row.may.to_string()),
    text("made by", |row| if row.by_removed { format!("{} (removed)", row.by) } else { row.by.clone() }),
    text("at", |row| time::date_time(&row.at)),
    text("asked by", |row| or_dash(row.actor.clone())),
    text("expires", |row| or_dash(row.until.as_deref().map(time::date_time))),
    text("last used", |row| or_dash(row.last_used.as_deref().map(time::date_time))),
    text("uses left", |row| or_dash(row.uses_left.map(|uses| uses.to_string()))),
];

pub(crate) async fn run(cx: &Context, args: TokenArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    match args.verb {
        TokenVerb::Gateway(args) => for_gateway(cx.format, &client, &args).await,
        TokenVerb::Read(args) => for_client(cx.format, &client, TokenRight::Read, args).await,
        TokenVerb::Write(args) => for_client(cx.format, &client, TokenRight::Write, args).await,
        TokenVerb::Admin(args) => for_client(cx.format, &client, TokenRight::Admin, args).await,
        TokenVerb::Ls => list(cx, &client).await,
        TokenVerb::Rm { made_by: Some(gateway), .. } => {
            let names: VecSet<String> =
                made_by(&client, gateway.as_str()).await?.into_iter().map(|row| row.name).collect();
            if names.is_empty() {
                print_note(&format!("{gateway} has made no token that is still valid"));
            }
            remove_all(cx.format, &client, names.into_iter().collect()).await
        }
        TokenVerb::Rm { name, .. } => remove_all(cx.format, &client, vec![name.unwrap_or_default()]).await,
    }
}

/// The JSON of `token rm`.
#[derive(Serialize)]
struct Removed {
    schema: &'static str,
    names: Vec<String>,
}

/// The JSON of `token gateway --file`. Only the file has the token.
#[derive(Serialize)]
struct Saved {
    schema: &'static str,
    file: String,
    until_ms: Option<u64>,
}

async fn remove_all(format: Format, client: &Client, names: Vec<String>) -> Result<(), CliError> {
    for name in &names {
        remove(client, name).await?;
    }
    output::print_outcome(format, &Removed { schema: "sensorctl/token-rm/v1", names })
}

/// Lists the tokens. Each gateway knows when they were last used there.
async fn list(cx: &Context, client: &Client) -> Result<(), CliError> {
    let mut listed = client.get(&endpoints::TOKENS, TIMEOUT).await?;
    if listed.tokens.iter().any(|row| row.uses_left.is_none()) {
        let status = status::ask(client).await?;
        let is_asked = |node: &NodeStatus| node.id != status.answered_by && node.is_alive();
        let survey = client.ask_each(&status, is_asked, &endpoints::TOKENS, USES_TIMEOUT).await;
        let offline = status.nodes.iter().filter(|node| !node.is_alive() && !node.has_left());
        listed.silent = offline.map(|node| node.id.clone()).chain(survey.silent.clone()).collect();

        let mut last = BTreeMap::new();
        for theirs in survey.bodies() {
            for row in theirs.tokens {
                let known: &mut Option<Time> = last.entry((row.name, row.at)).or_default();
                *known = known.take().max(row.last_used);
            }
        }
        for row in &mut listed.tokens {
            row.last_used = row.last_used.take().max(last.remove(&(row.name.clone(), row.at.clone())).flatten());
        }
    }

    if !listed.silent.is_empty() {
        eprintln!("tokens may have been used later at gateways that do not answer: {}", listed.silent.join(", "));
    }
    output::print_list(cx.format, &listed, &listed.tokens, COLUMNS)
}

async fn remove(client: &Client, name: &str) -> Result<(), CliError> {
    client.command(&endpoints::REVOKE_TOKEN.at(name), TIMEOUT).await?;
    print_note(&format!("{name} is no longer valid"));
    Ok(())
}

/// Prints the command that joins another gateway to the cluster.
pub(crate) async fn for_gateway(format: Format, client: &Client, args: &GatewayArgs) -> Result<(), CliError> {
    let wanted = WantedToken {
        may: TokenRight::Join,
        name: args.name.as_ref().map(ToString::to_string),
        region: args.region.as_ref().map(ToString::to_string),
        uses: args.uses,
        valid_ms: args.valid.map(|valid| valid.0.as_millis() as u64),
        outpost: args.outpost,
        metered: args.metered,
        filtered: args.filtered,
        direct_links: args.direct_links,
    };

    if let Some(path) = &args.file {
        // An unwritable file must not leave a valid token behind.
        let probe = path.with_added_extension(std::process::id().to_string());
        std::fs::File::create(&probe)
            .and_then(|_| std::fs::remove_file(&probe))
            .map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error))?;
    }
    let issued = make(client, &wanted).await?;
    if let Some(name) = &args.name
        && let Ok(status) = client.get(&endpoints::STATUS, TIMEOUT).await
        && let Some(warning) = replacement_warning(&status, name.as_str())
    {
        print_note(&warning);
    }

    if issued.names_by_key {
        print_note("add --name NAME to `join`, or the gateway is named by digits of its key, such as gw-3fa2c19b07d4");
    }

    let who = match (&args.name, args.uses) {
        (Some(name), _) => name.to_string(),
        (None, None | Some(1)) => "one gateway".to_owned(),
        (None, Some(uses)) => format!("{uses} gateways"),
    };
    let until = issued.until_ms.map(time::minute_at).unwrap_or_default();

    if let Some(path) = &args.file {
        file::replace_with(path, issued.token.as_bytes(), &file::Options { mode: 0o600, ..file::Options::default() })
            .map_err(|error| CliError::because(format!("cannot write {}", path.display()), &error))?;
        print_note(&format!("{} has a token for {who}, until {until}", path.display()));
        let file = path.display().to_string();
        return output::print_outcome(
            format,
            &Saved { schema: "sensorctl/token-file/v1", file, until_ms: issued.until_ms },
        );
    }
    if !format.is_for_people() {
        return output::print_outcome(format, &issued);
    }

    let is_single_use = args.name.is_none() && args.uses.is_none_or(|uses| uses == 1);
    let uses = if is_single_use { "single use".to_owned() } else { format!("for {who}") };
    print_note(&format!("run this on the next machine ({uses}, expires {until}):"));
    println!("sensorctl join {}", issued.token);
    Ok(())
}

/// A warning if the gateway of this name is a running voter, and another voter of its region is off.
fn replacement_warning(status: &Status, name: &str) -> Option<String> {
    let node = status.nodes.iter().find(|node| node.id == name && node.voter && node.is_alive())?;
    let off = majority::voters_off(status, &node.region)?;
    Some(format!(
        "warning: {name} runs, and {off}. If you replace or move {name} now, region {} may lose its majority",
        node.region
    ))
}

async fn for_client(format: Format, client: &Client, may: TokenRight, args: ClientArgs) -> Result<(), CliError> {
    let wanted = WantedToken { valid_ms: args.valid.map(|valid| valid.0.as_millis() as u64), ..wanted(may, args.name) };
    let issued = make(client, &wanted).await?;
    let name = issued.name.clone().unwrap_or_default();
    if wanted.valid_ms.is_some() && issued.until_ms.is_none() {
        remove(client, &name).await?;
        return Err(CliError::failed("this gateway's version makes no tokens that expire")
            .hint("upgrade it, or leave out --for"));
    }

    if format.is_for_people() {
        println!("{}", issued.token);
    }
    output::print_outcome(format, &issued)?;
    print_note(&format!("it is called {name}, and shown only now; `sensorctl token rm {name}` revokes it"));
    let addrs = Client::of_token(&issued.token)?.target.addrs;
    if addrs.iter().all(|addr| addr.parse().is_ok_and(|addr: SocketAddr| addr.ip().is_loopback())) {
        print_note(
            "it works only on the gateway's machine, since the API listens on loopback. For other machines, set \
             api = \"0.0.0.0:7501\" in [node] of the gateway's file, restart it, and make a new token",
        );
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verbs::majority::tests::fleet;

    #[test]
    fn only_the_replacement_of_a_running_voter_beside_one_that_is_off_gets_a_warning() {
        let status = fleet(&[("hub*", "VVvO"), ("shop", "VVVo")]);
        assert!(replacement_warning(&status, "hub-2").unwrap().contains("voter hub-3 is off"));
        for name in ["hub-3", "hub-4", "shop-1", "new"] {
            assert_eq!(replacement_warning(&status, name), None, "{name}");
        }
    }
}
