//! The file that a backup replaces. It supplies what the cluster can no longer give. If it has something that the new
//! file cannot hold, it is renamed instead of overwritten: see [`KeepReason`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::lineage;
use crate::backup_file::{AlarmRecord, BackupError, BackupTime, read, read_at, read_with_offsets};
use crate::client::Client;
use crate::error::CliError;
use crate::print::output::print_note;
use sensorctl_api::fleet::RosterBackup;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::interface::keeping::{Block, Keep};
use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_values::id::{ChainId, GroupId, Hash, NodeId, RegionId, StoreId};

/// Identifies a cluster by the keys and stores of its gateways, which stay the same even if the ledger is lost.
pub(super) struct ClusterIdentity {
    keys: BTreeSet<Hash>,
    stores: BTreeSet<StoreId>,
}

impl ClusterIdentity {
    pub(super) fn new(
        checkpoint: &Document,
        roster: Option<&RosterBackup>,
        stores: impl IntoIterator<Item = StoreId>,
    ) -> Self {
        let lines = roster.into_iter().flat_map(|roster| &roster.lines);
        Self {
            keys: lines.filter(|(_, line)| line.assignment().is_some()).map(|(key, _)| *key).collect(),
            stores: checkpoint.header().voters.iter().map(|voter| voter.store).chain(stores).collect(),
        }
    }

    /// True if the two share a key or a store, and so are the same cluster.
    fn is_related_to(&self, other: &Self) -> bool {
        !self.keys.is_disjoint(&other.keys) || !self.stores.is_disjoint(&other.stores)
    }
}

/// The earlier backups at a path, the newest first.
pub(super) struct PreviousBackups {
    files: Vec<Backup>,
    /// Set when the files are opened, and never changed.
    unused_because: Option<KeepReason>,
}

/// Why the file at the path must not be overwritten.
#[derive(Clone)]
pub(super) enum KeepReason {
    /// The file cannot be read as a backup, because of this error.
    Unreadable(String),
    OtherCluster,
    OtherLedger,
    /// The file has a history, and the new backup has none.
    HasHistory,
    /// The file has the hub's private key, and the new backup does not.
    HasKey,
    /// The file and the cluster have different branches of a chain of this gateway.
    ForkedChain(NodeId),
}

impl fmt::Display for KeepReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreadable(error) => write!(f, "it is not a complete backup: {error}"),
            Self::OtherCluster => f.write_str("it is of another cluster"),
            Self::OtherLedger => f.write_str("it has the checkpoint and rules of another ledger"),
            Self::HasHistory => f.write_str("it has a history, unlike the new one"),
            Self::HasKey => f.write_str("it has the hub's private key, unlike the new one"),
            Self::ForkedChain(node) => write!(f, "it has blocks of {node} in place of which the cluster has others"),
        }
    }
}

/// An earlier backup. Its blocks and tails stay in the file, and only their byte offsets are in memory.
struct Backup {
    file: BufReader<File>,
    /// True for the file that the new backup replaces, false for `PATH.before-gap`.
    is_replaced: bool,
    identity: ClusterIdentity,
    checkpoint: Document,
    /// True if the file has the hub's private key.
    has_key: bool,
    records: BTreeMap<RegionId, AlarmRecord>,
    regions: BTreeMap<RegionId, RegionSection>,
}

/// The history of one region in a file.
#[derive(Default)]
struct RegionSection {
    chains: BTreeMap<ChainId, BTreeMap<u64, BlockLocation>>,
    tail_offsets: Vec<u64>,
    times: Vec<BackupTime>,
}

/// Where a block is in a file.
#[derive(Clone, Copy)]
struct BlockLocation {
    id: Hash,
    offset: u64,
    /// See [`PreviousBlock::is_lost`].
    is_lost: bool,
}

/// A block of an earlier backup.
pub(super) struct PreviousBlock {
    pub block: Block,
    /// True if the block's payload is missing because of damage, and not because retention had deleted it.
    pub is_lost: bool,
}

impl PreviousBackups {
    /// Reads the file at `path`, and `PATH.before-gap`, which release 0.1.1 kept beside it.
    pub(super) fn open(path: &Path, cluster: &ClusterIdentity) -> Self {
        let (mut files, unused_because) = match Backup::open_related(path, cluster) {
            Ok(backup) => (Vec::from_iter(backup), None),
            Err(reason) => (Vec::new(), Some(reason)),
        };

        let beside = with_suffix(path, ".before-gap");
        match Backup::open_related(&beside, cluster) {
            Ok(backup) => files.extend(backup.map(|backup| Backup { is_replaced: false, ..backup })),
            Err(reason) => print_note(&format!("{} is not used: {reason}", beside.display())),
        }
        Self { files, unused_because }
    }

