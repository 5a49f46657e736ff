//! Runs the examples of a profile through the code that reads real messages.

use super::schema::Example;
use super::{Availability, Content, Envelope, Profile, Profiles, Transport};
use crate::formats::payload::Measured;
use crate::formats::{payload, weather};
use sensorctl_core::time::Wall;

/// Says which example gives something else than it expects, with all `profiles` in effect.
pub(super) fn check(profile: &Profile, profiles: &Profiles) -> Result<(), String> {
    for (number, example) in (1..).zip(&profile.example) {
        let mut found = outcome(example, profiles).map_err(|why| format!("[[example]] {number}: {why}"))?;
        let mut expected = example.expect.clone();
        found.sort();
        expected.sort();
        if found != expected {
            return Err(format!("[[example]] {number} gives {found:?}, and expects {expected:?}"));
        }
    }
    Ok(())
}

fn outcome(example: &Example, profiles: &Profiles) -> Result<Vec<String>, String> {
    if example.source == Transport::Weather {
        let decoded = weather::read(profiles, "weather", &weather::fields(&example.payload), Wall::default())?;
        return Ok(decoded.values.iter().map(line).collect());
    }
    let message = payload::parse(&example.payload)?;
    let (availability, content) = profiles.classify(&Envelope::new(example.source, &example.topic), &message);
    let mut lines = Vec::new();
    if let Some(Availability { name, is_online, .. }) = availability {
        lines.push(format!("{name} is {}", if is_online { "online" } else { "offline" }));
    }
    if let Content::Data(mut origin) = content {
        if example.source != Transport::Mqtt {
            origin.prefix = "device".to_owned();
        }
        lines.extend(payload::all(&origin, &message, Wall::default()).values.iter().map(line));
    }
    Ok(lines)
}

/// `CHANNEL VALUE UNIT as QUANTITY`, as far as a reading has them.
fn line(Measured { channel, reading, .. }: &Measured) -> String {
    let Some(value) = reading.value else { return format!("{channel} bad") };
    let unit = reading.unit.as_ref().map(|unit| format!(" {unit}")).unwrap_or_default();
    let quantity = reading.quantity.as_ref().map(|quantity| format!(" as {quantity}")).unwrap_or_default();
    format!("{channel} {value}{unit}{quantity}")
}
