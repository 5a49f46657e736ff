//! Entry functions of the parsers in `sensorctl-values` and `sensorctl-formats`.

use std::fmt::{Debug, Display};
use std::str::FromStr;

use jiff::tz::TimeZone;
use sensorctl_formats::announced::Announced;
use sensorctl_formats::line_protocol::{Lines, Precision};
use sensorctl_formats::logger::{Logger, Options, Settings};
use sensorctl_formats::payload::{self, Decoded, Pick};
use sensorctl_formats::profile::{Content, Envelope, Origin, Profiles, Transport};
use sensorctl_formats::registers::{self, Type};
use sensorctl_formats::times::{self, Dates, Moment, Order, Passes};
use sensorctl_formats::{exposition, names, sunspec, topics, weather};
use sensorctl_values::id::{Channel, GroupId, Hash, NodeId, RegionId, StoreId};
use sensorctl_values::pattern::Pattern;
use sensorctl_values::reading::Reading;
use sensorctl_values::spelling::{encode, spelled, written};
use sensorctl_values::time::Wall;
use serde_json::Value;

/// 2026-05-28, later than the times in the examples.
const NOW: Wall = Wall::from_millis(1_780_000_000_000);

/// Input: a name. Accepted if it is a valid channel.
pub fn names(input: &[u8]) -> bool {
    let text = &*String::from_utf8_lossy(input);
    assert_eq!(spelled(&written(text)), spelled(text), "decoding changes which name is meant");
    assert_display_round_trip::<NodeId>(text);
    assert_display_round_trip::<RegionId>(text);
    assert_display_round_trip::<GroupId>(text);
    assert_display_round_trip::<StoreId>(text);
    assert_display_round_trip::<Hash>(text);

    let part = names::part(&names::composed(text));
    assert!(!part.contains('/'), "{part:?}");
    assert_channel(&Channel::new(&format!("{part}/{part}")).expect("two parts fit into a channel"));

    let sanitized = names::channel_of(text.split('/'));
    assert_channel(&sanitized);
    assert!(!sanitized.is_system(), "{sanitized}");
    let alternative = names::beside(&sanitized, text);
    assert_channel(&alternative);
    assert_ne!(alternative, sanitized);

    Channel::new(text).inspect(assert_channel).is_ok()
}

/// Input: a pattern, and a channel on each further line.
pub fn patterns(input: &[u8]) -> bool {
    let (text, rest) = split_first_line(input);
    let Ok(pattern) = Pattern::parse(&text) else { return false };
    let of_node = Pattern::parse(&pattern.for_node("gw-1")).expect("a narrowed pattern is valid");
    let of_region = Pattern::parse(&pattern.for_region("eu")).expect("a narrowed pattern is valid");

    for channel in String::from_utf8_lossy(rest).lines().filter_map(|name| Channel::new(name).ok()) {
        let name = channel.written();
        let exact = Pattern::parse(channel.as_str()).expect("a channel is a pattern");
        assert!(exact.matches("eu", "gw-1", &name), "{channel} does not match itself");

        let matches = pattern.matches_in_any_region("gw-1", &name);
        assert_eq!(of_region.matches("eu", "gw-1", &name), matches);
        assert!(!of_region.matches("us", "gw-1", &name));
        assert_eq!(of_node.matches("eu", "gw-1", &name) && pattern.matches_node("eu", "gw-1"), {
            pattern.matches("eu", "gw-1", &name)
        });
        assert!(!of_node.matches("eu", "gw-2", &name));
    }
    true
}

/// Input: `PRECISION DATABASE` on the first line, then the body of a write.
pub fn line_protocol(input: &[u8]) -> bool {
    let (query, body) = split_first_line(input);
    let (precision, database) = query.split_once(' ').unwrap_or(("", &query));
    let Ok(precision) = Precision::read(precision).or_else(|_| Precision::read_v3(precision)) else { return false };
    let body = String::from_utf8_lossy(body);

    let read = |batch_size| {
        let mut lines = Lines::new(&body, database, precision);
        let batches = std::iter::repeat_with(|| lines.next(batch_size, NOW)).take_while(|batch| !batch.is_empty());
        let readings: Vec<_> = batches.flatten().collect();
        (readings, lines.refused_count)
    };
    let whole = read(usize::MAX);
    assert_eq!(read(1), whole, "the size of a batch changes the result");

    for (channel, reading) in &whole.0 {
        assert_reading(channel, reading);
    }
    !whole.0.is_empty()
}

