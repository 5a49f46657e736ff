//! `sensorctl backup`: a checkpoint with its readings, the roster, the record of alarms and the history in one
//! [file](crate::backup_file).
//!
//! Invariant: no reading of the file that is replaced gets lost, unless retention has deleted it from the cluster.

mod lineage;
mod previous;
mod record;
mod region;
mod unsealed;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io::{self, BufWriter, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::backup_file::{HistoryWriter, read};
use crate::client::Client;
use crate::client::refusal::RequestError;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output::{Column, number, print_note, text};
use crate::print::{output, time};
use crate::values;
use crate::verbs::checkpoint::fetch_rules;
use crate::verbs::status::refuse_lost_store;
use previous::{ClusterIdentity, KeepReason, PreviousBackups, set_aside, with_suffix};
use region::RegionWriter;
use sensorctl_api::endpoints;
use sensorctl_api::events::Event;
use sensorctl_api::fleet::RosterBackup;
use sensorctl_api::model::{CheckpointRow, NodeStatus, Status};
use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_gateway::events::alarm_record;
use sensorctl_runtime::clock::Clock;
use sensorctl_runtime::file;
use sensorctl_values::id::{GroupId, RegionId};
use sensorctl_values::time::Wall;
use sensorctl_values::vec_map::VecSet;

const STAMP_LEAD_MAX: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(60);
/// All events that a gateway keeps.
const EVENTS_MAX: usize = 5000;

#[derive(Args)]
pub struct BackupArgs {
    /// File to write
    #[arg(value_parser = values::path())]
    file: PathBuf,
    /// Leave out the history, the record of alarms and the roster
    #[arg(long)]
    no_history: bool,
    /// Also back up the history and the record of alarms of all other regions
    #[arg(long, conflicts_with = "no_history")]
    all: bool,
}

#[derive(Serialize)]
struct BackupSummary {
    schema: &'static str,
    file: String,
    group: String,
    index: u64,
    hash: String,
    readings: u64,
    /// Blocks of the history.
    blocks: u64,
    /// The gateway that has given the backup, and that `restore` sets up on an empty machine.
    gateway: String,
    /// Where other gateways reach it.
    address: String,
}

const COLUMNS: &[Column<BackupSummary>] = &[
    text("file", |written| written.file.clone()),
    text("ledger", |written| written.group.clone()),
    number("checkpoint", |written| written.index.to_string()),
    number("readings", |written| written.readings.to_string()),
    number("blocks", |written| written.blocks.to_string()),
    text("gateway", |written| written.gateway.clone()),
    text("address", |written| written.address.clone()),
];

pub(crate) async fn backup(cx: &Context, args: BackupArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let latest = latest_checkpoint(&client).await?;
    let checkpoint = Checkpoint::fetch(&client, &latest.hash).await?;

    let roster = if args.no_history { None } else { Some(roster(&client).await?) };
    let (gateway, address) = match &roster {
        Some(roster) => (roster.node.clone(), roster.addr.clone()),
        None => client.get(&endpoints::NODE, TIMEOUT).await.map(|node| (node.id, node.addr))?,
    };

    let part = with_suffix(&args.file, ".part");
    let (blocks, missing) = write_backup(&client, &args, &checkpoint, roster, &part).await.map_err(|error| {
        let _ = std::fs::remove_file(&part);
        CliError { message: format!("cannot write {}: {}", args.file.display(), error.message), ..error }
    })?;

    let written = BackupSummary {
        schema: "sensorctl/backup/v1",
        file: args.file.display().to_string(),
        group: latest.group,
        index: latest.index,
        hash: latest.hash,
        readings: latest.readings,
        blocks,
        gateway,
        address,
    };
    output::print(cx.format, &written, std::slice::from_ref(&written), COLUMNS)?;
    if missing.is_empty() {
        Ok(())
    } else {
        Err(CliError::new(
            Kind::Unreachable,
            format!("the backup is written, but could not fetch {}", missing.join("; ")),
        ))
    }
}

/// The newest checkpoint after the genesis.
async fn latest_checkpoint(client: &Client) -> Result<CheckpointRow, CliError> {
    let latest = client.get(&endpoints::LATEST_CHECKPOINT, TIMEOUT).await;
    let latest = latest.map(|latest| latest.checkpoint.filter(|latest| latest.index > 0));
    if !matches!(latest, Ok(Some(_))) {
        refuse_lost_store(client).await?;
    }

    latest?.ok_or_else(|| {
        CliError::failed("the cluster has no checkpoint yet").hint("`sensorctl wait checkpoint` waits for it")
    })
}

/// The checkpoint with which a backup begins.
struct Checkpoint {
    /// The document and its readings, as they are written.
    bytes: Vec<u8>,
    document: Document,
    rules: Option<Body>,
}

impl Checkpoint {
    async fn fetch(client: &Client, hash: &str) -> Result<Self, CliError> {
        // Only this gateway is sure to have both the document and its readings; others may lag.
        let mut bytes = client.get_bytes(&endpoints::DOCUMENT.at(hash), TIMEOUT).await?;
        bytes.push(b'\n');
        bytes.extend(client.get_bytes(&endpoints::CHECKPOINT_BODY.at(hash), TIMEOUT).await?);

        let (document, _) = read(&String::from_utf8_lossy(&bytes)).map_err(damaged_answer)?;
        if document.hash().to_string() != hash {
            return Err(damaged_answer("it is not the requested checkpoint"));
        }

        let rules = fetch_rules(client, &document).await?;
        if rules.is_none() && document.rules_body().is_some() {
            return Err(
                CliError::failed("the gateway lacks the rules of its checkpoint").hint("ask another with --node")
            );
        }
        Ok(Self { bytes, document, rules })
    }
}

fn damaged_answer(why: impl std::fmt::Display) -> CliError {
    CliError::failed(format!("the gateway's answer is damaged: {why}"))
}

/// Writes the backup to `part`, and then renames it. Returns the number of blocks, and what the cluster could not give.
async fn write_backup(
    client: &Client,
    args: &BackupArgs,
    Checkpoint { bytes, document, rules }: &Checkpoint,
    roster: Option<RosterBackup>,
    part: &Path,
) -> Result<(u64, Vec<String>), CliError> {
    let has_key = roster.as_ref().is_some_and(|roster| roster.key.is_some());
    if let Some(roster) = &roster
        && !has_key
        && is_of_hub(client, document, roster).await?
    {
        print_note(
            "warning: the file lacks the hub's private key, so after a restore from it each site has to join again. \
             To include the key, run this on the hub's own machine, as an administrator, with the API closed",
        );
    }

    let mut file = BufWriter::new(create(part, has_key)?);
    file.write_all(bytes)?;
    let mut lines = HistoryWriter::new(&mut file);
    if let Some(rules) = rules {
        lines.rules(rules)?;
    }

    let (previous, fork, blocks, missing) = if let Some(roster) = roster {
        let mut writer = Writer::begin(client, &args.file, document, roster, lines).await?;
        writer.write_regions(client, document, args.all).await?;
        writer.file.finish()?;
        (writer.previous, writer.fork, writer.blocks, writer.missing)
    } else {
        if rules.is_some() {
            lines.finish()?;
        }
        (PreviousBackups::without_history(&args.file), None, 0, Vec::new())
    };
    file.flush()?;
    file.get_ref().sync_all()?;

    let conflict = previous.ledger_or_key_conflict(client, document, has_key).await?;
    if let Some(reason) = conflict.or(fork).or_else(|| previous.unused_because()) {
        set_aside(&args.file, &reason)?;
    }
    std::fs::rename(part, &args.file)?;
    if let Some(dir) = std::path::absolute(&args.file)?.parent() {
        file::sync_dir(dir)?;
    }
    Ok((blocks, missing))
}

/// Whether the checkpoint is of a first region of a cluster that has sites.
async fn is_of_hub(client: &Client, checkpoint: &Document, roster: &RosterBackup) -> Result<bool, CliError> {
    let GroupId::Region(home) = &checkpoint.header().group else { return Ok(false) };
    let mut regions =
        roster.lines.values().filter(|line| line.holds()).filter_map(|line| line.assignment()?.region.as_ref());
    let has_sites = regions.any(|region| region != home);
    Ok(has_sites && lineage::genesis(client).await?.is_some_and(|genesis| genesis.header().has_region(home)))
}

/// Creates a file, which only this user can read if it `is_secret`.
fn create(path: &Path, is_secret: bool) -> io::Result<File> {
    // A file that an interrupted backup has left would keep its permissions.
    let _ = std::fs::remove_file(path);
    File::options().write(true).create_new(true).mode(if is_secret { 0o600 } else { 0o666 }).open(path)
}

/// Writes the history lines of a new file.
struct Writer<W> {
    file: HistoryWriter<W>,
    previous: PreviousBackups,
    /// Set if the replaced file has another branch of a chain than the new one.
    fork: Option<KeepReason>,
    /// The time of the backup.
    now: Wall,
    blocks: u64,
    /// What the cluster could not give.
    missing: Vec<String>,
}

impl<W: Write> Writer<W> {
    /// Reads the files that exist at `path`, and writes the roster with the record of alarms.
    async fn begin(
        client: &Client,
        path: &Path,
        checkpoint: &Document,
        roster: RosterBackup,
        file: HistoryWriter<W>,
    ) -> Result<Self, CliError> {
        let listed = client.get(&endpoints::CHAINS, TIMEOUT).await?;
        let stores = listed.chains.iter().map(|chain| chain.store);
        let previous = PreviousBackups::open(path, &ClusterIdentity::new(checkpoint, Some(&roster), stores));

        // For some seconds after a restart, a gateway's stamps are ahead of its clock.
        let taken_at = checkpoint.header().taken_at.time.wall();
        let now = Clock::default().now().wall.clamp(taken_at - STAMP_LEAD_MAX, taken_at);
        let mut writer = Self { file, previous, fork: None, now, blocks: 0, missing: Vec::new() };

        let events = writer.fetch_alarm_record(client, home_of(checkpoint)?).await?;
        writer.file.roster(roster, events)?;
        Ok(writer)
    }

