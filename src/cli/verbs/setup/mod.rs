//! `sensorctl setup`: makes this machine a gateway that a service manager runs.
//!
//! Invariant: each step first checks whether it is done, so `setup` is idempotent and resumes after an interruption.

mod account;
mod adopt;
mod data;
mod file;
mod machine;
mod sandbox;
mod service;

use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::Args;

use crate::client::DEFAULT_API;
use crate::client::credentials::read_token;
use crate::context::Context;
use crate::error::CliError;
use crate::local::member::refuse_second_cluster;
use crate::print::output::print_note;
use crate::values;
use crate::verbs::membership::host::Host;
use sensorctl_config::NodeConfig;
use sensorctl_runtime::access;
use sensorctl_runtime::access::Token;
use sensorctl_runtime::storage::Storage;

use account::Account;
use adopt::Adoption;
use data::DataDir;
use file::ConfigFile;
use machine::Machine;
use service::Service;

/// Where the containers of the compose file and of the Kubernetes manifest find the token of their cluster.
const SHARED_TOKEN: &str = "/var/lib/sensorctl-join/token";

#[derive(Args)]
pub struct SetupArgs {
    /// Address at which other gateways reach this machine, without a port [default: local only]
    #[arg(long, value_name = "ADDRESS")]
    address: Option<Host>,
    /// Join an existing cluster, with the token that `sensorctl token gateway` printed there, or - to read it
    /// from standard input
    #[arg(long, value_name = "TOKEN")]
    join: Option<String>,
    /// With --join: join the same cluster again, to move to another region or after a restore of the hub
    #[arg(long, requires = "join")]
    rejoin: bool,
    /// Turn this machine's gateway from `init` or `join` into the service, with its data and settings. If there are
    /// several, name the gateway or its cluster
    #[arg(long, value_name = "NAME", num_args = 0..=1, conflicts_with_all = ["join", "run"])]
    adopt: Option<Option<String>>,
    /// With --adopt: proceed even if some of its settings would not work in the service
    #[arg(long, requires = "adopt")]
    force: bool,
    /// Write everything below this folder, and start nothing: for images
    #[arg(long, value_name = "DIR", value_parser = values::path())]
    root: Option<PathBuf>,
    /// Run the gateway in the foreground afterwards, without a service manager: for containers
    #[arg(long, conflicts_with_all = ["address", "join", "root"])]
    run: bool,
}

pub(crate) async fn run(cx: &Context, args: SetupArgs) -> Result<(), CliError> {
    CliError::require_linux(
        "`setup`",
        "`sensorctl init` and `sensorctl join` run a gateway without a service manager",
    )?;

    let token = args.join.as_deref().map(gateway_token).transpose()?;
    let machine = Machine::at(args.root.or_else(|| args.run.then(|| "/".into())))?;
    let service = Service::of(&machine);
    service.check_program().await?;
    let adoption = match &args.adopt {
        Some(name) => Adoption::plan(&cx.home, name.as_deref(), &machine, args.force)?,
        None => None,
    };

    let account = if args.run { Account::CALLER } else { Account::find_or_make(&machine)? };
    let (file, is_new) = ConfigFile::find_or_write(&machine, account)?;
    let data = DataDir::find_or_make(&machine, account)?;
    if let Some(adoption) = adoption {
        adoption.run(&file, &data, &service).await?;
    }
    // A gateway that is given a token joins with it when it starts.
    let joins_itself = args.run && std::env::var_os("SENSORCTL_ACCESS_TOKEN").is_some();
    let is_ours = !joins_itself && !file.names_a_cluster()?;

    let mut reached = None;
    if let Some(token) = token
        && (args.rejoin || !data.is_member(&token)?)
    {
        if !is_ours {
            file.load()?;
            return Err(file.is_of_another_kind());
        }
        let name = if data.is_founded() { file.load()?.params.node } else { machine.gateway_name() };
        reached = Some(if args.rejoin {
            data.request_readmission(&token, &file.load()?.params).await?
        } else {
            data.ask(&token, name).await?
        });
    }

    let mut changed = data.is_admitted();
    if changed {
        service.stop().await?;
        data.switch_cluster()?;
        if data.roster()?.services_need_token() {
            print_note(
                "warning: in this cluster, service accounts on this machine need a token, such as those of Telegraf, \
                 Prometheus and Grafana; `sudo sensorctl token read` or `sudo sensorctl token write` makes one",
            );
        }
    }

    if is_ours {
        if !data.is_founded() {
            if args.run {
                refuse_second_cluster(Path::new(SHARED_TOKEN), "put the token into SENSORCTL_ACCESS_TOKEN")?;
            }
            refuse_second_cluster(&file.member_file(), "`sudo sensorctl setup --join TOKEN` here")?;
        }
        data.found(&machine)?;
        // An image with an address may be copied without its data.
        if changed || (args.address.is_some() && !machine.is_image) {
            file.mark_as_member()?;
        }
    }

    if let Some(host) = args.address {
        changed |= file.listen_for_others(&host)?;
    } else if let Some(ip) = reached.filter(|ip| !ip.is_loopback())
        && file::is_loopback(&file.load()?.listen)
    {
        changed |= file.listen_for_others(&Host::Ip(ip))?;
    }

    if args.run {
        return Err(file.run());
    }
    if !machine.is_started && !machine.is_image {
        // The unit runs this before each start, and the gateway checks its own configuration next.
        return Ok(());
    }

    let config = check(&file, &data)?;
    let is_new = is_new || args.adopt.is_some();
    if machine.is_image && !is_new && !changed {
        return Ok(());
    }
    let runs = service.run(is_new, changed, config.api_listen.as_deref()).await?;
    Ok(print_next_steps(&config, runs)?)
}

