//! Modbus registers and SunSpec models.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    sensorctl_fuzz::formats::registers(input);
});
