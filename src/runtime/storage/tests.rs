mod damage;

use std::collections::BTreeMap;
use std::time::Duration;

use redb::{ReadableDatabase, ReadableTable};

use super::*;
use sensorctl_core::data::hlc::Hlc;
use sensorctl_core::data::ledger::body::Body;
use sensorctl_core::data::ledger::document::Document;
use sensorctl_core::data::state::entry::{Entry, Key, KeyedEntry, Scope, Value};
use sensorctl_core::interface::hard_state::{HardState, HeldBody, Position, Record};
use sensorctl_values::id::{Channel, GroupId, Index, NodeId, PersistSeq, RegionId, StoreId, Term, Voter};
use sensorctl_values::reading::Reading;
use sensorctl_values::time::Wall;

fn group() -> GroupId {
    GroupId::Region(RegionId::new("main").unwrap())
}

fn genesis() -> Document {
    let voter = Voter { node: NodeId::new("gw-1").unwrap(), store: StoreId(1) };
    Document::genesis("lab", BTreeMap::from([(RegionId::new("main").unwrap(), vec![voter])])).unwrap()
}

fn entry() -> KeyedEntry {
    let wall = Wall::from_millis(1_700_000_000_000);
    let key = Key::new(NodeId::new("gw-1").unwrap(), Channel::new("temp").unwrap());
    let value = Value::of(&Reading::new(21.5, wall));
    KeyedEntry::new(&key, &Entry { value, stamp: Hlc::new(wall, 3), scope: Scope::Global })
}

fn founding() -> Vec<Record> {
    let genesis = genesis();
    vec![
        Record::Cluster(genesis.hash()),
        Record::Document(genesis.clone()),
        Record::Hard(group(), HardState { term: Term(4), ..HardState::new(genesis.hash()) }),
    ]
}

fn write(storage: &Storage, records: Vec<Record>) {
    storage.commit(vec![(PersistSeq(1), records)]).unwrap();
}

#[test]
fn a_store_opens_while_commands_look_whether_it_is_in_use_and_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let look = std::fs::File::create(dir.path().join("lock")).unwrap();
    look.lock_shared().unwrap();

    let (sender, result) = std::sync::mpsc::channel();
    let path = dir.path().to_owned();
    std::thread::spawn(move || sender.send(Storage::open(&path)).is_ok());
    assert!(result.recv_timeout(Duration::from_millis(100)).is_err() && !is_in_use(dir.path()));
    look.unlock().unwrap();

    let opened = result.recv().unwrap();
    assert!(opened.is_ok() && is_in_use(dir.path()));
    assert!(matches!(Storage::open(dir.path()), Err(OpenError::InUse { .. })));
}

#[test]
fn a_store_gives_back_what_was_written() {
    for depth in [Depth::Disk, Depth::System] {
        gives_back_what_was_written(depth);
    }
}

fn gives_back_what_was_written(depth: Depth) {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open_to(dir.path(), depth).unwrap();
    assert!(matches!(Storage::open(dir.path()), Err(OpenError::InUse { .. })));
    assert!(first.identity.fresh);
    let (key, kept) = entry().into_parts();
    let (body, _) = Body::of([(key.borrowed(), &kept)].into_iter());
    let held =
        HeldBody { index: Index(1), taken_at: Wall::from_millis(5), hash: body.hash(), global: None, rules: None };
    let mark = Hlc::new(Wall::from_millis(1_700_000_000_000), 0);
    let mut records = founding();
    records.extend([Record::ClockMark(mark), Record::Own(entry()), Record::Body(body.clone()), Record::KeepBody(held)]);
    let seen = BTreeMap::from([(NodeId::new("gw-2").unwrap(), "10.0.0.2:7400".into())]);
    records.push(Record::LastSeen(seen.clone()));
    records.push(Record::Committed(group(), Position { index: Index(0), hash: genesis().hash() }));
    write(&first.storage, records);
    let id = first.identity.id;
    drop(first);

    let again = Storage::open_to(dir.path(), depth).unwrap();

    assert_eq!((again.identity.id, again.identity.fresh), (id, false));
    assert!(again.set_aside.is_none());
    assert_eq!(again.recovered.cluster, Some(genesis().hash()));
    assert_eq!(again.recovered.hard[0].1.term, Term(4));
    let start = again.recovered.clock_mark;
    assert!((mark..=Hlc::new(mark.wall() + Duration::from_secs(60), 0)).contains(&start), "{start}");
    assert_eq!(again.recovered.own, vec![entry()]);
    assert_eq!(again.recovered.bodies_held, vec![held]);
    assert_eq!(again.recovered.last_seen, seen);
    assert_eq!(again.recovered.ledger, vec![(group(), Position { index: Index(0), hash: genesis().hash() })]);
    assert_eq!(again.storage.body(&body.hash()).unwrap(), Some(body.clone()));
    write(&again.storage, vec![Record::DropBody(body.hash()), Record::DropOwn(key.channel)]);
    assert_eq!(again.storage.body(&body.hash()).unwrap(), None);
}

