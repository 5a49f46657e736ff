//! Opens a data directory and recovers a node's state.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use redb::{Database, DatabaseError, ReadableDatabase, ReadableTable};

use crate::file::if_exists;
use crate::storage::error::{OpenError, OpenFailure, io_error, open_failure};
use crate::storage::journal::Journal;
use crate::storage::layout::LAYOUT_FILE;
use crate::storage::marks::Watermarks;
use crate::storage::tables::{Corrupt, seal, unseal};
use crate::storage::unsynced::Unsynced;
use crate::storage::{Depth, Medium, STORE_FILE, Storage, loss, tables};
use crate::{entropy, file, guard};
use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::roster::{Line, Roster};
use sensorctl_core::interface::hard_state::{HardState, HeldBody, Position, Recovered, StoreIdentity};
use sensorctl_values::id::{ClusterId, GroupId, Hash, Index, NameError, StoreId};
use sensorctl_values::vec_map::VecSet;

/// Bytes of pages that a store keeps in memory.
const CACHE_BYTES: usize = 4 * 1024 * 1024;
const LOCK_FILE: &str = "lock";

/// A store and its recovered state.
pub struct Opened {
    /// The store, ready for writes.
    pub storage: Storage,
    /// The store's identity.
    pub identity: StoreIdentity,
    /// The state that the node resumes from.
    pub recovered: Recovered,
    /// Where a corrupt store was moved, and what was wrong with it (C11).
    pub set_aside: Option<(PathBuf, String)>,
}

impl Storage {
    /// Opens or creates the store in `dir` and recovers the node's state.
    ///
    /// A store that is corrupt is renamed, not deleted, and replaced by a fresh one: see [`Opened::set_aside`].
    ///
    /// # Errors
    /// [`OpenError`] if the directory is in use, not writable, full, or written by a newer version.
    pub fn open(dir: &Path) -> Result<Opened, OpenError> {
        Self::open_to(dir, Depth::Disk)
    }

    /// Like `open`, with this durability.
    pub fn open_to(dir: &Path, depth: Depth) -> Result<Opened, OpenError> {
        crate::file::create_private_dir(dir).map_err(|error| io_error(dir, error))?;
        let lock = Arc::new(lock(dir)?);
        let path = dir.join(STORE_FILE);

        let attempt = guard::opening_store(|| open_store(dir, &path, depth, &lock));
        match attempt.unwrap_or_else(|why| Err(OpenFailure::Corrupt(format!("reading it fails: {why}")))) {
            Ok(opened) => Ok(opened),
            Err(OpenFailure::Fatal(error)) => Err(error),
            Err(OpenFailure::Corrupt(why)) => {
                loss::record(dir, &why).map_err(|error| io_error(dir, error))?;
                let aside = set_aside(dir, &path, "corrupt").map_err(|error| io_error(dir, error))?;
                match open_store(dir, &path, depth, &lock) {
                    Ok(opened) => Ok(Opened { set_aside: Some((aside, why)), ..opened }),
                    Err(OpenFailure::Fatal(error)) => Err(error),
                    Err(OpenFailure::Corrupt(why)) => Err(OpenError::Store { dir: dir.to_owned(), why }),
                }
            }
        }
    }

    /// A store that lives in memory and dies with the process: for benchmarks and tests.
    pub fn in_memory() -> Opened {
        let storage = Self::new(Medium::Memory(Mutex::default()), None, None);
        let identity = StoreIdentity { id: StoreId(entropy::bits()), fresh: true };
        Opened { storage, identity, recovered: Recovered::default(), set_aside: None }
    }

    /// Reads the identity, or writes one into an empty store.
    fn claim(&self, dir: &Path) -> Result<StoreIdentity, OpenFailure> {
        if let Some(id) = self.stored_identity(dir)? {
            return Ok(StoreIdentity { id, fresh: false });
        }
        if loss::had_store(dir) {
            return Err(OpenFailure::Corrupt("its file is gone or empty".into()));
        }

        let id = StoreId(entropy::bits());
        self.create_tables(id).map_err(|error| open_failure(dir, error))?;
        Ok(StoreIdentity { id, fresh: true })
    }

