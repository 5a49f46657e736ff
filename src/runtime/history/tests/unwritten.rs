//! Segments that the disk has refused, or cannot read, are a gap until they are stored.

use super::*;

fn segment(number: u64) -> Segment {
    let position = TailPosition { incarnation: Hlc::from_bits(1), number };
    Segment { position, samples: sensorctl_series::pack(&hour("gw-1", number, 1, |_| 4.0)) }
}

fn write(history: &History, numbers: std::ops::RangeInclusive<u64>) -> Result<(), String> {
    history.keep(&[Keep::Tail(numbers.map(|number| Arc::new(segment(number))).collect())])
}

/// Writes a segment of the first run as a replica returns it to the second.
fn take_back(history: &History, number: u64) {
    let position = TailPosition { incarnation: Hlc::from_bits(2), number: 1 };
    let mut samples = segment(number).samples;
    samples.extend([&1u128.to_le_bytes()[..], &1u64.to_le_bytes(), &number.to_le_bytes(), b"copy-of1"].concat());
    history.keep(&[Keep::Tail(vec![Arc::new(Segment { position, samples })])]).unwrap();
}

/// Runs `work` while these files can be neither read nor written.
fn without_files<T>(dir: &TempDir, names: &[&str], work: impl FnOnce() -> T) -> T {
    for name in names {
        fs::rename(file(dir, name), dir.path().join(name)).unwrap();
        fs::create_dir_all(file(dir, name).join("in the way")).unwrap();
    }
    let result = work();
    for name in names {
        fs::remove_dir_all(file(dir, name)).unwrap();
        fs::rename(dir.path().join(name), file(dir, name)).unwrap();
    }
    result
}

#[test]
fn the_other_file_takes_what_the_first_refuses() {
    let dir = tempfile::tempdir().unwrap();
    let (history, _) = open(&dir, LARGE);
    write(&history, 1..=1).unwrap();
    without_files(&dir, &["tail-1"], || write(&history, 2..=2)).unwrap();

    let (history, found) = open(&dir, LARGE);
    assert_eq!((found.tail.len(), history.gap()), (2, None));
}

#[test]
fn segments_that_both_files_refuse_are_a_gap_until_replicas_have_returned_all() {
    let dir = tempfile::tempdir().unwrap();
    let (history, _) = open(&dir, LARGE);
    write(&history, 1..=1).unwrap();
    for last in [2, 3] {
        without_files(&dir, &["tail-0", "tail-1"], || write(&history, 2..=last)).unwrap_err();
    }

    let (history, _) = open(&dir, LARGE);
    take_back(&history, 2);
    assert!(history.gap().is_some() && open(&dir, LARGE).0.gap().is_some());
    take_back(&history, 3);
    assert_eq!((history.gap(), open(&dir, LARGE).0.gap()), (None, None));
}

#[test]
fn a_crash_after_the_disk_has_recovered_leaves_no_gap() {
    for is_note_cleared in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let (history, _) = open(&dir, LARGE);
        write(&history, 1..=1).unwrap();
        without_files(&dir, &["tail-0", "tail-1"], || write(&history, 2..=2)).unwrap_err();
        let note = fs::read(file(&dir, "unwritten")).unwrap();

        write(&history, 2..=3).unwrap();
        assert_ne!(fs::read(file(&dir, "unwritten")).unwrap(), note);
        if !is_note_cleared {
            fs::write(file(&dir, "unwritten"), note).unwrap();
        }
        let (history, found) = open(&dir, LARGE);
        assert_eq!((found.tail.len(), history.gap()), (3, None));
    }
}

#[test]
fn an_unreadable_tail_is_a_gap_that_only_a_replica_closes() {
    let dir = tempfile::tempdir().unwrap();
    write(&open(&dir, LARGE).0, 1..=2).unwrap();
    let (history, found) = without_files(&dir, &["tail-1"], || open(&dir, LARGE));
    assert!(found.tail.is_empty());

    write(&history, 7..=7).unwrap();
    assert!(history.gap().is_some());
    take_back(&history, 1);
    assert_eq!(history.gap(), None);
}