/// Input: `TOPIC [PATH]` on the first line, then the payload. The path is that of a `pick`.
pub fn mqtt(input: &[u8]) -> bool {
    let (first_line, body) = split_first_line(input);
    let (topic, path) = first_line.split_once(' ').unwrap_or((&first_line, ""));
    assert!(topics::matched(topic, topic).is_some(), "{topic:?} does not match itself");
    let Ok(message) = topics::parse(topic, &String::from_utf8_lossy(body)) else { return false };

    let levels = topics::matched("+/#", topic).expect("this filter matches every topic");
    let picks = [Pick { path: path.to_owned(), channel: "picked/{1}/{2}".to_owned(), unit: String::new() }];
    assert_decoded(&payload::pick(&picks, &levels, &Origin::named(topic), topic, &message, NOW));

    let profiles = Profiles::default();
    let mut has_values = false;
    for transport in [Transport::Mqtt, Transport::Http] {
        if let (_, Content::Data(origin)) = profiles.classify(&Envelope::new(transport, topic), &message) {
            assert_decoded(&payload::pick(&picks, &levels, &origin, topic, &message, NOW));
            let decoded = payload::all(&origin, &message, NOW);
            assert_decoded(&decoded);
            has_values |= !decoded.values.is_empty();
        }
    }
    has_values
}

/// Input: `TOPIC PAYLOAD` on each line. Accepted if a reading is of an announced sensor.
pub fn announcements(input: &[u8]) -> bool {
    let mut announced = Announced::default();
    let profiles = Profiles::default();
    let mut has_announced_reading = false;

    for line in String::from_utf8_lossy(input).lines() {
        let (topic, body) = line.split_once(' ').unwrap_or((line, ""));
        if announced.hear(topic, body.as_bytes()) {
            continue;
        }
        let Ok(message) = topics::parse(topic, body) else { continue };
        announced.record_availability(topic, &message);
        let (_, Content::Data(origin)) = profiles.classify(&Envelope::new(Transport::Mqtt, topic), &message) else {
            continue;
        };

        announced.record_sleeper(&origin);
        assert!(announced.sleep_interval(&origin.device).is_none_or(|interval| !interval.is_zero()));
        for mut value in payload::all(&origin, &message, NOW).values {
            announced.complete_one(&value.channel, &mut value.reading);
            assert_reading(&value.channel, &value.reading);
            assert!(announced.offline(&value.channel).is_none() || announced.lists(&value.channel));
            has_announced_reading |= announced.lists(&value.channel);
        }
    }

    if let Some(stored) = announced.take_changed() {
        let restored: Announced = serde_json::from_slice(&stored).expect("stored announcements can be read");
        assert_eq!(serde_json::to_vec(&restored).expect("announcements are JSON"), stored);
    }
    has_announced_reading
}

/// Input: the form that a weather station uploads.
pub fn weather(input: &[u8]) -> bool {
    let fields = weather::fields(&String::from_utf8_lossy(input));
    let encoded: Vec<_> = fields.iter().map(|(key, value)| format!("{}={}", encode(key), encode(value))).collect();
    assert_eq!(weather::fields(&encoded.join("&")), fields);

    let Ok(decoded) = weather::read(&Profiles::default(), "weather", &fields, true, NOW) else { return false };
    assert_decoded(&decoded);
    for value in &decoded.values {
        assert!(value.reading.time <= NOW, "{value:?}");
    }
    !decoded.values.is_empty()
}

/// Input: the page of a Prometheus exporter.
pub fn exposition(input: &[u8]) -> bool {
    let mut has_samples = false;
    for line in String::from_utf8_lossy(input).lines() {
        let Ok(Some(sample)) = exposition::read(line) else { continue };
        assert_eq!(exposition::metric_of(line), sample.metric);
        assert_eq!(Reading { unit: sample.unit(), ..Reading::new(0.0, NOW) }.check(), Ok(()));

        let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let labels: Vec<_> =
            sample.labels.iter().map(|(name, value)| format!("\t{name}=\"{}\"", escape(value))).collect();
        let printed = format!("{}{{{}}} {}", sample.metric, labels.join(","), sample.value);
        let again = exposition::read(&printed).expect("a printed sample is valid").expect("it is no comment");
        assert_eq!(again.labels, sample.labels);
        assert!(again.value == sample.value || (again.value.is_nan() && sample.value.is_nan()), "{printed}");
        has_samples = true;
    }
    has_samples
}

/// Input: the value of `--timezone` on the first line, which may be empty, then the file.
pub fn logger(input: &[u8]) -> bool {
    let (zone, table) = split_first_line(input);
    let file = tempfile::NamedTempFile::new().expect("room for a file");
    std::fs::write(file.path(), table).expect("room for a file");

    let settings = Settings { zone: times::zone_named(&zone).ok(), prefix: "log".to_owned(), ..Settings::default() };
    let Ok(mut logger) = Logger::open_with(file.path(), Options { settings, ..Options::default() }) else {
        return false;
    };
    let _ = (logger.left_out(), logger.roundings(), logger.differing_zones());

    let mut read = || {
        let mut rows = Vec::new();
        let result = logger.read_rows(|row| {
            rows.push(row.cloned().map_err(|error| error.to_string()));
            true
        });
        (rows, result.is_ok())
    };
    let first = read();
    assert_eq!(read(), first, "a second pass gives other rows");

    let rows: Vec<_> = first.0.into_iter().flatten().collect();
    for row in &rows {
        // `import` refuses the rows whose unit is too long.
        assert_reading(&row.channel, &Reading { unit: None, ..row.reading.clone() });
    }
    if let [first, .., last] = &rows[..] {
        logger.distinguishing_columns([first.line, last.line]).ok();
    }
    !rows.is_empty()
}

