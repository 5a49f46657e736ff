//! Many blocks in one write, and a power cut during it.

use super::*;

/// The first blocks of `gw-2`, of all three kinds in turn.
fn chain_of(count: u64) -> Vec<Keep> {
    let samples = hour("gw-2", 0, 1, |n| n as f64);
    let first = block(&store("gw-2"), 1, 0, &samples);
    let mut parent = Header::no_parent();
    let blocks = (1..=count).map(|number| {
        let kind = [Kind::Raw, Kind::Minute, Kind::Hour][number as usize % 3];
        let header = Header { number, parent, kind, ..first.header.clone() };
        parent = header.id();
        Keep::Block(Arc::new(Block { header, ..first.clone() }))
    });
    blocks.collect()
}

/// A history with two blocks, and then a batch of eight. Also returns the file of headers, and where the batch begins.
fn after_batch(all: &[Keep]) -> (TempDir, Vec<u8>, usize) {
    let dir = TempDir::new().unwrap();
    let (history, _) = open(&dir, LARGE);
    history.keep(&all[..2]).unwrap();
    let start = history.header_bytes() as usize;
    history.keep(&all[2..]).unwrap();
    let headers = fs::read(dir.path().join("history/headers")).unwrap();
    (dir, headers, start)
}

fn write(dir: &TempDir, name: &str, bytes: &[u8]) {
    fs::write(dir.path().join("history").join(name), bytes).unwrap();
}

fn record(start: usize, end: usize) -> Vec<u8> {
    [(start as u64).to_le_bytes(), (end as u64).to_le_bytes()].concat()
}

#[test]
fn a_batch_writes_each_file_once() {
    let dir = TempDir::new().unwrap();
    let (history, _) = open(&dir, LARGE);

    history.keep(&chain_of(90)).unwrap();

    // Each write counts in whole pages.
    let Usage { bytes, written, .. } = history.usage();
    assert!(written < bytes + 4 * PAGE as u64, "{written} bytes were written for {bytes}");
    assert!((1..=90).all(|number| history.block(&store("gw-2"), number).unwrap().payload.is_some()));
}

#[test]
fn a_power_cut_during_a_batch_leaves_a_whole_chain_that_can_go_on() {
    let all = chain_of(10);
    let (_, headers, start) = after_batch(&all);

    // The disk has stored a prefix of the write, or all but one sector.
    for cut in (start..headers.len()).step_by(199) {
        let mut with_hole = headers.clone();
        with_hole[cut..(cut + 512).min(headers.len())].fill(0);
        for torn in [&headers[..cut], &with_hole] {
            let (dir, ..) = after_batch(&all);
            write(&dir, "headers", torn);
            write(&dir, "appending", &record(start, headers.len()));

            let (history, found) = open(&dir, LARGE);
            let whole_lines = headers[..cut].split(|byte| *byte == b'\n').count() - 1;
            assert_eq!(found.heads[&store("gw-2")].number, whole_lines as u64, "cut at {cut}");
            assert_eq!(history.damage(), []);

            history.keep(&all[whole_lines..]).unwrap();
            let (history, _) = open(&dir, LARGE);
            assert_eq!(history.all_blocks().filter(|block| block.payload.is_some()).count(), 10);
            assert_eq!(history.damage(), []);
            assert!(!dir.path().join("history/headers.damaged-1").exists());
        }
    }
}

#[test]
fn a_complete_batch_stays_although_its_record_was_not_cleared() {
    let (dir, headers, start) = after_batch(&chain_of(10));
    write(&dir, "appending", &record(start, headers.len()));
    assert_eq!(open(&dir, LARGE).0.all_blocks().count(), 10);
}

#[test]
fn damage_within_a_confirmed_batch_is_reported_and_costs_no_later_block() {
    let (dir, mut headers, start) = after_batch(&chain_of(10));
    headers[start + 50..start + 60].fill(0);
    write(&dir, "headers", &headers);

    let (history, found) = open(&dir, LARGE);

    assert_eq!(found.heads[&store("gw-2")].number, 10);
    assert_eq!(Vec::from_iter(history.damage().iter().map(|damage| damage.number)), [3]);
}

#[test]
fn a_history_that_began_empty_is_filling_after_restarts_until_it_has_caught_up() {
    let dir = TempDir::new().unwrap();
    let (history, found) = open(&dir, LARGE);
    assert!(found.is_filling);
    history.keep(&chain_of(2)).unwrap();

    let (history, found) = open(&dir, LARGE);
    assert!(found.is_filling);
    history.keep(&[Keep::Filled]).unwrap();

    assert!(!open(&dir, LARGE).1.is_filling);
}

#[test]
fn a_history_with_only_a_tail_is_not_empty() {
    let dir = TempDir::new().unwrap();
    open(&dir, LARGE).0.keep(&[Keep::Tail(vec![segment(1)]), Keep::Filled]).unwrap();
    assert!(!open(&dir, LARGE).1.is_filling);
}
