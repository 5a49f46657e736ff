//! Channels out of names that devices and recordings have.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use icu_normalizer::ComposingNormalizerBorrowed;

use sensorctl_core::spelling::{is_letter, spelled};

/// Longest name of one part, in characters.
const PART_MAX: usize = 60;
/// Longest name of one part, spelled in ASCII: two parts are a channel.
const PART_BYTES_MAX: usize = 95;

/// A name as one part of a channel: characters that a channel cannot have become `_`.
pub fn part(text: &str) -> String {
    let plain = |c: char| if c.is_ascii_alphanumeric() || ".-_".contains(c) || is_letter(c) { c } else { '_' };
    let mut part: String = text.trim().chars().map(plain).take(PART_MAX).collect();
    while spelled(&part).len() > PART_BYTES_MAX {
        part.pop();
    }
    if part.is_empty() { "_".to_owned() } else { part }
}

/// A name in the one spelling that gateways know: `ü` may be written as one character or as two.
pub fn composed(name: &str) -> Cow<'_, str> {
    match name.is_ascii() {
        true => name.into(),
        false => ComposingNormalizerBorrowed::new_nfc().normalize(name),
    }
}

/// Keeps names apart that become the same channel: the second gets `.2`, in the order in which they come.
#[derive(Default)]
pub struct Names {
    channels: BTreeMap<String, String>,
    taken: BTreeSet<String>,
    /// How many names have become this channel.
    counts: BTreeMap<String, usize>,
}

impl Names {
    /// The channel of `name`, which is `channel` if no other name has taken that.
    pub fn apart(&mut self, name: &str, channel: String) -> String {
        if let Some(known) = self.channels.get(name) {
            return known.clone();
        }
        let count = self.counts.entry(channel.clone()).or_default();
        let own = loop {
            *count += 1;
            let own = if *count == 1 { channel.clone() } else { format!("{channel}.{count}") };
            if self.taken.insert(own.clone()) {
                break own;
            }
        };
        self.channels.insert(name.to_owned(), own.clone());
        own
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_in_other_scripts_stay_apart() {
        let mut names = Names::default();
        let mut channel = |name: &str| names.apart(name, part(name));
        assert_eq!(
            ["温度", "湿度", "温度", "№ 1", "§ 1", "pm 2.5", "pm_2.5"].map(&mut channel),
            ["温度", "湿度", "温度", "__1", "__1.2", "pm_2.5", "pm_2.5.2"]
        );
        let long = "температура воздуха в теплице";
        assert_eq!(channel(long), "температура_возд");
        assert_eq!(channel(&format!("{long} 2")), "температура_возд.2");
        let long = "x".repeat(PART_MAX);
        assert_ne!(channel(&format!("{long}a")), channel(&format!("{long}b")));
    }
}
