//! Dates and times as loggers write them.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    sensorctl_fuzz::formats::times(input);
});
