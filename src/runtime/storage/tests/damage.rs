//! Seeded damage to the files of a real store, and torn writes. `DAMAGE_STARTS=1000` runs that many starts of each.

use std::fs;
use std::ops::Range;

use super::*;
use sensorctl_values::rng::Rng;

const FILES: [&str; 2] = ["store.redb", "store.redb.journal"];
const STORE: usize = 0;
const JOURNAL: usize = 1;
const PAGE: usize = 4096;
const SECTOR: usize = 512;
/// Starts on copies of one store.
const STARTS_PER_SEED: u64 = 20;

/// The contents of [`FILES`].
type Image = [Option<Vec<u8>>; 2];

/// A store that is being written. Each write raises the term by one, and adds a body.
struct Run {
    dir: tempfile::TempDir,
    storage: Storage,
    bodies: Vec<Body>,
}

impl Run {
    fn new(rng: &mut Rng) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let storage = Storage::open(dir.path()).unwrap().storage;
        write(&storage, founding());
        let mut run = Self { dir, storage, bodies: Vec::new() };
        for _ in 0..1 + rng.below(30) {
            let is_large = rng.chance(0.1);
            run.write(rng, is_large);
        }
        run
    }

    /// A large write goes to the main file, a small one to the journal.
    fn write(&mut self, rng: &mut Rng, is_large: bool) {
        let length = if is_large { 40_000 } else { 16 + rng.below(2000) };
        let body = Body::of_text(&(0..length).map(|_| rng.bits() as u8).collect::<Vec<_>>());
        self.bodies.push(body.clone());
        let state = HardState { term: Term(self.bodies.len() as u64), ..HardState::new(genesis().hash()) };
        write(&self.storage, vec![Record::Hard(group(), state), Record::Body(body)]);
    }
}