/// Input: the name of a time zone on the first line, then a column of times.
pub fn times(input: &[u8]) -> bool {
    let (zone, column) = split_first_line(input);
    let zone = times::zone_named(&zone).unwrap_or(TimeZone::UTC);
    let mut dates = Dates::default();
    let mut passes = [Passes::default(); 2];
    let mut has_times = false;

    for text in String::from_utf8_lossy(column).lines() {
        dates.learn(text);
        for order in [None, Some(Order::Ymd), Some(Order::Dmy), Some(Order::Mdy)] {
            let Some(moment) = times::read(text, order) else { continue };
            has_times = true;
            match moment {
                Moment::Sure(ms) => {
                    if let Ok(time) = jiff::Timestamp::from_millisecond(ms) {
                        assert_eq!(times::read(&time.to_string(), None), Some(moment));
                    }
                    passes.iter_mut().for_each(|passes| passes.note(ms));
                }
                Moment::Local(local) => {
                    assert_eq!(times::read(&local.to_string(), None), Some(moment));
                    for (passes, newest_first) in passes.iter_mut().zip([false, true]) {
                        passes.moment(local, &zone, newest_first).ok();
                    }
                }
            }
        }
    }

    if let Ok(Some(order)) = dates.order() {
        assert!(dates.allow(order), "{dates:?}");
    }
    has_times
}

/// Input: big-endian registers: the id of a SunSpec model, then its contents. Accepted if the model has points.
pub fn registers(input: &[u8]) -> bool {
    let words: Vec<u16> = input.as_chunks().0.iter().map(|bytes| u16::from_be_bytes(*bytes)).collect();
    let Some((model, words)) = words.split_first() else { return false };

    for kind in Type::ALL {
        let Some(words) = words.get(..kind.registers()) else { continue };
        let expected = registers::number(words, kind, registers::Order::Abcd);
        assert!(expected.is_finite() || matches!(kind, Type::F32 | Type::F64));

        for order in registers::Order::ALL {
            let mut sent = words.to_vec();
            if matches!(order, registers::Order::Cdab | registers::Order::Dcba) {
                sent.reverse();
            }
            if matches!(order, registers::Order::Badc | registers::Order::Dcba) {
                sent.iter_mut().for_each(|word| *word = word.swap_bytes());
            }
            assert_eq!(registers::number(&sent, kind, order).to_bits(), expected.to_bits());
            assert_eq!(registers::is_none(&sent, kind, order, expected), !expected.is_nan());
            assert_eq!(registers::bit(&sent, order, 0), f64::from(words[words.len() - 1] & 1));
            assert!([0.0, 1.0].contains(&registers::bit(&sent, order, input[0])));
        }
    }

    let (maker, serial) = sunspec::maker_and_serial(words);
    assert_channel(&names::channel_of([&*maker, &*serial]));
    let points = sunspec::points(*model, words);
    for point in &points {
        assert!(point.value.is_finite() && Channel::new(&point.name).is_ok(), "{point:?}");
    }
    !points.is_empty()
}

fn split_first_line(input: &[u8]) -> (String, &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    (String::from_utf8_lossy(parts.next().unwrap_or_default()).into_owned(), parts.next().unwrap_or_default())
}

fn assert_display_round_trip<T: FromStr + Display + Debug + PartialEq>(text: &str) {
    if let Ok(parsed) = text.parse::<T>() {
        assert_eq!(parsed.to_string().parse().ok(), Some(parsed));
    }
}

/// Both spellings of a channel name that channel.
fn assert_channel(channel: &Channel) {
    assert!(channel.as_str().is_ascii(), "{channel:?}");
    assert_eq!(Channel::new(channel.as_str()).as_ref(), Ok(channel));
    assert_eq!(Channel::new(&channel.written()).as_ref(), Ok(channel));
}

/// A node takes the reading, and its peers can read it.
fn assert_reading(channel: &Channel, reading: &Reading) {
    assert_channel(channel);
    assert!(!channel.is_system(), "{channel}");
    assert_eq!(reading.check(), Ok(()), "{channel}: {reading:?}");

    let sent: Value = serde_json::to_value(reading).expect("a reading is JSON");
    let received: Reading = serde_json::from_value(sent).expect("a sent reading can be read");
    assert_eq!((received.value, &received.unit, received.time), (reading.value, &reading.unit, reading.time));
}

fn assert_decoded(decoded: &Decoded) {
    for value in &decoded.values {
        assert_reading(&value.channel, &value.reading);
    }
    decoded.empty.iter().chain(&decoded.lists).chain(&decoded.named_lists).for_each(assert_channel);
}
