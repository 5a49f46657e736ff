//! Uploads of weather stations.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    sensorctl_fuzz::formats::weather(input);
});
