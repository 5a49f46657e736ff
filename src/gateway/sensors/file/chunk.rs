//! Timestamps for lines without one: a chunk of a file is read at once, but its lines were written one after another.

use std::collections::HashMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::intake::append_channels_to_devices;
use crate::sensors::feed::Feed;
use sensorctl_formats::Readings;
use sensorctl_formats::json::parse_line;
use sensorctl_formats::lines::Line;
use sensorctl_values::id::Channel;
use sensorctl_values::time::Wall;

/// A part of a file that was read at once. Rereading the same chunk gives its lines the same timestamps.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "(u64, u64, u64, u64)", into = "(u64, u64, u64, u64)")]
pub(crate) struct Chunk {
    /// Where it ends in the file.
    pub end: u64,
    /// When it was read.
    pub read: Wall,
    /// The chunk's lines were written after this time.
    pub from: Wall,
    /// When the chunk's last line was written.
    pub to: Wall,
}

impl From<(u64, u64, u64, u64)> for Chunk {
    fn from((end, read, from, to): (u64, u64, u64, u64)) -> Self {
        let [read, from, to] = [read, from, to].map(Wall::from_millis);
        Self { end, read, from, to }
    }
}

impl From<Chunk> for (u64, u64, u64, u64) {
    fn from(chunk: Chunk) -> Self {
        (chunk.end, chunk.read.as_millis(), chunk.from.as_millis(), chunk.to.as_millis())
    }
}

/// The result of parsing lines.
#[derive(Debug, Default)]
pub(super) struct ParsedLines {
    pub readings: Readings,
    /// The errors of invalid lines.
    pub refused: Vec<String>,
    /// Whether any reading got its timestamp from the chunk.
    pub is_timed_here: bool,
}

impl Chunk {
    /// Widens the time range to a millisecond per line, at most up to the read time: the history stores one reading per
    /// channel and timestamp.
    pub(crate) fn make_room(&mut self, lines: usize) {
        let needed = self.from + Duration::from_millis(lines as u64);
        self.to = self.to.max(needed.min(self.read));
    }

    /// Parses the lines. A channel's readings without a timestamp are spread evenly over the chunk's time range: the
    /// history stores one reading per channel and timestamp.
    pub(super) fn read(&self, lines: impl IntoIterator<Item = Line>, feed: &Feed) -> ParsedLines {
        let mut parsed = ParsedLines::default();
        let mut untimed: HashMap<Channel, Vec<usize>> = HashMap::new();
        for line in lines {
            let pushed = line.text.and_then(|text| feed.decode_line(|| parse_line(&text)));
            let has_time = pushed.as_ref().is_ok_and(|pushed| pushed.time.is_some());
            match pushed.and_then(|pushed| feed.decode_line(|| pushed.check(self.read))) {
                Ok((channel, reading)) => {
                    // A reading from a sensor whose clock is ahead gets its arrival time.
                    parsed.is_timed_here |= !has_time || reading.time == self.read;
                    if !has_time {
                        untimed.entry(channel.clone()).or_default().push(parsed.readings.len());
                    }
                    parsed.readings.push((channel, reading));
                }
                Err(why) => parsed.refused.push(why),
            }
        }

        append_channels_to_devices(&mut parsed.readings);

        // Spread each channel's untimed readings evenly over the chunk's span, with the last at its end.
        let length = self.to.millis_after(self.from).max(0) as u64;
        for indices in untimed.into_values() {
            for (later, index) in indices.iter().rev().enumerate() {
                let before = Duration::from_millis(length * later as u64 / indices.len() as u64);
                parsed.readings[*index].1.time = self.to - before;
            }
        }
        parsed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use sensorctl_formats::lines::Lines;

    fn feed() -> Feed {
        Feed::new("log", "file", Default::default(), tokio::sync::mpsc::channel(1).0)
    }

    #[test]
    fn lines_without_a_time_are_spread_over_the_time_in_which_they_were_written() {
        let at = |ms: u64| Wall::from_millis(1_700_000_000_000 + ms);
        let chunk = Chunk { end: 0, read: at(250), from: at(0), to: at(200) };
        let mut lines = Lines::default();
        lines.add(
            b"{\"channel\":\"a\",\"value\":1}\n{\"channel\":\"b\",\"value\":1}\n{\"channel\":\"a\",\"value\":2}\n",
        );
        lines.add(b"{\"channel\":\"a\",\"value\":3,\"time\":\"2023-11-14T22:13:20.217Z\"}\nnonsense\n");
        let parsed = chunk.read(&mut lines, &feed());
        let times: Vec<_> = parsed.readings.iter().map(|(channel, reading)| (channel.as_str(), reading.time)).collect();
        assert_eq!(times, [("a", at(100)), ("b", at(200)), ("a", at(200)), ("a", at(217))]);
        assert!(parsed.is_timed_here && parsed.refused.len() == 1);

        let mut own = |time: &str| {
            lines.add(format!("{{\"channel\":\"a\",\"value\":3,\"time\":\"2023-11-14T22:13:{time}Z\"}}\n").as_bytes());
            chunk.read(&mut lines, &feed()).is_timed_here
        };
        assert!(!own("20.217"), "a line with a time of its own has it whenever it is read");
        assert!(own("30.251"), "but one that is over ten seconds ahead has that of its arrival");
    }

    #[test]
    fn lines_within_one_clock_tick_get_distinct_times() {
        let at = |ms: u64| Wall::from_millis(1_700_000_000_000 + ms);
        let mut chunk = Chunk { end: 0, read: at(11), from: at(0), to: at(1) };
        let mut lines = Lines::default();
        lines.add("{\"channel\":\"a\",\"value\":1}\n".repeat(3).as_bytes());
        chunk.make_room(3);
        let times: Vec<_> = chunk.read(&mut lines, &feed()).readings.iter().map(|(_, reading)| reading.time).collect();
        assert_eq!(times, [at(1), at(2), at(3)]);
        chunk.make_room(10_000);
        assert_eq!(chunk.to, at(11), "nothing is read before it is written");
    }

    #[test]
    fn a_chunk_is_serialized_as_four_numbers() {
        let chunk = Chunk::from((7, 250, 0, 200));
        assert_eq!(serde_json::to_string(&chunk).unwrap(), "[7,250,0,200]");
        assert_eq!(serde_json::from_str::<Chunk>("[7,250,0,200]").unwrap(), chunk);
    }
}
