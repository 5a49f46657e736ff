//! `sensorctl backup`: a checkpoint with its readings, the roster and the history in one [file](crate::backup_file).

use std::collections::BTreeSet;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use reqwest::Method;
use serde::Serialize;

use crate::backup_file::{HistoryWriter, read};
use crate::client::Client;
use crate::client::refusal::RequestError;
use crate::context::Context;
use crate::error::{CliError, Kind};
use crate::print::output;
use crate::print::output::{Column, number, print_note, text};
use crate::values;
use crate::verbs::history::tails::tails;
use crate::verbs::history::verify::{headers, path};
use sensorctl_core::id::{RegionId, Voter};
use sensorctl_runtime::file;
use sensorctl_runtime::history::lost::LOST_DISK_OF;
use sensorctl_shell::api::fleet::RosterBackup;
use sensorctl_shell::api::model::{BlockChains, HistoryPage, Latest, Status};

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub struct BackupArgs {
    /// File to write
    #[arg(value_parser = values::path())]
    file: PathBuf,
    /// Leave out the history and the roster
    #[arg(long)]
    no_history: bool,
    /// Also back up the history of all other regions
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
}

const COLUMNS: &[Column<BackupSummary>] = &[
    text("file", |written| written.file.clone()),
    text("ledger", |written| written.group.clone()),
    number("checkpoint", |written| written.index.to_string()),
    number("readings", |written| written.readings.to_string()),
    number("blocks", |written| written.blocks.to_string()),
];

pub async fn backup(cx: &Context, args: BackupArgs) -> Result<(), CliError> {
    let client = cx.client()?;
    let latest: Latest = client.get("/v1/checkpoints/latest", TIMEOUT).await?;
    let latest = latest.checkpoint.filter(|latest| latest.index > 0);
    let Some(latest) = latest else {
        return Err(
            CliError::failed("the cluster has no checkpoint yet").hint("`sensorctl wait checkpoint` waits for it")
        );
    };
    // Only this gateway is sure to have both the document and its readings; others may lag.
    let mut bytes = client.get_bytes(&format!("/v1/documents/{}", latest.hash), TIMEOUT).await?;
    bytes.push(b'\n');
    bytes.extend(client.get_bytes(&format!("/v1/checkpoints/{}/body", latest.hash), TIMEOUT).await?);
    let mut written = BackupSummary {
        schema: "sensorctl/backup/v1",
        file: args.file.display().to_string(),
        group: latest.group,
        index: latest.index,
        hash: latest.hash,
        readings: latest.readings,
        blocks: 0,
    };
    read(&String::from_utf8_lossy(&bytes))
        .map_err(|error| error.to_string())
        .and_then(|(document, _)| {
            if document.hash().to_string() == written.hash {
                Ok(())
            } else {
                Err("it is not the requested checkpoint".to_owned())
            }
        })
        .map_err(|why| CliError::failed(format!("the gateway's answer is damaged: {why}")))?;
    let mut part = args.file.clone().into_os_string();
    part.push(".part");
    let part = PathBuf::from(part);
    let mut missing = Vec::new();
    let write = async {
        let mut file = BufWriter::new(std::fs::File::create(&part)?);
        file.write_all(&bytes)?;
        if !args.no_history {
            let mut history = HistoryWriter::new(&mut file);
            if let Some(roster) = roster(&client).await? {
                history.roster(roster)?;
            }
            written.blocks = write_history(&client, &mut history, &mut missing).await?;
            let status: Status = client.get("/v1/status", TIMEOUT).await?;
            if let Some(home) = home_region(&status) {
                missing.extend(unrestored(&client, home).await);
            }
            if args.all {
                written.blocks += write_other_regions(&client, &status, &mut history, &mut missing).await?;
            }
            history.finish()?;
        }
        file.flush()?;
        file.get_ref().sync_all()?;
        if args.all {
            replace_keeping_complete(&part, &args.file, missing.is_empty())?;
        } else {
            std::fs::rename(&part, &args.file)?;
        }
        Ok::<_, CliError>(std::path::absolute(&args.file)?.parent().map_or(Ok(()), file::sync_dir)?)
    };
    if let Err(mut error) = write.await {
        let _ = std::fs::remove_file(&part);
        error.message = format!("cannot write {}: {}", args.file.display(), error.message);
        return Err(error);
    }
    output::print(cx.format, &written, std::slice::from_ref(&written), COLUMNS)?;
    if missing.is_empty() {
        Ok(())
    } else {
        Err(CliError::new(Kind::Unreachable, format!("the backup is written, and lacks {}", missing.join("; "))))
    }
}

