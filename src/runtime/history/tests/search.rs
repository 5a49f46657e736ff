//! The search for the next time with wanted channels.

use std::cell::Cell;

use super::*;

/// Twenty hours with `room-0/temp`. Only the hours 7 and 15 have `room-1/temp` too.
fn history(dir: &TempDir) -> History {
    let (history, _) = open(dir, LARGE);
    for at in 0..20 {
        let channels = if [7, 15].contains(&at) { 2 } else { 1 };
        keep_block(&history, &block(&store("gw-1"), at + 1, at, &hour("gw-1", at, channels, |n| n as f64)));
    }
    history
}

/// The hours in which a search finds wanted channels.
fn hours_with(history: &History, wanted: SeriesFilter<'_>) -> Vec<u64> {
    let mut search = ChannelSearch::new(history, wanted);
    let mut hours = Vec::new();
    let mut from = Wall::default();
    while let Some(time) = search.next_time(from, Wall::from_millis(99 * HOUR), &Unsealed::default()) {
        hours.push(time.as_millis() / HOUR);
        from = Wall::from_millis(time.as_millis() + HOUR);
    }
    hours
}

#[test]
fn a_search_finds_each_block_with_a_wanted_channel_and_no_other() {
    let dir = TempDir::new().unwrap();
    let history = history(&dir);

    // The second round goes by the remembered hashes.
    for _ in 0..2 {
        assert_eq!(hours_with(&history, &|_, channel| channel.as_str() == "room-1/temp"), [7, 15]);
        assert_eq!(hours_with(&history, &|_, channel| channel.as_str() == "room-0/temp"), Vec::from_iter(0..20));
    }
}

#[test]
fn the_patterns_for_a_mistyped_word_take_one_pass_together() {
    let dir = TempDir::new().unwrap();
    let history = history(&dir);
    let matched = Cell::new(0);
    let nothing = |_: &NodeId, _: &Channel| {
        matched.set(matched.get() + 1);
        false
    };

    assert_eq!(hours_with(&history, &nothing), [0; 0]);
    assert_eq!(matched.get(), 3, "each set of names is matched once");

    // A second pass would find the last block damaged.
    let file = dir.path().join("history").join(payloads(1));
    let mut bytes = fs::read(&file).unwrap();
    *bytes.last_mut().unwrap() ^= 1;
    fs::write(&file, bytes).unwrap();
    assert_eq!(hours_with(&history, &nothing), [0; 0]);
    assert_eq!(history.damage(), []);
}
