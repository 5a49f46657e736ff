//! The file that a backup replaces, as a source of what the cluster cannot give.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufReader};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::lineage;
use crate::backup_file::{BackupError, BackupTime, read, read_at, read_with_offsets};
use crate::client::Client;
use crate::error::CliError;
use crate::print::output::print_note;
use sensorctl_api::events::Event;
use sensorctl_api::fleet::RosterBackup;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::interface::keeping::{Block, Keep};
use sensorctl_core::interface::message::history::HistoryReturn;
use sensorctl_values::id::{ChainId, GroupId, Hash, RegionId, StoreId};

/// Whose history a backup has, also after the ledger was lost: the keys and stores of the gateways.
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

    fn is_related_to(&self, other: &Self) -> bool {
        !self.keys.is_disjoint(&other.keys) || !self.stores.is_disjoint(&other.stores)
    }
}

/// The earlier backups at a path, the newest first.
#[derive(Default)]
pub(super) struct PreviousBackups {
    files: Vec<Backup>,
    /// Why the file at the path must not be overwritten.
    objection: Option<String>,
}

/// An earlier backup. Only the positions of its parts are in memory.
struct Backup {
    file: BufReader<File>,
    /// False for a file beside the one that is replaced.
    is_replaced: bool,
    identity: ClusterIdentity,
    checkpoint: Document,
    has_key: bool,
    events: Vec<Event>,
    regions: BTreeMap<RegionId, RegionSection>,
}

/// The history of one region in a file.
#[derive(Default)]
struct RegionSection {
    chains: BTreeMap<ChainId, BTreeMap<u64, BlockLocation>>,
    tail_offsets: Vec<u64>,
    times: Vec<BackupTime>,
}

#[derive(Clone, Copy)]
struct BlockLocation {
    id: Hash,
    offset: u64,
    is_lost: bool,
}

/// A block of an earlier backup.
pub(super) struct PreviousBlock {
    pub block: Block,
    /// True if it has no payload although retention had not deleted that.
    pub is_lost: bool,
}

impl PreviousBackups {
    /// Reads the file at `path`, and the one that earlier releases kept beside it.
    pub(super) fn open(path: &Path, cluster: &ClusterIdentity) -> Self {
        let mut previous = Self::default();
        match Backup::open_related(path, cluster) {
            Ok(backup) => previous.files.extend(backup),
            Err(why) => previous.objection = Some(why),
        }
        let beside = with_suffix(path, ".before-gap");
        match Backup::open_related(&beside, cluster) {
            Ok(backup) => previous.files.extend(backup.map(|backup| Backup { is_replaced: false, ..backup })),
            Err(why) => print_note(&format!("{} is not used: {why}", beside.display())),
        }
        previous
    }

    /// For a new backup that has no history, and so copies nothing.
    pub(super) fn without_history(path: &Path) -> Self {
        match Backup::open(path) {
            Ok(backup) => {
                let has_history = backup.as_ref().is_some_and(|backup| !backup.regions.is_empty());
                let objection = has_history.then(|| "it has a history, unlike the new one".to_owned());
                Self { files: backup.into_iter().collect(), objection }
            }
            Err(why) => Self { files: Vec::new(), objection: Some(why) },
        }
    }

    /// Compares the replaced file with the new one's checkpoint, and with whether that file `has_key`.
    pub(super) async fn compare_ledger_and_key(
        &mut self,
        client: &Client,
        checkpoint: &Document,
        has_key: bool,
    ) -> Result<(), CliError> {
        let Some(replaced) = self.files.iter().find(|backup| backup.is_replaced) else { return Ok(()) };
        if !lineage::continues(client, checkpoint, &replaced.checkpoint).await? {
            self.objection = Some("it has the checkpoint and rules of another ledger".to_owned());
        } else if replaced.has_key && !has_key {
            self.objection = Some("it has the hub's private key, unlike the new one".to_owned());
        }
        Ok(())
    }

    /// Renames the file at `path` if it may have something that the new backup lacks.
    pub(super) fn set_aside_if_needed(&self, path: &Path) -> io::Result<()> {
        let Some(why) = &self.objection else { return Ok(()) };
        let mut names = (1..).map(|number| with_suffix(path, &format!(".old-{number}")));
        let aside = names.find(|name| name.symlink_metadata().is_err()).expect("an unused suffix exists");
        fs::rename(path, &aside)?;
        print_note(&format!("the former {} is kept as {}: {why}", path.display(), aside.display()));
        Ok(())
    }

    /// The record of a region's alarms in the replaced file.
    pub(super) fn events(&self, region: &RegionId) -> Vec<Event> {
        let group = GroupId::Region(region.clone());
        let replaced = self.files.iter().find(|backup| backup.is_replaced && backup.checkpoint.header().group == group);
        replaced.map(|backup| backup.events.clone()).unwrap_or_default()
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

    /// The backup times of a region's gateways, from the newest file that has some.
    pub(super) fn times(&self, region: &RegionId) -> Vec<BackupTime> {
        let mut sections = self.sections(region).filter(|section| !section.times.is_empty());
        let mut times = sections.next().map(|section| section.times.clone()).unwrap_or_default();
        // An older file may have a disk that was lost since.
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

    /// The best copy of a block that `is_acceptable`.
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

    /// Compares the replaced file with the ids that the new one has for a chain. They differ if a gateway has lost the
    /// end of its chain and continued it, and no file can hold both.
    pub(super) fn compare(&mut self, region: &RegionId, chain: &ChainId, written: &BTreeMap<u64, Hash>) {
        let replaced = self.files.iter().filter(|backup| backup.is_replaced);
        let mut blocks = replaced.filter_map(|backup| backup.regions.get(region)?.chains.get(chain)).flatten();
        if blocks.any(|(number, location)| written.get(number) != Some(&location.id)) {
            self.objection = Some(format!("it has blocks of {} in place of which the cluster has others", chain.node));
        }
    }

    fn sections(&self, region: &RegionId) -> impl Iterator<Item = &RegionSection> {
        self.files.iter().filter_map(move |backup| backup.regions.get(region))
    }
}

impl Backup {
    fn open_related(path: &Path, cluster: &ClusterIdentity) -> Result<Option<Self>, String> {
        match Self::open(path)? {
            Some(backup) if !backup.identity.is_related_to(cluster) => Err("it is of another cluster".to_owned()),
            backup => Ok(backup),
        }
    }

    /// `None` if there is no file, or an empty one.
    fn open(path: &Path) -> Result<Option<Self>, String> {
        if !fs::metadata(path).is_ok_and(|file| file.is_file() && file.len() > 0) {
            return Ok(None);
        }
        Self::read(path).map(Some).map_err(|why| format!("it is not a complete backup: {why}"))
    }

    fn read(path: &Path) -> Result<Self, BackupError> {
        let file = BufReader::new(File::open(path).map_err(BackupError::Io)?);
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
        Ok(Self { file, is_replaced: true, identity, checkpoint, has_key, events: contents.events, regions })
    }

    fn locate_block(&self, region: &RegionId, chain: &ChainId, number: u64) -> Option<BlockLocation> {
        self.regions.get(region)?.chains.get(chain)?.get(&number).copied()
    }
}

pub(super) fn with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(suffix);
    name.into()
}