/// Parses the token, alone or within the full line that was printed with it.
fn gateway_token(text: &str) -> Result<Token, CliError> {
    let text = if text == "-" { &read_token(Path::new("-"))? } else { text };
    let word = text.split_whitespace().last().unwrap_or_default();
    let token: Token = word.parse().map_err(|error| CliError::usage(format!("--join: {error}")))?;
    match token.kind {
        access::Kind::Gateway => Ok(token),
        _ => Err(CliError::usage("--join: this token is for clients of the API")
            .hint("run `sensorctl token gateway` on a gateway of the cluster, and take what that prints")),
    }
}

/// Checks that this program can use the existing configuration and data. If not, a running gateway is left running.
fn check(file: &ConfigFile, data: &DataDir) -> Result<NodeConfig, CliError> {
    let left = "nothing was started or stopped; correct it, and run `sensorctl setup` again";
    let config = file.load().map_err(|error| error.hint(left))?;
    let store = Storage::check_layout(data.path());
    store.map_err(|error| CliError::from(error).hint("nothing was started or stopped: what ran before still runs"))?;
    Ok(config)
}

/// Prints the state of the gateway and the next steps.
fn print_next_steps(config: &NodeConfig, runs: bool) -> std::io::Result<()> {
    let name = &config.params.node;
    let state = if runs { "is running" } else { "is set up" };
    let listens = &config.listen;
    let alone = file::is_loopback(listens);
    let node = match config.api_listen.as_deref() {
        None | Some(DEFAULT_API) => String::new(),
        Some(api) => format!(" --node {api}"),
    };

    let mut out = std::io::stdout().lock();
    if alone {
        writeln!(out, "sensorctl {state} as {name}, on this machine only.")?
    } else {
        writeln!(out, "sensorctl {state} as {name}, and other gateways reach it at {}.", config.params.addr)?
    }

    let mut line = |command: &str, what: &str| writeln!(out, "  {command:<42} {what}");
    if runs {
        line(&format!("sensorctl status{node}"), "look at it")?
    } else {
        line("sudo systemctl enable --now sensorctl", "start it, where systemd runs")?
    }
    if alone {
        line("sudo sensorctl setup --address ADDRESS", "let other gateways reach it")?
    } else {
        line(&format!("sudo sensorctl token gateway{node}"), "let another gateway in")?
    }
    line("sudo sensorctl setup --join TOKEN", "make it one of an existing cluster")
}
