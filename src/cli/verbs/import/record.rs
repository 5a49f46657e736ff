//! The record of an import: its file, its channels and their periods, its position among the imports, and what it has
//! replaced.
//!
//! It is in the client's home folder, beside the import's `Overlap`. Version 0.2.0 has saved only that.

use std::collections::BTreeMap;
use std::fs;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

use crate::client::Client;
use crate::client::home::{read_json, write_json};
use crate::context::Context;
use crate::error::CliError;
use crate::verbs::import::DISK_TIMEOUT;
use crate::verbs::import::plan::Plan;
use crate::verbs::import::replaced::Replaced;
use sensorctl_api::endpoints;
use sensorctl_formats::names::digest;

const SUFFIX: &str = ".import.json";

/// The gateway that a table is imported into.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Destination {
    /// Absent if the client may only write.
    cluster: Option<String>,
    node: String,
}

/// One import of a table into a gateway.
#[derive(Serialize, Deserialize)]
pub(super) struct Record {
    destination: Destination,
    /// The table's file, at the time of the import.
    pub file: String,
    /// Higher for a later import, whatever the clock did. 0 for one that was never saved.
    order: u64,
    pub is_undone: bool,
    /// For each channel, the times of its first and last row, in milliseconds since 1970.
    periods: BTreeMap<String, RangeInclusive<i64>>,
    #[serde(skip)]
    path: PathBuf,
}

impl Destination {
    pub(super) async fn of(client: &Client, node: &str) -> Self {
        let status = client.get(&endpoints::STATUS, DISK_TIMEOUT).await;
        Self { cluster: status.ok().map(|status| status.cluster.name), node: node.to_owned() }
    }

    /// Gateways of different clusters often have the same name.
    fn may_be(&self, other: &Self) -> bool {
        let clusters = self.cluster.as_ref().zip(other.cluster.as_ref());
        self.node == other.node && clusters.is_none_or(|(own, other)| own == other)
    }
}

impl Record {
    /// The saved record of this table and gateway, or else a new one.
    pub(super) fn of(cx: &Context, destination: &Destination, file: &Path, plan: &Plan) -> Self {
        let cluster = digest(destination.cluster.as_deref().unwrap_or_default());
        let path = cx.home.imports_dir().join(format!("{}-{cluster}{SUFFIX}", plan.digest(&destination.node)));
        let saved = Self::load(&path);
        Self {
            destination: destination.clone(),
            file: std::path::absolute(file).as_deref().unwrap_or(file).display().to_string(),
            order: saved.as_ref().map_or(0, |saved| saved.order),
            is_undone: saved.is_some_and(|saved| saved.is_undone),
            periods: plan.periods(),
            path,
        }
    }

    /// Whether it was saved, and not undone since.
    pub(super) fn is_in_effect(&self) -> bool {
        self.order > 0 && !self.is_undone
    }

    /// The readings that the import has replaced.
    ///
    /// # Errors
    /// If their file is damaged.
    pub(super) fn replaced(&self) -> Result<Replaced, CliError> {
        Replaced::load(&self.replaced_path())
    }

    /// Saves it as the latest import, before any reading is written.
    pub(super) fn save_as_latest(&mut self, replaced: &Replaced) -> Result<(), CliError> {
        self.order = self.others().map(|other| other.order).max().unwrap_or(0).saturating_add(1);
        self.is_undone = false;
        write_json(&self.path, self)?;
        replaced.save(&self.replaced_path())
    }

    /// Saves that it is undone. It keeps its position, so that a second `--undo` leaves later imports alone too.
    pub(super) fn save_as_undone(&mut self) -> Result<(), CliError> {
        self.is_undone = true;
        write_json(&self.path, self)?;
        Replaced::default().save(&self.replaced_path())
    }

    /// The latest import after this one that has rows in the period of one of its channels, and that channel.
    pub(super) fn later_overlap(&self) -> Option<(Self, &str)> {
        let later = self.others().filter(|other| other.is_in_effect() && other.order > self.order);
        let overlapping = later.filter_map(|other| {
            let channel = self.shared_channel(&other)?;
            Some((other, channel))
        });
        overlapping.max_by_key(|(other, _)| other.order)
    }

    fn shared_channel(&self, other: &Self) -> Option<&str> {
        if !self.destination.may_be(&other.destination) {
            return None;
        }

        let shared = self.periods.iter().find(|(channel, own)| {
            other.periods.get(*channel).is_some_and(|other| own.start() <= other.end() && other.start() <= own.end())
        });
        shared.map(|(channel, _)| channel.as_str())
    }

    /// The records of the imports of other tables.
    fn others(&self) -> impl Iterator<Item = Self> {
        let entries = self.path.parent().and_then(|dir| fs::read_dir(dir).ok()).into_iter().flatten().flatten();
        let paths = entries.map(|entry| entry.path()).filter(|path| path.to_string_lossy().ends_with(SUFFIX));
        paths.filter(|path| table_of(path) != table_of(&self.path)).filter_map(|path| Self::load(&path))
    }

    fn load(path: &Path) -> Option<Self> {
        read_json(path).ok().flatten()
    }

    /// They have a file of their own, since each import reads all records.
    fn replaced_path(&self) -> PathBuf {
        self.path.with_extension("replaced.json")
    }
}

/// The digest of the table in the name of a record.
fn table_of(path: &Path) -> Option<&str> {
    Some(path.file_name()?.to_str()?.split_once('-')?.0)
}
