//! What devices announce over MQTT.
#![no_main]

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    sensorctl_fuzz::formats::announcements(input);
});
