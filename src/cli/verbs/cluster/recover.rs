//! `sensorctl cluster recover`: a new cluster from an old checkpoint, when a majority of disks is gone.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::backup_file::{self, Contents};
use crate::client::home::{LocalCluster, LocalNode};
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::local::losses::Losses;
use crate::local::restore::{self, Part, Restored};
use crate::local::{keys, process, restored_address};
use crate::print::time;
use crate::verbs::cluster::ClusterName;
use crate::verbs::node;
use sensorctl_api::text::chain;
use sensorctl_core::cluster::access::USES_MAX;
use sensorctl_core::data::roster::{Assignment, Grant, Line, Roster};
use sensorctl_core::interface::hard_state::Record;
use sensorctl_runtime::access::{Identity, seed};
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::history::lost;
use sensorctl_values::id::{GroupId, Hash, Index, NodeId, PersistSeq, StoreId, Voter};

use sensorctl_core::data::ledger::document::Document;

use sensorctl_api::text::counted;
use sensorctl_api::{hash_or_index, rfc3339};
use sensorctl_config::{NodeConfig, Overrides};
use sensorctl_runtime::storage::{Opened, Recovery, Storage, Succession, hash_prefix};

const LATEST: &str = "latest";
const WITHOUT_STORE: &str =
    "recover on another gateway, or run `sensorctl restore FILE`. Without either, add --empty to start from scratch";
/// A placeholder store id. A recovered gateway gets a new store, so it owns none of the history's existing chains.
const NO_STORE: StoreId = StoreId(0);

#[derive(Args)]
pub struct RecoverArgs {
    /// Checkpoint to recover from: its index or hash in this gateway's ledger, or a file
    #[arg(long, value_name = "INDEX|FILE", default_value = LATEST)]
    from: String,
    /// Start without a checkpoint, and so without rules: for a gateway that has lost its store and has no backup
    #[arg(long, conflicts_with = "from")]
    empty: bool,
    /// Gateway of a cluster on this machine whose disk is used [default: the first that has one]
    #[arg(long, value_name = "ID", conflicts_with = "config")]
    on: Option<String>,
    /// On a machine of a real cluster: configuration of the gateway whose disk is used
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    named: ClusterName,
}

/// Recovers from a file with a checkpoint and its readings.
pub(crate) fn from_file(
    cx: &Context,
    file: &Path,
    config: Option<PathBuf>,
    requested: ClusterName,
) -> Result<(), CliError> {
    run(cx, RecoverArgs { from: file.to_string_lossy().into_owned(), empty: false, on: None, config, named: requested })
}

pub fn run(cx: &Context, args: RecoverArgs) -> Result<(), CliError> {
    let file = Path::new(&args.from);
    let contents = (!args.empty && file.is_file()).then(|| backup_file::read_file(file, |_, _| Ok(())));
    let contents = contents.transpose().map_err(|why| CliError::failed(format!("{}: {why}", args.from)))?;

    if let Some(path) = &args.config {
        let outcome = recover(&load_with_environment(path)?, &args, contents.as_ref())?;
        eprintln!("start this gateway now");
        outcome.print_next_steps();
        return Ok(());
    }

    if cx.home.clusters().is_empty() {
        return Err(CliError::failed("there is no local cluster")
            .hint("for a package or a container, add `--config /etc/sensorctl/gateway.toml`"));
    }
    let cluster = cx.local_cluster(args.named.name.as_deref())?;
    if cluster.nodes.iter().any(process::runs) {
        return Err(CliError::failed(format!("cluster {} is running; stop it before recovering", cluster.name))
            .hint(format!("`sensorctl cluster stop --name {}`", cluster.name)));
    }

    let survivor = survivor(&cluster, &args, contents.is_some())?;
    for region in contents.iter().flat_map(|contents| &contents.regions) {
        if let Some(node) =
            cluster.nodes.iter().find(|node| node.region == region.as_str() && node.region != survivor.region)
        {
            Part { file, region: Some(region) }.restore(&load(&node.config_file())?, NO_STORE)?;
        }
    }
    let outcome = recover(&load(&survivor.config_file())?, &args, contents.as_ref())?;

    for node in cluster.nodes.iter().filter(|node| node.id != survivor.id) {
        let dir = node.dir.join("data");
        if let Some(aside) = Storage::set_aside(&dir)? {
            eprintln!("{}: its store from the old cluster is kept as {}", node.id, aside.display());
        }
    }

    eprintln!("`sensorctl cluster start --name {} --detach` starts the new cluster", cluster.name);
    if cluster.is_part_of_fleet() {
        outcome.print_next_steps();
    }
    Ok(())
}