    /// The id in the store; `None` if the store is empty. Refuses a newer layout.
    fn stored_identity(&self, dir: &Path) -> Result<Option<StoreId>, OpenFailure> {
        let read = self.db().begin_read().map_err(|error| open_failure(dir, error))?;
        let meta = match read.open_table(tables::META) {
            Ok(meta) => meta,
            Err(redb::TableError::TableDoesNotExist(_)) => return Ok(None),
            Err(error) => return Err(open_failure(dir, error)),
        };

        let format = meta.get(tables::FORMAT).map_err(|error| open_failure(dir, error))?;
        let format: Option<u32> = format.map(|v| unseal("layout", v.value())).transpose()?;
        if let Some(found) = format.filter(|found| *found > tables::FORMAT_VERSION) {
            let dir = dir.to_owned();
            let known = tables::FORMAT_VERSION;
            return Err(OpenFailure::Fatal(OpenError::Newer { dir, found, known }));
        }

        let id = meta.get(tables::STORE_ID).map_err(|error| open_failure(dir, error))?;
        Ok(id.map(|v| unseal("store id", v.value())).transpose()?)
    }

    /// Writes the layout, the id and the empty tables of a new store, in one commit.
    fn create_tables(&self, id: StoreId) -> Result<(), redb::Error> {
        let write = self.db().begin_write()?;
        {
            let mut meta = write.open_table(tables::META)?;
            for (name, value) in [(tables::FORMAT, seal(&tables::FORMAT_VERSION)), (tables::STORE_ID, seal(&id))] {
                meta.insert(name, &value[..])?;
            }

            write.open_table(tables::HARD)?;
            write.open_table(tables::DOCUMENTS)?;
            write.open_table(tables::BODIES)?;
            write.open_table(tables::LEDGER)?;
            write.open_table(tables::HELD)?;
            write.open_table(tables::OWN)?;
        }
        Ok(write.commit()?)
    }

    pub(super) fn roster(&self, dir: &Path) -> Result<Roster, OpenFailure> {
        let read = self.db().begin_read().map_err(|error| open_failure(dir, error))?;
        let meta = read.open_table(tables::META).map_err(|error| open_failure(dir, error))?;

        let mut roster = Roster::default();
        for item in meta.range(tables::ROSTER..).map_err(|error| open_failure(dir, error))? {
            let (name, line) = item.map_err(|error| open_failure(dir, error))?;
            let Some(about) = name.value().strip_prefix(tables::ROSTER) else { break };
            let about =
                about.parse().map_err(|error: NameError| Corrupt { what: "roster".into(), why: error.to_string() })?;
            roster.merge([(about, unseal::<Line>("roster", line.value())?)]);
        }
        Ok(roster)
    }