/// Replaces `file` with the new backup. While backups lack a region, the last complete one is kept beside them: it may
/// have the only copy of that region's history.
fn replace_keeping_complete(new: &Path, file: &Path, is_complete: bool) -> std::io::Result<()> {
    let mut backup_path = file.as_os_str().to_owned();
    backup_path.push(".before-gap");
    let backup_path = PathBuf::from(backup_path);
    if !is_complete && file.exists() && !backup_path.exists() {
        std::fs::rename(file, &backup_path)?;
    }
    std::fs::rename(new, file)?;
    if !backup_path.exists() {
        return Ok(());
    }
    if is_complete {
        return std::fs::remove_file(backup_path);
    }
    print_note(&format!("the last complete backup is kept as {}", backup_path.display()));
    Ok(())
}

/// The roster, with the tokens' hashes if this client may have them.
async fn roster(client: &Client) -> Result<Option<RosterBackup>, CliError> {
    match client.try_command(Method::GET, "/v1/roster/backup", None::<&()>, TIMEOUT).await {
        Ok(roster) => Ok(Some(roster)),
        Err(error) if error.is("not_found") => {
            print_note(
                "this gateway is too old to back up the member list: a cluster restored from this file may \
                 accept any gateway or client",
            );
            Ok(None)
        }
        Err(RequestError::Refused(_)) => {
            let roster = client.get("/v1/roster/gateways", TIMEOUT).await?;
            print_note("only the role admin can back up tokens: after a restore from this file, make new ones");
            Ok(Some(roster))
        }
        Err(error) => Err(error.into()),
    }
}

/// The region of the gateway that answers.
fn home_region(status: &Status) -> Option<&String> {
    status.nodes.iter().find(|node| node.id == status.answered_by).map(|node| &node.region)
}

/// Writes the history of the other regions, like [`write_history`].
async fn write_other_regions(
    client: &Client,
    status: &Status,
    file: &mut HistoryWriter<impl Write>,
    missing: &mut Vec<String>,
) -> Result<u64, CliError> {
    let home = home_region(status);
    let mut absent: BTreeSet<&String> =
        status.nodes.iter().filter(|node| !node.has_left()).map(|node| &node.region).collect();
    absent.retain(|id| status.regions.iter().all(|region| region.id != **id));
    missing.extend(absent.into_iter().map(|id| format!("region {id}, which has not joined")));
    let mut blocks = 0;
    for region in status.regions.iter().filter(|region| Some(&region.id) != home) {
        let id = &region.id;
        if region.alive == 0 {
            missing.push(format!("region {id}, where no gateway runs"));
            continue;
        }
        file.region(RegionId::new(id).map_err(|error| CliError::because("a region's name", &error))?)?;
        match write_history(&client.of_region(status, id), file, missing).await {
            Ok(written) => blocks += written,
            Err(error) if error.kind == Kind::Unreachable => missing.push(format!("region {id}: {}", error.message)),
            Err(error) => return Err(error),
        }
        missing.extend(unrestored(client, id).await);
    }
    Ok(blocks)
}

/// Describes a lost disk in this region whose history was never restored. The new backup then counts as incomplete, so
/// the last backup that has this history is kept.
async fn unrestored(client: &Client, region: &str) -> Option<String> {
    let path = format!("/v1/history?pattern={region}/*:*&since=1970-01-01T00:00:00Z&until=1970-01-01T00:00:01Z");
    let page: HistoryPage = client.get(&path, TIMEOUT).await.ok()?;
    let name = page.silent.into_iter().find(|name| name.starts_with(LOST_DISK_OF))?;
    Some(format!("the history on {name}, which was not restored"))
}

