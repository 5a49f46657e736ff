//! `sensorctl context`: names of clusters, and which of them is the default.

use clap::{Args, Subcommand};
use clap_complete::engine::ArgValueCompleter;
use serde::Serialize;

use crate::client::home::SavedToken;
use crate::client::{Client, Target, credentials};
use crate::complete;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output;
use crate::print::output::{Column, text};
use sensorctl_config::address;
use sensorctl_runtime::access::ClusterIdentity;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Args)]
pub struct ContextArgs {
    #[command(subcommand)]
    verb: Option<ContextVerb>,
}

#[derive(Subcommand)]
enum ContextVerb {
    /// List all contexts
    Ls,
    /// Make a context the default
    Use {
        /// Name of the context
        #[arg(add = ArgValueCompleter::new(complete::contexts))]
        name: String,
    },
    /// Give a name to a cluster on other machines
    Add {
        /// Name for the cluster
        name: String,
        /// API addresses of its gateways, which commands try in order; or a token of a closed cluster,
        /// as `sensorctl token` prints it
        #[arg(required_unless_present = "token_file", value_name = "HOST:PORT|TOKEN")]
        addrs: Vec<String>,
        /// Read the token from this file, or from standard input with -, to keep it out of the shell history
        #[arg(long, value_name = "FILE")]
        token_file: Option<PathBuf>,
    },
    /// Remove the name of a cluster on other machines
    Rm {
        /// Name of the context
        #[arg(add = ArgValueCompleter::new(complete::contexts))]
        name: String,
    },
}

#[derive(Serialize)]
struct Listed {
    schema: &'static str,
    contexts: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    name: String,
    current: bool,
    local: bool,
    apis: Vec<String>,
}

pub(crate) async fn run(cx: &Context, args: ContextArgs) -> Result<(), CliError> {
    let mut contexts = cx.home.contexts()?;
    let local = cx.home.clusters();

    match args.verb.unwrap_or(ContextVerb::Ls) {
        ContextVerb::Ls => return list(cx),
        ContextVerb::Use { name } => {
            if !local.contains(&name) && !contexts.remote.contains_key(&name) {
                return Err(
                    CliError::usage(format!("there is no context {name}")).hint("`sensorctl context ls` lists them")
                );
            }
            contexts.current = Some(name);
        }
        ContextVerb::Add { name, addrs, token_file } => {
            if local.contains(&name) {
                return Err(CliError::usage(format!("a local cluster has the name {name}: choose another")));
            }
            let (saved, addrs) = token_and_addresses(addrs, token_file).await?;

            contexts.tokens.remove(&name);
            contexts.identities.remove(&name);
            if let Some(saved) = saved {
                contexts.tokens.insert(name.clone(), saved);
            } else if let Some(identity) = identify(&addrs).await {
                contexts.identities.insert(name.clone(), identity);
            }
            contexts.remote.insert(name.clone(), addrs);
            contexts.current.get_or_insert(name);
        }
        ContextVerb::Rm { name } => {
            if contexts.remote.remove(&name).is_none() {
                let hint = "`sensorctl context ls` lists them; `sensorctl cluster destroy` deletes a local cluster";
                return Err(CliError::usage(format!("there is no remote context {name}")).hint(hint));
            }
            contexts.tokens.remove(&name);
            contexts.identities.remove(&name);
            contexts.current = contexts.current.filter(|current| *current != name);
        }
    }

    cx.home.save_contexts(&contexts)
}

/// Splits the arguments of `context add` into the token to save, if there is one, and the API addresses.
async fn token_and_addresses(
    words: Vec<String>,
    token_file: Option<PathBuf>,
) -> Result<(Option<SavedToken>, Vec<String>), CliError> {
    // A token may have been pasted with spaces in it.
    let (addrs, token): (Vec<_>, Vec<_>) = words.into_iter().partition(|word| word.contains(':'));
    let token = match (token_file, token.concat()) {
        (None, token) if token == "-" => credentials::read_token(Path::new("-"))?,
        (None, token) => token,
        (Some(path), token) if token.is_empty() => credentials::read_token(&path)?,
        (Some(_), _) => return Err(CliError::usage("with --token-file, give only addresses as HOST:PORT")),
    };

    let addrs = addrs.iter().map(|addr| address::plain(addr).map_err(CliError::usage));
    let addrs = addrs.collect::<Result<Vec<_>, _>>()?;
    match &*token {
        "" => Ok((None, addrs)),
        token if !credentials::is_token(token) => Err(CliError::usage(format!("{token} is not HOST:PORT"))),
        token => credentials::keep(token, addrs).await.map(|(saved, addrs)| (Some(saved), addrs)),
    }
}

/// The cluster of the first gateway that answers.
async fn identify(addrs: &[String]) -> Option<ClusterIdentity> {
    const TIMEOUT: Duration = Duration::from_secs(3);
    let client = Client::new(Target { addrs: Vec::new(), cluster: None });
    for addr in addrs {
        if let Ok(Some(identity)) = client.identify(addr, TIMEOUT).await {
            return Some(identity);
        }
    }
    None
}

/// Columns of `-o csv`.
const FIELDS: &[&str] = &["name", "current", "local", "apis"];

const COLUMNS: &[Column<Row>] = &[
    text("current", |row| if row.current { "*" } else { "" }.to_owned()),
    text("name", |row| row.name.clone()),
    text("where", |row| if row.local { "local" } else { "remote" }.to_owned()),
    text("apis", |row| row.apis.join(" ")),
];

fn list(cx: &Context) -> Result<(), CliError> {
    let contexts = cx.home.contexts()?;
    let is_current = |name: &str| contexts.current.as_deref() == Some(name);
    let mut rows = Vec::new();
    for name in cx.home.clusters() {
        let apis = cx.home.cluster(&name)?.nodes.into_iter().map(|node| node.api).collect();
        rows.push(Row { current: is_current(&name), name, local: true, apis });
    }
    for (name, apis) in &contexts.remote {
        rows.push(Row { current: is_current(name), name: name.clone(), local: false, apis: apis.clone() });
    }

    let listed = Listed { schema: "sensorctl/context/v1", contexts: rows };
    let rows = &listed.contexts;
    output::print_rows(cx.format, &listed, (FIELDS, rows), |wide| output::table(COLUMNS, rows, wide))
}
