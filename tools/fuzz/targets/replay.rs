//! Recordings: any bytes are rows or errors, plain or packed.
#![no_main]

use libfuzzer_sys::fuzz_target;
use sensorctl_config::sources::ReplaySource;
use sensorctl_gateway::intake::recording::read_rows;

fuzz_target!(|bytes: &[u8]| {
    let file = tempfile::NamedTempFile::new().expect("room for a file");
    std::fs::write(file.path(), bytes).expect("room for a file");
    let mut rows = 0;
    let _ = read_rows(file.path(), &ReplaySource::default(), |row| {
        if let Ok(row) = row {
            assert!(row.reading.value.is_none_or(f64::is_finite));
        }
        rows += 1;
        rows < 10_000
    });
});
