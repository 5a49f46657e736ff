//! `sensorctl backup` and `restore`: a checkpoint with its readings in one file.
//!
//! The first line is the checkpoint's document, whose SHA-256 is its hash. The other lines are its readings, whose
//! SHA-256 stands in the document as `body`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde::Serialize;

use crate::backup_file::read;
use crate::context::Context;
use crate::error::CliError;
use crate::print::output;
use crate::print::output::{Column, number, text};
use crate::values;
use crate::verbs::cluster::{ClusterName, recover};
use sensorctl_runtime::file;
use sensorctl_shell::api::model::Latest;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Args)]
pub struct BackupArgs {
    /// File to write
    #[arg(value_parser = values::path())]
    file: PathBuf,
}

#[derive(Args)]
pub struct RestoreArgs {
    /// File that `sensorctl backup` has written
    #[arg(value_parser = values::path())]
    file: PathBuf,
    /// On a machine of a real cluster: configuration of the gateway to begin with
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    #[command(flatten)]
    named: ClusterName,
}

#[derive(Serialize)]
struct BackupSummary {
    schema: &'static str,
    file: String,
    group: String,
    index: u64,
    hash: String,
    readings: u64,
}

const COLUMNS: &[Column<BackupSummary>] = &[
    text("file", |written| written.file.clone()),
    text("ledger", |written| written.group.clone()),
    number("checkpoint", |written| written.index.to_string()),
    number("readings", |written| written.readings.to_string()),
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
    // Only this gateway is sure to have both: another one may be a moment behind.
    let mut bytes = client.get_bytes(&format!("/v1/documents/{}", latest.hash), TIMEOUT).await?;
    bytes.push(b'\n');
    bytes.extend(client.get_bytes(&format!("/v1/checkpoints/{}/body", latest.hash), TIMEOUT).await?);
    let written = BackupSummary {
        schema: "sensorctl/backup/v1",
        file: args.file.display().to_string(),
        group: latest.group,
        index: latest.index,
        hash: latest.hash,
        readings: latest.readings,
    };
    read(&String::from_utf8_lossy(&bytes))
        .and_then(|(document, _)| match document.hash().to_string() == written.hash {
            true => Ok(()),
            false => Err("it is another checkpoint than the one that was asked for".to_owned()),
        })
        .map_err(|why| CliError::failed(format!("the gateway's answer is damaged: {why}")))?;
    file::replace(&args.file, &bytes)
        .map_err(|error| CliError::because(format!("cannot write {}", args.file.display()), &error))?;
    output::print(cx.format, &written, std::slice::from_ref(&written), COLUMNS)
}

pub fn restore(cx: &Context, args: RestoreArgs) -> Result<(), CliError> {
    let text = std::fs::read_to_string(&args.file)
        .map_err(|error| CliError::because(format!("cannot read {}", args.file.display()), &error))?;
    match read(&text) {
        Ok((_, Some(_))) => recover::from_file(cx, &args.file, args.config, args.named),
        Ok((_, None)) => Err(CliError::failed(format!("{} has no readings", args.file.display()))
            .hint("`sensorctl cluster recover --from FILE` begins with a checkpoint alone")),
        Err(why) => Err(CliError::failed(format!("{} is no whole backup: {why}", args.file.display()))),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use sensorctl_core::id::{Hash, NodeId, RegionId, StoreId, Voter};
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
    fn a_backup_brings_its_readings_unless_they_are_damaged() {
        let readings = "{\"a\":1}\n{\"b\":2}\n";
        let first = document(readings);
        let (found, body) = read(&format!("{first}\n{readings}")).unwrap();
        assert_eq!((found.bytes(), body.unwrap().text().unwrap()), (&*first, readings.as_bytes().to_vec()));
        let damaged = read(&format!("{first}\n{}", readings.replace('2', "3"))).unwrap_err();
        assert!(damaged.contains("its readings hash to"), "{damaged}");
        assert!(read(&first).unwrap().1.is_none(), "an exported checkpoint has no readings");
    }
}