    /// Reads the file at `path` for a new backup that has no history, and so copies nothing.
    pub(super) fn without_history(path: &Path) -> Self {
        match Backup::open(path) {
            Ok(backup) => {
                let has_history = backup.as_ref().is_some_and(|backup| !backup.regions.is_empty());
                Self { files: Vec::from_iter(backup), unused_because: has_history.then_some(KeepReason::HasHistory) }
            }
            Err(reason) => Self { files: Vec::new(), unused_because: Some(reason) },
        }
    }

    /// Why the contents of the file at the path are not copied into the new backup, if they are not.
    pub(super) fn unused_because(&self) -> Option<KeepReason> {
        self.unused_because.clone()
    }

    /// The reason to keep the replaced file, if the new backup's `checkpoint` does not continue that file's ledger, or
    /// only that file has the hub's key. `has_key` tells whether the new backup has the key.
    pub(super) async fn ledger_or_key_conflict(
        &self,
        client: &Client,
        checkpoint: &Document,
        has_key: bool,
    ) -> Result<Option<KeepReason>, CliError> {
        let Some(replaced) = self.replaced() else { return Ok(None) };
        if !lineage::continues(client, checkpoint, &replaced.checkpoint).await? {
            return Ok(Some(KeepReason::OtherLedger));
        }

        let would_lose_key = replaced.has_key && !has_key;
        Ok(would_lose_key.then_some(KeepReason::HasKey))
    }

    /// True if the replaced file has a block of `chain` that is not among the ids `written` to the new backup. That
    /// happens if a gateway has lost the end of its chain and continued it. No file can hold both branches.
    pub(super) fn is_forked(&self, region: &RegionId, chain: &ChainId, written: &BTreeMap<u64, Hash>) -> bool {
        let blocks = self.replaced().and_then(|backup| backup.regions.get(region)?.chains.get(chain));
        blocks.into_iter().flatten().any(|(number, location)| written.get(number) != Some(&location.id))
    }

    /// The record of a region's alarms in the replaced file.
    pub(super) fn record(&self, region: &RegionId) -> AlarmRecord {
        self.replaced().and_then(|backup| backup.records.get(region)).cloned().unwrap_or_default()
    }

    pub(super) fn regions(&self) -> BTreeSet<RegionId> {
        self.files.iter().flat_map(|backup| backup.regions.keys().cloned()).collect()
    }

    /// The numbers of the blocks of each chain.
    pub(super) fn chains(&self, region: &RegionId) -> BTreeMap<ChainId, BTreeSet<u64>> {
        let mut all = BTreeMap::<ChainId, BTreeSet<u64>>::new();
        for (chain, blocks) in self.sections(region).flat_map(|section| &section.chains) {
            all.entry(chain.clone()).or_default().extend(blocks.keys());
        }
        all
    }

    /// For each gateway of a region, the time until which it is backed up, from the newest file that has such times.
    pub(super) fn times(&self, region: &RegionId) -> Vec<BackupTime> {
        let mut sections = self.sections(region).filter(|section| !section.times.is_empty());
        let mut times = sections.next().map(|section| section.times.clone()).unwrap_or_default();
        // The older file may have the time of a disk that its gateway has lost since.
        for time in sections.flat_map(|section| &section.times) {
            if !times.iter().any(|known| known.node == time.node && known.until == time.until) {
                times.push(BackupTime { is_former: true, ..time.clone() });
            }
        }
        times
    }

    pub(super) fn tails(&mut self, region: &RegionId) -> io::Result<Vec<HistoryReturn>> {
        let mut tails = Vec::new();
        for Backup { file, regions, .. } in &mut self.files {
            for offset in regions.get(region).into_iter().flat_map(|section| &section.tail_offsets) {
                if let Keep::Copy { chain, segments } = read_at(file, *offset)? {
                    tails.push(HistoryReturn { chain, segments });
                }
            }
        }
        Ok(tails)
    }