/// The gateway on whose disk the new cluster starts.
fn survivor<'a>(cluster: &'a LocalCluster, args: &RecoverArgs, has_file: bool) -> Result<&'a LocalNode, CliError> {
    if let Some(id) = &args.on {
        return cluster.node(id);
    }

    let mut survivor = cluster.nodes.iter().find(|node| has_store(&node.dir.join("data")));
    // Recovering from a file needs no intact disk.
    if args.empty || has_file {
        survivor = survivor.or(cluster.nodes.first());
    }
    survivor.ok_or_else(|| CliError::failed("no node of this cluster has a store left").hint(WITHOUT_STORE))
}

fn failed(error: impl std::error::Error) -> CliError {
    CliError::failed(chain(&error))
}

fn has_store(dir: &Path) -> bool {
    dir.join("store.redb").exists() && Storage::loss_in(dir).is_none()
}

pub(crate) fn load(path: &Path) -> Result<NodeConfig, CliError> {
    NodeConfig::load(path, &Overrides::default()).map_err(|error| CliError::new(Kind::Config, error.to_string()))
}

/// Loads the configuration as the gateway does: in a container, the environment has a part of it.
pub(crate) fn load_with_environment(path: &Path) -> Result<NodeConfig, CliError> {
    NodeConfig::load(path, &node::overrides(&[])?).map_err(|error| CliError::new(Kind::Config, error.to_string()))
}

pub(crate) fn data_dir(config: &NodeConfig) -> Result<&Path, CliError> {
    config.data_dir.as_deref().ok_or_else(|| CliError::usage("this node keeps nothing on disk"))
}

/// Where the key of a recovered gateway comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum KeyOrigin {
    Disk,
    Backup,
    /// The other gateways do not know it.
    New,
}

/// The new cluster.
struct Outcome {
    roster: Roster,
    /// True if the other gateways join it by themselves.
    is_followed: bool,
}

impl Outcome {
    fn print_next_steps(&self) {
        let others = self.roster.members().len().saturating_sub(1).min(USES_MAX as usize);
        if !self.roster.is_closed() {
            eprintln!(
                "then move store.redb aside in the data directory of each other gateway, and start it; its history stays"
            );
        } else if self.is_followed && others > 0 {
            eprintln!("the other gateways with intact disks then follow automatically, with their history");
            eprintln!(
                "start each after the previous one has followed: a majority of them would continue as the old cluster"
            );
        } else if others > 0 {
            eprintln!("then `sensorctl token gateway --uses {others} --for 7d` prints a line for the other gateways");
            eprintln!(
                "run it with --rejoin on each gateway with an intact disk: it keeps its name, region and history"
            );
        }
    }
}

/// The roster of the new cluster: the entries of the disk and the backup, with this gateway's key. A gateway
/// without a valid key takes its key from the backup, if that has it.
fn roster_of(
    config: &NodeConfig,
    mut roster: Roster,
    contents: Option<&Contents>,
) -> Result<(Roster, KeyOrigin), CliError> {
    let dir = data_dir(config)?;
    roster.merge(seed::read(dir)?.into_lines());
    if let Some(backup) = contents.and_then(|contents| contents.roster.as_ref()) {
        roster.merge(backup.lines.clone());
    }
    if !roster.is_closed() {
        return Ok((roster, KeyOrigin::New));
    }

    let node = &config.params.node;
    let is_own = |key: &Hash| roster.gateway(key).is_some_and(|assignment| assignment.node == *node);
    let mut origin = if is_own(&Identity::open(dir).map_err(failed)?.key()) { KeyOrigin::Disk } else { KeyOrigin::New };
    if origin == KeyOrigin::New
        && let Some(pem) = contents.and_then(|contents| contents.roster.as_ref()?.key.as_deref())
        && Identity::install(dir, pem, is_own).map_err(|error| CliError::because("cannot restore the key", &error))?
    {
        origin = KeyOrigin::Backup;
    }

    let key = Identity::open(dir).map_err(failed)?.key();
    if roster.mentions(&key) && roster.gateway(&key).is_none() {
        return Err(CliError::failed(format!("the key of {node} was removed from the cluster"))
            .hint("restore on another gateway, or on a new data directory"));
    }

    // From now on the gateway has this key and no other.
    let now = Clock::default().now().wall;
    let mut changes = roster.removing(roster.keys_of(node).filter(|other| *other != key), node, now);
    if !roster.mentions(&key) {
        changes.push((key, Line::new(Grant::Gateway(Assignment { node: node.clone(), region: None }), node, now)));
    }
    roster.merge(changes);
    keys::write(dir, &roster)?;
    Ok((roster, origin))
}