    /// Reads the node's persisted state.
    fn recover(&self, dir: &Path) -> Result<Recovered, OpenFailure> {
        let read = self.db().begin_read().map_err(|error| open_failure(dir, error))?;
        let mut recovered = Recovered::default();

        let meta = read.open_table(tables::META).map_err(|error| open_failure(dir, error))?;
        let cluster = meta.get(tables::CLUSTER).map_err(|error| open_failure(dir, error))?;
        recovered.cluster = cluster.map(|v| unseal::<ClusterId>("cluster id", v.value())).transpose()?;
        let far = meta.get(tables::CLOCK_MARK).map_err(|error| open_failure(dir, error))?;
        let near = meta.get(tables::CLOCK_NEAR).map_err(|error| open_failure(dir, error))?;
        let mark = Watermarks::recover(far.as_ref().map(|far| far.value()), near.as_ref().map(|near| near.value()))?;
        recovered.clock_mark = mark.unwrap_or_default();
        let seen = meta.get(tables::LAST_SEEN).map_err(|error| open_failure(dir, error))?;
        // Addresses are hints: damaged ones are learned anew, and no reason to set a store aside.
        recovered.last_seen = seen.and_then(|v| unseal("last seen", v.value()).ok()).unwrap_or_default();
        recovered.roster = self.roster(dir)?;

        let hard = read.open_table(tables::HARD).map_err(|error| open_failure(dir, error))?;
        for item in hard.iter().map_err(|error| open_failure(dir, error))? {
            let (group, state) = item.map_err(|error| open_failure(dir, error))?;
            let group = group_id(group.value())?;
            recovered.hard.push((group, unseal::<HardState>("hard state", state.value())?));
        }

        let ledger = read.open_table(tables::LEDGER).map_err(|error| open_failure(dir, error))?;
        for item in ledger.iter().map_err(|error| open_failure(dir, error))? {
            let (ledger_key, hash) = item.map_err(|error| open_failure(dir, error))?;
            let (group, index) = ledger_key.value();
            let hash: Hash = unseal("ledger", hash.value())?;
            recovered.ledger.push((group_id(group)?, Position { index: Index(index), hash }));
        }

        let pruned = self.pruned_up_to().map_err(|error| OpenFailure::Corrupt(error.to_string()))?;
        let pruned = pruned.into_iter().filter_map(|(group, index)| Some((group.parse().ok()?, Index(index))));
        recovered.pruned = pruned.collect();

        // The documents that the hard states reference are required: without them a hard state cannot be trusted.
        let mut needed: Vec<Hash> = recovered.cluster.into_iter().collect();
        for (_, state) in &recovered.hard {
            needed.push(state.accepted.hash);
            needed.extend(state.committed.map(|position| position.hash));
        }
        needed.sort_unstable();
        needed.dedup();
        for hash in needed {
            let Some(document) = self.document(&hash).map_err(|error| OpenFailure::Corrupt(error.to_string()))? else {
                let why = format!("document {} referenced by the hard state is missing", hash.short());
                return Err(OpenFailure::Corrupt(why));
            };
            recovered.documents.push(document);
        }
        if recovered.cluster.is_some() && recovered.hard.is_empty() {
            return Err(OpenFailure::Corrupt("the hard state is gone".into()));
        }

        let stored = read.open_table(tables::HELD).map_err(|error| open_failure(dir, error))?;
        for item in stored.iter().map_err(|error| open_failure(dir, error))? {
            let (_, stored) = item.map_err(|error| open_failure(dir, error))?;
            recovered.bodies_held.push(unseal::<HeldBody>("held body", stored.value())?);
        }
        recovered.bodies = self.recover_bodies(&recovered)?;

        recovered.own = self.own_entries().map_err(|error| open_failure(dir, error))?.into_values().collect();
        Ok(recovered)
    }

    /// Reads the bodies that the recovered documents need, and the newest stored one.
    fn recover_bodies(&self, recovered: &Recovered) -> Result<Vec<Body>, OpenFailure> {
        // The top-level group may reference the document of its founding region, but does not need that document's
        // body.
        let of_regions = recovered.documents.iter().filter(|document| {
            let hash = document.hash();
            let mut regions = recovered.hard.iter().filter(|(group, _)| *group != GroupId::Top);
            regions.any(|(_, hard)| hard.accepted.hash == hash || hard.committed.is_some_and(|at| at.hash == hash))
        });
        let mut bodies: Vec<Body> = Vec::new();
        for hash in of_regions.filter_map(|document| document.header().body) {
            // By acknowledging a document, this node promised to store its body (C4). A missing body breaks that
            // promise.
            match self.body(&hash) {
                Ok(Some(body)) => bodies.push(body),
                Ok(None) => return Err(OpenFailure::Corrupt(format!("body {} of a checkpoint is gone", hash.short()))),
                Err(error) => return Err(OpenFailure::Corrupt(error.to_string())),
            }
        }

        // Also load the newest stored body, to restore the entries that this node had received from other nodes.
        let newest = recovered.bodies_held.iter().max_by_key(|stored| stored.taken_at).map(|stored| stored.hash);
        if let Some(hash) = newest.filter(|hash| bodies.iter().all(|body| body.hash() != *hash)) {
            bodies.extend(self.body(&hash).ok().flatten());
        }

        // A set that is missing or damaged is fetched again with the next document.
        let rules: VecSet<Hash> = recovered.documents.iter().filter_map(Document::rules_body).collect();
        bodies.extend(rules.iter().filter_map(|hash| self.body(hash).ok().flatten()));
        Ok(bodies)
    }
}