#[test]
fn a_directory_in_use_is_refused() {
    let dir = tempfile::tempdir().unwrap();
    let _first = Storage::open(dir.path()).unwrap();
    assert!(matches!(Storage::open(dir.path()), Err(OpenError::InUse { .. })));
}

#[test]
fn a_corrupt_hard_state_is_set_aside_and_the_store_gets_a_new_id() {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap();
    write(&first.storage, founding());
    let id = first.identity.id;
    drop(first);
    // The journal has now been applied to the store file.
    let first = Storage::open(dir.path()).unwrap();
    let mut sealed = tables::seal(&HardState::new(genesis().hash()));
    *sealed.last_mut().unwrap() ^= 1;
    let edit = first.storage.db().begin_write().unwrap();
    edit.open_table(tables::HARD).unwrap().insert("region:main", &sealed[..]).unwrap();
    edit.commit().unwrap();
    drop(first);

    let again = Storage::open(dir.path()).unwrap();

    assert!(again.identity.fresh);
    assert_ne!(again.identity.id, id);
    let (aside, why) = again.set_aside.unwrap();
    assert!(aside.exists(), "nothing is lost");
    assert!(why.contains("hard state is corrupt"), "{why}");
    assert!(again.recovered.hard.is_empty());
}

#[test]
fn addresses_that_are_missing_or_damaged_are_learned_anew() {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap();
    write(&first.storage, founding());
    drop(first);
    let older = Storage::open(dir.path()).unwrap();
    assert!(older.set_aside.is_none() && older.recovered.last_seen.is_empty());
    let edit = older.storage.db().begin_write().unwrap();
    edit.open_table(tables::META).unwrap().insert(tables::LAST_SEEN, &b"rubbish!!"[..]).unwrap();
    edit.commit().unwrap();
    drop(older);

    let again = Storage::open(dir.path()).unwrap();

    assert!(again.set_aside.is_none(), "they are no reason to");
    assert!(again.recovered.last_seen.is_empty());
    assert_eq!(again.recovered.hard.len(), 1);
}

#[test]
fn a_hard_state_without_its_document_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap();
    write(
        &first.storage,
        vec![Record::Cluster(genesis().hash()), Record::Hard(group(), HardState::new(genesis().hash()))],
    );
    drop(first);
    let again = Storage::open(dir.path()).unwrap();
    assert!(again.set_aside.is_some());
}

#[test]
fn a_store_that_left_its_cluster_recovers_only_its_readings() {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap();
    write(&first.storage, founding());
    write(&first.storage, vec![Record::Own(entry())]);
    write(&first.storage, vec![Record::NoCluster]);
    drop(first);
    let again = Storage::open(dir.path()).unwrap();
    assert!(again.set_aside.is_none());
    assert_eq!(again.recovered.cluster, None);
    assert!(again.recovered.hard.is_empty());
    assert_eq!(again.recovered.own, [entry()]);
}

/// redb panics over a table's name that is not UTF-8.
#[test]
fn a_store_that_cannot_be_read_without_a_panic_is_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap();
    write(&first.storage, founding());
    drop(first);
    let path = dir.path().join("store.redb");
    let mut bytes = std::fs::read(&path).unwrap();
    let name = b"documents";
    let offsets: Vec<usize> = (0..bytes.len() - name.len()).filter(|at| bytes[*at..].starts_with(name)).collect();
    assert!(!offsets.is_empty(), "the table is named in the file");
    offsets.into_iter().for_each(|at| bytes[at] = 0xFF);
    std::fs::write(&path, bytes).unwrap();

    let again = Storage::open(dir.path()).unwrap();

    assert!(again.identity.fresh);
    assert!(again.set_aside.is_some());
}

#[test]
fn a_file_of_garbage_is_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("store.redb"), vec![0xAB; 100_000]).unwrap();
    let opened = Storage::open(dir.path()).unwrap();
    assert!(opened.set_aside.is_some() && opened.identity.fresh);
    assert_eq!(opened.storage.loss(), None, "an interrupted first start leaves such a file, and may found its cluster");
}

