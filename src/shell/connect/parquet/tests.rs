//! What readers make of the files is tried by `tools/connect/parquet.py`, with DuckDB, pandas and polars.

use super::*;
use sensorctl_core::id::{Channel, Hash};
use sensorctl_core::reading::Quality;
use sensorctl_core::series::pack;
use sensorctl_core::time::Wall;

const HOUR: u64 = 1_700_006_400_000;

/// An hour of sensors that are read each second, and wander in steps of a hundredth.
fn hour(sensors: usize) -> Series {
    let channel = |n: usize| {
        let mut place = n as u64 * 0x9e37_79b9 + 1;
        let mut value = 2000 + n as i64 * 10;
        let samples = (0..3600).map(|second| {
            place = place.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            value += (place >> 62) as i64 - 1 - (place >> 63) as i64;
            Sample {
                time: Wall::from_millis(HOUR + second * 1000),
                value: Some(value as f64 / 100.0),
                sigma: Some(0.1),
                unit: Some("°C".into()),
                quality: Quality::Good,
                note: None,
            }
        });
        ((NodeId::new("gw-1").unwrap(), Channel::new(&format!("hall/{n}/temp")).unwrap()), samples.collect())
    };
    (0..sensors).map(channel).collect()
}

#[test]
fn a_file_is_not_much_longer_than_a_block() {
    let readings = hour(40);
    let (file, block) = (write("main", &readings).len(), pack(&readings).len());
    assert!(file < 3 * block, "{file} bytes instead of {block}");
}

/// Whoever writes a block, and with whatever version, its file is the same. If other bytes are right as well, for instance since the
/// compression has changed, see that `tools/connect/parquet.py` reads them.
#[test]
fn the_same_readings_make_the_same_bytes() {
    let mut readings = hour(3);
    for (place, sample) in readings.values_mut().flatten().enumerate() {
        match place % 5 {
            0 => (sample.value, sample.quality, sample.note) = (None, Quality::Bad, Some("no answer".into())),
            1 => sample.sigma = None,
            2 => sample.value = Some((place as f64).sqrt()),
            _ => {}
        }
    }
    let file = write("main", &readings);
    assert_eq!((file.len(), Hash::of(&file).short().as_str()), (26005, "3ff80fced35e"));
}
