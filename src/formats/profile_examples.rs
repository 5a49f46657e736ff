//! Runs the examples of a profile through the code that reads real messages.

use crate::payload::{BrokenJson, Measured};
use crate::profile::{Availability, Content, Envelope, Example, Profile, ProfileError, Profiles, Transport};
use crate::weather::UnnamedStation;
use crate::{payload, weather};
use sensorctl_values::time::Wall;

/// Why a user's profile is refused. Examples are numbered from 1.
#[derive(Debug, thiserror::Error)]
pub enum AddProfileError {
    #[error(transparent)]
    Invalid(#[from] ProfileError),
    #[error("[[example]] {number}: {error}")]
    UnreadableExample { number: usize, error: ExampleError },
    #[error("[[example]] {number} gives {found:?}, and expects {expected:?}")]
    FailedExample { number: usize, found: Vec<String>, expected: Vec<String> },
}

/// Why the payload of an example cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ExampleError {
    #[error(transparent)]
    Json(#[from] BrokenJson),
    #[error(transparent)]
    Weather(#[from] UnnamedStation),
}

impl Profiles {
    /// Adds a profile of the user, and runs its examples.
    pub fn add(&mut self, name: &str, text: &str) -> Result<(), AddProfileError> {
        let own = self.add_unchecked(name, text)?;
        check(&own.1, self)
    }
}

/// Reports an example whose result is not the expected one, with all `profiles` in effect.
fn check(profile: &Profile, profiles: &Profiles) -> Result<(), AddProfileError> {
    for (number, example) in (1..).zip(&profile.example) {
        let mut found =
            outcome(example, profiles).map_err(|error| AddProfileError::UnreadableExample { number, error })?;
        let mut expected = example.expect.clone();
        found.sort();
        expected.sort();

        // Built-in profiles may state a quantity that a user's example leaves out.
        let are_expected = found.iter().zip(&expected).all(|(found, expected)| {
            found == expected || found.rsplit_once(" as ").is_some_and(|(reading, _)| reading == expected)
        });
        if found.len() != expected.len() || !are_expected {
            return Err(AddProfileError::FailedExample { number, found, expected });
        }
    }
    Ok(())
}

fn outcome(example: &Example, profiles: &Profiles) -> Result<Vec<String>, ExampleError> {
    if example.source == Transport::Weather {
        let decoded = weather::read(profiles, "weather", &weather::fields(&example.payload), false, Wall::default())?;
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::profile::{BUILTIN_FILES, parse};

    #[test]
    fn each_builtin_profile_reads_its_examples() {
        let mut wrong = Vec::new();
        let parse = |(name, text): &(&str, &str)| parse(name, text).unwrap_or_else(|why| panic!("{name}: {why}"));
        for profile in BUILTIN_FILES.iter().map(parse).collect::<Vec<_>>() {
            assert!(!profile.example.is_empty(), "{} has no example", profile.name);
            wrong.extend(check(&profile, &Profiles::default()).err().map(|why| (profile.name, why)));
        }
        assert!(wrong.is_empty(), "{wrong:#?}");
    }

    #[test]
    fn the_profiles_of_the_manual_read_their_examples() {
        for block in include_str!("../docs/reference/profiles.md").split("```toml\n# ").skip(1) {
            let (name, text) = block.split("```").next().unwrap().split_once('\n').unwrap();
            assert_eq!(Profiles::default().add(name, text).map_err(|error| error.to_string()), Ok(()), "{name}");
        }
    }

    #[test]
    fn a_mistake_in_a_profile_is_named() {
        for (text, part) in [
            ("", "applies to nothing"),
            ("[[message]]\ntopik = 1", "line 2: unknown field `topik`"),
            ("extends = 'tasmotta'", "tasmota"),
            ("[[message]]\ntopic = ['a/{b}']\nchannel = '{c}'", "{c} is not a part"),
            ("[[message]]\n[[field]]\npath = ['t']\nscale = 0", "[[field]] 1: `scale`"),
            ("[[message]]\n[[example]]\ntopic = 'a'\npayload = '1'\nexpect = ['a 2']", "gives [\"a 1\"]"),
        ] {
            let why = Profiles::default().add("own", text).unwrap_err().to_string();
            assert!(why.contains(part), "{why}");
        }
    }
}