    /// The events of a region's alarms. One gateway lacks those from while it was off, and from before its disk.
    async fn fetch_alarm_record(&mut self, client: &Client, region: &RegionId) -> Result<Vec<Event>, CliError> {
        let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
        let is_asked = |node: &NodeStatus| {
            node.id == status.answered_by || (node.region == region.as_str() && node.voter && node.is_alive())
        };
        let call = endpoints::EVENTS.with("limit", EVENTS_MAX).with("part", "region");
        let answers = client.ask_each(&status, is_asked, &call, TIMEOUT).await.answers;
        if answers.is_empty() {
            self.missing.push("the record of alarms".to_owned());
        }

        let mut lists: Vec<_> = answers.into_iter().map(|answer| (answer.gateway, answer.body.events)).collect();
        lists.push(("the previous backup".to_owned(), self.previous.record(region).events));
        Ok(alarm_record::of(lists))
    }

    /// Writes the region of the checkpoint, and then the others. Only with `all` are those fetched.
    async fn write_regions(&mut self, client: &Client, checkpoint: &Document, all: bool) -> Result<(), CliError> {
        let home = home_of(checkpoint)?;
        let mut writer = RegionWriter::new(self, home)?;
        writer.fetch(client).await?;
        writer.finish()?;

        let status = client.get(&endpoints::STATUS, TIMEOUT).await?;
        let mut others = self.previous.regions();
        if all {
            let staying = status.nodes.iter().filter(|node| !node.has_left()).map(|node| &node.region);
            let names: VecSet<&String> = status.regions.iter().map(|region| &region.id).chain(staying).collect();
            others.extend(names.into_iter().filter_map(|name| RegionId::new(name).ok()));
        }
        others.remove(home);
        for id in &others {
            self.write_other_region(client, &status, id, all).await?;
        }
        Ok(())
    }

