//! Histories: bytes a reading, and how fast they are packed and read.
//!
//! `cargo bench --bench series`. The recorded office is no part of the project: SENSORCTL_DATA names the directory that
//! holds it. Without it, only made-up readings are measured, and the output says so.

use std::collections::BTreeMap;
use std::fs::File;
use std::hint::black_box;
use std::path::PathBuf;

use criterion::{Criterion, Throughput};
use flate2::read::GzDecoder;
use sensorctl_series::{Declared, Sample, Series, Source, Span, Table, merge, pack, pack_rows, rows, unpack};
use sensorctl_values::id::{Channel, NodeId};
use sensorctl_values::reading::Quality;
use sensorctl_values::rng::Rng;
use sensorctl_values::time::Wall;

const HOUR_MS: u64 = 3_600_000;
const START_MS: u64 = 1_700_006_400_000;
const RECORDING: &str = "intel-lab-2004-03-04-05.csv.gz";

fn sample(time: u64, value: f64, unit: &str) -> Sample {
    let (time, unit) = (Wall::from_millis(time), Some(unit.into()));
    Sample {
        time,
        value: Some(value),
        sigma: None,
        unit,
        quality: Quality::Good,
        note: None,
        declared: Declared::default(),
    }
}

/// One hour of channels that are all sampled every `every_ms`. Each value is the sum of a slow wave, a random walk and
/// noise of 0.1, rounded to hundredths.
fn synthetic(channels: usize, every_ms: usize) -> Series {
    let mut rng = Rng::new(1);
    let mut noise = move || (0..12).map(|_| rng.unit()).sum::<f64>() - 6.0;
    let mut channel = |n: usize| {
        let name = Channel::new(&format!("hall-{}/sensor-{}", n / 10, n % 10)).unwrap();
        let mut walk = 20.0 + n as f64;
        let samples = (0..HOUR_MS).step_by(every_ms).map(|t| {
            walk += 0.002 * noise();
            let value = walk + (t as f64 / 6e5).sin() + 0.1 * noise();
            sample(START_MS + t, (value * 100.0).round() / 100.0, "°C")
        });
        ((NodeId::new("gw-1").unwrap(), name), samples.collect())
    };
    (0..channels).map(&mut channel).collect()
}

/// The office data set, split into one-hour blocks.
fn office(path: PathBuf) -> Vec<Series> {
    let mut hours: BTreeMap<u64, Series> = BTreeMap::new();
    let mut csv = csv::Reader::from_reader(GzDecoder::new(File::open(path).expect("the recording can be opened")));
    for row in csv.records() {
        let row = row.expect("the recording is CSV");
        let time = row[0].parse::<jiff::Timestamp>().expect("a time").as_millisecond() as u64;
        let source: Source = (NodeId::new("gw-1").unwrap(), Channel::new(&format!("{}/{}", &row[1], &row[2])).unwrap());
        let unit = match &row[2] {
            "temperature" => "°C",
            "humidity" => "%",
            "light" => "lx",
            _ => "V",
        };
        let hour = hours.entry(time / HOUR_MS).or_default();
        hour.entry(source).or_default().push(sample(time, row[3].parse().expect("a number"), unit));
    }
    hours.into_values().collect()
}

fn readings(series: &Series) -> u64 {
    series.values().map(|samples| samples.len() as u64).sum()
}

fn sizes(name: &str, blocks: &[Series]) {
    let (mut count, mut bytes) = (0, 0);
    for block in blocks {
        count += readings(block);
        bytes += pack(block).len();
    }
    println!("{name:<44} {:>9} readings {:>6.3} bytes each", count, bytes as f64 / count as f64);
    for span in [Span::Minute, Span::Hour] {
        let mut table = Table::new();
        for block in blocks {
            merge(&mut table, block.iter().map(|(source, samples)| (source.clone(), rows(samples, span))).collect());
        }
        let count = table.values().map(Vec::len).sum::<usize>();
        let (name, bytes) = (format!("  a row each {span:?}").to_lowercase(), pack_rows(&table).len());
        println!("{name:<44} {count:>9} rows     {:>6.3} bytes each", bytes as f64 / count as f64);
    }
}

fn speed(c: &mut Criterion, name: &str, block: &Series) {
    let mut group = c.benchmark_group(name);
    let bytes = pack(block);
    group.throughput(Throughput::Elements(readings(block)));
    group.bench_function("pack", |b| b.iter(|| pack(black_box(block))));
    group.bench_function("unpack", |b| b.iter(|| unpack(black_box(&bytes), |_, _| true).unwrap()));
    let (source, samples) = block.iter().nth(block.len() / 2).expect("a block has channels");
    group.throughput(Throughput::Elements(samples.len() as u64));
    group.bench_function(format!("unpack one channel of {}", block.len()), |b| {
        b.iter(|| unpack(black_box(&bytes), |node, channel| (node, channel) == (&source.0, &source.1)).unwrap());
    });
    group.finish();
}

fn main() {
    let (few, many) = (synthetic(20, 1000), synthetic(1000, 10_000));
    let recording = std::env::var_os("SENSORCTL_DATA").map(|folder| PathBuf::from(folder).join(RECORDING));
    let office = recording.filter(|path| path.is_file()).map(office);
    sizes("20 channels each second, two decimals", std::slice::from_ref(&few));
    sizes("1,000 channels each 10 s, two decimals", std::slice::from_ref(&many));
    match &office {
        Some(hours) => sizes("recorded office, a block an hour", hours),
        None => println!("NOT MEASURED: the recorded office. SENSORCTL_DATA names no directory that holds {RECORDING}"),
    }
    let mut criterion = Criterion::default().configure_from_args();
    speed(&mut criterion, "20 channels each second", &few);
    speed(&mut criterion, "1,000 channels each 10 s", &many);
    if let Some(hour) = office.as_ref().and_then(|hours| hours.get(hours.len() / 2)) {
        speed(&mut criterion, "an hour of the recorded office", hour);
    }
    criterion.final_summary();
}