/// Creates a new store.
pub(super) fn create(dir: &Path, path: &Path, lock: Option<Arc<File>>) -> Result<Storage, OpenError> {
    let failed = |why: String| OpenError::Store { dir: dir.to_owned(), why };
    let db = Database::builder().set_cache_size(CACHE_BYTES).create(path).map_err(|error| failed(error.to_string()))?;
    let storage = Storage::new(Medium::Disk(db), lock, Some(dir.to_owned()));
    match storage.claim(dir).and_then(|_| storage.load_layout(dir, Depth::Disk)) {
        Ok(_) => Ok(storage),
        Err(OpenFailure::Fatal(error)) => Err(error),
        Err(OpenFailure::Corrupt(why)) => Err(failed(why)),
    }
}

/// Opens the main file, and verifies the checksums of all its pages.
fn open_verified(path: &Path, depth: Depth) -> Result<Database, DatabaseError> {
    let mut builder = Database::builder();
    builder.set_cache_size(CACHE_BYTES);
    // Otherwise redb verifies a file only after a crash. In a closed file it follows damaged page pointers, and may
    // allocate gigabytes for one page.
    builder.set_check_integrity_on_open(true);
    match depth {
        Depth::Disk => builder.create(path),
        Depth::System => builder.create_with_backend(Unsynced::open(path)?),
    }
}

fn open_store(dir: &Path, path: &Path, depth: Depth, lock: &Arc<File>) -> Result<Opened, OpenFailure> {
    let db = open_verified(path, depth).map_err(|error| open_failure(dir, error))?;
    let storage = Storage::new(Medium::Disk(db), Some(lock.clone()), Some(dir.to_owned()));
    let identity = storage.claim(dir)?;
    storage.load_layout(dir, depth)?;
    let recovered = if identity.fresh { Recovered::default() } else { storage.recover(dir)? };
    Ok(Opened { storage, identity, recovered, set_aside: None })
}

fn group_id(text: &str) -> Result<GroupId, OpenFailure> {
    text.parse().map_err(|_| OpenFailure::Corrupt(format!("invalid group name {text:?}")))
}

fn lock(dir: &Path) -> Result<File, OpenError> {
    let path = dir.join(LOCK_FILE);
    let file = OpenOptions::new().create(true).truncate(false).write(true).open(path);
    let file = file.map_err(|error| io_error(dir, error))?;
    match file::try_lock_exclusive(&file) {
        Ok(()) => Ok(file),
        Err(TryLockError::WouldBlock) => Err(OpenError::InUse { dir: dir.to_owned() }),
        Err(TryLockError::Error(error)) => Err(io_error(dir, error)),
    }
}

/// Whether a process has the store in this data directory open, however it was started.
pub fn is_in_use(dir: &Path) -> bool {
    let Ok(file) = File::open(dir.join(LOCK_FILE)) else { return false };
    // Shared, so that two commands which look at once do not take each other for a gateway.
    matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock))
}

/// Renames a store: nothing is ever deleted. `why` becomes part of its name.
pub(super) fn set_aside(dir: &Path, path: &Path, why: &str) -> io::Result<PathBuf> {
    let free = (1..).map(|n| dir.join(format!("{STORE_FILE}.{why}-{n}"))).find(|candidate| !candidate.exists());
    let aside = free.expect("an unused suffix exists");

    // Layout 1 has neither of the other two files.
    if_exists(fs::remove_file(dir.join(LAYOUT_FILE)))?;
    fs::rename(path, &aside)?;
    if_exists(fs::rename(Journal::path_of(path), Journal::path_of(&aside)))?;
    file::sync_dir(dir)?;
    Ok(aside)
}
