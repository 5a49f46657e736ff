//! Converts the names used by devices and recordings into channel names.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use icu_normalizer::ComposingNormalizerBorrowed;

use sensorctl_values::id::{Channel, Hash};
use sensorctl_values::spelling::{is_letter, spelled};

/// Longest name of one part, in characters.
const PART_MAX: usize = 60;
/// Maximum length of one component in its ASCII encoding, so that two components fit into a channel name.
const PART_BYTES_MAX: usize = 95;
/// Longest name of a channel, in bytes.
pub const NAME_BYTES_MAX: usize = 200;
/// Digits of the digest that ends a name which was too long.
const DIGEST_DIGITS: usize = 16;

/// A name as one part of a channel: characters that a channel cannot have become `_`.
pub fn part(text: &str) -> String {
    let mut part: String = text.trim().chars().map(plain).take(PART_MAX).collect();
    while spelled(&part).len() > PART_BYTES_MAX {
        part.pop();
    }
    if part.is_empty() { "_".to_owned() } else { part }
}

fn plain(c: char) -> char {
    if c.is_ascii_alphanumeric() || ".-_".contains(c) || is_letter(c) { c } else { '_' }
}

/// Like [`part`], of any length.
pub(crate) fn whole_part(text: &str) -> String {
    let part: String = text.trim().chars().map(plain).collect();
    if part.is_empty() { "_".to_owned() } else { part }
}

/// Joins these components into a channel name. If that is too long, a digest replaces the truncated text, and the last
/// component is kept so that patterns still match it.
pub fn channel_of<'a>(parts: impl IntoIterator<Item = &'a str>) -> Channel {
    let name = parts.into_iter().map(whole_part).collect::<Vec<_>>().join("/");
    let name = match name.rsplit_once('/') {
        Some((front, last)) if spelled(&name).len() > NAME_BYTES_MAX => {
            let last = short(last, PART_BYTES_MAX);
            format!("{}/{last}", short(front, NAME_BYTES_MAX - 1 - spelled(&last).len()))
        }
        _ if name.is_empty() => "_".to_owned(),
        _ => short(&name, NAME_BYTES_MAX),
    };
    Channel::new(&name).expect("the name was sanitized and shortened")
}

/// An alternative channel for `owner` when `taken` is in use. It does not depend on the order of arrival.
pub fn beside(taken: &Channel, owner: &str) -> Channel {
    let written = taken.written();
    let mark = digest(owner);
    let name = match written.rsplit_once('/') {
        Some((front, last)) => format!("{front}-{mark}/{last}"),
        None => format!("{written}-{mark}"),
    };
    channel_of(name.split('/'))
}

/// An eight-digit digest of a text.
pub fn digest(text: &str) -> String {
    Hash::of(text.as_bytes()).to_string()[..8].to_owned()
}

/// Truncates a name to `bytes_max`. A truncated name ends in a digest, so that names with a common prefix stay
/// distinct.
pub fn short(name: &str, bytes_max: usize) -> String {
    if spelled(name).len() <= bytes_max {
        return name.to_owned();
    }

    let digest = Hash::of(name.as_bytes()).to_string();
    let mut short = String::new();
    let mut room = bytes_max - DIGEST_DIGITS - 1;
    for c in name.chars() {
        match room.checked_sub(spelled(c.encode_utf8(&mut [0; 4])).len()) {
            Some(left) => room = left,
            None => break,
        }
        short.push(c);
    }
    format!("{short}-{}", &digest[..DIGEST_DIGITS])
}

/// Normalizes a name to its composed form: `ü` may be written as one character or as two.
pub fn composed(name: &str) -> Cow<'_, str> {
    if name.is_ascii() { name.into() } else { ComposingNormalizerBorrowed::new_nfc().normalize(name) }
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
    fn long_names_stay_apart_and_keep_their_last_part() {
        let of = |room: &str| channel_of([&*format!("{} {room}", "температура".repeat(4)), "temperature"]);
        assert_ne!(of("кухня"), of("погреб"));
        assert!(of("кухня").as_str().ends_with("/temperature"));
        assert_eq!(channel_of(["Датчик температуры кухня", "t"]).to_string(), "Датчик_температуры_кухня/t");
        assert_eq!(channel_of(["@x", ""]).as_str(), "_x/_");
        assert_ne!(short(&format!("{}1", "x".repeat(70)), 64), short(&format!("{}2", "x".repeat(70)), 64));
    }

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
