use super::*;
use crate::storage::Depth;

fn at(number: u64) -> TailPosition {
    TailPosition { number, ..TailPosition::default() }
}

/// A segment with samples that fills so many pages, since it cannot be packed. With none, it has no samples.
fn segment(number: u64, pages: usize) -> Vec<((), Arc<Segment>)> {
    let mut series = sensorctl_series::Series::new();
    if pages > 0 {
        let reading = sensorctl_values::reading::Reading::new(1.0, sensorctl_values::time::Wall::default());
        let source = (NodeId::new("gw-1").unwrap(), "temp".parse().unwrap());
        series.insert(source, vec![sensorctl_series::Sample::of_writer(&reading)]);
    }
    let mut samples = sensorctl_series::pack(&series);
    let words = pages.saturating_sub(1) * PAGE_BYTES / 8;
    samples.extend((0..words as u64).flat_map(|word| xxh3_64(&(word << 8 | number).to_le_bytes()).to_le_bytes()));
    vec![((), Arc::new(Segment { position: at(number), samples }))]
}

fn in_memory() -> Folder {
    Folder::Memory { files: Arc::default(), simulated_time: None }
}

/// Opens the tail while these pages of its files cannot be read. Returns it with the numbers of its segments.
fn open_without(folder: &Folder, unreadable: &[(usize, usize)]) -> (Tail<()>, Vec<u64>) {
    let mut files = <()>::FILES.map(|name| folder.read_pages(name).unwrap());
    for (file, page) in unreadable {
        files[*file].bytes[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
        files[*file].unreadable.insert(page * PAGE_BYTES);
    }
    let tail = Tail::<()>::of_files(&files);
    let numbers = tail.segments().map(|(_, segment)| segment.position.number).collect();
    (tail, numbers)
}

#[test]
fn a_file_shrinks_again_after_a_large_upload() {
    let dir = tempfile::tempdir().unwrap();
    let folder = Folder::Disk { dir: dir.path().to_owned(), depth: Depth::System };
    let mut tail = Tail::<()>::default();
    for (number, pages) in [(1, 3 * FILE_BYTES_MAX / PAGE_BYTES), (2, 1), (3, 1)] {
        tail.cover(at(number - 1));
        tail.write(&folder, segment(number, pages)).unwrap();
    }
    let reopened = Tail::<()>::open(&folder).unwrap();
    assert!(reopened.lengths.iter().all(|length| *length <= GROWTH_BYTES), "{:?}", reopened.lengths);
    assert_eq!(reopened.segments().last().unwrap().1.position.number, 3);
}

#[test]
fn the_first_write_reserves_both_files_and_later_ones_write_a_page() {
    let folder = in_memory();
    let mut tail = Tail::<()>::default();
    let written = [1, 2, 3].map(|number| tail.write(&folder, segment(number, 1)).unwrap());
    assert_eq!(written, [2 * GROWTH_BYTES, PAGE_BYTES, PAGE_BYTES]);
    assert_eq!(tail.lengths, [GROWTH_BYTES; 2]);

    assert_eq!(Tail::<()>::open(&folder).unwrap().write(&folder, segment(4, 1)).unwrap(), PAGE_BYTES);
}

#[test]
fn a_bad_page_costs_only_its_records_and_only_a_possible_record_makes_the_end_unknown() {
    let folder = in_memory();
    let mut tail = Tail::<()>::default();
    for (number, pages) in [(1, 0), (2, 1), (3, 1), (4, 2)] {
        tail.write(&folder, segment(number, pages)).unwrap();
    }

    // The records are in the second file.
    for (unreadable, numbers, is_end_unreadable) in [
        (&[(1, 0)][..], &[1, 2, 3, 4][..], false),
        (&[(1, 2)], &[1, 2, 4], false),
        (&[(1, 3)], &[1, 2, 3], true),
        (&[(1, 4)], &[1, 2, 3], true),
        (&[(1, 5)], &[1, 2, 3, 4], true),
        (&[(1, 6), (1, 15)], &[1, 2, 3, 4], false),
        (&[(0, 0)], &[1, 2, 3, 4], false),
        (&[(0, 1), (0, 15)], &[1, 2, 3, 4], false),
        (&[(0, 0), (0, 1)], &[1, 2, 3, 4], true),
    ] {
        let (tail, found) = open_without(&folder, unreadable);
        assert_eq!((&found[..], tail.is_end_unreadable(at(0))), (numbers, is_end_unreadable), "{unreadable:?}");
    }
}

#[test]
fn after_a_seal_the_next_record_would_have_begun_the_other_file() {
    let folder = in_memory();
    let mut tail = Tail::<()>::default();
    tail.write(&folder, segment(1, 1)).unwrap();
    tail.cover(at(1));
    tail.write(&folder, segment(2, 2)).unwrap();

    for page in [0, 1] {
        let (tail, found) = open_without(&folder, &[(0, page)]);
        assert_eq!((found, tail.is_end_unreadable(at(1))), (vec![1], true), "{page}");
    }
    let (tail, found) = open_without(&folder, &[(1, 0)]);
    assert_eq!((found, tail.is_end_unreadable(at(1))), (vec![2], false), "the older round is sealed");
}

#[test]
fn after_the_last_page_the_next_record_may_have_begun_the_other_file() {
    let folder = in_memory();
    let mut tail = Tail::<()>::default();
    for number in 1..=16 {
        tail.write(&folder, segment(number, 1)).unwrap();
        assert_eq!(open_without(&folder, &[(0, 0)]).0.is_end_unreadable(at(0)), number == 16);
    }
}