/// Makes the gateway the only voter of a new cluster. `contents` are those of the file `args.from`.
fn recover(config: &NodeConfig, args: &RecoverArgs, contents: Option<&Contents>) -> Result<Outcome, CliError> {
    let from = args.from.as_str();
    let region = &config.params.region;
    if contents.is_some_and(|contents| contents.regions.contains(region)) {
        return Err(CliError::usage(format!(
            "{from} was made in another region, and has only the history of {region}"
        ))
        .hint(format!("`sensorctl restore {from} --history-only` adds that to this gateway")));
    }

    let dir = data_dir(config)?;
    let opened = Storage::open(dir).map_err(failed)?;
    let (document, body) = match contents {
        Some(contents) => {
            backup_file::read(&contents.checkpoint).map_err(|why| CliError::failed(format!("{from}: {why}")))?
        }
        None if args.empty => (empty_checkpoint(&opened, config)?, None),
        None => (find(&opened.storage, config, from)?, None),
    };

    // Comes first: after an interrupted restore, the disk no longer looks new.
    if let Some(contents) = contents
        && has_lost_only_disk(config, &document, contents, &opened.recovered.roster)?
    {
        lost::on_replaced(dir, Clock::default().now().wall)?;
    }
    let part = Part { file: Path::new(from), region: None };
    let restored = if contents.is_some() { part.restore(config, NO_STORE)? } else { Restored::default() };
    let events = contents.map_or(Ok(0), |contents| restore::alarm_record(dir, contents.events_of(None)))?;
    let address = restored_address::prepare(config, dir, contents.and_then(|contents| contents.roster.as_ref()))?;

    // An exported checkpoint has no rules with it. The store may have them.
    let rules = contents.and_then(|contents| contents.rules(&document).ok().flatten().cloned());
    for body in body.into_iter().chain(rules) {
        opened.storage.commit(vec![(PersistSeq(1), vec![Record::Body(body)])]).map_err(failed)?;
    }

    let (mut roster, key) = roster_of(config, opened.recovered.roster, contents)?;
    let losses = contents.map(|contents| Losses::new(config, contents, &document, None, &restored));
    if let Some(losses) = &losses {
        losses.add_to(&mut roster, false);
    }

    let params = &config.params;
    let recovery = Recovery {
        cluster: &params.cluster,
        node: &params.node,
        region: &params.region,
        from: &document,
        roster: roster.clone(),
    };
    let newest = opened.storage.newest(&GroupId::Region(params.region.clone())).ok().flatten();
    // Gateways would not accept a new key. And a site that was recovered by mistake must not take over the fleet.
    let is_followed = key != KeyOrigin::New && params.initial_voters.contains_key(region);
    let succession = Succession { now: Clock::default().now().wall, has_new_disk: key == KeyOrigin::Backup };
    let done = opened
        .storage
        .recover_as_successor(opened.recovered.own, recovery, is_followed.then_some(succession))
        .map_err(failed)?;

    let header = document.header();
    eprintln!("RECOVERED under a NEW cluster id {}", done.cluster);
    if args.empty {
        eprintln!("  WITHOUT rules and alarms: apply them again with `sensorctl rules apply`. History and tokens stay");
    } else {
        print_origin(&document, done.readings, &params.node);
    }
    if !restored.blocks.is_empty() {
        eprintln!("  with {} blocks of history from the file", restored.blocks.len());
    }
    if events > 0 {
        eprintln!("  with {} of alarms from the file", counted(events as u64, "event"));
    }
    if let Some(contents) = contents
        && !contents.regions.is_empty()
    {
        eprintln!("  keep the file: if a site loses its disk, `restore --history-only` restores its history from it");
    }
    if let Some(newest) = newest.filter(|newest| newest.index > header.index) {
        eprintln!("  LOST: checkpoints {} to {} that this node knew of", header.index.get() + 1, newest.index.get());
    }
    if !args.empty {
        eprintln!("  POSSIBLY LOST: whatever the other nodes committed or wrote after it");
    }
    eprintln!("  {address}");
    eprintln!("  {} is its only voter; the leader adds others as they join", params.node);
    eprintln!("  the old store is kept as {}", done.set_aside.display());

    if args.empty {
        eprintln!("  keys and tokens are the last ones that this gateway knew");
    } else if is_followed {
        eprintln!("  keys and tokens that were removed after the checkpoint are valid until another gateway is back");
    } else if roster.is_closed() {
        eprintln!("  the cluster is closed; remove again what was removed after the checkpoint");
    } else if contents.is_some_and(|contents| contents.roster.is_none()) {
        eprintln!(
            "  OPEN: the file has no roster, so any machine that reaches the cluster can join it, and no token is valid"
        );
        eprintln!(
            "  if it was closed before, run `sensorctl secure links` and `sensorctl secure api` once it is running"
        );
    }

    if let Some(losses) = losses {
        losses.record_and_print(dir, &roster)?;
    }
    Ok(Outcome { roster, is_followed })
}