    /// Reads a block that `is_acceptable` accepts. A copy whose payload is not lost is preferred.
    pub(super) fn block(
        &mut self,
        region: &RegionId,
        chain: &ChainId,
        number: u64,
        is_acceptable: impl Fn(&Block) -> bool,
    ) -> io::Result<Option<PreviousBlock>> {
        let mut found = None;
        for backup in &mut self.files {
            let Some(location) = backup.locate_block(region, chain, number) else { continue };
            if let Keep::Block(block) = read_at(&mut backup.file, location.offset)?
                && is_acceptable(&block)
            {
                found = Some(PreviousBlock { block: Arc::unwrap_or_clone(block), is_lost: location.is_lost });
                if !location.is_lost {
                    break;
                }
            }
        }
        Ok(found)
    }

    /// The file that the new backup replaces, if it was read.
    fn replaced(&self) -> Option<&Backup> {
        self.files.iter().find(|backup| backup.is_replaced)
    }

    fn sections(&self, region: &RegionId) -> impl Iterator<Item = &RegionSection> {
        self.files.iter().filter_map(move |backup| backup.regions.get(region))
    }
}

impl Backup {
    /// Like [`open`](Self::open), but refuses a backup of another cluster.
    fn open_related(path: &Path, cluster: &ClusterIdentity) -> Result<Option<Self>, KeepReason> {
        match Self::open(path)? {
            Some(backup) if !backup.identity.is_related_to(cluster) => Err(KeepReason::OtherCluster),
            backup => Ok(backup),
        }
    }

    /// `None` if there is no file, or an empty one.
    fn open(path: &Path) -> Result<Option<Self>, KeepReason> {
        if !fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() > 0) {
            return Ok(None);
        }
        Self::read(path).map(Some).map_err(|error| KeepReason::Unreadable(error.to_string()))
    }

    fn read(path: &Path) -> Result<Self, BackupError> {
        let file = BufReader::new(File::open(path).map_err(BackupError::Io)?);
        // The key `None` stands for the history before any region line, which is of the checkpoint's own region.
        let mut sections = BTreeMap::<Option<RegionId>, RegionSection>::new();
        let mut stores = BTreeSet::new();
        let contents = read_with_offsets(path, |region, item, offset| {
            let section = sections.entry(region.cloned()).or_default();
            if let Keep::Block(block) = item {
                stores.insert(block.header.store);
                let location = BlockLocation { id: block.header.id(), offset, is_lost: false };
                section.chains.entry(block.chain()).or_default().insert(block.header.number, location);
            } else {
                section.tail_offsets.push(offset);
            }
            Ok(())
        })?;

        let (checkpoint, _) = read(&contents.checkpoint)?;
        let GroupId::Region(home) = &checkpoint.header().group else { return Err(BackupError::NoBody) };
        for (region, header) in &contents.lost_blocks {
            let chain = ChainId { node: header.node.clone(), store: header.store };
            let blocks = sections.get_mut(region).and_then(|section| section.chains.get_mut(&chain));
            if let Some(location) = blocks.and_then(|blocks| blocks.get_mut(&header.number)) {
                location.is_lost = true;
            }
        }

        let mut regions = BTreeMap::new();
        if contents.has_history {
            for region in contents.regions.iter().cloned().map(Some).chain([None]) {
                let times = contents.times(region.as_ref(), &checkpoint);
                let section = RegionSection { times, ..sections.remove(&region).unwrap_or_default() };
                regions.entry(region.unwrap_or_else(|| home.clone())).or_insert(section);
            }
        }

        let identity = ClusterIdentity::new(&checkpoint, contents.roster.as_ref(), stores);
        let has_key = contents.roster.is_some_and(|roster| roster.key.is_some());
        let mut records = contents.records;
        records.insert(home.clone(), AlarmRecord { events: contents.events, ..AlarmRecord::default() });
        Ok(Self { file, is_replaced: true, identity, checkpoint, has_key, records, regions })
    }

    fn locate_block(&self, region: &RegionId, chain: &ChainId, number: u64) -> Option<BlockLocation> {
        self.regions.get(region)?.chains.get(chain)?.get(&number).copied()
    }
}

/// Renames the file at `path` to the first unused `PATH.old-N`, and tells the user why.
pub(super) fn set_aside(path: &Path, reason: &KeepReason) -> io::Result<()> {
    let mut names = (1..).map(|number| with_suffix(path, &format!(".old-{number}")));
    let aside = names.find(|name| name.symlink_metadata().is_err()).expect("an unused suffix exists");
    fs::rename(path, &aside)?;
    print_note(&format!("the former {} is kept as {}: {reason}", path.display(), aside.display()));
    Ok(())
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
