//! Files of rules.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    sensorctl_fuzz::rules::rules(input);
});