/// Writes the region's history and returns its block count. Parts that could not be fetched are added to `missing`.
async fn write_history(
    client: &Client,
    file: &mut HistoryWriter<impl Write>,
    missing: &mut Vec<String>,
) -> Result<u64, CliError> {
    // Fetch the tails first, so that readings sealed meanwhile are duplicated rather than lost.
    let (tails, silent) = tails(client).await?;
    if !silent.is_empty() {
        missing
            .push(format!("readings of the last hour: {} do not answer, or run an older version", silent.join(", ")));
    }
    let (found, mut blocks): (BlockChains, _) = (client.get("/v1/history/blocks", TIMEOUT).await?, 0);
    for chain in found.chains {
        let newest = chain.number;
        let chain = Voter { node: chain.node, store: chain.store };
        let headers = match headers(client, &chain).await {
            Err(error) if error.kind == Kind::Unreachable => Vec::new(),
            headers => headers?,
        };
        let mut lost = newest.saturating_sub(headers.len() as u64);
        let mut absent = BTreeSet::new();
        for header in headers {
            let mut payload = client.get_unless_pruned(&format!("{}/{}", path(&chain), header.number), TIMEOUT).await?;
            if payload.is_none() {
                absent.insert(header.number);
            }
            lost += u64::from(payload.take_if(|payload| !header.holds(payload)).is_some());
            file.block(header, payload.as_deref())?;
            blocks += 1;
        }
        if !absent.is_empty() {
            // A damaged block is answered like a pruned one. Damage may have been found or repaired meanwhile.
            let after: BlockChains = client.get("/v1/history/blocks", TIMEOUT).await?;
            let damaged = found.damaged.iter().chain(&after.damaged);
            let of_chain = damaged.filter(|it| it.node == chain.node.as_str() && it.store == chain.store.to_string());
            lost += of_chain.filter(|it| absent.remove(&it.number)).count() as u64;
        }
        if lost > 0 {
            missing.push(format!("{lost} blocks of {}, which are damaged or whose replicas do not answer", chain.node));
        }
    }
    tails.into_iter().try_for_each(|tail| file.tail(tail))?;
    Ok(blocks)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use sensorctl_core::id::{Hash, NodeId, StoreId};
    use sensorctl_core::ledger::document::Document;

    /// A checkpoint that names these readings.
    fn document(readings: &str) -> String {
        let voter = Voter { node: NodeId::new("gw-1").unwrap(), store: StoreId(1) };
        let genesis =
            Document::genesis("lab", BTreeMap::from([(RegionId::new("main").unwrap(), vec![voter])])).unwrap();
        let mut header: serde_json::Value = serde_json::from_str(genesis.bytes()).unwrap();
        header["body"] = Hash::of(readings.as_bytes()).to_string().into();
        header.to_string()
    }

    #[test]
    fn incomplete_backups_leave_the_last_complete_one() {
        let dir = tempfile::tempdir().unwrap();
        let [new, file, kept] = ["new", "file", "file.before-gap"].map(|name| dir.path().join(name));
        for (text, is_complete, expected) in
            [("1", true, None), ("2", false, Some("1")), ("3", false, Some("1")), ("4", true, None)]
        {
            std::fs::write(&new, text).unwrap();
            replace_keeping_complete(&new, &file, is_complete).unwrap();
            assert_eq!(std::fs::read_to_string(&file).unwrap(), text);
            assert_eq!(std::fs::read_to_string(&kept).ok().as_deref(), expected);
        }
    }

    #[test]
    fn a_backup_brings_its_readings_unless_they_are_damaged() {
        let readings = "{\"a\":1}\n{\"b\":2}\n";
        let first = document(readings);
        let (found, body) = read(&format!("{first}\n{readings}")).unwrap();
        assert_eq!((found.bytes(), body.unwrap().text().unwrap()), (&*first, readings.as_bytes().to_vec()));
        let damaged = read(&format!("{first}\n{}", readings.replace('2', "3"))).unwrap_err().to_string();
        assert!(damaged.contains("its readings hash to"), "{damaged}");
        assert!(read(&first).unwrap().1.is_none(), "an exported checkpoint has no readings");
        let empty = document("");
        let (found, body) = read(&format!("{empty}\n")).unwrap();
        assert_eq!((found.bytes(), body.map(|body| body.hash())), (&*empty, found.header().body));
    }
}