fn print_origin(checkpoint: &Document, readings: Option<u64>, node: &NodeId) {
    let header = checkpoint.header();
    let taken_at = time::date_time(&rfc3339(header.taken_at.time.wall()));
    eprintln!("  from checkpoint {} ({}), taken {taken_at}", header.index.get(), checkpoint.hash().short());
    match readings {
        Some(readings) => eprintln!("  with its {readings} readings, and what {node} itself had read"),
        None => eprintln!("  WITHOUT its readings: they are not held here; only what {node} itself had read is kept"),
    }
}

/// A document that is in no ledger, for a gateway that has lost its store.
fn empty_checkpoint(opened: &Opened, config: &NodeConfig) -> Result<Document, CliError> {
    let params = &config.params;
    if opened.storage.loss().is_none() {
        return Err(CliError::usage(format!(
            "{} has not lost its store, and --empty would drop its rules",
            params.node
        ))
        .hint("leave out --empty"));
    }
    let voter = Voter { node: params.node.clone(), store: opened.identity.id };
    let genesis = Document::genesis(&params.cluster, [(params.region.clone(), vec![voter])].into());
    Ok(genesis.expect("one voter is a valid set"))
}

/// Whether the gateway was alone in its region at the time of the backup, and has another disk now. `stored` is the
/// roster on that disk.
fn has_lost_only_disk(
    config: &NodeConfig,
    document: &Document,
    backup: &Contents,
    stored: &Roster,
) -> Result<bool, CliError> {
    let params = &config.params;
    let roster = backup.roster_lines();
    let mut voters = document.header().voters.iter();
    let is_alone = voters.all(|voter| voter.node == params.node)
        && !roster.has_others_in(&params.region, &params.node, &params.initial_voters);

    // A gateway that has started by itself on the new disk has a history, but has never heard of its former key.
    let dir = data_dir(config)?;
    let seeded = seed::read(dir)?;
    let has_other_key = roster.keys_of(&params.node).any(|key| !stored.mentions(&key) && !seeded.mentions(&key));
    Ok(is_alone && config.history_bytes_max.is_some() && (has_other_key || !dir.join("history").exists()))
}

fn find(storage: &Storage, config: &NodeConfig, from: &str) -> Result<Document, CliError> {
    let group = GroupId::Region(config.params.region.clone());
    let hash = match hash_or_index(from) {
        _ if from == LATEST => {
            let newest = storage.newest(&group).map_err(failed)?;
            newest
                .ok_or_else(|| {
                    CliError::failed(format!("{} holds no checkpoint", config.params.node)).hint(WITHOUT_STORE)
                })?
                .hash
        }
        Ok(Ok(hash)) => hash,
        Ok(Err(index)) => hash_at(storage, &group, index)?,
        Err(_) => {
            let found = hash_prefix::find(storage, &group, from).map_err(failed)?;
            found.map_err(|why| CliError::usage(format!("{why}; nor is it a file")))?.hash
        }
    };

    let document = storage.document(&hash).map_err(failed)?;
    document.ok_or_else(|| CliError::failed(format!("checkpoint {from} is not held by {}", config.params.node)))
}

/// The hash of the checkpoint with this index.
fn hash_at(storage: &Storage, group: &GroupId, index: Index) -> Result<Hash, CliError> {
    if let Some(position) = storage.position(group, index).map_err(failed)? {
        return Ok(position.hash);
    }

    let newest = storage.newest(group).map_err(failed)?;
    let hint = newest
        .map_or_else(|| "its ledger is empty".to_owned(), |newest| format!("its newest is {}", newest.index.get()));
    Err(CliError::failed(format!("checkpoint {} is not in this node's ledger", index.get())).hint(hint))
}