#[test]
fn a_path_that_cannot_be_a_directory_is_an_error_with_a_reason() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("file");
    std::fs::write(&file, "x").unwrap();
    let error = Storage::open(&file.join("data")).err().expect("it cannot work").to_string();
    assert!(error.contains("the path is a file, not a directory"), "{error}");
}

#[test]
fn ledgers_documents_and_bodies_are_read_alike_from_disk_and_memory() {
    let dir = tempfile::tempdir().unwrap();
    for Opened { storage, .. } in [Storage::open(dir.path()).unwrap(), Storage::in_memory()] {
        let position = |i| Position { index: Index(i), hash: sensorctl_values::id::Hash::of(&[i as u8]) };
        write(&storage, (0..5).map(|i| Record::Committed(group(), position(i))).collect());
        assert_eq!(storage.positions(&group(), Index(1), Index(3)).unwrap(), [1, 2, 3].map(position));
        assert_eq!(storage.positions(&group(), Index(3), Index(1)).unwrap(), []);
        assert_eq!([group(), GroupId::Top].map(|of| storage.newest(&of).unwrap()), [Some(position(4)), None]);

        let (kept, gone) = (Body::of_text(b"kept"), Body::of_text(b"gone"));
        write(&storage, founding());
        write(&storage, vec![Record::Body(kept.clone()), Record::Body(gone.clone()), Record::DropBody(gone.hash())]);
        let hashes = [kept.hash(), gone.hash()];
        assert_eq!(hashes.map(|hash| storage.holds_body(&hash).unwrap()), [true, false]);
        assert_eq!(hashes.map(|hash| storage.body(&hash).unwrap()), [Some(kept), None]);
        assert_eq!(storage.document(&genesis().hash()).unwrap(), Some(genesis()));
    }
}

/// Copies the files of an open store, as a killed process would leave them.
fn as_killed(dir: &std::path::Path) -> tempfile::TempDir {
    let copy = tempfile::tempdir().unwrap();
    for file in ["store.redb", "store.redb.journal"] {
        std::fs::copy(dir.join(file), copy.path().join(file)).unwrap();
    }
    copy
}

#[test]
fn acknowledged_writes_survive_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap();
    write(&first.storage, founding());
    let mut term = 4;
    // Long enough to fill the journal several times.
    let mut write_rounds = |rounds: u64| {
        for _ in 0..rounds {
            term += 1;
            let state = HardState { term: Term(term), ..HardState::new(genesis().hash()) };
            let seen = (0..40).map(|n| (NodeId::new(&format!("gw-{n}")).unwrap(), format!("192.0.2.1:{term}").into()));
            write(&first.storage, vec![Record::Hard(group(), state), Record::LastSeen(seen.collect())]);
        }
        term
    };
    for rounds in [1, 2, 600, 1] {
        let term = write_rounds(rounds);
        let killed = as_killed(dir.path());
        for _ in 0..2 {
            let again = Storage::open(killed.path()).unwrap();
            assert!(again.set_aside.is_none());
            assert_eq!(again.recovered.hard[0].1.term, Term(term));
            assert_eq!(again.identity.id, first.identity.id);
        }
    }
}

#[test]
fn a_store_without_its_journal_is_set_aside() {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap();
    write(&first.storage, founding());
    let killed = as_killed(dir.path());
    std::fs::remove_file(killed.path().join("store.redb.journal")).unwrap();
    let again = Storage::open(killed.path()).unwrap();
    let (_, why) = again.set_aside.unwrap();
    assert!(why.contains("journal") && again.identity.fresh, "{why}");
}

/// A clock watermark at this second.
fn at(second: u64) -> Hlc {
    Hlc::new(Wall::from_millis(1_700_000_000_000 + second * 1000), 0)
}

#[test]
fn a_store_of_layout_1_is_migrated_when_it_is_opened() {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap();
    let mark = Hlc::new(Wall::from_millis(1_700_000_000_000), 0);
    write(&first.storage, founding());
    let edit = first.storage.db().begin_write().unwrap();
    {
        let mut meta = edit.open_table(tables::META).unwrap();
        meta.insert(tables::FORMAT, &tables::seal(&1)[..]).unwrap();
        meta.insert(tables::CLOCK_MARK, &tables::seal(&mark)[..]).unwrap();
        meta.remove(tables::JOURNAL).unwrap();
    }
    edit.commit().unwrap();
    drop(first);
    for newer in ["store.redb.journal", "layout"] {
        std::fs::remove_file(dir.path().join(newer)).unwrap();
    }

    let migrated = Storage::open(dir.path()).unwrap();
    assert!(migrated.set_aside.is_none() && !migrated.identity.fresh);
    assert_eq!(migrated.recovered.clock_mark, mark);
    assert_eq!(layouts(&migrated.storage), (3, "3\n".to_owned()));
    write(&migrated.storage, vec![Record::ClockMark(at(9))]);

    let killed = Storage::open(as_killed(dir.path()).path()).unwrap();
    assert!(killed.recovered.clock_mark >= at(9));
    assert_eq!(killed.recovered.hard[0].1.term, Term(4));
}

