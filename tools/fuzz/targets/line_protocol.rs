//! InfluxDB's line protocol.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    sensorctl_fuzz::formats::line_protocol(input);
});
