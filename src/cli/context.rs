//! The options of all commands, and the cluster that they select.

use clap::Args;
use clap_complete::engine::ArgValueCompleter;

use crate::client::home::Home;
use crate::client::{Client, announce, home};
use crate::complete;
use crate::error::CliError;
use crate::print::output::{Format, print_note};
use crate::print::{hints, time};

const CONTEXT_VARIABLE: &str = "SENSORCTL_CONTEXT";
/// Heading of the options that every command takes.
const GLOBAL_HEADING: &str = "Options of all commands";

// A doc comment here would become the description in `--help`.
#[derive(Args)]
pub struct Global {
    /// Format of the result
    #[arg(short, long, global = true, value_enum, default_value_t, env = "SENSORCTL_OUTPUT", help_heading = GLOBAL_HEADING)]
    output: Format,
    /// The same as -o json
    #[arg(long, global = true, help_heading = GLOBAL_HEADING)]
    json: bool,
    /// Gateway to query: its name in the current cluster, or HOST:PORT of its API
    #[arg(long, global = true, value_name = "NODE", env = "SENSORCTL_NODE", help_heading = GLOBAL_HEADING)]
    #[arg(add = ArgValueCompleter::new(complete::gateways))]
    node: Option<String>,
    /// Cluster to use instead of the current one (see `sensorctl context`)
    #[arg(long, global = true, value_name = "NAME", env = CONTEXT_VARIABLE, help_heading = GLOBAL_HEADING)]
    #[arg(add = ArgValueCompleter::new(complete::contexts))]
    context: Option<String>,
    /// Show times in UTC instead of local time
    #[arg(long, global = true, help_heading = GLOBAL_HEADING)]
    utc: bool,
}

/// State passed to every command.
pub struct Context {
    /// Format of the result.
    pub format: Format,
    /// Local clusters and contexts.
    pub home: Home,
    pub(crate) node: Option<String>,
    context: Option<String>,
}

impl Context {
    /// Applies the options of all commands.
    pub fn new(global: Global) -> Result<Self, CliError> {
        if global.utc {
            time::show_utc();
        }
        let format = if global.json { Format::Json } else { global.output };
        Ok(Self { format, home: Home::find()?, node: global.node, context: global.context })
    }

    /// A client for the selected target.
    pub fn client(&self) -> Result<Client, CliError> {
        self.client_for(self.node.as_deref())
    }

    /// A client for this node, or else for the selected target.
    pub(crate) fn client_for(&self, node: Option<&str>) -> Result<Client, CliError> {
        let mut client = Client::find(&self.home, node, self.context.as_deref())?;
        if let Some(context) = self.context_option()
            && node.is_some_and(|node| node.contains(':'))
        {
            client = client.expecting(self.home.identity(Some(context)));
        }

        let local = client.target.cluster.as_ref().map(|name| self.home.cluster(name)).transpose()?;
        if let Some(cluster) = &local {
            self.acts_on(cluster);
        }

        let name = node.filter(|node| !node.contains(':'));
        let has_address = node.is_some() && name.is_none();
        let remote_gateway = name.filter(|name| local.as_ref().is_none_or(|cluster| cluster.node(name).is_err()));

        let is_selected = !has_address && (local.is_some() || self.is_saved(&client));
        let announced = if is_selected && self.knows_several() { self.selected_name().ok().flatten() } else { None };
        Ok(client.restricted_to(remote_gateway.map(str::to_owned)).announcing(announced))
    }

    /// Whether `--node` names an address, or a gateway that is not among those of this machine.
    pub(crate) fn names_remote_gateway(&self) -> bool {
        self.node.as_ref().is_some_and(|name| {
            let cluster = self.selected_name().ok().flatten().and_then(|cluster| self.home.cluster(&cluster).ok());
            cluster.is_none_or(|cluster| cluster.node(name).is_err())
        })
    }

    /// The cluster that every verb means unless it is told another: that of `--context`, the current or the only one.
    ///
    /// # Errors
    /// If there are several, and none is current.
    pub(crate) fn selected_name(&self) -> Result<Option<String>, CliError> {
        self.home.selected_if_any(self.context.as_deref())
    }

    /// The value of `--context`, unless it is the default that the environment sets.
    pub(crate) fn context_option(&self) -> Option<&str> {
        self.context.as_deref().filter(|context| std::env::var(CONTEXT_VARIABLE).ok().as_deref() != Some(context))
    }

    fn knows_several(&self) -> bool {
        self.home.clusters().len() + self.home.contexts().map_or(0, |contexts| contexts.remote.len()) > 1
    }

    /// Whether the client asks a saved remote cluster, and not one that a token in the environment names.
    fn is_saved(&self, client: &Client) -> bool {
        self.home.contexts().is_ok_and(|contexts| contexts.remote.values().any(|addrs| *addrs == client.target.addrs))
    }

    /// Whether the selected cluster is remote, or consists of standalone gateways unknown to this machine's contexts.
    /// `name` is that of a local cluster, if given.
    pub(crate) fn is_remote(&self, name: Option<&str>) -> Result<bool, CliError> {
        if name.is_some() {
            return Ok(false);
        }
        let contexts = self.home.contexts()?;
        let configured = self.context.as_ref().or(contexts.current.as_ref());
        let has_address = self.node.as_ref().is_some_and(|node| node.contains(':'));
        let is_remote_context = configured.is_some_and(|name| contexts.remote.contains_key(name));
        let knows_no_cluster = configured.is_none() && self.home.clusters().is_empty();
        Ok(has_address || is_remote_context || knows_no_cluster)
    }

    /// The local cluster selected by `name`, by the context or by default.
    pub(crate) fn local_cluster(&self, name: Option<&str>) -> Result<home::LocalCluster, CliError> {
        let cluster = self.home.cluster(&self.home.selected_cluster(name.or(self.context.as_deref()))?)?;
        if name.is_none() && self.knows_several() {
            announce(&cluster.name);
        }
        self.acts_on(&cluster);
        Ok(cluster)
    }

    /// The local cluster for a command that does harm on purpose. One with real gateways has to be named.
    pub fn cluster_to_disturb(&self, name: Option<&str>) -> Result<home::LocalCluster, CliError> {
        let cluster = self.local_cluster(name)?;
        let is_named = name.is_some() || self.context_option().is_some();
        if is_named || !cluster.is_part_of_fleet() {
            return Ok(cluster);
        }

        let name = &cluster.name;
        Err(CliError::usage(format!(
            "{name} has real gateways, which this command would stop and fill with test readings"
        ))
        .hint(format!("start a simulation with `sensorctl cluster start --flat --detach`, or pass --name {name}")))
    }

    /// Makes hints name the cluster if it is not the default, and warns if `--context` names another.
    pub(crate) fn acts_on(&self, cluster: &home::LocalCluster) {
        let name = &cluster.name;
        if let Some(context) = self.context_option().filter(|context| context != name) {
            print_note(&format!("warning: --context {context} has no effect: this command acts on the cluster {name}"));
        }
        if self.home.selected_cluster(std::env::var(CONTEXT_VARIABLE).ok().as_deref()).ok().as_ref() != Some(name) {
            hints::set_context(name);
        }
    }
}