/// The layout as the store has it, and as the file beside it tells others.
fn layouts(storage: &Storage) -> (u32, String) {
    let meta = storage.db().begin_read().unwrap().open_table(tables::META).unwrap();
    let stored = tables::unseal("layout", meta.get(tables::FORMAT).unwrap().unwrap().value()).unwrap();
    (stored, std::fs::read_to_string(storage.dir().unwrap().join("layout")).unwrap())
}

#[test]
fn a_start_on_any_store_is_above_all_stamps_issued_before() {
    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap();
    write(&first.storage, founding());
    for second in 0..100 {
        let mark = Hlc::new(Wall::from_millis(1_700_000_000_000 + second * 1500), 0);
        write(&first.storage, vec![Record::ClockMark(mark)]);
        if second % 9 == 0 {
            let killed = Storage::open(as_killed(dir.path()).path()).unwrap();
            assert!(killed.recovered.clock_mark >= mark, "{second}");
        }
    }
}

fn numbered_entry(channel: usize, version: u64) -> KeyedEntry {
    KeyedEntry { channel: Channel::new(&format!("room-{channel}/temp")).unwrap(), stamp: at(version), ..entry() }
}

#[test]
fn own_entries_survive_kills_between_snapshots_rows_and_tombstones() {
    let dir = tempfile::tempdir().unwrap();
    let storage = Storage::open(dir.path()).unwrap().storage;
    write(&storage, founding());
    let mut rng = sensorctl_values::rng::Rng::new(1);
    let mut expected = BTreeMap::new();
    for (version, count) in (0..).zip([5, 300, 40, 40, 200, 200, 1, 63, 500, 30]) {
        let mut records = Vec::new();
        for _ in 0..count {
            let entry = numbered_entry(rng.below(300), version);
            if rng.chance(0.3) {
                expected.remove(&entry.channel);
                records.push(Record::DropOwn(entry.channel));
            } else {
                expected.insert(entry.channel.clone(), entry.clone());
                records.push(Record::Own(entry));
            }
        }
        write(&storage, records);
        let killed = Storage::open(as_killed(dir.path()).path()).unwrap();
        assert!(killed.recovered.own.iter().eq(expected.values()), "write {version}");
    }
}

#[test]
fn a_store_of_layout_2_is_migrated_and_keeps_its_uncompressed_values() {
    let region = |n| {
        (
            RegionId::new(&format!("r{n}")).unwrap(),
            vec![Voter { node: NodeId::new(&format!("gw-{n}")).unwrap(), store: StoreId(n) }],
        )
    };
    let [old, new] = ["old", "new"].map(|name| Document::genesis(name, (1..30).map(region).collect()).unwrap());

    let dir = tempfile::tempdir().unwrap();
    let first = Storage::open(dir.path()).unwrap().storage;
    write(&first, founding());
    let mut records = Vec::from_iter((0..100).map(|channel| Record::Own(numbered_entry(channel, 1))));
    records.push(Record::Document(old.clone()));
    let mut changes = vec![change::Change::put(change::TableId::Meta, tables::FORMAT.as_bytes(), tables::seal(&2))];
    records.iter().for_each(|record| change::Change::of(record, &mut changes));
    first.apply_and_restart(first.writing.lock().journal.as_mut().unwrap(), changes).unwrap();
    drop(first);
    std::fs::write(dir.path().join("layout"), "2\n").unwrap();

    let storage = Storage::open(dir.path()).unwrap().storage;
    assert_eq!(layouts(&storage), (3, "3\n".to_owned()));
    write(&storage, vec![Record::Document(new.clone())]);
    write(&storage, (100..200).map(|channel| Record::Own(numbered_entry(channel, 1))).collect());

    let killed = Storage::open(as_killed(dir.path()).path()).unwrap();
    assert_eq!(killed.recovered.own.len(), 200);
    for (document, is_compressed) in [(old, false), (new, true)] {
        let stored_len = killed.storage.document_bytes(&document.hash()).unwrap();
        assert_eq!(stored_len < document.bytes().len() as u64, is_compressed);
        assert_eq!(killed.storage.document(&document.hash()).unwrap(), Some(document));
    }
}
