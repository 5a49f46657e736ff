//! Names of channels, gateways and regions.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    sensorctl_fuzz::formats::names(input);
});
