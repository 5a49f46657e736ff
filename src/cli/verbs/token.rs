//! `sensorctl token`: who may come in, as a gateway or as a client.

use std::time::Duration;

use clap::{Args, Subcommand};
use reqwest::Method;

use crate::client::Client;
use crate::client::tokens::{make, wanted};
use crate::context::Context;
use crate::error::CliError;
use crate::print::output::{Column, say, text};
use crate::print::{output, time};
use sensorctl_core::id::{NodeId, RegionId};
use sensorctl_core::spelling::encode;
use sensorctl_shell::api::model::{TokenRow, Tokens, WantedToken};
use sensorctl_shell::config::Span;

const TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Args)]
pub struct TokenArgs {
    #[command(subcommand)]
    verb: TokenVerb,
}

#[derive(Subcommand)]
enum TokenVerb {
    /// Print the command that brings another machine into the cluster
    Gateway(GatewayArgs),
    /// Print a token with which a client may read everything
    Read(ClientArgs),
    /// Print a token with which a client may also write readings
    Write(ClientArgs),
    /// Print a token with which a client may do everything
    Admin(ClientArgs),
    /// List the tokens of clients
    Ls,
    /// Remove a client's token: it counts no more
    Rm {
        /// Name of the token
        name: String,
    },
}

#[derive(Args, Default)]
pub struct GatewayArgs {
    /// Name that the gateway has to take. If there is one of this name, it is replaced, as for a new disk
    #[arg(long, value_name = "NODE")]
    name: Option<NodeId>,
    /// Region that the gateway has to belong to
    #[arg(long)]
    region: Option<RegionId>,
    /// Number of gateways that may use it
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=1000))]
    uses: Option<u32>,
    /// For a place where the gateway may be stolen: it never votes, and lets nobody in
    #[arg(long)]
    outpost: bool,
    /// How long it counts [default: 1h]
    #[arg(long = "for", value_name = "DURATION")]
    valid: Option<Span>,
}

#[derive(Args)]
pub struct ClientArgs {
    /// What to call it, for instance after the program that uses it
    #[arg(long)]
    name: Option<String>,
}

const COLUMNS: &[Column<TokenRow>] = &[
    text("name", |row| row.name.clone()),
    text("may", |row| row.may.clone()),
    text("made by", |row| row.by.clone()),
    text("at", |row| time::date_time(&row.at)),
];

pub async fn run(cx: &Context, args: TokenArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    match args.verb {
        TokenVerb::Gateway(args) => for_gateway(&client, &args).await,
        TokenVerb::Read(args) => for_client(&client, "read", args).await,
        TokenVerb::Write(args) => for_client(&client, "write", args).await,
        TokenVerb::Admin(args) => for_client(&client, "admin", args).await,
        TokenVerb::Ls => {
            let tokens: Tokens = client.get("/v1/tokens", TIMEOUT).await?;
            output::print(cx.format, &tokens, &tokens.tokens, COLUMNS)
        }
        TokenVerb::Rm { name } => {
            let path = format!("/v1/tokens/{}", encode(&name));
            client.command::<serde_json::Value>(Method::DELETE, &path, None::<&()>, TIMEOUT).await?;
            say(&format!("{name} counts no more"));
            Ok(())
        }
    }
}

/// Prints the command that brings in another gateway.
pub async fn for_gateway(client: &Client, args: &GatewayArgs) -> Result<(), CliError> {
    let wanted = WantedToken {
        may: "join".to_owned(),
        name: args.name.as_ref().map(ToString::to_string),
        region: args.region.as_ref().map(ToString::to_string),
        uses: args.uses,
        valid_ms: args.valid.map(|valid| valid.0.as_millis() as u64),
        outpost: args.outpost,
    };
    let made = make(client, &wanted).await?;
    let who = match (&args.name, args.uses) {
        (Some(name), _) => name.to_string(),
        (None, None | Some(1)) => "one gateway".to_owned(),
        (None, Some(uses)) => format!("{uses} gateways"),
    };
    let until = made.until_ms.map(time::minute_at).unwrap_or_default();
    say(&format!("on the next machine, for {who}, until {until}:"));
    println!("sensorctl join {}", made.token);
    Ok(())
}

async fn for_client(client: &Client, may: &str, args: ClientArgs) -> Result<(), CliError> {
    let wanted = wanted(may, args.name);
    let made = make(client, &wanted).await?;
    println!("{}", made.token);
    let name = made.name.unwrap_or_default();
    say(&format!("it is called {name}, and shown only now; `sensorctl token rm {name}` ends it"));
    Ok(())
}