fn image(dir: &tempfile::TempDir) -> Image {
    FILES.map(|name| fs::read(dir.path().join(name)).ok())
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Outcome {
    Whole,
    Reported,
    SetBack,
}

/// Starts on these files, writes, and stops.
fn start(image: &Image, committed: &[Body]) -> Outcome {
    let dir = tempfile::tempdir().unwrap();
    for (name, bytes) in FILES.iter().zip(image) {
        bytes.iter().for_each(|bytes| fs::write(dir.path().join(name), bytes).unwrap());
    }
    fs::write(dir.path().join("layout"), "3\n").unwrap();
    let Opened { storage, recovered, set_aside, .. } = Storage::open_to(dir.path(), Depth::System).unwrap();
    write(&storage, vec![Record::Own(entry())]);
    storage.seal_journal().unwrap();
    assert_eq!(storage.loss().is_some(), set_aside.is_some());
    let has_term = recovered.hard.first().is_some_and(|(_, hard)| hard.term >= Term(committed.len() as u64));
    if set_aside.is_some() {
        Outcome::Reported
    } else if has_term && committed.iter().all(|body| matches!(storage.body(&body.hash()), Ok(Some(_)))) {
        Outcome::Whole
    } else {
        Outcome::SetBack
    }
}

fn seeds() -> Range<u64> {
    0..std::env::var("DAMAGE_STARTS").map_or(80, |starts| starts.parse().unwrap()) / STARTS_PER_SEED
}

/// The bytes from the first difference to the last.
fn difference(before: &Image, after: &Image, file: usize) -> Range<usize> {
    let [before, after] = [before, after].map(|image| image[file].as_ref().unwrap());
    let differs = |at: &usize| before.get(*at) != after.get(*at);
    (0..after.len()).find(differs).unwrap()..(0..after.len()).rfind(differs).unwrap() + 1
}

/// Damages a used part of a file. Returns the bytes that were overwritten, if its length stays.
fn damage(rng: &mut Rng, file: &mut Option<Vec<u8>>) -> Option<Range<usize>> {
    let bytes = file.as_mut().unwrap();
    let used: Vec<usize> = (0..bytes.len() / PAGE).filter(|page| bytes[page * PAGE..][..PAGE] != [0; PAGE]).collect();
    let page = used[rng.below(used.len())] * PAGE;
    let at = page + rng.below(1 + bytes[page..][..PAGE].iter().rposition(|byte| *byte != 0).unwrap());
    match rng.below(12) {
        0 => *file = None,
        1 => bytes.clear(),
        2 => bytes.truncate(at),
        3..7 => {
            bytes[page..][..PAGE].fill(0);
            return Some(page..page + PAGE);
        }
        _ => {
            bytes[at] ^= 1 << rng.below(8);
            return Some(at..at + 1);
        }
    }
    None
}

#[test]
fn a_start_after_damage_has_all_that_was_committed_or_reports_it() {
    let mut counts = BTreeMap::new();
    for seed in seeds() {
        let rng = &mut Rng::new(seed);
        let mut run = Run::new(rng);
        let before = image(&run.dir);
        run.write(rng, seed % 4 == 3);
        let killed = image(&run.dir);
        let last_batch = difference(&before, &killed, JOURNAL);
        run.storage.seal_journal().unwrap();
        drop(run.storage);
        let stopped = image(&run.dir);
        for number in 0..STARTS_PER_SEED {
            let is_killed = rng.chance(0.5);
            let mut files = if is_killed { killed.clone() } else { stopped.clone() };
            let file = if rng.chance(0.6) { STORE } else { JOURNAL };
            let overwritten = damage(rng, &mut files[file]);

            let outcome = start(&files, &run.bodies);

            let what = format!("seed {seed}, start {number}: {overwritten:?} of {}, killed: {is_killed}", FILES[file]);
            let looks_torn = is_killed && file == JOURNAL && overwritten.is_some_and(|it| it.end > last_batch.start);
            assert!(outcome != Outcome::SetBack || looks_torn, "{what}");
            assert!(outcome == Outcome::Whole || is_killed || file == STORE, "a sealed journal is not needed; {what}");
            *counts.entry(outcome).or_insert(0) += 1;
        }
    }
    println!("{counts:?}");
}

#[test]
#[ignore = "long"]
fn a_torn_write_is_never_reported_as_damage() {
    for seed in seeds() {
        let rng = &mut Rng::new(seed);
        let mut run = Run::new(rng);
        for number in 0..STARTS_PER_SEED {
            let mut files = image(&run.dir);
            let file = if rng.chance(0.3) { STORE } else { JOURNAL };
            run.write(rng, file == STORE);
            // Any of the write's sectors have reached the disk.
            let written = image(&run.dir)[file].take().unwrap();
            let bytes = files[file].as_mut().unwrap();
            bytes.resize(bytes.len().max(written.len()), 0);
            let share = [0.5, 0.9, 0.99][rng.below(3)];
            for (old, new) in bytes.chunks_mut(SECTOR).zip(written.chunks(SECTOR)) {
                if rng.chance(share) {
                    old.copy_from_slice(new);
                }
            }
            let acknowledged = &run.bodies[..run.bodies.len() - 1];
            assert_eq!(start(&files, acknowledged), Outcome::Whole, "seed {seed}, write {number} to {}", FILES[file]);
        }
    }
}

#[test]
fn an_older_copy_of_the_main_file_is_reported() {
    let rng = &mut Rng::new(1);
    let mut run = Run::new(rng);
    let [older, _] = image(&run.dir);
    for _ in 0..2 {
        run.write(rng, true);
        let [_, journal] = image(&run.dir);
        assert_eq!(start(&[older.clone(), journal], &run.bodies), Outcome::Reported);
    }
}

/// The commit before a new store's first round has nothing but its identity.
#[test]
fn a_store_without_its_first_round_is_reported_unless_its_creation_was_interrupted() {
    for is_interrupted in [false, true] {
        let dir = tempfile::tempdir().unwrap();
        drop(Storage::open(dir.path()).unwrap());
        let db = redb::Database::create(dir.path().join(FILES[STORE])).unwrap();
        let commit = db.begin_write().unwrap();
        commit.open_table(tables::META).unwrap().remove(tables::JOURNAL).unwrap();
        commit.commit().unwrap();
        drop(db);
        if is_interrupted {
            fs::remove_file(dir.path().join("layout")).unwrap();
        }
        assert_eq!(Storage::open(dir.path()).unwrap().set_aside.is_none(), is_interrupted);
    }
}

/// redb trusts the allocator state of a file that was closed, and panics at a later commit if that is damaged.
#[test]
fn a_changed_byte_in_any_page_of_a_new_store_causes_no_later_panic() {
    let dir = tempfile::tempdir().unwrap();
    write(&Storage::open(dir.path()).unwrap().storage, founding());
    let intact = image(&dir);
    for (page, bytes) in intact[STORE].as_ref().unwrap().chunks(PAGE).enumerate() {
        if bytes != [0; PAGE] {
            let mut files = intact.clone();
            files[STORE].as_mut().unwrap()[page * PAGE + 0xf0] = 0x11;
            assert_ne!(start(&files, &[]), Outcome::SetBack, "page {page}");
        }
    }
}

/// A page pointer states the size of its page, so following a damaged one can take gigabytes of memory.
#[test]
fn a_damaged_page_pointer_is_found_by_its_checksum_and_not_followed() {
    let dir = tempfile::tempdir().unwrap();
    drop(Storage::open(dir.path()).unwrap());
    let path = dir.path().join(FILES[STORE]);
    let mut bytes = fs::read(&path).unwrap();
    let first_table = b"allocator_state";
    for leaf in bytes.chunks_mut(PAGE).filter(|page| page.windows(first_table.len()).any(|it| it == first_table)) {
        // A leaf has the number of its keys, then their ends. The first value follows the last key.
        let last_end = 4 * usize::from(leaf[2]);
        let table = usize::from(u16::from_le_bytes([leaf[last_end], leaf[last_end + 1]]));
        // These bits of the table's root pointer make it a page of 16 MiB.
        leaf[table + 17] = 12 << 3;
    }
    fs::write(&path, bytes).unwrap();

    let (_, why) = Storage::open(dir.path()).unwrap().set_aside.unwrap();

    assert!(why.contains("Primary is corrupted"), "{why}");
}

#[test]
fn a_loss_outlasts_restarts_and_a_store_that_is_set_aside_on_purpose_is_none() {
    let dir = tempfile::tempdir().unwrap();
    let loss = || Storage::open(dir.path()).unwrap().storage.loss();
    assert_eq!(loss(), None);
    Storage::set_aside(dir.path()).unwrap().unwrap();
    assert_eq!(loss(), None);
    FILES.iter().for_each(|name| fs::remove_file(dir.path().join(name)).unwrap());
    for _ in 0..2 {
        assert_eq!(loss().unwrap(), "its file is gone or empty");
    }
}
