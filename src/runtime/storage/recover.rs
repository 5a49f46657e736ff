//! Creates a new cluster, offline, from the surviving store of an old one.

use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use crate::entropy;
use crate::storage::error::{OpenError, io_error};
use crate::storage::marks::Watermarks;
use crate::storage::read::store;
use crate::storage::tables::seal;
use crate::storage::{ReadError, STORE_FILE, Storage, WriteError, loss, open, tables};
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::roster::{Restore, Roster};
use sensorctl_core::data::state::entry::KeyedEntry;
use sensorctl_core::data::voters::VotersError;
use sensorctl_core::interface::hard_state::{HardState, HeldBody, Record};
use sensorctl_values::id::{ClusterId, GroupId, Index, NodeId, PersistSeq, RegionId, StoreId, Voter};
use sensorctl_values::time::Wall;

/// What a new cluster is made from.
pub struct Recovery<'a> {
    /// Its name.
    pub cluster: &'a str,
    /// Its first and only voter.
    pub node: &'a NodeId,
    /// That node's region.
    pub region: &'a RegionId,
    /// The old checkpoint that its genesis names as parent.
    pub from: &'a Document,
    /// The new cluster's members, if it is closed.
    pub roster: Roster,
}

/// What the roster records of a restore.
#[derive(Clone, Copy)]
pub struct Succession {
    pub now: Wall,
    /// True if the gateway has its former key on a new disk.
    pub has_new_disk: bool,
}

/// The result of a recovery.
pub struct Recovered {
    /// The new cluster.
    pub cluster: ClusterId,
    /// Readings carried over from the old checkpoint; `None` if they are not stored here.
    pub readings: Option<u64>,
    /// Where the old store is.
    pub set_aside: PathBuf,
}

/// Why no new cluster was made. The old store is where it was, unless the error says otherwise.
#[derive(Debug, thiserror::Error)]
pub enum RecoverError {
    /// The old store cannot be read.
    #[error(transparent)]
    Read(#[from] ReadError),
    /// The genesis cannot be made.
    #[error("the new genesis cannot be made: {0}")]
    Genesis(#[from] VotersError),
    /// The old store cannot be moved, or the new one not be made.
    #[error(transparent)]
    Open(#[from] OpenError),
    /// The new store cannot be written.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// The checkpoint names its rules by hash, and the store lacks them.
    #[error("the rules of this checkpoint are not held here; recover from a newer checkpoint, or from a backup")]
    NoRules,
    /// Nothing to move: the store is in memory.
    #[error("a store in memory cannot be recovered")]
    InMemory,
}

impl Storage {
    /// Renames the store in `dir`, if there is one, so that the node begins on an empty one.
    pub fn set_aside(dir: &Path) -> io::Result<Option<PathBuf>> {
        let path = dir.join(STORE_FILE);
        if path.exists() { open::set_aside(dir, &path, "old").map(Some) } else { Ok(None) }
    }

    /// Replaces this store by that of a new cluster, whose genesis names `from` as its parent and whose only voter is
    /// this node, under a new store id. `own` are this node's readings to carry over.
    /// With a `succession`, the other gateways of the old cluster follow (A10).
    ///
    /// # Errors
    /// [`RecoverError`]; the old store is never deleted.
    pub fn recover_as_successor(
        self,
        own: Vec<KeyedEntry>,
        mut recovery: Recovery<'_>,
        succession: Option<Succession>,
    ) -> Result<Recovered, RecoverError> {
        let dir = self.dir.clone().ok_or(RecoverError::InMemory)?;
        let header = recovery.from.header();
        let body = match header.body {
            Some(hash) => self.body(&hash)?,
            None => None,
        };
        let rules = match recovery.from.rules_body() {
            Some(hash) => Some(self.body(&hash)?.ok_or(RecoverError::NoRules)?),
            None => None,
        };
        let mark = self.clock_mark()?;

        let store = StoreId(entropy::bits());
        let voter = Voter { node: recovery.node.clone(), store };
        let voters = BTreeMap::from([(recovery.region.clone(), vec![voter])]);
        let genesis = Document::recovered_genesis(recovery.cluster, voters, recovery.from)?;
        let cluster = genesis.hash();
        if let Some(Succession { now, has_new_disk }) = succession {
            // The clock of a new machine may be behind.
            let after = recovery.roster.last_restore().map(|last| last.at).max(Some(header.taken_at.time.wall()));
            let at = now.max(after.unwrap_or_default() + Duration::from_millis(1));
            recovery.roster.merge([Restore { at, cluster, by: recovery.node.clone() }.note(has_new_disk)]);
        }

        let lock = self.lock.clone();
        drop(self);
        let path = dir.join(STORE_FILE);
        loss::record(&dir, "a restore was interrupted").map_err(|source| io_error(&dir, source))?;
        let set_aside = open::set_aside(&dir, &path, "old").map_err(|source| io_error(&dir, source))?;
        let fresh = open::create(&dir, &path, lock)?;
        fresh.set_identity(store)?;

        let group = GroupId::Region(recovery.region.clone());
        let mut records = vec![
            Record::Cluster(cluster),
            Record::Document(recovery.from.clone()),
            Record::Document(genesis),
            Record::Hard(group, HardState::new(cluster)),
        ];
        records.extend(mark.map(Record::ClockMark));
        records.extend(own.into_iter().map(Record::Own));
        records.extend(recovery.roster.into_lines().map(|(about, line)| Record::Roster(about, line)));
        records.extend(rules.map(Record::Body));
        let readings = body.as_ref().map(|_| header.counts.readings);
        if let Some(body) = body {
            let taken_at = header.taken_at.time.wall();
            let rules = recovery.from.rules_body();
            let stored = HeldBody { index: Index(0), taken_at, hash: body.hash(), global: None, rules };
            records.extend([Record::Body(body), Record::KeepBody(stored)]);
        }

        fresh.commit(vec![(PersistSeq(1), records)])?;
        fresh.seal_journal()?;
        fresh.end_loss().map_err(|source| io_error(&dir, source))?;
        Ok(Recovered { cluster, readings, set_aside })
    }

    fn clock_mark(&self) -> Result<Option<sensorctl_core::data::hlc::Hlc>, ReadError> {
        use redb::{ReadableDatabase, ReadableTable};
        let read = self.db().begin_read().map_err(store)?;
        let meta = read.open_table(tables::META).map_err(store)?;
        let far = meta.get(tables::CLOCK_MARK).map_err(store)?;
        let near = meta.get(tables::CLOCK_NEAR).map_err(store)?;
        Watermarks::recover(far.as_ref().map(|far| far.value()), near.as_ref().map(|near| near.value()))
            .map_err(ReadError::corrupt)
    }

    fn set_identity(&self, id: StoreId) -> Result<(), WriteError> {
        let write = || -> Result<(), redb::Error> {
            let write = self.db().begin_write()?;
            write.open_table(tables::META)?.insert(tables::STORE_ID, &seal(&id)[..])?;
            Ok(write.commit()?)
        };
        write().map_err(|error| self.write_error(&error))
    }
}