    async fn write_other_region(
        &mut self,
        client: &Client,
        status: &Status,
        id: &RegionId,
        all: bool,
    ) -> Result<(), CliError> {
        let region = status.regions.iter().find(|region| region.id == id.as_str());
        let has_gateways = status.nodes.iter().any(|node| node.region == id.as_str() && !node.has_left());
        let mut absence = match region {
            _ if !all => Some(Absence::Expected("is fetched only with --all")),
            Some(region) if region.alive > 0 => None,
            Some(_) => Some(Absence::Fault(", where no gateway runs".to_owned())),
            None if has_gateways => Some(Absence::Fault(", which has not joined".to_owned())),
            None => Some(Absence::Expected("was removed")),
        };

        // What the previous backup has of the region is carried over even if nothing can be fetched.
        let mut until = None;
        if absence.is_none() || self.previous.regions().contains(id) {
            let mut record = self.previous.record(id);
            let lacks_events = absence.is_none() && !record::update(client, status, id, &mut record).await;
            self.file.region(id.clone(), record)?;

            let mut writer = RegionWriter::new(self, id)?;
            if absence.is_none() {
                match writer.fetch(&client.of_region(status, id.as_str())).await {
                    Err(error) if error.kind == Kind::Unreachable => {
                        absence = Some(Absence::Fault(format!(": {}", error.message)));
                    }
                    fetched => fetched?,
                }
            }
            until = writer.finish()?;
            if lacks_events && absence.is_none() {
                self.missing.push(format!("the record of alarms of region {id}"));
            }
        }

        let why = match absence {
            None => return Ok(()),
            Some(Absence::Expected(why)) => why,
            Some(Absence::Fault(_)) if region.is_some_and(|region| region.closed) => "is closed",
            Some(Absence::Fault(why)) => {
                self.missing.push(format!("region {id}{why}"));
                "does not answer"
            }
        };
        let copy = until.map_or("no copy of its history, unless the hub keeps one".to_owned(), |until| {
            format!("its history until {}", time::minute_at(until.as_millis()))
        });
        print_note(&format!("region {id} {why}; the file has {copy}"));
        Ok(())
    }
}

fn home_of(checkpoint: &Document) -> Result<&RegionId, CliError> {
    match &checkpoint.header().group {
        GroupId::Region(home) => Ok(home),
        GroupId::Top => Err(CliError::failed("the gateway's newest checkpoint is not that of a region")),
    }
}

/// Why a region's history is not fetched.
enum Absence {
    Expected(&'static str),
    /// The text follows the region's name.
    Fault(String),
}

/// The roster, with the tokens' hashes if this client may have them.
async fn roster(client: &Client) -> Result<RosterBackup, CliError> {
    match client.try_command(&endpoints::ROSTER_BACKUP.with("key", true), TIMEOUT).await {
        Ok(roster) => Ok(roster),
        Err(RequestError::Refused(_)) => {
            let roster = client.get(&endpoints::ROSTER_GATEWAYS, TIMEOUT).await?;
            print_note("only the role admin can back up tokens: after a restore from this file, make new ones");
            Ok(roster)
        }
        Err(error) => Err(error.into()),
    }
}
